//! Git hosts and chats are notified of each commit's state. Fake APIs reject the same requests as
//! the real ones.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    sync::{Arc, Mutex},
};

use axum::{
    Router,
    body::Bytes,
    extract::Request,
    http::{HeaderMap, Response, StatusCode},
};
use serde_json::Value;

use super::world::{World, git, kubectls};

pub(crate) const TOKEN: &str = "glpat-canary-4711";
pub(crate) const SECRET: &str = "hook-canary-4712";

/// One delivery: path, headers, body.
type Delivery = (String, HeaderMap, Vec<u8>);

/// A server that records the requests that are posted to it, and rejects the first ones.
pub(crate) struct Fake {
    pub(crate) port: u16,
    received: Arc<Mutex<Vec<Delivery>>>,
    _runtime: tokio::runtime::Runtime,
}

impl Fake {
    pub(crate) fn start(refusals: usize) -> Self {
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
        let runtime = runtime.unwrap();
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let port = listener.local_addr().unwrap().port();
        let (received, left) =
            (Arc::<Mutex<Vec<Delivery>>>::default(), Arc::new(Mutex::new(refusals)));
        let shared = received.clone();
        let app = Router::new().fallback(move |request: Request| {
            let (received, left) = (shared.clone(), left.clone());
            async move { answer(&received, &left, request).await }
        });
        runtime.spawn(async move {
            let listener = tokio::net::TcpListener::from_std(listener).unwrap();
            axum::serve(listener, app).await.unwrap();
        });
        Self { port, received, _runtime: runtime }
    }

    /// The bodies that were sent to the paths with this beginning.
    pub(crate) fn below(&self, path: &str) -> Vec<String> {
        let received = self.received.lock().unwrap();
        let here = received.iter().filter(|(own, ..)| own.starts_with(path));
        here.map(|(.., body)| String::from_utf8_lossy(body).into_owned()).collect()
    }

    pub(crate) fn to(&self, path: &str) -> Vec<(HeaderMap, Value)> {
        let received = self.received.lock().unwrap();
        let here = received.iter().filter(|(p, _, _)| p == path);
        here.map(|(_, headers, body)| (headers.clone(), serde_json::from_slice(body).unwrap()))
            .collect()
    }
}

/// Accepts only requests that the real host would: its path, method, authentication and fields.
async fn answer(
    received: &Mutex<Vec<Delivery>>,
    left: &Mutex<usize>,
    request: Request,
) -> Response<axum::body::Body> {
    let (parts, body) = request.into_parts();
    let body: Bytes = axum::body::to_bytes(body, 1 << 20).await.unwrap();
    let reply = |status: StatusCode, text: String| {
        Response::builder().status(status).body(axum::body::Body::from(text)).unwrap()
    };
    {
        let mut left = left.lock().unwrap();
        if *left > 0 {
            *left -= 1;
            // A proxy may answer with all headers of the request, the token included.
            let text = format!("busy; you said {:?}", parts.headers);
            return reply(StatusCode::SERVICE_UNAVAILABLE, text);
        }
    }
    let header = |name: &str| parts.headers.get(name).and_then(|v| v.to_str().ok()).unwrap_or("");
    let json: Value = serde_json::from_slice(&body).unwrap_or_default();
    let host = parts.uri.path().split('/').nth(1).unwrap_or_default();
    let is_one = |field: &str, words: &[&str]| words.iter().any(|word| json[field] == *word);
    let right = match host {
        "github" => {
            header("authorization") == format!("Bearer {TOKEN}")
                && header("accept") == "application/vnd.github+json"
                && header("user-agent").starts_with("mainstay/")
                && is_one("state", &["error", "failure", "pending", "success"])
                && json["description"].as_str().is_some_and(|d| d.chars().count() <= 140)
                && json["context"].is_string()
        }
        "gitlab" => {
            header("private-token") == TOKEN
                && is_one("state", &["pending", "running", "success", "failed", "canceled"])
                && json["name"].is_string()
        }
        "gitea" => {
            header("authorization") == format!("token {TOKEN}")
                && is_one("state", &["error", "failure", "pending", "success", "warning"])
                && json["context"].is_string()
        }
        "hook" => header("x-mainstay-signature-256") == signature(&body),
        "chat" => json.as_object().is_some_and(|o| o.len() == 1) && json["text"].is_string(),
        _ => false,
    };
    if parts.method != "POST" || !right || header("content-type") != "application/json" {
        return reply(StatusCode::UNAUTHORIZED, format!("no: {parts:?}"));
    }
    received.lock().unwrap().push((parts.uri.path().to_owned(), parts.headers, body.to_vec()));
    reply(StatusCode::CREATED, "{}".into())
}

fn signature(body: &[u8]) -> String {
    let key = ring::hmac::Key::new(ring::hmac::HMAC_SHA256, SECRET.as_bytes());
    let tag = ring::hmac::sign(&key, body);
    format!("sha256={}", tag.as_ref().iter().map(|b| format!("{b:02x}")).collect::<String>())
}

fn deliveries(fake: &Fake) -> BTreeSet<String> {
    let received = fake.to("/hook/x");
    received.iter().map(|(_, body)| body["delivery"].as_str().unwrap().to_owned()).collect()
}

/// Guards against unsupported states, notifications lost to a host outage or leader failure, and
/// tokens in logs.
#[test]
fn git_hosts_and_chats_are_notified_of_commit_status() {
    let name = "git_hosts_and_chats_are_notified_of_commit_status";
    if kubectls(name).is_empty() {
        return;
    }
    let fake = Fake::start(3);
    let files = tempfile::tempdir().unwrap();
    let (token, secret) = (files.path().join("token"), files.path().join("secret"));
    fs::write(&token, format!("{TOKEN}\n")).unwrap();
    fs::write(&secret, SECRET).unwrap();
    let (base, token) = (format!("http://127.0.0.1:{}", fake.port), token.display());
    let config = format!(
        "notify:\n\
         - {{name: gh, kind: github, url: \"{base}/github/repos/o/r\", tokenFile: {token}, context: mainstay/test}}\n\
         - {{name: gl, kind: gitlab, url: \"{base}/gitlab/api/v4/projects/7/\", tokenFile: {token}}}\n\
         - {{name: tea, kind: gitea, url: \"{base}/gitea/api/v1/repos/o/r\", tokenFile: {token}}}\n\
         - {{name: own, kind: webhook, url: \"{base}/hook/x?y=z\", secretFile: {secret}}}\n\
         - {{name: chat, kind: slack, url: \"{base}/chat/T0/B0/canary-4713\"}}\n",
        secret = secret.display(),
    );
    let world = World::up_with(3, Box::leak(config.into_boxed_str()));
    let commit = || git(&world.work(), &["rev-parse", "HEAD"]);
    let states = |path: String, field: &str| {
        let received = fake.to(&path);
        received
            .iter()
            .map(|(_, body)| body[field].as_str().unwrap().to_owned())
            .collect::<Vec<_>>()
    };
    let record_message = |commit: &str, last: [&str; 3]| {
        let paths = [
            format!("/github/repos/o/r/statuses/{commit}"),
            format!("/gitlab/api/v4/projects/7/statuses/{commit}"),
            format!("/gitea/api/v1/repos/o/r/statuses/{commit}"),
        ];
        for (path, word) in paths.into_iter().zip(last) {
            world.until(&format!("{path} hears {word}"), || {
                states(path.clone(), "state").last().is_some_and(|state| state == word)
            });
        }
    };
    record_message(&commit(), ["success", "success", "success"]);
    let healthy = |(_, body): &(_, Value)| body["state"] == "Healthy";
    world.until("the hook hears it, too", || fake.to("/hook/x").last().is_some_and(healthy));
    let (headers, body) = fake.to("/hook/x").pop().unwrap();
    assert_eq!((&body["commit"], &body["state"]), (&commit().into(), &"Healthy".into()));
    assert_eq!(body["author"], "Ada");
    assert_eq!(headers["mainstay-delivery"], body["delivery"].as_str().unwrap());

    world.pushes("bad.yaml", "kind: Nonsense\n");
    record_message(&commit(), ["error", "failed", "error"]);
    world.until("the chat hears it", || {
        let received = fake.to("/chat/T0/B0/canary-4713");
        received.iter().any(|(_, body)| {
            let text = body["text"].as_str().unwrap();
            text.starts_with("*Refused*") && text.contains("“bad.yaml” by Ada")
        })
    });
    let problem = fake.to("/hook/x").pop().unwrap().1["problems"][0].clone();
    assert!(problem.as_str().unwrap().starts_with("bad.yaml:1"), "{problem}");

    // The next leader continues. A notice that the old leader sent but did not record yet may be
    // sent again, with the same delivery id, by which a receiver recognizes it.
    let before = deliveries(&fake);
    world.kill(world.leader());
    git(&world.work(), &["rm", "--quiet", "bad.yaml"]);
    let good = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: m, namespace: free}\n";
    world.pushes("good.yaml", good);
    record_message(&commit(), ["success", "success", "success"]);
    world.until("the hook hears it", || deliveries(&fake).len() > before.len());
    let mut words = BTreeMap::new();
    for (_, body) in fake.to("/hook/x") {
        let id = body["delivery"].as_str().unwrap().to_owned();
        let said_of_it = (body["state"].clone(), body["message"].clone());
        assert_eq!(*words.entry(id.clone()).or_insert_with(|| said_of_it.clone()), said_of_it);
        assert!(before.contains(&id) || body["commit"] == commit(), "{body} {before:?}");
    }
    for server in &world.servers {
        let dir = server.kubeconfig();
        let log = fs::read_to_string(dir.parent().unwrap().join("server.log")).unwrap();
        for canary in [TOKEN, SECRET, "canary-4713"] {
            assert!(!log.contains(canary), "{log}");
        }
    }
}
