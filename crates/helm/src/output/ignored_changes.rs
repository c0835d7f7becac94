//! Warns when a value changes, and a kept value may depend on it in a way that no comparison shows,
//! as in `printf "%s%s" (randAlphaNum 8) .Values.password | sha256sum`.

use std::collections::BTreeMap;

use kinds::helm::ROTATE_VALUE;
use render::helm::field_of;

use crate::values::is_credential;

/// Maximum number of values and of keys that the warning names.
const NAMED_MAX: usize = 5;

/// A generated key that has kept its value, and whose inputs are unknown.
#[derive(Debug)]
pub(crate) struct UnexplainedKey {
    /// `SECRET/KEY`
    pub(super) name: String,
    /// Whether it looks like the hash of something.
    pub(super) is_digest: bool,
}

/// The JSON pointers of the values that were changed, added or removed.
pub(crate) fn changed_values<'a>(
    before: &'a BTreeMap<String, u64>,
    now: &'a BTreeMap<String, u64>,
) -> Vec<&'a str> {
    let changed = now.keys().filter(|at| before.get(*at) != now.get(*at));
    changed.chain(before.keys().filter(|at| !now.contains_key(*at))).map(String::as_str).collect()
}

/// Any kept value may have absorbed a change that alters no object. A hash may also have absorbed
/// a new password that other objects show.
pub(crate) fn warning(
    changed: &[&str],
    keys: &[UnexplainedKey],
    is_output_same: bool,
) -> Option<String> {
    let values = changed.iter().filter(|at| is_output_same || is_credential(at));
    let values = Vec::from_iter(values.take(NAMED_MAX).map(|at| field_of(at)));
    let keys = keys.iter().filter(|key| is_output_same || key.is_digest);
    let keys = Vec::from_iter(keys.take(NAMED_MAX).map(|key| key.name.as_str()));
    let first = keys.first().filter(|_| !values.is_empty())?;
    Some(format!(
        "{} changed, but the generated {} did not: if one depends on the other, {}",
        values.join(", "),
        keys.join(", "),
        how_to_rotate(first)
    ))
}

/// The end of a warning about the key `SECRET/KEY`.
pub(super) fn how_to_rotate(key: &str) -> String {
    format!("rotate it with a new token in the values, such as `{ROTATE_VALUE}: {{{key}: 2}}`")
}
