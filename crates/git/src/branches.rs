//! The other branches of the remote, and the result of merging each of them.

use std::{collections::BTreeMap, sync::PoisonError, time::Duration};

use git2::{Oid, Repository};
use model::CommitId;

use super::{
    error::Result,
    exchange::{Deadline, Exchange},
    mirror::{Mirror, commit_id, find_commit},
    promote::conflicts,
};

/// Maximum number of branch tips fetched per call. A new repository may have thousands; later calls
/// fetch the rest.
pub const TIPS_MAX: usize = 64;

const HEADS: &str = "refs/heads/";

/// The result of merging one commit into another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Merged {
    /// The other commit contains it already.
    Contained,
    /// The resulting commit: the given commit when the other is its ancestor; otherwise a merge
    /// commit that exists only in the mirror, with the message of the given commit.
    As(CommitId),
    /// A manual merge is required: both commits changed these files.
    Conflict(Vec<String>),
}

impl Mirror {
    /// The tips of the remote's `wanted` branches, by name. Only tips in the mirror are returned;
    /// at most [`TIPS_MAX`] missing tips are fetched by one call.
    pub fn branches(
        &self,
        wanted: &dyn Fn(&str) -> bool,
        within: Duration,
    ) -> Result<BTreeMap<String, CommitId>> {
        let _shared = self.swap.read().unwrap_or_else(PoisonError::into_inner);
        let repo = self.repository()?;
        let _lock = self.branches.lock().unwrap_or_else(PoisonError::into_inner);
        let exchange = Exchange::new(&self.remote, Deadline::after(within))?;
        let tips = exchange.fetching(&repo, |remote| {
            let listed = remote.list()?.iter().filter_map(|head| {
                let name = head.name().strip_prefix(HEADS).filter(|name| wanted(name))?;
                Some((name.to_owned(), head.oid()))
            });
            let tips: BTreeMap<String, Oid> = listed.collect();
            let odb = repo.odb()?;
            let missing = tips.iter().filter(|(_, id)| !odb.exists(**id)).take(TIPS_MAX);
            let refspec = |(name, _): (&String, &Oid)| {
                format!("+{HEADS}{name}:refs/mainstay/all/heads/{name}")
            };
            let refspecs: Vec<String> = missing.map(refspec).collect();
            if !refspecs.is_empty() {
                remote.fetch(&refspecs, Some(&mut exchange.fetch_options()), None)?;
            }
            Ok(tips)
        })?;
        let here = tips.into_iter().filter(|(_, id)| repo.find_commit(*id).is_ok());
        Ok(here.map(|(name, id)| (name, commit_id(id))).collect())
    }

    /// The result of merging `tip` into `base`; nothing is pushed. Both commits must be in the
    /// mirror.
    pub fn merged(&self, base: &CommitId, tip: &CommitId) -> Result<Merged> {
        let _shared = self.swap.read().unwrap_or_else(PoisonError::into_inner);
        let repo = self.repository()?;
        let (ours, theirs) = (find_commit(&repo, base)?, find_commit(&repo, tip)?);
        let contains = |later: Oid, earlier: Oid| {
            Ok::<_, git2::Error>(later == earlier || repo.graph_descendant_of(later, earlier)?)
        };
        if contains(ours.id(), theirs.id())? {
            return Ok(Merged::Contained);
        }
        if contains(theirs.id(), ours.id())? {
            return Ok(Merged::As(tip.clone()));
        }
        let mut index = repo.merge_commits(&ours, &theirs, None)?;
        if index.has_conflicts() {
            return Ok(Merged::Conflict(conflicts(&index)?));
        }
        let tree = index.write_tree_to(&repo)?;
        merge(&repo, &ours, &theirs, tree).map(|id| Merged::As(commit_id(id)))
    }
}

/// Creates a deterministic merge commit. Author, committer and subject are taken from the branch.
/// Its trailers are not: on a merge, they would apply to all commits of the branch.
fn merge(
    repo: &Repository,
    ours: &git2::Commit<'_>,
    theirs: &git2::Commit<'_>,
    tree: Oid,
) -> Result<Oid> {
    let tree = repo.find_tree(tree)?;
    let message = String::from_utf8_lossy(theirs.summary_bytes().unwrap_or_default());
    let (author, committer) = (theirs.author(), theirs.committer());
    Ok(repo.commit(None, &author, &committer, &message, &tree, &[ours, theirs])?)
}
