//! HTTP requests to repositories and registries, through the proxies of the environment.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use hyper::{Request, StatusCode, body::Bytes, header};
use pki::{Answer, ExternalClient, HttpRequestError, RequestLimits, TrustAnchors};
use url::Url;

use super::{Credentials, Pins, credentials::ADVICE};
use crate::{failure::Failure, support::on_new_thread};

/// Maximum size of an index, an archive or a schema. The largest public index has 25 MiB.
const DOWNLOAD_BYTES_MAX: usize = 64 << 20;

/// Time for all downloads of one commit.
const DOWNLOAD_TIME_MAX: Duration = Duration::from_secs(300);

/// Time for one request.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(60);

const CONNECT_TIME_MAX: Duration = Duration::from_secs(10);

/// Maximum number of redirects; hosts of releases and registries use one or two.
const REDIRECTS_MAX: usize = 5;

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
pub(crate) struct Client {
    network: Network,
    pub(crate) credentials: Vec<Credentials>,
    /// Whether the commit may have credentials that this client lacks.
    pub(crate) may_lack_credentials: bool,
    /// What was resolved for other releases of the commit.
    pub(super) resolved: Pins,
    /// The index that was downloaded last.
    pub(super) index: Option<(Url, Vec<u8>)>,
    /// The origins that did not respond, so that a commit waits for each only once.
    unreachable: BTreeMap<String, String>,
    spent: Duration,
}

impl Client {
    pub(crate) fn new(network: Network) -> Self {
        let (credentials, resolved, index, unreachable, spent) = Default::default();
        Self {
            network,
            credentials,
            may_lack_credentials: false,
            resolved,
            index,
            unreachable,
            spent,
        }
    }

    /// Downloads a file for a repository. Its password is sent only to its own origin.
    pub(super) fn download(&mut self, repository: &Url, url: &Url) -> Result<Vec<u8>, Failure> {
        let credentials = Credentials::select(&self.credentials, repository);
        let basic = credentials.basic.as_deref().filter(|_| url.origin() == repository.origin());
        let answer = self.get(url, &credentials, basic)?;
        self.body(url, answer)
    }

    /// Sends a request and follows its redirects. `authorization` stays within the origin.
    pub(super) fn get(
        &mut self,
        first: &Url,
        credentials: &Credentials,
        authorization: Option<&str>,
    ) -> Result<Answer, Failure> {
        let mut url = first.clone();
        for _ in 0..=REDIRECTS_MAX {
            let own = authorization.filter(|_| url.origin() == first.origin());
            let answer = match self.send(&url, credentials.ca.as_deref(), own) {
                // A private registry may keep its content in public storage.
                Err(Failure::Invalid(_) | Failure::Denied(_))
                    if credentials.ca.is_some() && !credentials.is_for_host(&url) =>
                {
                    self.send(&url, None, own)?
                }
                answer => answer?,
            };
            let location = answer.headers.get(header::LOCATION).and_then(|to| to.to_str().ok());
            let Some(location) = location.filter(|_| answer.status.is_redirection()) else {
                return Ok(answer);
            };
            let next = url
                .join(location)
                .ok()
                .filter(|to| to.scheme() == "https" || url.scheme() == "http");
            url =
                next.ok_or_else(|| format!("{first} redirects to an invalid or unencrypted URL"))?;
        }
        Err(format!("{first}: more than {REDIRECTS_MAX} redirects").into())
    }

    /// The body of a successful response.
    pub(super) fn body(&self, url: &Url, answer: Answer) -> Result<Vec<u8>, Failure> {
        let why = format!("{url}: the server returned {}", answer.status);
        match answer.status {
            status if status.is_success() => answer.body().map_err(|error| match error {
                HttpRequestError::Malformed(_) => Failure::Invalid(format!("{url}: {error}")),
                _ => Failure::Unavailable(format!("{url}: {error}")),
            }),
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => Err(self.denied(why, "")),
            StatusCode::TOO_MANY_REQUESTS | StatusCode::REQUEST_TIMEOUT => {
                Err(Failure::Unavailable(why))
            }
            status if status.is_server_error() => Err(Failure::Unavailable(why)),
            status => {
                let why = format!("{why}: check the repository, the name and the version");
                // A chart is often published just after the commit that uses it.
                Err(if status == StatusCode::NOT_FOUND {
                    Failure::Unavailable(why)
                } else {
                    why.into()
                })
            }
        }
    }

    fn denied(&self, why: String, more: &str) -> Failure {
        match self.may_lack_credentials {
            true => Failure::Unchecked(format!(
                "{why}; sealed credentials are used only when their commit is applied"
            )),
            false => Failure::Denied(format!("{why}: {ADVICE}{more}")),
        }
    }

    fn check(&self, url: &Url, origin: &str) -> Result<(), Failure> {
        if self.network == Network::Offline {
            return Err(Failure::Unchecked(format!("it needs a download from {origin}")));
        }
        if self.network == Network::TlsOnly && url.scheme() != "https" {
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

    fn send(
        &mut self,
        url: &Url,
        ca: Option<&[u8]>,
        authorization: Option<&str>,
    ) -> Result<Answer, Failure> {
        // The rest of a URL from a redirect may be a signature.
        let origin = url.origin().ascii_serialization();
        self.check(url, &origin)?;
        let anchors = ca.map_or(TrustAnchors::System, |pem| TrustAnchors::Pem(pem.to_vec()));
        let tls = (url.scheme() == "https").then(|| anchors.client()).transpose();
        let client = ExternalClient::new(tls.map_err(|error| format!("{origin}: {error}"))?);
        let mut request = Request::get(url.as_str())
            .header(header::USER_AGENT, concat!("mainstay/", env!("CARGO_PKG_VERSION")))
            .header(header::ACCEPT, "application/vnd.oci.image.manifest.v1+json, */*");
        if let Some(authorization) = authorization {
            request = request.header(header::AUTHORIZATION, authorization);
        }
        let request = request.body(Bytes::new()).map_err(|error| format!("{origin}: {error}"))?;
        let limits = RequestLimits {
            connect: CONNECT_TIME_MAX,
            answer: REQUEST_TIME_MAX,
            bytes: DOWNLOAD_BYTES_MAX,
        };
        let start = Instant::now();
        let answer = on_new_thread(async || client.ask(request, limits).await)?;
        self.spent += start.elapsed();
        answer.map_err(|error| {
            let why = format!("{origin}: {error}");
            match error {
                HttpRequestError::Malformed(_) => Failure::Invalid(why),
                // The name of the error in rustls.
                _ if why.contains("UnknownIssuer") => self.denied(why, ", or url and ca.crt"),
                _ => Failure::Unavailable(self.unreachable.entry(origin).or_insert(why).clone()),
            }
        })
    }
}
