//! Restores objects that Git has and that a user or a program deleted from the cluster, at once and
//! without the remote.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Mutex, PoisonError},
};

use controllers::delivery::drift;
use model::Key;

use super::{clock, import::Importer};
use crate::{
    import_error::{Error, done},
    read_commit::Scope,
};

/// The number of restored objects of each kind.
#[derive(Debug, Default)]
pub(super) struct Drift(Mutex<BTreeMap<String, u64>>);

impl Drift {
    /// The number of restored objects of each kind.
    pub(super) fn corrected(&self) -> BTreeMap<String, u64> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn count(&self, gone: &BTreeSet<Key>) {
        let mut corrected = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        for key in gone {
            *corrected.entry(key.kind.to_string()).or_default() += 1;
        }
    }
}

impl Importer {
    /// Restores lost objects.
    pub(super) async fn put_back(&self, lost: &BTreeSet<Key>) {
        if let Err(error) = self.put_back_now(lost).await {
            tracing::warn!(event = "not put back", objects = lost.len(), %error);
        }
    }

    async fn put_back_now(&self, lost: &BTreeSet<Key>) -> Result<(), Error> {
        let _turn = self.turn.lock().await;
        // Before this turn, a newer commit may have deleted some of the objects.
        let view = &self.store.view();
        let due: BTreeSet<Key> = &drift::gone(view, &self.name) & lost;
        let Some(head) = view.head_of(&self.name).map(|head| head.commit.clone()) else {
            return Ok(());
        };
        let candidate = self.read(&head, view, clock::now(), Scope::Again).await?;
        if let Some(problem) = candidate.problems.first() {
            return Err(Error::Back(problem.to_string()));
        }
        for command in drift::put_back(&candidate.wanted, &due)? {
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
