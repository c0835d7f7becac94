//! A simulated Git remote: commits, the tracked branch, the status branch, notes.

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    sync::Arc,
    time::Duration,
};

use delivery::{admit::Facts, purpose::REVERT_TRAILER, storage::restoration::History};
use kinds::CommitSpec;
use leader::StatusCommit;
use model::{CommitId, Timestamp, fnv1a, fnv1a_from};

use super::defect::Defect;

/// The files of one commit.
pub(super) type Tree = BTreeMap<String, Arc<[u8]>>;

/// Whether a path is in a directory; the empty directory name matches every path.
fn is_below(path: &str, folder: &str) -> bool {
    let inside = path.strip_prefix(folder).filter(|_| !folder.is_empty());
    folder.is_empty() || inside.is_some_and(|rest| rest.starts_with('/'))
}

/// The files in a directory.
fn below(tree: &Tree, folder: &str) -> Tree {
    let inside = tree.iter().filter(|(path, _)| is_below(path, folder));
    inside.map(|(path, bytes)| (path.clone(), bytes.clone())).collect()
}

/// The manifests in a directory of a commit.
pub(super) fn manifests(tree: &Tree, folder: &str) -> Tree {
    let rules = tree.get(render::IGNORE_FILE).map(|bytes| &bytes[..]).unwrap_or_default();
    let ignore = render::Ignore::parse(rules);
    let mut files = below(tree, folder);
    files.retain(|path, _| ignore.is_manifest(path));
    files
}

/// A tree with the changes that lead from `before` to `after`.
pub(super) fn changed(mut tree: Tree, before: &Tree, after: &Tree) -> Tree {
    let paths = before.keys().chain(after.keys());
    for path in paths.filter(|path| before.get(*path) != after.get(*path)) {
        match after.get(path) {
            Some(bytes) => tree.insert(path.clone(), bytes.clone()),
            None => tree.remove(path),
        };
    }
    tree
}

/// One commit of the tracked branch.
#[derive(Clone, Debug)]
pub(super) struct StoredCommit {
    pub(super) tree: Tree,
    pub(super) message: String,
    pub(super) parent: Option<CommitId>,
    /// The second parent of a merge.
    pub(super) merged: Option<CommitId>,
    pub(super) at: Timestamp,
}

impl StoredCommit {
    pub(super) fn parents(&self) -> impl Iterator<Item = &CommitId> {
        self.parent.iter().chain(&self.merged)
    }
}

/// One commit of the status branch.
#[derive(Clone, Debug)]
pub(super) struct StatusEntry {
    pub(super) at: Timestamp,
    pub(super) message: String,
}

/// The error for an unreachable remote.
pub(super) const UNREACHABLE: &str = "could not connect to git.example.org";

/// The error for changes to a status branch that no longer exists.
pub(super) const LOST: &str = "mainstay/status has lost commits";

/// The error for a push to a protected branch.
pub(super) const PROTECTED: &str = "main is protected";

/// The outcome of a push that the remote did not reject.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Delivery {
    /// The branch contains the commit.
    Done,
    /// The branch has other new commits.
    Moved,
    /// The push arrived, but its response was lost.
    Unconfirmed,
}

/// The remote.
#[derive(Clone, Debug, Default)]
pub(super) struct Repository {
    /// Whether the remote is unreachable.
    pub(super) is_down: bool,
    /// Whether pushes arrive, but their responses are lost.
    pub(super) is_mute: bool,
    /// The time that a fetch or a push takes.
    pub(super) delay: Duration,
    /// Whether the tracked branch rejects mainstay's pushes.
    pub(super) is_protected: bool,
    /// The proposed reverts, by branch.
    pub(super) proposed: BTreeMap<String, CommitId>,
    commits: BTreeMap<CommitId, StoredCommit>,
    /// The tip of the tracked branch.
    pub(super) tip: Option<CommitId>,
    /// The commits of the status branch, the oldest first.
    pub(super) status: Vec<StatusEntry>,
    /// The files at the tip of the status branch.
    pub(super) status_tree: BTreeMap<String, Vec<u8>>,
    /// The notes on commits of the tracked branch.
    pub(super) notes: BTreeMap<CommitId, String>,
    /// The number of status branches that the remote has lost.
    losses: u32,
    /// The pushes that must happen only once, kept until the history records them.
    pub(super) effects: Vec<String>,
    /// A defect injected by a test.
    planted: Option<Defect>,
}

impl History for Repository {
    type Error = Infallible;

    fn read(&self, commit: &CommitId) -> Result<(Vec<CommitId>, String), Infallible> {
        let read = |one: &StoredCommit| (one.parents().cloned().collect(), one.message.clone());
        Ok(self.get(commit).map(read).unwrap_or_default())
    }

    fn contains(&self, later: &CommitId, earlier: &CommitId) -> bool {
        Repository::contains(self, later, earlier)
    }
}

impl Repository {
    /// A remote without commits, with the defect that a test injects.
    pub(super) fn new(planted: Option<Defect>) -> Self {
        Self { planted, ..Self::default() }
    }

    /// Whether the remote responds.
    pub(super) fn answers(&self) -> bool {
        !self.is_down && !self.is_mute
    }

    /// Clears every fault of the remote except lost branches.
    pub(super) fn recover(&mut self) {
        (self.is_down, self.is_mute, self.delay) = (false, false, Duration::ZERO);
    }

    /// The result of a push, if the response arrives.
    pub(super) fn answer<T>(&self, result: T) -> Result<T, &'static str> {
        if self.is_mute { Err(UNREACHABLE) } else { Ok(result) }
    }

    /// Stores a commit without moving a branch.
    pub(super) fn commit(
        &mut self,
        tree: Tree,
        message: &str,
        parent: Option<CommitId>,
        at: Timestamp,
    ) -> CommitId {
        let mut hash = fnv1a(message.as_bytes());
        let parent_text = parent.as_ref().map(CommitId::as_str).unwrap_or_default();
        hash = fnv1a_from(hash, parent_text.as_bytes());
        hash = fnv1a_from(hash, &at.0.to_le_bytes());
        for (path, bytes) in &tree {
            hash = fnv1a_from(fnv1a_from(hash, path.as_bytes()), bytes);
        }
        // The first digits of FNV differ little between short texts, so the hash is hashed again.
        let spread = |salt: u8| fnv1a_from(fnv1a(&hash.to_le_bytes()), &[salt; 9]);
        let text = format!("{:016x}{:016x}{:08x}", spread(1), spread(2), spread(3) as u32);
        let id = CommitId::parse(&text).unwrap_or_else(|| panic!("{text:?} is 40 digits"));
        self.commits.insert(
            id.clone(),
            StoredCommit { tree, message: message.to_owned(), parent, merged: None, at },
        );
        id
    }

    /// Stores a merge commit without moving a branch.
    pub(super) fn merge(
        &mut self,
        tree: Tree,
        message: &str,
        [first, second]: [CommitId; 2],
        at: Timestamp,
    ) -> CommitId {
        let id = self.commit(tree, message, Some(first), at);
        self.commits.entry(id.clone()).and_modify(|commit| commit.merged = Some(second));
        id
    }

    /// A commit and its ancestors, each before its parents, without those in `hidden`.
    fn ancestors<'a>(
        &'a self,
        tip: &'a CommitId,
        mut hidden: BTreeSet<&'a CommitId>,
    ) -> Vec<&'a CommitId> {
        let (mut found, mut waiting) = (Vec::new(), vec![(tip, false)]);
        while let Some((id, has_parents_done)) = waiting.pop() {
            if has_parents_done {
                found.push(id);
            } else if hidden.insert(id) {
                waiting.push((id, true));
                waiting
                    .extend(self.get(id).into_iter().flat_map(|c| c.parents()).map(|p| (p, false)));
            }
        }
        found.reverse();
        found
    }

    /// The commits of `base..tip`, each before its parents.
    pub(super) fn between(&self, base: &CommitId, tip: &CommitId) -> Vec<CommitId> {
        let hidden = self.ancestors(base, BTreeSet::new()).into_iter().collect();
        self.ancestors(tip, hidden).into_iter().cloned().collect()
    }

    /// A stored commit.
    pub(super) fn get(&self, id: &CommitId) -> Option<&StoredCommit> {
        self.commits.get(id)
    }

    /// Every commit.
    pub(super) fn ids(&self) -> impl Iterator<Item = &CommitId> {
        self.commits.keys()
    }

    /// The files at the tip.
    pub(super) fn tip_tree(&self) -> Tree {
        self.tree_of(self.tip.as_ref())
    }

    /// The files of a commit; none without a commit.
    pub(super) fn tree_of(&self, id: Option<&CommitId>) -> Tree {
        id.and_then(|id| self.get(id)).map(|commit| commit.tree.clone()).unwrap_or_default()
    }

    /// The tree of the tip without the changes of `bad`, as `git revert` computes it; `None` when
    /// the commit does not exist.
    pub(super) fn reverted(&self, bad: &CommitId) -> Option<Tree> {
        let stored = self.commits.get(bad)?;
        let before = self.tree_of(stored.parent.as_ref());
        Some(changed(self.tip_tree(), &stored.tree, &before))
    }

    /// The data that Git has about a commit.
    pub(super) fn facts(&self, source: &str, id: &CommitId, seen_at: Timestamp) -> Option<Facts> {
        let stored = self.commits.get(id)?;
        let subject = stored.message.lines().next().unwrap_or_default().to_owned();
        Some(Facts {
            per_commit: Default::default(),
            commit: id.clone(),
            spec: CommitSpec {
                source: source.to_owned(),
                author: "Ada".to_owned(),
                email: "ada@example.org".to_owned(),
                authored_at: stored.at.0,
                committed_at: stored.at.0,
                subject,
                parents: stored.parents().map(CommitId::to_string).collect(),
                signed_by: None,
                bases: BTreeMap::new(),
                restored_volumes: Vec::new(),
            },
            trailers: trailers(&stored.message),
            seen_at,
        })
    }

    /// The trailers of a commit's message.
    pub(super) fn trailers_of(&self, id: &CommitId) -> Vec<(String, String)> {
        self.commits.get(id).map(|commit| trailers(&commit.message)).unwrap_or_default()
    }

    /// Whether `later` is `earlier` or descends from it.
    pub(super) fn contains(&self, later: &CommitId, earlier: &CommitId) -> bool {
        later == earlier || self.ancestors(later, BTreeSet::new()).contains(&earlier)
    }

    /// Moves the branch forward from `base` to `newest`, as `git::Mirror::deliver` does.
    pub(super) fn deliver(
        &mut self,
        base: &CommitId,
        newest: &CommitId,
    ) -> Result<Delivery, &'static str> {
        let tip = self.tip.as_ref().filter(|_| !self.is_down).ok_or(UNREACHABLE)?;
        if self.contains(tip, newest) {
            return self.answer(Delivery::Done);
        }
        if !self.contains(newest, tip) || !self.contains(tip, base) {
            return self.answer(Delivery::Moved);
        }
        if self.is_protected {
            return Err(PROTECTED);
        }
        self.tip = Some(newest.clone());
        Ok(self.answer(Delivery::Done).unwrap_or(Delivery::Unconfirmed))
    }

    /// A commit that two commits on the branch revert.
    pub(super) fn reverted_twice(&self) -> Option<String> {
        let commits = self.tip.iter().flat_map(|tip| self.ancestors(tip, BTreeSet::new()));
        let branch = commits.flat_map(|id| self.trailers_of(id));
        let mut reverted = BTreeSet::new();
        let mut own = branch.filter(|(key, _)| key == REVERT_TRAILER).map(|(_, bad)| bad);
        own.find(|bad| !reverted.insert(bad.clone()))
    }

    /// Writes a commit to the status branch, unless the branch already has a commit with the same
    /// cluster and `Index:`. Returns whether it wrote one.
    pub(super) fn write_status(
        &mut self,
        commit: StatusCommit,
        at: Timestamp,
    ) -> Result<bool, &'static str> {
        let StatusCommit { whole, continues, files, message } = commit;
        if self.is_down {
            return Err(UNREACHABLE);
        }
        let index = index_of(&message);
        let looks = self.planted != Some(Defect::SecondStatus);
        if looks && self.status.iter().rev().any(|entry| index_of(&entry.message) == index) {
            return Ok(false);
        }
        if continues && self.status.is_empty() {
            return Err(LOST);
        }
        if whole {
            self.status_tree.clear();
        }
        for (path, content) in files {
            match content {
                Some(bytes) => self.status_tree.insert(path, bytes),
                None => self.status_tree.remove(&path),
            };
        }
        self.effects.push(format!("the commit {index:?} of status branch {}", self.losses + 1));
        self.status.push(StatusEntry { at, message });
        self.answer(true)
    }

    /// Loses the status branch.
    pub(super) fn lose_status(&mut self) {
        self.status.clear();
        self.status_tree.clear();
        self.losses += 1;
    }

    /// Writes notes.
    pub(super) fn write_notes(
        &mut self,
        notes: BTreeMap<CommitId, String>,
    ) -> Result<(), &'static str> {
        if self.is_down {
            return Err(UNREACHABLE);
        }
        self.notes.extend(notes);
        self.answer(())
    }
}

/// The cluster and its index: each cluster counts from the beginning.
fn index_of(message: &str) -> [Option<String>; 2] {
    let all = trailers(message);
    ["Cluster", "Index"].map(|name| {
        let found = all.iter().rev().find(|(key, _)| key == name);
        found.map(|(_, value)| value.clone())
    })
}

/// The `Key: value` lines of the last paragraph, if it has no other lines.
fn trailers(message: &str) -> Vec<(String, String)> {
    let Some((_, last)) = message.trim_end().rsplit_once("\n\n") else { return Vec::new() };
    let parse = |line: &str| {
        let (key, value) = line.split_once(':')?;
        let token = |c: char| c.is_ascii_alphanumeric() || c == '-';
        (!key.is_empty() && key.chars().all(token))
            .then(|| (key.to_owned(), value.trim().to_owned()))
    };
    last.lines().map(parse).collect::<Option<Vec<_>>>().unwrap_or_default()
}
