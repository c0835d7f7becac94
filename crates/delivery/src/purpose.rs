//! The purpose of a commit, as recorded in its trailers: an ordinary change, an operational write,
//! or a rollback.
//!
//! Anyone with push access can write these trailers. They grant nothing that could not be achieved
//! by editing the manifests or using other trailers.

use k8s_openapi::api::{
    batch::v1::Job,
    core::v1::{PersistentVolume, PersistentVolumeClaim},
};
use kinds::CommitPurpose;
use model::{CommitName, Key};
use serde_json::Value;
use state::View;

use crate::candidate::Facts;

/// The trailer of an automatic rollback, with the commit whose rollout failed.
pub const REVERT_TRAILER: &str = "Mainstay-Reverts";

/// The trailer of an operational write, with the kind of operation.
pub const OPERATION_TRAILER: &str = "Mainstay-Operation";

/// The trailer of a manual rollback to a commit whose `PreSync` hook failed, with that commit.
pub const SKIPS_HOOKS_TRAILER: &str = "Mainstay-Skips-Hooks";

/// The trailer that identifies the client that created a commit.
pub const VIA_TRAILER: &str = "Via";

/// The value of [`VIA_TRAILER`] in a manual rollback.
pub const VIA_ROLLBACK: &str = "mainstay rollback";

/// The value of [`VIA_TRAILER`] in the commit that adds Prometheus, Alertmanager and Grafana.
pub const VIA_MONITORING: &str = "mainstay monitoring enable";

/// The annotation that `kubectl rollout restart` sets in a pod template.
pub(crate) const RESTARTED_AT: &str = "kubectl.kubernetes.io/restartedAt";

/// The value of the last trailer with this name.
pub(crate) fn trailer<'a>(trailers: &'a [(String, String)], name: &str) -> Option<&'a str> {
    let (_, value) = trailers.iter().rev().find(|(key, _)| key.eq_ignore_ascii_case(name))?;
    Some(value.trim())
}

/// The purpose that a commit's message declares.
pub fn declared(trailers: &[(String, String)]) -> CommitPurpose {
    let is_manual_rollback = trailer(trailers, VIA_TRAILER) == Some(VIA_ROLLBACK);
    if is_manual_rollback || trailer(trailers, REVERT_TRAILER).is_some() {
        CommitPurpose::Rollback
    } else if trailer(trailers, OPERATION_TRAILER).is_some() {
        CommitPurpose::Operation
    } else {
        CommitPurpose::Change
    }
}

/// The commit whose changes a manual rollback applies without their hooks.
pub(crate) fn skips_hooks_of(trailers: &[(String, String)]) -> Option<CommitName> {
    CommitName::parse(trailer(trailers, SKIPS_HOOKS_TRAILER)?)
}

/// The purpose with which a commit is accepted. A commit that arrives together with other commits
/// is an ordinary change, regardless of its message.
pub(crate) fn of(view: &View, facts: &Facts) -> CommitPurpose {
    let is_alone = view.head_of(&facts.spec.source).is_some_and(|head| {
        head.commit == facts.commit || facts.spec.parents == [head.commit.as_str()]
    });
    if is_alone { declared(&facts.trailers) } else { CommitPurpose::Change }
}

/// Whether `git revert` wrote this subject. The revert of a revert applies a change again.
pub(crate) fn is_git_revert(subject: &str) -> bool {
    let mut rest = subject;
    let mut is_revert = false;
    while let Some(inner) = rest.strip_prefix("Revert \"") {
        (rest, is_revert) = (inner, !is_revert);
    }
    is_revert != (rest != subject && rest.starts_with("Roll back "))
}

/// A write that operates a workload and does not change what it runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// A change of the number of replicas.
    Scale,
    /// `kubectl rollout restart`.
    Restart,
    /// A change of a PersistentVolumeClaim or a PersistentVolume.
    Volume,
    /// The deletion of a Job.
    DeleteJob,
}

impl Operation {
    /// The operation that changes the manifest `before` to `after`; `None` for any other write.
    pub fn of(key: &Key, before: Option<&Value>, after: Option<&Value>) -> Option<Self> {
        let before = before?;
        let Some(after) = after else { return key.is::<Job>().then_some(Self::DeleteJob) };
        if key.is::<PersistentVolumeClaim>() || key.is::<PersistentVolume>() {
            return Some(Self::Volume);
        }
        if !kinds::is_workload(key) {
            return None;
        }
        if without_replicas(before) == without_replicas(after) {
            return Some(Self::Scale);
        }
        (without_restart(before) == without_restart(after)).then_some(Self::Restart)
    }

    /// The value of [`OPERATION_TRAILER`].
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Scale => "scale",
            Self::Restart => "restart",
            Self::Volume => "volume",
            Self::DeleteJob => "delete-job",
        }
    }
}

fn without_replicas(manifest: &Value) -> Value {
    let mut manifest = manifest.clone();
    if let Some(spec) = manifest.get_mut("spec").and_then(Value::as_object_mut) {
        spec.remove("replicas");
    }
    manifest
}

fn without_restart(manifest: &Value) -> Value {
    let mut manifest = manifest.clone();
    let metadata = manifest.pointer_mut("/spec/template/metadata").and_then(Value::as_object_mut);
    if let Some(metadata) = metadata
        && let Some(Value::Object(annotations)) = metadata.get_mut("annotations")
    {
        annotations.remove(RESTARTED_AT);
        if annotations.is_empty() {
            metadata.remove("annotations");
        }
    }
    manifest
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn write_is_classified_as_an_operation_only_without_other_changes() {
        let deployment = |replicas: u32, image: &str, metadata: Value| {
            json!({"spec": {"replicas": replicas,
                "template": {"metadata": metadata, "spec": {"containers": [{"image": image}]}}}})
        };
        let before = deployment(1, "web:1", json!({}));
        let restarted = json!({"annotations": {RESTARTED_AT: "2026-01-01T00:00:00Z"}});
        let of = |key: &str, after: Option<Value>| {
            Operation::of(&Key::parse(key).unwrap(), Some(&before), after.as_ref())
        };
        let web = |after| of("Deployment.apps/shop/web", Some(after));
        assert_eq!(web(deployment(0, "web:1", json!({}))), Some(Operation::Scale));
        assert_eq!(web(deployment(1, "web:1", restarted.clone())), Some(Operation::Restart));
        assert_eq!(web(deployment(0, "web:2", json!({}))), None);
        assert_eq!(web(deployment(1, "web:2", restarted)), None);
        assert_eq!(of("Deployment.apps/shop/web", None), None);
        assert_eq!(of("Job.batch/shop/migration", None), Some(Operation::DeleteJob));
        let claim = "PersistentVolumeClaim/shop/data";
        assert_eq!(of(claim, Some(json!({}))), Some(Operation::Volume));
        assert_eq!(of(claim, None), None, "deleting data waits for Git");
    }

    #[test]
    fn revert_of_a_revert_is_not_classified_as_a_revert() {
        assert!(is_git_revert(r#"Revert "web 2""#));
        assert!(!is_git_revert(r#"Revert "Revert "web 2"""#));
        assert!(is_git_revert(r#"Revert "Revert "Revert "web 2""""#));
        assert!(!is_git_revert(r#"Revert "Roll back to 1a2b3c4 "web 1"""#));
        assert!(!is_git_revert("Revert the colours of the logo"));
    }
}
