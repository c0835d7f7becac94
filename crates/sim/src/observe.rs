//! Writes the changes of an entry as lines of the story.

use k8s_openapi::api::{
    apps::v1::{ControllerRevision, Deployment, ReplicaSet, StatefulSet},
    batch::v1::Job,
    core::v1::{Namespace, Node, PersistentVolumeClaim, Pod},
    discovery::v1::EndpointSlice,
};
use kinds::{Commit, CommitState, GitSource};
use model::{Key, Object};
use state::{Change, Ending, Head, MAIN_SOURCE, View};

use super::world::World;

impl World {
    /// Adds the changes of one entry to the story.
    pub(super) fn observe(&mut self, before: &View, after: &View) {
        let Some(changes) = after.changes_since(before.revision()) else { return };
        let changes: Vec<&Change> = changes.collect();
        for change in &changes {
            self.give_names(after, change);
            self.count_state(change);
        }
        self.examine_claims(before, after, &changes);
        self.examine_releases(before, after, &changes);
        self.note_data_runs(&changes);
        if self.story.is_muted {
            return;
        }
        for (source, head) in after.heads() {
            if before.head_of(source).is_none_or(|before| before.commit != head.commit) {
                self.describe_adopted(source, head, before, after, &changes);
            }
        }
        for change in changes {
            let (old, new) = (change.old.as_ref(), change.new.as_ref());
            let key = &change.key;
            if key.is::<Pod>() {
                self.describe_pod(old, new);
            } else if key.is::<ReplicaSet>() {
                self.describe_set(old, new);
            } else if key.is::<Job>() {
                self.describe_job(old, new);
            } else if key.is::<Commit>() {
                self.describe_commit(old, new);
            } else if key.is::<Node>() {
                self.describe_node(old, new);
            } else if key.is::<EndpointSlice>() {
                self.describe_endpoints(old, new);
            } else if key.is::<GitSource>() {
                self.describe_source(old, new);
            } else if key.is::<Namespace>() {
                self.describe_namespace(old, new);
            } else if key.is::<PersistentVolumeClaim>() {
                self.describe_claim(old, new);
            }
        }
    }

    /// Counts the states that commits reach.
    fn count_state(&mut self, change: &Change) {
        let state = |o: &Option<Object>| Some(o.as_ref()?.view::<Commit>()?.status.state);
        if let Some(new) = state(&change.new).filter(|new| Some(*new) != state(&change.old)) {
            *self.covered.states.entry(report::state_word(new)).or_default() += 1;
        }
    }

    fn give_names(&mut self, view: &View, change: &Change) {
        let (None, Some(new)) = (&change.old, &change.new) else { return };
        let Some(owner) = owner(new) else { return };
        let names = &mut self.story.names;
        let name = &change.key.name;
        if change.key.is::<ReplicaSet>() {
            names.number(name, owner, "@");
        } else if change.key.is::<Job>() {
            names.number(name, owner, "-");
        } else if owned_by::<StatefulSet>(new) {
            // A pod of a StatefulSet keeps its own name, and its successor has the same name.
            names.give(new.uid(), &format!("uid of {name}"));
            self.single.insert(name.to_string());
        } else if change.key.is::<ControllerRevision>() {
            names.number(name, owner, "@");
        } else if change.key.is::<Pod>() {
            let set = view.object(&Key::of::<ReplicaSet>(&change.key.namespace, owner));
            let stem = names.of(set.and_then(self::owner).unwrap_or(owner));
            let short = names.number(name, &stem, "-");
            names.give(new.uid(), &format!("uid of {short}"));
        } else if change.key.is::<EndpointSlice>() {
            names.give(name, &format!("{owner}-endpoints"));
        }
    }

    fn describe_adopted(
        &mut self,
        source: &str,
        head: &Head,
        before: &View,
        after: &View,
        changes: &[&Change],
    ) {
        let mut parts: Vec<String> = Vec::new();
        for change in changes.iter().filter(|c| !c.key.is::<Commit>()) {
            let owned = |view: &View| view.origin_in(source, &change.key).is_some();
            let sign = match (owned(before), owned(after)) {
                (false, true) => "+",
                (true, false) => "-",
                (true, true) => "~",
                (false, false) => continue,
            };
            let text = format!("{sign}{}", called(&change.key));
            let detail = change.new.as_ref().filter(|_| sign != "-").and_then(detail);
            let text = text + &detail.unwrap_or_default();
            // An object that replaces another makes two changes with the same text.
            if !parts.contains(&text) {
                parts.push(text);
            }
        }
        if parts.is_empty() {
            parts.push("changes nothing".to_owned());
        }
        let text = format!("{}: {}", head.commit.short(), parts.join(" "));
        self.story.tell(self.now, "adopt", &of_source(source, text));
    }

    fn describe_pod(&mut self, old: Option<&Object>, new: Option<&Object>) {
        let now = self.now;
        let Some(object) = new.or(old) else { return };
        let name = pod_name(object);
        let Some(new) = new else {
            self.story.tell(now, "gone", &name);
            return;
        };
        let report = report_of(new);
        let was = old.map(report_of).unwrap_or_default();
        if let (None, Some(node)) = (old, self.ran_on.get(new.uid())) {
            self.story.tell(now, "keep", &format!("{name} on {node}"));
            return;
        }
        if old.is_none() {
            self.story.tell(now, "create", &name);
        }
        if let Some(node) = report.node.filter(|_| was.node.is_none()) {
            self.story.tell(now, "bind", &format!("{name} → {node}"));
        }
        if report.pending != was.pending
            && let Some(message) = report.pending
        {
            self.story.tell(now, "pending", &format!("{name}: {message}"));
        }
        if report.evicted && !was.evicted {
            self.story.tell(now, "evict", &name);
        }
        if report.stopping && !was.stopping {
            self.story.tell(now, "stop", &name);
        }
        if report.waiting != was.waiting
            && let Some(reason) = report.waiting
        {
            self.story.tell(now, "waiting", &format!("{name}: {reason}"));
        }
        if report.restarts > was.restarts {
            self.story.tell(now, "restart", &format!("{name} ({})", report.restarts));
        }
        if report.ready != was.ready && !report.stopping {
            self.story.tell(now, if report.ready { "ready" } else { "unready" }, &name);
        }
        if report.over != was.over
            && let Some(phase) = report.over
        {
            self.story.tell(now, &phase.to_lowercase(), &name);
        }
    }

    fn describe_job(&mut self, old: Option<&Object>, new: Option<&Object>) {
        let Some(object) = new.or(old) else { return };
        let (was, is) = (old.and_then(Ending::of), new.and_then(Ending::of));
        let name = &object.key().name;
        match (new, is.filter(|_| was.is_none())) {
            (None, _) => self.story.tell(self.now, "job", &format!("{name} is gone")),
            (Some(new), _) if old.is_none() && new.controller_uid().is_some() => {
                self.story.tell(self.now, "job", &format!("{name} starts"));
            }
            (_, Some(Ending::Succeeded)) => {
                self.story.tell(self.now, "job", &format!("{name} complete"));
            }
            (_, Some(Ending::Failed)) => {
                let conditions = object.view::<Job>().and_then(|j| j.status.clone()?.conditions);
                let failed = conditions.into_iter().flatten().find(|c| c.type_ == "Failed");
                let reason = failed.and_then(|c| c.reason).unwrap_or_default();
                self.story.tell(self.now, "job", &format!("{name} failed: {reason}"));
            }
            _ => {}
        }
    }

    fn describe_set(&mut self, old: Option<&Object>, new: Option<&Object>) {
        let set = |o: Option<&Object>| o?.view::<ReplicaSet>().cloned();
        let (was, is) = (set(old), set(new));
        let replicas = |s: &ReplicaSet| s.spec.replicas.unwrap_or(1);
        let Some(object) = new.or(old) else { return };
        let name = &object.key().name;
        match (was, is) {
            (None, Some(is)) => {
                let spec = is.spec.template.as_ref().and_then(|t| t.spec.as_ref());
                let image = spec.and_then(|s| s.containers.first()?.image.clone());
                let image = image.unwrap_or_default();
                self.story.tell(
                    self.now,
                    "scale",
                    &format!("{name} ({image}) to {}", replicas(&is)),
                );
            }
            (Some(was), Some(is)) if replicas(&was) != replicas(&is) => {
                self.story.tell(self.now, "scale", &format!("{name} to {}", replicas(&is)));
            }
            (Some(_), None) => self.story.tell(self.now, "forget", name),
            _ => {}
        }
    }

    fn describe_commit(&mut self, old: Option<&Object>, new: Option<&Object>) {
        let state = |o: Option<&Object>| Some(o?.view::<Commit>()?.status.state);
        let Some(commit) = new.and_then(|o| o.view::<Commit>()) else { return };
        let status = &commit.status;
        if state(old) == Some(status.state) || status.state == CommitState::Admitted {
            return;
        }
        let name = commit.metadata.name.as_deref().unwrap_or_default();
        if status.state == CommitState::Refused {
            let problems = status.problems.iter().map(|p| format!("\n         {p}"));
            let text = format!("{name}:{}", problems.collect::<String>());
            self.story.tell(self.now, "refuse", &text);
            return;
        }
        let word = report::state_word(status.state);
        let reason = match status.reason.as_str() {
            reason if reason == word || reason.is_empty() => String::new(),
            reason => format!(" ({reason})"),
        };
        let text = format!("{name} {word}{reason}: {}", status.message);
        self.story.tell(self.now, "commit", &text);
    }

    fn describe_node(&mut self, old: Option<&Object>, new: Option<&Object>) {
        let Some(object) = new.or(old) else { return };
        let name = &object.key().name;
        let state_of = |o: Option<&Object>| {
            let node = o?.view::<Node>()?;
            let conditions = node.status.as_ref()?.conditions.as_ref()?;
            let ready = conditions.iter().find(|c| c.type_ == "Ready")?.status.clone();
            let spec = node.spec.clone().unwrap_or_default();
            let taints = spec.taints.into_iter().flatten().filter(|t| t.effect == "NoExecute");
            let taints: Vec<String> = taints.map(|t| format!("{}:{}", t.key, t.effect)).collect();
            Some((ready, spec.unschedulable == Some(true), taints))
        };
        let Some((ready, cordoned, taints)) = state_of(new) else { return };
        let (was_ready, was_cordoned, was_taints) =
            state_of(old).unwrap_or_else(|| (String::new(), false, Vec::new()));
        if ready != was_ready {
            let word = match ready.as_str() {
                "True" => "ready",
                "False" => "not ready",
                _ => "unknown",
            };
            self.story.tell(self.now, "node", &format!("{name} {word}"));
        }
        if cordoned != was_cordoned {
            let word = if cordoned { "cordoned" } else { "uncordoned" };
            self.story.tell(self.now, "node", &format!("{name} {word}"));
        }
        for taint in taints.iter().filter(|t| !was_taints.contains(t)) {
            self.story.tell(self.now, "taint", &format!("{name} {taint}"));
        }
    }

    fn describe_endpoints(&mut self, old: Option<&Object>, new: Option<&Object>) {
        let ready = |o: Option<&Object>| {
            let endpoints = o.and_then(|o| o.view::<EndpointSlice>()?.endpoints.clone());
            let ready = endpoints.into_iter().flatten();
            let conditions = |c: &k8s_openapi::api::discovery::v1::EndpointConditions| c.ready;
            ready.filter(|e| e.conditions.as_ref().and_then(conditions) != Some(false)).count()
        };
        let Some(object) = new.or(old) else { return };
        let (was, is) = (ready(old), ready(new));
        if was != is {
            let service = owner(object).unwrap_or_default().to_owned();
            self.story.tell(self.now, "endpoints", &format!("{service} {is}"));
        }
    }

    fn describe_source(&mut self, old: Option<&Object>, new: Option<&Object>) {
        let condition_of = |o: Option<&Object>| {
            let source = o?.view::<GitSource>()?;
            let condition = source.status.conditions.first()?;
            Some((condition.status.clone(), condition.reason.clone(), condition.message.clone()))
        };
        let (was, is) = (condition_of(old), condition_of(new));
        let status = |t: &Option<(String, String, String)>| t.as_ref().map(|t| t.0.clone());
        if status(&was) == status(&is) || was.is_none() {
            return;
        }
        if let Some((_, reason, message)) = is {
            let text = format!("{reason}{}{message}", if message.is_empty() { "" } else { ": " });
            let name = new.map(|source| source.key().name.as_str()).unwrap_or_default();
            self.story.tell(self.now, "source", &of_source(name, text));
        }
    }

    fn describe_claim(&mut self, old: Option<&Object>, new: Option<&Object>) {
        let phase = |o: Option<&Object>| {
            let claim = o?.view::<PersistentVolumeClaim>()?;
            let phase = claim.status.as_ref()?.phase.clone().unwrap_or_default();
            Some(if o?.is_terminating() { "Terminating".to_owned() } else { phase })
        };
        let Some(object) = new.or(old) else { return };
        let (was, is) = (phase(old), phase(new));
        if was != is {
            let state = is.unwrap_or_else(|| "gone".to_owned()).to_lowercase();
            self.story.tell(self.now, "claim", &format!("{} {state}", object.key().name));
        }
    }

    fn describe_namespace(&mut self, old: Option<&Object>, new: Option<&Object>) {
        let ends = |o: Option<&Object>| o.is_some_and(Object::is_terminating);
        let Some(object) = new.or(old) else { return };
        let name = format!("Namespace/{}", object.key().name);
        match new {
            None => self.story.tell(self.now, "gone", &name),
            Some(_) if ends(new) && !ends(old) => self.story.tell(self.now, "stop", &name),
            Some(_) => {}
        }
    }
}

/// A text about a source; only sources other than `main` are named.
fn of_source(name: &str, text: String) -> String {
    if name == MAIN_SOURCE { text } else { format!("{name} {text}") }
}

/// The facts about a pod that the story shows.
#[derive(Default)]
struct PodReport {
    node: Option<String>,
    pending: Option<String>,
    evicted: bool,
    stopping: bool,
    waiting: Option<String>,
    restarts: i32,
    ready: bool,
    over: Option<String>,
}

fn report_of(object: &Object) -> PodReport {
    let Some(pod) = object.view::<Pod>() else { return PodReport::default() };
    let status = pod.status.clone().unwrap_or_default();
    let conditions = status.conditions.unwrap_or_default();
    let condition = |kind: &str, status: &str| {
        conditions.iter().find(|c| c.type_ == kind && c.status == status)
    };
    let quiet = ["ContainerCreating", "PodInitializing"];
    let inits = status.init_container_statuses.into_iter().flatten();
    let all: Vec<_> = inits.chain(status.container_statuses.into_iter().flatten()).collect();
    let waiting = all.iter().find_map(|c| c.state.as_ref()?.waiting.as_ref()?.reason.clone());
    let phase = status.phase.filter(|p| p == "Failed" || p == "Succeeded");
    PodReport {
        node: pod.spec.as_ref().and_then(|s| s.node_name.clone()),
        pending: condition("PodScheduled", "False").and_then(|c| c.message.clone()),
        evicted: condition("DisruptionTarget", "True").is_some(),
        stopping: object.is_terminating(),
        waiting: waiting.filter(|w| !quiet.contains(&w.as_str())),
        restarts: all.iter().map(|c| c.restart_count).sum(),
        ready: condition("Ready", "True").is_some(),
        over: phase,
    }
}

/// Whether the controlling owner of an object has a certain kind.
fn owned_by<T: k8s_openapi::Resource>(object: &Object) -> bool {
    object.owners().iter().any(|o| o.controller == Some(true) && o.kind == T::KIND)
}

/// The name of the controlling owner.
fn owner(object: &Object) -> Option<&str> {
    object.owners().iter().find(|o| o.controller == Some(true)).map(|o| o.name.as_str())
}

fn pod_name(object: &Object) -> String {
    match object.key().namespace.as_str() {
        "default" => object.key().name.to_string(),
        namespace => format!("{namespace}/{}", object.key().name),
    }
}

/// The name in the story: `Deployment/web`, `Deployment/shop/web`.
fn called(key: &Key) -> String {
    match key.namespace.as_str() {
        "" | "default" => format!("{}/{}", key.kind.kind, key.name),
        namespace => format!("{}/{namespace}/{}", key.kind.kind, key.name),
    }
}

fn detail(object: &Object) -> Option<String> {
    let deployment = object.view::<Deployment>()?;
    let spec = deployment.spec.template.spec.as_ref()?;
    let image = spec.containers.first()?.image.clone()?;
    Some(format!("({} × {image})", deployment.spec.replicas.unwrap_or(1)))
}
