//! `GET /mainstay/v1/changes`: an event stream that signals when to refetch.
//!
//! The web UI loads its data once, and again after each event, so an open tab costs nothing while
//! the cluster is idle.

use std::{convert::Infallible, time::Duration};

use axum::{
    extract::State,
    response::sse::{Event, KeepAlive, Sse},
};
use futures_util::{Stream, StreamExt, stream};
use k8s_openapi::api::coordination::v1::Lease;
use model::Revision;
use state::View;
use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};

use super::Api;

/// Minimum time between events: a rollout makes hundreds of changes per second, far more than a
/// user can follow.
const PAUSE: Duration = Duration::from_millis(250);

/// Time between two comments, which keep proxies from closing the stream.
const COMMENT_EVERY: Duration = Duration::from_secs(30);

/// Time after which a stream is closed, like a watch: reconnecting checks the user's permissions
/// again, and may reach another server.
const STREAM_MAX: Duration = Duration::from_secs(3600);

/// One reader of the stream.
struct Reader {
    views: watch::Receiver<View>,
    /// The revision up to which all changes have been examined.
    cursor: Option<Revision>,
    /// The earliest time of the next event.
    next: Instant,
}

/// Sends the current revision immediately, then the latest one after each change.
pub(super) async fn changes(
    State(api): State<Api>,
) -> Sse<impl Stream<Item = Result<Event, Infallible>>> {
    let reader = Reader { views: api.backend.views(), cursor: None, next: Instant::now() };
    let revisions = stream::unfold(reader, |mut reader| async move {
        let revision = reader.next().await?;
        Some((revision, reader))
    });
    let event =
        |revision: Revision| Ok(Event::default().data(format!(r#"{{"revision":{revision}}}"#)));
    let end = sleep_until(Instant::now() + STREAM_MAX);
    Sse::new(revisions.map(event).take_until(end))
        .keep_alive(KeepAlive::new().interval(COMMENT_EVERY))
}

impl Reader {
    /// Waits for the next event; `None` when the server stops.
    async fn next(&mut self) -> Option<Revision> {
        sleep_until(self.next).await;
        loop {
            let (revision, is_news) = {
                let view = self.views.borrow_and_update();
                (view.revision(), self.cursor.is_none_or(|cursor| has_news(&view, cursor)))
            };
            self.cursor = Some(revision);
            if is_news {
                self.next = Instant::now() + PAUSE;
                return Some(revision);
            }
            self.views.changed().await.ok()?;
        }
    }
}

/// Whether a view has changes after `cursor`. Leases are ignored: controllers renew them every few
/// seconds, and users do not watch them.
fn has_news(view: &View, cursor: Revision) -> bool {
    match view.changes_since(cursor) {
        Some(mut changes) => changes.any(|change| !change.key.is::<Lease>()),
        // There were more changes than the history keeps.
        None => true,
    }
}

#[cfg(test)]
mod tests {
    use axum::{body::Body, extract::Request};
    use serde_json::{Value, json};
    use testutil::Cluster;
    use tower::ServiceExt;

    use super::*;
    use crate::{
        routers,
        tests::{Fake, admin},
    };

    fn object(api_version: &str, kind: &str, name: &str) -> Value {
        let metadata = json!({ "name": name, "namespace": "shop" });
        json!({ "apiVersion": api_version, "kind": kind, "metadata": metadata })
    }

    /// An idle cluster must not wake the web UI.
    #[test]
    fn lease_updates_do_not_trigger_change_events() {
        let mut cluster = Cluster::web();
        let before = cluster.state.view().revision();
        assert!(!has_news(cluster.state.view(), before));
        cluster.put(&object("coordination.k8s.io/v1", "Lease", "operator"));
        assert!(!has_news(cluster.state.view(), before));
        cluster.put(&object("v1", "ConfigMap", "settings"));
        assert!(has_news(cluster.state.view(), before));
    }

    /// The web UI must not miss the last of many changes.
    #[tokio::test]
    async fn many_changes_are_one_event_with_the_last_revision() {
        let mut cluster = Cluster::web();
        let backend = Fake::new(&cluster);
        let mut request = Request::new(Body::empty());
        *request.uri_mut() = "/mainstay/v1/changes".parse().unwrap();
        request.extensions_mut().insert(admin());
        let response = routers(backend.clone()).tls.oneshot(request).await.unwrap();
        assert_eq!(response.headers()["content-type"], "text/event-stream");
        let mut body = response.into_body().into_data_stream();
        let mut next = async || {
            let piece = body.next().await.unwrap().unwrap();
            String::from_utf8(piece.to_vec()).unwrap()
        };
        let event =
            |c: &Cluster| format!("data: {{\"revision\":{}}}\n\n", c.state.view().revision());
        assert_eq!(next().await, event(&cluster));
        for name in ["a", "b", "c"] {
            cluster.put(&object("v1", "ConfigMap", name));
            backend.views.send_replace(cluster.state.view().clone());
        }
        assert_eq!(next().await, event(&cluster));
    }
}
