//! The objects that an agent needs: the pods of its node with the objects that they use, and the
//! objects of the whole cluster that its network needs.

use std::collections::BTreeMap;

use controller_core::references::used_by;
use k8s_openapi::api::{
    certificates::v1::ClusterTrustBundle,
    core::v1::{Namespace, Node, PersistentVolume, PersistentVolumeClaim, Pod, PodSpec, Service},
    discovery::v1::EndpointSlice,
    networking::v1::{Ingress, IngressClass, NetworkPolicy},
    node::v1::RuntimeClass,
};
use kinds::{
    INGRESS_CONDITION, acme_responses, ingress_secrets,
    networking::isolation::{Direction, isolates},
};
use model::{GroupKind, Key, NodeName, Object, fnv1a};
use scheduler::volumes::claims;
use state::{View, has_agent};

use crate::{
    network::gateway::surroundings,
    storage::volume::{is_to_remove, to_undelete},
};

pub(super) fn is_on(object: &Object, node: &NodeName) -> bool {
    let spec = object.view::<Pod>().and_then(|pod| pod.spec.as_ref());
    spec.and_then(|s| s.node_name.as_deref()) == Some(node.as_str())
}

/// All objects that one agent needs, and no others.
pub fn objects_for(view: &View, node: &NodeName) -> BTreeMap<Key, Object> {
    let mut wanted = own_objects(view, node);
    wanted.extend(shared_objects(view).map(|object| (object.key().clone(), object.clone())));
    wanted
}

/// Whether every agent needs the objects of this kind.
pub(super) fn is_shared(key: &Key) -> bool {
    key.is::<Service>() || key.is::<EndpointSlice>() || key.is::<Node>()
}

/// The object that every agent needs under this key.
pub(super) fn shared_object<'a>(view: &'a View, key: &Key) -> Option<&'a Object> {
    view.object(key).filter(|object| object.view::<Node>().is_none_or(has_agent))
}

/// The objects that every agent needs.
pub(super) fn shared_objects(view: &View) -> impl Iterator<Item = &Object> {
    let services = view.list::<Service>(None).map(|(object, _)| object);
    let slices = view.list::<EndpointSlice>(None).map(|(object, _)| object);
    services.chain(slices).chain(view.agent_nodes().map(|(object, _)| object))
}

/// The objects that one agent needs beside the shared ones.
pub(super) fn own_objects(view: &View, node: &NodeName) -> BTreeMap<Key, Object> {
    let mut wanted: BTreeMap<Key, Object> = BTreeMap::new();
    let mut add = |object: &Object| {
        wanted.insert(object.key().clone(), object.clone());
    };
    let is_edge = view.get::<Node>("", node.as_str()).is_some_and(serves_ingresses);
    if is_edge {
        for_ingresses(view).into_iter().for_each(&mut add);
        surroundings(view).iter().for_each(&mut add);
    }
    let members = Vec::from_iter(canary::active(view).flat_map(|release| &release.members));
    // Agents do not run the mirror pods that represent mainstay's components.
    for object in view.pods_on(node).filter(|object| !state::is_part_pod(object)) {
        add(object);
        let spec = object.view::<Pod>().and_then(|pod| pod.spec.as_ref());
        let used = spec.map(|spec| used_by(spec, &object.key().namespace)).unwrap_or_default();
        used.iter().filter_map(|key| view.object(key)).for_each(&mut add);
        let stable = members.iter().filter(|member| {
            member.deployment.namespace == object.key().namespace
                && object.controller().is_some_and(|set| set.name == member.stable)
        });
        stable
            .flat_map(|member| member.copies())
            .filter_map(|key| view.object(&key))
            .for_each(&mut add);
        let claims = spec.into_iter().flat_map(|spec| claims(object.key(), spec));
        spec.into_iter().flat_map(|spec| of_the_cluster(view, spec)).for_each(&mut add);
        for claim in claims.filter_map(|claim| view.object(&claim.key)) {
            add(claim);
            volume_of(view, claim).into_iter().for_each(&mut add);
        }
    }
    policies_of(view, node).iter().for_each(&mut add);
    if let Some(node) = view.object(&Key::of::<Node>("", node.as_str())) {
        let volumes = view.of_kind(&GroupKind::of::<PersistentVolume>(), None);
        volumes.filter(|volume| is_to_remove(volume, node)).for_each(&mut add);
        to_undelete(view, node).into_iter().for_each(&mut add);
    }
    wanted
}

/// The NetworkPolicies that isolate a pod of the node, with selectors resolved to addresses. Their
/// revision is derived from their content, since other pods change the content.
fn policies_of(view: &View, node: &NodeName) -> Vec<Object> {
    let pods: Vec<&Pod> = view.pods_on(node).filter_map(|object| object.view()).collect();
    let is_local = |policy: &NetworkPolicy| {
        let is_isolated =
            |pod: &&Pod| Direction::ALL.iter().any(|direction| isolates(policy, pod, *direction));
        pods.iter().any(is_isolated)
    };
    let local = view.list::<NetworkPolicy>(None).filter(|(_, policy)| is_local(policy));
    let with_addresses = local.filter_map(|(_, policy)| {
        let mut policy = admission::network::resolved(view, policy);
        policy.metadata.resource_version = None;
        let object = Object::of(&policy).ok()?;
        policy.metadata.resource_version = Some(fnv1a(object.bytes()).to_string());
        Object::of(&policy).ok()
    });
    with_addresses.collect()
}

/// The cluster-wide objects that a pod needs: its RuntimeClass, and the ClusterTrustBundles of its
/// volumes.
fn of_the_cluster<'a>(view: &'a View, spec: &PodSpec) -> Vec<&'a Object> {
    let class = spec.runtime_class_name.as_deref().filter(|name| !name.is_empty());
    let mut wanted: Vec<&Object> = class
        .and_then(|name| view.object(&Key::of::<RuntimeClass>("", name)))
        .into_iter()
        .collect();
    let projected = spec.volumes.iter().flatten().filter_map(|volume| volume.projected.as_ref());
    let sources = projected.flat_map(|projected| projected.sources.iter().flatten());
    for bundle in sources.filter_map(|source| source.cluster_trust_bundle.as_ref()) {
        let is_shown = |(object, found): &(&Object, &ClusterTrustBundle)| match &bundle.name {
            Some(name) => object.key().name == name.as_str(),
            None => found.spec.signer_name == bundle.signer_name,
        };
        let shown = view.list::<ClusterTrustBundle>(None).filter(is_shown);
        wanted.extend(shown.map(|(object, _)| object));
    }
    wanted
}

/// The PersistentVolume of a PVC.
fn volume_of<'a>(view: &'a View, claim: &Object) -> Option<&'a Object> {
    let spec = claim.view::<PersistentVolumeClaim>()?.spec.as_ref()?;
    view.object(&Key::of::<PersistentVolume>("", spec.volume_name.as_deref()?))
}

/// Whether a node serves Ingresses, according to its conditions. This stays true while the node is
/// unreachable or another process uses its port.
fn serves_ingresses(node: &Node) -> bool {
    let conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.into_iter().any(|condition| condition.type_ == INGRESS_CONDITION)
}

/// The Ingresses, their classes, the Secrets referenced by the Ingresses that mainstay serves, and
/// the ACME challenge responses.
fn for_ingresses(view: &View) -> Vec<&Object> {
    let classes: Vec<(&Object, &IngressClass)> = view.list::<IngressClass>(None).collect();
    let mut wanted: Vec<&Object> = classes.iter().map(|(object, _)| *object).collect();
    wanted.extend(view.object(&acme_responses()));
    let namespaces = view.of_kind(&GroupKind::of::<Namespace>(), None);
    wanted.extend(namespaces.filter(|one| one.annotation(kinds::RESERVED_HOSTS).is_some()));
    wanted
        .extend(view.of_kind(&GroupKind::of::<kinds::networking::gateway::ReferenceGrant>(), None));
    for (object, ingress) in view.list::<Ingress>(None) {
        wanted.push(object);
        if kinds::is_own_ingress(ingress, classes.iter().map(|(_, class)| *class)) {
            let secrets = ingress_secrets(ingress);
            wanted.extend(secrets.iter().filter_map(|secret| view.object(secret)));
        }
    }
    wanted
}
