//! Reads kubeconfig files as kubectl does, and builds the client for a context.

use std::path::{Path, PathBuf};

use base64::{Engine, prelude::BASE64_STANDARD};
use serde_json::Value;

use super::{
    Client,
    login::{Credential, Login, Program},
};
use crate::{
    cli::{Error, daemon::machine::read_text},
    pki,
    pki::CertifiedKey,
};

/// Several kubeconfig files, of which the first to define a name wins.
struct Merged<'a>(Vec<(&'a Path, Value)>);

impl<'a> Merged<'a> {
    /// Reads the files. Of several, those that do not exist are skipped.
    fn read(paths: &'a [PathBuf]) -> Result<Self, Error> {
        let read = |path: &'a PathBuf| {
            let wrong = |e: String| Error::yours(format!("{}: {e}", path.display()));
            let text = read_text(path).map_err(|e| wrong(e.to_string()))?;
            Ok((path.as_path(), serde_yaml::from_str(&text).map_err(|e| wrong(e.to_string()))?))
        };
        let present = paths.iter().filter(|path| paths.len() == 1 || path.exists());
        present.map(read).collect::<Result<_, _>>().map(Self)
    }

    fn current_context(&self) -> Option<&str> {
        let mut names = self.0.iter().filter_map(|(_, file)| file["current-context"].as_str());
        names.find(|name| !name.is_empty())
    }

    /// The context, cluster or user with a name, and the directory that its paths are relative to.
    fn entry(&self, part: &str, name: &str) -> Result<(&Value, &'a Path), String> {
        let found = self.0.iter().find_map(|(path, file)| {
            let entries = file[format!("{part}s")].as_array()?;
            let entry = entries.iter().find(|entry| entry["name"] == name)?;
            Some((&entry[part], path.parent().unwrap_or(Path::new(""))))
        });
        found.ok_or_else(|| format!("{part} {name:?} not found"))
    }
}

/// The client for a context, by default the current one.
pub(super) fn client(paths: &[PathBuf], context: Option<&str>) -> Result<Client, Error> {
    let shown: Vec<String> = paths.iter().map(|path| path.display().to_string()).collect();
    let wrong = |e: String| Error::yours(format!("{}: {e}", shown.join(":")));
    let files = Merged::read(paths)?;
    let name = context.or_else(|| files.current_context()).ok_or_else(|| {
        wrong("current-context is not set".to_owned()).hint("choose one with --context")
    })?;
    let (context, _) = files
        .entry("context", name)
        .map_err(|e| wrong(e).hint("list the contexts with `kubectl config get-contexts`"))?;
    let named = |part: &str| files.entry(part, context[part].as_str().unwrap_or_default());
    let (cluster, cluster_dir) = named("cluster").map_err(&wrong)?;
    let (user, user_dir) = named("user").map_err(&wrong)?;
    let ca = pem(cluster, "certificate-authority", cluster_dir).map_err(&wrong)?;
    let ca = ca.ok_or_else(|| wrong("the cluster has no certificate-authority-data".to_owned()))?;
    let server = cluster["server"].as_str().unwrap_or_default();
    let login = login(user, user_dir, server, &ca).map_err(&wrong)?;
    let mut client = Client::new(server, login).map_err(wrong)?;
    client.namespace = context["namespace"].as_str().filter(|n| !n.is_empty()).map(str::to_owned);
    Ok(client)
}

fn login(user: &Value, dir: &Path, server: &str, ca: &str) -> Result<Login, String> {
    if user["as"].as_str().is_some_and(|name| !name.is_empty()) {
        // Ignoring the field would give the command more permissions than the user expects.
        return Err("impersonation (user.as) is not supported: use another context".to_owned());
    }
    let certificate = pem(user, "client-certificate", dir)?.zip(pem(user, "client-key", dir)?);
    let issued = certificate.map(|(certificate, key)| CertifiedKey { certificate, key });
    let tls = pki::client_of(ca, issued.as_ref(), b"http/1.1").map_err(|e| e.to_string())?;
    let token = user["token"].as_str().or(user["auth-provider"]["config"]["id-token"].as_str());
    if issued.is_some() || token.is_some() {
        Credential::new(tls, token).map(Login::Fixed)
    } else if let Some(path) = user["tokenFile"].as_str() {
        Ok(Login::File { tls, path: dir.join(path) })
    } else if user["exec"].is_object() {
        let config = serde_json::from_value(user["exec"].clone());
        let config = config.map_err(|e| format!("invalid user.exec: {e}"))?;
        Ok(Login::Program(Box::new(Program::new(config, dir, server, ca))))
    } else {
        Err("the user has no client certificate, token or exec credential plugin".to_owned())
    }
}

/// Reads a PEM field of a kubeconfig, either inline or from a referenced file.
fn pem(of: &Value, name: &str, folder: &Path) -> Result<Option<String>, String> {
    if let Some(data) = of[format!("{name}-data")].as_str() {
        let bytes = BASE64_STANDARD.decode(data).map_err(|e| format!("{name}-data: {e}"))?;
        return String::from_utf8(bytes).map(Some).map_err(|e| format!("{name}-data: {e}"));
    }
    let Some(path) = of[name].as_str().map(|path| folder.join(path)) else { return Ok(None) };
    let text = read_text(&path);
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
            "users": [{ "name": "u", "user": { "auth-provider": { "config": { "id-token": "t" } } } }],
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
