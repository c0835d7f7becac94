//! The CLI subcommands that need no RBAC rule for their path, so that a team can use them in its
//! own namespace.

use state::View;

use super::{Action, Target, may};
use crate::{RequestInfo, ResourceInfo, User, caller::AUTHENTICATED, query::Query};

/// Whether a request reads only what the user's permissions in one namespace already expose. The
/// `why` handler also checks permissions on the queried objects.
pub(super) fn allows(view: &View, user: &User, info: &RequestInfo, query: &Query) -> bool {
    match (info.verb, info.path.as_str()) {
        // The public keys for `seal`.
        ("get", "/mainstay/v1/recipients") => user.is_in(AUTHENTICATED),
        ("get", "/mainstay/v1/status" | "/mainstay/v1/why") => {
            query.get("namespace").is_some_and(|namespace| sees_pods(view, user, namespace))
        }
        _ => false,
    }
}

fn sees_pods(view: &View, user: &User, namespace: &str) -> bool {
    ["pods", "events"].into_iter().all(|resource| {
        let (resource, namespace) = (resource.to_owned(), namespace.to_owned());
        let resource = ResourceInfo { resource, namespace, ..ResourceInfo::default() };
        may(view, &Action { user, verb: "list", target: Target::Resource(&resource, "") })
    })
}
