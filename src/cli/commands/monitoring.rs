//! `mainstay monitoring enable`

use crate::{
    apiserver::{MonitoringRequest, cli_routes::RollbackReport},
    cli::{Common, Error, client::Client, output},
};

/// Seconds that the commit may take.
const COMMIT_SECONDS_MAX: u64 = 70;

/// Set up Prometheus, Alertmanager and Grafana
#[derive(clap::Args, Debug)]
pub(crate) struct Command {
    #[command(subcommand)]
    subcommand: Subcommand,
}

#[derive(clap::Subcommand, Debug)]
enum Subcommand {
    /// Commit the monitoring manifests, with mainstay's alerts and dashboards
    ///
    /// The components run in the namespace `monitoring`. Revert the commit to remove them.
    Enable {
        /// Directory to create, relative to the source's path
        #[arg(long, default_value = "monitoring")]
        path: String,
        #[command(flatten)]
        common: Common,
    },
}

pub(crate) async fn run(command: &Command) -> Result<(), Error> {
    let Subcommand::Enable { path, common } = &command.subcommand;
    let body = serde_json::to_vec(&MonitoringRequest { path: path.clone() })
        .map_err(|e| Error::ours(e.to_string()))?;
    let report: RollbackReport =
        Client::find(common)?.upload("/mainstay/v1/monitoring", body, COMMIT_SECONDS_MAX).await?;
    output::print(common.output, &report, |report| format!("{}\n", report.commit))?;
    output::say(&format!("pushed; follow it with: mainstay wait --commit {}", report.commit));
    output::say(
        "once it is healthy, Grafana is at http://localhost:3000 with: kubectl port-forward -n monitoring service/grafana 3000",
    );
    Ok(())
}
