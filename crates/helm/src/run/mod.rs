//! Runs `helm template`.
//!
//! In: a chart on disk, values, and what the chart may see of the cluster. Out: Helm's output, or
//! its error. Called by the session. Helm gets no environment, no plugins, and no API but a private
//! endpoint that lives as long as the process.

mod commit_objects;
mod endpoint;
pub(crate) mod errors;
mod lookup;
pub(crate) mod process;
mod program;
mod sandbox;

use std::{fs, path::Path, time::Duration};

pub(crate) use commit_objects::CommitObjects;
pub use lookup::Cluster;
pub(crate) use lookup::{Lookups, Observed};
pub use program::Helm;
pub(crate) use sandbox::Sandbox;
use serde_json::Value;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use self::{
    endpoint::Endpoint,
    process::{Input, Invocation, Limits},
};
use crate::{Capabilities, failure::Failure, support::on_new_thread};

/// The chart's directory within the working directory.
pub(crate) const CHART_DIRECTORY: &str = "chart";

/// The directory of the chart's outline, which is rendered with its `crds/`.
pub(crate) const OUTLINE_DIRECTORY: &str = "outline";

/// Maximum number of runs that end with kinds that the endpoint does not serve.
const ATTEMPTS_MAX: usize = 3;

/// The limits of one run. The largest public charts take two seconds and 300 MiB.
const LIMITS: Limits = Limits {
    cpu_time: Duration::from_secs(60),
    time: Duration::from_secs(600),
    memory_bytes: 1 << 30,
    file_bytes: 0,
    advice: "check the loops in the templates",
};

/// Why a run has no output.
#[derive(Debug)]
pub(crate) enum RunError {
    /// Helm rejects the chart or the values with this message, which may quote them.
    Rejected(String),
    /// Helm did not start, exceeded a limit, or was canceled.
    Failed(Failure),
}

impl<T: Into<Failure>> From<T> for RunError {
    fn from(failure: T) -> Self {
        Self::Failed(failure.into())
    }
}

/// Runs Helm for one release.
pub(crate) struct Runner<'a> {
    pub(crate) helm: &'a Helm,
    /// One permit for each process that may run.
    pub(crate) processes: &'a Semaphore,
    pub(crate) cancellation: &'a CancellationToken,
    pub(crate) directory: &'a Path,
    /// One of the two directories in it.
    pub(crate) chart: &'static str,
    pub(crate) capabilities: Capabilities,
    /// The number of runs so far.
    pub(crate) runs: usize,
}

impl Runner<'_> {
    /// Renders the chart. Helm insists that the server has every kind in the output, but a
    /// definition may come with the same commit. Such kinds are added here, and validated with the
    /// commit.
    pub(crate) fn template(
        &mut self,
        values: &Value,
        lookups: &mut Lookups<'_>,
    ) -> Result<String, RunError> {
        let mut result = self.run(values, lookups);
        for _ in 1..ATTEMPTS_MAX {
            let Err(RunError::Rejected(message)) = &result else { break };
            let unknown = errors::unknown_kinds(message);
            if unknown.is_empty() {
                break;
            }
            unknown.iter().for_each(|api| self.capabilities.add(api));
            result = self.run(values, lookups);
        }
        result
    }

    fn run(&mut self, values: &Value, lookups: &mut Lookups<'_>) -> Result<String, RunError> {
        let (program, release) = (self.helm.locate()?, lookups.release);
        self.runs += 1;
        let namespace = format!("--namespace={}", release.namespace);
        let mut arguments = vec!["template", &release.name, self.chart, &namespace];
        arguments.extend(["--values=-", "--dry-run=server", "--take-ownership"]);
        arguments.extend((self.chart == OUTLINE_DIRECTORY).then_some("--include-crds"));
        arguments.extend(["--disable-openapi-validation", "--qps=100000", "--burst-limit=100000"]);
        // Without it, Helm 3 has built-in capabilities.
        arguments.extend(program.is_version_3.then_some("--validate"));
        let output = on_new_thread(async || {
            let _permit = process::permit(self.processes, self.cancellation).await?;
            let endpoint = Endpoint::bind().await?;
            // Concurrent runs share the directory.
            let kubeconfig = format!("kubeconfig-{}", endpoint.port);
            fs::write(self.directory.join(&kubeconfig), endpoint.kubeconfig())?;
            let invocation = Invocation {
                arguments: &arguments,
                directory: self.directory,
                variables: &[("KUBECONFIG", kubeconfig.into())],
                // Without Landlock's network rules, requests to other hosts end at the endpoint.
                proxy_port: endpoint.port,
                input: Input::Stream(&values.to_string()),
                sandbox: Sandbox {
                    readable: vec![self.directory],
                    writable: Vec::new(),
                    ports: Some(vec![endpoint.port]),
                },
                limits: LIMITS,
            };
            tokio::select! {
                output = invocation.run(program, self.cancellation) => output,
                error = endpoint.serve(&self.capabilities, lookups) => Err(error.into()),
            }
        })??;
        if output.is_success { Ok(output.printed) } else { Err(RunError::Rejected(output.errors)) }
    }
}
