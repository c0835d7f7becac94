//! The screen state and its key handling: pure.

use crossterm::event::{KeyCode, KeyEvent, KeyModifiers};

use super::lines::{Line, List, Subject};
use crate::report::ClusterStatus;

/// Lines that PageUp and PageDown move.
const PAGE_LINES: usize = 10;

/// Maximum log lines kept.
const LOG_LINES_MAX: usize = 5000;

/// The state of the screen.
#[derive(Debug, Default)]
pub(super) struct Screen {
    pub(super) status: ClusterStatus,
    pub(super) list: List,
    /// The lines of the list, as the cluster sent them.
    pub(super) lines: Vec<Line>,
    /// The number of the selected line among the visible ones.
    pub(super) selected: usize,
    /// The text that visible lines contain.
    pub(super) filter: String,
    /// Whether keys go into the filter.
    pub(super) typing: bool,
    /// The sort column, and whether the order is descending.
    pub(super) sort: Option<(usize, bool)>,
    /// The text shown on top of the list.
    pub(super) text: Option<Text>,
    /// Why the cluster is not responding.
    pub(super) trouble: Option<String>,
}

/// Details for one line of a list: its log, or an explanation of its state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Text {
    pub(super) title: String,
    pub(super) lines: Vec<String>,
    /// How many lines are below the visible ones; a log scrolled to the end follows new lines.
    pub(super) below: usize,
}

/// The side effect of a key press, besides changing the screen.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Effect {
    Nothing,
    /// Request the lines of another list.
    Load,
    /// Request an explanation of an object's state.
    Why {
        object: String,
        namespace: String,
    },
    /// Follow the log of an object.
    Log {
        object: String,
        namespace: String,
    },
    /// Stop the task that fills the text.
    Close,
    End,
}

impl Screen {
    /// The lines that the filter lets through, sorted.
    pub(super) fn visible(&self) -> Vec<&Line> {
        let wanted = self.filter.to_lowercase();
        let fits = |line: &&Line| {
            wanted.is_empty() || line.cells.iter().any(|cell| cell.to_lowercase().contains(&wanted))
        };
        let mut lines: Vec<&Line> = self.lines.iter().filter(fits).collect();
        if let Some((column, last_first)) = self.sort {
            lines.sort_by_cached_key(|line| sort_key(line.cells.get(column)));
            if last_first {
                lines.reverse();
            }
        }
        lines
    }

    /// Replaces the lines, keeping the same subject selected.
    pub(super) fn update(&mut self, status: ClusterStatus, list: List, lines: Vec<Line>) {
        (self.status, self.trouble) = (status, None);
        if list != self.list {
            // A response from before the user switched lists.
            return;
        }
        let before = self.visible().get(self.selected).map(|line| line.subject.clone());
        self.lines = lines;
        let visible = self.visible();
        let same = |line: &&Line| before.as_ref().is_some_and(|one| line.subject.is_same(one));
        let last = visible.len().saturating_sub(1);
        self.selected = visible.iter().position(same).unwrap_or(self.selected.min(last));
    }

    /// Adds lines to the text.
    pub(super) fn append(&mut self, lines: Vec<String>) {
        let Some(text) = &mut self.text else { return };
        if text.below > 0 {
            // Keep the scroll position when the user has scrolled up.
            text.below += lines.len();
        }
        text.lines.extend(lines);
        text.lines.drain(..text.lines.len().saturating_sub(LOG_LINES_MAX));
    }

    /// Handles a key press.
    pub(super) fn press(&mut self, key: KeyEvent) -> Effect {
        match key.code {
            KeyCode::Char('c') if key.modifiers.contains(KeyModifiers::CONTROL) => Effect::End,
            code if self.typing => self.type_filter(code),
            code if self.text.is_some() => self.read(code),
            code => self.choose(code),
        }
    }

    fn type_filter(&mut self, code: KeyCode) -> Effect {
        match code {
            KeyCode::Char(letter) => self.filter.push(letter),
            KeyCode::Backspace => drop(self.filter.pop()),
            KeyCode::Enter => self.typing = false,
            KeyCode::Esc => (self.typing, self.filter) = (false, String::new()),
            _ => {}
        }
        self.selected = 0;
        Effect::Nothing
    }

    fn read(&mut self, code: KeyCode) -> Effect {
        let Some(text) = &mut self.text else { return Effect::Nothing };
        let all = text.lines.len();
        text.below = match code {
            KeyCode::Up | KeyCode::Char('k') => text.below + 1,
            KeyCode::Down | KeyCode::Char('j') => text.below.saturating_sub(1),
            KeyCode::PageUp => text.below + PAGE_LINES,
            KeyCode::PageDown | KeyCode::Char(' ') => text.below.saturating_sub(PAGE_LINES),
            KeyCode::Home | KeyCode::Char('g') => all,
            KeyCode::End | KeyCode::Char('G') => 0,
            KeyCode::Esc | KeyCode::Char('q') | KeyCode::Enter => {
                self.text = None;
                return Effect::Close;
            }
            _ => text.below,
        }
        .min(all.saturating_sub(1));
        Effect::Nothing
    }

    fn choose(&mut self, code: KeyCode) -> Effect {
        let last = self.visible().len().saturating_sub(1);
        let number = List::ALL.iter().position(|list| *list == self.list).unwrap_or_default();
        match code {
            KeyCode::Up | KeyCode::Char('k') => self.selected = self.selected.saturating_sub(1),
            KeyCode::Down | KeyCode::Char('j') => self.selected = (self.selected + 1).min(last),
            KeyCode::PageUp => self.selected = self.selected.saturating_sub(PAGE_LINES),
            KeyCode::PageDown => self.selected = (self.selected + PAGE_LINES).min(last),
            KeyCode::Home | KeyCode::Char('g') => self.selected = 0,
            KeyCode::End | KeyCode::Char('G') => self.selected = last,
            KeyCode::Tab | KeyCode::Right => return self.show(number + 1),
            KeyCode::BackTab | KeyCode::Left => return self.show(number + List::ALL.len() - 1),
            KeyCode::Char(digit @ '1'..='4') => return self.show(digit as usize - '1' as usize),
            KeyCode::Char('/') => self.typing = true,
            KeyCode::Char('s') => self.sort = self.next_sort(),
            KeyCode::Enter | KeyCode::Char('w') => return self.explain(),
            KeyCode::Char('l') => return self.log(),
            KeyCode::Esc => self.filter.clear(),
            KeyCode::Char('q') => return Effect::End,
            _ => {}
        }
        Effect::Nothing
    }

    fn show(&mut self, number: usize) -> Effect {
        let list = List::ALL[number % List::ALL.len()];
        if list == self.list {
            return Effect::Nothing;
        }
        (self.list, self.selected, self.sort) = (list, 0, None);
        self.lines.clear();
        Effect::Load
    }

    /// Each column ascending, then descending, and finally the cluster's order.
    fn next_sort(&self) -> Option<(usize, bool)> {
        match self.sort {
            None => Some((0, false)),
            Some((column, false)) => Some((column, true)),
            Some((column, true)) => {
                (column + 1 < self.list.columns().len()).then_some((column + 1, false))
            }
        }
    }

    fn explain(&mut self) -> Effect {
        let subject = self.visible().get(self.selected).map(|line| line.subject.clone());
        match subject {
            Some(Subject::Object { name: object, namespace }) => {
                self.open(format!("why {object}"), Vec::new());
                Effect::Why { object, namespace }
            }
            Some(Subject::Commit { details, .. }) => {
                self.open("commit".to_owned(), details);
                Effect::Nothing
            }
            None => Effect::Nothing,
        }
    }

    fn log(&mut self) -> Effect {
        let subject = self.visible().get(self.selected).map(|line| line.subject.clone());
        match subject {
            Some(Subject::Object { name: object, namespace }) if self.list != List::Nodes => {
                self.open(format!("logs of {object}"), Vec::new());
                Effect::Log { object, namespace }
            }
            _ => Effect::Nothing,
        }
    }

    fn open(&mut self, title: String, lines: Vec<String>) {
        self.text = Some(Text { title, lines, below: 0 });
    }
}

/// The order of a cell: numbers by their value, before texts.
fn sort_key(cell: Option<&String>) -> (bool, u64, String) {
    let text = cell.map(|cell| cell.to_lowercase()).unwrap_or_default();
    let digits = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
    match text[..digits].parse() {
        Ok(number) => (false, number, text),
        Err(_) => (true, 0, text),
    }
}
