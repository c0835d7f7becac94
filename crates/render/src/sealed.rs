//! Files with encrypted values, in the format of SOPS: finds these values, and converts the objects
//! to the form that State stores.
//!
//! Nothing is decrypted here. [`take`] removes the `sops` block and leaves the encrypted values in
//! the objects, with a [`Seal`] with which a reader decrypts them later. With a [`SealedFile`], a
//! reader who has the key can verify that the file was not changed.

use std::{collections::BTreeSet, ops::Range, sync::OnceLock};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use granit_parser::ScalarStyle;
use model::{Problem, Seal, WrappedKey, explain, text};
use regex::Regex;
use serde::{Deserialize, Deserializer, de::DeserializeOwned};
use serde_json::{Map, Value};

use super::{
    edit::{
        self,
        node::{self, Kind, Node},
    },
    yaml,
};

/// The field of a document with the data of SOPS.
const BLOCK: &str = "sops";

/// The suffix of keys that SOPS leaves unencrypted by default.
const UNENCRYPTED_SUFFIX: &str = "_unencrypted";

/// Maximum number of recipients of one file: a reader tries each of them.
const RECIPIENTS_MAX: usize = 64;

/// The kinds whose values may be sealed, and the fields with these values.
const PLACES: [(&str, &[&str]); 2] =
    [("Secret", &["data", "stringData"]), ("ConfigMap", &["data", "binaryData"])];

/// The metadata of a sealed file, and everything that its checksum (the `mac`) covers.
#[derive(Clone, Debug, PartialEq)]
pub struct SealedFile {
    /// The path inside the repository.
    pub path: String,
    /// The line of the `sops` block.
    pub line: u32,
    /// The data key, encrypted for each recipient.
    pub age: Vec<WrappedKey>,
    /// The encrypted checksum of the file's values.
    pub mac: String,
    /// `lastmodified`, to which the checksum is bound.
    pub modified: String,
    /// Whether the checksum covers only the encrypted values.
    pub only_encrypted: bool,
    /// Every value, in the order of the file.
    pub leaves: Vec<Leaf>,
    /// The seals of the file's objects.
    seals: BTreeSet<String>,
}

/// One value of a file.
#[derive(Clone, Debug, PartialEq)]
pub struct Leaf {
    /// The number of the document.
    pub document: usize,
    /// The keys above the value; items of lists have no key.
    pub path: Vec<String>,
    /// The line, from 1.
    pub line: u32,
    /// The position, in bytes.
    pub span: Range<usize>,
    /// Whether the value is written between braces or brackets.
    pub in_flow: bool,
    /// The type of the value.
    pub kind: ScalarKind,
    /// The text of the value, as the checksum covers it.
    pub text: String,
    /// Whether the value is encrypted.
    pub is_sealed: bool,
    /// Whether the decrypted value must be base64.
    pub is_base64: bool,
}

/// The types of values, under SOPS' names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScalarKind {
    /// `str`
    Text,
    /// `int`
    Int,
    /// `float`
    Float,
    /// `bool`
    Bool,
}

impl SealedFile {
    /// Whether the checksum covers the namespaces in which the values may be decrypted.
    pub fn is_bound(&self) -> bool {
        let bound =
            |text: &String| serde_json::from_str(text).is_ok_and(|s: Seal| s.namespace.is_some());
        !self.only_encrypted && self.seals.iter().all(bound)
    }

    /// The namespaces of the objects with sealed values; the empty name stands for a missing one.
    pub fn namespaces(&self) -> BTreeSet<String> {
        self.seals().map(|(_, namespace)| namespace.unwrap_or_default()).collect()
    }

    /// The seals of the objects, each with the namespace to which it is bound.
    pub(super) fn seals(&self) -> impl Iterator<Item = (&str, Option<String>)> {
        self.seals.iter().map(|text| {
            let seal: Seal = serde_json::from_str(text).unwrap_or_default();
            (text.as_str(), seal.namespace)
        })
    }
}

impl ScalarKind {
    /// The name of the type in SOPS.
    pub fn name(self) -> &'static str {
        match self {
            Self::Text => "str",
            Self::Int => "int",
            Self::Float => "float",
            Self::Bool => "bool",
        }
    }
}

impl Leaf {
    /// The text to which the value's ciphertext is bound.
    pub fn binding(&self) -> String {
        binding_of(&self.path)
    }

    /// The name of the field in problems.
    pub fn field(&self) -> String {
        self.path.join(".")
    }
}

/// The text to which a ciphertext below these keys is bound: `data:password:`.
pub fn binding_of(path: &[String]) -> String {
    path.iter().map(|key| format!("{key}:")).collect()
}

/// The rule that selects the encrypted values of a file.
#[derive(Clone, Debug)]
pub enum Rule {
    /// All values except those below a key with this suffix.
    UnencryptedSuffix(String),
    /// Values below a key with this suffix.
    EncryptedSuffix(String),
    /// All values except those below a key that matches.
    UnencryptedRegex(Regex),
    /// Values below a key that matches.
    EncryptedRegex(Regex),
}

impl Rule {
    /// The rule for Secrets and ConfigMaps when no other rule is set.
    pub fn usual() -> Self {
        Self::encrypted_regex("^(data|stringData|binaryData)$")
            .unwrap_or_else(|_| Self::UnencryptedSuffix(UNENCRYPTED_SUFFIX.to_owned()))
    }

    /// The default of SOPS, which encrypts every value.
    pub fn all() -> Self {
        Self::UnencryptedSuffix(UNENCRYPTED_SUFFIX.to_owned())
    }

    /// See [`EncryptedRegex`](Self::EncryptedRegex).
    pub fn encrypted_regex(text: &str) -> Result<Self, String> {
        regex(text).map(Self::EncryptedRegex)
    }

    /// See [`UnencryptedRegex`](Self::UnencryptedRegex).
    pub fn unencrypted_regex(text: &str) -> Result<Self, String> {
        regex(text).map(Self::UnencryptedRegex)
    }

    /// Whether a value below these keys is encrypted.
    pub fn seals(&self, path: &[String]) -> bool {
        let any = |test: &dyn Fn(&String) -> bool| path.iter().any(test);
        match self {
            Self::UnencryptedSuffix(suffix) => !any(&|key| key.ends_with(suffix)),
            Self::EncryptedSuffix(suffix) => any(&|key| key.ends_with(suffix)),
            Self::UnencryptedRegex(regex) => !any(&|key| regex.is_match(key)),
            Self::EncryptedRegex(regex) => any(&|key| regex.is_match(key)),
        }
    }

    /// The field of the `sops` block that has this rule, and its value.
    pub fn field(&self) -> (&'static str, &str) {
        match self {
            Self::UnencryptedSuffix(suffix) => ("unencrypted_suffix", suffix),
            Self::EncryptedSuffix(suffix) => ("encrypted_suffix", suffix),
            Self::UnencryptedRegex(regex) => ("unencrypted_regex", regex.as_str()),
            Self::EncryptedRegex(regex) => ("encrypted_regex", regex.as_str()),
        }
    }
}

fn regex(text: &str) -> Result<Regex, String> {
    Regex::new(text).map_err(|_| format!("{text:?} is not a valid regular expression"))
}

/// The fields by which a file, or a rule of `.sops.yaml`, selects the encrypted values.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct RuleFields {
    unencrypted_suffix: String,
    encrypted_suffix: String,
    unencrypted_regex: String,
    encrypted_regex: String,
    unencrypted_comment_regex: String,
    encrypted_comment_regex: String,
}

impl RuleFields {
    /// The rule in these fields, if any; SOPS allows at most one.
    pub fn rule(&self) -> Result<Option<Rule>, String> {
        let comments = [&self.unencrypted_comment_regex, &self.encrypted_comment_regex];
        if comments.iter().any(|text| !text.is_empty()) {
            return Err("selecting encrypted values by comment is not supported: select them with encrypted_regex and \
                 seal the file again"
                .to_owned());
        }
        let rules = [
            (
                &self.unencrypted_suffix,
                Ok(Rule::UnencryptedSuffix(self.unencrypted_suffix.clone())),
            ),
            (&self.encrypted_suffix, Ok(Rule::EncryptedSuffix(self.encrypted_suffix.clone()))),
            (&self.unencrypted_regex, Rule::unencrypted_regex(&self.unencrypted_regex)),
            (&self.encrypted_regex, Rule::encrypted_regex(&self.encrypted_regex)),
        ];
        let mut rules_set =
            rules.into_iter().filter(|(text, _)| !text.is_empty()).map(|(_, rule)| rule);
        match (rules_set.next(), rules_set.next()) {
            (None, _) => Ok(None),
            (Some(rule), None) => rule.map(Some),
            (Some(_), Some(_)) => Err("only one of encrypted_suffix, unencrypted_suffix, encrypted_regex and unencrypted_regex can be set"
                .to_owned()),
        }
    }
}

/// The `sops` block.
#[derive(Deserialize)]
struct Block {
    #[serde(default, deserialize_with = "or_default")]
    age: Vec<WrappedKey>,
    #[serde(default, deserialize_with = "or_default")]
    key_groups: Vec<KeyGroup>,
    mac: String,
    lastmodified: String,
    #[serde(default)]
    mac_only_encrypted: bool,
    #[serde(flatten)]
    rule: RuleFields,
}

#[derive(Deserialize)]
struct KeyGroup {
    #[serde(default, deserialize_with = "or_default")]
    age: Vec<WrappedKey>,
}

/// `null` counts as a missing field.
fn or_default<'de, D, T>(deserializer: D) -> Result<T, D::Error>
where
    D: Deserializer<'de>,
    T: DeserializeOwned + Default,
{
    Ok(Option::deserialize(deserializer)?.unwrap_or_default())
}

impl Block {
    fn read(value: &Value) -> Result<Self, String> {
        let mut block: Self = serde_json::from_value(value.clone())
            .map_err(|error| format!("invalid SOPS metadata: {}", explain(&error.to_string())))?;
        if block.key_groups.len() > 1 {
            return Err(
                "files with multiple key groups are not supported: seal the file with one group"
                    .to_owned(),
            );
        }
        block.age.extend(block.key_groups.drain(..).flat_map(|group| group.age));
        match block.age.len() {
            0 => Err("the file has no age recipient, and other key types are not supported: also seal it for the \
                 cluster's age recipient"
                .to_owned()),
            1..=RECIPIENTS_MAX => Ok(block),
            _ => Err(format!("the file has more than {RECIPIENTS_MAX} recipients")),
        }
    }
}

/// Whether a document belongs to a sealed file.
pub(crate) fn has_block(value: &Value) -> bool {
    let Some(block) = value.get(BLOCK).and_then(Value::as_object) else { return false };
    ["mac", "age", "lastmodified"].iter().any(|field| block.contains_key(*field))
}

/// Whether a file has encrypted values. Parses the file only when its bytes contain `sops`.
pub fn is_sealed(bytes: &[u8]) -> bool {
    let seems = bytes.windows(BLOCK.len()).any(|part| part == BLOCK.as_bytes());
    seems && yaml::documents(bytes).is_ok_and(|all| all.iter().any(has_block))
}

/// The rule that selects the encrypted values of a sealed text.
///
/// # Errors
///
/// The error in the `sops` block, or that there is no block.
pub fn rule_of(text: &str) -> Result<Rule, String> {
    let documents = yaml::documents(text.as_bytes()).map_err(|fault| fault.message)?;
    let sealed = documents.iter().find(|document| has_block(document));
    let sealed = sealed.ok_or_else(|| "the file is not sealed".to_owned())?;
    let rule = Block::read(&sealed[BLOCK])?.rule.rule()?;
    Ok(rule.unwrap_or_else(|| Rule::UnencryptedSuffix(UNENCRYPTED_SUFFIX.to_owned())))
}

/// The data key of a sealed text, encrypted for each recipient.
///
/// # Errors
///
/// The error in the `sops` block, or that there is no block.
pub fn recipients_of(text: &str) -> Result<Vec<WrappedKey>, String> {
    let documents = yaml::documents(text.as_bytes()).map_err(|fault| fault.message)?;
    let sealed = documents.iter().find(|document| has_block(document));
    let sealed = sealed.ok_or_else(|| "the file is not sealed".to_owned())?;
    Block::read(&sealed[BLOCK]).map(|block| block.age)
}

/// The `sops` block of a text, as written in the first document that has one.
pub fn block_of(text: &str) -> Option<String> {
    edit::text_of_field(text, BLOCK)
}

/// A text without its `sops` blocks; `None` when the positions in the text cannot be found.
pub fn without_block(text: &str) -> Option<String> {
    edit::without_field(text, BLOCK)
}

/// Rejects a sealed file used as part of another object: it could not be decrypted there.
pub(super) fn reject_sealed_part(path: &str, bytes: &[u8]) -> Result<(), String> {
    match Seal::is_in(bytes) {
        false => Ok(()),
        true => Err(format!(
            "{path} is sealed, and generators cannot decrypt files: seal a Secret manifest and list it in resources"
        )),
    }
}

/// Removes the `sops` block from the documents of a file, and adds a [`Seal`] to their objects
/// instead. `None` when the file is not sealed; an error when its form is not supported.
pub(super) fn take(
    path: &str,
    bytes: &[u8],
    documents: &mut [yaml::Document],
) -> Result<Option<SealedFile>, Vec<Problem>> {
    let Some(first) = documents.iter().find(|document| has_block(&document.value)) else {
        return Ok(None);
    };
    let at = |line: u32, field: &str, message: String| Problem {
        file: path.to_owned(),
        line,
        field: field.to_owned(),
        message,
        reason: None,
    };
    let block = first.value[BLOCK].clone();
    let positions = yaml::positions(bytes).into_iter();
    let number = documents.iter().position(|document| has_block(&document.value)).unwrap_or(0);
    let line =
        positions.map(|positions| positions.line_of(BLOCK)).nth(number).unwrap_or(first.line);
    let wrong = |message: String| vec![at(line, BLOCK, message)];
    let block = Block::read(&block).map_err(wrong)?;
    let rule = block.rule.rule().map_err(wrong)?;
    let rule = rule.unwrap_or_else(|| Rule::UnencryptedSuffix(UNENCRYPTED_SUFFIX.to_owned()));
    for document in documents.iter_mut() {
        if let Some(fields) = document.value.as_object_mut() {
            fields.remove(BLOCK);
        }
    }
    let text = text::decode(bytes).map_err(|e| wrong(e.to_string()))?;
    let mut leaves = leaves_of(&text, &rule).map_err(wrong)?;
    let kind = |leaf: &Leaf| documents.get(leaf.document).map_or("", |d| kind_of(&d.value));
    for leaf in &mut leaves {
        let field = leaf.path.first().map_or("", String::as_str);
        leaf.is_base64 = matches!((kind(leaf), field), ("Secret", "data") | (_, "binaryData"));
    }
    let misplaced = |leaf: &Leaf| Some(at(leaf.line, &leaf.field(), unfit(kind(leaf), leaf)?));
    let mut problems: Vec<Problem> =
        leaves.iter().filter(|leaf| leaf.is_sealed).filter_map(misplaced).collect();
    // When even `kind` is encrypted, every value is encrypted, and one problem is enough.
    if let Some(kind) = problems.iter().find(|problem| problem.field == "kind").cloned() {
        problems = vec![kind];
    }
    if !problems.is_empty() {
        return Err(problems);
    }
    let mut seals = BTreeSet::new();
    for (number, document) in documents.iter_mut().enumerate() {
        let sealed = leaves.iter().filter(|leaf| leaf.is_sealed && leaf.document == number);
        let sealed: Vec<&Leaf> = sealed.collect();
        if !sealed.is_empty() {
            seals.insert(seal(&mut document.value, &sealed, &block.age));
        }
    }
    Ok(Some(SealedFile {
        path: path.to_owned(),
        line,
        age: block.age,
        mac: block.mac,
        modified: block.lastmodified,
        only_encrypted: block.mac_only_encrypted,
        leaves,
        seals,
    }))
}

/// The metadata and the values of an encrypted file that is not a manifest.
///
/// # Errors
///
/// The reason why the file cannot be read in the same way as by SOPS.
pub fn read_values(path: &str, text: &str) -> Result<SealedFile, String> {
    let documents = yaml::documents(text.as_bytes()).map_err(|fault| fault.message)?;
    let sealed = documents.iter().find(|document| has_block(document));
    let block = Block::read(&sealed.ok_or("the file is not sealed")?[BLOCK])?;
    let positions = yaml::positions(text.as_bytes());
    Ok(SealedFile {
        path: path.to_owned(),
        line: positions.first().map_or(1, |positions| positions.line_of(BLOCK)),
        age: block.age,
        mac: block.mac,
        modified: block.lastmodified,
        only_encrypted: block.mac_only_encrypted,
        leaves: leaves_of(text, &rule_of(text)?)?,
        seals: BTreeSet::new(),
    })
}

fn kind_of(value: &Value) -> &str {
    match value["apiVersion"].as_str() {
        Some("v1") => value["kind"].as_str().unwrap_or_default(),
        _ => "",
    }
}

/// The reason why a value must not be encrypted in its place, or not in its form.
fn unfit(kind: &str, leaf: &Leaf) -> Option<String> {
    let fields = PLACES.iter().find(|(of, _)| *of == kind).map(|(_, fields)| *fields);
    let [field, _] = leaf.path.as_slice() else { return Some(nowhere()) };
    if !fields.is_some_and(|fields| fields.contains(&field.as_str())) {
        return Some(nowhere());
    }
    if leaf.text.is_empty() {
        return None;
    }
    match type_of(&leaf.text) {
        Some("str" | "bytes") => None,
        Some(other) => Some(format!(
            "expected a string, got type {other}: decrypt the file and quote the value"
        )),
        None => Some(
            "this value should be encrypted but is not: seal the file again, and treat the value as exposed to \
             anyone who can read the repository"
                .to_owned(),
        ),
    }
}

fn nowhere() -> String {
    "only the data of Secrets and ConfigMaps can be sealed, because all other fields are visible to everyone: \
     seal the file with encrypted_regex: ^(data|stringData)$"
        .to_owned()
}

/// The field of an object with an encrypted value that nothing would decrypt, because its file has
/// no `sops` block.
pub(super) fn stray_ciphertext(object: &Value) -> Option<String> {
    fn find(value: &Value) -> Option<String> {
        match value {
            Value::String(text) => {
                (Seal::covers(text.as_bytes()) && type_of(text).is_some()).then(String::new)
            }
            Value::Array(items) => {
                items.iter().enumerate().find_map(|(i, item)| Some(format!("[{i}]{}", find(item)?)))
            }
            Value::Object(fields) => {
                fields.iter().find_map(|(name, value)| Some(format!(".{name}{}", find(value)?)))
            }
            _ => None,
        }
    }
    if object["metadata"]["annotations"][Seal::NAME].is_string() {
        // The values of the sealed file have left this field, so a patch has added those in it.
        return find(&object["stringData"]).map(|path| format!("stringData{path}"));
    }
    find(object).map(|path| path.trim_start_matches('.').to_owned())
}

/// The type in the text of an encrypted value.
fn type_of(text: &str) -> Option<&str> {
    static FORM: OnceLock<Option<Regex>> = OnceLock::new();
    const TEXT: &str = r"^ENC\[AES256_GCM,data:[^,]+,iv:[^,]+,tag:[^,]+,type:([a-z]+)\]$";
    let form = FORM.get_or_init(|| Regex::new(TEXT).ok()).as_ref()?;
    form.captures(text)?.get(1).map(|found| found.as_str())
}

/// Converts the encrypted values of one object to the form that State stores, and adds the seal to
/// the object.
fn seal(value: &mut Value, sealed: &[&Leaf], age: &[WrappedKey]) -> String {
    let namespace = value["metadata"]["namespace"].as_str().filter(|name| !name.is_empty());
    let mut seal =
        Seal { age: age.to_vec(), namespace: namespace.map(str::to_owned), ..Seal::default() };
    for leaf in sealed.iter().filter(|leaf| !leaf.text.is_empty()) {
        let [field, key] = leaf.path.as_slice() else { continue };
        let encoded = STANDARD.encode(&leaf.text);
        match field.as_str() {
            "stringData" => {
                if let Some(texts) = value["stringData"].as_object_mut() {
                    texts.remove(key);
                }
                if !value["data"].is_object() {
                    value["data"] = Value::Object(Map::new());
                }
                value["data"][key] = encoded.into();
                seal.text.insert(key.clone());
            }
            "binaryData" => value[field][key] = encoded.into(),
            _ if kind_of(value) == "Secret" => {
                if !seal.text.contains(key) {
                    value[field][key] = encoded.into();
                }
            }
            _ => value[field][key] = leaf.text.clone().into(),
        }
    }
    let text = serde_json::to_string(&seal).unwrap_or_default();
    // Metadata that is not a map is reported when the object is decoded.
    if let Some(meta) = value.get_mut("metadata").and_then(Value::as_object_mut) {
        let annotations = meta.entry("annotations").or_insert(Value::Null);
        if !annotations.is_object() {
            *annotations = Value::Object(Map::new());
        }
        annotations[Seal::NAME] = text.clone().into();
    }
    text
}

/// The reason why a text cannot be sealed or decrypted.
const UNREAD: &str =
    "anchors, aliases and tags are not supported in a sealed file: write out the values";

/// All values of a text in order, without those of `sops` blocks and without `null`.
///
/// # Errors
///
/// The part that cannot be read in the same way as by SOPS.
pub fn leaves_of(text: &str, rule: &Rule) -> Result<Vec<Leaf>, String> {
    let documents = node::documents(text).ok_or("the file uses unsupported YAML syntax")?;
    let mut walk = Walk { text, rule, leaves: Vec::new(), behind: 0, line: 1 };
    for (number, document) in documents.iter().enumerate() {
        walk.node(number, &mut Vec::new(), false, &document.root)?;
    }
    Ok(walk.leaves)
}

/// The beginning of each document, the end of its root, and whether the root is written in braces.
pub fn roots_of(text: &str) -> Vec<(usize, usize, bool)> {
    let documents = node::documents(text).unwrap_or_default();
    documents.iter().map(|d| (d.start, d.root.end, d.root.is_flow())).collect()
}

struct Walk<'t> {
    text: &'t str,
    rule: &'t Rule,
    leaves: Vec<Leaf>,
    /// The end of the text in which lines were counted.
    behind: usize,
    /// The line at this position.
    line: u32,
}

impl Walk<'_> {
    fn node(
        &mut self,
        document: usize,
        path: &mut Vec<String>,
        in_flow: bool,
        node: &Node,
    ) -> Result<(), String> {
        if node.is_marked {
            return Err(UNREAD.to_owned());
        }
        match &node.kind {
            Kind::Alias => return Err(UNREAD.to_owned()),
            Kind::Map { flow, entries } => {
                for entry in entries {
                    if path.is_empty() && entry.key == BLOCK {
                        continue;
                    }
                    path.push(entry.key.clone());
                    self.node(document, path, in_flow || *flow, &entry.value)?;
                    path.pop();
                }
            }
            Kind::List { flow, items } => {
                for item in items {
                    self.node(document, path, in_flow || *flow, item)?;
                }
            }
            Kind::Scalar(style) => {
                let plain = matches!(style, ScalarStyle::Plain);
                if let Some((kind, text)) = scalar(plain, &node.text)? {
                    let (path, line) = (path.clone(), self.line_of(node.start));
                    let (span, is_sealed) = (node.start..node.end, self.rule.seals(&path));
                    let is_base64 = false;
                    self.leaves.push(Leaf {
                        document,
                        path,
                        line,
                        span,
                        in_flow,
                        kind,
                        text,
                        is_sealed,
                        is_base64,
                    });
                }
            }
        }
        Ok(())
    }

    fn line_of(&mut self, at: usize) -> u32 {
        let between = self.text.get(self.behind..at).unwrap_or_default();
        let breaks = between.bytes().filter(|byte| *byte == b'\n').count();
        self.line = self.line.saturating_add(u32::try_from(breaks).unwrap_or(u32::MAX));
        self.behind = self.behind.max(at);
        self.line
    }
}

/// The type and the text of a scalar, as in SOPS (YAML 1.2 with the octal numbers of 1.1); `None`
/// for `null`.
fn scalar(plain: bool, text: &str) -> Result<Option<(ScalarKind, String)>, String> {
    let as_text = || Ok(Some((ScalarKind::Text, text.to_owned())));
    if !plain {
        return as_text();
    }
    match text {
        "" | "~" | "null" | "Null" | "NULL" => return Ok(None),
        "true" | "True" | "TRUE" => return Ok(Some((ScalarKind::Bool, "True".to_owned()))),
        "false" | "False" | "FALSE" => return Ok(Some((ScalarKind::Bool, "False".to_owned()))),
        _ => {}
    }
    if !text.starts_with(|c: char| c.is_ascii_digit() || "+-.".contains(c)) {
        return as_text();
    }
    if is_time(text) {
        let why =
            "an unquoted date is a timestamp to some YAML parsers and a string to others: quote it";
        return Err(why.to_owned());
    }
    let digits = text.replace('_', "");
    if let Some(number) = integer(&digits) {
        return Ok(Some((ScalarKind::Int, number.to_string())));
    }
    match is_float(&digits).then(|| digits.parse::<f64>()) {
        Some(Ok(number)) => Ok(Some((ScalarKind::Float, number.to_string()))),
        _ => as_text(),
    }
}

fn is_time(text: &str) -> bool {
    let bytes = text.as_bytes();
    let year = bytes.len() >= 8 && bytes[..4].iter().all(u8::is_ascii_digit) && bytes[4] == b'-';
    year && text[5..].contains('-')
}

fn integer(text: &str) -> Option<i64> {
    let (sign, digits) = match text.strip_prefix('-') {
        Some(digits) => ("-", digits),
        None => ("", text.strip_prefix('+').unwrap_or(text)),
    };
    let prefixes = [("0x", 16), ("0X", 16), ("0o", 8), ("0O", 8), ("0b", 2), ("0B", 2)];
    let found = prefixes.iter().find_map(|(p, radix)| Some((digits.strip_prefix(p)?, *radix)));
    let (digits, radix) = match found {
        Some(found) => found,
        None if digits.len() > 1 && digits.starts_with('0') => (&digits[1..], 8),
        None => (digits, 10),
    };
    let first = digits.chars().next()?;
    first.is_ascii_hexdigit().then_some(())?;
    i64::from_str_radix(&format!("{sign}{digits}"), radix).ok()
}

fn is_float(text: &str) -> bool {
    let digits = text.trim_start_matches(['+', '-']);
    text.len() - digits.len() <= 1
        && digits.starts_with(|c: char| c.is_ascii_digit() || c == '.')
        && digits.bytes().any(|b| b.is_ascii_digit())
        && digits.bytes().all(|b| b.is_ascii_digit() || b".eE+-".contains(&b))
}
