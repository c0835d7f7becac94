//! What users and operators do to a replicated Service, on a single node.

use super::*;

impl Cluster {
    fn increment(&self) -> String {
        self.send("POST /keys/n", "", "").body
    }

    fn rejection(&self, workload: &Value, settings: Option<&str>) -> String {
        self.mainstay(&format!("wait --commit {}", self.push(workload, settings))).unwrap_err()
    }
}

#[test]
fn state_is_adopted_and_survives_scaling_to_zero_and_a_restore() {
    let Some(cluster) = Cluster::up(&[1]) else { return };
    cluster.deploy(1, None);
    assert_eq!(cluster.increment(), "1");
    assert!(cluster.rejection(&store::deployment("kv", 3), Some("")).contains("has running pods"));
    cluster.deploy(3, SNAPSHOTS);
    cluster.until_in_sync(3);
    assert_eq!(cluster.increment(), "2");

    let key = "Idempotency-Key: a\r\n";
    assert_eq!([(); 2].map(|()| cluster.send("POST /keys/n", key, "").body), ["3", "3"]);
    assert_eq!(cluster.send("POST /keys/other", key, "").status, 422);
    assert_eq!(cluster.send("PUT /state", "", "").status, 403);
    assert_eq!(cluster.send("PUT /keys/a", "", &"a".repeat((512 << 10) + 1)).status, 413);
    let pod = format!("{}:8080", cluster.pods()[0].ip);
    assert_eq!(cluster.send_to(&pod, "PUT /keys/a", "", "yellow-canary").unwrap().status, 200);
    cluster.until_equal(4);
    let search = std::process::Command::new("grep")
        .args(["-r", "yellow-canary"])
        .arg(cluster.w.agent_dir(1).join("replication"))
        .status();
    assert_eq!(search.unwrap().code(), Some(1), "the log is encrypted");

    let file = cluster.w.path("backup").display().to_string();
    cluster.mainstay(&format!("replication backup kv -n shop --to {file}")).unwrap();
    cluster.deploy(0, SNAPSHOTS);
    cluster.deploy(0, None);
    cluster.deploy(2, SNAPSHOTS);
    assert_eq!(cluster.increment(), "4");
    cluster.mainstay(&format!("replication restore kv -n shop --from {file}")).unwrap();
    cluster.until_equal(4);

    assert!(
        cluster.mainstay("replication delete kv -n shop").unwrap_err().contains("still replicated")
    );
    cluster.deploy(2, None);
    until("the port is released", || {
        (cluster.send("GET /state", "", "").status == 200).then_some(())
    });
    assert!(
        cluster.rejection(&store::deployment("kv", 2), SNAPSHOTS).contains("has a replication log")
    );
    cluster.mainstay("replication delete kv -n shop").unwrap();
    cluster.deploy(2, Some("discard-state=true"));
    cluster.until_equal(0);
}

#[test]
fn diverged_replica_is_rebuilt_and_a_crashing_request_is_skipped() {
    let Some(cluster) = Cluster::up(&[1]) else { return };
    let why = |part: &str| {
        until(part, || {
            cluster.mainstay("why service/kv -n shop").ok().filter(|text| text.contains(part))
        })
    };
    cluster.deploy(3, Some("response=majority"));
    let odd = &cluster.pods()[0];
    cluster.inside(odd, "POST", "/keys/n");
    assert_eq!(
        cluster.send_to(&format!("{}:8080", odd.ip), "POST /keys/n", "", "").unwrap().body,
        "1"
    );
    assert!(why("Diverged: the pod's response to request 1").contains(odd.host()));
    assert!(look::events(&cluster.w).contains("ReplicaDiverged"));
    let metrics =
        cluster.w.as_admin(1, &[], &format!("/api/v1/nodes/{}/proxy/metrics", cluster.w.host(1))).1;
    assert!(
        metrics
            .lines()
            .any(|l| l.starts_with("mainstay_replication_divergences_total") && l.ends_with(" 1"))
    );
    cluster.deploy(3, Some("on-divergence=rebuild"));
    cluster.until_equal(1);
    cluster.until_in_sync(3);

    assert_eq!(cluster.send("POST /crash", "", "").status, 504);
    why("mainstay replication skip kv -n shop 2");
    cluster.mainstay("replication skip kv -n shop 1").unwrap_err();
    cluster.mainstay("replication skip kv -n shop 2").unwrap();
    cluster.until_in_sync(3);
    assert_eq!(cluster.increment(), "2");
}

#[test]
fn empty_dir_is_erased_and_a_persistent_volume_continues() {
    let Some(cluster) = Cluster::up(&[1]) else { return };
    let mut workload = store::deployment("kv", 2);
    let spec = &mut workload["spec"]["template"]["spec"];
    spec["containers"][0]["env"] = json!([{"name": "FILE", "value": "/data/state"}]);
    spec["containers"][0]["volumeMounts"] = json!([{"name": "data", "mountPath": "/data"}]);
    spec["volumes"] = json!([{"name": "data", "emptyDir": {}}]);
    let count_with_a_crash = |expected: u64| {
        assert_eq!(cluster.increment(), expected.to_string());
        cluster.until_equal(expected);
        cluster.kill(&cluster.pods()[0]);
        cluster.until_equal(expected);
        cluster.until_in_sync(2);
        cluster.until_equal(expected);
    };
    cluster.w.settled(1, &cluster.push(&workload, Some("")));
    count_with_a_crash(1);

    workload["kind"] = "StatefulSet".into();
    workload["spec"]["template"]["spec"]["volumes"] = json!([]);
    workload["spec"]["volumeClaimTemplates"] = json!([{
        "metadata": {"name": "data"},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}},
    }]);
    assert!(cluster.rejection(&workload, Some("")).contains("sequence-path"));
    cluster.w.settled(1, &cluster.push(&workload, Some("sequence-path=/sequence")));
    count_with_a_crash(2);

    let before = cluster.pods();
    cluster.w.kill_agent(1);
    assert!(cluster.send_to(&format!("{}:8080", before[0].ip), "POST /keys/n", "", "").is_none());
    cluster.w.start_agent(1);
    cluster.until_in_sync(2);
    assert_eq!((cluster.increment().as_str(), cluster.pods()), ("3", before));
}

#[test]
fn ingress_and_gateway_are_ordered_and_network_policies_see_the_caller() {
    let Some(cluster) = Cluster::up(&[1]) else { return };
    let routes = "
{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: kv, namespace: shop},
 spec: {rules: [{host: store, http: {paths: [{path: /, pathType: Prefix,
   backend: {service: {name: kv, port: {number: 80}}}}]}}]}}
---
{apiVersion: gateway.networking.k8s.io/v1, kind: Gateway, metadata: {name: kv, namespace: shop},
 spec: {gatewayClassName: mainstay, listeners: [{name: http, port: 8088, protocol: HTTP}]}}
---
{apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: kv, namespace: shop},
 spec: {parentRefs: [{name: kv}], rules: [{backendRefs: [{name: kv, port: 80}]}]}}
---
{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: kv, namespace: shop},
 spec: {podSelector: {matchLabels: {app: kv}}, ingress: [{ports: [{port: 15101}]},
   {from: [{podSelector: {matchLabels: {app: friend}}}], ports: [{port: 8080}]}]}}
";
    let [friend, other] =
        ["friend", "other"].map(|name| crate::cluster::world::deployment(name, 1, "1"));
    cluster.w.commit(
        &[("routes.yaml", routes), ("friend.yaml", &friend), ("other.yaml", &other)],
        "callers",
    );
    cluster.deploy(2, Some(""));
    for port in [80, 8088] {
        let send =
            || cluster.send_to(&format!("{}:{port}", World::address(1)), "POST /keys/n", "", "");
        until("the route works", || send().filter(|response| response.status == 200));
    }
    cluster.until_equal(2);
    let get = |from: &str, port: u16| {
        look::pods(&cluster.w, &[1], from)[0].get(
            &cluster.w,
            &format!("{}:{port}", cluster.pods()[0].ip),
            "/keys/n",
        )
    };
    assert_eq!(get("shop/friend", 8080).unwrap().trim(), "2");
    assert!(get("shop/other", 8080).is_err() && get("shop/other", 15_101).is_err());
}

#[test]
fn state_is_kept_from_a_version_that_rejects_the_replay() {
    let Some(cluster) = Cluster::up(&[1]) else { return };
    cluster.deploy(1, SNAPSHOTS);
    assert_eq!(cluster.increment(), "1");
    let mut broken = store::deployment("kv", 1);
    broken["spec"]["template"]["spec"]["containers"][0]["env"] =
        json!([{"name": "BROKEN", "value": "1"}]);
    cluster.push(&broken, SNAPSHOTS);
    let why = || cluster.mainstay("why service/kv -n shop").ok();
    until("the new pod is blocked", || {
        why().filter(|text| text.contains("returned 404 for request 1"))
    });
    assert_eq!(cluster.increment(), "2");
}
