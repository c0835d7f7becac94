//! The sandbox of a pod: the namespaces that its containers share.

use std::collections::BTreeMap;

use k8s_openapi::api::{
    core::v1::{Container, PodSpec},
    node::v1::RuntimeClass,
};
use model::{Key, Object, Objects};

use super::{
    env::Scope,
    files::{self, PodDns},
    resources::{self, Limits},
};

/// The kernel's maximum host name length in bytes.
const HOSTNAME_BYTES_MAX: usize = 64;

/// The container that holds the pod's namespaces.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SandboxSpec {
    /// The pod's host name; empty on the host's network.
    pub hostname: String,
    /// Whether the pod uses the node's network.
    pub host_network: bool,
    /// Whether the pod uses the node's process ids.
    pub host_pid: bool,
    /// Whether the pod uses the node's IPC.
    pub host_ipc: bool,
    /// The user namespace of the pod's containers.
    pub users: Users,
    /// Whether the pod's containers see each other's processes.
    pub share_pid: bool,
    /// Kernel settings.
    pub sysctls: BTreeMap<String, String>,
    /// The text of `/etc/resolv.conf`.
    pub resolv_conf: String,
    /// The text of `/etc/hosts`, once the pod has an address. In the host's network: the lines to
    /// add to the node's file, if there are any.
    pub hosts: Option<String>,
    /// The limits of all containers of the pod together; `None` when the pod has none.
    pub limits: Option<Limits>,
    /// The engine's name of the containers' runtime; `None` for the engine's default.
    pub runtime: Option<String>,
    /// The reason why the sandbox cannot be created; `None` when it can.
    pub refusal: Option<String>,
}

/// The way in which a sandbox gets its network.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NetworkMode {
    /// The pod uses the node's network.
    Host,
    /// The sandbox creates a network namespace, and the agent connects the namespace to the bridge.
    Bridge,
    /// The engine creates the namespace and connects it.
    Engine,
}

/// The user namespace of a pod's containers (`hostUsers`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Users {
    /// The engine's default.
    #[default]
    Engine,
    /// The user namespace of the node.
    Host,
    /// A user namespace of the pod's own: root in the pod is not root on the node.
    Own,
}

impl SandboxSpec {
    /// How the sandbox gets its network, depending on whether the engine's containers have their
    /// own user namespaces.
    ///
    /// Containers that join a network namespace also join its user namespace, so a namespace
    /// created by the sandbox process would have the wrong users there. Another runtime may isolate
    /// that process from the kernel.
    pub fn network(&self, has_own_users: bool) -> NetworkMode {
        let has_own_users = has_own_users && self.users != Users::Host;
        match (self.host_network, has_own_users || self.runtime.is_some()) {
            (true, _) => NetworkMode::Host,
            (false, true) => NetworkMode::Engine,
            (false, false) => NetworkMode::Bridge,
        }
    }

    /// The sandbox of a pod with the addresses of `scope`.
    pub(crate) fn of(spec: &PodSpec, scope: Scope<'_>, dns: &PodDns) -> Self {
        let namespace = scope.pod.metadata.namespace.as_deref().unwrap_or_default();
        let name = scope.pod.metadata.name.as_deref().unwrap_or_default();
        let host_network = spec.host_network == Some(true);
        let short = short_name(spec, name);
        let has_own = !host_network && scope.pod_ips.first.is_some();
        let hosts =
            has_own.then(|| files::hosts(spec, namespace, short, scope.pod_ips, &dns.domain));
        let hosts = hosts
            .or_else(|| Some(files::aliases(spec)).filter(|text| host_network && !text.is_empty()));
        let hostname = hostname(spec, short, namespace, &dns.domain);
        let runtime = runtime(spec, scope.objects);
        let sysctls = spec.security_context.iter().flat_map(|s| s.sysctls.iter().flatten());
        Self {
            host_network,
            host_pid: spec.host_pid == Some(true),
            host_ipc: spec.host_ipc == Some(true),
            users: users(spec),
            share_pid: spec.share_process_namespace == Some(true),
            limits: resources::of_pod(spec, scope.node.memory_bytes),
            sysctls: sysctls.map(|s| (s.name.clone(), s.value.clone())).collect(),
            resolv_conf: files::resolv_conf(spec, namespace, dns),
            hosts,
            refusal: hostname.as_ref().err().or(runtime.as_ref().err()).cloned(),
            hostname: hostname.ok().filter(|_| !host_network).unwrap_or_default(),
            runtime: runtime.ok().flatten(),
        }
    }
}

/// The host name without a domain. It has at most 63 characters and does not end in a hyphen or a
/// dot.
fn short_name<'a>(spec: &'a PodSpec, pod: &'a str) -> &'a str {
    let name = spec.hostname.as_deref().filter(|h| !h.is_empty()).unwrap_or(pod);
    name.get(..63).unwrap_or(name).trim_end_matches(['-', '.'])
}

/// The host name that programs in the pod get from the kernel.
fn hostname(spec: &PodSpec, short: &str, namespace: &str, domain: &str) -> Result<String, String> {
    if let Some(name) = spec.hostname_override.as_deref().filter(|name| !name.is_empty()) {
        return Ok(name.to_owned());
    }
    let subdomain = spec.subdomain.as_deref().filter(|s| !s.is_empty());
    let Some(subdomain) = subdomain.filter(|_| spec.set_hostname_as_fqdn == Some(true)) else {
        return Ok(short.to_owned());
    };
    let full = format!("{short}.{subdomain}.{namespace}.svc.{domain}");
    match full.len() {
        0..=HOSTNAME_BYTES_MAX => Ok(full),
        long => Err(format!(
            "failed to construct FQDN from pod hostname and cluster domain, FQDN {full} is too \
             long ({HOSTNAME_BYTES_MAX} characters is the max, {long} characters requested)"
        )),
    }
}

/// An engine with user namespaces rejects pods that are privileged or share the node's network, PID
/// or IPC namespace, unless they also share its user namespace.
fn users(spec: &PodSpec) -> Users {
    let is_privileged =
        |c: &Container| c.security_context.as_ref().and_then(|s| s.privileged) == Some(true);
    let mut all = spec.containers.iter().chain(spec.init_containers.iter().flatten());
    let shares = [spec.host_network, spec.host_pid, spec.host_ipc].contains(&Some(true));
    match spec.host_users {
        Some(false) => Users::Own,
        Some(true) => Users::Host,
        None if shares || all.any(is_privileged) => Users::Host,
        None => Users::Engine,
    }
}

/// The handler of the pod's RuntimeClass.
fn runtime(spec: &PodSpec, objects: &Objects) -> Result<Option<String>, String> {
    let Some(name) = spec.runtime_class_name.as_deref().filter(|name| !name.is_empty()) else {
        return Ok(None);
    };
    let class = objects.get(&Key::of::<RuntimeClass>("", name));
    let class = class.and_then(Object::view::<RuntimeClass>);
    let class = class.ok_or_else(|| format!("RuntimeClass {name:?} not found"))?;
    Ok(Some(class.handler.clone()))
}

#[cfg(test)]
mod tests {
    use model::NodeName;
    use serde_json::{Value, json};

    use super::*;
    use crate::{NodeFacts, pod::credentials::Credentials};

    fn sandbox(spec: Value) -> SandboxSpec {
        let mut spec = spec;
        spec["containers"] = json!([]);
        let pod = json!({"metadata": {"name": "web-0", "namespace": "shop"}, "spec": spec});
        let pod: k8s_openapi::api::core::v1::Pod = serde_json::from_value(pod).unwrap();
        let class = json!({"apiVersion": "node.k8s.io/v1", "kind": "RuntimeClass",
            "metadata": {"name": "gpu"}, "handler": "nvidia"});
        let class = Object::from_value(&class).unwrap();
        let node = NodeFacts {
            name: NodeName::new("n1"),
            ip: "192.0.2.1".into(),
            second_ip: None,
            cpu_milli: 1000,
            memory_bytes: 1000,
        };
        let scope = Scope {
            pod: &pod,
            objects: &Objects::from_iter([class]),
            node: &node,
            pod_ips: crate::network::ipam::Addresses::default(),
            credentials: &Credentials::new(),
        };
        let dns = PodDns { domain: "cluster.local".into(), ..PodDns::default() };
        SandboxSpec::of(pod.spec.as_ref().unwrap(), scope, &dns)
    }

    #[test]
    fn hostname_honors_set_hostname_as_fqdn_and_override() {
        let named = |more: Value| sandbox(more).hostname;
        assert_eq!(named(json!({"setHostnameAsFQDN": true})), "web-0");
        assert_eq!(named(json!({"subdomain": "web"})), "web-0");
        let full = json!({"setHostnameAsFQDN": true, "subdomain": "web"});
        assert_eq!(named(full), "web-0.web.shop.svc.cluster.local");
        assert_eq!(named(json!({"hostnameOverride": "a.b"})), "a.b");
        let long = json!({"setHostnameAsFQDN": true, "subdomain": "w".repeat(40)});
        let refusal = sandbox(long).refusal.unwrap();
        assert!(
            refusal.ends_with("(64 characters is the max, 69 characters requested)"),
            "{refusal}"
        );
    }

    #[test]
    fn runtime_class_selects_the_runtime_handler() {
        let of = |name: &str| sandbox(json!({ "runtimeClassName": name }));
        assert_eq!(of("gpu").runtime.as_deref(), Some("nvidia"));
        assert_eq!(of("gone").refusal.as_deref(), Some("RuntimeClass \"gone\" not found"));
        assert_eq!(sandbox(json!({})).runtime, None);
    }

    #[test]
    fn docker_manages_the_network_for_user_namespaces_or_custom_runtimes() {
        let of = |spec: Value, has_own_users| sandbox(spec).network(has_own_users);
        assert_eq!(of(json!({}), false), NetworkMode::Bridge);
        assert_eq!(of(json!({}), true), NetworkMode::Engine);
        assert_eq!(of(json!({"hostUsers": true}), true), NetworkMode::Bridge);
        assert_eq!(of(json!({"runtimeClassName": "gpu"}), false), NetworkMode::Engine);
        assert_eq!(of(json!({"hostNetwork": true}), true), NetworkMode::Host);
    }

    #[test]
    fn user_namespace_mode_follows_host_users_and_host_network() {
        let of = |spec: Value| sandbox(spec).users;
        assert_eq!(of(json!({})), Users::Engine);
        assert_eq!(of(json!({"hostNetwork": true})), Users::Host);
        assert_eq!(of(json!({"hostUsers": true})), Users::Host);
        assert_eq!(of(json!({"hostUsers": false})), Users::Own);
    }

    #[test]
    fn hostname_override_resolves_to_the_pod() {
        let spec = PodSpec {
            hostname_override: Some("a.example".into()),
            subdomain: Some("db".into()),
            ..PodSpec::default()
        };
        let ips = crate::network::ipam::Addresses {
            first: "10.0.0.2".parse().ok(),
            ..Default::default()
        };
        let hosts = files::hosts(&spec, "shop", "web-0", ips, "cluster.local");
        assert!(hosts.ends_with("\n10.0.0.2\ta.example\n"), "{hosts}");
    }
}
