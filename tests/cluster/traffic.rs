//! Clients that read, write and watch on all servers during a test. Their history is checked as in
//! simulated clusters.

use std::{
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    sync::{
        Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    thread,
    time::Duration,
};

use mainstay::{
    model::Revision,
    sim::history::{Answer, Content, History, Operation},
};
use serde_json::{Value, json};

use super::{
    client::{Client, LAB},
    world::{World, until},
};

const MAPS: &str = "/api/v1/namespaces/lab/configmaps";

/// Writes before the clients switch to another object: checking an object's history is quadratic in
/// its calls.
const WRITES_PER_OBJECT: u64 = 200;

/// The pause of a client between two rounds.
const PAUSE: Duration = Duration::from_millis(40);

/// The clients and their recorded history.
#[derive(Default)]
pub(crate) struct Traffic {
    history: Mutex<History>,
    /// The number of writes that were sent; each has its number as its content.
    sent: AtomicU64,
    acknowledged: AtomicU64,
    events: AtomicU64,
    is_over: AtomicBool,
}

impl Traffic {
    /// Runs `work` while each of the nodes 1 to `servers` has a client, whether its server runs or
    /// not. Panics when a promise to the clients was broken.
    pub(crate) fn during(w: &World, servers: u8, work: impl FnOnce(&Self)) {
        w.healthy(1, &w.push(&[("lab.yaml", LAB)], "A namespace for clients"));
        let traffic = &Self::default();
        thread::scope(|scope| {
            for server in 1..=servers {
                scope.spawn(move || traffic.write(&Client::new(w), server));
            }
            scope.spawn(|| traffic.watch(&Client::new(w), servers));
            let ended = catch_unwind(AssertUnwindSafe(|| {
                traffic.goes_on();
                work(traffic);
                traffic.goes_on();
            }));
            traffic.is_over.store(true, Relaxed);
            ended.unwrap_or_else(|panic| resume_unwind(panic));
        });
        thread::scope(|scope| drop(scope.spawn(|| traffic.read_all(&Client::new(w), servers))));
        let history = traffic.history.lock().unwrap();
        let [writes, events] = [&traffic.acknowledged, &traffic.events].map(|n| n.load(Relaxed));
        eprintln!("{} calls, {writes} acknowledged writes, {events} events", history.calls());
        assert_eq!(history.judge(), Vec::<String>::new());
        assert!(events > 0, "no watch showed anything");
    }

    /// Waits until some further writes are acknowledged.
    pub(crate) fn goes_on(&self) {
        let goal = self.acknowledged.load(Relaxed) + 5;
        until("writes go on", || (self.acknowledged.load(Relaxed) >= goal).then_some(()));
    }

    /// Reads an object: its JSON, or `Null` when it does not exist. `None` without a response.
    fn read(&self, client: &Client<'_>, server: u8, name: &str) -> Option<Value> {
        let call = self.history.lock().unwrap().begin(name, Operation::Read);
        let found = match client.ask(server, "GET", &format!("{MAPS}/{name}"), None)? {
            (200, mut values) => values.pop()?,
            (404, _) => Value::Null,
            _ => return None,
        };
        self.history.lock().unwrap().end(call, Answer::Found(content(&found)));
        Some(found)
    }

    /// Reads every object once more, so that a lost write shows.
    fn read_all(&self, client: &Client<'_>, servers: u8) {
        for number in 0..=self.sent.load(Relaxed) / WRITES_PER_OBJECT {
            let read = |server| self.read(client, server, &format!("map-{number}"));
            until("a server answers", || (1..=servers).find_map(read));
        }
    }

    /// Repeatedly reads the object and replaces its value with the next number.
    fn write(&self, client: &Client<'_>, server: u8) {
        while !self.is_over.load(Relaxed) {
            thread::sleep(PAUSE);
            let name = format!("map-{}", self.sent.load(Relaxed) / WRITES_PER_OBJECT);
            let Some(found) = self.read(client, server, &name) else { continue };
            let number = self.sent.fetch_add(1, Relaxed);
            let map = json!({
                "apiVersion": "v1", "kind": "ConfigMap", "data": {"n": number.to_string()},
                "metadata": {"name": name, "resourceVersion": found["metadata"]["resourceVersion"]},
            });
            let path = format!("{MAPS}/{name}");
            let (method, target) = if found.is_null() { ("POST", MAPS) } else { ("PUT", &*path) };
            let operation = Operation::Exchange { from: content(&found), to: Some(number) };
            let call = self.history.lock().unwrap().begin(&name, operation);
            let answer = match client.ask(server, method, target, Some(&map)) {
                Some((200 | 201, values)) => {
                    self.acknowledged.fetch_add(1, Relaxed);
                    Answer::Done(revision(&values[0]))
                }
                Some((409, _)) => Answer::Refused,
                _ => Answer::Silence,
            };
            self.history.lock().unwrap().end(call, answer);
        }
    }

    /// Watches for a second at one server after the other, each time from the last event on.
    fn watch(&self, client: &Client<'_>, servers: u8) {
        let mut open: Option<(usize, Revision)> = None;
        for server in (1..=servers).cycle().take_while(|_| !self.is_over.load(Relaxed)) {
            thread::sleep(PAUSE);
            let Some((watch, from)) = open else {
                if let Some((200, list)) = client.ask(server, "GET", MAPS, None) {
                    let from = revision(&list[0]);
                    open = Some((self.history.lock().unwrap().watch(from), from));
                }
                continue;
            };
            let path = format!("{MAPS}?watch=true&timeoutSeconds=1&resourceVersion={from}");
            for event in client.ask(server, "GET", &path, None).unwrap_or_default().1 {
                let object = &event["object"];
                if object["code"] == 410 || event["code"] == 410 {
                    open = None;
                } else if let Some(name) = object["metadata"]["name"].as_str() {
                    let mut history = self.history.lock().unwrap();
                    history.event(watch, revision(object), name, content(object));
                    history.reached(watch, revision(object));
                    self.events.fetch_add(1, Relaxed);
                    open = Some((watch, revision(object)));
                }
            }
        }
    }
}

fn content(map: &Value) -> Content {
    map["data"]["n"].as_str().map(|number| number.parse().unwrap())
}

fn revision(object: &Value) -> Revision {
    Revision(object["metadata"]["resourceVersion"].as_str().unwrap().parse().unwrap())
}
