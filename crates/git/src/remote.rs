//! The URL of a repository and its credentials; malicious URLs and names are rejected here.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use model::CommitId;
use pki::{ProxySettings, TrustAnchors};

use super::error::{Error, Result};

/// Maximum bytes that one exchange may receive, unless [`Remote::received_bytes_max`] is set. 2 GiB
/// is far larger than any manifest repository, and too small to fill a server's disk; exceeding it
/// is [`Error::Oversized`].
pub const RECEIVED_BYTES_MAX: u64 = 2 << 30;

/// Maximum URL length in bytes, so that a condition can show it.
const URL_BYTES_MAX: usize = 2048;

/// Maximum reference name length in bytes: the file system limit for one name.
const REFERENCE_BYTES_MAX: usize = 255;

/// A repository that mainstay reads from and writes to.
#[derive(Clone, Debug)]
pub struct Remote {
    /// `file://`, `http://`, `https://` or `ssh://`, or an absolute path.
    pub url: String,
    /// The reference with the desired state.
    pub reference: Reference,
    /// The credentials.
    pub auth: Auth,
    /// Maximum bytes that one exchange may receive; [`RECEIVED_BYTES_MAX`] by default.
    pub received_bytes_max: u64,
    /// The trusted CA certificates for an `https://` server; the host's by default.
    pub anchors: TrustAnchors,
    /// The HTTP proxies; those of the environment by default.
    pub proxies: Arc<ProxySettings>,
}

/// The reference with the desired state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reference {
    /// A branch by its short name (`main`).
    Branch(String),
    /// A tag by its short name (`v1.2.0`); an annotated tag means its commit.
    Tag(String),
    /// One commit, which never changes.
    Commit(CommitId),
    /// The default branch of the remote: the one that its `HEAD` points to.
    Own,
}

/// The credentials for a remote. `Debug` never shows a secret.
#[derive(Clone, Default)]
pub enum Auth {
    /// No credentials.
    #[default]
    None,
    /// HTTP basic authentication; a token is sent as the password.
    Password {
        /// The user name; hosts that check only the token accept any name.
        user: String,
        /// The password or token.
        password: String,
    },
    /// HTTP basic authentication with a password that changes, such as a token that expires.
    Rotating {
        /// The user name.
        user: String,
        /// Queried for each connection.
        password: Arc<dyn PasswordSource>,
    },
    /// An SSH key, and the hosts to which it may connect.
    Key {
        /// The private key (OpenSSH or PEM).
        private_key: PrivateKey,
        /// The passphrase of the key.
        passphrase: Option<String>,
        /// Contents of a `known_hosts` file (`ssh-keyscan HOST`). Other hosts are rejected.
        known_hosts: String,
    },
}

/// Provides the password of [`Auth::Rotating`].
pub trait PasswordSource: Send + Sync {
    /// The password that is valid now. May block. The error must not contain a secret.
    fn current(&self) -> std::io::Result<String>;

    /// Called when the remote has denied access with the password, so that it is not reused.
    fn refused(&self) {}
}

/// The source of an SSH private key. `Debug` never shows the key.
#[derive(Clone)]
pub enum PrivateKey {
    /// A file.
    File(PathBuf),
    /// The key text, which is never written to disk.
    Text(String),
}

impl std::fmt::Debug for PrivateKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            PrivateKey::File(path) => path.fmt(f),
            PrivateKey::Text(_) => f.write_str("Text"),
        }
    }
}

impl std::fmt::Debug for Auth {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Auth::None => f.write_str("None"),
            Auth::Password { user, .. } => write!(f, "Password {{ user: {user:?} }}"),
            Auth::Rotating { user, .. } => write!(f, "Rotating {{ user: {user:?} }}"),
            Auth::Key { private_key, .. } => write!(f, "Key {{ private_key: {private_key:?} }}"),
        }
    }
}

impl std::fmt::Display for Reference {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Reference::Branch(name) => write!(f, "branch {name}"),
            Reference::Tag(name) => write!(f, "tag {name}"),
            Reference::Commit(id) => write!(f, "commit {id}"),
            Reference::Own => f.write_str("the default branch"),
        }
    }
}

impl Reference {
    /// The full ref name in the remote; `None` for a commit, and when only the remote knows the
    /// name.
    pub fn full_name(&self) -> Option<String> {
        match self {
            Reference::Branch(name) => Some(format!("refs/heads/{name}")),
            Reference::Tag(name) => Some(format!("refs/tags/{name}")),
            Reference::Commit(_) | Reference::Own => None,
        }
    }
}

impl Remote {
    /// Creates and validates a remote with the default byte limit.
    pub fn new(url: impl Into<String>, reference: Reference, auth: Auth) -> Result<Self> {
        let remote = Self {
            url: url.into(),
            reference,
            auth,
            received_bytes_max: RECEIVED_BYTES_MAX,
            anchors: TrustAnchors::System,
            proxies: ProxySettings::from_environment(),
        };
        remote.check()?;
        Ok(remote)
    }

    /// Rejects malicious or unusable URLs and reference names before connecting.
    pub fn check(&self) -> Result<()> {
        RemoteLocation::parse(&self.url)?;
        match self.reference.full_name() {
            Some(name) => check_reference(&name),
            None => Ok(()),
        }
    }

    /// The directory of a local repository (`file://` or a path), for [`super::watch`]. `None` for
    /// other URLs.
    pub fn local_path(&self) -> Option<PathBuf> {
        match RemoteLocation::parse(&self.url) {
            Ok(RemoteLocation::Local(path)) => Some(path),
            _ => None,
        }
    }
}

/// The parts of a URL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum RemoteLocation {
    /// A local directory.
    Local(PathBuf),
    /// A server.
    Server { scheme: Scheme, user: Option<String>, host: String, port: u16, path: String },
}

/// The protocol of a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scheme {
    Http,
    Https,
    Ssh,
}

impl Scheme {
    /// The scheme as in a URL.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Http => "http",
            Self::Https => "https",
            Self::Ssh => "ssh",
        }
    }
}

impl RemoteLocation {
    /// Parses a URL; only the four schemes and absolute paths are allowed.
    pub(super) fn parse(url: &str) -> Result<Self> {
        let refuse = |reason: &str| {
            let url = url.chars().take(200).collect::<String>();
            Err(Error::Url { url: without_password(&url), reason: reason.into() })
        };
        if url.len() > URL_BYTES_MAX {
            return refuse("is longer than 2048 bytes");
        }
        if url.chars().any(|c| c.is_control() || c.is_whitespace()) {
            return refuse("contains whitespace or a control character; percent-encode it");
        }
        if url.starts_with('/') {
            return Ok(RemoteLocation::Local(PathBuf::from(url)));
        }
        let Some((scheme, rest)) = url.split_once("://") else {
            return refuse(
                "must be a file://, http://, https:// or ssh:// URL, or an absolute path; write git@host:path as \
                 ssh://git@host/path",
            );
        };
        let scheme = match scheme {
            "file" => return local(rest).map_or_else(&refuse, Ok),
            "http" => Scheme::Http,
            "https" => Scheme::Https,
            "ssh" => Scheme::Ssh,
            _ => return refuse("use file://, http://, https://, ssh:// or an absolute path"),
        };
        server(scheme, rest).map_or_else(refuse, Ok)
    }
}

fn local(rest: &str) -> std::result::Result<RemoteLocation, &'static str> {
    let path = rest.strip_prefix("localhost").unwrap_or(rest);
    if !path.starts_with('/') {
        return Err("a file:// URL requires an absolute path, such as file:///srv/repo.git");
    }
    let decoded = percent_decoded(path).ok_or("is not valid UTF-8 after percent-decoding")?;
    if decoded.contains('\0') {
        return Err("contains a NUL byte");
    }
    Ok(RemoteLocation::Local(PathBuf::from(decoded)))
}

fn server(scheme: Scheme, rest: &str) -> std::result::Result<RemoteLocation, &'static str> {
    let (authority, path) = rest.split_once('/').ok_or("has no path after the host")?;
    let (user, host_port) = match authority.rsplit_once('@') {
        Some((user, host)) => (Some(user), host),
        None => (None, authority),
    };
    if user.is_some_and(|user| user.contains(':')) {
        return Err(
            "contains a password; put it in the authentication settings instead, because URLs are displayed",
        );
    }
    if user.is_some_and(|user| user.is_empty() || user.starts_with('-')) {
        return Err("the user name is empty or starts with '-'");
    }
    let (host, port) = host_and_port(host_port)?;
    let plain =
        |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_' | ':' | '[' | ']');
    if host.is_empty() || host.starts_with('-') || !host.chars().all(plain) {
        return Err("the host name is empty, starts with '-' or contains invalid characters");
    }
    if path.is_empty() || path.starts_with('-') {
        return Err("the path is empty or starts with '-'");
    }
    let default = match scheme {
        Scheme::Http => 80,
        Scheme::Https => 443,
        Scheme::Ssh => 22,
    };
    let port = port.unwrap_or(default);
    let user = user.map(str::to_owned);
    Ok(RemoteLocation::Server { scheme, user, host: host.into(), port, path: format!("/{path}") })
}

fn host_and_port(text: &str) -> std::result::Result<(&str, Option<u16>), &'static str> {
    let bracket = text.rfind(']').map_or(0, |at| at + 1);
    match text[bracket..].find(':') {
        None => Ok((text, None)),
        Some(at) => {
            let (host, port) = text.split_at(bracket + at);
            let port = port[1..].parse().map_err(|_| "the port must be a number below 65536")?;
            Ok((host, Some(port)))
        }
    }
}

fn percent_decoded(text: &str) -> Option<String> {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    while let Some((&first, tail)) = rest.split_first() {
        rest = tail;
        if first == b'%' {
            let digits = tail.get(..2).and_then(|two| std::str::from_utf8(two).ok())?;
            bytes.push(u8::from_str_radix(digits, 16).ok()?);
            rest = &tail[2..];
        } else {
            bytes.push(first);
        }
    }
    String::from_utf8(bytes).ok()
}

/// The URL without its password, for messages.
pub(super) fn without_password(url: &str) -> String {
    let Some((scheme, rest)) = url.split_once("://") else { return url.into() };
    let end = rest.find('/').unwrap_or(rest.len());
    match rest[..end].rfind('@') {
        Some(at) => {
            let user = rest[..at].split(':').next().unwrap_or_default();
            format!("{scheme}://{user}{}", &rest[at..])
        }
        None => url.into(),
    }
}

/// Rejects ref names that Git would reject (git-check-ref-format), or that look like an option.
pub(super) fn check_reference(full_name: &str) -> Result<()> {
    let refuse = |reason: &str| {
        let name = full_name.chars().take(200).collect();
        Err(Error::Reference { name, reason: reason.into() })
    };
    if full_name.len() > REFERENCE_BYTES_MAX {
        return refuse("is longer than 255 bytes");
    }
    let short = ["refs/heads/", "refs/tags/", "refs/notes/"]
        .iter()
        .find_map(|prefix| full_name.strip_prefix(prefix));
    match short {
        None => refuse("is not a branch, a tag or a note"),
        Some(short) if short.starts_with('-') => refuse("starts with '-'"),
        Some("HEAD") => refuse("is reserved by Git; specify the branch name"),
        Some(_) if !git2::Reference::is_valid_name(full_name) => {
            refuse("is not a valid name (see git help check-ref-format)")
        }
        Some(_) => Ok(()),
    }
}

/// The user name for SSH.
pub(super) fn ssh_user(user: Option<&str>) -> &str {
    user.unwrap_or("git")
}

/// Why a path cannot be opened as a directory; `None` if it can.
pub(super) fn directory_error(path: &Path) -> Option<String> {
    match std::fs::metadata(path) {
        Ok(found) if found.is_dir() => None,
        Ok(_) => Some("it is not a directory".into()),
        Err(cause) => Some(cause.to_string()),
    }
}
