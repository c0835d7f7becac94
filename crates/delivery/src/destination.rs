//! Chooses the source in whose repository a new object is committed.

use k8s_openapi::api::core::v1::{LimitRange, Namespace, ResourceQuota};
use kinds::GitSource;
use model::Key;
use state::{MAIN_SOURCE, View};

use crate::source_policy;

/// The API groups of access control and of policies.
const POLICY_GROUPS: [&str; 2] = ["rbac.authorization.k8s.io", "admissionregistration.k8s.io"];

/// The source or unit for an object that is not in Git: that of its namespace if there is exactly
/// one that accepts it, and otherwise `main`.
pub fn of_new_object<'a>(view: &'a View, key: &Key) -> &'a str {
    if key.namespace.is_empty() || limits_a_team(key) {
        return MAIN_SOURCE;
    }
    let mut sources = source_policy::guests(view).filter(|(name, source)| {
        manages(view, name, source, &key.namespace)
            && is_writable(view, name, source)
            && source_policy::may_access(view, name, &source.spec, "create", key)
    });
    match (sources.next(), sources.next()) {
        (Some((name, _)), None) => name,
        _ => MAIN_SOURCE,
    }
}

/// Whether an object restricts a team, which could lift the restriction in its own repository.
fn limits_a_team(key: &Key) -> bool {
    key.is::<ResourceQuota>()
        || key.is::<LimitRange>()
        || key.is::<k8s_openapi::api::networking::v1::NetworkPolicy>()
        || POLICY_GROUPS.contains(&key.kind.group.as_str())
}

/// Whether a source has the Namespace object, or is restricted to namespaces that include it. All
/// units share that restriction, so a unit must also have an object there.
fn manages(view: &View, name: &str, source: &GitSource, namespace: &str) -> bool {
    let has_objects = || view.origins_in(name).any(|(key, _)| key.namespace == namespace);
    view.origin_in(name, &Key::of::<Namespace>("", namespace)).is_some()
        || source.spec.namespaces.iter().any(|one| one == namespace)
            && (source.parent().is_none() || has_objects())
}

/// Whether the cluster can add a file to the source and apply the commit.
fn is_writable(view: &View, name: &str, source: &GitSource) -> bool {
    let spec = &source.spec;
    view.head_of(name).is_some()
        && !spec.suspend
        && spec.reference.tag.is_none()
        && spec.reference.commit.is_none()
        && spec.helm.is_none()
        && spec.verify.is_none()
}
