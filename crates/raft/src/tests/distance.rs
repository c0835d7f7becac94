//! Servers with the default timeouts whose round trip is longer than a heartbeat interval.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use tempfile::TempDir;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    sync::mpsc,
    time::{Instant, sleep, sleep_until, timeout},
};

use super::{
    super::{ByteStream, Config, Connecting, Dial, TcpDial},
    Ledger,
    cluster::{PATIENCE, Server, dirs, join},
};

/// A network with a delay. Connecting takes three round trips, like TCP, TLS and an HTTP upgrade.
#[derive(Default)]
struct DelayedDial {
    round_trip: Duration,
    connections: AtomicUsize,
}

impl Dial for DelayedDial {
    fn dial(&self, address: &str) -> Connecting {
        self.connections.fetch_add(1, Ordering::Relaxed);
        let round_trip = self.round_trip;
        let connecting = TcpDial.dial(address);
        Box::pin(async move {
            sleep(3 * round_trip).await;
            let (from_peer, to_peer) = tokio::io::split(connecting.await?);
            let (stream, relay) = tokio::io::duplex(1 << 16);
            let (from_caller, to_caller) = tokio::io::split(relay);
            tokio::spawn(copy_late(from_caller, to_peer, round_trip / 2));
            tokio::spawn(copy_late(from_peer, to_caller, round_trip / 2));
            Ok(Box::new(stream) as Box<dyn ByteStream>)
        })
    }
}

async fn copy_late(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    delay: Duration,
) -> std::io::Result<()> {
    let (sender, mut in_flight) = mpsc::channel(1024);
    let reading = async move {
        let mut buffer = vec![0; 1 << 16];
        while let Ok(count @ 1..) = from.read(&mut buffer).await {
            if sender.send((Instant::now() + delay, buffer[..count].to_vec())).await.is_err() {
                break;
            }
        }
    };
    let writing = async move {
        while let Some((due, bytes)) = in_flight.recv().await {
            sleep_until(due).await;
            to.write_all(&bytes).await?;
        }
        to.shutdown().await
    };
    tokio::join!(reading, writing).1
}

async fn start(dial: &Arc<DelayedDial>, dir: &TempDir, address: &str) -> Server {
    let defaults = |config: &mut Config| *config = Config::new(&config.dir, &config.address);
    Server::start_on(dial.clone(), Ledger::default(), dir.path(), address, defaults).await
}

/// Writes through whichever server leads; returns its position.
async fn write(servers: &[Server], key: &str) -> usize {
    let writing = async {
        loop {
            if let Some(at) = servers.iter().position(|server| server.node.is_leader())
                && servers[at].put(key, "written").await.is_ok()
            {
                return at;
            }
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(PATIENCE, writing).await.expect("a leader accepts the write")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn servers_elect_leaders_at_a_round_trip_of_200_ms() {
    let dirs = dirs();
    let mut addresses = Vec::new();
    for nearby in super::cluster::three(&dirs).await {
        addresses.push(nearby.address.clone());
        nearby.kill();
    }
    let dial =
        Arc::new(DelayedDial { round_trip: Duration::from_millis(200), ..Default::default() });
    let mut servers = Vec::new();
    for (dir, address) in dirs.iter().zip(&addresses) {
        servers.push(start(&dial, dir, address).await);
    }
    let leader = write(&servers, "without open connections").await;
    let written = servers[leader].node.metrics().applied_index.unwrap();
    for server in &servers {
        server.applied(written).await;
    }

    servers.remove(leader).kill();
    let killed = Instant::now();
    let leader = write(&servers, "after the failure").await;
    println!("a write succeeded after {:?}", killed.elapsed());
    servers[1 - leader].applied(written + 2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reads_at_a_follower_reuse_their_connections() {
    let dirs = dirs();
    let leader = Server::start(dirs[0].path(), "127.0.0.1:0").await;
    leader.node.init_single().await.unwrap();
    let dial = Arc::new(DelayedDial::default());
    let follower =
        Server::start_on(dial.clone(), Ledger::default(), dirs[1].path(), "127.0.0.1:0", |_| ())
            .await;
    join(&leader, &follower).await;
    for _ in 0..100 {
        follower.node.read_barrier().await.unwrap();
    }
    let connections = dial.connections.load(Ordering::Relaxed);
    assert!((1..20).contains(&connections), "{connections}");
}
