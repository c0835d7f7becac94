//! Downloads charts and schemas.
//!
//! In: a chart with a version range, or a URL, and what it resolved to before. Out: its content,
//! and a [`Pin`] for the release's record. Called while a chart is loaded, and by followers, which
//! keep copies. Helm downloads the charts, and this crate the schemas. A pinned download never
//! yields other content.

mod client;
mod credentials;
mod host_logins;
mod indexes;
mod proxy;
mod pull;
mod pull_errors;
mod schema;
mod store;

use std::collections::BTreeMap;

pub(crate) use client::Client;
pub use client::Network;
pub use credentials::Credentials;
pub(crate) use indexes::Indexes;
use render::helm::RemoteChart;
use serde::{Deserialize, Serialize};
pub use store::Store;
use url::Url;

use crate::{failure::Failure, support::digest};

/// What a chart or schema resolved to when it was first downloaded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Pin {
    /// Empty for a schema.
    pub(crate) version: String,
    pub(crate) digest: String,
    /// The digest of the manifest in a registry, which finds the chart even if its tag has moved.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) manifest: Option<String>,
}

/// A chart or a schema as it has arrived.
struct Download {
    bytes: Vec<u8>,
    /// As in a [`Pin`].
    version: String,
    manifest: Option<String>,
}

/// Pins by `REPOSITORY NAME RANGE`, or by the URL of a schema.
pub(crate) type Pins = BTreeMap<String, Pin>;

/// The downloads for one release.
pub(crate) struct Downloads<'a, 'c> {
    pub(crate) client: &'a mut Client<'c>,
    pub(crate) store: &'a Store,
    /// The pins in the release's record.
    pub(crate) known: &'a Pins,
    pub(crate) used: Pins,
}

impl Downloads<'_, '_> {
    /// The archive of a chart.
    pub(crate) fn chart(&mut self, chart: &RemoteChart) -> Result<Vec<u8>, Failure> {
        let RemoteChart { repository, name, version } = chart;
        let url = credentials::repository_url(repository)?;
        self.pinned(format!("{repository} {name} {version}"), |client, pin| {
            let Some(pin) = pin else { return client.pull(&url, name, version, None) };
            client.pull(&url, name, &pin.version, pin.manifest.as_deref()).or_else(|failure| {
                // An index may list an archive under another version than its Chart.yaml has.
                let again =
                    (pin.version != *version).then(|| client.pull(&url, name, version, None).ok());
                again.flatten().filter(|found| digest(&found.bytes) == pin.digest).ok_or(failure)
            })
        })
    }

    /// A JSON schema.
    pub(crate) fn schema(&mut self, url: &Url) -> Result<Vec<u8>, Failure> {
        self.pinned(url.to_string(), |client, _| {
            Ok(Download { bytes: client.schema(url)?, version: String::new(), manifest: None })
        })
    }

    /// Downloads what the pin with this name refers to, unless the store has it.
    pub(crate) fn again(&mut self, name: &str) -> Result<Vec<u8>, Failure> {
        let mut parts = name.splitn(3, ' ').map(str::to_owned);
        match (parts.next(), parts.next(), parts.next()) {
            (Some(repository), Some(name), Some(version)) => {
                self.chart(&RemoteChart { repository, name, version })
            }
            _ => self.schema(&Url::parse(name).map_err(|error| error.to_string())?),
        }
    }

    fn pinned(
        &mut self,
        name: String,
        fetch: impl FnOnce(&mut Client<'_>, Option<&Pin>) -> Result<Download, Failure>,
    ) -> Result<Vec<u8>, Failure> {
        let known = self.known.get(&name).or(self.client.resolved.get(&name)).cloned();
        if let Some((pin, bytes)) =
            known.as_ref().and_then(|p| Some((p, self.store.get(&p.digest)?)))
        {
            self.used.insert(name, pin.clone());
            return Ok(bytes);
        }
        let Download { bytes, version, manifest } = fetch(self.client, known.as_ref())?;
        let pin = Pin { version, digest: digest(&bytes), manifest };
        if let Some(known) = known.filter(|known| known.digest != pin.digest) {
            return Err(Failure::Invalid(format!(
                "{name} has changed since it was first downloaded, from sha256:{} to sha256:{}: \
                 select another version, or commit the chart",
                known.digest, pin.digest
            )));
        }
        self.store.put(&pin.digest, &bytes)?;
        tracing::info!(event = "chart downloaded", name, version = pin.version);
        if !self.known.contains_key(&name) {
            self.client.resolved.insert(name.clone(), pin.clone());
        }
        self.used.insert(name, pin);
        Ok(bytes)
    }
}
