//! Deployments: rollouts over ReplicaSets, in the same steps as Kubernetes.
//!
//! One plan has one step (scale up, scale down or clean up) and the status after it; the change by
//! this step leads to the next plan. Source:
//! kubernetes.io/docs/concepts/workloads/controllers/deployment.

mod release;

use std::{
    borrow::Cow,
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use canary::{PodRole, PodRoles, RolloutStage};
use controller_core::{
    Controller, Inputs, ReconcileResult,
    batch::{Batch, controlled_by},
    condition::WAITING,
    pods,
    revisions::{HASH_LABEL, REVISION, same_template},
    survivors::Survivors,
};
use delivery::order;
use k8s_openapi::{
    api::{
        apps::v1::{Deployment, DeploymentSpec, DeploymentStatus, ReplicaSet, ReplicaSetSpec},
        core::v1::{Namespace, Pod, PodTemplateSpec},
    },
    apimachinery::pkg::apis::meta::v1::ObjectMeta,
};
use model::{GroupKind, Key, Object, Selector, Timestamp};
use state::{Change, View};

use super::{
    deployment_status as status, owners,
    rollout::{self, Limits, Part, Share},
};

pub(super) const NAME: &str = "deployment-controller";
const REVISION_HISTORY: &str = "deployment.kubernetes.io/revision-history";
const DESIRED: &str = "deployment.kubernetes.io/desired-replicas";
const MOST: &str = "deployment.kubernetes.io/max-replicas";
/// Maximum bytes of the `revision-history` annotation, as in Kubernetes; the oldest revisions are
/// dropped.
const REVISION_HISTORY_BYTES_MAX: usize = 2000;
/// Annotations of a Deployment that its ReplicaSets do not get.
const NOT_COPIED: [&str; 6] = [
    kinds::LAST_APPLIED,
    REVISION,
    REVISION_HISTORY,
    DESIRED,
    MOST,
    "deprecated.deployment.rollback.to",
];

/// Runs the rollout of every Deployment.
pub(crate) const CONTROLLER: Controller = Controller { name: NAME, affected, all, reconcile };

fn all(view: &View) -> BTreeSet<Key> {
    view.of_kind(&GroupKind::of::<Deployment>(), None).map(|o| o.key().clone()).collect()
}

fn affected(change: &Change, view: &View) -> BTreeSet<Key> {
    let mut found = touched(change, view);
    found.extend(order::waiters(change, view).into_iter().filter(|key| key.is::<Deployment>()));
    found
        .extend(canary::changed(change, view).into_iter().filter(|key| view.object(key).is_some()));
    found
}

fn touched(change: &Change, view: &View) -> BTreeSet<Key> {
    if change.key.is::<Deployment>() {
        return controller_core::still(&change.key, view);
    }
    if change.key.is::<Namespace>() && controller_core::is_new(change) {
        let kind = GroupKind::of::<Deployment>();
        return view.of_kind(&kind, Some(&change.key.name)).map(|o| o.key().clone()).collect();
    }
    let versions = [&change.old, &change.new].into_iter().flatten();
    if change.key.is::<ReplicaSet>() {
        return versions.flat_map(|set| owners_of(set, view)).collect();
    }
    if change.key.is::<Pod>() {
        // A Deployment with the strategy `Recreate` waits until its last old pod has ended.
        let sets = versions.filter_map(|pod| owner_of::<ReplicaSet>(pod, view));
        return sets.filter_map(|set| owner_of::<Deployment>(set, view)).map(of_key).collect();
    }
    BTreeSet::new()
}

fn of_key(object: &Object) -> Key {
    object.key().clone()
}

fn owner_of<'a, T: k8s_openapi::Resource>(object: &Object, view: &'a View) -> Option<&'a Object> {
    let owner = object.controller().filter(|owner| owner.kind == GroupKind::of::<T>())?;
    view.object(&Key::of::<T>(&object.key().namespace, &owner.name))
}

/// The Deployment that controls a ReplicaSet, or the Deployments that would adopt it.
fn owners_of(set: &Object, view: &View) -> Vec<Key> {
    if set.controller_uid().is_some() {
        return owner_of::<Deployment>(set, view).map(of_key).into_iter().collect();
    }
    let labels = set.meta().labels.as_ref();
    let names = |d: &Deployment| {
        Selector::from_label_selector(&d.spec.selector).is_ok_and(|s| s.matches(labels))
    };
    let deployments = view.list::<Deployment>(Some(&set.key().namespace));
    deployments.filter(|(_, d)| names(d)).map(|(object, _)| of_key(object)).collect()
}

fn reconcile(view: &View, key: &Key, inputs: &Inputs<'_>) -> ReconcileResult {
    let Some(object) = view.object(key) else { return ReconcileResult::default() };
    let Some(deployment) = object.view::<Deployment>() else { return ReconcileResult::default() };
    if object.is_terminating() || owners::is_closing(view, &key.namespace) {
        return ReconcileResult::default();
    }
    let mut rollout = Rollout::new(view, object, deployment, inputs);
    let held = rollout.held().filter(|_| !rollout.goes_on(inputs.survivors));
    status::note_release(&mut rollout);
    let progress = match &held {
        Some(_) => rollout.wait(),
        None => rollout.step(),
    };
    if status::note_wait(&mut rollout, held.as_deref())
        && let Some(why) = held
    {
        rollout.batch.event(object, NAME, WAITING, why);
    }
    rollout.finish(progress)
}

/// One ReplicaSet of the Deployment.
pub(super) struct Set<'a> {
    /// The stored ReplicaSet; `None` when this step creates it.
    object: Option<&'a Object>,
    pub(super) typed: ReplicaSet,
    changed: bool,
}

impl Set<'_> {
    pub(super) fn name(&self) -> &str {
        self.typed.metadata.name.as_deref().unwrap_or_default()
    }

    pub(super) fn size(&self) -> i32 {
        self.typed.spec.replicas.unwrap_or(1)
    }

    pub(super) fn counts(&self) -> k8s_openapi::api::apps::v1::ReplicaSetStatus {
        self.typed.status.clone().unwrap_or_default()
    }

    fn annotation(&self, name: &str) -> Option<&str> {
        self.typed.metadata.annotations.as_ref()?.get(name).map(String::as_str)
    }

    fn number(&self, name: &str) -> Option<i32> {
        self.annotation(name)?.parse().ok()
    }

    fn revision(&self) -> i64 {
        self.annotation(REVISION).and_then(|r| r.parse().ok()).unwrap_or(0)
    }

    fn born(&self) -> Timestamp {
        self.typed.metadata.creation_timestamp.as_ref().map_or(Timestamp(i64::MAX), Timestamp::from)
    }

    fn annotate(&mut self, name: &str, value: &str) {
        let annotations = self.typed.metadata.annotations.get_or_insert_default();
        if annotations.get(name).map(String::as_str) != Some(value) {
            annotations.insert(name.to_owned(), value.to_owned());
            self.changed = true;
        }
    }
}

/// Whether the status checks progress and its deadline. As in Kubernetes, only steps of a rollout
/// do so.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Progress {
    Watched,
    Ignored,
}

/// One step of one Deployment.
pub(super) struct Rollout<'a> {
    view: &'a View,
    object: &'a Object,
    pub(super) deployment: Deployment,
    /// The template of the newest pods.
    template: Cow<'a, PodTemplateSpec>,
    /// The size with which a release creates their ReplicaSet.
    first_size: Option<i32>,
    pub(super) stage: RolloutStage<'a>,
    roles: PodRoles<'a>,
    pub(super) status: DeploymentStatus,
    /// Every ReplicaSet of the Deployment, oldest first.
    pub(super) sets: Vec<Set<'a>>,
    /// The index of the ReplicaSet with the Deployment's template.
    pub(super) new: Option<usize>,
    pub(super) limits: Limits,
    pub(super) inputs: &'a Inputs<'a>,
    batch: Batch,
}

impl<'a> Rollout<'a> {
    fn new(
        view: &'a View,
        object: &'a Object,
        deployment: &'a Deployment,
        inputs: &'a Inputs<'a>,
    ) -> Self {
        let mut batch = Batch::default();
        let spec = &deployment.spec;
        let claimed = owners::claim::<ReplicaSet>(view, object, &spec.selector, &mut batch);
        let set = |(object, typed)| Set { object: Some(object), typed, changed: false };
        let mut sets: Vec<Set<'_>> = claimed.into_iter().map(set).collect();
        sets.sort_by(|a, b| (a.born(), a.name()).cmp(&(b.born(), b.name())));
        let template = canary::versions::template(view, object.key(), deployment);
        let new = sets.iter().position(|s| same_template(&s.typed, &template));
        let status = deployment.status.clone().unwrap_or_default();
        let (limits, deployment) = (limits(spec), deployment.clone());
        Self {
            view,
            object,
            deployment,
            template,
            first_size: None,
            stage: RolloutStage::of(view, object),
            roles: PodRoles::in_workload(view, object.key()),
            status,
            sets,
            new,
            limits,
            inputs,
            batch,
        }
    }

    pub(super) fn desired(&self) -> i32 {
        self.deployment.spec.replicas.unwrap_or(1)
    }

    pub(super) fn role(&self, set: &Set<'_>) -> PodRole<'a> {
        set.object.map_or(PodRole::Replica, |set| self.roles.of(set))
    }

    fn is_recreate(&self) -> bool {
        is_recreate(&self.deployment.spec)
    }

    fn is_paused(&self) -> bool {
        self.deployment.spec.paused == Some(true)
    }

    /// The indexes of the old ReplicaSets, oldest first.
    fn old(&self) -> Vec<usize> {
        (0..self.sets.len()).filter(|i| Some(*i) != self.new).collect()
    }

    fn total(&self) -> i32 {
        self.sets.iter().map(Set::size).sum()
    }

    /// The reason why the rollout has to wait; `None` when it can continue.
    fn held(&self) -> Option<String> {
        let started = self.new.is_some_and(|new| self.sets[new].size() > 0);
        match started {
            true => order::hold_back(self.view, self.object),
            false => order::hold(self.view, self.object),
        }
    }

    /// Whether pods of this template that the previous cluster started still run. They keep
    /// running, even when the Deployment has to wait for other objects.
    fn goes_on(&self, survivors: &Survivors) -> bool {
        let collisions = self.status.collision_count.unwrap_or(0);
        let hash = kinds::template_hash(&self.template, collisions);
        let (namespace, name) = (&self.object.key().namespace, &self.object.key().name);
        let set = Key::of::<ReplicaSet>(namespace, &format!("{name}-{hash}"));
        survivors.of_set(self.view, &set) > 0
    }

    /// Does one pass of Kubernetes' `syncDeployment`.
    ///
    /// One case differs: a Deployment that becomes `Recreate` and gets another number of replicas
    /// in the middle of a rolling update. Kubernetes then does not scale the ReplicaSets in
    /// proportion, and does nothing else while they have the old number, so the rollout stops. Here
    /// the old ReplicaSets are scaled down, as for any `Recreate`.
    fn step(&mut self) -> Progress {
        if self.follow_release() {
            return Progress::Ignored;
        }
        status::note_pause(self);
        let mixed = self.is_recreate() && self.sets.iter().filter(|s| s.size() > 0).count() > 1;
        if self.is_paused() || self.is_scaled() && !mixed {
            self.sync_revision(false);
            self.scale_all();
            if self.is_paused() {
                self.clean_up();
            }
            return Progress::Ignored;
        }
        if self.is_recreate() {
            self.recreate()
        } else {
            self.roll()
        }
        Progress::Watched
    }

    /// Follows `kubectl scale` without starting the new version.
    fn wait(&mut self) -> Progress {
        if order::is_from_operation(self.view, self.object) {
            let last = self.old().into_iter().max_by_key(|i| self.sets[*i].revision());
            if self.is_scaled() {
                self.scale_all();
            } else if let Some(last) = last.filter(|_| self.total() == 0) {
                self.resize(last, self.desired());
            }
        }
        Progress::Ignored
    }

    /// Whether the desired number of pods changed after the ReplicaSets got their sizes.
    fn is_scaled(&self) -> bool {
        let active = self.sets.iter().filter(|s| s.size() > 0);
        active.filter_map(|s| s.number(DESIRED)).any(|desired| desired != self.desired())
    }

    fn roll(&mut self) {
        self.sync_revision(true);
        let Some(new) = self.new else { return };
        let size =
            rollout::new_size(self.desired(), self.limits, self.sets[new].size(), self.total());
        if self.resize(new, size) {
            return;
        }
        let (old, shares): (Vec<usize>, Vec<Share>) =
            self.old().into_iter().map(|i| (i, self.share(&self.sets[i]))).unzip();
        let sizes =
            rollout::old_sizes(self.desired(), self.limits, self.share(&self.sets[new]), &shares);
        let mut scaled = false;
        for (i, size) in old.into_iter().zip(sizes) {
            scaled |= self.resize(i, size);
        }
        if !scaled && status::is_complete(self, &self.status) {
            self.clean_up();
        }
    }

    fn recreate(&mut self) {
        self.sync_revision(false);
        let mut scaled = false;
        for i in self.old() {
            scaled |= self.resize(i, 0);
        }
        if scaled || self.old_pods_remain() {
            return;
        }
        self.sync_revision(true);
        let Some(new) = self.new else { return };
        self.resize(new, self.desired());
        if status::is_complete(self, &self.status) {
            self.clean_up();
        }
    }

    /// Whether a pod of an old ReplicaSet may still run; terminating pods count too.
    fn old_pods_remain(&self) -> bool {
        let old = self.old();
        let counted = old.iter().any(|i| self.sets[*i].counts().replicas > 0);
        let uids = old.iter().filter_map(|i| self.sets[*i].object).map(Object::uid);
        let mut pods = uids.flat_map(|uid| self.view.owned_by(uid));
        counted || pods.any(|o| o.view::<Pod>().is_some_and(|pod| !pods::is_over(pod)))
    }

    /// The size of a ReplicaSet and its available pods. The status may lag behind the size and the
    /// pods, so the smallest of the three numbers is used: a stale status never causes a pod to be
    /// deleted.
    fn share(&self, set: &Set<'_>) -> Share {
        let uid = set.object.map(Object::uid).unwrap_or_default();
        let ready = |o: &&Object| {
            o.view::<Pod>().is_some_and(|p| pods::is_active(o, p) && pods::is_ready(p))
        };
        let ready = self.view.owned_by(uid).filter(ready).count();
        let ready = if uid.is_empty() { 0 } else { i32::try_from(ready).unwrap_or(i32::MAX) };
        let available = set.counts().available_replicas.unwrap_or(0);
        Share { size: set.size(), available: available.min(set.size()).min(ready) }
    }

    /// Sets the revision and the annotations of the ReplicaSet with the current template; with
    /// `create`, creates this ReplicaSet when it is missing.
    fn sync_revision(&mut self, create: bool) {
        let newest = self.old().iter().map(|i| self.sets[*i].revision()).max().unwrap_or(0);
        match self.new {
            Some(new) => {
                self.annotate_new(new, newest + 1);
                let min_ready = self.deployment.spec.min_ready_seconds;
                let set = &mut self.sets[new];
                if set.typed.spec.min_ready_seconds.unwrap_or(0) != min_ready.unwrap_or(0) {
                    set.typed.spec.min_ready_seconds = min_ready;
                    set.changed = true;
                }
                let name = set.name().to_owned();
                status::note_found(self, &name);
            }
            None if create => self.create(newest + 1),
            None => return,
        }
        if let Some(new) = self.new {
            let revision = self.sets[new].revision().to_string();
            let annotations = self.deployment.metadata.annotations.get_or_insert_default();
            annotations.insert(REVISION.to_owned(), revision);
        }
    }

    /// Copies the Deployment's annotations to the new ReplicaSet and raises its revision, which
    /// never falls.
    fn annotate_new(&mut self, new: usize, revision: i64) {
        let copied = copied_annotations(&self.deployment);
        let set = &mut self.sets[new];
        for (name, value) in copied {
            set.annotate(&name, &value);
        }
        let before = set.revision();
        if before >= revision {
            return;
        }
        if before > 0 {
            let history = set.annotation(REVISION_HISTORY).map(str::to_owned);
            set.annotate(REVISION_HISTORY, &remember(history, before));
        }
        set.annotate(REVISION, &revision.to_string());
    }

    fn create(&mut self, revision: i64) {
        let collisions = self.status.collision_count.unwrap_or(0);
        let hash = kinds::template_hash(&self.template, collisions);
        let name = format!("{}-{hash}", self.object.key().name);
        if self.view.object(&Key::of::<ReplicaSet>(&self.object.key().namespace, &name)).is_some() {
            // Another template has the same hash: the next step uses another name.
            self.status.collision_count = Some(collisions + 1);
            return;
        }
        let size = match self.first_size {
            Some(size) => size,
            None if self.is_recreate() => self.desired(),
            None => rollout::new_size(self.desired(), self.limits, 0, self.total()),
        };
        let mut typed = self.replica_set(&name, &hash, size);
        let annotations = typed.metadata.annotations.get_or_insert_default();
        annotations.insert(REVISION.to_owned(), revision.to_string());
        annotations.insert(DESIRED.to_owned(), self.desired().to_string());
        annotations.insert(MOST.to_owned(), (self.desired() + self.limits.max_surge).to_string());
        if size > 0 {
            let message = format!("Scaled up replica set {name} from 0 to {size}");
            self.batch.event(self.object, NAME, "ScalingReplicaSet", message);
        }
        self.new = Some(self.sets.len());
        self.sets.push(Set { object: None, typed, changed: true });
        status::note_created(self, &name);
    }

    fn replica_set(&self, name: &str, hash: &str, size: i32) -> ReplicaSet {
        let spec = &self.deployment.spec;
        let hashed = |labels: Option<BTreeMap<String, String>>| {
            let mut labels = labels.unwrap_or_default();
            labels.insert(HASH_LABEL.to_owned(), hash.to_owned());
            Some(labels)
        };
        let mut template = self.template.clone().into_owned();
        let meta = template.metadata.get_or_insert_default();
        meta.labels = hashed(meta.labels.take());
        let mut selector = spec.selector.clone();
        selector.match_labels = hashed(selector.match_labels.take());
        ReplicaSet {
            metadata: ObjectMeta {
                name: Some(name.to_owned()),
                namespace: self.deployment.metadata.namespace.clone(),
                labels: template.metadata.as_ref().and_then(|m| m.labels.clone()),
                annotations: Some(copied_annotations(&self.deployment)),
                owner_references: Some(vec![controlled_by(self.object)]),
                ..ObjectMeta::default()
            },
            spec: ReplicaSetSpec {
                replicas: Some(size),
                min_ready_seconds: spec.min_ready_seconds,
                selector,
                template: Some(template),
            },
            status: None,
        }
    }

    /// Sets the size of one ReplicaSet; returns whether the size changed.
    fn resize(&mut self, index: usize, size: i32) -> bool {
        let (desired, most) = (self.desired(), self.desired() + self.limits.max_surge);
        let set = &mut self.sets[index];
        let before = set.size();
        if before > 0 || size > 0 {
            set.annotate(DESIRED, &desired.to_string());
            set.annotate(MOST, &most.to_string());
        }
        if before != size {
            set.typed.spec.replicas = Some(size);
            set.changed = true;
            let (name, direction) = (set.name(), if size > before { "up" } else { "down" });
            let message = format!("Scaled {direction} replica set {name} from {before} to {size}");
            self.batch.event(self.object, NAME, "ScalingReplicaSet", message);
        }
        before != size
    }

    /// Applies a new replica count: to the only active ReplicaSet, or proportionally to several.
    fn scale_all(&mut self) {
        let active: Vec<usize> =
            (0..self.sets.len()).filter(|i| self.sets[*i].size() > 0).collect();
        let newest_old = self.old().last().copied();
        match (active.as_slice(), self.new.or(newest_old)) {
            ([], None) => {}
            ([], Some(only)) | (&[only], _) => {
                self.resize(only, self.desired());
            }
            _ if self.is_saturated() => {
                self.old().into_iter().for_each(|i| {
                    self.resize(i, 0);
                });
            }
            _ if !self.is_recreate() => self.scale_in_proportion(active),
            _ => {}
        }
    }

    fn is_saturated(&self) -> bool {
        self.new.map(|i| &self.sets[i]).is_some_and(|new| {
            let desired = Some(self.desired());
            new.number(DESIRED) == desired
                && Some(new.size()) == desired
                && new.counts().available_replicas.unwrap_or(0) == self.desired()
        })
    }

    fn scale_in_proportion(&mut self, mut active: Vec<usize>) {
        let most = self.desired() + self.limits.max_surge;
        let grows = self.total() < if self.desired() > 0 { most } else { 0 };
        // A higher index is a newer ReplicaSet. Of two equal sizes the newer one grows first, and
        // the older one shrinks first.
        active.sort_by_key(|i| {
            let age = i64::try_from(*i).unwrap_or(i64::MAX);
            (Reverse(self.sets[*i].size()), if grows { -age } else { age })
        });
        let part = |i: &usize| {
            let set = &self.sets[*i];
            let before = set.number(MOST).filter(|n| *n != 0);
            let most_before = before.or(self.status.replicas).unwrap_or(0);
            Part { size: set.size(), most_before }
        };
        let parts: Vec<Part> = active.iter().map(part).collect();
        let sizes = rollout::proportional(self.desired(), self.limits, &parts);
        for (i, size) in active.into_iter().zip(sizes) {
            self.resize(i, size);
        }
    }

    /// Deletes the oldest revisions beyond the limit, if they have no pods left.
    fn clean_up(&mut self) {
        let limit = self.deployment.spec.revision_history_limit.unwrap_or(10);
        let old = self.old();
        let mut kept: Vec<&Set<'_>> = old.iter().map(|i| &self.sets[*i]).collect();
        kept.retain(|s| s.object.is_some_and(|o| !o.is_terminating()));
        let surplus = kept.len().saturating_sub(usize::try_from(limit).unwrap_or(0));
        kept.sort_by_key(|s| (s.revision(), s.born()));
        for set in kept.into_iter().take(surplus) {
            let counts = set.counts();
            let observed = set.typed.metadata.generation <= counts.observed_generation;
            if let (0, 0, true, Some(object)) = (counts.replicas, set.size(), observed, set.object)
            {
                self.batch.delete(object);
            }
        }
    }

    /// Returns all changes of the step as one command.
    fn finish(mut self, progress: Progress) -> ReconcileResult {
        for set in self.sets.iter().filter(|s| s.changed) {
            match set.object {
                Some(live) => self.batch.update(live, &set.typed),
                None => self.batch.create(&set.typed),
            }
        }
        let wake_at = status::settle(&mut self, progress);
        let live = self.object.view::<Deployment>();
        if live.is_none_or(|live| live.metadata != self.deployment.metadata) {
            self.batch.update(self.object, &self.deployment);
        }
        if live.and_then(|live| live.status.as_ref()) != Some(&self.status) {
            self.batch.status(self.object, &self.status);
        }
        self.batch.into_result(wake_at)
    }
}

fn is_recreate(spec: &DeploymentSpec) -> bool {
    spec.strategy.as_ref().and_then(|s| s.type_.as_deref()) == Some("Recreate")
}

pub(crate) fn limits(spec: &DeploymentSpec) -> Limits {
    if is_recreate(spec) {
        return Limits::NONE;
    }
    let rolling = spec.strategy.as_ref().and_then(|s| s.rolling_update.as_ref());
    let surge = rolling.and_then(|r| r.max_surge.as_ref());
    let unavailable = rolling.and_then(|r| r.max_unavailable.as_ref());
    Limits::resolve(spec.replicas.unwrap_or(1), surge, unavailable)
}

fn copied_annotations(deployment: &Deployment) -> BTreeMap<String, String> {
    let all = deployment.metadata.annotations.iter().flatten();
    // The annotations about the Deployment's location in Git do not apply to its ReplicaSets, and
    // change with every commit to its file. `kubectl rollout undo` removes what is not copied.
    let copied = |name: &str| {
        name == canary::settings::STEPS
            || !NOT_COPIED.contains(&name) && !name.starts_with("mainstay.io/")
    };
    all.filter(|(n, _)| copied(n)).map(|(n, v)| (n.clone(), v.clone())).collect()
}

/// Adds a revision to the comma-separated history; drops the oldest revisions beyond the limit.
fn remember(history: Option<String>, revision: i64) -> String {
    let history = history.filter(|h| !h.is_empty());
    let mut all = history.map_or_else(|| revision.to_string(), |h| format!("{h},{revision}"));
    while all.len() > REVISION_HISTORY_BYTES_MAX {
        match all.split_once(',') {
            Some((_, rest)) => all = rest.to_owned(),
            None => break,
        }
    }
    all
}
