//! Compressed answers, for clients that accept gzip.

use std::io::Write;

use axum::{
    body::{Body, HttpBody, to_bytes},
    extract::Request,
    http::{HeaderMap, HeaderValue, header},
    middleware::Next,
    response::{IntoResponse, Response},
};
use flate2::{Compression, write::GzEncoder};

use super::Failure;

/// Answers to verbs of this size and more are compressed: browsers ask for them again after each
/// change, from anywhere. For smaller answers compression takes more time than it saves.
const VERB_BYTES_MIN: u64 = 16 << 10;

/// Whether a client accepts gzip.
pub(super) fn is_accepted(headers: &HeaderMap) -> bool {
    let values = headers.get_all(header::ACCEPT_ENCODING).iter().filter_map(|v| v.to_str().ok());
    let mut codings = values.flat_map(|value| value.split(','));
    codings.any(|coding| {
        let mut parts = coding.split(';').map(str::trim);
        parts.next() == Some("gzip") && parts.all(|q| !matches!(q, "q=0" | "q=0.0"))
    })
}

/// An answer whose body is compressed already, with the headers that say so.
pub(super) fn marked(answer: impl IntoResponse) -> Response {
    let mut response = answer.into_response();
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    headers.insert(header::VARY, HeaderValue::from_static("Accept-Encoding"));
    response
}

/// Compresses a long answer to a verb. Streams have no size, and stay as they are.
pub(super) async fn verbs(request: Request, next: Next) -> Response {
    let accepted = is_accepted(request.headers());
    let response = next.run(request).await;
    let size = response.body().size_hint().exact();
    if !accepted || size.is_none_or(|size| size < VERB_BYTES_MIN) {
        return response;
    }
    let (mut parts, body) = response.into_parts();
    parts.headers.remove(header::CONTENT_LENGTH);
    match packed(body).await {
        Ok(bytes) => marked((parts, bytes)),
        Err(error) => Failure::internal(format!("the answer: {error}")).into_response(),
    }
}

async fn packed(body: Body) -> Result<Vec<u8>, axum::Error> {
    // The body is in memory already: it has a size.
    let bytes = to_bytes(body, usize::MAX).await?;
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    let written = encoder.write_all(&bytes).and_then(|()| encoder.finish());
    written.map_err(axum::Error::new)
}
