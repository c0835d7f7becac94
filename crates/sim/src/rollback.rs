//! The leader's work for rollbacks and unpushed commits, as `gitops::write_back::rollback` and
//! `gitops::write_back::unpushed` do it.

use std::time::Duration;

use delivery::{
    admit,
    admit::Candidate,
    blocked,
    blocked::Obstacle,
    failure,
    repository::Repository as _,
    rollback,
    rollback::{RevertError, Rollback},
    unpushed,
    unpushed::PendingPush,
};
use kinds::{DroppedCommit, UnpushedCommits};
use leader::Verdict;
use model::{CommitId, CommitName, Problem};
use state::View;

use super::{
    defect::Defect,
    mirror::Mirror,
    repository::{Delivery, PROTECTED, Tree, UNREACHABLE},
    source::{PollError, Reading, not_recorded},
    world::World,
};

/// All problems for which a candidate would be rejected.
pub(super) fn problems_of(view: &View, candidate: &Candidate) -> Vec<Problem> {
    if candidate.problems.is_empty() {
        admit::trial(view, candidate)
    } else {
        candidate.problems.clone()
    }
}

impl World {
    /// Stores a commit that mainstay creates, with a name for the story.
    pub(super) fn own_commit(
        &mut self,
        name: &str,
        tree: Tree,
        message: &str,
        parent: Option<&CommitId>,
    ) -> CommitId {
        let id = self.repository.commit(tree, message, parent.cloned(), self.now);
        self.story.names.give(id.as_str(), name);
        self.story.names.give(id.short(), name);
        id
    }

    /// Stores the commit of a rollback.
    pub(super) fn commit_rollback(&mut self, name: &str, rollback: &Rollback) -> CommitId {
        let tree = self.repository.tree_of(Some(&rollback.files));
        self.own_commit(name, tree, &rollback.message, Some(&rollback.parent))
    }

    /// Rolls back a commit whose rollout failed.
    pub(super) fn roll_back(&mut self, view: &View, bad: &CommitName) -> Result<(), PollError> {
        let obstacle = match self.for_source(view, &bad.source, |git| rollback::automatic(git, bad))
        {
            Ok(Some(rollback)) => self.apply_rollback(view, bad, rollback)?,
            Ok(None) => return self.record(failure::overtaken(view, bad)).map_err(not_recorded),
            Err(RevertError::Impossible(why)) => {
                return self.record(failure::abandon(view, bad, &why)).map_err(not_recorded);
            }
            Err(RevertError::Blocked(obstacle)) => Some(obstacle),
            Err(RevertError::Repository(error)) => return Err(not_recorded(error)),
        };
        let Some(obstacle) = obstacle else { return Ok(()) };
        self.examine_obstacle(view, bad, &obstacle);
        self.record(blocked::record(view, bad, &obstacle)).map_err(not_recorded)
    }

    /// Checks a rollback and makes it the head; returns the obstacle if it is not valid.
    fn apply_rollback(
        &mut self,
        view: &View,
        bad: &CommitName,
        mut rollback: Rollback,
    ) -> Result<Option<Obstacle>, PollError> {
        self.plant_in(view, bad, &mut rollback);
        let name = format!("revert-of-{}", self.story.names.of(bad.id.as_str()));
        let commit = self.commit_rollback(&name, &rollback);
        let candidate = self.take(&bad.source, &commit, view, &Reading::New);
        let candidate =
            candidate.ok_or_else(|| not_recorded("the rollback commit no longer exists"))?;
        let is_checked = self.planted != Some(Defect::UncheckedRollback);
        if let Some(problem) = problems_of(view, &candidate).first().filter(|_| is_checked) {
            return Ok(Some(rollback.rejected(problem)));
        }
        let entry = rollback.unpushed(&commit);
        let Some(commits) = unpushed::extended(view, &bad.source, &rollback.parent, entry) else {
            return Ok(Some(rollback.rejected(&unpushed::too_many())));
        };
        self.examine_rule(view, bad, &rollback, &candidate);
        self.examine_rollback(view, bad, &rollback);
        let verdict = self.admit_unpushed(view, candidate, commits)?;
        self.examine_own_commit(&commit, verdict);
        Ok(None)
    }

    /// Alters a rollback according to an injected defect.
    fn plant_in(&mut self, view: &View, bad: &CommitName, rollback: &mut Rollback) {
        let failure = view.commit(bad).and_then(|commit| commit.status.failure.as_ref());
        match self.planted {
            Some(Defect::ApprovedRollback) => rollback.message += "Prune-Approved: yes\n",
            Some(Defect::WholeRollback | Defect::UncheckedRollback) => {
                let good = failure.and_then(|failure| CommitId::parse(&failure.good));
                let is_simple = rollback.parent == bad.id;
                let good =
                    good.filter(|_| is_simple || self.planted == Some(Defect::WholeRollback));
                rollback.files = good.unwrap_or_else(|| rollback.files.clone());
            }
            _ => {}
        }
    }

    /// Makes the newest of some unpushed commits the head. Its ID stands in for its pack.
    pub(super) fn admit_unpushed(
        &mut self,
        view: &View,
        mut candidate: Candidate,
        commits: UnpushedCommits,
    ) -> Result<Option<Verdict>, PollError> {
        let pack = unpushed::store_pack(&candidate.name(), candidate.commit.as_str().as_bytes());
        candidate.unpushed = Some(commits);
        self.settle_candidate(view, candidate, pack.map_err(not_recorded)?)
    }

    /// Records the unpushed commits that `tip` contains.
    pub(super) fn confirm_pushed(&mut self, source: &str, tip: &CommitId) -> Result<(), PollError> {
        let view = &self.view().ok_or_else(|| not_recorded("leadership lost"))?;
        let newest =
            unpushed::newest_in(&mut Mirror { world: self, view, source }, view, source, tip);
        match newest.map_err(not_recorded)? {
            Some(newest) => {
                self.record(unpushed::pushed(view, source, &newest)).map_err(not_recorded)
            }
            None => Ok(()),
        }
    }

    /// Rebases the unpushed commits on a new tip and applies the result, if it is valid. Otherwise
    /// returns the commits that are dropped if the tip is accepted alone.
    pub(super) fn rebase(
        &mut self,
        source: &str,
        tip: &CommitId,
    ) -> Result<Option<Vec<DroppedCommit>>, PollError> {
        let view = &self.view().ok_or_else(|| not_recorded("leadership lost"))?;
        let tip_alone = Some(unpushed::all_dropped(view, source, tip));
        if unpushed::of(view, source).is_none_or(|pending| pending.base == tip.as_str()) {
            return Ok(tip_alone);
        }
        let rebase = self.for_source(view, source, |git| unpushed::rebase(git, tip));
        let rebase = rebase.map_err(not_recorded)?;
        let Some((newest, commits)) = rebase.commits else { return Ok(Some(rebase.dropped)) };
        let candidate = self.take(source, &newest, view, &Reading::Rebased(tip.clone()));
        let is_valid =
            |found: &Candidate| found.held.is_none() && problems_of(view, found).is_empty();
        let Some(candidate) = candidate.filter(is_valid) else { return Ok(tip_alone) };
        let candidate = Candidate { dropped: rebase.dropped, ..candidate };
        let verdict = self.admit_unpushed(view, candidate, commits)?;
        self.examine_own_commit(&newest, verdict);
        Ok(None)
    }

    /// Pushes the unpushed commits of a source or of one of its units, and records the outcome.
    pub(super) fn push_pending(&mut self, name: &str, push: &PendingPush) -> Result<(), String> {
        let view = self.view().ok_or("leadership lost")?;
        // The push was in flight while the commits were rebased or dropped.
        let is_current = unpushed::next_push(&view, name).is_some_and(|now| now.base == push.base);
        let head = view.head_of(name).map(|head| head.commit.as_str().as_bytes().to_vec());
        if is_current && unpushed::pack(&view, name) != head {
            self.fail(format!("a new leader could not rebuild the commit {}", push.commit));
        }
        let before = self.repository.tip.clone();
        let delivery = self.repository.deliver(&push.base, &push.commit);
        if self.repository.tip != before {
            self.story.tell(self.now, "push", push.commit.short());
            self.schedule_poll(Duration::from_millis(100));
            self.crash_between()?;
        }
        let commands = match delivery {
            Ok(Delivery::Done) => unpushed::pushed(&view, name, &push.commit),
            Ok(Delivery::Moved) => {
                self.poll_source(name).map_err(|(_, why)| why)?;
                let view = self.view().ok_or("leadership lost")?;
                unpushed::postponed(&view, name, push, unpushed::BRANCH_NOT_RUNNING)
            }
            Err(PROTECTED) => {
                let branch = self.repository.proposed.entry(push.proposal.clone());
                if push.has_revert {
                    branch.or_insert(push.commit.clone());
                } else {
                    branch.insert_entry(push.commit.clone());
                }
                self.story.tell(self.now, "propose", push.commit.short());
                unpushed::rejected(&view, name, push, PROTECTED, Some(&push.proposal))
            }
            Ok(Delivery::Unconfirmed) | Err(_) => {
                unpushed::postponed(&view, name, push, UNREACHABLE)
            }
        };
        if self.planted == Some(Defect::SecondRevert) {
            self.revert_again(&view, name, push);
        }
        if commands.is_empty() { Ok(()) } else { self.record(commands) }
    }

    /// Pushes a second revert of the same failure, as an injected defect.
    fn revert_again(&mut self, view: &View, source: &str, push: &PendingPush) {
        if push.has_revert && self.repository.tip.as_ref() == Some(&push.commit) {
            let mut mirror = Mirror { world: self, view, source };
            self.repository.tip = mirror.recommit(&push.commit, &push.commit, &push.commit).ok();
        }
    }

    /// Considers the tip of the branch for a source or unit whose push found it moved.
    fn poll_source(&mut self, name: &str) -> Result<(), PollError> {
        let view = self.view().ok_or_else(|| not_recorded("leadership lost"))?;
        let Some(tip) = self.repository.tip.clone() else { return Ok(()) };
        let parent = view.get::<kinds::GitSource>("", name).and_then(kinds::GitSource::parent);
        let source = parent.unwrap_or(name);
        self.schedule_poll(Duration::ZERO);
        self.consider(source, &self.spec_of(&view, source), &tip)?;
        let view = self.view().ok_or_else(|| not_recorded("leadership lost"))?;
        let status = |name| view.get::<kinds::GitSource>("", name).map(|source| &source.status);
        let is_seen =
            status(source).and_then(|s| s.admitted_commit.as_deref()) == Some(tip.as_str());
        let judged = status(name).and_then(|s| s.judged.as_ref()?.commit.as_deref());
        if parent.is_some()
            && is_seen
            && judged != Some(tip.as_str())
            && unpushed::of(&view, name).is_some()
        {
            self.admit_tip(name, &tip)?;
        }
        Ok(())
    }
}
