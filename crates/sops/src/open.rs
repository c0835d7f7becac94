//! Decrypts a sealed manifest, so that it can be changed and sealed again.

use std::collections::BTreeMap;

use model::Problem;
use render::{
    render_file,
    sealed::{Rule, block_of, rule_of, without_block},
};

use super::{
    keyring::Keyring,
    make::{Fault, Lock, Order, edited, locked},
};

/// The field of the `sops` block with the time to which the checksum is bound.
const MODIFIED: &str = "lastmodified";

/// A sealed manifest with decrypted values, and the data needed to seal it again in the same way.
pub struct Plain {
    /// The manifest, without its `sops` block. Sealed comments stay encrypted.
    pub text: String,
    lock: Lock,
    rule: Rule,
    /// The `sops` block, with all recipients.
    block: String,
    mac: String,
    modified: String,
    only_encrypted: bool,
}

impl Keyring {
    /// Decrypts a whole manifest. The checksum is verified first, so that values inserted by
    /// someone else are never decrypted.
    ///
    /// # Errors
    ///
    /// The reason why the manifest cannot be decrypted; the message does not include its content.
    pub fn open_text(&self, path: &str, text: &str) -> Result<Plain, Problem> {
        let problem =
            |message: String| Problem { file: path.to_owned(), message, ..Problem::default() };
        let unread = || problem("cannot separate the manifest from its `sops` block".to_owned());
        let mut result = render_file(path, text.as_bytes());
        let file =
            result.sealed.pop().ok_or_else(|| problem("the file is not sealed".to_owned()))?;
        if let Some(first) = self.prove(&file).into_iter().next() {
            return Err(first);
        }
        let key = self.data_key(&file.age).map_err(|why| problem(why.to_string()))?;
        let (mut edits, mut closed) = (Vec::new(), BTreeMap::new());
        for leaf in file.leaves.iter().filter(|leaf| leaf.is_sealed && !leaf.text.is_empty()) {
            let plain = key.open(&leaf.text, &leaf.binding()).map(String::from_utf8);
            let Some(Ok(plain)) = plain else {
                return Err(problem(format!("{} is not UTF-8", leaf.field())));
            };
            // A JSON string is also valid YAML.
            edits.push((leaf.span.clone(), serde_json::Value::from(plain.as_str()).to_string()));
            closed.insert((leaf.binding(), plain), leaf.text.clone());
        }
        Ok(Plain {
            text: without_block(&edited(text, edits)).ok_or_else(unread)?,
            lock: Lock { key, closed },
            rule: rule_of(text).map_err(problem)?,
            block: block_of(text).ok_or_else(unread)?,
            mac: file.mac.clone(),
            modified: file.modified.clone(),
            only_encrypted: file.only_encrypted,
        })
    }
}

impl Plain {
    /// Seals the changed manifest for the same recipients. Unchanged values keep their ciphertext.
    ///
    /// # Errors
    ///
    /// As [`seal`](super::seal()).
    pub fn seal(&self, path: &str, text: &str, now: &str) -> Result<String, Fault> {
        let Self { rule, only_encrypted, .. } = self;
        let order = Order { path, recipients: &[], rule, only_encrypted: *only_encrypted, now };
        let block = |mac: &str, in_flow: bool| {
            let block = self.block.replace(&self.mac, mac);
            let (before, after) = block.split_once(MODIFIED).unwrap_or((&block, ""));
            let after = after.replacen(&self.modified, now, 1);
            let end = if in_flow { "" } else { "\n" };
            format!("{before}{MODIFIED}{after}{end}")
        };
        locked(text, &order, &self.lock, &block)
    }
}
