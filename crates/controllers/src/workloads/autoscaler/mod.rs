//! HorizontalPodAutoscalers: they set a workload's replica count from measured metrics.
//!
//! Input: a View, [`Figures`] and the [`Memories`] of all autoscalers. Output: commands that scale
//! workloads and write the reason to the autoscalers' status. `server::leader_tasks::autoscale`
//! collects the metrics every [`PERIOD_SECONDS`]: they are not in State, so no State change can
//! trigger a calculation. While an autoscaler sets a workload's replica count, the workload's
//! manifest does not ([0041](../../../docs/adr/0041-autoscaled-workloads.md)).

mod adapter;
mod count;
mod pace;
mod query;

use std::collections::{BTreeMap, BTreeSet};

use canary::{PodRoles, settings::Settings};
use controller_core::{batch::Batch, pods};
use k8s_openapi::{
    api::{
        autoscaling::v2::{
            HorizontalPodAutoscaler, HorizontalPodAutoscalerCondition,
            HorizontalPodAutoscalerStatus, MetricSpec, MetricTarget,
        },
        core::v1::Pod,
    },
    apimachinery::pkg::apis::meta::v1::LabelSelector,
};
use model::{
    Key, NodeName, Object, Quantity, Selector, Timestamp,
    session::{NodeUsage, Use},
};
use serde_json::{Value, json};
use state::{Command, View};

pub use controller_core::autoscaler::{is_stopped_by_git, obeys_file, of_workload, target};

pub use self::adapter::escaped;
use self::{
    count::{Aim, Count, Sample, Tolerance},
    pace::{Bounds, Memory, Step},
};

/// Seconds between two calculations, as in Kubernetes.
pub const PERIOD_SECONDS: u64 = 15;
const NAME: &str = "horizontal-pod-autoscaler";
/// Seconds after a pod's start during which its CPU usage is ignored while the pod is not ready.
const CPU_INITIALIZATION_SECONDS: i64 = 300;
/// A pod that was never ready later than this after its start is treated as still starting.
const READINESS_DELAY_SECONDS: i64 = 30;
/// The fraction by which a metric may miss its target value, unless the autoscaler sets another
/// one.
const TOLERANCE: f64 = 0.1;

/// The measured values.
#[derive(Clone, Debug, Default)]
pub struct Figures {
    /// The resource use of nodes and their containers.
    pub nodes: BTreeMap<NodeName, NodeUsage>,
    /// The result of each of [`queries`], or the reason why there is none.
    pub answers: BTreeMap<String, Result<Vec<Series>, String>>,
}

/// One value in a response from Prometheus or an adapter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Series {
    /// The pod that the value describes; empty when there is none.
    pub pod: String,
    /// The value in thousandths.
    pub milli: i64,
}

/// The recent calculations and changes of each autoscaler, by its uid.
#[derive(Clone, Debug, Default)]
pub struct Memories(BTreeMap<String, Memory>);

/// The nodes whose resource use the autoscalers need.
pub fn nodes(view: &View) -> BTreeSet<NodeName> {
    let all = view.list::<HorizontalPodAutoscaler>(None);
    let measured = all.filter(|(_, scaler)| {
        let metrics = scaler.spec.metrics.iter().flatten();
        metrics.into_iter().any(|m| m.resource.is_some() || m.container_resource.is_some())
    });
    let workloads = measured.filter_map(|(object, _)| Workload::of(view, object).ok());
    let pods = workloads.flat_map(|workload| workload.pods.into_iter().chain(workload.canary_pods));
    pods.filter_map(|(_, pod)| pods::node(pod).map(NodeName::new)).collect()
}

/// The queries of the autoscalers: paths of the API for adapters ([`is_for_adapter`]), and PromQL
/// for the metrics without an adapter.
pub fn queries(view: &View) -> BTreeSet<String> {
    let all = view.list::<HorizontalPodAutoscaler>(None);
    let metrics = all.flat_map(|(object, scaler)| {
        scaler.spec.metrics.iter().flatten().map(move |metric| (object, metric))
    });
    metrics.filter_map(|(object, metric)| query_of(view, object, metric)).collect()
}

/// Whether one of [`queries`] is for an adapter.
pub fn is_for_adapter(query: &str) -> bool {
    query.starts_with('/')
}

fn query_of(view: &View, scaler: &Object, metric: &MetricSpec) -> Option<String> {
    let namespace = scaler.key().namespace.as_str();
    let pods = || model::read(&view.object(&target(scaler)?)?.value()["spec"]["selector"]).ok();
    if let Some(request) = adapter::request(view, metric, namespace, pods) {
        return Some(request);
    }
    match (&metric.pods, &metric.object, &metric.external) {
        (Some(pods), ..) => Some(query::of_pods(&pods.metric, namespace)),
        (_, Some(of), _) => Some(query::of_object(&of.metric, namespace, &of.described_object)),
        (.., Some(external)) => Some(query::of_outside(&external.metric)),
        _ => None,
    }
}

/// Runs every autoscaler: one command for each autoscaler with a change.
pub fn scale(
    view: &View,
    figures: &Figures,
    memories: &mut Memories,
    now: Timestamp,
) -> Vec<Command> {
    let all: Vec<(&Object, &HorizontalPodAutoscaler)> =
        view.list::<HorizontalPodAutoscaler>(None).filter(|(o, _)| !o.is_terminating()).collect();
    memories.0.retain(|uid, _| all.iter().any(|(object, _)| object.uid() == uid));
    let mut commands = Vec::new();
    for (object, scaler) in &all {
        let rival = all.iter().find(|(other, _)| {
            other.key() != object.key()
                && target(other).is_some()
                && target(other) == target(object)
        });
        let memory = memories.0.entry(object.uid().to_owned()).or_default();
        let evaluation = Evaluation { view, figures, now, object, scaler };
        commands
            .extend(evaluation.act(memory, rival.map(|(other, _)| other.key())).into_commands());
    }
    commands
}

/// The workload of an autoscaler, and its pods.
struct Workload<'a> {
    object: &'a Object,
    replicas: i32,
    pods: Vec<(&'a Object, &'a Pod)>,
    /// The pods of a canary that has traffic. They come on top of `replicas`.
    canary_pods: Vec<(&'a Object, &'a Pod)>,
}

impl<'a> Workload<'a> {
    fn of(view: &'a View, scaler: &Object) -> Result<Self, String> {
        let key = target(scaler).ok_or("no scale target is specified")?;
        let object = view.object(&key).ok_or_else(|| format!("{key} not found"))?;
        let value = object.value();
        let spec = &value["spec"];
        let selector = model::read::<LabelSelector>(&spec["selector"]).ok();
        let selector = selector.and_then(|selector| Selector::from_label_selector(&selector).ok());
        let selector = selector.filter(|_| spec["template"].is_object());
        let selector = selector.ok_or_else(|| format!("{key} cannot be scaled"))?;
        let pods = view.list::<Pod>(Some(&key.namespace));
        let own = pods.filter(|(pod, _)| selector.matches(pod.meta().labels.as_ref()));
        let replicas = spec["replicas"].as_i64().and_then(|n| i32::try_from(n).ok()).unwrap_or(1);
        let roles = PodRoles::in_workload(view, &key);
        let (pods, canary_pods) = own
            .filter(|(pod, _)| roles.of(pod).gets_traffic())
            .partition(|(pod, _)| roles.of(pod).is_replica());
        Ok(Self { object, replicas, pods, canary_pods })
    }

    /// The workload as if all replicas had the load of its canary; `None` without a canary that
    /// grows with the replicas.
    fn as_promoted(&self) -> Option<Self> {
        let count = usize::try_from(self.replicas).ok()?.min(self.pods.len());
        let pods = Vec::from_iter(self.canary_pods.iter().copied().cycle().take(count));
        (!pods.is_empty() && Settings::of(self.object).replicas.is_none()).then(|| Self {
            pods,
            canary_pods: Vec::new(),
            ..*self
        })
    }

    fn ready(&self) -> usize {
        self.pods.iter().filter(|(o, pod)| pods::is_active(o, pod) && pods::is_ready(pod)).count()
    }
}

/// The number of pods that one metric requires, and the metric's text in the status.
struct Proposal {
    replicas: i32,
    current: Value,
    words: String,
}

/// The reason and the message for a metric without a value.
type Silence = (&'static str, String);

/// One calculation of one autoscaler.
struct Evaluation<'a> {
    view: &'a View,
    figures: &'a Figures,
    now: Timestamp,
    object: &'a Object,
    scaler: &'a HorizontalPodAutoscaler,
}

#[derive(Default)]
struct Conditions(Vec<(&'static str, bool, String, String)>);

impl Conditions {
    fn set_condition(
        &mut self,
        kind: &'static str,
        is: bool,
        reason: &str,
        message: impl Into<String>,
    ) {
        self.0.push((kind, is, reason.to_owned(), message.into()));
    }
}

impl Evaluation<'_> {
    fn act(&self, memory: &mut Memory, rival: Option<&Key>) -> Batch {
        let (mut batch, mut conditions) = (Batch::default(), Conditions::default());
        let before = self.scaler.status.clone().unwrap_or_default();
        let mut status = HorizontalPodAutoscalerStatus {
            observed_generation: self.object.meta().generation,
            last_scale_time: before.last_scale_time.clone(),
            ..HorizontalPodAutoscalerStatus::default()
        };
        match Workload::of(self.view, self.object) {
            Err(why) => {
                let text = format!(
                    "the HPA controller was unable to get the target's current scale: {why}"
                );
                self.warn(&mut batch, &before, "AbleToScale", "FailedGetScale", &text);
                conditions.set_condition("AbleToScale", false, "FailedGetScale", text);
                status.current_replicas = before.current_replicas;
                status.desired_replicas = before.desired_replicas;
            }
            Ok(workload) => {
                let current = workload.replicas;
                let (wanted, why) = match rival {
                    Some(rival) => {
                        let text = format!("{rival} scales the same workload");
                        self.warn(&mut batch, &before, "ScalingActive", "AmbiguousSelector", &text);
                        conditions.set_condition(
                            "AbleToScale",
                            true,
                            "SucceededGetScale",
                            GOT_SCALE,
                        );
                        conditions.set_condition("ScalingActive", false, "AmbiguousSelector", text);
                        (current, String::new())
                    }
                    None => {
                        self.decide(&workload, memory, &mut status, &mut conditions, &mut batch)
                    }
                };
                status.current_replicas = Some(current);
                status.desired_replicas = wanted;
                if wanted != current {
                    memory.scaled(self.now, current, wanted);
                    let mut scaled = workload.object.value();
                    scaled["spec"]["replicas"] = wanted.into();
                    batch.replace(workload.object, &scaled);
                    let text = format!("New size: {wanted}; reason: {why}");
                    batch.event(self.object, NAME, "SuccessfulRescale", text);
                    status.last_scale_time = Some(self.now.to_time());
                    let text = format!(
                        "the HPA controller was able to update the target scale to {wanted}"
                    );
                    conditions.0.retain(|(kind, ..)| *kind != "AbleToScale");
                    conditions
                        .0
                        .insert(0, ("AbleToScale", true, "SucceededRescale".to_owned(), text));
                }
            }
        }
        status.conditions = Some(self.dated(conditions, &before));
        if self.scaler.status.as_ref() != Some(&status) {
            batch.status(self.object, &status);
        }
        batch
    }

    /// The new number of pods, and the reason for it.
    fn decide(
        &self,
        workload: &Workload<'_>,
        memory: &mut Memory,
        status: &mut HorizontalPodAutoscalerStatus,
        conditions: &mut Conditions,
        batch: &mut Batch,
    ) -> (i32, String) {
        let (spec, current) = (&self.scaler.spec, workload.replicas);
        let (least, most) = (spec.min_replicas.unwrap_or(1), spec.max_replicas);
        let got = |conditions: &mut Conditions| {
            conditions.set_condition("AbleToScale", true, "SucceededGetScale", GOT_SCALE);
        };
        if current == 0 && least != 0 {
            got(conditions);
            let text = "scaling is disabled since the replica count of the target is zero";
            conditions.set_condition("ScalingActive", false, "ScalingDisabled", text);
            return (0, String::new());
        }
        if current > most {
            got(conditions);
            return (most, "Current number of replicas above Spec.MaxReplicas".to_owned());
        }
        if current < least {
            got(conditions);
            return (least, "Current number of replicas below Spec.MinReplicas".to_owned());
        }
        let metrics = spec.metrics.iter().flatten();
        let found: Vec<(&MetricSpec, Result<Proposal, Silence>)> =
            metrics.map(|metric| (metric, self.measure_versions(metric, workload))).collect();
        let seen = found.iter().filter_map(|(metric, found)| {
            let current = found.as_ref().ok()?.current.clone();
            model::read(&as_seen(metric, &current)?).ok()
        });
        status.current_metrics = Some(seen.collect()).filter(|all: &Vec<_>| !all.is_empty());
        let best = found.iter().filter_map(|(_, found)| found.as_ref().ok());
        let best = best.max_by_key(|found| found.replicas);
        let silent = found.iter().find_map(|(_, found)| found.as_ref().err());
        // A metric without a value might require more pods than the others, so the replica count
        // must not decrease.
        let usable = best.filter(|best| silent.is_none() || best.replicas >= current);
        let Some(best) = usable else {
            let (reason, why) = silent.cloned().unwrap_or(("InvalidMetricSourceType", NONE.into()));
            let text = format!("the HPA was unable to compute the replica count: {why}");
            let before = self.scaler.status.clone().unwrap_or_default();
            self.warn(batch, &before, "ScalingActive", reason, &text);
            got(conditions);
            conditions.set_condition("ScalingActive", false, reason, text);
            return (current, String::new());
        };
        let behavior = spec.behavior.as_ref();
        let bounds = Bounds {
            least,
            most,
            up: behavior.and_then(|behavior| behavior.scale_up.as_ref()),
            down: behavior.and_then(|behavior| behavior.scale_down.as_ref()),
        };
        let Step { replicas, able, limited } =
            memory.pace(current, best.replicas, &bounds, self.now);
        conditions.set_condition("AbleToScale", true, able.0, able.1);
        let text = format!(
            "the HPA was able to successfully calculate a replica count from {}",
            best.words
        );
        conditions.set_condition("ScalingActive", true, "ValidMetricFound", text);
        let within = ("DesiredWithinRange", "the desired count is within the acceptable range");
        let (reason, text) = limited.unwrap_or(within);
        conditions.set_condition("ScalingLimited", limited.is_some(), reason, text);
        let why = match replicas > current {
            true => format!("{} above target", best.words),
            false => "All metrics below target".to_owned(),
        };
        (replicas, why)
    }

    /// Records a warning, unless a condition has its message already.
    fn warn(
        &self,
        batch: &mut Batch,
        before: &HorizontalPodAutoscalerStatus,
        kind: &str,
        reason: &str,
        text: &str,
    ) {
        let mut conditions = before.conditions.iter().flatten();
        let known = conditions.any(|c| c.type_ == kind && c.message.as_deref() == Some(text));
        if !known {
            batch.warning(self.object, NAME, reason, text.to_owned());
        }
    }

    /// The conditions, each with its last transition time.
    fn dated(
        &self,
        conditions: Conditions,
        before: &HorizontalPodAutoscalerStatus,
    ) -> Vec<HorizontalPodAutoscalerCondition> {
        let date = |(kind, is, reason, message): (&str, bool, String, String)| {
            let status = if is { "True" } else { "False" };
            let same = before.conditions.iter().flatten();
            let mut same = same.filter(|c| c.type_ == kind && c.status == status);
            let since = same.next().and_then(|c| c.last_transition_time.clone());
            HorizontalPodAutoscalerCondition {
                type_: kind.to_owned(),
                status: status.to_owned(),
                reason: Some(reason),
                message: Some(message),
                last_transition_time: since.or_else(|| Some(self.now.to_time())),
                ..HorizontalPodAutoscalerCondition::default()
            }
        };
        conditions.0.into_iter().map(date).collect()
    }

    fn tolerance(&self) -> Tolerance {
        let behavior = self.scaler.spec.behavior.as_ref();
        let tolerance_of = |rules: Option<&k8s_openapi::api::autoscaling::v2::HPAScalingRules>| {
            let quantity = rules.and_then(|rules| rules.tolerance.as_ref()).map(Quantity::of);
            quantity.map_or(TOLERANCE, |quantity| count::ratio(quantity.as_milli(), 1000))
        };
        Tolerance {
            up: tolerance_of(behavior.and_then(|behavior| behavior.scale_up.as_ref())),
            down: tolerance_of(behavior.and_then(|behavior| behavior.scale_down.as_ref())),
        }
    }

    /// During a canary, the busier version decides. The replicas never decrease, because an abort
    /// returns all load to the stable pods.
    fn measure_versions(
        &self,
        metric: &MetricSpec,
        workload: &Workload<'_>,
    ) -> Result<Proposal, Silence> {
        let stable = self.measure(metric, workload)?;
        if workload.canary_pods.is_empty() {
            return Ok(stable);
        }
        let canary =
            workload.as_promoted().and_then(|promoted| self.measure(metric, &promoted).ok());
        let busier = canary.filter(|canary| canary.replicas > stable.replicas).unwrap_or(stable);
        Ok(Proposal { replicas: busier.replicas.max(workload.replicas), ..busier })
    }

    fn measure(&self, metric: &MetricSpec, workload: &Workload<'_>) -> Result<Proposal, Silence> {
        let (resource, inside) = (&metric.resource, &metric.container_resource);
        if let Some(source) = resource {
            let failed = |why| ("FailedGetResourceMetric", why);
            return self.usage(&source.name, None, &source.target, workload).map_err(failed);
        }
        if let Some(source) = inside {
            let container = Some(source.container.as_str());
            let failed = |why| ("FailedGetContainerResourceMetric", why);
            return self.usage(&source.name, container, &source.target, workload).map_err(failed);
        }
        if let Some(source) = &metric.pods {
            let failed = |why| ("FailedGetPodsMetric", why);
            return self.of_pods(metric, &source.target, workload).map_err(failed).map(|found| {
                Proposal { words: format!("pods metric {}", source.metric.name), ..found }
            });
        }
        let (reason, kind, name, target) = match (&metric.object, &metric.external) {
            (Some(of), _) => {
                let kind = format!("{} metric", of.described_object.kind);
                ("FailedGetObjectMetric", kind, &of.metric.name, &of.target)
            }
            (None, Some(of)) => {
                let kind = "external metric".to_owned();
                ("FailedGetExternalMetric", kind, &of.metric.name, &of.target)
            }
            (None, None) => return Err(("InvalidMetricSourceType", NONE.to_owned())),
        };
        let found = self.of_others(metric, target, workload).map_err(|why| (reason, why))?;
        Ok(Proposal { words: format!("{kind} {name}"), ..found })
    }

    /// A metric of CPU or memory, for whole pods or for one container of each pod.
    fn usage(
        &self,
        resource: &str,
        container: Option<&str>,
        target: &MetricTarget,
        workload: &Workload<'_>,
    ) -> Result<Proposal, String> {
        let share = target.average_utilization;
        let aim = match (share, &target.average_value) {
            (Some(percent), _) => Aim::Percent(percent),
            (None, Some(value)) => Aim::Each(Quantity::of(value).as_milli()),
            (None, None) => return Err("no target value is specified".to_owned()),
        };
        let mut samples = Vec::new();
        for (object, pod) in self.counted(workload) {
            let request = match share {
                Some(_) => request(object, pod, resource, container)?,
                None => 0,
            };
            let measured = self.used(object, pod, resource, container);
            let starts = pods::phase(pod) == "Pending"
                || resource == "cpu" && measured.is_some_and(|m| self.starts(pod, m));
            samples.push(Sample { value: measured.map(|m| m.milli), request, starts });
        }
        let what = if container.is_some() { "container resource" } else { "resource" };
        let words = match share {
            Some(_) => format!("{resource} {what} utilization (percentage of request)"),
            None => format!("{resource} {what}"),
        };
        Ok(Proposal { words, ..self.count(workload, &samples, aim)? })
    }

    fn count(
        &self,
        workload: &Workload<'_>,
        samples: &[Sample],
        aim: Aim,
    ) -> Result<Proposal, String> {
        let found = count::of_pods(workload.replicas, samples, aim, self.tolerance());
        let Count { replicas, percent, average } = found.ok_or_else(|| {
            "did not receive metrics for targeted pods (pods might be unready)".to_owned()
        })?;
        let mut current = json!({ "averageValue": Quantity::milli(average).to_string() });
        if let Some(percent) = percent {
            current["averageUtilization"] = percent.into();
        }
        Ok(Proposal { replicas, current, words: String::new() })
    }

    /// The pods that count: those that have not failed and are not being deleted.
    fn counted<'a>(&self, workload: &'a Workload<'_>) -> Vec<(&'a Object, &'a Pod)> {
        let counts = |(object, pod): &&(&'a Object, &'a Pod)| {
            !object.is_terminating() && pods::phase(pod) != "Failed"
        };
        workload.pods.iter().filter(counts).map(|(object, pod)| (*object, *pod)).collect()
    }

    /// The sum of what a pod's containers use; `None` until each container was measured.
    fn used(
        &self,
        object: &Object,
        pod: &Pod,
        resource: &str,
        container: Option<&str>,
    ) -> Option<Measurement> {
        let usage = self.figures.nodes.get(&NodeName::new(pods::node(pod)?))?;
        let key = object.key();
        let own = usage.containers.iter().filter(|used| {
            key.namespace == used.namespace.as_str()
                && key.name == used.pod.as_str()
                && container.is_none_or(|name| name == used.container.as_str())
        });
        let amounts: Vec<i64> =
            own.map(|used| amount(&used.amount, resource)).collect::<Option<_>>()?;
        let window = i64::try_from(usage.window_ms).unwrap_or(i64::MAX);
        let milli = amounts.iter().fold(0i64, |all, one| all.saturating_add(*one));
        (!amounts.is_empty())
            .then_some(Measurement { milli, from: usage.at.0.saturating_sub(window) })
    }

    /// Whether the pod has just started, so that its CPU usage is ignored for now.
    fn starts(&self, pod: &Pod, measured: Measurement) -> bool {
        let begun = pod.status.as_ref().and_then(|status| status.start_time.as_ref());
        let ready = pods::condition(pod, "Ready");
        let (Some(begun), Some(ready)) = (begun.map(Timestamp::from), ready) else { return true };
        let changed = ready.last_transition_time.as_ref().map(Timestamp::from).unwrap_or_default();
        let unready = ready.status == "False";
        if begun.plus_seconds(CPU_INITIALIZATION_SECONDS) > self.now {
            return unready || measured.from < changed.0;
        }
        unready && begun.plus_seconds(READINESS_DELAY_SECONDS) > changed
    }

    fn answer(&self, metric: &MetricSpec) -> Result<&[Series], String> {
        let query = query_of(self.view, self.object, metric).unwrap_or_default();
        match self.figures.answers.get(&query) {
            Some(Ok(found)) if found.is_empty() => {
                let source = if is_for_adapter(&query) { "the adapter" } else { "Prometheus" };
                Err(format!("{source} returned no data for {query}"))
            }
            Some(Ok(found)) => Ok(found),
            Some(Err(why)) => Err(why.clone()),
            None => Err("the metric has not been queried yet".to_owned()),
        }
    }

    /// A metric that each pod exports.
    fn of_pods(
        &self,
        metric: &MetricSpec,
        target: &MetricTarget,
        workload: &Workload<'_>,
    ) -> Result<Proposal, String> {
        let answer = self.answer(metric)?;
        let aim = target.average_value.as_ref().map(Quantity::of).unwrap_or_default();
        let sample = |(object, pod): (&Object, &Pod)| {
            let found = answer.iter().find(|series| object.key().name == series.pod.as_str());
            let starts = pods::phase(pod) == "Pending";
            Sample { value: found.map(|series| series.milli), request: 0, starts }
        };
        let samples: Vec<Sample> = self.counted(workload).into_iter().map(sample).collect();
        self.count(workload, &samples, Aim::Each(aim.as_milli()))
    }

    /// A metric of another object, or of a source outside the cluster.
    fn of_others(
        &self,
        metric: &MetricSpec,
        target: &MetricTarget,
        workload: &Workload<'_>,
    ) -> Result<Proposal, String> {
        let found = self.answer(metric)?.iter();
        let value = found.fold(0i64, |all, series| all.saturating_add(series.milli));
        let (current, tolerance) = (workload.replicas, self.tolerance());
        let milli = |quantity| Quantity::of(quantity).as_milli();
        let (replicas, current) = match (&target.value, &target.average_value) {
            (Some(aim), _) => {
                let ratio = count::ratio(value, milli(aim));
                let replicas = count::of_total(current, workload.ready(), ratio, tolerance);
                (replicas, json!({ "value": Quantity::milli(value).to_string() }))
            }
            (None, Some(aim)) => {
                let replicas = count::of_share(current, value, milli(aim), tolerance);
                let each = value / i64::from(current.max(1));
                (replicas, json!({ "averageValue": Quantity::milli(each).to_string() }))
            }
            (None, None) => return Err("no target value is specified".to_owned()),
        };
        Ok(Proposal { replicas, current, words: String::new() })
    }
}

const GOT_SCALE: &str = "the HPA controller was able to get the target's current scale";
const NONE: &str = "no metric is specified";

/// The measured use of a pod, in thousandths.
#[derive(Clone, Copy)]
struct Measurement {
    milli: i64,
    /// The start of the measurement, in milliseconds.
    from: i64,
}

fn amount(used: &Use, resource: &str) -> Option<i64> {
    let milli = match resource {
        "cpu" => used.cpu_nano.div_ceil(1_000_000),
        "memory" => used.memory_bytes.saturating_mul(1000),
        _ => return None,
    };
    Some(i64::try_from(milli).unwrap_or(i64::MAX))
}

/// The request of a pod, or of one of its containers.
fn request(
    object: &Object,
    pod: &Pod,
    resource: &str,
    container: Option<&str>,
) -> Result<i64, String> {
    let spec = pod.spec.as_ref();
    let sidecars = spec.iter().flat_map(|spec| spec.init_containers.iter().flatten());
    let sidecars = sidecars.filter(|c| c.restart_policy.as_deref() == Some("Always"));
    let all = spec.iter().flat_map(|spec| &spec.containers).chain(sidecars);
    let (mut milli, mut found) = (0i64, false);
    for one in all.filter(|one| container.is_none_or(|name| name == one.name)) {
        let requests = one.resources.as_ref().and_then(|all| all.requests.as_ref());
        let requested = requests.and_then(|requests| requests.get(resource)).ok_or_else(|| {
            format!(
                "missing request for {resource} in container {} of Pod {}",
                one.name,
                object.key().name
            )
        })?;
        milli = milli.saturating_add(Quantity::of(requested).as_milli());
        found = true;
    }
    let name = container.unwrap_or_default();
    let missing = || format!("container {name} not found in Pod {}", object.key().name);
    found.then_some(milli).ok_or_else(missing)
}

/// The metric in the form of the status, with the current value in place of the target value.
fn as_seen(metric: &MetricSpec, current: &Value) -> Option<Value> {
    let mut seen = serde_json::to_value(metric).ok()?;
    for (field, source) in seen.as_object_mut()? {
        if field != "type"
            && let Some(source) = source.as_object_mut()
        {
            source.remove("target");
            source.insert("current".to_owned(), current.clone());
        }
    }
    Some(seen)
}
