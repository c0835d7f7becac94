//! The events of a run, as human-readable lines.

use std::collections::BTreeSet;

use model::Timestamp;

use super::names::{Names, clock};

/// Longest line; further events of the same time begin a new line.
const LINE_MAX: usize = 96;

/// The verbs whose events share a line.
const SHARED: [&str; 12] = [
    "keep",
    "create",
    "bind",
    "ready",
    "unready",
    "stop",
    "gone",
    "evict",
    "succeeded",
    "scale",
    "node",
    "endpoints",
];

/// A story in progress.
#[derive(Clone, Debug)]
pub(super) struct Story {
    start: Timestamp,
    pub(super) names: Names,
    lines: Vec<Line>,
    hidden: BTreeSet<String>,
    /// Whether recording is off: the story of a random run is produced only if it fails.
    pub(super) is_muted: bool,
}

#[derive(Clone, Debug)]
struct Line {
    clock: String,
    keyword: String,
    text: String,
}

impl Story {
    pub(super) fn new(start: Timestamp) -> Self {
        Self {
            start,
            names: Names::new(start),
            lines: Vec::new(),
            hidden: BTreeSet::new(),
            is_muted: false,
        }
    }

    /// The time since the start: `t=1.5s`.
    pub(super) fn clock(&self, now: Timestamp) -> String {
        clock(now.0 - self.start.0)
    }

    /// Hides or shows the events with this verb.
    pub(super) fn hide(&mut self, keyword: &str, hidden: bool) {
        if hidden {
            self.hidden.insert(keyword.to_owned());
        } else {
            self.hidden.remove(keyword);
        }
    }

    /// Adds an event. Events with the same verb and time share a line.
    pub(super) fn tell(&mut self, now: Timestamp, keyword: &str, what: &str) {
        if self.is_muted || self.hidden.contains(keyword.trim_end_matches(':')) {
            return;
        }
        let (clock, text) = (self.clock(now), self.names.shorten(what));
        if let Some(last) = self.lines.last_mut()
            && (&last.clock, last.keyword.as_str()) == (&clock, keyword)
            && last.text.len() + text.len() < LINE_MAX
            && SHARED.contains(&keyword)
        {
            // Sorted, so that the order of events at the same time does not matter.
            let mut all: Vec<&str> = last.text.split(", ").chain([text.as_str()]).collect();
            all.sort_unstable();
            last.text = all.join(", ");
            return;
        }
        self.lines.push(Line { clock, keyword: keyword.to_owned(), text });
    }

    /// Adds text without a timestamp: the result of a query.
    pub(super) fn say(&mut self, text: &str) {
        if self.is_muted {
            return;
        }
        let text = self.names.shorten(text.trim_end());
        let kept: Vec<&str> = text.lines().filter(|l| !l.trim().is_empty()).collect();
        self.lines.push(Line {
            clock: String::new(),
            keyword: String::new(),
            text: kept.join("\n"),
        });
    }

    /// Returns and removes the lines since the last call.
    pub(super) fn take(&mut self) -> String {
        let mut text = String::new();
        for line in std::mem::take(&mut self.lines) {
            if line.clock.is_empty() {
                text += &format!("{}\n", line.text);
            } else {
                text += &format!("{:<8} {} {}\n", line.clock, line.keyword, line.text);
            }
        }
        text
    }
}
