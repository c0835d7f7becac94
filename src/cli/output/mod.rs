//! Data on stdout, messages on stderr.

pub(crate) mod annotations;
pub(crate) mod canary;
pub(crate) mod progress;
pub(crate) mod pulls;
pub(crate) mod text;

use std::io::{self, Write as _};

use serde::Serialize;

use super::Error;
use crate::model::text::printable;

/// The format in which data is printed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum Format {
    /// Human-readable text
    #[default]
    Text,
    /// JSON
    Json,
    /// YAML
    Yaml,
}

/// Prints a value in the given format; `text` produces the human-readable form.
pub(super) fn print<T: Serialize>(
    format: Format,
    value: &T,
    text: impl FnOnce(&T) -> String,
) -> Result<(), Error> {
    let written = match format {
        Format::Text => Ok(printable(&text(value))),
        Format::Json => serde_json::to_string_pretty(value)
            .map(|t| escaped(&t) + "\n")
            .map_err(|e| e.to_string()),
        Format::Yaml => serde_yaml::to_string(value).map_err(|e| e.to_string()),
    };
    write(written.map_err(|e| Error::ours(format!("cannot format the output: {e}")))?.as_bytes())
}

/// JSON with escapes for the control characters that JSON allows in strings.
fn escaped(json: &str) -> String {
    let mut safe = String::with_capacity(json.len());
    for c in json.chars() {
        match c {
            '\u{7f}'..='\u{9f}' => safe += &format!("\\u{:04x}", u32::from(c)),
            c => safe.push(c),
        }
    }
    safe
}

/// Writes to stdout. It is not an error when the reader closes the pipe early (`| head`).
pub(super) fn write(bytes: &[u8]) -> Result<(), Error> {
    let mut out = io::stdout().lock();
    match out.write_all(bytes).and_then(|()| out.flush()) {
        Err(e) if e.kind() != io::ErrorKind::BrokenPipe => {
            Err(Error::ours(format!("cannot write to stdout: {e}")))
        }
        _ => Ok(()),
    }
}

/// Prints a message on stderr.
pub(super) fn say(text: &str) {
    // A closed stderr is ignored, since the failure could not be reported.
    drop(writeln!(io::stderr(), "{}", printable(text)));
}
