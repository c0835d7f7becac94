//! The sizes of a Deployment's ReplicaSets during a canary or blue-green release.

use canary::{Phase, versions};

use super::{Rollout, status};

impl Rollout<'_> {
    /// Does one step for a release; returns whether that replaces the ordinary step.
    pub(super) fn follow_release(&mut self) -> bool {
        if canary::unreadable::holding(self.view, self.object).is_some() {
            return true;
        }
        let (view, own) = (self.view, canary::of_deployment(self.view, self.object.key()));
        let retired = self.old().into_iter().filter(|at| self.sets[*at].size() > 0);
        let retired =
            Vec::from_iter(retired.filter_map(|at| {
                Some((at, versions::retired_by(view, self.sets[at].object?.key())?))
            }));
        // Retired pods stay while no others are available.
        let mut others = (0..self.sets.len()).filter(|at| retired.iter().all(|(one, _)| one != at));
        let are_replaced =
            self.desired() == 0 || others.any(|at| self.share(&self.sets[at]).available > 0);
        let is_involved = own.is_some() || !retired.is_empty() && are_replaced;
        status::note_release(self, is_involved);
        for (at, _) in
            retired.iter().filter(|(_, release)| are_replaced && release.keep_seconds.is_none())
        {
            self.resize(*at, 0);
        }
        let Some((release, member)) = own else { return is_involved };
        let size = versions::canary_size(release, self.object);
        self.first_size = Some(size);
        self.sync_revision(!self.is_paused() && release.status.phase != Phase::Aborted);
        let stable = self.sets.iter().position(|set| set.name() == member.stable);
        if let Some(new) = self.new.filter(|new| Some(*new) != stable) {
            self.resize(new, size);
        }
        if let Some(stable) =
            stable.filter(|_| release.is_unfinished() || release.keep_seconds.is_some())
        {
            self.resize(stable, self.desired());
        }
        // The pods of an interrupted rolling update serve until they are not needed.
        if !release.is_unfinished()
            || stable.is_some_and(|at| self.share(&self.sets[at]).available >= self.desired())
        {
            for at in self
                .old()
                .into_iter()
                .filter(|at| Some(*at) != stable && retired.iter().all(|(other, _)| other != at))
            {
                self.resize(at, 0);
            }
        }
        true
    }
}
