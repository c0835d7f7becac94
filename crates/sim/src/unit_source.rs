//! The leader's work for a tip of a source with units.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use delivery::{
    admit::is_news,
    unit_settings::{self, UnitSettings},
    units,
    units::{SourceDirectory, Tip},
    unpushed,
};
use kinds::{GitSource, GitSourceSpec};
use leader::{SyncCause, SyncNeed, UnitFiles, UnitOutcome, UnitScheduler, UnitWork, Verdict};
use model::CommitId;
use render::Layout;
use state::View;

use super::{
    repository::{Repository, manifests},
    source::{PollError, Reading, not_recorded},
    world::World,
};

impl World {
    /// Evaluates a tip for every unit that it affects.
    pub(super) fn consider_units(
        &mut self,
        source: &str,
        spec: &GitSourceSpec,
        tip: &CommitId,
    ) -> Result<(), PollError> {
        let gone = || ("ReferenceMissing", format!("there is no commit {tip}"));
        let mut tip = self.survey(spec, tip).ok_or_else(gone)?;
        let view = self.view().ok_or_else(|| not_recorded("leadership lost"))?;
        let trailers =
            self.for_source(&view, source, |git| delivery::trailers::of_units(git, &tip));
        tip.trailers = trailers.map_err(not_recorded)?;
        // Each poll runs the scheduler until it is idle, as a new leader would.
        let (mut scheduler, now) = (UnitScheduler::new(source), self.clocks().now);
        let planned = units::plan(&view, source, &tip, now, now).map_err(not_recorded)?;
        for command in planned.commands {
            self.record(vec![command]).map_err(not_recorded)?;
        }
        let view = self.view().ok_or_else(|| not_recorded("leadership lost"))?;
        let mut files = UnitTrees { repository: &self.repository, view: &view, tip: &tip };
        let concerned = leader::concerns(&view, source, &tip, &mut files, now);
        scheduler.set_tip(&view, &tip, now, planned.problems, concerned, BTreeSet::new());
        loop {
            let view = self.view().ok_or_else(|| not_recorded("leadership lost"))?;
            match scheduler.next(&view, now).map_err(not_recorded)? {
                None => return Ok(()),
                Some(UnitWork::Propose(command)) => {
                    self.record(vec![command]).map_err(not_recorded)?
                }
                Some(UnitWork::Sync(unit, cause)) => {
                    let outcome = self.sync_unit(&mut scheduler, &unit, cause, &tip)?;
                    let view = self.view().ok_or_else(|| not_recorded("leadership lost"))?;
                    scheduler.finished(&view, &unit, outcome, now);
                }
            }
        }
    }

    /// The directories and files directly in the path of a source.
    fn survey(&self, spec: &GitSourceSpec, commit: &CommitId) -> Option<Tip> {
        let tree = &self.repository.get(commit)?.tree;
        let (mut folders, mut beside) = (BTreeMap::<String, SourceDirectory>::new(), Vec::new());
        for (path, bytes) in manifests(tree, &spec.path) {
            let inside = path[spec.path.len()..].trim_start_matches('/');
            let Some((name, _)) = inside.split_once('/') else {
                beside.push(path);
                continue;
            };
            let folder = folders.entry(name.to_owned()).or_default();
            folder.is_used = true;
            if Layout::is_kustomization(&path) {
                let (above, _) = path.rsplit_once('/').unwrap_or_default();
                folder.built.insert(above.to_owned());
                folder.names.extend(Layout::names_of(&path, &bytes));
            }
        }
        for (name, folder) in &mut folders {
            let path = format!("{}/{}", spec.path_of(name), unit_settings::FILE);
            folder.settings =
                tree.get(&path).map(|bytes| UnitSettings::parse(&path, bytes)).unwrap_or_default();
        }
        Some(Tip {
            commit: commit.clone(),
            folders: folders.into_iter().map(|(name, folder)| (name, Arc::new(folder))).collect(),
            beside,
            trailers: self.repository.trailers_of(commit),
            problems: Vec::new(),
        })
    }

    fn sync_unit(
        &mut self,
        scheduler: &mut UnitScheduler,
        name: &str,
        cause: SyncCause,
        tip: &Tip,
    ) -> Result<UnitOutcome, PollError> {
        self.confirm_pushed(name, &tip.commit)?;
        let view = &self.view().ok_or_else(|| not_recorded("leadership lost"))?;
        let (now, Some(unit)) = (self.clocks().now, view.get::<GitSource>("", name)) else {
            return Ok(UnitOutcome::Recorded);
        };
        let mut files = UnitTrees { repository: &self.repository, view, tip };
        let need = cause.raise(leader::sync_need(view, name, unit, tip, &mut files, now));
        let is_base = unpushed::of(view, name).is_some_and(|all| all.base == tip.commit.as_str());
        if need == SyncNeed::No || is_base && !is_news(view, name, &tip.commit, now) {
            return Ok(UnitOutcome::Recorded);
        }
        let Some(dropped) = self.rebase(name, &tip.commit)? else {
            return Ok(UnitOutcome::Applied);
        };
        let Some(mut candidate) = self.take(name, &tip.commit, view, &Reading::New) else {
            return Ok(UnitOutcome::Recorded);
        };
        (candidate.dropped, candidate.is_repeat) = (dropped, need == SyncNeed::Maybe);
        if scheduler.rendered(view, &mut candidate, tip.settings_problem(&unit.spec), now) {
            return Ok(UnitOutcome::Postponed);
        }
        if units::is_known(view, &candidate, candidate.is_repeat) {
            return Ok(UnitOutcome::Recorded);
        }
        self.continue_previous(view, &mut candidate);
        let verdict = self.settle_candidate(view, candidate, Vec::new())?;
        Ok(if verdict == Some(Verdict::Admitted) {
            UnitOutcome::Applied
        } else {
            UnitOutcome::Recorded
        })
    }
}

/// The files of a tip and of earlier commits.
struct UnitTrees<'a> {
    repository: &'a Repository,
    view: &'a View,
    tip: &'a Tip,
}

impl UnitFiles for UnitTrees<'_> {
    fn is_same(&mut self, unit: &str, earlier: &CommitId) -> bool {
        let path = self.view.get::<GitSource>("", unit).map(|unit| &unit.spec.path);
        let files = |commit: &CommitId| {
            let tree = &self.repository.get(commit)?.tree;
            let settings = tree.get(&format!("{}/{}", path?, unit_settings::FILE));
            Some((manifests(tree, path?), settings, tree.get(render::IGNORE_FILE)))
        };
        files(earlier).is_some_and(|earlier| Some(earlier) == files(&self.tip.commit))
    }

    fn differs_elsewhere(&mut self, _unit: &str, _earlier: &CommitId) -> Option<bool> {
        None
    }
}
