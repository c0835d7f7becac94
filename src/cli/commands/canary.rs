//! `mainstay canary status | promote | abort`

use crate::{
    apiserver::{CanaryCommand, CanaryVerb},
    cli::{
        Common, Error,
        client::{
            Client, quoted,
            scope::{Namespaces, ObjectNamespace},
        },
        output,
    },
    report::canaries::CanaryReport,
};

/// Seconds that a decision may take, including an election.
const DECISION_SECONDS_MAX: u64 = 30;

/// Inspect, promote and abort canary and blue-green releases
#[derive(clap::Args, Debug)]
pub(crate) struct Command {
    #[command(subcommand)]
    subcommand: Subcommand,
}

#[derive(clap::Subcommand, Debug)]
enum Subcommand {
    /// Show the steps, and both versions side by side
    Status {
        /// Name of a Deployment. By default, all releases are shown
        deployment: Option<String>,
        #[command(flatten)]
        scope: Namespaces,
        #[command(flatten)]
        common: Common,
    },
    /// End the current step; after the last one, the new version gets all traffic
    Promote {
        /// Skip all remaining steps
        #[arg(long)]
        full: bool,
        /// Promote even during a freeze
        #[arg(long)]
        override_freeze: bool,
        #[command(flatten)]
        target: Target,
    },
    /// Return all traffic to the stable version, and fail the commit
    ///
    /// The commit is then reverted, if the automatic rollback policy allows it.
    Abort {
        #[command(flatten)]
        target: Target,
    },
}

#[derive(clap::Args, Debug)]
struct Target {
    /// Name of any Deployment in the release
    deployment: String,
    /// Reason to record in Git
    #[arg(long, short = 'm')]
    reason: Option<String>,
    /// Fail unless the release is for the commit with this ID
    #[arg(long, value_name = "ID")]
    commit: Option<String>,
    #[command(flatten)]
    namespace: ObjectNamespace,
    #[command(flatten)]
    common: Common,
}

pub(crate) async fn run(command: &Command) -> Result<(), Error> {
    match &command.subcommand {
        Subcommand::Status { deployment, scope, common } => {
            let client = Client::find(common)?;
            let mut status = super::status::fetch(&client, scope).await?;
            status.canaries.retain(|one| {
                deployment
                    .as_deref()
                    .is_none_or(|name| one.versions.iter().any(|v| v.deployment == bare(name)))
            });
            let held = status.unhealthy.iter().filter(|line| {
                line.is_held_deployment()
                    && deployment.as_deref().is_none_or(|name| line.name == bare(name))
            });
            let mut lines = Vec::from_iter(held.map(|line| line.sentence() + "\n"));
            lines.extend(status.canaries.iter().map(output::canary::describe));
            output::print(common.output, &status.canaries, |_| match lines.is_empty() {
                true => "no canary or blue-green release is in progress\n".to_owned(),
                false => lines.join("\n"),
            })
        }
        Subcommand::Promote { full, override_freeze, target } => {
            decide(
                target,
                if *full { CanaryVerb::PromoteFull } else { CanaryVerb::Promote },
                *override_freeze,
            )
            .await
        }
        Subcommand::Abort { target } => decide(target, CanaryVerb::Abort, false).await,
    }
}

/// A name without the kind that kubectl users put before it.
fn bare(name: &str) -> &str {
    ["deployment/", "deploy/", "deployment.apps/"]
        .iter()
        .find_map(|kind| name.strip_prefix(kind))
        .unwrap_or(name)
}

async fn decide(target: &Target, action: CanaryVerb, override_freeze: bool) -> Result<(), Error> {
    let client = Client::find(&target.common)?;
    let [reason, commit] =
        [&target.reason, &target.commit].map(|text| text.clone().unwrap_or_default());
    let command = CanaryCommand {
        deployment: bare(&target.deployment).to_owned(),
        action,
        reason,
        commit,
        override_freeze,
    };
    let path = format!("/mainstay/v1/canary?namespace={}", quoted(target.namespace.name(&client)));
    let body = serde_json::to_vec(&command).map_err(|e| Error::ours(e.to_string()))?;
    let report: CanaryReport = client.upload(&path, body, DECISION_SECONDS_MAX).await?;
    let weight = report.status.steps.get(report.status.step).map_or(100, |step| step.weight);
    output::print(target.common.output, &report, |one| match action {
        CanaryVerb::Abort => format!("{:.7} {}\n", one.commit, one.status),
        _ => {
            format!("{:.7} gets {weight}% of the traffic once its pods are available\n", one.commit)
        }
    })
}
