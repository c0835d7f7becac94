//! Remote bases: other repositories that a source builds on. The cluster caches one commit of each
//! base.
//!
//! A kustomization references a base by URL and tag (or commit). The base is fetched once, without
//! history, into its own directory next to the mirror, and later reads use that directory. A tag
//! stays pinned to the commit it had at the first fetch, even if the tag moves: the caller records
//! the commit and passes it as `pinned`, and a server that is missing the commit fetches it.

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

/// Maximum bytes received for one base. A manifest repository without history is a few megabytes,
/// or tens of megabytes if it also contains a large application.
pub const BASE_BYTES_MAX: u64 = 64 << 20;

/// Days after its fetch that an unreferenced base is kept, because another branch may still
/// reference it.
const UNNAMED_DAYS_MAX: u64 = 7;

/// The ref that points to the commit of a base.
const BASE: &str = "refs/mainstay/base";

/// The bases of one source, on disk.
#[derive(Clone, Debug)]
pub struct Bases {
    dir: PathBuf,
    access: Access,
    /// The temporary directory of the bases; removed when its last user is dropped.
    _temporary: Option<Arc<TempDir>>,
}

/// The repositories that may be fetched.
#[derive(Clone, Debug)]
enum Access {
    /// Any repository that the user running this process can read.
    Person,
    /// Only repositories that a source is allowed to reference.
    Source { remote: Remote, is_main: bool },
}

impl Mirror {
    /// The directory for the charts that the mirrored source downloads.
    pub fn charts_directory(&self) -> PathBuf {
        beside(&self.dir, "charts")
    }

    /// The bases of the mirrored source. They are fetched under the source's restrictions: its
    /// credentials are sent only to its own host, and its SSH key is used only for known hosts.
    /// Other hosts get no credentials and are reached over HTTPS only. A local directory is allowed
    /// if it is the source's own directory, or if `is_main` is set.
    pub fn bases(&self, is_main: bool) -> Bases {
        let access = Access::Source { remote: self.remote.clone(), is_main };
        Bases { dir: beside(&self.dir, "bases"), access, _temporary: None }
    }
}

impl Bases {
    /// Temporary bases for a CLI command; they are removed afterwards.
    pub fn temporary() -> Result<Self> {
        let dir = tempfile::tempdir().map_err(|cause| Error::disk(std::env::temp_dir(), &cause))?;
        let access = Access::Person;
        Ok(Self { dir: dir.path().to_owned(), access, _temporary: Some(Arc::new(dir)) })
    }

    /// A base that was fetched before, with its commit; `None` when it must be fetched. Does not
    /// use the network.
    pub fn cached(
        &self,
        url: &str,
        reference: &str,
        pinned: Option<&CommitId>,
    ) -> Result<Option<(Reader, CommitId)>> {
        let dir = self.folder(url, reference);
        let Ok(repo) = open_repository(&dir) else { return Ok(None) };
        let Ok(Some(id)) = target(&repo, BASE) else { return Ok(None) };
        let id = commit_id(id);
        let is_it = pinned.is_none_or(|pinned| *pinned == id);
        Ok(is_it.then(|| (Reader::over(repo, &dir), id)))
    }

    /// Fetches a base and replaces the cached one. With `pinned`, a tag resolves to that commit. A
    /// branch or an empty reference is rejected, with an error that suggests the commit to pin.
    pub fn fetch(
        &self,
        url: &str,
        reference: &str,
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
                let what = format!("tag {reference}");
                let reason = format!(
                    "it pointed to commit {pinned} when it was first fetched, and the remote no longer has that \
                     commit; set ref to the intended commit"
                );
                Error::Argument { what, reason }
            }
            (error, _) => error,
        })?;
        repo.reference(BASE, id, true, "fetch")?;
        drop(repo);
        self.settle(fresh, &dir, id)
    }

    /// Creates an empty repository next to the bases.
    fn fresh(&self) -> Result<TempDir> {
        let disk = |cause| Error::disk(&self.dir, &cause);
        fs::create_dir_all(&self.dir).map_err(disk)?;
        let fresh = tempfile::tempdir_in(&self.dir).map_err(disk)?;
        init(fresh.path())?;
        Ok(fresh)
    }

    /// Moves a fetched base to its directory.
    fn settle(&self, fresh: TempDir, dir: &Path, id: Oid) -> Result<(Reader, CommitId)> {
        remove(dir)?;
        fs::rename(fresh.keep(), dir).map_err(|cause| Error::disk(dir, &cause))?;
        Ok((Reader::over(open_repository(dir)?, dir), commit_id(id)))
    }

    /// Checks whether the source is allowed to reference a URL, for callers that read the URL
    /// without Git.
    pub fn may_name(&self, url: &str) -> Result<()> {
        self.remote(url).map(drop)
    }

    /// Stores a file downloaded from a URL as a base with a single file at its root. The commit ID
    /// depends only on the file's content; `pinned` is the commit of the first download.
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
            let reason = "the content has changed since it was first downloaded; commit the intended file to this \
                 repository and reference it by path";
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

    /// The remote for a URL, with the credentials that may be sent to it.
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
                            "is a local directory on the servers, which this source is not allowed to use",
                        );
                    }
                    (RemoteLocation::Server { scheme: Scheme::Https, .. }, _) => Auth::None,
                    (RemoteLocation::Server { scheme: Scheme::Ssh, .. }, _) => match &remote.auth {
                        Auth::Key { .. } => remote.auth.clone(),
                        _ => {
                            return refuse(
                                "requires an SSH key, but the source has none; use https://",
                            );
                        }
                    },
                    (RemoteLocation::Server { scheme: Scheme::Http, .. }, _) => {
                        return refuse(
                            "unencrypted HTTP can be tampered with in transit; use https://",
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
    /// A ref that points to the commit, because not every server supports fetching by commit ID.
    name: Option<String>,
}

/// Resolves a reference to a commit on the remote.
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

/// The error for a mutable reference, with the commit to pin instead.
fn unpinned(exchange: &Exchange<'_>, reference: &str, at: &dyn Fn(&str) -> Option<Oid>) -> Error {
    let (what, tip) = match reference {
        "" => ("the default branch (no tag or commit specified)".to_owned(), at("HEAD")),
        branch => (format!("branch {branch}"), at(&format!("refs/heads/{branch}"))),
    };
    match tip {
        Some(tip) => Error::Argument {
            what,
            reason: format!("is a mutable reference; pin it with ref={tip}"),
        },
        None => Error::Missing {
            url: exchange.shown(),
            reference: format!("tag {reference:?}"),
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
            // A local directory is read directly.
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
