//! Cluster-wide settings are the same on every server, and after a failover.

use std::fs;

use super::world::{World, kubectls};

/// The address of a new Service of type LoadBalancer.
fn new_address(world: &World, at: usize, name: &str) -> String {
    let create = ["create", "service", "loadbalancer", name, "--tcp=80", "-n", "free"];
    world.kubectl(at, "kubectl", &create).unwrap();
    world.until("the Service has an address of the pool", || {
        address(world, at, name).starts_with("192.0.2.")
    });
    address(world, at, name)
}

fn address(world: &World, at: usize, name: &str) -> String {
    let ip = "jsonpath={.status.loadBalancer.ingress[0].ip}";
    world.kubectl(at, "kubectl", &["get", "service", name, "-n", "free", "-o", ip]).unwrap()
}

#[test]
fn settings_from_one_server_apply_cluster_wide_and_survive_its_loss() {
    if kubectls("settings_from_one_server_apply_cluster_wide_and_survive_its_loss").is_empty() {
        return;
    }
    let world = World::up(3);
    world.stop(0);
    let path = world.servers[0].kubeconfig().with_file_name("server.yaml");
    let text = fs::read_to_string(&path).unwrap();
    let text = text.replace("pool: []", "pool: [192.0.2.8/29]");
    fs::write(&path, text.replace("writes: commit", "writes: refuse")).unwrap();
    world.start_again(0);
    let first = new_address(&world, 0, "first");
    world.until("the two other servers report their files", || {
        let reason = "--field-selector=reason=SettingsMismatch";
        let events = world.kubectl(0, "kubectl", &["get", "events", "-A", reason]).unwrap();
        events.matches("has a different `loadBalancer`").count() == 2
    });

    world.stop(0);
    assert_ne!(new_address(&world, 1, "second"), first);
    assert_eq!(address(&world, 1, "first"), first);
    for at in [1, 2] {
        let refused = world.kubectl(at, "kubectl", &["create", "configmap", "new"]).unwrap_err();
        assert!(refused.contains("commit"), "{refused}");
    }
}
