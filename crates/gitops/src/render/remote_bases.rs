//! The other repositories that a commit builds on. The kustomizations of a commit read copies that
//! are kept next to the mirror; a missing copy is fetched between two renderings, so that no
//! rendering waits for a remote.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use git::Reader;
use kinds::Commit;
use model::CommitId;
use render::{PathContent, RemoteBase};
use state::View;

use super::{content::found, remote_file};

/// Maximum number of other repositories that one commit may build on. Each has at most `git`'s
/// `BASE_BYTES_MAX`, so together they have at most 2 GiB, the limit for a source itself.
const BASES_MAX: usize = 32;

/// Seconds that all fetches for one commit may take together, as for one fetch of its source.
const FETCH_SECONDS_MAX: u64 = 120;

/// The copies of other repositories that a source builds on, and the commits of their tags.
#[derive(Clone, Debug)]
pub(crate) struct RemoteBases {
    kept: git::Bases,
    pinned: BTreeMap<String, CommitId>,
    /// Whether a kustomization that needs a fetch is skipped with a warning.
    pub(crate) is_offline: bool,
}

/// The name under which the content of a single file is kept.
const FILE: &str = "file";

/// The reason why a base cannot be read.
#[derive(Clone, Debug)]
pub(crate) enum Failure {
    /// A transient failure, such as an unreachable remote.
    Later(String),
    /// An error in the kustomization that only a new commit can fix.
    Never(String),
}

impl Failure {
    /// Decides whether a Git error is transient.
    pub(crate) fn of(error: &git::Error) -> Self {
        use git::Error as E;
        match error {
            E::Url { .. }
            | E::Reference { .. }
            | E::Argument { .. }
            | E::Denied { .. }
            | E::Certificate { .. }
            | E::Missing { .. }
            | E::Oversized { .. } => Self::Never(error.to_string()),
            _ => Self::Later(error.to_string()),
        }
    }

    fn why(&self) -> &str {
        match self {
            Self::Later(why) | Self::Never(why) => why,
        }
    }
}

impl RemoteBases {
    /// The bases of a source, pinned to the commits that State has recorded for them.
    pub(crate) fn of(kept: git::Bases, view: &View, source: &str) -> Self {
        let mut commits: Vec<&Commit> =
            view.commits_of(source).map(|(.., commit)| commit).collect();
        commits.sort_by_key(|commit| commit.spec.committed_at);
        let bases = commits.into_iter().flat_map(|commit| &commit.spec.bases);
        let pinned = bases.filter_map(|(base, id)| Some((base.clone(), CommitId::parse(id)?)));
        Self { kept, pinned: pinned.collect(), is_offline: false }
    }

    /// Bases that are not pinned to any commit.
    pub(crate) fn new(kept: git::Bases) -> Self {
        Self { kept, pinned: BTreeMap::new(), is_offline: false }
    }

    /// Fetches the missing bases of the commits in State.
    pub(crate) fn prefetch(&self) -> git::Result<()> {
        let within = Duration::from_secs(FETCH_SECONDS_MAX);
        for (base, id) in self.remembered() {
            if self.kept.cached(&base.url, reference_of(&base), Some(id))?.is_none()
                && let Err(failure) = self.fetch(&base, Some(id), within)
            {
                tracing::debug!(event = "base not kept up", %base, why = failure.why());
            }
        }
        Ok(())
    }

    /// Fetches a base: a repository or a single file.
    fn fetch(
        &self,
        base: &RemoteBase,
        pinned: Option<&CommitId>,
        within: Duration,
    ) -> Result<(Reader, CommitId), Failure> {
        let kept = match base.reference {
            Some(_) => self.kept.fetch(&base.url, reference_of(base), pinned, within),
            None => {
                let bytes = remote_file::read(&self.kept, &base.url, within)?;
                self.kept.store_file(&base.url, FILE, &bytes, pinned)
            }
        };
        kept.map_err(|error| Failure::of(&error))
    }

    /// Removes the copies that no commit in State needs, for all sources, because units share their
    /// mirror.
    pub(crate) fn tidy(&self, view: &View) -> git::Result<()> {
        let commits = view.list::<Commit>(None).flat_map(|(_, commit)| commit.spec.bases.keys());
        let named: Vec<RemoteBase> = commits.filter_map(|name| RemoteBase::named(name)).collect();
        self.kept.tidy(named.iter().map(name_of))
    }

    fn remembered(&self) -> impl Iterator<Item = (RemoteBase, &CommitId)> {
        self.pinned.iter().filter_map(|(name, id)| Some((RemoteBase::named(name)?, id)))
    }

    /// The copy of a base, with its commit.
    pub(crate) fn copy(&self, base: &RemoteBase) -> Option<(Reader, CommitId)> {
        self.kept.cached(&base.url, reference_of(base), self.pinned.get(&base.to_string())).ok()?
    }

    /// The content of a path in another repository, if there is a copy.
    pub(crate) fn find(&self, path: &str) -> Option<PathContent> {
        let mut open = OpenBases::new(self, BTreeSet::new());
        let (base, inner) = RemoteBase::of(path)?;
        Some(
            open.find(&base, inner)
                .unwrap_or_else(|error| PathContent::Unusable(format!("cannot be read: {error}"))),
        )
    }
}

/// The name under which a base is kept.
fn name_of(base: &RemoteBase) -> (&str, &str) {
    (&base.url, reference_of(base))
}

fn reference_of(base: &RemoteBase) -> &str {
    base.reference.as_deref().unwrap_or_default()
}

/// The bases that are read while one commit is rendered.
pub(crate) struct OpenBases<'a> {
    bases: &'a RemoteBases,
    /// The bases of the kustomizations that are not rendered again.
    others: BTreeSet<RemoteBase>,
    open: BTreeMap<RemoteBase, Result<(Reader, CommitId), Failure>>,
    /// The bases that a kustomization needs and that have no copy.
    lacking: BTreeSet<RemoteBase>,
    until: Instant,
}

impl<'a> OpenBases<'a> {
    /// Starts without any open base.
    pub(crate) fn new(bases: &'a RemoteBases, others: BTreeSet<RemoteBase>) -> Self {
        let until = Instant::now() + Duration::from_secs(FETCH_SECONDS_MAX);
        Self { bases, others, open: BTreeMap::new(), lacking: BTreeSet::new(), until }
    }

    /// The content of a path in a base.
    pub(crate) fn find(&mut self, base: &RemoteBase, inner: &str) -> git::Result<PathContent> {
        if !self.open.contains_key(base) {
            let pinned = self.bases.pinned.get(&base.to_string());
            let known = self.others.iter().chain(self.open.keys()).chain(&self.lacking);
            let known: BTreeSet<&RemoteBase> = known.filter(|known| *known != base).collect();
            let opened = if known.len() >= BASES_MAX {
                let why = format!("the commit has more than {BASES_MAX} remote bases");
                Err(Failure::Never(why))
            } else if let Some(opened) =
                self.bases.kept.cached(&base.url, reference_of(base), pinned)?
            {
                Ok(opened)
            } else {
                self.lacking.insert(base.clone());
                return Ok(PathContent::Unusable("has not been fetched".to_owned()));
            };
            self.open.insert(base.clone(), opened);
        }
        match &self.open[base] {
            Ok((reader, commit)) => {
                let inner = if base.reference.is_some() { inner } else { FILE };
                found(reader, reader.at(commit, inner)?)
            }
            Err(failure) => Ok(PathContent::Unusable(format!("cannot be used: {}", failure.why()))),
        }
    }

    /// Fetches the missing bases; returns whether there were any.
    pub(crate) fn fetch_missing(&mut self) -> bool {
        let lacking = std::mem::take(&mut self.lacking);
        let any = !lacking.is_empty();
        for base in lacking {
            let left = self.until.saturating_duration_since(Instant::now());
            let pinned = self.bases.pinned.get(&base.to_string());
            let fetched = match left.is_zero() {
                true => Err(Failure::Later(format!(
                    "fetching the commit's remote bases took more than {FETCH_SECONDS_MAX} s"
                ))),
                false => self.bases.fetch(&base, pinned, left),
            };
            match &fetched {
                Ok((_, commit)) => tracing::info!(
                    event = "base fetched", %base, %commit,
                    "fetched a remote kustomize base"
                ),
                Err(why) => tracing::warn!(
                    event = "base not fetched", %base, why = why.why(),
                    "cannot fetch a remote kustomize base; check its URL and credentials"
                ),
            }
            self.open.insert(base, fetched);
        }
        any
    }

    /// The commit of an open base.
    pub(crate) fn commit(&self, base: &RemoteBase) -> Option<&CommitId> {
        self.open.get(base)?.as_ref().ok().map(|(_, commit)| commit)
    }

    /// The reason why a base is missing, if a later attempt may succeed.
    pub(crate) fn transient_failure(&self, base: &RemoteBase) -> Option<&str> {
        match self.open.get(base)? {
            Err(Failure::Later(why)) => Some(why),
            _ => None,
        }
    }
}
