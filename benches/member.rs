//! A member of a cluster that stores small values in the log, in a process of its own. Clients
//! write over TCP: a key of eight bytes and a value, answered by one byte.

use std::{collections::BTreeMap, net::SocketAddr, path::Path, sync::Arc};

use mainstay::raft::{Config, RaftNode, StateMachine, TcpDial};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};

use crate::common::{Result, part::serve};

/// Bytes of each value.
pub(crate) const VALUE_BYTES: usize = 256;
const WRITE_BYTES: usize = 8 + VALUE_BYTES;

/// The file with a member's id and the address at which other members reach it.
pub(crate) const PEER: &str = "peer";

const DONE: u8 = 1;
const REFUSED: u8 = 0;

/// Writes a value; an error when the member does not lead.
pub(crate) async fn put(stream: &mut TcpStream, key: u64) -> Result<()> {
    let mut write = [7; WRITE_BYTES];
    write[..8].copy_from_slice(&key.to_be_bytes());
    stream.write_all(&write).await?;
    if stream.read_u8().await? == DONE { Ok(()) } else { Err("not written".into()) }
}

/// The values by key.
#[derive(Default)]
struct Values(BTreeMap<[u8; 8], Vec<u8>>);

impl StateMachine for Values {
    type Response = ();

    fn apply(&mut self, _: u64, _: u64, entry: &[u8]) -> std::result::Result<(), String> {
        let (key, value) = entry.split_first_chunk().ok_or("no key")?;
        self.0.insert(*key, value.to_owned());
        Ok(())
    }

    fn snapshot(&self) -> Box<dyn FnOnce() -> Vec<u8> + Send> {
        let values = self.0.clone();
        Box::new(move || {
            values.iter().flat_map(|(key, value)| [key, &value[..]].concat()).collect()
        })
    }

    fn restore(&mut self, snapshot: &[u8]) -> std::result::Result<(), String> {
        self.0.clear();
        snapshot.chunks(WRITE_BYTES).try_for_each(|entry| self.apply(0, 0, entry))
    }

    fn digest(&self) -> u64 {
        self.0.len() as u64
    }
}

/// Runs a member. It accepts the commands `begin`, for a new cluster, and `add ID ADDRESS`.
pub(crate) async fn part(dir: &Path) -> Result<()> {
    let known = std::fs::read_to_string(dir.join(PEER)).unwrap_or_default();
    let address = known.split(' ').nth(1).unwrap_or("127.0.0.1:0");
    let peers = TcpListener::bind(address).await?;
    let address = peers.local_addr()?.to_string();
    let config = Config::new(dir.join("log"), &address);
    let node = RaftNode::start(config, Values::default(), Arc::new(TcpDial)).await?;
    std::fs::write(dir.join(PEER), format!("{} {address}", node.id()))?;
    let serving = node.clone();
    tokio::spawn(async move {
        while let Ok((stream, _)) = peers.accept().await {
            let node = serving.clone();
            // The other member dials again after an error.
            tokio::spawn(async move { drop(node.serve(stream).await) });
        }
    });
    let clients = clients(&node, dir).await?;
    serve(clients, |word| {
        let node = node.clone();
        async move {
            match word.split(' ').collect::<Vec<_>>()[..] {
                ["add", id, address] => node.add(id.parse()?, address, None).await?,
                _ => node.init_single().await?,
            }
            Ok("done".to_owned())
        }
    })
    .await
}

/// Takes writes at the address that the member had before, if any.
async fn clients(node: &RaftNode<Values>, dir: &Path) -> Result<SocketAddr> {
    let file = dir.join("clients");
    let known = std::fs::read_to_string(&file).unwrap_or_else(|_| "127.0.0.1:0".to_owned());
    let listener = TcpListener::bind(known).await?;
    let address = listener.local_addr()?;
    std::fs::write(file, address.to_string())?;
    let node = node.clone();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let node = node.clone();
            tokio::spawn(async move {
                stream.set_nodelay(true)?;
                let mut write = [0; WRITE_BYTES];
                while stream.read_exact(&mut write).await.is_ok() {
                    let done = node.propose(write).await.is_ok();
                    stream.write_u8(if done { DONE } else { REFUSED }).await?;
                }
                std::io::Result::Ok(())
            });
        }
    });
    Ok(address)
}
