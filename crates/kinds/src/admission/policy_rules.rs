//! The rules of a ValidatingAdmissionPolicy
//! (kubernetes.io/docs/reference/access-authn-authz/validating-admission-policy).

use std::sync::LazyLock;

use cel::{Bindings, Failure, Meter, OBJECT_COST_MAX, Rule, Scope, Type, Value};
use k8s_openapi::api::admissionregistration::v1::{
    MatchCondition, ValidatingAdmissionPolicy, ValidatingAdmissionPolicySpec, Validation, Variable,
};
use serde_json::Value as Json;

use crate::meta::field::{Check, Reason};

/// The type of `request` in expressions.
static REQUEST: LazyLock<Type> = LazyLock::new(|| {
    let texts = |names: [&'static str; 3]| Type::object(names.map(|name| (name, Type::Text)));
    let kind = || texts(["group", "version", "kind"]);
    let resource = || texts(["group", "version", "resource"]);
    Type::object([
        ("uid", Type::Text),
        ("kind", kind()),
        ("resource", resource()),
        ("subResource", Type::Text),
        ("requestKind", kind()),
        ("requestResource", resource()),
        ("requestSubResource", Type::Text),
        ("name", Type::Text),
        ("namespace", Type::Text),
        ("operation", Type::Text),
        (
            "userInfo",
            Type::object([
                ("username", Type::Text),
                ("uid", Type::Text),
                ("groups", Type::list(Type::Text)),
                ("extra", Type::map(Type::list(Type::Text))),
            ]),
        ),
        ("dryRun", Type::Bool),
        ("options", Type::Any),
    ])
});

/// Rules that decide whether a policy or a webhook applies to a write, by their names.
pub(crate) type Conditions = Vec<(String, Result<Rule, String>)>;

/// Rules whose results other rules use, by their full names, such as `variables.x`.
pub(crate) type Variables = Vec<(String, Result<Rule, String>)>;

/// The rules of a policy, compiled once.
#[derive(Debug)]
pub struct PolicyRules {
    conditions: Conditions,
    variables: Variables,
    validations: Vec<OneValidation>,
    /// Whether a rule that cannot be evaluated rejects the write.
    fails: bool,
}

#[derive(Debug)]
struct OneValidation {
    validation: Validation,
    rule: Result<Rule, String>,
    message: Option<Rule>,
}

/// The values that the rules can read.
#[derive(Clone, Copy, Debug)]
pub struct Sight<'a> {
    /// The object after the write; `None` for a deletion.
    pub object: Option<&'a Json>,
    /// The object before the write; `None` for a new object.
    pub old_object: Option<&'a Json>,
    /// The user and the request.
    pub request: &'a Json,
    /// The parameters, if there are any.
    pub params: Option<&'a Json>,
    /// The namespace of the object, if it has one.
    pub namespace: Option<&'a Json>,
}

/// A violation of a policy by an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Objection {
    /// The policy author's message, or else the failed expression.
    pub message: String,
    /// The reason in the response: `Invalid`, unless the author sets another one.
    pub reason: String,
}

impl<'a> Sight<'a> {
    pub(crate) fn bindings(&self) -> Bindings<'a> {
        let mut bindings = Bindings::default();
        let or_null = |json| Ok(Option::map_or(json, Value::Null, Value::json));
        bindings.put("object", or_null(self.object));
        bindings.put("oldObject", or_null(self.old_object));
        bindings.put("request", Value::typed(self.request, &REQUEST));
        bindings.put("params", or_null(self.params));
        bindings.put("namespaceObject", or_null(self.namespace));
        bindings
    }
}

impl PolicyRules {
    /// The rules of a policy that was admitted.
    pub(crate) fn of(policy: &ValidatingAdmissionPolicy) -> Self {
        Self::read(&policy.spec.clone().unwrap_or_default(), &mut Check::default())
    }

    /// Like [`PolicyRules::of`], but also reports errors in the rules.
    pub(crate) fn read(spec: &ValidatingAdmissionPolicySpec, check: &mut Check) -> Self {
        let mut scope = scope_of_policy(spec.param_kind.is_some());
        let conditions = spec.match_conditions.as_ref();
        let conditions = read_conditions("spec.matchConditions", conditions, &scope, check);
        let variables = read_variables(spec.variables.as_ref(), &mut scope, check);
        let validations = spec.validations.iter().flatten().enumerate().map(|(i, validation)| {
            let at = format!("spec.validations[{i}]");
            let expression = format!("{at}.expression");
            let rule =
                compile(&validation.expression, &scope, Some(&Type::Bool), &expression, check);
            let message = validation.message_expression.as_deref().filter(|text| !text.is_empty());
            let message = message.and_then(|text| {
                let at = format!("{at}.messageExpression");
                compile(text, &scope, Some(&Type::Text), &at, check).ok()
            });
            OneValidation { validation: validation.clone(), rule, message }
        });
        let validations = validations.collect();
        let fails = spec.failure_policy.as_deref() != Some("Ignore");
        Self { conditions, variables, validations, fails }
    }

    /// The violations of the policy by a write.
    pub fn evaluate(&self, sight: Sight<'_>) -> Vec<Objection> {
        let mut bindings = sight.bindings();
        let mut left = OBJECT_COST_MAX;
        match are_met(&self.conditions, &bindings, &mut left) {
            Ok(true) => {}
            Ok(false) => return Vec::new(),
            Err(message) => return self.unless_ignored(message).into_iter().collect(),
        }
        bind_variables(&self.variables, &mut bindings, &mut left);
        let judged =
            self.validations.iter().filter_map(|one| self.objection(one, &bindings, &mut left));
        judged.collect()
    }

    fn unless_ignored(&self, message: String) -> Option<Objection> {
        self.fails.then(|| Objection { message, reason: "Invalid".to_owned() })
    }

    fn objection(
        &self,
        one: &OneValidation,
        bindings: &Bindings<'_>,
        left: &mut u64,
    ) -> Option<Objection> {
        let expression = one.validation.expression.trim();
        match evaluate(&one.rule, left, |rule, meter| rule.holds(bindings, meter)) {
            Ok(true) => None,
            Ok(false) => {
                let made = one.message.as_ref().and_then(|rule| {
                    let made = Meter::pay(left, |meter| rule.text(bindings, meter));
                    let made = made.ok()?.trim().to_owned();
                    (!made.is_empty() && !made.contains('\n')).then_some(made)
                });
                let fixed_message =
                    one.validation.message.as_deref().map(str::trim).filter(|m| !m.is_empty());
                let message = made.or_else(|| fixed_message.map(str::to_owned));
                Some(Objection {
                    message: message.unwrap_or_else(|| format!("failed expression: {expression}")),
                    reason: one.validation.reason.clone().unwrap_or_else(|| "Invalid".to_owned()),
                })
            }
            Err(failure) => {
                let text = format!("expression '{expression}' resulted in error: {failure}");
                self.unless_ignored(text)
            }
        }
    }
}

/// The variables that all rules have.
fn scope() -> Scope {
    let mut scope = Scope::default();
    for name in ["object", "oldObject"] {
        scope.declare(name, Type::Any);
    }
    scope.declare("request", REQUEST.clone());
    scope
}

/// The variables that the rules of a policy have, before its own.
pub(crate) fn scope_of_policy(has_parameters: bool) -> Scope {
    let mut scope = scope();
    scope.declare("namespaceObject", Type::Any);
    if has_parameters {
        scope.declare("params", Type::Any);
    }
    scope
}

/// Compiles the variables of a policy, and adds them to the scope: later rules may use them.
pub(crate) fn read_variables(
    variables: Option<&Vec<Variable>>,
    scope: &mut Scope,
    check: &mut Check,
) -> Variables {
    let mut read = Variables::new();
    for (i, variable) in variables.into_iter().flatten().enumerate() {
        let at = format!("spec.variables[{i}].expression");
        let rule = compile(&variable.expression, scope, None, &at, check);
        let name = format!("variables.{}", variable.name);
        scope.declare(&name, rule.as_ref().map_or(Type::Any, |rule| rule.type_().clone()));
        read.push((name, rule));
    }
    read
}

/// Evaluates the variables of a policy for one object.
pub(crate) fn bind_variables<'a>(
    variables: &'a Variables,
    bindings: &mut Bindings<'a>,
    left: &mut u64,
) {
    for (name, rule) in variables {
        let value = evaluate(rule, left, |rule, meter| rule.run(bindings, meter));
        bindings.put(name, value);
    }
}

/// The variable for a user's permissions, available only in webhook match conditions. It is not
/// implemented, so a condition that uses it is accepted unchecked.
const AUTHORIZER: &str = "authorizer";

/// Reports invalid match conditions of a webhook.
pub(crate) fn check_conditions(
    at: &str,
    conditions: Option<&Vec<MatchCondition>>,
    check: &mut Check,
) {
    let scope = scope();
    for (i, condition) in conditions.into_iter().flatten().enumerate() {
        if !condition.expression.contains(AUTHORIZER) {
            let at = format!("{at}[{i}].expression");
            // Compiled again for each write (`meets_conditions`).
            drop(compile(&condition.expression, &scope, Some(&Type::Bool), &at, check));
        }
    }
}

/// Whether a write meets the conditions of a webhook; an error names the condition that could not
/// be evaluated. A condition that uses `authorizer` is treated as met, so that its webhook is
/// called too often rather than never.
pub fn meets_conditions(conditions: &[MatchCondition], sight: Sight<'_>) -> Result<bool, String> {
    let known = conditions.iter().filter(|one| !one.expression.contains(AUTHORIZER));
    let known: Vec<MatchCondition> = known.cloned().collect();
    if known.is_empty() {
        return Ok(true);
    }
    let rules = read_conditions("matchConditions", Some(&known), &scope(), &mut Check::default());
    are_met(&rules, &sight.bindings(), &mut { OBJECT_COST_MAX })
}

/// Whether every condition holds. If one does not hold, errors of the others do not matter.
pub(crate) fn are_met(
    conditions: &Conditions,
    bindings: &Bindings<'_>,
    left: &mut u64,
) -> Result<bool, String> {
    let mut failed = None;
    for (name, rule) in conditions {
        match evaluate(rule, left, |rule, meter| rule.holds(bindings, meter)) {
            Ok(true) => {}
            Ok(false) => return Ok(false),
            Err(failure) => {
                let text = format!("match condition {name:?} resulted in error: {failure}");
                failed = failed.or(Some(text));
            }
        }
    }
    failed.map_or(Ok(true), Err)
}

pub(crate) fn read_conditions(
    at: &str,
    conditions: Option<&Vec<MatchCondition>>,
    scope: &Scope,
    check: &mut Check,
) -> Conditions {
    let conditions = conditions.into_iter().flatten().enumerate().map(|(i, condition)| {
        let at = format!("{at}[{i}].expression");
        (
            condition.name.clone(),
            compile(&condition.expression, scope, Some(&Type::Bool), &at, check),
        )
    });
    conditions.collect()
}

/// Runs a rule on the remaining budget, and subtracts its cost.
pub(crate) fn evaluate<'a, T>(
    rule: &'a Result<Rule, String>,
    left: &mut u64,
    run: impl FnOnce(&'a Rule, &mut Meter) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let rule = rule.as_ref().map_err(|error| Failure::Other(format!("compile error: {error}")))?;
    Meter::pay(left, |meter| run(rule, meter))
}

pub(crate) fn compile(
    text: &str,
    scope: &Scope,
    gives: Option<&Type>,
    at: &str,
    check: &mut Check,
) -> Result<Rule, String> {
    let compiled = Rule::compile(text, scope);
    let wrong = match &compiled {
        // A missing value is reported elsewhere.
        _ if text.trim().is_empty() => None,
        Err(error) => Some(format!("compilation failed: {error}")),
        Ok(rule) => gives
            .filter(|wanted| !rule.may_give(wanted))
            .map(|wanted| format!("must evaluate to {wanted}")),
    };
    if let Some(wrong) = wrong {
        let shown = serde_json::to_string(text).unwrap_or_default();
        check.error(at, Reason::Invalid, format!("Invalid value: {shown}: {wrong}"));
    }
    compiled
}
