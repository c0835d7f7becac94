//! The JSON paths of printer columns, in kubectl's syntax, which predates RFC 9535.

use std::fmt::Write;

use serde_json::Value;

/// A parsed path.
#[derive(Debug)]
pub(super) struct JsonPath(serde_json_path::JsonPath);

impl JsonPath {
    /// Reads `.spec.a-b`, `.metadata.annotations.example\.com/x`,
    /// `.status.conditions[?(@.type=="Ready")].status`; `None` when it is not a path.
    pub(super) fn parse(text: &str) -> Option<Self> {
        serde_json_path::JsonPath::parse(&standard(text)).ok().map(Self)
    }

    /// The first value at the path.
    pub(super) fn first<'a>(&self, value: &'a Value) -> Option<&'a Value> {
        self.0.query(value).first()
    }
}

/// The path in the syntax of RFC 9535, which needs quotes around a name with special characters.
fn standard(text: &str) -> String {
    let mut out = String::from("$");
    let mut rest = text;
    while let Some(first) = rest.chars().next() {
        if first == '[' {
            let end = closing(rest);
            let (inside, after) = rest.split_at(end);
            out.push_str(inside);
            rest = after;
            continue;
        }
        let (name, after) = name(rest.strip_prefix('.').unwrap_or(rest));
        match name.as_str() {
            "" => {}
            "*" => out.push_str("[*]"),
            // `Debug` escapes the characters that occur in names in the same way as JSON.
            name => drop(write!(out, "[{name:?}]")),
        }
        rest = after;
    }
    out
}

/// The position of the bracket that closes the first one.
fn closing(text: &str) -> usize {
    let (mut depth, mut quote) = (0, None);
    for (at, c) in text.char_indices() {
        match (quote, c) {
            (Some(open), c) if c == open => quote = None,
            (Some(_), _) => {}
            (None, '\'' | '"') => quote = Some(c),
            (None, '[') => depth += 1,
            (None, ']') => {
                depth -= 1;
                if depth == 0 {
                    return at + 1;
                }
            }
            _ => {}
        }
    }
    text.len()
}

/// The name at the start of a text, and the rest of the text; `\.` is a dot in the name.
fn name(text: &str) -> (String, &str) {
    let mut out = String::new();
    let mut chars = text.char_indices();
    while let Some((at, c)) = chars.next() {
        match c {
            '\\' => out.extend(chars.next().map(|(_, c)| c)),
            '.' | '[' => return (out, text.get(at..).unwrap_or_default()),
            c => out.push(c),
        }
    }
    (out, "")
}
