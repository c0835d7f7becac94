//! A YAML text as a tree of nodes, each with the positions of its first and last byte.

use granit_parser::{Event, Parser, ScalarStyle, Span, StrInput, StructureStyle};

/// One document of a text.
#[derive(Debug)]
pub(crate) struct Document {
    /// The beginning of the document: its `---`, or its first word.
    pub(crate) start: usize,
    pub(crate) root: Node,
}

/// One value and its position in the text.
#[derive(Debug)]
pub(crate) struct Node {
    /// The first byte; for a block scalar, its `|` or `>`.
    pub(crate) start: usize,
    /// The end of the value, without comments and empty lines after it.
    pub(crate) end: usize,
    /// The column of the first byte, or of the first key or item.
    pub(crate) column: usize,
    /// Whether the node has an anchor or a tag, so that its text is not its whole meaning.
    pub(crate) is_marked: bool,
    /// The text of a scalar, with escapes and line breaks decoded; empty for other nodes.
    pub(crate) text: String,
    pub(crate) kind: Kind,
}

/// The form of a value.
#[derive(Debug)]
pub(crate) enum Kind {
    Scalar(ScalarStyle),
    /// `*name`.
    Alias,
    Map {
        flow: bool,
        entries: Vec<Entry>,
    },
    List {
        flow: bool,
        items: Vec<Node>,
    },
}

/// One key of a map and its value.
#[derive(Debug)]
pub(crate) struct Entry {
    pub(crate) key: String,
    /// The first byte of the key.
    pub(crate) start: usize,
    /// The end of the key.
    pub(crate) key_end: usize,
    pub(crate) value: Node,
}

/// The documents of a valid text, without empty ones.
pub(crate) fn documents(text: &str) -> Option<Vec<Document>> {
    let events =
        Parser::new_from_str_with_options(text, granit_parser::options! { emit_comments: false });
    let mut reader = Reader { text, events, behind: 0 };
    let mut documents = Vec::new();
    while let Some((event, span)) = reader.next() {
        if matches!(event, Event::DocumentStart(..)) {
            let start = offset(span.start)?;
            reader.behind = offset(span.end)?;
            let root = reader.node()?;
            documents.push(Document { start, root });
        }
    }
    documents.retain(|document| !document.root.is_null(text));
    Some(documents)
}

impl Node {
    /// Whether the node is empty or `null`.
    pub(crate) fn is_null(&self, text: &str) -> bool {
        let written = &text[self.start..self.end];
        matches!(self.kind, Kind::Scalar(ScalarStyle::Plain))
            && ["", "~", "null", "Null", "NULL"].contains(&written)
    }

    /// Whether the node has its own braces or brackets.
    pub(crate) fn is_flow(&self) -> bool {
        matches!(self.kind, Kind::Map { flow: true, .. } | Kind::List { flow: true, .. })
    }
}

fn offset(marker: granit_parser::Marker) -> Option<usize> {
    marker.byte_offset()
}

struct Reader<'t> {
    text: &'t str,
    events: Parser<'t, StrInput<'t>>,
    /// The end of the last node that was read.
    behind: usize,
}

impl<'t> Reader<'t> {
    /// The next event that is not a comment.
    fn next(&mut self) -> Option<(Event<'t>, Span)> {
        loop {
            let (event, span) = self.events.next()?.ok()?;
            let counts = event.is_node()
                || matches!(
                    event,
                    Event::DocumentStart(..)
                        | Event::DocumentEnd
                        | Event::MappingEnd
                        | Event::SequenceEnd
                );
            if counts {
                return Some((event, span));
            }
        }
    }

    fn node(&mut self) -> Option<Node> {
        let (event, span) = self.next()?;
        self.node_of(event, span)
    }

    fn node_of(&mut self, event: Event<'t>, span: Span) -> Option<Node> {
        let (start, end) = (offset(span.start)?, offset(span.end)?);
        let is_marked = event.anchor_id().is_some() || event.tag().is_some();
        let column = span.start.col();
        let text = match &event {
            Event::Scalar(scalar, ..) => scalar.to_string(),
            _ => String::new(),
        };
        let leaf = |start, end, kind| Node { start, end, column, is_marked, text, kind };
        let node = match event {
            Event::Scalar(_, style @ (ScalarStyle::Literal | ScalarStyle::Folded), ..) => {
                let head = self.text.get(self.behind..start)?.find(['|', '>'])? + self.behind;
                let end = self.block_end(head, start, end);
                leaf(head, end, Kind::Scalar(style))
            }
            Event::Scalar(_, style, ..) => leaf(start, end, Kind::Scalar(style)),
            Event::Alias(_) => leaf(start, end, Kind::Alias),
            Event::MappingStart(style, ..) => {
                self.behind = end;
                self.map(style == StructureStyle::Flow, start, column, is_marked)?
            }
            Event::SequenceStart(style, ..) => {
                self.behind = end;
                self.list(style == StructureStyle::Flow, start, column, is_marked)?
            }
            _ => return None,
        };
        self.behind = self.behind.max(node.end);
        Some(node)
    }

    /// The end of a block scalar. Empty lines below the scalar belong to it only when its header
    /// keeps them; spaces at the end of its last line always do.
    fn block_end(&self, head: usize, start: usize, end: usize) -> usize {
        let header = self.text[head..start].lines().next().unwrap_or_default();
        let written = &self.text[head..end];
        match header.split('#').next().is_some_and(|h| h.contains('+')) {
            true => head + written.rfind('\n').unwrap_or(written.len()),
            false => {
                let text_end = head + written.trim_end().len();
                let line = self.text[text_end..].split('\n').next().unwrap_or_default();
                text_end + line.trim_end_matches('\r').len()
            }
        }
    }

    fn map(&mut self, flow: bool, start: usize, column: usize, is_marked: bool) -> Option<Node> {
        let (mut entries, mut end) = (Vec::new(), start);
        loop {
            let (event, span) = self.next()?;
            if matches!(event, Event::MappingEnd) {
                end = if flow { offset(span.end)? } else { end };
                let kind = Kind::Map { flow, entries };
                let text = String::new();
                return Some(Node { start, end, column, is_marked, text, kind });
            }
            let Event::Scalar(key, ..) = &event else { return None };
            let key = key.to_string();
            let (start, key_end) = (offset(span.start)?, offset(span.end)?);
            self.behind = key_end;
            let value = self.node()?;
            end = value.end.max(key_end);
            entries.push(Entry { key, start, key_end, value });
        }
    }

    fn list(&mut self, flow: bool, start: usize, column: usize, is_marked: bool) -> Option<Node> {
        let (mut items, mut end): (Vec<Node>, usize) = (Vec::new(), start);
        loop {
            let (event, span) = self.next()?;
            if matches!(event, Event::SequenceEnd) {
                end = if flow { offset(span.end)? } else { end };
                let kind = Kind::List { flow, items };
                let text = String::new();
                return Some(Node { start, end, column, is_marked, text, kind });
            }
            let item = self.node_of(event, span)?;
            end = item.end;
            items.push(item);
        }
    }
}
