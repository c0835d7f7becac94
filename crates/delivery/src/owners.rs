//! Follows owner references.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use model::{GroupKind, Key, Object};
use state::View;

/// Maximum length of a chain of owners; a longer one is a cycle.
const OWNERS_MAX: usize = 8;

/// The object that an owner reference names, if it exists.
pub(crate) fn owner<'a>(
    view: &'a View,
    of: &Object,
    reference: &OwnerReference,
) -> Option<&'a Object> {
    let kind = GroupKind::from_api_version(&reference.api_version, &reference.kind);
    let find = |namespace: &str| view.object(&Key::new(kind.clone(), namespace, &reference.name));
    find(&of.key().namespace).or_else(|| find("")).filter(|owner| owner.uid() == reference.uid)
}

/// Whether an object is being deleted, or will be with its owners.
pub(crate) fn is_going(view: &View, object: &Object) -> bool {
    let mut level = vec![object];
    for _ in 0..OWNERS_MAX {
        level.retain(|one| !one.is_terminating());
        if level.iter().any(|one| one.owners().is_empty()) {
            return false;
        }
        let owners =
            level.iter().flat_map(|one| one.owners().iter().filter_map(|to| owner(view, one, to)));
        level = owners.take(OWNERS_MAX).collect();
    }
    level.is_empty()
}
