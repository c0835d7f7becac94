//! The leader's work for a tip of a source with units.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use delivery::{
    admit::is_news,
    units,
    units::{SourceDirectory, Tip},
    unpushed,
};
use kinds::{GitSource, GitSourceSpec};
use leader::{DueUnit, UnitFiles, UnitsRound, UnitsWork};
use model::{CommitId, Key};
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
        let mut round = UnitsRound::new(source, tip.clone());
        let mut failed = None;
        loop {
            let view = self.view().ok_or_else(|| not_recorded("leadership lost"))?;
            let work = round.next(&view, self.clocks().now).map_err(not_recorded)?;
            match work {
                None => return failed.map_or(Ok(()), Err),
                Some(UnitsWork::Propose(command)) => {
                    self.record(vec![command]).map_err(not_recorded)?;
                }
                Some(UnitsWork::Compare) => {
                    let mut files =
                        UnitTrees { repository: &self.repository, view: &view, tip: &tip };
                    let clock = self.clocks().now;
                    let due = leader::concerns(&view, source, &tip, true, &mut files, clock);
                    let claims = self.claims(&view, &tip.commit, &due);
                    round.set_due(due, claims);
                }
                Some(UnitsWork::Sync { unit, taken }) => {
                    if let Err(error) = self.judge(&unit, &tip.commit, &taken) {
                        round.failed();
                        failed = Some(error);
                    }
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
        Some(Tip {
            commit: commit.clone(),
            folders: folders.into_iter().map(|(name, folder)| (name, Arc::new(folder))).collect(),
            beside,
            trailers: self.repository.trailers_of(commit),
            problems: Vec::new(),
        })
    }

    /// The objects of other units that each unit claims.
    fn claims(
        &mut self,
        view: &View,
        tip: &CommitId,
        due: &[DueUnit],
    ) -> BTreeMap<String, BTreeSet<Key>> {
        let names: BTreeSet<String> = due.iter().map(|unit| unit.name.clone()).collect();
        let claims = |name: &String| {
            let candidate = self.take(name, tip, view, &Reading::New)?;
            Some((name.clone(), units::claims(view, &candidate, &names)?))
        };
        names.iter().filter_map(claims).collect()
    }

    fn judge(
        &mut self,
        unit: &DueUnit,
        tip: &CommitId,
        taken: &BTreeSet<Key>,
    ) -> Result<(), PollError> {
        self.confirm_pushed(&unit.name, tip)?;
        let view = &self.view().ok_or_else(|| not_recorded("leadership lost"))?;
        let is_base = unpushed::of(view, &unit.name).is_some_and(|all| all.base == tip.as_str());
        if is_base && !is_news(view, &unit.name, tip, self.clocks().now) {
            return Ok(());
        }
        let Some(dropped) = self.rebase(&unit.name, tip)? else { return Ok(()) };
        let Some(mut candidate) = self.take(&unit.name, tip, view, &Reading::New) else {
            return Ok(());
        };
        units::hand_over(&mut candidate, taken);
        candidate.dropped = dropped;
        self.continue_previous(view, &mut candidate);
        match units::is_known(view, &candidate, unit.is_precaution) {
            true => Ok(()),
            false => self.settle_candidate(view, candidate, Vec::new()).map(drop),
        }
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
            Some((manifests(tree, path?), tree.get(render::IGNORE_FILE)))
        };
        files(earlier).is_some_and(|earlier| Some(earlier) == files(&self.tip.commit))
    }

    fn differs_elsewhere(&mut self, _unit: &str, _earlier: &CommitId) -> Option<bool> {
        None
    }
}
