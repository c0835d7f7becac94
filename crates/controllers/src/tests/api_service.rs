use expect_test::{Expect, expect};
use k8s_openapi::api::{
    core::v1::{Endpoints, Service},
    discovery::v1::EndpointSlice,
    networking::v1::ServiceCIDR,
};

use super::{guest, world::World};
use crate::recall::PreviousCluster;

fn check(world: &World, expect: Expect) {
    let view = world.view();
    let mut text = String::new();
    for (object, service) in view.list::<Service>(Some("default")) {
        let spec = service.spec.clone().unwrap_or_default();
        let port = &spec.ports.unwrap()[0];
        let (ip, target) = (spec.cluster_ip.unwrap(), port.target_port.clone().unwrap());
        text += &format!("{} {ip}:{} -> {target:?}\n", object.key(), port.port);
    }
    for (object, found) in view.list::<Endpoints>(Some("default")) {
        for subset in found.subsets.iter().flatten() {
            let ips: Vec<_> = subset.addresses.iter().flatten().map(|a| a.ip.as_str()).collect();
            let port = subset.ports.as_ref().unwrap()[0].port;
            text += &format!("{} {} port {port}\n", object.key(), ips.join(" "));
        }
    }
    for (object, found) in view.list::<EndpointSlice>(Some("default")) {
        let ips: Vec<_> =
            found.endpoints.iter().flatten().map(|e| e.addresses[0].as_str()).collect();
        let port = found.ports.as_ref().unwrap()[0].port.unwrap();
        text += &format!("{} {} port {port}\n", object.key(), ips.join(" "));
    }
    expect.assert_eq(&text);
}

fn servers(world: &mut World, addresses: &[&str]) {
    world.servers = addresses.iter().map(|a| a.parse().unwrap()).collect();
    world.work_queue = crate::WorkQueue::default();
    world.settle();
}

#[test]
fn kubernetes_service_has_the_api_servers_as_endpoints() {
    let mut world = World::new();
    check(&world, expect![""]);
    servers(&mut world, &["192.0.2.1:6443"]);
    check(
        &world,
        expect![[r#"
            Service default/kubernetes 10.96.0.1:443 -> Int(6443)
            Endpoints default/kubernetes 192.0.2.1 port 6443
            EndpointSlice default/kubernetes 192.0.2.1 port 6443
        "#]],
    );
    servers(&mut world, &["192.0.2.2:6443", "192.0.2.1:6443", "192.0.2.3:7443"]);
    world.delete::<Service>("default", "kubernetes");
    world.delete::<EndpointSlice>("default", "kubernetes");
    world.settle();
    check(
        &world,
        expect![[r#"
            Service default/kubernetes 10.96.0.1:443 -> Int(6443)
            Endpoints default/kubernetes 192.0.2.1 192.0.2.2 port 6443
            Endpoints default/kubernetes 192.0.2.3 port 7443
            EndpointSlice default/kubernetes 192.0.2.1 192.0.2.2 port 6443
        "#]],
    );
}

/// Clients read the address range of Services from the object with this name.
#[test]
fn default_service_cidr_object_exists_and_is_recreated() {
    let mut world = World::new();
    servers(&mut world, &["192.0.2.1:6443"]);
    let range_and_conditions = |world: &World| {
        let range = world.view().get::<ServiceCIDR>("", "kubernetes").unwrap();
        let conditions = range.status.clone().unwrap_or_default().conditions.unwrap_or_default();
        let conditions = conditions.into_iter().map(|c| format!("{}={}", c.type_, c.status));
        (range.spec.clone().unwrap().cidrs.unwrap(), conditions.collect::<Vec<_>>())
    };
    let expected = (vec!["10.96.0.0/12".to_owned()], vec!["Ready=True".to_owned()]);
    assert_eq!(range_and_conditions(&world), expected);
    world.delete::<ServiceCIDR>("", "kubernetes");
    world.settle();
    assert_eq!(range_and_conditions(&world), expected);
}

#[test]
fn service_cidr_is_deleted_after_its_last_service() {
    let mut world = World::new();
    world.put(serde_json::json!({
        "apiVersion": "networking.k8s.io/v1", "kind": "ServiceCIDR",
        "metadata": { "name": "more" }, "spec": { "cidrs": ["203.0.113.0/24"] },
    }));
    world.put(serde_json::json!({
        "apiVersion": "v1", "kind": "Service", "metadata": { "name": "a", "namespace": "default" },
        "spec": { "clusterIP": "203.0.113.10", "ports": [{ "port": 80 }] },
    }));
    let reason = |world: &mut World| {
        world.settle();
        Some(
            world
                .view()
                .get::<ServiceCIDR>("", "more")?
                .status
                .clone()?
                .conditions?
                .remove(0)
                .reason,
        )
    };
    assert_eq!(reason(&mut world).unwrap(), "InUse");
    world.delete::<ServiceCIDR>("", "more");
    assert_eq!(reason(&mut world).unwrap(), "Terminating");
    world.delete::<Service>("default", "a");
    assert_eq!(reason(&mut world), None);
}

#[test]
fn rebuild_restores_addresses_from_a_service_cidr_of_the_same_commit() {
    let manifests = "apiVersion: v1\nkind: Service\nmetadata: {name: a, namespace: default}\n\
        spec: {type: NodePort, ports: [{port: 80}]}\n---\n\
        apiVersion: networking.k8s.io/v1\nkind: ServiceCIDR\nmetadata: {name: more}\n\
        spec: {cidrs: [203.0.113.0/24]}\n";
    let (mut world, mut previous) = (World::new(), PreviousCluster::default());
    previous.put_service("default", "a", "203.0.113.40", &["80:30080/TCP".to_owned()]);
    let mut commit = guest::candidate(&world, state::MAIN_SOURCE, 'a', &[("a.yaml", manifests)]);
    previous.give(&mut commit.wanted, world.view().config().unwrap());
    guest::take(&mut world, &commit);
    let spec = world.get::<Service>("a").spec.clone().unwrap();
    assert_eq!(spec.cluster_ip.unwrap(), "203.0.113.40");
}
