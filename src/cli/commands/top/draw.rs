//! Draws the screen: pure.

use ratatui::{
    buffer::Buffer,
    layout::{Constraint, Layout, Rect},
    style::{Color, Modifier, Style, Stylize},
    text::{Line as TextLine, Span},
    widgets::{Paragraph, Row, StatefulWidget, Table, TableState, Widget},
};

use super::{
    lines::{List, headline},
    screen::{Screen, Text},
};
use crate::cli::output::canary::describe;

/// Maximum width of a cell, except the last in its row.
const CELL_COLUMNS_MAX: usize = 40;

/// Draws all of the screen into `area`.
pub(super) fn draw(screen: &Screen, area: Rect, buffer: &mut Buffer) {
    let heights = [1, 1, 0, 1].map(|rows| match rows {
        0 => Constraint::Fill(1),
        rows => Constraint::Length(rows),
    });
    let [head, tabs, body, foot] = Layout::vertical(heights).areas(area);
    match &screen.trouble {
        Some(trouble) => TextLine::from(format!("no response: {trouble}")).red().bold(),
        None => TextLine::from(headline(&screen.status)).bold(),
    }
    .render(head, buffer);
    match &screen.text {
        Some(text) => {
            TextLine::from(text.title.as_str()).reversed().render(tabs, buffer);
            draw_text(text, body, buffer);
        }
        None => {
            lists(screen).render(tabs, buffer);
            let releases = String::from_iter(
                screen.status.canaries.iter().map(|one| format!("\n{}", describe(one))),
            );
            let rows =
                u16::try_from(releases.lines().count()).unwrap_or(u16::MAX).min(body.height / 2);
            let [list, below] =
                Layout::vertical([Constraint::Fill(1), Constraint::Length(rows)]).areas(body);
            draw_list(screen, list, buffer);
            Paragraph::new(releases).render(below, buffer);
        }
    }
    TextLine::from(keys(screen)).dim().render(foot, buffer);
}

/// The names of the lists, and the filter.
fn lists(screen: &Screen) -> TextLine<'_> {
    let name = |(at, list): (usize, &List)| {
        let style = if *list == screen.list { Modifier::REVERSED } else { Modifier::empty() };
        [Span::styled(format!(" {} {} ", at + 1, list.name()), style), Span::raw(" ")]
    };
    let mut line: TextLine<'_> = List::ALL.iter().enumerate().flat_map(name).collect();
    if screen.typing || !screen.filter.is_empty() {
        line.push_span(Span::raw(format!(" /{}", screen.filter)));
        line.push_span(Span::raw(if screen.typing { "_" } else { "" }));
    }
    line
}

fn keys(screen: &Screen) -> &'static str {
    match (&screen.text, screen.typing) {
        (Some(_), _) => "arrows scroll  G end  Esc back",
        (None, true) => "Enter apply filter  Esc clear filter",
        (None, false) => "Enter why  l log  / filter  s sort  Tab next list  q quit",
    }
}

fn draw_list(screen: &Screen, area: Rect, buffer: &mut Buffer) {
    let columns = screen.list.columns();
    let lines = screen.visible();
    let title = |(at, name): (usize, &&str)| match screen.sort {
        Some((column, false)) if column == at => format!("{name} \u{2191}"),
        Some((column, true)) if column == at => format!("{name} \u{2193}"),
        _ => (*name).to_owned(),
    };
    let titles: Vec<String> = columns.iter().enumerate().map(title).collect();
    let width = |column: usize| {
        let cells = lines.iter().filter_map(|line| line.cells.get(column));
        let widest = cells.chain(titles.get(column)).map(|cell| cell.chars().count()).max();
        let widest = widest.unwrap_or_default().min(CELL_COLUMNS_MAX);
        Constraint::Length(u16::try_from(widest).unwrap_or(u16::MAX))
    };
    let last = columns.len().saturating_sub(1);
    let widths = (0..last).map(width).chain([Constraint::Fill(1)]);
    let row = |line: &&super::lines::Line| {
        let style = if line.settled { Style::new() } else { Style::new().fg(Color::Yellow) };
        Row::new(line.cells.clone()).style(style)
    };
    let table = Table::new(lines.iter().map(row), widths)
        .header(Row::new(titles).dim())
        .column_spacing(2)
        .row_highlight_style(Modifier::REVERSED);
    let mut state = TableState::new().with_selected(screen.selected);
    StatefulWidget::render(table, area, buffer, &mut state);
}

fn draw_text(text: &Text, area: Rect, buffer: &mut Buffer) {
    let height = usize::from(area.height);
    let end = text.lines.len().saturating_sub(text.below).max(height.min(text.lines.len()));
    let first = end.saturating_sub(height);
    // A line wider than the terminal wraps to the next row.
    let rows = text.lines[first..end].iter().flat_map(|line| folded(line, area.width));
    let rows: Vec<TextLine<'_>> = rows.map(TextLine::from).collect();
    let hidden = rows.len().saturating_sub(height);
    Paragraph::new(rows[hidden..].to_vec()).render(area, buffer);
}

/// The parts of a line that fit into `width` columns each.
fn folded(line: &str, width: u16) -> Vec<String> {
    let letters: Vec<char> = line.chars().collect();
    match letters.is_empty() {
        true => vec![String::new()],
        false => letters.chunks(usize::from(width.max(1))).map(String::from_iter).collect(),
    }
}
