//! Which callers are controllers, and `mainstay disown`.

use serde_json::json;

use super::{Cluster, STORE, assert_has, git};

impl Cluster {
    fn is_in_git(&self, object: &str) -> bool {
        self.get(object, ".metadata.annotations").contains("mainstay.io/commit")
    }
}

#[test]
fn kubectl_in_a_pod_commits_unless_it_is_a_hook_or_the_account_says_otherwise() {
    let Some(cluster) = Cluster::up() else { return };
    let commits = |name: &str| {
        cluster.kubectl(&format!("create configmap {name} --user=operator")).unwrap();
        cluster.is_in_git(&format!("configmap {name}"))
    };
    assert!(commits("pipeline"));
    cluster.kubectl("annotate serviceaccount operator mainstay.io/writes=runtime").unwrap();
    assert!(!commits("script"));
    cluster.kubectl("annotate serviceaccount operator mainstay.io/writes-").unwrap();
    cluster.kubectl("annotate pod operator helm.sh/hook=post-install").unwrap();
    assert!(!commits("hook"));
}

#[test]
fn account_that_committed_before_the_upgrade_commits_until_it_is_disowned() {
    let Some(old) = Cluster::up() else { return };
    old.push("db.yaml", STORE);
    old.kubectl("annotate serviceaccount operator mainstay.io/writes=commit").unwrap();
    old.operator("create secret generic ca --from-literal=key=first", "").unwrap();
    old.kubectl("annotate serviceaccount operator mainstay.io/writes-").unwrap();
    // A commit as version 0.1 wrote it.
    old.world.pulls();
    let (work, author) =
        (old.world.work(), format!("--author={} <operator@mainstay>", super::USER));
    std::fs::write(work.join("db.yaml"), format!("{STORE}  image: db\n")).unwrap();
    git(
        &work,
        &[
            "commit",
            "--quiet",
            "--all",
            &author,
            "--message",
            "Change Store default/db\n\nVia: manager (patch)",
        ],
    );
    git(&work, &["push", "--quiet", "../repo.git", "main"]);

    let cluster = old.rebuild(&old.key()).with_operator();
    assert_has(&cluster.mainstay("status"), "mainstay disown operator -n default");
    cluster.operator_patches("secret ca", json!({ "stringData": { "key": "second" } })).unwrap();
    cluster.kubectl("create configmap own --from-literal=level=1").unwrap();
    cluster.operator_patches("configmap own", json!({ "data": { "level": "2" } })).unwrap();
    let live = || cluster.get("secret/ca store/db configmap/own", "..uid}{..data}{..spec");
    let before = live();

    assert_has(&cluster.mainstay("disown operator"), "stays in Git: ConfigMap default/own");
    cluster.synced();
    assert_eq!(cluster.file("db.yaml").trim(), STORE.trim());
    assert!(!cluster.world.git(&["ls-tree", "-r", "main"]).contains("secret-ca"));
    assert_eq!((live(), cluster.secret("ca", "key").as_str()), (before, "second"));

    let tip = cluster.tip();
    cluster.operator_patches("secret ca", json!({ "stringData": { "key": "third" } })).unwrap();
    cluster.operator_patches("store db", json!({ "spec": { "image": "newer" } })).unwrap();
    assert_eq!(cluster.tip(), tip);
    assert!(!cluster.mainstay("status").contains("disown"));
}
