//! Plans a commit of a source with units: the plans of all units that it changes, as one.

use std::collections::BTreeSet;

use delivery::{units, units::Tip};
use kinds::GitSource;
use model::CommitId;
use report::{ObjectLine, PlanReport};
use state::View;

use super::scan::scan_tip;
use crate::{
    error::Error, source::SourceSync, validate::candidate::ReadPurpose, verify::SharedSignature,
    write_back::repository::SourceRepository,
};

impl SourceSync {
    /// Plans the units that differ between `base` and a commit.
    pub(crate) async fn plan_units(
        &self,
        commit: &CommitId,
        base: Option<CommitId>,
        view: &View,
    ) -> Result<PlanReport, Error> {
        let (id, earlier) = (commit.clone(), base.clone());
        let read = move |repository: &mut SourceRepository| {
            let reader = repository.mirror.reader()?;
            let rules = reader.read_path(&id, render::IGNORE_FILE)?.unwrap_or_default();
            let (tip, ..) = scan_tip(&reader, &repository.context.spec, &id, &rules, [].into())?;
            let paths = earlier.map(|earlier| reader.changed_paths(&earlier, &id)).transpose()?;
            Ok::<_, Error>((tip, paths))
        };
        let (tip, paths) = self.in_repository(view, read).await??;
        let (present, changed) = (tip.units(), self.changed_folders(&tip, paths));
        let mut plan = PlanReport {
            commit: Some(commit.to_string()),
            base: base.map(|base| base.to_string()),
            problems: tip.problems.clone(),
            ..PlanReport::default()
        };
        let is_removed = |unit: &GitSource| {
            !present.contains(unit.spec.path.rsplit('/').next().unwrap_or_default())
        };
        let removed =
            Vec::from_iter(units::of(view, &self.name).filter(|(_, unit)| is_removed(unit)));
        let changed = Vec::from_iter(present.iter().filter(|folder| changed.contains(**folder)));
        for folder in &changed {
            let Some(name) = GitSource::unit_name(&self.name, folder) else { continue };
            let unit = self.unit(&name, self.spec.of_unit(folder), SharedSignature::default());
            plan.problems.extend(tip.settings_problem(&unit.spec));
            let has_siblings = changed.len() + removed.len() > 1;
            plan.extend(unit.plan_whole(commit, view, ReadPurpose::Unsigned, has_siblings).await?);
        }
        for (unit, _) in removed.into_iter().filter(|_| !self.spec.prune.disabled) {
            plan.pruned.extend(view.origins_in(&unit.key().name).map(|(key, origin)| ObjectLine {
                object: key.to_string(),
                file: origin.file.clone(),
                line: origin.line,
            }));
        }
        Ok(plan)
    }

    /// The directories with a changed path, and those whose kustomizations build on one.
    fn changed_folders(&self, tip: &Tip, paths: Option<BTreeSet<String>>) -> BTreeSet<String> {
        let Some(mut paths) = paths.filter(|paths| !paths.contains(render::IGNORE_FILE)) else {
            return tip.folders.keys().cloned().collect();
        };
        let is_in = |path: &str, above: &str| {
            path.strip_prefix(above).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        };
        let mut changed = BTreeSet::new();
        loop {
            let found = tip.folders.iter().filter(|(name, folder)| {
                let own = self.spec.path_of(name);
                let mut read = folder.names.iter().chain([&own]);
                !changed.contains(*name)
                    && read.any(|one| paths.iter().any(|path| is_in(path, one)))
            });
            let found = Vec::from_iter(found);
            if found.is_empty() {
                return changed;
            }
            for (name, folder) in found {
                paths.extend(folder.built.iter().cloned());
                changed.insert(name.clone());
            }
        }
    }
}
