//! Prepares a cluster that resumes from an older State (`state::State::resumed`), so that nodes
//! keep their running pods even if these have changed since.
//!
//! Agents treat such a cluster as a new one: they report their survivors, and receive their
//! assignments when the latest commit has been read and the controllers are idle
//! ([`crate::survivors`]). A survivor that is in State stays as it is. One that is newer than State
//! replaces a pod that the controllers create for it.

use std::collections::BTreeSet;

use admission::join_token;
use controller_core::{batch::Batch, pods, survivors::home};
use k8s_openapi::api::core::v1::{Node, Pod, Secret};
use kinds::GitSource;
use model::{Key, NodeName, Object, session::Survivor};
use state::{Command, View};

use super::{
    cluster::{roster, token},
    survivors::Patience,
};

/// The commands that update an older State before a server resumes from it; each can be rejected
/// without affecting the others.
///
/// The cluster waits for nodes that were ready, so that no pod starts while another node may be
/// running it. Sources are treated as unread until they have been fetched. Join tokens are deleted,
/// because a token may have been used since.
pub fn prepare(view: &View, patience: Patience) -> Vec<Command> {
    let nodes = view.agent_nodes().map(|(object, node)| {
        let mut value = object.value();
        patience.mark(&mut value, is_ready(node));
        let mut batch = Batch::default();
        batch.replace(object, &value);
        batch
    });
    let sources = view.list::<GitSource>(None).map(|(object, source)| {
        let mut status = source.status.clone();
        status.observed_commit = None;
        let mut batch = Batch::default();
        batch.status(object, &status);
        batch
    });
    let tokens = view.list::<Secret>(Some(token::NAMESPACE)).filter(|(object, secret)| {
        secret.type_.as_deref() == Some(join_token::TYPE) && view.origin(object.key()).is_none()
    });
    let tokens = tokens.map(|(object, _)| {
        let mut batch = Batch::default();
        batch.delete(object);
        batch
    });
    let names = view.agent_nodes().map(|(object, _)| NodeName::new(&object.key().name));
    let previous = roster::inherit(view, names.collect());
    let previous = (!previous.is_empty()).then_some(Command::Write(previous));
    let mut rosters = Batch::default();
    roster::forget(view, &mut rosters);
    let batches = nodes.chain(sources).chain(tokens).chain([rosters]);
    batches.flat_map(Batch::into_commands).chain(previous).collect()
}

fn is_ready(node: &Node) -> bool {
    let conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.into_iter().any(|c| c.type_ == "Ready" && c.status == "True")
}

/// Removes the pods that State shows as running on a node but that are not among the survivors its
/// agent reports: they were replaced after State was saved. Their controllers create new pods,
/// which the survivors then replace.
///
/// Pods without such a controller stay: the agent determines their status.
pub fn remove_replaced(view: &View, node: &NodeName, reported: &[Survivor]) -> Vec<Command> {
    let runs: BTreeSet<&str> = reported.iter().map(|survivor| survivor.pod.uid()).collect();
    let is_replaced = |pod: &&Object| {
        let is_running = pod.view::<Pod>().is_some_and(|pod| pods::phase(pod) == "Running");
        is_running && !pod.is_terminating() && !runs.contains(pod.uid()) && is_made_again(pod)
    };
    let mut batch = Batch::default();
    let replaced = view.pods_on(node).filter(is_replaced);
    replaced.for_each(|pod| batch.delete_after(pod, Some(0)));
    batch.into_commands()
}

/// Whether a controller creates another pod for this one, and does not count it as a run.
fn is_made_again(pod: &Object) -> bool {
    let home: Option<Key> = home(pod);
    home.is_some_and(|home| home != *pod.key())
}
