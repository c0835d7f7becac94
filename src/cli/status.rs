//! `mainstay status`

use super::{
    Common, Error,
    client::{Client, quoted},
    output, text,
};
use crate::report::ClusterStatus;

/// Show the state of the cluster and the commit that it runs
#[derive(clap::Args, Debug)]
pub(super) struct Verb {
    /// Show only the faults in this namespace, which needs rights in it alone
    #[arg(short, long)]
    namespace: Option<String>,
    #[command(flatten)]
    common: Common,
}

pub(super) async fn run(verb: &Verb) -> Result<(), Error> {
    let query = verb.namespace.as_ref().map(|name| format!("?namespace={}", quoted(name)));
    let path = format!("/mainstay/v1/status{}", query.unwrap_or_default());
    let status: ClusterStatus = Client::find(&verb.common)?.get(&path).await?;
    output::print(verb.common.output, &status, text::status)
}
