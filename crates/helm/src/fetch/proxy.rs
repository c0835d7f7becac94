//! The HTTP proxy through which one run of Helm downloads. Helm has no option that requires TLS of
//! every URL in an index or a redirect, or that limits the size of a response.

use std::{
    cell::{Cell, RefCell},
    io,
    time::{Duration, Instant},
};

use futures_util::{StreamExt, stream::FuturesUnordered};
use pki::{ProxySettings, reach, tunnel};
use tokio::{
    io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader, copy},
    net::{TcpListener, TcpStream},
    time::timeout,
};
use url::Url;

use super::client::{CONNECT_TIME_MAX, DOWNLOAD_BYTES_MAX};

/// Maximum size of the head of a request.
const HEAD_BYTES_MAX: u64 = 64 << 10;

/// The time after which a connection without data from its server is closed.
const IDLE_TIME_MAX: Duration = Duration::from_secs(30);

/// Why the proxy has ended a connection.
#[derive(Debug)]
pub(super) enum Refusal {
    /// A request to this origin has no TLS.
    Unencrypted(String),
    /// The response from this host exceeds the limit.
    TooLarge(String),
    /// A host did not respond.
    Unreachable { host: String, why: String },
}

pub(super) struct DownloadProxy {
    listener: TcpListener,
    pub(super) port: u16,
    allows_plain_http: bool,
    /// When any server last sent data.
    received_at: Cell<Instant>,
    /// Whether the download has stalled. Helm's retries are then refused.
    has_stalled: Cell<bool>,
    /// The latest refusal, which explains an error better than Helm can.
    pub(super) refusal: RefCell<Option<Refusal>>,
}

impl DownloadProxy {
    pub(super) async fn bind(allows_plain_http: bool) -> io::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let port = listener.local_addr()?.port();
        Ok(Self {
            listener,
            port,
            allows_plain_http,
            received_at: Cell::new(Instant::now()),
            has_stalled: Cell::new(false),
            refusal: RefCell::default(),
        })
    }

    /// Forwards requests until the listener fails.
    pub(super) async fn serve(&self) -> io::Error {
        let mut connections = FuturesUnordered::new();
        loop {
            tokio::select! {
                accepted = self.listener.accept() => match accepted {
                    Ok((stream, _)) => connections.push(self.forward(stream)),
                    Err(error) => return error,
                },
                // Helm reports a connection that breaks.
                Some(_) = connections.next() => {}
            }
        }
    }

    async fn forward(&self, stream: TcpStream) -> io::Result<()> {
        let mut helm = BufReader::new(stream);
        let request = ProxyRequest::read(&mut helm).await?;
        let (mut server, beginning) = match self.open(&request).await {
            Ok(opened) => opened,
            Err(refusal) => {
                self.refusal.replace(Some(refusal));
                return helm.write_all(b"HTTP/1.1 403 Refused\r\nContent-Length: 0\r\n\r\n").await;
            }
        };
        match beginning {
            Some(head) => server.write_all(head.as_bytes()).await?,
            None => helm.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await?,
        }
        let ((mut from_helm, mut to_helm), (from_server, mut to_server)) =
            (tokio::io::split(helm), server.split());
        tokio::select! {
            sent = copy(&mut from_helm, &mut to_server) => sent.map(drop),
            received = self.relay(request.address(), from_server, &mut to_helm) => received,
        }
    }

    /// Copies what a server sends, within the limits of size and idle time.
    async fn relay(
        &self,
        host: String,
        server: impl AsyncRead + Unpin,
        helm: &mut (impl AsyncWrite + Unpin),
    ) -> io::Result<()> {
        let (mut response, mut buffer) = (server.take(DOWNLOAD_BYTES_MAX), vec![0; 64 << 10]);
        while let Ok(length) = timeout(IDLE_TIME_MAX, response.read(&mut buffer)).await {
            let data = &buffer[..length?];
            if data.is_empty() {
                if response.limit() == 0 {
                    self.refusal.replace(Some(Refusal::TooLarge(host)));
                }
                return Ok(());
            }
            self.received_at.set(Instant::now());
            helm.write_all(data).await?;
        }
        // Helm keeps a connection open while it downloads on another.
        if self.received_at.get().elapsed() >= IDLE_TIME_MAX {
            self.has_stalled.set(true);
            self.refusal.replace(Some(stalled(host)));
        }
        Ok(())
    }

    /// The connection for a request, and the head to send on it unless it is a tunnel.
    async fn open(&self, request: &ProxyRequest) -> Result<(TcpStream, Option<String>), Refusal> {
        let (url, address) = (&request.url, request.address());
        if self.has_stalled.get() {
            return Err(stalled(address));
        }
        let is_tunnel = url.scheme() == "https";
        if !is_tunnel && !self.allows_plain_http {
            return Err(Refusal::Unencrypted(url.origin().ascii_serialization()));
        }
        let unreachable = |why: String| Refusal::Unreachable { host: address.clone(), why };
        let (host, port) =
            (url.host_str().unwrap_or_default(), url.port_or_known_default().unwrap_or_default());
        let next = ProxySettings::from_environment().select(url.scheme(), host, port);
        let next = next.map_err(|error| unreachable(error.to_string()))?;
        let connecting = async {
            match &next {
                Some(proxy) if is_tunnel => tunnel(proxy, &address).await,
                Some(proxy) => reach(proxy.address()).await,
                None => reach(&address).await,
            }
        };
        let late = |_| unreachable(format!("connection timed out after {CONNECT_TIME_MAX:?}"));
        let stream = timeout(CONNECT_TIME_MAX, connecting).await.map_err(late)?;
        let stream = stream.map_err(|error| unreachable(error.to_string()))?;
        Ok((stream, (!is_tunnel).then(|| request.head(next.as_ref()))))
    }
}

fn stalled(host: String) -> Refusal {
    Refusal::Unreachable { host, why: format!("no response within {IDLE_TIME_MAX:?}") }
}

/// The head of a request to a proxy. The URL of a tunnel begins with `https`.
struct ProxyRequest {
    method: String,
    url: Url,
    headers: String,
}

impl ProxyRequest {
    async fn read(stream: &mut BufReader<TcpStream>) -> io::Result<Self> {
        let (mut head, mut limited) = (String::new(), stream.take(HEAD_BYTES_MAX));
        while !head.ends_with("\r\n\r\n") {
            if limited.read_line(&mut head).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        let (line, headers) = head.split_once("\r\n").unwrap_or_default();
        let mut words = line.split(' ');
        let (method, target) = (words.next().unwrap_or_default(), words.next().unwrap_or_default());
        let url = match method {
            "CONNECT" => Url::parse(&format!("https://{target}")).ok(),
            _ => Url::parse(target).ok().filter(|url| url.scheme() == "http"),
        };
        let url = url.ok_or(io::ErrorKind::InvalidData)?;
        Ok(Self { method: method.to_owned(), url, headers: headers.to_owned() })
    }

    /// `host:port`
    fn address(&self) -> String {
        format!(
            "{}:{}",
            self.url.host_str().unwrap_or_default(),
            self.url.port_or_known_default().unwrap_or_default()
        )
    }

    /// The head for the server or the next proxy. Each connection takes one request, since the next
    /// one could be for another host.
    fn head(&self, next: Option<&pki::Proxy>) -> String {
        let target =
            if next.is_some() { self.url.as_str() } else { &self.url[url::Position::BeforePath..] };
        let login = next.map(pki::Proxy::authorization_line).unwrap_or_default();
        format!("{} {target} HTTP/1.1\r\nConnection: close\r\n{login}{}", self.method, self.headers)
    }
}
