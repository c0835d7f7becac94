//! The files that a pod uses to access the API: a service account token, the cluster's CA
//! certificates and the namespace name.

use k8s_openapi::api::core::v1::{PodSpec, ServiceAccount, Volume};
use model::{Object, fnv1a, name_suffix};
use serde_json::{Map, Value, json};

/// The directory in which clients look for the files (`rest.InClusterConfig` of client-go).
const PATH: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

/// The prefix of the volume's name.
const PREFIX: &str = "kube-api-access-";

/// The token lifetime, in seconds. Kubernetes recognizes from this value that the pod's author did
/// not choose it.
const TOKEN_SECONDS: i64 = 3607;

/// Marks a pod as the mirror of a static pod, which its node runs directly.
pub const MIRROR: &str = "kubernetes.io/config.mirror";

/// The namespace of the pods that represent mainstay's components.
pub const MIRRORS_NAMESPACE: &str = "kube-system";

/// The mainstay components that are shown as pods, named after the Kubernetes components. The
/// mirror pod of a component has that name as the value of [`MIRROR`]; a static pod has a hash
/// there.
pub const PARTS: [&str; 6] = [
    "etcd",
    "kube-apiserver",
    "kube-controller-manager",
    "kube-scheduler",
    "kube-proxy",
    "coredns",
];

/// Whether a pod represents a mainstay component. Such a pod is neither scheduled nor counted.
pub fn is_part_pod(object: &Object) -> bool {
    object.key().namespace == MIRRORS_NAMESPACE
        && object.key().kind.kind == "Pod"
        && object.annotation(MIRROR).is_some_and(|part| PARTS.contains(&part))
}

/// Gives a new pod the volume with the files, and mounts it into every container that has no other
/// mount at the same path. Does nothing if the pod, or else its `account`, turns this off.
///
/// Runs once for each pod, before it is stored: the API, commits and controllers call it. The name
/// of the volume is the same on every server. Source: Kubernetes' ServiceAccount admission
/// (kubernetes.io/docs/reference/access-authn-authz/service-accounts-admin).
pub fn give_api_access(pod: &mut Value, account: Option<&ServiceAccount>) {
    let meta = &pod["metadata"];
    let mirror = meta["annotations"].get(MIRROR).is_some();
    let fresh = fresh_name(meta);
    let spec = &mut pod["spec"];
    let wanted = spec["automountServiceAccountToken"].as_bool();
    let wanted = wanted.or(account.and_then(|a| a.automount_service_account_token));
    if mirror || wanted == Some(false) || !spec.is_object() {
        return;
    }
    let own = items(spec, "volumes").find_map(|v| Some(volume_name(v)?.to_owned()));
    let volume = own.clone().unwrap_or(fresh);
    let mut used = false;
    for field in ["initContainers", "containers"] {
        for container in spec.get_mut(field).and_then(Value::as_array_mut).into_iter().flatten() {
            used |= mount(container, &volume);
        }
    }
    if own.is_none() && used {
        push(spec, "volumes", json!({ "name": volume, "projected": projection() }));
    }
}

/// A copy of a pod with another name. The name of its volume follows the pod's name, unless the
/// author of the pod chose the volume's name.
pub fn renamed_pod(pod: &Object, name: &str) -> Value {
    let mut value = pod.value();
    let before = fresh_name(&value["metadata"]);
    value["metadata"]["name"] = name.into();
    let after = fresh_name(&value["metadata"]);
    let spec = &mut value["spec"];
    rename(spec, "volumes", &before, &after);
    for field in ["initContainers", "containers"] {
        for container in spec.get_mut(field).and_then(Value::as_array_mut).into_iter().flatten() {
            rename(container, "volumeMounts", &before, &after);
        }
    }
    value
}

/// The name of the volume for a pod with these metadata.
fn fresh_name(meta: &Value) -> String {
    let name = format!("{}/{}", meta["namespace"].as_str().unwrap_or_default(), meta["name"]);
    format!("{PREFIX}{}", name_suffix(fnv1a(name.as_bytes())))
}

fn rename(of: &mut Value, field: &str, before: &str, after: &str) {
    let items = of.get_mut(field).and_then(Value::as_array_mut).into_iter().flatten();
    for item in items.filter(|item| item["name"] == before) {
        item["name"] = after.into();
    }
}

/// Copies the volume from the stored pod to a new spec that does not have it.
pub(crate) fn keep_api_access(spec: &mut PodSpec, live: &PodSpec) {
    let is_ours = |name: &str| name.starts_with(PREFIX);
    let live_volume = live.volumes.iter().flatten().find(|v| is_ours(&v.name));
    let own = |v: &Volume| is_ours(&v.name);
    let Some(live_volume) = live_volume.filter(|_| !spec.volumes.iter().flatten().any(own)) else {
        return;
    };
    let pairs = spec.containers.iter_mut().zip(&live.containers);
    let inits = spec.init_containers.iter_mut().flatten();
    for (new, old) in pairs.chain(inits.zip(live.init_containers.iter().flatten())) {
        let kept = old.volume_mounts.iter().flatten().filter(|m| m.name == live_volume.name);
        let kept: Vec<_> = kept.cloned().collect();
        if !kept.is_empty() {
            new.volume_mounts.get_or_insert_default().extend(kept);
        }
    }
    spec.volumes.get_or_insert_default().push(live_volume.clone());
}

/// Removes from a pod the fields that the cluster filled in: the node and the volume.
pub fn unplace(pod: &mut Value) {
    let Some(spec) = pod.get_mut("spec").and_then(Value::as_object_mut) else { return };
    spec.remove("nodeName");
    let without = |of: &mut Map<String, Value>, field: &str| {
        let Some(items) = of.get_mut(field).and_then(Value::as_array_mut) else { return };
        items.retain(|item| volume_name(item).is_none());
        if items.is_empty() {
            of.remove(field);
        }
    };
    without(spec, "volumes");
    for field in ["initContainers", "containers"] {
        let containers = spec.get_mut(field).and_then(Value::as_array_mut).into_iter().flatten();
        containers.filter_map(Value::as_object_mut).for_each(|one| without(one, "volumeMounts"));
    }
}

fn volume_name(volume: &Value) -> Option<&str> {
    volume["name"].as_str().filter(|name| name.starts_with(PREFIX))
}

fn items<'a>(of: &'a Value, field: &str) -> impl Iterator<Item = &'a Value> {
    of[field].as_array().into_iter().flatten()
}

/// Mounts the volume, unless the container has another mount at the same path; returns whether it
/// did.
fn mount(container: &mut Value, volume: &str) -> bool {
    let taken = items(container, "volumeMounts").any(|m| m["mountPath"] == PATH);
    if !taken {
        push(
            container,
            "volumeMounts",
            json!({
                "name": volume, "readOnly": true, "mountPath": PATH,
            }),
        );
    }
    !taken
}

fn push(to: &mut Value, field: &str, item: Value) {
    let Some(fields) = to.as_object_mut() else { return };
    let list = fields.entry(field).or_insert_with(|| json!([]));
    if list.is_null() {
        *list = json!([]);
    }
    if let Some(list) = list.as_array_mut() {
        list.push(item);
    }
}

fn projection() -> Value {
    let field = json!({ "apiVersion": "v1", "fieldPath": "metadata.namespace" });
    json!({ "defaultMode": 0o644, "sources": [
        { "serviceAccountToken": { "path": "token", "expirationSeconds": TOKEN_SECONDS } },
        { "configMap": {
            "name": "kube-root-ca.crt", "items": [{ "key": "ca.crt", "path": "ca.crt" }],
        } },
        { "downwardAPI": { "items": [{ "path": "namespace", "fieldRef": field }] } },
    ] })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pod(spec: Value) -> Value {
        json!({ "metadata": { "name": "web", "namespace": "shop" }, "spec": spec })
    }

    fn account(automount: Option<bool>) -> ServiceAccount {
        ServiceAccount { automount_service_account_token: automount, ..Default::default() }
    }

    fn has(mut value: Value, account: Option<&ServiceAccount>) -> bool {
        give_api_access(&mut value, account);
        items(&value["spec"], "volumes").any(|v| volume_name(v).is_some())
    }

    #[test]
    fn pod_automount_setting_overrides_the_service_account() {
        let spec = |own: Value| {
            pod(json!({ "automountServiceAccountToken": own, "containers": [{ "name": "c" }] }))
        };
        let (yes, no) = (account(Some(true)), account(Some(false)));
        for (own, of_account, mounted) in [
            (Value::Null, None, true),
            (Value::Null, Some(&no), false),
            (json!(true), Some(&no), true),
            (json!(false), Some(&yes), false),
        ] {
            assert_eq!(has(spec(own.clone()), of_account), mounted, "{own} {of_account:?}");
        }
    }

    #[test]
    fn token_volume_injection_is_idempotent_and_respects_existing_mounts() {
        let taken = json!([{ "name": "own", "mountPath": PATH }]);
        let one = pod(json!({ "containers": [{ "name": "c", "volumeMounts": taken }] }));
        assert!(!has(one.clone(), None), "nobody would see it");
        let mut twice = pod(json!({ "containers": [{ "name": "c" }] }));
        give_api_access(&mut twice, None);
        let once = twice.clone();
        give_api_access(&mut twice, None);
        assert_eq!(twice, once);
        // Wrong types are ignored here, and admission reports them.
        for odd in [json!({ "containers": "x" }), json!({ "containers": [7], "volumes": {} })] {
            give_api_access(&mut pod(odd), None);
        }
    }

    /// Guards against a pod whose containers are created again because the name of its volume
    /// changed.
    #[test]
    fn renamed_pod_gets_the_token_volume_name_of_its_new_name() {
        let made = |name: &str| {
            let mut value = pod(json!({ "containers": [{ "name": "c" }], "volumes": [
                { "name": "kube-api-access-own", "emptyDir": {} },
            ] }));
            value["apiVersion"] = "v1".into();
            value["kind"] = "Pod".into();
            value["metadata"]["name"] = name.into();
            if name != "as it is" {
                value["spec"]["volumes"] = json!([{ "name": "data", "emptyDir": {} }]);
                give_api_access(&mut value, None);
            }
            Object::from_value(&value).unwrap()
        };
        assert_eq!(renamed_pod(&made("a"), "b"), made("b").value());
        let own = renamed_pod(&made("as it is"), "b");
        assert_eq!(own["spec"], made("as it is").value()["spec"]);
    }

    /// The file in Git has no such volume; a change of the file must not remove it from the pod.
    #[test]
    fn update_without_the_token_volume_keeps_it() {
        let mut live = pod(json!({ "containers": [{ "name": "c" }] }));
        let read = |value: &Value| serde_json::from_value::<PodSpec>(value["spec"].clone());
        let mut written = read(&live).unwrap();
        give_api_access(&mut live, None);
        let live = read(&live).unwrap();
        keep_api_access(&mut written, &live);
        assert_eq!(written, live);
        keep_api_access(&mut written, &live);
        assert_eq!(written, live);
    }
}
