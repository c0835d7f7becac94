//! Downloads the JSON schemas that a chart refers to. Helm would do so while it renders, without a
//! pin and with the network.

use std::time::{Duration, Instant};

use hyper::{Request, StatusCode, body::Bytes, header};
use pki::{Answer, ExternalClient, HttpRequestError, RequestLimits, TrustAnchors};
use url::Url;

use super::{
    Client, Credentials,
    client::{CONNECT_TIME_MAX, DOWNLOAD_BYTES_MAX},
};
use crate::{failure::Failure, support::on_new_thread};

/// Time for one request.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(60);

/// Maximum number of redirects; hosts of releases and registries use one or two.
const REDIRECTS_MAX: usize = 5;

impl Client<'_> {
    /// Downloads a schema. A password is sent only to its own origin.
    pub(super) fn schema(&mut self, url: &Url) -> Result<Vec<u8>, Failure> {
        let credentials = Credentials::select(&self.credentials, url);
        let basic = credentials
            .login
            .as_ref()
            .map(|login| format!("Basic {}", super::credentials::encoded(login)));
        let answer = self.get(url, &credentials, basic.as_deref())?;
        self.body(url, answer)
    }

    /// Sends a request and follows its redirects. `authorization` stays within the origin.
    fn get(
        &mut self,
        first: &Url,
        credentials: &Credentials,
        authorization: Option<&str>,
    ) -> Result<Answer, Failure> {
        let mut url = first.clone();
        for _ in 0..=REDIRECTS_MAX {
            let own = authorization.filter(|_| url.origin() == first.origin());
            let answer = match self.send(&url, credentials.ca.as_deref(), own) {
                // A private repository may keep its content in public storage.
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
    fn body(&self, url: &Url, answer: Answer) -> Result<Vec<u8>, Failure> {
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
                let why = format!("{why}: check the reference in values.schema.json");
                // A schema may be published just after the commit that uses it.
                Err(if status == StatusCode::NOT_FOUND {
                    Failure::Unavailable(why)
                } else {
                    why.into()
                })
            }
        }
    }

    fn send(
        &mut self,
        url: &Url,
        ca: Option<&[u8]>,
        authorization: Option<&str>,
    ) -> Result<Answer, Failure> {
        // The rest of a URL from a redirect may be a signature.
        let origin = url.origin().ascii_serialization();
        self.check(&origin, url.scheme() == "https")?;
        let anchors = ca.map_or(TrustAnchors::System, |pem| TrustAnchors::Pem(pem.to_vec()));
        let tls = (url.scheme() == "https").then(|| anchors.client()).transpose();
        let client = ExternalClient::new(tls.map_err(|error| format!("{origin}: {error}"))?);
        let mut request = Request::get(url.as_str())
            .header(header::USER_AGENT, concat!("mainstay/", env!("CARGO_PKG_VERSION")));
        if let Some(authorization) = authorization {
            request = request.header(header::AUTHORIZATION, authorization);
        }
        let request = request.body(Bytes::new()).map_err(|error| format!("{origin}: {error}"))?;
        let limits = RequestLimits {
            connect: CONNECT_TIME_MAX,
            answer: REQUEST_TIME_MAX,
            bytes: DOWNLOAD_BYTES_MAX.try_into().unwrap_or(usize::MAX),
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
                _ => self.unreachable(&origin, why),
            }
        })
    }
}
