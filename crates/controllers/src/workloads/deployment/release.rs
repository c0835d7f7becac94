//! The sizes of a Deployment's ReplicaSets during a canary or blue-green release.

use canary::{Member, PodRole, Release, RolloutStage, sizing::CanarySizing, versions};
use controller_core::revisions::REVISION;

use super::{Rollout, rollout};

impl Rollout<'_> {
    /// Does one step for a release; returns whether that replaces the ordinary step.
    pub(super) fn follow_release(&mut self) -> bool {
        if let RolloutStage::Held(_) = self.stage {
            return true;
        }
        let waits_for_retired = self.scale_down_retired();
        match self.stage {
            RolloutStage::Testing(release, member) => {
                let size = CanarySizing::new(self.view, release, self.object).current();
                self.run_both_versions(release, member, size);
            }
            RolloutStage::Aborted(release, member) => {
                let draining = self.new.filter(|_| release.keep_seconds.is_some());
                self.run_both_versions(
                    release,
                    member,
                    draining.map_or(0, |at| self.sets[at].size()),
                );
            }
            RolloutStage::Switched(release, member) => {
                self.run_both_versions(release, member, self.desired())
            }
            _ => return waits_for_retired,
        }
        true
    }

    /// Scales the ReplicaSets that get no more traffic to zero once their time is over. Returns
    /// whether there are any, since a rolling update would take their pods for available ones.
    fn scale_down_retired(&mut self) -> bool {
        let mut serving = self.sets.iter().filter(|set| self.role(set).gets_traffic());
        let needs_standby = self.desired() > 0 && !serving.any(|set| self.share(set).available > 0);
        let mut has_any = false;
        for at in self.old() {
            let set = &self.sets[at];
            let is_needed = needs_standby && matches!(self.role(set), PodRole::Standby);
            let object = set.object.filter(|_| set.size() > 0 && !is_needed);
            let Some(release) = object.and_then(|set| versions::retired_by(self.view, set.key()))
            else {
                continue;
            };
            has_any = true;
            if release.keep_seconds.is_none() {
                self.resize(at, 0);
            }
        }
        has_any
    }

    fn run_both_versions(&mut self, release: &Release, member: &Member, new_size: i32) {
        let stable = self.sets.iter().position(|set| set.name() == member.stable);
        if let Some(stable) = stable {
            self.make_previous_revision(stable);
        }
        self.first_size = Some(new_size);
        self.sync_revision(!self.is_paused() && !matches!(self.stage, RolloutStage::Aborted(..)));
        if let Some(new) = self.new.filter(|new| Some(*new) != stable) {
            self.resize(new, new_size);
        }
        if let Some(stable) =
            stable.filter(|_| release.is_unfinished() || release.keep_seconds.is_some())
        {
            self.resize(stable, self.desired());
        }
        if let Some(serving) = if release.is_unfinished() { stable } else { self.new } {
            self.finish_interrupted_update(serving);
        }
    }

    /// `kubectl rollout undo` returns to the previous revision, which must not be that of an
    /// abandoned canary.
    fn make_previous_revision(&mut self, stable: usize) {
        let highest = self.old().into_iter().map(|at| self.sets[at].revision()).max().unwrap_or(0);
        if self.sets[stable].revision() < highest {
            self.sets[stable].annotate(REVISION, &(highest + 1).to_string());
        }
    }

    /// The pods of an earlier rolling update serve until those of `serving` replace them.
    fn finish_interrupted_update(&mut self, serving: usize) {
        let mut earlier = self.old();
        earlier.retain(|at| *at != serving && self.role(&self.sets[*at]).is_replica());
        let shares = Vec::from_iter(earlier.iter().map(|at| self.share(&self.sets[*at])));
        let sizes = rollout::old_sizes(
            self.desired(),
            self.limits,
            self.share(&self.sets[serving]),
            &shares,
        );
        for (at, size) in earlier.into_iter().zip(sizes) {
            self.resize(at, size);
        }
    }
}
