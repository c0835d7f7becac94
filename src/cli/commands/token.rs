//! `mainstay token create` and `mainstay token list`

use base64::{Engine, prelude::BASE64_STANDARD};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{
    cli::{Common, Error, client::Client, output},
    controllers::cluster::token::{JOINS_LEFT, Role, SERVER_MARK},
    server::{JoinTokenResponse, TokenRequest},
};

/// Seconds for which a token is valid by default: a day for nodes, as with kubeadm; for a server,
/// long enough to run one command.
const NODE_SECONDS: i64 = 86_400;
const SERVER_SECONDS: i64 = 600;

/// Create and list tokens for joining hosts to the cluster
#[derive(clap::Args, Debug)]
pub(crate) struct Command {
    #[command(subcommand)]
    subcommand: TokenSubcommand,
}

#[derive(clap::Subcommand, Debug)]
enum TokenSubcommand {
    /// Create a token and print the join command
    Create {
        /// Role of the host that can join with the token; a server receives the cluster's keys
        #[arg(long = "for", value_enum, default_value = "node")]
        role: For,
        /// Token lifetime in seconds. Defaults to one day for nodes and ten minutes for a server
        /// (at most one hour)
        #[arg(long)]
        ttl_seconds: Option<i64>,
        /// Number of nodes that can join with the token; a server token is valid for one server
        #[arg(long, default_value_t = 1)]
        joins: u32,
        #[command(flatten)]
        common: Common,
    },
    /// List the tokens, without their secret part
    List {
        #[command(flatten)]
        common: Common,
    },
}

/// The role that a token is valid for.
#[derive(clap::ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
enum For {
    /// Hosts that run pods
    Node,
    /// One additional server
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

/// The parts of a join command.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct JoinParts {
    pub(crate) server: String,
    pub(crate) token: String,
    pub(crate) ca_hash: String,
    /// The role that the token is valid for: node or server.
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
    let (role, ttl_seconds, joins, common) = match &command.subcommand {
        TokenSubcommand::Create { role, ttl_seconds, joins, common } => {
            (role, ttl_seconds, joins, common)
        }
        TokenSubcommand::List { common } => return list(common).await,
    };
    let usual = match role {
        For::Node => NODE_SECONDS,
        For::Server => SERVER_SECONDS,
    };
    let (ttl_seconds, role) = (ttl_seconds.unwrap_or(usual), Role::from(*role));
    let request = TokenRequest { ttl_seconds, joins: *joins, role };
    let client = Client::find(common)?;
    let answer: JoinTokenResponse = client.send("/mainstay/v1/tokens", &request).await?;
    let JoinTokenResponse { server, token, ca_hash } = answer;
    output::print(common.output, &JoinParts { server, token, ca_hash, role }, JoinParts::line)
}

/// A stored token.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct TokenLine {
    id: String,
    #[serde(rename = "for")]
    role: &'static str,
    expires: String,
    /// Absent for a token without a limit.
    joins_left: Option<u32>,
}

async fn list(common: &Common) -> Result<(), Error> {
    let path = "/api/v1/namespaces/kube-system/secrets?fieldSelector=type%3Dbootstrap.kubernetes.io%2Ftoken";
    let secrets: Value = Client::find(common)?.get(path).await?;
    let line = |secret: &Value| {
        let field = |name: &str| {
            String::from_utf8(BASE64_STANDARD.decode(secret["data"][name].as_str()?).ok()?).ok()
        };
        Some(TokenLine {
            id: field("token-id")?,
            role: if field(SERVER_MARK).is_some() { "server" } else { "node" },
            expires: field("expiration").unwrap_or_default(),
            joins_left: field(JOINS_LEFT).and_then(|text| text.parse().ok()),
        })
    };
    let lines: Vec<_> =
        secrets["items"].as_array().into_iter().flatten().filter_map(line).collect();
    output::print(common.output, &lines, |lines| {
        let row = |line: &TokenLine| {
            let left = line.joins_left.map(|n| n.to_string()).unwrap_or_default();
            vec![line.id.clone(), line.role.to_owned(), line.expires.clone(), left]
        };
        output::text::table(
            &["ID", "FOR", "EXPIRES", "JOINS LEFT"],
            &lines.iter().map(row).collect::<Vec<_>>(),
        )
    })
}
