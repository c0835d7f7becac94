//! `mainstay freeze` and `mainstay thaw`

use std::time::Duration;

use crate::{
    apiserver::{FreezeReport, FreezeRequest},
    cli::{Common, Error, client::Client, output},
};

/// Seconds that the commit may take, together with the commits that are queued before it.
const COMMIT_SECONDS_MAX: u64 = 70;

/// The default name of a freeze.
const NAME: &str = "freeze";

/// Block changes for a period of time, with a commit that records the reason
#[derive(clap::Args, Debug)]
pub(crate) struct Command {
    /// Duration of the freeze, such as 30m or 2h
    #[arg(long = "for", value_name = "TIME", value_parser = super::wait::duration)]
    length: Duration,
    /// Reason for the freeze, shown to the authors of blocked commits
    #[arg(long)]
    reason: String,
    /// Freeze the objects in this directory or file. Can be repeated
    #[arg(long = "path")]
    paths: Vec<String>,
    /// Freeze the objects in this namespace. Can be repeated
    #[arg(short, long = "namespace")]
    namespaces: Vec<String>,
    /// Block commits from this source. Can be repeated. Defaults to all sources
    #[arg(long = "source")]
    sources: Vec<String>,
    /// Name of the freeze
    #[arg(long, default_value = NAME)]
    name: String,
    #[command(flatten)]
    common: Common,
}

/// End a freeze early, with a commit
#[derive(clap::Args, Debug)]
pub(crate) struct Thaw {
    /// Name of the freeze
    #[arg(long, default_value = NAME)]
    name: String,
    #[command(flatten)]
    common: Common,
}

pub(crate) async fn run(command: &Command) -> Result<(), Error> {
    let request = FreezeRequest {
        name: command.name.clone(),
        seconds: Some(command.length.as_secs()),
        reason: command.reason.clone(),
        paths: command.paths.clone(),
        namespaces: command.namespaces.clone(),
        sources: command.sources.clone(),
    };
    let report = ask(&command.common, &request).await?;
    let until = report.until.unwrap_or_default();
    output::say(&format!("frozen until {until}; end it with: {}", thaw_line(&command.name)));
    Ok(())
}

/// The command that ends the freeze of this name.
fn thaw_line(name: &str) -> String {
    match name {
        NAME => "mainstay thaw".to_owned(),
        name => format!("mainstay thaw --name {name}"),
    }
}

pub(crate) async fn thaw(command: &Thaw) -> Result<(), Error> {
    let request = FreezeRequest { name: command.name.clone(), ..FreezeRequest::default() };
    ask(&command.common, &request).await.map(drop)
}

async fn ask(common: &Common, request: &FreezeRequest) -> Result<FreezeReport, Error> {
    let body = serde_json::to_vec(request).map_err(|e| Error::ours(e.to_string()))?;
    let client = Client::find(common)?;
    let report: FreezeReport =
        client.upload("/mainstay/v1/freeze", body, COMMIT_SECONDS_MAX).await?;
    output::print(common.output, &report, |report| format!("{}\n", report.commit))?;
    Ok(report)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn thaw_hint_names_a_non_default_freeze() {
        assert_eq!(thaw_line("freeze"), "mainstay thaw");
        assert_eq!(thaw_line("part"), "mainstay thaw --name part");
    }
}
