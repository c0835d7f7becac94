//! Turns API writes into commits: the leader makes one commit after the other.
//!
//! [`lead::Writer`] decides each step. While a commit is under way, further writes of one author
//! gather for the next commit.

mod gather;
mod queue;
mod sheet;
mod words;

use std::{
    sync::{Arc, PoisonError},
    time::Duration,
};

use api::{CommitFailure, Draft, WriteRequest};
use git::Mirror;
use kinds::Freeze;
use lead::{PushEnd, WriteWork, Writer};
use model::CommitId;
use render::Layout;
use state::{MAIN_SOURCE, View};
use tokio::{
    sync::oneshot::{self, error::TryRecvError},
    time::{Instant, timeout, timeout_at},
};

use self::{
    gather::{CommitDraft, Ground, WriteOutcome, gather},
    queue::Answer,
};
use super::{
    clock, export,
    import::{Importer, bases_of},
    rendered_commit::RenderedCommit,
};
use crate::import_error::{Error, again_if_head_moved};

pub(super) use queue::Queue;

/// Seconds that a write waits for earlier writes: half of the time that a request may take, so that
/// the client still gets the reason.
const WAIT_SECONDS_MAX: u64 = 30;

/// Seconds that a push may take, from connecting to the last byte.
const PUSH_SECONDS_MAX: u64 = 30;

/// Seconds that this server's View may take to show an entry that its own log has applied.
const SHOWN_SECONDS_MAX: u64 = 10;

/// The id that Git uses in place of a missing commit.
const NO_COMMIT: &str = "0000000000000000000000000000000000000000";

/// The error of a write whose commit was interrupted.
const BROKEN_OFF: &str =
    "the write was interrupted and may have been committed: read the object before you retry";

/// The outcome of each write, and of the push of the commit.
type PushOutcome = (Vec<WriteOutcome>, Result<PushEnd, CommitFailure>);

impl Importer {
    /// Makes a commit of a write, and admits the commit. Leader only.
    ///
    /// While a commit is under way, writes wait. The first waiting write that gets the lock makes
    /// one commit of all waiting writes of its author.
    pub(super) async fn commit(&self, request: WriteRequest) -> Answer {
        self.may_write()?;
        let (number, mut answered) = self.writes.join(request)?;
        let wait = Duration::from_secs(WAIT_SECONDS_MAX);
        tokio::select! {
            biased;
            answer = &mut answered => answer.unwrap_or_else(|_| Err(CommitFailure::not_now(BROKEN_OFF))),
            turn = timeout(wait, self.turn.lock()) => match turn {
                Ok(_turn) => self.work_off(&mut answered).await,
                Err(_) if self.writes.leave(number) => {
                    Err(CommitFailure::not_now("those before it, or the remote, took too long"))
                }
                Err(_) => answered.await.unwrap_or_else(|_| Err(CommitFailure::not_now(BROKEN_OFF))),
            }
        }
    }

    /// Makes commits of the waiting writes until the write of `answered` has its answer. The caller
    /// holds the lock.
    async fn work_off(&self, answered: &mut oneshot::Receiver<Answer>) -> Answer {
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
                    Some(answer) => waiting.tell(answer),
                    None => later.push(waiting),
                }
            }
            self.writes.put_back(later);
        }
    }

    /// Makes one commit of several writes; `None` for a write that must wait for the next commit.
    async fn make(&self, requests: Arc<[WriteRequest]>) -> Vec<Option<Answer>> {
        let mut outcomes = requests.iter().map(|_| WriteOutcome::Made).collect();
        let result = self.write(requests, &mut outcomes).await;
        let answer = |outcome| match outcome {
            WriteOutcome::Made => Some(result.clone()),
            WriteOutcome::Refused(why) => Some(Err(why)),
            WriteOutcome::Later => None,
        };
        outcomes.into_iter().map(answer).collect()
    }

    /// Does the work for one commit. `outcomes` gets which writes the commit has.
    async fn write(
        &self,
        requests: Arc<[WriteRequest]>,
        outcomes: &mut Vec<WriteOutcome>,
    ) -> Answer {
        let mut writer = self.writer(&requests).await?;
        let (mut views, mut shown_by) = (self.store.views(), Instant::now());
        loop {
            let view = views.borrow_and_update().clone();
            match writer.next(&view)? {
                WriteWork::Look => writer.looked(self.look_or_begin().await?),
                WriteWork::Push(base) => {
                    let (each, end) = self.push(view, base, requests.clone()).await?;
                    if end != Ok(PushEnd::Moved) {
                        *outcomes = each;
                    }
                    writer.pushed(end?);
                }
                WriteWork::Admit(commit) => {
                    again_if_head_moved(|| self.consider(&commit)).await.map_err(unavailable)?;
                    shown_by = Instant::now() + Duration::from_secs(SHOWN_SECONDS_MAX);
                }
                WriteWork::Wait(late) => {
                    let changed = timeout_at(shown_by, views.changed()).await;
                    changed.ok().and_then(Result::ok).ok_or(late)?;
                }
                WriteWork::Answer(commit) => return Ok(commit),
            }
        }
    }

    async fn writer(&self, requests: &[WriteRequest]) -> Result<Writer, CommitFailure> {
        let changes_freeze = requests.iter().any(|request| request.key.is::<Freeze>());
        Ok(Writer::new(self.tip().await?, changes_freeze))
    }

    /// Fetches from the remote, and returns the tip. `None` when the branch does not exist yet: no
    /// commit of it ever ran, and the repository has no branches.
    async fn look_or_begin(&self) -> Result<Option<CommitId>, CommitFailure> {
        match self.look().await {
            Ok(_) => self.tip().await,
            Err(Error::Git(missing @ git::Error::Missing { .. }))
                if self.store.view().head().is_none() =>
            {
                let (mirror, within) = (self.mirror.clone(), Duration::from_secs(PUSH_SECONDS_MAX));
                let unborn = tokio::task::spawn_blocking(move || mirror.is_unborn(within)).await;
                match unborn.map_err(CommitFailure::not_now)? {
                    Ok(true) => Ok(None),
                    Ok(false) => Err(of_git(&missing)),
                    Err(error) => Err(of_git(&error)),
                }
            }
            Err(error) => Err(unavailable(error)),
        }
    }

    /// The changes that a write would make to its files, at the running commit.
    pub(super) async fn draft(&self, request: WriteRequest) -> Result<Draft, CommitFailure> {
        self.may_write()?;
        let view = self.store.view();
        let base = self.writer(std::slice::from_ref(&request)).await?.base(&view)?;
        let drafted = move |ground: &Ground<'_>, _: &Mirror| {
            let gathered = gather(ground, &[request]);
            if let Some(WriteOutcome::Refused(why)) = gathered.outcomes.into_iter().next() {
                return Err(why);
            }
            let is_own = |file: &&String| !Layout::is_kustomization(file);
            let mut files = gathered.changes.keys();
            let file = files.clone().find(is_own).or_else(|| files.next());
            let file = file.cloned().ok_or(CommitFailure::Exists)?;
            let mut patch = String::new();
            for (path, new) in &gathered.changes {
                let old = ground.reader.read_path(ground.known.commit(), path);
                let old = old.map_err(|e| of_git(&e))?;
                let one = git::patch(path, old.as_deref(), new.as_deref());
                patch += &one.map_err(|e| of_git(&e))?;
            }
            Ok(Draft { patch, file })
        };
        self.on_ground(view, Some(base), drafted).await
    }

    /// Refuses a write when the cluster would refuse the resulting commit for its signature.
    fn may_write(&self) -> Result<(), CommitFailure> {
        let refused = |why: &str| Err(CommitFailure::Forbidden(why.to_owned()));
        match &self.spec.verify {
            Some(verify) if verify.approval => {
                refused("every change needs the approval of another person: commit it")
            }
            Some(_) if !self.mirror.signs() => refused(
                "every commit has to be signed, and the servers have no key: set \
                 source.signingKeyFile, or commit it",
            ),
            _ => Ok(()),
        }
    }

    async fn tip(&self) -> Result<Option<CommitId>, CommitFailure> {
        let mirror = self.mirror.clone();
        let tip = tokio::task::spawn_blocking(move || mirror.tip()).await;
        tip.map_err(CommitFailure::not_now)?.map_err(|e| of_git(&e))
    }

    /// Edits the files, checks them and pushes the commit.
    async fn push(
        &self,
        view: View,
        base: Option<CommitId>,
        requests: Arc<[WriteRequest]>,
    ) -> Result<PushOutcome, CommitFailure> {
        let pushed = move |ground: &Ground<'_>, mirror: &Mirror| {
            let CommitDraft { outcomes, changes, message } = gather(ground, &requests);
            let Some(first) = requests.first().filter(|_| outcomes.contains(&WriteOutcome::Made))
            else {
                return Ok((outcomes, Ok(PushEnd::Nothing)));
            };
            let (within, base) = (Duration::from_secs(PUSH_SECONDS_MAX), ground.known.commit());
            let (author, us) = (words::author(&first.author, clock::now()), export::us());
            if ground.begins {
                let push = match mirror.begin(&changes, &message, (&author, &us), within) {
                    Ok((commit, true)) => Ok(PushEnd::Done(commit)),
                    Ok((_, false)) => Ok(PushEnd::Moved),
                    Err(error) => Err(of_git(&error)),
                };
                return Ok((outcomes, push));
            }
            let push = match mirror.change(base, &changes, &message, &author, &us, within) {
                Ok(pushed) if pushed.attempts == 0 => Ok(PushEnd::Nothing),
                Ok(pushed) => Ok(PushEnd::Done(pushed.commit)),
                Err(git::Error::Moved { .. }) => Ok(PushEnd::Moved),
                Err(error) => Err(of_git(&error)),
            };
            Ok((outcomes, push))
        };
        self.on_ground(view, base, pushed).await
    }

    /// Runs `work` with the files of a commit, or with no files, on a thread that may block.
    async fn on_ground<T: Send + 'static>(
        &self,
        view: View,
        base: Option<CommitId>,
        work: impl FnOnce(&Ground<'_>, &Mirror) -> Result<T, CommitFailure> + Send + 'static,
    ) -> Result<T, CommitFailure> {
        let (mirror, shared, spec) = (self.mirror.clone(), self.known.clone(), self.spec.clone());
        let keyring = self.keyring.clone();
        let work = move || {
            let before = shared.lock().unwrap_or_else(PoisonError::into_inner).clone();
            let none = || CommitId::parse(NO_COMMIT).expect("forty digits are an id");
            let known = match &base {
                Some(base) => {
                    let with = (&*keyring, bases_of(&mirror, &view, MAIN_SOURCE));
                    let open = || mirror.reader();
                    RenderedCommit::read_from(&open, base, &spec.path, before, with)
                        .map_err(unavailable)?
                }
                None => RenderedCommit::nothing(&none()),
            };
            let reader = mirror.reader().map_err(|e| of_git(&e))?;
            let now = clock::now();
            let (reader, known, keyring) = (&reader, &known, &*keyring);
            let (view, spec, begins) = (&view, &spec, base.is_none());
            let ground = Ground { reader, known, view, spec, keyring, now, begins };
            work(&ground, &mirror)
        };
        tokio::task::spawn_blocking(work).await.map_err(CommitFailure::not_now)?
    }
}

fn unavailable(error: Error) -> CommitFailure {
    match &error {
        Error::Git(error) => of_git(error),
        other => CommitFailure::not_now(other),
    }
}

/// An error of the remote, as the failure of a write.
fn of_git(error: &git::Error) -> CommitFailure {
    match error {
        git::Error::Rejected { .. } | git::Error::Denied { .. } | git::Error::Reference { .. } => {
            CommitFailure::Forbidden(error.to_string())
        }
        other => CommitFailure::not_now(other),
    }
}

#[cfg(test)]
mod tests;
