//! `mainstay sync`

use crate::{
    apiserver::applications::SyncReport,
    cli::{
        Common, Error,
        client::{Client, quoted, scope::SourceArgs},
        output,
    },
    report::ApplicationState,
};

/// Fetch a source now, and evaluate its latest commit again if it is rejected or waiting
#[derive(clap::Args, Debug)]
pub(crate) struct Command {
    #[command(flatten)]
    source: SourceArgs,
    #[command(flatten)]
    common: Common,
}

pub(crate) async fn run(command: &Command) -> Result<(), Error> {
    let client = Client::find(&command.common)?;
    let source = command.source.select(&client).await?.whole()?;
    let report: SyncReport =
        client.post(&format!("/mainstay/v1/sync?source={}", quoted(source.name()))).await?;
    let is_applied =
        matches!(report.state, ApplicationState::Healthy | ApplicationState::Progressing);
    let text = sentence(&report);
    output::print(command.common.output, &report, |_| {
        if is_applied { format!("{text}\n") } else { String::new() }
    })?;
    if is_applied { Ok(()) } else { Err(Error::no(text)) }
}

/// `source shop at 1a2b3c4 is Waiting: …`
fn sentence(SyncReport { source, commit, state, message, .. }: &SyncReport) -> String {
    let at = commit
        .as_deref()
        .map(|id| format!(" at {}", id.get(..7).unwrap_or(id)))
        .unwrap_or_default();
    let colon = if message.is_empty() { "" } else { ": " };
    format!("source {source}{at} is {state}{colon}{message}")
}
