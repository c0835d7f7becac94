//! Records changes to cluster trust: nodes that join, certificate renewals, servers that are added
//! or removed, and backups that contain all keys.
//!
//! Each action produces a line in the server's log, an annotation in the audit log, and an Event.

use std::net::SocketAddr;

use apiserver::AuditAction;
use axum::{Extension, extract::ConnectInfo};
use k8s_openapi::api::core::v1::{Namespace, Node};
use model::{Key, NodeName, Object};
use state::{Command, NewEvent, Op, View};

use super::Store;

/// The source of the Events.
const SOURCE: &str = "mainstay-trust";

/// The address of the caller.
pub(super) type Asker = Option<Extension<ConnectInfo<SocketAddr>>>;

/// Records an action: `reason` is the Event's one-word reason, and `node` the affected node.
/// Returns the action for the audit log.
pub(super) fn record(
    store: &Store,
    reason: &str,
    node: Option<&NodeName>,
    what: String,
    from: Asker,
) -> Extension<AuditAction> {
    let from = from.map(|Extension(ConnectInfo(from))| from.ip().to_canonical().to_string());
    let from = from.unwrap_or_default();
    tracing::info!(event = "trust", what, from, "cluster membership or credentials changed");
    let event = event(&store.view(), reason, node, &what);
    let store = store.clone();
    // The caller need not wait: a server that was removed cannot write the Event any more.
    tokio::spawn(async move {
        if let Err(error) = store.forward(vec![Command::Write(vec![Op::Event(event)])]).await {
            tracing::warn!(event = "event not written", %error);
        }
    });
    Extension(AuditAction(what))
}

/// The Event for an action. If it concerns no node, it is attached to the system namespace.
fn event(view: &View, reason: &str, node: Option<&NodeName>, what: &str) -> NewEvent {
    let regarding = match node {
        Some(node) => Key::of::<Node>("", node.as_str()),
        None => Key::of::<Namespace>("", "kube-system"),
    };
    NewEvent {
        uid: view.object(&regarding).map(Object::uid).unwrap_or_default().to_owned(),
        regarding,
        warning: false,
        reason: reason.to_owned(),
        message: what.to_owned(),
        source: SOURCE.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn event_refers_to_the_node_or_to_kube_system() {
        let about = |node: Option<&str>| {
            let node = node.map(NodeName::new);
            event(&View::default(), "Joined", node.as_ref(), "x joined").regarding.to_string()
        };
        assert_eq!(about(Some("worker-1")), "Node worker-1");
        assert_eq!(about(None), "Namespace kube-system");
    }
}
