//! How much commands add to State, and how large it is allowed to become.
//!
//! The proposer of an entry checks the quota first. `apply` never rejects an entry for its size: an
//! entry in the Raft log is applied on every server, regardless of that server's settings.

use model::Key;

use super::{
    command::{Command, DesiredObject, ENTRY_BYTES_MAX, Op},
    view::View,
};

/// Bytes by which State may exceed its quota so that the cluster keeps running: for replacement
/// pods, their status, and commit records.
const HEADROOM_BYTES: u64 = 128 << 20;

/// The approximate size of an event.
const EVENT_BYTES: i64 = 700;

/// An existing object may grow by this many bytes past the quota: a count with one more digit must
/// not block a controller.
const SMALL_BYTES: i64 = 1024;

/// The purpose of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// A client stores new content.
    Content,
    /// The cluster maintains content that is already stored.
    Upkeep,
}

/// The size limit of State.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Quota {
    /// Maximum bytes that State can have and still accept new content.
    pub bytes: u64,
}

impl Quota {
    /// The default quota. A snapshot is at most 1 GiB: this leaves space for upkeep, and for
    /// everything in a snapshot besides objects.
    pub const MEBIBYTES: u32 = 768;

    /// A quota in MiB.
    pub fn of_mebibytes(mebibytes: u32) -> Self {
        Self { bytes: u64::from(mebibytes) << 20 }
    }

    /// The reason why commands must not be proposed, worded for the requester.
    pub fn refusal(&self, view: &View, commands: &[Command], purpose: Purpose) -> Option<String> {
        // The common case: an entry cannot add more than its own size plus the fields that State
        // sets.
        if view.bytes() + 2 * (ENTRY_BYTES_MAX as u64) < self.bytes {
            return None;
        }
        let growth = commands.iter().fold(Growth::default(), |sum, command| {
            let more = growth(view, command);
            Growth { bytes: sum.bytes + more.bytes, creates: sum.creates || more.creates }
        });
        let is_small = !growth.creates && growth.bytes <= SMALL_BYTES;
        let limit = match (purpose, is_small) {
            (Purpose::Content, false) => self.bytes,
            (Purpose::Content, true) | (Purpose::Upkeep, false) => self.bytes + HEADROOM_BYTES,
            (Purpose::Upkeep, true) => return None,
        };
        self.excess(view, growth.bytes, limit)
    }

    /// The reason why a commit with these objects and deletions must be rejected.
    pub fn commit_rejection(
        &self,
        view: &View,
        wanted: &[DesiredObject],
        deletes: &[Key],
    ) -> Option<String> {
        self.excess(view, growth_of_commit(view, wanted, deletes).bytes, self.bytes)
    }

    fn excess(&self, view: &View, growth: i64, limit: u64) -> Option<String> {
        let is_over = growth > 0 && view.bytes() + growth.unsigned_abs() > limit;
        is_over.then(|| {
            format!(
                "the cluster stores {} MiB of objects, and its storage quota is {} MiB (raft.stateMebibytesMax); \
                 delete unneeded objects",
                view.bytes() >> 20,
                self.bytes >> 20
            )
        })
    }

    /// The commands without their events, when State has reached its quota: events are unbounded in
    /// number, and nothing depends on them.
    pub fn without_events(&self, view: &View, mut commands: Vec<Command>) -> Vec<Command> {
        if view.bytes() >= self.bytes {
            for command in &mut commands {
                if let Command::Write(ops) = command {
                    ops.retain(|op| !matches!(op, Op::Event(_)));
                }
            }
        }
        commands
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Growth {
    /// The bytes that are added; negative when State becomes smaller.
    bytes: i64,
    /// Whether there is a new object.
    creates: bool,
}

fn growth(view: &View, command: &Command) -> Growth {
    match command {
        Command::Write(ops) => {
            let creates = ops.iter().any(|op| match op {
                Op::Put { object, .. } => view.object(object.key()).is_none(),
                Op::Delete { .. } | Op::Event(_) | Op::Refuse(_) => false,
            });
            let bytes = ops.iter().map(|op| match op {
                Op::Put { object, .. } => size(object.bytes()) - stored(view, object.key()),
                Op::Delete { key, .. } => -stored(view, key),
                Op::Event(_) => EVENT_BYTES,
                Op::Refuse(_) => 0,
            });
            Growth { bytes: bytes.sum(), creates }
        }
        Command::Adopt(adopt) => growth_of_commit(view, &adopt.upserts, &adopt.deletes),
        // These modify existing objects, or add a few bytes for each node and commit.
        _ => Growth::default(),
    }
}

/// A commit's objects do not have the status and the other fields that stored objects have.
fn growth_of_commit(view: &View, wanted: &[DesiredObject], deletes: &[Key]) -> Growth {
    let added = wanted
        .iter()
        .map(|desired| (size(desired.object.bytes()) - stored(view, desired.object.key())).max(0));
    let deleted: i64 = deletes.iter().map(|key| stored(view, key)).sum();
    let creates = wanted.iter().any(|desired| view.object(desired.object.key()).is_none());
    Growth { bytes: added.sum::<i64>() - deleted, creates }
}

fn stored(view: &View, key: &Key) -> i64 {
    view.object(key).map_or(0, |object| size(object.bytes()))
}

fn size(bytes: &[u8]) -> i64 {
    i64::try_from(bytes.len()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::ConfigMap;
    use model::{Object, RequestId, Timestamp};
    use serde_json::json;

    use super::*;
    use crate::{Entry, Expect, NewEvent, Part, State};

    fn map(name: &str, kibibytes: usize) -> Object {
        let value = json!({
            "apiVersion": "v1", "kind": "ConfigMap",
            "metadata": { "name": name, "namespace": "shop" },
            "data": { "a": "x".repeat(kibibytes << 10) },
        });
        Object::from_value(&value).unwrap()
    }

    fn put(name: &str, kibibytes: usize) -> Command {
        let object = map(name, kibibytes);
        Command::Write(vec![Op::Put { object, expect: Expect::Any, part: Part::Main }])
    }

    fn delete(name: &str) -> Command {
        let (key, uid) = (Key::of::<ConfigMap>("shop", name), String::new());
        Command::Write(vec![Op::Delete { key, uid, grace_seconds: None }])
    }

    fn stored(maps: &[(&str, usize)]) -> State {
        let mut state = State::default();
        for (n, (name, kibibytes)) in (1..).zip(maps) {
            state.apply(Entry::new(RequestId(n), Timestamp(5), vec![put(name, *kibibytes)]));
        }
        state
    }

    #[test]
    fn state_size_tracks_the_size_of_its_objects() {
        let mut state = stored(&[("a", 100), ("b", 50)]);
        let both = state.view().bytes();
        assert!((150 << 10..160 << 10).contains(&both), "{both}");
        assert_eq!(State::from_snapshot(&state.to_snapshot()).unwrap().view().bytes(), both);
        state.apply(Entry::new(RequestId(7), Timestamp(6), vec![put("a", 1), delete("b")]));
        assert!(state.view().bytes() < 2 << 10, "{}", state.view().bytes());
    }

    /// A full cluster must still be able to delete objects and replace pods.
    #[test]
    fn full_state_rejects_growth_but_allows_shrinking_and_deletion() {
        let state = stored(&[("a", 700), ("b", 700)]);
        let view = state.view();
        let full = Quota::of_mebibytes(1);
        let is_refused = |quota: &Quota, command: Command, purpose| {
            quota.refusal(view, &[command], purpose).is_some()
        };
        for (command, refused, what) in [
            (put("c", 0), true, "a new object, however small"),
            (put("a", 710), true, "an object that grows"),
            (put("a", 700), false, "the same object again"),
            (put("a", 10), false, "an object that shrinks"),
            (delete("a"), false, "a deletion"),
            (Command::Done(7), false, "the end of a delivery"),
        ] {
            assert_eq!(is_refused(&full, command.clone(), Purpose::Content), refused, "{what}");
            assert!(!is_refused(&full, command, Purpose::Upkeep), "{what}, by a controller");
        }
        let with_room = Quota::of_mebibytes(Quota::MEBIBYTES);
        assert!(!is_refused(&with_room, put("c", 900), Purpose::Content));
        let why = full.refusal(view, &[put("c", 0)], Purpose::Content).unwrap();
        assert!(why.contains("stores 1 MiB") && why.contains("raft.stateMebibytesMax"), "{why}");
    }

    #[test]
    fn full_state_drops_events() {
        let event = Op::Event(NewEvent {
            regarding: Key::of::<ConfigMap>("shop", "a"),
            uid: String::new(),
            warning: false,
            reason: "Seen".into(),
            message: "It is there".into(),
            source: "test".into(),
        });
        let Command::Write(mut ops) = put("a", 1) else { panic!() };
        ops.push(event);
        let commands = vec![Command::Write(ops)];
        let state = stored(&[("a", 600), ("b", 600)]);
        let roomy = Quota::of_mebibytes(2).without_events(state.view(), commands.clone());
        assert_eq!(roomy, commands);
        let full = Quota::of_mebibytes(1).without_events(state.view(), commands);
        assert_eq!(full, [put("a", 1)]);
    }
}
