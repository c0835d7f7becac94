//! The example's store, which here writes each change to the etcd at `$ETCD` before it responds.
//! It speaks gRPC, because etcd's JSON gateway would cost more than the write.

#[allow(dead_code, reason = "this program has its own main")]
#[path = "../../examples/replicated/store.rs"]
mod store;

use std::{
    cell::RefCell,
    io::{self, BufReader, Read, Write},
    net::TcpStream,
};

// Frame types and flags of HTTP/2.
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const WINDOW_UPDATE: u8 = 8;
const END_STREAM: u8 = 1;
const ACK: u8 = 1;
const END_HEADERS: u8 = 4;

thread_local! {
    /// A connection for each client, and its next stream.
    static ETCD: RefCell<(BufReader<TcpStream>, u32)> = RefCell::new((connect().expect("etcd listens"), 1));
}

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    [&(payload.len() as u32).to_be_bytes()[1..], &[kind, flags], &stream.to_be_bytes(), payload]
        .concat()
}

/// A string of HPACK or protobuf, of less than 127 bytes.
fn short(text: &str) -> Vec<u8> {
    [&[text.len() as u8], text.as_bytes()].concat()
}

fn connect() -> io::Result<BufReader<TcpStream>> {
    let mut socket = TcpStream::connect((std::env::var("ETCD").map_err(io::Error::other)?, 2379))?;
    socket.set_nodelay(true)?;
    socket.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")?;
    socket.write_all(
        &[frame(SETTINGS, 0, 0, &[]), frame(WINDOW_UPDATE, 0, 0, &[64, 0, 0, 0])].concat(),
    )?;
    Ok(BufReader::new(socket))
}

fn put(
    (socket, stream): &mut (BufReader<TcpStream>, u32),
    key: &str,
    value: &str,
) -> io::Result<()> {
    let fields = [
        (":method", "POST"),
        (":scheme", "http"),
        (":path", "/etcdserverpb.KV/Put"),
        (":authority", "etcd"),
        ("content-type", "application/grpc"),
    ];
    let head = fields.map(|(name, value)| [vec![0], short(name), short(value)].concat()).concat();
    let message = [vec![0x0a], short(key), vec![0x12], short(value)].concat();
    let body = [&[0][..], &(message.len() as u32).to_be_bytes(), &message].concat();
    socket.get_mut().write_all(
        &[frame(HEADERS, END_HEADERS, *stream, &head), frame(DATA, END_STREAM, *stream, &body)]
            .concat(),
    )?;
    *stream += 2;
    let mut result = Err(io::Error::other("etcd has rejected the write"));
    loop {
        let mut head = [0; 9];
        socket.read_exact(&mut head)?;
        let mut payload = vec![0; u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize];
        socket.read_exact(&mut payload)?;
        match (head[3], head[4]) {
            (DATA, _) => result = Ok(()),
            (HEADERS, flags) if flags & END_STREAM != 0 => return result,
            (SETTINGS, 0) => socket.get_mut().write_all(&frame(SETTINGS, ACK, 0, &[]))?,
            (PING, 0) => socket.get_mut().write_all(&frame(PING, ACK, 0, &payload))?,
            _ => {}
        }
    }
}

fn main() -> io::Result<()> {
    store::serve(|request| match request.method.as_str() {
        "PUT" => ETCD.with_borrow_mut(|etcd| put(etcd, &request.path, &request.body)),
        _ => Ok(()),
    })
}
