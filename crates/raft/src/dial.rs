//! Opens streams to other servers.

use std::{future::Future, io, pin::Pin, sync::Arc};

use rustls::pki_types::ServerName;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
};
use tokio_rustls::TlsConnector;

use super::wire::bad;

/// A stream of bytes to a peer.
pub trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> ByteStream for T {}

/// A connection attempt.
pub type Connecting = Pin<Box<dyn Future<Output = io::Result<Box<dyn ByteStream>>> + Send>>;

/// Connects to other servers. Only this trait authenticates the other server: the log trusts all
/// messages on a stream.
pub trait Dial: Send + Sync + 'static {
    /// Connects to a member's address, `host:port`.
    fn dial(&self, address: &str) -> Connecting;
}

/// Plain TCP, for tests and for connections that are authenticated in another way.
#[derive(Debug, Default, Clone, Copy)]
pub struct TcpDial;

impl Dial for TcpDial {
    fn dial(&self, address: &str) -> Connecting {
        let address = address.to_owned();
        Box::pin(async move {
            let stream = TcpStream::connect(address).await?;
            stream.set_nodelay(true)?;
            Ok(Box::new(stream) as Box<dyn ByteStream>)
        })
    }
}

/// TLS over TCP; the peer's certificate must be for the host of its address.
#[derive(Clone)]
pub struct TlsDial {
    /// The certificate of this server, and the authorities that it trusts; a renewed configuration
    /// applies to later connections.
    pub config: tokio::sync::watch::Receiver<Arc<rustls::ClientConfig>>,
}

impl Dial for TlsDial {
    fn dial(&self, address: &str) -> Connecting {
        let connector = TlsConnector::from(self.config.borrow().clone());
        let address = address.to_owned();
        Box::pin(async move {
            let host = address.rsplit_once(':').map_or(address.as_str(), |(host, _)| host);
            let host = host.trim_start_matches('[').trim_end_matches(']').to_owned();
            let name = ServerName::try_from(host).map_err(|error| bad(error.to_string()))?;
            let stream = TcpStream::connect(address).await?;
            stream.set_nodelay(true)?;
            let stream = connector.connect(name, stream).await?;
            Ok(Box::new(stream) as Box<dyn ByteStream>)
        })
    }
}
