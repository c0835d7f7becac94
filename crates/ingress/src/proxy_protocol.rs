//! Reads the PROXY protocol header, version 1 or 2, with which a load balancer reports the client
//! of a connection (haproxy.org/download/3.0/doc/proxy-protocol.txt).

use std::{
    io,
    net::{IpAddr, SocketAddr},
};

use tokio::io::{AsyncRead, AsyncReadExt};

/// The first bytes of a header of version 2.
const SIGNATURE: &[u8; 12] = b"\r\n\r\n\0\r\nQUIT\n";

/// Maximum size in bytes of a header of version 1.
const LINE_BYTES_MAX: usize = 107;

/// The client of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Origin {
    pub(crate) address: IpAddr,
    /// The port of the load balancer to which the client connected.
    pub(crate) port: u16,
}

/// Reads the header, and no byte more. `None` for a connection of the load balancer itself.
pub(crate) async fn read(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Option<Origin>> {
    let invalid = || io::Error::new(io::ErrorKind::InvalidData, "no valid PROXY protocol header");
    let mut start = [0; SIGNATURE.len()];
    stream.read_exact(&mut start).await?;
    if start == *SIGNATURE {
        let (command, family) = (stream.read_u8().await?, stream.read_u8().await?);
        let mut body = vec![0; stream.read_u16().await?.into()];
        stream.read_exact(&mut body).await?;
        return match (command, family) {
            (0x21, 0x11) => binary::<4>(&body).map(Some).ok_or_else(invalid),
            (0x21, 0x21) => binary::<16>(&body).map(Some).ok_or_else(invalid),
            (0x20 | 0x21, _) => Ok(None),
            _ => Err(invalid()),
        };
    }
    let mut line = start.strip_prefix(b"PROXY ").ok_or_else(invalid)?.to_vec();
    while !line.ends_with(b"\r\n") {
        if line.len() > LINE_BYTES_MAX {
            return Err(invalid());
        }
        line.push(stream.read_u8().await?);
    }
    match String::from_utf8_lossy(&line).trim_end().split(' ').collect::<Vec<_>>()[..] {
        ["UNKNOWN", ..] => Ok(None),
        ["TCP4" | "TCP6", source, _, _, port] => {
            let source = source.parse::<IpAddr>().ok().zip(port.parse().ok());
            source.map(|source| Some(origin(source.into()))).ok_or_else(invalid)
        }
        _ => Err(invalid()),
    }
}

/// Reads two addresses of `N` bytes and two ports, each with the source first.
fn binary<const N: usize>(body: &[u8]) -> Option<Origin>
where
    IpAddr: From<[u8; N]>,
{
    let address = IpAddr::from(*body.first_chunk::<N>()?);
    let port = u16::from_be_bytes(*body.get(2 * N + 2..)?.first_chunk()?);
    Some(origin(SocketAddr::new(address, port)))
}

fn origin(parts: SocketAddr) -> Origin {
    Origin { address: parts.ip().to_canonical(), port: parts.port() }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The client in a header, and the bytes that are left.
    async fn parsed(mut bytes: &[u8]) -> Option<String> {
        let origin = read(&mut bytes).await.ok()?;
        let origin = origin.map(|o| format!("{} {} ", o.address, o.port)).unwrap_or_default();
        Some(origin + &String::from_utf8_lossy(bytes))
    }

    #[tokio::test]
    async fn v1_and_v2_headers_are_parsed_without_consuming_the_payload() {
        let v2 = |rest: &[u8]| [SIGNATURE, rest, b"GET"].concat();
        let ipv4 = v2(&[0x21, 0x11, 0, 15, 192, 0, 2, 7, 10, 0, 0, 1, 9, 9, 1, 187, 4, 0, 0]);
        for (bytes, expected) in [
            (&b"PROXY TCP4 192.0.2.7 10.0.0.1 50000 443\r\nGET"[..], Some("192.0.2.7 443 GET")),
            (b"PROXY TCP6 2001:db8::7 ::1 50000 80\r\nGET", Some("2001:db8::7 80 GET")),
            (b"PROXY UNKNOWN\r\nGET", Some("GET")),
            (&ipv4, Some("192.0.2.7 443 GET")),
            (&v2(&[0x20, 0, 0, 0]), Some("GET")),
            (&v2(&[0x21, 0x11, 0, 2, 1, 2]), None),
            (&v2(&[0x11, 0x11, 0, 0]), None),
            (b"PROXY TCP4 nobody 10.0.0.1 50000 443\r\n", None),
            (b"GET / HTTP/1.1\r\n\r\n", None),
            (&[b"PROXY ", &[b'x'; 200][..]].concat(), None),
        ] {
            assert_eq!(parsed(bytes).await.as_deref(), expected, "{bytes:?}");
        }
    }
}
