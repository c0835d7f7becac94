//! The PVCs, volumes and StorageClasses as they would be after a commit. The real controllers bind
//! the PVCs here too, on a copy of State, so a forecast has their results and messages.

use std::collections::{BTreeMap, BTreeSet};

use controller_core::{Controller, Inputs, Pool, Timing, batch, survivors::Survivors};
use k8s_openapi::api::{
    core::v1::{PersistentVolume, PersistentVolumeClaim, Pod},
    storage::v1::StorageClass,
};
use model::{ClockSteps, Key, LOCAL_DRIVER, NodeName, Object, RequestId, Timestamp};
use scheduler::{
    volumes,
    volumes::{ClaimClass, folders, volumes_for},
};
use state::{Command, DesiredObject, Entry, Expect, Op, Part, State, View};

use crate::storage::{claim, class};

/// A copy of State in which PVCs are created and bound.
pub(super) struct TrialStorage {
    state: State,
    at: Timestamp,
    entries: u128,
}

impl TrialStorage {
    /// Adds the StorageClasses, volumes and PVCs of a commit to `view`, which excludes the objects
    /// that the commit deletes.
    pub(super) fn new(view: &View, wanted: &[DesiredObject], at: Timestamp) -> Self {
        let mut storage = Self { state: State::trial(view), at, entries: 0 };
        let objects = || wanted.iter().map(|desired| &desired.object);
        let is_storage = |key: &Key| {
            key.is::<StorageClass>()
                || key.is::<PersistentVolume>()
                || key.is::<PersistentVolumeClaim>()
        };
        objects().filter(|object| is_storage(object.key())).for_each(|object| storage.put(object));
        for key in (class::CONTROLLER.all)(view) {
            storage.run(&class::CONTROLLER, &key);
        }
        objects().for_each(|object| storage.bind(object.key()));
        storage
    }

    pub(super) fn view(&self) -> &View {
        self.state.view()
    }

    /// Creates or updates an object. An object that State rejects is skipped; `admit` reports why.
    pub(super) fn put(&mut self, object: &Object) {
        let kinds = self.view().kinds();
        let next = match self.view().object(object.key()) {
            Some(live) => kinds.adopt(live, object).ok(),
            None => Some(kinds.create(object)),
        };
        let put = |object| Op::Put { object, expect: Expect::Any, part: Part::Main };
        self.apply(next.map(|object| Command::Write(vec![put(object)])).into_iter().collect());
    }

    /// Binds the PVCs of a pod that are bound before the pod is scheduled.
    pub(super) fn prepare(&mut self, pod: &Object) {
        claims_of(pod).iter().for_each(|key| self.bind(key));
    }

    /// Binds the PVCs of a pod that get their volume on the pod's node, so that no later pod relies
    /// on the same volume.
    pub(super) fn assume(&mut self, pod: &Object, node: &NodeName) {
        let waits = claims_of(pod).iter().any(|key| self.unbound(key).is_some());
        let Some(mut placed) = pod.view::<Pod>().filter(|_| waits).cloned() else { return };
        placed.spec.get_or_insert_default().node_name = Some(node.to_string());
        self.put(&batch::object(&placed));
        self.prepare(pod);
    }

    /// The reason why a PVC of a pod cannot be bound, with a suggested fix.
    pub(super) fn obstacle(&self, pod: &Object) -> Option<String> {
        let named = |key: &Key| Some(format!("claim {}: {}", key.name, self.fault(key)?));
        claims_of(pod).iter().find_map(named)
    }

    /// The reason why a PVC cannot be bound, regardless of its pod's node.
    pub(super) fn fault(&self, key: &Key) -> Option<String> {
        let (view, typed) = (self.view(), self.unbound(key)?);
        let fault = || claim::fault(view, view.object(key)?);
        let ClaimClass::Found(class) = ClaimClass::of(view, typed) else { return fault() };
        if class.provisioner == LOCAL_DRIVER {
            // Without nodes, as in `vet`, nothing is known about the nodes that the class allows.
            return view.agent_nodes().next().and_then(|_| fault());
        }
        let text = || {
            let name = class.metadata.name.as_deref().unwrap_or_default();
            format!(
                "no PersistentVolume matches, and the cluster does not provision volumes for StorageClass \
                 {name:?} (provisioner {}). Add a PersistentVolume, or use a StorageClass with provisioner: \
                 {LOCAL_DRIVER}",
                class.provisioner
            )
        };
        volumes_for(view, key, typed).is_empty().then(text)
    }

    /// Whether an unbound PVC would get a new, empty volume.
    pub(super) fn starts_empty(&self, key: &Key) -> bool {
        let view = self.view();
        self.unbound(key).is_some_and(|claim| {
            let has_source = claim.spec.as_ref().is_some_and(|spec| spec.data_source.is_some());
            let has_data = folders(view, key).next().is_some();
            !has_source && !has_data && volumes_for(view, key, claim).is_empty()
        })
    }

    fn unbound(&self, key: &Key) -> Option<&PersistentVolumeClaim> {
        let claim = self.view().object(key)?.view::<PersistentVolumeClaim>()?;
        let phase = claim.status.as_ref().and_then(|status| status.phase.as_deref());
        (phase != Some("Bound")).then_some(claim)
    }

    /// Binds a PVC, if that is possible now. Does nothing for other objects.
    pub(super) fn bind(&mut self, key: &Key) {
        if self.unbound(key).is_some() {
            self.run(&claim::CONTROLLER, key);
        }
    }

    fn run(&mut self, controller: &Controller, key: &Key) {
        let inputs = Inputs {
            now: self.at,
            leads_since: self.at,
            steps: ClockSteps::NONE,
            last_contacts: &BTreeMap::new(),
            unheard: &BTreeSet::new(),
            timing: &Timing::default(),
            root_ca: "",
            servers: &[],
            survivors: &Survivors::default(),
            pool: &Pool::default(),
            witnesses: &controller_core::Witnesses::default(),
            free_bytes: u64::MAX,
        };
        let plan = (controller.reconcile)(self.view(), key, &inputs);
        self.apply(plan.commands);
    }

    fn apply(&mut self, commands: Vec<Command>) {
        self.entries += 1;
        self.state.apply(Entry::new(RequestId(self.entries), self.at, commands));
    }
}

/// The PVCs that a pod mounts.
fn claims_of(pod: &Object) -> Vec<Key> {
    let spec = pod.view::<Pod>().and_then(|pod| pod.spec.as_ref());
    let claims = spec.into_iter().flat_map(|spec| volumes::claims(pod.key(), spec));
    claims.map(|claim| claim.key).collect()
}
