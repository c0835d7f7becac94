//! The candidates for image garbage collection. An image that has another name or is used by a
//! container is kept.

use agent_core::{node_status::image_gc::StoredImage, runtime::Error};

use crate::runtime::{PodRuntime, engine::ContainerEngine};

/// Lists and removes the images that the agent may remove.
pub(super) struct Images<E> {
    runtime: PodRuntime<E>,
    every: bool,
}

impl<E: ContainerEngine> Images<E> {
    pub(super) fn new(runtime: PodRuntime<E>, every: bool) -> Self {
        Self { runtime, every }
    }

    /// The images that the agent is allowed to remove, each under the name that it is allowed to
    /// remove.
    pub(super) async fn list(&self) -> Result<Vec<StoredImage>, Error> {
        let mut names = self.runtime.pulled().all();
        if self.every {
            names.extend(self.runtime.engine().image_names().await?);
        }
        let mut images = Vec::new();
        for (reference, since) in names {
            match self.runtime.engine().image_size(&reference).await? {
                Some(bytes) => images.push(StoredImage { reference, bytes, since }),
                None => self.forget(&reference),
            }
        }
        Ok(images)
    }

    pub(super) async fn remove(&self, reference: &str) -> Result<(), Error> {
        self.runtime.engine().remove_image(reference).await?;
        self.forget(reference);
        Ok(())
    }

    fn forget(&self, reference: &str) {
        if let Err(error) = self.runtime.pulled().forget(reference) {
            tracing::warn!(
                event = "pulled images not noted", %error,
                "cannot update the list of pulled images; check the data directory"
            );
        }
    }
}
