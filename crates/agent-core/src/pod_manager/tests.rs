//! The driver of all pods against a simulated machine, one effect at a time.

use std::slice;

use model::{NodeName, Object, Objects, session::ObservedPod};
use serde_json::{Value, json};

use super::*;
use crate::{
    Assignment, NodeFacts,
    network::ipam::{Addresses, PodRange},
    pod::{
        credentials::Credential,
        files::PodDns,
        state::{Container, Exit, Sandbox, State},
    },
    runtime::ContainerRequest,
};

/// More effects than any test needs: a driver that never stops is a bug.
const EFFECTS_MAX: usize = 5_000;

#[derive(Default)]
struct Machine {
    pods: BTreeMap<String, RuntimePod>,
    made: u32,
    /// Docker is not responding.
    hangs: bool,
    /// All changes that the driver made, in order.
    deeds: Vec<String>,
    /// Containers that ignore their signal.
    stubborn: bool,
}

impl Machine {
    fn found(&mut self, want: &Assignment) -> &mut RuntimePod {
        let found = self.pods.entry(want.uid.clone()).or_default();
        found.key = Some(want.key.clone());
        found.grace = Some(want.grace);
        found
    }

    fn step(
        &mut self,
        want: &Assignment,
        step: &Step,
        ip: Option<Ipv4Addr>,
        make: Option<&ContainerRequest>,
        now: Timestamp,
    ) {
        self.made += 1;
        let number = self.made;
        let name = &want.key.name;
        let deed = match step {
            Step::WriteVolumes => {
                let volumes = want.volumes.iter().filter(|v| v.source.is_ok());
                let volumes = volumes.map(|v| (v.name.clone(), v.hash())).collect();
                let found = self.found(want);
                found.directory = true;
                found.volumes = volumes;
                format!("write {name}")
            }
            Step::CreateSandbox => {
                let found = self.found(want);
                assert!(found.sandbox.is_none(), "two sandboxes for {name}");
                found.directory = true;
                found.claimed = ip;
                found.sandbox = Some(Sandbox {
                    id: format!("sandbox-{number}"),
                    state: State::Created,
                    ips: Addresses::default(),
                    created: now,
                });
                format!("sandbox {name}")
            }
            Step::StartSandbox { .. } => {
                let found = self.found(want);
                let ips = Addresses::of_pod(found.claimed, None);
                let sandbox = found.sandbox.as_mut().unwrap();
                (sandbox.state, sandbox.ips) = (State::Running(now), ips);
                match make.map(|make| self.create(want, make, now)) {
                    Some(created) => format!("start sandbox {name}, {created}"),
                    None => format!("start sandbox {name}"),
                }
            }
            Step::CreateContainer { .. } => self.create(want, make.unwrap(), now),
            Step::StartContainer { id, .. } => {
                self.container(id).state = State::Running(now);
                format!("start {id}")
            }
            Step::Kill { id } => {
                self.end(id, 137, now);
                format!("kill {id}")
            }
            Step::RemoveContainer { id } => {
                let found = self.found(want);
                for list in found.containers.values_mut() {
                    list.retain(|c| c.id != *id);
                }
                found.containers.retain(|_, list| !list.is_empty());
                format!("remove {id}")
            }
            Step::RemoveSandbox { .. } => {
                let found = self.found(want);
                (found.sandbox, found.claimed) = (None, None);
                format!("remove sandbox {name}")
            }
            Step::RemoveDirectory => {
                let found = self.found(want);
                found.directory = false;
                found.volumes.clear();
                format!("remove directory {name}")
            }
            other => panic!("not for the machine: {other:?}"),
        };
        self.deeds.push(deed);
        let left = |f: &RuntimePod| f.sandbox.is_some() || !f.containers.is_empty() || f.directory;
        self.pods.retain(|_, found| left(found));
    }

    fn create(&mut self, want: &Assignment, make: &ContainerRequest, now: Timestamp) -> String {
        let name = &want.key.name;
        let image = want.container(&make.name).unwrap().image.clone();
        let list = self.found(want).containers.entry(make.name.clone()).or_default();
        assert!(list.iter().all(|c| c.attempt != make.attempt), "twice: {make:?}");
        list.push(Container {
            id: format!("{name}-{}-{}", make.name, make.attempt),
            attempt: make.attempt,
            backoff: make.backoff,
            sandbox: make.sandbox.clone(),
            image,
            image_id: "sha256:1".into(),
            created: now,
            limits: None,
            state: State::Created,
        });
        format!("create {name}/{}-{}", make.name, make.attempt)
    }

    fn container(&mut self, id: &str) -> &mut Container {
        let mut all = self.pods.values_mut().flat_map(|f| f.containers.values_mut().flatten());
        all.find(|c| c.id == id).unwrap_or_else(|| panic!("no container {id}"))
    }

    fn end(&mut self, id: &str, code: i32, now: Timestamp) {
        let mut sandboxes = self.pods.values_mut().filter_map(|found| found.sandbox.as_mut());
        if let Some(sandbox) = sandboxes.find(|sandbox| sandbox.id == id) {
            sandbox.state = State::Exited(Exit { code, finished: now, ..Exit::default() });
            return;
        }
        let container = self.container(id);
        let State::Running(started) = container.state else { return };
        let exit = Exit { code, started, finished: now, ..Exit::default() };
        container.state = State::Exited(exit);
    }

    fn running(&self) -> Vec<String> {
        let all = self.pods.values().flat_map(|f| f.containers.values().flatten());
        all.filter(|c| c.state.is_running()).map(|c| c.id.clone()).collect()
    }
}

struct Node {
    pods: Pods,
    machine: Machine,
    effects: VecDeque<Effect>,
    desired: Option<Objects>,
    now: Timestamp,
    reports: BTreeMap<String, ObservedPod>,
    events: Vec<String>,
    /// The agent dies after this number of changes.
    fuse: Option<usize>,
    starts_seen_max: usize,
    /// The times at which credentials were requested.
    token_requests: Vec<Timestamp>,
    /// Requests for credentials fail.
    refuses: bool,
}

fn settings() -> Settings {
    Settings {
        node: NodeFacts {
            name: NodeName::new("n1"),
            ip: "192.0.2.1".into(),
            second_ip: None,
            cpu_milli: 4000,
            memory_bytes: 1 << 30,
        },
        dns: PodDns::default(),
        range: PodRange::parse("10.244.1.0/24"),
        awaits_policies: false,
    }
}

impl Node {
    fn new() -> Self {
        let (pods, effects) = Pods::new(settings());
        Self {
            pods,
            machine: Machine::default(),
            effects: effects.into(),
            desired: None,
            now: Timestamp(1_000_000),
            reports: BTreeMap::new(),
            events: vec![],
            fuse: None,
            starts_seen_max: 0,
            token_requests: vec![],
            refuses: false,
        }
    }

    fn desire(&mut self, objects: &[Value]) -> &mut Self {
        let objects: Objects = objects.iter().map(|o| Object::from_value(o).unwrap()).collect();
        self.desired = Some(objects.clone());
        self.apply(Event::Desired(objects));
        self
    }

    fn apply(&mut self, event: Event) {
        let effects = self.pods.apply(event, self.now);
        self.effects.extend(effects);
        let starts = |e: &&Effect| matches!(e, Effect::Do { step: Some(s), .. } if is_start(s));
        self.starts_seen_max = self.starts_seen_max.max(self.effects.iter().filter(starts).count());
    }

    /// The agent dies, and another one starts on the same machine, with the desired pods from its
    /// disk.
    fn reborn(&mut self) {
        let (pods, effects) = Pods::new(settings());
        self.pods = pods;
        self.effects = effects.into();
        self.fuse = None;
        if let Some(desired) = self.desired.clone() {
            self.apply(Event::Desired(desired));
        }
    }

    /// Performs all effects that are due now.
    fn rest(&mut self) -> &mut Self {
        for _ in 0..EFFECTS_MAX {
            let Some(effect) = self.effects.pop_front() else { return self };
            let deeds = self.machine.deeds.len();
            let event = self.perform(effect);
            if let Some(fuse) = &mut self.fuse
                && self.machine.deeds.len() > deeds
            {
                *fuse = fuse.saturating_sub(1);
                if *fuse == 0 {
                    self.reborn();
                    continue;
                }
            }
            if let Some(event) = event {
                self.apply(event);
            }
        }
        panic!("never came to rest: {:#?}", self.machine.deeds);
    }

    fn perform(&mut self, effect: Effect) -> Option<Event> {
        let away = || Error::Unreachable("no answer".into());
        let hangs = self.machine.hangs;
        let list = if hangs { Err(away()) } else { Ok(self.machine.pods.clone()) };
        Some(match effect {
            // The driver reconnects later to an unavailable Docker; the test chooses the time.
            Effect::Connect { .. } if hangs => return None,
            Effect::Connect { sequence, .. } | Effect::List { sequence } => {
                Event::Listed { sequence, result: list }
            }
            Effect::Do { want, step, ip, make, .. } => {
                let mut result = Ok(None);
                match &step {
                    Some(_) if hangs => result = Err(away()),
                    Some(step) => self.machine.step(&want, step, ip, make.as_ref(), self.now),
                    None => {}
                }
                let found = match hangs {
                    true => Err(away()),
                    false => Ok(self.machine.pods.get(&want.uid).cloned().map(Box::new)),
                };
                Event::Stepped { uid: want.uid.clone(), step, result, found }
            }
            Effect::Image { image, pull, .. } => {
                let found = FoundImage { id: "docker://sha256:1".into(), user: String::new() };
                let result = if hangs { Err(away()) } else { Ok(Some(found)) };
                Event::Image { image, pulled: pull, took: Duration::ZERO, result }
            }
            Effect::Stop { uid, id, .. } => {
                if !hangs && !self.machine.stubborn {
                    self.machine.end(&id, 0, self.now);
                    self.machine.deeds.push(format!("stop {id}"));
                    return Some(Event::Changed(uid));
                }
                let result = if hangs { Err(away()) } else { Ok(()) };
                Event::Stopped { uid, id, hook: None, result }
            }
            Effect::Probe { uid, id, kind, .. } => {
                Event::Probed { uid, id, kind, outcome: Outcome::Success }
            }
            Effect::Credential { want, need } => {
                self.token_requests.push(self.now);
                let expires = self.now.plus_seconds(need.seconds());
                let text = format!("token {}", self.token_requests.len());
                let result = match self.refuses {
                    true => Err(Error::Refused("no such account".into())),
                    false => Ok(Credential { text, expires, renew_at: None }),
                };
                Event::Credential { uid: want.uid.clone(), need, result }
            }
            Effect::Report(pod) => {
                self.reports.insert(pod.key.name.to_string(), pod);
                return None;
            }
            Effect::Tell(event) => {
                self.events.push(format!("{}: {}", event.reason, event.message));
                return None;
            }
        })
    }

    /// Advances the time from one wake-up to the next.
    fn wait(&mut self, seconds: i64) -> &mut Self {
        let until = self.now.plus_seconds(seconds);
        for _ in 0..EFFECTS_MAX {
            self.rest();
            match self.pods.wake().filter(|at| *at <= until) {
                Some(at) => self.now = self.now.max(at),
                None => {
                    self.now = until;
                    return self;
                }
            }
            self.apply(Event::Tick);
        }
        panic!("ticks without end");
    }

    fn phase(&self, name: &str) -> &str {
        self.reports[name].status.phase.as_deref().unwrap()
    }
}

fn pod(name: &str, uid: &str) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": name, "namespace": "shop", "uid": uid},
        "spec": {
            "terminationGracePeriodSeconds": 5,
            "volumes": [{"name": "tmp", "emptyDir": {}}],
            "containers": [{"name": "c", "image": "a"}, {"name": "d", "image": "b"}],
        },
    })
}

#[test]
fn address_is_not_reused_while_an_unreachable_node_may_still_send_to_it() {
    let mut node = Node::new();
    node.apply(Event::Settings(Box::new(Settings {
        range: PodRange::parse("10.244.1.0/29"),
        ..settings()
    })));
    let first = node.desire(&[pod("first", "u")]).wait(1).pods.last_address();
    let since = node.now.to_time();
    let mut is_reused = |ready: &str| {
        let conditions = json!([{ "type": "Ready", "status": ready, "lastTransitionTime": since }]);
        let other = json!({ "apiVersion": "v1", "kind": "Node", "metadata": { "name": "n2" }, "status": { "conditions": conditions } });
        (0..10).any(|number| {
            let name = format!("{ready}{number}").to_lowercase();
            node.desire(std::slice::from_ref(&other)).wait(60);
            node.desire(&[other.clone(), pod(&name, &name)]).wait(1).pods.last_address() == first
        })
    };
    assert!(!is_reused("Unknown"));
    assert!(is_reused("True"));
}

#[test]
fn agent_crash_after_any_side_effect_leaks_nothing() {
    // The number of changes without a crash.
    let whole = |objects: &[Value]| {
        let mut node = Node::new();
        node.desire(objects).rest().desire(&[]).wait(60);
        node.machine.deeds.len()
    };
    let objects = [pod("one", "u1"), pod("two", "u2")];
    let deeds = whole(&objects);
    assert!(deeds > 20, "the scenario does something: {deeds}");
    for fuse in 1..=deeds {
        let mut node = Node::new();
        node.fuse = Some(fuse);
        node.desire(&objects).rest();
        let died = node.fuse.is_none();
        let running = ["one-c-0", "one-d-0", "two-c-0", "two-d-0"];
        assert_eq!(node.machine.running(), running, "fuse {fuse}: {:#?}", node.machine.deeds);
        let addresses: Vec<_> = node.machine.pods.values().filter_map(|f| f.claimed).collect();
        assert_eq!(addresses.len(), 2, "fuse {fuse}");
        assert_ne!(addresses[0], addresses[1], "fuse {fuse}");
        node.desire(&[]).wait(60);
        assert!(died || node.fuse.is_none(), "fuse {fuse} never burnt");
        assert_eq!(node.machine.pods, BTreeMap::new(), "fuse {fuse}: {:#?}", node.machine.deeds);
    }
}

#[test]
fn restarted_agent_adopts_or_removes_pods_only_once_desired_state_is_known() {
    let mut node = Node::new();
    node.desire(&[pod("kept", "u1"), pod("orphan", "u2")]).rest();
    let deeds = node.machine.deeds.len();
    node.desired = None;
    node.reborn();
    node.wait(600);
    assert_eq!(node.machine.deeds.len(), deeds, "nothing is known, nothing is done");
    node.desire(&[pod("kept", "u1")]).wait(10);
    assert_eq!(node.machine.running(), ["kept-c-0", "kept-d-0"]);
    let done = &node.machine.deeds[deeds..];
    assert!(done.iter().all(|d| d.contains("orphan")), "{done:#?}");
    assert!(!node.machine.pods.contains_key("u2"));
}

#[test]
fn new_pod_waits_for_the_rules_of_the_policies_however_long_they_take() {
    let mut node = Node::new();
    node.apply(Event::Settings(Box::new(Settings { awaits_policies: true, ..settings() })));
    node.desire(&[pod("web", "u1")]).wait(3600);
    assert_eq!(node.machine.running(), [""; 0]);
    let status = json!(node.reports["web"].status);
    assert_eq!(
        status["containerStatuses"][0]["state"]["waiting"]["message"],
        "waiting for the node to program the NetworkPolicy rules"
    );
    node.apply(Event::Settings(Box::new(settings())));
    assert_eq!(node.rest().phase("web"), "Running");
}

#[test]
fn pod_follows_the_condition_of_its_readiness_gate() {
    let mut web = pod("web", "u1");
    web["spec"]["readinessGates"] = json!([{ "conditionType": "example.com/registered" }]);
    let mut node = Node::new();
    let mut reported = |gate: Option<&str>| {
        let gate = gate.map(|status| json!({ "type": "example.com/registered", "status": status }));
        web["status"] = json!({ "conditions": Vec::from_iter(gate) });
        node.desire(slice::from_ref(&web)).wait(60);
        let conditions = node.reports["web"].status.conditions.clone().unwrap();
        let status =
            |type_: &str| conditions.iter().find(|c| c.type_ == type_).map(|c| c.status.clone());
        format!(
            "{} {}",
            status("example.com/registered").unwrap_or_default(),
            status("Ready").unwrap()
        )
    };
    assert_eq!(reported(None), " False");
    assert_eq!(reported(Some("True")), "True True");
    assert_eq!(reported(Some("False")), "False False");
}

/// A node that lost its disk still has the directories that pods had in memory.
#[test]
fn pod_of_which_only_a_directory_is_left_is_reported_under_its_name() {
    let mut node = Node::new();
    node.machine.pods.insert("u1".into(), RuntimePod { directory: true, ..RuntimePod::default() });
    node.rest();
    let mut db = pod("db", "u1");
    node.desire(slice::from_ref(&db)).rest();
    assert_eq!(Vec::from_iter(node.reports.keys()), ["db"]);
    db["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
    node.desire(&[db]).wait(60);
    assert!(node.reports["db"].gone);
}

#[test]
fn a_restarted_agent_keeps_pods_ready_whether_status_or_containers_come_first() {
    for containers_first in [false, true] {
        let mut web = pod("web", "u1");
        web["spec"]["containers"][0]["readinessProbe"] =
            json!({ "tcpSocket": { "port": 80 }, "periodSeconds": 10, "successThreshold": 5 });
        let mut node = Node::new();
        node.desire(&[web.clone()]).wait(120);
        web["status"] = json!(node.reports["web"].status);
        node.reports.clear();
        node.desired = None;
        node.reborn();
        if containers_first {
            node.rest();
        }
        node.desire(&[web]).rest();
        let containers = node.reports["web"].status.container_statuses.clone().unwrap();
        assert!(containers.iter().all(|c| c.ready), "containers first: {containers_first}");
    }
}

#[test]
fn pod_status_is_kept_while_docker_hangs() {
    let mut node = Node::new();
    node.desire(&[pod("web", "u1")]).rest();
    let before = node.reports["web"].clone();
    let deeds = node.machine.deeds.len();
    node.machine.hangs = true;
    node.apply(Event::Disconnected);
    // A container dies while Docker is unavailable, and a new pod is desired.
    let now = node.now;
    node.machine.end("web-d-0", 9, now);
    node.desire(&[pod("web", "u1"), pod("new", "u2")]).wait(300);
    assert_eq!(node.reports["web"].status, before.status, "the last status stays");
    assert_eq!(node.machine.deeds.len(), deeds);
    node.machine.hangs = false;
    node.effects.push_back(Effect::Connect { sequence: node.pods.sequence, after: RECONNECT });
    node.wait(1);
    assert_eq!(node.machine.running(), ["web-c-0", "web-d-1", "new-c-0", "new-d-0"]);
    let counts = node.reports["web"].status.container_statuses.clone().unwrap();
    let counts: Vec<_> = counts.iter().map(|c| c.restart_count).collect();
    assert_eq!(counts, [0, 1], "what died meanwhile was counted");
}

#[test]
fn pod_start_resumes_immediately_after_a_short_docker_hang() {
    let mut node = Node::new();
    node.rest().desire(&[pod("web", "u1")]);
    node.machine.hangs = true;
    while node.pods.connected() {
        let effect = node.effects.pop_front().unwrap();
        node.perform(effect).into_iter().for_each(|event| node.apply(event));
    }
    node.machine.hangs = false;
    assert_eq!(node.rest().machine.running(), ["web-c-0", "web-d-0"]);
}

#[test]
fn late_sandbox_from_a_previous_agent_causes_no_duplicate_ip() {
    let mut earlier = Node::new();
    earlier.rest().desire(&[pod("late", "u2")]);
    while earlier.machine.deeds.last().is_none_or(|deed| deed != "sandbox late") {
        let effect = earlier.effects.pop_front().unwrap();
        earlier.perform(effect).into_iter().for_each(|event| earlier.apply(event));
    }
    let mut node = Node::new();
    node.desire(&[pod("web", "u1")]).rest();
    node.machine.pods.extend(earlier.machine.pods);
    let addresses = |node: &Node| ["u1", "u2"].map(|uid| node.machine.pods[uid].claimed);
    let [first, second] = addresses(&node);
    assert_eq!(first, second);
    node.desire(&[pod("web", "u1"), pod("late", "u2")]).rest();
    assert_eq!(node.machine.running(), ["web-c-0", "web-d-0", "late-c-0", "late-d-0"]);
    assert!(matches!(addresses(&node), [a, b] if a == first && b != first && b.is_some()));
}

#[test]
fn pod_with_a_stuck_container_keeps_its_status_and_blocks_no_other_pod() {
    let mut node = Node::new();
    node.desire(&[pod("stuck", "u1")]).rest();
    let before = node.reports["stuck"].clone();
    let whole = node.machine.pods["u1"].clone();
    let half = RuntimePod { unknown: true, key: whole.key.clone(), ..RuntimePod::default() };
    node.machine.pods.insert("u1".into(), half);
    node.wait(RELIST.as_secs().cast_signed());
    node.desire(&[pod("stuck", "u1"), pod("new", "u2")]).rest();
    assert_eq!(node.reports["stuck"], before);
    assert_eq!(node.machine.running(), ["new-c-0", "new-d-0"]);
    node.machine.pods.insert("u1".into(), whole);
    let deeds = node.machine.deeds.len();
    node.wait(RELIST.as_secs().cast_signed());
    assert_eq!(node.machine.deeds.len(), deeds, "it goes on as it was");
    assert_eq!(node.reports["stuck"], before);
}

#[test]
fn concurrent_starts_are_limited_and_all_pods_start() {
    let mut node = Node::new();
    let pods: Vec<_> = (0..30).map(|n| pod(&format!("p{n}"), &format!("u{n}"))).collect();
    node.desire(&pods).rest();
    assert_eq!(node.machine.running().len(), 60);
    assert_eq!(node.starts_seen_max, STARTS_MAX);
    assert_eq!(node.pods.starts, 0);
}

#[test]
fn pod_waits_for_its_same_name_predecessor_to_terminate() {
    let mut node = Node::new();
    node.desire(&[pod("db-0", "old")]).rest();
    node.machine.stubborn = true;
    node.desire(&[pod("db-0", "new")]).wait(4);
    assert_eq!(node.machine.pods.keys().collect::<Vec<_>>(), ["old"]);
    node.wait(10);
    assert_eq!(node.machine.pods.keys().collect::<Vec<_>>(), ["new"]);
}

#[test]
fn pod_rejected_by_node_admission_fails_without_affecting_others() {
    let on_port = |name: &str, uid: &str| {
        let mut pod = pod(name, uid);
        pod["spec"]["containers"][0]["ports"] = json!([{"containerPort": 80, "hostPort": 80}]);
        pod
    };
    let (first, late) = (on_port("first", "u2"), on_port("late", "u1"));
    let mut node = Node::new();
    node.desire(slice::from_ref(&first)).rest();
    node.desire(&[first.clone(), late.clone()]).rest();
    let refused = |node: &Node| {
        let status = &node.reports["late"].status;
        assert_eq!((node.phase("first"), node.phase("late")), ("Running", "Failed"));
        assert_eq!(status.reason.as_deref(), Some("NodePorts"));
        assert!(status.message.as_ref().unwrap().starts_with("Pod was rejected: Predicate"));
        assert!(status.container_statuses.is_none(), "kubectl shows the state of containers first");
        assert!(!node.machine.deeds.iter().any(|deed| deed.contains("late")));
        assert_eq!(node.events.iter().filter(|e| e.starts_with("NodePorts: ")).count(), 1);
    };
    refused(&node);
    // A new agent finds the first pod on the machine, and decides about the other one again.
    node.events.clear();
    node.reborn();
    node.rest();
    refused(&node);
    // The port is free again: this helps the next pod, but not the rejected one.
    node.desire(slice::from_ref(&late)).rest();
    node.desire(&[late, on_port("next", "u3")]).rest();
    assert_eq!((node.phase("late"), node.phase("next")), ("Failed", "Running"));
    node.desire(&[]).rest();
    assert!(node.reports["late"].gone);
}

#[test]
fn critical_pod_preempts_a_lower_priority_pod() {
    let machine = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n1"},
        "status": {"allocatable": {"pods": "2"}}});
    let mut node = Node::new();
    let (low, mut high, mut system) = (pod("low", "u1"), pod("high", "u2"), pod("system", "u3"));
    high["spec"]["priority"] = json!(7);
    system["spec"]["priority"] = json!(2_000_000_000);
    node.desire(&[machine.clone(), low.clone(), high.clone()]).rest();
    node.desire(&[machine, low, high, system]).rest();
    assert_eq!(
        ["low", "high", "system"].map(|name| node.phase(name)),
        ["Failed", "Running", "Running"]
    );
    assert_eq!(node.reports["low"].status.reason.as_deref(), Some("Preempting"));
}

#[test]
fn terminating_pod_is_stopped_reported_gone_and_not_restarted() {
    let mut node = Node::new();
    node.desire(&[pod("web", "u1")]).rest();
    assert_eq!(node.phase("web"), "Running");
    let mut going = pod("web", "u1");
    going["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
    going["metadata"]["deletionGracePeriodSeconds"] = json!(5);
    node.desire(&[going.clone()]).wait(60);
    assert!(node.reports["web"].gone);
    assert_eq!(node.phase("web"), "Succeeded");
    assert_eq!(node.machine.pods, BTreeMap::new());
    // The server still has the pod as desired; a new agent must not start it either.
    node.reports.clear();
    node.reborn();
    node.wait(60);
    assert_eq!(node.machine.pods, BTreeMap::new());
    assert!(node.reports["web"].gone, "a new agent says it again");
}

#[test]
fn start_and_crash_events_match_the_kubelet() {
    let mut node = Node::new();
    let mut web = pod("web", "u1");
    web["spec"]["containers"].as_array_mut().unwrap().truncate(1);
    node.desire(&[web]).rest();
    let now = node.now;
    for id in ["web-c-0", "web-c-1"] {
        node.machine.end(id, 1, now);
        node.apply(Event::Changed("u1".into()));
        node.rest();
    }
    assert_eq!(
        node.events,
        [
            "Pulled: Container image \"a\" already present on machine",
            "Created: Created container: c",
            "Started: Started container c",
            "Pulled: Container image \"a\" already present on machine",
            "Created: Created container: c",
            "Started: Started container c",
            "BackOff: Back-off restarting failed container c in pod web_shop(u1)",
        ]
    );
}

fn with_token(name: &str, uid: &str) -> Value {
    let mut value = pod(name, uid);
    let token = json!({"path": "token", "expirationSeconds": 1000});
    value["spec"]["volumes"] = json!([{"name": "api", "projected": {"sources": [
        {"serviceAccountToken": token}]}}]);
    value
}

/// The content of the token volume on the machine.
fn written(node: &Node) -> String {
    node.machine.pods["u1"].volumes["api"].clone()
}

#[test]
fn token_is_written_before_pod_start_and_refreshed_before_expiry() {
    let mut node = Node::new();
    let begin = node.now;
    node.desire(&[with_token("web", "u1")]).rest();
    assert_eq!(node.machine.running(), ["web-c-0", "web-d-0"]);
    assert_eq!(node.token_requests, [begin]);
    assert!(!node.events.iter().any(|e| e.starts_with("FailedMount")), "{:?}", node.events);
    let first = written(&node);
    node.wait(799);
    assert_eq!((written(&node), node.token_requests.len()), (first.clone(), 1));
    node.wait(1);
    assert_eq!(node.token_requests[1..], [begin.plus_seconds(800)]);
    assert_ne!(written(&node), first, "the file is new");
    assert_eq!(node.machine.running(), ["web-c-0", "web-d-0"], "nothing was restarted");
    // The token of a removed pod is not renewed.
    node.desire(&[]).wait(2000);
    assert_eq!(node.token_requests.len(), 2);
}

#[test]
fn token_request_failure_blocks_new_pods_but_not_running_ones() {
    let mut node = Node::new();
    node.desire(&[with_token("web", "u1")]).rest();
    let first = written(&node);
    node.refuses = true;
    node.wait(900);
    assert!(node.token_requests.len() > 3, "it asks again: {:?}", node.token_requests);
    assert_eq!(written(&node), first, "the old one is still good");
    node.wait(600);
    assert_eq!(node.machine.running(), ["web-c-0", "web-d-0"]);
    node.desire(&[with_token("web", "u1"), with_token("new", "u2")]).wait(30);
    assert_eq!(node.machine.running(), ["web-c-0", "web-d-0"]);
    let expected = "FailedMount: MountVolume.SetUp failed for volume \"api\" : failed to fetch token: \
                no such account";
    assert!(node.events.iter().any(|e| e == expected), "{:?}", node.events);
    node.refuses = false;
    node.wait(60);
    assert!(node.machine.running().contains(&"new-c-0".to_owned()));
    assert_ne!(written(&node), first);
}

/// A pod of a StatefulSet.
fn single(name: &str, uid: &str) -> Value {
    let mut pod = pod(name, uid);
    pod["metadata"]["ownerReferences"] = json!([{
        "apiVersion": "apps/v1", "kind": "StatefulSet", "name": "db", "uid": "s", "controller": true,
    }]);
    pod
}

/// Pods that may run only once stop when the node loses its connection to all servers; the others
/// keep running. Both run again when a server is back and still assigns them to this node.
#[test]
fn at_most_once_pods_are_fenced_when_servers_are_unreachable() {
    let mut node = Node::new();
    node.apply(Event::Heard(node.now));
    node.desire(&[pod("web", "u1"), single("db-0", "u2")]).wait(FENCE_SECONDS - 1);
    assert_eq!(node.machine.running(), ["web-c-0", "web-d-0", "db-0-c-0", "db-0-d-0"]);
    node.apply(Event::Heard(node.now));
    node.wait(FENCE_SECONDS - 1);
    assert_eq!(node.machine.running().len(), 4, "each word counts from its own moment on");
    node.wait(1);
    assert_eq!(node.machine.running(), ["web-c-0", "web-d-0"]);
    node.wait(3600);
    assert_eq!(node.machine.running(), ["web-c-0", "web-d-0"]);
    assert_ne!(node.phase("db-0"), "Failed", "it may go on here");
    node.apply(Event::Heard(node.now));
    node.wait(60);
    assert_eq!(node.machine.running().len(), 4);
}

/// A pod stops in the time that servers rely on, whatever its grace period, and also if it is being
/// deleted already.
#[test]
fn fencing_overrides_the_termination_grace_period() {
    for goes_already in [false, true] {
        let mut node = Node::new();
        node.machine.stubborn = true;
        node.apply(Event::Heard(node.now));
        let mut patient = single("db-0", "u1");
        patient["spec"]["terminationGracePeriodSeconds"] = 3600.into();
        node.desire(std::slice::from_ref(&patient)).wait(60);
        if goes_already {
            patient["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z".into();
            patient["metadata"]["deletionGracePeriodSeconds"] = 3600.into();
            node.desire(&[patient]);
        }
        let left = FENCE_SECONDS - 60 + model::fencing::FENCE_STOP_SECONDS;
        node.wait(left - 1);
        assert_eq!(node.machine.running().len(), 2, "it has its time, {goes_already}");
        node.wait(2);
        assert_eq!(node.machine.running(), Vec::<String>::new(), "{goes_already}");
    }
}

/// After boot, the agent starts such a pod only once it has had contact with a server.
#[test]
fn at_most_once_pods_wait_for_server_contact_after_boot() {
    let mut node = Node::new();
    node.desire(&[pod("web", "u1"), single("db-0", "u2")]).wait(600);
    assert_eq!(node.machine.running(), ["web-c-0", "web-d-0"]);
    node.apply(Event::Heard(node.now));
    node.wait(10);
    assert_eq!(node.machine.running().len(), 4);
}

/// A pod with a volume on this node keeps running: no other node has its data, so no server starts
/// it elsewhere.
#[test]
fn pods_with_local_volumes_are_not_fenced() {
    let mut node = Node::new();
    let mut db = single("db-0", "u1");
    let claim = json!({"name": "data", "persistentVolumeClaim": {"claimName": "data-db-0"}});
    db["spec"]["volumes"] = json!([claim]);
    let claim = json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim",
        "metadata": {"name": "data-db-0", "namespace": "shop", "uid": "c1"},
        "spec": {"volumeName": "pvc-c1"},
    });
    let volume = json!({
        "apiVersion": "v1", "kind": "PersistentVolume",
        "metadata": {"name": "pvc-c1", "uid": "v1"},
        "spec": {
            "claimRef": {"namespace": "shop", "name": "data-db-0", "uid": "c1"},
            "csi": {"driver": "local.mainstay.io", "volumeHandle": "c1"},
        },
    });
    node.apply(Event::Heard(node.now));
    node.desire(&[db, claim, volume]).wait(3600);
    assert_eq!(node.machine.running(), ["db-0-c-0", "db-0-d-0"]);
}
