//! The health and readiness of the server, in the form of Kubernetes' API server.

use axum::{
    extract::{Path, RawQuery, State},
    http::{StatusCode, header},
    response::{IntoResponse, Response},
};
use serde_json::json;

use super::Api;
use crate::Check;

/// Passes whenever the process responds.
const PING: Check = Check { name: "ping", failed: None };

/// Liveness only requires the process to respond, so that only a hung process is restarted.
pub(super) async fn live(RawQuery(query): RawQuery) -> Response {
    response("livez", &[PING], &query.unwrap_or_default())
}

/// All checks. `?verbose` gives one line for each check, as every failure does; `?exclude=` leaves
/// one check out.
pub(super) async fn ready(State(api): State<Api>, RawQuery(query): RawQuery) -> Response {
    let checks = [vec![PING], api.backend.checks().await].concat();
    response("readyz", &checks, &query.unwrap_or_default())
}

/// One check by its name.
pub(super) async fn one(State(api): State<Api>, Path(name): Path<String>) -> Response {
    let checks = [vec![PING], api.backend.checks().await].concat();
    match checks.into_iter().find(|check| check.name == name) {
        Some(Check { failed: None, .. }) => "ok".into_response(),
        Some(Check { failed: Some(why), .. }) => {
            let text = format!("internal server error: {why}\n");
            (StatusCode::INTERNAL_SERVER_ERROR, text).into_response()
        }
        None => super::discovery::no_page(),
    }
}

fn response(of: &str, checks: &[Check], query: &str) -> Response {
    let words = || query.split('&').map(|part| part.split_once('=').unwrap_or((part, "")));
    let verbose = words().any(|(name, _)| name == "verbose");
    let excluded = |name: &str| words().any(|word| word == ("exclude", name));
    let checks: Vec<&Check> = checks.iter().filter(|check| !excluded(check.name)).collect();
    let failed = checks.iter().any(|check| check.failed.is_some());
    if !failed && !verbose {
        return "ok".into_response();
    }
    let mut text = String::new();
    for check in checks {
        match &check.failed {
            None => text += &format!("[+]{} ok\n", check.name),
            Some(why) => text += &format!("[-]{} failed: {why}\n", check.name),
        }
    }
    text += &format!("{of} check {}\n", if failed { "failed" } else { "passed" });
    let code = if failed { StatusCode::SERVICE_UNAVAILABLE } else { StatusCode::OK };
    (code, text).into_response()
}

/// The version of the server. `major` and `minor` are those of the Kubernetes API that the server
/// offers, because clients read these fields.
pub(super) async fn version() -> Response {
    let version = env!("CARGO_PKG_VERSION");
    let body = json!({
        "major": "1", "minor": "37", "emulationMajor": "1", "emulationMinor": "37",
        "minCompatibilityMajor": "1", "minCompatibilityMinor": "36",
        "gitVersion": format!("{}+mainstay.{version}", kinds::KUBERNETES_VERSION),
        "gitCommit": "", "gitTreeState": "clean", "buildDate": "1970-01-01T00:00:00Z",
        "goVersion": "", "compiler": "rustc",
        "platform": format!("{}/{}", std::env::consts::OS, arch()),
    });
    let text = format!("{body:#}\n");
    ([(header::CONTENT_TYPE, "application/json")], text).into_response()
}

/// The architecture by its Go name, as clients expect.
fn arch() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}
