//! Requests for certificates of pods: a node asks for its own pods alone, and only who may sign for
//! a signer answers for it
//! (kubernetes.io/docs/reference/access-authn-authz/certificate-signing-requests).

use k8s_openapi::api::{
    certificates::v1::PodCertificateRequest,
    core::v1::{Node, Pod, ServiceAccount},
};
use model::Object;
use serde_json::Value;

use super::{Attempt, certificate::may_act_for};
use crate::Failure;

/// Refuses a node's request that does not fit a pod of the node.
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
        (spec.node_name != node, "nodeName is another node"),
        (!uid(of_node.map(|n| &n.metadata.uid), &spec.node_uid), "nodeUID is not that of the node"),
        (!uid(pod.map(|p| &p.metadata.uid), &spec.pod_uid), "there is no such pod"),
        (
            of_pod.and_then(|pod| pod.node_name.as_deref()) != Some(node),
            "the pod does not run on the node",
        ),
        (
            of_pod.and_then(|pod| pod.service_account_name.as_ref())
                != Some(&spec.service_account_name),
            "the pod has another service account",
        ),
        (
            !uid(account.map(|a| &a.metadata.uid), &spec.service_account_uid),
            "serviceAccountUID is not that of the service account",
        ),
    ];
    match faults.into_iter().find(|(is_wrong, _)| *is_wrong) {
        Some((_, why)) => Err(attempt.refused(&object.key().name, why)),
        None => Ok(()),
    }
}

/// Refuses an answer of a user who may not sign for the signer.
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
