//! Generated values that also depend on the values of their release.

use super::*;

/// A Secret with these `stringData`.
fn secret(name: &str, data: &str) -> String {
    format!(
        "---\napiVersion: v1\nkind: Secret\nmetadata: {{name: {name}}}\nstringData: {{ {data} }}\n"
    )
}

/// Whether a line of `htpasswd` is for a password.
fn accepts(line: &str, password: &str) -> bool {
    bcrypt::verify(password, line.split_once(':').unwrap().1).unwrap()
}

#[test]
fn hash_follows_its_password_and_a_url_its_host() {
    let Some(cluster) = Cluster::up(1) else { return };
    let data = r#"auth: {{ htpasswd "admin" .Values.password | quote }}, url: "redis://:{{ randAlphaNum 16 }}@{{ .Values.host }}""#;
    cluster
        .install(&[
            (EXTRA, &secret("login", data)),
            ("app/values.yaml", "{password: one, host: old}"),
        ])
        .unwrap();
    let state = || ["auth", "url"].map(|key| cluster.secret("login", key));
    let first = state();
    cluster.set_values("{password: one, host: old, greeting: other}").unwrap();
    assert_eq!((state(), cluster.warnings()), (first.clone(), String::new()));

    cluster.set_values("{password: two, host: new}").unwrap();

    let [auth, url] = state();
    assert!(accepts(&auth, "two"), "{auth}");
    assert_eq!(url, first[1].replace("@old", "@new"));
    cluster.set_values("{password: one, host: old}").unwrap();
    assert_eq!(state(), first);
}

#[test]
fn hash_of_a_generated_password_is_right_when_it_is_added_and_after_a_rotation() {
    let Some(cluster) = Cluster::up(1) else { return };
    let data = r#"password: {{ $it }} {{ if .Values.hash }}, auth: {{ htpasswd "admin" $it | quote }} {{ end }}"#;
    cluster
        .install(&[(EXTRA, &format!("{{{{ $it := randAlpha 20 }}}}\n{}", secret("db", data)))])
        .unwrap();
    let first = cluster.secret("db", "password");

    cluster.set_values("hash: true").unwrap();
    assert!(accepts(&cluster.secret("db", "auth"), &first));

    cluster.set_values("{hash: true, mainstay.io/rotate: {db/password: 2}}").unwrap();
    let second = cluster.secret("db", "password");
    assert!(second != first && accepts(&cluster.secret("db", "auth"), &second));
}

const CERTIFICATES: &str = r#"{{ $ca := genCA "shop" 20 }}
{{ range $name, $host := .Values.hosts }}{{ $pair := genSignedCert $host nil (list $host) 365 $ca }}
---
apiVersion: v1
kind: Secret
metadata: {name: {{ $name }} }
data: {ca: {{ b64enc $ca.Cert }}, crt: {{ b64enc $pair.Cert }}, key: {{ b64enc $pair.Key }}, password: {{ randAlpha 20 | b64enc }} }
{{ end }}"#;

impl Cluster {
    /// Checks with OpenSSL that a Secret has a certificate for a host, with its key, from the CA in
    /// the Secret `a`.
    #[track_caller]
    fn assert_certificate(&self, name: &str, host: &str) {
        let [ca, crt, key] =
            [("a", "ca"), (name, "crt"), (name, "key")].map(|(name, key)| self.secret(name, key));
        write(&self.dir(), &[("ca", &ca), ("crt", &crt), ("key", &key)]);
        let openssl = |line: &str| {
            text(
                &Command::new("openssl")
                    .args(line.split(' '))
                    .current_dir(self.dir())
                    .output()
                    .unwrap(),
            )
        };
        assert_eq!(openssl(&format!("verify -CAfile ca -verify_hostname {host} crt")), "crt: OK\n");
        assert_eq!(openssl("x509 -in crt -noout -pubkey"), openssl("pkey -in key -pubout"));
    }
}

#[test]
fn ca_changes_together_with_its_certificates_and_warns_before_it_expires() {
    let Some(cluster) = Cluster::up(1) else { return };
    cluster.install(&[(EXTRA, CERTIFICATES), ("app/values.yaml", "hosts: {a: old.test}")]).unwrap();
    let [certificate, password] = ["crt", "password"].map(|key| cluster.secret("a", key));
    cluster.set_values("{hosts: {a: old.test}, greeting: other}").unwrap();
    assert_eq!(cluster.secret("a", "crt"), certificate);

    cluster.set_values("hosts: {a: new.test}").unwrap();
    cluster.assert_certificate("a", "new.test");

    cluster.set_values("hosts: {a: new.test, b: more.test}").unwrap();
    cluster.assert_certificate("a", "new.test");
    cluster.assert_certificate("b", "more.test");
    assert_eq!(cluster.secret("a", "password"), password);
    let status = cluster.mainstay("status");
    assert_has(&status, "the generated certificate a/ca of release default/shop expires at");
    assert!(!status.contains("a/crt"), "{status}");
}

#[test]
fn change_that_a_digest_may_hide_is_named_in_the_diff_and_the_commit() {
    let Some(cluster) = Cluster::up(1) else { return };
    let data = "salted: {{ print (randAlpha 8) .Values.password | sha256sum | quote }}, plain: {{ .Values.password }}";
    cluster.install(&[(EXTRA, &secret("db", data)), ("app/values.yaml", "password: one")]).unwrap();
    let warning = "password changed, but the generated db/salted did not: if one depends on the other, rotate it";

    write(&cluster.world.work(), &[("app/values.yaml", "password: two")]);
    assert_has(&cluster.mainstay("diff"), warning);
    cluster.set_values("password: two").unwrap();
    assert_has(&cluster.warnings(), warning);
}

#[test]
fn lookup_sees_a_secret_of_the_same_commit() {
    let Some(cluster) = Cluster::up(1) else { return };
    let given = cluster.seal("apiVersion: v1\nkind: Secret\nmetadata: {name: given, namespace: default}\nstringData:\n  password: from-git\n");
    let found = r#"(lookup "v1" "Secret" "default" "given")"#;
    let optional = format!(
        r#"password: {{{{ dig "data" "password" (randAlpha 9 | b64enc) {found} | b64dec }}}}"#
    );
    cluster.install(&[(EXTRA, &secret("db", &optional)), ("given.yaml", &given)]).unwrap();
    assert_eq!(cluster.secret("db", "password"), "from-git");

    let required = r#"port: "{{ (lookup "v1" "ConfigMap" "default" "ports").data.http }}""#;
    let ports = "{apiVersion: v1, kind: ConfigMap, metadata: {name: ports}, data: {http: '80'}}";
    cluster.push(&[(EXTRA, &secret("db", required)), ("ports.yaml", ports)]).unwrap();
    assert_eq!(cluster.secret("db", "port"), "80");
}
