//! Files below kustomizations: a write changes the place that a value comes from.

use expect_test::{Expect, expect};
use serde_json::{Value, json};

use super::{Files, between};
use crate::edit::Edit;

const WEB: &str = "\
# The shop's front.
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 1 # see above
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers:
      - name: web
        image: \"box:1\" # the image
        env:
        - {name: PORT, value: '80'}
";

const SIDE: &str = "\
apiVersion: apps/v1
kind: Deployment
metadata: {name: side}
spec:
  selector: {matchLabels: {app: side}}
  template:
    metadata: {labels: {app: side}}
    spec: {containers: [{name: side, image: 'box:1'}]}
";

const WEB_KEY: &str = "Deployment.apps/default/web";

fn container(value: &mut Value) -> &mut Value {
    &mut value["spec"]["template"]["spec"]["containers"][0]
}

fn image(image: &str) -> impl Fn(&mut Value) {
    move |value| container(value)["image"] = image.into()
}

fn replicas(count: u32) -> impl Fn(&mut Value) {
    move |value| value["spec"]["replicas"] = count.into()
}

fn label(name: &'static str, text: Option<&'static str>) -> impl Fn(&mut Value) {
    move |value| {
        if !value["metadata"]["labels"].is_object() {
            value["metadata"]["labels"] = json!({});
        }
        match text {
            Some(text) => value["metadata"]["labels"][name] = text.into(),
            None => drop(value["metadata"]["labels"].as_object_mut().unwrap().remove(name)),
        }
    }
}

/// The changed lines for a change of an object, or the rejection; and the files after the change.
fn changed(files: &Files, key: &str, change: impl Fn(&mut Value)) -> (String, Files) {
    let old = files.object(key).unwrap().object.value();
    let mut new = old.clone();
    change(&mut new);
    written(files, key, &between(old, new))
}

fn written(files: &Files, key: &str, edit: &Edit) -> (String, Files) {
    match files.rewrite(key, edit) {
        Ok(made) => (files.lines_to(&made), files.with(&made)),
        Err(problem) => (format!("refused: {problem}\n"), files.clone()),
    }
}

/// The key of an object, and a change of it.
type Mutation<'a> = (&'a str, &'a dyn Fn(&mut Value));

/// Makes each change separately, always on the original files.
fn check(files: &[(&str, &str)], changes: &[Mutation<'_>], expected: Expect) {
    let files = Files::of(files);
    let lines = changes.iter().map(|(key, change)| {
        let (lines, _) = changed(&files, key, change);
        format!("== {key}\n{lines}")
    });
    expected.assert_eq(&lines.collect::<String>());
}

#[test]
fn untransformed_resource_is_edited_in_its_own_file() {
    let restart = |value: &mut Value| {
        value["spec"]["template"]["metadata"]["annotations"] = json!({ "restartedAt": "now" });
    };
    check(
        &[("kustomization.yaml", "resources: [web.yaml]\n"), ("web.yaml", WEB)],
        &[
            (WEB_KEY, &replicas(5)),
            (WEB_KEY, &image("box:2")),
            (WEB_KEY, &label("tier", Some("front"))),
            (WEB_KEY, &restart),
        ],
        expect![[r#"
            == Deployment.apps/default/web
            web.yaml
              -  replicas: 1 # see above
              +  replicas: 5 # see above
            == Deployment.apps/default/web
            web.yaml
              -        image: "box:1" # the image
              +        image: "box:2" # the image
            == Deployment.apps/default/web
            web.yaml
              -metadata: {name: web}
              +metadata: {name: web, labels: {tier: front}}
            == Deployment.apps/default/web
            web.yaml
              -    metadata: {labels: {app: web}}
              +    metadata: {labels: {app: web}, annotations: {restartedAt: now}}
        "#]],
    );
}

#[test]
fn edit_goes_to_the_base_when_it_has_a_single_overlay() {
    check(
        &[
            ("base/kustomization.yaml", "resources: [web.yaml]\n"),
            ("base/web.yaml", &WEB.replace('\n', "\r\n")),
            (
                "prod/kustomization.yaml",
                "resources: [../base]\nnamespace: kube-public\nnamePrefix: shop-\ncommonLabels: {a: b}\n",
            ),
        ],
        &[
            ("Deployment.apps/kube-public/shop-web", &replicas(5)),
            ("Deployment.apps/kube-public/shop-web", &image("box:2")),
        ],
        expect![[r#"
            == Deployment.apps/kube-public/shop-web
            base/web.yaml
              -  replicas: 1 # see above
              +  replicas: 5 # see above
            == Deployment.apps/kube-public/shop-web
            base/web.yaml
              -        image: "box:1" # the image
              +        image: "box:2" # the image
        "#]],
    );
}

/// What must not happen: a write to the object of one overlay that also changes the other overlay.
#[test]
fn edit_in_one_of_two_overlays_becomes_a_patch_in_that_overlay() {
    let overlay = |name: &str| format!("resources:\n- ../base\nnameSuffix: -{name}\n");
    let files = Files::of(&[
        ("base/kustomization.yaml", "resources: [web.yaml]\n"),
        ("base/web.yaml", WEB),
        ("prod/kustomization.yaml", &overlay("prod")),
        ("test/kustomization.yaml", &overlay("test")),
    ]);
    let key = "Deployment.apps/default/web-prod";
    let (first, files) = changed(&files, key, replicas(5));
    let (second, files) = changed(&files, key, image("box:2"));
    let (third, files) = changed(&files, key, replicas(6));
    let (gone, files) = written(&files, key, &Edit::Delete);
    let (other, _) = written(&files, "Deployment.apps/default/web-test", &Edit::Delete);
    expect![[r#"
        prod/deployment-web-patch.yaml comes
          +apiVersion: apps/v1
          +kind: Deployment
          +metadata:
          +  name: web
          +spec:
          +  replicas: 5
        prod/kustomization.yaml
          +patches:
          +- path: deployment-web-patch.yaml
        ==
        prod/deployment-web-patch.yaml
          +  template:
          +    spec:
          +      containers:
          +        - name: web
          +          image: box:2
        ==
        prod/deployment-web-patch.yaml
          -  replicas: 5
          +  replicas: 6
        ==
        prod/deployment-web-patch.yaml
          -spec:
          -  replicas: 6
          -  template:
          -    spec:
          -      containers:
          -        - name: web
          -          image: box:2
          +$patch: delete
        ==
        test/deployment-web-patch.yaml comes
          +apiVersion: apps/v1
          +kind: Deployment
          +metadata:
          +  name: web
          +$patch: delete
        test/kustomization.yaml
          +patches:
          +- path: deployment-web-patch.yaml
    "#]]
    .assert_eq(&format!("{first}==\n{second}==\n{third}==\n{gone}==\n{other}"));
}

#[test]
fn image_and_replica_edits_update_the_kustomization_entry_that_sets_them() {
    let entries = "\
resources: [web.yaml, side.yaml]
images:
# The newest.
- name: box
  newTag: \"2\"
replicas:
- {name: web, count: 3}
";
    let files = |entries| [("kustomization.yaml", entries), ("web.yaml", WEB), ("side.yaml", SIDE)];
    // Both containers use this image, and a patch could not override `images`.
    check(
        &files(entries),
        &[(WEB_KEY, &replicas(5)), (WEB_KEY, &image("box:3"))],
        expect![[r#"
            == Deployment.apps/default/web
            kustomization.yaml
              -- {name: web, count: 3}
              +- {name: web, count: 5}
            == Deployment.apps/default/web
            refused: kustomization.yaml:4: images[0]: Deployment default/side would also change: to change both, edit the file and commit
        "#]],
    );
    let both = |value: &mut Value| {
        replicas(5)(value);
        image("registry/box:3")(value);
        label("x", Some("y"))(value);
    };
    let digest =
        image("box@sha256:0123456789012345678901234567890123456789012345678901234567890123");
    check(
        &files(&entries.replace(", side.yaml", "")),
        &[(WEB_KEY, &image("box:3")), (WEB_KEY, &digest), (WEB_KEY, &both)],
        expect![[r#"
            == Deployment.apps/default/web
            kustomization.yaml
              -  newTag: "2"
              +  newTag: "3"
            == Deployment.apps/default/web
            kustomization.yaml
              -  newTag: "2"
              +  digest: sha256:0123456789012345678901234567890123456789012345678901234567890123
            == Deployment.apps/default/web
            kustomization.yaml
              -  newTag: "2"
              +  newTag: "3"
              +  newName: registry/box
              -- {name: web, count: 3}
              +- {name: web, count: 5}
            web.yaml
              -metadata: {name: web}
              +metadata: {name: web, labels: {"x": "y"}}
        "#]],
    );
}

#[test]
fn edit_of_a_patched_field_updates_the_patch() {
    let inline = "\
resources: [web.yaml]
patches:
- patch: |-
    apiVersion: apps/v1
    kind: Deployment
    metadata:
      name: web
    spec:
      replicas: 3 # on Sundays
- path: more.yaml
- target: {kind: Deployment, name: web}
  patch: |
    - op: replace
      path: /spec/template/spec/containers/0/image
      value: box:7
    - {op: add, path: /metadata/annotations, value: {who: ann}}
";
    let more = "\
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  template:
    spec:
      containers:
      - name: web
        env:
        # How much it tells.
        - {name: LEVEL, value: info}
";
    let level = |value: &mut Value| {
        let env = container(value)["env"].as_array_mut().unwrap();
        env.iter_mut().find(|v| v["name"] == "LEVEL").unwrap()["value"] = "debug".into();
    };
    let all = |value: &mut Value| {
        level(value);
        replicas(9)(value);
        image("box:9")(value);
        value["metadata"]["annotations"]["who"] = "bob".into();
        value["spec"]["minReadySeconds"] = 7.into();
    };
    check(
        &[("kustomization.yaml", inline), ("web.yaml", WEB), ("more.yaml", more)],
        &[
            (WEB_KEY, &replicas(5)),
            (WEB_KEY, &image("box:8")),
            (WEB_KEY, &level),
            (WEB_KEY, &|value| value["metadata"]["annotations"]["who"] = "bob".into()),
            (WEB_KEY, &|value| {
                drop(value["metadata"].as_object_mut().unwrap().remove("annotations"))
            }),
            (WEB_KEY, &all),
        ],
        expect![[r#"
            == Deployment.apps/default/web
            kustomization.yaml
              -      replicas: 3 # on Sundays
              +      replicas: 5 # on Sundays
            == Deployment.apps/default/web
            kustomization.yaml
              -      value: box:7
              +      value: box:8
            == Deployment.apps/default/web
            more.yaml
              -        - {name: LEVEL, value: info}
              +        - {name: LEVEL, value: debug}
            == Deployment.apps/default/web
            kustomization.yaml
              -    - {op: add, path: /metadata/annotations, value: {who: ann}}
              +    - {op: add, path: /metadata/annotations, value: {who: bob}}
            == Deployment.apps/default/web
            kustomization.yaml
              -    - {op: add, path: /metadata/annotations, value: {who: ann}}
            == Deployment.apps/default/web
            kustomization.yaml
              -      replicas: 3 # on Sundays
              +      replicas: 9 # on Sundays
              -      value: box:7
              -    - {op: add, path: /metadata/annotations, value: {who: ann}}
              +      value: box:9
              +    - {op: add, path: /metadata/annotations, value: {who: bob}}
            more.yaml
              -        - {name: LEVEL, value: info}
              +        - {name: LEVEL, value: debug}
            web.yaml
              +  minReadySeconds: 7
        "#]],
    );
}

/// A generated object is changed in its generator; its name changes with its content, and
/// references are updated.
#[test]
fn edit_of_a_generated_object_updates_its_generator() {
    let user = "\
apiVersion: v1
kind: Pod
metadata: {name: user}
spec:
  containers: [{name: a, image: a, envFrom: [{configMapRef: {name: settings}}]}]
";
    let kustomization = "\
resources: [user.yaml]
configMapGenerator:
- name: settings
  literals:
  - mode=fast # or slow
  files: [page.html, conf=app.conf]
  envs: [.env]
secretGenerator:
- name: login
  options: {disableNameSuffixHash: true}
  literals: [password=x]
";
    let files = Files::of(&[
        ("kustomization.yaml", kustomization),
        ("user.yaml", user),
        ("page.html", "<p>\n"),
        ("app.conf", "a = 1\nb = 2\n"),
        (".env", "# Who.\nWHO=ann\nX=y\n"),
    ]);
    let (manifests, _) = files.manifests();
    let settings = manifests.keys().find(|key| key.name.starts_with("settings")).unwrap().to_path();
    let data = |name: &'static str, text: &'static str| {
        move |value: &mut Value| value["data"][name] = text.into()
    };
    let mut all = String::new();
    for change in [
        data("mode", "slow"),
        data("conf", "a = 1\nb = 3\n"),
        data("WHO", "bob"),
        data("new", "\"quoted\""),
    ] {
        all += &format!("{}==\n", changed(&files, &settings, change).0);
    }
    let several = |value: &mut Value| {
        value["data"] = json!({ "mode": "slow", "page.html": "<p>\n", "conf": "-", "X": "y" });
        label("a", Some("b"))(value);
    };
    all += &format!("{}==\n", changed(&files, &settings, several).0);
    all += &changed(&files, "Secret/default/login", data("password", "c2VjcmV0")).0;
    all += &format!("==\n{}", written(&files, &settings, &Edit::Delete).0);
    all += &format!("==\n{}", written(&files, "Secret/default/login", &Edit::Delete).0);
    expect![[r#"
        kustomization.yaml
          -  - mode=fast # or slow
          +  - mode=slow # or slow
        ==
        app.conf
          -b = 2
          +b = 3
        ==
        .env
          -WHO=ann
          +WHO=bob
        ==
        kustomization.yaml
          +  - "new=\"\"quoted\"\""
        ==
        .env
          -WHO=ann
        app.conf
          -a = 1
          -b = 2
          +-
          \ No newline at end of file
        kustomization.yaml
          -  - mode=fast # or slow
          +  - mode=slow # or slow
          +  options:
          +    labels:
          +      a: b
        ==
        kustomization.yaml
          -  literals: [password=x]
          +  literals: [password=secret]
        ==
        refused: user.yaml:1: Pod default/user would also change: edit both manually and commit
        ==
        kustomization.yaml
          -secretGenerator:
          -- name: login
          -  options: {disableNameSuffixHash: true}
          -  literals: [password=x]
    "#]]
    .assert_eq(&all);
}

#[test]
fn edit_of_common_labels_or_annotations_updates_the_kustomization() {
    let kustomization = "\
resources: [web.yaml]
labels:
- pairs: {team: shop}
commonAnnotations:
  who: ann
";
    let who = |value: &mut Value| {
        value["metadata"]["annotations"]["who"] = "bob".into();
        value["spec"]["template"]["metadata"]["annotations"]["who"] = "bob".into();
    };
    let files = [("kustomization.yaml", kustomization), ("web.yaml", WEB)];
    check(
        &files,
        &[
            (WEB_KEY, &label("team", Some("front"))),
            (WEB_KEY, &label("team", None)),
            (WEB_KEY, &who),
        ],
        expect![[r#"
            == Deployment.apps/default/web
            kustomization.yaml
              -- pairs: {team: shop}
              +- pairs: {team: front}
            == Deployment.apps/default/web
            kustomization.yaml
              -- pairs: {team: shop}
              +- pairs: {}
            == Deployment.apps/default/web
            kustomization.yaml
              -  who: ann
              +  who: bob
        "#]],
    );
    let two = kustomization.replace("web.yaml", "web.yaml, side.yaml");
    check(
        &[("kustomization.yaml", &two), files[1], ("side.yaml", SIDE)],
        &[(WEB_KEY, &label("team", Some("front")))],
        expect![[r#"
            == Deployment.apps/default/web
            refused: kustomization.yaml:3: labels[0]: Deployment default/side would also change: to change both, edit the file and commit
        "#]],
    );
}

fn settings(name: &str, namespace: &str) -> Edit {
    let meta = json!({ "name": name, "namespace": namespace });
    Edit::Create(json!({
        "apiVersion": "v1", "kind": "ConfigMap", "metadata": meta, "data": { "a": "b" },
    }))
}

#[test]
fn new_object_is_added_to_the_enclosing_kustomization() {
    let mut all = String::new();
    for (kustomization, name, namespace) in [
        ("resources:\n- web.yaml # the front\n", "extra", "default"),
        ("namespace: kube-public\nresources: [web.yaml]\n", "extra", "kube-public"),
        ("namespace: kube-public\nresources: [web.yaml]\n", "extra", "default"),
        ("namePrefix: shop-\nresources: [web.yaml]\n", "shop-extra", "default"),
        ("namePrefix: shop-\nresources: [web.yaml]\n", "extra", "default"),
        ("commonLabels: {a: b}\nnamePrefix: x-\nresources: []\n", "x-extra", "default"),
    ] {
        let files = Files::of(&[("kustomization.yaml", kustomization), ("web.yaml", WEB)]);
        let key = format!("ConfigMap/{namespace}/{name}");
        all += &format!("== {key}\n{}", written(&files, &key, &settings(name, namespace)).0);
    }
    // In a directory with a kustomization, the new file is listed there; in a directory without
    // one, it needs no entry.
    let files = Files::of(&[
        ("default/kustomization.yaml", "resources: [web.yaml]\n"),
        ("default/web.yaml", WEB),
    ]);
    for namespace in ["default", "kube-public"] {
        let key = format!("ConfigMap/{namespace}/extra");
        all += &format!("== {key}\n{}", written(&files, &key, &settings("extra", namespace)).0);
    }
    expect![[r#"
        == ConfigMap/default/extra
        default/configmap-extra.yaml comes
          +apiVersion: v1
          +kind: ConfigMap
          +metadata:
          +  name: extra
          +  namespace: default
          +data:
          +  a: b
        kustomization.yaml
          +- default/configmap-extra.yaml
        == ConfigMap/kube-public/extra
        kube-public/configmap-extra.yaml comes
          +apiVersion: v1
          +kind: ConfigMap
          +metadata:
          +  name: extra
          +  namespace: kube-public
          +data:
          +  a: b
        kustomization.yaml
          -resources: [web.yaml]
          +resources: [web.yaml, kube-public/configmap-extra.yaml]
        == ConfigMap/default/extra
        refused: kustomization.yaml: this kustomization would rename ConfigMap default/extra to ConfigMap kube-public/extra: request that name, or commit ConfigMap default/extra where it is not renamed
        == ConfigMap/default/shop-extra
        default/configmap-shop-extra.yaml comes
          +apiVersion: v1
          +kind: ConfigMap
          +metadata:
          +  name: extra
          +  namespace: default
          +data:
          +  a: b
        kustomization.yaml
          -resources: [web.yaml]
          +resources: [web.yaml, default/configmap-shop-extra.yaml]
        == ConfigMap/default/extra
        refused: kustomization.yaml: this kustomization would rename ConfigMap default/extra to ConfigMap default/shop-extra: request that name, or commit ConfigMap default/extra where it is not renamed
        == ConfigMap/default/x-extra
        default/configmap-x-extra.yaml comes
          +apiVersion: v1
          +kind: ConfigMap
          +metadata:
          +  name: extra
          +  namespace: default
          +data:
          +  a: b
        kustomization.yaml
          -resources: []
          +resources:
          +  - default/configmap-x-extra.yaml
        == ConfigMap/default/extra
        default/configmap-extra.yaml comes
          +apiVersion: v1
          +kind: ConfigMap
          +metadata:
          +  name: extra
          +  namespace: default
          +data:
          +  a: b
        default/kustomization.yaml
          -resources: [web.yaml]
          +resources: [web.yaml, configmap-extra.yaml]
        == ConfigMap/kube-public/extra
        kube-public/configmap-extra.yaml comes
          +apiVersion: v1
          +kind: ConfigMap
          +metadata:
          +  name: extra
          +  namespace: kube-public
          +data:
          +  a: b
    "#]].assert_eq(&all);
}

#[test]
fn deleting_an_object_removes_its_file_and_kustomization_entries() {
    let kustomization = "\
resources:
- web.yaml
patches:
- path: patch.yaml
- patch: '[{op: add, path: /metadata/labels, value: {a: b}}]'
  target: {kind: Deployment}
replicas: [{name: web, count: 3}]
";
    let patch =
        "apiVersion: apps/v1\nkind: Deployment\nmetadata: {name: web}\nspec: {paused: true}\n";
    let files = Files::of(&[
        ("kustomization.yaml", kustomization),
        ("web.yaml", WEB),
        ("patch.yaml", patch),
    ]);
    let (last, left) = written(&files, WEB_KEY, &Edit::Delete);
    assert!(left.manifests().0.is_empty());
    let two = Files::of(&[
        ("kustomization.yaml", "resources: [all.yaml]\n"),
        ("all.yaml", &format!("{WEB}---\n# Beside it.\n{SIDE}")),
    ]);
    let (one, _) = written(&two, WEB_KEY, &Edit::Delete);
    expect![[r#"
        kustomization.yaml
          -resources:
          -- web.yaml
          +resources: []
          -- path: patch.yaml
          -replicas: [{name: web, count: 3}]
        patch.yaml goes
        web.yaml goes
        ==
        all.yaml
          -# The shop's front.
          -apiVersion: apps/v1
          -kind: Deployment
          -metadata: {name: web}
          -spec:
          -  replicas: 1 # see above
          -  selector: {matchLabels: {app: web}}
          -  template:
          -    metadata: {labels: {app: web}}
          -    spec:
          -      containers:
          -      - name: web
          -        image: "box:1" # the image
          -        env:
          -        - {name: PORT, value: '80'}
          ----
    "#]]
    .assert_eq(&format!("{last}==\n{one}"));
}

/// Where a strategic merge patch would change the order of a list, JSON patch operations are
/// written.
#[test]
fn json_patch_is_used_when_a_strategic_merge_patch_would_reorder_a_list() {
    let two =
        WEB.replace("      containers:\n", "      containers:\n      - {name: first, image: f}\n");
    let overlay = |name: &str| format!("resources: [../base]\nnameSuffix: -{name}\n");
    let second = |value: &mut Value| {
        value["spec"]["template"]["spec"]["containers"][1]["image"] = "box:2".into();
    };
    check(
        &[
            ("base/kustomization.yaml", "resources: [web.yaml]\n"),
            ("base/web.yaml", &two),
            ("prod/kustomization.yaml", &overlay("prod")),
            ("test/kustomization.yaml", &overlay("test")),
        ],
        &[("Deployment.apps/default/web-prod", &second)],
        expect![[r#"
            == Deployment.apps/default/web-prod
            prod/deployment-web-patch.yaml comes
              +- op: replace
              +  path: /spec/template/spec/containers/1/image
              +  value: box:2
            prod/kustomization.yaml
              +patches:
              +  - path: deployment-web-patch.yaml
              +    target:
              +      kind: Deployment
              +      name: web
              +      group: apps
              +      version: v1
        "#]],
    );
}

#[test]
fn a_json_file_stays_json() {
    let web = "{\n  \"apiVersion\": \"v1\",\n  \"kind\": \"ConfigMap\",\n  \"metadata\": {\"name\": \"a\"},\n  \"data\": {\n    \"k\": \"1\"\n  }\n}\n";
    check(
        &[("kustomization.yaml", "resources: [a.json]\n"), ("a.json", web)],
        &[("ConfigMap/default/a", &|value| value["data"]["k"] = "2".into())],
        expect![[r#"
            == ConfigMap/default/a
            a.json
              -    "k": "1"
              +    "k": "2"
        "#]],
    );
}
