//! Refuses CEL health rules that would have no effect.

use kinds::{GitSource, HealthCheckExpr};
use model::{GroupKind, Problem};
use render::Manifests;

/// Why one of the rules is never evaluated, if so.
pub fn without_effect(rules: &[HealthCheckExpr]) -> Option<String> {
    let rule = rules.iter().find(|rule| !health::is_custom(&rule.group_kind()))?;
    Some(format!("{} is a built-in kind, whose health is fixed: remove its rule", rule.kind))
}

/// The problems with the rules of the sources that a commit declares.
pub(crate) fn problems(manifests: &Manifests) -> Vec<Problem> {
    let sources = manifests.of_kind(GroupKind::of::<GitSource>());
    let problems = sources.filter_map(|found| {
        let why = without_effect(&found.object.view::<GitSource>()?.spec.health_check_exprs)?;
        let field = "spec.healthCheckExprs".to_owned();
        Some(Problem {
            file: found.file.clone(),
            line: found.line,
            field,
            message: why,
            reason: None,
        })
    });
    problems.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rule_for_a_built_in_kind_is_refused() {
        let rules = |api_version: &str, kind: &str| {
            let (api_version, kind) = (api_version.to_owned(), kind.to_owned());
            [HealthCheckExpr { api_version, kind, ..HealthCheckExpr::default() }]
        };
        assert_eq!(without_effect(&rules("example.org/v1", "Deployment")), None);
        assert!(without_effect(&rules("apps/v1", "Deployment")).is_some());
        assert!(without_effect(&rules("gateway.networking.k8s.io/v1", "Gateway")).is_some());
    }
}
