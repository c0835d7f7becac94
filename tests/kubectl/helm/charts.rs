//! Selecting charts, their errors and limits, kubectl writes, and rollback.

use super::*;

#[test]
fn chart_runs_once_selected_and_is_rendered_only_when_it_changes() {
    let Some(cluster) = Cluster::up(1) else { return };
    cluster.push(&SHOP[..4]).unwrap();
    assert_has(
        &cluster.mainstay("status"),
        "charts/shop/Chart.yaml: this Helm chart is not deployed",
    );
    assert_has(&cluster.mainstay("vet charts/shop"), "nothing was checked");
    assert_has(&cluster.mainstay("vet charts/shop --release-name a"), "1 object, no problems");
    assert_eq!(cluster.renderings(), 0);

    let second =
        "- {name: shop, releaseName: other, namespace: free, valuesInline: {greeting: yo}}\n";
    cluster.install(&[("app/kustomization.yaml", &[KUSTOMIZATION, second].concat())]).unwrap();
    assert_eq!(
        [cluster.greeting(), cluster.get("deploy other -n free", "..env[0].value")],
        ["hi", "yo"]
    );
    assert!(!cluster.mainstay("status").contains("not deployed"));
    assert_has(&cluster.mainstay("why deployment/shop"), "chart shop 1.0.0");
    cluster.set_values("# Only a comment is new.\ngreeting: hi\n").unwrap();
    assert_eq!(cluster.renderings(), 2);
    cluster.set_values("greeting: hey\n").unwrap();
    assert_eq!((cluster.greeting().as_str(), cluster.renderings()), ("hey", 3));
    cluster
        .push(&[(
            "charts/shop/templates/new.yaml",
            "{apiVersion: v1, kind: ConfigMap, metadata: {name: new}}",
        )])
        .unwrap();
    cluster.kubectl("get cm new -n free").unwrap();

    write(&cluster.world.work(), &[("app/values.yaml", "greeting: preview\n")]);
    assert_has(&cluster.mainstay("diff"), "preview");
    assert_eq!(cluster.greeting(), "hey");
}

#[test]
fn errors_name_the_value_or_the_template() {
    let Some(cluster) = Cluster::up(1) else { return };
    let rejected =
        |files: &[(&str, &str)], part| assert_has(&cluster.install(files).unwrap_err(), part);
    rejected(
        &[("app/values.yaml", "greeting: a\nreplicaCount: -3\n")],
        "app/values.yaml:2: spec.replicas",
    );
    rejected(&[("app/values.yaml", "greeting: a\nimage: text\n")], "app/values.yaml:2: image");
    rejected(&[(EXTRA, "\n\n{{ nothing }}")], "charts/shop/templates/extra.yaml:3");
    rejected(&[(EXTRA, "{{ repeat 2000000000 \"a\" }}")], "bytes of memory");
    let schema = "charts/shop/values.schema.json";
    rejected(
        &[(schema, r#"{"properties": {"greeting": {"enum": ["hello"]}}}"#)],
        "app/values.yaml:1: greeting",
    );
    let own_file = format!(r#"{{"$ref": "file://{}/age.key"}}"#, cluster.dir().display());
    rejected(&[(schema, &own_file)], "neither in the chart nor an HTTP URL");
}

#[test]
fn missing_helm_rejects_the_commit_with_the_install_command() {
    let world = World::up_from(1, "", |dir| {
        repository(dir, &[]);
        format!(", helmBinary: {:?}", dir.join("helm"))
    });
    let cluster = Cluster { helm: world.work().join("helm"), world, server: 0 };
    assert_has(&cluster.install(&[]).unwrap_err(), "go install helm.sh/helm");
}

const WIDGETS: &str = "\
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: widgets.example.org}
spec:
  group: example.org
  scope: Namespaced
  names: {kind: Widget, plural: widgets}
  versions:
  - {name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, properties: {size: {type: integer}}}}}
";

#[test]
fn charts_see_the_real_apis_and_the_definitions_of_their_commit() {
    let Some(cluster) = Cluster::up(1) else { return };
    let guarded = r#"{{ if .Capabilities.APIVersions.Has "policy/v1beta1" }}{{ fail "not served" }}{{ end }}
{{ if .Capabilities.APIVersions.Has "example.org/v1/Widget" }}
{apiVersion: example.org/v1, kind: Widget, metadata: {name: guarded}, size: {{ .Values.size | default .Capabilities.KubeVersion.Minor }} }
{{ end }}"#;
    let files = [
        (EXTRA, guarded),
        ("operator/kustomization.yaml", "helmCharts: [{name: operator, includeCRDs: true}]\n"),
        ("operator/charts/operator/Chart.yaml", &CHART.replace("shop", "operator")),
        ("operator/charts/operator/crds/widgets.yaml", WIDGETS),
        (
            "operator/charts/operator/templates/a.yaml",
            "{apiVersion: example.org/v1, kind: Widget, metadata: {name: own}}",
        ),
    ];
    cluster.install(&files).unwrap();
    cluster.world.until("it exists", || cluster.get("widget guarded", ".size") == "37");
    cluster.kubectl("get widget own").unwrap();
    assert_has(
        &cluster.set_values("greeting: a\nsize: large\n").unwrap_err(),
        "app/values.yaml:2: size",
    );
}

#[test]
fn kubectl_changes_the_value_or_adds_a_patch() {
    let Some(cluster) = Cluster::up(1) else { return };
    cluster.install(&[(EXTRA, secrets::GENERATED)]).unwrap();
    let before = cluster.get("deploy shop", "..annotations.checksum");
    cluster.kubectl("set image deploy/shop shop=example.org/shop:2").unwrap();
    cluster.kubectl("scale deploy/shop --replicas=2").unwrap();
    cluster.kubectl("label deploy/shop team=a").unwrap();
    let file = |path: &str| cluster.world.git(&["show", &format!("main:{path}")]);
    assert_eq!(
        file("app/values.yaml").trim(),
        "greeting: hi # for now\nimage:\n  tag: \"2\"\nreplicaCount: 2"
    );
    assert_has(&file("app/kustomization.yaml"), "patches:");
    assert_eq!(cluster.get("deploy shop", "..annotations.checksum"), before);
    let patch = cluster.kubectl(r#"patch secret db -p {"stringData":{"password":"new"}}"#);
    assert_has(&patch.unwrap_err(), "encrypted values file");
    cluster.kubectl("label secret db team=a").unwrap();
}

#[test]
fn source_setting_selects_a_chart() {
    let Some(cluster) = Cluster::up(1) else { return };
    cluster.push(&SHOP[..4]).unwrap();
    cluster.add_team(
        "path: charts/shop, helm: {releaseName: shop, namespace: free, values: 'greeting: team'}",
    );
    cluster
        .world
        .until("it runs", || cluster.get("deploy shop -n free", "..env[0].value") == "team");
    cluster.kubectl("scale deploy/shop -n free --replicas=2").unwrap();
    // An operational write may be applied before it is pushed.
    cluster.world.until("the write is pushed", || {
        cluster.world.git(&["show", "main:charts/shop/values.yaml"]).contains("replicaCount: 2")
    });
    assert_has(
        &cluster.kubectl("label deploy/shop -n free a=b").unwrap_err(),
        "charts/shop/values.yaml",
    );
}

#[test]
fn failed_upgrade_is_rolled_back_without_running_helm() {
    let Some(cluster) = Cluster::up(1) else { return };
    cluster.install(&[(EXTRA, secrets::GENERATED)]).unwrap();
    cluster.wait_until_healthy();
    let password = cluster.secret("db", "password");
    cluster.set_values("greeting: broken\nreplicaCount: 1\ndeadline: 1\n").unwrap();
    cluster.world.until("it is reverted", || {
        cluster.world.git(&["log", "main"]).contains("Mainstay-Reverts")
    });
    assert_eq!([cluster.greeting(), cluster.secret("db", "password")], ["hi", &password]);
    assert_eq!(cluster.renderings(), 2);
}

#[test]
fn vet_does_not_call_an_unread_repository_fine() {
    let dir = tempfile::tempdir().unwrap();
    let vet = |files: &[(&str, &str)]| {
        write(dir.path(), files);
        text(
            &Command::new(env!("CARGO_BIN_EXE_mainstay"))
                .args(["vet", "--offline"])
                .arg(dir.path())
                .output()
                .unwrap(),
        )
    };
    let application = "{apiVersion: argoproj.io/v1, kind: Application, metadata: {name: a}, spec: {source: {path: apps}}}";
    let message = "does not follow the Argo CD Application a to directory apps";
    assert_has(&vet(&[("a.yaml", application)]), message);
    let definition = WIDGETS.replace("example.org", "argoproj.io").replace("Widget", "Application");
    let definition = definition.replace(
        "properties: {size: {type: integer}}",
        "x-kubernetes-preserve-unknown-fields: true",
    );
    let printed = vet(&[("crd.yaml", &definition)]);
    assert_has(&printed, message);
    assert_has(&printed, "incomplete: 2 objects checked, 1 item not checked");
    let printed = vet(&[
        ("b/kustomization.yaml", "helmCharts: [{name: db, repo: 'https://charts.invalid'}]"),
        ("c.yaml", "{apiVersion: example.org/v1, kind: Widget, metadata: {name: a}}"),
    ]);
    ["release default/db was not checked", "Widget.example.org was not checked", "3 items"]
        .iter()
        .for_each(|part| assert_has(&printed, part));
}

#[test]
fn chart_limits_count_only_what_helm_loads_and_are_checked_first() {
    let Some(helm) = tool("helm/bin", "helm") else { return };
    let dir = tempfile::tempdir().unwrap();
    let vet = |files: &[(&str, &str)]| {
        write(dir.path(), files);
        // The limits also apply to files that are committed.
        for args in [&["init", "-q"][..], &["add", "."], &["commit", "-q", "-m", "files"]] {
            let mut git = Command::new("git");
            git.args(["-c", "user.name=T", "-c", "user.email=t@example.org"]).args(args);
            assert!(git.current_dir(dir.path()).status().unwrap().success());
        }
        let mut vet = Command::new(env!("CARGO_BIN_EXE_mainstay"));
        vet.args(["vet", "--release-name", "app"])
            .env("PATH", helm.parent().unwrap())
            .arg(dir.path());
        text(&vet.output().unwrap())
    };
    let template = "{apiVersion: v1, kind: ConfigMap, metadata: {name: a}}";
    let chart = [
        ("Chart.yaml", "{apiVersion: v2, name: app, version: 1.0.0}"),
        ("templates/a.yaml", template),
        ("img/demo.gif", &" ".repeat(6 << 20)),
    ];
    let printed = vet(&chart);
    assert_has(&printed, "img/demo.gif");
    assert_has(&printed, "add it to .helmignore");
    assert_has(&vet(&[(".helmignore", "img/")]), "no problems");

    let names = Vec::from_iter((0..20_001).map(|number| format!("files/{number}")));
    let many = Vec::from_iter(names.iter().map(|name| (name.as_str(), "")));
    assert_has(&vet(&many), "the chart has more than 20000: list some in .helmignore");
}

#[test]
fn rollout_undo_restores_a_value_among_many_comments() {
    let Some(cluster) = Cluster::up(1) else { return };
    cluster.install(&[]).unwrap();
    cluster.wait_until_healthy();
    let comments = "  # a comment\n".repeat(2000);
    cluster.set_values(&format!("more:\n{comments}  a: b\ngreeting: second\n")).unwrap();
    cluster.wait_until_healthy();
    cluster.kubectl("rollout undo deploy/shop").unwrap();
    assert_has(&cluster.world.git(&["show", "main:app/values.yaml"]), "greeting: hi");
    assert_eq!(
        cluster.get("deploy shop", r".metadata.annotations.mainstay\.io/release"),
        "default/shop"
    );
}

#[test]
fn chart_sees_the_definitions_of_a_dependency_only_if_it_is_enabled() {
    let Some(cluster) = Cluster::up(1) else { return };
    let chart = format!(
        "{CHART}dependencies: [{{name: kinds, version: 1.0.0, condition: kinds.enabled}}]\n"
    );
    let test = r#"{apiVersion: v1, kind: ConfigMap, metadata: {name: seen}, data: {widgets: "{{ .Capabilities.APIVersions.Has "example.org/v1" }}"}}"#;
    cluster
        .install(&[
            ("charts/shop/Chart.yaml", &chart),
            ("charts/shop/charts/kinds/Chart.yaml", &CHART.replace("shop", "kinds")),
            ("charts/shop/charts/kinds/crds/widget.yaml", crate::kubectl::applications::WIDGET_CRD),
            (EXTRA, test),
            ("app/kustomization.yaml", &format!("{KUSTOMIZATION}  includeCRDs: true\n")),
            ("app/values.yaml", "kinds: {enabled: false}"),
        ])
        .unwrap();
    assert_eq!(cluster.get("cm seen", ".data.widgets"), "false");

    cluster.set_values("kinds: {enabled: true}").unwrap();

    assert_eq!(cluster.get("cm seen", ".data.widgets"), "true");
}
