//! A server whose disk is full or damaged.

use std::{fs, path::PathBuf};

use super::world::{CALM, NAMESPACE, World, until};

/// A ConfigMap with this many bytes; large ones fill a log quickly.
pub(crate) fn config_map(name: &str, bytes: usize) -> String {
    let data = "x".repeat(bytes);
    format!(
        "{{\"apiVersion\": \"v1\", \"kind\": \"ConfigMap\", \"metadata\": {{\"name\": \"{name}\", \
         \"namespace\": \"shop\"}}, \"data\": {{\"x\": \"{data}\"}}}}"
    )
}

fn readyz(w: &World, node: u8) -> (u16, String) {
    w.curl(node, &["https://127.0.0.1:6443/readyz"])
}

#[test]
fn full_disk_on_a_follower_affects_only_that_server() {
    let test = "full_disk_on_a_follower_affects_only_that_server";
    let Some(w) = World::up_with(test, 3, |w| w.small_disk(&w.server_dir(3), 48)) else { return };
    w.servers(3, CALM);
    let first = w.push(&[("ns.yaml", NAMESPACE)], "one");
    w.healthy(1, &first);
    until("server 3 is ready", || (readyz(&w, 3).0 == 200).then_some(()));
    // Another file fills the disk.
    let filler = w.server_dir(3).join("filler");
    fs::write(&filler, vec![1; 48 << 20]).unwrap_err();
    // The log has reserved space on the disk; commits use it up.
    let mut last = first;
    let mut n = 0;
    let message = until("server 3 says that its disk is full", || {
        n += 1;
        let text = config_map("big", 200_000 + n);
        last = w.push(&[("big.yaml", &text)], &format!("big {n}"));
        w.healthy(1, &last);
        let (code, answer) = readyz(&w, 3);
        (code != 200 && answer.contains("disk")).then_some(answer)
    });
    assert!(message.contains("the disk is full; free up space"), "{message}");
    // The other servers keep running, and server 3 reports that it is not ready.
    let more = w.push(&[("c.yaml", &config_map("c", 10))], "more");
    w.healthy(1, &more);
    assert_eq!(readyz(&w, 1).0, 200);
    assert_eq!(readyz(&w, 2).0, 200);

    fs::remove_file(&filler).unwrap();
    until("server 3 is ready again", || (readyz(&w, 3).0 == 200).then_some(()));
    until("server 3 has everything", || (w.status(3)?["running"]["commit"] == more).then_some(()));
    let last = w.push(&[("c.yaml", &config_map("c", 11))], "last");
    w.healthy(3, &last);
}

/// A full disk on the leader must not block all writes.
#[test]
fn leader_with_a_full_disk_transfers_leadership() {
    let test = "leader_with_a_full_disk_transfers_leadership";
    let Some(w) = World::up_with(test, 3, |w| w.small_disk(&w.server_dir(1), 48)) else { return };
    w.servers(3, CALM);
    let mut last = w.push(&[("ns.yaml", NAMESPACE)], "one");
    w.healthy(1, &last);
    assert_eq!(w.some_leader(), 1, "nobody else had a reason to lead");
    let filler = w.server_dir(1).join("filler");
    fs::write(&filler, vec![1; 48 << 20]).unwrap_err();
    let mut n = 0;
    let next = until("another server leads", || {
        n += 1;
        last = w.push(&[("big.yaml", &config_map("big", 200_000 + n))], &format!("big {n}"));
        w.healthy(2, &last);
        w.leader().filter(|leader| *leader != 1)
    });
    until("server 1 says why", || {
        (w.metric(1, "mainstay_raft_storage_full") == Some(1.0)).then_some(())
    });
    until("the others count server 1 as lost", || {
        let log = &w.status(next)?["log"];
        let impaired = log["members"].as_array()?.iter().filter(|m| m["impaired"] == true).count();
        (impaired == 1 && log["lossesTolerated"] == 0).then_some(())
    });
    for n in 0..3 {
        last = w.push(&[("c.yaml", &config_map("c", 10 + n))], &format!("more {n}"));
        w.healthy(next, &last);
    }
    // Without the new leader the third server leads, not the one with the full disk.
    w.stop_server(next);
    let other = 5 - next;
    until("the third server leads", || (w.leader() == Some(other)).then_some(()));
    fs::remove_file(&filler).unwrap();
    until("server 1 has everything", || (w.status(1)?["running"]["commit"] == last).then_some(()));
}

/// A namespace in which writes create no commits: they only go to the log.
const DIRECT: &str = r#"{"apiVersion": "v1", "kind": "Namespace",
    "metadata": {"name": "shop", "annotations": {"mainstay.io/writes": "direct"}}}"#;

/// A runaway loop that creates objects must not crash the servers, and a full cluster must accept
/// deletions.
#[test]
fn cluster_over_its_storage_quota_still_accepts_deletions() {
    let Some(w) = World::up("cluster_over_its_storage_quota_still_accepts_deletions", 1) else {
        return;
    };
    w.servers(1, "raft: {stateMebibytesMax: 1}\n");
    let first = w.push(&[("ns.yaml", DIRECT)], "one");
    w.healthy(1, &first);
    let keys = w.server_dir(1).join("pki");
    let file = |name: &str| keys.join(name).display().to_string();
    let (certificate, key) = (file("admin.crt"), file("admin.key"));
    let ask = |args: &[&str], path: &str| {
        let url = format!("https://127.0.0.1:6443/api/v1/namespaces/shop/configmaps{path}");
        let usual = ["--cert", &certificate, "--key", &key, "-H", "content-type: application/json"];
        w.curl(1, &[&usual[..], args, &[&url]].concat())
    };
    let body = w.path("body.json");
    let data = format!("@{}", body.display());
    let create = |name: &str| {
        fs::write(&body, config_map(name, 200_000)).unwrap();
        ask(&["--data-binary", &data], "")
    };
    let names: Vec<String> = (0..9).map(|n| format!("c{n}")).collect();
    let (code, answer) =
        names.iter().map(|name| create(name)).find(|(code, _)| *code != 201).unwrap();
    assert!(code == 507 && answer.contains("delete unneeded objects"), "{code}: {answer}");
    let (size, quota) = (w.metric(1, "mainstay_state_bytes"), 1_048_576.0);
    assert!(size.is_some_and(|size| (500_000.0..quota).contains(&size)), "{size:?}");
    assert_eq!(w.metric(1, "mainstay_state_quota_bytes"), Some(quota));

    let large = w.push(&[("c.yaml", &config_map("of-git", 400_000))], "too large");
    until("the commit is refused", || {
        let status = w.status(1)?;
        (status["commit"] == large && status["state"] == "Refused").then_some(())
    });
    assert_eq!(ask(&["-X", "DELETE"], "/c0").0, 200);
    assert_eq!(ask(&["-X", "DELETE"], "/c1").0, 200);
    assert_eq!(create("again").0, 201);
    let small = w.push(&[("c.yaml", &config_map("of-git", 100))], "small");
    w.healthy(1, &small);
}

/// The newest segment of a stopped server's log that has entries, with the position of its last
/// byte.
fn segment(w: &World, node: u8) -> (PathBuf, Vec<u8>, usize) {
    let mut found = Vec::new();
    let mut folders = vec![w.server_dir(node).join("log")];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path();
            match path.is_dir() {
                true => folders.push(path),
                false if path.extension().is_some_and(|e| e == "wal") => found.push(path),
                false => {}
            }
        }
    }
    found.sort();
    let used = |path: PathBuf| {
        let bytes = fs::read(&path).unwrap();
        let end = bytes.iter().rposition(|b| *b != 0)?;
        Some((path, bytes, end))
    };
    // The last segments are reserved space: they contain only their first record.
    found.into_iter().filter_map(used).max_by_key(|(_, _, end)| *end).unwrap()
}

/// Flips the bits of a byte in the middle of the log.
fn flip(w: &World, node: u8) {
    let (path, mut bytes, end) = segment(w, node);
    bytes[end / 2] ^= 0xff;
    fs::write(path, bytes).unwrap();
}

#[test]
fn corrupt_raft_log_is_repaired_from_peers() {
    let Some(w) = World::up("corrupt_raft_log_is_repaired_from_peers", 3) else { return };
    w.servers(3, CALM);
    let mut last = w.push(&[("ns.yaml", NAMESPACE)], "one");
    for n in 0..5 {
        last = w.push(&[("c.yaml", &config_map("c", 100 + n))], &format!("commit {n}"));
        w.healthy(1, &last);
    }
    // A write that a power failure cut short: its last bytes are missing.
    w.kill_server(3);
    let (path, mut bytes, end) = segment(&w, 3);
    bytes[end - 20..=end].fill(0);
    fs::write(path, bytes).unwrap();
    let next = w.push(&[("c.yaml", &config_map("c", 1))], "while one is down");
    w.healthy(1, &next);
    w.start_server(3);
    until("server 3 catches up", || (w.status(3)?["running"]["commit"] == next).then_some(()));

    // Bytes of acknowledged entries are damaged.
    w.stop_server(3);
    flip(&w, 3);
    w.start_server(3);
    until("server 3 is whole again", || (readyz(&w, 3).0 == 200).then_some(()));
    let log = fs::read_to_string(w.server_dir(3).join("server.log")).unwrap();
    assert!(log.contains("fetching the lost entries again before voting"), "{}", w.talk(3));
    let next = w.push(&[("c.yaml", &config_map("c", 2))], "after");
    w.healthy(3, &next);
    // Server 3 votes again: without server 2, two servers form a quorum.
    w.kill_server(2);
    let next = w.push(&[("c.yaml", &config_map("c", 3))], "with two");
    w.healthy(3, &next);
    assert_ne!(next, last);
}

#[test]
fn single_server_with_a_corrupt_log_exits_with_recovery_instructions() {
    let Some(w) = World::up("single_server_with_a_corrupt_log_exits_with_recovery_instructions", 1)
    else {
        return;
    };
    w.servers(1, CALM);
    w.push(&[("ns.yaml", NAMESPACE)], "one");
    let commit = w.push(&[("c.yaml", &config_map("c", 100_000))], "two");
    w.healthy(1, &commit);
    w.stop_server(1);
    flip(&w, 1);
    let before = segment(&w, 1).1;
    let dir = w.server_dir(1);
    let dir = dir.to_str().unwrap();
    let (output, code) = w.fails(1, &["server", "--dir", dir, "--detach"]);
    assert_eq!(code, 3, "{output}");
    for word in
        ["segment 1 is corrupt", "only voter", "from a backup", "mainstay server --accept-loss"]
    {
        assert!(output.contains(word), "{word} in {output}");
    }
    assert_eq!(segment(&w, 1).1, before, "nothing was touched");
    w.ok(1, &["server", "--dir", dir, "--detach", "--accept-loss"]);
    // The lost entries come back from Git.
    w.healthy(1, &commit);
    w.stop_server(1);
    w.start_server(1);
    let next = w.push(&[("c.yaml", &config_map("c", 5))], "three");
    w.healthy(1, &next);
}
