//! The checks of the Pod Security Standards, with the order and the messages of Kubernetes 1.37.
//!
//! There are two differences. Versions before 1.31 get the rules of 1.31. Pods that specify Windows
//! as their OS get no exemptions, because every node runs Linux.

use std::collections::BTreeSet;

use kinds::usage::containers;
use serde_json::Value;

/// The prefix of the annotations that set the AppArmor profile of a container.
const APP_ARMOR: &str = "container.apparmor.security.beta.kubernetes.io/";

/// Capabilities that containers have by default.
const DEFAULT_CAPABILITIES: [&str; 13] = [
    "AUDIT_WRITE",
    "CHOWN",
    "DAC_OVERRIDE",
    "FOWNER",
    "FSETID",
    "KILL",
    "MKNOD",
    "NET_BIND_SERVICE",
    "SETFCAP",
    "SETGID",
    "SETPCAP",
    "SETUID",
    "SYS_CHROOT",
];

/// Sysctls that affect only the pod.
const SAFE_SYSCTLS: [&str; 10] = [
    "kernel.shm_rmid_forced",
    "net.ipv4.ip_local_port_range",
    "net.ipv4.ip_local_reserved_ports",
    "net.ipv4.ip_unprivileged_port_start",
    "net.ipv4.ping_group_range",
    "net.ipv4.tcp_fin_timeout",
    "net.ipv4.tcp_keepalive_intvl",
    "net.ipv4.tcp_keepalive_probes",
    "net.ipv4.tcp_keepalive_time",
    "net.ipv4.tcp_syncookies",
];

/// SELinux types that keep the container isolated.
const SELINUX_TYPES: [&str; 5] =
    ["", "container_t", "container_init_t", "container_kvm_t", "container_engine_t"];

/// Kinds of volumes that do not give access to the node.
const SAFE_VOLUMES: [&str; 9] = [
    "configMap",
    "csi",
    "downwardAPI",
    "emptyDir",
    "ephemeral",
    "image",
    "persistentVolumeClaim",
    "projected",
    "secret",
];

/// Additional safe sysctls, each with the first minor version that allows it.
const NEWER_SYSCTLS: [(&str, u32); 4] = [
    ("net.ipv4.tcp_rmem", 32),
    ("net.ipv4.tcp_wmem", 32),
    ("net.ipv4.tcp_slow_start_after_idle", 37),
    ("net.ipv4.tcp_notsent_lowat", 37),
];

/// The checks that a pod or a template fails. An unknown level means `restricted`, and an unknown
/// version means `latest`, as in Kubernetes.
pub(super) fn broken(level: &str, version: &str, pod: &Value) -> Vec<String> {
    if level == "privileged" {
        return Vec::new();
    }
    let minor = version.strip_prefix("v1.").and_then(|minor| minor.parse().ok());
    let minor: u32 = minor.unwrap_or(u32::MAX);
    let spec = &pod["spec"];
    let is_baseline = level == "baseline";
    // Root in a user namespace is not root on the node.
    let has_own_users = minor >= 35 && spec["hostUsers"] == false;
    // `restricted` replaces some checks of `baseline` by stricter ones.
    let mut failures = vec![
        app_armor(pod),
        capabilities(spec).filter(|_| is_baseline),
        host_namespaces(spec),
        host_path(spec).filter(|_| is_baseline),
        host_ports(spec),
        probe_hosts(spec).filter(|_| minor >= 34),
        privileged(spec),
        proc_mount(spec).filter(|_| minor < 35 || is_baseline && !has_own_users),
        selinux(spec),
        unconfined(spec).filter(|_| is_baseline),
        sysctls(spec, minor),
        host_process(spec),
    ];
    if !is_baseline {
        failures.extend([
            escalation(spec),
            drops_all(spec),
            proc_mount(spec).filter(|_| minor >= 35),
            volumes(spec),
            non_root(spec).filter(|_| !has_own_users),
            root_user(spec).filter(|_| !has_own_users),
            seccomp(spec),
        ]);
    }
    failures.into_iter().flatten().collect()
}

fn all(spec: &Value) -> impl Iterator<Item = &Value> {
    let lists = ["initContainers", "containers", "ephemeralContainers"];
    lists.into_iter().flat_map(|list| containers(spec, list))
}

fn names(spec: &Value, bad: impl Fn(&Value) -> bool) -> Vec<&str> {
    all(spec).filter(|c| bad(c)).filter_map(|c| c["name"].as_str()).collect()
}

/// A list of names: `container "a"`, `containers "a", "b"`.
fn listed(one: &str, names: &[&str]) -> String {
    let quoted: Vec<String> = names.iter().map(|name| format!("{name:?}")).collect();
    format!("{one}{} {}", if names.len() == 1 { "" } else { "s" }, quoted.join(", "))
}

/// The message for a rule that some containers break.
fn rule(what: &str, broken: &[&str], must: &str) -> Option<String> {
    (!broken.is_empty()).then(|| format!("{what} ({} {must})", listed("container", broken)))
}

/// Where a forbidden setting is set: `pod`, `container "a"`, or `pod and container "a"`.
fn setters(spec: &Value, bad: impl Fn(&Value) -> bool) -> Option<String> {
    let pod = bad(spec).then(|| "pod".to_owned());
    let broken = names(spec, bad);
    let broken = (!broken.is_empty()).then(|| listed("container", &broken));
    let both: Vec<String> = pod.into_iter().chain(broken).collect();
    (!both.is_empty()).then(|| both.join(" and "))
}

/// `"a", "b"`, without escapes, as Kubernetes lists values.
fn quoted<'a>(values: impl IntoIterator<Item = &'a str>) -> String {
    values.into_iter().map(|value| format!("\"{value}\"")).collect::<Vec<_>>().join(", ")
}

fn plural(count: usize) -> &'static str {
    if count == 1 { "" } else { "s" }
}

/// The non-confining profile types set in the pod and its containers, and where they are set.
fn weak_profiles<'a>(spec: &'a Value, field: &str) -> (Option<String>, BTreeSet<&'a str>) {
    fn weak<'v>(of: &'v Value, field: &str) -> Option<&'v str> {
        let type_ = of["securityContext"][field]["type"].as_str();
        type_.filter(|type_| !["RuntimeDefault", "Localhost"].contains(type_))
    }
    let types = all(spec).chain([spec]).filter_map(|of| weak(of, field)).collect();
    (setters(spec, |of| weak(of, field).is_some()), types)
}

/// The annotations of a pod that turn AppArmor off, as `name="value"`.
pub(super) fn forbidden_annotations(pod: &Value) -> BTreeSet<String> {
    let confines = |profile: &str| {
        ["", "runtime/default"].contains(&profile) || profile.starts_with("localhost/")
    };
    let annotations = pod["metadata"]["annotations"].as_object().into_iter().flatten();
    annotations
        .filter(|(name, value)| name.starts_with(APP_ARMOR) && !value.as_str().is_none_or(confines))
        .map(|(name, value)| format!("{name}={value}"))
        .collect()
}

fn app_armor(pod: &Value) -> Option<String> {
    let (fields, types) = weak_profiles(&pod["spec"], "appArmorProfile");
    let annotations = forbidden_annotations(pod);
    let annotated =
        (!annotations.is_empty()).then(|| format!("annotation{}", plural(annotations.len())));
    let who: Vec<String> = fields.into_iter().chain(annotated).collect();
    let values: Vec<&str> =
        types.into_iter().chain(annotations.iter().map(String::as_str)).collect();
    (!who.is_empty()).then(|| {
        format!(
            "forbidden AppArmor profile{} ({} must not set AppArmor profile type to {})",
            plural(values.len()),
            who.join(" and "),
            quoted(values)
        )
    })
}

/// Probes and hooks are sent from the node, so setting a host would give access to endpoints that
/// only the node can reach.
fn probe_hosts(spec: &Value) -> Option<String> {
    fn hosts(container: &Value) -> Vec<&str> {
        let probes = ["livenessProbe", "readinessProbe", "startupProbe"].map(|p| &container[p]);
        let hooks = ["postStart", "preStop"].map(|hook| &container["lifecycle"][hook]);
        let actions =
            probes.into_iter().chain(hooks).flat_map(|h| [&h["httpGet"], &h["tcpSocket"]]);
        actions.filter_map(|action| action["host"].as_str()).filter(|h| !h.is_empty()).collect()
    }
    let mut bad = names(spec, |container| !hosts(container).is_empty());
    bad.sort_unstable();
    let hosts: BTreeSet<&str> = all(spec).flat_map(hosts).collect();
    let uses = if bad.len() == 1 { "uses" } else { "use" };
    let what = "probe or lifecycle host";
    rule(what, &bad, &format!("{uses} {what}{} {}", plural(hosts.len()), quoted(hosts)))
}

fn host_namespaces(spec: &Value) -> Option<String> {
    let set: Vec<String> = ["hostNetwork", "hostPID", "hostIPC"]
        .iter()
        .filter(|field| spec[**field] == true)
        .map(|field| format!("{field}=true"))
        .collect();
    (!set.is_empty()).then(|| format!("host namespaces ({})", set.join(", ")))
}

fn host_path(spec: &Value) -> Option<String> {
    let bad = containers(spec, "volumes").filter(|volume| !volume["hostPath"].is_null());
    let bad: Vec<&str> = bad.filter_map(|volume| volume["name"].as_str()).collect();
    (!bad.is_empty()).then(|| format!("hostPath volumes ({})", listed("volume", &bad)))
}

fn host_ports(spec: &Value) -> Option<String> {
    let ports = |container: &Value| -> Vec<i64> {
        let ports = container["ports"].as_array().into_iter().flatten();
        ports.filter_map(|port| port["hostPort"].as_i64()).filter(|port| *port != 0).collect()
    };
    let bad = names(spec, |container| !ports(container).is_empty());
    let numbers: BTreeSet<String> = all(spec).flat_map(ports).map(|p| p.to_string()).collect();
    let list: Vec<String> = numbers.into_iter().collect();
    let plural = if list.len() == 1 { "" } else { "s" };
    let uses = if bad.len() == 1 { "uses" } else { "use" };
    rule("hostPort", &bad, &format!("{uses} hostPort{plural} {}", list.join(", ")))
}

fn privileged(spec: &Value) -> Option<String> {
    let bad = names(spec, |c| c["securityContext"]["privileged"] == true);
    rule("privileged", &bad, "must not set securityContext.privileged=true")
}

fn proc_mount(spec: &Value) -> Option<String> {
    let bad = names(spec, |c| {
        c["securityContext"]["procMount"].as_str().is_some_and(|mount| mount != "Default")
    });
    rule("procMount", &bad, "must not set securityContext.procMount to \"Unmasked\"")
}

fn selinux(spec: &Value) -> Option<String> {
    fn option<'v>(of: &'v Value, field: &str) -> &'v str {
        of["securityContext"]["seLinuxOptions"][field].as_str().unwrap_or_default()
    }
    let who = setters(spec, |of| {
        !SELINUX_TYPES.contains(&option(of, "type"))
            || !option(of, "user").is_empty()
            || !option(of, "role").is_empty()
    })?;
    let values = |field: &'static str| all(spec).chain([spec]).map(move |of| option(of, field));
    let types: BTreeSet<&str> = values("type").filter(|t| !SELINUX_TYPES.contains(t)).collect();
    let types =
        (!types.is_empty()).then(|| format!("type{} {}", plural(types.len()), quoted(types)));
    let set = ["user", "role"].into_iter().filter(|field| values(field).any(|v| !v.is_empty()));
    let parts: Vec<String> =
        types.into_iter().chain(set.map(|field| format!("{field} may not be set"))).collect();
    let parts = parts.join("; ");
    Some(format!("seLinuxOptions ({who} set forbidden securityContext.seLinuxOptions: {parts})"))
}

fn sysctls(spec: &Value, minor: u32) -> Option<String> {
    let is_safe = |name: &&str| {
        SAFE_SYSCTLS.contains(name)
            || NEWER_SYSCTLS.iter().any(|(newer, since)| newer == name && minor >= *since)
    };
    let set = spec["securityContext"]["sysctls"].as_array().into_iter().flatten();
    let set = set.filter_map(|sysctl| sysctl["name"].as_str());
    let bad: Vec<&str> = set.filter(|name| !is_safe(name)).collect();
    (!bad.is_empty()).then(|| format!("forbidden sysctls ({})", bad.join(", ")))
}

fn host_process(spec: &Value) -> Option<String> {
    let who = setters(spec, |of| of["securityContext"]["windowsOptions"]["hostProcess"] == true)?;
    Some(format!(
        "hostProcess ({who} must not set securityContext.windowsOptions.hostProcess=true)"
    ))
}

fn capabilities(spec: &Value) -> Option<String> {
    let added = |container: &Value| -> Vec<String> {
        let list = container["securityContext"]["capabilities"]["add"].as_array();
        let list = list.into_iter().flatten().filter_map(Value::as_str);
        list.filter(|name| !DEFAULT_CAPABILITIES.contains(name)).map(str::to_owned).collect()
    };
    let bad = names(spec, |container| !added(container).is_empty());
    let mut list: Vec<String> = all(spec).flat_map(added).map(|name| format!("{name:?}")).collect();
    list.sort();
    list.dedup();
    let must = format!("must not include {} in securityContext.capabilities.add", list.join(", "));
    rule("non-default capabilities", &bad, &must)
}

fn unconfined(spec: &Value) -> Option<String> {
    let (who, types) = weak_profiles(spec, "seccompProfile");
    let must = "must not set securityContext.seccompProfile.type to";
    Some(format!("seccompProfile ({} {must} {})", who?, quoted(types)))
}

fn escalation(spec: &Value) -> Option<String> {
    let bad = names(spec, |c| c["securityContext"]["allowPrivilegeEscalation"] != false);
    let must = "must set securityContext.allowPrivilegeEscalation=false";
    rule("allowPrivilegeEscalation != false", &bad, must)
}

fn drops_all(spec: &Value) -> Option<String> {
    let list = |container: &Value, field: &str| -> Vec<String> {
        let list = container["securityContext"]["capabilities"][field].as_array();
        list.into_iter().flatten().filter_map(Value::as_str).map(str::to_owned).collect()
    };
    let keeps = names(spec, |c| !list(c, "drop").iter().any(|name| name == "ALL"));
    let adds = |c: &Value| list(c, "add").iter().any(|name| name != "NET_BIND_SERVICE");
    let adding = names(spec, adds);
    let mut parts = Vec::new();
    if !keeps.is_empty() {
        let must = "must set securityContext.capabilities.drop=[\"ALL\"]";
        parts.push(format!("{} {must}", listed("container", &keeps)));
    }
    if !adding.is_empty() {
        let mut names: Vec<String> = all(spec).flat_map(|c| list(c, "add")).collect();
        names.retain(|name| name != "NET_BIND_SERVICE");
        names.sort();
        names.dedup();
        let names: Vec<String> = names.iter().map(|name| format!("{name:?}")).collect();
        parts.push(format!(
            "{} must not include {} in securityContext.capabilities.add",
            listed("container", &adding),
            names.join(", ")
        ));
    }
    (!parts.is_empty()).then(|| format!("unrestricted capabilities ({})", parts.join("; ")))
}

fn volumes(spec: &Value) -> Option<String> {
    let kind = |volume: &Value| {
        let mut fields = volume.as_object()?.keys().filter(|field| *field != "name");
        fields.find(|field| !SAFE_VOLUMES.contains(&field.as_str())).cloned()
    };
    let bad: Vec<(&str, String)> = containers(spec, "volumes")
        .filter_map(|volume| Some((volume["name"].as_str()?, kind(volume)?)))
        .collect();
    let names: Vec<&str> = bad.iter().map(|(name, _)| *name).collect();
    let mut types: Vec<String> = bad.iter().map(|(_, kind)| format!("{kind:?}")).collect();
    types.sort();
    types.dedup();
    let uses = if names.len() == 1 { "uses" } else { "use" };
    let plural = if types.len() == 1 { "" } else { "s" };
    (!bad.is_empty()).then(|| {
        let list = types.join(", ");
        let volumes = listed("volume", &names);
        format!("restricted volume types ({volumes} {uses} restricted volume type{plural} {list})")
    })
}

fn non_root(spec: &Value) -> Option<String> {
    let of = |of: &Value| of["securityContext"]["runAsNonRoot"].as_bool();
    if let Some(who) = setters(spec, |one| of(one) == Some(false)) {
        let must = "must not set securityContext.runAsNonRoot=false";
        return Some(format!("runAsNonRoot != true ({who} {must})"));
    }
    let unset = names(spec, |container| of(container).or(of(spec)).is_none());
    (!unset.is_empty()).then(|| {
        let who = listed("container", &unset);
        format!("runAsNonRoot != true (pod or {who} must set securityContext.runAsNonRoot=true)")
    })
}

fn root_user(spec: &Value) -> Option<String> {
    let who = setters(spec, |of| of["securityContext"]["runAsUser"] == 0)?;
    Some(format!("runAsUser=0 ({who} must not set runAsUser=0)"))
}

fn seccomp(spec: &Value) -> Option<String> {
    let is_unset = |of: &Value| of["securityContext"]["seccompProfile"].is_null();
    let unset = names(spec, |container| is_unset(container) && is_unset(spec));
    let must =
        "must set securityContext.seccompProfile.type to \"RuntimeDefault\" or \"Localhost\"";
    let missing = || format!("seccompProfile (pod or {} {must})", listed("container", &unset));
    unconfined(spec).or_else(|| (!unset.is_empty()).then(missing))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// A pod that meets `restricted`, with a merge patch for its spec and one for its container.
    fn pod(of_spec: &Value, of_container: &Value) -> Value {
        let context =
            json!({ "allowPrivilegeEscalation": false, "capabilities": { "drop": ["ALL"] } });
        let mut container = json!({ "name": "a", "securityContext": context });
        json_patch::merge(&mut container, of_container);
        let context =
            json!({ "runAsNonRoot": true, "seccompProfile": { "type": "RuntimeDefault" } });
        let mut spec = json!({ "securityContext": context, "containers": [container] });
        json_patch::merge(&mut spec, of_spec);
        json!({ "spec": spec })
    }

    #[test]
    fn baseline_refuses_unconfined_app_armor() {
        let off = json!({ "securityContext": { "appArmorProfile": { "type": "Unconfined" } } });
        let text = "forbidden AppArmor profile (pod and container \"a\" must not set AppArmor \
                    profile type to \"Unconfined\")";
        assert_eq!(broken("baseline", "latest", &pod(&off, &off)), [text]);
        let mut annotated = pod(&json!({}), &json!({}));
        for (profile, failures) in [("unconfined", 1), ("runtime/default", 0), ("localhost/a", 0)] {
            annotated["metadata"]["annotations"][format!("{APP_ARMOR}a")] = profile.into();
            assert_eq!(broken("baseline", "latest", &annotated).len(), failures, "{profile}");
        }
    }

    #[test]
    fn baseline_refuses_hosts_in_probes_and_hooks() {
        let text = "probe or lifecycle host (container \"a\" uses probe or lifecycle host \"h\")";
        for action in ["httpGet", "tcpSocket"] {
            let handler = json!({ action: { "host": "h" } });
            let probes = ["livenessProbe", "readinessProbe", "startupProbe"];
            let probes = probes.map(|probe| json!({ probe: handler }));
            let hooks = ["postStart", "preStop"].map(|h| json!({ "lifecycle": { h: handler } }));
            for container in probes.iter().chain(&hooks) {
                let pod = pod(&json!({}), container);
                assert_eq!(broken("baseline", "v1.34", &pod), [text]);
                assert!(broken("baseline", "v1.33", &pod).is_empty());
            }
        }
    }

    #[test]
    fn newer_versions_allow_more() {
        let sysctl = json!({ "securityContext": { "sysctls": [{ "name": "net.ipv4.tcp_rmem" }] } });
        let root = json!({ "securityContext": { "runAsUser": 0, "runAsNonRoot": false } });
        let unmasked = json!({ "securityContext": { "procMount": "Unmasked" } });
        let image = json!({ "volumes": [{ "name": "v", "image": {} }] });
        let (own_users, nothing) = (json!({ "hostUsers": false }), json!({}));
        for (level, version, pod, failures) in [
            ("baseline", "v1.31", pod(&sysctl, &nothing), 1),
            ("baseline", "v1.32", pod(&sysctl, &nothing), 0),
            ("restricted", "latest", pod(&image, &nothing), 0),
            ("restricted", "latest", pod(&nothing, &root), 2),
            ("restricted", "v1.34", pod(&own_users, &root), 2),
            ("restricted", "v1.35", pod(&own_users, &root), 0),
            ("baseline", "v1.34", pod(&own_users, &unmasked), 1),
            ("baseline", "latest", pod(&own_users, &unmasked), 0),
            ("restricted", "latest", pod(&own_users, &unmasked), 1),
        ] {
            assert_eq!(broken(level, version, &pod).len(), failures, "{level}:{version} {pod}");
        }
    }

    #[test]
    fn restricted_reports_each_fault_once_in_the_order_of_kubernetes() {
        let options = json!({ "seLinuxOptions": { "type": "spc_t", "user": "u" } });
        let volumes = json!([{ "name": "v", "hostPath": {} }]);
        let pod = pod(&json!({ "securityContext": options, "volumes": volumes }), &json!({}));
        let expected = [
            "seLinuxOptions (pod set forbidden securityContext.seLinuxOptions: type \"spc_t\"; user \
             may not be set)",
            "restricted volume types (volume \"v\" uses restricted volume type \"hostPath\")",
        ];
        assert_eq!(broken("restricted", "latest", &pod), expected);
    }
}
