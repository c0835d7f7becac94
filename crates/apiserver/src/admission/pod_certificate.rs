//! Pod certificate requests: a node can only request certificates for its own pods, and only a user
//! allowed to sign for the signer can fulfill them
//! (kubernetes.io/docs/reference/access-authn-authz/certificate-signing-requests).

use k8s_openapi::api::{
    certificates::v1::PodCertificateRequest,
    core::v1::{Node, Pod, ServiceAccount},
};
use model::Object;
use serde_json::Value;

use super::{Attempt, certificate::may_act_for};
use crate::Failure;

/// Rejects a node's request that does not match a pod on that node.
pub(super) fn validate(attempt: &Attempt<'_>, object: &Object) -> Result<(), Failure> {
    let request = object.view::<PodCertificateRequest>().filter(|_| attempt.live.is_none());
    let (Some(node), Some(request)) = (attempt.user.node(), request) else { return Ok(()) };
    let (view, spec) = (attempt.view, &request.spec);
    let namespace = object.key().namespace.as_str();
    let pod = view.get::<Pod>(namespace, &spec.pod_name);
    let of_pod = pod.and_then(|pod| pod.spec.as_ref());
    let account = view.get::<ServiceAccount>(namespace, &spec.service_account_name);
    let uid = |found: Option<&Option<String>>, wanted: &String| {
        found.and_then(Option::as_ref) == Some(wanted)
    };
    let of_node = view.get::<Node>("", node);
    let faults = [
        (spec.node_name != node, "nodeName does not match the requesting node"),
        (
            !uid(of_node.map(|n| &n.metadata.uid), &spec.node_uid),
            "nodeUID does not match the node's UID",
        ),
        (!uid(pod.map(|p| &p.metadata.uid), &spec.pod_uid), "pod not found"),
        (
            of_pod.and_then(|pod| pod.node_name.as_deref()) != Some(node),
            "the pod is not running on this node",
        ),
        (
            of_pod.and_then(|pod| pod.service_account_name.as_ref())
                != Some(&spec.service_account_name),
            "the pod uses a different service account",
        ),
        (
            !uid(account.map(|a| &a.metadata.uid), &spec.service_account_uid),
            "serviceAccountUID does not match the service account's UID",
        ),
    ];
    match faults.into_iter().find(|(is_wrong, _)| *is_wrong) {
        Some((_, why)) => Err(attempt.refused(&object.key().name, why)),
        None => Ok(()),
    }
}

/// Rejects a status update from a user who is not allowed to sign for the signer.
pub(super) fn answer(attempt: &Attempt<'_>, object: &Object) -> Result<(), Failure> {
    let Some(request) = object.view::<PodCertificateRequest>() else { return Ok(()) };
    let status = |object: &Object| -> Value { object.value()["status"].clone() };
    let signer = &request.spec.signer_name;
    if attempt.live.map(status) == Some(status(object)) || may_act_for(attempt, "sign", signer) {
        return Ok(());
    }
    let why = format!("user not permitted to sign requests with signerName {signer:?}");
    Err(attempt.refused(&object.key().name, &why))
}
