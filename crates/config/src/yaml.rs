//! Reads a configuration file and reports errors with their line and field.

use model::{explain, text};
use serde::de::DeserializeOwned;

/// Reads a configuration file in UTF-8 or UTF-16. An unknown field is an error with its line
/// number. A file that contains only comments sets no fields.
pub fn read_yaml<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    let text = text::decode(bytes).map_err(|e| at_line(e.line as usize, &e.to_string()))?;
    let text = if text.split(['\n', '\r']).any(is_content) { &*text } else { "{}" };
    serde_yaml::from_str(text).map_err(|error| mistake(text, &error))
}

fn is_content(line: &str) -> bool {
    !matches!(line.trim(), "" | "---") && !line.trim().starts_with('#')
}

fn mistake(text: &str, error: &serde_yaml::Error) -> String {
    let number = error.location().map_or(0, |at| at.line());
    let line = |number: usize| text.lines().nth(number.checked_sub(1)?).filter(|l| is_content(l));
    // The parser may report a mistake only on the next line.
    for number in [number, number.saturating_sub(1)] {
        if let Some(message) = line(number).and_then(text::odd_space) {
            return at_line(number, &message);
        }
    }
    if line(number).is_some_and(|line| line.trim_start_matches(' ').starts_with('\t')) {
        return at_line(number, "line is indented with a tab; YAML allows only spaces");
    }
    // The parser leaves out the position of the first character.
    let message = explain(&error.to_string());
    if message.starts_with("line ") { message } else { at_line(number, &message) }
}

/// A message with its line, which is 0 when it is not known.
fn at_line(number: usize, message: &str) -> String {
    if number == 0 { message.to_owned() } else { format!("line {number}: {message}") }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{AgentConfig, ServerConfig};

    #[test]
    fn yaml_errors_report_line_and_field_in_plain_language() {
        let agent = |text: &str| read_yaml::<AgentConfig>(text.as_bytes()).unwrap_err();
        let server = |bytes: &[u8]| read_yaml::<ServerConfig>(bytes).unwrap_err();
        for (message, start) in [
            (agent("node:\u{a0}worker-1\naddress: 10.0.0.1\n"), "line 1: character 6 on this line"),
            (agent("bridge: a\nnode:\u{a0}worker-1\naddress: 10.0.0.1\n"), "line 2: character 6"),
            (agent("node=worker-1\n"), "line 1: expected fields in the form `name: value`"),
            (agent("ingress:\n\tenabled: true\n"), "line 2: line is indented with a tab"),
            (
                agent("ingress:\n  enabled: \"true\"\n"),
                "line 2: ingress.enabled: expected true or false, found string \"true\": remove",
            ),
            (
                server(b"source:\n  intervalSeconds: \"20\"\n"),
                "line 2: source.intervalSeconds: expected a non-negative whole number",
            ),
            (
                server(b"network:\n  nodePrefix: 300\n"),
                "line 2: network.nodePrefix: expected a whole number from 0 to 255",
            ),
            (server(b"names: []\nlisten: 6443\n"), "line 2: listen: expected an IP address and"),
            (server(b"names: []\n# caf\xe9\n"), "line 2: invalid UTF-8"),
        ] {
            assert!(message.starts_with(start), "{message}");
        }
    }

    #[test]
    fn file_with_cr_line_ends_and_a_leading_comment_is_read() {
        let config: AgentConfig = read_yaml(b"# A worker\rnetwork:\r  encryption: true\r").unwrap();
        assert!(config.network.encryption);
    }
}
