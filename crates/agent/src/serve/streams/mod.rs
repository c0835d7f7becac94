//! Exec, attach, port-forward and connections for proxies: the node's side of the streams that
//! servers forward.
//!
//! In: a request on the agent's TLS port that asks for an upgrade. Out: the input and outputs of a
//! process, or a port of the pod, in the client's protocol. Called by `agent::serve`.
//! `streaming` reads and writes the protocols; this module only copies the bytes. Never
//! here: the caller's rights, which servers have already checked.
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

/// Most open streams on a node; each has at most a few hundred KiB of buffers.
pub const STREAMS_MAX: usize = 256;

/// Pieces that wait for a slow reader, for each channel and direction.
const PIECES_MAX: usize = 4;

/// Time for a client to read the last bytes of a stream and to close it.
const LINGER: Duration = Duration::from_secs(10);

/// Time for a client to open the streams that its request needs (the kubelet's limit).
const OPENING_MAX: Duration = Duration::from_secs(30);
