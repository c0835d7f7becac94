//! A PVC never gets an empty volume in place of its data, and a revert restores deleted data.

use std::convert::Infallible;

use delivery::storage::{restoration, restoration::History};
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod};
use model::{CommitId, Key, VOLUME_DELETED_BY};
use serde_json::{Value, json};
use state::MAIN_SOURCE;

use super::{
    guest::{saying, take},
    storage::{claim, hold, on, phase, state, user, volume},
    world::World,
};

/// Commits whose ids repeat one digit: the digit, those of the parents, and the message.
struct Commits(Vec<(char, &'static str, String)>);

fn id(digit: char) -> CommitId {
    CommitId::parse(&digit.to_string().repeat(40)).unwrap()
}

fn reverts(digits: &str) -> String {
    digits.chars().map(|digit| format!("This reverts commit {}.\n", id(digit).as_str())).collect()
}

impl History for Commits {
    type Error = Infallible;

    fn read(&self, commit: &CommitId) -> Result<(Vec<CommitId>, String), Infallible> {
        let found = self.0.iter().find(|(digit, ..)| id(*digit) == *commit);
        let found =
            found.map(|(_, parents, text)| (parents.chars().map(id).collect(), text.clone()));
        Ok(found.unwrap_or_default())
    }

    fn contains(&self, later: &CommitId, earlier: &CommitId) -> bool {
        let Ok((parents, _)) = self.read(later);
        later == earlier || parents.iter().any(|parent| self.contains(parent, earlier))
    }
}

fn two_nodes() -> World {
    let mut world = World::new();
    ["a", "b"].iter().for_each(|name| world.node(name, "4", "8Gi"));
    world
}

/// Applies a commit with these objects and with approval for deletions.
fn push(world: &mut World, digit: char, objects: &[Value], history: &Commits) {
    let map = json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "name": "stays" } });
    let texts: Vec<String> = objects.iter().chain([&map]).map(Value::to_string).collect();
    let text = texts.join("\n---\n");
    let trailers = [("Prune-Approved", "yes")];
    let mut candidate = saying(world, MAIN_SOURCE, digit, &[("all.yaml", &text)], &trailers);
    let Ok(()) = restoration::note(world.view(), &mut candidate, history);
    take(world, &candidate);
    world.live(1);
    world.settle();
}

fn waits_for(world: &World, pod: &str) -> String {
    let condition = controller_core::pods::condition(world.get::<Pod>(pod), "PodScheduled");
    condition.and_then(|condition| condition.message.clone()).unwrap()
}

fn live(folder: &str) -> String {
    format!("local.mainstay.io/default/data/{folder}")
}

fn trashed(folder: &str, base: char, tip: char) -> String {
    let (base, tip) = (id(base), id(tip));
    format!("trash.{}/1/2/{}..{}", live(folder), base.as_str(), tip.as_str())
}

/// The volume that the PVC `data` and its pod get from commit `f`. The trash of node `b` has the
/// directory `first`, which the push from `1` to `3` deleted, and `second`, which `5` deleted.
fn volume_after(more: Vec<(char, &'static str, String)>) -> String {
    let line = [('2', "1"), ('3', "2"), ('4', "3"), ('5', "4"), ('6', "5")];
    let line = line.into_iter().map(|(digit, parent)| (digit, parent, String::new()));
    let (history, mut world) = (Commits(line.chain(more).collect()), two_nodes());
    push(&mut world, '6', &[], &history);
    hold(&mut world, "b", &[trashed("second", '4', '5'), trashed("first", '1', '3')]);
    push(&mut world, 'f', &[claim("data", json!({})), user("one", "data")], &history);
    assert_eq!(world.full_pass(), Vec::<String>::new());
    let (phase, name) = state(&world, "data");
    assert_eq!(phase, "Bound");
    if !["pvc-first", "pvc-second"].contains(&name.as_str()) {
        return "new".to_owned();
    }
    assert_eq!(on(&world, "one"), "b");
    name
}

#[test]
fn only_reverting_the_deleting_commit_restores_a_trashed_volume() {
    let after = |message: String| volume_after(vec![('f', "6", message)]);
    assert_eq!(after("Add the claim again".to_owned()), "new");
    assert_eq!(after(reverts("146")), "new", "these commits deleted nothing");
    assert_eq!(after(reverts("5")), "pvc-second");
    assert_eq!(
        after("This reverts commit 5555555 (subject, 2026-01-31).".to_owned()),
        "pvc-second"
    );
    assert_eq!(after(reverts("2")), "pvc-first", "it was pushed together with its successor");
    assert_eq!(after(reverts("65432")), "pvc-first", "a rollback to before both deletions");
    let merged = vec![('e', "6", reverts("5")), ('f', "6e", "Merge".to_owned())];
    assert_eq!(volume_after(merged), "pvc-second");
}

#[test]
fn a_revert_binds_a_retained_volume_again() {
    let history = Commits(vec![('2', "1", String::new()), ('3', "2", reverts("2"))]);
    let mut world = two_nodes();
    let (media, data) =
        (volume("media", "1Gi", json!({})), claim("data", json!({ "storageClassName": "" })));
    push(&mut world, '1', &[media.clone(), data.clone()], &history);
    let with_spare = [media, volume("empty", "1Gi", json!({})), data];
    push(&mut world, '2', &with_spare[..2], &history);
    assert_eq!(phase(&world, "media").as_deref(), Some("Released"));
    push(&mut world, '3', &with_spare, &history);
    assert_eq!(state(&world, "data"), ("Bound".into(), "media".into()));
    let object = world.view().object(&Key::of::<PersistentVolume>("", "media")).unwrap();
    assert_eq!(object.annotation(VOLUME_DELETED_BY), None);
}

#[test]
fn released_volume_rebinds_only_to_a_pvc_with_the_previous_name() {
    let mut world = two_nodes();
    let named = || json!({ "storageClassName": "", "volumeName": "media" });
    world.put(volume("media", "1Gi", json!({})));
    world.put(claim("data", named()));
    world.settle();
    world.delete::<PersistentVolumeClaim>("default", "data");
    world.settle();
    world.put(claim("other", named()));
    world.settle();
    assert_eq!(state(&world, "other").0, "Pending");
    world.put(user("reader", "other"));
    world.settle();
    assert!(waits_for(&world, "reader").contains("belongs to another claim"));
    world.put(claim("data", named()));
    world.settle();
    assert_eq!(state(&world, "data").0, "Bound");
    assert_eq!(phase(&world, "media").as_deref(), Some("Bound"));
}

#[test]
fn namespace_deletion_records_the_deleting_commit_on_its_volumes() {
    let history = Commits(Vec::new());
    let mut world = two_nodes();
    let shop = json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": "shop" } });
    push(&mut world, '1', &[shop], &history);
    for namespace in ["shop", "default"] {
        let mut data = claim("data", json!({ "storageClassName": "", "volumeName": namespace }));
        data["metadata"]["namespace"] = namespace.into();
        world.put(volume(namespace, "1Gi", json!({})));
        world.put(data);
    }
    world.settle();
    push(&mut world, '2', &[], &history);
    let noted: Vec<_> = scheduler::claim_data::deleted(world.view()).collect();
    assert_eq!(noted.len(), 1, "{noted:?}");
    assert_eq!((noted[0].volume.as_str(), &noted[0].deleted_by.tip), ("shop", &id('2')));
}

#[test]
fn pvc_is_lost_while_its_directory_is_missing_from_the_node() {
    let mut world = two_nodes();
    hold(&mut world, "b", &[live("old")]);
    world.put(claim("data", json!({})));
    world.put(user("one", "data"));
    world.settle();
    hold(&mut world, "b", &[]);
    world.put(user("two", "data"));
    world.settle();
    assert_eq!((state(&world, "data").0, on(&world, "two")), ("Lost".into(), String::new()));
    let why = waits_for(&world, "two");
    assert!(why.contains("\"data\" is lost: its data is missing from node b"), "{why}");
    hold(&mut world, "b", &[live("old")]);
    world.settle();
    assert_eq!((state(&world, "data").0, on(&world, "two")), ("Bound".into(), "b".into()));
    world.delete::<Node>("", "b");
    world.settle();
    assert_eq!(state(&world, "data").0, "Lost");
    assert!(world.messages("ClaimLost").last().unwrap().contains("node b, which was deleted"));
}

#[test]
fn pvc_with_data_source_or_block_mode_stays_pending_with_a_reason() {
    let snapshot =
        json!({ "apiGroup": "snapshot.storage.k8s.io", "kind": "VolumeSnapshot", "name": "s" });
    let populator =
        json!({ "apiGroup": "volsync.backube", "kind": "ReplicationDestination", "name": "r" });
    for (spec, reason) in [
        (json!({ "dataSource": snapshot }), "from data source VolumeSnapshot s"),
        (json!({ "dataSourceRef": populator }), "from data source ReplicationDestination r"),
        (json!({ "volumeMode": "Block" }), "cannot be used as a block device"),
    ] {
        let mut world = two_nodes();
        world.put(volume("empty", "1Gi", json!({ "storageClassName": "local" })));
        world.put(claim("data", spec));
        world.put(user("one", "data"));
        world.settle();
        assert_eq!((state(&world, "data").0, on(&world, "one")), ("Pending".into(), String::new()));
        assert!(waits_for(&world, "one").contains(reason), "{}", waits_for(&world, "one"));
        assert!(world.messages("ProvisioningFailed")[0].contains(reason));
    }
}

#[test]
fn pvc_with_a_data_source_binds_to_its_data_from_a_previous_cluster() {
    let mut world = two_nodes();
    hold(&mut world, "b", &[live("old")]);
    let source = json!({ "kind": "PersistentVolumeClaim", "name": "other" });
    world.put(claim("data", json!({ "dataSource": source })));
    world.put(user("one", "data"));
    world.settle();
    assert_eq!(state(&world, "data"), ("Bound".into(), "pvc-old".into()));
}

#[test]
fn pvc_committed_as_bound_finds_its_data_in_a_new_cluster() {
    let mut world = two_nodes();
    let mut data = claim("data", json!({ "volumeName": "pvc-old", "storageClassName": "local" }));
    data["metadata"]["annotations"] = json!({ kinds::BIND_COMPLETED: "yes" });
    push(&mut world, '1', &[data, user("one", "data")], &Commits(Vec::new()));
    assert_eq!(on(&world, "one"), "");
    hold(&mut world, "b", &[live("old")]);
    world.settle();
    assert_eq!(state(&world, "data"), ("Bound".into(), "pvc-old".into()));
    assert_eq!(on(&world, "one"), "b");
}

/// The volume must not be treated as released, which would delete its data under the `Delete`
/// policy.
#[test]
fn pv_committed_as_bound_rebinds_to_its_pvc_in_a_new_cluster() {
    let host = json!({ "key": "kubernetes.io/hostname", "operator": "In", "values": ["b"] });
    let committed = json!({
        "apiVersion": "v1", "kind": "PersistentVolume", "metadata": { "name": "pvc-old" },
        "spec": {
            "accessModes": ["ReadWriteOnce"], "capacity": { "storage": "1Gi" },
            "storageClassName": "local", "persistentVolumeReclaimPolicy": "Delete",
            "claimRef": { "namespace": "default", "name": "data", "uid": "old" },
            "csi": { "driver": "local.mainstay.io", "volumeHandle": "old" },
            "nodeAffinity": { "required": { "nodeSelectorTerms": [{ "matchExpressions": [host] }] } },
        },
    });
    let grown = claim("data", json!({ "resources": { "requests": { "storage": "2Gi" } } }));
    let mut world = two_nodes();
    push(&mut world, '1', &[committed, grown, user("one", "data")], &Commits(Vec::new()));
    assert_eq!(on(&world, "one"), "", "its node has not shown the data");
    hold(&mut world, "b", &[live("old")]);
    world.settle();
    assert_eq!(state(&world, "data"), ("Bound".into(), "pvc-old".into()));
    assert_eq!((on(&world, "one"), phase(&world, "pvc-old")), ("b".into(), Some("Bound".into())));
}
