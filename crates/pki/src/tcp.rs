//! Opens a TCP connection to a host with several addresses, of which some may drop packets. The
//! attempts overlap, and alternate between IPv6 and IPv4 (RFC 8305).

use std::{
    io,
    net::{SocketAddr, ToSocketAddrs},
    sync::mpsc,
    thread,
    time::{Duration, Instant},
};

use tokio::{net::TcpStream, task::JoinSet, time::timeout};

/// The time after which the next address is tried beside those that have not answered.
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// Connects to `address` (`host:port`).
pub(crate) async fn connect(address: &str) -> io::Result<TcpStream> {
    connect_to_any(tokio::net::lookup_host(address).await?.collect()).await
}

async fn connect_to_any(addresses: Vec<SocketAddr>) -> io::Result<TcpStream> {
    if let [only] = addresses[..] {
        return TcpStream::connect(only).await;
    }
    let (mut untried, mut attempts, mut error) =
        (alternating(addresses), JoinSet::new(), no_address());
    while untried.len() > 0 || !attempts.is_empty() {
        if let Some(address) = untried.next() {
            attempts.spawn(TcpStream::connect(address));
        }
        if let Ok(Some(ended)) = timeout(ATTEMPT_DELAY, attempts.join_next()).await {
            match ended? {
                Ok(stream) => return Ok(stream),
                Err(cause) => error = cause,
            }
        }
    }
    Err(error)
}

/// Connects to `address` (`host:port`) before a deadline, for a caller that blocks.
pub fn connect_blocking(address: &str, deadline: Instant) -> io::Result<std::net::TcpStream> {
    let mut untried = alternating(address.to_socket_addrs()?.collect());
    let ((sender, results), mut running, mut error) = (mpsc::channel(), 0, no_address());
    while untried.len() > 0 || running > 0 {
        if let Some(address) = untried.next() {
            let (sender, left) =
                (sender.clone(), deadline.saturating_duration_since(Instant::now()));
            if left.is_zero() {
                return Err(io::ErrorKind::TimedOut.into());
            }
            let attempt = move || sender.send(std::net::TcpStream::connect_timeout(&address, left));
            thread::Builder::new().spawn(attempt)?;
            running += 1;
        }
        match results.recv_timeout(ATTEMPT_DELAY) {
            Ok(Ok(stream)) => return Ok(stream),
            Ok(Err(cause)) => (running, error) = (running - 1, cause),
            Err(_) => {}
        }
    }
    Err(error)
}

/// The addresses with alternating families, beginning with that of the first.
fn alternating(addresses: Vec<SocketAddr>) -> std::vec::IntoIter<SocketAddr> {
    let preferred = addresses.first().map(SocketAddr::is_ipv6);
    let (first, second): (Vec<_>, Vec<_>) =
        addresses.into_iter().partition(|address| Some(address.is_ipv6()) == preferred);
    let mut all =
        Vec::from_iter(first.into_iter().enumerate().chain(second.into_iter().enumerate()));
    all.sort_by_key(|(rank, _)| *rank);
    Vec::from_iter(all.into_iter().map(|(_, address)| address)).into_iter()
}

fn no_address() -> io::Error {
    io::Error::other("the host name did not resolve to any address")
}

#[cfg(test)]
mod tests {
    use tokio::net::{TcpListener, TcpSocket};

    use super::*;

    #[test]
    fn families_alternate() {
        let all =
            ["[::1]:1", "[::1]:2", "[::1]:3", "127.0.0.1:4"].map(|text| text.parse().unwrap());
        assert_eq!(Vec::from_iter(alternating(all.into()).map(|one| one.port())), [1, 4, 2, 3]);
    }

    #[tokio::test]
    async fn address_that_drops_packets_is_passed_over() {
        // The kernel ignores connection requests while the queue of a listener is full.
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let full = socket.listen(0).unwrap();
        let _queued = TcpStream::connect(full.local_addr().unwrap()).await.unwrap();
        let open = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addresses = [&full, &open].map(|listener| listener.local_addr().unwrap());

        let stream = connect_to_any(addresses.into()).await.unwrap();

        assert_eq!(stream.peer_addr().unwrap(), addresses[1]);
    }
}
