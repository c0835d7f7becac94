//! Failed rollouts that are not rolled back automatically, and wait for a person to decide.

use std::fmt;

use kinds::{BlockedRollback, CommitStatus};
use model::{CommitId, CommitName, Key};
use state::{Command, View};

use crate::{data_use, failure, fault, fault::Fault, health, source_option, stopped};

/// Maximum number of commits that a suggested command names.
const COMMITS_MAX: usize = 10;

/// What prevents an automatic rollback.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Obstacle {
    /// The object that prevents it, if one does.
    pub object: Option<Key>,
    /// The reason, as a sentence that names the object.
    pub reason: String,
    /// The commits at fault, newest first, if the cluster cannot build a valid revert of them even
    /// on request.
    pub git_revert: Vec<CommitId>,
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.reason)?;
        let ids: Vec<&str> =
            self.git_revert.iter().take(COMMITS_MAX).map(|id| id.short()).collect();
        match ids.len() {
            0 => Ok(()),
            all if all == self.git_revert.len() => {
                write!(f, "; run `git revert {}`, correct the result and push it", ids.join(" "))
            }
            _ => write!(f, "; revert the {} commits at fault with Git", self.git_revert.len()),
        }
    }
}

/// The commands that record why the rollback of `bad` needs a person. The commit stays applied.
pub fn record(view: &View, bad: &CommitName, obstacle: &Obstacle) -> Vec<Command> {
    let mut why = obstacle.to_string();
    if obstacle.git_revert.is_empty() {
        let (id, option) = (bad.id.short(), source_option(&bad.source));
        why += &format!(
            "; `mainstay rollback --failed {id}{option}` reverts it anyway, and --dry-run shows the \
             risks"
        );
    }
    failure::give_up(view, bad, &why, |failure| {
        Some(BlockedRollback {
            pending: true,
            object: obstacle.object.as_ref().map(Key::to_path).unwrap_or_default(),
            message: failure::skipped(&bad.id, &why).message,
            commits: failure.commits,
            objects: failure.objects,
            namespaces: failure.namespaces,
        })
    })
}

/// Follows a commit that waits for a decision, until all failed workloads have recovered or were
/// changed by later commits.
pub(crate) fn update(view: &View, name: &CommitName, status: &mut CommitStatus) {
    let Some(blocked) = status.pending_rollback().cloned() else { return };
    let Some(rollout) = &mut status.rollout else { return };
    data_use::record(view, name, rollout);
    let is_failing = |key: &Key| {
        kinds::is_workload(key)
            && !fault::is_overtaken(view, name, key)
            && (!health::is_current(view, key)
                || view.object(key).is_some_and(stopped::has_no_replicas))
    };
    if !Fault::of_blocked(&blocked).objects.iter().any(is_failing) {
        status.warnings.retain(|warning| warning.message != blocked.message);
        rollout.blocked = Some(BlockedRollback { pending: false, ..blocked });
    }
}
