//! The guarantees of `apply`: a command is applied atomically, with the same result on every
//! replica, and is rejected with a reason, never with a panic.

mod draft;

use k8s_openapi::api::core::v1::{Node, Pod, PodStatus, Service};
use model::{
    CommitId, CommitName, Key, NodeName, Object, RequestId, Revision, Timestamp,
    session::ObservedPod,
};
use proptest::prelude::*;
use serde_json::{Value, json};

use super::*;

const AT: Timestamp = Timestamp(1_790_000_000_000);

fn object(value: Value) -> Object {
    let admitted = kinds::admit(value, kinds::Strictness::Strict);
    admitted.unwrap_or_else(|errors| panic!("{errors:?}")).object
}

fn config_map(name: &str, text: &str) -> Object {
    object(json!({
        "apiVersion": "v1", "kind": "ConfigMap",
        "metadata": { "name": name, "namespace": "shop" }, "data": { "text": text },
    }))
}

fn service(name: &str, extra: Value) -> Object {
    let mut spec = json!({ "selector": { "app": name }, "ports": [{ "port": 80 }] });
    spec.as_object_mut().unwrap().extend(extra.as_object().unwrap().clone());
    object(json!({
        "apiVersion": "v1", "kind": "Service",
        "metadata": { "name": name, "namespace": "shop" }, "spec": spec,
    }))
}

fn pod(name: &str) -> Object {
    object(json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": { "name": name, "namespace": "shop" },
        "spec": { "containers": [{ "name": "main", "image": "web:1" }] },
    }))
}

/// A State with its address ranges, and a counter for request ids.
struct Bench {
    state: State,
    requests: u128,
}

impl Bench {
    fn new() -> Self {
        let mut bench = Self { state: State::default(), requests: 0 };
        bench.done(Command::Configure(ClusterConfig::with_id("test")));
        bench
    }

    fn run(&mut self, command: Command) -> Outcome {
        self.requests += 1;
        let id = RequestId(self.requests);
        // An entry's effect on State never depends on where its objects are merged.
        let mut other = self.state.clone();
        let merged = Draft::new(vec![command.clone()]).entry(other.view(), id, AT, LOG_VERSION);
        let same = other.apply(merged).remove(0);
        let outcome = self.state.apply(Entry::new(id, AT, vec![command])).remove(0);
        assert_eq!(same, outcome);
        assert_eq!(other.view().digest(), self.state.view().digest());
        assert_eq!(check(self.state.view()), vec![]);
        outcome
    }

    fn done(&mut self, command: Command) {
        let outcome = self.run(command);
        assert!(matches!(outcome, Outcome::Done(_)), "{outcome:?}");
    }

    fn refused(&mut self, command: Command) -> String {
        let before = (self.state.view().digest(), self.state.view().revision());
        match self.run(command) {
            Outcome::Refused(refusal) => {
                let after = (self.state.view().digest(), self.state.view().revision());
                assert_eq!(before, after, "a refused command left something behind");
                refusal.to_string()
            }
            Outcome::Done(_) => panic!("was not refused"),
        }
    }

    fn put(&mut self, object: &Object) {
        self.done(write(vec![put(object, Expect::Any)]));
    }

    fn stored(&self, key: &Key) -> &Object {
        self.state.view().object(key).unwrap()
    }

    fn node(&mut self, name: &str) {
        self.done(Command::ObserveNode {
            node: NodeName::new(name),
            labels: [("kubernetes.io/hostname".to_owned(), name.to_owned())].into(),
            pod_range: String::new(),
            status: json!({ "conditions": [{ "type": "Ready", "status": "True" }] }),
            merged: None,
        });
    }

    fn bound_pod(&mut self, name: &str) -> (Key, String) {
        self.put(&pod(name));
        let key = Key::of::<Pod>("shop", name);
        let uid = self.stored(&key).uid().to_owned();
        let (pod, node) = (key.clone(), NodeName::new("n1"));
        self.done(Command::Bind { pod, uid: uid.clone(), node });
        (key, uid)
    }

    fn observe(&mut self, key: &Key, uid: &str, phase: &str, gone: bool) {
        let status = Box::new(PodStatus { phase: Some(phase.into()), ..Default::default() });
        let seen = ObservedPod { key: key.clone(), uid: uid.into(), status, gone };
        let pods = vec![seen.into()];
        self.done(Command::Observe { node: NodeName::new("n1"), pods });
    }

    fn phase(&self, key: &Key) -> String {
        self.stored(key).value()["status"]["phase"].as_str().unwrap_or_default().to_owned()
    }
}

fn put(object: &Object, expect: Expect) -> Op {
    Op::Put { object: object.clone(), expect, part: Part::Main }
}

fn write(ops: Vec<Op>) -> Command {
    Command::Write(ops)
}

fn delete(key: &Key, grace_seconds: Option<i64>) -> Command {
    write(vec![Op::Delete { key: key.clone(), uid: String::new(), grace_seconds }])
}

#[test]
fn write_is_atomic() {
    let mut bench = Bench::new();
    bench.put(&config_map("a", "1"));
    let ops =
        vec![put(&config_map("b", "1"), Expect::Any), put(&config_map("a", "2"), Expect::Absent)];
    assert_eq!(bench.refused(write(ops)), "ConfigMap shop/a already exists");
    assert!(bench.state.view().object(config_map("b", "").key()).is_none());
}

#[test]
fn each_change_gets_a_new_revision_and_a_no_op_write_does_not() {
    let mut bench = Bench::new();
    bench.done(write(vec![
        put(&config_map("a", "1"), Expect::Any),
        put(&config_map("b", "1"), Expect::Any),
    ]));
    let revision = bench.state.view().revision();
    let (a, b) = (config_map("a", "").key().clone(), config_map("b", "").key().clone());
    assert!(bench.stored(&a).revision() < bench.stored(&b).revision());
    assert_eq!(bench.stored(&b).revision(), revision);
    bench.put(&config_map("b", "1"));
    assert_eq!(bench.state.view().revision(), revision);
    bench.put(&config_map("b", "2"));
    assert_eq!(bench.state.view().revision(), revision.next());
}

#[test]
fn write_with_a_stale_resource_version_is_rejected() {
    let mut bench = Bench::new();
    bench.put(&config_map("a", "1"));
    let seen = bench.state.view().revision();
    bench.put(&config_map("a", "2"));
    let late = write(vec![put(&config_map("a", "3"), Expect::At(seen))]);
    assert!(bench.refused(late).contains("the object has been modified"));
}

#[test]
fn whole_object_put_equals_a_merge_and_requires_the_current_revision() {
    let wanted = service("web", json!({ "sessionAffinity": "ClientIP" }));
    let stored = |part| {
        let mut bench = Bench::new();
        bench.put(&service("web", json!({})));
        let live = bench.stored(wanted.key()).clone();
        let object = match part {
            Part::Whole => kinds::update(&live, &wanted).unwrap(),
            _ => wanted.clone(),
        };
        let op = |expect| write(vec![Op::Put { object: object.clone(), expect, part }]);
        bench.done(op(Expect::At(live.revision())));
        if part == Part::Whole {
            let refused = bench.refused(op(Expect::At(live.revision())));
            assert!(refused.contains("the object has been modified"), "{refused}");
            let refused = bench.refused(op(Expect::Any));
            assert_eq!(
                refused,
                "Service shop/web: a whole-object write must specify the revision it is based on"
            );
        }
        bench.stored(wanted.key()).clone()
    };
    assert_eq!(stored(Part::Whole), stored(Part::Main));
}

#[test]
fn retried_entry_returns_the_same_result_without_reapplying() {
    let mut state = State::default();
    let commands = || vec![write(vec![put(&config_map("a", "1"), Expect::Absent)])];
    let first = state.apply(Entry::new(RequestId(7), AT, commands()));
    let revision = state.view().revision();
    let again = state.apply(Entry::new(RequestId(7), AT, commands()));
    assert_eq!((first, revision), (again, state.view().revision()));
}

#[test]
fn an_entry_of_a_later_version_is_refused() {
    let mut entry = Entry::new(RequestId(1), AT, vec![]);
    entry.version = LOG_VERSION + 1;
    let outcome = State::default().apply(entry).remove(0);
    let Outcome::Refused(refusal) = outcome else { panic!("applied") };
    assert!(refusal.to_string().contains("upgrade this server"));
}

#[test]
fn cluster_ip_and_node_port_are_stable_and_exclusive() {
    let mut bench = Bench::new();
    bench.put(&service("web", json!({ "type": "NodePort" })));
    let key = Key::of::<Service>("shop", "web");
    let spec = bench.stored(&key).value()["spec"].clone();
    let (ip, port) = (spec["clusterIP"].clone(), spec["ports"][0]["nodePort"].clone());
    assert!(ip.as_str().unwrap().starts_with("10."), "{ip}");
    assert!((30000..=32767).contains(&port.as_u64().unwrap()), "{port}");

    bench.put(&service("web", json!({ "type": "NodePort", "sessionAffinity": "ClientIP" })));
    let spec = &bench.stored(&key).value()["spec"];
    assert_eq!((&spec["clusterIP"], &spec["ports"][0]["nodePort"]), (&ip, &port));

    let thief = write(vec![put(&service("thief", json!({ "clusterIP": ip })), Expect::Any)]);
    assert!(bench.refused(thief).contains("already allocated to Service shop/web"));
    let ports = json!({ "type": "NodePort", "ports": [{ "port": 80, "nodePort": port }] });
    let thief = write(vec![put(&service("thief", ports), Expect::Any)]);
    assert!(bench.refused(thief).contains("provided port is already allocated"));
}

fn with_ipv6() -> ClusterConfig {
    let ipv6 = Ipv6Ranges {
        services: "fd00:10:96::/112".parse().unwrap(),
        pods: "fd00:10:244::/64".parse().unwrap(),
    };
    ClusterConfig { ipv6: Some(ipv6), ..ClusterConfig::with_id("test") }
}

/// The families and the numbers of addresses as Kubernetes gives them.
#[test]
fn service_gets_one_cluster_ip_per_ip_family() {
    let mut bench = Bench::new();
    let required = |extra: Value| {
        let mut spec = json!({ "ipFamilyPolicy": "RequireDualStack" });
        spec.as_object_mut().unwrap().extend(extra.as_object().unwrap().clone());
        write(vec![put(&service("web", spec), Expect::Any)])
    };
    expect_test::expect![[r#"
        spec.ipFamilyPolicy: Invalid value: "RequireDualStack": this cluster is not configured for dual-stack services"#]]
    .assert_eq(&bench.refused(required(json!({}))));

    bench.put(&service("old", json!({ "ipFamilyPolicy": "PreferDualStack" })));
    bench.done(Command::Configure(with_ipv6()));
    for (name, extra) in [
        ("single", json!({})),
        ("six", json!({ "ipFamilies": ["IPv6"] })),
        ("both", json!({ "ipFamilyPolicy": "PreferDualStack" })),
        ("six-first", json!({ "ipFamilyPolicy": "RequireDualStack", "ipFamilies": ["IPv6"] })),
        (
            "fixed",
            json!({
                "ipFamilyPolicy": "RequireDualStack", "clusterIP": "fd00:10:96::7",
                "clusterIPs": ["fd00:10:96::7", "10.96.0.7"],
            }),
        ),
        ("headless", json!({ "ipFamilyPolicy": "PreferDualStack", "clusterIP": "None" })),
    ] {
        bench.put(&service(name, extra));
    }
    let all = bench.state.view().list::<Service>(None).map(|(object, service)| {
        let spec = service.spec.clone().unwrap();
        let (families, ips) = (spec.ip_families.unwrap(), spec.cluster_ips.unwrap());
        assert_eq!(Some(&ips[0]), spec.cluster_ip.as_ref());
        format!("{} {} {}", object.key().name, families.join(","), ips.join(","))
    });
    expect_test::expect![[r#"
        both IPv4,IPv6 10.100.144.112,fd00:10:96::49f1
        fixed IPv6,IPv4 fd00:10:96::7,10.96.0.7
        headless IPv4,IPv6 None
        old IPv4 10.96.127.178
        single IPv4 10.96.99.113
        six IPv6 fd00:10:96::426e
        six-first IPv6,IPv4 fd00:10:96::87c4,10.98.184.53"#]]
    .assert_eq(&all.collect::<Vec<_>>().join("\n"));
    // The live object matches what its author wrote, although the cluster added to it.
    let key = Key::of::<Service>("shop", "both");
    let wanted = json!({ "ipFamilyPolicy": "PreferDualStack", "ipFamilies": ["IPv4"] });
    let same = bench.state.view().kinds().adopt(bench.stored(&key), &service("both", wanted));
    let same = same.unwrap().value()["spec"].clone();
    let live = bench.stored(&key).value()["spec"].clone();
    assert_eq!(
        [&same["ipFamilies"], &same["clusterIPs"]],
        [&live["ipFamilies"], &live["clusterIPs"]]
    );
    let taken = json!({ "ipFamilies": ["IPv6"], "clusterIP": "fd00:10:96::7" });
    let taken = write(vec![put(&service("thief", taken), Expect::Any)]);
    assert!(bench.refused(taken).contains("already allocated to Service shop/fixed"));

    // The policy alone releases or requests the second address.
    bench.put(&service("both", json!({ "ipFamilyPolicy": "SingleStack" })));
    bench.put(&service("old", json!({ "ipFamilyPolicy": "RequireDualStack" })));
    let count = |name| {
        let spec = bench.stored(&Key::of::<Service>("shop", name)).value()["spec"].clone();
        (spec["clusterIPs"].as_array().unwrap().len(), spec["ipFamilies"].as_array().unwrap().len())
    };
    assert_eq!((count("both"), count("old")), ((1, 1), (2, 2)));
}

/// Stored logs have such Services, so they get what they always got.
#[test]
fn a_cluster_without_ipv6_ignores_families() {
    let mut bench = Bench::new();
    for (name, extra) in [
        ("both", json!({ "ipFamilyPolicy": "PreferDualStack", "ipFamilies": ["IPv4", "IPv6"] })),
        ("six", json!({ "ipFamilies": ["IPv6"] })),
        (
            "headless",
            json!({ "ipFamilyPolicy": "RequireDualStack", "ipFamilies": ["IPv6"], "clusterIP": "None" }),
        ),
    ] {
        bench.put(&service(name, extra.clone()));
        let spec = bench.stored(&Key::of::<Service>("shop", name)).value()["spec"].clone();
        assert_eq!(spec["ipFamilies"], extra["ipFamilies"], "{name}");
        let ips = spec["clusterIPs"].as_array().unwrap();
        assert!(ips.len() == 1 && !ips[0].as_str().unwrap().contains(':'), "{name}: {ips:?}");
    }
}

/// Existing nodes get the second range when the cluster does.
#[test]
fn ipv6_ranges_can_be_added_to_a_cluster_only_once() {
    let mut bench = Bench::new();
    bench.node("n1");
    let other = ClusterConfig { node_port_min: 31000, ..with_ipv6() };
    assert!(bench.refused(Command::Configure(other)).contains("already configured"));
    bench.done(Command::Configure(with_ipv6()));
    bench.node("n2");
    let range = |name| bench.stored(&Key::of::<Node>("", name)).value()["spec"]["podCIDRs"].clone();
    assert_eq!(range("n1"), json!(["10.244.0.0/24", "fd00:10:244::af4:0/120"]));
    assert_eq!(range("n2"), json!(["10.244.1.0/24", "fd00:10:244::af4:100/120"]));
    assert!(bench.refused(Command::Configure(with_ipv6())).contains("already configured"));
}

#[test]
fn nodes_get_distinct_pod_cidrs() {
    let mut bench = Bench::new();
    bench.node("n1");
    bench.node("n2");
    let range = |name| bench.state.view().get::<Node>("", name).unwrap().spec.clone().unwrap();
    assert_eq!(range("n1").pod_cidr.as_deref(), Some("10.244.0.0/24"));
    assert_eq!(range("n2").pod_cidr.as_deref(), Some("10.244.1.0/24"));
}

#[test]
fn terminating_pod_is_removed_only_when_its_node_confirms() {
    let mut bench = Bench::new();
    bench.node("n1");
    let (key, uid) = bench.bound_pod("a");
    bench.observe(&key, &uid, "Running", false);
    bench.done(delete(&key, None));
    assert!(bench.stored(&key).is_terminating());
    bench.observe(&key, &uid, "Running", true);
    assert!(bench.state.view().object(&key).is_none());
}

/// A pod with a finalizer stays after its node has ended it, and is deleted with its last
/// finalizer.
#[test]
fn a_pod_with_a_finalizer_outlives_its_containers() {
    let mut bench = Bench::new();
    bench.node("n1");
    let (key, uid) = bench.bound_pod("p");
    let mut value = bench.stored(&key).value();
    value["metadata"]["finalizers"] = json!(["example.com/count"]);
    bench.put(&object(value));
    bench.done(delete(&key, None));
    assert_eq!(bench.stored(&key).meta().generation, Some(2), "a deletion is a change");
    bench.observe(&key, &uid, "Succeeded", true);
    assert!(bench.stored(&key).is_terminating());
    let mut value = bench.stored(&key).value();
    value["metadata"]["finalizers"] = json!([]);
    bench.put(&object(value));
    assert!(bench.state.view().object(&key).is_none());
}

/// The pages of a list need this: later pages have the same objects as the first page, whatever
/// changed since.
#[test]
fn state_at_an_earlier_revision_is_rebuilt_from_history() {
    let mut bench = Bench::new();
    bench.put(&config_map("a", "1"));
    bench.put(&config_map("b", "1"));
    let then = bench.state.view().clone();
    bench.put(&config_map("a", "2"));
    bench.put(&config_map("c", "1"));
    let gone = config_map("b", "1");
    bench.done(delete(gone.key(), None));
    let view = bench.state.view();
    let back = view.at(then.revision()).unwrap();
    assert!(back.objects().eq(then.objects()));
    assert_eq!(back.revision(), then.revision());
    assert!(view.at(view.revision().next()).is_none());
}

#[test]
fn repeated_deletion_can_only_shorten_the_grace_period() {
    let mut bench = Bench::new();
    bench.node("n1");
    let (key, _) = bench.bound_pod("a");
    bench.done(delete(&key, Some(10)));
    let deadline = bench.stored(&key).meta().deletion_timestamp.clone();
    bench.done(delete(&key, Some(20)));
    assert_eq!(bench.stored(&key).meta().deletion_timestamp, deadline);
    bench.done(delete(&key, Some(0)));
    assert!(bench.state.view().object(&key).is_none());
}

#[test]
fn late_reports_are_ignored_and_phases_never_move_back() {
    let mut bench = Bench::new();
    bench.node("n1");
    let (key, uid) = bench.bound_pod("a");
    bench.observe(&key, &uid, "Succeeded", false);
    bench.observe(&key, &uid, "Running", false);
    assert_eq!(bench.phase(&key), "Succeeded");
    bench.observe(&key, "another-uid", "Failed", true);
    assert_eq!(bench.phase(&key), "Succeeded");
    let conditions = bench.stored(&key).value()["status"]["conditions"].clone();
    assert_eq!(conditions[0]["type"], "PodScheduled", "an agent's report took it away");
}

#[test]
fn a_pod_is_bound_once() {
    let mut bench = Bench::new();
    bench.node("n1");
    bench.node("n2");
    let (pod, uid) = bench.bound_pod("a");
    let again = Command::Bind { pod, uid, node: NodeName::new("n2") };
    assert!(bench.refused(again).contains("already bound"));
}

/// A pod must not exist twice, and two pods must not have the same uid.
#[test]
fn surviving_pod_replaces_an_unscheduled_pod() {
    let mut bench = Bench::new();
    bench.node("n1");
    bench.put(&pod("a"));
    bench.put(&pod("other"));
    let key = Key::of::<Pod>("shop", "a");
    let uid = bench.stored(&key).uid().to_owned();
    let survivor = "8f5a5c5e-0d4b-4a55-9f4e-0c8a3f5b1c11";
    let keep = |name: &str, survivor: &str| {
        Command::Keep(Box::new(Keep {
            pod: key.clone(),
            uid: uid.clone(),
            node: NodeName::new("n1"),
            name: name.into(),
            survivor: survivor.to_owned(),
            status: json!({ "phase": "Running", "conditions": [
                { "type": "PodScheduled", "status": "False" }, { "type": "Ready", "status": "True" },
            ] }),
        }))
    };
    assert!(bench.refused(keep("other", survivor)).contains("already exists"));
    for odd in ["no uid", "urn:uuid:8f5a5c5e-0d4b-4a55-9f4e-0c8a3f5b1c11", "../../etc"] {
        assert!(bench.refused(keep("b", odd)).contains("cannot have the uid"));
    }
    bench.done(keep("b", survivor));
    let kept = Key::of::<Pod>("shop", "b");
    assert_eq!(bench.stored(&kept).uid(), survivor);
    assert_eq!(bench.phase(&kept), "Running");
    let value = bench.stored(&kept).value();
    assert_eq!(value["spec"]["nodeName"], "n1");
    let conditions: Vec<_> = value["status"]["conditions"].as_array().unwrap().clone();
    let status_of =
        |kind: &str| conditions.iter().find(|c| c["type"] == kind).unwrap()["status"].clone();
    assert_eq!((status_of("PodScheduled"), status_of("Ready")), ("True".into(), "True".into()));
    assert!(bench.state.view().object(&key).is_none());
    assert!(bench.refused(keep("c", survivor)).contains("not found"));
    bench.observe(&kept, survivor, "Failed", false);
    assert_eq!(bench.phase(&kept), "Failed", "its node speaks for it");
}

/// A node that joins a new cluster keeps the address range of its pods if that range is free.
#[test]
fn new_node_gets_its_requested_pod_cidr_if_free() {
    let mut bench = Bench::new();
    let mut range = |name: &str, wanted: &str| {
        bench.done(Command::ObserveNode {
            node: NodeName::new(name),
            labels: Default::default(),
            pod_range: wanted.into(),
            status: json!({}),
            merged: None,
        });
        let value = bench.stored(&Key::of::<Node>("", name)).value();
        value["spec"]["podCIDR"].as_str().unwrap().to_owned()
    };
    assert_eq!(range("a", "10.244.3.0/24"), "10.244.3.0/24");
    assert_eq!(range("b", "10.244.3.0/24"), "10.244.0.0/24", "it is taken");
    for (name, wanted) in [("c", "10.99.0.0/24"), ("d", "10.244.0.0/16"), ("e", "x"), ("f", "")] {
        let assigned = range(name, wanted);
        assert!(
            assigned.starts_with("10.244.") && assigned.ends_with(".0/24"),
            "{wanted}: {assigned}"
        );
    }
}

#[test]
fn finalizers_block_deletion() {
    let mut bench = Bench::new();
    let mut value = config_map("a", "1").value();
    value["metadata"]["finalizers"] = json!(["example.com/hold"]);
    bench.put(&object(value));
    let key = config_map("a", "").key().clone();
    bench.done(delete(&key, None));
    assert!(bench.stored(&key).is_terminating());
    bench.put(&config_map("a", "1"));
    assert!(bench.state.view().object(&key).is_none());
}

#[test]
fn repeated_event_increments_its_count() {
    let mut bench = Bench::new();
    let event = NewEvent {
        regarding: Key::of::<Pod>("shop", "a"),
        uid: "u".into(),
        warning: true,
        reason: "BackOff".into(),
        message: "Back-off restarting failed container".into(),
        source: "agent".into(),
    };
    for _ in 0..3 {
        bench.done(write(vec![Op::Event(event.clone())]));
    }
    let events: Vec<_> = bench.state.view().objects().collect();
    assert_eq!(events.len(), 1);
    assert_eq!(events[0].value()["count"], 3);
}

fn commit(digit: char) -> CommitId {
    CommitId::parse(&digit.to_string().repeat(40)).unwrap()
}

fn named(digit: char) -> CommitName {
    CommitName::new(MAIN_SOURCE, &commit(digit))
}

fn adopt(id: char, base: Option<char>, upserts: &[Object], part: u32, parts: u32) -> Command {
    let mut record = kinds::Commit::named(commit(id).as_str());
    record.spec.subject = format!("commit {id}");
    let desired = |(i, object): (usize, &Object)| DesiredObject {
        base: None,
        object: object.clone(),
        origin: Origin {
            source: MAIN_SOURCE.into(),
            commit: commit(id),
            file: "apps/web.yaml".into(),
            line: i as u32 + 1,
            made_by: None,
            open: false,
            ended: None,
            digest: "1".into(),
            manifest_hash: Default::default(),
            rollouts: Default::default(),
        },
    };
    Command::Adopt(Box::new(Adopt {
        source: MAIN_SOURCE.into(),
        commit: commit(id),
        base: base.map(commit),
        record: Object::of(&record).unwrap(),
        git_source: None,
        upserts: upserts.iter().enumerate().map(desired).collect(),
        deletes: Vec::new(),
        left: vec![],
        part,
        parts,
        merged: None,
    }))
}

#[test]
fn the_parts_of_a_commit_become_visible_together() {
    let mut bench = Bench::new();
    bench.done(adopt('a', None, &[config_map("one", "1")], 0, 2));
    assert_eq!(bench.state.view().len(), 0);
    bench.done(adopt('a', None, &[config_map("two", "1")], 1, 2));
    let view = bench.state.view();
    assert_eq!(view.head().unwrap().commit, commit('a'));
    assert_eq!(view.len(), 3, "two objects and the commit itself");
    let key = config_map("two", "").key().clone();
    assert_eq!(view.origin(&key).unwrap().file, "apps/web.yaml");
    assert_eq!(bench.stored(&key).annotation("mainstay.io/source"), Some("apps/web.yaml:1"));
}

/// A release with new defaults must not find a change in every manifest.
#[test]
fn manifest_comparison_ignores_changed_defaults() {
    let mut bench = Bench::new();
    bench.done(adopt('a', None, &[config_map("one", "1")], 0, 1));
    let stored = bench.state.view().origin(config_map("one", "").key()).unwrap().clone();
    let origin = |digest: &str, manifest_hash: &str| Origin {
        digest: digest.into(),
        manifest_hash: manifest_hash.into(),
        ..stored.clone()
    };
    let known = origin("old", "1:a");
    assert!(known.has_same_manifest(&origin("new", "1:a")));
    assert!(known.has_same_manifest(&origin("old", "2:b")), "another way to hash manifests");
    assert!(!known.has_same_manifest(&origin("new", "1:b")));
    // State from before the hash was added has only the digest.
    assert!(origin("old", "").has_same_manifest(&origin("old", "1:a")));
    assert!(!origin("old", "").has_same_manifest(&origin("new", "")));
}

/// The replicas of a workload without `spec.replicas` in its file are kept, and only those.
#[test]
fn commit_keeps_live_replicas_when_the_manifest_omits_them() {
    let mut bench = Bench::new();
    let web = |replicas: u32, image: &str| {
        Object::from_value(&json!({
            "apiVersion": "apps/v1", "kind": "ReplicaSet",
            "metadata": { "name": "web", "namespace": "shop" },
            "spec": {
                "replicas": replicas, "selector": { "matchLabels": { "app": "web" } },
                "template": {
                    "metadata": { "labels": { "app": "web" } },
                    "spec": { "containers": [{ "name": "web", "image": image }] },
                },
            },
        }))
        .unwrap()
    };
    let opened = |command: Command, open: bool| {
        let Command::Adopt(mut adopt) = command else { return command };
        adopt.upserts.iter_mut().for_each(|desired| desired.origin.open = open);
        Command::Adopt(adopt)
    };
    let key = web(1, "").key().clone();
    let replicas = |bench: &Bench| bench.stored(&key).value()["spec"]["replicas"].clone();
    bench.done(opened(adopt('a', None, &[web(1, "web:1")], 0, 1), true));
    assert_eq!(replicas(&bench), 1);
    bench.put(&web(5, "web:1"));
    bench.done(opened(adopt('b', Some('a'), &[web(1, "web:2")], 0, 1), true));
    assert_eq!(replicas(&bench), 5);
    let image = "/spec/template/spec/containers/0/image";
    assert_eq!(bench.stored(&key).value().pointer(image).unwrap(), "web:2");
    bench.done(opened(adopt('c', Some('b'), &[web(2, "web:2")], 0, 1), false));
    assert_eq!(replicas(&bench), 2);
}

#[test]
fn a_commit_made_against_another_head_or_in_the_wrong_order_is_refused() {
    let mut bench = Bench::new();
    bench.done(adopt('a', None, &[config_map("one", "1")], 0, 1));
    let late = adopt('b', None, &[config_map("one", "2")], 0, 1);
    assert!(bench.refused(late).contains("the applied commit has changed"));
    let second_part_first = adopt('b', Some('a'), &[config_map("one", "2")], 1, 2);
    assert!(bench.refused(second_part_first).contains("out of order"));
}

#[test]
fn immutable_field_change_rejects_the_whole_commit_with_file_and_line() {
    let mut bench = Bench::new();
    let web = |ip: &str| service("web", json!({ "clusterIP": ip }));
    bench.done(adopt('a', None, &[config_map("one", "1"), web("10.96.0.20")], 0, 1));
    let refusal =
        bench.refused(adopt('b', Some('a'), &[config_map("one", "2"), web("10.96.0.21")], 0, 1));
    assert!(refusal.starts_with("apps/web.yaml:2: spec.clusterIP"), "{refusal}");
    assert_eq!(bench.state.view().head().unwrap().commit, commit('a'));
}

#[test]
fn state_round_trips_through_a_snapshot() {
    let mut bench = Bench::new();
    bench.node("n1");
    let (key, _) = bench.bound_pod("a");
    bench.put(&service("web", json!({ "type": "NodePort" })));
    bench.done(adopt('a', None, &[config_map("one", "1")], 0, 2));
    bench.done(Command::Enqueue(OutboxItem::Note(named('a'))));
    let mut copy = State::from_snapshot(&bench.state.to_snapshot()).unwrap();
    assert_eq!(copy.to_snapshot(), bench.state.to_snapshot());
    assert_eq!(copy.view().digest(), bench.state.view().digest());
    assert_eq!(check(copy.view()), vec![]);
    let next = Entry::new(RequestId(99), AT, vec![delete(&key, None)]);
    assert_eq!(copy.apply(next.clone()), bench.state.apply(next));
    State::from_snapshot(b"{").unwrap_err();
}

/// The latest text of a note must not count as written just because an earlier text was.
#[test]
fn requeued_note_gets_a_new_outbox_id_but_a_revert_does_not() {
    let mut bench = Bench::new();
    let waiting = |bench: &Bench| bench.state.view().outbox().map(|(id, _)| id).collect::<Vec<_>>();
    bench.done(Command::Enqueue(OutboxItem::Note(named('a'))));
    let first = waiting(&bench);
    bench.done(Command::Enqueue(OutboxItem::Note(named('a'))));
    let second = waiting(&bench);
    assert_eq!((first.len(), second.len()), (1, 1));
    bench.done(Command::Done(first[0]));
    assert_eq!(waiting(&bench), second);
    bench.done(Command::Done(second[0]));
    assert_eq!(waiting(&bench), Vec::<u64>::new());
    // A revert is requested only once.
    bench.done(Command::Enqueue(OutboxItem::Revert(named('b'))));
    let once = waiting(&bench);
    bench.done(Command::Enqueue(OutboxItem::Revert(named('b'))));
    assert_eq!(waiting(&bench), once);
}

#[test]
fn the_history_gives_every_change_after_a_revision() {
    let mut bench = Bench::new();
    for i in 0..5 {
        bench.put(&config_map("a", &i.to_string()));
    }
    let view = bench.state.view();
    let revisions = |since| -> Vec<u64> {
        view.changes_since(Revision(since)).unwrap().map(|c| c.revision.0).collect()
    };
    assert_eq!(revisions(0), [1, 2, 3, 4, 5]);
    assert_eq!(revisions(3), [4, 5]);
    assert_eq!(revisions(5), [0u64; 0]);
    for i in 0..=HISTORY_MAX {
        bench.requests += 1;
        let put = write(vec![put(&config_map("b", &i.to_string()), Expect::Any)]);
        if i == HISTORY_MAX / 2 {
            let object = bench.state.view().object(config_map("a", "").key()).unwrap();
            assert!(object.view::<k8s_openapi::api::core::v1::ConfigMap>().is_some());
        }
        bench.state.apply(Entry::new(RequestId(bench.requests), AT, vec![put]));
    }
    let view = bench.state.view();
    assert!(view.changes_since(Revision(3)).is_none());
    // Decoded views of thousands of unused objects must not stay in memory.
    let decoded = |object: &Option<Object>| object.as_ref().is_some_and(|o| !o.is_lean());
    let warm: Vec<_> = view.changes_since(Revision(8)).unwrap().map(|c| decoded(&c.new)).collect();
    assert!(warm.ends_with(&[true]) && warm.starts_with(&[false]), "the newest alone is decoded");
    assert!(warm.iter().filter(|is| **is).count() < HISTORY_MAX / 3);
    // This object never changed, but its view was read meanwhile.
    assert!(view.object(config_map("a", "").key()).unwrap().is_lean());
}

proptest! {
    /// Random writes, deletions and restarts from a snapshot: two replicas stay equal and every
    /// invariant holds.
    #[test]
    fn replicas_stay_equal(
        steps in proptest::collection::vec((0u8..6, 0u8..4, 0u8..3), 1..40)
    ) {
        let mut one = Bench::new();
        one.node("n1");
        let mut two = one.state.clone();
        for (i, (what, which, how)) in steps.into_iter().enumerate() {
            let name = format!("o{which}");
            let key = Key::of::<Pod>("shop", &name);
            let uid = one.state.view().object(&key).map(|o| o.uid().to_owned()).unwrap_or_default();
            let command = match what {
                0 => write(vec![put(&config_map(&name, &how.to_string()), Expect::Any)]),
                1 => write(vec![put(&service(&name, json!({ "type": "NodePort" })), Expect::Any)]),
                2 => write(vec![put(&pod(&name), Expect::Absent)]),
                3 => Command::Bind { pod: key, uid, node: NodeName::new("n1") },
                4 => delete(&key, Some(i64::from(how))),
                _ => delete(service(&name, json!({})).key(), None),
            };
            let entry = Entry::new(RequestId(1000 + i as u128), AT, vec![command]);
            if how == 0 {
                two = State::from_snapshot(&two.to_snapshot()).unwrap();
            }
            let before = one.state.view().clone();
            prop_assert_eq!(one.state.apply(entry.clone()), two.apply(entry));
            prop_assert_eq!(check_step(&before, one.state.view()), vec![]);
            prop_assert_eq!(one.state.view().digest(), two.view().digest());
            prop_assert_eq!(check(one.state.view()), vec![]);
        }
    }
}

/// Checking only the changes finds every broken invariant that a full check finds.
#[test]
fn incremental_invariant_check_finds_what_the_full_check_finds() {
    let mut bench = Bench::new();
    bench.node("n1");
    bench.done(write(vec![put(&service("a", json!({ "type": "NodePort" })), Expect::Any)]));
    bench.done(write(vec![put(&service("b", json!({})), Expect::Any)]));
    bench.done(write(vec![put(&pod("p"), Expect::Absent)]));
    let before = bench.state.view().clone();
    let key = |kind: &str, name: &str| Key::parse(&format!("{kind}/shop/{name}")).unwrap();
    // Changes an object without any check; `indexed` says whether the indexes are updated.
    let forge = |key: &Key, indexed: bool, change: &dyn Fn(&mut Value)| {
        let mut after = before.clone();
        let old = after.objects.get(key).unwrap().clone();
        let mut value = old.value();
        change(&mut value);
        let new = Object::from_value(&value).unwrap();
        after.objects.insert(key.clone(), new.clone());
        if indexed {
            after.forget(&old);
            after.index(&new);
        }
        after
    };
    let taken = before.object(&key("Service", "b")).unwrap().clone();
    let mut lost = before.clone();
    lost.on_node.remove(&NodeName::new(""));
    let mut gone = before.clone();
    gone.objects.remove(&key("Pod", "p"));
    let forged = [
        forge(&key("Pod", "p"), false, &|v| v["metadata"]["labels"] = json!({ "a": "b" })),
        forge(&key("Pod", "p"), true, &|v| v["metadata"]["uid"] = json!(taken.uid())),
        forge(&key("Pod", "p"), true, &|v| v["metadata"]["resourceVersion"] = json!("999")),
        forge(&key("Pod", "p"), true, &|v| v["status"]["phase"] = json!("Running")),
        forge(&key("Service", "a"), true, &|v| {
            v["spec"]["clusterIP"] = taken.value()["spec"]["clusterIP"].clone();
            v["spec"]["clusterIPs"] = taken.value()["spec"]["clusterIPs"].clone();
        }),
        lost,
        gone,
    ];
    for (i, after) in forged.iter().enumerate() {
        let (whole, step) = (check(after), check_step(&before, after));
        assert!(!whole.is_empty(), "forgery {i} breaks nothing");
        assert!(!step.is_empty(), "forgery {i} is found by a whole look alone: {whole:?}");
    }
    assert_eq!(check_step(&before, &before), vec![]);
}

/// Stored entries keep their result.
#[test]
fn version_6_allocates_from_service_cidrs_and_gives_health_ports() {
    for version in [5, 6] {
        let mut state = State::default();
        let config = ClusterConfig { service_prefix: 27, ..ClusterConfig::with_id("test") };
        state.apply(Entry {
            version,
            ..Entry::new(RequestId(0), AT, vec![Command::Configure(config)])
        });
        let mut ids = 1..;
        let mut store = |object: Object| {
            state.apply(Entry::new(
                RequestId(ids.next().unwrap()),
                AT,
                vec![write(vec![put(&object, Expect::Any)])],
            ));
            state.view().object(object.key()).map(|stored| stored.value()["spec"].take())
        };
        for (name, range) in [("more", "203.0.113.0/24"), ("pods", "10.244.0.0/24")] {
            store(object(json!({
                "apiVersion": "networking.k8s.io/v1", "kind": "ServiceCIDR",
                "metadata": { "name": name }, "spec": { "cidrs": [range] },
            })));
        }
        let local = json!({ "type": "LoadBalancer", "externalTrafficPolicy": "Local" });
        assert_eq!(
            store(service("lb", local)).unwrap()["healthCheckNodePort"].is_number(),
            version == 6
        );
        assert_eq!(
            store(service("fixed", json!({ "clusterIP": "203.0.113.10" }))).is_some(),
            version == 6
        );
        assert_eq!(store(service("pod", json!({ "clusterIP": "10.244.0.20" }))), None);
        assert_eq!(
            (0..30).all(|n| store(service(&format!("s{n}"), json!({}))).is_some()),
            version == 6
        );
    }
}
