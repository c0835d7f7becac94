//! Docker as the machine that runs pods.
//!
//! Every call has a deadline; when the daemon does not answer, the error is [`Error::Unreachable`],
//! and the state of the pods counts as unknown. Docker 20.10 (API 1.41) is the oldest version that
//! works.

mod bodies;
mod holdings;
mod logins;
mod nfs;
mod sweep;
mod terminals;

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr},
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bollard::{
    Docker,
    auth::DockerCredentials,
    container::LogOutput,
    exec::{CreateExecOptions, StartExecOptions, StartExecResults},
    models::{
        ContainerCreateBody, ContainerInspectResponse, ContainerStateStatusEnum, Mount, MountType,
    },
    query_parameters::{
        CreateContainerOptionsBuilder, CreateImageOptionsBuilder, EventsOptionsBuilder,
        ImportImageOptionsBuilder, KillContainerOptionsBuilder, ListContainersOptionsBuilder,
        LogsOptionsBuilder, RemoveContainerOptionsBuilder, RemoveImageOptions,
    },
};
use futures_util::{StreamExt, stream::BoxStream};

use self::bodies::{NodeParts, container_body, container_name, mounts, reference, sandbox_body};
pub(crate) use self::terminals::dial_error;
use agent_core::{
    Assignment,
    network::ipam::Addresses,
    pod::{
        credentials::{Credential, CredentialNeed},
        probe::{Action, Kind, Outcome},
        registry::Login,
        resources,
        resources::Limits,
        sandbox::{NetworkMode, Users},
        security::{Profile, Security, SecurityModules},
        state::{Container, Exit, Sandbox, State, labels},
    },
    runtime::{Error, FoundImage, MachinePod, Make},
};
use model::{Key, Timestamp};
use streaming::{Command, Size, multiplex::Source};

use super::{
    Attachment, LogOptions, LogStream, Process, Runtime, Wire, cgroup, cgroup::Manager, pause_image,
};
use crate::{
    command::Netns,
    counters::{Calls, Probes},
    error::chain,
    eviction_manager::PulledImages,
    failpoint, network,
    network::{
        Network, veth,
        veth::{Cable, Interfaces},
    },
    probes::http,
    session::servers::Servers,
    storage::disk::Disk,
};

/// Longest wait for an ordinary call. Starts take 0.3 s on an idle machine and some seconds on a
/// busy one.
const CALL: Duration = Duration::from_secs(60);
/// Longest wait for a request that only reads: a stuck container must not delay the others for
/// long.
const LOOK: Duration = Duration::from_secs(15);
/// Longest wait for the daemon to report its API version.
const NEGOTIATE: Duration = Duration::from_secs(5);
/// Longest pull. A registry that is away costs 20 s before the pull fails; large images take
/// minutes.
const PULL: Duration = Duration::from_secs(30 * 60);
/// The number of lines that are read from the end of a failed container's log, and the bytes that
/// are kept of them, as with Kubernetes' `FallbackToLogsOnError`.
const TAIL_LINES: u64 = 80;
const TAIL_BYTES_MAX: usize = 2048;
/// Most containers whose last log lines are cached (2 MiB); a full cache is emptied.
const TAILS_MAX: usize = 1024;
/// The error for a pod with `hostUsers: false` when the engine has no user namespaces.
const NO_OWN_USERS: &str = "hostUsers: false needs a Docker whose containers have users of their \
                            own: set \"userns-remap\" in /etc/docker/daemon.json of this node";
/// Most containers that are inspected at the same time.
const LOOKS_TOGETHER: usize = 8;

/// Docker and the disk of one machine.
#[derive(Clone)]
pub struct DockerRuntime {
    /// The client of the engine for short requests.
    docker: Docker,
    /// A client of the same engine, with a longer timeout for pulls and streams.
    patient: Docker,
    socket: Arc<str>,
    disk: Disk,
    /// The network of the pods, and the largest packet on it; `None` until the servers have given
    /// the node a range.
    network: Arc<Mutex<Option<(Network, u32)>>>,
    engine: Arc<Mutex<EngineFacts>>,
    /// Whether the host refuses negative OOM scores (no `CAP_SYS_RESOURCE`).
    oom_refused: Arc<AtomicBool>,
    calls: Arc<Calls>,
    probes: Arc<Probes>,
    /// The last log lines of failed containers, by id; they never change.
    tails: Arc<Mutex<BTreeMap<String, String>>>,
    /// The images that this agent pulled.
    pulled: PulledImages,
    /// The servers that issue tokens; absent in tests of the machine alone.
    servers: Option<Servers>,
}

/// The engine's settings on which sandboxes depend, as of the newest connection.
#[derive(Clone, Copy, Debug, Default)]
struct EngineFacts {
    /// Whether containers have users of their own (`userns-remap`).
    has_own_users: bool,
    /// Who manages the cgroups of the containers.
    cgroups: Manager,
}

impl std::fmt::Debug for DockerRuntime {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Machine").field("network", &self.network).finish_non_exhaustive()
    }
}

impl DockerRuntime {
    /// Connects to the engine at `socket` (a path) and agrees on an API version.
    pub async fn connect(socket: &str, disk: Disk) -> Result<Self, Error> {
        let docker =
            Docker::connect_with_unix(socket, CALL.as_secs(), bollard::API_DEFAULT_VERSION)
                .map_err(|e| Error::Unreachable(e.to_string()))?;
        let calls = Arc::new(Calls::default());
        let docker = calls.within(NEGOTIATE, docker.negotiate_version()).await?;
        let patient = docker.clone().with_timeout(PULL);
        Ok(Self {
            docker,
            patient,
            socket: socket.into(),
            pulled: PulledImages::open(disk.beside("pulled.json")),
            disk,
            network: Arc::default(),
            engine: Arc::default(),
            oom_refused: Arc::new(AtomicBool::new(false)),
            calls,
            probes: Arc::default(),
            tails: Arc::default(),
            servers: None,
        })
    }

    /// The same machine, with the servers that issue credentials for its pods.
    #[must_use]
    pub fn asking(self, servers: Servers) -> Self {
        Self { servers: Some(servers), ..self }
    }

    /// Makes the network that new pods join. Returns a sentence for each change on the node.
    pub async fn join_pods_to(&self, network: Network) -> Result<Vec<String>, network::Error> {
        let changes = network::ensure(&self.docker, &Netns::own(), &network).await?;
        let mtu = network::mtu(&Netns::own(), &network).await?;
        *self.network.lock().unwrap_or_else(PoisonError::into_inner) = Some((network, mtu));
        Ok(changes)
    }

    fn engine(&self) -> EngineFacts {
        *self.engine.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Makes the cgroup of a pod that has limits for all its containers together; returns its name.
    async fn pod_cgroup(&self, want: &Assignment) -> Result<Option<String>, Error> {
        let Some(limits) = &want.sandbox.limits else { return Ok(None) };
        let cgroups = self.engine().cgroups;
        cgroups.limit(&want.uid, limits).await.map_err(|e| Error::Refused(chain(&e)))?;
        Ok(Some(cgroups.group(&want.uid)))
    }

    fn network(&self) -> Result<(Network, u32), Error> {
        let network = self.network.lock().unwrap_or_else(PoisonError::into_inner).clone();
        network.ok_or_else(|| Error::Refused("the node has no pod network yet".to_owned()))
    }

    /// The client of the engine, for the modules that manage its images.
    pub fn docker(&self) -> Docker {
        self.docker.clone()
    }

    /// Counts of requests to the engine, for metrics.
    pub fn calls(&self) -> Arc<Calls> {
        self.calls.clone()
    }

    /// Counts of probes, for metrics.
    pub fn probes(&self) -> Arc<Probes> {
        self.probes.clone()
    }

    /// Removes every container of every pod, running or not, and the sandbox image. Returns an
    /// error for each of them that could not be removed.
    pub async fn remove_everything(&self) -> Vec<String> {
        let options = RemoveContainerOptionsBuilder::new().force(true).v(true).build();
        let list = async || Ok(self.ids(None).await?.into_iter().map(|(id, _)| id).collect());
        let remove = async |id: String| {
            let removed = self.docker.remove_container(&id, Some(options.clone()));
            self.calls.within(CALL, removed).await
        };
        let mut problems = sweep::sweep(list, remove, sweep::PAUSE).await;
        cgroup::remove_all().await;
        for image in [pause_image::SANDBOX, pause_image::OLD_SANDBOX] {
            let removed = self.docker.remove_image(image, None::<RemoveImageOptions>, None);
            match deadline(CALL, removed).await.map(drop) {
                // Refused: another agent's sandboxes use the image.
                Ok(()) | Err(Error::NotFound(_) | Error::Refused(_)) => {}
                Err(error) => problems.push(format!("image {image}: {error}")),
            }
        }
        problems
    }

    /// The ids of the pods' containers, with the uids of the pods.
    async fn ids(&self, uid: Option<&str>) -> Result<Vec<(String, String)>, Error> {
        let label = match uid {
            Some(uid) => format!("{}={uid}", labels::UID),
            None => labels::UID.to_owned(),
        };
        let filters = [("label".to_owned(), vec![label])].into_iter().collect();
        let options = ListContainersOptionsBuilder::new().all(true).filters(&filters).build();
        let list = self.calls.within(LOOK, self.docker.list_containers(Some(options))).await?;
        let ids = |c: bollard::models::ContainerSummary| {
            Some((c.id?, c.labels.unwrap_or_default().remove(labels::UID)?))
        };
        Ok(list.into_iter().filter_map(ids).collect())
    }

    /// Inspects a container; `None` when the container is gone.
    async fn look(&self, id: &str) -> Result<Option<ContainerInspectResponse>, Error> {
        match self.calls.within(LOOK, self.docker.inspect_container(id, None)).await {
            Ok(container) => Ok(Some(container)),
            Err(Error::NotFound(_)) => Ok(None),
            Err(e) => Err(e),
        }
    }

    /// Reads the last log lines of containers that failed without a message, once for each
    /// container.
    async fn read_tails(&self, found: &mut MachinePod) {
        for container in found.containers.values_mut().flatten() {
            let State::Exited(exit) = &mut container.state else { continue };
            if exit.code != 0 && exit.message.is_empty() && exit.error.is_empty() {
                exit.tail = self.tail(&container.id).await;
            }
        }
    }

    async fn tail(&self, id: &str) -> String {
        let tails = || self.tails.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = tails().get(id) {
            return known.clone();
        }
        let options = LogOptions { tail: Some(TAIL_LINES), ..LogOptions::default() };
        let read = async {
            let mut lines = self.logs(id, &options);
            let mut text = Vec::new();
            while let Some(Ok(line)) = lines.next().await {
                text.extend_from_slice(&line);
                // Only the end of the text is kept, because a line may have any length.
                text.drain(..text.len().saturating_sub(TAIL_BYTES_MAX));
            }
            text
        };
        // A log that cannot be read is not an error: the exit code is known without it.
        let text = tokio::time::timeout(LOOK, read).await.unwrap_or_default();
        let text = String::from_utf8_lossy(&text).trim_end().to_owned();
        let mut tails = tails();
        if tails.len() >= TAILS_MAX {
            tails.clear();
        }
        tails.insert(id.to_owned(), text.clone());
        text
    }

    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Disk) -> std::io::Result<T> + Send + 'static,
    ) -> Result<T, Error> {
        let disk = self.disk.clone();
        let done = tokio::task::spawn_blocking(move || work(&disk)).await;
        let done = done.map_err(|e| Error::Refused(e.to_string()))?;
        done.map_err(|e| Error::Refused(e.to_string()))
    }

    /// Creates a container. An existing container of this name is from an interrupted attempt, and
    /// the next [`list`](Runtime::list) returns it.
    async fn create(&self, name: &str, body: ContainerCreateBody) -> Result<(), Error> {
        let options = CreateContainerOptionsBuilder::new().name(name).build();
        match self.calls.within(CALL, self.docker.create_container(Some(options), body)).await {
            Err(Error::Refused(m)) if m.contains("is already in use by container") => Ok(()),
            result => result.map(drop),
        }
    }

    fn api_version(&self) -> (usize, usize) {
        let version = self.docker.client_version();
        (version.major_version, version.minor_version)
    }

    /// Whether the engine can mount an image into a container (API 1.48).
    fn mounts_images(&self) -> bool {
        self.api_version() >= (1, 48)
    }

    /// The mount of an image's layers, for an engine that cannot mount images.
    async fn layers_mount(&self, image: &Mount) -> Result<Mount, Error> {
        let name = image.source.as_deref().unwrap_or_default();
        let found = self.calls.within(LOOK, self.docker.inspect_image(name)).await?;
        bodies::layers_mount(image, found.graph_driver).ok_or_else(|| {
            let text = "a volume that is a part of an image (subPath), or an image that is not \
                        stored by overlay2, needs Docker 28 or newer on the node";
            Error::Refused(text.to_owned())
        })
    }

    /// The engine's security modules for containers.
    async fn modules(&self) -> Result<SecurityModules, Error> {
        let info = self.calls.within(LOOK, self.docker.info()).await?;
        Ok(SecurityModules::of(&info.security_options.unwrap_or_default()))
    }

    async fn security_options(&self, security: &Security) -> Result<Vec<String>, Error> {
        let modules = match security.needs_modules() {
            true => self.modules().await?,
            false => SecurityModules::default(),
        };
        let filter = match &security.seccomp {
            Profile::Localhost(path) => {
                let path = path.clone();
                Some(self.blocking(move |disk| disk.seccomp_profile(&path)).await?)
            }
            _ => None,
        };
        security.options(modules, filter.as_deref()).map_err(Error::Refused)
    }

    async fn load_sandbox_image(&self) -> Result<(), Error> {
        let tar = pause_image::sandbox().map_err(|e| Error::Refused(e.to_string()))?;
        load(&self.docker, tar).await
    }

    fn oom_score_adj(&self, wanted: i64) -> i64 {
        if self.oom_refused.load(Ordering::Relaxed) { wanted.max(0) } else { wanted }
    }

    async fn command(
        &self,
        container: &str,
        command: &[String],
        timeout: Duration,
    ) -> Result<Outcome, Error> {
        let options = CreateExecOptions {
            attach_stdout: Some(true),
            attach_stderr: Some(true),
            cmd: Some(command.to_vec()),
            ..CreateExecOptions::default()
        };
        let run = async {
            let exec = self.docker.create_exec(container, options).await?.id;
            let start = self.docker.start_exec(&exec, Some(StartExecOptions::default())).await?;
            let mut answer = Vec::new();
            if let StartExecResults::Attached { mut output, input } = start {
                while let Some(part) = output.next().await {
                    let room = http::ANSWER_BYTES_MAX.saturating_sub(answer.len());
                    let part = part?;
                    answer.extend(part.as_ref().iter().take(room));
                }
                drop(input);
            }
            let code = self.docker.inspect_exec(&exec).await?.exit_code;
            Ok((code, answer))
        };
        let (code, answer) = match tokio::time::timeout(timeout, run).await {
            Ok(result) => result.map_err(error)?,
            // The command counts as failed only if the daemon still answers.
            Err(_) => {
                self.calls.within(NEGOTIATE, self.docker.ping()).await?;
                let text = format!("command timed out after {}s", timeout.as_secs());
                return Ok(Outcome::Failure(text));
            }
        };
        Ok(match code {
            Some(0) => Outcome::Success,
            _ => Outcome::Failure(String::from_utf8_lossy(&answer).trim_end().to_owned()),
        })
    }
}

/// Loads a docker-archive into an engine.
pub async fn load(docker: &Docker, tar: Vec<u8>) -> Result<(), Error> {
    let body = bollard::body_full(tar.into());
    let options = ImportImageOptionsBuilder::new().quiet(true).build();
    let mut stream = docker.import_image(options, body, None);
    let drain = async {
        while let Some(part) = stream.next().await {
            part?;
        }
        Ok(())
    };
    deadline(CALL, drain).await
}

impl Calls {
    /// Waits for an answer up to `limit`, and counts the result.
    async fn within<T>(
        &self,
        limit: Duration,
        call: impl Future<Output = Result<T, bollard::errors::Error>>,
    ) -> Result<T, Error> {
        let result = deadline(limit, call).await;
        match &result {
            Ok(_) | Err(Error::NotFound(_)) => self.answered(),
            Err(Error::Refused(_)) => self.refused(),
            Err(Error::Unreachable(_)) => self.unanswered(),
        }
        result
    }
}

async fn deadline<T>(
    limit: Duration,
    call: impl Future<Output = Result<T, bollard::errors::Error>>,
) -> Result<T, Error> {
    match tokio::time::timeout(limit, call).await {
        Ok(result) => result.map_err(error),
        Err(_) => Err(Error::Unreachable(format!("no answer within {}s", limit.as_secs()))),
    }
}

/// An answer of the daemon is a refusal; any other error means that the state is unknown.
fn error(e: bollard::errors::Error) -> Error {
    use bollard::errors::Error as E;
    match e {
        E::DockerResponseServerError { status_code: 404, message } => Error::NotFound(message),
        E::DockerResponseServerError { message, .. } => Error::Refused(message),
        E::DockerStreamError { error } => Error::Refused(error),
        E::JsonDataError { message, .. } => Error::Refused(message),
        other => Error::Unreachable(other.to_string()),
    }
}

impl Runtime for DockerRuntime {
    async fn list(&self, uid: Option<&str>) -> Result<BTreeMap<String, MachinePod>, Error> {
        let ids = self.ids(uid).await?;
        let count = ids.len();
        let look = async |(id, uid): (String, String)| (uid, self.look(&id).await);
        let looks = futures_util::stream::iter(ids.into_iter().map(look));
        let looks: Vec<_> = looks.buffer_unordered(LOOKS_TOGETHER).collect().await;
        let mut pods = self.directories(uid).await?;
        let interfaces = Interfaces::read();
        let mut silent = 0;
        for (pod, look) in looks {
            match look {
                Ok(Some(container)) => self.file(container, &interfaces, &mut pods),
                Ok(None) => {}
                // A stuck container makes only the state of its own pod unknown. When no container
                // can be inspected, the daemon is the cause.
                Err(e) if uid.is_none() && silent + 1 == count => return Err(e),
                Err(_) => {
                    silent += 1;
                    pods.entry(pod).or_default().unknown = true;
                }
            }
        }
        for found in pods.values_mut() {
            for list in found.containers.values_mut() {
                list.sort_by_key(|c| (c.attempt, c.created));
            }
            self.read_tails(found).await;
        }
        Ok(pods)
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
        self.calls.within(NEGOTIATE, self.docker.ping()).await?;
        let info = self.calls.within(LOOK, self.docker.info()).await?;
        let modules = SecurityModules::of(&info.security_options.unwrap_or_default());
        let driver = info.cgroup_driver.map(|driver| driver.to_string());
        *self.engine.lock().unwrap_or_else(PoisonError::into_inner) = EngineFacts {
            has_own_users: modules.user_namespaces,
            cgroups: Manager::of(driver.as_deref()),
        };
        let docker = self.patient.clone();
        let events = docker.events(Some(options));
        let uid = |event: bollard::models::EventMessage| {
            event.actor.and_then(|a| a.attributes).and_then(|mut a| a.remove(labels::UID))
        };
        let uids = events.take_while(|e| std::future::ready(e.is_ok()));
        Ok(uids.filter_map(move |e| std::future::ready(e.ok().and_then(uid))).boxed())
    }

    async fn write_volumes(&self, want: &Assignment) -> Result<(), Error> {
        let want = want.clone();
        self.blocking(move |disk| disk.write(&want)).await
    }

    async fn create_sandbox(&self, want: &Assignment, ip: Option<Ipv4Addr>) -> Result<(), Error> {
        if let Some(refusal) = &want.sandbox.refusal {
            return Err(Error::Refused(refusal.clone()));
        }
        let has_own_users = self.engine().has_own_users;
        if want.sandbox.users == Users::Own && !has_own_users {
            return Err(Error::Refused(NO_OWN_USERS.to_owned()));
        }
        let mode = want.sandbox.network(has_own_users);
        let name = match mode {
            NetworkMode::Engine => {
                let (network, mtu) = self.network()?;
                let made = network::engine::ensure(&self.docker, &network, mtu).await;
                made.map_err(|e| Error::Refused(chain(&e)))?;
                network.bridge
            }
            NetworkMode::Host | NetworkMode::Bridge => String::new(),
        };
        let score = self.oom_score_adj(resources::SANDBOX_OOM_SCORE_ADJ);
        let cgroup = self.pod_cgroup(want).await?;
        let ipv6 = self.network().ok().and_then(|(network, _)| network.ipv6);
        let ipv6 = ipv6.filter(|_| mode == NetworkMode::Bridge);
        let ips = (ip, ip.zip(ipv6).map(|(ip, all)| all.embed(ip)));
        let body = sandbox_body(want, ips, (mode, &name), cgroup, score);
        let name = container_name("POD", want, 0);
        let uid = want.uid.clone();
        let make_directory = move |disk: &Disk| disk.pod_file(&uid, "sandbox", "").map(drop);
        self.blocking(make_directory).await?;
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

    async fn create_container(&self, want: &Assignment, make: &Make) -> Result<(), Error> {
        let (mut wanted, made) = (want.clone(), make.clone());
        nfs::choose_versions(&mut wanted, &make.name).await;
        let mut mounts = self.blocking(move |disk| mounts(disk, &wanted, &made)).await?;
        failpoint::reached("after-container-files");
        let spec = want.container(&make.name);
        let spec = spec.ok_or_else(|| Error::Refused(format!("no container {:?}", make.name)))?;
        bodies::check_sub_paths(&mounts, self.api_version())?;
        if !self.mounts_images() {
            for mount in mounts.iter_mut().filter(|m| m.typ == Some(MountType::IMAGE)) {
                *mount = self.layers_mount(mount).await?;
            }
        }
        let parts = NodeParts {
            mounts,
            devices: bodies::devices(want, spec)?,
            security: self.security_options(&spec.security).await?,
            cgroup_parent: self.pod_cgroup(want).await?,
            oom_score_adj: self.oom_score_adj(spec.limits.oom_score_adj),
        };
        let body = container_body(want, spec, make, parts)?;
        let name = container_name(&make.name, want, make.attempt);
        let result = self.create(&name, body).await;
        failpoint::reached("after-create-container");
        result
    }

    async fn start_sandbox(&self, want: &Assignment, id: &str) -> Result<Option<String>, Error> {
        let warning = self.start(id).await?;
        // After a warning the sandbox is gone, and is made again.
        if warning.is_none()
            && let Some(seen) = self.look(id).await?
            && let Some(ip) = bridged(&seen)
        {
            let ip6 = seen.config.as_ref().and_then(|c| c.labels.as_ref()?.get(labels::IP6));
            let ip6 = ip6.and_then(|ip| ip.parse().ok());
            let process = seen.state.and_then(|state| state.pid).unwrap_or_default();
            let cable = Cable { process, ip, ip6, sysctls: want.sandbox.sysctls.clone() };
            let (network, mtu) = self.network()?;
            let connected = veth::connect(&Netns::own(), &network, mtu, cable).await;
            connected.map_err(|e| Error::Refused(chain(&e)))?;
        }
        Ok(warning)
    }

    async fn start(&self, id: &str) -> Result<Option<String>, Error> {
        let result = self.calls.within(CALL, self.docker.start_container(id, None)).await;
        failpoint::reached("after-start");
        match result {
            Ok(()) => Ok(None),
            Err(Error::Refused(message)) => {
                let seen = self.calls.within(LOOK, self.docker.inspect_container(id, None)).await?;
                let score = seen.host_config.and_then(|h| h.oom_score_adj).unwrap_or_default();
                if score >= 0 {
                    return Err(Error::Refused(message));
                }
                // Without CAP_SYS_RESOURCE the kernel refuses negative scores, and runc's message
                // does not say so. The container is made again without a score, and then starts or
                // fails for its true reason. Several containers may have been made with a score
                // before the first refusal.
                self.oom_refused.store(true, Ordering::Relaxed);
                self.remove(id).await?;
                Ok(Some(format!(
                    "this host refuses negative OOM scores (is CAP_SYS_RESOURCE missing?); \
                     Guaranteed pods are not protected from the OOM killer: {message}"
                )))
            }
            Err(e) => Err(e),
        }
    }

    async fn resize_container(
        &self,
        want: &Assignment,
        id: &str,
        limits: &Limits,
    ) -> Result<(), Error> {
        // The limits of the pod hold those of its containers, so larger ones come first for the
        // pod, and smaller ones for the containers.
        let pod_first = self.pod_cgroup(want).await;
        let body = bodies::update_body(limits);
        self.calls.within(CALL, self.docker.update_container(id, body)).await?;
        if pod_first.is_err() {
            self.pod_cgroup(want).await?;
        }
        Ok(())
    }

    async fn terminate(&self, id: &str, signal: Option<&str>) -> Result<(), Error> {
        let signal = match signal {
            Some(signal) => signal.to_owned(),
            None => {
                let seen = self.calls.within(LOOK, self.docker.inspect_container(id, None)).await;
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
            match self.calls.within(CALL, self.docker.remove_container(id, Some(options))).await {
                Err(Error::NotFound(_)) => Ok(()),
                // Another caller, or this agent before a restart, has begun the same removal.
                Err(Error::Refused(m)) if m.contains("is already in progress") => Ok(()),
                result => result,
            };
        failpoint::reached("after-remove");
        result
    }

    async fn remove_sandbox(&self, id: &str) -> Result<(), Error> {
        // A sandbox that never ran has no cable; one for its address would be another pod's.
        let has_run = |seen: &ContainerInspectResponse| state(seen) != State::Created;
        let ip = self.look(id).await?.filter(has_run).as_ref().and_then(bridged);
        self.remove(id).await?;
        match ip {
            Some(ip) => veth::disconnect(&Netns::own(), ip).await,
            None => Ok(()),
        }
        .map_err(|e| Error::Refused(chain(&e)))
    }

    async fn remove_directory(&self, uid: &str) -> Result<(), Error> {
        let uid = uid.to_owned();
        self.engine().cgroups.remove(&uid).await;
        self.blocking(move |disk| disk.remove(&uid)).await?;
        failpoint::reached("after-remove-directory");
        Ok(())
    }

    async fn find_image(&self, image: &str) -> Result<Option<FoundImage>, Error> {
        let found = match self.calls.within(LOOK, self.docker.inspect_image(image)).await {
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

    async fn pull(&self, image: &str, logins: &[Login]) -> Result<(), Error> {
        let before = self.image_id(image).await?;
        let own = self::logins::for_image(&self::logins::config_path(), image).await;
        // When all logins are refused, the event shows the last refusal, not that of an anonymous
        // pull.
        let mut result = None;
        for login in logins.iter().chain(&own.logins) {
            result = Some(self.pull_as(image, Some(bodies::credentials(login, image))).await);
            if matches!(result, Some(Ok(()))) {
                break;
            }
        }
        // An expired login of the node must not keep public images away.
        if logins.is_empty() && !matches!(result, Some(Ok(()))) {
            let anonymous = self.pull_as(image, None).await;
            result = result.filter(|_| anonymous.is_err()).or(Some(anonymous));
        }
        result.transpose().map_err(|error| match (error, own.fault) {
            (Error::Refused(text), Some(fault)) => Error::Refused(format!("{text} ({fault})")),
            (Error::NotFound(text), Some(fault)) => Error::NotFound(format!("{text} ({fault})")),
            (error, _) => error,
        })?;
        self.note_pull(image, before).await;
        Ok(())
    }

    async fn credential(
        &self,
        want: &Assignment,
        need: &CredentialNeed,
    ) -> Result<Credential, Error> {
        match &self.servers {
            Some(servers) => servers.credential(want, need).await,
            None => Err(Error::Refused("this node asks no server".to_owned())),
        }
    }

    async fn act(
        &self,
        action: &Action,
        container: &str,
        ip: Option<IpAddr>,
        timeout: Duration,
    ) -> Outcome {
        match action {
            Action::Exec(command) => match self.command(container, command, timeout).await {
                Ok(outcome) => outcome,
                Err(Error::Unreachable(_)) => Outcome::Unknown,
                Err(e) => Outcome::Failure(e.to_string()),
            },
            other => http::act(other, ip, timeout).await,
        }
    }

    fn probed(&self, container: &str, kind: Kind, outcome: &Outcome) {
        self.probes.count(container, kind, outcome);
    }

    fn logs(&self, id: &str, options: &LogOptions) -> LogStream {
        let mut filter = options.filter.clone();
        let mut query = LogsOptionsBuilder::new()
            .follow(options.follow)
            .stdout(true)
            .stderr(true)
            .timestamps(filter.needs_times());
        // Docker filters by whole seconds, so the filter removes earlier lines of the same second.
        if let Some(since) = filter.since {
            query = query.since(i32::try_from(since.0.div_euclid(1000)).unwrap_or(i32::MAX));
        }
        let tail = options.tail.map_or("all".to_owned(), |n| n.to_string());
        let stream = self.patient.logs(id, Some(query.tail(&tail).build()));
        let passed = stream.map(move |part| {
            let part = match part {
                Ok(part) => part,
                Err(e) => return Some(Err(error(e))),
            };
            let source = match &part {
                LogOutput::StdErr { .. } => Source::Stderr,
                _ => Source::Stdout,
            };
            let record = part.into_bytes();
            filter.pass(source, &record).map(|kept| Ok(record.slice_ref(kept)))
        });
        passed
            .take_while(|part| std::future::ready(part.is_some()))
            .filter_map(std::future::ready)
            .boxed()
    }

    async fn exec(&self, container: &str, command: &Command) -> Result<Attachment, Error> {
        self.start_command(container, command).await
    }

    async fn attach(&self, container: &str, command: &Command) -> Result<Attachment, Error> {
        self.attach_to(container, command).await
    }

    async fn resize(&self, process: &Process, size: Size) -> Result<(), Error> {
        self.resize_terminal(process, size).await
    }

    async fn exit_code(&self, exec: &str) -> Result<Option<i64>, Error> {
        let seen = self.calls.within(LOOK, self.docker.inspect_exec(exec)).await?;
        Ok(seen.exit_code.filter(|_| seen.running != Some(true)))
    }

    async fn connect(&self, sandbox: &str, port: u16) -> Result<Wire, Error> {
        self.connect_inside(sandbox, port).await
    }
}

impl DockerRuntime {
    async fn pull_as(&self, image: &str, who: Option<DockerCredentials>) -> Result<(), Error> {
        let (name, tag) = reference(image);
        let options = CreateImageOptionsBuilder::new().from_image(&name).tag(&tag).build();
        let mut stream = self.patient.create_image(Some(options), None, who);
        let drain = async {
            while let Some(part) = stream.next().await {
                part?;
            }
            Ok(())
        };
        self.calls.within(PULL, drain).await
    }

    async fn signal(&self, id: &str, signal: &str) -> Result<(), Error> {
        let options = KillContainerOptionsBuilder::new().signal(signal).build();
        match self.calls.within(CALL, self.docker.kill_container(id, Some(options))).await {
            Err(Error::NotFound(_)) => Ok(()),
            Err(Error::Refused(m)) if m.contains("is not running") => Ok(()),
            result => result,
        }
    }

    async fn directories(&self, uid: Option<&str>) -> Result<BTreeMap<String, MachinePod>, Error> {
        let wanted = uid.map(str::to_owned);
        let volumes = self
            .blocking(move |disk| match wanted {
                None => disk.list(),
                Some(uid) => Ok(disk.pod(&uid)?.into_iter().map(|v| (uid.clone(), v)).collect()),
            })
            .await?;
        let found = |volumes| MachinePod { directory: true, volumes, ..MachinePod::default() };
        Ok(volumes.into_iter().map(|(uid, volumes)| (uid, found(volumes))).collect())
    }

    /// Adds an inspected container to its pod.
    fn file(
        &self,
        container: ContainerInspectResponse,
        interfaces: &Interfaces,
        pods: &mut BTreeMap<String, MachinePod>,
    ) {
        let labels = container.config.as_ref().and_then(|c| c.labels.as_ref());
        let label = |name: &str| labels.and_then(|l| l.get(name)).cloned().unwrap_or_default();
        let uid = label(labels::UID);
        let found = pods.entry(uid.clone()).or_default();
        let key = Key::of::<k8s_openapi::api::core::v1::Pod>(
            &label(labels::NAMESPACE),
            &label(labels::POD),
        );
        found.key = Some(key);
        found.grace = label(labels::GRACE).parse().ok().map(Duration::from_secs);
        let mut state = state(&container);
        let id = container.id.clone().unwrap_or_default();
        let created = time(container.created.as_deref());
        if label(labels::KIND) == "sandbox" {
            // The start of a sandbox includes its connection to the bridge. An agent that was
            // killed between the two starts it again, which connects it.
            let is_connected = |ip| interfaces.has_port_of(ip);
            if state.is_running() && !bridged(&container).is_none_or(is_connected) {
                state = State::Created;
            }
            found.claimed = label(labels::IP).parse().ok();
            found.claimed6 = label(labels::IP6).parse().ok();
            let ips = match state.is_running() {
                true => Addresses::of_pod(found.claimed, found.claimed6),
                false => Addresses::default(),
            };
            found.sandbox = Some(Sandbox { id, state, ips, created });
            return;
        }
        let (name, attempt) = (label(labels::CONTAINER), label(labels::ATTEMPT));
        let attempt = attempt.parse().unwrap_or_default();
        if let State::Exited(exit) = &mut state {
            exit.message = self.disk.message(&uid, &name, attempt);
        }
        found.containers.entry(name).or_default().push(Container {
            id,
            attempt,
            backoff: Duration::from_millis(label(labels::BACKOFF).parse().unwrap_or_default()),
            sandbox: label(labels::SANDBOX),
            image: container.config.and_then(|config| config.image).unwrap_or_default(),
            image_id: container.image.unwrap_or_default(),
            created,
            limits: container.host_config.as_ref().map(bodies::limits_of),
            state,
        });
    }
}

/// The address of a sandbox that the agent connects to the bridge. Such a sandbox starts on the
/// node's network and leaves it.
fn bridged(sandbox: &ContainerInspectResponse) -> Option<Ipv4Addr> {
    let mode = sandbox.host_config.as_ref()?.network_mode.as_deref();
    let labels = sandbox.config.as_ref()?.labels.as_ref().filter(|_| mode == Some("host"))?;
    labels.get(labels::IP)?.parse().ok()
}

fn time(text: Option<&str>) -> Timestamp {
    let parsed: Option<jiff::Timestamp> = text.and_then(|t| t.parse().ok());
    // Docker writes year 1 for "never".
    Timestamp(parsed.map_or(0, |t| t.as_millisecond()).max(0))
}

fn state(container: &ContainerInspectResponse) -> State {
    let Some(s) = &container.state else { return State::Created };
    let created = time(container.created.as_deref());
    let started = time(s.started_at.as_deref());
    let started = if started == Timestamp(0) { created } else { started };
    let error = s.error.clone().unwrap_or_default();
    let code = s.exit_code.unwrap_or_default();
    let exit = |error: String| {
        let finished = time(s.finished_at.as_deref()).max(started);
        let code = i32::try_from(code).unwrap_or(-1);
        let oom = s.oom_killed == Some(true);
        State::Exited(Exit { code, started, finished, oom, error, ..Exit::default() })
    };
    use ContainerStateStatusEnum as S;
    match s.status {
        Some(S::RUNNING | S::PAUSED | S::RESTARTING | S::STOPPING) => State::Running(started),
        Some(S::CREATED) if code == 0 && error.is_empty() => State::Created,
        // The start of the container failed.
        Some(S::CREATED) => exit(error),
        Some(S::EMPTY) | None if s.running == Some(true) => State::Running(started),
        // For a container that did run, the daemon's error (an unclean shutdown) is not a failed
        // start.
        _ => exit(if s.started_at.as_deref().is_some_and(|t| time(Some(t)).0 > 0) {
            String::new()
        } else {
            error
        }),
    }
}

#[cfg(test)]
mod tests {
    use bollard::models::MountImageOptions;

    use super::*;

    #[test]
    fn image_references_split_as_docker_splits_them() {
        for (image, name, tag) in [
            ("web", "web", "latest"),
            ("web:1", "web", "1"),
            ("localhost:5000/web", "localhost:5000/web", "latest"),
            ("localhost:5000/a/web:1.2", "localhost:5000/a/web", "1.2"),
            ("web@sha256:ab", "web", "sha256:ab"),
        ] {
            assert_eq!(reference(image), (name.to_owned(), tag.to_owned()), "{image}");
        }
    }

    #[test]
    fn layers_stand_for_an_image_where_an_engine_shows_none() {
        let image = Mount { target: Some("/shown".into()), ..Mount::default() };
        let stored = |name: &str, layers: &[(&str, &str)]| {
            let data = layers.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect();
            Some(bollard::models::DriverData { name: name.to_owned(), data })
        };
        let options = |layers: &[(&str, &str)]| {
            let mount = bodies::layers_mount(&image, stored("overlay2", layers)).unwrap();
            assert_eq!(mount.target, image.target);
            let driver = mount.volume_options.unwrap().driver_config.unwrap();
            let options = driver.options.unwrap();
            ["type", "device", "o"].map(|name| options[name].clone()).join(" ")
        };
        assert_eq!(options(&[("UpperDir", "/1")]), "none /1 ro,bind");
        let three = [("UpperDir", "/3"), ("LowerDir", "/2:/1")];
        assert_eq!(options(&three), "overlay overlay ro,lowerdir=/3:/2:/1");
        assert_eq!(bodies::layers_mount(&image, stored("zfs", &three)), None);
        let part = Mount { image_options: Some(MountImageOptions::default()), ..image.clone() };
        assert_eq!(bodies::layers_mount(&part, stored("overlay2", &three)), None);
    }

    #[test]
    fn a_folder_of_a_file_server_is_mounted_by_the_engine() {
        let (volume, path) = ("photos".to_owned(), "/photos".to_owned());
        let at = |sub_path: &str| agent_core::pod::assignment::Mount {
            volume: volume.clone(),
            path: path.clone(),
            sub_path: sub_path.to_owned(),
            read_only: false,
            propagation: "",
        };
        let options = ["nfsvers=4".to_owned()];
        let mount = |sub: &str, read_only| {
            let source = ("files.example.org", "/all", &options[..]);
            let mount = bodies::nfs_mount(source, &at(sub), read_only);
            assert_eq!(
                (mount.target.as_deref(), mount.read_only),
                (Some("/photos"), Some(read_only))
            );
            let volume = mount.volume_options.unwrap();
            let options = volume.driver_config.unwrap().options.unwrap();
            let text = ["type", "device", "o"].map(|name| options[name].clone()).join(" ");
            (text, volume.subpath)
        };
        let whole = "nfs :/all addr=files.example.org,nfsvers=4".to_owned();
        assert_eq!(mount("", false), (whole, None));
        let read = "nfs :/all addr=files.example.org,ro,nfsvers=4".to_owned();
        assert_eq!(mount("2026", true), (read, Some("2026".to_owned())));

        let is_accepted = |sub: &str, version| {
            let mount = bodies::nfs_mount(("files", "/all", &[]), &at(sub), false);
            bodies::check_sub_paths(&[mount], version).is_ok()
        };
        assert!(is_accepted("", (1, 41)) && is_accepted("2026", (1, 45)));
        assert!(!is_accepted("2026", (1, 44)), "the container would get the whole export");
    }

    #[test]
    fn a_failed_start_has_ended_and_a_fresh_container_has_not() {
        let seen = |status, exit_code, error: &str, started: &str| {
            state(&ContainerInspectResponse {
                created: Some("2026-01-02T03:04:05.5Z".into()),
                state: Some(bollard::models::ContainerState {
                    status: Some(status),
                    exit_code: Some(exit_code),
                    error: Some(error.to_owned()),
                    started_at: Some(started.to_owned()),
                    finished_at: Some("0001-01-01T00:00:00Z".into()),
                    ..Default::default()
                }),
                ..Default::default()
            })
        };
        use ContainerStateStatusEnum as S;
        let never = "0001-01-01T00:00:00Z";
        let created = Timestamp(1_767_323_045_500);
        assert_eq!(seen(S::CREATED, 0, "", never), State::Created);
        let State::Exited(exit) = seen(S::CREATED, 127, "no such file", never) else {
            panic!("a failed start must have ended")
        };
        assert_eq!((exit.code, exit.error.as_str()), (127, "no such file"));
        assert_eq!((exit.started, exit.finished), (created, created));
        let ran = "2026-01-02T03:04:06Z";
        assert_eq!(seen(S::RUNNING, 0, "", ran), State::Running(Timestamp(1_767_323_046_000)));
    }

    #[test]
    fn a_login_for_a_pattern_is_sent_with_the_host_of_the_image() {
        let login = |user: &str| Login {
            registry: "*.example.com".into(),
            user: user.into(),
            password: "pw".into(),
        };
        let sent = bodies::credentials(&login("ada"), "reg.example.com/web:1");
        assert_eq!(sent.serveraddress.as_deref(), Some("reg.example.com"));
        let token = bodies::credentials(&login("<token>"), "reg.example.com/web:1");
        assert_eq!((token.identitytoken.as_deref(), token.password), (Some("pw"), None));
    }
}
