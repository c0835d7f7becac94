//! Reads which units a commit has, and compares their directories with earlier commits.

use std::{
    collections::BTreeMap,
    sync::{Arc, PoisonError},
    time::Instant,
};

use delivery::{
    unit_settings::{self, UnitSettings},
    units::{SourceDirectory, Tip},
};
use git::{At, DirectoryId, Reader};
use kinds::GitSourceSpec;
use leader::UnitFiles;
use model::{CommitId, Problem, Timestamp};
use render::{Ignore, Layout};

use super::Unit;
use crate::error::Error;

/// The content of each directory, with the id of the directory in Git.
pub(super) type SourceDirectories = BTreeMap<String, (DirectoryId, Arc<SourceDirectory>)>;

/// The parts of a commit that a unit consists of, without bases elsewhere: its directory, and the
/// ignore rules.
pub(super) type UnitContent = (Option<DirectoryId>, At);

/// The content of a trusted tip.
pub(super) struct TipScan {
    pub(super) tip: Tip,
    pub(super) signed_by: Option<String>,
    pub(super) folders: SourceDirectories,
    pub(super) rules: At,
    /// The text of the ignore rules.
    pub(super) rules_text: Vec<u8>,
    pub(super) seen_at: Timestamp,
    /// When the fetch began that found the tip last.
    pub(super) fetched_at: Instant,
}

type ScanResult = (Tip, SourceDirectories, At);

/// The files and directories directly in the path of a source; known directories are not read
/// again.
pub(super) fn scan_tip(
    reader: &Reader,
    spec: &GitSourceSpec,
    commit: &CommitId,
    rules: &[u8],
    known: SourceDirectories,
) -> Result<ScanResult, Error> {
    let ignore = Ignore::parse(rules);
    let is_wanted = |path: &str| ignore.is_manifest(path);
    let trailers = reader.commit(commit)?.trailers;
    let mut tip = Tip {
        commit: commit.clone(),
        folders: BTreeMap::new(),
        beside: Vec::new(),
        trailers,
        problems: Vec::new(),
    };
    let at = reader.at(commit, render::IGNORE_FILE)?;
    let Some(listing) = reader.listing(commit, &spec.path, &is_wanted)? else {
        let message = format!(
            "is not a directory in commit {}: create it, or change spec.path",
            commit.short()
        );
        tip.problems.push(Problem { file: spec.path.clone(), message, ..Problem::default() });
        return Ok((tip, BTreeMap::new(), at));
    };
    let mut folders = BTreeMap::new();
    for (name, id) in listing.folders.into_iter().filter(|(name, _)| !name.starts_with('.')) {
        let folder = match known.get(&name).filter(|(before, _)| *before == id) {
            Some((_, folder)) => folder.clone(),
            None => {
                let path = spec.path_of(&name);
                let file = format!("{path}/{}", unit_settings::FILE);
                let settings = reader
                    .read_path(commit, &file)?
                    .map(|bytes| UnitSettings::parse(&file, &bytes));
                let settings = settings.unwrap_or_default();
                Arc::new(SourceDirectory { settings, ..folder(reader, id, &path, &is_wanted)? })
            }
        };
        tip.folders.insert(name.clone(), folder.clone());
        folders.insert(name, (id, folder));
    }
    tip.beside = listing.files.into_iter().filter(|path| is_wanted(path)).collect();
    tip.problems = listing.problems;
    Ok((tip, folders, at))
}

/// The problems of the units whose directories have become links or submodules.
pub(super) fn replaced_by_links(
    reader: &Reader,
    tip: &Tip,
    rules: &[u8],
    directories: &[String],
) -> Result<Vec<Problem>, Error> {
    let ignore = Ignore::parse(rules);
    let mut problems = Vec::new();
    for directory in directories {
        let name = directory.rsplit('/').next().unwrap_or_default();
        if !tip.folders.contains_key(name) && ignore.is_manifest(&format!("{directory}/a.yaml")) {
            let link = crate::validate::links::Link::at(reader, &tip.commit, directory)?;
            problems.extend(link.map(|link| link.problem("its unit would be deleted")));
        }
    }
    Ok(problems)
}

fn folder(
    reader: &Reader,
    id: DirectoryId,
    path: &str,
    is_wanted: &dyn Fn(&str) -> bool,
) -> Result<SourceDirectory, Error> {
    let mut folder = SourceDirectory::default();
    let files = reader.files_in(id, path, is_wanted)?;
    for file in &files {
        folder.is_used = true;
        if Layout::is_kustomization(&file.path) {
            let (above, _) = file.path.rsplit_once('/').unwrap_or_default();
            folder.built.insert(above.to_owned());
            folder.names.extend(Layout::names_of(&file.path, &reader.read(file.blob)?));
        }
    }
    // A directory with nothing but charts is a base of the units that name one of them.
    let charts = Vec::from_iter(files.iter().filter_map(|f| f.path.strip_suffix("/Chart.yaml")));
    let is_in =
        |path: &str, chart: &str| path.strip_prefix(chart).is_some_and(|p| p.starts_with('/'));
    if folder.built.is_empty()
        && files.iter().all(|f| charts.iter().any(|chart| is_in(&f.path, chart)))
    {
        folder.built.extend(charts.into_iter().map(str::to_owned));
    }
    Ok(folder)
}

/// The files of a tip, compared with those that the units have synced.
pub(super) struct TipFiles {
    pub(super) reader: Reader,
    pub(super) scan: Arc<TipScan>,
    pub(super) units: BTreeMap<String, Arc<Unit>>,
}

impl UnitFiles for TipFiles {
    /// The earlier content is read once.
    fn is_same(&mut self, unit: &str, earlier: &CommitId) -> bool {
        let Some(unit) = self.units.get(unit) else { return false };
        let path = &unit.sync.spec.path;
        let mut synced = unit.synced.lock().unwrap_or_else(PoisonError::into_inner);
        if synced.as_ref().is_none_or(|(commit, _)| commit != earlier) {
            // A commit that the remote and the mirror no longer have cannot be compared.
            let rules = || self.reader.at(earlier, render::IGNORE_FILE);
            let found = self.reader.folder(earlier, path).and_then(|folder| Ok((folder, rules()?)));
            *synced = found.ok().map(|content| (earlier.clone(), content));
        }
        let folder = path.rsplit('/').next().unwrap_or_default();
        let here = (self.scan.folders.get(folder).map(|(id, _)| *id), self.scan.rules);
        synced.as_ref().is_some_and(|(_, content)| *content == here)
    }

    fn differs_elsewhere(&mut self, unit: &str, earlier: &CommitId) -> Option<bool> {
        let sync = &self.units.get(unit)?.sync;
        let known = sync.render_cache.lock().unwrap_or_else(PoisonError::into_inner).clone()?;
        let tip = &self.scan.tip.commit;
        Some(known.reads_differ(&self.reader, earlier, tip).unwrap_or(true))
    }
}
