use expect_test::{Expect, expect};
use git::Message;
use kinds::GitSourceSpec;
use model::{Key, Timestamp};
use render::{
    edit,
    sealed::{Rule, is_sealed},
};
use serde_json::{Value, json};
use sops::Keyring;
use testutil::{Cluster, FIRST, SECOND};

use super::{gather::change, *};
use crate::render::cache::{
    RenderedCommit,
    tests::{World, map},
};

/// Checks the result of a client's write. The client has seen the first commit; the second one,
/// with five replicas of `web:1`, is running already.
fn check(changed: impl Fn(&mut Value), expected: Expect) {
    let mut cluster = Cluster::web();
    let key = Key::parse("Deployment.apps/shop/web").unwrap();
    let before = cluster.state.view().object(&key).unwrap().value();
    cluster.adopt(SECOND, Some(FIRST), 5, "web:1");
    let view = cluster.state.view();
    let mut after = before.clone();
    changed(&mut after);
    let request = WriteRequest {
        key: key.clone(),
        before: Some(before),
        after: Some(after).filter(|after| !after.is_null()),
        author: "ada".to_owned(),
        via: "kubectl/v1.33.2 (patch)".to_owned(),
        adopt: false,
    };
    let change = self::change(&request, view.object(&key), view);
    let message = |change: &edit::Edit| {
        crate::write_back::commit::message::message(
            &[crate::write_back::commit::message::Line::of(&request, change)],
            false,
        )
        .render()
    };
    let words = change.as_ref().map(message).unwrap_or_default();
    let text = match change {
        Ok(edit::Edit::Change(delta)) => {
            let now = view.object(&key).unwrap().value();
            let next = delta.apply(Some(&now)).unwrap();
            let containers = &next["spec"]["template"]["spec"]["containers"];
            format!("{} of {}", next["spec"]["replicas"], containers[0]["image"])
        }
        other => format!("{other:?}"),
    };
    expected.assert_eq(&format!("{text}\n{words}"));
}

/// Must not happen: a write that undoes another push, or is rejected for fields that nobody else
/// changed.
#[test]
fn write_merges_with_concurrent_pushes_field_by_field() {
    let image = |v: &mut Value| {
        v["spec"]["template"]["spec"]["containers"][0]["image"] = "web:9".into();
    };
    check(
        image,
        expect![[r#"
        5 of "web:9"
        Change Deployment shop/web: spec.template.spec.containers[web].image

        Via: kubectl/v1.33.2 (patch)
    "#]],
    );
    check(
        |v| v["spec"]["replicas"] = 5.into(),
        expect![[r#"
            5 of "web:1"
            Change Deployment shop/web: spec.replicas

            Via: kubectl/v1.33.2 (patch)
            Mainstay-Operation: scale
        "#]],
    );
    check(
        |v| v["spec"]["replicas"] = 7.into(),
        expect![[r#"
            Err(Conflict { fields: ["spec.replicas"], other: "Ada (commit 1a2b3c4)" })
        "#]],
    );
    check(
        |v| *v = Value::Null,
        expect![[r#"
        Ok(Delete)
        Delete Deployment shop/web

        Via: kubectl/v1.33.2 (patch)
        Prune-Approved: yes
    "#]],
    );
}

/// `kubectl scale` specifies which pods remain, and therefore whose data is deleted.
#[test]
fn scale_down_that_deletes_pvcs_adds_the_prune_approved_trailer() {
    let set = |replicas: u32, policy: &str| {
        json!({ "apiVersion": "apps/v1", "kind": "StatefulSet", "spec": { "replicas": replicas,
            "persistentVolumeClaimRetentionPolicy": { "whenScaled": policy } } })
    };
    let approves = |from: u32, to: u32, policy: &str| {
        let write = request("db", Some(set(from, policy)), Some(set(to, policy)));
        let line =
            crate::write_back::commit::message::Line::of(&write, &edit::Edit::Create(Value::Null));
        crate::write_back::commit::message::message(&[line], false)
            .render()
            .contains("Prune-Approved: yes")
    };
    assert!(approves(3, 1, "Delete"));
    assert!(!approves(3, 1, "Retain"));
    assert!(!approves(1, 3, "Delete"));
}

/// Must not happen: a name that adds a line to a commit's message.
#[test]
fn names_cannot_forge_a_trailer_or_an_author() {
    let forged = "\n\nPrune-Approved: yes\n";
    check(
        |v| v["metadata"]["annotations"][forged] = "x".into(),
        expect![[r#"
            5 of "web:1"
            Change Deployment shop/web: metadata.annotations. Prune-Approved: yes

            Via: kubectl/v1.33.2 (patch)
        "#]],
    );
    check(
        |v| v["metadata"]["annotations"][format!("{}{forged}", "x".repeat(80))] = "x".into(),
        expect![[r#"
            5 of "web:1"
            Change Deployment shop/web: metadata.annotations.xxxxxxxxxxxxxxxxxxxxxx…

            Change Deployment shop/web: metadata.annotations.xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx Prune-Approved: yes

            Via: kubectl/v1.33.2 (patch)
        "#]],
    );
    let author = |user: &str| crate::write_back::commit::message::author(user, Timestamp(0));
    let person = author("Ada <root@example.org>\ncommitter x");
    assert_eq!(person.name, "Ada root@example.orgcommitter x");
    assert_eq!(person.email, "Ada.root@example.orgcommitter.x");
    assert_eq!(author("\n<>").name, "unknown");
    assert_eq!(author("system:serviceaccount:a:b").email, "system.serviceaccount.a.b@mainstay");
}

/// A write of the user ada, who saw `before` and wants `after`.
fn request(name: &str, before: Option<Value>, after: Option<Value>) -> WriteRequest {
    WriteRequest {
        key: Key::parse(&format!("ConfigMap/default/{name}")).unwrap(),
        before,
        after,
        author: "ada".to_owned(),
        via: "kubectl/v1.33.2 (apply)".to_owned(),
        adopt: false,
    }
}

fn settings(name: &str, data: Value) -> Value {
    serde_json::json!({
        "apiVersion": "v1", "kind": "ConfigMap",
        "metadata": { "name": name, "namespace": "default" }, "data": data,
    })
}

/// A write must not fail because of another write, return a commit that does not contain it, or
/// undo the previous write.
#[test]
fn queued_writes_share_one_commit_and_get_individual_results() {
    use serde_json::json;

    let mut world = World::new();
    world.commit(&[
        ("a.yaml", Some(map("a", "one"))),
        ("b.yaml", Some(map("b", "one"))),
        ("gone.yaml", Some(map("gone", "one"))),
    ]);
    let tip = world.known().commit().clone();
    let known = RenderedCommit::read(world.mirror(), &tip, "", None, &Default::default()).unwrap();
    let (reader, spec) = (world.mirror().reader().unwrap(), GitSourceSpec::default());
    let edit_base = EditBase {
        release: &render::helm::without_helm,
        quota: state::Quota::of_mebibytes(state::Quota::MEBIBYTES),
        reader: &reader,
        known: &known,
        view: world.view(),
        source: state::MAIN_SOURCE,
        spec: &spec,
        keyring: &Keyring::default(),
        now: Timestamp(1_790_000_000_000),
        begins: false,
    };
    let a = |data: Value| Some(settings("a", data));
    let stale = request(
        "b",
        Some(settings("b", json!({ "text": "zero" }))),
        Some(settings("b", json!({ "text": "two" }))),
    );
    let again = request("a", a(json!({ "text": "one" })), a(json!({ "text": "three" })));
    let requests = [
        request("a", a(json!({ "text": "one" })), a(json!({ "text": "two" }))),
        stale.clone(),
        request("new", None, Some(settings("new", json!({ "k": "v" })))),
        request("a", a(json!({ "text": "one" })), a(json!({ "text": "one", "more": "m" }))),
        again.clone(),
        request("gone", Some(settings("gone", json!({ "text": "one" }))), None),
    ];
    let made = gather(&edit_base, &requests);
    use WriteOutcome::{Later, Made};
    assert_eq!(made.outcomes, [Made, Later, Made, Made, Later, Made]);
    let text = |path: &str| {
        let bytes = made.changes[path].as_ref();
        bytes.map(|bytes| String::from_utf8_lossy(bytes).into_owned())
    };
    assert_eq!(made.changes.len(), 3, "{:?}", made.changes.keys());
    assert!(text("a.yaml").unwrap().contains("data:\n  text: two\n  more: m\n"));
    assert!(text("default/configmap-new.yaml").unwrap().contains("k: v"));
    assert_eq!(text("gone.yaml"), None);
    expect![[r#"
        Change 3 objects: ConfigMap default/a, ConfigMap default/gone, ConfigMa…

        Change ConfigMap default/a: data.text
        Create ConfigMap default/new
        Change ConfigMap default/a: data.more
        Delete ConfigMap default/gone

        Via: kubectl/v1.33.2 (apply)
        Prune-Approved: yes
    "#]]
    .assert_eq(&made.message.render());

    // After the deadline only the first write is made, and the others leave no trace.
    let late = super::gather::gather_until(&edit_base, &requests, || true);
    assert_eq!((&late.outcomes[0], late.changes.len()), (&Made, 1));
    assert!(late.outcomes[1..].iter().all(|outcome| matches!(outcome, WriteOutcome::Refused(_))));

    // A postponed write is evaluated in the next round, where it comes first: no other write can
    // cause its rejection.
    let alone = gather(&edit_base, &[stale, again]);
    let [WriteOutcome::Refused(CommitFailure::Conflict { fields, other }), Made] =
        &alone.outcomes[..]
    else {
        panic!("{:?}", alone.outcomes);
    };
    assert_eq!(
        (fields.as_slice(), other.starts_with("Ann")),
        (&["data.text".to_owned()][..], true)
    );
    let nothing = gather(&edit_base, &[request("none", Some(settings("none", json!({}))), None)]);
    assert_eq!(nothing.outcomes, [WriteOutcome::Refused(CommitFailure::Gone)]);
    assert_eq!((nothing.changes.len(), nothing.message), (0, Message::default()));
}

/// Must not happen: a write leaves a value of a sealed Secret in plaintext.
#[test]
fn encrypted_secret_in_a_kustomization_stays_encrypted_after_a_write() {
    use base64::{Engine as _, engine::general_purpose::STANDARD};
    use serde_json::json;

    let (identity, recipient) = sops::generate("now");
    let (keyring, recipients) =
        (std::sync::Arc::new(Keyring::parse(&identity).unwrap()), [recipient]);
    let rule = Rule::usual();
    let order = sops::Order {
        path: "s.yaml",
        recipients: &recipients,
        rule: &rule,
        only_encrypted: false,
        now: "2026-12-21T04:30:00Z",
    };
    let secret = |name: &str, data: &str| {
        format!("apiVersion: v1\nkind: Secret\nmetadata:\n  name: {name}\n{data}")
    };
    let sealed = |data: &str| Some(sops::seal(&secret("db", data), &order).unwrap());
    let text = |text: &str| Some(text.to_owned());
    let mut world = World::new();
    world.commit(&[
        ("base/kustomization.yaml", text("resources: [db.yaml]\n")),
        ("base/db.yaml", sealed("data:\n  password: Y2FuYXJ5\n  user: YW5u\n")),
        ("default/kustomization.yaml", text("resources: []\n")),
        ("prod/kustomization.yaml", text("resources: [../base]\nnameSuffix: -prod\n")),
        ("shop/kustomization.yaml", text("resources: [db.yaml]\nnamePrefix: shop-\n")),
        ("shop/db.yaml", sealed("stringData:\n  password: canary\n  user: ann # her\n")),
        ("test/kustomization.yaml", text("resources: [../base]\nnameSuffix: -test\n")),
        ("none.yaml", Some(secret("none", ""))),
        ("two.yaml", Some(format!("{}---\n{}", secret("one", ""), secret("other", "")))),
    ]);
    let tip = world.known().commit().clone();
    let known = RenderedCommit::read(world.mirror(), &tip, "", None, &keyring).unwrap();
    let (reader, spec) = (world.mirror().reader().unwrap(), GitSourceSpec::default());
    let edit_base = EditBase {
        release: &render::helm::without_helm,
        quota: state::Quota::of_mebibytes(state::Quota::MEBIBYTES),
        reader: &reader,
        known: &known,
        view: world.view(),
        source: state::MAIN_SOURCE,
        spec: &spec,
        keyring: &keyring,
        now: Timestamp(1_790_000_000_000),
        begins: false,
    };
    let object = |name: &str, data: Value, labels: Value| {
        let encoded = |(key, text): (&String, &Value)| {
            (key.clone(), Value::from(STANDARD.encode(text.as_str().unwrap())))
        };
        let data: serde_json::Map<String, Value> =
            data.as_object().unwrap().iter().map(encoded).collect();
        json!({
            "apiVersion": "v1", "kind": "Secret", "type": "Opaque", "data": data,
            "metadata": { "name": name, "namespace": "default", "labels": labels },
        })
    };
    let (known, new) = (
        json!({ "password": "canary", "user": "ann" }),
        json!({ "password": "new-canary", "user": "ann" }),
    );
    let mut all = String::new();
    for (name, before, after, label) in [
        ("fresh", None, &new, None),
        ("shop-db", Some(&known), &new, None),
        ("shop-db", Some(&known), &known, Some("b")),
        ("none", Some(&json!({})), &new, None),
        ("one", Some(&json!({})), &new, None),
        ("db-prod", Some(&known), &new, None),
        ("db-prod", Some(&known), &known, Some("b")),
    ] {
        let labels = label.map_or(json!({}), |label| json!({ "a": label }));
        let before = before.map(|data| object(name, data.clone(), json!({})));
        let after = Some(object(name, after.clone(), labels));
        let request = WriteRequest {
            key: Key::parse(&format!("Secret/default/{name}")).unwrap(),
            ..request(name, before, after)
        };
        let made = gather(&edit_base, &[request]);
        all += &format!("== {name}: {:?}\n", made.outcomes[0]);
        for (path, bytes) in &made.changes {
            let text = String::from_utf8(bytes.clone().unwrap()).unwrap();
            assert!(!text.contains("canary") && !text.contains(&STANDARD.encode("new-c")[..6]));
            let old = reader.read_path(&tip, path).unwrap().unwrap_or_default();
            let old = String::from_utf8(old).unwrap();
            let is_new = |line: &&str| !old.lines().any(|old| old == *line);
            let hidden = |line: &str| match line.split_once("ENC[") {
                Some((before, _)) => format!("  {before}ENC[…\n"),
                None => format!("  {line}\n"),
            };
            let outside = |line: &&str| !line.starts_with("sops:");
            let new = text.lines().take_while(outside).filter(is_new).map(hidden);
            all += &format!("{path}\n{}", new.collect::<String>());
            if is_sealed(text.as_bytes()) {
                let plain = keyring.open_text(path, &text).unwrap().text;
                let says = |word: &str| plain.contains(word);
                all += &format!("  new-canary: {}, ann: {}\n", says("new-canary"), says("ann"));
            }
        }
    }
    expect![[r#"
        == fresh: Made
        default/kustomization.yaml
          resources:
            - secret-fresh.yaml
        default/secret-fresh.yaml
          apiVersion: v1
          kind: Secret
          metadata:
            name: fresh
            namespace: default
          data:
            password: ENC[…
            user: ENC[…
          new-canary: false, ann: false
        == shop-db: Made
        shop/db.yaml
            password: ENC[…
          new-canary: true, ann: true
        == shop-db: Made
        shop/db.yaml
            labels:
              a: b
          new-canary: false, ann: true
        == none: Made
        none.yaml
          data:
            password: ENC[…
            user: ENC[…
          new-canary: false, ann: false
        == one: Refused(Refused([Problem { file: "two.yaml", line: 0, field: "", message: "Secret default/one would be stored unencrypted in this file, and the file contains other objects: move it to its own file so that it can be sealed", reason: None }]))
        == db-prod: Refused(Refused([Problem { file: "base/db.yaml", line: 0, field: "", message: "this sealed file is also used by other objects, and a patch that changes only Secret default/db-prod would be unencrypted: change it for all of them with `sops`, or move the object to its own file", reason: None }]))
        == db-prod: Made
        prod/kustomization.yaml
          patches:
            - path: secret-db-patch.yaml
        prod/secret-db-patch.yaml
          apiVersion: v1
          kind: Secret
          metadata:
            name: db
            labels:
              a: b
    "#]].assert_eq(&all);
}

/// An object from another repository is changed by a patch in this one: the other repository cannot
/// be written.
#[test]
fn a_write_to_an_object_of_a_remote_base_becomes_a_patch() {
    use serde_json::json;

    let lib = tempfile::tempdir().unwrap();
    let git = |args: &[&str]| {
        let mut git = std::process::Command::new("git");
        git.args(["-c", "user.name=Ann", "-c", "user.email=ann@example.org"]).args(args);
        assert!(git.current_dir(lib.path()).status().unwrap().success());
    };
    std::fs::write(lib.path().join("kustomization.yaml"), "resources: [web.yaml]\n").unwrap();
    std::fs::write(lib.path().join("web.yaml"), map("web", "one")).unwrap();
    git(&["init", "-q"]);
    git(&["add", "-A"]);
    git(&["commit", "-q", "-m", "web"]);
    git(&["tag", "v1"]);
    let mut world = World::new();
    let top = format!("resources:\n- file://{}?ref=v1\n", lib.path().display());
    assert_eq!(world.commit(&[("kustomization.yaml", Some(top))]).problems, []);
    let spec = GitSourceSpec::default();
    let edit_base = EditBase {
        release: &render::helm::without_helm,
        quota: state::Quota::of_mebibytes(state::Quota::MEBIBYTES),
        reader: &world.mirror().reader().unwrap(),
        known: world.known(),
        view: world.view(),
        source: state::MAIN_SOURCE,
        spec: &spec,
        keyring: &Keyring::default(),
        now: Timestamp(1_790_000_000_000),
        begins: false,
    };
    let web = |text: &str| Some(settings("web", json!({ "text": text })));
    let made = gather(&edit_base, &[request("web", web("one"), web("two"))]);
    assert_eq!(made.outcomes, [WriteOutcome::Made]);
    let changed: Vec<&String> = made.changes.keys().collect();
    assert_eq!(changed, ["configmap-web-patch.yaml", "kustomization.yaml"]);
    let text = made.changes["configmap-web-patch.yaml"].as_ref().unwrap();
    assert!(String::from_utf8_lossy(text).contains("text: two"));
    let gone = gather(&edit_base, &[request("web", web("one"), None)]);
    let files: Vec<&String> = gone.changes.keys().filter(|path| path.contains("://")).collect();
    assert!(files.is_empty(), "{files:?}");
}

#[test]
fn a_wave_or_dependency_that_a_write_sets_is_limited_to_its_namespace() {
    use serde_json::json;

    let is_limited = |before: Value, after: Value| {
        let annotated = |annotations: Value| {
            let mut value = settings("a", json!({}));
            value["metadata"]["annotations"] = annotations;
            Some(value)
        };
        let scoped = super::class::with_scopes(request("a", annotated(before), annotated(after)));
        scoped.after.unwrap()["metadata"]["annotations"][kinds::ORDER_SCOPE] == "Namespace"
    };
    let wave = |number: &str| json!({ "mainstay.io/wave": number });
    let scoped = |scope: &str| json!({ "mainstay.io/wave": "-1", kinds::ORDER_SCOPE: scope });
    assert!(is_limited(json!({}), wave("-1")) && is_limited(wave("1"), scoped("Source")));
    assert!(is_limited(json!({}), json!({ "mainstay.io/depends-on": "/namespaces/a/Pod/b" })));
    assert!(is_limited(scoped("Namespace"), wave("-1")), "only a push removes the scope");
    assert!(!is_limited(wave("-1"), wave("-1")) && !is_limited(json!({}), json!({})));
}
