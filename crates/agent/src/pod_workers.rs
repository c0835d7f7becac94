//! The pod worker loop, which executes the decisions of [`Pods`].

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use agent_core::{
    Assignment, Step,
    node_status::eviction::Eviction,
    pod::probe::Outcome,
    pod_manager::{Effect, Event, Location, Missing, PodTarget, Pods, Settings},
    runtime::{ContainerRequest, Error},
};
use futures_util::{StreamExt, stream::BoxStream};
use model::{
    ClockStep, Clocks, Objects, Timestamp,
    session::{ObservedEvent, ObservedPod},
};
use serde_json::Value;
use tokio::{
    sync::{mpsc, oneshot},
    task::{JoinHandle, JoinSet},
    time::Instant,
};

use super::{
    clock, probes,
    runtime::{
        PodRuntime,
        engine::{ContainerEngine, LogOptions, LogStream},
    },
};

/// Capacity of the request queue; the loop consumes requests immediately.
const REQUESTS: usize = 16;
/// Capacity of the observation queue. Beyond that, only the newest status of each pod is kept.
const OBSERVATIONS: usize = 64;
/// Maximum number of events that are kept for a slow reader. Beyond that, the oldest events are
/// dropped, because events may be lost in Kubernetes too.
const EVENTS_KEPT: usize = 1024;
/// Maximum time for a post-start hook. Kubernetes sets no limit, but a hook without a limit could
/// delay its pod forever.
const POST_START: Duration = Duration::from_secs(300);

/// A report about this node's pods.
#[derive(Clone, Debug, PartialEq)]
pub enum Observation {
    /// A pod's status changed, or nothing of the pod is left.
    Pod(ObservedPod),
    /// An event for users.
    Event(ObservedEvent),
}

enum Request {
    Event(Box<Event>),
    Find { pod: (String, String), wanted: PodTarget, answer: Answer },
    Describe(oneshot::Sender<Vec<Value>>),
}

type Answer = oneshot::Sender<Result<Location, Missing>>;

/// Sends requests to the loop. Cheap to clone; when the last handle is dropped, the loop ends, and
/// the pods continue to run.
#[derive(Clone, Debug)]
pub struct PodsHandle<E> {
    requests: mpsc::Sender<Request>,
    runtime: PodRuntime<E>,
}

/// The loop has ended.
#[derive(Debug, thiserror::Error)]
#[error("the pod worker loop has stopped")]
pub struct DriverEnd;

impl<E: ContainerEngine> PodsHandle<E> {
    /// Sends a whole desired set: this node's pods, and the ConfigMaps and Secrets that they use.
    /// Pods that are not in the set are stopped and removed.
    pub async fn desired(&self, objects: Objects) -> Result<(), DriverEnd> {
        self.send(Request::Event(Box::new(Event::Desired(objects)))).await
    }

    /// Notifies the loop that the node's lease was renewed at this time.
    pub async fn heard(&self, at: Timestamp) -> Result<(), DriverEnd> {
        self.send(Request::Event(Box::new(Event::Heard(at)))).await
    }

    /// Sends the node's changed settings: its facts, its pod range, its DNS.
    pub async fn settings(&self, settings: Settings) -> Result<(), DriverEnd> {
        self.send(Request::Event(Box::new(Event::Settings(Box::new(settings))))).await
    }

    /// Evicts a pod from the node.
    pub async fn evict(&self, uid: String, eviction: Eviction) -> Result<(), DriverEnd> {
        self.send(Request::Event(Box::new(Event::Evict { uid, eviction }))).await
    }

    /// Notifies the loop whether the node's disk is nearly full.
    pub async fn disk_is_full(&self, is_full: bool) -> Result<(), DriverEnd> {
        self.send(Request::Event(Box::new(Event::DiskIsFull(is_full)))).await
    }

    /// The log of a container (of the pod's first container when none is named), or the reason why
    /// there is no log, in Kubernetes' wording.
    pub async fn logs(
        &self,
        namespace: &str,
        pod: &str,
        container: Option<&str>,
        options: &LogOptions,
    ) -> Result<LogStream, Missing> {
        let container = container.map(str::to_owned);
        let wanted = PodTarget::Log { container, previous: options.previous };
        let location = self.find(namespace, pod, wanted).await?;
        Ok(self.runtime.engine().logs(&location.id, options))
    }

    /// Finds a container or the sandbox of a pod on the host.
    pub async fn find(
        &self,
        namespace: &str,
        pod: &str,
        wanted: PodTarget,
    ) -> Result<Location, Missing> {
        let (answer, location) = oneshot::channel();
        let pod = (namespace.to_owned(), pod.to_owned());
        let ended = |_| Missing::Part(DriverEnd.to_string());
        self.send(Request::Find { pod, wanted, answer }).await.map_err(|DriverEnd| ended(()))?;
        location.await.map_err(|_| ended(()))?
    }

    /// The desired pods, each with its newest status.
    pub async fn described(&self) -> Result<Vec<Value>, DriverEnd> {
        let (answer, pods) = oneshot::channel();
        self.send(Request::Describe(answer)).await?;
        pods.await.map_err(|_| DriverEnd)
    }

    /// The runtime of the pods.
    pub fn runtime(&self) -> &PodRuntime<E> {
        &self.runtime
    }

    async fn send(&self, request: Request) -> Result<(), DriverEnd> {
        self.requests.send(request).await.map_err(|_| DriverEnd)
    }
}

/// Starts the loop. The receiver gets the changes that the loop sees; pods run even if no caller
/// reads them.
pub fn start<E: ContainerEngine>(
    runtime: PodRuntime<E>,
    settings: Settings,
) -> (PodsHandle<E>, mpsc::Receiver<Observation>, JoinHandle<()>) {
    let (requests, inbox) = mpsc::channel(REQUESTS);
    let (outbox, observations) = mpsc::channel(OBSERVATIONS);
    let (mut pods, first) = Pods::new(settings);
    pods.allocate_after(runtime.last_address().load());
    let driver = Driver {
        runtime: runtime.clone(),
        pods,
        clocks: clock::both(),
        inbox,
        outbox,
        statuses: BTreeMap::new(),
        events: VecDeque::new(),
        tasks: JoinSet::new(),
        watch: None,
    };
    let task = supervisor::spawn(driver.run(first));
    (PodsHandle { requests, runtime }, observations, task)
}

struct Driver<E> {
    runtime: PodRuntime<E>,
    pods: Pods,
    /// The clocks at the last event.
    clocks: Clocks,
    inbox: mpsc::Receiver<Request>,
    outbox: mpsc::Sender<Observation>,
    /// The newest report of each pod that waits for the reader.
    statuses: BTreeMap<String, ObservedPod>,
    events: VecDeque<ObservedEvent>,
    tasks: JoinSet<TaskResult>,
    watch: Option<BoxStream<'static, String>>,
}

/// The result of a task; a new connection to the engine comes with its watch.
struct TaskResult {
    event: Event,
    watch: Option<BoxStream<'static, String>>,
}

/// The reason why [`Driver::select`] returned.
enum Woken {
    Event(Event),
    Request(Request),
    /// An observation was handed over.
    Sent,
    End,
}

impl<E: ContainerEngine> Driver<E> {
    async fn run(mut self, first: Vec<Effect>) {
        self.begin(first);
        loop {
            let event = match self.select().await {
                Woken::Event(event) => event,
                Woken::Request(Request::Event(event)) => *event,
                Woken::Request(Request::Find { pod, wanted, answer }) => {
                    // The caller may be gone, and then needs no response.
                    let _gone = answer.send(self.pods.find(&pod.0, &pod.1, &wanted));
                    continue;
                }
                Woken::Request(Request::Describe(answer)) => {
                    let _gone = answer.send(self.pods.described());
                    continue;
                }
                Woken::Sent => continue,
                Woken::End => return,
            };
            self.apply(event);
        }
    }

    fn apply(&mut self, event: Event) {
        let earlier = std::mem::replace(&mut self.clocks, clock::both());
        let step = self.clocks.step_since(earlier);
        if let Some(ClockStep { from, to }) = step {
            tracing::warn!(
                event = "the clock was set", %from, %to,
                "the system clock jumped; check time synchronization on this node"
            );
        }
        for event in step.map(Event::ClockSet).into_iter().chain([event]) {
            let before = self.pods.last_address();
            let effects = self.pods.apply(event, self.clocks.now);
            if let Some(address) = self.pods.last_address().filter(|new| Some(*new) != before) {
                self.runtime.last_address().store(address);
            }
            self.begin(effects);
        }
    }

    /// Waits for the next event, and changes only queues.
    async fn select(&mut self) -> Woken {
        let wake = self.pods.wake();
        let passed = clock::both().uptime.saturating_sub(self.clocks.uptime);
        let sleep = wake.map(|at| at.since(self.clocks.now + passed));
        let waiting = !self.statuses.is_empty() || !self.events.is_empty();
        tokio::select! {
            biased;
            permit = self.outbox.reserve(), if waiting => {
                // The reader no longer exists: the pods continue to run, and their reports are
                // dropped.
                let Ok(permit) = permit else {
                    self.statuses.clear();
                    self.events.clear();
                    return Woken::Sent;
                };
                if let Some(next) = next_observation(&mut self.events, &mut self.statuses) {
                    permit.send(next);
                }
                Woken::Sent
            }
            request = self.inbox.recv() => request.map_or(Woken::End, Woken::Request),
            Some(done) = self.tasks.join_next() => match done {
                Ok(done) => {
                    if let Some(watch) = done.watch {
                        self.watch = Some(watch);
                    }
                    Woken::Event(done.event)
                }
                // After the panic of a task, its pod would stay busy forever, so the loop panics
                // too.
                Err(e) => std::panic::resume_unwind(e.into_panic()),
            },
            changed = next(&mut self.watch) => match changed {
                Some(uid) => Woken::Event(Event::Changed(uid)),
                None => {
                    self.watch = None;
                    Woken::Event(Event::Disconnected)
                }
            },
            () = sleep_or_never(sleep) => Woken::Event(Event::Tick),
        }
    }

    fn begin(&mut self, effects: Vec<Effect>) {
        for effect in effects {
            match effect {
                Effect::Report(pod) => {
                    // A newer report of the same pod replaces an older one that still waits.
                    self.statuses.insert(pod.uid.clone(), pod);
                }
                Effect::Tell(event) => {
                    tracing::info!(
                        pod = %event.regarding, reason = event.reason, "{}", event.message
                    );
                    if self.events.len() == EVENTS_KEPT {
                        self.events.pop_front();
                    }
                    self.events.push_back(event);
                }
                other => {
                    self.tasks.spawn(perform(self.runtime.clone(), other));
                }
            }
        }
    }
}

async fn next(watch: &mut Option<BoxStream<'static, String>>) -> Option<String> {
    match watch {
        Some(watch) => watch.next().await,
        None => std::future::pending().await,
    }
}

async fn sleep_or_never(span: Option<Duration>) {
    match span {
        // One millisecond more than the span, so that the clock has surely passed its end.
        Some(span) => tokio::time::sleep(span + Duration::from_millis(1)).await,
        None => std::future::pending().await,
    }
}

async fn perform<E: ContainerEngine>(runtime: PodRuntime<E>, effect: Effect) -> TaskResult {
    let plain = |event| TaskResult { event, watch: None };
    match effect {
        Effect::Connect { sequence, after } => {
            tokio::time::sleep(after).await;
            // The watch starts before the list, so one of the two sees every change.
            let (watch, result) = match runtime.engine().watch().await {
                Ok(watch) => (Some(watch), runtime.list(None).await),
                Err(e) => (None, Err(e)),
            };
            if let Err(e) = &result {
                tracing::warn!(error = %e, "container runtime");
            }
            TaskResult { event: Event::Listed { sequence, result }, watch }
        }
        Effect::List { sequence } => {
            plain(Event::Listed { sequence, result: runtime.list(None).await })
        }
        Effect::Do { want, step, ip, make, post_start, pod_ip } => {
            let result = match &step {
                Some(step) => {
                    let result = do_step(&runtime, &want, step, ip, make.as_ref()).await;
                    match (result, step, post_start) {
                        (Ok(None), Step::StartContainer { id, name }, Some(hook)) => {
                            post_started(&runtime, id, name, &hook, pod_ip).await
                        }
                        (result, ..) => result,
                    }
                }
                None => Ok(None),
            };
            let found = runtime.list(Some(&want.uid)).await;
            let found = found.map(|mut pods| pods.remove(&want.uid).map(Box::new));
            plain(Event::Stepped { uid: want.uid.clone(), step, result, found })
        }
        Effect::Image { image, pull, logins } => {
            let begun = Instant::now();
            let pulled = match pull {
                Some(_) => runtime.pull(&image, &logins).await,
                None => Ok(()),
            };
            let result = match pulled {
                Ok(()) => runtime.engine().find_image(&image).await,
                Err(e) => Err(e),
            };
            let took = begun.elapsed();
            plain(Event::Image { image, pulled: pull, took, result })
        }
        Effect::Stop { uid, id, hook, grace, signal, pod_ip } => {
            let hook_error = match &hook {
                Some(hook) => failure(
                    probes::run(runtime.engine(), probes::Purpose::Hook, hook, &id, pod_ip, grace)
                        .await,
                ),
                None => None,
            };
            let result = runtime.engine().terminate(&id, signal.as_deref()).await;
            plain(Event::Stopped { uid, id, hook: hook_error, result })
        }
        Effect::Probe { uid, id, kind, action, timeout, pod_ip } => {
            let outcome = probes::run(
                runtime.engine(),
                probes::Purpose::Probe,
                &action,
                &id,
                pod_ip,
                timeout,
            )
            .await;
            runtime.probes().count(&id, kind, &outcome);
            plain(Event::Probed { uid, id, kind, outcome })
        }
        Effect::Credential { want, need } => {
            let result = runtime.credential(&want, &need).await;
            if let Err(why) = &result {
                tracing::info!(
                    event = "no credential", pod = %want.key, %why,
                    "cannot obtain a credential that the pod needs"
                );
            }
            plain(Event::Credential { uid: want.uid.clone(), need, result })
        }
        Effect::Report(_) | Effect::Tell(_) => plain(Event::Tick),
    }
}

/// Events come before statuses: a controller that sees the end of a pod then has the reason, too.
fn next_observation(
    events: &mut VecDeque<ObservedEvent>,
    statuses: &mut BTreeMap<String, ObservedPod>,
) -> Option<Observation> {
    let event = events.pop_front().map(Observation::Event);
    event.or_else(|| statuses.pop_first().map(|(_, pod)| Observation::Pod(pod)))
}

fn failure(outcome: Outcome) -> Option<String> {
    match outcome {
        Outcome::Failure(why) => Some(format!("PreStopHook failed: {why}")),
        Outcome::Success | Outcome::Warning(_) | Outcome::Unknown => None,
    }
}

/// Runs a post-start hook. When the hook fails, the container is killed, as in Kubernetes.
async fn post_started<E: ContainerEngine>(
    runtime: &PodRuntime<E>,
    id: &str,
    name: &str,
    hook: &agent_core::pod::probe::Action,
    ip: Option<std::net::IpAddr>,
) -> Result<Option<String>, Error> {
    match probes::run(runtime.engine(), probes::Purpose::Hook, hook, id, ip, POST_START).await {
        Outcome::Success | Outcome::Warning(_) | Outcome::Unknown => Ok(None),
        Outcome::Failure(why) => {
            runtime.engine().kill(id).await?;
            Ok(Some(format!("PostStartHook of container {name} failed: {why}")))
        }
    }
}

async fn do_step<E: ContainerEngine>(
    runtime: &PodRuntime<E>,
    want: &Assignment,
    step: &Step,
    ip: Option<std::net::Ipv4Addr>,
    make: Option<&ContainerRequest>,
) -> Result<Option<String>, Error> {
    match (step, make) {
        (Step::StartSandbox { id }, None) => return runtime.start_sandbox(want, id).await,
        (Step::StartSandbox { id }, Some(make)) => {
            let start = runtime.start_sandbox(want, id);
            let (started, created) = tokio::join!(start, runtime.create_container(want, make));
            if let Err(error) = created {
                // The container is created again in its own step, which reports the error.
                tracing::debug!(event = "container not created early", pod = %want.key, %error);
            }
            return started;
        }
        (Step::StartContainer { id, .. }, _) => return runtime.start_container(want, id).await,
        (Step::WriteVolumes, _) => runtime.write_volumes(want).await,
        (Step::CreateSandbox, _) => runtime.create_sandbox(want, ip).await,
        (Step::CreateContainer { .. }, Some(make)) => runtime.create_container(want, make).await,
        (Step::Resize { id, limits, .. }, _) => runtime.resize_container(want, id, limits).await,
        (Step::Kill { id }, _) => runtime.engine().kill(id).await,
        (Step::RemoveContainer { id }, _) => runtime.engine().remove(id).await,
        (Step::RemoveSandbox { id }, _) => runtime.remove_sandbox(id).await,
        (Step::RemoveDirectory, _) => runtime.remove_directory(&want.uid).await,
        // `Pods` carries out the other steps itself.
        _ => Ok(()),
    }?;
    Ok(None)
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::Pod;

    use super::*;

    /// A revert commit states why its pods terminated, so the leader must receive the reason first.
    #[test]
    fn events_are_reported_before_pod_status() {
        let key = model::Key::of::<Pod>("shop", "web-1");
        let event = ObservedEvent {
            regarding: key.clone(),
            uid: "u".to_owned(),
            warning: true,
            reason: "Crashed".to_owned(),
            message: "exit code 3".to_owned(),
            at: Timestamp(0),
        };
        let pod = ObservedPod { key, uid: "u".to_owned(), status: Box::default(), gone: false };
        let mut events = VecDeque::from([event.clone()]);
        let mut statuses = BTreeMap::from([("u".to_owned(), pod.clone())]);
        let mut next = || next_observation(&mut events, &mut statuses);
        assert_eq!(next(), Some(Observation::Event(event)));
        assert_eq!(next(), Some(Observation::Pod(pod)));
        assert_eq!(next(), None);
    }
}
