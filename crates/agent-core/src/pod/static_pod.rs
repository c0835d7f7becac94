//! Static pods: pods that a node runs without a server, from manifests in a local directory
//! (kubernetes.io/docs/tasks/configure-pod-container/static-pod).

use k8s_openapi::api::core::v1::{Pod, PodSpec, Volume};
use kinds::{MIRROR, SYSTEM_PRIORITY_CLASSES, Strictness};
use model::{Key, NodeName, Object, session::ObservedPod};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use crate::storage::volumes::hex;

/// The annotation with the source of the pod's manifest.
const SOURCE: &str = "kubernetes.io/config.source";
/// The annotation with the hash of the pod's manifest.
const HASH: &str = "kubernetes.io/config.hash";

/// The static pod of a file, or the error in the file. The pod's name ends with the name of the
/// node, so that nodes with the same file have different pods.
pub fn of_file(file: Value, node: &NodeName) -> Result<Object, String> {
    if file["kind"] != "Pod" {
        return Err("kind: a static pod manifest must have kind Pod".to_owned());
    }
    let mut value = file;
    let name = value["metadata"]["name"].as_str().unwrap_or_default();
    if name.is_empty() {
        return Err("metadata.name: a name is required".to_owned());
    }
    let name = format!("{name}-{node}");
    let digest = Sha256::digest(format!("{value} {node}"));
    let hash = format!("{}{}", hex(&digest), hex(&digest[8..]));
    let meta = &mut value["metadata"];
    meta["name"] = name.into();
    if meta["namespace"].as_str().is_none_or(str::is_empty) {
        meta["namespace"] = "default".into();
    }
    for (key, text) in [(HASH, hash.as_str()), (SOURCE, "file")] {
        meta["annotations"][key] = text.into();
    }
    let spec = &mut value["spec"];
    spec["nodeName"] = node.as_str().into();
    let class = spec["priorityClassName"].as_str().unwrap_or_default();
    if let Some((_, priority)) = SYSTEM_PRIORITY_CLASSES.iter().find(|(name, _)| *name == class) {
        spec["priority"] = (*priority).into();
    }
    // No taint evicts the pod: only the node stops it.
    let stays = json!({"operator": "Exists", "effect": "NoExecute"});
    match spec["tolerations"].as_array_mut() {
        Some(tolerations) => tolerations.push(stays),
        None => spec["tolerations"] = json!([stays]),
    }
    let admitted = kinds::admit(value, Strictness::Strict)
        .map_err(|errors| errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("; "))?;
    let pod: Option<&Pod> = admitted.object.view();
    if let Some(field) = pod.and_then(|pod| pod.spec.as_ref()).and_then(needs_cluster) {
        return Err(format!("{field}: a static pod cannot reference other objects"));
    }
    let mut value = kinds::create(&admitted.object).value();
    value["metadata"]["uid"] = hash.into();
    Object::from_value(&value).map_err(|e| e.to_string())
}

/// The first field with which a pod uses another object: static pods must run without a server.
fn needs_cluster(spec: &PodSpec) -> Option<&'static str> {
    let needs = |volume: &Volume| {
        let projected = volume.projected.iter().flat_map(|p| p.sources.iter().flatten());
        let only_own = projected.into_iter().all(|source| source.downward_api.is_some());
        volume.config_map.is_some()
            || volume.secret.is_some()
            || volume.persistent_volume_claim.is_some()
            || volume.ephemeral.is_some()
            || !only_own
    };
    let containers = || spec.init_containers.iter().flatten().chain(&spec.containers);
    let mut sources = containers().flat_map(|c| c.env.iter().flatten());
    let from_object = |env: &k8s_openapi::api::core::v1::EnvVar| {
        let from = env.value_from.as_ref();
        from.is_some_and(|from| from.config_map_key_ref.is_some() || from.secret_key_ref.is_some())
    };
    let fields = [
        ("spec.volumes", spec.volumes.iter().flatten().any(needs)),
        ("spec.containers[].env", sources.any(from_object)),
        (
            "spec.containers[].envFrom",
            containers().any(|c| c.env_from.as_ref().is_some_and(|from| !from.is_empty())),
        ),
        ("spec.imagePullSecrets", spec.image_pull_secrets.as_ref().is_some_and(|s| !s.is_empty())),
        ("spec.serviceAccountName", spec.service_account_name.as_deref().is_some_and(is_chosen)),
        ("spec.runtimeClassName", spec.runtime_class_name.is_some()),
        ("spec.resourceClaims", spec.resource_claims.as_ref().is_some_and(|c| !c.is_empty())),
    ];
    fields.into_iter().find(|(_, used)| *used).map(|(field, _)| field)
}

/// Whether a pod chooses its account: every pod has the account `default`, used or not.
fn is_chosen(account: &str) -> bool {
    !matches!(account, "" | "default")
}

/// Whether the API shows exactly these static pods. `known` are the objects from the servers.
pub fn are_shown<'a>(pods: &[Object], known: impl Iterator<Item = &'a Object>) -> bool {
    let mut shown: Vec<(&Key, Option<&str>)> = known
        .filter(|object| is_mirror(object) && !object.is_terminating())
        .map(|object| (object.key(), object.annotation(MIRROR)))
        .collect();
    let mut own: Vec<_> = pods.iter().map(|pod| (pod.key(), pod.annotation(HASH))).collect();
    shown.sort_unstable();
    own.sort_unstable();
    shown == own
}

/// Whether an object is a mirror pod, which only shows a static pod.
pub fn is_mirror(object: &Object) -> bool {
    object.key().is::<Pod>() && object.annotation(MIRROR).is_some()
}

/// The report of a static pod under the uid of its mirror pod; `None` without a mirror pod.
pub fn as_mirror(seen: &ObservedPod, mirror: Option<&Object>) -> Option<ObservedPod> {
    let mirror = mirror.filter(|mirror| is_mirror(mirror))?;
    // The mirror pod was deleted: the static pod keeps running, and gets another mirror pod.
    let gone = seen.gone || mirror.is_terminating();
    Some(ObservedPod { uid: mirror.uid().to_owned(), gone, ..seen.clone() })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(spec: Value) -> Value {
        let mut value = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "web"},
            "spec": {"containers": [{"name": "c", "image": "web:1"}]}});
        value["spec"].as_object_mut().unwrap().extend(spec.as_object().unwrap().clone());
        value
    }

    fn pod(spec: Value) -> Result<Object, String> {
        of_file(file(spec), &NodeName::new("n1"))
    }

    #[test]
    fn static_pod_has_a_node_name_suffix_and_a_content_based_uid() {
        let first = pod(json!({})).unwrap();
        assert_eq!(first.key().to_string(), Key::of::<Pod>("default", "web-n1").to_string());
        assert_eq!(first.annotation(HASH), Some(first.uid()));
        let spec = first.view::<Pod>().unwrap().spec.clone().unwrap();
        assert_eq!(spec.node_name.as_deref(), Some("n1"));
        assert_eq!(first.uid(), pod(json!({})).unwrap().uid(), "the same file, the same pod");
        assert_ne!(first.uid(), pod(json!({"hostNetwork": true})).unwrap().uid());
        let critical = pod(json!({"priorityClassName": "system-node-critical"})).unwrap();
        let priority = critical.view::<Pod>().unwrap().spec.as_ref().unwrap().priority;
        assert_eq!(priority, Some(2_000_001_000));
    }

    #[test]
    fn invalid_static_pod_error_names_the_field() {
        let why = |spec| pod(spec).unwrap_err();
        let secret = json!({"volumes": [{"name": "v", "secret": {"secretName": "s"}}]});
        assert!(why(secret).starts_with("spec.volumes: "));
        assert!(why(json!({"serviceAccountName": "web"})).starts_with("spec.serviceAccountName: "));
        assert!(why(json!({"restartPolicy": "Sometimes"})).contains("restartPolicy"));
        let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "x"}});
        assert!(of_file(service, &NodeName::new("n1")).unwrap_err().starts_with("kind: "));
    }

    #[test]
    fn mirror_pods_must_match_the_running_static_pods() {
        let own = pod(json!({})).unwrap();
        let mirror = |hash: &str| {
            let mut value = own.value();
            value["metadata"]["uid"] = "other".into();
            value["metadata"]["annotations"][MIRROR] = hash.into();
            Object::from_value(&value).unwrap()
        };
        let shown = |pods: &[Object], known: &[Object]| are_shown(pods, known.iter());
        assert!(shown(&[], std::slice::from_ref(&own)), "a pod of its own is not a mirror");
        assert!(!shown(std::slice::from_ref(&own), &[]) && !shown(&[], &[mirror("x")]));
        assert!(!shown(std::slice::from_ref(&own), &[mirror("x")]));
        assert!(shown(std::slice::from_ref(&own), &[mirror(own.uid())]));
        let seen = ObservedPod {
            key: own.key().clone(),
            uid: own.uid().to_owned(),
            status: Box::default(),
            gone: false,
        };
        assert_eq!(as_mirror(&seen, None), None);
        assert_eq!(as_mirror(&seen, Some(&mirror("x"))).unwrap().uid, "other");
    }
}
