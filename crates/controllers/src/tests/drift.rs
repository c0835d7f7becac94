//! Drift: objects that are created again after a loss, and objects that are not.

use delivery::drift::{gone, note, put_back};
use k8s_openapi::api::core::v1::Namespace;
use model::Key;
use serde_json::json;
use state::{Command, MAIN_SOURCE, Op};
use testutil::Cluster;

fn key(text: &str) -> Key {
    Key::parse(text).unwrap()
}

/// The example cluster with the namespace `shop`.
fn shop() -> Cluster {
    let mut cluster = Cluster::web();
    cluster.put(&json!({
        "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": "shop" },
        "spec": { "finalizers": ["kubernetes"] },
    }));
    cluster
}

fn delete(cluster: &mut Cluster, text: &str) {
    let op = Op::Delete { key: key(text), uid: String::new(), grace_seconds: Some(0) };
    cluster.run(Command::Write(vec![op]));
}

/// An object must not be recreated if it is not in Git, is still being deleted, or belongs to
/// another source.
#[test]
fn deleted_object_from_git_is_recreated_as_drift() {
    let mut cluster = shop();
    assert!(gone(cluster.state.view(), MAIN_SOURCE).is_empty(), "a settled cluster has no drift");
    let before = cluster.state.view().object(&key("Service/shop/web")).unwrap().clone();
    delete(&mut cluster, "Service/shop/web");
    let missing = gone(cluster.state.view(), MAIN_SOURCE);
    assert_eq!(missing.iter().map(Key::to_string).collect::<Vec<_>>(), ["Service shop/web"]);
    assert!(gone(cluster.state.view(), "other").is_empty());
    assert!(note(cluster.state.view(), &missing).is_none(), "nothing is noted before it is done");
    let origin = cluster.state.view().origin(before.key()).unwrap().clone();
    let wanted = [state::DesiredObject { object: before.clone(), origin, base: None }];
    for command in put_back(&wanted, &missing).unwrap() {
        let Command::Write(ops) = command else { panic!("a write") };
        cluster.run(Command::Write(ops));
    }
    let view = cluster.state.view();
    let after = view.object(before.key()).unwrap();
    assert_ne!(after.uid(), before.uid());
    assert_eq!(after.annotation("mainstay.io/source"), before.annotation("mainstay.io/source"));
    assert!(gone(view, MAIN_SOURCE).is_empty());
    let Some(Command::Write(ops)) = note(view, &missing) else { panic!("a note") };
    let [Op::Event(event)] = ops.as_slice() else { panic!("one event: {ops:?}") };
    assert_eq!((event.reason.as_str(), event.uid.as_str()), ("DriftCorrected", after.uid()));
    assert!(put_back(&[], &missing).unwrap().is_empty());
}

/// The lost objects of a namespace that is being deleted are not recreated.
#[test]
fn drift_is_not_corrected_in_a_terminating_namespace() {
    let mut cluster = shop();
    delete(&mut cluster, "Service/shop/web");
    assert_eq!(gone(cluster.state.view(), MAIN_SOURCE).len(), 1);
    let namespace = Key::of::<Namespace>("", "shop");
    let uid = String::new();
    cluster.run(Command::Write(vec![Op::Delete { key: namespace, uid, grace_seconds: None }]));
    assert!(gone(cluster.state.view(), MAIN_SOURCE).is_empty());
}
