//! Decides whether the new version is worse than the stable one.
//!
//! If both are equally good, a bad request is the canary's with the probability of its share of
//! all requests. The test compares that with the explanations that the canary is several times as
//! likely to fail. By Ville's inequality, chance takes their likelihood ratio above `1 / RISK` with
//! a probability of at most `RISK`, however often the test is repeated while requests arrive.

use k8s_openapi::api::batch::v1::CronJob;
use kinds::canary::Traffic;
use serde::{Deserialize, Serialize};
use state::{Ending, View};

use crate::{
    Member, Release,
    observation::{check_names, job_of},
    query::Query,
    settings::Settings,
};

/// The probability that one test fails a version that is as good as the stable one.
const RISK: f64 = 1e-5;

/// How many times as often the canary fails, in each of the alternative explanations.
const FACTORS: [f64; 5] = [1.2, 2.0, 5.0, 20.0, 1000.0];

/// A request is never slow below this many milliseconds, where placement matters more than code.
const SLOW_MS_MIN: f64 = 32.0;

/// By how much the canary's share of slow requests may exceed the stable version's.
const SLOW_INCREASE_MAX: f64 = 0.1;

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
    each.reduce(Verdict::and).unwrap_or(Verdict::Inconclusive(String::new()))
}

fn of_member(view: &View, release: &Release, member: &Member) -> Verdict {
    let settings = view.object(&member.deployment).map(Settings::of).unwrap_or_default();
    let counts = release
        .observed
        .traffic
        .get(&member.name())
        .filter(|both| both.iter().any(|one| one.requests() > 0));
    let traffic = counts.map(|both| of_traffic(both, &settings));
    let checks = check_names(&settings).map(|name| release.observed.verdict(member, &name));
    let job = settings.job.as_deref().map(|name| of_job(view, release, member, name));
    let nothing = || {
        Verdict::Inconclusive(
            "the new version gets no requests through an Ingress or a Gateway, and has no check"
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
    let requests = both.each_ref().map(Traffic::requests);
    let slow_ms = SLOW_MS_MIN.max(both[0].p90_ms().unwrap_or(0.0) * settings.max_latency_factor);
    let errors = compare(
        requests,
        both.each_ref().map(|one| one.errors),
        settings.max_error_increase,
        "failed",
    );
    let slow = both.each_ref().map(|one| one.slower_than(slow_ms));
    let latency =
        compare(requests, slow, SLOW_INCREASE_MAX, &format!("took more than {slow_ms:.0} ms"));
    match errors {
        // Errors need no minimum, but the first requests of a process are often slow.
        Verdict::Failed(_) => errors,
        _ if requests.iter().any(|count| *count < settings.min_requests) => Verdict::Inconclusive(
            format!("waiting until each version has served {} requests", settings.min_requests),
        ),
        _ if matches!(latency, Verdict::Passed(_)) => errors,
        _ => errors.and(latency),
    }
}

fn compare(requests: [u64; 2], bad: [u64; 2], tolerance: f64, what: &str) -> Verdict {
    let [stable, canary] = [0, 1].map(|at| bad[at] as f64 / requests[at].max(1) as f64);
    let evidence = format!(
        "{} of {} requests to the new version {what} ({:.1}%), compared with {} of {} to the stable version ({:.1}%)",
        bad[1],
        requests[1],
        canary * 100.0,
        bad[0],
        requests[0],
        stable * 100.0
    );
    if canary - stable <= tolerance {
        return Verdict::Passed(evidence);
    }
    let ([to_stable, to_canary], [of_stable, of_canary]) =
        (requests.map(|n| n as f64), bad.map(|n| n as f64));
    let share = to_canary / (to_stable + to_canary);
    let ratio = |factor: f64| {
        (of_canary * factor.ln() - (of_stable + of_canary) * (share * (factor - 1.0)).ln_1p()).exp()
    };
    if FACTORS.map(ratio).iter().sum::<f64>() / FACTORS.len() as f64 > 1.0 / RISK {
        Verdict::Failed(evidence)
    } else {
        Verdict::Inconclusive(
            "the new version looks worse, but more requests are needed to be sure".to_owned(),
        )
    }
}
