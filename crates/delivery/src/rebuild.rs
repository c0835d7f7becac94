//! The first commit of a source in a cluster that was rebuilt from its repository.
//!
//! A `PreSync` hook usually needs the database that would wait for it. If the previous cluster was
//! healthy with the same objects, these hooks have done their work and do not run again.

use kinds::HookPhase;
use model::CommitName;
use state::{Ending, MAIN_SOURCE, View};

use crate::{
    canaries::resume,
    candidate::{Candidate, hook},
    data_use,
    repository::{RepositoryView, changed_objects},
};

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
