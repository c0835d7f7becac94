//! `mainstay plan <rev>`

use crate::{
    cli::{
        Common, Error,
        client::{Client, quoted},
        output,
    },
    model::text::count_of,
    report::{PlanReport, plan_text},
};

/// Show the changes that a revision of the repository would make
#[derive(clap::Args, Debug)]
pub(crate) struct Command {
    /// Branch, tag or commit of the repository that the cluster follows
    revision: String,
    /// First merge the revision into the applied commit, as for the plan note on a branch
    #[arg(long)]
    merged: bool,
    #[command(flatten)]
    common: Common,
}

pub(crate) async fn run(command: &Command) -> Result<(), Error> {
    let (revision, merged) = (quoted(&command.revision), command.merged);
    let path = format!("/mainstay/v1/plan?revision={revision}&merged={merged}");
    let report: PlanReport = Client::find(&command.common)?.get(&path).await?;
    output::print(command.common.output, &report, plan_text)?;
    match report.problems.len() {
        0 => Ok(()),
        n => Err(Error::no(format!("the commit would be rejected: {}", count_of(n, "problem")))),
    }
}
