//! Lets a host whose clock is wrong say so: by that clock, no certificate of a server is valid.

use std::{sync::Arc, time::Duration};

use model::Timestamp;
use rustls::{
    CertificateError, ClientConfig,
    pki_types::{ServerName, UnixTime},
    time_provider::TimeProvider,
};
use tokio_rustls::TlsConnector;

use crate::http_client::reach;

/// A time at which the certificate of the server at `address` is valid, if this host's clock is
/// outside its validity.
pub async fn valid_time(tls: Arc<ClientConfig>, address: &str) -> Option<Timestamp> {
    let host = address.rsplit_once(':')?.0.trim_matches(['[', ']']);
    let name = ServerName::try_from(host.to_owned()).ok()?;
    let error = TlsConnector::from(tls).connect(name, reach(address).await.ok()?).await.err()?;
    let rustls::Error::InvalidCertificate(
        CertificateError::NotValidYetContext { not_before: bound, .. }
        | CertificateError::ExpiredContext { not_after: bound, .. },
    ) = error.get_ref()?.downcast_ref()?
    else {
        return None;
    };
    Some(Timestamp(i64::try_from(bound.as_secs()).ok()?.checked_mul(1000)?))
}

/// A configuration that verifies servers as at another time. It accepts an expired certificate of
/// the cluster's CA, so nothing secret may be sent with it, and no answer may be acted on.
pub fn client_at(tls: &ClientConfig, time: Timestamp) -> Arc<ClientConfig> {
    let mut config = tls.clone();
    config.time_provider = Arc::new(FixedTime(time));
    // A ticket from here would let a later connection skip the verification.
    config.resumption = rustls::client::Resumption::disabled();
    Arc::new(config)
}

#[derive(Debug)]
struct FixedTime(Timestamp);

impl TimeProvider for FixedTime {
    fn current_time(&self) -> Option<UnixTime> {
        Some(UnixTime::since_unix_epoch(Duration::from_millis(self.0.0.try_into().ok()?)))
    }
}
