//! The engine's image store.

use std::{collections::BTreeMap, path::PathBuf};

use agent_core::{
    pod::registry::Login,
    runtime::{Error, FoundImage},
};
use k8s_openapi::api::core::v1::ContainerImage;
use model::Timestamp;

/// Pulls, lists and removes images.
pub trait ImageService: Send + Sync {
    /// Looks up an image; `None` when it is not on the node.
    fn find_image(
        &self,
        image: &str,
    ) -> impl Future<Output = Result<Option<FoundImage>, Error>> + Send;

    /// The id of an image in the store; `None` when it is not on the node.
    fn image_id(
        &self,
        reference: &str,
    ) -> impl Future<Output = Result<Option<String>, Error>> + Send;

    /// Pulls an image with the first login that the registry accepts: `logins` first, then the
    /// node's own. Without `logins`, an anonymous pull is tried last.
    fn pull(&self, image: &str, logins: &[Login])
    -> impl Future<Output = Result<(), Error>> + Send;

    /// All images with their tags and digests, for the Node's status.
    fn list_images(&self) -> impl Future<Output = Result<Vec<ContainerImage>, Error>> + Send;

    /// The names of all images except the sandbox images, with their creation times. An image
    /// without a name is listed by its id.
    fn image_names(
        &self,
    ) -> impl Future<Output = Result<BTreeMap<String, Timestamp>, Error>> + Send;

    /// The size of an image in bytes; `None` when the image does not exist, or when `reference` is
    /// its id and someone else has given it a name.
    fn image_size(
        &self,
        reference: &str,
    ) -> impl Future<Output = Result<Option<u64>, Error>> + Send;

    /// Removes a name of an image, and with its last name the image. The engine rejects this while
    /// a container uses the image.
    fn remove_image(&self, reference: &str) -> impl Future<Output = Result<(), Error>> + Send;

    /// Removes the sandbox images that no container uses. Returns a message for each failure.
    fn remove_sandbox_images(&self) -> impl Future<Output = Vec<String>> + Send;

    /// The directory with images and writable layers; `None` when the engine does not respond.
    fn storage_root(&self) -> impl Future<Output = Option<PathBuf>> + Send;
}
