//! Canary and blue-green releases with real traffic. Node 2 uses iptables, and node 3 nftables.

pub(crate) mod app;
mod with_kubectl;

use std::{
    collections::BTreeMap,
    fs,
    process::Command,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::{Duration, Instant},
};

use serde_json::{Value, json};

use super::{
    drill::{ids, lose_servers},
    monitoring::{INGRESS, get, load_images},
    replication::store::{Connection, Response},
    world::{CALM, DEADLINE, NAMESPACE, World, run, service, until},
};

const NODE_PORT: u16 = 30080;
const GATEWAY_PORT: u16 = 8088;

const GATEWAY: &str = "\
{apiVersion: gateway.networking.k8s.io/v1, kind: Gateway, metadata: {name: web, namespace: shop},
 spec: {gatewayClassName: mainstay, listeners: [{name: http, port: 8088, protocol: HTTP}]}}
---
{apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: web, namespace: shop},
 spec: {parentRefs: [{name: web}], rules: [{backendRefs: [{name: web, port: 80}]}]}}";

fn world(servers: u8) -> Option<World> {
    let w = World::up(&testutil::test_name(), 3)?;
    w.load_program(app::SOURCE, app::IMAGE);
    w.servers(servers, CALM);
    join(&w);
    w.commit(
        &[
            ("ns.yaml", NAMESPACE),
            ("service.json", &service("web", NODE_PORT)),
            ("ingress.yaml", INGRESS),
            ("gateway.yaml", GATEWAY),
        ],
        "Add the shop",
    );
    w.enter(None);
    Some(w)
}

fn join(w: &World) {
    w.agents(&[2]);
    w.agents_with(&[3], "network: {proxy: nftables}\n");
}

fn push(w: &World, web: &Value, steps: &str) -> String {
    w.push(&[("web.json", &web.to_string())], &format!("Change web\n\nDeploy-Canary: {steps}"))
}

fn decide(w: &World, words: &str) {
    let dir = w.server_dir(1);
    w.ok(
        1,
        &[
            &["canary"],
            &Vec::from_iter(words.split(' '))[..],
            &["web", "-n", "shop", "--dir", dir.to_str().unwrap()],
        ]
        .concat(),
    );
}

fn until_release(w: &World, what: &str, holds: impl Fn(&Value) -> bool) {
    until(what, || w.status(1).filter(|status| holds(&status["canaries"][0])));
}

fn connect(node: u8, port: u16) -> std::io::Result<Connection> {
    Connection::open(format!("{}:{port}", World::address(node)).parse().unwrap(), DEADLINE)
}

fn ask(node: u8, port: u16, headers: &str) -> Response {
    connect(node, port)
        .and_then(|mut one| one.send("GET /", headers, ""))
        .unwrap_or_else(|error| Response { body: error.to_string(), ..Response::default() })
}

/// The responses by version. Requests to a proxy share one connection.
fn count(node: u8, port: u16, requests: u32) -> BTreeMap<String, u32> {
    let (mut all, mut shared) =
        (BTreeMap::new(), connect(node, port).ok().filter(|_| port != NODE_PORT));
    for _ in 0..requests {
        let response = shared
            .as_mut()
            .map_or_else(|| ask(node, port, ""), |one| one.send("GET /", "", "").unwrap());
        *all.entry(response.body.trim().to_owned()).or_default() += 1;
    }
    all
}

fn entrances() -> impl Iterator<Item = (u8, u16)> + Clone {
    [2, 3].into_iter().flat_map(|node| [80, GATEWAY_PORT, NODE_PORT].map(|port| (node, port)))
}

/// Waits until exactly these versions respond everywhere.
fn until_versions(versions: &[&str]) {
    for (node, port) in entrances() {
        until(&format!("{versions:?} at {node}:{port}"), || {
            count(node, port, 100).keys().eq(versions).then_some(())
        });
    }
}

/// Runs `work` under traffic. Only the version `bad` may fail a request.
fn under_traffic(work: impl FnOnce()) {
    struct Stop<'a>(&'a AtomicBool);
    impl Drop for Stop<'_> {
        fn drop(&mut self) {
            self.0.store(true, Ordering::Relaxed);
        }
    }
    let (is_done, start) = (AtomicBool::new(false), Instant::now());
    thread::scope(|threads| {
        threads.spawn(|| {
            for (node, port) in entrances()
                .cycle()
                .take_while(|_| !is_done.load(Ordering::Relaxed) && start.elapsed() < 5 * DEADLINE)
            {
                let response = ask(node, port, "");
                assert!(
                    response.status == 200 || response.body == "bad\n",
                    "{node}:{port}: {response:?}"
                );
                thread::sleep(Duration::from_millis(2));
            }
        });
        let _stop = Stop(&is_done);
        work();
    });
}

/// Waits for the revert of the last commit, and returns its message.
fn reverted(w: &World) -> String {
    let message = until("the revert", || {
        w.bare(&["log", "-1", "--format=%B", "main"]).filter(|text| text.starts_with("Revert"))
    });
    run(w.git(&["pull", "-q", "origin", "main"]));
    message.split_whitespace().collect::<Vec<_>>().join(" ")
}

#[test]
fn canary_with_errors_is_aborted_and_a_blue_green_release_is_promoted() {
    let Some(w) = world(1) else { return };
    let web = |version, errors| app::deployment("web", version, errors, &[]);
    w.settled(1, &push(&w, &web("v1", 0), "skip"));
    until_versions(&["v1"]);
    under_traffic(|| {
        push(&w, &web("bad", 100), "50%:1h");
        let message = reverted(&w);
        assert!(message.contains("requests to the new version failed"), "{message}");
    });
    until_versions(&["v1"]);

    let good = push(&w, &web("v2", 0), "blue-green");
    until_release(&w, "the preview", |one| {
        one["paused"] == true && one["versions"][1]["available"] == 2
    });
    until_versions(&["v1"]);
    decide(&w, "promote");
    w.healthy(1, &good);
    until_versions(&["v2"]);
}

#[test]
fn canary_gets_its_share_with_one_pod_and_with_five() {
    let Some(w) = world(1) else { return };
    w.settled(1, &push(&w, &app::deployment("web", "v1", 0, &[]), "10%"));
    for pods in [1, 5] {
        push(
            &w,
            &app::deployment("web", "v2", 0, &[("replicas", &pods.to_string())]),
            "10%:manual",
        );
        until_release(&w, "the step", |one| {
            one["weight"] == 10 && one["versions"][1]["available"] == pods
        });
        until_versions(&["v1", "v2"]);
        for port in [80, GATEWAY_PORT, NODE_PORT] {
            // Chance alone misses 10 ± 1% of 10,000 once in 1,200 times, so there are two samples.
            let [one, other] = [2, 3].map(|node| count(node, port, 10_000)["v2"]);
            eprintln!("{pods} canary pods, port {port}: {one} and {other} of 10,000");
            assert!(
                (1800..=2200).contains(&(one + other)) && one.abs_diff(other) < 220,
                "{one}, {other}"
            );
        }
    }
    for (header, version) in [
        ("Mainstay-Canary: always\r\n", "v2\n"),
        ("Cookie: a=b; mainstay-canary=never\r\n", "v1\n"),
    ] {
        assert!((0..100).all(|n| ask(2, [80, GATEWAY_PORT][n % 2], header).body == version));
    }
    sessions_stay_on_their_version(&w);
}

fn sessions_stay_on_their_version(w: &World) {
    let sticky = INGRESS
        .replace("shop}", "shop, annotations: {nginx.ingress.kubernetes.io/affinity: cookie}}");
    w.push(&[("ingress.yaml", &sticky)], "Add sessions");
    for version in ["v1", "v2"] {
        let cookie = until("a session", || {
            let response = Some(w.curl(2, &["-i", "http://127.0.0.1/"]).1)
                .filter(|text| text.trim().ends_with(version))?;
            Some(response.split_once("et-cookie: ")?.1.split(';').next()?.to_owned())
        });
        // The second cookie names a pod that is gone.
        for cookie in [cookie.clone(), cookie.replace('=', "=0")] {
            assert!(
                (0..100)
                    .all(|_| ask(2, 80, &format!("Cookie: {cookie}\r\n")).body.trim() == version),
                "{cookie}"
            );
        }
    }
}

#[test]
fn no_request_fails_in_promotions_aborts_and_a_leader_change() {
    let Some(w) = world(3) else { return };
    let web = |version, errors| app::deployment("web", version, errors, &[]);
    w.settled(1, &push(&w, &web("v1", 0), "skip"));
    until_versions(&["v1"]);
    under_traffic(|| {
        let good = push(&w, &web("v2", 0), "10%:manual,50%:5s");
        until_versions(&["v1", "v2"]);
        let leader = w.some_leader();
        w.kill_server(leader);
        w.some_leader();
        w.start_server(leader);
        decide(&w, "promote --reason tested");
        w.healthy(1, &good);
        until_versions(&["v2"]);
        until("the note", || {
            w.note(&good).filter(|note| {
                note.contains(": tested")
                    && note.contains("promoted from 50% by mainstay: shop/web: 0 of")
            })
        });

        push(&w, &web("bad", 5), "10%:1h");
        let message = reverted(&w);
        assert!(
            message.contains("aborted at 10% by mainstay")
                && message.contains("requests to the new version failed"),
            "{message}"
        );
        until_versions(&["v2"]);

        push(&w, &web("v3", 0), "50%:manual");
        until_versions(&["v2", "v3"]);
        fs::rename(w.path("repo.git"), w.path("away.git")).unwrap();
        decide(&w, "abort --reason wrong-prices");
        until_versions(&["v2"]);
        fs::rename(w.path("away.git"), w.path("repo.git")).unwrap();
        assert!(reverted(&w).contains("wrong-prices"));

        blue_green(&w);
    });
}

fn blue_green(w: &World) {
    w.settled(1, run(w.git(&["rev-parse", "HEAD"])).trim());
    let green = push(w, &app::deployment("web", "v4", 0, &[]), "blue-green");
    until_release(w, "the preview", |one| {
        one["paused"] == true && one["versions"][1]["available"] == 2
    });
    let preview = format!(
        "http://{}/",
        get(w, "/api/v1/namespaces/shop/services/web-preview")["spec"]["clusterIP"]
            .as_str()
            .unwrap()
    );
    assert_eq!(until("the preview", || w.get(2, &preview)).trim(), "v4");
    until("a tester", || (ask(2, 80, "Mainstay-Canary: always\r\n").body == "v4\n").then_some(()));
    until_versions(&["v2"]);
    decide(w, "promote");
    w.healthy(1, &green);
    until_versions(&["v4"]);
    run(w.git(&["revert", "--no-edit", "HEAD"]));
    w.push_head();
    until_versions(&["v2"]);
    w.healthy(1, run(w.git(&["rev-parse", "HEAD"])).trim());
}

#[test]
fn each_version_keeps_its_configuration_through_a_rebuild() {
    let Some(w) = world(1) else { return };
    let mut web = app::deployment("web", "v1", 0, &[("keep-stable", "0s")]);
    let spec = &mut web["spec"]["template"]["spec"];
    spec["volumes"] = json!([{"name": "config", "projected": {"sources": [{"configMap": {"name": "web"}}, {"secret": {"name": "web"}}]}}]);
    spec["containers"][0]["volumeMounts"] = json!([{"name": "config", "mountPath": "/config"}]);
    let configure = |n: u8| {
        let head = "apiVersion: v1, metadata: {name: web, namespace: shop}";
        let text = format!(
            "{{{head}, kind: ConfigMap, data: {{a: c{n}}}}}\n---\n{{{head}, kind: Secret, stringData: {{b: s{n}}}}}"
        );
        w.push(
            &[("config.yaml", &text), ("web.json", &web.to_string())],
            "Configure\n\nDeploy-Canary: 10%:manual,50%:manual",
        )
    };
    w.settled(1, &configure(1));
    let (commit, both) = (configure(2), ["v1 c1 s1", "v1 c2 s2"]);
    until_versions(&both);
    decide(&w, "promote");
    until("the status branch", || {
        w.status_file(&format!("commits/{commit}.yaml"))
            .filter(|file| file.contains("paused at 50%"))
    });
    let before = ids(&w.ids(&[2, 3], "shop/web"));

    run(Command::new("git")
        .args(["clone", "-q", "--mirror"])
        .args([w.path("repo.git"), w.path("clone.git")]));
    lose_servers(&w, &w.path("clone.git"));
    w.servers(1, CALM);
    [2, 3].into_iter().for_each(|node| w.stop_agent(node));
    join(&w);
    until_release(&w, "the same step", |one| {
        one["weight"] == 50 && one["paused"] == true && one["versions"][0]["available"] == 2
    });
    until_versions(&both);
    assert_eq!(ids(&w.ids(&[2, 3], "shop/web")), before);

    under_traffic(|| {
        decide(&w, "promote");
        w.healthy(1, &commit);
        until_release(&w, "the end", Value::is_null);
        until_versions(&both[1..]);
    });
    assert!(!get(&w, "/api/v1/namespaces/shop/secrets").to_string().contains("-stable-"));
    // A write reads the commit's status again, with the decisions that have no reason.
    w.ok(
        1,
        &[
            "freeze",
            "--for",
            "1m",
            "--reason",
            "a test",
            "--dir",
            w.server_dir(1).to_str().unwrap(),
        ],
    );
}

#[test]
fn http_checks_and_queries_decide_without_traffic() {
    let Some(w) = world(1).filter(|w| load_images(w, &[2, 3])) else { return };
    w.settled(1, &push(&w, &app::deployment("web", "v1", 0, &[]), "skip"));
    push(&w, &app::deployment("web", "bad", 100, &[("http-check", "8080/")]), "0%:1s");
    assert!(reverted(&w).contains("responded with 500"));

    let query = |limit| {
        format!(r#"count(kube_pod_info{{namespace="$NAMESPACE",pod=~"$CANARY_PODS"}}) > {limit}"#)
    };
    let good = push(
        &w,
        &app::deployment("web", "v2", 0, &[("http-check", "8080/"), ("queries", &query(0))]),
        "0%:1s",
    );
    until_release(&w, "the pause", |one| {
        one["paused"] == true && one["message"].to_string().contains("mainstay monitoring enable")
    });
    w.load_program("tests/cluster/responder.rs", "grafana/grafana:12.1.1");
    w.ok(1, &["monitoring", "enable", "--dir", w.server_dir(1).to_str().unwrap()]);
    w.healthy(1, &good);
    run(w.git(&["pull", "-q", "origin", "main"]));
    push(&w, &app::deployment("web", "v3", 0, &[("queries", &query(5))]), "0%:1s");
    assert!(reverted(&w).contains("the value is 1"));
}
