//! What the proxy, the group and the agent know about a replica.

use std::{
    fs, io,
    path::PathBuf,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
};

use model::Object;
use replication_core::{command::Sequence, topology::GroupId};
use tokio::sync::{Notify, watch};

use crate::{Phase, ReplicaStatus, application::Application, lock};

/// How a pod has got its requests. This is on disk, so that a restarted agent never erases state
/// that is not in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum History {
    /// Only in order.
    Ordered,
    /// Directly, before its Service was replicated.
    Unreplicated,
    /// Directly, after it had been a replica.
    Modified,
    /// As `Modified`, and it still does.
    Released,
}

/// The file with the [`History`] of a pod.
pub(crate) struct HistoryFile(pub(crate) PathBuf);

impl HistoryFile {
    const WORDS: [(History, &str); 4] = [
        (History::Ordered, "ordered"),
        (History::Unreplicated, "unreplicated"),
        (History::Modified, "modified"),
        (History::Released, "released"),
    ];

    pub(crate) fn read(&self) -> Option<History> {
        let text = fs::read_to_string(&self.0).ok()?;
        Self::WORDS.iter().find(|(_, word)| *word == text).map(|(history, _)| *history)
    }

    pub(crate) fn write(&self, history: History) -> io::Result<()> {
        let (directory, partial) =
            (self.0.parent().unwrap_or(&self.0), self.0.with_extension("partial"));
        fs::create_dir_all(directory)?;
        fs::write(
            &partial,
            Self::WORDS.iter().find(|(one, _)| *one == history).map_or("", |(_, word)| word),
        )?;
        fs::File::open(&partial)?.sync_all()?;
        fs::rename(partial, &self.0)?;
        fs::File::open(directory)?.sync_all()
    }
}

/// One run of a pod's containers, in one group.
pub(crate) struct Run {
    pub(crate) application: Application,
    pub(crate) group: GroupId,
    /// The last request that the application has answered.
    pub(crate) applied: watch::Sender<Sequence>,
    pub(super) begun: AtomicU64,
}

impl Run {
    /// The last request that a read may have seen.
    pub(crate) fn begun(&self) -> Sequence {
        self.begun.load(Ordering::Acquire)
    }
}

pub(crate) struct ReplicaState {
    pub(crate) pod: Mutex<Object>,
    file: HistoryFile,
    history: Mutex<Option<History>>,
    current: Mutex<(ReplicaStatus, Option<Arc<Run>>)>,
    changed: Arc<Notify>,
}

impl ReplicaState {
    pub(crate) fn new(pod: Object, file: HistoryFile, changed: Arc<Notify>) -> Self {
        let status = ReplicaStatus { pod: pod.key().name.to_string(), ..ReplicaStatus::default() };
        Self {
            pod: pod.into(),
            history: file.read().into(),
            file,
            current: (status, None).into(),
            changed,
        }
    }

    pub(crate) fn pod(&self) -> Object {
        lock(&self.pod).clone()
    }

    pub(super) fn history(&self) -> Option<History> {
        *lock(&self.history)
    }

    /// Changes the history to what a function makes of it.
    pub(super) fn update_history(
        &self,
        change: impl FnOnce(Option<History>) -> History,
    ) -> io::Result<History> {
        let mut history = lock(&self.history);
        let new = change(*history);
        (*history != Some(new)).then(|| self.file.write(new)).transpose()?;
        Ok(*history.insert(new))
    }

    /// Whether the pod may have state that is not from the log; true until that is known.
    pub(crate) fn is_unreplicated(&self) -> bool {
        self.history() != Some(History::Ordered)
    }

    /// The run, if it may serve clients.
    pub(crate) fn serving(&self) -> Option<Arc<Run>> {
        let (status, run) = &*lock(&self.current);
        run.clone().filter(|_| status.ready)
    }

    pub(super) fn set_run(&self, run: Option<Arc<Run>>) {
        lock(&self.current).1 = run;
    }

    pub(crate) fn status(&self) -> ReplicaStatus {
        let (status, run) = &*lock(&self.current);
        ReplicaStatus {
            applied: run.as_ref().map_or(0, |run| *run.applied.borrow()),
            ..status.clone()
        }
    }

    /// Sets the status; returns whether that is a change.
    pub(super) fn show(&self, ready: bool, phase: Phase, message: &str) -> bool {
        let status = &mut lock(&self.current).0;
        let is_change =
            (status.ready, status.phase, status.message.as_str()) != (ready, phase, message);
        if is_change {
            (status.ready, status.phase, status.message) = (ready, phase, message.to_owned());
            self.changed.notify_one();
        }
        is_change
    }

    pub(super) fn count_divergence(&self) {
        lock(&self.current).0.divergences += 1;
    }
}
