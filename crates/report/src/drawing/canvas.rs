//! The shapes and text of a drawing, and their styles in light and dark mode.

use std::fmt::Write as _;

/// The colors follow the browser's color scheme. The background is painted too, so the drawing
/// stays readable when a Git host shows a dark page in a light-mode browser. Viewers without media
/// query support use the light colors.
const STYLE: &str = "\
text{font:13px -apple-system,'Segoe UI','Noto Sans',Helvetica,Arial,sans-serif;fill:#1f2328}\
.headline{font-size:20px;font-weight:600}.strong{font-weight:600}\
.small{font-size:11px;fill:#59636e}\
.code{font:12px ui-monospace,SFMono-Regular,Menlo,Consolas,monospace;fill:#59636e}\
.ground{fill:#fff;stroke:#d1d9e0}.line{fill:none;stroke:#d1d9e0}.track{fill:#e6eaef}\
.good{fill:#1a7f37}.busy{fill:#bf8700}.bad{fill:#cf222e}.quiet{fill:#818b98}\
@media(prefers-color-scheme:dark){text{fill:#f0f6fc}.small,.code{fill:#9198a1}\
.ground{fill:#0d1117;stroke:#3d444d}.line{stroke:#3d444d}.track{fill:#262c36}\
.good{fill:#3fb950}.busy{fill:#d29922}.bad{fill:#f85149}.quiet{fill:#656c76}}";

/// A text style.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Font {
    Headline,
    Strong,
    Plain,
    Small,
    Code,
}

impl Font {
    fn class(self) -> &'static str {
        match self {
            Self::Headline => "headline",
            Self::Strong => "strong",
            Self::Plain => "plain",
            Self::Small => "small",
            Self::Code => "code",
        }
    }

    fn pixels(self) -> usize {
        match self {
            Self::Headline => 20,
            Self::Strong | Self::Plain => 13,
            Self::Small => 11,
            Self::Code => 12,
        }
    }
}

/// The color of a shape, by meaning.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Tone {
    Bad,
    Busy,
    Good,
    Quiet,
}

impl Tone {
    pub(super) const ALL: [Self; 4] = [Self::Bad, Self::Busy, Self::Good, Self::Quiet];

    fn class(self) -> &'static str {
        match self {
            Self::Bad => "bad",
            Self::Busy => "busy",
            Self::Good => "good",
            Self::Quiet => "quiet",
        }
    }
}

/// A position on the canvas, in pixels from the upper left corner.
#[derive(Clone, Copy, Debug)]
pub(super) struct Point {
    pub(super) x: usize,
    pub(super) y: usize,
}

/// The size of a shape, in pixels.
#[derive(Clone, Copy, Debug)]
pub(super) struct Size {
    pub(super) width: usize,
    pub(super) height: usize,
}

/// A drawing under construction. User-supplied text is escaped here and nowhere else.
#[derive(Debug, Default)]
pub(super) struct Canvas {
    shapes: String,
}

impl Canvas {
    fn add(&mut self, shape: std::fmt::Arguments<'_>) {
        let written = writeln!(self.shapes, "{shape}");
        debug_assert!(written.is_ok(), "writing to a String does not fail");
    }

    /// Draws consecutive text spans on one line, truncated to the available width.
    pub(super) fn text(&mut self, Point { x, y }: Point, room: usize, parts: &[(Font, &str)]) {
        let mut left = room;
        let mut spans = String::new();
        for (font, text) in parts {
            let fitting = fit(text, *font, left);
            left = left.saturating_sub(width(&fitting, *font));
            if !fitting.is_empty() {
                let class = font.class();
                spans += &format!("<tspan class=\"{class}\">{}</tspan>", escaped(&fitting));
            }
        }
        self.add(format_args!("<text x=\"{x}\" y=\"{y}\" xml:space=\"preserve\">{spans}</text>"));
    }

    /// Draws right-aligned text that ends at a position.
    pub(super) fn text_before(
        &mut self,
        Point { x, y }: Point,
        room: usize,
        font: Font,
        text: &str,
    ) {
        let (class, text) = (font.class(), escaped(&fit(text, font, room)));
        self.add(format_args!(
            "<text x=\"{x}\" y=\"{y}\" class=\"{class}\" text-anchor=\"end\">{text}</text>"
        ));
    }

    pub(super) fn dot(&mut self, Point { x, y }: Point, radius: usize, tone: Tone) {
        let class = tone.class();
        self.add(format_args!("<circle cx=\"{x}\" cy=\"{y}\" r=\"{radius}\" class=\"{class}\"/>"));
    }

    /// Squares of one tone, as one shape: there may be a thousand of them.
    pub(super) fn squares(&mut self, corners: &[Point], side: usize, tone: Tone) {
        if corners.is_empty() {
            return;
        }
        let square = |Point { x, y }: &Point| format!("M{x} {y}h{side}v{side}h-{side}z");
        let path: String = corners.iter().map(square).collect();
        self.add(format_args!("<path d=\"{path}\" class=\"{}\"/>", tone.class()));
    }

    /// A bar that is filled as far as `part` of `whole`.
    pub(super) fn bar(&mut self, Point { x, y }: Point, length: usize, part: i64, whole: i64) {
        let class = if part > whole { "bad" } else { "good" };
        let pixels = i64::try_from(length).unwrap_or(i64::MAX);
        let filled = part.clamp(0, whole.max(0)).saturating_mul(pixels) / whole.max(1);
        for (length, class) in [(pixels, "track"), (filled, class)] {
            self.add(format_args!(
                "<rect x=\"{x}\" y=\"{y}\" width=\"{length}\" height=\"6\" rx=\"3\" \
                 class=\"{class}\"/>"
            ));
        }
    }

    /// A box with a mark of a tone at its left edge.
    pub(super) fn card(&mut self, Point { x, y }: Point, Size { width, height }: Size, tone: Tone) {
        self.ground(Point { x, y }, Size { width, height });
        let (mark, class) = (height - 12, tone.class());
        let (x, y) = (x + 6, y + 6);
        self.add(format_args!(
            "<rect x=\"{x}\" y=\"{y}\" width=\"4\" height=\"{mark}\" rx=\"2\" class=\"{class}\"/>"
        ));
    }

    fn ground(&mut self, Point { x, y }: Point, Size { width, height }: Size) {
        self.add(format_args!(
            "<rect x=\"{x}.5\" y=\"{y}.5\" width=\"{width}\" height=\"{height}\" rx=\"6\" \
             class=\"ground\"/>"
        ));
    }

    /// A line through these points.
    pub(super) fn line(&mut self, places: &[Point]) {
        let places: Vec<String> =
            places.iter().map(|Point { x, y }| format!("{x}.5 {y}.5")).collect();
        self.add(format_args!("<path d=\"M{}\" class=\"line\"/>", places.join("L")));
    }

    /// Returns the SVG file. Screen readers read the title instead.
    pub(super) fn svg(self, Size { width, height }: Size, title: &str) -> String {
        let mut ground = Self::default();
        ground.ground(Point { x: 0, y: 0 }, Size { width: width - 1, height: height - 1 });
        format!(
            "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"{width}\" height=\"{height}\" \
             viewBox=\"0 0 {width} {height}\" role=\"img\">\n<title>{}</title>\n\
             <style>{STYLE}</style>\n{}{}</svg>\n",
            escaped(title),
            ground.shapes,
            self.shapes
        )
    }
}

/// Escapes text for XML. Control characters, which XML does not allow, are dropped.
fn escaped(text: &str) -> String {
    let mut safe = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '&' => safe += "&amp;",
            '<' => safe += "&lt;",
            '>' => safe += "&gt;",
            '"' => safe += "&quot;",
            '\n' | '\t' => safe.push(' '),
            '\u{fffe}' | '\u{ffff}' => {}
            c if c.is_control() => {}
            c => safe.push(c),
        }
    }
    safe
}

/// The text, truncated with an ellipsis if it exceeds the available width.
fn fit(text: &str, font: Font, room: usize) -> String {
    let text = text.lines().next().unwrap_or_default();
    if width(text, font) <= room {
        return text.to_owned();
    }
    let mut taken = width("…", font);
    let fits = |c: &char| {
        taken += width(c.encode_utf8(&mut [0; 4]), font);
        taken <= room
    };
    let start: String = text.chars().take_while(fits).collect();
    if start.is_empty() { start } else { format!("{}…", start.trim_end()) }
}

/// The approximate width of text in pixels. Fonts vary between viewers, so the estimate assumes the
/// wider ones.
fn width(text: &str, font: Font) -> usize {
    let hundredths = |c: char| match c {
        _ if font == Font::Code && c < '\u{1100}' => 61,
        'i' | 'j' | 'l' | 't' | 'f' | 'r' | 'I' | ' ' | '.' | ',' | ':' | ';' | '\'' | '|'
        | '!' | '(' | ')' | '/' | '-' => 36,
        'm' | 'w' | 'M' | 'W' | '@' | '%' | '…' => 94,
        c if c.is_ascii_uppercase() => 72,
        c if c < '\u{1100}' => 60,
        _ => 105,
    };
    let sum: usize = text.chars().map(hundredths).sum();
    (sum * font.pixels()).div_ceil(100)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Anyone who can commit controls subjects, names and messages.
    #[test]
    fn svg_text_is_escaped_and_truncated_to_fit() {
        let mut canvas = Canvas::default();
        let name = "</text><script>alert(1)</script>\u{1b}&\"";
        canvas.text(Point { x: 1, y: 2 }, 1000, &[(Font::Plain, name)]);
        canvas.text_before(Point { x: 1, y: 2 }, 1000, Font::Small, name);
        let svg = canvas.svg(Size { width: 10, height: 10 }, name);
        let safe = "&lt;/text&gt;&lt;script&gt;alert(1)&lt;/script&gt;&amp;&quot;";
        assert_eq!(svg.matches(safe).count(), 3, "{svg}");
        assert!(!svg.contains("<script") && !svg.contains('\u{1b}'), "{svg}");
        for (text, room, fitting) in [
            ("web", 100, "web"),
            ("a name that is too long", 60, "a nam…"),
            ("漢字漢字漢字", 45, "漢字…"),
            ("two\nlines", 100, "two"),
            ("web", 5, ""),
        ] {
            assert_eq!(fit(text, Font::Plain, room), fitting);
        }
    }
}
