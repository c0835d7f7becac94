//! Watches: their events, and how they end.

use super::*;

#[tokio::test]
async fn watch_sends_existing_objects_then_changes() {
    let backend = demo();
    reply(&backend, "POST", MAPS, map("a", "1")).await;
    let watch = answer(&backend, "GET", &format!("{MAPS}?watch=1"), &Value::Null).await;
    assert_eq!(watch.headers()[header::CONTENT_TYPE], "application/json");
    reply(&backend, "POST", MAPS, map("b", "1")).await;
    let (_, changed) = reply(&backend, "PUT", &one("a"), map("a", "2")).await;
    reply(&backend, "DELETE", &one("b"), Value::Null).await;
    let lines = watched(watch, 4).await;
    assert_eq!(events(&lines), ["ADDED a", "ADDED b", "MODIFIED a", "DELETED b"]);
    assert_eq!(lines[2]["object"], changed);
    let last = backend.views.borrow().revision().to_string();
    assert_eq!(lines[3]["object"]["metadata"]["resourceVersion"], last);
    let from = changed["metadata"]["resourceVersion"].as_str().unwrap();
    let target = format!("/api/v1/watch/namespaces/demo/configmaps?resourceVersion={from}");
    let resumed = answer(&backend, "GET", &target, &Value::Null).await;
    assert_eq!(events(&watched(resumed, 1).await), ["DELETED b"]);
}

#[tokio::test]
async fn lagging_server_answers_a_resumed_watch_with_429() {
    let backend = Fake::behind(&Cluster::empty());
    let get =
        async |query: &str| answer(&backend, "GET", &format!("{MAPS}?{query}"), &Value::Null).await;
    let resumed = get("watch=1&resourceVersion=7").await;
    assert_eq!(resumed.status(), 429);
    assert_eq!(resumed.headers()[header::RETRY_AFTER], "1");
    assert_eq!(get("watch=1").await.status(), 503);
    assert_eq!(get("resourceVersion=7").await.status(), 503);
}

#[tokio::test]
async fn watch_emits_added_and_deleted_as_objects_enter_and_leave_the_selector() {
    let backend = demo();
    let target = format!("{MAPS}?watch=1&labelSelector=app%3Dweb");
    let watch = answer(&backend, "GET", &target, &Value::Null).await;
    reply(&backend, "POST", MAPS, labelled("a", "db")).await;
    reply(&backend, "PUT", &one("a"), labelled("a", "web")).await;
    let mut again = labelled("a", "web");
    again["data"]["key"] = "y".into();
    reply(&backend, "PUT", &one("a"), again).await;
    let (_, left) = reply(&backend, "PUT", &one("a"), labelled("a", "db")).await;
    let lines = watched(watch, 3).await;
    assert_eq!(events(&lines), ["ADDED a", "MODIFIED a", "DELETED a"]);
    let last = &lines[2]["object"];
    assert_eq!(last["metadata"]["labels"]["app"], "web", "the last state that matched");
    assert_eq!(last["metadata"]["resourceVersion"], left["metadata"]["resourceVersion"]);
}

#[tokio::test]
async fn bookmark_marks_the_end_of_initial_events() {
    let backend = demo();
    reply(&backend, "POST", MAPS, map("a", "1")).await;
    let target = format!(
        "{MAPS}?watch=1&sendInitialEvents=true&resourceVersionMatch=NotOlderThan\
         &allowWatchBookmarks=true&timeoutSeconds=1"
    );
    let watch = answer(&backend, "GET", &target, &Value::Null).await;
    let lines = watched(watch, 9).await;
    let revision = backend.views.borrow().revision().to_string();
    assert_eq!(events(&lines), ["ADDED a", "BOOKMARK "], "and then it ends");
    let end = json!({
        "kind": "ConfigMap", "apiVersion": "v1",
        "metadata": {
            "resourceVersion": revision, "annotations": { "k8s.io/initial-events-end": "true" },
        },
    });
    assert_eq!(lines[1]["object"], end);
}

#[tokio::test]
async fn watch_from_a_future_resource_version_waits_until_its_timeout() {
    let backend = demo();
    let target = format!("{MAPS}?watch=1&timeoutSeconds=1&resourceVersion=99999999");
    let watch = answer(&backend, "GET", &target, &Value::Null).await;
    assert_eq!(watched(watch, 1).await, [Value::Null; 0]);
}

#[tokio::test]
async fn lagging_watch_ends_with_410_expired() {
    let backend = demo();
    let slow = answer(&backend, "GET", &format!("{MAPS}?watch=1"), &Value::Null).await;
    forget(&backend);
    let old =
        answer(&backend, "GET", &format!("{MAPS}?watch=1&resourceVersion=1"), &Value::Null).await;
    for watch in [slow, old] {
        let lines = watched(watch, 9).await;
        assert_eq!(lines.len(), 1);
        assert_eq!(lines[0]["type"], "ERROR");
        assert_eq!(lines[0]["object"]["code"], 410);
        assert_eq!(lines[0]["object"]["reason"], "Expired");
    }
}
