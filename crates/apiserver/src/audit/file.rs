//! The audit log's file, and the thread that writes it.

use std::{
    fs::{File, OpenOptions},
    io::{self, Write},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use report::Sample;
use serde_json::Value;
use tokio::sync::mpsc;

use super::event::AuditLevel;

/// Maximum number of events queued for the disk. Events with bodies take up to 64 KiB each, so this
/// bounds memory; without bodies, the queue absorbs a disk stall of a thousand requests.
const QUEUE_EVENTS_MAX: usize = 1024;

/// Milliseconds a request waits for space in a full queue before its event is dropped.
const QUEUE_WAIT_MS_MAX: u64 = 100;

/// Maximum number of events per write.
const BATCH_EVENTS_MAX: usize = 128;

/// Only the owner can read the file.
const MODE: u32 = 0o600;

/// The path and the limits of the file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuditSettings {
    /// The file that events are appended to.
    pub file: PathBuf,
    /// How much of a request is logged.
    pub level: AuditLevel,
    /// Size in bytes at which the file is rotated.
    pub file_bytes_max: u64,
    /// The number of rotated files to keep.
    pub files_kept: usize,
}

/// The writer of events. Clones write to the same file.
#[derive(Clone, Default)]
pub struct Audit(Option<Arc<Queue>>);

struct Queue {
    lines: mpsc::Sender<String>,
    level: AuditLevel,
    counts: Arc<Counts>,
}

#[derive(Default)]
struct Counts {
    events: AtomicU64,
    lost: AtomicU64,
    /// Whether the latest event was dropped; if so, requests no longer wait for queue space.
    losing: AtomicBool,
}

impl Audit {
    /// An audit log that writes nothing.
    pub fn off() -> Self {
        Self(None)
    }

    /// Whether the log is written.
    pub fn is_on(&self) -> bool {
        self.0.is_some()
    }

    /// Opens the file and starts the writer thread, which exits when the last clone is dropped.
    /// Fails if the file cannot be opened.
    pub fn open(settings: AuditSettings) -> io::Result<Self> {
        let (lines, queue) = mpsc::channel(QUEUE_EVENTS_MAX);
        let (level, counts) = (settings.level, Arc::new(Counts::default()));
        let writer = Writer::open(settings, counts.clone())?;
        let write = || supervisor::critical_thread("audit", || writer.run(queue));
        std::thread::Builder::new().name("audit".to_owned()).spawn(write)?;
        Ok(Self(Some(Arc::new(Queue { lines, level, counts }))))
    }

    /// How much of a request is written; `None` when there is no log.
    pub(crate) fn level(&self) -> Option<AuditLevel> {
        self.0.as_ref().map(|queue| queue.level)
    }

    /// Queues an event for the file; waits up to 100 ms for space.
    pub(super) async fn write(&self, event: &Value) {
        let Some(queue) = &self.0 else { return };
        queue.counts.events.fetch_add(1, Ordering::Relaxed);
        let losing = queue.counts.losing.load(Ordering::Relaxed);
        let wait = Duration::from_millis(if losing { 0 } else { QUEUE_WAIT_MS_MAX });
        match tokio::time::timeout(wait, queue.lines.reserve()).await {
            Ok(Ok(permit)) => permit.send(format!("{event}\n")),
            _ => queue.counts.lose(1, "writes to the file are too slow"),
        }
    }

    /// As [`write`](Self::write), for callers that cannot wait.
    pub(super) fn offer(&self, event: &Value) {
        let Some(queue) = &self.0 else { return };
        queue.counts.events.fetch_add(1, Ordering::Relaxed);
        if queue.lines.try_send(format!("{event}\n")).is_err() {
            queue.counts.lose(1, "writes to the file are too slow");
        }
    }

    /// The number of events, and of lost events; zero without a log, so that alert rules find data.
    pub(crate) fn samples(&self) -> Vec<Sample> {
        let count = |of: fn(&Counts) -> &AtomicU64| {
            let queue = self.0.as_ref();
            queue.map_or(0.0, |queue| of(&queue.counts).load(Ordering::Relaxed) as f64)
        };
        vec![
            Sample::new("apiserver_audit_error_total", &["log"], count(|counts| &counts.lost)),
            Sample::new("apiserver_audit_event_total", &[], count(|counts| &counts.events)),
        ]
    }
}

impl Counts {
    fn lose(&self, events: u64, why: &str) {
        self.lost.fetch_add(events, Ordering::Relaxed);
        if !self.losing.swap(true, Ordering::Relaxed) {
            tracing::error!(
                event = "audit events lost",
                why,
                "the audit log is incomplete from this point"
            );
        }
    }

    fn well(&self) {
        if self.losing.swap(false, Ordering::Relaxed) {
            let lost = self.lost.load(Ordering::Relaxed);
            tracing::warn!(
                event = "audit log is written again",
                lost,
                "audit logging has resumed; the log is missing the lost events"
            );
        }
    }
}

/// The file that is written.
struct Writer {
    settings: AuditSettings,
    file: File,
    bytes: u64,
    /// Whether the file can be renamed: devices and pipes have no size and stay in place.
    rotates: bool,
    /// Whether the file may end in the middle of a line.
    torn: bool,
    counts: Arc<Counts>,
}

impl Writer {
    fn open(settings: AuditSettings, counts: Arc<Counts>) -> io::Result<Self> {
        let file = open(&settings.file)?;
        let facts = file.metadata()?;
        let (bytes, rotates) = (facts.len(), facts.is_file());
        Ok(Self { settings, file, bytes, rotates, torn: false, counts })
    }

    fn run(mut self, mut queue: mpsc::Receiver<String>) {
        let mut batch = Vec::new();
        while queue.blocking_recv_many(&mut batch, BATCH_EVENTS_MAX) > 0 {
            match self.append(&batch.concat()) {
                Ok(()) => self.counts.well(),
                Err(error) => {
                    let why = format!("{}: {error}", self.settings.file.display());
                    self.counts.lose(batch.len() as u64, &why);
                }
            }
            batch.clear();
        }
    }

    fn append(&mut self, text: &str) -> io::Result<()> {
        let bytes = self.bytes + text.len() as u64;
        if self.rotates && self.bytes > 0 && bytes > self.settings.file_bytes_max {
            self.rotate()?;
        }
        if self.torn {
            self.file.write_all(b"\n")?;
        }
        self.torn = true;
        self.file.write_all(text.as_bytes())?;
        self.torn = false;
        self.bytes += text.len() as u64;
        Ok(())
    }

    /// Renames the file to `.1`, and `.1` to `.2`, and starts a new one.
    fn rotate(&mut self) -> io::Result<()> {
        let path = &self.settings.file;
        for n in (1..self.settings.files_kept).rev() {
            moved(&aside(path, n), &aside(path, n + 1))?;
        }
        match self.settings.files_kept {
            0 => std::fs::remove_file(path)?,
            _ => moved(path, &aside(path, 1))?,
        }
        self.file = open(path)?;
        (self.bytes, self.torn) = (0, false);
        Ok(())
    }
}

fn open(path: &Path) -> io::Result<File> {
    OpenOptions::new().append(true).create(true).mode(MODE).open(path)
}

fn aside(path: &Path, n: usize) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(format!(".{n}"));
    name.into()
}

/// Renames a file, if it exists.
fn moved(from: &Path, to: &Path) -> io::Result<()> {
    match std::fs::rename(from, to) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        done => done,
    }
}

#[cfg(test)]
impl Audit {
    /// An audit log whose queue holds a single event and is never drained.
    pub(super) fn stuck() -> (Self, mpsc::Receiver<String>) {
        let (lines, queue) = mpsc::channel(1);
        let (level, counts) = (AuditLevel::Metadata, Arc::new(Counts::default()));
        (Self(Some(Arc::new(Queue { lines, level, counts }))), queue)
    }
}
