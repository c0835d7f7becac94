//! Decrypts the values file of a Helm release.

use model::{Problem, text};
use render::{helm::Values, sealed::read_values};
use serde_json::Value;

use super::{
    keyring::{Keyring, prove},
    make::edited,
    whole::leaf_kind,
};

/// The value that limits a file to the releases of one namespace. It must be encrypted itself, so
/// that nobody can add it to a file that was copied from another repository.
pub const NAMESPACE_VALUE: &str = "mainstay.io/namespace";

impl Keyring {
    /// Verifies and decrypts values for a release in `namespace`. The `sops` block stays.
    ///
    /// # Errors
    ///
    /// The first problem; it never contains a decrypted value.
    pub fn open_values(&self, values: &Values, namespace: &str) -> Result<Value, Problem> {
        let problem = |line: u32, field: &str, message: String| Problem {
            file: values.path.clone(),
            line,
            field: field.to_owned(),
            message,
            reason: None,
        };
        let text = text::decode(&values.bytes).map_err(|e| problem(e.line, "", e.to_string()))?;
        let file = read_values(&values.path, &text).map_err(|why| problem(0, "", why))?;
        let key = self.data_key(&file.age);
        let key = key.map_err(|why| problem(file.line, "sops.age", why.to_string()))?;
        if let Some(first) = prove(&key, &file, &problem).into_iter().next() {
            return Err(first);
        }
        let (mut edits, mut bound_to) = (Vec::new(), None);
        for leaf in file.leaves.iter().filter(|leaf| leaf.is_sealed && !leaf.text.is_empty()) {
            let plain = key.open(&leaf.text, &leaf.binding()).map(String::from_utf8);
            let Some(Ok(plain)) = plain else {
                return Err(problem(leaf.line, &leaf.field(), "is not UTF-8".to_owned()));
            };
            if leaf.path == [NAMESPACE_VALUE] {
                bound_to = Some(plain.clone());
            }
            // The type is not authenticated, so the plaintext must fit it.
            let typed = serde_json::from_str::<Value>(&plain.to_lowercase()).ok();
            let value = match (leaf_kind(&leaf.text), typed) {
                (Some("bool"), Some(value @ Value::Bool(_)))
                | (Some("int" | "float"), Some(value @ Value::Number(_))) => value,
                _ => Value::from(plain),
            };
            edits.push((leaf.span.clone(), value.to_string()));
        }
        if bound_to.map_or(self.is_for_guests(), |bound| bound != namespace) {
            let message = format!(
                "these values are not encrypted for namespace {namespace}: set the top-level \
                 value `{NAMESPACE_VALUE}: {namespace}`, and encrypt it with the others"
            );
            return Err(problem(1, "", message));
        }
        let plain = Values::read(&values.path, edited(&text, edits).into_bytes().into());
        let unreadable = |_| problem(0, "", "the decrypted values are not valid YAML".to_owned());
        plain.map(|plain| plain.value).map_err(unreadable)
    }
}
