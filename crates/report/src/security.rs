//! Security findings that Kubernetes or mainstay settings can fix, with their remediation. Item
//! numbers refer to the CIS Kubernetes Benchmark, version 1.11.

use std::collections::{BTreeMap, BTreeSet};

use admission::join_token;
use k8s_openapi::api::{
    core::v1::{Namespace, Pod, Secret},
    networking::v1::{Ingress, NetworkPolicy},
    rbac::v1::{ClusterRole, ClusterRoleBinding, PolicyRule, Role, RoleBinding, Subject},
};
use kinds::{GitSource, HostOwners, networking::gateway::HttpRoute};
use model::{MAIN_SOURCE, Object, Seal};
use serde::{Deserialize, Serialize};
use state::View;

/// Namespaces of the cluster's own components.
const OWN: [&str; 3] = ["kube-system", "kube-public", "kube-node-lease"];

/// Maximum names in one line; the others are counted.
const NAMES_MAX: usize = 5;

/// The label of roles and bindings that every cluster has.
const BUILT_IN: &str = "kubernetes.io/bootstrapping";

/// The namespace label that sets the enforced Pod Security level.
const ENFORCE: &str = "pod-security.kubernetes.io/enforce";

/// The group whose members bypass RBAC.
const MASTERS: &str = "system:masters";

/// Types of Secrets whose content the cluster generates or stores as a hash.
const OF_CLUSTER: [&str; 2] = ["kubernetes.io/service-account-token", join_token::TYPE];

/// One security finding.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SecurityLine {
    /// The corresponding item of the CIS Kubernetes Benchmark (version 1.11). Absent for findings
    /// specific to mainstay.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cis: Option<String>,
    /// What is exposed, and to whom.
    pub open: String,
    /// The remediation: a command or a setting.
    pub close: String,
}

impl SecurityLine {
    fn new(cis: &str, open: String, close: impl Into<String>) -> Self {
        let cis = Some(cis.to_owned()).filter(|cis| !cis.is_empty());
        Self { cis, open, close: close.into() }
    }
}

/// All security findings, most severe first. `has_audit` is whether the responding server writes an
/// audit log.
pub fn security(view: &View, has_audit: bool) -> Vec<SecurityLine> {
    let audit = (!has_audit).then(|| {
        let open = "audit logging is disabled on this server, so actions cannot be traced to users"
            .to_owned();
        SecurityLine::new("1.2.16", open, "set audit.file in server.yaml on each server")
    });
    [unsigned(view), plain_source(view), administrators(view), wildcards(view)]
        .into_iter()
        .chain([plain_tokens(view), readable_secrets(view), stored_secrets(view), audit])
        .chain([unlimited_pods(view), open_networks(view), default_accounts(view)])
        .chain([closed_ingresses(view), shared_hosts(view), default_namespace(view)])
        .flatten()
        .collect()
}

/// `a, b and 3 more`, or nothing.
fn named(names: BTreeSet<String>) -> Option<String> {
    let first: Vec<&str> = names.iter().take(NAMES_MAX).map(String::as_str).collect();
    match names.len().saturating_sub(NAMES_MAX) {
        _ if names.is_empty() => None,
        0 => Some(first.join(", ")),
        more => Some(format!("{} and {more} more", first.join(", "))),
    }
}

/// Namespaces of users in which pods run.
fn namespaces_in_use(view: &View) -> BTreeSet<String> {
    let pods = view.list::<Pod>(None).map(|(object, _)| object.key().namespace.to_string());
    pods.filter(|namespace| !OWN.contains(&namespace.as_str())).collect()
}

fn is_built_in(object: &Object) -> bool {
    object.meta().labels.as_ref().is_some_and(|labels| labels.contains_key(BUILT_IN))
}

fn unsigned(view: &View) -> Option<SecurityLine> {
    let source = view.get::<GitSource>("", MAIN_SOURCE)?;
    source.spec.verify.is_none().then(|| {
        let open = "commit signatures are not required: anyone who can push to the main branch can change everything in \
             the cluster";
        let close =
            "set source.verify in server.yaml on each server (docs/operations/signed-commits.md)";
        SecurityLine::new("", open.to_owned(), close)
    })
}

fn plain_source(view: &View) -> Option<SecurityLine> {
    let sources = view.list::<GitSource>(None);
    let plain = sources.filter(|(_, source)| source.spec.url.starts_with("http://"));
    let names = named(plain.map(|(object, _)| object.key().name.to_string()).collect())?;
    let open = format!("sources fetched over http:// can be tampered with in transit: {names}");
    Some(SecurityLine::new("", open, "fetch over https:// or ssh://"))
}

/// Bindings that grant administrator access, other than the built-in one.
fn administrators(view: &View) -> Option<SecurityLine> {
    let is_other = |subjects: &Option<Vec<Subject>>| {
        subjects.iter().flatten().any(|subject| subject.name != MASTERS)
    };
    let bindings = view.list::<ClusterRoleBinding>(None).filter(|(object, binding)| {
        binding.role_ref.name == "cluster-admin"
            && is_other(&binding.subjects)
            && !is_built_in(object)
    });
    let names = named(bindings.map(|(object, _)| object.key().name.to_string()).collect())?;
    let open = format!("ClusterRoleBindings grant full administrator access: {names}");
    let close = "bind the subjects to a least-privilege role, or to `admin` in their namespaces, and delete these bindings";
    Some(SecurityLine::new("5.1.1", open, close))
}

/// Roles that are not built in and grant everything of some kind.
fn wildcards(view: &View) -> Option<SecurityLine> {
    let is_wide = |rules: &Option<Vec<PolicyRule>>| {
        let all = |list: &[String]| list.iter().any(|word| word == "*");
        rules
            .iter()
            .flatten()
            .any(|rule| all(&rule.verbs) || rule.resources.as_deref().is_some_and(all))
    };
    let wide = view.list::<ClusterRole>(None).filter(|(o, role)| {
        is_wide(&role.rules) && role.aggregation_rule.is_none() && !is_built_in(o)
    });
    let own = view.list::<Role>(None).filter(|(o, role)| is_wide(&role.rules) && !is_built_in(o));
    let wide = wide.map(|(object, _)| object.key().to_string());
    let names = named(wide.chain(own.map(|(object, _)| object.key().to_string())).collect())?;
    let open = format!(
        "roles use the wildcard `*`, which also grants access to anything added later: {names}"
    );
    Some(SecurityLine::new("5.1.3", open, "list the required resources and verbs explicitly"))
}

/// Join tokens stored unhashed in their Secret.
fn plain_tokens(view: &View) -> Option<SecurityLine> {
    let is_plain = |secret: &Secret| {
        secret.type_.as_deref() == Some(join_token::TYPE)
            && secret.data.as_ref().is_some_and(|data| data.contains_key(join_token::PLAIN))
    };
    let tokens = view.list::<Secret>(Some("kube-system")).filter(|(_, secret)| is_plain(secret));
    let names = named(tokens.map(|(object, _)| object.key().name.to_string()).collect())?;
    let open = format!(
        "anyone who can read Secrets in kube-system can join a host to the cluster with these tokens: {names}"
    );
    let close = "delete them and use `mainstay token create`, which stores only a hash";
    Some(SecurityLine::new("5.1.2", open, close))
}

fn is_sealed(object: &Object) -> bool {
    object.annotation(Seal::NAME).is_some()
}

/// What the teams of other sources could reach beyond their namespaces. `needs_resealing` says
/// whether the data key of a sealed object is not bound to its namespace.
pub fn tenant_security(
    view: &View,
    needs_resealing: &dyn Fn(&Object) -> bool,
) -> Vec<SecurityLine> {
    let lines = [unlimited_sources(view), unbound_seals(view, needs_resealing), any_address(view)];
    lines.into_iter().flatten().collect()
}

/// Namespaces whose pods are confined, but whose Services may take any address.
fn any_address(view: &View) -> Option<SecurityLine> {
    let open = view.list::<Namespace>(None).filter(|(object, namespace)| {
        let level = namespace.metadata.labels.as_ref().and_then(|labels| labels.get(ENFORCE));
        level.is_some_and(|level| level != "privileged")
            && object.annotation(kinds::ALLOWED_EXTERNAL_IPS).is_none()
    });
    let names = named(open.map(|(object, _)| object.key().name.to_string()).collect())?;
    let open = format!(
        "Services in these namespaces can intercept traffic to any address outside the cluster, such as the Git \
         host's: {names}"
    );
    let close = format!("kubectl annotate namespace NAME {}=", kinds::ALLOWED_EXTERNAL_IPS);
    Some(SecurityLine::new("", open, close))
}

/// Sources that may bind any role, although they are limited to some namespaces.
fn unlimited_sources(view: &View) -> Option<SecurityLine> {
    let sources = view.list::<GitSource>(None).filter(|(_, source)| {
        let spec = &source.spec;
        let may_bind = spec.kinds.is_empty() || spec.kinds.iter().any(|k| k.contains("Role"));
        let is_limited = !spec.namespaces.is_empty() && source.parent().is_none();
        is_limited && may_bind && spec.service_account.is_none()
    });
    let names = named(sources.map(|(object, _)| object.key().name.to_string()).collect())?;
    let open = format!(
        "anyone who can push to these sources can bind any role in their namespaces: {names}"
    );
    Some(SecurityLine::new(
        "",
        open,
        "set spec.serviceAccount on each source (docs/guides/sources.md)",
    ))
}

fn unbound_seals(view: &View, needs_resealing: &dyn Fn(&Object) -> bool) -> Option<SecurityLine> {
    let files = view.origins().filter_map(|(key, origin)| {
        let object = view.object(key).filter(|object| is_sealed(object))?;
        needs_resealing(object).then(|| origin.location())
    });
    let names = named(files.collect())?;
    let open = format!("another source could copy and decrypt the sealed values in {names}");
    let close = "rotate the values and seal them with `mainstay seal`, one namespace per file";
    Some(SecurityLine::new("", open, close))
}

/// Secrets stored unencrypted in a repository.
fn readable_secrets(view: &View) -> Option<SecurityLine> {
    let has_data = |secret: &Secret| secret.data.as_ref().is_some_and(|data| !data.is_empty());
    let plain = view.list::<Secret>(None).filter(|(object, secret)| {
        view.origin(object.key()).is_some() && has_data(secret) && !is_sealed(object)
    });
    let place = |(object, _): (&Object, &Secret)| {
        let key = object.key();
        let at = view.origin(key).map(|origin| origin.file.clone()).unwrap_or_default();
        format!("{}/{} in {at}", key.namespace, key.name)
    };
    let names = named(plain.map(place).collect())?;
    let open = format!("anyone who can read the repository can read these Secrets: {names}");
    let close = "rotate their values, then run `mainstay seal --in-place` on their files";
    Some(SecurityLine::new("", open, close))
}

/// Secrets stored unencrypted in the Raft log.
fn stored_secrets(view: &View) -> Option<SecurityLine> {
    let secrets = view.list::<Secret>(None).filter(|(object, secret)| {
        let is_own = secret.type_.as_deref().is_some_and(|kind| OF_CLUSTER.contains(&kind));
        !is_own && !is_sealed(object)
    });
    let count = secrets.count();
    (count > 0).then(|| {
        let open = format!("anyone who can read a server's disk can read {count} Secrets in its Raft log");
        let close = "seal them in Git (docs/guides/secrets.md), or keep the server directories on an encrypted disk";
        SecurityLine::new("1.2.27", open, close)
    })
}

/// Ingresses with an access rule that is not enforced: either requests are denied or the rule is
/// ignored.
fn closed_ingresses(view: &View) -> Option<SecurityLine> {
    let state = |object: &Object| {
        let is_closed =
            health::access_fault(view, object).is_some_and(|f| f.reason == health::ACCESS_DENIED);
        let ignored = object.annotation(kinds::IGNORED_ANNOTATIONS).map(|_| "ignores annotations");
        let (key, state) = (object.key(), is_closed.then_some("denies requests").or(ignored)?);
        Some(format!("{}/{} {state}", key.namespace, key.name))
    };
    let names =
        named(view.list::<Ingress>(None).filter_map(|(object, _)| state(object)).collect())?;
    let open = format!("Ingresses have access rules that are not enforced: {names}");
    let close = "find the rule with `mainstay why` and replace it with a supported one (docs/guides/ingress.md)";
    Some(SecurityLine::new("", open, close))
}

/// Hosts that several namespaces serve without a reservation.
fn shared_hosts(view: &View) -> Option<SecurityLine> {
    let owners = HostOwners::of(view.list::<Namespace>(None).map(|(_, namespace)| namespace));
    let mut namespaces: BTreeMap<String, BTreeSet<&str>> = BTreeMap::new();
    for (object, ingress) in view.list::<Ingress>(None) {
        let rules = ingress.spec.iter().flat_map(|spec| spec.rules.iter().flatten());
        for host in rules.filter_map(|rule| rule.host.clone()) {
            namespaces.entry(host).or_default().insert(&object.key().namespace);
        }
    }
    for (object, route) in view.list::<HttpRoute>(None) {
        for host in &route.spec.hostnames {
            namespaces.entry(host.clone()).or_default().insert(&object.key().namespace);
        }
    }
    // No namespace has the empty name, so only a host without a reservation allows it.
    namespaces.retain(|host, namespaces| namespaces.len() > 1 && owners.allows("", host));
    let names = named(namespaces.into_keys().collect())?;
    let open =
        format!("any namespace can receive requests for these hosts, and several do: {names}");
    let close = format!("kubectl annotate namespace NAME {}=HOST", kinds::RESERVED_HOSTS);
    Some(SecurityLine::new("", open, close))
}

/// Namespaces that admit privileged pods.
fn unlimited_pods(view: &View) -> Option<SecurityLine> {
    let is_open = |name: &String| {
        let namespace = view.get::<Namespace>("", name);
        let labels = namespace.and_then(|namespace| namespace.metadata.labels.as_ref());
        let level = labels.and_then(|labels| labels.get(ENFORCE)).map(String::as_str);
        !matches!(level, Some("baseline" | "restricted"))
    };
    let open: BTreeSet<String> = namespaces_in_use(view).into_iter().filter(is_open).collect();
    let all = open.iter().map(String::as_str).collect::<Vec<_>>().join(" ");
    let names = named(open)?;
    let open = format!("anyone who can create pods in {names} can gain root on the nodes");
    let close = format!("kubectl label namespace {all} {ENFORCE}=baseline");
    Some(SecurityLine::new("5.2.1", open, close))
}

/// Namespaces whose pods are reachable from anywhere in the cluster.
fn open_networks(view: &View) -> Option<SecurityLine> {
    let has_policy = |name: &String| view.list::<NetworkPolicy>(Some(name)).next().is_some();
    let open = namespaces_in_use(view).into_iter().filter(|name| !has_policy(name));
    let names = named(open.collect())?;
    let open = format!("every pod in the cluster can reach the pods in {names}");
    Some(SecurityLine::new("5.3.2", open, "add a NetworkPolicy to each namespace"))
}

/// Roles bound to default service accounts, which a pod uses unless it specifies another.
fn default_accounts(view: &View) -> Option<SecurityLine> {
    let is_default = |subjects: &Option<Vec<Subject>>| {
        let all = subjects.iter().flatten();
        all.into_iter().any(|s| s.kind == "ServiceAccount" && s.name == "default")
    };
    let wide = view.list::<ClusterRoleBinding>(None).filter(|(_, b)| is_default(&b.subjects));
    let wide = wide.map(|(object, _)| object.key().to_string());
    let inside = view.list::<RoleBinding>(None).filter(|(_, b)| is_default(&b.subjects));
    let names = named(wide.chain(inside.map(|(object, _)| object.key().to_string())).collect())?;
    let open = format!("pods that use the default service account are granted roles by {names}");
    Some(SecurityLine::new(
        "5.1.5",
        open,
        "create and bind a dedicated service account for the pods that need access",
    ))
}

fn default_namespace(view: &View) -> Option<SecurityLine> {
    let pods = view.list::<Pod>(Some("default")).count();
    (pods > 0).then(|| {
        let open = format!(
            "{pods} pods are running in the default namespace, where no per-team limits apply"
        );
        SecurityLine::new("5.6.4", open, "give each application its own namespace")
    })
}

#[cfg(test)]
mod tests {
    use expect_test::expect;
    use serde_json::{Value, json};
    use testutil::Cluster;

    use super::*;

    fn shown(cluster: &Cluster, has_audit: bool) -> String {
        let lines = security(cluster.state.view(), has_audit).into_iter();
        let text = |line: SecurityLine| {
            format!("{} {}\n    {}\n", line.cis.unwrap_or_default(), line.open, line.close)
        };
        lines.map(text).collect()
    }

    fn object(kind: &str, group: &str, key: (&str, &str), more: Value) -> Value {
        let mut value = more;
        value["apiVersion"] = group.into();
        value["kind"] = kind.into();
        value["metadata"]["name"] = key.1.into();
        if !key.0.is_empty() {
            value["metadata"]["namespace"] = key.0.into();
        }
        value
    }

    const RBAC: &str = "rbac.authorization.k8s.io/v1";

    #[test]
    fn security_report_lists_each_finding_with_its_remediation() {
        let mut cluster = Cluster::web();
        let role = |name: &str| json!({ "apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": name });
        let ann =
            json!([{ "apiGroup": "rbac.authorization.k8s.io", "kind": "User", "name": "ann" }]);
        let account = json!([{ "kind": "ServiceAccount", "name": "default", "namespace": "shop" }]);
        let rules = json!([{ "apiGroups": [""], "resources": ["*"], "verbs": ["get"] }]);
        let plain = json!({ "type": "Opaque", "data": { "a": "Yg==" } });
        let token = json!({
            "type": "bootstrap.kubernetes.io/token", "data": { "token-secret": "Yg==" },
        });
        let bind =
            |to: &str, subjects: &Value| json!({ "roleRef": role(to), "subjects": subjects });
        for object in [
            object("ClusterRoleBinding", RBAC, ("", "ann"), bind("cluster-admin", &ann)),
            object("ClusterRoleBinding", RBAC, ("", "any"), bind("view", &account)),
            object("ClusterRole", RBAC, ("", "reader"), json!({ "rules": rules })),
            object("Secret", "v1", ("shop", "db"), plain),
            object("Secret", "v1", ("kube-system", "bootstrap-token-abcdef"), token),
        ] {
            cluster.put(&object);
        }
        expect![[r#"
             commit signatures are not required: anyone who can push to the main branch can change everything in the cluster
                set source.verify in server.yaml on each server (docs/operations/signed-commits.md)
            5.1.1 ClusterRoleBindings grant full administrator access: ann
                bind the subjects to a least-privilege role, or to `admin` in their namespaces, and delete these bindings
            5.1.3 roles use the wildcard `*`, which also grants access to anything added later: ClusterRole reader
                list the required resources and verbs explicitly
            5.1.2 anyone who can read Secrets in kube-system can join a host to the cluster with these tokens: bootstrap-token-abcdef
                delete them and use `mainstay token create`, which stores only a hash
             anyone who can read the repository can read these Secrets: shop/key in apps/web.yaml
                rotate their values, then run `mainstay seal --in-place` on their files
            1.2.27 anyone who can read a server's disk can read 2 Secrets in its Raft log
                seal them in Git (docs/guides/secrets.md), or keep the server directories on an encrypted disk
            1.2.16 audit logging is disabled on this server, so actions cannot be traced to users
                set audit.file in server.yaml on each server
            5.2.1 anyone who can create pods in shop can gain root on the nodes
                kubectl label namespace shop pod-security.kubernetes.io/enforce=baseline
            5.3.2 every pod in the cluster can reach the pods in shop
                add a NetworkPolicy to each namespace
            5.1.5 pods that use the default service account are granted roles by ClusterRoleBinding any
                create and bind a dedicated service account for the pods that need access
        "#]].assert_eq(&shown(&cluster, false));
    }

    #[test]
    fn restricted_source_without_a_service_account_is_reported() {
        let mut cluster = Cluster::web();
        for (name, account) in [("open", None), ("closed", Some("shop/ci"))] {
            let url = "https://example.org/team.git";
            let spec = json!({ "url": url, "namespaces": ["shop"], "serviceAccount": account });
            let mut source = GitSource::named(name);
            source.spec = serde_json::from_value(spec).unwrap();
            cluster.put(&Object::of(&source).unwrap().value());
        }
        let lines = tenant_security(cluster.state.view(), &|_| true);
        assert!(
            lines.len() == 1 && lines[0].open.ends_with("in their namespaces: open"),
            "{lines:?}"
        );
    }

    /// A cluster that has applied every remediation must have no findings.
    #[test]
    fn hardened_cluster_has_no_security_findings() {
        let cluster = Cluster::empty();
        assert_eq!(shown(&cluster, true), "");
        let mut cluster = Cluster::web();
        let pods: BTreeSet<String> = namespaces_in_use(cluster.state.view());
        for name in &pods {
            let labels = json!({ "metadata": { "labels": { ENFORCE: "restricted" } } });
            cluster.put(&object("Namespace", "v1", ("", name), labels));
            let policy = json!({ "spec": { "podSelector": {} } });
            let policy = object("NetworkPolicy", "networking.k8s.io/v1", (name, "all"), policy);
            cluster.put(&policy);
        }
        let left = shown(&cluster, true);
        assert!(!pods.is_empty() && !left.contains("5.2.1") && !left.contains("5.3.2"), "{left}");
    }
}
