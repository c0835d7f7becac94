//! The variables of a rule: their types for the check, and their values for an evaluation.

use crate::{Failure, types::Type, value::Value};

/// The names that a rule may use.
#[derive(Clone, Debug, Default)]
pub struct Scope {
    names: Vec<(String, Type)>,
}

impl Scope {
    /// Adds a name, or replaces its type.
    pub fn declare(&mut self, name: &str, type_: Type) {
        self.names.retain(|(own, _)| own != name);
        self.names.push((name.to_owned(), type_));
    }

    pub(crate) fn get(&self, name: &str) -> Option<&Type> {
        self.names.iter().find(|(own, _)| own == name).map(|(_, type_)| type_)
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.get(name).is_some()
    }
}

/// The values of the names in one evaluation.
#[derive(Debug, Default)]
pub struct Bindings<'a> {
    names: Vec<(&'a str, Result<Value<'a>, Failure>)>,
}

impl<'a> Bindings<'a> {
    /// Sets the value of a name, or the reason why it has none.
    pub fn put(&mut self, name: &'a str, value: Result<Value<'a>, Failure>) {
        self.names.push((name, value));
    }

    pub(crate) fn get(&self, name: &str) -> Option<&Result<Value<'a>, Failure>> {
        self.names.iter().find(|(own, _)| *own == name).map(|(_, value)| value)
    }
}
