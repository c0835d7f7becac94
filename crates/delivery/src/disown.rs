//! Turns what a controller has committed into runtime state: its commits are reverted, and the live
//! objects record that it owns what they added.

use std::collections::{BTreeMap, BTreeSet};

use kinds::ownership::{
    self, Author, CREATED_BY, committing_accounts::USER_PREFIX, schema::Schema,
};
use model::{CommitId, Key, Object};
use render::Manifests;
use state::View;

use crate::{
    purpose::{VIA_TRAILER, trailer},
    replay::{Change, Replay, ReplayError},
    repository::{RepositoryError, RepositoryView, changed_objects},
};

/// The trailer of the commit, with the user of the controller.
pub const DISOWNS_TRAILER: &str = "Mainstay-Disowns";

/// The trailer that tells a ServiceAccount's commit from one that a version before 0.2.0 made.
pub const CALLER_TRAILER: &str = "Mainstay-Caller";

/// A commit that the API server made for a ServiceAccount.
#[derive(Clone, Debug)]
pub struct AccountCommit {
    /// The commit.
    pub id: CommitId,
    /// Whether it was made when all writes were commits.
    pub is_before_upgrade: bool,
}

/// The commits of each ServiceAccount since it was last disowned. `history` has the ID, the author
/// and the trailers of each commit, newest first.
pub fn commits_by_account<'a>(
    history: impl Iterator<Item = (&'a CommitId, &'a str, &'a [(String, String)])>,
) -> BTreeMap<String, Vec<AccountCommit>> {
    let (mut found, mut disowned) = (BTreeMap::<_, Vec<_>>::new(), BTreeSet::new());
    for (id, author, trailers) in history {
        disowned.extend(trailer(trailers, DISOWNS_TRAILER));
        if author.starts_with(USER_PREFIX)
            && trailer(trailers, VIA_TRAILER).is_some()
            && !disowned.contains(author)
        {
            let is_before_upgrade = trailer(trailers, CALLER_TRAILER).is_none();
            found
                .entry(author.to_owned())
                .or_default()
                .push(AccountCommit { id: id.clone(), is_before_upgrade });
        }
    }
    found
}

/// The changes in Git and in the cluster.
#[derive(Debug)]
pub struct DisownPlan {
    /// A scratch commit without the controller's changes.
    pub files: CommitId,
    /// The live objects with their new owner. They must be stored before the commit is applied.
    pub marked: Vec<Object>,
    /// The objects that would change in the cluster, whose commits are not reverted.
    pub skipped: BTreeSet<Key>,
}

/// The controller whose commits leave Git.
pub struct Disowner<'a> {
    /// The user of its ServiceAccount.
    pub user: &'a str,
    /// Decrypts an object. A value that leaves its sealed file is stored like any other.
    pub open: &'a dyn Fn(&Object) -> Option<Object>,
}

impl Disowner<'_> {
    /// Reverts as many of `commits` on `head` as possible without changing a live object.
    pub fn plan(
        &self,
        repository: &mut RepositoryView<'_>,
        head: &CommitId,
        commits: &[AccountCommit],
    ) -> Result<DisownPlan, RepositoryError> {
        let (current, mut reverts, mut skipped) =
            (repository.objects(head)?, Vec::new(), BTreeSet::new());
        for commit in commits {
            let commit = repository.git.commit(&commit.id)?;
            let (before, after) = repository.objects_around(&commit)?;
            let change =
                commit.parents.first().map(|to| Change { from: commit.id.clone(), to: to.clone() });
            reverts.extend(change.map(|change| (change, changed_objects(&before, &after))));
        }
        loop {
            let changes = Vec::from_iter(reverts.iter().map(|(change, _)| change.clone()));
            let obstacle =
                match (Replay { changes: &changes, onto: head, directory: "", namespaces: &[] })
                    .run(repository)
                {
                    Err(ReplayError::Repository(error)) => return Err(error),
                    Err(ReplayError::Conflict(key)) => key,
                    Ok(replayed) => {
                        let reverted = repository.objects(&replayed.files)?;
                        let mark =
                            |key| self.mark(repository.view, &key, &current, &reverted).ok_or(key);
                        match changed_objects(&current, &reverted).into_iter().map(mark).collect() {
                            Ok(marked) => {
                                return Ok(DisownPlan { files: replayed.files, marked, skipped });
                            }
                            Err(key) => key,
                        }
                    }
                };
            let is_explained = reverts.iter().any(|(_, touched)| touched.contains(&obstacle));
            reverts.retain(|(_, touched)| is_explained && !touched.contains(&obstacle));
            skipped.insert(obstacle);
        }
    }

    /// The live object, owned by the controller where the revert takes something away; `None` if a
    /// controller could not have made that change without a commit.
    fn mark(
        &self,
        view: &View,
        key: &Key,
        current: &Manifests,
        reverted: &Manifests,
    ) -> Option<Object> {
        let (live, now) =
            (view.object(key).filter(|_| key.kind.group != kinds::GROUP)?, current.object(key)?);
        let Some(before) = reverted.object(key) else {
            let mut value = (self.open)(live)?.value();
            value["metadata"]["annotations"][CREATED_BY] = self.user.into();
            return Object::from_value(&value).ok();
        };
        let schema = Schema::of(view.kinds().lookup(&key.kind)?, live.api_version());
        let author = Author::Controller { user: self.user, manifest: &before.written_fields };
        let write = ownership::split(
            &(self.open)(&before.object)?,
            &(self.open)(&now.object)?,
            schema,
            author,
        );
        let mut value = live.value();
        write.apply_runtime_changes(&mut value);
        Object::from_value(&value).ok().filter(|_| write.commit.is_none())
    }
}
