//! Collects the request counts and runs the checks of releases, while this server leads. The
//! results go into each release's record, where its controller finds them.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use canary::{
    Release,
    analysis::Verdict,
    observation::{Check, PERIOD_SECONDS},
    tally::{NodeReports, RequestTally},
};
use controllers::autoscaler::escaped;
use futures_util::{StreamExt, future::join_all, stream};
use model::Key;
use serde_json::Value;
use tokio::time::{sleep, timeout};

use crate::{backend::Backend, probes};

/// Maximum time for one check.
const CHECK_TIME_MAX: Duration = Duration::from_secs(4);

/// The number of checks of one release that run at a time.
const CHECKS_TOGETHER: usize = 16;

/// Never returns.
pub(crate) async fn run(backend: Arc<Backend>) {
    let mut tallies = BTreeMap::<String, RequestTally>::new();
    loop {
        sleep(Duration::from_secs(PERIOD_SECONDS)).await;
        let view = backend.store.view();
        let releases =
            canary::active(&view).filter(|one| one.is_observed() && backend.store.is_leader());
        let releases = Vec::from_iter(releases);
        let mut earlier = std::mem::take(&mut tallies);
        if releases.is_empty() {
            continue;
        }
        let nodes = &NodeReports {
            counts: probes::ask_agents(&backend, "/canaries").await,
            faulty: delivery::canaries::faulty_nodes(&view),
        };
        let rounds = releases.into_iter().map(|release| {
            let mut tally = earlier.remove(&release.name).unwrap_or_default();
            let backend = &backend;
            async move {
                observe(backend, release, &mut tally, nodes).await;
                (release.name.clone(), tally)
            }
        });
        tallies.extend(join_all(rounds).await);
    }
}

async fn observe(
    backend: &Backend,
    release: &Release,
    tally: &mut RequestTally,
    nodes: &NodeReports,
) {
    let checks = stream::iter(release.checks(&backend.store.view()));
    let results = checks
        .map(|(key, check)| async move { (key, run_check(backend, check).await) })
        .buffer_unordered(CHECKS_TOGETHER)
        .collect()
        .await;
    let view = backend.store.view();
    let is_same_step = |now: &Release| {
        now.name == release.name && now.status.weight == release.status.weight && now.is_observed()
    };
    let Some((record, now)) = canary::records(&view).find(|(_, now)| is_same_step(now)) else {
        return;
    };
    let mut next = now.clone();
    tally.record(&view, &mut next, nodes);
    next.record_checks(results);
    // After a conflict, the next round has the same counts.
    if next != *now
        && let Err(error) = backend.store.propose_all(vec![next.replace(record)]).await
    {
        tracing::warn!(event = "canary analysis not recorded", %error);
    }
}

async fn run_check(backend: &Backend, check: Check) -> Verdict {
    match check {
        Check::Http { pods, port, path } => {
            let each = join_all(pods.iter().map(|pod| call(backend, pod, port, &path))).await;
            each.into_iter()
                .max()
                .unwrap_or_else(|| Verdict::Inconclusive("no pod is ready".to_owned()))
        }
        Check::Query(query, expression) => {
            let asking = async {
                let path = format!(
                    "/api/v1/query?timeout={}&query={}",
                    CHECK_TIME_MAX.as_secs(),
                    escaped(&expression?)
                );
                values(&timeout(CHECK_TIME_MAX, probes::ask_prometheus(backend, &path)).await??)
            };
            match asking.await {
                Ok(values) => Verdict::of_values(&query, &values),
                Err(error) => Verdict::Inconclusive(format!(
                    "cannot query Prometheus: {:.200}",
                    error.to_string()
                )),
            }
        }
    }
}

/// A pod that cannot be reached has not failed: its node may be at fault.
async fn call(backend: &Backend, pod: &Key, port: u16, path: &str) -> Verdict {
    match timeout(CHECK_TIME_MAX, probes::ask_pod(backend, pod, port, path)).await {
        Ok(Ok(status)) if status.is_success() => Verdict::Passed("passed".to_owned()),
        Ok(Ok(status)) => Verdict::Failed(format!("pod {} responded with {status}", pod.name)),
        _ => Verdict::Inconclusive(format!("pod {} does not respond", pod.name)),
    }
}

/// The values of an instant vector or a scalar.
fn values(body: &[u8]) -> Result<Vec<f64>, probes::Failure> {
    let response: Value = serde_json::from_slice(body)?;
    let (result, number) = (&response["data"]["result"], |sample: &Value| {
        sample[1].as_str().and_then(|text| text.parse().ok()).unwrap_or(f64::NAN)
    });
    match response["data"]["resultType"].as_str() {
        Some("scalar") => Ok(vec![number(result)]),
        Some("vector") => {
            Ok(result.as_array().into_iter().flatten().map(|one| number(&one["value"])).collect())
        }
        _ => {
            Err(response["error"].as_str().unwrap_or("the result must be an instant vector").into())
        }
    }
}
