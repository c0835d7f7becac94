//! Parses YAML as kubectl does, with positions.

use std::{borrow::Cow, fmt};

use model::{Problem, Seal, text};
use serde::{
    Deserialize, Deserializer,
    de::{DeserializeOwned, MapAccess, SeqAccess, Visitor},
};
use serde_json::Value;
use serde_saphyr::{DuplicateKeyPolicy, Options, Spanned};

use super::{
    faults::{self, Fault},
    quotes,
};

/// Maximum size of one file: 3 MiB, twice what Kubernetes accepts in one request. A larger file is
/// a problem.
pub const BYTES_MAX: usize = 3 << 20;
/// Maximum number of documents of one file.
const DOCUMENTS_MAX: usize = 10_000;
/// Maximum nesting depth; current CustomResourceDefinitions have about 30 levels.
const DEPTH_MAX: usize = 64;
/// Maximum number of nodes of one file after aliases were expanded: 20,000 small objects. This
/// limits the memory for parsing one file to about 60 MB.
const NODES_MAX: usize = 300_000;
/// Maximum number of parser events that aliases may repeat.
const REPLAYED_MAX: usize = 100_000;
/// Maximum number of quoted strings of one file whose lines are indented: the file is parsed again
/// for each of them.
const QUOTES_MOVED_MAX: usize = 32;

/// One document of a file.
pub(super) struct Document {
    pub(super) line: u32,
    pub(super) value: Value,
}

fn options() -> Options {
    serde_saphyr::options! {
        legacy_octal_numbers: true,
        with_snippet: false,
        emit_comments: false,
        alias_limits: serde_saphyr::alias_limits! {
            max_total_replayed_events: REPLAYED_MAX,
        },
        budget: serde_saphyr::budget! {
            max_documents: DOCUMENTS_MAX,
            max_depth: DEPTH_MAX,
            max_nodes: NODES_MAX,
            max_events: 2 * NODES_MAX,
        },
    }
}

/// The documents of a file as JSON values, without empty ones.
pub fn documents(bytes: &[u8]) -> Result<Vec<Value>, Fault> {
    Ok(read(bytes)?.into_iter().map(|d| d.value).collect())
}

/// The documents of a file, each with its first line.
pub(super) fn read(bytes: &[u8]) -> Result<Vec<Document>, Fault> {
    read_with(bytes, options())
}

/// Like [`read`], but for a duplicate key the last value takes precedence, as in kubectl; the
/// position of the first duplicate is also returned. This does not apply to a sealed file, whose
/// checksum would cover the discarded values.
pub(super) fn read_manifests(bytes: &[u8]) -> Result<(Vec<Document>, Option<Fault>), Fault> {
    read_leniently(bytes, options())
}

/// Like [`read_manifests`], with the strings of [`read_texts`].
pub(super) fn read_resources(bytes: &[u8]) -> Result<(Vec<Document>, Option<Fault>), Fault> {
    let mut options = options();
    options.strict_booleans = true;
    let (mut documents, twice) = read_leniently(bytes, options.clone())?;
    options.duplicate_keys = DuplicateKeyPolicy::FirstWins;
    let firsts = if twice.is_some() { read_with(bytes, options)? } else { Vec::new() };
    // kustomize merges two maps of annotations.
    const AT: &str = "/metadata/annotations";
    for (last, first) in documents.iter_mut().zip(firsts) {
        if let (Some(Value::Object(last)), Some(Value::Object(first))) =
            (last.value.pointer_mut(AT), first.value.pointer(AT))
        {
            *last = first.clone().into_iter().chain(std::mem::take(last)).collect();
        }
    }
    Ok((documents, twice))
}

/// The warning about a duplicate key.
pub(super) fn duplicate_warning(file: &str, Fault { line, message, .. }: Fault) -> Problem {
    let message = format!("{message}; the last one takes precedence");
    Problem { file: file.to_owned(), line, message, ..Problem::default() }
}

fn read_leniently(
    bytes: &[u8],
    mut options: Options,
) -> Result<(Vec<Document>, Option<Fault>), Fault> {
    match read_with(bytes, options.clone()) {
        Err(twice) if twice.is_duplicate_key && !Seal::is_in(bytes) => {
            options.duplicate_keys = DuplicateKeyPolicy::LastWins;
            Ok((read_with(bytes, options)?, Some(twice)))
        }
        read => read.map(|documents| (documents, None)),
    }
}

fn last_wins() -> Options {
    let mut options = options();
    options.duplicate_keys = DuplicateKeyPolicy::LastWins;
    options
}

/// Like [`read`], but words such as `yes` and `on` are strings, as in kustomize.
pub(super) fn read_texts(bytes: &[u8]) -> Result<Vec<Document>, Fault> {
    let mut options = options();
    options.strict_booleans = true;
    read_with(bytes, options)
}

fn read_with(bytes: &[u8], options: Options) -> Result<Vec<Document>, Fault> {
    let documents: Vec<Spanned<Value>> = parsed(bytes, &options)?;
    let document = |d: Spanned<Value>| Document { line: line(d.referenced), value: d.value };
    Ok(documents.into_iter().map(document).filter(|d| !d.value.is_null()).collect())
}

/// The text with quotes around a word such as `12e4567`, if that is the error. It is too large for
/// a number, so kubectl and Helm read it as a string.
fn quoted_overflow(text: &str, error: &serde_saphyr::Error) -> Option<String> {
    let is_overflow = matches!(error.without_snippet(), serde_saphyr::Error::NonFiniteFloat { .. });
    let at = error.location().filter(|_| is_overflow)?;
    let line_start: usize =
        text.split_inclusive('\n').take((at.line() as usize).checked_sub(1)?).map(str::len).sum();
    let (column, _) =
        text[line_start..].char_indices().nth((at.column() as usize).checked_sub(1)?)?;
    let (before, rest) = text.split_at(line_start + column);
    let (word, after) =
        rest.split_at(rest.find(|c: char| !c.is_ascii_hexdigit()).unwrap_or(rest.len()));
    word.parse::<f64>().is_ok_and(f64::is_infinite).then(|| format!("{before}'{word}'{after}"))
}

/// Parses every document of a file as a `T`.
fn parsed<T: DeserializeOwned>(bytes: &[u8], options: &Options) -> Result<Vec<T>, Fault> {
    let mut text = text(bytes)?;
    for _ in 0..=QUOTES_MOVED_MAX {
        let error = match serde_saphyr::from_multiple_with_options(&text, options.clone()) {
            Ok(documents) => return Ok(documents),
            Err(error) => error,
        };
        let is_narrow =
            error.without_snippet().to_string().contains("indentation in multiline quoted");
        match is_narrow
            .then(|| quotes::moved_right(&text))
            .flatten()
            .or_else(|| quoted_overflow(&text, &error))
        {
            Some(moved) => text = Cow::Owned(moved),
            None => return Err(faults::fault(&text, &error)),
        }
    }
    let message =
        "multiline quoted strings are not indented enough: indent their lines deeper than the key";
    Err(Fault { line: 0, message: message.to_owned(), is_duplicate_key: false })
}

fn text(bytes: &[u8]) -> Result<Cow<'_, str>, Fault> {
    if bytes.len() > BYTES_MAX {
        let message = format!(
            "the file is {} bytes, more than the limit of {BYTES_MAX}: split it, or list it in {} if it is not a \
             manifest",
            bytes.len(),
            super::IGNORE_FILE
        );
        return Err(Fault { line: 0, message, is_duplicate_key: false });
    }
    let fault = |e: text::TextError| Fault {
        line: e.line,
        message: e.to_string(),
        is_duplicate_key: false,
    };
    let text = text::decode(bytes).map_err(fault)?;
    match text.find('\0') {
        Some(zero) => {
            let line = u32::try_from(text[..zero].matches('\n').count() + 1).unwrap_or(u32::MAX);
            Err(Fault {
                line,
                message: "the file contains a NUL byte: remove it".to_owned(),
                is_duplicate_key: false,
            })
        }
        None => Ok(text),
    }
}

fn line(location: serde_saphyr::Location) -> u32 {
    u32::try_from(location.line()).unwrap_or(u32::MAX)
}

/// The positions of all values in a document.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Positions {
    line: u32,
    inner: Inner,
}

#[derive(Debug, Default, PartialEq)]
enum Inner {
    #[default]
    Scalar,
    List(Vec<Positions>),
    /// Key, line of the key, value.
    Map(Vec<(String, u32, Positions)>),
}

/// The positions in each document that [`read`] returns, in the same order. Parses the file again,
/// so it is called only when a position is needed.
pub(super) fn positions(bytes: &[u8]) -> Vec<Positions> {
    parsed(bytes, &last_wins()).unwrap_or_default()
}

impl Positions {
    /// The line of a field (`spec.containers[0].image`, `data[tls.key]`) or of its nearest parent.
    pub(super) fn line_of(&self, field: &str) -> u32 {
        let (mut here, mut line) = (self, self.line);
        for step in steps(field) {
            let next = match &here.inner {
                Inner::Map(entries) => {
                    entries.iter().rfind(|(key, _, _)| *key == step).map(|(_, l, p)| (*l, p))
                }
                Inner::List(items) => {
                    step.parse::<usize>().ok().and_then(|i| items.get(i)).map(|p| (p.line, p))
                }
                Inner::Scalar => None,
            };
            let Some((next_line, next)) = next else { break };
            (here, line) = (next, next_line);
        }
        line
    }
}

/// Splits a path into keys and indexes.
pub(super) fn steps(field: &str) -> Vec<String> {
    let (mut steps, mut step, mut depth) = (Vec::new(), String::new(), 0u32);
    for c in field.chars() {
        match c {
            '[' if depth == 0 => {
                steps.push(std::mem::take(&mut step));
                depth = 1;
            }
            ']' if depth == 1 => {
                steps.push(std::mem::take(&mut step));
                depth = 0;
            }
            '.' if depth == 0 => steps.push(std::mem::take(&mut step)),
            c => step.push(c),
        }
    }
    steps.push(step);
    steps.retain(|s| !s.is_empty());
    steps
}

impl<'de> Deserialize<'de> for Positions {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let spanned = Spanned::<Inner>::deserialize(deserializer)?;
        Ok(Self { line: line(spanned.referenced), inner: spanned.value })
    }
}

impl<'de> Deserialize<'de> for Inner {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(InnerVisitor)
    }
}

struct InnerVisitor;

impl<'de> Visitor<'de> for InnerVisitor {
    type Value = Inner;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("YAML")
    }
    fn visit_bool<E>(self, _: bool) -> Result<Inner, E> {
        Ok(Inner::Scalar)
    }
    fn visit_i64<E>(self, _: i64) -> Result<Inner, E> {
        Ok(Inner::Scalar)
    }
    fn visit_u64<E>(self, _: u64) -> Result<Inner, E> {
        Ok(Inner::Scalar)
    }
    fn visit_i128<E>(self, _: i128) -> Result<Inner, E> {
        Ok(Inner::Scalar)
    }
    fn visit_u128<E>(self, _: u128) -> Result<Inner, E> {
        Ok(Inner::Scalar)
    }
    fn visit_f64<E>(self, _: f64) -> Result<Inner, E> {
        Ok(Inner::Scalar)
    }
    fn visit_str<E>(self, _: &str) -> Result<Inner, E> {
        Ok(Inner::Scalar)
    }
    fn visit_bytes<E>(self, _: &[u8]) -> Result<Inner, E> {
        Ok(Inner::Scalar)
    }
    fn visit_unit<E>(self) -> Result<Inner, E> {
        Ok(Inner::Scalar)
    }
    fn visit_none<E>(self) -> Result<Inner, E> {
        Ok(Inner::Scalar)
    }
    fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<Inner, D::Error> {
        Inner::deserialize(deserializer)
    }
    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Inner, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = seq.next_element()? {
            items.push(item);
        }
        Ok(Inner::List(items))
    }
    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Inner, A::Error> {
        let mut entries = Vec::new();
        while let Some(key) = map.next_key::<Spanned<String>>()? {
            let positions: Positions = map.next_value()?;
            entries.push((key.value, line(key.referenced), positions));
        }
        Ok(Inner::Map(entries))
    }
}
