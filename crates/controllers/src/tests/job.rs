//! Jobs: the number of their pods, their retries, and how they end.

use expect_test::{Expect, expect};
use k8s_openapi::api::{
    batch::v1::Job,
    core::v1::{
        ContainerState, ContainerStateTerminated, ContainerStatus, Pod, PodCondition, PodStatus,
        ResourceQuota,
    },
};
use model::{Key, Timestamp};
use serde_json::{Value, json};
use state::{Command, DesiredObject, Op, Origin, Part};

use super::world::{World, admitted};
use crate::forecast;

fn world() -> World {
    let mut world = World::new();
    world.node("a", "8", "8Gi");
    world
}

fn job(spec: Value) -> Value {
    let mut value = json!({
        "apiVersion": "batch/v1", "kind": "Job",
        "metadata": { "name": "pi", "namespace": "default" },
        "spec": { "template": { "spec": {
            "restartPolicy": "Never", "containers": [{ "name": "c", "image": "pi" }],
        } } },
    });
    for (field, inner) in spec.as_object().into_iter().flatten() {
        value["spec"][field] = inner.clone();
    }
    value
}

fn indexed(completions: i32, spec: Value) -> Value {
    let mut value = job(spec);
    value["spec"]["completionMode"] = "Indexed".into();
    value["spec"]["completions"] = completions.into();
    value["spec"]["parallelism"] = completions.into();
    value
}

/// The pods that have not ended and are not being deleted, in order of names.
fn active(world: &World) -> Vec<Key> {
    let open = |o: &&model::Object, pod: &Pod| {
        let phase = pod.status.as_ref().and_then(|s| s.phase.as_deref());
        !o.is_terminating() && !matches!(phase, Some("Succeeded" | "Failed"))
    };
    let pods = world.all::<Pod>().into_iter().filter(|(o, pod)| open(o, pod));
    pods.map(|(o, _)| o.key().clone()).collect()
}

fn end(world: &mut World, key: &Key, code: i32) {
    let ended = ContainerStateTerminated {
        exit_code: code,
        finished_at: Some(world.now.to_time()),
        ..ContainerStateTerminated::default()
    };
    let container = ContainerStatus {
        name: "c".to_owned(),
        state: Some(ContainerState { terminated: Some(ended), ..ContainerState::default() }),
        ..ContainerStatus::default()
    };
    let status = PodStatus {
        phase: Some(if code == 0 { "Succeeded" } else { "Failed" }.to_owned()),
        container_statuses: Some(vec![container]),
        ..PodStatus::default()
    };
    world.observe(key, status, false);
}

/// Ends all active pods with this exit code.
pub(super) fn end_all(world: &mut World, code: i32) {
    for key in active(world) {
        end(world, &key, code);
    }
    world.settle();
}

/// Removes the pods that are being deleted.
pub(super) fn let_pods_go(world: &mut World) {
    let going: Vec<Key> = world
        .all::<Pod>()
        .into_iter()
        .filter(|(o, _)| o.is_terminating())
        .map(|(o, _)| o.key().clone())
        .collect();
    going.iter().for_each(|key| world.observe(key, PodStatus::default(), true));
    world.settle();
}

fn summary(world: &World) -> String {
    let status = world.get::<Job>("pi").status.clone().unwrap();
    let n = |n: Option<i32>| n.unwrap_or(0);
    let mut text = format!(
        "active {}, leaving {}, succeeded {}, failed {}",
        n(status.active),
        n(status.terminating),
        n(status.succeeded),
        n(status.failed)
    );
    for (name, indexes) in [("done", status.completed_indexes), ("lost", status.failed_indexes)] {
        if let Some(indexes) = indexes.filter(|text| !text.is_empty()) {
            text += &format!(", {name} {indexes}");
        }
    }
    for c in status.conditions.into_iter().flatten() {
        let (reason, message) = (c.reason.unwrap_or_default(), c.message.unwrap_or_default());
        text += &format!("\n{}={} {reason}: {message}", c.type_, c.status);
    }
    text
}

fn check(world: &World, expect: &Expect) {
    assert_eq!(world.full_pass(), Vec::<String>::new(), "a settled Job gives no commands");
    expect.assert_eq(&summary(world));
}

#[test]
fn a_job_runs_its_pods_until_enough_have_succeeded() {
    let mut world = world();
    world.put(job(json!({ "completions": 3, "parallelism": 2 })));
    world.settle();
    check(&world, &expect![[r#"active 2, leaving 0, succeeded 0, failed 0"#]]);
    assert_eq!(world.messages("SuccessfulCreate").len(), 2);
    let (object, pod) = world.all::<Pod>()[0];
    assert!(object.key().name.starts_with("pi-"));
    assert_eq!(object.meta().finalizers.as_deref().unwrap(), ["batch.kubernetes.io/job-tracking"]);
    let uid = world.get::<Job>("pi").metadata.uid.clone().unwrap();
    let labels = pod.metadata.labels.clone().unwrap();
    assert_eq!(labels["batch.kubernetes.io/controller-uid"], uid);
    assert_eq!(labels["batch.kubernetes.io/job-name"], "pi");
    assert_eq!((labels["controller-uid"].as_str(), labels["job-name"].as_str()), (&*uid, "pi"));
    end_all(&mut world, 0);
    check(&world, &expect![[r#"active 1, leaving 0, succeeded 2, failed 0"#]]);
    world.live(3);
    end_all(&mut world, 0);
    check(
        &world,
        &expect![[r#"
        active 0, leaving 0, succeeded 3, failed 0
        SuccessCriteriaMet=True CompletionsReached: Reached expected number of succeeded pods
        Complete=True CompletionsReached: Reached expected number of succeeded pods"#]],
    );
    let status = world.get::<Job>("pi").status.clone().unwrap();
    let since = |time: Option<&_>| Timestamp::from(time.unwrap());
    let took = since(status.completion_time.as_ref()).since(since(status.start_time.as_ref()));
    assert_eq!(took.as_secs(), 3);
    assert_eq!(world.messages("Completed"), ["Job completed"]);
    assert!(world.all::<Pod>().iter().all(|(o, _)| o.meta().finalizers.is_none()));
}

/// A counted pod may be deleted; it still counts once.
#[test]
fn succeeded_pod_is_counted_once_even_if_deleted() {
    let mut world = world();
    world.put(job(json!({ "completions": 2, "parallelism": 1 })));
    world.settle();
    let first = active(&world)[0].clone();
    end(&mut world, &first, 0);
    // The pod is deleted before the controller has counted it.
    world.delete::<Pod>("default", &first.name);
    let over = PodStatus { phase: Some("Succeeded".to_owned()), ..PodStatus::default() };
    world.observe(&first, over, true);
    world.settle();
    assert!(world.view().object(&first).is_none());
    check(&world, &expect![[r#"active 1, leaving 0, succeeded 1, failed 0"#]]);
}

#[test]
fn failed_pods_are_retried_with_backoff_until_the_backoff_limit() {
    let mut world = world();
    world.put(job(json!({ "backoffLimit": 2 })));
    world.settle();
    end_all(&mut world, 1);
    check(&world, &expect![[r#"active 0, leaving 0, succeeded 0, failed 1"#]]);
    world.live(9);
    world.settle();
    assert_eq!(active(&world).len(), 0);
    assert_eq!(world.work_queue.wake_at(), Some(world.now.plus_seconds(1)));
    world.live(1);
    world.settle();
    end_all(&mut world, 1);
    world.live(19);
    world.settle();
    assert_eq!(active(&world).len(), 0);
    world.live(1);
    world.settle();
    end_all(&mut world, 1);
    check(
        &world,
        &expect![[r#"
        active 0, leaving 0, succeeded 0, failed 3
        FailureTarget=True BackoffLimitExceeded: Job has reached the specified backoff limit
        Failed=True BackoffLimitExceeded: Job has reached the specified backoff limit"#]],
    );
    assert_eq!(
        world.messages("BackoffLimitExceeded"),
        ["Job has reached the specified backoff limit"]
    );
    assert_eq!(world.all::<Pod>().len(), 3, "failed pods stay: somebody wants to read their logs");
}

/// The Job has failed only when its last pod is gone; the pods that it ends count as failed too.
#[test]
fn failed_job_terminates_its_running_pods() {
    let mut world = world();
    world.put(job(json!({ "completions": 2, "parallelism": 2, "backoffLimit": 0 })));
    world.settle();
    let first = active(&world)[0].clone();
    end(&mut world, &first, 1);
    world.settle();
    check(
        &world,
        &expect![[r#"
        active 0, leaving 1, succeeded 0, failed 2
        FailureTarget=True BackoffLimitExceeded: Job has reached the specified backoff limit"#]],
    );
    let_pods_go(&mut world);
    check(
        &world,
        &expect![[r#"
        active 0, leaving 0, succeeded 0, failed 2
        FailureTarget=True BackoffLimitExceeded: Job has reached the specified backoff limit
        Failed=True BackoffLimitExceeded: Job has reached the specified backoff limit"#]],
    );
}

#[test]
fn active_deadline_fails_the_job_before_the_backoff_limit() {
    let mut world = world();
    world.put(job(json!({ "activeDeadlineSeconds": 5 })));
    world.settle();
    assert_eq!(world.work_queue.wake_at(), Some(world.now.plus_seconds(5)));
    world.live(5);
    world.settle();
    let_pods_go(&mut world);
    check(
        &world,
        &expect![[r#"
        active 0, leaving 0, succeeded 0, failed 1
        FailureTarget=True DeadlineExceeded: Job was active longer than specified deadline
        Failed=True DeadlineExceeded: Job was active longer than specified deadline"#]],
    );
}

#[test]
fn container_restarts_count_toward_the_backoff_limit() {
    let mut world = world();
    let mut value = job(json!({ "backoffLimit": 2 }));
    value["spec"]["template"]["spec"]["restartPolicy"] = "OnFailure".into();
    world.put(value);
    world.settle();
    let restarts = |n| PodStatus {
        phase: Some("Running".to_owned()),
        container_statuses: Some(vec![ContainerStatus {
            name: "c".to_owned(),
            restart_count: n,
            ..ContainerStatus::default()
        }]),
        ..PodStatus::default()
    };
    let pod = active(&world)[0].clone();
    world.observe(&pod, restarts(1), false);
    world.settle();
    assert_eq!(active(&world).len(), 1);
    world.observe(&pod, restarts(2), false);
    world.settle();
    let_pods_go(&mut world);
    assert!(summary(&world).contains("Failed=True BackoffLimitExceeded"), "{}", summary(&world));
}

/// Suspending a Job deletes its pods, which do not count as failed; resuming it restarts its
/// deadline.
#[test]
fn a_suspended_job_has_no_pods() {
    let mut world = world();
    world.put(job(json!({ "activeDeadlineSeconds": 40 })));
    world.settle();
    world.edit::<Job>("pi", |value| value["spec"]["suspend"] = true.into());
    world.settle();
    let_pods_go(&mut world);
    check(
        &world,
        &expect![[r#"
        active 0, leaving 0, succeeded 0, failed 0
        Suspended=True JobSuspended: Job suspended"#]],
    );
    world.live(100);
    world.settle();
    world.edit::<Job>("pi", |value| value["spec"]["suspend"] = false.into());
    world.settle();
    check(
        &world,
        &expect![[r#"
        active 1, leaving 0, succeeded 0, failed 0
        Suspended=False JobResumed: Job resumed"#]],
    );
    assert_eq!(world.work_queue.wake_at(), Some(world.now.plus_seconds(40)));
}

#[test]
fn indexed_job_runs_one_pod_per_index() {
    let mut world = world();
    world.put(indexed(3, json!({ "parallelism": 2 })));
    world.edit::<Job>("pi", |value| value["spec"]["parallelism"] = 2.into());
    world.settle();
    let pods = world.all::<Pod>();
    let (object, pod) = pods[1];
    assert!(object.key().name.starts_with("pi-1-"), "{}", object.key());
    let index = "batch.kubernetes.io/job-completion-index";
    assert_eq!(object.annotation(index), Some("1"));
    assert_eq!(object.meta().labels.as_ref().unwrap()[index], "1");
    let spec = pod.spec.clone().unwrap();
    assert_eq!(spec.hostname.as_deref(), Some("pi-1"));
    let env = spec.containers[0].env.clone().unwrap();
    assert_eq!(env[0].name, "JOB_COMPLETION_INDEX");
    let first = active(&world)[1].clone();
    end(&mut world, &first, 0);
    world.settle();
    let names: Vec<String> = active(&world).iter().map(|k| k.name[..4].to_owned()).collect();
    assert_eq!(names, ["pi-0", "pi-2"]);
    check(&world, &expect![[r#"active 2, leaving 0, succeeded 1, failed 0, done 1"#]]);
    end_all(&mut world, 0);
    assert!(summary(&world).starts_with("active 0, leaving 0, succeeded 3, failed 0, done 0-2"));
}

#[test]
fn index_fails_at_its_backoff_limit_per_index() {
    let mut world = world();
    world.put(indexed(2, json!({ "backoffLimitPerIndex": 1 })));
    world.settle();
    let first = active(&world)[0].clone();
    end(&mut world, &first, 1);
    world.settle();
    check(&world, &expect![[r#"active 1, leaving 0, succeeded 0, failed 1"#]]);
    world.live(10);
    world.settle();
    let again = active(&world)[0].clone();
    let count = world.view().object(&again).unwrap();
    let count = count.annotation("batch.kubernetes.io/job-index-failure-count").unwrap();
    assert_eq!((again.name.starts_with("pi-0-"), count), (true, "1"));
    end(&mut world, &again, 1);
    world.settle();
    check(&world, &expect![[r#"active 1, leaving 0, succeeded 0, failed 2, lost 0"#]]);
    end_all(&mut world, 0);
    check(
        &world,
        &expect![[r#"
        active 0, leaving 0, succeeded 1, failed 2, done 1, lost 0
        FailureTarget=True FailedIndexes: Job has failed indexes
        Failed=True FailedIndexes: Job has failed indexes"#]],
    );
}

#[test]
fn pod_failure_policy_ignores_failures_or_fails_the_job() {
    let rule = |action: &str, code: i32| json!({ "action": action, "onExitCodes": { "operator": "In", "values": [code] } });
    let rules = json!({ "rules": [
        rule("Ignore", 3),
        { "action": "Ignore", "onPodConditions": [{ "type": "DisruptionTarget" }] },
        rule("FailJob", 4),
    ] });
    let mut world = world();
    world.put(job(json!({ "podFailurePolicy": rules, "backoffLimit": 0 })));
    world.settle();
    end_all(&mut world, 3);
    check(&world, &expect![[r#"active 0, leaving 0, succeeded 0, failed 0"#]]);
    world.live(10);
    world.settle();
    let pod = active(&world)[0].clone();
    let disrupted = PodCondition {
        type_: "DisruptionTarget".to_owned(),
        status: "True".to_owned(),
        ..PodCondition::default()
    };
    let mut value = world.view().object(&pod).unwrap().value();
    value["status"]["conditions"] = json!([disrupted]);
    value["status"]["phase"] = "Failed".into();
    let object = model::Object::from_value(&value).unwrap();
    let put = Op::Put { object, expect: state::Expect::Any, part: Part::Status };
    world.apply(vec![Command::Write(vec![put])]);
    world.live(20);
    world.settle();
    let pod = active(&world)[0].clone();
    end(&mut world, &pod, 4);
    world.settle();
    let summary = summary(&world).replace(pod.name.as_str(), "pi-#");
    expect![[r#"
        active 0, leaving 0, succeeded 0, failed 1
        FailureTarget=True PodFailurePolicy: Container c for pod default/pi-# failed with exit code 4 matching FailJob rule at index 2
        Failed=True PodFailurePolicy: Container c for pod default/pi-# failed with exit code 4 matching FailJob rule at index 2"#]]
    .assert_eq(&summary);
}

#[test]
fn success_policy_completes_a_job_with_a_subset_of_indexes() {
    let mut world = world();
    let rules = json!({ "rules": [{ "succeededIndexes": "1-2", "succeededCount": 1 }] });
    world.put(indexed(3, json!({ "successPolicy": rules })));
    world.settle();
    let second = active(&world)[1].clone();
    end(&mut world, &second, 0);
    world.settle();
    let_pods_go(&mut world);
    check(
        &world,
        &expect![[r#"
        active 0, leaving 0, succeeded 1, failed 0, done 1
        SuccessCriteriaMet=True SuccessPolicy: Matched rules at index 0
        Complete=True SuccessPolicy: Matched rules at index 0"#]],
    );
}

/// A work queue: after the first success no new pods are created, and the others finish.
#[test]
fn job_without_completions_creates_no_pods_after_the_first_success() {
    let mut world = world();
    world.put(job(json!({ "parallelism": 2 })));
    world.settle();
    let first = active(&world)[0].clone();
    end(&mut world, &first, 0);
    world.settle();
    check(&world, &expect![[r#"active 1, leaving 0, succeeded 1, failed 0"#]]);
    end_all(&mut world, 0);
    assert!(summary(&world).contains("Complete=True"));
}

/// A pod that is being deleted is replaced at once, or after it has ended, depending on the policy.
#[test]
fn pod_replacement_policy_controls_when_a_deleted_pod_is_replaced() {
    let after_a_deletion = |policy: &str| {
        let mut world = world();
        world.put(job(json!({ "podReplacementPolicy": policy })));
        world.settle();
        let pod = active(&world)[0].clone();
        world.delete::<Pod>("default", &pod.name);
        world.settle();
        let first = summary(&world);
        world.live(10);
        world.settle();
        let second = summary(&world);
        let_pods_go(&mut world);
        world.live(10);
        world.settle();
        format!("{first}\n{second}\n{}", summary(&world))
    };
    expect![[r#"
        active 1, leaving 1, succeeded 0, failed 1
        active 1, leaving 1, succeeded 0, failed 1
        active 1, leaving 0, succeeded 0, failed 1"#]]
    .assert_eq(&after_a_deletion("TerminatingOrFailed"));
    expect![[r#"
        active 0, leaving 1, succeeded 0, failed 0
        active 0, leaving 1, succeeded 0, failed 0
        active 1, leaving 0, succeeded 0, failed 1"#]]
    .assert_eq(&after_a_deletion("Failed"));
}

#[test]
fn finished_job_and_its_pods_are_deleted_after_the_ttl() {
    let mut world = world();
    world.put(job(json!({ "ttlSecondsAfterFinished": 30 })));
    world.settle();
    end_all(&mut world, 0);
    world.live(29);
    world.settle();
    assert_eq!(world.all::<Job>().len(), 1);
    world.live(1);
    world.settle();
    let_pods_go(&mut world);
    assert_eq!((world.all::<Job>().len(), world.all::<Pod>().len()), (0, 0));
}

/// Pods that no Job will count lose their finalizer: pods of a deleted Job, and orphaned pods.
#[test]
fn pods_of_a_deleted_job_lose_the_tracking_finalizer() {
    let mut world = world();
    world.put(job(json!({})));
    world.settle();
    world.delete::<Job>("default", "pi");
    world.settle();
    let_pods_go(&mut world);
    assert_eq!(world.all::<Pod>().len(), 0);
}

#[test]
fn lowering_parallelism_does_not_count_as_failure() {
    let mut world = world();
    world.put(job(json!({ "completions": 4, "parallelism": 3 })));
    world.settle();
    world.edit::<Job>("pi", |value| value["spec"]["parallelism"] = 1.into());
    world.settle();
    check(&world, &expect![[r#"active 1, leaving 2, succeeded 0, failed 0"#]]);
    let_pods_go(&mut world);
    check(&world, &expect![[r#"active 1, leaving 0, succeeded 0, failed 0"#]]);
    assert_eq!(world.messages("SuccessfulDelete").len(), 2);
}

/// A full quota causes one event, and the Job tries again.
#[test]
fn failed_pod_creation_emits_one_event_and_is_retried() {
    let mut world = world();
    world.put(json!({
        "apiVersion": "v1", "kind": "ResourceQuota",
        "metadata": { "name": "none", "namespace": "default" }, "spec": { "hard": { "pods": "0" } },
    }));
    world.settle();
    world.put(job(json!({})));
    world.settle();
    assert_eq!(world.messages("FailedCreate").len(), 1);
    world.live(60);
    world.settle();
    assert_eq!(world.messages("FailedCreate").len(), 1, "the same words again are no news");
    world.delete::<ResourceQuota>("default", "none");
    world.live(60);
    world.settle();
    check(&world, &expect![[r#"active 1, leaving 0, succeeded 0, failed 0"#]]);
}

// --- Jobs of commits ---

fn done(world: &World) -> String {
    let status = &world.get_commit('a').status;
    format!("{:?} {}: {}", status.state, status.reason, status.message)
}

#[test]
fn commit_is_healthy_when_its_job_completes() {
    let mut world = world();
    world.commit('a', vec![job(json!({}))], None);
    world.settle();
    assert_eq!(
        done(&world),
        "Progressing Progressing: 0 of 1 workloads are ready; Job default/pi: 0 of 1 pods have \
         succeeded"
    );
    end_all(&mut world, 0);
    assert_eq!(done(&world), "Healthy Healthy: 1 workload is ready");
}

#[test]
fn a_job_that_fails_fails_its_commit() {
    let mut world = world();
    world.commit('a', vec![job(json!({ "backoffLimit": 0 }))], None);
    world.settle();
    end_all(&mut world, 7);
    assert_eq!(
        done(&world),
        "Degraded BackoffLimitExceeded: Job default/pi: has failed: Job has reached the specified \
         backoff limit"
    );
}

/// A finished Job that was deleted after its time is not missed: it is not drift, its commit stays
/// healthy, and the next commit does not run it again.
#[test]
fn job_deleted_after_its_ttl_is_not_drift_and_is_not_rerun() {
    let mut world = world();
    let value = || job(json!({ "ttlSecondsAfterFinished": 5 }));
    world.commit('a', vec![value()], None);
    world.settle();
    end_all(&mut world, 0);
    world.live(5);
    world.settle();
    assert_eq!(world.all::<Job>().len(), 0);
    assert_eq!(world.view().drifted().count(), 0);
    assert_eq!(done(&world), "Healthy Healthy: 1 workload is ready");
    let again = DesiredObject {
        base: None,
        object: admitted(value()),
        origin: world.view().origins().next().unwrap().1.clone(),
    };
    let changed = Origin { digest: "other".to_owned(), ..again.origin.clone() };
    let pods = |again: DesiredObject| forecast(world.view(), &[again], &[], world.now).placed.len();
    assert_eq!(pods(again.clone()), 0, "nobody is told that it would run");
    assert_eq!(pods(DesiredObject { origin: changed, ..again }), 1);
}

/// A Job's template cannot change, so a commit with a new template replaces the Job.
#[test]
fn a_commit_that_changes_a_job_runs_it_again() {
    let mut world = world();
    world.commit('a', vec![job(json!({}))], None);
    world.settle();
    end_all(&mut world, 0);
    let uid = world.get::<Job>("pi").metadata.uid.clone();
    let mut again = job(json!({}));
    again["metadata"]["labels"] = json!({ "app": "pi" });
    world.commit('b', vec![again], None);
    world.settle();
    assert_eq!(world.get::<Job>("pi").metadata.uid, uid, "another label is no other Job");
    assert_eq!(active(&world).len(), 0);
    let mut other = job(json!({}));
    other["spec"]["template"]["spec"]["containers"][0]["image"] = "tau".into();
    world.commit('c', vec![other], None);
    world.settle();
    assert_ne!(world.get::<Job>("pi").metadata.uid, uid);
    assert_eq!(active(&world).len(), 1);
    let_pods_go(&mut world);
    let of_old = world.all::<Pod>().len();
    assert_eq!(of_old, 1, "the pods of the first went with it");
}

/// Pods of a Job without a node are deleted at once.
#[test]
fn unscheduled_job_pod_is_deleted_immediately() {
    let mut world = World::new();
    world.put(job(json!({})));
    world.settle();
    let (key, uid) = {
        let pods = world.all::<Pod>();
        (pods[0].0.key().clone(), pods[0].0.uid().to_owned())
    };
    world.apply(vec![Command::Write(vec![Op::Delete {
        key: key.clone(),
        uid,
        grace_seconds: None,
    }])]);
    world.settle();
    assert!(world.view().object(&key).is_none());
    check(&world, &expect![[r#"active 1, leaving 0, succeeded 0, failed 1"#]]);
}
