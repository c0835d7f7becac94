//! `server.yaml` and its sections.

use std::{
    net::{Ipv6Addr, SocketAddr},
    ops::RangeInclusive,
    path::PathBuf,
};

use kinds::{GitReference, HealthCheckExpr, NoticeKind, OnFailure, PathDeadline, VerifySpec};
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
    /// Address and port for API requests, agent sessions and Raft traffic from other servers.
    pub listen: SocketAddr,
    /// Address and port that other hosts use to reach this server. Defaults to the listen address,
    /// unless that is a wildcard.
    pub advertise: Option<SocketAddr>,
    /// Additional DNS names and IP addresses for the server's certificate.
    pub names: Vec<String>,
    /// Address and port that serve `/metrics` over plain HTTP. Exposes only counters and states,
    /// never objects.
    pub metrics: SocketAddr,
    /// The repository that the cluster follows.
    pub source: SourceConfig,
    /// Address ranges of the cluster. Only the first server's values are used, at `init`.
    pub network: NetworkConfig,
    /// The addresses of Services of type LoadBalancer; cluster-wide.
    pub load_balancer: LoadBalancerConfig,
    /// The source of metrics for HorizontalPodAutoscalers; cluster-wide.
    pub autoscaling: AutoscalingConfig,
    /// The ACME server that issues certificates for Ingresses and Gateways; cluster-wide.
    pub acme: AcmeConfig,
    /// Timeouts and intervals; cluster-wide.
    pub timing: TimingConfig,
    /// Raft settings: heartbeats, elections, encryption keys and size limit.
    pub raft: RaftConfig,
    /// How API writes are handled in namespaces without the `mainstay.io/writes` annotation;
    /// cluster-wide.
    pub writes: WritesConfig,
    /// Audit log of the requests to this server's API and the users who sent them.
    pub audit: AuditConfig,
    /// Authentication methods in addition to the cluster's own certificates and tokens;
    /// cluster-wide.
    #[serde(skip_serializing_if = "AuthenticationConfig::is_empty")]
    pub authentication: AuthenticationConfig,
    /// Receivers of commit notifications; cluster-wide.
    pub notify: Vec<NotifyConfig>,
    /// Continue without the lost entries of a damaged Raft log. Set only by `mainstay server
    /// --accept-loss`, for a single start.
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

/// Authentication methods in addition to the cluster's own certificates and tokens.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct AuthenticationConfig {
    /// Identity providers whose OpenID Connect ID tokens authenticate users. Uses the fields of
    /// Kubernetes' AuthenticationConfiguration.
    pub jwt: Vec<JwtAuthenticator>,
}

impl AuthenticationConfig {
    fn is_empty(&self) -> bool {
        self.jwt.is_empty()
    }
}

/// A receiver of commit notifications.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct NotifyConfig {
    /// Unique name of the receiver.
    pub name: String,
    /// The type of the receiver.
    pub kind: NoticeKind,
    /// URL of the receiver: `https://`, or `http://` if no token is used.
    pub url: String,
    /// The sources and units whose commits are reported. Defaults to all of them; for a Git host,
    /// to those in the main source's repository.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sources: Vec<String>,
    /// Context name of the cluster's commit statuses on a Git host. Defaults to `mainstay`. Each
    /// cluster needs a different name. Sources other than `main` append `/SOURCE`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub context: Option<String>,
    /// File containing the token for a Git host, or for a webhook's `Authorization` header.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token_file: Option<PathBuf>,
    /// File containing the secret used to sign request bodies: `X-Mainstay-Signature-256:
    /// sha256=<HMAC of the body>`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret_file: Option<PathBuf>,
    /// File containing the CA certificates used to verify the receiver. Defaults to the system
    /// trust store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_file: Option<PathBuf>,
}

/// How API writes to objects that the cluster does not manage itself are handled, in namespaces
/// without the `mainstay.io/writes` annotation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum WritesConfig {
    /// Writes become commits.
    #[default]
    Commit,
    /// Writes are rejected, with a hint to commit the change instead.
    Refuse,
    /// Writes change only the cluster state. A write to an object managed by Git still becomes a
    /// commit.
    Direct,
}

/// The audit log of a server's API, in the format of `audit.k8s.io/v1`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct AuditConfig {
    /// File that events are appended to, one JSON object per line, readable only by its owner.
    /// Audit logging is disabled if unset.
    pub file: Option<PathBuf>,
    /// How much of each request is logged.
    pub level: AuditLevelConfig,
    /// Size in MiB at which the file is rotated to `<file>.1` (then `.2` and so on).
    pub file_mebibytes_max: u32,
    /// Number of rotated files to keep. The oldest is deleted first.
    pub files_kept: u16,
}

impl Default for AuditConfig {
    fn default() -> Self {
        let level = AuditLevelConfig::Metadata;
        Self { file: None, level, file_mebibytes_max: 100, files_kept: 10 }
    }
}

/// How much of each request is logged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum AuditLevelConfig {
    /// The user, the request, the time and the result.
    #[default]
    Metadata,
    /// Also the request body, unless it can contain credentials: the bodies of Secrets, ConfigMaps,
    /// token requests and token reviews are always omitted.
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
    /// Directory in the repository to read. Defaults to the whole repository.
    pub path: String,
    /// Renders `path` as a Helm chart.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub helm: Option<kinds::helm::HelmSpec>,
    /// Helm executable that renders the charts of all sources. Defaults to the one that is
    /// installed with mainstay, or else `helm` on `PATH`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub helm_binary: Option<PathBuf>,
    /// Seconds between fetches from the remote when no webhook reports a push. Defaults to 30.
    pub interval_seconds: Option<u64>,
    /// Timeout of one fetch in seconds, up to a day. Defaults to 120. The first fetch downloads the
    /// whole history, and an incomplete fetch is discarded.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fetch_seconds: Option<u64>,
    /// Username for `http(s)://`.
    pub username: Option<String>,
    /// File containing the password or token for `http(s)://`.
    pub password_file: Option<PathBuf>,
    /// GitHub App used to authenticate over `https://`, as an alternative to `passwordFile`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub github_app: Option<GithubAppConfig>,
    /// File containing the CA certificates used to verify the `https://` host. Defaults to the
    /// system trust store.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ca_file: Option<PathBuf>,
    /// File containing the private key for `ssh://`.
    pub ssh_key_file: Option<PathBuf>,
    /// `known_hosts` file for `ssh://`. Unknown hosts are rejected.
    pub known_hosts_file: Option<PathBuf>,
    /// File containing the secret for `POST /hooks/git`. If unset, the endpoint returns 404.
    pub hook_secret_file: Option<PathBuf>,
    /// Signatures required on commits. If unset, the cluster accepts commits from anyone who can
    /// push.
    pub verify: Option<VerifySpec>,
    /// Whether a commit must be a descendant of the applied commit. Defaults to true if `verify` is
    /// set, otherwise false.
    pub fast_forward_only: Option<bool>,
    /// Action to take when a commit's rollout fails. Defaults to `revert`.
    pub on_failure: Option<OnFailure>,
    /// Whether the last output of crashed containers and failed probes goes into reverts and notes,
    /// without the values of their Secrets. By default it stays in the cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub publish_container_output: Option<bool>,
    /// Per-path overrides of `timing.commitDeadlineSeconds`. The longest deadline among the paths
    /// that a commit changes applies.
    pub deadlines: Vec<PathDeadline>,
    /// CEL rules for the health of custom kinds, for all sources. They replace the standard
    /// conditions.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub health_check_exprs: Vec<HealthCheckExpr>,
    /// File containing the OpenSSH private key (Ed25519, no passphrase) that mainstay uses to sign
    /// its own commits. Servers accept this signature in addition to those in `verify`.
    pub signing_key_file: Option<PathBuf>,
    /// Keys that decrypt sealed files in the repository.
    pub decryption: DecryptionConfig,
    /// Number of commits after which the status branch is rotated. The old commits stay on
    /// `mainstay/status-earlier` until the next rotation. Set to 20000 in new clusters. If 0 or
    /// unset, the branch keeps all commits.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub status_commits_max: Option<usize>,
    /// Whether to write the `mainstay/status` branch. Defaults to true. Without it, a cluster
    /// rebuilt from the repository does not know its nodes or the addresses of its Services.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub status_branch: Option<bool>,
    /// Whether to push the Secrets and PVCs of operators, sealed, to the `mainstay/recovery`
    /// branch, and to restore them from it in a new cluster. Defaults to the value of
    /// `statusBranch`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recovery_record: Option<bool>,
    /// Maximum pushes of the status branch and notes in any minute: at least 2, or 0 for no limit.
    /// Defaults to 6, or no limit for a local repository.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub status_pushes_per_minute: Option<usize>,
}

/// An installation of a GitHub App.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct GithubAppConfig {
    /// The App ID.
    pub app_id: u64,
    /// Installation ID: the number at the end of the URL of the installation's settings page.
    pub installation_id: u64,
    /// File containing the App's private key, as downloaded from GitHub.
    pub private_key_file: PathBuf,
}

/// Keys that decrypt sealed files in the repository.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct DecryptionConfig {
    /// File containing the private keys (`AGE-SECRET-KEY-1…`, one per line), as written by
    /// `mainstay seal --keygen` or `age-keygen`. Required on every server; without it, sealed files
    /// are rejected.
    pub age_key_file: Option<PathBuf>,
    /// File containing the private keys of a SealedSecrets controller, either as PEM or as printed
    /// by `kubectl get secret -n kube-system -l sealedsecrets.bitnami.com/sealed-secrets-key -o
    /// yaml`. Required on every server.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sealed_secrets_key_file: Option<PathBuf>,
}

/// The address ranges of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct NetworkConfig {
    /// CIDR range for ClusterIPs. For dual-stack Services, add an IPv6 range after a comma, such as
    /// `10.96.0.0/12,fd00:10:96::/112`.
    pub service_cidr: String,
    /// CIDR range for pod addresses. For dual-stack, add an IPv6 range after a comma, such as
    /// `10.244.0.0/16,fd00:10:244::/64`; each pod then gets an IPv6 address that ends in its IPv4
    /// address. The pod and Service ranges must both have an IPv6 range, which can be added to an
    /// existing cluster.
    pub pod_cidr: String,
    /// Prefix length of each node's subnet within `podCidr`.
    pub node_prefix: u8,
    /// First and last port of the NodePort range.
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
            format!("network.{field}: add an IPv6 range, as in network.{other}")
        };
        let ipv6 = match (services6, pods6) {
            (Some(services), Some(pods)) => Some(Ipv6Ranges { services, pods }),
            (None, None) => None,
            (_, None) => return Err(lacks("podCidr", "serviceCidr")),
            (None, _) => return Err(lacks("serviceCidr", "podCidr")),
        };
        if self.node_prefix <= pods.prefix() || self.node_prefix > 30 {
            return Err(format!(
                "network.nodePrefix: {} must be between {} and 30",
                self.node_prefix,
                pods.prefix() + 1
            ));
        }
        let (node_port_min, node_port_max) = self.node_ports;
        if node_port_min == 0 || node_port_min > node_port_max {
            return Err(
                "network.nodePorts: the first port must not be greater than the last".to_owned()
            );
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
            "{field}: {part:?} must be a single IPv6 range such as fd00:10:244::/{last}, with a prefix length \
             from {first} to {last}"
        )
    })?;
    Ok((four, Some(six)))
}

/// Source of metrics for HorizontalPodAutoscalers, in addition to the CPU and memory that nodes
/// measure.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct AutoscalingConfig {
    /// URL of the Prometheus server that provides Pods, Object and External metrics, as reachable
    /// from the servers: `http://10.0.0.5:9090`.
    pub prometheus: Option<String>,
}

/// The ACME server that issues certificates for Ingresses and Gateways that request one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct AcmeConfig {
    /// ACME directory URL, such as `https://acme-v02.api.letsencrypt.org/directory` for Let's
    /// Encrypt. No certificates are ordered if unset.
    pub directory: Option<String>,
    /// Contact email address for the account.
    pub email: Option<String>,
    /// Whether you agree to the ACME server's terms of service. Required to issue certificates.
    pub agree_to_terms: bool,
    /// Existing customer account, for ACME servers that require one.
    pub external_account: Option<ExternalAccountConfig>,
    /// File containing the CA certificates used to verify the ACME server. Defaults to the system
    /// trust store.
    pub ca_file: Option<PathBuf>,
}

/// An existing customer account (External Account Binding).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ExternalAccountConfig {
    /// Key ID.
    pub id: String,
    /// File containing the key, base64url-encoded as provided by the ACME server.
    pub key_file: PathBuf,
}

/// The addresses of Services of type LoadBalancer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct LoadBalancerConfig {
    /// Unused addresses on the nodes' network (`192.168.1.240-192.168.1.250` or
    /// `192.168.1.240/28`). Each Service is assigned one. Without a pool, Services are exposed on
    /// the node addresses.
    pub pool: Vec<String>,
}

/// Timeouts and intervals of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct TimingConfig {
    /// Seconds without a heartbeat before a node is considered unreachable. Defaults to 50, as in
    /// Kubernetes.
    pub node_silence_seconds: Option<i64>,
    /// Seconds that pods stay on a not-ready or unreachable node, unless they specify their own
    /// toleration. Defaults to 300, as in Kubernetes. Applies to newly created pods; a bare Pod in
    /// Git uses 300 unless it specifies otherwise.
    pub lost_node_seconds: Option<i64>,
    /// Seconds to retain events. Defaults to 3600, as in Kubernetes.
    pub event_ttl_seconds: Option<i64>,
    /// Seconds that a commit may take to become healthy. Defaults to 600.
    pub commit_deadline_seconds: Option<i64>,
    /// Minimum seconds between evicting the pods of one node and those of the next. Defaults to 10,
    /// as in Kubernetes.
    pub eviction_interval_seconds: Option<i64>,
    /// Seconds that a new cluster waits for the nodes listed on the status branch before it
    /// replaces pods that may still be running on them. Defaults to 120.
    pub node_return_seconds: Option<i64>,
}

/// A [`TimingConfig`] duration that is too short to work.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("timing.{field}: {seconds} is too small; must be at least {seconds_min}")]
pub struct TimingError {
    field: &'static str,
    seconds: i64,
    seconds_min: i64,
}

impl TimingConfig {
    /// Rejects negative durations, and durations that would make every node or every commit fail.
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

/// Raft settings: heartbeats, elections, encryption keys and size limit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct RaftConfig {
    /// Interval between leader heartbeats, in milliseconds.
    pub heartbeat_ms: u64,
    /// Minimum election timeout: milliseconds without contact from the leader before a server
    /// starts an election.
    pub election_ms_min: u64,
    /// Maximum election timeout: milliseconds without contact from the leader before a server
    /// starts an election.
    pub election_ms_max: u64,
    /// File containing the keys that encrypt this server's Raft log and snapshots: one per line, as
    /// printed by `openssl rand -hex 32`, newest last. Servers can use different keys. By default,
    /// the server creates `pki/log.key` in its directory.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_file: Option<PathBuf>,
    /// Total size of all objects, in MiB, at which nothing new is stored; cluster-wide. Defaults to
    /// 768.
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
            network.serviceCidr: add an IPv6 range, as in network.podCidr
            network.podCidr: add an IPv6 range, as in network.serviceCidr
            network.podCidr: "fd00::/112" must be a single IPv6 range such as fd00:10:244::/96, with a prefix length from 8 to 96
            network.podCidr: "fd00::/64" is not an IPv4 range like 10.96.0.0/12
            network.podCidr: "fd00::/64,fd01::/64" must be a single IPv6 range such as fd00:10:244::/96, with a prefix length from 8 to 96"#]].assert_eq(&all.join("\n"));
    }
}
