//! Environment variables: references, `$(NAME)` and fields of the pod.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{
    ConfigMap, Container, EnvVarSource, ObjectFieldSelector, PersistentVolume,
    PersistentVolumeClaim, Pod, ResourceFieldSelector, Secret,
};
use model::{Key, Object, Objects, Quantity, Seal};

use super::{
    credentials::{CredentialNeed, Credentials},
    resources,
    service_env::service_env,
    size_budget::{STRING_BYTES_MAX, SizeBudget},
};
use crate::{network::ipam::Addresses, node_status::facts::NodeFacts};

/// The objects and values that references may use.
#[derive(Clone, Copy)]
pub struct Scope<'a> {
    /// The pod of the container.
    pub pod: &'a Pod,
    /// ConfigMaps, Secrets and other objects, by key.
    pub objects: &'a Objects,
    /// The facts of the node.
    pub node: &'a NodeFacts,
    /// The pod's addresses, once the pod has them.
    pub pod_ips: Addresses,
    /// The credentials for the pod's volumes that have arrived.
    pub credentials: &'a Credentials,
}

impl<'a> Scope<'a> {
    fn namespace(&self) -> &'a str {
        self.pod.metadata.namespace.as_deref().unwrap_or_default()
    }

    /// A credential of the pod, or the reason why it is missing; the reason is empty while the
    /// request runs.
    pub fn credential(&self, need: &CredentialNeed) -> Result<&'a str, String> {
        match self.credentials.get(need) {
            Some(Ok(credential)) => Ok(&credential.text),
            Some(Err(why)) => Err(match need {
                CredentialNeed::Token { .. } => format!("failed to fetch token: {why}"),
                CredentialNeed::Certificate(need) => {
                    format!("failed to get a certificate from signer {:?}: {why}", need.signer)
                }
            }),
            None => Err(String::new()),
        }
    }

    fn service_env(&self) -> BTreeMap<String, String> {
        let links = self.pod.spec.as_ref().and_then(|spec| spec.enable_service_links);
        service_env(self.objects, self.namespace(), links != Some(false))
    }

    /// An object in the pod's namespace, or the copy of it that a stable version keeps during a
    /// release.
    fn configuration<T: k8s_openapi::Resource>(&self, name: &str) -> Option<&'a Object> {
        let get = |name: &str| self.objects.get(&Key::of::<T>(self.namespace(), name));
        let mut sets = self
            .pod
            .metadata
            .owner_references
            .iter()
            .flatten()
            .filter(|owner| owner.kind == "ReplicaSet");
        sets.find_map(|set| get(&kinds::canary::stable_copy_name(&set.name, name)))
            .or_else(|| get(name))
    }

    /// The ConfigMap with this name in the pod's namespace; Kubernetes' error message if it is
    /// missing.
    pub fn config_map(&self, name: &str) -> Result<&'a ConfigMap, LookupError> {
        let found = self.configuration::<ConfigMap>(name);
        found.map_or(Ok(()), opened)?;
        let found = found.and_then(Object::view);
        found.ok_or_else(|| LookupError::Missing(format!("configmap {name:?} not found")))
    }

    /// The Secret with this name in the pod's namespace; Kubernetes' error message if it is
    /// missing.
    pub fn secret(&self, name: &str) -> Result<&'a Secret, LookupError> {
        let found = self.configuration::<Secret>(name);
        found.map_or(Ok(()), opened)?;
        let found = found.and_then(Object::view);
        found.ok_or_else(|| LookupError::Missing(format!("secret {name:?} not found")))
    }

    /// The volume of a PVC in the pod's namespace. The error is empty while the PVC is unbound: the
    /// servers report the reason.
    pub fn volume(&self, claim: &str) -> Result<(&'a Key, &'a PersistentVolume), String> {
        let key = Key::of::<PersistentVolumeClaim>(self.namespace(), claim);
        let object = self.objects.get(&key).ok_or_else(String::new)?;
        let key = object.key();
        let claim = object.view::<PersistentVolumeClaim>().and_then(|claim| claim.spec.as_ref());
        let name = claim.and_then(|spec| spec.volume_name.as_deref()).unwrap_or_default();
        let volume = self.objects.get(&Key::of::<PersistentVolume>("", name));
        let volume = volume.and_then(Object::view::<PersistentVolume>).ok_or_else(String::new)?;
        let kept = volume.spec.as_ref().and_then(|spec| spec.claim_ref.as_ref());
        match kept.is_some_and(|kept| kept.uid.as_deref() == Some(object.uid())) {
            true => Ok((key, volume)),
            false => Err(String::new()),
        }
    }

    /// The value of a `fieldRef` (kubernetes.io/docs/concepts/workloads/pods/downward-api).
    pub fn field(&self, selector: &ObjectFieldSelector) -> Result<String, String> {
        let (meta, spec) = (&self.pod.metadata, self.pod.spec.as_ref());
        let text = |t: &Option<String>| t.clone().unwrap_or_default();
        let first = |ips: Addresses| ips.first.map(|ip| ip.to_string()).unwrap_or_default();
        let path = selector.field_path.as_str();
        Ok(match path {
            "metadata.name" => text(&meta.name),
            "metadata.namespace" => text(&meta.namespace),
            "metadata.uid" => text(&meta.uid),
            "metadata.labels" => lines(meta.labels.as_ref()),
            "metadata.annotations" => lines(meta.annotations.as_ref()),
            "spec.nodeName" => self.node.name.as_str().to_owned(),
            "spec.serviceAccountName" => {
                spec.map(|s| text(&s.service_account_name)).unwrap_or_default()
            }
            "status.hostIP" => self.node.ip.clone(),
            "status.hostIPs" => self.node.ips().joined(),
            "status.podIP" => first(self.pod_ips),
            "status.podIPs" => self.pod_ips.joined(),
            _ => return self.map_entry(path),
        })
    }

    /// `metadata.labels['app']`
    fn map_entry(&self, path: &str) -> Result<String, String> {
        let unsupported = || format!("unsupported fieldPath: {path}");
        let (map, rest) = path.split_once("['").ok_or_else(unsupported)?;
        let name = rest.strip_suffix("']").ok_or_else(unsupported)?;
        let map = match map {
            "metadata.labels" => &self.pod.metadata.labels,
            "metadata.annotations" => &self.pod.metadata.annotations,
            _ => return Err(unsupported()),
        };
        Ok(map.as_ref().and_then(|m| m.get(name)).cloned().unwrap_or_default())
    }

    /// The value of a `resourceFieldRef`, divided by the divisor and rounded up; without a limit,
    /// the amount of the node.
    pub fn resource(
        &self,
        selector: &ResourceFieldSelector,
        own: &Container,
    ) -> Result<String, String> {
        let container = match &selector.container_name {
            None => own,
            Some(name) => self
                .pod
                .spec
                .iter()
                .flat_map(|s| s.containers.iter().chain(s.init_containers.iter().flatten()))
                .find(|c| c.name == *name)
                .ok_or_else(|| format!("container {name} not found"))?,
        };
        let unsupported = || format!("unsupported container resource: {}", selector.resource);
        let (which, resource) = selector.resource.split_once('.').ok_or_else(unsupported)?;
        let of = container.resources.as_ref();
        let node = match resource {
            "cpu" => Quantity::milli(self.node.cpu_milli),
            "memory" => Quantity::units(self.node.memory_bytes),
            _ => Quantity::ZERO,
        };
        let value = match which {
            "limits" => resources::limit(of, resource).unwrap_or(node),
            "requests" => resources::request(of, resource).unwrap_or_default(),
            _ => return Err(unsupported()),
        };
        let divisor = selector.divisor.as_ref().map_or(Quantity::ZERO, Quantity::of);
        let divisor = if divisor > Quantity::ZERO { divisor } else { Quantity::units(1) };
        let (value, divisor) = (value.as_milli(), divisor.as_milli().max(1));
        let whole = value.div_euclid(divisor) + i64::from(value.rem_euclid(divisor) != 0);
        Ok(whole.to_string())
    }

    fn source(&self, from: &EnvVarSource, own: &Container) -> Result<Option<String>, String> {
        if let Some(selector) = &from.field_ref {
            return self.field(selector).map(Some);
        }
        if let Some(selector) = &from.resource_field_ref {
            return self.resource(selector, own).map(Some);
        }
        if let Some(s) = &from.config_map_key_ref {
            let value = self.config_map(&s.name).and_then(|map| {
                let value = map.data.as_ref().and_then(|d| d.get(&s.key)).cloned();
                value.ok_or_else(|| self.no_key(&s.key, "ConfigMap", &s.name))
            });
            return optional(value, s.optional);
        }
        if let Some(s) = &from.secret_key_ref {
            let value = self.secret(&s.name).and_then(|secret| {
                let value = secret.data.as_ref().and_then(|d| d.get(&s.key));
                let value = value.map(|v| String::from_utf8_lossy(&v.0).into_owned());
                value.ok_or_else(|| self.no_key(&s.key, "Secret", &s.name))
            });
            return optional(value, s.optional);
        }
        Ok(Some(String::new()))
    }

    fn no_key(&self, key: &str, kind: &str, name: &str) -> LookupError {
        LookupError::Missing(format!(
            "couldn't find key {key} in {kind} {}/{name}",
            self.namespace()
        ))
    }
}

/// Rejects an object that the servers could not decrypt, because its values are still encrypted.
fn opened(object: &Object) -> Result<(), LookupError> {
    match Seal::of(object) {
        None => Ok(()),
        Some(seal) => Err(LookupError::Undecryptable(format!(
            "{} is sealed and the leader cannot decrypt it; give every server the private key for one of {} \
             (source.decryption.ageKeyFile)",
            object.key(),
            seal.recipients()
        ))),
    }
}

/// The reason why a ConfigMap, a Secret or one of their keys cannot be used.
#[derive(Debug)]
pub enum LookupError {
    /// It does not exist.
    Missing(String),
    /// It exists, but its values are still encrypted.
    Undecryptable(String),
}

/// Applies the `optional` field of a reference. It excuses only a missing object or key: a
/// container must not start without a Secret that exists.
pub(crate) fn optional<T>(
    value: Result<T, LookupError>,
    optional: Option<bool>,
) -> Result<Option<T>, String> {
    match value {
        Ok(value) => Ok(Some(value)),
        Err(LookupError::Missing(_)) if optional == Some(true) => Ok(None),
        Err(LookupError::Missing(message) | LookupError::Undecryptable(message)) => Err(message),
    }
}

/// A map in the form of the downward API: one line `key="value"` for each entry.
fn lines(map: Option<&BTreeMap<String, String>>) -> String {
    let line = |(k, v): (&String, &String)| format!("{k}={v:?}");
    map.into_iter().flatten().map(line).collect::<Vec<_>>().join("\n")
}

/// The environment of one container: the variables of Services, then `envFrom`, then `env` in
/// order; later variables replace earlier ones. `$(NAME)` refers to an earlier variable. Errors are
/// in Kubernetes' words for the reason `CreateContainerConfigError`.
pub fn resolve(
    container: &Container,
    scope: Scope<'_>,
    budget: &mut SizeBudget,
) -> Result<BTreeMap<String, String>, String> {
    budget.check()?;
    let mut env = scope.service_env();
    env.iter().try_for_each(|(name, value)| budget.charge(name.len() + value.len()))?;
    for from in container.env_from.iter().flatten() {
        let prefix = from.prefix.as_deref().unwrap_or_default();
        if let Some(source) = &from.config_map_ref
            && let Some(map) = optional(scope.config_map(&source.name), source.optional)?
        {
            for (key, value) in map.data.iter().flatten() {
                set(&mut env, format!("{prefix}{key}"), value.clone(), budget)?;
            }
        }
        if let Some(source) = &from.secret_ref
            && let Some(secret) = optional(scope.secret(&source.name), source.optional)?
        {
            for (key, value) in secret.data.iter().flatten() {
                let value = String::from_utf8_lossy(&value.0).into_owned();
                set(&mut env, format!("{prefix}{key}"), value, budget)?;
            }
        }
    }
    for var in container.env.iter().flatten() {
        let value = match &var.value_from {
            Some(from) => scope.source(from, container)?,
            None => Some(replace(var.value.as_deref().unwrap_or_default(), &env).0),
        };
        if let Some(value) = value {
            set(&mut env, var.name.clone(), value, budget)?;
        }
    }
    // An environment variable ends at a zero byte: Docker would cut the value there without an
    // error.
    match env.iter().find(|(k, v)| k.contains(['\0', '=']) || v.contains('\0')) {
        Some((name, _)) => Err(format!(
            "invalid environment variable {name:?}: contains a NUL byte, or '=' in its name"
        )),
        None => Ok(env),
    }
}

/// Sets a variable that Linux can pass to a program.
fn set(
    env: &mut BTreeMap<String, String>,
    name: String,
    value: String,
    budget: &mut SizeBudget,
) -> Result<(), String> {
    let bytes = name.len() + "=".len() + value.len();
    budget.charge(bytes)?;
    if bytes > STRING_BYTES_MAX {
        return Err(too_long("environment variable", &name));
    }
    env.insert(name, value);
    Ok(())
}

fn too_long(what: &str, text: &str) -> String {
    let start: String = text.chars().take(64).collect();
    format!("{what} {start:?} exceeds the Linux limit of 128 KiB; put the value in a volume")
}

/// Replaces `$(NAME)` by the variable, and `$$` by `$`; a reference to an unknown variable is not
/// changed.
pub fn expand(
    text: &str,
    env: &BTreeMap<String, String>,
    budget: &mut SizeBudget,
) -> Result<String, String> {
    let (expanded, _) = replace(text, env);
    budget.charge(expanded.len())?;
    if expanded.len() > STRING_BYTES_MAX {
        return Err(too_long("argument", text));
    }
    Ok(expanded)
}

/// As [`expand`], but a reference to an unknown variable is an error: otherwise the name of a
/// directory would contain the reference.
pub fn expand_known(
    text: &str,
    env: &BTreeMap<String, String>,
    budget: &mut SizeBudget,
) -> Result<String, String> {
    let (expanded, unknown) = replace(text, env);
    budget.charge(expanded.len())?;
    if expanded.len() > STRING_BYTES_MAX {
        return Err(too_long("subPathExpr", text));
    }
    unknown.map_or(Ok(expanded), |name| Err(format!("missing value for {name:?}")))
}

/// The text with its references replaced, and the first unknown variable. Stops as soon as the
/// result is longer than [`STRING_BYTES_MAX`]; callers reject such a result.
pub(super) fn replace<'a>(
    text: &'a str,
    env: &BTreeMap<String, String>,
) -> (String, Option<&'a str>) {
    let mut unknown = None;
    let mut out = String::with_capacity(text.len());
    // No reference begins after the last `)`, so the end of one is never searched for in vain.
    let tail_bytes = text.len() - text.rfind(')').unwrap_or_default();
    let mut rest = text;
    while let Some(at) = rest.find('$').filter(|_| out.len() <= STRING_BYTES_MAX) {
        out.push_str(&rest[..at]);
        rest = &rest[at + 1..];
        if let Some(after) = rest.strip_prefix('$') {
            out.push('$');
            rest = after;
            continue;
        }
        let named = rest.strip_prefix('(').filter(|r| r.len() >= tail_bytes);
        let named = named.and_then(|r| r.split_once(')'));
        match named {
            Some((name, after)) => {
                match env.get(name) {
                    Some(value) => out.push_str(value),
                    None => {
                        unknown = unknown.or(Some(name));
                        out.push_str(&format!("$({name})"));
                    }
                }
                rest = after;
            }
            None => out.push('$'),
        }
    }
    (out + rest, unknown)
}

#[cfg(test)]
mod tests {
    use expect_test::{Expect, expect};
    use proptest::prelude::*;
    use serde_json::{Value, json};

    use super::*;

    fn check(env: Value, env_from: Value, expect: Expect) {
        let pod: Pod = serde_json::from_value(json!({
            "metadata": {"name": "web-0", "namespace": "shop", "uid": "u1",
                "labels": {"app": "web", "tier": "a\"b"}},
            "spec": {"containers": [
                {"name": "c", "env": env, "envFrom": env_from,
                 "resources": {"limits": {"cpu": "1500m"}, "requests": {"memory": "10Mi"}}},
            ]},
        }))
        .unwrap();
        let objects = [
            json!({"apiVersion": "v1", "kind": "ConfigMap",
                "metadata": {"name": "cfg", "namespace": "shop"}, "data": {"a": "1", "b": "$(X)"}}),
            json!({"apiVersion": "v1", "kind": "Secret",
                "metadata": {"name": "sec", "namespace": "shop"}, "data": {"pw": "aHVudGVyMg=="}}),
        ];
        let objects = objects.iter().map(|o| Object::from_value(o).unwrap());
        let objects = objects.collect();
        let node = NodeFacts {
            name: model::NodeName::new("n1"),
            ip: "192.0.2.1".into(),
            second_ip: Some("2001:db8::1".parse().unwrap()),
            cpu_milli: 4000,
            memory_bytes: 1 << 30,
        };
        let pod_ips = Addresses {
            first: Some("10.244.1.5".parse().unwrap()),
            second: Some("fd00::af4:105".parse().unwrap()),
        };
        let credentials = Credentials::new();
        let scope =
            Scope { pod: &pod, objects: &objects, node: &node, pod_ips, credentials: &credentials };
        let container = &pod.spec.as_ref().unwrap().containers[0];
        let got = match resolve(container, scope, &mut SizeBudget::of_containers()) {
            Ok(env) => env.iter().map(|(k, v)| format!("{k}={v}\n")).collect(),
            Err(message) => format!("error: {message}\n"),
        };
        expect.assert_eq(&got);
    }

    #[test]
    fn optional_reference_does_not_excuse_an_undecryptable_secret() {
        let lookup = |error| optional(Err::<(), _>(error), Some(true));
        assert_eq!(lookup(LookupError::Missing("not found".into())), Ok(None));
        assert_eq!(lookup(LookupError::Undecryptable("sealed".into())), Err("sealed".into()));
    }

    #[test]
    fn references_expand_in_order() {
        check(
            json!([
                {"name": "A", "value": "1"},
                {"name": "B", "value": "$(A)-$(LATER)-$$(A)-$(open"},
                {"name": "LATER", "value": "x"},
                {"name": "A", "value": "2$(A)"},
                {"name": "EMPTY"},
            ]),
            json!([]),
            expect![[r#"
                A=21
                B=1-$(LATER)-$(A)-$(open
                EMPTY=
                LATER=x
            "#]],
        );
    }

    #[test]
    fn env_values_come_from_config_maps_secrets_fields_and_resources() {
        let field = |name: &str, path: &str| {
            json!({"name": name,
            "valueFrom": {"fieldRef": {"fieldPath": path}}})
        };
        let resource = |name: &str, resource: &str, divisor: &str| {
            json!({"name": name,
            "valueFrom": {"resourceFieldRef": {"resource": resource, "divisor": divisor}}})
        };
        check(
            json!([
                {"name": "KEY", "valueFrom": {"configMapKeyRef": {"name": "cfg", "key": "a"}}},
                {"name": "PW", "valueFrom": {"secretKeyRef": {"name": "sec", "key": "pw"}}},
                {"name": "NO", "valueFrom": {"secretKeyRef":
                    {"name": "gone", "key": "pw", "optional": true}}},
                {"name": "URL", "value": "http://$(IP)"},
                field("IP", "status.podIP"),
                {"name": "URL2", "value": "http://$(IP)"},
                field("NODE", "spec.nodeName"),
                field("HOST", "status.hostIP"),
                field("APP", "metadata.labels['app']"),
                field("LABELS", "metadata.labels"),
                resource("CPU", "limits.cpu", "0"),
                resource("CPU_M", "limits.cpu", "1m"),
                resource("MEM_NODE", "limits.memory", "1Mi"),
                resource("MEM", "requests.memory", "1Ki"),
            ]),
            json!([{"prefix": "P_", "configMapRef": {"name": "cfg"}},
                {"secretRef": {"name": "gone", "optional": true}}]),
            expect![[r#"
                APP=web
                CPU=2
                CPU_M=1500
                HOST=192.0.2.1
                IP=10.244.1.5
                KEY=1
                LABELS=app="web"
                tier="a\"b"
                MEM=10240
                MEM_NODE=1024
                NODE=n1
                PW=hunter2
                P_a=1
                P_b=$(X)
                URL=http://$(IP)
                URL2=http://10.244.1.5
            "#]],
        );
    }

    #[test]
    fn missing_reference_errors_match_kubernetes() {
        let map = |name: &str, key: &str| {
            json!([{"name": "A",
            "valueFrom": {"configMapKeyRef": {"name": name, "key": key}}}])
        };
        let none = json!([]);
        check(
            map("gone", "a"),
            none.clone(),
            expect![[r#"
            error: configmap "gone" not found
        "#]],
        );
        check(
            map("cfg", "z"),
            none.clone(),
            expect![[r#"
            error: couldn't find key z in ConfigMap shop/cfg
        "#]],
        );
        check(
            none.clone(),
            json!([{"secretRef": {"name": "gone"}}]),
            expect![[r#"
                error: secret "gone" not found
            "#]],
        );
        check(
            json!([{"name": "A", "valueFrom": {"fieldRef": {"fieldPath": "spec.magic"}}}]),
            none,
            expect![[r#"
                error: unsupported fieldPath: spec.magic
            "#]],
        );
    }

    proptest! {
        #[test]
        fn any_text_expands_within_the_limit(text in "(\\$|\\(|\\)|A|é|\\$\\(A\\)){0,40}") {
            let env = BTreeMap::from([("A".to_owned(), "x".repeat(20_000))]);
            match expand(&text, &env, &mut SizeBudget::of_containers()) {
                Ok(expanded) => prop_assert!(expanded.len() <= STRING_BYTES_MAX),
                Err(_) => prop_assert!(text.matches("$(A)").count() > 6),
            }
        }
    }
}
