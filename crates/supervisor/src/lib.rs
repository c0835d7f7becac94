#![expect(clippy::disallowed_methods, reason = "I/O: reads the failpoint, ends the process")]
//! Exits the process when a task that is critical to a server or agent panics.
//!
//! Covers the long-running tasks and threads of `server`, `agent`, `raft`, `apiserver` and
//! `ingress`. A panic produces a log line and exit code 3, after which systemd restarts the
//! process. Otherwise a server would remain the leader without controllers and appear healthy.
//!
//! Not for work on a single request, connection or commit: its input may be hostile, so a panic
//! fails only that work.

use std::{any::type_name, future::poll_fn, sync::OnceLock};

use tokio::task::{JoinHandle, JoinSet};

/// The exit code of an internal error.
const EXIT_CODE: i32 = 3;

/// Wraps a future so that a panic exits the process. The log identifies the task by its function
/// name.
pub fn critical<F: Future>(task: F) -> impl Future<Output = F::Output> {
    let path = type_name::<F>();
    let name = path.split(['<', '{']).next().unwrap_or(path).trim_end_matches(':');
    let mut task = Box::pin(task);
    // Guarded only while it is polled: a task may also be dropped by a panic of its owner.
    poll_fn(move |context| critical_thread(name, || task.as_mut().poll(context)))
}

/// Spawns a task whose panic exits the process.
pub fn spawn<F>(task: F) -> JoinHandle<F::Output>
where
    F: Future<Output: Send + 'static> + Send + 'static,
{
    tokio::spawn(critical(task))
}

/// Runs the body of a thread; a panic exits the process.
pub fn critical_thread<T>(name: &'static str, body: impl FnOnce() -> T) -> T {
    let _guard = PanicGuard::new(name);
    body()
}

/// A set of tasks whose panic exits the process. Dropping it aborts them.
#[derive(Debug, Default)]
pub struct CriticalTasks(JoinSet<()>);

impl CriticalTasks {
    /// Spawns a task.
    pub fn spawn(&mut self, task: impl Future<Output = ()> + Send + 'static) {
        self.0.spawn(critical(task));
    }

    /// Waits until all tasks have ended.
    pub async fn join_all(&mut self) {
        while self.0.join_next().await.is_some() {}
    }

    /// Aborts all tasks.
    pub fn abort_all(&mut self) {
        self.0.abort_all();
    }
}

/// Exits the process when a panic unwinds through its scope.
struct PanicGuard {
    task: &'static str,
}

impl PanicGuard {
    /// In a debug build, panics immediately if `MAINSTAY_FAILPOINT` is `panic:` followed by the
    /// name of the task.
    fn new(task: &'static str) -> Self {
        static FAILPOINT: OnceLock<Option<String>> = OnceLock::new();
        let guard = Self { task };
        let failpoint = FAILPOINT.get_or_init(|| std::env::var("MAINSTAY_FAILPOINT").ok());
        let failing = failpoint
            .as_deref()
            .filter(|_| cfg!(debug_assertions))
            .and_then(|point| point.strip_prefix("panic:"));
        assert!(failing != Some(guard.task), "failpoint in {}", guard.task);
        guard
    }
}

impl Drop for PanicGuard {
    fn drop(&mut self) {
        if std::thread::panicking() {
            tracing::error!(event = "background task panicked, exiting", task = self.task);
            std::process::exit(EXIT_CODE);
        }
    }
}
