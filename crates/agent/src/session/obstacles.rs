//! Tells the servers why this agent has no session, as a condition of its Node. Otherwise they see
//! only silence. They reset the conditions of a silent node, so each report is repeated.

use std::{convert::Infallible, sync::Arc, time::Duration};

use agent_core::node_status::faults::{CLOCK_VALID, RUNTIME_READY};
use model::{NodeName, Timestamp};
use serde_json::json;
use tokio::{sync::Notify, time::sleep};

use super::servers::Servers;
use crate::{clock, host_checks::runtime_problem, options::Options};

/// The time between two reports.
const REPORT_EVERY: Duration = Duration::from_secs(5);

/// Reports that the container runtime does not answer, until the future is dropped.
pub(crate) async fn report_missing_runtime(servers: &Servers, options: &Options) -> Infallible {
    let since = Some(clock::now());
    loop {
        sleep(REPORT_EVERY).await;
        let message = runtime_problem(options);
        let condition =
            Failing { kind: RUNTIME_READY, reason: "WaitingForRuntime", message, since };
        condition.report(servers, &options.node).await;
    }
}

/// After each failed session, checks whether the clock is the cause, and reports that.
pub(crate) async fn report_wrong_clock(servers: Servers, node: NodeName, failed: Arc<Notify>) {
    let mut logged = None;
    loop {
        failed.notified().await;
        if let Some((valid_at, servers)) = servers.despite_the_clock().await {
            let (state, bound) =
                if clock::now() < valid_at { ("behind", "from") } else { ("ahead", "until") };
            let message = format!(
                "the clock of this host is {state}: the server's certificate is valid {bound} {valid_at}; \
                 synchronize both clocks, as with `timedatectl set-ntp true`"
            );
            if logged.replace(valid_at) != Some(valid_at) {
                tracing::warn!(event = "wrong clock", "{message}");
            }
            Failing { kind: CLOCK_VALID, reason: "WrongClock", message, since: None }
                .report(&servers, &node)
                .await;
        }
        sleep(REPORT_EVERY).await;
    }
}

/// A condition that is false.
struct Failing {
    kind: &'static str,
    reason: &'static str,
    message: String,
    /// Unknown with a wrong clock.
    since: Option<Timestamp>,
}

impl Failing {
    async fn report(self, servers: &Servers, node: &NodeName) {
        let Self { kind, reason, message, since } = self;
        let condition = json!({
            "type": kind, "status": "False", "reason": reason, "message": message,
            "lastTransitionTime": since.map(Timestamp::to_time),
        });
        let patch = json!({ "status": { "conditions": [condition] } });
        if let Err(error) = servers.patch(&format!("/api/v1/nodes/{node}/status"), &patch).await {
            tracing::debug!(event = "condition not reported", kind, %error);
        }
    }
}
