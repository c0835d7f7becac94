//! A simulated machine that runs containers.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
    time::Duration,
};

use agent_core::{
    Assignment, Step,
    network::ipam::Addresses,
    pod::{
        probe::{Kind, Outcome},
        state::{Container, Exit, Sandbox, State},
    },
    runtime::{ContainerRequest, Error, FoundImage, RuntimePod},
};
use model::Timestamp;

use super::storage::Storage;

/// The time until a container's readiness probe succeeds.
const WARM_UP: Duration = Duration::from_millis(300);

/// The behaviour of images; the same on every machine.
#[derive(Clone, Debug, Default)]
pub(super) struct Behaviour {
    /// Images that the registry does not have.
    pub(super) missing: BTreeSet<String>,
    /// Images whose readiness probe fails.
    pub(super) never_ready: BTreeSet<String>,
    /// Images whose liveness probe fails.
    pub(super) sick: BTreeSet<String>,
    /// Exit code, and the time from start to end, by image.
    pub(super) ending: BTreeMap<String, (i32, Duration)>,
    /// The last log lines of containers, by image.
    pub(super) last_words: BTreeMap<String, String>,
    /// Images whose containers ignore the signal to stop.
    pub(super) stubborn: BTreeSet<String>,
}

/// A future container exit.
#[derive(Clone, Debug)]
pub(super) struct Ending {
    pub(super) id: String,
    pub(super) code: i32,
    pub(super) after: Duration,
    /// The last log lines of the container.
    pub(super) last_words: String,
}

/// One machine.
#[derive(Debug, Default)]
pub(super) struct Machine {
    name: String,
    /// Whether the machine has power.
    pub(super) powered: bool,
    /// The number of starts of the machine; effects from before the last start are dropped.
    pub(super) boot: u64,
    /// Whether the container runtime is unresponsive.
    pub(super) hangs: bool,
    pods: BTreeMap<String, RuntimePod>,
    images: BTreeSet<String>,
    /// The image and name of each container.
    made: BTreeMap<String, (String, String)>,
    count: u64,
    /// The UIDs of pods with a call that completed after the calling agent exited.
    pub(super) late: BTreeSet<String>,
    /// The directories with PVC data.
    pub(super) storage: Storage,
    /// The first invariant violation.
    pub(super) broken: Option<String>,
}

impl Machine {
    /// A machine with power and no pods.
    pub(super) fn new(name: &str) -> Self {
        Self { name: name.to_owned(), powered: true, ..Self::default() }
    }

    /// Lists all pods on the machine.
    pub(super) fn list(&self) -> Result<BTreeMap<String, RuntimePod>, Error> {
        if self.hangs { Err(no_response()) } else { Ok(self.pods.clone()) }
    }

    /// Finds one pod.
    pub(super) fn look(&self, uid: &str) -> Result<Option<Box<RuntimePod>>, Error> {
        if self.hangs {
            return Err(no_response());
        }
        Ok(self.pods.get(uid).cloned().map(Box::new))
    }

    /// The uids of all pods that have something on the machine, and whether a container of the pod
    /// runs.
    pub(super) fn uids(&self) -> impl Iterator<Item = (&str, bool)> {
        self.pods.iter().map(|(uid, found)| {
            let all = found.containers.values().flatten();
            (uid.as_str(), all.into_iter().any(|c| c.state.is_running()))
        })
    }

    /// The running containers: the name of the pod, the name of the container, and its id.
    pub(super) fn running(&self) -> Vec<(String, String, String)> {
        let mut running = Vec::new();
        for found in self.pods.values() {
            let pod = found.key.as_ref().map(|k| k.name.to_string()).unwrap_or_default();
            for (name, list) in &found.containers {
                let runs = list.iter().filter(|c| c.state.is_running());
                running.extend(runs.map(|c| (pod.clone(), name.clone(), c.id.clone())));
            }
        }
        running
    }

    /// Performs one step. Returns the container's future exit, if it exits on its own.
    pub(super) fn step(
        &mut self,
        want: &Assignment,
        step: &Step,
        ip: Option<Ipv4Addr>,
        make: Option<&ContainerRequest>,
        now: Timestamp,
        behaviour: &Behaviour,
    ) -> (Result<Option<String>, Error>, Option<Ending>) {
        if self.hangs {
            return (Err(no_response()), None);
        }
        let mut ending = None;
        let result = match (step, make) {
            (Step::WriteVolumes, _) => {
                let volumes = want.volumes.iter().filter(|v| v.source.is_ok());
                let volumes = volumes.map(|v| (v.name.clone(), v.hash())).collect();
                if let Err(error) = self.storage.prepare(want) {
                    return (Err(error), None);
                }
                let found = self.found(want);
                (found.directory, found.volumes) = (true, volumes);
                Ok(())
            }
            (Step::CreateSandbox, _) => self.create_sandbox(want, ip, now),
            (Step::StartSandbox { .. }, make) => {
                self.examine_address(&want.uid);
                let found = self.found(want);
                let ips = Addresses::of_pod(found.claimed, None);
                match &mut found.sandbox {
                    Some(sandbox) => {
                        (sandbox.state, sandbox.ips) = (State::Running(now), ips);
                        // A container that cannot be created yet gets a step of its own.
                        let _created = make.map(|make| self.create_container(want, make, now));
                        Ok(())
                    }
                    None => Err(Error::NotFound("no such sandbox".into())),
                }
            }
            (Step::CreateContainer { .. }, Some(make)) => self.create_container(want, make, now),
            (Step::StartContainer { id, name }, _) => {
                let result = self.start_container(&want.uid, name, id, now);
                if result.is_ok() {
                    self.storage.write(want);
                    ending = self.ending(id, behaviour);
                }
                result
            }
            (Step::Kill { id }, _) => {
                self.end(id, 137, now);
                Ok(())
            }
            (Step::RemoveContainer { id }, _) => {
                let found = self.found(want);
                for list in found.containers.values_mut() {
                    list.retain(|c| c.id != *id);
                }
                found.containers.retain(|_, list| !list.is_empty());
                Ok(())
            }
            (Step::RemoveSandbox { .. }, _) => {
                let found = self.found(want);
                (found.sandbox, found.claimed) = (None, None);
                Ok(())
            }
            (Step::RemoveDirectory, _) => {
                let found = self.found(want);
                found.directory = false;
                found.volumes.clear();
                Ok(())
            }
            (other, _) => Err(Error::Refused(format!("{other:?} is not a machine step"))),
        };
        let left = |f: &RuntimePod| f.sandbox.is_some() || !f.containers.is_empty() || f.directory;
        self.pods.retain(|_, found| left(found));
        (result.map(|()| None), ending)
    }

    fn found(&mut self, want: &Assignment) -> &mut RuntimePod {
        let found = self.pods.entry(want.uid.clone()).or_default();
        found.key = Some(want.key.clone());
        found.grace = Some(want.grace);
        found
    }

    fn create_sandbox(
        &mut self,
        want: &Assignment,
        ip: Option<Ipv4Addr>,
        now: Timestamp,
    ) -> Result<(), Error> {
        if self.found(want).sandbox.is_some() {
            // Only a late call can leave a sandbox that the agent does not know.
            if !self.late.contains(&want.uid) {
                self.broken.get_or_insert(format!("{}: two sandboxes for {}", self.name, want.key));
            }
            return Err(name_in_use());
        }
        self.count += 1;
        let id = format!("{}-sandbox-{}", self.name, self.count);
        let found = self.found(want);
        found.directory = true;
        found.claimed = ip;
        found.sandbox =
            Some(Sandbox { id, state: State::Created, ips: Addresses::default(), created: now });
        Ok(())
    }

    /// Checks that no other sandbox has the address of one that starts. A late one may have it, as
    /// long as it does not run.
    fn examine_address(&mut self, uid: &str) {
        let Some(ip) = self.pods.get(uid).and_then(|found| found.claimed) else { return };
        let holds = |(other, found): &(&String, &RuntimePod)| {
            let runs = found.sandbox.as_ref().is_some_and(|sandbox| sandbox.state.is_running());
            *other != uid && found.claimed == Some(ip) && (runs || !self.late.contains(*other))
        };
        if let Some((holder, _)) = self.pods.iter().find(holds) {
            let text =
                format!("{}: {ip} belongs to {holder}, but was assigned to {uid}", self.name);
            self.broken.get_or_insert(text);
        }
    }

    fn create_container(
        &mut self,
        want: &Assignment,
        make: &ContainerRequest,
        now: Timestamp,
    ) -> Result<(), Error> {
        let Some(spec) = want.container(&make.name) else {
            return Err(Error::NotFound(format!("no container {}", make.name)));
        };
        if !self.images.contains(&spec.image) {
            return Err(Error::NotFound(format!("No such image: {}", spec.image)));
        }
        self.storage.mount(want)?;
        self.count += 1;
        let id = format!("{}-{}", self.name, self.count);
        self.made.insert(id.clone(), (spec.image.clone(), make.name.clone()));
        let container = Container {
            id,
            attempt: make.attempt,
            backoff: make.backoff,
            sandbox: make.sandbox.clone(),
            image: spec.image.clone(),
            image_id: format!("sha256:{}", spec.image),
            created: now,
            limits: None,
            state: State::Created,
        };
        let list = self.found(want).containers.entry(make.name.clone()).or_default();
        if list.iter().any(|c| c.attempt == make.attempt) {
            return Err(name_in_use());
        }
        list.push(container);
        Ok(())
    }

    fn start_container(
        &mut self,
        uid: &str,
        name: &str,
        id: &str,
        now: Timestamp,
    ) -> Result<(), Error> {
        let found = self.pods.get_mut(uid);
        let sandbox = found.as_ref().and_then(|f| f.sandbox.as_ref());
        let runs = sandbox.is_some_and(|s| s.state.is_running());
        let list = found.and_then(|f| f.containers.get_mut(name)).map(Vec::as_mut_slice);
        let list = list.unwrap_or_default();
        let others = list.iter().any(|c| c.id != id && c.state.is_running());
        if others {
            let text = format!("{}: container {name} of {uid} is running twice", self.name);
            self.broken.get_or_insert(text);
        }
        match list.iter_mut().find(|c| c.id == id) {
            _ if !runs => Err(Error::Refused("its sandbox is not running".into())),
            Some(container) => {
                container.state = State::Running(now);
                Ok(())
            }
            None => Err(Error::NotFound(format!("no container {id}"))),
        }
    }

    /// When and how a container exits on its own; `None` if it does not.
    fn ending(&self, id: &str, behaviour: &Behaviour) -> Option<Ending> {
        let (image, _) = self.made.get(id)?;
        let (code, after) = *behaviour.ending.get(image)?;
        let last_words = behaviour.last_words.get(image).cloned().unwrap_or_default();
        Some(Ending { id: id.to_owned(), code, after, last_words })
    }

    /// Stores the last log lines of a container that has ended.
    pub(super) fn store_last_logs(&mut self, ending: &Ending) {
        let mut all = self.pods.values_mut().flat_map(|f| f.containers.values_mut().flatten());
        if let Some(container) = all.find(|c| c.id == ending.id)
            && let State::Exited(exit) = &mut container.state
        {
            exit.tail.clone_from(&ending.last_words);
        }
    }

    /// Ends a running container; returns the uid of its pod, or `None` when the container did not
    /// run.
    pub(super) fn end(&mut self, id: &str, code: i32, now: Timestamp) -> Option<String> {
        for (uid, found) in &mut self.pods {
            let sandbox = found.sandbox.iter_mut().find(|s| s.id == id);
            if let Some(sandbox) = sandbox {
                (sandbox.state, sandbox.ips) =
                    (exited(&sandbox.state, code, now)?, Addresses::default());
                return Some(uid.clone());
            }
            let container = found.containers.values_mut().flatten().find(|c| c.id == id);
            if let Some(container) = container {
                container.state = exited(&container.state, code, now)?;
                return Some(uid.clone());
            }
        }
        None
    }

    /// Sends a container the stop signal; returns the resulting exit.
    pub(super) fn terminate(
        &self,
        id: &str,
        behaviour: &Behaviour,
    ) -> (Result<(), Error>, Option<Ending>) {
        if self.hangs {
            return (Err(no_response()), None);
        }
        let image = self.made.get(id).map(|(image, _)| image.as_str()).unwrap_or_default();
        let stops = !behaviour.stubborn.contains(image);
        let after = Duration::from_millis(200);
        (
            Ok(()),
            stops.then(|| Ending { id: id.to_owned(), code: 0, after, last_words: String::new() }),
        )
    }

    /// Finds an image on the machine.
    pub(super) fn find_image(&self, image: &str) -> Result<Option<FoundImage>, Error> {
        if self.hangs {
            return Err(no_response());
        }
        let found = || FoundImage { id: format!("docker://sha256:{image}"), user: String::new() };
        Ok(self.images.contains(image).then(found))
    }

    /// Pulls an image.
    pub(super) fn pull(
        &mut self,
        image: &str,
        behaviour: &Behaviour,
    ) -> Result<Option<FoundImage>, Error> {
        if self.hangs {
            return Err(no_response());
        }
        if behaviour.missing.contains(image) {
            return Err(Error::NotFound(format!("manifest for {image} not found")));
        }
        self.images.insert(image.to_owned());
        self.find_image(image)
    }

    /// Returns the result of a probe.
    pub(super) fn probe(
        &self,
        id: &str,
        kind: Kind,
        now: Timestamp,
        behaviour: &Behaviour,
    ) -> Outcome {
        if self.hangs {
            return Outcome::Unknown;
        }
        let mut all = self.pods.values().flat_map(|f| f.containers.values().flatten());
        let Some(container) = all.find(|c| c.id == id) else { return Outcome::Unknown };
        let State::Running(since) = container.state else {
            return Outcome::Failure("connection refused".into());
        };
        let image = self.made.get(id).map(|(image, _)| image.as_str()).unwrap_or_default();
        let warms_up = (since..since + WARM_UP).contains(&now);
        let fails = match kind {
            Kind::Liveness => behaviour.sick.contains(image),
            Kind::Readiness => behaviour.never_ready.contains(image) || warms_up,
            Kind::Startup => warms_up,
        };
        match fails {
            true => Outcome::Failure("HTTP probe failed with statuscode: 503".into()),
            false => Outcome::Success,
        }
    }

    /// Turns the power off: all running containers end.
    pub(super) fn power_off(&mut self, now: Timestamp) {
        self.powered = false;
        self.boot += 1;
        self.hangs = false;
        for found in self.pods.values_mut() {
            if let Some(sandbox) = &mut found.sandbox
                && let Some(state) = exited(&sandbox.state, 255, now)
            {
                (sandbox.state, sandbox.ips) = (state, Addresses::default());
            }
            for container in found.containers.values_mut().flatten() {
                if let Some(state) = exited(&container.state, 255, now) {
                    container.state = state;
                }
            }
        }
    }
}

/// The state of a running container after its end; `None` when the container was not running.
fn exited(state: &State, code: i32, now: Timestamp) -> Option<State> {
    let State::Running(started) = *state else { return None };
    Some(State::Exited(Exit { code, started, finished: now, ..Exit::default() }))
}

/// Docker rejects a second container with the same name.
fn name_in_use() -> Error {
    Error::Refused("the container name is already in use".into())
}

fn no_response() -> Error {
    Error::Unreachable("no response within 10 s".into())
}
