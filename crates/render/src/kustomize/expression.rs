//! Compiles the regular expressions of kustomizations, and charges the work to the budget. A few
//! bytes such as `\w{200}` compile to megabytes.

use regex::{Regex, RegexBuilder};

use super::budget::{Budget, Excess};

/// The sizes in bytes that are tried in turn, each with the steps that an attempt costs.
const ATTEMPTS: [(usize, usize); 4] =
    [(32 << 10, 2_000), (256 << 10, 20_000), (2 << 20, 200_000), (10 << 20, 1_000_000)];

/// The steps that parsing one byte of an expression costs.
const STEPS_PER_BYTE: usize = 10;

/// The compiled expression; `None` when the text is invalid or too large.
pub(super) fn compile(text: &str, budget: &mut Budget) -> Result<Option<Regex>, Excess> {
    for (bytes, steps) in ATTEMPTS {
        budget.work(steps + text.len() * STEPS_PER_BYTE)?;
        match RegexBuilder::new(text).size_limit(bytes).build() {
            Err(regex::Error::CompiledTooBig(_)) => {}
            result => return Ok(result.ok()),
        }
    }
    Ok(None)
}

/// Whether an expression matches only its own text.
pub(super) fn is_literal(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_:/".contains(&byte))
}
