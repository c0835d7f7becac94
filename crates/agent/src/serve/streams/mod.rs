//! Exec, attach, port-forward and connections for proxies: the node's side of the streams that
//! servers forward.
//!
//! In: an upgrade request on the agent's TLS port. Out: the input and outputs of a process, or a
//! port of the pod, in the client's protocol. Called by `agent::serve`. `streaming` reads and
//! writes the protocols; this module only copies the bytes. It does not authorize the caller, which
//! servers have already done.
//!
//! Each stream has a few buffers of [`CHUNK_BYTES`] for each channel. When a reader stops reading,
//! the writer is stopped too, and no more bytes are buffered.

mod command;
mod forward;
mod routes;
mod spdy;
mod tunnel;
mod websocket;

use std::time::Duration;

use ingress::stream::{Activity, CHUNK_BYTES};
pub use routes::router;

/// Maximum number of open streams on a node; each has at most a few hundred KiB of buffers.
pub const STREAMS_MAX: usize = 256;

/// The number of chunks queued for a slow reader, per channel and direction.
const PIECES_MAX: usize = 4;

/// Time for a client to read the last bytes of a stream and to close it.
const LINGER: Duration = Duration::from_secs(10);

/// Time for a client to open the streams that its request needs (the kubelet's limit).
const OPENING_MAX: Duration = Duration::from_secs(30);
