//! Several nodes over TCP, each in a runtime of its own, so that a test can kill it.

use std::{path::Path, sync::Arc, time::Duration};

use tempfile::TempDir;
use tokio::{
    net::TcpListener,
    runtime::Runtime,
    time::{Instant, timeout},
};

use super::{
    super::{Config, Dial, ProposeError, RaftNode, Role, StateMachine, TcpDial},
    Ledger,
};

/// Longest wait for anything in a test, on two busy cores.
pub(super) const PATIENCE: Duration = Duration::from_secs(60);

pub(super) struct Server {
    pub(super) node: RaftNode<Ledger>,
    pub(super) address: String,
    runtime: Option<Runtime>,
}

pub(super) fn config(dir: &Path, address: &str) -> Config {
    Config {
        heartbeat: Duration::from_millis(250),
        election_min: Duration::from_millis(1500),
        election_max: Duration::from_millis(3000),
        timeout: Duration::from_secs(30),
        segment_bytes: 2 << 20,
        ..Config::new(dir, address)
    }
}

impl Server {
    pub(super) async fn start(dir: &Path, address: &str) -> Self {
        Self::start_with(dir, address, |_| ()).await
    }

    pub(super) async fn start_with(
        dir: &Path,
        address: &str,
        change: impl FnOnce(&mut Config),
    ) -> Self {
        Self::start_as(Ledger::default(), dir, address, change).await
    }

    pub(super) async fn start_as(
        machine: Ledger,
        dir: &Path,
        address: &str,
        change: impl FnOnce(&mut Config),
    ) -> Self {
        Self::start_on(Arc::new(TcpDial), machine, dir, address, change).await
    }

    pub(super) async fn start_on(
        dial: Arc<dyn Dial>,
        machine: Ledger,
        dir: &Path,
        address: &str,
        change: impl FnOnce(&mut Config),
    ) -> Self {
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        let runtime = builder.worker_threads(1).enable_all().build().unwrap();
        let listener = bind(address).await.into_std().unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let mut config = config(dir, &address);
        change(&mut config);
        let (start, serve) = (config.clone(), runtime.handle().clone());
        let started = runtime.spawn(async move {
            let node = RaftNode::start(start, machine, dial).await.unwrap();
            let listener = TcpListener::from_std(listener).unwrap();
            let serving = node.clone();
            serve.spawn(async move {
                while let Ok((stream, _)) = listener.accept().await {
                    let node = serving.clone();
                    tokio::spawn(async move { drop(node.serve(stream).await) });
                }
            });
            node
        });
        let node = timeout(PATIENCE, started).await.unwrap().unwrap();
        Self { node, address, runtime: Some(runtime) }
    }

    /// Stops without notifying the others, like a killed process.
    pub(super) fn kill(mut self) {
        self.runtime.take().unwrap().shutdown_background();
    }

    pub(super) async fn put(&self, key: &str, value: &str) -> Result<String, ProposeError> {
        self.node.propose(format!("{key}={value}")).await
    }

    pub(super) async fn role(&self, wanted: impl FnMut(&Role) -> bool) -> Role {
        let mut role = self.node.role();
        timeout(PATIENCE, role.wait_for(wanted)).await.unwrap().unwrap().clone()
    }

    pub(super) async fn applied(&self, index: u64) {
        let mut applied = self.node.applied();
        let there = applied.wait_for(|applied| applied.index >= Some(index));
        timeout(PATIENCE, there).await.unwrap().unwrap();
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

/// Listens on the address, once a killed server has released the port.
async fn bind(address: &str) -> TcpListener {
    let deadline = Instant::now() + PATIENCE;
    loop {
        match TcpListener::bind(address).await {
            Ok(listener) => return listener,
            Err(error) => assert!(Instant::now() < deadline, "{address}: {error}"),
        }
        tokio::task::yield_now().await;
    }
}

/// Starts three voters; the first one leads.
pub(super) async fn three(dirs: &[TempDir; 3]) -> Vec<Server> {
    let mut servers = Vec::new();
    for dir in dirs {
        servers.push(Server::start(dir.path(), "127.0.0.1:0").await);
    }
    servers[0].node.init_single().await.unwrap();
    servers[0].role(|role| role.is_leader).await;
    for other in &servers[1..] {
        join(&servers[0], other).await;
    }
    servers
}

/// Adds a server to the cluster, once the leader is confirmed.
pub(super) async fn join(leader: &Server, other: &Server) {
    let add = leader.node.add(other.node.id(), &other.address, None);
    timeout(PATIENCE, add).await.unwrap().unwrap();
}

pub(super) fn dirs() -> [TempDir; 3] {
    std::array::from_fn(|_| tempfile::tempdir().unwrap())
}

/// Asserts that all servers end with the same state.
pub(super) async fn same(servers: &[Server]) {
    let leader = servers.iter().find(|server| server.node.is_leader()).unwrap();
    // A digest is written every few entries: this makes sure that one follows all other entries.
    for n in 0..super::super::DIGEST_EVERY {
        leader.put("fill", &n.to_string()).await.unwrap();
    }
    let index = leader.node.read_barrier().await.unwrap();
    for server in servers {
        server.applied(index).await;
    }
    let compared = leader.node.compare_digests().await.unwrap();
    assert_eq!(compared, servers.len() - 1, "all could be compared");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledged_writes_survive_leader_failover() {
    let dirs = dirs();
    let mut servers = three(&dirs).await;
    for n in 0..50 {
        servers[0].put(&format!("key{n}"), &n.to_string()).await.unwrap();
    }
    // Followers report the leader, and can read the latest write.
    let error = servers[1].put("a", "b").await.unwrap_err();
    let ProposeError::NotLeader { leader: Some(leader) } = error else { panic!("{error}") };
    assert_eq!((leader.id, &leader.address), (servers[0].node.id(), &servers[0].address));
    let index = servers[1].node.read_barrier().await.unwrap();
    assert!(servers[1].node.metrics().applied_index >= Some(index));

    let dead = servers.remove(0);
    let (address, id) = (dead.address.clone(), dead.node.id());
    dead.kill();
    let killed = Instant::now();
    let other = |role: &Role| role.leader.as_ref().is_some_and(|leader| leader.id != id);
    let role = servers[0].role(other).await;
    println!("new leader after {:?} (election 1.5-3 s)", killed.elapsed());
    let leader = role.leader.unwrap().id;
    let at = servers.iter().position(|server| server.node.id() == leader).unwrap();
    servers[at].role(|role| role.is_leader).await;
    for n in 0..50 {
        let before = servers[at].put(&format!("key{n}"), "again").await.unwrap();
        assert_eq!(before, n.to_string(), "key{n} was acknowledged");
    }
    // The killed server comes back with its old id and catches up.
    servers.push(Server::start(dirs[0].path(), &address).await);
    assert_eq!(servers[2].node.id(), id);
    same(&servers).await;
}

/// The follower may elect another leader after its own timeout, however long the leader's is.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_read_lease_follows_the_shortest_election_timeout() {
    let dirs = dirs();
    let slow = |config: &mut Config| config.election_max = Duration::from_secs(600);
    let quick = |config: &mut Config| {
        config.election_min = Duration::from_millis(500);
        config.election_max = Duration::from_millis(800);
    };
    let leader = Server::start_with(dirs[0].path(), "127.0.0.1:0", slow).await;
    let follower = Server::start_with(dirs[1].path(), "127.0.0.1:0", quick).await;
    leader.node.init_single().await.unwrap();
    leader.role(|role| role.is_leader).await;
    join(&leader, &follower).await;
    leader.put("a", "1").await.unwrap();
    let voters = leader.node.members().into_iter().map(|member| member.id);
    assert_eq!(leader.node.lease(voters), Duration::from_millis(300));
}

/// A restarted server does not know when it last acknowledged the leader, whose lease may still be
/// valid.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restarted_server_answers_no_vote_until_every_lease_has_ended() {
    use super::super::{
        lease::VOTE_HOLD_MAX,
        messages::{To, VoteRequest, VoteResponse},
        pool::ConnectionPool,
        types::{Types, Vote},
        wire::Kind,
    };
    let dirs = dirs();
    let mut servers = three(&dirs).await;
    let stopped = servers.remove(2);
    let member = servers[0].node.members().into_iter().find(|m| m.id == stopped.node.id()).unwrap();
    stopped.node.shutdown().await.unwrap();
    stopped.kill();
    let restart = Instant::now();
    let _restarted = Server::start(dirs[2].path(), &member.address).await;
    let request =
        VoteRequest::from(openraft::raft::VoteRequest::<Types>::new(Vote::new(99, 7), None));
    let request = To { to: Some(member.id), request };
    let pool = ConnectionPool::new(Arc::new(TcpDial));
    let answer = pool.request(&member, Kind::PreVote, &request, PATIENCE).await;
    let answer: VoteResponse = answer.unwrap();
    assert!(!answer.vote_granted, "the candidate lacks entries");
    assert!(restart.elapsed() >= VOTE_HOLD_MAX);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn newest_log_format_is_used_once_all_members_support_it() {
    let dirs = dirs();
    let servers = three(&dirs).await;
    for server in &servers {
        let deadline = Instant::now() + PATIENCE;
        while server.node.format() != Ledger::FORMAT {
            assert!(Instant::now() < deadline, "format {}", server.node.format());
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        assert!(!server.node.has_older_member());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_server_joins_by_snapshot_after_the_log_was_purged() {
    let dirs = dirs();
    let often = |config: &mut Config| {
        config.snapshot_entries = 300;
        config.keep_entries = 50;
    };
    let first = Server::start_with(dirs[0].path(), "127.0.0.1:0", often).await;
    first.node.init_single().await.unwrap();
    first.role(|role| role.is_leader).await;
    // 2,000 writes from 16 clients, while snapshots are written and old entries are purged.
    let mut clients = tokio::task::JoinSet::new();
    for client in 0..16 {
        let node = first.node.clone();
        clients.spawn(async move {
            for n in 0..125 {
                node.propose(format!("key{client}-{n}={}", "v".repeat(500))).await.unwrap();
            }
        });
    }
    timeout(PATIENCE, clients.join_all()).await.unwrap();
    let metrics = first.node.metrics();
    assert!(metrics.purged_index > Some(1000), "{metrics:?}");
    println!("{} fsyncs for 2,000 proposals", metrics.fsync.count);

    let second = Server::start(dirs[1].path(), "127.0.0.1:0").await;
    let third = Server::start(dirs[2].path(), "127.0.0.1:0").await;
    join(&first, &second).await;
    join(&first, &third).await;
    assert!(second.node.metrics().snapshot_index > Some(1000), "it came by snapshot");
    let servers = [first, second, third];
    same(&servers).await;
    assert_eq!(servers[0].node.members().iter().filter(|member| member.voter).count(), 3);

    // A server with a wiped directory is a new one: its old id is removed, its new id joins.
    let [first, second, third] = servers;
    let (gone, address) = (third.node.id(), third.address.clone());
    third.kill();
    first.node.remove(gone).await.unwrap();
    let fresh = tempfile::tempdir().unwrap();
    let third = Server::start(fresh.path(), &address).await;
    assert_ne!(third.node.id(), gone);
    join(&first, &third).await;
    same(&[first, second, third]).await;
}

/// The new server must not respond on behalf of the lost one, whose votes it does not know, and
/// they must not both be members.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_server_replaces_the_member_that_had_its_address() {
    let dirs = dirs();
    let mut servers = three(&dirs).await;
    let lost = servers.pop().unwrap();
    let (id, address) = (lost.node.id(), lost.address.clone());
    lost.kill();
    let fresh = tempfile::tempdir().unwrap();
    let third = Server::start(fresh.path(), &address).await;
    let leader = &servers[0].node;
    let old = leader.members().into_iter().find(|member| member.id == id).unwrap();
    let silent = || leader.last_contact().unwrap()[&id];
    let deadline = Instant::now() + PATIENCE;
    while silent() < Duration::from_secs(2) {
        assert!(Instant::now() < deadline, "it answers in the name of another");
        servers[0].put("meanwhile", "1").await.unwrap();
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    assert_eq!(third.node.metrics().last_log_index, None, "it took nothing that is not for it");
    let add = leader.add(third.node.id(), &address, Some(&old));
    timeout(PATIENCE, add).await.unwrap().unwrap();
    let voters: Vec<_> = leader.members().into_iter().filter(|member| member.voter).collect();
    assert_eq!(voters.len(), 3, "{voters:?}");
    assert!(voters.iter().all(|member| member.id != id), "{voters:?}");
    servers.push(third);
    same(&servers).await;
}

/// An idle follower that responds must not be reported as unreachable, nor an unreachable one as
/// responding.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_tracks_which_followers_respond() {
    let dirs = dirs();
    let mut servers = three(&dirs).await;
    let (dead, alive) = (servers.pop().unwrap(), servers[1].node.id());
    let (gone, leader) = (dead.node.id(), servers[0].node.clone());
    let answered = |id: u64| leader.answered().get(&id).copied();
    let recent = |id: u64| answered(id).is_some_and(|ago| ago < Duration::from_secs(1));
    let until = async |holds: &dyn Fn() -> bool| {
        let deadline = Instant::now() + PATIENCE;
        while !holds() {
            assert!(Instant::now() < deadline, "{:?}", leader.answered());
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    until(&|| recent(alive) && recent(gone)).await;
    dead.kill();
    until(&|| answered(gone).is_none_or(|ago| ago > Duration::from_secs(2))).await;
    assert!(recent(alive), "{:?}", leader.answered());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn step_down_transfers_leadership() {
    let dirs = dirs();
    let servers = three(&dirs).await;
    // The leader transfers leadership only to a server that has all entries.
    let index = servers[0].node.read_barrier().await.unwrap();
    for server in &servers {
        server.applied(index).await;
    }
    assert_eq!(servers[1].node.step_down().await.unwrap(), None, "it does not lead");
    let to = servers[0].node.step_down().await.unwrap();
    let next = servers[1..].iter().find(|server| Some(server.node.id()) == to).unwrap();
    next.role(|role| role.is_leader).await;
    next.put("key", "value").await.unwrap();
    same(&servers).await;
    next.node.shutdown().await.unwrap();
    assert!(next.put("key", "value").await.is_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn step_down_keeps_leadership_when_no_follower_is_reachable() {
    let dirs = dirs();
    let mut servers = three(&dirs).await;
    let leader = servers.remove(0);
    for server in servers {
        server.kill();
    }
    let deadline = Instant::now() + PATIENCE;
    while leader.node.answered().values().any(|ago| *ago < Duration::from_secs(2)) {
        assert!(Instant::now() < deadline, "{:?}", leader.node.answered());
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    assert_eq!(leader.node.step_down().await.unwrap(), None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn single_server_recovers_all_entries_after_restart() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path(), "127.0.0.1:0").await;
    server.node.init_single().await.unwrap();
    for n in 0..200 {
        server.put(&format!("key{n}"), &n.to_string()).await.unwrap();
    }
    server.kill();
    let started = Instant::now();
    let server = Server::start(dir.path(), "127.0.0.1:0").await;
    for n in 0..200 {
        assert_eq!(server.put(&format!("key{n}"), "").await.unwrap(), n.to_string());
    }
    println!("restarted and read back after {:?}", started.elapsed());
}

/// A server that restarts often must still write snapshots, or each start would take longer.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn entries_from_before_a_restart_count_toward_the_snapshot_threshold() {
    let dir = tempfile::tempdir().unwrap();
    let early = |config: &mut Config| config.snapshot_log_bytes = 15_000;
    let start = || Server::start_with(dir.path(), "127.0.0.1:0", early);
    let server = start().await;
    server.node.init_single().await.unwrap();
    server.put("first", &"v".repeat(10_000)).await.unwrap();
    assert_eq!(server.node.metrics().snapshot_index, None);
    server.kill();
    let server = start().await;
    server.put("second", &"v".repeat(10_000)).await.unwrap();
    let deadline = Instant::now() + PATIENCE;
    while server.node.metrics().snapshot_index.is_none() {
        assert!(Instant::now() < deadline, "no snapshot");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}
