//! Starts and stops the groups and replicas of a node, as its objects change.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::PathBuf,
    sync::{Arc, Mutex},
};

use k8s_openapi::api::core::v1::{Pod, Service};
use kinds::replication::{REPLICATED, Replication, selects, target_port};
use model::{Key, Object, Objects};
use raft::ByteStream;
use replication_core::topology::{self, GroupId, Topology};
use tokio_util::task::AbortOnDropHandle;

use crate::{
    Group, GroupStatus, Host, Phase, ReplicaStatus,
    group::{
        Desired, Node,
        peers::{self, Hello},
        storage::{self, Storage},
    },
    lock,
    replica::{
        Replica,
        state::{History, HistoryFile, ReplicaState},
    },
};

/// The directory with the history of each pod.
const PODS: &str = "pods";

/// What the servers must know.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// The message of the Node's condition; empty without a log.
    pub logs: String,
    /// The replicas by the UIDs of their pods, without the numbers that change with each request.
    pub pods: BTreeMap<String, ReplicaStatus>,
}

/// A value with the task that keeps it.
type Running<T> = (Arc<T>, AbortOnDropHandle<()>);

/// The replicated Services of a node.
pub struct Manager {
    node: Arc<Node>,
    groups: Mutex<BTreeMap<Key, Running<Group>>>,
    replicas: Mutex<BTreeMap<String, Running<Replica>>>,
    known: tokio::sync::Mutex<Known>,
}

impl std::fmt::Debug for Manager {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Manager").finish_non_exhaustive()
    }
}

#[derive(Default)]
struct Known {
    objects: Objects,
    /// The replicated Services of the cluster.
    services: BTreeSet<Key>,
    /// The pods that have a history.
    pods: BTreeSet<String>,
}

impl Manager {
    /// Finds the logs in a directory. They run once their Services are [known](Self::sync).
    pub fn open(name: &str, directory: PathBuf, host: Arc<dyn Host>) -> io::Result<Self> {
        let (logs, pods) = (Storage::list(&directory)?, storage::names(&directory.join(PODS))?);
        let node =
            Arc::new(Node { name: name.to_owned(), directory, host, changed: Arc::default() });
        let groups =
            logs.into_iter().map(|(key, log)| (key.clone(), start_group(&node, key, Some(log))));
        let known = Known { pods: pods.into_iter().collect(), ..Known::default() }.into();
        Ok(Self { groups: Mutex::new(groups.collect()), replicas: Mutex::default(), known, node })
    }

    /// Whether a directory may contain a log.
    pub fn has_logs(directory: &std::path::Path) -> bool {
        !Storage::list(directory).is_ok_and(|logs| logs.is_empty())
    }

    /// Follows the node's objects. Pods must not start before this has returned.
    pub async fn sync(&self, objects: &Objects) {
        let known = &mut *self.known.lock().await;
        for key in objects.changes_since(&known.objects).filter(|key| key.is::<Service>()) {
            match objects.get(key).and_then(|service| service.annotation(REPLICATED)) {
                Some("true") => known.services.insert(key.clone()),
                _ => known.services.remove(key),
            };
        }
        known.objects = objects.clone();
        let services = Vec::from_iter(known.services.iter().filter_map(|key| objects.get(key)));
        let wanted = BTreeMap::from_iter(
            objects
                .of_kind::<Pod>(None)
                .filter_map(|pod| Some((pod.uid(), Wanted::of(pod, &services)?))),
        );
        let is_outdated = |uid: &String, (replica, _): &mut Running<Replica>| {
            wanted
                .get(uid.as_str())
                .is_none_or(|new| (new.service, new.port) != (&replica.group.service, replica.port))
        };
        let outdated = Vec::from_iter(lock(&self.replicas).extract_if(.., is_outdated));
        for (_, (replica, task)) in outdated {
            drop(task);
            lock(&replica.group.replicas).retain(|other| !Arc::ptr_eq(other, &replica.state));
            replica.detach().await;
        }
        wanted.values().for_each(|one| self.keep_replica(one));
        self.update_groups(objects);
        known.pods.extend(wanted.keys().map(|uid| (*uid).to_owned()));
        for uid in known.pods.clone() {
            if !wanted.contains_key(uid.as_str()) && self.release(&uid, objects).await {
                known.pods.remove(&uid);
            }
        }
    }

    fn history_file(&self, uid: &str) -> HistoryFile {
        HistoryFile(self.node.directory.join(PODS).join(uid))
    }

    fn keep_replica(&self, wanted: &Wanted<'_>) {
        let Wanted { pod, service, port, unfit } = wanted;
        let start = || start_group(&self.node, (*service).clone(), None);
        let group = lock(&self.groups).entry((*service).clone()).or_insert_with(start).0.clone();
        let mut replicas = lock(&self.replicas);
        let (replica, _) = replicas.entry(pod.uid().to_owned()).or_insert_with(|| {
            let state = Arc::new(ReplicaState::new(
                (*pod).clone(),
                self.history_file(pod.uid()),
                self.node.changed.clone(),
            ));
            lock(&group.replicas).push(state.clone());
            let replica = Arc::new(Replica::new(group, state, *port));
            (
                replica.clone(),
                AbortOnDropHandle::new(supervisor::spawn(async move { replica.keep().await })),
            )
        });
        *lock(&replica.state.pod) = (*pod).clone();
        replica.unfit.send_if_modified(|known| std::mem::replace(known, unfit.clone()) != *unfit);
    }

    fn update_groups(&self, objects: &Objects) {
        let mut groups = lock(&self.groups);
        groups.retain(|_, (group, _)| !group.is_unused());
        for (key, (group, _)) in &*groups {
            let settings = objects.get(key).and_then(|service| Replication::of(service.view()?));
            let desired = Desired {
                is_active: settings.is_some(),
                settings: settings.unwrap_or_default(),
                topology: Topology::of(objects, key),
            };
            if *group.desired() != desired {
                group.desired.send_replace(Arc::new(desired));
            }
        }
    }

    /// Gives a pod that is no longer a replica its port back. Returns whether the pod is gone.
    async fn release(&self, uid: &str, objects: &Objects) -> bool {
        let file = self.history_file(uid);
        let Some(pod) = objects.of_kind::<Pod>(None).find(|pod| pod.uid() == uid) else {
            return std::fs::remove_file(&file.0).is_ok() || !file.0.exists();
        };
        let releasing = async {
            file.write(History::Modified)?;
            if let Some(network) = self.node.host.network(uid).await? {
                network.release().await?;
            }
            file.write(History::Released)
        };
        if file.read() != Some(History::Released)
            && !pod.is_terminating()
            && let Err(error) = releasing.await
        {
            tracing::warn!(
                event = "replica not released", pod = %pod.key(), %error,
                "cannot stop intercepting traffic to a former replica; it may be unreachable"
            );
        }
        false
    }

    fn replica(&self, uid: &str) -> Option<Arc<Replica>> {
        lock(&self.replicas).get(uid).map(|(replica, _)| replica.clone())
    }

    /// The replicated port of a pod.
    pub fn port_of(&self, uid: &str) -> Option<u16> {
        self.replica(uid)?.port
    }

    /// Must be called before a container is created in a pod in which none runs. Returns whether
    /// the pod's emptyDir volumes must be emptied first.
    pub fn before_run(&self, uid: &str, is_first: bool) -> io::Result<bool> {
        self.replica(uid).map_or(Ok(false), |replica| replica.begin_run(is_first))
    }

    /// Must succeed before a container of a pod is started.
    pub async fn before_start(&self, uid: &str) -> io::Result<()> {
        let Some(replica) = self.replica(uid).filter(|replica| replica.port.is_some()) else {
            return Ok(());
        };
        replica
            .attach()
            .await?
            .map(drop)
            .ok_or_else(|| io::Error::other("the sandbox is not running"))
    }

    /// Notes whether the containers of a pod are ready.
    pub fn observe(&self, uid: &str, are_ready: bool) {
        self.replica(uid).inspect(|replica| replica.set_ready(are_ready));
    }

    /// Waits until the [`Report`] may have changed. Cancel-safe.
    pub async fn changed(&self) {
        self.node.changed.notified().await;
    }

    /// The present report.
    pub fn report(&self) -> Report {
        let logs = topology::message(
            lock(&self.groups)
                .iter()
                .filter_map(|(key, (group, _))| Some((key, (*lock(&group.holding))?))),
        );
        Report {
            logs,
            pods: lock(&self.replicas)
                .iter()
                .map(|(uid, (replica, _))| (uid.clone(), condition(replica)))
                .collect(),
        }
    }

    /// The group of a Service, if the node has a pod or a log of it.
    pub fn group(&self, namespace: &str, name: &str) -> Option<Arc<Group>> {
        lock(&self.groups).get(&Key::of::<Service>(namespace, name)).map(|(group, _)| group.clone())
    }

    /// The state of all groups.
    pub fn statuses(&self) -> Vec<GroupStatus> {
        lock(&self.groups)
            .values()
            .filter(|(group, _)| !group.is_unused())
            .map(|(group, _)| group.status())
            .collect()
    }

    /// Serves a stream that another node has opened. The caller has authenticated that node.
    pub async fn serve(&self, node: &str, mut stream: Box<dyn ByteStream>) -> io::Result<()> {
        let hello: Hello = peers::receive(&mut stream).await?;
        let group = self.group(&hello.namespace, &hello.service).ok_or(io::ErrorKind::NotFound)?;
        group.serve(node, &hello, stream).await
    }

    /// Hands over leadership, and closes the logs. The ports stay intercepted.
    pub async fn stop(&self) {
        lock(&self.replicas).clear();
        let groups = std::mem::take(&mut *lock(&self.groups));
        for (group, task) in groups.into_values() {
            drop(task);
            group.stop_member().await;
        }
    }
}

fn start_group(node: &Arc<Node>, service: Key, log: Option<GroupId>) -> Running<Group> {
    let group = Arc::new(Group::new(node.clone(), service, log));
    (group.clone(), AbortOnDropHandle::new(supervisor::spawn(async move { group.keep().await })))
}

/// The status of a replica with the problems of its group. Without a quorum it stays ready, so that
/// clients get 503 and local reads continue.
fn condition(replica: &Replica) -> ReplicaStatus {
    let (own, group) = (ReplicaStatus { applied: 0, ..replica.state.status() }, &replica.group);
    let stuck = group.member().and_then(|member| member.journal.borrow().stuck().cloned());
    match (stuck, group.problem.borrow().clone()) {
        (Some(entry), _) => {
            let (number, path) =
                (entry.sequence, entry.request.target.split('?').next().unwrap_or_default());
            let message = format!(
                "request {number} ({:.20} {path:.100}) crashes every replica: fix the application, or run `mainstay replication skip {} {number}`",
                entry.request.method,
                group.arguments()
            );
            ReplicaStatus { ready: false, phase: Phase::RequestStuck, message, ..own }
        }
        (None, Some(message)) if own.ready => {
            ReplicaStatus { phase: Phase::NoQuorum, message, ..own }
        }
        _ => own,
    }
}

/// A pod that a replicated Service selects.
struct Wanted<'a> {
    pod: &'a Object,
    service: &'a Key,
    port: Option<u16>,
    unfit: Option<String>,
}

impl<'a> Wanted<'a> {
    fn of(pod: &'a Object, services: &[&'a Object]) -> Option<Self> {
        let mut own = services.iter().filter(|service| {
            service.key().namespace == pod.key().namespace
                && service.view().is_some_and(|s| selects(s, pod.meta().labels.as_ref()))
        });
        let (object, typed) = (own.next()?, pod.view::<Pod>()?);
        let (service, spec) = (object.view()?, typed.spec.as_ref()?);
        let phase = typed.status.as_ref().and_then(|status| status.phase.as_deref());
        (!matches!(phase, Some("Succeeded" | "Failed"))).then_some(())?;
        let is_own_claim = |claim: &str| claim.ends_with(&format!("-{}", pod.key().name));
        let twice = own.next().map(|other| {
            format!("{} replicates this pod too: keep the annotation on one Service", other.key())
        });
        let unfit =
            twice.or(Replication::of(service)?.check_pod(service, spec, is_own_claim).err());
        let port = target_port(service, spec).filter(|_| spec.host_network != Some(true));
        Some(Self { pod, service: object.key(), port, unfit })
    }
}
