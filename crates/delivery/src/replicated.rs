//! Rejects a commit with which the pods of a replicated Service could not be replicas, or would
//! lose their state.

use std::collections::BTreeMap;

use k8s_openapi::api::{
    apps::v1::StatefulSet,
    core::v1::{Node, PersistentVolumeClaimVolumeSource, Pod, PodSpec, Service, Volume},
};
use kinds::replication::{APPROVAL_ADVICE, PREFIX, REPLICATED, Replication, selects};
use model::{GroupKind, Key, Labels, Object, Problem};
use render::Manifests;
use state::{DesiredObject, View};

use crate::template;

/// Whether a replicated Service selects the pods of a workload. Their state counts as data.
pub(crate) fn is_replicated(view: &View, workload: &Object) -> bool {
    let services = view.of_kind(&GroupKind::of::<Service>(), Some(&workload.key().namespace));
    services
        .filter(|service| is_replicated_service(service))
        .any(|service| covers(service, workload))
}

pub(crate) fn is_replicated_service(object: &Object) -> bool {
    object.key().is::<Service>() && object.annotation(REPLICATED) == Some("true")
}

fn covers(service: &Object, workload: &Object) -> bool {
    let labels = || -> Option<Labels> {
        let pod = template::pod_spec_pointer(workload.key())?.strip_suffix("/spec")?;
        serde_json::from_value(
            workload.value().pointer_mut(&format!("{pod}/metadata/labels"))?.take(),
        )
        .ok()
    };
    service.key().namespace == workload.key().namespace
        && service.view().is_some_and(|service| selects(service, labels().as_ref()))
}

/// The problems of the Services and workloads among `wanted`.
pub(crate) fn problems(
    view: &View,
    source: &str,
    manifests: &Manifests,
    wanted: &[DesiredObject],
) -> Vec<Problem> {
    let services = services_after(view, source, manifests, wanted);
    let mut problems = Vec::new();
    for desired in wanted.iter().filter(|_| !services.is_empty()) {
        let (object, origin) = (&desired.object, &desired.origin);
        let message = if is_replicated_service(object) {
            let workloads = kinds::workloads().into_iter().flat_map(|kind| manifests.of_kind(kind));
            let is_checked = |key: &Key| wanted.iter().any(|other| other.object.key() == key);
            let mut own =
                workloads.filter(|w| covers(object, &w.object) && !is_checked(w.object.key()));
            own.find_map(|found| unfit(&services, &found.object))
                .or_else(|| unapproved(view, object))
        } else {
            kinds::is_workload(object.key()).then(|| unfit(&services, object)).flatten()
        };
        let (file, line) = (origin.file.clone(), origin.line);
        problems.extend(message.map(|message| Problem {
            file,
            line,
            message,
            ..Problem::default()
        }));
    }
    problems
}

/// The replicated Services with the commit, in the namespaces where it changes what they concern.
fn services_after<'a>(
    view: &'a View,
    source: &str,
    manifests: &Manifests,
    wanted: &'a [DesiredObject],
) -> Vec<&'a Object> {
    let changed = || wanted.iter().map(|desired| &desired.object);
    let concerned = changed().filter(|o| kinds::is_workload(o.key()) || is_replicated_service(o));
    let namespaces =
        std::collections::BTreeSet::from_iter(concerned.map(|o| o.key().namespace.as_str()));
    let live =
        namespaces.into_iter().flat_map(|at| view.of_kind(&GroupKind::of::<Service>(), Some(at)));
    let stays =
        |o: &&Object| view.origin_in(source, o.key()).is_none() || manifests.contains(o.key());
    let live = live.filter(|o| is_replicated_service(o)).filter(stays);
    let all = BTreeMap::from_iter(
        live.chain(changed().filter(|o| o.key().is::<Service>())).map(|o| (o.key(), o)),
    );
    all.into_values().filter(|service| is_replicated_service(service)).collect()
}

fn unfit(services: &[&Object], workload: &Object) -> Option<String> {
    let mut own = services.iter().filter(|service| covers(service, workload));
    let (first, key) = (own.next()?, workload.key());
    if let Some(second) = own.next() {
        return Some(format!(
            "{} and {} both replicate {key}: keep the annotation on one",
            first.key(),
            second.key()
        ));
    }
    let service = first.view::<Service>()?;
    let why =
        Replication::of(service)?.check_pod(service, &pod_spec(workload)?, str::is_empty).err()?;
    Some(format!("{} cannot replicate {key}: {why}", first.key()))
}

/// The spec of a workload's pods. The PVCs from templates have no names yet.
fn pod_spec(workload: &Object) -> Option<PodSpec> {
    let mut spec = template::pod_spec(workload)?;
    let templates = workload
        .view::<StatefulSet>()
        .into_iter()
        .flat_map(controller_core::stateful_set::templates);
    spec.volumes.get_or_insert_default().extend(templates.map(|claim| Volume {
        name: claim.metadata.name.clone().unwrap_or_default(),
        persistent_volume_claim: Some(PersistentVolumeClaimVolumeSource::default()),
        ..Volume::default()
    }));
    Some(spec)
}

/// Why replication cannot begin for the pods that run already.
fn unapproved(view: &View, object: &Object) -> Option<String> {
    let (key, service) = (object.key(), object.view::<Service>()?);
    let settings = Replication::of(service).filter(|all| !all.discards_state)?;
    let is_new = !view.object(key).is_some_and(is_replicated_service);
    let (pod, _) = view.list::<Pod>(Some(&key.namespace)).filter(|_| is_new).find(|(_, pod)| {
        let status = pod.status.clone().unwrap_or_default();
        // A rebuilt cluster may have adopted the replicas before it has their Service.
        let is_replica = status
            .conditions
            .iter()
            .flatten()
            .any(|c| c.type_ == kinds::replication::POD_CONDITION);
        selects(service, pod.metadata.labels.as_ref())
            && status.phase.as_deref() == Some("Running")
            && !is_replica
    })?;
    if has_log(view, key) {
        return Some(format!(
            "{key} has a replication log, but its pods have been running without replication: {APPROVAL_ADVICE}, or discard \
             the log with `mainstay replication delete`"
        ));
    }
    settings.snapshot_path.is_none().then(|| format!(
        "{key} has running pods, such as {}, whose state the replicas would not have: set {PREFIX}snapshot-path to \
         copy it from one of them, or {APPROVAL_ADVICE}",
        pod.key().name
    ))
}

/// Whether a Node lists a log of the Service.
fn has_log(view: &View, service: &Key) -> bool {
    let entry = format!("{}/{}=", service.namespace, service.name);
    let conditions =
        view.list::<Node>(None).filter_map(|(_, node)| node.status.as_ref()?.conditions.as_ref());
    let own = conditions.flatten().filter(|one| one.type_ == kinds::replication::NODE_CONDITION);
    own.flat_map(|one| &one.message).any(|logs| logs.split(' ').any(|log| log.starts_with(&entry)))
}
