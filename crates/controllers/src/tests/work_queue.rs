use std::collections::{BTreeMap, BTreeSet};

use controller_core::{Inputs, Pool, Timing, survivors::Survivors};
use k8s_openapi::api::apps::v1::ReplicaSet;
use model::{RequestId, Timestamp};
use serde_json::json;
use state::{ClusterConfig, Command, Entry, HISTORY_MAX, State};

use super::world::{World, deployment};
use crate::{WorkQueue, work_queue::ROUND_COMMANDS_MAX};

/// The work queue of a new leader reconciles every object once, then only those that changed or are
/// due.
#[test]
fn round_reconciles_only_changed_or_requeued_objects() {
    let (last_contacts, unheard, timing) = (BTreeMap::new(), BTreeSet::new(), Timing::default());
    let (survivors, pool) = (Survivors::default(), Pool::default());
    let witnesses = controller_core::Witnesses::default();
    let at = |now| Inputs {
        now: Timestamp(now),
        last_contacts: &last_contacts,
        unheard: &unheard,
        witnesses: &witnesses,
        leads_since: Timestamp(0),
        steps: model::ClockSteps::NONE,
        timing: &timing,
        free_bytes: u64::MAX,
        root_ca: "",
        servers: &[],
        survivors: &survivors,
        pool: &pool,
    };
    let mut state = State::default();
    let configure = Command::Configure(ClusterConfig::with_id("test"));
    state.apply(Entry::new(RequestId(1), Timestamp(0), vec![configure]));
    let mut work_queue = WorkQueue::default();
    let planned = work_queue.round(state.view(), &at(0));
    let built_in = planned.iter().filter(|p| !p.controller.starts_with("apiservice"));
    assert_eq!(
        built_in.count(),
        32,
        "namespaces, roles and bindings, classes of priorities, storage, Ingresses and Gateways"
    );
    // No command was applied, so no object changed and none is planned again.
    assert!(work_queue.round(state.view(), &at(0)).is_empty());
    // A rejected command is retried after a while; the others are not.
    work_queue.refused(&planned[0], Timestamp(0));
    assert_eq!(work_queue.wake_at(), Some(Timestamp(5000)));
    assert!(work_queue.round(state.view(), &at(4999)).is_empty());
    let again = work_queue.round(state.view(), &at(5000));
    assert_eq!(again, planned[..1]);
    assert_eq!(work_queue.wake_at(), None);
    // A new leader plans the same commands.
    assert_eq!(WorkQueue::default().round(state.view(), &at(0)), planned);
}

/// A large commit must not be reconciled in one round: all of its commands would be in memory at
/// once, and the history would drop changes that the next round needs.
#[test]
fn large_commit_is_reconciled_in_bounded_rounds() {
    const WORKLOADS: usize = ROUND_COMMANDS_MAX + 100;
    let mut world = World::new();
    for n in 0..WORKLOADS {
        let mut set = deployment(&format!("web-{n:04}"), 0, "web:1", json!({}));
        set["kind"] = "ReplicaSet".into();
        world.put(set);
    }
    let first = world.work_queue.clone().round(world.view(), &world.inputs());
    let commands: usize = first.iter().map(|planned| planned.commands.len()).sum();
    assert_eq!(commands, ROUND_COMMANDS_MAX);
    loop {
        let before = world.view().revision();
        if !world.step() {
            break;
        }
        let changes = usize::try_from(world.view().revision().0 - before.0).unwrap();
        assert!(changes < HISTORY_MAX / 2, "{changes} in one round");
    }
    let sets = world.all::<ReplicaSet>();
    assert_eq!(sets.len(), WORKLOADS);
    let seen = |s: &ReplicaSet| s.status.as_ref().and_then(|s| s.observed_generation);
    assert!(sets.iter().all(|(_, set)| seen(set) == set.metadata.generation));
    assert_eq!(world.full_pass(), [""; 0], "nothing was left behind");
}
