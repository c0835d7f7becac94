//! Combines the trailers of the commits that are applied together into the settings of their tip.

use std::collections::BTreeSet;

use k8s_openapi::api::{
    apps::v1::StatefulSet,
    core::v1::{Namespace, PersistentVolumeClaim},
};
use model::{CommitId, Key, Object, Problem};
use render::Manifests;

use crate::{
    candidate::PerCommit,
    failure, freeze,
    new_commits::{
        IrregularMessage, NewCommit, NewCommits, RENDERED_MAX, Trailers, is_setting, read_message,
    },
    purpose,
    repository::{RepositoryError, RepositoryView, changed_objects},
    storage::restoration::reverted_in,
    units,
};

/// Maximum number of reverted commits that the status of a commit lists.
const REVERTS_MAX: usize = 100;

/// The settings with which a tip is applied.
#[derive(Clone, Debug, Default)]
pub struct CombinedTrailers {
    /// The trailers that apply to all changes.
    pub trailers: Trailers,
    /// What applies to single commits.
    pub per_commit: PerCommit,
}

/// A trailer that permits changes, and so must not extend to those of other commits.
struct Permission {
    trailer: &'static str,
    is_granted: fn(&[(String, String)]) -> bool,
    /// Whether a change of an object, from a version to a version, may need the permission.
    concerns: fn(Option<&Object>, Option<&Object>) -> bool,
}

const APPROVAL: Permission = Permission {
    trailer: render::TRAILER,
    is_granted: |trailers| render::approval(trailers).is_ok(),
    concerns: may_delete_data,
};

const OVERRIDE: Permission = Permission {
    trailer: freeze::OVERRIDE_TRAILER,
    is_granted: freeze::overrides,
    concerns: |_, _| true,
};

/// The settings for applying `tip` after the source's applied commit.
pub fn combine(
    repository: &mut RepositoryView<'_>,
    tip: &CommitId,
) -> Result<CombinedTrailers, RepositoryError> {
    let commit = repository.git.commit(tip)?;
    let own = read_message(repository, &commit).unwrap_or_default();
    let others = commit.trailers.into_iter().filter(|(name, _)| !is_setting(name));
    let mut combined = CombinedTrailers {
        trailers: others.chain(own.settings).collect(),
        ..CombinedTrailers::default()
    };
    let head = repository.view.head_of(repository.source).filter(|head| head.commit != *tip);
    let new = head.map(|head| NewCommits::read(repository, &head.commit, tip)).transpose()?;
    let Some(new) = new.flatten() else {
        // This cluster, or the one that it was rebuilt from, may have applied the commit already.
        let remarks = own.mistakes.into_iter().map(|mistake| mistake.message).chain(own.warnings);
        combined.per_commit.warnings = remarks.map(|text| about_commit(tip, &text)).collect();
        return Ok(combined);
    };
    let CombinedTrailers { trailers, per_commit } = &mut combined;
    report_irregular(repository, &new, per_commit)?;
    let Some(newest) = new.all.first() else {
        // The branch is reset to an old commit, whose author approved other deletions.
        remove(trailers, render::TRAILER);
        return Ok(combined);
    };
    let reverts = new.all.iter().flat_map(|commit| reverted_in(&commit.git.message));
    per_commit.reverts = reverts.map(str::to_owned).take(REVERTS_MAX).collect();
    per_commit.approved =
        per_commit.reverts.iter().find_map(|id| added_for_monitoring(repository, id));
    per_commit.disables_monitoring = per_commit.approved.is_some();
    trailers.retain(|(name, _)| !is_setting(name));
    trailers.extend(newest.settings.iter().cloned());
    if new.all.iter().all(|commit| commit.settings == newest.settings) {
        return Ok(combined);
    }
    let relevant = new.changes_in(repository, repository.directory())?;
    per_commit.settings = relevant.iter().map(|commit| commit.settings.clone()).collect();
    let is_shared = |(name, _): &&(String, String)| {
        [failure::RETRY_TRAILER, render::NAMING_TRAILER]
            .iter()
            .any(|n| n.eq_ignore_ascii_case(name))
    };
    let shared: BTreeSet<_> = per_commit.settings.iter().flatten().filter(is_shared).collect();
    trailers.extend(shared.into_iter().cloned());
    let all: Vec<&NewCommit> = new.changes().collect();
    let compared = if all.len() <= RENDERED_MAX { all } else { relevant };
    if let Some(keys) = APPROVAL.narrow(repository, &new, &compared, trailers) {
        per_commit.approved.get_or_insert_default().extend(keys);
    }
    per_commit.unfrozen = OVERRIDE.narrow(repository, &new, &compared, trailers);
    Ok(combined)
}

/// Reports the misplaced and wrong trailers of the commits that concern the source.
fn report_irregular(
    repository: &mut RepositoryView<'_>,
    new: &NewCommits,
    per_commit: &mut PerCommit,
) -> Result<(), RepositoryError> {
    if new.irregular.is_empty() {
        return Ok(());
    }
    let relevant = new.changes_in(repository, repository.directory())?;
    for IrregularMessage { commit, covered, trailers } in &new.irregular {
        let record = repository.view.commit_of(repository.source, commit);
        let was_applied = record.is_some_and(|record| record.status.timings.admitted_at.is_some());
        if was_applied || !relevant.iter().any(|one| covered.contains(&one.git.id)) {
            continue;
        }
        per_commit.has_misplaced_steps |= trailers.has_misplaced_steps;
        per_commit.warnings.extend(trailers.warnings.iter().map(|text| about_commit(commit, text)));
        per_commit.problems.extend(trailers.mistakes.iter().map(|mistake| {
            let advice = format!(
                "to correct it, push `git commit --allow-empty --trailer \"{}: VALUE\"`",
                mistake.trailer
            );
            about_commit(commit, &format!("{}; {advice}", mistake.message))
        }));
    }
    per_commit.problems.truncate(failure::PROBLEMS_MAX);
    per_commit.warnings.truncate(failure::PROBLEMS_MAX);
    Ok(())
}

fn about_commit(commit: &CommitId, text: &str) -> Problem {
    Problem { message: format!("message of {}: {text}", commit.short()), ..Problem::default() }
}

/// The objects that the revert of a commit may delete without approval, if `mainstay monitoring
/// enable` made that commit. Its namespace is not among them once it has other volumes.
fn added_for_monitoring(repository: &mut RepositoryView<'_>, id: &str) -> Option<BTreeSet<Key>> {
    let commit = repository.git.commit(&CommitId::parse(id)?).ok()?;
    (purpose::trailer(&commit.trailers, purpose::VIA_TRAILER)? == purpose::VIA_MONITORING)
        .then_some(())?;
    let (before, after) = repository.objects_around(&commit).ok()?;
    let is_added = |key: &Key| after.contains(key) && !before.contains(key);
    let has_other_volumes = |key: &Key| {
        key.is::<Namespace>()
            && repository
                .view
                .list::<PersistentVolumeClaim>(Some(&key.name))
                .any(|(claim, _)| !is_added(claim.key()))
    };
    Some(after.keys().filter(|key| is_added(key) && !has_other_volumes(key)).cloned().collect())
}

/// The trailers for deleting the units of a source that `tip` no longer has, and for evaluating the
/// others again.
pub fn of_units(
    repository: &mut RepositoryView<'_>,
    tip: &units::Tip,
) -> Result<Trailers, RepositoryError> {
    let (view, remaining) = (repository.view, tip.units());
    let mut removals: Vec<Trailers> = Vec::new();
    for (unit, source) in units::of(view, repository.source) {
        let directory = source.spec.path.as_str();
        let name = directory.rsplit('/').next().unwrap_or_default();
        let head = view.head_of(&unit.key().name).filter(|_| !remaining.contains(name));
        let Some(head) = head else { continue };
        let mut of_unit =
            RepositoryView { git: &mut *repository.git, view, source: &unit.key().name };
        let Some(new) = NewCommits::read(&mut of_unit, &head.commit, &tip.commit)? else {
            continue;
        };
        let commits = new.changes_in(&mut of_unit, directory)?;
        removals.extend(commits.is_empty().then(Trailers::new));
        removals.extend(commits.into_iter().map(|commit| commit.settings.clone()));
    }
    let mut trailers = tip.trailers.clone();
    for permission in [APPROVAL, OVERRIDE].iter().filter(|_| !removals.is_empty()) {
        permission.share(removals.iter(), &mut trailers);
    }
    Ok(trailers)
}

impl Permission {
    /// Makes `trailers` grant the permission if, and only if, all commits have it; returns that.
    fn share<'a>(
        &self,
        mut commits: impl Iterator<Item = &'a Trailers>,
        trailers: &mut Trailers,
    ) -> bool {
        let is_shared = commits.all(|settings| (self.is_granted)(settings));
        if is_shared {
            trailers.push((self.trailer.to_owned(), "yes".to_owned()));
        } else if (self.is_granted)(trailers) {
            remove(trailers, self.trailer);
        }
        is_shared
    }

    /// If only some of the new commits have the permission: takes it out of `trailers`, and returns
    /// the objects that no others among `compared` have changed.
    fn narrow(
        &self,
        repository: &mut RepositoryView<'_>,
        new: &NewCommits,
        compared: &[&NewCommit],
        trailers: &mut Trailers,
    ) -> Option<BTreeSet<Key>> {
        let has_it = |commit: &&NewCommit| (self.is_granted)(&commit.settings);
        let is_shared = self.share(new.all.iter().map(|commit| &commit.settings), trailers);
        if is_shared || !new.all.iter().any(|commit| has_it(&commit)) {
            return None;
        }
        let (with, without): (Vec<_>, Vec<_>) = compared.iter().copied().partition(has_it);
        // Commits that cannot be compared permit nothing; `mainstay approve` is the way out.
        let granted = self.concerned(repository, &with).filter(|keys| !keys.is_empty());
        let own = granted.and_then(|keys| Some(&keys - &self.concerned(repository, &without)?));
        Some(own.unwrap_or_default())
    }

    /// The objects whose changes by these commits may need the permission.
    fn concerned(
        &self,
        repository: &mut RepositoryView<'_>,
        commits: &[&NewCommit],
    ) -> Option<BTreeSet<Key>> {
        if commits.len() > RENDERED_MAX {
            return None;
        }
        let object = |all: &Manifests, key: &Key| all.object(key).map(|found| found.object);
        let mut keys = BTreeSet::new();
        for commit in commits {
            let (before, after) = repository.objects_around(&commit.git).ok()?;
            keys.extend(changed_objects(&before, &after).into_iter().filter(|key| {
                (self.concerns)(object(&before, key).as_ref(), object(&after, key).as_ref())
            }));
        }
        Some(keys)
    }
}

/// Whether a change deletes an object, or may scale away the PVCs of a StatefulSet.
fn may_delete_data(before: Option<&Object>, after: Option<&Object>) -> bool {
    let scale = |object: Option<&Object>| {
        let spec = object?.view::<StatefulSet>()?.spec.clone();
        Some((spec.replicas, spec.ordinals, spec.persistent_volume_claim_retention_policy))
    };
    before.is_some() && (after.is_none() || scale(before) != scale(after))
}

fn remove(trailers: &mut Trailers, name: &str) {
    trailers.retain(|(other, _)| !other.eq_ignore_ascii_case(name));
}
