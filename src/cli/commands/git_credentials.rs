//! The flags with the credentials for a repository, and the hints when they do not work.

use std::path::{Path, PathBuf};

use crate::{cli::Error, config::SourceConfig, git, server as servers};

/// The credentials for the main source.
#[derive(clap::Args, Debug)]
pub(crate) struct GitCredentials {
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
}

impl GitCredentials {
    /// Overrides the settings of a source with the flags that are given.
    pub(crate) fn apply(&self, source: &mut SourceConfig) -> Result<(), Error> {
        source.username = self.username.clone().or(source.username.take());
        for (flag, field) in [
            (&self.password_file, &mut source.password_file),
            (&self.ca_file, &mut source.ca_file),
            (&self.ssh_key_file, &mut source.ssh_key_file),
            (&self.known_hosts_file, &mut source.known_hosts_file),
        ] {
            *field = flag.as_deref().map(absolute).transpose()?.or(field.take());
        }
        Ok(())
    }

    /// A setting of a source that the flags would change.
    pub(crate) fn differing_field(
        &self,
        has: &SourceConfig,
    ) -> Result<Option<&'static str>, Error> {
        let mut wanted = has.clone();
        self.apply(&mut wanted)?;
        let fields = [
            ("username", wanted.username != has.username),
            ("passwordFile", wanted.password_file != has.password_file),
            ("caFile", wanted.ca_file != has.ca_file),
            ("sshKeyFile", wanted.ssh_key_file != has.ssh_key_file),
            ("knownHostsFile", wanted.known_hosts_file != has.known_hosts_file),
        ];
        Ok(fields.into_iter().find_map(|(name, differs)| differs.then_some(name)))
    }
}

/// A path that stays valid for a server with another working directory.
pub(super) fn absolute(path: &Path) -> Result<PathBuf, Error> {
    std::path::absolute(path).map_err(|e| Error::yours(format!("{}: {e}", path.display())))
}

/// Converts a repository error and adds a hint.
pub(super) fn error_of(error: &servers::Error, source: &SourceConfig) -> Error {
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
}
