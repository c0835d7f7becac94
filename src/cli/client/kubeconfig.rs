//! Builds the client for a context of kubeconfig files.
//!
//! `kube` interprets the context, its cluster and its user. They are picked out here, because it
//! rejects files that kubectl accepts: for a repeated key, an empty field, or a mistake in another
//! context.

use std::path::{Path, PathBuf};

use kube::{
    Config,
    config::{AuthInfo, Kubeconfig},
};
use secrecy::ExposeSecret;
use serde_json::{Value, json};

use super::{
    Client,
    login::{Credential, Login, Program, tls_of},
};
use crate::{
    cli::{Error, daemon::machine::read_text},
    pki::Proxy,
};

/// The fields with a path, which is relative to the directory of its file.
const PATHS: [&str; 4] = ["certificate-authority", "client-certificate", "client-key", "tokenFile"];

/// Several kubeconfig files, of which the first to define a name wins.
struct Merged<'a>(Vec<(&'a Path, Value)>);

impl<'a> Merged<'a> {
    /// Reads the files. Of several, those that do not exist are skipped.
    fn read(paths: &'a [PathBuf]) -> Result<Self, Error> {
        let present = paths.iter().filter(|path| paths.len() == 1 || path.exists());
        present.map(|path| Ok((path.as_path(), read(path)?))).collect::<Result<_, _>>().map(Self)
    }

    fn current_context(&self) -> Option<&str> {
        let mut names = self.0.iter().filter_map(|(_, file)| file["current-context"].as_str());
        names.find(|name| !name.is_empty())
    }

    /// The context, cluster or user with a name.
    fn entry(&self, part: &str, name: &str) -> Result<Value, String> {
        let found = self.0.iter().find_map(|(path, file)| {
            let entries = file[format!("{part}s")].as_array()?;
            let entry = entries.iter().find(|entry| entry["name"] == name)?;
            Some(normalized(&entry[part], path.parent().unwrap_or(Path::new(""))))
        });
        found.ok_or_else(|| format!("{part} {name:?} not found"))
    }
}

/// Reads one file.
pub(crate) fn read(path: &Path) -> Result<Value, Error> {
    let wrong = |e: String| Error::yours(format!("{}: {e}", path.display()));
    serde_yaml::from_str(&read_text(path).map_err(|e| wrong(e.to_string()))?)
        .map_err(|e| wrong(e.to_string()))
}

/// An entry as kubectl understands it: without empty fields, with resolved paths, and with base64
/// in one line.
fn normalized(entry: &Value, dir: &Path) -> Value {
    let fields = entry
        .as_object()
        .into_iter()
        .flatten()
        .filter(|(_, value)| !value.is_null() && *value != "");
    let field = |(name, value): (&String, &Value)| {
        let value = match (name.as_str(), value.as_str()) {
            ("exec", _) => normalized(value, dir),
            ("env", _) => value.as_array().into_iter().flatten().map(|one| json!({ "name": one["name"], "value": one["value"].as_str().unwrap_or_default() })).collect(),
            (name, Some(text)) if name.ends_with("-data") => text.split_whitespace().collect::<String>().into(),
            (name, Some(path)) if PATHS.contains(&name) || name == "command" && path.contains('/') => dir.join(path).to_string_lossy().into(),
            _ => value.clone(),
        };
        (name.clone(), value)
    };
    Value::Object(fields.map(field).collect())
}

/// The client for a context, by default the current one.
pub(super) fn client(paths: &[PathBuf], context: Option<&str>) -> Result<Client, Error> {
    let shown: Vec<String> = paths.iter().map(|path| path.display().to_string()).collect();
    let wrong = |e: String| Error::yours(format!("{}: {e}", shown.join(":")));
    let files = Merged::read(paths)?;
    let name = context.or_else(|| files.current_context()).ok_or_else(|| {
        wrong("current-context is not set".to_owned()).hint("choose one with --context")
    })?;
    let context = files
        .entry("context", name)
        .map_err(|e| wrong(e).hint("list the contexts with `kubectl config get-contexts`"))?;
    let named = |part: &str| files.entry(part, context[part].as_str().unwrap_or_default());
    let mut client =
        named("cluster").and_then(|cluster| client_of(cluster, &named("user")?)).map_err(wrong)?;
    client.namespace = context["namespace"].as_str().map(str::to_owned);
    Ok(client)
}

fn client_of(cluster: Value, user: &Value) -> Result<Client, String> {
    let unsupported = "proxy-url: only http://[user:password@]host:port is supported";
    let proxy = cluster["proxy-url"]
        .as_str()
        .map(|url| Proxy::parse(url).ok_or(unsupported))
        .transpose()?;
    let mut config = interpret(cluster, user)?;
    if config.accept_invalid_certs && config.root_cert.is_some() {
        return Err(
            "insecure-skip-tls-verify cannot be combined with a certificate authority: remove one"
                .to_owned(),
        );
    }
    let user = std::mem::take(&mut config.auth_info);
    let mut client = Client::new(&config.cluster_url.to_string(), login(&config, user)?)?;
    (client.route.proxy, client.route.server_name) = (proxy, config.tls_server_name);
    Ok(client)
}

fn interpret(mut cluster: Value, user: &Value) -> Result<Config, String> {
    // Without a proxy, `kube` parses HTTPS_PROXY, which requests to the cluster do not use.
    let proxy = cluster.get("proxy-url").and_then(Value::as_str).map(str::to_owned);
    cluster["proxy-url"] = "http://unused.invalid".into();
    let file = json!({
        "current-context": "only",
        "contexts": [{ "name": "only", "context": { "cluster": "only", "user": "only" } }],
        "clusters": [{ "name": "only", "cluster": cluster }],
        "users": [{ "name": "only", "user": user }],
    });
    let file: Kubeconfig =
        serde_json::from_value(file).map_err(|e| format!("invalid cluster or user: {e}"))?;
    let mut config = Config::try_from(file).map_err(|e| e.to_string())?;
    if let Some(for_plugin) = config.auth_info.exec.as_mut().and_then(|exec| exec.cluster.as_mut())
    {
        for_plugin.proxy_url = proxy;
    }
    Ok(config)
}

/// The credentials of a user, in kubectl's order: `tokenFile`, `token`, a certificate alone, a
/// plugin.
fn login(cluster: &Config, user: AuthInfo) -> Result<Login, String> {
    if user.impersonate.is_some() {
        // Ignoring the field would give the command more permissions than the user expects.
        return Err("impersonation (user.as) is not supported: use another context".to_owned());
    }
    let has_certificate =
        user.client_certificate.is_some() || user.client_certificate_data.is_some();
    let AuthInfo {
        client_certificate, client_certificate_data, client_key, client_key_data, ..
    } = user;
    let tls = tls_of(
        cluster,
        AuthInfo {
            client_certificate,
            client_certificate_data,
            client_key,
            client_key_data,
            ..AuthInfo::default()
        },
    )?;
    let provided = || user.auth_provider.as_ref()?.config.get("id-token").map(String::as_str);
    let token = user.token.as_ref().map(ExposeSecret::expose_secret).or_else(provided);
    let has_token = |path: &PathBuf| read_text(path).is_ok_and(|text| !text.trim().is_empty());
    if let Some(path) =
        user.token_file.map(PathBuf::from).filter(|path| token.is_none() || has_token(path))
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

    #[test]
    fn file_that_kubectl_accepts_is_read() {
        let folder = SourceDirectory::new();
        let ca = BASE64_STANDARD
            .encode(KeyFiles::new(folder.dir.path().join("pki")).ca_certificate().unwrap());
        let (start, end) = ca.split_at(64);
        let text = format!(
            "kind: ''\ncurrent-context: unused\ncurrent-context: a\n\
             contexts: [{{name: unused, context: {{user: nobody}}}}, {{name: a, context: {{cluster: c, user: u}}}}]\n\
             clusters: [{{name: c, cluster: {{server: 'https://127.0.0.1:1', proxy-url: '', certificate-authority-data: \"{start}\\n{end}\"}}}}]\n\
             users: [{{name: u, user: {{client-key: '', exec: {{apiVersion: v1, command: login, interactiveMode: '', env: [{{name: A}}]}}}}}}]\n"
        );
        let path = [folder.dir.path().join("config")];
        std::fs::write(&path[0], &text).unwrap();
        assert!(client(&path, None).is_ok_and(|client| client.route.is_direct()));

        std::fs::write(&path[0], text.replace("proxy-url: ''", "insecure-skip-tls-verify: true"))
            .unwrap();
        assert!(
            client(&path, None).is_err_and(|error| error.message.contains("cannot be combined"))
        );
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
        std::fs::write(folder.dir.path().join("token"), "early").unwrap();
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
