//! A key-value store on port 8080 that knows nothing of replication.
//!
//! | request | effect |
//! |---|---|
//! | `GET`, `PUT`, `DELETE /keys/KEY` | reads, sets or removes a value |
//! | `POST /keys/KEY` | adds 1 to a number, and returns it |
//! | `GET /digest` | the number of changes, and a digest of all of them in their order |
//! | `GET`, `PUT /state` | exports or replaces everything |
//! | `POST /crash` | a bug: the process exits |
//! | `POST /random` | a bug: the response is random |
//!
//! With `FILE` in its environment it saves its state there, together with the `Mainstay-Sequence`
//! of the last change, which `GET /sequence` returns. With `BROKEN` it rejects every `POST`.

use std::{
    collections::BTreeMap,
    fs,
    hash::{BuildHasher, RandomState},
    io::{self, BufRead, BufReader, Read, Write},
    net::{TcpListener, TcpStream},
    sync::Mutex,
    thread,
};

#[derive(Default)]
struct Store {
    values: BTreeMap<String, String>,
    changes: u64,
    digest: u64,
    sequence: u64,
}

#[derive(Default)]
pub struct Request {
    pub method: String,
    pub path: String,
    pub body: String,
    sequence: u64,
    is_last: bool,
}

impl Store {
    fn export(&self) -> String {
        let lines = self.values.iter().map(|(key, value)| format!("{key} {value}\n"));
        format!("{} {} {}\n{}", self.changes, self.digest, self.sequence, String::from_iter(lines))
    }

    fn import(text: &str) -> Self {
        let mut numbers = text.split_whitespace().map(|word| word.parse().unwrap_or(0));
        let [changes, digest, sequence] = [(); 3].map(|()| numbers.next().unwrap_or(0));
        let pairs = text.lines().skip(1).filter_map(|line| line.split_once(' '));
        let values = pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
        Self { values, changes, digest, sequence }
    }

    fn change(&mut self, key: &str, value: Option<String>) -> String {
        let text = value.clone().unwrap_or_default();
        let mix = |digest: u64, byte| (digest ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
        self.digest = key.bytes().chain(text.bytes()).fold(self.digest, mix);
        self.changes += 1;
        match value {
            Some(value) => self.values.insert(key.to_owned(), value),
            None => self.values.remove(key),
        };
        text
    }

    /// `None` is 404.
    fn respond(&mut self, Request { method, path, body, .. }: &Request) -> Option<String> {
        Some(match (method.as_str(), path.as_str(), path.strip_prefix("/keys/")) {
            ("GET", _, Some(key)) => self.values.get(key)?.clone(),
            ("POST", ..) if std::env::var_os("BROKEN").is_some() => return None,
            ("PUT", _, Some(key)) => self.change(key, Some(body.replace(['\r', '\n'], " "))),
            ("DELETE", _, Some(key)) => self.change(key, None),
            ("POST", _, Some(key)) => {
                let number = self.values.get(key).and_then(|n| n.parse().ok()).unwrap_or(0_u64);
                self.change(key, Some(number.wrapping_add(1).to_string()))
            }
            ("GET", "/digest", _) => format!("{} {:016x}", self.changes, self.digest),
            ("GET", "/sequence", _) => self.sequence.to_string(),
            ("GET", "/state", _) => self.export(),
            ("PUT", "/state", _) => {
                *self = Self::import(body);
                String::new()
            }
            ("POST", "/crash", _) => std::process::exit(1),
            ("POST", "/random", _) => RandomState::new().hash_one(0).to_string(),
            _ => return None,
        })
    }
}

fn read(stream: &mut impl BufRead) -> Option<Request> {
    let mut lines = stream.lines();
    let first = lines.next()?.ok()?;
    let mut words = first.split(' ').map(str::to_owned);
    let mut request = Request { method: words.next()?, path: words.next()?, ..Request::default() };
    let mut length = 0;
    while let Some((name, value)) = lines.next()?.ok()?.to_ascii_lowercase().split_once(": ") {
        match name {
            "content-length" => length = value.parse().ok()?,
            "mainstay-sequence" => request.sequence = value.parse().ok()?,
            "connection" => request.is_last = value == "close",
            _ => {}
        }
    }
    let mut body = Vec::new();
    stream.take(length).read_to_end(&mut body).ok().filter(|count| *count as u64 == length)?;
    request.body = String::from_utf8_lossy(&body).into_owned();
    Some(request)
}

/// Runs before each request.
type Hook = fn(&Request) -> io::Result<()>;

fn converse(
    stream: TcpStream,
    store: &Mutex<Store>,
    file: Option<&str>,
    hook: Hook,
) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let mut stream = BufReader::new(stream);
    while let Some(request) = read(&mut stream) {
        hook(&request)?;
        let mut store = store.lock().expect("no thread panics");
        let body = store.respond(&request);
        if let Some(file) = file.filter(|_| request.sequence > 0) {
            store.sequence = request.sequence;
            let mut new = fs::File::create(format!("{file}.new"))?;
            new.write_all(store.export().as_bytes()).and_then(|()| new.sync_all())?;
            fs::rename(format!("{file}.new"), file)?;
        }
        drop(store);
        let (status, body) = body.map_or(("404 Not Found", String::new()), |body| ("200 OK", body));
        let response = format!("HTTP/1.1 {status}\r\nContent-Length: {}\r\n\r\n{body}", body.len());
        stream.get_mut().write_all(response.as_bytes())?;
        if request.is_last {
            break;
        }
    }
    Ok(())
}

pub fn serve(hook: Hook) -> io::Result<()> {
    let file = std::env::var("FILE").ok();
    let saved = file.as_ref().and_then(|file| fs::read_to_string(file).ok());
    let store = Mutex::new(Store::import(&saved.unwrap_or_default()));
    let listener = TcpListener::bind("0.0.0.0:8080")?;
    thread::scope(|threads| {
        loop {
            let (stream, _) = listener.accept()?;
            threads.spawn(|| converse(stream, &store, file.as_deref(), hook));
        }
    })
}

fn main() -> io::Result<()> {
    serve(|_| Ok(()))
}
