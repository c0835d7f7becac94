//! Warnings for the client of a successful request.

use axum::{
    http::{HeaderValue, header},
    response::Response,
};
use kinds::{FieldError, Reason};
use serde_json::json;

/// A warning without a field, so that its text is printed alone.
pub(super) fn warned(text: String) -> FieldError {
    FieldError { field: String::new(), reason: Reason::Unknown, detail: text }
}

/// Adds the warnings to a response, one header each.
pub(super) fn warn(mut response: Response, warnings: &[FieldError]) -> Response {
    for warning in warnings {
        let text = match warning.reason {
            Reason::Unknown => warning.detail.clone(),
            _ => warning.to_string(),
        };
        add_warning(&mut response, &text);
    }
    response
}

/// Maximum number of warnings per response: some clients read at most 100 headers.
const WARNINGS_MAX: usize = 64;

/// Maximum characters for all warnings of a response, and for a warning that is truncated to fit:
/// the same limits as in Kubernetes.
const WARNING_CHARS_MAX: usize = 4096;

const ONE_WARNING_CHARS_MAX: usize = 256;

/// Adds one `Warning` header (RFC 7234 §5.5, as Kubernetes writes it), if the limits allow.
pub(super) fn add_warning(response: &mut Response, text: &str) {
    let there = response.headers().get_all(header::WARNING);
    let (count, taken) = there.iter().fold((0, 0), |(n, sum), value| (n + 1, sum + value.len()));
    let left = WARNING_CHARS_MAX.saturating_sub(taken);
    let length = text.chars().count();
    let most = if length > left { ONE_WARNING_CHARS_MAX } else { length };
    if count >= WARNINGS_MAX || most.min(length) > left {
        return;
    }
    let readable = |c: char| if c.is_control() { ' ' } else { c };
    let plain: String = text.chars().take(most).map(readable).collect();
    let value = format!("299 - {}", json!(plain));
    if let Ok(value) = HeaderValue::from_str(&value) {
        response.headers_mut().append(header::WARNING, value);
    }
}
