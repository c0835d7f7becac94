//! kube-rs: its watchers while servers come and go, its typed calls, its discovery of custom kinds,
//! and a controller built on it.

mod calls;
mod controller;
mod watchers;

use std::{
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use kube::{
    Client, Config,
    config::{KubeConfigOptions, Kubeconfig},
};
use tokio::{
    net::{TcpListener, TcpStream},
    runtime::Runtime,
    sync::watch,
};

use crate::clients::servers::{DEADLINE, Server, World};

/// The namespace in which writes create no commits.
const NAMESPACE: &str = "free";

/// Time between two checks of a state.
const LOOK: Duration = Duration::from_millis(50);

/// A runtime whose threads work beside the test's own.
fn runtime() -> Runtime {
    Runtime::new().unwrap()
}

/// A client with an administrator's credentials for this address.
async fn client(kubeconfig: &Path, address: &str) -> Client {
    let mut file = Kubeconfig::read_from(kubeconfig).unwrap();
    for named in &mut file.clusters {
        named.cluster.as_mut().unwrap().server = Some(format!("https://{address}"));
    }
    let options = KubeConfigOptions::default();
    Client::try_from(Config::from_custom_kubeconfig(file, &options).await.unwrap()).unwrap()
}

/// A client of one server.
async fn client_of(server: &Server) -> Client {
    client(&server.kubeconfig(), server.address()).await
}

/// Accepts connections and forwards each to the first server that accepts it, as a load balancer
/// for a cluster would.
struct Door {
    address: String,
    at: Arc<AtomicUsize>,
    /// Each change of this value closes the open connections.
    cuts: watch::Sender<usize>,
}

impl Door {
    /// Starts a forwarder that tries the server at `first` first.
    async fn open(world: &World, first: usize) -> Self {
        let listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let servers: Vec<String> = world.servers.iter().map(|s| s.address().to_owned()).collect();
        let (at, cuts) = (Arc::new(AtomicUsize::new(first)), watch::Sender::new(0));
        let (begin, cut) = (at.clone(), cuts.subscribe());
        tokio::spawn(async move {
            while let Ok((mut from, _)) = listener.accept().await {
                let (servers, begin, mut cut) = (servers.clone(), begin.clone(), cut.clone());
                tokio::spawn(async move {
                    cut.mark_unchanged();
                    let Some(mut to) = dial(&servers, begin.load(Ordering::Relaxed)).await else {
                        return;
                    };
                    tokio::select! {
                        // Client and server notice by themselves how a connection ended.
                        _ended = tokio::io::copy_bidirectional(&mut from, &mut to) => {}
                        _cut = cut.changed() => {}
                    }
                });
            }
        });
        Self { address, at, cuts }
    }

    /// Closes the open connections, and continues with the next server.
    fn next(&self) {
        let at = self.at.fetch_add(1, Ordering::Relaxed);
        self.cuts.send_replace(at + 1);
    }
}

async fn dial(servers: &[String], first: usize) -> Option<TcpStream> {
    for n in 0..servers.len() {
        if let Ok(to) = TcpStream::connect(&servers[(first + n) % servers.len()]).await {
            return Some(to);
        }
    }
    None
}

/// Waits until `holds` returns true.
async fn until<F: Future<Output = bool>>(what: &str, mut holds: impl FnMut() -> F) {
    let waited = async {
        while !holds().await {
            tokio::time::sleep(LOOK).await;
        }
    };
    assert!(tokio::time::timeout(DEADLINE, waited).await.is_ok(), "not in time: {what}");
}

/// The `code` and `reason` of a rejection.
fn refusal<T: std::fmt::Debug>(result: kube::Result<T>) -> (u16, String) {
    match result {
        Err(kube::Error::Api(status)) => (status.code, status.reason.clone()),
        other => panic!("no refusal: {other:?}"),
    }
}
