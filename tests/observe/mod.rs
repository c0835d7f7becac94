//! The metrics of a cluster in a real Prometheus, and the load of an idle cluster. Needs root,
//! dockerd, git, rustc and Prometheus (Debian package `prometheus`, fetched with apt where it is
//! not installed); without them the tests are skipped.

mod alerts;
pub(crate) mod cluster;
mod drawing;
pub(crate) mod prometheus;

use crate::pods::node;

use std::{collections::BTreeMap, time::Duration};

use tokio::time::{Instant, sleep};

use self::{cluster::Cluster, prometheus::Prometheus};

/// Long, as everything is slow on two busy cores.
const DEADLINE: Duration = Duration::from_secs(180);
/// Time between two checks of a state that sends no event.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// Time without any write after which a cluster counts as idle.
const QUIET: Duration = Duration::from_secs(6);
/// How long an idle cluster is measured: longer than any period of its loops (10 s).
const WATCHED: Duration = Duration::from_secs(15);
/// The share of one core that an idle cluster may use, in thousandths; usually it uses about 10, in
/// a debug build on a busy machine.
const IDLE_CPU_MILLI_MAX: u64 = 100;

const WEB: &str = r#"
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers:
      - name: web
        image: mainstay.test/testpod:1
        args: [serve, "8080"]
        resources: {requests: {cpu: 50m, memory: 16Mi}}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec:
  selector: {app: web}
  ports: [{port: 80, targetPort: 8080}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: web}
spec: {defaultBackend: {service: {name: web, port: {number: 80}}}}
"#;

const CRASH: &str = r#"
apiVersion: apps/v1
kind: Deployment
metadata: {name: crash}
spec:
  selector: {matchLabels: {app: crash}}
  template:
    metadata: {labels: {app: crash}}
    spec:
      containers:
      - {name: crash, image: "mainstay.test/testpod:1", args: [exit, "101"]}
"#;

const REFUSED: &str = "apiVersion: v1\nkind: Service\nmetadata: {name: no}\nspec: {prots: []}\n";

/// Alerts that this cluster causes: one commit is rejected, one Deployment never gets ready. The
/// other alerts would need a dead server, node, engine or remote, or restarts over many minutes;
/// for those the test checks only that their data exist.
const RAISED: [&str; 2] = ["MainstayCommitRefused", "MainstayDeploymentUnavailable"];

#[test]
fn prometheus_finds_data_behind_every_panel_and_rule() {
    let test = "prometheus_finds_data_behind_every_panel_and_rule";
    let Some(tools) = prometheus::find() else {
        testutil::skip(
            test,
            testutil::Missing::Setup,
            "needs prometheus and promtool (Debian package prometheus)",
        );
        return;
    };
    node::inside(&testutil::test_name(), async move {
        node::load_image().await;
        let cluster = Cluster::start();
        let web = cluster.commit("web.yaml", WEB);
        cluster.wait_healthy(&web);
        cluster.wait_healthy(
            &cluster
                .commit("other.yaml", "{apiVersion: v1, kind: ConfigMap, metadata: {name: other}}"),
        );
        cluster.wait_healthy(&cluster.revert());
        cluster.commit("crash.yaml", CRASH);
        cluster.until_state("Progressing");
        let endpoints = cluster.endpoints();
        let url = format!("{}/name", cluster.ingress().trim_end_matches('/'));
        tokio::spawn(async move {
            for _ in 0..DEADLINE.as_secs() {
                prometheus::fetch(&url).await;
                sleep(Duration::from_secs(1)).await;
            }
        });
        let prometheus = Prometheus::start(&tools, &endpoints);
        // Some panels have data only while the crashing pod exists and the newest commit is in
        // progress.
        let mut panels = prometheus::panels();
        // `cluster::monitoring` has a release.
        panels.retain(|_, query| !query.contains("mainstay_canary_"));
        prometheus.until_data(&panels, DEADLINE).await;
        if let Some(folder) = std::env::var_os("MAINSTAY_PICTURES") {
            prometheus.draw_boards(folder.as_ref()).await;
        }
        cluster.commit("refused.yaml", REFUSED);
        cluster.until_state("Refused");
        for url in endpoints.values() {
            let text = prometheus::fetch(url).await;
            prometheus::promtool(&tools, &["check", "metrics"], &text);
        }
        prometheus::promtool(&tools, &["check", "rules", prometheus::RULES], "");
        prometheus.until_data(&prometheus::operands_of_rules(), DEADLINE).await;
        prometheus.until_rules_are_well(&RAISED, DEADLINE).await;
    });
}

/// A shop that counts its orders, with the annotations by which Prometheus' usual jobs find it.
const SHOP: &str = r#"
apiVersion: v1
kind: ConfigMap
metadata: {name: figures}
data: {metrics: "shop_orders_total 3\n"}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: shop}
spec:
  selector: {matchLabels: {app: shop}}
  template:
    metadata:
      labels: {app: shop}
      annotations: {prometheus.io/scrape: "true", prometheus.io/port: "8080"}
    spec:
      containers:
      - name: shop
        image: mainstay.test/testpod:1
        args: [serve, "8080"]
        ports: [{containerPort: 8080}]
        readinessProbe: {httpGet: {path: /name, port: 8080}, periodSeconds: 1}
        volumeMounts: [{name: figures, mountPath: /metrics, subPath: metrics}]
      volumes: [{name: figures, configMap: {name: figures}}]
---
apiVersion: v1
kind: Service
metadata:
  name: shop
  annotations: {prometheus.io/scrape: "true", prometheus.io/port: "8080"}
spec:
  selector: {app: shop}
  ports: [{port: 80, targetPort: 8080}]
"#;

/// Queries from common Kubernetes dashboards, and a check that every target responds.
const USUAL_QUERIES: [&str; 17] = [
    "count(up == 1) == count(up) and count(count by (job) (up)) == 7",
    r#"sum by (pod) (rate(container_cpu_usage_seconds_total{image!="",namespace="default"}[1m]))"#,
    r#"sum by (container) (container_memory_working_set_bytes{container!="",pod=~"shop-.*"})"#,
    r#"sum(container_memory_working_set_bytes{id="/"}) / sum(machine_memory_bytes)"#,
    r#"sum(rate(container_cpu_usage_seconds_total{id="/"}[1m])) / sum(machine_cpu_cores)"#,
    r#"sum(container_fs_usage_bytes{id="/"}) / sum(container_fs_limit_bytes{id="/"})"#,
    r#"sum by (pod) (rate(container_network_receive_bytes_total{pod=~"shop-.*"}[1m]))"#,
    r#"sum by (pod) (rate(container_network_transmit_bytes_total{interface="eth0"}[1m]))"#,
    r#"container_spec_memory_limit_bytes{container="shop"}"#,
    r#"kubelet_running_pods{job="kubernetes-nodes",kubernetes_io_os="linux"}"#,
    r#"prober_probe_total{container="shop",probe_type="Readiness",result="successful"}"#,
    r#"rate(node_cpu_usage_seconds_total{job="kubelet-resource"}[1m])"#,
    r#"pod_memory_working_set_bytes{namespace="default"}"#,
    r#"mainstay_build_info{job="kubernetes-apiservers"}"#,
    r#"kube_pod_info{namespace="kube-system",pod=~"kube-apiserver-.*"}"#,
    r#"shop_orders_total{job="kubernetes-service-endpoints",service="shop"} == 3"#,
    r#"shop_orders_total{job="kubernetes-pods",pod=~"shop-.*"} == 3"#,
];

#[test]
fn usual_prometheus_scrape_jobs_find_their_metrics() {
    let test = "usual_prometheus_scrape_jobs_find_their_metrics";
    if std::process::Command::new("kubectl").arg("help").output().is_err() {
        testutil::skip(test, testutil::Missing::Setup, "needs kubectl");
        return;
    }
    let Some(tools) = prometheus::find() else {
        testutil::skip(
            test,
            testutil::Missing::Setup,
            "needs prometheus and promtool (Debian package prometheus)",
        );
        return;
    };
    node::inside(&testutil::test_name(), async move {
        node::load_image().await;
        let cluster = Cluster::start();
        let shop = cluster.commit("shop.yaml", SHOP);
        cluster.wait_healthy(&shop);
        let config = cluster.fill_in(include_str!("usual.yaml"));
        let prometheus = Prometheus::with(&tools, &config);
        let queries = USUAL_QUERIES.map(|query| (query.to_owned(), query.to_owned())).into();
        prometheus.until_data(&queries, DEADLINE).await;
    });
}

#[test]
fn an_idle_cluster_writes_nothing_and_hardly_runs() {
    node::inside(&testutil::test_name(), async {
        node::load_image().await;
        let cluster = Cluster::start();
        let web = cluster.commit("web.yaml", WEB);
        cluster.wait_healthy(&web);
        let metrics = cluster.endpoints()["metrics"].clone();
        let deadline = Instant::now() + DEADLINE;
        let mut before = cluster.files();
        let mut since = Instant::now();
        while since.elapsed() < QUIET {
            assert!(Instant::now() < deadline, "it never rests:\n{}", cluster.log());
            sleep(LOOK_EVERY).await;
            let now = cluster.files();
            if now != before {
                (before, since) = (now, Instant::now());
            }
        }
        let fsyncs = async || {
            let text = prometheus::fetch(&metrics).await;
            let line = text.lines().find(|l| l.starts_with("mainstay_raft_fsync_seconds_count"));
            line.unwrap().to_owned()
        };
        let synced = fsyncs().await;
        let (files, before) = (cluster.files(), cluster.used());
        sleep(WATCHED).await;
        let after = cluster.used();
        assert_eq!(fsyncs().await, synced, "it fsyncs though nothing happens");
        let written: Vec<_> = cluster.files().into_iter().collect();
        let changed = written.iter().filter(|(path, seen)| files.get(path) != Some(seen));
        let changed: Vec<_> = changed.map(|(path, _)| path).collect();
        assert!(changed.is_empty(), "{changed:?} are written though nothing happens");
        let cpu_milli = (after.cpu_ms - before.cpu_ms) * 1000 / WATCHED.as_millis() as u64;
        eprintln!("idle: {cpu_milli}/1000 of a core, {} KiB resident", after.resident_kib);
        assert!(cpu_milli <= IDLE_CPU_MILLI_MAX, "{cpu_milli}/1000 of a core though idle");
    });
}

/// Queries by the name of their panel or rule.
type Queries = BTreeMap<String, String>;
