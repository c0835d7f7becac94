//! TLS to pods.

use tokio_rustls::TlsConnector;

/// Connects to a pod with TLS, without verifying its certificate: for requests, probes and proxies.
pub fn pod_connector() -> Result<TlsConnector, String> {
    pki::client_unverified().map(TlsConnector::from).map_err(|e| e.to_string())
}
