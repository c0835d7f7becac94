//! Which units of a source a tip concerns.

use delivery::{admit::is_news, source_policy, units, units::Tip, waiting};
use kinds::{CommitState, GitSource};
use model::{CommitId, Timestamp};
use state::View;

/// Compares the files of a tip with those of an earlier commit.
pub trait UnitFiles {
    /// Whether the directory of a unit and the ignore rules are the same in the tip.
    fn is_same(&mut self, unit: &str, earlier: &CommitId) -> bool;

    /// Whether other files that the unit reads differ; `None` when it is not known what it reads.
    fn differs_elsewhere(&mut self, unit: &str, earlier: &CommitId) -> Option<bool>;
}

/// Whether a unit must sync a tip.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SyncNeed {
    /// The unit has evaluated the same files.
    No,
    /// The result may be the same as before, and is then not recorded again ([`units::is_known`]).
    Maybe,
    /// The unit has changed.
    Yes,
}

/// The units of a source that a tip concerns.
pub fn concerns(
    view: &View,
    source: &str,
    tip: &Tip,
    files: &mut dyn UnitFiles,
    now: Timestamp,
) -> Vec<(String, SyncNeed)> {
    let folders = tip.units();
    let present = units::of(view, source).filter(|(_, unit)| {
        folders.contains(unit.spec.path.rsplit('/').next().unwrap_or_default())
    });
    let need = |(object, unit): (&model::Object, &GitSource)| {
        let name = object.key().name.as_str();
        let need = sync_need(view, name, unit, tip, files, now);
        (need != SyncNeed::No).then(|| (name.to_owned(), need))
    };
    present.filter_map(need).collect()
}

/// Whether one unit must sync a tip.
pub fn sync_need(
    view: &View,
    name: &str,
    unit: &GitSource,
    tip: &Tip,
    files: &mut dyn UnitFiles,
    now: Timestamp,
) -> SyncNeed {
    let judged = unit.status.judged.as_ref().filter(|_| source_policy::is_validated(name, unit));
    let judged = judged.and_then(|judged| CommitId::parse(judged.commit.as_deref()?));
    let Some(judged) = judged else { return SyncNeed::Yes };
    // A commit that waits for an input has its own retries.
    let is_unblocked = || {
        !unit.has_applied_latest()
            && is_news(view, name, &judged, now)
            && waiting::latest(view, name).is_none()
    };
    if judged == tip.commit {
        return if is_unblocked() { SyncNeed::Yes } else { SyncNeed::No };
    }
    if !files.is_same(name, &judged) {
        return SyncNeed::Yes;
    }
    let differs = files.differs_elsewhere(name, &judged);
    let is_refused = unit.status.refused_commit.is_some();
    let waits = || {
        view.commit_of(name, &judged).is_some_and(|commit| {
            commit.status.failure.is_some() || commit.status.state == CommitState::Held
        })
    };
    if differs == Some(true)
        || tip.requests_revalidation()
            && (is_refused || waits() || delivery::canaries::has_aborted(view, name))
    {
        return SyncNeed::Yes;
    }
    let own = format!("{}/", unit.spec.path);
    let folder = tip.folders.get(unit.spec.path.rsplit('/').next().unwrap_or_default());
    let leaves =
        || folder.is_some_and(|folder| folder.names.iter().any(|path| !path.starts_with(&own)));
    let is_open = is_refused || is_unblocked();
    if is_open || differs.is_none() && leaves() { SyncNeed::Maybe } else { SyncNeed::No }
}
