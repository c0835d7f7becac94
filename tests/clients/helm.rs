//! Helm with its own first chart.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use serde_json::Value;

use super::servers::World;

/// The machine's own Helm, or the one that `tests/run prepare` gets.
fn helm() -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let prepared = Path::new(env!("CARGO_BIN_EXE_mainstay")).ancestors();
    let prepared = prepared.map(|dir| dir.join("tools/helm/bin"));
    let folders = std::env::split_paths(&path).chain(prepared);
    folders.map(|folder| folder.join("helm")).find(|program| program.exists())
}

/// A release must remain upgradable, and Helm's own records must stay out of Git.
#[test]
fn helm_release_objects_are_committed_but_release_secrets_are_not() {
    let Some(program) = helm() else {
        testutil::skip(
            &testutil::test_name(),
            testutil::Missing::Setup,
            "needs helm, which `tests/run prepare` gets with micromamba",
        );
        return;
    };
    let (world, folder) = (World::up(1), tempfile::tempdir().unwrap());
    let helm = |args: &str| {
        let output = Command::new(&program)
            .args(args.split(' '))
            .env("KUBECONFIG", world.servers[0].kubeconfig())
            .env("HOME", folder.path())
            .current_dir(&folder)
            .output()
            .unwrap();
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "helm {args}: {text}{error}");
        text
    };
    let files = || world.git(&["ls-tree", "-r", "--name-only", "HEAD"]);
    helm("create demo");
    helm("install demo ./demo -n shop --create-namespace");
    // Helm 4 applies on the server: an upgrade works when the cluster knows what the one before it
    // set.
    helm("upgrade demo ./demo -n shop --set replicaCount=2");
    let made = files();
    let of_release = ["service-demo.yaml", "deployment-demo.yaml", "serviceaccount-demo.yaml"];
    assert!(of_release.iter().all(|file| made.contains(file)), "{made}");
    assert!(!made.contains("secret"), "{made}");

    helm("upgrade demo ./demo -n shop --set replicaCount=3,service.port=81");
    helm("rollback demo 1 -n shop");
    let history: Value = serde_json::from_str(&helm("history demo -n shop -o json")).unwrap();
    let states: Vec<&str> =
        history.as_array().unwrap().iter().map(|one| one["status"].as_str().unwrap()).collect();
    assert_eq!(states, ["superseded", "superseded", "superseded", "deployed"]);
    let deployment = world.git(&["grep", "-h", "replicas:", "HEAD", "--", "*deployment-demo.yaml"]);
    assert_eq!(deployment.trim(), "replicas: 1");
    helm("uninstall demo -n shop");
    assert!(!files().contains("demo"), "what was uninstalled is gone: {}", files());
}
