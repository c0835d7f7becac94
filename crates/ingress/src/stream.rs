//! Streams of bytes between clients and pods, which end when they are idle for hours.

use std::{
    sync::{Mutex, PoisonError},
    time::Duration,
};

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::{Instant, sleep_until};

/// Time without any bytes after which a stream is closed (the kubelet's limit).
pub const IDLE_MAX: Duration = Duration::from_secs(4 * 60 * 60);

/// Maximum size in bytes of one read from a process or a port.
pub const CHUNK_BYTES: usize = 32 << 10;

/// Both directions of a connection, over any transport.
pub trait Duplex: AsyncRead + AsyncWrite + Send + Unpin + 'static {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> Duplex for T {}

/// The time at which a stream last carried bytes.
pub struct Activity(Mutex<Instant>);

impl Default for Activity {
    fn default() -> Self {
        Self(Mutex::new(Instant::now()))
    }
}

impl Activity {
    /// Records that the stream carried bytes.
    pub fn touch(&self) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Instant::now();
    }

    /// Ends when the stream carried no bytes for [`IDLE_MAX`].
    pub async fn idle(&self) {
        loop {
            let until = *self.0.lock().unwrap_or_else(PoisonError::into_inner) + IDLE_MAX;
            if until <= Instant::now() {
                return;
            }
            sleep_until(until).await;
        }
    }
}

/// Copies bytes in both directions until both ends have closed, or the stream is idle for too long.
pub async fn relay(client: impl Duplex, pod: impl Duplex) {
    let activity = Activity::default();
    let (client_from, client_to) = tokio::io::split(client);
    let (pod_from, pod_to) = tokio::io::split(pod);
    let both = async {
        tokio::try_join!(copy(client_from, pod_to, &activity), copy(pod_from, client_to, &activity))
    };
    tokio::select! {
        copied = both => if let Err(error) = copied {
            tracing::debug!(event = "connection ended", %error);
        },
        () = activity.idle() => {}
    }
}

async fn copy(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    activity: &Activity,
) -> std::io::Result<()> {
    let mut buffer = vec![0; CHUNK_BYTES];
    loop {
        let read = from.read(&mut buffer).await?;
        if read == 0 {
            return to.shutdown().await;
        }
        activity.touch();
        to.write_all(&buffer[..read]).await?;
        to.flush().await?;
    }
}
