//! Autoscalers scale workloads without `replicas` in Git, and create no commits; people change
//! `replicas` in Git.

use super::world::{World, kubectls};

const WEB: &str = "\
apiVersion: v1
kind: Namespace
metadata: {name: shop}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, namespace: shop}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec: {containers: [{name: web, image: \"web:1\"}]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: scaler}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: cluster-admin}
subjects: [{kind: ServiceAccount, name: scaler, namespace: shop}]
";

/// The user of an autoscaler.
const SCALER: &str = "--as=system:serviceaccount:shop:scaler";

/// An autoscaler must not cause a commit every few seconds, and a push must not undo its scaling.
#[test]
fn autoscaling_needs_no_commit_when_git_omits_replicas() {
    if kubectls("autoscaling_needs_no_commit_when_git_omits_replicas").is_empty() {
        return;
    }
    let world = World::up(1);
    let run = |line: &str| {
        let args: Vec<&str> = line.split(' ').collect();
        world.kubectl(0, "kubectl", &[&["-n", "shop"], args.as_slice()].concat())
    };
    let runs = |replicas: &str, image: &str| {
        let path = "jsonpath={.spec.replicas}_{.spec.template.spec.containers[0].image}";
        let found = || run(&format!("get deployment web -o {path}")).unwrap_or_default();
        world.until(&format!("{replicas} of {image}"), || found() == format!("{replicas}_{image}"));
    };
    let tip = || world.git(&["rev-parse", "HEAD"]);
    world.pushes("web.yaml", WEB);
    runs("1", "web:1");
    let first = tip();
    run(&format!("scale deployment web --replicas=5 {SCALER}")).unwrap();
    runs("5", "web:1");
    assert_eq!(tip(), first, "no commit");

    // Neither a push of another change nor a commit through kubectl changes the number.
    world.pushes("web.yaml", &WEB.replace("web:1", "web:2"));
    runs("5", "web:2");
    run("set image deployment/web web=web:3").unwrap();
    runs("5", "web:3");
    let lines = world.git(&["show", "--format=", "-U0", "HEAD"]);
    assert!(lines.contains("web:3") && !lines.contains("replicas"), "{lines}");

    // A person sets the number: from then on it is in the file.
    let refused = run("scale deployment web --replicas=1").unwrap_err();
    assert!(refused.contains("add `replicas: 1` to the manifest"), "{refused}");
    run("scale deployment web --replicas=3").unwrap();
    runs("3", "web:3");
    let lines = world.git(&["show", "--format=", "-U0", "HEAD"]);
    assert!(lines.contains("+  replicas: 3"), "{lines}");
    let tip_before = tip();
    let refused = run(&format!("scale deployment web --replicas=5 {SCALER}")).unwrap_err();
    assert!(refused.contains("remove `replicas` there"), "{refused}");
    assert_eq!(tip(), tip_before);
}

/// A commit must not scale down an autoscaled workload because the file still has the initial
/// replica count.
#[test]
fn commits_do_not_override_replicas_managed_by_an_hpa() {
    if kubectls("commits_do_not_override_replicas_managed_by_an_hpa").is_empty() {
        return;
    }
    let world = World::up(1);
    let run = |line: &str| {
        let args: Vec<&str> = line.split(' ').collect();
        world.kubectl(0, "kubectl", &[&["-n", "shop"], args.as_slice()].concat())
    };
    let runs = |replicas: &str, image: &str| {
        let path = "jsonpath={.spec.replicas}_{.spec.template.spec.containers[0].image}";
        let found = || run(&format!("get deployment web -o {path}")).unwrap_or_default();
        world.until(&format!("{replicas} of {image}"), || found() == format!("{replicas}_{image}"));
    };
    let web = WEB.replace("spec:\n  selector", "spec:\n  replicas: 2\n  selector");
    world.pushes("web.yaml", &web);
    runs("2", "web:1");
    run("autoscale deployment web --min=4 --max=9 --cpu-percent=80").unwrap();
    let lines = world.git(&["show", "--format=", "HEAD"]);
    assert!(lines.contains("kind: HorizontalPodAutoscaler"), "{lines}");
    let head = world.git(&["rev-parse", "HEAD"]);
    runs("4", "web:1");
    assert_eq!(world.git(&["rev-parse", "HEAD"]), head, "scaling is no commit");
    // Other changes keep the number.
    world.pushes("web.yaml", &web.replace("web:1", "web:2"));
    runs("4", "web:2");

    // Zero stops the pods and deactivates the autoscaler, until the number is raised again.
    world.pushes("web.yaml", &web.replace("replicas: 2", "replicas: 0"));
    runs("0", "web:1");
    let reasons = || run("get hpa web -o jsonpath={.status.conditions[*].reason}").unwrap();
    world.until("the autoscaler is inactive", || reasons().contains("ScalingDisabled"));
    world.pushes("web.yaml", &web.replace("replicas: 2", "replicas: 6"));
    runs("6", "web:1");
    let refused = run("scale deployment web --replicas=7").unwrap_err();
    assert!(refused.contains("change its minReplicas or maxReplicas"), "{refused}");
    run("scale deployment web --replicas=0").unwrap();
    runs("0", "web:1");
    run("scale deployment web --replicas=2").unwrap();
    runs("4", "web:1");
    run("set image deployment/web web=web:2").unwrap();
    runs("4", "web:2");

    // Without an autoscaler, the replica count in the file applies again.
    run("delete hpa web").unwrap();
    runs("2", "web:2");
}
