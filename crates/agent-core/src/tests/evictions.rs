//! Tests for pods that are evicted from their node.

use std::time::Duration;

use expect_test::expect;
use serde_json::json;

use super::{World, one};
use crate::node_status::eviction::Eviction;

fn lacks_memory() -> Eviction {
    Eviction::new("The node was low on resource: memory. ".to_owned(), Duration::from_secs(1))
}

#[test]
fn evicted_pod_is_marked_failed_with_a_reason_after_it_stops() {
    let mut world = World::new(one(json!({})));
    world.settle();
    world.eviction = Some(lacks_memory());
    world.wait(1).settle().wait(1).settle();
    world.check(expect![[r#"
        0s FindImage { image: "web:1" }
        0s CreateSandbox
        0s StartSandbox { id: "s1" }
        0s PullImage web:1
        0s CreateContainer c attempt 0, then back-off 0s
        0s Start c-0
        0s settled
           Running initialized ready 10.244.1.2
              c=running(0)
        1s Stop c-0 within 1s: Stopping container c
        1s wait 2s
           Running initialized 10.244.1.2
              c=running(0)
        2s Kill c-0
        2s Kill s1
        2s settled
           Failed initialized 10.244.1.2
              c=Error/137(0)
    "#]]);
    let status = world.seen.previous.clone().unwrap();
    assert_eq!(status.reason.as_deref(), Some("Evicted"));
    assert_eq!(status.message, Some(lacks_memory().message));
    let conditions = status.conditions.unwrap();
    let target = conditions.iter().find(|c| c.type_ == "DisruptionTarget").unwrap();
    assert_eq!(target.reason.as_deref(), Some("TerminationByKubelet"));
}

/// The pod's volumes may have filled the disk, and the servers may be unreachable.
#[test]
fn evicted_pod_is_cleaned_up_when_the_disk_is_full() {
    let mut world = World::new(one(json!({})));
    world.settle();
    world.seen.disk_is_full = true;
    world.eviction = Some(lacks_memory());
    world.wait(1).settle().wait(1).settle();
    assert!(world.seen.containers.is_empty() && !world.seen.directory, "{}", world.lines);
    let status = world.seen.previous.unwrap();
    assert_eq!(
        (status.phase.as_deref(), status.reason.as_deref()),
        (Some("Failed"), Some("Evicted"))
    );
}

#[test]
fn finished_pods_are_cleaned_up_when_the_disk_is_full() {
    let mut spec = one(json!({}));
    spec["restartPolicy"] = "Never".into();
    let mut world = World::new(spec);
    world.settle().end("c-0", 0).settle();
    world.pod["status"] = json!({"phase": "Succeeded"});
    world.settle();
    world.seen.disk_is_full = true;
    world.wait(1).settle();
    assert!(world.seen.containers.is_empty() && !world.seen.directory);
    let ended = world.seen.previous.unwrap().container_statuses.unwrap();
    let end = ended[0].state.clone().unwrap().terminated.unwrap();
    assert_eq!((end.exit_code, end.reason.as_deref()), (0, Some("Completed")));
}
