//! `mainstay status`

use crate::{
    cli::{
        Common, Error,
        client::{Client, quoted},
        output,
        output::text,
    },
    report::ClusterStatus,
};

/// Show the state of the cluster and the applied commit
#[derive(clap::Args, Debug)]
pub(crate) struct Command {
    /// Show only the faults in this namespace; requires permissions only in that namespace
    #[arg(short, long)]
    namespace: Option<String>,
    #[command(flatten)]
    common: Common,
}

pub(crate) async fn run(command: &Command) -> Result<(), Error> {
    let query = command.namespace.as_ref().map(|name| format!("?namespace={}", quoted(name)));
    let path = format!("/mainstay/v1/status{}", query.unwrap_or_default());
    let status: ClusterStatus = Client::find(&command.common)?.get(&path).await?;
    output::print(command.common.output, &status, text::status)
}
