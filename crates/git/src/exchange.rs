//! One exchange with a remote: deadline, credentials and error classification.

use std::{
    cell::{Ref, RefCell},
    time::{Duration, Instant},
};

use git2::{
    Cred, CredentialType, Direction, Error as GitError, ErrorClass, ErrorCode, FetchOptions,
    PushOptions, RemoteCallbacks, RemoteRedirect, Repository,
};
use pki::TrustAnchors;

use super::{
    copy,
    error::{Error, Result, indicates_corruption, is_ownership_error, owner_advice},
    libgit2_setup, local,
    relay::{ClientProtocol, CutReason, Relay, Target},
    remote::{Auth, Remote, RemoteLocation, Scheme, directory_error, ssh_user, without_password},
    ssh::{self, ConnectError, Connection, SshRepository},
    upstream::Route,
};

/// Maximum bytes of remote hook output that are kept: one screenful, for a condition message.
const HOOK_OUTPUT_BYTES_MAX: usize = 4 << 10;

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

/// An exchange with one remote, created for one call and bounded by its deadline.
pub(super) struct Exchange<'a> {
    remote: &'a Remote,
    location: RemoteLocation,
    /// The URL passed to libgit2.
    url: String,
    deadline: Deadline,
    relay: Option<Relay>,
    transfer_state: RefCell<TransferState>,
}

/// The messages of the exchange.
#[derive(Default)]
pub(super) struct TransferState {
    cut: Option<CutReason>,
    /// The reason why a rotating password was not available.
    password_failure: Option<String>,
    attempts: u32,
    /// Whether a push got as far as sending its commits.
    pub(super) is_sent: bool,
    /// The output of the remote's hooks.
    pub(super) words: String,
    /// The rejected refs, with the server's status.
    pub(super) refused: Vec<(String, String)>,
}

impl<'a> Exchange<'a> {
    /// Prepares an exchange. Nothing is sent yet.
    pub(super) fn new(remote: &'a Remote, deadline: Deadline) -> Result<Self> {
        libgit2_setup::initialize().map_err(Error::Git)?;
        remote.check()?;
        let location = RemoteLocation::parse(&remote.url)?;
        let relay = start_relay(remote, &location, deadline.until)?;
        let url = address(&location, relay.as_ref());
        let transfer_state = RefCell::default();
        Ok(Self { remote, location, url, deadline, relay, transfer_state })
    }

    /// The directory of a local remote.
    pub(super) fn local(&self) -> Option<&std::path::Path> {
        match &self.location {
            RemoteLocation::Local(path) => Some(path),
            RemoteLocation::Server { .. } => None,
        }
    }

    /// Fetches a ref of a local remote without the Git protocol if the update is small; otherwise
    /// `None`.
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
    pub(super) fn transfer_state(&self) -> Ref<'_, TransferState> {
        self.transfer_state.borrow()
    }

    /// Connects, runs `body`, and turns an error of libgit2 into an [`Error`].
    pub(super) fn fetching<T>(
        &self,
        repo: &Repository,
        body: impl FnOnce(&mut git2::Remote<'_>) -> Result<T, GitError>,
    ) -> Result<T> {
        if let Some(reason) = self.local().and_then(directory_error) {
            return Err(Error::Unreachable { url: self.shown(), reason });
        }
        // Each connection may ask for credentials once.
        self.transfer_state.borrow_mut().attempts = 0;
        self.with_remote(repo, |remote| {
            let callbacks = self.callbacks();
            let mut connection = remote.connect_auth(Direction::Fetch, Some(callbacks), None)?;
            body(connection.remote())
        })
    }

    /// Runs `body` with libgit2's handle of the remote. For SSH, it connects and logs in first.
    fn with_remote<T>(
        &self,
        repo: &Repository,
        body: impl FnOnce(&mut git2::Remote<'_>) -> Result<T, GitError>,
    ) -> Result<T> {
        let run = || body(&mut repo.remote_anonymous(&self.url)?);
        let result = match self.connect_ssh()? {
            Some(connection) => connection.provide(run),
            None => run(),
        };
        result.map_err(|cause| self.explain_error(cause))
    }

    /// `None` if the remote does not use SSH.
    fn connect_ssh(&self) -> Result<Option<Connection>> {
        let (RemoteLocation::Server { scheme: Scheme::Ssh, user, host, port, path }, Some(relay)) =
            (&self.location, &self.relay)
        else {
            return Ok(None);
        };
        let (user, host) = (ssh_user(user.as_deref()), host.trim_matches(['[', ']']));
        let repository = SshRepository { user, host, port: *port, path };
        match Connection::open(&repository, &self.remote.auth, relay.port()) {
            Ok(connection) => Ok(Some(connection)),
            Err(ConnectError::Denied(reason)) => Err(Error::Denied { url: self.shown(), reason }),
            Err(ConnectError::Failed(cause)) => {
                let message = format!("SSH connection failed: {cause}");
                Err(self.explain_error(GitError::new(
                    ErrorCode::GenericError,
                    ErrorClass::Ssh,
                    message,
                )))
            }
        }
    }

    /// Pushes `refspecs`, each `source:target`. A rejected ref is recorded in
    /// [`TransferState::refused`] and is not an error.
    pub(super) fn push(
        &self,
        repo: &Repository,
        refspecs: &[String],
        expected: &dyn Fn(&str) -> git2::Oid,
    ) -> Result<()> {
        let mut callbacks = self.callbacks();
        callbacks.push_update_reference(|name, status| {
            if let Some(status) = status {
                self.transfer_state.borrow_mut().refused.push((name.into(), status.into()));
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
                    "the remote branch was updated during the push",
                ));
            }
            self.transfer_state.borrow_mut().is_sent = true;
            Ok(())
        });
        let mut options = PushOptions::new();
        options
            .remote_callbacks(callbacks)
            .packbuilder_parallelism(1)
            .follow_redirects(RemoteRedirect::None);
        self.with_remote(repo, |remote| remote.push(refspecs, Some(&mut options)))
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

    /// The URL of the remote without a password.
    pub(super) fn shown(&self) -> String {
        without_password(&self.remote.url)
    }

    fn callbacks(&self) -> RemoteCallbacks<'_> {
        let mut callbacks = RemoteCallbacks::new();
        callbacks.credentials(|_, _, allowed| self.credentials(allowed));
        callbacks.transfer_progress(|progress| {
            let oversized = progress.received_bytes() as u64 > self.remote.received_bytes_max;
            !oversized && !self.overdue() || self.stop(oversized)
        });
        callbacks.sideband_progress(|bytes| {
            let mut transfer_state = self.transfer_state.borrow_mut();
            let room = HOOK_OUTPUT_BYTES_MAX.saturating_sub(transfer_state.words.len());
            let text = String::from_utf8_lossy(bytes);
            transfer_state.words.extend(text.chars().take(room));
            drop(transfer_state);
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
        self.transfer_state.borrow_mut().cut.get_or_insert(why);
        false
    }

    /// Returns the configured credentials once; libgit2 asks again each time a server rejects them.
    fn credentials(&self, allowed: CredentialType) -> Result<Cred, GitError> {
        let no = |words: &str| Err(GitError::new(ErrorCode::Auth, ErrorClass::Callback, words));
        let attempts = {
            let mut transfer_state = self.transfer_state.borrow_mut();
            transfer_state.attempts += 1;
            transfer_state.attempts
        };
        match &self.remote.auth {
            Auth::None => no("authentication is required, but no credentials are configured"),
            _ if attempts > 1 => no("the configured credentials were rejected"),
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
                        self.transfer_state.borrow_mut().password_failure = Some(cause.to_string());
                        no("the password is not available")
                    }
                }
            }
            _ => no("the server requires a different type of credentials than the one configured"),
        }
    }

    /// Turns an error of libgit2 into an [`Error`].
    fn explain_error(&self, cause: GitError) -> Error {
        let url = self.shown();
        let transfer_state = self.transfer_state.borrow();
        let cut = transfer_state.cut.or_else(|| self.relay.as_ref().and_then(Relay::cut));
        // The remote has rejected nothing, so a push must not be treated as rejected.
        if let Some(reason) = &transfer_state.password_failure {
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
        self.classify_message(url, cause)
    }

    fn classify_message(&self, url: String, cause: GitError) -> Error {
        let words = cause.message().to_owned();
        // This is how OpenSSL reports a socket read timeout.
        let silent = words.contains("Resource temporarily unavailable");
        if silent || cause.code() == ErrorCode::Timeout {
            let after = Duration::from_millis(libgit2_setup::IDLE_TIMEOUT_MS.unsigned_abs().into());
            return Error::Timeout { url, after };
        }
        let denied = cause.code() == ErrorCode::Auth
            || words.contains("status code: 401")
            || words.contains("status code: 403")
            || words.contains("authenticat");
        let network = matches!(cause.class(), ErrorClass::Net | ErrorClass::Http | ErrorClass::Ssh);
        if words.contains("object format") {
            let reason = "the repository uses SHA-256 object IDs, which are not supported yet; convert it to SHA-1";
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
            // libgit2's message when a host rejects a password without asking for another one.
            let is_rejected =
                words.contains("we do not support") && self.transfer_state.borrow().attempts > 0;
            let words =
                if is_rejected { "the configured credentials were rejected" } else { &words };
            let reason = format!("{words}; check the configured credentials and their permissions");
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
        if indicates_corruption(&cause) {
            let path = self.local().map_or_else(|| url.into(), std::path::Path::to_path_buf);
            return Error::Corrupt { path, reason: words };
        }
        Error::Git(cause)
    }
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
    // libgit2 has one set of CAs for the whole process, and 1.9.7 hangs forever after a failed
    // certificate check inside a proxy connection, so in these cases the relay handles TLS.
    // Otherwise libgit2 connects directly, and accepts the certificates that Git accepts. Its
    // deadline applies only while a pack is being received, and `libgit2_setup` limits the other
    // waits.
    let tls = match scheme {
        Scheme::Https if proxy.is_none() && remote.anchors == TrustAnchors::System => {
            return Ok(None);
        }
        Scheme::Https => Some(remote.anchors.client().map_err(|error| Error::Certificate {
            url: url(),
            reason: format!("cannot use the CA: {error}"),
        })?),
        Scheme::Http | Scheme::Ssh => None,
    };
    let speech = match scheme {
        Scheme::Ssh => ClientProtocol::Tunnel,
        Scheme::Http | Scheme::Https => ClientProtocol::Http,
    };
    let target = Target { route: Route { host: host.clone(), port: *port, proxy, tls }, speech };
    Relay::start(target, until, remote.received_bytes_max).map(Some).map_err(|cause| {
        let reason = format!("cannot open a loopback port on this host: {cause}");
        Error::Unreachable { url: url(), reason }
    })
}

/// The URL passed to libgit2: the relay's port, if there is a relay.
fn address(location: &RemoteLocation, relay: Option<&Relay>) -> String {
    match (location, relay) {
        (RemoteLocation::Local(path), _) => path.display().to_string(),
        (RemoteLocation::Server { scheme: Scheme::Ssh, .. }, _) => ssh::URL.into(),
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
