//! `mainstay promote <branch>`

use crate::{
    apiserver::cli_routes::RollbackReport,
    cli::{
        Common, Error,
        client::{Client, quoted, revision},
        output,
    },
};

/// Merge a branch into the branch that the cluster follows, by fast-forward if possible
#[derive(clap::Args, Debug)]
pub(crate) struct Command {
    /// Branch, tag or commit to promote
    revision: String,
    #[command(flatten)]
    common: Common,
}

pub(crate) async fn run(command: &Command) -> Result<(), Error> {
    let path = format!(
        "/mainstay/v1/promote?revision={}",
        quoted(&revision::for_cluster(&command.revision))
    );
    let report: RollbackReport = Client::find(&command.common)?.post(&path).await?;
    output::print(command.common.output, &report, |report| format!("{}\n", report.commit))?;
    output::say(&format!("pushed; follow it with: mainstay wait --commit {}", report.commit));
    Ok(())
}
