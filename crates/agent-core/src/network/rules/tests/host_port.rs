//! Host ports of pods.

use expect_test::expect;
use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, json};

use super::{Facts, HostPort, IpAddr, build, diff, facts, host_ports, stale};

/// The host ports of a running pod with the address 10.244.1.5.
fn ports(name: &str, ports: Value) -> Vec<HostPort> {
    ports_of(json!({
        "metadata": {"name": name, "namespace": "shop"},
        "spec": {"containers": [{"name": "c", "ports": ports}]},
        "status": {"phase": "Running", "podIP": "10.244.1.5"},
    }))
}

fn ports_of(pod: Value) -> Vec<HostPort> {
    let pod: Pod = serde_json::from_value(pod).unwrap();
    host_ports(&pod, pod.status.as_ref().unwrap())
}

fn with(host_ports: Vec<HostPort>) -> Facts<IpAddr> {
    Facts { host_ports, ..facts() }
}

/// Three pods use the same port number, with different addresses and protocols.
#[test]
fn host_ports_are_distinguished_by_address_and_protocol() {
    let mut all = ports("any", json!([{"containerPort": 53, "hostPort": 5353, "protocol": "UDP"}]));
    all.extend(ports(
        "inner",
        json!([{"containerPort": 80, "hostPort": 5353, "hostIP": "127.0.0.1"},
            {"containerPort": 81}]),
    ));
    all.extend(ports(
        "outer",
        json!([{"containerPort": 80, "hostPort": 5353, "hostIP": "192.0.2.1"}]),
    ));
    let nothing = build(&facts(), [], []);
    let program = build(&with(all), [], []);
    expect![[r#"
        *nat
        :KUBE-HAIRPIN - [0:0]
        :KUBE-HOSTPORTS - [0:0]
        :KUBE-SERVICES - [0:0]
        -A KUBE-HAIRPIN -s 10.244.1.5/32 -d 10.244.1.5/32 -j MASQUERADE --random-fully
        -A KUBE-HOSTPORTS -s 127.0.0.0/8 -d 127.0.0.1/32 -p tcp -m comment --comment "shop/inner host port" -m tcp --dport 5353 -j KUBE-MARK-MASQ
        -A KUBE-HOSTPORTS -d 127.0.0.1/32 -p tcp -m comment --comment "shop/inner host port" -m tcp --dport 5353 -j DNAT --to-destination 10.244.1.5:80
        -A KUBE-HOSTPORTS -s 127.0.0.0/8 -d 192.0.2.1/32 -p tcp -m comment --comment "shop/outer host port" -m tcp --dport 5353 -j KUBE-MARK-MASQ
        -A KUBE-HOSTPORTS -d 192.0.2.1/32 -p tcp -m comment --comment "shop/outer host port" -m tcp --dport 5353 -j DNAT --to-destination 10.244.1.5:80
        -A KUBE-HOSTPORTS -s 127.0.0.0/8 -p udp -m comment --comment "shop/any host port" -m udp --dport 5353 -j KUBE-MARK-MASQ
        -A KUBE-HOSTPORTS -p udp -m comment --comment "shop/any host port" -m udp --dport 5353 -j DNAT --to-destination 10.244.1.5:53
        -A KUBE-SERVICES -d 10.244.1.1/32 -p udp -m udp --dport 53 -j DNAT --to-destination 10.244.1.1:9353
        -A KUBE-SERVICES -d 10.244.1.1/32 -p tcp -m tcp --dport 53 -j DNAT --to-destination 10.244.1.1:9353
        -A KUBE-SERVICES -d 169.254.53.53/32 -p udp -m udp --dport 53 -j DNAT --to-destination 10.244.1.1:9353
        -A KUBE-SERVICES -d 169.254.53.53/32 -p tcp -m tcp --dport 53 -j DNAT --to-destination 10.244.1.1:9353
        -A KUBE-SERVICES -m addrtype --dst-type LOCAL -j KUBE-HOSTPORTS
        -A KUBE-SERVICES -m addrtype --dst-type LOCAL -j KUBE-NODEPORTS
        COMMIT
    "#]].assert_eq(&diff(&nothing.rules, &program.rules));
    expect![[r#"
        *nat
        :KUBE-HAIRPIN - [0:0]
        :KUBE-SERVICES - [0:0]
        :KUBE-HOSTPORTS - [0:0]
        -A KUBE-SERVICES -d 10.244.1.1/32 -p udp -m udp --dport 53 -j DNAT --to-destination 10.244.1.1:9353
        -A KUBE-SERVICES -d 10.244.1.1/32 -p tcp -m tcp --dport 53 -j DNAT --to-destination 10.244.1.1:9353
        -A KUBE-SERVICES -d 169.254.53.53/32 -p udp -m udp --dport 53 -j DNAT --to-destination 10.244.1.1:9353
        -A KUBE-SERVICES -d 169.254.53.53/32 -p tcp -m tcp --dport 53 -j DNAT --to-destination 10.244.1.1:9353
        -A KUBE-SERVICES -m addrtype --dst-type LOCAL -j KUBE-NODEPORTS
        -X KUBE-HOSTPORTS
        COMMIT
    "#]]
    .assert_eq(&diff(&program.rules, &nothing.rules));
    // A client that keeps its socket must not reach another pod that gets the old address.
    assert_eq!(stale(&program.udp, &nothing.udp).len(), 1);
}

#[test]
fn host_ports_apply_only_to_running_pods_without_host_network() {
    let pod = |spec: Value, phase: &str, ip: &str| {
        let mut pod = json!({
            "metadata": {"name": "p", "namespace": "shop"},
            "spec": {"containers": [{"name": "c", "ports": [{"containerPort": 80, "hostPort": 80}]}]},
            "status": {"phase": phase, "podIP": ip},
        });
        pod["spec"].as_object_mut().unwrap().extend(spec.as_object().unwrap().clone());
        ports_of(pod).len()
    };
    assert_eq!(pod(json!({}), "Running", "10.244.1.5"), 1);
    assert_eq!(pod(json!({"hostNetwork": true}), "Running", "192.0.2.1"), 0);
    assert_eq!(pod(json!({}), "Succeeded", "10.244.1.5"), 0);
    assert_eq!(pod(json!({}), "Pending", ""), 0);
    let sidecar = json!({"initContainers": [
        {"name": "s", "restartPolicy": "Always", "ports": [{"containerPort": 81, "hostPort": 81}]},
        {"name": "i", "ports": [{"containerPort": 82, "hostPort": 82}]}]});
    assert_eq!(pod(sidecar, "Running", "10.244.1.5"), 2);
}
