//! `mainstay keys`: shows and rotates the cluster's CA and token signing key.

use crate::{
    cli::{Common, Error, client::Client, output},
    report::{KeysReport, keys_text},
    server::KeysRequest,
};

/// Show and rotate the cluster's CA and service account token signing key
#[derive(clap::Args, Debug)]
pub(crate) struct Command {
    #[command(subcommand)]
    subcommand: KeysSubcommand,
}

#[derive(clap::Subcommand, Debug)]
enum KeysSubcommand {
    /// Show the keys and the progress of their rotation
    List {
        #[command(flatten)]
        common: Common,
    },
    /// Rotate the keys while the cluster is running; all steps are automatic
    Replace {
        /// Days for which the old CA stays valid, for users whose kubeconfig has only that CA
        #[arg(long, default_value_t = 30)]
        keep_days: u32,
        #[command(flatten)]
        common: Common,
    },
    /// Retire the old CA early; kubeconfigs that depend on it stop working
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
