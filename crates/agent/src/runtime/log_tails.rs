//! The last log lines of containers that failed without a termination message.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use agent_core::{pod::state::State, runtime::RuntimePod};
use futures_util::StreamExt;

use super::engine::{LogOptions, StreamService};

/// The number of lines that are read from the end of a failed container's log, and the bytes that
/// are kept of them, as with Kubernetes' `FallbackToLogsOnError`.
const TAIL_LINES: u64 = 80;
const TAIL_BYTES_MAX: usize = 2048;
/// Maximum number of containers whose last log lines are cached (2 MiB); a full cache is emptied.
const TAILS_MAX: usize = 1024;
/// Maximum wait for one log: a stuck container must not delay the others for long.
const READ_TIMEOUT: Duration = Duration::from_secs(15);

/// A cache of the last log lines by container id; they never change. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(super) struct LogTails(Arc<Mutex<BTreeMap<String, String>>>);

impl LogTails {
    /// Adds the last log lines to the containers of a pod that failed without a message.
    pub(super) async fn fill(&self, engine: &impl StreamService, found: &mut RuntimePod) {
        for container in found.containers.values_mut().flatten() {
            let State::Exited(exit) = &mut container.state else { continue };
            if exit.code != 0 && exit.message.is_empty() && exit.error.is_empty() {
                exit.tail = self.tail(engine, &container.id).await;
            }
        }
    }

    async fn tail(&self, engine: &impl StreamService, id: &str) -> String {
        let tails = || self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = tails().get(id) {
            return known.clone();
        }
        let options = LogOptions { tail: Some(TAIL_LINES), ..LogOptions::default() };
        let read = async {
            let mut lines = engine.logs(id, &options);
            let mut text = Vec::new();
            while let Some(Ok(line)) = lines.next().await {
                text.extend_from_slice(&line);
                // Only the end of the text is kept, because a line may have any length.
                text.drain(..text.len().saturating_sub(TAIL_BYTES_MAX));
            }
            text
        };
        // A log that cannot be read is not an error: the exit code is known without it.
        let text = tokio::time::timeout(READ_TIMEOUT, read).await.unwrap_or_default();
        let text = String::from_utf8_lossy(&text).trim_end().to_owned();
        let mut tails = tails();
        if tails.len() >= TAILS_MAX {
            tails.clear();
        }
        tails.insert(id.to_owned(), text.clone());
        text
    }
}
