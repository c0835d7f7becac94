//! Decides whether a request reads or writes. In doubt it writes, which is slower but safe.

use kinds::replication::Replication;

/// What happens to a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route {
    /// One replica gets it.
    Read,
    /// All replicas get it, in order.
    Write,
    /// It is for the snapshot, which only the agent may read or replace.
    Forbidden,
}

/// The route of a request for a path without its query.
pub fn route(settings: &Replication, method: &str, path: &str) -> Route {
    let is_like = |prefix: &String| segments(path).starts_with(&segments(prefix));
    let is_exactly_below = |prefix: &String| {
        let rest = path.strip_prefix(prefix.trim_end_matches('/'));
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/')) && is_like(prefix)
    };
    if settings.snapshot_path.iter().any(is_like) {
        Route::Forbidden
    } else if settings.write_paths.iter().any(is_like) {
        Route::Write
    } else if matches!(method, "GET" | "HEAD") || settings.read_paths.iter().any(is_exactly_below) {
        Route::Read
    } else {
        Route::Write
    }
}

/// A path as the most lenient server would read it.
fn segments(path: &str) -> Vec<String> {
    let mut pieces = path.split('%');
    let mut decoded = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        match piece
            .split_at_checked(2)
            .and_then(|(hex, rest)| Some((u8::from_str_radix(hex, 16).ok()?, rest)))
        {
            Some((byte, rest)) => decoded += &format!("{}{rest}", char::from(byte)),
            None => decoded += &format!("%{piece}"),
        }
    }
    let mut all = Vec::new();
    for segment in decoded.split(['/', '\\']) {
        match segment.split(';').next().unwrap_or_default() {
            "" | "." => {}
            ".." => drop(all.pop()),
            name => all.push(name.to_ascii_lowercase()),
        }
    }
    all
}
