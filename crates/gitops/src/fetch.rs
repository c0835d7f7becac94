//! Step 1: fetches from the remote into the source's mirror, and maintains the mirror.

use std::time::Duration;

use delivery::{units, unpushed};
use git::{Reference, watch::Watch};
use kinds::{Commit, GitReference};
use leader::poll_after;
use model::{CommitId, CommitName};

use crate::{
    error::Error, render::charts::applied_credentials, source::SourceSync,
    write_back::repository::load_unpushed,
};

/// Seconds between two fetches without a notification, unless the source sets an interval.
const INTERVAL_SECONDS: i64 = 30;

impl SourceSync {
    /// Fetches from the remote.
    pub(crate) async fn fetch(&self) -> Result<git::Fetched, Error> {
        let fetched = self.fetch_within(self.fetch_time).await;
        let applied = || unpushed::base(&self.store.view(), &self.name);
        if let Some(tip) = fetched.as_ref().ok().map(|one| one.tip.clone()).or_else(applied) {
            self.list_committing_accounts(tip).await;
        }
        fetched
    }

    pub(crate) async fn fetch_within(&self, within: Duration) -> Result<git::Fetched, Error> {
        let mirror = self.mirror.clone();
        Ok(tokio::task::spawn_blocking(move || mirror.fetch(within)).await??)
    }

    /// Fetches the applied commits of the source and its units into the mirror of a follower,
    /// without checking them, so that this server can roll them back if it leads later while the
    /// remote is unreachable.
    pub(crate) async fn prefetch(&self) {
        let view = self.store.view();
        let units = units::of(&view, &self.name).map(|(unit, _)| unit.key().name.as_str());
        let names: Vec<String> = units.chain([self.name.as_str()]).map(str::to_owned).collect();
        let heads: Vec<CommitId> = names.iter().filter_map(|n| unpushed::base(&view, n)).collect();
        if heads.is_empty() {
            return;
        }
        let (mirror, within) = (self.mirror.clone(), self.fetch_time);
        let context = self.render_context(&view);
        let fetch = move || {
            let has_all = |reader: git::Reader| heads.iter().all(|id| reader.commit(id).is_ok());
            if !mirror.reader().is_ok_and(has_all) {
                mirror.fetch(within)?;
            }
            names.iter().try_for_each(|name| load_unpushed(&mirror, &view, name))?;
            context.charts.prefetch(context.cluster(), || applied_credentials(&context));
            context.bases.prefetch()
        };
        if let Ok(Err(error)) = tokio::task::spawn_blocking(fetch).await {
            tracing::debug!(event = "mirror not kept up", source = self.name, %error);
        }
    }

    /// Watches one ref, or all refs, of a remote on this host, unless `watch` already does. The
    /// repository may have been missing or replaced.
    pub(crate) fn renew_watch(&self, watch: &mut Option<Watch>, reference: Option<&str>) {
        let Some(path) = self.mirror.remote().local_path() else { return };
        if watch.as_ref().is_none_or(Watch::is_stale) {
            let failed = |error: &_| {
                tracing::warn!(
                    event = "no watch, polling only", %error,
                    "cannot watch the local Git repository; falling back to polling"
                )
            };
            *watch = Watch::start(&path, reference).inspect_err(failed).ok();
        }
    }

    /// The time until the next fetch when nothing happens.
    pub(crate) fn poll_delay(&self, failures: u32) -> Duration {
        let every = self.spec.interval_seconds.unwrap_or(INTERVAL_SECONDS).max(1);
        let every = Duration::from_secs(every.unsigned_abs());
        poll_after(every, failures, rand::random())
    }

    /// Packs the mirror, and keeps every commit that State still knows.
    pub(crate) async fn repack(&self) {
        // A commit that is being made is not known to State yet.
        let _lock = self.commit_lock.lock().await;
        let Ok(_no_unit_commits) = self.unrecorded_commits.try_write() else { return };
        let view = self.store.view();
        let known = view.list::<Commit>(None).map(|(object, _)| &object.key().name);
        let keep = known.filter_map(|name| Some(CommitName::parse(name)?.id));
        let keep: Vec<CommitId> = keep.collect();
        let mirror = self.mirror.clone();
        let context = self.render_context(&view);
        let tidy = move || {
            if let Err(error) = context.charts.prune(context.cluster()) {
                tracing::warn!(
                    event = "charts not pruned", source = context.source, %error,
                    "cannot remove unused Helm charts from the cache; they still use disk space"
                );
            }
            context.bases.tidy(&view)?;
            mirror.tidy(&keep)
        };
        match tokio::task::spawn_blocking(tidy).await {
            Ok(Ok(false)) => {}
            Ok(Ok(true)) => tracing::info!(
                event = "mirror packed",
                source = self.name,
                "repacked the local Git mirror"
            ),
            Ok(Err(error)) => {
                tracing::warn!(
                    event = "mirror not packed", source = self.name, %error,
                    "cannot repack the local Git mirror; it may use more disk space"
                );
            }
            Err(error) => tracing::warn!(
                event = "mirror not packed", source = self.name, %error,
                "cannot repack the local Git mirror; it may use more disk space"
            ),
        }
    }
}

/// Waits until a ref moves; forever when no ref is watched.
pub(crate) async fn moved(watch: &mut Option<git::watch::Watch>) {
    match watch {
        Some(some) => {
            if some.moved().await.is_none() {
                *watch = None;
            }
        }
        None => std::future::pending().await,
    }
}

/// The branch name that means the default branch of the remote.
pub const OWN_BRANCH: &str = "HEAD";

/// The reference that a source follows; `main` if it names none.
pub fn reference(reference: &GitReference) -> Result<Reference, String> {
    match (&reference.branch, &reference.tag, &reference.commit) {
        (None, None, None) => Ok(Reference::Branch("main".to_owned())),
        (Some(branch), None, None) if branch == OWN_BRANCH => Ok(Reference::Own),
        (Some(branch), None, None) => {
            Ok(Reference::Branch(branch.trim_start_matches("refs/heads/").to_owned()))
        }
        (None, Some(tag), None) => {
            Ok(Reference::Tag(tag.trim_start_matches("refs/tags/").to_owned()))
        }
        (None, None, Some(commit)) => CommitId::parse(commit)
            .map(Reference::Commit)
            .ok_or_else(|| format!("source.reference.commit: {commit:?} is not a full commit ID")),
        _ => Err("source.reference: specify exactly one of branch, tag or commit".into()),
    }
}
