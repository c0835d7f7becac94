//! The web page of a cluster: the files that a browser gets.
//!
//! In: the path of a file below `/ui/`. Out: the [`File`], plain and compressed. `apiserver` serves
//! the files. The sources are in `web/`: HTML, CSS and JavaScript modules that a browser takes as
//! they are, and libraries in `web/vendor/`. The page reads the cluster's data from the API, as its
//! user.

use std::sync::LazyLock;

use flate2::{Compress, Compression, Crc, FlushCompress, Status};

/// The paths and the bytes of files in `web/`.
macro_rules! files {
    ($($path:literal)*) => { &[$(($path, include_bytes!(concat!("../web/", $path)))),*] };
}

/// Every file of the page.
const SOURCES: &[(&str, &[u8])] = files! {
    "access.js"
    "actions.js"
    "canary.js"
    "cluster.js"
    "colours.css"
    "crashes.js"
    "draw.js"
    "graphs/chart.js"
    "graphs/data.js"
    "graphs/graphs.css"
    "icon.svg"
    "index.html"
    "keys.js"
    "login.js"
    "main.js"
    "node-table.js"
    "object/change.js"
    "object/data.js"
    "object/diff.js"
    "object/edit.js"
    "object/editor.js"
    "object/failure.js"
    "object/listing.js"
    "object/manifests.js"
    "object/merge.js"
    "object/object.css"
    "object/operations.js"
    "object/origin.js"
    "object/secrets.js"
    "object/summary.js"
    "object/writes.js"
    "object/yaml.js"
    "oidc.js"
    "parts.css"
    "parts.js"
    "plan.js"
    "resources/api.js"
    "resources/cache.js"
    "resources/details.js"
    "resources/fields.js"
    "resources/filters.js"
    "resources/graph.js"
    "resources/health.js"
    "resources/menu.js"
    "resources/network.js"
    "resources/pods.js"
    "resources/relations.js"
    "resources/resources.css"
    "resources/storage.js"
    "resources/tail.js"
    "resources/usage.js"
    "resources/workloads.js"
    "routes.js"
    "scope.js"
    "server.js"
    "style.css"
    "styles.js"
    "terminal.js"
    "text.js"
    "vendor/codemirror.LICENSE"
    "vendor/codemirror.js"
    "vendor/dagre.LICENSE"
    "vendor/dagre.js"
    "vendor/diff.LICENSE"
    "vendor/diff.js"
    "vendor/uplot.LICENSE"
    "vendor/uplot.css"
    "vendor/uplot.js"
    "vendor/yaml.LICENSE"
    "vendor/yaml.js"
    "views/application.js"
    "views/applications.js"
    "views/branches.js"
    "views/commit.js"
    "views/commits.js"
    "views/events.js"
    "views/graphs.js"
    "views/logs.js"
    "views/nodes.js"
    "views/object.js"
    "views/others.js"
    "views/overview.js"
    "views/resources.js"
    "views/terminal.js"
    "views/tree.js"
    "views/workloads.js"
};

/// A file of the page.
#[derive(Debug)]
pub struct File {
    /// `text/html; charset=utf-8`
    pub content_type: &'static str,
    /// The entity tag with its quotes; it changes with the content.
    pub etag: String,
    /// The content.
    pub plain: &'static [u8],
    /// The content, compressed with gzip.
    pub gzip: Vec<u8>,
}

/// The file at a path below `/ui/`; the empty path is `index.html`.
pub fn file(path: &str) -> Option<&'static File> {
    // Compressed once, by the first request.
    static FILES: LazyLock<Vec<(&str, File)>> = LazyLock::new(|| {
        SOURCES.iter().map(|(path, plain)| (*path, packed(content_type(path), plain))).collect()
    });
    let path = if path.is_empty() { "index.html" } else { path };
    FILES.iter().find(|(name, _)| *name == path).map(|(_, file)| file)
}

/// The media type of a file.
pub fn content_type(path: &str) -> &'static str {
    match path.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("js") => "text/javascript; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "application/octet-stream",
    }
}

fn packed(content_type: &'static str, plain: &'static [u8]) -> File {
    let mut checksum = Crc::new();
    checksum.update(plain);
    let etag = format!("\"{:08x}-{:x}\"", checksum.sum(), plain.len());
    File { content_type, etag, plain, gzip: gzip(plain, &checksum) }
}

/// Compresses a content whose checksum is known (RFC 1952).
fn gzip(plain: &[u8], checksum: &Crc) -> Vec<u8> {
    // Deflate, without a name and a time, as small as possible, from an unknown system.
    const HEAD: [u8; 10] = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 2, 255];
    // Content that cannot be compressed grows by a few bytes for each 16 KiB.
    let mut out = Vec::with_capacity(HEAD.len() + plain.len() + plain.len() / 1024 + 64);
    out.extend(HEAD);
    let mut deflate = Compress::new(Compression::best(), false);
    let end = deflate.compress_vec(plain, &mut out, FlushCompress::Finish);
    assert!(matches!(end, Ok(Status::StreamEnd)), "the buffer has room for the whole content");
    out.extend(checksum.sum().to_le_bytes());
    out.extend(checksum.amount().to_le_bytes());
    out
}

#[cfg(test)]
mod tests;
