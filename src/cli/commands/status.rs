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

/// Show the state of the cluster and the commit that it runs
#[derive(clap::Args, Debug)]
pub(crate) struct Verb {
    /// Show only the faults in this namespace, which needs rights in it alone
    #[arg(short, long)]
    namespace: Option<String>,
    #[command(flatten)]
    common: Common,
}

pub(crate) async fn run(verb: &Verb) -> Result<(), Error> {
    let query = verb.namespace.as_ref().map(|name| format!("?namespace={}", quoted(name)));
    let path = format!("/mainstay/v1/status{}", query.unwrap_or_default());
    let status: ClusterStatus = Client::find(&verb.common)?.get(&path).await?;
    output::print(verb.common.output, &status, text::status)
}
