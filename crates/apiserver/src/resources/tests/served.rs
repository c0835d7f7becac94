//! Kinds with two API versions, and fields that the server sets.

use super::*;

const V1: &str = "/apis/autoscaling/v1/namespaces/demo/horizontalpodautoscalers";
const V2: &str = "/apis/autoscaling/v2/namespaces/demo/horizontalpodautoscalers";
const EVENTS: &str = "/apis/events.k8s.io/v1/namespaces/demo/events";
const REQUESTS: &str = "/apis/certificates.k8s.io/v1/certificatesigningrequests";

fn autoscaler() -> Value {
    json!({
        "apiVersion": "autoscaling/v1", "kind": "HorizontalPodAutoscaler",
        "metadata": { "name": "web" },
        "spec": {
            "maxReplicas": 5, "targetCPUUtilizationPercentage": 70,
            "scaleTargetRef": { "apiVersion": "apps/v1", "kind": "Deployment", "name": "web" },
        },
    })
}

#[tokio::test]
async fn hpa_is_written_and_read_in_either_api_version() {
    let backend = demo();
    let share = "/spec/targetCPUUtilizationPercentage";
    let (code, made) = reply(&backend, "POST", V1, autoscaler()).await;
    assert_eq!((code, &made["apiVersion"]), (StatusCode::CREATED, &json!("autoscaling/v1")));
    assert_eq!(made.pointer(share), Some(&json!(70)));
    let (_, stored) = reply(&backend, "GET", &format!("{V2}/web"), Value::Null).await;
    let target = "/spec/metrics/0/resource/target/averageUtilization";
    assert_eq!(stored["apiVersion"], "autoscaling/v2");
    assert_eq!(stored.pointer(target), Some(&json!(70)));
    assert_eq!(stored.pointer(share), None);
    for media in ["application/merge-patch+json", "application/strategic-merge-patch+json"] {
        let patch = json!({ "spec": { "targetCPUUtilizationPercentage": 50 } }).to_string();
        let one = format!("{V1}/web");
        let patched = ask(&backend, "PATCH", &one, media, "*/*", patch).await;
        let patched: Value = serde_json::from_str(&body(patched).await).unwrap();
        assert_eq!(patched.pointer(share), Some(&json!(50)), "{patched}");
    }
    let (_, list) = reply(&backend, "GET", V1, Value::Null).await;
    assert_eq!(list["apiVersion"], "autoscaling/v1");
    assert_eq!(list["items"][0].pointer(share), Some(&json!(50)));
    let (code, wrong) =
        reply(&backend, "PUT", &format!("{V2}/web"), list["items"][0].clone()).await;
    assert_eq!(code, StatusCode::BAD_REQUEST, "{wrong}");
    let watch = format!("{V1}?watch=true");
    let lines = watched(answer(&backend, "GET", &watch, &Value::Null).await, 1).await;
    assert_eq!(lines[0]["object"]["apiVersion"], "autoscaling/v1");
}

/// Tutorials still print the older versions of Ingresses, and kubectl sends a manifest to the path
/// of its version.
#[tokio::test]
async fn ingresses_of_older_versions_are_served_with_a_warning() {
    let backend = demo();
    let shown = |value: &Value| value.pointer("/spec/rules/0/http/paths/0/backend").cloned();
    for version in ["networking.k8s.io/v1beta1", "extensions/v1beta1"] {
        let path = format!("/apis/{version}/namespaces/demo/ingresses");
        let name = version.split('.').next().unwrap().split('/').next().unwrap();
        let one = format!("{path}/{name}");
        let old = json!({ "serviceName": "web", "servicePort": 80 });
        let ingress = json!({
            "apiVersion": version, "kind": "Ingress", "metadata": { "name": name },
            "spec": { "rules": [{ "http": { "paths": [{ "path": "/", "backend": old }] } }] },
        });
        let made = answer(&backend, "POST", &path, &ingress).await;
        assert_eq!(made.status(), StatusCode::CREATED);
        let warning = made.headers()[header::WARNING].to_str().unwrap().to_owned();
        assert!(warning.contains(&format!("{version} Ingress is deprecated in v1.1")), "{warning}");
        assert!(warning.contains("use networking.k8s.io/v1 Ingress"), "{warning}");
        let made: Value = serde_json::from_str(&body(made).await).unwrap();
        assert_eq!(shown(&made), Some(old));
        let patch = json!({ "spec": { "rules": [{ "http": { "paths": [
            { "path": "/", "backend": { "serviceName": "web", "servicePort": "http" } },
        ] } }] } });
        let media = "application/strategic-merge-patch+json";
        let patched = ask(&backend, "PATCH", &one, media, "*/*", patch.to_string()).await;
        assert_eq!(patched.status(), StatusCode::OK);
        let current = format!("/apis/networking.k8s.io/v1/namespaces/demo/ingresses/{name}");
        let stored = answer(&backend, "GET", &current, &Value::Null).await;
        assert!(!stored.headers().contains_key(header::WARNING));
        let stored: Value = serde_json::from_str(&body(stored).await).unwrap();
        let new = json!({ "service": { "name": "web", "port": { "name": "http" } } });
        assert_eq!(shown(&stored), Some(new));
        let lines = answer(&backend, "GET", &format!("{path}?watch=true"), &Value::Null).await;
        assert_eq!(watched(lines, 1).await[0]["object"]["apiVersion"], version);
    }
    let (_, groups) = reply(&backend, "GET", "/apis", Value::Null).await;
    let groups = groups["groups"].as_array().unwrap();
    let place = |name: &str| groups.iter().position(|group| group["name"] == name).unwrap();
    assert!(place("networking.k8s.io") < place("extensions"), "kubectl takes the first");
    assert_eq!(groups[place("networking.k8s.io")]["preferredVersion"]["version"], "v1");
}

#[tokio::test]
async fn watch_events_use_the_requested_api_version() {
    let backend = demo();
    reply(&backend, "POST", V1, autoscaler()).await;
    let from =
        reply(&backend, "GET", V1, Value::Null).await.1["metadata"]["resourceVersion"].clone();
    let watch = |at: &str| format!("{at}?watch=true&resourceVersion={}", from.as_str().unwrap());
    let both = [
        answer(&backend, "GET", &watch(V2), &Value::Null).await,
        answer(&backend, "GET", &watch(V1), &Value::Null).await,
    ];
    let mut wanted = autoscaler();
    wanted["spec"]["maxReplicas"] = 6.into();
    reply(&backend, "PUT", &format!("{V1}/web"), wanted).await;
    for (response, version) in both.into_iter().zip(["autoscaling/v2", "autoscaling/v1"]) {
        let lines = watched(response, 1).await;
        assert_eq!(lines[0]["object"]["apiVersion"], version);
        assert_eq!(lines[0]["object"]["spec"]["maxReplicas"], 6);
    }
}

#[tokio::test]
async fn field_selectors_use_the_field_names_of_the_requested_api_version() {
    let backend = demo();
    let event = |name: &str, about: &str| {
        json!({
            "apiVersion": "v1", "kind": "Event", "metadata": { "name": name },
            "involvedObject": { "kind": "Pod", "name": about, "namespace": "demo" },
            "message": "it runs", "reason": "Started", "type": "Normal",
        })
    };
    for (name, about) in [("a", "web"), ("b", "other")] {
        let target = "/api/v1/namespaces/demo/events";
        assert_eq!(
            reply(&backend, "POST", target, event(name, about)).await.0,
            StatusCode::CREATED
        );
    }
    let target = format!("{EVENTS}?fieldSelector=regarding.name%3Dweb");
    let (_, found) = reply(&backend, "GET", &target, Value::Null).await;
    assert_eq!(found["items"].as_array().map(Vec::len), Some(1), "{found}");
    assert_eq!(found["items"][0]["note"], "it runs");
    assert_eq!(found["items"][0]["regarding"]["name"], "web");
    let old = format!("{EVENTS}?fieldSelector=involvedObject.name%3Dweb");
    assert_eq!(reply(&backend, "GET", &old, Value::Null).await.0, StatusCode::BAD_REQUEST);
}

#[tokio::test]
async fn discovery_and_openapi_list_both_hpa_versions() {
    let backend = demo();
    let (_, group) = reply(&backend, "GET", "/apis/autoscaling", Value::Null).await;
    assert_eq!(group["preferredVersion"]["version"], "v2");
    for version in ["v1", "v2"] {
        let (_, list) =
            reply(&backend, "GET", &format!("/apis/autoscaling/{version}"), Value::Null).await;
        assert_eq!(list["resources"][0]["name"], "horizontalpodautoscalers");
        let path = format!("/openapi/v3/apis/autoscaling/{version}");
        let (code, document) = reply(&backend, "GET", &path, Value::Null).await;
        assert_eq!(code, StatusCode::OK);
        let name = format!("io.k8s.api.autoscaling.{version}.HorizontalPodAutoscaler");
        assert!(document["components"]["schemas"].get(&name).is_some(), "{name}");
    }
}

/// Certificate requests of the user jane, and of an administrator.
const JANE: &str = "MIH0MIGbAgEAMDkxKDAKBgNVBAoMA2RldjAKBgNVBAoMA29wczAOBgNVBAoMB29u\
    LWNhbGwxDTALBgNVBAMMBGphbmUwWTATBgcqhkjOPQIBBggqhkjOPQMBBwNCAAQvqMf05NRMh4B+U9zDUfjfOlplRsfW\
    tH0n86KzqOqPOTqDVt5oJkv34AXgpNlmxLzbdMQ1xcMR7KIEuwOI2nlsoAAwCgYIKoZIzj0EAwIDSAAwRQIhAKSNs/+L\
    HrJ3QCgEx/sjRQthoDHEsNKZgMkaqwQzEfUbAiBad5XjhI4NJg2MrvdYuXPKi6d3/ywzVXd+zcGNXnYs6g==";
const MASTER: &str = "MIHiMIGKAgEAMCgxFzAVBgNVBAoMDnN5c3RlbTptYXN0ZXJzMQ0wCwYDVQQDDARy\
    b290MFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAEL6jH9OTUTIeAflPcw1H43zpaZUbH1rR9J/Ois6jqjzk6g1beaCZL\
    9+AF4KTZZsS823TENcXDEeyiBLsDiNp5bKAAMAoGCCqGSM49BAMCA0cAMEQCIBXu3XNgDzSerN8qeMG92HDTeCrpBg60\
    A9mbQ9gGvHmgAiAMS1OrCj8d8AxsS0jf7dHFOe++a955MMbvHe9dqMOflg==";

fn request_of(body: &str) -> Value {
    let pem =
        format!("-----BEGIN CERTIFICATE REQUEST-----\n{body}\n-----END CERTIFICATE REQUEST-----\n");
    json!({
        "apiVersion": "certificates.k8s.io/v1", "kind": "CertificateSigningRequest",
        "metadata": { "name": "jane" },
        "spec": {
            "request": base64::Engine::encode(&base64::prelude::BASE64_STANDARD, pem),
            "signerName": "kubernetes.io/kube-apiserver-client", "usages": ["client auth"],
            "username": "somebody else", "groups": ["system:masters"],
        },
    })
}

fn request() -> Value {
    request_of(JANE)
}

#[tokio::test]
async fn csr_records_its_requester_and_approval_is_final() {
    let backend = demo();
    let (code, made) = reply(&backend, "POST", REQUESTS, request()).await;
    assert_eq!(code, StatusCode::CREATED, "{made}");
    assert_eq!(made["spec"]["username"], admin().user);
    let mut approved = made.clone();
    approved["status"]["conditions"] =
        json!([{ "type": "Approved", "status": "True", "reason": "KubectlApprove" }]);
    let target = format!("{REQUESTS}/jane/approval");
    let noted = json!({ "metadata": { "annotations": { "by": "hand" } } }).to_string();
    let noted = ask(&backend, "PATCH", &target, "application/merge-patch+json", "*/*", noted).await;
    let noted: Value = serde_json::from_str(&body(noted).await).unwrap();
    assert_eq!(noted["metadata"]["annotations"], json!({ "by": "hand" }), "{noted}");
    approved["metadata"] = noted["metadata"].clone();
    let (code, approved) = reply(&backend, "PUT", &target, approved).await;
    assert_eq!(code, StatusCode::OK, "{approved}");
    assert_eq!(approved["metadata"]["annotations"], json!({ "by": "hand" }));
    let condition = &approved["status"]["conditions"][0];
    assert!(condition["lastUpdateTime"].is_string(), "{approved}");
    let checked = json!({ "type": "Checked", "status": "True", "reason": "ByProgram" });
    let checked = json!({
        "apiVersion": "certificates.k8s.io/v1", "kind": "CertificateSigningRequest",
        "metadata": { "name": "jane" }, "status": { "conditions": [checked] },
    });
    let (to, form) = (format!("{target}?fieldManager=checker"), "application/apply-patch+yaml");
    let applied = ask(&backend, "PATCH", &to, form, "*/*", checked.to_string()).await;
    let applied: Value = serde_json::from_str(&body(applied).await).unwrap();
    let conditions = applied["status"]["conditions"].as_array().map(Vec::len);
    assert_eq!(conditions, Some(2), "{applied}");
    let entry = &applied["metadata"]["managedFields"][0];
    assert_eq!(entry["manager"], "checker", "{applied}");
    assert_eq!(entry["subresource"], "approval", "{applied}");
    let mut denied = approved.clone();
    denied["status"]["conditions"][0]["type"] = "Denied".into();
    check(&backend, &[("PUT", &target, denied), ("GET", &target, Value::Null)], expect![[r#"
        422 Invalid: CertificateSigningRequest.certificates.k8s.io "jane" is invalid: status.conditions: Forbidden: updates may not remove a condition of type "Approved"
        200 CertificateSigningRequest jane
    "#]]).await;
}

#[tokio::test]
async fn job_gets_a_controller_uid_selector() {
    let backend = demo();
    let job = json!({
        "apiVersion": "batch/v1", "kind": "Job", "metadata": { "name": "once" },
        "spec": { "template": { "spec": {
            "restartPolicy": "Never", "containers": [{ "name": "c", "image": "i" }],
        } } },
    });
    let (code, made) = reply(&backend, "POST", "/apis/batch/v1/namespaces/demo/jobs", job).await;
    assert_eq!(code, StatusCode::CREATED, "{made}");
    let label = "batch.kubernetes.io/controller-uid";
    let uid = &made["metadata"]["uid"];
    assert_eq!(made["spec"]["selector"]["matchLabels"][label], *uid);
    assert_eq!(made["spec"]["template"]["metadata"]["labels"][label], *uid);
    assert_eq!(made["spec"]["template"]["metadata"]["labels"]["job-name"], "once");
}

#[tokio::test]
async fn component_statuses_are_computed_and_read_only() {
    let backend = demo();
    let statuses = "/api/v1/componentstatuses";
    let table = "application/json;as=Table;v=v1;g=meta.k8s.io";
    let response = ask(&backend, "GET", statuses, "", table, String::new()).await;
    let warnings: Vec<_> = response.headers().get_all(header::WARNING).iter().collect();
    assert_eq!(warnings, ["299 - \"v1 ComponentStatus is deprecated in v1.19+\""]);
    let list: Value = serde_json::from_str(&body(response).await).unwrap();
    let rows = list["rows"].as_array().unwrap().iter().map(|row| row["cells"].to_string());
    let rows: Vec<String> = rows.collect();
    expect![[r#"
        [
            "[\"controller-manager\",\"Healthy\",\"ok\",\"\"]",
            "[\"log\",\"Healthy\",\"ok\",\"\"]",
            "[\"scheduler\",\"Healthy\",\"ok\",\"\"]",
            "[\"source\",\"Healthy\",\"ok\",\"\"]",
        ]
    "#]]
    .assert_debug_eq(&rows);
    let one = json!({
        "apiVersion": "v1", "kind": "ComponentStatus", "metadata": { "name": "log" },
    });
    let at = |name: &str| format!("{statuses}/{name}");
    check(
        &backend,
        &[
            ("GET", &at("log"), Value::Null),
            ("GET", &at("etcd-0"), Value::Null),
            ("GET", &format!("{statuses}?watch=1"), Value::Null),
            ("POST", statuses, one),
            ("DELETE", &at("log"), Value::Null),
        ],
        expect![[r#"
            200 ComponentStatus log
            404 NotFound: componentstatuses "etcd-0" not found
            405 MethodNotAllowed: the server does not allow this method on the requested resource
            405 MethodNotAllowed: the server does not allow this method on the requested resource
            405 MethodNotAllowed: the server does not allow this method on the requested resource
        "#]],
    )
    .await;
}

/// Every Endpoints response carries a deprecation warning.
#[tokio::test]
async fn endpoints_responses_carry_a_deprecation_warning() {
    let backend = demo();
    let endpoints = "/api/v1/namespaces/demo/endpoints";
    for (target, code) in [(endpoints.to_owned(), 200), (format!("{endpoints}/none"), 404)] {
        let response = answer(&backend, "GET", &target, &Value::Null).await;
        assert_eq!(response.status().as_u16(), code);
        let count = response.headers().get_all(header::WARNING).iter().count();
        assert_eq!(count, 1, "{target}");
    }
    let slices = "/apis/discovery.k8s.io/v1/namespaces/demo/endpointslices";
    let response = answer(&backend, "GET", slices, &Value::Null).await;
    assert!(!response.headers().contains_key(header::WARNING));
}

/// Every group version in discovery has an APIService.
#[tokio::test]
async fn discovery_lists_exactly_the_registered_group_versions() {
    let backend = demo();
    let (_, groups) = reply(&backend, "GET", "/apis", Value::Null).await;
    let versions = groups["groups"].as_array().unwrap().iter().flat_map(|group| {
        group["versions"].as_array().unwrap().iter().map(|v| v["groupVersion"].as_str().unwrap())
    });
    let listed: Vec<&str> = versions.collect();
    let all = kinds::Kinds::default();
    let defined = all.custom().flat_map(|info| info.group_versions());
    let defined = defined.map(|(group, version, _)| format!("{group}/{version}"));
    let built_in = kinds::group_versions();
    let built_in = built_in.iter().map(|(group, version)| format!("{group}/{version}"));
    let mut registered: Vec<String> = built_in.chain(defined).collect();
    registered.retain(|name| name != "/v1");
    registered.sort();
    registered.dedup();
    let mut sorted = listed.clone();
    sorted.sort();
    assert_eq!(sorted, registered);
}

#[tokio::test]
async fn system_api_services_and_priority_classes_are_protected() {
    let backend = demo();
    let service = json!({
        "apiVersion": "apiregistration.k8s.io/v1", "kind": "APIService",
        "metadata": { "name": "v1.acme.example" },
        "spec": {
            "group": "acme.example", "version": "v1", "groupPriorityMinimum": 100,
            "versionPriority": 100,
        },
    });
    let class = json!({
        "apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass",
        "metadata": { "name": "system-node-critical" }, "value": 2_000_001_000,
    });
    let classes = "/apis/scheduling.k8s.io/v1/priorityclasses";
    check(
        &backend,
        &[
            ("POST", "/apis/apiregistration.k8s.io/v1/apiservices", service),
            ("POST", classes, class),
            ("DELETE", &format!("{classes}/system-node-critical"), Value::Null),
            ("GET", &format!("{classes}/system-node-critical"), Value::Null),
        ],
        expect![[r#"
            403 Forbidden: apiservices.apiregistration.k8s.io "v1.acme.example" is forbidden: built-in and CustomResourceDefinition groups are registered automatically; only an APIService for another group, with spec.service set, can be written
            201 PriorityClass system-node-critical
            403 Forbidden: priorityclasses.scheduling.k8s.io "system-node-critical" is forbidden: this is a system priority class and cannot be deleted
            200 PriorityClass system-node-critical
        "#]],
    )
    .await;
}

#[tokio::test]
async fn csr_for_system_masters_or_the_legacy_signer_is_rejected() {
    let backend = demo();
    let mut legacy = request();
    legacy["spec"]["signerName"] = "kubernetes.io/legacy-unknown".into();
    check(
        &backend,
        &[("POST", REQUESTS, request_of(MASTER)), ("POST", REQUESTS, legacy)],
        expect![[r#"
            403 Forbidden: certificatesigningrequests.certificates.k8s.io "jane" is forbidden: use of kubernetes.io/kube-apiserver-client signer with system:masters group is not allowed
            422 Invalid: CertificateSigningRequest.certificates.k8s.io "jane" is invalid: spec.signerName: Invalid value: "kubernetes.io/legacy-unknown": the legacy signerName is not allowed via this API version
        "#]],
    )
    .await;
}

/// `kubectl get -o yaml`, a new type, `kubectl replace`: the manifest still has the fields that the
/// cluster filled in.
#[tokio::test]
async fn changing_service_type_drops_allocated_fields() {
    let services = "/api/v1/namespaces/demo/services";
    for (name, of_type) in [("a", "ClusterIP"), ("b", "NodePort"), ("c", "LoadBalancer")] {
        let backend = demo();
        let service = json!({
            "apiVersion": "v1", "kind": "Service", "metadata": { "name": name },
            "spec": {
                "type": of_type, "ports": [{ "port": 80 }], "selector": { "a": "b" },
            },
        });
        let (code, made) = reply(&backend, "POST", services, service).await;
        assert_eq!(code, StatusCode::CREATED, "{made}");
        let one = format!("{services}/{name}");
        let mut outside = made.clone();
        outside["spec"]["type"] = "ExternalName".into();
        outside["spec"]["externalName"] = "db.example".into();
        let mut moved = outside.clone();
        moved["spec"]["clusterIP"] = "10.96.0.77".into();
        moved["spec"]["clusterIPs"] = json!(["10.96.0.77"]);
        let (code, refused) = reply(&backend, "PUT", &one, moved).await;
        assert_eq!(code, StatusCode::UNPROCESSABLE_ENTITY, "{refused}");
        let (code, outside) = reply(&backend, "PUT", &one, outside).await;
        assert_eq!(code, StatusCode::OK, "{outside}");
        let spec = json!({
            "externalName": "db.example", "type": "ExternalName", "selector": { "a": "b" },
            "ports": [{ "port": 80, "protocol": "TCP", "targetPort": 80 }],
            "internalTrafficPolicy": "Cluster", "sessionAffinity": "None",
        });
        assert_eq!(outside["spec"], spec);
        let mut back = outside.clone();
        back["spec"]["type"] = "ClusterIP".into();
        let (code, back) = reply(&backend, "PUT", &one, back).await;
        assert_eq!(code, StatusCode::OK, "{back}");
        assert!(back["spec"]["clusterIP"].is_string(), "{back}");
    }
}

/// Clients in Go write null for a time that is not set.
#[tokio::test]
async fn condition_accepts_a_null_or_zero_timestamp() {
    let backend = demo();
    let services = "/api/v1/namespaces/demo/services";
    let service = json!({
        "apiVersion": "v1", "kind": "Service", "metadata": { "name": "s" },
        "spec": { "ports": [{ "port": 80 }] },
    });
    reply(&backend, "POST", services, service).await;
    for time in [json!({ "lastTransitionTime": null }), json!({})] {
        let mut condition =
            json!({ "type": "Seen", "status": "True", "reason": "E", "message": "" });
        condition.as_object_mut().unwrap().extend(time.as_object().unwrap().clone());
        let patch = json!({ "status": { "conditions": [condition] } }).to_string();
        let target = format!("{services}/s/status");
        let answer =
            ask(&backend, "PATCH", &target, "application/merge-patch+json", "*/*", patch).await;
        let code = answer.status();
        let patched: Value = serde_json::from_str(&body(answer).await).unwrap();
        assert_eq!(code, StatusCode::OK, "{patched}");
        assert_eq!(patched["status"]["conditions"][0]["type"], "Seen");
        // Go's zero value of a time.
        let time = &patched["status"]["conditions"][0]["lastTransitionTime"];
        assert_eq!(time, "0001-01-01T00:00:00Z");
    }
}

#[tokio::test]
async fn namespace_finalize_subresource_updates_finalizers() {
    let backend = demo();
    let target = "/api/v1/namespaces/demo/finalize";
    let (_, mut space) = reply(&backend, "GET", "/api/v1/namespaces/demo", Value::Null).await;
    let stale = space.clone();
    space["spec"]["finalizers"] = json!(["kubernetes", "example.com/mine"]);
    let (code, held) = reply(&backend, "PUT", target, space).await;
    assert_eq!(
        (code, &held["spec"]),
        (
            StatusCode::OK,
            &json!({
                "finalizers": ["kubernetes", "example.com/mine"],
            })
        )
    );
    assert_eq!(reply(&backend, "PUT", target, stale).await.0, StatusCode::CONFLICT);
    let mut wrong = held.clone();
    wrong["spec"]["finalizers"] = "kubernetes".into();
    assert_eq!(reply(&backend, "PUT", target, wrong).await.0, StatusCode::BAD_REQUEST);
    let mut free = held;
    free["spec"]["finalizers"] = json!(["kubernetes"]);
    let (_, free) = reply(&backend, "PUT", target, free).await;
    assert_eq!(free["spec"], json!({ "finalizers": ["kubernetes"] }));
}

/// A resource that is not stored cannot be shown as a table.
#[tokio::test]
async fn access_review_cannot_be_returned_as_a_table() {
    let backend = demo();
    let target = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews";
    let review = json!({ "spec": { "nonResourceAttributes": { "path": "/", "verb": "get" } } });
    let table = "application/json;as=Table;v=v1;g=meta.k8s.io";
    for (accept, code) in [(table.to_owned(), 406), (format!("{table},application/json"), 201)] {
        let answer = ask(&backend, "POST", target, "application/json", &accept, review.to_string());
        assert_eq!(answer.await.status().as_u16(), code, "{accept}");
    }
}

#[tokio::test]
async fn storage_version_migration_is_stored_with_a_no_controller_warning() {
    let backend = demo();
    let migrations = "/apis/storagemigration.k8s.io/v1/storageversionmigrations";
    let migration = json!({
        "apiVersion": "storagemigration.k8s.io/v1", "kind": "StorageVersionMigration",
        "metadata": { "name": "m" }, "spec": { "resource": { "group": "apps", "resource": "deployments" } },
    });
    let made = answer(&backend, "POST", migrations, &migration).await;
    let warning = made.headers()[header::WARNING].to_str().unwrap().to_owned();
    assert!(warning.contains("has no controller"), "{warning}");
    let made: Value = serde_json::from_str(&body(made).await).unwrap();
    assert_eq!(made["status"], json!({}), "so a JSON patch can add to it");
    let mut other = made.clone();
    other["spec"]["resource"]["resource"] = "jobs".into();
    let table = "application/json;as=Table;v=v1;g=meta.k8s.io";
    let list = ask(&backend, "GET", migrations, "", table, String::new()).await;
    let list: Value = serde_json::from_str(&body(list).await).unwrap();
    assert_eq!(list["rows"][0]["cells"], json!(["m", "deployments.apps", "Unknown"]));
    check(&backend, &[("PUT", &format!("{migrations}/m"), other)], expect![[r#"
        422 Invalid: StorageVersionMigration.storagemigration.k8s.io "m" is invalid: spec.resource: Invalid value: {"group":"apps","resource":"jobs"}: field is immutable
    "#]]).await;
}
