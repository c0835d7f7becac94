//! Replaces the adopted pods that use the API, one at a time for each workload.
//!
//! They trust the CA of the previous cluster, and cache its objects. An operator would do nothing,
//! or write owner references with old UIDs, for which its objects are deleted.

use std::collections::BTreeSet;

use controller_core::{Controller, Inputs, ReconcileResult, batch::Batch, pods};
use k8s_openapi::api::{
    core::v1::{Namespace, Pod},
    rbac::v1::{ClusterRoleBinding, RoleBinding},
};
use model::{GroupKind, Key, Object};
use state::{Change, Command, View};

const NAME: &str = "stale-client-controller";

/// The annotation of a pod that is to be replaced.
const STALE: &str = "local.mainstay.io/stale-api-client";

/// Seconds between two checks of a pod that waits for the others of its workload.
const RECHECK_SECONDS: i64 = 2;

/// Deletes the marked pods.
pub(crate) const CONTROLLER: Controller = Controller { name: NAME, affected, all, reconcile };

/// The commands that mark a pod before `survivor` takes its place. A cluster that is restored from
/// a backup is older than its survivors, and has kept its CA and its UIDs.
pub(crate) fn mark(view: &View, pod: &Object, survivor: &Object) -> Vec<Command> {
    let founded = view
        .get::<Namespace>("", "kube-system")
        .and_then(|one| one.metadata.creation_timestamp.as_ref());
    let mut batch = Batch::default();
    if survivor.meta().creation_timestamp.as_ref() < founded && uses_api(view, pod) {
        let mut value = pod.value();
        value["metadata"]["annotations"][STALE] = "true".into();
        batch.replace(pod, &value);
    }
    batch.into_commands()
}

/// Whether a pod has a token, and a binding names its ServiceAccount.
fn uses_api(view: &View, pod: &Object) -> bool {
    let Some(spec) = pod.view::<Pod>().and_then(|pod| pod.spec.as_ref()) else { return false };
    let projections =
        spec.volumes.iter().flatten().filter_map(|one| one.projected.as_ref()?.sources.as_ref());
    let namespaced = view.list::<RoleBinding>(None).map(|(object, one)| (object, &one.subjects));
    let mut bindings = view
        .list::<ClusterRoleBinding>(None)
        .map(|(object, one)| (object, &one.subjects))
        .chain(namespaced);
    projections.flatten().any(|source| source.service_account_token.is_some())
        && bindings.any(|(binding, subjects)| {
            subjects.iter().flatten().any(|subject| {
                subject.kind == "ServiceAccount"
                    && subject.name == spec.service_account_name.as_deref().unwrap_or("default")
                    && subject.namespace.as_deref().unwrap_or(&binding.key().namespace)
                        == pod.key().namespace
            })
        })
}

fn is_stale(pod: &&Object) -> bool {
    pod.key().is::<Pod>() && pod.annotation(STALE).is_some() && !pod.is_terminating()
}

fn all(view: &View) -> BTreeSet<Key> {
    view.of_kind(&GroupKind::of::<Pod>(), None)
        .filter(is_stale)
        .map(|pod| pod.key().clone())
        .collect()
}

fn affected(change: &Change, _: &View) -> BTreeSet<Key> {
    change.new.iter().filter(is_stale).map(|pod| pod.key().clone()).collect()
}

fn reconcile(view: &View, key: &Key, inputs: &Inputs<'_>) -> ReconcileResult {
    let Some(pod) = view.object(key).filter(is_stale) else { return ReconcileResult::default() };
    let comes_first = |other: &Object| match other.view::<Pod>() {
        Some(_) if is_stale(&other) => other.key() < key,
        Some(typed) => other.is_terminating() || !pods::is_ready(typed) && !pods::is_over(typed),
        None => false,
    };
    let owner = health::controller(view, pod);
    let siblings = owner.map(|owner| health::pods_of(view, owner)).unwrap_or_default();
    let lacks_pod =
        owner.is_some_and(|owner| (siblings.len() as u64) < health::of_status(owner).desired);
    let mut batch = Batch::default();
    // No new pod is scheduled before the nodes are back, and a source may need this pod's webhook.
    let awaits_nodes = || crate::survivors::awaited(view, inputs.now) > 0;
    if lacks_pod || awaits_nodes() || siblings.into_iter().any(comes_first) {
        return batch.into_result(Some(inputs.now.plus_seconds(RECHECK_SECONDS)));
    }
    let message = "Replacing the pod, whose API client belongs to the previous cluster";
    batch.event(pod, NAME, "StaleAPIClient", message.to_owned());
    batch.delete(pod);
    batch.into_result(None)
}
