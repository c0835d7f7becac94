//! `mainstay bootstrap <repository>`: starts a cluster that follows a repository, which may be
//! empty.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use super::{init, server};
use crate::{
    cli::{Error, daemon::machine, output},
    config::{ServerConfig, SourceConfig},
    daemon::server_files::CONFIG,
    git,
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
    /// Username for http(s)://
    #[arg(long)]
    username: Option<String>,
    /// File containing the password or token for http(s)://
    #[arg(long)]
    password_file: Option<PathBuf>,
    /// File containing the certificate of a private CA for https://
    #[arg(long)]
    ca_file: Option<PathBuf>,
    /// File containing the private key for ssh://
    #[arg(long)]
    ssh_key_file: Option<PathBuf>,
    /// File containing the trusted host keys for ssh://
    #[arg(long)]
    known_hosts_file: Option<PathBuf>,
    #[command(flatten)]
    server: init::First,
}

pub(crate) fn run(command: &Command) -> Result<(), Error> {
    let dir = command.server.dir()?;
    let mut config = configured(command)?;
    if KeyFiles::new(dir.join(PKI)).has("server") {
        return there_already(&dir, &config.source);
    }
    check_source(&config.source).map_err(|e| error_of(&e, &config.source))?;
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
    init::begin(&dir, &config, command.server.detach).map(drop)
}

fn configured(command: &Command) -> Result<ServerConfig, Error> {
    let mut config = command.server.config()?;
    let absolute = |path: &Path| {
        let full = std::path::absolute(path);
        full.map_err(|e| Error::yours(format!("{}: {e}", path.display())))
    };
    let file = |path: &Option<PathBuf>| path.as_deref().map(absolute).transpose();
    let url = match command.repository.contains("://") {
        true => command.repository.clone(),
        false => format!("file://{}", absolute(Path::new(&command.repository))?.display()),
    };
    let SourceConfig { username, password_file, ca_file, ssh_key_file, known_hosts_file, .. } =
        config.source.clone();
    config.source.url = url;
    if command.branch.is_some() {
        config.source.reference =
            GitReference { branch: command.branch.clone(), ..Default::default() };
    }
    config.source.path.clone_from(&command.path);
    config.source.username = command.username.clone().or(username);
    config.source.password_file = file(&command.password_file)?.or(password_file);
    config.source.ca_file = file(&command.ca_file)?.or(ca_file);
    config.source.ssh_key_file = file(&command.ssh_key_file)?.or(ssh_key_file);
    config.source.known_hosts_file = file(&command.known_hosts_file)?.or(known_hosts_file);
    Ok(config)
}

/// Reports the cluster that already exists in the directory. Fails if it differs from the requested
/// one.
fn there_already(dir: &Path, wanted: &SourceConfig) -> Result<(), Error> {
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

/// Converts a repository error and adds a hint.
fn error_of(error: &servers::Error, source: &SourceConfig) -> Error {
    let problem = Error::yours(format!("{error}"));
    let servers::Error::Git(error) = error else { return problem };
    match advice(error, source) {
        Some(advice) => problem.hint(advice),
        None => problem,
    }
}

fn advice(error: &git::Error, source: &SourceConfig) -> Option<String> {
    let is_ssh = source.url.starts_with("ssh://");
    match error {
        git::Error::Denied { .. } if is_ssh => Some(for_ssh(source)),
        git::Error::Denied { .. } if source.url.starts_with("http") => Some(
            "specify --username and --password-file, with a token that has read and write access".to_owned(),
        ),
        git::Error::Certificate { .. } => {
            Some("specify the certificate of the issuing CA with --ca-file".to_owned())
        }
        git::Error::Rejected { .. } => Some(
            "mainstay pushes refs/notes/*, the mainstay/status branch, and reverts to the branch it follows; \
             allow its user to push these, even if the branch is protected"
                .to_owned(),
        ),
        git::Error::Missing { .. } => Some(
            "specify an existing branch with --branch; a repository that already has commits is not modified"
                .to_owned(),
        ),
        git::Error::Unreachable { .. } if source.url.starts_with("file://") => {
            Some("create an empty repository with `git init --bare`".to_owned())
        }
        _ => None,
    }
}

/// A hint about the two SSH keys: the deploy key and the host key.
fn for_ssh(source: &SourceConfig) -> String {
    let host = source.url.trim_start_matches("ssh://");
    let host = host.split('/').next().unwrap_or_default();
    let host = host.rsplit('@').next().unwrap_or_default();
    let (host, port) = host.rsplit_once(':').unwrap_or((host, "22"));
    let key = source.ssh_key_file.as_deref().and_then(|path| git::public_key(path).ok());
    let key = match key {
        Some(key) => format!("add this deploy key to the repository, with write access:\n  {key}"),
        None => "create a deploy key with `ssh-keygen -t ed25519 -N '' -f deploy_key`, add deploy_key.pub to the \
             repository with write access, and pass --ssh-key-file deploy_key"
            .to_owned(),
    };
    if source.known_hosts_file.is_some() {
        return key;
    }
    format!(
        "{key}\nspecify the host key with --known-hosts-file: get it with `ssh-keyscan -p {port} {host} > \
         known_hosts`, and verify it against the key that the host publishes"
    )
}

#[cfg(test)]
mod tests {
    use expect_test::{Expect, expect};

    use super::*;
    use crate::render;

    fn check(url: &str, known_hosts: bool, error: &git::Error, expected: Expect) {
        let source = SourceConfig {
            url: url.to_owned(),
            known_hosts_file: known_hosts.then(|| PathBuf::from("known_hosts")),
            ..SourceConfig::default()
        };
        expected.assert_eq(&advice(error, &source).unwrap_or_default());
    }

    #[test]
    fn access_denied_hint_names_the_credentials_to_add() {
        let denied = git::Error::Denied { url: String::new(), reason: String::new() };
        check(
            "ssh://git@git.example.org:2222/team/cluster.git",
            false,
            &denied,
            expect![[r#"
                create a deploy key with `ssh-keygen -t ed25519 -N '' -f deploy_key`, add deploy_key.pub to the repository with write access, and pass --ssh-key-file deploy_key
                specify the host key with --known-hosts-file: get it with `ssh-keyscan -p 2222 git.example.org > known_hosts`, and verify it against the key that the host publishes"#]],
        );
        check(
            "ssh://git.example.org/team/cluster.git",
            true,
            &denied,
            expect![
                "create a deploy key with `ssh-keygen -t ed25519 -N '' -f deploy_key`, add deploy_key.pub to the repository with write access, and pass --ssh-key-file deploy_key"
            ],
        );
        check(
            "https://git.example.org/team/cluster.git",
            false,
            &denied,
            expect![
                "specify --username and --password-file, with a token that has read and write access"
            ],
        );
        let dir = tempfile::tempdir().unwrap();
        let key = dir.path().join("key");
        let made = std::process::Command::new("ssh-keygen")
            .args(["-q", "-t", "ed25519", "-N", "", "-C", "cluster", "-f"])
            .arg(&key)
            .status();
        if made.is_ok_and(|status| status.success()) {
            let source =
                SourceConfig { ssh_key_file: Some(key.clone()), ..SourceConfig::default() };
            let public = std::fs::read_to_string(key.with_extension("pub")).unwrap();
            assert!(for_ssh(&source).contains(public.trim()), "{public}");
        }
    }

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
