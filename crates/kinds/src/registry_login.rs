//! The logins with which a host may pull images and charts
//! (kubernetes.io/docs/concepts/containers/images, "Using a private registry").

use std::{cmp::Reverse, fmt};

use base64::{Engine, prelude::BASE64_STANDARD};
use k8s_openapi::{ByteString, api::core::v1::Secret};
use serde_json::Value;

/// The registry of images without a registry in their name.
const DEFAULT: &str = "index.docker.io";

/// Other common names of the default registry.
const DEFAULT_ALIASES: [&str; 2] = ["docker.io", "registry-1.docker.io"];

/// The user of a login whose password is an identity token, as credential helpers name it.
pub const TOKEN_USER: &str = "<token>";

/// The longest host name with a port.
const HOST_BYTES_MAX: usize = 253 + ":65535".len();

/// A user name and password for a registry.
#[derive(Clone, PartialEq, Eq)]
pub struct Login {
    /// The images for which the login is valid: `registry.example.com:5000/team`. A part of the
    /// host name may be a pattern (`*.example.com`).
    pub registry: String,
    /// The user name.
    pub user: String,
    /// The password.
    pub password: String,
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Login").field("registry", &self.registry).finish_non_exhaustive()
    }
}

/// The logins in a Secret of type `kubernetes.io/dockerconfigjson` or of the older type
/// `kubernetes.io/dockercfg`; empty for other Secrets.
pub fn logins(secret: &Secret) -> Vec<Login> {
    let entry = |name: &str| {
        let bytes: &ByteString = secret.data.as_ref()?.get(name)?;
        serde_json::from_slice::<Value>(&bytes.0).ok()
    };
    let auths = match entry(".dockerconfigjson") {
        Some(config) => config["auths"].clone(),
        None => entry(".dockercfg").unwrap_or_default(),
    };
    of_auths(&auths)
}

fn of_auths(auths: &Value) -> Vec<Login> {
    let auths = auths.as_object().into_iter().flatten();
    auths.filter_map(|(registry, auth)| login(registry, auth)).collect()
}

/// A `config.json` of Docker's client, which `docker login` writes.
pub struct ClientConfig(Value);

/// A call of a credential helper (github.com/docker/docker-credential-helpers).
#[derive(Debug, PartialEq, Eq)]
pub struct HelperCall {
    /// The program, which gets the argument `get`.
    pub program: String,
    /// The registry as `docker login` names it: the input of the program.
    pub server: String,
}

impl ClientConfig {
    /// Reads the file's content.
    pub fn parse(bytes: &[u8]) -> Result<Self, serde_json::Error> {
        serde_json::from_slice(bytes).map(Self)
    }

    /// The logins in the file itself that are valid for an image.
    pub fn logins(&self, image: &str) -> Vec<Login> {
        for_image(&of_auths(&self.0["auths"]), image)
    }

    /// The helper for an image: that of its registry (`credHelpers`), or else the general one
    /// (`credsStore`).
    pub fn helper(&self, image: &str) -> Option<HelperCall> {
        let host = host_of(image);
        let mut helpers = self.0["credHelpers"].as_object().into_iter().flatten();
        let own = helpers.find(|(registry, _)| bare(registry) == host).map(|(_, name)| name);
        let name = own.unwrap_or(&self.0["credsStore"]).as_str().filter(|name| !name.is_empty())?;
        let server = if host == DEFAULT { format!("https://{DEFAULT}/v1/") } else { host.into() };
        Some(HelperCall { program: format!("docker-credential-{name}"), server })
    }
}

impl HelperCall {
    /// The login in the output of the helper.
    pub fn login(&self, output: &str) -> Option<Login> {
        let answer: Value = serde_json::from_str(output).ok()?;
        let password = answer["Secret"].as_str().filter(|secret| !secret.is_empty())?.to_owned();
        let user = answer["Username"].as_str()?.to_owned();
        Some(Login { registry: bare(&self.server), user, password })
    }
}

/// The registry of an image.
pub fn host_of(image: &str) -> &str {
    split(image).0
}

fn login(registry: &str, auth: &Value) -> Option<Login> {
    let text = |field: &str| auth[field].as_str().filter(|text| !text.is_empty());
    if let Some(token) = text("identitytoken") {
        let (user, password) = (TOKEN_USER.to_owned(), token.to_owned());
        return Some(Login { registry: bare(registry), user, password });
    }
    let (user, password) = match text("auth") {
        Some(both) => {
            let both = String::from_utf8(BASE64_STANDARD.decode(both.trim()).ok()?).ok()?;
            let (user, password) = both.split_once(':')?;
            (user.to_owned(), password.trim_end_matches('\0').to_owned())
        }
        None => (text("username")?.to_owned(), text("password")?.to_owned()),
    };
    Some(Login { registry: bare(registry), user, password })
}

/// The name of the registry without `https://`, `/v1/` and similar parts of a copied URL.
fn bare(registry: &str) -> String {
    let registry = registry.trim_start_matches("https://").trim_start_matches("http://");
    let registry = registry.trim_end_matches('/');
    let registry =
        registry.strip_suffix("/v1").or_else(|| registry.strip_suffix("/v2")).unwrap_or(registry);
    let (host, path) = registry.split_once('/').unwrap_or((registry, ""));
    let host = if DEFAULT_ALIASES.contains(&host) { DEFAULT } else { host };
    if path.is_empty() { host.to_owned() } else { format!("{host}/{path}") }
}

/// The logins that are valid for an image, the most specific first.
pub fn for_image(logins: &[Login], image: &str) -> Vec<Login> {
    let (host, path) = split(image);
    if host.len() > HOST_BYTES_MAX {
        return vec![];
    }
    let mut fitting: Vec<Login> =
        logins.iter().filter(|login| fits(&login.registry, host, path)).cloned().collect();
    fitting.sort_by_key(|login| Reverse(login.registry.len()));
    fitting
}

/// The registry of an image, and its path there.
fn split(image: &str) -> (&str, &str) {
    let is_host = |part: &str| part.contains(['.', ':']) || part == "localhost";
    match image.split_once('/') {
        Some((host, path)) if is_host(host) => {
            let host = if DEFAULT_ALIASES.contains(&host) { DEFAULT } else { host };
            (host, path)
        }
        _ => (DEFAULT, image),
    }
}

fn fits(registry: &str, host: &str, path: &str) -> bool {
    let (wanted, prefix) = registry.split_once('/').unwrap_or((registry, ""));
    let port = |host: &str| host.split_once(':').map(|(_, port)| port.to_owned());
    let labels = |host: &str| {
        let name = host.split(':').next().unwrap_or_default();
        name.split('.').map(str::to_owned).collect::<Vec<_>>()
    };
    let (wanted_labels, found) = (labels(wanted), labels(host));
    let same = |(pattern, label): (&String, &String)| matches(pattern, label);
    port(wanted) == port(host)
        && wanted_labels.len() == found.len()
        && wanted_labels.iter().zip(&found).all(same)
        && path.starts_with(prefix)
}

/// Whether a part of a host name matches a pattern, in which `*` stands for any text.
fn matches(pattern: &str, label: &str) -> bool {
    let Some((first, others)) = pattern.split_once('*') else { return pattern == label };
    let (middle, last) = others.rsplit_once('*').unwrap_or(("", others));
    let inner = label.strip_prefix(first).and_then(|rest| rest.strip_suffix(last));
    let Some(mut rest) = inner else { return false };
    for part in middle.split('*') {
        let Some((_, after)) = rest.split_once(part) else { return false };
        rest = after;
    }
    true
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn secret(name: &str, value: &Value) -> Secret {
        let data = [(name.to_owned(), ByteString(value.to_string().into_bytes()))];
        Secret { data: Some(data.into()), ..Secret::default() }
    }

    #[test]
    fn logins_are_parsed_from_image_pull_secrets() {
        let lines = |secret: &Secret| -> Vec<String> {
            let line = |l: &Login| format!("{} {} {}", l.registry, l.user, l.password);
            logins(secret).iter().map(line).collect()
        };
        let both = BASE64_STANDARD.encode("ada:pw:with:colons");
        let auths = json!({
            "https://index.docker.io/v1/": {"auth": both},
            "reg.example.com:5000/team": {"username": "bob", "password": "x"},
            "nothing.example.com": {},
        });
        let expected = ["index.docker.io ada pw:with:colons", "reg.example.com:5000/team bob x"];
        let config = json!({"auths": auths, "credHelpers": {}});
        assert_eq!(lines(&secret(".dockerconfigjson", &config)), expected);
        assert_eq!(lines(&secret(".dockercfg", &auths)), expected);
        for odd in [json!({"auths": 7}), json!("x"), json!({"auths": {"a": {"auth": "!"}}})] {
            assert!(lines(&secret(".dockerconfigjson", &odd)).is_empty());
        }
        assert!(!format!("{:?}", logins(&secret(".dockercfg", &auths))).contains("pw"));
    }

    #[test]
    fn most_specific_registry_match_comes_first() {
        let registries = [
            "index.docker.io",
            "reg.example.com",
            "reg.example.com/team",
            "*.example.com",
            "reg.example.com:5000",
            "r*.example.*",
        ];
        let logins: Vec<Login> = registries
            .iter()
            .map(|registry| Login {
                registry: (*registry).to_owned(),
                user: String::new(),
                password: String::new(),
            })
            .collect();
        for (image, expected) in [
            ("web:1", &["index.docker.io"][..]),
            ("docker.io/team/web", &["index.docker.io"]),
            (
                "reg.example.com/team/web:1",
                &["reg.example.com/team", "reg.example.com", "*.example.com", "r*.example.*"],
            ),
            ("reg.example.com:5000/web", &["reg.example.com:5000"]),
            ("a.reg.example.com/web", &[]),
            ("localhost:5000/web", &[]),
        ] {
            let found: Vec<String> =
                for_image(&logins, image).into_iter().map(|login| login.registry).collect();
            assert_eq!(found, expected, "{image}");
        }
    }

    #[test]
    fn pattern_with_many_wildcards_matches_without_blowup() {
        let label = "a".repeat(60);
        assert!(matches(&"*".repeat(500_000), &label));
        assert!(matches(&"*a".repeat(30), &label));
        assert!(!matches(&format!("{}b*", "*a".repeat(30)), &label));
        assert!(matches("a*b*c", "abc") && !matches("ab*bc", "abc"));
    }

    #[test]
    fn docker_config_yields_logins_and_credential_helpers() {
        let config = json!({"credsStore": "pass", "credHelpers": {"ecr.example.com": "ecr-login"},
            "auths": {"acr.example.com": {"auth": "eDo=", "identitytoken": "t"}}});
        let config = ClientConfig::parse(config.to_string().as_bytes()).unwrap();
        let call = |image| config.helper(image).map(|c| format!("{} {}", c.program, c.server));
        assert_eq!(
            call("ecr.example.com/a").unwrap(),
            "docker-credential-ecr-login ecr.example.com"
        );
        assert_eq!(call("web:1").unwrap(), "docker-credential-pass https://index.docker.io/v1/");
        assert_eq!(config.logins("acr.example.com/a")[0].user, TOKEN_USER);
        assert_eq!(config.logins("web:1"), []);
        assert_eq!(ClientConfig::parse(b"{}").unwrap().helper("web:1"), None);
    }
}
