//! `mainstay adopt <object>`

use crate::{
    apiserver::AdoptReport,
    cli::{
        Common, Error,
        client::{Client, scope::ObjectNamespace},
        output,
    },
};

/// Seconds that the commit may take, together with the commits that are queued before it.
const COMMIT_SECONDS_MAX: u64 = 70;

/// Commit a live object, or its uncommitted changes, to Git
#[derive(clap::Args, Debug)]
pub(crate) struct Command {
    /// Kind and name, such as deployment/web or cm/settings
    object: String,
    #[command(flatten)]
    namespace: ObjectNamespace,
    /// Print the patch without committing it
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    common: Common,
}

pub(crate) async fn run(command: &Command) -> Result<(), Error> {
    let client = Client::find(&command.common)?;
    let object = command.namespace.query(&client, &command.object);
    let path = format!("/mainstay/v1/adopt?{object}&dryRun={}", command.dry_run);
    let report: AdoptReport = client.ask(hyper::Method::POST, &path, COMMIT_SECONDS_MAX).await?;
    output::print(command.common.output, &report, text)?;
    if report.commit.is_some() {
        output::say(&format!("{} was committed to {}", report.object, report.file));
    }
    Ok(())
}

/// The id of the commit, or the patch of a dry run.
fn text(report: &AdoptReport) -> String {
    match (&report.commit, &report.patch) {
        (Some(commit), _) => format!("{commit}\n"),
        (None, patch) => patch.clone().unwrap_or_default(),
    }
}
