//! Writes with admission webhooks. The path in a webhook's URL determines how it responds (`Fake`'s
//! `WebhookCaller`).

use super::*;

/// A configuration with one webhook for ConfigMaps, changed by `more`.
fn hook(kind: &str, name: &str, behaviour: &str, more: &Value) -> Value {
    let mut webhook = json!({
        "name": format!("{name}.hooks.test"), "sideEffects": "None",
        "admissionReviewVersions": ["v1"],
        "clientConfig": { "url": format!("https://hooks.test/{behaviour}") },
        "rules": [{
            "operations": ["*"], "apiGroups": [""], "apiVersions": ["v1"],
            "resources": ["configmaps", "pods/attach"],
        }],
    });
    for (field, value) in more.as_object().unwrap() {
        webhook[field] = value.clone();
    }
    json!({
        "apiVersion": "admissionregistration.k8s.io/v1", "kind": kind,
        "metadata": { "name": name }, "webhooks": [webhook],
    })
}

async fn with(hooks: &[Value]) -> Arc<Fake> {
    let backend = demo();
    for hook in hooks {
        let plural = hook["kind"].as_str().unwrap().to_lowercase() + "s";
        let path = format!("/apis/admissionregistration.k8s.io/v1/{plural}");
        assert_eq!(reply(&backend, "POST", &path, hook.clone()).await.0, StatusCode::CREATED);
    }
    backend
}

const VALIDATING: &str = "ValidatingWebhookConfiguration";
const MUTATING: &str = "MutatingWebhookConfiguration";

#[tokio::test]
async fn validating_webhook_denies_only_matching_requests() {
    let backend = with(&[hook(VALIDATING, "no", "deny", &json!({}))]).await;
    let secret = json!({ "apiVersion": "v1", "kind": "Secret", "metadata": { "name": "s" } });
    let configuration = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations/no";
    check(
        &backend,
        &[
            ("POST", MAPS, map("a", "b")),
            ("POST", "/api/v1/namespaces/demo/secrets", secret),
            ("GET", &format!("{PODS}/p/attach"), Value::Null),
            ("DELETE", configuration, Value::Null),
            ("POST", MAPS, map("a", "b")),
        ],
        expect![[r#"
            403 Forbidden: admission webhook "no.hooks.test" denied the request: not today
            201 Secret s
            403 Forbidden: admission webhook "no.hooks.test" denied the request: not today
            200 : 
            201 ConfigMap a
        "#]],
    )
    .await;
}

#[tokio::test]
async fn unreachable_webhook_follows_failure_policy() {
    let backend = with(&[hook(VALIDATING, "gone", "dead", &json!({}))]).await;
    let refusal = line(&backend, "POST", MAPS, map("a", "b")).await;
    let expected = r#"500 InternalError: Internal error occurred: failed calling webhook "gone.hooks.test": nobody answers"#;
    assert_eq!(refusal, expected);
    let ignored = json!({ "failurePolicy": "Ignore" });
    let backend = with(&[hook(VALIDATING, "gone", "dead", &ignored)]).await;
    assert_eq!(line(&backend, "POST", MAPS, map("a", "b")).await, "201 ConfigMap a");
}

/// Each webhook sees the changes of the previous ones; a webhook with `IfNeeded` is reinvoked at
/// the end.
#[tokio::test]
async fn mutating_webhooks_run_in_order_and_are_reinvoked_if_needed() {
    let again = json!({ "reinvocationPolicy": "IfNeeded" });
    let hooks = [hook(MUTATING, "a", "count", &again), hook(MUTATING, "b", "count", &json!({}))];
    let backend = with(&hooks).await;
    let (_, made) = reply(&backend, "POST", MAPS, map("a", "b")).await;
    assert_eq!(made["data"], json!({ "key": "b", "count": "xxx" }));
}

#[tokio::test]
async fn match_conditions_and_object_selectors_choose_the_webhooks() {
    let condition = json!([{ "name": "c", "expression": "object.metadata.name == 'a'" }]);
    let labels = json!({ "matchLabels": { "app": "x" } });
    let backend = with(&[
        hook(VALIDATING, "named", "deny", &json!({ "matchConditions": condition })),
        hook(VALIDATING, "labelled", "deny", &json!({ "objectSelector": labels })),
    ])
    .await;
    check(
        &backend,
        &[
            ("POST", MAPS, map("a", "b")),
            ("POST", MAPS, map("b", "b")),
            ("POST", MAPS, labelled("c", "x")),
        ],
        expect![[r#"
            403 Forbidden: admission webhook "named.hooks.test" denied the request: not today
            201 ConfigMap b
            403 Forbidden: admission webhook "labelled.hooks.test" denied the request: not today
        "#]],
    )
    .await;
}

const ADMISSION: &str = "/apis/admissionregistration.k8s.io/v1";

/// Stores a policy that changes these resources, and a binding.
async fn mutate(backend: &Arc<Fake>, name: &str, resource: [&str; 2], mutation: Value) -> String {
    let [group, resource] = resource;
    let policy = json!({
        "apiVersion": "admissionregistration.k8s.io/v1", "kind": "MutatingAdmissionPolicy",
        "metadata": { "name": name },
        "spec": {
            "reinvocationPolicy": "Never",
            "matchConstraints": { "resourceRules": [{
                "operations": ["CREATE"], "apiGroups": [group], "apiVersions": ["v1"],
                "resources": [resource],
            }] },
            "matchConditions": [
                { "name": "named", "expression": "object.metadata.name != 'other'" },
            ],
            "variables": [{ "name": "by", "expression": "request.userInfo.username" }],
            "mutations": [mutation],
        },
    });
    let binding = json!({
        "apiVersion": "admissionregistration.k8s.io/v1", "kind": "MutatingAdmissionPolicyBinding",
        "metadata": { "name": name }, "spec": { "policyName": name },
    });
    let made =
        line(backend, "POST", &format!("{ADMISSION}/mutatingadmissionpolicies"), policy).await;
    let path = format!("{ADMISSION}/mutatingadmissionpolicybindings");
    assert!(line(backend, "POST", &path, binding).await.starts_with("201 "));
    made
}

fn configuration(expression: &str) -> Value {
    json!({
        "patchType": "ApplyConfiguration", "applyConfiguration": { "expression": expression },
    })
}

fn operations(expression: &str) -> Value {
    json!({ "patchType": "JSONPatch", "jsonPatch": { "expression": expression } })
}

#[tokio::test]
async fn mutating_policies_run_before_validation() {
    let backend = demo();
    let sidecar = "Object{spec: Object.spec{containers: [Object.spec.containers{name: 'proxy', \
                   image: 'proxy:1'}]}, metadata: Object.metadata{labels: {'by': variables.by}}}";
    mutate(&backend, "sidecar", ["", "pods"], configuration(sidecar)).await;
    let noted = "[JSONPatch{op: 'add', path: '/metadata/annotations', value: {}}, JSONPatch{op: \
                 'add', path: '/metadata/annotations/' + jsonpatch.escapeKey('a/b'), value: 'x'}]";
    mutate(&backend, "noted", ["", "configmaps"], operations(noted)).await;
    let pod = json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": { "name": "web" },
        "spec": { "containers": [{ "name": "web", "image": "web:1" }] },
    });
    let (code, made) = reply(&backend, "POST", PODS, pod).await;
    assert_eq!(code, StatusCode::CREATED, "{made}");
    let containers = made["spec"]["containers"].as_array().unwrap();
    let names: Vec<&str> = containers.iter().map(|c| c["name"].as_str().unwrap()).collect();
    assert_eq!(names, ["web", "proxy"]);
    assert_eq!(containers[1]["imagePullPolicy"], "IfNotPresent", "it has defaults, too");
    assert!(made["metadata"]["labels"]["by"].is_string());
    for (name, notes) in [("a", json!({ "a/b": "x" })), ("other", Value::Null)] {
        let (_, made) = reply(&backend, "POST", MAPS, map(name, "b")).await;
        assert_eq!(made["metadata"]["annotations"], notes, "{made}");
    }
}

#[tokio::test]
async fn failing_mutating_policy_rejects_the_object() {
    let backend = demo();
    let wrong = mutate(&backend, "wrong", ["", "secrets"], operations("'text'")).await;
    assert!(wrong.contains("must evaluate to list(JSONPatch)"), "{wrong}");
    let missing = "[JSONPatch{op: 'remove', path: '/data/nothing'}]";
    mutate(&backend, "missing", ["", "configmaps"], operations(missing)).await;
    let refused = line(&backend, "POST", MAPS, map("a", "b")).await;
    let start =
        "422 Invalid: MutatingAdmissionPolicy 'missing' with binding 'missing' denied request";
    assert!(refused.starts_with(start), "{refused}");
    let whole = "Object{spec: Object.spec{containers: [Object.spec.containers{name: 'web', \
                 command: ['sh']}]}}";
    mutate(&backend, "whole", ["", "pods"], configuration(whole)).await;
    let pod = json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": { "name": "web" },
        "spec": { "containers": [{ "name": "web", "image": "web:1" }] },
    });
    let refused = line(&backend, "POST", PODS, pod).await;
    assert!(
        refused
            .contains("may not mutate atomic arrays, maps or structs: .spec.containers[0].command"),
        "{refused}"
    );
}
