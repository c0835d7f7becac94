//! The metadata that must never be lost or regress: the vote, the last purged entry, and whether
//! entries are being fetched again.
//!
//! One file with two identical slots, written one after the other with an fsync each. If a power
//! failure interrupts the write of one slot, the other slot is intact. A slot that is corrupted
//! later never brings an older vote back, since the other slot has the same content. The file is
//! written in place, so that a vote can be stored on a full disk.

use std::{
    collections::BTreeSet,
    fs::{File, OpenOptions},
    io::{self, Write},
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};

use super::{
    Error, REJOIN_ADVICE,
    disk::Disk,
    stored::{self, FirstVersion},
    types::{LogId, Vote},
};

/// Bytes of one slot: a file system block, so that the slots never share one.
const SLOT_BYTES: usize = 4096;

/// `magic u32 · crc32 u32 · length u32 · 0 u32` in front of the JSON.
const SLOT_HEADER_BYTES: usize = 16;

const MAGIC: u32 = 0x4d53_4d54;

/// The fields of one slot.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Meta {
    #[serde(default, skip_serializing)]
    pub(super) version: FirstVersion,
    /// Incremented on every write.
    pub(super) generation: u64,
    #[serde(with = "stored")]
    pub(super) vote: Option<Vote>,
    /// The last entry that was deleted because a snapshot contains its effect.
    #[serde(with = "stored")]
    pub(super) purged: Option<LogId>,
    /// Voters of the last membership in the log. If the log is corrupt, they show whether other
    /// servers have a copy of it.
    pub(super) voters: BTreeSet<u64>,
    /// While set, entries up to this index were lost here and are fetched from the leader. Until
    /// they are applied, this server does not vote.
    pub(super) heal: Option<u64>,
}

/// The open file.
pub(super) struct MetaFile {
    path: PathBuf,
    file: File,
}

impl MetaFile {
    /// Whether the file exists.
    pub(super) fn exists(path: &Path) -> bool {
        path.exists()
    }

    /// Creates the file with its first content.
    pub(super) fn create(path: &Path, disk: &dyn Disk) -> Result<(Self, Meta), Error> {
        let partial = path.with_extension("new");
        let meta = Meta { generation: 1, ..Meta::default() };
        let slot = encode(&meta);
        let at = || format!("cannot create {}", path.display());
        let written = disk.write_file(&partial, &mut |file| file.write_all(&slot.repeat(2)));
        written.map_err(Error::io(at()))?;
        std::fs::rename(&partial, path).map_err(Error::io(at()))?;
        let dir = path.parent().unwrap_or(Path::new("."));
        super::disk::sync_dir(dir).map_err(Error::io(at()))?;
        Self::open(path)
    }

    /// Opens the file and reads the newest intact slot.
    pub(super) fn open(path: &Path) -> Result<(Self, Meta), Error> {
        let at = || format!("cannot read {}", path.display());
        let bytes = std::fs::read(path).map_err(Error::io(at()))?;
        let file = OpenOptions::new().read(true).write(true).open(path).map_err(Error::io(at()))?;
        let slots = bytes.chunks(SLOT_BYTES).filter_map(undamaged);
        let slots: Result<Vec<Meta>, _> = slots.map(serde_json::from_slice).collect();
        let slots = slots.map_err(|_| Error::Newer(path.display().to_string()))?;
        let Some(meta) = slots.into_iter().max_by_key(|meta| meta.generation) else {
            return Err(Error::Damaged {
                what: format!("both copies of the metadata in {} are corrupt", path.display()),
                hint: format!(
                    "this server's vote record is lost, so it cannot safely vote again. {REJOIN_ADVICE}"
                ),
            });
        };
        Ok((Self { path: path.to_owned(), file }, meta))
    }

    /// Writes `meta` durably, with the next generation.
    pub(super) fn write(&self, meta: &mut Meta, disk: &dyn Disk) -> io::Result<()> {
        meta.generation += 1;
        let slot = encode(meta);
        for offset in [0, SLOT_BYTES as u64] {
            disk.write_at(&self.file, offset, &slot)?;
            disk.sync(&self.file)?;
        }
        tracing::debug!(file = %self.path.display(), generation = meta.generation, "meta written");
        Ok(())
    }
}

fn encode(meta: &Meta) -> Vec<u8> {
    let json = serde_json::to_vec(meta).expect("plain values serialize to JSON");
    assert!(json.len() <= SLOT_BYTES - SLOT_HEADER_BYTES, "a slot holds about 150 voters");
    let len = u32::try_from(json.len()).expect("bounded by a slot");
    let mut slot = Vec::with_capacity(SLOT_BYTES);
    slot.extend_from_slice(&MAGIC.to_le_bytes());
    slot.extend_from_slice(&crc32fast::hash(&json).to_le_bytes());
    slot.extend_from_slice(&len.to_le_bytes());
    slot.extend_from_slice(&[0; 4]);
    slot.extend_from_slice(&json);
    slot.resize(SLOT_BYTES, 0);
    slot
}

/// The JSON of a slot, if its checksum is valid.
fn undamaged(slot: &[u8]) -> Option<&[u8]> {
    let word = |at: usize| -> Option<u32> {
        Some(u32::from_le_bytes(slot.get(at..at + 4)?.try_into().ok()?))
    };
    if word(0)? != MAGIC {
        return None;
    }
    let len = usize::try_from(word(8)?).ok()?;
    let json = slot.get(SLOT_HEADER_BYTES..SLOT_HEADER_BYTES.checked_add(len)?)?;
    (crc32fast::hash(json) == word(4)?).then_some(json)
}
