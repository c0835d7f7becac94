//! Joins a cluster as a node.

use std::path::Path;

use config::AgentConfig;
use model::NodeName;
use pki::{CertifiedKey, KeyFiles, Request};
use server::{JoinRequest, JoinRole, PKI, join_path};

use super::{JoinCredentials, client::JoinClient};
use crate::{
    agent_options::{CONFIG, node_name},
    error::Error,
    host,
};

/// Gets a certificate for the node's key and writes the files that the agent needs to run.
/// With `replace`, the machine takes the place of an existing node of its name.
pub async fn join(
    dir: &Path,
    credentials: JoinCredentials<'_>,
    replace: bool,
    mut config: AgentConfig,
) -> Result<NodeName, Error> {
    let JoinCredentials { server, token, ca_hash } = credentials;
    let keys = KeyFiles::new(dir.join(PKI));
    let request = Request::new()?;
    let node = node_name(&config)?;
    let body = JoinRequest {
        token: token.to_owned(),
        csr: request.csr.clone(),
        role: JoinRole::Node(node.clone()),
    };
    let path = join_path(&host::machine_id(), replace);
    let answer = JoinClient::pinned(server, ca_hash)?.join(&path, &body).await?;
    host::create_private_dir(dir)?;
    config.node = Some(node.to_string());
    for address in answer.servers {
        if !config.servers.contains(&address) {
            config.servers.push(address);
        }
    }
    let text = config.to_stored_yaml()?;
    host::write(&dir.join(CONFIG), text.as_bytes())?;
    let issued = CertifiedKey { certificate: answer.certificate, key: request.key };
    keys.replace_issued("node", &issued)?;
    // Written last: as long as the old cluster's CA certificate is present, an interrupted join can
    // be retried.
    keys.write_ca_certificate(&answer.ca_certificate)?;
    Ok(node)
}
