//! The rule, for a commit whose Deployment `web` fails. No controller runs: a workload counts as
//! rolled out if the test says so. The simulator's scripts cover what depends on pods.

use std::sync::Arc;

use kinds::{CommitSpec, GitSourceSpec};
use model::{CommitId, Timestamp};
use serde_json::json;
use state::MAIN_SOURCE;
use testutil::{Cluster, FIRST, SECOND, START, key};

use super::*;
use crate::admit::{self, Facts};

fn manifests(objects: &[Value]) -> Manifests {
    let mut all = Manifests::default();
    for (index, object) in objects.iter().enumerate() {
        let file = render::render_file(&format!("{index}.json"), object.to_string().as_bytes());
        all.put(Arc::new(file), &mut BTreeSet::new());
    }
    all
}

fn apply(cluster: &mut Cluster, commit: &str, manifests: &Manifests) {
    let (view, now) = (cluster.state.view().clone(), Timestamp(START));
    let facts = Facts {
        commit: CommitId::parse(commit).unwrap(),
        spec: CommitSpec { source: MAIN_SOURCE.to_owned(), ..CommitSpec::default() },
        trailers: Vec::new(),
        per_commit: Default::default(),
        seen_at: now,
    };
    let spec = GitSourceSpec::default();
    let candidate = admit::candidate(&view, &spec, facts, manifests, None, Vec::new());
    assert_eq!(candidate.problems, []);
    admit::admit(&view, &candidate, now).unwrap().into_iter().for_each(|c| cluster.run(c));
}

/// The obstacles to reverting a commit that changes `before` to `after` and the image of `web`, and
/// the retained objects. All Deployments except `web` and `slow` are rolled out.
fn review(before: &[Value], after: &[Value]) -> (Vec<String>, Vec<String>) {
    let with_web = |objects: &[Value], image| {
        let has_web =
            objects.iter().any(|o| o["kind"] == "Deployment" && o["metadata"]["name"] == "web");
        manifests(
            &[objects, &Vec::from_iter((!has_web).then(|| app("web", image, json!({}))))].concat(),
        )
    };
    let (planned, running) = (with_web(before, "web:1"), with_web(after, "web:2"));
    let mut cluster = Cluster::empty();
    apply(&mut cluster, FIRST, &planned);
    apply(&mut cluster, SECOND, &running);
    for key in running.keys().filter(|key| key.kind.kind == "Deployment") {
        let mut live = cluster.state.view().object(key).unwrap().value();
        if !["web", "slow"].contains(&key.name.as_str()) {
            live["status"] = json!({"observedGeneration": 9, "replicas": 1, "updatedReplicas": 1,
                "availableReplicas": 1});
            cluster.put(&live);
        }
    }
    let fault = Fault {
        commits: vec![CommitId::parse(SECOND).unwrap()],
        objects: BTreeSet::from([key("Deployment.apps/default/web")]),
        namespaces: Vec::new(),
    };
    let (view, touched) = (cluster.state.view(), &changed_objects(&running, &planned));
    let (running, planned) = (&running, &planned);
    let plan = RevertPlan { view, source: MAIN_SOURCE, fault: &fault, running, planned, touched };
    let reasons = plan.obstacles().into_iter().map(|obstacle| obstacle.reason);
    (reasons.collect(), plan.retained().iter().map(Key::to_string).collect())
}

#[track_caller]
fn assert_allowed(before: &[Value], after: &[Value]) {
    assert_eq!(review(before, after).0, [""; 0]);
}

#[track_caller]
fn assert_blocked(before: &[Value], after: &[Value], reason: &str) {
    let (reasons, _) = review(before, after);
    assert!(reasons.first().is_some_and(|first| first.contains(reason)), "{reasons:?}");
}

fn with(mut value: Value, more: Value) -> Value {
    match (&mut value, more) {
        (Value::Object(fields), Value::Object(more)) => {
            for (name, new) in more {
                let old = fields.remove(&name).unwrap_or_default();
                fields.insert(name, with(old, new));
            }
            value
        }
        (_, more) => more,
    }
}

fn object(version: &str, kind: &str, name: &str, fields: Value) -> Value {
    with(json!({"apiVersion": version, "kind": kind, "metadata": {"name": name}}), fields)
}

fn template(name: &str, image: &str, container: Value) -> Value {
    let container = with(json!({"name": "main", "image": image}), container);
    json!({"metadata": {"labels": {"app": name}}, "spec": {"containers": [container]}})
}

fn app(name: &str, image: &str, container: Value) -> Value {
    let selector = json!({"matchLabels": {"app": name}});
    let spec = json!({"selector": selector, "template": template(name, image, container)});
    object("apps/v1", "Deployment", name, json!({"spec": spec}))
}

fn with_volume(name: &str, image: &str, mut volume: Value, is_read_only: bool) -> Value {
    volume["name"] = "data".into();
    let mount = json!({"name": "data", "mountPath": "/data", "readOnly": is_read_only});
    let app = app(name, image, json!({"volumeMounts": [mount]}));
    with(app, json!({"spec": {"template": {"spec": {"volumes": [volume]}}}}))
}

fn claim(name: &str) -> Value {
    json!({"persistentVolumeClaim": {"claimName": name}})
}

fn job_spec(image: &str) -> Value {
    json!({"template": with(template("job", image, json!({})), json!({"spec": {"restartPolicy": "Never"}}))})
}

fn job(image: &str) -> Value {
    object("batch/v1", "Job", "seed", json!({"spec": job_spec(image)}))
}

fn config(value: &str) -> Value {
    object("v1", "ConfigMap", "settings", json!({"data": {"value": value}}))
}

fn uses_config() -> Value {
    json!({"envFrom": [{"configMapRef": {"name": "settings"}}]})
}

fn service(app: &str, port: u16) -> Value {
    let spec = json!({"selector": {"app": app}, "ports": [{"port": port}]});
    object("v1", "Service", "front", json!({"spec": spec}))
}

fn ingress(host: &str) -> Value {
    let backend = json!({"service": {"name": "front", "port": {"number": 80}}});
    let spec = json!({"defaultBackend": backend, "rules": [{"host": host}]});
    object("networking.k8s.io/v1", "Ingress", "front", json!({"spec": spec}))
}

fn role(verb: &str) -> Value {
    let rules = json!([{"apiGroups": [""], "resources": ["pods"], "verbs": [verb]}]);
    object("rbac.authorization.k8s.io/v1", "Role", "reader", json!({"rules": rules}))
}

#[test]
fn unfinished_workload_returns_with_all_that_serves_only_it() {
    let all = |version: u16| {
        let target = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"});
        let scaler = json!({"spec": {"scaleTargetRef": target, "maxReplicas": version}});
        let budget = json!({"selector": {"matchLabels": {"app": "web"}}, "minAvailable": version});
        vec![
            app("web", &format!("web:{version}"), uses_config()),
            app("slow", "slow:1", json!({"args": [version.to_string()]})),
            config(&version.to_string()),
            service("web", version),
            ingress(&format!("v{version}.example.org")),
            object("autoscaling/v2", "HorizontalPodAutoscaler", "web", scaler),
            object("policy/v1", "PodDisruptionBudget", "web", json!({"spec": budget})),
        ]
    };
    assert_allowed(&all(1), &all(2));
}

#[test]
fn what_also_serves_a_workload_that_is_rolled_out_needs_a_person() {
    let shared = |version: &str| {
        let web = app("web", &format!("web:{version}"), uses_config());
        [web, app("api", "api:1", uses_config()), config(version)]
    };
    assert_blocked(&shared("1"), &shared("2"), "it is also used by Deployment default/api");
    let databases =
        |name: &str| [app("a", "db:1", json!({})), app("b", "db:1", json!({})), service(name, 80)];
    assert_blocked(&databases("a"), &databases("b"), "Service default/front would change");
    let routed = |host| [app("api", "api:1", json!({})), service("api", 80), ingress(host)];
    assert_blocked(&routed("a.example.org"), &routed("b.example.org"), "Ingress default/front");
    assert_blocked(&[config("1")], &[config("2")], "may be used by more than the failed");
}

#[test]
fn workload_that_is_rolled_out_gets_only_its_images_back() {
    let api = |image, container| [app("api", image, container)];
    assert_allowed(&api("api:1", json!({})), &api("api:latest", json!({})));
    let database = json!({"env": [{"name": "DATABASE", "value": "new"}]});
    assert_blocked(&api("api:1", json!({})), &api("api:2", database), "containers[main].env");
    let cron = |image, schedule| {
        let spec = json!({"schedule": schedule, "jobTemplate": {"spec": job_spec(image)}});
        [object("batch/v1", "CronJob", "mail", json!({"spec": spec}))]
    };
    assert_allowed(&cron("mail:1", "0 * * * *"), &cron("mail:2", "0 * * * *"));
    assert_blocked(&cron("mail:1", "0 * * * *"), &cron("mail:1", "5 * * * *"), "spec.schedule");
    assert_blocked(&api("api:1", json!({})), &[], "was deleted, and would be created again");
}

#[test]
fn workload_without_data_gets_its_pod_annotations_back() {
    let annotated = |workload: &Value, sum: &str| {
        let metadata = json!({"annotations": {"checksum/config": sum}});
        [with(workload.clone(), json!({"spec": {"template": {"metadata": metadata}}}))]
    };
    let worker = app("worker", "worker:1", json!({}));
    assert_allowed(&annotated(&worker, "1"), &annotated(&worker, "2"));
    let db = with_volume("db", "db:1", claim("db"), false);
    assert_blocked(&annotated(&db, "1"), &annotated(&db, "2"), "db has persistent data");
}

#[test]
fn added_key_of_a_secret_goes_but_a_changed_one_needs_a_person() {
    let version = |image, name: &str, data: Value| {
        let web = app("web", image, json!({"envFrom": [{"secretRef": {"name": name}}]}));
        [web, object("v1", "Secret", name, json!({"stringData": data}))]
    };
    let before = version("web:1", "web-1a", json!({"token": "a"}));
    for name in ["web-1a", "web-2b"] {
        assert_allowed(&before, &version("web:2", name, json!({"token": "a", "mail": "b"})));
        let rotated = version("web:2", name, json!({"token": "c", "mail": "b"}));
        assert_blocked(&before, &rotated, "Secret default/web-1a");
    }
}

#[test]
fn workload_has_data_if_either_version_can_write_to_a_lasting_volume() {
    let nfs = json!({"nfs": {"server": "files", "path": "/"}});
    for volume in [claim("db"), json!({"hostPath": {"path": "/srv"}}), nfs] {
        let db = |image, is_read_only| [with_volume("db", image, volume.clone(), is_read_only)];
        assert_blocked(&db("db:1", false), &db("db:2", false), "db has persistent data");
        assert_blocked(&db("db:1", false), &db("db:2", true), "db has persistent data");
        assert_allowed(&db("db:1", true), &db("db:2", true));
    }
    let cache = |image| [with_volume("cache", image, json!({"emptyDir": {}}), false)];
    assert_allowed(&cache("cache:1"), &cache("cache:2"));
    let never_started = |image| [with_volume("slow", image, claim("db"), false)];
    assert_allowed(&never_started("db:1"), &never_started("db:2"));
}

#[test]
fn allow_downgrade_holds_only_while_the_volumes_are_the_same() {
    let before = [with_volume("db", "db:1", claim("old"), false)];
    let allowed = json!({"metadata": {"annotations": {ALLOW_DOWNGRADE: "true"}}});
    let after = |name| [with(with_volume("db", "db:2", claim(name), false), allowed.clone())];
    assert_allowed(&before, &after("old"));
    assert_blocked(&before, &after("new"), "db has persistent data");
}

#[test]
fn version_labels_are_not_compared() {
    let labelled = |version: &str| {
        let labels = json!({"metadata": {"labels": {"helm.sh/chart": version, "app.kubernetes.io/version": version}}});
        let db = with(
            with_volume("db", "db:1", claim("db"), false),
            json!({"spec": {"template": labels}}),
        );
        [db, role("get"), config("1")].map(|object| with(object, labels.clone()))
    };
    assert_allowed(&labelled("1"), &labelled("2"));
}

#[test]
fn no_job_runs_and_a_hook_is_restored() {
    assert_blocked(&[job("seed:1")], &[], "Job default/seed would run again");
    assert_blocked(&[job("seed:1")], &[job("seed:2")], "Job default/seed would run again");
    let hook = |image| {
        with(job(image), json!({"metadata": {"annotations": {"mainstay.io/hook": "PreSync"}}}))
    };
    assert_allowed(&[hook("seed:1")], &[hook("seed:2")]);
    assert_allowed(&[hook("seed:1")], &[]);
    assert_blocked(&[job("seed:1")], &[hook("seed:1")], "would run again");
}

#[test]
fn other_kinds_need_a_person() {
    let secret = |value| [object("v1", "Secret", "db", json!({"stringData": {"password": value}}))];
    let (reasons, _) = review(&secret("first"), &secret("second"));
    let expected = "Secret default/db would revert to its earlier data.password, but the change may \
                    have taken effect";
    assert_eq!(reasons, [expected]);
    assert_blocked(
        &[role("*")],
        &[role("get")],
        "Role default/reader would revert to its earlier rules",
    );
}

#[test]
fn created_objects_are_deleted_only_if_harmless_and_not_needed() {
    let policy = object(
        "networking.k8s.io/v1",
        "NetworkPolicy",
        "closed",
        json!({"spec": {"podSelector": {}}}),
    );
    let harmless = [
        app("api", "api:1", uses_config()),
        config("1"),
        service("api", 80),
        job("seed:1"),
        role("get"),
    ];
    assert_eq!(review(&[], &harmless), (vec![], vec![]));

    let db = with_volume("db", "db:1", claim("db"), false);
    let mut db_with_config = db.clone();
    db_with_config["spec"]["template"]["spec"]["containers"][0]["envFrom"] =
        uses_config()["envFrom"].take();
    let (reasons, retained) =
        review(&[], &[db_with_config, config("1"), service("db", 80), role("get")]);
    assert_eq!(reasons, [""; 0]);
    let mut retained: Vec<&str> = retained.iter().filter_map(|key| key.split(' ').next()).collect();
    retained.sort_unstable();
    assert_eq!(retained, ["ConfigMap", "Deployment", "Service"]);

    assert_blocked(&[], &[policy], "NetworkPolicy default/closed is new and may restrict");
    let quota = object("v1", "ResourceQuota", "few", json!({"spec": {"hard": {"pods": "9"}}}));
    assert_blocked(&[], &[quota], "ResourceQuota default/few is new and may restrict");

    let routed = [ingress("a.example.org")];
    let (_, retained) = review(&routed, &[ingress("a.example.org"), service("web", 80)]);
    assert_eq!(retained, ["Service default/front"]);
}

#[test]
fn pods_of_a_replicated_service_have_data() {
    let replicated = json!({"metadata": {"annotations": {"mainstay.io/replicated": "true"}}});
    let [before, after] = ["kv:1", "kv:2"]
        .map(|image| [app("kv", image, json!({})), with(service("kv", 80), replicated.clone())]);
    assert_blocked(&before, &after, "has persistent data, and its new version is already in use");

    let mut cluster = Cluster::empty();
    apply(&mut cluster, FIRST, &manifests(&after));
    let risks = crate::rollback::preview::risks(
        cluster.state.view(),
        &manifests(&after),
        &manifests(&before),
    );
    assert!(risks[0].message.contains("mainstay replication backup"), "{risks:?}");
}
