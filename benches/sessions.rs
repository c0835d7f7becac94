//! The time a leader needs to compute the updates for 100 agents after one change, among 1,000
//! Services with two endpoints each, in memory. Run with `cargo bench -- sessions`.

use std::time::Instant;

use mainstay::{
    controllers::cluster::assign::SentState,
    model::{NodeName, Revision},
};
use serde_json::{Value, json};

use crate::{
    common::{self, Result},
    placing::{Log, NOW, tell},
};

const AGENTS: usize = 100;
const SERVICES: usize = 1000;
const PODS_OF_AGENT: usize = 20;
/// The changes of one measurement: half of them exchange an endpoint, half a pod.
const CHANGES: usize = 100;
const TIMES: usize = 5;

pub(crate) fn run() -> Result<()> {
    common::title("sessions: one change for 100 agents, 1,000 Services, in memory");
    let mut log = Log::new();
    (0..AGENTS).for_each(|number| log.node(number));
    log.put((0..SERVICES).map(service))?;
    log.put((0..SERVICES).map(|number| slice(number, 1)))?;
    log.put((0..AGENTS * PODS_OF_AGENT).map(|number| pod(number, 1)))?;
    let sessions = (0..AGENTS).map(|number| SentState::nothing(NodeName::new(&node(number))));
    let mut sessions: Vec<SentState> = sessions.collect();
    let mut record_message = |log: &Log| -> usize {
        let heard = |session: &mut SentState| {
            let updates = session.update(log.view(), Revision(u64::MAX), NOW);
            usize::from(!updates.is_empty())
        };
        sessions.iter_mut().map(heard).sum()
    };
    record_message(&log);
    let mut times = Vec::new();
    for round in 0..TIMES {
        let (mut spent, mut heard) = (0.0, 0);
        for number in 0..CHANGES {
            let version = 2 + round;
            let changed =
                if number % 2 == 0 { slice(number, version) } else { pod(number, version) };
            log.put([changed].into_iter())?;
            let begun = Instant::now();
            heard += record_message(&log);
            spent += begun.elapsed().as_secs_f64() * 1000.0;
        }
        // Every agent needs an endpoint, and one agent needs a pod.
        assert_eq!(heard, CHANGES / 2 * (AGENTS + 1));
        times.push(spent / CHANGES as f64);
    }
    // 20 changes a second are a rollout of some three pods a second.
    tell("one change for all agents", "ms", times, |median| median * 20.0 <= 100.0);
    Ok(())
}

fn node(number: usize) -> String {
    format!("node-{number:04}")
}

fn service(number: usize) -> Value {
    json!({ "apiVersion": "v1", "kind": "Service",
        "metadata": { "name": format!("web{number}"), "namespace": "default" },
        "spec": { "ports": [{ "port": 80 }] } })
}

fn slice(number: usize, version: usize) -> Value {
    let endpoint = |last: usize| {
        json!({ "addresses": [format!("10.244.{}.{last}", number % 250)],
            "conditions": { "ready": true } })
    };
    json!({ "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice",
        "metadata": { "name": format!("web{number}"), "namespace": "default",
            "labels": { "kubernetes.io/service-name": format!("web{number}") } },
        "addressType": "IPv4", "ports": [{ "port": 80 }],
        "endpoints": [endpoint(version), endpoint(200)] })
}

fn pod(number: usize, version: usize) -> Value {
    json!({ "apiVersion": "v1", "kind": "Pod",
        "metadata": { "name": format!("pod{number}"), "namespace": "default",
            "labels": { "version": version.to_string() } },
        "spec": { "nodeName": node(number % AGENTS),
            "containers": [{ "name": "c", "image": "c:1" }] } })
}
