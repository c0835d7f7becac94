//! Every kind that is served: those that are built in and those that definitions add.

use std::sync::Arc;

use imbl::OrdMap;
use k8s_openapi::{
    api::admissionregistration::v1::{MutatingAdmissionPolicy, ValidatingAdmissionPolicy},
    apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition,
};
use model::{GroupKind, Key, Object, Timestamp};

use crate::{
    KindInfo, MutationRules, PolicyRules, ServedAs,
    apiextensions::{custom, custom::CustomKinds},
    lookup,
    networking::gateway,
    registry,
};

/// The kinds of a cluster. Cheap to clone. The default has the built-in kinds and those of the
/// Gateway API.
#[derive(Clone, Debug)]
pub struct Kinds {
    /// The kinds that definitions add; a built-in kind is never among them.
    custom: CustomKinds,
    /// The kind that each definition added.
    defined_kinds: OrdMap<Key, GroupKind>,
    /// The rules of each ValidatingAdmissionPolicy, read once.
    policies: OrdMap<Key, Arc<PolicyRules>>,
    /// The rules of each MutatingAdmissionPolicy, read once.
    mutations: OrdMap<Key, Arc<MutationRules>>,
}

impl Default for Kinds {
    fn default() -> Self {
        let custom = gateway::KINDS.clone();
        let (defined_kinds, policies, mutations) = Default::default();
        Self { custom, defined_kinds, policies, mutations }
    }
}

/// A kind, and the API version at which it was looked up; `None` for the version in which its
/// objects are stored.
pub type ServedKind<'a> = (&'a Arc<KindInfo>, Option<&'a ServedAs>);

impl Kinds {
    /// The entry of a kind; `None` when the kind is not served.
    pub fn lookup(&self, kind: &GroupKind) -> Option<&Arc<KindInfo>> {
        match lookup(kind) {
            Some(built_in) => Some(built_in),
            None => self.custom.get(kind),
        }
    }

    /// Every kind, built-in ones first.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<KindInfo>> {
        registry().iter().chain(self.custom.values())
    }

    /// The kinds that definitions add.
    pub fn custom(&self) -> impl Iterator<Item = &Arc<KindInfo>> {
        self.custom.values()
    }

    /// Whether both have the same kinds: a result that was computed with one is then valid for the
    /// other.
    pub fn is_same(&self, other: &Self) -> bool {
        self.custom.ptr_eq(&other.custom)
    }

    /// The kind that is served as `kind` at `api_version`.
    pub fn served(&self, api_version: &str, kind: &str) -> Option<ServedKind<'_>> {
        let group_kind = GroupKind::from_api_version(api_version, kind);
        let own = self.custom.get(&group_kind).and_then(|info| at(info, api_version));
        let built_in = || registry().iter().filter(|info| info.kind == kind);
        own.or_else(|| built_in().find_map(|info| at(info, api_version)))
    }

    /// The kind behind a path (`autoscaling/v1`, `horizontalpodautoscalers`).
    pub fn served_resource(&self, api_version: &str, plural: &str) -> Option<ServedKind<'_>> {
        self.iter().filter(|info| info.plural == plural).find_map(|info| at(info, api_version))
    }

    /// Whether the cluster has a policy that could reject a write.
    pub fn has_policies(&self) -> bool {
        !self.policies.is_empty()
    }

    /// The rules of a ValidatingAdmissionPolicy.
    pub fn policy(&self, key: &Key) -> Option<&PolicyRules> {
        self.policies.get(key).map(|rules| &**rules)
    }

    /// Whether the cluster has a policy that could change an object.
    pub fn has_mutations(&self) -> bool {
        !self.mutations.is_empty()
    }

    /// The rules of a MutatingAdmissionPolicy.
    pub fn mutation(&self, key: &Key) -> Option<&MutationRules> {
        self.mutations.get(key).map(|rules| &**rules)
    }

    /// Whether objects of this kind must be passed to [`define`](Self::define).
    pub fn is_definition(key: &Key) -> bool {
        key.is::<CustomResourceDefinition>()
            || key.is::<ValidatingAdmissionPolicy>()
            || key.is::<MutatingAdmissionPolicy>()
    }

    /// Stores a definition or a policy in place of its older version; a definition that is not
    /// established adds no kind.
    pub fn define(&mut self, definition: &Object) {
        self.forget(definition.key());
        if let Some(policy) = definition.view::<ValidatingAdmissionPolicy>() {
            let rules = Arc::new(PolicyRules::of(policy));
            self.policies.insert(definition.key().clone(), rules);
            return;
        }
        if let Some(policy) = definition.view::<MutatingAdmissionPolicy>() {
            let rules = Arc::new(MutationRules::of(policy));
            self.mutations.insert(definition.key().clone(), rules);
            return;
        }
        let Some(info) = custom::entry(definition) else { return };
        let kind = info.group_kind();
        let is_free = match self.custom.get(&kind) {
            Some(known) => gateway::KINDS.get(&kind).is_some_and(|own| Arc::ptr_eq(own, known)),
            None => lookup(&kind).is_none(),
        };
        if is_free {
            self.custom.insert(kind.clone(), Arc::new(info));
            self.defined_kinds.insert(definition.key().clone(), kind);
        }
    }

    /// Adds a definition that is about to be stored, in the form that State will give it once its
    /// names are accepted. `live` is the stored definition of the same name, `others` are all
    /// stored definitions.
    pub fn promise<'a>(
        &mut self,
        definition: &Object,
        live: Option<&Object>,
        others: impl Iterator<Item = &'a CustomResourceDefinition>,
    ) {
        let mut value = definition.value();
        // An unchanged definition keeps its kind: its rules are not read again.
        let is_same = |live: &Object| live.value().get("spec") == value.get("spec");
        let stays = live.is_some_and(|live| !live.is_terminating() && is_same(live));
        if stays && self.defined_kinds.contains_key(definition.key()) {
            return;
        }
        if let Some(status) = live.and_then(|live| live.value().get("status").cloned()) {
            value["status"] = status;
        }
        // The time at which the names were accepted does not change the kind.
        custom::accept_names(&mut value, others, Timestamp(0));
        if let Ok(promised) = Object::from_value(&value) {
            self.define(&promised);
        }
    }

    /// Removes the kind that a definition added, or the rules of a policy. A kind of the Gateway
    /// API then has the cluster's own definition again.
    pub fn forget(&mut self, definition: &Key) {
        if definition.is::<ValidatingAdmissionPolicy>() {
            self.policies.remove(definition);
        }
        if definition.is::<MutatingAdmissionPolicy>() {
            self.mutations.remove(definition);
        }
        if !definition.is::<CustomResourceDefinition>() {
            return;
        }
        if let Some(kind) = self.defined_kinds.remove(definition) {
            match gateway::KINDS.get(&kind) {
                Some(own) => self.custom.insert(kind, own.clone()),
                None => self.custom.remove(&kind),
            };
        }
    }
}

/// The kind, if it is served at `api_version`.
fn at<'a>(info: &'a Arc<KindInfo>, api_version: &str) -> Option<ServedKind<'a>> {
    if info.api_version == api_version {
        return info.is_served_as_stored().then_some((info, None));
    }
    let other = info.also.iter().find(|other| other.api_version == api_version)?;
    Some((info, Some(other)))
}
