//! Bases: other repositories that a source builds on. The cluster keeps one commit of each base.
//!
//! A kustomization names a base by address and tag (or commit). The base is fetched once, without
//! its history, into its own folder beside the mirror, and later reads use this folder. A tag keeps
//! the commit that it had at the first fetch, even when the tag moves: the caller remembers the
//! commit and passes it as `pinned`, and a server that lacks this commit fetches it.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, SystemTime},
};

use git2::{Oid, Repository};
use model::CommitId;
use sha2::{Digest, Sha256};
use tempfile::TempDir;

use super::{
    error::{Error, Result},
    exchange::{Deadline, Exchange},
    mirror::{Mirror, Reader, beside, commit_id, init, open_repository, remove, target},
    remote::{Auth, Reference, Remote, RemoteLocation, Scheme, without_password},
};

/// Most bytes that one base may send. A repository of manifests without its history has a few
/// million; with a large program beside the manifests it has some ten million.
pub const BASE_BYTES_MAX: u64 = 64 << 20;

/// Days after its fetch for which a base is kept although no commit names it: another branch may
/// still name it.
const UNNAMED_DAYS_MAX: u64 = 7;

/// The ref that names the commit of a base.
const BASE: &str = "refs/mainstay/base";

/// The bases of one source, on disk.
#[derive(Clone, Debug)]
pub struct Bases {
    dir: PathBuf,
    access: Access,
    /// The temporary folder of the bases; removed with the last user of them.
    _temporary: Option<Arc<TempDir>>,
}

/// The repositories that may be fetched.
#[derive(Clone, Debug)]
enum Access {
    /// Everything that the person who runs this process may read.
    Person,
    /// Only repositories that a source may name.
    Source { remote: Remote, is_main: bool },
}

impl Mirror {
    /// The bases of the mirrored source. They are fetched under the rules of the source: its
    /// credentials are sent only to its own host, and its SSH key only to hosts that it knows.
    /// Other hosts get no credentials and are reached over HTTPS only. A folder of this machine is
    /// allowed when it is the folder of the source, or when `is_main` is set.
    pub fn bases(&self, is_main: bool) -> Bases {
        let access = Access::Source { remote: self.remote.clone(), is_main };
        Bases { dir: beside(&self.dir, "bases"), access, _temporary: None }
    }
}

impl Bases {
    /// Bases for a command of a person; they are removed afterwards.
    pub fn temporary() -> Result<Self> {
        let dir = tempfile::tempdir().map_err(|cause| Error::disk(std::env::temp_dir(), &cause))?;
        let access = Access::Person;
        Ok(Self { dir: dir.path().to_owned(), access, _temporary: Some(Arc::new(dir)) })
    }

    /// A base that was fetched before, with its commit; `None` when it must be fetched. Does not
    /// use the network.
    pub fn cached(
        &self,
        (url, reference): (&str, &str),
        pinned: Option<&CommitId>,
    ) -> Result<Option<(Reader, CommitId)>> {
        let dir = self.folder(url, reference);
        let Ok(repo) = open_repository(&dir) else { return Ok(None) };
        let Ok(Some(id)) = target(&repo, BASE) else { return Ok(None) };
        let id = commit_id(id);
        let is_it = pinned.is_none_or(|pinned| *pinned == id);
        Ok(is_it.then(|| (Reader::over(repo, &dir), id)))
    }

    /// Fetches a base and replaces the kept one. With `pinned`, a tag means that commit. A branch,
    /// or no reference, is refused; the error names the commit to write.
    pub fn fetch(
        &self,
        (url, reference): (&str, &str),
        pinned: Option<&CommitId>,
        within: Duration,
    ) -> Result<(Reader, CommitId)> {
        let remote = self.remote(url)?;
        let exchange = Exchange::new(&remote, Deadline::after(within))?;
        let dir = self.folder(url, reference);
        let fresh = self.fresh()?;
        let repo = open_repository(fresh.path())?;
        let wanted = wanted(&repo, &exchange, reference, pinned)?;
        let id = bring(&repo, &exchange, &wanted).map_err(|error| match (error, pinned) {
            (Error::Missing { .. }, Some(pinned)) if reference != pinned.as_str() => {
                let what = format!("the tag {reference}");
                let reason = format!(
                    "it stood for {pinned} when it was first taken, which is gone from there; \
                     write the commit that is meant"
                );
                Error::Argument { what, reason }
            }
            (error, _) => error,
        })?;
        repo.reference(BASE, id, true, "fetch")?;
        drop(repo);
        self.settle(fresh, &dir, id)
    }

    /// An empty repository beside the bases.
    fn fresh(&self) -> Result<TempDir> {
        let disk = |cause| Error::disk(&self.dir, &cause);
        fs::create_dir_all(&self.dir).map_err(disk)?;
        let fresh = tempfile::tempdir_in(&self.dir).map_err(disk)?;
        init(fresh.path())?;
        Ok(fresh)
    }

    /// Moves a fetched base to its folder.
    fn settle(&self, fresh: TempDir, dir: &Path, id: Oid) -> Result<(Reader, CommitId)> {
        remove(dir)?;
        fs::rename(fresh.keep(), dir).map_err(|cause| Error::disk(dir, &cause))?;
        Ok((Reader::over(open_repository(dir)?, dir), commit_id(id)))
    }

    /// Checks whether the source may name an address, for callers that read the address without
    /// Git.
    pub fn may_name(&self, url: &str) -> Result<()> {
        self.remote(url).map(drop)
    }

    /// Keeps a file that was downloaded from an address, as a base with one file at its top. The id
    /// of the commit depends only on the file's content; `pinned` is the commit of the first
    /// download.
    pub fn store_file(
        &self,
        url: &str,
        name: &str,
        bytes: &[u8],
        pinned: Option<&CommitId>,
    ) -> Result<(Reader, CommitId)> {
        let fresh = self.fresh()?;
        let repo = open_repository(fresh.path())?;
        let tree = {
            let mut tree = repo.treebuilder(None)?;
            tree.insert(name, repo.blob(bytes)?, 0o100_644)?;
            tree.write()?
        };
        let tree = repo.find_tree(tree)?;
        let nobody =
            git2::Signature::new("mainstay", "mainstay@localhost", &git2::Time::new(0, 0))?;
        let id = repo.commit(Some(BASE), &nobody, &nobody, url, &tree, &[])?;
        if pinned.is_some_and(|pinned| pinned.as_str() != id.to_string()) {
            let reason = "it says something else than when it was first taken: commit the file that \
                          is meant here, and name its path";
            return Err(Error::Argument { what: url.to_owned(), reason: reason.to_owned() });
        }
        drop(tree);
        drop(repo);
        self.settle(fresh, &self.folder(url, ""), id)
    }

    /// Removes the bases that are more than a week old, except `named`.
    pub fn tidy<'n>(&self, named: impl Iterator<Item = (&'n str, &'n str)>) -> Result<()> {
        let named: Vec<PathBuf> = named.map(|(url, at)| self.folder(url, at)).collect();
        let Ok(entries) = fs::read_dir(&self.dir) else { return Ok(()) };
        let oldest = SystemTime::now() - Duration::from_secs(UNNAMED_DAYS_MAX * 86_400);
        for path in entries.filter_map(|entry| Some(entry.ok()?.path())) {
            let changed = fs::metadata(&path).and_then(|found| found.modified());
            if !named.contains(&path) && changed.is_ok_and(|changed| changed < oldest) {
                remove(&path)?;
            }
        }
        Ok(())
    }

    fn folder(&self, url: &str, reference: &str) -> PathBuf {
        let digest = Sha256::digest(format!("{url}?ref={reference}"));
        let name: String = digest.iter().take(16).map(|byte| format!("{byte:02x}")).collect();
        self.dir.join(name)
    }

    /// The remote at an address, with the credentials that may be sent to it.
    fn remote(&self, url: &str) -> Result<Remote> {
        let location = RemoteLocation::parse(url)?;
        let refuse = |reason: &str| {
            Err(Error::Url { url: without_password(url), reason: reason.to_owned() })
        };
        let auth = match &self.access {
            Access::Person => Auth::None,
            Access::Source { remote, is_main } => {
                let own = RemoteLocation::parse(&remote.url)?;
                match (&location, &own) {
                    _ if is_same_host(&location, &own) => remote.auth.clone(),
                    (RemoteLocation::Local(location), RemoteLocation::Local(own))
                        if *is_main || location == own =>
                    {
                        Auth::None
                    }
                    (RemoteLocation::Local(_), _) => {
                        return refuse(
                            "is a folder of the servers, which this source may not name",
                        );
                    }
                    (RemoteLocation::Server { scheme: Scheme::Https, .. }, _) => Auth::None,
                    (RemoteLocation::Server { scheme: Scheme::Ssh, .. }, _) => match &remote.auth {
                        Auth::Key { .. } => remote.auth.clone(),
                        _ => {
                            return refuse(
                                "needs an SSH key, and the source has none: write https://",
                            );
                        }
                    },
                    (RemoteLocation::Server { scheme: Scheme::Http, .. }, _) => {
                        return refuse(
                            "anybody on the way could change what it says: write https://",
                        );
                    }
                }
            }
        };
        let mut base = Remote::new(url, Reference::Own, auth)?;
        base.received_bytes_max = BASE_BYTES_MAX;
        // A source's CA is trusted for its own host only.
        if let Access::Source { remote, .. } = &self.access
            && is_same_host(&location, &RemoteLocation::parse(&remote.url)?)
        {
            base.anchors = remote.anchors.clone();
        }
        Ok(base)
    }
}

fn is_same_host(one: &RemoteLocation, other: &RemoteLocation) -> bool {
    match (one, other) {
        (
            RemoteLocation::Server { scheme, host, port, .. },
            RemoteLocation::Server { scheme: s, host: h, port: p, .. },
        ) => scheme == s && host.eq_ignore_ascii_case(h) && port == p,
        _ => false,
    }
}

/// The commit to fetch.
struct WantedCommit {
    id: Oid,
    /// A ref that points to the commit: not every server sends a commit by its id.
    name: Option<String>,
}

/// Finds the commit that a reference means at the remote.
fn wanted(
    repo: &Repository,
    exchange: &Exchange<'_>,
    reference: &str,
    pinned: Option<&CommitId>,
) -> Result<WantedCommit> {
    let heads: Vec<(String, Oid)> = exchange.fetching(repo, |remote| {
        let listed = remote.list()?;
        Ok(listed.iter().map(|head| (head.name().to_owned(), head.oid())).collect())
    })?;
    let at = |name: &str| heads.iter().find(|(head, _)| head == name).map(|(_, id)| *id);
    let tag = format!("refs/tags/{reference}");
    let of_tag = || at(&format!("{tag}^{{}}")).or_else(|| at(&tag));
    let written = CommitId::parse(reference);
    let id = match pinned.or(written.as_ref()) {
        Some(id) => Oid::from_str(id.as_str())?,
        None => match of_tag().filter(|_| !reference.is_empty()) {
            Some(id) => id,
            None => return Err(unpinned(exchange, reference, &at)),
        },
    };
    let names = heads.iter().filter(|(name, found)| *found == id && name.starts_with("refs/"));
    let name = names.map(|(name, _)| name.trim_end_matches("^{}").to_owned()).next();
    Ok(WantedCommit { id, name })
}

/// The error for a reference that can move, with the commit to write instead.
fn unpinned(exchange: &Exchange<'_>, reference: &str, at: &dyn Fn(&str) -> Option<Oid>) -> Error {
    let (what, tip) = match reference {
        "" => ("no tag or commit is named, and what is there".to_owned(), at("HEAD")),
        branch => (format!("the branch {branch}"), at(&format!("refs/heads/{branch}"))),
    };
    match tip {
        Some(tip) => Error::Argument { what, reason: format!("it moves; write ref={tip}") },
        None => Error::Missing {
            url: exchange.shown(),
            reference: format!("a tag {reference:?}"),
            there: String::new(),
        },
    }
}

/// Fetches a commit without its history, or with it when the server does not support that. Returns
/// the id of the commit.
fn bring(repo: &Repository, exchange: &Exchange<'_>, wanted: &WantedCommit) -> Result<Oid> {
    let fetch = |refspecs: &[String], depth: i32| {
        exchange.fetching(repo, |remote| {
            let mut options = exchange.fetch_options();
            // A folder of this machine is read directly.
            if exchange.local().is_none() && depth > 0 {
                options.depth(depth);
            }
            remote.fetch(refspecs, Some(&mut options), None)
        })
    };
    let from = wanted.name.clone().unwrap_or_else(|| wanted.id.to_string());
    let first = fetch(&[format!("+{from}:{BASE}")], 1);
    if wanted.name.is_none() && repo.find_object(wanted.id, None).is_err() {
        let everything = ["heads", "tags"].map(|all| format!("+refs/{all}/*:refs/all/{all}/*"));
        fetch(&everything, 0)?;
    } else {
        first?;
    }
    let missing = |_| Error::Missing {
        url: exchange.shown(),
        reference: format!("commit {}", wanted.id),
        there: String::new(),
    };
    let object = repo.find_object(wanted.id, None).map_err(missing)?;
    let commit = object.peel_to_commit().map_err(missing)?;
    commit.tree().map_err(missing)?;
    Ok(commit.id())
}
