//! The next step of each pod.

use std::{collections::BTreeSet, net::Ipv4Addr, sync::Arc, time::Duration};

use k8s_openapi::api::core::v1::{ConfigMap, ContainerStatus, PodStatus, Secret};
use kinds::container_output::{CANNOT_RUN, CRASHED};
use kinds::rejected_at;
use model::{
    Timestamp,
    session::{ObservedEvent, ObservedPod},
};

use super::{
    Effect, GRACE_AFTER_HOOK, LAST_LINES_BYTES_MAX, LAST_LINES_MAX, Pods, RETRY_MAX, STARTS_MAX,
    events::is_start, failures, record::Pod,
};
use crate::{
    Assignment, PodState, Step,
    network::ipam,
    next_step,
    pod::{
        assignment::Goal,
        deadline::EXCEEDED,
        probe::Kind,
        registry,
        restart::whole_pod_since,
        state::{Image, State, Stopping},
    },
    runtime::{ContainerRequest, RuntimePod},
    status,
};

impl Pods {
    pub(super) fn advance_all(&mut self, now: Timestamp, out: &mut Vec<Effect>) {
        self.admit(now, out);
        let uids: Vec<_> = self.pods.keys().cloned().collect();
        for uid in uids {
            self.advance(&uid, now, out);
        }
    }

    pub(super) fn advance(&mut self, uid: &str, now: Timestamp, out: &mut Vec<Effect>) {
        if !self.listed {
            return;
        }
        let elder = self.has_elder(uid);
        let Some(pod) = self.pods.get_mut(uid) else { return };
        if pod.want.is_none() && self.desired {
            pod.refresh(uid, &self.objects, &self.settings);
        }
        let Some(want) = pod.want.clone().filter(|w| self.desired || w.object.is_some()) else {
            return;
        };
        if pod.gone {
            return;
        }
        pod.wake = None;
        let want = match &pod.eviction {
            _ if pod.status.as_ref().and_then(rejected_at).is_some() => {
                Arc::new(Assignment::clone(&want).ended())
            }
            Some(eviction) => Arc::new(Assignment::clone(&want).evicted(eviction.clone())),
            None => want,
        };
        let want = self.hold_back(uid, want, now);
        let Some(pod) = self.pods.get_mut(uid) else { return };
        if want.wanted == Goal::Running {
            let (due, wake) = pod.due_credentials(now);
            pod.wake = pod.wake.into_iter().chain(wake).min();
            out.extend(due.into_iter().map(|need| Effect::Credential { want: want.clone(), need }));
        }
        if pod.found.unknown {
            // The pod's probes continue; everything else waits until the runtime has responded.
            self.probe(uid, &want, now, out);
            return;
        }
        self.report_status(uid, &want, now, out);
        if self.connected && !elder {
            self.take_steps(uid, &want, now, out);
        }
        self.probe(uid, &want, now, out);
    }

    /// Changes the assignment of an at-most-once pod if the node's lease has expired.
    fn hold_back(&mut self, uid: &str, want: Arc<Assignment>, now: Timestamp) -> Arc<Assignment> {
        if !want.is_single {
            return want;
        }
        match self.fence(now) {
            Some(until) => Arc::new(Assignment::clone(&want).fenced(until)),
            None => {
                self.wake_at(uid, Some(self.fence_at()));
                want
            }
        }
    }

    /// Whether an earlier pod with the same name still exists: the new pod then waits.
    fn has_elder(&self, uid: &str) -> bool {
        let Some(pod) = self.pods.get(uid).filter(|p| p.object.is_some()) else { return false };
        let same = |(other, p): (&String, &Pod)| {
            other != uid && p.key == pod.key && p.object.is_none() && !p.gone
        };
        self.pods.iter().any(same)
    }

    fn observe(&self, pod: &Pod) -> PodState {
        let images = pod.want.iter().flat_map(|w| w.images());
        let image = |image: &str| {
            let known = self.images.get(image).cloned().unwrap_or(Image::Unknown);
            (image.to_owned(), known)
        };
        let found = &pod.found;
        PodState {
            sandbox: pod.found.sandbox.clone(),
            containers: pod.found.containers.clone(),
            volumes: pod.found.volumes.clone(),
            directory: pod.found.directory,
            images: images.map(image).collect(),
            restarted: (pod.want.as_ref().zip(found.sandbox.as_ref()))
                .and_then(|(want, sandbox)| whole_pod_since(want, sandbox, &found.containers)),
            disk_is_full: self.disk_is_full,
            network_ready: self.settings.range.is_some(),
            awaits_policies: self.settings.awaits_policies,
            memory: pod.memory.clone(),
            previous: pod.status.clone(),
            start_time: Some(pod.start_time),
        }
    }

    /// Computes the status, reports it if it changed, and records events for the changes.
    fn report_status(
        &mut self,
        uid: &str,
        want: &Assignment,
        now: Timestamp,
        out: &mut Vec<Effect>,
    ) {
        let Some(pod) = self.pods.get(uid) else { return };
        if want.object.is_none() {
            return;
        }
        let mut new = status(want, &self.observe(pod), now);
        let redact = |text: &str| self.redact(&want.key.namespace, text);
        redact_start_errors(&mut new, |text| self.redact_start_error(&want.key.namespace, text));
        let mut events = vec![];
        let lists = |s: &PodStatus| {
            let (init, app) = (s.init_container_statuses.clone(), s.container_statuses.clone());
            let all = init.into_iter().chain(app).chain(s.ephemeral_container_statuses.clone());
            all.flatten().collect::<Vec<_>>()
        };
        let before = pod.status.as_ref().map(lists).unwrap_or_default();
        for status in lists(&new) {
            let before = before.iter().find(|b| b.name == status.name);
            let is_first_run = status.restart_count == 0 && want.wanted != Goal::Gone;
            if is_first_run && has_crashed(&status) && !before.is_some_and(has_crashed) {
                // Later crashes are reported with their back-off; the first one has none.
                events.extend(last_lines(&pod.found, &status.name, redact).map(|t| (CRASHED, t)));
            }
            let before = before.and_then(waiting);
            let Some((reason, message)) = waiting(&status) else { continue };
            if before.as_ref().map(|b| &b.0) == Some(&reason) {
                continue;
            }
            let (name, image) = (&status.name, &status.image);
            match reason.as_str() {
                "CrashLoopBackOff" => {
                    events.push((
                        "BackOff",
                        format!(
                            "Back-off restarting failed container {name} in pod {}_{}({uid})",
                            want.key.name, want.key.namespace
                        ),
                    ));
                    events.extend(last_lines(&pod.found, name, redact).map(|text| (CRASHED, text)));
                }
                "ImagePullBackOff" => {
                    events.push(("BackOff", format!("Back-off pulling image {image:?}")));
                }
                "ErrImageNeverPull" => events.push(("ErrImageNeverPull", message)),
                "CreateContainerConfigError" => {
                    events.push(("Failed", format!("Error: {message}")))
                }
                _ => {}
            }
        }
        let mut unmounted = want.volumes.iter().filter_map(|v| v.source.as_ref().err());
        let unmounted = unmounted.find(|why| !why.is_empty()).cloned();
        let Some(pod) = self.pods.get_mut(uid) else { return };
        if pod.unmounted != unmounted {
            events.extend(unmounted.clone().map(|m| ("FailedMount", m)));
            pod.unmounted = unmounted;
        }
        // These events come before the status, so that a controller that sees a pod end also has
        // the reason.
        for (reason, message) in events {
            self.record_event(uid, true, reason, message, now, out);
        }
        let Some(pod) = self.pods.get_mut(uid) else { return };
        let before = pod.status.replace(new.clone()).and_then(|status| status.reason);
        if new.reason.as_deref() == Some(EXCEEDED) && before != new.reason {
            let message = new.message.clone().unwrap_or_default();
            self.record_event(uid, false, EXCEEDED, message, now, out);
        }
        let Some(pod) = self.pods.get_mut(uid) else { return };
        if pod.reported.as_ref() != Some(&new) {
            pod.reported = Some(new.clone());
            let (key, uid) = (pod.key.clone(), uid.to_owned());
            let status = Box::new(new);
            out.push(Effect::Report(ObservedPod { key, uid, status, gone: false }));
        }
    }

    fn take_steps(
        &mut self,
        uid: &str,
        want: &Arc<Assignment>,
        now: Timestamp,
        out: &mut Vec<Effect>,
    ) {
        // After a step that only starts background work, the next step follows immediately. There
        // are never more such steps than containers and images.
        loop {
            let Some(pod) = self.pods.get(uid) else { return };
            if pod.busy {
                return;
            }
            if let Some((_, at)) = pod.retry.filter(|(_, at)| now < *at) {
                self.wake_at(uid, Some(at));
                return;
            }
            match next_step(want, &self.observe(pod), now) {
                Step::Settled => return,
                Step::Wait(until) => {
                    self.wake_at(uid, until);
                    return;
                }
                Step::ReportGone => {
                    self.report_removed(uid, now, out);
                    return;
                }
                Step::FindImage { image } => {
                    self.mark_busy(&image);
                    out.push(Effect::find_image(image));
                }
                Step::PullImage { image, container, attempt } => {
                    self.mark_busy(&image);
                    self.record_event(
                        uid,
                        false,
                        "Pulling",
                        format!("Pulling image {image:?}"),
                        now,
                        out,
                    );
                    let pull = Some((uid.to_owned(), container, attempt));
                    let logins = registry::for_image(&want.logins, &image);
                    out.push(Effect::Image { image, pull, logins });
                }
                Step::Stop { name, id, grace, why } => {
                    self.stop(uid, want, &name, id, grace, now, out);
                    self.record_event(uid, false, "Killing", why, now, out);
                }
                Step::StartSandbox { id } if self.shares_address(uid) => {
                    return self.perform(uid, want, Step::RemoveSandbox { id }, now, out);
                }
                step => {
                    self.perform(uid, want, step, now, out);
                    return;
                }
            }
        }
    }

    fn mark_busy(&mut self, image: &str) {
        let failures = self.images.get(image).map_or(0, failures);
        self.images.insert(image.to_owned(), Image::Busy { failures });
    }

    fn report_removed(&mut self, uid: &str, now: Timestamp, out: &mut Vec<Effect>) {
        let Some(pod) = self.pods.get_mut(uid) else { return };
        pod.gone = true;
        let status = Box::new(pod.status.clone().unwrap_or_default());
        if let Some(address) = status.pod_ip.as_ref().and_then(|text| text.parse().ok()) {
            self.freed.insert(
                address,
                status.start_time.as_ref().map_or(Timestamp(0), Timestamp::from)..now,
            );
        }
        let (key, uid) = (pod.key.clone(), uid.to_owned());
        if pod.object.is_none() {
            self.pods.remove(&uid);
        }
        let waiting = self.pods.iter().filter(|(_, p)| p.key == key && !p.gone);
        let waiting: Vec<_> = waiting.map(|(uid, _)| uid.clone()).collect();
        out.push(Effect::Report(ObservedPod { key, uid, status, gone: true }));
        for successor in waiting {
            self.advance(&successor, now, out);
        }
    }

    #[expect(clippy::too_many_arguments, reason = "one call; a struct would be built and dropped")]
    fn stop(
        &mut self,
        uid: &str,
        want: &Assignment,
        name: &str,
        id: String,
        grace: Duration,
        now: Timestamp,
        out: &mut Vec<Effect>,
    ) {
        let spec = want.container(name);
        let hook = spec.and_then(|s| s.pre_stop.clone()).filter(|_| !grace.is_zero());
        let after_hook = if hook.is_some() { GRACE_AFTER_HOOK } else { Duration::ZERO };
        let deadline = now + grace + after_hook;
        let Some(pod) = self.pods.get_mut(uid) else { return };
        pod.memory.stopping.insert(id.clone(), Stopping { deadline, killed: None });
        let signal = spec.and_then(|s| s.stop_signal.clone());
        let (uid, pod_ip) = (uid.to_owned(), pod.address(want));
        out.push(Effect::Stop { uid, id, hook, grace, signal, pod_ip });
    }

    fn perform(
        &mut self,
        uid: &str,
        want: &Arc<Assignment>,
        step: Step,
        now: Timestamp,
        out: &mut Vec<Effect>,
    ) {
        let mut ip = None;
        if is_start(&step) {
            if self.starts >= STARTS_MAX {
                if !self.queue.iter().any(|q| q == uid) {
                    self.queue.push_back(uid.to_owned());
                }
                return;
            }
            if step == Step::CreateSandbox && !want.sandbox.host_network {
                let Some(free) = self.address_for(uid) else {
                    let text = "Failed to create pod sandbox: no IP addresses available in the node's pod CIDR";
                    self.record_event(uid, true, "FailedCreatePodSandBox", text.into(), now, out);
                    self.wake_at(uid, Some(now + RETRY_MAX));
                    return;
                };
                ip = Some(free);
            }
            self.starts += 1;
        }
        self.sequence += 1;
        let early = self.during_start(uid, want, &step, now);
        let Some(pod) = self.pods.get_mut(uid) else { return };
        pod.busy = true;
        pod.touched = self.sequence;
        pod.claim = ip.or(pod.claim);
        if let Step::Kill { id } = &step {
            let stopping = Stopping { deadline: now, killed: None };
            pod.memory.stopping.entry(id.clone()).or_insert(stopping).killed = Some(now);
        }
        let sandbox = pod.found.sandbox.as_ref().map(|s| s.id.clone()).unwrap_or_default();
        let (mut make, mut post_start, mut already) = (None, None, None);
        match early.as_ref().unwrap_or(&step) {
            Step::CreateContainer { name, attempt, backoff } => {
                let (name, attempt, backoff) = (name.clone(), *attempt, *backoff);
                if !pod.memory.pulled.contains(&(name.clone(), attempt)) {
                    already = want.container(&name).map(|c| c.image.clone());
                }
                let target = want.container(&name).and_then(|c| c.target.as_ref());
                let target = target.and_then(|name| pod.found.containers.get(name)?.last());
                let target = target.map(|c| c.id.clone());
                let image = want.container(&name).and_then(|c| self.images.get(&c.image));
                let image_user = match image {
                    Some(Image::Present { user, .. }) => user.clone(),
                    _ => String::new(),
                };
                make =
                    Some(ContainerRequest { name, attempt, backoff, sandbox, target, image_user });
            }
            Step::StartContainer { name, .. } => {
                post_start = want.container(name).and_then(|c| c.post_start.clone());
            }
            _ => {}
        }
        let pod_ip = pod.address(want);
        if let Some(image) = already {
            let text = format!("Container image {image:?} already present on machine");
            self.record_event(uid, false, "Pulled", text, now, out);
        }
        let want = want.clone();
        out.push(Effect::Do { want, step: Some(step), ip, make, post_start, pod_ip });
    }

    /// The step that creates the pod's first container, if `step` starts the sandbox: the engine
    /// does both at the same time.
    fn during_start(
        &self,
        uid: &str,
        want: &Assignment,
        step: &Step,
        now: Timestamp,
    ) -> Option<Step> {
        let pod = self.pods.get(uid).filter(|_| matches!(step, Step::StartSandbox { .. }))?;
        let mut seen = self.observe(pod);
        seen.sandbox.as_mut()?.state = State::Running(now);
        let next = next_step(want, &seen, now);
        matches!(next, Step::CreateContainer { .. }).then_some(next)
    }

    /// Whether another pod has the address of this pod's sandbox. The engine may finish creating a
    /// sandbox for an agent that has exited, after the next agent has listed the pods.
    fn shares_address(&self, uid: &str) -> bool {
        let address = self.pods.get(uid).and_then(|pod| pod.found.claimed);
        let mut others = self.pods.iter().filter(|(other, _)| *other != uid);
        address.is_some() && others.any(|(_, p)| p.claim == address || p.found.claimed == address)
    }

    /// The address for a pod's new sandbox: its earlier one, or else the next free one.
    fn address_for(&mut self, uid: &str) -> Option<Ipv4Addr> {
        let range = self.settings.range?;
        let others = self.pods.iter().filter(|(other, _)| *other != uid).map(|(_, pod)| pod);
        let used: BTreeSet<Ipv4Addr> = others
            .flat_map(|pod| [pod.claim, pod.found.claimed, pod.kept_address()])
            .flatten()
            .collect();
        let kept = self.pods.get(uid)?.kept_address();
        if let Some(own) = kept.filter(|own| range.contains(*own) && !used.contains(own)) {
            return Some(own);
        }
        // A full range must not keep pods from starting for as long as any node is down.
        let avoided =
            self.freed.still_routed(self.objects.views()).chain(used.iter().copied()).collect();
        let next = |taken| ipam::next_free(range, taken, self.cursor);
        self.cursor = Some(next(&avoided).or_else(|| next(&used))?);
        self.cursor
    }

    /// Starts the probes that are due.
    fn probe(&mut self, uid: &str, want: &Assignment, now: Timestamp, out: &mut Vec<Effect>) {
        let Some(pod) = self.pods.get_mut(uid) else { return };
        if want.wanted == Goal::Ended {
            return;
        }
        let pod_ip = pod.address(want);
        let mut wake = None;
        for (name, list) in &pod.found.containers {
            let (Some(spec), Some(container)) = (want.container(name), list.last()) else {
                continue;
            };
            let State::Running(since) = container.state else { continue };
            let id = &container.id;
            let stopping = pod.memory.stopping.contains_key(id) || want.wanted == Goal::Gone;
            let since = pod.memory.engine_time(since, now);
            let key = |kind| (id.clone(), kind);
            let started = !spec.probes.contains_key(&Kind::Startup)
                || pod.memory.probes.get(&key(Kind::Startup)).and_then(|s| s.result) == Some(true);
            for (kind, probe) in &spec.probes {
                let wanted = match kind {
                    Kind::Startup => !started && !stopping,
                    Kind::Liveness => started && !stopping,
                    Kind::Readiness => started,
                };
                let state = pod.memory.probes.entry(key(*kind)).or_default();
                if !wanted || state.busy {
                    continue;
                }
                let due = probe.due(state, since);
                if now < due {
                    wake = wake.into_iter().chain([due]).min();
                    continue;
                }
                state.busy = true;
                state.begun = Some(now);
                let (uid, id, kind) = (uid.to_owned(), id.clone(), *kind);
                let (action, timeout) = (probe.action.clone(), probe.timeout);
                out.push(Effect::Probe { uid, id, kind, action, timeout, pod_ip });
            }
        }
        self.wake_at(uid, wake);
    }

    fn wake_at(&mut self, uid: &str, at: Option<Timestamp>) {
        if let Some(pod) = self.pods.get_mut(uid) {
            pod.wake = pod.wake.into_iter().chain(at).min();
        }
    }

    /// A text without the values of the Secrets that the pods of a namespace use on this node.
    pub(super) fn redact(&self, namespace: &str, text: &str) -> String {
        let secrets = self.objects.of_kind::<Secret>(Some(namespace));
        let values = secrets.filter_map(|secret| secret.view::<Secret>()?.data.as_ref()).flatten();
        let values = values.filter_map(|(_, value)| String::from_utf8(value.0.clone()).ok());
        kinds::container_output::redact(text, &Vec::from_iter(values))
    }

    /// As [`redact`](Self::redact), also without the values of ConfigMaps, which may be sealed in
    /// Git. An error of the runtime is reported there.
    pub(super) fn redact_start_error(&self, namespace: &str, text: &str) -> String {
        let maps = self.objects.of_kind::<ConfigMap>(Some(namespace));
        let values = maps.filter_map(|map| map.view::<ConfigMap>()?.data.as_ref()).flatten();
        let values = Vec::from_iter(values.map(|(_, value)| value.clone()));
        kinds::container_output::redact(&self.redact(namespace, text), &values)
    }

    /// As [`redact`](Self::redact), for the namespace of a pod.
    pub(super) fn redact_for(&self, uid: &str, text: &str) -> String {
        self.pods.get(uid).map(|pod| self.redact(&pod.key.namespace, text)).unwrap_or_default()
    }

    pub(super) fn record_event(
        &mut self,
        uid: &str,
        warning: bool,
        reason: &str,
        message: String,
        at: Timestamp,
        out: &mut Vec<Effect>,
    ) {
        let Some(pod) = self.pods.get_mut(uid) else { return };
        if !pod.budget.take(at) {
            return;
        }
        let (regarding, uid) = (pod.key.clone(), uid.to_owned());
        let reason = reason.to_owned();
        out.push(Effect::Tell(ObservedEvent { regarding, uid, warning, reason, message, at }));
    }
}

/// Redacts the runtime's errors, which quote a command with the values of its variables.
fn redact_start_errors(status: &mut PodStatus, redact: impl Fn(&str) -> String) {
    let containers = [&mut status.init_container_statuses, &mut status.container_statuses];
    let states = containers
        .into_iter()
        .flatten()
        .flatten()
        .flat_map(|one| [&mut one.state, &mut one.last_state]);
    for ended in states.flatten().filter_map(|state| state.terminated.as_mut()) {
        if ended.reason.as_deref() == Some(CANNOT_RUN) {
            ended.message = ended.message.as_deref().map(&redact);
        }
    }
}

/// The termination message of a failed container, or else its last log lines.
fn last_lines(found: &RuntimePod, name: &str, redact: impl Fn(&str) -> String) -> Option<String> {
    let exit = found.containers.get(name)?.iter().rev().find_map(|c| c.state.exit())?;
    // A secret that is cut would not be recognized.
    let output = redact(if exit.message.is_empty() { &exit.tail } else { &exit.message });
    let lines: Vec<&str> = output.lines().rev().take(LAST_LINES_MAX).collect();
    let text = lines.into_iter().rev().collect::<Vec<_>>().join("\n");
    let from = text.ceil_char_boundary(text.len().saturating_sub(LAST_LINES_BYTES_MAX));
    let text = text[from..].trim();
    let code = exit.code;
    (!text.is_empty()).then(|| format!("Container {name} exited with code {code}: {text}"))
}

fn has_crashed(status: &ContainerStatus) -> bool {
    let state = status.state.as_ref();
    state.and_then(|s| s.terminated.as_ref()).is_some_and(|t| t.exit_code != 0)
}

fn waiting(status: &ContainerStatus) -> Option<(String, String)> {
    let waiting = status.state.as_ref()?.waiting.as_ref()?;
    Some((waiting.reason.clone()?, waiting.message.clone().unwrap_or_default()))
}
