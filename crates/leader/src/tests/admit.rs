//! Applying a commit to State while other clients write.

use delivery::admit::Candidate;
use model::{Object, RequestId};
use state::{Draft, LOG_VERSION, Refusal};

use super::*;

/// A commit that scales the Deployment, and has enough ConfigMaps after it for two parts.
fn large_commit() -> Candidate {
    let commit = CommitId::parse(SECOND).unwrap();
    let mut wanted = testutil::desired(&commit, 5, "web:1");
    for name in ["one", "two"] {
        let map = json!({
            "apiVersion": "v1", "kind": "ConfigMap",
            "metadata": { "name": name, "namespace": "shop" },
            "data": { "text": "x".repeat(300_000) },
        });
        let object = Object::from_value(&map).unwrap();
        wanted.push(state::DesiredObject { object, ..wanted[0].clone() });
    }
    Candidate {
        recovered: Vec::new(),
        deferred: Default::default(),
        is_complete: true,
        awaited: None,
        is_repeat: false,
        commit,
        spec: kinds::CommitSpec { source: "main".into(), ..Default::default() },
        seen_at: at(60),
        deadline_seconds: None,
        on_failure: None,
        counts: Default::default(),
        wanted,
        removed: Vec::new(),
        deletes: Vec::new(),
        left: Vec::new(),
        problems: Vec::new(),
        warnings: Vec::new(),
        repeats: None,
        releases: Vec::new(),
        held: None,
        purpose: Default::default(),
        hooks: Default::default(),
        retained: Vec::new(),
        retried_content: String::new(),
        unpushed: None,
        dropped: Vec::new(),
        reverts: Vec::new(),
        previously_healthy: Vec::new(),
        canary: Default::default(),
    }
}

/// Applies the commit, while a client changes the Deployment after each of the first entries.
/// Returns the number of entries.
fn admit(cluster: &mut Cluster, changes: u128) -> Result<u128, Refusal> {
    let mut commit_sync = CommitSync::new(cluster.state.view(), large_commit(), Vec::new());
    let mut entries = 0;
    while let Some(work) = commit_sync.next(at(60)).unwrap() {
        let CommitSyncWork::Propose(commands) = work else { continue };
        entries += 1;
        let (mut draft, id) = (Draft::new(commands), RequestId(1000 + entries));
        let entry = draft.entry(cluster.state.view(), id, at(60), LOG_VERSION);
        let outcomes = cluster.state.apply(entry);
        assert_eq!(draft.again(&outcomes), None);
        commit_sync.ended(outcomes, |problems| problems)?;
        if entries <= changes {
            let mut value = web(cluster);
            value["metadata"]["finalizers"] = json!([format!("example.org/hold-{entries}")]);
            cluster.put(&value);
        }
    }
    assert_eq!(commit_sync.verdict(), Some(Verdict::Admitted));
    Ok(entries)
}

fn web(cluster: &Cluster) -> serde_json::Value {
    cluster.state.view().object(&key("Deployment.apps/shop/web")).unwrap().value()
}

#[test]
fn multi_part_commit_restarts_when_an_object_changes_between_parts() {
    assert_eq!(admit(&mut Cluster::web(), 0), Ok(2));
    let mut cluster = Cluster::web();
    assert_eq!(admit(&mut cluster, 1), Ok(4));
    assert_eq!(web(&cluster)["spec"]["replicas"], 5);
    assert_eq!(web(&cluster)["metadata"]["finalizers"], json!(["example.org/hold-1"]));

    let mut cluster = Cluster::web();
    assert!(matches!(admit(&mut cluster, u128::MAX), Err(Refusal::Outdated { .. })));
    assert_eq!(cluster.state.view().head().unwrap().commit, first());
}
