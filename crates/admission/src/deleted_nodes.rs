//! Denies access to nodes that a user deleted: their earlier certificates are no longer valid.
//!
//! A ConfigMap in `kube-system` records the time of each deletion for as long as an earlier
//! certificate can be valid. A node that rejoins gets a new certificate, which is valid.

use k8s_openapi::{
    api::core::v1::{ConfigMap, Node},
    jiff,
};
use model::{Key, NodeName, Object, Timestamp};
use serde_json::{Value, json};
use state::{Expect, Op, Part, View};

/// The namespace and the name of the ConfigMap.
pub const RECORD: (&str, &str) = ("kube-system", "mainstay-deleted-nodes");

/// The prefix of a node's name in its certificate.
const USER: &str = "system:node:";

/// How long a deletion is recorded, in seconds: the 90-day certificate lifetime plus a margin.
const KEPT_SECONDS: i64 = 100 * 86_400;

/// The operation that records the deletion of a node; `None` for an object that is not a node with
/// an agent.
pub fn record(view: &View, node: &Object, now: Timestamp) -> Option<Op> {
    node.view::<Node>().filter(|node| state::has_agent(node))?;
    let (namespace, name) = RECORD;
    let live = view.object(&Key::of::<ConfigMap>(namespace, name));
    let mut value = live.map_or_else(
        || {
            json!({
                "apiVersion": "v1", "kind": "ConfigMap",
                "metadata": { "name": name, "namespace": namespace },
            })
        },
        Object::value,
    );
    let mut data = value["data"].take().as_object().cloned().unwrap_or_default();
    data.retain(|_, at| time(at).is_some_and(|at| at.plus_seconds(KEPT_SECONDS) > now));
    data.insert(node.key().name.to_string(), now.to_string().into());
    value["data"] = Value::Object(data);
    // This cannot fail: the value is a ConfigMap of State, or a new one.
    let object = Object::from_value(&value).ok()?;
    let expect = live.map_or(Expect::Absent, |live| Expect::At(live.revision()));
    Some(Op::Put { object, expect, part: Part::Main })
}

/// The time at which a node with this name was last deleted.
pub fn deleted_at(view: &View, node: &NodeName) -> Option<Timestamp> {
    let (namespace, name) = RECORD;
    let record: &ConfigMap = view.get(namespace, name)?;
    time(&record.data.as_ref()?.get(node.as_str())?.as_str().into())
}

fn time(text: &Value) -> Option<Timestamp> {
    let at: jiff::Timestamp = text.as_str()?.parse().ok()?;
    Some(Timestamp(at.as_millisecond()))
}

/// The earliest issue time at which a new certificate for the node is valid: certificates have a
/// resolution of one second, and the clocks of two servers may differ.
pub fn issue_at(view: &View, node: &NodeName, now: Timestamp) -> Timestamp {
    deleted_at(view, node).map_or(now, |deleted| now.max(deleted.plus_seconds(1)))
}

/// Whether a user is a node that was deleted after its certificate was issued.
pub fn is_shut_out(view: &View, user: &str, issued_at: Timestamp) -> bool {
    let deleted = user.strip_prefix(USER).and_then(|node| deleted_at(view, &NodeName::new(node)));
    deleted.is_some_and(|deleted| issued_at.0 / 1000 <= deleted.0 / 1000)
}

#[cfg(test)]
mod tests {
    use model::RequestId;
    use state::{Command, Entry, Outcome, State};

    use super::*;

    const NOW: Timestamp = Timestamp(1_790_000_000_700);

    fn apply(state: &mut State, id: u128, command: Command) {
        let outcomes = state.apply(Entry::new(RequestId(id), NOW, vec![command]));
        assert!(matches!(outcomes[..], [Outcome::Done(_)]), "{outcomes:?}");
    }

    fn node(name: &str) -> Object {
        let value = json!({ "apiVersion": "v1", "kind": "Node", "metadata": { "name": name } });
        Object::from_value(&value).unwrap()
    }

    /// Guards against a stolen certificate of a deleted node opening a session, and against a
    /// rejoined node being denied one.
    #[test]
    fn only_certificates_issued_before_node_deletion_are_rejected() {
        let mut state = State::default();
        let is_out = |state: &State, user: &str, at| is_shut_out(state.view(), user, at);
        assert!(!is_out(&state, "system:node:a", NOW));
        let op = record(state.view(), &node("a"), NOW).unwrap();
        apply(&mut state, 1, Command::Write(vec![op]));
        for before in [NOW, NOW.plus_seconds(-86_400), Timestamp(NOW.0 + 200)] {
            assert!(is_out(&state, "system:node:a", before), "{before}");
        }
        for other in ["system:node:b", "a", "system:node:", "mainstay:server"] {
            assert!(!is_out(&state, other, NOW), "{other}");
        }
        // The clock of the server that the node rejoins through is behind.
        let again = issue_at(state.view(), &NodeName::new("a"), NOW.plus_seconds(-5));
        assert!(!is_out(&state, "system:node:a", again));
        assert_eq!(issue_at(state.view(), &NodeName::new("b"), NOW), NOW);
    }

    #[test]
    fn deleted_node_record_drops_expired_entries() {
        let mut state = State::default();
        for (id, name, days) in [(1, "old", -101), (2, "a", -99), (3, "b", 0)] {
            let op = record(state.view(), &node(name), NOW.plus_seconds(days * 86_400)).unwrap();
            apply(&mut state, id, Command::Write(vec![op]));
        }
        let known = |name| deleted_at(state.view(), &NodeName::new(name)).is_some();
        assert_eq!(["old", "a", "b"].map(known), [false, true, true]);
        let config_map = json!({
            "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "name": "a", "namespace": "b" },
        });
        let config_map = Object::from_value(&config_map).unwrap();
        assert_eq!(record(state.view(), &config_map, NOW), None);
    }
}
