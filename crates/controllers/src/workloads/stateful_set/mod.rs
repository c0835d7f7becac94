//! StatefulSets: each pod has its own ordinal, name and volumes.
//!
//! Input: a StatefulSet, its pods, its revisions and its PVCs. Output: one step (`step` has the
//! rules for the next step), and the status. `identity` creates pods and PVCs.
//!
//! Each ordinal has at most one pod. The ordinal is part of the pod's name, so a new pod can only
//! be created after the previous Pod object is removed. That object is removed when its node has
//! reported that the pod has stopped, or when the node must have stopped it automatically
//! (`controllers::cluster::eviction`). Source:
//! kubernetes.io/docs/concepts/workloads/controllers/statefulset.

use std::collections::{BTreeMap, BTreeSet};

use admission::{Ledger, Refusal};
use controller_core::{
    Controller, Inputs, ReconcileResult,
    batch::Batch,
    condition::WAITING,
    pods,
    revisions::revision_of,
    stateful_set::{Retention, claims_of, may_claim, ordinal_of},
};
use delivery::order;
use k8s_openapi::{
    api::{
        apps::v1::{ControllerRevision, StatefulSet, StatefulSetStatus},
        core::v1::{Namespace, PersistentVolumeClaim, Pod, PodTemplateSpec},
        storage::v1::StorageClass,
    },
    apimachinery::pkg::apis::meta::v1::LabelSelector,
};
use model::{GroupKind, Key, Object, Timestamp};
use state::{Change, NewEvent, View};

use self::{
    retention::Exemption,
    step::{Member, PodAction, Rules, Update},
};
use super::{
    conditions::{recast, set_rejection_condition, set_waiting_condition},
    owners, pod_creation,
    pod_creation::BURST_MAX,
    replica_set::{REJECTED_RETRY_SECONDS, ruled_by},
    revisions,
    revisions::{Owner, Revisions},
};

mod growth;
pub(crate) mod identity;
mod retention;
mod step;

const NAME: &str = "statefulset-controller";

/// Maintains the pods of every StatefulSet.
pub(crate) const CONTROLLER: Controller = Controller { name: NAME, affected, all, reconcile };

fn all(view: &View) -> BTreeSet<Key> {
    of_namespace(view, None)
}

fn of_namespace(view: &View, namespace: Option<&str>) -> BTreeSet<Key> {
    view.of_kind(&GroupKind::of::<StatefulSet>(), namespace).map(|o| o.key().clone()).collect()
}

fn affected(change: &Change, view: &View) -> BTreeSet<Key> {
    let mut found = touched(change, view);
    found.extend(order::waiters(change, view).into_iter().filter(|key| key.is::<StatefulSet>()));
    found
}

fn touched(change: &Change, view: &View) -> BTreeSet<Key> {
    let key = &change.key;
    if key.is::<StatefulSet>() {
        return controller_core::still(key, view);
    }
    if key.is::<Pod>() || key.is::<ControllerRevision>() {
        let selector = |set: &StatefulSet| -> LabelSelector { set.spec.selector.clone() };
        let mut found = owners::touched_by::<StatefulSet>(change, view, selector);
        // A deleted pod of another owner may have had the name of a pod of this set.
        let set = change.old.as_ref().filter(|_| change.new.is_none() && key.is::<Pod>());
        let set = set.and_then(|_| key.name.rsplit_once('-'));
        let set = set.map(|(set, _)| Key::of::<StatefulSet>(&key.namespace, set));
        found.extend(set.filter(|set| view.object(set).is_some()));
        return found;
    }
    if key.is::<PersistentVolumeClaim>() {
        let sets = view.list::<StatefulSet>(Some(&key.namespace));
        let named = sets.filter(|(_, set)| may_claim(set, &key.name));
        return named.map(|(object, _)| object.key().clone()).collect();
    }
    if key.is::<StorageClass>() {
        // The StorageClass may now allow volume expansion.
        return all(view);
    }
    if key.is::<Namespace>() && controller_core::is_new(change) {
        return of_namespace(view, Some(&key.name));
    }
    ruled_by(change).map(|namespace| of_namespace(view, Some(namespace))).unwrap_or_default()
}

fn reconcile(view: &View, key: &Key, inputs: &Inputs<'_>) -> ReconcileResult {
    let Some(object) = view.object(key) else { return ReconcileResult::default() };
    let Some(set) = object.view::<StatefulSet>() else { return ReconcileResult::default() };
    if object.is_terminating() || owners::is_closing(view, &key.namespace) {
        return ReconcileResult::default();
    }
    let mut batch = Batch::with_free_bytes(inputs.free_bytes);
    let mut status = set.status.clone().unwrap_or_default();
    let owner = Owner {
        object,
        selector: &set.spec.selector,
        template: &set.spec.template,
        collisions: status.collision_count.unwrap_or(0),
    };
    let wake_at = match revisions::sync(view, &owner, &mut batch) {
        Some(revisions) => {
            let exemption = Exemption::of(view, object, set);
            let mut step = Step { view, object, set, exemption, revisions, batch: &mut batch };
            step.take(&mut status, inputs)
        }
        None => {
            status.collision_count = Some(status.collision_count.unwrap_or(0) + 1);
            None
        }
    };
    if set.status.as_ref() != Some(&status) {
        batch.status(object, &status);
    }
    batch.into_result(wake_at)
}

/// One step of one StatefulSet.
struct Step<'a, 'b> {
    view: &'a View,
    object: &'a Object,
    set: &'a StatefulSet,
    exemption: Option<Exemption>,
    revisions: Revisions<'a>,
    batch: &'b mut Batch,
}

impl<'a> Step<'a, '_> {
    /// Creates and deletes the next pods, and updates the status; returns the time of the next
    /// step.
    fn take(&mut self, status: &mut StatefulSetStatus, inputs: &Inputs<'_>) -> Option<Timestamp> {
        let (members, wake_at) = self.members(inputs.now);
        let newest = self.revisions.newest().to_owned();
        let is_started = members.values().any(|member| member.revision == newest);
        let held = match is_started {
            true => order::hold_back(self.view, self.object),
            false => order::hold(self.view, self.object),
        };
        let current = status.current_revision.get_or_insert_with(|| newest.clone()).clone();
        let mut rules = Rules::of(self.set, &newest);
        if held.is_some() {
            // The running pods of a waiting set are not updated.
            rules.update = Update::Partition { from: rules.replicas, most: 0 };
        }
        let mut deeds = self.returning(&rules, &members, inputs);
        // A waiting set also replaces its last pod, because the awaited hook may need it.
        let is_running = !members.is_empty()
            || status.replicas > 0
            || current != newest && order::is_from_operation(self.view, self.object);
        if deeds.is_empty() && (held.is_none() || is_running) {
            deeds = step::next(&members, &rules);
        }
        self.keep_claims(&rules, &members);
        let refused = self.carry_out(deeds, &rules, &current, &members);
        self.count(status, &rules, &members);
        if held.is_some() {
            // Even without pods, it has not moved on to the new version.
            status.current_revision = Some(current);
        }
        let now = inputs.now;
        let mut conditions = recast(status.conditions.take());
        if set_rejection_condition(&mut conditions, refused.as_ref(), now)
            && let Some(refused) = &refused
        {
            let text = format!("Error creating: {refused}");
            self.batch.warning(self.object, NAME, "FailedCreate", text);
        }
        if set_waiting_condition(&mut conditions, held.as_deref(), now)
            && let Some(why) = held
        {
            self.batch.event(self.object, NAME, WAITING, why);
        }
        step::availability(&members, &rules).record(&mut conditions, now);
        status.conditions = recast(conditions);
        let mut live: BTreeSet<&str> = members.values().map(|member| member.revision).collect();
        live.extend(status.current_revision.as_deref());
        self.revisions.clean_up(self.set.spec.revision_history_limit, &live, self.batch);
        let retry = refused.map(|_| now.plus_seconds(REJECTED_RETRY_SECONDS));
        wake_at.into_iter().chain(retry).min()
    }

    /// The pods of the set by ordinal, and the time at which the next one becomes available without
    /// further changes.
    fn members(&mut self, now: Timestamp) -> (BTreeMap<i32, Member<'a>>, Option<Timestamp>) {
        let (name, spec) = (&self.object.key().name, &self.set.spec);
        let is_ours = |pod: &Object| ordinal_of(name, &pod.key().name).is_some();
        let claimed =
            owners::claim_if::<Pod>(self.view, self.object, &spec.selector, is_ours, self.batch);
        let min_ready = spec.min_ready_seconds.unwrap_or(0);
        let mut wake_at = None;
        let mut members = BTreeMap::new();
        for (object, pod) in claimed {
            let Some(ordinal) = ordinal_of(name, &object.key().name) else { continue };
            let is_active = pods::is_active(object, &pod);
            let from = pods::available_from(&pod, min_ready).filter(|_| is_active);
            let replaced_at = pods::replaced_at(&pod).filter(|at| *at > now);
            wake_at =
                wake_at.into_iter().chain(from.filter(|at| *at > now)).chain(replaced_at).min();
            let member = Member {
                object,
                revision: revision_of(object),
                is_over: pods::is_over(&pod) && replaced_at.is_none(),
                is_ready: is_active && pods::is_ready(&pod),
                is_available: from.is_some_and(|at| at <= now),
            };
            members.insert(ordinal, member);
        }
        (members, wake_at)
    }

    /// The pods of an earlier cluster that nodes still run: their objects are created at once,
    /// regardless of the order in which pods start.
    fn returning(
        &self,
        rules: &Rules<'_>,
        members: &BTreeMap<i32, Member<'_>>,
        inputs: &Inputs<'_>,
    ) -> Vec<PodAction> {
        if inputs.survivors.is_empty() {
            return Vec::new();
        }
        let survived = |ordinal: &i32| {
            let name = format!("{}-{ordinal}", self.object.key().name);
            let pod = Key::of::<Pod>(&self.object.key().namespace, &name);
            !members.contains_key(ordinal) && inputs.survivors.has(self.view, &pod)
        };
        rules.ordinals().filter(survived).map(PodAction::Create).collect()
    }

    /// Creates and deletes pods, and creates the PVCs of new pods; returns the reason if one was
    /// rejected.
    fn carry_out(
        &mut self,
        deeds: Vec<PodAction>,
        rules: &Rules<'_>,
        current: &str,
        members: &BTreeMap<i32, Member<'_>>,
    ) -> Option<Refusal> {
        let set = &self.object.key().name;
        let mut ledger = Ledger::new(self.view);
        let mut refused = self.replace_lost_claims(rules, members, &mut ledger).err();
        for deed in deeds.into_iter().take(BURST_MAX) {
            if self.batch.is_full() {
                break;
            }
            let ordinal = match deed {
                PodAction::Create(ordinal) => ordinal,
                PodAction::Delete(ordinal) => {
                    let Some(member) = members.get(&ordinal) else { continue };
                    let name = &member.object.key().name;
                    let text = format!("delete Pod {name} in StatefulSet {set} successful");
                    self.batch.event(self.object, NAME, "SuccessfulDelete", text);
                    self.batch.delete(member.object);
                    if !rules.ordinals().contains(&ordinal) {
                        self.report_retained_claims(ordinal);
                    }
                    continue;
                }
            };
            let old = (!rules.is_new(ordinal)).then(|| self.revisions.template(current)).flatten();
            let made = match old {
                Some(template) => self.create(ordinal, &template, current, &mut ledger),
                None => {
                    let (template, newest) = (&self.set.spec.template, rules.newest);
                    self.create(ordinal, template, newest, &mut ledger)
                }
            };
            if let Err(why) = made {
                refused = Some(why);
                break;
            }
        }
        self.batch.first(ledger.charges());
        refused
    }

    /// Recreates the deleted PVCs of unscheduled pods.
    fn replace_lost_claims(
        &mut self,
        rules: &Rules<'_>,
        members: &BTreeMap<i32, Member<'_>>,
        ledger: &mut Ledger<'_>,
    ) -> Result<(), Refusal> {
        let waits = |member: &Member<'_>| {
            let pod = member.object.view::<Pod>();
            pod.is_some_and(|pod| pods::is_active(member.object, pod) && pods::node(pod).is_none())
        };
        let waiting = members.iter().filter(|(n, one)| rules.ordinals().contains(n) && waits(one));
        for (ordinal, member) in waiting {
            for claim in claims_of(self.object, self.set, *ordinal) {
                if self.live_claim(&claim).is_none() {
                    let claim = pod_creation::admitted(self.view, &claim, ledger)?;
                    self.put_claim(claim, &member.object.key().name);
                }
            }
        }
        Ok(())
    }

    fn live_claim(&self, claim: &PersistentVolumeClaim) -> Option<&'a Object> {
        let name = claim.metadata.name.as_deref().unwrap_or_default();
        self.view.object(&Key::of::<PersistentVolumeClaim>(&self.object.key().namespace, name))
    }

    fn put_claim(&mut self, claim: Object, pod: &str) {
        let (name, set) = (&claim.key().name, &self.object.key().name);
        let text = format!("create Claim {name} Pod {pod} in StatefulSet {set} success");
        self.batch.event(self.object, NAME, "SuccessfulCreate", text);
        self.batch.put_new(claim);
    }

    fn create(
        &mut self,
        ordinal: i32,
        template: &PodTemplateSpec,
        revision: &str,
        ledger: &mut Ledger<'_>,
    ) -> Result<(), Refusal> {
        let pod = identity::pod(self.object, self.set, ordinal, template, revision);
        let name = pod.metadata.name.clone().unwrap_or_default();
        let key = Key::of::<Pod>(&self.object.key().namespace, &name);
        if self.view.object(&key).is_some() {
            let why = "another pod has the same name; delete that pod, or rename one of the two"
                .to_owned();
            return Err(Refusal { resource: "pods".to_owned(), name, why });
        }
        let claims = claims_of(self.object, self.set, ordinal);
        let live = |claim: &PersistentVolumeClaim| self.live_claim(claim);
        if claims.iter().filter_map(live).any(|o| identity::is_going(o, &name)) {
            // The old PVC is being deleted: the pod is created later, with a new PVC.
            return Ok(());
        }
        super::storage_quota::check(self.view, self.object, &name, self.batch)?;
        let missing: Vec<_> = claims.iter().filter(|claim| live(claim).is_none()).collect();
        let missing: Result<Vec<Object>, Refusal> =
            missing.into_iter().map(|c| pod_creation::admitted(self.view, c, ledger)).collect();
        let missing = missing?;
        let pod = pod_creation::admitted(self.view, &pod, ledger)?;
        let set = &self.object.key().name;
        for claim in missing {
            self.put_claim(claim, &name);
        }
        let text = format!("create Pod {name} in StatefulSet {set} successful");
        self.batch.event(self.object, NAME, "SuccessfulCreate", text);
        self.batch.put_new(pod);
        Ok(())
    }

    /// Sets the size of each PVC, and the owner with which it is deleted: the set, its pod, or
    /// none.
    fn keep_claims(&mut self, rules: &Rules<'_>, members: &BTreeMap<i32, Member<'_>>) {
        let retention = Retention::of(self.set).unless(self.exemption.is_some());
        for (ordinal, member) in members {
            if self.batch.is_full() {
                break;
            }
            let owner = match rules.ordinals().contains(ordinal) {
                true => retention.in_use(self.object),
                false => retention.scaled_away(self.object, member.object),
            };
            for template in claims_of(self.object, self.set, *ordinal) {
                let live = self.live_claim(&template).filter(|live| !live.is_terminating());
                let Some((live, claim)) = live.zip(live.and_then(Object::view)) else { continue };
                let owned = identity::owned_by(live, self.object, member.object, &owner);
                let mut next = owned.unwrap_or_else(|| PersistentVolumeClaim::clone(claim));
                if let Err(why) = growth::grow(self.view, live, &template, &mut next) {
                    self.report_small_claim(live, &why);
                }
                if next != *claim {
                    self.batch.update(live, &next);
                }
            }
        }
    }

    /// Records that the PVCs of a pod removed by scaling are retained despite the set's policy.
    fn report_retained_claims(&mut self, ordinal: i32) {
        let Some(exemption) = self.exemption else { return };
        for template in claims_of(self.object, self.set, ordinal) {
            let Some(claim) = self.live_claim(&template) else { continue };
            let text = format!(
                "PVC {} is retained despite whenScaled: Delete, because {exemption}; delete it with kubectl if \
                 its data is not needed",
                claim.key().name
            );
            self.batch.event(self.object, NAME, "ClaimRetained", text);
        }
    }

    /// Records why a PVC is not expanded, unless the same event is still stored.
    fn report_small_claim(&mut self, claim: &Object, why: &growth::Obstacle) {
        let event = NewEvent {
            regarding: self.object.key().clone(),
            uid: self.object.uid().to_owned(),
            warning: true,
            reason: "VolumeResizeFailed".to_owned(),
            message: format!("PVC {} is smaller than its template: {why}", claim.key().name),
            source: NAME.to_owned(),
        };
        if self.view.last_recorded(&event).is_none() {
            self.batch.record_event(event);
        }
    }

    /// Counts the pods for the status, as they were before this step.
    fn count(
        &self,
        status: &mut StatefulSetStatus,
        rules: &Rules<'_>,
        members: &BTreeMap<i32, Member<'_>>,
    ) {
        let number = |is: &dyn Fn(&Member<'_>) -> bool| {
            i32::try_from(members.values().filter(|m| is(m)).count()).unwrap_or(i32::MAX)
        };
        let some = |n: i32| Some(n).filter(|n| *n > 0);
        let stays = |m: &Member<'_>| !m.object.is_terminating();
        status.replicas = number(&|_| true);
        let ready = number(&|m| m.is_ready);
        let updated = number(&|m| stays(m) && m.revision == rules.newest);
        let is_rolling = matches!(rules.update, Update::Partition { .. });
        let is_whole = status.replicas == rules.replicas;
        if is_rolling && is_whole && [updated, ready] == [status.replicas; 2] {
            status.current_revision = Some(rules.newest.to_owned());
        }
        let current = status.current_revision.clone().unwrap_or_default();
        status.update_revision = Some(rules.newest.to_owned());
        status.ready_replicas = some(ready);
        status.available_replicas = Some(number(&|m| m.is_available));
        status.updated_replicas = some(updated);
        status.current_replicas = some(number(&|m| stays(m) && m.revision == current));
        status.observed_generation = self.object.meta().generation;
    }
}
