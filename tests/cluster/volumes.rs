//! PVC data survives new pods, agent restarts and file renames, is deleted only with approval, and
//! can be restored from the trash.

use serde_json::{Value, json};

use super::{
    look::{container, pods, workload},
    world::{CALM, NAMESPACE, World, until},
};

fn claim(size: &str) -> String {
    let claim = json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim",
        "metadata": {"name": "data", "namespace": "shop"},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": size}}},
    });
    claim.to_string()
}

/// A pod with the claim at `/data` and a megabyte of memory at `/scratch`.
fn shop(version: &str) -> Value {
    let mut web = container("web", &["serve", "8080"]);
    web["env"] = json!([{"name": "VERSION", "value": version}]);
    web["volumeMounts"] = json!([
        {"name": "data", "mountPath": "/data"}, {"name": "scratch", "mountPath": "/scratch"},
    ]);
    let spec = json!({
        "containers": [web], "terminationGracePeriodSeconds": 1,
        "securityContext": {"runAsUser": 1000, "fsGroup": 2000},
        "volumes": [
            {"name": "data", "persistentVolumeClaim": {"claimName": "data"}},
            {"name": "scratch", "emptyDir": {"medium": "Memory", "sizeLimit": "1Mi"}},
        ],
    });
    let mut value = workload("web", 1, spec);
    value["spec"]["strategy"] = json!({"type": "Recreate"});
    value
}

#[test]
fn pvc_data_is_retained_until_deletion_is_approved() {
    let test = "pvc_data_is_retained_until_deletion_is_approved";
    let Some(w) = World::up(test, 1) else { return };
    w.servers(1, CALM);
    w.agents(&[1]);
    let files = [("ns.yaml", NAMESPACE), ("data.json", &claim("1Gi"))];
    w.push(&files, "a claim");
    w.settled(1, &w.push(&[("web.json", &shop("1").to_string())], "one"));
    let first = pods(&w, &[1], "shop/web-").remove(0);
    assert_eq!(first.run(&w, "web", &["write", "/data/mark", "kept"]).0, 0, "its group may write");
    let mounts = first.run(&w, "web", &["cat", "/proc/mounts"]).1;
    let scratch = mounts.lines().find(|line| line.contains(" /scratch ")).unwrap_or_default();
    assert!(scratch.contains("size=1024k"), "{scratch}");

    // A new version, a restart of the agent, and the claim in another file.
    w.healthy(1, &w.push(&[("web.json", &shop("2").to_string())], "two"));
    w.stop_agent(1);
    w.start_agent(1);
    std::fs::remove_file(w.path("work/data.json")).unwrap();
    w.settled(1, &w.push(&[("moved/claim.json", &claim("2Gi"))], "moved"));
    let second = pods(&w, &[1], "shop/web-").remove(0);
    assert_ne!(first.name, second.name);
    assert_eq!(second.run(&w, "web", &["cat", "/data/mark"]).1, "kept");

    // A restore from a backup undoes later changes; it is rejected while a pod uses the claim.
    let (dir, copy) = (w.server_dir(1), w.path("data.tar"));
    let (dir, copy) = (dir.to_str().unwrap(), copy.to_str().unwrap());
    let key = w.path("backup.key");
    let key = key.to_str().unwrap();
    let recipient = w.ok(1, &["seal", "--keygen", key]);
    let of_claim = ["data", "-n", "shop", "--dir", dir];
    let backup = ["volume", "backup", "--to", copy, "--recipient", recipient.trim()];
    w.ok(1, &[&backup[..], &of_claim].concat());
    assert_eq!(second.run(&w, "web", &["write", "/data/mark", "lost"]).0, 0);
    let restore =
        [&["volume", "restore", "--from", copy, "--age-key", key][..], &of_claim].concat();
    let (refused, code) = w.fails(1, &restore);
    assert!(refused.contains("is in use by web-") && code == 2, "{code}: {refused}");
    let mut none = shop("2");
    none["spec"]["replicas"] = 0.into();
    w.healthy(1, &w.push(&[("web.json", &none.to_string())], "none"));
    until("the data are restored", || w.mainstay(1, &restore).status.success().then_some(()));
    w.settled(1, &w.push(&[("web.json", &shop("2").to_string())], "again"));
    let second = pods(&w, &[1], "shop/web-").remove(0);
    assert_eq!(second.run(&w, "web", &["cat", "/data/mark"]).1, "kept");

    // A commit that removes the PVC is rejected. With the trailer it is accepted, and the data
    // moves to the trash, next to the data that the restore replaced.
    let trash = || -> Vec<Value> {
        let list = w.ok(1, &["volume", "list", "-o", "json", "--dir", dir]);
        let lines: Vec<Value> = serde_json::from_str(&list).unwrap();
        lines.into_iter().filter(|line| line["phase"] == "Deleted").collect()
    };
    let replaced = until("the replaced data are in the trash", || trash().pop());
    std::fs::remove_dir_all(w.path("work/moved")).unwrap();
    std::fs::remove_file(w.path("work/web.json")).unwrap();
    let refused = w.push(&[], "no more");
    let note = until("the commit is judged", || w.note(&refused));
    assert!(
        note.contains("deletes PersistentVolumeClaim shop/data and all of its contents"),
        "{note}"
    );
    assert_eq!(second.run(&w, "web", &["cat", "/data/mark"]).1, "kept");
    w.push(&[], "no more\n\nPrune-Approved: yes");
    until("the data are in the trash", || (trash().len() == 2).then_some(()));
    assert!(w.ok(1, &["volume", "list", "--dir", dir]).contains("In the trash:"));

    // A revert of the commit that removed the file brings the data back.
    let files = [("data.json", claim("2Gi")), ("web.json", shop("2").to_string())];
    let files = files.each_ref().map(|(path, text)| (*path, text.as_str()));
    let mark = || pods(&w, &[1], "shop/web-").remove(0).run(&w, "web", &["cat", "/data/mark"]).1;
    w.healthy(1, &w.push(&files, &format!("Revert\n\nThis reverts commit {refused}.")));
    assert_eq!(mark(), "kept");

    // `undelete` replaces the data of a claim that exists.
    let undelete = |id: &Value| {
        let id = id.as_str().unwrap();
        let undelete = ["volume", "undelete", "data", "-n", "shop", "--id", id, "--dir", dir];
        until("the data are undeleted", || w.mainstay(1, &undelete).status.success().then_some(()));
    };
    w.healthy(1, &w.push(&[("web.json", &none.to_string())], "stop"));
    undelete(&replaced["folder"]);

    // Without a claim, it leaves the data for the next claim of that name.
    std::fs::remove_file(w.path("work/data.json")).unwrap();
    let deleting = w.push(&[], "delete\n\nPrune-Approved: yes");
    let is_deleted = |line: &Value| line["deletedBy"] == deleting.as_str();
    undelete(&until("the claim is deleted", || trash().into_iter().find(is_deleted))["folder"]);
    w.healthy(1, &w.push(&files, "create again"));
    assert_eq!(mark(), "lost");
}
