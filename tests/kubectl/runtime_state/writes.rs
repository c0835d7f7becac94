//! Which writes of a controller are runtime state, and which are commits.

use serde_json::json;

use super::{Cluster, STORE, USER, WEBHOOK, assert_has};

#[test]
fn objects_and_unset_fields_need_no_git_host_and_survive_commits() {
    let Some(cluster) = Cluster::up() else { return };
    cluster.push("db.yaml", STORE);
    cluster
        .kubectl("create secret generic sealed --from-literal=own=git --from-literal=crt=")
        .unwrap();
    let tip = cluster.tip();

    cluster.world.hide(true);
    cluster.operator("create secret generic ca --from-literal=key=first", "").unwrap();
    cluster.operator_patches("secret ca", json!({ "stringData": { "key": "renewed" } })).unwrap();
    cluster
        .operator_patches("secret sealed", json!({ "stringData": { "crt": "issued" } }))
        .unwrap();
    cluster
        .operator_patches("store db", json!({ "spec": { "image": "db:1", "mode": "fast" } }))
        .unwrap();
    cluster.kubectl("label secret ca team=shop").unwrap();
    cluster.world.hide(false);
    assert_eq!(cluster.tip(), tip);
    assert_has(&cluster.mainstay("why store/db"), &format!("set by {USER}"));

    cluster.push("db.yaml", &STORE.replace("size: 1", "size: 2"));
    assert_eq!(cluster.get("store db", ".spec"), r#"{"image":"db:1","mode":"fast","size":2}"#);
    cluster.kubectl(r#"patch secret sealed -p {"stringData":{"own":"changed"}}"#).unwrap();
    assert_eq!(["own", "crt"].map(|key| cluster.secret("sealed", key)), ["changed", "issued"]);
    cluster.revert();
    assert_eq!(["own", "crt"].map(|key| cluster.secret("sealed", key)), ["git", "issued"]);
    assert_eq!(cluster.secret("ca", "key"), "renewed");

    cluster.push("db.yaml", &format!("{STORE}  mode: safe\n"));
    assert_eq!(cluster.get("store db", ".spec"), r#"{"image":"db:1","mode":"safe","size":1}"#);
    let tip = cluster.tip();
    cluster.kubectl(r#"patch store db --type=merge -p {"spec":{"image":null}}"#).unwrap();
    assert_eq!((cluster.get("store db", ".spec.image"), cluster.tip()), (String::new(), tip));
}

#[test]
fn runtime_fields_stay_when_an_object_that_webhooks_review_moves_in_its_file() {
    let Some(cluster) = Cluster::up() else { return };
    let secret = "{apiVersion: v1, kind: Secret, metadata: {name: ca}}\n";
    cluster.push("webhook.yaml", WEBHOOK);
    cluster.push("ca.yaml", secret);
    cluster.operator_patches("secret ca", json!({ "stringData": { "key": "first" } })).unwrap();
    cluster.push("ca.yaml", &format!("# A comment\n{secret}"));
    cluster.push("ca.yaml", &secret.replace("name: ca", "name: ca, labels: {team: shop}"));
    assert_eq!(cluster.secret("ca", "key"), "first");
}

#[test]
fn manifest_values_pod_specs_and_rules_are_commits() {
    let Some(cluster) = Cluster::up() else { return };
    cluster.push("db.yaml", STORE);
    cluster
        .operator_patches("store db", json!({ "spec": { "size": 3, "image": "db:1" } }))
        .unwrap();
    assert_eq!(cluster.file("db.yaml").trim(), STORE.replace("size: 1", "size: 3").trim());
    assert_eq!(cluster.get("store db", ".spec.image"), "db:1");
    cluster.kubectl(r#"patch store db --type=merge -p {"spec":{"image":"db:2"}}"#).unwrap();
    assert_has(&cluster.file("db.yaml"), "db:2");

    cluster.kubectl("create deployment web --image=web:1 --replicas=0").unwrap();
    cluster.operator("set env deployment/web STAKATER_WEB_CONFIGMAP=1", "").unwrap();
    cluster.operator("set env deployment/web DEBUG=1", "").unwrap();
    let file = cluster.file("default/deployment-web.yaml");
    assert!(file.contains("DEBUG") && !file.contains("STAKATER"), "{file}");
    assert_eq!(cluster.get("deployment web", "..env[*].name"), "STAKATER_WEB_CONFIGMAP DEBUG");

    cluster.kubectl("create rolebinding view --clusterrole=view").unwrap();
    cluster.operator("set subject rolebinding view --group=everyone", "").unwrap();
    assert_has(&cluster.file("default/rolebinding-view.yaml"), "everyone");
}

#[test]
fn ownership_cannot_be_forged_and_refuse_applies() {
    let Some(cluster) = Cluster::up() else { return };
    cluster.push("db.yaml", STORE);
    let forged =
        json!({ "local.mainstay.io/runtime-fields": r#"{"me":{"f:spec":{"f:size":{}}}}"# });
    cluster.operator_patches("store db", json!({ "metadata": { "annotations": forged } })).unwrap();
    assert!(!cluster.get("store db", ".metadata.annotations").contains("f:size"));

    cluster.push("locked.yaml", "{apiVersion: v1, kind: Namespace, metadata: {name: locked, annotations: {mainstay.io/writes: refuse}}}");
    assert_has(
        &cluster.operator("create configmap state -n locked", "").unwrap_err(),
        "managed through Git",
    );
}

#[test]
fn concurrent_first_labels_of_an_object_are_all_committed() {
    let Some(cluster) = Cluster::up() else { return };
    cluster.push("db.yaml", STORE);
    std::thread::scope(|scope| {
        for (key, cluster) in ["a", "b", "c", "d"].map(|key| (key, &cluster)) {
            scope.spawn(move || cluster.kubectl(&format!("label store db {key}=x")).unwrap());
        }
    });
    assert_eq!(cluster.get("store db", ".metadata.labels"), r#"{"a":"x","b":"x","c":"x","d":"x"}"#);
}
