//! The web UI as a client of an identity provider: exchanges authorization codes and refresh tokens
//! for ID tokens.

use std::sync::PoisonError;

use apiserver::{Failure, LoginGrant, LoginProvider, LoginRequest, LoginTokens};
use base64::{Engine, engine::general_purpose::STANDARD};
use config::WebLogin;
use hyper::{Request, body::Bytes, header};
use pki::{ExternalClient, RequestLimits, SignedToken};
use serde::Deserialize;
use url::form_urlencoded;

use super::{DOCUMENT_BYTES_MAX, FETCH_MAX, Issuer, Issuers};

/// The scopes if none are configured.
const SCOPES: [&str; 3] = ["openid", "email", "profile"];

/// The registration of the web UI at a provider.
pub(super) struct WebClient {
    id: String,
    secret: Option<String>,
    scopes: Vec<String>,
}

/// The parts of a provider's configuration document that a client needs.
#[derive(Clone, Default, Deserialize)]
#[serde(default)]
pub(super) struct Endpoints {
    authorization_endpoint: Option<String>,
    token_endpoint: Option<String>,
    token_endpoint_auth_methods_supported: Option<Vec<String>>,
}

/// A response of the token endpoint (RFC 6749 §5).
#[derive(Default, Deserialize)]
#[serde(default)]
struct TokenResponse {
    id_token: Option<String>,
    refresh_token: Option<String>,
    error: Option<String>,
    error_description: Option<String>,
}

impl WebClient {
    pub(super) fn new(config: &WebLogin, audiences: &[String]) -> Result<Self, String> {
        if !audiences.contains(&config.client_id) {
            return Err(format!(
                "webLogin.clientID: add {:?} to issuer.audiences, so that its tokens are accepted",
                config.client_id
            ));
        }
        let secret = config.client_secret_file.as_ref().map(|file| {
            let text = std::fs::read_to_string(file).map(|text| text.trim().to_owned());
            text.map_err(|error| format!("webLogin.clientSecretFile: {}: {error}", file.display()))
        });
        let mut scopes = if config.scopes.is_empty() {
            SCOPES.map(str::to_owned).into()
        } else {
            config.scopes.clone()
        };
        if scopes.iter().all(|scope| scope != SCOPES[0]) {
            scopes.insert(0, SCOPES[0].to_owned());
        }
        Ok(Self { id: config.client_id.clone(), secret: secret.transpose()?, scopes })
    }

    /// The request to the token endpoint. It holds secrets, so it requires HTTPS.
    fn request(&self, endpoints: &Endpoints, grant: &LoginGrant) -> Result<Request<Bytes>, String> {
        let url = endpoints.token_endpoint.as_deref().filter(|url| url.starts_with("https://"));
        let mut request = Request::post(url.ok_or("it has no token endpoint that uses https://")?)
            .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded")
            .header(header::ACCEPT, "application/json");
        let mut form = form_urlencoded::Serializer::new(String::new());
        form.append_pair("client_id", &self.id);
        match grant {
            LoginGrant::Code { code, code_verifier, redirect_uri } => {
                form.append_pair("grant_type", "authorization_code").extend_pairs([
                    ("code", code),
                    ("code_verifier", code_verifier),
                    ("redirect_uri", redirect_uri),
                ])
            }
            LoginGrant::Refresh { refresh_token } => form
                .append_pair("grant_type", "refresh_token")
                .append_pair("refresh_token", refresh_token),
        };
        let methods = endpoints.token_endpoint_auth_methods_supported.as_ref();
        let has_basic =
            methods.is_none_or(|all| all.iter().any(|one| one == "client_secret_basic"));
        match &self.secret {
            Some(secret) if has_basic => {
                let [id, secret] = [&self.id, secret].map(|text| {
                    form_urlencoded::byte_serialize(text.as_bytes()).collect::<String>()
                });
                request = request.header(
                    header::AUTHORIZATION,
                    format!("Basic {}", STANDARD.encode(format!("{id}:{secret}"))),
                );
            }
            Some(secret) => _ = form.append_pair("client_secret", secret),
            None => {}
        }
        request.body(form.finish().into()).map_err(|error| error.to_string())
    }
}

impl Issuers {
    /// The providers with which users can sign in to the web UI.
    pub(crate) async fn login_providers(&self) -> Vec<LoginProvider> {
        let all = self
            .all
            .iter()
            .filter_map(|issuer| Some(issuer.login_provider(issuer.web_client.as_ref()?)));
        futures_util::future::join_all(all).await
    }

    /// Gets tokens from a provider, and returns them if the API would accept them.
    pub(crate) async fn exchange_login(
        &self,
        request: LoginRequest,
    ) -> Result<LoginTokens, Failure> {
        let url = &request.issuer;
        let issuer = self.all.iter().find(|issuer| issuer.url == *url);
        let Some((issuer, client)) =
            issuer.and_then(|issuer| Some((issuer, issuer.web_client.as_ref()?)))
        else {
            return Err(Failure::not_found(format!(
                "issuer {url:?} has no webLogin in authentication.jwt"
            )));
        };
        let response = issuer.request_tokens(client, &request.grant).await;
        let response = response
            .map_err(|why| Failure::unavailable(format!("cannot get a token from {url}: {why}")))?;
        let Some(id_token) = response.id_token else {
            let words: Vec<String> =
                [response.error, response.error_description].into_iter().flatten().collect();
            let why = if words.is_empty() {
                "it returned no ID token".to_owned()
            } else {
                words.join(": ")
            };
            return Err(Failure::unauthorized(format!("{url} refused the sign-in: {why}")));
        };
        let rejected = |why: String| {
            Failure::unauthorized(format!("the cluster does not accept the ID token: {why}"))
        };
        let token = SignedToken::parse(&id_token).map_err(|error| rejected(error.to_string()))?;
        issuer.log_in(&token).await.map_err(rejected)?;
        Ok(LoginTokens { id_token, refresh_token: response.refresh_token })
    }
}

impl Issuer {
    async fn endpoints(&self) -> Result<Endpoints, String> {
        self.source.keys().await?;
        Ok(self.source.endpoints.lock().unwrap_or_else(PoisonError::into_inner).clone())
    }

    async fn login_provider(&self, client: &WebClient) -> LoginProvider {
        let missing = || "its configuration has no authorization_endpoint".to_owned();
        let endpoint =
            self.endpoints().await.and_then(|all| all.authorization_endpoint.ok_or_else(missing));
        LoginProvider {
            issuer: self.url.clone(),
            client_id: client.id.clone(),
            scopes: client.scopes.clone(),
            error: endpoint.as_ref().err().cloned(),
            authorization_endpoint: endpoint.ok(),
        }
    }

    async fn request_tokens(
        &self,
        client: &WebClient,
        grant: &LoginGrant,
    ) -> Result<TokenResponse, String> {
        let request = client.request(&self.endpoints().await?, grant)?;
        let limits =
            RequestLimits { connect: FETCH_MAX, answer: FETCH_MAX, bytes: DOCUMENT_BYTES_MAX };
        let answer = ExternalClient::new(Some(self.source.tls.clone())).ask(request, limits).await;
        let answer = answer.map_err(|error| error.to_string())?;
        let status = answer.status;
        // Other statuses are temporary, and must not end the session of the user.
        let body = answer.body().ok().filter(|_| matches!(status.as_u16(), 200 | 400 | 401 | 403));
        body.and_then(|body| serde_json::from_slice(&body).ok())
            .ok_or_else(|| format!("the token endpoint returned {status}"))
    }
}
