//! The threads that serve the clients' connections.
//!
//! A client's connection stays on one thread, with the connections to endpoints that it uses, so no
//! request wakes up another thread. The rest of the agent has threads of its own, which many
//! requests do not keep busy.

use std::{
    cell::Cell,
    io,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicUsize, Ordering},
    },
    thread,
};

use tokio::runtime::{Builder, Handle};
use tokio_util::sync::{CancellationToken, DropGuard};

/// Maximum number of threads; a proxy with more is limited by the network.
const WORKERS_MAX: usize = 16;

thread_local! {
    static NUMBER: Cell<usize> = const { Cell::new(0) };
}

/// A value on its own cache lines: CPUs that write to the same line wait for each other.
#[derive(Debug, Default)]
#[repr(align(128))]
pub(super) struct Shard<T>(Mutex<T>);

impl<T> Shard<T> {
    pub(super) fn lock(&self) -> MutexGuard<'_, T> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// One value for each worker.
#[derive(Debug, Default)]
pub(super) struct Shards<T>([Arc<Shard<T>>; WORKERS_MAX]);

impl<T> Shards<T> {
    /// The value of the worker that runs the caller; other threads share the first one.
    pub(super) fn own(&self) -> &Arc<Shard<T>> {
        &self.0[NUMBER.get()]
    }

    /// Locks the values one after the other.
    pub(super) fn each(&self) -> impl Iterator<Item = MutexGuard<'_, T>> {
        self.0.iter().map(|shard| shard.lock())
    }
}

/// The threads; they end when the last owner is dropped.
pub(super) struct Workers {
    runtimes: Vec<Handle>,
    /// Counts tasks, for round-robin over the threads.
    turn: AtomicUsize,
    _stop: DropGuard,
}

impl Workers {
    pub(super) fn start() -> io::Result<Arc<Self>> {
        let stop = CancellationToken::new();
        let start = |number| {
            let runtime = Builder::new_current_thread().enable_all().build()?;
            let (handle, stop) = (runtime.handle().clone(), stop.clone());
            thread::Builder::new().name(format!("ingress-{number}")).spawn(move || {
                NUMBER.set(number);
                runtime.block_on(stop.cancelled());
            })?;
            Ok(handle)
        };
        let count = thread::available_parallelism().map_or(1, usize::from).min(WORKERS_MAX);
        let runtimes = (0..count).map(start).collect::<io::Result<_>>()?;
        Ok(Arc::new(Self { runtimes, turn: AtomicUsize::new(0), _stop: stop.drop_guard() }))
    }

    /// Runs a task on the next thread.
    pub(super) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let turn = self.turn.fetch_add(1, Ordering::Relaxed);
        if let Some(runtime) = self.runtimes.get(turn % self.runtimes.len().max(1)) {
            runtime.spawn(task);
        }
    }
}
