//! NetworkPolicies of one pod. `agent::net_tests` tries many policies against the kernel.

use expect_test::expect;
use k8s_openapi::api::{core::v1::Pod, networking::v1::NetworkPolicy};
use serde_json::json;

use super::{Facts, LocalPod, build, diff, facts};

#[test]
fn all_network_policies_selecting_a_pod_apply() {
    let pod: Pod = serde_json::from_value(json!({
        "metadata": {"name": "db", "namespace": "shop"},
        "spec": {"containers": [{"name": "c", "ports": [{"name": "sql", "containerPort": 5432}]}]},
        "status": {"phase": "Running", "podIP": "10.244.1.5"},
    }))
    .unwrap();
    let policy = |name: &str, ingress: serde_json::Value| -> NetworkPolicy {
        serde_json::from_value(json!({
            "metadata": {"name": name, "namespace": "shop"},
            "spec": {"podSelector": {}, "policyTypes": ["Ingress"], "ingress": ingress},
        }))
        .unwrap()
    };
    let web =
        json!([{"from": [{"ipBlock": {"cidr": "10.244.2.7/32"}}], "ports": [{"port": "sql"}]}]);
    let block = json!({"cidr": "192.0.2.0/24", "except": ["192.0.2.9/32"]});
    let policies = [policy("web", web), policy("office", json!([{"from": [{"ipBlock": block}]}]))];
    let local = LocalPod::of(&pod, pod.status.as_ref().unwrap(), policies.iter());
    let isolated = Facts { isolation: Some(local.into_iter().collect()), ..facts() };
    let (before, after) = (build(&facts(), [], []).rules, build(&isolated, [], []).rules);
    expect![[r#"
        *filter
        :KUBE-FORWARD - [0:0]
        :KUBE-FROM-PODS - [0:0]
        :KUBE-NWP-4JO7CCP5JRSF5C7T - [0:0]
        :KUBE-NWP-KQGG6DLQWADTLPS4 - [0:0]
        :KUBE-NWX-KPLL6JB3AWV23RCR - [0:0]
        :KUBE-POD-ORIC6KKKG6FCKVOR - [0:0]
        :KUBE-POLICY - [0:0]
        :KUBE-TO-PODS - [0:0]
        -A KUBE-FORWARD -m conntrack --ctstate INVALID -j DROP
        -A KUBE-FORWARD -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
        -A KUBE-FORWARD -s 10.244.1.1/32 -j DROP
        -A KUBE-FORWARD -j KUBE-POLICY
        -A KUBE-FORWARD -m mark --mark 0x4000/0x4000 -j ACCEPT
        -A KUBE-FORWARD -s 10.244.0.0/16 -j ACCEPT
        -A KUBE-FORWARD -d 10.244.0.0/16 -j ACCEPT
        -A KUBE-FORWARD -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
        -A KUBE-FROM-PODS -s 10.244.1.5/32 -j RETURN
        -A KUBE-FROM-PODS -s 10.244.1.0/24 -m conntrack --ctstate DNAT -m comment --comment "no pod is known here yet" -j REJECT
        -A KUBE-FROM-PODS -p tcp -m comment --comment "no pod is known here yet" -j REJECT --reject-with tcp-reset
        -A KUBE-FROM-PODS -m comment --comment "no pod is known here yet" -j REJECT
        -A KUBE-NWP-4JO7CCP5JRSF5C7T -s 192.0.2.0/24 -j KUBE-NWX-KPLL6JB3AWV23RCR
        -A KUBE-NWP-KQGG6DLQWADTLPS4 -s 10.244.2.7/32 -p tcp -m tcp --dport 5432 -j MARK --set-xmark 0x10000/0x10000
        -A KUBE-NWX-KPLL6JB3AWV23RCR -s 192.0.2.9/32 -j RETURN
        -A KUBE-NWX-KPLL6JB3AWV23RCR -j MARK --set-xmark 0x10000/0x10000
        -A KUBE-POD-ORIC6KKKG6FCKVOR -s 10.244.1.5/32 -j RETURN
        -A KUBE-POD-ORIC6KKKG6FCKVOR -j MARK --set-xmark 0x0/0x10000
        -A KUBE-POD-ORIC6KKKG6FCKVOR -j KUBE-NWP-4JO7CCP5JRSF5C7T
        -A KUBE-POD-ORIC6KKKG6FCKVOR -j KUBE-NWP-KQGG6DLQWADTLPS4
        -A KUBE-POD-ORIC6KKKG6FCKVOR -s 10.244.1.0/24 -m conntrack --ctstate DNAT -m mark ! --mark 0x10000/0x10000 -m comment --comment "refused by shop/office shop/web" -j REJECT
        -A KUBE-POD-ORIC6KKKG6FCKVOR -p tcp -m mark ! --mark 0x10000/0x10000 -m comment --comment "refused by shop/office shop/web" -j REJECT --reject-with tcp-reset
        -A KUBE-POD-ORIC6KKKG6FCKVOR -m mark ! --mark 0x10000/0x10000 -m comment --comment "refused by shop/office shop/web" -j REJECT
        -A KUBE-POLICY -s 10.244.0.1/255.255.0.255 -j RETURN
        -A KUBE-POLICY -s 10.244.1.0/24 -j KUBE-FROM-PODS
        -A KUBE-POLICY -d 10.244.1.0/24 -j KUBE-TO-PODS
        -A KUBE-TO-PODS -d 10.244.1.5/32 -j KUBE-POD-ORIC6KKKG6FCKVOR
        -A KUBE-TO-PODS -d 10.244.1.5/32 -j RETURN
        -A KUBE-TO-PODS -s 10.244.1.0/24 -m conntrack --ctstate DNAT -m comment --comment "no pod is known here yet" -j REJECT
        -A KUBE-TO-PODS -p tcp -m comment --comment "no pod is known here yet" -j REJECT --reject-with tcp-reset
        -A KUBE-TO-PODS -m comment --comment "no pod is known here yet" -j REJECT
        COMMIT
    "#]].assert_eq(&diff(&before, &after));
}
