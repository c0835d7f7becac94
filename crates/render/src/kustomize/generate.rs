//! Generates ConfigMaps and Secrets from literals, files and lists of variables, and computes the
//! hash of their content.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use model::text;
use serde_json::{Map, Value, json};
use sha2::{Digest, Sha256};

use super::fields::{Generator, GeneratorOptions};

/// Characters in a line of base64, as in kustomize: the hash is computed from the text with these
/// line breaks.
const BASE64_LINE: usize = 70;

/// The kind of a generated object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum GeneratedKind {
    ConfigMap,
    Secret,
}

/// The effect on an existing object of the same name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Behavior {
    Create,
    Replace,
    Merge,
}

impl Behavior {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        match text {
            "" | "create" | "unspecified" => Ok(Self::Create),
            "replace" => Ok(Self::Replace),
            "merge" => Ok(Self::Merge),
            other => Err(format!("unknown behavior {other:?}: use create, replace or merge")),
        }
    }
}

/// Reads a file to which a generator refers.
pub(super) type ReadFile<'r> = dyn FnMut(&str) -> Result<std::sync::Arc<[u8]>, String> + 'r;

/// The object of a generator; `Err` has the name of the wrong field.
pub(super) fn object(
    made: GeneratedKind,
    generator: &Generator,
    options: &GeneratorOptions,
    read: &mut ReadFile<'_>,
) -> Result<Value, (&'static str, String)> {
    if generator.name.is_empty() {
        return Err(("name", "Required value: specify the name of the object".to_owned()));
    }
    let mut object = json!({
        "apiVersion": "v1",
        "kind": if made == GeneratedKind::Secret { "Secret" } else { "ConfigMap" },
        "metadata": { "name": generator.name },
    });
    if !generator.namespace.is_empty() {
        object["metadata"]["namespace"] = generator.namespace.clone().into();
    }
    if made == GeneratedKind::Secret {
        let secret_type = generator.secret_type.as_str();
        object["type"] = if secret_type.is_empty() { "Opaque" } else { secret_type }.into();
    } else if !generator.secret_type.is_empty() {
        return Err(("type", "only a Secret has a type: remove it".to_owned()));
    }
    fill(&mut object, made, pairs(generator, read)?)?;
    for (field, texts) in [("labels", &options.labels), ("annotations", &options.annotations)] {
        if !texts.is_empty() {
            object["metadata"][field] = json!(texts);
        }
    }
    if options.immutable {
        object["immutable"] = true.into();
    }
    Ok(object)
}

type Pair = (&'static str, String, Vec<u8>);

fn pairs(
    generator: &Generator,
    read: &mut ReadFile<'_>,
) -> Result<Vec<Pair>, (&'static str, String)> {
    let mut pairs: Vec<Pair> = Vec::new();
    let single = Some(&generator.env).filter(|env| !env.is_empty());
    for path in generator.envs.iter().chain(single) {
        let bytes = read(path).map_err(|message| ("envs", message))?;
        variables(path, &bytes, &mut pairs).map_err(|message| ("envs", message))?;
    }
    for literal in &generator.literals {
        let split = literal.split_once('=').filter(|(key, _)| !key.is_empty());
        let Some((key, value)) = split else {
            return Err(("literals", format!("{literal:?} is not of the form key=value")));
        };
        pairs.push(("literals", key.to_owned(), without_quotes(value).as_bytes().to_vec()));
    }
    for file in &generator.files {
        let (key, path) = match file.split_once('=') {
            None => (file.rsplit('/').next().unwrap_or(file), file.as_str()),
            Some((key, path)) if !key.is_empty() && !path.is_empty() && !path.contains('=') => {
                (key, path)
            }
            Some(_) => {
                return Err(("files", format!("{file:?} is not of the form key=path or path")));
            }
        };
        let bytes = read(path).map_err(|message| ("files", message))?;
        pairs.push(("files", key.to_owned(), bytes.to_vec()));
    }
    Ok(pairs)
}

fn without_quotes(text: &str) -> &str {
    let quoted = |quote: char| text.strip_prefix(quote)?.strip_suffix(quote);
    quoted('"').or_else(|| quoted('\'')).unwrap_or(text)
}

/// Parses a list of variables: `KEY=value`, `KEY`, `# a comment`. Invalid keys are reported when
/// the object is accepted.
fn variables(path: &str, bytes: &[u8], pairs: &mut Vec<Pair>) -> Result<(), String> {
    let text = text::decode(bytes).map_err(|e| format!("{path}:{}: {e}", e.line))?;
    for line in text.split('\n') {
        let line = line.strip_suffix('\r').unwrap_or(line).trim_start();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let (key, value) = line.split_once('=').unwrap_or((line, ""));
        pairs.push(("envs", key.to_owned(), value.as_bytes().to_vec()));
    }
    Ok(())
}

fn fill(
    object: &mut Value,
    made: GeneratedKind,
    pairs: Vec<Pair>,
) -> Result<(), (&'static str, String)> {
    let (mut data, mut binary) = (Map::new(), Map::new());
    for (field, key, bytes) in pairs {
        let before = match (made, String::from_utf8(bytes)) {
            (GeneratedKind::ConfigMap, Ok(text)) => data.insert(key.clone(), text.into()),
            (GeneratedKind::ConfigMap, Err(raw)) => {
                binary.insert(key.clone(), broken_base64(raw.as_bytes()).into())
            }
            (GeneratedKind::Secret, Ok(text)) => {
                data.insert(key.clone(), broken_base64(text.as_bytes()).into())
            }
            (GeneratedKind::Secret, Err(raw)) => {
                data.insert(key.clone(), broken_base64(raw.as_bytes()).into())
            }
        };
        if before.is_some() || (data.contains_key(&key) && binary.contains_key(&key)) {
            return Err((field, format!("duplicate key {key:?}: remove one")));
        }
    }
    for (field, map) in [("data", data), ("binaryData", binary)] {
        if !map.is_empty() {
            object[field] = Value::Object(map);
        }
    }
    Ok(())
}

fn broken_base64(bytes: &[u8]) -> String {
    let text = STANDARD.encode(bytes);
    if text.len() < BASE64_LINE {
        return text;
    }
    let mut broken = String::with_capacity(text.len() + text.len() / BASE64_LINE + 1);
    let mut rest = text.as_str();
    while !rest.is_empty() {
        let (line, more) = rest.split_at(rest.len().min(BASE64_LINE));
        broken.push_str(line);
        broken.push('\n');
        rest = more;
    }
    broken
}

/// Removes the line breaks from base64: they have no meaning, and some readers do not accept them.
pub(super) fn join_base64(object: &mut Value) {
    let fields: &[&str] = match object["kind"].as_str() {
        Some("Secret") => &["data"],
        Some("ConfigMap") => &["binaryData"],
        _ => &[],
    };
    for field in fields {
        let values = object.get_mut(*field).and_then(Value::as_object_mut);
        for value in values.into_iter().flat_map(Map::values_mut) {
            if let Some(text) = value.as_str().filter(|text| text.contains('\n')) {
                *value = text.replace('\n', "").into();
            }
        }
    }
}

/// Merges a generated object into an existing one of the same name, or replaces it; the metadata of
/// the existing object is kept.
pub(super) fn combine(old: &Value, new: &mut Value, behavior: Behavior) {
    for field in ["labels", "annotations"] {
        join(&old["metadata"], &mut new["metadata"], field);
    }
    for field in ["name", "namespace"] {
        let Some(meta) = new["metadata"].as_object_mut() else { continue };
        match old["metadata"].get(field) {
            Some(text) => meta.insert(field.to_owned(), text.clone()),
            None => meta.remove(field),
        };
    }
    if behavior == Behavior::Merge {
        for field in ["data", "binaryData"] {
            join(old, new, field);
        }
    }
}

/// Adds the entries that only the older map has.
fn join(old: &Value, new: &mut Value, field: &str) {
    let Some(old) = old.get(field).and_then(Value::as_object) else { return };
    let mut joined = old.clone();
    if let Some(own) = new.get(field).and_then(Value::as_object) {
        joined.extend(own.clone());
    }
    if let Some(object) = new.as_object_mut().filter(|_| !joined.is_empty()) {
        object.insert(field.to_owned(), joined.into());
    }
}

/// The end of an object's name: ten characters of the SHA-256 of its content.
///
/// The hashed text is the output of Go's JSON encoder for the object with an empty name. Characters
/// that could form words are replaced.
pub(super) fn hash(object: &Value) -> String {
    let text = |field: &str| object.get(field).cloned().unwrap_or_else(|| "".into());
    let kind = object["kind"].as_str().unwrap_or_default();
    let mut content = json!({ "kind": kind, "name": "", "data": text("data") });
    let more: &[&str] = match kind {
        "Secret" => {
            content["type"] = text("type");
            &["stringData"]
        }
        _ => &["binaryData"],
    };
    for field in more {
        if let Some(map) = object.get(*field).filter(|value| value.is_object()) {
            content[*field] = map.clone();
        }
    }
    let digest = Sha256::digest(go_json(&content).as_bytes());
    let hex: String = digest.iter().take(5).map(|byte| format!("{byte:02x}")).collect();
    hex.chars().map(wordless).collect()
}

fn wordless(c: char) -> char {
    match c {
        '0' => 'g',
        '1' => 'h',
        '3' => 'k',
        'a' => 'm',
        'e' => 't',
        c => c,
    }
}

/// JSON in Go's form, in which some additional characters are escaped.
fn go_json(value: &Value) -> String {
    let text = value.to_string();
    let mut written = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '<' | '>' | '&' | '\u{2028}' | '\u{2029}' => {
                written.push_str(&format!("\\u{:04x}", u32::from(c)));
            }
            c => written.push(c),
        }
    }
    written
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The suffixes are those of `kubectl kustomize` 1.37.
    #[test]
    fn hash_of_backslashes_and_control_characters_equals_kustomize() {
        let suffix = |text: &str| hash(&json!({ "kind": "ConfigMap", "data": { "f": text } }));
        assert_eq!(suffix(r"C:\foo \bword\b"), "db4kbdk482");
        assert_eq!(suffix("a\u{8}\u{c}"), "c748g7tg29");
    }
}
