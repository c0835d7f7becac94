//! Writes a plan as a note on the tip of every branch of a source other than the synced one
//! (docs/adr/0022-plan-notes.md).
//!
//! A note follows from two commits, the tip and the applied commit, and names the applied commit.
//! So the server keeps no state: a leader that finds the right note writes none.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use git::{Mirror, PLAN_NOTES_REFERENCE};
use model::CommitId;
use state::View;
use tokio::{sync::Notify, time::Instant};
use tokio_util::sync::CancellationToken;

use super::preview::{PlanMode, Preview};
use crate::{
    cancellation::cancel_on_drop, clock, error::Error, fetch::moved, source::SourceSync,
    write_back::proposal::WRITE_BRANCHES,
};

/// Maximum number of branches that are planned before their notes are pushed. A plan takes some 10
/// ms, so the first branch does not wait long for the others.
const BRANCHES_MAX: usize = 16;

/// Days after which the tip of a branch gets no plan anymore.
const TIP_DAYS_MAX: i64 = 30;

/// Milliseconds that a round waits for further changes: one push moves several refs.
const GATHER_MS: u64 = 100;

/// Seconds that one exchange with the remote may take.
const REMOTE_SECONDS_MAX: u64 = 60;

/// The prefix of branches that only mainstay writes.
const OURS: &str = "mainstay/";

/// The time for the plan of one branch of a team's source. Whoever can push a branch starts one.
const TEAM_PLAN_TIME_MAX: Duration = Duration::from_secs(60);

/// The time until the branches of a team's source are planned again after its repository has
/// rejected the notes: its key may be read-only.
const REJECTED_PAUSE: Duration = Duration::from_secs(3600);

/// Writes plan notes.
pub struct Previewer {
    importer: Arc<SourceSync>,
    /// The planned tips, each with the applied commit of its plan; the notes of these plans are
    /// written.
    planned: BTreeMap<String, (CommitId, CommitId)>,
    /// Whether the notes of earlier leaders were fetched.
    has_notes: bool,
}

impl Previewer {
    /// Plans branches of the given source.
    pub fn new(importer: Arc<SourceSync>) -> Self {
        Self { importer, planned: BTreeMap::new(), has_notes: false }
    }

    /// Plans whenever a branch may have moved, or the applied commit has changed, while this server
    /// leads, until `stop`.
    pub async fn run(mut self, nudge: Arc<Notify>, stop: CancellationToken) {
        let mut roles = self.importer.store.roles();
        let mut views = self.importer.store.views();
        let mut watch = None;
        let mut failures = 0;
        loop {
            let head = self.importer.applied_commit(&views.borrow_and_update());
            let (mut more, mut rest, start) = (false, Duration::ZERO, Instant::now());
            if self.importer.store.is_leader() {
                self.importer.renew_watch(&mut watch, None);
                let Some(result) = stop.run_until_cancelled(self.round()).await else { return };
                let is_of_team = !self.importer.is_main();
                // A team's branches get at most half of a core.
                rest = if is_of_team { start.elapsed() } else { rest };
                match result {
                    Ok(left) => (more, failures) = (left, 0),
                    Err(Error::Git(error)) if is_of_team && error.is_rejection() => {
                        tracing::info!(event = "plan notes rejected", source = self.importer.name, %error);
                        rest = REJECTED_PAUSE;
                    }
                    Err(error) => {
                        failures += 1;
                        tracing::warn!(
                            event = "branches not planned", source = self.importer.name, %error, attempt = failures,
                            "cannot compute plans for Git branches; will retry"
                        );
                    }
                }
            } else {
                self.planned.clear();
                self.has_notes = false;
            }
            let pause = self.importer.poll_delay(failures);
            tokio::select! {
                () = stop.cancelled() => return,
                () = std::future::ready(()), if more => {}
                () = nudge.notified() => {}
                () = moved(&mut watch) => {}
                moved = views.wait_for(|view| self.importer.applied_commit(view) != head) => if moved.is_err() { return },
                changed = roles.changed() => if changed.is_err() { return },
                () = tokio::time::sleep(pause) => {}
            }
            tokio::select! {
                () = stop.cancelled() => return,
                () = tokio::time::sleep(rest.max(Duration::from_millis(GATHER_MS))) => {}
            }
        }
    }

    /// Plans the due branches, at most [`BRANCHES_MAX`]; returns whether more are due.
    async fn round(&mut self) -> Result<bool, Error> {
        let view = self.importer.store.view();
        let (Some(base), Some(config)) = (self.importer.applied_commit(&view), view.config())
        else {
            return Ok(false);
        };
        let cluster = config.cluster_id.clone();
        let tips = self.tips(!self.has_notes).await?;
        self.has_notes = true;
        self.planned.retain(|name, _| tips.contains_key(name));
        let mut due = tips.into_iter().filter(|(name, tip)| {
            self.planned.get(name).is_none_or(|(t, b)| (t, b) != (tip, &base))
        });
        let now: Vec<(String, CommitId)> = due.by_ref().take(BRANCHES_MAX).collect();
        let more = due.next().is_some();
        let mut notes = BTreeMap::new();
        for (_, tip) in &now {
            let limit = if self.importer.is_main() { Duration::MAX } else { TEAM_PLAN_TIME_MAX };
            let note = cancel_on_drop(self.note(tip, &view, &base, &cluster));
            let note = tokio::time::timeout(limit, note).await.unwrap_or(Ok(None))?;
            notes.extend(note.map(|text| (tip.clone(), text)));
        }
        self.write(notes).await?;
        self.planned.extend(now.into_iter().map(|(name, tip)| (name, (tip, base.clone()))));
        Ok(more)
    }

    /// The branches that may be merged.
    async fn tips(&self, first: bool) -> Result<BTreeMap<String, CommitId>, Error> {
        let (mirror, reference) = (self.importer.mirror.clone(), self.importer.plan_notes());
        let oldest = clock::now().plus_seconds(-TIP_DAYS_MAX * 86_400);
        let fetch = move || {
            let within = Duration::from_secs(REMOTE_SECONDS_MAX);
            if first {
                mirror.fetch_notes(&reference, within)?;
            }
            let mut tips = mirror.branches(&|name| is_planned(&mirror, name), within)?;
            let reader = mirror.reader()?;
            tips.retain(|_, tip| reader.commit(tip).is_ok_and(|c| c.committer.at >= oldest));
            Ok::<_, git::Error>(tips)
        };
        Ok(tokio::task::spawn_blocking(fetch).await??)
    }

    /// The note that is missing for a tip.
    async fn note(
        &self,
        tip: &CommitId,
        view: &View,
        base: &CommitId,
        cluster: &str,
    ) -> Result<Option<String>, Error> {
        let (mirror, on) = (self.importer.mirror.clone(), tip.clone());
        let reference = self.importer.plan_notes();
        let there = move || mirror.note(&reference, &on);
        let there = tokio::task::spawn_blocking(there).await??;
        if there.is_some_and(|note| report::is_note_of(&note, base, cluster)) {
            return Ok(None);
        }
        Ok(match self.importer.preview(tip, view, PlanMode::Merged).await? {
            Preview::Contained => None,
            Preview::Conflict(files) => Some(report::unmergeable(&files, base, cluster)),
            Preview::Plan(plan) => Some(report::plan_note(&plan, base, cluster)),
        })
    }

    async fn write(&self, notes: BTreeMap<CommitId, String>) -> Result<(), Error> {
        if notes.is_empty() {
            return Ok(());
        }
        let count = notes.len();
        self.importer.write_notes(self.importer.plan_notes(), notes).await?;
        tracing::info!(
            event = "branches planned",
            source = self.importer.name,
            notes = count,
            "wrote plans for branches to Git notes"
        );
        Ok(())
    }
}

impl SourceSync {
    /// The ref with the plans of the source's branches.
    pub(super) fn plan_notes(&self) -> String {
        format!("{PLAN_NOTES_REFERENCE}{}", leader::notes_suffix(&self.store.view(), &self.name))
    }
}

/// Whether a branch gets plans: it is not the desired branch, and of mainstay's own it is one with
/// a write that waits for a merge.
pub(crate) fn is_planned(mirror: &Mirror, name: &str) -> bool {
    let desired = mirror.followed();
    desired.is_none_or(|followed| followed.strip_prefix("refs/heads/") != Some(name))
        && (!name.starts_with(OURS) || name.starts_with(WRITE_BRANCHES))
}
