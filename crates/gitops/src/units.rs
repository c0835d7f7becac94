//! Follows the units of one source: all units share one mirror, one fetch and one loop.
//!
//! [`leader::UnitsRound`] decides how a tip changes the units, and [`leader::concerns`] which units
//! sync it. Each unit is then synced like a source; for an unchanged unit, that costs one
//! comparison of two ids.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use delivery::{
    admit::is_news,
    trailers, units,
    units::{SourceDirectory, Tip},
    unpushed,
    unpushed::PendingPush,
};
use git::{At, DirectoryId, Reader};
use kinds::{GitSource, GitSourceSpec};
use leader::{DueUnit, UnitFiles, UnitsRound, UnitsWork};
use model::{CommitId, Key, Problem};
use render::{Ignore, Layout};
use state::View;
use tokio::task::JoinSet;

use super::source::SourceSync;
use crate::{
    apply::Webhooks,
    clock,
    error::{Error, done, retry_if_head_moved},
    validate::candidate::ReadPurpose,
    verify::{SharedSignature, Verification, verify_commit},
    write_back::unpushed::{AfterPush, RebaseOutcome},
};

/// Maximum number of units that are read at the same time: further threads render their files.
const READERS_MAX: usize = 4;

/// Syncs a source unit by unit.
pub(crate) struct UnitSync {
    /// The sync handle of the source itself, with its mirror, its keys and the loops that it wakes.
    top: SourceSync,
    /// The signature of the last trusted commit.
    unit_signature: SharedSignature,
    shared: Mutex<UnitCache>,
}

/// The results of earlier fetches, so that the next fetch costs only its changes. All of them can
/// be computed again.
#[derive(Default)]
struct UnitCache {
    units: BTreeMap<String, Unit>,
    /// The ignore rules with which the directories were read.
    rules: Vec<u8>,
    folders: SourceDirectories,
    /// The newest tip that was fetched.
    fetched: Option<CommitId>,
    /// The newest tip that all units have synced.
    synced: Option<CommitId>,
    /// The newest tip that was trusted.
    trusted: Option<CommitId>,
}

/// The content of each directory, with the id of the directory in Git.
type SourceDirectories = BTreeMap<String, (DirectoryId, Arc<SourceDirectory>)>;

/// A unit.
#[derive(Clone)]
struct Unit {
    importer: Arc<SourceSync>,
    /// The commit at which the unit was last synced, and the content of its directory in that
    /// commit.
    synced: Option<(CommitId, Content)>,
}

/// The parts of a commit that a unit consists of, without bases elsewhere: its directory, and the
/// ignore rules.
type Content = (Option<DirectoryId>, At);

/// The content of a tip, and whether it is trusted.
struct TipScan {
    tip: Tip,
    verification: Verification,
    ids: BTreeMap<String, DirectoryId>,
    rules: At,
}

impl UnitSync {
    /// A sync handle for the units of the source of `top`.
    pub(crate) fn new(top: SourceSync) -> Self {
        Self { top, unit_signature: SharedSignature::default(), shared: Mutex::default() }
    }

    /// The sync handle of the source itself.
    pub(crate) fn top(&self) -> &SourceSync {
        &self.top
    }

    fn lock(&self) -> MutexGuard<'_, UnitCache> {
        self.shared.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn view(&self) -> View {
        self.top.store.view()
    }

    /// The sync handle of a unit with the given spec.
    fn importer(&self, name: &str, spec: &GitSourceSpec) -> Arc<SourceSync> {
        let mut shared = self.lock();
        let known = shared.units.get(name).filter(|unit| unit.importer.spec == *spec);
        if let Some(unit) = known {
            return unit.importer.clone();
        }
        let importer = self.top.unit(name, spec.clone(), self.unit_signature.clone());
        let importer = Arc::new(importer);
        let unit = Unit { importer: importer.clone(), synced: None };
        shared.units.insert(name.to_owned(), unit);
        importer
    }

    /// The sync handle of a unit that exists.
    pub(crate) fn unit(&self, name: &str) -> Option<Arc<SourceSync>> {
        Some(self.importer(name, &self.view().get::<GitSource>("", name)?.spec))
    }

    /// Pushes the unpushed commits of a unit, after a rebase if other directories have changed.
    pub(crate) async fn push(&self, unit: &SourceSync, push: &PendingPush) -> Result<(), Error> {
        // A tip from before the push must not be synced after it.
        let _lock = self.top.commit_lock.lock().await;
        self.lock().fetched = None;
        let after = unit.push_pending(push).await?;
        if after == AfterPush::Rest {
            return Ok(());
        }
        let tip = self.sync_locked().await?;
        let view = self.view();
        let status = |name: &str| view.get::<GitSource>("", name).map(|source| &source.status);
        // The source checks signatures and dependencies for all its units.
        if status(&self.top.name).and_then(|s| s.admitted_commit.as_deref()) != Some(tip.as_str()) {
            return Ok(());
        }
        if after == AfterPush::Abandon {
            return unit.abandon_unpushed(&tip).await;
        }
        let synced = status(&unit.name).and_then(|s| s.judged.as_ref()?.commit.as_deref());
        if synced == Some(tip.as_str()) || unpushed::of(&view, &unit.name).is_none() {
            return Ok(());
        }
        let _unit_lock = unit.commit_lock.lock().await;
        unit.apply_commit(&tip).await
    }

    /// Fetches from the remote, and syncs its tip for every unit that the tip affects.
    pub(crate) async fn sync(&self) -> Result<CommitId, Error> {
        let _lock = self.top.commit_lock.lock().await;
        self.sync_locked().await
    }

    /// As [`sync`](Self::sync), for a caller that holds the commit lock of the source.
    pub(crate) async fn sync_locked(&self) -> Result<CommitId, Error> {
        let tip = self.top.fetch().await?.tip;
        self.lock().fetched = Some(tip.clone());
        self.sync_tip(&tip).await?;
        Ok(tip)
    }

    /// Syncs the last tip again; returns whether that succeeded.
    pub(crate) async fn resync(&self) -> bool {
        let _lock = self.top.commit_lock.lock().await;
        let tip = self.lock().fetched.clone();
        let ended = match tip {
            Some(tip) => self.sync_tip(&tip).await,
            None => self.sync_locked().await.map(drop),
        };
        if let Err(error) = &ended {
            tracing::warn!(
                event = "units not looked at", source = self.top.name, %error,
                "cannot sync the units of the Git source; will retry"
            );
        }
        ended.is_ok()
    }

    async fn sync_tip(&self, tip: &CommitId) -> Result<(), Error> {
        retry_if_head_moved(|| self.try_sync_tip(tip)).await
    }

    async fn try_sync_tip(&self, tip: &CommitId) -> Result<(), Error> {
        let (view, name) = (self.view(), self.top.name.as_str());
        match leader::tip(&view, name, &self.top.spec, tip, clock::now()) {
            leader::Tip::Known => return Ok(()),
            leader::Tip::Waits(why) => {
                tracing::info!(
                    event = "commit waits",
                    source = name,
                    why,
                    "the sync of the latest commit is postponed"
                );
                return Ok(());
            }
            leader::Tip::New => {}
        }
        let scan = Arc::new(self.scan(tip).await?);
        let problems = &scan.verification.problems;
        let mut round = match problems.is_empty() {
            true => UnitsRound::new(name, scan.tip.clone()),
            false => UnitsRound::refused(name, scan.tip.clone(), problems.clone()),
        };
        let mut failed = None;
        while let Some(work) = round.next(&self.view(), clock::now())? {
            match work {
                UnitsWork::Propose(command) => {
                    done(self.top.store.propose(vec![command]).await?)?;
                }
                UnitsWork::Compare => {
                    let due = self.due(&scan).await?;
                    let claims = self.claims(tip, &due).await;
                    round.set_due(due, claims);
                }
                UnitsWork::Sync { unit, taken } => {
                    if let Err(error) = self.sync_unit(&unit, tip, &taken).await {
                        tracing::warn!(
                            event = "unit not judged", source = unit.name, %error,
                            "cannot validate and apply the commit for this unit; will retry"
                        );
                        round.failed();
                        failed = Some(error);
                    }
                }
            }
        }
        if let Some(error) = failed {
            return Err(error);
        }
        let view = self.view();
        let names: BTreeSet<&str> =
            units::of(&view, name).map(|(unit, _)| unit.key().name.as_str()).collect();
        let mut shared = self.lock();
        shared.units.retain(|name, _| names.contains(name.as_str()));
        shared.synced = Some(tip.clone());
        Ok(())
    }

    /// Reads the files and directories directly in the path of the source, and checks the signature
    /// of the commit.
    async fn scan(&self, tip: &CommitId) -> Result<TipScan, Error> {
        let (mirror, keys, spec) =
            (self.top.mirror.clone(), self.top.keys.clone(), self.top.spec.clone());
        let known = {
            let shared = self.lock();
            let is_trusted = shared.trusted.as_ref() == Some(tip);
            (shared.rules.clone(), shared.folders.clone(), is_trusted)
        };
        let view = self.view();
        let source = view.get::<GitSource>("", &self.top.name);
        let before =
            source.and_then(|source| CommitId::parse(source.status.admitted_commit.as_deref()?));
        let commit = tip.clone();
        let directories: Vec<String> =
            units::of(&view, &self.top.name).map(|(_, unit)| unit.spec.path.clone()).collect();
        let read = move || {
            let reader = mirror.reader()?;
            let verification = match known.2 {
                true => Verification::default(),
                false => {
                    verify_commit(&reader, &keys, before.as_ref(), &spec, &commit, clock::now())?
                }
            };
            let rules = reader.read_path(&commit, render::IGNORE_FILE)?.unwrap_or_default();
            let known = if rules == known.0 { known.1 } else { BTreeMap::new() };
            let mut found = scan_tip(&reader, &spec, &commit, &rules, known)?;
            let problems = replaced_by_links(&reader, &found.0, &rules, &directories)?;
            found.0.problems.extend(problems);
            Ok::<_, Error>((found, rules, verification))
        };
        let ((tip, folders, at), rules, verification) = tokio::task::spawn_blocking(read).await??;
        let tip = self.top.in_repository(&view, move |repository| {
            let trailers = repository.for_source(|source| trailers::of_units(source, &tip))?;
            Ok::<_, Error>(Tip { trailers, ..tip })
        });
        let tip = tip.await??;
        let ids = folders.iter().map(|(name, (id, _))| (name.clone(), *id)).collect();
        let mut shared = self.lock();
        (shared.rules, shared.folders) = (rules, folders);
        if verification.problems.is_empty() && shared.trusted.as_ref() != Some(&tip.commit) {
            shared.trusted = Some(tip.commit.clone());
            *self.unit_signature.lock().unwrap_or_else(PoisonError::into_inner) =
                verification.signature.clone();
        }
        Ok(TipScan { tip, verification, ids, rules: at })
    }

    /// The units that a tip affects.
    async fn due(&self, scan: &Arc<TipScan>) -> Result<Vec<DueUnit>, Error> {
        let (view, name) = (self.view(), self.top.name.clone());
        for (unit, source) in units::of(&view, &name) {
            self.importer(&unit.key().name, &source.spec);
        }
        let (units, is_new) = {
            let shared = self.lock();
            (shared.units.clone(), shared.synced.as_ref() != Some(&scan.tip.commit))
        };
        let (mirror, scan) = (self.top.mirror.clone(), scan.clone());
        let compare = move || {
            let mut files = TipFiles { reader: mirror.reader()?, scan: scan.clone(), units };
            let due = leader::concerns(&view, &name, &scan.tip, is_new, &mut files, clock::now());
            Ok::<_, Error>((due, files.units))
        };
        let (due, units) = tokio::task::spawn_blocking(compare).await??;
        let mut shared = self.lock();
        for (name, unit) in units {
            if let Some(known) = shared.units.get_mut(&name) {
                known.synced = unit.synced;
            }
        }
        Ok(due)
    }

    fn known(&self, unit: &DueUnit) -> Option<Arc<SourceSync>> {
        self.lock().units.get(&unit.name).map(|unit| unit.importer.clone())
    }

    /// The units that claim objects of other units that are synced too, with these objects.
    async fn claims(&self, tip: &CommitId, due: &[DueUnit]) -> BTreeMap<String, BTreeSet<Key>> {
        let names: BTreeSet<String> = due.iter().map(|unit| unit.name.clone()).collect();
        let (view, names) = (self.view(), Arc::new(names));
        let (mut reading, mut claims) = (JoinSet::new(), BTreeMap::new());
        // A single unit can take nothing over.
        let mut due = due.iter().filter(|_| due.len() > 1).filter_map(|unit| self.known(unit));
        loop {
            while reading.len() < READERS_MAX
                && let Some(importer) = due.next()
            {
                let (view, tip, names) = (view.clone(), tip.clone(), names.clone());
                reading.spawn(async move {
                    let read = importer
                        .build_candidate(&tip, &view, clock::now(), ReadPurpose::Changed)
                        .await;
                    let claims = read.ok().and_then(|found| units::claims(&view, &found, &names));
                    (importer.name.clone(), claims)
                });
            }
            match reading.join_next().await {
                Some(Ok((name, Some(keys)))) => drop(claims.insert(name, keys)),
                Some(_) => {}
                None => return claims,
            }
        }
    }

    /// Makes a commit the head of a unit, or records the reason for its rejection.
    async fn sync_unit(
        &self,
        unit: &DueUnit,
        tip: &CommitId,
        taken: &BTreeSet<Key>,
    ) -> Result<(), Error> {
        let Some(importer) = self.known(unit) else { return Ok(()) };
        let _lock = importer.commit_lock.lock().await;
        importer.confirm_pushed(tip).await?;
        let view = self.view();
        if unpushed::of(&view, &unit.name).is_some_and(|all| all.base == tip.as_str())
            && !is_news(&view, &unit.name, tip, clock::now())
        {
            return Ok(());
        }
        let RebaseOutcome::TipAlone(dropped) = importer.rebase(tip).await? else { return Ok(()) };
        let view = self.view();
        let mut candidate =
            importer.build_candidate(tip, &view, clock::now(), ReadPurpose::Changed).await?;
        units::hand_over(&mut candidate, taken);
        if units::is_known(&view, &candidate, unit.is_precaution) {
            return Ok(());
        }
        tracing::info!(event = "commit seen", source = unit.name, commit = %tip);
        candidate.dropped = dropped;
        let candidate = importer.continue_previous(&view, candidate).await?;
        importer.apply_candidate(&view, candidate, Vec::new(), Webhooks::Required).await.map(drop)
    }
}

type ScanResult = (Tip, SourceDirectories, At);

/// The files and directories directly in the path of a source; known directories are not read
/// again.
fn scan_tip(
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
            None => Arc::new(folder(reader, id, &spec.path_of(&name), &is_wanted)?),
        };
        tip.folders.insert(name.clone(), folder.clone());
        folders.insert(name, (id, folder));
    }
    tip.beside = listing.files.into_iter().filter(|path| is_wanted(path)).collect();
    tip.problems = listing.problems;
    Ok((tip, folders, at))
}

/// The problems of the units whose directories have become links or submodules.
fn replaced_by_links(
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
struct TipFiles {
    reader: Reader,
    scan: Arc<TipScan>,
    units: BTreeMap<String, Unit>,
}

impl UnitFiles for TipFiles {
    /// The earlier content is read once.
    fn is_same(&mut self, unit: &str, earlier: &CommitId) -> bool {
        let Some(unit) = self.units.get_mut(unit) else { return false };
        let path = &unit.importer.spec.path;
        if unit.synced.as_ref().is_none_or(|(commit, _)| commit != earlier) {
            // A commit that the remote and the mirror no longer have cannot be compared.
            let rules = || self.reader.at(earlier, render::IGNORE_FILE);
            let found = self.reader.folder(earlier, path).and_then(|folder| Ok((folder, rules()?)));
            unit.synced = found.ok().map(|content| (earlier.clone(), content));
        }
        let folder = path.rsplit('/').next().unwrap_or_default();
        let here = (self.scan.ids.get(folder).copied(), self.scan.rules);
        unit.synced.as_ref().is_some_and(|(_, content)| *content == here)
    }

    fn differs_elsewhere(&mut self, unit: &str, earlier: &CommitId) -> Option<bool> {
        let importer = &self.units.get(unit)?.importer;
        let known = importer.render_cache.lock().unwrap_or_else(PoisonError::into_inner).clone()?;
        let tip = &self.scan.tip.commit;
        Some(known.reads_differ(&self.reader, earlier, tip).unwrap_or(true))
    }
}
