//! Tests that the reports of an agent keep the conditions that others have set on a pod.

use k8s_openapi::api::core::v1::Pod;
use model::{
    NodeName,
    session::{ObservedPod, ToServer},
};
use serde_json::{Value, json};

use super::world::{World, pod};
use crate::cluster::agent_reports;

#[test]
fn report_keeps_a_condition_that_the_agent_has_not_seen() {
    let mut world = World::new();
    world.node("a", "2", "8Gi");
    world.put(pod("web", "1", json!({})));
    world.settle();
    let (key, uid) = world
        .all::<Pod>()
        .iter()
        .map(|(o, _)| (o.key().clone(), o.uid().to_owned()))
        .next()
        .unwrap();
    let status = |conditions: Value| {
        serde_json::from_value(json!({ "phase": "Running", "conditions": conditions })).unwrap()
    };
    let gate = |status: &str| json!([{ "type": "example.com/registered", "status": status }]);
    world.observe(&key, status(gate("True")), false);
    for stale in [json!([]), gate("False")] {
        let report = ObservedPod {
            key: key.clone(),
            uid: uid.clone(),
            status: Box::new(status(stale)),
            gone: false,
        };
        let command =
            agent_reports::command(world.view(), &NodeName::new("a"), ToServer::Pods(vec![report]));
        world.done(command.into_iter().collect());
        let conditions = world.get::<Pod>("web").status.clone().unwrap().conditions.unwrap();
        assert!(
            conditions.iter().any(|c| c.type_ == "example.com/registered" && c.status == "True")
        );
    }
}
