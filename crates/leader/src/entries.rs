//! Packs commands into log entries by their size.

use controllers::{ENTRY_COMMANDS_MAX, chunks_by_bytes, oversized};
use model::NodeName;
use state::{Command, ENTRY_BYTES_MAX, NewEvent, Op, PodReport};

/// Maximum bytes of commands in one entry; the rest is for its version, id and time.
pub(super) const COMMANDS_BYTES_MAX: usize = ENTRY_BYTES_MAX - 128;

/// The size up to which commands share an entry. Objects grow when the proposer merges them.
const SHARED_BYTES_MAX: usize = ENTRY_BYTES_MAX / 2;

/// The bytes of a command in an entry, with its separator.
pub(super) fn command_bytes(command: &Command) -> usize {
    serde_json::to_vec(command).map_or(0, |bytes| bytes.len() + 1)
}

/// Whether one entry can hold all of these commands.
pub fn fit_in_entry(commands: &[Command]) -> bool {
    commands.iter().map(command_bytes).sum::<usize>() <= COMMANDS_BYTES_MAX
}

/// Splits commands into entries, in order. A large command gets an entry of its own.
pub fn entries(commands: Vec<Command>) -> Vec<Vec<Command>> {
    // Even the smallest command takes its share, which bounds the number of commands too.
    let share =
        |command: &Command| command_bytes(command).max(SHARED_BYTES_MAX / ENTRY_COMMANDS_MAX);
    chunks_by_bytes(commands, SHARED_BYTES_MAX, share).collect()
}

/// Splits an agent's report about its pods into commands that each fit in an entry. A status that
/// is too large by itself is replaced by a warning about its pod. Other commands stay as they are.
pub fn split_report(command: Command) -> Vec<Command> {
    match command {
        Command::Observe { node, pods } if pods.len() > 1 => {
            let chunks = chunks_by_bytes(pods, SHARED_BYTES_MAX, report_bytes);
            chunks.map(|pods| observe(&node, pods)).collect()
        }
        Command::Observe { node, pods } => vec![observe(&node, pods)],
        other => vec![other],
    }
}

fn report_bytes(report: &PodReport) -> usize {
    serde_json::to_vec(report).map_or(0, |bytes| bytes.len() + 1)
}

fn observe(node: &NodeName, pods: Vec<PodReport>) -> Command {
    match pods.as_slice() {
        // The command adds the node's name, which has at most 253 bytes.
        [pod] if report_bytes(pod) + 512 > COMMANDS_BYTES_MAX => {
            Command::Write(vec![Op::Event(NewEvent {
                regarding: pod.key.clone(),
                uid: pod.uid.clone(),
                warning: true,
                reason: oversized::REASON.to_owned(),
                message: format!(
                    "the pod status exceeds {} KiB and was not stored; reduce the number of containers in the pod",
                    ENTRY_BYTES_MAX / 1024
                ),
                source: "mainstay-agent".to_owned(),
            })])
        }
        _ => Command::Observe { node: node.clone(), pods },
    }
}

#[cfg(test)]
mod tests {
    use model::{RequestId, Timestamp};
    use serde_json::json;
    use state::Entry;

    use super::*;

    fn report(name: &str, bytes: usize) -> PodReport {
        let (key, status) = (testutil::key(&format!("Pod/shop/{name}")), json!("x".repeat(bytes)));
        PodReport { key, uid: name.to_owned(), status, gone: false }
    }

    fn command(pods: Vec<PodReport>) -> Command {
        Command::Observe { node: NodeName::new("n1"), pods }
    }

    fn entry_bytes(commands: Vec<Command>) -> usize {
        let entry = Entry::new(RequestId(u128::MAX), Timestamp(i64::MAX), commands);
        serde_json::to_vec(&entry).unwrap().len()
    }

    #[test]
    fn entries_are_bounded_by_bytes_and_by_count_and_keep_the_order() {
        let large: Vec<Command> =
            (0..64).map(|n| command(vec![report(&format!("p{n}"), 20_000)])).collect();
        assert!(!fit_in_entry(&large));
        let packed = entries(large.clone());
        assert_eq!(packed.concat(), large);
        assert_eq!(packed.len(), 3);
        assert!(packed.into_iter().all(|entry| entry_bytes(entry) <= ENTRY_BYTES_MAX));
        let counts: Vec<usize> = entries(vec![Command::Done(1); 65]).iter().map(Vec::len).collect();
        assert_eq!(counts, [64, 1]);
    }

    #[test]
    fn the_largest_command_that_fits_is_accepted_by_the_log() {
        let overhead = command_bytes(&command(vec![report("p", 0)]));
        let largest = vec![command(vec![report("p", COMMANDS_BYTES_MAX - overhead)])];
        assert!(fit_in_entry(&largest));
        assert!(entry_bytes(largest) <= ENTRY_BYTES_MAX);
    }

    #[test]
    fn a_large_report_is_split_and_an_oversized_status_fails_only_its_pod() {
        let mut pods: Vec<PodReport> = (0..110).map(|n| report(&format!("p{n}"), 12_000)).collect();
        pods.insert(50, report("huge", ENTRY_BYTES_MAX));
        let (mut stored, mut warned) = (0, Vec::new());
        for command in split_report(command(pods)) {
            assert!(fit_in_entry(std::slice::from_ref(&command)));
            match command {
                Command::Observe { pods, .. } => stored += pods.len(),
                Command::Write(ops) => warned.extend(ops),
                other => panic!("{other:?}"),
            }
        }
        assert_eq!(stored, 110);
        assert!(matches!(&warned[..], [Op::Event(event)] if event.uid == "huge"), "{warned:?}");
    }
}
