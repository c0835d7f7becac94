//! Configuration files with each field as a comment: its meaning, its name and its default.

use schemars::JsonSchema;
use serde::Serialize;
use serde_json::Value;

use crate::{
    cli::commands::generate::reference::{Field, fields},
    config::{AgentConfig, ServerConfig},
};

/// Columns of a line of prose.
const COLUMNS: usize = 78;

const SERVER_HEAD: &str = "Server configuration. To set a field, remove the # before its name. Commented-out fields show their default \
     values.\n\n`mainstay bootstrap`, `mainstay init` and `mainstay server join` read this file when it is passed \
     with --config. The server stores a copy in its own directory and uses that copy from the next start.";

const AGENT_HEAD: &str = "Node configuration. To set a field, remove the # before its name. Commented-out fields show their default \
     values.\n\n`mainstay agent join` reads this file when it is passed with --config. The agent stores a copy in \
     its own directory and uses that copy from the next start.";

/// The files by name.
pub(super) fn files() -> [(&'static str, String); 2] {
    [
        ("server.yaml", file::<ServerConfig>(SERVER_HEAD)),
        ("agent.yaml", file::<AgentConfig>(AGENT_HEAD)),
    ]
}

fn file<T: JsonSchema + Serialize + Default>(head: &str) -> String {
    let schema = schemars::schema_for!(T).to_value();
    let defaults = serde_json::to_value(T::default()).unwrap_or_default();
    let mut text = String::new();
    prose(head, "", &mut text);
    section(&schema, fields(&schema, &schema, Some(&defaults)), "", &mut text);
    text
}

/// The fields of an object, each preceded by its description. The fields of an object that is unset
/// by default are written as prose, because a value there would change the meaning of the file.
fn section(root: &Value, fields_here: Vec<Field<'_>>, indent: &str, text: &mut String) {
    for field in fields_here {
        let Field { name, default, explain_error, inner, is_list } = field;
        text.push('\n');
        prose(&explain_error, indent, text);
        let below = inner.map(|inner| fields(root, inner, default.filter(|d| d.is_object())));
        match (default, below) {
            (Some(Value::Object(_)), Some(below)) => {
                *text += &format!("{indent}#{name}:\n");
                section(root, below, &format!("{indent}  "), text);
            }
            (default, below) => {
                if let Some(below) = below {
                    let has = if is_list { "Fields of each item:" } else { "Fields:" };
                    prose(has, indent, text);
                    items(root, below, &format!("{indent}#   "), text);
                }
                let value =
                    default.filter(|value| !value.is_null()).map(|value| format!(" {value}"));
                *text += &format!("{indent}#{name}:{}\n", value.unwrap_or_default());
            }
        }
    }
}

/// A line for each field of an item, including nested fields.
fn items(root: &Value, fields_here: Vec<Field<'_>>, before: &str, text: &mut String) {
    for field in fields_here {
        wrapped(&format!("{}: {}", field.name, field.explain_error), before, "  ", text);
        if let Some(inner) = field.inner {
            items(root, fields(root, inner, None), &format!("{before}  "), text);
        }
    }
}

/// Comments with whole paragraphs.
fn prose(paragraphs: &str, indent: &str, text: &mut String) {
    for paragraph in paragraphs.lines() {
        match paragraph {
            "" => *text += &format!("{indent}#\n"),
            paragraph => wrapped(paragraph, &format!("{indent}# "), "", text),
        }
    }
}

/// Wraps a paragraph. Each line starts with `before`, followed by `hanging` on all lines but the
/// first.
fn wrapped(paragraph: &str, before: &str, hanging: &str, text: &mut String) {
    let mut line = before.to_owned();
    let mut is_empty = true;
    for word in paragraph.split_whitespace() {
        if !is_empty && line.chars().count() + 1 + word.chars().count() > COLUMNS {
            *text += &format!("{line}\n");
            line = format!("{before}{hanging}");
            is_empty = true;
        }
        if !is_empty {
            line.push(' ');
        }
        line += word;
        is_empty = false;
    }
    *text += &format!("{line}\n");
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::read_yaml;

    /// The file with its fields uncommented.
    fn uncommented(text: &str) -> String {
        let line = |line: &str| {
            let (indent, rest) = line.split_at(line.len() - line.trim_start().len());
            match rest.strip_prefix('#') {
                Some(field) if field.starts_with(char::is_alphabetic) => {
                    format!("{indent}{field}\n")
                }
                _ => format!("{line}\n"),
            }
        };
        text.lines().map(line).collect()
    }

    fn values<T: serde::de::DeserializeOwned + Serialize>(text: &str) -> Value {
        let config = read_yaml::<T>(text.as_bytes()).unwrap_or_else(|e| panic!("{e}\n{text}"));
        serde_json::to_value(config).unwrap()
    }

    /// An unedited file must not change the cluster, and the defaults that it shows must be the
    /// real ones.
    #[test]
    fn generated_config_files_document_and_equal_the_defaults() {
        let [(_, server), (_, agent)] = files();
        let usual = serde_json::to_value(ServerConfig::default()).unwrap();
        assert_eq!(values::<ServerConfig>(&server), usual);
        assert_eq!(values::<ServerConfig>(&uncommented(&server)), usual);
        let usual = serde_json::to_value(AgentConfig::default()).unwrap();
        assert_eq!(values::<AgentConfig>(&agent), usual);
        assert_eq!(values::<AgentConfig>(&uncommented(&agent)), usual);
        assert!(uncommented(&server).contains("\nlisten: \"0.0.0.0:6443\"\n"), "{server}");
        let long = server.lines().chain(agent.lines()).find(|line| line.chars().count() > 100);
        assert_eq!(long, None);
    }
}
