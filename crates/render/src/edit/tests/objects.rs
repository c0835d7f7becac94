//! Files without a kustomization: creating, changing and deleting an object in them.

use expect_test::expect;
use kinds::Kinds;
use serde_json::{Value, json};

use super::{Files, between};
use crate::{
    edit::{Edit, admitted},
    yaml,
};

fn map(name: &str, data: &str) -> String {
    format!(
        "apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: {name}, namespace: shop}}\ndata: {{k: \"{data}\"}}\n"
    )
}

const SHOP: &str = "apiVersion: v1\nkind: Namespace\nmetadata: {name: shop}\n";

/// Makes an edit, and returns the changed files or the rejection.
fn wished(files: &[(&str, &str)], key: &str, edit: &Edit) -> String {
    let repository = Files::of(files);
    match repository.rewrite(key, edit) {
        Ok(made) => {
            let file = |(path, new): (&String, &Option<Vec<u8>>)| match new {
                Some(bytes) => format!("{path}\n{}", String::from_utf8_lossy(bytes)),
                None => format!("{path} goes\n"),
            };
            made.files.iter().map(file).collect()
        }
        Err(problem) => format!("refused: {problem}\n"),
    }
}

#[test]
fn edit_finds_its_object_in_multi_document_files_and_lists() {
    let files = [
        ("a.yaml", format!("{SHOP}---\n# m\n{}---\n{}", map("m", "1"), map("q", "1"))),
        (
            "list.yaml",
            "apiVersion: v1\nkind: List\nitems:\n- apiVersion: v1\n  kind: ConfigMap\n  \
             metadata: {name: o, namespace: shop}\n- apiVersion: v1\n  kind: ConfigMap\n  \
             metadata: {name: p, namespace: shop}\n  data:\n    # k\n    k: \"1\"\n"
                .to_owned(),
        ),
    ];
    let files: Vec<(&str, &str)> = files.iter().map(|(p, t)| (*p, t.as_str())).collect();
    let two = between(json!({ "data": { "k": "1" } }), json!({ "data": { "k": "2" } }));
    let mut all = String::new();
    for (key, edit) in [
        ("ConfigMap/shop/q", &two),
        ("ConfigMap/shop/p", &two),
        ("ConfigMap/shop/m", &Edit::Delete),
        ("ConfigMap/shop/q", &Edit::Delete),
        ("ConfigMap/shop/o", &Edit::Delete),
        ("ConfigMap/shop/gone", &Edit::Delete),
        // The namespace still has other objects.
        ("Namespace//shop", &Edit::Delete),
    ] {
        all += &format!("== {key}\n{}", wished(&files, key, edit));
    }
    expect![[r#"
        == ConfigMap/shop/q
        a.yaml
        apiVersion: v1
        kind: Namespace
        metadata: {name: shop}
        ---
        # m
        apiVersion: v1
        kind: ConfigMap
        metadata: {name: m, namespace: shop}
        data: {k: "1"}
        ---
        apiVersion: v1
        kind: ConfigMap
        metadata: {name: q, namespace: shop}
        data: {k: "2"}
        == ConfigMap/shop/p
        list.yaml
        apiVersion: v1
        kind: List
        items:
        - apiVersion: v1
          kind: ConfigMap
          metadata: {name: o, namespace: shop}
        - apiVersion: v1
          kind: ConfigMap
          metadata: {name: p, namespace: shop}
          data:
            # k
            k: "2"
        == ConfigMap/shop/m
        a.yaml
        apiVersion: v1
        kind: Namespace
        metadata: {name: shop}
        ---
        apiVersion: v1
        kind: ConfigMap
        metadata: {name: q, namespace: shop}
        data: {k: "1"}
        == ConfigMap/shop/q
        a.yaml
        apiVersion: v1
        kind: Namespace
        metadata: {name: shop}
        ---
        # m
        apiVersion: v1
        kind: ConfigMap
        metadata: {name: m, namespace: shop}
        data: {k: "1"}
        == ConfigMap/shop/o
        list.yaml
        apiVersion: v1
        kind: List
        items:
        - apiVersion: v1
          kind: ConfigMap
          metadata: {name: p, namespace: shop}
          data:
            # k
            k: "1"
        == ConfigMap/shop/gone
        refused: ConfigMap shop/gone is no longer in Git
        == Namespace//shop
        refused: a.yaml:1: the namespace still contains ConfigMap shop/m, at a.yaml:6: delete all objects in it first
    "#]].assert_eq(&all);
}

#[test]
fn a_new_object_gets_a_file_without_defaults() {
    let deployment = json!({
        "apiVersion": "apps/v1", "kind": "Deployment",
        "metadata": { "name": "web", "namespace": "shop" },
        "spec": {
            "replicas": 1, "selector": { "matchLabels": { "a": "b" } },
            "template": {
                "metadata": { "labels": { "a": "b" } },
                "spec": { "containers": [{ "name": "c", "image": "i:1", "args": ["x\ny"] }] },
            },
        },
    });
    let full = admitted(&Kinds::default(), deployment).unwrap().value();
    let text = wished(&[("a.yaml", SHOP)], "Deployment.apps/shop/web", &Edit::Create(full));
    expect![[r#"
        shop/deployment-web.yaml
        apiVersion: apps/v1
        kind: Deployment
        metadata:
          name: web
          namespace: shop
        spec:
          selector:
            matchLabels:
              a: b
          template:
            metadata:
              labels:
                a: b
            spec:
              containers:
                - name: c
                  args:
                    - |-
                      x
                      y
                  image: i:1
    "#]]
    .assert_eq(&text);
    // A new container gets no default values in the file either.
    let (path, file) = text.split_once('\n').unwrap();
    let live = admitted(&Kinds::default(), yaml::documents(file.as_bytes()).unwrap().remove(0))
        .unwrap()
        .value();
    let mut more = live.clone();
    let side = json!({ "name": "side", "image": "s:1" });
    more["spec"]["template"]["spec"]["containers"].as_array_mut().unwrap().push(side);
    let more = admitted(&Kinds::default(), more).unwrap().value();
    let files = [("a.yaml", SHOP), (path, file)];
    let text = wished(&files, "Deployment.apps/shop/web", &between(live, more));
    assert!(
        text.ends_with("          image: i:1\n        - name: side\n          image: s:1\n"),
        "{text}"
    );
}

#[test]
fn custom_resource_with_a_crd_in_the_repository_can_be_edited() {
    let definition = "\
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: tubs.example.org}
spec:
  group: example.org
  names: {kind: Tub, plural: tubs}
  scope: Namespaced
  versions:
  - name: v1
    served: true
    storage: true
    schema:
      openAPIV3Schema:
        type: object
        properties:
          spec: {type: object, properties: {litres: {type: integer}, warm: {type: boolean}}}
";
    let tub = "kind: Tub\napiVersion: example.org/v1\nmetadata: {name: t, namespace: shop}\n\
               spec:\n  litres: 5 # each\n";
    let files = [("a.yaml", SHOP), ("tub.yaml", tub), ("tubs.yaml", definition)];
    let spec = |litres: u32| json!({ "spec": { "litres": litres } });
    let more = between(spec(5), spec(7));
    let text = wished(&files, "Tub.example.org/shop/t", &more);
    assert!(text.ends_with("spec:\n  litres: 7 # each\n"), "{text}");
    let gone = wished(&files, "Tub.example.org/shop/t", &Edit::Delete);
    assert_eq!(gone, "tub.yaml goes\n");
}

/// What must not happen: a value that exists twice, with its old text in `stringData` and its new
/// one in `data`.
#[test]
fn secret_edit_keeps_text_values_in_string_data() {
    let secret = "\
apiVersion: v1
kind: Secret
metadata: {name: s, namespace: shop}
stringData:
  password: one # until May
  user: ann
data:
  raw: AAE=
";
    let files = Files::of(&[("a.yaml", SHOP), ("s.yaml", secret)]);
    let data = |data: Value| json!({ "data": data });
    let old = json!({ "password": "b25l", "user": "YW5u", "raw": "AAE=" });
    let mut all = String::new();
    for new in [
        json!({ "password": "dHdv", "user": "YW5u", "raw": "AAI=" }),
        json!({ "password": "b25l", "raw": "AAE=", "more": "eA==" }),
        // The new value is not valid text.
        json!({ "password": "/wA=", "user": "YW5u", "raw": "AAE=" }),
        json!({ "raw": "AAE=" }),
    ] {
        let made = files.rewrite("Secret/shop/s", &between(data(old.clone()), data(new.clone())));
        let made = made.unwrap();
        let now = files.with(&made).object("Secret/shop/s").unwrap().object;
        assert_eq!(now.value()["data"], new);
        all += &format!("{}==\n", files.lines_to(&made));
    }
    expect![[r#"
        s.yaml
          -  password: one # until May
          +  password: two # until May
          -  raw: AAE=
          +  raw: AAI=
        ==
        s.yaml
          -  user: ann
          +  more: eA==
        ==
        s.yaml
          -  password: one # until May
          +  password: /wA=
        ==
        s.yaml
          -stringData:
          -  password: one # until May
          -  user: ann
        ==
    "#]]
    .assert_eq(&all);
}

/// What must not happen: an edit that changes more, or less, than requested.
#[test]
fn edit_with_side_effects_through_a_yaml_alias_is_refused() {
    let anchored = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a, namespace: shop}\ndata: &d {k: \"1\"}\n---\n";
    let two = between(json!({ "data": { "k": "1" } }), json!({ "data": { "k": "2" } }));
    let generated = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a, namespace: shop}\ndata: {k: &x \"1\", l: *x}\n---\n";
    let mut all = String::new();
    for (path, text) in [("a.yaml", anchored), ("a.yaml", generated)] {
        let text = format!("{text}{SHOP}");
        all += &wished(&[(path, &text)], "ConfigMap/shop/a", &two);
    }
    expect![[r#"
        a.yaml
        apiVersion: v1
        kind: ConfigMap
        metadata: {name: a, namespace: shop}
        data: &d {k: "2"}
        ---
        apiVersion: v1
        kind: Namespace
        metadata: {name: shop}
        refused: a.yaml:1: ConfigMap shop/a would be rendered differently than requested: edit the file and commit
    "#]].assert_eq(&all);
}
