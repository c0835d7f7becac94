//! The content of a snapshot file: `magic u32 · head length u32 · data length u64 · crc32 of the
//! head u32 · crc32 of the data u32 · head (JSON) · data`, little endian.
//!
//! The data is the state, in encrypted parts (see `keys`) or unencrypted. The head of an encrypted
//! file has a different format, so that an older release reports the file as newer rather than
//! corrupt.

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::Error;
use super::keys::{KeyId, Keys, OVERHEAD_BYTES, Undecryptable};
use super::stored;
use super::types::{SnapshotBytes, SnapshotMeta, term_of};

const HEADER_BYTES: usize = 24;

const MAGIC: u32 = 0x4d53_5331;

/// The bytes of the state in one encrypted part: a large state is never in memory twice.
const PART_BYTES: usize = 1 << 20;

#[derive(Serialize, Deserialize)]
struct EncryptedHead {
    #[serde(with = "stored")]
    encrypted: SnapshotMeta,
}

/// Writes a snapshot, encrypted if new data is encrypted now.
pub(super) fn write(
    file: &mut File,
    meta: &SnapshotMeta,
    data: &[u8],
    keys: &Keys,
) -> io::Result<()> {
    let is_encrypted = keys.current().is_some();
    let head = match is_encrypted {
        true => serde_json::to_vec(&EncryptedHead { encrypted: meta.clone() })?,
        false => stored::to_json(meta)?,
    };
    // The checksum of the data is known at the end.
    file.write_all(&[0; HEADER_BYTES])?;
    file.write_all(&head)?;
    let (mut sum, mut len) = (crc32fast::Hasher::new(), 0);
    let mut put = |bytes: &[u8]| {
        sum.update(bytes);
        len += bytes.len() as u64;
        file.write_all(bytes)
    };
    if is_encrypted {
        // Write at least one part, which identifies the key.
        for n in 0..data.len().div_ceil(PART_BYTES).max(1) {
            let part = &data[n * PART_BYTES..data.len().min((n + 1) * PART_BYTES)];
            let message = keys.encrypt(&place(meta, n, data.len()), part);
            put(&message
                .ok_or_else(|| io::Error::other("the Raft log encryption keys are missing"))?)?;
        }
    } else {
        put(data)?;
    }
    file.write_all_at(&header(&head, len, sum.finalize()), 0)
}

/// The position that a part is bound to, so that it is not valid in another snapshot or elsewhere
/// in this one.
fn place(meta: &SnapshotMeta, part: usize, state_bytes: usize) -> [u64; 4] {
    let (index, term) = meta.last_log_id.map_or((0, 0), |id| (id.index, term_of(&id)));
    [index, term, part as u64, state_bytes as u64]
}

fn header(head: &[u8], data_len: u64, data_sum: u32) -> Vec<u8> {
    let mut header = Vec::with_capacity(HEADER_BYTES);
    header.extend_from_slice(&MAGIC.to_le_bytes());
    let len = u32::try_from(head.len()).expect("a membership is a few kilobytes");
    header.extend_from_slice(&len.to_le_bytes());
    header.extend_from_slice(&data_len.to_le_bytes());
    header.extend_from_slice(&crc32fast::hash(head).to_le_bytes());
    header.extend_from_slice(&data_sum.to_le_bytes());
    header
}

/// Reads a snapshot; `None` if it is corrupt. An error means that the file is intact, but needs a
/// newer release or another key.
pub(super) fn read(
    path: &Path,
    keys: &Keys,
) -> Result<Option<(SnapshotMeta, SnapshotBytes)>, Error> {
    let at = || Error::io(format!("cannot read {}", path.display()));
    let Some((head, mut data)) = undamaged(std::fs::read(path).map_err(at())?) else {
        return Ok(None);
    };
    if let Ok(meta) = stored::from_json(&head) {
        return Ok(Some((meta, Arc::new(data))));
    }
    let newer = |_| Error::Newer(path.display().to_string());
    let meta = serde_json::from_slice::<EncryptedHead>(&head).map_err(newer)?.encrypted;
    match decrypt(&meta, &mut data, keys) {
        Ok(()) => Ok(Some((meta, Arc::new(data)))),
        Err(Undecryptable::Altered) => Ok(None),
        Err(Undecryptable::Key(id)) => {
            keys.check(&path.display().to_string(), id)?;
            Ok(None)
        }
    }
}

/// Replaces the encrypted parts by the state.
fn decrypt(meta: &SnapshotMeta, data: &mut Vec<u8>, keys: &Keys) -> Result<(), Undecryptable> {
    let step = PART_BYTES + OVERHEAD_BYTES;
    let parts = data.len().div_ceil(step);
    let state_bytes = data.len().checked_sub(parts * OVERHEAD_BYTES);
    let state_bytes = state_bytes.ok_or(Undecryptable::Altered)?;
    for n in 0..parts {
        let (from, end) = (n * step, data.len().min((n + 1) * step));
        let text = keys.decrypt(&place(meta, n, state_bytes), &mut data[from..end])?.len();
        data.copy_within(from..from + text, n * PART_BYTES);
    }
    data.truncate(state_bytes);
    Ok(())
}

/// The key that a snapshot is encrypted with; `None` if it is unencrypted. Reads only the start of
/// the file.
pub(super) fn key_of(path: &Path) -> io::Result<Option<KeyId>> {
    let mut file = File::open(path)?;
    let mut header = [0; HEADER_BYTES];
    file.read_exact(&mut header)?;
    let len = u32::from_le_bytes(header[4..8].try_into().expect("four bytes"));
    let mut head = Vec::new();
    (&file).take(len.into()).read_to_end(&mut head)?;
    if serde_json::from_slice::<EncryptedHead>(&head).is_err() {
        return Ok(None);
    }
    let mut message = Vec::new();
    file.take(OVERHEAD_BYTES as u64).read_to_end(&mut message)?;
    Ok(KeyId::of(&message))
}

/// The head and the data, if their checksums are valid.
fn undamaged(mut bytes: Vec<u8>) -> Option<(Vec<u8>, Vec<u8>)> {
    let word = |at: usize| Some(u32::from_le_bytes(bytes.get(at..at + 4)?.try_into().ok()?));
    if word(0)? != MAGIC {
        return None;
    }
    let head_len = usize::try_from(word(4)?).ok()?;
    let data_len = u64::from_le_bytes(bytes.get(8..16)?.try_into().ok()?);
    let split = HEADER_BYTES.checked_add(head_len)?;
    let head = bytes.get(HEADER_BYTES..split)?;
    let data = bytes.get(split..)?;
    if data.len() as u64 != data_len
        || crc32fast::hash(head) != word(16)?
        || crc32fast::hash(data) != word(20)?
    {
        return None;
    }
    let head = head.to_vec();
    bytes.drain(..split);
    Some((head, bytes))
}
