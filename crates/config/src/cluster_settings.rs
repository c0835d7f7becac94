//! The cluster-wide sections of `server.yaml`, and which server's value takes precedence.
//!
//! Each section has a version. Servers exchange their sections and keep the higher version, so they
//! converge on the same values in any order. An edit to a server's file, detected at its next
//! start, gets a higher version than all earlier ones. A file that merely differs changes nothing.

use std::collections::BTreeMap;

use model::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::{Value, from_value, json};

use crate::server::ServerConfig;

/// The version of a default value that was never set explicitly.
const DEFAULT_VERSION: i64 = 0;

/// The version of a value that a server's file had at its first start.
const INITIAL_VERSION: i64 = 1;

/// A cluster-wide section of `server.yaml`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Section {
    /// `acme`
    Acme,
    /// `authentication`
    Authentication,
    /// `autoscaling`
    Autoscaling,
    /// `loadBalancer`
    LoadBalancer,
    /// `notify`
    Notify,
    /// `raft.stateMebibytesMax`
    Quota,
    /// `timing`
    Timing,
    /// `writes`
    Writes,
}

impl Section {
    /// Every section.
    pub const ALL: [Self; 8] = [
        Self::Acme,
        Self::Authentication,
        Self::Autoscaling,
        Self::LoadBalancer,
        Self::Notify,
        Self::Quota,
        Self::Timing,
        Self::Writes,
    ];

    /// The section's path in the file.
    pub fn name(self) -> &'static str {
        match self {
            Self::Acme => "acme",
            Self::Authentication => "authentication",
            Self::Autoscaling => "autoscaling",
            Self::LoadBalancer => "loadBalancer",
            Self::Notify => "notify",
            Self::Quota => "raft.stateMebibytesMax",
            Self::Timing => "timing",
            Self::Writes => "writes",
        }
    }

    /// The section's value in a configuration.
    pub fn value(self, config: &ServerConfig) -> Value {
        match self {
            Self::Acme => json!(config.acme),
            Self::Authentication => json!(config.authentication),
            Self::Autoscaling => json!(config.autoscaling),
            Self::LoadBalancer => json!(config.load_balancer),
            Self::Notify => json!(config.notify),
            Self::Quota => json!(config.raft.state_mebibytes_max),
            Self::Timing => json!(config.timing),
            Self::Writes => json!(config.writes),
        }
    }

    /// Whether a configuration leaves the section at its default.
    pub fn is_default(self, config: &ServerConfig) -> bool {
        self.value(config) == self.value(&ServerConfig::default())
    }

    /// A configuration with another value of this section. Fails on fields of a later release.
    pub fn replace(self, config: &ServerConfig, value: &Value) -> serde_json::Result<ServerConfig> {
        let (mut config, value) = (config.clone(), value.clone());
        match self {
            Self::Acme => config.acme = from_value(value)?,
            Self::Authentication => config.authentication = from_value(value)?,
            Self::Autoscaling => config.autoscaling = from_value(value)?,
            Self::LoadBalancer => config.load_balancer = from_value(value)?,
            Self::Notify => config.notify = from_value(value)?,
            Self::Quota => config.raft.state_mebibytes_max = from_value(value)?,
            Self::Timing => config.timing = from_value(value)?,
            Self::Writes => config.writes = from_value(value)?,
        }
        Ok(config)
    }

    /// Whether a configuration has this value, which another release may have written.
    pub fn has_value(self, config: &ServerConfig, value: &Value) -> bool {
        self.replace(config, value).is_ok_and(|other| self.value(&other) == self.value(config))
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct VersionedValue {
    version: i64,
    value: Value,
}

impl VersionedValue {
    /// Every server must break a tie between equal versions the same way.
    fn supersedes(&self, other: &Self) -> bool {
        let text = |one: &Self| one.value.to_string();
        self.version.cmp(&other.version).then_with(|| text(self).cmp(&text(other))).is_gt()
    }
}

/// The cluster's value of each section, by name. Sections of later releases are passed on.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ClusterSettings(BTreeMap<String, VersionedValue>);

impl ClusterSettings {
    /// The cluster's value of a section.
    pub fn value(&self, section: Section) -> Option<&Value> {
        self.0.get(section.name()).map(|one| &one.value)
    }

    /// Merges in the newer values from another server.
    pub fn merge(&mut self, other: Self) {
        other.0.into_iter().for_each(|(name, value)| self.offer(name, value));
    }

    fn offer(&mut self, name: String, value: VersionedValue) {
        if self.0.get(&name).is_none_or(|known| value.supersedes(known)) {
            self.0.insert(name, value);
        }
    }
}

/// The cluster settings that a server persists on disk.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct SettingsRecord {
    /// The cluster's settings, as far as this server knows them.
    pub cluster: ClusterSettings,
    /// The sections of this server's file at its last start.
    file: BTreeMap<String, Value>,
}

impl SettingsRecord {
    /// The record of a server that joins: its file changes nothing until it is edited.
    pub fn joining(cluster: ClusterSettings, file: &ServerConfig) -> Self {
        let sections = Section::ALL.map(|section| (section.name().to_owned(), section.value(file)));
        Self { cluster, file: sections.into() }
    }

    /// Records the file that the server starts with; edited sections become the cluster's values.
    pub fn start_with(&mut self, file: &ServerConfig, now: Timestamp) {
        for section in Section::ALL {
            let (name, value) = (section.name(), section.value(file));
            let version = match self.file.insert(name.to_owned(), value.clone()) {
                Some(before) if section.has_value(file, &before) => continue,
                // The timestamp orders this edit after edits that this server has not received.
                Some(_) => {
                    let known = self.cluster.0.get(name).map_or(INITIAL_VERSION, |one| one.version);
                    now.0.max(known.saturating_add(1))
                }
                None if section.is_default(file) => DEFAULT_VERSION,
                None => INITIAL_VERSION,
            };
            self.cluster.offer(name.to_owned(), VersionedValue { version, value });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::read_yaml;

    const POOL: &str = "loadBalancer: {pool: [10.0.0.8/29]}";

    fn file(text: &str) -> ServerConfig {
        read_yaml(text.as_bytes()).unwrap()
    }

    fn first_start(text: &str) -> SettingsRecord {
        let mut record = SettingsRecord::default();
        record.start_with(&file(text), Timestamp(1000));
        record
    }

    fn exchange(a: &mut SettingsRecord, b: &mut SettingsRecord) {
        a.cluster.merge(b.cluster.clone());
        b.cluster.merge(a.cluster.clone());
        assert_eq!(a.cluster, b.cluster);
    }

    fn has(record: &SettingsRecord, section: Section, text: &str) -> bool {
        section.has_value(&file(text), record.cluster.value(section).unwrap())
    }

    #[test]
    fn after_an_upgrade_a_chosen_value_wins_over_a_default_in_any_order() {
        let texts = [POOL, "writes: refuse", "writes: direct", ""];
        for first in 0..texts.len() {
            let mut all = texts.map(first_start).to_vec();
            let mut one = all.remove(first);
            all.iter_mut().for_each(|other| exchange(&mut one, other));
            assert!(has(&one, Section::LoadBalancer, POOL));
            assert!(has(&one, Section::Writes, "writes: refuse"));
        }
    }

    #[test]
    fn cluster_settings_change_only_when_a_config_file_is_edited() {
        let mut first = first_start(POOL);
        let other = "loadBalancer: {pool: [10.9.0.8/29]}\nwrites: direct";
        let mut second = SettingsRecord::joining(first.cluster.clone(), &file(other));
        second.start_with(&file(other), Timestamp(2000));
        exchange(&mut first, &mut second);
        assert!(has(&first, Section::LoadBalancer, POOL) && has(&first, Section::Writes, ""));

        second.start_with(&file("writes: direct"), Timestamp(3000));
        exchange(&mut first, &mut second);
        first.start_with(&file(POOL), Timestamp(4000));
        assert!(has(&first, Section::LoadBalancer, ""), "a restart does not undo the removal");

        // An edit also wins on a server whose clock is behind.
        first.start_with(&file(other), Timestamp(5));
        exchange(&mut first, &mut second);
        assert!(has(&second, Section::LoadBalancer, other));
    }

    #[test]
    fn invalid_timing_values_are_rejected_with_their_field() {
        let check = |text: &str| file(text).timing.check().map_err(|error| error.to_string());
        assert_eq!(check("timing: {nodeSilenceSeconds: 6, lostNodeSeconds: 0}"), Ok(()));
        let why = check("timing: {nodeSilenceSeconds: 0}").unwrap_err();
        assert_eq!(why, "timing.nodeSilenceSeconds: 0 is too small; must be at least 4");
        assert!(check("timing: {eventTtlSeconds: -1}").is_err());
        assert!(check("timing: {commitDeadlineSeconds: 0}").is_err());
    }
}
