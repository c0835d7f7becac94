//! Writes the state of the cluster to Git as status commits and notes; leader only.
//! [`leader::Publisher`] decides what is due.
//!
//! Git itself records what has been written (the `Index:` trailer of the status branch), so neither
//! a crash between a push and its acknowledgment nor a new leader writes a commit twice. While the
//! remote is down, changes accumulate and are pushed in one commit when it is reachable again.

use std::{
    collections::BTreeMap,
    num::NonZero,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use delivery::{notices::NotificationReceiver, status_push};
use git::{EARLIER_STATUS_BRANCH, Mirror, Person, STATUS_BRANCH, StatusCommit};
use leader::{PublishPolicy, PublishWork, StatusScope, status_commit};
use model::CommitId;
use state::{Command, View};
use tokio_util::sync::CancellationToken;

use crate::{clock, store::Store};

/// Timeout in seconds for one push.
const PUSH_SECONDS_MAX: u64 = 60;

/// Maximum number of status commits between two counts of the branch's commits: a count reads all
/// of them.
const COUNT_EVERY: usize = 256;

/// The counts of the status writer, for metrics.
#[derive(Debug, Default)]
pub struct StatusWriterStats {
    /// The number of pushed status commits.
    pub commits: AtomicU64,
    /// The number of failed attempts.
    pub failures: AtomicU64,
}

/// The reason why some work failed; it is retried.
#[derive(Debug, thiserror::Error)]
enum Error {
    #[error("{0}")]
    Git(#[from] git::Error),
    #[error("log: {0}")]
    Propose(#[from] raft::ProposeError),
    #[error("a status writer thread terminated: {0}")]
    Thread(#[from] tokio::task::JoinError),
}

/// Writes the status branch and the notes, and puts notifications for receivers into the outbox.
pub struct StatusWriter {
    store: Store,
    mirror: Arc<Mirror>,
    stats: Arc<StatusWriterStats>,
    /// The receivers of notifications.
    receivers: Vec<NotificationReceiver>,
    /// The length at which the status branch is recreated.
    commits_max: Option<NonZero<usize>>,
    policy: PublishPolicy,
}

impl StatusWriter {
    /// A status writer that writes through `mirror`, and puts notifications for `receivers` into
    /// the outbox.
    pub fn new(
        store: Store,
        mirror: Arc<Mirror>,
        stats: Arc<StatusWriterStats>,
        receivers: Vec<NotificationReceiver>,
        policy: PublishPolicy,
        commits_max: Option<NonZero<usize>>,
    ) -> Self {
        Self { store, mirror, stats, receivers, commits_max, policy }
    }

    /// Writes what is due whenever this server leads, until `stop`.
    pub async fn run(self, stop: CancellationToken) {
        let (mut views, mut roles) = (self.store.views(), self.store.roles());
        let begin = || leader::Publisher::new(self.receivers.clone()).with_policy(self.policy);
        let mut publisher = begin();
        let mut count_at = 1;
        while !stop.is_cancelled() {
            let view = views.borrow_and_update().clone();
            let mut wake_at = None;
            if !self.store.is_leader() {
                publisher = begin();
            } else if let Some(work) = publisher.next(&view, clock::now()) {
                let ended = self.perform(work).await;
                match &ended {
                    Err(Error::Git(git::Error::Lost { .. })) => publisher.lost(),
                    ended => publisher.ended(ended.is_ok(), clock::now()),
                }
                if let Err(error) = ended {
                    self.stats.failures.fetch_add(1, Ordering::Relaxed);
                    tracing::warn!(
                        event = "export failed", %error,
                        "cannot push the cluster status to Git; will retry"
                    );
                    if matches!(&error, Error::Git(error) if error.is_rejection()) {
                        self.record_push_rejection(Some(&error.to_string())).await;
                    }
                }
                let pushed = self.stats.commits.load(Ordering::Relaxed);
                if let Some(commits_max) = self.commits_max.filter(|_| pushed >= count_at) {
                    count_at = pushed + COUNT_EVERY.min(commits_max.get()) as u64;
                    self.shorten(commits_max.get()).await;
                }
                continue;
            } else {
                if publisher.is_healthy() {
                    self.record_push_rejection(None).await;
                }
                wake_at = publisher.wake_at(&view, clock::now());
            }
            tokio::select! {
                () = stop.cancelled() => return,
                changed = views.changed() => if changed.is_err() { return },
                changed = roles.changed() => if changed.is_err() { return },
                () = clock::wait_until(wake_at) => {}
            }
        }
    }

    /// Shows in the main source whether the remote rejects pushes. A write that conflicts with
    /// another one is repeated after the next push.
    async fn record_push_rejection(&self, refusal: Option<&str>) {
        let recording = async {
            if let Some(write) = status_push::record(&self.store.view(), refusal, clock::now())? {
                self.store.propose(vec![write]).await?;
            }
            anyhow::Ok(())
        };
        if let Err(error) = recording.await {
            tracing::warn!(event = "source status not written", %error);
        }
    }

    /// Recreates the status branch if it is too long.
    async fn shorten(&self, commits_max: usize) {
        let (mirror, within) = (self.mirror.clone(), Duration::from_secs(PUSH_SECONDS_MAX));
        let shorten = move || {
            Ok(mirror.shorten(
                STATUS_BRANCH,
                EARLIER_STATUS_BRANCH,
                commits_max,
                &committer(),
                within,
            )?)
        };
        match tokio::task::spawn_blocking(shorten).await.unwrap_or_else(|e| Err(Error::Thread(e))) {
            Ok(false) => {}
            Ok(true) => tracing::info!(
                event = "status branch begun again",
                "recreated the status branch to shorten its history"
            ),
            Err(error) => tracing::warn!(
                event = "status branch stays long",
                %error,
                "allow force pushes to mainstay/*, or set source.statusCommitsMax to 0"
            ),
        }
    }

    async fn perform(&self, work: PublishWork) -> Result<(), Error> {
        let commands = match work {
            PublishWork::Notify(commands) => commands,
            PublishWork::PushStatus(view, scope) => {
                let term = self.store.roles().borrow().term;
                if !status(&self.mirror, &view, scope, term, &self.stats).await? {
                    return Ok(());
                }
                vec![Command::Exported(view.revision())]
            }
            PublishWork::Note(texts, commands) => {
                notes(&self.mirror, texts).await?;
                commands
            }
        };
        self.store.propose(commands).await?;
        Ok(())
    }
}

/// Pushes a status commit when a file of the branch changed; returns whether the branch now shows
/// changes that were not due yet.
async fn status(
    mirror: &Arc<Mirror>,
    view: &View,
    scope: StatusScope,
    term: u64,
    stats: &StatusWriterStats,
) -> Result<bool, Error> {
    let (mirror, view) = (mirror.clone(), view.clone());
    // A large commit changes thousands of files, which would block the threads of sessions and the
    // Raft log.
    let pushed = tokio::task::spawn_blocking(move || {
        let Some(commit) = status_commit(&view, term, scope) else { return Ok(None) };
        let commit = StatusCommit {
            whole: commit.whole,
            continues: commit.continues,
            changes: commit.files,
            message: git::Message::from_text(&commit.message)?.skipping_ci(),
            identity: vec!["Cluster".to_owned(), "Index".to_owned()],
        };
        let within = Duration::from_secs(PUSH_SECONDS_MAX);
        mirror.write_status(STATUS_BRANCH, &commit, &committer(), within).map(Some)
    });
    let Some(pushed) = pushed.await?? else { return Ok(false) };
    if pushed.attempts == 0 {
        return Ok(true);
    }
    stats.commits.fetch_add(1, Ordering::Relaxed);
    tracing::info!(event = "status pushed", commit = %pushed.commit, attempts = pushed.attempts);
    Ok(true)
}

async fn notes(mirror: &Arc<Mirror>, notes: BTreeMap<CommitId, String>) -> Result<(), Error> {
    if notes.is_empty() {
        return Ok(());
    }
    let mirror = mirror.clone();
    let written = tokio::task::spawn_blocking(move || {
        let within = Duration::from_secs(PUSH_SECONDS_MAX);
        mirror.write_notes(git::NOTES_REFERENCE, &notes, &committer(), within)
    });
    written.await??;
    Ok(())
}

/// The author of mainstay's own commits.
pub(crate) fn committer() -> Person {
    Person { name: "mainstay".into(), email: "mainstay@localhost".into(), at: clock::now() }
}
