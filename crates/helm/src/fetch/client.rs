//! What the downloads of one commit share: credentials, time, and the hosts that did not respond.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use super::{Credentials, Indexes, Pins, credentials::ADVICE};
use crate::{Helm, failure::Failure};

/// Maximum size of an index, an archive or a schema. The largest public index has 25 MiB.
pub(super) const DOWNLOAD_BYTES_MAX: u64 = 64 << 20;

/// Time for all downloads of one commit.
pub(super) const DOWNLOAD_TIME_MAX: Duration = Duration::from_secs(300);

pub(super) const CONNECT_TIME_MAX: Duration = Duration::from_secs(10);

/// The connections that a source may make.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Network {
    /// None.
    Offline,
    /// Only with TLS, so that a team cannot reach internal services from the servers.
    TlsOnly,
    /// With and without TLS.
    Any,
}

/// The client for one commit.
pub(crate) struct Client<'a> {
    pub(super) helm: &'a Helm,
    /// One permit for each process that may run.
    pub(super) processes: &'a Semaphore,
    pub(super) indexes: &'a Indexes,
    pub(super) network: Network,
    /// Whether it may use the registry logins of this host.
    pub(super) has_host_logins: bool,
    pub(super) created: Instant,
    pub(crate) cancellation: CancellationToken,
    pub(crate) credentials: Vec<Credentials>,
    /// Whether the commit may have credentials that this client lacks.
    pub(crate) may_lack_credentials: bool,
    /// What was resolved for other releases of the commit.
    pub(super) resolved: Pins,
    /// The origins that did not respond, so that a commit waits for each only once.
    unreachable: BTreeMap<String, String>,
    pub(super) spent: Duration,
}

impl<'a> Client<'a> {
    pub(crate) fn new(
        helm: &'a Helm,
        processes: &'a Semaphore,
        indexes: &'a Indexes,
        network: Network,
        has_host_logins: bool,
    ) -> Self {
        Self {
            helm,
            processes,
            indexes,
            network,
            has_host_logins,
            created: Instant::now(),
            cancellation: CancellationToken::new(),
            credentials: Vec::new(),
            may_lack_credentials: false,
            resolved: Pins::new(),
            unreachable: BTreeMap::new(),
            spent: Duration::ZERO,
        }
    }

    /// The failure of an origin that did not respond. It is not asked again.
    pub(super) fn unreachable(&mut self, origin: &str, why: String) -> Failure {
        Failure::Unavailable(self.unreachable.entry(origin.to_owned()).or_insert(why).clone())
    }

    /// The failure for missing credentials; `more` continues the advice.
    pub(super) fn denied(&self, why: String, more: &str) -> Failure {
        match self.may_lack_credentials {
            true => Failure::Unchecked(format!(
                "{why}; sealed credentials are used only when their commit is applied"
            )),
            false => Failure::Denied(format!("{why}: {ADVICE}{more}")),
        }
    }

    /// Whether a request may be sent to an origin.
    pub(super) fn check(&self, origin: &str, has_tls: bool) -> Result<(), Failure> {
        if self.network == Network::Offline {
            return Err(Failure::Unchecked(format!("it needs a download from {origin}")));
        }
        if self.network == Network::TlsOnly && !has_tls {
            return Err(format!(
                "{origin}: only the main source may use unencrypted HTTP: use https://"
            )
            .into());
        }
        if self.spent > DOWNLOAD_TIME_MAX {
            let why = format!("the commit's downloads took more than {DOWNLOAD_TIME_MAX:?}");
            return Err(Failure::Unavailable(why));
        }
        self.unreachable.get(origin).map_or(Ok(()), |why| Err(Failure::Unavailable(why.clone())))
    }
}
