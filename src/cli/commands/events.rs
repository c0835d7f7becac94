//! `mainstay events`

use crate::{
    cli::{
        Common, Error,
        client::{Client, quoted},
        output,
        output::text,
    },
    report::EventLine,
};

/// List recent events, oldest first
#[derive(clap::Args, Debug)]
pub(crate) struct Command {
    /// Namespace to list events from. Defaults to all namespaces
    #[arg(short, long)]
    namespace: Option<String>,
    #[command(flatten)]
    common: Common,
}

pub(crate) async fn run(command: &Command) -> Result<(), Error> {
    let path = match &command.namespace {
        Some(namespace) => format!("/mainstay/v1/events?namespace={}", quoted(namespace)),
        None => "/mainstay/v1/events".to_owned(),
    };
    let lines: Vec<EventLine> = Client::find(&command.common)?.get(&path).await?;
    output::print(command.common.output, &lines, |lines| text::events(lines))
}
