//! State for its readers: an immutable view that is cheap to keep.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    ops::Bound,
    sync::Arc,
};

use imbl::{OrdMap, OrdSet, Vector};
use k8s_openapi::{
    Metadata,
    api::{
        apps::v1::{ControllerRevision, ReplicaSet},
        batch::v1::Job,
        core::v1::{Event, Pod},
    },
    apimachinery::pkg::apis::meta::v1::ObjectMeta,
};
use kinds::{Commit, GitSource, Kinds, order};
use model::{
    Cidr, CommitId, CommitName, GroupKind, Key, MAIN_SOURCE, NodeName, Object, Problem, Revision,
    Timestamp,
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use smol_str::SmolStr;

use super::{
    command::{DesiredObject, NewEvent, Notice, OutboxItem},
    event,
};

/// The number of changes that the history keeps for watches. A watch that asks for an older
/// revision gets the status 410, and lists the objects again. The history shares old and new
/// versions with State, so that a change costs only the memory of the replaced version.
pub const HISTORY_MAX: usize = 8192;

/// The approximate size of an object's origin in a snapshot.
pub(super) const ORIGIN_BYTES: usize = 320;

/// The ranges of a cluster; set once, at its start. Only the ranges of IPv6 can be added later.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ClusterConfig {
    /// The id of the cluster; generated randomly when it is created.
    pub cluster_id: String,
    /// First address of the range of ClusterIPs.
    pub service_base: Ipv4Addr,
    /// Prefix length of the range of ClusterIPs.
    pub service_prefix: u8,
    /// First address of the range of pods.
    pub pod_base: Ipv4Addr,
    /// Prefix length of the range of pods.
    pub pod_prefix: u8,
    /// Prefix length of the part that each node gets.
    pub node_prefix: u8,
    /// First node port.
    pub node_port_min: u16,
    /// Last node port.
    pub node_port_max: u16,
    /// The ranges of IPv6 addresses; `None` in a cluster with IPv4 alone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ipv6: Option<Ipv6Ranges>,
}

/// The ranges of IPv6 addresses of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Ipv6Ranges {
    /// The range of ClusterIPs.
    pub services: Cidr<Ipv6Addr>,
    /// The range of pods. Each pod's address ends in its IPv4 address ([`Cidr::embed`]).
    pub pods: Cidr<Ipv6Addr>,
}

impl ClusterConfig {
    /// The ranges of ClusterIPs, that of IPv4 first.
    pub fn service_ranges(&self) -> impl Iterator<Item = Cidr<IpAddr>> {
        let four = Cidr::around(self.service_base, self.service_prefix);
        [four.into()].into_iter().chain(self.ipv6.map(|ipv6| ipv6.services.into()))
    }

    /// Whether a port is in the range of node ports.
    pub fn is_node_port(&self, port: u16) -> bool {
        (self.node_port_min..=self.node_port_max).contains(&port)
    }

    /// kubeadm's usual ranges: Services 10.96.0.0/12, pods 10.244.0.0/16 with a /24 per node, ports
    /// 30000-32767.
    pub fn with_id(cluster_id: &str) -> Self {
        Self {
            cluster_id: cluster_id.to_owned(),
            service_base: Ipv4Addr::new(10, 96, 0, 0),
            service_prefix: 12,
            pod_base: Ipv4Addr::new(10, 244, 0, 0),
            pod_prefix: 16,
            node_prefix: 24,
            node_port_min: 30000,
            node_port_max: 32767,
            ipv6: None,
        }
    }
}

pub(super) fn main_source() -> SmolStr {
    SmolStr::new_static(MAIN_SOURCE)
}

fn is_main_source(source: &SmolStr) -> bool {
    source == MAIN_SOURCE
}

/// The origin of a desired object in Git.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Origin {
    /// The source whose commits have the object: only this source may change or delete the object.
    #[serde(default = "main_source", skip_serializing_if = "is_main_source")]
    pub source: SmolStr,
    /// The commit that last changed the object.
    pub commit: CommitId,
    /// The file of the object.
    pub file: String,
    /// The line of the object in the file, from 1.
    pub line: u32,
    /// The kustomization that built the object from the file; absent for an object that is
    /// unchanged from the file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub made_by: Option<String>,
    /// A hash of the rendered object with its defaults, in hexadecimal.
    pub digest: String,
    /// A hash of the manifest without defaults (`render::RenderedObject::manifest_hash`). Empty in
    /// State from before this field.
    #[serde(default, skip_serializing_if = "SmolStr::is_empty")]
    pub manifest_hash: SmolStr,
    /// Whether the number of replicas is set while the object runs (by an autoscaler or a person),
    /// not by Git.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub open: bool,
    /// The ending of an object that is gone because it has finished its work, and so is not
    /// restored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended: Option<Ending>,
    /// For a workload, ConfigMap or Secret: the commits that changed its pod template or its data
    /// since it was last rolled out successfully, oldest first.
    #[serde(default, skip_serializing_if = "<[CommitId]>::is_empty")]
    pub rollouts: Box<[CommitId]>,
}

/// The ending of an object that runs to completion.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Ending {
    /// The Job succeeded.
    Succeeded,
    /// The Job failed.
    Failed,
}

impl Ending {
    /// The ending of a Job, or of a Pod that is a hook; `None` before the end, and for all other
    /// objects.
    pub fn of(object: &Object) -> Option<Self> {
        if let Some(pod) = object.view::<Pod>() {
            return match pod.status.as_ref()?.phase.as_deref()? {
                "Succeeded" if is_hook(object) => Some(Self::Succeeded),
                "Failed" if is_hook(object) => Some(Self::Failed),
                _ => None,
            };
        }
        let status = object.view::<Job>()?.status.as_ref()?;
        let mut conditions = status.conditions.iter().flatten().filter(|c| c.status == "True");
        conditions.find_map(|c| match c.type_.as_str() {
            "Complete" => Some(Self::Succeeded),
            "Failed" => Some(Self::Failed),
            _ => None,
        })
    }
}

/// Whether controllers adopt the objects of a kind by their labels.
pub(super) fn is_adoptable(kind: &GroupKind) -> bool {
    kind.is::<Pod>() || kind.is::<ReplicaSet>() || kind.is::<ControllerRevision>()
}

/// Whether an object is a hook, which runs once with each commit.
pub(super) fn is_hook(object: &Object) -> bool {
    let may_be = object.key().is::<Job>() || object.key().is::<Pod>();
    may_be && order(object).hook.is_some()
}

impl Origin {
    /// The location of the object: `apps/web.yaml:12`, or `team-a:web.yaml:12` for a source other
    /// than the main one.
    pub fn location(&self) -> String {
        match is_main_source(&self.source) {
            true => format!("{}:{}", self.file, self.line),
            false => format!("{}:{}:{}", self.source, self.file, self.line),
        }
    }

    /// Whether both come from the same manifest, so that no write is needed. Different defaults in
    /// another release are not a change: they would roll out every workload and rerun Jobs.
    pub fn has_same_manifest(&self, other: &Self) -> bool {
        let is_known = !self.manifest_hash.is_empty();
        self.digest == other.digest || is_known && self.manifest_hash == other.manifest_hash
    }

    /// Gives a problem of the object its file and line.
    pub(super) fn locate(&self, problem: Problem) -> Problem {
        let message = self.explain(&problem.message);
        Problem { file: self.file.clone(), line: self.line, message, ..problem }
    }

    /// Appends the kustomization that rendered the object to a message about it.
    pub fn explain(&self, message: &str) -> String {
        match &self.made_by {
            Some(by) => format!("{message} (as rendered by {by})"),
            None => message.to_owned(),
        }
    }
}

/// The applied commit of a source.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Head {
    /// The commit.
    pub commit: CommitId,
    /// The time at which the commit was applied.
    pub at: Timestamp,
    /// The revision at which the commit became visible.
    pub revision: Revision,
}

/// One change of one object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// The revision of the change.
    pub revision: Revision,
    /// The object.
    pub key: Key,
    /// The old version; `None` when the object was created.
    pub old: Option<Object>,
    /// The new version; `None` when the object was removed.
    pub new: Option<Object>,
}

/// An immutable view of State. A clone is cheap and shares all data.
#[derive(Clone, Debug, Default)]
pub struct View {
    pub(super) config: Option<Arc<ClusterConfig>>,
    pub(super) revision: Revision,
    pub(super) applied_at: Timestamp,
    pub(super) objects: OrdMap<Key, Object>,
    /// Shared: a node of the map contains many origins, and is copied when one of them changes.
    pub(super) origins: OrdMap<Key, Arc<Origin>>,
    pub(super) drifted: OrdSet<Key>,
    pub(super) ordered: OrdSet<Key>,
    pub(super) hooks: OrdSet<Key>,
    pub(super) heads: OrdMap<SmolStr, Head>,
    pub(super) outbox: OrdMap<u64, OutboxItem>,
    pub(super) exported: Revision,
    pub(super) history: Vector<Change>,
    pub(super) owned: OrdMap<SmolStr, OrdSet<Key>>,
    pub(super) on_node: OrdMap<NodeName, OrdSet<Key>>,
    pub(super) addresses: OrdMap<IpAddr, Key>,
    pub(super) node_ports: OrdMap<u16, Key>,
    pub(super) health_ports: OrdMap<Key, u16>,
    pub(super) digest: u64,
    /// The bytes of all objects.
    pub(super) bytes: u64,
    pub(super) kinds: Kinds,
}

impl ClusterConfig {
    /// The address of the Service with which pods reach the API: the first address of the range, as
    /// in Kubernetes.
    pub fn api_addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.service_ranges().map(Cidr::gateway)
    }
}

impl View {
    /// The address and port ranges of the cluster; `None` before
    /// [`Command::Configure`](super::Command::Configure).
    pub fn config(&self) -> Option<&ClusterConfig> {
        self.config.as_deref()
    }

    /// The revision of the last change.
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// The time of the last entry, by its proposer's clock.
    pub fn applied_at(&self) -> Timestamp {
        self.applied_at
    }

    /// All kinds that the cluster serves: the built-in ones, and those of
    /// CustomResourceDefinitions.
    pub fn kinds(&self) -> &Kinds {
        &self.kinds
    }

    /// A hash of all stored objects; equal on replicas that applied the same entries.
    pub fn digest(&self) -> u64 {
        self.digest
    }

    /// The size of all stored objects in bytes, which is nearly that of a snapshot.
    pub fn bytes(&self) -> u64 {
        self.bytes + (self.origins.len() * ORIGIN_BYTES) as u64
    }

    /// The applied commit of the main source.
    pub fn head(&self) -> Option<&Head> {
        self.head_of(MAIN_SOURCE)
    }

    /// The applied commit of a source.
    pub fn head_of(&self, source: &str) -> Option<&Head> {
        self.heads.get(source)
    }

    /// The head of each source, with the source's name.
    pub fn heads(&self) -> impl Iterator<Item = (&str, &Head)> {
        self.heads.iter().map(|(source, head)| (source.as_str(), head))
    }

    /// The `Commit` object of a commit.
    pub fn commit(&self, name: &CommitName) -> Option<&Commit> {
        self.get::<Commit>("", &name.to_string())
    }

    /// The `Commit` object of a commit of a source.
    pub fn commit_of(&self, source: &str, id: &CommitId) -> Option<&Commit> {
        self.commit(&CommitName::new(source, id))
    }

    /// The `Commit` objects of a source.
    pub fn commits_of<'a>(
        &'a self,
        source: &'a str,
    ) -> impl Iterator<Item = (CommitName, &'a Object, &'a Commit)> {
        let prefix = match source {
            MAIN_SOURCE => String::new(),
            other => format!("{other}."),
        };
        let start = Key::of::<Commit>("", &prefix);
        let all = self.objects.range(start..).map(|(_, object)| object);
        let all =
            all.take_while(move |o| o.key().is::<Commit>() && o.key().name.starts_with(&prefix));
        all.filter_map(move |object| {
            let name = CommitName::parse(&object.key().name).filter(|n| n.source == source)?;
            Some((name, object, object.view()?))
        })
    }

    /// The origin of a desired object in Git; `None` for objects that Git does not own.
    pub fn origin(&self, key: &Key) -> Option<&Origin> {
        self.origins.get(key).map(|origin| &**origin)
    }

    /// Whether an object is a controller's, and not Git's.
    pub fn is_generated(&self, key: &Key) -> bool {
        self.origin(key).is_none() && self.object(key).is_some_and(kinds::ownership::is_generated)
    }

    /// Every object that Git owns, with its origin.
    pub fn origins(&self) -> impl Iterator<Item = (&Key, &Origin)> {
        self.origins.iter().map(|(key, origin)| (key, &**origin))
    }

    /// The keys of objects that Git owns but that were deleted or are being deleted: the cluster
    /// restores these objects.
    pub fn drifted(&self) -> impl Iterator<Item = &Key> {
        self.drifted.iter()
    }

    /// Whether Git owns the key, and its object is gone or being deleted without having finished
    /// its work.
    pub(super) fn is_missed(&self, key: &Key) -> bool {
        let live = self.objects.get(key);
        let away = live.is_none_or(Object::is_terminating) && live.and_then(Ending::of).is_none();
        away && self.origins.get(key).is_some_and(|origin| origin.ended.is_none())
    }

    /// The objects with a setting for their start order ([`kinds::Order`]).
    pub fn ordered(&self) -> impl Iterator<Item = &Key> {
        self.ordered.iter()
    }

    /// The hooks that Git owns, including those that have run and are gone, and other Jobs that
    /// have ended and are gone.
    pub fn hooks(&self) -> impl Iterator<Item = &Key> {
        self.hooks.iter()
    }

    /// Whether [`hooks`](Self::hooks) contains a key.
    pub fn is_hook(&self, key: &Key) -> bool {
        self.hooks.contains(key)
    }

    /// Whether a key must be in [`hooks`](Self::hooks).
    pub(super) fn runs_once(&self, key: &Key) -> bool {
        let gone = |origin: &Origin| origin.ended.is_some();
        let hook = || self.objects.get(key).is_some_and(is_hook);
        self.origin(key).is_some_and(|origin| gone(origin) || hook())
    }

    /// Whether an object has a setting for its start order.
    pub fn is_ordered(&self, key: &Key) -> bool {
        self.ordered.contains(key)
    }

    /// The origin of a desired object in one source; `None` when another source has the object.
    pub fn origin_in(&self, source: &str, key: &Key) -> Option<&Origin> {
        self.origin(key).filter(|origin| origin.source == source)
    }

    /// The problem for an object that another source already owns and keeps.
    pub fn claimed(&self, desired: &DesiredObject) -> Option<Problem> {
        let Origin { source, file, line, .. } = &desired.origin;
        let key = desired.object.key();
        // The other source is a unit that is being removed, or whose parent is followed as a whole
        // again.
        let goes = |other: &str| {
            let object = self.object(&Key::of::<GitSource>("", other));
            let parent = object.and_then(|object| object.view::<GitSource>()?.parent());
            object.is_some_and(Object::is_terminating) || parent == Some(source.as_str())
        };
        let other = self.origin(key).filter(|other| other.source != *source)?;
        if goes(&other.source) {
            return None;
        }
        let message = format!(
            "{key} is already managed by source {} ({}); an object can belong to only one source, so remove it \
             from one of them, or hand it over by adding the annotation {}: {source} there",
            other.source,
            other.location(),
            kinds::HAND_OVER_TO
        );
        let problem = Problem { file: file.clone(), line: *line, message, ..Problem::default() };
        Some(problem.with_reason(model::ProblemReason::ManagedByOtherSource))
    }

    /// Whether an object's annotation hands it over to a source, or to the source of a unit.
    pub fn is_handed_over(&self, object: &Object, to: &str) -> bool {
        let parent = || self.get::<GitSource>("", to)?.parent();
        let named = object.annotation(kinds::HAND_OVER_TO);
        named.is_some_and(|named| named == to || parent() == Some(named))
    }

    /// Whether the latest commit of the unit that owns an object waits, and releases the object to
    /// `to`, a unit of the same source.
    fn is_released(&self, key: &Key, to: &str) -> bool {
        let released = || {
            let owner = self.origin(key)?.source.as_str();
            let unit = self.get::<GitSource>("", owner)?;
            let is_sibling = unit.parent()? == self.get::<GitSource>("", to)?.parent()?;
            let latest = CommitId::parse(unit.status.observed_commit.as_deref()?)?;
            let status = &self.commit_of(owner, &latest)?.status;
            (is_sibling && status.is_waiting()).then_some(&status.released)
        };
        released().is_some_and(|paths| paths.contains(&key.to_path()))
    }

    /// As [`claimed`](Self::claimed), unless the owner hands the object over or has released it.
    pub fn ownership_conflict(&self, desired: &DesiredObject) -> Option<Problem> {
        let (key, to) = (desired.object.key(), desired.origin.source.as_str());
        let is_handed_over = || self.object(key).is_some_and(|live| self.is_handed_over(live, to));
        self.claimed(desired).filter(|_| !is_handed_over() && !self.is_released(key, to))
    }

    /// Every object of one source, with its origin.
    pub fn origins_in<'a>(
        &'a self,
        source: &'a str,
    ) -> impl Iterator<Item = (&'a Key, &'a Origin)> {
        self.origins().filter(move |(_, origin)| origin.source == source)
    }

    /// One object.
    pub fn object(&self, key: &Key) -> Option<&Object> {
        self.objects.get(key)
    }

    /// The time at which the same event was last recorded; `None` when it never was, or is no
    /// longer stored.
    pub fn last_recorded(&self, event: &NewEvent) -> Option<Timestamp> {
        let stored = self.objects.get(&event::key(event))?.view::<Event>()?;
        stored.last_timestamp.as_ref().map(Timestamp::from)
    }

    /// One object, typed.
    pub fn get<T>(&self, namespace: &str, name: &str) -> Option<&T>
    where
        T: Metadata<Ty = ObjectMeta> + DeserializeOwned + Send + Sync + 'static,
    {
        self.objects.get(&Key::of::<T>(namespace, name))?.view()
    }

    /// Every object, ordered by kind, namespace and name.
    pub fn objects(&self) -> impl Iterator<Item = &Object> {
        self.objects.values()
    }

    /// The number of objects.
    pub fn len(&self) -> usize {
        self.objects.len()
    }

    /// Whether there is no object.
    pub fn is_empty(&self) -> bool {
        self.objects.is_empty()
    }

    /// The objects of one kind (and of one namespace when `namespace` is given), ordered by
    /// namespace and name. The cost depends only on the number of returned objects.
    pub fn of_kind<'a>(
        &'a self,
        kind: &GroupKind,
        namespace: Option<&str>,
    ) -> impl Iterator<Item = &'a Object> + use<'a> {
        let start = Key::new(kind.clone(), namespace.unwrap_or_default(), "");
        let (kind, namespace) = (kind.clone(), namespace.map(SmolStr::from));
        self.objects
            .range((Bound::Included(start), Bound::Unbounded))
            .map(|(_, object)| object)
            .take_while(move |object| {
                let key = object.key();
                key.kind == kind && namespace.as_ref().is_none_or(|n| *n == key.namespace)
            })
    }

    /// The objects of one typed kind.
    pub fn list<T>(&self, namespace: Option<&str>) -> impl Iterator<Item = (&Object, &T)>
    where
        T: Metadata<Ty = ObjectMeta> + DeserializeOwned + Send + Sync + 'static,
    {
        let kind = GroupKind::of::<T>();
        self.of_kind(&kind, namespace).filter_map(|object| Some((object, object.view::<T>()?)))
    }

    /// The objects whose controlling owner has this uid.
    pub fn owned_by(&self, uid: &str) -> impl Iterator<Item = &Object> {
        self.dependents_of(uid).filter(move |object| object.controller_uid() == Some(uid))
    }

    /// The objects that name an owner with this uid, including those that this owner does not
    /// control.
    pub fn dependents_of(&self, uid: &str) -> impl Iterator<Item = &Object> {
        let keys = self.owned.get(uid).filter(|_| !uid.is_empty());
        keys.into_iter().flatten().filter_map(|key| self.objects.get(key))
    }

    /// The kinds that have at least one object. The cost is one search for each kind.
    pub fn stored_kinds(&self) -> impl Iterator<Item = GroupKind> {
        let first = self.objects.keys().next().map(|key| key.kind.clone());
        std::iter::successors(first, |kind| {
            // No namespace and no name comes after this one in the order.
            let end = Key::new(kind.clone(), "\u{10ffff}", "");
            let (key, _) = self.objects.range(end..).next()?;
            Some(key.kind.clone())
        })
    }

    /// The objects of one kind and namespace that have no controlling owner. Only for the kinds
    /// that controllers adopt: Pods, ReplicaSets and ControllerRevisions.
    pub fn orphans<'a>(
        &'a self,
        kind: &GroupKind,
        namespace: &str,
    ) -> impl Iterator<Item = &'a Object> + use<'a> {
        debug_assert!(is_adoptable(kind), "orphans of {kind} have no index");
        let start = Key::new(kind.clone(), namespace, "");
        let (kind, namespace) = (kind.clone(), SmolStr::from(namespace));
        let keys = self.owned.get("").map(|keys| keys.range(start..));
        keys.into_iter()
            .flatten()
            .take_while(move |key| key.kind == kind && key.namespace == namespace)
            .filter_map(|key| self.objects.get(key))
    }

    /// The pods that wait for a node.
    pub fn pods_waiting(&self) -> impl Iterator<Item = &Object> {
        let keys = self.on_node.get(&NodeName::new(""));
        keys.into_iter().flatten().filter_map(|key| self.objects.get(key))
    }

    /// The objects of one kind that Git owns, with their origins. The cost depends only on the
    /// number of returned objects.
    pub fn origins_of<'a>(
        &'a self,
        kind: &GroupKind,
    ) -> impl Iterator<Item = (&'a Key, &'a Origin)> + use<'a> {
        let kind = kind.clone();
        let start = Key::new(kind.clone(), "", "");
        let all = self.origins.range(start..).map(|(key, origin)| (key, &**origin));
        all.take_while(move |(key, _)| key.kind == kind)
    }

    /// The pods that are assigned to a node.
    pub fn pods_on(&self, node: &NodeName) -> impl Iterator<Item = &Object> {
        let keys = self.on_node.get(node);
        keys.into_iter().flatten().filter_map(|key| self.objects.get(key))
    }

    /// The items of the outbox, the oldest first.
    pub fn outbox(&self) -> impl Iterator<Item = (u64, &OutboxItem)> {
        self.outbox.iter().map(|(id, item)| (*id, item))
    }

    /// The commits whose notes must still be written, with the numbers of their outbox items.
    pub fn due_notes(&self) -> impl Iterator<Item = (u64, &CommitName)> {
        self.outbox().filter_map(|(id, item)| match item {
            OutboxItem::Note(commit) => Some((id, commit)),
            OutboxItem::Revert(_) | OutboxItem::Notice(_) => None,
        })
    }

    /// The pending notifications for a receiver, oldest first, with the numbers of their outbox
    /// items.
    pub fn due_notifications<'a>(&'a self, to: &'a str) -> impl Iterator<Item = (u64, &'a Notice)> {
        self.outbox().filter_map(move |(id, item)| match item {
            OutboxItem::Notice(notice) if notice.to == to => Some((id, notice)),
            _ => None,
        })
    }

    /// The failed commits that must still be reverted, with the numbers of their outbox items.
    pub fn due_reverts(&self) -> impl Iterator<Item = (u64, &CommitName)> {
        self.outbox().filter_map(|(id, item)| match item {
            OutboxItem::Revert(bad) => Some((id, bad)),
            OutboxItem::Note(_) | OutboxItem::Notice(_) => None,
        })
    }

    /// The revision that the status branch shows.
    pub fn exported(&self) -> Revision {
        self.exported
    }

    /// The changes after `revision`, in order; `None` when the history no longer contains all of
    /// them.
    pub fn changes_since(&self, revision: Revision) -> Option<impl Iterator<Item = &Change>> {
        let first = self.history.front().map_or(self.revision.next(), |c| c.revision);
        if revision.next() < first && revision < self.revision {
            return None;
        }
        let first = self.history.binary_search_by_key(&revision.next(), |c| c.revision);
        let first = first.unwrap_or_else(|at| at);
        // By index: an iterator with `skip` would step over all earlier changes, for each watcher
        // at each change.
        Some((first..self.history.len()).filter_map(|at| self.history.get(at)))
    }

    /// The objects at an earlier revision, computed by undoing the later changes. `None` when the
    /// history no longer contains all of them, or for a future revision. The cost depends on the
    /// number of changes. The returned view only supports [`object`](Self::object),
    /// [`of_kind`](Self::of_kind), the revision and the kinds (the present ones): its indexes are
    /// empty.
    pub fn at(&self, revision: Revision) -> Option<Self> {
        if revision > self.revision {
            return None;
        }
        let mut objects = self.objects.clone();
        let changes: Vec<&Change> = self.changes_since(revision)?.collect();
        for change in changes.into_iter().rev() {
            match &change.old {
                Some(old) => objects.insert(change.key.clone(), old.clone()),
                None => objects.remove(&change.key),
            };
        }
        let kinds = self.kinds.clone();
        Some(Self { objects, revision, kinds, ..Self::default() })
    }

    /// The Service that has a ClusterIP.
    pub fn holder_of_address(&self, address: IpAddr) -> Option<&Key> {
        self.addresses.get(&address)
    }

    /// The Service that has a node port.
    pub fn holder_of_port(&self, port: u16) -> Option<&Key> {
        self.node_ports.get(&port)
    }
}
