//! Errors in custom objects and their definitions, compared with the responses of kube-apiserver
//! 1.34. Errors from `allOf`, `anyOf` and `oneOf` name their field, where Kubernetes reports
//! `<nil>`.

use super::*;

const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
const ALL: &str = "/apis/a.example/v1/as";
const ONE: &str = "/apis/a.example/v1/as/a";

/// A definition whose spec has these properties.
fn definition(properties: Value) -> Value {
    let status = json!({
        "type": "object",
        "properties": { "replicas": { "type": "integer" }, "p": { "type": "string", "enum": ["a"] } },
    });
    let schema = json!({
        "type": "object",
        "properties": { "spec": { "type": "object", "properties": properties }, "status": status },
    });
    let scale =
        json!({ "specReplicasPath": ".spec.replicas", "statusReplicasPath": ".status.replicas" });
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": { "name": "as.a.example" },
        "spec": {
            "group": "a.example", "scope": "Cluster", "names": { "plural": "as", "kind": "A" },
            "versions": [{
                "name": "v1", "served": true, "storage": true,
                "schema": { "openAPIV3Schema": schema },
                "subresources": { "status": {}, "scale": scale },
            }],
        },
    })
}

fn object(spec: Value) -> Value {
    json!({ "apiVersion": "a.example/v1", "kind": "A", "metadata": { "name": "a" }, "spec": spec })
}

/// A server and its responses so far, without the part of each message that names the object.
struct Session {
    backend: Arc<Fake>,
    answers: String,
}

impl Session {
    async fn with(properties: Value) -> Self {
        let backend = demo();
        let (code, made) = reply(&backend, "POST", DEFINITIONS, definition(properties)).await;
        assert_eq!(code, StatusCode::CREATED, "{made}");
        Self { backend, answers: String::new() }
    }

    async fn send(&mut self, method: &str, target: &str, sent: Value) {
        let media = if method == "PATCH" { "merge-patch+json" } else { "json" };
        let media = format!("application/{media}");
        let response = ask(&self.backend, method, target, &media, "*/*", sent.to_string()).await;
        let code = response.status().as_u16();
        let value: Value = serde_json::from_str(&body(response).await).unwrap();
        let message = value["message"].as_str().unwrap_or("ok");
        let message = message.split_once(" is invalid: ").map_or(message, |parts| parts.1);
        let message = message.replace("spec.validation.openAPIV3Schema.properties[spec]", "SPEC");
        self.answers += &format!("{code} {message}\n");
    }

    /// Replaces the properties of the spec in the definition.
    async fn redefine(&mut self, properties: Value) {
        let target = format!("{DEFINITIONS}/as.a.example");
        self.send("PATCH", &target, definition(properties)).await;
    }
}

#[tokio::test]
async fn values_are_validated_as_in_kubernetes() {
    let text = json!({ "type": "string" });
    let embedded = json!({
        "type": "object", "x-kubernetes-embedded-resource": true,
        "x-kubernetes-preserve-unknown-fields": true,
    });
    let badly_named = json!({ "apiVersion": "a/b/c", "kind": "A", "metadata": { "name": "a/b" } });
    let mut answers = String::new();
    for (schema, value) in [
        (json!({ "type": "number", "multipleOf": 0.1 }), json!(0.3)),
        (json!({ "type": "number", "multipleOf": 0.1 }), json!(0.35)),
        (json!({ "type": "string", "enum": ["a"] }), json!(1)),
        (json!({ "type": "integer", "enum": [1, 2] }), json!(3)),
        (json!({ "type": "string", "maxLength": 1 }), json!("ab")),
        (json!({ "type": "array", "items": text, "maxItems": 1 }), json!(["a", "b"])),
        (
            json!({ "type": "array", "items": text, "x-kubernetes-list-type": "set" }),
            json!(["a", "a", "a"]),
        ),
        (json!({ "type": "object", "additionalProperties": text }), json!({ "a": null })),
        (
            json!({ "type": "string", "anyOf": [{ "pattern": "^a" }, { "pattern": "^b" }] }),
            json!("c"),
        ),
        (json!({ "type": "string", "allOf": [{ "pattern": "^a" }] }), json!("c")),
        (json!({ "type": "string", "format": "ipv4" }), json!("01.1.1.1")),
        (json!({ "type": "string", "format": "uuid" }), json!("x")),
        (embedded.clone(), json!({})),
        (embedded.clone(), badly_named),
        (embedded, json!({ "apiVersion": 1, "kind": "A" })),
    ] {
        let mut session = Session::with(json!({ "x": schema })).await;
        session.send("POST", ALL, object(json!({ "x": value }))).await;
        answers += &session.answers;
    }
    expect![[r#"
        201 ok
        422 spec.x: Invalid value: 0.35: spec.x in body should be a multiple of 0.1
        422 [spec.x: Invalid value: "integer": spec.x in body must be of type string: "integer", spec.x: Unsupported value: 1: supported values: "a"]
        422 spec.x: Unsupported value: 3: supported values: "1", "2"
        422 spec.x: Too long: may not be more than 1 byte
        422 spec.x: Too many: 2: must have at most 1 item
        422 spec.x[1]: Duplicate value: "a"
        201 ok
        422 [spec.x: Invalid value: "": "spec.x" must validate at least one schema (anyOf), spec.x: Invalid value: "c": spec.x in body should match '^a']
        422 [spec.x: Invalid value: "": "spec.x" must validate all the schemas (allOf). None validated, spec.x: Invalid value: "c": spec.x in body should match '^a']
        201 ok
        422 spec.x: Invalid value: "x": spec.x in body must be of type uuid: "x"
        422 [spec.x.apiVersion: Required value, spec.x.kind: Required value]
        422 [spec.x.apiVersion: Invalid value: "a/b/c": unexpected GroupVersion string: a/b/c, spec.x.metadata.name: Invalid value: "a/b": may not contain '/']
        400 A in version "v1" cannot be handled as a A: spec.x.apiVersion: Invalid value: 1: must be a string
    "#]].assert_eq(&answers);
}

#[tokio::test]
async fn rules_kinds_and_unknown_fields_are_reported_as_in_kubernetes() {
    let rules = json!([{ "rule": "self.a > 1" }]);
    let ruled = json!({
        "type": "object", "properties": { "a": { "type": "integer" } },
        "x-kubernetes-validations": rules,
    });
    let properties = json!({ "n": { "type": "integer", "minimum": 1 }, "r": ruled });
    let mut session = Session::with(properties).await;
    session.send("POST", ALL, object(json!({ "n": 0, "r": { "a": 1 } }))).await;
    session.send("POST", ALL, object(json!({ "n": "x", "r": { "a": 1 } }))).await;
    let mut wrong = object(json!({ "zz": 1 }));
    wrong["metadata"]["foo"] = 1.into();
    session.send("POST", &format!("{ALL}?fieldValidation=Strict"), wrong.clone()).await;
    wrong["kind"] = "B".into();
    session.send("POST", ALL, wrong).await;
    session.send("GET", &format!("{ALL}?fieldSelector=spec.n=1"), Value::Null).await;
    expect![[r#"
        422 [spec.n: Invalid value: 0: spec.n in body should be greater than or equal to 1, spec.r: Invalid value: failed rule: self.a > 1]
        422 [spec.n: Invalid value: "string": spec.n in body must be of type integer: "string", <nil>: Invalid value: null: some validation rules were not checked because the object was invalid; correct the existing errors to complete validation]
        400 A in version "v1" cannot be handled as a A: strict decoding error: unknown field "metadata.foo", unknown field "spec.zz"
        422 kind: Invalid value: "B": must be A
        400 field label not supported: spec.n
    "#]].assert_eq(&session.answers);
}

#[tokio::test]
async fn a_stricter_schema_applies_only_to_changed_fields() {
    let properties = |minimum: i32, format: &str| {
        let n = json!({ "type": "integer", "minimum": minimum });
        let item = json!({
            "type": "object", "required": ["k"], "properties": { "k": { "type": "string" }, "n": n },
        });
        json!({
            "n": n, "replicas": { "type": "integer" }, "id": { "type": "string", "format": format },
            "l": {
                "type": "array", "items": item,
                "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["k"],
            },
        })
    };
    let mut session = Session::with(properties(1, "password")).await;
    let item = |key: &str, n: i32| json!({ "k": key, "n": n });
    session.send("POST", ALL, object(json!({ "n": 1, "id": "x", "l": [item("a", 1)] }))).await;
    session.redefine(properties(3, "uuid")).await;
    session.send("PATCH", &format!("{ONE}/status"), json!({ "status": { "p": "a" } })).await;
    session.send("PATCH", &format!("{ONE}/scale"), json!({ "spec": { "replicas": 2 } })).await;
    for spec in [
        json!({ "l": [item("b", 3), item("a", 1)] }),
        json!({ "l": [item("c", 1)] }),
        json!({ "n": 2 }),
        json!({ "id": "y" }),
    ] {
        session.send("PATCH", ONE, json!({ "spec": spec })).await;
    }
    expect![[r#"
        201 ok
        200 ok
        200 ok
        200 ok
        200 ok
        422 spec.l[0].n: Invalid value: 1: spec.l[0].n in body should be greater than or equal to 3
        422 spec.n: Invalid value: 2: spec.n in body should be greater than or equal to 3
        422 spec.id: Invalid value: "y": spec.id in body must be of type uuid: "y"
    "#]]
    .assert_eq(&session.answers);
}

#[tokio::test]
async fn status_and_scale_are_validated_at_their_own_paths() {
    let mut session = Session::with(json!({ "replicas": { "type": "integer" } })).await;
    session.send("POST", ALL, object(json!({ "replicas": 1_i64 << 31 }))).await;
    let mut with_status = object(json!({ "replicas": 1 }));
    with_status["status"] = json!({ "p": "z", "replicas": -1 });
    session.send("POST", ALL, with_status).await;
    let status = format!("{ONE}/status");
    session.send("PATCH", ONE, json!({ "status": { "p": "z" } })).await;
    session.send("PATCH", &status, json!({ "status": { "p": "z" } })).await;
    session.send("PATCH", &status, json!({ "status": { "replicas": -1 } })).await;
    session.send("PATCH", &format!("{ONE}/scale"), json!({ "spec": { "replicas": -1 } })).await;
    expect![[r#"
        422 .spec.replicas: Invalid value: 2147483648: should be less than or equal to 2147483647
        201 ok
        200 ok
        422 status.p: Unsupported value: "z": supported values: "a"
        422 .status.replicas: Invalid value: -1: should be a non-negative integer
        422 .spec.replicas: Invalid value: -1: should be a non-negative integer
    "#]]
    .assert_eq(&session.answers);
}

#[tokio::test]
async fn a_scale_with_a_malformed_number_changes_nothing() {
    let all = "/apis/apps/v1/namespaces/demo/deployments";
    let (one, scale) = (format!("{all}/d"), format!("{all}/d/scale"));
    let mut session = Session { backend: demo(), answers: String::new() };
    session.send("POST", all, deployment("d")).await;
    for spec in [json!({ "replicas": "3" }), json!({ "replicas": 1_i64 << 31 }), json!(3)] {
        session.send("PATCH", &scale, json!({ "spec": spec })).await;
    }
    let sent = json!({ "metadata": { "name": "d" }, "spec": { "replicas": 1.5 } });
    session.send("PUT", &scale, sent).await;
    expect![[r#"
        201 ok
        422 patch: Invalid value: "{\"spec\":{\"replicas\":\"3\"}}": spec.replicas must be a 32-bit integer
        422 patch: Invalid value: "{\"spec\":{\"replicas\":2147483648}}": spec.replicas must be a 32-bit integer
        422 patch: Invalid value: "{\"spec\":3}": spec.replicas must be a 32-bit integer
        400 Scale in version "v1" cannot be handled as a Scale: spec.replicas must be a 32-bit integer
    "#]].assert_eq(&session.answers);
    assert_eq!(reply(&session.backend, "GET", &one, Value::Null).await.1["spec"]["replicas"], 2);
}

#[tokio::test]
async fn versions_and_conversion_are_reported_at_the_paths_of_kubernetes() {
    let mut session = Session { backend: demo(), answers: String::new() };
    let target = format!("{DEFINITIONS}?dryRun=All");
    let column = |type_: &str, format: &str, path: &str| {
        let column = json!({ "name": "a", "type": type_, "format": format, "jsonPath": path });
        json!({ "additionalPrinterColumns": [column] })
    };
    let scale = |paths: Value| json!({ "subresources": { "scale": paths } });
    let field = json!({ "jsonPath": ".status.p" });
    let root = |schema: Value| json!({ "schema": { "openAPIV3Schema": schema } });
    let second = json!({ "name": "v2", "storage": false });
    let mut wrong_second = column("foo", "", "a");
    json_patch::merge(&mut wrong_second, &second);
    // Each version is a patch of the one before it.
    for patches in [
        vec![column("", "", "")],
        vec![column("foo", "", "a"), second.clone()],
        vec![json!({}), wrong_second],
        vec![column("string", "foo", ".a")],
        vec![scale(json!({ "specReplicasPath": "", "statusReplicasPath": "a" }))],
        vec![scale(json!({ "labelSelectorPath": ".a" }))],
        vec![json!({ "selectableFields": [field, field], "deprecationWarning": "a" })],
        vec![root(json!({ "nullable": true })), second],
        vec![root(json!({ "type": null, "x-kubernetes-preserve-unknown-fields": true }))],
        vec![json!({}), json!({ "storage": false })],
        vec![],
    ] {
        let mut sent = definition(json!({}));
        let mut version = sent["spec"]["versions"][0].take();
        let versions = patches.iter().map(|patch| {
            json_patch::merge(&mut version, patch);
            version.clone()
        });
        sent["spec"]["versions"] = versions.collect();
        session.send("POST", &target, sent).await;
    }
    let hook = |versions: Value| {
        let client = json!({ "url": "http://hooks.test" });
        json!({ "conversionReviewVersions": versions, "clientConfig": client })
    };
    for conversion in [
        json!({ "strategy": "Webhook" }),
        json!({ "strategy": "Webhook", "webhook": { "conversionReviewVersions": ["v1"] } }),
        json!({ "strategy": "Webhook", "webhook": hook(json!(["v9", "v9"])) }),
        json!({ "strategy": "None", "webhook": hook(json!(["v1"])) }),
    ] {
        let mut sent = definition(json!({}));
        sent["spec"]["conversion"] = conversion;
        session.send("POST", &target, sent).await;
    }
    expect![[r#"
        422 [spec.additionalPrinterColumns[0].type: Required value: must be one of boolean,date,integer,number,string, spec.additionalPrinterColumns[0].JSONPath: Required value]
        422 [spec.additionalPrinterColumns[0].type: Invalid value: "foo": must be one of boolean,date,integer,number,string, spec.additionalPrinterColumns[0].JSONPath: Invalid value: "a": must be a simple json path starting with .]
        422 [spec.versions[1].additionalPrinterColumns[0].type: Invalid value: "foo": must be one of boolean,date,integer,number,string, spec.versions[1].additionalPrinterColumns[0].JSONPath: Invalid value: "a": must be a simple json path starting with .]
        422 spec.additionalPrinterColumns[0].format: Invalid value: "foo": must be one of byte,date,date-time,double,float,int32,int64,password
        422 [spec.subresources.scale.specReplicasPath: Required value, spec.subresources.scale.statusReplicasPath: Invalid value: "a": must be a simple json path starting with .]
        422 spec.subresources.scale.labelSelectorPath: Invalid value: ".a": should be a json path under either .spec or .status
        422 [spec.selectableFields[1].jsonPath: Duplicate value: ".status.p", spec.versions[0].deprecationWarning: Invalid value: "a": can only be set for deprecated versions]
        422 spec.validation.openAPIV3Schema.nullable: Forbidden: nullable cannot be true at the root
        201 ok
        422 spec.versions: Invalid value: ["v1","v1"]: must contain unique version names
        422 [spec.versions: Invalid value: []: must have exactly one version marked as storage version, status.storedVersions: Invalid value: null: must have at least one stored version]
        422 [spec.conversion.webhookClientConfig: Required value: required when strategy is set to Webhook, spec.conversion.conversionReviewVersions: Required value]
        422 spec.conversion.webhookClientConfig: Required value: required when strategy is set to Webhook
        422 [spec.conversion.webhookClientConfig.url: Invalid value: "http": 'https' is the only allowed URL scheme; desired format: https://host[/path], spec.conversion.conversionReviewVersions[1]: Invalid value: "v9": duplicate version, spec.conversion.conversionReviewVersions: Invalid value: ["v9","v9"]: must include at least one of v1, v1beta1]
        422 [spec.conversion.webhookClientConfig: Forbidden: should not be set when strategy is not set to Webhook, spec.conversion.conversionReviewVersions: Forbidden: should not be set when strategy is not set to Webhook]
    "#]].assert_eq(&session.answers);
}

#[tokio::test]
async fn schemas_are_validated_as_in_kubernetes() {
    let mut session = Session::with(json!({})).await;
    let text = json!({ "type": "string" });
    let item = json!({ "type": "object", "properties": { "a": text } });
    let (list, keys) = ("x-kubernetes-list-type", "x-kubernetes-list-map-keys");
    for schema in [
        json!({ "$ref": "a" }),
        json!({ "type": "string", list: "set" }),
        json!({ "type": "array", "items": item, list: "set" }),
        json!({ "type": "array", "items": item, list: "map", keys: ["b"] }),
        json!({ "type": "array", "items": text, list: "map", keys: ["a"] }),
        json!({ "type": "array", "items": item, keys: ["a"] }),
        json!({ "type": "object", "x-kubernetes-map-type": "foo" }),
        json!({ "type": "string", "x-kubernetes-embedded-resource": true }),
        json!({ "type": "object", "properties": { "a": text }, "additionalProperties": true }),
    ] {
        session.redefine(json!({ "x": schema })).await;
    }
    expect![[r#"
        422 SPEC.properties[x].$ref: Forbidden: $ref is not supported
        422 SPEC.properties[x].type: Invalid value: "string": must be array if x-kubernetes-list-type is specified
        422 SPEC.properties[x].items.x-kubernetes-map-type: Invalid value: null: must be atomic as item of a list with x-kubernetes-list-type=set
        422 SPEC.properties[x].x-kubernetes-list-map-keys: Invalid value: ["b"]: entries must all be names of item properties
        422 SPEC.properties[x].items.type: Invalid value: "string": must be object if parent array's x-kubernetes-list-type is map
        422 SPEC.properties[x].x-kubernetes-list-type: Required value: must be map if x-kubernetes-list-map-keys is non-empty
        422 SPEC.properties[x].x-kubernetes-map-type: Unsupported value: "foo": supported values: "atomic", "granular"
        422 [SPEC.properties[x].type: Invalid value: "string": must be object if x-kubernetes-embedded-resource is true, SPEC.properties[x].properties: Required value: must not be empty if x-kubernetes-embedded-resource is true without x-kubernetes-preserve-unknown-fields]
        200 ok
    "#]].assert_eq(&session.answers);
}
