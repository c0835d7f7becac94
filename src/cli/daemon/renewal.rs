//! Keeps an agent's keys: renews its certificate in time, and accepts the CAs that the servers
//! name.

use std::{path::Path, time::Duration};

use super::{joining::JoinClient, machine};
use crate::{
    agent::Agent,
    cli::Error,
    pki,
    pki::{CertifiedKey, KeyFiles, Request, Validity},
    server::{JoinAnswer, PKI, RenewRequest},
};

/// Longest time between two checks of the certificate, in seconds.
const LOOK_SECONDS_MAX: u64 = 86_400;

/// Seconds until a failed renewal is tried again: weeks are left, and all nodes may try at once.
const RETRY_SECONDS: u64 = 600;

/// Time until a new certificate is checked: a server that lags behind signs with a replaced CA.
const AGAIN: Duration = Duration::from_secs(5);

/// Renews the certificate of the agent in `dir` at one of its servers whenever it is due or a
/// replaced CA has signed it; never returns.
pub(crate) async fn keep(dir: &Path, agent: &Agent) {
    let (keys, mut roots) = (KeyFiles::new(dir.join(PKI)), agent.roots());
    loop {
        let wanted = roots.borrow_and_update().clone();
        let pause = match accept(&keys, &wanted, agent).and_then(|()| due_in(&keys, &wanted)) {
            Ok(due) if !due.is_zero() => due.min(Duration::from_secs(LOOK_SECONDS_MAX)),
            Ok(_) => match renew(&keys, agent).await {
                Ok(()) => AGAIN,
                Err(error) => late(&keys, &error),
            },
            Err(error) => late(&keys, &error),
        };
        tokio::select! {
            () = tokio::time::sleep(pause) => {}
            Ok(()) = roots.changed() => {}
        }
    }
}

fn late(keys: &KeyFiles, error: &Error) -> Duration {
    let until = keys.issued("node").and_then(|issued| Validity::of(&issued.certificate));
    let left = until.map(|v| v.until.since(machine::now()).as_secs() / 86_400).unwrap_or_default();
    tracing::warn!(
        event = "certificate not renewed", %error, days_left = left,
        hint = "with none left: remove the folder's pki and `mainstay agent join` again"
    );
    Duration::from_secs(RETRY_SECONDS)
}

/// Accepts the CAs of `roots` from now on, and no others.
fn accept(keys: &KeyFiles, roots: &str, agent: &Agent) -> Result<(), Error> {
    let ours = |e: pki::Error| Error::ours(e.to_string());
    if roots.is_empty() || keys.ca_certificate().map_err(ours)? == roots {
        return Ok(());
    }
    keys.write_ca_certificate(roots).map_err(ours)?;
    agent.reload_keys().map_err(ours)?;
    tracing::info!(event = "CAs accepted", hashes = pki::root_hashes(roots).join(" "));
    Ok(())
}

/// The time until the certificate is due: none when another CA than the first of `roots` signed it.
fn due_in(keys: &KeyFiles, roots: &str) -> Result<Duration, Error> {
    let ours = |e: pki::Error| Error::ours(e.to_string());
    let certificate = keys.issued("node").map_err(ours)?.certificate;
    let signer = pki::split_roots(roots).into_iter().next();
    let is_current = signer.map(|signer| pki::has_signed(&signer, &certificate)).transpose();
    if !is_current.map_err(ours)?.unwrap_or(true) {
        return Ok(Duration::ZERO);
    }
    Ok(Validity::of(&certificate).map_err(ours)?.renew_at().since(machine::now()))
}

async fn renew(keys: &KeyFiles, agent: &Agent) -> Result<(), Error> {
    let ours = |e: pki::Error| Error::ours(e.to_string());
    let (ca, old) = (keys.ca_certificate().map_err(ours)?, keys.issued("node").map_err(ours)?);
    let tls = pki::client(&ca, &old, b"http/1.1").map_err(ours)?;
    let request = Request::new().map_err(ours)?;
    let body = RenewRequest { csr: request.csr.clone(), names: Vec::new() };
    let mut last = Error::yours("agent.yaml names no server");
    for address in agent.servers() {
        let server = JoinClient { address: address.clone(), tls: tls.clone() };
        match server.post::<JoinAnswer>("/mainstay/v1/renew", &body).await {
            Ok(answer) => {
                let issued = CertifiedKey { certificate: answer.certificate, key: request.key };
                keys.replace_issued("node", &issued).map_err(ours)?;
                agent.reload_keys().map_err(ours)?;
                tracing::info!(event = "certificate renewed", server = address);
                return Ok(());
            }
            Err(error) => last = error,
        }
    }
    Err(last)
}
