//! The archive file of a PVC: private, written atomically, and optionally encrypted.

use std::{
    fs,
    io::{self, BufRead, BufReader, Read},
    os::unix::fs::OpenOptionsExt,
    path::Path,
};

use axum::body::Bytes;
use futures_util::{Stream, stream};
use tokio::{sync::mpsc, task::spawn_blocking};

use crate::{cli::Error, sops, sops::Keyring};

/// The size of the pieces in which an archive is sent.
const PIECE_BYTES: usize = 256 << 10;

fn wrong(path: &Path, why: impl std::fmt::Display) -> Error {
    Error::yours(format!("{}: {why}", path.display()))
}

/// Writes a file that only its owner can read, encrypted if there are recipients. The file gets its
/// final name once it is complete and synced to disk.
pub(crate) fn write(mut from: impl Read, to: &Path, recipients: &[String]) -> Result<(), Error> {
    let part = to.with_added_extension("part");
    // A file that exists would keep its mode.
    if part.exists() {
        fs::remove_file(&part).map_err(|e| wrong(&part, e))?;
    }
    let file = fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(&part);
    let mut file = file.map_err(|e| wrong(&part, e))?;
    let copied = match recipients {
        [] => io::copy(&mut from, &mut file).map(drop),
        _ => sops::encrypt_stream(from, &mut file, recipients).map_err(io::Error::other),
    };
    if let Err(error) = copied.and_then(|()| file.sync_all()) {
        fs::remove_file(&part).map_err(|e| wrong(&part, e))?;
        return Err(Error::ours(format!("{} was not written: {error}", to.display())));
    }
    fs::rename(&part, to).map_err(|e| wrong(to, e))?;
    let folder = to.parent().filter(|folder| !folder.as_os_str().is_empty());
    let folder = folder.unwrap_or(Path::new("."));
    fs::File::open(folder).and_then(|folder| folder.sync_all()).map_err(|e| wrong(folder, e))
}

/// Opens an archive, decrypting it if necessary with the private key in the file `key`.
pub(crate) fn open(path: &Path, key: Option<&Path>) -> Result<Box<dyn Read + Send>, Error> {
    let mut file = BufReader::new(fs::File::open(path).map_err(|e| wrong(path, e))?);
    if !sops::is_encrypted(file.fill_buf().map_err(|e| wrong(path, e))?) {
        return Ok(Box::new(file));
    }
    let hint = "specify the private key file with --age-key";
    let key = key.ok_or_else(|| wrong(path, "the archive is encrypted").hint(hint))?;
    let text = crate::cli::daemon::machine::read_text(key).map_err(|e| wrong(key, e))?;
    let keyring = Keyring::parse(&text).map_err(|why| wrong(key, why))?;
    Ok(Box::new(keyring.decrypt_stream(file).map_err(|e| wrong(path, e))?))
}

/// The chunks of an archive. A read error is the last item, so that the receiver does not treat the
/// archive as complete.
pub(crate) fn pieces(mut from: Box<dyn Read + Send>) -> impl Stream<Item = io::Result<Bytes>> {
    let (sender, mut receiver) = mpsc::channel(1);
    spawn_blocking(move || {
        loop {
            let mut piece = Vec::with_capacity(PIECE_BYTES);
            let read = from.by_ref().take(PIECE_BYTES as u64).read_to_end(&mut piece);
            let is_last = !read.as_ref().is_ok_and(|bytes| *bytes == PIECE_BYTES);
            if sender.blocking_send(read.map(|_| Bytes::from(piece))).is_err() || is_last {
                return;
            }
        }
    });
    stream::poll_fn(move |context| receiver.poll_recv(context))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use futures_util::TryStreamExt;

    use super::*;

    async fn content(path: &Path, key: Option<&Path>) -> io::Result<Vec<u8>> {
        let pieces: Vec<Bytes> = pieces(open(path, key).unwrap()).try_collect().await?;
        Ok(pieces.concat())
    }

    #[tokio::test]
    async fn archive_is_mode_0600_and_decryption_needs_the_key_and_the_whole_file() {
        let dir = tempfile::tempdir().unwrap();
        let (file, key) = (dir.path().join("db.tar"), dir.path().join("backup.key"));
        let (text, recipient) = sops::generate("2026-01-31T09:30:00Z");
        fs::write(&key, text).unwrap();
        let data = vec![7; PIECE_BYTES + 5];
        write(&data[..], &file, &[]).unwrap();
        assert_eq!(fs::metadata(&file).unwrap().mode() & 0o777, 0o600);
        assert!(content(&file, None).await.unwrap() == data);

        write(&data[..], &file, &[recipient]).unwrap();
        assert!(open(&file, None).err().unwrap().hint.unwrap().contains("--age-key"));
        assert!(content(&file, Some(&key)).await.unwrap() == data);
        let sealed = fs::read(&file).unwrap();
        fs::write(&file, &sealed[..sealed.len() - 1]).unwrap();
        assert!(content(&file, Some(&key)).await.is_err());
    }

    #[test]
    fn interrupted_backup_keeps_the_previous_archive() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("db.tar");
        write(&b"earlier"[..], &file, &[]).unwrap();
        // A directory can be opened, but not read.
        let broken = b"half".chain(fs::File::open(dir.path()).unwrap());
        assert!(write(broken, &file, &[]).is_err());
        assert_eq!(fs::read(&file).unwrap(), b"earlier");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }
}
