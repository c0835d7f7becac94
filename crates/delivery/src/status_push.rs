//! The conditions of the main source that say why the remote lacks the status branch, the notes or
//! the recovery record.

use controller_core::condition;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kinds::GitSource;
use model::{Key, Object, ObjectError, Timestamp};
use state::{Command, Expect, MAIN_SOURCE, Op, Part, View};

/// The type of the condition, which exists only while it is false.
const STATUS_PUSHED: &str = "StatusPushed";

/// The write that records the remote's rejection, or removes the record if there is none; `None` if
/// the source is already up to date.
pub fn record(
    view: &View,
    refusal: Option<&str>,
    now: Timestamp,
) -> Result<Option<Command>, ObjectError> {
    let message =
        refusal.map(|refusal| format!("cannot push the status branch and notes: {refusal}"));
    set_condition(view, STATUS_PUSHED, "PushRefused", message, now)
}

/// The same for the reason why the recovery record is not up to date in Git.
pub fn record_recovery(
    view: &View,
    cause: Option<&str>,
    now: Timestamp,
) -> Result<Option<Command>, ObjectError> {
    let message = cause.map(|cause| {
        format!(
            "a rebuild would lack the Secrets and PVCs of operators: {cause}; to accept that, set \
             source.recoveryRecord to false"
        )
    });
    set_condition(view, "RecoveryRecordPushed", "RecoveryRecordNotPushed", message, now)
}

fn set_condition(
    view: &View,
    type_: &str,
    reason: &str,
    message: Option<String>,
    now: Timestamp,
) -> Result<Option<Command>, ObjectError> {
    let Some(live) = view.object(&Key::of::<GitSource>("", MAIN_SOURCE)) else { return Ok(None) };
    let Some(before) = live.view::<GitSource>() else { return Ok(None) };
    let known = before.status.conditions.iter().find(|c| c.type_ == type_);
    if known.map(|known| &known.message) == message.as_ref() {
        return Ok(None);
    }
    let mut source = before.clone();
    let conditions = &mut source.status.conditions;
    match message {
        Some(message) => {
            let refused = Condition {
                type_: type_.to_owned(),
                status: "False".to_owned(),
                reason: reason.to_owned(),
                message,
                last_transition_time: now.to_time(),
                observed_generation: None,
            };
            condition::set(conditions, refused);
        }
        None => conditions.retain(|c| c.type_ != type_),
    }
    let (object, expect) = (Object::of(&source)?, Expect::At(live.revision()));
    Ok(Some(Command::Write(vec![Op::Put { object, expect, part: Part::Status }])))
}

#[cfg(test)]
mod tests {
    use testutil::{Cluster, FIRST};

    use super::*;

    #[test]
    fn push_refused_condition_is_set_once_and_cleared_on_success() {
        let mut cluster = Cluster::web();
        cluster.source(FIRST, true);
        let mut reasons_after = |refusal| {
            let write = record(cluster.state.view(), refusal, Timestamp(0)).unwrap()?;
            cluster.run(write);
            let source = cluster.state.view().get::<GitSource>("", MAIN_SOURCE).unwrap();
            let reasons = source.status.conditions.iter().map(|c| c.reason.as_str());
            Some(reasons.collect::<Vec<_>>().join(" "))
        };
        assert_eq!(reasons_after(None), None);
        assert_eq!(reasons_after(Some("403")).as_deref(), Some("Fetched PushRefused"));
        assert_eq!(reasons_after(Some("403")), None);
        assert_eq!(reasons_after(None).as_deref(), Some("Fetched"));
    }
}
