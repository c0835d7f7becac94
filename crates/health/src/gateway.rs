//! The health of Gateways and their routes, from the conditions that their controller wrote.

use kinds::networking::gateway::{DEDICATED_ADDRESS, Gateway, GrpcRoute, HttpRoute};
use model::Object;
use serde_json::Value;

use crate::value::Health;

/// The health of a Gateway or a route; `None` for an object of another kind.
pub(crate) fn of_status(object: &Object) -> Option<Health> {
    let key = object.key();
    let (part, place) = match () {
        () if key.is::<Gateway>() => ("listeners", "not served by any node"),
        () if key.is::<HttpRoute>() || key.is::<GrpcRoute>() => {
            ("parents", "none of the referenced Gateways exists")
        }
        () => return None,
    };
    let status = object.value().get("status").cloned().unwrap_or_default();
    let parts: Vec<&Value> = status[part].as_array().into_iter().flatten().collect();
    if parts.is_empty() {
        return Some(Health::new(0, 1, "Pending", place));
    }
    let conditions = parts.into_iter().chain([&status]).flat_map(|part| {
        let conditions = part["conditions"].as_array();
        conditions.into_iter().flatten()
    });
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    // The most precise condition comes first; `Programmed` only repeats the others.
    let mut wrong: Vec<&Value> = conditions
        .filter(|condition| condition["type"] != "Conflicted" && condition["status"] != "True")
        // A Gateway that shares the addresses of nodes still serves its routes.
        .filter(|condition| condition["type"] != DEDICATED_ADDRESS)
        .collect();
    wrong.sort_by_key(|condition| condition["type"] == "Programmed");
    Some(match wrong.first() {
        Some(condition) => Health::fault(&text(&condition["reason"]), &text(&condition["message"])),
        None => Health::healthy("Answers"),
    })
}
