//! The volumes and files of pods. Runs the blocking calls of [`Disk`] off the event loop.

use std::{collections::BTreeMap, io, path::PathBuf};

use agent_core::{
    Assignment,
    pod::security::{Profile, Security},
    runtime::{ContainerRequest, Error, RuntimePod},
    storage::volumes::Source,
};

use super::engine::ContainerMount;
use crate::storage::{disk::Disk, nfs};

/// The directories of a node's pods.
#[derive(Clone, Debug)]
pub(super) struct PodVolumes {
    disk: Disk,
}

impl PodVolumes {
    pub(super) fn new(disk: Disk) -> Self {
        Self { disk }
    }

    /// The pods that have a directory, with their volumes; with `uid`, only that pod.
    pub(super) async fn list(
        &self,
        uid: Option<&str>,
    ) -> Result<BTreeMap<String, RuntimePod>, Error> {
        let wanted = uid.map(str::to_owned);
        let volumes = self
            .blocking(move |disk| match wanted {
                None => disk.list(),
                Some(uid) => Ok(disk.pod(&uid)?.into_iter().map(|v| (uid.clone(), v)).collect()),
            })
            .await?;
        let found = |volumes| RuntimePod { directory: true, volumes, ..RuntimePod::default() };
        Ok(volumes.into_iter().map(|(uid, volumes)| (uid, found(volumes))).collect())
    }

    /// Writes the content of every volume whose source is known.
    pub(super) async fn write(&self, want: &Assignment) -> Result<(), Error> {
        let want = want.clone();
        self.blocking(move |disk| disk.write(&want)).await
    }

    /// Creates the directory of a pod, even if the pod has no volumes.
    pub(super) async fn create_directory(&self, uid: &str) -> Result<(), Error> {
        let uid = uid.to_owned();
        self.blocking(move |disk| disk.pod_file(&uid, "sandbox", "").map(drop)).await
    }

    /// Removes the content of a pod's emptyDir volumes.
    pub(super) async fn clear_empty_dirs(&self, want: &Assignment) -> Result<(), Error> {
        let want = want.clone();
        self.blocking(move |disk| disk.clear_empty_dirs(&want)).await
    }

    /// Removes all files of a pod.
    pub(super) async fn remove_directory(&self, uid: &str) -> Result<(), Error> {
        let uid = uid.to_owned();
        self.blocking(move |disk| disk.remove(&uid)).await
    }

    /// Prepares the sources of a container's mounts, and returns the mounts.
    pub(super) async fn prepare_mounts(
        &self,
        want: &Assignment,
        make: &ContainerRequest,
    ) -> Result<Vec<ContainerMount>, Error> {
        let (mut want, make) = (want.clone(), make.clone());
        nfs::choose_versions(&mut want, &make.name).await;
        self.blocking(move |disk| mounts(disk, &want, &make)).await
    }

    /// Reads the container's seccomp profile if it is a file of the node.
    pub(super) async fn seccomp_profile(
        &self,
        security: &Security,
    ) -> Result<Option<String>, Error> {
        let Profile::Localhost(path) = &security.seccomp else { return Ok(None) };
        let path = path.clone();
        self.blocking(move |disk| disk.seccomp_profile(&path)).await.map(Some)
    }

    /// The termination message that a container wrote.
    pub(super) fn termination_message(&self, uid: &str, container: &str, attempt: u32) -> String {
        self.disk.message(uid, container, attempt)
    }

    /// The sizes in bytes of some volumes of a pod, by name.
    pub(super) async fn sizes(&self, uid: String, names: Vec<String>) -> BTreeMap<String, u64> {
        let sizes = self.blocking(move |disk| {
            let size = |name: String| Ok((name.clone(), disk.volume_bytes(&uid, &name)?));
            names.into_iter().map(size).collect()
        });
        sizes.await.unwrap_or_else(|error| {
            tracing::warn!(
                event = "volumes not measured", %error,
                "cannot measure volume disk usage; usage data is missing for this round"
            );
            BTreeMap::new()
        })
    }

    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Disk) -> io::Result<T> + Send + 'static,
    ) -> Result<T, Error> {
        let disk = self.disk.clone();
        let done = tokio::task::spawn_blocking(move || work(&disk)).await;
        let done = done.map_err(|e| Error::Refused(e.to_string()))?;
        done.map_err(|e| Error::Refused(e.to_string()))
    }
}

/// All mounts of one container.
fn mounts(
    disk: &Disk,
    want: &Assignment,
    make: &ContainerRequest,
) -> io::Result<Vec<ContainerMount>> {
    let spec = want.container(&make.name).ok_or_else(|| io::Error::other("no such container"))?;
    let bind = |source: PathBuf, target: &str, read_only: bool, propagation: &'static str| {
        ContainerMount::Bind { source, target: target.to_owned(), read_only, propagation }
    };
    let mut all = vec![];
    for (index, mount) in spec.mounts.iter().enumerate() {
        if let Some(image) = spec.volume_images.iter().find(|v| v.volume == mount.volume) {
            all.push(ContainerMount::Image { image: image.clone(), mount: mount.clone() });
            continue;
        }
        let volume = want.volumes.iter().find(|volume| volume.name == mount.volume);
        let read_only = mount.read_only || volume.is_some_and(|volume| volume.read_only);
        if let Some(Ok(Source::Nfs { server, path, options })) = volume.map(|v| &v.source) {
            all.push(ContainerMount::Nfs {
                server: server.clone(),
                path: path.clone(),
                options: options.clone(),
                mount: mount.clone(),
                read_only,
            });
            continue;
        }
        let source = disk.container_source(want, &make.name, index, mount)?;
        all.push(bind(source, &mount.path, read_only, mount.propagation));
    }
    let taken = |path: &str| spec.mounts.iter().any(|m| m.path == path);
    if let Some(hosts) = want.sandbox.hosts.as_ref().filter(|_| !taken("/etc/hosts")) {
        let of_node = want
            .sandbox
            .host_network
            .then(|| std::fs::read_to_string("/etc/hosts").unwrap_or_default());
        let whole =
            of_node.map(|of_node| agent_core::pod::files::host_network_hosts(&of_node, hosts));
        let hosts = whole.as_ref().unwrap_or(hosts);
        all.push(bind(disk.pod_file(&want.uid, "hosts", hosts)?, "/etc/hosts", false, ""));
    }
    if !taken("/etc/resolv.conf") {
        let source = disk.pod_file(&want.uid, "resolv.conf", &want.sandbox.resolv_conf)?;
        all.push(bind(source, "/etc/resolv.conf", false, ""));
    }
    if !taken(&spec.message_path) && spec.message_path.starts_with('/') {
        let source = disk.message_file(&want.uid, &make.name, make.attempt)?;
        all.push(bind(source, &spec.message_path, false, ""));
    }
    Ok(all)
}
