//! Other files in ordinary repositories, and the encodings in which programs save files.

use expect_test::expect;

use super::*;

fn map(name: &str) -> String {
    format!("apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: {name}}}\n")
}

/// Compose files, editor settings and a Helm chart do not cause problems for the manifests.
#[test]
fn non_kubernetes_files_are_ignored() {
    check(
        &[
            ("a.yaml", &map("a")),
            ("chart/Chart.yaml", "apiVersion: v2\nname: web\nversion: 0.1.0\n"),
            ("chart/templates/a.yaml", "apiVersion: v1\nkind: {{ .Values.kind }}\n"),
            ("chart/values.yaml", "replicas: 2\n"),
            ("compose.yaml", "services: {web: {build: .}}\n"),
            ("catalog-info.yaml", "apiVersion: backstage.io/v1alpha1\nkind: Component\n"),
            ("package.json", r#"{"name": "shop"}"#),
        ],
        expect![[r#"
            ConfigMap default/a (a.yaml:1)
        "#]],
    );
}

/// What must not happen: a manifest that is silently ignored because of a small error.
#[test]
fn malformed_manifest_is_rejected_rather_than_ignored() {
    check(
        &[
            ("colon.yaml", "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a: b}\n"),
            ("lfs.yaml", "version https://git-lfs.github.com/spec/v1\noid sha256:0\nsize 3\n"),
            ("neither.yaml", "metadata: {name: a}\ndata: {a: b}\n"),
            ("template.yaml", "apiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: {{ .Name }}\n"),
            ("version.yaml", "apiversion: v1\nkind: ConfigMap\nmetadata: {name: a}\n"),
        ],
        expect![[r#"
            problem colon.yaml:3: invalid YAML (while parsing a flow mapping, did not find expected ',' or '}'): check the indentation, quotes and colons on this line and the line above
            problem lfs.yaml: is stored in Git LFS, so the repository contains only a pointer; commit the file itself (`git lfs untrack`, then `git add --renormalize`)
            problem neither.yaml:1: apiVersion and kind are required: add them, or list the file in .mainstayignore if it is not a Kubernetes object
            problem template.yaml:4: `{{` starts a template expression, but templates are not rendered: commit the rendered output, list the template in .mainstayignore, or quote the value
            problem version.yaml:1: apiversion: unknown field "apiversion": did you mean "apiVersion"?
        "#]],
    );
}

#[test]
fn overlays_producing_the_same_objects_are_reported_as_ambiguous() {
    let overlay = "resources: [../../base]\n";
    check(
        &[
            ("base/kustomization.yaml", "resources: [a.yaml, b.yaml]\n"),
            ("base/a.yaml", &map("a")),
            ("base/b.yaml", &map("b")),
            ("overlays/production/kustomization.yaml", overlay),
            ("overlays/staging/kustomization.yaml", overlay),
        ],
        expect![[r#"
            ConfigMap default/a (base/a.yaml:1)
            ConfigMap default/b (base/b.yaml:1)
            problem overlays/staging/kustomization.yaml:1: overlays/production and overlays/staging produce the same 2 objects (including ConfigMap default/a), and no setting selects one of them: sync one directory (`source.path: overlays/staging` in server.yaml, `--path` of `mainstay bootstrap`), add a kustomization.yaml at the root that references one, or list the others in .mainstayignore
        "#]],
    );
    check(
        &[
            ("a.yaml", &map("a")),
            ("web/kustomization.yaml", "resources: [a.yaml]\n"),
            ("web/a.yaml", &map("a")),
        ],
        expect![[r#"
            ConfigMap default/a (a.yaml:1)
            problem web/kustomization.yaml:1: a.yaml and web produce ConfigMap default/a, and no setting selects one of them: sync one directory (`source.path: web` in server.yaml, `--path` of `mainstay bootstrap`), add a kustomization.yaml at the root that references one, or list the others in .mainstayignore
        "#]],
    );
}

/// Patches for the objects of an unreadable base are not reported as separate problems.
#[test]
fn unavailable_remote_base_is_reported_as_a_single_error() {
    let patch = "- patch: |\n    apiVersion: v1\n    kind: ConfigMap\n    metadata: {name: far}\n";
    check(
        &[(
            "kustomization.yaml",
            &format!("resources: [github.com/team/app/deploy]\npatches:\n{patch}"),
        )],
        expect![[r#"
            problem kustomization.yaml:1: resources[0]: https://github.com/team/app?ref=//deploy is in another repository, which has not been fetched
        "#]],
    );
}

#[test]
fn missing_namespace_is_reported_once() {
    let inside = |name: &str| map(name).replace("}", ", namespace: shop}");
    check(
        &[("a.yaml", &inside("a")), ("b.yaml", &inside("b"))],
        expect![[r#"
            ConfigMap shop/a (a.yaml:1)
            ConfigMap shop/b (b.yaml:1)
            problem a.yaml:1: metadata.namespace: namespaces "shop" not found (used by 2 objects): add a Namespace to the repository
        "#]],
    );
}

/// Kubernetes ignores the namespace of a cluster-wide object, and kompose writes Namespaces with
/// one.
#[test]
fn namespace_field_of_a_cluster_scoped_object_is_ignored() {
    let namespace = "apiVersion: v1\nkind: Namespace\nmetadata: {name: shop, namespace: shop}\n";
    check(
        &[("a.yaml", namespace)],
        expect![[r#"
        Namespace shop (a.yaml:1)
    "#]],
    );
}

#[test]
fn crd_may_define_a_group_under_x_k8s_io() {
    let group = |text: &str| text.replace("fruit.example", "fruit.x-k8s.io");
    let plum =
        group("apiVersion: fruit.example/v1\nkind: Plum\nmetadata: {name: a}\nspec: {grams: 1}\n");
    let approved = "metadata:\n  name: plums.fruit.x-k8s.io\n  annotations: {api-approved.kubernetes.io: 'https://example.org/1'}\n";
    let kinds = group(PLUMS).replace("metadata: {name: plums.fruit.x-k8s.io}\n", approved);
    check(
        &[
            ("a.yaml", &plum),
            ("kinds.yaml", &kinds),
            (
                "psp.yaml",
                "apiVersion: policy/v1beta1\nkind: PodSecurityPolicy\nmetadata: {name: a}\n",
            ),
        ],
        expect![[r#"
            CustomResourceDefinition plums.fruit.x-k8s.io (kinds.yaml:1)
            Plum default/a (a.yaml:1)
            problem psp.yaml:2: kind: Unsupported value: "PodSecurityPolicy": removed from Kubernetes; remove this object and label the namespace with pod-security.kubernetes.io/enforce: baseline (or restricted) instead
        "#]],
    );
}

/// Values are read as in Kubernetes: `base64 FILE` breaks its lines, and a quoted string may end on
/// a later line.
#[test]
fn line_wrapped_base64_and_quoted_strings_parse_as_in_kubernetes() {
    let secret = "apiVersion: v1\nkind: Secret\nmetadata: {name: s}\ndata:\n  a: |\n    aGVs\n    bG8=\n  \
                  b: \"aGVs\\r\\nbG8=\"\n";
    let quoted = format!("{}data:\n  list: '[\n  ]'\n  more: \"a # b\n\n  c\"\n", map("q"));
    let files = [("q.yaml", quoted.as_str()), ("s.yaml", secret)];
    let found = rendered(&files);
    assert_eq!(found.problems, []);
    let data = |kind: &str, name: &str| {
        let key = Key::parse(&format!("{kind}/default/{name}")).unwrap();
        found.objects[&key].object.value()["data"].clone()
    };
    assert_eq!(data("Secret", "s"), serde_json::json!({"a": "aGVsbG8=", "b": "aGVsbG8="}));
    assert_eq!(data("ConfigMap", "q"), serde_json::json!({"list": "[ ]", "more": "a # b\nc"}));
}

#[test]
fn invalid_base64_in_a_secret_suggests_string_data() {
    let secret = "apiVersion: v1\nkind: Secret\nmetadata: {name: s}\ndata:\n  user: admin\n  word: s3cr3t!\n";
    check(
        &[("s.yaml", secret)],
        expect![[r#"
            problem s.yaml:5: data.user: invalid base64; use `stringData` for plain text
            problem s.yaml:6: data.word: invalid base64; use `stringData` for plain text
        "#]],
    );
}

/// What must not happen: a file from Windows that is rejected, or an invisible error without an
/// explanation.
#[test]
fn utf16_files_are_read_and_invisible_characters_are_explained() {
    let text = map("a").replace('\n', "\r\n");
    let little: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let big: Vec<u8> = text.encode_utf16().flat_map(u16::to_be_bytes).collect();
    let plain = render_file("a.yaml", map("a").as_bytes());
    for saved in [[b"\xff\xfe", little.as_slice()].concat(), [b"\xfe\xff", big.as_slice()].concat()]
    {
        assert_eq!(render_file("a.yaml", &saved), plain);
    }
    check(
        &[
            (
                "latin.yaml",
                "apiVersion: v1\nkind: ConfigMap\nmetadata:\n  name:\u{a0}a\n  labels: {a: b}\n",
            ),
            ("tab.yaml", "apiVersion: v1\nkind: ConfigMap\nmetadata:\n\tname: a\n"),
        ],
        expect![[r#"
            problem latin.yaml:4: character 8 on this line looks like a space but is U+00A0 (a no-break space or similar, common in web pages); replace it with a regular space
            problem tab.yaml:4: this line is indented with a tab: YAML only allows spaces
        "#]],
    );
}

#[test]
fn generator_warns_about_git_lfs_pointer_files() {
    let pointer = "version https://git-lfs.github.com/spec/v1\noid sha256:0\nsize 3\n";
    let build = "configMapGenerator: [{name: geo, files: [cities.bin]}]\n";
    check(
        &[("cities.bin", pointer), ("kustomization.yaml", build)],
        expect![[r#"
            ConfigMap default/geo-c7k6bb5fkk (kustomization.yaml:1)
            warning kustomization.yaml:1: configMapGenerator[0]: cities.bin is stored in Git LFS, so the repository contains only a pointer; commit the file itself (`git lfs untrack`, then `git add --renormalize`)
        "#]],
    );
}
