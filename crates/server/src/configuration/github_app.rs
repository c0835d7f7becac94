//! Logs in to a repository as a GitHub App: exchanges the App's key for installation tokens, which
//! last an hour.

use std::{
    io,
    path::PathBuf,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use anyhow::{Context, bail};
use axum::body::Bytes;
use config::{GithubAppConfig, SourceConfig};
use git::{Auth, PasswordSource};
use hyper::{Request, Uri, header};
use model::Timestamp;
use pki::{ExternalClient, RequestLimits, RsaTokenKey, TrustAnchors};
use serde_json::{Value, json};

use crate::{Error, clock};

/// Seconds for which a token is reused. The rest of its hour is left for transfers in progress.
const REUSE_SECONDS: i64 = 45 * 60;

/// Seconds by which the App's own token is valid before and after now. GitHub allows ten minutes,
/// and its clock may differ.
const VALID_BEFORE_SECONDS: i64 = 60;
const VALID_AFTER_SECONDS: i64 = 300;

/// The limits of a request for a token; the response may list repositories.
const LIMITS: RequestLimits = RequestLimits {
    connect: Duration::from_secs(10),
    answer: Duration::from_secs(20),
    bytes: 1 << 20,
};

/// The credentials of a source with `githubApp`. GitHub is not contacted yet.
pub(super) fn auth(source: &SourceConfig, app: &GithubAppConfig) -> Result<Auth, Error> {
    let wrong = |why: &str| Error::Config(format!("source.githubApp: {why}"));
    if source.password_file.is_some() || source.ssh_key_file.is_some() {
        return Err(wrong("cannot be combined with passwordFile or sshKeyFile; remove them"));
    }
    let api = api_url(&source.url).ok_or_else(|| wrong("source.url must start with https://"))?;
    let installation = Installation {
        app_id: app.app_id,
        token_url: format!("{api}/app/installations/{}/access_tokens", app.installation_id),
        key_file: app.private_key_file.clone(),
        anchors: TrustAnchors::file_or_system(source.ca_file.as_deref()),
        token: Mutex::default(),
    };
    installation.key()?;
    Ok(Auth::Rotating { user: "x-access-token".to_owned(), password: Arc::new(installation) })
}

/// The REST API of the GitHub instance that has a repository.
fn api_url(repository: &str) -> Option<String> {
    let url = repository.parse::<Uri>().ok().filter(|url| url.scheme_str() == Some("https"))?;
    let host = url.host()?.to_ascii_lowercase();
    if host == "github.com" || host.ends_with(".ghe.com") {
        return Some(format!("https://api.{host}"));
    }
    let port = url.port_u16().map(|port| format!(":{port}")).unwrap_or_default();
    Some(format!("https://{host}{port}/api/v3"))
}

struct Installation {
    app_id: u64,
    token_url: String,
    key_file: PathBuf,
    anchors: TrustAnchors,
    /// The last token, and the time at which it was requested.
    token: Mutex<Option<(String, Timestamp)>>,
}

impl Installation {
    fn key(&self) -> Result<RsaTokenKey, Error> {
        const FIELD: &str = "source.githubApp.privateKeyFile";
        let pem = super::files::read(FIELD, &self.key_file)?;
        RsaTokenKey::from_pem(pem.as_bytes()).map_err(|e| Error::Config(format!("{FIELD}: {e}")))
    }

    fn token_at(&self, now: Timestamp) -> anyhow::Result<String> {
        let mut last = self.token.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((token, since)) = &*last
            && (*since..since.plus_seconds(REUSE_SECONDS)).contains(&now)
        {
            return Ok(token.clone());
        }
        // The caller is a thread that may block, inside or outside a runtime.
        let token = std::thread::scope(|scope| {
            let requesting = scope.spawn(|| {
                let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
                runtime.block_on(self.request_token(now))
            });
            requesting.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })?;
        *last = Some((token.clone(), now));
        Ok(token)
    }

    async fn request_token(&self, now: Timestamp) -> anyhow::Result<String> {
        let seconds = now.0 / 1000;
        let (from, until) = (seconds - VALID_BEFORE_SECONDS, seconds + VALID_AFTER_SECONDS);
        let claims = json!({ "iss": self.app_id.to_string(), "iat": from, "exp": until });
        let request = Request::post(&self.token_url)
            .header(header::AUTHORIZATION, format!("Bearer {}", self.key()?.sign(&claims)?))
            .header(header::ACCEPT, "application/vnd.github+json")
            .header(header::USER_AGENT, concat!("mainstay/", env!("CARGO_PKG_VERSION")))
            .header(header::CONTENT_TYPE, "application/json")
            .body(Bytes::from_static(b"{}"))?;
        let answer = ExternalClient::new(Some(self.anchors.client()?)).ask(request, LIMITS).await?;
        let status = answer.status;
        let body: Value = serde_json::from_slice(&answer.body()?).unwrap_or_default();
        if !status.is_success() {
            let message: String =
                body["message"].as_str().unwrap_or_default().chars().take(200).collect();
            bail!("GitHub returned {status} {message:?}; check appId, installationId and the key");
        }
        Ok(body["token"].as_str().context("the response contains no token")?.to_owned())
    }
}

impl PasswordSource for Installation {
    fn current(&self) -> io::Result<String> {
        let failure =
            |error| io::Error::other(format!("source.githubApp: {}: {error}", self.token_url));
        self.token_at(clock::now()).map_err(failure)
    }

    /// The token may have been revoked, and only a new one has permissions that were added.
    fn refused(&self) {
        *self.token.lock().unwrap_or_else(PoisonError::into_inner) = None;
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, path::Path, process::Command};

    use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD as BASE64};

    use super::*;
    use crate::mock_host::{MockHost, response};

    #[test]
    fn api_url_is_derived_from_the_repository_host() {
        for (repository, api) in [
            ("https://github.com/a/b.git", Some("https://api.github.com")),
            ("https://acme.ghe.com/a/b", Some("https://api.acme.ghe.com")),
            ("https://me@git.test:8443/a/b", Some("https://git.test:8443/api/v3")),
            ("http://git.test/a/b", None),
            ("ssh://git@github.com/a/b", None),
        ] {
            assert_eq!(api_url(repository).as_deref(), api);
        }
    }

    fn openssl(dir: &Path, arguments: &str) {
        let output = Command::new("openssl").args(arguments.split(' ')).current_dir(dir).output();
        let output = output.unwrap();
        assert!(output.status.success(), "{output:?}");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_token_is_requested_with_the_key_and_replaced_before_it_expires() {
        let host = MockHost::https(|request| {
            if request.starts_with("POST /tokens ") {
                response("201 Created", "", r#"{"token":"ghs_1"}"#)
            } else {
                response("404 Not Found", "", r#"{"message":"Not Found"}"#)
            }
        })
        .await;
        let dir = tempfile::tempdir().unwrap();
        openssl(dir.path(), "genrsa -traditional -out key 2048");
        let installation = |path: &str| Installation {
            app_id: 7,
            token_url: format!("{}/{path}", host.url),
            key_file: dir.path().join("key"),
            anchors: host.anchors.clone(),
            token: Mutex::default(),
        };
        let app = installation("tokens");
        for (minutes, requests) in [(10, 1), (54, 1), (55, 2)] {
            assert_eq!(app.token_at(Timestamp(minutes * 60_000)).unwrap(), "ghs_1");
            assert_eq!(host.requests().len(), requests);
        }
        app.refused();
        app.token_at(Timestamp(56 * 60_000)).unwrap();
        assert_eq!(host.requests().len(), 3, "a refused token is not reused");

        let request = host.requests().remove(0);
        let jwt = request.lines().find_map(|line| line.strip_prefix("authorization: Bearer "));
        let (content, signature) = jwt.unwrap().rsplit_once('.').unwrap();
        let claims = BASE64.decode(content.split_once('.').unwrap().1).unwrap();
        let claims: Value = serde_json::from_slice(&claims).unwrap();
        assert_eq!(claims, json!({ "iss": "7", "iat": 540, "exp": 900 }));
        fs::write(dir.path().join("content"), content).unwrap();
        fs::write(dir.path().join("signature"), BASE64.decode(signature).unwrap()).unwrap();
        openssl(dir.path(), "dgst -sha256 -prverify key -signature signature content");

        let error = installation("other").current().unwrap_err().to_string();
        assert!(error.contains("404") && error.contains("installationId"), "{error}");
    }
}
