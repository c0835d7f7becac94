//! The number of requests that a kubectl without a cache sends.

use std::path::Path;

use super::world::{World, kubectls};

/// The first version that asks for all groups at once: older versions send a request for each
/// group.
const AGGREGATED: (u32, u32) = (1, 27);

/// Maximum requests of a `kubectl get pods` without a cache: the two discovery documents, the pods,
/// and two to spare for requests that newer versions may add.
const REQUESTS_MAX: u64 = 5;

#[test]
fn kubectl_with_an_empty_discovery_cache_needs_few_requests() {
    let test = "kubectl_with_an_empty_discovery_cache_needs_few_requests";
    let kubectls = kubectls(test);
    if kubectls.is_empty() {
        return;
    }
    let world = World::up(1);
    for kubectl in kubectls {
        let version = version(&world, &kubectl);
        if version < AGGREGATED {
            continue;
        }
        let cache = tempfile::tempdir().unwrap();
        let cache = cache.path().to_str().unwrap();
        let program = kubectl.to_str().unwrap();
        let before = answered(&world, program);
        world.kubectl(0, program, &["get", "pods", "-n", "free", "--cache-dir", cache]).unwrap();
        // The count includes the first request for the metrics, which was counted after its
        // response.
        let requests = answered(&world, program) - before - 1;
        assert!(requests >= 2, "{version:?} asked {requests} times: was it cold?");
        assert!(requests <= REQUESTS_MAX, "{version:?} asked {requests} times");
    }
}

/// The number of requests that the server has answered; reading the number is a request too.
fn answered(world: &World, kubectl: &str) -> u64 {
    let metrics = world.kubectl(0, kubectl, &["get", "--raw", "/metrics"]).unwrap();
    let counts = metrics.lines().filter(|line| line.starts_with("mainstay_api_requests_total{"));
    counts.map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap()).sum()
}

/// Major and minor version of a kubectl.
fn version(world: &World, kubectl: &Path) -> (u32, u32) {
    let args = ["version", "--client", "-o", "json"];
    let output = world.kubectl(0, kubectl.to_str().unwrap(), &args).unwrap();
    let version: serde_json::Value = serde_json::from_str(&output).unwrap();
    let number = |field: &str| {
        let text = version["clientVersion"][field].as_str().unwrap();
        text.trim_end_matches('+').parse().unwrap()
    };
    (number("major"), number("minor"))
}
