//! The file with the log's encryption keys.
//!
//! Each line is a key of 64 hexadecimal digits, the newest last; blank lines and lines that start
//! with `#` are skipped. The server rereads the file periodically, so that a new key needs no
//! restart.

use std::{
    fs::DirBuilder,
    io::{self, ErrorKind, Write},
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
};

use ring::rand::{SecureRandom, SystemRandom};

use super::{
    Error, REJOIN_ADVICE,
    disk::{Disk, sync_dir},
    keys::{Keys, Secret},
};

/// The header of a key file that the log creates.
const ABOUT: &str = "\
# These keys encrypt the Raft log and the snapshots of this server. The last key is active.
# To rotate, append a new key: openssl rand -hex 32
";

/// The prefix of keys that are no longer needed.
const NOT_NEEDED: &str = "# not needed any more: ";

/// The file with the keys that encrypt the log and the snapshots of one server.
#[derive(Debug, Clone)]
pub struct KeyFile {
    /// The path.
    pub path: PathBuf,
    /// Whether a new log creates the file. Otherwise startup fails without the file.
    pub is_own: bool,
}

impl KeyFile {
    /// Reads the keys; there are none if the file has yet to be created.
    pub(super) fn open(&self) -> Result<Keys, Error> {
        let secrets = match self.read() {
            Err(error) if self.is_own && error.kind() == ErrorKind::NotFound => Vec::new(),
            read => read.map_err(|error| self.unusable(&error))?,
        };
        let keys = Keys::new(self.path.clone(), &secrets);
        keys.map_err(Error::io(format!("cannot use the keys in {}", self.path.display())))
    }

    pub(super) fn read(&self) -> io::Result<Vec<Secret>> {
        parse(&std::fs::read_to_string(&self.path)?)
            .map_err(|why| io::Error::new(ErrorKind::InvalidData, why))
    }

    fn unusable(&self, error: &io::Error) -> Error {
        let path = self.path.display();
        Error::Key {
            what: format!("cannot read the Raft log encryption keys from {path}: {error}"),
            hint: format!(
                "nothing was changed: restore the file. For a new server, create one with `openssl rand -hex 32 > \
                 {path}`. Without a copy of the file, the data it encrypted cannot be decrypted. {REJOIN_ADVICE}"
            ),
        }
    }

    /// Creates the file, with a first key for a log that has not encrypted anything yet.
    pub(super) fn create(&self, keys: &Keys, disk: &dyn Disk) -> Result<(), Error> {
        let make = || {
            let mut secret = Secret::default();
            let drawn = SystemRandom::new().fill(&mut secret);
            drawn.map_err(|_| io::Error::other("the system random number generator failed"))?;
            let dir = self.path.parent().unwrap_or(Path::new("."));
            DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
            let partial = self.path.with_added_extension("new");
            let digits: String = secret.iter().map(|byte| format!("{byte:02x}")).collect();
            disk.write_file(&partial, &mut |file| {
                file.write_all(format!("{ABOUT}{digits}\n").as_bytes())
            })?;
            std::fs::rename(&partial, &self.path)?;
            sync_dir(dir)?;
            keys.extend(&[secret])
        };
        make().map_err(Error::io(format!("cannot create {}", self.path.display())))
    }

    /// Marks all keys before the newest one as no longer needed, if the log created the file. They
    /// stay in it as comments.
    pub(super) fn mark_older(&self, keys: &Keys, disk: &dyn Disk) -> io::Result<()> {
        if !self.is_own {
            return Ok(());
        }
        let text = std::fs::read_to_string(&self.path)?;
        let Some(marked) = marked(&text, |secret| keys.newest_is_in(&[secret])) else {
            return Ok(());
        };
        let partial = self.path.with_added_extension("new");
        disk.write_file(&partial, &mut |file| file.write_all(marked.as_bytes()))?;
        if std::fs::read_to_string(&self.path)? != text {
            // A key was just added: the next check picks it up.
            return std::fs::remove_file(&partial);
        }
        std::fs::rename(&partial, &self.path)?;
        sync_dir(self.path.parent().unwrap_or(Path::new(".")))
    }
}

/// The text with all keys but the last one as comments; `None` when there is no other key, or when
/// the last one is not in use yet.
fn marked(text: &str, is_in_use: impl Fn(Secret) -> bool) -> Option<String> {
    let is_key = |line: &&str| secret(line.trim()).is_some();
    let newest = text.lines().rev().find(is_key)?;
    let others = text.lines().filter(is_key).filter(|line| *line != newest).count();
    if others == 0 || !is_in_use(secret(newest.trim())?) {
        return None;
    }
    let mark = |line: &str| match is_key(&line) && line != newest {
        true => format!("{NOT_NEEDED}{}\n", line.trim()),
        false => format!("{line}\n"),
    };
    Some(text.lines().map(mark).collect())
}

/// Parses the keys in a file. The error never quotes a line, which may be a malformed key.
fn parse(text: &str) -> Result<Vec<Secret>, String> {
    let lines = text.lines().map(str::trim).zip(1..);
    let keys = lines.filter(|(line, _)| !line.is_empty() && !line.starts_with('#'));
    let keys: Result<Vec<Secret>, String> = keys
        .map(|(line, number)| {
            let digits = "64 hexadecimal digits, as printed by `openssl rand -hex 32`";
            secret(line).ok_or_else(|| format!("line {number} is not a key of {digits}"))
        })
        .collect();
    keys.and_then(|keys| {
        if keys.is_empty() { Err("the file contains no key".to_owned()) } else { Ok(keys) }
    })
}

fn secret(line: &str) -> Option<Secret> {
    let mut secret = Secret::default();
    if line.len() != 2 * secret.len() || !line.bytes().all(|digit| digit.is_ascii_hexdigit()) {
        return None;
    }
    for (at, byte) in secret.iter_mut().enumerate() {
        *byte = u8::from_str_radix(&line[2 * at..2 * at + 2], 16).ok()?;
    }
    Some(secret)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::{super::RealDisk, *};

    #[test]
    fn each_line_is_a_key() {
        let (first, second) = ("0f".repeat(32), "A0".repeat(32));
        let text = format!("# old\n{first}\n\n  {second} \r\n");
        assert_eq!(parse(&text).unwrap(), [[0x0f; 32], [0xa0; 32]]);
        for wrong in [&first[..63], &format!("{first}0"), &"zz".repeat(32), &"+1".repeat(32)] {
            let why = parse(&format!("# a\n{wrong}\n")).unwrap_err();
            assert!(why.contains("line 2") && !why.contains(wrong), "{why}");
        }
        assert_eq!(parse("# none\n").unwrap_err(), "the file contains no key");
    }

    /// A key that is still needed must not be removed.
    #[test]
    fn older_keys_are_commented_out_once_the_newest_is_in_use() {
        let (first, second) = ("0f".repeat(32), "a0".repeat(32));
        let text = format!("# about\n{first}\n{second}\n");
        assert_eq!(marked(&text, |_| false), None, "it was added a moment ago");
        let found = marked(&text, |secret| secret == [0xa0; 32]).unwrap();
        assert_eq!(found, format!("# about\n{NOT_NEEDED}{first}\n{second}\n"));
        assert_eq!(parse(&found).unwrap(), [[0xa0; 32]]);
        assert_eq!(marked(&found, |_| true), None, "nothing is left to mark");
    }

    #[test]
    fn key_file_is_generated_only_when_not_user_supplied() {
        let dir = tempfile::tempdir().unwrap();
        let own = KeyFile { path: dir.path().join("pki/log.key"), is_own: true };
        let keys = own.open().unwrap();
        assert!(keys.is_empty());
        own.create(&keys, &RealDisk).unwrap();
        let read = own.read().unwrap();
        assert!(read.len() == 1 && keys.newest_is_in(&read));
        let mode = std::fs::metadata(&own.path).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        let other = KeyFile { path: dir.path().join("mount/log.key"), is_own: false };
        let why = other.open().err().unwrap();
        assert!(matches!(why, Error::Key { .. }), "{why}");
        assert!(why.to_string().contains("openssl rand"), "{why}");
    }
}
