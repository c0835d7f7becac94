//! Seals an unencrypted manifest: only the values that must be encrypted change, and each document
//! gets a `sops` block at its end.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use age_format::x25519;
use model::WrappedKey;
use render::{
    render_file,
    sealed::{Leaf, Rule, binding_of, is_sealed, leaves_of, roots_of},
};

use super::{
    binding::{self, SECRET_BYTES},
    cipher::DataKey,
    keyring::Sum,
};

/// The version of SOPS whose format is written.
const VERSION: &str = "3.9.0";

/// The beginning of an encrypted value.
const SEALED: &str = "ENC[AES256_GCM,";

/// The options for sealing a file.
#[derive(Clone, Debug)]
pub struct Order<'a> {
    /// The path of the file, for problems.
    pub path: &'a str,
    /// The recipients that can decrypt the file: `age1…`.
    pub recipients: &'a [String],
    /// The rule that selects the values to encrypt.
    pub rule: &'a Rule,
    /// Whether the checksum covers only the encrypted values.
    pub only_encrypted: bool,
    /// The time, in whole seconds: `2026-01-31T09:30:00Z`.
    pub now: &'a str,
}

/// The reason why a file cannot be sealed. Never contains text of the file.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Fault {
    /// The file cannot be sealed.
    #[error("{0}")]
    File(String),
    /// The rule selects no value of the file.
    #[error("{0}")]
    Empty(String),
    /// A recipient is invalid, or there is no recipient.
    #[error("{0}")]
    Recipient(String),
}

/// Seals a manifest.
pub fn seal(text: &str, order: &Order<'_>) -> Result<String, Fault> {
    let fault = |text: &str| Fault::File(format!("{}: {text}", order.path));
    if is_sealed(text.as_bytes()) {
        return Err(fault("already sealed; edit it with `sops`"));
    }
    let leaves = leaves_of(text, order.rule).map_err(|why| fault(&why))?;
    let key = binding::key_for(&rand::random::<[u8; SECRET_BYTES]>(), &namespaces(&leaves));
    let lock = Lock { key, closed: BTreeMap::new() };
    let age = wrapped(&lock.key, order.recipients)?;
    let block = |mac: &str, in_flow: bool| match in_flow {
        true => format!("\"sops\":{}", block_json(order, &age, mac)),
        false => block_yaml(order, &age, mac),
    };
    locked(text, order, &lock, &block)
}

/// The namespaces of the documents with sealed values; the empty name stands for a missing one.
fn namespaces(leaves: &[Leaf]) -> BTreeSet<&str> {
    let named = leaves.iter().filter(|leaf| leaf.path == ["metadata", "namespace"]);
    let named: BTreeMap<usize, &str> = named.map(|l| (l.document, l.text.as_str())).collect();
    let sealed = leaves.iter().filter(|leaf| leaf.is_sealed);
    sealed.map(|leaf| named.get(&leaf.document).copied().unwrap_or_default()).collect()
}

/// The key for the values of a file.
pub(super) struct Lock {
    pub(super) key: DataKey,
    /// Values that were encrypted before, by their position and text: they keep their ciphertext.
    pub(super) closed: BTreeMap<(String, String), String>,
}

impl Lock {
    fn close(&self, leaf: &Leaf) -> Option<String> {
        let known = self.closed.get(&(leaf.binding(), leaf.text.clone())).cloned();
        known.or_else(|| self.key.close(&leaf.text, leaf.kind.name(), &leaf.binding()))
    }
}

/// Encrypts the values of a manifest. `block` creates the `sops` block for a checksum; for a
/// document between braces it must be one line.
pub(super) fn locked(
    text: &str,
    order: &Order<'_>,
    lock: &Lock,
    block: &dyn Fn(&str, bool) -> String,
) -> Result<String, Fault> {
    let fault = |text: &str| Fault::File(format!("{}: {text}", order.path));
    let leaves = leaves_of(text, order.rule).map_err(|why| fault(&why))?;
    if !leaves.iter().any(|leaf| leaf.is_sealed && !leaf.text.is_empty()) {
        let (field, rule) = order.rule.field();
        let why = format!("{}: nothing to seal with {field}: {rule}", order.path);
        return Err(Fault::Empty(why));
    }
    let mut edits = comments(text, &leaves, order.rule, &lock.key);
    let mut sum = Sum::new(order.only_encrypted);
    for leaf in &leaves {
        sum.add(leaf, leaf.text.as_bytes());
        if leaf.is_sealed {
            let sealed = lock.close(leaf).ok_or_else(|| fault("a value is too large"))?;
            let quoted = leaf.in_flow || sealed.is_empty();
            edits.push((leaf.span.clone(), if quoted { format!("\"{sealed}\"") } else { sealed }));
        }
    }
    let mac = lock.key.close(&sum.text(), "str", order.now);
    let mac = mac.ok_or_else(|| fault("cannot encrypt the checksum"))?;
    edits.extend(blocks(text, &|in_flow| block(&mac, in_flow)));
    let sealed = edited(text, edits);
    if let Some(problem) = render_file(order.path, sealed.as_bytes()).problems.first() {
        return Err(Fault::File(problem.to_string()));
    }
    Ok(sealed)
}

/// The data key, encrypted for each recipient.
pub(super) fn wrapped(key: &DataKey, recipients: &[String]) -> Result<Vec<WrappedKey>, Fault> {
    let wrap = |recipient: &String| {
        let bad = || Fault::Recipient(format!("{recipient:?} is not an age recipient (age1…)"));
        let parsed: x25519::Recipient = recipient.parse().map_err(|_| bad())?;
        let enc = age_format::encrypt_and_armor(&parsed, &key.0).map_err(|_| bad())?;
        Ok(WrappedKey { recipient: recipient.clone(), enc })
    };
    match recipients.is_empty() {
        true => Err(Fault::Recipient("no recipients specified".to_owned())),
        false => recipients.iter().map(wrap).collect(),
    }
}

/// A range of a text, and its replacement.
pub(super) type Edit = (Range<usize>, String);

/// Encrypts the comments beside sealed values too: a value that was commented out is often still a
/// secret.
fn comments(text: &str, leaves: &[Leaf], rule: &Rule, key: &DataKey) -> Vec<Edit> {
    let mut edits = Vec::new();
    for (at, leaf) in leaves.iter().enumerate().filter(|(_, leaf)| leaf.is_sealed) {
        let parent = &leaf.path[..leaf.path.len().saturating_sub(1)];
        let before = at.checked_sub(1).map_or(0, |before| leaves[before].span.end);
        let next = leaves.get(at + 1).map_or(text.len(), |next| next.span.start);
        // Before the first sealed value, only comments after its parent key count.
        let is_first = before == 0 || !leaves[at - 1].is_sealed;
        let from = if is_first { key_of(text, before..leaf.span.start, parent) } else { before };
        let mut spans = comments_in(text, from..leaf.span.start);
        if leaves.get(at + 1).is_none_or(|next| !next.is_sealed) {
            spans.extend(comments_in(text, leaf.span.end..next));
        }
        for span in spans.into_iter().filter(|_| rule.seals(parent)) {
            let comment = &text[span.start + 1..span.end];
            if comment.starts_with(SEALED) {
                continue;
            }
            if let Some(sealed) = key.close(comment, "comment", &binding_of(parent)) {
                edits.push((span.start + 1..span.end, sealed));
            }
        }
    }
    edits
}

/// The position of the innermost key of `path`, or of the same text before it.
fn key_of(text: &str, range: Range<usize>, path: &[String]) -> usize {
    let found = path.last().and_then(|key| text[range.clone()].find(key.as_str()));
    found.map_or(range.end, |at| range.start + at)
}

/// The comments between two values: text that begins with a `#` after white space. The keys between
/// the values contain such a `#` only in quotes.
fn comments_in(text: &str, range: Range<usize>) -> Vec<Range<usize>> {
    let mut spans = Vec::new();
    let (mut at, mut quote) = (range.start, None);
    let bytes = text.as_bytes();
    while at < range.end {
        let spaced = at == 0 || b" \t\n".contains(&bytes[at - 1]);
        match (bytes[at], quote) {
            (b'#', None) if spaced => {
                let end = text[at..].find('\n').map_or(text.len(), |length| at + length);
                let end = at + text[at..end].trim_end().len();
                if end > at + 1 {
                    spans.push(at..end);
                }
                at = end;
            }
            (c, None) if spaced && b"'\"".contains(&c) => quote = Some(c),
            (c, Some(open)) if c == open => quote = None,
            _ => {}
        }
        at += 1;
    }
    spans
}

/// The blocks for the ends of all documents.
fn blocks(text: &str, block: &dyn Fn(bool) -> String) -> Vec<Edit> {
    let roots = roots_of(text);
    let mut edits = Vec::new();
    for (number, (_, end, in_flow)) in roots.iter().enumerate() {
        if *in_flow {
            // Before the last brace.
            let at = end.saturating_sub(1);
            edits.push((at..at, format!(",{}", block(true))));
            continue;
        }
        let at = roots.get(number + 1).map_or(text.len(), |next| next.0);
        let open = text[..at].ends_with('\n');
        let block = block(false);
        edits.push((at..at, if open { block } else { format!("\n{block}") }));
    }
    edits
}

fn block_json(order: &Order<'_>, age: &[WrappedKey], mac: &str) -> serde_json::Value {
    let (field, rule) = order.rule.field();
    let mut block = serde_json::json!({
        "age": age, "lastmodified": order.now, "mac": mac, "version": VERSION,
    });
    block[field] = rule.into();
    if order.only_encrypted {
        block["mac_only_encrypted"] = true.into();
    }
    block
}

fn block_yaml(order: &Order<'_>, age: &[WrappedKey], mac: &str) -> String {
    let mut block = "sops:\n  age:\n".to_owned();
    for key in age {
        block += &format!("    - recipient: {}\n      enc: |\n", key.recipient);
        for line in key.enc.lines() {
            block += &format!("        {line}\n");
        }
    }
    let (field, rule) = order.rule.field();
    let rule = serde_json::Value::from(rule);
    block += &format!("  lastmodified: \"{}\"\n  mac: {mac}\n  {field}: {rule}\n", order.now);
    if order.only_encrypted {
        block += "  mac_only_encrypted: true\n";
    }
    block + &format!("  version: {VERSION}\n")
}

/// Applies edits to a text; the edits do not overlap.
pub(super) fn edited(text: &str, mut edits: Vec<Edit>) -> String {
    edits.sort_by_key(|(span, _)| (span.start, span.end));
    let (mut out, mut behind) = (String::with_capacity(2 * text.len()), 0);
    for (span, new) in edits {
        out.push_str(&text[behind..span.start]);
        out.push_str(&new);
        behind = span.end;
    }
    out + &text[behind..]
}
