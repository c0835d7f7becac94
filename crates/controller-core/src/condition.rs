//! Status conditions and their transition times.

pub use health::WAITING;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;

/// Replaces the condition of the same type, or adds it.
pub fn set(all: &mut Vec<Condition>, new: Condition) {
    let new = since(all, new);
    match all.iter_mut().find(|condition| condition.type_ == new.type_) {
        Some(condition) => *condition = new,
        None => all.push(new),
    }
}

/// Keeps the transition time of the earlier condition if the status is the same.
pub fn since(before: &[Condition], mut new: Condition) -> Condition {
    let same = before.iter().find(|c| c.type_ == new.type_ && c.status == new.status);
    if let Some(same) = same {
        new.last_transition_time = same.last_transition_time.clone();
    }
    new
}
