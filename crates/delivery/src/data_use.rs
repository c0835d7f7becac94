//! Which workloads have data, and whether a new version of one may have changed it.

use std::collections::BTreeSet;

use controller_core::{condition::WAITING, pods, stateful_set};
use k8s_openapi::api::{
    apps::v1::StatefulSet,
    core::v1::{Container, ContainerStatus, PersistentVolumeClaim, Pod, PodSpec, Volume},
};
use kinds::{CommitPurpose, CommitRollout};
use model::{CommitId, CommitName, Object, Timestamp};
use state::View;

use crate::{health, template};

/// Maximum number of workloads in each list of a rollout. If a list is full, all workloads count as
/// listed.
const WORKLOADS_MAX: usize = 1000;

/// Most workloads have no data, and a search for these fields is far cheaper than decoding them.
const VOLUME_FIELDS: [&str; 4] =
    ["\"persistentVolumeClaim\"", "\"volumeClaimTemplates\"", "\"hostPath\"", "\"nfs\""];

/// The PVCs, host paths and NFS exports that the pods of an object can write to.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct DataVolumes {
    volumes: Vec<Volume>,
    claim_templates: Vec<PersistentVolumeClaim>,
    /// The name, the path in the container and the subpath of each mount.
    mounts: BTreeSet<(String, String, Option<String>)>,
}

impl DataVolumes {
    pub(crate) fn of(object: &Object) -> Self {
        let text = String::from_utf8_lossy(object.bytes());
        let may_have_some = VOLUME_FIELDS.iter().any(|field| text.contains(field));
        let spec = may_have_some.then(|| template::pod_spec(object)).flatten();
        let Some(spec) = spec else { return Self::default() };
        let volumes = spec.volumes.iter().flatten();
        let volumes = volumes.filter(|one| is_persistent(one) && is_writable(&spec, &one.name));
        let templates = object.view::<StatefulSet>().into_iter().flat_map(stateful_set::templates);
        let templates = templates.filter(|claim| is_writable(&spec, name_of(claim)));
        let names: BTreeSet<&str> =
            volumes.clone().map(|one| one.name.as_str()).chain(templates.map(name_of)).collect();
        let mounts =
            containers(&spec).flat_map(|container| container.volume_mounts.iter().flatten());
        let mounts = mounts.filter(|mount| names.contains(mount.name.as_str())).map(|mount| {
            let below = mount.sub_path.clone().or_else(|| mount.sub_path_expr.clone());
            (mount.name.clone(), mount.mount_path.clone(), below)
        });
        let templates = object.view::<StatefulSet>().into_iter().flat_map(stateful_set::templates);
        Self {
            mounts: mounts.collect(),
            claim_templates: templates
                .filter(|c| names.contains(name_of(c)))
                .map(without_size)
                .collect(),
            volumes: volumes.cloned().collect(),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.volumes.is_empty() && self.claim_templates.is_empty()
    }
}

/// Whether the pods of an object can write to a PVC, a host path or an NFS export.
pub(crate) fn has_data(object: &Object) -> bool {
    !DataVolumes::of(object).is_empty()
}

/// A PVC that grows is the same volume.
fn without_size(claim: &PersistentVolumeClaim) -> PersistentVolumeClaim {
    let mut claim = claim.clone();
    claim.spec.get_or_insert_default().resources = None;
    claim
}

fn name_of(claim: &PersistentVolumeClaim) -> &str {
    claim.metadata.name.as_deref().unwrap_or_default()
}

fn containers(spec: &PodSpec) -> impl Iterator<Item = &Container> {
    spec.init_containers.iter().flatten().chain(&spec.containers)
}

fn is_persistent(volume: &Volume) -> bool {
    volume.persistent_volume_claim.as_ref().is_some_and(|claim| claim.read_only != Some(true))
        || volume.nfs.as_ref().is_some_and(|nfs| nfs.read_only != Some(true))
        || volume.host_path.is_some()
}

/// A volume is writable unless it is only mounted, and only with `readOnly`.
fn is_writable(spec: &PodSpec, name: &str) -> bool {
    let mounts = containers(spec).flat_map(|container| container.volume_mounts.iter().flatten());
    let mut mounts = mounts.filter(|mount| mount.name == name).peekable();
    let mut devices = containers(spec).flat_map(|one| one.volume_devices.iter().flatten());
    mounts.peek().is_none()
        || mounts.any(|mount| mount.read_only != Some(true))
        || devices.any(|device| device.name == name)
}

/// The images of an object's containers.
pub(crate) fn images(object: &Object) -> BTreeSet<String> {
    let spec = template::pod_spec(object).unwrap_or_default();
    containers(&spec).filter_map(|container| container.image.clone()).collect()
}

/// What the pods of a workload have done during its rollout.
#[derive(Debug, Default)]
pub(crate) struct DataUse {
    /// Whether a pod of the new version has been ready.
    pub(crate) was_ready: bool,
    /// The images with which containers have started.
    pub(crate) images: BTreeSet<String>,
}

impl DataUse {
    /// What the existing pods of a workload show.
    fn now(view: &View, workload: &Object) -> Self {
        // Until its controller has started the rollout, the pods are those of the version before.
        let has_started = health::has_pods(workload, i64::MAX) != Some(false)
            && ::health::shortfall(view, workload).is_none_or(|missing| missing.reason != WAITING);
        let newest = if has_started { health::version(view, workload) } else { Vec::new() };
        let origin = view.origin(workload.key());
        let first =
            origin.and_then(|origin| view.commit_of(&origin.source, origin.rollouts.first()?));
        // Creation timestamps only have one-second resolution.
        let since = first.and_then(|commit| commit.status.timings.admitted_at).map(|at| at / 1000);
        let is_recent = |pod: &&Object| {
            let created = pod.meta().creation_timestamp.as_ref().map(Timestamp::from);
            since.zip(created).is_some_and(|(since, created)| created.0 / 1000 >= since)
        };
        let recent = health::newest_pods(view, workload).into_iter().filter(is_recent);
        let all = recent.chain(newest.iter().copied()).filter_map(Object::view::<Pod>);
        Self {
            images: all.flat_map(started_images).collect(),
            was_ready: newest.iter().filter_map(|pod| pod.view()).any(pods::is_ready),
        }
    }

    /// What the existing pods of a workload show, and what the rollouts of `commits` recorded.
    pub(crate) fn of(view: &View, source: &str, commits: &[CommitId], workload: &Object) -> Self {
        let (mut found, path) = (Self::now(view, workload), workload.key().to_path());
        let commits = commits.iter().filter_map(|id| view.commit_of(source, id));
        for rollout in commits.filter_map(|commit| commit.status.rollout.as_ref()) {
            found.was_ready |= rollout.upgraded.contains(&path)
                || rollout.upgraded.len().max(rollout.started_images.len()) >= WORKLOADS_MAX;
            found.images.extend(rollout.started_images.get(&path).into_iter().flatten().cloned());
        }
        found
    }
}

fn started_images(pod: &Pod) -> impl Iterator<Item = String> {
    let statuses = move || {
        let lists =
            pod.status.iter().flat_map(|s| [&s.init_container_statuses, &s.container_statuses]);
        lists.flatten().flatten()
    };
    let has_started = |status: &ContainerStatus| {
        let mut states = status.state.iter().chain(&status.last_state);
        states.any(|state| state.running.is_some() || state.terminated.is_some())
    };
    let all = pod.spec.iter().flat_map(containers);
    all.filter(move |one| statuses().any(|status| status.name == one.name && has_started(status)))
        .filter_map(|container| container.image.clone())
}

/// Whether a workload has data in volumes, or in the log of a replicated Service.
pub(crate) fn has_state(view: &View, workload: &Object) -> bool {
    has_data(workload) || crate::replicated::is_replicated(view, workload)
}

/// Records in the rollout of a commit what the pods of its workloads with data have done. The pods
/// may be gone when a rollback needs to know.
pub(crate) fn record(view: &View, name: &CommitName, rollout: &mut CommitRollout) {
    // The first commit of a source cannot be rolled back.
    if rollout.base.is_none() || rollout.purpose != CommitPurpose::Change {
        return;
    }
    let origins = kinds::workloads().into_iter().flat_map(|kind| view.origins_of(&kind));
    let own =
        origins.filter(|(_, o)| o.source == name.source && o.rollouts.last() == Some(&name.id));
    for workload in own.filter_map(|(key, _)| view.object(key)).filter(|one| has_state(view, one)) {
        let (DataUse { was_ready, images }, path) =
            (DataUse::now(view, workload), workload.key().to_path());
        if !images.is_empty() && rollout.started_images.len() < WORKLOADS_MAX {
            rollout.started_images.entry(path.clone()).or_default().extend(images);
        }
        if was_ready && rollout.upgraded.len() < WORKLOADS_MAX && !rollout.upgraded.contains(&path)
        {
            rollout.upgraded.push(path);
        }
    }
}
