//! Authenticates users by ID tokens from identity providers (OpenID Connect): fetches the
//! providers' keys and verifies signatures. [`config::JwtRules`] maps a token to a user.

mod web_login;

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use apiserver::User;
use config::{AuthenticationConfig, DistributedClaim, JwtAuthenticator, JwtRules, JwtUser};
use gitops::http::{REDIRECTS_MAX, ask, redirect_target};
use hyper::{Request, StatusCode, Uri, body::Bytes, header};
use pki::{
    ALGORITHMS, ExternalClient, IssuerKeys, RequestLimits, SignatureError, SignedToken,
    TrustAnchors,
};
use report::Sample;
use rustls::ClientConfig;
use serde::Deserialize;
use serde_json::Value;

use self::web_login::{Endpoints, WebClient};
use super::{Error, clock};

/// Time after which a provider's keys are refetched, so that a removed key stops being accepted.
const FRESH: Duration = Duration::from_secs(3600);

/// Minimum time between two fetches from one provider: anyone can send a token with an unknown key.
const FETCH_EVERY: Duration = Duration::from_secs(10);

/// Timeout for a fetch, while a user waits.
const FETCH_MAX: Duration = Duration::from_secs(10);

/// Maximum size of a provider document in bytes. Large ones, with certificates, take a few dozen
/// KiB.
const DOCUMENT_BYTES_MAX: usize = 512 << 10;

/// How long the groups fetched for a token are cached, as in Kubernetes.
const GROUPS_FRESH: Duration = Duration::from_secs(10);

/// Minimum time between two log lines about rejected tokens: anyone can send them.
const LOG_INTERVAL: Duration = Duration::from_secs(1);

/// The identity providers of the configuration.
#[derive(Default)]
pub(super) struct Issuers {
    all: Vec<Issuer>,
    /// The time of the last log line about a rejected token.
    last_line: Mutex<Option<Instant>>,
}

struct Issuer {
    url: String,
    rules: JwtRules,
    algorithms: Vec<String>,
    source: KeySource,
    web_client: Option<WebClient>,
    /// The distributed groups by the token's claims, with the time of their fetch.
    groups: Mutex<BTreeMap<String, (Value, Instant)>>,
    logins: AtomicU64,
    refusals: AtomicU64,
}

impl Issuers {
    /// Reads the configuration, without contacting any provider.
    pub(super) fn new(config: &AuthenticationConfig) -> Result<Self, Error> {
        let mut all: Vec<Issuer> = Vec::new();
        for (at, one) in config.jwt.iter().enumerate() {
            let wrong = |what: String| Error::Config(format!("authentication.jwt[{at}].{what}"));
            if all.iter().any(|other| other.url == one.issuer.url) {
                return Err(wrong(
                    "issuer.url: duplicate issuer; merge their rules into one entry".into(),
                ));
            }
            all.push(Issuer::new(one).map_err(wrong)?);
        }
        Ok(Self { all, ..Self::default() })
    }

    /// The user that a token identifies; `None` if it is invalid.
    pub(super) async fn log_in(&self, token: &str) -> Option<User> {
        // Anything that is not a JSON Web Token is not a login attempt here.
        let token = SignedToken::parse(token).ok().filter(|_| !self.all.is_empty())?;
        let issuer = self.all.iter().find(|issuer| issuer.url == token.issuer());
        let found = match issuer {
            Some(issuer) => issuer.log_in(&token).await,
            None => Err("the issuer is not listed in authentication.jwt".to_owned()),
        };
        match found {
            Ok(user) => Some(user),
            Err(why) => {
                self.log_failure(token.issuer(), &why);
                None
            }
        }
    }

    fn log_failure(&self, issuer: &str, why: &str) {
        let mut last = self.last_line.lock().unwrap_or_else(PoisonError::into_inner);
        if last.is_none_or(|last| last.elapsed() >= LOG_INTERVAL) {
            *last = Some(Instant::now());
            tracing::warn!(event = "login refused", ?issuer, why);
        }
    }

    /// The numbers of accepted and rejected logins per provider.
    pub(super) fn samples(&self) -> impl Iterator<Item = Sample> {
        self.all.iter().flat_map(|issuer| {
            let counts = [("done", &issuer.logins), ("refused", &issuer.refusals)];
            counts.map(|(result, count)| {
                let count = count.load(Ordering::Relaxed) as f64;
                Sample::new("mainstay_api_logins_total", &[&issuer.url, result], count)
            })
        })
    }
}

impl Issuer {
    fn new(config: &JwtAuthenticator) -> Result<Self, String> {
        let rules = JwtRules::read(config)?;
        let issuer = &config.issuer;
        let algorithms = match config.signing_algorithms.is_empty() {
            true => ALGORITHMS.map(str::to_owned).into(),
            false => config.signing_algorithms.clone(),
        };
        if let Some(other) = algorithms.iter().find(|one| !ALGORITHMS.contains(&one.as_str())) {
            let all = ALGORITHMS.join(", ");
            return Err(format!("signingAlgorithms: {other:?} is not one of {all}"));
        }
        let tls = match &issuer.certificate_authority {
            Some(pem) => TrustAnchors::Pem(pem.as_bytes().to_vec())
                .client()
                .map_err(|why| format!("issuer.certificateAuthority: {why}"))?,
            None => TrustAnchors::file_or_system(issuer.certificate_authority_file.as_deref())
                .client()
                .map_err(|why| format!("issuer.certificateAuthorityFile: {why}"))?,
        };
        let source = KeySource::new(&issuer.url, issuer.discovery_url.clone(), tls);
        let (groups, logins, refusals) = Default::default();
        let web_client = config
            .web_login
            .as_ref()
            .map(|login| WebClient::new(login, &issuer.audiences))
            .transpose()?;
        Ok(Self {
            url: issuer.url.clone(),
            rules,
            algorithms,
            source,
            web_client,
            groups,
            logins,
            refusals,
        })
    }

    async fn log_in(&self, token: &SignedToken<'_>) -> Result<User, String> {
        let user = self.user(token).await;
        let count = if user.is_ok() { &self.logins } else { &self.refusals };
        count.fetch_add(1, Ordering::Relaxed);
        user
    }

    async fn user(&self, token: &SignedToken<'_>) -> Result<User, String> {
        let signed = self.source.verify(token, &self.algorithms).await?;
        let mut completed = None;
        if let Some(claim) = self.rules.distributed_groups(signed, clock::now())? {
            // In a box, so that the future of every other request is smaller.
            let groups = Box::pin(self.groups(signed, &claim)).await;
            let groups = groups.map_err(|why| format!("claim {:?}: {why}", claim.name))?;
            completed.insert(signed.clone())[claim.name] = groups;
        }
        let claims = completed.as_ref().unwrap_or(signed);
        let JwtUser { name, uid, groups, extra } = self.rules.user(claims, clock::now())?;
        Ok(User { name, uid, groups, extra })
    }

    /// The groups to which the claims of a token refer.
    async fn groups(&self, claims: &Value, claim: &DistributedClaim<'_>) -> Result<Value, String> {
        let recent = || self.groups.lock().unwrap_or_else(PoisonError::into_inner);
        let key = claims.to_string();
        recent().retain(|_, (_, at)| at.elapsed() < GROUPS_FRESH);
        if let Some((groups, _)) = recent().get(&key) {
            return Ok(groups.clone());
        }
        let text = self.source.read_claim(claim).await?;
        let token = SignedToken::parse(text.trim()).map_err(|error| error.to_string())?;
        // The provider signed the URL, so it vouches for the issuer that responds there.
        let other = KeySource::new(token.issuer(), None, self.source.tls.clone());
        let source = if token.issuer() == self.url { &self.source } else { &other };
        let answer = source.verify(&token, &self.algorithms).await?;
        self.rules.is_valid(answer, clock::now())?;
        let groups = answer
            .get(claim.name)
            .ok_or("missing from the token returned by the claim endpoint")?;
        recent().insert(key, (groups.clone(), Instant::now()));
        Ok(groups.clone())
    }
}

/// The keys of one provider, which are fetched when they are needed.
struct KeySource {
    issuer: String,
    /// The address of the configuration document.
    document: String,
    tls: Arc<ClientConfig>,
    /// The keys, and the time at which they were fetched.
    known: Mutex<Option<(Arc<IssuerKeys>, Instant)>>,
    /// The endpoints in the configuration document, as of the last fetch.
    endpoints: Mutex<Endpoints>,
    /// The last fetch, and why it failed. The lock holder fetches.
    last: tokio::sync::Mutex<Option<(Instant, String)>>,
}

type LastFetch<'a> = tokio::sync::MutexGuard<'a, Option<(Instant, String)>>;

impl KeySource {
    fn new(issuer: &str, document: Option<String>, tls: Arc<ClientConfig>) -> Self {
        let usual = || format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'));
        let (known, endpoints, last) = Default::default();
        Self {
            issuer: issuer.to_owned(),
            document: document.unwrap_or_else(usual),
            tls,
            known,
            endpoints,
            last,
        }
    }

    /// The claims of a token, if one of the provider's keys has signed them.
    async fn verify<'a>(
        &self,
        token: &'a SignedToken<'_>,
        algorithms: &[String],
    ) -> Result<&'a Value, String> {
        let keys = self.keys().await?;
        let verified = match token.verify(&keys, algorithms) {
            Err(SignatureError::UnknownKey(_)) => {
                let keys = self.other(Some(&keys)).await?;
                token.verify(&keys, algorithms)
            }
            verified => verified,
        };
        verified.map_err(|error| error.to_string())
    }

    /// Reads the token at the endpoint of a claim. The request and the address may hold secrets, so
    /// no redirect is followed, and an error does not name the address.
    async fn read_claim(&self, claim: &DistributedClaim<'_>) -> Result<String, String> {
        if !claim.endpoint.starts_with("https://") {
            return Err("the claim endpoint must use https://".to_owned());
        }
        let mut request = Request::get(claim.endpoint);
        if let Some(token) = claim.access_token {
            request = request.header(header::AUTHORIZATION, format!("Bearer {token}"));
        }
        let failed = |error: &dyn std::fmt::Display| format!("claim endpoint: {error}");
        let request = request.body(Bytes::new()).map_err(|e| failed(&e))?;
        let limits =
            RequestLimits { connect: FETCH_MAX, answer: FETCH_MAX, bytes: DOCUMENT_BYTES_MAX };
        let answer = ExternalClient::new(Some(self.tls.clone())).ask(request, limits).await;
        let answer = answer.map_err(|e| failed(&e))?;
        if answer.status != StatusCode::OK {
            return Err(format!("the claim endpoint returned {}", answer.status));
        }
        String::from_utf8(answer.body().map_err(|e| failed(&e))?).map_err(|e| failed(&e))
    }

    fn known(&self) -> Option<(Arc<IssuerKeys>, Instant)> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The keys, including stale ones while the provider is unreachable. A caller only waits for
    /// another's fetch if no keys are cached.
    async fn keys(&self) -> Result<Arc<IssuerKeys>, String> {
        match self.known() {
            Some((keys, at)) if at.elapsed() < FRESH => Ok(keys),
            Some((keys, _)) => match self.last.try_lock() {
                Ok(last) => Ok(self.fetch(last).await.unwrap_or(keys)),
                Err(_) => Ok(keys),
            },
            None => self.other(None).await,
        }
    }

    /// Newer keys than these, which are missing the one that a token specifies.
    async fn other(&self, than: Option<&Arc<IssuerKeys>>) -> Result<Arc<IssuerKeys>, String> {
        let last = self.last.lock().await;
        match self.known() {
            Some((keys, _)) if than.is_none_or(|than| !Arc::ptr_eq(than, &keys)) => Ok(keys),
            _ => self.fetch(last).await,
        }
    }

    async fn fetch(&self, mut last: LastFetch<'_>) -> Result<Arc<IssuerKeys>, String> {
        if let Some((at, why)) = last.as_ref().filter(|(at, _)| at.elapsed() < FETCH_EVERY) {
            return Err(format!("{why} ({} s ago)", at.elapsed().as_secs()));
        }
        // The caller may be canceled during the fetch, and the next one must not refetch
        // immediately.
        *last = Some((Instant::now(), format!("{} did not respond", self.issuer)));
        let fetched = self.download().await;
        let why = match &fetched {
            Ok(_) => "the token's signing key was not among the issuer's keys".to_owned(),
            Err(why) => why.clone(),
        };
        *last = Some((Instant::now(), why));
        let keys = Arc::new(fetched?);
        let known = Some((keys.clone(), Instant::now()));
        *self.known.lock().unwrap_or_else(PoisonError::into_inner) = known;
        Ok(keys)
    }

    async fn download(&self) -> Result<IssuerKeys, String> {
        #[derive(Deserialize)]
        struct Configuration {
            issuer: String,
            jwks_uri: String,
            #[serde(flatten)]
            endpoints: Endpoints,
        }
        let until = Instant::now() + FETCH_MAX;
        let document = self.read(&self.document, until).await?;
        let found: Configuration = serde_json::from_slice(&document)
            .map_err(|error| format!("{}: {error}", self.document))?;
        if found.issuer != self.issuer {
            let (document, issuer) = (&self.document, found.issuer);
            return Err(format!(
                "{document} specifies issuer {issuer:?}; set issuer.url to exactly that value"
            ));
        }
        *self.endpoints.lock().unwrap_or_else(PoisonError::into_inner) = found.endpoints;
        let keys = self.read(&found.jwks_uri, until).await?;
        IssuerKeys::read(&keys).map_err(|why| format!("{}: {why}", found.jwks_uri))
    }

    /// Reads a document. Redirects are followed as long as they lead to `https://`.
    async fn read(&self, url: &str, until: Instant) -> Result<Vec<u8>, String> {
        let mut url = url.to_owned();
        for _ in 0..=REDIRECTS_MAX {
            let place: Uri = url.parse().map_err(|error| format!("{url:?}: {error}"))?;
            if place.scheme_str() != Some("https") {
                return Err(format!("{url:?} must use https://"));
            }
            let answer = ask(&place, Some(self.tls.clone()), until, DOCUMENT_BYTES_MAX).await;
            let answer = answer.map_err(|error| format!("{url}: {error}"))?;
            let location = answer.headers.get(header::LOCATION).and_then(|to| to.to_str().ok());
            match (answer.status, location) {
                (StatusCode::OK, _) => {
                    return answer.body().map_err(|error| format!("{url}: {error}"));
                }
                (status, Some(to)) if status.is_redirection() => url = redirect_target(&place, to),
                (status, _) => return Err(format!("{url} returned {status}")),
            }
        }
        Err(format!("{url}: more than {REDIRECTS_MAX} redirects"))
    }
}

#[cfg(test)]
mod tests {
    use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD as BASE64};
    use rcgen::{KeyPair, PKCS_ED25519, SigningKey};
    use serde_json::json;

    use super::*;
    use crate::mock_host::{MockHost, response};

    #[tokio::test]
    async fn redirects_are_followed_within_https_and_a_limit() {
        let host = MockHost::https(|request| {
            let redirect = |to: &str| response("302 Found", &format!("location: {to}\r\n"), "");
            match request.split(' ').nth(1).unwrap() {
                "/moved" => redirect("/v2/moved?from=https://a"),
                "/v2/moved?from=https://a" => redirect("keys"),
                "/v2/keys" => response("200 OK", "", "keys"),
                "/plain" => redirect("http://127.0.0.1/keys"),
                _ => redirect("/loop"),
            }
        })
        .await;
        let (issuer, document, known, endpoints, last) = Default::default();
        let source = KeySource {
            issuer,
            document,
            tls: host.anchors.client().unwrap(),
            known,
            endpoints,
            last,
        };
        let until = Instant::now() + Duration::from_secs(60);
        let read = async |path: &str| source.read(&format!("{}{path}", host.url), until).await;
        assert_eq!(read("/moved").await.unwrap(), b"keys");
        assert!(read("/plain").await.unwrap_err().ends_with("must use https://"));
        assert!(read("/loop").await.unwrap_err().ends_with("more than 5 redirects"));
    }

    const ISSUER: &str = "https://login.test";

    /// A valid token of `ann`, with further claims.
    fn token(key: &KeyPair, mut claims: Value) -> String {
        let usual = json!({ "iss": ISSUER, "aud": "mainstay", "sub": "ann", "exp": 1_u64 << 40 });
        for (name, value) in usual.as_object().unwrap() {
            claims.as_object_mut().unwrap().entry(name).or_insert(value.clone());
        }
        let parts = [json!({ "alg": "EdDSA" }), claims].map(|part| BASE64.encode(part.to_string()));
        let content = parts.join(".");
        format!("{content}.{}", BASE64.encode(key.sign(content.as_bytes()).unwrap()))
    }

    #[tokio::test]
    async fn distributed_groups_count_only_when_they_are_signed_and_valid() {
        let [key, stranger] = [(); 2].map(|()| KeyPair::generate_for(&PKCS_ED25519).unwrap());
        let answers = BTreeMap::from([
            ("/good", token(&key, json!({ "groups": ["dev"] }))),
            ("/forged", token(&stranger, json!({ "groups": ["dev"] }))),
            ("/expired", token(&key, json!({ "groups": ["dev"], "exp": 1 }))),
            ("/empty", token(&key, json!({}))),
        ]);
        let host = MockHost::https(move |request| {
            assert!(request.contains("authorization: Bearer secret\r\n"), "{request}");
            match answers.get(request.split(' ').nth(1).unwrap()) {
                Some(token) => response("200 OK", "", token),
                None => response("302 Found", "location: /good\r\n", ""),
            }
        })
        .await;
        let TrustAnchors::Pem(ca) = &host.anchors else { panic!("{:?}", host.anchors) };
        let config = json!({
            "issuer": {
                "url": ISSUER, "audiences": ["mainstay"],
                "certificateAuthority": String::from_utf8_lossy(ca),
            },
            "claimMappings": {
                "username": { "claim": "sub", "prefix": "" },
                "groups": { "claim": "groups", "prefix": "login:" },
            },
        });
        let issuer = Issuer::new(&serde_json::from_value(config).unwrap()).unwrap();
        let public = BASE64.encode(key.public_key_raw());
        let keys = json!({ "keys": [{ "kty": "OKP", "crv": "Ed25519", "x": public }] });
        let keys = IssuerKeys::read(keys.to_string().as_bytes()).unwrap();
        *issuer.source.known.lock().unwrap() = Some((Arc::new(keys), Instant::now()));
        let groups = async |path: &str| {
            let source =
                json!({ "endpoint": format!("{}{path}", host.url), "access_token": "secret" });
            let claims =
                json!({ "_claim_names": { "groups": "a" }, "_claim_sources": { "a": source } });
            let text = token(&key, claims);
            issuer.user(&SignedToken::parse(&text).unwrap()).await.map(|user| user.groups)
        };
        assert_eq!(groups("/good").await.unwrap(), ["login:dev"]);
        for (path, why) in [
            ("/forged", "signature"),
            ("/expired", "expired"),
            ("/empty", "missing from the token"),
            ("/moved", "302"),
        ] {
            let error = groups(path).await.unwrap_err();
            assert!(error.contains(why), "{path}: {error}");
        }
    }
}
