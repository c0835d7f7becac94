//! Immediately restores objects that are in Git but were deleted from the cluster, without
//! contacting the remote.

use std::collections::BTreeSet;

use delivery::{drift, recovery};
use model::Key;

use super::source::SourceSync;
use crate::{
    clock,
    error::{Error, done},
    validate::candidate::ReadPurpose,
};

impl SourceSync {
    /// Restores lost objects.
    pub(crate) async fn restore(&self, lost: &BTreeSet<Key>) {
        if let Err(error) = self.try_restore(lost).await {
            tracing::warn!(
                event = "not put back", objects = lost.len(), %error,
                "cannot recreate deleted objects that Git declares; they are still missing"
            );
        }
    }

    async fn try_restore(&self, lost: &BTreeSet<Key>) -> Result<(), Error> {
        let _lock = self.commit_lock.lock().await;
        // A newer commit may have deleted some of the objects in the meantime.
        let view = &self.store.view();
        let due: BTreeSet<Key> = &drift::gone(view, &self.name) & lost;
        let Some(head) = view.head_of(&self.name).map(|head| head.commit.clone()) else {
            return Ok(());
        };
        let candidate = self.build_candidate(&head, view, clock::now(), ReadPurpose::Again).await?;
        if let Some(problem) = candidate.problems.first() {
            return Err(Error::Back(problem.to_string()));
        }
        let created =
            Vec::from_iter(candidate.wanted.iter().filter(|one| due.contains(one.object.key())));
        let generated = recovery::restore_before(view, &created, &[]);
        for command in generated.into_iter().chain(drift::put_back(&candidate.wanted, &due)?) {
            done(self.store.propose(vec![command]).await?)?;
        }
        let view = self.store.view();
        let back: BTreeSet<Key> =
            due.iter().filter(|key| view.object(key).is_some()).cloned().collect();
        self.drift.count(&back);
        for key in &back {
            tracing::warn!(event = "drift corrected", object = %key, commit = %head);
        }
        match drift::note(&view, &back) {
            Some(note) => done(self.store.propose(vec![note]).await?),
            None => Ok(()),
        }
    }
}
