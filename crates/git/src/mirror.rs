//! The bare mirror: fetches the tracked reference, stores its objects, and is cloned again if it is
//! corrupt.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, PoisonError, RwLock,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use git2::{ErrorCode, Oid, Repository};
use model::CommitId;

use super::{
    error::{Error, Result, indicates_corruption, is_ownership_error},
    exchange::{Deadline, Exchange},
    heads,
    remote::{Reference, Remote, check_reference, without_password},
    verify::SigningKey,
};

/// The ref with the tip of the last fetch.
const TIP: &str = "refs/mainstay/tip";

/// The setting with the full name of the branch that was fetched last.
const FOLLOWED: &str = "mainstay.followed";

/// The symbolic ref with that name in a mirror of an earlier release.
const OWN: &str = "refs/mainstay/own";

/// The file that marks a directory as a mainstay mirror, which is safe to delete and clone again.
const MARK: &str = "mainstay-mirror";

/// A bare copy of a remote repository, on disk, without a work tree. Cheap to share between
/// threads.
#[derive(Debug)]
pub struct Mirror {
    pub(super) dir: PathBuf,
    pub(super) remote: Remote,
    /// Read-locked by every use of the directory, and write-locked while the directory is replaced
    /// or packed.
    pub(super) swap: RwLock<()>,
    /// Held while branches and tags other than the tracked one are fetched: of two concurrent
    /// fetches of the same ref, one would fail on its lock file.
    pub(super) branches: Mutex<()>,
    /// Set when a reader finds a corrupt object: the next fetch clones the repository again.
    damaged: Arc<AtomicBool>,
    /// The key that signs the commits of this mirror.
    pub(super) key: Option<SigningKey>,
}

/// The result of a fetch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fetched {
    /// The commit that the tracked reference points to.
    pub tip: CommitId,
    /// The commit of the last fetch; `None` the first time.
    pub previous: Option<CommitId>,
    /// The relation between the two commits.
    pub relation: Relation,
    /// Whether the mirror was corrupt and has been cloned again.
    pub repaired: bool,
}

/// The relation of a tip to the last fetched tip.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Relation {
    /// This is the first fetch.
    First,
    /// The tip did not change.
    Same,
    /// The new tip has the old one among its ancestors.
    FastForward,
    /// The old tip has the new one among its ancestors: a forced push removed commits.
    Rewound,
    /// Neither tip is an ancestor of the other: a forced push rewrote the history.
    Rewritten,
}

/// Removes the lock files that a crash has left; only one process uses a mirror. A lock that stays
/// is reported by the fetch that it blocks.
fn remove_locks(dir: &std::path::Path) {
    for entry in std::fs::read_dir(dir).into_iter().flatten().flatten() {
        let path = entry.path();
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) && entry.file_name() != "objects" {
            remove_locks(&path);
        } else if path.extension().is_some_and(|extension| extension == "lock") {
            std::fs::remove_file(path).ok();
        }
    }
}

impl Mirror {
    /// Opens the mirror in `dir`, or creates it. Does not use the network.
    ///
    /// A corrupt mirror is emptied, and the next fetch fills it. A directory with other content is
    /// rejected.
    pub fn open(dir: impl Into<PathBuf>, remote: Remote) -> Result<Self> {
        remote.check()?;
        let dir = dir.into();
        remove(&beside(&dir, "fresh"))?;
        remove(&beside(&dir, "broken"))?;
        if let Err(cause) = open_repository(&dir) {
            recreate(&dir, &cause)?;
        }
        remove_locks(&dir);
        let damaged = Arc::new(AtomicBool::new(false));
        Ok(Self {
            dir,
            remote,
            swap: RwLock::new(()),
            branches: Mutex::new(()),
            damaged,
            key: None,
        })
    }

    /// Sets the key that signs all further commits.
    #[must_use]
    pub fn signing(self, key: Option<SigningKey>) -> Self {
        Self { key, ..self }
    }

    /// Whether the commits of this mirror are signed.
    pub fn signs(&self) -> bool {
        self.key.is_some()
    }

    /// The mirrored repository.
    pub fn remote(&self) -> &Remote {
        &self.remote
    }

    /// The full name of the ref that the mirror tracks. `None` for a commit, and until the remote
    /// has reported its default branch.
    pub fn followed(&self) -> Option<String> {
        match &self.remote.reference {
            Reference::Own => {
                let repo = self.repository().ok()?;
                if let Ok(name) = repo.config().and_then(|config| config.get_string(FOLLOWED)) {
                    return Some(name);
                }
                let own = repo.find_reference(OWN).ok()?;
                own.symbolic_target().ok().flatten().map(str::to_owned)
            }
            reference => reference.full_name(),
        }
    }

    /// The tip of the last fetch, without contacting the remote.
    pub fn tip(&self) -> Result<Option<CommitId>> {
        let _shared = self.swap.read().unwrap_or_else(PoisonError::into_inner);
        Ok(target(&self.repository()?, TIP)?.map(commit_id))
    }

    /// Fetches the tracked reference, even after a force push, and reports how it moved.
    ///
    /// Lists the refs first, so that a fetch without changes costs one round trip. A corrupt mirror
    /// is cloned again next to the old one, which it then replaces. On error, the last fetched
    /// commit is kept.
    pub fn fetch(&self, within: Duration) -> Result<Fetched> {
        let exchange = Exchange::new(&self.remote, Deadline::after(within))?;
        let fetched = if self.damaged.load(Ordering::SeqCst) {
            Err(self.corrupt("an object could not be read".into()))
        } else {
            let _shared = self.swap.read().unwrap_or_else(PoisonError::into_inner);
            self.repository().and_then(|repo| {
                if target(&repo, TIP)?.is_none() {
                    exchange.copy(&repo);
                }
                self.fetch_into(&repo, &exchange)
            })
        };
        match fetched {
            Err(Error::Corrupt { .. }) => self.clone_afresh(&exchange),
            other => other,
        }
    }

    /// Resolves a user-supplied revision: a full or abbreviated ID, a branch or tag of the remote,
    /// or an ancestor of one of them (`main~2`). Names are always looked up on the remote, where
    /// they may have moved; an ID only if it is not in the mirror.
    pub fn resolve(&self, revision: &str, within: Duration) -> Result<CommitId> {
        let _shared = self.swap.read().unwrap_or_else(PoisonError::into_inner);
        let repo = self.repository()?;
        let found = known_revision(&repo, revision)?;
        if let Some(found) = found.filter(|id| id.as_str().starts_with(revision)) {
            return Ok(found);
        }
        let _lock = self.branches.lock().unwrap_or_else(PoisonError::into_inner);
        let exchange = Exchange::new(&self.remote, Deadline::after(within))?;
        bring_everything(&repo, &exchange)?;
        known_revision(&repo, revision)?
            .ok_or_else(|| Error::Unknown { commit: revision.to_owned() })
    }

    /// Opens the mirror for reading commits and files. Cheap; each thread needs its own reader.
    pub fn reader(&self) -> Result<Reader> {
        let _shared = self.swap.read().unwrap_or_else(PoisonError::into_inner);
        let repo = self.repository()?;
        Ok(Reader { repo, dir: self.dir.clone(), damaged: Arc::clone(&self.damaged) })
    }

    /// Opens the repository of the mirror.
    pub(super) fn repository(&self) -> Result<Repository> {
        open_repository(&self.dir).map_err(|cause| {
            self.damaged.store(true, Ordering::SeqCst);
            self.corrupt(cause.to_string())
        })
    }

    /// Fetches one ref of the remote; `None` when the ref does not exist.
    pub(super) fn fetch_reference(
        &self,
        repo: &Repository,
        full_name: &str,
        deadline: Deadline,
    ) -> Result<Option<Oid>> {
        check_reference(full_name)?;
        let exchange = Exchange::new(&self.remote, deadline)?;
        bring(repo, &exchange, full_name)
    }

    fn fetch_into(&self, repo: &Repository, exchange: &Exchange<'_>) -> Result<Fetched> {
        let previous = target(repo, TIP)?;
        let brought = match (&self.remote.reference, self.remote.reference.full_name()) {
            (Reference::Commit(id), _) => {
                let _lock = self.branches.lock().unwrap_or_else(PoisonError::into_inner);
                bring_commit(repo, exchange, id)?
            }
            (Reference::Own, _) => {
                let branch = heads::advertised(repo, exchange)?.own()?;
                let name = format!("refs/heads/{branch}");
                remember_branch(repo, &name)?;
                bring(repo, exchange, &name)?
            }
            (Reference::Branch(_), Some(name)) => {
                // This fetch does not need the setting, so a stale lock must not stop it.
                if let Err(error) = remember_branch(repo, &name) {
                    tracing::warn!(
                        event = "branch not recorded in the mirror", %error,
                        "cannot save the branch name in the local Git mirror; fetching anyway"
                    );
                }
                bring(repo, exchange, &name)?
            }
            (_, Some(name)) => bring(repo, exchange, &name)?,
            (_, None) => None,
        };
        let Some(brought) = brought else {
            let reference = self.remote.reference.to_string();
            // The missing branch is reported, even if this request for the other branches fails.
            let there = heads::advertised(repo, exchange).map(|heads| heads.to_string());
            let there = there.unwrap_or_default();
            return Err(Error::Missing { url: exchange.shown(), reference, there });
        };
        let tip = self.whole(repo, brought)?;
        let relation = relation(repo, previous, tip);
        set_ref(repo, TIP, tip)?;
        let previous = previous.map(commit_id);
        Ok(Fetched { tip: commit_id(tip), previous, relation, repaired: false })
    }

    /// Checks that the fetched commit and its tree can be read.
    fn whole(&self, repo: &Repository, brought: Oid) -> Result<Oid> {
        let damage = |cause: git2::Error| self.corrupt(cause.to_string());
        let object = repo.find_object(brought, None).map_err(damage)?;
        let commit = object.peel_to_commit().map_err(|cause| match cause.code() {
            ErrorCode::Peel | ErrorCode::InvalidSpec | ErrorCode::Ambiguous => Error::Reference {
                name: self.remote.reference.to_string(),
                reason: "does not point to a commit".into(),
            },
            _ => damage(cause),
        })?;
        commit.tree().map_err(damage)?;
        Ok(commit.id())
    }

    /// Clones into a directory next to the mirror, then replaces the mirror with it.
    fn clone_afresh(&self, exchange: &Exchange<'_>) -> Result<Fetched> {
        let _lock = self.swap.write().unwrap_or_else(PoisonError::into_inner);
        let previous = open_repository(&self.dir).ok().and_then(|old| target(&old, TIP).ok()?);
        let (fresh, broken) = (beside(&self.dir, "fresh"), beside(&self.dir, "broken"));
        remove(&fresh)?;
        init(&fresh)?;
        let repo = open_repository(&fresh)?;
        let mut fetched = self.fetch_into(&repo, exchange)?;
        let tip = target(&repo, TIP)?;
        drop(repo);
        fs::rename(&self.dir, &broken).map_err(|cause| Error::disk(&self.dir, &cause))?;
        fs::rename(&fresh, &self.dir).map_err(|cause| Error::disk(&self.dir, &cause))?;
        self.damaged.store(false, Ordering::SeqCst);
        remove(&broken)?;
        if let Some(tip) = tip {
            fetched.relation = relation(&self.repository()?, previous, tip);
        }
        fetched.previous = previous.map(commit_id);
        Ok(Fetched { repaired: true, ..fetched })
    }

    fn corrupt(&self, reason: String) -> Error {
        Error::Corrupt { path: self.dir.clone(), reason }
    }
}

/// Reads commits and files of a mirror. Belongs to one thread at a time; never touches the network.
pub struct Reader {
    pub(super) repo: Repository,
    dir: PathBuf,
    damaged: Arc<AtomicBool>,
}

impl Reader {
    /// Reads a repository that is not a mirror.
    pub(super) fn over(repo: Repository, dir: &Path) -> Self {
        Self { repo, dir: dir.to_owned(), damaged: Arc::default() }
    }

    /// Converts a read error into an [`Error`], and makes the next fetch repair a corrupt mirror.
    pub(super) fn explain_error(&self, cause: git2::Error) -> Error {
        if indicates_corruption(&cause) {
            self.damaged.store(true, Ordering::SeqCst);
            return Error::Corrupt { path: self.dir.clone(), reason: cause.message().into() };
        }
        Error::Git(cause)
    }

    /// Finds a commit by its ID. A missing commit is [`Error::Unknown`], not corruption.
    pub(super) fn find(&self, id: &CommitId) -> Result<git2::Commit<'_>> {
        find_commit(&self.repo, id).map_err(|error| match error {
            Error::Git(cause) => self.explain_error(cause),
            other => other,
        })
    }
}

/// Stores the name of the tracked branch, for a later start when the remote cannot report it.
fn remember_branch(repo: &Repository, full_name: &str) -> Result<()> {
    let mut config = repo.config()?;
    if !config.get_string(FOLLOWED).is_ok_and(|known| known == full_name) {
        config.set_str(FOLLOWED, full_name)?;
    }
    Ok(())
}

/// Converts a libgit2 ID.
pub(super) fn commit_id(id: Oid) -> CommitId {
    CommitId::parse(&id.to_string()).expect("libgit2 prints full lower-case hexadecimal ids")
}

/// Finds a commit by its id; a missing commit is [`Error::Unknown`].
pub(super) fn find_commit<'r>(repo: &'r Repository, id: &CommitId) -> Result<git2::Commit<'r>> {
    let unknown = || Error::Unknown { commit: id.to_string() };
    let oid = Oid::from_str(id.as_str()).map_err(|_| unknown())?;
    repo.find_commit(oid).map_err(|cause| match cause.code() {
        ErrorCode::NotFound => unknown(),
        _ => Error::Git(cause),
    })
}

/// The target of a ref of the mirror; `None` when there is no such ref.
pub(super) fn target(repo: &Repository, name: &str) -> Result<Option<Oid>> {
    match repo.refname_to_id(name) {
        Ok(id) => Ok(Some(id)),
        Err(cause) if cause.code() == ErrorCode::NotFound => Ok(None),
        Err(cause) if indicates_corruption(&cause) => {
            Err(Error::Corrupt { path: repo.path().into(), reason: cause.message().into() })
        }
        Err(cause) => Err(cause.into()),
    }
}

/// The name of the mirror's ref that keeps the last known value of a remote ref.
pub(super) fn tracking(full_name: &str) -> String {
    let flat = full_name.strip_prefix("refs/").unwrap_or(full_name).replace('/', "%");
    format!("refs/mainstay/fetched/{flat}")
}

fn bring(repo: &Repository, exchange: &Exchange<'_>, full_name: &str) -> Result<Option<Oid>> {
    let kept = tracking(full_name);
    let stepped = match target(repo, &kept)? {
        Some(_) => exchange.step(repo, full_name),
        None => None,
    };
    let brought = match stepped {
        Some(id) => Some(id),
        None => fetched(repo, exchange, full_name, &kept)?,
    };
    if let Some(id) = brought {
        set_ref(repo, &kept, id)?;
    }
    Ok(brought)
}

/// Sets a ref of the mirror to a commit. One thread at a time: two concurrent fetches would fail on
/// the ref's lock file.
pub(super) fn set_ref(repo: &Repository, name: &str, id: Oid) -> Result<()> {
    static REF_LOCK: Mutex<()> = Mutex::new(());
    let _lock = REF_LOCK.lock().unwrap_or_else(PoisonError::into_inner);
    if target(repo, name)? != Some(id) {
        repo.reference(name, id, true, "fetch")?;
    }
    Ok(())
}

/// Fetches one ref through libgit2.
fn fetched(
    repo: &Repository,
    exchange: &Exchange<'_>,
    full_name: &str,
    kept: &str,
) -> Result<Option<Oid>> {
    exchange.fetching(repo, |remote| {
        let listed = remote.list()?.iter().find(|head| head.name() == full_name);
        let Some(id) = listed.map(git2::RemoteHead::oid) else { return Ok(None) };
        if !repo.odb()?.exists(id) {
            let refspec = format!("+{full_name}:{kept}");
            remote.fetch(&[refspec], Some(&mut exchange.fetch_options()), None)?;
        }
        Ok(Some(id))
    })
}

/// Fetches one commit. Servers may refuse to send a commit by its id, so every branch and tag is
/// fetched once.
fn bring_commit(repo: &Repository, exchange: &Exchange<'_>, id: &CommitId) -> Result<Option<Oid>> {
    if let Ok(commit) = find_commit(repo, id) {
        return Ok(Some(commit.id()));
    }
    bring_everything(repo, exchange)?;
    match find_commit(repo, id) {
        Ok(commit) => Ok(Some(commit.id())),
        Err(Error::Unknown { .. }) => Ok(None),
        Err(other) => Err(other),
    }
}

/// Fetches every branch and tag.
fn bring_everything(repo: &Repository, exchange: &Exchange<'_>) -> Result<()> {
    exchange.fetching(repo, |remote| {
        let everything =
            ["+refs/heads/*:refs/mainstay/all/heads/*", "+refs/tags/*:refs/mainstay/all/tags/*"];
        let mut options = exchange.fetch_options();
        options.prune(git2::FetchPrune::On);
        remote.fetch(&everything, Some(&mut options), None)
    })
}

/// Resolves a user-supplied revision in the mirror. Branches and tags are looked up among the
/// mirror's remote-tracking refs. Revisions that would make libgit2 search messages or reflogs
/// (`:/text`, `@{1}`) are rejected.
fn known_revision(repo: &Repository, revision: &str) -> Result<Option<CommitId>> {
    if revision.is_empty() || revision.starts_with('-') || revision.contains([':', '{', '\0']) {
        let reason =
            "specify a commit ID, a branch, a tag, or an expression such as main~2".to_owned();
        return Err(Error::Argument { what: format!("revision {revision:?}"), reason });
    }
    let end = revision.find(['~', '^']).unwrap_or(revision.len());
    let (name, steps) = revision.split_at(end);
    let references =
        [format!("refs/mainstay/all/heads/{name}"), format!("refs/mainstay/all/tags/{name}")];
    let id = name.len() >= 4 && name.bytes().all(|b| b.is_ascii_hexdigit());
    let candidates = references.into_iter().chain(id.then(|| name.to_owned()));
    for candidate in candidates {
        let found = repo.revparse_single(&format!("{candidate}{steps}"));
        if let Ok(commit) = found.and_then(|object| object.peel_to_commit()) {
            return Ok(Some(commit_id(commit.id())));
        }
    }
    Ok(None)
}

/// The relation of two tips. A tip that is missing in the mirror counts as unrelated.
fn relation(repo: &Repository, previous: Option<Oid>, tip: Oid) -> Relation {
    let descends = |new, old| repo.graph_descendant_of(new, old).unwrap_or(false);
    match previous {
        None => Relation::First,
        Some(old) if old == tip => Relation::Same,
        Some(old) if descends(tip, old) => Relation::FastForward,
        Some(old) if descends(old, tip) => Relation::Rewound,
        Some(_) => Relation::Rewritten,
    }
}

/// Opens a repository with only its own configuration: settings in the user's `~/.gitconfig`
/// (`insteadOf`, proxies) must not change where a cluster's commits come from.
pub(super) fn open_repository(dir: &Path) -> Result<Repository, git2::Error> {
    let repo = Repository::open_bare(dir)?;
    let mut config = git2::Config::new()?;
    config.add_file(&dir.join("config"), git2::ConfigLevel::Local, false)?;
    // Redirects to other hosts could leak credentials; the relay rejects them as well.
    if config.get_bool("http.followRedirects").unwrap_or(true) {
        config.set_bool("http.followRedirects", false)?;
    }
    repo.set_config(&config)?;
    Ok(repo)
}

pub(super) fn init(dir: &Path) -> Result<()> {
    fs::create_dir_all(dir).map_err(|cause| Error::disk(dir, &cause))?;
    let mark = dir.join(MARK);
    fs::write(&mark, "This directory is a cache: mainstay deletes it if it is corrupt.\n")
        .map_err(|cause| Error::disk(&mark, &cause))?;
    let mut options = git2::RepositoryInitOptions::new();
    options.bare(true).external_template(false);
    Repository::init_opts(dir, &options)?;
    Ok(())
}

/// Creates the mirror when there is none, or when the existing one belongs to mainstay and cannot
/// be opened.
fn recreate(dir: &Path, cause: &git2::Error) -> Result<()> {
    let in_use = fs::read_dir(dir).is_ok_and(|mut entries| entries.next().is_some());
    if in_use && !dir.join(MARK).exists() {
        let reason =
            "it is not empty and is not a mainstay mirror; specify a different directory".into();
        return Err(Error::Disk { path: dir.into(), reason });
    }
    if is_ownership_error(cause) {
        let reason =
            "it is owned by another user; change its owner to the user that mainstay runs as"
                .into();
        return Err(Error::Disk { path: dir.into(), reason });
    }
    remove(dir)?;
    init(dir)
}

pub(super) fn beside(dir: &Path, word: &str) -> PathBuf {
    let mut name = dir.as_os_str().to_owned();
    name.push(format!(".{word}"));
    name.into()
}

pub(super) fn remove(dir: &Path) -> Result<()> {
    match fs::remove_dir_all(dir) {
        Err(cause) if cause.kind() != std::io::ErrorKind::NotFound => Err(Error::disk(dir, &cause)),
        _ => Ok(()),
    }
}

impl std::fmt::Display for Mirror {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} of {}", self.remote.reference, without_password(&self.remote.url))
    }
}
