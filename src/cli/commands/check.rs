//! `mainstay check`

use crate::{
    apiserver::cli_routes::CheckLine,
    cli::{Common, Error, client::Client, output, output::text},
    report::SecurityLine,
};

/// Check the invariants of the cluster's state, or what is open in it
#[derive(clap::Args, Debug)]
pub(crate) struct Command {
    /// List what is open and how to close it, each with the item of the CIS Kubernetes Benchmark
    /// 1.11 that asks for it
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
            n => Err(Error::no(format!("{n} things are open"))),
        };
    }
    let lines: Vec<CheckLine> = client.get("/mainstay/v1/check").await?;
    output::print(command.common.output, &lines, |lines| text::check(lines))?;
    match lines.iter().filter(|line| line.severity == "Broken").count() {
        0 => Ok(()),
        n => Err(Error::no(format!("{n} promises are broken"))),
    }
}
