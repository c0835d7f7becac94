//! Response compression for clients that accept gzip.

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

/// CLI route responses of at least this size are compressed: browsers refetch them after each
/// change, over any network. For smaller responses, compression takes more time than it saves.
const CLI_ROUTE_BYTES_MIN: u64 = 16 << 10;

/// Whether a client accepts gzip.
pub(super) fn is_accepted(headers: &HeaderMap) -> bool {
    let values = headers.get_all(header::ACCEPT_ENCODING).iter().filter_map(|v| v.to_str().ok());
    let mut codings = values.flat_map(|value| value.split(','));
    codings.any(|coding| {
        let mut parts = coding.split(';').map(str::trim);
        parts.next() == Some("gzip") && parts.all(|q| !matches!(q, "q=0" | "q=0.0"))
    })
}

/// A response with an already compressed body, and the matching headers.
pub(super) fn marked(answer: impl IntoResponse) -> Response {
    let mut response = answer.into_response();
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    headers.insert(header::VARY, HeaderValue::from_static("Accept-Encoding"));
    response
}

/// Compresses a large CLI route response. Streams have no size and are left unchanged.
pub(super) async fn verbs(request: Request, next: Next) -> Response {
    let accepted = is_accepted(request.headers());
    let response = next.run(request).await;
    let size = response.body().size_hint().exact();
    if !accepted || size.is_none_or(|size| size < CLI_ROUTE_BYTES_MIN) {
        return response;
    }
    let (mut parts, body) = response.into_parts();
    parts.headers.remove(header::CONTENT_LENGTH);
    match packed(body).await {
        Ok(bytes) => marked((parts, bytes)),
        Err(error) => {
            Failure::internal(format!("cannot compress the response: {error}")).into_response()
        }
    }
}

async fn packed(body: Body) -> Result<Vec<u8>, axum::Error> {
    // The body is in memory already: it has a size.
    let bytes = to_bytes(body, usize::MAX).await?;
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    let written = encoder.write_all(&bytes).and_then(|()| encoder.finish());
    written.map_err(axum::Error::new)
}
