//! One container's exit restarts all containers of its pod, and a sandbox is restarted.

use expect_test::expect;
use serde_json::json;

use super::World;
use crate::{
    network::ipam::Addresses,
    pod::{state::State, status::status},
};

#[test]
fn a_pod_keeps_its_address_while_its_sandbox_is_started_again() {
    let mut world = World::new(json!({"containers": [{"name": "c", "image": "a"}]}));
    world.settle();
    let sandbox = world.seen.sandbox.as_mut().unwrap();
    (sandbox.state, sandbox.ips) = (State::Created, Addresses::default());
    let now = status(&world.want(), &world.seen, world.now);
    assert_eq!(now.pod_ip.as_deref(), Some("10.244.1.2"));
}

#[test]
fn all_containers_restart_in_the_order_of_a_new_pod() {
    let rule = json!({"action": "RestartAllContainers",
        "exitCodes": {"operator": "In", "values": [42]}});
    let mut world = World::new(json!({
        "restartPolicy": "Never",
        "initContainers": [{"name": "i", "image": "a"}],
        "containers": [
            {"name": "c", "image": "a", "restartPolicyRules": [rule]},
            {"name": "d", "image": "a"},
            {"name": "done", "image": "a"},
        ],
    }));
    world.settle().wait(1).end("i-0", 0).settle().wait(1).end("done-0", 0).settle();
    world.wait(1).end("c-0", 42).settle().wait(1).end("d-0", 143).settle();
    world.wait(1).end("i-1", 0).settle();
    // A different exit of the same container restarts it only as its other rules specify.
    world.wait(1).end("c-1", 1).settle();
    world.check(expect![[r#"
        0s FindImage { image: "a" }
        0s CreateSandbox
        0s StartSandbox { id: "s1" }
        0s PullImage a
        0s CreateContainer i attempt 0, then back-off 0s
        0s Start i-0
        0s wait …
           Pending 10.244.1.2
              i=running(0)
              c=PodInitializing(0)
              d=PodInitializing(0)
              done=PodInitializing(0)
        1s CreateContainer c attempt 0, then back-off 0s
        1s Start c-0
        1s CreateContainer d attempt 0, then back-off 0s
        1s Start d-0
        1s CreateContainer done attempt 0, then back-off 0s
        1s Start done-0
        1s settled
           Running initialized ready 10.244.1.2
              i=Completed/0(0)
              c=running(0)
              d=running(0)
              done=running(0)
        2s settled
           Running initialized 10.244.1.2
              i=Completed/0(0)
              c=running(0)
              d=running(0)
              done=Completed/0(0)
        3s Stop d-0 within 30s: Container d will be restarted with all containers of the pod
        3s wait 33s
           Running initialized 10.244.1.2
              i=PodInitializing(0) after 0
              c=Error/42(0)
              d=running(0)
              done=Completed/0(0)
        4s CreateContainer i attempt 1, then back-off 0s
        4s Start i-1
        4s wait …
           Running 10.244.1.2
              i=running(1) after 0
              c=Error/42(0)
              d=Error/143(0)
              done=Completed/0(0)
        5s CreateContainer c attempt 1, then back-off 10s
        5s Start c-1
        5s CreateContainer d attempt 1, then back-off 10s
        5s Start d-1
        5s CreateContainer done attempt 1, then back-off 0s
        5s Start done-1
        5s settled
           Running initialized ready 10.244.1.2
              i=Completed/0(1) after 0
              c=running(1) after 42
              d=running(1) after 143
              done=running(1) after 0
        6s settled
           Running initialized 10.244.1.2
              i=Completed/0(1) after 0
              c=Error/1(1) after 42
              d=running(1) after 143
              done=running(1) after 0
    "#]]);
}
