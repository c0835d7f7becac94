//! CertificateSigningRequests: decides which of them the built-in signers sign or reject, and
//! deletes old ones (kubernetes.io/docs/reference/access-authn-authz/certificate-signing-requests).
//!
//! No request is approved automatically: hosts join without such requests
//! (`server::membership::join`), so each one needs manual approval. The leader has the key and
//! signs the approved requests; it takes the orders from [`due`], and writes [`signed`] or
//! [`failed`].

use std::collections::BTreeSet;

use controller_core::{Controller, Inputs, ReconcileResult, batch::Batch};
use k8s_openapi::{
    ByteString,
    api::certificates::v1::{
        CertificateSigningRequest, CertificateSigningRequestCondition,
        CertificateSigningRequestSpec, CertificateSigningRequestStatus, PodCertificateRequest,
    },
};
use kinds::Holder;
use model::{GroupKind, Key, Object, Timestamp};
use state::{Change, Command, View};

/// The signer for clients of the API.
const CLIENT: &str = "kubernetes.io/kube-apiserver-client";
/// The signer for nodes that are clients of the API.
const NODE_CLIENT: &str = "kubernetes.io/kube-apiserver-client-kubelet";
/// The signer for nodes that serve requests.
const NODE_SERVING: &str = "kubernetes.io/kubelet-serving";

/// The default and the longest validity of a certificate: a year, as in Kubernetes.
const SECONDS_MAX: i64 = 365 * 86_400;
/// The shortest validity of a certificate, as in Kubernetes.
const SECONDS_MIN: i64 = 600;

/// Seconds until a completed request and a pending one are deleted: an hour and a day, as in
/// Kubernetes.
const COMPLETED_TTL_SECONDS: i64 = 3600;
const PENDING_SECONDS: i64 = 86_400;
/// Seconds until a request for a pod is deleted, as in Kubernetes: its node has the result by then.
const OF_POD_SECONDS: i64 = 900;

const CLIENT_USAGES: [&str; 3] = ["digital signature", "key encipherment", "client auth"];
const SERVER_USAGES: [&str; 3] = ["digital signature", "key encipherment", "server auth"];

/// Deletes old requests.
pub(crate) const CONTROLLER: Controller =
    Controller { name: "certificatesigningrequest-cleaner-controller", affected, all, reconcile };

/// The content of a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Grant {
    /// The request as PEM.
    pub request: String,
    /// The name of the user.
    pub common_name: String,
    /// The groups.
    pub organizations: Vec<String>,
    /// DNS names and addresses.
    pub names: Vec<String>,
    /// The usages, in Kubernetes' words: `client auth`.
    pub usages: Vec<String>,
    /// Seconds for which the certificate is valid.
    pub seconds: i64,
}

/// An approved request that waits for one of the cluster's own signers.
#[derive(Debug)]
pub struct Order<'a> {
    /// The stored request.
    pub object: &'a Object,
    request: &'a CertificateSigningRequest,
    /// The certificate to sign, or the reason why the request is rejected.
    pub answer: Result<Grant, String>,
}

/// All requests that wait for one of the cluster's own signers.
pub fn due(view: &View) -> Vec<Order<'_>> {
    let all = view.list::<CertificateSigningRequest>(None);
    all.filter(|(object, request)| {
        let status = request.status.as_ref();
        let answered = status.is_some_and(|s| s.certificate.is_some()) || has(request, "Failed");
        let approved = has(request, "Approved") && !has(request, "Denied");
        approved && !answered && !object.is_terminating()
    })
    .filter_map(|(object, request)| {
        let answer = evaluate(&request.spec)?;
        Some(Order { object, request, answer })
    })
    .collect()
}

fn has(request: &CertificateSigningRequest, kind: &str) -> bool {
    let conditions = request.status.iter().flat_map(|s| s.conditions.iter().flatten());
    conditions.into_iter().any(|c| c.type_ == kind && c.status == "True")
}

/// The certificate for a request, or the reason for rejecting it; `None` when another signer
/// handles the request.
fn evaluate(spec: &CertificateSigningRequestSpec) -> Option<Result<Grant, String>> {
    let rule = match spec.signer_name.as_str() {
        CLIENT => client,
        NODE_CLIENT => node_client,
        NODE_SERVING => node_serving,
        _ => return None,
    };
    Some(Holder::read(&spec.request.0).and_then(|holder| {
        let usages = spec.usages.clone().unwrap_or_default();
        rule(&holder, &usages)?;
        Ok(grant(spec, holder, usages))
    }))
}

fn grant(spec: &CertificateSigningRequestSpec, holder: Holder, usages: Vec<String>) -> Grant {
    let seconds = spec.expiration_seconds.map_or(SECONDS_MAX, i64::from);
    let addresses = holder.addresses.iter().map(ToString::to_string);
    Grant {
        request: String::from_utf8_lossy(&spec.request.0).into_owned(),
        common_name: holder.common_name,
        organizations: holder.organizations,
        names: holder.dns_names.into_iter().chain(addresses).collect(),
        usages,
        seconds: seconds.clamp(SECONDS_MIN, SECONDS_MAX),
    }
}

/// The rule for clients: any user name is allowed, because a person approves each request.
fn client(holder: &Holder, usages: &[String]) -> Result<(), String> {
    if holder.common_name.is_empty() {
        return Err("subject has no CN; a client certificate must specify a user name".to_owned());
    }
    used_as(usages, &CLIENT_USAGES)
}

fn node_client(holder: &Holder, usages: &[String]) -> Result<(), String> {
    is_node(holder)?;
    let none =
        holder.dns_names.is_empty() && holder.addresses.is_empty() && holder.others.is_empty();
    match none {
        true => used_as(usages, &CLIENT_USAGES),
        false => {
            Err("a node client certificate must not have subject alternative names".to_owned())
        }
    }
}

fn node_serving(holder: &Holder, usages: &[String]) -> Result<(), String> {
    is_node(holder)?;
    if !holder.others.is_empty() {
        return Err(
            "only DNS names and IP addresses are allowed as subject alternative names".to_owned()
        );
    }
    match holder.dns_names.is_empty() && holder.addresses.is_empty() {
        true => Err("at least one DNS name or IP address is required".to_owned()),
        false => used_as(usages, &SERVER_USAGES),
    }
}

fn is_node(holder: &Holder) -> Result<(), String> {
    if holder.organizations != ["system:nodes"] {
        return Err("subject organization is not system:nodes".to_owned());
    }
    match holder.common_name.strip_prefix("system:node:") {
        Some(name) if !name.is_empty() => Ok(()),
        _ => Err("subject common name does not begin with system:node:".to_owned()),
    }
}

/// Checks that all usages are allowed, and that the last allowed one is present.
fn used_as(usages: &[String], allowed: &[&str; 3]) -> Result<(), String> {
    let [.., needed] = allowed;
    let fits = usages.iter().all(|usage| allowed.contains(&usage.as_str()));
    match fits && usages.iter().any(|usage| usage == needed) {
        true => Ok(()),
        false => Err(format!(
            "usages must include {needed:?}, and may otherwise include only {:?} and {:?}",
            allowed[0], allowed[1]
        )),
    }
}

/// Stores the certificate in the request.
pub fn signed(order: &Order<'_>, certificate: &str) -> Vec<Command> {
    let certificate = Some(ByteString(certificate.as_bytes().to_vec()));
    let status = order.request.status.clone().unwrap_or_default();
    status_commands(order, CertificateSigningRequestStatus { certificate, ..status })
}

/// Stores the reason for a rejection in the request. The rejection is final.
pub fn failed(order: &Order<'_>, why: &str, now: Timestamp) -> Vec<Command> {
    let mut status = order.request.status.clone().unwrap_or_default();
    status.conditions.get_or_insert_default().push(CertificateSigningRequestCondition {
        type_: "Failed".to_owned(),
        status: "True".to_owned(),
        reason: Some("SignerValidationFailure".to_owned()),
        message: Some(why.to_owned()),
        last_update_time: Some(now.to_time()),
        last_transition_time: Some(now.to_time()),
    });
    status_commands(order, status)
}

fn status_commands(order: &Order<'_>, status: CertificateSigningRequestStatus) -> Vec<Command> {
    let mut batch = Batch::default();
    batch.status(order.object, &status);
    batch.into_commands()
}

fn all(view: &View) -> BTreeSet<Key> {
    let kinds =
        [GroupKind::of::<CertificateSigningRequest>(), GroupKind::of::<PodCertificateRequest>()];
    let all = kinds.iter().flat_map(|kind| view.of_kind(kind, None));
    all.map(|o| o.key().clone()).collect()
}

fn affected(change: &Change, view: &View) -> BTreeSet<Key> {
    let key = &change.key;
    match key.is::<CertificateSigningRequest>() || key.is::<PodCertificateRequest>() {
        true => controller_core::still(key, view),
        false => BTreeSet::new(),
    }
}

fn reconcile(view: &View, key: &Key, inputs: &Inputs<'_>) -> ReconcileResult {
    let Some(object) = view.object(key).filter(|object| !object.is_terminating()) else {
        return ReconcileResult::default();
    };
    let over = match object.view::<CertificateSigningRequest>() {
        Some(request) => over_at(object, request),
        None => created_at(object).plus_seconds(OF_POD_SECONDS),
    };
    let mut batch = Batch::default();
    if over <= inputs.now {
        batch.delete(object);
    }
    batch.into_result((over > inputs.now).then_some(over))
}

fn created_at(object: &Object) -> Timestamp {
    object.meta().creation_timestamp.as_ref().map_or(Timestamp(0), Timestamp::from)
}

/// The time at which a request can be deleted.
fn over_at(object: &Object, request: &CertificateSigningRequest) -> Timestamp {
    let conditions = request.status.iter().flat_map(|s| s.conditions.iter().flatten());
    let answered = conditions.into_iter().filter_map(|c| c.last_update_time.as_ref()).max();
    match answered {
        Some(at) => Timestamp::from(at).plus_seconds(COMPLETED_TTL_SECONDS),
        None => created_at(object).plus_seconds(PENDING_SECONDS),
    }
}
