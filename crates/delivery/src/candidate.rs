//! A rendered commit compared with State: its objects, its changes, and its `Commit` object.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::{
    api::{core::v1::Service, networking::v1::ServiceCIDR},
    apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition,
};
use kinds::{
    Commit, CommitHold, CommitPurpose, CommitSpec, CommitStatus, CommitTally, DroppedCommit, Hook,
    OnFailure, UnpushedCommits,
};
use model::{CommitId, CommitName, Key, Object, ObjectError, Problem, Timestamp};
use state::{DesiredObject, Origin, View};

use crate::canaries::CanaryRequest;

/// The Git metadata of a commit.
#[derive(Clone, Debug)]
pub struct Facts {
    /// The commit.
    pub commit: CommitId,
    /// Author, time and message of the commit.
    pub spec: CommitSpec,
    /// The trailers that apply to all changes since the applied commit, in order.
    pub trailers: Vec<(String, String)>,
    /// What applies to only some of the commits since the applied one.
    pub per_commit: PerCommit,
    /// When the commit was first seen at the remote.
    pub seen_at: Timestamp,
}

/// What the single commits say that are applied together with their tip.
#[derive(Clone, Debug, Default)]
pub struct PerCommit {
    /// The settings of each commit, if they differ.
    pub settings: Vec<Vec<(String, String)>>,
    /// If only some commits approve deletions: the objects that they delete or scale.
    pub approved: Option<BTreeSet<Key>>,
    /// Whether one of them reverts `mainstay monitoring enable`.
    pub disables_monitoring: bool,
    /// If only some commits override freezes: the objects that they change.
    pub unfrozen: Option<BTreeSet<Key>>,
    /// The trailers that cannot be honored, and reject the changes.
    pub problems: Vec<Problem>,
    /// What their authors should know about other trailers.
    pub warnings: Vec<Problem>,
    /// Whether canary steps come from outside a last paragraph, so that they may only add caution.
    pub has_misplaced_steps: bool,
    /// The ids of the commits that they revert.
    pub reverts: Vec<String>,
}

/// A commit as it was read and rendered.
#[derive(Clone, Debug)]
pub struct Candidate {
    /// The commit.
    pub commit: CommitId,
    /// The author, time and message of the commit.
    pub spec: CommitSpec,
    /// When the commit was first seen at the remote.
    pub seen_at: Timestamp,
    /// How long the commit may take to become healthy, when the commit or its source sets a
    /// deadline.
    pub deadline_seconds: Option<i64>,
    /// The policy for a failure, when the commit sets one.
    pub on_failure: Option<OnFailure>,
    /// The number of objects in the commit, by kind.
    pub counts: BTreeMap<String, u64>,
    /// The objects of the commit that may differ from State, by key; the others are known to be
    /// unchanged.
    pub wanted: Vec<DesiredObject>,
    /// The objects that the source owns and the commit no longer has, whatever becomes of them.
    pub removed: Vec<Key>,
    /// The objects to delete: the source owned them, the commit no longer has them, and the prune
    /// guard allows it.
    pub deletes: Vec<Key>,
    /// The objects that were removed from the commit but are kept because of their annotations.
    pub left: Vec<Key>,
    /// Those of `deletes` and `left` whose deletion is [deferred](crate::deferred_deletion), each
    /// with the time at which its removal was first seen.
    pub deferred: BTreeMap<Key, i64>,
    /// Whether all files were rendered, so that the objects of the commit are known.
    pub is_complete: bool,
    /// The input for which the commit [waits](crate::waiting) instead of being rejected. It is
    /// among the `problems`.
    pub awaited: Option<Problem>,
    /// Whether the files are those of a commit that the source has evaluated before.
    pub is_repeat: bool,
    /// The problems of the commit; a single problem rejects the whole commit.
    pub problems: Vec<Problem>,
    /// The warnings for the commit's author; they do not reject the commit.
    pub warnings: Vec<Problem>,
    /// An earlier commit with the same content whose rollout failed.
    pub repeats: Option<CommitId>,
    /// The freeze that the commit has to wait for.
    pub held: Option<CommitHold>,
    /// The purpose of the commit.
    pub purpose: CommitPurpose,
    /// The hooks among `wanted` that the commit writes: it runs those that have not ended.
    pub hooks: BTreeSet<Key>,
    /// The objects that rollbacks have retained, including this one if it is a rollback.
    pub retained: Vec<String>,
    /// The digest of the commit's objects, if an earlier rollout of them failed.
    pub retried_content: String,
    /// The commits up to this one that are not on the branch.
    pub unpushed: Option<UnpushedCommits>,
    /// The unpushed commits that are dropped if this commit is accepted.
    pub dropped: Vec<DroppedCommit>,
    /// The ids of the commits that this commit reverts, or the commits applied with it.
    pub reverts: Vec<String>,
    /// For the first commit of a rebuilt cluster: the healthy heads of the previous cluster.
    pub previously_healthy: Vec<String>,
    /// The [recovery records](crate::recovery) of the deletions that the commit reverts.
    pub recovered: Vec<Key>,
    /// What the commit says about canary and blue-green releases.
    pub canary: CanaryRequest,
    /// The Helm releases, which are recorded before the commit is applied.
    pub releases: Vec<render::helm::CommitRelease>,
}

impl Candidate {
    /// A candidate without objects or problems.
    pub(crate) fn new(commit: CommitId, spec: CommitSpec, seen_at: Timestamp) -> Self {
        Self {
            commit,
            spec,
            seen_at,
            deadline_seconds: None,
            on_failure: None,
            counts: BTreeMap::new(),
            wanted: Vec::new(),
            removed: Vec::new(),
            deletes: Vec::new(),
            left: Vec::new(),
            deferred: BTreeMap::new(),
            is_complete: false,
            awaited: None,
            is_repeat: false,
            problems: Vec::new(),
            warnings: Vec::new(),
            repeats: None,
            held: None,
            purpose: CommitPurpose::Change,
            hooks: BTreeSet::new(),
            retained: Vec::new(),
            retried_content: String::new(),
            unpushed: None,
            dropped: Vec::new(),
            reverts: Vec::new(),
            previously_healthy: Vec::new(),
            recovered: Vec::new(),
            canary: CanaryRequest::default(),
            releases: Vec::new(),
        }
    }

    /// Makes the commit wait for the input that `problem` names in its reason.
    pub fn wait_for(&mut self, problem: Problem) {
        self.problems.retain(|other| other.message != problem.message);
        self.problems.insert(0, problem.clone());
        self.awaited = Some(problem);
    }

    /// Whether the commit is the applied commit of its source.
    pub fn is_head(&self, view: &View) -> bool {
        view.head_of(&self.spec.source).is_some_and(|head| head.commit == self.commit)
    }

    /// Whether an object of the commit is a hook that does not run with it.
    pub fn skips(&self, desired: &DesiredObject) -> bool {
        let runs = self.hooks.contains(desired.object.key()) && desired.origin.ended.is_none();
        hook(desired).is_some() && !runs
    }

    /// The commit's name: its source and its id.
    pub fn name(&self) -> CommitName {
        CommitName::new(&self.spec.source, &self.commit)
    }
}

/// The time at which a commit was first seen, in milliseconds, even if it was held since.
pub(crate) fn first_seen(view: &View, candidate: &Candidate) -> i64 {
    let known = view.commit(&candidate.name());
    known.and_then(|c| c.status.timings.seen_at).unwrap_or(candidate.seen_at.0)
}

/// The `Commit` object of a candidate, with this status.
pub(crate) fn record(candidate: &Candidate, status: CommitStatus) -> Result<Object, ObjectError> {
    let mut commit = Commit::named(&candidate.name().to_string());
    commit.spec = candidate.spec.clone();
    commit.status = status;
    Object::of(&commit)
}

pub(crate) fn status_of(view: &View, candidate: &Candidate) -> CommitStatus {
    // The counts of the commit's earlier runs are kept.
    let mut before = CommitTally::default();
    if let Some(known) = view.commit(&candidate.name()) {
        before.add(&known.status);
    }
    CommitStatus {
        before: Some(before).filter(|before| !before.is_empty()),
        adopted: crate::moves::adopted(view, &candidate.spec.source, &candidate.wanted),
        counts: candidate.counts.clone(),
        warnings: candidate.warnings.clone(),
        deadline_seconds: candidate.deadline_seconds,
        on_failure: candidate.on_failure,
        previously_healthy: candidate.previously_healthy.clone(),
        ..CommitStatus::default()
    }
}

pub(crate) fn hook(desired: &DesiredObject) -> Option<Hook> {
    kinds::order(&desired.object).hook
}

/// Whether State already matches the commit.
pub(crate) fn changes_nothing(view: &View, candidate: &Candidate) -> bool {
    candidate.deletes.is_empty() && candidate.left.is_empty() && changed(view, candidate).is_empty()
}

/// The objects that a commit changes, in the order in which they are applied.
pub(crate) fn changed<'a>(view: &View, candidate: &'a Candidate) -> Vec<&'a DesiredObject> {
    let is_due = |d: &&DesiredObject| match hook(d) {
        Some(_) => candidate.hooks.contains(d.object.key()),
        None => differs(view, d),
    };
    let mut changed: Vec<&DesiredObject> = candidate.wanted.iter().filter(is_due).collect();
    changed.sort_by_key(|desired| rank(&desired.object));
    changed
}

/// Whether adopting this object would change anything.
pub fn differs(view: &View, desired: &DesiredObject) -> bool {
    let key = desired.object.key();
    let same = |o: &state::Origin| {
        o.source == desired.origin.source
            && o.has_same_manifest(&desired.origin)
            && o.file == desired.origin.file
            && o.line == desired.origin.line
            && o.made_by == desired.origin.made_by
            && o.open == desired.origin.open
    };
    let away = view.object(key).is_none_or(Object::is_terminating);
    !if away { is_done(view, desired) } else { view.origin(key).is_some_and(same) }
}

/// Whether an object has finished and was deleted: it is not recreated while its manifest is
/// unchanged.
pub fn is_done(view: &View, desired: &DesiredObject) -> bool {
    let (key, new) = (desired.object.key(), &desired.origin);
    let away = view.object(key).is_none_or(Object::is_terminating);
    let is_same = |was: &Origin| was.source == new.source && was.has_same_manifest(new);
    away && view.origin(key).is_some_and(|was| was.ended.is_some() && is_same(was))
}

/// The order in which State applies the objects of a commit: CRDs before their custom resources,
/// ServiceCIDRs before Services, and Services with a fixed address or node port before Services
/// that have one allocated.
pub(crate) fn rank(object: &Object) -> u8 {
    let Some(service) = object.read::<Service>() else {
        let key = object.key();
        return u8::from(!key.is::<CustomResourceDefinition>() && !key.is::<ServiceCIDR>());
    };
    let spec = service.spec.as_ref();
    let has_ports =
        spec.is_some_and(|spec| spec.ports.iter().flatten().all(|port| port.node_port.is_some()));
    match spec.and_then(|spec| spec.cluster_ip.as_ref()) {
        Some(_) if has_ports => 1,
        Some(_) => 2,
        None => 3,
    }
}
