//! Properties that tests/kustomize does not compare with kubectl: the rendered directories, the
//! origins of objects, and the limits.

use std::collections::BTreeMap;

use expect_test::{Expect, expect};

use super::*;
use crate::{Options, render};

const MAP: &str = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a}\n";

/// Renders a repository, and compares the objects and problems.
fn check(files: &[(&str, &str)], expected: Expect) {
    let files = files.iter().map(|(path, text)| (*path, text.as_bytes()));
    let rendered = render(files, &Options::default());
    let mut text = String::new();
    for (key, found) in &rendered.objects {
        let made_by = found.made_by.as_ref().map_or(String::new(), |by| format!(" by {by}"));
        text.push_str(&format!("{key} {}:{}{made_by}\n", found.file, found.line));
    }
    rendered.problems.iter().for_each(|p| text.push_str(&format!("problem {p}\n")));
    rendered.warnings.iter().for_each(|p| text.push_str(&format!("warning {p}\n")));
    expected.assert_eq(&text);
}

/// A base is never rendered as a root, and no directory is silently skipped.
#[test]
fn only_kustomizations_not_included_by_others_are_rendered_as_roots() {
    let roots = |files: &[(&str, &str)]| {
        let mut layout = Layout::default();
        for (path, text) in files {
            layout.put(path, text.as_bytes());
        }
        let roots: Vec<String> = layout.roots().iter().map(ToString::to_string).collect();
        roots.join(" ")
    };
    let file = "kustomization.yaml";
    let component = "kind: Component\nresources: []\n";
    for (files, wanted) in [
        // The kustomization at the top includes everything.
        (vec![("kustomization.yaml", "resources: [a]"), ("a/kustomization.yaml", "b: c")], ""),
        // Bases and components are rendered only as parts of others.
        (
            vec![
                ("base/kustomization.yaml", "resources: [x.yaml]"),
                ("parts/p/kustomization.yaml", component),
                ("prod/kustomization.yml", "resources: [../base]\ncomponents: [../parts/p]"),
                ("test/Kustomization", "bases: [../base/]"),
            ],
            "prod test",
        ),
        // Directories below a kustomization belong to it.
        (
            vec![
                ("app/kustomization.yaml", "resources: [web]"),
                ("app/web/kustomization.yaml", "resources: [x.yaml]"),
                ("app/old/kustomization.yaml", "resources: [x.yaml]"),
            ],
            "app",
        ),
        // A directory that is named only by a directory which is not rendered: it is rendered
        // itself.
        (
            vec![
                ("app/kustomization.yaml", "resources: [x.yaml]"),
                ("app/old/kustomization.yaml", "resources: [../../lib]"),
                ("lib/kustomization.yaml", "resources: [x.yaml]"),
            ],
            "app lib",
        ),
        // A cycle is rendered, so that it is reported.
        (
            vec![
                ("a/kustomization.yaml", "resources: [../b]"),
                ("b/kustomization.yaml", "resources: [../a]"),
            ],
            "a",
        ),
        // A component that no kustomization names.
        (vec![("parts/p/kustomization.yaml", component)], "parts/p"),
        // Not YAML: rendering reports that.
        (vec![("a/kustomization.yaml", "a: [b")], "a"),
    ] {
        assert_eq!(roots(&files), wanted, "{files:?}");
    }
    let mut layout = Layout::default();
    assert!(layout.put("a/kustomization.yaml", b"resources: []"));
    assert!(!layout.put("a/kustomization.yml", b"resources: []"));
    let plain = ["b/x.yaml", "x.yaml", "a/x.yaml", "a/b/c/x.yaml"].map(|p| layout.is_plain(p));
    assert_eq!(plain, [true, true, false, false]);
    assert!(!layout.remove(&format!("a/{file}")) && layout.remove("a/kustomization.yml"));
    assert!(layout.is_empty() && layout.is_plain("a/x.yaml") && !layout.remove("c/Kustomization"));
}

#[test]
fn objects_record_their_file_line_and_kustomization() {
    check(
        &[
            ("plain.yaml", "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: plain}\n"),
            ("base/kustomization.yaml", "resources: [all.yaml, list.yaml]\n"),
            ("base/all.yaml", &format!("# a comment\n{MAP}---\n{}", MAP.replace(": a}", ": b}"))),
            (
                "base/list.yaml",
                "kind: List\napiVersion: v1\nitems:\n- apiVersion: v1\n  kind: ConfigMap\n  \
                 metadata: {name: l}\n",
            ),
            ("base/unused.yaml", &MAP.replace(": a}", ": unused}")),
            (
                "prod/kustomization.yaml",
                "namespace: kube-public\nresources:\n- ../base\nconfigMapGenerator:\n- name: one\n  \
                 literals: [a=b]\n- name: two\n  options: {disableNameSuffixHash: true}\n",
            ),
        ],
        expect![[r#"
            ConfigMap default/plain plain.yaml:1
            ConfigMap kube-public/a base/all.yaml:2 by prod/kustomization.yaml
            ConfigMap kube-public/b base/all.yaml:6 by prod/kustomization.yaml
            ConfigMap kube-public/l base/list.yaml:1 by prod/kustomization.yaml
            ConfigMap kube-public/one-4h2mbtbbt6 prod/kustomization.yaml:5 by prod/kustomization.yaml
            ConfigMap kube-public/two prod/kustomization.yaml:7 by prod/kustomization.yaml
        "#]],
    );
}

#[test]
fn errors_point_to_the_file_and_line_that_define_the_object() {
    check(
        &[
            ("base/kustomization.yaml", "resources: [a.yaml]\nsecretGenerator:\n- name: UPPER\n"),
            (
                "base/a.yaml",
                "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a}\ndata:\n  x: 5\n",
            ),
            ("one/kustomization.yaml", "resources: [../base]\nnameSuffix: -one\n"),
            ("two/kustomization.yaml", "resources: [../base, ../gone]\nnameSuffix: -two\n"),
            ("part/kustomization.yaml", "kind: Component\nnamePrefix: a-\n"),
        ],
        expect![[r#"
            problem base/a.yaml:5: data.x: expected string, found integer: put it in quotes (as rendered by one/kustomization.yaml)
            problem base/kustomization.yaml:3: metadata.name: Invalid value: "UPPER-one-8226t8dd99": a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '-' or '.', and must start and end with an alphanumeric character (e.g. 'example.com', regex used for validation is '[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*') (as rendered by one/kustomization.yaml)
            problem two/kustomization.yaml:1: resources[1]: file or directory gone not found in the repository
            warning part/kustomization.yaml:1: kind: this Component is ignored because no kustomization in the source references it
        "#]],
    );
}

/// What must not happen: a small repository that uses all memory.
#[test]
fn kustomize_build_enforces_size_and_depth_limits() {
    let refused = |files: Vec<(String, String)>, folder: &str| {
        let mut held: MemoryFiles<'_> =
            files.iter().map(|(p, t)| (p.as_str(), t.as_bytes())).collect();
        let problems = build_values(folder, &mut held).expect_err("too much is taken");
        problems.into_iter().map(|problem| problem.message).collect::<Vec<_>>().join("\n")
    };
    let at = |folder: &str, text: String| (format!("{folder}/kustomization.yaml"), text);
    let many = |n: usize| -> String {
        (0..n).map(|i| MAP.replace(": a}", &format!(": m{i}}}")) + "---\n").collect()
    };
    // Each level has twice the objects of the level below.
    let mut doubled = vec![("0/a.yaml".to_owned(), MAP.to_owned())];
    doubled.push(at("0", "resources: [a.yaml]".to_owned()));
    for level in 1..=20 {
        let (below, left) = (level - 1, format!("{level}l"));
        doubled.push(at(&left, format!("resources: [../{below}]\nnamePrefix: l{level}-\n")));
        let text = format!("resources: [../{left}, ../{below}]\n");
        doubled.push(at(&level.to_string(), text));
    }
    assert!(refused(doubled, "20").contains("more than 10000"));
    // A long chain of bases.
    let mut chain = vec![at("0", "resources: []".to_owned())];
    chain.extend((1..50).map(|i| at(&i.to_string(), format!("resources: [../{}]", i - 1))));
    assert!(refused(chain, "49").contains("kustomizations are nested more than 32 levels deep"));
    // One long text that is added to many objects.
    let all = ("all.yaml".to_owned(), many(5000));
    let long = "x".repeat(100_000);
    for (field, message) in [
        (format!("commonAnnotations: {{a: {long}}}"), "expand by more than"),
        (format!("namePrefix: {long}"), "longer than 253 bytes"),
        (
            format!(
                "patches:\n- target: {{kind: ConfigMap}}\n  patch: '[{{\"op\": \"add\", \"path\": \
                 \"/data\", \"value\": {{\"a\": \"{long}\"}}}}]'"
            ),
            "expand by more than",
        ),
    ] {
        let top = ("kustomization.yaml".to_owned(), format!("resources: [all.yaml]\n{field}\n"));
        assert!(refused(vec![all.clone(), top], "").contains(message), "{message}");
    }
    // A value that is repeatedly appended to itself.
    let double = "- source: {kind: ConfigMap, fieldPath: metadata.annotations.a}\n  targets:\n  - \
                  select: {kind: ConfigMap}\n    fieldPaths: [metadata.annotations.a]\n    options: \
                  {delimiter: '|', index: 9999}\n";
    let own = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a, annotations: {a: x}}\n";
    let top = format!("resources: [a.yaml]\nreplacements:\n{}", double.repeat(40));
    let files = vec![("a.yaml".to_owned(), own.to_owned()), ("kustomization.yaml".to_owned(), top)];
    assert!(refused(files, "").contains("the value would exceed"));
    // A patch operation that copies.
    let copy = |i: usize| format!("- {{op: copy, from: /data, path: /data/x{i}}}\n");
    let copies: String = (0..40).map(copy).collect();
    let data = format!("{MAP}data: {{a: b}}\n");
    let top = "resources: [a.yaml]\npatches: [{path: p.yaml, target: {kind: ConfigMap}}]\n";
    let files = [("a.yaml", data.as_str()), ("p.yaml", &copies), ("kustomization.yaml", top)];
    let files = files.map(|(path, text)| (path.to_owned(), text.to_owned()));
    assert!(refused(files.to_vec(), "").contains("copies more than"));
    // Paths that would create a deeply nested object.
    let deep = "x.".repeat(100_000);
    for field in [
        format!(
            "labels: [{{pairs: {{a: b}}, fields: [{{path: {}, create: true}}]}}]",
            deep.replace('.', "/")
        ),
        format!(
            "replacements:\n- source: {{kind: ConfigMap}}\n  targets: [{{select: {{kind: ConfigMap}}, \
             fieldPaths: [{deep}x], options: {{create: true}}}}]"
        ),
    ] {
        let top = ("kustomization.yaml".to_owned(), format!("resources: [a.yaml]\n{field}\n"));
        let files = vec![("a.yaml".to_owned(), MAP.to_owned()), top];
        assert!(refused(files, "").contains("nested more than 64 levels deep"), "{}", &field[..20]);
    }
    let deeper: String = (0..500)
        .map(|i| format!("- {{op: add, path: /data{}, value: {{x: {{}}}}}}\n", "/x".repeat(i)))
        .collect();
    let files = [("a.yaml", data.as_str()), ("p.yaml", &deeper), ("kustomization.yaml", top)];
    let files = files.map(|(path, text)| (path.to_owned(), text.to_owned()));
    assert!(refused(files.to_vec(), "").contains("exceeds the maximum nesting depth of 64"));
}

/// What must not happen: a result that depends on a path that was not requested.
#[test]
fn build_reads_all_its_inputs_through_the_files_trait() {
    struct WatchedFiles<'a>(MemoryFiles<'a>, BTreeMap<String, PathContent>);
    impl Files for WatchedFiles<'_> {
        fn find(&mut self, path: &str) -> PathContent {
            let found = self.0.find(path);
            self.1.insert(path.to_owned(), found.clone());
            found
        }
    }
    let files = [
        ("base/kustomization.yaml", "resources: [a.yaml]\n"),
        ("base/a.yaml", MAP),
        (
            "prod/kustomization.yml",
            "resources: [../base]\nconfigMapGenerator: [{name: g, files: [x]}]\n",
        ),
        ("prod/x", "text"),
        ("prod/other", "text"),
    ];
    let held = files.iter().map(|(path, text)| (*path, text.as_bytes())).collect();
    let mut files_read = WatchedFiles(held, BTreeMap::new());
    let result = render_kustomization("prod", &mut files_read);
    assert_eq!((result.path.as_str(), result.objects.len()), ("prod/kustomization.yml", 2));
    let paths: Vec<&str> = files_read.1.keys().map(String::as_str).collect();
    let wanted = [
        "base",
        "base/Kustomization",
        "base/a.yaml",
        "base/kustomization.yaml",
        "base/kustomization.yml",
        "prod/Kustomization",
        "prod/kustomization.yaml",
        "prod/kustomization.yml",
        "prod/x",
    ];
    assert_eq!(paths, wanted);
}

const DEPLOYMENT: &str = "apiVersion: apps/v1\nkind: Deployment\nmetadata: {name: web}\nspec:\n  \
                          selector: {matchLabels: {app: web}}\n  template:\n    metadata: {labels: \
                          {app: web}}\n    spec: {containers: [{name: web, image: nginx:1.25}]}\n";

/// A base from another repository is built like a local directory, and cannot refer to files
/// outside of its own repository.
#[test]
fn remote_base_is_built_and_cannot_escape_its_repository() {
    check(
        &[
            (
                "kustomization.yaml",
                "resources: [github.com/o/r//web/prod?ref=v1]\nnamePrefix: my-\n",
            ),
            (
                "https://github.com/o/r?ref=v1//web/prod/kustomization.yaml",
                "resources: [../base]\n",
            ),
            (
                "https://github.com/o/r?ref=v1//web/base/kustomization.yml",
                "resources: [web.yaml]\n",
            ),
            ("https://github.com/o/r?ref=v1//web/base/web.yaml", DEPLOYMENT),
        ],
        expect![[r#"
            Deployment default/my-web https://github.com/o/r?ref=v1//web/base/web.yaml:1 by kustomization.yaml
        "#]],
    );
    check(
        &[
            ("kustomization.yaml", "resources: [github.com/o/r?ref=v1]\n"),
            (
                "https://github.com/o/r?ref=v1//kustomization.yaml",
                "resources: [../base, a.yaml, /a, 'file:///srv/a?ref=v1']\n",
            ),
            ("https://github.com/o/r?ref=v1//a.yaml", MAP),
        ],
        expect![[r#"
            problem https://github.com/o/r?ref=v1//kustomization.yaml:1: resources[0]: "../base" points outside the repository
            problem https://github.com/o/r?ref=v1//kustomization.yaml:1: resources[2]: "/a" is not relative to this directory: use a relative path
            problem https://github.com/o/r?ref=v1//kustomization.yaml:1: resources[3]: "file:///srv/a?ref=v1" is a local directory, which a remote base cannot reference
        "#]],
    );
}

/// Patches for the objects of a missing base are not reported as separate problems.
#[test]
fn a_missing_base_is_one_problem() {
    let patch =
        "{target: {kind: Deployment, name: web}, patch: '[{op: remove, path: /spec/replicas}]'}";
    let named = "{patch: '{apiVersion: apps/v1, kind: Deployment, metadata: {name: web}}'}";
    let file = format!(
        "resources: [github.com/o/r?ref=v1, a.yaml]\npatches: [{patch}, {named}]\npatchesJson6902: \
         [{patch}]\nreplicas: [{{name: web, count: 2}}]\nimages: [{{name: nginx, newTag: '2'}}]\n\
         configMapGenerator: [{{name: b, behavior: merge, literals: [a=b]}}]\nreplacements:\n- source: \
         {{kind: Service, name: a}}\n  targets: [{{select: {{kind: Deployment}}, fieldPaths: \
         [spec.replicas]}}]\npatchesStrategicMerge: ['{{apiVersion: v1, kind: Service, metadata: \
         {{name: a}}}}']\n"
    );
    check(
        &[("kustomization.yaml", &file), ("a.yaml", MAP)],
        expect![[r#"
            problem kustomization.yaml:1: resources[0]: https://github.com/o/r?ref=v1// is in another repository, which has not been fetched
        "#]],
    );
    let file = file.replace(
        "resources: [github.com/o/r?ref=v1, a.yaml]",
        "resources: [a.yaml]\ncomponents: [github.com/o/r?ref=v1]",
    );
    check(
        &[("kustomization.yaml", &file), ("a.yaml", MAP)],
        expect![[r#"
            problem kustomization.yaml:2: components[0]: https://github.com/o/r?ref=v1// is in another repository, which has not been fetched
            problem kustomization.yaml:7: configMapGenerator[0]: cannot merge or replace ConfigMap "b": it does not exist
        "#]],
    );
}

/// Must not happen: a commit of 1 MB that takes gigabytes to render.
#[test]
fn generators_and_bases_of_all_kustomizations_share_one_budget() {
    let large = "x".repeat(1 << 20);
    let generators = |count: usize| -> String {
        let entries = (0..count).map(|i| format!("- {{name: m{i}, files: [large]}}\n"));
        format!("configMapGenerator:\n{}", entries.collect::<String>())
    };
    let (two, many) = (generators(2), generators(2000));
    let files = [
        ("base/kustomization.yaml", two.as_str()),
        ("base/large", &large[..100_000]),
        ("many/kustomization.yaml", &many),
        ("many/large", &large),
        ("overlay/kustomization.yaml", "resources: [../base]\n"),
    ];
    let mut files: MemoryFiles<'_> = files.iter().map(|(p, text)| (*p, text.as_bytes())).collect();
    let mut first = Budget::default();
    assert_eq!(render_within("overlay", &mut files, &mut first).objects.len(), 2);
    let after = |overlays: usize| Budget::after(std::iter::repeat_n(first.own(), overlays).sum());
    // About 3 MiB of the 128 are left.
    let left = (125 << 20) / 200_000;
    let mut budget = after(left);
    let problems = render_within("many", &mut files, &mut budget).problems;
    let [problem] = problems.as_slice() else { panic!("{problems:?}") };
    assert!(problem.field.starts_with("configMapGenerator["), "{problem}");
    assert!(problem.message.contains("expand by more than") && budget.is_exceeded(), "{problem}");
    let next = render_within("overlay", &mut files, &mut Budget::after(budget.total()));
    assert!(next.objects.is_empty() && next.problems.len() == 1, "{next:?}");
}

#[test]
fn a_patch_counts_only_for_the_objects_that_it_changes() {
    let maps: String =
        (0..3000).map(|i| MAP.replace(": a}", &format!(": m{i}}}")) + "---\n").collect();
    let patch = format!("[{{op: add, path: /data, value: {{a: {}}}}}]", "x".repeat(100_000));
    let top = "resources: [all.yaml]\npatches: [{path: p.yaml, target: {name: m7}}]\n";
    let files = [("all.yaml", maps.as_str()), ("p.yaml", &patch), ("kustomization.yaml", top)];
    let mut files: MemoryFiles<'_> = files.iter().map(|(p, text)| (*p, text.as_bytes())).collect();
    let values = build_values("", &mut files).unwrap();
    assert_eq!(values.iter().filter(|value| value.get("data").is_some()).count(), 1);
}

/// Must not happen: a step allocates gigabytes before they are counted.
#[test]
fn a_value_is_counted_for_each_field_before_it_is_written() {
    let long = "x".repeat(500_000);
    let items = vec!["{image: a}"; 20_000].join(",");
    let object = format!("{MAP}data: {{a: {long}}}\ncontainers: [{items}]\n");
    for step in [
        "replacements: [{source: {kind: ConfigMap, fieldPath: data.a}, targets: [{select: {kind: \
         ConfigMap}, fieldPaths: ['containers.*.image']}]}]"
            .to_owned(),
        format!(
            "labels: [{{pairs: {{a: {long}}}, fields: [{{path: containers/l, create: true}}]}}]"
        ),
        format!("images: [{{name: a, newName: {long}}}]"),
    ] {
        let top = format!("resources: [a.yaml]\n{step}\n");
        let files = [("a.yaml", object.as_bytes()), ("kustomization.yaml", top.as_bytes())];
        let problems = build_values("", &mut MemoryFiles::from_iter(files)).unwrap_err();
        assert!(problems[0].message.contains("expand by more than"), "{problems:?}");
    }
}

/// Renders a kustomization over ConfigMaps called `m0`, `m1` and so on.
fn over_maps(count: usize, fields: &str, budget: &mut Budget) -> build::Output {
    let map = |i: usize| MAP.replace(": a}", &format!(": m{i}}}"));
    let maps = (0..count).map(map).collect::<Vec<_>>().join("---\n");
    let top = format!("resources: [all.yaml]\n{fields}");
    let files = [("all.yaml", maps.as_bytes()), ("kustomization.yaml", top.as_bytes())];
    build::build(&mut MemoryFiles::from_iter(files), "", budget)
}

fn json_patch(name: &str, operation: &str) -> String {
    format!("- {{target: {{kind: ConfigMap, name: '{name}'}}, patch: '[{operation}]'}}\n")
}

const ADD_DATA: &str = "{op: add, path: /data, value: {a: b}}";

#[test]
fn a_patch_for_every_tenth_object_takes_linear_work() {
    let steps = |count: usize| {
        let patch = |i: usize| json_patch(&format!("m{i}"), ADD_DATA);
        let patches: String = (0..count).step_by(10).map(patch).collect();
        let mut budget = Budget::default();
        let output = over_maps(count, &format!("patches:\n{patches}"), &mut budget);
        assert_eq!(output.problems, []);
        let patched = output.set.iter().filter(|resource| resource.value["data"]["a"] == "b");
        assert_eq!((output.set.len(), patched.count()), (count, count / 10));
        budget.steps()
    };
    let (small, large) = (steps(1_000), steps(10_000));
    assert!(large < 11 * small, "{small} and {large} steps");
}

#[test]
fn later_patches_find_renamed_objects_and_not_deleted_ones() {
    let delete =
        "- patch: '{apiVersion: v1, kind: ConfigMap, metadata: {name: m1}, $patch: delete}'\n";
    let patches = [
        json_patch("absent", ADD_DATA),
        delete.to_owned(),
        json_patch("m1", "{op: remove, path: /absent}"),
        json_patch("m2", "{op: replace, path: /metadata/name, value: new-name}"),
        json_patch("new.name", ADD_DATA),
        json_patch("m2", "{op: add, path: /data/first, value: name}"),
        json_patch("x|m3", ADD_DATA),
    ];
    let output = over_maps(4, &format!("patches:\n{}", patches.concat()), &mut Budget::default());
    assert_eq!(output.problems, []);
    let found = output.set.iter().map(|one| format!("{} {}", one.name(), one.value["data"]));
    let expected = ["m0 null", r#"new-name {"a":"b","first":"name"}"#, r#"m3 {"a":"b"}"#];
    assert_eq!(found.collect::<Vec<_>>(), expected);
}

#[test]
fn regular_expressions_are_charged_by_their_size() {
    let source = "source: {name: m0}";
    let list = json_patch("m0", "{op: add, path: /list, value: [{name: a}]}");
    for field in [
        format!("patches:\n{}", json_patch("PATTERN", ADD_DATA)),
        "images: [{name: 'PATTERN', newTag: '2'}]".to_owned(),
        format!(
            "patches:\n{list}replacements: [{{{source}, targets: [{{select: {{name: m0}}, \
             fieldPaths: ['list.[name=a|PATTERN].name']}}]}}]"
        ),
    ] {
        let steps = |pattern: &str| {
            let mut budget = Budget::default();
            assert_eq!(over_maps(1, &field.replace("PATTERN", pattern), &mut budget).problems, []);
            budget.steps()
        };
        assert!(steps("a+") < 5_000 && steps(r"\w{20}") > 200_000, "{field}");
    }
}
