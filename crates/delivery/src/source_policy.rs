//! Sources defined by `GitSource` objects in Git: the objects that they are allowed to contain, and
//! the status of their latest commit.
//!
//! The main source, from the server configuration, contains `GitSource` objects, and the cluster
//! syncs each of them. Their commits use the same `Commit` objects and controller as those of the
//! main source; the `Ready` condition of a source mirrors the state of its latest commit.

use std::collections::BTreeSet;

use admission::rbac;
use controller_core::{Controller, Inputs, ReconcileResult, batch::Batch, condition};
use k8s_openapi::{api::core::v1::Namespace, apimachinery::pkg::apis::meta::v1::Condition};
use kinds::{
    Commit, CommitPurpose, CommitState, CommitStatus, GitSource, GitSourceJudged, GitSourceSpec,
    GitSourceStatus,
};
use model::{CommitId, CommitName, GroupKind, Key, Object, ObjectError, Problem, Timestamp};
use render::Manifests;
use smol_str::SmolStr;
use state::{Change, Command, Expect, MAIN_SOURCE, NewEvent, Op, Part, View};

use crate::{candidate::Candidate, freeze, source_order, units};

/// The condition on which clients wait.
const READY: &str = "Ready";

/// Maximum number of problems that a status lists.
const PROBLEMS_MAX: usize = 20;

/// Updates the status of sources other than the main source.
pub const CONTROLLER: Controller =
    Controller { name: "source-controller", affected, all, reconcile };

/// The sources other than the main source, by name.
pub fn guests(view: &View) -> impl Iterator<Item = (&str, &GitSource)> {
    let all = view.list::<GitSource>(None).filter(|(object, _)| !object.is_terminating());
    all.map(|(object, source)| (object.key().name.as_str(), source))
        .filter(|(name, _)| *name != MAIN_SOURCE)
}

/// Whether a source still has this spec; if not, the loop that follows it must start again.
pub fn is_current(view: &View, source: &str, spec: &GitSourceSpec) -> bool {
    source == MAIN_SOURCE
        || view.get::<GitSource>("", source).is_some_and(|source| source.spec == *spec)
}

/// Whether the tip of a source must be evaluated: it was not accepted, rejected or held under the
/// source's current spec, its account's current permissions and the current freezes.
pub(crate) fn is_news(view: &View, name: &str, tip: &CommitId, now: Timestamp) -> bool {
    let head = view.head_of(name).map(|head| &head.commit);
    let Some(source) = view.get::<GitSource>("", name) else { return head != Some(tip) };
    let GitSourceStatus { judged, refused_commit, .. } = &source.status;
    let Some(judged) = judged.as_ref().filter(|_| is_validated_now(source)) else { return true };
    if source.spec.is_by_unit() {
        return units::is_news(source, tip);
    }
    let known = view.commit_of(name, tip).map(|commit| &commit.status);
    if known.is_some_and(|status| status.failure.is_some()) {
        return false;
    }
    let held = known.filter(|status| status.state == CommitState::Held);
    if let Some(hold) = held.and_then(|status| status.hold.as_ref()) {
        return !freeze::still_holds(view, hold, judged.revision, now);
    }
    if refused_commit.as_deref() == Some(tip.as_str()) {
        let (problems, at) = (&source.status.problems, model::Revision(judged.revision));
        let is_deletion =
            |problem: &Problem| problem.reason() == model::ProblemReason::UnapprovedDeletion;
        return source.spec.service_account.is_some() && rbac::newest(view).0 > judged.revision
            || crate::handover::is_offered(view, name, problems, at)
            || problems.iter().any(is_deletion) && crate::moves::is_claimed_since(view, name, at);
    }
    refused_commit.is_some() || head != Some(tip)
}

/// Whether the latest commit of a source was evaluated under the source's current spec.
pub fn is_validated(name: &str, source: &GitSource) -> bool {
    name == MAIN_SOURCE || is_validated_now(source)
}

fn is_validated_now(source: &GitSource) -> bool {
    let judged = source.status.judged.as_ref();
    judged.is_some_and(|judged| judged.generation == source.metadata.generation.unwrap_or_default())
}

/// The state in which a commit is evaluated now.
pub(crate) fn judged(view: &View, source: &GitSource, commit: &CommitId) -> GitSourceJudged {
    let generation = source.metadata.generation.unwrap_or_default();
    let commit = Some(commit.to_string());
    GitSourceJudged { generation, revision: view.revision().0, commit }
}

/// The problems that fit into a status.
pub(crate) fn first(problems: &[Problem]) -> &[Problem] {
    &problems[..problems.len().min(PROBLEMS_MAX)]
}

/// The condition of a source with the state of its latest commit.
pub(crate) fn ready(source: &GitSource) -> Option<&Condition> {
    source.status.conditions.iter().find(|condition| condition.type_ == READY)
}

/// The problems for objects in a commit that its source is not allowed to contain.
pub(crate) fn violations(
    view: &View,
    name: &str,
    spec: &GitSourceSpec,
    manifests: &Manifests,
) -> Vec<Problem> {
    let problem = |key: &Key, message: String| {
        let found = manifests.object(key)?;
        Some(Problem { file: found.file, line: found.line, message, ..Problem::default() })
    };
    if name == MAIN_SOURCE {
        let text = format!(
            "the name {MAIN_SOURCE} is reserved for the source in the server configuration"
        );
        let own = problem(&Key::of::<GitSource>("", MAIN_SOURCE), text);
        let named = manifests.of_kind(GroupKind::of::<GitSource>());
        let taken = named.filter_map(|found| {
            let key = found.object.key();
            let parent = view.get::<GitSource>("", &key.name)?.parent()?;
            let text = format!("{} is a unit of source {parent}: use a different name", key.name);
            problem(key, text)
        });
        return own.into_iter().chain(taken).collect();
    }
    manifests.keys().filter_map(|key| problem(key, forbidden(name, spec, key)?)).collect()
}

/// Whether a source is allowed to contain an object.
pub(crate) fn allows(name: &str, spec: &GitSourceSpec, key: &Key) -> bool {
    name == MAIN_SOURCE || forbidden(name, spec, key).is_none()
}

/// Whether the charts of a source may use a verb on an object.
pub fn may_access(view: &View, name: &str, spec: &GitSourceSpec, verb: &str, key: &Key) -> bool {
    allows(name, spec, key) && crate::source_account::permits(view, spec, verb, key)
}

/// Why a source is not allowed to contain an object.
fn forbidden(name: &str, spec: &GitSourceSpec, key: &Key) -> Option<String> {
    let named = |all: &[String], text: &str| all.iter().any(|one| one == text);
    let kind = key.kind.kind.as_str();
    if key.is::<GitSource>() {
        return Some(format!("only source {MAIN_SOURCE} can define other sources"));
    }
    if !spec.kinds.is_empty() && !named(&spec.kinds, kind) {
        return Some(format!(
            "source {name} is only allowed to contain {}, not {kind}",
            spec.kinds.join(", ")
        ));
    }
    if spec.namespaces.is_empty() || named(&spec.namespaces, &key.namespace) {
        return None;
    }
    let allowed = spec.namespaces.join(", ");
    if !key.namespace.is_empty() {
        let other = &key.namespace;
        return Some(format!(
            "source {name} is restricted to namespaces {allowed} and cannot contain objects in {other}"
        ));
    }
    let own = key.is::<Namespace>() && named(&spec.namespaces, &key.name);
    (!own && !named(&spec.kinds, kind)).then(|| {
        format!("source {name} is restricted to namespaces {allowed}: add {kind} to its spec.kinds to allow this \
             cluster-scoped object")
    })
}

/// The objects of deleted sources; none for a source with disabled pruning.
pub(crate) fn left_behind(view: &View, gone: &[Key]) -> Vec<Key> {
    let sources = gone.iter().filter(|key| key.is::<GitSource>());
    let prunes = |key: &&Key| {
        let source = view.object(key).and_then(|object| object.view::<GitSource>());
        source.is_some_and(|source| !source.spec.prune.disabled)
    };
    let with_units = |key: &'_ Key| {
        let units = units::of(view, &key.name).map(|(unit, _)| unit.key().name.clone());
        units.chain([key.name.clone()]).collect::<Vec<_>>()
    };
    let names: Vec<SmolStr> = sources.filter(prunes).flat_map(with_units).collect();
    let held = names.iter().flat_map(|name| view.origins_in(name));
    held.map(|(key, _)| key.clone()).collect()
}

/// The GitSource of an accepted commit, with its new status; `None` for the main source.
pub(crate) fn admitted(view: &View, candidate: &Candidate) -> Result<Option<Object>, ObjectError> {
    if candidate.name().is_main() {
        return Ok(None);
    }
    let mut source = source_of(view, candidate);
    source.status.admitted_commit = Some(candidate.commit.to_string());
    source.status.deadline_seconds = candidate.deadline_seconds;
    let base = candidate.unpushed.as_ref().and_then(|unpushed| CommitId::parse(&unpushed.base));
    if base.is_some() && candidate.purpose != CommitPurpose::Change {
        // The branch has not moved, so the result for its tip is still valid.
        return Object::of(&source).map(Some);
    }
    let tip = base.as_ref().unwrap_or(&candidate.commit);
    source.status.observe(tip, candidate.seen_at);
    source.status.refused_commit = None;
    source.status.judged = Some(judged(view, &source, tip));
    source.status.problems = first(&candidate.warnings).to_vec();
    Object::of(&source).map(Some)
}

/// The GitSource of a held commit, with its new status; `None` for the main source.
pub(crate) fn held(view: &View, candidate: &Candidate) -> Result<Option<Object>, ObjectError> {
    let there = view.get::<GitSource>("", &candidate.spec.source);
    let Some(mut source) = there.filter(|_| !candidate.name().is_main()).cloned() else {
        return Ok(None);
    };
    source.status.observe(&candidate.commit, candidate.seen_at);
    source.status.refused_commit = None;
    source.status.judged = Some(judged(view, &source, &candidate.commit));
    source.status.problems = first(&candidate.warnings).to_vec();
    Object::of(&source).map(Some)
}

/// The commands that record the rejection of a source's commit.
pub(crate) fn refused(
    view: &View,
    candidate: &Candidate,
    problems: Vec<Problem>,
    now: Timestamp,
) -> Result<Vec<Command>, ObjectError> {
    let mut source = source_of(view, candidate);
    let key = Key::of::<GitSource>("", &candidate.spec.source);
    let Some(live) = view.object(&key) else { return Ok(Vec::new()) };
    let short = candidate.commit.short();
    let why = problems.first().map(ToString::to_string).unwrap_or_default();
    let message = match problems.len() {
        0 | 1 => format!("{short} was rejected: {why}"),
        n => format!("{short} was rejected: {why} (and {} more)", n - 1),
    };
    source.status.observe(&candidate.commit, candidate.seen_at);
    source.status.refused_commit = Some(candidate.commit.to_string());
    source.status.judged = Some(judged(view, &source, &candidate.commit));
    source.status.problems = first(&problems).to_vec();
    set_ready(&mut source, "False", "Refused", message.clone(), now);
    let object = Object::of(&source)?;
    let event = NewEvent {
        regarding: key,
        uid: live.uid().to_owned(),
        warning: true,
        reason: "Refused".to_owned(),
        message,
        source: CONTROLLER.name.to_owned(),
    };
    let put = Op::Put { object, expect: Expect::Any, part: Part::Status };
    Ok(vec![Command::Write(vec![put, Op::Event(event)])])
}

fn source_of(view: &View, candidate: &Candidate) -> GitSource {
    let name = &candidate.spec.source;
    view.get::<GitSource>("", name).cloned().unwrap_or_else(|| GitSource::named(name))
}

pub(crate) fn set_ready(
    source: &mut GitSource,
    status: &str,
    reason: &str,
    message: String,
    now: Timestamp,
) {
    let new = Condition {
        type_: READY.to_owned(),
        status: status.to_owned(),
        reason: reason.to_owned(),
        message,
        last_transition_time: now.to_time(),
        observed_generation: source.metadata.generation,
    };
    condition::set(&mut source.status.conditions, new);
}

fn all(view: &View) -> BTreeSet<Key> {
    guests(view).map(|(name, _)| Key::of::<GitSource>("", name)).collect()
}

fn affected(change: &Change, view: &View) -> BTreeSet<Key> {
    let name = match change.key.is::<GitSource>() {
        true => Some(change.key.name.clone()),
        false => CommitName::parse(&change.key.name)
            .filter(|_| change.key.is::<Commit>())
            .map(|name| name.source),
    };
    let Some(name) = name else { return BTreeSet::new() };
    let version = |object: &'_ Option<Object>| {
        let source = object.as_ref().and_then(|object| object.view::<GitSource>());
        source.and_then(GitSource::parent).map(SmolStr::from)
    };
    let parent = view.get::<GitSource>("", &name).and_then(GitSource::parent).map(SmolStr::from);
    let parent = parent.or_else(|| version(&change.old));
    let waits =
        |source: &GitSource| !source.spec.depends_on.is_empty() && source.parent().is_none();
    guests(view)
        .filter(|(other, source)| {
            *other == name || parent.as_deref() == Some(*other) || waits(source)
        })
        .map(|(name, _)| Key::of::<GitSource>("", name))
        .collect()
}

fn reconcile(view: &View, key: &Key, inputs: &Inputs<'_>) -> ReconcileResult {
    let Some((object, source)) = view.object(key).and_then(|o| Some((o, o.view::<GitSource>()?)))
    else {
        return ReconcileResult::default();
    };
    let mut changed = source.clone();
    write_status(view, &mut changed, inputs.now);
    let mut batch = Batch::default();
    if changed.status != source.status {
        batch.status(object, &changed.status);
    }
    batch.into_result(None)
}

/// Writes the state of a source's latest commit into its status.
fn write_status(view: &View, source: &mut GitSource, now: Timestamp) {
    if source.spec.is_by_unit() {
        return units::write_status(view, source, now);
    }
    source.status.units = None;
    let name = source.metadata.name.clone().unwrap_or_default();
    if let Some(failed) = failed(view, &name, source) {
        return set_ready(source, "False", &failed.reason, failed.message.clone(), now);
    }
    let tip = source.status.observed_commit.as_deref().and_then(CommitId::parse);
    if let Some(held) = tip.as_ref().and_then(|tip| held_tip(view, &name, tip)) {
        return set_ready(source, "False", &held.reason, held.message.clone(), now);
    }
    let waits = tip.filter(|tip| is_news(view, &name, tip, now));
    if let Some(why) = waits.and_then(|tip| source_order::waits_for(view, &name, &tip)) {
        return set_ready(source, "False", "DependencyNotReady", why, now);
    }
    if source.status.refused_commit.is_some() || !is_validated_now(source) {
        // The applied commit may not be the latest commit of the source.
        return;
    }
    let head = view.head_of(&name).and_then(|head| view.commit_of(&name, &head.commit));
    let Some(CommitStatus { state, reason, message, .. }) = head.map(|commit| &commit.status)
    else {
        return;
    };
    match state {
        CommitState::Healthy if reason != CommitStatus::OTHERS_NOT_READY => {
            set_ready(source, "True", "Healthy", message.clone(), now)
        }
        CommitState::Admitted => set_ready(source, "False", "Admitted", message.clone(), now),
        _ => set_ready(source, "False", reason, message.clone(), now),
    }
}

/// The status of the latest commit at a source, if its rollout failed. The source is not ready
/// until another commit replaces this one there, even when the commit that the cluster returned to
/// is healthy.
fn failed<'a>(view: &'a View, name: &str, source: &GitSource) -> Option<&'a CommitStatus> {
    let tip = CommitId::parse(source.status.observed_commit.as_deref()?)?;
    let status = &view.commit_of(name, &tip)?.status;
    status.failure.is_some().then_some(status)
}

/// The status of a source's latest commit, if a freeze blocks it or it waits for an input.
fn held_tip<'a>(view: &'a View, name: &str, tip: &CommitId) -> Option<&'a CommitStatus> {
    let status = &view.commit_of(name, tip)?.status;
    (status.state == CommitState::Held).then_some(status)
}
