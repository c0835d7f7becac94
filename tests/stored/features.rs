//! An upgrade of a machine whose features keep records of their own: a Helm release with a
//! generated password, a canary between two steps, and a replicated Service with a snapshot, later
//! requests and a backup. Each continues from where the earlier release left it.

use std::{collections::BTreeSet, fs};

use serde_json::Value;

use super::{
    nodes::Machine,
    promises::{archives_except, release},
    record,
    world::{CALM, NAMESPACE, World, run, service, until},
};
use crate::cluster::{canary::app, replication::store};

const ARCHIVE: &str = "features.tar.gz";

/// The releases that had none of these features.
const OLDER_RELEASES: [&str; 3] = ["9a41561", "d5b4832", "1da37a39"];

const WEB_PORT: u16 = 30080;
const STORE_PORT: u16 = 30081;

const KUSTOMIZATION: &str = "\
resources: [ns.yaml, web.json, web-service.json, kv.json, kv-service.json]
helmCharts: [{name: db, releaseName: db, namespace: shop, valuesFile: values.yaml}]
";

const SECRET_TEMPLATE: &str = "\
apiVersion: v1
kind: Secret
metadata:
  name: db
  namespace: shop
  labels: {tier: {{ .Values.tier | quote }}}
stringData:
  password: {{ randAlphaNum 24 | quote }}
";

fn load_images(w: &World) {
    w.load_program(app::SOURCE, app::IMAGE);
    w.load_program(store::SOURCE, store::IMAGE);
}

fn mainstay(w: &World, line: &str) -> String {
    let line = format!("{line} --dir {}", w.server_dir(1).display());
    w.ok(1, &Vec::from_iter(line.split(' ')))
}

fn counter_url() -> String {
    format!("http://{}:{STORE_PORT}/keys/n", World::address(1))
}

fn until_counter_is(w: &World, expected: &str) {
    until(&format!("the counter is {expected}"), || {
        w.get(1, &counter_url()).filter(|found| found == expected)
    });
}

fn increment(w: &World) -> String {
    w.curl(1, &["-X", "POST", &counter_url()]).1
}

fn until_replicated(w: &World) {
    until("the replica is in sync", || {
        mainstay(w, "replication status").contains("InSync").then_some(())
    });
}

fn until_paused_at(w: &World, weight: u8) {
    let is_paused = |canary: &Value| canary["weight"] == weight && canary["paused"] == true;
    until(&format!("the canary is paused at {weight}%"), || {
        w.status(1).filter(|status| is_paused(&status["canaries"][0]))
    });
}

/// Sets the features up with this build, and archives the machine.
fn record_features(w: &World) -> Vec<u8> {
    load_images(w);
    w.servers(1, CALM);
    w.agents(&[1]);
    let web = |version| app::deployment("web", version, 0, &[]).to_string();
    let store_service = |settings| store::service("kv", STORE_PORT, settings).to_string();
    let files = [
        ("kustomization.yaml", KUSTOMIZATION),
        ("ns.yaml", NAMESPACE),
        ("charts/db/Chart.yaml", "{apiVersion: v2, name: db, version: 1.0.0}"),
        ("charts/db/templates/secret.yaml", SECRET_TEMPLATE),
        ("values.yaml", "tier: small"),
        ("web.json", &web("v1")),
        ("web-service.json", &service("web", WEB_PORT)),
        ("kv.json", &store::deployment("kv", 1).to_string()),
        ("kv-service.json", &store_service(None)),
    ];
    w.settled(1, &w.push(&files, "Add the shop"));

    // The first request precedes replication, so only the snapshot has it.
    until("the store responds", || (w.curl(1, &[&counter_url()]).0 == 404).then_some(()));
    assert_eq!(increment(w), "1");
    let replicated = store_service(Some("snapshot-path=/state"));
    w.settled(1, &w.push(&[("kv-service.json", &replicated)], "Replicate the store"));
    until_replicated(w);
    until_counter_is(w, "1");
    assert_eq!(increment(w), "2");
    fs::create_dir_all(w.path("then")).unwrap();
    let backup = w.path("then/kv.backup");
    mainstay(w, &format!("replication backup kv -n shop --to {}", backup.display()));
    assert_eq!(increment(w), "3");

    let message = "Change web\n\nDeploy-Canary: 30%:manual,60%:manual";
    let commit = w.push(&[("web.json", &web("v2"))], message);
    until_paused_at(w, 30);
    until("the status branch", || {
        w.status_file(&format!("commits/{commit}.yaml")).filter(|file| file.contains("at 30%"))
    });
    record::stop_and_pack(w)
}

fn canary_continues(w: &World) {
    until_paused_at(w, 30);
    let mut versions = BTreeSet::new();
    until("both versions respond", || {
        versions.extend(w.get(1, &format!("http://{}:{WEB_PORT}/", World::address(1))));
        versions.iter().eq(["v1\n", "v2\n"]).then_some(())
    });
    mainstay(w, "canary promote web -n shop");
    until_paused_at(w, 60);
    mainstay(w, "canary promote web -n shop");
    w.healthy(1, run(w.git(&["rev-parse", "HEAD"])).trim());
}

fn helm_release_keeps_its_password(w: &World) {
    let secret = || record::get(w, &w.server_dir(1), "/api/v1/namespaces/shop/secrets/db");
    let before = secret();
    assert!(before["data"]["password"].is_string(), "{before:#}");
    w.healthy(1, &w.push(&[("values.yaml", "tier: large")], "Render the chart again"));
    let after = secret();
    assert_eq!(after["metadata"]["labels"]["tier"], "large");
    assert_eq!(after["data"], before["data"]);
}

/// The store's container is a new process, so all that it knows comes from the node's log.
fn replicated_service_keeps_its_state(w: &World) {
    until_replicated(w);
    until_counter_is(w, "3");
    assert_eq!(increment(w), "4");
    let backup = w.path("then/kv.backup");
    mainstay(w, &format!("replication restore kv -n shop --from {}", backup.display()));
    until_counter_is(w, "2");
}

#[test]
fn helm_releases_canaries_and_replicated_services_continue_after_an_upgrade() {
    let test = testutil::test_name();
    if let Some(folder) = release() {
        let Some(w) = World::up(&test, 1) else { return };
        return fs::write(folder.join(ARCHIVE), record_features(&w)).unwrap();
    }
    for (release, archive) in archives_except(ARCHIVE, &OLDER_RELEASES) {
        eprintln!("-- {release}");
        let Some(machine) = Machine::unpack(&test, &archive) else { return };
        let w = &machine.world;
        load_images(w);
        machine.start();
        machine.holds_what_it_held(&w.server_dir(1));
        run(w.git(&["pull", "-q", "origin", "main"]));
        canary_continues(w);
        helm_release_keeps_its_password(w);
        replicated_service_keeps_its_state(w);
    }
}
