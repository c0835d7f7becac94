//! Docker's image store.

use std::{collections::BTreeMap, path::PathBuf};

use agent_core::{
    pod::registry::Login,
    runtime::{Error, FoundImage},
};
use bollard::{
    auth::DockerCredentials,
    query_parameters::{
        CreateImageOptionsBuilder, ImportImageOptionsBuilder, ListImagesOptions, RemoveImageOptions,
    },
};
use futures_util::StreamExt;
use k8s_openapi::api::core::v1::ContainerImage;
use model::Timestamp;

use super::{
    bodies::{self, reference},
    client::{CALL_TIMEOUT, DockerRuntime, PULL_TIMEOUT, READ_TIMEOUT, error, with_timeout},
    logins,
};
use crate::runtime::{engine::ImageService, pause_image};

/// The configuration of the system's containerd; most hosts have none, or one without `root`.
const CONTAINERD_CONFIG: &str = "/etc/containerd/config.toml";

/// The directory of the system's containerd, when it stores the images (the default of Docker 29).
/// A containerd that Docker starts itself has its data in Docker's directory.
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

impl ImageService for DockerRuntime {
    async fn find_image(&self, image: &str) -> Result<Option<FoundImage>, Error> {
        let found = match self.call(READ_TIMEOUT, self.client.inspect_image(image)).await {
            Ok(found) => found,
            Err(Error::NotFound(_)) => return Ok(None),
            Err(e) => return Err(e),
        };
        let digest = found.repo_digests.unwrap_or_default().into_iter().next();
        let id = match (digest, found.id) {
            (Some(digest), _) => format!("docker-pullable://{digest}"),
            (None, Some(id)) => format!("docker://{id}"),
            (None, None) => String::new(),
        };
        let user = found.config.and_then(|c| c.user).unwrap_or_default();
        Ok(Some(FoundImage { id, user }))
    }

    async fn image_id(&self, reference: &str) -> Result<Option<String>, Error> {
        match self.call(READ_TIMEOUT, self.client.inspect_image(reference)).await {
            Ok(found) => Ok(found.id),
            Err(Error::NotFound(_)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    async fn pull(&self, image: &str, logins: &[Login]) -> Result<(), Error> {
        let own = logins::for_image(&logins::config_path(), image).await;
        // When all credentials are rejected, the event shows the last rejection, not that of an
        // anonymous pull.
        let mut result = None;
        for login in logins.iter().chain(&own.logins) {
            result = Some(self.pull_as(image, Some(bodies::credentials(login, image))).await);
            if matches!(result, Some(Ok(()))) {
                break;
            }
        }
        // The node's expired credentials must not prevent pulls of public images.
        if logins.is_empty() && !matches!(result, Some(Ok(()))) {
            let anonymous = self.pull_as(image, None).await;
            result = result.filter(|_| anonymous.is_err()).or(Some(anonymous));
        }
        result.transpose().map_err(|error| match (error, own.fault) {
            (Error::Refused(text), Some(fault)) => Error::Refused(format!("{text} ({fault})")),
            (Error::NotFound(text), Some(fault)) => Error::NotFound(format!("{text} ({fault})")),
            (error, _) => error,
        })?;
        Ok(())
    }

    async fn list_images(&self) -> Result<Vec<ContainerImage>, Error> {
        let listed = self.client.list_images(None::<ListImagesOptions>).await.map_err(error)?;
        let images = listed.into_iter().map(|image| {
            let names = image.repo_tags.into_iter().chain(image.repo_digests);
            let names = names.filter(|name| !name.contains("<none>")).collect();
            ContainerImage { names: Some(names), size_bytes: Some(image.size) }
        });
        Ok(images.collect())
    }

    async fn image_names(&self) -> Result<BTreeMap<String, Timestamp>, Error> {
        let listed = self.client.list_images(None::<ListImagesOptions>);
        let images = self.call(CALL_TIMEOUT, listed).await?;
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

    async fn image_size(&self, reference: &str) -> Result<Option<u64>, Error> {
        match self.call(READ_TIMEOUT, self.client.inspect_image(reference)).await {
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

    async fn remove_image(&self, reference: &str) -> Result<(), Error> {
        let removed = self.client.remove_image(reference, None::<RemoveImageOptions>, None);
        match self.call(CALL_TIMEOUT, removed).await {
            Ok(_) | Err(Error::NotFound(_)) => Ok(()),
            Err(error) => Err(error),
        }
    }

    async fn remove_sandbox_images(&self) -> Vec<String> {
        let mut problems = Vec::new();
        for image in [pause_image::SANDBOX, pause_image::OLD_SANDBOX] {
            let removed = self.client.remove_image(image, None::<RemoveImageOptions>, None);
            match with_timeout(CALL_TIMEOUT, removed).await.map(drop) {
                // Refused: another agent's sandboxes use the image.
                Ok(()) | Err(Error::NotFound(_) | Error::Refused(_)) => {}
                Err(error) => problems.push(format!("image {image}: {error}")),
            }
        }
        problems
    }

    async fn storage_root(&self) -> Option<PathBuf> {
        let info = self.call(READ_TIMEOUT, self.client.info()).await.ok()?;
        let config = std::fs::read_to_string(CONTAINERD_CONFIG).unwrap_or_default();
        let of_containerd = containerd_root(&info, &config).filter(|root| root.is_dir());
        of_containerd.or(info.docker_root_dir.map(PathBuf::from))
    }
}

impl DockerRuntime {
    /// Loads an image from a Docker archive, like `docker load`.
    pub async fn load_image(&self, tar: Vec<u8>) -> Result<(), Error> {
        let body = bollard::body_full(tar.into());
        let options = ImportImageOptionsBuilder::new().quiet(true).build();
        let mut stream = self.client.import_image(options, body, None);
        let drain = async {
            while let Some(part) = stream.next().await {
                part?;
            }
            Ok(())
        };
        with_timeout(CALL_TIMEOUT, drain).await
    }

    async fn pull_as(&self, image: &str, login: Option<DockerCredentials>) -> Result<(), Error> {
        let (name, tag) = reference(image);
        let options = CreateImageOptionsBuilder::new().from_image(&name).tag(&tag).build();
        let mut stream = self.streaming_client.create_image(Some(options), None, login);
        let drain = async {
            while let Some(part) = stream.next().await {
                part?;
            }
            Ok(())
        };
        self.call(PULL_TIMEOUT, drain).await
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn image_store_root_is_read_from_the_containerd_config() {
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
