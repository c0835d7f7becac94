//! The engine's data on the disk: images, and the files and logs of containers.

use std::{collections::BTreeMap, path::PathBuf};

use agent_core::runtime::Error;
use bollard::query_parameters::{
    InspectContainerOptionsBuilder, ListImagesOptions, RemoveImageOptions,
};
use model::Timestamp;

use super::{CALL, DockerRuntime, LOOK};
use crate::{eviction_manager::PulledImages, runtime::pause_image};

/// The configuration of the system's containerd; most machines have none, or one without `root`.
const CONTAINERD_CONFIG: &str = "/etc/containerd/config.toml";

/// The folder of the system's containerd, when it stores the engine's images (the default of Docker
/// 29). A containerd that Docker starts itself has its data in Docker's folder.
fn containerd_root(info: &bollard::models::SystemInfo, config: &str) -> Option<PathBuf> {
    let mut status = info.driver_status.iter().flatten().flatten();
    status.find(|word| word.starts_with("io.containerd.snapshotter"))?;
    let socket = info.containerd.as_ref().and_then(|containerd| containerd.address.as_deref());
    if socket.is_some_and(|socket| socket.contains("/docker/containerd/")) {
        return None;
    }
    let top_level = config.lines().take_while(|line| !line.trim_start().starts_with('['));
    let mut settings = top_level.filter_map(|line| line.split_once('='));
    let root = settings.find(|(name, _)| name.trim() == "root");
    let root = root.and_then(|(_, value)| value.split(['"', '\'']).nth(1));
    Some(root.unwrap_or("/var/lib/containerd").into())
}

impl DockerRuntime {
    /// The images that this agent pulled.
    pub fn pulled(&self) -> &PulledImages {
        &self.pulled
    }

    /// The folder with images and writable layers; `None` when the engine does not answer.
    pub async fn root(&self) -> Option<PathBuf> {
        let info = self.calls.within(LOOK, self.docker.info()).await.ok()?;
        let config = std::fs::read_to_string(CONTAINERD_CONFIG).unwrap_or_default();
        let of_containerd = containerd_root(&info, &config).filter(|root| root.is_dir());
        of_containerd.or(info.docker_root_dir.map(PathBuf::from))
    }

    /// The names of all images of the engine except the sandbox images, with the times of their
    /// creation. For an image without a name, the id is its name.
    pub async fn image_names(&self) -> Result<BTreeMap<String, Timestamp>, Error> {
        let listed = self.docker.list_images(None::<ListImagesOptions>);
        let images = self.calls.within(CALL, listed).await?;
        let names = images.into_iter().flat_map(|image| {
            let at = Timestamp(image.created.saturating_mul(1000));
            let mut names = image.repo_tags;
            names.retain(|name| !name.contains("<none>"));
            if names.is_empty() {
                names.push(image.id);
            }
            names.into_iter().map(move |name| (name, at))
        });
        let is_ours = |name: &str| [pause_image::SANDBOX, pause_image::OLD_SANDBOX].contains(&name);
        Ok(names.filter(|(name, _)| !is_ours(name)).collect())
    }

    /// The size of an image in bytes; `None` when the image does not exist, or when `reference` is
    /// its id and the image also has a name, which the agent did not give.
    pub async fn image_size(&self, reference: &str) -> Result<Option<u64>, Error> {
        match self.calls.within(LOOK, self.docker.inspect_image(reference)).await {
            Ok(found) => {
                let has_names = found.repo_tags.is_some_and(|names| !names.is_empty());
                let is_others = reference.starts_with("sha256:") && has_names;
                let bytes = u64::try_from(found.size.unwrap_or_default()).unwrap_or_default();
                Ok((!is_others).then_some(bytes))
            }
            Err(Error::NotFound(_)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Removes a name of an image, and with its last name the image. The engine refuses while a
    /// container uses the image.
    pub async fn remove_image(&self, reference: &str) -> Result<(), Error> {
        let removed = self.docker.remove_image(reference, None::<RemoveImageOptions>, None);
        match self.calls.within(CALL, removed).await {
            Ok(_) | Err(Error::NotFound(_)) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// The id of an image; `None` when the image does not exist.
    pub(super) async fn image_id(&self, reference: &str) -> Result<Option<String>, Error> {
        match self.calls.within(LOOK, self.docker.inspect_image(reference)).await {
            Ok(found) => Ok(found.id),
            Err(Error::NotFound(_)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Notes the result of a pull: an image that did not exist before, or the older image that has
    /// lost its name to a newer one.
    pub(super) async fn note_pull(&self, reference: &str, before: Option<String>) {
        let Ok(after) = self.image_id(reference).await else { return };
        let known = self.pulled.all().contains_key(reference);
        let older = before.clone().filter(|_| known && before != after);
        let names = [(before.is_none()).then(|| reference.to_owned()), older];
        for name in names.into_iter().flatten() {
            if let Err(error) = self.pulled.add(&name, crate::clock::now()) {
                tracing::warn!(event = "pulled image not noted, so it stays", name, %error);
            }
        }
    }

    /// The bytes that a container wrote to its own files and to its log; `None` when the engine
    /// does not answer.
    pub async fn written_bytes(&self, id: &str) -> Option<u64> {
        let options = InspectContainerOptionsBuilder::new().size(true).build();
        let looked = self.docker.inspect_container(id, Some(options));
        let found = self.calls.within(CALL, looked).await.ok()?;
        let files = u64::try_from(found.size_rw.unwrap_or_default()).unwrap_or_default();
        let logs =
            found.log_path.filter(|path| !path.is_empty()).map_or(0, |path| log_bytes(&path));
        Some(files + logs)
    }

    /// The sizes in bytes of some volumes of a pod, by name.
    pub async fn volume_sizes(&self, uid: String, names: Vec<String>) -> BTreeMap<String, u64> {
        let sizes = self.blocking(move |disk| {
            let size = |name: String| Ok((name.clone(), disk.volume_bytes(&uid, &name)?));
            names.into_iter().map(size).collect()
        });
        sizes.await.unwrap_or_else(|error| {
            tracing::warn!(event = "volumes not measured", %error);
            BTreeMap::new()
        })
    }
}

/// The size in bytes of a log and of its older files, whose names end with a number.
fn log_bytes(path: &str) -> u64 {
    let files = std::iter::once(path.to_owned()).chain((1..5).map(|n| format!("{path}.{n}")));
    files.filter_map(|file| std::fs::metadata(file).ok()).map(|found| found.len()).sum()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_containerd_image_store_is_in_the_folder_of_containerd() {
        let root = |driver: &str, socket: &str, config: &str| {
            let info = json!({"DriverStatus": [["driver-type", driver]],
                "Containerd": {"Address": socket}});
            containerd_root(&serde_json::from_value(info).unwrap(), config)
        };
        let (store, system) = ("io.containerd.snapshotter.v1", "/run/containerd/containerd.sock");
        let commented = "#root = \"/a\"\n[plugin]\nroot = \"/b\"";
        assert_eq!(root(store, system, commented), Some("/var/lib/containerd".into()));
        assert_eq!(root(store, system, "version = 3\nroot = '/data'"), Some("/data".into()));
        assert_eq!(root(store, "/var/run/docker/containerd/containerd.sock", ""), None);
        assert_eq!(root("extfs", system, ""), None);
    }
}
