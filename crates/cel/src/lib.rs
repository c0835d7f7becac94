//! Rules in CEL, the language in which Kubernetes users write conditions for objects
//! (kubernetes.io/docs/reference/using-api/cel): for custom objects and in admission policies.
//!
//! In: the text of a rule, and the names that it may use, with their types ([`Scope`]). Out: a
//! [`Rule`], which is parsed and checked once, or the mistakes in the text, with Kubernetes'
//! messages. A rule runs on given values, and each step has a cost ([`Meter`]). Called by the
//! validation of custom objects, and by `admission`. Never here: the choice of the objects that a
//! rule applies to. No text and no value can cause a panic, a long run, or a recursion deeper than
//! [`DEPTH_MAX`] (docs/adr/0036-rules.md).

mod check;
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

pub use failure::Failure;
pub use meter::{Meter, OBJECT_COST_MAX, RULE_COST_MAX};
pub use rule::Rule;
pub use scope::{Bindings, Scope};
pub use types::Type;
pub use value::Value;

/// Greatest depth of an expression, which limits the use of the stack.
pub(crate) const DEPTH_MAX: usize = 96;
