//! Warnings about the PVCs and host ports of a commit that apply regardless of the cluster's nodes.

use controller_core::{
    batch,
    stateful_set::{claims_of, may_claim},
};
use delivery::commit_policy;
use k8s_openapi::api::{
    apps::v1::{DaemonSet, Deployment, StatefulSet},
    batch::v1::CronJob,
    core::v1::{PersistentVolumeClaim, Pod, PodSpec},
};
use model::{Key, Object, Problem, Timestamp};
use scheduler::shared_host_port;
use state::{DesiredObject, View};

use super::{
    forecast::{surge_advice, template_and_replicas},
    forecast_storage::TrialStorage,
};

/// All warnings for a commit whose objects are `wanted`, without considering nodes.
pub fn warnings(view: &View, wanted: &[DesiredObject], at: Timestamp) -> Vec<Problem> {
    let with_spec = |desired| Some((desired, pod_spec(view, desired)?));
    let workloads: Vec<(&DesiredObject, PodSpec)> = wanted.iter().filter_map(with_spec).collect();
    let mut warnings = unbound_claims(view, wanted, &[], at);
    for (desired, spec) in &workloads {
        warnings.extend(missing_claims(wanted, desired, spec));
        warnings.extend(blocked_update(desired, spec));
        warnings.extend(taken_port(&workloads, desired, spec));
    }
    warnings
}

/// A warning for each PVC and volume claim template of a commit that could not be bound.
pub fn unbound_claims(
    view: &View,
    wanted: &[DesiredObject],
    deletes: &[Key],
    at: Timestamp,
) -> Vec<Problem> {
    let future = commit_policy::future(view, &[], deletes, at);
    let mut storage = TrialStorage::new(&future, wanted, at);
    let mut warnings = Vec::new();
    for desired in wanted {
        for (field, claim) in claims(&desired.object) {
            let key = claim.key();
            if storage.view().object(key).is_none() {
                storage.put(&claim);
                storage.bind(key);
            }
            let text = storage.fault(key).map(|fault| format!("{key} cannot be bound: {fault}"));
            warnings.extend(text.map(|text| warning(desired, &field, text)));
        }
    }
    warnings
}

/// The PVC itself, or the PVCs of the first pod of a StatefulSet; each with its field.
fn claims(object: &Object) -> Vec<(String, Object)> {
    if object.key().is::<PersistentVolumeClaim>() {
        return vec![("spec".to_owned(), object.clone())];
    }
    let Some(set) = object.view::<StatefulSet>() else { return Vec::new() };
    let first = set.spec.ordinals.as_ref().and_then(|ordinals| ordinals.start).unwrap_or(0);
    let claims = claims_of(object, set, first).into_iter().enumerate();
    let with_field = |(at, mut claim): (usize, PersistentVolumeClaim)| {
        // A set that does not exist yet has no uid for a reference.
        claim.metadata.owner_references = None;
        (format!("spec.volumeClaimTemplates[{at}]"), batch::object(&claim))
    };
    claims.map(with_field).collect()
}

fn pod_spec(view: &View, desired: &DesiredObject) -> Option<PodSpec> {
    let object = &desired.object;
    if let Some(cron) = object.view::<CronJob>() {
        return cron.spec.job_template.spec.as_ref()?.template.spec.clone();
    }
    match object.view::<Pod>() {
        Some(pod) => pod.spec.clone(),
        None => template_and_replicas(view, object)?.0.spec,
    }
}

/// The PVCs that a workload mounts and that neither a manifest nor a StatefulSet creates.
fn missing_claims(
    wanted: &[DesiredObject],
    desired: &DesiredObject,
    spec: &PodSpec,
) -> Vec<Problem> {
    let namespace = &desired.object.key().namespace;
    let neighbours =
        || wanted.iter().map(|d| &d.object).filter(|o| o.key().namespace == *namespace);
    let exists = |name: &str| {
        neighbours().any(|object| {
            object.key().is::<PersistentVolumeClaim>() && object.key().name == name
                || object.view::<StatefulSet>().is_some_and(|set| may_claim(set, name))
        })
    };
    // A claim template replaces the volume of the same name.
    let set = desired.object.view::<StatefulSet>();
    let templates = || set.iter().flat_map(|set| set.spec.volume_claim_templates.iter().flatten());
    let volumes = spec.volumes.iter().flatten();
    let volumes =
        volumes.filter(|v| !templates().any(|t| t.metadata.name.as_ref() == Some(&v.name)));
    let names = volumes.filter_map(|v| Some(&v.persistent_volume_claim.as_ref()?.claim_name));
    let missing = |name: &String| {
        let text = format!(
            "{} mounts PVC {name}, which is not defined in these files; its pods will stay Pending until the PVC \
             exists",
            desired.object.key()
        );
        warning(desired, "", text)
    };
    names.filter(|name| !exists(name)).map(missing).collect()
}

/// A workload whose new pods need the host port that its old pods hold until the new ones are
/// ready.
fn blocked_update(desired: &DesiredObject, spec: &PodSpec) -> Option<Problem> {
    let (port, advice) = (shared_host_port(spec, spec)?, surge_advice(&desired.object)?);
    let key = desired.object.key();
    let (field, effect) = if key.is::<Deployment>() {
        ("spec.strategy", "needs a spare node")
    } else {
        ("spec.updateStrategy", "cannot start")
    };
    let text = format!("an update of {key} {effect} because of host port {port}: {advice}");
    Some(warning(desired, field, text))
}

/// A workload that wants a host port that a DaemonSet has on every node.
fn taken_port(
    workloads: &[(&DesiredObject, PodSpec)],
    desired: &DesiredObject,
    spec: &PodSpec,
) -> Option<Problem> {
    shared_host_port(spec, spec)?;
    let key = desired.object.key();
    let (holder, port) = workloads.iter().find_map(|(other, theirs)| {
        let holder = other.object.key();
        let is_everywhere = holder.is::<DaemonSet>()
            && theirs.node_selector.as_ref().is_none_or(|labels| labels.is_empty())
            && theirs.affinity.as_ref().is_none_or(|affinity| affinity.node_affinity.is_none());
        let port = (is_everywhere && holder != key).then(|| shared_host_port(spec, theirs))??;
        Some((holder, port))
    })?;
    let text = format!(
        "{key} requests host port {port}, which {holder} uses on every node; change one of the ports, or schedule \
         them on different nodes"
    );
    Some(warning(desired, "", text))
}

fn warning(desired: &DesiredObject, field: &str, message: String) -> Problem {
    let origin = &desired.origin;
    Problem {
        file: origin.file.clone(),
        line: origin.line,
        field: field.to_owned(),
        message,
        reason: None,
    }
}
