//! `mainstay server list` and `mainstay server remove`

use crate::{
    cli::{Common, Error, client::Client, output, output::text},
    report::{ClusterStatus, Member},
    server::RemoveRequest,
};

pub(crate) async fn list(common: &Common) -> Result<(), Error> {
    let status: ClusterStatus = Client::find(common)?.get("/mainstay/v1/status").await?;
    output::print(common.output, &status.log, text::servers)
}

pub(crate) async fn remove(common: &Common, server: &str) -> Result<(), Error> {
    let request = RemoveRequest { server: server.to_owned() };
    let client = Client::find(common)?;
    let gone: Member = client.send("/mainstay/v1/members/remove", &request).await?;
    output::print(common.output, &gone, |gone| {
        let Member { id, address, .. } = gone;
        format!(
            "server {id} at {address} is no longer a member; if it is still running, stop it and remove its \
             directory\n"
        )
    })
}
