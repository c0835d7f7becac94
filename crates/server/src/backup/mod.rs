//! Cluster backups: one file with the State, keys and configuration, from which `mainstay restore`
//! creates a cluster.
//!
//! The file consists of a line with format, version and checksum, a line of JSON ([`Backup`]), and
//! the State snapshot, which is also JSON. The checksum covers everything after the first line.

pub(crate) mod resume;

use std::sync::Arc;

use apiserver::Peer;
use axum::{
    Extension,
    extract::State,
    http::{HeaderValue, header},
    response::{IntoResponse, Response},
};
use model::Timestamp;
use pki::hex;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use sha2::{Digest, Sha256};
use state::View;

use super::{
    audit,
    audit::Asker,
    clock,
    membership::{
        join::{JoinRejection, Joins, unavailable},
        members::administrator,
    },
};

/// The path on which an administrator gets a backup.
pub const PATH: &str = "/mainstay/v1/backup";

/// The file prefix; the version follows.
const FORMAT: &str = "mainstay backup ";

/// The version of the format that this binary writes, and the newest that it reads.
const VERSION: u32 = 1;

/// The cluster's keys and configuration, with its State.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Backup {
    /// When the backup was created.
    pub made_at: Timestamp,
    /// The mainstay release that created it.
    pub release: String,
    /// The configuration of the server that created it (`server.yaml`).
    pub configuration: Value,
    /// The certificate of the CA, PEM.
    pub ca_certificate: String,
    /// The key of the CA, PEM.
    pub ca_key: String,
    /// The key that signs tokens of service accounts, PEM.
    pub token_key: String,
    /// The keys that decrypt sealed files, in key file format.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub age_key: Option<String>,
    /// State.
    #[serde(skip)]
    pub view: View,
}

/// The reason why a file cannot be used as a backup.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BackupError {
    /// The file is not a backup.
    #[error("not a mainstay backup")]
    Foreign,
    /// The file is truncated or was modified.
    #[error(
        "the backup is corrupted: its content does not match the checksum in its first line; use another copy"
    )]
    Damaged,
    /// A later release wrote the file.
    #[error(
        "the backup was created by a newer mainstay release; restore it with that release ({0})"
    )]
    Newer(String),
    /// The file is intact, but its content cannot be parsed.
    #[error("cannot read the backup: {0}")]
    Malformed(String),
}

impl Backup {
    /// The backup as the bytes of its file.
    pub fn encode(&self) -> Result<Vec<u8>, serde_json::Error> {
        let (head, state) = (serde_json::to_vec(self)?, self.view.to_snapshot());
        let mut sum = Sha256::new();
        [&head[..], b"\n", &state].iter().for_each(|part| sum.update(part));
        let first = format!("{FORMAT}{VERSION} sha256:{}\n", hex(&sum.finalize()));
        Ok([first.as_bytes(), &head, b"\n", &state].concat())
    }

    /// Reads the bytes of a file.
    pub fn read(bytes: &[u8]) -> Result<Self, BackupError> {
        let rest = bytes.strip_prefix(FORMAT.as_bytes()).ok_or(BackupError::Foreign)?;
        let (first, content) = line(rest).ok_or(BackupError::Damaged)?;
        let first = std::str::from_utf8(first).map_err(|_| BackupError::Damaged)?;
        let (version, sum) = first.split_once(' ').unwrap_or((first, ""));
        let version: u32 = version.parse().map_err(|_| BackupError::Damaged)?;
        if version > VERSION {
            let text = format!("format version {version}; this release supports up to {VERSION}");
            return Err(BackupError::Newer(text));
        }
        if sum != format!("sha256:{}", hex(&Sha256::digest(content))) {
            return Err(BackupError::Damaged);
        }
        let (head, snapshot) = line(content).ok_or(BackupError::Damaged)?;
        let backup: Self =
            serde_json::from_slice(head).map_err(|e| BackupError::Malformed(e.to_string()))?;
        let state = state::State::from_snapshot(snapshot).map_err(|why| {
            BackupError::Malformed(format!("{why}; created by mainstay {}", backup.release))
        })?;
        Ok(Self { view: state.view().clone(), ..backup })
    }
}

/// The first line, and what follows it.
fn line(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let end = bytes.iter().position(|byte| *byte == b'\n')?;
    Some((&bytes[..end], &bytes[end + 1..]))
}

/// Returns a backup of the current state to an administrator.
pub(super) async fn answer(
    State(joins): State<Arc<Joins>>,
    peer: Option<Extension<Peer>>,
    from: Asker,
) -> Result<Response, JoinRejection> {
    let peer = administrator(peer)?;
    joins.store.barrier().await.map_err(unavailable)?;
    let keys = joins.keys.borrow().clone();
    let backup = Backup {
        made_at: clock::now(),
        release: env!("CARGO_PKG_VERSION").to_owned(),
        configuration: serde_json::to_value(&joins.settings.active().config)
            .map_err(unavailable)?,
        ca_certificate: keys.ca.certificate().to_owned(),
        ca_key: keys.ca.key().to_owned(),
        token_key: keys.token_key.pem().to_owned(),
        age_key: joins.age_key.clone(),
        view: joins.store.view(),
    };
    // Some seconds of work for a large State.
    let bytes = tokio::task::spawn_blocking(move || backup.encode()).await;
    let bytes = bytes.map_err(unavailable)?.map_err(unavailable)?;
    let what = format!("{} created a backup that includes the cluster keys", peer.user);
    let done = audit::record(&joins.store, "BackupMade", None, what, from);
    let media = HeaderValue::from_static("application/octet-stream");
    Ok((done, [(header::CONTENT_TYPE, media)], bytes).into_response())
}

#[cfg(test)]
mod tests {
    use model::RequestId;
    use serde_json::json;
    use state::{ClusterConfig, Command, Entry, State};

    use super::*;

    fn backup() -> Backup {
        let mut state = State::default();
        let commands = vec![Command::Configure(ClusterConfig::with_id("first"))];
        state.apply(Entry::new(RequestId(1), Timestamp(5), commands));
        Backup {
            made_at: Timestamp(7),
            release: "0.1.0".into(),
            configuration: json!({ "names": ["a\nb"] }),
            ca_certificate: "C\n".into(),
            ca_key: "K\n".into(),
            token_key: "T".into(),
            age_key: None,
            view: state.view().clone(),
        }
    }

    #[test]
    fn backup_round_trips() {
        let bytes = backup().encode().unwrap();
        assert!(bytes.starts_with(b"mainstay backup 1 sha256:"));
        let read = Backup::read(&bytes).unwrap();
        assert_eq!((read.made_at, read.ca_key.as_str()), (Timestamp(7), "K\n"));
        assert_eq!(read.configuration, backup().configuration);
        assert_eq!(read.view.config(), backup().view.config());
        assert_eq!(read.encode().unwrap(), bytes);
    }

    /// A cluster must not be restored from a partial State, or from one that this release does not
    /// understand.
    #[test]
    fn corrupt_foreign_or_newer_backup_is_rejected() {
        let bytes = backup().encode().unwrap();
        let why = |bytes: &[u8]| Backup::read(bytes).map(drop).unwrap_err();
        for end in [bytes.len() - 1, bytes.len() / 2, 20] {
            assert_eq!(why(&bytes[..end]), BackupError::Damaged, "cut at {end}");
        }
        let mut flipped = bytes.clone();
        flipped[bytes.len() - 9] ^= 1;
        assert_eq!(why(&flipped), BackupError::Damaged);
        for other in [&b""[..], b"PK\x03\x04", b"age-encryption.org/v1\n"] {
            assert_eq!(why(other), BackupError::Foreign);
        }
        let newer = String::from_utf8(bytes).unwrap().replacen("backup 1 ", "backup 2 ", 1);
        let why = why(newer.as_bytes()).to_string();
        assert!(why.contains("newer mainstay") && why.contains("supports up to 1"), "{why}");
    }

    #[test]
    fn a_state_of_a_later_release_is_refused_with_its_release() {
        let backup = Backup { release: "9.0.0".into(), ..backup() };
        let head = serde_json::to_string(&backup).unwrap();
        let content = format!("{head}\n{}", json!({ "version": 999 }));
        let sum = hex(&Sha256::digest(&content));
        let file = format!("mainstay backup 1 sha256:{sum}\n{content}");
        let why = Backup::read(file.as_bytes()).map(drop).unwrap_err().to_string();
        assert!(why.contains("newer mainstay") && why.contains("9.0.0"), "{why}");
    }
}
