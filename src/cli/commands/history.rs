//! `mainstay history`

use crate::cli::{
    Common, Error,
    client::{Client, revision, scope::SourceArgs},
    output,
    output::text,
};

/// List the commits that the cluster has seen, newest first
#[derive(clap::Args, Debug)]
pub(crate) struct Command {
    #[command(flatten)]
    source: SourceArgs,
    #[command(flatten)]
    common: Common,
}

pub(crate) async fn run(command: &Command) -> Result<(), Error> {
    let client = Client::find(&command.common)?;
    let lines = revision::history(&client, &command.source.select(&client).await?).await?;
    output::print(command.common.output, &lines, |lines| text::history(lines))
}
