//! `kubectl get componentstatuses`: the health of this server, as the components that Kubernetes
//! clients expect. Computed per request; nothing is stored.

use axum::{http::StatusCode, response::Response};
use model::Object;
use serde_json::{Value, json};

use super::{
    ParsedRequest,
    answer::{ListMeta, Shape},
    options::Filter,
};
use crate::{Api, Check, Failure};

/// Components that run on the leader, under the names that clients expect.
const LED: [&str; 2] = ["controller-manager", "scheduler"];

/// The check that fails when there is no leader.
const LEADER: &str = "leader";

/// Returns one component, or all of them.
pub(super) async fn serve(api: &Api, ask: &ParsedRequest) -> Result<Response, Failure> {
    let shape = Shape::of(ask, ask.verb == "list", api.backend.now())?;
    let mut all = components(&api.backend.checks().await);
    if ask.verb == "list" {
        let filter = Filter::of(ask)?;
        all.retain(|component| filter.matches(component));
        return Ok(shape.list(&ListMeta::default(), all));
    }
    let name = ask.resource.name.as_str();
    let found = all.iter().find(|component| component.key().name == name);
    let found = found.ok_or_else(|| Failure::no_object(&ask.info, name))?;
    Ok(shape.one(StatusCode::OK, found))
}

/// The components of a server, by name.
fn components(checks: &[Check]) -> Vec<Object> {
    let leader = checks.iter().find(|check| check.name == LEADER);
    let failed = |check: Option<&Check>| check.and_then(|check| check.failed.clone());
    let led = LED.into_iter().map(|name| (name, failed(leader)));
    let own = checks.iter().filter(|check| check.name != LEADER);
    let own = own.map(|check| (check.name, check.failed.clone()));
    let mut all: Vec<_> = led.chain(own).collect();
    all.sort();
    all.into_iter().filter_map(|(name, failed)| component(name, failed)).collect()
}

fn component(name: &str, failed: Option<String>) -> Option<Object> {
    let mut health = json!({ "type": "Healthy", "status": "True", "message": "ok" });
    if let Some(error) = failed {
        health = json!({ "type": "Healthy", "status": "False", "error": error });
    }
    let value: Value = json!({
        "apiVersion": "v1", "kind": "ComponentStatus", "metadata": { "name": name },
        "conditions": [health],
    });
    Object::from_value(&value).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn component_status_is_unhealthy_without_a_leader() {
        let check = |name, failed: Option<&str>| Check { name, failed: failed.map(str::to_owned) };
        let texts = |checks: &[Check]| -> Vec<String> {
            let line = |o: &Object| {
                let health = o.value()["conditions"][0].clone();
                let text = ["message", "error"].map(|f| health[f].as_str().unwrap_or_default());
                format!("{} {} {}", o.key().name, health["status"], text.concat())
            };
            components(checks).iter().map(line).collect()
        };
        let checks = [check("leader", Some("no leader")), check("disk", None)];
        assert_eq!(
            texts(&checks),
            [
                "controller-manager \"False\" no leader",
                "disk \"True\" ok",
                "scheduler \"False\" no leader"
            ]
        );
    }
}
