//! Quoted strings whose continuation lines are not indented deeper than their key.
//!
//! YAML requires these lines to be indented deeper, and so does mainstay's parser; the Kubernetes
//! parser accepts any indentation. Leading spaces on such a line are insignificant, so adding more
//! changes nothing.

use granit_parser::Parser;

/// Indents the lines of the first quoted string that the parser does not accept. `None` when the
/// text has another error.
pub(super) fn moved_right(text: &str) -> Option<String> {
    let read =
        Parser::new_from_str_with_options(text, granit_parser::options! { emit_comments: false })
            .map_while(Result::ok);
    let behind = read.filter_map(|(_, span)| span.end.byte_offset()).max().unwrap_or(0);
    let start = behind + opening(text.get(behind..)?)?;
    let end = start + closing(&text[start..])?;
    let line = text[..start].rfind('\n').map_or(0, |at| at + 1);
    let spaces = " ".repeat(text[line..start].chars().count() + 1);
    let inside = text[start..end].replace('\n', &format!("\n{spaces}"));
    (inside.len() > end - start).then(|| [&text[..start], &inside, &text[end..]].concat())
}

/// The position of the next quoted string outside of comments.
fn opening(text: &str) -> Option<usize> {
    let mut in_comment = false;
    let begins = |(_, c): &(usize, char)| {
        match c {
            '\n' => in_comment = false,
            '#' => in_comment = true,
            '\'' | '"' => return !in_comment,
            _ => {}
        }
        false
    };
    text.char_indices().find(begins).map(|(at, _)| at)
}

/// The end of the quoted string at the beginning of `text`.
fn closing(text: &str) -> Option<usize> {
    let quote = *text.as_bytes().first()?;
    let (bytes, mut at) = (text.as_bytes(), 1);
    while at < bytes.len() {
        match (quote, bytes[at], bytes.get(at + 1)) {
            (b'"', b'\\', _) | (b'\'', b'\'', Some(b'\'')) => at += 2,
            (_, found, _) if found == quote => return Some(at),
            _ => at += 1,
        }
    }
    None
}
