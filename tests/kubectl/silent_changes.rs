//! Changes that must be applied as the user meant them, or be rejected with the way out.

use std::fs;

use super::world::{World, kubectls};

fn world(servers: usize) -> Option<World> {
    (!kubectls(&testutil::test_name()).is_empty()).then(|| World::up(servers))
}

impl World {
    /// Pushes a file, and returns the reason for which the commit is rejected.
    fn rejects(&self, path: &str, text: &str) -> String {
        self.pushes(path, text);
        let (is_ok, text) = self.run(&["wait", "--commit", &self.tip(), "--timeout", "100s"]);
        assert!(!is_ok, "{text}");
        text
    }

    fn applies(&self, at: usize, text: &str) -> Result<String, String> {
        self.feed(at, "kubectl", &["apply", "-f", "-"], text)
    }
}

fn flags(data: &str) -> String {
    format!("apiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: flags\ndata:\n{data}")
}

fn service(annotations: &str, cluster_ip: &str) -> String {
    format!(
        "apiVersion: v1\nkind: Service\nmetadata:\n  name: web\n  annotations: {{{annotations}}}\nspec:\n\
         {cluster_ip}  ports: [{{port: 80}}]\n"
    )
}

#[test]
fn apply_removes_a_pushed_field_through_any_server() {
    let Some(world) = world(3) else { return };
    let (follower, theme) = ((world.leader() + 1) % 3, flags("  theme: dark\n"));
    let diff = |text: &str| world.feed(follower, "kubectl", &["diff", "-f", "-"], text);
    for key in ["debug", "trace"] {
        let pushed = flags(&format!("  {key}: \"1\"\n  theme: dark\n"));
        world.pulls();
        world.rolls_out("flags.yaml", &pushed);
        assert_eq!(diff(&pushed), Ok(String::new()));
        world.until("the follower has fetched the commit", || diff(&theme).is_err());
        world.applies(follower, &theme).unwrap();
        assert_eq!(world.field(follower, "configmap/flags", ".data"), r#"{"theme":"dark"}"#);
        assert_eq!(world.git(&["show", "main:flags.yaml"]).trim(), theme.trim());
        assert!(world.applies(follower, &theme).unwrap().contains("unchanged"));
    }
}

#[test]
fn apply_replaces_a_pushed_value_by_a_reference_and_keeps_what_kubectl_has_set() {
    let Some(world) = world(1) else { return };
    let web = |variable: &str| {
        super::rollbacks::deployment("web", 0, "web:1")
            + &format!("          env: [{{name: A, {variable}}}]\n")
    };
    world.rolls_out("web.yaml", &web("value: a"));
    let reference = web("valueFrom: {fieldRef: {fieldPath: metadata.name}}");
    world.applies(0, &reference).unwrap();
    world.kubectl(0, "kubectl", &["label", "deployment/web", "team=shop"]).unwrap();
    world.applies(0, &reference).unwrap();
    let variable = world.field(0, "deployment/web", ".spec.template.spec.containers[0].env[0]");
    assert!(variable.contains("metadata.name") && !variable.contains(r#""value""#), "{variable}");
    assert_eq!(world.field(0, "deployment/web", ".metadata.labels.team"), "shop");
}

#[test]
fn headless_service_gets_a_cluster_ip_only_by_force() {
    let Some(world) = world(1) else { return };
    world.rolls_out("web.yaml", &service("", "  clusterIP: None\n"));
    let refused = world.applies(0, &service("", "")).unwrap_err();
    assert!(refused.contains("keep `clusterIP: None`"), "{refused}");
    let reason = world.rejects("web.yaml", &service("", ""));
    assert!(
        reason.contains("web.yaml:1") && reason.contains("fluxcd.io/force: enabled"),
        "{reason}"
    );
    world.rolls_out("web.yaml", &service("kustomize.toolkit.fluxcd.io/force: enabled", ""));
    assert!(world.field(0, "service/web", ".spec.clusterIP").starts_with("10."));
}

#[test]
fn force_recreates_an_object_only_for_an_immutable_field_and_never_with_data() {
    let Some(world) = world(1) else { return };
    const FORCE: &str = "{argocd.argoproj.io/sync-options: 'Force=true,Replace=true'}";
    let binding = |role: &str, group: &str| {
        format!(
            "{{apiVersion: rbac.authorization.k8s.io/v1, kind: RoleBinding, \
             metadata: {{name: support, annotations: {FORCE}}}, \
             roleRef: {{apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {role}}}, \
             subjects: [{{kind: Group, name: {group}}}]}}"
        )
    };
    let uid = || world.field(0, "rolebinding/support", ".metadata.uid");
    world.rolls_out("access.yaml", &binding("edit", "a"));
    let first = uid();
    world.rolls_out("access.yaml", &binding("edit", "b"));
    assert_eq!(uid(), first);
    world.rolls_out("access.yaml", &binding("view", "b"));
    assert_ne!(uid(), first);
    assert_eq!(world.field(0, "rolebinding/support", ".roleRef.name"), "view");

    let claim = |mode: &str| {
        format!(
            "{{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {{name: data, annotations: {FORCE}}}, \
             spec: {{accessModes: [{mode}], resources: {{requests: {{storage: 1Gi}}}}}}}}"
        )
    };
    world.rolls_out("data.yaml", &claim("ReadWriteOnce"));
    let reason = world.rejects("data.yaml", &claim("ReadWriteOncePod"));
    assert!(reason.contains("immutable") && !reason.contains("force"), "{reason}");
}

#[test]
fn prune_label_of_flux_keeps_an_object() {
    let Some(world) = world(1) else { return };
    let label = "  name: flags\n  labels: {kustomize.toolkit.fluxcd.io/prune: disabled}\n";
    world.rolls_out("web.yaml", &service("", ""));
    world.rolls_out("flags.yaml", &flags("  a: b\n").replace("  name: flags\n", label));
    world.rolls_out("flags.yaml", "");
    assert_eq!(world.field(0, "configmap/flags", ".data.a"), "b");
}

#[test]
fn generated_config_map_stays_until_its_job_is_gone() {
    let Some(world) = world(1) else { return };
    let cron = "{apiVersion: batch/v1, kind: CronJob, metadata: {name: report}, spec: {schedule: '0 3 1 1 *', \
                jobTemplate: {spec: {template: {spec: {restartPolicy: Never, containers: \
                [{name: c, image: none, envFrom: [{configMapRef: {name: settings}}]}]}}}}}}";
    let generator = |level: &str| {
        format!(
            "resources: [report.yaml]\nconfigMapGenerator: [{{name: settings, literals: [LEVEL={level}]}}]\n"
        )
    };
    let levels = || {
        let all = ["get", "configmaps", "-o", "jsonpath={.items[*].data.LEVEL}"];
        let levels = world.kubectl(0, "kubectl", &all).unwrap();
        let mut levels = Vec::from_iter(levels.split_whitespace().map(str::to_owned));
        levels.sort();
        levels.join(" ")
    };
    fs::create_dir(world.work().join("app")).unwrap();
    fs::write(world.work().join("app/report.yaml"), cron).unwrap();
    world.rolls_out("app/kustomization.yaml", &generator("a"));
    world.kubectl(0, "kubectl", &["create", "job", "now", "--from=cronjob/report"]).unwrap();
    world.rolls_out("app/kustomization.yaml", &generator("b"));
    assert_eq!(levels(), "a b");
    world.rolls_out("app/kustomization.yaml", &generator("c"));
    assert_eq!(levels(), "a c");
    world.kubectl(0, "kubectl", &["delete", "job", "now"]).unwrap();
    world.until("the unused one is deleted", || levels() == "c");
}

#[test]
fn rollout_undo_cannot_detach_a_deployment_from_its_generator() {
    let Some(world) = world(1) else { return };
    let web = "{apiVersion: apps/v1, kind: Deployment, metadata: {name: web}, spec: {replicas: 0, \
               selector: {matchLabels: {a: b}}, template: {metadata: {labels: {a: b}}, spec: {containers: \
               [{name: c, image: none, envFrom: [{configMapRef: {name: settings}}]}]}}}}";
    fs::create_dir(world.work().join("app")).unwrap();
    fs::write(world.work().join("app/web.yaml"), web).unwrap();
    for level in ["a", "b"] {
        let generator =
            format!("configMapGenerator: [{{name: settings, literals: [LEVEL={level}]}}]");
        world.rolls_out("app/kustomization.yaml", &format!("resources: [web.yaml]\n{generator}\n"));
    }
    let error = world.kubectl(0, "kubectl", &["rollout", "undo", "deployment/web"]).unwrap_err();
    assert!(error.contains("is an earlier version of settings"), "{error}");
}
