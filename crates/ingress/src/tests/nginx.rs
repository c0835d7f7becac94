//! Sends the same requests to the proxy and to nginx, configured as ingress-nginx configures it.

use std::{net::SocketAddr, path::Path, process::Stdio, time::Duration};

use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use testutil::{Missing, skip, test_name};
use tokio::{
    net::TcpStream,
    process::Command,
    time::{sleep, timeout},
};

use super::{
    backend::Backend,
    world::{World, get, ingress, read, service},
};

/// One host: its paths with the target of each, and the requests for it.
struct Site {
    host: &'static str,
    /// Each path belongs to an Ingress of its own, with this `rewrite-target`.
    paths: &'static [(&'static str, &'static str)],
    requests: &'static [&'static str],
}

const SITES: [Site; 8] = [
    Site {
        host: "strip.example",
        paths: &[("/app(/|$)(.*)", "/$2")],
        requests: &[
            "/app",
            "/APP/x",
            "/app/login?next=https://x.test/",
            "/app/a%20b?c=d%20e",
            "/app/a%3Fb",
            "/app/100%25",
            "/app/caf%C3%A9",
            "/app/a/../b",
            "/app//a",
            "/application",
        ],
    },
    Site { host: "same.example", paths: &[("/", "/")], requests: &["/app.js", "/api?id=1"] },
    Site {
        host: "query.example",
        paths: &[("/(.*)", "/find?q=$1")],
        requests: &["/plain", "/plain?page=2", "/a%26b", "/a%20b"],
    },
    Site { host: "drop.example", paths: &[("/(.*)", "/$1x?")], requests: &["/a?secret=1"] },
    Site {
        host: "away.example",
        paths: &[("/(.*)", "$scheme://new.$host/$1")],
        requests: &["/a/b?c=d", "/"],
    },
    Site {
        host: "fixed.example",
        paths: &[("/old", "/new")],
        requests: &["/old", "/old/x?y=1", "/older", "/other"],
    },
    Site {
        host: "rank.example",
        paths: &[("/", "/root"), ("/api", "/short"), ("/api/v[0-9]+", "/long")],
        requests: &["/", "/api/x", "/api/v2/x", "/apix"],
    },
    Site { host: "cors.example", paths: &[("/", "/")], requests: &["/", "/a%2Fb?c=%2F"] },
];

/// The headers of requests to pods, and of responses, that are compared.
const COMPARED: [&str; 6] =
    ["host:", "x-forwarded-", "x-real-ip:", "proxy:", "location:", "access-control-allow-origin:"];

/// Headers that a client may forge.
const FORGED: [(&str, &str); 5] = [
    ("origin", "https://other.example"),
    ("x-forwarded-for", "203.0.113.9"),
    ("x-forwarded-proto", "https"),
    ("x-forwarded-host", "forged.example"),
    ("proxy", "http://forged.example"),
];

fn has_cors(site: &Site) -> bool {
    site.host == "cors.example"
}

fn ingresses(site: &Site) -> impl Iterator<Item = Value> {
    site.paths.iter().enumerate().map(|(i, (path, target))| {
        let cors = has_cors(site).to_string();
        let mut object = ingress(&[("rewrite-target", target), ("enable-cors", &cors)]);
        object["metadata"]["name"] = json!(format!("{}-{i}", site.host));
        let rule = &mut object["spec"]["rules"][0];
        rule["host"] = json!(site.host);
        rule["http"]["paths"][0]["path"] = json!(path);
        rule["http"]["paths"][0]["pathType"] = json!("ImplementationSpecific");
        object
    })
}

/// ingress-nginx orders locations by the length of the path, makes each a case-insensitive
/// expression once one of the host rewrites, and does not rewrite a path to itself.
fn server_block(site: &Site, at: SocketAddr, pod: SocketAddr) -> String {
    let mut paths = site.paths.to_vec();
    paths.sort_by_key(|(path, _)| std::cmp::Reverse(path.len()));
    let has_rewrite = paths.iter().any(|(path, target)| path != target);
    let mut text = format!("server {{ listen {at}; server_name {};\n", site.host);
    if has_cors(site) {
        text += "add_header Access-Control-Allow-Origin * always;\n";
    }
    for (path, target) in paths {
        let location = if has_rewrite { format!("~* \"^{path}\"") } else { path.to_owned() };
        let rewrite = format!("rewrite \"(?i){path}\" \"{target}\" break;");
        let rewrite = if path == target { "" } else { &rewrite };
        text += &format!("location {location} {{ {rewrite} proxy_pass http://{pod}; }}\n");
    }
    if site.paths.iter().all(|(path, _)| *path != "/") {
        text += "location / { return 404; }\n";
    }
    text + "}\n"
}

fn configuration(at: SocketAddr, pod: SocketAddr) -> String {
    let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
    let temporary = temporary.map(|name| format!("{name}_temp_path .;")).join(" ");
    let servers: String = SITES.iter().map(|site| server_block(site, at, pod)).collect();
    format!(
        "daemon off; master_process off; pid pid; events {{}}
        http {{
            access_log off; {temporary} proxy_http_version 1.1;
            proxy_set_header Host $http_host;
            proxy_set_header X-Real-IP $remote_addr;
            proxy_set_header X-Forwarded-For $remote_addr;
            proxy_set_header X-Forwarded-Host $http_host;
            proxy_set_header X-Forwarded-Port $server_port;
            proxy_set_header X-Forwarded-Proto $scheme;
            proxy_set_header X-Forwarded-Scheme $scheme;
            proxy_set_header Proxy \"\";
            {servers}
        }}"
    )
}

/// The status, the request line that the pod got, and the compared headers of both directions.
async fn outcome(at: SocketAddr, host: &str, target: &str) -> Vec<String> {
    let stream = TcpStream::connect(at).await.unwrap();
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await.unwrap();
    tokio::spawn(connection);
    let mut request = get(host, target);
    for (name, value) in FORGED {
        request.headers_mut().insert(name, value.parse().unwrap());
    }
    let response = sender.send_request(request).await.unwrap();
    let headers = response.headers().iter();
    let mut lines: Vec<_> = headers.map(|(n, v)| format!("{n}: {}", v.to_str().unwrap())).collect();
    let (status, body) = read(response).await;
    lines.extend(body.lines().map(str::to_owned));
    lines.retain(|line| line.starts_with("HTTP/") || COMPARED.iter().any(|c| line.starts_with(c)));
    lines.push(status.to_string());
    lines.sort();
    lines
}

#[tokio::test]
async fn proxied_requests_match_those_from_nginx() {
    let program = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target/tools/usr/sbin/nginx");
    if !program.exists() {
        return skip(&test_name(), Missing::Setup, "no nginx: run `tests/run prepare`");
    }
    let pod = Backend::echoing().await;
    let objects = service(&[pod.at]).into_iter().chain(SITES.iter().flat_map(ingresses));
    let world = World::new(objects).await;
    // The proxy's port at another loopback address is free, and gives the same X-Forwarded-Port.
    let at = SocketAddr::from(([127, 0, 0, 77], world.http.port()));
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("nginx.conf"), configuration(at, pod.at)).unwrap();
    let mut command = Command::new(program);
    command.args(["-e", "stderr", "-c", "nginx.conf", "-p"]).arg(dir.path());
    let mut nginx = command.stdin(Stdio::null()).kill_on_drop(true).spawn().unwrap();
    let listening = async {
        while TcpStream::connect(at).await.is_err() {
            assert_eq!(nginx.try_wait().unwrap(), None, "nginx has ended");
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(Duration::from_secs(60), listening).await.unwrap();
    let mut differences = Vec::new();
    for site in &SITES {
        for target in site.requests {
            let own = outcome(world.http, site.host, target).await;
            let theirs = outcome(at, site.host, target).await;
            if own != theirs {
                differences.push(format!("{}{target}:\n  {own:?}\n  nginx: {theirs:?}", site.host));
            }
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}
