//! The speed of the scheduler, in memory: 10,000 pods are placed on 5,000 simulated nodes, and each
//! placed pod counts for the next; then one of 10,000 settled workloads changes, until nothing is
//! left to plan. Run with `cargo bench -- placing`.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use mainstay::{
    controllers::{Inputs, Pool, Timing, WorkQueue, survivors::Survivors},
    model::{Object, RequestId, Timestamp},
    scheduler::Cluster,
    state::{ClusterConfig, Command, Entry, Expect, Op, Part, State, View},
};
use serde_json::{Value, json};

use crate::common::{self, Result};

const NODES: usize = 5000;
const PODS: usize = 10_000;
const ZONES: usize = 3;
/// How often each case is measured.
const TIMES: usize = 5;
/// Objects that are stored by one command.
const TOGETHER: usize = 500;

/// A fixed time: no step waits.
pub(crate) const NOW: Timestamp = Timestamp(1_790_000_000_000);

pub(crate) fn run() -> Result<()> {
    common::title("placing: 10,000 pods on 5,000 nodes, in memory");
    let mut log = Log::new();
    (0..NODES).for_each(|number| log.node(number));
    let state = log.state;
    let zones = json!({ "topologySpreadConstraints": [constraint("topology.kubernetes.io/zone")] });
    let hosts = json!({ "topologySpreadConstraints": [constraint("kubernetes.io/hostname")] });
    let apart = json!({ "affinity": { "podAntiAffinity": {
        "requiredDuringSchedulingIgnoredDuringExecution": [{
            "topologyKey": "kubernetes.io/hostname",
            "labelSelector": { "matchLabels": { "app": "APP" } } }] } } });
    for (what, owners, spec, aim) in [
        ("pods that say nothing", 0, json!({}), 20_000.0),
        ("of 100 Deployments", 100, json!({}), 20_000.0),
        ("of 10,000 Deployments", PODS, json!({}), 5000.0),
        ("spread over zones, 100 Deployments", 100, zones, 5000.0),
        ("spread over nodes, 100 Deployments", 100, hosts, 5000.0),
        ("never two on a node, 100 Deployments", 100, apart, 5000.0),
    ] {
        let pods: Vec<Object> = (0..PODS).map(|i| pod(i, owners, &spec)).collect::<Result<_>>()?;
        let rates = (0..TIMES).map(|_| rate(&state, &pods)).collect::<Result<Vec<f64>>>()?;
        tell(what, "pods a second", rates, |median| median >= aim);
    }
    one_change(state)
}

fn constraint(key: &str) -> Value {
    json!({ "topologyKey": key, "maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule",
        "labelSelector": { "matchLabels": { "app": "APP" } } })
}

pub(crate) fn tell(what: &str, unit: &str, mut figures: Vec<f64>, reached: impl Fn(f64) -> bool) {
    figures.sort_by(f64::total_cmp);
    let (least, median, most) = (figures[0], figures[TIMES / 2], figures[TIMES - 1]);
    let verdict = if reached(median) { "reached" } else { "NOT reached" };
    eprintln!("{what}: {median:.1} {unit} ({least:.1} to {most:.1}): {verdict}");
}

/// How many pods are placed per second.
fn rate(state: &State, pods: &[Object]) -> Result<f64> {
    let mut cluster = Cluster::of(state.view());
    let begun = Instant::now();
    for pod in pods {
        let node = cluster.place(pod).map_err(|why| why.to_string())?;
        cluster.assume(pod, &node);
    }
    Ok(pods.len() as f64 / begun.elapsed().as_secs_f64())
}

fn admitted(value: Value) -> Result<Object> {
    let admitted = mainstay::kinds::admit(value, mainstay::kinds::Strictness::Strict);
    Ok(admitted.map_err(|problems| format!("{problems:?}"))?.object)
}

fn pod(number: usize, owners: usize, spec: &Value) -> Result<Object> {
    let app = format!("app{}", number.checked_rem(owners).unwrap_or_default());
    let mut value = json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": { "name": format!("p{number}"), "namespace": "default",
            "uid": format!("uid-{number}"), "labels": { "app": app } },
        "spec": serde_json::from_str::<Value>(&spec.to_string().replace("APP", &app))?,
    });
    let requests = json!({ "requests": { "cpu": "100m", "memory": "128Mi" } });
    value["spec"]["containers"] = json!([{ "name": "c", "image": "c:1", "resources": requests }]);
    if owners > 0 {
        value["metadata"]["ownerReferences"] = json!([{ "apiVersion": "apps/v1",
            "kind": "ReplicaSet", "name": app, "uid": app, "controller": true }]);
    }
    let object = admitted(value)?;
    // Decodes the pod: in a cluster, controllers have decoded it before the scheduler.
    let _ = object.view::<k8s_openapi::api::core::v1::Pod>();
    Ok(object)
}

/// Applies commands to a State, each entry with its own id.
pub(crate) struct Log {
    state: State,
    entries: u128,
}

impl Log {
    /// The log of an empty cluster.
    pub(crate) fn new() -> Self {
        let mut log = Self { state: State::default(), entries: 0 };
        log.apply(vec![Command::Configure(ClusterConfig::with_id("bench"))]);
        log
    }

    pub(crate) fn view(&self) -> &View {
        self.state.view()
    }

    /// Adds a ready node, named by its number.
    pub(crate) fn node(&mut self, number: usize) {
        let name = format!("node-{number:04}");
        let labels = [
            ("kubernetes.io/hostname".to_owned(), name.clone()),
            ("topology.kubernetes.io/zone".to_owned(), format!("zone-{}", number % ZONES)),
        ];
        self.apply(vec![Command::ObserveNode {
            node: mainstay::model::NodeName::new(&name),
            labels: labels.into(),
            status: json!({
                "allocatable": { "cpu": "32", "memory": "64Gi", "pods": "110" },
                "conditions": [{ "type": "Ready", "status": "True" }],
            }),
            pod_range: String::new(),
            merged: None,
        }]);
    }

    fn apply(&mut self, commands: Vec<Command>) {
        self.entries += 1;
        let id = RequestId(self.entries.wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835));
        self.state.apply(Entry::new(id, NOW, commands));
    }

    pub(crate) fn put(&mut self, objects: impl Iterator<Item = Value>) -> Result<()> {
        let ops = objects.map(|value| {
            let object = mainstay::kinds::create(&admitted(value)?);
            Ok(Op::Put { object, expect: Expect::Any, part: Part::Main })
        });
        let ops = ops.collect::<Result<Vec<Op>>>()?;
        for ops in ops.chunks(TOGETHER) {
            self.apply(vec![Command::Write(ops.to_vec())]);
        }
        Ok(())
    }

    /// Runs rounds of the controllers until they plan no more commands; returns the time that the
    /// controllers took.
    fn settle(&mut self, work_queue: &mut WorkQueue) -> Duration {
        let (last_contacts, timing, survivors) =
            (BTreeMap::new(), Timing::default(), Survivors::default());
        let (pool, unheard) = (Pool::default(), BTreeSet::new());
        let mut spent = Duration::ZERO;
        loop {
            let inputs = Inputs {
                now: NOW,
                last_contacts: &last_contacts,
                unheard: &unheard,
                witnesses: &Default::default(),
                leads_since: NOW,
                steps: mainstay::model::ClockSteps::NONE,
                timing: &timing,
                free_bytes: u64::MAX,
                root_ca: "",
                servers: &[],
                survivors: &survivors,
                pool: &pool,
            };
            let begun = Instant::now();
            let planned = work_queue.round(self.state.view(), &inputs);
            spent += begun.elapsed();
            let commands: Vec<Command> = planned.into_iter().flat_map(|p| p.commands).collect();
            if commands.is_empty() {
                return spent;
            }
            commands.chunks(64).for_each(|commands| self.apply(commands.to_vec()));
        }
    }
}

/// Measures the time until one of 10,000 Deployments has a second pod planned.
fn one_change(state: State) -> Result<()> {
    let mut log = Log { state, entries: 1 << 64 };
    let mut work_queue = WorkQueue::default();
    let deployment = |number: usize, replicas: usize| {
        let app = format!("app{number}");
        let container = json!({ "name": "c", "image": "c:1",
            "resources": { "requests": { "cpu": "100m", "memory": "128Mi" } } });
        json!({ "apiVersion": "apps/v1", "kind": "Deployment",
            "metadata": { "name": app, "namespace": "default" },
            "spec": { "replicas": replicas, "selector": { "matchLabels": { "app": app } },
                "template": { "metadata": { "labels": { "app": app } },
                    "spec": { "containers": [container] } } } })
    };
    log.put((0..PODS).map(|number| deployment(number, 1)))?;
    log.settle(&mut work_queue);
    let mut times = Vec::new();
    for number in 0..TIMES {
        log.put([deployment(number * 7, 2)].into_iter())?;
        times.push(log.settle(&mut work_queue).as_secs_f64() * 1000.0);
    }
    tell("one change among 10,000 workloads", "ms", times, |median| median <= 5.0);
    Ok(())
}
