//! A lightweight client that writes requests as text and counts response bytes.

use std::{net::SocketAddr, path::Path, sync::Arc};

use rustls::pki_types::ServerName;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};
use tokio_rustls::{TlsConnector, client::TlsStream};

use super::Result;
use mainstay::{
    pki,
    pki::{ALPN_HTTP, KeyFiles, Leaf},
    server::PKI,
};

/// Maximum bytes of one read.
const READ_BYTES: usize = 64 << 10;

/// A client with the administrator's certificate.
#[derive(Clone)]
pub(crate) struct Client {
    tls: TlsConnector,
    address: SocketAddr,
}

/// A connection, and the bytes that were read from it already and belong to the next response.
pub(crate) struct Connection {
    stream: TlsStream<TcpStream>,
    read: Vec<u8>,
}

impl Client {
    /// A client of the server with the keys in `dir`.
    pub(crate) fn new(dir: &Path, address: SocketAddr) -> Result<Self> {
        let ca = KeyFiles::new(dir.join(PKI)).ca()?;
        let leaf = Leaf {
            common_name: "kubernetes-admin".to_owned(),
            organizations: vec!["system:masters".to_owned()],
            names: Vec::new(),
            days: 1,
        };
        let issued = ca.issue(&leaf, super::now()?)?;
        let tls = pki::client(ca.certificate(), &issued, b"http/1.1")?;
        Ok(Self { tls: TlsConnector::from(tls), address })
    }

    /// Connects and finishes the TLS handshake.
    pub(crate) async fn connect(&self) -> Result<Connection> {
        let stream = TcpStream::connect(self.address).await?;
        stream.set_nodelay(true)?;
        let name = ServerName::from(self.address.ip());
        let stream = self.tls.connect(name, stream).await?;
        Ok(Connection { stream, read: Vec::new() })
    }
}

impl Connection {
    /// Writes a request without a body.
    pub(crate) async fn get(&mut self, path: &str) -> Result<()> {
        let text = format!("GET {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n");
        Ok(self.stream.write_all(text.as_bytes()).await?)
    }

    /// Reads to the end of the connection; returns the number of bytes and their beginning.
    pub(crate) async fn count(&mut self) -> Result<(usize, String)> {
        let mut buffer = vec![0; READ_BYTES];
        let (mut count, mut begin) = (0, Vec::new());
        loop {
            // A server that closes the connection without a TLS message has sent all bytes all the
            // same.
            let n = self.stream.read(&mut buffer).await.unwrap_or(0);
            if n == 0 {
                return Ok((count, String::from_utf8_lossy(&begin).into_owned()));
            }
            if begin.len() < 64 {
                begin.extend_from_slice(&buffer[..n.min(64)]);
            }
            count += n;
        }
    }

    /// Reads until the bytes end in `end`, and returns them.
    pub(crate) async fn until(&mut self, end: &[u8]) -> Result<Vec<u8>> {
        loop {
            let at = self.read.windows(end.len()).position(|window| window == end);
            if let Some(at) = at {
                let rest = self.read.split_off(at + end.len());
                return Ok(std::mem::replace(&mut self.read, rest));
            }
            self.more().await?;
        }
    }

    /// Sends a JSON body and returns the body of the response: both have a length.
    pub(crate) async fn put(&mut self, path: &str, body: &[u8]) -> Result<Vec<u8>> {
        self.send_json("PUT", path, body).await
    }

    /// As [`put`](Self::put), with any method.
    pub(crate) async fn send_json(
        &mut self,
        method: &str,
        path: &str,
        body: &[u8],
    ) -> Result<Vec<u8>> {
        let mut text = format!(
            "{method} {path} HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\n\
             content-length: {}\r\n\r\n",
            body.len()
        )
        .into_bytes();
        text.extend_from_slice(body);
        self.stream.write_all(&text).await?;
        let head = String::from_utf8(self.until(b"\r\n\r\n").await?)?.to_ascii_lowercase();
        let length = head.lines().find_map(|l| l.strip_prefix("content-length: ")).unwrap_or("0");
        let length: usize = length.trim().parse()?;
        let body = self.exactly(length).await?;
        if !["http/1.1 200", "http/1.1 201"].iter().any(|status| head.starts_with(status)) {
            return Err(format!("{head}{}", String::from_utf8_lossy(&body)).into());
        }
        Ok(body)
    }

    /// Reads exactly `count` bytes.
    pub(crate) async fn exactly(&mut self, count: usize) -> Result<Vec<u8>> {
        while self.read.len() < count {
            self.more().await?;
        }
        let rest = self.read.split_off(count);
        Ok(std::mem::replace(&mut self.read, rest))
    }

    async fn more(&mut self) -> Result<()> {
        self.read.reserve(4 << 10);
        match self.stream.read_buf(&mut self.read).await? {
            0 => Err("the server has closed the connection".into()),
            _ => Ok(()),
        }
    }
}

/// The TLS configuration of a plain server with the keys in `dir`: the same as that of the API.
pub(crate) fn server_tls(dir: &Path) -> Result<Arc<rustls::ServerConfig>> {
    let keys = KeyFiles::new(dir.join(PKI));
    Ok(pki::server(&keys.ca_certificate()?, &keys.issued("server")?, &ALPN_HTTP)?)
}
