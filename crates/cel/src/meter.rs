//! Cost accounting, which bounds the time of an evaluation.

use crate::{Failure, value::Value};

/// Maximum cost of one rule on one value: about 100 ms in the worst case. Same as in Kubernetes.
pub const RULE_COST_MAX: u64 = 1_000_000;

/// Maximum cost of all rules on one object. Same as in Kubernetes.
pub const OBJECT_COST_MAX: u64 = 10_000_000;

/// Counts the cost of an evaluation.
#[derive(Debug)]
pub struct Meter {
    /// The remaining budget.
    pub(crate) left: u64,
}

impl Meter {
    /// Runs one rule with the remaining budget of an object, and subtracts the cost of the rule.
    pub fn pay<T>(left: &mut u64, run: impl FnOnce(&mut Self) -> T) -> T {
        let start = (*left).min(RULE_COST_MAX);
        let mut meter = Self { left: start };
        let result = run(&mut meter);
        *left -= start - meter.left;
        result
    }

    pub(crate) fn spend(&mut self, cost: u64) -> Result<(), Failure> {
        match self.left.checked_sub(cost) {
            Some(left) => self.left = left,
            None => {
                self.left = 0;
                return Err(Failure::Cost);
            }
        }
        Ok(())
    }

    /// The cost of decoding a value, in addition to the cost of the step.
    pub(crate) fn spend_value(&mut self, value: &Value<'_>) -> Result<(), Failure> {
        match value {
            Value::Bytes(bytes) => self.spend_bytes(bytes.len()),
            _ => Ok(()),
        }
    }

    /// The cost of reading or copying bytes: one for every ten.
    pub(crate) fn spend_bytes(&mut self, bytes: usize) -> Result<(), Failure> {
        self.spend(1 + bytes as u64 / 10)
    }
}
