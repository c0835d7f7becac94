//! A terminal screen and its changes. Pure.
//!
//! In: a process's terminal output. Out: rows of styled text, so that the web UI needs no emulator
//! of its own, and the replies to the process's terminal queries.

use std::{collections::BTreeMap, num::NonZeroU16};

use serde::{Serialize, Serializer};
use vt100::{Callbacks, Cell, Color, Parser};

/// Maximum number of scrolled-off lines per frame: a process can write faster than anyone reads,
/// and a line takes up to 32 bytes per column.
const SCROLLED_MAX: usize = 500;

/// One row: pieces of text, each in one style, without the blanks at the end of the row.
pub(super) type Row = Vec<Run>;

/// A piece of a row in one style: `["text"]`, or `["text", style]`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(untagged)]
pub(super) enum Run {
    Plain((String,)),
    Styled(String, Style),
}

/// The non-default attributes of a text.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct Style {
    #[serde(rename = "fg", skip_serializing_if = "Option::is_none")]
    foreground: Option<Colour>,
    #[serde(rename = "bg", skip_serializing_if = "Option::is_none")]
    background: Option<Colour>,
    #[serde(skip_serializing_if = "is_false")]
    bold: bool,
    #[serde(skip_serializing_if = "is_false")]
    italic: bool,
    #[serde(skip_serializing_if = "is_false")]
    underline: bool,
    #[serde(skip_serializing_if = "is_false")]
    inverse: bool,
}

/// A color: a terminal palette index, or `#rrggbb`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Colour {
    Index(u8),
    Rgb(u8, u8, u8),
}

fn is_false(value: &bool) -> bool {
    !value
}

impl Serialize for Colour {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Index(index) => serializer.serialize_u8(*index),
            Self::Rgb(r, g, b) => serializer.collect_str(&format_args!("#{r:02x}{g:02x}{b:02x}")),
        }
    }
}

impl Colour {
    fn of(color: Color) -> Option<Self> {
        match color {
            Color::Default => None,
            Color::Idx(index) => Some(Self::Index(index)),
            Color::Rgb(r, g, b) => Some(Self::Rgb(r, g, b)),
        }
    }
}

impl Style {
    fn of(cell: &Cell) -> Self {
        Self {
            foreground: Colour::of(cell.fgcolor()),
            background: Colour::of(cell.bgcolor()),
            bold: cell.bold(),
            italic: cell.italic(),
            underline: cell.underline(),
            inverse: cell.inverse(),
        }
    }
}

/// What changed on a screen.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct Frame {
    /// The rows that changed, by number.
    pub(super) rows: BTreeMap<usize, Row>,
    /// The column and the row of the cursor; `None` when the program hides it.
    pub(super) cursor: Option<(u16, u16)>,
}

/// The number of columns and rows of a terminal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Size {
    pub(super) columns: NonZeroU16,
    pub(super) rows: NonZeroU16,
}

impl Size {
    /// Maximum columns and rows: larger than any display, and at most 8 MiB of cells.
    const MAX: u16 = 512;

    /// A size within the bounds.
    pub(super) fn new(columns: u16, rows: u16) -> Self {
        let bounded = |n: u16| NonZeroU16::new(n.min(Self::MAX)).unwrap_or(NonZeroU16::MIN);
        Self { columns: bounded(columns), rows: bounded(rows) }
    }
}

/// The terminal of one program.
pub(super) struct Screen {
    parser: Parser<Replies>,
    /// The rows as last sent to the browser.
    shown: Vec<Row>,
    /// The cursor as last sent to the browser.
    cursor: Option<(u16, u16)>,
}

impl Screen {
    pub(super) fn new(size: Size) -> Self {
        let replies = Replies::default();
        let parser = Parser::new_with_callbacks(size.rows, size.columns, SCROLLED_MAX, replies);
        Self { parser, shown: Vec::new(), cursor: None }
    }

    /// Processes the program's output; returns the terminal's replies.
    pub(super) fn write(&mut self, output: &[u8]) -> Vec<u8> {
        self.parser.process(output);
        std::mem::take(&mut self.parser.callbacks_mut().0)
    }

    /// Changes the size. The next frame has all rows.
    pub(super) fn resize(&mut self, size: Size) {
        self.parser.screen_mut().set_size(size.rows, size.columns);
        self.shown.clear();
    }

    /// Encodes a key as the program expects it: editors request different codes for the arrow keys.
    pub(super) fn key(&self, text: &str) -> String {
        match text.strip_prefix("\x1b[") {
            Some(key @ ("A" | "B" | "C" | "D" | "F" | "H"))
                if self.parser.screen().application_cursor() =>
            {
                format!("\x1bO{key}")
            }
            _ => text.to_owned(),
        }
    }

    /// Encodes pasted text as the program expects it: a shell that enabled bracketed paste does not
    /// run the lines until the user confirms.
    pub(super) fn paste(&self, text: &str) -> String {
        match self.parser.screen().bracketed_paste() {
            // The pasted text must not be able to close the bracket.
            true => format!("\x1b[200~{}\x1b[201~", text.replace('\x1b', "")),
            false => text.to_owned(),
        }
    }

    /// The lines that scrolled off the top since the last call.
    pub(super) fn scrolled(&mut self) -> Vec<Row> {
        let screen = self.parser.screen_mut();
        let height = usize::from(screen.size().0.get());
        let (mut lines, mut left) = (Vec::new(), screen.scrollback_len());
        while left > 0 {
            // The screen shows the oldest of the lines that are left.
            screen.set_scrollback(left);
            let visible = left.min(height);
            lines.extend((0..visible).map(|at| row(screen, at)));
            left -= visible;
        }
        screen.clear_scrollback();
        lines
    }

    /// What changed since the last frame; `None` when nothing did.
    pub(super) fn frame(&mut self) -> Option<Frame> {
        let screen = self.parser.screen();
        let (row_at, column) = screen.cursor_position();
        let cursor = (!screen.hide_cursor()).then_some((column, row_at));
        let height = usize::from(screen.size().0.get());
        let rows: Vec<Row> = (0..height).map(|at| row(screen, at)).collect();
        let is_new = |(at, row): &(usize, &Row)| self.shown.get(*at) != Some(*row);
        let changed: BTreeMap<usize, Row> =
            rows.iter().enumerate().filter(is_new).map(|(at, row)| (at, row.clone())).collect();
        if changed.is_empty() && cursor == self.cursor {
            return None;
        }
        (self.shown, self.cursor) = (rows, cursor);
        Some(Frame { rows: changed, cursor })
    }
}

/// One row of the visible part of a screen.
fn row(screen: &vt100::Screen, at: usize) -> Row {
    let at = u16::try_from(at).unwrap_or(u16::MAX);
    let mut runs: Vec<(String, Style)> = Vec::new();
    let cells = (0..screen.size().1.get()).map_while(|column| screen.cell(at, column));
    for cell in cells.filter(|cell| !cell.is_wide_continuation()) {
        let text = if cell.has_contents() { cell.contents() } else { " " };
        let style = Style::of(cell);
        match runs.last_mut().filter(|(_, before)| *before == style) {
            Some((run, _)) => run.push_str(text),
            None => runs.push((text.to_owned(), style)),
        }
    }
    if let Some((text, _)) = runs.last_mut().filter(|(_, style)| *style == Style::default()) {
        text.truncate(text.trim_end_matches(' ').len());
    }
    let run = |(text, style)| match style == Style::default() {
        true => Run::Plain((text,)),
        false => Run::Styled(text, style),
    };
    runs.into_iter().filter(|(text, _)| !text.is_empty()).map(run).collect()
}

/// The terminal's replies to program queries. Some shells wait for seconds if there is no reply.
#[derive(Default)]
struct Replies(Vec<u8>);

impl Callbacks for Replies {
    fn unhandled_csi(
        &mut self,
        screen: &mut vt100::Screen,
        first: Option<u8>,
        _second: Option<u8>,
        parameters: &[&[u16]],
        code: char,
    ) {
        let parameter = parameters.first().and_then(|of| of.first()).copied().unwrap_or_default();
        let reply = match (first, parameter, code) {
            // Device status and cursor position reports.
            (None, 5, 'n') => "\x1b[0n".to_owned(),
            (None, 6, 'n') => {
                let (row, column) = screen.cursor_position();
                format!("\x1b[{};{}R", row + 1, column + 1)
            }
            // Device attributes: a VT100 with all options.
            (None, 0, 'c') => "\x1b[?1;2c".to_owned(),
            (Some(b'>'), 0, 'c') => "\x1b[>0;0;0c".to_owned(),
            _ => return,
        };
        self.0.extend(reply.into_bytes());
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn screen(output: &str) -> Screen {
        let mut screen = Screen::new(Size::new(10, 3));
        assert_eq!(screen.write(output.as_bytes()), b"");
        screen
    }

    fn frame(screen: &mut Screen) -> Value {
        serde_json::to_value(screen.frame()).unwrap()
    }

    #[test]
    fn frame_contains_only_changed_rows() {
        let mut screen = screen("$ ls\r\n\x1b[1;34mbin\x1b[0m  a b");
        let first = frame(&mut screen);
        let colours = json!({ "fg": 4, "bold": true });
        let rows = json!({ "0": [["$ ls"]], "1": [["bin", colours], ["  a b"]], "2": [] });
        assert_eq!(first, json!({ "rows": rows, "cursor": [8, 1] }));
        assert_eq!(frame(&mut screen), Value::Null, "nothing changed");
        screen.write(b"\x1b[?25l\x1b[3;1H\x1b[7;48;2;1;2;255m \x1b[m \xe4\xb8\xad");
        let style = json!({ "bg": "#0102ff", "inverse": true });
        let rows = json!({ "2": [[" ", style], [" \u{4e2d}"]] });
        assert_eq!(frame(&mut screen), json!({ "rows": rows, "cursor": null }));
    }

    #[test]
    fn scrollback_lines_are_sent_once_and_in_order() {
        let lines = |range: std::ops::Range<usize>| -> String {
            range.map(|n| format!("{n}\r\n")).collect()
        };
        let mut screen = screen(&lines(0..10));
        let plain = |n: usize| vec![Run::Plain((n.to_string(),))];
        assert_eq!(screen.scrolled(), (0..8).map(plain).collect::<Vec<_>>());
        assert_eq!(screen.frame().unwrap().rows[&0], plain(8));
        assert_eq!(screen.scrolled(), Vec::<Row>::new());
        screen.write(lines(10..12).as_bytes());
        assert_eq!(screen.scrolled(), [plain(8), plain(9)]);
        screen.write(lines(0..5000).as_bytes());
        assert_eq!(screen.scrolled().len(), SCROLLED_MAX);
    }

    #[test]
    fn resize_redraws_all_rows() {
        let mut screen = screen("one\r\ntwo");
        screen.frame();
        screen.resize(Size::new(0, 9000));
        let all = screen.frame().unwrap().rows;
        assert_eq!((all.len(), &all[&0]), (512, &vec![Run::Plain(("o".to_owned(),))]));
    }

    #[test]
    fn terminal_answers_queries_and_honors_cursor_key_and_paste_modes() {
        let mut screen = screen("ab");
        assert_eq!(screen.write(b"\x1b[6n\x1b[c"), b"\x1b[1;3R\x1b[?1;2c");
        assert_eq!((screen.key("\x1b[A"), screen.paste("x")), ("\x1b[A".into(), "x".into()));
        screen.write(b"\x1b[?1h\x1b[?2004h");
        assert_eq!((screen.key("\x1b[A"), screen.key("A")), ("\x1bOA".into(), "A".into()));
        assert_eq!(screen.paste("x\x1b[201~y"), "\x1b[200~x[201~y\x1b[201~");
    }
}
