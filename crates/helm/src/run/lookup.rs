//! Decides what `lookup` in a template returns.

use std::collections::{BTreeMap, BTreeSet};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use k8s_openapi::api::core::v1::Secret;
use kinds::helm::{is_record, release_of};
use model::{Key, Object, Seal};
use render::helm::{Release, merge};
use serde_json::Value;
use sops::Keyring;
use state::View;

use super::CommitObjects;
use crate::values::Mask;

/// The cluster as a source sees it.
#[derive(Clone, Copy)]
pub struct Cluster<'a> {
    /// The state.
    pub view: &'a View,
    /// The source that has the records of the releases.
    pub source: &'a str,
    /// The source's keys.
    pub keyring: &'a Keyring,
    /// Whether the source may use a verb on a key; the name is empty for `list`.
    pub may: &'a (dyn Fn(&str, &Key) -> bool + Sync),
}

impl Cluster<'_> {
    /// A decrypted object, if the source may read it.
    pub(crate) fn read(&self, key: &Key) -> Option<Object> {
        let object = self.view.object(key).filter(|o| (self.may)("get", key) && !is_record(o))?;
        self.keyring.open(object).ok()
    }
}

/// The lookups of one run.
pub(crate) struct Lookups<'a> {
    pub(crate) cluster: Cluster<'a>,
    pub(crate) commit: CommitObjects<'a>,
    pub(crate) release: &'a Release,
    /// Replaces the values of Secrets that are not the release's own.
    pub(crate) mask: Option<Mask>,
    /// Without its own Secrets, a chart generates its values again, which shows what they are.
    pub(crate) hides_own_secrets: bool,
    pub(crate) observed: Observed,
}

/// What a run has asked for.
#[derive(Default)]
pub(crate) struct Observed {
    pub(crate) denied: BTreeSet<Key>,
    /// The other keys, each with its [digest](CommitObjects::digest).
    pub(crate) asked: BTreeMap<Key, u64>,
    /// The values that it got from the release's own Secrets.
    pub(crate) own_values: BTreeSet<String>,
    /// The values that it got from other Secrets.
    pub(crate) foreign_values: BTreeSet<String>,
}

impl Lookups<'_> {
    pub(super) fn get(&mut self, key: &Key, api_version: &str) -> Option<Value> {
        self.is_allowed("get", key).then_some(())?;
        let changed = self.changed(key, api_version).pop();
        changed
            .map(|(_, value)| value)
            .or_else(|| self.shown(self.cluster.view.object(key)?, api_version))
    }

    pub(super) fn list(&mut self, key: &Key, api_version: &str) -> Vec<Value> {
        if !self.is_allowed("list", key) {
            return Vec::new();
        }
        let Cluster { view, may, .. } = self.cluster;
        let stored =
            view.of_kind(&key.kind, Some(key.namespace.as_str()).filter(|n| !n.is_empty()));
        let mut all = BTreeMap::from_iter(
            stored
                .filter(|one| may("list", one.key()))
                .filter_map(|one| Some((one.key().clone(), self.shown(one, api_version)?))),
        );
        all.extend(self.changed(key, api_version));
        all.into_values().collect()
    }

    /// The objects that the commit adds or changes, as they will be.
    fn changed(&mut self, key: &Key, api_version: &str) -> Vec<(Key, Value)> {
        self.observed.asked.insert(key.clone(), self.commit.digest(key));
        let Cluster { view, may, .. } = self.cluster;
        let all = self.commit.changed(key).into_iter().map(|found| found.object);
        let shown = |object: Object| {
            // The cluster has set fields of a stored object, such as the address of a Service.
            let stored = view.object(object.key()).filter(|_| !is_confidential(&object));
            let mut value =
                stored.and_then(|stored| self.shown(stored, api_version)).unwrap_or_default();
            if let Some(fields) = value.as_object_mut() {
                fields.remove("data");
            }
            merge(&mut value, &self.shown(&object, api_version)?);
            Some((object.key().clone(), value))
        };
        all.filter(|object| may("create", object.key())).filter_map(shown).collect()
    }

    fn is_allowed(&mut self, verb: &str, key: &Key) -> bool {
        let is_allowed = (self.cluster.may)(verb, key);
        self.observed.denied.extend((!is_allowed).then(|| key.clone()));
        is_allowed
    }

    fn shown(&mut self, object: &Object, api_version: &str) -> Option<Value> {
        if is_confidential(object) {
            return self.confidential(object);
        }
        let info = self.cluster.view.kinds().lookup(&object.key().kind)?;
        Some(info.served_at(api_version, object.value()))
    }

    fn confidential(&mut self, object: &Object) -> Option<Value> {
        let is_own = self.is_own(object);
        if is_record(object) || is_own && self.hides_own_secrets {
            return None;
        }
        // What gets placeholders is not decrypted, since its commit may not be verified.
        let is_masked = self.mask.is_some() && !is_own;
        let mut value = if is_masked {
            object.value()
        } else {
            self.cluster.keyring.open(object).ok()?.value()
        };
        if let Some(Value::Object(annotations)) = value.pointer_mut("/metadata/annotations") {
            annotations.remove("kubectl.kubernetes.io/last-applied-configuration");
        }
        let seen =
            if is_own { &mut self.observed.own_values } else { &mut self.observed.foreign_values };
        for field in ["data", "binaryData"] {
            let is_encoded = object.key().is::<Secret>() || field == "binaryData";
            for (name, entry) in
                value.get_mut(field).and_then(Value::as_object_mut).into_iter().flatten()
            {
                if let Some(text) = self.mask.filter(|_| !is_own).map(|mask| mask.text(name, 16)) {
                    *entry = if is_encoded { STANDARD.encode(text) } else { text }.into();
                }
                let text = entry.as_str().unwrap_or_default();
                let decoded = STANDARD.decode(text).ok().filter(|_| is_encoded);
                seen.insert(
                    decoded.and_then(|d| String::from_utf8(d).ok()).unwrap_or(text.to_owned()),
                );
            }
        }
        Some(value)
    }

    fn is_own(&self, object: &Object) -> bool {
        let by_helm = |name, wanted: &str| object.annotation(name) == Some(wanted);
        release_of(object) == Some(&self.release.id)
            || by_helm("meta.helm.sh/release-name", &self.release.name)
                && by_helm("meta.helm.sh/release-namespace", &self.release.namespace)
    }
}

fn is_confidential(object: &Object) -> bool {
    object.key().is::<Secret>() || object.annotation(Seal::NAME).is_some()
}
