//! `mainstay ui`: serves the cluster's web UI as the user of this directory.
//!
//! Forwards requests from a local browser to the cluster's servers with the user's certificate, so
//! the browser needs none. [`guard`] controls access, and [`forward`] sends the requests. The
//! content of the web UI is not defined here.

mod forward;
mod guard;

use std::{
    io::Write as _,
    process::{self, Stdio},
    sync::Arc,
};

use axum::{
    Router,
    extract::{Request, State},
    http::{StatusCode, header},
    response::{Html, IntoResponse, Redirect, Response},
};
use tempfile::NamedTempFile;
use tokio::net::TcpListener;

use self::{
    forward::{Scope, Servers},
    guard::{Guard, Verdict},
};
use crate::cli::{
    Error,
    client::{access::Access, scope::Namespaces},
    daemon::machine,
    output,
};

/// Open the cluster's web UI in a browser
#[derive(clap::Args, Debug)]
pub(crate) struct Command {
    #[command(flatten)]
    access: Access,
    #[command(flatten)]
    namespaces: Namespaces,
    /// Port on 127.0.0.1. Defaults to a free port
    #[arg(long)]
    port: Option<u16>,
    /// Print the URL without opening a browser
    #[arg(long)]
    no_browser: bool,
}

pub(crate) async fn run(command: &Command) -> Result<(), Error> {
    let client = command.access.client()?;
    let namespace = command.namespaces.select(&client).await?;
    let mut servers = Servers::of(client).await?;
    servers.scope = namespace.map(|(namespace, _)| Scope { namespace });
    let taken = |e: std::io::Error| {
        Error::yours(format!(
            "cannot listen on 127.0.0.1:{}: {e}",
            command.port.unwrap_or_default()
        ))
        .hint("choose a different --port, or omit it")
    };
    let listener =
        TcpListener::bind(("127.0.0.1", command.port.unwrap_or_default())).await.map_err(taken)?;
    let port = listener.local_addr().map_err(taken)?.port();
    let stop = machine::terminated().map_err(|e| Error::ours(e.to_string()))?;
    let name = format!("{:016x}.localhost", rand::random::<u64>());
    let guard = Guard { name, port, key: format!("{:032x}", rand::random::<u128>()) };
    let address = guard.address();
    output::write(format!("{address}\n").as_bytes())?;
    output::say("serving the web UI; press Ctrl-C to stop");
    let _opened = match command.no_browser || !has_display() {
        true => None,
        false => {
            browse(&address).map_err(|e| output::say(&format!("cannot open a browser: {e}"))).ok()
        }
    };
    let serving = axum::serve(listener, router(guard, servers)).into_future();
    // The file for the browser is removed when this function returns.
    tokio::select! {
        served = serving => served.map_err(|e| Error::ours(e.to_string())),
        () = stop.cancelled() => Ok(()),
    }
}

/// The routes of the address.
fn router(guard: Guard, servers: Servers) -> Router {
    Router::new().fallback(answer).with_state(Arc::new((guard, servers)))
}

async fn answer(State(state): State<Arc<(Guard, Servers)>>, request: Request) -> Response {
    let (guard, servers) = &*state;
    match guard.validate(request.uri(), request.headers()) {
        Verdict::Forward if request.uri().path() == "/" => Redirect::to("/ui/").into_response(),
        Verdict::Forward => servers.answer(request).await,
        Verdict::Enter => {
            let headers = [
                (header::SET_COOKIE, guard.cookie()),
                (header::REFERRER_POLICY, "no-referrer".to_owned()),
            ];
            (headers, Html(leading_to("/ui/"))).into_response()
        }
        Verdict::Refuse(reason) => (StatusCode::FORBIDDEN, format!("{reason}\n")).into_response(),
    }
}

/// A document that navigates to a URL. After an HTTP redirect, a browser would still attribute the
/// request to the page or application that initiated it, and withhold the cookie.
fn leading_to(address: &str) -> String {
    let head = format!(r#"<meta http-equiv="refresh" content="0; url={address}">"#);
    format!("<!doctype html><title>mainstay</title>{head}<a href=\"{address}\">mainstay</a>\n")
}

fn has_display() -> bool {
    let set = |name: &str| std::env::var_os(name).is_some_and(|value| !value.is_empty());
    set("BROWSER") || set("DISPLAY") || set("WAYLAND_DISPLAY")
}

/// Opens the browser with a file that navigates to the URL: other users on the host can read a
/// process's arguments, but not this file. The file exists until the returned value is dropped.
fn browse(address: &str) -> std::io::Result<NamedTempFile> {
    let mut file = tempfile::Builder::new().prefix("mainstay-").suffix(".html").tempfile()?;
    file.write_all(leading_to(address).as_bytes())?;
    let browser = std::env::var_os("BROWSER").filter(|program| !program.is_empty());
    process::Command::new(browser.unwrap_or_else(|| "xdg-open".into()))
        .arg(file.path())
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()?;
    Ok(file)
}

#[cfg(test)]
mod tests;
