//! Runs the actions of probes and lifecycle hooks: exec, HTTP, TCP, gRPC and sleep.

pub(crate) mod grpc;
pub mod http;

use std::{net::IpAddr, time::Duration};

use agent_core::{
    pod::probe::{Action, Outcome},
    runtime::Error,
};

use crate::runtime::engine::{ExecResult, StreamService};

/// Runs an action against a container, or against its pod's address, within `timeout`.
pub(crate) async fn run(
    engine: &impl StreamService,
    action: &Action,
    container: &str,
    ip: Option<IpAddr>,
    timeout: Duration,
) -> Outcome {
    let Action::Exec(command) = action else { return http::act(action, ip, timeout).await };
    match engine.exec_sync(container, command, timeout, http::RESPONSE_BYTES_MAX).await {
        Ok(ExecResult::Exited { code: Some(0), .. }) => Outcome::Success,
        Ok(ExecResult::Exited { output, .. }) => {
            Outcome::Failure(String::from_utf8_lossy(&output).trim_end().to_owned())
        }
        Ok(ExecResult::TimedOut) => {
            Outcome::Failure(format!("command timed out after {}s", timeout.as_secs()))
        }
        Err(Error::Unreachable(_)) => Outcome::Unknown,
        Err(e) => Outcome::Failure(e.to_string()),
    }
}
