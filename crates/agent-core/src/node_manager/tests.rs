//! Tests of the node manager, with every effect succeeding unless a test says otherwise.

use k8s_openapi::api::core::v1::{ContainerImage, NodeSystemInfo, PodStatus};
use model::{
    NodeName, Object, Revision, Timestamp,
    session::{AssignmentUpdate, ObservedPod, STATIC_PODS, ToAgent, ToServer, Welcome},
};
use serde_json::{Value, json};

use super::{Effect, Event, NodeConfig, NodeManager, ProxyStatus};
use crate::{
    DesiredState, MachineFacts, NodeFacts, node_status::pressure::Condition, pod::static_pod,
};

const NOW: Timestamp = Timestamp(1_000_000);
const FLUSH: Event = Event::Flush { is_queue_empty: true };

fn manager() -> NodeManager {
    let node = NodeFacts {
        name: NodeName::new("n1"),
        ip: "192.0.2.1".to_owned(),
        second_ip: None,
        cpu_milli: 1000,
        memory_bytes: 1 << 30,
    };
    let config = NodeConfig {
        facts: MachineFacts { node, disk_bytes: 1, info: NodeSystemInfo::default(), port: 10250 },
        version: "test".to_owned(),
        labels: Default::default(),
        servers: vec!["a:1".to_owned()],
        cluster_domain: "cluster.local".to_owned(),
        volumes: vec![],
        why_unlimited: None,
        ingress: None,
    };
    NodeManager::new(config, NOW)
}

/// A manager in a session with the cluster `one`, at generation 5.
fn connected(objects: &[Object]) -> NodeManager {
    let mut manager = manager();
    open_session(&mut manager, "one");
    run(&mut manager, update(5, objects));
    manager
}

fn open_session(manager: &mut NodeManager, cluster: &str) -> Vec<Effect> {
    let mut effects = run(manager, Event::SessionOpened);
    effects.extend(run(manager, Event::Message(Box::new(ToAgent::Welcome(welcome(cluster))))));
    effects
}

/// Applies an event and the results of its effects.
fn run(manager: &mut NodeManager, event: Event) -> Vec<Effect> {
    let mut effects = manager.apply(event, NOW);
    let result = effects.iter().find_map(|effect| match effect {
        Effect::SyncVolumes(_) => Some(Event::VolumesSynced(vec![])),
        Effect::CreateNetwork(ranges) => Some(Event::NetworkCreated {
            ranges: *ranges,
            second_ip: None,
            resolv_conf: String::new(),
        }),
        _ => None,
    });
    effects.extend(result.into_iter().flat_map(|result| run(manager, result)));
    effects
}

fn variant(value: &impl std::fmt::Debug) -> String {
    format!("{value:?}").chars().take_while(char::is_ascii_alphabetic).collect()
}

/// The names of the effects.
fn names(effects: &[Effect]) -> String {
    effects.iter().map(variant).collect::<Vec<_>>().join(" ")
}

/// The names of the reports among the effects.
fn sent(effects: &[Effect]) -> Vec<String> {
    let reports = effects.iter().filter_map(|effect| match effect {
        Effect::Send(report) => Some(variant(report)),
        _ => None,
    });
    reports.collect()
}

fn welcome(cluster: &str) -> Welcome {
    Welcome {
        cluster: cluster.to_owned(),
        cluster_cidr: "10.244.0.0/16".to_owned(),
        servers: vec!["b:1".to_owned(), "a:1".to_owned()],
        messages: vec![STATIC_PODS.to_owned()],
        roots: String::new(),
    }
}

fn update(generation: u64, objects: &[Object]) -> Event {
    Event::Message(Box::new(ToAgent::Desired(AssignmentUpdate {
        generation: Revision(generation),
        whole: true,
        more: false,
        upserts: objects.to_vec(),
        deletes: vec![],
    })))
}

fn object(api_version: &str, kind: &str, name: &str, spec: Value) -> Object {
    let mut metadata = json!({ "name": name, "uid": name });
    if kind != "Node" {
        metadata["namespace"] = "default".into();
    }
    let value =
        json!({ "apiVersion": api_version, "kind": kind, "metadata": metadata, "spec": spec });
    Object::from_value(&value).unwrap()
}

fn node() -> Object {
    object("v1", "Node", "n1", json!({ "podCIDR": "10.244.1.0/24" }))
}

fn pod() -> Object {
    object("v1", "Pod", "web", json!({ "containers": [{ "name": "c", "image": "web:1" }] }))
}

fn running(pod: &Object) -> Event {
    let status = Box::new(PodStatus { phase: Some("Running".into()), ..PodStatus::default() });
    let (key, uid) = (pod.key().clone(), pod.uid().to_owned());
    Event::PodStatus(ObservedPod { key, uid, status, gone: false })
}

fn programmed(generation: u64) -> Event {
    let status = ProxyStatus { programmed: Some(Revision(generation)), ..ProxyStatus::default() };
    Event::Proxy { status, repaired: vec![] }
}

#[test]
fn first_update_syncs_volumes_then_network_then_pods_then_rules() {
    let mut manager = manager();
    open_session(&mut manager, "one");
    assert_eq!(
        names(&run(&mut manager, update(5, &[node(), pod()]))),
        "Save SyncVolumes PublishDesiredState CreateNetwork SetSearchPaths ConfigurePods \
         StartProxy SyncIngress SetSearchPaths SyncPods ProgramNetwork"
    );
    assert!(!names(&run(&mut manager, update(6, &[node()]))).contains("CreateNetwork"));
}

#[test]
fn failed_network_is_retried_with_the_next_update() {
    let mut manager = connected(&[]);
    manager.apply(update(6, &[node()]), NOW);
    manager.apply(Event::VolumesSynced(vec![]), NOW);
    let effects = manager.apply(Event::NetworkFailed, NOW);
    assert_eq!(names(&effects), "SyncIngress SetSearchPaths SyncPods");
    assert!(names(&run(&mut manager, update(7, &[node()]))).contains("StartProxy"));
}

/// What the effects tell the pods about waiting for policies, up to the next set of pods.
fn policy_waits(effects: &[Effect]) -> Vec<bool> {
    let before_pods = effects.iter().take_while(|effect| !matches!(effect, Effect::SyncPods(_)));
    let waits = before_pods.filter_map(|effect| match effect {
        Effect::ConfigurePods(settings) => Some(settings.awaits_policies),
        _ => None,
    });
    waits.collect()
}

fn policy() -> Object {
    object("networking.k8s.io/v1", "NetworkPolicy", "p", json!({"podSelector": {}}))
}

#[test]
fn pods_wait_only_for_the_rules_of_the_first_policy() {
    let (mut manager, objects) = (connected(&[node()]), [node(), pod(), policy()]);
    assert_eq!(policy_waits(&run(&mut manager, update(6, &objects))), [true]);
    assert!(policy_waits(&run(&mut manager, programmed(5))).is_empty());
    assert_eq!(policy_waits(&run(&mut manager, programmed(6))), [false]);
    assert!(policy_waits(&run(&mut manager, update(7, &objects))).is_empty());
}

#[test]
fn pods_wait_for_the_rules_of_a_policy_that_came_before_the_network() {
    let mut manager = connected(&[pod(), policy()]);
    assert_eq!(policy_waits(&run(&mut manager, update(6, &[node(), pod(), policy()]))), [true]);
    assert_eq!(policy_waits(&run(&mut manager, programmed(6))), [false]);
}

#[test]
fn older_generation_is_rejected() {
    let mut manager = connected(&[node()]);
    assert_eq!(names(&run(&mut manager, update(4, &[]))), "RejectUpdate");
    assert_eq!(manager.hello(NOW).generation, Revision(5));
}

#[test]
fn only_service_changes_may_be_saved_late() {
    let service = object("v1", "Service", "web", json!({}));
    let mut manager = connected(&[node()]);
    let effects = run(&mut manager, update(6, &[node(), service.clone()]));
    assert!(matches!(effects[0], Effect::Save { only_services: true }));
    let effects = run(&mut manager, update(7, &[node(), service, pod()]));
    assert!(matches!(effects[0], Effect::Save { only_services: false }));
}

#[test]
fn cached_state_runs_without_a_session() {
    let objects = connected(&[node(), pod()]).desired().objects.clone();
    let cached = DesiredState::new(Revision(5), Some(welcome("one")), objects);
    let effects = run(&mut manager(), Event::CacheLoaded(Box::new(cached)));
    assert!(matches!(&effects[0], Effect::SetServers(servers) if servers == &["a:1", "b:1"]));
    assert!(names(&effects).ends_with("SyncPods ProgramNetwork"));
}

#[test]
fn changes_without_a_session_are_sent_after_the_reconnect() {
    let mut manager = connected(&[node(), pod()]);
    run(&mut manager, Event::SessionClosed);
    for event in [running(&pod()), programmed(5), Event::Volumes(vec!["data".to_owned()])] {
        assert!(sent(&run(&mut manager, event)).is_empty());
    }
    let effects = run(&mut manager, Event::SessionOpened);
    assert_eq!(sent(&effects), ["Node", "Pods", "Programmed"]);
    let Effect::Send(ToServer::Node(status)) = &effects[0] else { panic!("{effects:?}") };
    assert_eq!(status.volumes_in_use, Some(vec!["data".to_owned()]));
}

#[test]
fn dropped_report_resends_everything_once_the_queue_is_empty() {
    let mut manager = connected(&[node(), pod()]);
    run(&mut manager, running(&pod()));
    run(&mut manager, Event::SendFailed(Box::new(ToServer::Pods(vec![]))));
    assert!(run(&mut manager, Event::Flush { is_queue_empty: false }).is_empty());
    assert_eq!(sent(&run(&mut manager, FLUSH)), ["Node", "Pods"]);
    assert!(run(&mut manager, FLUSH).is_empty());
}

#[test]
fn survivors_are_sent_once_per_session_unless_dropped() {
    let mut manager = connected(&[node(), pod()]);
    run(&mut manager, Event::SessionClosed);
    open_session(&mut manager, "two");
    assert!(run(&mut manager, FLUSH).is_empty(), "the pod has not been inspected");
    run(&mut manager, running(&pod()));
    assert_eq!(sent(&run(&mut manager, FLUSH)), ["Survivors"]);
    assert!(run(&mut manager, FLUSH).is_empty());
    run(&mut manager, Event::SendFailed(Box::new(ToServer::Survivors(vec![]))));
    assert_eq!(sent(&run(&mut manager, FLUSH)), ["Survivors"]);
    run(&mut manager, Event::SessionClosed);
    open_session(&mut manager, "two");
    assert_eq!(sent(&run(&mut manager, FLUSH)), ["Survivors"]);
}

#[test]
fn new_cluster_gets_all_pods_but_no_generation_of_the_old_one() {
    let mut manager = connected(&[node(), pod()]);
    run(&mut manager, running(&pod()));
    run(&mut manager, Event::SessionClosed);
    open_session(&mut manager, "two");
    assert!(run(&mut manager, programmed(5)).is_empty());
    run(&mut manager, update(2, &[node(), pod()]));
    assert_eq!(sent(&run(&mut manager, FLUSH)), ["Node", "Pods"]);
    assert_eq!(sent(&run(&mut manager, programmed(2))), ["Programmed"]);
}

#[test]
fn static_pods_are_not_synced_before_the_first_update() {
    let own = static_pod::of_file(pod().value(), &NodeName::new("n1")).unwrap();
    assert!(run(&mut manager(), Event::StaticPods(vec![own.clone()])).is_empty());
    let effects = run(&mut connected(&[node()]), Event::StaticPods(vec![own]));
    assert!(names(&effects).contains("SyncPods"));
    assert_eq!(sent(&effects), ["StaticPods"]);
}

#[test]
fn static_pod_is_reported_under_the_uid_of_its_mirror_pod() {
    let own = static_pod::of_file(pod().value(), &NodeName::new("n1")).unwrap();
    let mut manager = connected(&[node()]);
    run(&mut manager, Event::StaticPods(vec![own.clone()]));
    assert!(sent(&run(&mut manager, running(&own))).is_empty());
    let mut mirror = own.value();
    mirror["metadata"]["uid"] = "mirror".into();
    mirror["metadata"]["annotations"][kinds::MIRROR] = own.uid().into();
    let effects = run(&mut manager, update(6, &[node(), Object::from_value(&mirror).unwrap()]));
    assert_eq!(sent(&effects), ["Pods"]);
    let last = effects.last();
    assert!(matches!(last, Some(Effect::Send(ToServer::Pods(pods))) if pods[0].uid == "mirror"));
}

#[test]
fn repeated_observations_are_reported_once() {
    let mut manager = connected(&[node()]);
    let status = ProxyStatus { repairs: 1, ..ProxyStatus::default() };
    for (event, report) in [
        (Event::Images(vec![ContainerImage::default()]), "Node"),
        (Event::Volumes(vec!["data".to_owned()]), "Node"),
        (Event::Proxy { status, repaired: vec!["a rule".to_owned()] }, "Events"),
    ] {
        assert_eq!(sent(&run(&mut manager, event.clone())), [report]);
        assert!(run(&mut manager, event).is_empty());
    }
}

#[test]
fn conditions_retain_their_transition_time_until_they_change() {
    let mut manager = manager();
    let (first, second) = (NOW.plus_seconds(10), NOW.plus_seconds(20));
    for now in [first, second] {
        manager.apply(Event::Pressure([Condition::ALL[0]].into()), now);
    }
    manager.apply(Event::ShuttingDown, second);
    let conditions = manager.hello(second).status.conditions.unwrap();
    assert_eq!(conditions[0], Condition::ALL[0].of_node(true, first));
    assert_eq!(conditions[1], Condition::ALL[1].of_node(false, NOW));
    assert!(conditions.iter().any(|ready| ready.type_ == "Ready" && ready.status == "False"));
}

#[test]
fn hello_has_the_pod_range_after_the_node_is_deleted() {
    let mut manager = connected(&[node()]);
    run(&mut manager, update(6, &[]));
    assert_eq!(manager.hello(NOW).pod_range, "10.244.1.0/24");
}
