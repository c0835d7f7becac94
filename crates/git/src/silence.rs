//! How long libgit2 waits for a silent server.
//!
//! The relay ends every conversation over SSH and HTTP at its deadline. Direct HTTPS does not use
//! the relay (`exchange` has the reason), so libgit2's own limit applies there. It is one setting
//! for the whole process, and it needs the only unsafe code of mainstay.

use std::sync::Once;

/// Longest silence of a server, in milliseconds, while mainstay connects or waits for the next
/// bytes. A server that counts the objects of a large repository sends progress every second; a
/// server without a byte in half a minute is gone.
pub(super) const SILENCE_MS_MAX: i32 = 30_000;

static BOUND: Once = Once::new();

/// Sets the limit, at the first call. Every conversation calls this function before it begins.
#[expect(unsafe_code, reason = "a setting of libgit2 that has no other way in")]
pub(super) fn bound() {
    BOUND.call_once(|| {
        // SAFETY: these calls write two integers that libgit2 reads when it opens a connection.
        // Each connection begins after this `Once`, so that no read meets the write.
        let set = unsafe {
            git2::opts::set_server_connect_timeout_in_milliseconds(SILENCE_MS_MAX)
                .and_then(|()| git2::opts::set_server_timeout_in_milliseconds(SILENCE_MS_MAX))
        };
        if let Err(error) = set {
            tracing::warn!(event = "a silent https server is waited for without bound", %error);
        }
    });
}
