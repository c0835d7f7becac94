//! How objects relate to each other: the workloads that an object serves, and the objects that it
//! needs.

use std::collections::{BTreeMap, BTreeSet};

use controller_core::autoscaler;
use k8s_openapi::api::{
    apps::v1::StatefulSet,
    autoscaling::v2::HorizontalPodAutoscaler,
    batch::v1::CronJob,
    core::v1::{ConfigMap, Secret, Service, ServiceAccount},
    networking::v1::Ingress,
    policy::v1::PodDisruptionBudget,
    rbac::v1::{ClusterRole, ClusterRoleBinding, Role, RoleBinding},
};
use model::{GroupKind, Key, Labels, Object, Selector};
use render::Manifests;
use serde_json::Value;
use state::{Ending, View};

use crate::template;

/// Whether objects of this kind run pods: workloads and CronJobs.
pub(super) fn runs_pods(key: &Key) -> bool {
    kinds::is_workload(key) || key.is::<CronJob>()
}

/// Whether objects of this kind have no effect of their own, and only serve workloads.
pub(super) fn is_companion(key: &Key) -> bool {
    key.is::<ConfigMap>()
        || key.is::<Service>()
        || key.is::<Ingress>()
        || key.is::<HorizontalPodAutoscaler>()
        || key.is::<PodDisruptionBudget>()
}

/// Whether objects of this kind give pods an identity, credentials or permissions.
pub(super) fn is_credential(key: &Key) -> bool {
    key.is::<Secret>()
        || key.is::<ServiceAccount>()
        || key.is::<Role>()
        || key.is::<ClusterRole>()
        || is_binding(key)
}

fn is_binding(key: &Key) -> bool {
    key.is::<RoleBinding>() || key.is::<ClusterRoleBinding>()
}

/// One version of a workload or CronJob.
#[derive(Debug)]
struct PodTemplate {
    key: Key,
    labels: Labels,
    needs: BTreeSet<Key>,
}

/// The objects of some namespaces in one or more versions.
pub(super) struct Relations<'a> {
    view: &'a View,
    versions: &'a [&'a Manifests],
    /// The pod templates, by namespace.
    templates: BTreeMap<String, Vec<PodTemplate>>,
}

impl<'a> Relations<'a> {
    /// Collects the workloads in the namespaces of `keys`: those that run, whoever manages them,
    /// and those in `versions`.
    pub(super) fn new<'k>(
        view: &'a View,
        versions: &'a [&'a Manifests],
        keys: impl Iterator<Item = &'k Key>,
    ) -> Self {
        let namespaces: BTreeSet<&str> = keys.map(|key| key.namespace.as_str()).collect();
        let mut templates: BTreeMap<String, Vec<PodTemplate>> = BTreeMap::new();
        for kind in kinds::workloads().into_iter().chain([GroupKind::of::<CronJob>()]) {
            let live = namespaces.iter().flat_map(|name| view.of_kind(&kind, Some(name)));
            let live = live.filter(|object| !is_part_of_workload(view, object)).cloned();
            let written = versions.iter().flat_map(|all| all.of_kind(kind.clone()));
            for object in live.chain(written.map(|found| found.object)) {
                let key = object.key();
                if namespaces.contains(key.namespace.as_str()) && !has_finished(view, key) {
                    templates.entry(key.namespace.to_string()).or_default().push(PodTemplate {
                        key: key.clone(),
                        labels: template::pod_labels(&object),
                        needs: template::dependencies(&object),
                    });
                }
            }
        }
        Self { view, versions, templates }
    }

    /// The workloads and CronJobs that an object serves; `None` if it may also serve something
    /// else, as a Service without a selector does.
    pub(super) fn served_by(&self, object: &Object) -> Option<BTreeSet<Key>> {
        let key = object.key();
        let served = if let Some(service) = object.view::<Service>() {
            let labels = service.spec.as_ref()?.selector.as_ref().filter(|all| !all.is_empty())?;
            self.selected(key, &Selector::from_labels(labels))
        } else if let Some(budget) = object.view::<PodDisruptionBudget>() {
            let selector = budget.spec.as_ref()?.selector.as_ref()?;
            self.selected(key, &Selector::from_label_selector(selector).ok()?)
        } else if key.is::<HorizontalPodAutoscaler>() {
            BTreeSet::from([autoscaler::target(object)?])
        } else if key.is::<Ingress>() {
            let services = needs(object).into_iter().filter(Key::is::<Service>);
            let each = services.map(|service| self.served_by_service(&service));
            each.collect::<Option<Vec<_>>>()?.into_iter().flatten().collect()
        } else if is_binding(key) {
            let accounts = needs(object).into_iter().filter(Key::is::<ServiceAccount>);
            accounts.flat_map(|account| self.users(&account)).collect()
        } else {
            self.users(key)
        };
        Some(served)
    }

    fn served_by_service(&self, key: &Key) -> Option<BTreeSet<Key>> {
        let written = self.versions.iter().filter_map(|all| Some(all.object(key)?.object));
        let mut served = BTreeSet::new();
        for service in written.chain(self.view.object(key).cloned()) {
            served.extend(self.served_by(&service)?);
        }
        Some(served)
    }

    fn beside(&self, key: &Key) -> impl Iterator<Item = &PodTemplate> {
        self.templates.get(key.namespace.as_str()).into_iter().flatten()
    }

    fn selected(&self, key: &Key, selector: &Selector) -> BTreeSet<Key> {
        let selected = self.beside(key).filter(|one| selector.matches(Some(&one.labels)));
        selected.map(|one| one.key.clone()).collect()
    }

    fn users(&self, key: &Key) -> BTreeSet<Key> {
        self.beside(key).filter(|one| one.needs.contains(key)).map(|one| one.key.clone()).collect()
    }
}

/// Whether an object is a pod, ReplicaSet or Job that a workload or CronJob has created.
pub(super) fn is_part_of_workload(view: &View, object: &Object) -> bool {
    health::controller(view, object).is_some_and(|owner| runs_pods(owner.key()))
}

/// Whether a Job has ended for good. A hook runs again.
fn has_finished(view: &View, key: &Key) -> bool {
    let ending = view.object(key).map_or_else(|| view.origin(key)?.ended, Ending::of);
    ending == Some(Ending::Succeeded) && !view.is_hook(key)
}

/// The objects without which an object does not work.
pub(super) fn needs(object: &Object) -> BTreeSet<Key> {
    let key = object.key();
    let namespace = key.namespace.as_str();
    if runs_pods(key) {
        let service = object.view::<StatefulSet>().and_then(|set| set.spec.service_name.as_deref());
        let mut keys = template::dependencies(object);
        keys.extend(service.map(|name| Key::of::<Service>(namespace, name)));
        return keys;
    }
    let (service, secret) = (GroupKind::of::<Service>(), GroupKind::of::<Secret>());
    let value = || object.value();
    let named = |kind: &GroupKind, path: &str| -> Vec<Key> {
        let key = |reference: &Value| {
            let name = reference.as_str().or_else(|| reference["name"].as_str())?;
            Some(Key::new(kind.clone(), reference["namespace"].as_str().unwrap_or(namespace), name))
        };
        values_at(&value(), path).into_iter().filter_map(key).collect()
    };
    let keys = match key.kind.kind.as_str() {
        _ if kinds::lookup(&key.kind).is_none() => mentioned(namespace, &value()["spec"]),
        "Ingress" => [
            named(&service, "spec.rules.http.paths.backend.service"),
            named(&service, "spec.defaultBackend.service"),
            named(&secret, "spec.tls.secretName"),
        ]
        .concat(),
        "HTTPRoute" | "GRPCRoute" | "TLSRoute" | "TCPRoute" | "UDPRoute" => {
            named(&service, "spec.rules.backendRefs")
        }
        "Gateway" => named(&secret, "spec.listeners.tls.certificateRefs"),
        "ServiceAccount" => named(&secret, "imagePullSecrets"),
        "APIService" => named(&service, "spec.service"),
        "MutatingWebhookConfiguration" | "ValidatingWebhookConfiguration" => {
            named(&service, "webhooks.clientConfig.service")
        }
        "RoleBinding" | "ClusterRoleBinding" => {
            let role = value()["roleRef"].take();
            let name = role["name"].as_str().unwrap_or_default();
            let mut keys = named(&GroupKind::of::<ServiceAccount>(), "subjects");
            keys.push(if role["kind"] == "Role" {
                Key::of::<Role>(namespace, name)
            } else {
                Key::of::<ClusterRole>("", name)
            });
            keys
        }
        "GitSource" => {
            let secret = object.view::<kinds::GitSource>().and_then(|s| s.spec.secret.as_deref());
            let parts = secret.and_then(|secret| secret.split_once('/'));
            Vec::from_iter(parts.map(|(namespace, name)| Key::of::<Secret>(namespace, name)))
        }
        _ => Vec::new(),
    };
    keys.into_iter().collect()
}

/// The values at a path of field names, in all items of the lists on the way.
fn values_at<'v>(value: &'v Value, path: &str) -> Vec<&'v Value> {
    let items =
        |value: &'v Value| value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
    path.split('.').fold(vec![value], |found, field| {
        found.into_iter().filter_map(|value| value.get(field)).flat_map(items).collect()
    })
}

/// The objects that the spec of a custom resource may refer to: any string may be a name.
fn mentioned(namespace: &str, spec: &Value) -> Vec<Key> {
    match spec {
        Value::String(name) => vec![
            Key::of::<ConfigMap>(namespace, name),
            Key::of::<Secret>(namespace, name),
            Key::of::<Service>(namespace, name),
            Key::of::<ServiceAccount>(namespace, name),
        ],
        Value::Array(items) => items.iter().flat_map(|item| mentioned(namespace, item)).collect(),
        Value::Object(fields) => {
            fields.values().flat_map(|one| mentioned(namespace, one)).collect()
        }
        _ => Vec::new(),
    }
}
