//! Explains the state of an object: from a container to the line of the file, the commit and its
//! author.

use std::collections::BTreeMap;

use health::{controller, pods_of};
use k8s_openapi::{
    api::{
        apps::v1::ReplicaSet,
        core::v1::{ContainerStatus, Event, Namespace, Pod},
    },
    apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition,
};
use kinds::ownership::{self, RuntimeFields};
use model::{GroupKind, Key, Object, Timestamp};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use state::View;

use super::{
    claims::replaced_data,
    cluster::short,
    files::{PodLine, pod_line},
    history::state_word,
};

/// Maximum pods explained per workload; the others can be queried with their own `why`.
const PODS_MAX: usize = 20;
/// Maximum nodes listed for one reason; the others are counted.
const NODES_MAX: usize = 3;
/// Maximum objects listed that hold up a deletion; the others are counted.
const HOLDERS_MAX: usize = 10;
/// Maximum warnings about one object.
const WARNINGS_MAX: usize = 5;
/// Maximum runtime fields listed; the others are counted.
const FIELDS_MAX: usize = 50;

/// One step in the chain from a container to the commit's author.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct WhyStep {
    /// The subject of the step (`container`, `Pod`, `ReplicaSet`, `Deployment`, `file`, `commit`,
    /// `node`, `warning`, `finalizer`, `field`, `controller`).
    pub what: String,
    /// The name of the subject.
    pub name: String,
    /// The state of the subject, and the reason.
    pub says: String,
    /// For an object: its state in one word.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<String>,
    /// For a pod: its summary.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pod: Option<PodLine>,
    /// For the commit: its source or unit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
    /// For the commit: the Helm release of the object, as `namespace/name`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub release: Option<String>,
}

/// Whether one node fits a pod, and if not, the reason; `schedule` computes both.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NodeVerdict {
    /// The name of the node.
    pub node: String,
    /// The reason, for example `Insufficient cpu`; empty when the node fits.
    pub reason: String,
}

/// Explains the state of an object. `None` when there is no such object.
///
/// The steps lead from the containers to the commit's author: the containers, the object, the
/// objects that control it, the line of the file, the commit. For a pod that waits for a node,
/// `verdicts` returns the reason of each node that does not fit.
pub fn why(
    view: &View,
    key: &Key,
    verdicts: &dyn Fn(&Object) -> Vec<NodeVerdict>,
) -> Option<Vec<WhyStep>> {
    let object = view.object(key)?;
    let mut steps = Vec::new();
    for pod in pods_of(view, object).into_iter().take(PODS_MAX) {
        about_pod(view, pod, verdicts, &mut steps);
    }
    steps.extend(other_replicas(view, object).take(PODS_MAX));
    let own = (!object.key().is::<Pod>()).then_some(object);
    let start = own.or_else(|| controller(view, object));
    let chain: Vec<&Object> =
        std::iter::successors(start, |o| controller(view, o)).take(8).collect();
    for link in &chain {
        steps.push(about(view, link));
        warnings(view, link, &mut steps);
    }
    // A Deployment's pods are created by its ReplicaSets, which therefore get the refusals.
    let is_active =
        |set: &&Object| set.view::<ReplicaSet>().is_some_and(|set| set.spec.replicas != Some(0));
    for set in view.owned_by(object.uid()).filter(is_active) {
        warnings(view, set, &mut steps);
    }
    finalizers(view, object, &mut steps);
    steps.extend(runtime_state(object));
    let is_concerned = |claim: &Key| {
        let pods =
            pods_of(view, object).into_iter().filter_map(|pod| pod.view::<Pod>()?.spec.as_ref());
        let mut claims = pods.flat_map(|spec| spec.volumes.iter().flatten());
        let is_claim =
            |name: &String| claim.namespace == key.namespace && claim.name == name.as_str();
        claim == key
            || claims.any(|v| v.persistent_volume_claim.iter().any(|c| is_claim(&c.claim_name)))
    };
    for (claim, says) in replaced_data(view).filter(|(claim, _)| is_concerned(claim)) {
        steps.push(step(&claim.kind.kind, format!("{}/{}", claim.namespace, claim.name), says));
    }
    steps.extend(
        crate::releases::why(view, chain.last().unwrap_or(&object))
            .map(|(name, says)| step("release", name, says)),
    );
    origin(view, chain.last().unwrap_or(&object), &mut steps);
    Some(steps)
}

/// Who created an object, and who set each of its runtime fields.
fn runtime_state(object: &Object) -> Vec<WhyStep> {
    let fields = RuntimeFields::of(object);
    let mut each = fields
        .iter()
        .map(|(path, user)| step("field", path.to_string(), format!("set by {user}; not in Git")));
    let mut steps = Vec::from_iter(each.by_ref().take(FIELDS_MAX));
    steps.extend(
        Some(each.count())
            .filter(|more| *more > 0)
            .map(|more| step("field", "", format!("and {more} more"))),
    );
    steps.extend(
        ownership::creator(object)
            .map(|user| step("controller", user, format!("created {}", name(object)))),
    );
    steps
}

pub(super) fn step(what: &str, name: impl Into<String>, says: impl Into<String>) -> WhyStep {
    WhyStep { what: what.to_owned(), name: name.into(), says: says.into(), ..WhyStep::default() }
}

pub(super) fn name(object: &Object) -> String {
    match object.key().namespace.as_str() {
        "" => object.key().name.to_string(),
        namespace => format!("{namespace}/{}", object.key().name),
    }
}

fn about(view: &View, object: &Object) -> WhyStep {
    let health = health::of(view, object);
    let message =
        if health.message.is_empty() { String::new() } else { format!(": {}", health.message) };
    let says = format!("{} {}{message}", health.ratio(), health.reason);
    WhyStep { state: Some(health.reason), ..step(&object.key().kind.kind, name(object), says) }
}

fn about_pod(
    view: &View,
    object: &Object,
    verdicts: &dyn Fn(&Object) -> Vec<NodeVerdict>,
    steps: &mut Vec<WhyStep>,
) {
    let Some(pod) = object.view::<Pod>() else { return };
    let containers = pod.status.iter().flat_map(|s| s.container_statuses.iter().flatten());
    steps.extend(containers.map(|c| step("container", &c.name, container(c))));
    let line = pod_line(pod);
    let mut says = line.state.clone();
    if let Some(node) = &line.node {
        says += &format!(" on {node}");
    }
    if !line.ready && says.starts_with("Running") {
        says += ", not ready";
    }
    if !line.message.is_empty() {
        says += &format!(": {}", line.message);
    }
    steps.push(WhyStep {
        state: Some(line.state.clone()),
        pod: Some(line.clone()),
        ..step("Pod", name(object), says)
    });
    steps.extend(
        replica(object)
            .filter(|step| line.message.is_empty() || !step.says.contains(&line.message)),
    );
    let gates = pod.spec.as_ref().and_then(|spec| spec.scheduling_gates.as_ref());
    if line.node.is_none() && gates.is_none_or(Vec::is_empty) {
        steps.extend(nodes(verdicts(object)));
    }
    warnings(view, object, steps);
}

/// One step for each reason, with all nodes that have the same reason.
fn nodes(verdicts: Vec<NodeVerdict>) -> impl Iterator<Item = WhyStep> {
    let mut by_reason: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for NodeVerdict { node, reason } in verdicts {
        by_reason.entry(reason).or_default().push(node);
    }
    by_reason.into_iter().map(|(reason, nodes)| {
        let mut names = nodes[..nodes.len().min(NODES_MAX)].join(", ");
        if nodes.len() > NODES_MAX {
            names += &format!(" and {} more", nodes.len() - NODES_MAX);
        }
        step("node", names, if reason.is_empty() { "fits".to_owned() } else { reason })
    })
}

fn container(status: &ContainerStatus) -> String {
    let state = status.state.clone().unwrap_or_default();
    let mut says = if let Some(running) = &state.running {
        let since = running.started_at.as_ref().map(|t| format!(" since {}", t.0));
        format!("running{}", since.unwrap_or_default())
    } else if let Some(waiting) = &state.waiting {
        let words = [waiting.reason.clone(), waiting.message.clone()];
        format!("waiting: {}", words.into_iter().flatten().collect::<Vec<_>>().join(": "))
    } else if let Some(ended) = &state.terminated {
        format!("exited with code {}", ended.exit_code)
    } else {
        "not created yet".to_owned()
    };
    if state.running.is_some() && !status.ready {
        says += ", not ready";
    }
    if status.restart_count > 0 {
        says += &format!(", restarted {} times", status.restart_count);
    }
    let last = status.last_state.as_ref().and_then(|s| s.terminated.as_ref());
    if let Some(last) = last {
        let reason = last.reason.as_deref().unwrap_or("terminated");
        says += &format!(", last: {reason} with exit code {}", last.exit_code);
    }
    format!("{says} ({})", status.image)
}

/// The finalizers for which a deletion waits: the object's own, and those of the objects in a
/// namespace or of the custom resources of a definition.
fn finalizers(view: &View, object: &Object, steps: &mut Vec<WhyStep>) {
    if !object.is_terminating() {
        return;
    }
    let mut all = vec![object];
    if object.key().is::<Namespace>() {
        all.extend(
            view.stored_kinds().flat_map(|kind| view.of_kind(&kind, Some(&object.key().name))),
        );
    } else if let Some(definition) = object.view::<CustomResourceDefinition>() {
        let kind = GroupKind::new(&definition.spec.group, &definition.spec.names.kind);
        all.extend(view.of_kind(&kind, None));
    }
    let mut held = all
        .into_iter()
        .flat_map(|one| one.meta().finalizers.iter().flatten().map(move |name| (one, name)));
    for (one, name) in held.by_ref().take(HOLDERS_MAX) {
        let says = format!(
            "blocks the deletion of {} until its controller removes the finalizer; check that the controller is running",
            one.key()
        );
        steps.push(step("finalizer", name, says));
    }
    match held.count() {
        0 => {}
        more => steps.push(step("finalizer", "", format!("and {more} more"))),
    }
}

/// The latest warnings about an object, the newest first.
fn warnings(view: &View, object: &Object, steps: &mut Vec<WhyStep>) {
    let namespace = match object.key().namespace.as_str() {
        "" => "default",
        namespace => namespace,
    };
    let events = view.list::<Event>(Some(namespace)).map(|(_, event)| event).filter(|event| {
        event.involved_object.uid.as_deref() == Some(object.uid())
            && event.type_.as_deref() == Some("Warning")
    });
    let mut events: Vec<&Event> = events.collect();
    events.sort_by_key(|e| std::cmp::Reverse(e.last_timestamp.as_ref().map(Timestamp::from)));
    let warnings = events.into_iter().take(WARNINGS_MAX).map(|event| {
        let message = event.message.as_deref().unwrap_or_default();
        let times = match event.count.unwrap_or(1) {
            1 => String::new(),
            n => format!(" ({n} times)"),
        };
        step("warning", event.reason.as_deref().unwrap_or_default(), format!("{message}{times}"))
    });
    steps.extend(warnings);
}

/// The problem of a pod as a replica of a replicated Service.
fn replica(object: &Object) -> Option<WhyStep> {
    let conditions = object.view::<Pod>()?.status.as_ref()?.conditions.as_ref()?;
    let found = conditions.iter().find(|one| one.type_ == kinds::replication::POD_CONDITION)?;
    Some(step(
        "replica",
        name(object),
        format!("{}: {}", found.reason.as_ref()?, found.message.as_ref()?),
    ))
}

/// The problems of a Service's replicas, or of those of a workload that are not described in full.
fn other_replicas<'a>(view: &'a View, object: &'a Object) -> impl Iterator<Item = WhyStep> {
    let selected = object.view().into_iter().flat_map(|service| {
        let pods = view.list::<Pod>(Some(&object.key().namespace));
        pods.filter(|(_, pod)| kinds::replication::selects(service, pod.metadata.labels.as_ref()))
    });
    selected
        .map(|(pod, _)| pod)
        .chain(pods_of(view, object).into_iter().skip(PODS_MAX))
        .filter_map(replica)
}

/// The line of the file, the commit and its author.
pub(super) fn origin(view: &View, object: &Object, steps: &mut Vec<WhyStep>) {
    let Some(origin) = view.origin(object.key()) else {
        let says = if object.is_terminating() {
            "not defined in the repository; being deleted"
        } else {
            "not defined in the repository; created in the cluster"
        };
        steps.push(step("origin", name(object), says));
        return;
    };
    let location = format!("{}:{}", origin.file, origin.line);
    steps.push(step("file", location, format!("defines {}", object.key())));
    if let Some(made_by) = &origin.made_by {
        let says = format!("generated {} from that file", object.key());
        steps.push(step("kustomization", made_by.clone(), says));
    }
    let says = match view.commit_of(&origin.source, &origin.commit) {
        Some(commit) => format!(
            "“{}” by {} <{}>{}, {}",
            commit.spec.subject,
            commit.spec.author,
            commit.spec.email,
            commit
                .spec
                .signed_by
                .as_ref()
                .map(|by| format!(", signed by {by}"))
                .unwrap_or_default(),
            state_word(commit.status.state)
        ),
        None => "the commit that last changed it".to_owned(),
    };
    steps.push(WhyStep {
        source: Some(origin.source.to_string()),
        release: kinds::helm::release_of(object).map(str::to_owned),
        ..step("commit", short(origin.commit.as_str()), says)
    });
}
