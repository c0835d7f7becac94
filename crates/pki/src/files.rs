//! Keys and certificates on disk.

use std::{
    fs,
    io::{ErrorKind, Write},
    os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt},
    path::{Path, PathBuf},
};

use super::{
    ca::{Ca, CertifiedKey, Error},
    jwt::TokenKey,
    roots::root_hashes,
};

/// The key that signs tokens of service accounts, under the file name that kubeadm uses.
const TOKEN_KEY: &str = "sa.key";

/// The separator between key and certificate in the file of an unfinished replacement.
const BETWEEN: &str = "\n----- and -----\n";

/// The `pki` directory of a server, an agent or a user. It contains `ca.crt`, and `<name>.crt` with
/// `<name>.key` for each certificate; a server's directory also contains `ca.key` and `sa.key`.
#[derive(Clone, Debug)]
pub struct KeyFiles {
    dir: PathBuf,
}

impl KeyFiles {
    /// The key files in a directory, which is created by the first write.
    pub fn new(dir: impl Into<PathBuf>) -> Self {
        Self { dir: dir.into() }
    }

    /// Reads the certificates of the accepted CAs.
    pub fn ca_certificate(&self) -> Result<String, Error> {
        self.read("ca.crt")
    }

    /// Whether the machine accepts the CA whose key has this hash.
    pub fn accepts(&self, ca_hash: &str) -> Result<bool, Error> {
        let accepted = root_hashes(&self.ca_certificate()?);
        Ok(accepted.iter().any(|hash| hash.eq_ignore_ascii_case(ca_hash)))
    }

    /// Reads the CA with its key; servers only.
    pub fn ca(&self) -> Result<Ca, Error> {
        Ca::from_pem(&self.read("ca.crt")?, &self.read("ca.key")?)
    }

    /// Reads the key that signs tokens, and creates it if an older cluster's directory has none;
    /// servers only.
    pub fn token_key(&self) -> Result<TokenKey, Error> {
        if self.path(TOKEN_KEY).exists() {
            return TokenKey::from_pem(&self.read(TOKEN_KEY)?);
        }
        let key = TokenKey::generate()?;
        self.write_token_key(&key)?;
        Ok(key)
    }

    /// Whether there is a certificate and a key for `name`.
    pub fn has(&self, name: &str) -> bool {
        ["crt", "key"].iter().all(|ending| self.path(&format!("{name}.{ending}")).exists())
    }

    /// Reads a certificate and its key. When a replacement is under way, or was interrupted, these
    /// are the new ones. Nothing is written, so other processes may read during a replacement.
    pub fn issued(&self, name: &str) -> Result<CertifiedKey, Error> {
        loop {
            if let Some(next) = self.next(name)? {
                return Ok(next);
            }
            let certificate = || self.read(&format!("{name}.crt"));
            let found = CertifiedKey {
                certificate: certificate()?,
                key: self.read(&format!("{name}.key"))?,
            };
            // Otherwise a replacement happened between the two reads.
            if self.next(name)?.is_none() && certificate()? == found.certificate {
                return Ok(found);
            }
        }
    }

    /// Reads the new pair of an unfinished replacement.
    fn next(&self, name: &str) -> Result<Option<CertifiedKey>, Error> {
        let path = self.path(&format!("{name}.next"));
        let text = match fs::read_to_string(&path) {
            Err(cause) if cause.kind() == ErrorKind::NotFound => return Ok(None),
            read => {
                read.map_err(|cause| Error::File { path: path.display().to_string(), cause })?
            }
        };
        let pair = text.split_once(BETWEEN);
        Ok(pair.map(|(key, certificate)| CertifiedKey {
            certificate: certificate.into(),
            key: key.into(),
        }))
    }

    /// Writes the certificates of the accepted CAs.
    pub fn write_ca_certificate(&self, certificate: &str) -> Result<(), Error> {
        self.write("ca.crt", certificate)
    }

    /// Writes the CA with its key.
    pub fn write_ca(&self, ca: &Ca) -> Result<(), Error> {
        self.write("ca.key", ca.key())?;
        self.write("ca.crt", ca.certificate())
    }

    /// Replaces the signing CA, and trusts only the CAs in `roots`. A crash at any moment leaves a
    /// key with its certificate.
    pub fn replace_ca(&self, ca: &Ca, roots: &str) -> Result<(), Error> {
        let before = self.ca_certificate()?;
        if self.read("ca.key")? != ca.key() {
            self.write("ca.crt", &format!("{before}\n{roots}"))?;
            self.write("ca.key", ca.key())?;
        }
        if before == roots { Ok(()) } else { self.write("ca.crt", roots) }
    }

    /// Writes the key that signs tokens.
    pub fn write_token_key(&self, key: &TokenKey) -> Result<(), Error> {
        self.write(TOKEN_KEY, key.pem())
    }

    /// Writes a certificate and its key.
    pub fn write_issued(&self, name: &str, issued: &CertifiedKey) -> Result<(), Error> {
        // The file of an interrupted replacement is no longer needed.
        self.forget_next(name)?;
        self.write_pair(name, issued)
    }

    /// Replaces a certificate and its key. A crash at any moment leaves the old pair or the new
    /// pair, never a mixture: both are first written into one file.
    pub fn replace_issued(&self, name: &str, issued: &CertifiedKey) -> Result<(), Error> {
        let both = format!("{}{BETWEEN}{}", issued.key, issued.certificate);
        self.write(&format!("{name}.next"), &both)?;
        self.write_pair(name, issued)?;
        self.forget_next(name)
    }

    fn write_pair(&self, name: &str, issued: &CertifiedKey) -> Result<(), Error> {
        self.write(&format!("{name}.key"), &issued.key)?;
        self.write(&format!("{name}.crt"), &issued.certificate)
    }

    fn forget_next(&self, name: &str) -> Result<(), Error> {
        let next = self.path(&format!("{name}.next"));
        match fs::remove_file(&next) {
            Err(cause) if cause.kind() != ErrorKind::NotFound => {
                Err(Error::File { path: next.display().to_string(), cause })
            }
            _ => Ok(()),
        }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    fn read(&self, name: &str) -> Result<String, Error> {
        let path = self.path(name);
        fs::read_to_string(&path)
            .map_err(|cause| Error::File { path: path.display().to_string(), cause })
    }

    fn write(&self, name: &str, text: &str) -> Result<(), Error> {
        let path = self.path(name);
        let write = || {
            private_dir(&self.dir)?;
            write_private(&path, text.as_bytes())
        };
        write().map_err(|cause| Error::File { path: path.display().to_string(), cause })
    }
}

/// Creates the directory of a server or an agent, or restricts an existing one, so that only its
/// owner may enter it and read the files directly in it.
///
/// A world-writable directory, such as `/tmp`, is shared on purpose and is left unchanged.
pub fn private_dir(dir: &Path) -> std::io::Result<()> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    let close = |path: &Path, mode| fs::set_permissions(path, fs::Permissions::from_mode(mode));
    if fs::metadata(dir)?.permissions().mode() & SHARED != 0 {
        return Ok(());
    }
    close(dir, 0o700)?;
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        match entry.metadata() {
            Ok(found) if found.is_file() && found.permissions().mode() & 0o077 != 0 => {
                close(&entry.path(), 0o600)?;
            }
            // The file may have been renamed in the meantime.
            _ => {}
        }
    }
    Ok(())
}

/// The sticky bit.
const SHARED: u32 = 0o1000;

/// Writes a file that only its owner may read: into a temporary file first, which is synced and
/// then renamed.
pub fn write_private(path: &Path, bytes: &[u8]) -> std::io::Result<()> {
    let beside = path.with_added_extension("new");
    let mut file =
        fs::OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&beside)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    fs::rename(&beside, path)
}
