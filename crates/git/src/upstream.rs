//! The relay's connection to a server: directly or through an HTTP proxy, with or without TLS.

use std::{
    io::{self, Read, Write},
    net::TcpStream,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Instant,
};

use pki::{Proxy, connect_blocking};
use rustls::{ClientConfig, ClientConnection, pki_types::ServerName};

/// Read buffer size for TLS records, in bytes: the size of the largest record.
const RECORD_BYTES: usize = 16 << 10;

/// How a server is reached.
#[derive(Clone, Debug)]
pub(super) struct Route {
    /// Name or address; an IPv6 address is in brackets.
    pub(super) host: String,
    /// TCP port.
    pub(super) port: u16,
    /// The proxy to connect through.
    pub(super) proxy: Option<Proxy>,
    /// The TLS client, for HTTPS.
    pub(super) tls: Option<Arc<ClientConfig>>,
}

impl Route {
    /// The value of the `Host` header.
    pub(super) fn authority(&self) -> String {
        let default_port = if self.tls.is_some() { 443 } else { 80 };
        if self.port == default_port { self.host.clone() } else { self.address() }
    }

    fn address(&self) -> String {
        format!("{}:{}", self.host, self.port)
    }

    /// The proxy that reads the requests and forwards them. TLS uses a tunnel instead.
    pub(super) fn forwarder(&self) -> Option<&Proxy> {
        self.proxy.as_ref().filter(|_| self.tls.is_none())
    }

    /// Connects to the proxy, or else to the server.
    pub(super) fn connect(&self, until: Instant) -> io::Result<TcpStream> {
        match &self.proxy {
            Some(proxy) => {
                connect_blocking(proxy.address(), until).map_err(|e| proxy_failure(proxy, &e))
            }
            None => connect_blocking(&self.address(), until),
        }
    }

    /// Opens the tunnel and the TLS session, if the route has them. Shutting down the socket ends
    /// every wait.
    pub(super) fn establish(&self, mut socket: TcpStream) -> io::Result<Upstream> {
        let Some(tls) = &self.tls else { return Ok(Upstream { socket, tls: None }) };
        socket.set_nodelay(true)?;
        if let Some(proxy) = &self.proxy {
            open_tunnel(&mut socket, proxy, &self.address())?;
        }
        let name = ServerName::try_from(self.host.trim_matches(['[', ']']).to_owned());
        let session = ClientConnection::new(tls.clone(), name.map_err(io::Error::other)?);
        let mut session = session.map_err(io::Error::other)?;
        session.set_buffer_limit(None);
        while session.is_handshaking() {
            session.complete_io(&mut socket)?;
        }
        Ok(Upstream { socket, tls: Some(Mutex::new(TlsState { session, received: Vec::new() })) })
    }
}

/// Whether an error of [`Route::establish`] is about the server's certificate.
pub(super) fn is_certificate_error(error: &io::Error) -> bool {
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref::<rustls::Error>());
    matches!(cause, Some(rustls::Error::InvalidCertificate(_)))
}

fn open_tunnel(socket: &mut TcpStream, proxy: &Proxy, target: &str) -> io::Result<()> {
    let request = proxy.tunnel_request(target);
    socket.write_all(request.as_bytes()).map_err(|e| proxy_failure(proxy, &e))?;
    let mut response = Vec::new();
    while !proxy.is_tunnel_open(&response).map_err(io::Error::other)? {
        let mut byte = [0];
        socket.read_exact(&mut byte).map_err(|e| proxy_failure(proxy, &e))?;
        response.extend(byte);
    }
    Ok(())
}

fn proxy_failure(proxy: &Proxy, cause: &io::Error) -> io::Error {
    io::Error::other(format!("proxy {}: {cause}", proxy.address()))
}

/// An open connection. One thread may read while another writes: the lock is never held while the
/// socket blocks.
pub(super) struct Upstream {
    pub(super) socket: TcpStream,
    tls: Option<Mutex<TlsState>>,
}

struct TlsState {
    session: ClientConnection,
    /// Bytes from the socket that the session has not consumed yet.
    received: Vec<u8>,
}

impl TlsState {
    /// Decrypts received bytes; `None` when more must be received first.
    fn decrypt(&mut self, buffer: &mut [u8]) -> io::Result<Option<usize>> {
        loop {
            match self.session.reader().read(buffer) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                read => return read.map(Some),
            }
            if self.received.is_empty() {
                return Ok(None);
            }
            let consumed = self.session.read_tls(&mut self.received.as_slice())?;
            self.received.drain(..consumed);
            self.session.process_new_packets().map_err(io::Error::other)?;
        }
    }

    fn encrypt(&mut self, bytes: &[u8]) -> io::Result<Vec<u8>> {
        self.session.writer().write_all(bytes)?;
        let mut records = Vec::new();
        while self.session.wants_write() {
            self.session.write_tls(&mut records)?;
        }
        Ok(records)
    }
}

fn lock(tls: &Mutex<TlsState>) -> MutexGuard<'_, TlsState> {
    tls.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Read for &Upstream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Some(tls) = &self.tls else { return (&self.socket).read(buffer) };
        loop {
            if let Some(read) = lock(tls).decrypt(buffer)? {
                return Ok(read);
            }
            let mut records = [0; RECORD_BYTES];
            match (&self.socket).read(&mut records)? {
                // Git's protocol marks the end of each message, so libgit2 detects truncation.
                0 => return Ok(0),
                read => lock(tls).received.extend(&records[..read]),
            }
        }
    }
}

impl Write for &Upstream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let Some(tls) = &self.tls else { return (&self.socket).write(bytes) };
        let records = lock(tls).encrypt(bytes)?;
        (&self.socket).write_all(&records).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        (&self.socket).flush()
    }
}
