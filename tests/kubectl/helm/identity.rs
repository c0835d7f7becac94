//! A release is its namespace and name, whichever source declares it.

use super::{
    hooks::{HOOKS, run_hooks},
    secrets::GENERATED,
    *,
};

impl Cluster {
    /// Replaces the source of the release in `team/`, and waits for the result of its first commit.
    fn declare_source(&self, name: &str, more: &str) {
        let source = format!(
            "apiVersion: mainstay.io/v1\nkind: GitSource\nmetadata: {{name: {name}}}\nspec: {{url: 'file://{}/repo.git', path: team, {more}}}\n",
            self.dir().display()
        );
        self.push(&[("source.yaml", &source)]).unwrap();
        self.world.until("the source has a commit", || {
            !self.get(&format!("gitsource {name}"), ".status.admittedCommit").is_empty()
        });
    }

    /// Installs the release from the source `first`, whose only hook runs after an installation.
    fn install_from_source(&self) {
        let seed = HOOKS.replace(r#" "backup" "pre-upgrade" "test" "test""#, "");
        let seed = seed.replace(
            r#""migrate" "post-install,pre-upgrade" "certificates" "pre-install,pre-upgrade""#,
            "",
        );
        let chart = [(EXTRA, GENERATED), ("charts/shop/templates/hooks.yaml", &seed)];
        let files = [("team/kustomization.yaml", KUSTOMIZATION), ("team/values.yaml", "{}")];
        let main = [
            ("kustomization.yaml", "resources: [cluster.yaml, source.yaml]\n"),
            ("source.yaml", ""),
        ];
        self.push(&[&SHOP[..3], &chart, &files, &main].concat()).unwrap();
        self.declare_source("first", "");
        self.world.until("the hook has run", || {
            let pod = self.get("pods -l job-name", ".items[*].metadata.name");
            let patch = format!(
                r#"patch pod {pod} --subresource=status -p {{"status":{{"phase":"Succeeded"}}}}"#
            );
            self.kubectl(&patch).is_ok() && self.is_ready("first")
        });
    }

    fn is_ready(&self, source: &str) -> bool {
        self.get(&format!("gitsource {source}"), r#".status.conditions[?(@.type=="Ready")].status"#)
            == "True"
    }
}

#[test]
fn renamed_source_keeps_the_generated_values_and_runs_no_install_hook() {
    let Some(cluster) = Cluster::up(1) else { return };
    cluster.install_from_source();
    let first = cluster.generated();

    for name in ["second", "first"] {
        cluster.declare_source(name, "");

        cluster.world.until("the source is ready", || cluster.is_ready(name));
        assert_eq!(cluster.generated()[..2], first[..2]);
        assert_eq!(cluster.get("jobs", ".items[*].metadata.name"), "");
    }
    let records =
        cluster.get("secrets -n kube-system -l mainstay.io/helm-record", ".items[*].metadata.name");
    assert_eq!(records.split(' ').count(), 2, "an index and one revision: {records}");
}

#[test]
fn source_that_may_not_read_the_secrets_does_not_take_over_a_release() {
    let Some(cluster) = Cluster::up(1) else { return };
    let elsewhere = "{apiVersion: v1, kind: Secret, metadata: {name: db, namespace: closed}, data: {a: {{ randAlpha 9 | b64enc }} }}";
    let in_free = KUSTOMIZATION.replace("  valuesFile: values.yaml", "  namespace: free");
    cluster.install(&[(EXTRA, elsewhere), ("app/kustomization.yaml", &in_free)]).unwrap();
    let main =
        [("kustomization.yaml", "resources: [cluster.yaml, source.yaml]\n"), ("source.yaml", "")];
    let moved = [(EXTRA, ""), ("team/kustomization.yaml", &in_free)];
    fs::remove_dir_all(cluster.world.work().join("app")).unwrap();
    git(&cluster.world.work(), &["commit", "--quiet", "--all", "--message", "the release leaves"]);
    cluster.push(&[main, moved].concat()).unwrap();

    cluster.declare_source("team", "namespaces: [free]");

    cluster.until_team_reports("not allowed to read the Secrets in namespace closed");
}

#[test]
fn adopted_release_counts_as_installed_after_a_rebuild() {
    let Some(cluster) = Cluster::up(1) else { return };
    cluster.push(&SHOP[..4]).unwrap();
    cluster.helm("install shop work/charts/shop -n free");
    let in_free = format!("{KUSTOMIZATION}  namespace: free\n");
    let seed = "{apiVersion: batch/v1, kind: Job, metadata: {name: seed, annotations: {helm.sh/hook: post-install}}, \
                spec: {template: {spec: {restartPolicy: Never, containers: [{name: a, image: a}]}}}}";
    cluster.install(&[(EXTRA, seed), ("app/kustomization.yaml", &in_free)]).unwrap();
    assert_eq!(run_hooks(&cluster), [""; 0]);

    let rebuilt = cluster.rebuild(&cluster.key());

    rebuilt.wait_until_healthy();
    assert_eq!(rebuilt.get("jobs -n free", ".items[*].metadata.name"), "");
}

#[test]
fn releases_share_an_identical_definition() {
    let Some(cluster) = Cluster::up(1) else { return };
    let release =
        |name: &str| format!("- {{name: shop, releaseName: {name}, includeCRDs: true}}\n");
    let home = "helmGlobals: {chartHome: ../charts}\nhelmCharts:\n";
    let (two, third) =
        (format!("{home}{}{}", release("a"), release("b")), format!("{home}{}", release("c")));
    let definition = ("charts/shop/crds/widget.yaml", crate::kubectl::applications::WIDGET_CRD);

    cluster
        .install(&[
            definition,
            ("app/kustomization.yaml", &two),
            ("more/kustomization.yaml", &third),
        ])
        .unwrap();

    assert_eq!(cluster.get("deploy", ".items[*].metadata.name"), "a b c");
    assert_eq!(
        cluster.get("crd", r".items[*].metadata.annotations.mainstay\.io/release"),
        "default/a"
    );
}

#[test]
fn release_that_is_handed_back_has_the_values_of_its_last_owner() {
    let Some(cluster) = Cluster::up(1) else { return };
    let main = |more: &str| format!("resources: [cluster.yaml, source.yaml{more}]\n");
    let giving = |to: &str| {
        format!("{KUSTOMIZATION}commonAnnotations: {{mainstay.io/hand-over-to: {to}}}\n")
    };
    let owner = || cluster.get("secret db", r".metadata.annotations.mainstay\.io/source");
    let rotated = "mainstay.io/rotate: {db/password: 2}\n";
    cluster
        .install(&[(EXTRA, GENERATED), ("kustomization.yaml", &main(", app")), ("source.yaml", "")])
        .unwrap();
    let first = cluster.secret("db", "password");
    cluster
        .push(&[
            ("app/kustomization.yaml", &giving("team")),
            ("team/kustomization.yaml", KUSTOMIZATION),
            ("team/values.yaml", rotated),
        ])
        .unwrap();
    cluster.declare_source("team", "intervalSeconds: 1");
    let second = cluster.secret("db", "password");
    assert!(owner().starts_with("team:") && second != first);
    cluster
        .push(&[("kustomization.yaml", &main("")), ("team/kustomization.yaml", &giving("main"))])
        .unwrap();
    cluster.world.until("it is offered", || {
        cluster.get("secret db", ".metadata.annotations").contains(r#"to":"main"#)
    });

    cluster
        .push(&[
            ("kustomization.yaml", &main(", app")),
            ("app/kustomization.yaml", KUSTOMIZATION),
            ("app/values.yaml", rotated),
        ])
        .unwrap();

    assert!(!owner().starts_with("team:"));
    assert_eq!(cluster.secret("db", "password"), second);
    cluster.set_values("greeting: back\n").unwrap();
    assert_eq!(cluster.secret("db", "password"), first);
}
