//! The log alone: openraft's own test suite, and the content of a reopened log after every kind of
//! corruption.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    sync::Arc,
};

use openraft::{
    BasicNode, EntryPayload, RaftLogReader, StorageError,
    storage::{IOFlushed, RaftLogStorage},
    testing::log::{StoreBuilder, Suite},
    type_config::TypeConfigExt,
};
use tempfile::TempDir;

use super::{
    super::{
        Config, Error, RealDisk, StateMachine,
        keys::Keys,
        log::{Log, Options},
        record::Record,
        salvage,
        snapshot::Snapshots,
        state_machine::Driver,
        types::{Command, Entry, LogId, Members, SnapshotMeta, StoredMembers, Types, Vote},
    },
    Ledger,
};

/// Small, so that tests get many segments.
const SEGMENT_BYTES: u64 = 4096;

/// The key of the logs in these tests.
const KEY: [u8; 32] = [7; 32];

fn keys() -> Keys {
    Keys::new("log.key".into(), &[KEY]).unwrap()
}

fn open(dir: &Path, accept_loss: bool) -> Result<Log, Error> {
    open_with(keys(), dir, accept_loss)
}

pub(super) fn open_with(keys: Keys, dir: &Path, accept_loss: bool) -> Result<Log, Error> {
    Log::open(Options {
        keys,
        dir: dir.to_owned(),
        disk: Arc::new(RealDisk),
        segment_bytes: SEGMENT_BYTES,
        snapshot: None,
        accept_loss,
        _lock: None,
    })
}

fn open_snapshots(dir: &Path) -> Result<Snapshots, Error> {
    Snapshots::open(dir, Arc::new(RealDisk), keys())
}

struct Builder;

impl StoreBuilder<Types, Log, Driver<Ledger>, TempDir> for Builder {
    async fn build(&self) -> Result<(TempDir, Log, Driver<Ledger>), StorageError<Types>> {
        let dir = tempfile::tempdir().unwrap();
        let log = open(&dir.path().join("log"), false).unwrap();
        let snapshots = open_snapshots(&dir.path().join("snapshots")).unwrap();
        let progress = tokio::sync::watch::channel(Default::default()).0;
        let (digests, refusal) = Default::default();
        let driver = Driver::new(Ledger::default(), snapshots, digests, progress, refusal);
        Ok((dir, log, driver.unwrap()))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn passes_the_storage_suite_of_openraft() {
    Suite::test_all(Builder).await.unwrap();
}

fn normal(index: u64, bytes: usize) -> Entry {
    let text = format!("key{index}={}", "x".repeat(bytes));
    let payload = EntryPayload::Normal(Command(text.into_bytes().into()));
    Entry { log_id: LogId::new_term_index(1, index), payload }
}

fn membership(index: u64, voters: &[u64]) -> Entry {
    let nodes = voters.iter().map(|id| (*id, BasicNode::new("host:1")));
    let nodes: std::collections::BTreeMap<u64, BasicNode> = nodes.collect();
    let voters: BTreeSet<u64> = voters.iter().copied().collect();
    let members = Members::new(vec![voters], nodes).unwrap();
    Entry { log_id: LogId::new_term_index(1, index), payload: EntryPayload::Membership(members) }
}

/// Appends entries in one request, and waits until they are durable.
async fn append(log: &mut Log, entries: Vec<Entry>) {
    let (done, flushed) = Types::oneshot();
    log.append(entries, IOFlushed::signal(done)).await.unwrap();
    flushed.await.unwrap().unwrap();
}

async fn commit(log: &mut Log, index: u64) {
    log.save_committed(Some(LogId::new_term_index(1, index))).await.unwrap();
}

async fn indexes(log: &mut Log) -> Vec<u64> {
    let entries = log.try_get_log_entries(..).await.unwrap();
    entries.iter().map(|entry| entry.log_id.index).collect()
}

/// Writes a durable log with a membership of `voters` and entries up to 4. The log records as
/// committed either all entries, with this record as the last one, or only those up to 2.
async fn sample(dir: &Path, voters: &[u64], all_committed: bool) {
    write_sample(open(dir, false).unwrap(), voters, all_committed).await;
}

pub(super) async fn write_sample(mut log: Log, voters: &[u64], all_committed: bool) {
    log.save_vote(&Vote::new(1, 7)).await.unwrap();
    append(&mut log, vec![membership(0, voters), normal(1, 9), normal(2, 30)]).await;
    commit(&mut log, 2).await;
    append(&mut log, vec![normal(3, 14)]).await;
    append(&mut log, vec![normal(4, 21)]).await;
    if all_committed {
        commit(&mut log, 4).await;
    }
    log.close();
}

/// The start and the end of each record in a segment.
fn records(bytes: &[u8]) -> Vec<(usize, usize)> {
    let (mut at, mut found) = (0, Vec::new());
    while let Some((_, len)) = Record::decode(&bytes[at..]) {
        found.push((at, at + len));
        at += len;
    }
    found
}

fn only_segment(dir: &Path) -> PathBuf {
    let all = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let mut segments = all.filter(|path| path.extension().is_some_and(|e| e == "wal"));
    let segment = segments.next().unwrap();
    assert!(segments.next().is_none(), "the sample fits one segment");
    segment
}

#[tokio::test]
async fn a_torn_tail_is_cut_off_at_every_byte() {
    let dir = tempfile::tempdir().unwrap();
    sample(dir.path(), &[1, 2, 3], false).await;
    let path = only_segment(dir.path());
    let good = std::fs::read(&path).unwrap();
    let (start, end) = *records(&good).last().unwrap();
    for cut in start..end - 1 {
        for garbage in [0, 0xff] {
            let mut bytes = good.clone();
            bytes[cut..end].fill(garbage);
            std::fs::write(&path, &bytes).unwrap();
            let mut log = open(dir.path(), false).unwrap();
            // A record ends with padding: removing its zeros changes nothing.
            let expected = if bytes == good { 4 } else { 3 };
            let all: Vec<u64> = (0..=expected).collect();
            assert_eq!(indexes(&mut log).await, all, "cut at {cut} with {garbage}");
            assert_eq!(log.healing(), None);
            assert_eq!(log.vote(), Some(Vote::new(1, 7)));
            assert_eq!(log.read_committed().await.unwrap().unwrap().index, 2);
            // The log continues at this point, and a restart finds the new entries.
            append(&mut log, vec![normal(expected + 1, 5)]).await;
            log.close();
            let mut log = open(dir.path(), false).unwrap();
            let all: Vec<u64> = (0..=expected + 1).collect();
            assert_eq!(indexes(&mut log).await, all);
            log.close();
        }
    }
}

#[tokio::test]
async fn flipped_byte_never_causes_silent_data_loss() {
    for voters in [&[1][..], &[1, 2, 3]] {
        let dir = tempfile::tempdir().unwrap();
        sample(dir.path(), voters, true).await;
        let path = only_segment(dir.path());
        let good = std::fs::read(&path).unwrap();
        let meta = std::fs::read(dir.path().join("meta")).unwrap();
        let records = records(&good);
        let end = records.last().unwrap().1;
        for at in 0..end {
            let mut bytes = good.clone();
            bytes[at] ^= 0x10;
            std::fs::write(&path, &bytes).unwrap();
            std::fs::write(dir.path().join("meta"), &meta).unwrap();
            let in_last = at >= records.last().unwrap().0;
            match open(dir.path(), false) {
                Ok(mut log) => {
                    let found = indexes(&mut log).await;
                    if in_last {
                        // The corrupt record only has the commit index, and no entry follows it:
                        // all entries are kept.
                        assert_eq!(found, [0, 1, 2, 3, 4], "byte {at}");
                        assert_eq!(log.healing(), None, "byte {at}");
                    } else {
                        assert!(voters.len() > 1, "byte {at}: a lone server went on");
                        assert_eq!(log.healing(), Some(4), "byte {at}: {found:?}");
                    }
                    assert_eq!(log.vote(), Some(Vote::new(1, 7)), "byte {at}");
                    log.close();
                }
                Err(Error::Damaged { what, hint }) => {
                    assert!(voters.len() == 1 && !in_last, "byte {at}: {what}");
                    assert!(hint.contains("only voter"), "{hint}");
                    assert_eq!(std::fs::read(&path).unwrap(), bytes, "a refusal changes nothing");
                }
                Err(other) => panic!("byte {at}: {other}"),
            }
        }
    }
}

#[tokio::test]
async fn single_server_can_truncate_a_corrupt_log_with_accept_loss() {
    let dir = tempfile::tempdir().unwrap();
    sample(dir.path(), &[1], true).await;
    let path = only_segment(dir.path());
    let mut bytes = std::fs::read(&path).unwrap();
    let third = records(&bytes)[3].0;
    bytes[third + 20] ^= 1;
    std::fs::write(&path, &bytes).unwrap();
    assert!(open(dir.path(), false).is_err());
    let mut log = open(dir.path(), true).unwrap();
    assert_eq!(indexes(&mut log).await, [0, 1]);
    log.close();
}

#[tokio::test]
async fn torn_write_between_fsyncs_is_not_corruption() {
    // One request with several entries: a power failure may keep a later block and lose an earlier
    // one.
    let dir = tempfile::tempdir().unwrap();
    let mut log = open(dir.path(), false).unwrap();
    append(&mut log, vec![membership(0, &[1]), normal(1, 9)]).await;
    append(&mut log, vec![normal(2, 9), normal(3, 9), normal(4, 9)]).await;
    log.close();
    let path = only_segment(dir.path());
    let mut bytes = std::fs::read(&path).unwrap();
    let second_last = records(&bytes)[4];
    bytes[second_last.0..second_last.1].fill(0);
    std::fs::write(&path, &bytes).unwrap();
    let mut log = open(dir.path(), false).unwrap();
    assert_eq!(indexes(&mut log).await, [0, 1, 2]);
    log.close();
}

#[tokio::test]
async fn segments_survive_truncation_purge_and_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let mut log = open(dir.path(), false).unwrap();
    append(&mut log, vec![membership(0, &[1, 2, 3])]).await;
    for index in 1..60 {
        append(&mut log, vec![normal(index, 300)]).await;
    }
    log.truncate_after(Some(LogId::new_term_index(1, 40))).await.unwrap();
    for index in 41..80 {
        append(&mut log, vec![normal(index, 200)]).await;
    }
    assert_eq!(indexes(&mut log).await, (0..80).collect::<Vec<_>>());
    log.close();
    let mut log = open(dir.path(), false).unwrap();
    assert_eq!(indexes(&mut log).await, (0..80).collect::<Vec<_>>());
    let entries = log.try_get_log_entries(50..52).await.unwrap();
    assert_eq!(entries, [normal(50, 200), normal(51, 200)], "read from disk");

    let before = std::fs::read_dir(dir.path()).unwrap().count();
    log.purge(LogId::new_term_index(1, 30)).await.unwrap();
    assert!(std::fs::read_dir(dir.path()).unwrap().count() < before, "whole segments are gone");
    assert_eq!(indexes(&mut log).await, (31..80).collect::<Vec<_>>());
    log.close();
    // Without a snapshot that covers the purged entries, the log is corrupt.
    let log = open(dir.path(), false).unwrap();
    assert_eq!(log.healing(), Some(79));
    log.close();
}

#[tokio::test]
async fn a_missing_or_short_segment_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let mut log = open(dir.path(), false).unwrap();
    append(&mut log, vec![membership(0, &[1, 2, 3])]).await;
    for index in 1..60 {
        append(&mut log, vec![normal(index, 300)]).await;
    }
    log.close();
    let last = dir.path().join(format!("{:016x}.wal", 5));
    let bytes = std::fs::read(&last).unwrap();
    std::fs::write(&last, &bytes[..2000]).unwrap();
    let error = open(dir.path(), false).err().unwrap().to_string();
    assert!(error.contains("segment 5 is truncated"), "{error}");
    std::fs::write(&last, &bytes).unwrap();
    std::fs::remove_file(dir.path().join(format!("{:016x}.wal", 3))).unwrap();
    let error = open(dir.path(), false).err().unwrap().to_string();
    assert!(error.contains("segment 3 is missing"), "{error}");
    for number in 1..=30 {
        let path = dir.path().join(format!("{number:016x}.wal"));
        if path.exists() {
            std::fs::remove_file(path).unwrap();
        }
    }
    let error = open(dir.path(), false).err().unwrap().to_string();
    assert!(error.contains("all log segments"), "{error}");
}

#[tokio::test]
async fn corrupt_vote_slot_never_reverts_to_an_older_vote() {
    let dir = tempfile::tempdir().unwrap();
    sample(dir.path(), &[1, 2, 3], true).await;
    let mut log = open(dir.path(), false).unwrap();
    log.save_vote(&Vote::new(2, 9)).await.unwrap();
    log.close();
    let path = dir.path().join("meta");
    let good = std::fs::read(&path).unwrap();
    for slot in [0, 4096] {
        for at in [0, 5, 9, 20, 40] {
            let mut bytes = good.clone();
            bytes[slot + at] ^= 1;
            std::fs::write(&path, &bytes).unwrap();
            let log = open(dir.path(), false).unwrap();
            assert_eq!(log.vote(), Some(Vote::new(2, 9)), "slot {slot} byte {at}");
            log.close();
        }
    }
    let mut bytes = good;
    bytes[20] ^= 1;
    bytes[4096 + 20] ^= 1;
    std::fs::write(&path, &bytes).unwrap();
    let error = open(dir.path(), false).err().unwrap().to_string();
    assert!(error.contains("rejoin it") && error.contains("server remove"), "{error}");
}

/// Starting an older binary by mistake must not lead an operator to delete a server's directory as
/// corrupt.
#[tokio::test]
async fn files_from_a_newer_release_are_not_reported_as_corrupt() {
    let newer = |dir: &Path, what: &str| {
        let error = open(dir, false).err().unwrap();
        assert!(matches!(error, Error::Newer(_)), "{error}");
        let text = error.to_string();
        assert!(text.contains(what) && text.contains("upgrade this server"), "{text}");
    };
    let dir = tempfile::tempdir().unwrap();
    sample(dir.path(), &[1], true).await;
    let path = only_segment(dir.path());
    let good = std::fs::read(&path).unwrap();
    let (start, end) = records(&good)[3];
    let mut bytes = good.clone();
    bytes[start + 12] = 99;
    let crc = crc32fast::hash(&bytes[start + 8..end]);
    bytes[start + 4..start + 8].copy_from_slice(&crc.to_le_bytes());
    std::fs::write(&path, &bytes).unwrap();
    newer(dir.path(), "log segment 1 at byte");
    assert_eq!(std::fs::read(&path).unwrap(), bytes, "nothing is cut off");
    std::fs::write(&path, good).unwrap();

    let path = dir.path().join("meta");
    let mut slot = std::fs::read(&path).unwrap()[..4096].to_vec();
    let json = br#"{"version":2,"generation":9,"vote":null,"purged":null,"voters":[1]}"#;
    slot[4..8].copy_from_slice(&crc32fast::hash(json).to_le_bytes());
    slot[8..12].copy_from_slice(&u32::try_from(json.len()).unwrap().to_le_bytes());
    slot[16..16 + json.len()].copy_from_slice(json);
    std::fs::write(&path, slot.repeat(2)).unwrap();
    newer(dir.path(), "meta");

    let snapshots = dir.path().join("snapshots");
    std::fs::create_dir(&snapshots).unwrap();
    let (head, data) = (br#"{"members":[]}"#, b"state");
    let mut file = 0x4d53_5331u32.to_le_bytes().to_vec();
    file.extend(u32::try_from(head.len()).unwrap().to_le_bytes());
    file.extend((data.len() as u64).to_le_bytes());
    file.extend(crc32fast::hash(head).to_le_bytes());
    file.extend(crc32fast::hash(data).to_le_bytes());
    file.extend(head);
    file.extend(data);
    std::fs::write(snapshots.join("0000000000000001-0000000000000001.snap"), file).unwrap();
    let error = open_snapshots(&snapshots).err().unwrap();
    assert!(matches!(error, Error::Newer(_)), "{error}");
}

/// Every release can read these formats, including older ones.
#[test]
fn persisted_vote_membership_and_metadata_formats_are_stable() {
    use crate::stored::{Storable, from_json, to_json};
    fn json<T: Storable + PartialEq + std::fmt::Debug>(value: &T) -> String {
        let json = to_json(value).unwrap();
        assert_eq!(from_json::<T>(&json).unwrap(), *value);
        String::from_utf8(json).unwrap()
    }
    let vote = r#"{"leader_id":{"term":3,"voted_for":1},"committed":false}"#;
    assert_eq!(json(&Vote::new(3, 1)), vote);
    assert_eq!(json(&Vote::new_committed(3, 1)), vote.replace("false", "true"));
    let EntryPayload::Membership(members) = membership(0, &[1, 2]).payload else { panic!() };
    let known = r#"{"configs":[[1,2]],"nodes":{"1":{"addr":"host:1"},"2":{"addr":"host:1"}}}"#;
    assert_eq!(json(&members), known);
    let id = Some(LogId::new_term_index(3, 7));
    let meta = SnapshotMeta { last_log_id: id, last_membership: StoredMembers::new(id, members) };
    let log_id = r#"{"leader_id":3,"index":7}"#;
    let known = format!(
        r#"{{"last_log_id":{log_id},"last_membership":{{"log_id":{log_id},"membership":{known}}},"snapshot_id":""}}"#
    );
    assert_eq!(json(&meta), known);
    let later = known.replacen('{', r#"{"version":2,"#, 1);
    let error = from_json::<SnapshotMeta>(later.as_bytes()).unwrap_err();
    assert!(error.to_string().contains("newer version of mainstay"), "{error}");
}

#[tokio::test]
async fn an_idle_log_does_not_touch_the_disk() {
    let dir = tempfile::tempdir().unwrap();
    sample(dir.path(), &[1], true).await;
    let log = open(dir.path(), false).unwrap();
    // Long enough for the single late fsync of a log after a write.
    let (_keep, never) = tokio::sync::oneshot::channel::<()>();
    let idle = tokio::time::timeout(std::time::Duration::from_millis(600), never).await;
    assert!(idle.is_err());
    assert_eq!(log.fsync_times().count, 0);
    log.close();
}

/// An acknowledged write on the disk of the last of three servers must be present in the cluster
/// recovered from it.
#[tokio::test]
async fn salvage_recovers_all_entries_of_the_last_server_including_uncommitted() {
    let dir = tempfile::tempdir().unwrap();
    sample(&dir.path().join("log"), &[1, 2, 3], false).await;
    let config = Config { segment_bytes: SEGMENT_BYTES, ..Config::new(dir.path(), "host:1") };
    assert!(matches!(salvage(&config, Ledger::default()).await, Err(Error::Key { .. })));
    std::fs::write(&config.key_file.path, "07".repeat(32)).unwrap();
    let found = salvage(&config, Ledger::default()).await.unwrap();
    let keys: Vec<&str> = found.values.keys().map(String::as_str).collect();
    assert_eq!(keys, ["key1", "key2", "key3", "key4"], "a majority is known for two of them");

    // A snapshot replaces the first entries.
    let snapshots = open_snapshots(&dir.path().join("snapshots")).unwrap();
    let mut first = Ledger::default();
    first.apply(1, 1, b"key1=of the snapshot").unwrap();
    let last_log_id = Some(LogId::new_term_index(1, 2));
    let meta = SnapshotMeta { last_log_id, last_membership: Default::default() };
    snapshots.save(&meta, &Arc::new(first.snapshot()())).unwrap();
    let found = salvage(&config, Ledger::default()).await.unwrap();
    let keys: Vec<&str> = found.values.keys().map(String::as_str).collect();
    assert_eq!(keys, ["key1", "key3", "key4"]);
    assert_eq!(found.values["key1"], "of the snapshot");
    let empty = tempfile::tempdir().unwrap();
    let config = Config::new(empty.path(), "host:1");
    assert!(matches!(salvage(&config, Ledger::default()).await, Err(Error::Config(_))));
}
