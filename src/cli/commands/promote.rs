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
    /// Source whose branch receives the merge [default: main]
    #[arg(long)]
    source: Option<String>,
    #[command(flatten)]
    common: Common,
}

pub(crate) async fn run(command: &Command) -> Result<(), Error> {
    let path = format!(
        "/mainstay/v1/promote?source={}&revision={}",
        quoted(command.source.as_deref().unwrap_or(crate::model::MAIN_SOURCE)),
        quoted(&revision::for_cluster(&command.revision))
    );
    let report: RollbackReport = Client::find(&command.common)?.post(&path).await?;
    output::print(command.common.output, &report, |report| format!("{}\n", report.commit))?;
    output::say(&format!("pushed; {}", super::rollback::follow_hint(&report)));
    Ok(())
}
