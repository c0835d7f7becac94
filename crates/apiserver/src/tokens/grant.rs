//! Decides which user gets which token.

use k8s_openapi::api::{
    authentication::v1::{BoundObjectReference, TokenRequestSpec},
    core::v1::{Node, Pod, PodSpec, ServiceAccount},
};
use kinds::{FieldError, KindInfo, Reason};
use model::{GroupKind, Key, Object, Timestamp};
use state::View;

use super::{
    ISSUER,
    claims::{Binding, Claims, ObjectId},
    own,
};
use crate::{Failure, User};

/// The default lifetime of a token, in seconds.
const SECONDS_DEFAULT: i64 = 3600;

/// The shortest lifetime that may be requested, in seconds.
const SECONDS_MIN: i64 = 600;

/// The longest lifetime that may be requested, in seconds.
const SECONDS_MAX: i64 = 1 << 32;

/// The lifetime that the kubelet requests for pods that set none: the program in such a pod may
/// read its token only once.
const SECONDS_OF_UNAWARE: i64 = 3607;

/// The token lifetime for such a pod, in seconds: one year. The token still expires with its pod.
const SECONDS_FOR_UNAWARE: i64 = 365 * 86_400;

/// One request for a token.
#[derive(Clone, Copy, Debug)]
pub(crate) struct GrantRequest<'a> {
    pub(crate) view: &'a View,
    pub(crate) info: &'a KindInfo,
    /// The service account.
    pub(crate) key: &'a Key,
    pub(crate) spec: &'a TokenRequestSpec,
}

/// The result of a granted request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Grant {
    /// The claims to sign.
    pub(crate) claims: Claims,
    pub(crate) seconds: i64,
    /// The time at which the holder should have a new token.
    pub(crate) expires: Timestamp,
}

/// Decides the claims of a token with the id `id`.
pub(crate) fn grant(
    wanted: &GrantRequest<'_>,
    now: Timestamp,
    id: String,
) -> Result<Grant, Failure> {
    let (info, key) = (wanted.info, wanted.key);
    let found: Option<&ServiceAccount> = wanted.view.get(&key.namespace, &key.name);
    let account = found.ok_or_else(|| Failure::no_object(info, &key.name))?;
    let seconds = wanted.spec.expiration_seconds.unwrap_or(SECONDS_DEFAULT);
    bounded(seconds)?;
    let mut bound = match &wanted.spec.bound_object_ref {
        Some(reference) => bind(wanted, reference)?,
        None => Binding::default(),
    };
    bound.namespace = key.namespace.to_string();
    let uid = account.metadata.uid.clone().unwrap_or_default();
    bound.serviceaccount = ObjectId { name: key.name.to_string(), uid };
    let audiences = wanted.spec.audiences.iter().flatten();
    let audiences: Vec<String> =
        audiences.filter(|audience| !audience.is_empty()).cloned().collect();
    let aud = if audiences.is_empty() { own() } else { audiences };

    let begins = now.0.div_euclid(1000);
    let mut exp = begins + seconds;
    if bound.pod.is_some() && seconds == SECONDS_OF_UNAWARE && aud.iter().all(|a| a == ISSUER) {
        bound.warnafter = Some(exp);
        exp = begins + SECONDS_FOR_UNAWARE;
    }
    let sub = format!("system:serviceaccount:{}:{}", key.namespace, key.name);
    let (iss, iat, nbf) = (ISSUER.to_owned(), begins, begins);
    let claims = Claims { aud, exp, iat, iss, jti: id, bound, nbf, sub };
    Ok(Grant { claims, seconds, expires: now.plus_seconds(seconds) })
}

fn bounded(seconds: i64) -> Result<(), Failure> {
    let why = match seconds {
        ..SECONDS_MIN => "may not specify a duration less than 10 minutes",
        SECONDS_MIN..=SECONDS_MAX => return Ok(()),
        _ => "may not specify a duration larger than 2^32 seconds",
    };
    let error = FieldError {
        field: "spec.expirationSeconds".to_owned(),
        reason: Reason::Invalid,
        detail: format!("Invalid value: {seconds}: {why}"),
    };
    Err(Failure::not_valid(("TokenRequest", "authentication.k8s.io"), "", &[error]))
}

/// The object that a token is bound to beside its account, looked up by its reference.
fn bind(wanted: &GrantRequest<'_>, reference: &BoundObjectReference) -> Result<Binding, Failure> {
    let text = |text: &'_ Option<String>| text.clone().unwrap_or_default();
    let (version, kind) = (text(&reference.api_version), text(&reference.kind));
    let (namespace, plural) = match (version.as_str(), kind.as_str()) {
        ("v1", "Pod") => (wanted.key.namespace.as_str(), "pods"),
        ("v1", "Secret") => (wanted.key.namespace.as_str(), "secrets"),
        ("v1", "Node") => ("", "nodes"),
        _ => {
            let (group, version) = version.split_once('/').unwrap_or(("", &version));
            let text =
                format!("cannot bind token to object of type {group}/{version}, Kind={kind}");
            return Err(Failure::bad_request(text));
        }
    };
    let name = text(&reference.name);
    let found = wanted.view.object(&Key::new(GroupKind::new("", &kind), namespace, &name));
    let object = found.ok_or_else(|| {
        let details = crate::Details {
            name: name.clone(),
            kind: plural.to_owned(),
            ..crate::Details::default()
        };
        Failure::not_found(format!("{plural} {name:?} not found")).with(details)
    })?;
    same_object(reference, &kind, object)?;
    let named = Some(ObjectId { name, uid: object.uid().to_owned() });
    match plural {
        "pods" => Ok(Binding { node: node_of(wanted, object)?, pod: named, ..Binding::default() }),
        "secrets" => Ok(Binding { secret: named, ..Binding::default() }),
        _ => Ok(Binding { node: named, ..Binding::default() }),
    }
}

fn same_object(
    reference: &BoundObjectReference,
    kind: &str,
    object: &Object,
) -> Result<(), Failure> {
    match reference.uid.as_deref().filter(|uid| !uid.is_empty()) {
        Some(uid) if uid != object.uid() => {
            let name = &object.key().name;
            let text = format!(
                "Operation cannot be fulfilled on {kind} {:?}: {}",
                name.as_str(),
                other_object(uid)
            );
            Err(Failure::conflict(text))
        }
        _ => Ok(()),
    }
}

fn other_object(uid: &str) -> String {
    format!(
        "the UID in the bound object reference ({uid}) does not match the UID in record. The object \
         might have been deleted and then recreated"
    )
}

/// The node of a pod that runs as this account.
fn node_of(wanted: &GrantRequest<'_>, pod: &Object) -> Result<Option<ObjectId>, Failure> {
    let spec = spec_of(pod);
    let account = spec.and_then(|spec| spec.service_account_name.as_deref()).unwrap_or_default();
    if account != wanted.key.name.as_str() {
        return Err(Failure::bad_request(format!(
            "cannot bind token for serviceaccount {:?} to pod running with different serviceaccount \
             name.",
            wanted.key.name.as_str()
        )));
    }
    let Some(name) = spec.and_then(|spec| spec.node_name.clone()) else { return Ok(None) };
    let node: Option<&Node> = wanted.view.get("", &name);
    let uid = node.and_then(|node| node.metadata.uid.clone()).unwrap_or_default();
    Ok(Some(ObjectId { name, uid }))
}

fn spec_of(pod: &Object) -> Option<&PodSpec> {
    pod.view::<Pod>()?.spec.as_ref()
}

/// Denies a node a token that none of its pods needs: one that is not bound by UID to a pod on this
/// node, or one for an audience that no volume of the pod specifies
/// (kubernetes.io/docs/reference/access-authn-authz/admission-controllers, NodeRestriction).
pub(crate) fn may_node(wanted: &GrantRequest<'_>, user: &User) -> Result<(), Failure> {
    let Some(node) = user.node() else { return Ok(()) };
    let refused = |why: &str| Failure::refused(wanted.info, &wanted.key.name, why);
    let reference = wanted.spec.bound_object_ref.as_ref();
    let to_pod = |of: &&BoundObjectReference| {
        of.api_version.as_deref() == Some("v1") && of.kind.as_deref() == Some("Pod")
    };
    let unbound = || refused("node requested token not bound to a pod");
    let reference = reference.filter(to_pod).ok_or_else(unbound)?;
    let uid = reference.uid.as_deref().filter(|uid| !uid.is_empty());
    let uid =
        uid.ok_or_else(|| refused("node requested token with a pod binding without a uid"))?;
    let name = reference.name.as_deref().unwrap_or_default();
    let key = Key::new(GroupKind::new("", "Pod"), &wanted.key.namespace, name);
    let pod = wanted.view.object(&key).ok_or_else(unbound)?;
    if pod.uid() != uid {
        return Err(refused(&other_object(uid)));
    }
    let spec = spec_of(pod);
    if spec.and_then(|spec| spec.node_name.as_deref()) != Some(node) {
        let why = "node requested token bound to a pod scheduled on a different node";
        return Err(refused(why));
    }
    let audience = match wanted.spec.audiences.as_deref().unwrap_or_default() {
        [] => "",
        [one] => one.as_str(),
        _ => return Err(refused("node may only request 0 or 1 audiences")),
    };
    match spec.is_some_and(|spec| names_audience(spec, audience)) {
        true => Ok(()),
        false => {
            let text = format!("audience {audience:?} not found in pod spec volume");
            Err(refused(&text))
        }
    }
}

/// Whether a volume of a pod holds a token for an audience; an audience without a name is this API.
fn names_audience(spec: &PodSpec, audience: &str) -> bool {
    let plain = |text: &str| if text == ISSUER { String::new() } else { text.to_owned() };
    let volumes = spec.volumes.iter().flatten();
    let projected = volumes.filter_map(|volume| volume.projected.as_ref()?.sources.as_ref());
    let tokens = projected.flatten().filter_map(|source| source.service_account_token.as_ref());
    let mut audiences = tokens.map(|token| token.audience.as_deref().unwrap_or_default());
    audiences.any(|named| plain(named) == plain(audience))
}
