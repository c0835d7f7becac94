//! `server.yaml` and its sections.

use std::{
    net::{Ipv6Addr, SocketAddr},
    ops::RangeInclusive,
    path::PathBuf,
};

use kinds::{GitReference, NoticeKind, OnFailure, PathDeadline, VerifySpec};
use model::Cidr;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use state::{ClusterConfig, Ipv6Ranges};

use crate::jwt::JwtAuthenticator;

/// The default port of the API: Kubernetes' port.
pub const API_PORT: u16 = 6443;

/// The default port of a server's metrics, on loopback.
pub const SERVER_METRICS_PORT: u16 = 9345;

/// [`SourceConfig::status_commits_max`] of new clusters: some weeks of 200 commits a day.
pub const STATUS_COMMITS_MAX: usize = 20_000;

/// `server.yaml`: the configuration of one control-plane replica.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct ServerConfig {
    /// Address and port for requests to the API, the agents' sessions and the log traffic of the
    /// other servers.
    pub listen: SocketAddr,
    /// Address and port that others dial to reach this server; when absent, the listen address,
    /// unless that is a wildcard.
    pub advertise: Option<SocketAddr>,
    /// Further names and addresses for which the server's certificate is valid.
    pub names: Vec<String>,
    /// Address and port of `/metrics` over plain HTTP; only counters and states, never objects.
    pub metrics: SocketAddr,
    /// The repository that the cluster follows.
    pub source: SourceConfig,
    /// The address ranges of the cluster; only those of the first server are used, at `init`.
    pub network: NetworkConfig,
    /// The addresses of Services of type LoadBalancer; cluster-wide.
    pub load_balancer: LoadBalancerConfig,
    /// The source of metrics for HorizontalPodAutoscalers; cluster-wide.
    pub autoscaling: AutoscalingConfig,
    /// Who signs certificates for Ingresses and Gateways; cluster-wide.
    pub acme: AcmeConfig,
    /// The time limits and intervals of the cluster; cluster-wide.
    pub timing: TimingConfig,
    /// The log: its heartbeat and elections, the keys that encrypt it, and its size.
    pub raft: RaftConfig,
    /// The handling of API writes in a namespace without the annotation `mainstay.io/writes`;
    /// cluster-wide.
    pub writes: WritesConfig,
    /// The audit log: the requests to this server's API, and the users who sent them.
    pub audit: AuditConfig,
    /// Who may log in besides the owners of certificates and tokens of the cluster; cluster-wide.
    #[serde(skip_serializing_if = "AuthenticationConfig::is_empty")]
    pub authentication: AuthenticationConfig,
    /// The receivers of notices about commits; cluster-wide.
    pub notify: Vec<NotifyConfig>,
    /// Continue without the lost entries of a damaged log; set only by `mainstay server
    /// --accept-loss`, for one start.
    #[serde(skip)]
    pub accept_loss: bool,
}

impl Default for ServerConfig {
    fn default() -> Self {
        Self {
            listen: SocketAddr::from(([0, 0, 0, 0], API_PORT)),
            advertise: None,
            names: Vec::new(),
            metrics: SocketAddr::from(([127, 0, 0, 1], SERVER_METRICS_PORT)),
            source: SourceConfig::default(),
            network: NetworkConfig::default(),
            load_balancer: LoadBalancerConfig::default(),
            autoscaling: AutoscalingConfig::default(),
            acme: AcmeConfig::default(),
            timing: TimingConfig::default(),
            raft: RaftConfig::default(),
            writes: WritesConfig::default(),
            audit: AuditConfig::default(),
            authentication: AuthenticationConfig::default(),
            notify: Vec::new(),
            accept_loss: false,
        }
    }
}

/// Who may log in besides the owners of certificates and tokens of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct AuthenticationConfig {
    /// Identity providers whose ID tokens (OpenID Connect) log people in, with the fields of
    /// Kubernetes' AuthenticationConfiguration.
    pub jwt: Vec<JwtAuthenticator>,
}

impl AuthenticationConfig {
    fn is_empty(&self) -> bool {
        self.jwt.is_empty()
    }
}

/// A receiver of notices about commits.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct NotifyConfig {
    /// The name of the receiver, different from all others.
    pub name: String,
    /// The type of the receiver.
    pub kind: NoticeKind,
    /// The address of the receiver; `https://`, or `http://` without a token.
    pub url: String,
    /// The name of the cluster's statuses at a Git host (`mainstay` when absent). Several clusters
    /// need several names.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub context: Option<String>,
    /// File that holds the token for a Git host, or for the `Authorization` header of a webhook.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token_file: Option<PathBuf>,
    /// File that holds the secret with which bodies are signed: `X-Mainstay-Signature-256:
    /// sha256=<HMAC of the body>`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret_file: Option<PathBuf>,
    /// File that holds the certificates that the receiver is checked against; those of the machine
    /// when absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_file: Option<PathBuf>,
}

/// The handling of API writes to objects that the cluster does not own itself, in a namespace
/// without the annotation `mainstay.io/writes`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum WritesConfig {
    /// Writes become commits.
    #[default]
    Commit,
    /// Writes are refused with the advice to commit.
    Refuse,
    /// Writes change only the state of the cluster; a write to an object that Git owns still
    /// becomes a commit.
    Direct,
}

/// The audit log of a server's API, in the format of `audit.k8s.io/v1`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct AuditConfig {
    /// The file that events are appended to, one JSON object a line, readable for its owner alone;
    /// no log is written when absent.
    pub file: Option<PathBuf>,
    /// How much of a request the log holds.
    pub level: AuditLevelConfig,
    /// Size in MiB at which the file is renamed to `<file>.1` (then `.2` and so on) and a new file
    /// begins.
    pub file_mebibytes_max: u32,
    /// How many renamed files are kept; the oldest is deleted.
    pub files_kept: u16,
}

impl Default for AuditConfig {
    fn default() -> Self {
        let level = AuditLevelConfig::Metadata;
        Self { file: None, level, file_mebibytes_max: 100, files_kept: 10 }
    }
}

/// How much of a request the audit log holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum AuditLevelConfig {
    /// The user, the request, the time and the result.
    #[default]
    Metadata,
    /// The body too, unless it carries credentials: the bodies of Secrets, ConfigMaps, token
    /// requests and token reviews are always left out.
    Request,
}

/// The repository that the cluster follows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct SourceConfig {
    /// The URL of the repository: `file://`, `http(s)://` or `ssh://`, or an absolute path.
    pub url: String,
    /// The branch (default `main`), tag or commit that the cluster follows.
    pub reference: GitReference,
    /// The folder of the repository that is read; the whole repository when empty.
    pub path: String,
    /// Seconds between two fetches from the remote when no hook reports a push; default 30.
    pub interval_seconds: Option<u64>,
    /// Seconds that one fetch may take, up to a day; default 120. The first fetch takes the whole
    /// history, and an unfinished one keeps nothing.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fetch_seconds: Option<u64>,
    /// User for `http(s)://`.
    pub username: Option<String>,
    /// File that holds the password or token for `http(s)://`.
    pub password_file: Option<PathBuf>,
    /// The GitHub App as which the cluster logs in to `https://`, in place of `passwordFile`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub github_app: Option<GithubAppConfig>,
    /// File that holds the certificates by which the host of `https://` is trusted; those of the
    /// machine when absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ca_file: Option<PathBuf>,
    /// File that holds the private key for `ssh://`.
    pub ssh_key_file: Option<PathBuf>,
    /// File of known hosts (`known_hosts`) for `ssh://`; an unknown host is refused.
    pub known_hosts_file: Option<PathBuf>,
    /// File that holds the secret of `POST /hooks/git`; without it the hook answers 404.
    pub hook_secret_file: Option<PathBuf>,
    /// The signatures that a commit needs; when absent, the cluster takes the commits of everybody
    /// who can push.
    pub verify: Option<VerifySpec>,
    /// Whether a commit must have the running commit among its ancestors; default true with
    /// `verify` and false without.
    pub fast_forward_only: Option<bool>,
    /// The reaction to a failed rollout of a commit; `revert` when absent.
    pub on_failure: Option<OnFailure>,
    /// Paths with a deadline of their own instead of `timing.commitDeadlineSeconds`; the longest
    /// deadline of the paths that a commit touches counts.
    pub deadlines: Vec<PathDeadline>,
    /// File that holds the OpenSSH private key (Ed25519, without passphrase) with which mainstay
    /// signs its own commits. The servers accept this signature beside those of `verify`.
    pub signing_key_file: Option<PathBuf>,
    /// The keys that open sealed files of the repository.
    pub decryption: DecryptionConfig,
    /// The number of commits after which the status branch begins again; they stay on
    /// `mainstay/status-earlier` until the next time. New clusters get 20000; with 0, or when
    /// absent, the branch keeps all commits.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub status_commits_max: Option<usize>,
    /// Whether the branch `mainstay/status` is written (true). Without it, a cluster that is
    /// rebuilt from the repository does not know its nodes and the addresses of its Services.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub status_branch: Option<bool>,
    /// Most pushes of the status branch and the notes in any minute: 2 or more, or 0 for no limit.
    /// When absent, 6, and no limit for a repository on this machine.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub status_pushes_per_minute: Option<usize>,
}

/// An installation of a GitHub App.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct GithubAppConfig {
    /// The App ID.
    pub app_id: u64,
    /// The number at the end of the address of the installation's settings page.
    pub installation_id: u64,
    /// File that holds the App's private key, as GitHub gives it out.
    pub private_key_file: PathBuf,
}

/// The keys that open sealed files of the repository.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct DecryptionConfig {
    /// File that holds the private keys (`AGE-SECRET-KEY-1…`, one a line), as `mainstay seal
    /// --keygen` and `age-keygen` write it. Every server needs the file; without it, sealed files
    /// are refused.
    pub age_key_file: Option<PathBuf>,
    /// File that holds the private keys of a controller of SealedSecrets, as `kubectl get secret -n
    /// kube-system -l sealedsecrets.bitnami.com/sealed-secrets-key -o yaml` prints them, or as PEM.
    /// Every server needs the file.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sealed_secrets_key_file: Option<PathBuf>,
}

/// The address ranges of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct NetworkConfig {
    /// The range of ClusterIPs. After a comma, a range of IPv6 addresses, such as
    /// `10.96.0.0/12,fd00:10:96::/112`: Services can have addresses of both families then.
    pub service_cidr: String,
    /// The range of pod addresses. After a comma, a range of IPv6 addresses, such as
    /// `10.244.0.0/16,fd00:10:244::/64`: each pod gets a second address then, which ends in the
    /// first one. Both ranges need one, and a cluster can get them later.
    pub pod_cidr: String,
    /// The prefix length of one node's part of `podCidr`.
    pub node_prefix: u8,
    /// The first and the last node port.
    pub node_ports: (u16, u16),
}

impl Default for NetworkConfig {
    fn default() -> Self {
        Self {
            service_cidr: "10.96.0.0/12".to_owned(),
            pod_cidr: "10.244.0.0/16".to_owned(),
            node_prefix: 24,
            node_ports: (30000, 32767),
        }
    }
}

impl NetworkConfig {
    /// The ranges in the form that State keeps; an error names the field and the expected form.
    pub fn cluster(&self, cluster_id: &str) -> Result<ClusterConfig, String> {
        let (services, services6) = ranges("network.serviceCidr", &self.service_cidr, 64..=120)?;
        let (pods, pods6) = ranges("network.podCidr", &self.pod_cidr, 8..=96)?;
        let lacks = |field: &str, other: &str| {
            format!("network.{field}: add a range of IPv6 addresses, as in network.{other}")
        };
        let ipv6 = match (services6, pods6) {
            (Some(services), Some(pods)) => Some(Ipv6Ranges { services, pods }),
            (None, None) => None,
            (_, None) => return Err(lacks("podCidr", "serviceCidr")),
            (None, _) => return Err(lacks("serviceCidr", "podCidr")),
        };
        if self.node_prefix <= pods.prefix() || self.node_prefix > 30 {
            return Err(format!(
                "network.nodePrefix: {} does not lie between {} and 30",
                self.node_prefix,
                pods.prefix() + 1
            ));
        }
        let (node_port_min, node_port_max) = self.node_ports;
        if node_port_min == 0 || node_port_min > node_port_max {
            return Err("network.nodePorts: the first must not be above the last".to_owned());
        }
        Ok(ClusterConfig {
            cluster_id: cluster_id.to_owned(),
            service_base: services.base(),
            service_prefix: services.prefix(),
            pod_base: pods.base(),
            pod_prefix: pods.prefix(),
            node_prefix: self.node_prefix,
            node_port_min,
            node_port_max,
            ipv6,
        })
    }
}

/// Reads a range of IPv4 addresses and, after a comma, one of IPv6 addresses with one of these
/// prefixes.
fn ranges(
    field: &str,
    text: &str,
    prefixes: RangeInclusive<u8>,
) -> Result<(Cidr, Option<Cidr<Ipv6Addr>>), String> {
    let (four, six) = match text.split_once(',') {
        Some((four, six)) => (four.trim(), Some(six.trim())),
        None => (text, None),
    };
    let four = four.parse::<Cidr>().ok().filter(|range| (8..=28).contains(&range.prefix()));
    let four =
        four.ok_or_else(|| format!("{field}: {text:?} is not an IPv4 range like 10.96.0.0/12"))?;
    let Some(part) = six else { return Ok((four, None)) };
    let six = part.parse::<Cidr<Ipv6Addr>>().ok();
    let six = six.filter(|range| prefixes.contains(&range.prefix()));
    let six = six.ok_or_else(|| {
        let (first, last) = (prefixes.start(), prefixes.end());
        format!(
            "{field}: {part:?} is not one range of IPv6 addresses like fd00:10:244::/{last}, with a \
             prefix from {first} to {last}"
        )
    })?;
    Ok((four, Some(six)))
}

/// The source of metrics for HorizontalPodAutoscalers, beside the CPU and memory that nodes
/// measure.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct AutoscalingConfig {
    /// The URL of the Prometheus that has the metrics of type Pods, Object and External, as servers
    /// reach it: `http://10.0.0.5:9090`.
    pub prometheus: Option<String>,
}

/// The ACME server that signs certificates for Ingresses and Gateways that ask for one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct AcmeConfig {
    /// Its directory: `https://acme-v02.api.letsencrypt.org/directory` for Let's Encrypt. Nothing
    /// is ordered without.
    pub directory: Option<String>,
    /// Where it may write to about the account.
    pub email: Option<String>,
    /// Whether its terms of service are agreed to; it signs nothing without.
    pub agree_to_terms: bool,
    /// The account that the ACME server already has for its customer, where it wants one.
    pub external_account: Option<ExternalAccountConfig>,
    /// File that holds the certificates by which the ACME server is known; those of the machine
    /// when absent.
    pub ca_file: Option<PathBuf>,
}

/// An account of a customer (External Account Binding).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ExternalAccountConfig {
    /// The id of its key.
    pub id: String,
    /// File that holds the key, in base64url as the ACME server gives it out.
    pub key_file: PathBuf,
}

/// The addresses of Services of type LoadBalancer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct LoadBalancerConfig {
    /// Free addresses on the nodes' own network; each Service gets one of them
    /// (`192.168.1.240-192.168.1.250` or `192.168.1.240/28`). Without a pool, Services answer at
    /// the addresses of the nodes.
    pub pool: Vec<String>,
}

/// The time limits and intervals of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct TimingConfig {
    /// Seconds that a node may be silent before it counts as unreachable (Kubernetes' default: 50).
    pub node_silence_seconds: Option<i64>,
    /// Seconds pods stay on a node that is not ready or silent, unless they say another time
    /// themselves (Kubernetes' default: 300). Counts for pods that are made from then on; a bare
    /// Pod in Git has 300 unless it says another.
    pub lost_node_seconds: Option<i64>,
    /// Seconds that an event is kept (Kubernetes' default: 3600).
    pub event_ttl_seconds: Option<i64>,
    /// Seconds that a commit may take to become healthy (600).
    pub commit_deadline_seconds: Option<i64>,
    /// Least seconds between two nodes whose pods are evicted (Kubernetes' default: 10).
    pub eviction_interval_seconds: Option<i64>,
    /// Seconds that a new cluster waits for the nodes that the status branch names, before it
    /// replaces the pods that may still run on them (120).
    pub node_return_seconds: Option<i64>,
}

/// A time of [`TimingConfig`] that is too short to work.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("timing.{field}: {seconds} is too small: write {seconds_min} or more")]
pub struct TimingError {
    field: &'static str,
    seconds: i64,
    seconds_min: i64,
}

impl TimingConfig {
    /// Refuses negative times, and times with which every node or every commit would fail.
    pub fn check(&self) -> Result<(), TimingError> {
        let fields = [
            // Agents send a heartbeat every 3 seconds.
            ("nodeSilenceSeconds", self.node_silence_seconds, 4),
            ("lostNodeSeconds", self.lost_node_seconds, 0),
            ("eventTtlSeconds", self.event_ttl_seconds, 0),
            ("commitDeadlineSeconds", self.commit_deadline_seconds, 1),
            ("evictionIntervalSeconds", self.eviction_interval_seconds, 0),
            ("nodeReturnSeconds", self.node_return_seconds, 0),
        ];
        for (field, seconds, seconds_min) in fields {
            if let Some(seconds) = seconds.filter(|seconds| *seconds < seconds_min) {
                return Err(TimingError { field, seconds, seconds_min });
            }
        }
        Ok(())
    }
}

/// The log: its heartbeat and elections, the keys that encrypt it, and its size.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct RaftConfig {
    /// Milliseconds between two heartbeats of the leader.
    pub heartbeat_ms: u64,
    /// Shortest silence of the leader, in milliseconds, after which a server starts an election.
    pub election_ms_min: u64,
    /// Longest silence of the leader, in milliseconds, after which a server starts an election.
    pub election_ms_max: u64,
    /// File with the keys that encrypt the log and the snapshots of this server: one a line, as
    /// `openssl rand -hex 32` prints it, the newest last. Each server may have other keys. When
    /// absent, the server makes `pki/log.key` in its folder.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_file: Option<PathBuf>,
    /// Size in MiB of all objects of the cluster from which on nothing new is stored (768);
    /// cluster-wide.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub state_mebibytes_max: Option<u32>,
}

impl Default for RaftConfig {
    fn default() -> Self {
        Self {
            heartbeat_ms: 150,
            election_ms_min: 600,
            election_ms_max: 1200,
            key_file: None,
            state_mebibytes_max: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::read_yaml;

    fn network(pods: &str, services: &str) -> Result<Option<Ipv6Ranges>, String> {
        let config = NetworkConfig {
            pod_cidr: pods.to_owned(),
            service_cidr: services.to_owned(),
            ..NetworkConfig::default()
        };
        config.cluster("test").map(|cluster| cluster.ipv6)
    }

    #[test]
    fn a_file_of_comments_means_the_defaults() {
        for text in ["", "\n", "# listen: 0.0.0.0:1\n\n  # more\n", "---\n# nothing\n"] {
            let config = read_yaml::<ServerConfig>(text.as_bytes()).unwrap();
            assert_eq!(config.listen, ServerConfig::default().listen, "{text:?}");
        }
        assert!(read_yaml::<ServerConfig>(b"# a\nlisten").is_err());
    }

    #[test]
    fn dual_stack_cidrs_are_comma_separated_with_ipv6_second() {
        let (pods, services) = ("10.244.0.0/16", "10.96.0.0/12");
        assert_eq!(network(pods, services), Ok(None));
        let both = [", fd00:10:244::/64", ",fd00:10:96::/112"];
        let [pods6, services6] = [pods.to_owned() + both[0], services.to_owned() + both[1]];
        let found = network(&pods6, &services6).unwrap().unwrap();
        assert_eq!(found.pods, "fd00:10:244::/64".parse().unwrap());
        assert_eq!(found.services, "fd00:10:96::/112".parse().unwrap());
        let wrong = |pods: &str, services: &str| network(pods, services).unwrap_err();
        let all = [
            wrong(&pods6, services),
            wrong(pods, &services6),
            wrong("10.244.0.0/16,fd00::/112", &services6),
            wrong("fd00::/64", &services6),
            wrong("10.244.0.0/16,fd00::/64,fd01::/64", &services6),
        ];
        expect_test::expect![[r#"
            network.serviceCidr: add a range of IPv6 addresses, as in network.podCidr
            network.podCidr: add a range of IPv6 addresses, as in network.serviceCidr
            network.podCidr: "fd00::/112" is not one range of IPv6 addresses like fd00:10:244::/96, with a prefix from 8 to 96
            network.podCidr: "fd00::/64" is not an IPv4 range like 10.96.0.0/12
            network.podCidr: "fd00::/64,fd01::/64" is not one range of IPv6 addresses like fd00:10:244::/96, with a prefix from 8 to 96"#]].assert_eq(&all.join("\n"));
    }
}
