//! The files that persist a [`Fence`] across agent restarts.

use std::{
    fs, io,
    path::{Path, PathBuf},
    time::Duration,
};

use agent_core::fencing::{Fence, FenceRecord, uptime_at};
use model::{Clocks, Revision, Timestamp, fencing::Roster};
use pki::write_private;
use serde::{Deserialize, Serialize};

use crate::session::cache::read;

/// The file with the kernel's boot ID.
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

/// The lease files (on a tmpfs, because they change every few seconds) and the roster file (on
/// disk).
pub(super) struct FenceFiles {
    /// The start of the lease by the wall clock, which agents of every release read and write.
    heard: PathBuf,
    lease: PathBuf,
    roster: PathBuf,
    boot: String,
    /// The contents of the files.
    stored: FenceRecord,
}

#[derive(Serialize, Deserialize)]
struct LeaseFile {
    boot: String,
    renewal: Duration,
    /// The content of the file `heard` at that time. It differs after an older agent has run.
    heard: Timestamp,
}

impl FenceFiles {
    pub(super) fn new(dir: &Path, memory: &Path) -> Self {
        Self {
            heard: memory.join("heard.json"),
            lease: memory.join("lease.json"),
            roster: dir.join("roster.json"),
            // Without an id, only the tmpfs distinguishes one boot from the next.
            boot: fs::read_to_string(BOOT_ID).unwrap_or_default(),
            stored: FenceRecord::default(),
        }
    }

    /// Reads the files. Without them the node has neither a lease nor a roster, which is safe.
    pub(super) fn load(&mut self, clocks: Clocks) -> FenceRecord {
        let renewal = logged(self.load_renewal(clocks), &self.lease).flatten();
        let roster = logged(read::<Option<Roster>>(&self.roster), &self.roster).flatten().flatten();
        self.stored = FenceRecord { renewal, roster };
        self.stored.clone()
    }

    fn load_renewal(&self, clocks: Clocks) -> io::Result<Option<Duration>> {
        let Some(heard) = read::<Timestamp>(&self.heard)? else { return Ok(None) };
        Ok(match read::<LeaseFile>(&self.lease)?.filter(|lease| lease.heard == heard) {
            Some(lease) => (lease.boot == self.boot).then_some(lease.renewal),
            None => uptime_at(heard, clocks),
        })
    }

    /// Writes what has changed. After a failure, the next call tries again.
    pub(super) fn store(&mut self, fence: &Fence, clocks: Clocks) {
        if fence.roster() != self.stored.roster.as_ref()
            && logged(write(&self.roster, &fence.roster()), &self.roster).is_some()
        {
            self.stored.roster = fence.roster().cloned();
        }
        if fence.renewal() != self.stored.renewal
            && let Some((renewal, heard)) = fence.renewal().zip(fence.heard_at(clocks))
        {
            let lease = LeaseFile { boot: self.boot.clone(), renewal, heard };
            let written = write(&self.lease, &lease).and_then(|()| write(&self.heard, &heard));
            if logged(written, &self.lease).is_some() {
                self.stored.renewal = Some(renewal);
            }
        }
    }

    /// The serial of the roster on the disk.
    pub(super) fn stored_roster(&self) -> Option<Revision> {
        self.stored.roster.as_ref().map(|roster| roster.serial)
    }
}

fn write(path: &Path, value: &impl Serialize) -> io::Result<()> {
    write_private(path, &serde_json::to_vec(value)?)
}

fn logged<T>(result: io::Result<T>, path: &Path) -> Option<T> {
    let log = |error: &io::Error| {
        tracing::warn!(
            event = "a file of the fence cannot be used", ?path, %error,
            "cannot read or write a node fencing state file; check the data directory"
        );
    };
    result.inspect_err(log).ok()
}

#[cfg(test)]
mod tests {
    use agent_core::fencing::LEASE;
    use model::NodeName;

    use super::*;

    fn clocks(wall: i64, uptime: u64) -> Clocks {
        Clocks { now: Timestamp(wall * 1000), uptime: Duration::from_secs(uptime) }
    }

    /// Must not happen: a lease restarts because the clock was changed while no agent was running.
    #[test]
    fn a_lease_keeps_its_age_across_restarts() {
        let dir = tempfile::tempdir().unwrap();
        let files = || FenceFiles::new(dir.path(), dir.path());
        let node = NodeName::new("a");
        let roster =
            Roster { cluster: "one".into(), serial: Revision(7), members: [node.clone()].into() };
        let mut fence = Fence::new(node, LEASE, FenceRecord::default(), Duration::ZERO);
        fence.renew(Timestamp(5_000_000), Some(roster.clone()), clocks(5000, 100));
        let mut first = files();
        first.store(&fence, clocks(5000, 100));
        assert_eq!(first.stored_roster(), Some(Revision(7)));

        let renewal = Some(Duration::from_secs(100));
        assert_eq!(files().load(clocks(5001, 900)), FenceRecord { renewal, roster: Some(roster) });
        let mut rebooted = FenceFiles { boot: "another".into(), ..files() };
        assert_eq!(rebooted.load(clocks(5050, 110)).renewal, None);

        // The state that an older agent leaves behind.
        fs::write(dir.path().join("heard.json"), "5500000").unwrap();
        assert_eq!(files().load(clocks(5510, 610)).renewal, Some(Duration::from_secs(600)));
        assert_eq!(files().load(clocks(1000, 610)).renewal, None);

        fence.set_cluster("two");
        first.store(&fence, clocks(5510, 610));
        assert_eq!(files().load(clocks(5510, 610)).roster, None);
    }

    /// Must not happen: the leader retires a roster that a restarted agent uses again.
    #[test]
    fn unpersisted_roster_is_not_acknowledged() {
        let memory = tempfile::tempdir().unwrap();
        let mut files = FenceFiles::new(&memory.path().join("missing"), memory.path());
        let roster = Roster { cluster: "one".into(), serial: Revision(7), members: [].into() };
        let record = FenceRecord { renewal: None, roster: Some(roster) };
        let fence = Fence::new(NodeName::new("a"), LEASE, record, Duration::ZERO);
        files.store(&fence, clocks(0, 0));
        assert_eq!(files.stored_roster(), None);
    }
}
