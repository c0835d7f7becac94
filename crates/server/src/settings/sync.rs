//! Exchanges the cluster-wide settings with the other servers, and reports mismatches.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use apiserver::{Failure, Peer};
use axum::{Extension, Json, Router, extract::State, routing::post};
use config::{ClusterSettings, SourceConfig};
use futures_util::future::join_all;
use k8s_openapi::api::core::v1::Namespace;
use model::{Key, Object};
use raft::Member;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use state::{Command, NewEvent, Op};
use tokio::{sync::watch, time::timeout};

use super::{Mismatches, Settings};
use crate::{
    Store,
    http::{forward, leader_client::exchange},
};

/// The path at which servers exchange their settings.
const PATH: &str = "/mainstay/v1/members/settings";

/// The time between two exchanges. A server also sends its settings when it starts, which is when
/// they change, and when another server becomes the leader.
const EXCHANGE_EVERY: Duration = Duration::from_secs(30);

/// Timeout for another server's response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// The request and response of an exchange.
#[derive(Debug, Serialize, Deserialize)]
struct SettingsMessage {
    cluster: ClusterSettings,
    /// The fields of the sender's `source` that must be the same on all servers.
    source: BTreeMap<String, Value>,
}

impl SettingsMessage {
    fn of(settings: &Settings) -> Self {
        Self { cluster: settings.cluster(), source: compared_fields(&settings.file.source) }
    }
}

fn compared_fields(source: &SourceConfig) -> BTreeMap<String, Value> {
    let fields = [
        ("url", json!(source.url)),
        ("reference", json!(source.reference)),
        ("path", json!(source.path)),
        ("verify", json!(source.verify)),
        ("fastForwardOnly", json!(source.fast_forward_only)),
        ("onFailure", json!(source.on_failure)),
        ("deadlines", json!(source.deadlines)),
    ];
    fields.map(|(name, value)| (name.to_owned(), value)).into()
}

/// The route for the other servers.
pub(crate) fn router(settings: Arc<Settings>) -> Router {
    Router::new().route(PATH, post(answer)).with_state(settings)
}

async fn answer(
    State(settings): State<Arc<Settings>>,
    peer: Option<Extension<Peer>>,
    Json(message): Json<SettingsMessage>,
) -> Result<Json<SettingsMessage>, Failure> {
    forward::check(peer.as_ref())?;
    settings.merge(message.cluster);
    Ok(Json(SettingsMessage::of(&settings)))
}

/// Exchanges the settings until the log stops. `synced` becomes true after the first exchange.
pub(crate) async fn run(settings: Arc<Settings>, store: Store, synced: watch::Sender<bool>) {
    let (mut roles, mut active) = (store.roles(), settings.subscribe());
    let mut reported = Mismatches::new();
    // The members are known once the Raft node has responded.
    while store.node().is_initialized().await.is_ok() {
        roles.mark_unchanged();
        active.mark_unchanged();
        exchange_with_all(&settings, &store).await;
        synced.send_replace(true);
        report(&store, settings.mismatches(), &mut reported).await;
        tokio::select! {
            changed = roles.changed() => if changed.is_err() { return },
            _ = active.changed() => {}
            () = tokio::time::sleep(EXCHANGE_EVERY) => {}
        }
    }
}

async fn exchange_with_all(settings: &Settings, store: &Store) {
    let own = SettingsMessage::of(settings);
    let others = store.members().into_iter().filter(|member| member.id != store.id());
    let answers = join_all(others.map(|member| request(store, member, &own))).await;
    let (mut cluster, mut differences) = (own.cluster, Vec::new());
    for (member, answer) in answers.into_iter().flatten() {
        cluster.merge(answer.cluster);
        let differs = |name: &&String| answer.source.get(*name) != own.source.get(*name);
        let fields = own.source.keys().filter(differs);
        differences.extend(fields.map(|name| format!("`source.{name}` than {}", member.address)));
    }
    settings.merge(cluster);
    settings.lock().other_source = (!differences.is_empty()).then(|| {
        format!(
            "has a different {}; the leader's value is used; make server.yaml the same on all servers",
            differences.join(", a different ")
        )
    });
}

/// `None` for a server that is down, or of a release that does not exchange settings.
async fn request(
    store: &Store,
    member: Member,
    own: &SettingsMessage,
) -> Option<(Member, SettingsMessage)> {
    let answer = async {
        let body = serde_json::to_vec(own)?;
        timeout(
            RESPONSE_TIMEOUT,
            exchange(store.tls(), &member.address, PATH, body, RESPONSE_TIMEOUT),
        )
        .await?
    };
    match answer.await {
        Ok(answer) => Some((member, answer)),
        Err(error) => {
            tracing::debug!(event = "settings not exchanged", server = member.address, %error);
            None
        }
    }
}

/// Logs each new mismatch and records a warning event; one whose event fails stays new.
async fn report(store: &Store, mismatches: Mismatches, reported: &mut Mismatches) {
    reported.retain(|name, text| mismatches.get(name) == Some(text));
    for (setting, text) in mismatches {
        let address = store.own_address();
        if reported.contains_key(setting) || address.is_empty() {
            continue;
        }
        let message = format!("server {address} {text}");
        tracing::warn!(event = "settings mismatch", setting, "{message}");
        let regarding = Key::of::<Namespace>("", "kube-system");
        let event = NewEvent {
            uid: store.view().object(&regarding).map(Object::uid).unwrap_or_default().to_owned(),
            regarding,
            warning: true,
            reason: "SettingsMismatch".to_owned(),
            message,
            source: "mainstay-server".to_owned(),
        };
        match store.forward(vec![Command::Write(vec![Op::Event(event)])]).await {
            Ok(_) => drop(reported.insert(setting, text)),
            Err(error) => tracing::debug!(event = "event not written", %error),
        }
    }
}
