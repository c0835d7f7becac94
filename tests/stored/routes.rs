//! Routes that programs use, with the methods of each: the routes in the API's discovery, and
//! mainstay's own.

use std::collections::BTreeSet;

use axum::{body::Bytes, http::Request};
use kube::{Client, client::Body};
use serde_json::Value;

use super::{
    promises::keep,
    servers::{Stored, ask, block_on},
};

/// Routes that are in no discovery document.
const PATHS: &[&str] = &[
    "/",
    "/.well-known/openid-configuration",
    "/api",
    "/apis",
    "/healthz",
    "/hooks/git",
    "/livez",
    "/mainstay/v1/adopt",
    "/mainstay/v1/approve",
    "/mainstay/v1/backup",
    "/mainstay/v1/branches",
    "/mainstay/v1/canary",
    "/mainstay/v1/changes",
    "/mainstay/v1/check",
    "/mainstay/v1/commits",
    "/mainstay/v1/commits/x/difference",
    "/mainstay/v1/commits/x/wait",
    "/mainstay/v1/diff",
    "/mainstay/v1/draft",
    "/mainstay/v1/events",
    "/mainstay/v1/freeze",
    "/mainstay/v1/graphs",
    "/mainstay/v1/join",
    "/mainstay/v1/keys",
    "/mainstay/v1/logs",
    "/mainstay/v1/manifest",
    "/mainstay/v1/members",
    "/mainstay/v1/members/move",
    "/mainstay/v1/members/remove",
    "/mainstay/v1/monitoring",
    "/mainstay/v1/nodes/x",
    "/mainstay/v1/objects",
    "/mainstay/v1/overview",
    "/mainstay/v1/plan",
    "/mainstay/v1/promote",
    "/mainstay/v1/rebalance",
    "/mainstay/v1/receive",
    "/mainstay/v1/recipients",
    "/mainstay/v1/renew",
    "/mainstay/v1/rollback",
    "/mainstay/v1/security",
    "/mainstay/v1/status",
    "/mainstay/v1/terminal",
    "/mainstay/v1/tokens",
    "/mainstay/v1/tree",
    "/mainstay/v1/volumes",
    "/mainstay/v1/why",
    "/metrics",
    "/metrics/argocd",
    "/metrics/flux",
    "/openapi/v2",
    "/openapi/v3",
    "/openapi/v3/api/v1",
    "/openid/v1/jwks",
    "/readyz",
    "/version",
];

/// Sends a method that no route has: the rejection names the methods of the route.
fn methods(client: &Client, path: &str) -> Option<String> {
    let request = Request::builder().method("TRACE").uri(path);
    let request = request.body(Body::from(Bytes::new())).unwrap();
    let response = block_on(client.send(request)).unwrap();
    let allowed = response.headers().get("allow").map(|methods| methods.to_str().unwrap());
    allowed.map(str::to_owned)
}

fn resources(client: &Client, version: &str, lines: &mut BTreeSet<String>) {
    let list = ask(client, "GET", version, &Value::Null);
    for resource in list["resources"].as_array().unwrap() {
        let name = resource["name"].as_str().unwrap();
        for verb in resource["verbs"].as_array().unwrap() {
            lines.insert(format!("{} {version} {name}", verb.as_str().unwrap()));
        }
    }
}

#[test]
fn api_routes_stay_backward_compatible() {
    let stored = Stored::first();
    let client = stored.start();
    let mut lines = BTreeSet::new();
    for path in PATHS {
        let methods = methods(&client, path);
        let methods = methods.iter().flat_map(|all| all.split(','));
        lines.extend(methods.map(|method| format!("{method} {path}")));
    }
    resources(&client, "/api/v1", &mut lines);
    let groups = ask(&client, "GET", "/apis", &Value::Null);
    for group in groups["groups"].as_array().unwrap() {
        for version in group["versions"].as_array().unwrap() {
            let version = version["groupVersion"].as_str().unwrap();
            resources(&client, &format!("/apis/{version}"), &mut lines);
        }
    }
    stored.stop();
    keep("routes.txt", &lines);
}
