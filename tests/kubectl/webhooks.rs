//! Commits while a required webhook is down. The cluster has no nodes, so its pods never run.

use std::fs;

use super::world::{World, kubectls};

const WEBHOOK: &str = "\
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: guard}
webhooks:
- name: guard.example.org
  admissionReviewVersions: [v1]
  sideEffects: None
  timeoutSeconds: 1
  objectSelector: {matchLabels: {guarded: 'true'}}
  rules: [{apiGroups: [''], apiVersions: [v1], operations: [CREATE, UPDATE], resources: [configmaps]}]
  clientConfig: {service: {namespace: default, name: guard}}
---
{apiVersion: v1, kind: Service, metadata: {name: guard}, spec: {selector: {app: guard}, ports: [{port: 443}]}}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: guard}, data: {mode: broken}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: guard}
spec:
  replicas: 0
  selector: {matchLabels: {app: guard}}
  template:
    metadata: {labels: {app: guard}}
    spec: {containers: [{name: guard, image: 'guard:1', envFrom: [{configMapRef: {name: guard}}]}]}
";

const DEFAULTS: &str = "\
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicy
metadata: {name: defaults}
spec:
  reinvocationPolicy: Never
  matchConstraints:
    objectSelector: {matchLabels: {guarded: 'true'}}
    resourceRules: [{apiGroups: [''], apiVersions: [v1], operations: [CREATE], resources: [configmaps]}]
  mutations:
  - patchType: JSONPatch
    jsonPatch: {expression: \"[JSONPatch{op: 'add', path: '/data/color', value: 'red'}]\"}
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicyBinding
metadata: {name: defaults}
spec: {policyName: defaults}
";

fn guarded(size: usize) -> String {
    format!(
        "apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: app, labels: {{guarded: 'true'}}}}\ndata: {{size: '{size}'}}\n"
    )
}

fn get(world: &World, object: &str, path: &str) -> String {
    world
        .kubectl(0, "kubectl", &["get", object, "-o", &format!("jsonpath={{{path}}}")])
        .unwrap_or_default()
}

/// Pushes a file, and waits until the commit is applied; returns its warnings.
fn apply(world: &World, path: &str, text: &str) -> String {
    world.pushes(path, text);
    let commit = format!("commit/{}", world.git(&["rev-parse", "main"]).trim());
    world.until("the commit is read", || !get(world, &commit, ".status.state").is_empty());
    assert_ne!(
        get(world, &commit, ".status.state"),
        "Refused",
        "{}",
        get(world, &commit, ".status")
    );
    get(world, &commit, ".status.warnings")
}

fn with_a_broken_webhook() -> Option<World> {
    kubectls(&testutil::test_name()).first()?;
    let world = World::up(1);
    fs::write(world.work().join("defaults.yaml"), DEFAULTS).unwrap();
    fs::write(world.work().join("app.yaml"), guarded(0)).unwrap();
    apply(&world, "guard.yaml", WEBHOOK);
    Some(world)
}

#[test]
fn objects_that_move_or_are_terminating_are_not_reviewed_and_keep_their_mutations() {
    let Some(world) = with_a_broken_webhook() else { return };
    let content = || get(&world, "configmap/app", ".data");
    assert_eq!(content(), r#"{"color":"red","size":"0"}"#);
    apply(&world, "app.yaml", &format!("# A comment\n{}", guarded(0)));
    assert_eq!(content(), r#"{"color":"red","size":"0"}"#);
    assert_eq!(
        get(&world, "configmap/app", r".metadata.annotations.mainstay\.io/source"),
        "app.yaml:2"
    );
    apply(&world, "guard.yaml", &format!("# A comment\n{WEBHOOK}"));
    assert_eq!(get(&world, "deployment/guard", ".metadata.generation"), "1");

    let finalized = guarded(0).replace("name: app", "name: held, finalizers: [example.org/drop]");
    let backend = WEBHOOK.split_once("---\n").unwrap().1;
    apply(&world, "guard.yaml", &format!("{finalized}---\n{backend}"));
    apply(&world, "guard.yaml", backend);
    apply(&world, "guard.yaml", &format!("{finalized}---\n{WEBHOOK}"));
    assert_ne!(get(&world, "configmap/held", ".metadata.deletionTimestamp"), "");
    apply(&world, "other.yaml", "{apiVersion: v1, kind: ConfigMap, metadata: {name: other}}");
}

#[test]
fn only_a_commit_that_may_repair_a_webhook_is_applied_while_it_is_down() {
    let Some(world) = with_a_broken_webhook() else { return };
    let mut webhook = WEBHOOK.to_owned();
    let repairs = [
        ("guard:1", "guard:2"),
        ("mode: broken", "mode: fixed"),
        ("port: 443", "port: 443, targetPort: 8443"),
        ("timeoutSeconds: 1", "timeoutSeconds: 2"),
    ];
    for (size, (before, after)) in repairs.into_iter().enumerate() {
        // To move the webhook's objects is no repair.
        webhook.insert_str(0, "# A comment\n");
        fs::write(world.work().join("guard.yaml"), &webhook).unwrap();
        world.pushes("app.yaml", &guarded(size + 1));
        let tip = world.git(&["rev-parse", "main"]);
        world.until("wait names the webhook", || {
            let waited = world.asks(&["wait", "--commit", tip.trim(), "--timeout", "1s"]);
            let text = String::from_utf8([waited.stdout, waited.stderr].concat()).unwrap();
            text.contains("waiting for a webhook") && text.contains("guard.example.org")
        });
        assert_eq!(get(&world, "configmap/app", ".data.size"), size.to_string());

        webhook = webhook.replace(before, after);
        let warnings = apply(&world, "guard.yaml", &webhook);
        assert!(warnings.contains("did not wait for it"), "{after}: {warnings}");
        assert_eq!(get(&world, "configmap/app", ".data.size"), (size + 1).to_string());
    }
}
