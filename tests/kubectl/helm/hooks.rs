//! Which hooks of a chart run.

use std::{cell::RefCell, collections::BTreeSet};

use super::*;

pub(super) const HOOKS: &str = r#"apiVersion: v1
kind: ServiceAccount
metadata: {name: certificates, annotations: {helm.sh/hook: "pre-install,pre-upgrade"}}
{{ range $name, $events := dict "seed" "post-install" "backup" "pre-upgrade" "test" "test"
   "migrate" "post-install,pre-upgrade" "certificates" "pre-install,pre-upgrade" }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}
  annotations: {helm.sh/hook: {{ quote $events }}, replicas: "{{ $.Values.replicaCount }}"}
spec:
  template:
    spec:
      serviceAccountName: {{ eq $name "certificates" | ternary $name "default" }}
      restartPolicy: Never
      containers: [{name: a, image: a}]
{{ end }}"#;

/// Lets every hook succeed until the commit is healthy; returns those that ran.
pub(super) fn run_hooks(cluster: &Cluster) -> Vec<String> {
    let commit = format!("commit {}", cluster.world.git(&["rev-parse", "main"]).trim());
    let ran = RefCell::new(BTreeSet::new());
    cluster.world.until("the commit is healthy", || {
        let pods = cluster.get(
            "pods -l job-name --field-selector status.phase=Pending",
            ".items[*].metadata.name",
        );
        for pod in pods.split_whitespace() {
            let status = r#"{"status":{"phase":"Succeeded"}}"#;
            cluster.kubectl(&format!("patch pod {pod} --subresource=status -p {status}")).unwrap();
            ran.borrow_mut().insert(pod.split('-').next().unwrap().to_owned());
        }
        !cluster.get(&commit, ".status.timings.healthyAt").is_empty()
    });
    ran.into_inner().into_iter().collect()
}

#[test]
fn hooks_run_when_their_release_changes_and_install_hooks_once() {
    let Some(cluster) = Cluster::up(1) else { return };
    cluster.install(&[("charts/shop/templates/hooks.yaml", HOOKS)]).unwrap();
    assert_eq!(run_hooks(&cluster), ["certificates", "migrate", "seed"]);

    cluster.kubectl("scale deploy/shop --replicas=1").unwrap();
    cluster.kubectl("scale deploy/shop --replicas=0").unwrap();
    cluster.push(&[("a.yaml", "{apiVersion: v1, kind: ConfigMap, metadata: {name: a}}")]).unwrap();
    assert_eq!(run_hooks(&cluster), [""; 0]);

    cluster.set_values("greeting: second\n").unwrap();
    assert_eq!(run_hooks(&cluster), ["backup", "certificates", "migrate"]);

    let rebuilt = cluster.rebuild(&cluster.key());
    assert_eq!(run_hooks(&rebuilt), ["certificates"]);
}

#[test]
fn commit_after_an_unfinished_installation_runs_no_upgrade_hook() {
    let Some(cluster) = Cluster::up(1) else { return };
    let hooks = HOOKS.replace(r#""seed" "post-install""#, r#""seed" "pre-install""#);
    cluster.install(&[("charts/shop/templates/hooks.yaml", &hooks)]).unwrap();
    cluster.set_values("greeting: second\n").unwrap();
    let backup = cluster.get("job backup", ".metadata.name");
    assert_eq!(backup, "");
}
