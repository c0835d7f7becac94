//! Turns messages of the YAML parser into messages for the author of the file.

use model::text::odd_space;
use serde_saphyr::Error;

use super::IGNORE_FILE;

/// Messages of the parser, each with its meaning and a way to fix the file.
const MEANINGS: [(&str, &str); 10] = [
    ("tab", "this line is indented with a tab: YAML only allows spaces"),
    (
        "mapping values are not allowed",
        "this value contains a second `: `: quote the value, or start a new line",
    ),
    ("unclosed quote", "unterminated quoted string: add the closing quote"),
    ("unclosed bracket", "unclosed bracket: close it, or quote the value"),
    ("misplaced bracket", "unmatched closing bracket: remove it, or quote the value"),
    (
        "simple key expected",
        "missing `:` after a key: write `key: value`, or indent the line to continue the text above",
    ),
    (
        "string scalar",
        "found a map or a list where a key is expected: quote the text between the braces",
    ),
    (
        "unknown anchor",
        "unknown anchor: it is not defined earlier in the document; write out the value",
    ),
    ("merge value must be", "`<<` requires a map or a list of maps: refer to an anchor of a map"),
    ("unsupported tag", "unsupported tag: remove the tag from the value"),
];

/// The error in a text that is not YAML.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    /// The line, from 1; 0 when the error belongs to no line.
    pub line: u32,
    /// The error, and how to fix it.
    pub message: String,
    /// Whether the error is a key that a map has more than once.
    pub is_duplicate_key: bool,
}

/// The error in a text, and its position.
pub(super) fn fault(text: &str, error: &Error) -> Fault {
    let number = error.location().map_or(0, |at| u32::try_from(at.line()).unwrap_or(u32::MAX));
    let line = |number: u32| text.lines().nth(usize::try_from(number.checked_sub(1)?).ok()?);
    // The parser may report an error only on the next line.
    for number in [number, number.saturating_sub(1)] {
        if let Some(message) = line(number).and_then(odd_space) {
            return Fault { line: number, message, is_duplicate_key: false };
        }
    }
    if line(number).is_some_and(|line| line.contains("{{")) {
        let message = format!(
            "`{{{{` starts a template expression, but templates are not rendered: commit the rendered output, \
             list the template in {IGNORE_FILE}, or quote the value"
        );
        return Fault { line: number, message, is_duplicate_key: false };
    }
    let is_duplicate_key =
        matches!(error.without_snippet(), Error::DuplicateMappingKey { key: Some(_), .. });
    Fault { line: number, message: explain_error(error), is_duplicate_key }
}

fn explain_error(error: &Error) -> String {
    if let Error::DuplicateMappingKey { key: Some(key), .. } = error.without_snippet() {
        return format!("the key {key:?} is duplicated: remove one");
    }
    let words = error.without_snippet().to_string();
    // `line` has the position already; the parser repeats it at the end of its message.
    let words = words.split(" at line ").next().unwrap_or_default();
    // This part of the message is advice for programmers.
    let words = words.split(", set ").next().unwrap_or_default();
    let words = words.lines().next().unwrap_or_default().trim_start_matches("error: ");
    match MEANINGS.iter().find(|(part, _)| words.contains(part)) {
        Some((_, explain_error)) => (*explain_error).to_owned(),
        None if words.contains("budget") || words.contains("limit") => {
            format!("the file is too large or too deeply nested ({words}): split it")
        }
        None => format!(
            "invalid YAML ({words}): check the indentation, quotes and colons on this line and the line above"
        ),
    }
}
