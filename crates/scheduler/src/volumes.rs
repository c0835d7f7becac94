//! The nodes that can provide a pod's volumes.
//!
//! The rules are Kubernetes' (kubernetes.io/docs/concepts/storage/persistent-volumes): a pod runs
//! where the volume of its PVC is. A PVC that waits for its first consumer allows all nodes that
//! can get a volume. A PVC that only a single node can mount keeps its pods on one node.

use std::collections::BTreeMap;

use k8s_openapi::{
    api::{
        core::v1::{
            NodeSelector, NodeSelectorRequirement, NodeSelectorTerm, PersistentVolume,
            PersistentVolumeClaim, Pod, PodSpec,
        },
        storage::v1::StorageClass,
    },
    apimachinery::pkg::api::resource::Quantity as Text,
};
use model::{Key, LOCAL_DRIVER, NodeName, Object, Quantity, Selector};
use state::View;

pub use super::claim_data::{folders, volume_of};
use super::{claim_data, filter, node::NodeState};

/// The annotation of the default StorageClass, for PVCs without a class.
pub const DEFAULT_CLASS: &str = "storageclass.kubernetes.io/is-default-class";
/// The modes for access from several nodes.
const SHARED: [&str; 2] = ["ReadWriteMany", "ReadOnlyMany"];

/// A PVC that a pod mounts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PodClaim {
    /// The key of the PVC.
    pub key: Key,
    /// Whether the PVC is created and deleted with the pod (`ephemeral`).
    pub is_ephemeral: bool,
}

/// The PVCs that a pod mounts, in the order of its volumes.
pub fn claims<'a>(pod: &'a Key, spec: &'a PodSpec) -> impl Iterator<Item = PodClaim> + 'a {
    spec.volumes.iter().flatten().filter_map(|volume| {
        let (name, is_ephemeral) = match (&volume.persistent_volume_claim, &volume.ephemeral) {
            (Some(claim), _) => (claim.claim_name.clone(), false),
            (None, Some(_)) => (format!("{}-{}", pod.name, volume.name), true),
            (None, None) => return None,
        };
        let key = Key::of::<PersistentVolumeClaim>(&pod.namespace, &name);
        Some(PodClaim { key, is_ephemeral })
    })
}

/// The StorageClass of a PVC.
#[derive(Clone, Copy, Debug)]
pub enum ClaimClass<'a> {
    /// The PVC requests a manually created volume.
    None,
    /// The class of this name does not exist; an empty name stands for the default class.
    Missing(&'a str),
    /// The class exists.
    Found(&'a StorageClass),
}

impl<'a> ClaimClass<'a> {
    /// The StorageClass of a PVC; a PVC without a class gets the default one.
    pub fn of(view: &'a View, claim: &'a PersistentVolumeClaim) -> Self {
        let named = claim.spec.as_ref().and_then(|spec| spec.storage_class_name.as_deref());
        match named {
            Some("") => Self::None,
            Some(name) => view.get("", name).map_or(Self::Missing(name), Self::Found),
            None => default_class(view).map_or(Self::Missing(""), Self::Found),
        }
    }

    /// Whether the volume is chosen only after a pod that uses the PVC is scheduled.
    pub fn waits_for_consumer(self) -> bool {
        let mode = match self {
            Self::Found(class) => class.volume_binding_mode.as_deref(),
            Self::None | Self::Missing(_) => None,
        };
        mode == Some("WaitForFirstConsumer")
    }

    fn name(self) -> &'a str {
        match self {
            Self::None => "",
            Self::Missing(name) => name,
            Self::Found(class) => class.metadata.name.as_deref().unwrap_or_default(),
        }
    }
}

/// The default class: the newest of the classes with the annotation.
pub fn default_class(view: &View) -> Option<&StorageClass> {
    let is_default = |object: &Object| object.annotation(DEFAULT_CLASS) == Some("true");
    let classes = view.list::<StorageClass>(None).filter(|(object, _)| is_default(object));
    let newest = classes.max_by_key(|(object, _)| {
        (object.meta().creation_timestamp.clone(), std::cmp::Reverse(object.key().clone()))
    });
    newest.map(|(_, class)| class)
}

/// The unbound volumes that match a PVC, best first: a volume that is reserved for the PVC,
/// otherwise the smallest.
pub fn volumes_for<'a>(
    view: &'a View,
    key: &Key,
    claim: &PersistentVolumeClaim,
) -> Vec<(&'a Object, &'a PersistentVolume)> {
    let mut fitting: Vec<_> = view
        .list::<PersistentVolume>(None)
        .filter(|(object, _)| !object.is_terminating())
        .filter(|(object, volume)| fits(view, key, claim, object, volume))
        .collect();
    fitting.sort_by_key(|(object, volume)| {
        (!is_kept_for(volume, key, claim), capacity(volume), object.key().clone())
    });
    fitting
}

fn capacity(volume: &PersistentVolume) -> Quantity {
    let capacity = volume.spec.as_ref().and_then(|spec| spec.capacity.as_ref());
    capacity.and_then(|all| all.get("storage")).map(Quantity::of).unwrap_or_default()
}

/// The size that a PVC requests.
pub fn requested(claim: &PersistentVolumeClaim) -> Option<&Text> {
    claim.spec.as_ref()?.resources.as_ref()?.requests.as_ref()?.get("storage")
}

/// Whether a volume is reserved for this PVC.
pub fn is_kept_for(volume: &PersistentVolume, key: &Key, claim: &PersistentVolumeClaim) -> bool {
    let kept = volume.spec.as_ref().and_then(|spec| spec.claim_ref.as_ref());
    kept.is_some_and(|kept| {
        let uid = kept.uid.as_deref().unwrap_or_default();
        kept.name.as_deref() == Some(&*key.name)
            && kept.namespace.as_deref() == Some(&*key.namespace)
            && (uid.is_empty() || Some(uid) == claim.metadata.uid.as_deref())
    })
}

fn fits(
    view: &View,
    key: &Key,
    claim: &PersistentVolumeClaim,
    object: &Object,
    volume: &PersistentVolume,
) -> bool {
    let (Some(asks), Some(has)) = (&claim.spec, &volume.spec) else { return false };
    let named = asks.volume_name.as_deref().is_none_or(|name| name == &*object.key().name);
    // A directory volume grows with its PVC.
    let grows = has.claim_ref.is_some() && claim_data::directory_id(volume).is_some();
    let large = grows || requested(claim).map(Quantity::of).unwrap_or_default() <= capacity(volume);
    let mode = |mode: &Option<String>| mode.clone().unwrap_or_else(|| "Filesystem".to_owned());
    if !named || !large || mode(&asks.volume_mode) != mode(&has.volume_mode) {
        return false;
    }
    if has.claim_ref.is_some() {
        return is_kept_for(volume, key, claim);
    }
    let modes = has.access_modes.as_deref().unwrap_or_default();
    let selected = asks.selector.as_ref().is_none_or(|selector| {
        Selector::from_label_selector(selector)
            .is_ok_and(|s| s.matches(object.meta().labels.as_ref()))
    });
    selected
        && claim_data::data_source(claim).is_none()
        && asks.access_modes.iter().flatten().all(|mode| modes.contains(mode))
        && has.storage_class_name.as_deref().unwrap_or_default()
            == ClaimClass::of(view, claim).name()
}

/// Whether a node can use a volume.
pub fn reaches(volume: &PersistentVolume, node: &Object) -> bool {
    let labels = node.meta().labels.clone().unwrap_or_default();
    let allowed = affinity(volume);
    allowed.is_none_or(|allowed| filter::is_selected(allowed, &node.key().name, &labels))
}

fn affinity(volume: &PersistentVolume) -> Option<&NodeSelector> {
    volume.spec.as_ref()?.node_affinity.as_ref()?.required.as_ref()
}

/// Whether a class can create volumes on a node (`allowedTopologies`).
pub fn allows(class: &StorageClass, node: &Object) -> bool {
    let labels = node.meta().labels.clone().unwrap_or_default();
    topology(class).is_none_or(|allowed| filter::is_selected(&allowed, &node.key().name, &labels))
}

fn topology(class: &StorageClass) -> Option<NodeSelector> {
    let terms = class.allowed_topologies.as_ref().filter(|terms| !terms.is_empty())?;
    let requirement = |key: &String, values: &Vec<String>| NodeSelectorRequirement {
        key: key.clone(),
        operator: "In".to_owned(),
        values: Some(values.clone()),
    };
    let node_selector_terms = terms.iter().map(|term| {
        let labels = term.match_label_expressions.iter().flatten();
        let labels = labels.map(|label| requirement(&label.key, &label.values)).collect();
        NodeSelectorTerm { match_expressions: Some(labels), ..NodeSelectorTerm::default() }
    });
    Some(NodeSelector { node_selector_terms: node_selector_terms.collect() })
}

/// Selects one node.
pub fn only(node: &str) -> NodeSelector {
    let name = NodeSelectorRequirement {
        key: "metadata.name".to_owned(),
        operator: "In".to_owned(),
        values: Some(vec![node.to_owned()]),
    };
    let term = NodeSelectorTerm { match_fields: Some(vec![name]), ..NodeSelectorTerm::default() };
    NodeSelector { node_selector_terms: vec![term] }
}

/// A condition that a volume of a pod sets for its node.
#[derive(Clone, Debug)]
pub(super) struct VolumeNeed {
    /// At least one of these selectors must match the node.
    any_of: Vec<NodeSelector>,
    /// The reason why other nodes are excluded.
    why: String,
}

/// The reason why a node cannot give a pod its volumes.
pub(super) fn refusal(needs: &[VolumeNeed], node: &NodeState) -> Option<String> {
    let meets = |need: &VolumeNeed| {
        need.any_of
            .iter()
            .any(|one| filter::is_selected(one, node.name.as_str(), &node.facts.labels))
    };
    needs.iter().find(|need| !meets(need)).map(|need| need.why.clone())
}

/// The PVCs of a cluster and the nodes on which pods use them.
#[derive(Clone, Debug, Default)]
pub(super) struct ClaimUse {
    view: View,
    nodes: BTreeMap<Key, Vec<NodeName>>,
}

impl ClaimUse {
    /// Replaces the PVCs and volumes with the current ones.
    pub(super) fn follow(&mut self, view: &View) {
        self.view = view.clone();
    }

    /// Records that a pod that uses the PVC runs on a node.
    pub(super) fn add(&mut self, claim: &Key, node: &NodeName) {
        self.nodes.entry(claim.clone()).or_default().push(node.clone());
    }

    /// Reverses one call of [`add`](Self::add).
    pub(super) fn remove(&mut self, claim: &Key, node: &NodeName) {
        let Some(nodes) = self.nodes.get_mut(claim) else { return };
        if let Some(at) = nodes.iter().position(|one| one == node) {
            nodes.swap_remove(at);
        }
        if nodes.is_empty() {
            self.nodes.remove(claim);
        }
    }

    /// The conditions that the volumes of a pod set for its node; an error when no node can give
    /// the pod its volumes.
    pub(super) fn needs(&self, pod: &Object) -> Result<Vec<VolumeNeed>, String> {
        let spec = pod.view::<Pod>().and_then(|pod| pod.spec.as_ref());
        let mut needs = Vec::new();
        for claim in spec.into_iter().flat_map(|spec| claims(pod.key(), spec)) {
            needs.extend(self.needs_of(pod, &claim)?);
        }
        Ok(needs)
    }

    fn needs_of(&self, pod: &Object, claim: &PodClaim) -> Result<Vec<VolumeNeed>, String> {
        let name = &claim.key.name;
        let Some(object) = self.view.object(&claim.key) else {
            return Err(match claim.is_ephemeral {
                true => format!(
                    "waiting for ephemeral volume controller to create the persistentvolumeclaim \
                     {name:?}"
                ),
                false => format!("persistentvolumeclaim {name:?} not found"),
            });
        };
        if object.is_terminating() {
            return Err(format!("persistentvolumeclaim {name:?} is being deleted"));
        }
        if claim.is_ephemeral && object.controller_uid() != Some(pod.uid()) {
            return Err(format!(
                "PersistentVolumeClaim {name:?} was not created for pod {:?} (pod is not owner)",
                pod.key().name
            ));
        }
        let Some(typed) = object.view::<PersistentVolumeClaim>() else { return Ok(Vec::new()) };
        let modes = typed.spec.as_ref().and_then(|spec| spec.access_modes.as_deref());
        let modes = modes.unwrap_or_default();
        let users = self.nodes.get(&claim.key).map(Vec::as_slice).unwrap_or_default();
        if modes.iter().any(|mode| mode == "ReadWriteOncePod") && !users.is_empty() {
            return Err("node has pod using PersistentVolumeClaim with the same name and \
                        ReadWriteOncePod access mode"
                .to_owned());
        }
        let mut needs = match &typed.spec.as_ref().and_then(|spec| spec.volume_name.as_deref()) {
            Some(volume) => self.needs_of_volume(&claim.key, volume)?,
            None => self.needs_of_unbound(&claim.key, typed, users)?,
        };
        if !modes.iter().any(|mode| SHARED.contains(&mode.as_str())) {
            let why = format!("node(s) cannot mount PVC {name}, which is in use on another node");
            needs.extend(together(users, why));
        }
        Ok(needs)
    }

    fn needs_of_volume(&self, key: &Key, name: &str) -> Result<Vec<VolumeNeed>, String> {
        let claim = key.name.as_str();
        let Some(volume) = self.view.get::<PersistentVolume>("", name) else {
            return Err(format!(
                "persistentvolumeclaim {claim:?} bound to non-existent persistentvolume {name:?}"
            ));
        };
        if claim_data::claim_of(volume).is_some_and(|holder| holder != *key) {
            return Err(format!(
                "persistentvolumeclaim {claim:?} refers to persistentvolume {name:?}, which belongs to another claim"
            ));
        }
        let object = self.view.object(&Key::of::<PersistentVolume>("", name));
        if let Some(why) = object.and_then(|object| claim_data::missing(&self.view, object)) {
            return Err(format!("persistentvolumeclaim {claim:?} is lost: {why}"));
        }
        let why = "node(s) didn't match PersistentVolume's node affinity".to_owned();
        Ok(affinity(volume)
            .map(|only| VolumeNeed { any_of: vec![only.clone()], why })
            .into_iter()
            .collect())
    }

    fn needs_of_unbound(
        &self,
        key: &Key,
        claim: &PersistentVolumeClaim,
        users: &[NodeName],
    ) -> Result<Vec<VolumeNeed>, String> {
        const UNBOUND: &str = "pod has unbound immediate PersistentVolumeClaims";
        if let Some(question) = claim_data::undecided(&self.view, key) {
            return Err(question);
        }
        if let Some(volume) = claim_data::restored(&self.view, key) {
            return Err(format!(
                "persistentvolumeclaim {:?} is waiting for volume {volume}",
                key.name
            ));
        }
        let class = ClaimClass::of(&self.view, claim);
        if let ClaimClass::Missing(name) = class {
            return Err(match name {
                "" => format!("{UNBOUND} ({}: no default StorageClass)", key.name),
                name => format!("{UNBOUND} ({}: StorageClass {name:?} not found)", key.name),
            });
        }
        let ClaimClass::Found(found) = class else { return Err(UNBOUND.to_owned()) };
        if !class.waits_for_consumer() {
            return Err(UNBOUND.to_owned());
        }
        let ready = volumes_for(&self.view, key, claim);
        if let Some((reserved, _)) = ready.first().filter(|(_, one)| is_kept_for(one, key, claim)) {
            return self.needs_of_volume(key, &reserved.key().name);
        }
        if ready.iter().any(|(_, volume)| affinity(volume).is_none()) {
            return Ok(Vec::new());
        }
        let mut any_of: Vec<NodeSelector> =
            ready.iter().filter_map(|(_, volume)| affinity(volume).cloned()).collect();
        if found.provisioner != LOCAL_DRIVER {
            let why = "node(s) didn't find available persistent volumes to bind".to_owned();
            return Ok(vec![VolumeNeed { any_of, why }]);
        }
        let mut needs = Vec::new();
        let left: Vec<_> = folders(&self.view, key).map(|(node, _)| only(node.as_str())).collect();
        if !left.is_empty() {
            let why = format!("node(s) didn't have the data of PVC {}", key.name);
            needs.push(VolumeNeed { any_of: left, why });
        } else if let Some(why) = claim_data::unprovisionable(claim) {
            if any_of.is_empty() {
                return Err(format!("persistentvolumeclaim {:?} cannot be bound: {why}", key.name));
            }
            let why = "node(s) didn't find available persistent volumes to bind".to_owned();
            needs.push(VolumeNeed { any_of, why });
        } else if let Some(allowed) = topology(found) {
            any_of.push(allowed);
            let why = "node(s) didn't match the topologies of the StorageClass".to_owned();
            needs.push(VolumeNeed { any_of, why });
        }
        // The volume will be on the node of the first pod.
        let why =
            format!("node(s) cannot use PVC {}, which will be bound on another node", key.name);
        needs.extend(together(users, why));
        Ok(needs)
    }
}

fn together(users: &[NodeName], why: String) -> Option<VolumeNeed> {
    let any_of: Vec<NodeSelector> = users.iter().map(|node| only(node.as_str())).collect();
    (!any_of.is_empty()).then_some(VolumeNeed { any_of, why })
}
