//! Requests against an in-memory State, and their responses.

mod clients;
mod commits;
mod custom;
mod custom_mistakes;
mod documents;
mod going;
mod lists;
mod mistakes;
mod patches;
mod running;
mod sockets;
mod storage;
mod stuck;
mod watches;
mod webhooks;

use std::sync::Arc;

use axum::{
    body::{Body, to_bytes},
    http::{Request, StatusCode, header},
    response::Response,
};
use expect_test::{Expect, expect};
use futures_util::StreamExt;
use model::Object;
use serde_json::{Value, json};
use state::{Command, Expect as Assume, Op, Part};
use testutil::{Cluster, FIRST};
use tower::ServiceExt;

use crate::{
    Front, routers,
    tests::{Fake, admin},
};

mod served;

const MAPS: &str = "/api/v1/namespaces/demo/configmaps";
const PODS: &str = "/api/v1/namespaces/demo/pods";

/// A cluster with the namespace `demo`, whose server accepts every write.
fn demo() -> Arc<Fake> {
    let mut cluster = Cluster::empty();
    cluster
        .put(&json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": "demo" } }));
    cluster.put(&json!({
        "apiVersion": "v1", "kind": "ServiceAccount",
        "metadata": { "name": "default", "namespace": "demo" },
    }));
    Fake::direct(&cluster)
}

async fn answer(backend: &Arc<Fake>, method: &str, target: &str, body: &Value) -> Response {
    ask(backend, method, target, "application/json", "*/*", body.to_string()).await
}

async fn ask(
    backend: &Arc<Fake>,
    method: &str,
    target: &str,
    media: &str,
    accept: &str,
    body: String,
) -> Response {
    send(routers(backend.clone()).tls, method, target, media, accept, body).await
}

/// Sends a request to a server that may have handled others.
async fn send(
    server: Front,
    method: &str,
    target: &str,
    media: &str,
    accept: &str,
    body: String,
) -> Response {
    let body = if body == "null" { String::new() } else { body };
    let mut request = Request::builder()
        .method(method)
        .uri(target)
        .header(header::CONTENT_TYPE, media)
        .header(header::ACCEPT, accept)
        .body(Body::from(body))
        .unwrap();
    request.extensions_mut().insert(admin());
    server.oneshot(request).await.unwrap()
}

async fn body(response: Response) -> String {
    let bytes = to_bytes(response.into_body(), 64 << 20).await.unwrap();
    String::from_utf8(bytes.to_vec()).unwrap()
}

/// The code and body of a response; random ids and times are replaced.
async fn reply(
    backend: &Arc<Fake>,
    method: &str,
    target: &str,
    sent: Value,
) -> (StatusCode, Value) {
    let response = answer(backend, method, target, &sent).await;
    let code = response.status();
    let text = body(response).await;
    (code, serde_json::from_str(&text).unwrap_or_else(|_| json!({ "text": text })))
}

/// A one-line summary of a response: the code, then the message of a Status or the name and version
/// of an object.
async fn line(backend: &Arc<Fake>, method: &str, target: &str, sent: Value) -> String {
    let (code, value) = reply(backend, method, target, sent).await;
    let text = |pointer: &str| value.pointer(pointer).and_then(Value::as_str).unwrap_or_default();
    let code = code.as_u16();
    match text("/kind") {
        "Status" => format!("{code} {}: {}", text("/reason"), text("/message")),
        kind => format!("{code} {kind} {}", text("/metadata/name")),
    }
}

async fn check(backend: &Arc<Fake>, requests: &[(&str, &str, Value)], expected: Expect) {
    let mut lines = String::new();
    for (method, target, sent) in requests {
        lines += &format!("{}\n", line(backend, method, target, sent.clone()).await);
    }
    expected.assert_eq(&lines);
}

fn map(name: &str, data: &str) -> Value {
    json!({
        "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "name": name },
        "data": { "key": data },
    })
}

fn labelled(name: &str, label: &str) -> Value {
    let mut map = map(name, "x");
    map["metadata"]["labels"] = json!({ "app": label });
    map
}

fn deployment(name: &str) -> Value {
    json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": { "name": name },
        "spec": {
            "replicas": 2, "selector": { "matchLabels": { "a": "b" } },
            "template": {
                "metadata": { "labels": { "a": "b" } },
                "spec": { "containers": [{ "name": "c", "image": "i" }] },
            },
        },
    })
}

fn one(name: &str) -> String {
    format!("{MAPS}/{name}")
}

/// The names in a list, and the metadata of the list.
async fn names(backend: &Arc<Fake>, target: &str) -> (Vec<String>, Value) {
    let (code, list) = reply(backend, "GET", target, Value::Null).await;
    assert_eq!(code, StatusCode::OK, "{target}: {list}");
    let items = list["items"].as_array().unwrap_or_else(|| panic!("no items: {list}"));
    let names = items.iter().map(|item| item["metadata"]["name"].as_str().unwrap().to_owned());
    (names.collect(), list["metadata"].clone())
}

/// Makes so many changes that the history no longer contains the present version.
fn forget(backend: &Arc<Fake>) {
    let write = |n: usize| {
        let mut map = map("churn", &n.to_string());
        map["metadata"]["namespace"] = "demo".into();
        let object = Object::from_value(&map).unwrap();
        Command::Write(vec![Op::Put { object, expect: Assume::Any, part: Part::Main }])
    };
    // Only the first format lets one entry write an object again and again.
    backend.apply_as(1, (0..=state::HISTORY_MAX).map(write).collect());
    told_nothing(backend);
}

fn told_nothing(backend: &Arc<Fake>) {
    let view = backend.views.borrow().clone();
    assert!(view.changes_since(model::Revision(1)).is_none());
}

/// The lines of a watch, once there are `count` lines.
async fn watched(response: Response, count: usize) -> Vec<Value> {
    assert_eq!(response.status(), StatusCode::OK);
    let mut frames = response.into_body().into_data_stream();
    let mut text = Vec::new();
    while text.iter().filter(|byte| **byte == b'\n').count() < count {
        let next = tokio::time::timeout(std::time::Duration::from_secs(60), frames.next()).await;
        match next.expect("a line in time") {
            Some(bytes) => text.extend_from_slice(&bytes.unwrap()),
            None => break,
        }
    }
    let text = String::from_utf8(text).unwrap();
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

fn events(lines: &[Value]) -> Vec<String> {
    let event = |line: &Value| {
        let object = &line["object"];
        format!(
            "{} {}",
            line["type"].as_str().unwrap(),
            object["metadata"]["name"].as_str().unwrap_or_default()
        )
    };
    lines.iter().map(event).collect()
}

fn pod(name: &str) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": { "name": name },
        "spec": { "containers": [{ "name": "c", "image": "i" }] },
    })
}

/// Warnings about a garbage body must not exceed the header limits of clients.
#[tokio::test]
async fn warnings_of_one_answer_are_bounded() {
    let backend = demo();
    let mut sent = map("m", "x");
    for n in 0..300 {
        sent[format!("unknown{n}")] = 1.into();
    }
    let response = answer(&backend, "POST", MAPS, &sent).await;
    assert_eq!(response.status(), StatusCode::CREATED);
    let count = response.headers().get_all(header::WARNING).iter().count();
    assert_eq!(count, 64);
    // A warning that is too long is cut, not left out.
    let mut sent = map("n", "x");
    sent["u".repeat(5000)] = 1.into();
    let response = answer(&backend, "POST", MAPS, &sent).await;
    let lengths: Vec<usize> =
        response.headers().get_all(header::WARNING).iter().map(|value| value.len()).collect();
    assert!(matches!(lengths[..], [256..300]), "{lengths:?}");
}

#[tokio::test]
async fn an_object_is_created_read_replaced_and_deleted() {
    let backend = demo();
    let (code, created) = reply(&backend, "POST", MAPS, map("a", "1")).await;
    assert_eq!(code, StatusCode::CREATED);
    assert_eq!(created["metadata"]["namespace"], "demo");
    assert!(created["metadata"]["uid"].as_str().is_some_and(|uid| uid.len() == 36));
    let (_, read) = reply(&backend, "GET", &one("a"), Value::Null).await;
    assert_eq!(read, created);
    let mut stale = created.clone();
    let (code, replaced) = reply(&backend, "PUT", &one("a"), map("a", "2")).await;
    assert_eq!((code, &replaced["data"]["key"]), (StatusCode::OK, &json!("2")));
    assert_eq!(replaced["metadata"]["uid"], created["metadata"]["uid"]);
    let (_, same) = reply(&backend, "PUT", &one("a"), map("a", "2")).await;
    assert_eq!(same, replaced, "a write that changes nothing keeps the version");
    stale["data"]["key"] = "3".into();
    check(
        &backend,
        &[
            ("PUT", &one("a"), stale),
            ("PUT", &one("none"), map("none", "1")),
            ("PUT", &one("a"), map("b", "1")),
            ("POST", MAPS, map("a", "1")),
            ("DELETE", &one("none"), Value::Null),
        ],
        expect![[r#"
            409 Conflict: Operation cannot be fulfilled on configmaps "a": the object has been modified; please apply your changes to the latest version and try again
            404 NotFound: configmaps "none" not found
            400 BadRequest: the name of the object (b) does not match the name on the URL (a)
            409 AlreadyExists: configmaps "a" already exists
            404 NotFound: configmaps "none" not found
        "#]],
    )
    .await;
    let (code, gone) = reply(&backend, "DELETE", &one("a"), Value::Null).await;
    assert_eq!(code, StatusCode::OK);
    let uid = created["metadata"]["uid"].clone();
    let details = json!({ "name": "a", "kind": "configmaps", "uid": uid });
    assert_eq!((&gone["status"], &gone["details"]), (&json!("Success"), &details));
    assert_eq!(reply(&backend, "GET", &one("a"), Value::Null).await.0, StatusCode::NOT_FOUND);
}

#[tokio::test]
async fn invalid_request_errors_match_kubernetes() {
    let backend = demo();
    let with = |field: &str, value: Value| {
        let mut map = map("a", "1");
        *map.pointer_mut("/metadata").unwrap().get_mut("name").unwrap() = "a".into();
        map["metadata"][field] = value;
        map
    };
    let mut unknown = map("a", "1");
    unknown["dta"] = json!({});
    let mut secret = map("a", "1");
    secret["kind"] = "Secret".into();
    let strict = format!("{MAPS}?fieldValidation=Strict");
    check(
        &backend,
        &[
            ("POST", MAPS, with("resourceVersion", json!("5"))),
            ("POST", MAPS, with("namespace", json!("other"))),
            ("POST", MAPS, with("labels", json!({ "a": "b c" }))),
            ("POST", MAPS, with("labels", json!({ "a": 5 }))),
            ("POST", MAPS, secret),
            ("POST", MAPS, json!([])),
            ("POST", &strict, unknown),
            ("POST", &format!("{MAPS}?fieldValidation=strict"), map("a", "1")),
            ("POST", &format!("{MAPS}?dryRun=true"), map("a", "1")),
            ("POST", "/api/v1/namespaces/nowhere/configmaps", map("a", "1")),
            ("POST", &one("a"), map("a", "1")),
            ("PUT", MAPS, map("a", "1")),
            ("POST", "/api/v1/configmaps", map("a", "1")),
            ("GET", "/api/v1/configmaps/a", Value::Null),
            ("GET", "/api/v1/namespaces/demo/nodes", Value::Null),
            ("GET", "/api/v1/namespaces/demo/podz", Value::Null),
            ("GET", "/apis/apps/v1beta1/deployments", Value::Null),
            ("GET", &format!("{MAPS}/a/status"), Value::Null),
            ("DELETE", "/api/v1/namespaces", Value::Null),
            ("DELETE", "/api/v1/namespaces/default", Value::Null),
            ("OPTIONS", MAPS, Value::Null),
        ],
        expect![[r#"
            500 : resourceVersion should not be set on objects to be created
            400 BadRequest: the namespace of the provided object does not match the namespace sent on the request
            422 Invalid: ConfigMap "a" is invalid: metadata.labels: Invalid value: "b c": a valid label must be an empty string or consist of alphanumeric characters, '-', '_' or '.', and must start and end with an alphanumeric character (e.g. 'MyValue',  or 'my_value',  or '12345', regex used for validation is '(([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9])?')
            400 BadRequest: ConfigMap in version "v1" cannot be handled as a ConfigMap: metadata.labels.a: expected string, found integer: put it in quotes
            400 BadRequest: Secret in version "v1" cannot be handled as a ConfigMap: the path is for ConfigMap of v1
            400 BadRequest: the object provided is unrecognized (must be of type ConfigMap): couldn't get version/kind; it is not a map
            400 BadRequest: ConfigMap in version "v1" cannot be handled as a ConfigMap: strict decoding error: unknown field "dta"
            422 Invalid: CreateOptions.meta.k8s.io "" is invalid: fieldValidation: Unsupported value: "strict": supported values: "", "Ignore", "Strict", "Warn"
            422 Invalid: CreateOptions.meta.k8s.io "" is invalid: dryRun: Unsupported value: ["true"]: supported values: "All"
            404 NotFound: namespaces "nowhere" not found
            405 MethodNotAllowed: the server does not allow this method on the requested resource
            405 MethodNotAllowed: the server does not allow this method on the requested resource
            405 MethodNotAllowed: the server does not allow this method on the requested resource
            404 NotFound: the server could not find the requested resource
            404 NotFound: the server could not find the requested resource
            404 NotFound: the server could not find the requested resource
            404 NotFound: the server could not find the requested resource
            404 NotFound: the server could not find the requested resource
            405 MethodNotAllowed: the server does not allow this method on the requested resource
            403 Forbidden: namespaces "default" is forbidden: this namespace may not be deleted
            405 MethodNotAllowed: the server does not allow this method on the requested resource
        "#]],
    )
    .await;
    let (code, text) = reply(&backend, "GET", "/apis/nope.example/v1/things", Value::Null).await;
    assert_eq!((code.as_u16(), &text["text"]), (404, &json!("404 page not found\n")));
    let response = ask(&backend, "POST", MAPS, "text/plain", "*/*", "x".into()).await;
    assert_eq!(response.status(), StatusCode::UNSUPPORTED_MEDIA_TYPE);
}

#[tokio::test]
async fn unknown_fields_warn_and_are_dropped() {
    let backend = demo();
    let mut sent = map("a", "1");
    sent["dta"] = json!({});
    let response = answer(&backend, "POST", MAPS, &sent).await;
    assert_eq!(response.status(), StatusCode::CREATED);
    assert_eq!(response.headers()[header::WARNING], r#"299 - "unknown field \"dta\"""#);
    let created: Value = serde_json::from_str(&body(response).await).unwrap();
    assert!(created.get("dta").is_none());
    let response =
        answer(&backend, "PUT", &format!("{}?fieldValidation=Ignore", one("a")), &sent).await;
    assert!(!response.headers().contains_key(header::WARNING));
}

#[tokio::test]
async fn generate_name_appends_a_random_suffix() {
    let backend = demo();
    let mut sent = map("", "1");
    sent["metadata"] = json!({ "generateName": "a-" });
    let (code, created) = reply(&backend, "POST", MAPS, sent.clone()).await;
    assert_eq!(code, StatusCode::CREATED, "{created}");
    let name = created["metadata"]["name"].as_str().unwrap();
    assert!(name.starts_with("a-") && name.len() == 7, "{name}");
    assert_eq!(created["metadata"]["generateName"], "a-");
    let (_, other) = reply(&backend, "POST", MAPS, sent).await;
    assert_ne!(other["metadata"]["name"], name);
}

#[tokio::test]
async fn dry_run_returns_the_result_without_persisting() {
    let backend = demo();
    let revision = backend.views.borrow().revision();
    let dry = format!("{MAPS}?dryRun=All");
    let (code, shown) = reply(&backend, "POST", &dry, map("a", "1")).await;
    assert_eq!(code, StatusCode::CREATED);
    assert!(shown["metadata"]["uid"].is_string());
    assert!(shown["metadata"].get("resourceVersion").is_none());
    assert_eq!(backend.views.borrow().revision(), revision);
    let (_, live) = reply(&backend, "POST", MAPS, map("a", "1")).await;
    let dry = format!("{}?dryRun=All", one("a"));
    let (_, shown) = reply(&backend, "PUT", &dry, map("a", "2")).await;
    assert_eq!(shown["data"]["key"], "2");
    assert_eq!(shown["metadata"]["resourceVersion"], live["metadata"]["resourceVersion"]);
    assert_eq!(reply(&backend, "DELETE", &dry, Value::Null).await.0, StatusCode::OK);
    assert_eq!(reply(&backend, "GET", &one("a"), Value::Null).await.0, StatusCode::OK);
}

const TABLE: &str = "application/json;as=Table;v=v1;g=meta.k8s.io";

#[tokio::test]
async fn table_and_partial_metadata_formats_work_for_lists_and_watches() {
    let backend = demo();
    reply(&backend, "POST", MAPS, map("a", "1")).await;
    let get = |target: String, accept: &'static str| {
        let backend = backend.clone();
        async move {
            let response = ask(&backend, "GET", &target, "", accept, String::new()).await;
            serde_json::from_str::<Value>(&body(response).await).unwrap()
        }
    };
    let table = get(MAPS.to_owned(), TABLE).await;
    assert_eq!((&table["kind"], &table["apiVersion"]), (&json!("Table"), &json!("meta.k8s.io/v1")));
    assert_eq!(table["columnDefinitions"][0]["name"], "Name");
    assert_eq!(table["rows"][0]["cells"][0], "a");
    assert_eq!(table["rows"][0]["object"]["kind"], "PartialObjectMetadata");
    let bare = get(format!("{MAPS}?includeObject=None"), TABLE).await;
    assert_eq!(bare["rows"][0]["object"], Value::Null);
    let whole = get(format!("{}?includeObject=Object", one("a")), TABLE).await;
    assert_eq!(whole["rows"][0]["object"]["data"]["key"], "1");
    let list = "application/json;as=PartialObjectMetadataList;v=v1;g=meta.k8s.io";
    let metadata = get(MAPS.to_owned(), list).await;
    assert_eq!(metadata["kind"], "PartialObjectMetadataList");
    assert!(metadata["items"][0].get("data").is_none());
    assert_eq!(metadata["items"][0]["metadata"]["name"], "a");
    let watch = ask(&backend, "GET", &format!("{MAPS}?watch=1"), "", TABLE, String::new()).await;
    reply(&backend, "POST", MAPS, map("b", "1")).await;
    let lines = watched(watch, 2).await;
    assert_eq!(lines[0]["object"]["rows"][0]["cells"][0], "a");
    assert!(lines[0]["object"]["columnDefinitions"].is_array());
    assert_eq!(lines[1]["object"]["columnDefinitions"], Value::Null);
    assert_eq!(lines[1]["object"]["rows"][0]["object"]["metadata"]["name"], "b");
}

#[tokio::test]
async fn yaml_and_pretty_printed_json_are_supported() {
    let backend = demo();
    reply(&backend, "POST", MAPS, map("a", "1")).await;
    let yaml = ask(&backend, "GET", MAPS, "", "application/yaml", String::new()).await;
    assert_eq!(yaml.headers()[header::CONTENT_TYPE], "application/yaml");
    assert!(body(yaml).await.contains("kind: ConfigMapList\n"));
    let pretty = format!("{}?pretty=true", one("a"));
    let text = body(answer(&backend, "GET", &pretty, &Value::Null).await).await;
    assert!(text.starts_with("{\n  \"apiVersion\": \"v1\",\n") && text.ends_with("}\n"), "{text}");
    let sent = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: written}\n".to_owned();
    let made = ask(&backend, "POST", MAPS, "application/yaml", "*/*", sent).await;
    assert_eq!(made.status(), StatusCode::CREATED);
}

#[tokio::test]
async fn large_lists_are_streamed_and_gzipped_on_request() {
    let backend = demo();
    let data = "x".repeat(20_000);
    for n in 0..20 {
        reply(&backend, "POST", MAPS, map(&format!("m{n:02}"), &data)).await;
    }
    let plain = body(answer(&backend, "GET", MAPS, &Value::Null).await).await;
    let list: Value = serde_json::from_str(&plain).unwrap();
    assert_eq!(list["items"].as_array().unwrap().len(), 20);
    let mut request =
        Request::get(MAPS).header("accept-encoding", "gzip").body(Body::empty()).unwrap();
    request.extensions_mut().insert(admin());
    let response = routers(backend.clone()).tls.oneshot(request).await.unwrap();
    assert_eq!(response.headers()[header::CONTENT_ENCODING], "gzip");
    let bytes = to_bytes(response.into_body(), 1 << 20).await.unwrap();
    assert!(bytes.len() < 20_000, "{}", bytes.len());
    let mut text = String::new();
    let mut reader = flate2::read::GzDecoder::new(&bytes[..]);
    std::io::Read::read_to_string(&mut reader, &mut text).unwrap();
    assert_eq!(text, plain);
}

#[tokio::test]
async fn responses_have_audit_id_and_no_cache_headers() {
    let backend = demo();
    let response = answer(&backend, "GET", MAPS, &Value::Null).await;
    assert_eq!(response.headers()["audit-id"].len(), 36);
    assert_eq!(response.headers()[header::CACHE_CONTROL], "no-cache, private");
}

const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/demo/deployments";

/// A response must have a length, and a HEAD response must have no body.
#[tokio::test]
async fn get_and_head_responses_have_content_length() {
    let backend = Fake::direct(&Cluster::web());
    for target in ["/api/v1/namespaces/default", "/api/v1/namespaces/none", "/api/v1", "/nothing"] {
        let length = |response: &Response| response.headers().get(header::CONTENT_LENGTH).cloned();
        let got = answer(&backend, "GET", target, &Value::Null).await;
        let head = answer(&backend, "HEAD", target, &Value::Null).await;
        let stated = length(&got).unwrap();
        assert!(length(&head).is_some(), "{target}");
        assert_eq!(body(got).await.len().to_string(), stated.to_str().unwrap());
        assert_eq!(body(head).await, "");
    }
}

#[tokio::test]
async fn spec_and_status_are_updated_only_through_their_own_endpoints() {
    let backend = demo();
    let (_, made) = reply(&backend, "POST", DEPLOYMENTS, deployment("web")).await;
    assert_eq!(made["metadata"]["generation"], 1);
    let path = format!("{DEPLOYMENTS}/web");
    let mut sent = deployment("web");
    sent["spec"]["replicas"] = 3.into();
    sent["status"] = json!({ "replicas": 9 });
    let (_, replaced) = reply(&backend, "PUT", &path, sent.clone()).await;
    assert_eq!(replaced["metadata"]["generation"], 2);
    assert_eq!(replaced["status"], made["status"], "a status on the main path is ignored");
    sent["spec"]["replicas"] = 7.into();
    sent["metadata"]["labels"] = json!({ "l": "1" });
    let (code, told_status) = reply(&backend, "PUT", &format!("{path}/status"), sent).await;
    assert_eq!(code, StatusCode::OK, "{told_status}");
    assert_eq!(told_status["status"]["replicas"], 9);
    assert_eq!(told_status["spec"]["replicas"], 3, "a spec on the status path is ignored");
    assert_eq!(told_status["metadata"]["labels"]["l"], "1");
    assert_eq!(told_status["metadata"]["generation"], 2);
}

#[tokio::test]
async fn scale_subresource_changes_only_replicas() {
    let backend = demo();
    reply(&backend, "POST", DEPLOYMENTS, deployment("web")).await;
    let path = format!("{DEPLOYMENTS}/web/scale");
    let (_, mut scale) = reply(&backend, "GET", &path, Value::Null).await;
    assert_eq!((&scale["kind"], &scale["apiVersion"]), (&json!("Scale"), &json!("autoscaling/v1")));
    assert_eq!(scale["spec"], json!({ "replicas": 2 }));
    assert_eq!(scale["status"], json!({ "replicas": 0, "selector": "a=b" }));
    scale["spec"]["replicas"] = 0.into();
    let (code, scaled) = reply(&backend, "PUT", &path, scale.clone()).await;
    assert_eq!((code, &scaled["spec"]), (StatusCode::OK, &json!({})));
    let patch = json!({ "spec": { "replicas": 5 } }).to_string();
    let media = "application/merge-patch+json";
    let patched = ask(&backend, "PATCH", &path, media, "*/*", patch).await;
    assert_eq!(patched.status(), StatusCode::OK);
    let (_, read) = reply(&backend, "GET", &format!("{DEPLOYMENTS}/web"), Value::Null).await;
    assert_eq!(read["spec"]["replicas"], 5);
    let mut other = json!({ "metadata": { "name": "other" }, "spec": { "replicas": 1 } });
    let mut negative = json!({ "metadata": { "name": "web" }, "spec": { "replicas": -1 } });
    for sent in [&mut other, &mut negative] {
        sent["kind"] = "Scale".into();
        sent["apiVersion"] = "autoscaling/v1".into();
    }
    check(
        &backend,
        &[("PUT", &path, scale), ("PUT", &path, other), ("PUT", &path, negative)],
        expect![[r#"
            409 Conflict: Operation cannot be fulfilled on deployments.apps "web": the object has been modified; please apply your changes to the latest version and try again
            400 BadRequest: the name of the object (other) does not match the name on the URL (web)
            422 Invalid: Scale.autoscaling "web" is invalid: spec.replicas: Invalid value: -1: must be greater than or equal to 0
        "#]],
    )
    .await;
}

#[tokio::test]
async fn writes_to_git_managed_objects_or_unannotated_namespaces_are_rejected() {
    let mut cluster = Cluster::web();
    for (name, mark) in [("free", Some("direct")), ("closed", Some("refuse")), ("plain", None)] {
        let annotations = mark.map(|mark| json!({ "mainstay.io/writes": mark }));
        cluster.put(&json!({
            "apiVersion": "v1", "kind": "Namespace",
            "metadata": { "name": name, "annotations": annotations },
        }));
    }
    let backend = Fake::new(&cluster);
    let web = "/apis/apps/v1/namespaces/shop/deployments/web";
    let (_, mut live) = reply(&backend, "GET", web, Value::Null).await;
    live["spec"]["replicas"] = 9.into();
    let at = |namespace: &str| format!("/api/v1/namespaces/{namespace}/configmaps");
    let scale = json!({
        "kind": "Scale", "apiVersion": "autoscaling/v1", "metadata": { "name": "web" },
        "spec": { "replicas": 9 },
    });
    let commit = format!("/apis/mainstay.io/v1/commits/{FIRST}");
    check(
        &backend,
        &[
            ("PUT", web, live),
            ("PUT", &format!("{web}/scale"), scale),
            ("DELETE", web, Value::Null),
            ("POST", &at("free"), map("a", "1")),
            ("POST", &at("closed"), map("a", "1")),
            ("POST", &at("plain"), map("a", "1")),
            ("DELETE", "/api/v1/namespaces/shop/pods/web-1-0", Value::Null),
            ("DELETE", &commit, Value::Null),
        ],
        expect![[r#"
            403 Forbidden: deployments.apps "web" is forbidden: it is managed in Git; edit apps/web.yaml:1 and commit, or remove it from Git first
            403 Forbidden: deployments.apps "web" is forbidden: it is managed in Git; edit apps/web.yaml:1 and commit, or remove it from Git first
            403 Forbidden: deployments.apps "web" is forbidden: it is managed in Git; edit apps/web.yaml:1 and commit, or remove it from Git first
            201 ConfigMap a
            403 Forbidden: configmaps "a" is forbidden: the cluster is managed through Git; commit a manifest for this configmap, or mark the namespace with mainstay.io/writes: direct
            403 Forbidden: configmaps "a" is forbidden: the cluster is managed through Git; commit a manifest for this configmap, or mark the namespace with mainstay.io/writes: direct
            200 Pod web-1-0
            403 Forbidden: commits.mainstay.io "9f8e7d6000000000000000000000000000000001" is forbidden: only the cluster writes objects of this kind
        "#]],
    )
    .await;
}

#[tokio::test]
async fn discovery_lists_everything_that_is_served() {
    let backend = demo();
    let (_, core) = reply(&backend, "GET", "/api", Value::Null).await;
    assert_eq!(core["versions"], json!(["v1"]));
    let (_, groups) = reply(&backend, "GET", "/apis", Value::Null).await;
    let names: Vec<&str> =
        groups["groups"].as_array().unwrap().iter().map(|g| g["name"].as_str().unwrap()).collect();
    assert!(names[0] == "apps" && !names.contains(&""), "{names:?}");
    let (_, apps) = reply(&backend, "GET", "/apis/apps/v1", Value::Null).await;
    let scale =
        apps["resources"].as_array().unwrap().iter().find(|r| r["name"] == "deployments/scale");
    assert_eq!(
        scale,
        Some(&json!({
            "name": "deployments/scale", "singularName": "", "namespaced": true,
            "group": "autoscaling", "version": "v1", "kind": "Scale",
            "verbs": ["get", "patch", "update"],
        }))
    );
    let v2 = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";
    let response = ask(&backend, "GET", "/apis", "", v2, String::new()).await;
    let tag = response.headers()[header::ETAG].clone();
    let list: Value = serde_json::from_str(&body(response).await).unwrap();
    assert_eq!(list["apiVersion"], "apidiscovery.k8s.io/v2");
    assert_eq!(list["items"][0]["versions"][0]["freshness"], "Current");
    let mut again = Request::get("/apis").header(header::ACCEPT, v2).body(Body::empty()).unwrap();
    again.headers_mut().insert(header::IF_NONE_MATCH, tag);
    again.extensions_mut().insert(admin());
    let response = routers(backend.clone()).tls.oneshot(again).await.unwrap();
    assert_eq!(response.status(), StatusCode::NOT_MODIFIED);
    let refused = ask(&backend, "GET", "/apis/apps", "", v2, String::new()).await;
    assert_eq!(refused.status(), StatusCode::NOT_ACCEPTABLE);
}

/// Requests that Kubernetes accepted or rejected because of the request itself, not the object's
/// content (`tests/oracle/requests`): the responses have the same code, reason, details and causes.
#[tokio::test]
async fn responses_match_those_recorded_from_kubernetes() {
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/oracle/requests");
    let mut cases: Vec<_> =
        std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).collect();
    cases.retain(|path| path.extension().is_some_and(|end| end == "json"));
    cases.sort();
    assert!(cases.len() > 30, "{}", cases.len());
    let mut wrong = Vec::new();
    for case in cases {
        let name = case.file_stem().unwrap().to_string_lossy().into_owned();
        let sent = std::fs::read_to_string(case.with_extension("yaml")).unwrap();
        let facts: Value = serde_json::from_str(&std::fs::read_to_string(&case).unwrap()).unwrap();
        wrong.extend(replay(&name, &sent, &facts).await);
    }
    assert!(wrong.is_empty(), "\n{}", wrong.join("\n"));
}

/// Cases whose message is Go-specific or mentions a feature that mainstay does not have; the rest
/// of each case is compared.
const OWN_WORDS: [&str; 5] = [
    "body-empty",
    "body-not-an-object",
    "content-type-unknown",
    "delete-precondition-resource-version",
    "kind-does-not-match-path",
];

async fn replay(name: &str, sent: &str, facts: &Value) -> Vec<String> {
    let backend = demo();
    let documents: Vec<&str> = sent.split("\n---\n").collect();
    let mut wrong = Vec::new();
    for step in facts["steps"].as_array().unwrap() {
        let text = |field: &str| step[field].as_str().unwrap_or_default();
        let document = step["document"].as_u64().and_then(|at| documents.get(at as usize));
        let body_sent = document.map(|text| (*text).to_owned()).unwrap_or_default();
        let body_sent = if body_sent.trim() == "{}" { String::new() } else { body_sent };
        let target = format!("{}?{}", text("path"), text("query"));
        let (method, media) = (text("method"), text("contentType"));
        let response = ask(&backend, method, &target, media, "*/*", body_sent).await;
        let code = u64::from(response.status().as_u16());
        let warnings = response.headers().get_all(header::WARNING).iter().count();
        let text = body(response).await;
        let answer: Value = serde_json::from_str(&text).unwrap_or(Value::String(text));
        let expected = &step["status"];
        let known = step["warnings"].as_array().map_or(0, Vec::len);
        if step["code"] != code || warnings != known {
            wrong.push(format!(
                "{name}: {code} with {warnings} warnings rather than {}: {answer}",
                step["code"]
            ));
        }
        if expected["kind"] != "Status" || expected["status"] != "Failure" {
            continue;
        }
        let short = |status: &Value| {
            let causes = status["details"]["causes"].as_array().into_iter().flatten();
            let mut causes: Vec<Value> =
                causes.map(|cause| json!([cause["field"], cause["reason"]])).collect();
            causes.sort_by_key(Value::to_string);
            let details = ["name", "group", "kind"].map(|field| status["details"][field].clone());
            json!([status["reason"], details, causes])
        };
        if short(expected) != short(&answer) {
            wrong.push(format!("{name}: {} rather than {}", short(&answer), short(expected)));
        }
        if expected["message"] != answer["message"] && !OWN_WORDS.contains(&name) {
            wrong
                .push(format!("{name}: {} rather than {}", answer["message"], expected["message"]));
        }
    }
    wrong
}
