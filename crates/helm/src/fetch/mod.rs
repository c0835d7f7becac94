//! Downloads charts and schemas.
//!
//! In: a chart with a version range, or a URL, and what it resolved to before. Out: its content,
//! and a [`Pin`] for the release's record. Called while a chart is loaded, and by followers, which
//! keep copies. A pinned download never yields other content.

mod client;
mod credentials;
mod oci;
mod repository;
mod store;
mod version;

use std::collections::BTreeMap;

pub(crate) use client::Client;
pub use client::Network;
pub use credentials::Credentials;
use render::helm::RemoteChart;
use serde::{Deserialize, Serialize};
pub use store::Store;
use url::Url;
pub(crate) use version::VersionRange;

use crate::{failure::Failure, support::digest};

/// What a chart or schema resolved to when it was first downloaded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Pin {
    /// Empty for a schema.
    pub(crate) version: String,
    pub(crate) digest: String,
}

/// Pins by `REPOSITORY NAME RANGE`, or by the URL of a schema.
pub(crate) type Pins = BTreeMap<String, Pin>;

/// The downloads for one release.
pub(crate) struct Downloads<'a> {
    pub(crate) client: &'a mut Client,
    pub(crate) store: &'a Store,
    /// The pins in the release's record.
    pub(crate) known: &'a Pins,
    pub(crate) used: Pins,
}

impl Downloads<'_> {
    /// The archive of a chart.
    pub(crate) fn chart(&mut self, chart: &RemoteChart) -> Result<Vec<u8>, Failure> {
        let RemoteChart { repository, name, version } = chart;
        let url = credentials::repository_url(repository)?;
        self.pinned(format!("{repository} {name} {version}"), |client, pin| {
            let range = VersionRange::parse(pin.map_or(version, |pin| &pin.version))?;
            match url.scheme() {
                "oci" => oci::pull(client, &url, name, &range, pin),
                _ => repository::pull(client, &url, name, &range),
            }
        })
    }

    /// A JSON schema.
    pub(crate) fn schema(&mut self, url: &Url) -> Result<Vec<u8>, Failure> {
        self.pinned(url.to_string(), |client, _| Ok((String::new(), client.download(url, url)?)))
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
        fetch: impl FnOnce(&mut Client, Option<&Pin>) -> Result<(String, Vec<u8>), Failure>,
    ) -> Result<Vec<u8>, Failure> {
        let known = self.known.get(&name).or(self.client.resolved.get(&name)).cloned();
        if let Some((pin, bytes)) =
            known.as_ref().and_then(|p| Some((p, self.store.get(&p.digest)?)))
        {
            self.used.insert(name, pin.clone());
            return Ok(bytes);
        }
        let (version, bytes) = fetch(self.client, known.as_ref())?;
        let pin = Pin { version, digest: digest(&bytes) };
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
