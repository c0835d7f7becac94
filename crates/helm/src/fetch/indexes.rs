//! The indexes of chart repositories that a source has just downloaded. The releases and units of
//! one commit share them.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

use tempfile::TempDir;

use crate::failure::Failure;

/// The name under which Helm knows each repository.
pub(super) const REPOSITORY: &str = "the";

/// The time for which an index is kept on disk, unless it is in use.
const KEPT_TIME_MAX: Duration = Duration::from_secs(600);

/// A directory in the form of Helm's repository cache.
pub(super) struct Index {
    pub(super) directory: TempDir,
    /// When its download ended.
    pub(super) downloaded: Instant,
}

impl Index {
    /// The file in which Helm has stored the index.
    pub(super) fn file(directory: &Path) -> PathBuf {
        directory.join(format!("{REPOSITORY}-index.yaml"))
    }

    /// The URLs in the lists of the index that begin with a scheme, such as `oci://`.
    pub(super) fn urls(&self, scheme: &str) -> Vec<String> {
        let text = fs::read_to_string(Self::file(self.directory.path())).unwrap_or_default();
        let is_item =
            |before: &str| before.trim_end_matches([' ', '"', '\'']).ends_with(['-', '[']);
        let starts = text.match_indices(scheme).filter(|(at, _)| is_item(&text[..*at]));
        let is_end = |one: char| one.is_whitespace() || "\"',]".contains(one);
        starts.filter_map(|(at, _)| text[at..].split(is_end).next().map(str::to_owned)).collect()
    }
}

type Entry = Arc<Mutex<Option<Arc<Index>>>>;

/// By a digest of the repository and its credentials.
#[derive(Default)]
pub(crate) struct Indexes(Mutex<BTreeMap<String, Entry>>);

impl Indexes {
    /// The index of a repository. It is downloaded unless the known one `is_recent`; other callers
    /// wait for that.
    pub(super) fn get(
        &self,
        repository: &str,
        is_recent: impl Fn(&Index) -> bool,
        download: impl FnOnce() -> Result<TempDir, Failure>,
    ) -> Result<Arc<Index>, Failure> {
        self.prune();
        let entry = self
            .0
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .entry(repository.to_owned())
            .or_default()
            .clone();
        let mut known = entry.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(index) = known.as_ref().filter(|index| is_recent(index)) {
            return Ok(index.clone());
        }
        let index = Index { directory: download()?, downloaded: Instant::now() };
        Ok(known.insert(Arc::new(index)).clone())
    }

    /// Removes the old indexes.
    pub(crate) fn prune(&self) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).retain(|_, entry| {
            let is_new = |index: &Arc<Index>| index.downloaded.elapsed() < KEPT_TIME_MAX;
            Arc::strong_count(entry) > 1
                || entry.lock().is_ok_and(|known| known.as_ref().is_some_and(is_new))
        });
    }
}
