//! Charts from an HTTP repository with an `index.yaml`.

use std::collections::BTreeMap;

use serde::Deserialize;
use url::Url;

use super::{Client, VersionRange};
use crate::{failure::Failure, support::digest};

#[derive(Deserialize)]
struct Index {
    entries: BTreeMap<String, Vec<Entry>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Entry {
    version: String,
    urls: Vec<String>,
    digest: String,
}

/// The highest version in a range, and its archive.
pub(super) fn pull(
    client: &mut Client,
    repository: &Url,
    name: &str,
    range: &VersionRange,
) -> Result<(String, Vec<u8>), Failure> {
    let mut index = index(client, repository)?;
    let unpublished = || Failure::Unavailable(format!("{repository} has no chart {name}"));
    let entries = index.entries.remove(name).ok_or_else(unpublished)?;
    let entry =
        range.select(name, &entries, |entry| &entry.version).map_err(Failure::Unavailable)?;
    let url = entry.urls.first().and_then(|url| repository.join(url).ok());
    let url = url.ok_or_else(|| format!("{repository} has no URL for {name} {}", entry.version))?;
    let archive = match url.as_str().strip_prefix("oci://").and(url.path().rsplit_once('/')) {
        Some((_, last)) => {
            let registry = url.join(".").map_err(|error| error.to_string())?;
            let (name, exact) =
                (last.split(':').next().unwrap_or(name), VersionRange::parse(&entry.version)?);
            return super::oci::pull(client, &registry, name, &exact, None);
        }
        None => client.download(repository, &url)?,
    };
    let expected = entry.digest.trim_start_matches("sha256:");
    if !expected.is_empty() && expected != digest(&archive) {
        return Err(Failure::Unavailable(format!("{url} does not match its digest in index.yaml")));
    }
    Ok((entry.version.clone(), archive))
}

fn index(client: &mut Client, repository: &Url) -> Result<Index, Failure> {
    let url = repository.join("index.yaml").map_err(|error| error.to_string())?;
    let bytes = match client.index.take() {
        Some((known, bytes)) if known == url => bytes,
        _ => client.download(repository, &url)?,
    };
    // The parser's message could quote the response of a host that the author cannot read.
    let index = serde_yaml::from_slice(&bytes)
        .map_err(|_| format!("{url} is not the index of a chart repository: check the URL"))?;
    client.index = Some((url, bytes));
    Ok(index)
}
