//! `mainstay keys`: the cluster's CA and the key that signs tokens, and their replacement.

use crate::{
    cli::{Common, Error, client::Client, output},
    report::{KeysReport, keys_text},
    server::KeysRequest,
};

/// Show and replace the cluster's CA and the key that signs tokens of service accounts
#[derive(clap::Args, Debug)]
pub(crate) struct Command {
    #[command(subcommand)]
    subcommand: KeysSubcommand,
}

#[derive(clap::Subcommand, Debug)]
enum KeysSubcommand {
    /// Show the keys, and how far their replacement is
    List {
        #[command(flatten)]
        common: Common,
    },
    /// Replace the keys while the cluster runs; it does the steps by itself
    Replace {
        /// Days for which the old CA counts, for people whose kubeconfig knows no other
        #[arg(long, default_value_t = 30)]
        keep_days: u32,
        #[command(flatten)]
        common: Common,
    },
    /// Stop waiting for people who know the old CA alone
    Finish {
        #[command(flatten)]
        common: Common,
    },
}

pub(crate) async fn run(command: &Command) -> Result<(), Error> {
    let (common, request) = match &command.subcommand {
        KeysSubcommand::List { common } => (common, None),
        KeysSubcommand::Replace { keep_days, common } => {
            (common, Some(KeysRequest::Replace { keep_days: *keep_days }))
        }
        KeysSubcommand::Finish { common } => (common, Some(KeysRequest::Finish)),
    };
    let client = Client::find(common)?;
    let report: KeysReport = match request {
        Some(request) => client.send("/mainstay/v1/keys", &request).await?,
        None => client.get("/mainstay/v1/keys").await?,
    };
    output::print(common.output, &report, keys_text)
}
