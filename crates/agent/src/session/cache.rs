//! The last desired state from the servers, in files, so that an agent that starts while all
//! servers are down can continue. Secrets are in separate files in memory, never on the node's
//! disk. After a reboot without any server, the node therefore waits for a server before it starts
//! pods that need Secrets.

use std::{
    io,
    path::{Path, PathBuf},
};

use agent_core::DesiredState;
use k8s_openapi::api::core::v1::Secret;
use model::{Object, Revision, session::Welcome};
use pki::write_private;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

/// The files of [`DesiredState`].
#[derive(Clone, Debug)]
pub struct Cache {
    /// The objects without Secrets.
    path: PathBuf,
    /// The Secrets, on a tmpfs.
    secrets: PathBuf,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct File {
    generation: Revision,
    welcome: Option<Welcome>,
    objects: Vec<Object>,
}

/// The stored state of an earlier start.
#[derive(Clone, Debug, PartialEq)]
pub struct StoredState {
    /// The desired state.
    pub known: DesiredState,
    /// Whether an older agent left Secrets on disk, in which case the file must be rewritten.
    pub has_secrets_on_disk: bool,
}

impl Cache {
    /// The cache in an agent's directory and in a directory that a reboot clears.
    pub fn new(dir: &Path, memory: &Path) -> Self {
        Self { path: dir.join("desired.json"), secrets: memory.join("secrets.json") }
    }

    /// Reads the stored state; `None` when there is no file. When the file cannot be read, the
    /// caller reports the error. The agent then starts without a desired state, and stops no pod
    /// until a server sends one.
    pub fn load(&self) -> io::Result<Option<StoredState>> {
        let Some(file) = read::<File>(&self.path)? else { return Ok(None) };
        let has_secrets_on_disk = file.objects.iter().any(is_secret);
        let secrets = read::<Vec<Object>>(&self.secrets)?.unwrap_or_default();
        let objects = secrets.into_iter().chain(file.objects).collect();
        let known = DesiredState::new(file.generation, file.welcome, objects);
        Ok(Some(StoredState { known, has_secrets_on_disk }))
    }

    /// Writes the desired state. Secrets come first, so the files on disk are never newer than
    /// them.
    pub fn save(&self, known: &DesiredState) -> io::Result<()> {
        let (secrets, objects): (Vec<&Object>, Vec<&Object>) =
            known.objects.iter().partition(|object| is_secret(object));
        write_private(&self.secrets, &serde_json::to_vec(&secrets)?)?;
        let file = File {
            generation: known.generation,
            welcome: known.welcome.clone(),
            objects: objects.into_iter().cloned().collect(),
        };
        write_private(&self.path, &serde_json::to_vec(&file)?)
    }
}

fn is_secret(object: &Object) -> bool {
    object.key().is::<Secret>()
}

/// Reads a JSON file; `None` when it does not exist.
pub(crate) fn read<T: DeserializeOwned>(path: &Path) -> io::Result<Option<T>> {
    match std::fs::read(path) {
        Ok(bytes) => Ok(Some(serde_json::from_slice(&bytes)?)),
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(e) => Err(e),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn config_map() -> Object {
        let value = json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "name": "a" } });
        Object::from_value(&value).unwrap()
    }

    fn desired(objects: impl IntoIterator<Item = Object>) -> DesiredState {
        DesiredState::new(Revision(5), None, objects.into_iter().collect())
    }

    #[test]
    fn desired_state_cache_round_trips() {
        let (dir, memory) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let cache = Cache::new(dir.path(), memory.path());
        assert_eq!(cache.load().unwrap(), None);
        let known = desired([config_map()]);
        cache.save(&known).unwrap();
        assert_eq!(cache.load().unwrap().map(|found| found.known), Some(known));
        std::fs::write(dir.path().join("desired.json"), b"{").unwrap();
        cache.load().unwrap_err();
    }

    /// Must not happen: the disk of a node contains Secrets.
    #[test]
    fn secrets_are_cached_in_memory_and_never_on_disk() {
        let (dir, memory) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let cache = Cache::new(dir.path(), memory.path());
        let secret = json!({
            "apiVersion": "v1", "kind": "Secret", "metadata": { "name": "db", "namespace": "shop" },
            "data": { "password": "a2VwdA==" },
        });
        let secret = Object::from_value(&secret).unwrap();
        let known = desired([config_map(), secret.clone()]);
        // In the form of an older agent.
        let file = File { generation: Revision(5), welcome: None, objects: vec![secret.clone()] };
        std::fs::write(dir.path().join("desired.json"), serde_json::to_vec(&file).unwrap())
            .unwrap();
        let found = cache.load().unwrap().unwrap();
        assert!(found.has_secrets_on_disk && found.known.objects.get(secret.key()).is_some());

        cache.save(&known).unwrap();
        let on_disk = std::fs::read_to_string(dir.path().join("desired.json")).unwrap();
        assert!(!on_disk.contains("a2VwdA==") && !on_disk.contains("Secret"), "{on_disk}");
        let found = cache.load().unwrap().unwrap();
        assert_eq!(found, StoredState { known: known.clone(), has_secrets_on_disk: false });

        // After a reboot, all objects except the Secret are known.
        std::fs::remove_file(memory.path().join("secrets.json")).unwrap();
        assert_eq!(cache.load().unwrap().unwrap().known, desired([config_map()]));
    }
}
