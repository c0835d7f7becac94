//! The recent events of the cluster, as Kubernetes words them.

use k8s_openapi::api::core::v1::Event;
use model::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use state::View;

use crate::Crash;

/// One line of `mainstay events`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct EventLine {
    /// When the event last happened (RFC 3339).
    pub last: String,
    /// The type of the event: `Normal` or `Warning`.
    #[serde(rename = "type")]
    pub type_: String,
    /// The reason for the event, in one word.
    pub reason: String,
    /// The object that the event is about, for example `Pod shop/web-1`.
    pub object: String,
    /// How often the event happened.
    pub count: u64,
    /// The event in one sentence.
    pub message: String,
    /// For the event `Crashed`: the container, its exit code and its last output.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub crash: Option<Crash>,
    /// Whether the message only repeats the state of a container, such as `Error:
    /// ImagePullBackOff`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub state_only: bool,
}

/// The events of one namespace, or of all namespaces; the latest event is last, as in `kubectl
/// events`.
pub fn events(view: &View, namespace: Option<&str>) -> Vec<EventLine> {
    let mut found: Vec<(Option<Timestamp>, EventLine)> =
        view.list::<Event>(namespace).map(|(_, event)| (at(event), line(event))).collect();
    found.sort_by(|a, b| (a.0, &a.1.object).cmp(&(b.0, &b.1.object)));
    found.into_iter().map(|(_, line)| line).collect()
}

fn at(event: &Event) -> Option<Timestamp> {
    let last = event.last_timestamp.as_ref().map(Timestamp::from);
    last.or_else(|| event.event_time.as_ref().map(Timestamp::from))
}

fn line(event: &Event) -> EventLine {
    let about = &event.involved_object;
    let (kind, name) = (about.kind.as_deref(), about.name.as_deref());
    let name = match about.namespace.as_deref() {
        Some(namespace) if !namespace.is_empty() => {
            format!("{namespace}/{}", name.unwrap_or_default())
        }
        _ => name.unwrap_or_default().to_owned(),
    };
    let message = event.message.as_deref().unwrap_or_default();
    EventLine {
        crash: Crash::of_event(message).filter(|_| event.reason.as_deref() == Some("Crashed")),
        state_only: message
            .strip_prefix("Error: ")
            .is_some_and(|state| state.chars().all(char::is_alphanumeric)),
        last: at(event).map(|at| at.to_string()).unwrap_or_default(),
        type_: event.type_.clone().unwrap_or_default(),
        reason: event.reason.clone().unwrap_or_default(),
        object: format!("{} {name}", kind.unwrap_or_default()),
        count: u64::try_from(event.count.unwrap_or(1)).unwrap_or(1),
        message: message.to_owned(),
    }
}
