//! Reports the health and the metrics of this server and of the Raft group.

use std::sync::atomic::Ordering;

use apiserver::{Check, HealthBackend};
use futures_util::{FutureExt, future::BoxFuture};
use raft::{FSYNC_BUCKETS_SECONDS, FsyncTimes};
use report::{LogFacts, Sample, Spread};

use super::Backend;
use crate::membership::silence::{losses_tolerated, printed_member, with_reachability};

impl HealthBackend for Backend {
    fn log(&self) -> LogFacts {
        let metrics = self.store.node().metrics();
        let role = self.store.roles().borrow().clone();
        let members = self.store.members().into_iter().map(|m| printed_member(&m, None));
        LogFacts {
            server: format!("{:016x}", metrics.id),
            role: if role.is_leader { "leader" } else { "follower" }.to_owned(),
            leader: role.leader.map(|l| format!("{:016x}", l.id)),
            term: metrics.term,
            last_log_index: metrics.last_log_index.unwrap_or_default(),
            applied_index: metrics.applied_index.unwrap_or_default(),
            members: members.collect(),
            losses_tolerated: None,
        }
    }

    fn servers(&self) -> BoxFuture<'_, LogFacts> {
        let facts = with_reachability(&self.store, &self.leader_silence, self.log());
        facts.then(|facts| self.impaired.mark(&self.store, facts)).boxed()
    }

    fn checks(&self) -> BoxFuture<'_, Vec<Check>> {
        let metrics = self.store.node().metrics();
        let full = "the disk is full; free up space in the data directory".to_owned();
        let healing = "a corrupted part of the Raft log is being fetched again".to_owned();
        let checks = async move {
            let servers = with_reachability(&self.store, &self.leader_silence, self.log()).await;
            vec![
                Check { name: "leader", failed: servers.unwritable() },
                Check { name: "disk", failed: metrics.storage_full.then_some(full) },
                Check { name: "log", failed: metrics.healing_index.is_some().then_some(healing) },
                Check { name: "sealed", failed: self.opener.failure() },
            ]
        };
        checks.boxed()
    }

    fn samples(&self) -> Vec<Sample> {
        let metrics = self.store.node().metrics();
        let count = |n: &std::sync::atomic::AtomicU64| n.load(Ordering::Relaxed) as f64;
        let imports = self.main_source.stats();
        let round = count(&self.drives.round_micros) / 1e6;
        let older_keys = self.store.node().needs_older_keys();
        let mut samples = vec![
            Sample::new("mainstay_driver_oversized_objects", &[], count(&self.drives.oversized)),
            Sample::new("mainstay_driver_round_seconds", &[], round),
            Sample::new("mainstay_driver_rounds_total", &[], count(&self.drives.rounds)),
            Sample::new(
                "mainstay_export_commits_total",
                &["done"],
                count(&self.status_writes.commits),
            ),
            Sample::new(
                "mainstay_export_commits_total",
                &["failed"],
                count(&self.status_writes.failures),
            ),
            Sample::new("mainstay_notify_deliveries_total", &["done"], count(&self.notices.done)),
            Sample::new(
                "mainstay_notify_deliveries_total",
                &["failed"],
                count(&self.notices.failed),
            ),
            Sample::new(
                "mainstay_notify_deliveries_total",
                &["dropped"],
                count(&self.notices.dropped),
            ),
            Sample::new("mainstay_source_fetches_total", &["done"], count(&imports.answers)),
            Sample::new("mainstay_source_fetches_total", &["failed"], count(&imports.failures)),
            Sample::new("mainstay_agents_connected", &[], self.agents.sessions() as f64),
            Sample::new("mainstay_raft_disk_slow", &[], metrics.disk_slow.into()),
            Sample::new("mainstay_raft_older_keys_needed", &[], older_keys.into()),
            Sample::new("mainstay_raft_storage_full", &[], metrics.storage_full.into()),
            Sample::new("mainstay_state_quota_bytes", &[], self.store.quota().bytes as f64),
            fsyncs(&metrics.fsync),
        ];
        let tolerated = losses_tolerated(&self.store);
        samples.extend(
            tolerated.map(|n| Sample::new("mainstay_raft_losses_tolerated", &[], n as f64)),
        );
        let free = self.store.node().free_bytes().ok();
        samples
            .extend(free.map(|n| Sample::new("mainstay_raft_disk_available_bytes", &[], n as f64)));
        samples.extend(self.agents.samples());
        samples.extend(self.settings.active().issuers.samples());
        samples.extend(self.settings.samples());
        for (kind, count) in self.main_source.drift_corrections() {
            let count = count as f64;
            samples.push(Sample::new("mainstay_drift_corrections_total", &[&kind], count));
        }
        for (peer, seen) in &metrics.peers {
            let peer = format!("{peer:016x}");
            let lag = seen.lag_entries as f64;
            samples.push(Sample::new("mainstay_raft_peer_lag_entries", &[&peer], lag));
        }
        samples
    }
}

/// The fsync durations of the Raft log. The log counts each fsync in one bucket; histogram buckets
/// are cumulative.
fn fsyncs(times: &FsyncTimes) -> Sample {
    let mut below = 0;
    let bucket = |(bound, count): (&f64, &u64)| {
        below += count;
        (*bound, below)
    };
    let buckets = FSYNC_BUCKETS_SECONDS.iter().zip(&times.buckets).map(bucket).collect();
    let spread = Spread { buckets, count: times.count };
    Sample::histogram("mainstay_raft_fsync_seconds", &[], times.sum_seconds, spread)
}
