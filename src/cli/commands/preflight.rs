//! Runs the checks of a host that is to run pods, and reports their findings.

use std::path::Path;

use crate::{
    agent_core::node_status::preflight::{Finding, Weight},
    cli::{Error, daemon::machine, output},
    config::{AgentConfig, IngressConfig},
    daemon::agent_options::preflight,
    model::text::count_of,
};

/// Prints all findings, without changing anything.
pub(super) async fn report(dir: &Path, server: &str, config: &AgentConfig) -> Result<(), Error> {
    let mut listens = vec![(config.listen, "listen"), (config.metrics, "metrics")];
    if config.ingress.enabled {
        let IngressConfig { http, https, .. } = config.ingress;
        listens.extend([(http, "ingress.http"), (https, "ingress.https")]);
    }
    let findings = preflight(dir, config, listens, Some(server)).await;
    findings.iter().try_for_each(|finding| output::write(text(finding).as_bytes()))?;
    match findings.iter().filter(|finding| finding.weight == Weight::Problem).count() {
        0 => output::write(b"preflight checks passed\n"),
        n => Err(Error::no(format!("preflight checks failed: {}", count_of(n, "problem")))),
    }
}

/// Fails if this process cannot run pods on this host.
pub(super) fn require(dir: &Path, config: &AgentConfig) -> Result<(), Error> {
    if !machine::is_root() {
        let text = "running pods requires root, to manage the host's network";
        return Err(Error::yours(text).hint("run the command again with sudo"));
    }
    let findings = machine::runtime()?.block_on(preflight(dir, config, Vec::new(), None));
    let problems = findings.iter().filter(|finding| finding.weight == Weight::Problem);
    let problems: String = problems.map(text).collect();
    if problems.is_empty() {
        return Ok(());
    }
    Err(Error::yours(format!("preflight checks failed\n{}", problems.trim_end())))
}

fn text(Finding { weight, says, fix }: &Finding) -> String {
    let word = match weight {
        Weight::Problem => "problem",
        Weight::Warning => "warning",
    };
    format!("{word}: {says}\n  fix: {fix}\n")
}
