//! Removes everything that an agent has created on its node.

use std::path::{Path, PathBuf};

use crate::{
    command::Netns,
    network,
    options::Options,
    runtime::{PodRuntime, docker::DockerRuntime, pod_network},
    storage::{self, claim_directories::VOLUMES},
};

/// Whether PVC data and the logs of replicated Services are deleted when a node is cleaned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClaimData {
    /// The data stays in the agent's directory, where the node's next cluster finds it.
    Keep,
    /// The data is deleted.
    Delete,
}

/// Removes everything that this agent created on the node: containers, network, rules, routes,
/// files. Returns an error for each part that remains.
pub async fn clean(options: &Options, data: ClaimData) -> Vec<String> {
    let mut problems = Vec::new();
    let socket = options.docker.display().to_string();
    match DockerRuntime::connect(&socket).await {
        Ok(docker) => {
            let runtime = PodRuntime::new(docker.clone(), options.disk());
            problems.extend(runtime.remove_everything().await);
            if let Err(error) = pod_network::remove(&docker, &Netns::own(), &options.bridge).await {
                problems.push(format!("network {}: {error}", options.bridge));
            }
        }
        Err(error) => problems.push(format!("Docker at {socket}: {error}")),
    }
    if let Err(found) = network::proxy::remove_all(&Netns::own()).await {
        problems.extend(found);
    }
    if let Err(error) = options.disk().remove_all() {
        problems.push(format!("pod files: {error}"));
    }
    problems.extend(remove_directory(&options.memory));
    let has_data = !options.claim_count().is_ok_and(|count| count == 0);
    let logs = Some(options.replication_logs()).filter(|at| replication::Manager::has_logs(at));
    let kept = Vec::from_iter(has_data.then(|| options.dir.join(VOLUMES)).into_iter().chain(logs));
    if data == ClaimData::Keep && !kept.is_empty() {
        problems.extend(remove_all_but(&options.dir, &kept));
    } else {
        problems.extend(remove_directory(&options.dir));
    }
    problems
}

fn remove_all_but(directory: &Path, kept: &[PathBuf]) -> Vec<String> {
    let entries = match std::fs::read_dir(directory) {
        Ok(entries) => entries.flatten(),
        Err(e) => return vec![format!("{}: {e}", directory.display())],
    };
    let others = entries.filter(|entry| !kept.contains(&entry.path()));
    let remove = |entry: std::fs::DirEntry| {
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            remove_directory(&entry.path())
        } else {
            std::fs::remove_file(entry.path()).err().map(|e| e.to_string())
        }
    };
    others.filter_map(remove).collect()
}

fn remove_directory(directory: &Path) -> Option<String> {
    match storage::descriptor::remove_tree(directory) {
        Err(e) if e.kind() != std::io::ErrorKind::NotFound => {
            Some(format!("{}: {e}", directory.display()))
        }
        _ => None,
    }
}
