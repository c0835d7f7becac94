//! Binds each PVC to a volume, or reports why it cannot be bound.

use std::collections::BTreeSet;

use controller_core::{Controller, Inputs, ReconcileResult, batch::Batch, pods};
use k8s_openapi::{
    api::{
        core::v1::{
            CSIPersistentVolumeSource, Node, NodeSelector, NodeSelectorRequirement,
            NodeSelectorTerm, ObjectReference, PersistentVolume, PersistentVolumeClaim,
            PersistentVolumeClaimCondition, PersistentVolumeClaimStatus, PersistentVolumeSpec, Pod,
            VolumeNodeAffinity,
        },
        storage::v1::StorageClass,
    },
    apimachinery::pkg::apis::meta::v1::ObjectMeta,
};
use kinds::{BIND_COMPLETED, BOUND_BY_CONTROLLER};
use model::{
    GroupKind, Key, LOCAL_DRIVER, Object, Quantity, SIZES_CONDITION, Timestamp, VOLUME_DELETED_BY,
    VOLUME_EPHEMERAL, VOLUME_NODE, fnv1a, fnv1a_from,
};
use scheduler::{
    claim_data,
    claim_data::claim_of,
    volumes::{
        ClaimClass, allows, claims, default_class, folders, is_kept_for, reaches, requested,
        volume_of, volumes_for,
    },
};
use state::{Change, NewEvent, View};

use super::{add_finalizer, annotate, drop_finalizer, volume};

const NAME: &str = "persistentvolume-controller";
/// The finalizer that protects a PVC while a pod uses it.
const PROTECTION: &str = "kubernetes.io/pvc-protection";
const YES: &str = "yes";
/// The condition of a PVC whose node does not enforce its size.
const SIZE_HELD: &str = "SizeHeld";

/// Binds PVCs to volumes.
pub(crate) const CONTROLLER: Controller = Controller { name: NAME, affected, all, reconcile };

fn all(view: &View) -> BTreeSet<Key> {
    let kind = GroupKind::of::<PersistentVolumeClaim>();
    view.of_kind(&kind, None).map(|o| o.key().clone()).collect()
}

fn affected(change: &Change, view: &View) -> BTreeSet<Key> {
    let versions = || [&change.old, &change.new].into_iter().flatten();
    if change.key.is::<PersistentVolumeClaim>() {
        return controller_core::still(&change.key, view);
    }
    if change.key.is::<Pod>() {
        let specs = versions().filter_map(|o| o.view::<Pod>()?.spec.as_ref());
        let named = specs.flat_map(|spec| claims(&change.key, spec));
        return named.flat_map(|claim| controller_core::still(&claim.key, view)).collect();
    }
    if change.key.is::<PersistentVolume>() {
        let spec = |o: &Object| o.view::<PersistentVolume>()?.spec.clone();
        let kept = versions().filter_map(|o| spec(o)?.claim_ref);
        let kept = kept.filter_map(|kept| {
            Some(Key::of::<PersistentVolumeClaim>(&kept.namespace?, &kept.name?))
        });
        let mut found: BTreeSet<Key> =
            kept.flat_map(|key| controller_core::still(&key, view)).collect();
        found.extend(waiting(view));
        return found;
    }
    let is_other_node =
        change.key.is::<Node>() && node_facts(&change.old) != node_facts(&change.new);
    let matters = is_other_node || change.key.is::<StorageClass>() || restores(change);
    let mut found = if matters { waiting(view) } else { BTreeSet::new() };
    if is_other_node {
        found.extend(lost_on(view, &change.key.name));
    }
    let why = |o: &Option<Object>| o.as_ref().and_then(|o| why_unlimited(o.view::<Node>()?));
    if let Some(node) = change.new.as_ref().filter(|_| why(&change.old) != why(&change.new)) {
        found.extend(claims_on(view, node));
    }
    found
}

/// The PVCs whose directory is on a node.
fn claims_on<'a>(view: &'a View, node: &'a Object) -> impl Iterator<Item = Key> + 'a {
    let volumes = view.list::<PersistentVolume>(None).map(|(_, volume)| volume);
    let here =
        volumes.filter(|volume| volume::is_directory_volume(volume) && reaches(volume, node));
    here.filter_map(claim_of).flat_map(|key| controller_core::still(&key, view))
}

/// The PVCs whose data is missing from a node.
fn lost_on<'a>(view: &'a View, node: &'a str) -> impl Iterator<Item = Key> + 'a {
    let lost = view.list::<PersistentVolume>(None).filter(move |(object, _)| {
        object.annotation(VOLUME_NODE) == Some(node) && claim_data::missing(view, object).is_some()
    });
    lost.filter_map(|(_, volume)| claim_of(volume))
        .flat_map(|key| controller_core::still(&key, view))
}

/// Whether a change is to a commit that restores the volumes of PVCs.
fn restores(change: &Change) -> bool {
    let versions = [&change.old, &change.new].into_iter().flatten();
    let mut commits = versions.filter_map(|object| object.view::<kinds::Commit>());
    commits.any(|commit| !commit.spec.restored_volumes.is_empty())
}

/// The reason why a node does not enforce PVC sizes; `None` when it does, or does not report it.
fn why_unlimited(node: &Node) -> Option<String> {
    let mut conditions = node.status.as_ref()?.conditions.iter().flatten();
    let found = conditions.find(|c| c.type_ == SIZES_CONDITION && c.status == "False")?;
    found.message.clone()
}

/// The properties of a node that affect PVCs: whether pods can start there, and its volume
/// directories.
fn node_facts(object: &Option<Object>) -> Option<(bool, Option<Vec<String>>)> {
    let object = object.as_ref()?;
    let node = object.view::<Node>()?;
    let folders = node.status.as_ref().and_then(|status| status.volumes_in_use.clone());
    Some((takes_pods(object, node), folders))
}

fn takes_pods(object: &Object, node: &Node) -> bool {
    let conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let ready = conditions.into_iter().any(|c| c.type_ == "Ready" && c.status == "True");
    let cordoned = node.spec.as_ref().is_some_and(|spec| spec.unschedulable == Some(true));
    ready && !cordoned && !object.is_terminating()
}

fn waiting(view: &View) -> BTreeSet<Key> {
    let claims = view.list::<PersistentVolumeClaim>(None);
    let waits = |claim: &PersistentVolumeClaim| phase(claim) != "Bound";
    claims.filter(|(_, claim)| waits(claim)).map(|(object, _)| object.key().clone()).collect()
}

fn phase(claim: &PersistentVolumeClaim) -> &str {
    claim.status.as_ref().and_then(|status| status.phase.as_deref()).unwrap_or("Pending")
}

fn reconcile(view: &View, key: &Key, inputs: &Inputs<'_>) -> ReconcileResult {
    let Some(object) = view.object(key) else { return ReconcileResult::default() };
    let Some(claim) = object.view::<PersistentVolumeClaim>() else {
        return ReconcileResult::default();
    };
    let mut batch = Batch::default();
    let mut next = claim.clone();
    if object.is_terminating() {
        if !is_used(view, key) && drop_finalizer(&mut next.metadata, PROTECTION) {
            batch.update(object, &next);
        }
        return batch.into_result(None);
    }
    let mut changed = add_finalizer(&mut next.metadata, PROTECTION);
    let spec = next.spec.get_or_insert_default();
    if spec.storage_class_name.is_none()
        && let Some(class) = default_class(view)
    {
        spec.storage_class_name.clone_from(&class.metadata.name);
        changed = true;
    }
    let mut status = next.status.clone().unwrap_or_default();
    match binding(view, object, &next) {
        Binding::Volume((volume_object, volume)) => {
            changed |=
                bind(view, object, volume_object, volume, &mut next, &mut status, &mut batch);
            note_size(view, volume, &mut status, inputs.now);
        }
        Binding::New(made) => {
            let name = made.metadata.name.clone().unwrap_or_default();
            batch.event(object, NAME, "ProvisioningSucceeded", provisioned(key, &name, &made));
            changed |= complete(&mut next, &name, &made, &mut status);
            note_size(view, &made, &mut status, inputs.now);
            batch.create(&*made);
            let mut deleted = claim_data::deleted(view).filter(|data| data.claim == *key);
            if let Some(data) = deleted.next().filter(|_| claim_data::restored(view, key).is_none())
            {
                let message = format!(
                    "the PVC starts empty; to get back the data deleted by commit {}, stop its pods and run \
                     `mainstay volume undelete {} --namespace {}`",
                    data.deleted_by.tip.short(),
                    key.name,
                    key.namespace
                );
                batch.warning(object, NAME, "DataInTrash", message);
            }
        }
        Binding::Lost(message) => {
            if status.phase.as_deref() != Some("Lost") {
                batch.warning(object, NAME, "ClaimLost", message);
            }
            status.phase = Some("Lost".to_owned());
        }
        Binding::Wait(wait) => {
            status.phase = Some("Pending".to_owned());
            record_event_once(view, object, &wait, &mut batch);
        }
    }
    if changed {
        batch.update(object, &next);
    }
    if claim.status.as_ref() != Some(&status) {
        batch.status(object, &status);
    }
    batch.into_result(None)
}

/// Whether a scheduled pod uses a PVC; terminated pods are ignored.
fn is_used(view: &View, key: &Key) -> bool {
    users(view, key).next().is_some()
}

/// The scheduled pods that use a PVC.
fn users<'a>(view: &'a View, key: &'a Key) -> impl Iterator<Item = &'a Pod> {
    let pods = view.list::<Pod>(Some(&key.namespace)).filter(|(_, pod)| !pods::is_over(pod));
    let uses = move |object: &Object, pod: &Pod| {
        let spec = pod.spec.as_ref().filter(|_| pods::node(pod).is_some());
        spec.is_some_and(|spec| claims(object.key(), spec).any(|claim| claim.key == *key))
    };
    pods.filter(move |(object, pod)| uses(object, pod)).map(|(_, pod)| pod)
}

/// The state of a PVC.
enum Binding<'a> {
    /// The PVC is bound to this volume, or is bound to it now.
    Volume((&'a Object, &'a PersistentVolume)),
    /// The PVC gets this new volume.
    New(Box<PersistentVolume>),
    /// The PVC's volume no longer exists.
    Lost(String),
    /// The PVC is not bound yet.
    Wait(Wait),
}

/// The reason why a PVC is not bound yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wait {
    /// The reason in one word, as in Kubernetes.
    pub reason: &'static str,
    /// The reason in one sentence.
    pub message: String,
    /// Whether user action is required.
    pub is_fault: bool,
}

impl Wait {
    fn fault(reason: &'static str, message: impl Into<String>) -> Self {
        Self { reason, message: message.into(), is_fault: true }
    }
}

/// The reason why a PVC is not bound, if user action is required; `None` for PVCs that are fine or
/// that no pod uses.
pub fn fault(view: &View, object: &Object) -> Option<String> {
    let claim = object.view::<PersistentVolumeClaim>()?;
    match binding(view, object, claim) {
        Binding::Lost(message) => Some(message),
        Binding::Wait(wait) => Some(wait).filter(|wait| wait.is_fault).map(|wait| wait.message),
        Binding::Volume(_) | Binding::New(_) => None,
    }
}

fn binding<'a>(view: &'a View, object: &'a Object, claim: &PersistentVolumeClaim) -> Binding<'a> {
    let named = claim.spec.as_ref().and_then(|spec| spec.volume_name.clone());
    let named = named.filter(|name| !name.is_empty());
    if named.is_none()
        && let Some(question) = claim_data::undecided(view, object.key())
    {
        return Binding::Wait(Wait::fault("ExistingData", question));
    }
    let Some(name) = named.or_else(|| claim_data::restored(view, object.key())) else {
        return unbound(view, object, claim);
    };
    let volume = view.object(&Key::of::<PersistentVolume>("", &name));
    match volume.and_then(|volume| Some((volume, volume.view::<PersistentVolume>()?))) {
        Some((volume, typed)) => with_volume(view, object, claim, volume, typed),
        None => without_volume(view, object, claim, &name),
    }
}

/// The state of a PVC that requests a specific, existing volume.
fn with_volume<'a>(
    view: &View,
    object: &Object,
    claim: &PersistentVolumeClaim,
    volume: &'a Object,
    typed: &'a PersistentVolume,
) -> Binding<'a> {
    let name = &volume.key().name;
    let is_free = typed.spec.as_ref().is_none_or(|spec| spec.claim_ref.is_none());
    if is_free || is_kept_for(typed, object.key(), claim) {
        return claim_data::missing(view, volume)
            .map_or(Binding::Volume((volume, typed)), Binding::Lost);
    }
    // An earlier PVC with this name has released the volume.
    if claim_of(typed).as_ref() == Some(object.key()) {
        if !volume.is_terminating() && !volume::goes_with_claim(typed) {
            return Binding::Volume((volume, typed));
        }
        let message = format!("waiting for the deletion of volume {name:?} to finish");
        return Binding::Wait(Wait { reason: "WaitForVolumeDeletion", message, is_fault: false });
    }
    if object.annotation(BIND_COMPLETED).is_some() {
        return Binding::Lost("Two claims are bound to the same volume".to_owned());
    }
    let text = format!("volume {name:?} already bound to a different claim.");
    Binding::Wait(Wait::fault("FailedBinding", text))
}

/// The state of a PVC that requests a specific volume that does not exist. The volume is recreated
/// when a node has its directory, even in the trash.
fn without_volume<'a>(
    view: &View,
    object: &Object,
    claim: &PersistentVolumeClaim,
    name: &str,
) -> Binding<'a> {
    let left = folders(view, object.key()).filter_map(|(node, folder)| {
        Some((view.object(&Key::of::<Node>("", node.as_str()))?, folder))
    });
    let trashed = claim_data::trash(view).map(|(node, trashed)| (node, trashed.folder));
    let mut all = left.chain(trashed.filter(|(_, folder)| folder.is_of(object.key())));
    if let Some((node, folder)) = all.find(|(_, folder)| volume_of(&folder.id).name == name) {
        return Binding::New(Box::new(directory_on(view, object, claim, node, Some(folder.id))));
    }
    if object.annotation(BIND_COMPLETED).is_some() {
        return Binding::Lost(format!(
            "Bound claim has lost its PersistentVolume {name:?}, and no node has reported its data"
        ));
    }
    Binding::Wait(Wait::fault("FailedBinding", format!("volume {name:?} not found")))
}

fn unbound<'a>(view: &'a View, object: &'a Object, claim: &PersistentVolumeClaim) -> Binding<'a> {
    let key = object.key();
    let class = ClaimClass::of(view, claim);
    let volumes = volumes_for(view, key, claim);
    if let Some(reserved) = volumes.first().filter(|(_, volume)| is_kept_for(volume, key, claim)) {
        return Binding::Volume(*reserved);
    }
    let is_local = matches!(class, ClaimClass::Found(class) if class.provisioner == LOCAL_DRIVER);
    let obstacle = claim_data::unprovisionable(claim).filter(|_| is_local);
    if let Some(why) = &obstacle
        && volumes.is_empty()
        && folders(view, key).next().is_none()
    {
        return Binding::Wait(Wait::fault("ProvisioningFailed", why));
    }
    // The volume must be usable on the node of the first pod that uses the claim.
    let node = users(view, key).find_map(|pod| view.object(&Key::of::<Node>("", pods::node(pod)?)));
    if class.waits_for_consumer() && node.is_none() {
        let message = "waiting for first consumer to be created before binding".to_owned();
        let reason = "WaitForFirstConsumer";
        return Binding::Wait(Wait { reason, message, is_fault: false });
    }
    let near =
        |(_, volume): &&(&Object, &PersistentVolume)| node.is_none_or(|node| reaches(volume, node));
    if let Some(found) = volumes.iter().find(near) {
        return Binding::Volume(*found);
    }
    let found = match class {
        ClaimClass::Found(class) => class,
        ClaimClass::None => return Binding::Wait(Wait::fault("FailedBinding", NO_CLASS)),
        ClaimClass::Missing("") => {
            let text = "no persistent volumes available for this claim and no storage class is set";
            return Binding::Wait(Wait::fault("FailedBinding", text));
        }
        ClaimClass::Missing(name) => {
            let all = view.list::<StorageClass>(None).map(|(object, _)| object.key().name.as_str());
            let all = all.collect::<Vec<_>>().join(", ");
            let text = format!(
                "storageclass.storage.k8s.io {name:?} not found; available: {all}. Specify one of them, omit the \
                 class, or add a StorageClass {name:?} with provisioner: {LOCAL_DRIVER}"
            );
            return Binding::Wait(Wait::fault("ProvisioningFailed", text));
        }
    };
    if found.provisioner != LOCAL_DRIVER {
        let text = match found.provisioner.as_str() {
            "kubernetes.io/no-provisioner" => "no persistent volume matches this claim".to_owned(),
            other => format!(
                "Waiting for a volume to be created either by the external provisioner '{other}' \
                 or manually by the system administrator. If volume creation is delayed, please \
                 verify that the provisioner is running and correctly registered."
            ),
        };
        return Binding::Wait(Wait::fault("ExternalProvisioning", text));
    }
    let Some(node) = node.or_else(|| any_node(view, object, found)) else {
        let text = "no node allowed by the StorageClass can currently host the volume";
        return Binding::Wait(Wait::fault("ProvisioningFailed", text));
    };
    let left = folders(view, key).find(|(on, _)| on.as_str() == &*node.key().name);
    match (left.map(|(_, folder)| folder.id), obstacle) {
        (None, Some(why)) => Binding::Wait(Wait::fault("ProvisioningFailed", why)),
        (left, _) => Binding::New(Box::new(directory_on(view, object, claim, node, left))),
    }
}

const NO_CLASS: &str = "no persistent volumes available for this claim and no storage class is set";

/// A node for a volume that no pod is waiting for: the node that already has the PVC's data,
/// otherwise any node, but always the same one for the same PVC.
fn any_node<'a>(view: &'a View, claim: &Object, class: &StorageClass) -> Option<&'a Object> {
    if let Some((node, _)) = folders(view, claim.key()).next() {
        return view.object(&Key::of::<Node>("", node.as_str()));
    }
    let draw = |o: &Object| fnv1a_from(fnv1a(claim.uid().as_bytes()), o.key().name.as_bytes());
    let nodes = view.agent_nodes().filter(|(object, node)| takes_pods(object, node));
    nodes.map(|(object, _)| object).filter(|o| allows(class, o)).max_by_key(|o| draw(o))
}

/// A volume on a node: the directory with the id `existing`, which has the PVC's data, or a new
/// one.
fn directory_on(
    view: &View,
    object: &Object,
    claim: &PersistentVolumeClaim,
    node: &Object,
    existing: Option<String>,
) -> PersistentVolume {
    let class = match ClaimClass::of(view, claim) {
        ClaimClass::Found(class) => Some(class),
        ClaimClass::None | ClaimClass::Missing(_) => None,
    };
    let policy = class.and_then(|class| class.reclaim_policy.clone());
    let id = existing.clone().unwrap_or_else(|| object.uid().to_owned());
    let spec = claim.spec.clone().unwrap_or_default();
    let size = requested(claim).cloned().unwrap_or_default();
    let mut metadata = ObjectMeta {
        name: Some(volume_of(&id).name.to_string()),
        finalizers: Some([volume::PROTECTION, volume::FOLDER].map(str::to_owned).to_vec()),
        ..ObjectMeta::default()
    };
    annotate(&mut metadata, "pv.kubernetes.io/provisioned-by", LOCAL_DRIVER);
    if existing.is_some() {
        annotate(&mut metadata, VOLUME_NODE, &node.key().name);
    }
    if object.controller().is_some_and(|owner| owner.kind.is::<Pod>()) {
        annotate(&mut metadata, VOLUME_EPHEMERAL, YES);
    }
    PersistentVolume {
        metadata,
        spec: Some(PersistentVolumeSpec {
            capacity: Some([("storage".to_owned(), size)].into()),
            access_modes: spec.access_modes,
            claim_ref: Some(reference(object)),
            csi: Some(CSIPersistentVolumeSource {
                driver: LOCAL_DRIVER.to_owned(),
                volume_handle: id,
                ..CSIPersistentVolumeSource::default()
            }),
            mount_options: class.and_then(|class| class.mount_options.clone()),
            node_affinity: Some(VolumeNodeAffinity { required: Some(host(node)) }),
            persistent_volume_reclaim_policy: policy.or_else(|| Some("Retain".to_owned())),
            storage_class_name: class.and_then(|class| class.metadata.name.clone()),
            volume_mode: spec.volume_mode,
            ..PersistentVolumeSpec::default()
        }),
        status: None,
    }
}

/// Selects a node by its host name label, which tools show, or else by its name.
fn host(node: &Object) -> NodeSelector {
    const HOSTNAME: &str = "kubernetes.io/hostname";
    let label = node.meta().labels.as_ref().and_then(|labels| labels.get(HOSTNAME));
    let Some(value) = label else { return scheduler::volumes::only(&node.key().name) };
    let requirement = NodeSelectorRequirement {
        key: HOSTNAME.to_owned(),
        operator: "In".to_owned(),
        values: Some(vec![value.clone()]),
    };
    let term = NodeSelectorTerm {
        match_expressions: Some(vec![requirement]),
        ..NodeSelectorTerm::default()
    };
    NodeSelector { node_selector_terms: vec![term] }
}

fn provisioned(claim: &Key, name: &str, made: &PersistentVolume) -> String {
    let id = made.spec.as_ref().and_then(|spec| spec.csi.as_ref()).map(|csi| &csi.volume_handle);
    let is_new = made.spec.as_ref().and_then(|spec| spec.claim_ref.as_ref()?.uid.as_ref()) == id;
    match is_new {
        true => format!("Successfully provisioned volume {name}"),
        false => format!("Recovered the existing data of {claim} as volume {name}"),
    }
}

fn reference(claim: &Object) -> ObjectReference {
    ObjectReference {
        api_version: Some("v1".to_owned()),
        kind: Some("PersistentVolumeClaim".to_owned()),
        namespace: Some(claim.key().namespace.to_string()),
        name: Some(claim.key().name.to_string()),
        uid: Some(claim.uid().to_owned()),
        ..ObjectReference::default()
    }
}

/// Binds a volume and its PVC to each other, and expands the volume when the PVC requests more.
/// Returns whether the PVC changed.
fn bind(
    view: &View,
    object: &Object,
    volume_object: &Object,
    volume: &PersistentVolume,
    next: &mut PersistentVolumeClaim,
    status: &mut PersistentVolumeClaimStatus,
    batch: &mut Batch,
) -> bool {
    let mut after = volume.clone();
    let spec = after.spec.get_or_insert_default();
    let uid = spec.claim_ref.as_ref().and_then(|kept| kept.uid.as_deref()).unwrap_or_default();
    if uid != object.uid() {
        if let Some(annotations) = &mut after.metadata.annotations {
            annotations.remove(VOLUME_DELETED_BY);
        }
        if spec.claim_ref.is_none() {
            annotate(&mut after.metadata, BOUND_BY_CONTROLLER, YES);
        }
        spec.claim_ref = Some(reference(object));
    }
    let size = requested(next).cloned().unwrap_or_default();
    let has = spec.capacity.as_ref().and_then(|all| all.get("storage")).cloned();
    if volume::is_directory_volume(volume)
        && Quantity::of(&size) > has.as_ref().map(Quantity::of).unwrap_or_default()
    {
        match expands(view, next) {
            true => spec.capacity = Some([("storage".to_owned(), size)].into()),
            false => {
                let message = "the StorageClass does not allow volume expansion (allowVolumeExpansion); the volume was not \
                     resized";
                let wait = Wait::fault("VolumeResizeFailed", message);
                record_event_once(view, object, &wait, batch);
            }
        }
    }
    if after != *volume {
        batch.update(volume_object, &after);
    }
    complete(next, &volume_object.key().name, &after, status)
}

fn expands(view: &View, claim: &PersistentVolumeClaim) -> bool {
    match ClaimClass::of(view, claim) {
        ClaimClass::Found(class) => class.allow_volume_expansion == Some(true),
        ClaimClass::None | ClaimClass::Missing(_) => false,
    }
}

/// Updates a bound PVC. Returns whether more than the status changed.
fn complete(
    next: &mut PersistentVolumeClaim,
    name: &str,
    volume: &PersistentVolume,
    status: &mut PersistentVolumeClaimStatus,
) -> bool {
    let before = (next.metadata.clone(), next.spec.clone());
    let spec = next.spec.get_or_insert_default();
    if spec.volume_name.as_deref() != Some(name) {
        spec.volume_name = Some(name.to_owned());
        annotate(&mut next.metadata, BOUND_BY_CONTROLLER, YES);
    }
    annotate(&mut next.metadata, BIND_COMPLETED, YES);
    let of = volume.spec.clone().unwrap_or_default();
    if status.phase.as_deref() != Some("Bound") {
        status.current_volume_attributes_class_name = of.volume_attributes_class_name;
    }
    *status = PersistentVolumeClaimStatus {
        phase: Some("Bound".to_owned()),
        access_modes: of.access_modes,
        capacity: of.capacity,
        ..status.clone()
    };
    before != (next.metadata.clone(), next.spec.clone())
}

/// Adds a condition to a PVC whose node does not enforce its size, and removes it from others.
fn note_size(
    view: &View,
    volume: &PersistentVolume,
    status: &mut PersistentVolumeClaimStatus,
    now: Timestamp,
) {
    let nodes = view.list::<Node>(None).filter(|_| volume::is_directory_volume(volume));
    let why = nodes.filter(|(object, _)| reaches(volume, object)).find_map(|(object, node)| {
        let why = why_unlimited(node)?;
        Some(format!("node {} does not enforce the size of this PVC: {why}", object.key().name))
    });
    let mut conditions = status.conditions.take().unwrap_or_default();
    let before = conditions.iter().position(|c| c.type_ == SIZE_HELD);
    let before = before.map(|at| conditions.remove(at));
    if let Some(why) = why {
        let since = before.and_then(|condition| condition.last_transition_time);
        conditions.push(PersistentVolumeClaimCondition {
            type_: SIZE_HELD.to_owned(),
            status: "False".to_owned(),
            reason: Some("NoProjectQuotas".to_owned()),
            message: Some(why),
            last_transition_time: Some(since.unwrap_or_else(|| now.to_time())),
            last_probe_time: None,
        });
    }
    status.conditions = Some(conditions).filter(|all| !all.is_empty());
}

/// Records an event with the reason, unless the same event is still stored.
fn record_event_once(view: &View, object: &Object, wait: &Wait, batch: &mut Batch) {
    let event = NewEvent {
        regarding: object.key().clone(),
        uid: object.uid().to_owned(),
        warning: wait.is_fault && wait.reason != "ExternalProvisioning",
        reason: wait.reason.to_owned(),
        message: wait.message.clone(),
        source: NAME.to_owned(),
    };
    if view.last_recorded(&event).is_none() {
        batch.record_event(event);
    }
}
