//! Applies `rewrite-target` as the directive `rewrite` of nginx does.

use regex::bytes::Captures;

use super::request::{Request, percent_encode};

/// The result of a rewrite.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Rewrite {
    /// The path and query for the pod.
    Target(String),
    /// The address to which the client is redirected.
    Redirect(String),
}

/// Rewrites a request; `None` if the result is too long. Only the template decides whether the
/// client is redirected. The client's query is appended, unless the template ends with `?`.
pub(super) fn rewrite(
    template: &str,
    groups: Option<&Captures<'_>>,
    request: &Request<'_>,
) -> Option<Rewrite> {
    let (template, query) = match template.strip_suffix('?') {
        Some(template) => (template, None),
        None => (template, request.query()),
    };
    let expanded = request.expand(template, groups)?;
    let mut text = percent_encode(expanded.as_bytes(), b"-._~/:@!$&'()*+,;=%?#[]");
    if let Some(query) = query {
        text.push(if text.contains('?') { '&' } else { '?' });
        text += query;
    }
    if ["http://", "https://", "$scheme"].iter().any(|start| template.starts_with(start)) {
        return Some(Rewrite::Redirect(text));
    }
    Some(Rewrite::Target(if text.starts_with('/') { text } else { format!("/{text}") }))
}
