//! Generated, encrypted and looked-up values.

use base64::{Engine as _, engine::general_purpose::STANDARD_NO_PAD};

use super::*;

/// One value is random in every run, and one is kept with `lookup`.
pub(super) const GENERATED: &str = r#"{{ $old := lookup "v1" "Secret" .Release.Namespace "db" }}
apiVersion: v1
kind: Secret
metadata: {name: db}
data:
  password: {{ randAlpha 24 | b64enc }}
  token: {{ if $old }}{{ $old.data.token }}{{ else }}{{ randAlpha 24 | b64enc }}{{ end }}
"#;

const CANARY: &str = "yellow-canary-731955";

impl Cluster {
    pub(super) fn generated(&self) -> [String; 3] {
        [
            self.secret("db", "password"),
            self.secret("db", "token"),
            self.get("deploy shop", "..annotations.checksum"),
        ]
    }

    #[track_caller]
    fn assert_hidden(&self, secret: &str, printed: &str) {
        let all = [printed, &self.logs(), &self.world.git(&["log", "--all", "--patch"])].concat();
        assert!(
            !all.contains(secret) && !all.contains(&STANDARD_NO_PAD.encode(secret)),
            "{printed}"
        );
    }
}

#[test]
fn generated_values_survive_upgrades_a_failover_and_a_rebuild() {
    let Some(mut cluster) = Cluster::up(3) else { return };
    cluster.install(&[(EXTRA, GENERATED)]).unwrap();
    let first = cluster.generated();
    assert_eq!(first[0].len(), 24);
    let renderings = cluster.renderings();
    cluster.fail_over();
    cluster.push(&[]).unwrap();
    assert_eq!(cluster.renderings(), renderings);
    cluster.set_values("greeting: second\n").unwrap();
    assert_eq!(cluster.generated(), first);

    let rebuilt = cluster.rebuild(&cluster.key());
    rebuilt.verdict().unwrap();
    assert_eq!((rebuilt.generated(), rebuilt.renderings()), (first.clone(), 0));
    rebuilt.set_values("greeting: third\n").unwrap();
    assert_eq!(rebuilt.generated(), first);
    cluster.assert_hidden(&first[0], "");

    let without_key = cluster.rebuild(&mainstay::sops::generate("now").0);
    assert_has(&without_key.verdict().unwrap_err(), "add that key to source.decryption.ageKeyFile");
}

#[test]
fn commit_rotates_a_value_and_its_revert_restores_it() {
    let Some(cluster) = Cluster::up(1) else { return };
    cluster.install(&[(EXTRA, GENERATED)]).unwrap();
    let first = cluster.generated();
    cluster.set_values("mainstay.io/rotate: {db/token: 2}\n").unwrap();
    let second = cluster.generated();
    assert_eq!([0, 1, 2].map(|at| first[at] == second[at]), [true, false, false]);
    cluster.set_values("mainstay.io/rotate: {db/token: 2}\ngreeting: later\n").unwrap();
    assert_eq!(cluster.generated(), second);
    cluster.set_values("greeting: later\n").unwrap();
    assert_eq!(cluster.generated()[..2], first[..2]);
}

#[test]
fn generated_values_survive_a_new_age_key() {
    let Some(cluster) = Cluster::up(1) else { return };
    cluster.install(&[(EXTRA, GENERATED)]).unwrap();
    let (first, new) = (cluster.generated(), mainstay::sops::generate("now").0);
    for keys in [cluster.key() + &new, new] {
        cluster.world.stop(0);
        fs::write(cluster.dir().join("age.key"), keys).unwrap();
        cluster.world.start_again(0);
        cluster.push(&[]).unwrap();
        assert_eq!(cluster.generated(), first);
    }
}

#[test]
fn adopted_release_keeps_its_secrets_and_two_overlays_have_their_own() {
    let Some(cluster) = Cluster::up(1) else { return };
    cluster.push(&[&SHOP[..3], &[(EXTRA, GENERATED)]].concat()).unwrap();
    cluster.helm("install shop work/charts/shop -n free --set greeting=hi");
    let state = || {
        [
            cluster.get("secret db -n free", ".data"),
            cluster.get("deploy shop -n free", ".spec.template"),
        ]
    };
    let installed = state();
    let overlay = |namespace: &str| format!("namespace: {namespace}\nresources: [../app]\n");
    let (a, b) = (overlay("free"), overlay("closed"));
    cluster
        .install(&[(EXTRA, GENERATED), ("a/kustomization.yaml", &a), ("b/kustomization.yaml", &b)])
        .unwrap();
    assert_eq!(state(), installed);
    assert_ne!(
        cluster.secret("db -n free", "password"),
        cluster.secret("db -n closed", "password")
    );
}

const FROM_VALUES: &str = "\
{apiVersion: v1, kind: Secret, metadata: {name: db}, stringData: {password: {{ .Values.password | quote }} }}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: db}, data: {url: 'pg://{{ .Values.password }}@db'}}
";

#[test]
fn encrypted_values_stay_in_secrets_and_config_maps() {
    let Some((cluster, sops)) = Cluster::up(1).zip(tool("", "sops")) else { return };
    let plain = tempfile::Builder::new().suffix(".yaml").tempfile().unwrap();
    fs::write(&plain, format!("enabled: true\npassword: {CANARY}\nport: 5432\nkind: a\n")).unwrap();
    let keyring = mainstay::sops::Keyring::parse(&cluster.key()).unwrap();
    let encrypted = Command::new(sops)
        .args(["-e", "--age", &keyring.recipients()[0]])
        .arg(plain.path())
        .output();
    let kustomization = format!("{KUSTOMIZATION}  additionalValuesFiles: [secrets.yaml]\n");
    let encrypted = String::from_utf8(encrypted.unwrap().stdout).unwrap();
    cluster
        .install(&[
            (EXTRA, FROM_VALUES),
            ("app/kustomization.yaml", &kustomization),
            ("app/secrets.yaml", &encrypted),
        ])
        .unwrap();
    assert_eq!(cluster.secret("db", "password"), CANARY);
    assert_has(&cluster.get("cm db", ".data.url"), CANARY);
    assert_has(&cluster.mainstay("vet"), "no problems");

    write(&cluster.world.work(), &[("app/values.yaml", "greeting: preview\n")]);
    let plan = cluster.mainstay("diff");
    assert!(
        plan.contains("preview") && !plan.contains("default/db") && !plan.contains("checksum"),
        "{plan}"
    );
    write(&cluster.world.work(), &[(EXTRA, "{{ fail (upper .Values.password) }}")]);
    cluster.assert_hidden(&CANARY.to_uppercase(), &cluster.mainstay("diff"));

    let exposed = "{apiVersion: v1, kind: ServiceAccount, metadata: {name: a, annotations: {a: {{ .Values.password }} }}}";
    let problem = cluster.push(&[(EXTRA, exposed)]).unwrap_err();
    assert_has(
        &problem,
        "app/secrets.yaml:2: password: this value would be readable in metadata.annotations.a",
    );
    assert_has(&cluster.mainstay("vet"), "would be readable");
    let failure = cluster.push(&[(EXTRA, "{{ fail .Values.password }}")]).unwrap_err();
    cluster.assert_hidden(CANARY, &(problem + &failure));
}

#[test]
fn team_reads_neither_foreign_secrets_nor_copied_values() {
    let Some(cluster) = Cluster::up(1) else { return };
    cluster
        .kubectl(&format!("create secret generic db -n default --from-literal=a={CANARY}"))
        .unwrap();
    cluster.kubectl("create secret generic db -n free --from-literal=a=ours").unwrap();
    cluster.add_team(
        "path: team, helm: {releaseName: a, namespace: free, valuesFiles: [secrets.yaml]}",
    );
    let template = r#"apiVersion: v1
kind: Secret
metadata: {name: found}
data:
  own: {{ (lookup "v1" "Secret" "free" "db").data.a }}
  other: {{ lookup "v1" "Secret" "default" "db" | toJson | b64enc }}
  all: {{ (lookup "v1" "Secret" "" "").items | toJson | b64enc }}
"#;
    let copied = cluster.seal("password: a\n");
    cluster
        .push(&[
            ("team/Chart.yaml", CHART),
            ("team/templates/a.yaml", template),
            ("team/secrets.yaml", &copied),
        ])
        .unwrap();
    cluster.until_team_reports("not encrypted for namespace free");
    cluster
        .push(&[("team/secrets.yaml", &cluster.seal("mainstay.io/namespace: free\npassword: a\n"))])
        .unwrap();
    cluster.until_team_reports("not allowed to read Secret default/db");
    assert_eq!(
        ["own", "other", "all"].map(|key| cluster.secret("found -n free", key)),
        ["ours", "{}", "[]"]
    );
}

#[test]
fn checksum_of_a_looked_up_value_changes_only_with_the_secret() {
    let Some(cluster) = Cluster::up(1) else { return };
    let secret = GENERATED.replacen("randAlpha 24", r#".Values.password | default "a""#, 1);
    cluster.install(&[(EXTRA, &secret)]).unwrap();
    let first = cluster.generated();
    cluster.kubectl("scale deploy/shop --replicas=1").unwrap();
    assert_has(&cluster.world.git(&["show", "main:app/values.yaml"]), "replicaCount: 1");
    cluster.set_values("unused: 1\n").unwrap();
    assert_eq!(cluster.generated(), first);
    cluster.set_values("password: b\n").unwrap();
    assert_ne!(cluster.generated()[2], first[2]);
}

#[test]
fn unreadable_record_is_shown_in_status_and_never_replaces_a_password() {
    let Some(cluster) = Cluster::up(1) else { return };
    cluster.install(&[(EXTRA, GENERATED)]).unwrap();
    let first = cluster.generated();
    let name = mainstay::render::helm::record_key("main", "default/shop").name.to_string();
    let file = format!("releases/{name}.json");

    let rebuilt = cluster.rebuild_after(&cluster.key(), |dir| {
        git(dir, &["clone", "--quiet", "--branch=mainstay/status", "repo.git", "status"]);
        write(&dir.join("status"), &[(&file, "{")]);
        git(&dir.join("status"), &["commit", "--quiet", "--all", "--message", "Damage"]);
        git(&dir.join("status"), &["push", "--quiet"]);
    });
    rebuilt.world.until("status names the file", || rebuilt.mainstay("status").contains(&file));
    let status_branch = rebuilt.dir().join("status");
    git(&status_branch, &["revert", "--no-edit", "HEAD"]);
    git(&status_branch, &["push", "--quiet"]);
    rebuilt.verdict().unwrap();
    assert_eq!(rebuilt.generated(), first);

    for key in [mainstay::kinds::helm::INDEX_KEY, mainstay::kinds::helm::SEALED_KEY] {
        let damage = format!(r#"{{"stringData":{{"{key}":"["}}}}"#);
        cluster.kubectl(&format!("patch secret -n kube-system {name} -p {damage}")).unwrap();
        assert_has(&cluster.mainstay("status"), &format!("{name}: RecordUnreadable"));
        assert_has(&cluster.set_values(&format!("greeting: {key}\n")).unwrap_err(), &file);
        cluster.kubectl(&format!("replace -f {}", status_branch.join(&file).display())).unwrap();
    }
    cluster.set_values("greeting: third\n").unwrap();
    assert_eq!(cluster.generated(), first);
    assert!(!cluster.mainstay("status").contains("RecordUnreadable"));
}
