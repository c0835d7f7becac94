//! Turns API writes into commits: the leader makes one commit after the other.
//!
//! [`leader::Writer`] decides each step. While a commit is under way, further writes of one author
//! gather for the next commit.

mod class;
mod deliver;
mod gather;
mod message;
mod plaintext_file;
pub(crate) mod queue;
mod unit;

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use apiserver::{CommitFailure, Draft, WriteRequest};
use kinds::UnpushedCommit;
use leader::{WriteKind, Writer};
use model::{CommitId, FileChanges};
use render::Layout;
use state::View;
use tokio::{
    sync::{
        MutexGuard,
        oneshot::{self, error::TryRecvError},
    },
    time::{Instant, timeout},
};

use self::{
    gather::{CommitDraft, WriteOutcome, gather, gather_until},
    queue::Answer,
};
use crate::{clock, error::Error, source::SourceSync, status::status_writer};

pub(crate) use self::{
    deliver::LocalCommit,
    gather::{EditBase, edit_object},
    message::author,
};

/// Seconds that a write waits for earlier writes: half of the time that a request may take, so that
/// the client still gets the reason.
const WAIT_SECONDS_MAX: u64 = 30;

/// Time after which no further write is added to a commit, so that the writes of other authors get
/// their turn before [`WAIT_SECONDS_MAX`].
const GATHER_TIME_MAX: Duration = Duration::from_secs(20);

/// The id that Git uses in place of a missing commit.
const NO_COMMIT: &str = "0000000000000000000000000000000000000000";

/// The error of a write whose commit was interrupted.
const BROKEN_OFF: &str =
    "the write was interrupted and may have been committed: read the object before you retry";

/// The error of a write that did not get its turn.
const TOO_SLOW: &str = "timed out waiting for earlier writes or the remote";

impl SourceSync {
    /// Makes a commit of a write, and accepts the commit. Leader only.
    ///
    /// While a commit is under way, writes wait. The first waiting write that gets the lock makes
    /// one commit of all waiting writes of its author.
    pub async fn commit(&self, request: WriteRequest) -> Answer {
        self.may_write()?;
        let (number, mut answered) = self.writes.join(class::with_scopes(request))?;
        let wait = Duration::from_secs(WAIT_SECONDS_MAX);
        tokio::select! {
            biased;
            answer = &mut answered => answer.unwrap_or_else(|_| Err(CommitFailure::not_now(BROKEN_OFF))),
            commit_lock = timeout(wait, self.commit_lock.lock()) => match commit_lock {
                Ok(_lock) => self.drain_queue(&mut answered).await,
                Err(_) if self.writes.leave(number) => {
                    Err(CommitFailure::not_now(TOO_SLOW))
                }
                Err(_) => answered.await.unwrap_or_else(|_| Err(CommitFailure::not_now(BROKEN_OFF))),
            }
        }
    }

    /// Makes commits of the waiting writes until the write of `answered` has its answer. The caller
    /// holds the lock.
    async fn drain_queue(&self, answered: &mut oneshot::Receiver<Answer>) -> Answer {
        loop {
            match answered.try_recv() {
                Ok(answer) => return answer,
                Err(TryRecvError::Closed) => return Err(CommitFailure::not_now(BROKEN_OFF)),
                Err(TryRecvError::Empty) => {}
            }
            let batch = self.writes.take();
            if batch.is_empty() {
                return Err(CommitFailure::not_now(BROKEN_OFF));
            }
            let requests = batch.iter().map(|waiting| waiting.request.clone()).collect();
            let answers = self.make(requests).await;
            let mut later = Vec::new();
            for (waiting, answer) in batch.into_iter().zip(answers) {
                match answer {
                    Some(answer) => waiting.reply(answer),
                    None => later.push(waiting),
                }
            }
            self.writes.put_back(later);
        }
    }

    /// Makes one commit of several writes; `None` for a write that must wait for the next commit.
    async fn make(&self, requests: Arc<[WriteRequest]>) -> Vec<Option<Answer>> {
        let outcomes = Mutex::new(vec![WriteOutcome::Made; requests.len()]);
        let kind = requests.first().map_or(WriteKind::Change, class::kind);
        let make = |view, parent| self.store_commit(view, parent, requests.clone(), &outcomes);
        let result = self.deliver(kind, make).await;
        let outcomes = outcomes.into_inner().unwrap_or_else(PoisonError::into_inner);
        let answer = |outcome| match outcome {
            WriteOutcome::Made => Some(result.clone()),
            WriteOutcome::Refused(why) => Some(Err(why)),
            WriteOutcome::Later => None,
        };
        outcomes.into_iter().map(answer).collect()
    }

    /// Waits until no other commit is under way.
    pub(crate) async fn lock_commits(&self) -> Result<MutexGuard<'_, ()>, CommitFailure> {
        let commit_lock =
            timeout(Duration::from_secs(WAIT_SECONDS_MAX), self.commit_lock.lock()).await;
        commit_lock.map_err(|_| CommitFailure::not_now(TOO_SLOW))
    }

    /// The changes that a write would make to its files, at the applied commit.
    pub async fn draft(&self, request: WriteRequest) -> Result<Draft, CommitFailure> {
        self.may_write()?;
        let (view, request) = (self.store.view(), class::with_scopes(request));
        let base = Writer::new(&self.name, self.tip().await?, class::kind(&request)).base(&view)?;
        let (mirror, is_planned) = (self.mirror.clone(), !request.adopt);
        let drafted = move |edit_base: &EditBase<'_>| {
            let gathered = gather(edit_base, std::slice::from_ref(&request));
            if let Some(WriteOutcome::Refused(why)) = gathered.outcomes.first().cloned() {
                return Err(why);
            }
            let is_own = |file: &&String| !Layout::is_kustomization(file);
            let mut files = gathered.changes.keys();
            let file = files.clone().find(is_own).or_else(|| files.next());
            let file = file.cloned().ok_or(CommitFailure::Exists)?;
            let mut patch = String::new();
            for (path, new) in &gathered.changes {
                let old = edit_base.reader.read_path(edit_base.known.commit(), path);
                let old = old.map_err(|e| of_git(&e))?;
                let one = git::patch(path, old.as_deref(), new.as_deref());
                patch += &one.map_err(|e| of_git(&e))?;
            }
            let (source, subject) = (edit_base.source.to_owned(), gathered.message.subject.clone());
            // No ref leads to this commit.
            let commit = store(&mirror, Some(edit_base.known.commit()), gathered, &request.author);
            Ok((
                Draft { patch, file, source, subject, plan: None },
                commit.map_err(|e| of_git(&e))?,
            ))
        };
        let draft = self.in_repository(&view, move |repository| {
            repository.with_edit_base(Some(&base), drafted)
        });
        let (mut draft, commit) = draft.await.and_then(|draft| draft).map_err(unavailable)??;
        if let Some(commit) = commit.filter(|_| is_planned) {
            let plan = self.plan_draft(commit.id).await;
            draft.plan = Some(plan.map_err(|failure| CommitFailure::not_now(failure.message))?);
        }
        Ok(draft)
    }

    /// Rejects a write when the cluster would reject the resulting commit for its signature.
    pub(crate) fn may_write(&self) -> Result<(), CommitFailure> {
        let refused = |why: &str| Err(CommitFailure::Forbidden(why.to_owned()));
        match &self.spec.verify {
            Some(verify) if verify.approval => refused(
                "every change requires approval by another person: commit the change to Git",
            ),
            Some(_) if !self.mirror.signs() => refused(
                "commits must be signed, but the servers have no signing key: set source.signingKeyFile, or \
                 commit the change to Git",
            ),
            _ => Ok(()),
        }
    }

    /// Edits the files of `parent`, checks them and stores the commit; `outcomes` gets which writes
    /// it has.
    async fn store_commit(
        &self,
        view: View,
        parent: Option<CommitId>,
        requests: Arc<[WriteRequest]>,
        outcomes: &Mutex<Vec<WriteOutcome>>,
    ) -> Result<Option<LocalCommit>, CommitFailure> {
        let stored = self.in_repository(&view, move |repository| {
            let start = Instant::now();
            let is_late = || start.elapsed() > GATHER_TIME_MAX;
            let mut draft = repository
                .with_edit_base(parent.as_ref(), |g| gather_until(g, &requests, is_late))?;
            let each = std::mem::take(&mut draft.outcomes);
            let first = requests.first().filter(|_| each.contains(&WriteOutcome::Made));
            let commit =
                first.map(|first| store(&repository.mirror, parent.as_ref(), draft, &first.author));
            Ok((each, commit.transpose().map(Option::flatten)))
        });
        let (each, commit) = stored.await.and_then(|stored| stored).map_err(unavailable)?;
        *outcomes.lock().unwrap_or_else(PoisonError::into_inner) = each;
        commit.map_err(|error| match error {
            git::Error::Moved { .. } => CommitFailure::Exists,
            error => of_git(&error),
        })
    }
}

/// Stores a draft as a commit, unless it changes no file. Without a parent, it is pushed as the
/// first commit of the branch, unless another one came first.
fn store(
    mirror: &git::Mirror,
    parent: Option<&CommitId>,
    CommitDraft { changes, message, .. }: CommitDraft,
    user: &str,
) -> git::Result<Option<LocalCommit>> {
    let (author, us) = (author(user, clock::now()), status_writer::committer());
    let id = match parent {
        None => {
            let within = deliver::remote_timeout(WriteKind::Change);
            let (id, is_new) = mirror.begin(&changes, &message, &author, &us, within)?;
            let moved = git::Error::Moved { reference: "the branch".to_owned(), attempts: 1 };
            Some(is_new.then_some(id).ok_or(moved)?)
        }
        Some(parent) => {
            let changes: FileChanges =
                changes.into_iter().map(|(p, new)| (p, new.into())).collect();
            let files = mirror.scratch(parent, &changes)?;
            let is_changed = !mirror.reader()?.changed_paths(parent, &files)?.is_empty();
            is_changed.then(|| mirror.commit(parent, &files, &message, &author, &us)).transpose()?
        }
    };
    Ok(id.map(|id| {
        let (subject, text) = (message.subject, id.to_string());
        LocalCommit { id, entry: UnpushedCommit { id: text, subject, ..UnpushedCommit::default() } }
    }))
}

/// The id of the commit before the first one.
pub(crate) fn no_commit() -> CommitId {
    CommitId::parse(NO_COMMIT).expect("forty digits are a valid id")
}

/// An error of the sync handle, as the failure of a write.
pub(crate) fn unavailable(error: Error) -> CommitFailure {
    match &error {
        Error::Git(error) => of_git(error),
        other => CommitFailure::not_now(other),
    }
}

/// An error of the remote, as the failure of a write.
fn of_git(error: &git::Error) -> CommitFailure {
    if error.is_rejection() {
        CommitFailure::Forbidden(error.to_string())
    } else {
        CommitFailure::not_now(error)
    }
}

#[cfg(test)]
mod tests;
