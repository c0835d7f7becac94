//! Sources with units: each directory directly below the path is a separate source.
//!
//! The source itself contains no objects. It creates its units and sets their specs, deletes the
//! units whose directory was removed, and summarizes their state. In all other respects, a unit is
//! a source like any other ([`source_policy`]; docs/adr/0023-several-sources.md).

use std::collections::BTreeSet;

use controller_core::{
    Controller, Inputs, ReconcileResult,
    batch::{Batch, controlled_by},
};
use kinds::{GitSource, GitSourceSpec, GitSourceUnits, PruneSpec};
use model::{CommitId, Key, Object, ObjectError, Problem, Timestamp};
use render::PruneOptions;
use state::{Change, Command, Expect, Op, Part, View};

pub use crate::unit_tip::{SourceDirectory, Tip};
use crate::{
    candidate::Candidate, deletion, deletion::Consequences, failure::RETRY_TRAILER, freeze,
    source_order, source_policy, unit_settings,
};

/// Maximum number of units of one source. Each unit is an object with commits of its own, and all
/// are checked whenever a commit of one of them ends. Further directories are rejected by name.
pub const UNITS_MAX: usize = 2_000;

/// The finalizer that keeps a deleted unit until other units have taken over the objects that moved
/// to them.
const FINALIZER: &str = "mainstay.io/unit";

/// The annotation of a removed unit with the objects that it must not delete, one path per line.
const KEPT: &str = "mainstay.io/moved-objects";

/// Updates the specs of units to those that their source sets.
pub const CONTROLLER: Controller =
    Controller { name: "unit-controller", affected, all, reconcile: follow };

impl Tip {
    /// Whether the commit message requests re-evaluation of rejected, held or failed commits.
    pub fn requests_revalidation(&self) -> bool {
        let asks = |key: &str| {
            let known = [render::TRAILER, RETRY_TRAILER, freeze::OVERRIDE_TRAILER];
            known.iter().any(|trailer| trailer.eq_ignore_ascii_case(key))
        };
        self.trailers.iter().any(|(key, _)| asks(key))
    }
}

/// The units of a source, by name, without those that are being deleted.
pub fn of<'a>(
    view: &'a View,
    source: &'a str,
) -> impl Iterator<Item = (&'a Object, &'a GitSource)> {
    owned(view, source).filter(|(object, _)| !object.is_terminating())
}

pub(crate) fn owned<'a>(
    view: &'a View,
    source: &'a str,
) -> impl Iterator<Item = (&'a Object, &'a GitSource)> {
    let object = view.object(&Key::of::<GitSource>("", source));
    let owned = object.into_iter().flat_map(|object| view.dependents_of(object.uid()));
    owned
        .filter_map(|object| Some((object, object.view::<GitSource>()?)))
        .filter(move |(_, unit)| unit.parent() == Some(source))
}

/// Whether the loop of the source `to` also follows `source`: both are the same, or `source` is a
/// unit of `to`.
pub fn belongs(view: &View, source: &str, to: &str) -> bool {
    let parent = || view.get::<GitSource>("", source)?.parent();
    source == to || parent() == Some(to)
}

/// The changes that a tip makes to the units of a source.
#[derive(Debug, Default)]
pub struct UnitPlan {
    /// The commands that create, change and delete units; each must be proposed separately.
    pub commands: Vec<Command>,
    /// The problems of the tip outside its units.
    pub problems: Vec<Problem>,
}

/// Decides how a tip, which was first seen at `seen_at`, changes the units of a source.
pub fn plan(
    view: &View,
    source: &str,
    tip: &Tip,
    seen_at: Timestamp,
    now: Timestamp,
) -> Result<UnitPlan, ObjectError> {
    let mut planned = UnitPlan { problems: tip.problems.clone(), ..UnitPlan::default() };
    let Some(object) = view.object(&Key::of::<GitSource>("", source)) else { return Ok(planned) };
    let Some(parent) = object.view::<GitSource>() else { return Ok(planned) };
    planned.problems.extend(tip.beside.iter().map(|path| beside(source, path)));
    let mut wanted = BTreeSet::new();
    let folders = tip.units();
    let is_within_limit = folders.len() <= UNITS_MAX;
    if !is_within_limit {
        let message = format!(
            "has {} unit directories, more than the limit of {UNITS_MAX}: no more units are created; split them \
             across several sources",
            folders.len()
        );
        planned.problems.push(problem(parent.spec.path.clone(), message));
    }
    let mut batch = Vec::new();
    for &folder in &folders {
        let path = parent.spec.path_of(folder);
        let Some(name) = GitSource::unit_name(source, folder) else {
            planned.problems.push(problem(path, misnamed(source, folder)));
            continue;
        };
        let mut spec = parent.spec.of_unit(folder);
        let dependencies = unit_settings::dependencies(tip, &folders, folder).unwrap_or_default();
        spec.depends_on = dependencies
            .into_iter()
            .filter_map(|other| GitSource::unit_name(source, other))
            .collect();
        let create = |spec| {
            let mut unit = GitSource { spec, ..GitSource::named(&name) };
            unit.metadata.owner_references = Some(vec![controlled_by(object)]);
            put(&unit, Expect::Absent)
        };
        match view.object(&Key::of::<GitSource>("", &name)) {
            None if is_within_limit => batch.push(create(spec)?),
            None => {}
            Some(live) if !is_unit_of(live, source) => {
                planned.problems.push(problem(path, clash(view, live)));
            }
            // The directory is back before its objects were deleted: the new unit adopts them.
            Some(live) if live.is_terminating() => {
                planned.commands.push(Command::Write(vec![release(live)?]));
                batch.push(create(spec)?);
            }
            Some(live) => batch.extend(followed(live, spec)?),
        }
        wanted.insert(name);
    }
    planned.commands.extend(controller_core::size::steps(batch).map(Command::Write));
    let mut gone = Vec::new();
    for (unit, _) in of(view, source).filter(|(unit, _)| !wanted.contains(unit.key().name.as_str()))
    {
        let name = unit.key().name.as_str();
        match freeze::keeps(view, name, &pruned(view, name), &tip.trailers, now) {
            Some(hold) => {
                let message = format!(
                    "its directory was removed, but deleting the unit is {}",
                    freeze::hold_message(&hold)
                );
                planned.problems.push(problem(name.to_owned(), message));
            }
            None => gone.push(unit),
        }
    }
    match kept_objects(view, source, &parent.spec.prune, &gone, &tip.trailers) {
        Ok(kept) => {
            for unit in gone {
                let name = unit.key().name.as_str();
                let (kept, deleted): (Vec<_>, Vec<_>) =
                    pruned(view, name).into_iter().partition(|key| kept.contains(key));
                planned.commands.extend(crate::storage::deletion::marks(
                    view,
                    name,
                    &tip.commit,
                    deleted,
                ));
                planned.commands.push(end(unit, &tip.commit, seen_at, &kept)?);
            }
        }
        Err(found) => planned.problems.push(found),
    }
    Ok(planned)
}

fn problem(file: String, message: String) -> Problem {
    Problem { file, message, ..Problem::default() }
}

/// The problem of a manifest outside the directories, which no unit could revert when it fails.
fn beside(source: &str, path: &str) -> Problem {
    let folder = path.rsplit_once('/').map_or("", |(folder, _)| folder);
    let folder = if folder.is_empty() { "the repository root" } else { folder };
    let message = match render::Layout::is_kustomization(path) {
        true => format!(
            "combines the directories in {folder}, which source {source} applies as separate units: remove this \
             file, or remove `atomic: unit` from the source"
        ),
        false => format!(
            "is not read because it is outside the directories in {folder}, which are the units of source \
             {source}: move it into one of them"
        ),
    };
    Problem { file: path.to_owned(), line: 1, message, ..Problem::default() }
}

fn misnamed(source: &str, folder: &str) -> String {
    format!(
        "its unit would be named {source}-{folder}, which is not a valid object name: rename the directory using \
         only lowercase letters, digits, `-` and `.`"
    )
}

/// The message that the name of a unit is already used.
fn clash(view: &View, live: &Object) -> String {
    let name = &live.key().name;
    let parent = live.view::<GitSource>().and_then(GitSource::parent);
    match (parent, view.origin(live.key())) {
        (Some(other), _) => format!(
            "its unit would be named {name}, which is already a unit of source {other}: rename the directory"
        ),
        (None, Some(origin)) => format!(
            "its unit would be named {name}, which is already a source defined in Git ({}): rename one of them",
            origin.location()
        ),
        (None, None) => {
            format!(
                "its unit would be named {name}, which is already the name of a source: rename the directory"
            )
        }
    }
}

fn is_unit_of(object: &Object, source: &str) -> bool {
    object.view::<GitSource>().is_some_and(|unit| unit.parent() == Some(source))
}

fn put(unit: &GitSource, expect: Expect) -> Result<Op, ObjectError> {
    Ok(Op::Put { object: Object::of(unit)?, expect, part: Part::Main })
}

/// The change that gives a unit the spec that its source sets; `None` when the unit already has it.
fn followed(live: &Object, spec: GitSourceSpec) -> Result<Option<Op>, ObjectError> {
    let Some(unit) = live.view::<GitSource>().filter(|unit| unit.spec != spec) else {
        return Ok(None);
    };
    let unit = GitSource { spec, ..unit.clone() };
    put(&unit, Expect::At(live.revision())).map(Some)
}

/// Deletes a unit whose directory no longer exists. The finalizer keeps it, so that other units can
/// take over its objects; the unit is no longer synced.
fn end(
    live: &Object,
    tip: &CommitId,
    seen_at: Timestamp,
    kept: &[Key],
) -> Result<Command, ObjectError> {
    let mut unit = live.view::<GitSource>().cloned().unwrap_or_default();
    unit.status.observe(tip, seen_at);
    let observed = Op::Put { object: Object::of(&unit)?, expect: Expect::Any, part: Part::Status };
    unit.metadata.finalizers = Some(vec![FINALIZER.to_owned()]);
    add_kept(&mut unit, kept);
    let (key, uid) = (live.key().clone(), live.uid().to_owned());
    let mark = put(&unit, Expect::At(live.revision()))?;
    Ok(Command::Write(vec![mark, observed, Op::Delete { key, uid, grace_seconds: None }]))
}

/// Adds to the objects that a removed unit must not delete.
pub(crate) fn keep(live: &Object, keys: &[Key]) -> Result<Op, ObjectError> {
    let mut unit = live.view::<GitSource>().cloned().unwrap_or_default();
    add_kept(&mut unit, keys);
    put(&unit, Expect::At(live.revision()))
}

fn add_kept(unit: &mut GitSource, keys: &[Key]) {
    for key in keys {
        let paths =
            unit.metadata.annotations.get_or_insert_default().entry(KEPT.to_owned()).or_default();
        *paths += &format!("{}\n", key.to_path());
    }
}

/// The objects that removed units must not delete: none if the prune limits allow them to delete
/// all, and otherwise those that move to other units, if that is enough.
fn kept_objects(
    view: &View,
    source: &str,
    spec: &PruneSpec,
    gone: &[&Object],
    trailers: &[(String, String)],
) -> Result<BTreeSet<Key>, Problem> {
    let check =
        |kept: BTreeSet<Key>| guard(view, source, spec, gone, trailers, &kept).map(|()| kept);
    check(BTreeSet::new()).or_else(|_| {
        check(
            gone.first()
                .map(|unit| crate::moves::claimed_from(view, &unit.key().name))
                .unwrap_or_default(),
        )
    })
}

/// Checks that the prune limits of the source allow the deletion of units with their objects.
fn guard(
    view: &View,
    source: &str,
    spec: &PruneSpec,
    gone: &[&Object],
    trailers: &[(String, String)],
    kept: &BTreeSet<Key>,
) -> Result<(), Problem> {
    if gone.is_empty() || spec.disabled {
        return Ok(());
    }
    let with_all = |unit: &Object| -> Vec<Key> {
        let held = pruned(view, &unit.key().name).into_iter();
        held.chain([unit.key().clone()]).collect()
    };
    let owned: usize = of(view, source).map(|(unit, _)| with_all(unit).len()).sum();
    let keys: Vec<Key> =
        gone.iter().flat_map(|unit| with_all(unit)).filter(|key| !kept.contains(key)).collect();
    let (usual, stays) = (PruneOptions::default(), owned - keys.len());
    let share_percent_max =
        spec.share_percent_max.map_or(usual.share_percent_max, |share| share as usize);
    let options = PruneOptions { share_percent_max, ..usual };
    let Consequences { with_data, problems } = deletion::consequences(view, &keys);
    if let Some(problem) = problems.into_iter().next() {
        return Err(problem);
    }
    let gone_keys = render::Deletions { keys, with_data };
    render::prune_guard(gone_keys, owned, stays, trailers, options).map(drop).map_err(|found| {
        let names: Vec<&str> = gone.iter().map(|unit| unit.key().name.as_str()).collect();
        let message =
            format!("{} (the directories of {} were removed); what moved to another unit needs no approval once that unit is rendered", found.message, names.join(", "));
        Problem { message, ..found }
    })
}

/// The objects of a unit, without those that are marked to stay.
pub(crate) fn pruned(view: &View, unit: &str) -> Vec<Key> {
    let moved = view.object(&Key::of::<GitSource>("", unit)).and_then(|unit| unit.annotation(KEPT));
    let moved = BTreeSet::from_iter(
        moved.into_iter().flat_map(str::lines).filter_map(|path| Key::parse(path).ok()),
    );
    let keeps =
        |key: &Key| moved.contains(key) || view.object(key).is_some_and(|o| kinds::order(o).keep);
    let held = view.origins_in(unit).map(|(key, _)| key).filter(|key| !keeps(key));
    held.cloned().collect()
}

/// Removes the finalizer from a unit.
pub(crate) fn release(object: &Object) -> Result<Op, ObjectError> {
    let mut unit = object.view::<GitSource>().cloned().unwrap_or_default();
    unit.metadata.finalizers = None;
    put(&unit, Expect::At(object.revision()))
}

/// Whether the evaluation of a unit's commit needs no new record. This is the case when the commit
/// is rejected for the same reason as before, or when it has no problems and no changes and was
/// only evaluated as a precaution (`maybe`).
pub fn is_known(view: &View, candidate: &Candidate, maybe: bool) -> bool {
    let name = candidate.spec.source.as_str();
    let Some(unit) = view.get::<GitSource>("", name) else { return true };
    let status = &unit.status;
    let judged =
        status.judged.as_ref().and_then(|judged| CommitId::parse(judged.commit.as_deref()?));
    if !maybe || !source_policy::is_validated(name, unit) {
        return false;
    }
    let recorded = judged.as_ref().and_then(|judged| view.commit_of(name, judged));
    if recorded.is_some_and(|one| one.status.is_frozen() && one.status.hold == candidate.held) {
        return true;
    }
    if candidate.repeats.is_some() && candidate.repeats == judged {
        return true;
    }
    if status.refused_commit.is_some() {
        return source_policy::first(&candidate.problems) == status.problems.as_slice()
            && !candidate.problems.is_empty();
    }
    let runs = view.head_of(name).is_some_and(|head| Some(&head.commit) == judged.as_ref());
    runs && candidate.problems.is_empty() && crate::candidate::changes_nothing(view, candidate)
}

/// The result of a tip for its source.
#[derive(Debug)]
pub enum TipOutcome {
    /// All units have evaluated the tip; these are the problems outside the units.
    Seen(Vec<Problem>),
    /// No unit evaluates the tip, because it is not trusted.
    Refused(Vec<Problem>),
}

/// The command that records the result of a tip; `None` when the status already has it.
pub fn ended(
    view: &View,
    source: &str,
    tip: &CommitId,
    now: Timestamp,
    ended: TipOutcome,
) -> Result<Option<Command>, ObjectError> {
    let Some(before) = view.get::<GitSource>("", source) else { return Ok(None) };
    let mut after = before.clone();
    let status = &mut after.status;
    status.observe(tip, now);
    status.refused_commit = None;
    let problems = match ended {
        TipOutcome::Seen(problems) => {
            status.admitted_commit = Some(tip.to_string());
            problems
        }
        TipOutcome::Refused(problems) => {
            status.refused_commit = Some(tip.to_string());
            problems
        }
    };
    status.problems = source_policy::first(&problems).to_vec();
    let judged = source_policy::judged(view, before, tip);
    let is_same = |old: &kinds::GitSourceJudged| {
        (old.generation, &old.commit) == (judged.generation, &judged.commit)
    };
    if !status.judged.as_ref().is_some_and(is_same) {
        status.judged = Some(judged);
    }
    if after.status == before.status {
        return Ok(None);
    }
    let put = Op::Put { object: Object::of(&after)?, expect: Expect::Any, part: Part::Status };
    Ok(Some(Command::Write(vec![put])))
}

/// Whether the tip of a source must be checked.
pub(crate) fn is_news(source: &GitSource, tip: &CommitId) -> bool {
    let status = &source.status;
    let seen = status.refused_commit.as_ref().or(status.admitted_commit.as_ref());
    seen.map(String::as_str) != Some(tip.as_str())
}

/// Why a source has not applied its tip, as a one-word reason and a message; `None` if all its
/// units have applied it.
pub(crate) fn why_not_ready(
    view: &View,
    name: &str,
    source: &GitSource,
) -> Option<(&'static str, String)> {
    let status = &source.status;
    let tip = status.observed_commit.as_deref().and_then(CommitId::parse);
    let more = |n: usize| if n > 1 { format!(" (and {} more)", n - 1) } else { String::new() };
    if let Some(first) = status.problems.first() {
        let what = format!("{first}{}", more(status.problems.len()));
        return Some(match status.refused_commit.is_some() {
            true => ("Refused", what),
            false => ("Incomplete", what),
        });
    }
    let behind: Vec<_> = of(view, name).filter(|(_, unit)| !is_ready(unit)).collect();
    if let Some((first, unit)) = behind.first() {
        let why = source_policy::ready(unit).map(|ready| format!(": {}", ready.message));
        let first = format!("{}{}", first.key().name, why.unwrap_or_default());
        return Some(("UnitsNotReady", format!("{first}{}", more(behind.len()))));
    }
    let is_seen = tip.is_some_and(|tip| status.admitted_commit.as_deref() == Some(tip.as_str()));
    (!is_seen).then(|| ("Progressing", "its units are syncing the latest commit".to_owned()))
}

/// The reason why the tip of a source waits for other sources, if it does.
fn waits(view: &View, name: &str, source: &GitSource) -> Option<(&'static str, String)> {
    let tip = source.status.observed_commit.as_deref().and_then(CommitId::parse);
    let why = source_order::waits_for(view, name, &tip.filter(|tip| is_news(source, tip))?)?;
    Some(("DependencyNotReady", why))
}

/// The number of units, and of ready units.
pub(crate) fn count(view: &View, name: &str) -> GitSourceUnits {
    let ready = of(view, name).filter(|(_, unit)| is_ready(unit)).count() as u64;
    GitSourceUnits { count: of(view, name).count() as u64, ready }
}

fn is_ready(unit: &GitSource) -> bool {
    source_policy::ready(unit).is_some_and(|ready| ready.status == "True")
}

/// The number of ready units, and the reason why the others are not ready.
pub(crate) fn summary(units: &GitSourceUnits, why: Option<String>) -> String {
    let many = match units.count {
        1 => format!("{} of 1 unit is ready", units.ready),
        n => format!("{} of {n} units are ready", units.ready),
    };
    why.map_or(many.clone(), |why| format!("{many}; {why}"))
}

fn all(view: &View) -> BTreeSet<Key> {
    let units = view.list::<GitSource>(None).filter(|(_, source)| source.parent().is_some());
    units.map(|(object, _)| object.key().clone()).collect()
}

/// A change of a source affects its units, even when Git no longer has the source.
fn affected(change: &Change, view: &View) -> BTreeSet<Key> {
    if !change.key.is::<GitSource>() {
        return BTreeSet::new();
    }
    let spec = |object: &Option<Object>| {
        object.as_ref().and_then(|o| o.view::<GitSource>()).map(|source| source.spec.clone())
    };
    if change.old.is_some() && spec(&change.old) == spec(&change.new) {
        return controller_core::still(&change.key, view)
            .into_iter()
            .filter(|key| is_unit(view, key))
            .collect();
    }
    let uid = change.new.as_ref().or(change.old.as_ref()).map(|object| object.uid().to_owned());
    let units = uid.into_iter().flat_map(|uid| {
        let dependents = view.dependents_of(&uid).map(|object| object.key().clone());
        dependents.collect::<Vec<_>>()
    });
    units.chain([change.key.clone()]).filter(|key| is_unit(view, key)).collect()
}

fn is_unit(view: &View, key: &Key) -> bool {
    view.object(key).and_then(|o| o.view::<GitSource>()).is_some_and(|s| s.parent().is_some())
}

/// Gives a unit the spec that its source sets. When the source no longer has units, the unit is
/// deleted, and its objects stay for the source. Problems of the directory are found at the next
/// fetch.
fn follow(view: &View, key: &Key, _inputs: &Inputs<'_>) -> ReconcileResult {
    let found = view.object(key).and_then(|o| Some((o, o.view::<GitSource>()?)));
    let Some((object, unit)) = found else { return ReconcileResult::default() };
    let Some(source) = unit.parent() else { return ReconcileResult::default() };
    let parent = view.get::<GitSource>("", source);
    let by_unit = parent.filter(|parent| parent.spec.is_by_unit());
    let mut batch = Batch::default();
    match (by_unit, object.is_terminating()) {
        (Some(parent), false) => {
            let folder = key.name.strip_prefix(source).and_then(|rest| rest.strip_prefix('-'));
            let mut spec = parent.spec.of_unit(folder.unwrap_or_default());
            spec.depends_on.clone_from(&unit.spec.depends_on);
            if spec != unit.spec {
                batch.update(object, &GitSource { spec, ..unit.clone() });
            }
        }
        (Some(_), true) => {}
        (None, true) => {
            let mut unit = unit.clone();
            unit.metadata.finalizers = None;
            batch.update(object, &unit);
        }
        (None, false) if parent.is_some() => batch.delete(object),
        // The unit is deleted with its source.
        (None, false) => {}
    }
    batch.into_result(None)
}

/// Writes the state of a source's units into its status.
pub(crate) fn write_status(view: &View, source: &mut GitSource, now: Timestamp) {
    let name = source.metadata.name.clone().unwrap_or_default();
    let units = count(view, &name);
    let lacks = waits(view, &name, source).or_else(|| why_not_ready(view, &name, source));
    let (status, reason) = lacks.as_ref().map_or(("True", "Healthy"), |(why, _)| ("False", why));
    let message = summary(&units, lacks.as_ref().map(|(_, why)| why.clone()));
    source.status.units = Some(units);
    source_policy::set_ready(source, status, reason, message, now);
}
