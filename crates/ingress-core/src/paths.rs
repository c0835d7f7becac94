//! Rules for the paths of requests.

use std::{borrow::Cow, cmp::Reverse, fmt};

use k8s_openapi::api::networking::v1::HTTPIngressPath;
use regex::bytes::{Captures, Regex};

/// A rule for the path of a request.
#[derive(Clone, Debug)]
pub(super) enum PathRule {
    /// The path must be equal to this one.
    Exact(String),
    /// The path must be equal to this one or lie below it, element by element. Stored without a
    /// final slash.
    Prefix(String),
    /// The path must match the regular expression, which its author wrote as the text.
    Expression(Regex, String),
    /// The path must begin with the first text, in any case. It stands for an invalid expression,
    /// which is the second text.
    Start(String, String),
}

impl PartialEq for PathRule {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Exact(one), Self::Exact(other)) => one == other,
            (Self::Prefix(one), Self::Prefix(other)) => one == other,
            (Self::Expression(one, _), Self::Expression(other, _)) => {
                one.as_str() == other.as_str()
            }
            (Self::Start(_, one), Self::Start(_, other)) => one == other,
            _ => false,
        }
    }
}

impl PathRule {
    /// Reads a path that is not an expression. `ImplementationSpecific` is a prefix here.
    pub(super) fn plain(path: &HTTPIngressPath) -> Self {
        let text = path.path.as_deref().unwrap_or_default();
        match path.path_type.as_str() {
            "Exact" => Self::Exact(text.to_owned()),
            _ => Self::Prefix(text.trim_end_matches('/').to_owned()),
        }
    }

    /// The rule for an expression. One that could not be compiled gets all paths that it might
    /// match, so that their requests can be denied.
    pub(super) fn expression(text: &str, compiled: Option<Regex>) -> Self {
        match compiled {
            Some(compiled) => Self::Expression(compiled, text.to_owned()),
            None => Self::Start(literal_start(text).to_owned(), text.to_owned()),
        }
    }

    /// The texts that the groups of a regular expression matched.
    pub(super) fn groups<'a>(&self, path: &'a str) -> Option<Captures<'a>> {
        match self {
            Self::Expression(expression, _) => expression.captures(path.as_bytes()),
            Self::Exact(_) | Self::Prefix(_) | Self::Start(..) => None,
        }
    }

    pub(super) fn fits(&self, path: &str) -> bool {
        match self {
            Self::Exact(exact) => path == exact,
            Self::Prefix(prefix) => {
                let below = path.strip_prefix(prefix.as_str());
                below.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
            }
            Self::Expression(expression, _) => expression.is_match(path.as_bytes()),
            Self::Start(start, _) => {
                path.get(..start.len()).is_some_and(|own| own.eq_ignore_ascii_case(start))
            }
        }
    }

    /// The order in which rules are tried: exact paths first, then the longest as written.
    pub(super) fn rank(&self) -> (bool, Reverse<usize>) {
        match self {
            Self::Exact(path) => (false, Reverse(path.len())),
            Self::Prefix(path) => (true, Reverse(path.len().max(1))),
            Self::Expression(_, text) | Self::Start(_, text) => (true, Reverse(text.len())),
        }
    }
}

/// The text with which every match of an expression begins.
fn literal_start(expression: &str) -> &str {
    let mut depth = 0;
    let has_branches = expression.chars().any(|c| {
        depth += i32::from(c == '(') - i32::from(c == ')');
        c == '|' && depth <= 0
    });
    let text = if has_branches { "" } else { expression.trim_start_matches('^') };
    let end = text.find(|c| r"\.+*?()|[]{}^$".contains(c)).unwrap_or(text.len());
    let mut start = text[..end].chars();
    if text[end..].starts_with(['?', '*', '{']) {
        start.next_back();
    }
    start.as_str()
}

impl fmt::Display for PathRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Exact(path) => write!(f, "={path}"),
            Self::Prefix(path) => write!(f, "{path}/"),
            Self::Expression(path, _) => write!(f, "~{path}"),
            Self::Start(start, _) => write!(f, "{start}*"),
        }
    }
}

/// Normalizes a path for the rules: decodes it, and removes empty elements, `.` and `..`, as
/// servers behind the proxy may do too. Otherwise the proxy and a server could read
/// `/open/%2e%2e/admin` as different paths. `None` if the path leads out of the root or has a NUL.
pub fn normal_path(path: &str) -> Option<Cow<'_, str>> {
    if !path.contains('%') && !path.contains("//") && !path.contains("/.") {
        return Some(Cow::Borrowed(path));
    }
    let decoded = decoded(path)?;
    let mut elements: Vec<&str> = Vec::new();
    for element in decoded.split('/') {
        match element {
            "" | "." => {}
            ".." => drop(elements.pop()?),
            element => elements.push(element),
        }
    }
    let is_directory_volume = ["/", "/.", "/.."].iter().any(|end| decoded.ends_with(end));
    let end = if is_directory_volume && !elements.is_empty() { "/" } else { "" };
    Some(Cow::Owned(format!("/{}{end}", elements.join("/"))))
}

/// Decodes `%XX`; `None` for a NUL. Bytes that are not UTF-8 become U+FFFD, and a `%` without two
/// digits stays.
pub(super) fn decoded(path: &str) -> Option<String> {
    let mut bytes = Vec::with_capacity(path.len());
    let mut rest = path.as_bytes();
    while let Some((first, after)) = rest.split_first() {
        let digits = after.get(..2).and_then(|digits| std::str::from_utf8(digits).ok());
        let hex = digits.filter(|d| d.bytes().all(|b| b.is_ascii_hexdigit()));
        match hex.and_then(|hex| u8::from_str_radix(hex, 16).ok()).filter(|_| *first == b'%') {
            Some(byte) => {
                bytes.push(byte);
                rest = &after[2..];
            }
            None => {
                bytes.push(*first);
                rest = after;
            }
        }
    }
    (!bytes.contains(&0)).then(|| String::from_utf8_lossy(&bytes).into_owned())
}
