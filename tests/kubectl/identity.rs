//! People log in with tokens of an identity provider, which the test serves itself.

use std::{
    fs,
    path::Path,
    process::Command,
    sync::{Arc, Mutex},
    time::{SystemTime, UNIX_EPOCH},
};

use mainstay::{
    model::Timestamp,
    pki,
    pki::{Ca, Leaf, TokenKey},
};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};
use tokio_rustls::TlsAcceptor;

use super::world::{Server, World, kubectls};

/// A provider of OpenID Connect: two documents over TLS, and a key that signs tokens.
struct Provider {
    url: String,
    ca: Ca,
    key: Arc<Mutex<TokenKey>>,
    _runtime: tokio::runtime::Runtime,
}

fn now() -> Timestamp {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    Timestamp(i64::try_from(since.as_millis()).unwrap())
}

impl Provider {
    fn up() -> Self {
        let ca = Ca::generate("provider", now()).unwrap();
        let names = vec!["127.0.0.1".to_owned()];
        let leaf = Leaf { common_name: "provider".into(), names, days: 1, ..Leaf::default() };
        let issued = ca.issue(&leaf, now()).unwrap();
        let tls = TlsAcceptor::from(pki::server(ca.certificate(), &issued, &[]).unwrap());
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime = runtime.unwrap();
        let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
        let url = format!("https://{}", listener.local_addr().unwrap());
        let key = Arc::new(Mutex::new(TokenKey::generate().unwrap()));
        let (shared, address) = (key.clone(), url.clone());
        runtime.spawn(async move {
            loop {
                let (stream, _) = listener.accept().await.unwrap();
                let public = shared.lock().unwrap().public();
                // A client that breaks off is no fault of the provider.
                answer(&tls, stream, &address, &public).await.ok();
            }
        });
        Self { url, ca, key, _runtime: runtime }
    }

    /// A token for Ann, with other claims besides.
    fn token(&self, more: &Value) -> String {
        let mut claims = json!({
            "iss": self.url, "aud": "kubernetes", "sub": "ann", "groups": ["dev"],
            "exp": now().0 / 1000 + 600,
        });
        for (name, value) in more.as_object().into_iter().flatten() {
            claims[name] = value.clone();
        }
        self.key.lock().unwrap().sign(claims.to_string().as_bytes()).unwrap()
    }
}

/// Answers one request with the configuration, or with the keys.
async fn answer(
    tls: &TlsAcceptor,
    stream: TcpStream,
    url: &str,
    public: &Value,
) -> std::io::Result<()> {
    let mut stream = tls.accept(stream).await?;
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(stream.read_u8().await?);
    }
    let body = match head.starts_with(b"GET /.well-known/openid-configuration ") {
        true => json!({ "issuer": url, "jwks_uri": format!("{url}/keys") }),
        false => json!({ "keys": [public] }),
    };
    let body = body.to_string();
    let head = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n", body.len());
    stream.write_all((head + &body).as_bytes()).await?;
    stream.shutdown().await
}

/// A kubeconfig whose user gets a token from a program, as docs/guides/kubectl.md has it.
fn kubeconfig(dir: &Path, server: &Server, token: &str) -> std::path::PathBuf {
    let credential = json!({
        "apiVersion": "client.authentication.k8s.io/v1", "kind": "ExecCredential",
        "status": { "token": token },
    });
    let (answer, file) = (dir.join("credential.json"), dir.join("ann.kubeconfig"));
    fs::write(&answer, credential.to_string()).unwrap();
    let roots = dir.join("ca.crt");
    fs::write(&roots, server.keys().ca_certificate().unwrap()).unwrap();
    let config = json!({
        "apiVersion": "v1", "kind": "Config", "current-context": "c",
        "clusters": [{ "name": "c", "cluster": {
            "server": server.url, "certificate-authority": roots,
        }}],
        "users": [
            { "name": "ann", "user": { "exec": {
                "apiVersion": "client.authentication.k8s.io/v1", "command": "cat",
                "args": [answer], "interactiveMode": "Never",
            }}},
            { "name": "nobody", "user": {} },
        ],
        "contexts": [
            { "name": "c", "context": { "cluster": "c", "user": "ann", "namespace": "free" } },
            { "name": "bare", "context": { "cluster": "c", "user": "nobody", "namespace": "free" } },
        ],
    });
    fs::write(&file, config.to_string()).unwrap();
    file
}

/// An ID token for another client must be rejected, and a valid one accepted.
#[test]
fn users_authenticate_with_oidc_tokens() {
    let kubectls = kubectls("users_authenticate_with_oidc_tokens");
    let Some(kubectl) = kubectls.first() else { return };
    let provider = Provider::up();
    let authentication = json!({ "jwt": [{
        "issuer": {
            "url": provider.url, "audiences": ["kubernetes"],
            "certificateAuthority": provider.ca.certificate(),
        },
        "claimMappings": {
            "username": { "claim": "sub", "prefix": "login:" },
            "groups": { "claim": "groups", "prefix": "login:" },
        },
    }]});
    let world = World::up_with(1, format!("authentication: {authentication}\n").leak());
    let dir = tempfile::tempdir().unwrap();
    let config = kubeconfig(dir.path(), &world.servers[0], &provider.token(&json!({})));
    let run = |args: &[&str]| {
        let mut command = Command::new(kubectl);
        let output = command.arg("--kubeconfig").arg(&config).args(args).env("HOME", dir.path());
        let output = output.output().unwrap();
        let error = String::from_utf8_lossy(&output.stderr).into_owned();
        if output.status.success() { Ok(output.stdout) } else { Err(error) }
    };
    let with = |token: &str| run(&["--context", "bare", "--token", token, "get", "cm", "owned"]);

    // Ann is known, and may do nothing yet.
    let why = run(&["get", "cm", "owned"]).unwrap_err();
    assert!(why.contains("User \"login:ann\" cannot get resource"), "{why}");
    let binding = ["create", "rolebinding", "dev", "--clusterrole=view", "--group=login:dev"];
    world.kubectl(0, "kubectl", &[&binding[..], &["-n", "free"]].concat()).unwrap();
    run(&["get", "cm", "owned"]).unwrap();
    with(&provider.token(&json!({}))).unwrap();

    for claims in [
        json!({ "aud": "other" }),
        json!({ "exp": now().0 / 1000 - 1 }),
        json!({ "iss": "https://127.0.0.1:1" }),
        json!({ "sub": "system:admin", "exp": 0 }),
    ] {
        let why = with(&provider.token(&claims)).unwrap_err();
        let is_refused = why.contains("Unauthorized") || why.contains("must be logged in");
        assert!(is_refused, "{claims}: {why}");
    }
    // The provider signs with another key from now on.
    let old = provider.token(&json!({}));
    *provider.key.lock().unwrap() = TokenKey::generate().unwrap();
    world.until("the new key counts", || with(&provider.token(&json!({}))).is_ok());
    with(&old).unwrap_err();

    let metrics = world.kubectl(0, "kubectl", &["get", "--raw", "/metrics"]).unwrap();
    let count = |result: &str| {
        let labels = [&format!("issuer=\"{}\"", provider.url), &format!("result=\"{result}\"")];
        let lines = metrics.lines().filter(|line| line.starts_with("mainstay_api_logins_total"));
        let mut lines = lines.filter(|line| labels.iter().all(|label| line.contains(*label)));
        lines.next().unwrap().rsplit(' ').next().unwrap().parse::<f64>().unwrap()
    };
    assert!(count("done") >= 4.0 && count("refused") >= 3.0, "{metrics}");
    let log = world.stop(0);
    assert!(log.contains("login refused") && log.contains("the token's audience"), "{log}");
}

#[test]
fn invalid_authentication_config_error_names_the_field() {
    let dir = tempfile::tempdir().unwrap();
    let (folder, file) = (dir.path().join("s"), dir.path().join("server.yaml"));
    let source = dir.path().join("repo.git");
    let authentication = json!({ "jwt": [{
        "issuer": { "url": "http://login.test", "audiences": ["kubernetes"] },
        "claimMappings": { "username": { "claim": "sub", "prefix": "" } },
    }]});
    fs::write(&file, format!("authentication: {authentication}\n")).unwrap();
    let output = Command::new(env!("CARGO_BIN_EXE_mainstay"))
        .args(["init", "--source", &format!("file://{}", source.display()), "--dir"])
        .args([&folder, Path::new("--config"), &file])
        .output()
        .unwrap();
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success());
    assert!(error.contains("authentication.jwt[0].issuer.url: \"http://login.test\""), "{error}");
}
