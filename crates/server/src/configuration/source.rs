//! Converts the section `source`: the remote, its credentials, keys and limits.

use std::{
    num::NonZero,
    path::{Path, PathBuf},
    sync::Arc,
};

use config::{DecryptionConfig, SourceConfig};
use git::{Auth, Keys, Mirror, PrivateKey, Remote, SigningKey};
use kinds::{GitSourceSpec, PathDeadline};
use leader::PublishPolicy;
use pki::TrustAnchors;
use sops::Keyring;

use super::{files::read, github_app, password_file::PasswordFile};
use crate::Error;

/// Rejects a source that would prevent a server from starting: malicious or malformed URLs and
/// names, or unreadable key files. No other host is contacted.
pub fn check_source(config: &SourceConfig) -> Result<(), Error> {
    remote(config)?;
    deadlines(config)?;
    health_checks(config)?;
    limits(config)?;
    signers(config)?;
    age_keys(config)?;
    hook_secret(config).map(drop)
}

fn signing_key(config: &SourceConfig) -> Result<Option<SigningKey>, Error> {
    let read = |path: &PathBuf| {
        SigningKey::read(path).map_err(|e| Error::Config(format!("source.signingKeyFile: {e}")))
    };
    config.signing_key_file.as_ref().map(read).transpose()
}

/// The keys that decrypt sealed files.
pub(crate) fn age_keys(config: &SourceConfig) -> Result<Keyring, Error> {
    let wrong = |field: &str, path: &Option<PathBuf>, why: String| {
        let path = path.clone().unwrap_or_default();
        Error::Config(format!("{field}: {}: {why}", path.display()))
    };
    let DecryptionConfig { age_key_file, sealed_secrets_key_file } = &config.decryption;
    let keyring = match age_text(config)? {
        Some(text) => {
            Keyring::parse(&text).map_err(|why| wrong(AGE_KEY_FILE, age_key_file, why))?
        }
        None => Keyring::default(),
    };
    let Some(path) = sealed_secrets_key_file else { return Ok(keyring) };
    let keyring = keyring.with_controller(&read(CONTROLLER_KEY_FILE, path)?);
    keyring.map_err(|why| wrong(CONTROLLER_KEY_FILE, sealed_secrets_key_file, why))
}

const CONTROLLER_KEY_FILE: &str = "source.decryption.sealedSecretsKeyFile";

/// The text of the file with the age keys.
pub(crate) fn age_text(config: &SourceConfig) -> Result<Option<String>, Error> {
    config.decryption.age_key_file.as_deref().map(|path| read(AGE_KEY_FILE, path)).transpose()
}

const AGE_KEY_FILE: &str = "source.decryption.ageKeyFile";

/// The keys whose signatures are accepted.
pub(crate) fn signers(config: &SourceConfig) -> Result<Keys, Error> {
    let ours = signing_key(config)?;
    let spec = config.verify.clone().unwrap_or_default();
    if let Some(why) = spec.problem(&config.reference) {
        return Err(Error::Config(format!("source.verify.mode: {why}")));
    }
    gitops::trusted_keys(&spec, ours.as_ref())
        .map_err(|e| Error::Config(format!("source.verify.{e}")))
}

fn health_checks(config: &SourceConfig) -> Result<(), Error> {
    let rules = &config.health_check_exprs;
    let problem = delivery::health_rules::without_effect(rules)
        .or_else(|| rules.iter().find_map(kinds::HealthCheckExpr::problem));
    problem.map_or(Ok(()), |why| Err(Error::Config(format!("source.healthCheckExprs: {why}"))))
}

fn deadlines(config: &SourceConfig) -> Result<(), Error> {
    let wrong = |deadline: &PathDeadline| deadline.problem();
    match config.deadlines.iter().find_map(wrong) {
        Some(why) => Err(Error::Config(format!("source.deadlines: {why}"))),
        None => Ok(()),
    }
}

/// Rejects limits that would make the repository unusable.
fn limits(config: &SourceConfig) -> Result<(), Error> {
    const FETCH_SECONDS_MAX: u64 = 86_400;
    if config.fetch_seconds.is_some_and(|seconds| !(1..=FETCH_SECONDS_MAX).contains(&seconds)) {
        let why = format!("must be between 1 and {FETCH_SECONDS_MAX}");
        return Err(Error::Config(format!("source.fetchSeconds: {why}")));
    }
    if config.status_pushes_per_minute == Some(1) {
        let why =
            "must be at least 2, or 0 for no limit: reporting a commit's result takes two pushes";
        return Err(Error::Config(format!("source.statusPushesPerMinute: {why}")));
    }
    Ok(())
}

pub(crate) fn remote(config: &SourceConfig) -> Result<Remote, Error> {
    let reference = gitops::reference(&config.reference).map_err(Error::Config)?;
    let remote = Remote::new(config.url.clone(), reference, auth(config)?)?;
    let anchors = TrustAnchors::file_or_system(config.ca_file.as_deref());
    if config.ca_file.is_some() {
        let wrong = |why: String| Error::Config(format!("source.caFile: {why}"));
        if !config.url.starts_with("https://") {
            return Err(wrong("only applies to https:// URLs; remove it".to_owned()));
        }
        anchors.client().map_err(|error| wrong(error.to_string()))?;
    }
    Ok(Remote { anchors, ..remote })
}

pub(crate) async fn open_mirror(
    dir: &Path,
    config: &SourceConfig,
    remote: Remote,
) -> Result<Arc<Mirror>, Error> {
    deadlines(config)?;
    health_checks(config)?;
    limits(config)?;
    let dir = dir.join("mirror.git");
    let key = signing_key(config)?;
    let open = move || Ok::<_, git::Error>(Mirror::open(dir, remote)?.signing(key));
    Ok(Arc::new(tokio::task::spawn_blocking(open).await??))
}

fn auth(config: &SourceConfig) -> Result<Auth, Error> {
    if let Some(app) = &config.github_app {
        return github_app::auth(config, app);
    }
    if let Some(key) = &config.ssh_key_file {
        let known_hosts = match &config.known_hosts_file {
            Some(path) => read("source.knownHostsFile", path)?,
            None => String::new(),
        };
        let private_key = PrivateKey::File(key.clone());
        return Ok(Auth::Key { private_key, passphrase: None, known_hosts });
    }
    Ok(match &config.password_file {
        Some(path) => Auth::Rotating {
            user: config.username.clone().unwrap_or_else(|| "git".to_owned()),
            password: Arc::new(PasswordFile::open(path)?),
        },
        None => Auth::None,
    })
}

pub(crate) fn hook_secret(config: &SourceConfig) -> Result<Option<Vec<u8>>, Error> {
    let Some(path) = &config.hook_secret_file else { return Ok(None) };
    let secret = read("source.hookSecretFile", path)?.trim_end().as_bytes().to_vec();
    if secret.is_empty() {
        return Err(Error::Config(format!("source.hookSecretFile: {} is empty", path.display())));
    }
    Ok(Some(secret))
}

/// The configured source as the spec of a GitSource.
pub(crate) fn spec(config: &SourceConfig) -> GitSourceSpec {
    GitSourceSpec {
        url: config.url.clone(),
        reference: config.reference.clone(),
        path: config.path.clone(),
        helm: config.helm.clone(),
        interval_seconds: config.interval_seconds.and_then(|s| i64::try_from(s).ok()),
        verify: config.verify.clone(),
        fast_forward_only: config.fast_forward_only,
        on_failure: config.on_failure,
        publish_container_output: config.publish_container_output.unwrap_or_default(),
        deadlines: config.deadlines.clone(),
        health_check_exprs: config.health_check_exprs.clone(),
        ..GitSourceSpec::default()
    }
}

/// The default maximum of status pushes per minute: GitHub's recommendation for one repository.
const PUSHES_PER_MINUTE: usize = 6;

/// What the status writer may push to a remote.
pub(crate) fn publish_policy(source: &SourceConfig, remote: &git::Remote) -> PublishPolicy {
    let default = if remote.local_path().is_some() { 0 } else { PUSHES_PER_MINUTE };
    PublishPolicy {
        has_branch: source.status_branch.unwrap_or(true),
        pushes_per_minute: NonZero::new(source.status_pushes_per_minute.unwrap_or(default)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_pushes_are_rate_limited_by_default_only_for_remote_repositories() {
        for (text, limit) in [
            ("url: https://git.test/a", Some(6)),
            ("url: ssh://git.test/a", Some(6)),
            ("url: /srv/a.git", None),
            ("{url: 'https://git.test/a', statusPushesPerMinute: 0}", None),
            ("{url: /srv/a.git, statusPushesPerMinute: 2}", Some(2)),
        ] {
            let source: SourceConfig = config::read_yaml(text.as_bytes()).unwrap();
            let policy = publish_policy(&source, &remote(&source).unwrap());
            assert_eq!(policy.pushes_per_minute.map(NonZero::get), limit, "{text}");
        }
        let source = config::read_yaml(b"{url: /a, statusPushesPerMinute: 1}").unwrap();
        assert!(check_source(&source).unwrap_err().to_string().contains("at least 2"));
    }
}
