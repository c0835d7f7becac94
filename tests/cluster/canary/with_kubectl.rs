//! Releases as kubectl, other users and clients with pooled connections see them.

use std::{
    fs,
    io::Read,
    process::{Output, Stdio},
};

use super::{
    INGRESS, NODE_PORT, World, app, ask, connect, decide, push, reverted, run, until,
    until_release, until_versions, world,
};

fn kubeconfig(w: &World, user: &str, group: &str) -> String {
    let dir = w.server_dir(1);
    let path = w.path(user);
    fs::write(
        &path,
        w.ok(1, &["kubeconfig", "--user", user, "--group", group, "--dir", dir.to_str().unwrap()]),
    )
    .unwrap();
    format!("--kubeconfig={}", path.display())
}

fn kubectl(w: &World, kubeconfig: &str, line: &str) -> Output {
    w.inside(1, &["kubectl", kubeconfig, "-n", "shop"]).args(line.split(' ')).output().unwrap()
}

fn until_paused(w: &World, commit: &str) {
    until_release(w, "the step", |one| one["commit"] == commit && one["paused"] == true);
}

#[test]
fn rollout_status_and_undo_follow_the_release() {
    let Some(w) = world(1) else { return };
    let admin = kubeconfig(&w, "admin", "system:masters");
    let web = |version| app::deployment("web", version, 0, &[]);
    w.settled(1, &push(&w, &web("v1"), "skip"));
    until_versions(&["v1"]);

    until_paused(&w, &push(&w, &web("v2"), "10%:manual"));
    let mut watch =
        w.inside(1, &["kubectl", &admin, "-n", "shop", "rollout", "status", "deploy/web"]);
    let mut watch = watch.stdout(Stdio::piped()).spawn().unwrap();
    watch.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    decide(&w, "abort");
    assert_eq!(watch.wait().unwrap().code(), Some(1));
    reverted(&w);

    // The previous revision is the stable version, although v3 came after it.
    let abandoned = push(&w, &web("v3"), "blue-green");
    until_paused(&w, &abandoned);
    until_paused(&w, &push(&w, &web("v4"), "blue-green"));
    let preview = w.mainstay(1, &["rollback", &abandoned, "--dry-run", &admin]);
    let preview = String::from_utf8([preview.stdout, preview.stderr].concat()).unwrap();
    assert!(preview.contains("that was not promoted"), "{preview}");
    let mut pooled = connect(2, NODE_PORT).unwrap();
    assert_eq!(pooled.send("GET /", "", "").unwrap().body, "v1\n");
    decide(&w, "promote");
    assert!(kubectl(&w, &admin, "rollout status deploy/web --timeout=2m").status.success());
    until("the pooled connection ends", || pooled.send("GET /", "", "").err());
    until_versions(&["v4"]);
    assert!(kubectl(&w, &admin, "rollout undo deploy/web").status.success());
    until_versions(&["v1"]);
}

#[test]
fn quotas_routes_and_freezes_hold_during_a_release() {
    let Some(w) = world(1) else { return };
    let admin = kubeconfig(&w, "admin", "system:masters");
    let web = |version| app::deployment("web", version, 0, &[]);
    w.settled(1, &push(&w, &web("v1"), "skip"));
    until_versions(&["v1"]);
    for line in [
        "create quota pods --hard=pods=3",
        "create rolebinding edit --clusterrole=edit --group=shop",
    ] {
        assert!(kubectl(&w, &admin, line).status.success(), "{line}");
    }
    run(w.git(&["pull", "-q", "origin", "main"]));

    w.commit(&[("web.json", &web("v2").to_string())], "Too large\n\nDeploy-Canary: blue-green");
    run(w.git(&["push", "-q", "origin", "HEAD:refs/heads/large"]));
    let plan = String::from_utf8(w.mainstay(1, &["plan", "large", &admin]).stdout).unwrap();
    assert!(plan.contains("would stall") && plan.contains("exceeded quota"), "{plan}");
    run(w.git(&["reset", "-q", "--hard", "HEAD~"]));

    let restricted = "name: private, annotations: {nginx.ingress.kubernetes.io/whitelist-source-range: 192.0.2.0/24}";
    w.commit(
        &[("ingress.yaml", &INGRESS.replacen("name: web", restricted, 1))],
        "Restrict the site",
    );
    let commit = push(&w, &web("v2"), "10%:manual");
    until_paused(&w, &commit);
    until("the site is restricted", || (ask(2, 80, "").status == 403).then_some(()));

    w.ok(1, &["freeze", "--for", "1h", "--reason", "sale", &admin]);
    let editor = kubeconfig(&w, "editor", "shop");
    let (refusal, _) =
        w.fails(1, &["canary", "promote", "web", "-n", "shop", "--override-freeze", &editor]);
    assert!(refusal.contains("cannot override freeze"), "{refusal}");
    decide(&w, "promote --override-freeze");
    assert!(kubectl(&w, &admin, "rollout status deploy/web --timeout=2m").status.success());
}
