//! Reports an object whose next step is too large for a log entry.

use controller_core::batch::Batch;
use k8s_openapi::api::{
    apps::v1::{DaemonSet, Deployment, ReplicaSet, StatefulSet},
    batch::v1::Job,
    core::v1::ReplicationController,
};
use model::{Key, Object, Timestamp};
use serde_json::{Value, json};
use state::{Command, ENTRY_BYTES_MAX};

/// The reason of the condition and of the event.
pub const REASON: &str = "TooLarge";

/// The condition that workload controllers remove with their next successful step.
const CONDITION: &str = "ReplicaFailure";

/// An object whose controller planned a command that no log entry can hold.
#[derive(Clone, Copy, Debug)]
pub struct OversizedStep<'a> {
    /// The object.
    pub object: &'a Object,
    /// The controller's name.
    pub controller: &'a str,
    /// The size of the command.
    pub bytes: usize,
}

impl OversizedStep<'_> {
    /// The commands that report the failure: a condition on a workload that does not have it yet,
    /// and a warning event if `with_event`.
    pub fn report(&self, with_event: bool, now: Timestamp) -> Vec<Command> {
        let mut batch = Batch::default();
        if let Some(status) = self.status_with_condition(now) {
            batch.status(self.object, &status);
        }
        if with_event {
            batch.warning(self.object, self.controller, REASON, self.message());
        }
        batch.into_commands()
    }

    fn message(&self) -> String {
        format!(
            "the {} needs to write {} KiB in one step for this object, which exceeds the limit of {} KiB; make \
             the object smaller, for example by moving large values into a ConfigMap",
            self.controller,
            self.bytes.div_ceil(1024),
            ENTRY_BYTES_MAX / 1024
        )
    }

    /// `None` when the kind has no such condition, or the object has it already.
    fn status_with_condition(&self, now: Timestamp) -> Option<Value> {
        if !has_condition(self.object.key()) {
            return None;
        }
        let mut status = self.object.value()["status"].take();
        let mut conditions = status["conditions"].as_array().cloned().unwrap_or_default();
        if conditions.iter().any(|c| c["type"] == CONDITION && c["reason"] == REASON) {
            return None;
        }
        conditions.retain(|condition| condition["type"] != CONDITION);
        conditions.push(json!({
            "type": CONDITION, "status": "True", "reason": REASON, "message": self.message(),
            "lastTransitionTime": now.to_time(),
        }));
        status["conditions"] = conditions.into();
        Some(status)
    }
}

fn has_condition(key: &Key) -> bool {
    key.is::<Deployment>()
        || key.is::<ReplicaSet>()
        || key.is::<ReplicationController>()
        || key.is::<StatefulSet>()
        || key.is::<DaemonSet>()
        || key.is::<Job>()
}
