//! What the reports say of objects that are not healthy.

use expect_test::expect;
use model::{CommitId, CommitName, Object, Revision, Timestamp};
use serde_json::{Value, json};
use state::{Command, MAIN_SOURCE, Op};
use testutil::{Cluster, FIRST, SECOND, START, desired, key, unscheduled_status};

use super::*;

const SINCE: &str = "2026-11-21T00:00:00Z";

fn cluster() -> Cluster {
    let mut cluster = Cluster::web();
    cluster.endpoints(&["10.244.0.10"]);
    cluster
}

fn faults(cluster: &Cluster, seconds: i64) -> Vec<String> {
    let now = Timestamp(START).plus_seconds(seconds);
    let status = status(cluster.state.view(), LogFacts::default()).at(now);
    status.unhealthy.iter().map(HealthLine::sentence).collect()
}

fn object(api_version: &str, kind: &str, name: &str, spec: Value, status: Value) -> Value {
    let metadata = json!({ "name": name, "namespace": "shop" });
    let mut value = json!({ "apiVersion": api_version, "kind": kind, "metadata": metadata });
    (value["spec"], value["status"]) = (spec, status);
    value
}

fn owned(cluster: &Cluster, owner: &str, mut value: Value) -> Value {
    let owner = cluster.state.view().object(&key(owner)).unwrap();
    value["metadata"]["ownerReferences"] = json!([{
        "apiVersion": owner.api_version(), "kind": owner.key().kind.kind,
        "name": owner.key().name, "uid": owner.uid(), "controller": true,
    }]);
    value
}

fn template() -> Value {
    let spec = json!({ "containers": [{ "name": "main", "image": "main:1" }] });
    json!({ "metadata": { "labels": { "app": "db" } }, "spec": spec })
}

/// A StatefulSet that has had no available pod since the cluster began.
fn database() -> Value {
    let selector = json!({ "matchLabels": { "app": "db" } });
    let spec = json!({ "replicas": 1, "selector": selector, "template": template() });
    let condition = json!({ "type": "Unavailable", "status": "True", "lastTransitionTime": SINCE });
    let status = json!({
        "observedGeneration": 1, "replicas": 1, "updatedReplicas": 1, "conditions": [condition],
    });
    object("apps/v1", "StatefulSet", "db", spec, status)
}

fn claim() -> Value {
    let resources = json!({ "requests": { "storage": "1Gi" } });
    let spec = json!({ "accessModes": ["ReadWriteOnce"], "resources": resources });
    object("v1", "PersistentVolumeClaim", "data", spec, json!({ "phase": "Bound" }))
}

/// A CronJob with one failed run, and the time of its last success.
fn put_failed_run(cluster: &mut Cluster, succeeded: &str) {
    let job = json!({ "template": template() });
    let spec = json!({ "schedule": "0 * * * *", "jobTemplate": { "spec": job } });
    let status = json!({ "lastSuccessfulTime": succeeded });
    cluster.put(&object("batch/v1", "CronJob", "dump", spec, status));
    if cluster.state.view().object(&key("Job.batch/shop/dump-1")).is_none() {
        let failed = json!({ "type": "Failed", "status": "True", "reason": "BackoffLimitExceeded",
            "message": "Job has reached the specified backoff limit" });
        let status = json!({ "failed": 2, "startTime": SINCE, "conditions": [failed] });
        let job = object("batch/v1", "Job", "dump-1", job, status);
        cluster.put(&owned(cluster, "CronJob.batch/shop/dump", job));
    }
}

fn branch_file(cluster: &Cluster, since: Revision, path: &str) -> String {
    let mut files = status_branch(cluster.state.view(), since).files;
    String::from_utf8(files.remove(path).flatten().unwrap()).unwrap()
}

#[test]
fn a_workload_that_is_down_comes_first_even_after_a_rejected_commit() {
    let mut cluster = cluster();
    cluster.put(&database());
    assert_eq!(faults(&cluster, 29), [""; 0], "it may be starting");
    assert_eq!(faults(&cluster, 30), ["StatefulSet shop/db is down (0/1): Unavailable"]);
    let pod = object("v1", "Pod", "db-0", template()["spec"].clone(), unscheduled_status());
    cluster.put(&owned(&cluster, "StatefulSet.apps/shop/db", pod));
    cluster.endpoints(&[]);
    cluster.refuse();
    expect![[r#"
        [
            "StatefulSet shop/db is down (0/1): Unschedulable: pod db-0: 0/1 nodes are available: 1 Insufficient cpu.",
            "Service shop/web: NoEndpoints: no ready pod matches its selector app=web",
        ]
    "#]].assert_debug_eq(&faults(&cluster, 0));
    let view = cluster.state.view();
    let states: Vec<_> = overview(view, LogFacts::default()).workloads;
    assert_eq!([&*states[0].state, &*states[1].state], ["Complete", "Unschedulable"]);
    let readme = branch_file(&cluster, Revision(0), "README.md");
    assert!(readme.find("shop/db is down").unwrap() < readme.find("**Refused**").unwrap());
    let file = branch_file(&cluster, Revision(0), "objects/shop/StatefulSet-db.yaml");
    assert!(file.contains("\nstate: Unschedulable\n"), "{file}");
    let steps = why(view, &key("Service/shop/web"), &|_| Vec::new()).unwrap();
    assert_eq!(steps[0].says, "0/1 NoEndpoints: no ready pod matches its selector app=web");
}

#[test]
fn a_wait_does_not_succeed_while_a_workload_of_a_healthy_commit_is_down() {
    let mut cluster = cluster();
    let commit = CommitName::new(MAIN_SOURCE, &CommitId::parse(FIRST).unwrap());
    assert_eq!(wait_on(cluster.state.view(), &commit, None).outcome, WaitOutcome::Healthy);
    let mut web = cluster.state.view().object(&key("Deployment.apps/shop/web")).unwrap().value();
    (web["status"]["readyReplicas"], web["status"]["availableReplicas"]) = (0.into(), 0.into());
    web["status"]["conditions"][0]["status"] = "False".into();
    cluster.put(&web);
    cluster.pod("web-1", "web-1-2", None, unscheduled_status());
    let report = wait_on(cluster.state.view(), &commit, None);
    assert_eq!(report.outcome, WaitOutcome::Pending);
    assert!(report.message.starts_with("Deployment shop/web is down (0/2)"), "{}", report.message);
}

#[test]
fn a_claim_that_is_being_deleted_is_listed_as_terminating() {
    let mut cluster = cluster();
    let mut data = claim();
    data["metadata"]["finalizers"] = json!(["kubernetes.io/pvc-protection"]);
    cluster.put(&data);
    assert_eq!(claims(cluster.state.view())[0].phase, "Bound");
    let key = key("PersistentVolumeClaim/shop/data");
    cluster.run(Command::Write(vec![Op::Delete { key, uid: String::new(), grace_seconds: None }]));
    assert_eq!(claims(cluster.state.view())[0].phase, "Terminating");
}

#[test]
fn an_ingress_needs_a_service_with_its_port_and_an_endpoint() {
    let mut cluster = cluster();
    let mut faults_with = |service: &str, port: u16, endpoints: &[&str]| {
        let backend = json!({ "service": { "name": service, "port": { "number": port } } });
        let status = json!({ "loadBalancer": { "ingress": [{ "ip": "10.0.0.1" }] } });
        let spec = json!({ "defaultBackend": backend });
        cluster.put(&object("networking.k8s.io/v1", "Ingress", "shop", spec, status));
        cluster.endpoints(endpoints);
        faults(&cluster, 0).into_iter().find(|line| line.starts_with("Ingress")).unwrap_or_default()
    };
    let ready = ["10.244.0.10"];
    assert_eq!(faults_with("web", 80, &ready), "");
    expect!["Ingress shop/shop: NoBackend: Service wbe does not exist"]
        .assert_eq(&faults_with("wbe", 80, &ready));
    expect!["Ingress shop/shop: NoBackend: Service web has no port 81"]
        .assert_eq(&faults_with("web", 81, &ready));
    expect![
        "Ingress shop/shop: NoEndpoints: Service web: no ready pod matches its selector app=web"
    ]
    .assert_eq(&faults_with("web", 80, &[]));
}

#[test]
fn ingress_that_denies_requests_reports_the_reason() {
    let mut cluster = cluster();
    let backend = json!({ "service": { "name": "web", "port": { "number": 80 } } });
    let status = json!({ "loadBalancer": { "ingress": [{ "ip": "10.0.0.1" }] } });
    let spec = json!({ "defaultBackend": backend, "rules": [{ "host": "shop.example" }] });
    let mut ingress = object("networking.k8s.io/v1", "Ingress", "shop", spec, status);
    ingress["metadata"]["annotations"] = json!({ "nginx.org/basic-auth-secret": "users" });
    cluster.put(&ingress);
    let is_listed = |cluster: &Cluster, text: &str| {
        security(cluster.state.view(), true).iter().any(|line| line.open.contains(text))
    };
    expect![[r#"
        [
            "Ingress shop/shop: AccessDenied: metadata.annotations[nginx.org/basic-auth-secret]: may restrict access and is not implemented, so all requests are denied; fix or remove it, or list it in the mainstay.io/ignore-annotations annotation to serve requests without it",
        ]
    "#]].assert_debug_eq(&faults(&cluster, 0));
    assert!(is_listed(&cluster, "shop/shop denies requests"));
    ingress["metadata"]["annotations"][kinds::IGNORED_ANNOTATIONS] =
        "nginx.org/basic-auth-secret".into();
    cluster.put(&ingress);
    assert_eq!(faults(&cluster, 0), [""; 0]);
    assert!(is_listed(&cluster, "shop/shop ignores annotations"));

    ingress["metadata"]["namespace"] = "lab".into();
    cluster.put(&ingress);
    assert!(is_listed(&cluster, "and several do: shop.example"));
    let metadata =
        json!({ "name": "shop", "annotations": { kinds::RESERVED_HOSTS: "shop.example" } });
    cluster.put(&json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": metadata }));
    expect![[r#"
        [
            "Ingress lab/shop: HostReserved: shop.example is reserved for other namespaces; an administrator can add it to the mainstay.io/reserved-hosts annotation of Namespace lab",
        ]
    "#]].assert_debug_eq(&faults(&cluster, 0));
    assert!(!is_listed(&cluster, "and several do"));
}

#[test]
fn ingress_backend_in_another_namespace_needs_a_reference_grant() {
    let mut cluster = cluster();
    let spec = json!({ "type": "ExternalName", "externalName": "web.bank.svc.cluster.local" });
    cluster.put(&object("v1", "Service", "alias", spec, json!({})));
    let backend = json!({ "service": { "name": "alias", "port": { "number": 80 } } });
    let spec = json!({ "defaultBackend": backend });
    cluster.put(&object("networking.k8s.io/v1", "Ingress", "site", spec, json!({})));
    let faults = faults(&cluster, 0).join("\n");
    assert!(
        faults.contains("RefNotPermitted: Service alias points to Service bank/web"),
        "{faults}"
    );
    let steps = explained(&cluster, "Ingress.networking.k8s.io/shop/site");
    assert!(steps.contains("add a ReferenceGrant in namespace bank"), "{steps}");
}

fn explained(cluster: &Cluster, path: &str) -> String {
    let steps = why(cluster.state.view(), &key(path), &|_| Vec::new()).unwrap();
    steps.iter().map(|step| format!("{} {}: {}\n", step.what, step.name, step.says)).collect()
}

#[test]
fn why_names_the_finalizers_that_hold_a_namespace() {
    let mut cluster = cluster();
    cluster
        .put(&json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": "shop" } }));
    let mut held = claim();
    held["metadata"]["finalizers"] = json!(["backup.example/copy"]);
    cluster.put(&held);
    assert!(!explained(&cluster, "Namespace//shop").contains("finalizer"));
    let delete =
        Op::Delete { key: key("Namespace//shop"), uid: String::new(), grace_seconds: None };
    cluster.run(Command::Write(vec![delete]));
    let steps = explained(&cluster, "Namespace//shop");
    assert!(
        steps.contains(
            "finalizer backup.example/copy: blocks the deletion of PersistentVolumeClaim shop/data"
        ),
        "{steps}"
    );
}

#[test]
fn why_shows_that_a_webhook_refuses_the_pods_of_a_deployment() {
    let mut cluster = cluster();
    let view = cluster.state.view().clone();
    let set =
        view.owned_by(view.object(&key("Deployment.apps/shop/web")).unwrap().uid()).next().unwrap();
    cluster.run(Command::Write(vec![Op::Event(state::NewEvent {
        regarding: set.key().clone(),
        uid: set.uid().to_owned(),
        warning: true,
        reason: "FailedCreate".to_owned(),
        message: "Error creating: admission webhook \"images.example\" denied the request"
            .to_owned(),
        source: "replicaset-controller".to_owned(),
    })]));
    let steps = explained(&cluster, "Deployment.apps/shop/web");
    assert!(steps.contains("warning FailedCreate: Error creating: admission webhook"), "{steps}");
}

#[test]
fn status_names_a_password_secret_without_its_key() {
    let mut cluster = cluster();
    let metadata = json!({ "name": "users", "namespace": "shop" });
    cluster.put(&json!({ "apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": { "htpasswd": "" } }));
    let backend = json!({ "service": { "name": "web", "port": { "number": 80 } } });
    let mut ingress = object(
        "networking.k8s.io/v1",
        "Ingress",
        "site",
        json!({ "defaultBackend": backend }),
        json!({}),
    );
    ingress["metadata"]["annotations"] = json!({
        "nginx.ingress.kubernetes.io/auth-type": "basic", "nginx.ingress.kubernetes.io/auth-secret": "users",
    });
    cluster.put(&ingress);
    let faults = faults(&cluster, 0).join("\n");
    assert!(faults.contains("AccessDenied: Secret shop/users has no key \"auth\""), "{faults}");
}

#[test]
fn pod_security_namespace_without_an_external_ip_allowlist_is_reported() {
    let mut cluster = cluster();
    for (annotations, count) in [(json!({}), 1), (json!({ kinds::ALLOWED_EXTERNAL_IPS: "" }), 0)] {
        let labels = json!({ "pod-security.kubernetes.io/enforce": "baseline" });
        let metadata = json!({ "name": "shop", "labels": labels, "annotations": annotations });
        cluster.put(&json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": metadata }));
        assert_eq!(crate::tenant_security(cluster.state.view(), &|_| false).len(), count);
    }
}

#[test]
fn an_auth_url_names_its_missing_service() {
    let mut cluster = cluster();
    let backend = json!({ "service": { "name": "web", "port": { "number": 80 } } });
    let spec = json!({ "defaultBackend": backend });
    let mut ingress = object("networking.k8s.io/v1", "Ingress", "site", spec, json!({}));
    ingress["metadata"]["annotations"]["nginx.ingress.kubernetes.io/auth-url"] =
        "http://auht.shop.svc.cluster.local/check".into();
    cluster.put(&ingress);
    let faults = faults(&cluster, 0).join("\n");
    assert!(faults.contains("Service shop/auht in auth-url does not exist"), "{faults}");
}

/// The Service `kubernetes` is like this.
#[test]
fn service_without_a_selector_uses_endpoint_slices_with_its_name_label() {
    let mut cluster = cluster();
    let spec = json!({ "ports": [{ "port": 443 }] });
    cluster.put(&object("v1", "Service", "api", spec, json!({})));
    let spec = json!({ "type": "ExternalName", "externalName": "example.org" });
    cluster.put(&object("v1", "Service", "outside", spec, json!({})));
    expect![[r#"
        [
            "Service shop/api: NoEndpoints: it has no selector, and no EndpointSlice provides a ready address",
        ]
    "#]].assert_debug_eq(&faults(&cluster, 0));
    cluster.put(&json!({
        "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4",
        "metadata": {
            "name": "api", "namespace": "shop", "labels": { "kubernetes.io/service-name": "api" },
        },
        "endpoints": [{ "addresses": ["10.0.0.1"] }],
    }));
    assert_eq!(faults(&cluster, 0), [""; 0]);
    let file = branch_file(&cluster, Revision(0), "objects/shop/Service-api.yaml");
    assert!(file.contains("readyEndpoints: 1"), "{file}");
}

#[test]
fn node_under_pressure_is_reported_and_stays_ready() {
    let mut cluster = cluster();
    let mut node = cluster
        .state
        .view()
        .object(&model::Key::of::<k8s_openapi::api::core::v1::Node>("", "n1"))
        .unwrap()
        .value();
    let conditions = node["status"]["conditions"].as_array_mut().unwrap();
    conditions.push(json!({ "type": "DiskPressure", "status": "True" }));
    cluster.put(&node);
    let line = "Node n1: DiskPressure: the node is low on disk space and is evicting pods";
    assert_eq!(faults(&cluster, 0), [line]);
    let status = status(cluster.state.view(), LogFacts::default());
    assert_eq!(status.nodes[0].pressure, ["DiskPressure"]);
    assert_eq!(status.counts["Node"].ready, 1);
    assert!(branch_file(&cluster, Revision(0), "README.md").contains("| Ready, DiskPressure |"));
}

#[test]
fn cron_job_is_unhealthy_until_a_later_run_succeeds() {
    let mut cluster = cluster();
    put_failed_run(&mut cluster, "2026-11-20T00:00:00Z");
    expect![[r#"
        [
            "CronJob shop/dump: LastRunFailed: Job dump-1 has failed: Job has reached the specified backoff limit",
        ]
    "#]].assert_debug_eq(&faults(&cluster, 0));
    put_failed_run(&mut cluster, "2026-11-22T00:00:00Z");
    assert_eq!(faults(&cluster, 0), [""; 0]);
}

#[test]
fn every_kind_has_the_series_of_kube_state_metrics() {
    let mut cluster = cluster();
    cluster.put(&database());
    cluster.put(&claim());
    put_failed_run(&mut cluster, SINCE);
    let spec = json!({ "selector": { "matchLabels": { "app": "db" } }, "template": template() });
    let status = json!({
        "observedGeneration": 1, "desiredNumberScheduled": 3, "currentNumberScheduled": 3,
        "numberReady": 2, "numberAvailable": 2, "numberUnavailable": 1, "numberMisscheduled": 0,
        "updatedNumberScheduled": 3,
    });
    cluster.put(&object("apps/v1", "DaemonSet", "log", spec, status));
    let families = ["stateful", "daemon", "job_", "claim", "_unhealthy", "_down"];
    let all = samples(cluster.state.view(), Timestamp(START + 60_000));
    let ours = all.iter().filter(|s| families.iter().any(|part| s.metric.name.contains(part)));
    let line = |s: &Sample| format!("{} {} {}\n", s.metric.name, s.labels.join(","), s.value);
    expect![[r#"
        kube_statefulset_metadata_generation shop,db 1
        kube_statefulset_status_observed_generation shop,db 1
        kube_statefulset_replicas shop,db 1
        kube_statefulset_status_replicas shop,db 1
        kube_statefulset_status_replicas_available shop,db 0
        kube_statefulset_status_replicas_current shop,db 0
        kube_statefulset_status_replicas_ready shop,db 0
        kube_statefulset_status_replicas_updated shop,db 1
        kube_daemonset_metadata_generation shop,log 1
        kube_daemonset_status_observed_generation shop,log 1
        kube_daemonset_status_current_number_scheduled shop,log 3
        kube_daemonset_status_desired_number_scheduled shop,log 3
        kube_daemonset_status_number_available shop,log 2
        kube_daemonset_status_number_misscheduled shop,log 0
        kube_daemonset_status_number_ready shop,log 2
        kube_daemonset_status_number_unavailable shop,log 1
        kube_daemonset_status_updated_number_scheduled shop,log 3
        kube_job_info shop,dump-1 1
        kube_job_owner shop,dump-1,CronJob,dump,true 1
        kube_job_status_active shop,dump-1 0
        kube_job_status_succeeded shop,dump-1 0
        kube_job_status_start_time shop,dump-1 1795219200
        kube_job_status_failed shop,dump-1,BackoffLimitExceeded 1
        kube_job_failed shop,dump-1,true 1
        kube_job_failed shop,dump-1,false 0
        kube_job_failed shop,dump-1,unknown 0
        kube_cronjob_info shop,dump,0 * * * *,Allow,local 1
        kube_cronjob_spec_suspend shop,dump 0
        kube_cronjob_status_active shop,dump 0
        kube_cronjob_status_last_successful_time shop,dump 1795219200
        kube_persistentvolumeclaim_info shop,data,,, 1
        kube_persistentvolumeclaim_access_mode shop,data,ReadWriteOnce 1
        kube_persistentvolumeclaim_resource_requests_storage_bytes shop,data 1073741824
        kube_persistentvolumeclaim_status_phase shop,data,Bound 1
        kube_persistentvolumeclaim_status_phase shop,data,Lost 0
        kube_persistentvolumeclaim_status_phase shop,data,Pending 0
        mainstay_object_unhealthy StatefulSet,shop,db,Unavailable 1
        mainstay_workload_down StatefulSet,shop,db 1
        mainstay_object_unhealthy CronJob,shop,dump,LastRunFailed 1
    "#]]
    .assert_eq(&ours.map(line).collect::<String>());
}

#[test]
fn the_binding_of_a_claim_is_not_a_difference() {
    let mut cluster = cluster();
    let mut bound = claim();
    bound["spec"]["volumeName"] = "pvc-1".into();
    bound["metadata"]["finalizers"] = json!(["kubernetes.io/pvc-protection"]);
    bound["metadata"]["annotations"] = json!({
        "pv.kubernetes.io/bind-completed": "yes", "pv.kubernetes.io/bound-by-controller": "yes",
    });
    cluster.put(&bound);
    let mut wanted = desired(&CommitId::parse(SECOND).unwrap(), 2, "web:1");
    wanted[0].object = Object::from_value(&claim()).unwrap();
    assert_eq!(plan_text(&diff(cluster.state.view(), &wanted, &[])), "nothing would change\n");
}

#[test]
fn plan_distinguishes_deleted_pods_from_replaced_ones() {
    let names = |all: &[&str]| all.iter().map(|name| format!("shop/{name}")).collect();
    let report = PlanReport {
        added: vec![ObjectLine { object: "StatefulSet shop/pg".into(), ..ObjectLine::default() }],
        restarts: names(&["db-0", "web-1"]),
        deleted_pods: names(&["db-0"]),
        empty_claims: names(&["data-pg-0"]),
        retained_claims: names(&["data-db-0"]),
        ..PlanReport::default()
    };
    expect![[r#"
        pods that would be replaced: shop/web-1
        pods that would be deleted: shop/db-0
        PVCs that would be created empty: shop/data-pg-0
        PVCs that would be retained with their data, without a StatefulSet: shop/data-db-0
    "#]]
    .assert_eq(plan_text(&report).split_once('\n').unwrap().1);
}

#[test]
fn a_claim_whose_deletion_waits_for_its_pod_is_a_warning() {
    let mut cluster = cluster();
    let spec = json!({
        "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "1Gi" } },
    });
    let mut claim = object("v1", "PersistentVolumeClaim", "data", spec, json!({}));
    claim["metadata"]["finalizers"] = json!(["kubernetes.io/pvc-protection"]);
    cluster.put(&claim);
    assert_eq!(rollbacks::warnings(cluster.state.view(), &[], None), []);
    let key = key("PersistentVolumeClaim/shop/data");
    let delete = Op::Delete { key, uid: String::new(), grace_seconds: None };
    cluster.run(Command::Write(vec![delete]));
    let warnings = rollbacks::warnings(cluster.state.view(), &[], None);
    assert!(
        warnings[0].message.starts_with("PersistentVolumeClaim shop/data will be deleted when")
    );
}
