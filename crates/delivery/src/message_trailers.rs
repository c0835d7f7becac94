//! Finds the trailers anywhere in a commit message, so that none is ignored.
//!
//! Git sees trailers only in a last paragraph that has little else. A squash merge or a second `-m`
//! moves them out of it. Text elsewhere may be quoted from anyone, so there a trailer can only add
//! caution.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use canary::settings::Plan;
use controller_core::Timing;
use kinds::{GitSourceSpec, OnFailure};
use model::Key;
use render::suggest::distance;

use crate::{
    canaries::{self, SKIP},
    deadline,
    failure::{self, ON_FAILURE_TRAILER, RETRY_TRAILER},
    freeze, purpose,
};

/// The trailers of a commit message, as names and values.
pub type Trailers = Vec<(String, String)>;

/// The trailer that limits the trailers of an approval to one source.
pub const SOURCE_TRAILER: &str = "Mainstay-Source";

/// The trailers with which users control how a commit is applied.
pub(crate) const SETTINGS: [&str; 7] = [
    canaries::TRAILER,
    render::TRAILER,
    render::NAMING_TRAILER,
    freeze::OVERRIDE_TRAILER,
    RETRY_TRAILER,
    ON_FAILURE_TRAILER,
    deadline::TRAILER,
];

/// The steps in place of those that cannot be read: a person decides.
const SAFEST_STEPS: &str = "0%:manual";

/// A longer text before a colon is not the name of a trailer.
const NAME_BYTES_MAX: usize = 20;

/// Maximum length of a value in a problem or a warning.
const QUOTED_CHARS_MAX: usize = 300;

/// Maximum number of mistakes, and of warnings, that are reported for one message.
const REPORTS_MAX: usize = 10;

/// A trailer that is misspelled or has an invalid value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TrailerMistake {
    /// The trailer that was meant.
    pub(crate) trailer: &'static str,
    pub(crate) message: String,
}

/// What one commit message says.
#[derive(Clone, Debug, Default)]
pub(crate) struct MessageTrailers {
    /// The valid settings that count, and the cautious reading of the mistakes.
    pub(crate) settings: Trailers,
    /// The source that they are for, if not for all.
    pub(crate) source: Option<String>,
    pub(crate) mistakes: Vec<TrailerMistake>,
    pub(crate) warnings: Vec<String>,
    /// Whether the canary steps are not from a correct trailer of the last paragraph.
    pub(crate) has_misplaced_steps: bool,
}

/// A line with the form `name: value`.
#[derive(Clone, Copy)]
struct TrailerLine<'a> {
    name: &'a str,
    value: &'a str,
    /// Whether it starts a line of the last paragraph, or Git takes it for a trailer.
    is_in_place: bool,
}

impl MessageTrailers {
    /// `of_git` are the trailers by Git's rule.
    pub(crate) fn read(message: &str, of_git: &[(String, String)], source: &GitSourceSpec) -> Self {
        let mut lines = Vec::from_iter(of_git.iter().map(|(name, value)| TrailerLine {
            name,
            value: value.trim(),
            is_in_place: true,
        }));
        // The message of an automatic rollback quotes events and the output of containers.
        if purpose::trailer(of_git, purpose::REVERT_TRAILER).is_none() {
            let known = BTreeSet::from_iter(lines.iter().map(|line| line.name));
            lines.extend(
                lines_of(message).filter(|line| !(line.is_in_place && known.contains(line.name))),
            );
        }
        lines.sort_by_key(|line| !line.is_in_place);
        let mut seen = BTreeSet::new();
        let mut found = Self::default();
        for line in lines
            .into_iter()
            .filter(|line| seen.insert((line.name, line.value)) || line.is_in_place)
        {
            if let Some(trailer) = line.meaning() {
                found.add(trailer, line, source);
            }
        }
        found.mistakes.truncate(REPORTS_MAX);
        found.warnings.truncate(REPORTS_MAX);
        found
    }

    /// Whether all trailers are correct and in their place.
    pub(crate) fn is_regular(&self) -> bool {
        self.mistakes.is_empty() && self.warnings.is_empty() && !self.has_misplaced_steps
    }

    fn add(&mut self, trailer: &'static str, line: TrailerLine<'_>, source: &GitSourceSpec) {
        let TrailerLine { name, value, is_in_place } = line;
        let mistake = match check_value(trailer, value) {
            _ if !name.eq_ignore_ascii_case(trailer) => {
                Some(format!("unknown trailer {name:?} (did you mean {trailer}?)"))
            }
            _ if trailer == SOURCE_TRAILER && !is_in_place => {
                Some(format!("{trailer} must be in the last paragraph"))
            }
            result => result.err(),
        };
        if let Some(message) = mistake {
            self.mistakes
                .push(TrailerMistake { trailer, message: format!("{message:.QUOTED_CHARS_MAX$}") });
            self.add_caution(trailer, value, source);
        } else if trailer == SOURCE_TRAILER {
            self.source = Some(value.to_owned());
        } else if is_in_place {
            self.settings.push((trailer.to_owned(), value.to_owned()));
        } else if !self.add_caution(trailer, value, source) {
            let quoted = format!("{trailer}: {value:.QUOTED_CHARS_MAX$}");
            self.warnings.push(format!("{quoted:?} has no effect: outside the last paragraph, a trailer can only add caution"));
        }
    }

    /// Takes a setting if it is at least as cautious as what applies without it; returns that.
    fn add_caution(
        &mut self,
        trailer: &'static str,
        mut value: &str,
        source: &GitSourceSpec,
    ) -> bool {
        let alone = [(trailer.to_owned(), value.to_owned())];
        let is_cautious = match trailer {
            canaries::TRAILER if value != SKIP => {
                let risk = |steps: &str| steps.parse::<Plan>().ok().map(|plan| plan.risk());
                value = if risk(value).is_some() { value } else { SAFEST_STEPS };
                let before = purpose::trailer(&self.settings, trailer);
                if before == Some(SKIP) {
                    self.warnings.push(format!(
                        "\"{trailer}: {SKIP}\" has no effect, because the message also has steps"
                    ));
                }
                before.and_then(risk).is_none_or(|before| risk(value) <= Some(before))
            }
            deadline::TRAILER => {
                let usual =
                    source.deadline_seconds.unwrap_or(Timing::default().commit_deadline_seconds);
                let before =
                    deadline::of_trailers(&self.settings).unwrap_or_default().unwrap_or(usual);
                deadline::of_trailers(&alone).is_ok_and(|own| own >= Some(before))
            }
            ON_FAILURE_TRAILER => {
                let caution = |policy| {
                    [OnFailure::Hold, OnFailure::Ignore].iter().position(|one| Some(*one) == policy)
                };
                let before =
                    failure::on_failure(&self.settings).unwrap_or_default().or(source.on_failure);
                failure::on_failure(&alone).is_ok_and(|own| caution(own) >= caution(before))
            }
            _ => false,
        };
        if is_cautious {
            self.has_misplaced_steps |= trailer == canaries::TRAILER;
            self.settings.retain(|(name, _)| name != trailer);
            self.settings.push((trailer.to_owned(), value.to_owned()));
        }
        is_cautious
    }
}

impl TrailerLine<'_> {
    /// The trailer that the line is, or is a misspelling of. Prose such as "Retry failed: timeout"
    /// is told from one by its value.
    fn meaning(&self) -> Option<&'static str> {
        let mut all = SETTINGS.into_iter().chain([SOURCE_TRAILER]);
        if let Some(trailer) = all.clone().find(|one| one.eq_ignore_ascii_case(self.name)) {
            let is_prose = trailer == render::NAMING_TRAILER
                && !self.is_in_place
                && Key::parse(self.value).is_err();
            return (!is_prose).then_some(trailer);
        }
        let letters = |name: &str| name.to_ascii_lowercase().replace(['-', '_', ' '], "");
        let own = (self.name.len() <= NAME_BYTES_MAX).then(|| letters(self.name))?;
        if own.contains("canary") && !self.name.contains(' ') && self.value.parse::<Plan>().is_ok()
        {
            return Some(canaries::TRAILER);
        }
        let is_near = |name: String| {
            own.len().abs_diff(name.len()) <= 2 && distance(&own, &name) <= name.len() / 6
        };
        let trailer = all.find(|one| *one != render::NAMING_TRAILER && is_near(letters(one)))?;
        let has_its_value = match trailer {
            render::TRAILER | RETRY_TRAILER => self.value.eq_ignore_ascii_case("yes"),
            freeze::OVERRIDE_TRAILER | SOURCE_TRAILER => !self.name.contains(' '),
            _ => check_value(trailer, self.value).is_ok(),
        };
        (has_its_value || self.is_in_place && !self.name.contains(' ')).then_some(trailer)
    }
}

/// An approval with a wrong value approves nothing, and the rejection that follows says so.
fn check_value(trailer: &str, value: &str) -> Result<(), String> {
    let alone = [(trailer.to_owned(), value.to_owned())];
    match trailer {
        canaries::TRAILER if value != SKIP => {
            value.parse::<Plan>().map(drop).map_err(|why| format!("{trailer}: {why}"))
        }
        deadline::TRAILER => {
            deadline::of_trailers(&alone).map(drop).map_err(|problem| problem.message)
        }
        ON_FAILURE_TRAILER => {
            failure::on_failure(&alone).map(drop).map_err(|problem| problem.message)
        }
        _ => Ok(()),
    }
}

/// Also finds the lines that a squash merge has indented or turned into items of a list.
fn lines_of(message: &str) -> impl Iterator<Item = TrailerLine<'_>> {
    let lines = message.trim().lines().enumerate();
    let last_break = lines.clone().filter(|(_, line)| line.trim().is_empty()).last();
    lines.filter_map(move |(number, line)| {
        let text = line.trim_start_matches([' ', '\t', '*', '-', '>', '`']);
        let starts_line = text.len() == line.len();
        let (name, value, has_colon) = split_line(text.trim_end_matches([' ', '`']))?;
        let is_in_place = starts_line && has_colon && last_break.is_some_and(|(at, _)| number > at);
        Some(TrailerLine { name: name.trim(), value: value.trim(), is_in_place })
    })
}

/// The name, the value, and whether a colon separates them. Without one, only steps are recognized.
fn split_line(text: &str) -> Option<(&str, &str, bool)> {
    let steps = text.split_once([' ', '=']).filter(|(name, value)| {
        name.eq_ignore_ascii_case(canaries::TRAILER) && value.parse::<Plan>().is_ok()
    });
    let (name, value) = steps.or_else(|| text.split_once(':'))?;
    Some((name, value, steps.is_none()))
}
