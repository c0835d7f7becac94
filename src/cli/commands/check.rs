//! `mainstay check`

use crate::{
    apiserver::cli_routes::CheckLine,
    cli::{Common, Error, client::Client, output, output::text},
    report::SecurityLine,
};

/// Check the cluster state for invariant violations or security findings
#[derive(clap::Args, Debug)]
pub(crate) struct Command {
    /// List security findings with their remediation and the matching item of the CIS Kubernetes
    /// Benchmark 1.11
    #[arg(long)]
    security: bool,
    #[command(flatten)]
    common: Common,
}

pub(crate) async fn run(command: &Command) -> Result<(), Error> {
    let client = Client::find(&command.common)?;
    if command.security {
        let lines: Vec<SecurityLine> = client.get("/mainstay/v1/security").await?;
        output::print(command.common.output, &lines, |lines| text::security(lines))?;
        return match lines.len() {
            0 => Ok(()),
            n => Err(Error::no(format!("security findings: {n}"))),
        };
    }
    let lines: Vec<CheckLine> = client.get("/mainstay/v1/check").await?;
    output::print(command.common.output, &lines, |lines| text::check(lines))?;
    match lines.iter().filter(|line| line.severity == "Broken").count() {
        0 => Ok(()),
        n => Err(Error::no(format!("invariant violations: {n}"))),
    }
}
