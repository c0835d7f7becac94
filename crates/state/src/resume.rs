//! The State of a cluster that resumes from an older State: from a backup, or from a Raft log that
//! lost its last entries.

use model::{Revision, Timestamp};

use super::{
    apply::{DropMark, State},
    view::{ClusterConfig, View},
};

/// Minimum gap between the old and the new revisions, for a host whose clock went backward.
const AHEAD: u64 = 1_000_000_000;

impl State {
    /// The State of a new cluster that resumes from `view`.
    ///
    /// Agents and clients may have seen later revisions than `view` has, with different content.
    /// The new cluster therefore has a different id, by which agents detect it, and its revisions
    /// start above any that the previous one can have had: a watch from any of those gets 410.
    pub fn resumed(view: &View, cluster_id: &str, at: Timestamp) -> Self {
        let mut view = view.clone();
        view.revision = revision_after(view.revision, at);
        view.applied_at = view.applied_at.max(at);
        view.history.clear();
        if let Some(config) = view.config.take() {
            let cluster_id = cluster_id.to_owned();
            view.config = Some(ClusterConfig { cluster_id, ..(*config).clone() }.into());
        }
        // Receivers drop a notification whose number they have already seen.
        let outbox_next = view.revision.0;
        Self { cooled: DropMark::at(view.revision), view, outbox_next, ..Self::default() }
    }
}

impl View {
    /// The View as a snapshot, without the requests that the log remembers.
    pub fn to_snapshot(&self) -> Vec<u8> {
        State { view: self.clone(), ..State::default() }.to_snapshot()
    }
}

/// The first revision of a cluster that starts at `at`: the microseconds since 1970. No cluster
/// changes a million objects per second for its whole life, so its revisions stay below the clock,
/// and those of a cluster that resumes later are higher.
fn revision_after(before: Revision, at: Timestamp) -> Revision {
    let clock = u64::try_from(at.0).unwrap_or_default().saturating_mul(1000);
    Revision(clock.max(before.0.saturating_add(AHEAD)))
}

#[cfg(test)]
mod tests {
    use model::{Object, RequestId};
    use serde_json::json;

    use super::*;
    use crate::{Command, Entry, Expect, Op, OutboxItem, Outcome, Part};

    const NOW: Timestamp = Timestamp(1_790_000_000_000);

    fn apply(state: &mut State, id: u128, command: Command) {
        let outcomes = state.apply(Entry::new(RequestId(id), NOW, vec![command]));
        assert!(matches!(outcomes[..], [Outcome::Done(_)]), "{outcomes:?}");
    }

    fn config_map(name: &str) -> Object {
        let value = json!({
            "apiVersion": "v1", "kind": "ConfigMap",
            "metadata": { "name": name, "namespace": "shop" },
        });
        Object::from_value(&value).unwrap()
    }

    fn put(name: &str) -> Command {
        let (object, expect) = (config_map(name), Expect::Absent);
        Command::Write(vec![Op::Put { object, expect, part: Part::Main }])
    }

    fn cluster() -> State {
        let mut state = State::default();
        apply(&mut state, 1, Command::Configure(ClusterConfig::with_id("first")));
        apply(&mut state, 2, put("a"));
        state
    }

    /// A client must not watch from a revision that now has different content, and an agent must
    /// not mistake the new cluster for the old one.
    #[test]
    fn restore_changes_the_cluster_id_and_expires_all_earlier_revisions() {
        let mut before = cluster();
        let saved = before.view().to_snapshot();
        apply(&mut before, 3, put("lost"));
        let read = State::from_snapshot(&saved).unwrap();
        let mut after = State::resumed(read.view(), "second", NOW);
        let view = after.view().clone();
        assert_eq!(view.config().unwrap().cluster_id, "second");
        for known in [read.view().revision(), before.view().revision()] {
            assert!(view.revision() > known);
            assert!(view.changes_since(known).is_none(), "{known} gets 410");
        }
        assert_eq!(view.changes_since(view.revision()).unwrap().count(), 0);
        let object = |state: &State| state.view().object(config_map("a").key()).cloned();
        assert_eq!(object(&after), object(&before), "uid and version stay");

        apply(&mut after, 4, put("b"));
        let known = before.view().revision();
        assert!(after.view().changes_since(known).is_none());
        assert_eq!(after.view().changes_since(view.revision()).unwrap().count(), 1);
    }

    #[test]
    fn restore_advances_the_revision_even_if_the_clock_went_back() {
        let first = State::resumed(cluster().view(), "second", NOW);
        let later = State::resumed(cluster().view(), "third", NOW.plus_seconds(1));
        assert!(later.view().revision().0 >= first.view().revision().0 + 1_000_000);
        let back = State::resumed(first.view(), "fourth", Timestamp(5));
        assert_eq!(back.view().revision().0, first.view().revision().0 + AHEAD);
    }

    /// A new notification or note must not reuse the number of an old one and be mistaken for it.
    #[test]
    fn restore_keeps_the_outbox_and_does_not_reuse_its_ids() {
        let mut before = cluster();
        let note = |n: char| {
            let id = model::CommitId::parse(&n.to_string().repeat(40)).unwrap();
            OutboxItem::Note(model::CommitName::new(crate::MAIN_SOURCE, &id))
        };
        apply(&mut before, 3, Command::Enqueue(note('a')));
        let read = State::from_snapshot(&before.view().to_snapshot()).unwrap();
        let mut after = State::resumed(read.view(), "second", NOW);
        apply(&mut after, 4, Command::Enqueue(note('b')));
        let items: Vec<_> = after.view().outbox().map(|(id, item)| (id, item.clone())).collect();
        assert_eq!(items[0], (1, note('a')));
        assert!(items[1].0 > 1_000_000 && items[1].1 == note('b'), "{items:?}");
    }
}
