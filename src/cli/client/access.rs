//! Selects the cluster and user for subcommands that do not require an administrator.

use std::path::{Path, PathBuf};

use base64::{Engine, prelude::BASE64_STANDARD};
use serde_json::Value;

use super::{
    Client,
    login::{Credential, Login, Program},
};
use crate::{cli::Error, pki, pki::CertifiedKey};

/// Selects a cluster and user, by cluster directory or by kubeconfig.
#[derive(clap::Args, Debug)]
pub(crate) struct Access {
    /// Cluster directory (endpoints.json and pki). Defaults to ~/.mainstay
    #[arg(long, env = "MAINSTAY_DIR")]
    dir: Option<PathBuf>,
    /// Kubeconfig to use instead of the cluster directory
    #[arg(long)]
    kubeconfig: Option<PathBuf>,
}

impl Access {
    /// The client for this user.
    pub(crate) fn client(&self) -> Result<Client, Error> {
        match &self.kubeconfig {
            Some(path) => of_kubeconfig(path),
            None => Client::of(self.dir.as_deref()),
        }
    }
}

/// The client for the current context of a kubeconfig.
fn of_kubeconfig(path: &Path) -> Result<Client, Error> {
    let wrong = |e: String| Error::yours(format!("{}: {e}", path.display()));
    let text = std::fs::read_to_string(path).map_err(|e| wrong(e.to_string()))?;
    let config: Value = serde_yaml::from_str(&text).map_err(|e| wrong(e.to_string()))?;
    let named = |list: &str, part: &str, name: &Value| {
        let entries = config[list].as_array().into_iter().flatten();
        let mut fitting = entries.filter(|entry| entry["name"] == *name);
        let missing = || wrong(format!("{list} has no entry named {name}"));
        fitting.next().map(|entry| entry[part].clone()).ok_or_else(missing)
    };
    let context = named("contexts", "context", &config["current-context"])?;
    let cluster = named("clusters", "cluster", &context["cluster"])?;
    let user = named("users", "user", &context["user"])?;
    let folder = path.parent().unwrap_or(Path::new(""));
    let pem = |of: &Value, name: &str| pem(of, name, folder).map_err(&wrong);
    let ca = pem(&cluster, "certificate-authority")?
        .ok_or_else(|| wrong("the cluster has no certificate-authority-data".to_owned()))?;
    let server = cluster["server"].as_str().unwrap_or_default();
    let certificate = pem(&user, "client-certificate")?.zip(pem(&user, "client-key")?);
    let issued = certificate.map(|(certificate, key)| CertifiedKey { certificate, key });
    let tls = pki::client_of(&ca, issued.as_ref(), b"http/1.1");
    let tls = tls.map_err(|e| wrong(e.to_string()))?;
    let token = user["token"].as_str();
    let login = if issued.is_some() || token.is_some() {
        Credential::new(tls, token).map(Login::Fixed).map_err(&wrong)?
    } else if let Some(path) = user["tokenFile"].as_str() {
        Login::File { tls, path: folder.join(path) }
    } else if user["exec"].is_object() {
        let config = serde_json::from_value(user["exec"].clone());
        let config = config.map_err(|e| wrong(format!("invalid user.exec: {e}")))?;
        Login::Program(Box::new(Program::new(config, folder, server, &ca)))
    } else {
        let text = "the user has no client certificate, token or exec credential plugin".to_owned();
        return Err(
            wrong(text).hint("run `mainstay kubeconfig` to create a kubeconfig with a certificate")
        );
    };
    Client::new(server, login).map_err(wrong)
}

/// Reads a PEM field of a kubeconfig, either inline or from a referenced file.
fn pem(of: &Value, name: &str, folder: &Path) -> Result<Option<String>, String> {
    if let Some(data) = of[format!("{name}-data")].as_str() {
        let bytes = BASE64_STANDARD.decode(data).map_err(|e| format!("{name}-data: {e}"))?;
        return String::from_utf8(bytes).map(Some).map_err(|e| format!("{name}-data: {e}"));
    }
    let Some(path) = of[name].as_str().map(|path| folder.join(path)) else { return Ok(None) };
    let text = std::fs::read_to_string(&path);
    text.map(Some).map_err(|e| format!("{name}: {}: {e}", path.display()))
}

#[cfg(test)]
mod tests {
    use std::{fs::Permissions, os::unix::fs::PermissionsExt};

    use axum::{
        Router,
        http::{HeaderMap, StatusCode},
        routing::get,
    };
    use serde_json::json;

    use super::*;
    use crate::{cli::client::tests::SourceDirectory, pki::KeyFiles};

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
            of_kubeconfig(&path)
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
        assert!(
            error.message.ends_with("invalid user.exec: missing field `apiVersion`"),
            "{error}"
        );

        // A token in a file is read again for each request.
        let renewed = client(json!({ "tokenFile": "token" })).unwrap();
        for token in ["first", "second"] {
            std::fs::write(folder.dir.path().join("token"), format!("{token}\n")).unwrap();
            let answer: Value = renewed.get("/who").await.unwrap();
            assert_eq!(answer["authorization"], format!("Bearer {token}"));
        }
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
            let config = serde_json::from_value(config).unwrap();
            let server = format!("https://{address}");
            let program = Program::new(config, dir, &server, &ca);
            Client::new(&server, Login::Program(Box::new(program))).unwrap()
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
        assert!(
            error.message.starts_with("cannot run ./nothing, the kubeconfig's credential plugin"),
            "{error}"
        );
        assert_eq!(error.hint.as_deref(), Some("get it"));
    }
}
