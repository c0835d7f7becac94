//! The user of a request: from a certificate, a token, or by impersonation.

use std::collections::BTreeMap;

use admission::rbac::RbacUser;

use crate::Failure;

/// The user of a request without credentials.
pub(crate) const ANONYMOUS: &str = "system:anonymous";
/// The group of requests without credentials.
pub(crate) const UNAUTHENTICATED: &str = "system:unauthenticated";
/// The group of all authenticated users.
pub(crate) const AUTHENTICATED: &str = "system:authenticated";

/// The user of a client's verified certificate: CN is the name, every O a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    /// `kubernetes-admin`
    pub user: String,
    /// `system:masters`
    pub groups: Vec<String>,
}

/// The user of a request, as authorization, audit and metrics see it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct User {
    /// `jane`, `system:serviceaccount:shop:web`
    pub name: String,
    /// Distinguishes users of the same name; empty when the credential has no such id.
    pub uid: String,
    /// `system:authenticated` and the groups of the credential.
    pub groups: Vec<String>,
    /// Further attributes of the credential, by name.
    pub extra: BTreeMap<String, Vec<String>>,
}

impl User {
    /// The owner of a certificate: CN is the user, every O a group.
    pub fn of(peer: &Peer) -> Self {
        Self::named(&peer.user, peer.groups.clone()).authenticated()
    }

    /// The user of a request without credentials.
    pub fn anonymous() -> Self {
        Self::named(ANONYMOUS, vec![UNAUTHENTICATED.to_owned()])
    }

    /// The user in the form that roles and bindings are checked against.
    pub(crate) fn who(&self) -> RbacUser<'_> {
        RbacUser { name: &self.name, groups: &self.groups }
    }

    /// Whether the user belongs to a group.
    pub fn is_in(&self, group: &str) -> bool {
        self.groups.iter().any(|found| found == group)
    }

    /// The namespace and name of the user's service account.
    pub fn service_account(&self) -> Option<(&str, &str)> {
        self.name.strip_prefix("system:serviceaccount:")?.split_once(':')
    }

    /// The node name, if the user is a node.
    pub fn node(&self) -> Option<&str> {
        self.name.strip_prefix("system:node:").filter(|_| self.is_in("system:nodes"))
    }

    pub(crate) fn named(name: &str, groups: Vec<String>) -> Self {
        Self { name: name.to_owned(), groups, ..Self::default() }
    }

    pub(crate) fn authenticated(mut self) -> Self {
        if !self.is_in(AUTHENTICATED) {
            self.groups.push(AUTHENTICATED.to_owned());
        }
        self
    }
}

/// The authenticated user, in the extensions of a request that impersonates another one.
#[derive(Clone)]
pub(crate) struct Impersonator(pub(crate) User);

/// The response to any invalid credential, worded as in Kubernetes: it must not reveal the reason.
pub(crate) fn unauthorized() -> Failure {
    Failure::unauthorized("Unauthorized")
}
