//! Small applications of common kinds, together on one cluster: committed, used, updated, scaled,
//! moved to a node that joins later, reverted, and removed. Each directory here has one
//! application, as a user would commit it. Needs the same tools as `tests/cluster`; without them,
//! the test is skipped.

use crate::cluster::look;
use crate::cluster::world;

use std::fs;

use look::{Pod, nothing_left, pods};
use world::{CALM, World, run, until};

const APPLICATIONS: [&str; 6] = ["shop", "home", "monitoring", "queue", "database", "batch"];

/// The changes of an update, by application: a new version everywhere, and more pods.
const UPDATE: [(&str, &str, &str); 7] = [
    ("shop", "name: VERSION, value: \"1\"", "name: VERSION, value: \"2\""),
    ("shop", "replicas: 2", "replicas: 3"),
    ("home", "name: VERSION, value: \"1\"", "name: VERSION, value: \"2\""),
    ("monitoring", "name: VERSION, value: \"1\"", "name: VERSION, value: \"2\""),
    ("queue", "minReplicas: 2", "minReplicas: 3"),
    ("database", "name: VERSION, value: \"1\"", "name: VERSION, value: \"2\""),
    ("database", "replicas: 2", "replicas: 3"),
];

/// The manifest of an application, updated or not.
fn manifest(name: &str, updated: bool) -> String {
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/applications");
    let mut text = fs::read_to_string(format!("{folder}/{name}/{name}.yaml")).unwrap();
    for (_, from, to) in UPDATE.iter().filter(|(of, ..)| updated && *of == name) {
        assert!(text.contains(from), "{name} has no {from}");
        text = text.replace(from, to);
    }
    text
}

/// Commits every application.
fn commit(w: &World, updated: bool, message: &str) -> String {
    let files = APPLICATIONS.map(|name| (format!("{name}/{name}.yaml"), manifest(name, updated)));
    let files: Vec<(&str, &str)> = files.iter().map(|(f, t)| (f.as_str(), t.as_str())).collect();
    w.push(&files, message)
}

/// The pods of a workload, after it has this number of pods.
fn of(w: &World, nodes: &[u8], workload: &str, count: usize) -> Vec<Pod> {
    let runs = |pod: &Pod| pod.running.contains_key("main");
    until(workload, || {
        let found = pods(w, nodes, &format!("{workload}-"));
        (found.len() == count && found.iter().all(runs)).then_some(found)
    })
}

/// Waits until a program in a pod reads this text from another program.
fn reads(w: &World, pod: &Pod, from: &str, path: &str, text: &str) {
    until(&format!("{} reads {text:?} from {from}{path}", pod.name), || {
        (pod.run(w, "main", &["get", from, path]) == (0, text.to_owned())).then_some(())
    });
}

fn writes(w: &World, pod: &Pod, file: &str, text: &str) {
    assert_eq!(pod.run(w, "main", &["write", file, text]).0, 0, "{} writes {file}", pod.name);
}

/// The response of the `home` application's site to a visitor, through a node.
fn visit(w: &World, node: u8, path: &str) -> (u16, String) {
    let url = format!("http://{}{path}", World::address(node));
    w.curl(node, &["-H", "Host: photos.example.org", &url])
}

/// Checks that every application works, has this version, and has its earlier data.
fn all_work(w: &World, nodes: &[u8], version: &str, more: usize) {
    let version = format!("VERSION={version}\n");
    let web = of(w, nodes, "shop/web", 2 + more);
    web.iter().for_each(|pod| reads(w, pod, "db:5432", "/file/orders/last", "a book"));
    for &node in nodes {
        let url = format!("http://{}:8000/env", World::address(node));
        until("the shop has an address on each node", || {
            let (status, body) = w.curl(node, &[&url]);
            (status == 200 && body.contains(&version)).then_some(())
        });
        until("the site at home answers at each node", || {
            let title = visit(w, node, "/file/settings/settings.ini");
            (title == (200, "title = photos\n".to_owned())).then_some(())
        });
        let (_, environment) = visit(w, node, "/env");
        assert!(environment.contains(&version), "{environment}");
        assert!(environment.contains("PASSWORD=not-a-secret\n"), "{environment}");
        assert_eq!(visit(w, node, "/file/cache/index"), (200, "prepared".to_owned()));
        let probe = format!("http://{}:9100", World::address(node));
        until("the node is watched", || {
            let (status, body) = w.curl(node, &[&format!("{probe}/env")]);
            (status == 200 && body.contains(&version)).then_some(())
        });
        assert_eq!(w.curl(node, &[&format!("{probe}/file/host/etc/hostname")]).0, 200);
    }
    let gather = of(w, nodes, "monitoring/gather", 1).remove(0);
    until("the gatherer finds every probe", || {
        let found = gather.run(w, "main", &["resolve", "probe"]).1;
        (found.lines().count() == nodes.len()).then_some(())
    });
    // An autoscaler waits before it removes workers.
    let workers = until("there are workers enough", || {
        Some(pods(w, nodes, "queue/worker-")).filter(|found| found.len() >= 2 + more)
    });
    for worker in workers {
        until("a worker reaches the queue", || {
            (worker.run(w, "main", &["get", "broker:5672", "/live"]).0 == 0).then_some(())
        });
    }
    let copies = of(w, nodes, "database/db", 2 + more);
    reads(w, &copies[0], "db-0.db:5432", "/file/data/row", "first");
    reads(w, &copies[0], "db-1.db:5432", "/file/data/row", "second");
}

/// The output of the containers of ended pods.
fn printed(w: &World, nodes: &[u8], workload: &str) -> Vec<String> {
    let over = w.ids(nodes, workload).into_iter().filter(|(_, c)| c.name == "main" && !c.running);
    over.map(|(node, c)| run(w.harness(&["docker", &node.to_string(), "logs", &c.id]))).collect()
}

#[test]
fn applications_survive_update_scale_rebalance_and_revert() {
    let Some(w) = World::up("applications_survive_update_scale_rebalance_and_revert", 3) else {
        return;
    };
    w.servers(1, CALM);
    w.agents(&[1, 2]);
    let two = [1, 2];
    w.healthy(1, &commit(&w, false, "everything"));

    // Used: a customer buys a book, and rows are written to the database.
    writes(&w, &of(&w, &two, "shop/db", 1)[0], "/orders/last", "a book");
    for copy in of(&w, &two, "database/db", 2) {
        let row = if copy.host() == "db-0" { "first" } else { "second" };
        writes(&w, &copy, "/data/row", row);
    }
    all_work(&w, &two, "1", 0);
    assert_eq!(printed(&w, &two, "batch/load-"), ["three rows", "three rows"]);

    // Updated and scaled.
    w.healthy(1, &commit(&w, true, "version 2, and more of it"));
    all_work(&w, &two, "2", 1);

    // Moved: a third machine joins, and gets pods when a user asks for it.
    w.agents(&[3]);
    let (all, dir) = ([1, 2, 3], w.server_dir(1));
    let dir = dir.to_str().unwrap();
    of(&w, &[3], "monitoring/probe", 1);
    assert_eq!(pods(&w, &[3], "shop/").len(), 0, "nothing moves by itself");
    let planned = w.ok(1, &["rebalance", "--dry-run", "--dir", dir]);
    assert!(planned.contains("shop") && planned.contains(&w.host(3)), "{planned}");
    assert_eq!(pods(&w, &[3], "shop/").len(), 0, "a dry run moves nothing");
    w.ok(1, &["rebalance", "--at-once", "3", "--dir", dir]);
    assert_eq!(of(&w, &[3], "shop/web", 1).len(), 1, "{planned}");
    all_work(&w, &all, "2", 1);

    // Reverted: this deletes the data of the third copy, so it needs an approval.
    run(w.git(&["revert", "--no-edit", "HEAD"]));
    w.push_head();
    let refused = run(w.git(&["rev-parse", "HEAD"]));
    let note = until("the commit is judged", || w.note(refused.trim()));
    assert!(note.contains("deletes PersistentVolumeClaim database/data-db-2"), "{note}");
    all_work(&w, &all, "2", 1);
    w.healthy(1, &w.push(&[], "version 1 again\n\nPrune-Approved: yes"));
    all_work(&w, &all, "1", 0);
    until("the CronJob has run", || (!printed(&w, &all, "batch/report-").is_empty()).then_some(()));

    // Removed.
    APPLICATIONS.iter().for_each(|name| fs::remove_dir_all(w.path("work").join(name)).unwrap());
    let last = w.push(
        &[("settings.yaml", "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: last}\n")],
        "nothing of it\n\nPrune-Approved: yes",
    );
    w.healthy(1, &last);
    nothing_left(&w, &all, "");
}
