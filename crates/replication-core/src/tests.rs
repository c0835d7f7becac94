use std::sync::Arc;

use kinds::replication::Replication;

use crate::{
    command::*,
    delivery::{Pod, Position, Step, next_step},
    journal::*,
    lifecycle::{Action, Member, next_action, surplus},
    route::{Route, route},
    tally::{Agreement, Divergence},
    topology::*,
};

#[derive(Default)]
struct Group {
    journal: Journal,
    batches: u64,
}

impl Group {
    fn open() -> Self {
        let mut group = Self::default();
        group.run([Command::Open]);
        group
    }

    /// The outcome of the last command.
    fn run(&mut self, commands: impl IntoIterator<Item = Command>) -> Outcome {
        self.batches += 1;
        let batch = Batch {
            session: 1,
            number: self.batches,
            at: 5,
            commands: commands.into_iter().collect(),
        };
        let outcomes = self.journal.apply(batch.clone());
        assert_eq!(self.journal.apply(batch), outcomes, "a retry changes nothing");
        *outcomes.last().unwrap()
    }

    fn write(&mut self, body: &[u8], headers: &[(&str, &str)]) -> Outcome {
        let headers = headers
            .iter()
            .map(|(name, value)| ((*name).to_owned(), ByteBuf::from(*value)))
            .collect();
        self.run([Command::Write(Arc::new(Request {
            headers,
            body: ByteBuf::from(body),
            ..Request::default()
        }))])
    }

    fn step(&self, position: Position, is_persistent: bool) -> Step {
        let settings =
            Replication { snapshot_path: Some("/state".into()), ..Replication::default() };
        next_step(&self.journal, &settings, Pod { uid: "a", is_persistent }, position, false)
    }
}

fn replica(pod: u64, version: u64) -> ReplicaId {
    ReplicaId { pod, run: 0, version }
}

#[test]
fn idempotency_key_needs_the_same_request_from_the_same_client() {
    let (mut group, key) = (Group::open(), ("idempotency-key", "k"));
    assert_eq!(group.write(b"a", &[key]), Outcome::Ordered(1));
    assert_eq!(group.write(b"a", &[key]), Outcome::Repeated(1));
    assert_eq!(group.write(b"b", &[key]), Outcome::KeyReused);
    assert_eq!(group.write(b"a", &[key, ("authorization", "other")]), Outcome::KeyReused);
    assert_eq!(group.write(b"a", &[]), Outcome::Ordered(2));
}

#[test]
fn full_log_is_truncated_only_by_a_snapshot() {
    let (mut group, body) = (Group::open(), vec![0; BODY_BYTES_MAX]);
    while group.write(&body, &[]) != Outcome::Full {}
    let last = group.journal.last();
    assert!(
        matches!(group.step(Position::At(0), false), Step::Deliver(entry) if entry.sequence == 1)
    );
    assert_eq!(
        group.run(Command::upload(1, b"state", Content::Snapshot(last, String::new()))),
        Outcome::Done
    );
    assert!(
        matches!(group.step(Position::At(0), false), Step::Restore(snapshot) if snapshot.sequence == last)
    );
    assert!(matches!(group.step(Position::At(last - 1), false), Step::Deliver(_)));
    assert_eq!(group.write(&body, &[]), Outcome::Ordered(last + 1));
}

#[test]
fn backlog_is_limited() {
    let mut group = Group::open();
    (0..BACKLOG_MAX).for_each(|_| assert_ne!(group.write(b"", &[]), Outcome::Busy));
    assert_eq!(group.write(b"", &[]), Outcome::Busy);
    group.run([Command::Answered(replica(1, 1), vec![(1, 0)])]);
    assert_ne!(group.write(b"", &[]), Outcome::Busy);
}

#[test]
fn only_a_request_that_no_replica_survives_can_be_skipped() {
    let mut group = Group::open();
    [b"a", b"b"].iter().for_each(|body| assert_ne!(group.write(*body, &[]), Outcome::Ignored));
    group.run([Command::Interrupted(1), Command::Answered(replica(1, 1), vec![(1, 0)])]);
    assert_eq!([1, 2].map(|sequence| group.run([Command::Skip(sequence)])), [Outcome::Ignored; 2]);
    group.run([2, 2, 2].map(Command::Interrupted));
    assert_eq!(group.write(b"c", &[]), Outcome::Stuck(2));
    assert_eq!(group.run([Command::Skip(2)]), Outcome::Done);
    assert_eq!(
        (group.step(Position::At(1), false), group.write(b"c", &[])),
        (Step::Pass(2), Outcome::Ordered(3))
    );
    group.run([Command::Answered(replica(1, 1), vec![(2, 0)])]);
    assert!(
        group.journal.tally.divergence(replica(1, 1)).is_some(),
        "it has applied the skipped request"
    );
}

#[test]
fn minority_of_one_version_has_diverged() {
    let mut group = Group::open();
    let mut vote = |pod, version, digest| {
        group.run([Command::Answered(replica(pod, version), vec![(1, digest)])]);
        let tally = &group.journal.tally;
        ([1, 2].map(|pod| tally.divergence(replica(pod, 1))), tally.agreement(1, 3))
    };
    let found = |is_outvoted| Some(Divergence { sequence: 1, is_outvoted });
    vote(1, 1, 7);
    assert_eq!(vote(9, 2, 5), ([None; 2], Agreement::Pending));
    assert_eq!(vote(2, 1, 8), ([found(false); 2], Agreement::None));
    assert_eq!(vote(3, 1, 7), ([None, found(true)], Agreement::On(7)));
}

#[test]
fn volume_with_a_request_that_a_recovery_lost_is_neither_used_nor_erased() {
    let (mut old, mut new) = (Group::open(), Group::default());
    old.write(b"a", &[]);
    new.run(Command::upload(1, &crate::encode(&old.journal), Content::Journal));
    assert_eq!(new.write(b"b", &[]), Outcome::Ordered(5000));
    assert!(
        matches!(new.step(Position::At(1), true), Step::Deliver(entry) if entry.sequence == 5000)
    );
    assert!(matches!(new.step(Position::At(2), true), Step::Blocked(_)));
    assert!(matches!(new.step(Position::At(2), false), Step::Rebuild(_)));
}

#[test]
fn state_from_outside_the_order_is_adopted_once_and_otherwise_needs_approval() {
    let mut group = Group::default();
    assert_eq!(group.step(Position::Unreplicated, false), Step::Adopt);
    let first =
        || Command::upload(1, b"state", Content::FirstSnapshot(String::new(), vec!["a".into()]));
    assert_eq!([group.run(first()), group.run(first())], [Outcome::Done, Outcome::Ignored]);
    assert!(matches!(group.step(Position::Unreplicated, false), Step::Restore(_)));
    assert!(matches!(group.step(Position::Modified, false), Step::Blocked(_)));
    assert!(matches!(Group::open().step(Position::Unreplicated, false), Step::Blocked(_)));
}

/// Logs and backups have this encoding. If the test fails, raise `FORMAT` and keep reading it.
#[test]
fn encoding_is_stable() {
    let mut group = Group::open();
    group.write(b"a", &[("idempotency-key", "k")]);
    let mut commands =
        Vec::from_iter(Command::upload(1, b"s", Content::Snapshot(1, "text/plain".into())));
    commands.extend([1, 2].map(|pod| Command::Answered(replica(pod, 1), vec![(1, pod)])));
    commands.extend([Command::Interrupted(2), Command::Skip(2), Command::Open]);
    group.run(commands.clone());
    assert_eq!(
        digest(&[&crate::encode(&group.journal), &crate::encode(&commands)]) as u32,
        1_948_528_777
    );
}

#[test]
fn no_spelling_of_a_path_writes_around_the_order() {
    let settings = Replication {
        read_paths: vec!["/search".into()],
        write_paths: vec!["/next-id".into()],
        snapshot_path: Some("/admin/state".into()),
        ..Replication::default()
    };
    for (method, path, expected) in [
        ("HEAD", "/a", Route::Read),
        ("POST", "/search/a", Route::Read),
        ("POST", "/searches", Route::Write),
        ("POST", "/search/%2e%2e/delete", Route::Write),
        ("GET", "//Next-Id", Route::Write),
        ("GET", "/a/../admin;x/%73tate/", Route::Forbidden),
    ] {
        assert_eq!(route(&settings, method, path), expected, "{method} {path}");
    }
}

#[test]
fn node_never_creates_a_group_beside_a_known_or_possible_log() {
    let group = |created_at, is_recovered| GroupId { created_at, is_recovered };
    let with =
        |holding| Topology { holdings: [("b".to_owned(), holding)].into(), ..Topology::default() };
    let (old, own) = (group(1, false), Some(Holding::Log(group(1, false))));
    assert_eq!(
        next_action("a", Some(Holding::Claim(1)), true, &with(Holding::Log(old))),
        Action::Run(old)
    );
    assert_eq!(next_action("a", own, true, &with(Holding::Log(group(2, true)))), Action::Retire);
    assert_eq!(next_action("a", own, true, &with(Holding::Log(group(2, false)))), Action::Conflict);
    let rebuilt = Topology { awaited: Some("b".into()), ..Topology::default() };
    assert!(matches!(next_action("a", None, true, &rebuilt), Action::Wait(_)));
}

#[test]
fn members_follow_the_pods_but_keep_three_copies_and_a_quorum() {
    // Each letter is a node; a capital one does not respond, and `X` is deleted.
    let removed = |members: &str, pods: &str| {
        let member = |c: char| Member {
            id: c.into(),
            node: c.into(),
            is_voter: true,
            is_responsive: c.is_lowercase(),
        };
        let pods = pods
            .chars()
            .map(|c| Endpoint { node: c.into(), is_ready: true, ..Endpoint::default() })
            .collect();
        let nodes = members.chars().filter(|c| *c != 'X').map(String::from).collect();
        let topology = Topology { pods, nodes, ..Topology::default() };
        surplus(&Vec::from_iter(members.chars().map(member)), &topology)
            .map_or(String::new(), |m| m.node.clone())
    };
    assert_eq!(
        [removed("abcd", "abc"), removed("abcD", "ab"), removed("abX", "ab"), removed("ab", "b")],
        ["d", "D", "X", "a"]
    );
    assert_eq!([removed("abc", ""), removed("ab", ""), removed("abcDE", "abDE")], [""; 3]);
}

#[test]
fn volume_of_an_earlier_group_is_not_taken_for_a_replica() {
    let mut group = Group::default();
    group.journal.apply(Batch {
        session: 9,
        number: 1,
        at: 5,
        commands: vec![Command::OpenForVolumes],
    });
    assert_eq!(group.write(b"a", &[]), Outcome::Ordered(5000));
    assert!(matches!(group.step(Position::At(0), true), Step::Deliver(_)));
    assert!(matches!(group.step(Position::At(1), true), Step::Blocked(_)));
}
