//! `mainstay replication status | skip | backup | restore | recover | delete`

use std::path::PathBuf;

use futures_util::future::join_all;
use http_body_util::BodyExt;
use hyper::Method;
use k8s_openapi::{List, api::core::v1::Node};

use super::volume::archive;
use crate::{
    cli::{
        Common, Error,
        client::{Client, scope::ObjectNamespace},
        output::{self, progress::Progress, text},
    },
    replication::{GroupStatus, holdings},
};

/// Maximum time for a node to report its groups.
const STATUS_SECONDS_MAX: u64 = 5;

/// Inspect, back up and repair replicated Services
#[derive(clap::Args, Debug)]
pub(crate) struct Command {
    #[command(subcommand)]
    subcommand: Subcommand,
}

#[derive(clap::Subcommand, Debug)]
enum Subcommand {
    /// Show the Raft members and the replicas
    Status {
        /// Name of the Service. Defaults to all replicated Services in all namespaces
        service: Option<String>,
        #[command(flatten)]
        namespace: ObjectNamespace,
        #[command(flatten)]
        common: Common,
    },
    /// Remove a request that crashes every replica from the log
    Skip {
        #[command(flatten)]
        target: Target,
        /// Sequence number of the request
        sequence: u64,
    },
    /// Write the latest snapshot and the requests after it to a file
    Backup {
        #[command(flatten)]
        target: Target,
        /// File to write
        #[arg(long, value_name = "FILE")]
        to: PathBuf,
        /// Encrypt the file for this recipient (age1…). Can be repeated. By default, the file is
        /// not encrypted
        #[arg(long = "recipient")]
        recipients: Vec<String>,
    },
    /// Replace the state of a Service with a backup
    ///
    /// The replicas are rebuilt. The nodes keep the replaced log under another name.
    Restore {
        #[command(flatten)]
        target: Target,
        /// File to read
        #[arg(long, value_name = "FILE")]
        from: PathBuf,
        /// File containing the private key that decrypts the backup
        #[arg(long, value_name = "KEY_FILE")]
        age_key: Option<PathBuf>,
    },
    /// Recover from one node's Raft log after quorum is permanently lost
    ///
    /// Writes that only the other nodes have are lost. Make sure that those nodes are off.
    Recover {
        #[command(flatten)]
        target: Target,
        /// Node whose log is kept
        #[arg(long)]
        node: String,
    },
    /// Discard the state of a Service that is no longer replicated
    ///
    /// The nodes keep the log under another name, and a new Service of this name starts empty.
    Delete {
        #[command(flatten)]
        target: Target,
    },
}

#[derive(clap::Args, Debug)]
struct Target {
    /// Name of the Service
    service: String,
    #[command(flatten)]
    namespace: ObjectNamespace,
    #[command(flatten)]
    common: Common,
}

/// The members of one Service.
struct Group {
    client: Client,
    /// Never empty. The member that knows the most comes first.
    members: Vec<GroupStatus>,
}

impl Target {
    async fn group(&self) -> Result<Group, Error> {
        let client = Client::find(&self.common)?;
        let mut members =
            members(&client, Some((self.namespace.name(&client), &self.service))).await?;
        members.sort_by_key(|one| {
            (is_unreachable(one), !one.problem.is_empty(), std::cmp::Reverse(one.sequence))
        });
        Ok(Group { client, members })
    }
}

fn path(GroupStatus { node, namespace, service, .. }: &GroupStatus) -> String {
    format!("/api/v1/nodes/{node}/proxy/replication/{namespace}/{service}")
}

const UNREACHABLE: &str = "the node is unreachable";

fn is_unreachable(member: &GroupStatus) -> bool {
    member.problem.starts_with(UNREACHABLE)
}

pub(crate) async fn run(command: &Command) -> Result<(), Error> {
    let done = match &command.subcommand {
        Subcommand::Status { service, namespace, common } => {
            let client = Client::find(common)?;
            let all =
                members(&client, service.as_deref().map(|name| (namespace.name(&client), name)))
                    .await?;
            return output::print(common.output, &all, |all| describe(all));
        }
        Subcommand::Skip { target, sequence } => {
            let Group { client, members } = target.group().await?;
            client.open(Method::POST, &format!("{}/skip/{sequence}", path(&members[0]))).await?;
            format!("skipped request {sequence}; delete the pods to skip their restart back-off")
        }
        Subcommand::Backup { target, to, recipients } => {
            let Group { client, members } = target.group().await?;
            let body = client
                .open(Method::POST, &format!("{}/backup", path(&members[0])))
                .await?
                .collect()
                .await;
            let body =
                body.map_err(|e| Error::ours(format!("the transfer was interrupted: {e}")))?;
            archive::write(&*body.to_bytes(), to, recipients)?;
            let doubt = if members[0].problem.is_empty() {
                ""
            } else {
                "; without a quorum, it may lack the latest writes"
            };
            format!("wrote {} from the log of node {}{doubt}", to.display(), members[0].node)
        }
        Subcommand::Restore { target, from, age_key } => {
            let Group { client, members } = target.group().await?;
            let pieces = archive::pieces(archive::open(from, age_key.as_deref())?);
            client.put_stream(&path(&members[0]), pieces, &Progress::copy("sent", None)).await?;
            format!("restored the log on node {}; the replicas are being rebuilt", members[0].node)
        }
        Subcommand::Recover { target, node } => {
            let Group { client, members } = target.group().await?;
            if let Some(healthy) = members.iter().find(|one| one.active && one.problem.is_empty()) {
                return Err(Error::no(format!(
                    "node {} has a quorum, so the group needs no recovery",
                    healthy.node
                )));
            }
            let member = members.iter().find(|one| one.node == *node);
            let member = member.ok_or_else(|| {
                Error::yours(format!("node {node} has no log of this Service")).hint(STATUS_HINT)
            })?;
            client.open(Method::POST, &format!("{}/recover", path(member))).await?;
            format!("recovered the Service from the log of node {node}")
        }
        Subcommand::Delete { target } => {
            let Group { client, members } = target.group().await?;
            if let Some(away) = members.iter().find(|one| is_unreachable(one)) {
                return Err(Error::no(format!(
                    "node {} has a Raft log for this Service but is unreachable",
                    away.node
                ))
                .hint("start it, or delete the Node if it is lost"));
            }
            for member in &members {
                client.open(Method::DELETE, &path(member)).await?;
            }
            "the nodes have renamed their logs to replication/*/*.retired-*; delete those to free the space".to_owned()
        }
    };
    output::say(&done);
    Ok(())
}

const STATUS_HINT: &str = "`mainstay replication status` lists the logs";

/// Asks each node that has a log. With a namespace and a name, fails unless there is one.
async fn members(client: &Client, only: Option<(&str, &str)>) -> Result<Vec<GroupStatus>, Error> {
    let nodes: List<Node> = client.get("/api/v1/nodes").await?;
    let logs = nodes.items.iter().flat_map(|node| {
        holdings(node).map(|(key, _)| (key, node.metadata.name.clone().unwrap_or_default()))
    });
    let logs = logs.filter(|(key, _)| only.is_none_or(|only| only == (&key.namespace, &key.name)));
    let requests =
        std::collections::BTreeSet::from_iter(logs).into_iter().map(|(key, node)| async move {
            let (namespace, service) = (key.namespace.to_string(), key.name.to_string());
            match client
                .ask::<Vec<GroupStatus>>(
                    Method::GET,
                    &format!("/api/v1/nodes/{node}/proxy/replication"),
                    STATUS_SECONDS_MAX,
                )
                .await
            {
                Ok(all) => all
                    .into_iter()
                    .find(|one| (&one.namespace, &one.service) == (&namespace, &service)),
                Err(error) => Some(GroupStatus {
                    namespace,
                    service,
                    node,
                    problem: format!("{UNREACHABLE}: {}", error.message),
                    ..GroupStatus::default()
                }),
            }
        });
    let all = Vec::from_iter(join_all(requests).await.into_iter().flatten());
    match only.filter(|_| all.is_empty()) {
        Some((namespace, name)) => Err(Error::yours(format!("no node has a log of Service {namespace}/{name}: it needs the annotation mainstay.io/replicated and a pod")).hint(STATUS_HINT)),
        None => Ok(all),
    }
}

fn describe(all: &[GroupStatus]) -> String {
    if all.is_empty() {
        return "no replicated Services\n".to_owned();
    }
    let member = |one: &GroupStatus| {
        let role = match () {
            () if one.leader.as_ref() == Some(&one.node) => "leader",
            () if one.voters.contains(&one.node) => "follower",
            () if one.leader.is_some() => "learner",
            () => "-",
        };
        let numbers = [
            one.sequence.to_string(),
            one.snapshot_sequence.to_string(),
            format!("{} KiB", one.log_bytes.div_ceil(1024)),
        ];
        let numbers =
            numbers.map(|number| if one.voters.is_empty() { "-".to_owned() } else { number });
        let stuck = one.stuck.map(|sequence| format!("request {sequence} crashes every replica"));
        let problem = stuck.unwrap_or_else(|| one.problem.clone());
        [
            &[format!("{}/{}", one.namespace, one.service), one.node.clone(), role.to_owned()][..],
            &numbers,
            &[problem],
        ]
        .concat()
    };
    let pods = Vec::from_iter(all.iter().flat_map(|one| {
        one.replicas.iter().map(|pod| {
            vec![
                format!("{}/{}", one.namespace, pod.pod),
                one.node.clone(),
                format!("{:?}", pod.phase),
                pod.applied.to_string(),
                pod.lag.to_string(),
                pod.message.clone(),
            ]
        })
    }));
    let members = text::table(
        &["SERVICE", "NODE", "ROLE", "SEQUENCE", "SNAPSHOT", "LOG", "PROBLEM"],
        &Vec::from_iter(all.iter().map(member)),
    );
    format!(
        "{members}\n{}",
        text::table(&["POD", "NODE", "STATE", "APPLIED", "LAG", "MESSAGE"], &pods)
    )
}
