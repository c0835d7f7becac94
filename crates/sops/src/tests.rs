//! Compatibility with SOPS: files recorded from SOPS are in `tests/sealed`, and if `sops` is
//! installed, it decrypts files that were sealed here.

use std::{
    path::{Path, PathBuf},
    process::{Command, Output},
};

use expect_test::{Expect, expect};
use model::{Key, Object, Problem, Seal};
use render::{
    FileResult, MemoryFiles, render_file, render_kustomization,
    sealed::{Rule, is_sealed},
};
use serde_json::Value;

use super::*;

fn path_of(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/sealed").join(name)
}

fn fixture(name: &str) -> String {
    std::fs::read_to_string(path_of(name)).unwrap()
}

/// The keys in a file of `tests/sealed`.
fn keys(name: &str) -> Keyring {
    Keyring::parse(&fixture(name)).unwrap()
}

/// The decrypted objects of a file, and all its problems.
fn opened(text: &str, keyring: &Keyring) -> (Vec<Value>, Vec<Problem>) {
    let result = render_file("a.yaml", text.as_bytes());
    let mut problems = result.problems.clone();
    problems.extend(result.sealed.iter().flat_map(|file| keyring.prove(file)));
    let open = |found: &render::FileObject| keyring.open(&found.object).map(|o| o.value());
    match result.objects.iter().map(open).collect::<Result<Vec<_>, _>>() {
        Ok(objects) => (objects, problems),
        Err(why) => {
            problems.push(Problem { message: why.to_string(), ..Problem::default() });
            (Vec::new(), problems)
        }
    }
}

fn lines(problems: &[Problem]) -> String {
    problems.iter().map(|problem| format!("{problem}\n")).collect()
}

/// Asserts that a sealed file has the same content as the plain one.
fn same_as_plain(sealed: &str, plain: &str) {
    let (objects, problems) = opened(sealed, &keys("key.txt"));
    assert_eq!(lines(&problems), "", "{sealed}");
    let wanted = render_file("a.yaml", plain.as_bytes());
    assert_eq!(lines(&wanted.problems), "");
    let wanted: Vec<Value> = wanted.objects.iter().map(|found| found.object.value()).collect();
    assert_eq!(objects, wanted);
    assert!(!sealed.contains("canary"), "{sealed}");
    let stored = render_file("a.yaml", sealed.as_bytes());
    for found in &stored.objects {
        let text = String::from_utf8_lossy(found.object.bytes()).into_owned();
        assert!(!text.contains("canary") && !text.contains(&base64("canary")), "{text}");
    }
}

fn base64(text: &str) -> String {
    use base64::{Engine as _, engine::general_purpose::STANDARD_NO_PAD};
    STANDARD_NO_PAD.encode(text)
}

#[test]
fn sops_encrypted_fixtures_are_decrypted() {
    same_as_plain(&fixture("secret.yaml"), &fixture("plain/secret.yaml"));
    same_as_plain(&fixture("only_encrypted.yaml"), &fixture("plain/secret.yaml"));
    same_as_plain(&fixture("unencrypted_regex.yaml"), &fixture("plain/secret.yaml"));
    same_as_plain(&fixture("several.yaml"), &fixture("plain/several.yaml"));
    same_as_plain(&fixture("secret.json"), &fixture("plain/secret.json"));
}

/// `sops -e` without a rule encrypts all fields of a file. Decrypting it leaves the values sealed:
/// the result is a file with only sealed values, and its checksum.
#[test]
fn fully_encrypted_file_is_decrypted_except_for_its_secret_values() {
    let whole = fixture("everything.yaml");
    let opened = |text: &str| keys("key.txt").open_whole(text.as_bytes());
    let Some(Whole::Opened(text)) = opened(&whole) else { panic!("{:?}", opened(&whole)) };
    same_as_plain(&text, &fixture("plain/secret.yaml"));
    assert_eq!(text.lines().count(), whole.lines().count(), "lines are told of the file itself");
    assert_eq!(opened(&fixture("secret.yaml")), None);
    assert_eq!(opened(&fixture("plain/secret.yaml")), None);

    let why = |keyring: &Keyring, text: &str| match keyring.open_whole(text.as_bytes()) {
        Some(Whole::Shut(line, why)) => format!("{line}: {why}"),
        other => panic!("{other:?}"),
    };
    assert!(why(&keys("other.txt"), &whole).contains("seal it for that recipient"));
    assert!(why(&Keyring::default(), &whole).contains("no decryption key is configured"));
    assert!(why(&keys("key.txt").for_guests(), &whole).contains("not allowed in this source"));
    assert_eq!(Keyring::unasked().open_whole(whole.as_bytes()), Some(Whole::Unasked));
    let moved = whole.replace("    name: ENC", "    other: ENC");
    assert!(why(&keys("key.txt"), &moved).starts_with("5: metadata.other was modified"));
    // A change that only the checksum detects.
    let less: String =
        text.lines().filter(|l| !l.contains("tier:")).map(|l| format!("{l}\n")).collect();
    let (_, problems) = super::tests::opened(&less, &keys("key.txt"));
    assert!(lines(&problems).contains("sops.mac"), "{problems:?}");
}

/// Must not happen: a Deployment is sealed in Git, while the Raft log has its environment in
/// plaintext.
#[test]
fn only_secrets_and_config_maps_may_be_fully_encrypted() {
    let Some(program) = sops() else {
        return testutil::skip(
            &testutil::test_name(),
            testutil::Missing::Setup,
            "no sops to seal with",
        );
    };
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("a.yaml");
    let sealed = |text: &str| {
        std::fs::write(&path, text).unwrap();
        let key = fixture("key.txt");
        let recipient = key.lines().find_map(|l| l.strip_prefix("# public key: ")).unwrap();
        let args = ["encrypt", "--age", recipient, path.to_str().unwrap()];
        let output = run_sops(&program, "key.txt", &args);
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        keys("key.txt").open_whole(&output.stdout)
    };
    let pod = "apiVersion: v1\nkind: Pod\nmetadata: {name: a}\nspec: {hostname: canary}\n";
    let Some(Whole::Shut(2, why)) = sealed(pod) else { panic!("{:?}", sealed(pod)) };
    assert!(why.starts_with("kind Pod cannot be sealed") && !why.contains("canary"), "{why}");
    let copy = "apiVersion: v1\nkind: Secret\nmetadata:\n  name: a\n  annotations:\n    \
                kubectl.kubernetes.io/last-applied-configuration: canary\n";
    let Some(Whole::Shut(6, why)) = sealed(copy) else { panic!("{:?}", sealed(copy)) };
    assert!(why.contains("contains a copy of the values"), "{why}");
}

/// The files of `tests/sealed/controller` were made by the controller's own code.
#[test]
fn sealed_secrets_are_decrypted_only_within_their_scope() {
    use model::SealScope::{Cluster, Namespace, Strict};
    let text = fixture("controller/secrets.yaml");
    let objects = |text: &str| {
        let mut manifests = render::Manifests::default();
        manifests.put(
            std::sync::Arc::new(render_file("a.yaml", text.as_bytes())),
            &mut Default::default(),
        );
        let whole = manifests.with_custom(&kinds::Kinds::default(), &mut Default::default());
        whole.objects().map(|(_, found)| found.object).collect::<Vec<Object>>()
    };
    let keys = Keyring::default().with_controller(&fixture("controller/keys.yaml")).unwrap();
    let stored = objects(&text);
    let scopes: Vec<_> = stored.iter().map(|o| Seal::of(o).unwrap().controller.unwrap()).collect();
    assert_eq!(scopes, [Namespace, Strict, Cluster]);
    for object in &stored {
        assert!(!String::from_utf8_lossy(object.bytes()).contains(&base64("canary")));
        let value = keys.open(object).unwrap().value();
        let name = object.key().name.as_str();
        let data = [("password", format!("canary-{name}").into_bytes()), ("user", b"ann".to_vec())];
        for (field, plain) in data.into_iter().chain([("token", b"canary\0\xff".to_vec())]) {
            use base64::{Engine as _, engine::general_purpose::STANDARD};
            assert_eq!(value["data"][field], STANDARD.encode(plain), "{name}: {field}");
        }
        assert!(value["metadata"]["annotations"].is_null());
        assert_eq!(Keyring::default().open(object), Err(UnsealError::NoController));
    }
    // A value is decrypted only within its scope, even if the file claims another one.
    let opens = |from: &str, to: &str, keyring: &Keyring| -> Vec<bool> {
        objects(&text.replace(from, to)).iter().map(|object| keyring.open(object).is_ok()).collect()
    };
    assert_eq!(opens("  name: ", "  name: x", &keys), [true, false, true]);
    assert_eq!(opens("namespace: shop", "namespace: other", &keys), [false, false, true]);
    assert_eq!(opens("namespace-wide", "cluster-wide", &keys), [false, true, true]);
    assert_eq!(opens("", "", &keys.for_guests()), [true, true, false]);
    for wrong in [
        "",
        "apiVersion: v1\nkind: Secret\ndata: {tls.key: QUJD}\n",
        "-----BEGIN PRIVATE KEY-----\nQ",
    ] {
        let why = Keyring::default().with_controller(wrong).unwrap_err();
        assert!(!why.contains("QUJD"), "{why}");
    }
}

/// What must not happen: a value that is lost or left in plain text when a sealed file is changed.
#[test]
fn decrypting_and_reencrypting_a_file_preserves_its_values() {
    for (name, plain) in [
        ("secret.yaml", "plain/secret.yaml"),
        ("only_encrypted.yaml", "plain/secret.yaml"),
        ("unencrypted_regex.yaml", "plain/secret.yaml"),
        ("several.yaml", "plain/several.yaml"),
        ("secret.json", "plain/secret.json"),
    ] {
        let opened = keys("key.txt").open_text("a.yaml", &fixture(name)).unwrap();
        let objects = |text: &str| {
            let result = render_file("a.yaml", text.as_bytes());
            assert_eq!(lines(&result.problems), "", "{text}");
            result.objects.iter().map(|found| found.object.value()).collect::<Vec<_>>()
        };
        assert_eq!(objects(&opened.text), objects(&fixture(plain)), "{name}");
        let again = opened.seal("a.yaml", &opened.text, "2026-12-21T04:30:00Z").unwrap();
        same_as_plain(&again, &fixture(plain));
        let old = fixture(name);
        let is_new = |line: &&str| !old.lines().any(|old| old == *line);
        let new = again.lines().filter(is_new).map(|line| line.trim().split(':').next().unwrap());
        if !name.ends_with("json") {
            let new: std::collections::BTreeSet<&str> = new.collect();
            assert_eq!(new.into_iter().collect::<Vec<_>>(), ["lastmodified", "mac"], "{again}");
        }
    }
    let why = Keyring::default().open_text("a.yaml", &fixture("secret.yaml")).err().unwrap();
    assert!(why.to_string().contains("no decryption key is configured"), "{why}");
}

fn check(text: &str, keyring: &Keyring, expected: Expect) {
    let (_, problems) = opened(text, keyring);
    let lines = lines(&problems);
    assert!(!lines.contains("canary") && !lines.contains("AGE-SECRET"), "{lines}");
    expected.assert_eq(
        &lines
            .replace("age18ycppx2e62nxz5gdrc0sm4k9exsamjqu38hu47cl44gm8ns37edsgcp5ns", "age1ours"),
    );
}

/// What must not happen: an undetected change of a sealed file, or an error that contains a value.
#[test]
fn file_modified_after_encryption_is_rejected() {
    let keyring = keys("key.txt");
    let file = fixture("secret.yaml");
    check(
        &file.replace("name: db", "name: web"),
        &keyring,
        expect![[r#"
            a.yaml:22: sops.mac: checksum mismatch: the file was modified after it was sealed; edit it with `sops`, or seal it again
        "#]],
    );
    check(
        &file.replace("tier: \"1\"", "tier: \"2\""),
        &keyring,
        expect![[r#"
            a.yaml:22: sops.mac: checksum mismatch: the file was modified after it was sealed; edit it with `sops`, or seal it again
        "#]],
    );
    check(
        &file.replace("token: ENC", "other: ENC"),
        &keyring,
        expect![[r#"
            a.yaml:16: data.other: value was modified or moved after it was sealed; seal it again
            data.other was modified after it was sealed
        "#]],
    );
    let (before, value) = file.split_once("password: ENC[AES256_GCM,data:").unwrap();
    let other = if value.starts_with('A') { "B" } else { "A" };
    let bent = format!("{before}password: ENC[AES256_GCM,data:{other}{}", &value[1..]);
    check(
        &bent,
        &keyring,
        expect![[r#"
            a.yaml:18: stringData.password: value was modified or moved after it was sealed; seal it again
            data.password was modified after it was sealed
        "#]],
    );
    check(
        &file.replace("    empty: \"\"", "    empty: canary"),
        &keyring,
        expect![[r#"
            a.yaml:20: stringData.empty: this value should be encrypted but is not: seal the file again, and treat the value as exposed to anyone who can read the repository
        "#]],
    );
    check(
        &file.replace("lastmodified: \"2026", "lastmodified: \"2025"),
        &keyring,
        expect![[r#"
            a.yaml:22: sops.mac: checksum mismatch: the file was modified after it was sealed; edit it with `sops`, or seal it again
        "#]],
    );
    // The checksum of this file covers only its encrypted values.
    let file = fixture("only_encrypted.yaml");
    check(&file.replace("name: db", "name: web"), &keyring, expect![[""]]);
    check(
        &file.replace("mac_only_encrypted: true", "mac_only_encrypted: false"),
        &keyring,
        expect![[r#"
            a.yaml:22: sops.mac: checksum mismatch: the file was modified after it was sealed; edit it with `sops`, or seal it again
        "#]],
    );
}

#[test]
fn decryption_errors_name_the_recipients_or_the_cause() {
    check(
        &fixture("others.yaml"),
        &keys("key.txt"),
        expect![[r#"
            a.yaml:22: sops.age: sealed for age18ldv4z5haf2kezvlqr79zpapc7f2w2da8j4600hey60tu82c6fxqyq5xxm, but the configured key is for age1ours; seal it for that recipient as well
            sealed for age18ldv4z5haf2kezvlqr79zpapc7f2w2da8j4600hey60tu82c6fxqyq5xxm, but the configured key is for age1ours; seal it for that recipient as well
        "#]],
    );
    check(
        &fixture("secret.yaml"),
        &Keyring::default(),
        expect![[r#"
            a.yaml:22: sops.age: sealed for age1ours, but no decryption key is configured; set source.decryption.ageKeyFile on every server
            sealed for age1ours, but no decryption key is configured; set source.decryption.ageKeyFile on every server
        "#]],
    );
    check(
        &fixture("everything.yaml"),
        &keys("key.txt"),
        expect![[r#"
            a.yaml:3: kind: only the data of Secrets and ConfigMaps can be sealed, because all other fields are visible to everyone: seal the file with encrypted_regex: ^(data|stringData)$
        "#]],
    );
    let file = fixture("secret.yaml");
    check(
        &file.replace("    age:", "    pgp:"),
        &keys("key.txt"),
        expect![[r#"
            a.yaml:22: sops: the file has no age recipient, and other key types are not supported: also seal it for the cluster's age recipient
        "#]],
    );
    check(
        &file.replace("encrypted_regex: ^(data|stringData)$", "encrypted_comment_regex: x"),
        &keys("key.txt"),
        expect![[r#"
            a.yaml:22: sops: selecting encrypted values by comment is not supported: select them with encrypted_regex and seal the file again
        "#]],
    );
    check(
        "sops:\n  mac: x\n---\nkind: Secret\n",
        &keys("key.txt"),
        expect![[r#"
            a.yaml:1: sops: invalid SOPS metadata: `lastmodified` is required
        "#]],
    );
    // An encrypted number is rejected, as a Secret's values must be strings.
    check(
        &file.replacen("type:str", "type:int", 1),
        &keys("key.txt"),
        expect![[r#"
            a.yaml:16: data.token: expected a string, got type int: decrypt the file and quote the value
        "#]],
    );
    assert!(Keyring::parse("# none\n").is_err());
    let wrong = Keyring::parse("AGE-SECRET-KEY-1CANARY").unwrap_err();
    assert_eq!(wrong, "line 1 is not an age private key (AGE-SECRET-KEY-1…)");
    assert!(!format!("{:?}", keys("key.txt")).contains("SECRET"));
}

/// What must not happen: a seal that a user writes, or a sealed value that is moved to a namespace
/// with other readers.
#[test]
fn encrypted_values_cannot_be_forged_or_moved_to_another_namespace() {
    let keyring = keys("key.txt");
    let result = render_file("a.yaml", fixture("secret.yaml").as_bytes());
    let sealed = result.objects[0].object.clone();
    // The object as it is stored, as a user who read the Raft log could write it.
    let mut value = sealed.value();
    value["metadata"]["namespace"] = "mine".into();
    let forged = render_file("b.yaml", value.to_string().as_bytes());
    assert_eq!(forged.objects.len(), 0);
    let problems = lines(&forged.problems);
    assert!(
        problems.starts_with("b.yaml:1: metadata.annotations[mainstay.io/sealed]: Forbidden"),
        "{problems}"
    );
    let moved = Object::from_value(&value).unwrap();
    assert!(keyring.open(&moved).is_err(), "opened in another namespace");
    // The rules for sources that may write to some namespaces only.
    let guests = |name: &str, without: &str| {
        let text = fixture(name).replace(without, "");
        let result = render_file("a.yaml", text.as_bytes());
        let guests = keyring.for_guests();
        lines(&result.sealed.iter().flat_map(|file| guests.prove(file)).collect::<Vec<_>>())
    };
    assert_eq!(guests("secret.yaml", "\u{0}"), "");
    assert!(guests("only_encrypted.yaml", "\u{0}").contains("must set metadata.namespace"));
    assert!(guests("secret.yaml", "    namespace: shop\n").contains("must set"));
    // A kustomization may change the names of sealed objects, but not their namespace.
    let files = |kustomization: &'static str| {
        let secret = fixture("secret.yaml");
        let files = [("kustomization.yaml", kustomization.to_owned()), ("secret.yaml", secret)];
        let mut held: MemoryFiles<'_> =
            files.iter().map(|(path, text)| (*path, text.as_bytes())).collect();
        render_kustomization("", &mut held)
    };
    let built = files("resources: [secret.yaml]\nnamePrefix: new-\n");
    assert_eq!(lines(&built.problems), "");
    assert_eq!(built.sealed.iter().flat_map(|file| keyring.prove(file)).count(), 0);
    let open = keyring.open(&built.objects[0].object).unwrap();
    assert_eq!(open.key(), &Key::parse("Secret/shop/new-db").unwrap());
    assert_eq!(open.value()["data"]["password"], base64("canary-in-sops") + "=");
    let built = files("resources: [secret.yaml]\nnamespace: mine\n");
    assert!(lines(&built.problems).contains("sealed for namespace shop"), "{built:?}");
    let generator = "secretGenerator: [{name: x, files: [secret.yaml]}]\n";
    assert!(lines(&files(generator).problems).contains("generators cannot decrypt files"));
}

fn order<'a>(recipients: &'a [String], rule: &'a Rule) -> Order<'a> {
    let now = "2026-11-26T02:45:36Z";
    Order { path: "a.yaml", recipients, rule, only_encrypted: false, now }
}

/// The path of the `sops` binary.
fn sops() -> Option<PathBuf> {
    let tools = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target/tools/sops");
    let found = std::env::var_os("PATH").unwrap_or_default();
    let mut found = std::env::split_paths(&found).map(|dir| dir.join("sops"));
    found.find(|path| path.is_file()).or(Some(tools).filter(|path| path.is_file()))
}

fn run_sops(program: &Path, key: &str, args: &[&str]) -> Output {
    Command::new(program).args(args).env("SOPS_AGE_KEY_FILE", path_of(key)).output().unwrap()
}

/// Seals a file and decrypts it again, here and with SOPS if it is installed.
fn round(name: &str, rule: &Rule, only_encrypted: bool) {
    let plain = fixture(&format!("plain/{name}"));
    let both: Vec<String> =
        ["other.txt", "key.txt"].iter().flat_map(|name| keys(name).recipients().to_vec()).collect();
    let order = Order { only_encrypted, ..order(&both, rule) };
    let sealed = seal(&plain, &order).unwrap();
    same_as_plain(&sealed, &plain);
    assert!(!sealed.contains("hunter1"), "a comment shows what was sealed: {sealed}");
    assert!(seal(&sealed, &order).unwrap_err().to_string().contains("already sealed"));
    let Some(program) = sops() else {
        testutil::skip(
            &testutil::test_name(),
            testutil::Missing::Setup,
            format!("no sops to open {name} with"),
        );
        return;
    };
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join(name);
    std::fs::write(&path, &sealed).unwrap();
    for key in ["key.txt", "other.txt"] {
        let output = run_sops(&program, key, &["decrypt", path.to_str().unwrap()]);
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let text = String::from_utf8(output.stdout).unwrap();
        let wanted = render_file("a", plain.as_bytes());
        let found = render_file("a", text.as_bytes());
        let objects =
            |r: &FileResult| r.objects.iter().map(|o| o.object.clone()).collect::<Vec<_>>();
        assert_eq!(objects(&found), objects(&wanted), "{text}");
    }
}

#[test]
fn sops_decrypts_files_encrypted_by_mainstay() {
    for name in ["secret.yaml", "several.yaml", "secret.json"] {
        round(name, &Rule::usual(), false);
        round(name, &Rule::usual(), true);
    }
    let rest = "^(apiVersion|kind|metadata|type|immutable)$";
    round("secret.yaml", &Rule::unencrypted_regex(rest).unwrap(), false);
}

/// Decrypts files encrypted by the installed SOPS.
#[test]
fn files_encrypted_by_the_installed_sops_are_decrypted() {
    let Some(program) = sops() else {
        return testutil::skip(
            &testutil::test_name(),
            testutil::Missing::Setup,
            "no sops to seal with",
        );
    };
    let recipient = keys("key.txt").recipients().join(",");
    for name in ["secret.yaml", "several.yaml", "secret.json"] {
        let path = path_of(&format!("plain/{name}"));
        let rule = "^(data|stringData|binaryData)$";
        let args =
            ["encrypt", "--age", &recipient, "--encrypted-regex", rule, path.to_str().unwrap()];
        let output = run_sops(&program, "key.txt", &args);
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let sealed = String::from_utf8(output.stdout).unwrap();
        same_as_plain(&sealed, &fixture(&format!("plain/{name}")));
    }
}

#[test]
fn encryption_preserves_layout_and_comments_outside_encrypted_fields() {
    let recipients = keys("key.txt").recipients().to_vec();
    let plain = "# Ours.\napiVersion: v1\nkind: Secret\nmetadata: {name: a} # here\nstringData:\n  \
                 # was: hunter1\n  a: 'x'\n  b: >-\n    y\n    z\n\n  # hunter2\n# end\n";
    let sealed = seal(plain, &order(&recipients, &Rule::usual())).unwrap();
    let shown: Vec<String> = sealed
        .lines()
        .take_while(|line| !line.starts_with("sops:"))
        .map(|line| match line.split_once("ENC[") {
            Some((before, rest)) => format!("{before}ENC[… {}", rest.rsplit(',').next().unwrap()),
            None => line.to_owned(),
        })
        .collect();
    expect![[r#"
        # Ours.
        apiVersion: v1
        kind: Secret
        metadata: {name: a} # here
        stringData:
          #ENC[… type:comment]
          a: ENC[… type:str]
          b: ENC[… type:str]

          #ENC[… type:comment]
        #ENC[… type:comment]
    "#]]
    .assert_eq(&(shown.join("\n") + "\n"));
    assert!(is_sealed(sealed.as_bytes()) && !is_sealed(plain.as_bytes()));
    let objects = opened(&sealed, &keys("key.txt")).0;
    assert_eq!(objects[0]["data"]["b"], base64("y z"));
    assert_eq!(
        Seal::of(&render_file("a", sealed.as_bytes()).objects[0].object).unwrap().text.len(),
        2
    );
}

#[test]
fn encryption_errors_explain_the_cause() {
    let recipients = keys("key.txt").recipients().to_vec();
    let usual = Rule::usual();
    let why = |text: &str, order: &Order<'_>| seal(text, order).unwrap_err().to_string();
    let mut reasons = Vec::new();
    let secret = "apiVersion: v1\nkind: Secret\nmetadata: {name: a}\nstringData: {a: canary}\n";
    reasons.push(why(secret, &order(&[], &usual)));
    reasons.push(why(secret, &order(&["age1canary".to_owned()], &usual)));
    reasons.push(why("kind: Secret\n", &order(&recipients, &usual)));
    reasons.push(why(&secret.replace("canary", "&x canary"), &order(&recipients, &usual)));
    reasons.push(why(&secret.replace("canary", "2026-01-01"), &order(&recipients, &usual)));
    reasons.push(why(&secret.replace("canary", "17"), &order(&recipients, &usual)));
    reasons.push(why(&secret.replace("Secret", "Pod"), &order(&recipients, &usual)));
    expect![[r#"
        no recipients specified
        "age1canary" is not an age recipient (age1…)
        a.yaml: nothing to seal with encrypted_regex: ^(data|stringData|binaryData)$
        a.yaml: anchors, aliases and tags are not supported in a sealed file: write out the values
        a.yaml: an unquoted date is a timestamp to some YAML parsers and a string to others: quote it
        a.yaml:4: stringData.a: expected a string, got type int: decrypt the file and quote the value
        a.yaml:4: stringData.a: only the data of Secrets and ConfigMaps can be sealed, because all other fields are visible to everyone: seal the file with encrypted_regex: ^(data|stringData)$
    "#]].assert_eq(&(reasons.join("\n") + "\n"));
}

#[test]
fn generated_age_key_encrypts_and_decrypts() {
    let (text, recipient) = generate("2026-11-26T02:45:36Z");
    let keyring = Keyring::parse(&text).unwrap();
    assert_eq!(keyring.recipients(), std::slice::from_ref(&recipient));
    let plain = fixture("plain/secret.yaml");
    let sealed = seal(&plain, &order(&[recipient], &Rule::usual())).unwrap();
    assert_eq!(opened(&sealed, &keyring).1, []);
    assert_eq!(opened(&sealed, &keys("key.txt")).1.len(), 2);
}

/// Must not happen: a team moves the end of a namespace into another field, which keeps the
/// checksum, and reads the Secret in its own namespace.
#[test]
fn restricted_source_decrypts_a_file_only_in_its_original_namespace() {
    let (keyring, rule) = (keys("key.txt"), Rule::usual());
    let guests = keyring.for_guests();
    let sealed = |metadata: &str| {
        let plain =
            format!("apiVersion: v1\nkind: Secret\nmetadata: {metadata}\nstringData:\n  a: b\n");
        seal(&plain, &order(keyring.recipients(), &rule)).unwrap()
    };
    for (own, forged) in [
        (
            "{name: pay, namespace: shop-prod}",
            "{name: pay, namespace: shop, annotations: {a: -prod}}",
        ),
        ("{name: payshop}", "{name: pay, namespace: shop}"),
    ] {
        let file =
            render_file("a.yaml", sealed(own).replace(own, forged).as_bytes()).sealed.remove(0);
        assert_eq!(keyring.prove(&file), [], "the checksum does not notice {forged}");
        assert!(
            lines(&guests.prove(&file)).contains("sealed for a different set of namespaces"),
            "{forged}"
        );
    }
    let own = sealed("{name: pay, namespace: shop}");
    let edited = keyring.open_text("a.yaml", &own).unwrap();
    let edited = edited.seal("a.yaml", &edited.text, "2026-12-21T04:30:00Z").unwrap();
    let needs_resealing = |text: &str| {
        assert_eq!(opened(text, &guests).1, []);
        keyring.needs_resealing(&render_file("a.yaml", text.as_bytes()).objects[0].object)
    };
    assert!(!needs_resealing(&own) && !needs_resealing(&edited));
    assert!(needs_resealing(&fixture("secret.yaml")), "SOPS binds no key");
}
