//! `mainstay backup` and `mainstay restore`: save the whole cluster to one file, and restore from
//! it.

use std::{
    ffi::OsString,
    fs,
    net::TcpListener,
    path::{Path, PathBuf},
};

use http_body_util::BodyExt;
use hyper::{Method, body::Body as _};

use super::{init::First, server};
use crate::{
    cli::{
        Error,
        client::access::Access,
        daemon::{background, machine},
        output,
        output::progress::Progress,
    },
    config::ServerConfig,
    daemon::server_files::{self, CONFIG, OWN_KEY, admin_leaf},
    pki,
    pki::{Ca, KeyFiles, TokenKey, private_dir, write_private},
    server::{
        BACKUP_PATH, Backup, PKI, check_source, init_from, server_leaf, view_of_data_dir,
        with_stored_settings,
    },
    sops,
    sops::Keyring,
};

/// Back up the cluster's objects, keys and configuration to a single file
///
/// The cluster keeps running during the backup. The file grants full access to the cluster unless
/// it is encrypted with --recipient.
#[derive(clap::Args, Debug)]
pub(crate) struct Command {
    /// File to write
    #[arg(long, value_name = "FILE")]
    to: PathBuf,
    /// Encrypt the file for this recipient (age1…). Can be repeated. By default, the file is not
    /// encrypted
    #[arg(long = "recipient")]
    recipients: Vec<String>,
    #[command(flatten)]
    access: Access,
}

/// Restore a cluster from a backup, or from a server's directory when the other servers are lost
///
/// Nodes keep running their pods, and reconnect automatically if the new server has the address of
/// an old one.
#[derive(clap::Args, Debug)]
pub(crate) struct Restore {
    /// Backup file, or the directory of a stopped server
    #[arg(long, value_name = "FILE")]
    from: PathBuf,
    /// File containing the private key that decrypts the backup
    #[arg(long, value_name = "KEY_FILE")]
    age_key: Option<PathBuf>,
    #[command(flatten)]
    server: First,
}

pub(crate) async fn run(command: &Command) -> Result<(), Error> {
    let client = command.access.client()?;
    let mut body = client.open(Method::GET, BACKUP_PATH).await?.into_body();
    let progress = Progress::copy("received", body.size_hint().exact());
    let mut bytes = Vec::new();
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|e| Error::ours(format!("the backup was interrupted: {e}")))?;
        if let Ok(data) = frame.into_data() {
            bytes.extend_from_slice(&data);
            progress.add(data.len());
        }
    }
    drop(progress);
    let backup = Backup::read(&bytes).map_err(|e| Error::ours(format!("invalid backup: {e}")))?;
    if !command.recipients.is_empty() {
        bytes =
            sops::encrypt(&bytes, &command.recipients).map_err(|e| Error::yours(e.to_string()))?;
    }
    write_private(&command.to, &bytes)
        .map_err(|e| Error::yours(format!("{}: {e}", command.to.display())))?;
    let (file, objects) = (command.to.display(), backup.view.len());
    output::say(&format!("wrote a cluster backup with {objects} objects to {file}"));
    if command.recipients.is_empty() {
        output::say("the backup contains all cluster keys; store it securely");
    }
    Ok(())
}

pub(crate) fn restore(command: &Restore) -> Result<(), Error> {
    let dir = command.server.dir()?;
    let keys = KeyFiles::new(dir.join(PKI));
    if keys.has("server") {
        let text = format!("{} already belongs to a cluster", dir.display());
        let hint = "restoring requires a new directory; specify one with --dir, or remove this one if its server is lost";
        return Err(Error::yours(text).hint(hint));
    }
    let backup = read(&command.from, command.age_key.as_deref())?;
    let mut config = configuration(command, &backup)?;
    private_dir(&dir).map_err(|e| Error::ours(format!("{}: {e}", dir.display())))?;
    if let Some(key) = &backup.age_key
        && config.source.decryption.age_key_file.is_none()
    {
        let path = dir.join(OWN_KEY);
        machine::write(&path, key.as_bytes())?;
        config.source.decryption.age_key_file = Some(path);
    }
    check_source(&config.source).map_err(|e| {
        let hint = "restore this file to its original path, or change the path in a copy of the configuration and pass \
             that with --config";
        Error::yours(format!("{:#}", anyhow::Error::from(e))).hint(hint)
    })?;
    write_server(&dir, &keys, &config, &backup)?;
    let at = server_files::advertised(&config);
    output::say(&format!(
        "wrote keys and {CONFIG} to {}; the server's advertised address is {at}",
        dir.display()
    ));
    output::say(
        "nodes reconnect automatically; if `mainstay keys replace` ran after this backup was taken, rejoin each \
         node (docs/operations/disaster-recovery.md)",
    );
    if command.server.detach {
        let args: Vec<OsString> = vec!["server".into(), "--dir".into(), dir.clone().into()];
        return background::detach(&dir, "server.log", &args);
    }
    server::foreground(&dir)
}

/// Reads a backup, decrypting it if necessary.
fn read(path: &Path, key: Option<&Path>) -> Result<Backup, Error> {
    if path.is_dir() {
        return of_directory(path);
    }
    let wrong = |path: &Path, why: String| Error::yours(format!("{}: {why}", path.display()));
    let mut bytes = fs::read(path).map_err(|e| wrong(path, e.to_string()))?;
    if sops::is_encrypted(&bytes) {
        let key = key.ok_or_else(|| {
            let hint = "specify the private key file with --age-key";
            wrong(path, "the backup is encrypted".to_owned()).hint(hint)
        })?;
        let text = machine::read_text(key).map_err(|e| wrong(key, e.to_string()))?;
        let keyring = Keyring::parse(&text).map_err(|why| wrong(key, why))?;
        bytes = keyring.decrypt(&bytes).map_err(|why| wrong(path, why))?;
    }
    Backup::read(&bytes).map_err(|e| wrong(path, e.to_string()))
}

/// Reads the directory of a stopped server as a backup of its last state.
fn of_directory(dir: &Path) -> Result<Backup, Error> {
    let wrong = |why: String| Error::yours(format!("{}: {why}", dir.display()));
    let keys = KeyFiles::new(dir.join(PKI));
    let ca = keys.ca().map_err(|e| wrong(e.to_string()))?;
    let config = server::read_config(&dir.join(CONFIG))?;
    let config = with_stored_settings(dir, &config);
    let config = config.map_err(|e| wrong(format!("{:#}", anyhow::Error::from(e))))?;
    // The directory may have been moved since.
    let named = config.source.decryption.age_key_file.clone();
    let age_key = [named, Some(dir.join(OWN_KEY))].into_iter().flatten();
    let progress = Progress::begin("reading the Raft log");
    let view = machine::runtime()?.block_on(view_of_data_dir(dir, &config));
    let view = view.map_err(|e| wrong(format!("{:#}", anyhow::Error::from(e))))?;
    drop(progress);
    Ok(Backup {
        made_at: machine::now(),
        release: env!("CARGO_PKG_VERSION").to_owned(),
        configuration: serde_json::to_value(&config).map_err(|e| wrong(e.to_string()))?,
        ca_certificate: ca.certificate().to_owned(),
        ca_key: ca.key().to_owned(),
        token_key: keys.token_key().map_err(|e| wrong(e.to_string()))?.pem().to_owned(),
        age_key: age_key.filter_map(|path| machine::read_text(&path).ok()).next(),
        view,
    })
}

/// The configuration of the new server: that of `--config`, or else that of the backup, adapted to
/// this machine.
fn configuration(command: &Restore, backup: &Backup) -> Result<ServerConfig, Error> {
    if command.server.config.is_some() {
        return command.server.config();
    }
    let mut config: ServerConfig =
        serde_json::from_value(backup.configuration.clone()).map_err(|e| {
            let text = format!("cannot parse the configuration in the backup: {e}");
            Error::yours(text).hint("specify a different configuration with --config")
        })?;
    // This may be another machine, or its address may be that of a proxy, which --advertise names.
    config.advertise.take_if(|at| TcpListener::bind((at.ip(), 0)).is_err());
    // The path refers to the old host.
    config.source.decryption.age_key_file.take_if(|_| backup.age_key.is_some());
    server::advertise_at(&mut config, command.server.advertise, false);
    Ok(config)
}

/// Writes the files of a server that resumes from the backup.
fn write_server(
    dir: &Path,
    keys: &KeyFiles,
    config: &ServerConfig,
    backup: &Backup,
) -> Result<(), Error> {
    let ours = |e: pki::Error| Error::ours(e.to_string());
    let ca = Ca::from_pem(&backup.ca_certificate, &backup.ca_key).map_err(ours)?;
    let token_key = TokenKey::from_pem(&backup.token_key).map_err(ours)?;
    let leaf = server_leaf(&server_files::certificate_names(config)?, backup.view.config());
    let (issued, admin) =
        (ca.issue(&leaf, machine::now()), ca.issue(&admin_leaf(), machine::now()));
    keys.write_ca(&ca).map_err(ours)?;
    keys.write_token_key(&token_key).map_err(ours)?;
    keys.write_issued("admin", &admin.map_err(ours)?).map_err(ours)?;
    server_files::write_config(dir, config)?;
    let progress = Progress::begin("writing the Raft log");
    let mut config = config.clone();
    config.advertise = Some(server_files::advertised(&config));
    let begun = machine::runtime()?.block_on(init_from(dir, &config, &backup.view));
    begun.map_err(|e| Error::ours(format!("{:#}", anyhow::Error::from(e))))?;
    drop(progress);
    // Written last: these keys mark the directory as a server's, so until then a restore can be
    // retried.
    keys.write_issued("server", &issued.map_err(ours)?).map_err(ours)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::model::Timestamp;

    fn backup(configuration: serde_json::Value) -> Backup {
        Backup {
            made_at: Timestamp(7),
            release: "0.1.0".into(),
            configuration,
            ca_certificate: String::new(),
            ca_key: String::new(),
            token_key: String::new(),
            age_key: Some("# a key".into()),
            view: Default::default(),
        }
    }

    fn command(args: &[&str]) -> Restore {
        #[derive(clap::Parser)]
        struct Line {
            #[command(flatten)]
            command: Restore,
        }
        let all = ["restore", "--from", "x"].iter().chain(args);
        <Line as clap::Parser>::parse_from(all).command
    }

    /// A restored server must not advertise the address of the lost host.
    #[test]
    fn restore_adapts_the_config_of_another_machine() {
        let saved = |advertise: &str| {
            let decryption = json!({ "ageKeyFile": "/old/age.key" });
            let source = json!({ "url": "file:///srv/a.git", "decryption": decryption });
            backup(json!({ "advertise": advertise, "listen": "0.0.0.0:6443", "source": source }))
        };
        let config = configuration(&command(&[]), &saved("127.0.0.1:6443")).unwrap();
        assert_eq!(config.advertise.unwrap().to_string(), "127.0.0.1:6443");
        assert_eq!(config.source.decryption.age_key_file, None, "the backup has the key");
        assert_eq!(config.source.url, "file:///srv/a.git");
        // TEST-NET-1: no machine has this address.
        let config = configuration(&command(&[]), &saved("192.0.2.1:6443")).unwrap();
        assert_eq!(config.advertise, None);
        let named = command(&["--advertise", "127.0.0.1:7443"]);
        let config = configuration(&named, &saved("192.0.2.1:6443")).unwrap();
        assert_eq!(config.advertise.unwrap().to_string(), "127.0.0.1:7443");
    }

    #[test]
    fn encrypted_backup_requires_its_age_key() {
        let dir = tempfile::tempdir().unwrap();
        let (file, key) = (dir.path().join("cluster.backup"), dir.path().join("age.key"));
        let (text, recipient) = sops::generate("2026-01-31T09:30:00Z");
        fs::write(&key, text).unwrap();
        let bytes = backup(json!({})).encode().unwrap();
        write_private(&file, &sops::encrypt(&bytes, &[recipient]).unwrap()).unwrap();
        let error = read(&file, None).unwrap_err();
        assert!(
            error.message.contains("is encrypted") && error.hint.unwrap().contains("--age-key")
        );
        assert_eq!(read(&file, Some(&key)).unwrap().made_at, Timestamp(7));
        fs::write(&file, b"something else").unwrap();
        let error = read(&file, None).unwrap_err();
        assert!(error.message.contains("not a mainstay backup"), "{error}");
    }
}
