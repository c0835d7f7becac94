//! Compares the rules of a role with the permissions of the user or source that grants them
//! (kubernetes.io/docs/reference/access-authn-authz/rbac, privilege escalation prevention).

use k8s_openapi::api::rbac::v1::PolicyRule;
use state::View;

use super::rbac::{self, RbacUser};

/// Maximum number of combinations of verb, group, resource and name compared for one role. The
/// count is a product, so a small role can have billions; `admin` has about 500.
const PARTS_MAX: usize = 50_000;

/// The rule that an aggregated role is treated as, because it also gets the rules of roles that are
/// selected later.
pub fn everything() -> PolicyRule {
    let all = || Some(vec!["*".to_owned()]);
    PolicyRule {
        verbs: vec!["*".to_owned()],
        api_groups: all(),
        resources: all(),
        ..PolicyRule::default()
    }
}

/// The parts of `rules` that a user does not have: one verb, group, resource and name each. Rules
/// with too many parts are treated as missing, so they require the verb `escalate` or `bind`.
pub fn missing(
    view: &View,
    who: RbacUser<'_>,
    namespace: &str,
    rules: &[PolicyRule],
) -> Vec<PolicyRule> {
    if rules.iter().map(count_parts).fold(0, usize::saturating_add) > PARTS_MAX {
        return rules.to_vec();
    }
    let held = rbac::rules_of(view, who, namespace);
    let parts = rules.iter().flat_map(parts);
    parts.filter(|part| !held.iter().any(|rule| covers(rule, part))).collect()
}

fn count_parts(rule: &PolicyRule) -> usize {
    let count = |list: &Option<Vec<String>>| list.as_ref().map_or(0, Vec::len).max(1);
    let lists = [&rule.api_groups, &rule.resources, &rule.resource_names, &rule.non_resource_urls];
    lists.into_iter().map(count).fold(rule.verbs.len(), usize::saturating_mul)
}

/// The parts of a rule: one verb, group, resource and name each.
fn parts(rule: &PolicyRule) -> Vec<PolicyRule> {
    let one = |text: &String| Some(vec![text.clone()]);
    let list = |list: &Option<Vec<String>>| list.clone().unwrap_or_default();
    let names = list(&rule.resource_names);
    let names: Vec<Option<Vec<String>>> =
        if names.is_empty() { vec![None] } else { names.iter().map(one).collect() };
    let mut parts = Vec::new();
    for verb in &rule.verbs {
        let verbs = vec![verb.clone()];
        for url in list(&rule.non_resource_urls) {
            let non_resource_urls = one(&url);
            parts.push(PolicyRule {
                verbs: verbs.clone(),
                non_resource_urls,
                ..PolicyRule::default()
            });
        }
        for group in list(&rule.api_groups) {
            for resource in list(&rule.resources) {
                parts.extend(names.iter().map(|name| PolicyRule {
                    verbs: verbs.clone(),
                    api_groups: one(&group),
                    resources: one(&resource),
                    resource_names: name.clone(),
                    non_resource_urls: None,
                }));
            }
        }
    }
    parts
}

/// Whether a rule includes one part.
fn covers(rule: &PolicyRule, part: &PolicyRule) -> bool {
    let first = |list: &Option<Vec<String>>| list.as_ref().and_then(|l| l.first()).cloned();
    let has = |list: &Option<Vec<String>>, wanted: &str| {
        list.iter().flatten().any(|found| found == "*" || found == wanted)
    };
    if !rule.verbs.iter().any(|verb| verb == "*" || Some(verb) == part.verbs.first()) {
        return false;
    }
    if let Some(url) = first(&part.non_resource_urls) {
        return rbac::covers_path(rule.non_resource_urls.as_deref(), &url);
    }
    let (Some(group), Some(resource)) = (first(&part.api_groups), first(&part.resources)) else {
        return false;
    };
    let (resource, sub) = resource.split_once('/').unwrap_or((&resource, ""));
    let names = rule.resource_names.as_deref().unwrap_or_default();
    has(&rule.api_groups, &group)
        && rbac::covers_resource(rule.resources.as_deref(), resource, sub)
        && (names.is_empty() || first(&part.resource_names).is_some_and(|n| names.contains(&n)))
}
