//! `mainstay approve [<commit>]`

use crate::{
    apiserver::cli_routes::RollbackReport,
    cli::{
        Common, Error,
        client::{Client, quoted},
        output,
    },
    report::ClusterStatus,
};

/// Approve the latest commit if it is blocked by a freeze or was rejected for its deletions
#[derive(clap::Args, Debug)]
pub(crate) struct Command {
    /// Commit to approve. Defaults to the latest commit
    commit: Option<String>,
    /// Reason for the approval, recorded in the new commit
    #[arg(long)]
    reason: String,
    #[command(flatten)]
    common: Common,
}

pub(crate) async fn run(command: &Command) -> Result<(), Error> {
    let client = Client::find(&command.common)?;
    let commit = match &command.commit {
        Some(commit) => commit.clone(),
        None => {
            let status: ClusterStatus = client.get("/mainstay/v1/status").await?;
            status.commit.ok_or_else(|| Error::no("no commit has been seen yet".to_owned()))?
        }
    };
    let (commit, reason) = (quoted(&commit), quoted(&command.reason));
    let path = format!("/mainstay/v1/approve?revision={commit}&reason={reason}");
    let report: RollbackReport = client.post(&path).await?;
    output::print(command.common.output, &report, |report| format!("{}\n", report.commit))?;
    output::say(&format!("pushed; follow it with: mainstay wait --commit {}", report.commit));
    Ok(())
}
