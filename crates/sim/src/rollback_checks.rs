//! The guarantees of rollbacks, checked against the repository and the changes of State.

use std::collections::BTreeSet;

use delivery::{purpose::REVERT_TRAILER, rollback::Rollback};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use leader::Verdict;
use model::{CommitId, CommitName, Object};
use state::{Change, View};

use super::{claim_data::Fate, world::World};

impl World {
    /// Checks that a PVC is deleted only with a user's approval. The approval of a push covers
    /// later cascading deletions through its Namespaces and owners.
    pub(super) fn examine_claims(&mut self, before: &View, after: &View, changes: &[&Change]) {
        for (source, head) in after.heads() {
            let old = before.head_of(source).map(|old| &old.commit);
            if old == Some(&head.commit) {
                continue;
            }
            if old.is_none() && source == state::MAIN_SOURCE {
                // A new cluster counts its revisions from the beginning.
                self.data_runs.clear();
            }
            self.admitted.insert(CommitName::new(source, &head.commit).to_string(), head.revision);
            let new = old.map(|old| self.repository.between(old, &head.commit)).unwrap_or_default();
            let is_approved = |commit: &CommitId| {
                let trailers = self.repository.trailers_of(commit);
                let has = |name: &str| trailers.iter().any(|(key, _)| key == name);
                let message = self.repository.get(commit).map_or("", |commit| &commit.message);
                let reverted = message.lines().filter_map(|line| {
                    CommitId::parse(
                        line.strip_prefix("This reverts commit ")?.trim_end_matches('.'),
                    )
                });
                let disables_monitoring = reverted
                    .flat_map(|id| self.repository.trailers_of(&id))
                    .any(|(_, value)| value == delivery::purpose::VIA_MONITORING);
                (has(render::TRAILER) || disables_monitoring) && !has(REVERT_TRAILER)
            };
            if new.iter().any(is_approved) {
                let claims = before.list::<PersistentVolumeClaim>(None);
                let is_spared = |claim: &Object| after.origin(claim.key()).is_some();
                let approved = claims.map(|(claim, _)| claim).filter(|claim| !is_spared(claim));
                self.approved_claims.extend(approved.map(|claim| claim.uid().to_owned()));
            }
        }
        for change in changes.iter().filter(|change| change.key.is::<PersistentVolumeClaim>()) {
            let Some(old) = change.old.as_ref().filter(|old| !old.is_terminating()) else {
                continue;
            };
            let is_ephemeral =
                old.owners().iter().any(|owner| owner.kind == <Pod as k8s_openapi::Resource>::KIND);
            let is_deleted = change.new.as_ref().is_none_or(Object::is_terminating);
            if is_deleted && !is_ephemeral && !self.approved_claims.contains(old.uid()) {
                self.fail(format!("{} was deleted without a user's approval", change.key));
            }
        }
    }

    /// Checks that every row that a pod has written is still on its node or in the trash.
    /// `examine_claims` has checked that a user approved each deletion.
    pub(super) fn examine_claim_data(&mut self) {
        let data = self.view().map(|view| self.claim_data(&view)).unwrap_or_default();
        if let Some(lost) = data.iter().find(|data| data.fate == Fate::Lost) {
            self.fail(format!("the data of {} on {} was lost", lost.claim, lost.node));
        }
    }

    /// Checks that a rollback changes only files that the commits at fault changed, and that it
    /// does not undo a rollback.
    pub(super) fn examine_rollback(&mut self, view: &View, bad: &CommitName, rollback: &Rollback) {
        let differences = |from: Option<&CommitId>, to: &CommitId| {
            let (from, to) = (self.repository.tree_of(from), self.repository.tree_of(Some(to)));
            let paths =
                from.keys().chain(to.keys()).filter(|path| from.get(*path) != to.get(*path));
            paths.cloned().collect::<BTreeSet<String>>()
        };
        let failure = view.commit(bad).and_then(|commit| commit.status.failure.as_ref());
        let mut at_fault = BTreeSet::new();
        for id in failure.iter().flat_map(|f| &f.commits).filter_map(|id| CommitId::parse(id)) {
            let rollout = view.commit_of(&bad.source, &id).and_then(|c| c.status.rollout.as_ref());
            let base = rollout.and_then(|rollout| CommitId::parse(rollout.base.as_deref()?));
            at_fault.extend(differences(base.as_ref(), &id));
        }
        let mut wrong = None;
        let named =
            rollback.message.lines().filter_map(|line| line.strip_prefix("This reverts commit "));
        for id in named.filter_map(|id| CommitId::parse(id.trim_end_matches('.'))) {
            let parent = self.repository.get(&id).and_then(|commit| commit.parent.as_ref());
            at_fault.extend(differences(parent, &id));
            if self.repository.trailers_of(&id).iter().any(|(key, _)| key == REVERT_TRAILER) {
                wrong = Some(format!("the revert {id} was reverted"));
            }
        }
        if let Some(path) =
            differences(Some(&rollback.parent), &rollback.files).difference(&at_fault).next()
        {
            wrong = Some(format!(
                "the rollback of {bad} changes {path}, which none of the failing commits changed"
            ));
        }
        if let Some(text) = wrong {
            self.fail(text);
        }
    }

    /// Checks that the cluster did not reject a commit that it made itself.
    pub(super) fn examine_own_commit(&mut self, commit: &CommitId, verdict: Option<Verdict>) {
        if verdict == Some(Verdict::Refused) {
            self.fail(format!("the cluster rejected its own commit {commit}"));
        }
    }
}
