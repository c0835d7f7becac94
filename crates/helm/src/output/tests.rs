use std::collections::BTreeMap;

use super::{
    generated::{History, Kept, SecretValues, keep},
    *,
};

/// A Secret with these `stringData`, and a Deployment with these annotations.
fn run(data: &str, annotations: &str) -> Vec<Document> {
    let printed = format!(
        "---\n# Source: a/templates/secret.yaml\n\
         {{apiVersion: v1, kind: Secret, metadata: {{name: db}}, stringData: {{{data}}}}}\n\
         ---\n# Source: a/templates/web.yaml\n\
         {{apiVersion: apps/v1, kind: Deployment, metadata: {{name: web, annotations: {{{annotations}}}}}}}\n"
    );
    parse::parse(&printed).unwrap()
}

/// A release that is upgraded again and again. `RANDOM` differs in each run.
#[derive(Default)]
struct Release {
    known: SecretValues,
    rotations: BTreeMap<String, String>,
    deployed: Vec<Document>,
    checksums: BTreeSet<String>,
    runs: usize,
}

impl Release {
    fn upgrade(&mut self, data: &str, annotations: &str) -> Kept {
        let [mut first, second] = [(); 2].map(|()| {
            self.runs += 1;
            let filled = |text: &str| {
                text.replace("RANDOM", &format!("random-{:03}", self.runs))
                    .replace("SUM", &format!("f{:063}", self.runs))
            };
            run(&filled(data), &filled(annotations))
        });
        let deployed =
            |new: &Document| Some(self.deployed.iter().find(|d| d.id() == new.id())?.value.clone());
        let history = History {
            namespace: "shop",
            overlay: &Default::default(),
            passwords: &[],
            placeholders: &[],
            known: &self.known,
            rotations: &self.rotations,
            deployed: &deployed,
            checksums: &self.checksums,
        };
        let kept = keep(&mut first, second, &history);
        self.known.absorb(kept.values.clone());
        (self.deployed, self.checksums) = (first, kept.checksums.clone());
        kept
    }

    fn secret(&self, key: &str) -> String {
        decoded(self.deployed[0].text(&format!("/data/{key}"))).unwrap()
    }
}

#[test]
fn password_stays_while_the_url_around_it_changes() {
    let mut release = Release::default();
    release.upgrade("password: RANDOM, url: 'pg://RANDOM@old'", "");
    release.upgrade("password: RANDOM, url: 'pg://RANDOM@new'", "");
    assert_eq!(
        [release.secret("password"), release.secret("url")],
        ["random-001", "pg://random-001@new"]
    );
}

#[test]
fn new_key_does_not_change_an_existing_one() {
    let mut release = Release::default();
    release.upgrade("password: RANDOM", "");
    release.upgrade("copy: RANDOM, password: RANDOM", "");
    assert_eq!([release.secret("password"), release.secret("copy")], ["random-001"; 2]);
}

#[test]
fn checksum_changes_only_with_the_configuration() {
    let mut release = Release::default();
    let mut checksum = |user: &str| {
        release.upgrade(&format!("password: RANDOM, user: {user}"), "sum: SUM");
        release.deployed[1].text("/metadata/annotations/sum").to_owned()
    };
    let first = checksum("a");
    assert_eq!(checksum("a"), first);
    assert_ne!(checksum("b"), first);
}

#[test]
fn rotation_changes_one_key_and_its_revert_restores_it() {
    let (mut release, data) = (Release::default(), "a: RANDOMa, b: RANDOMb");
    release.upgrade(data, "");
    release.rotations = [("db/a".into(), "2".into()), ("typo".into(), "2".into())].into();
    let warnings = release.upgrade(data, "").warnings;
    assert_eq!(
        warnings,
        ["mainstay.io/rotate has no effect on typo; the generated values are: db/a, db/b"]
    );
    release.upgrade(data, "");
    assert_eq!([release.secret("a"), release.secret("b")], ["random-003a", "random-001b"]);
    release.rotations.clear();
    release.upgrade(data, "");
    assert_eq!(release.secret("a"), "random-001a");
}

#[test]
fn adopted_and_explicit_passwords_stay_when_the_chart_generates_one() {
    let mut release = Release { deployed: run("password: adopted", ""), ..Release::default() };
    release.upgrade("password: RANDOM", "");
    assert_eq!(release.secret("password"), "adopted");
    release.upgrade("password: explicit", "");
    release.upgrade("", "");
    release.upgrade("password: RANDOM", "");
    assert_eq!(release.secret("password"), "explicit");
}

#[test]
fn lines_next_to_a_random_one_change_or_get_a_warning() {
    let mut release = Release::default();
    release.upgrade(r#"ini: "key=RANDOM\nport=1""#, "");
    assert_eq!(release.upgrade(r#"ini: "key=RANDOM\nport=2""#, "").warnings, [""; 0]);
    assert_eq!(release.secret("ini"), "key=random-001\nport=2");

    let warnings = release.upgrade(r#"ini: "key=RANDOM\nother=RANDOM""#, "").warnings;
    assert!(warnings[0].contains("`mainstay.io/rotate: {db/ini: 2}`"), "{warnings:?}");
    assert_eq!(release.secret("ini"), "key=random-001\nport=2");
}

#[test]
fn copy_of_a_short_kept_password_is_found() {
    let mut release = Release { deployed: run("password: abc", ""), ..Release::default() };
    let copies = release.upgrade("password: RANDOM", "leak: RANDOM").copies;
    assert_eq!(copies.first().unwrap().pointer, "/metadata/annotations/leak");
}

#[test]
fn dependence_is_found_by_comparison_and_not_by_coincidence() {
    let sum = |digit: &str| format!("image: postgres, sum: {}", digit.repeat(64));
    let first = run("password: postgres", &format!("{}, upper: POSTGRES", sum("a")));
    let masked = run("password: qqqqqqqq", &format!("{}, upper: QQQQQQQQ", sum("b")));
    let mut found = confidential::dependent(&first, &first, Some(&masked), &["postgres".into()]);
    found.retain(|field| !confidential::is_harmless(field, &first, Some(&masked)));
    let pointers = Vec::from_iter(found.iter().map(|field| field.pointer.as_str()));
    assert_eq!(pointers, ["/data/password", "/metadata/annotations/upper"]);
}

#[test]
fn digest_and_base64_of_a_kept_password_are_those_of_the_kept_one() {
    let mut release = Release::default();
    release.upgrade("password: RANDOM", "");
    let derived = |password: &str| {
        let basic = STANDARD.encode(format!("ada:{password}"));
        format!("#{} Basic {basic}", crate::support::digest(password.as_bytes()))
    };
    let [mut first, second] = ["second-01", "second-02"]
        .map(|password| run(&format!("password: {password}, acl: '{}'", derived(password)), ""));
    let history = History {
        namespace: "shop",
        overlay: &Default::default(),
        known: &release.known,
        rotations: &BTreeMap::new(),
        deployed: &|_| None,
        checksums: &BTreeSet::new(),
        passwords: &[],
        placeholders: &[],
    };

    keep(&mut first, second, &history);

    assert_eq!(decoded(first[0].text("/data/acl")), Some(derived("random-001")));
}
