//! The operations on pods that combine the container engine with volumes, network and cgroups.

use std::{collections::BTreeMap, net::Ipv4Addr, sync::Arc};

use agent_core::{
    Assignment,
    pod::{
        credentials::{Credential, CredentialNeed},
        registry::Login,
        replica::PROXY_PORT,
        resources::Limits,
        sandbox::{NetworkMode, Users},
        state::{State, labels},
    },
    runtime::{ContainerRequest, Error, RuntimePod},
};
use futures_util::StreamExt;
use replication::Manager;

use super::{
    cgroup,
    engine::{ContainerConfig, ContainerEngine, ContainerInfo, ContainerRef, SandboxConfig, Wire},
    last_address::LastAddress,
    log_tails::LogTails,
    pod_network::{self, PodNetwork},
    pod_state,
    pulled_images::PulledImages,
    volumes::PodVolumes,
};
use crate::{
    counters::Probes,
    error::chain,
    failpoint,
    network::{self, Network, veth::Interfaces},
    session::servers::Servers,
    storage::disk::Disk,
};

/// The error for a pod with `hostUsers: false` when the engine has no user namespaces.
const NO_OWN_USERS: &str = "hostUsers: false requires Docker to run containers in a user namespace; set \"userns-remap\" in \
     /etc/docker/daemon.json on this node";
/// Maximum number of containers that are inspected at the same time.
const CONCURRENT_INSPECTS: usize = 8;

/// Runs the pods of one node with the container engine `E`. Cheap to clone.
#[derive(Clone, Debug)]
pub struct PodRuntime<E> {
    engine: E,
    volumes: PodVolumes,
    network: PodNetwork,
    pulled: PulledImages,
    last_address: LastAddress,
    tails: LogTails,
    probes: Arc<Probes>,
    /// The servers that issue credentials; `None` in tests of a node without a cluster.
    servers: Option<Servers>,
    replication: Option<Arc<Manager>>,
}

impl<E: ContainerEngine> PodRuntime<E> {
    /// A runtime that keeps the files of pods on `disk`.
    pub fn new(engine: E, disk: Disk) -> Self {
        Self {
            engine,
            pulled: PulledImages::open(disk.beside("pulled.json")),
            last_address: LastAddress(disk.beside("last-address")),
            volumes: PodVolumes::new(disk),
            network: PodNetwork::default(),
            tails: LogTails::default(),
            probes: Arc::default(),
            servers: None,
            replication: None,
        }
    }

    /// Sets the servers that issue credentials for pods.
    #[must_use]
    pub fn with_servers(self, servers: Servers) -> Self {
        Self { servers: Some(servers), ..self }
    }

    /// Sets the manager that must know when the containers of replicas start.
    #[must_use]
    pub(crate) fn with_replication(self, manager: Arc<Manager>) -> Self {
        Self { replication: Some(manager), ..self }
    }

    /// The container engine, for operations that involve nothing else.
    pub fn engine(&self) -> &E {
        &self.engine
    }

    /// The images that this agent pulled.
    pub fn pulled(&self) -> &PulledImages {
        &self.pulled
    }

    pub(crate) fn last_address(&self) -> &LastAddress {
        &self.last_address
    }

    /// The counters of probes, for metrics.
    pub fn probes(&self) -> Arc<Probes> {
        self.probes.clone()
    }

    /// Creates the network that new pods join. Returns a description of each change on the node.
    pub async fn join_pods_to(&self, network: Network) -> Result<Vec<String>, network::Error> {
        self.network.configure(&self.engine, network).await
    }

    /// All pods that have containers or files on the node, by uid; with `uid`, only that pod.
    pub async fn list(&self, uid: Option<&str>) -> Result<BTreeMap<String, RuntimePod>, Error> {
        let containers = self.engine.list(uid).await?;
        let count = containers.len();
        let inspect = |c: ContainerRef| async move { (c.pod_uid, self.find(&c.id).await) };
        let requests = futures_util::stream::iter(containers.into_iter().map(inspect));
        let results: Vec<_> = requests.buffer_unordered(CONCURRENT_INSPECTS).collect().await;
        let mut pods = self.volumes.list(uid).await?;
        let interfaces = Interfaces::read();
        let mut failed = 0;
        for (pod, result) in results {
            match result {
                Ok(Some(container)) => {
                    pod_state::add_container(&mut pods, container, &interfaces, &self.volumes);
                }
                Ok(None) => {}
                // A stuck container makes only the state of its own pod unknown. When no container
                // can be inspected, the engine is the cause.
                Err(e) if uid.is_none() && failed + 1 == count => return Err(e),
                Err(_) => {
                    failed += 1;
                    pods.entry(pod).or_default().unknown = true;
                }
            }
        }
        for found in pods.values_mut() {
            for list in found.containers.values_mut() {
                list.sort_by_key(|c| (c.attempt, c.created));
            }
            self.tails.fill(&self.engine, found).await;
        }
        Ok(pods)
    }

    /// Writes the content of every volume whose source is known.
    pub async fn write_volumes(&self, want: &Assignment) -> Result<(), Error> {
        self.volumes.write(want).await
    }

    /// The sizes in bytes of some volumes of a pod, by name.
    pub async fn volume_sizes(&self, uid: String, names: Vec<String>) -> BTreeMap<String, u64> {
        self.volumes.sizes(uid, names).await
    }

    /// Creates the sandbox with this address (`None` on the host network).
    pub async fn create_sandbox(
        &self,
        want: &Assignment,
        ip: Option<Ipv4Addr>,
    ) -> Result<(), Error> {
        if let Some(refusal) = &want.sandbox.refusal {
            return Err(Error::Refused(refusal.clone()));
        }
        let has_user_namespaces = self.engine.facts().has_user_namespaces;
        if want.sandbox.users == Users::Own && !has_user_namespaces {
            return Err(Error::Refused(NO_OWN_USERS.to_owned()));
        }
        let mode = want.sandbox.network(has_user_namespaces);
        let network = match mode {
            NetworkMode::Engine => self.network.engine_network(&self.engine).await?,
            NetworkMode::Host | NetworkMode::Bridge => String::new(),
        };
        let cgroup_parent = self.pod_cgroup(want).await?;
        let ip6 =
            ip.filter(|_| mode == NetworkMode::Bridge).and_then(|ip| self.network.ipv6_of(ip));
        self.volumes.create_directory(&want.uid).await?;
        let config = SandboxConfig { mode, network, ip, ip6, cgroup_parent };
        self.engine.create_sandbox(want, config).await
    }

    /// Starts the sandbox and connects it to the pod network. Returns a warning when the node
    /// rejected a setting.
    pub async fn start_sandbox(
        &self,
        want: &Assignment,
        id: &str,
    ) -> Result<Option<String>, Error> {
        let warning = self.engine.start(id).await?;
        // After a warning the sandbox no longer exists, and is created again.
        if warning.is_none()
            && let Some(sandbox) = self.find(id).await?
        {
            self.network.attach(want, &sandbox).await?;
        }
        Ok(warning)
    }

    /// Creates a container that joins the sandbox.
    pub async fn create_container(
        &self,
        want: &Assignment,
        make: &ContainerRequest,
    ) -> Result<(), Error> {
        self.reset_replica(want, make).await?;
        let mounts = self.volumes.prepare_mounts(want, make).await?;
        failpoint::reached("after-container-files");
        let spec = want.container(&make.name);
        let spec = spec.ok_or_else(|| Error::Refused(format!("no container {:?}", make.name)))?;
        let seccomp_profile = self.volumes.seccomp_profile(&spec.security).await?;
        let cgroup_parent = self.pod_cgroup(want).await?;
        let config = ContainerConfig { mounts, seccomp_profile, cgroup_parent };
        self.engine.create_container(want, spec, make, config).await
    }

    /// Returns a replica to its empty state before the first of its containers is created.
    async fn reset_replica(&self, want: &Assignment, make: &ContainerRequest) -> Result<(), Error> {
        let manager = self.replication.as_ref().filter(|all| all.port_of(&want.uid).is_some());
        let may_be_first = want
            .init
            .first()
            .map_or(want.app.iter().any(|c| c.name == make.name), |c| c.name == make.name);
        let Some(manager) = manager.filter(|_| may_be_first) else { return Ok(()) };
        let found = self.list(Some(&want.uid)).await?.remove(&want.uid).unwrap_or_default();
        if found.unknown {
            return Err(Error::Refused("the other containers cannot be inspected".to_owned()));
        }
        let runs = |name: &str| {
            found
                .containers
                .get(name)
                .is_some_and(|all| all.iter().any(|one| one.state.is_running()))
        };
        if want.init.iter().chain(&want.app).any(|spec| runs(&spec.name)) {
            return Ok(());
        }
        match manager
            .before_run(&want.uid, make.attempt == 0)
            .map_err(|e| Error::Refused(e.to_string()))?
        {
            true => self.volumes.clear_empty_dirs(want).await,
            false => Ok(()),
        }
    }

    /// Starts a container. Returns a warning when the node rejected a setting.
    pub async fn start_container(
        &self,
        want: &Assignment,
        id: &str,
    ) -> Result<Option<String>, Error> {
        if let Some(manager) = &self.replication {
            let refused = |e| Error::Refused(format!("cannot intercept the replicated port: {e}"));
            manager.before_start(&want.uid).await.map_err(refused)?;
        }
        self.engine.start(id).await
    }

    /// Changes the limits of a running container, and those of its pod.
    pub async fn resize_container(
        &self,
        want: &Assignment,
        id: &str,
        limits: &Limits,
    ) -> Result<(), Error> {
        // The pod's limits bound those of its containers. So the pod is resized first when they
        // grow, and last when they shrink.
        let pod_first = self.pod_cgroup(want).await;
        self.engine.update_limits(id, limits).await?;
        if pod_first.is_err() {
            self.pod_cgroup(want).await?;
        }
        Ok(())
    }

    /// Removes the sandbox and its connection to the pod network. A sandbox that is already gone
    /// counts as success.
    pub async fn remove_sandbox(&self, id: &str) -> Result<(), Error> {
        // A sandbox that never ran has no veth pair; one for its address would be another pod's.
        let sandbox = self.find(id).await?.filter(|sandbox| sandbox.state != State::Created);
        self.engine.remove(id).await?;
        match sandbox {
            Some(sandbox) => pod_network::detach(&sandbox).await,
            None => Ok(()),
        }
    }

    /// Removes the cgroup and all files of a pod.
    pub async fn remove_directory(&self, uid: &str) -> Result<(), Error> {
        self.engine.facts().cgroups.remove(uid).await;
        self.volumes.remove_directory(uid).await?;
        failpoint::reached("after-remove-directory");
        Ok(())
    }

    /// Removes the containers and cgroups of all pods, and the sandbox images. Returns a message
    /// for each one that is left.
    pub async fn remove_everything(&self) -> Vec<String> {
        let mut problems = self.engine.remove_all_containers().await;
        cgroup::remove_all().await;
        problems.extend(self.engine.remove_sandbox_images().await);
        problems
    }

    /// Pulls an image, and records it for image garbage collection.
    pub async fn pull(&self, image: &str, logins: &[Login]) -> Result<(), Error> {
        let before = self.engine.image_id(image).await?;
        self.engine.pull(image, logins).await?;
        if let Ok(after) = self.engine.image_id(image).await {
            self.pulled.record_pull(image, before, after);
        }
        Ok(())
    }

    /// Requests a credential of a pod from the servers.
    pub async fn credential(
        &self,
        want: &Assignment,
        need: &CredentialNeed,
    ) -> Result<Credential, Error> {
        match &self.servers {
            Some(servers) => servers.credential(want, need).await,
            None => Err(Error::Refused("no servers are configured on this node".to_owned())),
        }
    }

    /// Connects to a port on the loopback address of a sandbox's network.
    pub async fn connect(&self, sandbox: &str, port: u16) -> Result<Wire, Error> {
        let sandbox = self.engine.inspect(sandbox).await?;
        let replicated =
            self.replication.as_ref().and_then(|all| all.port_of(sandbox.labels.get(labels::UID)?));
        pod_network::dial(&sandbox, if replicated == Some(port) { PROXY_PORT } else { port }).await
    }

    /// Inspects a sandbox or container; `None` when it no longer exists.
    async fn find(&self, id: &str) -> Result<Option<ContainerInfo>, Error> {
        match self.engine.inspect(id).await {
            Ok(container) => Ok(Some(container)),
            Err(Error::NotFound(_)) => Ok(None),
            Err(e) => Err(e),
        }
    }

    /// Creates or updates the cgroup of a pod with pod-level limits, and returns its name.
    async fn pod_cgroup(&self, want: &Assignment) -> Result<Option<String>, Error> {
        let Some(limits) = &want.sandbox.limits else { return Ok(None) };
        let cgroups = self.engine.facts().cgroups;
        cgroups.limit(&want.uid, limits).await.map_err(|e| Error::Refused(chain(&e)))?;
        Ok(Some(cgroups.group(&want.uid)))
    }
}
