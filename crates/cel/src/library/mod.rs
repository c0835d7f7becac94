//! The functions that rules may call: those of CEL, of its string and list extensions, and of
//! Kubernetes (kubernetes.io/docs/reference/using-api/cel). Type checking and evaluation use the
//! same table, so no function can be missing during evaluation.

mod amounts;
mod convert;
mod format;
mod function;
mod lists;
mod net;
mod strings;
mod times;

use super::{Failure, Meter, types::Type, value::Value};

pub(super) use convert::as_text;
pub(super) use strings::pattern;

use function::Function;

const TABLES: [&[Function]; 7] = [
    strings::FUNCTIONS,
    format::FUNCTIONS,
    lists::FUNCTIONS,
    convert::FUNCTIONS,
    amounts::FUNCTIONS,
    net::FUNCTIONS,
    times::FUNCTIONS,
];

/// All overloads of a function.
pub(super) fn named(name: &str, is_member: bool) -> impl Iterator<Item = &'static Function> {
    let all = TABLES.iter().flat_map(|table| table.iter());
    all.filter(move |function| function.name == name && function.is_member == is_member)
}

/// Whether a name, with its namespace, is a function without a receiver.
pub(super) fn is_global(name: &str) -> bool {
    named(name, false).next().is_some()
}
