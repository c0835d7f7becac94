//! The Services of the cluster, each with its EndpointSlices.
//!
//! In: the objects of a node, after each change. Out: the Services that changed since an earlier
//! state, so that rules and DNS records are rebuilt only for those.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet, ordmap::DiffItem};
use k8s_openapi::api::{core::v1::Service, discovery::v1::EndpointSlice};
use model::{Key, Object, Objects};

use super::rules::service_of;

/// All Services. A clone shares all data.
#[derive(Clone, Debug, Default)]
pub struct Services {
    objects: Objects,
    by_key: OrdMap<Key, ServiceObjects>,
    /// The Services for which a node holds an address or answers health checks.
    balanced: OrdSet<Key>,
}

/// The Service of one name and its EndpointSlices, in the order of their keys. Either may come
/// before the other.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServiceObjects(Arc<[Object]>);

/// Whether an object is a Service or an EndpointSlice.
pub fn is_of_service(key: &Key) -> bool {
    key.is::<Service>() || key.is::<EndpointSlice>()
}

impl Services {
    /// The Services among these objects.
    pub fn of(objects: &Objects) -> Self {
        let mut services = Self::default();
        services.follow(objects);
        services
    }

    /// Updates to the Services among these objects, in time proportional to the number of changes.
    pub fn follow(&mut self, objects: &Objects) {
        let before = std::mem::replace(&mut self.objects, objects.clone());
        for key in objects.changes_since(&before) {
            // A slice may move from one Service to another.
            if let Some(service) = before.get(key).and_then(service_key) {
                self.put(service, key, None);
            }
            if let Some(service) = objects.get(key).and_then(service_key) {
                self.put(service, key, objects.get(key));
            }
        }
    }

    /// Replaces or removes one object of a Service.
    fn put(&mut self, service: Key, key: &Key, new: Option<&Object>) {
        let before = self.by_key.get(&service).into_iter().flat_map(|before| before.0.iter());
        let mut all: Vec<Object> = before.filter(|o| o.key() != key).chain(new).cloned().collect();
        all.sort_by(|a, b| a.key().cmp(b.key()));
        let all = ServiceObjects(all.into());
        match all.service().is_some_and(is_balanced) {
            true => self.balanced.insert(service.clone()),
            false => self.balanced.remove(&service),
        };
        match all.0.is_empty() {
            true => self.by_key.remove(&service),
            false => self.by_key.insert(service, all),
        };
    }

    /// All Services.
    pub fn iter(&self) -> impl Iterator<Item = &ServiceObjects> {
        self.by_key.values()
    }

    /// The Services of type LoadBalancer, and others with a port for health checks.
    pub fn balanced(&self) -> impl Iterator<Item = &ServiceObjects> {
        self.balanced.iter().filter_map(|key| self.by_key.get(key))
    }

    /// The old and the new objects of each Service that has changed.
    pub fn changes_since<'a>(
        &'a self,
        earlier: &'a Self,
    ) -> impl Iterator<Item = (Option<&'a ServiceObjects>, Option<&'a ServiceObjects>)> {
        earlier.by_key.diff(&self.by_key).map(|change| match change {
            DiffItem::Add(_, new) => (None, Some(new)),
            DiffItem::Update { old: (_, old), new: (_, new) } => (Some(old), Some(new)),
            DiffItem::Remove(_, old) => (Some(old), None),
        })
    }
}

impl ServiceObjects {
    /// The Service; `None` while there are only slices.
    pub fn service(&self) -> Option<&Service> {
        self.0.iter().find_map(Object::view)
    }

    /// The EndpointSlices.
    pub fn slices(&self) -> impl Iterator<Item = &EndpointSlice> {
        self.0.iter().filter_map(Object::view)
    }
}

/// The namespace and the name of a Service.
pub(crate) fn name_of(service: &Service) -> Option<(&str, &str)> {
    service.metadata.namespace.as_deref().zip(service.metadata.name.as_deref())
}

/// The key of the Service that an object is or belongs to.
fn service_key(object: &Object) -> Option<Key> {
    if object.key().is::<Service>() {
        return Some(object.key().clone());
    }
    let (namespace, name) = service_of(object.view()?)?;
    Some(Key::of::<Service>(namespace, name))
}

fn is_balanced(service: &Service) -> bool {
    service.spec.as_ref().is_some_and(|spec| {
        spec.type_.as_deref() == Some("LoadBalancer") || spec.health_check_node_port.is_some()
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::network::rules::SERVICE_NAME_LABEL;

    fn service(name: &str, kind: &str) -> Object {
        let (meta, spec) = (json!({"namespace": "shop", "name": name}), json!({"type": kind}));
        let value = json!({"apiVersion": "v1", "kind": "Service", "metadata": meta, "spec": spec});
        Object::from_value(&value).unwrap()
    }

    fn slice(name: &str, service: &str) -> Object {
        Object::from_value(&json!({
            "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice",
            "metadata": {"namespace": "shop", "name": name, "labels": {SERVICE_NAME_LABEL: service}},
            "addressType": "IPv4", "endpoints": [],
        }))
        .unwrap()
    }

    fn names(objects: Option<&ServiceObjects>) -> String {
        let all = objects.into_iter().flat_map(|objects| objects.0.iter());
        all.map(|object| object.key().name.as_str()).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn reassigned_endpoint_slice_changes_only_its_old_and_new_service() {
        let all = [service("a", "ClusterIP"), service("c", "ClusterIP"), slice("1", "a")];
        let mut objects: Objects = all.into_iter().collect();
        let before = Services::of(&objects);
        objects.insert(slice("1", "b"));
        let mut now = before.clone();
        now.follow(&objects);
        let changes = now.changes_since(&before).map(|(old, new)| [names(old), names(new)]);
        assert_eq!(changes.collect::<Vec<_>>(), [["1 a", "a"], ["", "1"]]);
        now.follow(&Objects::default());
        assert_eq!(now.iter().count(), 0);
    }

    #[test]
    fn only_load_balancer_services_are_listed_as_balanced() {
        let all = [service("a", "LoadBalancer"), service("b", "NodePort"), slice("1", "a")];
        let mut objects: Objects = all.into_iter().collect();
        let mut services = Services::of(&objects);
        assert_eq!(services.balanced().map(Some).map(names).collect::<Vec<_>>(), ["1 a"]);
        objects.insert(service("a", "ClusterIP"));
        services.follow(&objects);
        assert_eq!(services.balanced().count(), 0);
    }
}
