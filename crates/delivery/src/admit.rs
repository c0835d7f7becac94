//! Decides whether a rendered commit is accepted, and which objects it changes.

use std::collections::{BTreeMap, BTreeSet};

use controller_core::{autoscaler, condition};
use k8s_openapi::{
    api::{
        autoscaling::v2::HorizontalPodAutoscaler,
        core::v1::{Namespace, Secret},
    },
    apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition,
    apimachinery::pkg::apis::meta::v1::Condition as SourceCondition,
};
use kinds::{
    Apply, Commit, CommitChanges, CommitPurpose, CommitRollout, CommitState, CommitStatus,
    CommitTimings, GitSource, GitSourceSpec, Kinds, OnFailure,
};
use model::{
    CommitId, CommitName, GroupKind, Key, Object, ObjectError, Problem, RequestId, Seal, Timestamp,
};
use render::{Manifests, RenderedObject};
use smol_str::SmolStr;
use state::{
    Adopt, Command, DesiredObject, Draft, ENTRY_BYTES_MAX, Entry, Expect, LOG_VERSION, MAIN_SOURCE,
    Op, Origin, OutboxItem, Outcome, Part, Refusal, State, View,
};

use crate::{
    approval,
    canaries::{self, CanaryRequest, start::Start},
    candidate::{changed, first_seen, record, status_of},
    commit_policy, deadline, deferred_deletion, deletion,
    deletion::{Pruning, Removal},
    dropped, earlier_faults, failure,
    failure::{FAILED_BEFORE, RETRY_TRAILER},
    freeze, handover, hook_selection, ingress_class, order, purpose, recovery, restart,
    rollback::retention,
    rollout, runtime_fields, source_order, source_policy, stopped, storage, waiting,
};
pub use crate::{
    candidate::{Candidate, Facts, PerCommit, differs},
    commit_policy::GIT_WRITER,
};

/// Whether the latest commit of a source is new: it is not applied, rejected, failed or held.
pub fn is_news(view: &View, source: &str, tip: &CommitId, now: Timestamp) -> bool {
    let head = view.head_of(source).and_then(|head| view.commit_of(source, &head.commit));
    let unpushed = head.and_then(|head| head.status.unpushed.as_ref());
    let is_validated =
        || view.get::<GitSource>("", source).is_none_or(|s| source_policy::is_validated(source, s));
    if unpushed.is_some_and(|unpushed| unpushed.base == tip.as_str()) && is_validated() {
        return false;
    }
    if source != MAIN_SOURCE {
        return source_policy::is_news(view, source, tip, now);
    }
    if view.head_of(source).is_some_and(|head| head.commit == *tip) {
        return false;
    }
    let record = view.object(&Key::of::<Commit>("", tip.as_str()));
    let known = record.and_then(|record| Some((record, &record.view::<Commit>()?.status)));
    known.is_none_or(|(record, status)| match status.state {
        CommitState::Refused => {
            crate::handover::is_offered(view, source, &status.problems, record.revision())
        }
        CommitState::Held => {
            status.hold.as_ref().is_none_or(|hold| freeze::has_ended(view, hold, now))
        }
        _ => status.failure.is_none(),
    })
}

/// Compares a commit's rendered files with a View. `suspects` are the keys that may differ from
/// State (all keys if `None`); `problems` were found while reading the files.
pub fn candidate(
    view: &View,
    source: &GitSourceSpec,
    mut facts: Facts,
    manifests: &Manifests,
    suspects: Option<&BTreeSet<Key>>,
    mut problems: Vec<Problem>,
) -> Candidate {
    let purpose = purpose::of(view, &facts);
    let is_automatic_rollback = purpose == CommitPurpose::Rollback
        && purpose::trailer(&facts.trailers, purpose::REVERT_TRAILER).is_some();
    if is_automatic_rollback {
        again(&mut facts);
    }
    let Facts { commit, spec, trailers, per_commit, seen_at } = facts;
    let name = spec.source.as_str();
    let mut custom = custom_keys(view, name);
    let kinds = kinds(view, name, manifests);
    let is_read = problems.is_empty() && manifests.is_complete();
    let manifests = &manifests.with_custom(&kinds, &mut custom);
    let scaled = autoscaled(view, name, manifests);
    // Without its autoscaler, a workload returns to the replica count in its file.
    let open = view.origins_in(name).filter(|(_, origin)| origin.open).map(|(key, _)| key);
    custom.extend(open.chain(scaled.keys()).cloned());
    // Hooks run again, even when they have not changed.
    custom.extend(view.hooks().filter(|key| view.origin_in(name, key).is_some()).cloned());
    let suspects = suspects.map(|keys| keys.union(&custom).cloned().collect::<BTreeSet<_>>());
    let suspects = suspects.as_ref();
    let options = options(view, name);
    problems.extend(manifests.problems(&options));
    problems.extend(source_policy::violations(view, name, source, manifests));
    problems.extend(freeze::problems(name, manifests, seen_at));
    problems.extend(crate::health_rules::problems(manifests));
    if name == MAIN_SOURCE {
        problems.extend(source_order::problems(manifests));
    }
    let mut pruning = Pruning::default();
    let mut approved = per_commit.approved.clone().unwrap_or_default();
    let (removed, owned) = if problems.is_empty() {
        removed(view, name, manifests, suspects)
    } else {
        Default::default()
    };
    if problems.is_empty() {
        let mut keys = removed.clone();
        approved
            .extend(source_policy::left_behind(view, &Vec::from_iter(approved.iter().cloned())));
        let is_rollback = purpose::declared(&trailers) == CommitPurpose::Rollback;
        let retained = if !is_rollback || render::approval(&trailers).is_ok() {
            BTreeSet::new()
        } else if is_automatic_rollback {
            // A GitSource is retained, and so keeps its objects.
            keys.retain(|key| view.origin_in(name, key).is_some());
            retention::retained(view, name, &keys, manifests)
        } else {
            deletion::retained(view, &keys)
        };
        // Monitoring may be all that a new cluster has.
        let may_be_empty =
            per_commit.disables_monitoring && keys.iter().all(|key| approved.contains(key));
        let removal = Removal {
            keys,
            owned,
            remaining: manifests.len().max(may_be_empty.into()),
            trailers: &trailers,
            spec: &source.prune,
            approved: &approved,
            retained,
            is_unlimited: purpose == CommitPurpose::Rollback,
        };
        pruning = deletion::prune_unmoved(view, removal, || crate::moves::claimed_from(view, name));
    }
    let Pruning { mut deletes, left, retained, .. } = pruning;
    problems.extend(pruning.problems);
    let mut wanted = wanted(manifests, name, &commit, suspects, &scaled);
    wanted.retain(|desired| is_applied(view, desired));
    // Further problems would tell a team about objects that it is not allowed to manage.
    wanted.retain(|desired| source_policy::allows(name, source, desired.object.key()));
    let handed_over = handover::remove_taken(view, &mut wanted);
    storage::unbind(&mut wanted);
    problems.extend(runtime_fields::merge_all(view, &kinds, manifests, &mut wanted));
    let hooks = hook_selection::select(view, manifests, purpose, &mut wanted, &mut deletes);
    problems.extend(storage::scaled_away(view, &wanted, &trailers, &approved));
    let touched = wanted.iter().filter(|desired| differs(view, desired));
    let deadline_of =
        |trailers: &[_]| deadline::of(view, source, trailers, touched.clone(), deletes.iter());
    let policy = failure::policy_of_source(view, name);
    let settings = Settings::of(&trailers, &per_commit, policy, deadline_of);
    problems.extend(settings.problems);
    let canary = CanaryRequest::of(&trailers, &per_commit, &mut problems);
    problems.extend(order::problems(view, name, manifests, &wanted));
    problems.extend(crate::replicated::problems(view, name, manifests, &wanted));
    problems.extend(wanted.iter().filter_map(|desired| view.ownership_conflict(desired)));
    if name != MAIN_SOURCE {
        let changed = wanted.iter().filter(|desired| differs(view, desired));
        problems.extend(crate::source_account::not_allowed(view, source, changed, &deletes));
    }
    let mut warnings = manifests.warnings();
    warnings.extend(pruning.warnings);
    warnings.extend(settings.warnings);
    warnings.extend(handed_over);
    warnings.extend(crate::service_cidr::deleted_in_use(view, &wanted, &deletes));
    if per_commit.approved.is_some() && problems.iter().any(approval::is_deletion) {
        let message = format!("{} covers only the deletions of its own commit", render::TRAILER);
        warnings.push(Problem { message, ..Problem::default() });
    }
    let changed = wanted.iter().filter(|desired| differs(view, desired));
    warnings.extend(changed.filter_map(|desired| {
        readable(desired)
            .or_else(|| ingress_class::unknown(view, manifests, desired))
            .or_else(|| crate::network_plugin::unneeded(desired))
    }));
    if problems.is_empty() {
        problems.extend(commit_policy::broken_rules(view, &kinds, &wanted, |d| differs(view, d)));
        let judged =
            commit_policy::validate(view, &mut wanted, &deletes, seen_at, |d| differs(view, d));
        problems.extend(judged.problems);
        warnings.extend(judged.warnings);
    }
    let repetition = failure::repeated(view, manifests, &CommitName::new(name, &commit));
    let may_repeat = purpose == CommitPurpose::Operation || failure::requests_retry(&trailers);
    let repeats = repetition.as_ref().filter(|_| problems.is_empty() && !may_repeat);
    let repeats = repeats.map(|repetition| repetition.commit.clone());
    problems.extend(repeats.as_ref().map(|earlier| failure::repeats(view, name, earlier)));
    problems.sort();
    let is_unfrozen = |key: &Key| {
        freeze::overrides(&trailers) || per_commit.unfrozen.iter().any(|keys| keys.contains(key))
    };
    let held = freeze::hold(view, name, manifests, &wanted, &deletes, is_unfrozen, seen_at);
    let awaited = waiting::missing_definition(&problems);
    let mut candidate = Candidate {
        is_complete: is_read && (manifests.is_complete() || awaited.is_some()),
        is_repeat: false,
        awaited,
        deferred: BTreeMap::new(),
        held: held.filter(|_| problems.is_empty()),
        repeats,
        purpose,
        hooks,
        canary,
        retained: deletion::still_retained(view, name, &retained, |key| manifests.contains(key)),
        retried_content: repetition.map(|repetition| repetition.content).unwrap_or_default(),
        unpushed: None,
        spec,
        seen_at,
        deadline_seconds: settings.deadline_seconds,
        on_failure: settings.on_failure,
        dropped: Vec::new(),
        recovered: Vec::new(),
        reverts: per_commit.reverts,
        previously_healthy: Vec::new(),
        releases: manifests.releases().cloned().collect(),
        counts: manifests.kinds().map(|(kind, count)| (kind.to_string(), count)).collect(),
        wanted,
        removed,
        deletes,
        left,
        problems,
        warnings,
        commit,
    };
    canaries::validate(view, &mut candidate);
    if candidate.problems.is_empty() {
        candidate.problems = too_large(view, &candidate);
    }
    candidate
}

/// The settings of a rollout that trailers can change.
#[derive(Default)]
struct Settings {
    deadline_seconds: Option<i64>,
    on_failure: Option<OnFailure>,
    /// The invalid trailers of the tip.
    problems: Vec<Problem>,
    /// The invalid trailers of commits below it, which no later commit could correct.
    warnings: Vec<Problem>,
}

impl Settings {
    /// `deadline_of` gives the deadline of the changes under some trailers.
    fn of(
        trailers: &[(String, String)],
        per_commit: &PerCommit,
        policy_of_source: OnFailure,
        deadline_of: impl Fn(&[(String, String)]) -> Result<Option<i64>, Problem>,
    ) -> Self {
        fn valid<T>(value: Result<Option<T>, Problem>, problems: &mut Vec<Problem>) -> Option<T> {
            value.map_err(|problem| problems.push(problem)).ok().flatten()
        }
        let mut found = Self::default();
        found.deadline_seconds = valid(deadline_of(trailers), &mut found.problems);
        found.on_failure = valid(failure::on_failure(trailers), &mut found.problems);
        if !per_commit.settings.is_empty() {
            let (each, warnings) = (per_commit.settings.iter(), &mut found.warnings);
            let deadlines = each.clone().map(|own| valid(deadline::of_trailers(own), warnings));
            found.deadline_seconds = deadline::longest(deadline_of(&[]).ok().flatten(), deadlines);
            let policies = each.map(|own| valid(failure::on_failure(own), warnings));
            found.on_failure = failure::least_cautious(policy_of_source, policies);
            warnings.sort();
            warnings.dedup();
            warnings.retain(|warning| !found.problems.contains(warning));
        }
        found
    }
}

/// The problems of objects that are too large for a Raft log entry, which also has the commit's
/// record.
fn too_large(view: &View, candidate: &Candidate) -> Vec<Problem> {
    let is_alone = |desired: &DesiredObject| desired.object.bytes().len() > ENTRY_BYTES_MAX / 2;
    if !candidate.wanted.iter().any(is_alone) {
        return Vec::new();
    }
    let problem = |command: Command| {
        let entry = Entry::new(RequestId(u128::MAX), candidate.seen_at, vec![command]);
        let excess = serde_json::to_vec(&entry).ok()?.len().checked_sub(ENTRY_BYTES_MAX + 1)? + 1;
        let Some(Command::Adopt(adopt)) = entry.commands.first() else { return None };
        let largest = adopt.upserts.iter().max_by_key(|desired| desired.object.bytes().len())?;
        let (key, bytes) = (largest.object.key(), largest.object.bytes().len());
        let room = bytes.saturating_sub(excess);
        Some(Problem {
            file: largest.origin.file.clone(),
            line: largest.origin.line,
            message: format!(
                "{key} is {bytes} bytes, but only {room} fit in a Raft log entry: split it"
            ),
            ..Problem::default()
        })
    };
    let commands = admit(view, candidate, candidate.seen_at).unwrap_or_default();
    commands.into_iter().filter_map(problem).collect()
}

/// The kinds that exist once the source runs the commit.
pub fn kinds(view: &View, source: &str, manifests: &Manifests) -> Kinds {
    let mut kinds = view.kinds().clone();
    let owned = view.origins_of(&GroupKind::of::<CustomResourceDefinition>());
    let own = owned.filter(|(key, origin)| origin.source == source && !manifests.contains(key));
    own.for_each(|(key, _)| kinds.forget(key));
    for found in manifests.definitions() {
        let stored = view.list::<CustomResourceDefinition>(None).map(|(_, other)| other);
        kinds.promise(&found.object, view.object(found.object.key()), stored);
    }
    kinds
}

/// The keys of a source's objects that have custom kinds or come from SealedSecrets: their files
/// can only be read when all kinds are known.
fn custom_keys(view: &View, source: &str) -> BTreeSet<Key> {
    let kinds: Vec<GroupKind> = view.kinds().custom().map(|info| info.group_kind()).collect();
    let own = |(_, origin): &(&Key, &Origin)| origin.source == source;
    let keys = |kind: &GroupKind| view.origins_of(kind).filter(own).map(|(key, _)| key.clone());
    let secrets = GroupKind::of::<Secret>();
    let is_made = |key: &Key| view.object(key).is_some_and(Seal::is_of_controller);
    let secrets = keys(&secrets).filter(is_made).collect::<Vec<_>>();
    kinds.iter().flat_map(keys).chain(secrets).collect()
}

/// The options for rendering the commits of a source.
pub fn options(view: &View, source: &str) -> render::Options {
    render::Options { live_namespaces: foreign_namespaces(view, source) }
}

/// The objects of a commit: only those in `suspects`, or all if it is `None`.
fn wanted(
    manifests: &Manifests,
    source: &str,
    commit: &CommitId,
    suspects: Option<&BTreeSet<Key>>,
    scaled: &BTreeMap<Key, bool>,
) -> Vec<DesiredObject> {
    let source = SmolStr::new(source);
    let desired = |found: RenderedObject| DesiredObject {
        base: None,
        origin: Origin {
            open: scaled.get(found.object.key()).copied().unwrap_or(found.open),
            source: source.clone(),
            commit: commit.clone(),
            file: found.file,
            line: found.line,
            made_by: found.made_by,
            ended: None,
            digest: format!("{:032x}", found.digest),
            manifest_hash: found.manifest_hash,
            rollouts: Box::default(),
        },
        object: found.object,
    };
    match suspects {
        Some(keys) => keys.iter().filter_map(|key| manifests.object(key)).map(desired).collect(),
        None => manifests.objects().map(|(_, found)| desired(found)).collect(),
    }
}

/// The workloads that an autoscaler targets, and whether the commit leaves their replica count
/// unset. The autoscaler may be in the commit, in another source, or not in Git.
fn autoscaled(view: &View, source: &str, manifests: &Manifests) -> BTreeMap<Key, bool> {
    let kind = GroupKind::of::<HorizontalPodAutoscaler>();
    let others = view.of_kind(&kind, None);
    let others = others.filter(|object| view.origin_in(source, object.key()).is_none());
    let own = manifests.of_kind(kind.clone());
    let own = own.filter_map(|found| autoscaler::target(&found.object));
    let with_openness = |key: Key| {
        let file = manifests.object(&key);
        (key, file.is_none_or(|file| !autoscaler::obeys_file(view, &file.object)))
    };
    others.filter_map(autoscaler::target).chain(own).map(with_openness).collect()
}

/// The existing namespaces that no commit of this source created; the source does not delete them.
fn foreign_namespaces(view: &View, source: &str) -> BTreeSet<String> {
    view.list::<Namespace>(None)
        .filter(|(object, _)| view.origin_in(source, object.key()).is_none())
        .map(|(object, _)| object.key().name.to_string())
        .collect()
}

/// Whether an object is applied: annotations can limit this to missing objects, or forbid it.
fn is_applied(view: &View, desired: &DesiredObject) -> bool {
    match kinds::order(&desired.object).apply {
        Apply::Always => true,
        Apply::IfNotPresent => view.object(desired.object.key()).is_none_or(Object::is_terminating),
        Apply::Never => false,
    }
}

/// The warning about an unencrypted Secret in Git, with the command that seals it.
fn readable(desired: &DesiredObject) -> Option<Problem> {
    let (key, origin) = (desired.object.key(), &desired.origin);
    let secret = Some(&desired.object).filter(|_| key.is::<Secret>())?;
    let manifest = kinds::ownership::RuntimeFields::of(secret).removed_from(secret.value());
    let says = manifest["data"].as_object().is_some_and(|data| !data.is_empty());
    let is_of_chart = kinds::helm::release_of(&desired.object).is_some();
    if !says || is_of_chart || desired.object.annotation(Seal::NAME).is_some() {
        return None;
    }
    let file = origin.file.clone();
    let remedy = match &origin.made_by {
        None => format!("seal it with `mainstay seal --in-place {file}`"),
        Some(_) => {
            "write it as a manifest, seal that with `mainstay seal`, and list it in resources"
                .to_owned()
        }
    };
    let message = format!("{key} is readable by anyone with access to the repository: {remedy}");
    Some(Problem { file, line: origin.line, message, ..Problem::default() })
}

/// The objects that a source owns and its commit no longer has, with those of the sources among
/// them, and the number of all objects that these sources own. Only `suspects` are compared, or
/// else all objects of the source.
fn removed(
    view: &View,
    source: &str,
    manifests: &Manifests,
    suspects: Option<&BTreeSet<Key>>,
) -> (Vec<Key>, usize) {
    let is_gone = |key: &&Key| view.origin_in(source, key).is_some() && !manifests.contains(key);
    let mut gone: Vec<Key> = match suspects {
        Some(keys) => keys.iter().filter(is_gone).cloned().collect(),
        None => view.origins_in(source).map(|(key, _)| key).filter(is_gone).cloned().collect(),
    };
    if gone.is_empty() {
        return (gone, 0);
    }
    let of_guests = source_policy::left_behind(view, &gone);
    let owned = view.origins_in(source).count() + of_guests.len();
    gone.extend(of_guests);
    (gone, owned)
}

/// The command that writes the remote's latest commit to the GitSource; `None` if the GitSource
/// already has it.
///
/// `look` is the result of the last fetch; a failure has a one-word reason and a message.
pub fn update_source_status(
    view: &View,
    name: &str,
    spec: &GitSourceSpec,
    tip: Option<&CommitId>,
    look: Result<(), (&str, String)>,
    now: Timestamp,
) -> Result<Option<Command>, ObjectError> {
    let before = view.get::<GitSource>("", name);
    if before.is_none() && name != MAIN_SOURCE {
        return Ok(None);
    }
    let mut source = before.cloned().unwrap_or_else(|| GitSource::named(name));
    if name == MAIN_SOURCE {
        source.spec = spec.clone();
    }
    if let Some(tip) = tip {
        source.status.observe(tip, now);
    }
    if !source.spec.is_by_unit() {
        source.status.admitted_commit = view.head_of(name).map(|h| h.commit.to_string());
    }
    let (status, reason, message) = match look {
        Ok(()) => ("True", "Fetched", String::new()),
        Err((reason, message)) => ("False", reason, message),
    };
    let ready = SourceCondition {
        type_: "SourceReady".to_owned(),
        status: status.to_owned(),
        reason: reason.to_owned(),
        message,
        last_transition_time: now.to_time(),
        observed_generation: None,
    };
    condition::set(&mut source.status.conditions, ready);
    if before.is_some_and(|b| b.spec == source.spec && b.status == source.status) {
        return Ok(None);
    }
    let object = Object::of(&source)?;
    let put = |part| Op::Put { object: object.clone(), expect: Expect::Any, part };
    Ok(Some(Command::Write(match name {
        MAIN_SOURCE => vec![put(Part::Main), put(Part::Status)],
        _ => vec![put(Part::Status)],
    })))
}

/// The commands that make the commit the head, in order, one entry each; the last entry makes the
/// commit visible.
pub fn admit(
    view: &View,
    candidate: &Candidate,
    now: Timestamp,
) -> Result<Vec<Command>, ObjectError> {
    let changed = changed(view, candidate);
    let source_object = source_policy::admitted(view, candidate)?;
    if let Some(record) = as_it_is(view, candidate, &changed)? {
        return Ok(adopt(view, candidate, &record, source_object.as_ref(), &changed));
    }
    let (added, changed_n) = changed.iter().fold((0, 0), |(added, changed), desired| {
        let known = view.origin(desired.object.key()).is_some();
        if known { (added, changed + 1) } else { (added + 1, changed) }
    });
    let changes =
        CommitChanges { added, changed: changed_n, pruned: candidate.deletes.len() as u64 };
    let status = CommitStatus {
        state: CommitState::Admitted,
        changes,
        rollout: Some(CommitRollout {
            purpose: candidate.purpose,
            base: view.head_of(&candidate.spec.source).map(|head| head.commit.to_string()),
            retried_content: candidate.retried_content.clone(),
            reverts: candidate.reverts.clone(),
            scaled_to_zero: stopped::by_commit(view, candidate.purpose, &changed),
            earlier_faults: earlier_faults::before(view, &candidate.spec.source, &changed),
            not_restarted: restart::not_restarted(view, candidate, &changed),
            ..CommitRollout::default()
        }),
        unpushed: candidate.unpushed.clone(),
        dropped: dropped::listed(view, candidate, now),
        retained: candidate.retained.clone(),
        deferred_deletions: deferred_deletion::listed(view, candidate),
        prune_when_unused: crate::unused_config::waiting(view, candidate)
            .iter()
            .map(Key::to_path)
            .collect(),
        timings: CommitTimings {
            seen_at: Some(first_seen(view, candidate)),
            admitted_at: Some(now.0),
            ..CommitTimings::default()
        },
        ..status_of(view, candidate)
    };
    let mut commands = freeze::displaced(view, &candidate.name())?;
    commands.extend(dropped::events(view, candidate));
    commands.extend(storage::deletion::of_commit(view, candidate));
    commands.extend(recovery::restore_before(view, &changed, &candidate.recovered));
    let record = record(candidate, status)?;
    commands.extend(adopt(view, candidate, &record, source_object.as_ref(), &changed));
    Ok(commands)
}

/// The record of the head, when the same commit was checked again and changes nothing.
fn as_it_is(
    view: &View,
    candidate: &Candidate,
    changed: &[&DesiredObject],
) -> Result<Option<Object>, ObjectError> {
    let same = candidate.is_head(view) && changed.is_empty() && candidate.deletes.is_empty();
    let known = view.commit(&candidate.name()).filter(|_| same);
    known.map(|known| record(candidate, known.status.clone())).transpose()
}

/// The problems for which State would reject a commit that has passed all other checks, such as a
/// change to an immutable field or a port that is taken.
pub fn trial(view: &View, candidate: &Candidate) -> Vec<Problem> {
    let problem = |message: String| vec![Problem { message, ..Problem::default() }];
    let commands = match admit(view, candidate, candidate.seen_at) {
        Ok(commands) => commands,
        Err(error) => return problem(error.to_string()),
    };
    let entry = Draft::new(commands).entry(view, RequestId(0), candidate.seen_at, LOG_VERSION);
    let outcomes = State::trial(view).apply(entry);
    let refusal = outcomes.into_iter().find_map(|outcome| match outcome {
        Outcome::Refused(Refusal::Invalid { problems }) => Some(problems),
        Outcome::Refused(refusal) => Some(problem(refusal.to_string())),
        Outcome::Done(_) => None,
    });
    refusal.unwrap_or_default()
}

/// Adds the trailers with which a commit passes a freeze and an earlier failure of its content. The
/// cluster never approves a deletion.
pub fn again(facts: &mut Facts) {
    for trailer in [RETRY_TRAILER, freeze::OVERRIDE_TRAILER] {
        facts.trailers.push((trailer.to_owned(), "yes".to_owned()));
    }
}

/// The commands that adopt the commit, in parts that fit in Raft log entries.
fn adopt(
    view: &View,
    candidate: &Candidate,
    record: &Object,
    source_object: Option<&Object>,
    changed: &[&DesiredObject],
) -> Vec<Command> {
    let source = candidate.spec.source.as_str();
    let head = view.head_of(source).map(|h| h.commit.clone());
    let Start { objects, deferred, .. } = canaries::start::plan(view, candidate);
    let unmanaged = Vec::from_iter(objects.iter().map(|desired| desired.object.key().clone()));
    let managed = changed.iter().map(|desired| {
        let mut desired = (*desired).clone();
        desired.origin.rollouts = rollout::assign(view, &desired, candidate.purpose);
        desired
    });
    let chunks = chunks(managed.chain(objects));
    let waiting = crate::unused_config::waiting(view, candidate);
    let (mut left, deletes): (Vec<Key>, Vec<Key>) =
        candidate.deletes.iter().cloned().partition(|key| {
            waiting.contains(key) || deferred.contains(key) || candidate.deferred.contains_key(key)
        });
    left.extend(candidate.left.iter().cloned());
    let parts = u32::try_from(chunks.len()).unwrap_or(u32::MAX);
    let adopt = |(i, upserts): (usize, Vec<DesiredObject>)| Adopt {
        source: source.into(),
        commit: candidate.commit.clone(),
        base: head.clone(),
        record: record.clone(),
        git_source: source_object.cloned(),
        upserts,
        deletes: if i == 0 { deletes.clone() } else { Vec::new() },
        left: if i == 0 { left.clone() } else { Vec::new() },
        part: u32::try_from(i).unwrap_or(u32::MAX),
        parts,
        merged: None,
    };
    // The objects of a release become visible with the commit, and leave the source in its last
    // part.
    let last = (!unmanaged.is_empty())
        .then(|| Adopt { left: unmanaged, ..adopt((chunks.len(), Vec::new())) });
    crate::removal_parts::split_removals(
        chunks.into_iter().enumerate().map(adopt).chain(last).collect(),
    )
}

/// The commands that record why a commit was rejected; they change none of its objects.
pub fn refuse(
    view: &View,
    candidate: &Candidate,
    problems: Vec<Problem>,
    now: Timestamp,
) -> Result<Vec<Command>, ObjectError> {
    let mut commands = waiting::displaced(view, &candidate.name())?;
    if !candidate.name().is_main() {
        commands.extend(source_policy::refused(view, candidate, problems.clone(), now)?);
        let known = view.commit(&candidate.name());
        if known.is_some_and(|known| known.status.timings.admitted_at.is_some()) {
            // The commit was accepted before, and its record keeps the outcome.
            return Ok(commands);
        }
    }
    let first = problems.first().map(ToString::to_string).unwrap_or_default();
    let status = CommitStatus {
        state: CommitState::Refused,
        reason: if candidate.repeats.is_some() { FAILED_BEFORE } else { "Invalid" }.to_owned(),
        message: match problems.len() {
            0 | 1 => first,
            n => format!("{first} (and {} more)", n - 1),
        },
        problems,
        timings: CommitTimings {
            seen_at: Some(candidate.seen_at.0),
            failed_at: Some(now.0),
            ..CommitTimings::default()
        },
        ..status_of(view, candidate)
    };
    let object = record(candidate, status)?;
    let put = |part| Op::Put { object: object.clone(), expect: Expect::Any, part };
    commands.push(Command::Write(vec![put(Part::Main), put(Part::Status)]));
    commands.push(Command::Enqueue(OutboxItem::Note(candidate.name())));
    Ok(commands)
}

/// Splits the upserts so that each part stays below half an entry; there is at least one part.
fn chunks(changed: impl Iterator<Item = DesiredObject>) -> Vec<Vec<DesiredObject>> {
    let mut chunks = vec![Vec::new()];
    let mut bytes = 0;
    for desired in changed {
        let size = desired.object.bytes().len() + 256 + 48 * desired.origin.rollouts.len();
        if bytes + size > ENTRY_BYTES_MAX / 2 && bytes > 0 {
            chunks.push(Vec::new());
            bytes = 0;
        }
        bytes += size;
        if let Some(last) = chunks.last_mut() {
            last.push(desired);
        }
    }
    chunks
}
