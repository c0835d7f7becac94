//! Rotation of the cluster's keys: its CA, and the token signing key.
//!
//! A step starts when every host has completed the previous one, so every host always trusts the
//! certificates that the others present, and a host that was offline can resume where it stopped.
//! `server::certificates::rotation` performs the steps.

use model::{NodeName, Timestamp};
use serde::{Deserialize, Serialize};

/// Seconds after which pods have the files with a new CA. A connected node writes them immediately.
const FILES_SECONDS: i64 = 30;

/// A step of a rotation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Step {
    /// Every host starts to trust both CAs; the old keys still sign.
    Accept,
    /// The new keys sign, and nodes renew their certificates. The servers still present
    /// certificates from the old CA, for users whose kubeconfig trusts only that CA.
    Renew,
    /// The servers renew their certificates, and both CAs are trusted.
    Show,
    /// The old CA is no longer trusted.
    Done,
}

/// The state of a rotation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Rotation {
    /// Increases with each step, and across rotations.
    pub number: u64,
    /// The current step.
    pub step: Step,
    /// The time at which the step started.
    pub since: Timestamp,
    /// The time until which the old CA is kept, for users.
    pub keep_until: Timestamp,
}

/// The progress of a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServerProgress {
    /// The server is unreachable.
    Silent,
    /// The server's release does not support rotation.
    Older,
    /// The server has completed the step with this number, or had none to complete (0).
    Did(u64),
}

/// The progress of a node, as the leader observed it when the node's agent last connected.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NodeProgress {
    /// Whether the agent is connected now.
    pub connected: bool,
    /// Whether the node trusts the new CA.
    pub accepts: bool,
    /// Whether the new CA has signed the node's certificate.
    pub renewed: bool,
}

/// All servers and nodes of the cluster.
#[derive(Clone, Debug, Default)]
pub struct Machines {
    /// The servers by address.
    pub servers: Vec<(String, ServerProgress)>,
    /// The nodes with agents.
    pub nodes: Vec<(NodeName, NodeProgress)>,
}

impl Rotation {
    /// The first step of a rotation. Keeps the old CA for `keep_seconds`; `last` is the number of
    /// the previous rotation.
    pub fn begin(last: u64, keep_seconds: i64, now: Timestamp) -> Self {
        let keep_until = now.plus_seconds(keep_seconds);
        Self { number: last + 1, step: Step::Accept, since: now, keep_until }
    }

    /// Whether some steps are left.
    pub fn is_open(&self) -> bool {
        self.step < Step::Done
    }

    /// The hosts that the current step is waiting for, each with a suggested action.
    pub fn obstacles(&self, machines: &Machines) -> Vec<String> {
        let servers = machines.servers.iter();
        let servers = servers.filter_map(|(address, found)| self.of_server(address, *found));
        let nodes = machines.nodes.iter().filter(|_| self.step < Step::Show);
        let nodes = nodes.filter_map(|(node, found)| self.of_node(node, *found));
        if self.is_open() { servers.chain(nodes).collect() } else { Vec::new() }
    }

    fn of_server(&self, address: &str, found: ServerProgress) -> Option<String> {
        match found {
            ServerProgress::Did(number) if number >= self.number => None,
            ServerProgress::Did(_) => Some(format!("server {address} is installing the new keys")),
            ServerProgress::Older => Some(outdated(address)),
            ServerProgress::Silent => Some(silent(address)),
        }
    }

    fn of_node(&self, node: &NodeName, found: NodeProgress) -> Option<String> {
        let NodeProgress { connected, accepts, renewed } = found;
        if accepts && (renewed || self.step == Step::Accept) {
            return None;
        }
        Some(match (connected, accepts) {
            (false, _) => format!(
                "node {node} is not connected; start its agent, or run `kubectl delete node {node}` if it is \
                 permanently lost"
            ),
            (true, false) => format!(
                "node {node} does not trust the new CA yet; if this persists, upgrade its agent"
            ),
            (true, true) => format!("node {node} is renewing its certificate"),
        })
    }

    /// The earliest time of the next step; the hosts need not be polled before then.
    pub fn due_at(&self) -> Timestamp {
        if self.step == Step::Renew { self.keeps_until() } else { self.since }
    }

    /// The next step, if it can start.
    pub fn next(&self, machines: &Machines, now: Timestamp) -> Option<Self> {
        if !self.obstacles(machines).is_empty() {
            return None;
        }
        let step = match self.step {
            _ if now < self.due_at() => return None,
            Step::Accept => Step::Renew,
            Step::Renew => Step::Show,
            Step::Show => Step::Done,
            Step::Done => return None,
        };
        Some(Self { number: self.number + 1, step, since: now, ..*self })
    }

    /// The time until which the servers present certificates from the old CA.
    pub fn keeps_until(&self) -> Timestamp {
        match self.step {
            Step::Accept => self.keep_until,
            _ => self.keep_until.max(self.since.plus_seconds(FILES_SECONDS)),
        }
    }
}

/// The reasons why a rotation cannot start; empty when it can. It needs every server, since one
/// that does not support rotation would lose contact with the others.
pub fn hindrances(servers: &[(String, ServerProgress)]) -> Vec<String> {
    let text = |(address, found): &(String, ServerProgress)| match found {
        ServerProgress::Did(_) => None,
        ServerProgress::Older => Some(outdated(address)),
        ServerProgress::Silent => Some(silent(address)),
    };
    servers.iter().filter_map(text).collect()
}

fn outdated(address: &str) -> String {
    format!("server {address} runs a release that does not support key rotation; upgrade it")
}

fn silent(address: &str) -> String {
    format!(
        "server {address} is unreachable; start it, or run `mainstay server remove {address}` if it is \
         permanently lost"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Timestamp = Timestamp(1_790_000_000_000);
    const DAY: i64 = 86_400;

    /// Whether the node trusts the new CA and has renewed its certificate; `None` when it was never
    /// seen.
    fn machines(server: ServerProgress, node: Option<(bool, bool)>) -> Machines {
        let seen = |(accepts, renewed)| NodeProgress { connected: true, accepts, renewed };
        let node = node.map(seen).unwrap_or_default();
        Machines {
            servers: vec![("a".into(), ServerProgress::Did(9)), ("b".into(), server)],
            nodes: vec![(NodeName::new("n"), node)],
        }
    }

    /// A step must not start while one host would reject another.
    #[test]
    fn rotation_step_waits_until_servers_and_nodes_finish_the_previous_one() {
        use ServerProgress::{Did, Older, Silent};
        let both = Some((true, true));
        let table = [
            (Step::Accept, Did(5), Some((true, false)), Ok(Step::Renew)),
            (Step::Accept, Did(4), both, Err("server b is installing the new keys")),
            (Step::Accept, Silent, both, Err("mainstay server remove b")),
            (Step::Accept, Older, both, Err("upgrade it")),
            (Step::Accept, Did(5), None, Err("kubectl delete node n")),
            (Step::Accept, Did(5), Some((false, false)), Err("upgrade its agent")),
            (Step::Renew, Did(5), both, Ok(Step::Show)),
            (Step::Renew, Did(5), Some((true, false)), Err("node n is renewing")),
            (Step::Renew, Silent, both, Err("server b is unreachable")),
            (Step::Renew, Did(5), None, Err("node n is not connected")),
            // A node that has done both may be offline for the remaining steps.
            (Step::Show, Did(5), None, Ok(Step::Done)),
            (Step::Show, Did(4), both, Err("server b is installing")),
        ];
        for (step, server, node, expected) in table {
            let now = Rotation { number: 5, step, since: NOW, keep_until: NOW };
            let machines = machines(server, node);
            let next = now.next(&machines, NOW.plus_seconds(FILES_SECONDS));
            let why = now.obstacles(&machines).join("; ");
            match expected {
                Ok(step) => {
                    assert_eq!(next.map(|next| (next.step, next.number)), Some((step, 6)), "{why}");
                }
                Err(part) => assert!(next.is_none() && why.contains(part), "{step:?}: {why}"),
            }
        }
    }

    #[test]
    fn old_ca_is_kept_for_the_grace_period_and_until_pods_have_the_new_one() {
        let all = machines(ServerProgress::Did(9), Some((true, true)));
        let begun = Rotation::begin(0, 30 * DAY, NOW);
        let renew = begun.next(&all, NOW).unwrap();
        assert_eq!(renew.next(&all, NOW.plus_seconds(30 * DAY - 1)), None);
        assert_eq!(renew.next(&all, NOW.plus_seconds(30 * DAY)).unwrap().step, Step::Show);
        let soon = Rotation { keep_until: NOW, ..renew };
        assert_eq!(soon.next(&all, NOW.plus_seconds(FILES_SECONDS - 1)), None);
        let done = soon.next(&all, NOW.plus_seconds(FILES_SECONDS)).unwrap();
        let done = done.next(&all, NOW.plus_seconds(FILES_SECONDS)).unwrap();
        assert!(!done.is_open() && done.next(&all, NOW.plus_seconds(99 * DAY)).is_none());
        assert_eq!(done.obstacles(&machines(ServerProgress::Silent, None)), [""; 0]);
    }

    #[test]
    fn rotation_requires_all_servers_to_be_reachable_and_up_to_date() {
        let all = |found| vec![("a".to_owned(), ServerProgress::Did(0)), ("b".to_owned(), found)];
        assert_eq!(hindrances(&all(ServerProgress::Did(0))), [""; 0]);
        assert!(
            hindrances(&all(ServerProgress::Older))[0]
                .contains("b runs a release that does not support")
        );
        assert!(hindrances(&all(ServerProgress::Silent))[0].contains("b is unreachable"));
    }
}
