//! Pods that exceed their active deadline.

use expect_test::expect;
use serde_json::json;

use super::{World, one};

fn with_deadline(seconds: i64) -> World {
    let mut spec = one(json!({}));
    spec["activeDeadlineSeconds"] = seconds.into();
    World::new(spec)
}

#[test]
fn a_pod_that_is_active_for_too_long_fails() {
    let mut world = with_deadline(60);
    world.seen.start_time = Some(world.now);
    world.settle().wait(60).settle().wait(1).end("c-0", 0).settle();
    world.check(expect![[r#"
        0s FindImage { image: "web:1" }
        0s CreateSandbox
        0s StartSandbox { id: "s1" }
        0s PullImage web:1
        0s CreateContainer c attempt 0, then back-off 0s
        0s Start c-0
        0s wait 60s
           Running initialized ready 10.244.1.2
              c=running(0)
        60s Stop c-0 within 5s: Stopping container c
        60s wait 65s
           Running initialized 10.244.1.2
              c=running(0)
        61s Kill s1
        61s settled
           Failed initialized 10.244.1.2
              c=Completed/0(0)
    "#]]);
    let status = world.seen.previous.clone().unwrap();
    assert_eq!(status.reason.as_deref(), Some("DeadlineExceeded"));
    // Later changes from the servers and the deletion keep the reason.
    world.pod["status"] = json!({ "phase": "Failed" });
    world.wait(1).settle().delete(0).settle();
    assert_eq!(world.seen.previous.clone().unwrap().reason, status.reason);
    assert_eq!(world.seen.previous.clone().unwrap().message, status.message);
}

#[test]
fn a_deadline_can_be_shortened_while_the_pod_runs() {
    let mut world = with_deadline(600);
    world.seen.start_time = Some(world.now);
    world.settle().wait(30);
    world.lines.clear();
    world.pod["spec"]["activeDeadlineSeconds"] = json!(20);
    world.settle();
    world.check(expect![[r#"
        30s Stop c-0 within 5s: Stopping container c
        30s wait 35s
           Running initialized 10.244.1.2
              c=running(0)
    "#]]);
}

/// A pod that finished in time has not exceeded its deadline, even if the agent was down at that
/// moment.
#[test]
fn pod_that_finished_before_its_deadline_is_not_marked_deadline_exceeded() {
    let mut world = with_deadline(60);
    world.pod["spec"]["restartPolicy"] = json!("Never");
    world.seen.start_time = Some(world.now);
    world.settle().wait(59).end("c-0", 0).wait(100);
    world.lines.clear();
    world.settle();
    world.check(expect![[r#"
        159s Kill s1
        159s settled
           Succeeded initialized 10.244.1.2
              c=Completed/0(0)
    "#]]);
    assert_eq!(world.seen.previous.clone().unwrap().reason, None);
}
