//! Servers of all releases store the same bytes: the proposer merges, and `apply` compares.

use super::*;

fn web(replicas: u32, selector: &str) -> Object {
    let labels = json!({ "app": selector });
    let containers = json!([{ "name": "web", "image": "web:1" }]);
    object(json!({
        "apiVersion": "apps/v1", "kind": "Deployment",
        "metadata": { "name": "web", "namespace": "shop" },
        "spec": {
            "replicas": replicas, "selector": { "matchLabels": labels },
            "template": { "metadata": { "labels": labels }, "spec": { "containers": containers } },
        },
    }))
}

fn ready(replicas: u32) -> Command {
    let mut value = web(1, "web").value();
    value["status"] = json!({ "replicas": replicas });
    let object = Object::from_value(&value).unwrap();
    write(vec![Op::Put { object, expect: Expect::Any, part: Part::Status }])
}

fn is_outdated(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Refused(Refusal::Outdated { .. }))
}

impl Bench {
    /// The entry of a draft, from the present View.
    fn entry(&mut self, draft: &Draft, format: u16) -> Entry {
        self.requests += 1;
        draft.entry(self.state.view(), RequestId(self.requests), AT, format)
    }

    fn entry_of(&mut self, command: Command) -> Entry {
        self.entry(&Draft::new(vec![command]), LOG_VERSION)
    }

    fn web(&self) -> Value {
        self.stored(web(1, "web").key()).value()
    }
}

/// Servers of two releases must not store different objects because one of them knows fewer fields,
/// kinds or defaults.
#[test]
fn object_merged_by_a_newer_release_is_stored_unchanged() {
    let mut newer = web(1, "web").value();
    newer["spec"]["fromTheFuture"] = json!({ "replicas": 0, "empty": [] });
    newer["spec"].as_object_mut().unwrap().remove("revisionHistoryLimit");
    let future = json!({
        "apiVersion": "apps/v1", "kind": "Swarm",
        "metadata": { "name": "web", "namespace": "shop" }, "spec": { "size": 3 },
    });
    let mut bench = Bench::new();
    for value in [newer, future] {
        let object = Object::from_value(&value).unwrap();
        let (key, part) = (object.key().clone(), Part::Merged(Revision(0)));
        bench.done(write(vec![Op::Put { object, expect: Expect::Any, part }]));
        assert_eq!(bench.stored(&key).value()["spec"], value["spec"]);
        assert!(!bench.stored(&key).uid().is_empty());
    }
}

#[test]
fn outdated_entry_has_no_effect_and_is_retried() {
    let mut bench = Bench::new();
    bench.put(&web(1, "web"));
    let note = config_map("note", "scaled");
    let puts = [&note, &web(2, "web")].map(|object| write(vec![put(object, Expect::Any)]));
    let mut draft = Draft::new(puts.into());
    let late = bench.entry(&draft, LOG_VERSION);
    bench.done(ready(1));
    let before = bench.state.view().clone();

    let outcomes = bench.state.apply(late);
    assert!(outcomes.len() == 2 && outcomes.iter().all(is_outdated), "{outcomes:?}");
    assert_eq!(bench.state.view().digest(), before.digest(), "the first command is taken back");
    assert_eq!(draft.again(&outcomes), Some(before.revision()));

    let again = bench.entry(&draft, LOG_VERSION);
    let outcomes = bench.state.apply(again);
    assert_eq!(draft.again(&outcomes), None);
    assert_eq!(bench.web()["spec"]["replicas"], 2);
    assert_eq!(bench.web()["status"], json!({ "replicas": 1 }));
    assert_eq!(bench.stored(note.key()).value()["data"]["text"], "scaled");
}

#[test]
fn writer_that_always_conflicts_eventually_succeeds() {
    let mut bench = Bench::new();
    bench.put(&web(1, "web"));
    let mut draft = Draft::new(vec![write(vec![put(&web(2, "web"), Expect::Any)])]);
    let attempts = (1..100).find(|replicas| {
        let late = bench.entry(&draft, LOG_VERSION);
        bench.done(ready(*replicas));
        draft.again(&bench.state.apply(late)).is_none()
    });
    assert_eq!(attempts, Some(9));
    assert_eq!(bench.web()["spec"]["replicas"], 2);
    assert_eq!(bench.web()["status"], json!({ "replicas": 9 }));
}

#[test]
fn commit_tolerates_concurrent_status_updates_but_no_other_changes() {
    let mut bench = Bench::new();
    bench.done(adopt('a', None, &[web(1, "web")], 0, 1));
    let late = bench.entry_of(adopt('b', Some('a'), &[web(2, "web")], 0, 1));
    bench.done(ready(1));
    assert!(matches!(bench.state.apply(late)[..], [Outcome::Done(_)]));
    assert_eq!(bench.web()["spec"]["replicas"], 2);
    assert_eq!(bench.web()["status"], json!({ "replicas": 1 }));

    let late = bench.entry_of(adopt('c', Some('b'), &[web(3, "web")], 0, 1));
    let mut held = bench.web();
    held["metadata"]["finalizers"] = json!(["example.org/hold"]);
    bench.put(&Object::from_value(&held).unwrap());
    assert!(is_outdated(&bench.state.apply(late)[0]));
    assert_eq!(bench.state.view().head().unwrap().commit, commit('b'));
}

/// A change that one release rejects must not be stored by another.
#[test]
fn immutable_fields_are_validated_by_the_proposer() {
    let mut bench = Bench::new();
    bench.done(adopt('a', None, &[web(1, "web")], 0, 1));
    let other = web(1, "other");
    let changes = [write(vec![put(&other, Expect::Any)]), adopt('b', Some('a'), &[other], 0, 1)];
    for change in changes {
        let entry = bench.entry_of(change.clone());
        assert!(!serde_json::to_string(&entry).unwrap().contains("containers"), "{entry:?}");
        assert!(bench.refused(change).contains("spec.selector"));
    }
}

#[test]
fn unmerged_built_in_objects_are_rejected_at_apply_time() {
    let mut bench = Bench::new();
    let (node, labels, status) = (NodeName::new("n1"), Default::default(), json!({}));
    let unmerged = [
        write(vec![put(&web(1, "web"), Expect::Absent)]),
        adopt('a', None, &[], 0, 1),
        Command::ObserveNode { node, labels, status, pod_range: String::new(), merged: None },
    ];
    for (command, id) in unmerged.into_iter().zip(100..) {
        let entry = Entry { version: 4, ..Entry::new(RequestId(id), AT, vec![command]) };
        assert!(is_outdated(&bench.state.apply(entry)[0]));
    }
    assert!(bench.state.view().is_empty());
}

/// During an update, entries and snapshots stay readable for servers of the older release.
#[test]
fn entries_and_snapshots_use_a_version_that_all_servers_can_read() {
    let written = |state: &State| {
        serde_json::from_slice::<Value>(&state.to_snapshot()).unwrap()["version"].clone()
    };
    let mut bench = Bench::new();
    for (format, version) in [(1, 1), (2, 2), (3, 2), (4, 4), (5, 5), (6, 6)] {
        let puts = [web(format.into(), "web"), web(1, "other")];
        let draft = Draft::new(puts.map(|web| write(vec![put(&web, Expect::Any)])).into());
        let entry = bench.entry(&draft, format);
        let text = serde_json::to_string(&entry).unwrap();
        assert_eq!(entry.version, version);
        assert_eq!(text.contains("\"merged\""), version >= 2);
        assert_eq!(text.contains("\"refuse\""), version >= 4);
        bench.state.apply(entry);
        assert_eq!(written(&bench.state), version);
        assert_eq!(written(&State::from_snapshot(&bench.state.to_snapshot()).unwrap()), version);
    }
}

/// The log covers everything that `apply` generates: uids, addresses, events, the selector of a
/// Job, custom resources. Never regenerate the log or the digest: a different result needs a new
/// log version.
#[test]
fn a_log_of_version_4_gives_the_same_state_in_every_release() {
    let mut state = State::default();
    for line in include_str!("version-4.jsonl").lines() {
        let outcomes = state.apply(Entry::read(line.as_bytes()).unwrap());
        assert!(matches!(outcomes[..], [Outcome::Done(_)]), "{line}: {outcomes:?}");
    }
    assert_eq!(state.view().revision(), Revision(25));
    assert_eq!(state.view().digest(), 2_757_110_363_815_643_761);
}
