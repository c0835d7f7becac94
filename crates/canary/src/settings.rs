//! Reads the steps of a release, and the annotations of a Deployment.

use std::{ops::RangeInclusive, str::FromStr};

use kinds::canary::CanaryStep;
use model::Object;
use serde::{Deserialize, Serialize};

use crate::{Strategy, query::Query};

/// The annotation with the steps.
pub const STEPS: &str = "mainstay.io/canary";

/// The beginning of the other annotations.
const PREFIX: &str = "canary.mainstay.io/";

const NAMES: &str = "http-check, job, keep-stable, max-error-increase, max-latency-factor, min-requests, queries, replicas or tester-value";

/// The duration of a step that has none of its own.
const STEP_SECONDS: u32 = 300;

/// Maximum number of steps, and of queries.
const ITEMS_MAX: usize = 10;

/// The way from no traffic to the promotion.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    /// The strategy.
    pub strategy: Strategy,
    /// The steps, by increasing weight.
    pub steps: Vec<CanaryStep>,
}

impl Plan {
    /// Whether this plan waits at least as long as another, at no more weight, in each step.
    pub fn is_as_cautious_as(&self, other: &Self) -> bool {
        let duration = |step: &CanaryStep| step.seconds.unwrap_or(u32::MAX);
        let mut own = self.steps.iter();
        other
            .steps
            .iter()
            .all(|step| own.any(|one| one.weight <= step.weight && duration(one) >= duration(step)))
    }

    /// Orders plans by the risk that they take: first by their weights, then by step duration.
    pub fn risk(&self) -> impl Ord + use<> {
        let steps =
            self.steps.iter().map(|step| (step.weight, step.seconds.map(std::cmp::Reverse)));
        Vec::from_iter(steps.chain([(100, None)]))
    }
}

impl FromStr for Plan {
    type Err = String;

    /// Reads `10%,50%:1h,90%:manual` or `blue-green`.
    fn from_str(text: &str) -> Result<Self, String> {
        let mut words = Vec::from_iter(text.split(',').map(str::trim));
        if let [_, .., "100%"] = words[..] {
            words.pop();
        }
        let mut plan = Self::default();
        for word in &words {
            let (share, time) = word
                .split_once(':')
                .map_or((*word, None), |(share, time)| (share.trim(), Some(time.trim())));
            let (weight, usual) = if share == "blue-green" && words.len() == 1 {
                plan.strategy = Strategy::BlueGreen;
                (0, None)
            } else {
                let weight = share
                    .strip_suffix('%')
                    .and_then(|number| number.trim().parse().ok())
                    .filter(|weight| *weight < 100);
                let invalid = || {
                    format!(
                        "invalid step {word:?}: use percentages below 100, such as 10%,50% or 10%:2m,50%:manual, or only blue-green"
                    )
                };
                (weight.ok_or_else(invalid)?, Some(STEP_SECONDS))
            };
            let seconds = time
                .map_or(Ok(usual), |time| (time != "manual").then(|| duration(time)).transpose())?;
            plan.steps.push(CanaryStep { weight, seconds });
        }
        if plan.steps.len() > ITEMS_MAX || !plan.steps.is_sorted_by(|a, b| a.weight < b.weight) {
            return Err(format!(
                "invalid steps {text:?}: use at most {ITEMS_MAX}, with increasing percentages"
            ));
        }
        Ok(plan)
    }
}

/// The settings of one Deployment.
#[derive(Clone, Debug, PartialEq)]
pub struct Settings {
    /// The steps for its changes, unless a commit has its own.
    pub plan: Option<Plan>,
    /// A fixed number of canary pods.
    pub replicas: Option<i32>,
    /// How long the stable version keeps its pods after the promotion.
    pub keep_seconds: Option<u32>,
    /// The value of the header or cookie that selects the canary.
    pub tester_value: String,
    /// The number of requests that each version must serve in a step.
    pub min_requests: u64,
    /// By how much the canary's share of errors may exceed the stable version's, from 0 to 1.
    pub max_error_increase: f64,
    /// How many times slower than the stable version the canary may be.
    pub max_latency_factor: f64,
    /// A port and a path at which each canary pod must respond with a 2xx status.
    pub http_check: Option<(u16, String)>,
    /// Conditions on metrics.
    pub queries: Vec<Query>,
    /// The CronJob whose Job must succeed in each step.
    pub job: Option<String>,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            plan: None,
            replicas: None,
            keep_seconds: None,
            tester_value: "always".to_owned(),
            min_requests: 200,
            max_error_increase: 0.01,
            max_latency_factor: 2.0,
            http_check: None,
            queries: Vec::new(),
            job: None,
        }
    }
}

impl Settings {
    /// The settings of an object; its commit has rejected invalid ones.
    pub fn of(object: &Object) -> Self {
        Self::parse(object).0
    }

    /// The valid settings, and the name and the problem of each invalid annotation.
    pub fn parse(object: &Object) -> (Self, Vec<(&str, String)>) {
        let mut settings = Self::default();
        let problems = annotations(object)
            .filter_map(|(name, value)| Some((name, settings.set(name, value.trim()).err()?)))
            .collect();
        (settings, problems)
    }

    fn set(&mut self, name: &str, value: &str) -> Result<(), String> {
        let invalid = |fix: &str| format!("invalid value {value:?}: use {fix}");
        let is_word = (1..=63).contains(&value.len())
            && value.bytes().all(|b| b.is_ascii_alphanumeric() || b"-._".contains(&b));
        match name.strip_prefix(PREFIX) {
            None => self.plan = Some(value.parse()?),
            Some("replicas") => self.replicas = Some(number(value, 1..=1000)?),
            Some("keep-stable") => self.keep_seconds = Some(duration(value)?),
            Some("min-requests") => self.min_requests = number(value, 1..=1_000_000_000)?,
            Some("max-latency-factor") => self.max_latency_factor = number(value, 1.0..=1000.0)?,
            Some("max-error-increase") => {
                let percent =
                    value.strip_suffix('%').ok_or_else(|| invalid("a percentage, such as 1%"))?;
                self.max_error_increase = number(percent, 0.0..=100.0)? / 100.0;
            }
            Some("tester-value") if is_word && value != "never" => {
                value.clone_into(&mut self.tester_value)
            }
            Some("tester-value") => {
                return Err(invalid("up to 63 letters and digits, other than \"never\""));
            }
            Some("job") if is_word => self.job = Some(value.to_owned()),
            Some("job") => return Err(invalid("the name of a CronJob in the same namespace")),
            Some("http-check") => {
                self.http_check =
                    Some(port_and_path(value).ok_or_else(|| {
                        invalid("a container port and a path, such as 8080/ready")
                    })?)
            }
            Some("queries") if value.lines().count() > ITEMS_MAX => {
                return Err(format!("too many queries: use at most {ITEMS_MAX}, one on each line"));
            }
            Some("queries") => {
                self.queries = value
                    .lines()
                    .filter(|line| !line.trim().is_empty())
                    .map(str::parse)
                    .collect::<Result<_, _>>()?
            }
            Some(_) => return Err(format!("unknown setting: use {NAMES}")),
        }
        Ok(())
    }
}

/// The annotations of an object that concern releases.
pub fn annotations(object: &Object) -> impl Iterator<Item = (&str, &str)> {
    let all =
        object.is_annotated().then(|| &object.meta().annotations).into_iter().flatten().flatten();
    all.map(|(name, value)| (name.as_str(), value.as_str()))
        .filter(|(name, _)| *name == STEPS || name.starts_with(PREFIX))
}

fn port_and_path(text: &str) -> Option<(u16, String)> {
    let (port, path) = text.split_at(text.find('/')?);
    let port = port.parse().ok().filter(|port| *port > 0)?;
    (path.len() <= 1024 && path.bytes().all(|byte| byte.is_ascii_graphic()))
        .then(|| (port, path.to_owned()))
}

fn number<T: FromStr + PartialOrd + std::fmt::Display>(
    text: &str,
    range: RangeInclusive<T>,
) -> Result<T, String> {
    let invalid = || {
        format!("invalid value {text:?}: use a number from {} to {}", range.start(), range.end())
    };
    text.parse().ok().filter(|number| range.contains(number)).ok_or_else(invalid)
}

fn duration(text: &str) -> Result<u32, String> {
    let mut units = [('s', 1), ('m', 60), ('h', 3600)].into_iter();
    let seconds = units.find_map(|(unit, factor)| {
        text.strip_suffix(unit)?.parse::<u32>().ok()?.checked_mul(factor)
    });
    seconds.ok_or_else(|| format!("invalid duration {text:?}: use a value such as 90s, 5m or 1h"))
}
