//! Watchers that get each event exactly once.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
};

use futures_util::StreamExt;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::{
    Api, Client, ResourceExt,
    api::{DeleteParams, ListParams, Patch, PatchParams},
    runtime::{
        WatchStreamExt,
        watcher::{self, Event, watcher},
    },
};
use serde_json::json;
use tokio::task::JoinHandle;

use super::{Door, LOOK, NAMESPACE, client, runtime, until};
use crate::clients::servers::{World, until as until_now};

/// Number of changes of each object before its deletion.
const CHANGES: usize = 3;

/// Number of writes between two disturbances of the servers.
const WRITES: usize = 25;

/// One version of an object, and whether it is the deletion.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct SeenVersion {
    version: u64,
    name: String,
    uid: String,
    deleted: bool,
}

impl SeenVersion {
    fn of(map: &ConfigMap, deleted: bool) -> Self {
        let version = map.resource_version().unwrap().parse().unwrap();
        Self { version, name: map.name_any(), uid: map.uid().unwrap(), deleted }
    }
}

/// The events of one watcher.
#[derive(Clone, Default)]
struct Ledger(Arc<Mutex<Pages>>);

#[derive(Default)]
struct Pages {
    /// The number of times that the watcher listed all objects.
    begun: usize,
    synced: bool,
    /// The objects that existed before the watcher.
    first: Vec<SeenVersion>,
    then: Vec<SeenVersion>,
}

impl Ledger {
    fn pages<T>(&self, read: impl FnOnce(&mut Pages) -> T) -> T {
        read(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Records the events of a watcher until the runtime ends.
    async fn keep(self, client: Client, config: watcher::Config) {
        let maps = Api::<ConfigMap>::namespaced(client, NAMESPACE);
        let mut events = watcher(maps, config).default_backoff().boxed();
        while let Some(event) = events.next().await {
            match event {
                Ok(event) => self.pages(|pages| match event {
                    Event::Init => pages.begun += 1,
                    Event::InitApply(map) => pages.first.push(SeenVersion::of(&map, false)),
                    Event::InitDone => pages.synced = true,
                    Event::Apply(map) => pages.then.push(SeenVersion::of(&map, false)),
                    Event::Delete(map) => pages.then.push(SeenVersion::of(&map, true)),
                }),
                // The watcher continues by itself at the same version.
                Err(error) => eprintln!("a watcher: {error}"),
            }
        }
    }
}

/// Creates, changes and deletes objects, and records the acknowledged writes.
struct Writer {
    ended: Arc<AtomicBool>,
    acked: Arc<Mutex<Vec<SeenVersion>>>,
    work: JoinHandle<()>,
}

impl Writer {
    fn start(client: Client) -> Self {
        let (ended, acked) = (Arc::new(AtomicBool::new(false)), Arc::new(Mutex::new(vec![])));
        let (over, answers) = (ended.clone(), acked.clone());
        let work = tokio::spawn(async move {
            let maps = Api::<ConfigMap>::namespaced(client, NAMESPACE);
            let mut n = 0;
            while !over.load(Ordering::Relaxed) {
                live(&maps, &format!("rust-{n}"), n % 4 == 0, &answers).await;
                n += 1;
            }
        });
        Self { ended, acked, work }
    }

    fn acked(&self) -> Vec<SeenVersion> {
        self.acked.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Waits for [`WRITES`] more writes.
    fn more(&self) {
        let before = self.acked().len();
        until_now("more was written", || self.acked().len() >= before + WRITES);
    }
}

/// Runs the life of one object. A write that is repeated after a lost response changes nothing, so
/// its version is that of the first try.
async fn live(maps: &Api<ConfigMap>, name: &str, stays: bool, answers: &Mutex<Vec<SeenVersion>>) {
    let ack = |map: &ConfigMap| {
        answers.lock().unwrap_or_else(PoisonError::into_inner).push(SeenVersion::of(map, false));
    };
    let apply = PatchParams::apply("rust").force();
    for change in 0..=CHANGES {
        let manifest = json!({
            "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "name": name },
            "data": { "change": change.to_string() },
        });
        loop {
            match maps.patch(name, &apply, &Patch::Apply(&manifest)).await {
                Ok(map) => break ack(&map),
                Err(kube::Error::Api(status)) if status.code < 500 && status.code != 429 => {
                    panic!("refused: {status}")
                }
                Err(_lost) => tokio::time::sleep(LOOK).await,
            }
        }
    }
    if stays {
        return;
    }
    loop {
        match maps.delete(name, &DeleteParams::default()).await {
            Err(kube::Error::Api(status)) if status.code == 404 => break,
            Ok(_) => {}
            Err(_lost) => tokio::time::sleep(LOOK).await,
        }
    }
}

#[test]
fn kube_rs_watchers_see_every_event_once_across_leader_failover() {
    let world = World::up(3);
    let leader = world.leader();
    let runtime = runtime();
    let begin = |first: usize| {
        runtime.block_on(async {
            let door = Door::open(&world, first).await;
            let client = client(&world.servers[0].kubeconfig(), &door.address).await;
            (door, client)
        })
    };
    let (_at_third, writes) = begin(leader + 2);
    let ways = [watcher::Config::default(), watcher::Config::default().streaming_lists()];
    let watched: Vec<(Door, Ledger, Client)> = (0..)
        .zip(ways)
        .map(|(n, config)| {
            let (door, client) = begin(leader + n);
            let ledger = Ledger::default();
            runtime.spawn(ledger.clone().keep(client.clone(), config));
            (door, ledger, client)
        })
        .collect();
    let each = |holds: &dyn Fn(&Ledger) -> bool| watched.iter().all(|(_, ledger, _)| holds(ledger));
    until_now("the watchers have begun", || each(&|ledger| ledger.pages(|pages| pages.synced)));

    let writer = runtime.block_on(async { Writer::start(writes) });
    // A watch that is cut before its first response lists all objects again, on Kubernetes too.
    let seen = || {
        writer.more();
        let acked = writer.acked();
        until_now("the watchers were told", || each(&|ledger| unseen(ledger, &acked).is_none()));
    };
    seen();
    world.kill(leader);
    seen();
    watched.iter().for_each(|(door, ..)| door.next());
    seen();
    world.start_again(leader);
    watched.iter().for_each(|(door, ..)| door.next());
    seen();
    writer.ended.store(true, Ordering::Relaxed);
    let Writer { acked, work, .. } = writer;
    runtime.block_on(work).unwrap();
    let acked = acked.lock().unwrap_or_else(PoisonError::into_inner).clone();

    for (_, ledger, client) in &watched {
        runtime.block_on(until("a watcher knows what there is", || async {
            present(ledger) == listed(client).await
        }));
        assert_eq!(unseen(ledger, &acked), None);
        ledger.pages(|pages| {
            assert_eq!(pages.begun, 1, "it began anew");
            assert!(pages.then.is_sorted_by(|a, b| a.version < b.version), "{:?}", pages.then);
        });
    }
    let changes_of = |n: usize| watched[n].1.pages(|pages| pages.then.clone());
    assert_eq!(changes_of(0), changes_of(1));
    eprintln!("{} events, {} writes acknowledged", changes_of(0).len(), acked.len());
}

/// An acknowledged write for which the watcher got no event.
fn unseen(ledger: &Ledger, acked: &[SeenVersion]) -> Option<SeenVersion> {
    let seen: BTreeSet<SeenVersion> =
        ledger.pages(|pages| pages.first.iter().chain(&pages.then).cloned().collect());
    acked.iter().find(|write| !seen.contains(write)).cloned()
}

/// Versions by name, according to the events of a watcher.
fn present(ledger: &Ledger) -> BTreeMap<String, u64> {
    let mut present = BTreeMap::new();
    ledger.pages(|pages| {
        for change in pages.first.iter().chain(&pages.then) {
            match change.deleted {
                true => present.remove(&change.name),
                false => present.insert(change.name.clone(), change.version),
            };
        }
    });
    present
}

/// Versions by name, according to the list of a server.
async fn listed(client: &Client) -> BTreeMap<String, u64> {
    let maps = Api::<ConfigMap>::namespaced(client.clone(), NAMESPACE);
    let all = maps.list(&ListParams::default()).await.unwrap();
    all.iter()
        .map(|map| SeenVersion::of(map, false))
        .map(|change| (change.name, change.version))
        .collect()
}
