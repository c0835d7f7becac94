//! The fields that only a commit changes, even where the manifest omits them: what runs, and what
//! is allowed.

use model::Key;
use serde_json::Value;

use super::path::FieldPath;

/// The built-in kinds that consist of RBAC or policy rules.
const RULE_KINDS: [&str; 13] = [
    "ClusterRole",
    "ClusterRoleBinding",
    "Freeze",
    "GitSource",
    "LimitRange",
    "MutatingAdmissionPolicy",
    "MutatingAdmissionPolicyBinding",
    "NetworkPolicy",
    "ResourceQuota",
    "Role",
    "RoleBinding",
    "ValidatingAdmissionPolicy",
    "ValidatingAdmissionPolicyBinding",
];

/// The domains of the labels and annotations that are rules, or say how a commit is applied.
const RULE_DOMAINS: [&str; 9] = [
    "argocd.argoproj.io",
    "config.kubernetes.io",
    "helm.sh",
    "kustomize.toolkit.fluxcd.io",
    "mainstay.io",
    "pod-security.kubernetes.io",
    "rbac.authorization.k8s.io",
    "security.alpha.kubernetes.io",
    "security.beta.kubernetes.io",
];

/// The prefix of the environment variables with which Reloader restarts pods.
const RELOADER_PREFIX: &str = "STAKATER_";

/// Whether a change of this field, which results in `after`, needs a commit.
pub(super) fn is_protected(key: &Key, path: &FieldPath, after: &Value) -> bool {
    match path.names().as_slice() {
        ["metadata", _, name] => is_rule(name),
        ["metadata", ..] => false,
        _ if crate::lookup(&key.kind).is_none() => false,
        ["spec", "template", pod @ ..] | ["spec", "jobTemplate", "spec", "template", pod @ ..] => {
            !is_restart_marker(pod, path, after)
        }
        _ => RULE_KINDS.contains(&key.kind.kind.as_str()),
    }
}

fn is_rule(name: &str) -> bool {
    let Some((domain, _)) = name.split_once('/') else { return false };
    RULE_DOMAINS.iter().any(|known| domain.ends_with(known))
}

fn is_restart_marker(in_pod: &[&str], path: &FieldPath, after: &Value) -> bool {
    match in_pod {
        ["metadata", "annotations", name] => !is_rule(name),
        ["spec", "containers" | "initContainers", "env"] => {
            path.get(after).is_some_and(|variable| {
                variable["name"].as_str().is_some_and(|name| name.starts_with(RELOADER_PREFIX))
                    && variable["valueFrom"].is_null()
            })
        }
        _ => false,
    }
}
