//! Hashes passwords outside the threads that serve connections.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use ingress_core::PasswordCheck;
use tokio::{sync::Semaphore, task::spawn_blocking, time::timeout};

/// Maximum number of hashes that are computed concurrently.
const THREADS_MAX: usize = 2;

/// Maximum time that a request waits for its turn.
const WAIT_MAX: Duration = Duration::from_secs(10);

/// Runs the checks of passwords. Each namespace runs one at a time, so that guesses at one site
/// leave a thread for the others.
pub(crate) struct PasswordChecker {
    threads: Arc<Semaphore>,
    /// By namespace, while a check runs or waits.
    turns: Mutex<BTreeMap<String, Arc<Semaphore>>>,
}

impl Default for PasswordChecker {
    fn default() -> Self {
        Self { threads: Arc::new(Semaphore::new(THREADS_MAX)), turns: Mutex::default() }
    }
}

impl PasswordChecker {
    /// Runs a check; `None` if it did not get its turn in time.
    pub(crate) async fn run(&self, check: PasswordCheck) -> Option<()> {
        let turn = self.turn(check.namespace());
        let permits = async {
            let turn = turn.acquire_owned().await.ok()?;
            Some((turn, self.threads.clone().acquire_owned().await.ok()?))
        };
        let permits = timeout(WAIT_MAX, permits).await.ok()??;
        // The permits are held to the end of the work, also when the client disconnects.
        let work = move || {
            check.run();
            drop(permits);
        };
        spawn_blocking(work).await.ok()
    }

    fn turn(&self, namespace: &str) -> Arc<Semaphore> {
        let mut turns = self.turns.lock().unwrap_or_else(PoisonError::into_inner);
        turns.retain(|_, turn| Arc::strong_count(turn) > 1);
        turns.entry(namespace.to_owned()).or_insert_with(|| Arc::new(Semaphore::new(1))).clone()
    }
}
