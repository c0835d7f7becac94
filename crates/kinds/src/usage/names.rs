//! The names of the resources that a ResourceQuota counts.

/// Objects that a quota may count by their plural alone, besides `count/…`.
pub(super) const BARE: [&str; 7] = [
    "configmaps",
    "persistentvolumeclaims",
    "pods",
    "replicationcontrollers",
    "resourcequotas",
    "secrets",
    "services",
];

/// The names for counts of certain Services.
pub(super) const OF_SERVICES: [&str; 2] = ["services.loadbalancers", "services.nodeports"];

/// The counted resource of a PVC.
pub(super) const STORAGE: &str = "requests.storage";

/// The text between the name of a StorageClass and a resource that is counted for that class.
pub(super) const OF_CLASS: &str = ".storageclass.storage.k8s.io/";

/// The counted resources of a pod: alone, with `requests.…` and with `limits.…`.
pub const COMPUTE: [&str; 3] = ["cpu", "memory", "ephemeral-storage"];

/// Whether a quota of this name counts objects.
pub(crate) fn is_count(name: &str) -> bool {
    BARE.contains(&name) || OF_SERVICES.contains(&name)
}

/// The resource of pods that a quota of this name sums up.
pub(crate) fn computed(name: &str) -> Option<&str> {
    let of = name.strip_prefix("requests.").or_else(|| name.strip_prefix("limits."));
    Some(of.unwrap_or(name)).filter(|of| COMPUTE.contains(of))
}

/// Whether Kubernetes defines the name of a quota.
pub(crate) fn is_standard(name: &str) -> bool {
    let huge = name.strip_prefix("requests.").unwrap_or(name).starts_with("hugepages-");
    huge || name == STORAGE || is_count(name) || computed(name).is_some()
}
