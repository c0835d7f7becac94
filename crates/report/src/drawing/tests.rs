//! The drawings of a small and of a large cluster.
//!
//! `MAINSTAY_DRAWINGS=/tmp cargo test -p mainstay-report drawing` writes them to that directory for
//! visual inspection.
#![allow(clippy::disallowed_methods, reason = "a test that writes what it drew")]

use expect_test::expect_file;
use serde_json::{Value, json};
use testutil::{Cluster, START};

use super::{cluster_svg, tree_svg};
use crate::tree;

fn deployment(name: &str, ready: u32, desired: u32, problem: Option<&str>) -> Value {
    let condition = |reason: &str| {
        json!([{ "type": "Progressing", "status": "False", "reason": reason, "message": "",
            "lastUpdateTime": "2026-11-21T00:00:09Z", "lastTransitionTime": "2026-11-21T00:00:09Z" }])
    };
    let (namespace, name) = name.split_once('/').unwrap();
    let labels = json!({ "app": name });
    json!({
        "apiVersion": "apps/v1", "kind": "Deployment",
        "metadata": { "name": name, "namespace": namespace },
        "spec": {
            "replicas": desired, "selector": { "matchLabels": labels },
            "template": {
                "metadata": { "labels": labels },
                "spec": { "containers": [{ "name": "main", "image": "main:1" }] },
            },
        },
        "status": {
            "observedGeneration": 1, "replicas": desired, "updatedReplicas": desired,
            "readyReplicas": ready, "availableReplicas": ready,
            "conditions": problem.map(condition),
        },
    })
}

fn commit(cluster: &mut Cluster, number: i64, subject: &str, author: &str, state: &str) {
    let at = START - number * 3_600_000;
    cluster.put(&json!({
        "apiVersion": "mainstay.io/v1", "kind": "Commit",
        "metadata": { "name": format!("{:08x}", 0x1f2_a3c4 * number).repeat(5) },
        "spec": { "source": "main", "author": author, "email": "a@example.org", "subject": subject,
            "committedAt": at },
        "status": { "state": state, "timings": { "seenAt": at, "admittedAt": at } },
    }));
}

/// Returns the drawing, and also writes it to a file if requested.
fn shown(name: &str, svg: String) -> String {
    if let Some(folder) = std::env::var_os("MAINSTAY_DRAWINGS") {
        std::fs::write(std::path::Path::new(&folder).join(name), &svg).unwrap();
    }
    svg
}

/// The manual shows this drawing; `UPDATE_EXPECT=1` writes it again.
#[test]
fn cluster_svg_lists_unhealthy_workloads_first() {
    let mut cluster = Cluster::web();
    let branches = shown("tree.svg", tree_svg(&tree(cluster.state.view())));
    for text in ["shop/web-1-1", "web.yaml", "9f8e7d6", "Deployment · 2/2 Complete"] {
        assert!(branches.contains(text), "no {text} in {branches}");
    }
    for (node, pods) in [("n2", 7), ("n3", 11)] {
        cluster.node(node);
        for pod in 0..pods {
            let status = json!({ "phase": "Running" });
            cluster.pod("web-1", &format!("{node}-{pod}"), Some(node), status);
        }
    }
    cluster.put(&deployment("shop/cart", 3, 3, None));
    cluster.put(&deployment("shop/search", 1, 3, None));
    cluster.put(&deployment("team-a/mailer", 0, 1, Some("FailedCreate")));
    for (number, subject, author, state) in [
        (1, "search: three replicas", "Ada", "Superseded"),
        (2, "mailer: 2.4", "Grace", "Degraded"),
        (3, "cart: begins", "Ada", "Superseded"),
    ] {
        commit(&mut cluster, number, subject, author, state);
    }
    let svg = shown("cluster.svg", cluster_svg(cluster.state.view()));
    let at = |text: &str| svg.find(text).unwrap_or_else(|| panic!("no {text} in {svg}"));
    assert!(at("team-a/mailer") < at("shop/search"));
    assert!(at("shop/search") < at("shop/web"));
    assert!(svg.contains("2 of 4 ready") && svg.contains("3 of 3 ready"), "{svg}");
    assert!(!svg.contains("2026-"), "a time would change the file though nothing happened: {svg}");
    expect_file!["../../../../docs/cluster.svg"].assert_eq(&svg);
    let none = Cluster::empty();
    let begin = shown("begin.svg", cluster_svg(none.state.view()));
    for svg in [begin, tree_svg(&tree(none.state.view()))] {
        assert!(svg.contains("No commit has been applied yet"), "{svg}");
    }
}

/// Status commits must not each contain a file of several megabytes.
#[test]
fn svg_of_a_large_cluster_is_bounded_in_size() {
    let mut cluster = Cluster::web();
    for number in 0..1200 {
        let problem = (number % 97 == 5).then_some("ProgressDeadlineExceeded");
        let ready = if problem.is_some() || number % 41 == 7 { 1 } else { 3 };
        cluster.put(&deployment(&format!("shop/web-{number:04}"), ready, 3, problem));
    }
    (2..40).for_each(|number| cluster.node(&format!("worker-{number}")));
    let svg = shown("large.svg", cluster_svg(cluster.state.view()));
    assert!(svg.len() < 40_000, "{} bytes", svg.len());
    assert!(svg.contains("1201 total"), "what is left out is counted");
    let mut report = tree(cluster.state.view());
    let object = report.objects[0].clone();
    report.objects.resize(2000, object);
    let svg = shown("large-tree.svg", tree_svg(&report));
    assert!(svg.len() < 400_000, "{} bytes", svg.len());
    assert!(svg.contains(" more; see "), "what is left out is counted");
}
