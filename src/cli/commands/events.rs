//! `mainstay events`

use crate::{
    cli::{
        Common, Error,
        client::{Client, quoted, scope::Namespaces},
        output,
        output::text,
    },
    report::EventLine,
};

/// List recent events, oldest first
#[derive(clap::Args, Debug)]
pub(crate) struct Command {
    #[command(flatten)]
    namespaces: Namespaces,
    #[command(flatten)]
    common: Common,
}

pub(crate) async fn run(command: &Command) -> Result<(), Error> {
    let client = Client::find(&command.common)?;
    let Namespaces { namespace, all_namespaces } = &command.namespaces;
    let path = match namespace.as_ref().or(client.namespace.as_ref()).filter(|_| !all_namespaces) {
        Some(namespace) => format!("/mainstay/v1/events?namespace={}", quoted(namespace)),
        None => "/mainstay/v1/events".to_owned(),
    };
    let lines: Vec<EventLine> = client.get(&path).await?;
    output::print(command.common.output, &lines, |lines| text::events(lines))
}
