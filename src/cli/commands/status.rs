//! `mainstay status`

use crate::{
    cli::{
        Common, Error,
        client::{Client, scope::Namespaces},
        output,
        output::text,
    },
    report::ClusterStatus,
};

/// Show the state of the cluster and the applied commit
#[derive(clap::Args, Debug)]
pub(crate) struct Command {
    #[command(flatten)]
    namespaces: Namespaces,
    #[command(flatten)]
    common: Common,
}

pub(crate) async fn run(command: &Command) -> Result<(), Error> {
    let client = Client::find(&command.common)?;
    let status = fetch(&client, &command.namespaces).await?;
    output::print(command.common.output, &status, |s| text::status(&s.clone().of_own_source()))
}

/// The status of the selected namespace, or of the cluster.
pub(super) async fn fetch(
    client: &Client,
    namespaces: &Namespaces,
) -> Result<ClusterStatus, Error> {
    match namespaces.select(client).await? {
        Some((_, status)) => Ok(status),
        None => client.get("/mainstay/v1/status").await,
    }
}
