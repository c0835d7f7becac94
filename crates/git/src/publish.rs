//! Pushes a commit to a ref of the remote, on top of its current tip, and checks that the commit
//! arrived.

use std::{
    path::Path,
    sync::PoisonError,
    time::{Duration, Instant},
};

use git2::{ErrorCode, ObjectType, Odb, Oid, Repository};
use model::CommitId;

use super::{
    batch::Batch,
    embedded,
    error::{Error, Result, is_ownership_error, owner_advice},
    exchange::{Deadline, Exchange},
    mirror::{Mirror, commit_id, find_commit, set_ref, target, tracking},
    remote::check_reference,
};

/// Maximum push attempts when the tip moves concurrently. Only the leader writes, so even an old
/// and a new leader collide once or twice at most; at the limit the caller gets [`Error::Moved`].
pub const PUSH_ATTEMPTS_MAX: u32 = 10;

/// Hooks that can reject a push, and that only `git receive-pack` runs.
const GUARDING_HOOKS: [&str; 3] = ["pre-receive", "update", "reference-transaction"];

/// The result of a write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pushed {
    /// The commit with the wanted content. The remote has confirmed it.
    pub commit: CommitId,
    /// The number of pushes; 0 when the content was there already and nothing was written.
    pub attempts: u32,
}

/// The result of building a commit on a tip.
pub(super) enum BuildStep {
    /// The tip or one of its ancestors already has the requested content.
    Already(Oid),
    /// A new commit whose first parent is the tip.
    Commit(Oid),
}

/// Whether a push is allowed to remove commits from its ref.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Force {
    No,
    Yes,
}

/// The remote's response to one push.
enum Outcome {
    Done,
    Moved,
    Refused(String),
}

impl Mirror {
    /// Fetches the tip of a ref, calls `build` to make a commit on top of it, pushes this commit
    /// and reads the ref back.
    ///
    /// The push is a compare-and-swap: when the tip moved in the meantime, everything starts again.
    pub(super) fn publish(
        &self,
        reference: &str,
        within: Duration,
        mut build: impl FnMut(&Repository, Option<Oid>) -> Result<BuildStep>,
    ) -> Result<Pushed> {
        check_reference(reference)?;
        let _shared = self.swap.read().unwrap_or_else(PoisonError::into_inner);
        let repo = self.repository()?;
        let deadline = Deadline::after(within);
        let mut tip = self.fetch_reference(&repo, reference, deadline)?;
        for attempts in 1..=PUSH_ATTEMPTS_MAX {
            let new = match build(&repo, tip)? {
                BuildStep::Already(id) => {
                    return Ok(Pushed { commit: commit_id(id), attempts: attempts - 1 });
                }
                BuildStep::Commit(id) => id,
            };
            let exchange = Exchange::new(&self.remote, deadline)?;
            let outcome = push_once(&repo, &exchange, reference, tip, new, Force::No)?;
            let now = self.fetch_reference(&repo, reference, deadline)?;
            match outcome {
                Outcome::Done if now.is_some_and(|now| holds(&repo, now, new)) => {
                    return Ok(Pushed { commit: commit_id(new), attempts });
                }
                // Rejected although the tip did not move: the remote rejects the commit itself.
                Outcome::Refused(reason) if now == tip => {
                    let (url, reference) = (exchange.shown(), reference.into());
                    return Err(Error::Rejected { url, reference, reason });
                }
                Outcome::Done | Outcome::Moved | Outcome::Refused(_) => tip = now,
            }
        }
        Err(Error::Moved { reference: reference.into(), attempts: PUSH_ATTEMPTS_MAX })
    }

    /// Like [`Mirror::publish`], for a ref that others rarely write: uses one connection instead of
    /// three if the ref has not moved since this mirror last saw it. Git hosts rate-limit
    /// connections.
    pub(super) fn publish_own(
        &self,
        reference: &str,
        within: Duration,
        mut build: impl FnMut(&Repository, Option<Oid>) -> Result<BuildStep>,
    ) -> Result<Pushed> {
        let start = Instant::now();
        match self.push_on_known_tip(reference, Deadline::after(within), &mut build)? {
            Some(new) => Ok(Pushed { commit: commit_id(new), attempts: 1 }),
            None => self.publish(reference, within.saturating_sub(start.elapsed()), build),
        }
    }

    /// Pushes a commit on the last known tip, without a fetch. `None` when the outcome depends on
    /// the remote's current tip.
    fn push_on_known_tip(
        &self,
        reference: &str,
        deadline: Deadline,
        build: impl FnOnce(&Repository, Option<Oid>) -> Result<BuildStep>,
    ) -> Result<Option<Oid>> {
        check_reference(reference)?;
        if self.remote.local_path().is_some() {
            return Ok(None);
        }
        let _shared = self.swap.read().unwrap_or_else(PoisonError::into_inner);
        let (repo, known) = (self.repository()?, tracking(reference));
        let Some(tip) = target(&repo, &known)? else { return Ok(None) };
        // An error of `build` is reported if it occurs again on the fetched tip.
        let Ok(BuildStep::Commit(new)) = build(&repo, Some(tip)) else { return Ok(None) };
        let exchange = Exchange::new(&self.remote, deadline)?;
        match push_once(&repo, &exchange, reference, Some(tip), new, Force::No)? {
            Outcome::Done => set_ref(&repo, &known, new).map(|()| Some(new)),
            Outcome::Moved | Outcome::Refused(_) => Ok(None),
        }
    }

    /// Moves a ref of a server forward from `base` to `newest` over one connection, without a
    /// fetch. Returns false when the outcome depends on the remote's current tip. `is_sent` is set
    /// when the push may have arrived despite an error.
    pub(super) fn push_forward(
        &self,
        reference: &str,
        base: &CommitId,
        newest: &CommitId,
        within: Duration,
        is_sent: &mut bool,
    ) -> Result<bool> {
        check_reference(reference)?;
        if self.remote.local_path().is_some() || base == newest {
            return Ok(false);
        }
        let _shared = self.swap.read().unwrap_or_else(PoisonError::into_inner);
        let repo = self.repository()?;
        let (Ok(base), Ok(newest)) = (find_commit(&repo, base), find_commit(&repo, newest)) else {
            return Ok(false);
        };
        let (base, newest) = (base.id(), newest.id());
        if !holds(&repo, newest, base) {
            return Ok(false);
        }
        let exchange = Exchange::new(&self.remote, Deadline::after(within))?;
        let outcome = push_once(&repo, &exchange, reference, Some(base), newest, Force::No);
        *is_sent = exchange.transfer_state().is_sent;
        match outcome? {
            Outcome::Done => set_ref(&repo, &tracking(reference), newest).map(|()| true),
            Outcome::Moved | Outcome::Refused(_) => {
                *is_sent = false;
                Ok(false)
            }
        }
    }

    /// Moves a ref from one commit to any other, and reads it back. Returns false when the ref was
    /// elsewhere.
    pub(super) fn replace(
        &self,
        repo: &Repository,
        reference: &str,
        tip: Option<Oid>,
        new: Oid,
        deadline: Deadline,
    ) -> Result<bool> {
        if tip == Some(new) {
            return Ok(true);
        }
        let exchange = Exchange::new(&self.remote, deadline)?;
        let outcome = push_once(repo, &exchange, reference, tip, new, Force::Yes)?;
        let now = self.fetch_reference(repo, reference, deadline)?;
        match outcome {
            Outcome::Refused(reason) if now == tip => {
                Err(Error::Rejected { url: exchange.shown(), reference: reference.into(), reason })
            }
            _ => Ok(now.is_some_and(|now| holds(repo, now, new))),
        }
    }
}

/// Whether `commit` is the tip or one of its ancestors.
pub(super) fn holds(repo: &Repository, tip: Oid, commit: Oid) -> bool {
    tip == commit || repo.graph_descendant_of(tip, commit).unwrap_or(false)
}

fn push_once(
    repo: &Repository,
    exchange: &Exchange<'_>,
    reference: &str,
    tip: Option<Oid>,
    new: Oid,
    force: Force,
) -> Result<Outcome> {
    match exchange.local() {
        Some(path) => push_local(repo, path, reference, tip, new, force, &exchange.shown()),
        None => push_remote(repo, exchange, reference, tip, new, force),
    }
}

fn push_remote(
    repo: &Repository,
    exchange: &Exchange<'_>,
    reference: &str,
    tip: Option<Oid>,
    new: Oid,
    force: Force,
) -> Result<Outcome> {
    // libgit2 pushes refs, not ids.
    let source = format!("refs/mainstay/outgoing/{new}");
    let mut outgoing = repo.reference(&source, new, true, "push")?;
    let sign = if force == Force::Yes { "+" } else { "" };
    let pushed = exchange
        .push(repo, &[format!("{sign}{source}:{reference}")], &|_| tip.unwrap_or(Oid::ZERO_SHA1));
    outgoing.delete()?;
    match pushed {
        Err(Error::Git(cause)) if cause.code() == ErrorCode::NotFastForward => Ok(Outcome::Moved),
        Err(error) => Err(error),
        Ok(()) => Ok(refusal(exchange).map_or(Outcome::Done, Outcome::Refused)),
    }
}

/// The server's status for a rejected ref, and the output of its hooks.
fn refusal(exchange: &Exchange<'_>) -> Option<String> {
    let transfer_state = exchange.transfer_state();
    let (_, status) = transfer_state.refused.first()?;
    let words: Vec<&str> =
        transfer_state.words.lines().map(str::trim).filter(|l| !l.is_empty()).collect();
    Some(if words.is_empty() { status.clone() } else { format!("{status}: {}", words.join("; ")) })
}

/// Writes into a local repository.
///
/// libgit2's own local push overwrites any tip; this function updates the ref under Git's lock, and
/// only if the tip is still the expected one.
fn push_local(
    repo: &Repository,
    path: &Path,
    reference: &str,
    tip: Option<Oid>,
    new: Oid,
    force: Force,
    url: &str,
) -> Result<Outcome> {
    let remote = Repository::open(path).map_err(|cause| {
        let url = url.to_owned();
        match is_ownership_error(&cause) {
            true => Error::Denied { url, reason: owner_advice(path) },
            false => Error::Unreachable { url, reason: cause.message().into() },
        }
    })?;
    if let Some(reason) = local_guard(&remote, reference) {
        return Ok(Outcome::Refused(reason));
    }
    let denies = remote.config().and_then(|c| c.get_bool("receive.denyNonFastForwards"));
    if force == Force::Yes && denies == Ok(true) && tip.is_some_and(|tip| !holds(repo, new, tip)) {
        return Ok(Outcome::Refused("receive.denyNonFastForwards is enabled".into()));
    }
    copy(repo, &remote, new)?;
    let expected = tip.unwrap_or(Oid::ZERO_SHA1);
    match remote.reference_matching(reference, new, true, expected, "push by mainstay") {
        Ok(_) => Ok(Outcome::Done),
        Err(cause) => match cause.code() {
            ErrorCode::Modified | ErrorCode::Locked | ErrorCode::Exists | ErrorCode::NotFound => {
                Ok(Outcome::Moved)
            }
            _ => Ok(Outcome::Refused(cause.message().into())),
        },
    }
}

/// Why a push to a local path is not allowed: it would bypass the repository's protections.
fn local_guard(remote: &Repository, reference: &str) -> Option<String> {
    let configured = remote.config().and_then(|config| config.get_path("core.hooksPath"));
    let hooks = remote.commondir().join(configured.unwrap_or_else(|_| "hooks".into()));
    let guards = |path: &Path| is_executable(path) && !embedded::is_ours(path);
    if let Some(hook) = GUARDING_HOOKS.iter().find(|hook| guards(&hooks.join(hook))) {
        return Some(format!(
            "the repository has a {hook} hook, which a push to a local path does not run; use an ssh:// or \
             http:// URL"
        ));
    }
    let head = remote.find_reference("HEAD").ok()?;
    let checked_out = head.symbolic_target().ok().flatten() == Some(reference);
    let words =
        "the branch is checked out in that repository; use a bare repository (git clone --bare)";
    (checked_out && !remote.is_bare()).then(|| words.into())
}

fn is_executable(path: &Path) -> bool {
    use std::os::unix::fs::PermissionsExt;
    std::fs::metadata(path).is_ok_and(|m| m.is_file() && m.permissions().mode() & 0o111 != 0)
}

/// Copies the objects that are missing from the target repository.
fn copy(repo: &Repository, to: &Repository, id: Oid) -> Result<()> {
    let mut batch = Batch::new(to)?;
    gather(repo, &repo.odb()?, &mut batch, id)?;
    batch.write()
}

/// Collects the objects that are missing from the target repository, children before their parents,
/// so that the target is always consistent.
fn gather(repo: &Repository, from: &Odb<'_>, batch: &mut Batch<'_>, id: Oid) -> Result<()> {
    if batch.has(id) {
        return Ok(());
    }
    let object = from.read(id)?;
    match object.kind() {
        ObjectType::Commit => {
            let commit = repo.find_commit(id)?;
            for parent in commit.parent_ids() {
                gather(repo, from, batch, parent)?;
            }
            gather(repo, from, batch, commit.tree_id())?;
        }
        ObjectType::Tree => {
            for entry in &repo.find_tree(id)? {
                if entry.kind() != Some(ObjectType::Commit) {
                    gather(repo, from, batch, entry.id())?;
                }
            }
        }
        _ => {}
    }
    batch.add(object.kind(), object.data().to_vec()).map(drop)
}
