//! The process-wide settings of libgit2: its idle timeout, and the SSH transport. They need the
//! only unsafe code in mainstay.
//!
//! The relay ends every exchange over SSH and HTTP at its deadline. Direct HTTPS does not use the
//! relay (`exchange` explains why), so libgit2's own timeout applies there.

use std::sync::OnceLock;

use super::ssh;

/// Idle timeout in milliseconds, while mainstay connects or waits for the next bytes. A server that
/// is counting the objects of a large repository sends progress every second; one that sends
/// nothing for half a minute is considered down.
pub(super) const IDLE_TIMEOUT_MS: i32 = 30_000;

/// Applies the settings on the first call. Every exchange calls this function before it starts.
#[expect(unsafe_code, reason = "libgit2 has no safe API for these settings")]
pub(super) fn initialize() -> Result<(), git2::Error> {
    static RESULT: OnceLock<Result<(), git2::Error>> = OnceLock::new();
    let result = RESULT.get_or_init(|| {
        // SAFETY: these calls write two integers and a list that libgit2 reads when it opens a
        // connection. Each connection starts after this initialization, so no read races with them.
        unsafe {
            git2::opts::set_server_connect_timeout_in_milliseconds(IDLE_TIMEOUT_MS)?;
            git2::opts::set_server_timeout_in_milliseconds(IDLE_TIMEOUT_MS)?;
            git2::transport::register(ssh::SCHEME, ssh::transport)
        }
    });
    result.as_ref().copied().map_err(|error| git2::Error::from_str(error.message()))
}
