//! CEL, the expression language of Kubernetes (kubernetes.io/docs/reference/using-api/cel), for
//! custom resource validation rules and admission policies.
//!
//! Input: the text of a rule, and the names that it may use, with their types ([`Scope`]). Output:
//! a [`Rule`], which is parsed and checked once, or the errors in the text, with Kubernetes'
//! messages. A rule runs on given values, and each step has a cost ([`Meter`]). Called by custom
//! resource validation and by `admission`. Not here: selecting the objects that a rule applies
//! to. No text or value can cause a panic, a long run, or recursion deeper than [`DEPTH_MAX`]
//! (docs/adr/0036-rules.md).

mod check;
mod cost;
mod eval;
mod failure;
mod lex;
mod library;
mod meter;
mod parse;
mod rule;
mod scope;
mod syntax;
#[cfg(test)]
mod tests;
mod time_format;
mod types;
mod url;
mod value;

pub use cost::{estimated_cost, occurrences_max};
pub use failure::Failure;
pub use meter::{Meter, OBJECT_COST_MAX, RULE_COST_MAX};
pub use rule::Rule;
pub use scope::{Bindings, Scope};
pub use time_format::duration as parse_duration;
pub use types::Type;
pub use value::Value;

/// Maximum depth of an expression, which bounds stack usage.
pub(crate) const DEPTH_MAX: usize = 96;
