//! Data on disk is encrypted, whichever key or release it was first written with.

use std::{path::Path, sync::Arc, time::Duration};

use tokio::time::Instant;

use super::{
    super::{Config, Error, RaftNode, TcpDial, keys::Keys, log::Log},
    Ledger,
    cluster::{PATIENCE, Server, config, dirs, join, same},
    storage::{open_with, write_sample},
};

/// A value that stands out among the bytes of a file.
const SECRET: &str = "swordfish-swordfish";

/// The files under a directory that contain a text unencrypted.
fn plain(dir: &Path, text: &str) -> Vec<String> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(plain(&path, text));
            continue;
        }
        // A running server may have deleted the file meanwhile.
        let bytes = std::fs::read(&path).unwrap_or_default();
        if bytes.windows(text.len()).any(|part| part == text.as_bytes()) {
            found.push(path.display().to_string());
        }
    }
    found
}

/// Waits until nothing on the disk of a server needs an older key.
async fn renewed(server: &Server) {
    let deadline = Instant::now() + PATIENCE;
    while server.node.needs_older_keys() {
        assert!(Instant::now() < deadline, "something still needs an older key");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

fn add_key(dir: &Path, digits: &str) {
    let path = dir.join("key");
    let text = std::fs::read_to_string(&path).unwrap();
    std::fs::write(&path, format!("{text}{}\n", digits.repeat(32))).unwrap();
}

/// Deletes the keys that the server marked as not needed, once there are some.
async fn delete_older_keys(dir: &Path) {
    let path = dir.join("key");
    let deadline = Instant::now() + PATIENCE;
    let text = loop {
        let text = std::fs::read_to_string(&path).unwrap();
        if text.contains("# not needed any more: ") {
            break text;
        }
        assert!(Instant::now() < deadline, "the file says nothing");
        tokio::time::sleep(Duration::from_millis(50)).await;
    };
    std::fs::write(&path, text.lines().last().unwrap()).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn log_key_rotates_without_downtime() {
    let dirs = dirs();
    let often = |config: &mut Config| config.snapshot_entries = 20;
    let mut servers = Vec::new();
    for dir in &dirs {
        servers.push(Server::start_with(dir.path(), "127.0.0.1:0", often).await);
    }
    servers[0].node.init_single().await.unwrap();
    servers[0].role(|role| role.is_leader).await;
    for n in 0..30 {
        servers[0].put(&format!("key{n}"), SECRET).await.unwrap();
    }
    // These get a snapshot or the log, and have never had a format of an earlier release.
    for other in &servers[1..] {
        join(&servers[0], other).await;
    }
    same(&servers).await;
    for (dir, server) in dirs.iter().zip(&servers) {
        renewed(server).await;
        assert_eq!(plain(dir.path(), SECRET), [""; 0]);
        add_key(dir.path(), "a1");
    }
    let before = servers[2].node.metrics();
    for server in &servers {
        let deadline = Instant::now() + PATIENCE;
        while server.node.metrics().purged_index < before.last_log_index {
            assert!(Instant::now() < deadline, "{:?}", server.node.metrics());
            servers[0].put("meanwhile", SECRET).await.unwrap();
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        renewed(server).await;
    }
    same(&servers).await;
    delete_older_keys(dirs[2].path()).await;
    let third = servers.pop().unwrap();
    let address = third.address.clone();
    third.kill();
    servers.push(Server::start(dirs[2].path(), &address).await);
    same(&servers).await;
    for dir in &dirs {
        assert_eq!(plain(dir.path(), SECRET), [""; 0]);
    }
}

/// A server without its key must not start from scratch, or report its log as corrupt.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn log_without_its_key_fails_to_open_and_is_not_modified() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path(), "127.0.0.1:0").await;
    server.node.init_single().await.unwrap();
    server.put("key", SECRET).await.unwrap();
    server.node.shutdown().await.unwrap();
    drop(server);
    let (key, wal) = (dir.path().join("key"), dir.path().join("log/0000000000000001.wal"));
    let (text, log) = (std::fs::read(&key).unwrap(), std::fs::read(&wal).unwrap());
    for other in [None, Some("b2".repeat(32))] {
        match other {
            None => std::fs::remove_file(&key).unwrap(),
            Some(other) => std::fs::write(&key, other).unwrap(),
        }
        for accept_loss in [false, true] {
            let config = Config { accept_loss, ..config(dir.path(), "127.0.0.1:1") };
            let start = RaftNode::start(config, Ledger::default(), Arc::new(TcpDial)).await;
            let why = start.err().unwrap();
            assert!(matches!(why, Error::Key { .. }), "{why}");
            assert!(why.to_string().contains("nothing was changed"), "{why}");
        }
        assert!(std::fs::read(&wal).unwrap() == log, "nothing was cut off");
    }
    std::fs::write(&key, text).unwrap();
    let server = Server::start(dir.path(), "127.0.0.1:0").await;
    assert_eq!(server.put("key", "").await.unwrap(), SECRET);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn plaintext_log_from_an_earlier_release_is_encrypted_and_erased() {
    let dir = tempfile::tempdir().unwrap();
    // The node's id is the first half of the UUID.
    std::fs::write(dir.path().join("id"), "00000000-0000-0001-8000-000000000000\n").unwrap();
    let log: Log = open_with(Keys::default(), &dir.path().join("log"), false).unwrap();
    write_sample(log, &[1], true).await;
    let text = "x".repeat(9);
    assert_eq!(plain(dir.path(), &text).len(), 1);

    let server = Server::start(dir.path(), "127.0.0.1:0").await;
    server.role(|role| role.is_leader).await;
    let deadline = Instant::now() + PATIENCE;
    while !plain(dir.path(), &text).is_empty() {
        assert!(Instant::now() < deadline, "{:?}", plain(dir.path(), &text));
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    renewed(&server).await;
    assert_eq!(server.put("key1", "").await.unwrap(), text);
    server.kill();
    let server = Server::start(dir.path(), "127.0.0.1:0").await;
    assert_eq!(server.put("key4", "").await.unwrap(), "x".repeat(21));
}
