//! Opens the log: reads it, repairs the effects of a crash, and fails on worse corruption.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{File, OpenOptions},
    io,
    path::Path,
    sync::{Arc, Mutex, atomic::AtomicU64, mpsc::channel},
};

use super::{
    Error, REJOIN_ADVICE,
    disk::private_dir,
    flush::Flusher,
    log::{FsyncTimes, Handle, Inner, Log, Options, Slot, StoreState, next_of},
    meta::{Meta, MetaFile},
    pace::Pace,
    recover::{LiveEntry, Scan, Tail, newer, scan},
    segments::{Spare, segment_path},
    types::{LogId, term_of},
};

impl Log {
    /// Opens or creates the log in a directory, and repairs the effects of a crash.
    ///
    /// An incomplete write at the end is removed. Everything after a corrupt record is removed too
    /// if other servers have it, and this server does not vote until it has fetched these entries
    /// again. If no other server has them, the result is an error, and nothing is changed.
    pub(super) fn open(options: Options) -> Result<Self, Error> {
        let at = format!("cannot open the Raft log in {}", options.dir.display());
        private_dir(&options.dir).map_err(Error::io(&at))?;
        let segments = read_segments(&options.dir).map_err(Error::io(&at))?;
        let (meta_file, mut meta) = open_meta(&options, segments.is_empty())?;
        let mut scan = scan(&segments, meta.purged.map(|id| id.index));
        if let Some(place) = newer(&segments, &scan) {
            return Err(Error::Newer(place));
        }
        use_keys(&options, &scan, meta.purged.map_or(0, |id| id.index))?;
        check_snapshot(&options, &mut meta, &mut scan, segments.first().map(|s| s.0));
        repair(&options, &mut meta, &meta_file, &scan)?;
        let end = (!segments.is_empty()).then_some(scan.end);
        drop(segments);
        let files = open_segments(&options, end).map_err(Error::io(&at))?;
        Self::start(options, meta, meta_file, scan, end, files)
    }

    fn start(
        options: Options,
        meta: Meta,
        meta_file: MetaFile,
        scan: Scan,
        end: Option<(u64, usize)>,
        files: BTreeMap<u64, Arc<File>>,
    ) -> Result<Self, Error> {
        let shared = Arc::new(StoreState {
            inner: Mutex::new(inner(meta, &scan, files)),
            spare: Arc::new(Spare::new()),
            keys: options.keys.clone(),
            bytes: AtomicU64::new(bytes_after(options.snapshot, &scan)),
        });
        let (sender, ops) = channel();
        let (spare, disk) = (shared.spare.clone(), options.disk.clone());
        let (dir, bytes) = (options.dir.clone(), options.segment_bytes);
        let flusher = Flusher::new(shared.clone(), options, meta_file, end, scan);
        let spawn = |name: &'static str, run: Box<dyn FnOnce() + Send>| {
            let run = move || supervisor::critical_thread(name, run);
            std::thread::Builder::new()
                .name(name.into())
                .spawn(run)
                .map_err(Error::io("cannot start a thread"))
        };
        let keep = spawn("log-spare", Box::new(move || spare.keep(&dir, &*disk, bytes)))?;
        let flush = spawn("log-flush", Box::new(move || flusher.run(&ops)))?;
        let (ops, threads) = (Mutex::new(Some(sender)), Mutex::new(vec![flush, keep]));
        Ok(Self(Arc::new(Handle { shared, ops, threads })))
    }
}

/// Checks that every key the entries need is present, and decides whether to encrypt new entries.
/// They are encrypted in a new log, and in one that already has encrypted entries. Other logs wait
/// until no server of an older release could need to read them.
fn use_keys(options: &Options, scan: &Scan, purged: u64) -> Result<(), Error> {
    let mut is_on = options.snapshot.is_none() && scan.contents.is_empty();
    for (number, content) in &scan.contents {
        for id in content.keys.iter().flatten() {
            is_on = true;
            if content.highest > purged {
                options.keys.check(&format!("log segment {number}"), *id)?;
            }
        }
    }
    if is_on {
        options.keys.turn_on();
    }
    Ok(())
}

fn inner(meta: Meta, scan: &Scan, files: BTreeMap<u64, Arc<File>>) -> Inner {
    let purged = meta.purged.map(|id| (id.index, term_of(&id)));
    let last = scan.entries.back().map(|e| (e.index, e.term)).or(purged);
    // Other servers may have committed an entry before it was durable here; an entry that is
    // missing here cannot be applied here.
    let committed = scan.committed.min(last).max(purged);
    Inner {
        first: scan.entries.front().map_or(next_of(meta.purged), |entry| entry.index),
        cached_from: last.map_or(0, |(index, _)| index + 1),
        slots: scan.entries.iter().map(slot).collect(),
        cached_bytes: 0,
        committed: committed.map(|(index, term)| LogId::new_term_index(term, index)),
        files,
        failed: None,
        fsync: FsyncTimes::default(),
        pace: Pace::default(),
        meta,
    }
}

/// The bytes of the entries that no snapshot covers. They count toward the next snapshot: otherwise
/// a server that restarts often would replay more entries each time.
fn bytes_after(snapshot: Option<LogId>, scan: &Scan) -> u64 {
    let uncovered = scan.entries.iter().filter(|entry| entry.index >= next_of(snapshot));
    uncovered.map(|entry| entry.position.bytes as u64).sum()
}

fn slot(found: &LiveEntry) -> Slot {
    let id = LogId::new_term_index(found.term, found.index);
    Slot { id, cached: None, position: Some(found.position) }
}

fn open_meta(options: &Options, no_segments: bool) -> Result<(MetaFile, Meta), Error> {
    let path = options.dir.join("meta");
    if !MetaFile::exists(&path) {
        if no_segments {
            return MetaFile::create(&path, &*options.disk);
        }
        return Err(gone(&format!("{} is missing", path.display())));
    }
    let (file, meta) = MetaFile::open(&path)?;
    // Both are written only after an entry.
    if no_segments && (meta.purged.is_some() || !meta.voters.is_empty()) {
        return Err(gone(&format!("all log segments in {} are missing", options.dir.display())));
    }
    Ok((file, meta))
}

fn gone(what: &str) -> Error {
    Error::Damaged {
        what: what.into(),
        hint: format!(
            "the extent of the data loss is unknown. {REJOIN_ADVICE}. If no other server is running, restore the \
             data directory from a backup"
        ),
    }
}

fn segment_numbers(dir: &Path) -> io::Result<BTreeSet<u64>> {
    let mut numbers = BTreeSet::new();
    for entry in std::fs::read_dir(dir)? {
        let name = entry?.file_name();
        let number = name.to_str().and_then(|name| name.strip_suffix(".wal"));
        numbers.extend(number.and_then(|number| u64::from_str_radix(number, 16).ok()));
    }
    Ok(numbers)
}

fn read_segments(dir: &Path) -> io::Result<Vec<(u64, Vec<u8>)>> {
    let numbers = segment_numbers(dir)?;
    numbers.into_iter().map(|n| Ok((n, std::fs::read(segment_path(dir, n))?))).collect()
}

/// The effect of purged entries is only in a snapshot. Without a snapshot that covers them, the
/// whole log is useless.
fn check_snapshot(options: &Options, meta: &mut Meta, scan: &mut Scan, first: Option<u64>) {
    let covered = options.snapshot.map(|id| id.index);
    let Some(purged) = meta.purged.filter(|id| Some(id.index) > covered) else { return };
    let known = match &scan.tail {
        Tail::Damaged { last_index, .. } => *last_index,
        Tail::Clean | Tail::Torn => Some(scan.entries.back().map_or(0, |entry| entry.index)),
    };
    scan.tail = Tail::Damaged {
        what: format!("no valid snapshot covers the purged entries up to {}", purged.index),
        last_index: known.map(|known| known.max(purged.index)),
    };
    scan.entries.clear();
    scan.committed = None;
    scan.end = (first.unwrap_or(1), 0);
    meta.purged = None;
}

fn repair(
    options: &Options,
    meta: &mut Meta,
    meta_file: &MetaFile,
    scan: &Scan,
) -> Result<(), Error> {
    if options.accept_loss && meta.heal.take().is_some() {
        tracing::error!("no longer fetching lost entries (--accept-loss)");
        meta_file
            .write(meta, &*options.disk)
            .map_err(Error::io("cannot cancel the recovery of lost entries"))?;
    }
    let (what, last_index) = match &scan.tail {
        Tail::Clean => return Ok(()),
        Tail::Torn => {
            tracing::warn!(end = ?scan.end, "truncating a write that was never acknowledged");
            return Ok(());
        }
        Tail::Damaged { what, last_index } => (what, *last_index),
    };
    let alone = meta.voters.len() == 1;
    match last_index {
        _ if options.accept_loss => {
            tracing::error!(%what, "continuing without the lost entries (--accept-loss)");
        }
        _ if meta.voters.is_empty() => return Err(gone(what)),
        _ if alone => return Err(no_copy(what)),
        None => return Err(gone(what)),
        Some(last) => {
            tracing::error!(%what, last, "fetching the lost entries again before voting");
            meta.heal = meta.heal.max(Some(last));
        }
    }
    let at = format!("cannot repair the Raft log in {}", options.dir.display());
    meta_file.write(meta, &*options.disk).map_err(Error::io(&at))?;
    for number in segment_numbers(&options.dir).map_err(Error::io(&at))?.into_iter().rev() {
        if number > scan.end.0 {
            std::fs::remove_file(segment_path(&options.dir, number)).map_err(Error::io(&at))?;
        }
    }
    super::disk::sync_dir(&options.dir).map_err(Error::io(at))
}

fn no_copy(what: &str) -> Error {
    Error::Damaged {
        what: what.into(),
        hint: "this is the cluster's only voter, so no other server has the lost entries. Restore the data \
             directory from a backup, or start once with `mainstay server --accept-loss`, which keeps everything \
             before the corruption"
            .into(),
    }
}

/// Opens all segments. Bytes past the end of the last segment are zeroed, and all bytes before it
/// are durable afterwards.
fn open_segments(
    options: &Options,
    end: Option<(u64, usize)>,
) -> io::Result<BTreeMap<u64, Arc<File>>> {
    let mut files = BTreeMap::new();
    for number in segment_numbers(&options.dir)? {
        let path = segment_path(&options.dir, number);
        let file = OpenOptions::new().read(true).write(true).open(&path)?;
        if let Some((_, offset)) = end.filter(|(last, _)| *last == number) {
            let bytes = std::fs::read(&path)?;
            let len = bytes.len().max(usize::try_from(options.segment_bytes).unwrap_or(0));
            if bytes.len() < len || bytes[offset..].iter().any(|byte| *byte != 0) {
                options.disk.write_at(&file, offset as u64, &vec![0; len - offset])?;
            }
            file.sync_all()?;
        }
        files.insert(number, Arc::new(file));
    }
    Ok(files)
}
