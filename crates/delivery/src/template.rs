//! The pod template of a workload, and the objects that it refers to.

use std::collections::BTreeSet;

use controller_core::references::used_by;
use k8s_openapi::api::{
    batch::v1::{CronJob, Job},
    core::v1::{PersistentVolumeClaim, Pod, PodSpec, ServiceAccount},
};
use model::{Key, Labels, Object};
use render::Manifests;

/// Whether an object is a Job, or a pod that is not restarted after it succeeds.
pub(crate) fn runs_to_completion(object: &Object) -> bool {
    let policy = object.view::<Pod>().and_then(|pod| pod.spec.as_ref()?.restart_policy.as_deref());
    object.key().is::<Job>() || policy.is_some_and(|policy| policy != "Always")
}

/// The fields of a workload, besides its pod template, whose change starts or continues a rollout.
const ROLLOUT_FIELDS: [&str; 3] = ["/spec/paused", "/spec/suspend", "/spec/updateStrategy"];

/// The place of the spec of a Pod, or of the pods of a workload or CronJob; `None` for other kinds.
pub(crate) fn pod_spec_pointer(key: &Key) -> Option<&'static str> {
    match key {
        key if key.is::<Pod>() => Some("/spec"),
        key if key.is::<CronJob>() => Some("/spec/jobTemplate/spec/template/spec"),
        key => kinds::is_workload(key).then_some("/spec/template/spec"),
    }
}

/// The spec of a Pod, or of the pods of a workload or CronJob; `None` for other objects.
pub(crate) fn pod_spec(object: &Object) -> Option<PodSpec> {
    let pointer = pod_spec_pointer(object.key())?;
    serde_json::from_value(object.value().pointer_mut(pointer)?.take()).ok()
}

/// The labels of a Pod, or of the pods of a workload or CronJob.
pub(crate) fn pod_labels(object: &Object) -> Labels {
    let labels = || {
        let pod = pod_spec_pointer(object.key())?.strip_suffix("/spec")?;
        let labels = object.value().pointer_mut(&format!("{pod}/metadata/labels"))?.take();
        serde_json::from_value(labels).ok()
    };
    labels().unwrap_or_default()
}

/// The ConfigMaps and Secrets that the pods of an object refer to.
pub(crate) fn configuration(object: &Object) -> BTreeSet<Key> {
    pod_spec(object).map(|spec| used_by(&spec, &object.key().namespace)).unwrap_or_default()
}

/// All objects that the pods of an object need in order to start.
pub(crate) fn dependencies(object: &Object) -> BTreeSet<Key> {
    let Some(spec) = pod_spec(object) else { return BTreeSet::new() };
    let namespace = &object.key().namespace;
    let mut keys = used_by(&spec, namespace);
    keys.extend(claim_names(&spec).map(|name| Key::of::<PersistentVolumeClaim>(namespace, name)));
    let account = spec.service_account_name.as_deref();
    keys.extend(account.map(|name| Key::of::<ServiceAccount>(namespace, name)));
    keys
}

fn claim_names(spec: &PodSpec) -> impl Iterator<Item = &str> {
    let volumes = spec.volumes.iter().flatten();
    volumes.filter_map(|volume| Some(volume.persistent_volume_claim.as_ref()?.claim_name.as_str()))
}

/// Whether every container of `template` runs the same image and command in `pod`, which may have
/// further containers.
pub(crate) fn runs_same_program(template: &PodSpec, pod: &PodSpec) -> bool {
    let mut wanted = template.init_containers.iter().flatten().chain(&template.containers);
    wanted.all(|one| {
        let mut present = pod.init_containers.iter().flatten().chain(&pod.containers);
        present.any(|other| {
            (&one.image, &one.command, &one.args) == (&other.image, &other.command, &other.args)
        })
    })
}

/// Whether replacing the workload `live` by `new` starts a rollout.
pub(crate) fn starts_rollout(live: &Object, new: &Object) -> bool {
    let template: &[&str] = match live.key() {
        key if key.is::<Pod>() => &["/spec/containers", "/spec/initContainers"],
        // The cluster adds labels to the template of a Job.
        key if key.is::<Job>() => &["/spec/template/spec"],
        _ => &["/spec/template"],
    };
    let (live, new) = (live.value(), new.value());
    template.iter().chain(&ROLLOUT_FIELDS).any(|field| live.pointer(field) != new.pointer(field))
}

/// Whether two versions of a ConfigMap or Secret have different data.
pub(crate) fn changes_data(one: &Object, other: &Object) -> bool {
    let (one, other) = (one.value(), other.value());
    ["data", "binaryData"].iter().any(|field| one.get(field) != other.get(field))
}

/// Whether a workload has another pod template in `after` than in `before`, or a ConfigMap or
/// Secret other data. Labels and the number of replicas do not count.
pub(crate) fn changes_version(before: &Manifests, after: &Manifests, key: &Key) -> bool {
    match (before.object(key), after.object(key)) {
        (None, None) => false,
        (Some(old), Some(new)) if old.digest == new.digest => false,
        (Some(old), Some(new)) if kinds::is_workload(key) => {
            starts_rollout(&old.object, &new.object)
        }
        (Some(old), Some(new)) => changes_data(&old.object, &new.object),
        _ => true,
    }
}
