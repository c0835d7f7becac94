//! The writes that wait to become a commit.

use std::{
    collections::VecDeque,
    sync::{Mutex, MutexGuard, PoisonError},
};

use apiserver::{CommitFailure, WriteRequest};
use model::CommitId;
use tokio::sync::oneshot;

use super::class;

/// Maximum number of waiting writes: at some 50 ms for each, the last one is done in time.
const WAITING_MAX: usize = 256;

/// Maximum number of writes in one commit, so that a user can still read it.
const GATHERED_MAX: usize = 64;

/// The answer to a write.
pub(super) type Answer = Result<CommitId, CommitFailure>;

/// One write, and the channel for its answer.
pub(super) struct Waiting {
    number: u64,
    pub(super) request: WriteRequest,
    answer: oneshot::Sender<Answer>,
}

impl Waiting {
    /// Sends the answer, if the client is still connected.
    pub(super) fn reply(self, answer: Answer) {
        drop(self.answer.send(answer));
    }
}

/// The waiting writes, in the order of their arrival.
#[derive(Default)]
pub(crate) struct Queue {
    inner: Mutex<Inner>,
}

#[derive(Default)]
struct Inner {
    waiting: VecDeque<Waiting>,
    next: u64,
}

impl Queue {
    /// Puts a write at the end of the queue; returns its number and the channel for its answer.
    pub(super) fn join(
        &self,
        request: WriteRequest,
    ) -> Result<(u64, oneshot::Receiver<Answer>), CommitFailure> {
        let mut inner = self.lock();
        if inner.waiting.len() >= WAITING_MAX {
            return Err(CommitFailure::not_now("too many pending writes"));
        }
        let (answer, answered) = oneshot::channel();
        let number = inner.next;
        inner.next += 1;
        inner.waiting.push_back(Waiting { number, request, answer });
        Ok((number, answered))
    }

    /// Removes a write from the queue; returns false when its commit is already under way.
    pub(super) fn leave(&self, number: u64) -> bool {
        let mut inner = self.lock();
        let before = inner.waiting.len();
        inner.waiting.retain(|waiting| waiting.number != number);
        inner.waiting.len() < before
    }

    /// Takes the writes for the next commit: the first waiting write, and the later writes that may
    /// share its commit. A write whose request has ended is abandoned.
    pub(super) fn take(&self) -> Vec<Waiting> {
        let mut inner = self.lock();
        inner.waiting.retain(|waiting| !waiting.answer.is_closed());
        let Some(first) = inner.waiting.pop_front() else { return Vec::new() };
        let mut taken = vec![first];
        let all = std::mem::take(&mut inner.waiting);
        for waiting in all {
            let same = class::may_share_commit(&taken[0].request, &waiting.request);
            match same && taken.len() < GATHERED_MAX {
                true => taken.push(waiting),
                false => inner.waiting.push_back(waiting),
            }
        }
        taken
    }

    /// Puts writes back that were not made, before all later ones.
    pub(super) fn put_back(&self, later: Vec<Waiting>) {
        let mut inner = self.lock();
        for waiting in later.into_iter().rev() {
            inner.waiting.push_front(waiting);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use model::Key;

    use super::*;

    fn request(key: &str, author: &str) -> WriteRequest {
        let key = Key::parse(key).unwrap();
        let author = author.to_owned();
        WriteRequest { key, before: None, after: None, author, via: String::new(), adopt: false }
    }

    fn names(taken: &[Waiting]) -> Vec<&str> {
        taken.iter().map(|waiting| waiting.request.key.name.as_str()).collect()
    }

    /// Must not happen: a commit with writes of two authors, a write that is made twice, or a write
    /// that waits forever.
    #[test]
    fn writes_are_batched_per_author_in_order() {
        let queue = Queue::default();
        let (numbers, _answers): (Vec<u64>, Vec<_>) = [
            ("ConfigMap/shop/a", "ada"),
            ("ConfigMap/shop/b", "bob"),
            ("ConfigMap/shop/c", "ada"),
            ("Freeze.mainstay.io//f", "ada"),
            ("ConfigMap/shop/d", "ada"),
            ("ConfigMap/shop/e", "bob"),
        ]
        .into_iter()
        .map(|(key, author)| queue.join(request(key, author)).unwrap())
        .unzip();
        assert!(queue.leave(numbers[4]), "whoever waits too long goes");
        assert!(!queue.leave(numbers[4]));
        let mut taken = queue.take();
        assert_eq!(names(&taken), ["a", "c"]);
        assert!(!queue.leave(numbers[0]), "it is being made");
        queue.put_back(taken.split_off(1));
        assert_eq!(names(&queue.take()), ["c"], "the freeze is a commit of its own");
        assert_eq!(names(&queue.take()), ["b", "e"]);
        assert_eq!(names(&queue.take()), ["f"]);
        assert!(queue.take().is_empty());
        let join = |_| queue.join(request("ConfigMap/shop/a", "ada")).unwrap();
        let _waiting: Vec<_> = (0..WAITING_MAX).map(join).collect();
        assert!(queue.join(request("ConfigMap/shop/a", "ada")).is_err());
        assert_eq!(queue.take().len(), GATHERED_MAX);
    }

    #[test]
    fn cancelled_write_is_dropped_from_the_queue() {
        let queue = Queue::default();
        drop(queue.join(request("ConfigMap/shop/a", "ada")).unwrap());
        let _waiting = queue.join(request("ConfigMap/shop/b", "bob")).unwrap();
        assert_eq!(names(&queue.take()), ["b"]);
        assert!(queue.take().is_empty());
    }
}
