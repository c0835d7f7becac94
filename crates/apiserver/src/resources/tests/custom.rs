//! Custom kinds are served like all other kinds.

use super::*;
use crate::StoreBackend;

const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
const PLUMS: &str = "/apis/fruit.example/v1/namespaces/demo/plums";

fn definition() -> Value {
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": { "name": "plums.fruit.example" },
        "spec": {
            "group": "fruit.example", "scope": "Namespaced",
            "names": { "plural": "plums", "kind": "Plum", "shortNames": ["pl"], "categories": ["all"] },
            "versions": [{
                "name": "v1", "served": true, "storage": true,
                "subresources": {
                    "status": {},
                    "scale": {
                        "specReplicasPath": ".spec.replicas",
                        "statusReplicasPath": ".status.replicas",
                        "labelSelectorPath": ".status.selector",
                    },
                },
                "additionalPrinterColumns": [
                    { "name": "Size", "type": "integer", "jsonPath": ".spec.size" },
                ],
                "selectableFields": [{ "jsonPath": ".spec.color" }],
                "schema": { "openAPIV3Schema": {
                    "type": "object",
                    "properties": {
                        "spec": {
                            "type": "object",
                            "properties": {
                                "size": { "type": "integer", "minimum": 1, "description": "How large." },
                                "color": { "type": "string" },
                                "replicas": { "type": "integer" },
                                "parts": {
                                    "type": "array",
                                    "x-kubernetes-list-type": "map",
                                    "x-kubernetes-list-map-keys": ["id"],
                                    "items": {
                                        "type": "object",
                                        "required": ["id"],
                                        "properties": {
                                            "id": { "type": "string" },
                                            "n": { "type": "integer" },
                                        },
                                    },
                                },
                            },
                        },
                        "status": {
                            "type": "object",
                            "x-kubernetes-preserve-unknown-fields": true,
                        },
                    },
                } },
            }],
        },
    })
}

fn plum(name: &str, spec: Value) -> Value {
    json!({
        "apiVersion": "fruit.example/v1", "kind": "Plum", "metadata": { "name": name }, "spec": spec,
    })
}

async fn with_plums() -> Arc<Fake> {
    let backend = demo();
    let (code, made) = reply(&backend, "POST", DEFINITIONS, definition()).await;
    assert_eq!(code, StatusCode::CREATED, "{made}");
    backend
}

#[tokio::test]
async fn new_crd_is_served_immediately() {
    let backend = demo();
    check(
        &backend,
        &[
            ("GET", PLUMS, Value::Null),
            ("POST", DEFINITIONS, definition()),
            ("GET", PLUMS, Value::Null),
            ("POST", PLUMS, plum("a", json!({ "size": 1 }))),
            ("POST", PLUMS, plum("a", json!({ "size": 1 }))),
            ("POST", PLUMS, plum("b", json!({ "size": 0 }))),
            ("GET", &format!("{PLUMS}/a"), Value::Null),
            ("PUT", &format!("{PLUMS}/a"), plum("a", json!({ "size": 2 }))),
            ("DELETE", &format!("{PLUMS}/a"), Value::Null),
            ("GET", "/apis/fruit.example", Value::Null),
            ("GET", "/apis/fruit.example/v1", Value::Null),
        ],
        expect![[r#"
            404  
            201 CustomResourceDefinition plums.fruit.example
            200 PlumList 
            201 Plum a
            409 AlreadyExists: plums.fruit.example "a" already exists
            422 Invalid: Plum.fruit.example "b" is invalid: spec.size: Invalid value: 0: spec.size in body should be greater than or equal to 1
            200 Plum a
            422 Invalid: plums.fruit.example "a" is invalid: metadata.resourceVersion: Invalid value: 0: must be specified for an update
            200 : 
            200 APIGroup 
            200 APIResourceList 
        "#]],
    )
    .await;
    let (_, group) = reply(&backend, "GET", "/apis/fruit.example/v1", Value::Null).await;
    let names: Vec<&str> = group["resources"]
        .as_array()
        .unwrap()
        .iter()
        .map(|r| r["name"].as_str().unwrap())
        .collect();
    assert_eq!(names, ["plums", "plums/scale", "plums/status"]);
    let (code, document) =
        reply(&backend, "GET", "/openapi/v3/apis/fruit.example/v1", Value::Null).await;
    assert_eq!(code, StatusCode::OK);
    let schema = &document["components"]["schemas"]["example.fruit.v1.Plum"];
    assert_eq!(schema["properties"]["spec"]["properties"]["size"]["description"], "How large.");
    let (_, whole) = reply(&backend, "GET", "/openapi/v2", Value::Null).await;
    assert!(whole["definitions"]["example.fruit.v1.PlumList"].is_object());
}

#[tokio::test]
async fn custom_resources_support_all_patch_types_except_strategic_merge() {
    let backend = with_plums().await;
    reply(&backend, "POST", PLUMS, plum("a", json!({ "size": 1 }))).await;
    let at = format!("{PLUMS}/a");
    let patch = |media: &'static str, body: Value| {
        let (backend, at) = (backend.clone(), at.clone());
        async move {
            let target = match media.contains("apply") {
                true => format!("{at}?fieldManager=m"),
                false => at,
            };
            let answer = ask(&backend, "PATCH", &target, media, "*/*", body.to_string()).await;
            let code = answer.status().as_u16();
            let value: Value = serde_json::from_str(&body_of(answer).await).unwrap();
            match code {
                200 => value["spec"].to_string(),
                _ => format!("{code} {}", value["message"]),
            }
        }
    };
    expect![[r#"{"size":2}"#]]
        .assert_eq(&patch("application/merge-patch+json", json!({ "spec": { "size": 2 } })).await);
    expect![[r#"{"size":3}"#]].assert_eq(
        &patch(
            "application/json-patch+json",
            json!([{ "op": "replace", "path": "/spec/size", "value": 3 }]),
        )
        .await,
    );
    expect![[r#"415 "the body of the request was in an unknown format - accepted media types include: application/json-patch+json, application/merge-patch+json, application/apply-patch+yaml""#]].assert_eq(
        &patch("application/strategic-merge-patch+json", json!({ "spec": { "size": 4 } })).await,
    );
    let manifest = plum("a", json!({ "parts": [{ "id": "x", "n": 1 }] }));
    expect![[r#"{"parts":[{"id":"x","n":1}],"size":3}"#]]
        .assert_eq(&patch("application/apply-patch+yaml", manifest).await);
    let manifest = plum("a", json!({ "parts": [{ "id": "y", "n": 2 }] }));
    expect![[r#"{"parts":[{"id":"y","n":2}],"size":3}"#]]
        .assert_eq(&patch("application/apply-patch+yaml", manifest).await);
}

async fn body_of(response: Response) -> String {
    body(response).await
}

#[tokio::test]
async fn crd_status_scale_and_field_selectors_work() {
    let backend = with_plums().await;
    reply(&backend, "POST", PLUMS, plum("a", json!({ "size": 1, "color": "red", "replicas": 2 })))
        .await;
    reply(&backend, "POST", PLUMS, plum("b", json!({ "color": "blue" }))).await;
    let (_, mut live) = reply(&backend, "GET", &format!("{PLUMS}/a"), Value::Null).await;
    live["status"] = json!({ "replicas": 5, "selector": "app=a" });
    live["spec"]["size"] = json!(9);
    let (code, after) = reply(&backend, "PUT", &format!("{PLUMS}/a/status"), live).await;
    assert_eq!((code, &after["spec"]["size"]), (StatusCode::OK, &json!(1)));
    let (_, scale) = reply(&backend, "GET", &format!("{PLUMS}/a/scale"), Value::Null).await;
    assert_eq!(scale["spec"], json!({ "replicas": 2 }));
    assert_eq!(scale["status"], json!({ "replicas": 5, "selector": "app=a" }));
    let wanted = json!({
        "apiVersion": "autoscaling/v1", "kind": "Scale", "metadata": { "name": "a" },
        "spec": { "replicas": 4 },
    });
    let (code, _) = reply(&backend, "PUT", &format!("{PLUMS}/a/scale"), wanted).await;
    assert_eq!(code, StatusCode::OK);
    let (_, after) = reply(&backend, "GET", &format!("{PLUMS}/a"), Value::Null).await;
    assert_eq!(after["spec"]["replicas"], 4);
    let (_, red) =
        reply(&backend, "GET", &format!("{PLUMS}?fieldSelector=spec.color%3Dred"), Value::Null)
            .await;
    assert_eq!(red["items"].as_array().map(Vec::len), Some(1));
    assert_eq!(red["items"][0]["metadata"]["name"], "a");
}

#[tokio::test]
async fn terminating_crd_rejects_new_objects() {
    let backend = with_plums().await;
    reply(&backend, "POST", PLUMS, plum("a", json!({}))).await;
    check(
        &backend,
        &[
            ("DELETE", &format!("{DEFINITIONS}/plums.fruit.example"), Value::Null),
            ("POST", PLUMS, plum("b", json!({}))),
            ("GET", PLUMS, Value::Null),
        ],
        expect![[r#"
            200 CustomResourceDefinition plums.fruit.example
            405 MethodNotAllowed: create not allowed while custom resource definition is terminating
            200 PlumList 
        "#]],
    )
    .await;
    let (_, going) =
        reply(&backend, "GET", &format!("{DEFINITIONS}/plums.fruit.example"), Value::Null).await;
    let held = &going["metadata"]["finalizers"];
    assert_eq!(*held, json!(["customresourcecleanup.apiextensions.k8s.io"]));
}

#[tokio::test]
async fn a_quota_counts_custom_objects() {
    let backend = with_plums().await;
    let quota = json!({
        "apiVersion": "v1", "kind": "ResourceQuota", "metadata": { "name": "few" },
        "spec": { "hard": { "count/plums.fruit.example": "1" } },
    });
    check(
        &backend,
        &[
            ("POST", "/api/v1/namespaces/demo/resourcequotas", quota),
            ("POST", PLUMS, plum("a", json!({}))),
            ("POST", PLUMS, plum("b", json!({}))),
        ],
        expect![[r#"
            201 ResourceQuota few
            201 Plum a
            403 Forbidden: plums.fruit.example "b" is forbidden: exceeded quota: few, requested: count/plums.fruit.example=1, used: count/plums.fruit.example=1, limited: count/plums.fruit.example=1
        "#]],
    )
    .await;
}

/// Validation rules reject creates, updates and status updates, with Kubernetes' messages.
#[tokio::test]
async fn crd_validation_rules_apply_to_create_update_and_status() {
    let backend = demo();
    let mut ruled = definition();
    let schema = &mut ruled["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
    let word = "x-kubernetes-validations";
    schema["properties"]["spec"]["properties"]["size"][word] =
        json!([{ "rule": "self < 10 && self >= oldSelf", "message": "grows" }]);
    schema["properties"]["spec"]["properties"]["color"][word] = json!([
        { "rule": "self != 'black'", "messageExpression": "self + ' is not a color'",
          "reason": "FieldValueForbidden" },
    ]);
    schema["properties"]["status"] = json!({
        "type": "object", "properties": { "ripe": { "type": "boolean" } },
        word: [{ "rule": "self.ripe || !oldSelf.ripe", "message": "stays ripe" }],
    });
    let (code, made) = reply(&backend, "POST", DEFINITIONS, ruled).await;
    assert_eq!(code, StatusCode::CREATED, "{made}");
    let black = plum("a", json!({ "size": 5, "color": "black" }));
    let (code, status) = reply(&backend, "POST", PLUMS, black).await;
    assert_eq!(code, StatusCode::UNPROCESSABLE_ENTITY);
    let text = "Plum.fruit.example \"a\" is invalid: spec.color: Forbidden: black is not a color";
    assert_eq!(status["message"], text);
    assert_eq!(status["details"]["causes"][0]["reason"], "FieldValueForbidden");
    let (code, live) =
        reply(&backend, "POST", PLUMS, plum("a", json!({ "size": 5, "color": "red" }))).await;
    assert_eq!(code, StatusCode::CREATED, "{live}");
    let path = format!("{PLUMS}/a");
    let mut changed = live.clone();
    changed["spec"]["size"] = 4.into();
    let (code, status) = reply(&backend, "PUT", &path, changed).await;
    assert_eq!(code, StatusCode::UNPROCESSABLE_ENTITY);
    assert_eq!(
        status["message"],
        "Plum.fruit.example \"a\" is invalid: spec.size: Invalid value: grows"
    );
    let mut ripe = live.clone();
    ripe["status"] = json!({ "ripe": true });
    let (code, live) = reply(&backend, "PUT", &format!("{path}/status"), ripe).await;
    assert_eq!(code, StatusCode::OK, "{live}");
    let mut unripe = live;
    unripe["status"]["ripe"] = false.into();
    let (code, status) = reply(&backend, "PUT", &format!("{path}/status"), unripe).await;
    assert_eq!(code, StatusCode::UNPROCESSABLE_ENTITY);
    assert_eq!(
        status["message"],
        "Plum.fruit.example \"a\" is invalid: status: Invalid value: stays ripe"
    );
}

/// A definition whose versions name a field differently, with a webhook that converts between them.
fn weighed(address: &str) -> Value {
    let mut definition = definition();
    let spec = &mut definition["spec"];
    let version = |name: &str, field: &str| {
        let properties = json!({ field: { "type": "integer" } });
        json!({
            "name": name, "served": true, "storage": name == "v1", "subresources": { "status": {} },
            "selectableFields": [{ "jsonPath": format!(".spec.{field}") }],
            "schema": { "openAPIV3Schema": {
                "type": "object",
                "properties": { "spec": { "type": "object", "properties": properties } },
            } },
        })
    };
    spec["versions"] = json!([version("v1", "size"), version("v2", "weight")]);
    spec["conversion"] = json!({ "strategy": "Webhook", "webhook": {
        "conversionReviewVersions": ["v1"], "clientConfig": { "url": address },
    } });
    definition
}

#[tokio::test]
async fn conversion_webhook_converts_between_crd_versions() {
    const SECOND: &str = "/apis/fruit.example/v2/namespaces/demo/plums";
    let backend = demo();
    let made = reply(&backend, "POST", DEFINITIONS, weighed("https://hooks.test/weigh")).await;
    assert_eq!(made.0, StatusCode::CREATED, "{}", made.1);
    let new = |weight: Value| {
        json!({
            "apiVersion": "fruit.example/v2", "kind": "Plum", "metadata": { "name": "a" },
            "spec": { "weight": weight },
        })
    };
    let (code, made) = reply(&backend, "POST", SECOND, new(json!(3))).await;
    assert_eq!((code, &made["spec"]), (StatusCode::CREATED, &json!({ "weight": 3 })), "{made}");
    let plums = model::GroupKind::new("fruit.example", "Plum");
    let stored = backend.views().borrow().of_kind(&plums, None).next().cloned();
    assert_eq!(stored.unwrap().value()["spec"], json!({ "size": 3 }), "stored at one version");
    let (first, second) = (format!("{PLUMS}/a"), format!("{SECOND}/a"));
    let patch = json!({ "spec": { "weight": 4 } }).to_string();
    let patched =
        ask(&backend, "PATCH", &second, "application/merge-patch+json", "*/*", patch).await;
    assert_eq!(patched.status(), StatusCode::OK);
    for (path, spec) in [(&first, json!({ "size": 4 })), (&second, json!({ "weight": 4 }))] {
        let (_, found) = reply(&backend, "GET", path, Value::Null).await;
        assert_eq!((&found["spec"], &found["metadata"]["generation"]), (&spec, &json!(2)));
    }
    let (_, list) = reply(&backend, "GET", SECOND, Value::Null).await;
    assert_eq!(list["items"][0]["spec"], json!({ "weight": 4 }));
    let from = list["metadata"]["resourceVersion"].as_str().unwrap();
    let watch = format!("{SECOND}?watch=true&resourceVersion={from}");
    let watch = answer(&backend, "GET", &watch, &Value::Null).await;
    let (_, mut changed) = reply(&backend, "GET", &first, Value::Null).await;
    changed["spec"]["size"] = 5.into();
    assert_eq!(reply(&backend, "PUT", &first, changed).await.0, StatusCode::OK);
    let lines = watched(watch, 1).await;
    assert_eq!(lines[0]["object"]["spec"], json!({ "weight": 5 }), "{}", lines[0]);
    // A selector names the fields of the requested version.
    let chosen = format!("{SECOND}?fieldSelector=spec.weight%3D5");
    let (_, list) = reply(&backend, "GET", &chosen, Value::Null).await;
    assert_eq!(list["items"].as_array().map(Vec::len), Some(1), "{list}");
    let from = list["metadata"]["resourceVersion"].as_str().unwrap();
    let watch = format!("{chosen}&watch=true&resourceVersion={from}");
    let watch = answer(&backend, "GET", &watch, &Value::Null).await;
    let (_, mut changed) = reply(&backend, "GET", &first, Value::Null).await;
    changed["spec"]["size"] = 6.into();
    assert_eq!(reply(&backend, "PUT", &first, changed).await.0, StatusCode::OK);
    let lines = watched(watch, 1).await;
    assert_eq!(lines[0]["type"], "DELETED", "it no longer matches: {}", lines[0]);
    assert_eq!(reply(&backend, "DELETE", &chosen, Value::Null).await.0, StatusCode::OK);
    assert_eq!(reply(&backend, "GET", &first, Value::Null).await.0, StatusCode::OK, "it stays");
    // A value is checked by the schema of its own version.
    let refused = line(&backend, "POST", SECOND, new(json!("heavy"))).await;
    assert!(refused.starts_with("422 Invalid: Plum.fruit.example"), "{refused}");

    let backend = demo();
    reply(&backend, "POST", DEFINITIONS, weighed("https://hooks.test/dead")).await;
    let refused = line(&backend, "POST", SECOND, new(json!(3))).await;
    let why = "conversion webhook for fruit.example/v2, Kind=Plum failed: nobody answers";
    assert_eq!(refused, format!("500 : {why}"));
    assert_eq!(line(&backend, "POST", PLUMS, plum("b", json!({ "size": 1 }))).await, "201 Plum b");
}
