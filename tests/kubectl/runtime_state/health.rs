//! The health of custom resources.

use serde_json::{Value, json};

use super::{Cluster, STORE, assert_has};

const APPLICATION: &str = "\
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, annotations: {argocd.argoproj.io/sync-wave: '1'}}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec: {containers: [{name: web, image: 'web:1'}]}
";

impl Cluster {
    fn report(&self, status: Value) {
        self.operator_patches("store db --subresource=status", json!({ "status": status }))
            .unwrap();
    }

    fn report_condition(&self, generation: u32, type_: &str, status: &str) {
        let condition = json!({ "type": type_, "status": status, "reason": "NoPrimary" });
        self.report(json!({ "observedGeneration": generation, "conditions": [condition] }));
    }

    fn becomes(&self, state: &str) {
        self.world
            .until(state, || self.get(&format!("commit {}", self.tip()), ".status.state") == state);
    }
}

#[test]
fn conditions_decide_the_commit_and_its_waves_but_start_no_revert() {
    let Some(cluster) = Cluster::up() else { return };
    cluster.push("db.yaml", STORE);
    cluster.becomes("Healthy");
    assert_has(&cluster.mainstay("why store/db"), "NotReported");

    cluster.report_condition(1, "Ready", "True");
    cluster.push("db.yaml", &format!("{STORE}  image: broken\n---\n{APPLICATION}"));
    let tip = cluster.tip();
    cluster.becomes("Progressing");
    cluster.report_condition(2, "Stalled", "True");
    cluster.becomes("Degraded");
    assert_has(&cluster.mainstay("status"), "Store default/db is down (0/1): NoPrimary");
    assert!(!cluster.world.asks(&["wait", "--commit", &tip]).status.success());
    let pods = || cluster.get("pods -l app=web", ".items[*].metadata.name");
    assert_eq!(pods(), "");

    cluster.report_condition(2, "Ready", "True");
    cluster.world.until("the next wave starts", || !pods().is_empty());
    assert_eq!(cluster.tip(), tip);
}

#[test]
fn wait_names_a_removed_resource_that_waits_for_its_operator() {
    let Some(cluster) = Cluster::up() else { return };
    cluster.push("db.yaml", STORE);
    cluster
        .operator_patches("store db", json!({ "metadata": { "finalizers": ["example.org/drop"] } }))
        .unwrap();
    cluster.kubectl("delete store db --wait=false").unwrap();
    assert_has(
        &cluster.mainstay(&format!("wait --commit {}", cluster.tip())),
        "waiting for finalizer example.org/drop",
    );
}

#[test]
fn cel_rules_and_owned_pods_count() {
    let rule = "{apiVersion: example.org/v1, kind: Store, current: status.phase == 'Up', failed: status.phase == 'Lost'}";
    let Some(cluster) = Cluster::up_with(&format!(", healthCheckExprs: [{rule}]")) else { return };
    cluster.push("db.yaml", STORE);
    assert_has(&cluster.mainstay("why store/db"), "cannot be evaluated");
    cluster.report(json!({ "phase": "Lost" }));
    cluster.becomes("Degraded");
    cluster.report(json!({ "phase": "Up" }));
    cluster.becomes("Healthy");

    // Without an observedGeneration, the status of the previous version does not count at once.
    cluster.push("db.yaml", &format!("{STORE}  image: next\n"));
    cluster.becomes("Healthy");
    let time = |name: &str| {
        cluster
            .get(&format!("commit {}", cluster.tip()), &format!(".status.timings.{name}"))
            .parse::<f64>()
            .unwrap()
    };
    assert!(time("healthyAt") - time("admittedAt") >= 10_000.0);

    cluster.operator_creates(
        "Pod",
        json!({ "spec": { "containers": [{ "name": "db", "image": "db:1" }] } }),
    );
    cluster.world.until("the pod takes the Store down", || {
        cluster.mainstay("status").contains("Store default/db is down (0/1): Unschedulable")
    });
}
