//! Parses the query of a request. Authorization and the handlers of resources share this parser, so
//! that no spelling of a query means one thing to the first and another to the second.

use axum::http::Uri;

/// The pairs of a query, decoded.
#[derive(Clone, Debug, Default)]
pub(crate) struct Query(Vec<(String, String)>);

impl Query {
    /// The query of a URI.
    pub(crate) fn of(uri: &Uri) -> Self {
        Self::parse(uri.query().unwrap_or_default())
    }

    /// Parses a raw query as `application/x-www-form-urlencoded`.
    pub(crate) fn parse(raw: &str) -> Self {
        let decode = |part: &str| {
            String::from_utf8_lossy(&percent_decoded(&part.replace('+', " "))).into_owned()
        };
        let pairs = raw.split('&').filter(|pair| !pair.is_empty());
        let pairs = pairs.map(|pair| pair.split_once('=').unwrap_or((pair, "")));
        Self(pairs.map(|(name, value)| (decode(name), decode(value))).collect())
    }

    /// The field selector; empty when there is none.
    pub(crate) fn field_selector(&self) -> &str {
        self.get("fieldSelector").unwrap_or_default()
    }

    /// The value of a parameter; an empty value counts as absent.
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        let found = self.0.iter().find(|(found, _)| found == name);
        found.map(|(_, value)| value.as_str()).filter(|value| !value.is_empty())
    }

    /// All values of a parameter.
    pub(crate) fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.0.iter().filter(move |(found, _)| found == name).map(|(_, value)| value.as_str())
    }

    /// A Boolean parameter, as Go reads it; a name without a value means true.
    pub(crate) fn flag(&self, name: &str) -> Option<bool> {
        let (_, value) = self.0.iter().find(|(found, _)| found == name)?;
        Some(matches!(value.as_str(), "" | "1" | "t" | "T" | "true" | "TRUE" | "True"))
    }
}

/// One term of a field selector.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Term<'a> {
    pub(crate) field: &'a str,
    pub(crate) value: &'a str,
    /// Whether the field must equal the value, or differ from it.
    pub(crate) equal: bool,
}

impl<'a> Term<'a> {
    /// Parses `a=b`, `a==b` or `a!=b`.
    pub(crate) fn parse(text: &'a str) -> Option<Self> {
        ["!=", "==", "="].into_iter().find_map(|operator| {
            let (field, value) = text.split_once(operator)?;
            Some(Self { field, value, equal: operator != "!=" })
        })
    }
}

/// The terms of a field selector: its parts between commas that no backslash escapes.
pub(crate) fn terms(selector: &str) -> impl Iterator<Item = &str> {
    let mut is_escaped = false;
    let ends_term = move |c: char| {
        let is_end = c == ',' && !is_escaped;
        is_escaped = c == '\\' && !is_escaped;
        is_end
    };
    selector.split(ends_term).filter(|term| !term.is_empty())
}

/// The value that a field has in every object that a field selector matches; `None` also for a
/// value with escapes.
pub(crate) fn required_value<'a>(selector: &'a str, field: &str) -> Option<&'a str> {
    let mut terms = terms(selector).filter_map(Term::parse);
    let value = terms.find(|term| term.equal && term.field == field)?.value;
    (!value.contains('\\')).then_some(value)
}

/// The bytes of a text with `%41` replaced by `A`; an incomplete escape stays as it is.
pub(crate) fn percent_decoded(text: &str) -> Vec<u8> {
    let bytes = text.as_bytes();
    let mut out = Vec::with_capacity(bytes.len());
    let mut at = 0;
    while let Some(&byte) = bytes.get(at) {
        let is_escape = |hex: &&str| byte == b'%' && hex.bytes().all(|b| b.is_ascii_hexdigit());
        let hex = text.get(at + 1..at + 3).filter(is_escape);
        let escaped = hex.and_then(|hex| u8::from_str_radix(hex, 16).ok());
        out.push(escaped.unwrap_or(byte));
        at += if escaped.is_some() { 3 } else { 1 };
    }
    out
}
