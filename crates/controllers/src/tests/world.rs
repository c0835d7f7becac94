//! A State, its controllers, and simulated nodes that run their assigned pods.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::LazyLock,
};

use controller_core::{Inputs, Pool, Timing, survivors::Survivors};
use delivery::rollout;
use k8s_openapi::{
    Metadata, Resource,
    api::core::v1::{Event, Node, Pod, PodCondition, PodStatus},
    apimachinery::pkg::apis::meta::v1::ObjectMeta,
};
use model::{CommitId, Key, NodeName, Object, RequestId, Timestamp, session::ObservedPod};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use state::{
    Adopt, ClusterConfig, Command, DesiredObject, Draft, ENTRY_BYTES_MAX, Entry, Expect,
    LOG_VERSION, MAIN_SOURCE, Op, Origin, Outcome, Part, State, View, check_step,
};

use crate::{CONTROLLERS, WorkQueue, resume, survivors::Patience};

/// Maximum rounds until the controllers settle; more means that controllers undo each other's work.
const ROUNDS_MAX: usize = 300;

/// One of so many entries is applied in two ways, which takes most of the time of these tests.
const COMPARE_EVERY: u128 = 8;

/// Kinds without a namespace; the others are in `default` here.
const CLUSTER_WIDE: [&str; 3] = ["Namespace", "Node", "GitSource"];

/// The certificates that pods of this world trust.
pub(super) const ROOT_CA: &str = "the certificate of the cluster\n";

#[derive(Clone)]
pub(super) struct World {
    pub(super) state: State,
    /// The last view that was checked.
    sound: View,
    pub(super) work_queue: WorkQueue,
    pub(super) now: Timestamp,
    pub(super) last_contacts: BTreeMap<NodeName, Timestamp>,
    pub(super) unheard: BTreeSet<NodeName>,
    pub(super) witnesses: controller_core::Witnesses,
    pub(super) timing: Timing,
    pub(super) quota_bytes: u64,
    pub(super) servers: Vec<std::net::SocketAddr>,
    pub(super) survivors: Survivors,
    pub(super) pool: Pool,
    entries: u128,
}

impl World {
    /// A configured cluster with its built-in namespaces. Every world is a copy of one, because
    /// the controllers need longer for these objects than for most tests.
    pub(super) fn new() -> Self {
        static BUILT_IN: LazyLock<World> = LazyLock::new(World::begin);
        BUILT_IN.clone()
    }

    fn begin() -> Self {
        let mut world = Self {
            state: State::default(),
            sound: View::default(),
            work_queue: WorkQueue::default(),
            now: Timestamp(1_700_000_000_000),
            last_contacts: BTreeMap::new(),
            unheard: BTreeSet::new(),
            witnesses: controller_core::Witnesses::default(),
            timing: Timing::default(),
            quota_bytes: u64::MAX,
            servers: vec![],
            survivors: Survivors::default(),
            pool: Pool::default(),
            entries: 0,
        };
        world.upgrade();
        world.apply(vec![Command::Configure(ClusterConfig::with_id("test"))]);
        world.settle();
        world
    }

    /// Switches to the rules of the newest log version.
    fn upgrade(&mut self) {
        self.state
            .apply(Entry { version: LOG_VERSION, ..Entry::new(RequestId(0), self.now, vec![]) });
    }

    /// A second world, whose objects have other uids.
    pub(super) fn another() -> Self {
        let mut world = Self::new();
        world.entries = 1 << 32;
        world
    }

    /// A cluster that resumes from this State, in which new objects have different uids.
    pub(super) fn resumed(&self) -> Self {
        let mut world = self.clone();
        world.state = State::resumed(self.view(), "second", self.now);
        world.upgrade();
        world.sound = world.view().clone();
        world.work_queue = WorkQueue::default();
        world.entries += 1 << 32;
        let patience = Patience::new(world.now, world.timing.node_return_seconds);
        for command in resume::prepare(world.view(), patience) {
            world.done(vec![command]);
        }
        world
    }

    pub(super) fn view(&self) -> &View {
        self.state.view()
    }

    pub(super) fn inputs(&self) -> Inputs<'_> {
        Inputs {
            now: self.now,
            last_contacts: &self.last_contacts,
            unheard: &self.unheard,
            witnesses: &self.witnesses,
            leads_since: self.now,
            steps: model::ClockSteps::NONE,
            timing: &self.timing,
            free_bytes: self.quota_bytes.saturating_sub(self.state.view().bytes()),
            root_ca: ROOT_CA,
            servers: &self.servers,
            survivors: &self.survivors,
            pool: &self.pool,
        }
    }

    pub(super) fn apply(&mut self, commands: Vec<Command>) -> Vec<Outcome> {
        let bytes = serde_json::to_vec(&commands).unwrap().len();
        assert!(bytes <= ENTRY_BYTES_MAX, "{bytes} bytes in one entry");
        self.entries += 1;
        let id = RequestId(self.entries.wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835));
        if !self.entries.is_multiple_of(COMPARE_EVERY) {
            return self.state.apply(Entry::new(id, self.now, commands));
        }
        // An entry's effect on State never depends on where its objects are merged.
        let mut other = self.state.clone();
        let merged = Draft::new(commands.clone()).entry(self.view(), id, self.now, LOG_VERSION);
        let same = other.apply(merged);
        let outcomes = self.state.apply(Entry::new(id, self.now, commands));
        assert_eq!(same, outcomes);
        assert_eq!(other.view().digest(), self.view().digest());
        outcomes
    }

    pub(super) fn done(&mut self, commands: Vec<Command>) {
        for outcome in self.apply(commands) {
            assert!(matches!(outcome, Outcome::Done(_)), "{outcome:?}");
        }
    }

    /// Runs all controllers until nothing changes; returns the number of rounds.
    pub(super) fn settle(&mut self) -> usize {
        for round in 0..ROUNDS_MAX {
            if !self.step() {
                self.assert_sound();
                return round;
            }
        }
        panic!("not settled after {ROUNDS_MAX} rounds");
    }

    /// Runs all controllers once; returns whether they changed anything.
    pub(super) fn step(&mut self) -> bool {
        let inputs = Inputs {
            now: self.now,
            last_contacts: &self.last_contacts,
            unheard: &self.unheard,
            witnesses: &self.witnesses,
            leads_since: self.now,
            steps: model::ClockSteps::NONE,
            timing: &self.timing,
            free_bytes: self.quota_bytes.saturating_sub(self.state.view().bytes()),
            root_ca: ROOT_CA,
            servers: &self.servers,
            survivors: &self.survivors,
            pool: &self.pool,
        };
        let planned = self.work_queue.round(self.state.view(), &inputs);
        let mut acted = false;
        for plan in planned {
            for command in plan.commands.clone() {
                acted = true;
                if let [Outcome::Refused(_)] = self.apply(vec![command]).as_slice() {
                    let now = self.now;
                    self.work_queue.refused(&plan, now);
                }
            }
        }
        acted
    }

    /// Asserts that the changes since the last call broke no invariant.
    pub(super) fn assert_sound(&mut self) {
        let found = check_step(&self.sound, self.view());
        assert!(found.is_empty(), "{found:?}");
        self.sound = self.view().clone();
    }

    /// The commands of a full pass at this moment; empty when the controllers are settled.
    pub(super) fn full_pass(&self) -> Vec<String> {
        let mut commands = Vec::new();
        for controller in CONTROLLERS {
            for key in (controller.all)(self.view()) {
                let plan = (controller.reconcile)(self.view(), &key, &self.inputs());
                commands
                    .extend(plan.commands.iter().map(|c| format!("{}: {c:?}", controller.name)));
            }
        }
        commands
    }

    pub(super) fn wait(&mut self, seconds: i64) {
        self.now = self.now.plus_seconds(seconds);
    }

    /// Advances time while every node sends heartbeats.
    pub(super) fn live(&mut self, seconds: i64) {
        self.wait(seconds);
        self.last_contacts.values_mut().for_each(|at| *at = self.now);
    }

    /// Stores an object as the API would, with admission and defaults.
    pub(super) fn put(&mut self, value: Value) {
        let object = admitted(value);
        let known = self.view().object(object.key()).is_some();
        let object = if known { object } else { kinds::create(&object) };
        let op = Op::Put { object, expect: Expect::Any, part: Part::Main };
        self.done(vec![Command::Write(vec![op])]);
    }

    pub(super) fn edit<T: Resource>(&mut self, name: &str, change: impl FnOnce(&mut Value)) {
        let namespace = if CLUSTER_WIDE.contains(&T::KIND) { "" } else { "default" };
        let mut value = self.view().object(&Key::of::<T>(namespace, name)).unwrap().value();
        change(&mut value);
        let object = Object::from_value(&value).unwrap();
        let op = Op::Put { object, expect: Expect::Any, part: Part::Main };
        self.done(vec![Command::Write(vec![op])]);
    }

    pub(super) fn delete<T: Resource>(&mut self, namespace: &str, name: &str) {
        let key = Key::of::<T>(namespace, name);
        let op = Op::Delete { key, uid: String::new(), grace_seconds: None };
        self.done(vec![Command::Write(vec![op])]);
    }

    /// Applies a commit with exactly these objects, each in its own file.
    pub(super) fn commit(&mut self, digit: char, objects: Vec<Value>, deadline: Option<i64>) {
        let commit = CommitId::parse(&digit.to_string().repeat(40)).unwrap();
        let mut record = kinds::Commit::named(commit.as_str());
        record.status.timings.admitted_at = Some(self.now.0);
        record.status.deadline_seconds = deadline;
        record.status.changes.changed = objects.len() as u64;
        let base = self.view().head().map(|head| head.commit.to_string());
        record.status.rollout = Some(kinds::CommitRollout { base, ..Default::default() });
        let objects: Vec<Object> = objects.into_iter().map(admitted).collect();
        let keys: Vec<&Key> = objects.iter().map(Object::key).collect();
        let gone = self.view().origins().map(|(key, _)| key.clone());
        let deletes = gone.filter(|key| !keys.contains(&key)).collect();
        let desired = |object: &Object| {
            let file = format!("{}.yaml", object.key().name);
            let origin = Origin {
                source: MAIN_SOURCE.into(),
                commit: commit.clone(),
                file,
                line: 3,
                made_by: None,
                open: false,
                ended: None,
                digest: format!("{:x}", model::fnv1a(object.bytes())),
                manifest_hash: Default::default(),
                rollouts: Default::default(),
            };
            let mut desired = DesiredObject { object: object.clone(), origin, base: None };
            desired.origin.rollouts = rollout::assign(self.view(), &desired, Default::default());
            desired
        };
        let adopt = Adopt {
            source: MAIN_SOURCE.into(),
            commit: commit.clone(),
            base: self.view().head().map(|h| h.commit.clone()),
            record: Object::of(&record).unwrap(),
            git_source: None,
            upserts: objects.iter().map(desired).collect(),
            deletes,
            left: vec![],
            part: 0,
            parts: 1,
            merged: None,
        };
        self.done(vec![Command::Adopt(Box::new(adopt))]);
    }

    /// Adds a ready, reachable node.
    pub(super) fn node(&mut self, name: &str, cpu: &str, memory: &str) {
        let since = self.now.to_time();
        let status = json!({
            "allocatable": { "cpu": cpu, "memory": memory, "pods": "110" },
            "conditions": [{
                "type": "Ready", "status": "True", "reason": "KubeletReady", "message": "ready",
                "lastTransitionTime": since, "lastHeartbeatTime": since,
            }],
        });
        let labels = [("kubernetes.io/hostname".to_owned(), name.to_owned())].into();
        self.last_contacts.insert(NodeName::new(name), self.now);
        let node = NodeName::new(name);
        self.done(vec![Command::ObserveNode {
            node,
            labels,
            status,
            pod_range: String::new(),
            merged: None,
        }]);
    }

    pub(super) fn all<T>(&self) -> Vec<(&Object, &T)>
    where
        T: Metadata<Ty = ObjectMeta> + DeserializeOwned + Send + Sync + 'static,
    {
        self.view().list::<T>(None).collect()
    }

    pub(super) fn get<T>(&self, name: &str) -> &T
    where
        T: Metadata<Ty = ObjectMeta> + DeserializeOwned + Send + Sync + 'static,
    {
        let namespace = if CLUSTER_WIDE.contains(&T::KIND) { "" } else { "default" };
        self.view().get::<T>(namespace, name).unwrap()
    }

    pub(super) fn get_commit(&self, digit: char) -> &kinds::Commit {
        self.view().get("", &digit.to_string().repeat(40)).unwrap()
    }

    /// The pods that have a node, in order of names.
    pub(super) fn bound(&self) -> Vec<(Key, String)> {
        let bound = |p: &Pod| p.spec.as_ref().is_some_and(|s| s.node_name.is_some());
        let pods = self.all::<Pod>().into_iter().filter(|(_, p)| bound(p));
        pods.map(|(o, _)| (o.key().clone(), o.uid().to_owned())).collect()
    }

    /// The node of a pod reports the pod as running, ready or not.
    pub(super) fn report(&mut self, key: &Key, ready: bool) {
        let status = self.running(key, ready);
        self.observe(key, status, false);
    }

    fn running(&self, key: &Key, ready: bool) -> PodStatus {
        PodStatus {
            phase: Some("Running".to_owned()),
            pod_ip: Some(address(key)),
            conditions: Some(vec![self.ready(ready)]),
            ..PodStatus::default()
        }
    }

    /// The node of a pod rejects it; returns the pod's key and uid.
    pub(super) fn refuse(&mut self, key: &Key) -> (Key, String) {
        let status = PodStatus {
            phase: Some("Failed".to_owned()),
            reason: Some("NodePorts".to_owned()),
            start_time: Some(self.now.to_time()),
            ..PodStatus::default()
        };
        self.observe(key, status, false);
        self.settle();
        (key.clone(), self.view().object(key).unwrap().uid().to_owned())
    }

    fn ready(&self, ready: bool) -> PodCondition {
        PodCondition {
            type_: "Ready".to_owned(),
            status: if ready { "True" } else { "False" }.to_owned(),
            last_transition_time: Some(self.now.to_time()),
            ..PodCondition::default()
        }
    }

    pub(super) fn observe(&mut self, key: &Key, status: PodStatus, gone: bool) {
        self.observe_all(vec![(key.clone(), status, gone)]);
    }

    /// Each node reports its pods in one message.
    fn observe_all(&mut self, all: Vec<(Key, PodStatus, bool)>) {
        let mut by_node: BTreeMap<NodeName, Vec<ObservedPod>> = BTreeMap::new();
        for (key, status, gone) in all {
            let Some(object) = self.view().object(&key) else { continue };
            let spec = object.view::<Pod>().and_then(|pod| pod.spec.as_ref());
            let Some(node) = spec.and_then(|spec| spec.node_name.as_deref()) else { continue };
            let (uid, status) = (object.uid().to_owned(), Box::new(status));
            let pods = by_node.entry(NodeName::new(node)).or_default();
            pods.push(ObservedPod { key, uid, status, gone });
        }
        for (node, pods) in by_node {
            let pods = pods.into_iter().map(Into::into).collect();
            self.done(vec![Command::Observe { node, pods }]);
        }
    }

    /// Every node starts its assigned pods, and finishes those that are being deleted.
    pub(super) fn run_pods(&mut self) {
        let report = |(key, _): (Key, String)| {
            let object = self.view().object(&key)?;
            let phase = object.view::<Pod>().and_then(|p| p.status.as_ref()?.phase.as_deref());
            if object.is_terminating() {
                return Some((key, PodStatus::default(), true));
            }
            let status = (phase == Some("Pending")).then(|| self.running(&key, true))?;
            Some((key, status, false))
        };
        let reports = self.bound().into_iter().filter_map(report).collect();
        self.observe_all(reports);
    }

    /// Runs nodes and controllers until nothing changes.
    pub(super) fn roll(&mut self) {
        for _ in 0..ROUNDS_MAX {
            let before = self.view().revision();
            self.settle();
            self.run_pods();
            if self.view().revision() == before {
                return;
            }
        }
        panic!("still moving");
    }

    /// The messages of the events with this reason, the oldest first.
    pub(super) fn messages(&self, reason: &str) -> Vec<String> {
        let mut messages: Vec<_> = self
            .all::<Event>()
            .into_iter()
            .filter(|(_, e)| e.reason.as_deref() == Some(reason))
            .map(|(o, e)| (o.revision(), e.message.clone().unwrap_or_default()))
            .collect();
        messages.sort();
        messages.into_iter().map(|(_, message)| message).collect()
    }

    pub(super) fn taints(&self, node: &str) -> Vec<String> {
        let spec = self.get::<Node>(node).spec.clone().unwrap_or_default();
        let taints = spec.taints.into_iter().flatten();
        taints.map(|t| format!("{}:{}", t.key, t.effect)).collect()
    }
}

/// An IP address that depends only on the pod's name.
fn address(key: &Key) -> String {
    let hash = model::fnv1a(key.name.as_bytes());
    let [a, b, c, ..] = hash.to_be_bytes();
    format!("10.{a}.{b}.{c}")
}

pub(super) fn admitted(value: Value) -> Object {
    let strict = kinds::Strictness::Strict;
    kinds::admit(value, strict).unwrap_or_else(|e| panic!("{e:?}")).object
}

pub(super) fn deployment(name: &str, replicas: i32, image: &str, spec: Value) -> Value {
    let mut value = json!({
        "apiVersion": "apps/v1", "kind": "Deployment",
        "metadata": { "name": name, "namespace": "default" },
        "spec": {
            "replicas": replicas,
            "selector": { "matchLabels": { "app": name } },
            "template": {
                "metadata": { "labels": { "app": name } },
                "spec": { "containers": [{ "name": "c", "image": image }] },
            },
        },
    });
    for (field, inner) in spec.as_object().into_iter().flatten() {
        value["spec"][field] = inner.clone();
    }
    value
}

pub(super) fn pod(name: &str, cpu: &str, spec: Value) -> Value {
    let mut value = json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": { "name": name, "namespace": "default", "labels": { "app": name } },
        "spec": { "containers": [{
            "name": "c", "image": "c", "resources": { "requests": { "cpu": cpu } },
        }] },
    });
    for (field, inner) in spec.as_object().into_iter().flatten() {
        value["spec"][field] = inner.clone();
    }
    value
}
