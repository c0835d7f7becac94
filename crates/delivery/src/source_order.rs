//! The order of sources: a new commit of a source is accepted once the sources that it depends on
//! are ready.
//!
//! This needs no timer, because the result only changes when a source does. The applied commit of a
//! source is never held back, even when it is re-evaluated.

use std::collections::BTreeMap;

use kinds::{CommitState, GitSource, GitSourceSpec};
use model::{CommitId, GroupKind, Problem, Timestamp};
use render::{Manifests, RenderedObject};
use smol_str::SmolStr;
use state::{MAIN_SOURCE, View};

use crate::{source_policy, units};

/// The field that names the sources to wait for.
const FIELD: &str = "spec.dependsOn";

/// The reason why the tip of a source must wait; `None` when it need not.
pub fn waits_for(view: &View, name: &str, tip: &CommitId) -> Option<String> {
    // The dependencies of a unit are its `siblings`, and its commit records the wait.
    let source = view.get::<GitSource>("", name).filter(|source| source.parent().is_none())?;
    let spec = &source.spec;
    let seen = source.status.admitted_commit.as_deref().filter(|_| spec.is_by_unit());
    let runs = view.head_of(name).map(|head| head.commit.as_str());
    if seen.or(runs) == Some(tip.as_str()) {
        return None;
    }
    let why = spec.depends_on.iter().find_map(|other| why_not_ready(view, spec, other, tip))?;
    Some(format!("{} is waiting for {why}", tip.short()))
}

/// Whether a source has a commit that waited for other sources or for a freeze, and need not wait
/// anymore.
pub fn is_due(view: &View, name: &str, now: Timestamp) -> bool {
    let Some(source) = view.get::<GitSource>("", name) else { return false };
    let tip = source.status.observed_commit.as_deref().and_then(CommitId::parse);
    tip.is_some_and(|tip| {
        let known = view.commit_of(name, &tip);
        let is_held = known.is_some_and(|commit| commit.status.state == CommitState::Held);
        let waited = is_held || !source.spec.depends_on.is_empty();
        waited
            && source_policy::is_news(view, name, &tip, now)
            && waits_for(view, name, &tip).is_none()
    })
}

/// The reason why a source that another depends on is not ready.
fn why_not_ready(view: &View, spec: &GitSourceSpec, name: &str, tip: &CommitId) -> Option<String> {
    let Some(first) = view.get::<GitSource>("", name) else {
        return Some(format!("source {name}, which does not exist"));
    };
    // For a unit, the parent's status is read: it has the latest commit that all units have
    // checked.
    let whole = first.parent().and_then(|parent| view.get::<GitSource>("", parent));
    let whole = whole.unwrap_or(first);
    let seen = match whole.spec.is_by_unit() {
        true => whole.status.admitted_commit.as_deref(),
        false => whole.status.observed_commit.as_deref(),
    };
    let is_shared = (&first.spec.url, &first.spec.reference) == (&spec.url, &spec.reference);
    if is_shared && seen != Some(tip.as_str()) {
        // This keeps the order of both sources for commits of one push, whichever is fetched first.
        return Some(format!("source {name}, which has not fetched this commit yet"));
    }
    if first.spec.is_by_unit() {
        let why = units::why_not_ready(view, name, first).map(|(_, why)| why);
        return why.map(|why| format!("source {name}, which is not ready: {why}"));
    }
    why_not_healthy(view, name, first)
}

/// The reason why a source or unit is not healthy at the latest commit that it has seen.
pub(crate) fn why_not_healthy(view: &View, name: &str, first: &GitSource) -> Option<String> {
    let Some(head) = view.head_of(name) else {
        return Some(format!("source {name}, which has not applied a commit yet"));
    };
    let seen = first.status.observed_commit.as_deref();
    if seen != Some(head.commit.as_str()) || !source_policy::is_validated(name, first) {
        return Some(format!("source {name}, whose latest commit is not applied"));
    }
    let status = view.commit_of(name, &head.commit).map(|commit| commit.status.clone());
    let status = status.unwrap_or_default();
    (status.state != CommitState::Healthy || status.has_earlier_faults())
        .then(|| format!("source {name}, which is not healthy: {}", status.message))
}

/// The problems with the order of the sources in a commit of the main source: missing sources, and
/// cycles.
pub(crate) fn problems(manifests: &Manifests) -> Vec<Problem> {
    let sources = sources(manifests);
    let mut problems = Vec::new();
    for (name, found) in &sources {
        let known = |other: &&str| *other == MAIN_SOURCE || named(&sources, other).is_some();
        problems.extend(before(found).filter(|other| !known(other)).map(|other| {
            let text = format!("{name} depends on source {other}, which does not exist: add it");
            problem(found, text)
        }));
    }
    problems.extend(sources.iter().find_map(|(name, found)| {
        let round = round(&sources, name)?;
        let text = format!(
            "{}: dependency cycle between sources: remove one `dependsOn`",
            round.join(" waits for ")
        );
        Some(problem(found, text))
    }));
    problems
}

/// The sources that a commit of the main source defines.
fn sources(manifests: &Manifests) -> BTreeMap<SmolStr, RenderedObject> {
    let found = manifests.of_kind(GroupKind::of::<GitSource>());
    found.map(|found| (found.object.key().name.clone(), found)).collect()
}

/// Whether a commit of the main source defines a source with this name, or one that could have a
/// unit with this name.
pub(crate) fn is_named(manifests: &Manifests, name: &str) -> bool {
    named(&sources(manifests), name).is_some()
}

fn problem(found: &RenderedObject, message: String) -> Problem {
    Problem {
        file: found.file.clone(),
        line: found.line,
        field: FIELD.to_owned(),
        message,
        reason: None,
    }
}

fn before(found: &RenderedObject) -> impl Iterator<Item = &str> {
    let source = found.object.view::<GitSource>();
    source.into_iter().flat_map(|source| &source.spec.depends_on).map(String::as_str)
}

/// The source of this name, or the source whose unit has this name.
fn named<'a>(sources: &'a BTreeMap<SmolStr, RenderedObject>, name: &str) -> Option<&'a str> {
    let by_unit = |found: &RenderedObject| {
        found.object.view::<GitSource>().is_some_and(|source| source.spec.is_by_unit())
    };
    let parts = |source: &str| {
        name.strip_prefix(source)
            .and_then(|rest| rest.strip_prefix('-'))
            .is_some_and(|f| !f.is_empty())
    };
    let itself = sources.get_key_value(name).map(|(name, _)| name.as_str());
    itself.or_else(|| {
        let mut of = sources.iter().filter(|(source, found)| parts(source) && by_unit(found));
        of.next().map(|(name, _)| name.as_str())
    })
}

/// The cycle from a source over its dependencies back to itself, if there is one.
fn round<'a>(
    sources: &'a BTreeMap<SmolStr, RenderedObject>,
    start: &'a str,
) -> Option<Vec<&'a str>> {
    let mut came: BTreeMap<&str, &str> = BTreeMap::new();
    let mut open = vec![start];
    while let Some(at) = open.pop() {
        let before = sources.get(at).into_iter().flat_map(before);
        for next in before.filter_map(|next| named(sources, next)) {
            if came.contains_key(next) {
                continue;
            }
            came.insert(next, at);
            if next == start {
                let back = std::iter::successors(Some(start), |at| came.get(at).copied());
                let mut round: Vec<&str> = back.skip(1).take_while(|at| *at != start).collect();
                round.insert(0, start);
                round.push(start);
                round.reverse();
                return Some(round);
            }
            open.push(next);
        }
    }
    None
}
