//! Files as input, objects and problems as output.

use std::{collections::BTreeSet, time::Duration};

use expect_test::{Expect, expect};
use model::GroupKind;
use proptest::prelude::*;

use super::*;

mod ordinary;

/// Maximum CPU time for any malicious file, in an unoptimized build.
const HOSTILE_SECONDS_MAX: u64 = 20;

fn rendered(files: &[(&str, &str)]) -> Rendered {
    render(files.iter().map(|(path, text)| (*path, text.as_bytes())), &Options::default())
}

fn check(files: &[(&str, &str)], expect: Expect) {
    let rendered = rendered(files);
    let mut text = String::new();
    for (key, object) in &rendered.objects {
        text.push_str(&format!("{key} ({}:{})\n", object.file, object.line));
    }
    for problem in &rendered.problems {
        text.push_str(&format!("problem {problem}\n"));
    }
    for warning in &rendered.warnings {
        text.push_str(&format!("warning {warning}\n"));
    }
    expect.assert_eq(&text);
}

const WEB: &str = "\
apiVersion: apps/v1
kind: Deployment
metadata:
  name: web
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers:
      - name: web
        image: web:1
";

#[test]
fn multi_document_yaml_lists_and_json_are_rendered() {
    check(
        &[
            (
                "apps/web.yaml",
                &format!(
                    "# comment\n---\n{WEB}---\n# nothing\n---\napiVersion: v1\nkind: Namespace\nmetadata: {{name: shop}}\n"
                ),
            ),
            (
                "apps/list.yml",
                "apiVersion: v1\nkind: List\nitems:\n- apiVersion: v1\n  kind: ConfigMap\n  metadata: {name: a, namespace: shop}\n- apiVersion: v1\n  kind: Secret\n  metadata: {name: b, namespace: shop}\n",
            ),
            (
                "apps/c.json",
                "{\n\t\"apiVersion\": \"v1\",\n\t\"kind\": \"ConfigMap\",\n\t\"metadata\": {\"name\": \"c\"}\n}\n",
            ),
            ("README.md", "# not read"),
            (".github/x.yaml", "not: read"),
            ("docs/x.yaml", "not: read"),
            (".mainstayignore", "# folders\ndocs/\n"),
        ],
        expect![[r#"
            ConfigMap default/c (apps/c.json:1)
            ConfigMap shop/a (apps/list.yml:4)
            Deployment default/web (apps/web.yaml:3)
            Namespace shop (apps/web.yaml:18)
            Secret shop/b (apps/list.yml:7)
        "#]],
    );
}

#[test]
fn every_error_is_reported_with_its_line() {
    check(
        &[(
            "web.yaml",
            "\
apiVersion: apps/v1
kind: Deployment
metadata:
  name: web
  lables: {app: web}
spec:
  replica: 2
  minReadySeconds: \"3\"
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: other}}
    spec:
      containers:
      - name: web
        image: web:1
        ports:
        - containerPort: 80
          prot: TCP
---
apiVersion: v1
kind: Service
metadata:
  name: web
spec:
  ports:
  - port: 70000
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: db}
---
apiVersion: extensions/v1beta1
kind: Deployment
metadata: {name: old}
---
hello: world
---
apiVersion: v1
kind: Node
metadata: {name: n1}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: lost, namespace: nowhere}
---
apiVersion: v1
kind: ConfigMap
metadata: {generateName: x-}
",
        )],
        expect![[r#"
            ConfigMap nowhere/lost (web.yaml:42)
            problem web.yaml:5: metadata.lables: unknown field "lables": did you mean "labels"?
            problem web.yaml:7: spec.replica: unknown field "replica": did you mean "replicas"?
            problem web.yaml:8: spec.minReadySeconds: expected integer, found string
            problem web.yaml:18: spec.template.spec.containers[0].ports[0].prot: unknown field "prot": did you mean "protocol"?
            problem web.yaml:26: spec.ports[0].port: Invalid value: 70000: must be between 1 and 65535, inclusive
            problem web.yaml:26: spec.ports[0].targetPort: Invalid value: 70000: must be between 1 and 65535, inclusive
            problem web.yaml:28: spec: Invalid value: null: either `defaultBackend` or `rules` must be specified
            problem web.yaml:32: apiVersion: Unsupported value: "extensions/v1beta1": Deployment has moved to apps/v1; use apiVersion: apps/v1
            problem web.yaml:36: apiVersion and kind are required: add them, or list the file in .mainstayignore if it is not a Kubernetes object
            problem web.yaml:39: kind: Forbidden: Node objects are created by the cluster: remove this one from the repository
            problem web.yaml:42: metadata.namespace: namespaces "nowhere" not found: add a Namespace to the repository
            problem web.yaml:48: metadata.generateName: Forbidden: a generated name would create a new object on every commit: set metadata.name
        "#]],
    );
}

/// The API accepts a kind whose controller does not exist yet; Git rejects it.
#[test]
fn unsupported_kinds_are_rejected_by_name() {
    check(
        &[(
            "shop.yaml",
            "\
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: 'system:reader'}
rules: [{apiGroups: [''], resources: [pods], verbs: [get]}]
---
apiVersion: v1
kind: ResourceQuota
metadata: {name: few}
spec: {hard: {pods: 5}}
---
apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata: {name: web}
spec: {nothing: true}
---
apiVersion: autoscaling/v2beta2
kind: HorizontalPodAutoscaler
metadata: {name: web}
---
apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata: {name: data}
---
apiVersion: v1
kind: PodTemplate
metadata: {name: fast}
---
apiVersion: certificates.k8s.io/v1
kind: CertificateSigningRequest
metadata: {name: mine}
",
        )],
        expect![[r#"
            ResourceQuota default/few (shop.yaml:6)
            Role default/system:reader (shop.yaml:1)
            problem shop.yaml:12: kind: Unsupported value: "CSIDriver": CSI drivers are not supported yet; remove the driver, and use the built-in local volumes, or `nfs:` volumes, which need no driver
            problem shop.yaml:16: apiVersion: Unsupported value: "autoscaling/v2beta2": HorizontalPodAutoscaler has moved to autoscaling/v2; use apiVersion: autoscaling/v2
            problem shop.yaml:21: kind: Unsupported value: "CSIDriver": CSI drivers are not supported yet; remove the driver, and use the built-in local volumes, or `nfs:` volumes, which need no driver
            problem shop.yaml:25: kind: Unsupported value: "PodTemplate": v1 PodTemplate is not supported yet
            problem shop.yaml:29: kind: Forbidden: CertificateSigningRequest objects are created by the cluster: remove this one from the repository
        "#]],
    );
}

/// Old API versions, which many web pages still show, are converted; the warning names the place in
/// the file.
#[test]
fn ingresses_of_older_versions_are_taken_with_a_warning() {
    check(
        &[(
            "web.yaml",
            "\
apiVersion: extensions/v1beta1
kind: Ingress
metadata: {name: web}
spec:
  rules:
  - http:
      paths:
      - path: /
        backend: {serviceName: web, servicePort: 80}
      - path: x
        backend: {serviceName: web, servicePort: 80}
---
apiVersion: networking.k8s.io/v1beta1
kind: Ingress
metadata: {name: good}
spec:
  backend: {serviceName: web, servicePort: 80}
",
        )],
        expect![[r#"
            Ingress default/good (web.yaml:13)
            problem web.yaml:10: spec.rules[0].http.paths[1].path: Invalid value: "x": must be an absolute path
            warning web.yaml:1: apiVersion: "extensions/v1beta1": this Ingress was converted to networking.k8s.io/v1; use apiVersion: networking.k8s.io/v1 with pathType and backend.service
            warning web.yaml:13: apiVersion: "networking.k8s.io/v1beta1": this Ingress was converted to networking.k8s.io/v1; use apiVersion: networking.k8s.io/v1 with pathType and backend.service
        "#]],
    );
}

/// A definition of the kind Plum.
const PLUMS: &str = "\
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: plums.fruit.example}
spec:
  group: fruit.example
  scope: Namespaced
  names: {kind: Plum, plural: plums, singular: plum, listKind: PlumList}
  versions:
  - name: v1
    served: true
    storage: true
    schema:
      openAPIV3Schema:
        type: object
        properties:
          spec:
            type: object
            required: [grams]
            properties: {grams: {type: integer, minimum: 1}, ripe: {type: boolean, default: false}}
";

#[test]
fn custom_resources_are_validated_against_their_crd() {
    let plum = |name: &str, rest: &str| {
        format!("apiVersion: fruit.example/v1\nkind: Plum\nmetadata: {{name: {name}}}\n{rest}---\n")
    };
    let good = plum("a", "spec: {grams: 20}\nstatus: {eaten: true}\n");
    let bad =
        plum("light", "spec:\n  grams: 0\n") + &plum("typo", "spec:\n  grams: 1\n  ripa: true\n");
    let twice = plum("a", "spec: {grams: 21}\n");
    let other = "apiVersion: fruit.example/v2\nkind: Plum\nmetadata: {name: p}\n---\n\
                 apiVersion: fruit.example/v1\nkind: Pear\nmetadata: {name: p}\n";
    let list = "apiVersion: v1\nkind: List\nitems:\n- apiVersion: fruit.example/v1\n  kind: Plum\n  \
                metadata:\n    generateName: p-\n  spec: {grams: 1}\n";
    check(
        &[
            // An object in a file before that of its definition is validated by the definition.
            ("a.yaml", &good),
            ("bad.yaml", &bad),
            ("kinds.yaml", PLUMS),
            ("list.yaml", list),
            ("other.yaml", other),
            ("twice.yaml", &twice),
        ],
        expect![[r#"
            CustomResourceDefinition plums.fruit.example (kinds.yaml:1)
            Plum default/a (a.yaml:1)
            problem bad.yaml:5: spec.grams: Invalid value: 0: spec.grams in body should be greater than or equal to 1
            problem bad.yaml:12: spec.ripa: unknown field "ripa": did you mean "ripe"?
            problem list.yaml:7: metadata.generateName: Forbidden: a generated name would create a new object on every commit: set metadata.name
            problem other.yaml:2: kind: Unsupported value: "Plum": fruit.example/v2 has no kind Plum
            problem other.yaml:6: kind: Unsupported value: "Pear": no CustomResourceDefinition defines this kind in fruit.example/v1: add one to the repository
            problem twice.yaml:1: metadata.name: Plum default/a is already defined at a.yaml:1: keep one of the two
        "#]],
    );
    let ripe = super::render(
        [("a.yaml", good.as_bytes()), ("kinds.yaml", PLUMS.as_bytes())],
        &Options::default(),
    );
    let found = ripe.objects.values().find(|o| o.file == "a.yaml").unwrap();
    assert_eq!(found.object.value()["spec"], serde_json::json!({"grams": 20, "ripe": false}));
    assert_eq!(found.object.value().get("status"), None);
}

/// Not all groups below k8s.io belong to Kubernetes itself: Gateway API, snapshots and others are
/// custom.
#[test]
fn crd_may_define_a_group_under_k8s_io() {
    let definition = PLUMS
        .replace("metadata: {name: plums.fruit.example}", "metadata:\n  name: plums.fruit.x-k8s.io")
        .replace("fruit.example", "fruit.networking.k8s.io")
        .replace(
            "name: plums.fruit.x-k8s.io",
            "name: plums.fruit.networking.k8s.io\n  \
             annotations: {api-approved.kubernetes.io: unapproved}",
        );
    let object = |version: &str, kind: &str| {
        format!("apiVersion: {version}\nkind: {kind}\nmetadata: {{name: a}}\nspec: {{grams: 1}}\n")
    };
    check(
        &[
            ("kinds.yaml", &definition),
            ("plum.yaml", &object("fruit.networking.k8s.io/v1", "Plum")),
            ("review.yaml", &object("authentication.k8s.io/v1", "TokenReview")),
            ("typo.yaml", &object("networking.k8s.io/v1", "Ingres")),
            ("undefined.yaml", &object("snapshot.storage.k8s.io/v1", "VolumeSnapshot")),
        ],
        expect![[r#"
            CustomResourceDefinition plums.fruit.networking.k8s.io (kinds.yaml:1)
            Plum default/a (plum.yaml:1)
            problem review.yaml:2: kind: Unsupported value: "TokenReview": authentication.k8s.io/v1 TokenReview is not supported yet
            problem typo.yaml:2: kind: Unsupported value: "Ingres": networking.k8s.io/v1 has no kind Ingres
            problem undefined.yaml:2: kind: Unsupported value: "VolumeSnapshot": no CustomResourceDefinition defines this kind in snapshot.storage.k8s.io/v1: add one to the repository
        "#]],
    );
}

#[test]
fn yaml_errors_and_duplicate_keys_are_reported_with_their_line() {
    check(
        &[
            (
                "double.yaml",
                "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a}\ndata:\n  a: b\n  a: c\n",
            ),
            ("tab.yaml", "apiVersion: v1\nkind: ConfigMap\nmetadata:\n\tname: a\n"),
            (
                "bool.yaml",
                "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: on}\ndata:\n  a: yes\n",
            ),
            (
                "merge.yaml",
                "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: m, annotations: &a {x: \"1\"}}\ndata: {<<: *a}\n",
            ),
            ("anchor.yaml", "apiVersion: v1\nkind: *nothing\n"),
            ("chart/Chart.yaml", "name: a\n"),
            ("empty.yaml", "\n# nothing\n"),
            ("scalar.yaml", "just text\n"),
        ],
        expect![[r#"
            ConfigMap default/a (double.yaml:1)
            ConfigMap default/m (merge.yaml:1)
            problem anchor.yaml:2: unknown anchor: it is not defined earlier in the document; write out the value
            problem bool.yaml:3: metadata.name: expected string, found boolean: put it in quotes
            problem bool.yaml:5: data.a: expected string, found boolean: put it in quotes
            problem tab.yaml:4: this line is indented with a tab: YAML only allows spaces
            warning double.yaml:6: the key "a" is duplicated: remove one; the last one takes precedence
        "#]],
    );
}

/// A SealedSecret becomes the Secret that its controller would make, still sealed; in a cluster
/// with the controller's definition, it is left to the controller.
#[test]
fn sealed_secret_renders_as_a_secret_unless_its_crd_is_present() {
    let whole = |spec: &str| {
        let text = format!(
            "apiVersion: bitnami.com/v1alpha1\nkind: SealedSecret\nmetadata: {{name: a}}\nspec: {spec}\n"
        );
        let mut manifests = Manifests::default();
        let file = std::sync::Arc::new(render_file("a.yaml", text.as_bytes()));
        manifests.put(file, &mut BTreeSet::new());
        manifests.with_custom(&kinds::Kinds::default(), &mut BTreeSet::new())
    };
    let definition = "apiVersion: apiextensions.k8s.io/v1\nkind: CustomResourceDefinition\nmetadata: \
                      {name: sealedsecrets.bitnami.com}\nspec:\n  group: bitnami.com\n  scope: \
                      Namespaced\n  names: {kind: SealedSecret, plural: sealedsecrets, singular: \
                      sealedsecret, listKind: SealedSecretList}\n  versions: [{name: v1alpha1, \
                      served: true, storage: true, schema: {openAPIV3Schema: {type: object, \
                      x-kubernetes-preserve-unknown-fields: true}}}]\n";
    let own =
        "apiVersion: bitnami.com/v1alpha1\nkind: SealedSecret\nmetadata: {name: a}\nspec: {}\n";
    let files = [("a.yaml", own.as_bytes()), ("crd.yaml", definition.as_bytes())];
    let kinds = |files: &[(&str, &[u8])]| -> Vec<String> {
        let rendered = render(files.iter().copied(), &Options::default());
        assert_eq!(rendered.problems, []);
        rendered.objects.keys().map(|key| key.kind.kind.to_string()).collect()
    };
    assert_eq!(kinds(&files[..1]), ["Secret"]);
    assert!(kinds(&files).contains(&"SealedSecret".to_owned()));
    let made = whole(
        "{encryptedData: {k: QUJD}, template: {type: example.org/t, immutable: true, metadata: \
         {labels: {a: b}, annotations: {c: d}}, data: {plain: text}}}",
    );
    assert_eq!(made.problems(&Options::default()), []);
    let secret = made.object(&Key::parse("Secret/default/a").unwrap()).unwrap().object;
    let value = secret.value();
    assert_eq!((&value["type"], &value["immutable"]), (&"example.org/t".into(), &true.into()));
    assert_eq!(value["metadata"]["labels"]["a"], "b");
    assert_eq!(value["metadata"]["annotations"]["c"], "d");
    assert_eq!(value["data"]["plain"], "dGV4dA==");
    assert_eq!(model::Seal::of(&secret).unwrap().controller, Some(model::SealScope::Strict));
    for (spec, why) in [
        ("{encryptedData: {k: '%'}}", "a.yaml:4: spec.encryptedData.k: expected base64"),
        ("{data: QUJD}", "a.yaml:4: spec.data: sealed by a version older than 0.7: seal it again"),
        (
            "{template: {data: {k: '{{ .a }}'}}}",
            "a.yaml:4: spec.template.data.k: templates are not supported: seal the complete value",
        ),
    ] {
        let problems = whole(spec).problems(&Options::default());
        assert_eq!(problems.iter().map(ToString::to_string).collect::<Vec<_>>(), [why]);
    }
}

/// For a duplicate key, the last value takes precedence, as in kubectl, with a warning. In a sealed
/// file, a duplicate key is an error.
#[test]
fn duplicate_key_warns_and_the_last_value_wins() {
    let text = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a}\ndata:\n  a: one\n  a: two\n";
    let result = render_file("a.yaml", text.as_bytes());
    assert_eq!(result.problems, []);
    assert_eq!(result.objects[0].object.value()["data"]["a"], "two");
    assert_eq!((result.warnings.len(), result.warnings[0].line), (1, 6));
    let sealed = text.replace("two", "ENC[AES256_GCM,data:x]");
    assert!(render_file("a.yaml", sealed.as_bytes()).problems[0].message.contains("is duplicated"));
    // The problem reports the line of the value that takes precedence.
    let wrong = render_file("a.yaml", text.replace("two", "3").as_bytes());
    assert_eq!((wrong.problems.len(), wrong.problems[0].line), (1, 6), "{:?}", wrong.problems);
}

#[test]
fn object_defined_twice_is_rejected() {
    let map = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a}\n";
    check(
        &[("a.yaml", map), ("b.yaml", map)],
        expect![[r#"
        ConfigMap default/a (a.yaml:1)
        problem b.yaml:1: metadata.name: ConfigMap default/a is already defined at a.yaml:1: keep one of the two
    "#]],
    );
}

#[test]
fn namespace_that_exists_only_in_the_cluster_is_accepted() {
    let map = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a, namespace: shop}\n";
    let file = render_file("a.yaml", map.as_bytes());
    let options = Options { live_namespaces: ["shop".to_owned()].into() };
    assert_eq!(combine([&file], &options).problems, []);
    assert_eq!(combine([&file], &Options::default()).problems.len(), 1);
}

/// Exports of live objects may be committed: fields that the cluster wrote are dropped, and change
/// no digest.
#[test]
fn server_managed_fields_do_not_change_the_digest() {
    let plain = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a}\n";
    let export = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a, namespace: default, uid: u, \
                  resourceVersion: \"7\", creationTimestamp: \"2026-01-01T00:00:00Z\"}\n";
    let digest = |text: &str| render_file("a.yaml", text.as_bytes()).objects[0].digest;
    assert_eq!(digest(plain), digest(export));
}

/// The CPU time of this thread, which does not depend on other processes.
fn busy() -> Duration {
    #[expect(clippy::disallowed_methods, reason = "the test bounds the time")]
    let stat = std::fs::read_to_string("/proc/thread-self/schedstat").unwrap();
    Duration::from_nanos(stat.split(' ').next().unwrap().parse().unwrap())
}

fn hostile(name: &str, bytes: &[u8]) {
    let start = busy();
    let result = render_file("bad.yaml", bytes);
    let took = busy() - start;
    assert!(result.foreign || !result.problems.is_empty(), "{name}: no problem");
    assert!(result.objects.is_empty(), "{name}");
    assert!(took < Duration::from_secs(HOSTILE_SECONDS_MAX), "{name}: {took:?}");
}

#[test]
fn pathological_files_are_rejected_quickly() {
    let mut bomb = String::from("a0: &a0 [x,x,x,x,x,x,x,x,x]\n");
    for i in 1..12 {
        let before = format!("*a{}", i - 1);
        bomb.push_str(&format!("a{i}: &a{i} [{}]\n", vec![before; 9].join(",")));
    }
    hostile("alias bomb", bomb.as_bytes());
    hostile("alias bomb in a manifest", format!("apiVersion: v1\n{bomb}").as_bytes());
    let merges: String = (1..2000).map(|i| format!("m{i}: {{<<: *m{}}}\n", i - 1)).collect();
    hostile("merge chain", merges.as_bytes());
    hostile("flow depth", "[".repeat(100_000).as_bytes());
    hostile("map depth", "{a: ".repeat(100_000).as_bytes());
    hostile("block depth", "- ".repeat(100_000).as_bytes());
    let steps: String = (0..1500).map(|i| format!("{}a:\n", " ".repeat(i))).collect();
    hostile("indented depth", steps.as_bytes());
    hostile("100 MB", &vec![b'a'; 100 << 20]);
    hostile("not UTF-8", b"apiVersion: v1\nkind: \xff\xfe\n");
    hostile("NUL", b"apiVersion: v1\nkind: \0\n");
    hostile("documents", "---\na\n".repeat(20_000).as_bytes());
    hostile("quotes", "\"".repeat(1_000_001).as_bytes());
    hostile("keys", "? ".repeat(100_000).as_bytes());
    hostile("anchors", "&a ".repeat(100_000).as_bytes());
    hostile("directives", "%YAML 9.9\n".repeat(100_000).as_bytes());
    let wide: String = (0..140_000).map(|i| format!("k{i}: x\n")).collect();
    hostile("wide map", wide.as_bytes());
    hostile("wide list", "- x\n".repeat(750_000).as_bytes());
    hostile("long scalar", format!("a: {}", "x".repeat(3_000_000)).as_bytes());
    let same = "apiVersion: v1\nkind: Pod\nmetadata: {nam: 1}\nspec: {x: 1, y: 2}\n---\n";
    hostile("many problems", same.repeat(3_000).as_bytes());
}

#[test]
fn errors_per_file_are_capped_at_100() {
    let bad = "metadata: {name: a}\n---\n".repeat(500);
    let result = render_file("a.yaml", bad.as_bytes());
    assert_eq!(result.problems.len(), 101);
    assert_eq!(result.problems[100].message, "and 400 more in this file");
}

fn keys(names: &[&str]) -> BTreeSet<Key> {
    names.iter().map(|n| Key::parse(n).unwrap()).collect()
}

fn prune(
    live: &BTreeSet<Key>,
    wanted: &BTreeSet<Key>,
    trailers: &[(String, String)],
    options: PruneOptions,
) -> Result<Vec<Key>, Problem> {
    let keys = live.difference(wanted).cloned().collect();
    prune_guard(
        Deletions { keys, ..Deletions::default() },
        live.len(),
        wanted.len(),
        trailers,
        options,
    )
}

#[test]
fn pruning_an_object_with_data_needs_approval() {
    let keys: Vec<Key> = keys(&["StatefulSet.apps/a/db"]).into_iter().collect();
    let guard = |with_data: &[Key]| {
        let with_data =
            with_data.iter().map(|key| (key.clone(), "all of its contents".into())).collect();
        let gone = Deletions { keys: keys.clone(), with_data };
        prune_guard(gone, 9, 8, &[], PruneOptions::default())
    };
    assert_eq!(guard(&[]), Ok(keys.clone()));
    let refused = guard(&keys).unwrap_err().to_string();
    assert!(refused.contains("deletes StatefulSet a/db and all of its contents"), "{refused}");
}

#[test]
fn pruning_a_namespace_needs_approval_and_an_empty_tree_never_prunes() {
    let live = keys(&["ConfigMap/a/1", "ConfigMap/a/2", "Pod/a/3", "Namespace//a"]);
    let guard = |wanted: &[&str], trailers: &[(&str, &str)]| {
        let trailers: Vec<(String, String)> =
            trailers.iter().map(|(k, v)| ((*k).into(), (*v).into())).collect();
        match prune(&live, &keys(wanted), &trailers, PruneOptions::default()) {
            Ok(gone) => gone.iter().map(Key::to_path).collect::<Vec<_>>().join(" "),
            Err(problem) => format!("refused: {problem}"),
        }
    };
    let yes = [("prune-approved", "Yes")];
    let all = [
        guard(&["Namespace//a", "ConfigMap/a/1"], &[]),
        guard(&["ConfigMap/a/1", "ConfigMap/a/2", "Pod/a/3"], &[]),
        guard(&["ConfigMap/a/1"], &yes),
        guard(&[], &[]),
        guard(&[], &yes),
    ];
    expect![[r#"
        Pod/a/3 ConfigMap/a/2
        refused: the commit deletes Namespace a and all of its contents: if that is intended, add the trailer "Prune-Approved: yes" to the commit message, or run `mainstay approve` after the push
        Pod/a/3 ConfigMap/a/2 Namespace//a
        refused: the commit contains no objects, but the cluster has 4: a commit without manifests never triggers pruning; check the branch and path, or delete the objects individually
        refused: the commit contains no objects, but the cluster has 4: a commit without manifests never triggers pruning; check the branch and path, or delete the objects individually"#]].assert_eq(&all.join("\n"));
}

#[test]
fn prune_approved_trailer_accepts_common_forms_of_yes() {
    let live = keys(&["Namespace//a", "Namespace//b"]);
    let guard = |answer: &str| {
        let trailers = [("Prune-Approved".to_owned(), answer.to_owned())];
        prune(&live, &keys(&["Namespace//a"]), &trailers, PruneOptions::default())
    };
    for answer in ["yes", "YES", " Yes. ", "y", "true", "OK", "ok!", "\"yes\"", "Approved"] {
        assert!(guard(answer).is_ok(), "{answer}");
    }
    for answer in ["no", "", "not yes", "yesterday", "false", "0"] {
        assert!(guard(answer).is_err(), "{answer}");
    }
    let refused = guard("maybe").unwrap_err().to_string();
    expect![[r#"the commit deletes Namespace b and all of its contents: the trailer says "Prune-Approved: maybe", which approves nothing; write "Prune-Approved: yes" in the commit message if the deletion is intended"#]]
        .assert_eq(&refused);
}

#[test]
fn pruning_more_than_half_of_the_objects_is_refused() {
    let live: BTreeSet<Key> =
        (0..20).map(|i| Key::new(GroupKind::new("", "ConfigMap"), "a", &i.to_string())).collect();
    let kept = |n: usize| live.iter().take(n).cloned().collect::<BTreeSet<_>>();
    let options = PruneOptions::default();
    assert_eq!(prune(&live, &kept(10), &[], options).unwrap().len(), 10);
    assert!(prune(&live, &kept(9), &[], options).is_err());
    let off = PruneOptions { disabled: true, ..options };
    assert_eq!(prune(&live, &kept(9), &[], off).unwrap(), []);
}

#[test]
fn ignore_rules_and_file_names_decide_what_is_a_manifest() {
    let ignore = Ignore::parse(b"# c\nvalues*.yaml\n/charts/x\nci/\n");
    for (path, read) in [
        ("a.yaml", true),
        ("a/b.YML", true),
        ("a.json", true),
        ("a.txt", false),
        (".hidden/a.yaml", false),
        ("a/values-prod.yaml", false),
        ("charts/x/a.yaml", false),
        ("other/charts/x/a.yaml", true),
        ("ci/a.yaml", false),
        ("deep/ci/a.yaml", false),
        ("ci.yaml", true),
        ("a/Kustomization", true),
    ] {
        assert_eq!(ignore.is_manifest(path), read, "{path}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 300,
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    /// Every input gives a result.
    #[test]
    fn arbitrary_bytes_render_without_panicking(bytes in proptest::collection::vec(any::<u8>(), 0..400)) {
        let result = render_file("a.yaml", &bytes);
        prop_assert!(result.problems.len() <= 101);
    }

    /// A manifest with damaged bytes reaches more of the code than random bytes.
    #[test]
    fn corrupted_manifest_renders_without_panicking(
        at in 0..WEB.len(),
        cut in 0..20usize,
        put in "[-:{}\\[\\]&*!|>'\"%@`a0 \n\t]{0,6}",
    ) {
        let end = (at + cut).min(WEB.len());
        let text = format!("{}{put}{}", &WEB[..at], &WEB[end..]);
        let result = render_file("a.yaml", text.as_bytes());
        let combined = combine([&result], &Options::default());
        prop_assert!(combined.problems.iter().all(|p| p.file == "a.yaml"));
    }

    /// Manifests that are updated file by file equal manifests that are built at once.
    #[test]
    fn incrementally_updated_manifests_equal_a_full_rebuild(
        steps in proptest::collection::vec((0..6usize, proptest::option::of(0..8usize)), 1..24),
    ) {
        let (mut manifests, mut last) = (Manifests::default(), std::collections::BTreeMap::new());
        for (file, content) in steps {
            let path = format!("{file}.yaml");
            let before = manifests.clone();
            let mut touched = BTreeSet::new();
            match content {
                Some(content) => {
                    let result = render_file(&path, variant(content).as_bytes());
                    manifests.put(result.clone().into(), &mut touched);
                    last.insert(path, result);
                }
                None => {
                    manifests.remove(&path, &mut touched);
                    last.remove(&path);
                }
            }
            let whole = combine(last.values(), &Options::default());
            let objects: std::collections::BTreeMap<_, _> =
                manifests.objects().map(|(k, o)| (k.clone(), o)).collect();
            prop_assert_eq!(&objects, &whole.objects);
            prop_assert_eq!(manifests.len(), whole.objects.len());
            prop_assert_eq!(manifests.problems(&Options::default()), whole.problems);
            prop_assert_eq!(manifests.warnings(), whole.warnings);
            let of_kind = |kind: &GroupKind| objects.keys().filter(|k| k.kind == *kind).count();
            prop_assert!(manifests.kinds().all(|(k, n)| n > 0 && of_kind(k) as u64 == n));
            let differ = |k: &&Key| manifests.object(k) != before.object(k);
            let keys: BTreeSet<Key> =
                manifests.objects().chain(before.objects()).map(|(k, _)| k.clone()).collect();
            prop_assert!(keys.iter().filter(differ).all(|k| touched.contains(k)));
        }
    }
}

/// Files with the same objects, also twice in one file, without a namespace, or with invalid YAML.
fn variant(number: usize) -> String {
    let map = |name: &str, namespace: &str| {
        format!(
            "apiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: {name}\n  namespace: {namespace}\n---\n"
        )
    };
    match number {
        0 => map("a", "default"),
        1 => map("a", "default") + &map("b", "default"),
        2 => map("b", "default") + &map("b", "default"),
        3 => map("a", "shop"),
        4 => "apiVersion: v1\nkind: Namespace\nmetadata:\n  name: shop\n".to_owned(),
        5 => "a: [".to_owned(),
        6 => map("c", "default") + "apiVersion: v1\nkind: ConfigMap\nmetadata: {nam: x}\n",
        _ => String::new(),
    }
}

#[test]
fn manifest_without_replicas_leaves_them_unmanaged() {
    let text = |kind: &str, spec: &str| {
        format!(
            "apiVersion: apps/v1\nkind: {kind}\nmetadata: {{name: web}}\nspec:\n{spec}  selector: \
             {{matchLabels: {{app: web}}}}\n  template:\n    metadata: {{labels: {{app: web}}}}\n    \
             spec: {{containers: [{{name: web, image: 'web:1'}}]}}\n"
        )
    };
    let open = |text: &str| render_file("a.yaml", text.as_bytes()).objects[0].open;
    assert!(open(&text("Deployment", "")));
    assert!(open(&text("Deployment", "  replicas: null\n")));
    assert!(!open(&text("Deployment", "  replicas: 1\n")));
    assert!(open(&text("ReplicaSet", "")));
    assert!(!open("apiVersion: v1\nkind: ConfigMap\nmetadata: {name: m}\n"));
}

#[test]
fn ciphertext_never_becomes_a_value() {
    const CIPHERTEXT: &str = "ENC[AES256_GCM,data:eA==,iv:eA==,tag:eA==,type:str]";
    let secret = |data: &str| {
        format!("apiVersion: v1\nkind: Secret\nmetadata: {{name: db}}\nstringData:\n  {data}\n")
    };
    let patch = secret(&format!("password: {CIPHERTEXT}"));
    let with_patch = |patch: &str, expect| {
        let base = secret("user: shop");
        let overlay = "resources: [db.yaml]\npatches: [{path: password.yaml}]\n";
        check(
            &[("db.yaml", &base), ("kustomization.yaml", overlay), ("password.yaml", patch)],
            expect,
        );
    };
    with_patch(
        &format!("{patch}sops: {{mac: x}}\n"),
        expect![[r#"
        problem kustomization.yaml:2: patches[0]: password.yaml is encrypted, and patches cannot be decrypted: put the whole Secret into one encrypted file, and list that in resources instead of the Secret of the base
    "#]],
    );
    with_patch(
        &patch,
        expect![[r#"
        problem db.yaml:4: stringData.password: is encrypted, but its file has no sops block, so the ciphertext would be the value: restore the block, or write the value again and seal the file (as rendered by kustomization.yaml)
    "#]],
    );
    let web = format!("{WEB}        env: [{{name: A, value: '{CIPHERTEXT}'}}]\n");
    check(
        &[("web.yaml", &web)],
        expect![[r#"
        problem web.yaml:13: spec.template.spec.containers[0].env[0].value: is encrypted, but its file has no sops block, so the ciphertext would be the value: restore the block, or write the value again and seal the file
    "#]],
    );
}

#[test]
fn hooks_with_a_generated_name_get_stable_and_distinct_names() {
    let hook = |phase: &str| {
        format!(
            "apiVersion: batch/v1\nkind: Job\nmetadata:\n  generateName: migrate-\n  \
             annotations: {{argocd.argoproj.io/hook: {phase}}}\n\
             spec: {{template: {{spec: {{restartPolicy: Never, containers: [{{name: c, image: m}}]}}}}}}\n---\n"
        )
    };
    check(
        &[("hooks.yaml", &(hook("PreSync") + &hook("PostSync")))],
        expect![[r#"
        Job default/migrate-61ba9 (hooks.yaml:8)
        Job default/migrate-b7d82 (hooks.yaml:1)
    "#]],
    );
}

#[test]
fn word_that_overflows_a_number_is_a_string() {
    let documents =
        yaml::read("größe: 1\nä: {tag: 12e4567, other: [1e3, 9e99999]}\n".as_bytes()).ok().unwrap();
    assert_eq!(
        documents[0].value["ä"],
        serde_json::json!({ "tag": "12e4567", "other": [1000.0, "9e99999"] })
    );
}
