//! Charts from an OCI registry, by the pull workflow of the distribution specification.

use std::{collections::BTreeMap, sync::LazyLock};

use hyper::{StatusCode, header};
use pki::Answer;
use regex::Regex;
use serde_json::Value;
use url::Url;

use super::{Client, Credentials, Pin, VersionRange};
use crate::{
    failure::Failure,
    support::{digest, pattern},
};

const CHART_LAYERS: [&str; 2] =
    ["application/vnd.cncf.helm.chart.content.v1.tar+gzip", "application/tar+gzip"];

/// Maximum number of pages of tags.
const PAGES_MAX: usize = 100;

/// The highest version in a range, and its archive. A pinned archive is found even if its tag has
/// moved.
pub(super) fn pull(
    client: &mut Client,
    repository: &Url,
    name: &str,
    range: &VersionRange,
    pin: Option<&Pin>,
) -> Result<(String, Vec<u8>), Failure> {
    let mut registry = Registry::new(client, repository, name)?;
    let version = match range.exact() {
        Some(version) => version.to_owned(),
        None => range
            .select(name, &registry.versions()?, String::as_str)
            .map_err(Failure::Unavailable)?
            .clone(),
    };
    let layer = match pin {
        Some(pin) => format!("sha256:{}", pin.digest),
        None => registry.layer(&version)?,
    };
    let (archive, _) = registry.read(&format!("blobs/{layer}"))?;
    if layer.strip_prefix("sha256:") != Some(&digest(&archive)) {
        return Err(Failure::Unavailable(format!("{repository}{name} does not match its digest")));
    }
    Ok((version, archive))
}

/// One chart in a registry.
struct Registry<'a> {
    client: &'a mut Client,
    base: Url,
    credentials: Credentials,
    authorization: Option<String>,
}

impl<'a> Registry<'a> {
    fn new(client: &'a mut Client, repository: &Url, name: &str) -> Result<Self, String> {
        let invalid = |error: url::ParseError| format!("{repository}{name}: {error}");
        let chart = Url::parse(&format!("{repository}{name}/")).map_err(invalid)?;
        let credentials = Credentials::select(&client.credentials, &chart);
        let scheme = if credentials.is_plain_http { "http" } else { "https" };
        let host = match chart.authority() {
            "docker.io" => "registry-1.docker.io",
            host => host,
        };
        let base = Url::parse(&format!("{scheme}://{host}/v2{}", chart.path())).map_err(invalid)?;
        Ok(Self { client, base, credentials, authorization: None })
    }

    /// A tag cannot contain `+`, so Helm writes `_`.
    fn versions(&mut self) -> Result<Vec<String>, Failure> {
        let (mut versions, mut next) = (Vec::new(), Some("tags/list?n=1000".to_owned()));
        for _ in 0..PAGES_MAX {
            let Some(page) = next else { return Ok(versions) };
            let (body, link) = self.read(&page)?;
            let list: Value = serde_json::from_slice(&body).unwrap_or_default();
            let tags = list["tags"].as_array().into_iter().flatten().filter_map(Value::as_str);
            versions.extend(tags.map(|tag| tag.replace('_', "+")));
            next = link;
        }
        Err(format!("{} has too many tags: set an exact version", self.base).into())
    }

    fn layer(&mut self, version: &str) -> Result<String, Failure> {
        let (body, _) = self.read(&format!("manifests/{}", version.replace('+', "_")))?;
        let manifest: Value = serde_json::from_slice(&body).unwrap_or_default();
        let mut layers = manifest["layers"].as_array().into_iter().flatten();
        let chart =
            layers.find(|layer| CHART_LAYERS.iter().any(|kind| layer["mediaType"] == *kind));
        let digest = chart.and_then(|layer| layer["digest"].as_str()).map(str::to_owned);
        Ok(digest.ok_or_else(|| format!("tag {version} of {} is not a Helm chart", self.base))?)
    }

    /// The body of a response, and the link to its next page.
    fn read(&mut self, path: &str) -> Result<(Vec<u8>, Option<String>), Failure> {
        let url = self.base.join(path).ok().filter(|url| url.origin() == self.base.origin());
        let url = url.ok_or_else(|| format!("{} returned an invalid link", self.base))?;
        let mut answer = self.get(&url)?;
        if answer.status == StatusCode::UNAUTHORIZED {
            self.authorization = self.log_in(header_of(&answer, header::WWW_AUTHENTICATE))?;
            answer = self.get(&url)?;
        }
        let link = header_of(&answer, header::LINK).split(['<', '>']).nth(1).map(str::to_owned);
        Ok((self.client.body(&url, answer)?, link))
    }

    fn get(&mut self, url: &Url) -> Result<Answer, Failure> {
        let answer = self.client.get(url, &self.credentials, self.authorization.as_deref());
        answer.map_err(|failure| match failure {
            // The name of the error in rustls for a response without TLS.
            Failure::Unavailable(why) if why.contains("InvalidContentType") => {
                Failure::Invalid(format!(
                    "{why}: if the registry has no TLS, commit a Secret of type \
                 mainstay.io/helm-repository with its url and `plainHTTP: \"true\"`"
                ))
            }
            failure => failure,
        })
    }

    /// The value of `Authorization` that answers a challenge.
    fn log_in(&mut self, challenge: &str) -> Result<Option<String>, Failure> {
        let Some(url) = token_url(challenge, &self.base) else {
            return Ok(self.credentials.basic.clone());
        };
        let answer = self.client.get(&url, &self.credentials, self.credentials.basic.as_deref())?;
        let body: Value =
            serde_json::from_slice(&self.client.body(&url, answer)?).unwrap_or_default();
        let token = body["token"].as_str().or(body["access_token"].as_str());
        Ok(token.map(|token| format!("Bearer {token}")))
    }
}

fn header_of(answer: &Answer, name: header::HeaderName) -> &str {
    answer.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

/// Where a `Bearer` challenge says to get a token.
fn token_url(challenge: &str, registry: &Url) -> Option<Url> {
    static PARAMETER: LazyLock<Regex> = LazyLock::new(|| pattern(r#"([a-z]+)="([^"]*)""#));
    let (_, rest) =
        challenge.split_once(' ').filter(|(kind, _)| kind.eq_ignore_ascii_case("bearer"))?;
    let pairs = PARAMETER.captures_iter(rest).map(|found| found.extract::<2>().1.into());
    let mut parameters: BTreeMap<&str, &str> = pairs.collect();
    let realm = parameters.remove("realm")?;
    parameters.retain(|name, _| ["service", "scope"].contains(name));
    let url = Url::parse_with_params(realm, parameters).ok()?;
    (url.scheme() == "https" || registry.scheme() == "http").then_some(url)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn password_goes_only_to_a_token_service_that_is_as_secure_as_the_registry() {
        let registry = Url::parse("https://registry.example/v2/a/").unwrap();
        let challenge =
            r#"Bearer realm="https://auth.example/t",service="r",scope="repository:a:pull""#;
        let url = token_url(challenge, &registry).unwrap();
        assert_eq!(url.as_str(), "https://auth.example/t?scope=repository%3Aa%3Apull&service=r");
        assert_eq!(token_url(&challenge.replace("https", "http"), &registry), None);
        assert_eq!(token_url(r#"Basic realm="https://auth.example""#, &registry), None);
    }
}
