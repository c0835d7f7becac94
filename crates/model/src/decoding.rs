//! Turns the messages of decoders into messages for the author of a file.
//!
//! The messages of serde and of the YAML parsers are written for programmers. Each one that a user
//! sees is reworded here.

/// Rewords a decoder's message for the author of the text. A position in the message (`at line 3
/// column 5`) is moved to its beginning.
pub fn explain(message: &str) -> String {
    let message = message.lines().next().unwrap_or_default().trim();
    let (words, line) = match message.rsplit_once(" at line ") {
        Some((words, line)) => (words, line.split(' ').next().unwrap_or_default()),
        None => (message, ""),
    };
    // serde_yaml names the field first: `timing.eventTtlSeconds: invalid type: …`.
    let begins = ["invalid type: ", "invalid value: ", "invalid length ", "unknown ", "missing "];
    let at = begins.iter().filter_map(|begin| words.find(begin)).min().unwrap_or(0);
    let (field, words) = words.split_at(at);
    let text = reworded(words).or_else(|| address(words)).unwrap_or_else(|| {
        format!("parse error ({words}); check the indentation, quotes and colons")
    });
    match line {
        "" => format!("{field}{text}"),
        line => format!("line {line}: {field}{text}"),
    }
}

/// Rewords the standard library's messages about addresses, which follow the name of a field.
fn address(words: &str) -> Option<String> {
    let reword =
        |end: &str, form: &str| Some(format!("{}expected {form}", words.strip_suffix(end)?));
    reword("invalid socket address syntax", "an IP address and a port, such as 10.0.0.1:6443")
        .or_else(|| reword("invalid IP address syntax", "an IP address, such as 10.0.0.1"))
}

/// Rewords one of serde's own messages, which have no position; `None` for other text.
pub fn reworded(words: &str) -> Option<String> {
    if words.contains("more than one document") {
        return Some(
            "multiple YAML documents are not allowed; keep one, with no `---` after it".into(),
        );
    }
    if let Some(rest) = words.strip_prefix("missing field ") {
        return Some(format!("{rest} is required"));
    }
    for sort in ["field", "variant"] {
        let prefix = format!("unknown {sort} ");
        let Some(rest) = words.strip_prefix(prefix.as_str()) else { continue };
        let (name, known) = rest.split_once(", ").unwrap_or((rest, ""));
        let known = known.trim_start_matches("expected one of ").trim_start_matches("expected ");
        return Some(match known {
            "" | "there are no fields" => format!("{name} is not allowed here; remove it"),
            known => format!("{name} is not allowed here; expected one of {known}"),
        });
    }
    let wrong = words.strip_prefix("invalid type: ").or(words.strip_prefix("invalid value: "))?;
    let (found, wanted) = wrong.rsplit_once(", expected ")?;
    let is_plain = ["integer", "boolean", "floating point"].iter().any(|s| found.starts_with(s));
    if is_plain && wanted.ends_with("string") {
        return Some(format!("expected a string, found {found}: put it in quotes"));
    }
    let wanted = plain_type(wanted);
    let quoted = found.strip_prefix("string \"").and_then(|rest| rest.strip_suffix('"'));
    let fits_unquoted = quoted.is_some_and(|text| match wanted {
        "true or false" => text.parse::<bool>().is_ok(),
        wanted => wanted.contains("number") && text.parse::<i64>().is_ok(),
    });
    let remedy = if fits_unquoted { ": remove the quotes" } else { "" };
    Some(format!("expected {wanted}, found {found}{remedy}"))
}

/// Describes a Rust type in YAML terms.
fn plain_type(wanted: &str) -> &str {
    match wanted {
        "u8" => "a whole number from 0 to 255",
        "u16" => "a whole number from 0 to 65535",
        "u32" => "a whole number from 0 to 4294967295",
        "u64" | "usize" => "a non-negative whole number",
        "i32" => "a whole number from -2147483648 to 2147483647",
        "i64" => "a whole number",
        "f32" | "f64" => "a number",
        "a boolean" => "true or false",
        _ if wanted.starts_with("struct ") => "fields in the form `name: value`",
        _ => wanted,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decoding_errors_are_rewritten_with_a_suggested_fix() {
        for (message, expected) in [
            (
                "deserializing from YAML containing more than one document is not supported",
                "multiple YAML documents are not allowed; keep one, with no `---` after it",
            ),
            ("missing field `url`", "`url` is required"),
            (
                "source: unknown field `urll`, expected one of `url`, `path` at line 3 column 5",
                "line 3: source: `urll` is not allowed here; expected one of `url`, `path`",
            ),
            (
                "invalid type: integer `3`, expected a string",
                "expected a string, found integer `3`: put it in quotes",
            ),
            (
                "names: invalid type: string \"a\", expected a sequence at line 1 column 8",
                "line 1: names: expected a sequence, found string \"a\"",
            ),
            (
                "count: invalid type: string \"0\", expected i64",
                "count: expected a whole number, found string \"0\": remove the quotes",
            ),
            (
                "did not find expected ',' or '}' at line 2 column 1, while parsing",
                "line 2: parse error (did not find expected ',' or '}'); check the indentation, quotes and colons",
            ),
        ] {
            assert_eq!(explain(message), expected);
        }
    }
}
