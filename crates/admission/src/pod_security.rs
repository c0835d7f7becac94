//! Pod Security Standards, selected by the labels of a namespace
//! (kubernetes.io/docs/concepts/security/pod-security-standards and pod-security-admission).
//!
//! The labels `pod-security.kubernetes.io/enforce`, `warn` and `audit` set a level, and `…-version`
//! the version of Kubernetes whose rules apply.

use k8s_openapi::api::core::v1::Namespace;
use model::Key;
use serde_json::Value;

use super::{Attempt, Refusal, pod::namespace_and_name, pod_standards};

const LABEL: &str = "pod-security.kubernetes.io/";

/// Rejects a pod that does not meet the level of its namespace, and returns warnings.
pub(super) fn validate(attempt: &Attempt<'_>, value: &Value) -> Result<Vec<String>, Refusal> {
    let Some(pod) = pod_of(attempt, value) else { return Ok(Vec::new()) };
    let (namespace, name) = namespace_and_name(value);
    let namespace = attempt.view.object(&Key::of::<Namespace>("", &namespace));
    let label = |mode: &str| {
        let label = |name: String| namespace?.meta().labels.as_ref()?.get(&name).cloned();
        let version = label(format!("{LABEL}{mode}-version"));
        let level = label(format!("{LABEL}{mode}"))?;
        Some((level, version.unwrap_or_else(|| "latest".to_owned())))
    };
    let is_pod = attempt.is("", "pods");
    let found = |mode: &str| {
        let (word, version) = label(mode)?;
        let broken = pod_standards::broken(&word, &version, pod);
        (!broken.is_empty())
            .then(|| format!("PodSecurity \"{word}:{version}\": {}", broken.join(", ")))
    };
    if let Some(text) = found("enforce").filter(|_| is_pod) {
        return Err(attempt.refused(&name, &format!("violates {text}")));
    }
    Ok(found("warn").map(|text| format!("would violate {text}")).into_iter().collect())
}

/// Whether an object has a pod spec.
pub(super) fn concerns(attempt: &Attempt<'_>) -> bool {
    place_of(attempt).is_some()
}

/// The path of the pod, or of its template, in objects of a kind.
fn place_of(attempt: &Attempt<'_>) -> Option<&'static str> {
    Some(match (attempt.info.group.as_str(), attempt.info.plural.as_str()) {
        ("", "pods") => "",
        ("apps", "deployments" | "replicasets" | "daemonsets" | "statefulsets")
        | ("batch", "jobs")
        | ("", "replicationcontrollers") => "/spec/template",
        ("batch", "cronjobs") => "/spec/jobTemplate/spec/template",
        ("", "podtemplates") => "/template",
        _ => return None,
    })
}

/// The pod or template of an object; `None` when the object has none, or when a write changes
/// nothing that the standards check.
fn pod_of<'a>(attempt: &Attempt<'_>, value: &'a Value) -> Option<&'a Value> {
    let pointer = place_of(attempt)?;
    let pod = value.pointer(pointer).filter(|pod| !pod["spec"].is_null())?;
    let live = attempt.live.map(model::Object::value);
    let same = live.as_ref().and_then(|live| live.pointer(pointer)).is_some_and(|before| {
        before["spec"] == pod["spec"]
            && pod_standards::forbidden_annotations(before)
                == pod_standards::forbidden_annotations(pod)
    });
    (!same).then_some(pod)
}
