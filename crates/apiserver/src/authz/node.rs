//! Node authorization: a node can read the objects its pods need, and write its own object and the
//! status of its pods (kubernetes.io/docs/reference/access-authn-authz/node).

use k8s_openapi::api::{
    certificates::v1::PodCertificateRequest,
    core::v1::{Pod, PodSpec, Volume},
};
use model::NodeName;
use state::View;

use super::{Action, Target};
use crate::{ResourceInfo, query::required_value};

const READ: [&str; 3] = ["get", "list", "watch"];

/// Resources of which every node may read all objects: those that Services and all pods need.
const PUBLIC: [(&str, &str); 6] = [
    ("", "services"),
    ("", "endpoints"),
    ("discovery.k8s.io", "endpointslices"),
    ("node.k8s.io", "runtimeclasses"),
    ("storage.k8s.io", "csidrivers"),
    ("", "nodes"),
];

/// Whether an action is part of a node's work; false for users that are not nodes.
pub(super) fn may(view: &View, action: &Action<'_>) -> bool {
    let (Some(node), Target::Resource(info, fields)) = (action.user.node(), action.target) else {
        return false;
    };
    let group = info.group.as_str();
    match (group, info.resource.as_str(), info.subresource.as_str()) {
        (_, resource, "") if READ.contains(&action.verb) && PUBLIC.contains(&(group, resource)) => {
            true
        }
        ("", "nodes", sub) => writes_itself(action.verb, info, sub, node),
        ("", "pods", sub) => pods(view, action.verb, info, sub, fields, node),
        ("", "secrets" | "configmaps" | "persistentvolumeclaims", "") => {
            READ.contains(&action.verb) && is_needed(view, info, node)
        }
        ("", "serviceaccounts", "") => action.verb == "get" && is_needed(view, info, node),
        ("", "serviceaccounts", "token") => action.verb == "create" && is_needed(view, info, node),
        ("" | "events.k8s.io", "events", "") => {
            matches!(action.verb, "create" | "update" | "patch")
        }
        ("coordination.k8s.io", "leases", "") => {
            info.namespace == "kube-node-lease"
                && match action.verb {
                    "create" => info.name.is_empty() || info.name == node,
                    "get" | "update" | "patch" | "delete" => info.name == node,
                    _ => false,
                }
        }
        // Admission compares a new request with its pod.
        ("certificates.k8s.io", "podcertificaterequests", "") => {
            action.verb == "create" || action.verb == "get" && is_requested_by(view, info, node)
        }
        ("certificates.k8s.io", "certificatesigningrequests", "") => {
            matches!(action.verb, "create" | "get" | "list" | "watch")
        }
        ("authentication.k8s.io", "tokenreviews", "")
        | ("authorization.k8s.io", "subjectaccessreviews" | "localsubjectaccessreviews", "") => {
            action.verb == "create"
        }
        _ => false,
    }
}

/// Whether the node created this pod certificate request.
fn is_requested_by(view: &View, info: &ResourceInfo, node: &str) -> bool {
    let request = view.get::<PodCertificateRequest>(&info.namespace, &info.name);
    request.is_some_and(|request| request.spec.node_name == node)
}

fn writes_itself(verb: &str, info: &ResourceInfo, sub: &str, node: &str) -> bool {
    match (verb, sub) {
        ("create", "") => true,
        ("update" | "patch", "" | "status") => info.name == node,
        _ => false,
    }
}

fn pods(view: &View, verb: &str, info: &ResourceInfo, sub: &str, fields: &str, node: &str) -> bool {
    let is_own = || {
        let pod = view.get::<Pod>(&info.namespace, &info.name);
        pod.and_then(|pod| pod.spec.as_ref()?.node_name.as_deref()) == Some(node)
    };
    match (verb, sub) {
        ("list" | "watch", "") => required_value(fields, "spec.nodeName") == Some(node),
        ("get" | "delete", "")
        | ("get" | "update" | "patch", "status")
        | ("create", "eviction") => is_own(),
        _ => false,
    }
}

/// Whether a pod on the node references this object.
fn is_needed(view: &View, info: &ResourceInfo, node: &str) -> bool {
    if info.name.is_empty() {
        return false;
    }
    let node = NodeName::new(node);
    let pods = view.pods_on(&node);
    let mut inside = pods.filter(|pod| pod.key().namespace == info.namespace.as_str());
    inside.any(|pod| {
        let spec = pod.view::<Pod>().and_then(|pod| pod.spec.as_ref());
        spec.is_some_and(|spec| names(spec, &info.resource, &info.name))
    })
}

/// Whether a pod references an object in its namespace.
fn names(spec: &PodSpec, resource: &str, name: &str) -> bool {
    let volumes = || spec.volumes.iter().flatten();
    match resource {
        "serviceaccounts" => spec.service_account_name.as_deref().unwrap_or("default") == name,
        "persistentvolumeclaims" => volumes().any(|volume| {
            volume.persistent_volume_claim.as_ref().is_some_and(|c| c.claim_name == name)
        }),
        "secrets" => {
            spec.image_pull_secrets.iter().flatten().any(|secret| secret.name == name)
                || volumes().any(|volume| secret_of(volume, name))
                || in_environment(spec, true, name)
        }
        "configmaps" => {
            volumes().any(|volume| config_map_of(volume, name)) || in_environment(spec, false, name)
        }
        _ => false,
    }
}

fn secret_of(volume: &Volume, name: &str) -> bool {
    let projected = volume.projected.iter().flat_map(|p| p.sources.iter().flatten());
    volume.secret.as_ref().and_then(|s| s.secret_name.as_deref()) == Some(name)
        || projected.filter_map(|s| s.secret.as_ref()).any(|s| s.name == name)
}

fn config_map_of(volume: &Volume, name: &str) -> bool {
    let projected = volume.projected.iter().flat_map(|p| p.sources.iter().flatten());
    volume.config_map.as_ref().is_some_and(|c| c.name == name)
        || projected.filter_map(|s| s.config_map.as_ref()).any(|c| c.name == name)
}

/// Whether a variable of a container comes from a Secret (else: a ConfigMap) of this name.
fn in_environment(spec: &PodSpec, secret: bool, name: &str) -> bool {
    let containers = spec.containers.iter().chain(spec.init_containers.iter().flatten());
    containers.into_iter().any(|container| {
        let mut whole = container.env_from.iter().flatten().map(|from| match secret {
            true => from.secret_ref.as_ref().is_some_and(|s| s.name == name),
            false => from.config_map_ref.as_ref().is_some_and(|c| c.name == name),
        });
        let mut single =
            container.env.iter().flatten().filter_map(|v| v.value_from.as_ref()).map(|from| {
                match secret {
                    true => from.secret_key_ref.as_ref().is_some_and(|s| s.name == name),
                    false => from.config_map_key_ref.as_ref().is_some_and(|c| c.name == name),
                }
            });
        whole.any(|found| found) || single.any(|found| found)
    })
}
