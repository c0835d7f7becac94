//! Roles and their bindings (kubernetes.io/docs/reference/access-authn-authz/rbac).

use k8s_openapi::{
    Metadata,
    api::rbac::v1::{
        ClusterRole, ClusterRoleBinding, PolicyRule, Role, RoleBinding, RoleRef, Subject,
    },
    apimachinery::pkg::apis::meta::v1::ObjectMeta,
};
use model::Revision;
use serde::de::DeserializeOwned;
use state::View;

const ALL: &str = "*";

/// The user.
#[derive(Clone, Copy, Debug)]
pub struct RbacUser<'a> {
    /// `jane`, `system:serviceaccount:shop:web`
    pub name: &'a str,
    /// The groups of the user.
    pub groups: &'a [String],
}

impl<'a> RbacUser<'a> {
    /// Namespace and name of the service account, if the user is one.
    fn service_account(&self) -> Option<(&'a str, &'a str)> {
        self.name.strip_prefix("system:serviceaccount:")?.split_once(':')
    }
}

/// The request.
#[derive(Clone, Copy, Debug)]
pub enum What<'a> {
    /// A path that is not a resource.
    Path(&'a str),
    /// A resource.
    Resource(ResourceRequest<'a>),
}

/// A requested resource.
#[derive(Clone, Copy, Debug, Default)]
pub struct ResourceRequest<'a> {
    /// The API group.
    pub group: &'a str,
    /// `deployments`
    pub resource: &'a str,
    /// `status`, `scale`; empty for the object itself.
    pub subresource: &'a str,
    /// The namespace; empty for the cluster scope.
    pub namespace: &'a str,
    /// The name of the object; empty for a collection.
    pub name: &'a str,
}

/// Whether a role of the user grants a verb.
pub fn may(view: &View, who: RbacUser<'_>, verb: &str, what: What<'_>) -> bool {
    granting(view, who, verb, what).is_some()
}

/// The revision of the role or binding with the latest change.
pub fn newest(view: &View) -> Revision {
    fn of<T>(view: &View) -> Revision
    where
        T: Metadata<Ty = ObjectMeta> + DeserializeOwned + Send + Sync + 'static,
    {
        view.list::<T>(None).map(|(object, _)| object.revision()).max().unwrap_or_default()
    }
    let cluster = of::<ClusterRole>(view).max(of::<ClusterRoleBinding>(view));
    of::<Role>(view).max(of::<RoleBinding>(view)).max(cluster)
}

/// The binding and the role that grant a verb, in Kubernetes' wording; empty if no role grants it.
pub fn reason(view: &View, who: RbacUser<'_>, verb: &str, what: What<'_>) -> String {
    granting(view, who, verb, what).map(|bound| bound.reason()).unwrap_or_default()
}

fn granting<'a>(
    view: &'a View,
    who: RbacUser<'a>,
    verb: &str,
    what: What<'a>,
) -> Option<BoundRole<'a>> {
    let namespace = match what {
        What::Path(_) => "",
        What::Resource(request) => request.namespace,
    };
    bound(view, who, namespace)
        .find(|bound| rules(view, bound.role, namespace).iter().any(|r| grants(r, verb, what)))
}

/// All rules that apply to a user in a namespace; only the cluster-wide rules when the namespace is
/// empty.
pub fn rules_of(view: &View, who: RbacUser<'_>, namespace: &str) -> Vec<PolicyRule> {
    let roles = bound(view, who, namespace);
    roles.flat_map(|bound| rules(view, bound.role, namespace).to_vec()).collect()
}

/// A role that is bound to a user.
struct BoundRole<'a> {
    role: &'a RoleRef,
    /// The subject of the binding that matches the user.
    subject: &'a Subject,
    binding: &'a str,
    /// The namespace of the binding; empty for a cluster-wide binding.
    namespace: &'a str,
}

impl BoundRole<'_> {
    /// For example `RBAC: allowed by ClusterRoleBinding "view" of ClusterRole "view" to User
    /// "jane"`.
    fn reason(&self) -> String {
        let Self { role, subject, binding, namespace } = self;
        let by = match *namespace {
            "" => format!("ClusterRoleBinding {binding:?}"),
            namespace => {
                let name = format!("{binding}/{namespace}");
                format!("RoleBinding {name:?}")
            }
        };
        let to = match subject.kind.as_str() {
            "ServiceAccount" => {
                let of = subject.namespace.as_deref().unwrap_or(namespace);
                format!("{}/{of}", subject.name)
            }
            _ => subject.name.clone(),
        };
        let (kind, name) = (&role.kind, &role.name);
        format!("RBAC: allowed by {by} of {kind} {name:?} to {} {to:?}", subject.kind)
    }
}

/// The roles that are bound to a user.
fn bound<'a>(
    view: &'a View,
    who: RbacUser<'a>,
    namespace: &'a str,
) -> impl Iterator<Item = BoundRole<'a>> {
    let wide = view.list::<ClusterRoleBinding>(None);
    let wide = wide.map(|(_, b)| (&b.metadata, &b.role_ref, b.subjects.as_deref(), ""));
    let inside = (!namespace.is_empty()).then(|| view.list::<RoleBinding>(Some(namespace)));
    let inside = inside.into_iter().flatten();
    let inside =
        inside.map(move |(_, b)| (&b.metadata, &b.role_ref, b.subjects.as_deref(), namespace));
    wide.chain(inside).filter_map(move |(meta, role, subjects, namespace)| {
        let mut subjects = subjects.unwrap_or_default().iter();
        let subject = subjects.find(|subject| is(subject, who, namespace))?;
        let binding = meta.name.as_deref().unwrap_or_default();
        Some(BoundRole { role, subject, binding, namespace })
    })
}

/// Whether a subject of a binding is this user; `namespace` is the namespace of the binding.
fn is(subject: &Subject, who: RbacUser<'_>, namespace: &str) -> bool {
    match subject.kind.as_str() {
        "User" => subject.name == who.name,
        "Group" => who.groups.contains(&subject.name),
        "ServiceAccount" => {
            let of = subject.namespace.as_deref().unwrap_or(namespace);
            !of.is_empty() && who.service_account() == Some((of, subject.name.as_str()))
        }
        _ => false,
    }
}

/// The rules of the role in a binding; empty when the role does not exist. A controller fills in
/// the rules of an aggregated role.
pub fn rules<'a>(view: &'a View, role: &RoleRef, namespace: &str) -> &'a [PolicyRule] {
    let rules = match role.kind.as_str() {
        "ClusterRole" => view.get::<ClusterRole>("", &role.name).map(|found| &found.rules),
        "Role" => view.get::<Role>(namespace, &role.name).map(|found| &found.rules),
        _ => None,
    };
    rules.and_then(|rules| rules.as_deref()).unwrap_or_default()
}

/// Whether one rule grants a verb.
fn grants(rule: &PolicyRule, verb: &str, what: What<'_>) -> bool {
    let named = rule.verbs.iter().any(|found| found == ALL || found == verb);
    named
        && match what {
            What::Path(path) => covers_path(rule.non_resource_urls.as_deref(), path),
            What::Resource(request) => {
                has(rule.api_groups.as_deref(), request.group)
                    && covers_resource(
                        rule.resources.as_deref(),
                        request.resource,
                        request.subresource,
                    )
                    && covers_name(rule.resource_names.as_deref(), request.name)
            }
        }
}

fn has(list: Option<&[String]>, wanted: &str) -> bool {
    list.unwrap_or_default().iter().any(|found| found == ALL || found == wanted)
}

/// Whether a rule covers a resource: `pods`, `pods/log`, `*` for all resources, or `*/scale` for
/// this subresource of all resources.
pub fn covers_resource(list: Option<&[String]>, resource: &str, sub: &str) -> bool {
    list.unwrap_or_default().iter().any(|found| match found.split_once('/') {
        _ if found == ALL => true,
        None => sub.is_empty() && found == resource,
        Some((ALL, of)) => !sub.is_empty() && of == sub,
        Some((of, found)) => of == resource && found == sub,
    })
}

fn covers_name(list: Option<&[String]>, name: &str) -> bool {
    let list = list.unwrap_or_default();
    list.is_empty() || list.iter().any(|found| found == name)
}

/// Whether a rule covers a path: `/healthz`, `/healthz/*`, `*`.
pub fn covers_path(list: Option<&[String]>, path: &str) -> bool {
    list.unwrap_or_default().iter().any(|found| match found.strip_suffix('*') {
        Some(prefix) => path.starts_with(prefix),
        None => found == path,
    })
}
