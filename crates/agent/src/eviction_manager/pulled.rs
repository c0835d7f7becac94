//! The images that this agent has pulled, and the images that it may remove.
//!
//! The engine of a machine may also have images that other users have pulled. So the agent notes
//! the names of its images in a file of its folder, and removes only these names. An image that has
//! another name, too, or that a container uses, stays.

use std::{
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError},
};

use agent_core::{node_status::image_gc::StoredImage, runtime::Error};
use model::Timestamp;

use crate::{runtime::docker::DockerRuntime, storage::disk::replace};

/// The names of the images that the agent pulled, with the times of the pulls. Cheap to clone.
#[derive(Clone, Debug)]
pub struct PulledImages {
    file: Arc<Path>,
    names: Arc<Mutex<BTreeMap<String, i64>>>,
}

impl PulledImages {
    /// Reads the file. A damaged file counts as empty; the agent then keeps images that it could
    /// remove.
    pub fn open(file: PathBuf) -> Self {
        let names = match std::fs::read(&file) {
            Ok(bytes) => serde_json::from_slice(&bytes).unwrap_or_else(|error| {
                let file = file.display();
                tracing::warn!(event = "pulled images not known", %file, %error);
                BTreeMap::new()
            }),
            Err(_) => BTreeMap::new(),
        };
        Self { file: file.into(), names: Arc::new(Mutex::new(names)) }
    }

    /// Notes an image with its time; an image that is already noted keeps its earlier time.
    pub fn add(&self, name: &str, at: Timestamp) -> io::Result<()> {
        self.change(|names| {
            names.entry(name.to_owned()).or_insert(at.0);
        })
    }

    /// Removes the note of an image that is gone.
    pub fn forget(&self, name: &str) -> io::Result<()> {
        self.change(|names| names.retain(|known, _| known != name))
    }

    /// All noted images, with the times of their pulls.
    pub fn all(&self) -> BTreeMap<String, Timestamp> {
        let names = self.names.lock().unwrap_or_else(PoisonError::into_inner);
        names.iter().map(|(name, at)| (name.clone(), Timestamp(*at))).collect()
    }

    fn change(&self, change: impl FnOnce(&mut BTreeMap<String, i64>)) -> io::Result<()> {
        let mut names = self.names.lock().unwrap_or_else(PoisonError::into_inner);
        let before = names.clone();
        change(&mut names);
        if *names == before {
            return Ok(());
        }
        replace(&self.file, &serde_json::to_vec(&*names)?, 0o600)
    }
}

/// Lists and removes the images that the agent may remove.
pub(super) struct Images {
    machine: DockerRuntime,
    every: bool,
}

impl Images {
    pub(super) fn new(machine: DockerRuntime, every: bool) -> Self {
        Self { machine, every }
    }

    /// The images that the agent may remove, each by the name that it may remove.
    pub(super) async fn list(&self) -> Result<Vec<StoredImage>, Error> {
        let mut names = self.machine.pulled().all();
        if self.every {
            names.extend(self.machine.image_names().await?);
        }
        let mut images = Vec::new();
        for (reference, since) in names {
            match self.machine.image_size(&reference).await? {
                Some(bytes) => images.push(StoredImage { reference, bytes, since }),
                None => self.forget(&reference),
            }
        }
        Ok(images)
    }

    pub(super) async fn remove(&self, reference: &str) -> Result<(), Error> {
        self.machine.remove_image(reference).await?;
        self.forget(reference);
        Ok(())
    }

    fn forget(&self, reference: &str) {
        if let Err(error) = self.machine.pulled().forget(reference) {
            tracing::warn!(event = "pulled images not noted", %error);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_pulled_is_known_to_the_next_agent() {
        let dir = tempfile::tempdir().unwrap();
        let open = || PulledImages::open(dir.path().join("pulled.json"));
        let images = open();
        images.add("web:1", Timestamp(5)).unwrap();
        images.add("web:1", Timestamp(9)).unwrap();
        images.add("db:1", Timestamp(7)).unwrap();
        images.forget("db:1").unwrap();
        assert_eq!(open().all(), [("web:1".to_owned(), Timestamp(5))].into());
        std::fs::write(dir.path().join("pulled.json"), "{").unwrap();
        assert_eq!(open().all(), BTreeMap::new());
    }
}
