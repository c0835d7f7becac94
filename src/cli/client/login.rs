//! User authentication: by certificate, by token, or by a credential plugin that returns either
//! (`users[].user.exec` in a kubeconfig), run the same way as by kubectl.
//!
//! The plugin is not run by `kube`, which hides the login instructions of a plugin with
//! `interactiveMode: Never`, offers a terminal that does not exist, and logs in three times.

use std::{io::IsTerminal, path::PathBuf, process::Stdio, sync::Arc};

use axum::http::{HeaderValue, header};
use base64::{Engine, prelude::BASE64_STANDARD};
use hyper::Request;
use kube::{
    Config,
    client::ConfigExt,
    config::{AuthInfo, ExecConfig, ExecInteractiveMode},
};
use rustls::ClientConfig;
use serde::Deserialize;
use serde_json::json;
use time::{OffsetDateTime, format_description::well_known::Rfc3339};
use tokio::{process::Command, sync::Mutex};

use crate::{
    cli::{Error, daemon::machine},
    model::Timestamp,
};

/// The credential sent to a server: a TLS client certificate or a token.
#[derive(Clone)]
pub(crate) struct Credential {
    pub(crate) tls: Arc<ClientConfig>,
    authorization: Option<HeaderValue>,
}

impl Credential {
    pub(crate) fn new(tls: Arc<ClientConfig>, token: Option<&str>) -> Result<Self, String> {
        let header = |token| HeaderValue::from_str(&format!("Bearer {token}"));
        let authorization =
            token.map(header).transpose().map_err(|e| format!("invalid token: {e}"))?;
        Ok(Self { tls, authorization })
    }

    pub(crate) fn authorize<B>(&self, request: &mut Request<B>) {
        let authorization = self.authorization.clone();
        request.headers_mut().extend(authorization.map(|value| (header::AUTHORIZATION, value)));
    }
}

/// Where a user's credential comes from.
pub(crate) enum Login {
    Fixed(Credential),
    /// A token in a file, which other programs may renew.
    File {
        tls: Arc<ClientConfig>,
        path: PathBuf,
    },
    Program(Box<Program>),
}

impl Login {
    /// The credential for the next request.
    pub(crate) async fn credential(&self) -> Result<Credential, Error> {
        match self {
            Self::Fixed(credential) => Ok(credential.clone()),
            Self::File { tls, path } => {
                let wrong = |e: String| Error::yours(format!("{}: {e}", path.display()));
                let token = crate::cli::daemon::machine::read_text(path)
                    .map_err(|e| wrong(e.to_string()))?;
                Credential::new(tls.clone(), Some(token.trim())).map_err(wrong)
            }
            Self::Program(program) => program.credential().await,
        }
    }

    /// Discards a credential that a server rejected, so that the plugin is run again.
    pub(crate) async fn forget(&self) {
        if let Self::Program(program) = self {
            program.cache.lock().await.credential = None;
        }
    }
}

/// The TLS configuration for a cluster, with the client certificate in `identity`, if it has one.
pub(super) fn tls_of(cluster: &Config, identity: AuthInfo) -> Result<Arc<ClientConfig>, String> {
    let mut config = cluster.clone();
    config.auth_info = identity;
    let mut tls = config.rustls_client_config().map_err(|e| e.to_string())?;
    tls.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(Arc::new(tls))
}

/// A credential plugin.
pub(crate) struct Program {
    command: String,
    api_version: String,
    config: ExecConfig,
    cluster: Config,
    cache: Mutex<Cache>,
}

#[derive(Default)]
struct Cache {
    /// The last credential, and the time at which it expires.
    credential: Option<(Credential, Option<Timestamp>)>,
    /// Whether the plugin has run. After that, the terminal may be in use by something else.
    has_run: bool,
}

/// `ExecCredential`, as the program prints it.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ExecCredential {
    api_version: String,
    #[serde(default)]
    status: ExecStatus,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct ExecStatus {
    expiration_timestamp: Option<String>,
    token: Option<String>,
    client_certificate_data: Option<String>,
    client_key_data: Option<String>,
}

impl Program {
    pub(super) fn new(config: ExecConfig, cluster: Config) -> Result<Self, String> {
        let (api_version, command) = config
            .api_version
            .clone()
            .zip(config.command.clone())
            .ok_or("user.exec requires apiVersion and command")?;
        Ok(Self { command, api_version, config, cluster, cache: Mutex::default() })
    }

    /// The cached credential while it is valid, otherwise a new one. Concurrent requests run the
    /// plugin once.
    async fn credential(&self) -> Result<Credential, Error> {
        let mut cache = self.cache.lock().await;
        let counts = |until: &Option<Timestamp>| until.is_none_or(|until| machine::now() < until);
        if let Some((credential, _)) = cache.credential.as_ref().filter(|(_, until)| counts(until))
        {
            return Ok(credential.clone());
        }
        let is_first = !std::mem::replace(&mut cache.has_run, true);
        let output = self.run(is_first).await?;
        let made = self.read(&output).map_err(|why| {
            Error::yours(format!("{} did not return a valid credential: {why}", self.command))
        })?;
        Ok(cache.credential.insert(made).0.clone())
    }

    /// Runs the program and returns what it prints. Only the first run may read from the terminal.
    async fn run(&self, is_first: bool) -> Result<Vec<u8>, Error> {
        let (command, mode) = (&self.command, self.config.interactive_mode.as_ref());
        let has_terminal = is_first && std::io::stdin().is_terminal();
        let is_interactive = has_terminal && mode != Some(&ExecInteractiveMode::Never);
        if mode == Some(&ExecInteractiveMode::Always) && !is_interactive {
            let text = format!(
                "credential plugin {command} requires interactive login, but no terminal is available"
            );
            return Err(Error::yours(text).hint("run the command again in a terminal"));
        }
        let mut program = Command::new(command);
        program.args(self.config.args.iter().flatten());
        program.envs(
            self.config
                .env
                .iter()
                .flatten()
                .filter_map(|env| env.get("name").zip(env.get("value"))),
        );
        program.env("KUBERNETES_EXEC_INFO", self.info(is_interactive));
        program.stdin(if is_interactive { Stdio::inherit() } else { Stdio::null() });
        // The plugin may print login instructions there.
        program.stderr(Stdio::inherit());
        // `Command::output` would capture them.
        let run = async {
            program.stdout(Stdio::piped()).kill_on_drop(true).spawn()?.wait_with_output().await
        };
        let output = run.await.map_err(|e| {
            let hint = self.config.install_hint.as_deref().map(str::trim).filter(|h| !h.is_empty());
            Error::yours(format!("cannot run {command}, the kubeconfig's credential plugin: {e}"))
                .hint(hint.unwrap_or("install it, or use a kubeconfig with a certificate"))
        })?;
        if output.status.success() {
            return Ok(output.stdout);
        }
        Err(Error::yours(format!("credential plugin {command} failed: {}", output.status)))
    }

    /// The information passed to the plugin (`KUBERNETES_EXEC_INFO`).
    fn info(&self, is_interactive: bool) -> String {
        let mut spec = json!({ "interactive": is_interactive });
        if let Some(cluster) = &self.config.cluster {
            spec["cluster"] = json!(cluster);
        }
        let version = &self.api_version;
        json!({ "kind": "ExecCredential", "apiVersion": version, "spec": spec }).to_string()
    }

    fn read(&self, output: &[u8]) -> Result<(Credential, Option<Timestamp>), String> {
        let made: ExecCredential = serde_json::from_slice(output).map_err(|e| e.to_string())?;
        if made.api_version != self.api_version {
            let (want, is) = (&self.api_version, &made.api_version);
            return Err(format!("its apiVersion is {is:?}, but the kubeconfig specifies {want:?}"));
        }
        let mut status = made.status;
        for field in
            [&mut status.token, &mut status.client_certificate_data, &mut status.client_key_data]
        {
            field.take_if(|text| text.is_empty());
        }
        let issued = status.client_certificate_data.zip(status.client_key_data);
        if issued.is_none() && status.token.is_none() {
            return Err("status has neither a token nor a certificate with its key".to_owned());
        }
        let (certificate, key) = issued.unzip();
        let identity = AuthInfo {
            client_certificate_data: certificate.map(|pem| BASE64_STANDARD.encode(pem)),
            client_key_data: key.map(|pem| BASE64_STANDARD.encode(pem).into()),
            ..AuthInfo::default()
        };
        let credential =
            Credential::new(tls_of(&self.cluster, identity)?, status.token.as_deref())?;
        Ok((credential, status.expiration_timestamp.as_deref().map(time_of).transpose()?))
    }
}

/// Parses an RFC 3339 time.
fn time_of(text: &str) -> Result<Timestamp, String> {
    let time = OffsetDateTime::parse(text, &Rfc3339).map_err(|e| format!("{text:?}: {e}"))?;
    Ok(Timestamp(time.unix_timestamp() * 1000))
}
