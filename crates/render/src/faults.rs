//! Turns messages of the YAML parser into messages for the author of the file.

use model::text::odd_space;
use serde_saphyr::Error;

use super::IGNORE_FILE;

/// Messages of the parser, each with its meaning and a way to fix the file.
const MEANINGS: [(&str, &str); 10] = [
    ("tab", "a tab indents this line: YAML takes spaces only"),
    (
        "mapping values are not allowed",
        "there is a second `: ` in this value: put the text in quotes, or begin a new line",
    ),
    ("unclosed quote", "the quote that begins here has no end: close it"),
    (
        "unclosed bracket",
        "the bracket that begins here has no end: close it, or put the text in quotes",
    ),
    ("misplaced bracket", "this bracket closes nothing: take it out, or put the text in quotes"),
    (
        "simple key expected",
        "a key needs a `:` behind it: write `key: value`, or indent the line to the text above",
    ),
    (
        "string scalar",
        "a map or a list stands where a key belongs: put what stands between the braces in quotes",
    ),
    ("unknown anchor", "no anchor of this name stands above it in the document: write the value"),
    (
        "merge value must be",
        "`<<` takes a map or a list of maps: name an anchor that stands at one",
    ),
    ("unsupported tag", "this tag is not read: write the value without it"),
];

/// The mistake in a text that is not YAML.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    /// The line, from 1; 0 when the mistake belongs to no line.
    pub line: u32,
    /// The mistake, and how to fix it.
    pub message: String,
}

/// The part of the message for a key that a map has more than once.
const TWICE: &str = "stands here twice";

impl Fault {
    /// Whether the only mistake is a key that a map has more than once.
    pub(super) fn is_twice(&self) -> bool {
        self.message.contains(TWICE)
    }
}

/// The mistake in a text, and its position.
pub(super) fn fault(text: &str, error: &Error) -> Fault {
    let number = error.location().map_or(0, |at| u32::try_from(at.line()).unwrap_or(u32::MAX));
    let line = |number: u32| text.lines().nth(usize::try_from(number.checked_sub(1)?).ok()?);
    // The parser may report a mistake only on the next line.
    for number in [number, number.saturating_sub(1)] {
        if let Some(message) = line(number).and_then(odd_space) {
            return Fault { line: number, message };
        }
    }
    if line(number).is_some_and(|line| line.contains("{{")) {
        let message = format!(
            "`{{{{` begins a part of a template, and none is filled in here: commit what it \
             renders, name the template in {IGNORE_FILE}, or put the text in quotes"
        );
        return Fault { line: number, message };
    }
    Fault { line: number, message: meaning(error) }
}

fn meaning(error: &Error) -> String {
    if let Error::DuplicateMappingKey { key: Some(key), .. } = error.without_snippet() {
        return format!("the key {key:?} {TWICE}: remove one");
    }
    let words = error.without_snippet().to_string();
    // `line` has the position already; the parser repeats it at the end of its message.
    let words = words.split(" at line ").next().unwrap_or_default();
    // This part of the message is advice for programmers.
    let words = words.split(", set ").next().unwrap_or_default();
    let words = words.lines().next().unwrap_or_default().trim_start_matches("error: ");
    match MEANINGS.iter().find(|(part, _)| words.contains(part)) {
        Some((_, meaning)) => (*meaning).to_owned(),
        None if words.contains("budget") || words.contains("limit") => {
            format!("the file is larger or deeper than what is read ({words}): split it")
        }
        None => format!(
            "this YAML cannot be read ({words}): look at the indentation, quotes and \
             colons here and in the line above"
        ),
    }
}
