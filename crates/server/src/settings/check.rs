//! Checks that this machine can use a cluster-wide setting: it is valid, and its files are here.

use std::collections::BTreeSet;

use config::{NotifyConfig, Section, ServerConfig};
use serde_json::Value;
use state::Quota;

use crate::{
    Error, configuration::controllers::pool, issuers::Issuers, leader_tasks::acme::Acme,
    notifications::Receiver, prometheus::Prometheus,
};

/// Rejects cluster-wide settings that would prevent a server from starting. No other host is
/// contacted.
pub fn check_settings(config: &ServerConfig) -> Result<(), Error> {
    Section::ALL.into_iter().try_for_each(|section| check(config, section))
}

fn check(config: &ServerConfig, section: Section) -> Result<(), Error> {
    match section {
        Section::Acme => Acme::new(&config.acme).map(drop),
        Section::Authentication => Issuers::new(&config.authentication).map(drop),
        Section::Autoscaling => prometheus(config).map(drop),
        Section::LoadBalancer => pool(&config.load_balancer).map(drop),
        Section::Notify => receivers(&config.notify).map(drop),
        Section::Quota => quota(config).map(drop),
        Section::Timing => config.timing.check().map_err(|e| Error::Config(e.to_string())),
        Section::Writes => Ok(()),
    }
}

/// A configuration with another value of one section, which this release can read.
pub(super) fn replaced(
    config: &ServerConfig,
    section: Section,
    value: &Value,
) -> Result<ServerConfig, Error> {
    let unknown =
        |error| Error::Config(format!("{}: {error}: upgrade this server", section.name()));
    section.replace(config, value).map_err(unknown)
}

/// As [`replaced`], for a value that this machine can use.
pub(super) fn with_section(
    config: &ServerConfig,
    section: Section,
    value: &Value,
) -> Result<ServerConfig, Error> {
    let config = replaced(config, section, value)?;
    check(&config, section)?;
    Ok(config)
}

/// The maximum size of State. Above it, a snapshot could exceed the size that other servers accept.
pub(super) fn quota(config: &ServerConfig) -> Result<Quota, Error> {
    let mebibytes = config.raft.state_mebibytes_max.unwrap_or(Quota::MEBIBYTES);
    if !(1..=Quota::MEBIBYTES).contains(&mebibytes) {
        let most = Quota::MEBIBYTES;
        let why = format!("raft.stateMebibytesMax: {mebibytes} must be between 1 and {most}");
        return Err(Error::Config(why));
    }
    Ok(Quota::of_mebibytes(mebibytes))
}

pub(super) fn prometheus(config: &ServerConfig) -> Result<Option<Prometheus>, Error> {
    config.autoscaling.prometheus.as_deref().map(Prometheus::new).transpose()
}

/// The notification receivers, which must have unique names.
pub(super) fn receivers(config: &[NotifyConfig]) -> Result<Vec<Receiver>, Error> {
    let names: BTreeSet<&str> = config.iter().map(|receiver| receiver.name.as_str()).collect();
    if names.len() < config.len() || names.contains("") {
        return Err(Error::Config("notify: each receiver must have a unique name".to_owned()));
    }
    config.iter().map(Receiver::new).collect()
}
