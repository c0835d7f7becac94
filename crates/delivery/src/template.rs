//! The pod template of a workload, and the objects that it refers to.

use std::collections::BTreeSet;

use controller_core::references::used_by;
use k8s_openapi::api::{
    apps::v1::StatefulSet,
    batch::v1::{CronJob, Job},
    core::v1::{PersistentVolumeClaim, Pod, PodSpec, ServiceAccount},
};
use model::{Key, Object};

/// The fields of a workload, besides its pod template, whose change starts or continues a rollout.
const ROLLOUT_FIELDS: [&str; 3] = ["/spec/paused", "/spec/suspend", "/spec/updateStrategy"];

/// The spec of a Pod, or of the pods of a workload or CronJob; `None` for other objects.
pub(crate) fn pod_spec(object: &Object) -> Option<PodSpec> {
    let pointer = match object.key() {
        key if key.is::<Pod>() => "/spec",
        key if key.is::<CronJob>() => "/spec/jobTemplate/spec/template/spec",
        key if kinds::is_workload(key) => "/spec/template/spec",
        _ => return None,
    };
    serde_json::from_value(object.value().pointer_mut(pointer)?.take()).ok()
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

/// Whether the pods of a workload mount a PersistentVolumeClaim.
pub(crate) fn has_claims(workload: &Object) -> bool {
    // Most workloads have none, and this search is far cheaper than decoding them.
    let text = String::from_utf8_lossy(workload.bytes());
    if !text.contains("\"persistentVolumeClaim\"") && !text.contains("\"volumeClaimTemplates\"") {
        return false;
    }
    let set = workload.view::<StatefulSet>();
    let templates = set.and_then(|set| set.spec.volume_claim_templates.as_ref());
    templates.is_some_and(|templates| !templates.is_empty())
        || pod_spec(workload).is_some_and(|spec| claim_names(&spec).next().is_some())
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
