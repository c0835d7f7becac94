//! StatefulSets: stable names, ordinals and volumes, one pod per ordinal, in order.

use controller_core::pods;
use delivery::{side_effects, unpushed};
use expect_test::expect;
use k8s_openapi::api::{
    apps::v1::{ControllerRevision, StatefulSet},
    core::v1::{PersistentVolumeClaim, Pod, PodStatus},
};
use kinds::{CommitState, UnpushedCommit};
use proptest::{prelude::*, test_runner::Config};
use serde_json::{Value, json};
use state::MAIN_SOURCE;

use super::{
    guest::{problems, saying, take},
    world::{World, deployment, pod},
};
use crate::workloads::autoscaler;

fn set(replicas: i32, image: &str, spec: Value) -> Value {
    let mut value = deployment("db", replicas, image, json!({ "serviceName": "db" }));
    value["kind"] = "StatefulSet".into();
    for (field, inner) in spec.as_object().into_iter().flatten() {
        value["spec"][field] = inner.clone();
    }
    value
}

fn with_claims(replicas: i32, retention: Value) -> Value {
    set(
        replicas,
        "db:1",
        json!({
            "persistentVolumeClaimRetentionPolicy": retention,
            "volumeClaimTemplates": [{
                "metadata": { "name": "data" },
                "spec": {
                    "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "1Gi" } },
                },
            }],
        }),
    )
}

fn world() -> World {
    let mut world = World::new();
    ["a", "b"].iter().for_each(|name| world.node(name, "8", "8Gi"));
    world
}

/// Each pod with its image; pods that are being deleted have a `-`.
fn running(world: &World) -> Vec<String> {
    let line = |(object, pod): (&model::Object, &Pod)| {
        let image = pod.spec.as_ref().unwrap().containers[0].image.clone().unwrap();
        let sign = if object.is_terminating() { "-" } else { "" };
        format!("{sign}{} {image}", object.key().name)
    };
    world.all::<Pod>().into_iter().map(line).collect()
}

fn claims(world: &World) -> Vec<String> {
    let all = world.all::<PersistentVolumeClaim>();
    all.into_iter().map(|(o, _)| o.key().name.to_string()).collect()
}

fn key(name: &str) -> model::Key {
    model::Key::of::<Pod>("default", name)
}

/// Nodes run their assigned pods until the state is stable; pods with the image `db:bad` never
/// become ready.
fn roll(world: &mut World) {
    for _ in 0..60 {
        let before = world.view().revision();
        world.settle();
        for (key, _) in world.bound() {
            let object = world.view().object(&key).cloned().unwrap();
            let pod = object.view::<Pod>().unwrap();
            let bad = pod.spec.as_ref().unwrap().containers[0].image.as_deref() == Some("db:bad");
            if object.is_terminating() {
                world.observe(&key, PodStatus::default(), true);
            } else if pods::phase(pod) == "Pending" {
                world.report(&key, !bad);
            }
        }
        if world.view().revision() == before {
            return;
        }
    }
    panic!("still moving");
}

#[test]
fn pods_start_in_order_and_terminate_in_reverse_order() {
    let mut world = world();
    world.put(set(3, "db:1", json!({})));
    for n in 0..3 {
        world.settle();
        assert_eq!(world.all::<Pod>().len(), n + 1, "the next waits for this one");
        world.report(&key(&format!("db-{n}")), true);
    }
    world.settle();
    assert_eq!(world.full_pass(), Vec::<String>::new());
    let status = world.get::<StatefulSet>("db").status.clone().unwrap();
    assert_eq!(
        (status.replicas, status.ready_replicas, status.updated_replicas),
        (3, Some(3), Some(3))
    );
    assert_eq!(status.current_revision, status.update_revision);
    world.edit::<StatefulSet>("db", |set| set["spec"]["replicas"] = 1.into());
    world.settle();
    assert_eq!(running(&world), ["db-0 db:1", "db-1 db:1", "-db-2 db:1"]);
    roll(&mut world);
    assert_eq!(running(&world), ["db-0 db:1"]);
}

/// Scaling down must not remove the last healthy replica while others are unhealthy.
#[test]
fn scale_down_waits_while_several_pods_are_unready() {
    let mut world = world();
    world.put(set(3, "db:1", json!({})));
    roll(&mut world);
    (0..3).for_each(|n| world.report(&key(&format!("db-{n}")), false));
    world.edit::<StatefulSet>("db", |set| set["spec"]["replicas"] = 0.into());
    world.settle();
    assert_eq!(running(&world), ["db-0 db:1", "db-1 db:1", "db-2 db:1"]);
    (0..2).for_each(|n| world.report(&key(&format!("db-{n}")), true));
    world.settle();
    assert_eq!(running(&world), ["db-0 db:1", "db-1 db:1", "-db-2 db:1"]);
}

/// Each pod has its own labels, its own host name, and the domain of its Service.
#[test]
fn pod_gets_its_ordinal_hostname_subdomain_and_labels() {
    let mut world = world();
    let numbers = json!({ "podManagementPolicy": "Parallel", "ordinals": { "start": 5 } });
    world.put(set(2, "db:1", numbers));
    world.settle();
    assert_eq!(running(&world), ["db-5 db:1", "db-6 db:1"], "both at once");
    let (_, pod) = &world.all::<Pod>()[0];
    let spec = pod.spec.clone().unwrap();
    assert_eq!((spec.hostname.as_deref(), spec.subdomain.as_deref()), (Some("db-5"), Some("db")));
    let labels = pod.metadata.labels.clone().unwrap();
    assert_eq!(labels["statefulset.kubernetes.io/pod-name"], "db-5");
    assert_eq!(labels["apps.kubernetes.io/pod-index"], "5");
    let revision = &world.all::<ControllerRevision>()[0].0.key().name;
    assert_eq!(labels["controller-revision-hash"], revision.as_str());
}

/// An update starts with the highest ordinal, and skips the ordinals below the partition.
#[test]
fn rolling_update_goes_from_the_highest_ordinal_down_to_the_partition() {
    let mut world = world();
    let partition = |n: i32| json!({ "updateStrategy": { "type": "RollingUpdate", "rollingUpdate": { "partition": n } } });
    world.put(set(3, "db:1", json!({})));
    roll(&mut world);
    world.put(set(3, "db:2", partition(1)));
    world.settle();
    assert_eq!(running(&world), ["db-0 db:1", "db-1 db:1", "-db-2 db:1"]);
    roll(&mut world);
    assert_eq!(running(&world), ["db-0 db:1", "db-1 db:2", "db-2 db:2"]);
    world.delete::<Pod>("default", "db-0");
    roll(&mut world);
    assert_eq!(running(&world)[0], "db-0 db:1", "below the partition the old version is kept");
    world.put(set(3, "db:2", partition(0)));
    roll(&mut world);
    assert_eq!(running(&world), ["db-0 db:2", "db-1 db:2", "db-2 db:2"]);
    let status = world.get::<StatefulSet>("db").status.clone().unwrap();
    assert_eq!(status.current_revision, status.update_revision);
}

/// A pod that does not come up stops the update. With a corrected template the update continues,
/// while in Kubernetes a person has to delete the pod first.
#[test]
fn stuck_update_resumes_when_the_template_is_fixed() {
    for policy in ["OrderedReady", "Parallel"] {
        let policy = json!({ "podManagementPolicy": policy });
        let mut world = world();
        world.put(set(3, "db:1", policy.clone()));
        roll(&mut world);
        world.put(set(3, "db:bad", policy.clone()));
        roll(&mut world);
        assert_eq!(running(&world), ["db-0 db:1", "db-1 db:1", "db-2 db:bad"]);
        world.put(set(3, "db:2", policy.clone()));
        roll(&mut world);
        assert_eq!(running(&world), ["db-0 db:2", "db-1 db:2", "db-2 db:2"]);
    }
    let mut world = world();
    world.put(set(2, "db:bad", json!({})));
    roll(&mut world);
    assert_eq!(running(&world), ["db-0 db:bad"], "the second waits for the first");
    world.put(set(2, "db:1", json!({})));
    roll(&mut world);
    assert_eq!(running(&world), ["db-0 db:1", "db-1 db:1"]);
}

#[test]
fn update_honors_on_delete_and_max_unavailable() {
    let mut world = world();
    world.put(set(2, "db:1", json!({ "updateStrategy": { "type": "OnDelete" } })));
    roll(&mut world);
    world.put(set(2, "db:2", json!({ "updateStrategy": { "type": "OnDelete" } })));
    roll(&mut world);
    assert_eq!(running(&world), ["db-0 db:1", "db-1 db:1"]);
    world.delete::<Pod>("default", "db-0");
    roll(&mut world);
    assert_eq!(running(&world), ["db-0 db:2", "db-1 db:1"]);
    let both = json!({ "updateStrategy": {
        "type": "RollingUpdate", "rollingUpdate": { "maxUnavailable": 2 },
    } });
    world.put(set(2, "db:3", both));
    world.settle();
    assert_eq!(running(&world), ["-db-0 db:2", "-db-1 db:1"]);
}

/// The next pod for an ordinal is created only after the previous one has fully terminated.
#[test]
fn at_most_one_pod_exists_per_ordinal() {
    let mut world = world();
    world.put(set(1, "db:1", json!({})));
    roll(&mut world);
    let old = world.bound()[0].1.clone();
    world.delete::<Pod>("default", "db-0");
    world.settle();
    world.live(3600);
    world.settle();
    assert_eq!(world.bound(), [(key("db-0"), old.clone())], "its node has not said that it ended");
    world.observe(&key("db-0"), PodStatus::default(), true);
    world.settle();
    assert!(world.bound().len() == 1 && world.bound()[0].1 != old);
}

#[test]
fn pod_rejected_by_its_node_is_replaced_after_a_delay() {
    let mut world = world();
    world.put(set(1, "db:1", json!({})));
    world.settle();
    let refused = world.refuse(&key("db-0"));
    world.wait(9);
    world.settle();
    assert!(!world.view().object(&refused.0).unwrap().is_terminating());
    world.wait(1);
    roll(&mut world);
    assert_ne!(world.bound(), [refused]);
    assert!(pods::is_ready(world.get::<Pod>("db-0")));
}

/// The pods of an unreachable node are removed after six minutes; by then its agent has stopped
/// them. A pod with a shorter toleration is evicted earlier, but its replacement also waits that
/// long.
#[test]
fn pod_on_an_unreachable_node_is_replaced_only_after_fencing() {
    assert!(is_replaced_after_fencing(None));
}

/// The agent has lost its session while Docker hangs, or has restarted and waits for it.
#[test]
fn pod_is_not_replaced_while_the_agent_of_its_node_cannot_stop_it() {
    for (kind, reason) in [("Ready", "RuntimeUnavailable"), ("RuntimeReady", "WaitingForRuntime")] {
        let condition = json!({ "type": kind, "status": "False", "reason": reason });
        assert!(!is_replaced_after_fencing(Some(condition)), "{reason}");
    }
}

/// `last_report` is a condition of the pod's node before it falls silent.
fn is_replaced_after_fencing(last_report: Option<Value>) -> bool {
    let mut world = world();
    let mut one = set(1, "db:1", json!({}));
    one["spec"]["template"]["spec"]["tolerations"] = json!([{
        "key": "node.kubernetes.io/unreachable", "operator": "Exists", "effect": "NoExecute",
        "tolerationSeconds": 10,
    }]);
    world.put(one);
    roll(&mut world);
    let (old, node) = (world.bound()[0].1.clone(), world.get::<Pod>("db-0").spec.clone());
    let silent = model::NodeName::new(&node.unwrap().node_name.unwrap());
    if let Some(condition) = last_report {
        let node = world
            .view()
            .object(&model::Key::of::<k8s_openapi::api::core::v1::Node>("", silent.as_str()))
            .unwrap();
        let mut value = node.value();
        value["status"]["conditions"] = json!([condition]);
        let object = model::Object::from_value(&value).unwrap();
        let put = state::Op::Put { object, expect: state::Expect::Any, part: state::Part::Status };
        world.apply(vec![state::Command::Write(vec![put])]);
    }
    let mut pass = |seconds: i64| {
        for _ in 0..seconds {
            world.wait(1);
            let now = world.now;
            world
                .last_contacts
                .iter_mut()
                .filter(|(n, _)| **n != silent)
                .for_each(|(_, at)| *at = now);
            world.settle();
        }
        let (key, uid) = world.bound()[0].clone();
        (uid == old, world.view().object(&key).unwrap().is_terminating())
    };
    assert_eq!(pass(49), (true, false));
    assert_eq!(pass(30), (true, true), "evicted, and not replaced");
    assert_eq!(pass(100), (true, true), "179 s of silence: it may still be stopping");
    pass(2) == (false, false)
}

#[test]
fn pvcs_are_created_per_pod_and_retained_by_default() {
    let mut world = world();
    world.put(with_claims(2, json!({})));
    roll(&mut world);
    assert_eq!(claims(&world), ["data-db-0", "data-db-1"]);
    let volumes = world.get::<Pod>("db-1").spec.clone().unwrap().volumes.unwrap();
    let claimed = volumes.iter().find(|v| v.name == "data").unwrap();
    assert_eq!(claimed.persistent_volume_claim.as_ref().unwrap().claim_name, "data-db-1");
    world.edit::<StatefulSet>("db", |set| set["spec"]["replicas"] = 1.into());
    roll(&mut world);
    world.delete::<StatefulSet>("default", "db");
    roll(&mut world);
    assert_eq!((world.all::<Pod>().len(), claims(&world).len()), (0, 2), "data outlives its set");
}

#[test]
fn pvc_retention_policy_deletes_pvcs_on_scale_down_and_deletion() {
    let mut world = world();
    world.put(with_claims(3, json!({ "whenScaled": "Delete", "whenDeleted": "Delete" })));
    roll(&mut world);
    assert_eq!(claims(&world).len(), 3);
    world.delete::<Pod>("default", "db-1");
    roll(&mut world);
    assert_eq!(claims(&world).len(), 3, "a pod that is replaced finds its data");
    world.edit::<StatefulSet>("db", |set| set["spec"]["replicas"] = 1.into());
    roll(&mut world);
    assert_eq!(claims(&world), ["data-db-0"]);
    assert_eq!(world.full_pass(), Vec::<String>::new());
    world.delete::<StatefulSet>("default", "db");
    roll(&mut world);
    assert_eq!(claims(&world), Vec::<String>::new());
}

#[test]
fn pvc_retention_policy_leaves_the_pvc_of_another_controller_alone() {
    let mut world = world();
    world.put(with_claims(2, json!({})));
    world.put(json!({
        "apiVersion": "v1", "kind": "ConfigMap",
        "metadata": { "name": "operator", "namespace": "default" },
    }));
    roll(&mut world);
    let operator = model::Key::parse("ConfigMap/default/operator").unwrap();
    let operator = controller_core::batch::controlled_by(world.view().object(&operator).unwrap());
    world.edit::<PersistentVolumeClaim>("data-db-1", |claim| {
        claim["metadata"]["ownerReferences"] = json!([operator]);
    });
    world.put(with_claims(2, json!({ "whenDeleted": "Delete" })));
    roll(&mut world);
    for (claim, controller) in [("data-db-0", "db"), ("data-db-1", "operator")] {
        let owners = &world.get::<PersistentVolumeClaim>(claim).metadata.owner_references;
        let owners = owners.iter().flatten().map(|owner| (owner.name.as_str(), owner.controller));
        assert_eq!(Vec::from_iter(owners), [(controller, Some(true))]);
    }
}

fn autoscaler(replicas_max: i32) -> Value {
    json!({
        "apiVersion": "autoscaling/v2", "kind": "HorizontalPodAutoscaler",
        "metadata": { "name": "db", "namespace": "default" },
        "spec": { "maxReplicas": replicas_max, "scaleTargetRef": {
            "apiVersion": "apps/v1", "kind": "StatefulSet", "name": "db" } },
    })
}

#[test]
fn scale_down_by_an_hpa_deletes_no_pvc() {
    let mut world = world();
    world.put(with_claims(3, json!({ "whenScaled": "Delete" })));
    world.put(autoscaler(2));
    roll(&mut world);
    let (figures, mut memories) = Default::default();
    let commands = autoscaler::scale(world.view(), &figures, &mut memories, world.now);
    world.done(commands);
    roll(&mut world);
    assert_eq!((running(&world).len(), claims(&world).len()), (2, 3));
    expect![[r#"
        [
            "PVC data-db-2 is retained despite whenScaled: Delete, because an autoscaler never deletes data; delete it with kubectl if its data is not needed",
        ]
    "#]].assert_debug_eq(&world.messages("ClaimRetained"));
    world.edit::<StatefulSet>("db", |set| set["spec"]["replicas"] = 0.into());
    roll(&mut world);
    assert_eq!(claims(&world), ["data-db-2"], "only a person sets zero");
}

#[test]
fn removing_an_hpa_is_refused_if_it_would_delete_pvcs() {
    let mut world = world();
    let scaler = autoscaler(3).to_string();
    let commit = |world: &World, digit: char, replicas: i32, scaler: &str| {
        let set = with_claims(replicas, json!({ "whenScaled": "Delete" })).to_string();
        let files = [("db.yaml", set.as_str()), ("scaler.yaml", scaler)];
        saying(world, MAIN_SOURCE, digit, &files, &[("Prune-Approved", "yes")])
    };
    let first = commit(&world, 'a', 1, &scaler);
    take(&mut world, &first);
    world.edit::<StatefulSet>("db", |set| set["spec"]["replicas"] = 3.into());
    roll(&mut world);
    let key = model::Key::parse("HorizontalPodAutoscaler.autoscaling/default/db").unwrap();
    let refusal = |replicas: i32, scaler: &str| {
        side_effects::lost_claims(world.view(), &key, &commit(&world, 'b', replicas, scaler).wanted)
    };
    expect!["without HorizontalPodAutoscaler default/db, StatefulSet default/db would scale to the replica count in db.yaml:1, which deletes PersistentVolumeClaim default/data-db-1 (whenScaled: Delete): commit a higher count first, or set whenScaled: Retain"].assert_eq(&refusal(1, "").unwrap());
    assert_eq!((refusal(3, ""), refusal(1, &autoscaler(9).to_string())), (None, None));
}

/// The remote may still override such a commit, and the pods would return without their data.
#[test]
fn unpushed_commit_deletes_no_pvc() {
    let mut world = world();
    let commit = |world: &World, digit: char, replicas: i32| {
        let text = with_claims(replicas, json!({ "whenScaled": "Delete" })).to_string();
        saying(world, MAIN_SOURCE, digit, &[("db.yaml", &text)], &[("Prune-Approved", "yes")])
    };
    let first = commit(&world, 'a', 3);
    take(&mut world, &first);
    roll(&mut world);
    let mut unpushed = commit(&world, 'b', 2);
    let entry = UnpushedCommit { id: unpushed.commit.to_string(), ..UnpushedCommit::default() };
    unpushed.unpushed = unpushed::extended(world.view(), MAIN_SOURCE, &first.commit, entry);
    take(&mut world, &unpushed);
    roll(&mut world);
    assert_eq!((running(&world).len(), claims(&world).len()), (2, 3));
    expect![[r#"
        [
            "PVC data-db-2 is retained despite whenScaled: Delete, because data is never deleted while there are unpushed commits; delete it with kubectl if its data is not needed",
        ]
    "#]].assert_debug_eq(&world.messages("ClaimRetained"));
    let pushed = commit(&world, 'c', 1);
    take(&mut world, &pushed);
    roll(&mut world);
    assert_eq!(claims(&world), ["data-db-0", "data-db-2"]);
}

/// A commit that lowers the replica count needs approval before data is deleted, as when it deletes
/// a PVC directly.
#[test]
fn scale_down_commit_that_deletes_pvcs_needs_approval() {
    let mut world = world();
    let with = |replicas: i32, policy: &str| {
        let mut set = with_claims(replicas, json!({ "whenScaled": policy }));
        set["metadata"]["namespace"] = "default".into();
        set
    };
    world.commit('a', vec![with(4, "Delete")], None);
    roll(&mut world);
    assert_eq!(claims(&world).len(), 4);
    let judged = |world: &World, set: Value, trailers: &[(&str, &str)]| {
        let text = set.to_string();
        let files = [("db.yaml", text.as_str())];
        problems(&saying(world, MAIN_SOURCE, 'b', &files, trailers))
    };
    expect![[r#"
        db.yaml:1: spec.replicas: the commit deletes PersistentVolumeClaim default/data-db-1, 2 more PVC(s) and all of their contents (whenScaled: Delete): if that is intended, add the trailer "Prune-Approved: yes" to the commit message, or run `mainstay approve` after the push
    "#]].assert_eq(&judged(&world, with(1, "Delete"), &[]));
    expect![[r#"
        db.yaml:1: spec.replicas: the commit deletes PersistentVolumeClaim default/data-db-3 and all of its contents (whenScaled: Delete): if that is intended, add the trailer "Prune-Approved: yes" to the commit message, or run `mainstay approve` after the push
    "#]].assert_eq(&judged(&world, with(3, "Delete"), &[]));
    let approved = [("Prune-Approved", "yes")];
    assert_eq!(judged(&world, with(1, "Delete"), &approved), "");
    assert_eq!(judged(&world, with(1, "Retain"), &[]), "", "nothing is deleted");
    assert_eq!(judged(&world, with(5, "Delete"), &[]), "");
}

/// Another pod has the name already: an event reports that, and the pod is created when the name is
/// free.
#[test]
fn pod_creation_waits_while_its_name_is_taken() {
    let mut world = world();
    world.put(pod("db-0", "100m", json!({})));
    world.put(set(1, "db:1", json!({})));
    world.settle();
    assert_eq!(world.messages("FailedCreate").len(), 1);
    assert_eq!(world.full_pass(), Vec::<String>::new());
    world.delete::<Pod>("default", "db-0");
    roll(&mut world);
    assert_eq!(running(&world), ["db-0 db:1"]);
}

/// A commit is healthy when the update is complete; a broken version fails at once.
#[test]
fn a_commit_with_a_broken_version_fails() {
    let mut world = world();
    world.commit('a', vec![set(2, "db:1", json!({}))], None);
    roll(&mut world);
    assert_eq!(world.get_commit('a').status.state, CommitState::Healthy);
    world.live(60);
    world.commit('b', vec![set(2, "db:bad", json!({}))], Some(300));
    roll(&mut world);
    assert_eq!(world.get_commit('b').status.state, CommitState::Progressing);
    world.live(301);
    world.settle();
    let commit = world.get_commit('b');
    assert_eq!(commit.status.state, CommitState::Degraded);
    assert!(commit.status.failure.is_some(), "{:?}", commit.status);
}

proptest! {
    #![proptest_config(Config { cases: 24, failure_persistence: None, ..Config::default() })]

    /// In whatever order pods come up, no step of the controllers leaves fewer available pods than
    /// allowed, there are never more pods than requested, and in the end all have the new version.
    #[test]
    fn rolling_update_respects_max_unavailable_and_replica_count(
        replicas in 1i32..6,
        most in 1i32..4,
        parallel in any::<bool>(),
        reports in prop::collection::vec((0usize..8, any::<bool>()), 0..60),
    ) {
        let mut world = world();
        let policy = if parallel { "Parallel" } else { "OrderedReady" };
        let spec = json!({
            "podManagementPolicy": policy,
            "updateStrategy": { "type": "RollingUpdate", "rollingUpdate": { "maxUnavailable": most } },
        });
        world.put(set(replicas, "db:1", spec.clone()));
        roll(&mut world);
        world.put(set(replicas, "db:2", spec));
        let available = |world: &World| {
            let pods = world.all::<Pod>().into_iter();
            pods.filter(|(o, p)| pods::is_active(o, p) && pods::is_ready(p)).count() as i32
        };
        for (pod, gone) in reports {
            world.step();
            prop_assert!(available(&world) >= replicas - most, "{:?}", running(&world));
            prop_assert!(world.all::<Pod>().len() as i32 <= replicas, "{:?}", running(&world));
            let bound = world.bound();
            let Some((key, _)) = bound.get(pod % bound.len().max(1)) else { continue };
            match world.view().object(key).is_some_and(|o| o.is_terminating()) {
                true if gone => world.observe(key, PodStatus::default(), true),
                true => {}
                false => world.report(key, true),
            }
        }
        roll(&mut world);
        let all: Vec<String> = (0..replicas).map(|n| format!("db-{n} db:2")).collect();
        prop_assert_eq!(running(&world), all);
        prop_assert_eq!(world.full_pass(), Vec::<String>::new());
    }
}

fn with_size(replicas: i32, size: &str) -> Value {
    let mut set = with_claims(replicas, json!({}));
    set["spec"]["volumeClaimTemplates"][0]["spec"]["resources"]["requests"]["storage"] =
        size.into();
    set
}

fn capacities(world: &World) -> Vec<String> {
    let claims = world.all::<PersistentVolumeClaim>().into_iter();
    claims.map(|(_, c)| c.status.clone().unwrap().capacity.unwrap()["storage"].0.clone()).collect()
}

#[test]
fn a_larger_template_grows_the_claims_and_restarts_no_pod() {
    let mut world = world();
    world.put(with_size(2, "1Gi"));
    roll(&mut world);
    let pods = world.bound();
    world.edit::<PersistentVolumeClaim>("data-db-1", |claim| {
        claim["spec"]["resources"]["requests"]["storage"] = "5Gi".into();
    });
    world.put(with_size(2, "2Gi"));
    roll(&mut world);
    assert_eq!(capacities(&world), ["2Gi", "5Gi"]);
    assert_eq!(world.bound(), pods);
    assert_eq!(world.full_pass(), Vec::<String>::new());
}

#[test]
fn claims_grow_once_their_class_allows_it() {
    let class = |expands: bool| {
        json!({
            "apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": { "name": "local" },
            "provisioner": "local.mainstay.io", "volumeBindingMode": "WaitForFirstConsumer",
            "allowVolumeExpansion": expands,
        })
    };
    let mut world = world();
    world.put(with_size(1, "1Gi"));
    roll(&mut world);
    world.put(class(false));
    world.put(with_size(1, "2Gi"));
    roll(&mut world);
    assert_eq!(capacities(&world), ["1Gi"]);
    assert!(world.messages("VolumeResizeFailed")[0].ends_with("set allowVolumeExpansion"));
    world.put(class(true));
    roll(&mut world);
    assert_eq!(capacities(&world), ["2Gi"]);
}

#[test]
fn the_deleted_claim_of_a_pending_pod_is_created_again() {
    let mut world = World::new();
    world.put(with_size(1, "1Gi"));
    world.settle();
    world.delete::<PersistentVolumeClaim>("default", "data-db-0");
    world.settle();
    world.node("a", "8", "8Gi");
    world.settle();
    assert_eq!((claims(&world), world.bound().len()), (vec!["data-db-0".to_owned()], 1));
}
