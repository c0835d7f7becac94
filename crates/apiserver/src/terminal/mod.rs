//! `/mainstay/v1/terminal`: runs a process in a container with a terminal, for the web UI.
//!
//! In: a WebSocket using [`PROTOCOL`], from a user allowed to exec in the pod: a request for this
//! path is treated as `pods/exec` ([`RequestInfo`]). Out: frames of the terminal screen, as JSON.
//! The server runs the emulator ([`screen`], which is pure), and the agent on the pod's node runs
//! the process, as for `kubectl exec`.
//!
//! | message | meaning |
//! |---|---|
//! | to the server `{"input":"ls\r"}` | keys |
//! | to the server `{"paste":"text"}` | pasted text |
//! | to the server `{"size":[80,24]}` | columns and rows |
//! | to the browser `{"rows":{"0":[["$ ",{"bold":true}],["ls"]]},"cursor":[4,0]}` | the rows that changed |
//! | to the browser `{"scrolled":[[["text"]]]}` | lines that scrolled off the top |
//! | to the browser `{"end":"exit code 0"}` | the last message |

mod screen;
mod session;

use std::sync::Arc;

use axum::{
    Extension, Router,
    extract::{FromRequestParts, Request, State, WebSocketUpgrade},
    response::Response,
    routing::get,
};

use self::screen::Size;
use super::{Api, Failure, RequestInfo, User, authz, gate::StreamGuards, streams};

/// The subprotocol of these messages.
const PROTOCOL: &str = "terminal.mainstay.io";

/// Maximum size in bytes of a message from the browser, such as pasted text.
const MESSAGE_BYTES_MAX: usize = 1 << 20;

/// The default command: bash if the container has it, otherwise its shell. The variable tells
/// programs that they can use colors.
const SHELL: &str = "command=/bin/sh&command=-c&command=export%20TERM%3Dxterm-256color%3B%20\
                     command%20-v%20bash%20%3E%2Fdev%2Fnull%20%26%26%20exec%20bash%3B%20\
                     exec%20%2Fbin%2Fsh";

pub(super) fn routes() -> Router<Api> {
    Router::new().route("/mainstay/v1/terminal", get(terminal))
}

async fn terminal(
    State(api): State<Api>,
    Extension(info): Extension<Arc<RequestInfo>>,
    request: Request,
) -> Result<Response, Failure> {
    let resource = info.resource.clone().ok_or_else(Failure::no_resource)?;
    let resource = authz::decode(resource)?;
    let size = size(&streams::parameters(request.uri())?)?;
    let options = options(request.uri().query().unwrap_or_default());
    let user = request.extensions().get::<User>().cloned();
    let held = StreamGuards::of(&request);
    let (mut parts, _) = request.into_parts();
    let upgrade = WebSocketUpgrade::from_request_parts(&mut parts, &()).await;
    let upgrade = upgrade.map_err(|e| Failure::bad_request(e.to_string()))?;
    let upgrade = upgrade.protocols([PROTOCOL]).max_message_size(MESSAGE_BYTES_MAX);
    Ok(upgrade.on_upgrade(async move |socket| {
        // A browser script cannot read why a WebSocket request failed, so the reason is sent over
        // the socket.
        match streams::exec(&api, &resource, user, &options).await {
            Ok(program) => session::run(socket, program, size).await,
            Err(failure) => session::refuse(socket, &failure.message).await,
        }
        drop(held);
    }))
}

/// The requested size; defaults to the classic terminal size.
fn size(query: &[(String, String)]) -> Result<Size, Failure> {
    let number = |name: &str, usual: u16| match query.iter().find(|(key, _)| key == name) {
        Some((_, text)) => text
            .parse()
            .map_err(|_| Failure::bad_request(format!("{name}: {text:?} is not a number"))),
        None => Ok(usual),
    };
    Ok(Size::new(number("columns", 80)?, number("rows", 24)?))
}

/// The options of the exec, as Kubernetes writes them.
fn options(query: &str) -> String {
    let wanted = |name: &str| {
        let prefix = format!("{name}=");
        let pairs = query.split('&').filter(|pair| pair.len() > prefix.len());
        pairs.filter(|pair| pair.starts_with(&prefix)).collect::<Vec<_>>().join("&")
    };
    let (container, command) = (wanted("container"), wanted("command"));
    let command = if command.is_empty() { SHELL } else { &command };
    format!("{container}&{command}&stdin=true&stdout=true&tty=true")
}

#[cfg(test)]
mod tests;
