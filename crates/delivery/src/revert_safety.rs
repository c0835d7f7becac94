//! Finds the changes that a rollback must leave out, because they would destroy data, break other
//! objects, or be rejected.

use std::collections::{BTreeMap, BTreeSet};

use controller_core::stateful_set;
use k8s_openapi::api::{
    apps::v1::StatefulSet,
    batch::v1::Job,
    core::v1::{Namespace, Pod},
};
use model::{Key, Object};
use render::{Manifests, edit::Delta};
use serde_json::Value;
use state::View;

use crate::{deletion, repository::changed_objects, rollout, template};

/// The annotation with which a workload allows a rollback to run an older image on its data.
const ALLOW_DOWNGRADE: &str = "mainstay.io/allow-downgrade";

/// What a rollback may change.
#[derive(Clone, Debug, Default)]
pub(crate) struct Limits {
    /// The workloads that failed.
    pub(crate) failed: BTreeSet<Key>,
    /// The workloads that were seen ready on a new image; `None` for a manual rollback, which is
    /// allowed to downgrade any workload.
    pub(crate) upgraded: Option<BTreeSet<Key>>,
    /// The only namespaces that may change; all when empty.
    pub(crate) namespaces: Vec<String>,
}

/// An object that must not change as planned.
#[derive(Clone, Debug)]
pub(crate) struct Correction {
    /// The object as it must be; `None` if it must not exist.
    pub(crate) value: Option<Value>,
    /// The reason, as a sentence about the object.
    pub(crate) reason: String,
}

/// Compares planned manifests with the running ones.
#[derive(Debug)]
pub(crate) struct Review<'a> {
    view: &'a View,
    limits: &'a Limits,
    running: &'a Manifests,
    /// The configuration of the workloads that keep their version, each with its workload.
    pinned: BTreeMap<Key, Key>,
}

impl<'a> Review<'a> {
    pub(crate) fn new(view: &'a View, limits: &'a Limits, running: &'a Manifests) -> Self {
        Self { view, limits, running, pinned: BTreeMap::new() }
    }

    /// The corrections that `planned` needs. They may make further ones necessary.
    pub(crate) fn corrections(&mut self, planned: &Manifests) -> BTreeMap<Key, Correction> {
        let object = |manifests: &Manifests, key| manifests.object(key).map(|found| found.object);
        let changed = changed_objects(self.running, planned);
        for key in &changed {
            if let Some((now, next)) = object(self.running, key).zip(object(planned, key))
                && self.is_downgrade(&now, &next)
            {
                let configuration = template::configuration(&now).into_iter();
                self.pinned.extend(configuration.map(|used| (used, key.clone())));
            }
        }
        let removed = changed.iter().filter(|key| !planned.contains(key)).collect();
        let users = self.users(planned, &removed);
        let correction = |key| {
            let (now, next) = (object(self.running, key), object(planned, key));
            let found = match self.reason_to_keep(key, now.as_ref(), next.as_ref(), &users) {
                Some(reason) => Correction { value: now.as_ref().map(Object::value), reason },
                None => self.without_forbidden_fields(now.as_ref()?, next.as_ref()?)?,
            };
            Some((Key::clone(key), found))
        };
        changed.iter().filter_map(correction).collect()
    }

    /// The reason to leave the whole object as it is.
    fn reason_to_keep(
        &self,
        key: &Key,
        now: Option<&Object>,
        next: Option<&Object>,
        users: &BTreeMap<Key, Key>,
    ) -> Option<String> {
        let namespaces = &self.limits.namespaces;
        if !namespaces.is_empty() && !namespaces.iter().any(|name| *name == key.namespace) {
            return Some(format!("{key} is outside the namespace of the failed hook"));
        }
        if let Some(workload) = self.pinned.get(key).filter(|_| now.is_some()) {
            return Some(format!(
                "{key} is the configuration of {workload}, which is not rolled back"
            ));
        }
        if let Some(user) = users.get(key) {
            return Some(format!("{key} is still needed by {user}"));
        }
        let (now, next) = now.zip(next)?;
        if deletion::is_volume(key) && self.limits.upgraded.is_some() {
            let fields = Delta::between(&now.value(), &next.value()).fields().join(", ");
            return Some(format!(
                "{key} keeps {fields}: automatic rollbacks do not change volumes"
            ));
        }
        self.is_downgrade(now, next).then(|| {
            format!(
                "{key} keeps its new version, which became ready and may have migrated its data; set the \
                 annotation {ALLOW_DOWNGRADE}: \"true\" to allow the downgrade"
            )
        })
    }

    /// Whether a workload would run a different image or command on data that its current version
    /// has opened.
    fn is_downgrade(&self, now: &Object, next: &Object) -> bool {
        let Some(upgraded) = &self.limits.upgraded else { return false };
        let key = now.key();
        // A Job has completed, and its predecessor would not keep running on the data.
        if key.is::<Job>() || !kinds::is_workload(key) || !template::has_claims(now) {
            return false;
        }
        let specs = template::pod_spec(next).zip(template::pod_spec(now));
        let is_ready = || self.view.object(key).is_some_and(|o| rollout::is_upgraded(self.view, o));
        now.annotation(ALLOW_DOWNGRADE) != Some("true")
            && specs.is_some_and(|(next, now)| !template::runs_same_program(&next, &now))
            && (upgraded.contains(key) || is_ready())
    }

    /// The `removed` objects that remaining objects need, each with one of those.
    fn users(&self, planned: &Manifests, removed: &BTreeSet<&Key>) -> BTreeMap<Key, Key> {
        let mut users = BTreeMap::new();
        if removed.is_empty() {
            return users;
        }
        let definitions = removed.iter().filter_map(|key| {
            Some((deletion::defined_kind(&self.running.object(key)?.object)?, (*key).clone()))
        });
        let definitions: BTreeMap<_, _> = definitions.collect();
        let namespaces: BTreeSet<&str> = removed.iter().map(|key| key.namespace.as_str()).collect();
        for (key, found) in planned.objects() {
            let mut needed = vec![Key::of::<Namespace>("", &key.namespace)];
            needed.extend(definitions.get(&key.kind).cloned());
            if namespaces.contains(key.namespace.as_str()) && !self.limits.failed.contains(key) {
                needed.extend(template::dependencies(&found.object));
            }
            for used in needed.into_iter().filter(|used| removed.contains(used)) {
                users.entry(used).or_insert_with(|| key.clone());
            }
        }
        users
    }

    /// The object without the changes that the cluster would reject or that would delete PVCs;
    /// `None` if it has no such changes.
    fn without_forbidden_fields(&self, now: &Object, next: &Object) -> Option<Correction> {
        let key = now.key();
        // Jobs and hooks are replaced, not updated.
        let is_hook = key.is::<Pod>() && kinds::order(next).hook.is_some();
        let live = self.view.object(key).filter(|_| !key.is::<Job>() && !is_hook)?;
        let is_allowed = |object: &Object| {
            let scaled_away = |set| stateful_set::claims_scaled_away(self.view, live, set);
            self.view.kinds().adopt(live, object).is_ok()
                && object.view::<StatefulSet>().is_none_or(|set| scaled_away(set).is_empty())
        };
        if is_allowed(next) {
            return None;
        }
        let (mut value, mut kept) = (now.value(), Vec::new());
        for part in Delta::between(&value, &next.value()).parts() {
            let changed = part.apply(Some(&value)).unwrap_or_default();
            if Object::from_value(&changed).is_ok_and(|object| is_allowed(&object)) {
                value = changed;
            } else {
                kept.extend(part.fields());
            }
        }
        let reason = format!(
            "{key} keeps {}: reverting the change is not allowed or would delete a PVC",
            kept.join(", ")
        );
        (!kept.is_empty()).then_some(Correction { value: Some(value), reason })
    }
}
