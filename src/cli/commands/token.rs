//! `mainstay token create`

use serde::{Deserialize, Serialize};

use crate::{
    cli::{Common, Error, client::Client, output},
    controllers::cluster::token::Role,
    server::{TokenAnswer, TokenRequest},
};

/// Seconds for which a token is valid by default: a day for nodes, as with kubeadm; for a server,
/// long enough to run one command.
const NODE_SECONDS: i64 = 86_400;
const SERVER_SECONDS: i64 = 600;

/// Make tokens with which machines join
#[derive(clap::Args, Debug)]
pub(crate) struct Command {
    #[command(subcommand)]
    subcommand: TokenSubcommand,
}

#[derive(clap::Subcommand, Debug)]
enum TokenSubcommand {
    /// Make a token and print the command with which a machine joins
    Create {
        /// Machine that may join with the token; a server gets the keys of the cluster
        #[arg(long = "for", value_enum, default_value = "node")]
        role: For,
        /// Seconds for which the token is valid: by default a day, for a server ten minutes (at
        /// most an hour)
        #[arg(long)]
        ttl_seconds: Option<i64>,
        /// How many nodes may join with the token; a server's token admits one server
        #[arg(long, default_value_t = 1)]
        joins: u32,
        #[command(flatten)]
        common: Common,
    },
}

/// The machines that a token admits.
#[derive(clap::ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
enum For {
    /// Machines that run pods
    Node,
    /// One more server of the cluster
    Server,
}

impl From<For> for Role {
    fn from(role: For) -> Self {
        match role {
            For::Node => Self::Node,
            For::Server => Self::Server,
        }
    }
}

/// The parts of the command with which a machine joins.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct JoinParts {
    pub(crate) server: String,
    pub(crate) token: String,
    pub(crate) ca_hash: String,
    /// The machine that the token admits: a node or a server.
    #[serde(default, rename = "for")]
    pub(crate) role: Role,
}

impl JoinParts {
    /// The command for the machine that joins.
    pub(crate) fn line(&self) -> String {
        let Self { server, token, ca_hash, role } = self;
        let (whom, subcommand) = match role {
            Role::Node => ("on a node:          ", "agent"),
            Role::Server => ("on another server:  ", "server"),
        };
        format!("{whom} mainstay {subcommand} join {server} --token {token} --ca-hash {ca_hash}\n")
    }
}

pub(crate) async fn run(command: &Command) -> Result<(), Error> {
    let TokenSubcommand::Create { role, ttl_seconds, joins, common } = &command.subcommand;
    let usual = match role {
        For::Node => NODE_SECONDS,
        For::Server => SERVER_SECONDS,
    };
    let (ttl_seconds, role) = (ttl_seconds.unwrap_or(usual), Role::from(*role));
    let request = TokenRequest { ttl_seconds, joins: *joins, role };
    let client = Client::find(common)?;
    let answer: TokenAnswer = client.send("/mainstay/v1/tokens", &request).await?;
    let TokenAnswer { server, token, ca_hash } = answer;
    output::print(common.output, &JoinParts { server, token, ca_hash, role }, JoinParts::line)
}
