//! The files of the status branch.

use std::collections::{BTreeMap, BTreeSet};

use canary::{
    Release,
    history::{self, VersionHistory},
};
use health::{controller, lasting_state, pod::is_ready, ready_endpoints};
use k8s_openapi::{
    api::{
        batch::v1::{CronJob, Job},
        core::v1::{Namespace, Node, Pod, Service},
        discovery::v1::EndpointSlice,
        networking::v1::Ingress,
    },
    apimachinery::pkg::apis::meta::v1::Time,
};
use kinds::{Commit, CommitChanges, CommitState, GitSource, canary::CanaryStatus};
use model::{
    GroupKind, Key, NodeName, Object, Problem, Revision,
    text::{file_name, printable},
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use state::{Change, MAIN_SOURCE, View};

use super::{
    canaries::CANARIES,
    cluster::{ConditionSummary, KindCount, NodeSummary, lasting_node_summary, moment, nodes_of},
    drawing::cluster_svg,
    readme,
    releases::{self, RELEASES},
    runs::{failed_runs, is_of_job, is_quiet, staying_pods_of},
};

/// Files to write to the status branch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StatusFiles {
    /// Whether `files` is the whole tree, so that all other files are deleted. Otherwise `files`
    /// changes the previous tree.
    pub whole: bool,
    /// Content by path; `None` removes a file. The content may equal that of the file on the
    /// branch; when all of it does, there is nothing to commit.
    pub files: BTreeMap<String, Option<Vec<u8>>>,
}

/// `objects/<namespace>/<Kind>-<name>.yaml`: the state of one object.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ObjectFile {
    /// The API version of the object, for example `apps/v1`.
    pub api_version: String,
    /// The kind of the object, for example `Deployment`.
    pub kind: String,
    /// The namespace of the object; absent for cluster-scoped kinds.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub namespace: String,
    /// The name of the object.
    pub name: String,
    /// The full ID of the commit that last changed the object. Absent if the object is not managed
    /// by Git.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commit: Option<String>,
    /// The file and line of the object in that commit (`apps/web.yaml:14`).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
    /// The state of the object, in one word (`Complete`, `Progressing`, `CrashLoopBackOff`).
    pub state: String,
    /// The reason for the state, in one sentence.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// How many replicas of the object are ready, for kinds that have replicas.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replicas: Option<KindCount>,
    /// The conditions of the object. Absent for pods, whose `state` is sufficient.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub conditions: Vec<ConditionSummary>,
    /// The addresses and ports of a Service; absent for other kinds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service: Option<ServiceLine>,
    /// The nodes that the object's pods run on.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub nodes: Vec<String>,
    /// The pods of the object, without terminating pods.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pods: Vec<PodLine>,
}

impl ObjectFile {
    /// Reads a file of the status branch; `None` when the content is no such file, or is of another
    /// version.
    pub fn read(bytes: &[u8]) -> Option<Self> {
        serde_yaml::from_slice(bytes).ok()
    }
}

/// A summary of one pod.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PodLine {
    /// The name of the pod.
    pub name: String,
    /// The node that the pod runs on; absent while the pod waits for a node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// The state of the pod in one word, similar to STATUS of `kubectl get pods`.
    pub state: String,
    /// The reason for the state, in one sentence.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// Whether Services send requests to the pod.
    pub ready: bool,
    /// How often the pod's containers were restarted. On the status branch, a number above five is
    /// rounded down to 5, 10, 20, 50, 100 and so on.
    pub restarts: u64,
}

/// The addresses and ports of a Service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ServiceLine {
    /// The address of the Service inside the cluster (`None` when the Service is headless).
    pub cluster_ip: String,
    /// The ports of the Service: `80/TCP`, with a node port `80:30080/TCP`.
    pub ports: Vec<String>,
    /// The addresses of the Service outside the cluster.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub external_ips: Vec<String>,
    /// The number of ready endpoints of the Service.
    pub ready_endpoints: u64,
}

/// `nodes/<name>.yaml`: the state of one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NodeFile {
    /// The summary of the node, as `mainstay status` prints it.
    #[serde(flatten)]
    pub summary: NodeSummary,
    /// The version of mainstay on the node.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub version: String,
    /// The addresses of the node, by type (`InternalIP`).
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub addresses: BTreeMap<String, String>,
    /// The address range of the node's pods.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub pod_range: String,
    /// The conditions of the node.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub conditions: Vec<ConditionSummary>,
    /// The taints of the node, each as `key=value:effect`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub taints: Vec<String>,
    /// The pods on the node, as `namespace/name`, without terminating pods and pods of Jobs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pod_names: Vec<String>,
}

impl NodeFile {
    /// Reads a file of the status branch; `None` when the content is no such file, or is of another
    /// version.
    pub fn read(bytes: &[u8]) -> Option<Self> {
        serde_yaml::from_slice(bytes).ok()
    }
}

/// `commits/<sha>.yaml`: the state of one commit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CommitFile {
    /// The full id of the commit.
    pub commit: String,
    /// The first line of the commit's message.
    pub subject: String,
    /// The author of the commit (`Ada <ada@example.org>`).
    pub author: String,
    /// The full ids of the commit's parents.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub parents: Vec<String>,
    /// The state of the commit.
    pub state: CommitState,
    /// The reason for the state, in one word.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub reason: String,
    /// The reason for the state, in one sentence.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// When the commit reached each stage.
    pub timings: TimingLines,
    /// The canary or blue-green release that the commit started, with its decisions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub canary: Option<Box<CanaryStatus>>,
    /// How many objects the commit changed relative to the previous commit.
    pub changes: CommitChanges,
    /// The number of objects of each kind in the commit.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub counts: BTreeMap<String, u64>,
    /// The problems for which the commit was rejected.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<Problem>,
    /// Warnings for the commit's author. A commit with warnings is still accepted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<Problem>,
}

impl CommitFile {
    /// When the commit was accepted, if it was.
    pub fn admitted_at(&self) -> Option<model::Timestamp> {
        let at: k8s_openapi::jiff::Timestamp = self.timings.admitted.as_ref()?.parse().ok()?;
        Some(model::Timestamp(at.as_millisecond()))
    }

    /// Parses the file; `None` if it has another form.
    pub fn read(bytes: &[u8]) -> Option<Self> {
        serde_yaml::from_slice(bytes).ok()
    }
}

/// When a commit reached each stage (RFC 3339).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TimingLines {
    /// When the commit was created.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub committed: Option<String>,
    /// When the commit was first seen at the remote.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seen: Option<String>,
    /// When the commit was accepted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub admitted: Option<String>,
    /// When the commit was healthy for the first time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub healthy: Option<String>,
    /// When the commit missed its deadline or was rejected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failed: Option<String>,
}

/// The files of the status branch affected by the changes after `since`. Returns the whole tree if
/// `since` is zero, the history no longer reaches back that far, or the first commit was applied
/// since then. The cost grows with the number of affected files, and includes the front page with
/// its drawing.
///
/// A cluster deletes no files before its first commit: the files of an earlier cluster record which
/// nodes and addresses that commit restores.
pub fn status_branch(view: &View, since: Revision) -> StatusFiles {
    let changes = (since > Revision(0)).then(|| view.changes_since(since)).flatten();
    let changes: Option<Vec<&Change>> = changes.map(Iterator::collect);
    let changes = changes.filter(|changes| !changes.iter().any(|change| begins(change)));
    let (all, subjects) = match changes {
        Some(changes) => (false, changes.into_iter().flat_map(|c| touched(view, c)).collect()),
        None => (true, everything(view)),
    };
    let whole = all && view.head().is_some();
    let mut files: BTreeMap<String, Option<Vec<u8>>> = BTreeMap::new();
    for subject in subjects {
        let content = subject.content(view);
        if let (Some(path), true) = (subject.path(), content.is_some() || !all) {
            files.insert(path, content);
        } else if matches!(subject, Subject::Page) {
            files.entry("README.md".to_owned()).or_insert(None);
        }
    }
    if whole || !files.is_empty() {
        files.insert("README.md".to_owned(), Some(printable(&readme::readme(view)).into_bytes()));
        files.insert(readme::DRAWING.to_owned(), Some(cluster_svg(view).into_bytes()));
    }
    StatusFiles { whole, files }
}

/// Whether this change applies the cluster's first commit.
fn begins(change: &Change) -> bool {
    let admitted = |object: &Option<Object>| {
        let source = object.as_ref().and_then(Object::view::<GitSource>);
        source.is_some_and(|source| source.status.admitted_commit.is_some())
    };
    change.key.is::<GitSource>()
        && change.key.name == MAIN_SOURCE
        && !admitted(&change.old)
        && admitted(&change.new)
}

/// How many changes the status branch does not show yet; a change of an object without a file, such
/// as an Event, does not count. Before the first commit there is no branch.
pub(super) fn unexported(view: &View) -> u64 {
    if view.head().is_none() {
        return 0;
    }
    match view.changes_since(view.exported()) {
        Some(changes) => changes.filter(|c| !touched(view, c).is_empty()).count() as u64,
        None => view.revision().0.saturating_sub(view.exported().0),
    }
}

/// Whether a file on the branch contains data that a rebuilt cluster needs: the file of a node or a
/// Service.
pub fn is_remembered(path: &str) -> bool {
    let mut parts = path.split('/');
    match parts.next() {
        Some("nodes" | "commits") => true,
        Some("objects") => parts.nth(1).is_some_and(|name| name.starts_with("Service-")),
        _ => false,
    }
}

/// The object, node or commit whose file a change touches.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Subject {
    Object(Key),
    Node(NodeName),
    Commit(String),
    /// A Secret in the record of a Helm release.
    Release(Key),
    /// The record of a canary or blue-green release.
    Canary(Key),
    /// The front page alone.
    Page,
}

impl Subject {
    fn path(&self) -> Option<String> {
        match self {
            Self::Object(key) => {
                let folder = if key.namespace.is_empty() { "_cluster" } else { &key.namespace };
                let file = file_name(&format!("{}-{}", key.kind.kind, key.name), ".yaml");
                Some(format!("objects/{folder}/{file}"))
            }
            Self::Node(name) => Some(format!("nodes/{}", file_name(name.as_str(), ".yaml"))),
            Self::Commit(id) => Some(format!("commits/{id}.yaml")),
            Self::Canary(key) => Some(format!("{CANARIES}/{}", file_name(&key.name, ".json"))),
            Self::Release(key) => Some(format!("{RELEASES}/{}", file_name(&key.name, ".json"))),
            Self::Page => None,
        }
    }

    fn content(&self, view: &View) -> Option<Vec<u8>> {
        match self {
            Self::Object(key) => {
                // There may be very many objects, and most of them are not read again soon.
                let object = view.object(key).filter(|o| has_file(view, o))?.apart();
                let mut file = object_file(view, &object);
                file.pods.iter_mut().for_each(|pod| pod.restarts = about(pod.restarts));
                Some(yaml(&file))
            }
            Self::Node(name) => {
                let node = view.get("", name.as_str()).filter(|node| state::has_agent(node))?;
                Some(yaml(&node_file(view, node)))
            }
            Self::Canary(key) if history::is_record(key) => {
                VersionHistory::read(view.object(key)?)?.export()
            }
            Self::Canary(key) => {
                let record = view.object(key)?;
                Release::of(record)
                    .map_or_else(|| canary::unreadable::export(record), Release::export)
            }
            Self::Release(key) => releases::record_file(view.object(key)?),
            Self::Commit(id) => Some(yaml(&commit_file(view.get("", id)?))),
            Self::Page => None,
        }
    }
}

/// The status files hold only text, numbers and lists, so they always serialize.
fn yaml<T: Serialize>(value: &T) -> Vec<u8> {
    serde_yaml::to_string(value)
        .unwrap_or_else(|e| {
            panic!("cannot serialize a status file, which should contain only plain values: {e}")
        })
        .into_bytes()
}

fn everything(view: &View) -> BTreeSet<Subject> {
    let owned = view.origins().map(|(key, _)| Subject::Object(key.clone()));
    let workloads = [&kinds::workloads()[..], &[GroupKind::of::<Service>()]].concat();
    let workloads = workloads.iter().flat_map(|kind| view.of_kind(kind, None));
    let workloads = workloads.map(|o| Subject::Object(o.key().clone()));
    let nodes = view.agent_nodes().map(|(o, _)| Subject::Node(NodeName(o.key().name.clone())));
    let commits = view.list::<Commit>(None).map(|(o, _)| Subject::Commit(o.key().name.to_string()));
    let records = releases::records(view).map(|o| Subject::Release(o.key().clone()));
    let canaries = canary::records(view).map(|(o, _)| o).chain(canary::unreadable::records(view));
    let canaries = canaries.chain(history::records(view)).map(|o| Subject::Canary(o.key().clone()));
    owned.chain(canaries).chain(workloads).chain(nodes).chain(commits).chain(records).collect()
}

/// The subjects whose files a change touches: the object itself, its owner (a pod is listed in the
/// file of its Deployment), and its node.
pub(super) fn touched(view: &View, change: &Change) -> BTreeSet<Subject> {
    let mut subjects = BTreeSet::new();
    let key = &change.key;
    if key.is::<Commit>() {
        // An object that leaves Git and stays loses its file without changing itself.
        let commit = change.new.as_ref().and_then(Object::view::<Commit>);
        let retained =
            commit.iter().flat_map(|c| c.status.retained.iter().chain(&c.status.prune_when_unused));
        let retained = retained.filter_map(|path| Key::parse(path).ok()).map(Subject::Object);
        return retained.chain([Subject::Commit(key.name.to_string())]).collect();
    } else if key.is::<Node>() {
        return [Subject::Node(NodeName(key.name.clone()))].into();
    } else if key.is::<GitSource>() {
        // Its state is on the front page, and in its own file if Git owns it.
        let objects = [&change.old, &change.new].into_iter().flatten();
        let files = objects.filter(|object| has_file(view, object) || had_file(object));
        let own = files.map(|object| Subject::Object(object.key().clone()));
        return [Subject::Page].into_iter().chain(own).collect();
    } else if change.old.iter().chain(&change.new).any(kinds::helm::is_record) {
        return [Subject::Release(key.clone())].into();
    } else if history::is_record(key) {
        return [Subject::Canary(key.clone())].into();
    } else if canary::is_record(key) {
        return touched_by_release(view, change);
    } else if is_run_noted(view, change) {
        return BTreeSet::new();
    }
    for object in [&change.old, &change.new].into_iter().flatten() {
        let service = service_of(object);
        let backend = service.as_ref().or(Some(key).filter(|key| key.is::<Service>()));
        subjects.extend(backend.into_iter().flat_map(|service| ingresses_of(view, service)));
        if let Some(service) = service {
            subjects.insert(Subject::Object(service));
            continue;
        }
        if is_quiet(view, object) {
            continue;
        }
        let lasts = object.view::<Pod>().filter(|_| !is_of_job(object));
        let node = lasts.and_then(|p| p.spec.as_ref()?.node_name.as_deref());
        subjects.extend(node.map(|name| Subject::Node(NodeName::new(name))));
        let root = root(view, object);
        if has_file(view, object) || had_file(object) {
            subjects.insert(Subject::Object(key.clone()));
        }
        if *root != *key {
            subjects.insert(Subject::Object(root.clone()));
        }
    }
    subjects
}

/// The observations of a release change every few seconds, and are in no file.
fn touched_by_release(view: &View, change: &Change) -> BTreeSet<Subject> {
    let [old, new] = [&change.old, &change.new].map(|record| Release::of(record.as_ref()?));
    if new.is_some()
        && old.map(|one| (&one.status, one.export())) == new.map(|one| (&one.status, one.export()))
    {
        return BTreeSet::new();
    }
    let objects = canary::changed(change, view)
        .into_iter()
        .chain(new.into_iter().flat_map(|one| one.deferred.clone()));
    objects.map(Subject::Object).chain([Subject::Canary(change.key.clone())]).collect()
}

/// The Ingresses with a file that send requests to a Service: their health depends on it.
fn ingresses_of<'a>(view: &'a View, service: &'a Key) -> impl Iterator<Item = Subject> + 'a {
    let all = view.list::<Ingress>(Some(&service.namespace));
    let users = all.filter(move |(object, ingress)| {
        has_file(view, object) && health::backends(ingress).any(|b| *b.name == *service.name)
    });
    users.map(|(object, _)| Subject::Object(object.key().clone()))
}

/// Whether a change of a CronJob only records that a run began or ended, which the CronJob's file
/// does not show. After a failed run, the time of the last success decides its health.
fn is_run_noted(view: &View, change: &Change) -> bool {
    let shown = |object: &Object| {
        let meta = object.meta();
        (meta.generation, meta.annotations.clone(), object.is_terminating())
    };
    let versions = change.old.as_ref().zip(change.new.as_ref());
    change.key.is::<CronJob>()
        && versions.is_some_and(|(old, new)| {
            shown(old) == shown(new) && health::failed_runs(view, new).next().is_none()
        })
}

/// The object at the top of the chain of owners; the object itself when no object of the view
/// controls it.
pub(super) fn root<'a>(view: &'a View, object: &'a Object) -> &'a Key {
    /// Deployment, ReplicaSet and Pod make three levels; a chain longer than this limit is a cycle.
    const OWNERS_MAX: usize = 8;
    let chain = std::iter::successors(Some(object), |o| controller(view, o)).take(OWNERS_MAX);
    chain.last().map_or(object.key(), Object::key)
}

/// The Service that an EndpointSlice belongs to.
pub(super) fn service_of(object: &Object) -> Option<Key> {
    object.view::<EndpointSlice>()?;
    let name = object.meta().labels.as_ref()?.get("kubernetes.io/service-name")?;
    Some(Key::of::<Service>(&object.key().namespace, name))
}

/// Whether an object has a file: all objects that Git owns have one, and the workloads and Services
/// that no other object controls.
pub(super) fn has_file(view: &View, object: &Object) -> bool {
    let runs = kinds::is_workload(object.key()) || object.key().is::<Service>();
    let alone = runs && controller(view, object).is_none() && !is_quiet(view, object);
    view.origin(object.key()).is_some() || alone
}

/// Whether an object had a file: an object that Git owned keeps the commit's annotation when Git no
/// longer owns it.
fn had_file(object: &Object) -> bool {
    // A StatefulSet may control a PVC from Git.
    let is_claim = object.key().kind.kind == "PersistentVolumeClaim";
    object.annotation("mainstay.io/commit").is_some()
        && (is_claim || object.controller_uid().is_none())
}

/// The state of one object, as its file shows it. Contains none of the object's data, and therefore
/// no Secret values.
pub fn object_file(view: &View, object: &Object) -> ObjectFile {
    let (key, health) = (object.key(), health::of(view, object));
    let origin = view.origin(key);
    let is_pod = key.is::<Pod>();
    let replicas = kinds::is_workload(key) && !is_pod && !key.is::<Job>();
    let pods = match key.is::<CronJob>() {
        true => failed_runs(view, object),
        false => staying_pods_of(view, object),
    };
    let state = if object.is_terminating() { "Terminating".to_owned() } else { health.reason };
    ObjectFile {
        api_version: object.api_version().to_owned(),
        kind: key.kind.kind.to_string(),
        namespace: key.namespace.to_string(),
        name: key.name.to_string(),
        commit: origin.map(|o| o.commit.to_string()),
        source: origin.map(|o| format!("{}:{}", o.file, o.line)),
        state,
        message: health.message,
        replicas: replicas.then_some(KindCount { desired: health.desired, ready: health.ready }),
        conditions: if is_pod { Vec::new() } else { conditions(object) },
        service: object.view::<Service>().map(|s| service_line(view, object, s)),
        nodes: if key.is::<Namespace>() { Vec::new() } else { nodes_of(view, object) },
        pods: pods.iter().filter_map(|o| o.view::<Pod>()).map(pod_line).collect(),
    }
}

/// The conditions of an object of any kind, without the times of the last probe.
fn conditions(object: &Object) -> Vec<ConditionSummary> {
    #[derive(Deserialize, Default)]
    struct Shape {
        #[serde(default)]
        status: Status,
    }
    #[derive(Deserialize, Default)]
    struct Status {
        #[serde(default)]
        conditions: Vec<Condition>,
    }
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Condition {
        #[serde(rename = "type")]
        type_: String,
        status: String,
        reason: Option<String>,
        message: Option<String>,
        last_transition_time: Option<Time>,
    }
    let shape: Shape = serde_json::from_slice(object.bytes()).unwrap_or_default();
    let lines = shape.status.conditions.into_iter().map(|c| ConditionSummary {
        type_: c.type_,
        status: c.status,
        reason: c.reason.unwrap_or_default(),
        message: c.message.unwrap_or_default(),
        since: c.last_transition_time.map(|t| t.0.to_string()),
    });
    lines.collect()
}

pub(super) fn pod_line(pod: &Pod) -> PodLine {
    let (state, message) = lasting_state(pod);
    let statuses = pod.status.iter().flat_map(|s| s.container_statuses.iter().flatten());
    let restarts = statuses.map(|c| u64::try_from(c.restart_count).unwrap_or(0)).sum();
    PodLine {
        name: pod.metadata.name.clone().unwrap_or_default(),
        node: pod.spec.as_ref().and_then(|s| s.node_name.clone()),
        state,
        message,
        ready: is_ready(pod),
        restarts,
    }
}

/// A count of restarts; above five it is rounded down to 5, 10, 20, 50, 100 and so on: a container
/// that crashes every five minutes should not fill the branch.
pub(super) fn about(restarts: u64) -> u64 {
    if restarts <= 5 {
        return restarts;
    }
    let tens = std::iter::successors(Some(10_u64), |ten| ten.checked_mul(10));
    let steps = tens.flat_map(|ten| [Some(ten), ten.checked_mul(2), ten.checked_mul(5)]).flatten();
    steps.take_while(|step| *step <= restarts).last().unwrap_or(5)
}

pub(super) fn service_line(view: &View, object: &Object, service: &Service) -> ServiceLine {
    let spec = service.spec.clone().unwrap_or_default();
    let ports = spec.ports.iter().flatten().map(|port| {
        let node_port = port.node_port.map(|n| format!(":{n}")).unwrap_or_default();
        let protocol = port.protocol.as_deref().unwrap_or("TCP");
        format!("{}{node_port}/{protocol}", port.port)
    });
    let balancer = service.status.as_ref().and_then(|status| status.load_balancer.as_ref());
    let assigned = balancer.iter().flat_map(|balancer| balancer.ingress.iter().flatten());
    let assigned =
        assigned.filter_map(|ingress| ingress.ip.clone().or_else(|| ingress.hostname.clone()));
    ServiceLine {
        external_ips: spec.external_ips.unwrap_or_default().into_iter().chain(assigned).collect(),
        cluster_ip: spec.cluster_ip.unwrap_or_default(),
        ports: ports.collect(),
        ready_endpoints: ready_endpoints(view, object),
    }
}

/// The types of addresses that a node's file shows: Kubernetes' own. The keys for encryption are
/// among the addresses too, and change each day.
const ADDRESSES: [&str; 5] = ["Hostname", "InternalIP", "ExternalIP", "InternalDNS", "ExternalDNS"];

pub(super) fn node_file(view: &View, node: &Node) -> NodeFile {
    let status = node.status.clone().unwrap_or_default();
    let spec = node.spec.clone().unwrap_or_default();
    let conditions = status.conditions.iter().flatten().map(|c| ConditionSummary {
        type_: c.type_.clone(),
        status: c.status.clone(),
        reason: c.reason.clone().unwrap_or_default(),
        message: c.message.clone().unwrap_or_default(),
        since: c.last_transition_time.as_ref().map(|t| t.0.to_string()),
    });
    let taints = spec.taints.iter().flatten().map(|t| match &t.value {
        Some(value) => format!("{}={value}:{}", t.key, t.effect),
        None => format!("{}:{}", t.key, t.effect),
    });
    let summary = lasting_node_summary(view, node);
    let name = NodeName::new(&summary.name);
    let lasts =
        |pod: &&Object| !pod.is_terminating() && !is_of_job(pod) && !kinds::is_part_pod(pod);
    let pods = view.pods_on(&name).filter(lasts).map(Object::key);
    let addresses = status.addresses.iter().flatten();
    let addresses = addresses.filter(|a| ADDRESSES.contains(&a.type_.as_str()));
    NodeFile {
        version: status.node_info.map(|i| i.kubelet_version).unwrap_or_default(),
        addresses: addresses.map(|a| (a.type_.clone(), a.address.clone())).collect(),
        pod_range: spec.pod_cidr.unwrap_or_default(),
        conditions: conditions.collect(),
        taints: taints.collect(),
        pod_names: pods.map(|key| format!("{}/{}", key.namespace, key.name)).collect(),
        summary,
    }
}

fn commit_file(commit: &Commit) -> CommitFile {
    let (spec, status) = (&commit.spec, &commit.status);
    let timings = &status.timings;
    CommitFile {
        commit: commit.metadata.name.clone().unwrap_or_default(),
        subject: spec.subject.clone(),
        author: format!("{} <{}>", spec.author, spec.email),
        parents: spec.parents.clone(),
        state: status.state,
        reason: status.reason.clone(),
        message: status.message.clone(),
        timings: TimingLines {
            committed: (spec.committed_at > 0).then(|| moment(spec.committed_at)),
            seen: timings.seen_at.map(moment),
            admitted: timings.admitted_at.map(moment),
            healthy: timings.healthy_at.map(moment),
            failed: timings.failed_at.map(moment),
        },
        canary: status.canary.clone(),
        changes: status.changes.clone(),
        counts: status.counts.clone(),
        problems: status.problems.clone(),
        warnings: status.warnings.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_file_paths_of_the_longest_names_are_valid_and_recognized() {
        let name = "a".repeat(253);
        let service = Subject::Object(Key::of::<Service>("lab", &name));
        for subject in [service, Subject::Node(NodeName::new(name.as_str()))] {
            let path = subject.path().unwrap();
            assert!(
                path.split('/').all(|part| part.len() <= 255) && is_remembered(&path),
                "{path}"
            );
        }
    }
}
