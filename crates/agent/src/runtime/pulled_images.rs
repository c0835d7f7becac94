//! The images that this agent has pulled.
//!
//! The engine may also have images that other users have pulled. So the agent records the names of
//! its own images in a file, and image garbage collection removes only those.

use std::{
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError},
};

use model::Timestamp;

use crate::{clock, storage::disk::replace};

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
                tracing::warn!(
                    event = "pulled images not known", %file, %error,
                    "the list of pulled images is corrupt; those images are not garbage collected"
                );
                BTreeMap::new()
            }),
            Err(_) => BTreeMap::new(),
        };
        Self { file: file.into(), names: Arc::new(Mutex::new(names)) }
    }

    /// Records an image with its time; an image that is already recorded keeps its earlier time.
    pub fn add(&self, name: &str, at: Timestamp) -> io::Result<()> {
        self.change(|names| {
            names.entry(name.to_owned()).or_insert(at.0);
        })
    }

    /// Records the result of a pull from the image's ids before and after it: a new image, or the
    /// older image that has lost its name to a newer one.
    pub(super) fn record_pull(
        &self,
        reference: &str,
        before: Option<String>,
        after: Option<String>,
    ) {
        let known = self.all().contains_key(reference);
        let older = before.clone().filter(|_| known && before != after);
        let names = [(before.is_none()).then(|| reference.to_owned()), older];
        for name in names.into_iter().flatten() {
            if let Err(error) = self.add(&name, clock::now()) {
                tracing::warn!(
                    event = "pulled image not noted, so it stays", name, %error,
                    "cannot record a pulled image; it may never be garbage collected"
                );
            }
        }
    }

    /// Removes the record of an image that no longer exists.
    pub fn forget(&self, name: &str) -> io::Result<()> {
        self.change(|names| names.retain(|known, _| known != name))
    }

    /// All recorded images, with the times of their pulls.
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pulled_image_records_survive_an_agent_restart() {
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
