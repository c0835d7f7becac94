//! Scripts: commands, a line `----`, and the output of the commands.
//!
//! A blank line ends the output; lines that begin with `#` are comments. `name <<EOF` passes the
//! lines up to `EOF` to the command.

use super::{commands::Stage, defect::Defect, world::World};

/// The line between commands and their output.
const LINE: &str = "----";

/// Why a script ended before its last line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Stop {
    /// The number of the line, from 1.
    pub(super) line: usize,
    /// The invariant violation, or the command that cannot be run.
    pub(super) what: String,
    /// Whether an invariant was violated.
    pub(super) is_failure: bool,
    /// The script with the output of its commands up to here.
    pub(super) text: String,
}

/// Runs a script and returns it with the current output of its commands.
///
/// Returns an error with the line of a command that cannot be parsed, or with the invariant
/// violation.
pub fn run(text: &str) -> Result<String, String> {
    let stopped = |stop: Stop| format!("line {}: {}\n{}", stop.line, stop.what, stop.text);
    play(text, None).map_err(stopped)
}

/// Runs a script in a world with the defect that a test injects.
pub(super) fn play(text: &str, planted: Option<Defect>) -> Result<String, Stop> {
    let mut stage = Stage::new(World::new(1, planted));
    let mut out = String::new();
    let mut lines = text.lines().enumerate().peekable();
    while let Some((number, line)) = lines.next() {
        out += &format!("{line}\n");
        if line == LINE {
            out += &format!("{}\n", stage.story());
            while lines.next_if(|(_, line)| !line.trim().is_empty()).is_some() {}
            while lines.next_if(|(_, line)| line.trim().is_empty()).is_some() {}
            continue;
        }
        if line.trim().is_empty() || line.starts_with('#') {
            continue;
        }
        let (mut command, mut body) = (line, String::new());
        if let Some((before, end)) = line.split_once("<<") {
            command = before;
            let Some(below) = body_until(&mut lines, end.trim()) else {
                let what = format!("missing terminator {end}");
                return Err(Stop { line: number + 1, what, is_failure: false, text: out });
            };
            out += &format!("{below}{}\n", end.trim());
            body = below;
        }
        let refused = stage.perform(command, &body).err();
        let failure = stage.failure().map(str::to_owned);
        let is_failure = refused.is_none();
        if let Some(what) = refused.or(failure) {
            let text = if is_failure { out + &stage.story() } else { out };
            return Err(Stop { line: number + 1, what, is_failure, text });
        }
    }
    Ok(format!("{}\n", out.trim_end()))
}

/// The lines before the one with this text; `None` when there is no such line.
fn body_until<'a>(lines: &mut impl Iterator<Item = (usize, &'a str)>, end: &str) -> Option<String> {
    let mut body = String::new();
    loop {
        match lines.next()?.1 {
            line if line == end => return Some(body),
            line => body += &format!("{line}\n"),
        }
    }
}
