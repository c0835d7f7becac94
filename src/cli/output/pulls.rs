//! The images that nodes are pulling, from the Events of their pods.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::cli::{Error, client::Client};

/// The reasons of the Events with which a pull begins and ends.
const BEGIN: &str = "Pulling";
const ENDS: [&str; 2] = ["Pulled", "Failed"];

/// The name of each pod that is waiting for an image, with its node's message.
pub(crate) async fn under_way(client: &Client) -> Result<Vec<(String, String)>, Error> {
    let mut events = Vec::new();
    for reason in [BEGIN].into_iter().chain(ENDS) {
        let path = format!("/api/v1/events?fieldSelector=reason%3D{reason}");
        let list: Value = client.get(&path).await?;
        events.extend(list["items"].as_array().into_iter().flatten().cloned());
        if events.is_empty() {
            break;
        }
    }
    Ok(unfinished(events))
}

/// The pods whose newest Event begins a pull.
fn unfinished(mut events: Vec<Value>) -> Vec<(String, String)> {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    events.sort_by_cached_key(|e| text(&e["metadata"]["resourceVersion"]).parse::<u64>().ok());
    let mut newest = BTreeMap::new();
    for event in &events {
        let pod = &event["involvedObject"];
        newest.insert((text(&pod["namespace"]), text(&pod["name"])), event);
    }
    let begun = newest.into_iter().filter(|(_, event)| event["reason"] == BEGIN);
    begun.map(|((_, pod), event)| (pod, text(&event["message"]))).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn image_pull_is_in_progress_until_a_pulled_or_failed_event() {
        let event = |(revision, pod, reason): (&str, &str, &str)| {
            json!({"metadata": {"resourceVersion": revision}, "involvedObject": {"name": pod},
                "reason": reason, "message": format!("{reason} image")})
        };
        let events =
            [("9", "a", BEGIN), ("12", "b", BEGIN), ("10", "a", "Pulled"), ("11", "b", "Failed")];
        assert_eq!(unfinished(events.map(event).into()), [("b".into(), "Pulling image".into())]);
    }
}
