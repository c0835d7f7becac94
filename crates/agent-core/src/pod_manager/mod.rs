//! The pure half of the pod driver: it takes events and returns effects.
//!
//! [`Pods::apply`] takes an event, changes the state and returns the effects. It never waits, so
//! that a test or a simulation can use it with a simulated runtime. `agent::pod_workers` is the
//! loop that calls it. Each pod takes one step at a time, and many pods take steps concurrently. No
//! pod is changed before the runtime's pods have been listed, and no pod without an object before
//! the complete list of desired pods has arrived.

mod admit;
mod advance;
mod clock;
mod events;
mod find;
mod record;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    net::Ipv4Addr,
    time::Duration,
};

use k8s_openapi::api::{
    certificates::v1::ClusterTrustBundle,
    core::v1::{
        ConfigMap, Node, PersistentVolume, PersistentVolumeClaim, Pod as CorePod, Secret, Service,
    },
    node::v1::RuntimeClass,
};

pub use self::{
    events::{Effect, Event, Settings},
    find::{Location, Missing, PodTarget},
};
use model::{Key, Objects, Timestamp, fencing::FENCE_SECONDS};

use self::{events::is_start, record::Pod};
use super::runtime::{Error, FoundImage, RuntimePod};
use crate::{
    Step,
    network::freed_addresses::FreedAddresses,
    node_status::eviction::Eviction,
    pod::{
        credentials::{Credential, CredentialNeed},
        probe::{Kind, Outcome},
        state::{Container, Failure, Image, SANDBOX, State},
        step::resize_subject,
    },
};

/// Maximum number of sandboxes and containers that are created or started concurrently. Measured on
/// two cores: the same throughput as with 50, and the slowest pod starts four times sooner.
pub const STARTS_MAX: usize = 6;
/// The interval between full relists when no event triggers one, because events may be lost.
pub const RELIST: Duration = Duration::from_secs(60);
/// The first wait after a failed step; it doubles to [`RETRY_MAX`].
const RETRY: Duration = Duration::from_secs(1);
/// The longest wait after failed steps.
const RETRY_MAX: Duration = Duration::from_secs(60);
/// The wait after a lost connection before the daemon is called again.
const RECONNECT: Duration = Duration::from_secs(1);
/// The time that a container has to react to its signal if its hook has used the whole grace period
/// (as in the kubelet).
const GRACE_AFTER_HOOK: Duration = Duration::from_secs(2);
/// Maximum bytes of probe output in an event.
const EVENT_BYTES_MAX: usize = 1024;
/// Maximum number of a failed container's last log lines in an event: enough for an error and its
/// location, and few enough for the Raft log.
const LAST_LINES_MAX: usize = 8;
/// Maximum bytes of these log lines in an event.
const LAST_LINES_BYTES_MAX: usize = 800;

/// Whether the node needs objects of this kind to run pods.
fn is_for_pods(key: &Key) -> bool {
    key.is::<CorePod>()
        || key.is::<ConfigMap>()
        || key.is::<Secret>()
        || key.is::<Service>()
        || key.is::<Node>()
        || key.is::<PersistentVolumeClaim>()
        || key.is::<PersistentVolume>()
        || key.is::<RuntimeClass>()
        || key.is::<ClusterTrustBundle>()
}

/// All pods of this node.
#[derive(Debug)]
pub struct Pods {
    settings: Settings,
    objects: Objects,
    /// Whether the complete list of desired pods has arrived: all other pods are then removed.
    desired: bool,
    /// Whether the pods were listed and the runtime has been responding since.
    connected: bool,
    /// Whether the pods were listed at least once: a pod that was not in the list does not exist.
    listed: bool,
    pods: BTreeMap<String, Pod>,
    images: BTreeMap<String, Image>,
    /// Pods that wait until fewer than [`STARTS_MAX`] starts are under way.
    queue: VecDeque<String>,
    starts: usize,
    /// The address that was allocated last.
    cursor: Option<Ipv4Addr>,
    freed: FreedAddresses,
    /// The sequence number of the last request to the runtime, so that an old response cannot
    /// replace a newer one.
    sequence: u64,
    relist_at: Option<Timestamp>,
    disk_is_full: bool,
    /// The start of the node's lease ([`fencing`](crate::fencing)); `None` if it has none.
    heard: Option<Timestamp>,
}

impl Pods {
    /// A driver that knows no pods yet. The first effect connects to the machine.
    pub fn new(settings: Settings) -> (Self, Vec<Effect>) {
        let pods = Self {
            settings,
            objects: Objects::default(),
            desired: false,
            connected: false,
            listed: false,
            pods: BTreeMap::new(),
            images: BTreeMap::new(),
            queue: VecDeque::new(),
            starts: 0,
            cursor: None,
            freed: FreedAddresses::default(),
            sequence: 0,
            relist_at: None,
            disk_is_full: false,
            heard: None,
        };
        (pods, vec![Effect::Connect { sequence: 0, after: Duration::ZERO }])
    }

    /// The address that was allocated last. The next agent must [continue](Self::allocate_after)
    /// there: its pod may be gone by then, while other nodes still send to it.
    pub fn last_address(&self) -> Option<Ipv4Addr> {
        self.cursor
    }

    /// Continues the allocation of an earlier agent.
    pub fn allocate_after(&mut self, address: Option<Ipv4Addr>) {
        self.cursor = address;
    }

    /// The time at which to send [`Event::Tick`] if no other event comes earlier.
    pub fn wake(&self) -> Option<Timestamp> {
        let pods = self.pods.values().filter_map(|p| p.wake);
        pods.chain(self.relist_at.filter(|_| self.connected)).min()
    }

    /// Whether the runtime is responding.
    pub fn connected(&self) -> bool {
        self.connected
    }

    /// Takes one event and returns the effects. Never waits.
    pub fn apply(&mut self, event: Event, now: Timestamp) -> Vec<Effect> {
        let mut out = vec![];
        match event {
            Event::Desired(objects) => self.on_desired(objects, now),
            Event::Settings(settings) => self.on_settings(*settings),
            Event::Heard(at) => {
                let was_fenced = self.fence(now).is_some();
                // A heartbeat from the future was sent before the clock was set back.
                self.heard = self.heard.max(Some(at.min(now)));
                if !was_fenced || self.fence(now).is_some() {
                    return out;
                }
            }
            Event::ClockSet(step) => self.follow_clock(step),
            Event::Listed { sequence, result } => return self.on_listed(sequence, result, now),
            Event::Disconnected => self.lose(&mut out),
            Event::Changed(uid) => {
                self.on_changed(&uid, &mut out);
                return out;
            }
            Event::Stepped { uid, step, result, found } => {
                return self.on_stepped(&uid, step.as_ref(), result, found, now);
            }
            Event::Image { image, pulled, took, result } => {
                self.on_image(&image, pulled, took, result, now, &mut out);
            }
            Event::Stopped { uid, id, hook, result } => {
                if let Some(message) = hook {
                    let message = self.redact_for(&uid, &message);
                    self.record_event(&uid, true, "FailedPreStopHook", message, now, &mut out);
                }
                if let Err(Error::Unreachable(_)) = result {
                    // The container may not have got the signal, so it gets another one, with its
                    // whole grace period.
                    if let Some(pod) = self.pods.get_mut(&uid) {
                        pod.memory.stopping.remove(&id);
                    }
                    self.lose(&mut out);
                }
                return out;
            }
            Event::Probed { uid, id, kind, outcome } => {
                self.on_probed(&uid, &id, kind, &outcome, now, &mut out);
                self.advance(&uid, now, &mut out);
                return out;
            }
            Event::Credential { uid, need, result } => {
                self.on_credential(&uid, need, result, now);
                self.advance(&uid, now, &mut out);
                return out;
            }
            Event::Evict { uid, eviction } => {
                self.on_evict(&uid, eviction, now, &mut out);
                return out;
            }
            Event::DiskIsFull(is_full) if is_full == self.disk_is_full => return out,
            Event::DiskIsFull(is_full) => self.disk_is_full = is_full,
            Event::Tick => {
                if self.connected && self.relist_at.is_some_and(|at| at <= now) {
                    self.relist_at = Some(now + RELIST);
                    self.sequence += 1;
                    out.push(Effect::List { sequence: self.sequence });
                }
                let due = |p: &Pod| p.wake.is_some_and(|at| at <= now);
                let due: Vec<_> =
                    self.pods.iter().filter(|(_, p)| due(p)).map(|(u, _)| u.clone()).collect();
                for uid in due {
                    self.advance(&uid, now, &mut out);
                }
                return out;
            }
        }
        self.advance_all(now, &mut out);
        out
    }

    /// The time since which pods that may exist only once have to stop; `None` during the node's
    /// lease.
    fn fence(&self, now: Timestamp) -> Option<Timestamp> {
        let until = self.fence_at();
        (until <= now).then_some(until)
    }

    fn fence_at(&self) -> Timestamp {
        self.heard.unwrap_or_default().plus_seconds(FENCE_SECONDS)
    }

    // --- events ---

    fn on_desired(&mut self, objects: Objects, now: Timestamp) {
        self.desired = true;
        let has_news = objects.changes_since(&self.objects).any(is_for_pods);
        self.objects = objects;
        for pod in self.pods.values_mut() {
            pod.object = None;
        }
        for object in self.objects.of_kind::<CorePod>(None).filter(|pod| !pod.uid().is_empty()) {
            let (key, uid) = (object.key(), object.uid().to_owned());
            let pod = self.pods.entry(uid).or_insert_with(|| Pod::new(key.clone(), now));
            // A pod of which only a directory was found had no name until now.
            pod.key = key.clone();
            pod.object = Some(object.clone());
            if pod.status.is_none() {
                // The status continues from the last one that the server has, from this agent or
                // the one before.
                pod.status = object.view::<CorePod>().and_then(|p| p.status.clone());
                pod.restore_probes();
            }
        }
        for (uid, pod) in self.pods.iter_mut().filter(|(_, pod)| has_news || pod.want.is_none()) {
            pod.refresh(uid, &self.objects, &self.settings);
        }
        self.pods.retain(|_, p| p.object.is_some() || !p.gone);
    }

    /// Evicts a pod. The first reason for an eviction stays.
    pub(super) fn on_evict(
        &mut self,
        uid: &str,
        eviction: Eviction,
        now: Timestamp,
        out: &mut Vec<Effect>,
    ) {
        let may_leave = |pod: &&mut Pod| {
            let phase = pod.status.as_ref().and_then(|status| status.phase.as_deref());
            pod.eviction.is_none() && !matches!(phase, Some("Succeeded" | "Failed"))
        };
        let Some(pod) = self.pods.get_mut(uid).filter(may_leave) else { return };
        pod.eviction = Some(eviction.clone());
        self.record_event(uid, true, &eviction.reason, eviction.message, now, out);
        self.advance(uid, now, out);
    }

    fn on_settings(&mut self, settings: Settings) {
        self.settings = settings;
        for (uid, pod) in &mut self.pods {
            pod.refresh(uid, &self.objects, &self.settings);
        }
    }

    fn on_listed(
        &mut self,
        sequence: u64,
        result: Result<BTreeMap<String, RuntimePod>, Error>,
        now: Timestamp,
    ) -> Vec<Effect> {
        let mut out = vec![];
        let Ok(mut listing) = result else {
            self.connected = false;
            self.sequence += 1;
            out.push(Effect::Connect { sequence: self.sequence, after: RECONNECT });
            return out;
        };
        if self.cursor.is_none() {
            let newest = listing.values().filter_map(|f| f.sandbox.as_ref().zip(f.claimed));
            self.cursor = newest.max_by_key(|(s, _)| s.created).map(|(_, ip)| ip);
        }
        for (uid, found) in &listing {
            let unnamed = || Key::of::<CorePod>("", uid);
            let key = || found.key.clone().unwrap_or_else(unnamed);
            self.pods.entry(uid.clone()).or_insert_with(|| Pod::new(key(), now));
        }
        let mut unread = vec![];
        for (uid, pod) in &mut self.pods {
            let found = listing.remove(uid).unwrap_or_default();
            if pod.busy || pod.touched > sequence {
                // The pod was read or changed after this list was started.
                pod.again |= pod.busy;
                unread.extend(pod.found.unknown.then(|| uid.clone()));
                continue;
            }
            pod.see(uid, found, &self.objects, &self.settings);
        }
        // If that read failed, the pod would stall until the next list.
        unread.iter().for_each(|uid| self.on_changed(uid, &mut out));
        // Forgets images that no pod uses, since they may have been removed meanwhile. A failed
        // pull that a pod waits for keeps its back-off.
        let wants = self.pods.values().filter_map(|p| p.want.as_ref());
        let used: BTreeSet<&str> = wants.flat_map(|w| w.images()).collect();
        self.images.retain(|name, image| match image {
            Image::Busy { .. } => true,
            _ => used.contains(name.as_str()),
        });
        // An image that was absent may exist by now. The old result is kept until the new one
        // arrives: otherwise every status would briefly change on each relist.
        let absent = self.images.iter().filter(|(_, image)| matches!(image, Image::Absent));
        out.extend(absent.map(|(name, _)| Effect::find_image(name.clone())));
        self.listed = true;
        self.connected = true;
        self.relist_at = Some(now + RELIST);
        self.advance_all(now, &mut out);
        out
    }

    /// The daemon is not responding: all pods keep the state in which they were last seen.
    fn lose(&mut self, out: &mut Vec<Effect>) {
        if self.connected {
            self.connected = false;
            self.sequence += 1;
            out.push(Effect::Connect { sequence: self.sequence, after: RECONNECT });
        }
    }

    fn on_changed(&mut self, uid: &str, out: &mut Vec<Effect>) {
        let Some(pod) = self.pods.get_mut(uid) else { return };
        if pod.busy {
            pod.again = true;
        } else if let Some(want) = pod.want.clone() {
            self.sequence += 1;
            pod.busy = true;
            pod.touched = self.sequence;
            out.push(Effect::inspect_pod(want));
        }
    }

    fn on_stepped(
        &mut self,
        uid: &str,
        step: Option<&Step>,
        result: Result<Option<String>, Error>,
        found: Result<Option<Box<RuntimePod>>, Error>,
        now: Timestamp,
    ) -> Vec<Effect> {
        let mut out = vec![];
        if step.is_some_and(is_start) {
            self.starts -= 1;
        }
        let unreachable = |e: Option<&Error>| matches!(e, Some(Error::Unreachable(_)));
        if unreachable(result.as_ref().err()) || unreachable(found.as_ref().err()) {
            self.lose(&mut out);
        }
        self.sequence += 1;
        if let Some(pod) = self.pods.get_mut(uid) {
            pod.busy = false;
            pod.touched = self.sequence;
            match found {
                Ok(found) => {
                    let found = found.unwrap_or_default();
                    pod.see(uid, *found, &self.objects, &self.settings);
                }
                Err(_) => pod.found.unknown = true,
            }
        }
        if let Some(step) = step {
            self.settle(uid, step, result, now, &mut out);
        }
        // Each step changes the pod, so the runtime reports a change during it. The next step runs
        // first, since the pod is also read after that; without a next step it is read now.
        let again = self.pods.get_mut(uid).is_some_and(|p| std::mem::take(&mut p.again));
        self.advance(uid, now, &mut out);
        if again {
            self.on_changed(uid, &mut out);
        }
        if self.starts < STARTS_MAX
            && let Some(next) = self.queue.pop_front()
        {
            self.advance(&next, now, &mut out);
        }
        out
    }

    /// Stores the outcome of a step, and records its events.
    fn settle(
        &mut self,
        uid: &str,
        step: &Step,
        result: Result<Option<String>, Error>,
        now: Timestamp,
        out: &mut Vec<Effect>,
    ) {
        // These errors quote the command and the environment of a container.
        let redacted = match (step, &result) {
            (Step::CreateContainer { .. } | Step::StartContainer { .. }, Err(error)) => self
                .pods
                .get(uid)
                .map(|pod| self.redact_start_error(&pod.key.namespace, &error.to_string())),
            _ => None,
        };
        let Some(pod) = self.pods.get_mut(uid) else { return };
        let subject = match step {
            Step::CreateContainer { name, .. } | Step::StartContainer { name, .. } => name.clone(),
            Step::Resize { name, .. } => resize_subject(name),
            _ => SANDBOX.to_owned(),
        };
        let message = match result {
            Ok(warning) => {
                pod.retry = None;
                pod.memory.failures.remove(&subject);
                if let Some(warning) = warning {
                    let (reason, warning) = match warning.starts_with("PostStartHook ") {
                        true => ("FailedPostStartHook", self.redact_for(uid, &warning)),
                        false => ("HostLimits", warning),
                    };
                    self.record_event(uid, true, reason, warning, now, out);
                } else {
                    match step {
                        Step::Resize { name, id, limits } => {
                            pod.memory.resized.insert(id.clone(), *limits);
                            let text = format!("Pod resize completed: container {name}");
                            self.record_event(uid, false, "ResizeCompleted", text, now, out);
                        }
                        Step::CreateContainer { name, .. } => {
                            let text = format!("Created container: {name}");
                            self.record_event(uid, false, "Created", text, now, out);
                        }
                        Step::StartSandbox { .. } => {
                            if let Some(name) = created_early(&pod.found) {
                                let text = format!("Created container: {name}");
                                self.record_event(uid, false, "Created", text, now, out);
                            }
                        }
                        Step::StartContainer { name, .. } => {
                            let text = format!("Started container {name}");
                            self.record_event(uid, false, "Started", text, now, out);
                        }
                        _ => {}
                    }
                }
                return;
            }
            Err(Error::Unreachable(_)) => return,
            Err(e) => redacted.unwrap_or_else(|| e.to_string()),
        };
        let tries = pod.retry.map_or(0, |(tries, _)| tries);
        pod.retry = Some((tries.saturating_add(1), now + retry_after(tries)));
        let (reason, event, text) = match step {
            Step::WriteVolumes => ("FailedMount", "FailedMount", message.clone()),
            Step::CreateSandbox | Step::StartSandbox { .. } => {
                let text = format!("Failed to create pod sandbox: {message}");
                ("FailedCreatePodSandBox", "FailedCreatePodSandBox", text)
            }
            Step::CreateContainer { .. } => {
                ("CreateContainerError", "Failed", format!("Error: {message}"))
            }
            Step::StartContainer { .. } => {
                ("RunContainerError", "Failed", format!("Error: {message}"))
            }
            Step::Resize { .. } => ("ResizeError", "ResizeError", message.clone()),
            _ => ("", "FailedKillPod", message.clone()),
        };
        if !reason.is_empty() {
            let count = pod.memory.failures.get(&subject).map_or(0, |f| f.count);
            let count = count.saturating_add(1);
            let failure = Failure { reason: reason.into(), message, count, at: now };
            // After a failed start, the back-off of the ended container is enough.
            if !matches!(step, Step::StartContainer { .. }) {
                pod.memory.failures.insert(subject, failure);
            }
        }
        if let Step::CreateContainer { name, .. } = step
            && let Some(spec) = pod.want.as_ref().and_then(|w| w.container(name))
        {
            // The step may have failed because the image was deleted.
            self.images.remove(&spec.image);
            spec.volume_images.iter().for_each(|shown| drop(self.images.remove(&shown.image)));
        }
        self.record_event(uid, true, event, text, now, out);
    }

    fn on_image(
        &mut self,
        image: &str,
        pulled: Option<(String, String, u32)>,
        took: Duration,
        result: Result<Option<FoundImage>, Error>,
        now: Timestamp,
        out: &mut Vec<Effect>,
    ) {
        let state = match result {
            Ok(Some(found)) => Image::Present { id: found.id, user: found.user },
            Ok(None) => Image::Absent,
            Err(Error::Unreachable(_)) if pulled.is_none() => {
                self.lose(out);
                Image::Unknown
            }
            Err(e) => {
                let count = self.images.get(image).map_or(0, failures).saturating_add(1);
                Image::Failed { message: e.to_string(), count, at: now }
            }
        };
        if let Some((uid, container, attempt)) = pulled {
            match &state {
                Image::Failed { message, .. } => {
                    let text = format!("Failed to pull image {image:?}: {message}");
                    self.record_event(&uid, true, "Failed", text, now, out);
                    self.record_event(&uid, true, "Failed", "Error: ErrImagePull".into(), now, out);
                }
                _ => {
                    let took = took.as_secs_f64();
                    let text = format!("Successfully pulled image {image:?} in {took:.3}s");
                    self.record_event(&uid, false, "Pulled", text, now, out);
                    if let Some(pod) = self.pods.get_mut(&uid) {
                        pod.memory.pulled.insert((container, attempt));
                    }
                }
            }
        }
        self.images.insert(image.to_owned(), state);
    }

    /// Stores a token, or the reason why the request failed. The reason reaches the pod's events
    /// through the volume of the token, with the kubelet's message.
    fn on_credential(
        &mut self,
        uid: &str,
        need: CredentialNeed,
        result: Result<Credential, Error>,
        now: Timestamp,
    ) {
        let Some(pod) = self.pods.get_mut(uid) else { return };
        pod.take_credential(need, result.map_err(|e| e.to_string()), now);
        pod.refresh(uid, &self.objects, &self.settings);
    }

    fn on_probed(
        &mut self,
        uid: &str,
        id: &str,
        kind: Kind,
        outcome: &Outcome,
        now: Timestamp,
        out: &mut Vec<Effect>,
    ) {
        let Some(pod) = self.pods.get_mut(uid) else { return };
        let name = pod.found.containers.iter().find(|(_, l)| l.iter().any(|c| c.id == id));
        let spec = name.and_then(|(name, _)| pod.want.as_ref()?.container(name));
        let Some(probe) = spec.and_then(|s| s.probes.get(&kind)) else { return };
        let state = pod.memory.probes.entry((id.to_owned(), kind)).or_default();
        *state = probe.record(state, outcome);
        let (reason, result, why) = match outcome {
            Outcome::Failure(why) => ("Unhealthy", "failed", why),
            Outcome::Warning(why) => ("ProbeWarning", "warning", why),
            Outcome::Success | Outcome::Unknown => return,
        };
        // Redacting searches all Secrets of the namespace, and a probe may fail every second.
        if pod.budget.is_empty(now) {
            return;
        }
        let why = match probe.action {
            crate::pod::probe::Action::Exec(_) => kinds::container_output::marked_as_output(why),
            _ => why.clone(),
        };
        let mut text = format!("{} probe {result}: {}", kind.as_str(), self.redact_for(uid, &why));
        text.truncate(text.floor_char_boundary(EVENT_BYTES_MAX));
        self.record_event(uid, true, reason, text, now, out);
    }
}

/// The name of the container that was created while the sandbox started.
fn created_early(found: &RuntimePod) -> Option<String> {
    let is_new = |list: &[Container]| list.last().is_some_and(|c| c.state == State::Created);
    found.containers.iter().find(|(_, list)| is_new(list)).map(|(name, _)| name.clone())
}

/// The wait after a failed step, by the number of failures before it.
fn retry_after(failures: u32) -> Duration {
    (RETRY * 2u32.saturating_pow(failures.min(10))).min(RETRY_MAX)
}

fn failures(image: &Image) -> u32 {
    match image {
        Image::Busy { failures } => *failures,
        Image::Failed { count, .. } => *count,
        _ => 0,
    }
}

#[cfg(test)]
mod tests;
