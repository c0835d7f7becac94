//! Writes that become commits: the requests to the repository, and the responses.

use model::Problem;

use super::*;
use crate::CommitFailure;

const WEB: &str = "/apis/apps/v1/namespaces/shop/deployments/web";
const SHOP: &str = "/api/v1/namespaces/shop";

fn scale(replicas: u32) -> Value {
    json!({
        "kind": "Scale", "apiVersion": "autoscaling/v1", "metadata": { "name": "web" },
        "spec": { "replicas": replicas },
    })
}

fn secret() -> Value {
    json!({ "apiVersion": "v1", "kind": "Secret", "metadata": { "name": "s" } })
}

/// A cluster with a Deployment that Git owns, and its namespace.
fn shop() -> Cluster {
    let mut cluster = Cluster::web();
    let name = json!({ "name": "shop" });
    cluster.put(&json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": name }));
    cluster
}

/// The difference between the two objects of each recorded write.
fn differences(backend: &Fake) -> String {
    let line = |request: &String| {
        let (head, objects) = request.split_once(": ").unwrap();
        let (before, after) = objects.split_once(" => ").unwrap();
        let (before, after) = (read(before), read(after));
        let before_text = before.to_string();
        match (before.is_null(), after.is_null()) {
            (false, false) => {
                let patch = json!(json_patch::diff(&before, &after));
                // The object of this test was stored without its defaults.
                let ops = patch.as_array().unwrap().iter().filter(|op| op["op"] != "add");
                let ops: Vec<String> = ops.map(Value::to_string).collect();
                format!("{head}: {}\n", ops.join(", "))
            }
            (true, _) => format!("{head}: + {after}\n"),
            (_, true) => {
                format!("{head}: -{}\n", if before_text.contains("uid") { " uid" } else { "" })
            }
        }
    };
    backend.requests().iter().filter(|request| request.contains(" => ")).map(line).collect()
}

fn read(object: &str) -> Value {
    let (_, object) = object.split_once(": ").unwrap_or(("", object));
    serde_json::from_str(object).unwrap_or_default()
}

#[tokio::test]
async fn write_to_a_git_managed_object_commits_only_changed_fields() {
    let backend = Fake::committing(&shop());
    let dry = format!("{WEB}/scale?dryRun=All");
    check(
        &backend,
        &[
            ("PUT", &format!("{WEB}/scale"), scale(9)),
            // The manifest has this value already.
            ("PUT", &format!("{WEB}/scale"), scale(9)),
            ("PUT", &dry, scale(3)),
            ("POST", &format!("{SHOP}/configmaps"), map("m", "1")),
            ("POST", &format!("{SHOP}/secrets"), secret()),
            ("DELETE", WEB, Value::Null),
            // A status is not written to Git.
            ("DELETE", &format!("{SHOP}/pods/web-1-0"), Value::Null),
        ],
        expect![[r#"
            200 Scale web
            200 Scale web
            200 Scale web
            201 ConfigMap m
            403 Forbidden: secrets "s" is forbidden: its namespace is managed in Git, where secrets must be sealed, but the cluster has no encryption key: generate one with `mainstay seal --keygen age.key` and set source.decryption.ageKeyFile on every server, or create the secret in a namespace marked mainstay.io/writes: direct
            200 : 
            200 Pod web-1-0
        "#]],
    )
    .await;
    expect![[r#"
        ada via unknown (update scale): {"op":"replace","path":"/spec/replicas","value":9}
        ada via unknown (create): + {"apiVersion":"v1","data":{"key":"1"},"kind":"ConfigMap","metadata":{"name":"m","namespace":"shop"}}
        ada via unknown (delete): -
    "#]].assert_eq(&differences(&backend));
}

/// A write must not be retried on top of another user's change.
#[tokio::test]
async fn commit_failure_is_returned_to_the_client_and_not_retried() {
    let backend = Fake::committing(&shop());
    let problem = Problem {
        file: "apps/web.yaml".into(),
        line: 14,
        message: "it is made there from other files".into(),
        ..Problem::default()
    };
    let mut all = String::new();
    for why in [
        CommitFailure::Conflict {
            fields: vec!["spec.replicas".into()],
            other: "Ann (commit 1)".into(),
        },
        CommitFailure::Refused(vec![problem]),
        CommitFailure::Forbidden("the branch is protected".into()),
        CommitFailure::Unavailable("cannot reach it".into()),
        CommitFailure::Gone,
    ] {
        let is_refused = matches!(why, CommitFailure::Refused(_));
        *backend.uncommitted.lock().unwrap() = Some(why);
        if is_refused {
            let new = line(&backend, "POST", &format!("{SHOP}/configmaps"), map("m", "1")).await;
            all += &format!("{new}\n");
        }
        all += &line(&backend, "PUT", &format!("{WEB}/scale"), scale(9)).await;
        all.push('\n');
    }
    expect![[r#"
        409 Conflict: Operation cannot be fulfilled on deployments.apps "web": Ann (commit 1) modified spec.replicas concurrently, which conflicts with the change by ada; review the latest version and try again
        403 Forbidden: configmaps "m" is forbidden: it must be stored in Git, but this change cannot be committed: apps/web.yaml:14: it is made there from other files
        403 Forbidden: deployments.apps "web" is forbidden: it is managed in Git, but this change cannot be committed: apps/web.yaml:14: it is made there from other files
        403 Forbidden: deployments.apps "web" is forbidden: it is managed in Git, but the commit was rejected: the branch is protected
        503 ServiceUnavailable: Deployment shop/web is managed in Git, but the commit could not be created: cannot reach it
        404 NotFound: deployments.apps "web" not found
    "#]].assert_eq(&all);
    assert_eq!(differences(&backend).lines().count(), 6);
    let (_, live) = reply(&backend, "GET", WEB, Value::Null).await;
    assert_ne!(live["spec"]["replicas"], 9);
}

async fn patch(backend: &Arc<Fake>, path: &str, patch: Value) -> Value {
    let media = "application/merge-patch+json";
    let response = ask(backend, "PATCH", path, media, "*/*", patch.to_string()).await;
    serde_json::from_str(&body(response).await).unwrap()
}

/// Bookkeeping fields must not be committed, and clients must be able to read them back.
#[tokio::test]
async fn managed_fields_and_finalizers_are_stored_but_not_committed() {
    let backend = Fake::committing(&shop());
    let at = format!("{SHOP}/configmaps/m");
    let apply = format!("{at}?fieldManager=helm");
    for value in ["1", "2", "3"] {
        let media = "application/apply-patch+yaml";
        let response = ask(&backend, "PATCH", &apply, media, "*/*", map("m", value).to_string());
        let text = body(response.await).await;
        assert_eq!(serde_json::from_str::<Value>(&text).unwrap()["data"]["key"], value, "{text}");
    }
    let commits = differences(&backend);
    assert_eq!(commits.lines().count(), 3, "{commits}");
    assert!(!commits.contains("managedFields"), "{commits}");

    let owner = json!({ "apiVersion": "v1", "kind": "Node", "name": "n", "uid": "u" });
    let kept = json!({ "finalizers": ["a.b/c"], "ownerReferences": [owner], "annotations": {
        "control-plane.alpha.kubernetes.io/leader": "me" } });
    let patched = patch(&backend, &at, json!({ "metadata": kept })).await;
    assert_eq!(patched["metadata"]["finalizers"], kept["finalizers"]);
    assert_eq!(patched["metadata"]["ownerReferences"], kept["ownerReferences"]);
    let also = json!({ "metadata": { "finalizers": ["a.b/c", "d.e/f"] }, "data": { "key": "4" } });
    let patched = patch(&backend, &at, also).await;
    assert_eq!(patched["metadata"]["finalizers"], json!(["a.b/c", "d.e/f"]), "beside the commit");
    assert_eq!(patched["metadata"]["ownerReferences"], kept["ownerReferences"]);
    assert_eq!(differences(&backend).lines().count(), 4);

    // An object that is being deleted needs no commit, and removing its last finalizer returns a
    // response.
    assert_eq!(reply(&backend, "DELETE", &at, Value::Null).await.0, 200);
    let last = json!({ "metadata": { "finalizers": null }, "data": { "key": "5" } });
    let patched = patch(&backend, &at, last).await;
    assert_eq!(
        (&patched["data"]["key"], patched["metadata"].get("finalizers")),
        (&json!("5"), None)
    );
    assert_eq!(reply(&backend, "GET", &at, Value::Null).await.0, 404);
    assert_eq!(differences(&backend).lines().count(), 5, "its deletion is the last");
}

/// Objects that have an owner, or that a client uses as a lock or record, must not be committed.
#[tokio::test]
async fn owned_objects_locks_and_helm_records_are_not_committed() {
    let backend = Fake::committing(&shop());
    let owner = json!({ "apiVersion": "v1", "kind": "Node", "name": "n", "uid": "u" });
    let with = |field: &str, value: Value| {
        let mut map = map(field, "1");
        map["metadata"][field] = value;
        map["metadata"]["name"] = field.to_lowercase().into();
        map
    };
    let mut release = secret();
    release["type"] = "helm.sh/release.v1".into();
    let maps = format!("{SHOP}/configmaps");
    check(
        &backend,
        &[
            ("POST", &format!("{SHOP}/secrets"), release),
            ("POST", &maps, with("labels", json!({ "owner": "helm" }))),
            ("POST", &maps, with("ownerReferences", json!([owner]))),
            ("POST", &maps, with("annotations", json!({ "helm.sh/hook": "test" }))),
            ("PUT", &format!("{maps}/annotations"), map("annotations", "2")),
            ("DELETE", &format!("{maps}/labels"), Value::Null),
        ],
        expect![[r#"
            201 Secret s
            201 ConfigMap labels
            201 ConfigMap ownerreferences
            201 ConfigMap annotations
            200 ConfigMap annotations
            200 : 
        "#]],
    )
    .await;
    assert_eq!(differences(&backend), "");
}
