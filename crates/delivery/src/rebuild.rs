//! The first commit of a source in a cluster that was rebuilt from its repository.
//!
//! A `PreSync` hook usually needs the database that would wait for it. If the previous cluster was
//! healthy with the same objects, these hooks have done their work and do not run again.

use kinds::{GitSource, HookPhase};
use model::{CommitId, CommitName, Timestamp};
use state::{Ending, MAIN_SOURCE, View};

use crate::{
    canaries::resume,
    candidate::{Candidate, hook},
    data_use,
    repository::{RepositoryView, changed_objects},
};

/// Seconds after a rebuild in which a source without a commit may return to that of the previous
/// cluster. A later one with the same name is another source.
const FALLBACK_SECONDS: i64 = 24 * 3600;

/// The commit that the previous cluster ran for a source or unit without an applied commit. It is
/// applied if the latest one is rejected or waits, since the pods of the source would be stopped.
///
/// Its dependencies must be healthy at any commit. The status branch is not signed, so this is not
/// for a source that verifies commits.
pub fn fallback(view: &View, source: &str, now: Timestamp) -> Option<CommitId> {
    let spec = &view.get::<GitSource>("", source).filter(|_| view.head_of(source).is_none())?.spec;
    let is_healthy = |name: &String| {
        let head = view.head_of(name).and_then(|head| view.commit_of(name, &head.commit));
        head.is_some_and(|commit| commit.status.timings.healthy_at.is_some())
    };
    let is_unit = view.get::<GitSource>("", source)?.parent().is_some();
    (spec.verify.is_none() && (!is_unit || spec.depends_on.iter().all(is_healthy))).then_some(())?;
    let recent = view.commits_of(MAIN_SOURCE).map(|(.., commit)| &commit.status).filter(|status| {
        status
            .timings
            .admitted_at
            .is_some_and(|at| Timestamp(at).plus_seconds(FALLBACK_SECONDS) > now)
    });
    let mut names = recent
        .flat_map(|status| &status.previously_healthy)
        .filter_map(|name| CommitName::parse(name));
    names.find(|name| name.source == source).map(|name| name.id)
}

/// Whether a candidate needs [`continue_previous`].
pub fn may_continue(view: &View, candidate: &Candidate) -> bool {
    may_skip_hooks(view, candidate)
        || resume::waiting(view, &candidate.spec.source).next().is_some()
}

/// Continues where the previous cluster was: after its hooks, and in its canary releases.
pub fn continue_previous(repository: &mut RepositoryView<'_>, candidate: &mut Candidate) {
    if may_skip_hooks(repository.view, candidate) {
        skip_finished_hooks(repository, candidate);
    }
    if candidate.problems.is_empty() {
        resume::add_releases(repository, candidate);
    }
}

/// Whether a candidate is the first of its source, and has both `PreSync` hooks and data.
fn may_skip_hooks(view: &View, candidate: &Candidate) -> bool {
    let wanted = || candidate.wanted.iter();
    view.head_of(&candidate.spec.source).is_none()
        && wanted().filter_map(hook).any(|hook| hook.phase == HookPhase::PreSync)
        && wanted().any(|desired| hook(desired).is_none() && data_use::has_data(&desired.object))
}

/// Marks the `PreSync` hooks of such a candidate as done if they ran in the previous cluster.
fn skip_finished_hooks(repository: &mut RepositoryView<'_>, candidate: &mut Candidate) {
    let recorded = repository.view.commits_of(MAIN_SOURCE);
    let recorded = recorded.flat_map(|(.., commit)| &commit.status.previously_healthy);
    let mut names =
        candidate.previously_healthy.iter().chain(recorded).filter_map(|n| CommitName::parse(n));
    let Some(previous) = names.find(|name| name.source == repository.source) else { return };
    // The repository lacks the earlier commit if it was never pushed; then the hooks run.
    let (Ok(before), Ok(now)) =
        (repository.objects(&previous.id), repository.objects(&candidate.commit))
    else {
        return;
    };
    if changed_objects(&before, &now).is_empty() {
        for desired in &mut candidate.wanted {
            let is_of_chart = kinds::helm::release_of(&desired.object).is_some();
            if !is_of_chart && hook(desired).is_some_and(|hook| hook.phase == HookPhase::PreSync) {
                desired.origin.ended = Some(Ending::Succeeded);
            }
        }
    }
}
