//! Relays traffic between libgit2 and one server, and closes the connection at a deadline or a byte
//! limit.
//!
//! libgit2 invokes callbacks only while it receives a pack: a server that accepts and never
//! responds, or sends its list of refs one byte a minute, would block the calling thread forever.
//! So libgit2 connects to a loopback port of the relay, which closes both connections at the
//! deadline. The relay connects only to this server, so a redirect to another host fails and cannot
//! leak credentials.

use std::{
    io::{self, Read, Write},
    net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream},
    sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError},
    thread,
    time::{Duration, Instant},
};

use super::upstream::{Route, is_certificate_error};

/// Copy buffer size in bytes; one TCP window on a LAN.
const COPY_BYTES: usize = 64 << 10;

/// Maximum connections per exchange; libgit2 needs one, and a few more if a server closes the
/// connection between requests.
const CONNECTIONS_MAX: u32 = 64;

/// The reason for closing the connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CutReason {
    /// The exchange is over.
    Finished,
    /// The deadline has passed.
    Deadline,
    /// The response exceeds the size limit.
    Oversized,
}

/// The protocol of the client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ClientProtocol {
    /// HTTP requests that have the loopback port as their host.
    Http,
    /// Any other protocol: the bytes are passed on unchanged.
    Tunnel,
}

/// The server to which the relay connects.
#[derive(Clone, Debug)]
pub(super) struct Target {
    /// How the server is reached.
    pub(super) route: Route,
    /// The protocol on the loopback side.
    pub(super) speech: ClientProtocol,
}

/// A loopback port that is open as long as this value exists.
pub(super) struct Relay {
    address: SocketAddr,
    shared: Arc<RelayState>,
}

struct RelayState {
    address: SocketAddr,
    target: Target,
    until: Instant,
    bytes_max: u64,
    state: Mutex<State>,
    over: Condvar,
}

#[derive(Default)]
struct State {
    cut: Option<CutReason>,
    bytes: u64,
    failure: Option<String>,
    certificate_error: Option<String>,
    streams: Vec<TcpStream>,
}

impl Relay {
    /// Opens the port. All connections end at `until`, or after `bytes_max` bytes from the server.
    pub(super) fn start(target: Target, until: Instant, bytes_max: u64) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let address = listener.local_addr()?;
        let state = Mutex::new(State::default());
        let shared =
            Arc::new(RelayState { address, target, until, bytes_max, state, over: Condvar::new() });
        let relay = Self { address, shared: Arc::clone(&shared) };
        let accepting = Arc::clone(&shared);
        spawn("git-relay", move || accept(&listener, &accepting))?;
        spawn("git-deadline", move || shared.enforce_deadline())?;
        Ok(relay)
    }

    /// The loopback port.
    pub(super) fn port(&self) -> u16 {
        self.address.port()
    }

    /// The reason for closing the connections, if they were closed.
    pub(super) fn cut(&self) -> Option<CutReason> {
        self.shared.lock().cut
    }

    /// The error message of a failed connection to the server.
    pub(super) fn failure(&self) -> Option<String> {
        self.shared.lock().failure.clone()
    }

    /// Why the server's TLS certificate was rejected.
    pub(super) fn certificate_error(&self) -> Option<String> {
        self.shared.lock().certificate_error.clone()
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.shared.cut(CutReason::Finished);
    }
}

impl RelayState {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Closes every connection; the first reason is kept.
    fn cut(&self, why: CutReason) {
        let mut state = self.lock();
        state.cut.get_or_insert(why);
        for stream in state.streams.drain(..) {
            // Shutdown fails if the peer has already closed the stream.
            stream.shutdown(Shutdown::Both).ok();
        }
        self.over.notify_all();
    }

    /// Waits for the end of the exchange or its deadline, then frees the accepting thread.
    fn enforce_deadline(&self) {
        let mut state = self.lock();
        while state.cut.is_none() {
            let left = self.until.saturating_duration_since(Instant::now());
            if left.is_zero() {
                drop(state);
                self.cut(CutReason::Deadline);
                break;
            }
            let waited = self.over.wait_timeout(state, left);
            state = waited.unwrap_or_else(PoisonError::into_inner).0;
        }
        // `accept` has no deadline of its own: one connection from ourselves wakes it.
        TcpStream::connect_timeout(&self.address, Duration::from_secs(1)).ok();
    }

    /// Registers a stream to be closed with the others; false if the connections are already
    /// closed.
    fn adopt(&self, stream: &TcpStream) -> io::Result<bool> {
        let clone = stream.try_clone()?;
        let mut state = self.lock();
        let open = state.cut.is_none();
        if open {
            state.streams.push(clone);
        }
        Ok(open)
    }

    fn fail(&self, reason: String) {
        self.lock().failure.get_or_insert(reason);
    }

    /// Checks bytes from the server; false above the byte limit.
    ///
    /// Redirects are rejected: libgit2 1.9 crashes on some `Location` headers (without a scheme).
    fn allow(&self, bytes: &[u8]) -> bool {
        let redirects = bytes.starts_with(b"HTTP/1.") && bytes.get(9) == Some(&b'3');
        if redirects && self.target.speech == ClientProtocol::Http {
            let text = String::from_utf8_lossy(bytes);
            let mut headers = text.lines().filter_map(|line| line.split_once(": "));
            let redirect = headers.find(|(name, _)| name.eq_ignore_ascii_case("location"));
            self.fail(
                elsewhere(redirect.map_or("another location", |(_, address)| address)).to_string(),
            );
            self.cut(CutReason::Finished);
        }
        let mut state = self.lock();
        state.bytes += bytes.len() as u64;
        state.bytes <= self.bytes_max
    }
}

fn spawn(name: &str, body: impl FnOnce() + Send + 'static) -> io::Result<()> {
    thread::Builder::new().name(name.into()).spawn(body).map(drop)
}

fn accept(listener: &TcpListener, shared: &Arc<RelayState>) {
    for _ in 0..CONNECTIONS_MAX {
        let Ok((client, _)) = listener.accept() else { return };
        if shared.lock().cut.is_some() {
            return;
        }
        let connection = Arc::clone(shared);
        let serving = spawn("git-relay", move || {
            if let Err(cause) = serve(&client, &connection) {
                if is_certificate_error(&cause) {
                    connection.lock().certificate_error = Some(cause.to_string());
                }
                connection.fail(cause.to_string());
            }
            client.shutdown(Shutdown::Both).ok();
        });
        if let Err(cause) = serving {
            shared.fail(cause.to_string());
        }
    }
}

/// Serves one connection: copies bytes both ways until one side closes.
fn serve(client: &TcpStream, shared: &Arc<RelayState>) -> io::Result<()> {
    if !shared.adopt(client)? {
        return Ok(());
    }
    let socket = shared.target.route.connect(shared.until)?;
    if !shared.adopt(&socket)? {
        return Ok(());
    }
    let server = Arc::new(shared.target.route.establish(socket)?);
    let to_client = client.try_clone()?;
    let (from_server, down) = (Arc::clone(&server), Arc::clone(shared));
    spawn("git-relay", move || {
        let ended = copy(&*from_server, &to_client, |bytes| down.allow(bytes));
        if let Ok(false) = ended {
            down.cut(CutReason::Oversized);
        }
        to_client.shutdown(Shutdown::Both).ok();
    })?;
    // An error here means that one side closed: the other thread and libgit2 see the end of the
    // stream.
    copy(client, &*server, |bytes| {
        name_server(bytes, shared);
        true
    })
    .ok();
    server.socket.shutdown(Shutdown::Write)
}

fn elsewhere(address: &str) -> io::Error {
    io::Error::other(format!(
        "the server redirects to {address:?}, and redirects are not followed; configure the target URL instead"
    ))
}

/// Replaces the relay's port with the server's name in the `Host` header of an HTTP request.
/// libgit2 sends the request head separately and in one piece, so it is at the start of a read. A
/// forwarding proxy also gets the absolute URL and its credentials.
fn name_server(bytes: &mut Vec<u8>, shared: &RelayState) {
    let head = bytes.starts_with(b"GET ") || bytes.starts_with(b"POST ");
    if shared.target.speech != ClientProtocol::Http || !head {
        return;
    }
    let ours = format!("\r\nHost: {}\r\n", shared.address);
    let found = bytes.windows(ours.len()).position(|window| window == ours.as_bytes());
    if let Some(at) = found {
        let route = &shared.target.route;
        let authority = route.authority();
        let login = route.forwarder().map(|proxy| proxy.authorization_line()).unwrap_or_default();
        bytes.splice(at..at + ours.len(), format!("\r\nHost: {authority}\r\n{login}").into_bytes());
        if route.forwarder().is_some() {
            let path = if bytes.starts_with(b"GET ") { "GET ".len() } else { "POST ".len() };
            bytes.splice(path..path, format!("http://{authority}").into_bytes());
        }
    }
}

/// Copies bytes until the end, and passes them to `inspect`; returns false when `inspect` does.
fn copy(
    mut from: impl Read,
    mut to: impl Write,
    inspect: impl Fn(&mut Vec<u8>) -> bool,
) -> io::Result<bool> {
    let mut buffer = vec![0; COPY_BYTES];
    loop {
        let read = from.read(&mut buffer)?;
        if read == 0 {
            return Ok(true);
        }
        let mut bytes = buffer[..read].to_vec();
        if !inspect(&mut bytes) {
            return Ok(false);
        }
        to.write_all(&bytes)?;
    }
}
