//! Renews an agent's certificate before it expires, and trusts the CAs that the servers announce.

use std::{path::Path, time::Duration};

use agent::Agent;
use pki::{CertifiedKey, KeyFiles, Request, Validity};
use server::{JoinResponse, PKI, RenewRequest};

use crate::{error::Error, host, join::client::JoinClient};

/// Longest time between two checks of the certificate, in seconds: the clock may be corrected at
/// any time.
const CHECK_SECONDS_MAX: u64 = 20;

/// The name of the keys that the last renewal has replaced.
const PREVIOUS: &str = "node-previous";

/// Seconds until a failed renewal is retried: the certificate has weeks left, and all nodes may
/// retry concurrently.
const RETRY_SECONDS: u64 = 600;

/// Time until a new certificate is checked: a server that lags behind signs with a replaced CA.
const RECHECK: Duration = Duration::from_secs(5);

/// Renews the certificate of the agent in `dir` at one of its servers whenever it is due or a
/// replaced CA has signed it; never returns.
pub async fn run(dir: &Path, agent: &Agent) {
    let (keys, mut roots) = (KeyFiles::new(dir.join(PKI)), agent.roots());
    loop {
        let wanted = roots.borrow_and_update().clone();
        let due = trust_roots(&keys, &wanted, agent)
            .and_then(|()| undo_premature_renewal(&keys, agent))
            .and_then(|()| due_in(&keys, &wanted));
        let pause = match due {
            Ok(due) if !due.is_zero() => due.min(Duration::from_secs(CHECK_SECONDS_MAX)),
            Ok(_) => match renew(&keys, agent).await {
                Ok(()) => RECHECK,
                Err(error) => log_failure(&keys, &error),
            },
            Err(error) => log_failure(&keys, &error),
        };
        tokio::select! {
            () = tokio::time::sleep(pause) => {}
            Ok(()) = roots.changed() => {}
        }
    }
}

fn log_failure(keys: &KeyFiles, error: &Error) -> Duration {
    let until = keys.issued("node").and_then(|issued| Validity::of(&issued.certificate));
    let left = until.map(|v| v.until.since(host::now()).as_secs() / 86_400).unwrap_or_default();
    tracing::warn!(
        event = "certificate not renewed", %error, days_left = left,
        hint = "if the certificate expires, remove pki from the agent's directory and run `mainstay agent join` again"
    );
    Duration::from_secs(RETRY_SECONDS)
}

/// Accepts the CAs of `roots` from now on, and no others.
fn trust_roots(keys: &KeyFiles, roots: &str, agent: &Agent) -> Result<(), Error> {
    if roots.is_empty() || keys.ca_certificate()? == roots {
        return Ok(());
    }
    keys.write_ca_certificate(roots)?;
    agent.reload_keys()?;
    tracing::info!(
        event = "CAs accepted",
        hashes = pki::root_hashes(roots).join(" "),
        "updated the trusted certificate authorities"
    );
    Ok(())
}

/// Goes back to the previous certificate if the current one was issued while the clocks were ahead.
/// No server accepts that one after their correction, not even for a renewal.
fn undo_premature_renewal(keys: &KeyFiles, agent: &Agent) -> Result<(), Error> {
    let now = host::now();
    if !keys.has(PREVIOUS) || Validity::of(&keys.issued("node")?.certificate)?.from <= now {
        return Ok(());
    }
    let previous = keys.issued(PREVIOUS)?;
    let Validity { from, until } = Validity::of(&previous.certificate)?;
    let roots = pki::split_roots(&keys.ca_certificate()?);
    let is_trusted =
        roots.iter().any(|ca| pki::has_signed(ca, &previous.certificate).unwrap_or(false));
    if is_trusted && (from..until).contains(&now) {
        keys.replace_issued("node", &previous)?;
        agent.reload_keys()?;
        tracing::warn!(event = "certificate not valid yet", "using the previous certificate again");
    }
    Ok(())
}

/// The time until the certificate is due for renewal; zero if it was not signed by the first CA of
/// `roots`.
fn due_in(keys: &KeyFiles, roots: &str) -> Result<Duration, Error> {
    let certificate = keys.issued("node")?.certificate;
    let signer = pki::split_roots(roots).into_iter().next();
    let is_current = signer.map(|signer| pki::has_signed(&signer, &certificate)).transpose();
    if !is_current?.unwrap_or(true) {
        return Ok(Duration::ZERO);
    }
    Ok(Validity::of(&certificate)?.renew_at().since(host::now()))
}

async fn renew(keys: &KeyFiles, agent: &Agent) -> Result<(), Error> {
    let (ca, old) = (keys.ca_certificate()?, keys.issued("node")?);
    let tls = pki::client(&ca, &old, b"http/1.1")?;
    let request = Request::new()?;
    let body = RenewRequest { csr: request.csr.clone(), names: Vec::new() };
    let mut last = Error::InvalidInput("agent.yaml lists no servers".to_owned());
    for address in agent.servers() {
        let server = JoinClient { address: address.clone(), tls: tls.clone() };
        match server.post::<JoinResponse>("/mainstay/v1/renew", &body).await {
            Ok(answer) => {
                let issued = CertifiedKey { certificate: answer.certificate, key: request.key };
                keys.replace_issued(PREVIOUS, &old)?;
                keys.replace_issued("node", &issued)?;
                agent.reload_keys()?;
                tracing::info!(event = "certificate renewed", server = address);
                return Ok(());
            }
            Err(error) => last = error,
        }
    }
    Err(last)
}
