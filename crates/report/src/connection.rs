//! Explains whether one pod may connect to another.

use admission::{
    network,
    network::{Connection, refusals},
};
use health::pods_of;
use k8s_openapi::api::core::v1::Pod;
use kinds::networking::isolation::Direction;
use model::Object;
use state::View;

use super::why::{WhyStep, name, origin, step};

/// The destination of the connection to explain.
#[derive(Clone, Copy, Debug)]
pub struct Target<'a> {
    /// A pod, or a workload of which one pod is taken.
    pub object: &'a Object,
    /// The port of the pod; `None` for any port.
    pub port: Option<u16>,
    /// `TCP`, `UDP` or `SCTP`.
    pub protocol: &'a str,
}

/// The NetworkPolicies that block traffic between two objects, each with its file and line. `None`
/// if either object has no pod.
pub fn why_connection(view: &View, from: &Object, target: Target<'_>) -> Option<Vec<WhyStep>> {
    let pod = |object: &Object| pods_of(view, object).into_iter().next().cloned();
    let (from, to) = (pod(from)?, pod(target.object)?);
    let connection = Connection {
        from: from.view::<Pod>()?,
        to: to.view::<Pod>()?,
        port: target.port.map(i32::from),
        protocol: target.protocol,
    };
    let port = target.port.map_or_else(|| "any port".to_owned(), |port| format!("port {port}"));
    let what = format!("{} to {} on {port} ({})", name(&from), name(&to), target.protocol);
    let apart = [&from, &to]
        .into_iter()
        .find(|pod| pod.view::<Pod>().is_none_or(|pod| network::addresses(pod).is_empty()));
    let refusals = refusals(view, connection);
    if let Some(pod) = apart {
        let says = "has no IP address of its own, so NetworkPolicies do not apply to it";
        return Some(vec![step("Pod", name(pod), says)]);
    }
    if refusals.is_empty() {
        return Some(vec![step("connection", what, "not denied by any NetworkPolicy")]);
    }
    let mut steps = vec![step("connection", what, "refused")];
    for (direction, policy) in refusals {
        let isolated = match direction {
            Direction::Egress => &from,
            Direction::Ingress => &to,
        };
        let says = format!("isolates {}, and no rule allows this connection", name(isolated));
        steps.push(step("NetworkPolicy", name(policy), says));
        origin(view, policy, &mut steps);
    }
    Some(steps)
}
