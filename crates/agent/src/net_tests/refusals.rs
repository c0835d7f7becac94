//! The response to a connection that a NetworkPolicy denies, when the client connects to a Service.

use std::{io::ErrorKind, net::Ipv4Addr};

use agent_core::network::rules::{Facts, Family, LocalPod, build};
use k8s_openapi::api::{core::v1::Pod, networking::v1::NetworkPolicy};
use serde_json::json;

use super::{
    MODES, WEB_IP,
    lab::{Lab, NODE, P1, P2, at, facts_in, may_run, of_both_families},
    opened_in, web, web_at,
};

/// A pod of another node.
const REMOTE: Ipv4Addr = Ipv4Addr::new(10, 244, 2, 7);

/// Both pods of the lab, with a policy that denies all connections in one direction.
fn isolated(direction: &str) -> Vec<LocalPod> {
    let policy: NetworkPolicy = serde_json::from_value(json!({
        "metadata": {"name": "deny", "namespace": "shop"},
        "spec": {"podSelector": {}, "policyTypes": [direction]},
    }))
    .unwrap();
    let local = |ip: Ipv4Addr| {
        let pod: Pod = serde_json::from_value(json!({
            "metadata": {"name": ip, "namespace": "shop"},
            "spec": {"containers": [{"name": "c"}]},
            "status": {"phase": "Running", "podIP": ip,
                "podIPs": Family::ALL.map(|family| json!({"ip": at(family, ip)}))},
        }))
        .unwrap();
        LocalPod::of(&pod, pod.status.as_ref().unwrap(), [&policy].into_iter()).unwrap()
    };
    [P1, P2].map(local).into()
}

/// Must not happen: the client waits until its timeout.
#[tokio::test]
async fn a_denied_connection_to_a_service_is_refused() {
    if !may_run() {
        return;
    }
    for family in Family::ALL {
        let lab = Lab::new();
        lab.serve("p2", 8080);
        let mut rules = opened_in(family, &lab).await;
        for mode in MODES {
            let program = |isolation, endpoint| {
                let objects = of_both_families(&[web(), web_at(&[endpoint])]);
                let facts = Facts { mode, isolation, ..facts_in(family) };
                let services = objects.iter().filter_map(|o| o.view());
                build(&facts, services, objects.iter().filter_map(|o| o.view()))
            };
            let call = |from, ip, port| {
                lab.call(from, (at(family, ip), port)).map_err(|error| error.kind())
            };
            let (case, refused) =
                (format!("{family:?} {mode:?}"), Err(ErrorKind::ConnectionRefused));

            // An egress policy does not apply to a client outside the cluster.
            rules.sync(&program(Some(isolated("Egress")), (P2, "n1"))).await.unwrap();
            assert!(call("out", NODE, 30080).is_ok(), "{case}");

            // The packet is bridged to a pod of the same node.
            rules.sync(&program(Some(isolated("Ingress")), (P2, "n1"))).await.unwrap();
            assert_eq!(call("p1", WEB_IP, 80), refused, "{case}");
            assert_eq!(call("p1", P2, 8080), refused, "{case}");
            assert_eq!(rules.check().await.unwrap(), Vec::<String>::new());

            // The packet is routed to a pod of another node.
            rules.sync(&program(Some(isolated("Egress")), (REMOTE, "n2"))).await.unwrap();
            assert_eq!(call("p1", WEB_IP, 80), refused, "{case}");

            rules.sync(&program(None, (P2, "n1"))).await.unwrap();
            assert_eq!(call("p1", WEB_IP, 80), Ok("p2 called by 10.244.1.5".to_owned()), "{case}");
        }
    }
}
