//! The leader's loop: runs the controllers, proposes their commands, waits for the next change.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use controllers::cluster::{agent_reports::answering, server_node};
use leader::{Agents, Driver, DriverConfig, ServerFacts};
use model::ClockWatch;
use raft::{Member, ProposeError};
use state::View;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::reviews::Reviews;
use crate::{Store, certificates::keys::Keys, clock, webhooks::Caller};

/// The time between two checks of the list of servers, and so the longest delay until pods know a
/// new server.
const SERVERS_EVERY: Duration = Duration::from_secs(10);

/// How often a follower reads the clocks. If it becomes the leader, it must know about its clock
/// jumps: deadlines that started before a jump would expire early.
const CLOCKS_EVERY: Duration = Duration::from_secs(10);

/// Retry delay for a leader that could not start, or whose Raft log accepted no commands.
const LEAD_AGAIN: Duration = Duration::from_secs(1);

/// Agent reports that are not in the Raft log; the sessions and the driver write them.
pub(crate) type SharedAgents = Arc<watch::Sender<Agents>>;

/// The counts of the driver, for metrics.
#[derive(Debug, Default)]
pub(crate) struct DriverStats {
    /// The number of rounds that proposed commands.
    pub rounds: AtomicU64,
    /// The duration of the last round in microseconds, for planning and proposing.
    pub round_micros: AtomicU64,
    /// The number of commands that State rejected.
    pub refusals: AtomicU64,
    /// The number of objects whose next step is too large for a log entry.
    pub oversized: AtomicU64,
}

/// What the controller manager shares with the rest of the server.
struct Handles<'a> {
    store: &'a Store,
    agents: &'a SharedAgents,
    stats: &'a DriverStats,
    stop: &'a CancellationToken,
}

/// Runs the controllers while this server leads, until `stop`. `address` is where other servers
/// reach this one.
pub(crate) async fn run(
    store: Store,
    agents: SharedAgents,
    config: DriverConfig,
    address: SocketAddr,
    stats: Arc<DriverStats>,
    mut keys: watch::Receiver<Arc<Keys>>,
    stop: CancellationToken,
) {
    let (mut roles, mut clock_watch) = (store.roles(), ClockWatch::default());
    while !stop.is_cancelled() {
        clock_watch.note(clock::both());
        if roles.borrow_and_update().is_leader {
            let root_ca = keys.borrow_and_update().roots.clone();
            let config = Arc::new(DriverConfig { root_ca, ..config.clone() });
            let handles = Handles { store: &store, agents: &agents, stats: &stats, stop: &stop };
            lead(handles, &config, address, &mut clock_watch, &mut keys).await;
            stats.oversized.store(0, Ordering::Relaxed);
        }
        tokio::select! {
            () = stop.cancelled() => return,
            changed = roles.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(LEAD_AGAIN), if store.is_leader() => {}
            () = tokio::time::sleep(CLOCKS_EVERY) => {}
        }
    }
}

/// Runs the controllers until this server loses leadership or cannot lead, or until the cluster
/// keys change: the controllers must then replan everything, with new pod certificates.
async fn lead(
    handles: Handles<'_>,
    config: &Arc<DriverConfig>,
    address: SocketAddr,
    clock_watch: &mut ClockWatch,
    keys: &mut watch::Receiver<Arc<Keys>>,
) {
    let Handles { store, agents, stats, stop } = handles;
    if let Err(error) = store.barrier().await {
        tracing::warn!(
            event = "not leading yet", %error,
            "cannot confirm leadership with a quorum; controllers have not started yet"
        );
        return;
    }
    let start = clock::both();
    let mut driver = Driver::new(config.clone(), start, clock_watch.clone());
    let (mut views, mut roles, mut news) = (store.views(), store.roles(), agents.subscribe());
    let mut reviews = Reviews::new(Caller { store: store.clone() });
    tracing::info!(
        event = "leading",
        term = roles.borrow().term,
        "this server is the leader; starting controllers"
    );
    while store.is_leader() && !stop.is_cancelled() {
        let view = views.borrow_and_update().clone();
        let reports = news.borrow_and_update().clone();
        let servers = servers(store, address, &view, clock::both().uptime - start.uptime);
        let begun = tokio::time::Instant::now();
        clock_watch.note(clock::both());
        let planned = driver.next(&view, &reports, servers, clock::both());
        let planned = reviews.pass(&view, planned, &mut driver);
        // After the webhooks, which may make objects larger.
        let planned = driver.fitting(&view, planned, clock::both());
        stats.oversized.store(driver.oversized_objects() as u64, Ordering::Relaxed);
        if planned.is_empty() {
            if reviews.is_idle() {
                agents.send_if_modified(|agents| driver.rested(&view, agents));
            }
            tokio::select! {
                () = stop.cancelled() => return,
                changed = views.changed() => if changed.is_err() { return },
                changed = roles.changed() => if changed.is_err() { return },
                _ = keys.changed() => return,
                gone = async { news.wait_for(|agents| driver.has_news(agents)).await.is_err() } => {
                    if gone { return }
                }
                () = reviews.answer() => {}
                () = clock::wait_until(driver.wake_at()) => {}
                () = tokio::time::sleep(SERVERS_EVERY) => {}
            }
            continue;
        }
        stats.rounds.fetch_add(1, Ordering::Relaxed);
        let commands = planned.iter().flat_map(|plan| plan.commands.clone()).collect();
        let proposed = store.propose_all(commands).await;
        let took = u64::try_from(begun.elapsed().as_micros()).unwrap_or(u64::MAX);
        stats.round_micros.store(took, Ordering::Relaxed);
        match proposed {
            Ok(outcomes) => {
                for refused in driver.ended(&planned, &outcomes, clock::now()) {
                    stats.refusals.fetch_add(1, Ordering::Relaxed);
                    let leader::PlanRejection { proposal, command, refusal } = refused;
                    let (controller, key) = (proposal.controller, &proposal.key);
                    tracing::debug!(event = "refused", controller, %key, %refusal, ?command);
                }
            }
            Err(ProposeError::NotLeader { .. }) => return,
            Err(error) => {
                tracing::warn!(
                    event = "propose failed", %error,
                    "cannot commit controller changes to the Raft log; will retry"
                );
                driver.failed(&planned, clock::now());
            }
        }
    }
}

/// The servers as this leader sees them. Its own address is not taken from the Raft log, which only
/// has the address from when it became a member. `leading` is how long it has been the leader.
fn servers(store: &Store, own: SocketAddr, view: &View, leading: Duration) -> ServerFacts {
    let id = store.id();
    let address = |m: Member| if m.id == id { Some(own) } else { m.address.parse().ok() };
    let all = store.members().into_iter().filter_map(|m| Some((m.id, address(m)?)));
    let silence = store.node().last_contact().unwrap_or_default();
    ServerFacts {
        addresses: answering(all, id, &store.node().answered(), leading),
        last_contacts: server_node::heard(view, id, &silence, clock::now()),
        obey_rosters: store.node().format() >= state::ROSTERS_SINCE,
    }
}
