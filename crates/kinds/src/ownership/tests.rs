use serde_json::json;

use super::{schema::Schema, *};

/// An object as it is stored, and the manifest that it came from.
struct Stored {
    live: Object,
    manifest: WrittenFields,
}

fn object(value: &Value) -> Object {
    Object::from_value(value).unwrap()
}

fn widget(spec: Value) -> Value {
    json!({ "apiVersion": "example.org/v1", "kind": "Widget", "metadata": { "name": "a" }, "spec": spec })
}

fn deployment(env: Value) -> Value {
    let pod =
        json!({ "spec": { "containers": [{ "name": "web", "image": "web:1", "env": env }] } });
    json!({ "apiVersion": "apps/v1", "kind": "Deployment", "metadata": { "name": "a" }, "spec": { "template": pod } })
}

impl Stored {
    fn new(manifest: &Value) -> Self {
        Self { live: object(manifest), manifest: WrittenFields::of(manifest) }
    }

    /// Writes a new spec; returns the spec that is committed, if any.
    fn write(&mut self, author: Author<'_>, spec: Value) -> Option<Value> {
        let (mut stored, mut next) = (self.live.value(), self.live.value());
        next["spec"] = spec;
        let schema = Schema::named(self.live.api_version(), &self.live.key().kind.kind);
        let write = split(&self.live, &object(&next), schema, author);
        write.apply_runtime_changes(&mut stored);
        self.live = object(&stored);
        write.commit.map(|[_, mut after]| after["spec"].take())
    }

    fn controller_writes(&mut self, spec: Value) -> Option<Value> {
        self.write(Author::Controller { user: "operator", manifest: &self.manifest.clone() }, spec)
    }

    fn person_writes(&mut self, spec: Value) -> Option<Value> {
        self.write(Author::Person { sent: &WrittenFields::ALL }, spec)
    }

    /// The spec after a commit of this manifest.
    fn after_commit(&self, mut next: Value) -> Value {
        let written = WrittenFields::of(&next);
        carry_over(&self.live, &mut next, &written);
        let first = next.clone();
        carry_over(&self.live, &mut next, &WrittenFields::ALL);
        assert_eq!(next, first, "the second call changes nothing");
        next["spec"].take()
    }
}

#[test]
fn unset_and_empty_fields_survive_commits_until_the_manifest_sets_them() {
    let mut stored = Stored::new(&widget(json!({ "size": 1, "token": "", "caBundle": "Cg==" })));
    assert_eq!(
        stored.controller_writes(
            json!({ "size": 1, "token": "t", "caBundle": "c", "a": { "b": 1 } })
        ),
        None
    );
    assert_eq!(
        stored.after_commit(widget(json!({ "size": 2, "token": "", "caBundle": "git" }))),
        json!({ "size": 2, "token": "t", "caBundle": "git", "a": { "b": 1 } })
    );
}

#[test]
fn only_the_change_of_a_manifest_value_is_committed() {
    let mut stored = Stored::new(&widget(json!({ "size": 1 })));
    assert_eq!(
        stored.controller_writes(json!({ "size": 2, "token": "t" })),
        Some(json!({ "size": 2 }))
    );
}

#[test]
fn default_is_a_manifest_value_only_if_it_was_written() {
    let mut stored = Stored::new(&widget(json!({ "size": 1, "mode": "default" })));
    let spec = json!({ "size": 1, "mode": "fast" });
    assert!(stored.controller_writes(spec.clone()).is_some());
    stored.manifest = WrittenFields::of(&widget(json!({ "size": 1 })));
    assert_eq!(stored.controller_writes(spec), None);
    let mut next = widget(json!({ "size": 2, "mode": "default" }));
    assert_eq!(stored.after_commit(next.clone())["mode"], "default");
    carry_over(&stored.live, &mut next, &stored.manifest);
    assert_eq!(next["spec"]["mode"], "fast");
}

#[test]
fn round_trip_through_go_types_is_no_change() {
    let spec = json!({ "every": "1h", "off": false, "limits": { "cpu": 0.5 }, "version": "1.10" });
    let mut stored = Stored::new(&widget(spec.clone()));
    let encoded =
        |version| json!({ "every": "1h0m0s", "limits": { "cpu": "500m" }, "version": version });
    assert_eq!(stored.controller_writes(encoded("1.10")), None);
    assert_eq!(stored.live.value()["spec"], spec);
    assert!(stored.controller_writes(encoded("1.1")).is_some());
}

#[test]
fn field_goes_with_its_block_and_never_moves_to_another_item() {
    let spec = json!({ "backup": { "to": "s3" }, "users": [{ "id": 1 }] });
    let filled =
        json!({ "backup": { "to": "s3", "days": 7 }, "users": [{ "id": 1, "admin": true }] });
    let mut stored = Stored::new(&widget(spec.clone()));
    assert_eq!(stored.controller_writes(filled.clone()), None);
    assert_eq!(stored.after_commit(widget(spec)), filled);
    let other = json!({ "users": [{ "id": 2 }] });
    assert_eq!(stored.after_commit(widget(other.clone())), other);
}

#[test]
fn person_clears_without_a_commit_and_commits_only_own_values() {
    let mut stored = Stored::new(&widget(json!({ "size": 1 })));
    stored.controller_writes(json!({ "size": 1, "a": 1, "b": 1, "map": {} }));
    assert_eq!(
        stored.person_writes(json!({ "size": 1, "a": 2, "b": 1, "map": { "c": 1 } })),
        Some(json!({ "size": 1, "a": 2, "map": { "c": 1 } }))
    );
    assert_eq!(stored.person_writes(json!({ "size": 1 })), None);
    assert_eq!(stored.live.value()["spec"], json!({ "size": 1 }));
    assert!(RuntimeFields::of(&stored.live).is_empty());
}

#[test]
fn pod_spec_needs_a_commit_except_for_restart_markers() {
    let variable = |name: &str| json!({ "name": name, "value": "1" });
    let manifest = deployment(json!([variable("MODE")]));
    let mut stored = Stored::new(&manifest);
    let with = |a, b| deployment(json!([variable("MODE"), a, b]))["spec"].take();
    let marked = with(variable("STAKATER_Z"), variable("STAKATER_A"));
    assert_eq!(stored.controller_writes(marked.clone()), None);
    assert_eq!(stored.after_commit(manifest), marked);
    let secret = json!({ "name": "STAKATER_A", "valueFrom": { "secretKeyRef": { "name": "s", "key": "k" } } });
    for other in [secret, variable("LD_PRELOAD")] {
        assert!(stored.controller_writes(with(variable("STAKATER_Z"), other)).is_some());
    }
}

#[test]
fn write_between_validation_and_apply_is_not_lost() {
    let mut stored = Stored::new(&widget(json!({ "size": 1 })));
    stored.controller_writes(json!({ "size": 1, "renewed": 1, "removed": 1 }));
    let mut next = widget(json!({ "size": 2 }));
    carry_over(&stored.live, &mut next, &stored.manifest);
    stored.controller_writes(json!({ "size": 1, "renewed": 2, "added": 1 }));
    carry_over(&stored.live, &mut next, &WrittenFields::ALL);
    assert_eq!(next["spec"], json!({ "size": 2, "renewed": 2, "added": 1 }));
}
