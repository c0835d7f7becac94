//! Runs the actions of probes and lifecycle hooks: exec, HTTP, TCP, gRPC and sleep.

pub(crate) mod grpc;
pub mod http;
mod http_get;

use std::{net::IpAddr, time::Duration};

use agent_core::{
    pod::probe::{Action, Outcome},
    runtime::Error,
};

use crate::runtime::engine::{ExecResult, StreamService};

/// Maximum number of bytes that are read of a response or of a command's output, as in the kubelet.
pub const RESPONSE_BYTES_MAX: usize = 10 << 10;

/// The reason for which an action runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// A startup, readiness or liveness probe.
    Probe,
    /// A `postStart` or `preStop` hook.
    Hook,
}

/// Runs an action against a container, or against its pod's address, within `timeout`.
pub(crate) async fn run(
    engine: &impl StreamService,
    purpose: Purpose,
    action: &Action,
    container: &str,
    ip: Option<IpAddr>,
    timeout: Duration,
) -> Outcome {
    let Action::Exec(command) = action else {
        return http::act(purpose, action, ip, timeout).await;
    };
    match engine.exec_sync(container, command, timeout, RESPONSE_BYTES_MAX).await {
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
