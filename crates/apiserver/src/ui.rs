//! The web UI, at `/ui/`. Its files contain no data, so they need no authentication: the UI calls
//! the API as the user who opened it.

use axum::{
    Router,
    extract::Path,
    http::{HeaderMap, HeaderName, StatusCode, header},
    response::{IntoResponse, Redirect, Response},
    routing::get,
};

use super::{Failure, gzip};

/// The UI only loads from and connects to its own server, cannot be framed, and markup injected
/// through a manifest cannot redirect its forms and links.
const POLICY: &str =
    "default-src 'self'; frame-ancestors 'none'; base-uri 'none'; form-action 'none'";

/// The headers of each file. Browsers revalidate their cached copy, because the next server may run
/// a different version.
const HEADERS: [(HeaderName, &str); 5] = [
    (header::CACHE_CONTROL, "no-cache"),
    (header::CONTENT_SECURITY_POLICY, POLICY),
    (header::REFERRER_POLICY, "no-referrer"),
    (header::VARY, "Accept-Encoding"),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
];

pub(super) fn routes() -> Router {
    Router::new()
        // Relative, so that the UI works behind a proxy that adds a path prefix.
        .route("/ui", get(|| async { Redirect::temporary("ui/") }))
        .route("/ui/", get(|headers: HeaderMap| async move { file("index.html", &headers) }))
        .route("/ui/{*path}", get(below))
}

async fn below(Path(path): Path<String>, headers: HeaderMap) -> Response {
    file(&path, &headers)
}

/// A file below `$MAINSTAY_UI_DIR`, so that work on the UI needs no rebuild.
#[expect(clippy::disallowed_methods, reason = "only a development server reads these files")]
fn from_directory(path: &str) -> Option<Vec<u8>> {
    let directory = std::path::PathBuf::from(
        std::env::var_os("MAINSTAY_UI_DIR").filter(|dir| !dir.is_empty())?,
    );
    let is_inside = path.split('/').all(|step| !step.is_empty() && !step.starts_with('.'));
    is_inside.then(|| std::fs::read(directory.join(path)).ok())?
}

fn file(path: &str, asked_with: &HeaderMap) -> Response {
    if let Some(bytes) = from_directory(path) {
        return (HEADERS, [(header::CONTENT_TYPE, webui::content_type(path))], bytes)
            .into_response();
    }
    let Some(file) = webui::file(path) else {
        return Failure::not_found(format!("file {path:?} not found in the web UI"))
            .into_response();
    };
    // Weak, because both forms of the file have the same tag (RFC 9110 §8.8.1).
    let etag = format!("W/{}", file.etag);
    let tag = (header::ETAG, etag.clone());
    let known = asked_with.get(header::IF_NONE_MATCH).and_then(|tags| tags.to_str().ok());
    if known.is_some_and(|tags| tags.split(',').any(|known| known.trim() == etag)) {
        return (StatusCode::NOT_MODIFIED, HEADERS, [tag]).into_response();
    }
    let about = [tag, (header::CONTENT_TYPE, file.content_type.to_owned())];
    match gzip::is_accepted(asked_with) {
        true => gzip::marked((HEADERS, about, &file.gzip[..])),
        false => (HEADERS, about, file.plain).into_response(),
    }
}

#[cfg(test)]
mod tests {
    use axum::{
        body::{Body, to_bytes},
        extract::Request,
    };
    use testutil::Cluster;
    use tower::ServiceExt;

    use super::*;
    use crate::{routers, tests::Fake};

    async fn get(path: &str, name: HeaderName, value: &str) -> Response {
        let request = Request::builder().uri(path).header(name, value).body(Body::empty());
        routers(Fake::new(&Cluster::web())).tls.oneshot(request.unwrap()).await.unwrap()
    }

    #[tokio::test]
    async fn ui_assets_are_served_anonymously_with_etag_and_gzip() {
        let response = get("/ui", header::ACCEPT, "*/*").await;
        assert_eq!(response.headers()[header::LOCATION], "ui/");
        let plain = get("/ui/", header::ACCEPT, "*/*").await;
        assert_eq!(plain.status(), StatusCode::OK);
        assert_eq!(plain.headers()[header::CONTENT_SECURITY_POLICY], POLICY);
        assert_eq!(plain.headers()[header::X_CONTENT_TYPE_OPTIONS], "nosniff");
        let tag = plain.headers()[header::ETAG].to_str().unwrap().to_owned();
        let text = to_bytes(plain.into_body(), 1 << 20).await.unwrap();
        assert!(text.starts_with(b"<!doctype html>"));
        let known = get("/ui/index.html", header::IF_NONE_MATCH, &tag).await;
        assert_eq!(known.status(), StatusCode::NOT_MODIFIED);
        let packed = get("/ui/", header::ACCEPT_ENCODING, "br, gzip").await;
        assert_eq!(packed.headers()[header::CONTENT_ENCODING], "gzip");
        let absent = get("/ui/x/y.js", header::ACCEPT, "*/*").await;
        assert_eq!(absent.status(), StatusCode::NOT_FOUND);
    }
}
