//! Initializes the Raft log of a single-server cluster from an older State: a backup, or a log that
//! lost entries that no other server has.
//!
//! The new log is written next to the server's log and then moved into place, so that an
//! interruption leaves the server either unchanged or with the complete new log.

use std::{fs, path::Path, sync::Arc, time::Duration};

use config::ServerConfig;
use model::RequestId;
use raft::{RaftNode, TcpDial};
use state::View;

use crate::{
    Error, clock,
    configuration::{
        controllers::timing,
        log::{LOG, advertised, raft_config},
    },
    state_machine::StateMachine,
};

/// The directory in which the new log is written.
const NEW_LOG: &str = "log.new";

/// The directory to which a log that lost entries is moved.
const DAMAGED_LOG: &str = "log.damaged";

/// Interval for checking whether the first snapshot has replaced the log entries.
const LOOK: Duration = Duration::from_millis(20);

/// Initializes the Raft log from `view` on a server that has none.
pub async fn init_from(dir: &Path, config: &ServerConfig, view: &View) -> Result<(), Error> {
    write_new(dir, config, view).await?;
    put_new(dir)
}

/// The State in a stopped server's data directory, regardless of what other servers had.
pub async fn view_of_data_dir(dir: &Path, config: &ServerConfig) -> Result<View, Error> {
    let (machine, views) = StateMachine::new();
    raft::salvage(&raft_config(dir, config, config.listen), machine).await?;
    Ok(views.borrow().clone())
}

/// Continues without the lost entries of a corrupted log, as [`ServerConfig::accept_loss`]
/// requests.
///
/// Agents and clients have seen changes that are now lost. If this is the only server, it continues
/// as a new cluster, so that they notice; the corrupted log stays in the directory. With other
/// servers, Raft decides which entries are valid.
pub async fn accept_loss(dir: &Path, config: &ServerConfig) -> Result<(), Error> {
    let strict = ServerConfig { accept_loss: false, ..config.clone() };
    let open = async |config: &ServerConfig| {
        let (machine, views) = StateMachine::new();
        let config = raft_config(dir, config, advertised(config, config.listen));
        let node = RaftNode::start(config, machine, Arc::new(TcpDial)).await?;
        Ok::<_, raft::Error>((node, views))
    };
    match open(&strict).await {
        Ok((node, _)) => return Ok(node.shutdown().await?),
        Err(raft::Error::Damaged { .. }) => {}
        Err(error) => return Err(error.into()),
    }
    let (node, views) = open(config).await?;
    // The members are known once the Raft node has responded.
    let is_alone = node.is_initialized().await? && node.members().len() == 1;
    let read = if is_alone { node.read_barrier().await.map(drop) } else { Ok(()) };
    let view = views.borrow().clone();
    node.shutdown().await?;
    read.map_err(|error| Error::Config(format!("cannot read the rest of the Raft log: {error}")))?;
    if is_alone {
        write_new(dir, config, &view).await?;
        put_new(dir)?;
        tracing::warn!(
            event = "goes on without lost entries",
            kept = DAMAGED_LOG,
            "resumed from a damaged Raft log; recent writes may be lost"
        );
    }
    Ok(())
}

/// Puts a new log in its place after an interruption between the two moves of [`put_new`].
pub(crate) fn finish(dir: &Path) -> Result<(), Error> {
    match dir.join(LOG).exists() || !dir.join(NEW_LOG).exists() {
        true => Ok(()),
        false => put_new(dir),
    }
}

/// Writes a log whose first snapshot contains the State that continues from `view`.
async fn write_new(dir: &Path, config: &ServerConfig, view: &View) -> Result<(), Error> {
    let (cluster, request) = (rand::random(), RequestId(rand::random()));
    let return_seconds = timing(&config.timing).node_return_seconds;
    let (state, refused) = leader::resumed(view, cluster, request, clock::now(), return_seconds);
    for refusal in refused {
        tracing::warn!(
            event = "not prepared", %refusal,
            "a recovery step for the damaged Raft log was rejected; check the cluster state"
        );
    }
    let new = dir.join(NEW_LOG);
    if new.exists() {
        fs::remove_dir_all(&new).map_err(|e| moving(&new, e))?;
    }
    let address = advertised(config, config.listen);
    // No entry that the snapshot covers may stay: a server that joins would apply those to an empty
    // State, and never get the snapshot.
    let raft_config =
        raft::Config { dir: new, keep_entries: 0, ..raft_config(dir, config, address) };
    let (machine, _views) = StateMachine::of(state);
    let node = RaftNode::start(raft_config, machine, Arc::new(TcpDial)).await?;
    node.init_single().await?;
    // A snapshot needs an entry that it covers.
    node.read_barrier()
        .await
        .map_err(|error| Error::Config(format!("cannot start the new Raft log: {error}")))?;
    node.compact().await?;
    let written = async {
        while node.metrics().purged_index.is_none() {
            tokio::time::sleep(LOOK).await;
        }
    };
    tokio::select! {
        () = written => {}
        why = node.stopped() => return Err(Error::Raft(raft::Error::Stopped(why))),
    }
    Ok(node.shutdown().await?)
}

fn put_new(dir: &Path) -> Result<(), Error> {
    let [log, new, damaged] = [LOG, NEW_LOG, DAMAGED_LOG].map(|name| dir.join(name));
    if log.exists() {
        if damaged.exists() {
            fs::remove_dir_all(&damaged).map_err(|e| moving(&damaged, e))?;
        }
        fs::rename(&log, &damaged).map_err(|e| moving(&log, e))?;
    }
    fs::rename(&new, &log).map_err(|e| moving(&new, e))?;
    fs::File::open(dir).and_then(|dir| dir.sync_all()).map_err(|e| moving(dir, e))
}

fn moving(path: &Path, cause: std::io::Error) -> Error {
    Error::File { field: "Raft log directory", path: path.display().to_string(), cause }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::ConfigMap;
    use model::{Key, Object, Revision, Timestamp};
    use serde_json::json;
    use state::{ClusterConfig, Command, Entry, Expect, Op, Outcome, Part, State};
    use tokio::sync::watch;

    use super::*;

    const NOW: Timestamp = Timestamp(1_790_000_000_000);

    fn config() -> ServerConfig {
        ServerConfig { listen: ([127, 0, 0, 1], 6443).into(), ..ServerConfig::default() }
    }

    fn put(name: &str) -> Command {
        let value = json!({
            "apiVersion": "v1", "kind": "ConfigMap",
            "metadata": { "name": name, "namespace": "shop" }, "data": { "a": "x".repeat(1000) },
        });
        let object = Object::from_value(&value).unwrap();
        Command::Write(vec![Op::Put { object, expect: Expect::Absent, part: Part::Main }])
    }

    async fn start(
        dir: &Path,
        accept_loss: bool,
    ) -> Result<(RaftNode<StateMachine>, watch::Receiver<View>), raft::Error> {
        let (machine, views) = StateMachine::new();
        let config = ServerConfig { accept_loss, ..config() };
        let config = raft_config(dir, &config, config.listen);
        let node = RaftNode::start(config, machine, Arc::new(TcpDial)).await?;
        Ok((node, views))
    }

    async fn propose(node: &RaftNode<StateMachine>, command: Command) {
        let entry = Entry::new(RequestId(rand::random()), NOW, vec![command]);
        let outcomes = node.propose(serde_json::to_vec(&entry).unwrap()).await.unwrap();
        assert!(matches!(outcomes[..], [Outcome::Done(_)]), "{outcomes:?}");
    }

    fn has(view: &View, name: &str) -> bool {
        view.object(&Key::of::<ConfigMap>("shop", name)).is_some()
    }

    fn id(view: &View) -> String {
        view.config().unwrap().cluster_id.clone()
    }

    #[tokio::test]
    async fn server_starts_from_restored_state_and_accepts_writes() {
        let dir = tempfile::tempdir().unwrap();
        let mut state = State::default();
        let commands = vec![Command::Configure(ClusterConfig::with_id("first")), put("a")];
        state.apply(Entry::new(RequestId(1), NOW, commands));
        init_from(dir.path(), &config(), state.view()).await.unwrap();
        let mut revision = Revision(0);
        for name in ["b", "c"] {
            let (node, views) = start(dir.path(), false).await.unwrap();
            assert!(node.is_initialized().await.unwrap());
            node.read_barrier().await.unwrap();
            let view = views.borrow().clone();
            assert!(has(&view, "a") && id(&view) != "first" && view.revision() >= revision);
            assert_eq!(node.members()[0].address, "127.0.0.1:6443");
            let metrics = node.metrics();
            assert!(metrics.purged_index.is_some(), "others get the snapshot: {metrics:?}");
            propose(&node, put(name)).await;
            revision = views.borrow().revision();
            node.shutdown().await.unwrap();
        }
        let (node, views) = start(dir.path(), false).await.unwrap();
        node.read_barrier().await.unwrap();
        assert!(["a", "b", "c"].iter().all(|name| has(&views.borrow(), name)));
        node.shutdown().await.unwrap();
    }

    /// The prefix of each log record.
    const RECORD: &[u8] = b"LWSM";

    /// Flips a byte of the n-th large entry of the log.
    fn damage(dir: &Path, n: usize) {
        let path = dir.join(LOG).join("log/0000000000000001.wal");
        let mut bytes = fs::read(&path).unwrap();
        assert!(!bytes.windows(13).any(|part| part == b"in-the-middle"), "in plain");
        let len = |at: usize| u32::from_le_bytes(bytes[at + 8..at + 12].try_into().unwrap());
        let records = (0..bytes.len() - 12).filter(|at| bytes[*at..].starts_with(RECORD));
        let at = records.filter(|at| len(*at) > 1000).nth(n).unwrap();
        bytes[at + 100] ^= 0xff;
        fs::write(path, bytes).unwrap();
    }

    /// Agents and clients must not mistake a cluster that lost changes for the one they know.
    #[tokio::test]
    async fn accepting_log_loss_changes_the_cluster_id_and_keeps_an_intact_log() {
        let dir = tempfile::tempdir().unwrap();
        let (node, views) = start(dir.path(), false).await.unwrap();
        node.init_single().await.unwrap();
        propose(&node, Command::Configure(ClusterConfig::with_id("first"))).await;
        for name in ["a", "in-the-middle", "last"] {
            propose(&node, put(name)).await;
        }
        let before = views.borrow().revision();
        node.shutdown().await.unwrap();

        let accepting = ServerConfig { accept_loss: true, ..config() };
        accept_loss(dir.path(), &accepting).await.unwrap();
        assert!(!dir.path().join(DAMAGED_LOG).exists(), "nothing was lost");

        damage(dir.path(), 1);
        assert!(matches!(start(dir.path(), false).await, Err(raft::Error::Damaged { .. })));
        accept_loss(dir.path(), &accepting).await.unwrap();
        let (node, views) = start(dir.path(), false).await.unwrap();
        node.read_barrier().await.unwrap();
        let view = views.borrow().clone();
        assert!(has(&view, "a") && !has(&view, "in-the-middle") && !has(&view, "last"));
        assert!(id(&view) != "first" && view.changes_since(before).is_none());
        node.shutdown().await.unwrap();

        // The process exited between the two moves.
        fs::rename(dir.path().join(LOG), dir.path().join(NEW_LOG)).unwrap();
        finish(dir.path()).unwrap();
        assert!(dir.path().join(LOG).exists() && !dir.path().join(NEW_LOG).exists());
    }
}
