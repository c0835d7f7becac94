//! `mainstay kubeconfig`: gives a person access with kubectl.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use base64::{Engine, prelude::BASE64_STANDARD};
use serde_json::json;
use tokio::sync::watch;

use crate::{
    cli::{Error, daemon::machine, output},
    pki::{CertifiedKey, KeyFiles, Leaf},
    server::PKI,
};

/// The administrator's kubeconfig in a cluster directory.
const ADMIN: &str = "kubeconfig";

/// Create a kubeconfig for a user, on a host that has the cluster's CA
#[derive(clap::Args, Debug)]
pub(crate) struct Command {
    /// Server directory that contains the CA key
    #[arg(long, env = "MAINSTAY_DIR")]
    dir: Option<PathBuf>,
    /// Name of the user
    #[arg(long)]
    user: String,
    /// Group that the user belongs to. Can be repeated
    #[arg(long = "group")]
    groups: Vec<String>,
    /// Namespace of the kubeconfig's context
    #[arg(short, long)]
    namespace: Option<String>,
    /// Days until the certificate expires
    #[arg(long, default_value_t = 365)]
    days: i64,
    /// Address at which the user reaches the cluster. Defaults to the server's advertised address
    #[arg(long)]
    server: Option<String>,
}

pub(crate) fn run(command: &Command) -> Result<(), Error> {
    let dir = crate::cli::directories::of_server(command.dir.as_deref())?;
    if command.user.is_empty() || command.days < 1 {
        return Err(Error::yours("--user must not be empty, and --days must be at least 1"));
    }
    let keys = KeyFiles::new(dir.join(PKI));
    let ca = keys.ca().map_err(|e| {
        Error::yours(format!("no CA found in {}: {e}", dir.display()))
            .hint("run this on a server, or specify the server directory with --dir")
    })?;
    let leaf = Leaf {
        common_name: command.user.clone(),
        organizations: command.groups.clone(),
        names: Vec::new(),
        days: command.days,
    };
    let issued = ca.issue(&leaf, machine::now()).map_err(|e| Error::ours(e.to_string()))?;
    let server = match &command.server {
        Some(server) if server.starts_with("https://") => server.clone(),
        Some(server) => {
            return Err(Error::yours(format!("--server {server:?} is not an https:// URL"))
                .hint("use https://HOST:PORT"));
        }
        None => own_address(&dir)?,
    };
    let roots = keys.ca_certificate().map_err(|e| Error::ours(e.to_string()))?;
    output::write(
        text(&server, &roots, &issued, &command.user, command.namespace.as_deref())?.as_bytes(),
    )
    .map_err(|e| Error::ours(e.to_string()))
}

/// The advertised address, which the server recorded in the administrator's kubeconfig.
fn own_address(dir: &Path) -> Result<String, Error> {
    let admin = crate::cli::client::kubeconfig::read(&dir.join(ADMIN));
    let server = admin.and_then(|admin| {
        let server = admin["clusters"][0]["cluster"]["server"].as_str().map(str::to_owned);
        server.ok_or_else(|| Error::yours(format!("{} names no server", dir.join(ADMIN).display())))
    });
    server.map_err(|e| {
        e.hint("start the server, or specify its address with --server https://HOST:6443")
    })
}

/// Writes the administrator's kubeconfig to the cluster directory at each start, with the latest
/// certificate.
pub(crate) fn write_admin(dir: &Path, server: &str) -> Result<(), Error> {
    let keys = KeyFiles::new(dir.join(PKI));
    let read = keys.ca_certificate().and_then(|ca| Ok((ca, keys.issued("admin")?)));
    let (ca, admin) = read.map_err(|e| Error::ours(e.to_string()))?;
    let text = text(server, &ca, &admin, "kubernetes-admin", None)?;
    machine::write(&dir.join(ADMIN), text.as_bytes())
}

/// Writes the administrator's kubeconfig again whenever the server's keys are replaced; never
/// returns.
pub(crate) async fn renew_admin(
    dir: &Path,
    address: &str,
    mut renewals: watch::Receiver<Arc<rustls::ServerConfig>>,
) {
    while renewals.changed().await.is_ok() {
        if let Err(error) = write_admin(dir, address) {
            tracing::warn!(event = "kubeconfig not written", %error);
        }
    }
    std::future::pending().await
}

/// A kubeconfig that contains its keys and certificates.
fn text(
    server: &str,
    ca: &str,
    issued: &CertifiedKey,
    user: &str,
    namespace: Option<&str>,
) -> Result<String, Error> {
    let encoded = |pem: &str| BASE64_STANDARD.encode(pem);
    let mut config = json!({
        "apiVersion": "v1", "kind": "Config", "current-context": "mainstay",
        "clusters": [{
            "name": "mainstay",
            "cluster": { "server": server, "certificate-authority-data": encoded(ca) },
        }],
        "users": [{
            "name": user,
            "user": {
                "client-certificate-data": encoded(&issued.certificate),
                "client-key-data": encoded(&issued.key),
            },
        }],
        "contexts": [{ "name": "mainstay", "context": { "cluster": "mainstay", "user": user } }],
    });
    if let Some(namespace) = namespace {
        config["contexts"][0]["context"]["namespace"] = namespace.into();
    }
    serde_yaml::to_string(&config).map_err(|e| Error::ours(e.to_string()))
}
