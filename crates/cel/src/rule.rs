//! A compiled rule, and the messages for a rule that does not compile.

use crate::{
    Bindings, Failure, Meter, Scope, check, eval, lex::Wrong, parse, syntax, types::Type,
    value::Value,
};

/// Maximum length of a rule, in bytes. Hand-written rules are shorter than 4 KiB.
pub(crate) const TEXT_BYTES_MAX: usize = 32 << 10;

/// A rule that was parsed and checked.
#[derive(Debug)]
pub struct Rule {
    expr: syntax::Expr,
    type_: Type,
}

impl Rule {
    /// Parses and checks a rule; the error lists every problem with its position.
    pub fn compile(text: &str, scope: &Scope) -> Result<Self, String> {
        if text.len() > TEXT_BYTES_MAX {
            return Err(format!("ERROR: <input>:1:1: longer than {TEXT_BYTES_MAX} bytes"));
        }
        let mut expr = parse::parse(text).map_err(|wrong| description(text, &[wrong]))?;
        let type_ = check::check(&mut expr, scope).map_err(|wrong| description(text, &wrong))?;
        Ok(Self { expr, type_ })
    }

    /// The type of the result.
    pub fn type_(&self) -> &Type {
        &self.type_
    }

    /// Whether the result has this type, or may have this type.
    pub fn may_give(&self, wanted: &Type) -> bool {
        self.type_ == *wanted || self.type_ == Type::Any
    }

    /// Whether a name occurs in the rule.
    pub fn names(&self, name: &str) -> bool {
        self.expr.names(name)
    }

    /// Evaluates the rule with these values.
    pub fn run<'a>(
        &'a self,
        bindings: &Bindings<'a>,
        meter: &mut Meter,
    ) -> Result<Value<'a>, Failure> {
        eval::evaluate(&self.expr, bindings, meter)
    }

    /// As [`Rule::run`], for a rule that returns a boolean.
    pub fn holds<'a>(
        &'a self,
        bindings: &Bindings<'a>,
        meter: &mut Meter,
    ) -> Result<bool, Failure> {
        match self.run(bindings, meter)? {
            Value::Bool(holds) => Ok(holds),
            _ => Err(Failure::Overload),
        }
    }

    /// As [`Rule::run`], for a rule that returns a string.
    pub fn text<'a>(
        &'a self,
        bindings: &Bindings<'a>,
        meter: &mut Meter,
    ) -> Result<String, Failure> {
        match self.run(bindings, meter)? {
            Value::Text(text) => Ok((*text).to_owned()),
            _ => Err(Failure::Overload),
        }
    }
}

/// Formats the errors, each with its line and a marker below its position.
fn description(text: &str, wrong: &[Wrong]) -> String {
    let each = wrong.iter().map(|Wrong { at, what }| {
        let before = text.get(..*at).unwrap_or(text);
        let number = before.matches('\n').count() + 1;
        let start = before.rfind('\n').map_or(0, |end| end + 1);
        let column = before[start..].chars().count();
        let line = text[start..].lines().next().unwrap_or_default();
        let mark = format!("{}^", ".".repeat(column));
        format!("ERROR: <input>:{number}:{}: {what}\n | {line}\n | {mark}", column + 1)
    });
    each.collect::<Vec<_>>().join("\n")
}
