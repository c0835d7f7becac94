//! Reads the manifests of static pods from a directory.

use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
};

use agent_core::pod::static_pod;
use model::{NodeName, Object, text};

/// The directory with the manifests of a node's static pods.
pub(crate) struct StaticPodFiles {
    directory: PathBuf,
    node: NodeName,
    /// The problems in the files, as last logged.
    problems: Vec<String>,
}

impl StaticPodFiles {
    pub(crate) fn new(directory: PathBuf, node: NodeName) -> Self {
        Self { directory, node, problems: Vec::new() }
    }

    /// Reads the pods, and logs the problems in their files if these have changed.
    pub(crate) fn read(&mut self) -> Vec<Object> {
        let (pods, problems) = read(&self.directory, &self.node);
        if problems != self.problems {
            problems.iter().for_each(|problem| {
                tracing::warn!(
                    event = "static pod",
                    problem,
                    "cannot load a static pod manifest; fix the reported problem"
                )
            });
            self.problems = problems;
        }
        pods
    }
}

/// The pods of a directory, and the problems in its files, each with the file's path. A directory
/// that does not exist has no pods.
fn read(directory: &Path, node: &NodeName) -> (Vec<Object>, Vec<String>) {
    let mut files = match fs::read_dir(directory) {
        Ok(entries) => entries.flatten().map(|entry| entry.path()).collect::<Vec<_>>(),
        Err(e) if e.kind() == io::ErrorKind::NotFound => return (vec![], vec![]),
        Err(e) => return (vec![], vec![format!("{}: {e}", directory.display())]),
    };
    files.sort();
    let is_manifest = |path: &&PathBuf| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let known = ["yaml", "yml", "json"].iter().any(|end| name.ends_with(&format!(".{end}")));
        known && !name.starts_with('.')
    };
    let (mut pods, mut problems) = (BTreeMap::new(), Vec::new());
    for path in files.iter().filter(is_manifest) {
        match pod(path, node) {
            Ok(pod) => {
                let key = pod.key().clone();
                if pods.insert(key.clone(), pod).is_some() {
                    let path = path.display();
                    problems.push(format!("{path}: another file also defines {key}"));
                }
            }
            Err(why) => problems.push(format!("{}: {why}", path.display())),
        }
    }
    (pods.into_values().collect(), problems)
}

fn pod(path: &Path, node: &NodeName) -> Result<Object, String> {
    let bytes = fs::read(path).map_err(|e| e.to_string())?;
    let text = text::decode(&bytes).map_err(|e| e.to_string())?;
    let value = serde_yaml::from_str(&text).map_err(|e| e.to_string())?;
    static_pod::of_file(value, node)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn static_pods_are_loaded_and_errors_name_their_file() {
        let dir = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| fs::write(dir.path().join(name), text).unwrap();
        let pod = |name: &str| {
            format!(
                "apiVersion: v1\nkind: Pod\nmetadata: {{name: {name}}}\n\
                 spec: {{containers: [{{name: c, image: 'web:1'}}]}}\n"
            )
        };
        write("a.yaml", &pod("web"));
        write("again.yml", &pod("web"));
        write("bad.yaml", "kind: Service");
        write(".hidden.yaml", &pod("hidden"));
        write("note.txt", "x");
        let (pods, problems) = read(dir.path(), &NodeName::new("n1"));
        assert_eq!(pods.iter().map(|pod| &*pod.key().name).collect::<Vec<_>>(), ["web-n1"]);
        assert_eq!(problems.len(), 2, "{problems:?}");
        assert!(
            problems[0].contains("again.yml: another file") && problems[1].contains("bad.yaml")
        );
        let (pods, problems) = read(&dir.path().join("gone"), &NodeName::new("n1"));
        assert!(pods.is_empty() && problems.is_empty());
    }
}
