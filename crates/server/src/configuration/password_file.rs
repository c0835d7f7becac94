//! `source.passwordFile`, which is read for each connection so that a token can be replaced.

use std::{
    io,
    path::{Path, PathBuf},
};

use git::PasswordSource;

use crate::Error;

/// A file with a password or token.
pub(super) struct PasswordFile(PathBuf);

impl PasswordFile {
    /// Checks that the file can be read now.
    pub(super) fn open(path: &Path) -> Result<Self, Error> {
        let file = Self(path.to_owned());
        file.read().map(|_| file)
    }

    fn read(&self) -> Result<String, Error> {
        Ok(super::files::read("source.passwordFile", &self.0)?.trim_end().to_owned())
    }
}

impl PasswordSource for PasswordFile {
    fn current(&self) -> io::Result<String> {
        self.read().map_err(|error| io::Error::other(error.to_string()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replaced_token_is_used_at_once() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("token");
        assert!(PasswordFile::open(&path).is_err());
        std::fs::write(&path, "old\n").unwrap();
        let file = PasswordFile::open(&path).unwrap();
        std::fs::write(&path, "new\r\n").unwrap();
        assert_eq!(file.current().unwrap(), "new");
    }
}
