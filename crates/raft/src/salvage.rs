//! Reads the state from the directory of a stopped server, for a cluster whose other servers are
//! permanently lost: without a quorum, the server itself can never become leader again.

use std::path::Path;

use openraft::{EntryPayload, RaftLogReader};

use super::{
    Error, StateMachine,
    log::{Log, next_of},
    snapshot::Snapshots,
    start::{lock_dir, open_log},
    types::term_of,
    values::Config,
};

/// Brings `machine` to the state after the last entry in the directory.
///
/// It is no longer possible to tell which of the last entries a quorum had. All of them are
/// applied, because any of them may have been acknowledged. The directory is repaired as on
/// startup.
pub async fn salvage<M: StateMachine>(config: &Config, mut machine: M) -> Result<M, Error> {
    if !config.dir.join("log").exists() {
        return Err(Error::Config(format!("{} contains no Raft log", config.dir.display())));
    }
    let lock = lock_dir(&config.dir).await?;
    let (snapshots, log) = open_log(config, &config.key_file.open()?, lock)?;
    let read = replay(&config.dir, &snapshots, log.clone(), &mut machine).await;
    let closed = tokio::task::spawn_blocking(move || log.close()).await;
    closed.map_err(|error| Error::Stopped(error.to_string()))?;
    read.map(|()| machine)
}

async fn replay<M: StateMachine>(
    dir: &Path,
    snapshots: &Snapshots,
    mut log: Log,
    machine: &mut M,
) -> Result<(), Error> {
    let at = format!("cannot read the Raft log in {}", dir.display());
    let mut next = 0;
    if let Some((meta, data)) = snapshots.read().map_err(Error::io(&at))? {
        machine.restore(&data).map_err(Error::Refused)?;
        next = next_of(meta.last_log_id);
    }
    loop {
        let entries = log.limited_get_log_entries(next, u64::MAX).await.map_err(Error::io(&at))?;
        let Some(last) = entries.last().map(|entry| entry.log_id.index) else { break };
        for entry in entries {
            if let EntryPayload::Normal(command) = entry.payload {
                let (index, term) = (entry.log_id.index, term_of(&entry.log_id));
                machine.apply(index, term, &command.0).map_err(Error::Refused)?;
            }
        }
        next = last + 1;
    }
    machine.applied_batch(next.saturating_sub(1));
    Ok(())
}
