//! Sends bytes one way over a WebSocket: logs for clients that cannot otherwise read a streaming
//! response.

use std::time::Duration;

use axum::{
    body::Body,
    extract::{
        FromRequestParts, Request, WebSocketUpgrade,
        ws::{Message, WebSocket},
    },
    http::{HeaderMap, header},
    response::Response,
};
use base64::{Engine, prelude::BASE64_STANDARD};
use futures_util::{SinkExt, StreamExt};

use crate::{Failure, gate::StreamGuards};

const BINARY: &str = "binary.k8s.io";
const TEXT: &str = "base64.binary.k8s.io";

/// Time for the client to close the connection after the last byte: if the server closed first,
/// unread bytes would be lost.
const LINGER: Duration = Duration::from_secs(5);

/// Whether a request is a WebSocket upgrade.
pub(super) fn is_wanted(headers: &HeaderMap) -> bool {
    let upgrade = headers.get(header::UPGRADE).and_then(|value| value.to_str().ok());
    upgrade.is_some_and(|name| name.eq_ignore_ascii_case("websocket"))
}

/// Switches protocols and sends a body, piece by piece.
pub(super) async fn send(body: Body, request: Request) -> Result<Response, Failure> {
    let held = StreamGuards::of(&request);
    let (mut parts, _) = request.into_parts();
    let upgrade = WebSocketUpgrade::from_request_parts(&mut parts, &()).await;
    let upgrade = upgrade.map_err(|e| Failure::bad_request(e.to_string()))?;
    let upgrade = upgrade.protocols([BINARY, TEXT]);
    let chosen = upgrade.selected_protocol().cloned();
    if chosen.is_none() && parts.headers.contains_key(header::SEC_WEBSOCKET_PROTOCOL) {
        let text = format!("supported subprotocols for logs are {BINARY} and {TEXT}");
        return Err(Failure::bad_request(text));
    }
    let as_text = chosen.is_some_and(|name| name == TEXT);
    Ok(upgrade.on_upgrade(move |socket| async move {
        carry(body, socket, as_text).await;
        drop(held);
    }))
}

/// Sends until the body ends or the client disconnects.
async fn carry(body: Body, socket: WebSocket, as_text: bool) {
    let (mut sink, mut source) = socket.split();
    let telling = async {
        let mut pieces = body.into_data_stream();
        while let Some(Ok(piece)) = pieces.next().await {
            let message = match as_text {
                true => Message::text(BASE64_STANDARD.encode(&piece)),
                false => Message::Binary(piece),
            };
            if sink.send(message).await.is_err() {
                return;
            }
        }
        if let Err(error) = sink.close().await {
            tracing::debug!(event = "log not closed", %error);
        }
    };
    let mut hearing = std::pin::pin!(async { while let Some(Ok(_)) = source.next().await {} });
    let is_sent = tokio::select! {
        () = telling => true,
        () = &mut hearing => false,
    };
    if is_sent && tokio::time::timeout(LINGER, hearing).await.is_err() {
        tracing::debug!(event = "log not closed by its reader");
    }
}
