//! Progress of a long-running subcommand: an animated line on a terminal, otherwise one line per
//! step.

use std::{io::IsTerminal as _, time::Duration};

use indicatif::{ProgressBar, ProgressStyle};

use crate::cli::output;

/// Interval between animation frames.
const TICK: Duration = Duration::from_millis(200);

/// The progress of one subcommand, on stderr. The line goes away when this is dropped.
pub(crate) struct Progress(ProgressBar);

impl Progress {
    /// Starts a step of unknown length.
    pub(crate) fn begin(text: &str) -> Self {
        Self::of(ProgressBar::new_spinner(), "{spinner} {elapsed} {msg}", text)
    }

    /// Starts copying `total` bytes; `None` if the size is unknown.
    pub(crate) fn copy(text: &str, total: Option<u64>) -> Self {
        match total {
            Some(total) => {
                let template = "{msg} {bar:30} {bytes}/{total_bytes} {bytes_per_sec} {eta}";
                Self::of(ProgressBar::new(total), template, text)
            }
            None => {
                let template = "{spinner} {msg} {bytes} {bytes_per_sec}";
                Self::of(ProgressBar::new_spinner(), template, text)
            }
        }
    }

    fn of(bar: ProgressBar, template: &str, text: &str) -> Self {
        let bar = match std::io::stderr().is_terminal() {
            true => bar,
            false => ProgressBar::hidden(),
        };
        if let Ok(style) = ProgressStyle::with_template(template) {
            bar.set_style(style);
        }
        bar.set_message(text.to_owned());
        if !bar.is_hidden() {
            bar.enable_steady_tick(TICK);
        }
        Self(bar)
    }

    /// Shows what the subcommand is currently waiting for.
    pub(crate) fn say(&self, text: &str) {
        let text = &*crate::model::text::printable(text);
        if self.0.message() == text {
            return;
        }
        if self.0.is_hidden() {
            output::say(text);
        }
        self.0.set_message(text.to_owned());
    }

    /// Whether the line is on a terminal.
    pub(crate) fn is_shown(&self) -> bool {
        !self.0.is_hidden()
    }

    /// Counts copied bytes.
    pub(crate) fn add(&self, bytes: usize) {
        self.counter()(bytes);
    }

    /// A handle for a task that counts the bytes.
    pub(crate) fn counter(&self) -> impl Fn(usize) + Send + 'static {
        let bar = self.0.clone();
        move |bytes| bar.inc(u64::try_from(bytes).unwrap_or(u64::MAX))
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.0.finish_and_clear();
    }
}
