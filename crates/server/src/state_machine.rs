//! The Raft state machine: applies log entries to State.

use std::{
    num::NonZero,
    sync::{Arc, mpsc::sync_channel},
    thread::{self, Scope},
};

use model::fnv1a;
use state::{Entry, LOG_VERSION, Outcome, Refusal, SnapshotObject, State, Unreadable, View};
use tokio::sync::watch;

/// Maximum number of threads that decode a snapshot's objects: more would only wait for the caller.
const DECODERS_MAX: usize = 3;

/// The number of objects that such a thread hands over at a time.
const DECODED_TOGETHER: usize = 256;

/// Applies entries to State and publishes a View after each group of them.
pub(super) struct StateMachine {
    state: State,
    views: watch::Sender<View>,
}

impl StateMachine {
    /// An empty State, and the channel for its Views.
    pub(super) fn new() -> (Self, watch::Receiver<View>) {
        Self::of(State::default())
    }

    /// Like [`new`](Self::new), starting from an existing State.
    pub(super) fn of(state: State) -> (Self, watch::Receiver<View>) {
        let (views, seen) = watch::channel(state.view().clone());
        (Self { state, views }, seen)
    }
}

impl raft::StateMachine for StateMachine {
    type Response = Vec<Outcome>;

    const FORMAT: u16 = LOG_VERSION;

    fn apply(&mut self, index: u64, _term: u64, entry: &[u8]) -> Result<Vec<Outcome>, String> {
        match Entry::read(entry) {
            Ok(entry) => Ok(self.state.apply(entry)),
            Err(Unreadable::Malformed(why)) => {
                Ok(vec![Outcome::Refused(Refusal::Misplaced(format!("entry: {why}")))])
            }
            Err(newer) => Err(format!("Raft log entry {index} was {newer}")),
        }
    }

    fn applied_batch(&mut self, _index: u64) {
        self.views.send_replace(self.state.view().clone());
    }

    fn snapshot(&self) -> Box<dyn FnOnce() -> Vec<u8> + Send> {
        let state = self.state.clone();
        Box::new(move || state.to_snapshot())
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), String> {
        self.state = thread::scope(|scope| {
            State::from_snapshot_with(snapshot, |texts| decode(scope, texts.into()))
        })?;
        Ok(())
    }

    fn digest(&self) -> u64 {
        let view = self.state.view();
        fnv1a(format!("{}:{}:{:?}", view.digest(), view.revision(), view.head()).as_bytes())
    }
}

/// Decodes the objects of a snapshot on several threads, which take turns. They stay few objects
/// ahead of the caller, since a decoded object is large.
fn decode<'scope>(
    scope: &'scope Scope<'scope, '_>,
    texts: Arc<[&'scope str]>,
) -> impl Iterator<Item = Result<SnapshotObject, String>> {
    let parts = texts.len().div_ceil(DECODED_TOGETHER);
    let threads = thread::available_parallelism().map_or(1, NonZero::get).min(DECODERS_MAX);
    let start = |first| {
        let (texts, (sender, decoded)) = (texts.clone(), sync_channel(2));
        scope.spawn(move || {
            let mut own = texts.chunks(DECODED_TOGETHER).skip(first).step_by(threads);
            let read = |part: &[&str]| Vec::from_iter(part.iter().map(|t| SnapshotObject::read(t)));
            // The caller stops reading at the first error.
            own.all(|part| sender.send(read(part)).is_ok())
        });
        decoded
    };
    let decoders: Vec<_> = (0..threads.min(parts)).map(start).collect();
    (0..parts).flat_map(move |part| {
        let lost = |_| vec![Err("an object decoder thread panicked".to_owned())];
        decoders[part % threads].recv().unwrap_or_else(lost)
    })
}

#[cfg(test)]
mod tests {
    use model::{Object, RequestId, Timestamp};
    use raft::StateMachine as _;
    use serde_json::json;
    use state::{Command, Expect, Op, Part};

    use super::*;

    #[test]
    fn large_snapshot_is_restored_atomically() {
        let put = |number: usize| {
            let meta = json!({"namespace": "default", "name": format!("map-{number}")});
            let value = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": meta});
            let object = Object::from_value(&value).unwrap();
            Op::Put { object, expect: Expect::Any, part: Part::Main }
        };
        let count = DECODED_TOGETHER * 12 + 1;
        let (mut state, write) = (State::default(), Command::Write((0..count).map(put).collect()));
        state.apply(Entry::new(RequestId(1), Timestamp(1), vec![write]));
        assert_eq!(state.view().revision().0, count as u64);
        let (snapshot, (mut machine, _)) = (state.to_snapshot(), StateMachine::new());
        let text = String::from_utf8_lossy(&snapshot);
        let nameless = text.replace(r#""name":"map-1000","#, "");
        assert_eq!(machine.restore(nameless.as_bytes()).unwrap_err(), "metadata.name is required");
        machine.restore(&snapshot).unwrap();
        assert_eq!(machine.state.view().digest(), state.view().digest());
        assert!(machine.state.to_snapshot() == snapshot);
    }
}
