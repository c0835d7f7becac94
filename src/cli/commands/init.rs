//! `mainstay init`: the first server of a cluster.

use std::{
    ffi::OsString,
    net::SocketAddr,
    path::{Path, PathBuf},
};

use super::{
    agent,
    git_credentials::{self, GitCredentials},
    preflight, seal, server,
    token::JoinParts,
};
use crate::{
    cli::{
        Error,
        daemon::{background, machine},
        output,
    },
    config::{AgentConfig, NetworkConfig, STATUS_COMMITS_MAX, ServerConfig, SourceConfig},
    controllers::cluster::{
        token,
        token::{Role, Token},
    },
    daemon::{
        address,
        server_files::{self, CONFIG, admin_leaf},
    },
    git,
    kinds::GitReference,
    model::Cidr,
    pki::{Ca, KeyFiles, private_dir, write_private},
    server::{OWN_BRANCH, PKI, Setup, check_settings, check_source, own_branch, server_leaf},
    state::Command,
};

/// Seconds for which the first token is valid: a day, as with kubeadm.
const TOKEN_SECONDS: i64 = 86_400;

/// How many nodes may join with the first token: the machines of one rack.
const TOKEN_JOINS: u32 = 16;

/// Create a cluster: generate its keys, start the first server and print the join command
#[derive(clap::Args, Debug)]
pub(crate) struct Init {
    /// Repository to follow: file://, http(s):// or ssh://
    #[arg(long)]
    source: Option<String>,
    /// Branch to follow. Defaults to the repository's default branch
    #[arg(long)]
    branch: Option<String>,
    /// Address range for pods. Defaults to 10.244.0.0/16
    #[arg(long, value_name = "CIDR")]
    pod_network_cidr: Option<String>,
    /// Address range for Services. Defaults to 10.96.0.0/12
    #[arg(long, value_name = "CIDR")]
    service_cidr: Option<String>,
    #[command(flatten)]
    credentials: GitCredentials,
    #[command(flatten)]
    node: LocalNode,
    #[command(flatten)]
    server: First,
}

/// The arguments that make the host of a first server a node.
#[derive(clap::Args, Debug)]
pub(crate) struct LocalNode {
    /// Also join this host as a node, so that it runs pods
    #[arg(long, requires = "detach")]
    agent: bool,
    /// Agent directory for --agent
    #[arg(long, default_value = agent::DIR, value_name = "DIR")]
    agent_dir: PathBuf,
    /// Agent configuration file for --agent
    #[arg(long, requires = "agent", value_name = "FILE")]
    agent_config: Option<PathBuf>,
}

/// The arguments of the subcommands that start a first server.
#[derive(clap::Args, Debug)]
pub(crate) struct First {
    /// Server directory: keys, Raft log and Git mirror
    #[arg(long, env = "MAINSTAY_DIR")]
    dir: Option<PathBuf>,
    /// Address and port that other hosts use to reach this server
    #[arg(long)]
    pub(crate) advertise: Option<SocketAddr>,
    /// Configuration file; flags override it
    #[arg(long)]
    pub(crate) config: Option<PathBuf>,
    /// Run in the background, and return once the server is ready
    #[arg(long)]
    pub(crate) detach: bool,
}

impl First {
    /// The server directory.
    pub(crate) fn dir(&self) -> Result<PathBuf, Error> {
        crate::cli::directories::of_server(self.dir.as_deref())
    }

    /// The configuration from the file, with `--advertise` applied; other flags are not applied
    /// yet.
    pub(crate) fn config(&self) -> Result<ServerConfig, Error> {
        let mut config = match &self.config {
            Some(path) => server::read_config(path)?,
            None => ServerConfig::default(),
        };
        server::advertise_at(&mut config, self.advertise, self.config.is_some());
        Ok(config)
    }
}

pub(crate) fn init(command: &Init) -> Result<(), Error> {
    let dir = command.server.dir()?;
    let keys = KeyFiles::new(dir.join(PKI));
    if keys.has("server") {
        let text = format!("{} already belongs to a cluster", dir.display());
        return Err(Error::yours(text).hint("start its server with `mainstay server`"));
    }
    let mut config = command.server.config()?;
    if let Some(source) = &command.source {
        config.source.url.clone_from(source);
    }
    if command.branch.is_some() {
        config.source.reference.branch.clone_from(&command.branch);
    }
    if let Some(range) = &command.pod_network_cidr {
        config.network.pod_cidr.clone_from(range);
    }
    if let Some(range) = &command.service_cidr {
        config.network.service_cidr.clone_from(range);
    }
    check_ranges(&config.network)?;
    if config.source.url.is_empty() {
        let text = "no source repository specified";
        return Err(Error::yours(text).hint("--source https://git.example.com/team/cluster.git"));
    }
    command.credentials.apply(&mut config.source)?;
    check_source(&config.source).map_err(source_error)?;
    let node = command.node.check(&config)?;
    check_access(&mut config.source)?;
    let parts = begin(&dir, &config, command.server.detach)?;
    command.node.join(node, &config, &parts)
}

/// Rejects address ranges that are invalid or overlap; they cannot be changed later.
fn check_ranges(network: &NetworkConfig) -> Result<(), Error> {
    let cluster = network.cluster("").map_err(Error::yours)?;
    let pods = Cidr::around(cluster.pod_base, cluster.pod_prefix);
    let services = Cidr::around(cluster.service_base, cluster.service_prefix);
    if !pods.overlaps(services) {
        return Ok(());
    }
    let text = format!("the pod range {pods} overlaps the Service range {services}");
    Err(Error::yours(text).hint("choose another --pod-network-cidr or --service-cidr"))
}

impl LocalNode {
    /// The configuration of the agent on this host, checked before anything is created.
    pub(crate) fn check(&self, server: &ServerConfig) -> Result<Option<AgentConfig>, Error> {
        if !self.agent {
            return Ok(None);
        }
        let dir = self.dir()?;
        if self.has_joined() {
            let text = format!("{} already belongs to a node", dir.display());
            return Err(
                Error::yours(text).hint("omit --agent, and run `mainstay agent join` afterward")
            );
        }
        let config = self.agent_config.as_deref().map(agent::read_config).transpose()?;
        let servers = vec![server_files::advertised(server).to_string()];
        let config = AgentConfig { servers, ..config.unwrap_or_default() };
        preflight::require(&dir, &config)?;
        Ok(Some(config))
    }

    /// Whether a node is wanted, and this host is not one.
    pub(crate) fn is_missing(&self) -> bool {
        self.agent && !self.has_joined()
    }

    fn has_joined(&self) -> bool {
        KeyFiles::new(self.agent_dir.join(PKI)).has("node")
    }

    fn dir(&self) -> Result<PathBuf, Error> {
        std::path::absolute(&self.agent_dir).map_err(|e| Error::yours(e.to_string()))
    }

    /// Joins the new cluster with the result of [`check`](Self::check).
    pub(crate) fn join(
        &self,
        config: Option<AgentConfig>,
        server: &ServerConfig,
        parts: &JoinParts,
    ) -> Result<(), Error> {
        let Some(config) = config else { return Ok(()) };
        let listen = Some(server.listen).filter(|at| at.ip().is_unspecified());
        agent::join_locally(&self.dir()?, config, parts, listen.map(server::reachable))
    }
}

/// Converts a source error. Only errors in the URL or branch get the hint about them.
fn source_error(error: crate::server::Error) -> Error {
    let is_address = matches!(error, crate::server::Error::Git(_));
    let error = Error::yours(format!("{:#}", anyhow::Error::from(error)));
    let hint = "specify a file://, http(s):// or ssh:// URL and a plain branch name";
    if is_address { error.hint(hint) } else { error }
}

/// Warns if the repository cannot be read. That is not an error: a script may create it, or
/// register its deploy key, afterward. Without a configured branch, selects the repository's
/// default branch; if that is unknown now, the server asks later.
fn check_access(source: &mut SourceConfig) -> Result<(), Error> {
    let own = machine::runtime()?.block_on(own_branch(source));
    let needs_default = source.reference == GitReference::default();
    if let Err(error) = &own
        && (needs_default
            || !matches!(error, crate::server::Error::Git(git::Error::Reference { .. })))
    {
        let Error { message, hint, .. } = git_credentials::error_of(error, source);
        let hint = hint.map(|hint| format!("\nhint: {hint}")).unwrap_or_default();
        output::say(&format!(
            "warning: nothing is deployed until the repository can be read: {message}{hint}\n\
             to change the credentials of this cluster, edit `source` in its {CONFIG} and restart the server"
        ));
    }
    if needs_default {
        source.reference.branch = Some(own.unwrap_or_else(|_| OWN_BRANCH.to_owned()));
    }
    Ok(())
}

/// Generates the keys of a cluster and starts its first server; returns how nodes join it.
pub(crate) fn begin(dir: &Path, config: &ServerConfig, detach: bool) -> Result<JoinParts, Error> {
    check_settings(config).map_err(|e| Error::yours(format!("{:#}", anyhow::Error::from(e))))?;
    private_dir(dir).map_err(|e| Error::ours(format!("{}: {e}", dir.display())))?;
    let mut config = config.clone();
    config.source.status_commits_max.get_or_insert(STATUS_COMMITS_MAX);
    if config.source.decryption.age_key_file.is_none() {
        let key = seal::own_key(dir)?;
        let shown = key.display();
        output::say(&format!("back up {shown}: it is needed to decrypt the sealed Secrets in Git"));
        config.source.decryption.age_key_file = Some(key);
    }
    if config.advertise.is_none() {
        address::ambiguity_warning(server_files::advertised(&config).ip())
            .iter()
            .for_each(|text| output::say(text));
    }
    let (keys, config) = (KeyFiles::new(dir.join(PKI)), &config);
    let cluster = config.network.cluster(&machine::random_id()).map_err(Error::yours)?;
    let ours = |e: crate::pki::Error| Error::ours(e.to_string());
    let (ca, names) = (write_ca(&keys)?, server_files::certificate_names(config)?);
    let issued = ca.issue(&server_leaf(&names, Some(&cluster)), machine::now()).map_err(ours)?;
    let token = Token::from_random(rand::random());
    let expires = machine::now().plus_seconds(TOKEN_SECONDS);
    let create = token::create(&token, TOKEN_JOINS, expires);
    let create = create.map_err(|e| Error::ours(e.to_string()))?;
    let parts = JoinParts {
        server: server_files::advertised(config).to_string(),
        token: token.reveal(),
        ca_hash: ca.hash().map_err(ours)?,
        role: Role::Node,
    };
    server_files::write_config(dir, config)?;
    server_files::write_setup(dir, &Setup { commands: vec![Command::Configure(cluster), create] })?;
    write_join_parts(dir, &parts)?;
    // Written last: these keys mark the directory as a server's, so a start that was interrupted
    // earlier can be retried.
    keys.write_issued("server", &issued).map_err(ours)?;
    output::say(&format!("wrote keys and {CONFIG} to {}", dir.display()));
    output::say(parts.line().trim_end());
    output::say(
        "on another server:   run the command that `mainstay token create --for server` prints on this server",
    );
    output::say(&format!(
        "for kubectl:         export KUBECONFIG={}",
        dir.join("kubeconfig").display()
    ));
    output::say("for other users:     mainstay kubeconfig --user NAME");
    if detach {
        let args: Vec<OsString> = vec!["server".into(), "--dir".into(), dir.into()];
        return background::detach(dir, "server.log", &args).map(|()| parts);
    }
    server::foreground(dir).map(|()| parts)
}

/// Generates the CA, the token signing key and the administrator's keys.
fn write_ca(keys: &KeyFiles) -> Result<Ca, Error> {
    let ours = |e: crate::pki::Error| Error::ours(e.to_string());
    let now = machine::now();
    let ca = Ca::generate(&machine::random_id(), now).map_err(ours)?;
    let admin = ca.issue(&admin_leaf(), now).map_err(ours)?;
    keys.write_ca(&ca).map_err(ours)?;
    keys.token_key().map_err(ours)?;
    keys.write_issued("admin", &admin).map_err(ours)?;
    Ok(ca)
}

/// Writes the parts of a join as JSON, for scripts that start several machines.
fn write_join_parts(dir: &Path, parts: &JoinParts) -> Result<(), Error> {
    let text = serde_json::to_vec_pretty(parts).map_err(|e| Error::ours(e.to_string()))?;
    let path = dir.join("join.json");
    write_private(&path, &text).map_err(|e| Error::ours(format!("{}: {e}", path.display())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_wrong_address_gets_the_hint_about_addresses() {
        let has_hint = |text: &str| {
            let source: SourceConfig = crate::config::read_yaml(text.as_bytes()).unwrap();
            source_error(check_source(&source).unwrap_err()).hint.is_some()
        };
        assert!(has_hint("url: ftp://git.test/a"));
        assert!(!has_hint("{url: /srv/a.git, fetchSeconds: 0}"));
    }

    #[test]
    fn pod_range_must_not_overlap_the_service_range() {
        let with =
            |range: &str| NetworkConfig { pod_cidr: range.into(), ..NetworkConfig::default() };
        check_ranges(&with("10.50.0.0/16")).unwrap();
        assert!(check_ranges(&with("10.96.0.0/16")).unwrap_err().message.contains("overlaps"));
    }
}
