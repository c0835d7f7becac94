//! The data that a new cluster takes over from a previous one: from its State, or from its status
//! branch.

use controllers::{recall::PreviousCluster, survivors::Patience};
use model::{CommitName, RequestId, Timestamp};
use state::{Entry, Outcome, Refusal, State, View};

/// The State of a new cluster that resumes from `view` and waits `return_seconds` for the nodes of
/// the previous cluster. Also returns the rejections that occurred along the way, which only delay
/// nodes.
///
/// `ids` are random: the new cluster's id, and the id of the first entry.
pub fn resumed(
    view: &View,
    cluster: u64,
    request: RequestId,
    now: Timestamp,
    return_seconds: i64,
) -> (State, Vec<Refusal>) {
    let mut state = State::resumed(view, &format!("{cluster:016x}"), now);
    let commands = controllers::resume::prepare(state.view(), Patience::new(now, return_seconds));
    let outcomes = state.apply(Entry::new(request, now, commands));
    let refused = outcomes.into_iter().filter_map(|outcome| match outcome {
        Outcome::Refused(refusal) => Some(refusal),
        Outcome::Done(_) => None,
    });
    let refused = refused.collect();
    (state, refused)
}

/// Adds the content of one file of the status branch.
pub fn recall(recalled: &mut PreviousCluster, path: &str, bytes: &[u8]) {
    if path.starts_with("nodes/") {
        if let Some(node) = report::NodeFile::read(bytes) {
            recalled.put_node(&node.summary.name, &node.pod_range, node.summary.ready);
        }
    } else if let Some(name) = path.strip_prefix("commits/") {
        let name = name.strip_suffix(".yaml").and_then(CommitName::parse);
        if let Some((name, commit)) = name.zip(report::CommitFile::read(bytes))
            && let Some(admitted_at) = commit.admitted_at()
        {
            recalled.put_commit(&name, admitted_at, commit.timings.healthy.is_some());
        }
    } else if let Some(object) = report::ObjectFile::read(bytes)
        && let (Some(service), "Service") = (&object.service, object.kind.as_str())
    {
        let (namespace, name) = (&object.namespace, &object.name);
        recalled.put_service(namespace, name, &service.cluster_ip, &service.ports);
    }
}
