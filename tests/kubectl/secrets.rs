//! Secrets that kubectl writes to a cluster that Git owns: the server seals them before the commit.

use std::fs;

use super::{
    sealed::Sealed,
    world::{World, kubectls},
};

const PLACE: &str = "HEAD:default/secret-db.yaml";

/// The password must not be readable in Git or lost in transit.
#[test]
fn secret_is_encrypted_in_git_on_create_and_update() {
    if kubectls("secret_is_encrypted_in_git_on_create_and_update").is_empty() {
        return;
    }
    let sealed = Sealed::up(2);
    let world = &sealed.world;
    let kubectl = |args: &[&str]| world.kubectl(1, "kubectl", args);
    let tip = || world.git(&["rev-parse", "HEAD"]);
    let value = |name: &str| {
        let path = format!("go-template={{{{index .data {name:?} | base64decode}}}}");
        kubectl(&["get", "secret", "db", "-o", &path]).unwrap()
    };
    let create = ["create", "secret", "generic", "db", "--from-literal=user=ann"];
    let create = [&create[..], &["--from-literal=password=hunter2"]].concat();
    let before = tip();
    kubectl(&[&create[..], &["--dry-run=server"]].concat()).unwrap();
    assert_eq!(tip(), before, "a dry run never commits");
    kubectl(&create).unwrap();
    assert_eq!((value("user"), value("password")), ("ann".into(), "hunter2".into()));
    let first = world.git(&["show", PLACE]);
    assert!(first.contains("ENC[AES256_GCM,") && first.contains("sops:"), "{first}");

    let patch = ["patch", "secret", "db", "-p", r#"{"stringData":{"password":"hunter3"}}"#];
    kubectl(&patch).unwrap();
    assert_eq!((value("user"), value("password")), ("ann".into(), "hunter3".into()));
    // `kubectl apply` stores the applied manifest in an annotation, which would be the whole Secret
    // in plain text.
    let plain =
        "apiVersion: v1\nkind: Secret\nmetadata: {name: db}\nstringData: {password: hunter4}\n";
    world.feed(1, "kubectl", &["apply", "-f", "-"], plain).unwrap();
    assert_eq!((value("user"), value("password")), ("ann".into(), "hunter4".into()));
    world.feed(1, "kubectl", &["apply", "-f", "-"], &plain.replace("password", "token")).unwrap();
    assert_eq!(value("token"), "hunter4");
    let file = world.git(&["show", PLACE]);
    assert!(file.contains("user:") && !file.contains("password:"), "the omitted key goes: {file}");
    let unchanged = tip();
    kubectl(&[
        "patch",
        "secret",
        "db",
        "--type=merge",
        "-p",
        r#"{"metadata":{"finalizers":["a.b/c"]}}"#,
    ])
    .unwrap();
    assert_eq!(tip(), unchanged, "what a program keeps is not a commit");
    kubectl(&[
        "patch",
        "secret",
        "db",
        "--type=merge",
        "-p",
        r#"{"metadata":{"finalizers":null}}"#,
    ])
    .unwrap();
    assert_eq!(value("token"), "hunter4");
    let found = sealed.holding(&["hunter2", "hunter3", "hunter4"]);
    assert!(found.is_empty(), "written down in {found:?}");
    kubectl(&["delete", "secret", "db"]).unwrap();
    assert!(kubectl(&["get", "secret", "db"]).is_err());
}

/// A new cluster creates its own key, and every server gets the key.
#[test]
fn new_cluster_encrypts_secrets_and_every_server_decrypts_them() {
    if kubectls("new_cluster_encrypts_secrets_and_every_server_decrypts_them").is_empty() {
        return;
    }
    let world = World::up(2);
    let create = ["create", "secret", "generic", "db", "--from-literal=a=hunter2"];
    world.kubectl(1, "kubectl", &create).unwrap();
    let file = world.git(&["show", PLACE]);
    assert!(file.contains("ENC[AES256_GCM,"), "{file}");
    for at in 0..2 {
        let read = ["get", "secret", "db", "-o", "go-template={{.data.a | base64decode}}"];
        assert_eq!(world.kubectl(at, "kubectl", &read).unwrap(), "hunter2");
    }
}

/// In an old cluster without a key, the rejection must suggest a fix.
#[test]
fn secret_without_an_age_key_is_rejected_with_a_keygen_hint() {
    if kubectls("secret_without_an_age_key_is_rejected_with_a_keygen_hint").is_empty() {
        return;
    }
    let world = World::up(1);
    world.stop(0);
    let config = world.work().with_file_name("s0/server.yaml");
    let text = fs::read_to_string(&config).unwrap();
    let is_of_keys = |line: &&str| line.contains("decryption:") || line.contains("ageKeyFile:");
    let lines: Vec<&str> = text.lines().filter(|line| !is_of_keys(line)).collect();
    assert_eq!(lines.len() + 2, text.lines().count(), "{text}");
    fs::write(&config, lines.join("\n")).unwrap();
    world.start_again(0);
    let create = ["create", "secret", "generic", "db", "--from-literal=a=b"];
    let refused = world.kubectl(0, "kubectl", &create).unwrap_err();
    assert!(refused.contains("`mainstay seal --keygen age.key`"), "{refused}");
    // A plain Secret that is pushed is admitted, with a warning.
    let plain = "apiVersion: v1\nkind: Secret\nmetadata: {name: db}\nstringData: {a: b}\n";
    world.pushes("db.yaml", plain);
    world.until("it is there", || world.kubectl(0, "kubectl", &["get", "secret", "db"]).is_ok());
    let commit = format!("commit/{}", world.git(&["rev-parse", "HEAD"]).trim());
    let warnings = ["get", &commit, "-o", "jsonpath={.status.warnings}"];
    let warnings = world.kubectl(0, "kubectl", &warnings).unwrap();
    assert!(warnings.contains("mainstay seal --in-place db.yaml"), "{warnings}");
}
