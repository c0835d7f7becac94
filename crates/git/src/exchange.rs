//! One conversation with a remote: deadline, credentials, check of the server's key, and the
//! meaning of errors.

use std::{
    cell::{Ref, RefCell},
    time::{Duration, Instant},
};

use git2::{
    CertificateCheckStatus, Cred, CredentialType, Direction, Error as GitError, ErrorClass,
    ErrorCode, FetchOptions, PushOptions, RemoteCallbacks, RemoteRedirect, Repository,
};
use model::text;
use pki::TrustAnchors;

use super::{
    copy,
    error::{Error, Result, is_ownership_error, owner_advice, speaks_of_damage},
    known_hosts::{self, KeyMatch},
    local,
    relay::{CutReason, Relay, Speech, Target},
    remote::{
        Auth, PrivateKey, Remote, RemoteLocation, Scheme, folder_reason, ssh_user, without_password,
    },
    silence,
    upstream::Route,
};

/// Most bytes that are kept of the output of a remote's hooks: a screenful for a condition.
const WORDS_BYTES_MAX: usize = 4 << 10;

/// The deadline of a call, and its time limit.
#[derive(Clone, Copy, Debug)]
pub(super) struct Deadline {
    until: Instant,
    within: Duration,
}

impl Deadline {
    /// A deadline after the time limit `within`.
    pub(super) fn after(within: Duration) -> Self {
        Self { until: Instant::now() + within, within }
    }
}

/// A conversation with one remote, made for one call and ended by its deadline.
pub(super) struct Exchange<'a> {
    remote: &'a Remote,
    location: RemoteLocation,
    /// The address for libgit2.
    url: String,
    deadline: Deadline,
    relay: Option<Relay>,
    talk: RefCell<Talk>,
}

/// The messages of the conversation.
#[derive(Default)]
pub(super) struct Talk {
    cut: Option<CutReason>,
    distrust: Option<String>,
    /// The reason why a rotating password was not available.
    password_failure: Option<String>,
    attempts: u32,
    /// Whether a push got as far as sending its commits.
    pub(super) is_sent: bool,
    /// The output of the remote's hooks.
    pub(super) words: String,
    /// The refs that were refused, with the server's status.
    pub(super) refused: Vec<(String, String)>,
}

impl<'a> Exchange<'a> {
    /// Prepares a conversation. Nothing is sent yet.
    pub(super) fn new(remote: &'a Remote, deadline: Deadline) -> Result<Self> {
        silence::bound();
        remote.check()?;
        let location = RemoteLocation::parse(&remote.url)?;
        let relay = start_relay(remote, &location, deadline.until)?;
        let url = address(&location, relay.as_ref());
        let talk = RefCell::default();
        Ok(Self { remote, location, url, deadline, relay, talk })
    }

    /// The folder of a local remote.
    pub(super) fn local(&self) -> Option<&std::path::Path> {
        match &self.location {
            RemoteLocation::Local(path) => Some(path),
            RemoteLocation::Server { .. } => None,
        }
    }

    /// Fetches a ref of a local remote without a conversation when it moved by a small step;
    /// otherwise `None`.
    pub(super) fn step(&self, repo: &Repository, full_name: &str) -> Option<git2::Oid> {
        local::bring(self.local()?, repo, full_name, self.remote.received_bytes_max)
    }

    /// Copies all objects of a local remote into an empty repository. When the copy fails, a fetch
    /// follows.
    pub(super) fn copy(&self, repo: &Repository) {
        let copied = |path| copy::everything(path, repo, self.remote.received_bytes_max);
        let copied = self.local().is_some_and(copied);
        tracing::debug!(event = "first fetch", copied);
    }

    /// The messages so far.
    pub(super) fn talk(&self) -> Ref<'_, Talk> {
        self.talk.borrow()
    }

    /// Connects, runs `body`, and turns an error of libgit2 into an [`Error`].
    pub(super) fn fetching<T>(
        &self,
        repo: &Repository,
        body: impl FnOnce(&mut git2::Remote<'_>) -> Result<T, GitError>,
    ) -> Result<T> {
        if let Some(reason) = self.local().and_then(folder_reason) {
            return Err(Error::Unreachable { url: self.shown(), reason });
        }
        // Each connection may ask for credentials once.
        self.talk.borrow_mut().attempts = 0;
        let talked = repo.remote_anonymous(&self.url).and_then(|mut remote| {
            let callbacks = self.callbacks();
            let mut connection = remote.connect_auth(Direction::Fetch, Some(callbacks), None)?;
            body(connection.remote())
        });
        talked.map_err(|cause| self.meaning(cause))
    }

    /// Pushes `refspecs`, each `source:target`. A refused ref is in [`Talk::refused`], not an
    /// error.
    pub(super) fn push(
        &self,
        repo: &Repository,
        refspecs: &[String],
        expected: &dyn Fn(&str) -> git2::Oid,
    ) -> Result<()> {
        let mut callbacks = self.callbacks();
        callbacks.push_update_reference(|name, status| {
            if let Some(status) = status {
                self.talk.borrow_mut().refused.push((name.into(), status.into()));
            }
            Ok(())
        });
        // libgit2 fills in the tip that the remote had when it listed its refs, and the server
        // checks this value again under its lock. Together this is a compare-and-swap on the tip
        // below the new commit.
        callbacks.push_negotiation(move |updates| {
            let moved = updates.iter().any(|update| {
                update.dst_refname().is_ok_and(|name| expected(name) != update.src())
            });
            if moved {
                return Err(GitError::new(
                    ErrorCode::NotFastForward,
                    ErrorClass::Callback,
                    "the tip moved",
                ));
            }
            self.talk.borrow_mut().is_sent = true;
            Ok(())
        });
        let mut options = PushOptions::new();
        options
            .remote_callbacks(callbacks)
            .packbuilder_parallelism(1)
            .follow_redirects(RemoteRedirect::None);
        repo.remote_anonymous(&self.url)
            .and_then(|mut remote| remote.push(refspecs, Some(&mut options)))
            .map_err(|cause| self.meaning(cause))
    }

    /// The options of a fetch inside [`Exchange::fetching`].
    pub(super) fn fetch_options(&self) -> FetchOptions<'_> {
        let mut options = FetchOptions::new();
        options
            .remote_callbacks(self.callbacks())
            .update_fetchhead(false)
            .download_tags(git2::AutotagOption::None)
            .follow_redirects(RemoteRedirect::None);
        options
    }

    /// The address of the remote without a password.
    pub(super) fn shown(&self) -> String {
        without_password(&self.remote.url)
    }

    fn callbacks(&self) -> RemoteCallbacks<'_> {
        let mut callbacks = RemoteCallbacks::new();
        callbacks.credentials(|_, user, allowed| self.credentials(user, allowed));
        callbacks.certificate_check(|certificate, _| match certificate.as_hostkey() {
            Some(key) => self.check_host(key),
            None => Ok(CertificateCheckStatus::CertificatePassthrough),
        });
        callbacks.transfer_progress(|progress| {
            let oversized = progress.received_bytes() as u64 > self.remote.received_bytes_max;
            !oversized && !self.overdue() || self.stop(oversized)
        });
        callbacks.sideband_progress(|bytes| {
            let mut talk = self.talk.borrow_mut();
            let room = WORDS_BYTES_MAX.saturating_sub(talk.words.len());
            let text = String::from_utf8_lossy(bytes);
            talk.words.extend(text.chars().take(room));
            drop(talk);
            !self.overdue() || self.stop(false)
        });
        callbacks
    }

    fn overdue(&self) -> bool {
        Instant::now() >= self.deadline.until
    }

    /// Records the reason for a stop. Returns false, which tells libgit2 to stop.
    fn stop(&self, oversized: bool) -> bool {
        let why = if oversized { CutReason::Oversized } else { CutReason::Deadline };
        self.talk.borrow_mut().cut.get_or_insert(why);
        false
    }

    /// Returns the configured credentials once; libgit2 asks again each time a server refuses them.
    fn credentials(&self, user: Option<&str>, allowed: CredentialType) -> Result<Cred, GitError> {
        let no = |words: &str| Err(GitError::new(ErrorCode::Auth, ErrorClass::Callback, words));
        if allowed.contains(CredentialType::USERNAME) {
            return Cred::username(ssh_user(user));
        }
        let attempts = {
            let mut talk = self.talk.borrow_mut();
            talk.attempts += 1;
            talk.attempts
        };
        match &self.remote.auth {
            Auth::None => no("it asks for credentials and none are configured"),
            _ if attempts > 1 => no("it does not accept the configured credentials"),
            Auth::Password { user, password }
                if allowed.contains(CredentialType::USER_PASS_PLAINTEXT) =>
            {
                Cred::userpass_plaintext(user, password)
            }
            Auth::Rotating { user, password }
                if allowed.contains(CredentialType::USER_PASS_PLAINTEXT) =>
            {
                match password.current() {
                    Ok(password) => Cred::userpass_plaintext(user, &password),
                    Err(cause) => {
                        self.talk.borrow_mut().password_failure = Some(cause.to_string());
                        no("the password is not available")
                    }
                }
            }
            Auth::Key { private_key, passphrase, .. }
                if allowed.contains(CredentialType::SSH_KEY) =>
            {
                let (user, phrase) = (ssh_user(user), passphrase.as_deref());
                let path = match private_key {
                    PrivateKey::Text(text) => {
                        return Cred::ssh_key_from_memory(user, None, text, phrase);
                    }
                    PrivateKey::File(path) => path,
                };
                // libssh2 reads only files with the line breaks and encoding of Unix, so a file of
                // another editor is converted here.
                match resaved(path) {
                    Some(text) => Cred::ssh_key_from_memory(user, None, &text, phrase),
                    None => Cred::ssh_key(user, None, path, phrase),
                }
            }
            _ => no("it asks for another kind of credentials than the configured one"),
        }
    }

    fn check_host(
        &self,
        key: &git2::cert::CertHostkey<'_>,
    ) -> Result<CertificateCheckStatus, GitError> {
        let reason = match (&self.remote.auth, &self.location, key.hostkey(), key.hostkey_type()) {
            (
                Auth::Key { known_hosts, .. },
                RemoteLocation::Server { host, port, .. },
                Some(wire),
                Some(sort),
            ) => {
                let host = host.trim_matches(['[', ']']);
                match known_hosts::verify(known_hosts, host, *port, sort.name(), wire) {
                    KeyMatch::Known => return Ok(CertificateCheckStatus::CertificateOk),
                    KeyMatch::Changed => {
                        "its host key is not the one in known_hosts: either it was \
                                         replaced, or this is not the server"
                            .into()
                    }
                    KeyMatch::Revoked => "its host key is revoked in known_hosts".into(),
                    KeyMatch::Unnamed => format!(
                        "known_hosts has no {} key of it; add the output of ssh-keyscan after \
                         checking it",
                        sort.name()
                    ),
                }
            }
            _ => "an SSH address needs a key and known_hosts".into(),
        };
        self.talk.borrow_mut().distrust = Some(reason);
        Err(GitError::new(ErrorCode::Certificate, ErrorClass::Callback, "host key not trusted"))
    }

    /// Turns an error of libgit2 into an [`Error`].
    fn meaning(&self, cause: GitError) -> Error {
        let url = self.shown();
        let talk = self.talk.borrow();
        let cut = talk.cut.or_else(|| self.relay.as_ref().and_then(Relay::cut));
        if let Some(reason) = &talk.distrust {
            return Error::Denied { url, reason: reason.clone() };
        }
        // The remote has refused nothing, so a push must not count as rejected.
        if let Some(reason) = &talk.password_failure {
            return Error::Unreachable { url, reason: reason.clone() };
        }
        match cut {
            Some(CutReason::Deadline) => {
                return Error::Timeout { url, after: self.deadline.within };
            }
            Some(CutReason::Oversized) => {
                return Error::Oversized { url, bytes_max: self.remote.received_bytes_max };
            }
            Some(CutReason::Finished) | None => {}
        }
        if let Some(reason) = self.relay.as_ref().and_then(Relay::certificate_error) {
            return Error::Certificate { url, reason };
        }
        if let Some(reason) = self.relay.as_ref().and_then(Relay::failure) {
            return Error::Unreachable { url, reason };
        }
        self.meaning_of_words(url, cause)
    }

    fn meaning_of_words(&self, url: String, cause: GitError) -> Error {
        let words = cause.message().to_owned();
        // OpenSSL reports a socket without bytes for too long in these words.
        let silent = words.contains("Resource temporarily unavailable");
        if silent || cause.code() == ErrorCode::Timeout {
            let after = Duration::from_millis(silence::SILENCE_MS_MAX.unsigned_abs().into());
            return Error::Timeout { url, after };
        }
        let denied = cause.code() == ErrorCode::Auth
            || words.contains("status code: 401")
            || words.contains("status code: 403")
            || words.contains("authenticat");
        let network = matches!(cause.class(), ErrorClass::Net | ErrorClass::Http | ErrorClass::Ssh);
        if words.contains("object format") {
            let reason = "its commits have SHA-256 ids, which are not supported yet; convert it to \
                          SHA-1";
            return Error::Url { url, reason: reason.into() };
        }
        if is_ownership_error(&cause) {
            let path = self.local().unwrap_or_else(|| std::path::Path::new(""));
            return Error::Denied { url, reason: owner_advice(path) };
        }
        if denied {
            if let Auth::Rotating { password, .. } = &self.remote.auth {
                password.refused();
            }
            // libgit2's message when a host refuses a password without asking for another one.
            let is_refusal = words.contains("we do not support") && self.talk.borrow().attempts > 0;
            let words =
                if is_refusal { "it does not accept the configured credentials" } else { &words };
            let reason = format!("{words}; check the configured credentials and their rights");
            return Error::Denied { url, reason };
        }
        if matches!(cause.class(), ErrorClass::Ssl) || cause.code() == ErrorCode::Certificate {
            return Error::Certificate { url, reason: words };
        }
        let absent = cause.code() == ErrorCode::NotFound && cause.class() == ErrorClass::Repository;
        let system = cause.class() == ErrorClass::Os && self.local().is_none();
        if network || absent || system {
            return Error::Unreachable { url, reason: words };
        }
        if speaks_of_damage(&cause) {
            let path = self.local().map_or_else(|| url.into(), std::path::Path::to_path_buf);
            return Error::Corrupt { path, reason: words };
        }
        Error::Git(cause)
    }
}

/// The converted text of a key file that has a byte-order mark, other line breaks than Unix, or
/// another encoding; `None` when no conversion is needed.
fn resaved(path: &std::path::Path) -> Option<String> {
    let bytes = std::fs::read(path).ok()?;
    text::decode_lines(&bytes).ok().filter(|text| text.as_bytes() != bytes)
}

fn start_relay(
    remote: &Remote,
    location: &RemoteLocation,
    until: Instant,
) -> Result<Option<Relay>> {
    let RemoteLocation::Server { scheme, host, port, .. } = location else { return Ok(None) };
    let url = || without_password(&remote.url);
    let proxy = remote.proxies.select(scheme.name(), host, *port);
    let proxy =
        proxy.map_err(|error| Error::Unreachable { url: url(), reason: error.to_string() })?;
    // libgit2 has one set of CAs for the whole process, and 1.9.7 hangs for ever after a failed
    // certificate check inside a proxy connection, so in these cases the relay does the TLS.
    // Otherwise libgit2 connects directly, and accepts the certificates that Git accepts. Its
    // deadline applies only while a pack arrives, and `silence` limits the other waits.
    let tls = match scheme {
        Scheme::Https if proxy.is_none() && remote.anchors == TrustAnchors::System => {
            return Ok(None);
        }
        Scheme::Https => Some(remote.anchors.client().map_err(|error| Error::Certificate {
            url: url(),
            reason: format!("the CA cannot be used: {error}"),
        })?),
        Scheme::Http | Scheme::Ssh => None,
    };
    let speech = match scheme {
        Scheme::Ssh => Speech::Tunnel,
        Scheme::Http | Scheme::Https => Speech::Http,
    };
    let target = Target { route: Route { host: host.clone(), port: *port, proxy, tls }, speech };
    Relay::start(target, until, remote.received_bytes_max).map(Some).map_err(|cause| {
        let reason = format!("this machine cannot open a loopback port: {cause}");
        Error::Unreachable { url: url(), reason }
    })
}

/// The address for libgit2: the relay's port, if there is a relay.
fn address(location: &RemoteLocation, relay: Option<&Relay>) -> String {
    match (location, relay) {
        (RemoteLocation::Local(path), _) => path.display().to_string(),
        (RemoteLocation::Server { scheme: Scheme::Ssh, user, path, .. }, Some(relay)) => {
            format!("ssh://{}@127.0.0.1:{}{path}", ssh_user(user.as_deref()), relay.port())
        }
        (RemoteLocation::Server { user, path, .. }, Some(relay)) => {
            format!("http://{}127.0.0.1:{}{path}", at(user), relay.port())
        }
        (RemoteLocation::Server { user, host, port, path, .. }, _) => {
            format!("https://{}{host}:{port}{path}", at(user))
        }
    }
}

fn at(user: &Option<String>) -> String {
    user.as_ref().map(|user| format!("{user}@")).unwrap_or_default()
}
