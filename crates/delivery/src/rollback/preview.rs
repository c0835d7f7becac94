//! The risks of a manual rollback, which its preview shows before a user decides.

use k8s_openapi::api::core::v1::Secret;
use kinds::{CommitPurpose, CommitState, GitSource};
use model::{CommitId, Key, Object, Problem};
use render::Manifests;
use state::View;

use crate::template::runs_to_completion;
use crate::{
    data_use::DataVolumes,
    order, purpose,
    repository::{GitCommit, changed_objects},
    template,
};

/// The warnings about the target of a rollback that undoes `commits`.
pub(super) fn of_target(
    view: &View,
    source: &str,
    target: &CommitId,
    commits: &[GitCommit],
) -> Vec<Problem> {
    let mut messages = Vec::new();
    let latest = view
        .get::<GitSource>("", source)
        .and_then(|one| CommitId::parse(one.status.observed_commit.as_deref()?));
    let is_unapplied = |id: &CommitId| {
        view.commit_of(source, id)
            .is_some_and(|one| matches!(one.status.state, CommitState::Refused | CommitState::Held))
    };
    if let Some(latest) = latest.filter(is_unapplied) {
        messages.push(format!(
            "this does not revert the latest commit {0}, which was never applied, but the one that is running: to \
             get rid of {0}, run `git revert {0}` instead",
            latest.short()
        ));
    }
    let status = view.commit_of(source, target).map(|commit| &commit.status);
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
        let mut message =
            "this only reverts operational writes, such as scaling or a restart".to_owned();
        if let Some(earlier) = before_last_change(view, source, target) {
            let earlier = earlier.short();
            let option = crate::source_option(source);
            message +=
                &format!("; `mainstay rollback {earlier}{option}` also reverts the last change");
        }
        messages.push(message);
    }
    messages.into_iter().map(|message| Problem { message, ..Problem::default() }).collect()
}

/// The warning that a rollback removes objects which the source adopted: they do not return to
/// where they came from.
pub(super) fn adopted(
    view: &View,
    source: &str,
    running: &Manifests,
    planned: &Manifests,
) -> Option<Problem> {
    let paths = view.commits_of(source).flat_map(|(.., commit)| &commit.status.adopted);
    let key = paths
        .filter_map(|path| Key::parse(path).ok())
        .find(|key| running.contains(key) && !planned.contains(key))?;
    let message = format!(
        "{key} existed before this source adopted it, and is removed instead of restored: undo a move with `git revert`"
    );
    Some(Problem { message, ..Problem::default() })
}

/// The commit that ran before the latest commit up to `from` that is not an operational write.
fn before_last_change(view: &View, source: &str, from: &CommitId) -> Option<CommitId> {
    let rollout_of = |id: &CommitId| view.commit_of(source, id)?.status.rollout.as_ref();
    let base_of = |id: &CommitId| CommitId::parse(rollout_of(id)?.base.as_deref()?);
    // A commit can be accepted twice, so the chain may be a cycle.
    let mut chain =
        std::iter::successors(Some(from.clone()), base_of).take(view.commits_of(source).count());
    let is_change =
        |id: &CommitId| rollout_of(id).is_some_and(|r| r.purpose != CommitPurpose::Operation);
    base_of(&chain.find(is_change)?)
}

/// The warnings about sources that would be deleted, Secrets that would change, Jobs that would
/// run, and workloads that would get other data or open their data with another program.
pub(super) fn risks(view: &View, running: &Manifests, planned: &Manifests) -> Vec<Problem> {
    let warning = |key: Key| {
        if key.is::<GitSource>() && !planned.contains(&key) {
            let (now, message) = (
                running.object(&key)?,
                format!("{key} would be deleted, with the objects that it manages"),
            );
            return Some(Problem { file: now.file, line: now.line, message, ..Problem::default() });
        }
        let next = planned.object(&key).filter(|next| kinds::order(&next.object).hook.is_none())?;
        let risk = if runs_to_completion(&next.object) {
            "would run again"
        } else if key.is::<Secret>() {
            let now = running.object(&key)?.object;
            template::changes_data(&now, &next.object)
                .then_some("would revert to its earlier data")?
        } else {
            data_risk(view, &running.object(&key)?.object, &next.object)?
        };
        let message = format!("{key} {risk}");
        Some(Problem { file: next.file, line: next.line, message, ..Problem::default() })
    };
    changed_objects(running, planned).into_iter().filter_map(warning).collect()
}

pub(super) fn data_risk(view: &View, now: &Object, next: &Object) -> Option<&'static str> {
    let specs = template::pod_spec(now).zip(template::pod_spec(next));
    let is_downgrade = specs.is_some_and(|(now, next)| !template::runs_same_program(&next, &now));
    if is_downgrade && crate::replicated::is_replicated(view, now) {
        return Some(
            "would run an earlier image or command on the replicated state of the current version; \
             back it up first with `mainstay replication backup`",
        );
    }
    let volumes = Some(DataVolumes::of(now)).filter(|volumes| !volumes.is_empty())?;
    if volumes != DataVolumes::of(next) {
        return Some(
            "would return to its earlier volumes, without the data that it has written since",
        );
    }
    is_downgrade.then_some(
        "would run an earlier image or command on data that the current version may have migrated; \
         back it up first with `mainstay volume backup`",
    )
}
