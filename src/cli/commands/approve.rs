//! `mainstay approve [<commit>]`

use crate::{
    apiserver::cli_routes::RollbackReport,
    cli::{
        Common, Error,
        client::{Client, quoted, revision, scope::SourceArgs},
        output,
    },
    model::MAIN_SOURCE,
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
    source: SourceArgs,
    #[command(flatten)]
    common: Common,
}

pub(crate) async fn run(command: &Command) -> Result<(), Error> {
    let client = Client::find(&command.common)?;
    let source = command.source.select(&client).await?.whole()?;
    let commit = match &command.commit {
        Some(text) => revision::full_id(&client, &source, Some(text)).await?.to_string(),
        None => {
            let status: ClusterStatus = client.get("/mainstay/v1/status").await?;
            latest_commit(status, source.name())?
        }
    };
    let (commit, reason) = (quoted(&commit), quoted(&command.reason));
    let source = quoted(source.name());
    let path = format!("/mainstay/v1/approve?source={source}&revision={commit}&reason={reason}");
    let report: RollbackReport = client.post(&path).await?;
    output::print(command.common.output, &report, |report| format!("{}\n", report.commit))?;
    output::say(&format!("pushed; {}", super::rollback::follow_hint(&report)));
    Ok(())
}

fn latest_commit(status: ClusterStatus, name: &str) -> Result<String, Error> {
    let commit = if name == MAIN_SOURCE {
        status.commit
    } else {
        let source = status.sources.into_iter().find(|source| source.name == name);
        source.ok_or_else(|| Error::no(format!("source {name} not found")))?.observed_commit
    };
    commit.ok_or_else(|| Error::no("no commit has been seen yet"))
}
