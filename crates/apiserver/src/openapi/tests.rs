use std::{collections::BTreeSet, sync::LazyLock};

use super::*;

fn all() -> Kinds {
    Kinds::default()
}

/// The documents of the kinds that every cluster has.
static BUILT: LazyLock<Documents> = LazyLock::new(|| Documents::build(&all()));

/// The older of the documents, as JSON.
static OLDER: LazyLock<Value> = LazyLock::new(|| json_of(&BUILT.v2));

fn json_of(document: &Document) -> Value {
    serde_json::from_slice(&document.unpack().unwrap()).unwrap()
}

/// Every `$ref` of a document.
fn references(value: &Value, found: &mut BTreeSet<String>) {
    match value {
        Value::Object(map) => {
            found.extend(map.get("$ref").and_then(Value::as_str).map(str::to_owned));
            map.values().for_each(|inner| references(inner, found));
        }
        Value::Array(items) => items.iter().for_each(|inner| references(inner, found)),
        _ => {}
    }
}

fn operations(document: &Value) -> impl Iterator<Item = (&String, &String, &Value)> {
    let paths = document["paths"].as_object().unwrap().iter();
    paths.flat_map(|(path, item)| {
        let methods = item.as_object().unwrap().iter().filter(|(word, _)| *word != "parameters");
        methods.map(move |(method, operation)| (path, method, operation))
    })
}

#[test]
fn every_schema_reference_resolves() {
    let documents = &*BUILT;
    for document in documents.v3.values().chain([&documents.v2]) {
        let document = json_of(document);
        let mut found = BTreeSet::new();
        references(&document, &mut found);
        assert!(found.len() > 5);
        for reference in found {
            let there = document.pointer(reference.strip_prefix('#').unwrap());
            assert!(there.is_some(), "{reference}");
        }
    }
}

#[test]
fn operations_have_unique_ids_and_response_descriptions() {
    let document = &*OLDER;
    let mut ids = BTreeSet::new();
    for (path, method, operation) in operations(document) {
        let id = operation["operationId"].as_str().unwrap();
        assert!(ids.insert(id.to_owned()), "{method} {path}: {id}");
        for answer in operation["responses"].as_object().unwrap().values() {
            assert!(answer["description"].is_string());
        }
    }
    for id in [
        "createAppsV1NamespacedDeployment",
        "deleteAppsV1CollectionNamespacedDeployment",
        "listAppsV1DeploymentForAllNamespaces",
        "patchAppsV1NamespacedDeploymentScale",
        "connectCoreV1GetNamespacedPodExec",
        "readCoreV1NodeStatus",
        "readMainstayIoV1Commit",
        "createAuthorizationV1SelfSubjectAccessReview",
        "createCoreV1NamespacedBinding",
        "listMetricsV1beta1PodMetricsForAllNamespaces",
        "readMetricsV1beta1NodeMetrics",
    ] {
        assert!(ids.contains(id), "{id}");
    }
}

/// kubectl looks up a kind's definition, and whether it supports dry runs, by the kind's name.
#[test]
fn every_kind_has_the_schema_and_patch_parameters_kubectl_needs() {
    let documents = &*BUILT;
    let old = &*OLDER;
    for info in kinds::registry() {
        let name = json!({ "group": info.group, "kind": info.kind, "version": info.version });
        let start = if info.group.is_empty() { "api" } else { "apis" };
        let new = json_of(&documents.v3[&format!("{start}/{}", info.api_version)]);
        for (document, schemas) in [(old, "/definitions"), (&new, "/components/schemas")] {
            let schemas = document.pointer(schemas).unwrap().as_object().unwrap();
            let word = "x-kubernetes-group-version-kind";
            let is_it =
                |schema: &&Value| schema[word].as_array().is_some_and(|n| n.contains(&name));
            let schema = schemas.values().find(is_it).unwrap();
            assert!(schema["description"].is_string(), "{} says nothing", info.kind);
            assert_eq!(schema["type"], "object");
            let patches: Vec<&Value> = operations(document)
                .filter(|(_, method, operation)| *method == "patch" && operation[word] == name)
                .map(|(_, _, operation)| operation)
                .collect();
            assert_eq!(patches.is_empty(), !info.verbs().contains(&"patch"), "{}", info.kind);
            for patch in patches {
                for wanted in ["dryRun", "fieldManager", "fieldValidation", "force"] {
                    let all = patch["parameters"].as_array().unwrap();
                    assert!(all.iter().any(|p| p["name"] == wanted), "{} {wanted}", info.kind);
                }
            }
        }
    }
}

#[test]
fn schemas_declare_list_merge_strategies() {
    let document = &*OLDER;
    let spec = &document["definitions"]["io.k8s.api.core.v1.PodSpec"]["properties"];
    assert_eq!(spec["containers"]["x-kubernetes-patch-strategy"], "merge");
    assert_eq!(spec["containers"]["x-kubernetes-patch-merge-key"], "name");
    assert_eq!(spec["containers"]["x-kubernetes-list-map-keys"], json!(["name"]));
    assert_eq!(spec["nodeSelector"]["x-kubernetes-map-type"], "atomic");
    assert_eq!(spec["volumes"]["x-kubernetes-patch-strategy"], "merge,retainKeys");
    assert_eq!(spec["tolerations"]["x-kubernetes-list-type"], "atomic");
}

/// OpenAPI 2 allows one type for each value and no alternatives; a value with several types is a
/// string.
#[test]
fn v2_document_uses_only_openapi_v2_features() {
    fn look(schema: &Value) {
        for word in ["oneOf", "anyOf", "not", "const"] {
            assert!(schema.get(word).is_none(), "{schema}");
        }
        assert!(schema.get("type").is_none_or(Value::is_string), "{schema}");
        let mut schema = schema.as_object().unwrap().clone();
        kinds::each_subschema(&mut schema, &mut |inner| look(inner));
    }
    let document = &*OLDER;
    let definitions = document["definitions"].as_object().unwrap();
    definitions.values().for_each(look);
    assert_eq!(
        definitions["io.k8s.apimachinery.pkg.util.intstr.IntOrString"]["format"],
        "int-or-string"
    );
    assert_eq!(definitions["io.mainstay.v1.CommitState"]["type"], "string");
}

/// Reads one protobuf message: the number of each field, and the bytes of fields that have a
/// length.
fn read_message(mut bytes: &[u8]) -> Vec<(u64, &[u8])> {
    fn varint(bytes: &mut &[u8]) -> u64 {
        let mut value = 0;
        for shift in (0..).step_by(7) {
            let (first, rest) = bytes.split_first().unwrap();
            *bytes = rest;
            value |= u64::from(first & 0x7f) << shift;
            if first & 0x80 == 0 {
                break;
            }
        }
        value
    }
    let mut fields = Vec::new();
    while !bytes.is_empty() {
        let key = varint(&mut bytes);
        let length = match key & 7 {
            0 => {
                varint(&mut bytes);
                0
            }
            1 => 8,
            2 => varint(&mut bytes) as usize,
            other => panic!("wire type {other}"),
        };
        let (body, rest) = bytes.split_at(length);
        bytes = rest;
        fields.push((key >> 3, body));
    }
    fields
}

fn only<'a>(fields: &[(u64, &'a [u8])], number: u64) -> &'a [u8] {
    fields.iter().find(|(found, _)| *found == number).unwrap().1
}

#[test]
fn v2_protobuf_document_matches_the_json_one() {
    let documents = &*BUILT;
    let json = &*OLDER;
    let bytes = documents.v2_protobuf.unpack().unwrap();
    let document = read_message(&bytes);
    assert_eq!(only(&document, 1), b"2.0");
    let paths = read_message(only(&document, 8));
    assert_eq!(paths.len(), json["paths"].as_object().unwrap().len());
    let definitions = read_message(only(&document, 9));
    assert_eq!(definitions.len(), json["definitions"].as_object().unwrap().len());
    let find = |list: &[(u64, &'static [u8])], name: &str| {
        let pairs = list.iter().map(|(_, pair)| read_message(pair));
        pairs.into_iter().find(|pair| only(pair, 1) == name.as_bytes()).map(|pair| only(&pair, 2))
    };
    let bytes: &'static [u8] = bytes.clone().leak();
    let document = read_message(bytes);
    let definitions = read_message(only(&document, 9));
    let schema = read_message(find(&definitions, "io.k8s.api.core.v1.ConfigMap").unwrap());
    assert_eq!(read_message(only(&schema, 22)), vec![(1, &b"object"[..])]);
    let data = read_message(find(&read_message(only(&schema, 25)), "data").unwrap());
    let values = read_message(only(&read_message(only(&data, 21)), 1));
    assert_eq!(read_message(only(&values, 22)), vec![(1, &b"string"[..])]);
    let name = read_message(only(&schema, 31));
    assert_eq!(only(&name, 1), b"x-kubernetes-group-version-kind");
}

/// The memory that all documents use while the server runs.
#[test]
fn gzipped_documents_stay_under_2_mib() {
    let documents = &*BUILT;
    let v3: usize = documents.v3.values().map(|document| document.gzip.len()).sum();
    let kept = documents.v2.gzip.len() + documents.v2_protobuf.gzip.len() + v3;
    println!("OpenAPI documents: {kept} bytes kept");
    assert!(kept < 2 << 20, "{kept} bytes");
}

#[test]
fn v3_index_links_each_group_with_a_stable_hash() {
    let documents = &*BUILT;
    let index = documents.index();
    let url = index["paths"]["apis/apps/v1"]["serverRelativeURL"].as_str().unwrap();
    let hash = url.strip_prefix("/openapi/v3/apis/apps/v1?hash=").unwrap();
    assert_eq!(hash.len(), 128);
    assert_eq!(
        Documents::build(&all()).v3["apis/apps/v1"].hash,
        hash,
        "the same registry, the same hash"
    );
    assert!(index["paths"]["api/v1"].is_object());
}

#[test]
fn documents_support_gzip_and_etags() {
    let document = Document::pack(b"{}");
    let answer = |headers: &[(header::HeaderName, &str)]| {
        let headers = headers.iter().map(|(n, v)| (n.clone(), v.parse().unwrap())).collect();
        document.answer(&headers, "application/json").unwrap()
    };
    let plain = answer(&[]);
    assert_eq!(plain.headers().get(header::CONTENT_ENCODING), None);
    let tag = plain.headers()[header::ETAG].to_str().unwrap().to_owned();
    let packed = answer(&[(header::ACCEPT_ENCODING, "deflate, gzip;q=1.0")]);
    assert_eq!(packed.headers()[header::CONTENT_ENCODING], "gzip");
    let known = answer(&[(header::IF_NONE_MATCH, &tag)]);
    assert_eq!(known.status(), StatusCode::NOT_MODIFIED);
}

#[test]
fn dates_use_the_http_date_format() {
    let time = jiff::Timestamp::from_second(784_111_777).unwrap();
    assert_eq!(http_date(time), "Sun, 06 Nov 1994 08:49:37 GMT");
}

fn server() -> crate::Front {
    crate::routers(crate::tests::Fake::direct(&testutil::Cluster::empty())).tls
}

/// Sends a `GET` for a path, as an administrator.
async fn ask(
    server: &crate::Front,
    path: &str,
    headers: &[(header::HeaderName, &str)],
) -> Response {
    use tower::ServiceExt;
    let mut request = axum::http::Request::get(path);
    for (name, value) in headers {
        request = request.header(name, *value);
    }
    let mut request = request.body(axum::body::Body::empty()).unwrap();
    request.extensions_mut().insert(crate::tests::admin());
    server.clone().oneshot(request).await.unwrap()
}

async fn body(response: Response) -> Value {
    let bytes = axum::body::to_bytes(response.into_body(), usize::MAX).await.unwrap();
    serde_json::from_slice(&bytes).unwrap()
}

#[tokio::test]
async fn current_hash_is_cached_as_immutable_and_a_stale_hash_redirects() {
    let server = server();
    let index = body(ask(&server, "/openapi/v3", &[]).await).await;
    let url = index["paths"]["apis/apps/v1"]["serverRelativeURL"].as_str().unwrap();
    let right = ask(&server, url, &[]).await;
    assert_eq!(right.status(), StatusCode::OK);
    assert_eq!(right.headers()[header::CACHE_CONTROL], "public, immutable");
    assert!(right.headers()[header::EXPIRES].to_str().unwrap().ends_with(" GMT"));
    assert!(body(right).await["paths"].is_object());
    let wrong = ask(&server, "/openapi/v3/apis/apps/v1?hash=00", &[]).await;
    assert_eq!(wrong.status(), StatusCode::MOVED_PERMANENTLY);
    assert_eq!(wrong.headers()[header::LOCATION], url);
    let none = ask(&server, "/openapi/v3/apis/apps/v1", &[]).await;
    assert_eq!(none.status(), StatusCode::OK);
    assert_eq!(none.headers().get(header::EXPIRES), None, "it may change");
    assert_eq!(ask(&server, "/openapi/v3/apis/apps/v9", &[]).await.status(), StatusCode::NOT_FOUND);
}

#[tokio::test]
async fn v2_document_is_json_unless_protobuf_is_requested() {
    let server = server();
    let plain = ask(&server, "/openapi/v2", &[]).await;
    assert_eq!(plain.headers()[header::CONTENT_TYPE], "application/json");
    assert_eq!(body(plain).await["swagger"], "2.0");
    let other = ask(&server, "/openapi/v2", &[(header::ACCEPT, gnostic::REQUESTED_TYPE)]).await;
    assert_eq!(other.headers()[header::CONTENT_TYPE], gnostic::SERVED_ONLY);
}

/// Clients compare the descriptions of the fields that every object has, and the schema of a kind
/// without one.
#[test]
fn crd_schemas_describe_standard_object_fields_as_kubernetes_does() {
    let definition = |plural: &str, kind: &str, schema: Value| {
        let definition = json!({
            "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
            "metadata": { "name": format!("{plural}.fruit.example") },
            "spec": {
                "group": "fruit.example", "scope": "Namespaced",
                "names": { "plural": plural, "kind": kind },
                "versions": [{ "name": "v1", "served": true, "storage": true,
                               "schema": { "openAPIV3Schema": schema } }],
            },
        });
        kinds::admit(definition, kinds::Strictness::Strict).unwrap().object
    };
    let typed = json!({ "type": "object", "description": "A plum.", "properties": { "stone": {
        "type": "object", "x-kubernetes-embedded-resource": true,
        "properties": { "spec": { "type": "object" } },
    } } });
    let open = json!({ "type": "object", "description": "Any pear.",
                       "x-kubernetes-preserve-unknown-fields": true });
    let mut kinds = all();
    kinds.promise(&definition("plums", "Plum", typed), None, std::iter::empty());
    kinds.promise(&definition("pears", "Pear", open), None, std::iter::empty());
    let documents = Documents::build(&kinds);
    let (old, new) = (json_of(&documents.v2), json_of(&documents.v3["apis/fruit.example/v1"]));
    let pear = json!({
        "type": "object",
        "x-kubernetes-group-version-kind":
            [{ "group": "fruit.example", "kind": "Pear", "version": "v1" }],
    });
    assert_eq!(old["definitions"]["example.fruit.v1.Pear"], pear);
    for schemas in [&old["definitions"], &new["components"]["schemas"]] {
        let plum = &schemas["example.fruit.v1.Plum"];
        let map = &old["definitions"]["io.k8s.api.core.v1.ConfigMap"]["properties"];
        for properties in [&plum["properties"], &plum["properties"]["stone"]["properties"]] {
            for field in ["apiVersion", "kind", "metadata"] {
                let words = &map[field]["description"];
                assert!(
                    words.is_string() && properties[field]["description"] == *words,
                    "{field}: {properties}"
                );
            }
        }
        assert_eq!(plum["properties"]["stone"]["required"], json!(["kind", "apiVersion"]));
        assert_eq!(plum["description"], "A plum.");
    }
}

/// Go's OpenAPI types omit an empty list, so a document with one would not round-trip.
#[tokio::test]
async fn v3_operations_have_no_empty_parameter_list() {
    let document = body(ask(&server(), "/openapi/v3/apis/apps/v1", &[]).await).await.to_string();
    assert!(document.contains(r#""parameters":[{"#));
    assert!(!document.contains(r#""parameters":[]"#));
}
