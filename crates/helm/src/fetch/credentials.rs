//! The Secrets with which a source reaches private repositories.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use k8s_openapi::api::core::v1::Secret;
use kinds::registry_login::Login;
use model::Object;
use url::Url;

/// The type of such Secrets.
const TYPE: &str = "mainstay.io/helm-repository";

pub(super) const ADVICE: &str = "commit a sealed Secret of type mainstay.io/helm-repository to this \
                                 source, with url, username and password";

/// How to reach the repositories at and below a URL.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Credentials {
    /// Ends with a slash.
    url: String,
    pub(super) login: Option<Login>,
    pub(super) ca: Option<Vec<u8>>,
    /// Whether a registry has no TLS.
    pub(super) is_plain_http: bool,
}

impl Credentials {
    /// Whether an object, which may be sealed, has credentials.
    pub fn are_in(object: &Object) -> bool {
        object.read::<Secret>().is_some_and(|secret| secret.type_.as_deref() == Some(TYPE))
    }

    /// Reads a decrypted Secret.
    pub fn of(object: &Object) -> Option<Self> {
        let data = object.read::<Secret>()?.data?;
        let text = |key: &str| Some(String::from_utf8_lossy(&data.get(key)?.0).trim().to_owned());
        let url = repository_url(&text("url")?).ok()?;
        let (registry, user) = (url.authority().to_owned(), text("username").unwrap_or_default());
        Some(Self {
            url: url.into(),
            login: text("password").map(|password| Login { registry, user, password }),
            ca: data.get("ca.crt").map(|pem| pem.0.clone()),
            is_plain_http: text("plainHTTP").as_deref() == Some("true"),
        })
    }

    /// Whether a URL is on the host that the credentials are for.
    pub(super) fn is_for_host(&self, url: &Url) -> bool {
        Url::parse(&self.url).is_ok_and(|own| own.host_str() == url.host_str())
    }

    /// The credentials with the longest URL that covers a repository; empty ones if there are none.
    pub(super) fn select(all: &[Self], repository: &Url) -> Self {
        let covering = all.iter().filter(|one| repository.as_str().starts_with(&one.url));
        covering.max_by_key(|one| one.url.len()).cloned().unwrap_or_default()
    }
}

/// The user and the password in the form of HTTP's basic authentication.
pub(super) fn encoded(login: &Login) -> String {
    STANDARD.encode(format!("{}:{}", login.user, login.password))
}

/// The URL of a repository, with a slash at the end of its path.
pub(super) fn repository_url(text: &str) -> Result<Url, String> {
    let (base, query) = text.trim().split_at(text.trim().find('?').unwrap_or(text.trim().len()));
    let url = Url::parse(&format!("{}/{query}", base.trim_end_matches('/'))).ok();
    match url.filter(|url| ["http", "https", "oci"].contains(&url.scheme()) && url.has_host()) {
        Some(url) if url.username().is_empty() && url.password().is_none() => Ok(url),
        Some(_) => Err(format!("the repository's URL contains credentials: {ADVICE}")),
        None => {
            Err(format!("repository {text:?} must be a URL that begins with https:// or oci://"))
        }
    }
}
