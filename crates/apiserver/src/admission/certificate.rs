//! Admission for certificate signing requests: records the requesting user, and checks permission
//! to approve and sign
//! (kubernetes.io/docs/reference/access-authn-authz/certificate-signing-requests).

use k8s_openapi::api::certificates::v1::CertificateSigningRequest;
use kinds::Holder;
use model::Object;
use serde_json::{Value, json};

use super::Attempt;
use crate::{
    Failure, ResourceInfo, User,
    authz::{self, Action, Target},
};

/// Groups that no role can restrict: administrators, and servers, which write the Raft log.
const OURS: [&str; 2] = [authz::MASTERS, "mainstay:servers"];

/// Writes the authenticated user into a request, in place of the client's values.
pub(super) fn asker(user: &User, value: &mut Value) {
    let Some(spec) = value["spec"].as_object_mut() else { return };
    spec.insert("username".to_owned(), user.name.as_str().into());
    let fields = [
        ("uid", json!(user.uid), user.uid.is_empty()),
        ("groups", json!(user.groups), user.groups.is_empty()),
        ("extra", json!(user.extra), user.extra.is_empty()),
    ];
    for (field, value, empty) in fields {
        match empty {
            true => spec.remove(field),
            false => spec.insert(field.to_owned(), value),
        };
    }
}

/// Rejects a certificate request for an unrestricted group, regardless of signer: every certificate
/// from the cluster CA is trusted.
pub(super) fn subject(attempt: &Attempt<'_>, object: &Object) -> Result<(), Failure> {
    let Some(wanted) = object.view::<CertificateSigningRequest>() else { return Ok(()) };
    let holder = Holder::read(&wanted.spec.request.0).unwrap_or_default();
    match holder.organizations.iter().find(|group| OURS.contains(&group.as_str())) {
        Some(group) => {
            let signer = &wanted.spec.signer_name;
            let why = format!("use of {signer} signer with {group} group is not allowed");
            Err(attempt.refused(&object.key().name, &why))
        }
        None => Ok(()),
    }
}

/// Denies approving or signing if the user has no permission for the signer.
pub(super) fn validate(attempt: &Attempt<'_>, object: &Object) -> Result<(), Failure> {
    let Some(wanted) = object.view::<CertificateSigningRequest>() else { return Ok(()) };
    let changed = |part: fn(&Object) -> Value| attempt.live.map(part) != Some(part(object));
    if changed(decisions) {
        // A request from before this check existed may still wait for approval.
        subject(attempt, object)?;
    }
    let signer = wanted.spec.signer_name.as_str();
    for (verb, part) in [("approve", decisions as fn(&Object) -> Value), ("sign", certificate)] {
        if changed(part) && !may_act_for(attempt, verb, signer) {
            let why = format!("user not permitted to {verb} requests with signerName {signer:?}");
            return Err(attempt.refused(&object.key().name, &why));
        }
    }
    Ok(())
}

/// Whether the user may approve or sign for a signer, or for all signers of its domain.
pub(super) fn may_act_for(attempt: &Attempt<'_>, verb: &str, signer: &str) -> bool {
    let domain = signer.split_once('/').map_or(signer, |(domain, _)| domain);
    may(attempt, verb, signer) || may(attempt, verb, &format!("{domain}/*"))
}

fn certificate(request: &Object) -> Value {
    request.value()["status"]["certificate"].clone()
}

/// The conditions that say whether a request is approved.
fn decisions(request: &Object) -> Value {
    let value = request.value();
    let conditions = value["status"]["conditions"].as_array().into_iter().flatten();
    let deciding = conditions.filter(|c| c["type"] == "Approved" || c["type"] == "Denied");
    deciding.cloned().collect()
}

fn may(attempt: &Attempt<'_>, verb: &str, signer: &str) -> bool {
    let resource = ResourceInfo {
        group: "certificates.k8s.io".to_owned(),
        version: "*".to_owned(),
        resource: "signers".to_owned(),
        name: signer.to_owned(),
        ..ResourceInfo::default()
    };
    let target = Target::Resource(&resource, "");
    authz::may(attempt.view, &Action { user: attempt.user, verb, target })
}
