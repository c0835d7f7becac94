//! The service account of a source: a commit can only change what the account could change through
//! the API, and can only grant the permissions that the account could grant there.

use std::collections::BTreeMap;

use admission::{
    escalation, rbac,
    rbac::{RbacUser, ResourceRequest, What},
};
use k8s_openapi::api::rbac::v1::{
    ClusterRole, ClusterRoleBinding, PolicyRule, Role, RoleBinding, RoleRef,
};
use kinds::GitSourceSpec;
use model::{Key, Object, Problem};
use state::{DesiredObject, Origin, View};

/// The problems for changes that the source's service account is not allowed to make.
pub(crate) fn not_allowed<'a>(
    view: &View,
    spec: &GitSourceSpec,
    changed: impl Iterator<Item = &'a DesiredObject>,
    deletes: &[Key],
) -> Vec<Problem> {
    let named = spec.service_account.as_deref().and_then(|named| named.split_once('/'));
    let Some((namespace, name)) = named else { return Vec::new() };
    let account = Account::new(view, namespace, name);
    let changed: Vec<&DesiredObject> = changed.collect();
    let objects = changed.iter().map(|desired| (desired.object.key(), &desired.object)).collect();
    let of_change = |desired: &&DesiredObject| {
        let Origin { file, line, .. } = &desired.origin;
        let key = desired.object.key();
        let verb = if view.object(key).is_some() { "update" } else { "create" };
        let message = account.refusal(verb, key);
        let message = message.or_else(|| account.escalation(&desired.object, &objects))?;
        Some(Problem { file: file.clone(), line: *line, message, ..Problem::default() })
    };
    let of_deletion = |key: &Key| {
        let message = account.refusal("delete", key)?;
        Some(Problem { message, ..Problem::default() })
    };
    changed.iter().filter_map(of_change).chain(deletes.iter().filter_map(of_deletion)).collect()
}

/// Whether the service account of a source, if it has one, may use a verb on an object.
pub(crate) fn permits(view: &View, spec: &GitSourceSpec, verb: &str, key: &Key) -> bool {
    let named = spec.service_account.as_deref().and_then(|named| named.split_once('/'));
    named.is_none_or(|(namespace, name)| {
        !Account::new(view, namespace, name).is_denied(verb, key, &key.namespace)
    })
}

/// A service account, in the form that roles and bindings are checked against.
struct Account<'a> {
    view: &'a View,
    name: String,
    groups: [String; 3],
}

impl<'a> Account<'a> {
    fn new(view: &'a View, namespace: &str, name: &str) -> Self {
        let groups = [
            "system:serviceaccounts".to_owned(),
            format!("system:serviceaccounts:{namespace}"),
            "system:authenticated".to_owned(),
        ];
        Self { view, name: format!("system:serviceaccount:{namespace}:{name}"), groups }
    }

    fn who(&self) -> RbacUser<'_> {
        RbacUser { name: &self.name, groups: &self.groups }
    }

    /// Whether the account is denied a verb on an object, given its permissions in `namespace`.
    fn is_denied(&self, verb: &str, key: &Key, namespace: &str) -> bool {
        self.view.kinds().lookup(&key.kind).is_some_and(|info| {
            let request = ResourceRequest {
                group: &info.group,
                resource: &info.plural,
                namespace,
                name: &key.name,
                ..ResourceRequest::default()
            };
            !rbac::may(self.view, self.who(), verb, What::Resource(request))
        })
    }

    /// Why the account is not allowed to use a verb on an object; `None` if it is allowed.
    fn refusal(&self, verb: &str, key: &Key) -> Option<String> {
        self.is_denied(verb, key, &key.namespace).then(|| {
            format!(
                "{} is not allowed to {verb} {key}: bind it to a role with that permission",
                self.name
            )
        })
    }

    /// The reason why a role or a binding grants too much; `None` for other kinds. A binding may
    /// refer to a role among the `changed` objects of its commit.
    fn escalation(&self, object: &Object, changed: &BTreeMap<&Key, &Object>) -> Option<String> {
        let key = object.key();
        let (verb, role) = match role_ref(object) {
            Some(role) if role.kind == "Role" => {
                ("bind", Key::of::<Role>(&key.namespace, &role.name))
            }
            Some(role) => ("bind", Key::of::<ClusterRole>("", &role.name)),
            None if key.is::<Role>() || key.is::<ClusterRole>() => ("escalate", key.clone()),
            None => return None,
        };
        if !self.is_denied(verb, &role, &key.namespace) {
            return None;
        }
        let refusal = format!("{} is not allowed to {verb} {role}", self.name);
        let Some(found) = changed.get(&role).copied().or_else(|| self.view.object(&role)) else {
            return Some(format!("{refusal}, which does not exist: add the role"));
        };
        let rules = rules_of(found, key == &role);
        let missing = escalation::missing(self.view, self.who(), &key.namespace, &rules);
        (!missing.is_empty())
            .then(|| format!("{refusal}, which grants permissions that the service account does not have: grant fewer permissions"))
    }
}

fn role_ref(object: &Object) -> Option<&RoleRef> {
    let wide = || object.view::<ClusterRoleBinding>().map(|binding| &binding.role_ref);
    object.view::<RoleBinding>().map(|binding| &binding.role_ref).or_else(wide)
}

/// The rules that a role grants. Writing an aggregated role grants every rule.
fn rules_of(role: &Object, is_written: bool) -> Vec<PolicyRule> {
    match role.view::<ClusterRole>() {
        Some(role) if is_written && role.aggregation_rule.is_some() => {
            vec![escalation::everything()]
        }
        Some(role) => role.rules.clone().unwrap_or_default(),
        None => role.view::<Role>().and_then(|role| role.rules.clone()).unwrap_or_default(),
    }
}
