//! The claims of a token, and its holder.

use std::collections::BTreeMap;

use k8s_openapi::{
    Metadata, Resource,
    api::core::v1::{Node, Pod, Secret, ServiceAccount},
    apimachinery::pkg::apis::meta::v1::ObjectMeta,
};
use model::Timestamp;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use state::View;

use super::ISSUER;
use crate::User;

/// Allowed clock skew between servers in seconds, as in Kubernetes. A token is accepted this long
/// before and after its validity period.
pub(super) const LEEWAY_SECONDS: i64 = 60;

/// The claims of a token, as Kubernetes writes them
/// (kubernetes.io/docs/reference/access-authn-authz/service-accounts-admin). Times are in seconds
/// since 1970.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Claims {
    /// The audiences of the token.
    pub(super) aud: Vec<String>,
    /// The end of the token's validity.
    pub(super) exp: i64,
    pub(super) iat: i64,
    pub(super) iss: String,
    /// The id of the token.
    pub(super) jti: String,
    #[serde(rename = "kubernetes.io")]
    pub(super) bound: Binding,
    pub(super) nbf: i64,
    /// `system:serviceaccount:shop:web`
    pub(super) sub: String,
}

/// The object that a token is bound to; without the object the token is invalid.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Binding {
    pub(super) namespace: String,
    /// The node that the token is bound to; for a token that is bound to a pod, the pod's node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) node: Option<ObjectId>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) pod: Option<ObjectId>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) secret: Option<ObjectId>,
    pub(super) serviceaccount: ObjectId,
    /// The time after which the holder should use a new token.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) warnafter: Option<i64>,
}

/// One object, not a later object with the same name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ObjectId {
    pub(super) name: String,
    pub(super) uid: String,
}

/// The holder of a token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Holder {
    pub(crate) user: User,
    /// The audiences of the review that the token is meant for.
    pub(crate) audiences: Vec<String>,
}

impl Claims {
    pub(crate) fn audiences(&self) -> &[String] {
        &self.aud
    }

    /// Whether the cluster issued the token and it is valid now.
    pub(crate) fn is_current(&self, now: Timestamp) -> bool {
        let now = now.0.div_euclid(1000);
        let begins = self.nbf.max(self.iat).saturating_sub(LEEWAY_SECONDS);
        self.iss == ISSUER && (begins..=self.exp.saturating_add(LEEWAY_SECONDS)).contains(&now)
    }

    fn account(&self) -> String {
        format!("system:serviceaccount:{}:{}", self.bound.namespace, self.bound.serviceaccount.name)
    }
}

/// The holder of a token signed by the cluster; `None` if the token is not currently valid, has
/// none of `audiences`, or is bound to an object that no longer exists.
pub(crate) fn holder(
    claims: &Claims,
    view: &View,
    audiences: &[String],
    now: Timestamp,
) -> Option<Holder> {
    let audiences: Vec<String> =
        audiences.iter().filter(|audience| claims.aud.contains(audience)).cloned().collect();
    let good = claims.is_current(now)
        && !audiences.is_empty()
        && claims.sub == claims.account()
        && lives(claims, view, now);
    good.then(|| Holder { user: user(claims), audiences })
}

/// Whether all objects that the token is bound to exist.
fn lives(claims: &Claims, view: &View, now: Timestamp) -> bool {
    let Binding { namespace, node, pod, secret, serviceaccount, .. } = &claims.bound;
    let there = |found: bool, of: &Option<ObjectId>| of.is_none() || found;
    let pod_lives = pod.as_ref().is_some_and(|of| is_there::<Pod>(view, namespace, of, now));
    let secret_lives =
        secret.as_ref().is_some_and(|of| is_there::<Secret>(view, namespace, of, now));
    // A pod's token expires with the pod, even if the node is deleted first.
    let node_lives =
        pod.is_some() || node.as_ref().is_some_and(|of| is_there::<Node>(view, "", of, now));
    is_there::<ServiceAccount>(view, namespace, serviceaccount, now)
        && there(pod_lives, pod)
        && there(secret_lives, secret)
        && there(node_lives, node)
}

/// Whether the object with this UID exists; a terminating object exists until the end of its grace
/// period.
fn is_there<T>(view: &View, namespace: &str, of: &ObjectId, now: Timestamp) -> bool
where
    T: Resource + Metadata<Ty = ObjectMeta> + DeserializeOwned + Send + Sync + 'static,
{
    let Some(meta) = view.get::<T>(namespace, &of.name).map(Metadata::metadata) else {
        return false;
    };
    let goes = meta.deletion_timestamp.as_ref().map(Timestamp::from);
    meta.uid.as_deref() == Some(of.uid.as_str())
        && goes.is_none_or(|at| at.plus_seconds(LEEWAY_SECONDS) >= now)
}

fn user(claims: &Claims) -> User {
    let bound = &claims.bound;
    let account = "system:serviceaccounts";
    let groups = [
        account.to_owned(),
        format!("{account}:{}", bound.namespace),
        "system:authenticated".to_owned(),
    ];
    let mut extra = BTreeMap::new();
    let mut say = |what: &str, value: String| {
        extra.insert(format!("authentication.kubernetes.io/{what}"), vec![value]);
    };
    say("credential-id", format!("JTI={}", claims.jti));
    for (what, of) in [("node", &bound.node), ("pod", &bound.pod)] {
        if let Some(of) = of {
            say(&format!("{what}-name"), of.name.clone());
            say(&format!("{what}-uid"), of.uid.clone());
        }
    }
    let (name, uid) = (claims.account(), bound.serviceaccount.uid.clone());
    User { name, uid, groups: groups.into(), extra }
}
