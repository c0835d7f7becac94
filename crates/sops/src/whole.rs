//! Files that are completely encrypted, as `sops -e` does without a rule: everything except the
//! values of a Secret or ConfigMap is decrypted before the file is rendered
//! (docs/adr/0044-sealed-by-others.md).

use std::sync::OnceLock;

use model::Seal;
use regex::Regex;
use render::sealed::{Leaf, Rule, leaves_of, recipients_of};
use serde_json::Value;

use super::{cipher::DataKey, keyring::Keyring, make::edited};

/// The kinds whose objects may be sealed.
const KINDS: [&str; 2] = ["Secret", "ConfigMap"];

/// An annotation in which `kubectl apply` keeps a copy of the values: if it were decrypted,
/// everybody could read them.
const COPY: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// The result of decrypting a fully encrypted file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Whole {
    /// The text, in which only the values of Secrets and ConfigMaps are still encrypted.
    Opened(String),
    /// The line and the reason why the file cannot be decrypted.
    Shut(u32, String),
    /// There are no keys, as for [`Keyring::unasked`], so the content is not known.
    Unasked,
}

impl Keyring {
    /// Decrypts the parts of a completely encrypted file that everybody may read; `None` for every
    /// other file.
    pub fn open_whole(&self, bytes: &[u8]) -> Option<Whole> {
        let text = std::str::from_utf8(bytes).ok().filter(|text| is_whole(text))?;
        if self.is_unasked() {
            return Some(Whole::Unasked);
        }
        let shut = |(line, why)| Whole::Shut(line, why);
        Some(self.open_frame(text).map_or_else(shut, Whole::Opened))
    }

    fn open_frame(&self, text: &str) -> Result<String, (u32, String)> {
        let whole = |why: String| (1, why);
        if self.is_for_guests() {
            let why = "the whole file is encrypted, which is not allowed in this source; seal it with encrypted_regex: \
                 ^(data|stringData)$";
            return Err(whole(why.to_owned()));
        }
        let age = recipients_of(text).map_err(whole)?;
        let key = self.data_key(&age).map_err(|why| whole(why.to_string()))?;
        let usual = Rule::usual();
        let leaves = leaves_of(text, &usual).map_err(whole)?;
        let (mut edits, mut kinds) = (Vec::new(), 0);
        for leaf in leaves.iter().filter(|leaf| !leaf.is_sealed && !leaf.text.is_empty()) {
            let wrong = |why: String| Err((leaf.line, why));
            let Some(plain) = plain(&key, leaf) else {
                let what = leaf.field();
                return wrong(format!(
                    "{what} was modified or moved after it was sealed; seal the file again"
                ));
            };
            if leaf.path == ["kind"] {
                kinds += 1;
                if !KINDS.contains(&plain.as_str()) {
                    return wrong(format!(
                        "kind {plain} cannot be sealed: only Secrets and ConfigMaps can, because all other \
                         objects are visible to everyone; decrypt the file and move the sensitive values into a \
                         Secret"
                    ));
                }
            }
            if leaf.path.last().is_some_and(|key| key == COPY) {
                return wrong(format!(
                    "annotation {COPY} contains a copy of the values that everyone could read; remove it with `sops`"
                ));
            }
            let written = match leaf_kind(&leaf.text) {
                Some("str") | None => Value::from(plain).to_string(),
                Some(_) => plain,
            };
            edits.push((leaf.span.clone(), written));
        }
        if kinds == 0 {
            return Err(whole("the file has no kind".to_owned()));
        }
        Ok(with_rule(&edited(text, edits), &usual))
    }
}

/// The plain text of a value; SOPS does not encrypt values whose key ends with its suffix.
fn plain(key: &DataKey, leaf: &Leaf) -> Option<String> {
    match Seal::covers(leaf.text.as_bytes()) {
        true => String::from_utf8(key.open(&leaf.text, &leaf.binding())?).ok(),
        false => Some(leaf.text.clone()),
    }
}

/// The type in the text of an encrypted value.
pub(super) fn leaf_kind(text: &str) -> Option<&str> {
    text.strip_suffix(']')?.rsplit_once(",type:").map(|(_, kind)| kind)
}

/// Whether the kind of a file's first object is encrypted, under the default rule of SOPS.
fn is_whole(text: &str) -> bool {
    static KIND: OnceLock<Option<Regex>> = OnceLock::new();
    const FORM: &str = r#"(?m)^\s*"?kind"?:\s*"?ENC\[AES256_GCM,"#;
    let form = KIND.get_or_init(|| Regex::new(FORM).ok());
    // The values of a Helm chart may have a `kind` too.
    let is_object =
        |document: &Value| ["apiVersion", "kind"].iter().all(|f| document.get(f).is_some());
    form.as_ref().is_some_and(|form| form.is_match(text))
        && text.contains("unencrypted_suffix")
        && render::documents(text.as_bytes()).map_or(true, |all| all.iter().any(is_object))
}

/// Replaces the rule in the `sops` blocks of a text.
fn with_rule(text: &str, rule: &Rule) -> String {
    static RULE: OnceLock<Option<Regex>> = OnceLock::new();
    const FORM: &str = r#"(?P<quote>"?)unencrypted_suffix"?:(?P<space>\s*)"?_unencrypted"?"#;
    let form = RULE.get_or_init(|| Regex::new(FORM).ok());
    let (field, pattern) = rule.field();
    let pattern = Value::from(pattern).to_string();
    let new = |found: &regex::Captures<'_>| {
        format!("{quote}{field}{quote}:{}{pattern}", &found["space"], quote = &found["quote"])
    };
    form.as_ref().map_or_else(|| text.to_owned(), |form| form.replace_all(text, new).into_owned())
}
