//! The sessions of agents.

use std::time::Duration;

use model::{
    Object, RequestId, Revision, Timestamp,
    session::{Hello, Survivor, ToAgent, ToServer},
};
use serde_json::json;
use state::{Command, Draft, LOG_VERSION, Op, Outcome, Refusal};
use testutil::{Cluster, key};

use super::drive::{clocks, n1, settle};
use crate::{Agents, Driver, Reply, Session, SessionWork, greeting, reply};

fn hello(cluster: &str) -> Hello {
    Hello {
        node: n1(),
        version: String::new(),
        generation: Revision(0),
        cluster: cluster.to_owned(),
        pod_range: String::new(),
        reads_leases: true,
        labels: Default::default(),
        status: Box::default(),
    }
}

/// An agent must not receive an assignment without its survivors, and so remove them, before the
/// controllers have seen them.
#[test]
fn agent_with_surviving_pods_gets_no_assignment_until_adoption_is_decided() {
    let (mut cluster, mut agents) = (Cluster::web(), Agents::default());
    let mut driver = Driver::new(Default::default(), clocks(0, 0), Default::default());
    settle(&mut driver, &mut cluster, &agents, clocks(0, 0));
    agents.begin(&n1(), Duration::ZERO);
    let now = clocks(1, 1).now;
    let mut session = Session::new(&hello("lost"), cluster.state.view(), 120);
    assert!(
        session.needs_survivor_report()
            && session.next(cluster.state.view(), &agents, now).is_none()
    );
    let pod = json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": { "name": "old", "namespace": "default", "uid": "u" }, "spec": {},
    });
    let status = serde_json::from_value(json!({ "phase": "Running" })).unwrap();
    let survivor = Survivor { pod: Object::from_value(&pod).unwrap(), status: Box::new(status) };
    assert!(agents.record_message(
        &n1(),
        &ToServer::Survivors(vec![survivor]),
        Duration::from_secs(1)
    ));
    assert!(driver.has_news(&agents));
    assert!(!driver.rested(cluster.state.view(), &mut agents), "it has not seen the survivor");
    assert!(session.next(cluster.state.view(), &agents, now).is_none());
    assert!(session.waits_for_agents());
    settle(&mut driver, &mut cluster, &agents, clocks(1, 1));
    assert!(driver.rested(cluster.state.view(), &mut agents));
    let mut works = Vec::new();
    while let Some(work) = session.next(cluster.state.view(), &agents, now) {
        match work {
            SessionWork::Propose(commands) => {
                commands.into_iter().for_each(|command| cluster.run(command));
                works.push("propose");
            }
            SessionWork::Judged { kept, lost } => {
                assert_eq!((kept, lost.len()), (0, 1));
                agents.leave(&n1());
                works.push("judged");
            }
            SessionWork::Assign(updates) => {
                assert!(updates[0].whole);
                works.push("assign");
            }
        }
    }
    assert_eq!(works, ["propose", "judged", "assign"]);
    assert!(driver.has_news(&agents), "the survivors are gone");
}

fn delete_node(cluster: &mut Cluster) {
    let gone = Op::Delete { key: key("Node//n1"), uid: String::new(), grace_seconds: None };
    cluster.run(Command::Write(vec![gone]));
}

#[test]
fn session_of_a_deleted_node_ends_and_the_agent_can_register_again() {
    let mut cluster = Cluster::empty();
    let beat = || ToServer::Heartbeat(Timestamp(7));
    let answer = |cluster: &Cluster| reply(cluster.state.view(), &Agents::default(), &n1(), beat());
    assert!(matches!(answer(&cluster), Reply::Send(ToAgent::Heard(Timestamp(7)))));
    delete_node(&mut cluster);
    assert!(matches!(answer(&cluster), Reply::End(_)));
    let commands = greeting(cluster.state.view(), hello("test"));
    commands.into_iter().for_each(|command| cluster.run(command));
    assert!(matches!(answer(&cluster), Reply::Send(_)));
}

/// A hello with a label that the node lacks.
fn hello_from_a_zone() -> Hello {
    Hello { labels: [("zone".to_owned(), "a".to_owned())].into(), ..hello("test") }
}

/// If a user deletes a node while a report from its agent is on its way to the Raft log, the report
/// must not recreate the node.
#[test]
fn a_report_that_is_applied_after_the_deletion_of_its_node_is_refused() {
    let view = Cluster::empty().state.view().clone();
    let Reply::Propose(status) =
        reply(&view, &Agents::default(), &n1(), ToServer::Node(Box::default()))
    else {
        panic!("a status is proposed");
    };
    for commands in
        [vec![status], greeting(&view, hello("test")), greeting(&view, hello_from_a_zone())]
    {
        for format in 1..=LOG_VERSION {
            let mut cluster = Cluster::empty();
            let entry =
                Draft::new(commands.clone()).entry(&view, RequestId(99), Timestamp(9), format);
            delete_node(&mut cluster);
            let refusal = Refusal::NotFound(key("Node//n1"));
            assert_eq!(cluster.state.apply(entry), [Outcome::Refused(refusal)], "{commands:?}");
        }
    }
}

#[test]
fn agent_registration_updates_only_node_labels_and_status() {
    let mut cluster = Cluster::empty();
    let node = |cluster: &Cluster| cluster.state.view().object(&key("Node//n1")).unwrap().value();
    let before = node(&cluster);
    let commands = greeting(cluster.state.view(), hello_from_a_zone());
    commands.into_iter().for_each(|command| cluster.run(command));
    let after = node(&cluster);
    assert_eq!(after["metadata"]["labels"], json!({ "kubernetes.io/hostname": "n1", "zone": "a" }));
    assert_eq!(after["status"], json!({}));
    assert_eq!(after["spec"], before["spec"]);
    assert_eq!(after["metadata"]["uid"], before["metadata"]["uid"]);
}
