//! The rule for automatic rollbacks. A revert is applied only if each of its changes is one of
//! these:
//!
//! 1. A workload whose rollout has not finished returns to its earlier version; with data, only if
//!    no pod of the failed version was ready and no container started with a new image.
//! 2. A ConfigMap, Service, Ingress, autoscaler or disruption budget that serves only such
//!    workloads returns with them.
//! 3. Another workload or CronJob without data gets its earlier images and pod annotations back, or
//!    a hook its earlier manifest.
//! 4. An object that the commits created, and did not adopt, leaves Git; [`retention`] decides
//!    whether it is deleted. One that stays must be passive.
//! 5. The configuration of workloads without data loses added keys that no ready pod has read.

use std::collections::BTreeSet;

use controller_core::stateful_set;
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use model::{Key, Object, Seal};
use render::{Manifests, edit::Delta};
use serde_json::Value;
use state::View;

use super::{
    relations::{Relations, is_companion, runs_pods},
    retention,
};
use crate::{
    blocked::Obstacle,
    configuration_use, data_use,
    data_use::{DataUse, DataVolumes},
    fault::Fault,
    health,
    replicated::{is_replicated, is_replicated_service},
    repository::changed_objects,
    stopped, template,
    template::runs_to_completion,
};

/// The annotation with which a workload counts as one without data while its volumes stay the same.
const ALLOW_DOWNGRADE: &str = "mainstay.io/allow-downgrade";

/// Labels that tools set on every object of a release. They are not compared.
const VERSION_LABELS: [&str; 3] = ["app.kubernetes.io/version", "helm.sh/chart", "chart"];

/// The places of an object's own metadata and that of its templates.
const METADATA: [&str; 4] = [
    "/metadata",
    "/spec/template/metadata",
    "/spec/jobTemplate/metadata",
    "/spec/jobTemplate/spec/template/metadata",
];

/// Maximum number of fields that a message names.
const FIELDS_MAX: usize = 3;

/// A revert, planned against what runs now.
pub(super) struct RevertPlan<'a> {
    pub(super) view: &'a View,
    pub(super) source: &'a str,
    pub(super) fault: &'a Fault,
    /// The objects of the applied commit.
    pub(super) running: &'a Manifests,
    /// The objects after the revert.
    pub(super) planned: &'a Manifests,
    /// The objects that the commits at fault changed.
    pub(super) touched: &'a BTreeSet<Key>,
}

impl RevertPlan<'_> {
    /// The changes that the rule does not allow. Those of workloads come first, because they cause
    /// most of the others.
    pub(super) fn obstacles(&self) -> Vec<Obstacle> {
        let mut changed = Vec::from_iter(changed_objects(self.running, self.planned));
        changed.sort_by_key(|key| !runs_pods(key));
        let versions = [self.running, self.planned];
        let companions = changed.iter().filter(|key| is_companion(key) || key.is::<Secret>());
        let review = Review {
            plan: self,
            relations: Relations::new(self.view, &versions, companions),
            retained: self.retained(),
            stopped: stopped::all(self.view, self.source),
        };
        let obstacle = |key: &Key| {
            let reason = review.check(key).err()?;
            Some(Obstacle { object: Some(key.clone()), reason, git_revert: Vec::new() })
        };
        changed.iter().filter_map(obstacle).collect()
    }

    /// The objects that leave Git and stay in the cluster.
    pub(super) fn retained(&self) -> BTreeSet<Key> {
        let removed = self.running.keys().filter(|key| !self.planned.contains(key));
        let removed: Vec<Key> = removed.cloned().collect();
        retention::retained(self.view, self.source, &removed, self.planned)
    }

    /// An object as it is now and as it would be.
    fn versions(&self, key: &Key) -> (Option<Object>, Option<Object>) {
        let object = |all: &Manifests| all.object(key).map(|found| found.object);
        (object(self.running), object(self.planned))
    }
}

struct Review<'a> {
    plan: &'a RevertPlan<'a>,
    relations: Relations<'a>,
    retained: BTreeSet<Key>,
    stopped: BTreeSet<Key>,
}

impl Review<'_> {
    /// Checks the change of one object; the error is a sentence about it.
    fn check(&self, key: &Key) -> Result<(), String> {
        if !self.plan.touched.contains(key) {
            return Err(format!(
                "{key} would change, although the commits at fault did not change it"
            ));
        }
        match self.plan.versions(key) {
            (_, None)
                if self.is_adopted(key) && (runs_pods(key) || !self.retained.contains(key)) =>
            {
                Err(format!(
                    "{key} existed before the commit adopted it, and would be removed instead of restored: revert the commit in Git"
                ))
            }
            (_, None) if self.retained.contains(key) && !retention::is_passive(key) => {
                Err(format!(
                    "{key} is new and may restrict or route, so neither keeping nor deleting it is known to be safe"
                ))
            }
            (_, None) => Ok(()),
            (now, Some(next)) if self.removes_unused_keys(now.as_ref(), &next) => Ok(()),
            (_, Some(next)) if is_hook(&next) => Ok(()),
            (_, Some(next)) if runs_to_completion(&next) => Err(format!("{key} would run again")),
            (None, Some(_)) if crate::canaries::is_deferred(self.plan.view, key) => Ok(()),
            (Some(now), Some(next)) if compared(&now) == compared(&next) => Ok(()),
            (Some(now), Some(next))
                if is_replicated_service(&now) != is_replicated_service(&next) =>
            {
                Err(format!(
                    "{key} would start or stop being replicated, which affects the state of its pods"
                ))
            }
            (now, Some(next)) if is_companion(key) => self.check_companion(now.as_ref(), &next),
            (None, Some(_)) => Err(format!("{key} was deleted, and would be created again")),
            (Some(now), Some(next)) if runs_pods(key) => self.check_workload(&now, &next),
            (Some(now), Some(next)) => Err(format!(
                "{key} would revert to its earlier {}, but the change may have taken effect",
                fields(&compared(&now), &compared(&next))
            )),
        }
    }

    /// Whether an object was in the cluster before the commits at fault added it to their source.
    fn is_adopted(&self, key: &Key) -> bool {
        let RevertPlan { view, source, fault, .. } = *self.plan;
        let mut commits = fault.commits.iter().filter_map(|id| view.commit_of(source, id));
        commits.any(|commit| commit.status.adopted.contains(&key.to_path()))
    }

    /// Whether the fifth rule allows a change. A generated name changes with the keys, so then the
    /// object is compared with its successor.
    fn removes_unused_keys(&self, now: Option<&Object>, next: &Object) -> bool {
        let RevertPlan { view, source, fault, running, planned, .. } = *self.plan;
        let key = next.key();
        if !(key.is::<ConfigMap>() || key.is::<Secret>()) || fault.commits.is_empty() {
            return false;
        }
        let stem = |key: &Key| Some(key.to_path().rsplit_once('-')?.0.to_owned());
        let is_successor = |other: &&Key| {
            stem(other).is_some() && stem(other) == stem(key) && !planned.contains(other)
        };
        let successor =
            || Some(running.object(self.plan.touched.iter().find(is_successor)?)?.object);
        let Some(now) = now.cloned().or_else(successor).filter(|now| only_adds_keys(next, now))
        else {
            return false;
        };
        let users = self.relations.served_by(&now).unwrap_or_default();
        // A pod that runs to completion does its work without becoming ready.
        let is_plain_server = |user: &Key| {
            view.object(user).is_some_and(|live| {
                kinds::is_workload(user)
                    && !runs_to_completion(live)
                    && !data_use::has_state(view, live)
            })
        };
        users.iter().any(|user| self.goes_back(user))
            && users.iter().all(is_plain_server)
            && !configuration_use::was_used(view, source, &fault.commits, now.key())
    }

    fn check_workload(&self, now: &Object, next: &Object) -> Result<(), String> {
        let (key, view) = (now.key(), self.plan.view);
        let scaled = view.object(key).zip(next.view());
        let claims = scaled.map(|(live, next)| stateful_set::claims_scaled_away(view, live, next));
        if let Some(claim) = claims.iter().flatten().next() {
            return Err(format!("{key} would be scaled down, which deletes {claim}"));
        }
        if now.value()["spec"]["volumeClaimTemplates"]
            != next.value()["spec"]["volumeClaimTemplates"]
        {
            return Err(format!("{key} has grown its PVCs, which cannot shrink again"));
        }
        if self.is_unfinished(key) {
            return self.check_data(now, next);
        }
        if has_data(view, now, next) {
            return Err(format!(
                "{key} has persistent data, and its new version is already in use"
            ));
        }
        let (now, next) = (without_restorable(now), without_restorable(next));
        if now == next {
            return Ok(());
        }
        Err(format!(
            "{key} is already rolled out, and would revert to its earlier {}",
            fields(&now, &next)
        ))
    }

    /// Checks that the unfinished rollout of a workload cannot have changed its data.
    fn check_data(&self, now: &Object, next: &Object) -> Result<(), String> {
        let RevertPlan { view, source, fault, .. } = *self.plan;
        let key = now.key();
        let Some(live) = view.object(key).filter(|_| has_data(view, now, next)) else {
            return Ok(());
        };
        // Only the pods of a version with data are watched throughout the rollout.
        if !data_use::has_state(view, now) {
            return Err(format!(
                "{key} would switch back to persistent data that its current version does not use"
            ));
        }
        let used = DataUse::of(view, source, &fault.commits, live);
        if used.was_ready {
            return Err(format!(
                "{key} has persistent data, and a pod of its new version was ready"
            ));
        }
        match used.images.difference(&data_use::images(next)).next() {
            Some(image) => Err(format!(
                "{key} has persistent data, and a container started with the image {image}"
            )),
            None => Ok(()),
        }
    }

    fn check_companion(&self, now: Option<&Object>, next: &Object) -> Result<(), String> {
        let key = next.key();
        let served = now.into_iter().chain([next]).map(|one| self.relations.served_by(one));
        let served: Option<Vec<BTreeSet<Key>>> = served.collect();
        let served: BTreeSet<Key> = served.into_iter().flatten().flatten().collect();
        if served.is_empty() {
            return Err(format!(
                "{key} would change, and may be used by more than the failed workloads"
            ));
        }
        match served.iter().find(|workload| !self.goes_back(workload)) {
            Some(other) => Err(format!("{key} would change, and it is also used by {other}")),
            None => Ok(()),
        }
    }

    /// Whether a workload returns to its earlier version by the first rule, is deleted, or is a
    /// hook.
    fn goes_back(&self, key: &Key) -> bool {
        match self.plan.versions(key) {
            (None, None) => false,
            (Some(_), None) => !self.retained.contains(key),
            (_, Some(next)) if is_hook(&next) => true,
            (None, Some(_)) => crate::canaries::is_deferred(self.plan.view, key),
            (Some(now), Some(next)) => {
                // With the same template, its pods have had the new configuration all along.
                let has_own_rollout =
                    template::starts_rollout(&now, &next) || !has_data(self.plan.view, &now, &next);
                self.is_unfinished(key) && has_own_rollout && self.check_data(&now, &next).is_ok()
            }
        }
    }

    /// Whether the commits at fault started a rollout of a workload that has not finished.
    fn is_unfinished(&self, key: &Key) -> bool {
        let RevertPlan { view, source, fault, .. } = *self.plan;
        let is_changed = |key: &Key| {
            let commits = view.origin_in(source, key).map(|origin| &*origin.rollouts);
            commits.unwrap_or_default().iter().any(|id| fault.commits.contains(id))
        };
        let configuration = || view.object(key).map(template::configuration).unwrap_or_default();
        // An earlier release did not record the commits of a failure.
        let is_member = || {
            fault.commits.is_empty() || is_changed(key) || configuration().iter().any(is_changed)
        };
        kinds::is_workload(key)
            && (fault.objects.contains(key)
                || (self.stopped.contains(key) || !health::is_current(view, key)) && is_member())
    }
}

fn is_hook(object: &Object) -> bool {
    runs_pods(object.key()) && kinds::order(object).hook.is_some()
}

fn has_data(view: &View, now: &Object, next: &Object) -> bool {
    let (before, after) = (DataVolumes::of(next), DataVolumes::of(now));
    let is_exempt = now.annotation(ALLOW_DOWNGRADE) == Some("true") && before == after;
    !(is_exempt || before.is_empty() && after.is_empty() && !is_replicated(view, now))
}

/// An object without the metadata that is not compared.
fn compared(object: &Object) -> Value {
    let mut value = object.value();
    for pointer in METADATA {
        let Some(Value::Object(metadata)) = value.pointer_mut(pointer) else { continue };
        for (field, names) in [("labels", &VERSION_LABELS[..]), ("annotations", &[ALLOW_DOWNGRADE])]
        {
            let Some(Value::Object(entries)) = metadata.get_mut(field) else { continue };
            entries.retain(|name, _| !names.contains(&name.as_str()));
            if entries.is_empty() {
                metadata.remove(field);
            }
        }
    }
    value
}

/// Whether a ConfigMap or Secret differs from an earlier one only by more keys, and by its name.
fn only_adds_keys(earlier: &Object, later: &Object) -> bool {
    let [mut earlier, mut later] = [earlier, later].map(|object| {
        let mut value = compared(object);
        value["metadata"]["name"] = Value::Null;
        value["metadata"]["annotations"][Seal::NAME] = Value::Null;
        value
    });
    let keeps_all = ["data", "binaryData"].into_iter().all(|field| {
        let after = later[field].take();
        earlier[field]
            .take()
            .as_object()
            .into_iter()
            .flatten()
            .all(|(name, value)| after[name] == *value)
    });
    keeps_all && earlier == later
}

/// As [`compared`], also without what the third rule restores: pod annotations, images, and the
/// pull policies that default from their tags.
fn without_restorable(object: &Object) -> Value {
    let mut value = compared(object);
    let pod = template::pod_spec_pointer(object.key())
        .and_then(|at| value.pointer_mut(at.strip_suffix("/spec")?));
    if let Some(pod) = pod {
        pod["metadata"]["annotations"] = Value::Null;
    }
    let spec = template::pod_spec_pointer(object.key()).and_then(|at| value.pointer_mut(at));
    let Some(Value::Object(spec)) = spec else { return value };
    let lists = spec
        .iter_mut()
        .filter(|(name, _)| matches!(name.as_str(), "containers" | "initContainers"));
    for container in lists.filter_map(|(_, list)| list.as_array_mut()).flatten() {
        if let Some(container) = container.as_object_mut() {
            container.retain(|field, _| field != "image" && field != "imagePullPolicy");
        }
    }
    value
}

/// The names of the fields in which two values differ. Their values may be secret.
fn fields(now: &Value, next: &Value) -> String {
    let fields = Delta::between(now, next).fields();
    let named = fields[..fields.len().min(FIELDS_MAX)].join(", ");
    if fields.len() > FIELDS_MAX { format!("{named} and more") } else { named }
}

#[cfg(test)]
mod tests;
