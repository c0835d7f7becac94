//! Decides whether a node creates, joins or leaves the group of a Service.
//!
//! A second group would start from the empty state, so creating one is a critical section. Its lock
//! is the status of the Nodes, which every agent receives in the order of the servers' log: a node
//! writes a claim, and enters once it sees its own claim and nobody else's.

use crate::topology::{GroupId, Holding, Topology};

/// The number of voters below which a group does not shrink only because pods are missing: they may
/// be between two versions, or scaled to zero.
const VOTERS_KEPT: usize = 3;

/// What a node does about a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Hold nothing, not even a claim; the text says what the node's pods wait for.
    Wait(String),
    /// Publish a claim, or keep it.
    Claim,
    /// Create the group, with this node as its only voter.
    Create,
    /// Run the node's member of a group, with a new log if it has none.
    Run(GroupId),
    /// Move the node's log aside, because a recovered group has replaced it.
    Retire,
    /// Keep the log, and run nothing until a person has chosen among unrelated groups.
    Conflict,
}

/// The action of a node that holds `own`.
pub fn next_action(
    node: &str,
    own: Option<Holding>,
    has_pods: bool,
    topology: &Topology,
) -> Action {
    let others = || topology.holdings.iter().filter(|(other, _)| *other != node);
    let log = own.and_then(Holding::group);
    let groups =
        std::collections::BTreeSet::from_iter(others().filter_map(|(_, h)| h.group()).chain(log));
    match groups.last().copied() {
        Some(newest) if groups.len() > 1 && !newest.is_recovered => Action::Conflict,
        Some(newest) if log.is_some_and(|own| own != newest) => Action::Retire,
        Some(newest) if has_pods || log.is_some() => Action::Run(newest),
        _ if !has_pods => Action::Wait(String::new()),
        _ => match (others().next(), &topology.awaited) {
            (_, Some(other)) => Action::Wait(format!(
                "waiting for node {other} of the previous cluster, which may have the log: delete the Node if it is lost"
            )),
            (Some((other, _)), _) if own.is_none() || other.as_str() < node => {
                Action::Wait(format!("waiting for node {other} to create the Raft group"))
            }
            (None, _) if own.is_some() && topology.holdings.get(node) == own.as_ref() => {
                Action::Create
            }
            _ => Action::Claim,
        },
    }
}

/// A member, as the leader sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// Its Raft ID.
    pub id: u64,
    /// Its node.
    pub node: String,
    /// Whether it votes.
    pub is_voter: bool,
    /// Whether it has responded recently.
    pub is_responsive: bool,
}

/// The member that the leader removes next.
pub fn surplus<'a>(members: &'a [Member], topology: &Topology) -> Option<&'a Member> {
    let voters = || members.iter().filter(|member| member.is_voter);
    let is_needed = |one: &Member| {
        topology.pods_on(&one.node).any(|pod| one.is_responsive || !pod.is_terminating)
    };
    let keeps_quorum = |one: &Member| {
        2 * voters().filter(|other| other.id != one.id && other.is_responsive).count()
            > voters().count() - 1
    };
    let may_go = |one: &&Member| match voters().count() {
        _ if !one.is_voter => true,
        _ if !one.is_responsive && !topology.nodes.contains(&one.node) => keeps_quorum(one),
        // A single pod has moved, and two voters tolerate fewer failures than one.
        2 => {
            keeps_quorum(one)
                && voters().any(|other| topology.pods_on(&other.node).any(|pod| pod.is_ready))
        }
        count => count > VOTERS_KEPT && keeps_quorum(one),
    };
    members.iter().filter(|one| !is_needed(one)).filter(may_go).min_by_key(|one| one.is_responsive)
}
