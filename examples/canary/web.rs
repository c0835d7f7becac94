//! A web server on port 8080 that responds with its version.
//!
//! The response has `VERSION` from the environment, and the files in `/config`. With `ERRORS=5`,
//! 5% of the requests fail, except those for `/ready`.

use std::{
    env, fs,
    io::{self, BufRead, BufReader, Write},
    net::{TcpListener, TcpStream},
    sync::atomic::{AtomicU64, Ordering},
    thread,
};

static REQUESTS: AtomicU64 = AtomicU64::new(0);

fn version() -> String {
    let files = fs::read_dir("/config").into_iter().flatten().flatten();
    let mut words = Vec::from_iter(files.filter_map(|file| fs::read_to_string(file.path()).ok()));
    words.sort();
    words.splice(..0, env::var("VERSION"));
    words.join(" ") + "\n"
}

fn serve(stream: &TcpStream, errors: u64) -> io::Result<()> {
    let mut lines = BufReader::new(stream).lines().map_while(Result::ok);
    while let Some(request) = lines.next() {
        lines.find(String::is_empty);
        let fails = !request.contains(" /ready ") && REQUESTS.fetch_add(errors, Ordering::Relaxed) % 100 < errors;
        let (status, body) = (if fails { "500 Internal Server Error" } else { "200 OK" }, version());
        let response = format!("HTTP/1.1 {status}\r\nContent-Length: {}\r\n\r\n{body}", body.len());
        (&mut &*stream).write_all(response.as_bytes())?;
    }
    Ok(())
}

fn main() -> io::Result<()> {
    let errors = env::var("ERRORS").ok().and_then(|percent| percent.parse().ok()).unwrap_or(0);
    for stream in TcpListener::bind("0.0.0.0:8080")?.incoming().flatten() {
        thread::spawn(move || serve(&stream, errors));
    }
    Ok(())
}
