//! The cluster-wide settings on this server.
//!
//! In: the server's own file, and the settings of the other servers (`sync`). Out: the active
//! configuration, which is the same on all servers, and its differences from the file. `check`
//! determines whether this host can use a value, and `tasks` has the loops that depend on the
//! settings.
//!
//! The settings are not in State: anyone allowed to write an object there could add an identity
//! provider, or have a file on the servers sent to a receiver.

mod active;
mod check;
pub(super) mod sync;
pub(super) mod tasks;

use std::{
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use config::{ClusterSettings, Section, ServerConfig, SettingsRecord};
use report::Sample;
use tokio::sync::watch;

pub(crate) use self::active::ActiveSettings;
pub use self::check::check_settings;
use super::{Error, clock, issuers::Issuers};

/// The file with the [`SettingsRecord`] in a server's data directory.
const FILE: &str = "settings.json";

/// The name under which differences of `source` are reported. Its credentials are files of each
/// machine, so it is compared and not replicated.
const SOURCE: &str = "source";

/// A message for each setting that differs, by the setting's name.
type Mismatches = BTreeMap<&'static str, String>;

/// The cluster-wide settings; shared by the parts of a server.
pub(super) struct Settings {
    path: PathBuf,
    file: ServerConfig,
    state: Mutex<SettingsState>,
    active: watch::Sender<Arc<ActiveSettings>>,
}

struct SettingsState {
    record: SettingsRecord,
    /// The record as it is on the disk.
    saved: SettingsRecord,
    mismatches: Mismatches,
    /// The message about other servers whose `source` differs.
    other_source: Option<String>,
}

impl Settings {
    /// Checks the server's own file, and combines it with the settings of its last run.
    pub(super) fn open(dir: &Path, file: &ServerConfig) -> Result<Self, Error> {
        check_settings(file)?;
        let active = ActiveSettings {
            config: file.clone(),
            issuers: Arc::new(Issuers::new(&file.authentication)?),
            quota: check::quota(file)?,
        };
        let saved = read_record(dir)?;
        let mut record = saved.clone();
        record.start_with(file, clock::now());
        let state =
            SettingsState { record, saved, mismatches: Mismatches::new(), other_source: None };
        let settings = Self {
            path: dir.join(FILE),
            file: file.clone(),
            state: Mutex::new(state),
            active: watch::Sender::new(Arc::new(active)),
        };
        settings.merge(ClusterSettings::default());
        Ok(settings)
    }

    /// The settings that apply now.
    pub(super) fn active(&self) -> Arc<ActiveSettings> {
        self.active.borrow().clone()
    }

    /// A channel with the settings and their changes.
    pub(super) fn subscribe(&self) -> watch::Receiver<Arc<ActiveSettings>> {
        self.active.subscribe()
    }

    /// The cluster's settings, for another server.
    pub(super) fn cluster(&self) -> ClusterSettings {
        self.lock().record.cluster.clone()
    }

    /// Takes the newer settings of another server, stores them and applies them. What could not be
    /// stored or applied before is tried again.
    fn merge(&self, other: ClusterSettings) {
        let mut state = self.lock();
        state.record.cluster.merge(other);
        if state.record != state.saved {
            match write_record(&self.path, &state.record) {
                Ok(()) => state.saved = state.record.clone(),
                // A server with a full disk must run; the others send the settings again.
                Err(error) => tracing::warn!(event = "cluster settings not stored", %error),
            }
        }
        let mut mismatches = Mismatches::new();
        for section in Section::ALL {
            let Some(value) = state.record.cluster.value(section) else { continue };
            let name = section.name();
            if let Err(error) = self.apply(section, value) {
                let text = format!("cannot use the cluster's `{name}`: {}", error_chain(error));
                mismatches.insert(name, text);
            } else if !section.has_value(&self.file, value) {
                let text = format!(
                    "has a different `{name}` in server.yaml than the cluster, and uses the cluster's value; copy \
                     it from {FILE} in the server's data directory and restart the server"
                );
                mismatches.insert(name, text);
            }
        }
        state.mismatches = mismatches;
    }

    /// Activates a value. On error, the previous value stays active.
    fn apply(&self, section: Section, value: &serde_json::Value) -> Result<(), Error> {
        let before = self.active();
        if section.has_value(&before.config, value) {
            return Ok(());
        }
        let config = check::with_section(&before.config, section, value)?;
        let issuers = match section {
            Section::Authentication => Arc::new(Issuers::new(&config.authentication)?),
            _ => before.issuers.clone(),
        };
        let quota = check::quota(&config)?;
        self.active.send_replace(Arc::new(ActiveSettings { config, issuers, quota }));
        tracing::info!(event = "cluster setting applied", setting = section.name());
        Ok(())
    }

    fn mismatches(&self) -> Mismatches {
        let state = self.lock();
        let source = state.other_source.clone().map(|text| (SOURCE, text));
        state.mismatches.clone().into_iter().chain(source).collect()
    }

    /// For each setting, whether it differs on this server.
    pub(super) fn samples(&self) -> impl Iterator<Item = Sample> + use<> {
        let mismatches = self.mismatches();
        Section::ALL.map(Section::name).into_iter().chain([SOURCE]).map(move |name| {
            Sample::new("mainstay_settings_mismatch", &[name], mismatches.contains_key(name).into())
        })
    }

    fn lock(&self) -> MutexGuard<'_, SettingsState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Prepares the data directory of a server that joins a cluster with these settings. Sections that
/// `config` leaves at their default get the cluster's value, if this host can use it. Returns a
/// warning for each section that still differs.
pub fn join_settings(
    dir: &Path,
    config: &mut ServerConfig,
    cluster: ClusterSettings,
) -> Result<Vec<String>, Error> {
    let mut warnings = Vec::new();
    for section in Section::ALL {
        let differs = |value: &&serde_json::Value| !section.has_value(config, value);
        let Some(value) = cluster.value(section).filter(differs) else { continue };
        let name = section.name();
        match check::with_section(config, section, value) {
            Ok(adopted) if section.is_default(config) => *config = adopted,
            Ok(_) => warnings.push(format!(
                "`{name}` differs from the cluster's value and is ignored; to change it for the cluster, edit \
                 server.yaml on another server and restart that server"
            )),
            Err(error) => {
                warnings.push(format!("cannot use the cluster's `{name}`: {}", error_chain(error)));
            }
        }
    }
    let path = dir.join(FILE);
    let written = write_record(&path, &SettingsRecord::joining(cluster, config));
    written.map_err(|cause| file_error(&path, cause))?;
    Ok(warnings)
}

/// The configuration of the stopped server in `dir`, with the cluster's settings as it last knew
/// them.
pub fn with_stored_settings(dir: &Path, file: &ServerConfig) -> Result<ServerConfig, Error> {
    let mut record = read_record(dir)?;
    record.start_with(file, clock::now());
    Section::ALL.into_iter().try_fold(file.clone(), |config, section| {
        match record.cluster.value(section) {
            Some(value) => check::replaced(&config, section, value),
            None => Ok(config),
        }
    })
}

fn read_record(dir: &Path) -> Result<SettingsRecord, Error> {
    let path = dir.join(FILE);
    match std::fs::read(&path) {
        Ok(bytes) => serde_json::from_slice(&bytes).map_err(|error| {
            let fix = "delete it; the server will restore the settings from server.yaml and the other servers";
            Error::Config(format!("{}: {error}: {fix}", path.display()))
        }),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(SettingsRecord::default()),
        Err(cause) => Err(file_error(&path, cause)),
    }
}

fn write_record(path: &Path, record: &SettingsRecord) -> io::Result<()> {
    pki::write_private(path, &serde_json::to_vec_pretty(record)?)
}

fn file_error(path: &Path, cause: io::Error) -> Error {
    Error::File { field: "cluster settings", path: path.display().to_string(), cause }
}

fn error_chain(error: Error) -> String {
    format!("{:#}", anyhow::Error::from(error))
}

#[cfg(test)]
mod tests {
    use config::{WritesConfig, read_yaml};

    use super::*;

    fn file(text: &str) -> ServerConfig {
        read_yaml(text.as_bytes()).unwrap()
    }

    fn mismatches(settings: &Settings) -> Vec<&'static str> {
        settings.mismatches().into_keys().collect()
    }

    #[test]
    fn server_with_a_different_config_uses_cluster_settings_and_reports_the_mismatch() {
        let [one, two] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let first = Settings::open(one.path(), &file("writes: refuse")).unwrap();
        let second = Settings::open(two.path(), &file("")).unwrap();
        second.merge(first.cluster());
        assert!(mismatches(&first).is_empty());
        let restarted = Settings::open(two.path(), &file("")).unwrap();
        for settings in [&second, &restarted] {
            assert_eq!(settings.active().config.writes, WritesConfig::Refuse);
            assert_eq!(mismatches(settings), ["writes"]);
        }
        let stored = with_stored_settings(two.path(), &file("")).unwrap();
        assert_eq!(stored.writes, WritesConfig::Refuse);
    }

    #[test]
    fn a_setting_whose_file_is_missing_is_reported_and_applied_once_the_file_is_there() {
        let [one, two] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let token = one.path().join("token");
        std::fs::write(&token, "secret").unwrap();
        let notify = format!(
            "writes: direct\nnotify: [{{name: chat, kind: webhook, url: 'http://127.0.0.1:1/', \
             tokenFile: {}}}]",
            token.display()
        );
        let first = Settings::open(one.path(), &file(&notify)).unwrap();
        std::fs::remove_file(&token).unwrap();

        let mut joined = file("");
        let warnings = join_settings(two.path(), &mut joined, first.cluster()).unwrap();
        assert!(matches!(&warnings[..], [one] if one.contains("`notify`")), "{warnings:?}");
        assert_eq!((joined.writes, joined.notify.len()), (WritesConfig::Direct, 0));
        let second = Settings::open(two.path(), &joined).unwrap();
        assert!(second.mismatches()["notify"].starts_with("cannot use"));
        assert!(second.active().config.notify.is_empty());

        std::fs::write(&token, "secret").unwrap();
        second.merge(first.cluster());
        assert_eq!(second.active().config.notify.len(), 1);
    }
}
