//! Converts the settings of the controllers.

use config::{LoadBalancerConfig, TimingConfig};
use controllers::{Pool, Timing};

use crate::Error;

/// The configured times, with defaults for the others.
pub(crate) fn timing(config: &TimingConfig) -> Timing {
    let usual = Timing::default();
    Timing {
        node_silence_seconds: config.node_silence_seconds.unwrap_or(usual.node_silence_seconds),
        lost_node_seconds: config.lost_node_seconds.unwrap_or(usual.lost_node_seconds),
        event_ttl_seconds: config.event_ttl_seconds.unwrap_or(usual.event_ttl_seconds),
        commit_deadline_seconds: config
            .commit_deadline_seconds
            .unwrap_or(usual.commit_deadline_seconds),
        eviction_interval_seconds: config
            .eviction_interval_seconds
            .unwrap_or(usual.eviction_interval_seconds),
        node_return_seconds: config.node_return_seconds.unwrap_or(usual.node_return_seconds),
    }
}

/// The addresses for Services of type LoadBalancer.
pub(crate) fn pool(config: &LoadBalancerConfig) -> Result<Pool, Error> {
    Pool::parse(&config.pool).map_err(|wrong| Error::Config(format!("loadBalancer.pool: {wrong}")))
}
