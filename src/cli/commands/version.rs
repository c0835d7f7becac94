//! `mainstay version`

use serde::Serialize;
use serde_json::Value;

use crate::cli::{Common, Error, client::Client, output};

/// Print the versions of this binary and of the cluster
#[derive(clap::Args, Debug)]
pub(crate) struct Command {
    /// Print only the version of this binary
    #[arg(long)]
    client: bool,
    #[command(flatten)]
    common: Common,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Versions {
    client_version: &'static str,
    /// The commit that this binary was built from, if the build knew it.
    #[serde(skip_serializing_if = "Option::is_none")]
    client_commit: Option<&'static str>,
    /// The version of the Kubernetes API, followed by that of the server.
    #[serde(skip_serializing_if = "Option::is_none")]
    server_version: Option<String>,
}

pub(crate) async fn run(command: &Command) -> Result<(), Error> {
    // Without a configured cluster, the client's version is the whole answer.
    let client = (!command.client).then(|| Client::find(&command.common).ok()).flatten();
    let server = match client {
        Some(client) => client.get::<Value>("/version").await,
        None => Ok(Value::Null),
    };
    let server_version = server.as_ref().ok().and_then(|info| info["gitVersion"].as_str());
    let server_version = server_version.map(str::to_owned);
    let versions = Versions {
        client_version: env!("CARGO_PKG_VERSION"),
        client_commit: option_env!("MAINSTAY_COMMIT"),
        server_version,
    };
    output::print(command.common.output, &versions, |versions| {
        let server = versions.server_version.as_ref().map(|v| format!("Server Version: {v}\n"));
        let commit = versions.client_commit.map(|id| format!(" (commit {id:.8})"));
        format!(
            "Client Version: {}{}\n{}",
            versions.client_version,
            commit.unwrap_or_default(),
            server.unwrap_or_default()
        )
    })?;
    server.map(drop)
}
