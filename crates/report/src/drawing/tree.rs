//! The tree of the applied commit, from its files and their objects down to the pods.

use std::collections::BTreeMap;

use super::{
    canvas::{Canvas, Font, Point, Size, Tone},
    tone_of, tone_of_commit,
};
use crate::{
    cluster::short,
    history::state_word,
    tree::{TreeNode, TreeReport},
};

const MARGIN: usize = 24;
const CARD: Size = Size { width: 220, height: 44 };
/// From the left edge of a column to that of the next.
const COLUMN_STEP: usize = CARD.width + 44;
/// From the top of a card to that of the one below.
const ROW_STEP: usize = CARD.height + 10;

/// Maximum leaf objects; a longer drawing is not readable.
const ENDS_MAX: usize = 300;

/// One card, with its children in the next column.
struct Card {
    name: String,
    more: String,
    tone: Tone,
    next: Vec<Card>,
}

/// The drawing as a file.
pub fn tree_svg(report: &TreeReport) -> String {
    let (Some(commit), Some(state)) = (&report.commit, report.state) else {
        let text = "No commit has been applied yet";
        let mut canvas = Canvas::default();
        canvas.text(Point { x: MARGIN, y: 36 }, 400, &[(Font::Plain, text)]);
        return canvas.svg(Size { width: 448, height: 60 }, text);
    };
    let mut files = BTreeMap::<&str, Vec<Card>>::new();
    for object in &report.objects {
        let place = object.location.as_deref().unwrap_or_default();
        let file = place.rsplit_once(':').map_or(place, |(file, _)| file);
        files.entry(file).or_default().push(card_of(object));
    }
    let file = |(path, next): (&str, Vec<Card>)| {
        let (folder, name) = path.rsplit_once('/').unwrap_or(("", path));
        let tone = next.iter().map(|card| card.tone).min().unwrap_or(Tone::Quiet);
        Card { name: name.to_owned(), more: folder.to_owned(), tone, next }
    };
    let (id, word) = (short(commit), state_word(state));
    let mut root = Card {
        name: report.subject.clone(),
        more: format!("{id} · {word}"),
        tone: tone_of_commit(state),
        next: files.into_iter().map(file).collect(),
    };
    let mut left = ENDS_MAX;
    let cut = prune(&mut root, &mut left);
    let mut canvas = Canvas::default();
    let mut extent = Extent { ends: 0, columns: 0 };
    draw(&root, 0, &mut extent, &mut canvas);
    let mut height = 2 * MARGIN + extent.ends * ROW_STEP - (ROW_STEP - CARD.height);
    if cut > 0 {
        let text = format!("and {cut} more; see `mainstay tree`");
        canvas.text(Point { x: MARGIN, y: height }, 400, &[(Font::Small, &text)]);
        height += MARGIN;
    }
    let width = 2 * MARGIN + extent.columns * COLUMN_STEP - (COLUMN_STEP - CARD.width);
    canvas.svg(Size { width, height }, &format!("{word}: {id} {}", report.subject))
}

fn card_of(node: &TreeNode) -> Card {
    let (kind, name) = node.object.split_once(' ').unwrap_or(("", &node.object));
    // `1/1 Running`: the text after the reason is a sentence.
    let mut words = node.says.split(' ');
    let (ratio, reason) = (words.next().unwrap_or_default(), words.next().unwrap_or_default());
    Card {
        name: name.to_owned(),
        more: format!("{kind} · {ratio} {reason}"),
        tone: tone_of(node.settled, reason),
        next: node.children.iter().map(card_of).collect(),
    }
}

/// Drops the leaves beyond the limit, and returns how many were dropped.
fn prune(card: &mut Card, left: &mut usize) -> usize {
    if card.next.is_empty() {
        *left = left.saturating_sub(1);
        return 0;
    }
    let mut cut = 0;
    card.next.retain_mut(|next| {
        if *left == 0 {
            cut += ends(next);
            return false;
        }
        cut += prune(next, left);
        true
    });
    cut
}

fn ends(card: &Card) -> usize {
    card.next.iter().map(ends).sum::<usize>().max(1)
}

/// The extent of the drawing.
struct Extent {
    ends: usize,
    columns: usize,
}

/// Draws a card centered on its children, and returns its vertical center.
fn draw(card: &Card, column: usize, extent: &mut Extent, canvas: &mut Canvas) -> usize {
    extent.columns = extent.columns.max(column + 1);
    let x = MARGIN + column * COLUMN_STEP;
    let next: Vec<usize> =
        card.next.iter().map(|next| draw(next, column + 1, extent, canvas)).collect();
    let middle = match (next.first(), next.last()) {
        (Some(first), Some(last)) => usize::midpoint(*first, *last),
        _ => {
            extent.ends += 1;
            MARGIN + (extent.ends - 1) * ROW_STEP + CARD.height / 2
        }
    };
    let (right, turn) = (x + CARD.width, x + CARD.width + (COLUMN_STEP - CARD.width) / 2);
    for y in next {
        canvas.line(&[
            Point { x: right, y: middle },
            Point { x: turn, y: middle },
            Point { x: turn, y },
            Point { x: x + COLUMN_STEP, y },
        ]);
    }
    let (x, y) = (x, middle - CARD.height / 2);
    canvas.card(Point { x, y }, CARD, card.tone);
    canvas.text(Point { x: x + 18, y: y + 19 }, CARD.width - 26, &[(Font::Strong, &card.name)]);
    canvas.text(Point { x: x + 18, y: y + 35 }, CARD.width - 26, &[(Font::Small, &card.more)]);
    middle
}
