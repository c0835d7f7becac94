//! Decides whether the new version is worse than the stable one.
//!
//! If both are equally good, a bad request is the canary's with the probability of its share of
//! all requests. The test compares that with the explanations that the canary is several times as
//! likely to fail. By Ville's inequality, chance takes their likelihood ratio above `1 / RISK` with
//! a probability of at most `RISK`, however often the test is repeated while requests arrive.

use k8s_openapi::api::batch::v1::CronJob;
use kinds::canary::{LatencyHistogram, Traffic};
use serde::{Deserialize, Serialize};
use state::{Ending, View};

use crate::{
    Member, Release,
    observation::{check_names, job_of},
    query::Query,
    settings::Settings,
    versions,
};

/// The probability that one test fails a version that is as good as the stable one.
const RISK: f64 = 1e-5;

/// How many times as often the canary fails, in each of the alternative explanations.
const FACTORS: [f64; 5] = [1.2, 2.0, 5.0, 20.0, 1000.0];

/// A request is never slow below this many milliseconds, where placement matters more than code.
const SLOW_MS_MIN: f64 = 32.0;

/// By how much the canary's share of slow requests may exceed the stable version's.
const SLOW_INCREASE_MAX: f64 = 0.1;

/// The same for redirects, of which a new version may add some on purpose.
const REDIRECT_INCREASE_MAX: f64 = 0.1;

/// The result of an analysis with its evidence, from the best to the worst. The text of an open
/// result has no counts, because each change of it is written to Git.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Verdict {
    /// The new version is good.
    Passed(String),
    /// The result only needs time.
    Pending(String),
    /// Data is missing.
    Inconclusive(String),
    /// The new version is bad.
    Failed(String),
}

impl Verdict {
    /// The result of a query that returned these values.
    pub fn of_values(query: &Query, values: &[f64]) -> Self {
        match values.iter().find(|value| !value.is_nan() && !query.allows(**value)) {
            Some(value) => Self::Failed(format!("the value is {value}")),
            None if values.is_empty() || values.iter().any(|value| value.is_nan()) => {
                Self::Inconclusive("no data".to_owned())
            }
            None => Self::Passed("passed".to_owned()),
        }
    }

    pub(crate) fn about(mut self, subject: &str) -> Self {
        let (Self::Passed(text)
        | Self::Pending(text)
        | Self::Inconclusive(text)
        | Self::Failed(text)) = &mut self;
        *text = format!("{subject}: {text}");
        self
    }

    /// The worse of two verdicts; the other's evidence is left out if it has passed.
    fn unless(self, other: Self) -> Self {
        if matches!(other, Self::Passed(_)) { self } else { self.max(other) }
    }

    fn and(self, other: Self) -> Self {
        match (self, other) {
            (Self::Passed(one), Self::Passed(other)) => Self::Passed(format!("{one}; {other}")),
            (one, other) => one.max(other),
        }
    }
}

/// The verdict on all members: each needs evidence of its own.
pub fn of_release(view: &View, release: &Release) -> Verdict {
    let each =
        release.members.iter().map(|member| of_member(view, release, member).about(&member.name()));
    let verdict = each.reduce(Verdict::and).unwrap_or(Verdict::Inconclusive(String::new()));
    match &release.observed.interruption {
        Some(interruption) if !matches!(verdict, Verdict::Failed(_)) => {
            Verdict::Inconclusive(format!(
                "the analysis is interrupted, because node {} was unreachable or had a fault",
                interruption.node
            ))
        }
        _ => verdict,
    }
}

/// The verdict on one member.
pub fn of_member(view: &View, release: &Release, member: &Member) -> Verdict {
    let settings = view.object(&member.deployment).map(Settings::of).unwrap_or_default();
    let traffic = release.observed.traffic.get(&member.name()).and_then(|both| {
        let has_evidence = both.iter().any(|one| completed(one) > 0);
        Some(of_traffic(both, &settings))
            .filter(|verdict| has_evidence || matches!(verdict, Verdict::Failed(_)))
    });
    // A canary that stands in for the stable version is not counted: an abort would leave no pod.
    let stands_in =
        release.status.weight > 0 && versions::available(view.object(&member.stable_key())) == 0;
    let uncompared = || {
        Verdict::Inconclusive("the stable version has no available pod, so the new one may get all traffic, which is not analyzed".to_owned())
    };
    let traffic = traffic.map(|verdict| {
        if stands_in && !matches!(verdict, Verdict::Failed(_)) { uncompared() } else { verdict }
    });
    let checks = check_names(&settings).map(|name| release.observed.verdict(member, &name));
    let job = settings.job.as_deref().map(|name| of_job(view, release, member, name));
    let nothing = || {
        if stands_in {
            return uncompared();
        }
        Verdict::Inconclusive(
            "the new version has completed no requests through an Ingress or a Gateway, and has no check"
                .to_owned(),
        )
    };
    traffic.into_iter().chain(checks).chain(job).reduce(Verdict::and).unwrap_or_else(nothing)
}

fn of_job(view: &View, release: &Release, member: &Member, cron_job: &str) -> Verdict {
    let key = job_of(release, member, cron_job);
    match view.object(&key).map(Ending::of) {
        Some(Some(Ending::Succeeded)) => Verdict::Passed(format!("{key} succeeded")),
        Some(Some(Ending::Failed)) => Verdict::Failed(format!("{key} failed")),
        None if view.get::<CronJob>(&key.namespace, cron_job).is_none() => {
            Verdict::Inconclusive(format!("CronJob {cron_job} does not exist"))
        }
        None => Verdict::Inconclusive(format!(
            "{key} was not created: check the quotas and the admission policies"
        )),
        Some(None) => Verdict::Pending(format!("waiting for {key}")),
    }
}

/// The verdict on the requests of the stable version and the canary.
pub fn of_traffic(both: &[Traffic; 2], settings: &Settings) -> Verdict {
    let tolerance = settings.max_error_increase;
    let errors = Comparison::new(both, |one| one.errors).judge(tolerance, "failed");
    // Clients cause these too, often at a rate that varies by more than the tolerance.
    let by_clients = |count: fn(&Traffic) -> u64, tolerance: f64, what| {
        let comparison = Comparison::new(both, count);
        comparison.judge(tolerance + comparison.noise(), what)
    };
    let outcomes = errors
        .unless(by_clients(|one| one.rejected, tolerance, "got a client error"))
        .unless(by_clients(
            |one| one.redirected,
            tolerance.max(REDIRECT_INCREASE_MAX),
            "were redirected",
        ))
        .unless(by_clients(|one| one.canceled, tolerance, "were canceled by the client"));
    // Failures need no minimum, but the first requests of a process are often slow.
    if matches!(outcomes, Verdict::Failed(_)) {
        return outcomes;
    }
    if both.iter().any(|one| completed(one) < settings.min_requests) {
        let count = settings.min_requests;
        return Verdict::Inconclusive(format!(
            "waiting until each version has completed {count} requests"
        ));
    }
    let outcomes = outcomes
        .unless(of_latency(both, |one| &one.latency, settings))
        .unless(of_latency(both, |one| &one.duration, settings));
    let hanging = Comparison::new(both, |one| one.in_flight);
    if hanging.increase() > tolerance + hanging.noise() {
        return outcomes.and(Verdict::Pending(
            "waiting for requests that the new version has not finished".to_owned(),
        ));
    }
    outcomes
}

/// The requests with a known result. A WebSocket or an endless stream says nothing by having begun.
fn completed(traffic: &Traffic) -> u64 {
    let Traffic { errors, rejected, redirected, duration, .. } = traffic;
    [errors, rejected, redirected]
        .into_iter()
        .fold(duration.slower_than(0.0), |sum, count| sum.saturating_add(*count))
}

fn of_latency(
    both @ [stable, _]: &[Traffic; 2],
    times: fn(&Traffic) -> &LatencyHistogram,
    settings: &Settings,
) -> Verdict {
    let slow_ms =
        SLOW_MS_MIN.max(times(stable).p90_ms().unwrap_or(0.0) * settings.max_latency_factor);
    Comparison::new(both, |one| times(one).slower_than(slow_ms))
        .judge(SLOW_INCREASE_MAX, &format!("took more than {slow_ms:.0} ms"))
}

/// The bad requests of one version, among all of its requests.
struct Proportion {
    bad: f64,
    all: f64,
}

impl Proportion {
    fn rate(&self) -> f64 {
        (self.bad / self.all.max(1.0)).min(1.0)
    }
}

/// One kind of bad request in both versions.
struct Comparison {
    stable: Proportion,
    canary: Proportion,
}

impl Comparison {
    fn new(both: &[Traffic; 2], count_bad: impl Fn(&Traffic) -> u64) -> Self {
        let [stable, canary] = both
            .each_ref()
            .map(|one| Proportion { bad: count_bad(one) as f64, all: one.requests() as f64 });
        Self { stable, canary }
    }

    fn increase(&self) -> f64 {
        self.canary.rate() - self.stable.rate()
    }

    /// Two standard errors of the canary's rate, if it is as good as the stable version.
    fn noise(&self) -> f64 {
        let rate = self.stable.rate();
        2.0 * (rate * (1.0 - rate) / self.canary.all.max(1.0)).sqrt()
    }

    fn is_significant(&self) -> bool {
        let Self { stable, canary } = self;
        let share = canary.all / (stable.all + canary.all);
        let ratio = |factor: f64| {
            (canary.bad * factor.ln()
                - (stable.bad + canary.bad) * (share * (factor - 1.0)).ln_1p())
            .exp()
        };
        FACTORS.map(ratio).iter().sum::<f64>() / FACTORS.len() as f64 > 1.0 / RISK
    }

    fn judge(&self, tolerance: f64, what: &str) -> Verdict {
        let Self { stable, canary } = self;
        let evidence = format!(
            "{} of {} requests to the new version {what} ({:.1}%), compared with {} of {} to the stable version ({:.1}%)",
            canary.bad,
            canary.all,
            canary.rate() * 100.0,
            stable.bad,
            stable.all,
            stable.rate() * 100.0
        );
        if self.increase() <= tolerance {
            Verdict::Passed(evidence)
        } else if self.is_significant() {
            Verdict::Failed(evidence)
        } else {
            Verdict::Inconclusive(
                "the new version looks worse, but more requests are needed to be sure".to_owned(),
            )
        }
    }
}
