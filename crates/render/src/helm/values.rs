//! The values of a release, with their positions.

use std::sync::Arc;

use model::Problem;
use serde_json::{Map, Value};

use crate::{Fault, sealed, yaml};

/// A values file, or the inline values of a release.
#[derive(Clone, Debug, PartialEq)]
pub struct Values {
    /// The file; empty for values in the settings of a source.
    pub path: String,
    /// The content of the file.
    pub bytes: Arc<[u8]>,
    /// The JSON pointer of the values in the file; empty if they are the whole file.
    pub root: String,
    /// A map. Encrypted values are still encrypted.
    pub value: Value,
}

impl Values {
    /// Parses a values file. Its documents are merged.
    pub fn read(path: &str, bytes: Arc<[u8]>) -> Result<Self, Problem> {
        let problem = |Fault { line, message, .. }| Problem {
            file: path.to_owned(),
            line,
            message,
            ..Problem::default()
        };
        let mut value = Value::Object(Map::new());
        for document in yaml::read_manifests(&bytes).map_err(problem)?.0 {
            if !document.value.is_object() {
                let message = "values must be a map, such as `replicaCount: 2`".to_owned();
                return Err(problem(Fault {
                    line: document.line,
                    message,
                    is_duplicate_key: false,
                }));
            }
            merge(&mut value, &document.value);
        }
        Ok(Self { path: path.to_owned(), bytes, root: String::new(), value })
    }

    /// Whether the file is encrypted with SOPS.
    pub fn is_encrypted(&self) -> bool {
        self.root.is_empty() && sealed::has_block(&self.value)
    }

    /// The position of the value at a JSON pointer, as a problem without a message.
    pub fn position_of(&self, pointer: &str) -> Problem {
        let field = field_of(&format!("{}{pointer}", self.root));
        let positions = yaml::positions(&self.bytes);
        let line = positions.first().filter(|_| !self.path.is_empty()).map(|p| p.line_of(&field));
        Problem {
            file: self.path.clone(),
            line: line.unwrap_or(0),
            field,
            message: String::new(),
            reason: None,
        }
    }
}

/// The keys and indexes of a JSON pointer.
pub fn steps(pointer: &str) -> impl Iterator<Item = String> {
    pointer.split('/').skip(1).map(|step| step.replace("~1", "/").replace("~0", "~"))
}

/// A JSON pointer as a field path: `spec.ports[0].name`.
pub fn field_of(pointer: &str) -> String {
    let part = |step: String| match step.contains('.') || step.parse::<usize>().is_ok() {
        true => format!("[{step}]"),
        false => format!(".{step}"),
    };
    steps(pointer).map(part).collect::<String>().trim_start_matches('.').to_owned()
}

/// Merges values as Helm merges files: maps key by key, while everything else is replaced.
pub fn merge(base: &mut Value, over: &Value) {
    match (base, over) {
        (Value::Object(base), Value::Object(over)) => {
            for (key, value) in over {
                merge(base.entry(key).or_insert(Value::Null), value);
            }
        }
        (base, over) => *base = over.clone(),
    }
}

/// The scalars of a value, each with its JSON pointer.
pub fn leaves(value: &Value) -> Vec<(String, &Value)> {
    fn walk<'v>(pointer: String, value: &'v Value, found: &mut Vec<(String, &'v Value)>) {
        match value {
            Value::Object(map) => map.iter().for_each(|(key, inner)| {
                let key = key.replace('~', "~0").replace('/', "~1");
                walk(format!("{pointer}/{key}"), inner, found);
            }),
            Value::Array(items) => items.iter().enumerate().for_each(|(index, inner)| {
                walk(format!("{pointer}/{index}"), inner, found);
            }),
            _ => found.push((pointer, value)),
        }
    }
    let mut found = Vec::new();
    walk(String::new(), value, &mut found);
    found
}

/// A scalar as a template prints it.
pub fn text_of(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}
