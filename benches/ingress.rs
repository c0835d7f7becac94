//! Requests to one backend through the proxy of Ingresses and through nginx, by the same clients.
//! Each proxy and the backend are separate processes. Run with `cargo bench -- ingress`.

use std::{
    convert::Infallible,
    net::{SocketAddr, TcpListener as StdListener},
    path::Path,
    process::{Child, Command},
    time::{Duration, Instant},
};

use http_body_util::Full;
use hyper::{Response, body::Bytes, service::service_fn};
use hyper_util::rt::TokioIo;
use mainstay::{
    ingress::{Addresses, Ingress, PortState},
    ingress_core::Routes,
    model::{Object, Objects},
};
use serde_json::json;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};
use tokio_util::sync::CancellationToken;

use crate::common::{
    self, Result,
    part::{Serving, serve},
};

/// Clients, each of which sends the next request as soon as it has a response.
const CLIENTS: usize = 32;
/// Pairs of runs, one run through each proxy.
const PAIRS: usize = 21;
/// How long a run takes.
const RUN: Duration = Duration::from_secs(1);
/// Bytes in the body of a response.
const BODY_BYTES: usize = 1024;
/// The file in which the proxy finds the address of the backend.
const BACKEND: &str = "backend";

pub(crate) fn run() -> Result<()> {
    let Some(nginx) = common::program("nginx") else {
        eprintln!("needs nginx in PATH (Debian package nginx)");
        return Ok(());
    };
    common::title(&format!("ingress: {CLIENTS} clients, answers of {BODY_BYTES} bytes"));
    let dir = tempfile::tempdir()?;
    let backend = Serving::start("backend", dir.path())?;
    std::fs::write(dir.path().join(BACKEND), backend.address.to_string())?;
    let ours = Serving::start("proxy", dir.path())?;
    let theirs = Nginx::start(&nginx, dir.path(), backend.address)?;
    let runtime = tokio::runtime::Runtime::new()?;
    let (mut our_p99, mut their_p99, mut rates) = (vec![], vec![], (vec![], vec![]));
    for _ in 0..PAIRS {
        let (rate, p99) = runtime.block_on(ask(ours.address))?;
        our_p99.push(p99);
        rates.0.push(rate);
        let (rate, p99) = runtime.block_on(ask(theirs.address))?;
        their_p99.push(p99);
        rates.1.push(rate);
    }
    common::compare_rates(("requests a second", &rates.0), ("nginx", &rates.1), 0.9);
    eprintln!("memory: {:.0} MiB", ours.memory_mib("VmRSS"));
    common::compare(("99th percentile", &our_p99), ("nginx", &their_p99), 1.2);
    Ok(())
}

/// Runs the backend or the proxy.
pub(crate) async fn part(name: &str, dir: &Path) -> Result<()> {
    if name == "backend" {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let address = listener.local_addr()?;
        tokio::spawn(answer(listener));
        return serve(address, async |_| Ok(String::new())).await;
    }
    let backend: SocketAddr = std::fs::read_to_string(dir.join(BACKEND))?.parse()?;
    let any = SocketAddr::from(([127, 0, 0, 1], 0));
    let ingress = Ingress::start(
        Addresses { http: any, https: any },
        mainstay::ingress::Options::default(),
        CancellationToken::new(),
    )?;
    ingress.set_routes(routes(backend)?);
    let report = ingress.report().wait_for(|report| report.is_tried()).await?.clone();
    let PortState::Open(address) = report.http else { return Err("no port".into()) };
    serve(address, async |_| Ok(String::new())).await
}

async fn answer(listener: TcpListener) {
    let body = Bytes::from(vec![b'x'; BODY_BYTES]);
    while let Ok((stream, _)) = listener.accept().await {
        let body = body.clone();
        let service = service_fn(move |_| {
            let body = body.clone();
            async move { Ok::<_, Infallible>(Response::new(Full::new(body))) }
        });
        let http = hyper::server::conn::http1::Builder::new();
        tokio::spawn(http.serve_connection(TokioIo::new(stream), service));
    }
}

/// The routes of one site among a few hundred others.
fn routes(backend: SocketAddr) -> Result<Routes> {
    let meta = |name: &str| json!({ "name": name, "namespace": "shop" });
    let service = json!({ "service": { "name": "web", "port": { "number": 80 } } });
    let paths = json!([{ "path": "/", "pathType": "Prefix", "backend": service }]);
    let ingress = |host: String| {
        json!({
            "apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": meta(&host),
            "spec": { "rules": [{ "host": host, "http": { "paths": paths } }] },
        })
    };
    let mut slice = json!({
        "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4",
        "metadata": meta("web"), "ports": [{ "port": backend.port() }],
        "endpoints": [{ "addresses": [backend.ip()] }],
    });
    slice["metadata"]["labels"] = json!({ "kubernetes.io/service-name": "web" });
    let web = json!({
        "apiVersion": "v1", "kind": "Service", "metadata": meta("web"),
        "spec": { "ports": [{ "port": 80 }] },
    });
    let sites = (0..300).map(|i| ingress(format!("site-{i}.example")));
    let objects = sites.chain([slice, web]).map(|value| Ok(Object::from_value(&value)?));
    let objects: Objects = objects.collect::<Result<_>>()?;
    Ok(Routes::of(&objects))
}

/// Requests per second, and the 99th percentile of their times in milliseconds.
async fn ask(at: SocketAddr) -> Result<(f64, f64)> {
    let begun = Instant::now();
    let mut clients = tokio::task::JoinSet::new();
    for _ in 0..CLIENTS {
        clients.spawn(async move { client(at, begun + RUN).await.map_err(|e| e.to_string()) });
    }
    let mut times = Vec::new();
    while let Some(client) = clients.join_next().await {
        times.extend(client??);
    }
    let rate = times.len() as f64 / begun.elapsed().as_secs_f64();
    times.sort_by(f64::total_cmp);
    let p99 = times.get(times.len() * 99 / 100).copied().ok_or("nobody answered")?;
    Ok((rate, p99))
}

/// Sends requests on one connection until `until`; returns the time of each request.
async fn client(at: SocketAddr, until: Instant) -> std::io::Result<Vec<f64>> {
    let mut stream = TcpStream::connect(at).await?;
    stream.set_nodelay(true)?;
    let (mut times, mut buffer) = (Vec::new(), vec![0; 16 << 10]);
    while Instant::now() < until {
        let begun = Instant::now();
        stream.write_all(b"GET /x HTTP/1.1\r\nhost: site-7.example\r\n\r\n").await?;
        let mut read = 0;
        let whole = |bytes: &[u8]| {
            let head = bytes.windows(4).position(|end| end == b"\r\n\r\n");
            head.is_some_and(|head| bytes.len() >= head + 4 + BODY_BYTES)
        };
        while !whole(&buffer[..read]) {
            match stream.read(&mut buffer[read..]).await? {
                0 => return Err(std::io::ErrorKind::UnexpectedEof.into()),
                more => read += more,
            }
        }
        if !buffer.starts_with(b"HTTP/1.1 200") {
            return Err(std::io::Error::other("not answered by the backend"));
        }
        times.push(common::ms(begun.elapsed()));
    }
    Ok(times)
}

/// nginx in front of the backend, configured as by ingress-nginx, without a log.
struct Nginx {
    child: Child,
    address: SocketAddr,
}

impl Nginx {
    fn start(program: &Path, dir: &Path, backend: SocketAddr) -> Result<Self> {
        let address = StdListener::bind("127.0.0.1:0")?.local_addr()?;
        let place = dir.display();
        let config = format!(
            "daemon off; worker_processes auto; pid {place}/nginx.pid; error_log {place}/error.log;
             events {{ worker_connections 16384; multi_accept on; }}
             http {{
               access_log off; client_body_temp_path {place}/a; proxy_temp_path {place}/b;
               fastcgi_temp_path {place}/c; uwsgi_temp_path {place}/d; scgi_temp_path {place}/e;
               keepalive_requests 1000000;
               upstream web {{ server {backend}; keepalive 320; keepalive_requests 1000000; }}
               server {{
                 listen {address}; server_name site-7.example;
                 location / {{
                   proxy_pass http://web; proxy_http_version 1.1; proxy_buffering off;
                   proxy_set_header Connection ''; proxy_set_header Host $http_host;
                   proxy_set_header X-Real-IP $remote_addr;
                   proxy_set_header X-Forwarded-For $remote_addr;
                   proxy_set_header X-Forwarded-Proto $scheme;
                   proxy_set_header X-Forwarded-Scheme $scheme;
                   proxy_set_header X-Forwarded-Host $http_host;
                   proxy_set_header X-Forwarded-Port $server_port;
                 }}
               }}
             }}"
        );
        let file = dir.join("nginx.conf");
        std::fs::write(&file, config)?;
        let child = Command::new(program).arg("-c").arg(&file).arg("-p").arg(dir).spawn()?;
        let nginx = Self { child, address };
        let deadline = Instant::now() + common::DEADLINE;
        while std::net::TcpStream::connect(address).is_err() {
            if Instant::now() > deadline {
                return Err("nginx does not answer".into());
            }
            std::thread::sleep(Duration::from_millis(20));
        }
        Ok(nginx)
    }
}

impl Drop for Nginx {
    fn drop(&mut self) {
        // nginx ends its worker processes when it gets a signal to end.
        let pid = self.child.id().to_string();
        drop(Command::new("kill").arg(pid).status());
        drop(self.child.wait());
    }
}
