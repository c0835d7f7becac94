//! What client-go and controllers expect beyond the conformance suite.

use super::*;
use crate::negotiate::PROTOBUF;

#[tokio::test]
async fn protobuf_is_served_to_a_client_that_accepts_nothing_else() {
    let backend = demo();
    let (_, created) = reply(&backend, "POST", MAPS, map("a", "x")).await;
    let get = async |path: String, accept: &str| {
        let response = ask(&backend, "GET", &path, "", accept, String::new()).await;
        response.into_body().into_data_stream().next().await.unwrap().unwrap()
    };
    let one = get(format!("{MAPS}/a"), PROTOBUF).await;
    assert_eq!(crate::protobuf::decode(&one).unwrap(), created);
    let frame = get(format!("{MAPS}?watch=1"), PROTOBUF).await;
    assert_eq!(frame[..4], u32::try_from(frame.len() - 4).unwrap().to_be_bytes());
    assert!(frame[4..].starts_with(b"\x0a\x05ADDED") && frame.ends_with(&one));
    let form = "as=PartialObjectMetadataList;g=meta.k8s.io;v=v1";
    let list = get(MAPS.to_owned(), &format!("{PROTOBUF};{form},application/json;{form}")).await;
    let list: Value = serde_json::from_slice(&list).unwrap();
    assert_eq!(list["items"], json!([{ "metadata": created["metadata"] }]));
}

#[tokio::test]
async fn watch_renews_the_lease_of_a_reachable_node() {
    let mut cluster = Cluster::empty();
    cluster.put(&json!({
        "apiVersion": "coordination.k8s.io/v1", "kind": "Lease",
        "metadata": {
            "name": "n1", "namespace": "kube-node-lease",
            "ownerReferences": [{ "apiVersion": "v1", "kind": "Node", "name": "n1", "uid": "u" }],
        },
        "spec": {
            "holderIdentity": "n1", "leaseDurationSeconds": 3600,
            "renewTime": "2001-01-01T00:00:00.000000Z",
        },
    }));
    let backend = Fake::direct(&cluster);
    let watch = answer(
        &backend,
        "GET",
        "/apis/coordination.k8s.io/v1/leases?watch=1&timeoutSeconds=120",
        &Value::Null,
    );
    let mut lines = watch.await.into_body().into_data_stream();
    for kind in ["ADDED", "MODIFIED"] {
        let event = String::from_utf8(lines.next().await.unwrap().unwrap().into()).unwrap();
        assert!(event.contains(kind) && !event.contains("2001-01"), "{event}");
    }
}

#[tokio::test]
async fn events_of_agents_are_selected_by_either_name() {
    let (backend, path) = (demo(), "/api/v1/namespaces/demo/events");
    let event = json!({
        "metadata": { "name": "e" }, "source": { "component": "mainstay-agent" },
        "involvedObject": { "kind": "Pod", "namespace": "demo", "name": "p" },
    });
    reply(&backend, "POST", path, event).await;
    for (term, count) in [("%3Dkubelet", 1), ("%3Dmainstay-agent", 1), ("!%3Dkubelet", 0)] {
        let (_, list) =
            reply(&backend, "GET", &format!("{path}?fieldSelector=source{term}"), Value::Null)
                .await;
        assert_eq!(list["items"].as_array().unwrap().len(), count, "{term}");
    }
}

#[tokio::test]
async fn timeout_must_be_a_duration() {
    for (timeout, code) in [("soon", 400), ("0s", 200), ("3m0s", 200)] {
        assert_eq!(
            answer(&demo(), "GET", &format!("/version?timeout={timeout}"), &Value::Null)
                .await
                .status(),
            code
        );
    }
}

#[tokio::test]
async fn resources_of_a_job_change_only_while_it_is_suspended() {
    for (suspend, code) in [(true, 200), (false, 422)] {
        let (backend, path) = (demo(), "/apis/batch/v1/namespaces/demo/jobs");
        let mut spec =
            json!({ "suspend": suspend, "template": deployment("a")["spec"]["template"] });
        spec["template"]["spec"]["restartPolicy"] = "Never".into();
        let (_, mut job) =
            reply(&backend, "POST", path, json!({ "metadata": { "name": "a" }, "spec": spec }))
                .await;
        job["spec"]["template"]["spec"]["containers"][0]["resources"]["requests"]["cpu"] =
            "1".into();
        assert_eq!(reply(&backend, "PUT", &format!("{path}/a"), job).await.0, code);
    }
}

#[tokio::test]
async fn server_side_apply_can_remove_the_last_label() {
    let (backend, path) = (demo(), format!("{MAPS}/a?fieldManager=test"));
    for (object, code) in [(labelled("a", "web"), 201), (map("a", "x"), 200)] {
        let response = ask(
            &backend,
            "PATCH",
            &path,
            "application/apply-patch+yaml",
            "*/*",
            object.to_string(),
        )
        .await;
        assert_eq!(response.status(), code);
        assert_eq!(body(response).await.contains("labels"), code == 201);
    }
}
