//! What the leader has to find out about a release, and what it has found.

use std::collections::BTreeMap;

use k8s_openapi::api::{batch::v1::Job, core::v1::Pod};
use kinds::canary::{Split, Traffic};
use model::{Key, NodeName, Object, fnv1a};
use serde::{Deserialize, Serialize};
use state::View;

use crate::{
    Member, Phase, Release, analysis::Verdict, query::Query, settings::Settings, versions,
};

/// The time between two rounds of observations.
pub const PERIOD_SECONDS: u64 = 5;

/// A check decides once it has had the same result this many times in a row.
const STREAK: u8 = 3;

/// Maximum number of pods that an HTTP check calls.
const PODS_MAX: usize = 10;

/// The observations at one weight.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Observations {
    /// The requests of both versions, by the name of the member.
    pub traffic: BTreeMap<String, [Traffic; 2]>,
    /// The latest result of each check, and how often it has had that kind of result in a row.
    checks: BTreeMap<String, (Verdict, u8)>,
    /// The silence of a node, during which no step ends.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub interruption: Option<Interruption>,
    /// How often the counting has started again after the loss of a node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub epoch: Option<u64>,
}

/// A node that the analysis depends on has missed a round.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Interruption {
    /// The node.
    pub node: NodeName,
    /// Whether it has pods of the release, so that requests may fail through no fault of theirs.
    pub has_pods: bool,
    /// The rounds since then in which no such node was silent.
    pub complete_rounds: u8,
    /// All rounds since the first silence, by which the step is extended.
    pub rounds: u32,
}

/// Something that the leader tests in each round.
#[derive(Clone, Debug, PartialEq)]
pub enum Check {
    /// A GET request to some pods.
    Http {
        /// The pods.
        pods: Vec<Key>,
        /// Their port.
        port: u16,
        /// The path.
        path: String,
    },
    /// A condition, with its expression for Prometheus.
    Query(Query, Result<String, String>),
}

impl Observations {
    /// Whether new observations are discarded.
    pub(crate) fn is_suspended(&self) -> bool {
        self.interruption.as_ref().is_some_and(|interruption| interruption.has_pods)
    }

    /// The verdict of a check.
    pub(crate) fn verdict(&self, member: &Member, check: &str) -> Verdict {
        match self.checks.get(&check_key(member, check)) {
            Some((verdict, STREAK..)) => verdict.clone().about(check),
            _ => Verdict::Pending(format!("{check}: waiting for {STREAK} equal results in a row")),
        }
    }
}

fn check_key(member: &Member, check: &str) -> String {
    format!("{:016x}", fnv1a(format!("{} {check}", member.name()).as_bytes()))
}

/// The names of the checks in some settings.
pub(crate) fn check_names(settings: &Settings) -> impl Iterator<Item = String> {
    let http = settings.http_check.iter().map(|(port, path)| format!("HTTP check {port}{path}"));
    http.chain(settings.queries.iter().map(|query| format!("query `{}`", query.text)))
}

/// The Job that tests a member in the current step.
pub fn job_of(release: &Release, member: &Member, cron_job: &str) -> Key {
    let id = fnv1a(format!("{} {}", release.name, release.status.weight).as_bytes());
    let start = cron_job[..cron_job.floor_char_boundary(40)].trim_end_matches('.');
    Key::of::<Job>(&member.deployment.namespace, &format!("{start}-canary-{:08x}", id as u32))
}

impl Release {
    /// The split of the current step, without its pods.
    pub fn split(&self) -> Split {
        Split {
            release: self.name.clone(),
            weight: self.status.weight,
            epoch: self.observed.epoch.unwrap_or(0),
            ..Split::default()
        }
    }

    /// Whether the leader collects observations.
    pub fn is_observed(&self) -> bool {
        self.status.phase == Phase::Progressing
            && (self.status.step > 0 || self.status.step_started_at.is_some())
    }

    /// The checks of all members, with the keys for their results.
    pub fn checks(&self, view: &View) -> Vec<(String, Check)> {
        let mut all = Vec::new();
        for member in &self.members {
            let Some((deployment, set)) =
                view.object(&member.deployment).zip(versions::newest(view, &member.deployment))
            else {
                continue;
            };
            let (settings, names) =
                (Settings::of(deployment), [member.stable.as_str(), &set.key().name]);
            let pods = view
                .owned_by(set.uid())
                .filter(|pod| is_serving(pod))
                .take(PODS_MAX)
                .map(|pod| pod.key().clone());
            let http = settings.http_check.clone().map(|(port, path)| Check::Http {
                pods: pods.collect(),
                port,
                path,
            });
            let queries = settings.queries.iter().map(|query| {
                Check::Query(query.clone(), query.expand(&member.deployment.namespace, names))
            });
            all.extend(
                check_names(&settings)
                    .map(|name| check_key(member, &name))
                    .zip(http.into_iter().chain(queries)),
            );
        }
        all
    }

    /// Records the results of one round of checks. Those during the loss of a node say nothing.
    pub fn record_checks(&mut self, mut results: Vec<(String, Verdict)>) {
        if self.observed.is_suspended() {
            results.clear();
        }
        let mut before = std::mem::take(&mut self.observed.checks);
        for (key, verdict) in results {
            let same = before.remove(&key).filter(|(last, _)| {
                std::mem::discriminant(last) == std::mem::discriminant(&verdict)
            });
            self.observed
                .checks
                .entry(key)
                .or_insert((verdict, same.map_or(1, |(_, streak)| streak.min(STREAK - 1) + 1)));
        }
    }
}

pub(crate) fn is_serving(pod: &Object) -> bool {
    let mut conditions = pod
        .view::<Pod>()
        .into_iter()
        .flat_map(|pod| &pod.status)
        .flat_map(|status| status.conditions.iter().flatten());
    !pod.is_terminating() && conditions.any(|one| one.type_ == "Ready" && one.status == "True")
}
