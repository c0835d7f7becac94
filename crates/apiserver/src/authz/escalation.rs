//! Prevents escalation: checks on writing roles and bindings
//! (kubernetes.io/docs/reference/access-authn-authz/rbac, privilege escalation prevention).

use admission::{escalation, rbac};
use k8s_openapi::api::rbac::v1::{
    ClusterRole, ClusterRoleBinding, PolicyRule, Role, RoleBinding, RoleRef,
};
use kinds::KindInfo;
use model::Object;
use state::View;

use super::{Action, Target, may};
use crate::{Failure, ResourceInfo, User};

const GROUP: &str = "rbac.authorization.k8s.io";

/// Allows writing a role or binding only if it grants no permissions beyond those the user has or
/// is allowed to grant; always allows other kinds.
pub(crate) fn may_grant(
    view: &View,
    user: &User,
    info: &KindInfo,
    object: &Object,
) -> Result<(), Failure> {
    if info.group != GROUP {
        return Ok(());
    }
    let key = object.key();
    let (namespace, name) = (key.namespace.as_str(), key.name.as_str());
    let missing = if let Some(role) = object.view::<ClusterRole>() {
        // An aggregated role gains the rules of roles selected later, so only a user with all
        // permissions can write it.
        match role.aggregation_rule {
            Some(_) => missing(view, user, "", &[escalation::everything()]),
            None => missing(view, user, "", role.rules.as_deref().unwrap_or_default()),
        }
    } else if let Some(role) = object.view::<Role>() {
        missing(view, user, namespace, role.rules.as_deref().unwrap_or_default())
    } else if let Some(binding) = object.view::<ClusterRoleBinding>() {
        return may_bind(view, user, info, name, "", &binding.role_ref);
    } else if let Some(binding) = object.view::<RoleBinding>() {
        return may_bind(view, user, info, name, namespace, &binding.role_ref);
    } else {
        Vec::new()
    };
    if missing.is_empty() || asks(view, user, "escalate", &info.plural, namespace, name) {
        return Ok(());
    }
    Err(refusal(user, info, name, &missing))
}

fn may_bind(
    view: &View,
    user: &User,
    info: &KindInfo,
    name: &str,
    namespace: &str,
    role: &RoleRef,
) -> Result<(), Failure> {
    let plural = if role.kind == "Role" { "roles" } else { "clusterroles" };
    if asks(view, user, "bind", plural, namespace, &role.name) {
        return Ok(());
    }
    let found = match role.kind.as_str() {
        "Role" => view.get::<Role>(namespace, &role.name).is_some(),
        _ => view.get::<ClusterRole>("", &role.name).is_some(),
    };
    if !found {
        let why = format!("{plural}.{GROUP} {:?} not found", role.name);
        return Err(Failure::not_found(why));
    }
    let missing = missing(view, user, namespace, rbac::rules(view, role, namespace));
    if missing.is_empty() { Ok(()) } else { Err(refusal(user, info, name, &missing)) }
}

fn asks(view: &View, user: &User, verb: &str, plural: &str, namespace: &str, name: &str) -> bool {
    let resource = ResourceInfo {
        group: GROUP.to_owned(),
        version: "v1".to_owned(),
        resource: plural.to_owned(),
        namespace: namespace.to_owned(),
        name: name.to_owned(),
        ..ResourceInfo::default()
    };
    may(view, &Action { user, verb, target: Target::Resource(&resource, "") })
}

/// The parts of `rules` that a user is missing: one verb, group, resource and name each.
fn missing(view: &View, user: &User, namespace: &str, rules: &[PolicyRule]) -> Vec<PolicyRule> {
    if user.is_in(super::MASTERS) {
        return Vec::new();
    }
    escalation::missing(view, user.who(), namespace, rules)
}

fn refusal(user: &User, info: &KindInfo, name: &str, missing: &[PolicyRule]) -> Failure {
    let mut lines: Vec<String> = missing.iter().map(line).collect();
    lines.sort();
    let why = format!(
        "user {:?} (groups={}) is attempting to grant RBAC permissions not currently held:\n{}",
        user.name,
        go_list(&user.groups),
        lines.join("\n"),
    );
    Failure::refused(info, name, &why)
}

/// `{APIGroups:[""], Resources:["pods"], Verbs:["get"]}`
fn line(rule: &PolicyRule) -> String {
    let field = |name: &str, list: Option<&Vec<String>>| {
        list.filter(|l| !l.is_empty()).map(|l| format!("{name}:{}", comma_list(l)))
    };
    let fields = [
        field("APIGroups", rule.api_groups.as_ref()),
        field("Resources", rule.resources.as_ref()),
        field("ResourceNames", rule.resource_names.as_ref()),
        field("NonResourceURLs", rule.non_resource_urls.as_ref()),
        field("Verbs", Some(&rule.verbs)),
    ];
    format!("{{{}}}", fields.into_iter().flatten().collect::<Vec<_>>().join(", "))
}

/// `["a" "b"]`
fn go_list(list: &[String]) -> String {
    let quoted: Vec<String> = list.iter().map(|text| format!("{text:?}")).collect();
    format!("[{}]", quoted.join(" "))
}

fn comma_list(list: &[String]) -> String {
    let quoted: Vec<String> = list.iter().map(|text| format!("{text:?}")).collect();
    format!("[{}]", quoted.join(", "))
}
