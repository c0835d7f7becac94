//! `mainstay bootstrap <repository>`: starts a cluster that follows a repository, which may be
//! empty.

use std::{collections::BTreeMap, path::Path};

use super::{
    git_credentials::{GitCredentials, absolute, error_of},
    init, server,
};
use crate::{
    cli::{Error, daemon::machine, output},
    config::{ServerConfig, SourceConfig},
    daemon::server_files::CONFIG,
    kinds::GitReference,
    pki::KeyFiles,
    server as servers,
    server::{PKI, check_source},
};

/// The initial files of an empty repository, relative to the directory that the cluster follows.
const LAYOUT: [(&str, &str); 3] = [
    (
        "README.md",
        "\
# What this cluster runs

The cluster follows this branch: commits are applied automatically, and `git revert` rolls one back.

| Directory | Contents |
|---|---|
| `cluster/` | cluster-scoped objects, including namespaces |
| `<namespace>/` | objects in that namespace, as `<kind>-<name>.yaml` |

Objects created with `kubectl` are committed to these paths. Any other YAML file is applied too, and a
directory with a `kustomization.yaml` is built as a kustomization.

`mainstay diff` shows what your local files would change, and `mainstay status` shows what is running.
Results are recorded on the `mainstay/status` branch and in notes: `git log --show-notes=mainstay`.
",
    ),
    (
        "cluster/namespace-apps.yaml",
        "\
apiVersion: v1
kind: Namespace
metadata:
  name: apps
",
    ),
    (
        "apps/configmap-hello.yaml",
        "\
# An example object. Delete it, or change it and push.
apiVersion: v1
kind: ConfigMap
metadata:
  name: hello
  namespace: apps
data:
  text: from Git
",
    ),
];

/// Create a cluster from a repository: check it, add initial files if it is empty, and start the
/// first server
#[derive(clap::Args, Debug)]
pub(crate) struct Command {
    /// Repository URL (file://, http(s):// or ssh://) or local directory
    repository: String,
    /// Branch to follow. Defaults to the repository's default branch, or `main` if it is empty
    #[arg(long)]
    branch: Option<String>,
    /// Directory in the repository to follow. Defaults to the whole repository
    #[arg(long, default_value = "")]
    path: String,
    #[command(flatten)]
    credentials: GitCredentials,
    #[command(flatten)]
    node: init::LocalNode,
    #[command(flatten)]
    server: init::First,
}

pub(crate) fn run(command: &Command) -> Result<(), Error> {
    let dir = command.server.dir()?;
    let mut config = configured(command)?;
    if KeyFiles::new(dir.join(PKI)).has("server") {
        return there_already(&dir, &config.source, command);
    }
    check_source(&config.source).map_err(|e| error_of(&e, &config.source))?;
    let node = command.node.check(&config)?;
    if config.source.reference == GitReference::default() {
        let own = machine::runtime()?.block_on(servers::own_branch(&config.source));
        config.source.reference.branch = Some(own.map_err(|e| error_of(&e, &config.source))?);
    }
    let files = layout(&config.source.path);
    let begun = machine::runtime()?.block_on(servers::begin(&dir, &config.source, files));
    let begun = begun.map_err(|e| error_of(&e, &config.source))?;
    let branch = config.source.reference.branch.clone().unwrap_or_default();
    let (url, short) = (&config.source.url, begun.commit.short());
    output::say(&match begun.made {
        true => format!("initialized {url} with commit {short} on branch {branch}"),
        false => format!("{url} is at {short} on branch {branch}; nothing was committed"),
    });
    let parts = init::begin(&dir, &config, command.server.detach)?;
    command.node.join(node, &config, &parts)
}

fn configured(command: &Command) -> Result<ServerConfig, Error> {
    let mut config = command.server.config()?;
    let url = match command.repository.contains("://") {
        true => command.repository.clone(),
        false => format!("file://{}", absolute(Path::new(&command.repository))?.display()),
    };
    config.source.url = url;
    if command.branch.is_some() {
        config.source.reference =
            GitReference { branch: command.branch.clone(), ..Default::default() };
    }
    config.source.path.clone_from(&command.path);
    command.credentials.apply(&mut config.source)?;
    Ok(config)
}

/// Reports the cluster that already exists in the directory. Fails if it differs from the requested
/// one.
fn there_already(dir: &Path, wanted: &SourceConfig, command: &Command) -> Result<(), Error> {
    let there = server::read_config(&dir.join(CONFIG))?.source;
    let branch = |source: &SourceConfig| source.reference.branch.clone().unwrap_or_default();
    let address_of = |source: &SourceConfig| (source.url.clone(), source.path.clone());
    let (url, name) = (&there.url, branch(&there));
    let is_other = wanted.reference != GitReference::default() && branch(wanted) != name;
    if is_other || address_of(&there) != address_of(wanted) {
        let text = format!("the cluster in {} follows {url} branch {name}", dir.display());
        return Err(Error::yours(text).hint(
            "change `source` in its server.yaml, or specify a different directory with --dir",
        ));
    }
    if let Some(field) = command.credentials.differing_field(&there)? {
        let text = format!("the cluster in {} has another `source.{field}`", dir.display());
        return Err(Error::yours(text).hint("change it in its server.yaml, and restart the server"));
    }
    if command.node.is_missing() {
        let text = format!("the cluster in {} exists, and this host is not a node", dir.display());
        return Err(Error::yours(text).hint("run the command that `mainstay token create` prints"));
    }
    output::say(&format!(
        "nothing to do: the cluster in {} already follows {url} branch {name}; if it is not running, start it \
         with `mainstay server`",
        dir.display()
    ));
    Ok(())
}

fn layout(folder: &str) -> BTreeMap<String, Option<Vec<u8>>> {
    let root = folder.trim_matches('/');
    let below = |path: &str| match root.is_empty() {
        true => path.to_owned(),
        false => format!("{root}/{path}"),
    };
    LAYOUT.iter().map(|(path, text)| (below(path), Some(text.as_bytes().to_vec()))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::render;

    /// The cluster must not reject the initial commit.
    #[test]
    fn initial_commit_layout_renders_without_problems() {
        for folder in ["", "clusters/one/"] {
            let files = layout(folder);
            let files: Vec<(&str, &[u8])> = files
                .iter()
                .filter(|(path, _)| path.ends_with(".yaml"))
                .map(|(path, bytes)| (path.as_str(), bytes.as_deref().unwrap_or_default()))
                .collect();
            let results: Vec<_> =
                files.iter().map(|(path, bytes)| render::render_file(path, bytes)).collect();
            let results: Vec<_> = results.into_iter().map(std::sync::Arc::new).collect();
            let mut manifests = render::Manifests::default();
            let mut touched = std::collections::BTreeSet::new();
            results.into_iter().for_each(|result| manifests.put(result, &mut touched));
            assert_eq!(manifests.problems(&render::Options::default()), []);
            assert_eq!(manifests.len(), 2);
        }
        assert!(layout("clusters/one/").contains_key("clusters/one/README.md"));
    }
}
