//! The rules of a MutatingAdmissionPolicy
//! (kubernetes.io/docs/reference/access-authn-authz/mutating-admission-policy).
//!
//! Input: an admitted policy and a write. Output: the object with the policy's mutations applied.
//! Merging an `ApplyConfiguration` depends on the kind's schema, so the caller merges. Called by
//! `policy`.

use cel::{OBJECT_COST_MAX, Rule, Type};
use json_patch::Patch;
use k8s_openapi::api::admissionregistration::v1::{
    MutatingAdmissionPolicy, MutatingAdmissionPolicySpec, Mutation,
};
use serde_json::Value as Json;

use super::{
    policy_rules,
    policy_rules::{Conditions, Sight, Variables},
};
use crate::{codec::json_patch::Patcher, meta::field::Check};

/// The rules of a policy, compiled once.
#[derive(Debug)]
pub struct MutationRules {
    conditions: Conditions,
    variables: Variables,
    mutations: Vec<OneMutation>,
    /// Whether a rule that cannot be evaluated rejects the write.
    fails: bool,
    /// Whether the policy is reinvoked after others have changed the object.
    is_repeated: bool,
}

#[derive(Debug)]
struct OneMutation {
    is_patch: bool,
    expression: String,
    rule: Result<Rule, String>,
}

/// Merges the second object, which has only the fields to set, into the first, or returns why that
/// is not allowed.
pub type Merge<'a> = &'a dyn Fn(&Json, &Json) -> Result<Json, String>;

impl MutationRules {
    /// The rules of a policy that was admitted.
    pub(crate) fn of(policy: &MutatingAdmissionPolicy) -> Self {
        Self::read(&policy.spec.clone().unwrap_or_default(), &mut Check::default())
    }

    /// Like [`MutationRules::of`], but also reports errors in the rules.
    pub(crate) fn read(spec: &MutatingAdmissionPolicySpec, check: &mut Check) -> Self {
        let mut scope = policy_rules::scope_of_policy(spec.param_kind.is_some());
        let conditions = spec.match_conditions.as_ref();
        let conditions =
            policy_rules::read_conditions("spec.matchConditions", conditions, &scope, check);
        let variables = policy_rules::read_variables(spec.variables.as_ref(), &mut scope, check);
        for type_ in ["JSONPatch", "Object"] {
            scope.declare(type_, Type::Meta);
        }
        let mutations = spec.mutations.iter().flatten().enumerate().map(|(i, mutation)| {
            let (is_patch, field, expression) = expression(mutation);
            let at = format!("spec.mutations[{i}].{field}.expression");
            let rule = policy_rules::compile(&expression, &scope, None, &at, check);
            if let Some(wrong) = rule.as_ref().ok().and_then(|rule| misfit(is_patch, rule.type_()))
            {
                check.invalid(at, &expression, wrong);
            }
            OneMutation { is_patch, expression, rule }
        });
        let mutations = mutations.collect();
        let fails = spec.failure_policy.as_deref() != Some("Ignore");
        let is_repeated = spec.reinvocation_policy.as_deref() == Some("IfNeeded");
        Self { conditions, variables, mutations, fails, is_repeated }
    }

    /// Whether the policy is reinvoked after others have changed the object.
    pub fn is_repeated(&self) -> bool {
        self.is_repeated
    }

    /// Whether a failure of the policy rejects the write.
    pub fn fails(&self) -> bool {
        self.fails
    }

    /// The object of a write with the changes of the policy; `None` when the policy is not for this
    /// write. An error names the expression that failed.
    pub fn mutate(&self, sight: Sight<'_>, merge: Merge<'_>) -> Result<Option<Json>, String> {
        let Some(mut object) = sight.object.cloned() else { return Ok(None) };
        let mut left = OBJECT_COST_MAX;
        if !policy_rules::are_met(&self.conditions, &sight.bindings(), &mut left)? {
            return Ok(None);
        }
        for one in &self.mutations {
            let change =
                one.change(Sight { object: Some(&object), ..sight }, &self.variables, &mut left);
            let changed = change.and_then(|change| match one.is_patch {
                true => patched(object, change),
                false => merge(&object, &change),
            });
            object = changed.map_err(|why| {
                format!("expression '{}' resulted in error: {why}", one.expression.trim())
            })?;
        }
        Ok(Some(object))
    }
}

impl OneMutation {
    /// The result of the expression.
    fn change(
        &self,
        sight: Sight<'_>,
        variables: &Variables,
        left: &mut u64,
    ) -> Result<Json, String> {
        let mut bindings = sight.bindings();
        policy_rules::bind_variables(variables, &mut bindings, left);
        let made = policy_rules::evaluate(&self.rule, left, |rule, meter| {
            rule.run(&bindings, meter).and_then(|value| value.to_json(meter))
        });
        made.map_err(|failure| failure.to_string())
    }
}

/// Whether a mutation is a JSON patch, the name of its field, and its expression.
fn expression(mutation: &Mutation) -> (bool, &'static str, String) {
    let apply = mutation.apply_configuration.as_ref().and_then(|of| of.expression.clone());
    let patch = mutation.json_patch.as_ref().and_then(|of| of.expression.clone());
    match mutation.patch_type == "JSONPatch" {
        true => (true, "jsonPatch", patch.unwrap_or_default()),
        false => (false, "applyConfiguration", apply.unwrap_or_default()),
    }
}

/// The error for an expression whose result type does not match its mutation.
fn misfit(is_patch: bool, type_: &Type) -> Option<&'static str> {
    match (is_patch, type_) {
        (_, Type::Any) | (true, Type::List(_)) => None,
        (true, _) => Some("must evaluate to list(JSONPatch)"),
        (false, _) => Some("must evaluate to Object"),
    }
}

/// An object after the operations of a JSON patch.
fn patched(mut object: Json, operations: Json) -> Result<Json, String> {
    let patch: Patch = serde_json::from_value(operations).map_err(|e| e.to_string())?;
    let mut patcher = Patcher::default();
    for operation in patch.0 {
        patcher.apply(&mut object, operation).map_err(|e| e.to_string())?;
    }
    Ok(object)
}
