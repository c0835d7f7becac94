//! `mainstay plan <rev>`

use crate::{
    cli::{
        Common, Error,
        client::{Client, quoted, revision, scope::SourceArgs},
        output,
    },
    model::text::count_of,
    report::{PlanReport, plan_text},
};

/// Show the changes that a revision of the repository would make
#[derive(clap::Args, Debug)]
pub(crate) struct Command {
    /// Branch, tag or commit of the repository that the cluster follows
    #[arg(default_value = "HEAD")]
    revision: String,
    #[command(flatten)]
    source: SourceArgs,
    /// First merge the revision into the applied commit, as for the plan note on a branch
    #[arg(long)]
    merged: bool,
    #[command(flatten)]
    common: Common,
}

pub(crate) async fn run(command: &Command) -> Result<(), Error> {
    let client = Client::find(&command.common)?;
    let source = command.source.select(&client).await?.whole()?.query();
    let (revision, merged) = (quoted(&revision::for_cluster(&command.revision)), command.merged);
    let path = format!("/mainstay/v1/plan?revision={revision}&merged={merged}&{source}");
    let report: PlanReport = client.get(&path).await?;
    output::print(command.common.output, &report, plan_text)?;
    match report.problems.len() {
        0 => Ok(()),
        n => Err(Error::no(format!("the commit would be rejected: {}", count_of(n, "problem")))),
    }
}
