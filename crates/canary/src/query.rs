//! A condition on Prometheus metrics, which can read only the series of its own namespace.

use std::{cmp::Ordering, str::FromStr};

use promql_parser::{
    label::MatchOp,
    parser::{Expr, VectorSelector, parse},
};

/// Maximum length of a condition, which also bounds the depth of its syntax tree.
const BYTES_MAX: usize = 1000;

const NAMESPACE: &str = "$NAMESPACE";

/// An expression and the limit for its values: `sum(up{namespace="$NAMESPACE"}) >= 1`.
#[derive(Clone, Debug, PartialEq)]
pub struct Query {
    /// The whole condition.
    pub text: String,
    expression: String,
    side: Ordering,
    is_inclusive: bool,
    limit: f64,
}

impl FromStr for Query {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text.len() > BYTES_MAX {
            return Err(format!("a query is longer than {BYTES_MAX} bytes: use a recording rule"));
        }
        let invalid = || format!("{text:?} must end with a comparison, such as < 0.05 or >= 1");
        let (expression, comparison) = text.split_at(text.rfind(['<', '>']).ok_or_else(invalid)?);
        let side = if comparison.starts_with('<') { Ordering::Less } else { Ordering::Greater };
        let inclusive = comparison[1..].strip_prefix('=');
        let limit = inclusive
            .unwrap_or(&comparison[1..])
            .trim()
            .parse()
            .ok()
            .filter(|limit: &f64| limit.is_finite())
            .ok_or_else(invalid)?;
        Ok(Self {
            text: text.trim().to_owned(),
            expression: expression.trim().to_owned(),
            side,
            is_inclusive: inclusive.is_some(),
            limit,
        })
    }
}

impl Query {
    /// The expression for Prometheus, given the names of the stable and the canary ReplicaSet.
    pub fn expand(&self, namespace: &str, [stable, canary]: [&str; 2]) -> Result<String, String> {
        // The name of a pod is at most 58 characters of this prefix, and five random ones.
        let pods = |set: &str| format!("{:.58}[a-z0-9]+", format!("{set}-"));
        let text = self
            .expression
            .replace(NAMESPACE, namespace)
            .replace("$STABLE_PODS", &pods(stable))
            .replace("$CANARY_PODS", &pods(canary));
        // Two parsers may disagree about where a comment ends.
        if text.contains('#') {
            return Err(format!("{:?} contains #: remove the comment", self.text));
        }
        let tree =
            parse(&text).map_err(|why| format!("{:?} is not valid PromQL: {why}", self.text))?;
        match is_confined(&tree, namespace) {
            true => Ok(text),
            false => Err(format!(
                "{:?} could read other namespaces: add namespace=\"{NAMESPACE}\" to each selector",
                self.text
            )),
        }
    }

    /// Whether a value meets the condition.
    pub fn allows(&self, value: f64) -> bool {
        value
            .partial_cmp(&self.limit)
            .is_some_and(|side| side == self.side || side.is_eq() && self.is_inclusive)
    }
}

fn is_confined(expression: &Expr, namespace: &str) -> bool {
    let inner = |expression: &Expr| is_confined(expression, namespace);
    let selects = |VectorSelector { matchers, .. }: &VectorSelector| {
        matchers.or_matchers.is_empty()
            && matchers.matchers.iter().any(|one| {
                one.name == "namespace" && one.op == MatchOp::Equal && one.value == namespace
            })
    };
    match expression {
        Expr::VectorSelector(selector) => selects(selector),
        Expr::MatrixSelector(range) => selects(&range.vs),
        Expr::Aggregate(all) => inner(&all.expr) && all.param.as_deref().is_none_or(inner),
        Expr::Binary(both) => inner(&both.lhs) && inner(&both.rhs),
        Expr::Unary(one) => inner(&one.expr),
        Expr::Paren(one) => inner(&one.expr),
        Expr::Subquery(one) => inner(&one.expr),
        // `info` selects further series by itself.
        Expr::Call(call) => call.func.name != "info" && call.args.args.iter().all(|one| inner(one)),
        Expr::NumberLiteral(_) | Expr::StringLiteral(_) => true,
        Expr::Extension(_) => false,
    }
}
