//! Disks that are full, broken or corrupt.

use std::{
    path::{Path, PathBuf},
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use tokio::time::timeout;

use super::{
    super::{Error, ProposeError, RaftNode, Role, TcpDial, record::Record},
    FailingDisk, Ledger, NEWER,
    cluster::{PATIENCE, Server, config, dirs, same, three},
};

async fn alone(dir: &Path, disk: &Arc<FailingDisk>) -> Server {
    let disk = disk.clone();
    let change = |config: &mut super::super::Config| {
        config.disk = disk;
        config.timeout = Duration::from_secs(10);
    };
    let server = Server::start_with(dir, "127.0.0.1:0", change).await;
    if !server.node.is_initialized().await.unwrap() {
        server.node.init_single().await.unwrap();
    }
    server.role(|role| role.is_leader).await;
    server
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_disk_rejects_writes_and_recovers_automatically() {
    let dir = tempfile::tempdir().unwrap();
    let disk = Arc::new(FailingDisk::default());
    let server = alone(dir.path(), &disk).await;
    let large = "v".repeat(500 << 10);
    server.put("before", &large).await.unwrap();
    disk.full.store(true, Ordering::SeqCst);
    let mut acknowledged = 0;
    let refused = loop {
        match server.put(&format!("key{acknowledged}"), &large).await {
            Ok(_) => acknowledged += 1,
            Err(error) => break error,
        }
        assert!(acknowledged < 20, "two segments of 2 MiB hold fewer");
    };
    assert!(matches!(refused, ProposeError::StorageFull), "{refused}");
    assert!(server.node.metrics().storage_full);
    server.node.read_barrier().await.unwrap();

    disk.full.store(false, Ordering::SeqCst);
    let freed = async {
        while server.put("after", "1").await.is_err() {
            tokio::task::yield_now().await;
        }
    };
    timeout(PATIENCE, freed).await.unwrap();
    server.kill();
    let server = alone(dir.path(), &disk).await;
    for n in 0..acknowledged {
        assert_eq!(server.put(&format!("key{n}"), "").await.unwrap(), large);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failed_fsync_stops_the_node_without_losing_acknowledged_writes() {
    for short in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let disk = Arc::new(FailingDisk::default());
        let server = alone(dir.path(), &disk).await;
        server.put("key", "acknowledged").await.unwrap();
        let flag = if short { &disk.short } else { &disk.broken };
        flag.store(true, Ordering::SeqCst);
        let error = server.put("key", "not acknowledged").await.unwrap_err();
        let failed = matches!(error, ProposeError::Stopped(_) | ProposeError::Uncertain);
        assert!(failed, "{error}");
        let why = timeout(PATIENCE, server.node.stopped()).await.unwrap();
        assert!(why.contains("disk failed"), "{why}");
        // After a failed fsync the kernel drops the data, and a second fsync would report success:
        // so the server accepts no more entries.
        flag.store(false, Ordering::SeqCst);
        assert!(server.put("key", "later").await.is_err());
        server.kill();
        let server = alone(dir.path(), &disk).await;
        let value = server.put("key", "").await.unwrap();
        assert!(["acknowledged", "not acknowledged"].contains(&value.as_str()), "{value}");
    }
}

/// Flips a bit in the n-th record of the first segment.
fn damage(dir: &Path, n: usize) -> PathBuf {
    let path = dir.join("log").join(format!("{:016x}.wal", 1));
    let mut bytes = std::fs::read(&path).unwrap();
    let mut at = 0;
    for _ in 0..n {
        at += Record::decode(&bytes[at..]).unwrap().1;
    }
    bytes[at + 30] ^= 4;
    std::fs::write(&path, bytes).unwrap();
    path
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn server_with_a_corrupt_log_does_not_vote_until_repaired() {
    let dirs = dirs();
    let mut servers = three(&dirs).await;
    for n in 0..40 {
        servers[0].put(&format!("key{n}"), &n.to_string()).await.unwrap();
    }
    let index = servers[0].node.read_barrier().await.unwrap();
    servers[2].applied(index).await;
    let term = servers[0].node.role().borrow().term;
    let third = servers.pop().unwrap();
    let address = third.address.clone();
    third.kill();
    let second = servers.pop().unwrap();
    let (second_id, second_address) = (second.node.id(), second.address.clone());
    second.kill();
    let first = servers.pop().unwrap();
    let first_address = first.address.clone();
    first.kill();

    // Of three servers one is down and one is corrupt: the intact one must not be elected, as the
    // corrupt one does not know its earlier votes.
    damage(dirs[2].path(), 20);
    let third = Server::start(dirs[2].path(), &address).await;
    // Not necessarily up to `index`: a follower may apply an entry before its own disk has it.
    assert!(third.node.metrics().healing_index.is_some(), "it knows that it lost something");
    let second = Server::start(dirs[1].path(), &second_address).await;
    assert_eq!(second.node.id(), second_id);
    let mut role = second.node.role();
    let elected = role.wait_for(|role| role.is_leader);
    // Twice the longest election time: long enough for a wrong vote.
    assert!(timeout(Duration::from_secs(6), elected).await.is_err(), "elected by a damaged vote");
    assert!(!third.node.is_leader());

    // With the third server there is a leader again, which repairs the corrupt server.
    let first = Server::start(dirs[0].path(), &first_address).await;
    let servers = [first, second, third];
    let elected = |role: &Role| role.term > term && role.leader.is_some();
    let id = servers[2].role(elected).await.leader.unwrap().id;
    let leader = servers.iter().find(|server| server.node.id() == id).unwrap();
    leader.role(|role| role.is_leader).await;
    for n in 0..40 {
        let before = leader.put(&format!("key{n}"), "again").await.unwrap();
        assert_eq!(before, n.to_string(), "key{n} was acknowledged");
    }
    same(&servers).await;
    let healed = async {
        while servers[2].node.metrics().healing_index.is_some() {
            tokio::task::yield_now().await;
        }
    };
    timeout(PATIENCE, healed).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_running_leader_heals_a_follower_that_lost_entries() {
    let dirs = dirs();
    let mut servers = three(&dirs).await;
    for n in 0..40 {
        servers[0].put(&format!("key{n}"), &n.to_string()).await.unwrap();
    }
    let index = servers[0].node.read_barrier().await.unwrap();
    servers[2].applied(index).await;
    let third = servers.pop().unwrap();
    let address = third.address.clone();
    third.kill();
    let path = damage(dirs[2].path(), 20);
    // The leader remembers a longer log of the third server than it has now.
    servers.push(Server::start(dirs[2].path(), &address).await);
    assert!(path.exists());
    same(&servers).await;
    assert_eq!(servers[2].node.metrics().term, servers[0].node.metrics().term);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn single_server_with_a_corrupt_log_fails_with_a_recovery_hint() {
    let dir = tempfile::tempdir().unwrap();
    let server = alone(dir.path(), &Arc::default()).await;
    for n in 0..10 {
        server.put(&format!("key{n}"), "value").await.unwrap();
    }
    server.node.shutdown().await.unwrap();
    drop(server);
    damage(dir.path(), 5);
    let start = RaftNode::start(config(dir.path(), "host:1"), Ledger::default(), Arc::new(TcpDial));
    let Err(Error::Damaged { what, hint }) = start.await else { panic!("it went on") };
    assert!(what.contains("segment 1 is corrupt at byte"), "{what}");
    assert!(hint.contains("backup"), "{hint}");
}

/// A server must not skip entries that others have applied, or it would remove them from all
/// servers once it becomes leader.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn older_server_stops_at_an_entry_from_a_newer_release_without_losing_it() {
    let dirs = dirs();
    let newer = || Ledger { reads_newer: true, ..Ledger::default() };
    let mut servers = Vec::new();
    for (dir, machine) in dirs.iter().zip([newer(), newer(), Ledger::default()]) {
        servers.push(Server::start_as(machine, dir.path(), "127.0.0.1:0", |_| ()).await);
    }
    servers[0].node.init_single().await.unwrap();
    servers[0].role(|role| role.is_leader).await;
    for other in &servers[1..] {
        super::cluster::join(&servers[0], other).await;
    }
    servers[0].node.propose(NEWER).await.unwrap();
    let old = servers.pop().unwrap();
    let why = timeout(PATIENCE, old.node.stopped()).await.unwrap();
    assert_eq!(why, "a newer release wrote this");
    let address = old.address.clone();
    old.kill();
    // With the old release the server stops again, or waits until it knows the commit index; with
    // the new release it gets everything.
    let third = Server::start_as(newer(), dirs[2].path(), &address, |_| ()).await;
    servers.push(third);
    same(&servers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_with_a_full_disk_steps_down() {
    let dirs = dirs();
    let disk = Arc::new(FailingDisk::default());
    let failing = disk.clone();
    let change = |config: &mut super::super::Config| config.disk = failing;
    let first = Server::start_with(dirs[0].path(), "127.0.0.1:0", change).await;
    first.node.init_single().await.unwrap();
    first.role(|role| role.is_leader).await;
    let mut servers = vec![first];
    for dir in &dirs[1..] {
        let next = Server::start(dir.path(), "127.0.0.1:0").await;
        super::cluster::join(&servers[0], &next).await;
        servers.push(next);
    }
    disk.full.store(true, Ordering::SeqCst);
    let large = "v".repeat(500 << 10);
    let full = servers[0].node.id();
    let mut n = 0;
    // The other servers have all acknowledged entries, and no write is permanently rejected.
    while servers[0].node.is_leader() {
        n += 1;
        assert!(n < 20, "two segments of 2 MiB hold fewer");
        match servers[0].put(&format!("key{n}"), &large).await {
            Ok(_) | Err(ProposeError::NotLeader { .. } | ProposeError::Uncertain) => {}
            Err(error) => panic!("{error}"),
        }
    }
    let other = |role: &Role| role.leader.as_ref().is_some_and(|leader| leader.id != full);
    let leader = servers[1].role(other).await.leader.unwrap().id;
    let at = servers.iter().position(|server| server.node.id() == leader).unwrap();
    servers[at].role(|role| role.is_leader).await;
    servers[at].put("after", "1").await.unwrap();
    assert!(servers[0].node.metrics().storage_full);
    // The server does not lead again before its disk has space.
    let next = servers[at].node.step_down().await.unwrap();
    assert!(next.is_some_and(|next| next != full), "{next:?} of {full}");

    disk.full.store(false, Ordering::SeqCst);
    let freed = async {
        while servers[0].node.metrics().storage_full {
            tokio::task::yield_now().await;
        }
    };
    timeout(PATIENCE, freed).await.unwrap();
    let next = servers.iter().find(|server| Some(server.node.id()) == next).unwrap();
    next.role(|role| role.is_leader).await;
    same(&servers).await;
}

/// Leadership must not flap between slow servers, or return to one that was recently slow.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_with_a_slow_disk_transfers_leadership_to_a_fast_one() {
    let (dirs, disks) = (dirs(), [(); 3].map(|()| Arc::new(FailingDisk::default())));
    let mut servers = Vec::new();
    for (dir, disk) in dirs.iter().zip(&disks) {
        let change = |config: &mut super::super::Config| config.disk = disk.clone();
        servers.push(Server::start_with(dir.path(), "127.0.0.1:0", change).await);
    }
    servers[0].node.init_single().await.unwrap();
    servers[0].role(|role| role.is_leader).await;
    for other in &servers[1..] {
        super::cluster::join(&servers[0], other).await;
    }
    let put = async |n: usize| servers[n].put("key", "value").await;
    let all_slow = || servers.iter().all(|server| server.node.metrics().disk_slow);

    // Where all disks are slow, the leader stays.
    disks.iter().for_each(|disk| disk.slow_ms.store(350, Ordering::SeqCst));
    let term = servers[0].node.metrics().term;
    let slow = async {
        while !all_slow() {
            put(0).await.unwrap();
        }
    };
    timeout(PATIENCE, slow).await.unwrap();
    // Long enough for the leader to check its disk more than once.
    for _ in 0..8 {
        put(0).await.unwrap();
    }
    assert!(servers[0].node.is_leader() && servers[0].node.metrics().term == term);

    // A restarted server assumes that its disk is fast.
    disks.iter().for_each(|disk| disk.slow_ms.store(0, Ordering::SeqCst));
    let second = servers.remove(1);
    let (id, address) = (second.node.id(), second.address.clone());
    second.kill();
    servers.push(Server::start(dirs[1].path(), &address).await);
    servers[0].role(|role| role.leader.as_ref().is_some_and(|leader| leader.id == id)).await;
    servers[2].role(|role| role.is_leader).await;
    servers[2].put("key", "value").await.unwrap();
    assert!(servers[0].node.metrics().disk_slow, "it counts as slow for some minutes");
    same(&servers).await;
    assert!(servers[2].node.is_leader(), "the lead does not go back");
}
