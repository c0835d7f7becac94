use std::{convert::Infallible, sync::Arc};

use axum::{
    Router,
    body::{Body, to_bytes},
    extract::Request,
    http::{HeaderMap, StatusCode, Uri, header},
    response::{IntoResponse, Redirect, Response},
    routing::get,
};
use expect_test::expect;
use futures_util::{StreamExt, stream};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use testutil::Cluster;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::identity::on_behalf_of;
use crate::{
    Peer, User, routers,
    tests::{Fake, admin, exchange},
};

const SERVICES: &str = "/apis/apiregistration.k8s.io/v1/apiservices";
const NAME: &str = "v1alpha1.wardle.example.com";
const WARDLE: &str = "/apis/wardle.example.com/v1alpha1";
const AGGREGATED: &str = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";

fn registration(group: &str, version: &str) -> Value {
    json!({
        "apiVersion": "apiregistration.k8s.io/v1", "kind": "APIService",
        "metadata": { "name": format!("{version}.{group}") },
        "spec": {
            "group": group, "version": version, "groupPriorityMinimum": 2000, "versionPriority": 200,
            "service": { "namespace": "demo", "name": "sample-api", "port": 7443 },
        },
    })
}

fn passed() -> Value {
    json!({ "type": "Available", "status": "True", "reason": "Passed", "message": "all checks passed" })
}

/// The identity headers, one per line.
fn identity(headers: &HeaderMap) -> String {
    let ours = headers.iter().filter(|(name, _)| {
        ["remote", "imperson", "authorization"].iter().any(|part| name.as_str().contains(part))
    });
    ours.map(|(name, value)| format!("{name}: {}\n", value.to_str().unwrap())).collect()
}

/// Sends back the first four bytes after a switch of protocols.
async fn console(request: Request) -> Response {
    tokio::spawn(async move {
        let mut connection = TokioIo::new(hyper::upgrade::on(request).await.unwrap());
        let word = connection.read_u32().await.unwrap();
        connection.write_u32(word).await.unwrap();
    });
    let headers = [(header::CONNECTION, "Upgrade"), (header::UPGRADE, "echo")];
    (StatusCode::SWITCHING_PROTOCOLS, headers).into_response()
}

fn extension() -> Router {
    let endless = async || {
        let first = stream::iter([Ok::<_, Infallible>("ADDED\n")]);
        Body::from_stream(first.chain(stream::pending()))
    };
    let echo = async |uri: Uri, headers: HeaderMap, body: String| {
        format!("{uri}\n{}{body}", identity(&headers))
    };
    Router::new()
        .route(&format!("{WARDLE}/fischers"), get(endless))
        .route(&format!("{WARDLE}/fischers/a/console"), get(console))
        .route(&format!("{WARDLE}/moved"), get(async || Redirect::to("https://other.example")))
        .fallback(echo)
}

/// A cluster with an available extension server, whose flunders in `demo` jane may create.
fn wardle() -> Arc<Fake> {
    let mut cluster = Cluster::empty();
    let mut available = registration("wardle.example.com", "v1alpha1");
    available["status"] = json!({ "conditions": [passed()] });
    cluster.put(&available);
    let (rbac, meta) = ("rbac.authorization.k8s.io", json!({ "name": "a", "namespace": "demo" }));
    cluster.put(&json!({
        "apiVersion": format!("{rbac}/v1"), "kind": "Role", "metadata": meta,
        "rules": [{ "apiGroups": ["wardle.example.com"], "resources": ["flunders"], "verbs": ["create"] }],
    }));
    cluster.put(&json!({
        "apiVersion": format!("{rbac}/v1"), "kind": "RoleBinding", "metadata": meta,
        "roleRef": { "apiGroup": rbac, "kind": "Role", "name": "a" },
        "subjects": [{ "kind": "User", "name": "jane" }],
    }));
    Fake::with_extension(&cluster, extension())
}

fn request(method: &str, target: &str, headers: &[(&str, &str)], body: &str) -> Request {
    let mut request = Request::builder().method(method).uri(target).extension(admin());
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    request.body(Body::from(body.to_owned())).unwrap()
}

async fn send(backend: &Arc<Fake>, request: Request) -> (u16, String) {
    let answer = routers(backend.clone()).tls.answer(request).await;
    let code = answer.status().as_u16();
    let body = to_bytes(answer.into_body(), 1 << 20).await.unwrap();
    (code, String::from_utf8(body.to_vec()).unwrap())
}

async fn read(backend: &Arc<Fake>, target: &str) -> (u16, String) {
    send(backend, request("GET", target, &[], "")).await
}

/// The response to a request that must succeed.
async fn done(backend: &Arc<Fake>, method: &str, target: &str, media: &str, body: Value) -> Value {
    let media = format!("application/{media}");
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let (code, text) =
        send(backend, request(method, target, &[("content-type", &media)], &body)).await;
    assert!(code < 300, "{method} {target}: {text}");
    serde_json::from_str(&text).unwrap()
}

/// The first version of a group in aggregated discovery.
async fn discovered(backend: &Arc<Fake>, group: &str) -> Value {
    let (_, text) = send(backend, request("GET", "/apis", &[("accept", AGGREGATED)], "")).await;
    let all: Value = serde_json::from_str(&text).unwrap();
    let mut items = all["items"].as_array().unwrap().iter();
    items.find(|item| item["metadata"]["name"] == group).unwrap()["versions"][0].clone()
}

#[tokio::test]
async fn an_extension_server_gets_the_authorized_user_and_no_header_of_the_client_that_names_one() {
    let backend = wardle();
    let forged = [
        ("x-remote-user", "root"),
        ("x-remote-group", "system:masters"),
        ("x_remote_group", "system:masters"),
        ("x-remote-uid", "0"),
        ("x-remote-extra-scopes", "all"),
        ("authorization", "Bearer secret"),
        ("connection", "x-remote-user"),
    ];
    let as_jane = |namespace: &str| {
        let target = format!("https://m1:6443{WARDLE}/namespaces/{namespace}/flunders?dryRun=All");
        let mut request = request("POST", &target, &forged, "{}");
        request.extensions_mut().insert(Peer { user: "jane".into(), groups: vec!["dev".into()] });
        request
    };
    assert_eq!(send(&backend, as_jane("other")).await.0, 403);
    assert_eq!(backend.requests(), [""; 0]);
    expect![[r#"
        /apis/wardle.example.com/v1alpha1/namespaces/demo/flunders?dryRun=All
        x-remote-user: jane
        x-remote-group: dev
        x-remote-group: system:authenticated
        {}"#]]
    .assert_eq(&send(&backend, as_jane("demo")).await.1);
    let other = [
        ("impersonate-user", "anna"),
        ("impersonate-uid", "7"),
        ("impersonate-extra-acme.example%2fteam", "a"),
    ];
    expect![[r#"
        /apis/wardle.example.com/v1alpha1
        x-remote-user: anna
        x-remote-uid: 7
        x-remote-group: system:authenticated
        x-remote-group: system:masters
        x-remote-extra-acme.example%2fteam: a
    "#]]
    .assert_eq(&{
        let groups = [
            ("impersonate-group", "system:authenticated"),
            ("impersonate-group", "system:masters"),
        ];
        send(&backend, request("GET", WARDLE, &[&other[..], &groups].concat(), "")).await.1
    });
}

#[test]
fn group_names_with_padding_or_newlines_are_not_forwarded() {
    for group in [" system:masters", "system:masters\t", "a\r\nx-remote-group: b"] {
        let user = User::named("jane", vec![group.to_owned()]);
        let refusal = on_behalf_of(&user, request("GET", WARDLE, &[], "")).unwrap_err();
        assert_eq!(refusal.code, StatusCode::FORBIDDEN, "{group:?}");
    }
}

#[tokio::test]
async fn ambiguous_paths_and_redirects_are_not_passed_on() {
    let backend = wardle();
    for rest in ["//flunders", "/flunders/a/../b", "/flunders/%2e%2E", "/flunders/a%2Fstatus"] {
        assert_eq!(read(&backend, &format!("{WARDLE}{rest}")).await.0, 400, "{rest}");
    }
    assert_eq!(read(&backend, "/apis/example.com/v1alpha1.wardle/flunders").await.0, 404);
    assert_eq!(backend.requests(), [""; 0]);
    assert_eq!(read(&backend, &format!("{WARDLE}/")).await.0, 200);
    assert_eq!(read(&backend, &format!("{WARDLE}/moved")).await.0, 502);
}

#[tokio::test]
async fn watches_and_upgrades_are_streamed_from_the_extension_server() {
    let front = routers(wardle()).tls;
    let watch = front.answer(request("GET", &format!("{WARDLE}/fischers?watch=1"), &[], "")).await;
    assert_eq!(watch.into_body().into_data_stream().next().await.unwrap().unwrap(), "ADDED\n");
    let headers = [("connection", "Upgrade"), ("upgrade", "echo")];
    let target = format!("{WARDLE}/fischers/a/console");
    let answer = exchange(front, request("GET", &target, &headers, "")).await;
    assert_eq!(answer.status(), StatusCode::SWITCHING_PROTOCOLS);
    let mut connection = TokioIo::new(hyper::upgrade::on(answer).await.unwrap());
    connection.write_u32(17).await.unwrap();
    assert_eq!(connection.read_u32().await.unwrap(), 17);
}

#[tokio::test]
async fn discovery_never_waits_for_an_extension_server() {
    let backend = wardle();
    assert_eq!(discovered(&backend, "wardle.example.com").await["freshness"], "Stale");
    let document = json!({ "resources": [
        { "name": "flunders/status", "namespaced": true, "kind": "Flunder", "verbs": ["get"] },
        { "name": "flunders", "singularName": "flunder", "namespaced": true, "kind": "Flunder",
          "verbs": ["list", "deletecollection"], "shortNames": ["fl"] },
        { "name": "pods/requests", "namespaced": true, "kind": "MetricValueList", "verbs": null },
    ] });
    let resources: crate::ResourceList = serde_json::from_value(document).unwrap();
    assert_eq!(Vec::from_iter(resources.deletable_collections()), ["flunders"]);
    *backend.catalog.lock().unwrap() = Arc::new([(NAME.to_owned(), Arc::new(resources))].into());
    let kind = |kind: &str| json!({ "group": "", "version": "", "kind": kind });
    let expected = json!({ "version": "v1alpha1", "freshness": "Current", "resources": [
        { "resource": "flunders", "singularResource": "flunder", "scope": "Namespaced",
          "responseKind": kind("Flunder"), "verbs": ["list", "deletecollection"], "shortNames": ["fl"],
          "subresources": [
              { "subresource": "status", "responseKind": kind("Flunder"), "verbs": ["get"] }] },
        { "resource": "pods", "singularResource": "", "scope": "Namespaced",
          "responseKind": kind(""), "verbs": [],
          "subresources": [
              { "subresource": "requests", "responseKind": kind("MetricValueList"), "verbs": [] }] },
    ] });
    assert_eq!(discovered(&backend, "wardle.example.com").await, expected);
    for path in ["/", "/apis", "/apis/wardle.example.com"] {
        assert!(read(&backend, path).await.1.contains("wardle.example.com/v1alpha1"), "{path}");
    }
    let failed =
        json!({ "status": { "conditions": [{ "type": "Available", "status": "False" }] } });
    done(&backend, "PATCH", &format!("{SERVICES}/{NAME}/status"), "merge-patch+json", failed).await;
    assert_eq!(discovered(&backend, "wardle.example.com").await["freshness"], "Stale");
    assert_eq!(read(&backend, WARDLE).await.0, 503);
    assert_eq!(backend.requests(), [""; 0]);
}

#[tokio::test]
async fn only_the_metrics_of_the_built_in_groups_can_be_replaced() {
    let mut cluster = Cluster::empty();
    let mut local = registration("metrics.k8s.io", "v1beta1");
    local["spec"]["service"].take();
    cluster.put(&local);
    let backend = Fake::with_extension(&cluster, extension());
    let json = [("content-type", "application/json")];
    for (group, version) in [
        ("", "v1"),
        ("apps", "v1"),
        ("apps", "v9"),
        ("authorization.k8s.io", "v1"),
        ("mainstay.io", "v1"),
        ("gateway.networking.k8s.io", "v9"),
    ] {
        let body = registration(group, version).to_string();
        let (code, text) = send(&backend, request("POST", SERVICES, &json, &body)).await;
        assert!(code == 422 && text.contains("this API group is built in"), "{group}: {text}");
    }
    let metrics = format!("{SERVICES}/{}", kinds::METRICS_API_SERVICE);
    assert_eq!(send(&backend, request("DELETE", &metrics, &[], "")).await.0, 403);
    let replacement = registration("metrics.k8s.io", "v1beta1");
    done(&backend, "PATCH", &metrics, "merge-patch+json", replacement).await;
    let nodes = "/apis/metrics.k8s.io/v1beta1/nodes";
    assert!(read(&backend, nodes).await.1.contains("NodeMetricsList"));
    assert_eq!(discovered(&backend, "metrics.k8s.io").await["freshness"], "Current");
    let status = json!({ "status": { "conditions": [passed()] } });
    done(&backend, "PATCH", &format!("{metrics}/status"), "merge-patch+json", status).await;
    assert!(read(&backend, nodes).await.1.starts_with(nodes));
}

#[tokio::test]
async fn api_service_supports_crud_and_status_updates() {
    let backend = &Fake::with_extension(&Cluster::empty(), extension());
    let (one, status) = (&format!("{SERVICES}/{NAME}"), &format!("{SERVICES}/{NAME}/status"));
    done(backend, "POST", SERVICES, "json", registration("wardle.example.com", "v1alpha1")).await;
    assert_eq!(read(backend, WARDLE).await.0, 503);
    let priority = json!({ "spec": { "versionPriority": 400 } });
    let patched = done(backend, "PATCH", one, "merge-patch+json", priority).await;
    assert_eq!(patched["spec"]["versionPriority"], 400);
    let label = json!({ "metadata": { "labels": { "a": "b" } } });
    let mut stored = done(backend, "PATCH", one, "strategic-merge-patch+json", label).await;
    let own = json!({ "type": "Updated", "status": "True", "lastTransitionTime": null });
    stored["status"]["conditions"] = json!([passed(), own]);
    let mut stored = done(backend, "PUT", status, "json", stored).await;
    stored["metadata"]["labels"] = json!({ NAME: "updated" });
    done(backend, "PUT", one, "json", stored).await;
    let stored = done(backend, "GET", status, "json", Value::Null).await;
    assert_eq!(stored["status"]["conditions"][1]["type"], "Updated");
    let conditions = json!({ "status": { "conditions": [passed(), own] } });
    done(backend, "PATCH", status, "merge-patch+json", conditions).await;
    assert_eq!(read(backend, WARDLE).await.0, 200);
    let selected = &format!("{SERVICES}?labelSelector={NAME}%3Dupdated");
    let list = done(backend, "GET", selected, "json", Value::Null).await;
    assert_eq!(list["items"][0]["metadata"]["name"], NAME);
    let options = json!({ "kind": "DeleteOptions", "apiVersion": "apiregistration.k8s.io/v1" });
    done(backend, "DELETE", selected, "json", options).await;
    assert_eq!(done(backend, "GET", selected, "json", Value::Null).await["items"], json!([]));
    assert_eq!(read(backend, WARDLE).await.0, 404);
}

#[tokio::test]
async fn an_api_service_is_committed_like_other_objects() {
    let backend = Fake::committing(&Cluster::web());
    done(&backend, "POST", SERVICES, "json", registration("wardle.example.com", "v1alpha1")).await;
    let key = testutil::key(&format!("APIService.apiregistration.k8s.io//{NAME}"));
    assert!(backend.views.borrow().origin(&key).is_some(), "{:?}", backend.requests());
}
