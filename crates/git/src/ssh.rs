//! Git's SSH transport, on libssh2.
//!
//! libgit2's own transport reads its preference of host key types from `~/.ssh/known_hosts` only.
//! It would reject a server whose configured key is not of the type that the server offers first.
//! So [`Connection::open`] verifies the host and logs in, and libgit2 only runs Git's protocol over
//! that connection, which [`Connection::provide`] makes available under the URL [`URL`].

use std::{
    cell::RefCell,
    io::{self, Read, Write},
    net::{Ipv4Addr, TcpStream},
};

use git2::transport::{Service, SmartSubtransport, SmartSubtransportStream, Transport};
use model::text;
use ssh2::{Channel, ErrorCode, HostKeyType, MethodType, Session};

use super::{
    known_hosts::{self, KeyMatch},
    remote::{Auth, PrivateKey},
};

/// The URL scheme under which libgit2 knows this transport.
pub(super) const SCHEME: &str = "mainstay-ssh";

/// The URL to pass to libgit2 inside [`Connection::provide`].
pub(super) const URL: &str = "mainstay-ssh://connection/";

/// The types of host key in OpenSSH's order of preference, each with its signature algorithms.
const HOST_KEY_TYPES: [(&str, &str); 5] = [
    ("ssh-ed25519", "ssh-ed25519"),
    ("ecdsa-sha2-nistp256", "ecdsa-sha2-nistp256"),
    ("ecdsa-sha2-nistp384", "ecdsa-sha2-nistp384"),
    ("ecdsa-sha2-nistp521", "ecdsa-sha2-nistp521"),
    ("ssh-rsa", "rsa-sha2-512,rsa-sha2-256,ssh-rsa"),
];

/// The maximum size of the server's error output that is reported: one screen.
const STDERR_BYTES_MAX: u64 = 4 << 10;

/// libssh2's codes for a key that cannot be parsed, is not accepted, or has a bad signature.
const KEY_ERRORS: [ErrorCode; 4] = [
    ErrorCode::Session(-16),
    ErrorCode::Session(-18),
    ErrorCode::Session(-19),
    ErrorCode::Session(-48),
];

thread_local! {
    /// libgit2 creates a transport on the calling thread, and passes it nothing but a URL.
    static PROVIDED: RefCell<Option<Connection>> = const { RefCell::new(None) };
}

/// A repository on an SSH server.
pub(super) struct SshRepository<'a> {
    pub(super) user: &'a str,
    /// The host name or address, as in `known_hosts`.
    pub(super) host: &'a str,
    pub(super) port: u16,
    /// The path of the URL, with its leading slash.
    pub(super) path: &'a str,
}

/// The reason why [`Connection::open`] failed.
#[derive(Debug)]
pub(super) enum ConnectError {
    /// The host is not trusted, or the login failed. The text says what to change.
    Denied(String),
    /// The network or the protocol failed.
    Failed(io::Error),
}

impl From<ssh2::Error> for ConnectError {
    fn from(error: ssh2::Error) -> Self {
        Self::Failed(error.into())
    }
}

/// An authenticated connection to a verified host.
#[derive(Clone)]
pub(super) struct Connection {
    session: Session,
    path: String,
}

impl Connection {
    /// Connects through the relay on `relay_port`, which enforces the deadline.
    pub(super) fn open(
        repository: &SshRepository<'_>,
        auth: &Auth,
        relay_port: u16,
    ) -> Result<Self, ConnectError> {
        let Auth::Key { private_key, passphrase, known_hosts } = auth else {
            return Err(ConnectError::Denied("an SSH URL needs a key and known_hosts".into()));
        };
        let socket = TcpStream::connect((Ipv4Addr::LOCALHOST, relay_port));
        let mut session = Session::new()?;
        session.set_tcp_stream(socket.map_err(ConnectError::Failed)?);
        session.method_pref(MethodType::HostKey, &host_key_algorithms(known_hosts, repository))?;
        session.handshake()?;
        verify_host(&session, known_hosts, repository).map_err(ConnectError::Denied)?;
        log_in(&session, repository.user, private_key, passphrase.as_deref())?;
        Ok(Self { session, path: repository.path.into() })
    }

    /// Runs `body`, in which libgit2 reaches the repository under [`URL`].
    pub(super) fn provide<T>(self, body: impl FnOnce() -> T) -> T {
        struct Restore(Option<Connection>);
        impl Drop for Restore {
            fn drop(&mut self) {
                PROVIDED.set(self.0.take());
            }
        }
        let _restore = Restore(PROVIDED.replace(Some(self)));
        body()
    }
}

/// Creates the transport for [`SCHEME`].
pub(super) fn transport(remote: &git2::Remote<'_>) -> Result<Transport, git2::Error> {
    let connection = PROVIDED.with_borrow(Clone::clone);
    let connection =
        connection.ok_or_else(|| git2::Error::from_str("no SSH connection is open"))?;
    Transport::smart(remote, false, connection)
}

impl SmartSubtransport for Connection {
    fn action(
        &self,
        _: &str,
        service: Service,
    ) -> Result<Box<dyn SmartSubtransportStream>, git2::Error> {
        let channel = self.session.channel_session().and_then(|mut channel| {
            channel.exec(&command_line(service, &self.path))?;
            Ok(channel)
        });
        let channel = channel.map_err(|error| {
            git2::Error::new(git2::ErrorCode::GenericError, git2::ErrorClass::Ssh, error.message())
        })?;
        Ok(Box::new(RemoteCommand(channel)))
    }

    fn close(&self) -> Result<(), git2::Error> {
        Ok(())
    }
}

/// The input and output of a Git command on the server.
struct RemoteCommand(Channel);

impl Read for RemoteCommand {
    /// If the output ends early, the reason ("repository not found") is on standard error.
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.0.read(buffer)?;
        let mut stderr = Vec::new();
        if count == 0 && !buffer.is_empty() {
            self.0.stderr().take(STDERR_BYTES_MAX).read_to_end(&mut stderr)?;
        }
        if stderr.is_empty() {
            return Ok(count);
        }
        Err(io::Error::other(String::from_utf8_lossy(&stderr).trim().replace('\0', "")))
    }
}

impl Write for RemoteCommand {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes)
    }

    /// Writes are not buffered, and libssh2's own flush would discard unread input.
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The command for the server's shell, quoted as Git quotes it.
fn command_line(service: Service, path: &str) -> String {
    let program = match service {
        Service::UploadPackLs | Service::UploadPack => "git-upload-pack",
        Service::ReceivePackLs | Service::ReceivePack => "git-receive-pack",
    };
    let path = if path.starts_with("/~") { &path[1..] } else { path };
    format!("{program} '{}'", path.replace('\'', r"'\''").replace('!', r"'\!'"))
}

/// The algorithms to offer: those of the host's known keys come first. The others follow, so that
/// the error for an unknown host can name the key that it has.
fn host_key_algorithms(known_hosts: &str, repository: &SshRepository<'_>) -> String {
    let mut types = HOST_KEY_TYPES;
    types.sort_by_key(|(key_type, _)| {
        !known_hosts::has_key(known_hosts, repository.host, repository.port, key_type)
    });
    types.map(|(_, algorithms)| algorithms).join(",")
}

fn verify_host(
    session: &Session,
    known_hosts: &str,
    repository: &SshRepository<'_>,
) -> Result<(), String> {
    let (key, key_type) = session.host_key().ok_or("the server sent no host key")?;
    let key_type = match key_type {
        HostKeyType::Ed25519 => "ssh-ed25519",
        HostKeyType::Ecdsa256 => "ecdsa-sha2-nistp256",
        HostKeyType::Ecdsa384 => "ecdsa-sha2-nistp384",
        HostKeyType::Ecdsa521 => "ecdsa-sha2-nistp521",
        HostKeyType::Rsa => "ssh-rsa",
        HostKeyType::Dss | HostKeyType::Unknown => {
            return Err("the host key is not an Ed25519, ECDSA or RSA key".into());
        }
    };
    match known_hosts::verify(known_hosts, repository.host, repository.port, key_type, key) {
        KeyMatch::Known => Ok(()),
        KeyMatch::Changed => Err("the host key is not the one in known_hosts: either the key was \
                                  replaced, or another server responded"
            .into()),
        KeyMatch::Revoked => Err("the host key is revoked in known_hosts".into()),
        KeyMatch::Unnamed => Err(format!(
            "known_hosts has no {key_type} key for this host; verify the output of ssh-keyscan \
             and add it"
        )),
    }
}

fn log_in(
    session: &Session,
    user: &str,
    key: &PrivateKey,
    passphrase: Option<&str>,
) -> Result<(), ConnectError> {
    let key = key_text(key).map_err(ConnectError::Denied)?;
    match session.userauth_pubkey_memory(user, None, &key, passphrase) {
        Ok(()) => Ok(()),
        // libssh2 reports a connection that breaks during the login with the code of a bad key.
        Err(error) if error.message().starts_with("Waiting for") => Err(error.into()),
        Err(error) if KEY_ERRORS.contains(&error.code()) => Err(ConnectError::Denied(format!(
            "SSH authentication failed: {}; check the configured credentials and their permissions",
            error.message()
        ))),
        Err(error) => Err(error.into()),
    }
}

/// The key with Unix line breaks and no byte-order mark, as libssh2 needs it.
fn key_text(key: &PrivateKey) -> Result<String, String> {
    let path = match key {
        PrivateKey::Text(text) => return Ok(text.clone()),
        PrivateKey::File(path) => path,
    };
    let unreadable =
        |reason: String| format!("cannot read the SSH key {}: {reason}", path.display());
    let bytes = std::fs::read(path).map_err(|error| unreadable(error.to_string()))?;
    text::decode_lines(&bytes).map_err(|error| unreadable(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn path_is_quoted_for_the_shell() {
        let fetch = |path| command_line(Service::UploadPackLs, path);
        assert_eq!(fetch("/team/app.git"), "git-upload-pack '/team/app.git'");
        assert_eq!(fetch("/~git/app.git"), "git-upload-pack '~git/app.git'");
        assert_eq!(fetch("/a';id;!b"), r"git-upload-pack '/a'\'';id;'\!'b'");
        assert_eq!(command_line(Service::ReceivePackLs, "/a"), "git-receive-pack '/a'");
    }

    #[test]
    fn known_key_types_are_offered_first() {
        let repository = SshRepository { user: "git", host: "git.example", port: 22, path: "/a" };
        let offered = |known_hosts| host_key_algorithms(known_hosts, &repository);
        assert!(offered("git.example ssh-rsa AAAA").starts_with("rsa-sha2-512,"));
        assert!(offered("other.example ssh-rsa AAAA").starts_with("ssh-ed25519,"));
        assert!(offered("@revoked git.example ssh-rsa AAAA").starts_with("ssh-ed25519,"));
    }
}
