//! Hands the responses of a node's replicas to the clients that wait for them.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
};

use replication_core::{
    command::{Response, Sequence},
    journal::Entry,
    responses::Responses,
};
use tokio::sync::oneshot;

use crate::lock;

type Waiter = oneshot::Sender<Arc<Response>>;

#[derive(Default)]
pub(crate) struct Waiting(Mutex<(Responses, BTreeMap<Sequence, Vec<Waiter>>)>);

impl Waiting {
    pub(crate) fn answer(&self, entry: &Entry, digest: u64, response: Response) {
        let ((responses, waiters), response) = (&mut *lock(&self.0), Arc::new(response));
        for waiter in waiters.remove(&entry.sequence).unwrap_or_default() {
            waiter.send(response.clone()).unwrap_or_default();
        }
        responses.insert(entry, digest, response);
    }

    pub(crate) fn stored(&self, sequence: Sequence, digest: Option<u64>) -> Option<Arc<Response>> {
        lock(&self.0).0.get(sequence, digest)
    }

    /// The first response to a request, once a replica on this node has given one.
    pub(crate) fn first(&self, sequence: Sequence) -> oneshot::Receiver<Arc<Response>> {
        let ((responses, waiters), (sender, receiver)) = (&mut *lock(&self.0), oneshot::channel());
        match responses.get(sequence, None) {
            Some(response) => sender.send(response).unwrap_or_default(),
            None => waiters.entry(sequence).or_default().push(sender),
        }
        receiver
    }

    /// Forgets the clients that no longer wait.
    pub(super) fn prune(&self) {
        lock(&self.0).1.retain(|_, waiters| {
            waiters.retain(|waiter| !waiter.is_closed());
            !waiters.is_empty()
        });
    }
}
