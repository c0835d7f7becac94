//! Tests the nodes of servers: clients of Kubernetes see them, and they never get pods.

use k8s_openapi::api::core::v1::{Node, NodeSystemInfo, Pod, ResourceQuota};
use model::{NodeName, Object, session::ToServer};
use serde_json::{Value, json};

use super::world::{World, deployment, pod};
use crate::cluster::{
    agent_reports,
    assign::objects_for,
    mirror_pod::{PARTS, mirror},
    server_node::{ServerMachine, delete_server_node, heard, hide_former, show},
};

const SERVER: u64 = 7;

fn machine(name: &str, id: &str) -> ServerMachine {
    ServerMachine {
        node: NodeName::new(name),
        ip: "10.0.0.1".to_owned(),
        port: 6443,
        info: NodeSystemInfo { machine_id: id.to_owned(), ..NodeSystemInfo::default() },
        cpu_milli: 4000,
        memory_bytes: 8 << 30,
    }
}

impl World {
    /// Adds the node of a server, and checks that a second call changes nothing.
    fn server(&mut self, name: &str) {
        let machine = machine(name, "m");
        let commands = show(self.view(), SERVER, &machine, &[SERVER], self.now).unwrap();
        self.done(commands);
        self.settle();
        let again = show(self.view(), SERVER, &machine, &[SERVER], self.now).unwrap();
        assert_eq!(again, [], "a server writes its node once");
        assert_eq!(self.full_pass(), Vec::<String>::new());
    }

    /// The first report of an agent.
    fn agent(&mut self, name: &str) {
        let room = delete_server_node(self.view(), &NodeName::new(name));
        self.done(room.into_iter().collect());
        self.node(name, "4", "8Gi");
        self.settle();
    }

    fn label(&self, node: &str, name: &str) -> Option<String> {
        self.get::<Node>(node).metadata.labels.as_ref()?.get(name).cloned()
    }
}

fn everywhere() -> Value {
    let mut value = deployment("log", 1, "log:1", json!({}));
    value["kind"] = "DaemonSet".into();
    value["spec"].as_object_mut().unwrap().remove("replicas");
    value["spec"]["template"]["spec"]["tolerations"] = json!([{ "operator": "Exists" }]);
    value
}

/// A pod must not wait forever on a node without an agent, even if the node's taints were removed
/// and the pod tolerates everything.
#[test]
fn server_without_an_agent_is_a_node_that_runs_no_pods() {
    let mut world = World::new();
    world.server("s1");
    let hard = ["control-plane", "master"];
    let hard = hard.map(|role| format!("node-role.kubernetes.io/{role}:NoSchedule"));
    assert_eq!(world.taints("s1"), hard);
    assert_eq!(world.label("s1", "node-role.kubernetes.io/control-plane").as_deref(), Some(""));
    let range = world.get::<Node>("s1").spec.as_ref().unwrap().pod_cidr.clone();
    assert_eq!(range.as_deref(), Some("10.0.0.1/32"), "it takes no range from nodes with pods");
    world.edit::<Node>("s1", |node| node["spec"]["taints"] = json!([]));
    world.put(everywhere());
    world.put(pod("web", "1", json!({ "tolerations": [{ "operator": "Exists" }] })));
    world.roll();
    assert_eq!(world.taints("s1"), Vec::<String>::new(), "whoever took them away was heard");
    assert_eq!(world.bound(), []);
    world.agent("n1");
    world.roll();
    let nodes: Vec<_> = world.all::<Pod>().iter().map(|(_, p)| p.spec.clone().unwrap()).collect();
    assert_eq!(nodes.len(), 2);
    assert!(nodes.iter().all(|spec| spec.node_name.as_deref() == Some("n1")), "{nodes:?}");
    assert_eq!(world.view().agent_nodes().count(), 1);
}

/// With an agent, the machine of a server is an ordinary node, with the role and a range for pods.
#[test]
fn a_server_with_an_agent_is_one_node() {
    let mut world = World::new();
    world.server("s1");
    world.agent("s1");
    world.server("s1");
    let range = world.get::<Node>("s1").spec.as_ref().unwrap().pod_cidr.clone();
    assert!(range.is_some_and(|range| range.ends_with("/24")));
    let soft = ["control-plane", "master"];
    let soft = soft.map(|role| format!("node-role.kubernetes.io/{role}:PreferNoSchedule"));
    assert_eq!(world.taints("s1"), soft, "there for tutorials, and keeps nobody away");
    world.agent("n2");
    assert_eq!(world.taints("s1"), Vec::<String>::new(), "beside others they would");
    assert_eq!(world.label("s1", "node-role.kubernetes.io/control-plane").as_deref(), Some(""));
    assert_eq!(world.full_pass(), Vec::<String>::new());
}

/// The node of a removed server is deleted; if an agent runs there, the node only loses the role.
#[test]
fn removed_server_loses_its_node_or_its_control_plane_role() {
    let mut world = World::new();
    world.server("s1");
    assert_eq!(hide_former(world.view(), &[SERVER]), []);
    assert_eq!(hide_former(world.view(), &[]), [], "no members: the log does not know yet");
    world.done(hide_former(world.view(), &[SERVER + 1]));
    assert_eq!(world.all::<Node>().len(), 0);
    world.agent("s1");
    world.server("s1");
    world.done(hide_former(world.view(), &[SERVER + 1]));
    assert_eq!(world.label("s1", "node-role.kubernetes.io/control-plane"), None);
    assert_eq!(hide_former(world.view(), &[SERVER + 1]), []);
}

/// Many machines are called `debian`: a server does not take the node of another machine.
#[test]
fn server_does_not_take_the_node_name_of_another_machine() {
    let mut world = World::new();
    world.done(show(world.view(), SERVER, &machine("debian", "a"), &[SERVER], world.now).unwrap());
    let taken = show(world.view(), 8, &machine("debian", "b"), &[8], world.now).unwrap_err();
    assert!(taken.to_string().contains("node name debian is in use by another host"), "{taken}");
    let both = [SERVER, 8];
    let beside = show(world.view(), 8, &machine("debian", "a"), &both, world.now).unwrap();
    assert_eq!(beside, [], "two servers of one machine are one node");
}

/// Server liveness comes from Raft. The node of a server that is unreachable for too long is not
/// ready.
#[test]
fn unreachable_server_node_is_not_ready() {
    let mut world = World::new();
    world.server("s1");
    let status = |world: &World| {
        let conditions = world.get::<Node>("s1").status.clone().unwrap().conditions.unwrap();
        conditions.into_iter().find(|c| c.type_ == "Ready").unwrap().status
    };
    for (silent, expect) in [(40, "True"), (51, "Unknown"), (0, "True")] {
        world.wait(60);
        let silence = [(SERVER, std::time::Duration::from_secs(silent))].into();
        world.last_contacts = heard(world.view(), 1, &silence, world.now);
        world.settle();
        assert_eq!(status(&world), expect, "silent for {silent} s");
    }
    assert_eq!(heard(world.view(), SERVER, &[].into(), world.now).len(), 1, "the leader itself");
}

/// The pods of `kube-system`, each with its readiness.
fn parts(world: &World) -> Vec<String> {
    let pods = world.view().list::<Pod>(Some("kube-system"));
    let line = |(object, pod): (&Object, &Pod)| {
        format!("{} {}", object.key().name, controller_core::pods::is_ready(pod))
    };
    pods.map(line).collect()
}

impl World {
    /// Runs the leader's steps until all component pods exist.
    fn mirror(&mut self, answering: &[u64]) {
        let answering = answering.iter().copied().collect();
        for _ in 0..3 {
            let commands = mirror(self.view(), &answering, self.now);
            self.done(commands);
            self.settle();
        }
        assert_eq!(mirror(self.view(), &answering, self.now), [], "it settles");
        assert_eq!(self.full_pass(), Vec::<String>::new());
    }
}

/// The `kube-system` pods that tutorials expect exist, and are ready only if their component
/// responds.
#[test]
fn system_components_are_shown_as_pods_in_kube_system() {
    let mut world = World::new();
    world.server("s1");
    world.agent("n1");
    world.mirror(&[SERVER]);
    let all = [
        "coredns-n1 true",
        "etcd-s1 true",
        "kube-apiserver-s1 true",
        "kube-controller-manager-s1 true",
        "kube-proxy-n1 true",
        "kube-scheduler-s1 true",
    ];
    assert_eq!(parts(&world), all);
    world.mirror(&[]);
    assert_eq!(parts(&world).iter().filter(|line| line.ends_with("true")).count(), 2);
    world.mirror(&[SERVER]);
    assert_eq!(parts(&world), all);
    world.delete::<Pod>("kube-system", "etcd-s1");
    assert_eq!(parts(&world).len(), 5, "nothing holds it back");
    world.mirror(&[SERVER]);
    assert_eq!(parts(&world), all, "it shows what runs, so it comes back");
    world.done(hide_former(world.view(), &[SERVER + 1]));
    world.mirror(&[]);
    assert_eq!(parts(&world), ["coredns-n1 true", "kube-proxy-n1 true"]);
}

/// A component pod must not take capacity from other pods, count toward a quota, or reach an agent,
/// which would try to pull its image.
#[test]
fn system_component_pods_use_no_quota_and_are_not_sent_to_agents() {
    let mut world = World::new();
    world.agent("n1");
    world.put(json!({
        "apiVersion": "v1", "kind": "ResourceQuota",
        "metadata": { "name": "none", "namespace": "kube-system" },
        "spec": { "hard": { "pods": "0" } },
    }));
    world.mirror(&[]);
    assert_eq!(parts(&world).len(), 2);
    let quota = world.view().get::<ResourceQuota>("kube-system", "none").unwrap();
    let used = quota.status.as_ref().unwrap().used.clone().unwrap();
    assert_eq!(used["pods"].0, "0");
    let sent = objects_for(world.view(), &NodeName::new("n1"));
    assert!(sent.keys().all(|key| !key.is::<Pod>()), "{sent:?}");
}

/// A static pod in `kube-system` is a workload of its node: component pods do not replace its
/// mirror pod, and its node does not remove them.
#[test]
fn static_pods_coexist_with_system_component_pods() {
    let mut world = World::new();
    world.agent("n1");
    world.mirror(&[]);
    let parts_alone = parts(&world);
    let pod = json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {
            "name": "proxy-n1", "namespace": "kube-system", "uid": "1",
            "annotations": { "kubernetes.io/config.hash": "1" },
        },
        "spec": { "nodeName": "n1", "containers": [{ "name": "c", "image": "c:1" }] },
    });
    let node = NodeName::new("n1");
    let message = ToServer::StaticPods(vec![Object::from_value(&pod).unwrap()]);
    let command = agent_reports::command(world.view(), &node, message);
    world.done(command.into_iter().collect());
    world.settle();
    world.mirror(&[]);
    assert_eq!(parts(&world).len(), parts_alone.len() + 1);
    let sent = objects_for(world.view(), &node);
    let pods = sent.keys().filter(|key| key.is::<Pod>());
    assert_eq!(pods.map(|key| key.name.as_str()).collect::<Vec<_>>(), ["proxy-n1"]);
    let none = agent_reports::command(world.view(), &node, ToServer::StaticPods(Vec::new()));
    world.done(none.into_iter().collect());
    world.settle();
    assert_eq!(parts(&world), parts_alone);
}

#[test]
fn system_component_names_match_the_list_in_kinds() {
    assert!(PARTS.iter().map(|part| part.name).eq(kinds::PARTS));
}
