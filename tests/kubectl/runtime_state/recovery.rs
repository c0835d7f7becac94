//! An operator finds its PVC and its password after a reverted deletion and after a rebuild.

use std::process::Command;

use serde_json::json;

use super::{Cluster, STORE, WEBHOOK, assert_has, git};

const VOLUME: &str = "\
apiVersion: v1
kind: PersistentVolume
metadata: {name: disk}
spec: {capacity: {storage: 1Mi}, accessModes: [ReadWriteOnce], hostPath: {path: /srv/disk}}
---
{apiVersion: v1, kind: Secret, metadata: {name: webhook}}
";

impl Cluster {
    fn with_database() -> Option<Self> {
        let cluster = Self::up()?;
        cluster.push("volume.yaml", VOLUME);
        cluster.push("db.yaml", STORE);
        assert!(cluster.reconcile("first"));
        cluster.assert_has_data();
        Some(cluster)
    }

    fn assert_has_data(&self) {
        assert!(!self.reconcile("second"), "the operator has initialized the Store again");
        assert_eq!(self.secret("db", "password"), "first");
        self.world.until("the PVC is bound", || {
            self.get("pvc db", ".status.phase}/{.spec.volumeName}/{.metadata.annotations.serial")
                == "Bound/disk/1"
        });
        self.world.until("the Store owns its password", || {
            self.get("secret db", ".metadata.ownerReferences[0].uid")
                == self.get("store db", ".metadata.uid")
        });
    }

    /// The record on the remote, decrypted.
    fn pushed_record(&self) -> String {
        let show = Command::new("git")
            .args(["show", "mainstay/recovery:record.age"])
            .current_dir(self.dir().join("repo.git"))
            .output();
        let keyring = mainstay::sops::Keyring::parse(&self.key()).unwrap();
        String::from_utf8(
            keyring.open_record("mainstay/recovery", &show.unwrap().stdout).unwrap_or_default(),
        )
        .unwrap()
    }
}

#[test]
fn revert_of_a_deletion_restores_the_pvc_and_the_password() {
    let Some(cluster) = Cluster::with_database() else { return };
    cluster.kubectl("delete store db").unwrap();
    cluster.world.until("both are deleted", || {
        cluster.kubectl("get pvc/db secret/db --ignore-not-found").unwrap().is_empty()
    });
    cluster.revert();
    cluster.assert_has_data();
}

#[test]
fn revert_takes_back_a_pvc_that_is_still_terminating_and_keeps_a_live_secret() {
    let Some(cluster) = Cluster::with_database() else { return };
    let volume = json!({ "name": "data", "persistentVolumeClaim": { "claimName": "db" } });
    let spec = json!({ "nodeName": "away", "containers": [{ "name": "db", "image": "db:1" }], "volumes": [volume] });
    cluster.operator_creates(
        "Pod",
        json!({ "metadata": { "finalizers": ["example.org/slow"] }, "spec": spec }),
    );
    cluster.kubectl("delete store db").unwrap();
    let is_terminating = || !cluster.get("pvc db", ".metadata.deletionTimestamp").is_empty();
    cluster.world.until("the PVC waits for its pod", is_terminating);
    cluster.world.until("the name of the Secret is taken", || {
        cluster.operator("create secret generic db --from-literal=password=other", "").is_ok()
    });
    cluster.revert();
    assert!(!is_terminating() && !cluster.reconcile("second"));
    assert_eq!(cluster.secret("db", "password"), "other");
}

#[test]
fn rebuild_restores_what_the_operator_generated_or_waits_for_the_key() {
    let Some(old) = Cluster::with_database() else { return };
    let private = json!({ "apiVersion": "v1", "kind": "Secret", "metadata": { "name": "private", "labels": { "mainstay.io/recovery-record": "false" } } });
    old.operator("create -f -", &private.to_string()).unwrap();
    old.kubectl("create deployment web --image=web:1 --replicas=0").unwrap();
    old.operator("set env deployment/web STAKATER_WEB_CONFIGMAP=hash", "").unwrap();
    old.operator_patches("secret webhook", json!({ "stringData": { "crt": "issued" } })).unwrap();
    old.world.until("the record is pushed", || old.pushed_record().contains("webhook"));
    assert!(!old.pushed_record().contains("private"));
    assert_eq!(old.world.git(&["rev-list", "--count", "mainstay/recovery"]).trim(), "1");

    let rebuilt = old.rebuild(&old.key()).with_operator();
    rebuilt.assert_has_data();
    assert_eq!(rebuilt.secret("webhook", "crt"), "issued");
    assert_eq!(rebuilt.get("deployment web", "..env[0].value"), "hash");

    let locked = old.rebuild(&mainstay::sops::generate("now").0);
    locked.world.until("status asks for the key", || {
        locked.mainstay("status").contains("RecordUnreadable")
    });
    assert_has(&locked.kubectl("get store db").unwrap_err(), "doesn't have a resource type");
}

#[test]
fn rebuild_restores_the_ca_bundle_of_a_webhook() {
    let Some(cluster) = Cluster::up() else { return };
    const OBJECT: &str = "validatingwebhookconfiguration guard";
    cluster.push("webhook.yaml", WEBHOOK);
    let patch = json!({ "webhooks": [{ "name": "guard.example.org", "clientConfig": { "caBundle": "Q0E=" } }] });
    cluster.operator(&format!("patch {OBJECT} -p {patch}"), "").unwrap();
    cluster.world.until("the record is pushed", || cluster.pushed_record().contains("Q0E="));
    let rebuilt = cluster.rebuild(&cluster.key());
    rebuilt.synced();
    assert_eq!(rebuilt.get(OBJECT, ".webhooks[0].clientConfig.caBundle"), "Q0E=");
}

/// The webhook never answers: it has no Service.
#[test]
fn rebuild_skips_a_dead_webhook_only_for_the_commit_that_a_source_had_applied() {
    let Some(cluster) = Cluster::up() else { return };
    let team = cluster.dir().join("team");
    let commit = |name: &str| {
        let secret = json!({ "apiVersion": "v1", "kind": "Secret", "metadata": { "name": name, "namespace": "team", "labels": { "guarded": "true" } } });
        std::fs::write(team.join(format!("{name}.json")), secret.to_string()).unwrap();
        git(&team, &["add", "."]);
        git(&team, &["commit", "--quiet", "--message", name]);
    };
    git(&cluster.dir(), &["init", "--quiet", "--initial-branch=main", "team"]);
    commit("reviewed");
    let spec = json!({ "url": format!("file://{}", team.display()), "namespaces": ["team"], "intervalSeconds": 1 });
    let source = json!({ "apiVersion": "mainstay.io/v1", "kind": "GitSource", "metadata": { "name": "team" }, "spec": spec });
    cluster.push(
        "team.yaml",
        &format!("{{apiVersion: v1, kind: Namespace, metadata: {{name: team}}}}\n---\n{source}"),
    );
    let has = |cluster: &Cluster| cluster.kubectl("get secret reviewed -n team").is_ok();
    cluster.world.until("the team's commit is applied", || has(&cluster));
    cluster.push("webhook.yaml", WEBHOOK);
    cluster
        .world
        .until("the record is pushed", || cluster.pushed_record().contains("applied-commits"));

    let rebuilt = cluster.rebuild(&cluster.key());
    rebuilt.world.until("the team's commit is applied again", || has(&rebuilt));
    drop(rebuilt);

    commit("unreviewed");
    let rebuilt = cluster.rebuild(&cluster.key());
    rebuilt.world.until("the new commit waits", || {
        rebuilt.get("gitsource team", ".status.conditions").contains("WaitingForWebhook")
    });
    assert!(rebuilt.kubectl("get secret unreviewed -n team").unwrap_err().contains("NotFound"));
}
