//! The only place that changes State: carries out commands, together with [`adopt`](super::adopt)
//! for commits.

use std::sync::Arc;

use imbl::{OrdMap, Vector};
use k8s_openapi::{
    api::{
        batch::v1::Job,
        core::v1::{Node, Pod, Service},
    },
    apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition,
};
use model::{GroupKind, Key, NodeName, Object, RequestId, Revision, Timestamp, fnv1a, fnv1a_from};
use serde_json::{Value, json};

use super::{
    allocate,
    command::{
        Adopt, Command, Entry, Expect, FINAL_SINCE, LOG_VERSION, NewEvent, Op, OutboxItem, Outcome,
        Part, PodReport, Refusal, SCHEDULED_GENERATION_SINCE,
    },
    event,
    index::{COOL_TOGETHER, WARM_CHANGES},
    merge::{
        Writer, has_finalizers, is_built_in, merge, new_node, parsed, revision_of, shapeless,
        with_status,
    },
    view::{Change, ClusterConfig, Ending, HISTORY_MAX, View},
};

/// The number of applied request ids that are kept. A proposer retries for seconds, and 16,384
/// proposals take longer.
const REQUESTS_MAX: usize = 16_384;

/// State: the [`View`], and the data that only `apply` needs.
#[derive(Clone, Debug, Default)]
pub struct State {
    pub(super) view: View,
    /// Parts of incomplete commits. Each source has at most one such commit: a new first part
    /// removes the parts of an older commit.
    pub(super) staged: Vec<Adopt>,
    pub(super) requests: OrdMap<RequestId, Vec<Outcome>>,
    pub(super) request_order: Vector<RequestId>,
    pub(super) outbox_next: u64,
    pub(super) cooled: DropMark,
    /// The newest Raft log version that was applied: a release that reads this version can read the
    /// snapshots of this State.
    pub(super) version: u16,
}

/// The revision up to which decoded views were dropped.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct DropMark {
    /// For the objects in the history.
    changes: Revision,
    /// For all objects.
    all: Revision,
}

impl DropMark {
    pub(super) fn at(revision: Revision) -> Self {
        Self { changes: revision, all: revision }
    }
}

/// The data of an entry that its commands need.
pub(super) struct Context {
    pub(super) at: Timestamp,
    id: RequestId,
    uids: u64,
    /// Whether the objects of built-in kinds are stored as the proposer merged them, or not at all.
    pub(super) is_final: bool,
    /// The newest version among this entry and all earlier ones.
    pub(super) version: u16,
}

impl Context {
    /// A new uid: the same on every replica, and different for each object of each entry.
    fn uid(&mut self) -> String {
        self.uids += 1;
        let (high, low) = ((self.id.0 >> 64) as u64, self.id.0 as u64);
        let mix = |half: u64, salt: u64| {
            fnv1a_from(fnv1a(&half.to_be_bytes()), &(self.uids ^ salt).to_be_bytes())
        };
        let bits = u128::from(mix(high, 0)) << 64 | u128::from(mix(low, 1 << 63));
        uuid::Builder::from_random_bytes(bits.to_be_bytes()).into_uuid().to_string()
    }
}

impl State {
    /// The view after the last entry.
    pub fn view(&self) -> &View {
        &self.view
    }

    /// A State for a dry run, which is dropped afterwards. It has no request ids and no incomplete
    /// commits.
    pub fn trial(view: &View) -> Self {
        // Decoded views are never dropped here: this State does not exist long enough for that to
        // save memory.
        Self {
            version: LOG_VERSION,
            view: view.clone(),
            cooled: DropMark::at(Revision(u64::MAX / 2)),
            ..Self::default()
        }
    }

    /// Applies one entry: every command in order, each atomically. When one is
    /// [outdated](Refusal::Outdated), none is applied, so that the proposer can retry them all.
    ///
    /// An entry whose id was applied before returns its old outcomes and changes nothing.
    pub fn apply(&mut self, entry: Entry) -> Vec<Outcome> {
        if entry.version > LOG_VERSION {
            let text = format!(
                "entry has Raft log version {}, but this server supports up to {LOG_VERSION}; upgrade this server",
                entry.version
            );
            return vec![Outcome::Refused(Refusal::Misplaced(text))];
        }
        if let Some(outcomes) = self.requests.get(&entry.id) {
            return outcomes.clone();
        }
        self.version = self.version.max(entry.version);
        let is_final = entry.version >= FINAL_SINCE;
        let mut context =
            Context { at: entry.at, id: entry.id, uids: 0, is_final, version: self.version };
        self.view.applied_at = self.view.applied_at.max(entry.at);
        let outcomes = self.transact_all(entry.commands, &mut context);
        self.remember(entry.id, outcomes.clone());
        self.cool();
        outcomes
    }

    /// Drops the decoded views of older changes in small groups, and from time to time those of all
    /// objects that were read since.
    fn cool(&mut self) {
        let until = Revision(self.view.revision.0.saturating_sub(WARM_CHANGES));
        if until.0 >= self.cooled.changes.0 + COOL_TOGETHER {
            self.view.cool_changes(self.cooled.changes, until);
            self.cooled.changes = until;
        }
        if until.0 >= self.cooled.all.0 + WARM_CHANGES {
            self.view.cool_all(until);
            self.cooled.all = until;
        }
    }

    fn remember(&mut self, id: RequestId, outcomes: Vec<Outcome>) {
        self.requests.insert(id, outcomes);
        self.request_order.push_back(id);
        while self.request_order.len() > REQUESTS_MAX {
            if let Some(oldest) = self.request_order.pop_front() {
                self.requests.remove(&oldest);
            }
        }
    }

    fn transact_all(&mut self, commands: Vec<Command>, context: &mut Context) -> Vec<Outcome> {
        let (count, revision) = (commands.len(), self.view.revision);
        // A single command rolls itself back.
        let before = (count > 1).then(|| (self.view.clone(), self.outbox_next));
        let mut outcomes = Vec::with_capacity(count);
        for command in commands {
            match self.transact(command, context) {
                Outcome::Refused(Refusal::Outdated { key, .. }) => {
                    if let Some(before) = before {
                        (self.view, self.outbox_next) = before;
                    }
                    return vec![Outcome::Refused(Refusal::Outdated { key, revision }); count];
                }
                outcome => outcomes.push(outcome),
            }
        }
        outcomes
    }

    /// Runs one command; a rejected command changes nothing.
    fn transact(&mut self, command: Command, context: &mut Context) -> Outcome {
        let (view, outbox_next) = (self.view.clone(), self.outbox_next);
        match self.run(command, context) {
            Ok(()) => Outcome::Done(self.view.revision),
            Err(refusal) => {
                self.view = view;
                self.outbox_next = outbox_next;
                Outcome::Refused(refusal)
            }
        }
    }

    fn run(&mut self, command: Command, context: &mut Context) -> Result<(), Refusal> {
        match command {
            Command::Configure(config) => self.configure(config),
            Command::Adopt(adopt) => self.adopt(*adopt, context),
            Command::Write(ops) => ops.into_iter().try_for_each(|op| self.write(op, context)),
            Command::Bind { pod, uid, node } => self.bind(&pod, &uid, &node, context),
            Command::Keep(keep) => self.keep(*keep, context),
            Command::Observe { node, pods } => {
                pods.into_iter().try_for_each(|pod| self.observe(&node, pod, context))
            }
            Command::ObserveNode { node, labels, status, pod_range, merged } => {
                match self.view.objects.get(&Key::of::<Node>("", node.as_str())).cloned() {
                    Some(live) => self.observe_node(&live, labels, status),
                    None => {
                        let wanted = new_node(&node, &labels, &status);
                        self.register_node(&node, wanted, merged, &pod_range, context)
                    }
                }
            }
            Command::Enqueue(item) => {
                self.enqueue(item);
                Ok(())
            }
            Command::Done(id) => {
                self.view.outbox.remove(&id);
                Ok(())
            }
            Command::Exported(revision) => {
                self.view.exported = self.view.exported.max(revision);
                Ok(())
            }
        }
    }

    /// Adds an item to the outbox, unless the same item is already waiting there.
    ///
    /// A waiting note may be in flight with older content. The new item replaces it, so that the
    /// acknowledgement of the old note does not remove the new one.
    fn enqueue(&mut self, item: OutboxItem) {
        let mut waiting = self.view.outbox.iter().filter(|(_, waiting)| **waiting == item);
        match waiting.next().map(|(id, _)| *id) {
            Some(id) if matches!(item, OutboxItem::Note(_)) => self.view.outbox.remove(&id),
            Some(_) => return,
            None => None,
        };
        self.outbox_next += 1;
        self.view.outbox.insert(self.outbox_next, item);
    }

    fn write(&mut self, op: Op, context: &mut Context) -> Result<(), Refusal> {
        match op {
            Op::Put { object, expect, part: Part::Main } => {
                self.put(object.key(), object.value(), expect, Writer::Owner, context)?;
                self.settle_source(object.key());
                Ok(())
            }
            Op::Put { object, expect, part: Part::Status } => self.put_status(&object, expect),
            Op::Put { object, expect: expect @ Expect::At(_), part: Part::Whole } => {
                self.expected(object.key(), expect)?;
                self.finish(object.key(), object.value(), Writer::Owner, context)?;
                self.settle_source(object.key());
                Ok(())
            }
            Op::Put { object, expect, part: Part::Merged(base) } => {
                self.put_since(&object, expect, base, context)?;
                self.settle_source(object.key());
                Ok(())
            }
            Op::Put { object, part: Part::Whole, .. } => {
                let text = "a whole-object write must specify the revision it is based on";
                Err(Refusal::Misplaced(format!("{}: {text}", object.key())))
            }
            Op::Delete { key, uid, grace_seconds } => {
                self.delete(&key, &uid, grace_seconds, context.at)?;
                self.settle_source(&key);
                Ok(())
            }
            Op::Event(new) => self.event(&new, context),
            Op::Refuse(refusal) => Err(refusal),
        }
    }

    fn expected(&self, key: &Key, expect: Expect) -> Result<Option<Object>, Refusal> {
        let live = self.view.objects.get(key).cloned();
        match (expect, &live) {
            (Expect::Absent, Some(_)) => Err(Refusal::AlreadyExists(key.clone())),
            (Expect::At(_), None) => Err(Refusal::NotFound(key.clone())),
            (Expect::At(revision), Some(live)) if live.revision() != revision => {
                Err(Refusal::Conflict { key: key.clone(), found: live.revision() })
            }
            _ => Ok(live),
        }
    }

    /// Creates or replaces an object, except its status, that its proposer has not merged with the
    /// stored version.
    pub(super) fn put(
        &mut self,
        key: &Key,
        wanted: Value,
        expect: Expect,
        writer: Writer,
        context: &mut Context,
    ) -> Result<(), Refusal> {
        let live = self.expected(key, expect)?;
        if context.is_final && is_built_in(key) {
            return Err(Refusal::Outdated { key: key.clone(), revision: self.view.revision });
        }
        let value = merge(&self.view, key, wanted, live.as_ref(), writer)?;
        self.put_merged(key, value, live.as_ref(), writer, context)
    }

    /// As [`put`](Self::put), for an object that its proposer merged with the version at `base`.
    fn put_since(
        &mut self,
        object: &Object,
        expect: Expect,
        base: Revision,
        context: &mut Context,
    ) -> Result<(), Refusal> {
        let (key, value) = (object.key(), object.value());
        let live = self.expected(key, expect)?;
        if revision_of(live.as_ref()) != base {
            return self.put(key, value, expect, Writer::Owner, context);
        }
        self.put_merged(key, value, live.as_ref(), Writer::Owner, context)
    }

    /// Stores the value that [`merge`] made from `live`; an equal value is not a change.
    pub(super) fn put_merged(
        &mut self,
        key: &Key,
        mut value: Value,
        live: Option<&Object>,
        writer: Writer,
        context: &mut Context,
    ) -> Result<(), Refusal> {
        let Some(live) = live else {
            value["metadata"]["uid"] = context.uid().into();
            value["metadata"]["creationTimestamp"] = json!(context.at.to_time());
            if key.is::<Job>() {
                value = kinds::with_own_selector(&parsed(&value, key)?).value();
            }
            return self.finish(key, value, writer, context);
        };
        let before = live.value();
        let value = with_status(value, &before);
        if value == before && !key.is::<CustomResourceDefinition>() {
            return Ok(());
        }
        self.finish(key, value, writer, context)
    }

    /// Stores a merged object with the fields that only State can set, or removes it when nothing
    /// holds it any more.
    fn finish(
        &mut self,
        key: &Key,
        mut value: Value,
        writer: Writer,
        context: &Context,
    ) -> Result<(), Refusal> {
        if key.is::<Service>() {
            allocate::service(&self.view, key, &mut value, context.version)?;
        } else if key.is::<Node>() {
            allocate::node(&self.view, &mut value)?;
        } else if key.is::<CustomResourceDefinition>() {
            let others = self.view.list::<CustomResourceDefinition>(None).map(|(_, other)| other);
            kinds::accept_names(&mut value, others, context.at);
            // Only the names of another definition may have changed.
            if self.view.objects.get(key).is_some_and(|live| live.value() == value) {
                return Ok(());
            }
        }
        if is_finished(&value) {
            self.remove(key);
            return Ok(());
        }
        self.store(value, writer)
    }

    /// Sets the ranges of a new cluster, or adds IPv6 ranges to a cluster that has none.
    fn configure(&mut self, config: ClusterConfig) -> Result<(), Refusal> {
        let adds_ipv6 = |before: &ClusterConfig| {
            *before == ClusterConfig { ipv6: None, ..config.clone() } && config.ipv6.is_some()
        };
        if self.view.config.as_deref().is_some_and(|before| !adds_ipv6(before)) {
            return Err(Refusal::Misplaced("the cluster is already configured".into()));
        }
        self.view.config = Some(config.into());
        let nodes: Vec<Value> = self.view.list::<Node>(None).map(|(o, _)| o.value()).collect();
        nodes.into_iter().try_for_each(|mut node| {
            allocate::node(&self.view, &mut node)?;
            self.set(node)
        })
    }

    pub(super) fn put_status(&mut self, object: &Object, expect: Expect) -> Result<(), Refusal> {
        let key = object.key();
        let live = self.expected(key, expect)?.ok_or_else(|| Refusal::NotFound(key.clone()))?;
        let status = object.value().get("status").cloned().unwrap_or(Value::Null);
        self.set_status(&live, status)
    }

    /// Replaces an object's status; an equal status is not a change.
    fn set_status(&mut self, live: &Object, status: Value) -> Result<(), Refusal> {
        let mut value = live.value();
        if value.get("status").unwrap_or(&Value::Null) == &status {
            return Ok(());
        }
        value["status"] = status;
        self.set(value)
    }

    /// Removes an object, or marks it as terminating while something still holds it: a pod is held
    /// by its node, any object by its finalizers. A second deletion may shorten the grace period,
    /// but never lengthens it.
    pub(super) fn delete(
        &mut self,
        key: &Key,
        uid: &str,
        grace_seconds: Option<i64>,
        at: Timestamp,
    ) -> Result<(), Refusal> {
        let live = self.view.objects.get(key).filter(|o| uid.is_empty() || o.uid() == uid);
        let live = live.cloned().ok_or_else(|| Refusal::NotFound(key.clone()))?;
        let pod_grace = live.view::<Pod>().and_then(|pod| pod_grace(&self.view, pod));
        let grace = match (pod_grace, grace_seconds) {
            (Some(own), requested) => requested.unwrap_or(own).max(0),
            (None, _) => 0,
        };
        let is_definition = key.is::<CustomResourceDefinition>()
            && !live.is_terminating()
            && !kinds::networking::gateway::is_served_without(&key.name);
        if grace == 0 && !has_finalizers(&live.value()) && !is_definition {
            self.remove(key);
            return Ok(());
        }
        let deadline = at.plus_seconds(grace);
        let before = live.meta().deletion_timestamp.as_ref().map(Timestamp::from);
        if before.is_some_and(|before| before <= deadline) {
            return Ok(());
        }
        let mut value = live.value();
        let meta = &mut value["metadata"];
        if before.is_none()
            && let Some(generation) = live.meta().generation
        {
            meta["generation"] = (generation + 1).into();
        }
        meta["deletionTimestamp"] = json!(deadline.to_time());
        meta["deletionGracePeriodSeconds"] = grace.into();
        if key.kind == GroupKind::new("", "Namespace") {
            value["status"]["phase"] = "Terminating".into();
        }
        if is_definition {
            kinds::mark_for_cleanup(&mut value, at);
        }
        self.set(value)
    }

    /// Finds a pod that still waits for a node, and checks that the node exists.
    pub(super) fn unbound(&self, key: &Key, uid: &str, node: &NodeName) -> Result<Object, Refusal> {
        let live = self.view.objects.get(key).filter(|o| o.uid() == uid).cloned();
        let live = live.ok_or_else(|| Refusal::NotFound(key.clone()))?;
        if !self.view.objects.contains_key(&Key::of::<Node>("", node.as_str())) {
            return Err(Refusal::NotFound(Key::of::<Node>("", node.as_str())));
        }
        let bound = |pod: &Pod| pod.spec.as_ref().is_some_and(|s| s.node_name.is_some());
        if live.is_terminating() || live.view::<Pod>().is_none_or(bound) {
            let text = format!("{key} is already bound, is terminating, or is not a pod");
            return Err(Refusal::Misplaced(text));
        }
        Ok(live)
    }

    fn bind(
        &mut self,
        key: &Key,
        uid: &str,
        node: &NodeName,
        context: &Context,
    ) -> Result<(), Refusal> {
        let mut value = self.unbound(key, uid, node)?.value();
        value["spec"]["nodeName"] = node.as_str().into();
        let condition = json!({
            "type": "PodScheduled", "status": "True", "lastProbeTime": null,
            "lastTransitionTime": context.at.to_time(),
        });
        let conditions = &mut value["status"]["conditions"];
        match conditions.as_array_mut() {
            Some(list) => {
                list.retain(|c| c["type"] != "PodScheduled");
                list.push(condition);
            }
            None => *conditions = json!([condition]),
        }
        self.set(value)
    }

    /// Stores an agent's report about a pod. Reports about another uid, a pod on another node or a
    /// deleted pod are stale and are ignored. A phase never moves backward.
    fn observe(
        &mut self,
        node: &NodeName,
        seen: PodReport,
        context: &Context,
    ) -> Result<(), Refusal> {
        let live = self.view.objects.get(&seen.key).filter(|o| o.uid() == seen.uid).cloned();
        let Some((live, pod)) = live.as_ref().and_then(|o| Some((o, o.view::<Pod>()?))) else {
            return Ok(());
        };
        let on = pod.spec.as_ref().and_then(|s| s.node_name.as_deref());
        if on != Some(node.as_str()) {
            return Ok(());
        }
        let gone = seen.gone && live.is_terminating();
        if gone && !has_finalizers(&live.value()) {
            self.remove(&seen.key);
            return Ok(());
        }
        let phase = |status: Option<&str>| match status {
            Some("Running") => 1,
            Some("Succeeded" | "Failed") => 2,
            _ => 0,
        };
        let before = phase(pod.status.as_ref().and_then(|s| s.phase.as_deref()));
        let mut status = seen.status;
        if phase(status["phase"].as_str()) < before {
            return Ok(());
        }
        keep_scheduled(&mut status, &live.value(), context);
        self.set_status(live, status)?;
        if gone { self.let_go(&seen.key) } else { Ok(()) }
    }

    /// Records that a pod's node has removed the pod: the pod is then removed with its last
    /// finalizer.
    fn let_go(&mut self, key: &Key) -> Result<(), Refusal> {
        let Some(live) = self.view.objects.get(key) else { return Ok(()) };
        let mut value = live.value();
        let grace = &mut value["metadata"]["deletionGracePeriodSeconds"];
        if *grace == 0 {
            return Ok(());
        }
        *grace = 0.into();
        self.set(value)
    }

    /// Stores an agent's report about its node.
    fn observe_node(
        &mut self,
        live: &Object,
        labels: model::Labels,
        status: Value,
    ) -> Result<(), Refusal> {
        let mut value = live.value();
        for (name, label) in labels {
            value["metadata"]["labels"][name] = label.into();
        }
        value["status"] = status;
        if value == live.value() { Ok(()) } else { self.set(value) }
    }

    fn event(&mut self, new: &NewEvent, context: &mut Context) -> Result<(), Refusal> {
        let key = event::key(new);
        let value = event::count(self.view.objects.get(&key), new, context.at);
        match self.view.objects.contains_key(&key) {
            true => self.set(value),
            false => self.put_merged(&key, value, None, Writer::Owner, context),
        }
    }

    /// Creates the Node object of a new node, with the pod CIDR that it requests if that is free.
    fn register_node(
        &mut self,
        node: &NodeName,
        wanted: Value,
        merged: Option<Object>,
        pod_range: &str,
        context: &mut Context,
    ) -> Result<(), Refusal> {
        let key = Key::of::<Node>("", node.as_str());
        let report = parsed(&wanted, &key)?;
        let mut value = merged.as_ref().map_or(wanted, Object::value);
        if self.view.is_free_pod_range(pod_range) {
            value["spec"]["podCIDR"] = pod_range.into();
        }
        match merged {
            Some(_) => self.put_merged(&key, value, None, Writer::Owner, context)?,
            None => self.put(&key, value, Expect::Absent, Writer::Owner, context)?,
        }
        self.put_status(&report, Expect::Any)
    }

    /// Stores an object that its owner wrote.
    pub(super) fn set(&mut self, value: Value) -> Result<(), Refusal> {
        self.store(value, Writer::Owner)
    }

    /// Stores one object at the next revision; objects enter State only here. A change by the owner
    /// keeps its decoded view, since watchers read it at once. A commit may change more objects
    /// than will be read soon, so those are stored lean.
    fn store(&mut self, mut value: Value, writer: Writer) -> Result<(), Refusal> {
        let revision = self.view.revision.next();
        value["metadata"]["resourceVersion"] = revision.to_string().into();
        let object = Object::from_value(&value).map_err(|e| Refusal::Misplaced(e.to_string()))?;
        if !self.view.kinds.decodes(&object, &value) {
            return Err(shapeless(object.key()));
        }
        let old = self.unindex(object.key());
        self.view.index(&object);
        let object = match writer {
            Writer::Owner => object.trimmed(),
            Writer::Git => object.lean(),
        };
        self.view.objects.insert(object.key().clone(), object.clone());
        self.note(object.key().clone(), old, Some(object), revision);
        Ok(())
    }

    pub(super) fn remove(&mut self, key: &Key) {
        if let Some(live) = self.view.objects.get(key) {
            let ending = Ending::of(live);
            // For a hook that must not run again, the ending is known already.
            if let Some(origin) = self.view.origins.get_mut(key).filter(|o| o.ended.is_none()) {
                Arc::make_mut(origin).ended = ending;
            }
            let old = self.unindex(key);
            self.view.objects.remove(key);
            self.note(key.clone(), old, None, self.view.revision.next());
        }
    }

    /// Removes the stored object of a key from every index.
    fn unindex(&mut self, key: &Key) -> Option<Object> {
        let old = self.view.objects.get(key).cloned();
        old.iter().for_each(|old| self.view.forget(old));
        old
    }

    /// Adds a change to the history.
    fn note(&mut self, key: Key, old: Option<Object>, new: Option<Object>, revision: Revision) {
        let view = &mut self.view;
        view.revision = revision;
        view.note_drift(&key);
        view.history.push_back(Change { revision, key, old, new });
        while view.history.len() > HISTORY_MAX {
            view.history.pop_front();
        }
    }
}

pub(super) fn node_of(pod: &Pod) -> Option<NodeName> {
    pod.spec.as_ref()?.node_name.as_deref().map(NodeName::new)
}

/// Whether a terminating object can be removed. A pod on a node is held until the node reports it
/// gone, or until its grace period is zero.
fn is_finished(value: &Value) -> bool {
    let meta = &value["metadata"];
    let terminating = !meta["deletionTimestamp"].is_null();
    let in_time = meta["deletionGracePeriodSeconds"] != 0;
    let held = value["kind"] == "Pod" && !value["spec"]["nodeName"].is_null() && in_time;
    terminating && !held && !has_finalizers(value)
}

/// The seconds that a pod gets to stop; `None` when no node holds the pod.
fn pod_grace(view: &View, pod: &Pod) -> Option<i64> {
    let node = node_of(pod)?;
    view.object(&Key::of::<Node>("", node.as_str()))?;
    Some(pod.spec.as_ref().and_then(|s| s.termination_grace_period_seconds).unwrap_or(30))
}

/// Keeps the conditions that the agent does not know: when its pod was scheduled, and why the pod
/// is evicted.
pub(super) fn keep_scheduled(status: &mut Value, live: &Value, context: &Context) {
    let ours = |c: &Value| c["type"] == "PodScheduled" || c["type"] == "DisruptionTarget";
    let conditions = live["status"]["conditions"].as_array().into_iter().flatten();
    let mut kept: Vec<Value> = conditions.filter(|c| ours(c)).cloned().collect();
    if !kept.iter().any(|c| c["type"] == "PodScheduled") {
        kept.push(json!({
            "type": "PodScheduled", "status": "True", "lastProbeTime": null,
            "lastTransitionTime": context.at.to_time(),
        }));
    }
    if let Some(generation) =
        status.get("observedGeneration").filter(|_| context.version >= SCHEDULED_GENERATION_SINCE)
        && let Some(scheduled) = kept.iter_mut().find(|c| c["type"] == "PodScheduled")
    {
        scheduled["observedGeneration"] = generation.clone();
    }
    match status["conditions"].as_array_mut() {
        Some(list) => {
            list.retain(|c| !ours(c));
            list.extend(kept);
        }
        None => status["conditions"] = kept.into(),
    }
}
