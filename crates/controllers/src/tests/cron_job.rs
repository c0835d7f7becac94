//! CronJobs: which Jobs they create and delete, and which events they record.

use expect_test::{Expect, expect};
use k8s_openapi::api::{
    batch::v1::{CronJob, Job},
    core::v1::ResourceQuota,
};
use model::Object;
use serde_json::{Value, json};
use state::{Command, Ending, Expect as Anything, Op, Part};

use super::{
    job::{end_all, let_pods_go},
    world::World,
};

/// A world at 22:13:20 with one CronJob, `tick`, that is due every minute.
fn world(spec: Value) -> World {
    let mut world = World::new();
    world.node("a", "8", "8Gi");
    world.put(cron_job(spec));
    world.settle();
    world
}

fn cron_job(spec: Value) -> Value {
    let mut value = json!({
        "apiVersion": "batch/v1", "kind": "CronJob",
        "metadata": { "name": "tick", "namespace": "default" },
        "spec": { "schedule": "* * * * *", "jobTemplate": {
            "metadata": { "labels": { "app": "tick" }, "annotations": { "note": "x" } },
            "spec": { "backoffLimit": 0, "template": { "spec": {
                "restartPolicy": "Never", "containers": [{ "name": "c", "image": "tick" }],
            } } },
        } },
    });
    for (field, inner) in spec.as_object().into_iter().flatten() {
        value["spec"][field] = inner.clone();
    }
    value
}

/// Lets this many seconds pass, and runs the controllers.
fn pass(world: &mut World, seconds: i64) {
    world.live(seconds);
    world.settle();
}

fn ends(world: &mut World, code: i32) {
    end_all(world, code);
    let_pods_go(world);
}

/// Checks the Jobs and the status, and that the controllers have no further commands.
fn check(world: &World, expect: &Expect) {
    assert_eq!(world.full_pass(), Vec::<String>::new(), "a settled CronJob gives no commands");
    let state = |object| match Ending::of(object) {
        Some(Ending::Succeeded) => "succeeded",
        Some(Ending::Failed) => "failed",
        None => "runs",
    };
    let jobs = world.all::<Job>().into_iter();
    let mut text: String = jobs.map(|(o, _)| format!("{} {}\n", o.key().name, state(o))).collect();
    let status = world.get::<CronJob>("tick").status.clone().unwrap();
    let active = status.active.into_iter().flatten().filter_map(|job| job.name);
    text += &format!("active {:?}", active.collect::<Vec<_>>());
    let times = [("last", status.last_schedule_time), ("success", status.last_successful_time)];
    for (what, at) in times {
        text += &at.map(|at| format!(", {what} {}", at.0)).unwrap_or_default();
    }
    expect.assert_eq(&text);
}

#[test]
fn job_is_created_on_schedule_and_named_after_the_scheduled_time() {
    let mut world = world(json!({ "timeZone": "Asia/Kolkata" }));
    check(&world, &expect!["active []"]);
    pass(&mut world, 39);
    check(&world, &expect!["active []"]);
    pass(&mut world, 1);
    check(
        &world,
        &expect![[r#"
        tick-28333334 runs
        active ["tick-28333334"], last 2023-11-14T22:14:00Z"#]],
    );
    let (object, job) = world.all::<Job>()[0];
    let meta = serde_json::to_value(object.meta()).unwrap();
    let uid = world.get::<CronJob>("tick").metadata.uid.clone();
    assert_eq!(
        meta["ownerReferences"],
        json!([{ "apiVersion": "batch/v1", "kind": "CronJob", "name": "tick", "uid": uid,
                 "controller": true, "blockOwnerDeletion": true }])
    );
    assert_eq!(meta["labels"], json!({ "app": "tick" }));
    expect![[r#"{"batch.kubernetes.io/cronjob-scheduled-timestamp":"2023-11-15T03:44:00+05:30","note":"x"}"#]].assert_eq(&meta["annotations"].to_string());
    let spec = job.spec.clone().unwrap();
    assert_eq!(
        (spec.parallelism, spec.completions, spec.backoff_limit),
        (Some(1), Some(1), Some(0))
    );
    assert_eq!(world.messages("SuccessfulCreate").len(), 2, "the Job, and its pod");
    ends(&mut world, 0);
    check(
        &world,
        &expect![[r#"
        tick-28333334 succeeded
        active [], last 2023-11-14T22:14:00Z, success 2023-11-14T22:14:00Z"#]],
    );
    assert_eq!(world.messages("SawCompletedJob").len(), 1);
    assert_eq!(world.messages("UnexpectedJob"), Vec::<String>::new());
}

/// One scheduled time must not get two Jobs, whether because of another leader or because the
/// status was not written.
#[test]
fn each_scheduled_time_creates_only_one_job() {
    let mut world = world(json!({}));
    pass(&mut world, 40);
    let mut value = serde_json::to_value(world.get::<CronJob>("tick")).unwrap();
    value["status"] = json!({});
    let object = Object::from_value(&value).unwrap();
    let put = Op::Put { object, expect: Anything::Any, part: Part::Status };
    world.done(vec![Command::Write(vec![put])]);
    assert_eq!(world.get::<CronJob>("tick").status.clone().unwrap().active, None);
    pass(&mut world, 5);
    check(
        &world,
        &expect![[r#"
            tick-28333334 runs
            active ["tick-28333334"]"#]],
    );
    world.delete::<Job>("default", "tick-28333334");
    world.settle();
    pass(&mut world, 5);
    check(
        &world,
        &expect![[r#"
        tick-28333334 runs
        active ["tick-28333334"], last 2023-11-14T22:14:00Z"#]],
    );
    assert_eq!(world.messages("MissingJob").len(), 1);
}

#[test]
fn concurrency_policy_allows_forbids_or_replaces_jobs() {
    let after_two = |policy: &str| {
        let mut world = world(json!({ "concurrencyPolicy": policy }));
        pass(&mut world, 40);
        pass(&mut world, 60);
        world
    };
    check(
        &after_two("Allow"),
        &expect![[r#"
        tick-28333334 runs
        tick-28333335 runs
        active ["tick-28333334", "tick-28333335"], last 2023-11-14T22:15:00Z"#]],
    );
    let mut forbids = after_two("Forbid");
    check(
        &forbids,
        &expect![[r#"
        tick-28333334 runs
        active ["tick-28333334"], last 2023-11-14T22:14:00Z"#]],
    );
    pass(&mut forbids, 10);
    let messages = forbids.messages("JobAlreadyActive");
    expect!["Not starting job because prior execution is running and concurrency policy is Forbid"]
        .assert_eq(&messages.join("\n"));
    // The skipped start is made up for if no later start is due.
    ends(&mut forbids, 0);
    check(
        &forbids,
        &expect![[r#"
        tick-28333334 succeeded
        tick-28333335 runs
        active ["tick-28333335"], last 2023-11-14T22:15:00Z, success 2023-11-14T22:15:10Z"#]],
    );
    let replaces = after_two("Replace");
    check(
        &replaces,
        &expect![[r#"
        tick-28333335 runs
        active ["tick-28333335"], last 2023-11-14T22:15:00Z"#]],
    );
    expect!["Deleted job tick-28333334"]
        .assert_eq(&replaces.messages("SuccessfulDelete").join("\n"));
}

#[test]
fn suspended_cron_job_runs_only_the_last_missed_schedule_on_resume() {
    let mut world = world(json!({ "suspend": true }));
    pass(&mut world, 600);
    check(&world, &expect!["active []"]);
    world.edit::<CronJob>("tick", |value| value["spec"]["suspend"] = false.into());
    world.settle();
    check(
        &world,
        &expect![[r#"
        tick-28333343 runs
        active ["tick-28333343"], last 2023-11-14T22:23:00Z"#]],
    );
    assert_eq!(world.messages("TooManyMissedTimes"), Vec::<String>::new());
}

#[test]
fn missed_schedules_emit_events_and_respect_the_starting_deadline() {
    let mut world = world(json!({ "suspend": true, "schedule": "@hourly" }));
    pass(&mut world, 3600);
    world.edit::<CronJob>("tick", |value| {
        value["spec"]["suspend"] = false.into();
        value["spec"]["startingDeadlineSeconds"] = 300.into();
    });
    world.settle();
    check(&world, &expect!["active []"]);
    expect!["Missed scheduled time to start a job: Tue, 14 Nov 2023 23:00:00 +0000"]
        .assert_eq(&world.messages("MissSchedule").join("\n"));
    let mut world = self::world(json!({ "suspend": true }));
    pass(&mut world, 3 * 3600);
    world.edit::<CronJob>("tick", |value| value["spec"]["suspend"] = false.into());
    world.settle();
    check(
        &world,
        &expect![[r#"
        tick-28333513 runs
        active ["tick-28333513"], last 2023-11-15T01:13:00Z"#]],
    );
    expect!["too many missed start times. Set or decrease .spec.startingDeadlineSeconds or check clock skew"].assert_eq(&world.messages("TooManyMissedTimes").join("\n"));
}

#[test]
fn finished_jobs_are_kept_up_to_the_history_limits() {
    let limits = json!({ "successfulJobsHistoryLimit": 2, "failedJobsHistoryLimit": 1 });
    let mut world = world(limits);
    pass(&mut world, 40);
    for code in [0, 1, 0, 1, 0] {
        ends(&mut world, code);
        pass(&mut world, 60);
    }
    check(
        &world,
        &expect![[r#"
        tick-28333336 succeeded
        tick-28333337 failed
        tick-28333338 succeeded
        tick-28333339 runs
        active ["tick-28333339"], last 2023-11-14T22:19:00Z, success 2023-11-14T22:18:00Z"#]],
    );
}

/// `kubectl create job --from`: the Job counts like the others, and has one event.
#[test]
fn manually_created_job_is_managed_by_its_cron_job() {
    let mut world = world(json!({ "schedule": "@yearly", "successfulJobsHistoryLimit": 0 }));
    let uid = world.get::<CronJob>("tick").metadata.uid.clone();
    world.put(json!({
        "apiVersion": "batch/v1", "kind": "Job",
        "metadata": { "name": "by-hand", "namespace": "default",
            "annotations": { "cronjob.kubernetes.io/instantiate": "manual" },
            "ownerReferences": [{ "apiVersion": "batch/v1", "kind": "CronJob", "name": "tick",
                                  "uid": uid, "controller": true }] },
        "spec": world.get::<CronJob>("tick").spec.job_template.spec,
    }));
    world.settle();
    pass(&mut world, 5);
    check(
        &world,
        &expect![[r#"
        by-hand runs
        active []"#]],
    );
    expect!["Saw a job that the controller did not create or forgot: by-hand"]
        .assert_eq(&world.messages("UnexpectedJob").join("\n"));
    ends(&mut world, 0);
    check(&world, &expect!["active [], success 2023-11-14T22:13:25Z"]);
}

#[test]
fn impossible_schedule_and_failed_job_creation_emit_events() {
    let mut world = world(json!({ "schedule": "0 0 30 2 *" }));
    pass(&mut world, 60);
    check(&world, &expect!["active []"]);
    expect![
        "invalid schedule: 0 0 30 2 * : time difference between two schedules is less than 1 second"
    ]
    .assert_eq(&world.messages("InvalidSchedule").join("\n"));

    let mut world = self::world(json!({}));
    world.put(json!({
        "apiVersion": "v1", "kind": "ResourceQuota",
        "metadata": { "name": "none", "namespace": "default" },
        "spec": { "hard": { "count/jobs.batch": "0" } },
    }));
    world.settle();
    pass(&mut world, 40);
    check(&world, &expect!["active []"]);
    expect![[r#"Error creating job: jobs.batch "tick-28333334" is forbidden: exceeded quota: none, requested: count/jobs.batch=1, used: count/jobs.batch=0, limited: count/jobs.batch=0"#]].assert_eq(&world.messages("FailedCreate").join("\n"));
    world.delete::<ResourceQuota>("default", "none");
    world.settle();
    pass(&mut world, 60);
    check(
        &world,
        &expect![[r#"
        tick-28333335 runs
        active ["tick-28333335"], last 2023-11-14T22:15:00Z"#]],
    );
}

/// A CronJob that is being deleted, or whose namespace is, starts no Jobs any more.
#[test]
fn terminating_cron_job_starts_no_jobs() {
    let mut world = world(json!({}));
    world.edit::<CronJob>("tick", |value| {
        value["metadata"]["finalizers"] = json!(["example.org/hold"]);
    });
    world.delete::<CronJob>("default", "tick");
    world.settle();
    pass(&mut world, 120);
    check(&world, &expect!["active []"]);
}
