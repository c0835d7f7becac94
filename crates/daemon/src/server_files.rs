//! The files in a server's directory, and the names and addresses that go into them.

use std::{fs, net::SocketAddr, path::Path};

use config::ServerConfig;
use pki::Leaf;
use server::Setup;

use crate::{address, error::Error, host};

/// The server's configuration file in its directory.
pub const CONFIG: &str = "server.yaml";

/// The first commands of a new cluster; the file is removed after the first start.
pub const SETUP: &str = "setup.json";

/// The server that is asked for membership; the file is removed once this server is a member.
pub(crate) const JOINING: &str = "joining.json";

/// The file in a server's directory with the key that decrypts values sealed for the cluster.
pub const OWN_KEY: &str = "age.key";

/// The contents of an administrator's certificate.
pub fn admin_leaf() -> Leaf {
    Leaf {
        common_name: "kubernetes-admin".to_owned(),
        organizations: vec!["system:masters".to_owned()],
        names: Vec::new(),
        days: 365,
    }
}

/// The address at which others dial this server: the configured address, or else the address from
/// which this machine reaches others.
pub fn advertised(config: &ServerConfig) -> SocketAddr {
    config.advertise.unwrap_or_else(|| {
        if config.listen.ip().is_unspecified() {
            SocketAddr::new(address::own_address(), config.listen.port())
        } else {
            config.listen
        }
    })
}

/// The names and addresses for which the server's certificate is valid.
pub fn certificate_names(config: &ServerConfig) -> Result<Vec<String>, Error> {
    let host = host::node_name().map_err(Error::HostName)?;
    let usual = ["localhost", "127.0.0.1", "::1"];
    let mut names: Vec<String> = usual.into_iter().map(str::to_owned).collect();
    names.extend([host.to_string(), advertised(config).ip().to_string()]);
    names.extend(config.names.iter().cloned());
    names.sort();
    names.dedup();
    Ok(names)
}

/// Writes a server's configuration.
pub fn write_config(dir: &Path, config: &ServerConfig) -> Result<(), Error> {
    if config.advertise.is_none() && config.listen.ip().is_unspecified() {
        crate::server_address::record_detected(dir, advertised(config).ip())?;
    }
    let mut config = config.clone();
    config.advertise = Some(advertised(&config));
    let text = serde_yaml::to_string(&config)?;
    host::write(&dir.join(CONFIG), text.as_bytes())
}

/// Writes the first commands of a new cluster, which the first start reads and removes.
pub fn write_setup(dir: &Path, setup: &Setup) -> Result<(), Error> {
    let text = serde_json::to_vec(setup)?;
    host::write(&dir.join(SETUP), &text)
}

/// Reads a JSON file; `None` when it does not exist.
pub fn read_json<T: serde::de::DeserializeOwned>(path: &Path) -> Result<Option<T>, Error> {
    match fs::read(path) {
        Ok(bytes) => serde_json::from_slice(&bytes).map(Some).map_err(|e| Error::file(path, e)),
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(e) => Err(Error::file(path, e)),
    }
}

/// Removes a file, if it exists.
pub fn remove(path: &Path) -> Result<(), Error> {
    match fs::remove_file(path) {
        Err(e) if e.kind() != std::io::ErrorKind::NotFound => Err(Error::file(path, e)),
        _ => Ok(()),
    }
}
