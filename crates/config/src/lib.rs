//! Configuration: one YAML file for each process; every field is optional, and flags override
//! fields.

mod agent;
mod cluster_settings;
mod jwt;
mod server;
mod yaml;

pub use agent::{
    AGENT_METRICS_PORT, AGENT_PORT, AgentConfig, EvictionConfig, ImagesConfig, IngressConfig,
    NodeNetworkConfig, ProxyMode, ResolverAddress, ShutdownGroup, SoftThreshold, TunnelUse,
    VolumesConfig,
};
pub use cluster_settings::{ClusterSettings, Section, SettingsRecord};
pub use jwt::{
    ClaimMapping, ClaimMappings, ClaimRule, DistributedClaim, ExtraMapping, JwtAuthenticator,
    JwtIssuer, JwtRules, JwtUser, UserRule, WebLogin,
};
pub use server::{
    API_PORT, AcmeConfig, AuditConfig, AuditLevelConfig, AuthenticationConfig, AutoscalingConfig,
    DecryptionConfig, ExternalAccountConfig, GithubAppConfig, LoadBalancerConfig, NetworkConfig,
    NotifyConfig, RaftConfig, SERVER_METRICS_PORT, STATUS_COMMITS_MAX, ServerConfig, SourceConfig,
    TimingConfig, TimingError, WritesConfig,
};
pub use yaml::read_yaml;
