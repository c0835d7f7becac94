//! Simulated kubectl clients that write, read and watch objects while the cluster runs.

use std::time::Duration;

use k8s_openapi::api::core::v1::ConfigMap;
use model::{Key, Object, Revision};
use rand::Rng;
use serde_json::json;
use state::{Change, Command, Expect, Op, Outcome, Part, Refusal, View};

use super::{
    defect::Defect,
    event::{Request, SimEvent},
    history::{Answer, Content, Operation},
    world::World,
};

/// The objects that clients write; few, so that clients contend for each.
const OBJECTS: [&str; 3] = ["kubectl-a", "kubectl-b", "kubectl-c"];

/// The longest time between a response and the next call.
const PAUSE_MS: u64 = 4000;

/// The fraction of lost responses: one in this many.
const LOST_ONE_IN: u32 = 8;

/// The first characters of the names in [`OBJECTS`].
const PREFIX: &str = "kubectl-";

/// A kubectl user.
#[derive(Clone, Debug, Default)]
pub(super) struct Client {
    /// The last response about an object: its content and its revision.
    known: Option<(&'static str, Content, Revision)>,
    watch: Option<OpenWatch>,
    /// Whether the client has stopped making calls, and only reads its watch.
    is_done: bool,
}

impl Client {
    /// Forgets the responses of a lost cluster.
    pub(super) fn forget(&mut self) {
        (self.known, self.watch) = (None, None);
    }
}

/// A watch that a client reads.
#[derive(Clone, Copy, Debug)]
struct OpenWatch {
    /// Its number in the history.
    number: usize,
    server: usize,
    cursor: Revision,
}

fn key_of(object: &str) -> Key {
    Key::of::<ConfigMap>("default", object)
}

fn content_of(object: Option<&Object>) -> Content {
    object?.view::<ConfigMap>()?.data.as_ref()?.get("n")?.parse().ok()
}

impl World {
    /// Sets the number of kubectl clients.
    pub(super) fn set_clients(&mut self, count: usize) {
        self.clients = vec![Client::default(); count];
        (0..count).for_each(|client| self.call_later(client));
    }

    /// Stops clients from starting new calls.
    pub(super) fn end_calls(&mut self) {
        self.clients.iter_mut().for_each(|client| client.is_done = true);
    }

    fn call_later(&mut self, client: usize) {
        if self.clients.get(client).is_none_or(|client| client.is_done) {
            return;
        }
        let pause = self.rng.random_range(PAUSE_MS / 8..PAUSE_MS);
        self.schedule(self.now + Duration::from_millis(pause), SimEvent::Call { client });
    }

    /// Lets a client read its watch and begin its next call.
    pub(super) fn call(&mut self, client: usize) {
        self.read_watch(client);
        let calls = self.clients.get(client).filter(|client| !client.is_done);
        let Some(known) = calls.map(|client| client.known) else { return };
        let object = OBJECTS[self.rng.random_range(0..OBJECTS.len())];
        self.writes += 1;
        let new = Some(self.writes);
        let (operation, over) = match (known, self.rng.random_range(0..6)) {
            // The client edits an object that it read earlier.
            (Some((at, from, over)), 0 | 1) if at == object => {
                (Operation::Exchange { from, to: new }, over)
            }
            (_, 0 | 1) => (Operation::Exchange { from: None, to: new }, Revision(0)),
            (_, 2) => (Operation::Write(new), Revision(0)),
            (_, 3) => (Operation::Write(None), Revision(0)),
            _ => (Operation::Read, Revision(0)),
        };
        let call = self.history.begin(object, operation);
        let request = Request { client, cluster: self.clusters, call, object, operation, over };
        let after = self.latency(50);
        self.schedule(self.now + after, SimEvent::Serve(request));
    }

    /// Has a server handle a request.
    pub(super) fn serve(&mut self, request: Request) {
        let Request { client, cluster, call, object, operation, .. } = request;
        // The servers of a lost cluster do not respond.
        if cluster == self.clusters {
            let (answer, known) = match operation {
                Operation::Read => self.handle_read(object),
                _ => (self.handle_write(&request), None),
            };
            let is_lost = self.chaos && self.rng.random_ratio(1, LOST_ONE_IN);
            if !is_lost {
                self.history.end(call, answer);
                if let Some(client) = self.clients.get_mut(client) {
                    client.known = known;
                }
            }
        }
        self.call_later(client);
    }

    /// A read through any server: a follower responds once it has caught up with the leader.
    fn handle_read(
        &mut self,
        object: &'static str,
    ) -> (Answer, Option<(&'static str, Content, Revision)>) {
        let silence = (Answer::Silence, None);
        let Some(server) = self.some_server().filter(|_| self.log.can_write()) else {
            return silence;
        };
        if self.planted != Some(Defect::StaleRead) {
            self.log.follow(server);
            if self.log.is_behind(server) {
                return silence;
            }
        }
        let view = self.log.servers[server].state.view();
        let there = view.object(&key_of(object));
        let (content, revision) = (content_of(there), there.map(Object::revision));
        (Answer::Found(content), Some((object, content, revision.unwrap_or_default())))
    }

    fn handle_write(&mut self, request: &Request) -> Answer {
        let key = key_of(request.object);
        let put = |content: u64, expect| {
            let value = json!({
                "apiVersion": "v1", "kind": "ConfigMap",
                "metadata": { "name": request.object, "namespace": "default" },
                "data": { "n": content.to_string() },
            });
            let object = Object::from_value(&value).ok()?;
            Some(Op::Put { object, expect, part: Part::Main })
        };
        let is_blind = self.planted == Some(Defect::LostUpdate);
        let op = match request.operation {
            Operation::Write(Some(content)) => put(content, Expect::Any),
            Operation::Exchange { to: Some(content), .. } if is_blind => put(content, Expect::Any),
            Operation::Exchange { from: None, to: Some(content) } => put(content, Expect::Absent),
            Operation::Exchange { to: Some(content), .. } => put(content, Expect::At(request.over)),
            _ => Some(Op::Delete { key, uid: String::new(), grace_seconds: None }),
        };
        let outcomes = self.propose(vec![Command::Write(op.into_iter().collect())]);
        match outcomes.ok().and_then(|outcomes| outcomes.into_iter().next()) {
            // The entry may still be in the log.
            None => Answer::Silence,
            Some(Outcome::Done(revision)) => Answer::Done(revision),
            Some(Outcome::Refused(
                Refusal::AlreadyExists(_) | Refusal::NotFound(_) | Refusal::Conflict { .. },
            )) => Answer::Refused,
            Some(Outcome::Refused(refusal)) => {
                self.fail(format!("{:?} was rejected: {refusal}", request.operation));
                Answer::Silence
            }
        }
    }

    fn some_server(&mut self) -> Option<usize> {
        let up = self.log.servers.iter().enumerate().filter(|(_, server)| server.up);
        let up: Vec<usize> = up.map(|(number, _)| number).collect();
        (!up.is_empty()).then(|| up[self.rng.random_range(0..up.len())])
    }

    /// Reads the events of a client's watch, from another server if its own is down.
    fn read_watch(&mut self, client: usize) {
        let Some(mut watch) = self.clients.get(client).map(|client| client.watch) else { return };
        if watch.is_none_or(|watch| !self.log.servers[watch.server].up) {
            let Some(server) = self.some_server() else { return };
            let cursor = self.log.servers[server].state.view().revision();
            let begin = || OpenWatch { number: self.history.watch(cursor), server, cursor };
            watch = Some(watch.map_or_else(begin, |watch| OpenWatch { server, ..watch }));
        }
        let Some(open) = &mut watch else { return };
        let view = self.log.servers[open.server].state.view().clone();
        // A lagging server returns nothing until it is ahead of the client.
        if view.revision() > open.cursor {
            self.read_events(open, &view);
        }
        self.clients[client].watch = watch;
    }

    fn read_events(&mut self, watch: &mut OpenWatch, view: &View) {
        match view.changes_since(watch.cursor) {
            // The history no longer goes back that far: the client relists and starts a new watch.
            None => watch.number = self.history.watch(view.revision()),
            Some(changes) => {
                let is_ours = |change: &&Change| {
                    change.key.is::<ConfigMap>() && change.key.name.starts_with(PREFIX)
                };
                let gap = usize::from(self.planted == Some(Defect::WatchGap));
                for change in changes.filter(is_ours).skip(gap) {
                    let content = content_of(change.new.as_ref());
                    self.history.event(watch.number, change.revision, &change.key.name, content);
                }
                self.history.reached(watch.number, view.revision());
            }
        }
        watch.cursor = view.revision();
    }

    /// Validates all responses so far. Final reads show whether anything was lost.
    pub(super) fn examine_history(&mut self) {
        if self.history.calls() == 0 {
            return self.check_history();
        }
        for object in OBJECTS {
            let call = self.history.begin(object, Operation::Read);
            let (answer, _) = self.handle_read(object);
            self.history.end(call, answer);
        }
        (0..self.clients.len()).for_each(|client| self.read_watch(client));
        self.check_history();
    }

    /// Validates the responses that clients received, without further reads.
    pub(super) fn check_history(&mut self) {
        if let Some(text) = self.history.judge().into_iter().next() {
            self.fail(text);
        }
    }
}
