//! The next step of one pod.

use std::time::Duration;

use model::Timestamp;

use super::{
    assignment::{Assignment, ContainerSpec, Goal, Role},
    backoff,
    backoff::go_duration,
    deadline, probe,
    progress::{init_done, initialized, is_over, restarts},
    pull_policy::PullPolicy,
    resources::Limits,
    state::{Container, Exit, Image, PodState, SANDBOX, State},
};

/// The time after which a killed container that still runs is killed again. Docker needs some 100
/// ms; ten seconds do not disturb a busy daemon.
const KILL_AGAIN: Duration = Duration::from_secs(10);
/// How long the status shows the error of a failed pull, before it shows the wait for the next.
const PULL_ERROR_SHOWN: Duration = Duration::from_secs(2);
/// Maximum containers kept for one name: the newest, and the previous one for its state and logs.
const CONTAINERS_KEPT: usize = 2;
/// The reason of a waiting container that has no other reason.
pub(crate) const CREATING: &str = "ContainerCreating";

/// The end of the message when the agent stops a pod that may run on only one node at a time.
const HELD: &str =
    ": this node has lost contact with the servers, and the pod may be rescheduled to another node";

/// One step for one pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Write the desired content of the volumes to disk.
    WriteVolumes,
    /// Create the sandbox, with an address.
    CreateSandbox,
    /// Start the sandbox.
    StartSandbox {
        /// Docker's id.
        id: String,
    },
    /// Search for an image on the node.
    FindImage {
        /// The image's reference.
        image: String,
    },
    /// Pull an image.
    PullImage {
        /// The image's reference.
        image: String,
        /// The container that needs the image.
        container: String,
        /// The attempt of the container that needs the image.
        attempt: u32,
    },
    /// Create a container.
    CreateContainer {
        /// The container's name.
        name: String,
        /// The number of earlier restarts of the container.
        attempt: u32,
        /// The delay before the container's next restart.
        backoff: Duration,
    },
    /// Start the container.
    StartContainer {
        /// The container's name.
        name: String,
        /// Docker's id.
        id: String,
    },
    /// Set new limits on a running container.
    Resize {
        /// The container's name.
        name: String,
        /// Docker's id.
        id: String,
        /// The limits to set.
        limits: Limits,
    },
    /// Ask a container to stop: run its hook, then send its signal. Does not wait for the end.
    Stop {
        /// The container's name.
        name: String,
        /// Docker's id.
        id: String,
        /// The time that the container has to stop.
        grace: Duration,
        /// Kubernetes' message for the `Killing` event.
        why: String,
    },
    /// Kill a container or sandbox immediately.
    Kill {
        /// Docker's id.
        id: String,
    },
    /// Remove an exited container.
    RemoveContainer {
        /// Docker's id.
        id: String,
    },
    /// Remove the sandbox, running or not, which frees its address.
    RemoveSandbox {
        /// Docker's id.
        id: String,
    },
    /// Remove the pod's directory with its volumes.
    RemoveDirectory,
    /// Report to the server that the node has nothing left of the pod.
    ReportGone,
    /// Wait until this time, or until the pod's state or assignment changes.
    Wait(Option<Timestamp>),
    /// No step is needed until the pod's state or assignment changes.
    Settled,
}

/// Returns the next step that brings one pod closer to its assignment.
///
/// Each call returns one step. The agent does the step, reads the pod's state and calls again, so a
/// crash between steps loses nothing. `now` only matters for back-off, grace periods and deadlines.
/// The parts of a pod start in this order: volumes, sandbox, init containers one after the other,
/// then the other containers (kubernetes.io/docs/concepts/workloads/pods/pod-lifecycle).
pub fn next_step(want: &Assignment, seen: &PodState, now: Timestamp) -> Step {
    match want.wanted {
        Goal::Gone => remove(want, seen, now),
        Goal::Ended | Goal::Held => end(want, seen, now),
        Goal::Running if is_over(want, seen) => end(want, seen, now),
        Goal::Running if want.eviction.is_some() => end(want, seen, now),
        Goal::Running if deadline::is_exceeded(want, seen, now) => end(want, seen, now),
        Goal::Running => bounded(start(want, seen, now), deadline::until(want, seen, now)),
    }
}

/// Limits the time of a waiting step to the pod's deadline.
fn bounded(step: Step, until: Option<Timestamp>) -> Step {
    match (step, until) {
        (Step::Wait(None) | Step::Settled, Some(until)) => Step::Wait(Some(until)),
        (Step::Wait(Some(at)), Some(until)) => Step::Wait(Some(at.min(until))),
        (step, _) => step,
    }
}

// --- starting ---

fn start(want: &Assignment, seen: &PodState, now: Timestamp) -> Step {
    if volumes_differ(want, seen) {
        return after_failure(seen, SANDBOX, now).unwrap_or(Step::WriteVolumes);
    }
    match &seen.sandbox {
        None => begin(want, seen, now),
        Some(sandbox) => match sandbox.state {
            State::Created => {
                let id = sandbox.id.clone();
                after_failure(seen, SANDBOX, now).unwrap_or(Step::StartSandbox { id })
            }
            State::Running(_) => run(want, seen, now),
            // The network namespace of these containers gets no traffic any more.
            State::Exited(_) => {
                let why = "Pod sandbox changed, it will be killed and re-created.";
                let id = sandbox.id.clone();
                stop(want, seen, now, |_, _| Some(why.into())).unwrap_or(Step::RemoveSandbox { id })
            }
        },
    }
}

/// Whether a volume on disk differs from the desired one. A volume that cannot be created yet
/// delays a new pod ([`begin`]), but does not disturb a running pod.
fn volumes_differ(want: &Assignment, seen: &PodState) -> bool {
    let differs = |v: &crate::storage::volumes::VolumeSpec| {
        v.source.is_ok() && seen.volumes.get(&v.name) != Some(&v.hash())
    };
    want.volumes.iter().any(differs)
}

fn begin(want: &Assignment, seen: &PodState, now: Timestamp) -> Step {
    let stray = stop(want, seen, now, |_, _| Some("Stopping container without sandbox".into()));
    if let Some(step) = stray {
        return step;
    }
    if want.volumes.iter().any(|v| v.source.is_err()) {
        return Step::Wait(None);
    }
    if (!seen.network_ready || seen.awaits_policies) && !want.sandbox.host_network {
        return Step::Wait(None);
    }
    if let Some(step) = after_failure(seen, SANDBOX, now) {
        return step;
    }
    // The agent looks up the images while it creates the sandbox.
    let is_unknown = |image: &&str| matches!(seen.images.get(*image), None | Some(Image::Unknown));
    match want.images().find(is_unknown) {
        Some(image) => Step::FindImage { image: image.to_owned() },
        None => Step::CreateSandbox,
    }
}

/// Waits until a failed step may be tried again.
fn after_failure(seen: &PodState, name: &str, now: Timestamp) -> Option<Step> {
    let failure = seen.memory.failures.get(name)?;
    let until = failure.at + backoff::of_failures(failure.count);
    (now < until).then_some(Step::Wait(Some(until)))
}

fn run(want: &Assignment, seen: &PodState, now: Timestamp) -> Step {
    if let Some(id) = surplus(seen) {
        return Step::RemoveContainer { id };
    }
    let mut wake = None;
    match stop(want, seen, now, |name, c| condemned(want, seen, name, c)) {
        // When all containers restart, the first one starts after the last one has stopped.
        Some(step) if seen.all().any(|(_, c)| c.state.is_running() && seen.restarts(c)) => {
            return step;
        }
        Some(Step::Wait(until)) => wake = earlier(wake, until),
        Some(step) => return step,
        None => {}
    }
    if let Some(step) = resize(want, seen, now) {
        match step {
            Step::Wait(until) => wake = earlier(wake, until),
            step => return step,
        }
    }
    // Ephemeral containers are for debugging, so they start even while the pod initializes.
    for spec in want.ephemeral.iter().filter(|spec| target_runs(spec, seen)) {
        match container_next(want, spec, seen, now) {
            Next::Step(step) => return step,
            Next::Blocked { until, .. } => wake = earlier(wake, until),
            Next::Nothing => {}
        }
    }
    let initialized = initialized(want, seen);
    for spec in &want.init {
        if initialized && spec.role == Role::Init {
            continue;
        }
        match container_next(want, spec, seen, now) {
            Next::Step(step) => return step,
            Next::Blocked { until, .. } => wake = earlier(wake, until),
            Next::Nothing => {}
        }
        if !initialized && !init_done(spec, seen) {
            return Step::Wait(wake);
        }
    }
    for spec in &want.app {
        match container_next(want, spec, seen, now) {
            Next::Step(step) => return step,
            Next::Blocked { until, .. } => wake = earlier(wake, until),
            Next::Nothing => {}
        }
    }
    if wake.is_some() { Step::Wait(wake) } else { Step::Settled }
}

/// Whether the target of an ephemeral container runs; true for a container without a target.
fn target_runs(spec: &ContainerSpec, seen: &PodState) -> bool {
    let runs = |name: &String| seen.current(name).is_some_and(|c| c.state.is_running());
    spec.target.as_ref().is_none_or(runs)
}

/// Gives a running container its new limits; a container that must restart for them is stopped
/// instead ([`condemned`]).
fn resize(want: &Assignment, seen: &PodState, now: Timestamp) -> Option<Step> {
    let (name, id, limits) = want.containers().find_map(|spec| {
        let current = seen.current(&spec.name)?;
        let differs = resized(want, spec, current, seen)?;
        (differs == ResizeMethod::InPlace)
            .then(|| (spec.name.clone(), current.id.clone(), spec.limits))
    })?;
    let failed = after_failure(seen, &resize_subject(&name), now);
    Some(failed.unwrap_or(Step::Resize { name, id, limits }))
}

/// The name under which a failed resize is remembered; no container can have this name.
pub fn resize_subject(name: &str) -> String {
    format!("{name}/resize")
}

/// The way in which a container gets new limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ResizeMethod {
    InPlace,
    ByRestart,
}

/// The way to resize a running container whose limits differ from the desired ones.
fn resized(
    want: &Assignment,
    spec: &ContainerSpec,
    container: &Container,
    seen: &PodState,
) -> Option<ResizeMethod> {
    let has = container.limits.filter(|_| container.state.is_running())?;
    let (cpu, memory) = has.differ(&spec.limits);
    let is_applied = seen.memory.resized.get(&container.id) == Some(&spec.limits);
    if !cpu && !memory || is_applied || want.infeasible.is_some() {
        return None;
    }
    let restarts = cpu && spec.resize_restarts.0 || memory && spec.resize_restarts.1;
    Some(if restarts { ResizeMethod::ByRestart } else { ResizeMethod::InPlace })
}

/// Whether a running container waits for new limits.
pub fn resizing(want: &Assignment, seen: &PodState) -> bool {
    want.containers().any(|spec| {
        let current = seen.current(&spec.name);
        current.is_some_and(|current| resized(want, spec, current, seen).is_some())
    })
}

/// The id of the oldest container of a name that has more than [`CONTAINERS_KEPT`]. The container
/// whose exit restarts the pod is kept, because it determines which others are older.
fn surplus(seen: &PodState) -> Option<String> {
    let is_cause =
        |c: &Container| c.state.exit().is_some_and(|exit| Some(exit.finished) == seen.restarted);
    let older = |list: &Vec<Container>| list.len().saturating_sub(CONTAINERS_KEPT);
    let mut surplus = seen.containers.values().flat_map(|list| &list[..older(list)]);
    surplus.find(|c| !c.state.is_running() && !is_cause(c)).map(|c| c.id.clone())
}

/// The reason why a running container must stop although its pod keeps running.
fn condemned(
    want: &Assignment,
    seen: &PodState,
    name: &str,
    container: &Container,
) -> Option<String> {
    if seen.restarts(container) && want.container(name).is_some() {
        return Some(format!("Container {name} will be restarted with all containers of the pod"));
    }
    let current = seen.current(name).is_some_and(|c| c.id == container.id);
    let Some(spec) = want.container(name).filter(|_| current) else {
        return Some(format!("Stopping container {name}"));
    };
    let failed = |kind| seen.probe_result(&container.id, kind) == Some(false);
    if failed(probe::Kind::Startup) {
        return Some(format!("Container {name} failed startup probe, will be restarted"));
    }
    if failed(probe::Kind::Liveness) {
        return Some(format!("Container {name} failed liveness probe, will be restarted"));
    }
    if resized(want, spec, container, seen) == Some(ResizeMethod::ByRestart) {
        return Some(format!("Container {name} resize requires restart"));
    }
    spec.replaces(container)
        .then(|| format!("Container {name} definition changed, will be restarted"))
}

/// The next step of one container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Next {
    /// No step: the container is running, or has exited and will not be restarted.
    Nothing,
    /// The next step.
    Step(Step),
    /// The container waits.
    Blocked {
        /// Kubernetes' reason, in one word.
        reason: String,
        /// Kubernetes' message, in one sentence; may be empty.
        message: String,
        /// The time at which the wait ends; `None` when it ends with another event.
        until: Option<Timestamp>,
    },
}

/// The next step of one container of a pod with a running sandbox.
pub fn container_next(
    want: &Assignment,
    spec: &ContainerSpec,
    seen: &PodState,
    now: Timestamp,
) -> Next {
    let Some(newest) = seen.newest(&spec.name) else {
        return launch(spec, seen, now, 0, Duration::ZERO);
    };
    let current = seen.current(&spec.name).is_some();
    match &newest.state {
        State::Running(_) => Next::Nothing,
        State::Created if current => {
            let id = newest.id.clone();
            Next::Step(Step::StartContainer { name: spec.name.clone(), id })
        }
        // The container was created for an earlier sandbox and never started.
        State::Created => Next::Step(Step::RemoveContainer { id: newest.id.clone() }),
        State::Exited(exit) => {
            // A new sandbox runs every init container again, however it ended in the old sandbox.
            let again = match spec.role {
                Role::Ephemeral => false,
                Role::Init => !current,
                Role::Sidecar | Role::App => seen.restarts(newest),
            };
            if !again && !restarts(spec, exit) {
                return Next::Nothing;
            }
            if again && exit.code == 0 {
                let attempt = newest.attempt.saturating_add(1);
                return launch(spec, seen, now, attempt, newest.backoff);
            }
            relaunch(want, spec, seen, now, newest, exit)
        }
    }
}

fn relaunch(
    want: &Assignment,
    spec: &ContainerSpec,
    seen: &PodState,
    now: Timestamp,
    dead: &Container,
    exit: &Exit,
) -> Next {
    let ran = exit.finished.since(exit.started);
    let delay = backoff::before_restart(dead.backoff, ran);
    let until = seen.memory.engine_time(exit.finished, now) + delay;
    if now < until {
        let message = format!(
            "back-off {} restarting failed container={} pod={}_{}({})",
            go_duration(delay),
            spec.name,
            want.key.name,
            want.key.namespace,
            want.uid
        );
        return Next::Blocked { reason: "CrashLoopBackOff".into(), message, until: Some(until) };
    }
    launch(spec, seen, now, dead.attempt.saturating_add(1), backoff::after(delay))
}

fn launch(
    spec: &ContainerSpec,
    seen: &PodState,
    now: Timestamp,
    attempt: u32,
    backoff: Duration,
) -> Next {
    let own = ImageNeed { subject: spec.name.clone(), image: &spec.image, pull: spec.pull };
    let shown = spec.volume_images.iter().map(|v| ImageNeed {
        // No container can have this name.
        subject: format!("{}/{}", spec.name, v.volume),
        image: &v.image,
        pull: v.pull,
    });
    let mut needed = std::iter::once(own).chain(shown);
    if let Some(next) = needed.find_map(|image| image_next(&image, seen, now, attempt)) {
        return next;
    }
    if let Some(message) = spec.refusal(seen.images.get(&spec.image)) {
        let reason = "CreateContainerConfigError".into();
        return Next::Blocked { reason, message, until: None };
    }
    if let Some(f) = seen.memory.failures.get(&spec.name) {
        let until = f.at + backoff::of_failures(f.count);
        if now < until {
            let (reason, message) = (f.reason.clone(), f.message.clone());
            return Next::Blocked { reason, message, until: Some(until) };
        }
    }
    Next::Step(Step::CreateContainer { name: spec.name.clone(), attempt, backoff })
}

/// An image that a container needs, and the name under which its pulls are remembered.
struct ImageNeed<'a> {
    subject: String,
    image: &'a str,
    pull: PullPolicy,
}

/// The next step for an image before the container can be created; `None` when the image is
/// present.
fn image_next(
    needed: &ImageNeed<'_>,
    seen: &PodState,
    now: Timestamp,
    attempt: u32,
) -> Option<Next> {
    let image = needed.image.to_owned();
    let pulled = seen.memory.pulled.contains(&(needed.subject.clone(), attempt));
    let pull = || {
        let container = needed.subject.clone();
        Next::Step(Step::PullImage { image: image.clone(), container, attempt })
    };
    let blocked = |reason: &str, message: String, until| {
        Some(Next::Blocked { reason: reason.into(), message, until })
    };
    match seen.images.get(needed.image).unwrap_or(&Image::Unknown) {
        Image::Unknown => Some(Next::Step(Step::FindImage { image })),
        Image::Busy { .. } => blocked(CREATING, String::new(), None),
        Image::Failed { message, count, at } => {
            let (shown, until) = (*at + PULL_ERROR_SHOWN, *at + backoff::of_failures(*count));
            if now >= until {
                Some(pull())
            } else if now < shown {
                blocked("ErrImagePull", message.clone(), Some(shown))
            } else {
                let text = format!("Back-off pulling image {image:?}: ErrImagePull: {message}");
                blocked("ImagePullBackOff", text, Some(until))
            }
        }
        Image::Present { .. } if needed.pull == PullPolicy::Always && !pulled => Some(pull()),
        Image::Present { .. } => None,
        Image::Absent if needed.pull == PullPolicy::Never => {
            let text =
                format!("Container image {image:?} is not present with pull policy of Never");
            blocked("ErrImageNeverPull", text, None)
        }
        Image::Absent => Some(pull()),
    }
}

// --- stopping ---

/// The steps for a terminated pod: its sidecars and its sandbox stop, which frees the address. The
/// containers, for their logs, and the volumes are kept while the disk has free space.
fn end(want: &Assignment, seen: &PodState, now: Timestamp) -> Step {
    if let Some(step) = stop_all(want, seen, now) {
        return step;
    }
    if let Some(sandbox) = seen.sandbox.as_ref().filter(|sandbox| sandbox.state.is_running()) {
        return kill_again(seen, &sandbox.id, now);
    }
    // An evicted pod has ended, even if the servers do not know it yet.
    let is_over = want.wanted == Goal::Ended || want.eviction.is_some();
    match seen.all().next() {
        _ if !is_over || !seen.disk_is_full => Step::Settled,
        Some((_, dead)) => Step::RemoveContainer { id: dead.id.clone() },
        None if seen.directory => Step::RemoveDirectory,
        None => Step::Settled,
    }
}

fn remove(want: &Assignment, seen: &PodState, now: Timestamp) -> Step {
    if let Some(step) = stop_all(want, seen, now) {
        return step;
    }
    if let Some((_, c)) = seen.all().next() {
        return Step::RemoveContainer { id: c.id.clone() };
    }
    if let Some(sandbox) = &seen.sandbox {
        // The sandbox has no work of its own to finish, so it is removed while it runs.
        return Step::RemoveSandbox { id: sandbox.id.clone() };
    }
    if seen.directory { Step::RemoveDirectory } else { Step::ReportGone }
}

/// Kills a container, and kills it again when it still runs after [`KILL_AGAIN`].
fn kill_again(seen: &PodState, id: &str, now: Timestamp) -> Step {
    let killed = seen.memory.stopping.get(id).and_then(|s| s.killed);
    match killed.map(|k| k + KILL_AGAIN) {
        Some(again) if now < again => Step::Wait(Some(again)),
        _ => Step::Kill { id: id.to_owned() },
    }
}

/// Stops all containers: the sidecars last, in the reverse order of their start.
fn stop_all(want: &Assignment, seen: &PodState, now: Timestamp) -> Option<Step> {
    let held = if want.wanted == Goal::Held { HELD } else { "" };
    let why = |name: &str| Some(format!("Stopping container {name}{held}"));
    let is_sidecar =
        |name: &str| want.container(name).is_some_and(|spec| spec.role == Role::Sidecar);
    let others = stop(want, seen, now, |name, _| why(name).filter(|_| !is_sidecar(name)));
    if others.is_some() {
        return others;
    }
    let sidecars = want.init.iter().rev().filter(|c| c.role == Role::Sidecar);
    for sidecar in sidecars {
        let step = stop(want, seen, now, |name, _| why(name).filter(|_| name == sidecar.name));
        if step.is_some() {
            return step;
        }
    }
    None
}

/// Stops the running containers for which `why` has a reason, all at the same time; `None` when no
/// such container runs.
fn stop(
    want: &Assignment,
    seen: &PodState,
    now: Timestamp,
    why: impl Fn(&str, &Container) -> Option<String>,
) -> Option<Step> {
    let running = seen.all().filter(|(_, c)| c.state.is_running());
    let mut wake = None;
    for (name, container) in running {
        let Some(why) = why(name, container) else { continue };
        let id = container.id.clone();
        let Some(stopping) = seen.memory.stopping.get(&id) else {
            let grace = grace(want, seen, name, container);
            return Some(Step::Stop { name: name.to_owned(), id, grace, why });
        };
        let next = match stopping.killed {
            Some(killed) => killed + KILL_AGAIN,
            None => want.stop_by.map_or(stopping.deadline, |by| by.min(stopping.deadline)),
        };
        if now >= next {
            return Some(Step::Kill { id });
        }
        wake = earlier(wake, Some(next));
    }
    wake.map(|at| Step::Wait(Some(at)))
}

/// The grace period of a container: that of the failed probe, if the probe has one, else that of
/// the pod. In a pod that is being deleted, it is the grace period of the deletion.
fn grace(want: &Assignment, seen: &PodState, name: &str, container: &Container) -> Duration {
    let own = |kind| {
        let failed = seen.probe_result(&container.id, kind) == Some(false);
        want.container(name)?.probes.get(&kind)?.grace.filter(|_| failed)
    };
    match want.wanted {
        Goal::Gone => want.grace,
        _ => own(probe::Kind::Startup).or(own(probe::Kind::Liveness)).unwrap_or(want.grace),
    }
}

fn earlier(one: Option<Timestamp>, other: Option<Timestamp>) -> Option<Timestamp> {
    one.into_iter().chain(other).min()
}
