//! Decides whether a freeze blocks a commit (docs/adr/0024-freezes.md).

use std::collections::BTreeMap;

use kinds::{CommitHold, CommitState, CommitStatus, CommitTimings, Freeze, FreezeSpec, GitSource};
use model::{CommitName, GroupKind, Key, Object, ObjectError, Problem, Timestamp};
use render::{Manifests, RenderedObject};
use state::{Command, DesiredObject, Expect, MAIN_SOURCE, Op, OutboxItem, Part, View};

use crate::{
    candidate::{Candidate, first_seen, record, status_of},
    source_order, source_policy,
};

/// The trailer with which a commit overrides a freeze; its value is the reason.
pub const OVERRIDE_TRAILER: &str = "Freeze-Override";

/// The freeze that blocks a commit of a source, if any: it is active now, the commit does not
/// delete it (if both are from the same source), and the commit changes an object in its scope. If
/// several match, the one that expires last.
///
/// `wanted` are the objects of the commit that may differ from State, `deletes` those that it
/// deletes. Moving an object to another file or line does not count as a change, and neither does
/// changing a Freeze.
pub(crate) fn hold(
    view: &View,
    source: &str,
    manifests: &Manifests,
    wanted: &[DesiredObject],
    deletes: &[Key],
    is_overridden: impl Fn(&Key) -> bool,
    now: Timestamp,
) -> Option<CommitHold> {
    let active = active(view, source, Some(manifests), now);
    if active.is_empty() {
        return None;
    }
    let mut changed = changed(view, wanted, deletes);
    changed.retain(|(key, _)| !is_overridden(key));
    last_to_expire(active, &changed)
}

/// The freeze that covers any of these objects of a source's applied commit.
pub(crate) fn covers(
    view: &View,
    source: &str,
    keys: &[Key],
    now: Timestamp,
) -> Option<CommitHold> {
    last_to_expire(active(view, source, None, now), &changed(view, &[], keys))
}

fn last_to_expire(
    mut active: BTreeMap<String, (FreezeSpec, Timestamp)>,
    changed: &[(&Key, &str)],
) -> Option<CommitHold> {
    active.retain(|_, (spec, _)| changed.iter().any(|(key, file)| concerns(spec, key, file)));
    let (name, (spec, until)) = active.into_iter().max_by_key(|(_, (_, until))| *until)?;
    Some(CommitHold { freeze: name, until_at: until.0, reason: spec.reason })
}

/// The active freezes for a source. The source's own freezes are read from the new commit, because
/// it may extend or end them; those of the main source are read from State.
fn active(
    view: &View,
    source: &str,
    manifests: Option<&Manifests>,
    now: Timestamp,
) -> BTreeMap<String, (FreezeSpec, Timestamp)> {
    let running = view.list::<Freeze>(None).filter_map(|(object, freeze)| {
        let owner = view.origin(object.key())?.source.as_str();
        let spec = match manifests.filter(|_| owner == source) {
            Some(new) => new.object(object.key())?.object.view::<Freeze>()?.spec.clone(),
            None => freeze.spec.clone(),
        };
        let until = spec.end().filter(|until| *until > now)?;
        let whole = view.get::<GitSource>("", source).and_then(GitSource::parent);
        let of_whole = || whole.is_some_and(|whole| is_for(owner, &spec, whole));
        (is_for(owner, &spec, source) || of_whole())
            .then(|| (object.key().name.to_string(), (spec, until)))
    });
    running.collect()
}

/// Whether a freeze of the source `owner` applies to the commits of a source. A freeze of the main
/// source applies to all sources or to those that it names, any other only to its own source.
fn is_for(owner: &str, spec: &FreezeSpec, source: &str) -> bool {
    let named = |source: &str| spec.sources.iter().any(|name| name == source);
    match owner {
        MAIN_SOURCE => spec.sources.is_empty() || named(source),
        other => other == source,
    }
}

/// The freeze that protects a unit whose directory was deleted, with the unit's objects.
pub(crate) fn keeps(
    view: &View,
    unit: &str,
    held: &[Key],
    trailers: &[(String, String)],
    now: Timestamp,
) -> Option<CommitHold> {
    hold(view, unit, &Manifests::default(), &[], held, |_| overrides(trailers), now)
}

/// Whether a freeze still blocks a commit that it blocked at revision `judged`: the freeze has not
/// expired or changed since.
pub(crate) fn still_holds(view: &View, hold: &CommitHold, judged: u64, now: Timestamp) -> bool {
    let freeze = view.object(&Key::of::<Freeze>("", &hold.freeze));
    hold.until_at > now.0 && freeze.is_some_and(|freeze| freeze.revision().0 <= judged)
}

/// Whether the freeze that blocked a commit has expired or was lifted.
pub(crate) fn has_ended(view: &View, hold: &CommitHold, now: Timestamp) -> bool {
    hold.until_at <= now.0 || view.object(&Key::of::<Freeze>("", &hold.freeze)).is_none()
}

/// The freeze that blocks a tip although the tip does not have it: it was applied but never pushed,
/// so the tip cannot have lifted it. `pushed` are the objects of the last commit from the branch.
pub fn unpushed_hold(
    view: &View,
    candidate: &Candidate,
    pushed: &Manifests,
    trailers: &[(String, String)],
) -> Option<CommitHold> {
    if overrides(trailers) || !candidate.problems.is_empty() {
        return None;
    }
    let mut freezes = active(view, &candidate.spec.source, None, candidate.seen_at);
    freezes.retain(|name, _| {
        let key = Key::of::<Freeze>("", name);
        !pushed.contains(&key) && candidate.deletes.contains(&key)
    });
    last_to_expire(freezes, &changed(view, &candidate.wanted, &candidate.deletes))
}

/// The problems with the freezes of a source: a freeze names a source that does not exist, or names
/// another source without being from the main source.
pub(crate) fn problems(source: &str, manifests: &Manifests, now: Timestamp) -> Vec<Problem> {
    let is_there = |name: &String| name == MAIN_SOURCE || source_order::is_named(manifests, name);
    let wrong = |spec: &FreezeSpec| match source {
        MAIN_SOURCE => {
            let name = spec.sources.iter().find(|name| !is_there(name))?;
            Some(format!("source {name} does not exist: remove it from the list"))
        }
        own => {
            let name = spec.sources.iter().find(|name| *name != own)?;
            Some(format!("only source {MAIN_SOURCE} can freeze other sources: remove {name}"))
        }
    };
    let freezes = manifests.of_kind(GroupKind::of::<Freeze>());
    let problem = |found: RenderedObject| {
        let spec = &found.object.view::<Freeze>()?.spec;
        let message = wrong(spec).filter(|_| spec.end().is_some_and(|end| end > now))?;
        let field = "spec.sources".to_owned();
        Some(Problem { file: found.file.clone(), line: found.line, field, message, reason: None })
    };
    freezes.filter_map(problem).collect()
}

/// Whether the trailers override freezes.
pub(crate) fn overrides(trailers: &[(String, String)]) -> bool {
    let mut found = trailers.iter().filter(|(key, _)| key.eq_ignore_ascii_case(OVERRIDE_TRAILER));
    found.any(|(_, why)| !why.trim().is_empty())
}

/// The objects that a commit changes, each with its file.
fn changed<'a>(
    view: &'a View,
    wanted: &'a [DesiredObject],
    deletes: &'a [Key],
) -> Vec<(&'a Key, &'a str)> {
    let differs = |desired: &&DesiredObject| {
        let before = view.origin(desired.object.key());
        before.is_none_or(|origin| !origin.has_same_manifest(&desired.origin))
    };
    let new = wanted.iter().filter(differs);
    let new = new.map(|desired| (desired.object.key(), desired.origin.file.as_str()));
    let file = |key: &'a Key| view.origin(key).map(|origin| (key, origin.file.as_str()));
    let all = new.chain(deletes.iter().filter_map(file));
    all.filter(|(key, _)| !key.is::<Freeze>()).collect()
}

/// Whether a change is in the scope of a freeze; a freeze without a scope covers everything.
fn concerns(spec: &FreezeSpec, key: &Key, file: &str) -> bool {
    let below = |path: &String| {
        let folder = path.trim_end_matches('/');
        file.strip_prefix(folder).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    };
    let everything = spec.paths.is_empty() && spec.namespaces.is_empty();
    everything
        || spec.paths.iter().any(below)
        || spec.namespaces.iter().any(|namespace| *namespace == key.namespace.as_str())
}

/// The reason why a commit is held, in one sentence.
pub fn hold_message(hold: &CommitHold) -> String {
    format!(
        "blocked by freeze \"{}\" until {}: {}; to override it, push the change with the trailer {OVERRIDE_TRAILER}",
        hold.freeze,
        Timestamp(hold.until_at),
        hold.reason
    )
}

/// When the held commits of a source must be re-evaluated: the earliest expiry of their freezes.
pub fn wake_at(view: &View, source: &str) -> Option<Timestamp> {
    let held = view.commits_of(source).filter(|(.., c)| c.status.state == CommitState::Held);
    held.filter_map(|(.., c)| Some(Timestamp(c.status.hold.as_ref()?.until_at))).min()
}

/// The commands that record a held commit; empty when it is already recorded. `None` for a commit
/// that is not held.
pub fn record_hold(
    view: &View,
    candidate: &Candidate,
) -> Result<Option<Vec<Command>>, ObjectError> {
    let Some(hold) = &candidate.held else { return Ok(None) };
    let known = view.commit(&candidate.name()).map(|commit| &commit.status);
    let is_known = known.is_some_and(|status| {
        status.state == CommitState::Held && status.hold.as_ref() == Some(hold)
    });
    let put = |object: &Object, part| Op::Put { object: object.clone(), expect: Expect::Any, part };
    let mut commands = displaced(view, &candidate.name())?;
    if let Some(source_object) = source_policy::held(view, candidate)? {
        commands.push(Command::Write(vec![put(&source_object, Part::Status)]));
    }
    if is_known {
        return Ok(Some(commands));
    }
    let record = held(view, candidate, hold)?;
    commands.push(Command::Write(vec![put(&record, Part::Main), put(&record, Part::Status)]));
    commands.push(Command::Enqueue(OutboxItem::Note(candidate.name())));
    Ok(Some(commands))
}

/// Marks the held commits of a source as superseded by a newer commit.
pub(crate) fn displaced(view: &View, by: &CommitName) -> Result<Vec<Command>, ObjectError> {
    supersede(view, by, |status| status.state == CommitState::Held)
}

/// Marks some held commits of a source as superseded by a newer commit.
pub(crate) fn supersede(
    view: &View,
    by: &CommitName,
    is_selected: impl Fn(&CommitStatus) -> bool,
) -> Result<Vec<Command>, ObjectError> {
    let all = view.commits_of(&by.source);
    let mut commands = Vec::new();
    for (name, _, commit) in all.filter(|(name, _, one)| is_selected(&one.status) && name != by) {
        let mut commit = commit.clone();
        let state = if commit.status.is_frozen() { "blocked by a freeze" } else { "waiting" };
        commit.status.state = CommitState::Superseded;
        commit.status.reason = "Superseded".to_owned();
        commit.status.message = format!("superseded by {} while {state}", by.id.short());
        commit.status.problems.clear();
        let put = Op::Put { object: Object::of(&commit)?, expect: Expect::Any, part: Part::Status };
        commands.push(Command::Write(vec![put]));
        commands.push(Command::Enqueue(OutboxItem::Note(name)));
    }
    Ok(commands)
}

/// The `Commit` object of a commit that is blocked by a freeze.
pub(crate) fn held(
    view: &View,
    candidate: &Candidate,
    hold: &CommitHold,
) -> Result<Object, ObjectError> {
    let status = CommitStatus {
        state: CommitState::Held,
        reason: "Frozen".to_owned(),
        message: hold_message(hold),
        hold: Some(hold.clone()),
        timings: CommitTimings {
            seen_at: Some(first_seen(view, candidate)),
            ..CommitTimings::default()
        },
        ..status_of(view, candidate)
    };
    record(candidate, status)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn freeze_scope_matches_a_directory_file_or_namespace() {
        let key = Key::parse("Deployment.apps/shop/web").unwrap();
        let scope = |paths: &[&str], namespaces: &[&str]| {
            let list = |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect();
            let spec = FreezeSpec {
                paths: list(paths),
                namespaces: list(namespaces),
                ..FreezeSpec::default()
            };
            concerns(&spec, &key, "apps/web.yaml")
        };
        assert!(scope(&[], &[]));
        assert!(scope(&["apps"], &[]) && scope(&["apps/"], &[]) && scope(&["apps/web.yaml"], &[]));
        assert!(!scope(&["app"], &[]) && !scope(&["apps/web"], &[]) && !scope(&["other"], &[]));
        assert!(scope(&["other"], &["shop"]) && !scope(&[], &["web"]));
    }

    #[test]
    fn main_source_can_freeze_any_source_and_others_only_themselves() {
        let spec = |sources: &[&str]| FreezeSpec {
            sources: sources.iter().map(|name| (*name).to_owned()).collect(),
            ..FreezeSpec::default()
        };
        assert!(is_for(MAIN_SOURCE, &spec(&[]), MAIN_SOURCE));
        assert!(is_for(MAIN_SOURCE, &spec(&[]), "team"));
        assert!(is_for(MAIN_SOURCE, &spec(&["team"]), "team"));
        assert!(!is_for(MAIN_SOURCE, &spec(&["team"]), MAIN_SOURCE));
        assert!(is_for("team", &spec(&[]), "team"));
        assert!(!is_for("team", &spec(&[]), "other"));
        assert!(!is_for("team", &spec(&[MAIN_SOURCE]), MAIN_SOURCE));
    }

    #[test]
    fn freeze_override_trailer_requires_a_reason() {
        let trailer = |key: &str, value: &str| vec![(key.to_owned(), value.to_owned())];
        assert!(overrides(&trailer("freeze-override", "the shop is down")));
        assert!(!overrides(&trailer("Freeze-Override", " ")));
        assert!(!overrides(&trailer("Freeze", "x")));
    }
}
