//! `mainstay monitoring enable`, with Debian's Prometheus and Alertmanager. Debian has no Grafana.

use std::{fs, io::Read, net::TcpListener, process::Command, time::Duration};

use serde_json::{Value, json};

use super::world::{CALM, NAMESPACE, World, deployment, run, service, until};
use crate::observe::prometheus::{encoded, panels};

pub(super) const INGRESS: &str = "{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: web, namespace: shop}, \
    spec: {defaultBackend: {service: {name: web, port: {number: 80}}}}}";

/// Loads the images into some nodes; false if the test is skipped.
pub(super) fn load_images(w: &World, nodes: &[u8]) -> bool {
    let (script, file) = (
        concat!(env!("CARGO_MANIFEST_DIR"), "/tests/harness/monitoring-images.sh"),
        w.path("monitoring.tar"),
    );
    if Command::new(script).arg(&file).status().unwrap().code() == Some(77) {
        testutil::skip(
            &testutil::test_name(),
            testutil::Missing::Setup,
            "needs Prometheus and Alertmanager: tests/run prepare",
        );
        return false;
    }
    nodes.iter().for_each(|node| {
        drop(run(w.harness(&[
            "docker",
            &node.to_string(),
            "load",
            "-q",
            "-i",
            file.to_str().unwrap(),
        ])))
    });
    true
}

pub(super) fn get(w: &World, path: &str) -> Value {
    serde_json::from_str(&w.as_admin(1, &[], path).1).unwrap_or_default()
}

/// Sends a request to the Ingress, and waits until a query has a result.
fn until_data(w: &World, query: &str) {
    let path = format!(
        "/api/v1/namespaces/monitoring/services/prometheus:9090/proxy/api/v1/query?query={}",
        encoded(query)
    );
    until(query, || {
        w.get(2, "http://127.0.0.1/name");
        get(w, &path)["data"]["result"].get(0).map(drop)
    });
}

fn revert(w: &World, commit: &str) -> String {
    run(w.git(&["revert", "--no-edit", commit]));
    w.push_head();
    run(w.git(&["rev-parse", "HEAD"])).trim().to_owned()
}

#[test]
fn monitoring_has_data_for_every_panel_sends_alerts_and_is_removed_by_a_revert() {
    let Some(w) = World::up(&testutil::test_name(), 3).filter(|w| load_images(w, &[2, 3])) else {
        return;
    };
    w.servers(3, CALM);
    w.agents(&[2, 3]);
    let web = |version| {
        let mut web: Value = serde_json::from_str(&deployment("web", 2, version)).unwrap();
        web["spec"]["template"]["metadata"]["annotations"] =
            json!({"prometheus.io/scrape": "true"});
        web.to_string()
    };
    w.healthy(
        1,
        &w.push(
            &[
                ("ns.yaml", NAMESPACE),
                ("web.json", &web("1")),
                ("service.json", &service("web", 30080)),
                ("ingress.yaml", INGRESS),
            ],
            "Add the shop",
        ),
    );
    w.healthy(1, &w.push(&[("web.json", &web("2"))], "Update the shop"));
    w.healthy(1, &revert(&w, "HEAD"));

    // Without an image for Grafana, this commit would be rolled back.
    w.load_program("tests/cluster/responder.rs", "grafana/grafana:12.1.1");
    let dir = w.server_dir(1);
    let enable = ["monitoring", "enable", "--dir", dir.to_str().unwrap()];
    for (path, why) in [
        ("web.json/x", "is not a directory"),
        ("web.json", "already exists"),
        ("../x", "relative directory"),
    ] {
        assert!(w.fails(1, &[&enable[..], &["--path", path]].concat()).0.contains(why), "{path}");
    }
    let commit = w.ok(1, &enable).trim().to_owned();
    w.healthy(1, &commit);
    assert!(w.fails(1, &enable).0.contains("already enabled"));
    for (job, count) in [("mainstay-servers", 3), ("mainstay-agents", 2), ("cadvisor", 2)] {
        until_data(&w, &format!("sum(up{{job='{job}'}}) == {count} == count(up{{job='{job}'}})"));
    }
    until_data(&w, "count(up{job='pods',namespace='shop'}) == 2");
    run(w.git(&["pull", "-q", "origin", "main"]));
    w.push(&[("web.json", &web("3"))], "Try a version\n\nDeploy-Canary: 50%:manual");
    panels().values().for_each(|query| until_data(&w, query));
    until("all graphs of the UI from Prometheus", || {
        w.get(2, "http://127.0.0.1/name");
        let all = get(&w, "/mainstay/v1/graphs?namespace=shop&seconds=7200");
        let has_web = |graph: &Value| {
            graph["series"][0]["name"] == "shop/web" && graph["series"][1].is_null()
        };
        (all["source"] == "prometheus" && all["graphs"].as_array()?.iter().all(has_web))
            .then_some(())
    });

    w.healthy(1, &revert(&w, "HEAD"));
    expect_alert(&w);
    run(w.git(&["revert", "--no-edit", "HEAD", "HEAD~"]));
    w.healthy(1, &revert(&w, &commit));
    until("the end of the namespace", || {
        (w.as_admin(1, &[], "/api/v1/namespaces/monitoring").0 == 404).then_some(())
    });
    assert_eq!(get(&w, "/mainstay/v1/graphs")["source"], "memory");
}

/// Pushes two commits: a receiver, and a mistake.
fn expect_alert(w: &World) {
    w.enter(None);
    let (receiver, path) =
        (TcpListener::bind("172.31.77.254:0").unwrap(), "monitoring/config/alertmanager.yml");
    let shipped =
        fs::read_to_string(format!("{}/examples/{path}", env!("CARGO_MANIFEST_DIR"))).unwrap();
    let config = format!(
        "{shipped}  webhook_configs: [{{url: 'http://{}/'}}]\n",
        receiver.local_addr().unwrap()
    );
    w.settled(1, &w.push(&[(path, &config)], "Add a receiver"));
    w.push(&[("bad.yaml", "{apiVersion: v1, kind: Bogus, metadata: {name: a}}")], "Add a mistake");
    receiver.set_nonblocking(true).unwrap();
    until("the alert", || {
        let (mut stream, mut request) = (receiver.accept().ok()?.0, Vec::new());
        stream.set_read_timeout(Some(Duration::from_secs(1))).unwrap();
        stream.read_to_end(&mut request).unwrap_or_default();
        String::from_utf8_lossy(&request).contains("MainstayCommitRefused").then_some(())
    });
}
