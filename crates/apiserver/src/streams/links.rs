//! Rewrites the links of pages that come through a proxy. A page of a pod links to `/style.css`;
//! for a browser that is a path of this server, so the path of the proxy is put before it.
//!
//! Pure: bytes in, bytes out, in pieces of any size.

/// The attributes whose value is a link, in any element.
const LINKS: [&str; 15] = [
    "action",
    "background",
    "cite",
    "classid",
    "codebase",
    "formaction",
    "href",
    "icon",
    "longdesc",
    "manifest",
    "poster",
    "profile",
    "src",
    "usemap",
    "data",
];

/// Elements whose content is not markup.
const PLAIN: [&str; 4] = ["script", "style", "textarea", "title"];

/// Maximum size of a tag in bytes; a longer tag is not changed.
const TAG_BYTES_MAX: usize = 64 << 10;

/// The addresses that links are rewritten with.
#[derive(Clone, Debug)]
pub(super) struct Links {
    /// `/api/v1/namespaces/demo/pods/web:80/proxy`
    pub(super) base: String,
    /// The names by which a page may link to its own server: those of the request.
    pub(super) hosts: Vec<String>,
}

impl Links {
    /// A link that leads through the proxy; `None` when the link needs no change.
    pub(super) fn through(&self, link: &str) -> Option<String> {
        let of_host = |host: &String| {
            let rest = ["http://", "https://", "//"].iter().find_map(|s| link.strip_prefix(s))?;
            let path = rest.strip_prefix(host.as_str())?;
            (path.is_empty() || path.starts_with(['/', '?', '#'])).then_some(path)
        };
        let path = match link.starts_with('/') && !link.starts_with("//") {
            true => link,
            false => self.hosts.iter().find_map(of_host)?,
        };
        let there = path.strip_prefix(&self.base);
        let is_there = there.is_some_and(|rest| rest.is_empty() || rest.starts_with(['/', '?']));
        (!is_there).then(|| format!("{}{path}", self.base))
    }
}

/// Rewrites a page piece by piece.
#[derive(Debug)]
pub(super) struct Page {
    links: Links,
    /// Text that is not parsed yet, because its end is missing.
    open: Vec<u8>,
    /// The text that ends the current part without markup: a comment, a script.
    until: Option<String>,
}

impl Page {
    pub(super) fn new(links: Links) -> Self {
        Self { links, open: Vec::new(), until: None }
    }

    /// Takes a piece of the page; returns the bytes that are ready to send.
    pub(super) fn feed(&mut self, piece: &[u8]) -> Vec<u8> {
        self.open.extend_from_slice(piece);
        let open = std::mem::take(&mut self.open);
        let (mut out, mut rest) = (Vec::with_capacity(open.len()), &open[..]);
        while let Some(step) = self.step(rest, &mut out) {
            rest = &rest[step..];
        }
        self.open = rest.to_vec();
        out
    }

    /// The remaining bytes, at the end of the page.
    pub(super) fn finish(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.open)
    }

    /// Writes one part to `out` and returns its length; `None` when the part is not complete.
    fn step(&mut self, rest: &[u8], out: &mut Vec<u8>) -> Option<usize> {
        if rest.is_empty() {
            return None;
        }
        if let Some(end) = &self.until {
            let found =
                rest.windows(end.len()).position(|w| w.eq_ignore_ascii_case(end.as_bytes()));
            // The end marker itself may be split between two pieces.
            let length = found.unwrap_or_else(|| (rest.len() + 1).saturating_sub(end.len()));
            out.extend_from_slice(&rest[..length]);
            if found.is_some() {
                self.until = None;
            }
            return (length > 0 || found.is_some()).then_some(length);
        }
        let text = rest.iter().position(|byte| *byte == b'<').unwrap_or(rest.len());
        if text > 0 {
            out.extend_from_slice(&rest[..text]);
            return Some(text);
        }
        if b"<!--".starts_with(&rest[..rest.len().min(4)]) {
            return (rest.len() >= 4).then(|| self.plain(4, "-->", rest, out));
        }
        if !rest[1].is_ascii_alphabetic() {
            return Some(pass(1, rest, out));
        }
        match end_of_tag(rest) {
            Some(length) => {
                out.extend(self.tag(&rest[..length]));
                Some(length)
            }
            None => (rest.len() > TAG_BYTES_MAX).then(|| pass(rest.len(), rest, out)),
        }
    }

    fn plain(&mut self, length: usize, end: &str, rest: &[u8], out: &mut Vec<u8>) -> usize {
        self.until = Some(end.to_owned());
        pass(length, rest, out)
    }

    /// One tag, from `<` to `>`, with its links.
    fn tag(&mut self, tag: &[u8]) -> Vec<u8> {
        let name = tag[1..].iter().take_while(|byte| byte.is_ascii_alphanumeric());
        let name: String = name.map(|byte| char::from(byte.to_ascii_lowercase())).collect();
        if PLAIN.contains(&name.as_str()) {
            self.until = Some(format!("</{name}"));
        }
        let (mut out, mut passed) = (Vec::with_capacity(tag.len()), 0);
        for (attribute, from, to) in attributes(tag, 1 + name.len()) {
            let is_link =
                LINKS.contains(&attribute.as_str()) && (attribute != "data" || name == "object");
            let link = std::str::from_utf8(&tag[from..to]).ok().filter(|_| is_link);
            if let Some(new) = link.and_then(|link| self.links.through(link.trim())) {
                out.extend_from_slice(&tag[passed..from]);
                out.extend_from_slice(new.as_bytes());
                passed = to;
            }
        }
        out.extend_from_slice(&tag[passed..]);
        out
    }
}

fn pass(length: usize, rest: &[u8], out: &mut Vec<u8>) -> usize {
    out.extend_from_slice(&rest[..length]);
    length
}

/// The end of a tag: the first `>` outside quotes.
fn end_of_tag(bytes: &[u8]) -> Option<usize> {
    let mut quote = None;
    for (at, byte) in bytes.iter().enumerate() {
        match (quote, byte) {
            (Some(open), _) if open == byte => quote = None,
            (None, b'"' | b'\'') => quote = Some(byte),
            (None, b'>') => return Some(at + 1),
            _ => {}
        }
    }
    None
}

/// The attributes of a tag: the name in lower case, and the start and end of the value.
fn attributes(tag: &[u8], start: usize) -> Vec<(String, usize, usize)> {
    let skip = |mut at: usize, over: &dyn Fn(u8) -> bool| {
        while tag.get(at).is_some_and(|byte| over(*byte)) {
            at += 1;
        }
        at
    };
    let space = |byte: u8| byte.is_ascii_whitespace();
    let (mut found, mut at) = (Vec::new(), start);
    loop {
        let from = skip(at, &|byte| space(byte) || byte == b'/');
        let to = skip(from, &|byte| !space(byte) && !matches!(byte, b'=' | b'/' | b'>'));
        let name = String::from_utf8_lossy(&tag[from..to]).to_ascii_lowercase();
        at = skip(to, &space);
        if tag.get(at) != Some(&b'=') {
            if to == from {
                return found;
            }
            continue;
        }
        let value = skip(at + 1, &space);
        let (from, to) = match tag.get(value) {
            Some(quote @ (b'"' | b'\'')) => {
                let end = skip(value + 1, &|byte| byte != *quote);
                at = (end + 1).min(tag.len());
                (value + 1, end)
            }
            _ => {
                at = skip(value, &|byte| !space(byte) && byte != b'>');
                (value, at)
            }
        };
        found.push((name, from, to));
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn links() -> Links {
        Links { base: "/p/proxy".to_owned(), hosts: vec!["web:80".to_owned()] }
    }

    fn page(pieces: &[&[u8]]) -> String {
        let mut page = Page::new(links());
        let mut out: Vec<u8> = pieces.iter().flat_map(|piece| page.feed(piece)).collect();
        out.extend(page.finish());
        String::from_utf8_lossy(&out).into_owned()
    }

    #[track_caller]
    fn check(sent: &str, expected: &str) {
        assert_eq!(page(&[sent.as_bytes()]), expected);
        let bytes: Vec<&[u8]> = sent.as_bytes().chunks(1).collect();
        assert_eq!(page(&bytes), expected, "byte by byte");
    }

    #[test]
    fn html_links_are_rewritten_to_the_proxy_path() {
        check(r#"<a href="/rewriteme">test</a>"#, r#"<a href="/p/proxy/rewriteme">test</a>"#);
        check("<IMG alt='a>b' SRC = '/i.png' >", "<IMG alt='a>b' SRC = '/p/proxy/i.png' >");
        check("<form action=/go><br/>", "<form action=/p/proxy/go><br/>");
        check(r#"<a href="http://web:80/x?y">"#, r#"<a href="/p/proxy/x?y">"#);
        check(r#"<object data="/d"><a data="/d">"#, r#"<object data="/p/proxy/d"><a data="/d">"#);
    }

    #[test]
    fn relative_and_external_links_and_non_links_are_unchanged() {
        for text in [
            r#"<a href="x/y"><a href="?z"><a href="//cdn.example/x"><a href="https://web:8080/">"#,
            r#"<a href="/p/proxy/x"><a title="/x">"#,
            r#"<!-- <a href="/x"> --><script>if (a<b) s = '<a href="/x">'</script>"#,
            r#"1 < 2 <"#,
            r#"<a href="/never ended"#,
        ] {
            check(text, text);
        }
    }

    proptest! {
        /// Invalid markup, split at any byte, passes through unchanged.
        #[test]
        fn rewriting_is_independent_of_chunk_boundaries(text in "[<>!=/'\" a-]{0,40}(href=\"/x\")?", cut: prop::sample::Index) {
            let cut = cut.index(text.len() + 1);
            let (first, second) = text.as_bytes().split_at(cut);
            prop_assert_eq!(page(&[first, second]), page(&[text.as_bytes()]));
        }
    }
}
