//! etcd in processes of its own, with its own settings, and a client of its gRPC.

use std::{
    net::{SocketAddr, TcpListener as StdListener},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use http_body_util::{BodyExt, Full};
use hyper::{
    Request,
    body::Bytes,
    client::conn::{http1, http2},
};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::net::TcpStream;

use crate::common::{self, Result};

/// A connection to a member.
pub(crate) type Client = http2::SendRequest<Full<Bytes>>;

/// A cluster of one or several members.
pub(crate) struct Etcd {
    program: PathBuf,
    /// The arguments of each member.
    arguments: Vec<Vec<String>>,
    processes: Vec<Option<Child>>,
    /// The addresses for clients.
    pub(crate) addresses: Vec<SocketAddr>,
}

impl Etcd {
    /// Starts this many members; they keep their data in `dir`.
    pub(crate) fn start(program: &Path, dir: &Path, count: usize) -> Result<Self> {
        let free = || Ok(StdListener::bind("127.0.0.1:0")?.local_addr()?);
        let addresses = (0..count).map(|_| free()).collect::<Result<Vec<_>>>()?;
        let peers = (0..count).map(|_| free()).collect::<Result<Vec<_>>>()?;
        let all = peers.iter().enumerate().map(|(at, peer)| format!("m{at}=http://{peer}"));
        let all = all.collect::<Vec<_>>().join(",");
        let arguments = |at: usize| {
            let (client, peer): (&SocketAddr, &SocketAddr) = (&addresses[at], &peers[at]);
            vec![
                format!("--name=m{at}"),
                format!("--data-dir={}", dir.join(format!("etcd-{at}")).display()),
                format!("--listen-client-urls=http://{client}"),
                format!("--advertise-client-urls=http://{client}"),
                format!("--listen-peer-urls=http://{peer}"),
                format!("--initial-advertise-peer-urls=http://{peer}"),
                format!("--initial-cluster={all}"),
                "--log-level=error".to_owned(),
            ]
        };
        let arguments = (0..count).map(arguments).collect();
        let processes = (0..count).map(|_| None).collect();
        let mut etcd = Self { program: program.to_owned(), arguments, processes, addresses };
        (0..count).try_for_each(|at| etcd.begin(at))?;
        Ok(etcd)
    }

    /// Starts a member with what it stored.
    pub(crate) fn begin(&mut self, at: usize) -> Result<()> {
        let mut command = Command::new(&self.program);
        command.args(&self.arguments[at]).stderr(Stdio::null());
        self.processes[at] = Some(command.spawn()?);
        Ok(())
    }

    /// Kills a member.
    pub(crate) fn stop(&mut self, at: usize) -> Result<()> {
        if let Some(mut process) = self.processes[at].take() {
            process.kill()?;
            process.wait()?;
        }
        Ok(())
    }

    /// The resident memory of a member.
    pub(crate) fn memory_mib(&self, at: usize) -> f64 {
        let process = self.processes[at].as_ref().map(|process| process.id().to_string());
        common::memory_of(&process.unwrap_or_default(), "VmRSS")
    }
}

impl Drop for Etcd {
    fn drop(&mut self) {
        // An error does not matter: the measurement is over.
        (0..self.processes.len()).for_each(|at| drop(self.stop(at)));
    }
}

pub(crate) async fn connect(at: SocketAddr) -> Result<Client> {
    let stream = TcpStream::connect(at).await?;
    stream.set_nodelay(true)?;
    let (client, connection) = http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await?;
    tokio::spawn(connection);
    Ok(client)
}

/// Writes a value; an error when it was not acknowledged.
pub(crate) async fn put(client: &mut Client, key: &[u8], value: &[u8]) -> Result<()> {
    call(client, "Put", &[key, value]).await.map(drop)
}

/// Reads a value with a quorum read.
pub(crate) async fn get(client: &mut Client, key: &[u8]) -> Result<Bytes> {
    call(client, "Range", &[key]).await
}

/// Calls a method with a message whose fields 1, 2 and so on have these bytes.
async fn call(client: &mut Client, method: &str, fields: &[&[u8]]) -> Result<Bytes> {
    let mut message = Vec::new();
    for (number, field) in (1_u8..).zip(fields) {
        message.push(number << 3 | 2);
        let mut rest = field.len();
        while rest >= 0x80 {
            message.push((rest & 0x7f) as u8 | 0x80);
            rest >>= 7;
        }
        message.push(rest as u8);
        message.extend(*field);
    }
    // No compression, and the length.
    let head = [&[0], u32::try_from(message.len())?.to_be_bytes().as_slice()].concat();
    let request = Request::post(format!("http://etcd/etcdserverpb.KV/{method}"))
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .body(Full::new(Bytes::from([head, message].concat())))?;
    let body = client.send_request(request).await?.into_body().collect().await?;
    let code = body.trailers().and_then(|all| all.get("grpc-status")).cloned();
    if code.is_some_and(|code| code == "0") { Ok(body.to_bytes()) } else { Err("refused".into()) }
}

/// Whether a member leads, from its metrics.
pub(crate) async fn leads(at: SocketAddr) -> Result<bool> {
    let stream = TokioIo::new(TcpStream::connect(at).await?);
    let (mut client, connection) = http1::handshake(stream).await?;
    tokio::spawn(connection);
    let request = Request::get("/metrics").header("host", "etcd").body(Full::<Bytes>::default())?;
    let body = client.send_request(request).await?.into_body().collect().await?.to_bytes();
    Ok(String::from_utf8_lossy(&body).contains("\netcd_server_is_leader 1"))
}
