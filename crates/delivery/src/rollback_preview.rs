//! The risks of a manual rollback, which its preview shows before a user decides.

use k8s_openapi::api::batch::v1::Job;
use kinds::CommitPurpose;
use model::{CommitId, Problem};
use state::{DesiredObject, MAIN_SOURCE, View};

use crate::{order, purpose, repository::GitCommit, template};

/// The warnings about the target of a rollback that undoes `commits`.
pub(crate) fn of_target(view: &View, target: &CommitId, commits: &[GitCommit]) -> Vec<Problem> {
    let mut messages = Vec::new();
    let status = view.commit_of(MAIN_SOURCE, target).map(|commit| &commit.status);
    if let Some(status) = status.filter(|status| order::has_failed(status)) {
        messages.push(format!(
            "the target {} failed ({}), and a rollback does not run hooks: {}",
            target.short(),
            status.reason,
            status.message
        ));
    }
    let is_operation =
        |commit: &GitCommit| purpose::declared(&commit.trailers) == CommitPurpose::Operation;
    if !commits.is_empty() && commits.iter().all(is_operation) {
        let mut message = "this only reverts operational writes".to_owned();
        if let Some(earlier) = before_last_change(view, target) {
            let earlier = earlier.short();
            message += &format!("; `mainstay rollback {earlier}` also reverts the last change");
        }
        messages.push(message);
    }
    messages.into_iter().map(|message| Problem { message, ..Problem::default() }).collect()
}

/// The commit that ran before the latest commit up to `from` that is not an operational write.
fn before_last_change(view: &View, from: &CommitId) -> Option<CommitId> {
    let rollout_of = |id: &CommitId| view.commit_of(MAIN_SOURCE, id)?.status.rollout.as_ref();
    let base_of = |id: &CommitId| CommitId::parse(rollout_of(id)?.base.as_deref()?);
    // A commit can be accepted twice, so the chain may be a cycle.
    let mut chain = std::iter::successors(Some(from.clone()), base_of)
        .take(view.commits_of(MAIN_SOURCE).count());
    let is_change =
        |id: &CommitId| rollout_of(id).is_some_and(|r| r.purpose != CommitPurpose::Operation);
    base_of(&chain.find(is_change)?)
}

/// The warnings about workloads that would open their data with a different image or command.
pub fn downgrades(view: &View, wanted: &[DesiredObject]) -> Vec<Problem> {
    let warning = |desired: &DesiredObject| {
        let key = desired.object.key();
        let live = view.object(key).filter(|_| kinds::is_workload(key) && !key.is::<Job>())?;
        let (next, now) = template::pod_spec(&desired.object).zip(template::pod_spec(live))?;
        let is_downgrade = template::has_claims(live) && !template::runs_same_program(&next, &now);
        is_downgrade.then(|| Problem {
            file: desired.origin.file.clone(),
            line: desired.origin.line,
            message: format!(
                "{key} would run an earlier image or command on data that the current version may have migrated; \
                 back it up first with `mainstay volume backup`"
            ),
            ..Problem::default()
        })
    };
    wanted.iter().filter_map(warning).collect()
}
