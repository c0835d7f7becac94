//! The log beside etcd (Debian package etcd-server), each with three members in processes of their
//! own: how many writes 256 clients get acknowledged in a second, and how long nothing is
//! acknowledged when the leader is killed. Run with `cargo bench -- etcd`.

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use tokio::{net::TcpStream, task::JoinSet, time::timeout};

use crate::{
    common::{self, DEADLINE, Result, part::Serving},
    member,
    plain_etcd::{self, Etcd},
};

/// Writes of all clients, each of [`member::VALUE_BYTES`].
const WRITES: usize = 20_000;
const CLIENTS: usize = 256;
/// Runs of each side.
const RUNS: usize = 3;
/// How often the leader is killed.
const KILLS: usize = 30;
/// Longest time for one write while the leader changes; then the client asks another member.
const TRY: Duration = Duration::from_millis(300);

pub(crate) fn run() -> Result<()> {
    let Some(etcd) = common::program("etcd") else {
        eprintln!("needs etcd in PATH (Debian package etcd-server)");
        return Ok(());
    };
    common::title(&format!("etcd: {WRITES} writes by {CLIENTS} clients, 3 members"));
    let dir = tempfile::tempdir()?;
    let runtime = tokio::runtime::Runtime::new()?;
    runtime.block_on(async {
        let mut ours = Ours::start(dir.path()).await?;
        let mut theirs = Etcd::start(&etcd, dir.path(), 3)?;
        let (mut our_rates, mut their_rates) = (vec![], vec![]);
        for _ in 0..RUNS {
            our_rates.push(rate(ours.members()).await?);
            their_rates.push(rate(theirs.members()).await?);
        }
        common::compare_rates(("writes a second", &our_rates), ("etcd", &their_rates), 2.0);
        let (mut our_gaps, mut their_gaps) = (vec![], vec![]);
        for _ in 0..KILLS {
            our_gaps.push(gap(&mut ours).await?);
            their_gaps.push(gap(&mut theirs).await?);
        }
        common::compare(("without writes, leader killed", &our_gaps), ("etcd", &their_gaps), 1.0);
        Ok(())
    })
}

/// A member to which clients write.
#[derive(Clone, Copy)]
enum Member {
    Ours(SocketAddr),
    Etcd(SocketAddr),
}

/// Three members, of which one can be killed.
trait Members {
    fn members(&self) -> [Member; 3];

    fn kill(&mut self, at: usize) -> Result<()>;

    /// Starts a member again with what it stored.
    fn revive(&mut self, at: usize) -> Result<()>;
}

/// A connection of a client to one member.
enum Client {
    Ours(TcpStream),
    Etcd(plain_etcd::Client),
}

impl Client {
    async fn connect(member: Member) -> Result<Self> {
        match member {
            Member::Ours(at) => {
                let stream = TcpStream::connect(at).await?;
                stream.set_nodelay(true)?;
                Ok(Self::Ours(stream))
            }
            Member::Etcd(at) => Ok(Self::Etcd(plain_etcd::connect(at).await?)),
        }
    }

    /// Writes a value; an error when it was not acknowledged.
    async fn put(&mut self, key: u64) -> Result<()> {
        match self {
            Self::Ours(stream) => member::put(stream, key).await,
            Self::Etcd(client) => {
                plain_etcd::put(client, &key.to_be_bytes(), &[7; member::VALUE_BYTES]).await
            }
        }
    }
}

/// The member that accepts writes. etcd's followers forward writes, but only the leader is used, so
/// that neither side has an extra hop.
async fn leader(members: [Member; 3]) -> Result<usize> {
    let deadline = Instant::now() + DEADLINE;
    while Instant::now() < deadline {
        for (at, member) in members.into_iter().enumerate() {
            let leads = match member {
                Member::Ours(_) => timeout(TRY, write_once(member)).await.is_ok_and(|e| e.is_ok()),
                Member::Etcd(at) => plain_etcd::leads(at).await.unwrap_or(false),
            };
            if leads {
                return Ok(at);
            }
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    Err("nobody leads".into())
}

async fn write_once(member: Member) -> Result<()> {
    Client::connect(member).await?.put(0).await
}

/// Acknowledged writes a second.
async fn rate(members: [Member; 3]) -> Result<f64> {
    let member = members[leader(members).await?];
    let mut clients = Vec::new();
    for _ in 0..CLIENTS {
        clients.push(Client::connect(member).await?);
    }
    let (begun, mut tasks) = (Instant::now(), JoinSet::new());
    for (number, mut client) in clients.into_iter().enumerate() {
        tasks.spawn(async move {
            for write in (number..WRITES).step_by(CLIENTS) {
                client.put(write as u64).await.map_err(|e| e.to_string())?;
            }
            Ok::<_, String>(())
        });
    }
    while let Some(ended) = tasks.join_next().await {
        ended??;
    }
    Ok(WRITES as f64 / begun.elapsed().as_secs_f64())
}

/// The milliseconds from the death of the leader until another member has acknowledged a write.
async fn gap(cluster: &mut impl Members) -> Result<f64> {
    let members = cluster.members();
    let dead = leader(members).await?;
    cluster.kill(dead)?;
    let begun = Instant::now();
    'written: loop {
        for (at, member) in members.into_iter().enumerate() {
            if at != dead && timeout(TRY, write_once(member)).await.is_ok_and(|put| put.is_ok()) {
                break 'written;
            }
        }
        if begun.elapsed() > DEADLINE {
            return Err("no member took a write after the leader's death".into());
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let gap = common::ms(begun.elapsed());
    cluster.revive(dead)?;
    // The member catches up before the next leader dies.
    tokio::time::sleep(Duration::from_secs(2)).await;
    Ok(gap)
}

/// Three members with the log of this project.
struct Ours {
    dirs: [PathBuf; 3],
    members: [Option<Serving>; 3],
    addresses: [SocketAddr; 3],
}

impl Ours {
    async fn start(dir: &Path) -> Result<Self> {
        let dirs = [1, 2, 3].map(|number| dir.join(format!("ours-{number}")));
        let mut members = Vec::new();
        for dir in &dirs {
            std::fs::create_dir(dir)?;
            members.push(Serving::start("member", dir)?);
        }
        let [mut first, second, third] =
            <[Serving; 3]>::try_from(members).map_err(|_| "not three members")?;
        let addresses = [first.address, second.address, third.address];
        first.ask("begin")?;
        for dir in &dirs[1..] {
            first.ask(&format!("add {}", std::fs::read_to_string(dir.join(member::PEER))?))?;
        }
        Ok(Self { dirs, members: [Some(first), Some(second), Some(third)], addresses })
    }
}

impl Members for Ours {
    fn members(&self) -> [Member; 3] {
        self.addresses.map(Member::Ours)
    }

    fn kill(&mut self, at: usize) -> Result<()> {
        self.members[at] = None;
        Ok(())
    }

    fn revive(&mut self, at: usize) -> Result<()> {
        let member = Serving::start("member", &self.dirs[at])?;
        self.addresses[at] = member.address;
        self.members[at] = Some(member);
        Ok(())
    }
}

impl Members for Etcd {
    fn members(&self) -> [Member; 3] {
        std::array::from_fn(|at| Member::Etcd(self.addresses[at]))
    }

    fn kill(&mut self, at: usize) -> Result<()> {
        self.stop(at)
    }

    fn revive(&mut self, at: usize) -> Result<()> {
        self.begin(at)
    }
}
