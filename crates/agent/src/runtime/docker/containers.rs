//! The lifecycle of sandboxes and containers in Docker.

use std::sync::{PoisonError, atomic::Ordering};

use agent_core::{
    Assignment, ContainerSpec,
    pod::{
        resources::{Limits, SANDBOX_OOM_SCORE_ADJ},
        security::{Security, SecurityModules},
        state::labels,
    },
    runtime::{ContainerRequest, Error},
};
use bollard::{
    models::{ContainerCreateBody, ContainerSummary, Mount, MountType, ResourcesUlimits},
    query_parameters::{
        CreateContainerOptionsBuilder, EventsOptionsBuilder, InspectContainerOptionsBuilder,
        KillContainerOptionsBuilder, ListContainersOptionsBuilder, RemoveContainerOptionsBuilder,
    },
};
use futures_util::{StreamExt, stream::BoxStream};

use super::{
    bodies::{self, NodeParts, container_body, container_name, sandbox_body},
    client::{CALL_TIMEOUT, DockerRuntime, PING_TIMEOUT, READ_TIMEOUT},
    inspect::container_info,
    open_files, sweep,
};
use crate::{
    failpoint,
    runtime::{
        cgroup::Manager,
        engine::{
            ContainerConfig, ContainerInfo, ContainerRef, ContainerService, EngineFacts,
            SandboxConfig,
        },
        pause_image,
    },
};

impl ContainerService for DockerRuntime {
    async fn version(&self) -> Option<String> {
        self.client.version().await.ok()?.version
    }

    fn facts(&self) -> EngineFacts {
        *self.facts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn list(&self, uid: Option<&str>) -> Result<Vec<ContainerRef>, Error> {
        let label = match uid {
            Some(uid) => format!("{}={uid}", labels::UID),
            None => labels::UID.to_owned(),
        };
        let filters = [("label".to_owned(), vec![label])].into_iter().collect();
        let options = ListContainersOptionsBuilder::new().all(true).filters(&filters).build();
        let list = self.call(READ_TIMEOUT, self.client.list_containers(Some(options))).await?;
        let entry = |c: ContainerSummary| {
            Some(ContainerRef { id: c.id?, pod_uid: c.labels?.remove(labels::UID)? })
        };
        Ok(list.into_iter().filter_map(entry).collect())
    }

    async fn inspect(&self, id: &str) -> Result<ContainerInfo, Error> {
        self.call(READ_TIMEOUT, self.client.inspect_container(id, None)).await.map(container_info)
    }

    async fn watch(&self) -> Result<BoxStream<'static, String>, Error> {
        let filters = [
            ("type".to_owned(), vec!["container".to_owned()]),
            ("label".to_owned(), vec![labels::UID.to_owned()]),
            (
                "event".to_owned(),
                ["die", "start", "destroy", "oom", "create"].map(str::to_owned).to_vec(),
            ),
        ];
        let options = EventsOptionsBuilder::new().filters(&filters.into_iter().collect()).build();
        // The stream is silent until the first event, so a ping checks that the daemon answers.
        self.call(PING_TIMEOUT, self.client.ping()).await?;
        let info = self.call(READ_TIMEOUT, self.client.info()).await?;
        let modules = SecurityModules::of(&info.security_options.unwrap_or_default());
        let driver = info.cgroup_driver.map(|driver| driver.to_string());
        *self.facts.lock().unwrap_or_else(PoisonError::into_inner) = EngineFacts {
            has_user_namespaces: modules.user_namespaces,
            cgroups: Manager::of(driver.as_deref()),
        };
        let events = self.streaming_client.events(Some(options));
        let uid = |event: bollard::models::EventMessage| {
            event.actor.and_then(|a| a.attributes).and_then(|mut a| a.remove(labels::UID))
        };
        let uids = events.take_while(|e| std::future::ready(e.is_ok()));
        Ok(uids.filter_map(move |e| std::future::ready(e.ok().and_then(uid))).boxed())
    }

    async fn create_sandbox(&self, want: &Assignment, config: SandboxConfig) -> Result<(), Error> {
        let body = sandbox_body(want, config, self.oom_score_adj(SANDBOX_OOM_SCORE_ADJ));
        let name = container_name("POD", want, 0);
        let result = match self.create(&name, body.clone()).await {
            Err(Error::NotFound(m)) if m.contains("No such image") => {
                self.load_sandbox_image().await?;
                self.create(&name, body).await
            }
            result => result,
        };
        failpoint::reached("after-create-sandbox");
        result
    }

    async fn create_container(
        &self,
        want: &Assignment,
        spec: &ContainerSpec,
        make: &ContainerRequest,
        config: ContainerConfig,
    ) -> Result<(), Error> {
        let mut mounts: Vec<Mount> = config.mounts.iter().map(bodies::mount).collect();
        bodies::check_sub_paths(&mounts, self.api_version())?;
        if !self.mounts_images() {
            for mount in mounts.iter_mut().filter(|m| m.typ == Some(MountType::IMAGE)) {
                *mount = self.layers_mount(mount).await?;
            }
        }
        let seccomp_profile = config.seccomp_profile.as_deref();
        let parts = NodeParts {
            mounts,
            devices: bodies::devices(want, spec)?,
            security: self.security_options(&spec.security, seccomp_profile).await?,
            cgroup_parent: config.cgroup_parent,
            oom_score_adj: self.oom_score_adj(spec.limits.oom_score_adj),
            open_files: self.open_files(&make.sandbox).await?,
        };
        let body = container_body(want, spec, make, parts)?;
        let name = container_name(&make.name, want, make.attempt);
        let result = self.create(&name, body).await;
        failpoint::reached("after-create-container");
        result
    }

    async fn start(&self, id: &str) -> Result<Option<String>, Error> {
        let result = self.call(CALL_TIMEOUT, self.client.start_container(id, None)).await;
        failpoint::reached("after-start");
        match result {
            Ok(()) => Ok(None),
            Err(Error::Refused(message)) => {
                let seen = self.call(READ_TIMEOUT, self.client.inspect_container(id, None)).await?;
                let score = seen.host_config.and_then(|h| h.oom_score_adj).unwrap_or_default();
                if score >= 0 {
                    return Err(Error::Refused(message));
                }
                // Without CAP_SYS_RESOURCE the kernel rejects negative scores, and runc's message
                // does not say so. The container is recreated without a score, and then starts or
                // fails for its actual reason. Several containers may have been created with a
                // score before the first rejection.
                self.oom_refused.store(true, Ordering::Relaxed);
                self.remove(id).await?;
                Ok(Some(format!(
                    "this host does not allow negative OOM scores (is CAP_SYS_RESOURCE missing?); Guaranteed pods \
                     are not protected from the OOM killer: {message}"
                )))
            }
            Err(e) => Err(e),
        }
    }

    async fn update_limits(&self, id: &str, limits: &Limits) -> Result<(), Error> {
        let body = bodies::update_body(limits);
        self.call(CALL_TIMEOUT, self.client.update_container(id, body)).await
    }

    async fn terminate(&self, id: &str, signal: Option<&str>) -> Result<(), Error> {
        let signal = match signal {
            Some(signal) => signal.to_owned(),
            None => {
                let seen = self.call(READ_TIMEOUT, self.client.inspect_container(id, None)).await;
                match seen {
                    Ok(seen) => seen.config.and_then(|c| c.stop_signal).unwrap_or_default(),
                    Err(Error::NotFound(_)) => return Ok(()),
                    Err(e) => return Err(e),
                }
            }
        };
        let signal = if signal.is_empty() { "SIGTERM" } else { &signal };
        self.signal(id, signal).await?;
        failpoint::reached("after-terminate");
        Ok(())
    }

    async fn kill(&self, id: &str) -> Result<(), Error> {
        self.signal(id, "SIGKILL").await?;
        failpoint::reached("after-kill");
        Ok(())
    }

    async fn remove(&self, id: &str) -> Result<(), Error> {
        let options = RemoveContainerOptionsBuilder::new().force(true).v(true).build();
        let result =
            match self.call(CALL_TIMEOUT, self.client.remove_container(id, Some(options))).await {
                Err(Error::NotFound(_)) => Ok(()),
                // Another caller, or this agent before a restart, has begun the same removal.
                Err(Error::Refused(m)) if m.contains("is already in progress") => Ok(()),
                result => result,
            };
        failpoint::reached("after-remove");
        result
    }

    async fn remove_all_containers(&self) -> Vec<String> {
        let options = RemoveContainerOptionsBuilder::new().force(true).v(true).build();
        let list = || async move { Ok(self.list(None).await?.into_iter().map(|c| c.id).collect()) };
        let remove = |id: String| {
            let options = options.clone();
            async move {
                self.call(CALL_TIMEOUT, self.client.remove_container(&id, Some(options))).await
            }
        };
        sweep::sweep(list, remove, sweep::PAUSE).await
    }

    async fn written_bytes(&self, id: &str) -> Option<u64> {
        let options = InspectContainerOptionsBuilder::new().size(true).build();
        let request = self.client.inspect_container(id, Some(options));
        let found = self.call(CALL_TIMEOUT, request).await.ok()?;
        let files = u64::try_from(found.size_rw.unwrap_or_default()).unwrap_or_default();
        let logs =
            found.log_path.filter(|path| !path.is_empty()).map_or(0, |path| log_bytes(&path));
        Some(files + logs)
    }
}

impl DockerRuntime {
    /// Creates a container. An existing container of this name is from an interrupted attempt, and
    /// the next [`list`](ContainerService::list) returns it.
    async fn create(&self, name: &str, body: ContainerCreateBody) -> Result<(), Error> {
        let options = CreateContainerOptionsBuilder::new().name(name).build();
        match self.call(CALL_TIMEOUT, self.client.create_container(Some(options), body)).await {
            Err(Error::Refused(m)) if m.contains("is already in use by container") => Ok(()),
            result => result.map(drop),
        }
    }

    fn api_version(&self) -> (usize, usize) {
        let version = self.client.client_version();
        (version.major_version, version.minor_version)
    }

    /// Whether the engine can mount an image into a container (API 1.48).
    fn mounts_images(&self) -> bool {
        self.api_version() >= (1, 48)
    }

    /// The mount of an image's layers, for an engine that cannot mount images.
    async fn layers_mount(&self, image: &Mount) -> Result<Mount, Error> {
        let name = image.source.as_deref().unwrap_or_default();
        let found = self.call(READ_TIMEOUT, self.client.inspect_image(name)).await?;
        bodies::layers_mount(image, found.graph_driver).ok_or_else(|| {
            let text = "an image volume with a subPath, or with an image that is not stored by overlay2, requires Docker \
                 28 or newer on the node";
            Error::Refused(text.to_owned())
        })
    }

    async fn security_options(
        &self,
        security: &Security,
        seccomp_profile: Option<&str>,
    ) -> Result<Vec<String>, Error> {
        let modules = if security.needs_modules() {
            let info = self.call(READ_TIMEOUT, self.client.info()).await?;
            SecurityModules::of(&info.security_options.unwrap_or_default())
        } else {
            SecurityModules::default()
        };
        security.options(modules, seccomp_profile).map_err(Error::Refused)
    }

    async fn load_sandbox_image(&self) -> Result<(), Error> {
        let tar = pause_image::sandbox().map_err(|e| Error::Refused(e.to_string()))?;
        self.load_image(tar).await
    }

    /// The limit on open files for a container. Its sandbox shows Docker's default.
    async fn open_files(&self, sandbox: &str) -> Result<Option<ResourcesUlimits>, Error> {
        let seen = self.call(READ_TIMEOUT, self.client.inspect_container(sandbox, None)).await?;
        let pid = seen.state.and_then(|state| state.pid).unwrap_or_default();
        let limits = std::fs::read_to_string(format!("/proc/{pid}/limits"));
        Ok(open_files::raised(&limits.unwrap_or_default()))
    }

    fn oom_score_adj(&self, wanted: i64) -> i64 {
        if self.oom_refused.load(Ordering::Relaxed) { wanted.max(0) } else { wanted }
    }

    async fn signal(&self, id: &str, signal: &str) -> Result<(), Error> {
        let options = KillContainerOptionsBuilder::new().signal(signal).build();
        match self.call(CALL_TIMEOUT, self.client.kill_container(id, Some(options))).await {
            Err(Error::NotFound(_)) => Ok(()),
            Err(Error::Refused(m)) if m.contains("is not running") => Ok(()),
            result => result,
        }
    }
}

/// The size in bytes of a log and of its older files, whose names end with a number.
fn log_bytes(path: &str) -> u64 {
    let files = std::iter::once(path.to_owned()).chain((1..5).map(|n| format!("{path}.{n}")));
    files.filter_map(|file| std::fs::metadata(file).ok()).map(|found| found.len()).sum()
}
