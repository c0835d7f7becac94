//! Sends a request for every path, verb and form of body that discovery and the OpenAPI documents
//! list.

use std::collections::BTreeSet;

use super::*;

const PATCHES: [&str; 4] = [
    "application/apply-patch+yaml",
    "application/json-patch+json",
    "application/merge-patch+json",
    "application/strategic-merge-patch+json",
];

/// A definition of a custom kind with two versions that differ.
fn definition(group: &str, kind: &str, schema: Value) -> Value {
    let plural = format!("{}s", kind.to_lowercase());
    let version = |name: &str, storage: bool| {
        json!({
            "name": name, "served": true, "storage": storage,
            "schema": { "openAPIV3Schema": schema },
            "subresources": { "status": {}, "scale": {
                "specReplicasPath": ".spec.replicas", "statusReplicasPath": ".status.replicas",
            } },
        })
    };
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": { "name": format!("{plural}.{group}") },
        "spec": {
            "group": group, "scope": "Namespaced",
            "names": { "plural": plural, "kind": kind, "listKind": format!("{kind}List"),
                       "singular": kind.to_lowercase() },
            "versions": [version("v1", true), version("v1beta1", false)],
        },
    })
}

/// The server of a cluster with an object `x` of every kind, including custom kinds. It is reused
/// for all requests of a test, because it builds the documents on the first one.
fn everything() -> Front {
    let mut cluster = Cluster::empty();
    let spec = json!({ "type": "object", "properties": { "replicas": { "type": "integer" } } });
    let typed = json!({ "type": "object", "properties": {
        "spec": spec, "status": spec,
    } });
    let open = json!({ "type": "object", "x-kubernetes-preserve-unknown-fields": true });
    // Custom kinds may also belong to a group of Kubernetes.
    let (routes, plums) = ("gateway.networking.k8s.io", "fruit.example");
    cluster.put(&definition(routes, "Route", typed));
    cluster.put(&definition(plums, "Plum", open));
    let kinds = cluster.state.view().kinds().clone();
    for info in kinds.iter().filter(|info| !info.is_found_out()) {
        let name = if info.kind == "Namespace" { "demo" } else { "x" };
        let mut object = json!({ "apiVersion": info.api_version, "kind": info.kind });
        if info.kind == "GitSource" {
            object["spec"] = json!({ "url": "https://git.example/x" });
        }
        object["metadata"] = json!({ "name": name });
        if info.namespaced {
            object["metadata"]["namespace"] = "demo".into();
        }
        if info.kind != "CustomResourceDefinition" {
            cluster.put(&object);
        }
    }
    routers(Fake::direct(&cluster)).tls
}

async fn get(server: &Front, path: &str) -> (StatusCode, Value) {
    let (media, accept) = ("application/json", "*/*");
    let response = send(server.clone(), "GET", path, media, accept, String::new()).await;
    let code = response.status();
    (code, serde_json::from_str(&super::body(response).await).unwrap())
}

/// A path with the names of existing objects.
fn filled(path: &str) -> String {
    let name = match path {
        path if path.starts_with("/api/v1/namespaces/{name}") => "demo",
        path if path.contains("/customresourcedefinitions/") => "plums.fruit.example",
        _ => "x",
    };
    path.replace("{namespace}", "demo").replace("{name}", name).replace("{path}", "y")
}

/// Whether a response means that the path, verb or form does not exist; errors about the object are
/// ignored.
fn is_broken_promise(code: StatusCode, text: &str) -> bool {
    let nowhere =
        text.contains("could not find the requested resource") || text.contains("404 page");
    matches!(code.as_u16(), 405 | 406 | 415 | 501) || code == StatusCode::NOT_FOUND && nowhere
}

/// Sends one operation in every documented form; returns the forms that the server does not
/// support.
async fn broken(server: &Front, path: &str, method: &str, operation: &Value) -> Vec<String> {
    let bodies = operation["requestBody"]["content"].as_object();
    let mut forms: Vec<&str> = bodies.into_iter().flatten().map(|(media, _)| &**media).collect();
    if forms.is_empty() {
        forms.push("*/*");
    }
    let parameters = operation["parameters"].as_array().into_iter().flatten();
    let dry = parameters.into_iter().any(|parameter| parameter["name"] == "dryRun");
    let target = format!("{}{}", filled(path), if dry { "?dryRun=All" } else { "" });
    let method = method.to_uppercase();
    let about = &operation["x-kubernetes-group-version-kind"];
    let text = |field: &str| about[field].as_str().unwrap_or_default();
    let api_version = match text("group") {
        "" => text("version").to_owned(),
        group => format!("{group}/{}", text("version")),
    };
    let object = json!({
        "apiVersion": api_version, "kind": text("kind"), "metadata": { "name": "x" },
    });
    let mut wrong = Vec::new();
    let all = if forms == ["*/*"] { forms.clone() } else { PATCHES.to_vec() };
    for media in all {
        let body = match (method.as_str(), media) {
            ("GET" | "DELETE", _) => String::new(),
            (_, "application/json-patch+json") => "[]".to_owned(),
            (_, "application/apply-patch+yaml") | ("POST" | "PUT", _) => object.to_string(),
            _ => r#"{"metadata":{"labels":{"a":"b"}}}"#.to_owned(),
        };
        let sent = if media == "*/*" { "application/json" } else { media };
        let manager = if media == PATCHES[0] { "&fieldManager=me&force=true" } else { "" };
        let full = format!("{target}{manager}");
        let response = send(server.clone(), &method, &full, sent, "*/*", body).await;
        let code = response.status();
        let promised = forms.contains(&media);
        let answer = if code.is_success() { String::new() } else { super::body(response).await };
        if is_broken_promise(code, &answer) == promised {
            let word = if promised { "promised" } else { "not promised" };
            wrong.push(format!("{method} {target} {media}, {word}: {code} {answer}"));
        }
    }
    wrong
}

#[tokio::test]
async fn every_openapi_operation_is_served_in_every_listed_media_type() {
    let server = everything();
    let (_, index) = get(&server, "/openapi/v3").await;
    let (mut wrong, mut count) = (Vec::new(), 0);
    for path in index["paths"].as_object().unwrap().keys() {
        let (_, document) = get(&server, &format!("/openapi/v3/{path}")).await;
        for (path, item) in document["paths"].as_object().unwrap() {
            for (method, operation) in item.as_object().unwrap() {
                if method != "parameters" {
                    count += 1;
                    wrong.extend(broken(&server, path, method, operation).await);
                }
            }
        }
    }
    assert!(count > 700, "{count} operations");
    assert!(wrong.is_empty(), "{} broken promises\n{}", wrong.len(), wrong.join("\n"));
}

/// The verbs of discovery and the methods of both documents, by path.
#[tokio::test]
async fn openapi_documents_and_discovery_agree() {
    let server = everything();
    let (_, old) = get(&server, "/openapi/v2").await;
    let (_, index) = get(&server, "/openapi/v3").await;
    let methods = |document: &Value, body: &dyn Fn(&Value) -> Value| -> BTreeSet<String> {
        let paths = document["paths"].as_object().unwrap().iter();
        let all = paths.flat_map(|(path, item)| {
            let operations = item.as_object().unwrap().iter().filter(|(m, _)| *m != "parameters");
            operations.map(move |(method, of)| (path, method, of))
        });
        all.map(|(path, method, of)| match method.as_str() {
            "patch" => format!("{method} {path} {}", body(of)),
            _ => format!("{method} {path}"),
        })
        .collect()
    };
    let of_old = methods(&old, &|of| {
        let mut forms = of["consumes"].as_array().unwrap().clone();
        forms.sort_by_key(ToString::to_string);
        forms.into()
    });
    let (mut of_new, mut of_discovery) = (BTreeSet::new(), BTreeSet::new());
    for group in index["paths"].as_object().unwrap().keys() {
        let (_, document) = get(&server, &format!("/openapi/v3/{group}")).await;
        of_new.extend(methods(&document, &|of| {
            let forms = of["requestBody"]["content"].as_object();
            forms.map_or_else(|| json!(["*/*"]), |forms| forms.keys().cloned().collect())
        }));
        let (code, list) = get(&server, &format!("/{group}")).await;
        assert_eq!(code, StatusCode::OK, "{group}");
        for resource in list["resources"].as_array().unwrap() {
            of_discovery.extend(promised(group, resource));
        }
    }
    assert_eq!(of_old.difference(&of_new).collect::<Vec<_>>(), Vec::<&String>::new());
    assert_eq!(of_new.difference(&of_old).collect::<Vec<_>>(), Vec::<&String>::new());
    let plain = |line: &String| line.split(" [").next().unwrap().to_owned();
    let of_new: BTreeSet<String> = of_new.iter().map(plain).collect();
    // Paths behind a proxy are not in discovery.
    let of_new: BTreeSet<String> =
        of_new.into_iter().filter(|line| !line.ends_with("/{path}")).collect();
    assert_eq!(of_new, of_discovery);
}

/// The method and path of every verb that discovery gives a resource.
fn promised(group: &str, resource: &Value) -> Vec<String> {
    let name = resource["name"].as_str().unwrap();
    let (plural, sub) = name.split_once('/').map_or((name, None), |(a, b)| (a, Some(b)));
    let namespaced = resource["namespaced"] == true;
    let namespace_path = if namespaced { "/namespaces/{namespace}" } else { "" };
    let (all, one) =
        (format!("/{group}/{plural}"), format!("/{group}{namespace_path}/{plural}/{{name}}"));
    let every = format!("/{group}{namespace_path}/{plural}");
    let mut found = Vec::new();
    for verb in resource["verbs"].as_array().unwrap() {
        let below = sub.map(|sub| format!("{one}/{sub}"));
        let one = below.clone().unwrap_or_else(|| one.clone());
        found.extend(match verb.as_str().unwrap() {
            "list" => vec![format!("get {all}"), format!("get {every}")],
            "watch" => vec![],
            "deletecollection" => vec![format!("delete {every}")],
            "create" => vec![format!("post {}", below.unwrap_or_else(|| every.clone()))],
            "get" => vec![format!("get {one}")],
            "update" => vec![format!("put {one}")],
            verb => vec![format!("{verb} {one}")],
        });
    }
    found
}
