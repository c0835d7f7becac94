//! Runs `helm template`.
//!
//! In: a chart on disk, values, and what the chart may see of the cluster. Out: Helm's output, or
//! its error. Called by the session. Helm gets no environment, no plugins, and no API but a private
//! endpoint that lives as long as the process.

mod endpoint;
pub(crate) mod errors;
mod lookup;
mod process;

use std::{fs, path::Path};

pub use lookup::Cluster;
pub(crate) use lookup::{Lookups, Observed};
pub use process::Helm;
use serde_json::Value;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use self::endpoint::Endpoint;
use crate::{Capabilities, failure::Failure, support::on_new_thread};

/// The chart's directory within the working directory.
pub(crate) const CHART_DIRECTORY: &str = "chart";

/// Maximum number of runs that end with kinds that the endpoint does not serve.
const ATTEMPTS_MAX: usize = 3;

/// Helm's output, or the message with which it rejects the chart or the values.
pub(crate) type Outcome = Result<String, String>;

/// Runs Helm for one release.
#[derive(Clone)]
pub(crate) struct Runner<'a> {
    pub(crate) helm: &'a Helm,
    /// One permit for each process that may run.
    pub(crate) processes: &'a Semaphore,
    pub(crate) cancellation: &'a CancellationToken,
    pub(crate) directory: &'a Path,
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
    ) -> Result<Outcome, Failure> {
        let mut outcome = self.run(values, lookups)?;
        for _ in 1..ATTEMPTS_MAX {
            let unknown = outcome.as_ref().err().map(|text| errors::unknown_kinds(text));
            let Some(unknown) = unknown.filter(|kinds| !kinds.is_empty()) else { break };
            unknown.iter().for_each(|api| self.capabilities.add(api));
            outcome = self.run(values, lookups)?;
        }
        Ok(outcome)
    }

    fn run(&mut self, values: &Value, lookups: &mut Lookups<'_>) -> Result<Outcome, Failure> {
        let (program, release) = (self.helm.locate()?, lookups.release);
        self.runs += 1;
        let namespace = format!("--namespace={}", release.namespace);
        let mut arguments = vec!["template", &release.name, CHART_DIRECTORY, &namespace];
        arguments.extend(["--values=-", "--include-crds", "--dry-run=server", "--take-ownership"]);
        arguments.extend(["--disable-openapi-validation", "--qps=100000", "--burst-limit=100000"]);
        // Without it, Helm 3 has built-in capabilities.
        arguments.extend(program.is_version_3.then_some("--validate"));
        on_new_thread(async || {
            let permit = self.cancellation.run_until_cancelled(self.processes.acquire()).await;
            let _permit = permit.ok_or_else(Failure::cancelled)?;
            let endpoint = Endpoint::bind().await?;
            fs::write(
                self.directory.join(process::kubeconfig(endpoint.port)),
                endpoint.kubeconfig(),
            )?;
            let input = values.to_string();
            tokio::select! {
                outcome = program.run(&arguments, self.directory, endpoint.port, &input, self.cancellation) => outcome,
                error = endpoint.serve(&self.capabilities, lookups) => Err(error.into()),
            }
        })?
    }
}
