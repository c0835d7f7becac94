//! The lines that set the fields of an object.

use expect_test::expect;

use super::Files;
use crate::edit::{as_in_file, provenance};

const WEB: &str = "apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers:
      - name: web
        image: web:1
        args: [serve]
        env:
        - {name: A, value: same}
";

const PATCH: &str = "apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  template:
    spec:
      containers:
      - name: web
        resources: {limits: {cpu: 0.5}}
        env:
        - {name: B, value: same}
";

const OVERLAY: &str = "resources: [base]
commonAnnotations: {example.org/team: shop}
replicas: [{name: web, count: 5}]
images:
- name: web
  newTag: '2'
patches:
- path: patch.yaml
- target: {kind: Deployment}
  patch: |
    - op: add
      path: /spec/template/spec/containers/0/args/-
      value: --verbose
configMapGenerator:
- name: settings
  options: {disableNameSuffixHash: true}
  literals: [x=1]
  envs: [settings.env]
";

/// Each field with its line, and the text of that line.
fn traced(files: &Files, key: &str) -> String {
    let object = files.object(key).unwrap().object;
    let found = files.with_repository(|repository, now| {
        provenance(repository, now, object.key(), &as_in_file(repository, now, &object))
    });
    String::from_iter(found.iter().map(|(pointer, (file, line))| {
        let text = files.0[file].lines().nth(*line as usize - 1).unwrap().trim();
        format!("{} {file}:{line} {text}\n", pointer.trim_start_matches("/spec/template"))
    }))
}

#[test]
fn fields_are_traced_through_overlays_patches_and_generators() {
    let files = Files::of(&[
        ("base/web.yaml", WEB),
        ("base/kustomization.yaml", "resources: [web.yaml]"),
        ("patch.yaml", PATCH),
        ("kustomization.yaml", OVERLAY),
        ("settings.env", "# Comment\nz=2\n"),
    ]);
    expect![[r#"
        /apiVersion base/web.yaml:1 apiVersion: apps/v1
        /kind base/web.yaml:2 kind: Deployment
        /metadata/annotations/example.org~1team kustomization.yaml:2 commonAnnotations: {example.org/team: shop}
        /metadata/name base/web.yaml:3 metadata: {name: web}
        /metadata/namespace base/web.yaml:3 metadata: {name: web}
        /spec/replicas kustomization.yaml:3 replicas: [{name: web, count: 5}]
        /spec/selector/matchLabels/app base/web.yaml:6 selector: {matchLabels: {app: web}}
        /metadata/annotations/example.org~1team kustomization.yaml:2 commonAnnotations: {example.org/team: shop}
        /metadata/labels/app base/web.yaml:8 metadata: {labels: {app: web}}
        /spec/containers/0/args/0 base/web.yaml:13 args: [serve]
        /spec/containers/0/args/1 kustomization.yaml:13 value: --verbose
        /spec/containers/0/env/0/name patch.yaml:11 - {name: B, value: same}
        /spec/containers/0/env/0/value patch.yaml:11 - {name: B, value: same}
        /spec/containers/0/env/1/name base/web.yaml:15 - {name: A, value: same}
        /spec/containers/0/env/1/value base/web.yaml:15 - {name: A, value: same}
        /spec/containers/0/image kustomization.yaml:6 newTag: '2'
        /spec/containers/0/name base/web.yaml:11 - name: web
        /spec/containers/0/resources/limits/cpu patch.yaml:9 resources: {limits: {cpu: 0.5}}
    "#]].assert_eq(&traced(&files, "Deployment.apps/default/web"));
    expect![[r#"
        /apiVersion kustomization.yaml:15 - name: settings
        /data/x kustomization.yaml:17 literals: [x=1]
        /data/z settings.env:2 z=2
        /kind kustomization.yaml:15 - name: settings
        /metadata/annotations/example.org~1team kustomization.yaml:2 commonAnnotations: {example.org/team: shop}
        /metadata/name kustomization.yaml:15 - name: settings
        /metadata/namespace kustomization.yaml:15 - name: settings
    "#]].assert_eq(&traced(&files, "ConfigMap/default/settings"));
}

#[test]
fn fields_are_found_in_a_list_of_a_later_document() {
    let list = "apiVersion: v1\nkind: List\nitems:\n- apiVersion: v1\n  kind: Secret\n  metadata: {name: key}\n  stringData:\n    tls.key: x\n";
    let files = Files::of(&[("all.yaml", &format!("{WEB}---\n---\n{list}").replace('\n', "\r\n"))]);
    expect![[r#"
        /apiVersion all.yaml:21 - apiVersion: v1
        /data/tls.key all.yaml:25 tls.key: x
        /kind all.yaml:22 kind: Secret
        /metadata/name all.yaml:23 metadata: {name: key}
        /metadata/namespace all.yaml:23 metadata: {name: key}
    "#]]
    .assert_eq(&traced(&files, "Secret/default/key"));
}

#[test]
fn default_value_is_traced_if_the_file_has_it() {
    let files = Files::of(&[("web.yaml", &WEB.replace("replicas: 2", "replicas: 1"))]);
    let lines = traced(&files, "Deployment.apps/default/web");
    assert!(lines.contains("/spec/replicas web.yaml:5") && !lines.contains("strategy"), "{lines}");
}
