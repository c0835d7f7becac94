//! Reads kubeconfig files as kubectl does, and builds the client for a context.

use std::path::{Path, PathBuf};

use kube::{
    Config,
    config::{AuthInfo, Kubeconfig},
};
use secrecy::ExposeSecret;

use super::{
    Client,
    login::{Credential, Login, Program, tls_of},
};
use crate::{cli::Error, pki::Proxy};

/// Reads one file.
pub(crate) fn read(path: &Path) -> Result<Kubeconfig, Error> {
    let mut file = Kubeconfig::read_from(path).map_err(|error| {
        let cause =
            std::error::Error::source(&error).map_or(error.to_string(), ToString::to_string);
        // Further lines quote the file, which has keys and tokens.
        Error::yours(format!("{}: {}", path.display(), cause.lines().next().unwrap_or_default()))
    })?;
    file.current_context.take_if(|name| name.is_empty());
    Ok(file)
}

/// The client for a context, by default the current one. Of several files, those that do not exist
/// are skipped, and the first to define a name wins.
pub(super) fn client(paths: &[PathBuf], context: Option<&str>) -> Result<Client, Error> {
    let shown: Vec<String> = paths.iter().map(|path| path.display().to_string()).collect();
    let wrong = |e: String| Error::yours(format!("{}: {e}", shown.join(":")));
    let mut merged = Kubeconfig::default();
    for path in paths.iter().filter(|path| paths.len() == 1 || path.exists()) {
        merged = merged.merge(read(path)?).map_err(|e| wrong(e.to_string()))?;
    }
    let name =
        context.or(merged.current_context.as_deref()).map(str::to_owned).ok_or_else(|| {
            wrong("current-context is not set".to_owned()).hint("choose one with --context")
        })?;
    let context =
        merged.contexts.iter().find(|one| one.name == name).and_then(|one| one.context.clone());
    let context = context.ok_or_else(|| {
        wrong(format!("context {name:?} not found"))
            .hint("list the contexts with `kubectl config get-contexts`")
    })?;
    let cluster = merged.clusters.iter().find(|one| one.name == context.cluster);
    let proxy =
        cluster.and_then(|one| set(one.cluster.as_ref()?.proxy_url.as_deref())).map(|url| {
            Proxy::parse(url).ok_or_else(|| {
                wrong("proxy-url: only http://[user:password@]host:port is supported".to_owned())
            })
        });
    merged.current_context = Some(name);
    let mut config = Config::try_from(merged).map_err(|e| wrong(e.to_string()))?;
    let user = std::mem::take(&mut config.auth_info);
    let mut client =
        Client::new(&config.cluster_url.to_string(), login(&config, user).map_err(&wrong)?)
            .map_err(&wrong)?;
    client.route.proxy = proxy.transpose()?;
    client.route.server_name = config.tls_server_name.filter(|name| !name.is_empty());
    client.namespace = context.namespace.filter(|name| !name.is_empty());
    Ok(client)
}

/// A field that is not empty: kubectl treats an empty one as absent.
fn set(field: Option<&str>) -> Option<&str> {
    field.filter(|text| !text.is_empty())
}

/// As [`set`], for a path that was resolved against the directory of its file.
fn set_path(field: Option<String>) -> Option<String> {
    field.filter(|path| !path.is_empty() && !path.ends_with('/'))
}

/// The credentials of a user, in kubectl's order: `tokenFile`, `token`, a certificate alone, a
/// plugin.
fn login(cluster: &Config, user: AuthInfo) -> Result<Login, String> {
    if set(user.impersonate.as_deref()).is_some() {
        // Ignoring the field would give the command more permissions than the user expects.
        return Err("impersonation (user.as) is not supported: use another context".to_owned());
    }
    let identity = AuthInfo {
        client_certificate: set_path(user.client_certificate),
        client_certificate_data: user.client_certificate_data.filter(|data| !data.is_empty()),
        client_key: set_path(user.client_key),
        client_key_data: user.client_key_data.filter(|data| !data.expose_secret().is_empty()),
        ..AuthInfo::default()
    };
    let has_certificate =
        identity.client_certificate.is_some() || identity.client_certificate_data.is_some();
    let tls = tls_of(cluster, identity)?;
    let provided = || set(user.auth_provider.as_ref()?.config.get("id-token").map(String::as_str));
    let token = set(user.token.as_ref().map(ExposeSecret::expose_secret)).or_else(provided);
    // kubectl falls back to `token` while the file cannot be read.
    if let Some(path) =
        set_path(user.token_file).map(PathBuf::from).filter(|path| token.is_none() || path.exists())
    {
        Ok(Login::File { tls, path })
    } else if has_certificate || token.is_some() {
        Credential::new(tls, token).map(Login::Fixed)
    } else if let Some(config) = user.exec {
        Program::new(config, cluster.clone()).map(|program| Login::Program(Box::new(program)))
    } else {
        Err("the user has no client certificate, token or exec credential plugin".to_owned())
    }
}

#[cfg(test)]
mod tests {
    use std::{fs::Permissions, os::unix::fs::PermissionsExt};

    use axum::{
        Router,
        http::{HeaderMap, StatusCode},
        routing::get,
    };
    use base64::{Engine, prelude::BASE64_STANDARD};
    use serde_json::{Value, json};

    use super::*;
    use crate::{cli::client::tests::SourceDirectory, pki::KeyFiles};

    fn client_for(dir: &Path, cluster: &Value, user: &Value) -> Client {
        let config = json!({
            "current-context": "a", "contexts": [{ "name": "a", "context": { "cluster": "c", "user": "u" } }],
            "clusters": [{ "name": "c", "cluster": cluster }], "users": [{ "name": "u", "user": user }],
        });
        std::fs::write(dir.join("config"), config.to_string()).unwrap();
        client(&[dir.join("config")], None).unwrap()
    }

    #[tokio::test]
    async fn requests_take_the_path_of_the_server_and_its_proxy() {
        use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
        let folder = SourceDirectory::new();
        let routes = Router::new().route("/clusters/one/who", get(async || "true"));
        let (address, _serving) = folder.serve(routes).await;
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let cluster = json!({
            "server": "https://gateway.invalid/clusters/one/", "tls-server-name": "127.0.0.1",
            "proxy-url": format!("http://{}", listener.local_addr().unwrap()),
            "certificate-authority-data": BASE64_STANDARD.encode(KeyFiles::new(folder.dir.path().join("pki")).ca_certificate().unwrap()),
        });
        let proxy = async {
            let (mut stream, mut head) =
                (BufReader::new(listener.accept().await.unwrap().0), String::new());
            while !head.ends_with("\r\n\r\n") {
                stream.read_line(&mut head).await.unwrap();
            }
            assert!(head.starts_with("CONNECT gateway.invalid:443 "), "{head}");
            stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();
            let mut server = tokio::net::TcpStream::connect(address).await.unwrap();
            tokio::io::copy_bidirectional(&mut stream, &mut server).await.ok();
        };

        let client = client_for(folder.dir.path(), &cluster, &json!({ "token": "abc" }));
        let (answer, ()) = tokio::join!(client.get::<bool>("/who"), proxy);

        assert!(answer.unwrap());
    }

    #[tokio::test]
    async fn kubeconfig_authenticates_by_certificate_or_token() {
        let folder = SourceDirectory::new();
        let answer = async |headers: HeaderMap| {
            let token = headers.get("authorization").map(|value| value.to_str().unwrap());
            json!({ "authorization": token }).to_string()
        };
        let (address, _serving) = folder.serve(Router::new().route("/who", get(answer))).await;
        let keys = KeyFiles::new(folder.dir.path().join("pki"));
        let issued = keys.issued("admin").unwrap();
        std::fs::write(folder.dir.path().join("ann.key"), &issued.key).unwrap();
        let path = folder.dir.path().join("config");
        let client = |user: Value| {
            let ca = BASE64_STANDARD.encode(keys.ca_certificate().unwrap());
            let server = format!("https://{address}");
            let cluster = json!({ "server": server, "certificate-authority-data": ca });
            let config = json!({
                "current-context": "b", "clusters": [{ "name": "c", "cluster": cluster }],
                "contexts": [{ "name": "a" }, { "name": "b", "context": { "cluster": "c", "user": "u" } }],
                "users": [{ "name": "u", "user": user }],
            });
            std::fs::write(&path, config.to_string()).unwrap();
            super::client(std::slice::from_ref(&path), None)
        };
        let certificate = BASE64_STANDARD.encode(&issued.certificate);
        let ann = json!({ "client-certificate-data": certificate, "client-key": "ann.key" });
        let answer: Value = client(ann).unwrap().get("/who").await.unwrap();
        assert_eq!(answer["authorization"], Value::Null);
        let answer: Value = client(json!({ "token": "abc" })).unwrap().get("/who").await.unwrap();
        assert_eq!(answer["authorization"], "Bearer abc");
        let Err(error) = client(json!({})) else { panic!("nobody is named") };
        assert!(error.message.ends_with("no client certificate, token or exec credential plugin"));
        let Err(error) = client(json!({ "exec": {} })) else { panic!("no program is named") };
        assert!(error.message.ends_with("user.exec requires apiVersion and command"), "{error}");
        let Err(error) = client(json!({ "token": "", "exec": {} })) else {
            panic!("an empty token hides the program")
        };
        assert!(error.message.contains("user.exec"), "{error}");
        let Err(error) = client(json!({ "token": ["hunter2"] })) else {
            panic!("a token is a string")
        };
        assert!(!error.message.contains("hunter2"), "{error}");

        // A token in a file is read again for each request.
        std::fs::write(folder.dir.path().join("token"), "").unwrap();
        let renewed = client(json!({ "token": "stale", "tokenFile": "token" })).unwrap();
        for token in ["first", "second"] {
            std::fs::write(folder.dir.path().join("token"), format!("{token}\n")).unwrap();
            let answer: Value = renewed.get("/who").await.unwrap();
            assert_eq!(answer["authorization"], format!("Bearer {token}"));
        }
    }

    #[test]
    fn several_files_are_merged_and_the_first_definition_wins() {
        let folder = SourceDirectory::new();
        let dir = folder.dir.path();
        let context = |name: &str, namespace: &str| json!({ "name": name, "context": { "cluster": "c", "user": "u", "namespace": namespace } });
        let cluster = json!({ "server": "https://127.0.0.1:1", "certificate-authority": "ca" });
        let first = json!({ "current-context": "a", "contexts": [context("a", "shop")] });
        let second = json!({
            "current-context": "b", "contexts": [context("a", "other"), context("b", "bank")],
            "clusters": [{ "name": "c", "cluster": cluster }],
            "users": [{ "name": "u", "user": { "auth-provider": { "name": "oidc", "config": { "id-token": "t" } } } }],
        });
        std::fs::create_dir(dir.join("more")).unwrap();
        let ca = KeyFiles::new(dir.join("pki")).ca_certificate().unwrap();
        std::fs::write(dir.join("more/ca"), ca).unwrap();
        std::fs::write(dir.join("first"), first.to_string()).unwrap();
        std::fs::write(dir.join("more/second"), second.to_string()).unwrap();
        let paths = ["absent", "first", "more/second"].map(|name| dir.join(name));
        let namespace = |context| client(&paths, context).map(|client| client.namespace.unwrap());
        assert_eq!(namespace(None).unwrap(), "shop");
        assert_eq!(namespace(Some("b")).unwrap(), "bank");
        assert!(namespace(Some("z")).unwrap_err().message.ends_with("context \"z\" not found"));
    }

    /// The plugin counts its runs, and the test sets the lifetime of its tokens.
    #[tokio::test]
    async fn a_program_of_the_kubeconfig_logs_in_again_when_its_credential_is_over() {
        let folder = SourceDirectory::new();
        let answer = async |headers: HeaderMap| {
            let token = headers["authorization"].to_str().unwrap().to_owned();
            let code = if token.ends_with("refused") { 401 } else { 200 };
            (StatusCode::from_u16(code).unwrap(), json!({ "token": token }).to_string())
        };
        let (address, _serving) = folder.serve(Router::new().route("/who", get(answer))).await;
        let dir = folder.dir.path();
        let ca = KeyFiles::new(dir.join("pki")).ca_certificate().unwrap();
        let program = "#!/bin/sh\necho run >> \"$1/runs\"\nprintf '%s' \"$KUBERNETES_EXEC_INFO\" > \
                       \"$1/info\"\ncat \"$1/answer\"\n";
        std::fs::write(dir.join("login"), program).unwrap();
        std::fs::set_permissions(dir.join("login"), Permissions::from_mode(0o755)).unwrap();
        let version = "client.authentication.k8s.io/v1";
        let config = json!({
            "apiVersion": version, "command": "./login", "args": [dir], "interactiveMode": "Never",
            "provideClusterInfo": true, "installHint": "get it",
        });
        let program = |config: Value| {
            let cluster = json!({ "server": format!("https://{address}"), "certificate-authority-data": BASE64_STANDARD.encode(&ca) });
            client_for(dir, &cluster, &json!({ "exec": config }))
        };
        let client = program(config.clone());
        let next = |version: &str, token: &str, until: &str| {
            let status = json!({ "token": token, "expirationTimestamp": until });
            let made = json!({ "apiVersion": version, "kind": "ExecCredential", "status": status });
            std::fs::write(dir.join("answer"), made.to_string()).unwrap();
        };
        let runs = || std::fs::read_to_string(dir.join("runs")).unwrap_or_default().lines().count();
        let (past, later) = ("2020-01-02T03:04:05Z", "2999-01-02T03:04:05Z");

        next(version, "a", past);
        let who: Value = client.get("/who").await.unwrap();
        assert_eq!((who["token"].as_str(), runs()), (Some("Bearer a"), 1));
        let info = std::fs::read_to_string(dir.join("info")).unwrap();
        let info: Value = serde_json::from_str(&info).unwrap();
        assert_eq!(info["spec"]["cluster"]["server"], format!("https://{address}"));
        assert_eq!(info["spec"]["interactive"], false);
        next(version, "refused", later);
        assert!(client.get::<Value>("/who").await.is_err());
        next(version, "c", later);
        for _ in 0..2 {
            let who: Value = client.get("/who").await.unwrap();
            assert_eq!(
                (who["token"].as_str(), runs()),
                (Some("Bearer c"), 3),
                "kept while it counts"
            );
        }

        next("client.authentication.k8s.io/v1beta1", "d", later);
        let error = program(config.clone()).get::<Value>("/who").await.unwrap_err();
        assert!(error.message.contains("its apiVersion is"), "{error}");
        let mut missing = config;
        missing["command"] = "./nothing".into();
        let error = program(missing).get::<Value>("/who").await.unwrap_err();
        assert!(error.message.contains("/nothing, the kubeconfig's credential plugin"), "{error}");
        assert_eq!(error.hint.as_deref(), Some("get it"));
    }
}
