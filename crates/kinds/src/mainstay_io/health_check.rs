//! CEL rules for the health of a custom kind, in the form that Flux uses.

use cel::{Bindings, Meter, Rule, Scope, Type};
use model::GroupKind;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The fields of an object that an expression can read.
const VARIABLES: [&str; 5] = ["apiVersion", "kind", "metadata", "spec", "status"];

/// Maximum cost of one expression. The leader evaluates it whenever the cluster changes.
const COST_MAX: u64 = 10_000;

/// CEL expressions for the health of a custom kind. They are evaluated in the order `inProgress`,
/// `failed`, `current`; the first one that is true decides.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct HealthCheckExpr {
    /// The API version of the kind. The rule applies to all versions of its group.
    pub api_version: String,
    /// The kind.
    pub kind: String,
    /// Whether the object is healthy.
    pub current: String,
    /// Whether the object is still being reconciled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub in_progress: Option<String>,
    /// Whether the object has failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failed: Option<String>,
}

/// The result of a [`HealthCheckExpr`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HealthVerdict {
    /// `inProgress` is true.
    InProgress,
    /// `failed` is true.
    Failed,
    /// `current` is true.
    Current,
}

impl HealthCheckExpr {
    /// The kind that the rule is for.
    pub fn group_kind(&self) -> GroupKind {
        GroupKind::from_api_version(&self.api_version, &self.kind)
    }

    fn expressions(&self) -> impl Iterator<Item = (&str, &str, HealthVerdict)> {
        let all = [
            ("inProgress", self.in_progress.as_deref(), HealthVerdict::InProgress),
            ("failed", self.failed.as_deref(), HealthVerdict::Failed),
            ("current", Some(self.current.as_str()), HealthVerdict::Current),
        ];
        all.into_iter().filter_map(|(field, text, verdict)| Some((field, text?, verdict)))
    }

    /// The error in the rule, if any.
    pub fn problem(&self) -> Option<String> {
        self.expressions().find_map(|(field, text, _)| {
            compile(text).err().map(|error| format!("{field} of {}: {error}", self.kind))
        })
    }

    /// The verdict of the first true expression. An expression that reads a missing field is not
    /// true. The error says why none is.
    pub fn evaluate(&self, object: &Value) -> Result<HealthVerdict, String> {
        let mut why = format!("`{}` is false", self.current);
        for (_, text, verdict) in self.expressions() {
            let (rule, mut budget) = (compile(text)?, COST_MAX);
            let mut bindings = Bindings::default();
            for name in VARIABLES {
                bindings.put(name, Ok(cel::Value::json(&object[name])));
            }
            match Meter::pay(&mut budget, |meter| rule.holds(&bindings, meter)) {
                Ok(true) => return Ok(verdict),
                Ok(false) => {}
                Err(failure) => why = format!("`{text}` cannot be evaluated: {failure}"),
            }
        }
        Err(why)
    }
}

fn compile(text: &str) -> Result<Rule, String> {
    let mut scope = Scope::default();
    VARIABLES.iter().for_each(|name| scope.declare(name, Type::Any));
    let rule = Rule::compile(text, &scope)?;
    rule.may_give(&Type::Bool).then_some(rule).ok_or_else(|| "must evaluate to a bool".to_owned())
}
