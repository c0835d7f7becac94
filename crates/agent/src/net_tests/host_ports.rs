//! Host ports of pods, with the real kernel.

use std::{io::ErrorKind, net::Ipv4Addr};

use agent_core::network::rules::{Facts, Family, HostPort, build, host_ports};
use k8s_openapi::api::core::v1::Pod;
use serde_json::json;

use super::{
    MODES,
    lab::{Lab, NODE, P1, P2, at, facts_in, may_run},
    opened_in,
};

fn port(ip: Ipv4Addr, host_ip: &str) -> Vec<HostPort> {
    let pod: Pod = serde_json::from_value(json!({
        "metadata": {"name": ip, "namespace": "shop"},
        "spec": {"containers": [{"name": "c",
            "ports": [{"containerPort": 8080, "hostPort": 54321, "hostIP": host_ip}]}]},
        "status": {"phase": "Running", "podIP": ip,
            "podIPs": Family::ALL.map(|family| json!({"ip": at(family, ip)}))},
    }))
    .unwrap();
    host_ports(&pod, pod.status.as_ref().unwrap())
}

#[tokio::test]
async fn host_ports_forward_to_pods() {
    if !may_run() {
        return;
    }
    let lab = Lab::new();
    lab.serve("p1", 8080);
    lab.serve("p2", 8080);
    for family in Family::ALL {
        let node = at(family, NODE);
        let mut rules = opened_in(family, &lab).await;
        for mode in MODES {
            let case = format!("{family:?} {mode:?}");
            let with = |host_ports| build(&Facts { mode, host_ports, ..facts_in(family) }, [], []);
            // Two pods use the same port: one on the loopback, one on the node's address.
            let both = [port(P1, "127.0.0.1"), port(P2, &node.to_string())].concat();
            rules.sync(&with(both)).await.unwrap();
            let is_open_on_loopback = || {
                let loopback = (Ipv4Addr::LOCALHOST, 54321);
                lab.calls("node", loopback) == ["p1 called by 10.244.1.1"]
            };
            assert!(family == Family::Ipv6 || is_open_on_loopback(), "{case}");
            assert_eq!(lab.calls("node", (node, 54321)), ["p2 called by 192.168.7.2"], "{case}");
            // Clients keep their address, except for a pod that connects to itself.
            assert_eq!(lab.calls("out", (node, 54321)), ["p2 called by 192.168.7.1"], "{case}");
            assert_eq!(lab.calls("p1", (node, 54321)), ["p2 called by 10.244.1.5"], "{case}");
            assert_eq!(lab.calls("p2", (node, 54321)), ["p2 called by 10.244.1.1"], "{case}");
            assert_eq!(rules.check().await.unwrap(), Vec::<String>::new());
            // The port on all addresses, then no port.
            rules.sync(&with(port(P1, ""))).await.unwrap();
            assert_eq!(lab.calls("out", (node, 54321)), ["p1 called by 192.168.7.1"], "{case}");
            assert!(family == Family::Ipv6 || is_open_on_loopback(), "{case}");
            rules.sync(&with(vec![])).await.unwrap();
            let refused = lab.call("out", (node, 54321)).map_err(|e| e.kind());
            assert_eq!(refused, Err(ErrorKind::ConnectionRefused), "{case}");
            assert!(!lab.tool("node", "iptables-save -t nat").contains("KUBE-HOSTPORTS"));
        }
    }
}
