//! The directory of a Service on a node. It has one Raft log, named after its group, and may have
//! earlier ones that were set aside.

use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
};

use k8s_openapi::api::core::v1::Service;
use model::Key;
use replication_core::topology::{GroupId, Holding};

#[derive(Clone, Debug)]
pub(crate) struct Storage(PathBuf);

/// The names in a directory that may not exist.
pub(crate) fn names(directory: &Path) -> io::Result<Vec<String>> {
    match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        entries => {
            entries?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
        }
    }
}

impl Storage {
    /// Neither a namespace nor the name of a Service contains an underscore.
    pub(crate) fn of(root: &Path, service: &Key) -> Self {
        Self(root.join(format!("{}_{}", service.namespace, service.name)))
    }

    /// The newest log of each Service below `root`.
    pub(crate) fn list(root: &Path) -> io::Result<Vec<(Key, GroupId)>> {
        let mut all = Vec::new();
        for name in names(root)? {
            let Some((namespace, service)) = name.split_once('_') else { continue };
            let groups = names(&root.join(&name))?
                .into_iter()
                .filter_map(|log| Holding::parse(&log)?.group());
            all.extend(groups.max().map(|group| (Key::of::<Service>(namespace, service), group)));
        }
        Ok(all)
    }

    pub(super) fn log(&self, group: GroupId) -> PathBuf {
        self.0.join(Holding::Log(group).to_string())
    }

    /// An empty place for a log that is not complete yet.
    pub(super) fn staging(&self) -> io::Result<PathBuf> {
        let path = self.0.join("partial");
        path.exists().then(|| fs::remove_dir_all(&path)).transpose().map(|_| path)
    }

    /// Makes a complete log that of a group.
    pub(super) fn publish(&self, staged: &Path, group: GroupId) -> io::Result<()> {
        fs::rename(staged, self.log(group))?;
        self.sync()
    }

    /// Makes the directories durable, up to the agent's.
    pub(super) fn sync(&self) -> io::Result<()> {
        self.0.ancestors().take(3).try_for_each(|directory| File::open(directory)?.sync_all())
    }

    /// Keeps a log under a name that no agent reads.
    pub(super) fn set_aside(&self, group: GroupId) -> io::Result<()> {
        fs::rename(
            self.log(group),
            self.log(group).with_extension(format!("retired-{}", crate::now())),
        )?;
        self.sync()
    }

    /// Deletes the copy of a member that has left its group.
    pub(super) fn remove(&self, group: GroupId) -> io::Result<()> {
        fs::rename(self.log(group), self.staging()?)?;
        self.staging().map(drop)
    }
}
