//! Joins a cluster as a server.

use std::path::Path;

use config::ServerConfig;
use pki::{Ca, CertifiedKey, KeyFiles, Request, TokenKey};
use serde::{Deserialize, Serialize};
use server::{JoinRequest, JoinRole, MemberRequest, PKI, Server, join_settings};

use super::{JoinCredentials, client::JoinClient};
use crate::{
    error::Error,
    host,
    server_files::{
        JOINING, OWN_KEY, admin_leaf, advertised, certificate_names, read_json, remove,
        write_config,
    },
};

/// The server that a new server asks for membership.
#[derive(Serialize, Deserialize)]
struct Joining {
    server: String,
    /// The lost member that the new one replaces.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    replaces: Option<String>,
}

/// Gets a certificate for the server's key and writes the files that the server needs to run.
/// `replaces` is a lost member whose place the server takes. Returns warnings for the user.
pub async fn join(
    dir: &Path,
    credentials: JoinCredentials<'_>,
    replaces: Option<String>,
    mut config: ServerConfig,
) -> Result<Vec<String>, Error> {
    let JoinCredentials { server, token, ca_hash } = credentials;
    let keys = KeyFiles::new(dir.join(PKI));
    let request = Request::new()?;
    let names = certificate_names(&config)?;
    let body = JoinRequest {
        token: token.to_owned(),
        csr: request.csr.clone(),
        role: JoinRole::Server(names),
    };
    let answer = JoinClient::pinned(server, ca_hash)?.join("/mainstay/v1/join", &body).await?;
    let key = answer.ca_key.ok_or(Error::NoCaKey)?;
    let ca = Ca::from_pem(&answer.ca_certificate, &key)?;
    let token_key = answer.token_key.ok_or(Error::NoTokenKey)?;
    let token_key = TokenKey::from_pem(&token_key)?;
    let admin = ca.issue(&admin_leaf(), host::now())?;
    host::create_private_dir(dir)?;
    if config.source.url.is_empty() {
        config.source = answer.source.unwrap_or_default();
        // The key's path on the other server is not valid on this host.
        config.source.decryption.age_key_file.take_if(|_| answer.age_key.is_some());
    }
    let warnings = answer.settings.map(|settings| join_settings(dir, &mut config, settings));
    let warnings = warnings.transpose().map_err(|e| Error::Settings(e.into()))?;
    let own_key = &mut config.source.decryption.age_key_file;
    if let Some(key) = answer.age_key.filter(|_| own_key.is_none()) {
        let path = dir.join(OWN_KEY);
        host::write(&path, key.as_bytes())?;
        *own_key = Some(path);
    }
    keys.write_ca(&ca)?;
    keys.write_ca_certificate(&answer.ca_certificate)?;
    keys.write_token_key(&token_key)?;
    keys.write_issued("admin", &admin)?;
    let issued = CertifiedKey { certificate: answer.certificate, key: request.key };
    write_config(dir, &config)?;
    let text = serde_json::to_vec(&Joining { server: server.to_owned(), replaces })?;
    host::write(&dir.join(JOINING), &text)?;
    keys.write_issued("server", &issued)?;
    Ok(warnings.unwrap_or_default())
}

/// Makes a server that has joined a member of the Raft cluster, unless it is one already.
pub async fn become_member(
    dir: &Path,
    config: &ServerConfig,
    server: &Server,
) -> Result<(), Error> {
    let Some(joining) = read_json::<Joining>(&dir.join(JOINING))? else { return Ok(()) };
    let keys = KeyFiles::new(dir.join(PKI));
    let ca = keys.ca_certificate()?;
    let issued = keys.issued("server")?;
    let tls = pki::client(&ca, &issued, b"http/1.1")?;
    let client = JoinClient { address: joining.server, tls };
    let request = MemberRequest {
        id: server.store().id(),
        address: advertised(config),
        replaces: joining.replaces,
    };
    let members = client.add_member(&request).await?;
    tracing::info!(
        event = "member",
        members = members.join(" "),
        "this server joined the control plane"
    );
    remove(&dir.join(JOINING))
}
