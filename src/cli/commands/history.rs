//! `mainstay history`

use crate::{
    cli::{
        Common, Error,
        client::{Client, quoted},
        output,
        output::text,
    },
    model::MAIN_SOURCE,
    report::CommitLine,
};

/// List the commits that the cluster has seen, newest first
#[derive(clap::Args, Debug)]
pub(crate) struct Command {
    /// Source to list commits from
    #[arg(long, default_value = MAIN_SOURCE)]
    source: String,
    #[command(flatten)]
    common: Common,
}

pub(crate) async fn run(command: &Command) -> Result<(), Error> {
    let path = format!("/mainstay/v1/commits?source={}", quoted(&command.source));
    let lines: Vec<CommitLine> = Client::find(&command.common)?.get(&path).await?;
    output::print(command.common.output, &lines, |lines| text::history(lines))
}
