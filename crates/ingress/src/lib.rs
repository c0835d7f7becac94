//! The HTTP proxy for requests from outside the cluster to the pods of Ingresses and of Gateways'
//! routes.
//!
//! In: [`Routes`]; new routes apply to new requests only. Out: a [`Report`] about the proxy's
//! ports. The agent starts one proxy. Not here: a request to a server, or a decision;
//! `ingress_core` says where a request goes.
//!
//! | file | what it does |
//! |---|---|
//! | `listener` | accepts connections, with and without TLS |
//! | `certificates`, `openssl_key` | choose the certificate for each client, and sign with it |
//! | `tls_warnings` | finds the TLS Secrets that cannot be used, for events |
//! | `proxy_protocol` | reads which client a load balancer names |
//! | `client_certificate`, `version_1`, `passwords`, `external_auth` | check who a client is |
//! | `resolver` | looks up servers outside the cluster |
//! | `forward` | forwards requests to endpoints, and the answers to clients |
//! | `headers` | removes, adds and changes headers |
//! | `pool` | keeps connections to endpoints |
//! | `task` | lets a request read and write on such a connection itself |
//! | `body` | passes on bodies, and enforces their limits |
//! | `workers` | runs the threads that serve connections |
//! | `stream`, `pod_tls` | carry bytes to pods, also for the agent's probes and streams |
#![expect(clippy::disallowed_methods, reason = "I/O: opens sockets, reads the clock")]

mod body;
mod certificates;
mod client_certificate;
mod client_chain;
mod counts;
mod external_auth;
mod forward;
#[cfg(test)]
mod fuzz;
mod headers;
mod listener;
mod openssl_key;
mod options;
mod passwords;
mod pod_tls;
mod pool;
mod proxy_protocol;
mod resolver;
mod sample;
pub mod stream;
mod task;
#[cfg(test)]
mod tests;
mod tls_warnings;
mod version_1;
mod workers;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt, io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    sync::{Arc, Mutex, PoisonError},
};

use ingress_core::Routes;
use model::Cidr;
use tokio::sync::watch;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use self::{
    certificates::{Certificates, Table, Tls},
    forward::Forwarder,
    listener::Listener,
    workers::Workers,
};

pub use counts::{Counts, Series};
pub use options::Options;
pub use pod_tls::pod_connector;
pub use tls_warnings::TlsWarnings;

/// The Ingress ports, as Gateways number them.
const HTTP: u16 = 80;
const HTTPS: u16 = 443;

/// The addresses at which the proxy listens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Addresses {
    /// Without TLS.
    pub http: SocketAddr,
    /// With TLS.
    pub https: SocketAddr,
}

/// The state of one port.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum PortState {
    /// The proxy has not tried to listen yet.
    #[default]
    Closed,
    /// The proxy listens at this address.
    Open(SocketAddr),
    /// The proxy could not listen, for this reason, and tries again. Usually another process uses
    /// the port.
    Taken(String),
}

/// The state of the proxy's ports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// Without TLS.
    pub http: PortState,
    /// With TLS.
    pub https: PortState,
}

impl Report {
    /// Whether the proxy has tried to listen at each address.
    pub fn is_tried(&self) -> bool {
        self.http != PortState::Closed && self.https != PortState::Closed
    }

    /// Whether both ports are open, with a condition reason and message for their state.
    pub fn words(&self) -> (bool, &'static str, String) {
        match (&self.http, &self.https) {
            (PortState::Open(http), PortState::Open(https)) => {
                let (http, https) = (http.port(), https.port());
                (
                    true,
                    "Answers",
                    format!("listening on port {http} (HTTP) and port {https} (HTTPS)"),
                )
            }
            (PortState::Taken(why), PortState::Taken(other)) => {
                (false, "PortTaken", format!("{why}; {other}"))
            }
            (PortState::Taken(why), _) | (_, PortState::Taken(why)) => {
                (false, "PortTaken", why.clone())
            }
            _ => (false, "Starting", "not listening yet".to_owned()),
        }
    }
}

/// The reason why the proxy could not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The proxy's own certificate could not be created.
    #[error(transparent)]
    Trust(#[from] pki::Error),
    /// The system could not start more threads.
    #[error("cannot start the Ingress proxy threads")]
    Threads(#[from] io::Error),
}

/// A running proxy; the token given to [`start`](Self::start) stops it.
#[derive(Debug)]
pub struct Ingress {
    table: watch::Sender<Arc<Table>>,
    counts: Arc<Counts>,
    report: watch::Receiver<Report>,
    tasks: TaskTracker,
    ports: Ports,
}

/// What listens at a port: its number in Gateways, and whether it uses TLS.
type Port = (u16, bool);

/// The ports at which the proxy listens.
struct Ports {
    /// The addresses of the ports for HTTP and HTTPS. The ports that only Gateways use have the IP
    /// address of the port for HTTP.
    at: Addresses,
    tls: Arc<Tls>,
    forwarder: Arc<Forwarder>,
    workers: Arc<Workers>,
    stop: CancellationToken,
    /// Whether routes have been set.
    has_routes: watch::Sender<bool>,
    open: Mutex<OpenPorts>,
}

#[derive(Debug, Default)]
struct OpenPorts {
    /// The tokens that close the ports that only Gateways use.
    further: BTreeMap<Port, CancellationToken>,
    /// Whether all ports are open at the node's IPv6 addresses, too.
    has_ipv6: bool,
}

impl fmt::Debug for Ports {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Ports").field("open", &self.open).finish_non_exhaustive()
    }
}

impl Ports {
    /// Listens at an address; `tell` gets each new state of the port.
    fn listen(
        &self,
        at: SocketAddr,
        (number, is_tls): Port,
        stop: CancellationToken,
        tasks: &TaskTracker,
        tell: impl Fn(PortState) + Send + Sync + 'static,
    ) {
        let is_beside = at.is_ipv6() && self.at.http.is_ipv4();
        let tls = is_tls.then(|| self.tls.clone());
        let (forwarder, workers) = (self.forwarder.clone(), self.workers.clone());
        let has_routes = self.has_routes.subscribe();
        let listener =
            Listener { has_routes, at, is_beside, number, tls, forwarder, workers, stop };
        tasks.spawn(supervisor::critical(listener.run(tell)));
    }

    /// Opens all ports at the node's IPv6 addresses, too, if they are open at all of its IPv4
    /// addresses.
    fn open_ipv6(&self, tasks: &TaskTracker) {
        let mut open = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        if std::mem::replace(&mut open.has_ipv6, true) {
            return;
        }
        for (at, port) in [(self.at.http, (HTTP, false)), (self.at.https, (HTTPS, true))] {
            if let Some(at) = beside(at) {
                self.listen(at, port, self.stop.clone(), tasks, drop);
            }
        }
        for (port, stop) in &open.further {
            if let Some(at) = beside(SocketAddr::new(self.at.http.ip(), port.0)) {
                self.listen(at, *port, stop.clone(), tasks, drop);
            }
        }
    }

    /// Opens new ports, and closes the ports that no Gateway uses any more.
    fn set(&self, wanted: &BTreeSet<Port>, tasks: &TaskTracker) {
        let mut open = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        let has_ipv6 = open.has_ipv6;
        let open = &mut open.further;
        open.retain(|port, stop| {
            let stays = wanted.contains(port);
            if !stays {
                stop.cancel();
            }
            stays
        });
        for port in wanted {
            open.entry(*port).or_insert_with(|| {
                let closed = self.stop.child_token();
                let at = SocketAddr::new(self.at.http.ip(), port.0);
                for at in [Some(at), beside(at).filter(|_| has_ipv6)].into_iter().flatten() {
                    self.listen(at, *port, closed.clone(), tasks, drop);
                }
                closed
            });
        }
    }
}

/// The address for IPv6 clients of a port that is open at all IPv4 addresses.
fn beside(at: SocketAddr) -> Option<SocketAddr> {
    let is_for_all = at.ip() == IpAddr::V4(Ipv4Addr::UNSPECIFIED);
    is_for_all.then(|| SocketAddr::new(Ipv6Addr::UNSPECIFIED.into(), at.port()))
}

impl Ingress {
    /// Starts to listen at these addresses. An address that another process uses is tried again
    /// later, and does not prevent the start. Connections wait for the first routes.
    pub fn start(
        at: Addresses,
        options: Options,
        stop: CancellationToken,
    ) -> Result<Self, StartError> {
        let (table, newest) = watch::channel(Arc::default());
        let (tell, report) = watch::channel(Report::default());
        let tasks = TaskTracker::new();
        let tls = Tls::new(Certificates::new(newest)?).map_err(pki::Error::from)?;
        let counts = Arc::<Counts>::default();
        let forwarder = Arc::new(Forwarder::new(counts.clone(), options));
        let workers = Workers::start()?;
        type StateOf = fn(&mut Report) -> &mut PortState;
        let http: StateOf = |report| &mut report.http;
        let https: StateOf = |report| &mut report.https;
        let usual = [(at.http, (HTTP, false), http), (at.https, (HTTPS, true), https)];
        let ports = Ports {
            at,
            tls,
            forwarder,
            workers,
            stop,
            has_routes: watch::Sender::new(false),
            open: Mutex::default(),
        };
        for (at, port, state) in usual {
            let tell = tell.clone();
            let tell = move |is: PortState| tell.send_modify(|report| *state(report) = is);
            ports.listen(at, port, ports.stop.clone(), &tasks, tell);
        }
        tasks.close();
        Ok(Self { table, counts, report, tasks, ports })
    }

    /// Sets the ranges of all pods, each with the source address that the proxy uses for them. With
    /// an IPv6 range, the proxy also listens on the node's IPv6 addresses.
    pub fn call_pods_from(&self, sources: Vec<(Cidr<IpAddr>, IpAddr)>) {
        if sources.iter().any(|(_, own)| own.is_ipv6()) {
            self.ports.open_ipv6(&self.tasks);
        }
        self.ports.forwarder.pool.call_pods_from(sources);
    }

    /// Replaces the routes for new requests.
    pub fn set_routes(&self, routes: Routes) {
        let further = routes.ports().filter(|(port, _)| ![HTTP, HTTPS].contains(port));
        self.ports.set(&further.collect(), &self.tasks);
        self.table.send_if_modified(|known| {
            let is_new = known.routes != routes;
            if is_new {
                *known = Arc::new(Table::new(routes, known));
                self.ports.forwarder.set_table(known);
            }
            is_new
        });
        self.ports.has_routes.send_replace(true);
    }

    /// The counts of requests.
    pub fn counts(&self) -> Arc<Counts> {
        self.counts.clone()
    }

    /// The state of the ports, now and whenever it changes.
    pub fn report(&self) -> watch::Receiver<Report> {
        self.report.clone()
    }

    /// After the stop, waits until requests in flight finish or time out.
    pub async fn stopped(self) {
        self.tasks.wait().await;
    }
}
