//! The bridge of the pods, and their veth pairs.

use std::net::{Ipv4Addr, Ipv6Addr};

use model::Cidr;

use super::{
    super::network::{
        Network, ensure_host,
        veth::{VethConfig, connect, disconnect},
    },
    lab::{Lab, inside, may_run, network, serve},
    paths::send_much,
};

const POD: Ipv4Addr = Ipv4Addr::new(10, 244, 1, 7);
const GATEWAY: Ipv4Addr = Ipv4Addr::new(10, 244, 1, 1);

#[tokio::test]
async fn pod_stays_attached_to_the_bridge_until_it_is_removed() {
    if !may_run() {
        return;
    }
    let lab = Lab::new();
    let ipv6: Cidr<Ipv6Addr> = "fd00:10:244::/96".parse().unwrap();
    let (node, network) = (lab.netns("node"), Network { ipv6: Some(ipv6), ..network() });
    let sandbox = lab.sandbox("node");
    let port_range = ("net.ipv4.ip_local_port_range".to_owned(), "2000\t3000".to_owned());
    let veth_config = || VethConfig {
        process: sandbox.process(),
        ip: POD,
        ip6: Some(ipv6.embed(POD)),
        sysctls: [port_range.clone(), ("kernel.shmmni".to_owned(), "1".to_owned())].into(),
    };
    connect(&node, &network, 1400, veth_config()).await.unwrap();
    serve(&sandbox.netns(), "pod", 8080);
    assert_eq!(lab.calls("p1", (POD, 8080)), ["pod called by 10.244.1.5"]);
    let settings = inside(&sandbox.netns(), || {
        let read = |name| std::fs::read_to_string(format!("/proc/sys/net/ipv4/{name}")).unwrap();
        ["ip_local_port_range", "ip_unprivileged_port_start", "ping_group_range"].map(read)
    });
    assert_eq!(settings, ["2000\t3000\n", "0\n", "0\t2147483647\n"]);

    // Docker removes the bridge with its network if an older agent let Docker create it. The new
    // bridge gets the current MTU of the node's interface.
    lab.ip("node", "link set eth1 mtu 1400");
    lab.ip("node", "link del podbr0");
    lab.tool("node", "sysctl -qw net.ipv6.conf.all.forwarding=0");
    let repaired = ensure_host(&node, &network).await.unwrap();
    assert_eq!(repaired.problems, Vec::<String>::new());
    let changed = repaired.changed.join("\n");
    assert!(changed.contains("conf/all/forwarding to 1"), "{changed}");
    assert!(changed.contains("created bridge podbr0 (10.244.1.0/24)"), "{changed}");
    assert!(changed.contains("reattached pod0af40107 to podbr0"), "{changed}");
    assert!(lab.tool("node", "ip link show podbr0").contains("mtu 1400"));
    assert_eq!(lab.calls("node", (POD, 8080)), ["pod called by 10.244.1.1"]);
    assert_eq!(ensure_host(&node, &network).await.unwrap().changed, Vec::<String>::new());
    let pod = sandbox.netns();
    for (from, to, ip) in [(&lab.path("node"), &pod, POD), (&pod, &lab.path("node"), GATEWAY)] {
        assert_eq!(send_much(from, to, ipv6.embed(ip).into()), 100 << 10, "{ip}");
    }

    // An agent that was killed while connecting a pod connects it again.
    connect(&node, &network, 1400, veth_config()).await.unwrap();
    assert_eq!(lab.calls("node", (POD, 8080)), ["pod called by 10.244.1.1"]);

    // The server keeps the namespace, as a connection into the pod does.
    drop(sandbox);
    let ports = || lab.tool("node", "ip -br link");
    assert!(ports().contains("pod0af40107"));
    disconnect(&node, POD).await.unwrap();
    assert!(!ports().contains("pod0af40107"));
    disconnect(&node, POD).await.unwrap();
}
