//! Deletes old events.

use std::collections::BTreeSet;

use controller_core::{Controller, Inputs, ReconcileResult, batch::Batch};
use k8s_openapi::api::core::v1::Event;
use kinds::{Commit, container_output::CRASHED};
use model::{GroupKind, Key, Object, Timestamp};
use state::{Change, View};

/// Seconds for which the output that explains a rollback is kept, since Git does not have it.
const EVIDENCE_SECONDS: i64 = 7 * 86_400;

/// Deletes every event after its lifetime.
pub(crate) const CONTROLLER: Controller =
    Controller { name: "event-ttl-controller", affected, all, reconcile };

fn all(view: &View) -> BTreeSet<Key> {
    view.of_kind(&GroupKind::of::<Event>(), None).map(|o| o.key().clone()).collect()
}

fn affected(change: &Change, view: &View) -> BTreeSet<Key> {
    if change.key.is::<Event>() {
        controller_core::still(&change.key, view)
    } else {
        BTreeSet::new()
    }
}

fn reconcile(view: &View, key: &Key, inputs: &Inputs<'_>) -> ReconcileResult {
    let Some(object) = view.object(key) else { return ReconcileResult::default() };
    let Some(last) = last_recorded(object) else { return ReconcileResult::default() };
    let over = last.plus_seconds(inputs.timing.event_ttl_seconds);
    if over > inputs.now {
        return ReconcileResult { wake_at: Some(over), ..ReconcileResult::default() };
    }
    let kept_until = last.plus_seconds(EVIDENCE_SECONDS);
    if kept_until > inputs.now && is_evidence(view, object) {
        return ReconcileResult { wake_at: Some(kept_until), ..ReconcileResult::default() };
    }
    let mut batch = Batch::default();
    batch.delete(object);
    batch.into_result(None)
}

/// Whether an event has the output of a pod that made a rollout fail.
fn is_evidence(view: &View, object: &Object) -> bool {
    let event = object.view::<Event>().filter(|event| event.reason.as_deref() == Some(CRASHED));
    let Some(pod) = event.and_then(|event| event.involved_object.name.as_deref()) else {
        return false;
    };
    let start = format!("pod {pod}: {CRASHED}: ");
    let failures =
        view.list::<Commit>(None).filter_map(|(_, commit)| commit.status.failure.as_ref());
    failures.flat_map(|failure| &failure.evidence).any(|line| line.starts_with(&start))
}

fn last_recorded(object: &Object) -> Option<Timestamp> {
    let event = object.view::<Event>()?;
    let last = event.last_timestamp.as_ref().map(Timestamp::from);
    let time = event.event_time.as_ref().map(Timestamp::from);
    let again = event.series.as_ref().and_then(|s| s.last_observed_time.as_ref());
    let born = object.meta().creation_timestamp.as_ref().map(Timestamp::from);
    last.max(time).max(again.map(Timestamp::from)).max(born)
}
