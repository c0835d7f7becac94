//! A pod's status, as the kubelet would write it.

use std::collections::BTreeMap;

use k8s_openapi::{
    api::core::v1::{
        self as core, ContainerState, ContainerStateRunning, ContainerStateTerminated,
        ContainerStateWaiting, ContainerStatus, HostIP, PodCondition, PodIP, PodStatus,
        ResourceRequirements,
    },
    apimachinery::pkg::api::resource::Quantity,
};
use kinds::rejected_at;
use model::Timestamp;

use super::{
    assignment::{Assignment, ContainerSpec, Goal, Role},
    deadline, probe,
    progress::{initialized, is_started, restarts},
    state::{Container, Exit, Image, PodState, SANDBOX, State},
    step::{CREATING, Next, container_next, resize_subject, resizing},
};

const DISRUPTED: &str = "DisruptionTarget";

/// The status of one pod. The phase never moves back, and a condition keeps the time of its last
/// change (kubernetes.io/docs/concepts/workloads/pods/pod-lifecycle).
pub fn status(want: &Assignment, seen: &PodState, now: Timestamp) -> PodStatus {
    if let Some(refused) = seen.previous.as_ref().filter(|s| rejected_at(s).is_some()) {
        return refused.clone();
    }
    let init = statuses(want, &want.init, seen, now);
    let app = statuses(want, &want.app, seen, now);
    let ephemeral = statuses(want, &want.ephemeral, seen, now);
    let ending = ending(want, seen, now);
    let now_is = match ending.is_some() && !seen.all().any(|(_, c)| c.state.is_running()) {
        true => "Failed",
        false => phase(want, seen, &init, &app),
    };
    let phase = forward(previous_phase(seen), now_is);
    let sandbox = seen.sandbox.as_ref().filter(|s| s.state.is_running());
    let ips = match want.sandbox.host_network {
        true => want.host_ips,
        false => sandbox.map(|s| s.ips).unwrap_or_default(),
    };
    let ips: Vec<PodIP> = ips.iter().map(|ip| PodIP { ip: ip.to_string() }).collect();
    // A pod keeps its last address when it is being deleted or has ended, and while its sandbox is
    // started again. A new sandbox may have another address, but a status without any comes first.
    let before = seen.previous.as_ref();
    let ips = Some(ips).filter(|ips| !ips.is_empty()).or_else(|| {
        let starts = seen.sandbox.as_ref().is_some_and(|s| s.state == State::Created);
        let over = want.wanted != Goal::Running || matches!(phase, "Succeeded" | "Failed");
        let keeps = starts || over;
        before.filter(|_| keeps).and_then(|p| p.pod_ips.clone())
    });
    let host_ips: Vec<_> = want.host_ips.iter().map(|ip| HostIP { ip: ip.to_string() }).collect();
    let mut conditions = conditions(want, seen, phase, &init, &app, now);
    conditions.extend(disruption(want, &conditions, seen, now));
    let (reason, message) = why_over(seen, phase, ending);
    PodStatus {
        phase: Some(phase.to_owned()),
        reason,
        message,
        conditions: Some(conditions),
        container_statuses: Some(app),
        init_container_statuses: Some(init).filter(|list| !list.is_empty()),
        ephemeral_container_statuses: Some(ephemeral).filter(|list| !list.is_empty()),
        host_ip: host_ips.first().map(|host| host.ip.clone()),
        host_ips: Some(host_ips),
        pod_ip: ips.as_ref().and_then(|ips| Some(ips.first()?.ip.clone())),
        pod_ips: ips,
        qos_class: Some(want.qos.as_str().to_owned()),
        start_time: before
            .and_then(|p| p.start_time.clone())
            .or_else(|| seen.start_time.map(Timestamp::to_time)),
        observed_generation: want.object.as_ref().and_then(|o| o.meta().generation),
        ..PodStatus::default()
    }
}

/// The reason and message of a pod that must terminate although its containers would keep running.
fn ending<'a>(want: &'a Assignment, seen: &PodState, now: Timestamp) -> Option<(&'a str, &'a str)> {
    if want.wanted != Goal::Running {
        return None;
    }
    let eviction = want
        .eviction
        .as_ref()
        .map(|eviction| (eviction.reason.as_str(), eviction.message.as_str()));
    let is_late = || deadline::is_exceeded(want, seen, now);
    eviction.or_else(|| is_late().then_some((deadline::EXCEEDED, deadline::EXCEEDED_TEXT)))
}

/// The condition that tells controllers that the pod was disrupted and did not fail on its own.
fn disruption(
    want: &Assignment,
    others: &[PodCondition],
    seen: &PodState,
    now: Timestamp,
) -> Option<PodCondition> {
    let eviction = want.eviction.as_ref()?;
    let (reason, message) = ("TerminationByKubelet", eviction.message.clone());
    let is_known = others.iter().any(|condition| condition.type_ == DISRUPTED);
    let state = ConditionState { reason, message, ..yes() };
    (!is_known).then(|| condition(DISRUPTED, state, seen, now))
}

/// The reason and message of a pod that has ended; once set, they stay.
fn why_over(
    seen: &PodState,
    phase: &str,
    ending: Option<(&str, &str)>,
) -> (Option<String>, Option<String>) {
    let over = |phase: &str| matches!(phase, "Succeeded" | "Failed");
    match &seen.previous {
        Some(before) if over(previous_phase(seen)) => {
            (before.reason.clone(), before.message.clone())
        }
        _ => match ending.filter(|_| phase == "Failed") {
            Some((reason, message)) => (Some(reason.to_owned()), Some(message.to_owned())),
            None => (None, None),
        },
    }
}

fn previous_phase(seen: &PodState) -> &str {
    seen.previous.as_ref().and_then(|p| p.phase.as_deref()).unwrap_or("Pending")
}

/// The next phase; phases only move forward: `Pending` → `Running` → `Succeeded` or `Failed`.
fn forward(before: &str, now: &'static str) -> &'static str {
    match (before, now) {
        ("Succeeded", _) => "Succeeded",
        ("Failed", _) => "Failed",
        ("Running", "Pending") => "Running",
        _ => now,
    }
}

fn phase(
    want: &Assignment,
    seen: &PodState,
    init: &[ContainerStatus],
    app: &[ContainerStatus],
) -> &'static str {
    let last = |s: &ContainerStatus| {
        terminated(s.state.as_ref()).or(terminated(s.last_state.as_ref())).cloned()
    };
    if !initialized(want, seen) {
        let failed = |(spec, s): (&ContainerSpec, &ContainerStatus)| {
            let end = last(s).filter(|t| t.exit_code != 0);
            spec.role == Role::Init && end.is_some_and(|t| !restarts(spec, &exit_of(&t)))
        };
        if want.init.iter().zip(init).any(failed) {
            return "Failed";
        }
        if app.iter().all(|s| last(s).is_none()) {
            return "Pending";
        }
    }
    let running = app.iter().filter(|s| is_running(s)).count();
    let ends: Vec<_> = app.iter().filter(|s| !is_running(s)).map(last).collect();
    if ends.iter().any(Option::is_none) {
        return "Pending";
    }
    let succeeded = ends.iter().flatten().all(|t| t.exit_code == 0);
    let starts_again = |(spec, s): (&ContainerSpec, &ContainerStatus)| {
        !is_running(s) && last(s).is_some_and(|t| restarts(spec, &exit_of(&t)))
    };
    // A pod that is being deleted ends even if its containers would otherwise be restarted.
    let goes_on = want.wanted != Goal::Gone && want.app.iter().zip(app).any(starts_again);
    match running > 0 || goes_on {
        true => "Running",
        false if succeeded => "Succeeded",
        false => "Failed",
    }
}

/// The end of a container, with the exit code from its status.
fn exit_of(end: &ContainerStateTerminated) -> Exit {
    Exit { code: end.exit_code, ..Exit::default() }
}

fn terminated(state: Option<&ContainerState>) -> Option<&ContainerStateTerminated> {
    state?.terminated.as_ref()
}

fn is_running(status: &ContainerStatus) -> bool {
    status.state.as_ref().is_some_and(|s| s.running.is_some())
}

// --- containers ---

fn statuses(
    want: &Assignment,
    specs: &[ContainerSpec],
    seen: &PodState,
    now: Timestamp,
) -> Vec<ContainerStatus> {
    specs.iter().map(|spec| container_status(want, spec, seen, now)).collect()
}

fn container_status(
    want: &Assignment,
    spec: &ContainerSpec,
    seen: &PodState,
    now: Timestamp,
) -> ContainerStatus {
    let Some(newest) = seen.newest(&spec.name) else {
        return never_seen(want, spec, seen, now);
    };
    let exits = || {
        let list = seen.containers.get(&spec.name).into_iter().flatten();
        list.rev().filter_map(|c| c.state.exit().map(|e| ended(spec, c, e)))
    };
    let waiting = || waiting(want, spec, seen, now);
    let (state, last) = match &newest.state {
        State::Running(since) => (running(*since), exits().next()),
        State::Created => (waiting(), exits().next()),
        State::Exited(exit) => match wait_reason(want, spec, seen, now) {
            Some(_) => (waiting(), exits().next()),
            None => (ended(spec, newest, exit), exits().nth(1)),
        },
    };
    ContainerStatus {
        name: spec.name.clone(),
        image: spec.image.clone(),
        image_id: image_id(spec, newest, seen),
        container_id: Some(docker_id(&newest.id)),
        ready: is_ready(want, spec, newest, seen),
        started: Some(is_started(spec, newest, seen)),
        restart_count: i32::try_from(newest.attempt).unwrap_or(i32::MAX),
        state: Some(state),
        last_state: Some(last.unwrap_or_default()),
        resources: resources(want, spec, newest, seen),
        allocated_resources: requests(want, spec),
        ..ContainerStatus::default()
    }
}

/// The desired resources of a container, or the last reported ones until its limits match.
fn resources(
    want: &Assignment,
    spec: &ContainerSpec,
    newest: &Container,
    seen: &PodState,
) -> Option<ResourceRequirements> {
    let declared = declared(want, spec)?.resources.clone();
    let has = newest.limits.filter(|_| newest.state.is_running());
    if has.is_none_or(|has| has.differ(&spec.limits) == (false, false)) {
        return declared;
    }
    let lists = seen.previous.iter().flat_map(|p| p.container_statuses.iter().flatten());
    let before = lists.into_iter().find(|s| s.name == spec.name);
    before.and_then(|before| before.resources.clone())
}

fn requests(want: &Assignment, spec: &ContainerSpec) -> Option<BTreeMap<String, Quantity>> {
    declared(want, spec)?.resources.as_ref()?.requests.clone()
}

/// The container in the pod's object.
fn declared<'a>(want: &'a Assignment, spec: &ContainerSpec) -> Option<&'a core::Container> {
    let pod = want.pod()?.spec.as_ref()?;
    let all = pod.containers.iter().chain(pod.init_containers.iter().flatten());
    all.into_iter().find(|c| c.name == spec.name)
}

/// The status of a container that is not on the node: it was not created yet, or it was removed
/// because the pod is being deleted or has ended.
fn never_seen(
    want: &Assignment,
    spec: &ContainerSpec,
    seen: &PodState,
    now: Timestamp,
) -> ContainerStatus {
    let before = seen.previous.as_ref();
    let before = before.into_iter().flat_map(|p| {
        let main = p.container_statuses.iter().chain(&p.init_container_statuses);
        main.chain(&p.ephemeral_container_statuses).flatten()
    });
    let before = before.into_iter().find(|s| s.name == spec.name);
    if (want.wanted != Goal::Running || want.eviction.is_some())
        && let Some(before) = before
    {
        return removed_status(before);
    }
    ContainerStatus {
        name: spec.name.clone(),
        image: spec.image.clone(),
        started: Some(false),
        state: Some(waiting(want, spec, seen, now)),
        last_state: Some(ContainerState::default()),
        ..ContainerStatus::default()
    }
}

/// The status of a removed container. If it was running when last seen, its exit code is lost.
fn removed_status(before: &ContainerStatus) -> ContainerStatus {
    let mut status = before.clone();
    status.ready = false;
    status.started = Some(false);
    if is_running(before) {
        let terminated = ContainerStateTerminated {
            exit_code: 137,
            reason: Some("ContainerStatusUnknown".into()),
            message: Some("The container could not be located when the pod was terminated".into()),
            container_id: before.container_id.clone(),
            ..ContainerStateTerminated::default()
        };
        status.state =
            Some(ContainerState { terminated: Some(terminated), ..ContainerState::default() });
    }
    status
}

fn docker_id(id: &str) -> String {
    format!("docker://{id}")
}

fn image_id(spec: &ContainerSpec, container: &Container, seen: &PodState) -> String {
    match seen.images.get(&spec.image) {
        Some(Image::Present { id, .. }) if !id.is_empty() => id.clone(),
        _ => docker_id(&container.image_id),
    }
}

/// Whether a container is ready. App containers and sidecars must have started, and their readiness
/// probe must have succeeded. Init containers must have succeeded.
fn is_ready(want: &Assignment, spec: &ContainerSpec, c: &Container, seen: &PodState) -> bool {
    match spec.role {
        Role::Init => return c.state.exit().is_some_and(|e| e.code == 0),
        // Ephemeral containers have no readiness.
        Role::Ephemeral => return false,
        Role::Sidecar | Role::App => {}
    }
    let probed = !spec.probes.contains_key(&probe::Kind::Readiness)
        || seen.probe_result(&c.id, probe::Kind::Readiness) == Some(true);
    let connected = seen.current(&spec.name).is_some() && sandbox_runs(seen);
    // The containers of a pod that is being deleted stay ready while they respond, as in
    // Kubernetes: the pod's endpoints are "serving" and "terminating". So does a container that is
    // being replaced by an updated one. Any other container that was asked to stop is not ready.
    let answers_on = want.wanted == Goal::Gone || spec.replaces(c);
    let stopping = !answers_on && seen.memory.stopping.contains_key(&c.id);
    is_started(spec, c, seen) && probed && connected && !stopping
}

fn sandbox_runs(seen: &PodState) -> bool {
    seen.sandbox.as_ref().is_some_and(|s| s.state.is_running())
}

fn running(since: Timestamp) -> ContainerState {
    let running = ContainerStateRunning { started_at: Some(since.to_time()) };
    ContainerState { running: Some(running), ..ContainerState::default() }
}

fn ended(spec: &ContainerSpec, container: &Container, exit: &Exit) -> ContainerState {
    let reason = match exit {
        Exit { oom: true, .. } => "OOMKilled",
        Exit { error, .. } if !error.is_empty() => kinds::container_output::CANNOT_RUN,
        Exit { code: 0, .. } => "Completed",
        _ => "Error",
    };
    let message = match exit {
        Exit { error, .. } if !error.is_empty() => error,
        Exit { message, .. } if !message.is_empty() => message,
        Exit { tail, .. } if spec.message_from_logs && exit.code != 0 => tail,
        Exit { message, .. } => message,
    };
    let terminated = ContainerStateTerminated {
        exit_code: exit.code,
        reason: Some(reason.to_owned()),
        message: Some(message.clone()).filter(|m| !m.is_empty()),
        started_at: Some(exit.started.to_time()),
        finished_at: Some(exit.finished.to_time()),
        container_id: Some(docker_id(&container.id)),
        ..ContainerStateTerminated::default()
    };
    ContainerState { terminated: Some(terminated), ..ContainerState::default() }
}

fn waiting(
    want: &Assignment,
    spec: &ContainerSpec,
    seen: &PodState,
    now: Timestamp,
) -> ContainerState {
    let (mut reason, message) = wait_reason(want, spec, seen, now)
        .unwrap_or_else(|| (CREATING.to_owned(), policy_wait(want, seen)));
    // Kubernetes' reason for all containers of a pod with init containers, even for these.
    if reason == CREATING && !want.init.is_empty() {
        "PodInitializing".clone_into(&mut reason);
    }
    let message = Some(message).filter(|m| !m.is_empty());
    let waiting = ContainerStateWaiting { reason: Some(reason), message };
    ContainerState { waiting: Some(waiting), ..ContainerState::default() }
}

/// The message of a pod whose sandbox waits for the rules of the NetworkPolicies; else empty.
fn policy_wait(want: &Assignment, seen: &PodState) -> String {
    let waits = seen.awaits_policies && !want.sandbox.host_network && seen.sandbox.is_none();
    let message = "waiting for the node to program the NetworkPolicy rules";
    if waits { message.to_owned() } else { String::new() }
}

/// Why a container waits for its image, configuration or back-off: reason and message.
fn wait_reason(
    want: &Assignment,
    spec: &ContainerSpec,
    seen: &PodState,
    now: Timestamp,
) -> Option<(String, String)> {
    let its_turn = sandbox_runs(seen)
        && (spec.role != Role::App || initialized(want, seen))
        && want.wanted == Goal::Running
        && ending(want, seen, now).is_none();
    if !its_turn || (spec.role == Role::Init && initialized(want, seen)) {
        return None;
    }
    match container_next(want, spec, seen, now) {
        Next::Blocked { reason, message, .. } => Some((reason, message)),
        // The container is about to be recreated.
        Next::Step(_) if seen.newest(&spec.name).is_some() => {
            Some((CREATING.to_owned(), String::new()))
        }
        _ => None,
    }
}

// --- conditions ---

fn conditions(
    want: &Assignment,
    seen: &PodState,
    phase: &str,
    init: &[ContainerStatus],
    app: &[ContainerStatus],
    now: Timestamp,
) -> Vec<PodCondition> {
    let over = matches!(phase, "Succeeded" | "Failed");
    let sidecars = want.init.iter().zip(init).filter(|(spec, _)| spec.role == Role::Sidecar);
    let must_be_ready: Vec<_> = sidecars.map(|(_, s)| s).chain(app).collect();
    let unready = names(must_be_ready.iter().filter(|s| !s.ready).map(|s| s.name.as_str()));
    let containers = match phase {
        "Succeeded" => no("PodCompleted", String::new()),
        "Failed" => no("PodFailed", String::new()),
        _ if unready.is_empty() => yes(),
        _ => no("ContainersNotReady", format!("containers with unready status: [{unready}]")),
    };
    let initialized = if over && phase == "Succeeded" || initialized(want, seen) {
        let reason = (phase == "Succeeded").then_some("PodCompleted");
        ConditionState { reason: reason.unwrap_or_default(), ..yes() }
    } else {
        let waiting: Vec<_> = init.iter().filter(|s| !s.ready).map(|s| &*s.name).collect();
        match (waiting.is_empty(), want.init.is_empty()) {
            (_, true) | (true, _) => yes(),
            _ => no(
                "ContainersNotInitialized",
                format!("containers with incomplete status: [{}]", waiting.join(" ")),
            ),
        }
    };
    let sandbox = match seen.memory.failures.get(SANDBOX) {
        _ if sandbox_runs(seen) => yes(),
        Some(failure) => no("", failure.message.clone()),
        None => no("", policy_wait(want, seen)),
    };
    let list = [
        ("PodReadyToStartContainers", sandbox),
        ("Initialized", initialized),
        ("Ready", ready(want, &containers)),
        ("ContainersReady", containers),
        ("PodScheduled", yes()),
    ];
    let mut conditions: Vec<_> =
        list.into_iter().map(|(type_, state)| condition(type_, state, seen, now)).collect();
    let resize = resize(want, seen);
    conditions.extend(resize.map(|(type_, state)| condition(type_, state, seen, now)));
    let generation = want.object.as_ref().and_then(|object| object.meta().generation);
    conditions.iter_mut().for_each(|own| own.observed_generation = generation);
    conditions.extend(foreign(want, seen, &conditions));
    conditions
}

/// The condition for a change of resources that is not finished
/// (kubernetes.io/docs/tasks/configure-pod-container/resize-container-resources).
fn resize(want: &Assignment, seen: &PodState) -> Option<(&'static str, ConditionState)> {
    let running = want.containers().filter_map(|spec| Some((spec, seen.current(&spec.name)?)));
    let mut differing = running.filter(|(spec, c)| {
        let has = c.limits.filter(|_| c.state.is_running());
        has.is_some_and(|has| has.differ(&spec.limits) != (false, false))
    });
    if let Some(why) = want.infeasible.clone().filter(|_| differing.next().is_some()) {
        return Some((RESIZE[0], ConditionState { reason: "Infeasible", message: why, ..yes() }));
    }
    if !resizing(want, seen) {
        return None;
    }
    let failure = |spec: &ContainerSpec| seen.memory.failures.get(&resize_subject(&spec.name));
    let state = match want.containers().find_map(failure) {
        Some(failure) => {
            ConditionState { reason: "Error", message: failure.message.clone(), ..yes() }
        }
        None => yes(),
    };
    Some((RESIZE[1], state))
}

/// The conditions that a pod has only while its resources are being changed.
const RESIZE: [&str; 2] = ["PodResizePending", "PodResizeInProgress"];

#[derive(Clone)]
struct ConditionState {
    holds: bool,
    reason: &'static str,
    message: String,
}

fn yes() -> ConditionState {
    ConditionState { holds: true, reason: "", message: String::new() }
}

fn no(reason: &'static str, message: String) -> ConditionState {
    ConditionState { holds: false, reason, message }
}

fn names<'a>(names: impl Iterator<Item = &'a str>) -> String {
    names.collect::<Vec<_>>().join(" ")
}

/// The condition `Ready`: all containers are ready, and all readiness gates are true.
fn ready(want: &Assignment, containers: &ConditionState) -> ConditionState {
    let gates = want.pod().and_then(|p| p.spec.as_ref()).into_iter();
    let gates = gates.flat_map(|s| s.readiness_gates.iter().flatten());
    let is_true = |type_: &str| {
        let status = want.pod().and_then(|p| p.status.as_ref());
        status
            .into_iter()
            .flat_map(|s| s.conditions.iter().flatten())
            .any(|c| c.type_ == type_ && c.status == "True")
    };
    let closed: Vec<_> = gates.map(|g| &*g.condition_type).filter(|t| !is_true(t)).collect();
    if !containers.holds || closed.is_empty() {
        return containers.clone();
    }
    let text = |t: &&str| {
        format!(
            "corresponding condition of pod readiness gate \"{t}\" does not exist or is not True."
        )
    };
    no("ReadinessGatesNotReady", closed.iter().map(text).collect::<Vec<_>>().join(", "))
}

fn condition(type_: &str, state: ConditionState, seen: &PodState, now: Timestamp) -> PodCondition {
    let status = if state.holds { "True" } else { "False" };
    let before = seen.previous.iter().flat_map(|p| p.conditions.iter().flatten());
    let before = before.into_iter().find(|c| c.type_ == type_ && c.status == status);
    PodCondition {
        type_: type_.to_owned(),
        status: status.to_owned(),
        reason: Some(state.reason.to_owned()).filter(|r| !r.is_empty()),
        message: Some(state.message).filter(|m| !m.is_empty()),
        last_transition_time: before
            .and_then(|c| c.last_transition_time.clone())
            .or_else(|| Some(now.to_time())),
        ..PodCondition::default()
    }
}

/// The conditions that other programs have set, like readiness gates and `DisruptionTarget`.
fn foreign(want: &Assignment, seen: &PodState, own: &[PodCondition]) -> Vec<PodCondition> {
    let stored = want.pod().and_then(|pod| pod.status.as_ref());
    let stored = stored.into_iter().flat_map(|status| status.conditions.iter().flatten());
    // The agent sets this one too, and the server may not have it yet.
    let before = seen.previous.iter().flat_map(|status| status.conditions.iter().flatten());
    let disrupted =
        before.filter(|c| c.type_ == DISRUPTED && stored.clone().all(|s| s.type_ != DISRUPTED));
    let others = stored.clone().chain(disrupted).filter(|c| !RESIZE.contains(&c.type_.as_str()));
    others.filter(|c| own.iter().all(|o| o.type_ != c.type_)).cloned().collect()
}
