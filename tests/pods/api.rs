//! Programs in pods send requests to the API: by name, by address, with the pod's token. The
//! server's node has no agent, so the requests leave the pod network.

use serde_json::{Value, json};

use super::{
    kubectl::{self, Kubectl, Protocol},
    world::{self, CALM, NAMESPACE, World, until},
};

/// The directory with the token in a container.
const FILES: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

fn of(kind: &str, group: &str, name: &str, rest: Value) -> String {
    let mut value = rest;
    value["apiVersion"] = group.into();
    value["kind"] = kind.into();
    value["metadata"] = json!({ "name": name, "namespace": "shop" });
    value.to_string()
}

fn pod_spec(account: &str, more: Value) -> Value {
    let mut spec = json!({
        "terminationGracePeriodSeconds": 1, "serviceAccountName": account,
        "containers": [{
            "name": "c", "image": kubectl::IMAGE, "imagePullPolicy": "Never",
            "command": ["/bin/sh", "-c", "trap 'exit 0' TERM; while :; do sleep 0.2; done"],
        }],
    });
    for (field, value) in more.as_object().unwrap() {
        spec[field] = value.clone();
    }
    spec
}

fn files() -> Vec<(&'static str, String)> {
    let rbac = "rbac.authorization.k8s.io";
    let labels = json!({ "app": "reader" });
    vec![
        ("ns.json", NAMESPACE.to_owned()),
        ("map.json", of("ConfigMap", "v1", "settings", json!({ "data": { "colour": "green" } }))),
        ("account.json", of("ServiceAccount", "v1", "reader", json!({}))),
        (
            "silent.json",
            of("ServiceAccount", "v1", "silent", json!({ "automountServiceAccountToken": false })),
        ),
        (
            "role.json",
            of(
                "Role",
                &format!("{rbac}/v1"),
                "reads",
                json!({ "rules": [
                { "apiGroups": [""], "resources": ["configmaps"], "verbs": ["get", "list"] },
            ] }),
            ),
        ),
        (
            "binding.json",
            of(
                "RoleBinding",
                &format!("{rbac}/v1"),
                "reads",
                json!({
                    "roleRef": { "apiGroup": rbac, "kind": "Role", "name": "reads" },
                    "subjects": [
                        { "kind": "ServiceAccount", "name": "reader", "namespace": "shop" },
                    ],
                }),
            ),
        ),
        (
            "measures.json",
            of(
                "ClusterRole",
                &format!("{rbac}/v1"),
                "measures",
                json!({ "rules": [
                { "apiGroups": [""], "resources": ["nodes/metrics"], "verbs": ["get"] },
            ] }),
            ),
        ),
        (
            "measurer.json",
            of(
                "ClusterRoleBinding",
                &format!("{rbac}/v1"),
                "measures",
                json!({
                    "roleRef": { "apiGroup": rbac, "kind": "ClusterRole", "name": "measures" },
                    "subjects": [
                        { "kind": "ServiceAccount", "name": "reader", "namespace": "shop" },
                    ],
                }),
            ),
        ),
        (
            "door.json",
            of(
                "Pod",
                "v1",
                "door",
                json!({ "spec": { "terminationGracePeriodSeconds": 1, "containers": [{
                    "name": "c", "image": world::IMAGE, "imagePullPolicy": "Never",
                    "args": ["serve", "8080"],
                    "ports": [{ "containerPort": 8080, "hostPort": 8088 }],
                }] } }),
            ),
        ),
        (
            "reader.json",
            of(
                "Deployment",
                "apps/v1",
                "reader",
                json!({ "spec": {
                "selector": { "matchLabels": labels },
                "template": {
                    "metadata": { "labels": labels },
                    "spec": pod_spec("reader", json!({})),
                },
            } }),
            ),
        ),
        ("plain.json", of("Pod", "v1", "plain", json!({ "spec": pod_spec("default", json!({})) }))),
        (
            "silent-pod.json",
            of("Pod", "v1", "silent", json!({ "spec": pod_spec("silent", json!({})) })),
        ),
        (
            "nobody.json",
            of(
                "Pod",
                "v1",
                "nobody",
                json!({ "spec": pod_spec("reader", json!({
                "securityContext": { "runAsUser": 1234, "fsGroup": 2000 },
                "volumes": [{ "name": "work", "emptyDir": {} }],
            })) }),
            ),
        ),
    ]
}

#[test]
fn pod_calls_the_api_as_its_service_account() {
    let test = "pod_calls_the_api_as_its_service_account";
    if let Some(missing) = kubectl::missing() {
        return testutil::skip(test, testutil::Missing::Setup, missing);
    }
    let Some(w) = World::up(test, 2) else { return };
    kubectl::load_image(&w, 2);
    w.servers(1, CALM);
    w.agents(&[2]);
    let k = Kubectl::new(&w, 1);
    let files = files();
    let files: Vec<(&str, &str)> = files.iter().map(|(name, text)| (*name, &**text)).collect();
    w.healthy(1, &w.push(&files, "pods"));

    let sh = |pod: &str, script: &str| {
        let outcome = k.run(&w, Protocol::WebSocket, &["exec", pod, "--", "/bin/sh", "-c", script]);
        assert_eq!(
            outcome.code,
            0,
            "{pod}: {script}: {}{}\n{}",
            outcome.out,
            outcome.err,
            w.talk(2)
        );
        outcome.out
    };
    let maps = "/api/v1/namespaces/shop/configmaps";
    let ask = |host: &str, token: &str| {
        format!(
            "curl -sS --max-time 20 --cacert {FILES}/ca.crt -H \"Authorization: Bearer {token}\" \
             https://{host}{maps}"
        )
    };
    let token = format!("$(cat {FILES}/token)");
    let address = "$KUBERNETES_SERVICE_HOST:$KUBERNETES_SERVICE_PORT_HTTPS";

    for host in ["kubernetes.default.svc", "kubernetes.default", address] {
        let list: Value = serde_json::from_str(&sh("deploy/reader", &ask(host, &token))).unwrap();
        let found = list["items"].as_array().unwrap();
        let settings = found.iter().find(|map| map["metadata"]["name"] == "settings").unwrap();
        assert_eq!(settings["data"]["colour"], "green", "by {host}");
    }
    let refused: Value =
        serde_json::from_str(&sh("plain", &ask("kubernetes.default.svc", &token))).unwrap();
    assert_eq!((&refused["code"], &refused["reason"]), (&json!(403), &json!("Forbidden")));
    let who = "User \"system:serviceaccount:shop:default\" cannot list resource \"configmaps\"";
    assert!(refused["message"].as_str().unwrap().contains(who), "{refused}");
    let stranger = ask("kubernetes.default.svc", "x.y.z");
    let refused: Value = serde_json::from_str(&sh("plain", &stranger)).unwrap();
    assert_eq!(refused["code"], 401, "{refused}");

    assert_eq!(sh("plain", &format!("cat {FILES}/namespace")), "shop");
    assert_eq!(sh("plain", &format!("stat -c %a {FILES}/..data/token")), "644\n");
    sh("silent", &format!("[ ! -e {FILES} ]"));
    // Only the pod's group can read the token.
    let owner = sh("nobody", &format!("stat -c '%a %u %g' {FILES}/..data/token"));
    assert_eq!(owner, "640 1234 2000\n");
    let list = sh("nobody", &ask("kubernetes.default.svc", &token));
    assert!(list.contains("\"colour\":\"green\""), "{list}");

    what_is_used_is_told(&w, &k);
    what_is_measured_is_told(&w, &k, &sh);
    let door = format!("http://{}:8088/name", World::address(2));
    until("the node answers for its pod", || (w.curl(1, &[&door]).0 == 200).then_some(()));
    tokens_end_with_their_pod(&w, &k, &sh("plain", &format!("cat {FILES}/token")));
}

/// `kubectl top` shows the measurements of the server's machine and of the node.
fn what_is_used_is_told(w: &World, k: &Kubectl) {
    let top = |args: &[&str]| {
        let outcome = k.run(w, Protocol::WebSocket, &[&["top"], args].concat());
        assert_eq!(outcome.code, 0, "{args:?}: {}", outcome.err);
        outcome.out
    };
    let nodes = top(&["nodes", "--no-headers"]);
    let measured =
        |node: u8| nodes.lines().any(|l| l.starts_with(&w.host(node)) && l.contains("Mi"));
    assert!(measured(1) && measured(2), "{nodes}");
    assert!(!nodes.contains("<unknown>"), "{nodes}");
    let pods = top(&["pods", "--containers", "--no-headers", "-l", "app=reader"]);
    let words: Vec<&str> = pods.split_whitespace().collect();
    let [pod, container, cpu, memory] = words[..] else { panic!("one container: {pods}") };
    assert!(pod.starts_with("reader-") && container == "c", "{pods}");
    assert!(cpu.ends_with('m') && memory.ends_with("Mi"), "{pods}");
    assert_eq!(top(&["pods", "--no-headers"]).lines().count(), 5, "every pod is there");
    let outcome = k.run(w, Protocol::WebSocket, &["top", "pods", "--as", "eve"]);
    assert!(outcome.err.contains("cannot list resource \"pods\" in API group \"metrics.k8s.io\""));
}

/// The usual scrape jobs for kubelets and cAdvisor find their metrics: through a server, and at the
/// node for users with access to `nodes/metrics`.
fn what_is_measured_is_told(w: &World, k: &Kubectl, sh: &dyn Fn(&str, &str) -> String) {
    let pages = [
        ("metrics", "kubelet_running_pods 5"),
        ("metrics/cadvisor", "container_memory_working_set_bytes{container=\"c\""),
        ("metrics/cadvisor", "container_network_receive_bytes_total{"),
        ("metrics/resource", "pod_cpu_usage_seconds_total{namespace=\"shop\",pod=\"plain\"}"),
        ("stats/summary", "\"usageNanoCores\""),
        ("pods", "\"PodList\""),
        ("healthz", "ok"),
    ];
    for (path, text) in pages {
        let path = format!("/api/v1/nodes/{}/proxy/{path}", w.host(2));
        let outcome = k.run(w, Protocol::WebSocket, &["get", "--raw", &path]);
        assert!(outcome.out.contains(text), "{text} at {path}: {}{}", outcome.out, outcome.err);
    }
    let token = |pod: &str| sh(pod, &format!("cat {FILES}/token"));
    let url = |path: &str| format!("https://{}:10250/{path}", World::address(2));
    let ask = |token: &str, path: &str| {
        let header = format!("Authorization: Bearer {token}");
        w.curl(1, &["-H", &header, &url(path)])
    };
    let reader = token("deploy/reader");
    let (status, text) = ask(&reader, "metrics/cadvisor");
    assert!(status == 200 && text.contains("container_cpu_usage_seconds_total"), "{status} {text}");
    assert_eq!(ask(&reader, "pods").0, 403, "a right to read metrics is no other right");
    let (status, text) = ask(&token("plain"), "metrics");
    assert!(status == 403 && text.contains("subresource(s)=[\"metrics\"]"), "{status} {text}");
    assert_eq!(w.curl(1, &[&url("metrics")]).0, 401);
    assert_eq!(ask("x.y.z", "metrics").0, 401);
}

/// A token that was copied out of a pod is invalid once the pod is gone.
fn tokens_end_with_their_pod(w: &World, k: &Kubectl, token: &str) {
    let header = format!("Authorization: Bearer {token}");
    let url = format!("https://{}:6443/api/v1/namespaces/shop/configmaps", World::address(1));
    let ask = || w.curl(1, &["-H", &header, &url]).0;
    assert_eq!(ask(), 403, "while the pod is there it is somebody");
    assert!(w.git(&["rm", "-q", "plain.json"]).status().unwrap().success());
    w.healthy(1, &w.push(&[], "without plain"));
    until("the pod is gone", || {
        let outcome = k.run(w, Protocol::WebSocket, &["get", "pod", "plain"]);
        (outcome.code != 0).then_some(())
    });
    assert_eq!(ask(), 401);
}
