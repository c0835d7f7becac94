//! Stands in for Grafana: responds to every request on port 3000 with the status 200.

use std::{io::{self, Read, Write}, net::TcpListener};

fn main() -> io::Result<()> {
    for mut stream in TcpListener::bind("0.0.0.0:3000")?.incoming().flatten() {
        if stream.read(&mut [0; 4096]).is_ok() {
            stream.write_all(b"HTTP/1.0 200 OK\r\n\r\n").unwrap_or_default();
        }
    }
    Ok(())
}
