//! Sets of Services of all shapes, one after the other, as nftables maps in the real kernel.

use std::{net::Ipv4Addr, sync::Arc, time::Duration};

use agent_core::network::rules::{Family, ProxyMode};
use model::Object;
use proptest::{
    bool::ANY,
    collection::vec,
    prelude::{Strategy, any},
    sample::select,
    strategy::ValueTree,
    test_runner::TestRunner,
};
use serde_json::json;

use super::{
    super::{command::run, network::nftables::Nftables},
    lab::{Lab, may_run, object, slice},
    program_in,
};

/// The number of sets to try, at about 100 ms each.
const SETS: usize = 24;

/// Maximum time for one call of nft.
const WITHIN: Duration = Duration::from_secs(60);

/// One Service with its endpoints. Addresses and node ports come from small ranges, so that
/// Services also conflict.
fn any_service() -> impl Strategy<Value = Vec<Object>> {
    let policy = || select(vec!["Cluster", "Local"]);
    let ranges = select(vec![
        json!([]),
        json!(["0.0.0.0/0"]),
        json!(["192.0.2.0/24", "192.0.2.7/32", "198.51.100.0/24", "fd00::/8"]),
    ]);
    let endpoints = vec((1..5u8, any::<bool>()), 0..5);
    let shape = (policy(), policy(), select(vec!["None", "ClientIP"]), ranges);
    let protocol = select(vec!["TCP", "UDP", "SCTP"]);
    let name = "[a-z]{1,3}";
    (name, shape, protocol, endpoints, 0..4u8, ANY).prop_map(
        |(name, (internal, external, affinity, ranges), protocol, endpoints, number, balanced)| {
            let kind = if balanced { "LoadBalancer" } else { "NodePort" };
            let spec = json!({"clusterIP": format!("10.96.0.{number}"), "type": kind,
                "internalTrafficPolicy": internal, "externalTrafficPolicy": external,
                "sessionAffinity": affinity, "loadBalancerSourceRanges": ranges,
                "externalIPs": [format!("198.51.100.{number}")],
                "ports": [{"port": 80, "protocol": protocol, "nodePort": 30000 + i32::from(number)}]});
            let status = json!({"loadBalancer": {"ingress": [{"ip": format!("192.0.2.{number}")}]}});
            let metadata = json!({"name": name, "namespace": "shop"});
            let service = json!({"metadata": metadata, "spec": spec, "status": status});
            let at = |(last, here): &(u8, bool)| match here {
                true => (Ipv4Addr::new(10, 244, 1, *last), "n1"),
                false => (Ipv4Addr::new(10, 244, 2, *last), "n2"),
            };
            let endpoints: Vec<_> = endpoints.iter().map(at).collect();
            vec![
                object(service, "v1", "Service"),
                slice(&name, ("", 8080), protocol, &endpoints),
            ]
        },
    )
}

/// Must not happen: the kernel rejects a change, or has different contents after it.
#[tokio::test]
async fn kernel_accepts_transitions_between_arbitrary_rulesets() {
    if !may_run() {
        return;
    }
    let lab = Lab::new();
    let mut tables = Family::ALL.map(|family| (family, Nftables::new(lab.netns("node"), family)));
    let mut runner = TestRunner::deterministic();
    for _ in 0..SETS {
        let objects = vec(any_service(), 0..12).new_tree(&mut runner).unwrap().current().concat();
        for (family, nftables) in &mut tables {
            let table = program_in(*family, ProxyMode::Nftables, &objects).table.unwrap();
            // Only the elements differ from the frame, so they are added and removed over netlink.
            for table in [table.clone(), Arc::new(table.frame()), table] {
                nftables.sync(&table).await.unwrap_or_else(|e| panic!("{e:?}: {objects:#?}"));
                assert_eq!(nftables.check().await.unwrap(), Vec::<String>::new(), "{objects:#?}");
            }
        }
    }
}

/// Must not happen: a change that the kernel rejects is treated as written, or is partially
/// applied.
#[tokio::test]
async fn many_elements_come_and_go_in_one_transaction() {
    if !may_run() {
        return;
    }
    let lab = Lab::new();
    let service = |number: u32| {
        let (name, address) = (format!("s{number}"), Ipv4Addr::from_bits(0x0a60_0100 + number));
        let spec = json!({"clusterIP": address, "ports": [{"port": 80}]});
        let service = json!({"metadata": {"name": name, "namespace": "shop"}, "spec": spec});
        let endpoints = [10, 11, 12].map(|last| (Ipv4Addr::new(10, 244, 2, last), "n2"));
        [object(service, "v1", "Service"), slice(&name, ("", 8080), "TCP", &endpoints)]
    };
    let table = |count| {
        let objects: Vec<Object> = (0..count).flat_map(service).collect();
        program_in(Family::Ipv4, ProxyMode::Nftables, &objects).table.unwrap()
    };
    let netns = lab.netns("node");
    let nft = async |text| run(&netns, "nft", &["-f", "-"], text, WITHIN).await.unwrap();
    let endpoints = async || nft("list map ip mainstay endpoints").await.matches("8080").count();
    let mut nftables = Nftables::new(netns.clone(), Family::Ipv4);
    // More than the buffer of a socket holds by default.
    nftables.sync(&table(2000)).await.unwrap();
    assert_eq!(endpoints().await, 6000);

    nft("delete element ip mainstay services { 10.96.1.7 . 6 . 80 }").await;
    let few = table(2);
    nftables.sync(&few).await.unwrap_err();
    assert_eq!(endpoints().await, 6000);
    nftables.sync(&few).await.unwrap();
    assert_eq!(endpoints().await, 6);
}
