//! Collects the changes that one controller makes in one step, so that they are applied atomically.

use std::collections::BTreeSet;

use k8s_openapi::{
    Metadata, Resource,
    apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference},
};
use model::{Key, Object, Timestamp, fnv1a, fnv1a_from, name_suffix};
use serde::Serialize;
use state::{Command, Expect, NewEvent, Op, Part, View};

use crate::{ReconcileResult, size};

/// Longest prefix of a generated name, so that prefix and suffix fit 63 characters.
pub const PREFIX_MAX: usize = 58;

/// The operations of one step, in order.
#[derive(Debug, Default)]
pub struct Batch {
    ops: Vec<Op>,
    put: BTreeSet<Key>,
    /// The approximate size of the operations in the Raft log.
    bytes: usize,
    /// The approximate number of bytes that the operations add to State.
    added_bytes: usize,
    /// The bytes below the storage quota before this step; `None` for a step that creates no pods.
    free_bytes: Option<u64>,
}

impl Batch {
    /// An empty step that may add this many bytes until State reaches the storage quota.
    pub fn with_free_bytes(free_bytes: u64) -> Self {
        Self { free_bytes: Some(free_bytes), ..Self::default() }
    }

    /// Whether further objects must wait for the next step, so that this one fits in a log entry.
    pub fn is_full(&self) -> bool {
        self.bytes >= size::STEP_BYTES_MAX
    }

    /// Whether State has reached the storage quota once this step is applied.
    pub fn reaches_quota(&self) -> bool {
        self.free_bytes.is_some_and(|free| self.added_bytes as u64 >= free)
    }

    /// Whether the step creates an object of this kind.
    pub fn creates<T: Resource>(&self) -> bool {
        self.ops.iter().any(|op| {
            matches!(op, Op::Put { object, expect: Expect::Absent, .. } if object.key().is::<T>())
        })
    }

    fn add(&mut self, op: Op) {
        self.bytes += size::op_bytes(&op);
        self.added_bytes += size::added_bytes(&op);
        self.ops.push(op);
    }

    /// Stores a new object with the initial status of its kind.
    pub fn create<T>(&mut self, typed: &T)
    where
        T: Resource + Metadata<Ty = ObjectMeta> + Serialize,
    {
        self.put_new(object(typed));
    }

    /// Like [`create`](Self::create), for an [`Object`].
    pub fn put_new(&mut self, object: Object) {
        self.push(kinds::create(&object), Expect::Absent, Part::Main);
    }

    /// Puts operations before all others of the step.
    pub fn first(&mut self, ops: Vec<Op>) {
        self.ops.splice(0..0, ops);
    }

    /// Replaces everything but the status of an object, provided it has not changed since `live`.
    pub fn update<T>(&mut self, live: &Object, typed: &T)
    where
        T: Resource + Metadata<Ty = ObjectMeta> + Serialize,
    {
        self.push(object(typed), Expect::At(live.revision()), Part::Main);
    }

    /// Replaces an object of any kind as [`update`](Self::update) does.
    pub fn replace(&mut self, live: &Object, value: &serde_json::Value) {
        let object = Object::from_value(value)
            .unwrap_or_else(|e| panic!("controller wrote an invalid object: {e}"));
        self.push(object, Expect::At(live.revision()), Part::Main);
    }

    /// Replaces the status of an object, provided it has not changed since `live`.
    pub fn status(&mut self, live: &Object, status: &impl Serialize) {
        let status = serde_json::to_value(status).unwrap_or_default();
        // A status write needs only the object's identity and status, so the Raft log carries no
        // spec.
        let key = live.key();
        let mut value = serde_json::json!({
            "apiVersion": live.api_version(), "kind": key.kind.kind,
            "metadata": { "name": key.name }, "status": status,
        });
        if !key.namespace.is_empty() {
            value["metadata"]["namespace"] = key.namespace.as_str().into();
        }
        let object = Object::from_value(&value)
            .unwrap_or_else(|e| panic!("controller wrote an invalid object: {e}"));
        self.push(object, Expect::At(live.revision()), Part::Status);
    }

    fn push(&mut self, object: Object, expect: Expect, part: Part) {
        if self.put.insert(object.key().clone()) {
            self.add(Op::Put { object, expect, part });
        } else if part == Part::Status {
            // The first operation on an object changes its revision, so later ones do not check it.
            self.add(Op::Put { object, expect: Expect::Any, part });
        } else {
            self.put_first(object);
        }
    }

    /// Makes a put the first operation on its object, in place of an earlier put of the same part:
    /// a proposer merges it with the stored object, and not with the result of other operations.
    fn put_first(&mut self, next: Object) {
        let first = self.ops.iter_mut().enumerate().find_map(|(index, op)| match op {
            Op::Put { object, expect, part } if object.key() == next.key() => {
                Some((index, object, expect, *part))
            }
            _ => None,
        });
        match first {
            Some((index, _, expect, Part::Status)) => {
                let expect = std::mem::replace(expect, Expect::Any);
                let put = Op::Put { object: next, expect, part: Part::Main };
                self.bytes += size::op_bytes(&put);
                self.ops.insert(index, put);
            }
            Some((_, object, ..)) => *object = next,
            None => unreachable!("`put` has only the keys of puts"),
        }
    }

    /// Deletes an object after its own grace period.
    pub fn delete(&mut self, live: &Object) {
        self.delete_after(live, None);
    }

    /// Deletes an object after `grace_seconds`, or else after its own grace period.
    pub fn delete_after(&mut self, live: &Object, grace_seconds: Option<i64>) {
        let (key, uid) = (live.key().clone(), live.uid().to_owned());
        self.add(Op::Delete { key, uid, grace_seconds });
    }

    /// Records an event for users.
    pub fn event(&mut self, about: &Object, source: &str, reason: &str, message: String) {
        self.new_event(about, source, false, reason, message);
    }

    /// Records a warning for users.
    pub fn warning(&mut self, about: &Object, source: &str, reason: &str, message: String) {
        self.new_event(about, source, true, reason, message);
    }

    fn new_event(
        &mut self,
        about: &Object,
        source: &str,
        warning: bool,
        reason: &str,
        message: String,
    ) {
        self.record_event(NewEvent {
            regarding: about.key().clone(),
            uid: about.uid().to_owned(),
            warning,
            reason: reason.to_owned(),
            message,
            source: source.to_owned(),
        });
    }

    /// Records an event built by the caller.
    pub fn record_event(&mut self, event: NewEvent) {
        self.add(Op::Event(event));
    }

    /// One command with all operations; empty without operations.
    pub fn into_commands(self) -> Vec<Command> {
        if self.ops.is_empty() { Vec::new() } else { vec![Command::Write(self.ops)] }
    }

    /// A plan whose only command has all operations.
    pub fn into_result(self, wake_at: Option<Timestamp>) -> ReconcileResult {
        ReconcileResult { commands: self.into_commands(), wake_at, ..ReconcileResult::default() }
    }
}

/// The object of a typed value.
pub fn object<T>(typed: &T) -> Object
where
    T: Resource + Metadata<Ty = ObjectMeta> + Serialize,
{
    Object::of(typed).unwrap_or_else(|e| panic!("controller wrote an invalid object: {e}"))
}

/// The reference to the owner that controls an object.
pub fn controlled_by(owner: &Object) -> OwnerReference {
    OwnerReference {
        api_version: owner.api_version().to_owned(),
        kind: owner.key().kind.kind.to_string(),
        name: owner.key().name.to_string(),
        uid: owner.uid().to_owned(),
        controller: Some(true),
        block_owner_deletion: Some(true),
    }
}

/// An unused name for this kind and namespace: `prefix` plus five characters derived from the
/// owner, the revision and `nth`, so that the same View gives the same name on every server.
pub fn fresh_name(view: &View, kind: &Key, owner: &Object, prefix: &str, nth: usize) -> String {
    let prefix = &prefix[..prefix.floor_char_boundary(PREFIX_MAX)];
    let seed = fnv1a_from(fnv1a(owner.uid().as_bytes()), &view.revision().0.to_le_bytes());
    let seed = fnv1a_from(seed, &(nth as u64).to_le_bytes());
    (0u64..)
        .map(|attempt| format!("{prefix}{}", name_suffix(fnv1a_from(seed, &attempt.to_le_bytes()))))
        .find(|name| view.object(&Key::new(kind.kind.clone(), &kind.namespace, name)).is_none())
        .unwrap_or_default()
}
