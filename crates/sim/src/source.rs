//! The leader's work for the sources that the cluster tracks, as directed by [`leader`].

use std::{collections::BTreeSet, time::Duration};

use controllers::{recall::PreviousCluster, survivors::Patience};
use delivery::{admit, admit::Candidate, drift, rebuild, trailers};
use kinds::GitSourceSpec;
use leader::{CommitSync, CommitSyncWork, RepairWork, Tip, Verdict, poll_after};
use model::{CommitId, Key};
use state::{Command, MAIN_SOURCE, View};

use super::{
    event::SimEvent,
    leadership::{FollowedSource, SourceWork},
    repository::UNREACHABLE,
    world::World,
};

/// The time between two fetches without a hook (as in `gitops`).
const POLL: Duration = Duration::from_secs(30);

/// Why a poll failed: a reason and a message.
pub(super) type PollError = (&'static str, String);

/// The purpose for which a commit is read.
#[derive(Clone, Debug)]
pub(super) enum Reading {
    /// To apply it.
    New,
    /// To restore objects of the applied commit.
    Again,
    /// To apply it after a rebase on this tip, whose trailers apply.
    Rebased(CommitId),
}

/// An error of the log, or of an object that cannot be written.
pub(super) fn not_recorded(why: impl ToString) -> PollError {
    ("NotRecorded", why.to_string())
}

impl World {
    /// Notifies the leader, after a delay, that the remote may have changed.
    pub(super) fn schedule_poll(&mut self, after: Duration) {
        let at = self.now + after;
        let Some(leading) = &mut self.leading else { return };
        leading.hint_at = Some(leading.hint_at.map_or(at, |before| before.min(at)));
        self.schedule_source_work(Duration::ZERO);
    }

    /// Schedules the next work for the sources, not before `after`.
    pub(super) fn schedule_source_work(&mut self, after: Duration) {
        let (now, clock) = (self.now, self.clocks().now);
        let Some((leading, view)) = self.leads() else { return };
        leading.follow_sources(&view);
        let wake = |source: &FollowedSource| {
            let looks = source.follower.wake_at(&view, clock).since(clock);
            let looks = source.fetched_at.map_or(looks, |at| at.since(now));
            let keeps = source.keeper.wake_at(&view, clock).map(|at| at.since(clock));
            keeps.map_or(looks, |keeps| keeps.min(looks))
        };
        let due = now + leading.sources.values().map(wake).min().unwrap_or(POLL).max(after);
        let at = leading.hint_at.map_or(due, |hint| hint.min(due));
        let term = leading.term;
        if leading.look_at.is_none_or(|before| at < before) {
            leading.look_at = Some(at);
            self.schedule(at, SimEvent::Look { term });
        }
    }

    /// Does the due work for all sources.
    pub(super) fn follow(&mut self) {
        let (now, clock) = (self.now, self.clocks().now);
        let Some(leading) = &mut self.leading else { return };
        if leading.look_at.is_none_or(|at| at > now) {
            return;
        }
        leading.look_at = None;
        if leading.hint_at.is_some_and(|at| at <= now) {
            leading.hint_at = None;
            leading.sources.values_mut().for_each(|source| source.follower.hint());
        }
        while let Some((leading, view)) = self.leads()
            && let Some((source, work)) = leading.next_for_sources(&view, now, clock)
        {
            match work {
                SourceWork::Keep(_, RepairWork::RollBack(bad)) => {
                    if self.roll_back(&view, &bad).is_err()
                        && let Some(source) = self.followed(&source)
                    {
                        source.keeper.postpone(&bad, clock);
                    }
                }
                SourceWork::Keep(unit, RepairWork::Restore(lost)) => {
                    self.restore(&unit, &view, &lost);
                }
                SourceWork::Look => self.poll_after_fetch(&source, &view),
            }
            if self.failure.is_some() {
                return;
            }
        }
        self.schedule_source_work(Duration::ZERO);
    }

    /// The spec of a source; the main source has this world's policies.
    pub(super) fn spec_of(&self, view: &View, source: &str) -> GitSourceSpec {
        let live = view.get::<kinds::GitSource>("", source).filter(|_| source != MAIN_SOURCE);
        live.map_or_else(|| self.source(), |live| live.spec.clone())
    }

    /// Waits for the fetch from a slow remote to finish, and then checks the tip.
    fn poll_after_fetch(&mut self, source: &str, view: &View) {
        let (at, is_slow) = (self.now + self.repository.delay, !self.repository.delay.is_zero());
        if let Some(followed) = self.followed(source)
            && followed.fetched_at.take().is_none()
            && is_slow
        {
            followed.fetched_at = Some(at);
            return;
        }
        self.look(source, view);
    }

    /// Considers the tip of the remote if it is new.
    fn look(&mut self, source: &str, view: &View) {
        let now = self.clocks().now;
        let spec = self.spec_of(view, source);
        let tip = self.repository.tip.clone();
        let result = match tip {
            _ if !self.repository.answers() => Err(("Unreachable", UNREACHABLE.to_owned())),
            None => Err(("ReferenceMissing", "branch main does not exist".to_owned())),
            Some(tip) => self.consider(source, &spec, &tip).map(|()| tip),
        };
        let Some(view) = self.view() else { return };
        let (tip, look) = match &result {
            Ok(tip) => (Some(tip), Ok(())),
            Err((reason, message)) => (None, Err((*reason, message.clone()))),
        };
        match admit::update_source_status(&view, source, &spec, tip, look, now) {
            Ok(Some(command)) => drop(self.propose(vec![command])),
            Ok(None) => {}
            Err(error) => self.fail(format!("cannot update the source status: {error}")),
        }
        let Some(source) = self.followed(source) else { return };
        source.follower.fetched(result.is_ok(), now, |failures| poll_after(POLL, failures, 0.0));
    }

    /// Restores objects that the applied commit has and the cluster has lost.
    fn restore(&mut self, source: &str, view: &View, lost: &BTreeSet<Key>) {
        let Some(head) = view.head_of(source).map(|head| head.commit.clone()) else { return };
        let Some(candidate) = self.take(source, &head, view, &Reading::Again) else {
            return self.fail(format!("the applied commit {head} no longer exists"));
        };
        match drift::put_back(&candidate.wanted, lost) {
            Ok(commands) => self.propose_all(commands),
            Err(error) => return self.fail(format!("objects cannot be restored: {error}")),
        }
        let Some(view) = self.view() else { return };
        let back = lost.iter().filter(|key| view.object(key).is_some()).cloned().collect();
        self.propose_all(drift::note(&view, &back).into_iter().collect());
    }

    /// Proposes one entry after another, until this server loses leadership.
    fn propose_all(&mut self, commands: Vec<Command>) {
        let mut commands = commands.into_iter();
        while commands.next().is_some_and(|command| self.propose(vec![command]).is_ok()) {}
    }

    pub(super) fn consider(
        &mut self,
        source: &str,
        spec: &GitSourceSpec,
        tip: &CommitId,
    ) -> Result<(), PollError> {
        self.confirm_pushed(source, tip)?;
        let view = self.view().ok_or_else(|| not_recorded("leadership lost"))?;
        if leader::tip(&view, source, spec, tip, self.clocks().now) != Tip::New {
            return Ok(());
        }
        if spec.is_by_unit() {
            return self.consider_units(source, spec, tip);
        }
        self.admit_tip(source, tip)
    }

    /// Makes a tip the head of a source, with the unpushed commits on top, or records why not.
    pub(super) fn admit_tip(&mut self, source: &str, tip: &CommitId) -> Result<(), PollError> {
        let Some(dropped) = self.rebase(source, tip)? else { return Ok(()) };
        self.restore_releases();
        let view = self.view().ok_or_else(|| not_recorded("leadership lost"))?;
        let now = self.clocks().now;
        let Some(mut candidate) = self.take(source, tip, &view, &Reading::New) else {
            return Err(("ReferenceMissing", format!("there is no commit {tip}")));
        };
        let before = match source {
            MAIN_SOURCE => self.recalled(&view, &mut candidate),
            _ => PreviousCluster::default(),
        };
        let patience = Patience::new(now, self.config.timing.node_return_seconds);
        candidate.dropped = dropped;
        self.continue_previous(&view, &mut candidate);
        self.settle_candidate(&view, candidate, before.await_nodes(&view, patience)).map(drop)
    }

    /// Makes the first commit of a source continue where the previous cluster was.
    pub(super) fn continue_previous(&mut self, view: &View, candidate: &mut Candidate) {
        if rebuild::may_continue(view, candidate) {
            let source = candidate.spec.source.clone();
            self.for_source(view, &source, |git| rebuild::continue_previous(git, candidate));
        }
    }

    /// Stores a rendered commit in State, or the reason why it is rejected.
    pub(super) fn settle_candidate(
        &mut self,
        view: &View,
        candidate: Candidate,
        first: Vec<Command>,
    ) -> Result<Option<Verdict>, PollError> {
        let mut commit_sync = CommitSync::new(view, candidate, first);
        while let Some(work) = commit_sync.next(self.clocks().now).map_err(not_recorded)? {
            // There is no webhook to call.
            let CommitSyncWork::Propose(commands) = work else { continue };
            let outcomes = self.propose(commands);
            let outcomes = outcomes.map_err(|_| not_recorded("leadership lost"))?;
            commit_sync.ended(outcomes, |problems| problems).map_err(not_recorded)?;
        }
        Ok(commit_sync.verdict())
    }

    /// The addresses and nodes on the status branch, for a cluster that has not applied a commit
    /// yet.
    fn recalled(&self, view: &View, candidate: &mut Candidate) -> PreviousCluster {
        let mut before = PreviousCluster::default();
        let Some(config) = view.config().filter(|_| view.head().is_none()) else { return before };
        let files = self.repository.status_tree.iter();
        for (path, bytes) in files.filter(|(path, _)| report::is_remembered(path)) {
            leader::recall(&mut before, path, bytes);
        }
        before.give(&mut candidate.wanted, config);
        candidate.previously_healthy = before.healthy_heads();
        before
    }

    /// Reads and renders a commit of a source against a View.
    pub(super) fn take(
        &mut self,
        source: &str,
        commit: &CommitId,
        view: &View,
        reading: &Reading,
    ) -> Option<Candidate> {
        let spec = self.spec_of(view, source);
        let mut facts = self.repository.facts(source, commit, self.clocks().now)?;
        let tip = if let Reading::Rebased(tip) = reading { tip } else { commit };
        let combined = self.for_source(view, source, |git| trailers::combine(git, tip)).ok()?;
        (facts.trailers, facts.per_commit) = (combined.trailers, combined.per_commit);
        if matches!(reading, Reading::Again) {
            admit::add_retry_trailers(&mut facts);
        }
        let tree = self.repository.get(commit)?.tree.clone();
        let (found, _) = self.render(&tree, &spec.path);
        let mut candidate = admit::candidate(view, &spec, facts, &found, None, Vec::new());
        let Ok(()) = delivery::storage::restoration::note(view, &mut candidate, &self.repository);
        Some(candidate)
    }
}
