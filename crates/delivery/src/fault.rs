//! What failed in a rollout, and in which of the applied commits.

use std::collections::BTreeSet;

use kinds::{BlockedRollback, CommitFailure};
use model::{CommitId, CommitName, Key};
use state::View;

use crate::rollout;

/// The subject of a rollback.
#[derive(Clone, Debug, Default)]
pub(crate) struct Fault {
    /// The applied commits that changed the failed objects, oldest first.
    pub(crate) commits: Vec<CommitId>,
    /// The failed workloads and their configuration.
    pub(crate) objects: BTreeSet<Key>,
    /// The only namespaces that are rolled back; all if empty.
    pub(crate) namespaces: Vec<String>,
}

impl Fault {
    pub(crate) fn of_failure(failure: &CommitFailure) -> Self {
        Self::parse(&failure.commits, &failure.objects, &failure.namespaces)
    }

    pub(crate) fn of_blocked(blocked: &BlockedRollback) -> Self {
        Self::parse(&blocked.commits, &blocked.objects, &blocked.namespaces)
    }

    fn parse(commits: &[String], objects: &[String], namespaces: &[String]) -> Self {
        Self {
            commits: commits.iter().filter_map(|id| CommitId::parse(id)).collect(),
            objects: objects.iter().filter_map(|path| Key::parse(path).ok()).collect(),
            namespaces: namespaces.to_vec(),
        }
    }
}

/// Whether a commit after `bad` has started another rollout of an object, or removed the workload.
pub(crate) fn is_overtaken(view: &View, bad: &CommitName, key: &Key) -> bool {
    let Some(origin) = view.origin_in(&bad.source, key) else { return kinds::is_workload(key) };
    let failed_at = view.commit(bad).and_then(|commit| commit.status.timings.admitted_at);
    let newest = origin.rollouts.last().and_then(|id| view.commit_of(&bad.source, id));
    newest.is_some_and(|c| c.status.timings.admitted_at > failed_at && !rollout::is_operation(c))
}
