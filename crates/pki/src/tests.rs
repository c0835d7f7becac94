//! TLS handshakes over a pipe: which peers are accepted, and what a joining machine sends before it
//! has verified the server.

use std::sync::Arc;

use model::Timestamp;
use rustls::{ClientConfig, ServerConfig, pki_types::ServerName};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::*;

fn now() -> Timestamp {
    Timestamp(i64::try_from(std::time::UNIX_EPOCH.elapsed().unwrap().as_millis()).unwrap())
}

fn leaf(name: &str, groups: &[&str], names: &[&str]) -> Leaf {
    Leaf {
        common_name: name.into(),
        organizations: groups.iter().map(|g| (*g).into()).collect(),
        names: names.iter().map(|n| (*n).into()).collect(),
        days: 1,
    }
}

/// Performs a handshake; returns the client's error, or the client's identity as the server sees
/// it.
async fn shake(
    server: Arc<ServerConfig>,
    client: Arc<ClientConfig>,
) -> Result<Option<Identity>, String> {
    let (near, far) = tokio::io::duplex(1 << 16);
    let served = tokio::spawn(async move {
        let mut stream = TlsAcceptor::from(server).accept(far).await.map_err(|e| e.to_string())?;
        let peer = stream.get_ref().1.peer_certificates().and_then(|c| identity(&c[0]));
        stream.write_all(b"!").await.map_err(|e| e.to_string())?;
        Ok::<_, String>(peer)
    });
    let name = ServerName::try_from("server.test").unwrap();
    let dialed = TlsConnector::from(client).connect(name, near).await;
    let mut stream = dialed.map_err(|e| e.to_string())?;
    stream.read_exact(&mut [0]).await.map_err(|e| e.to_string())?;
    served.await.unwrap()
}

#[tokio::test]
async fn a_certificate_of_the_ca_names_its_user_and_groups() {
    let ca = Ca::generate("a", now()).unwrap();
    let listener = ca.issue(&leaf("server", &[], &["server.test"]), now()).unwrap();
    let groups = ["system:nodes", "more", "and", "more still", "größer"];
    let node = ca.issue(&leaf("system:node:n1", &groups, &[]), now()).unwrap();
    let server = server(ca.certificate(), &listener, &[ALPN_AGENT]).unwrap();
    let client = client(ca.certificate(), &node, ALPN_AGENT).unwrap();
    let identity = shake(server, client).await.unwrap().unwrap();
    assert_eq!(identity.user, "system:node:n1");
    assert_eq!(identity.groups, groups);
    assert_eq!(identity.issuer, ca.name().unwrap());
}

#[tokio::test]
async fn a_certificate_of_another_ca_is_refused() {
    let (ca, other) = (Ca::generate("a", now()).unwrap(), Ca::generate("b", now()).unwrap());
    let listener = ca.issue(&leaf("server", &[], &["server.test"]), now()).unwrap();
    let stranger = other.issue(&leaf("system:node:n1", &["system:nodes"], &[]), now()).unwrap();
    let server = server(ca.certificate(), &listener, &[ALPN_AGENT]).unwrap();
    let client = client(ca.certificate(), &stranger, ALPN_AGENT).unwrap();
    shake(server, client).await.unwrap_err();
}

#[tokio::test]
async fn an_expired_certificate_is_refused() {
    let ca = Ca::generate("a", now()).unwrap();
    let listener = ca.issue(&leaf("server", &[], &["server.test"]), now()).unwrap();
    let old = now().plus_seconds(-3 * 86_400);
    let expired = ca.issue(&leaf("system:node:n1", &[], &[]), old).unwrap();
    let server = server(ca.certificate(), &listener, &[ALPN_AGENT]).unwrap();
    let client = client(ca.certificate(), &expired, ALPN_AGENT).unwrap();
    shake(server, client).await.unwrap_err();
}

#[tokio::test]
async fn joining_client_requires_the_pinned_ca_hash() {
    let (ca, other) = (Ca::generate("a", now()).unwrap(), Ca::generate("b", now()).unwrap());
    let listener = ca.issue(&leaf("server", &[], &["server.test"]), now()).unwrap();
    let config = server(ca.certificate(), &listener, &ALPN_HTTP).unwrap();
    let right = client_pinned(&ca.hash().unwrap(), b"http/1.1").unwrap();
    assert_eq!(shake(config.clone(), right).await.unwrap(), None);
    let wrong = client_pinned(&other.hash().unwrap(), b"http/1.1").unwrap();
    let error = shake(config, wrong).await.unwrap_err();
    assert!(error.contains("no request was sent"), "{error}");
}

#[test]
fn certificate_identity_is_set_by_the_signer_not_the_csr() {
    let ca = Ca::generate("a", now()).unwrap();
    let request = Request::new().unwrap();
    let signed = ca.sign(&request.csr, &leaf("system:node:n2", &["system:nodes"], &[]), now());
    let der = ca::certificate_of(&signed.unwrap(), "signed").unwrap();
    assert_eq!(identity(&der).unwrap().user, "system:node:n2");
    ca.sign("garbage", &leaf("x", &[], &[]), now()).unwrap_err();
}

/// A certificate request from Go, with all groups in one set: only its public key is read.
#[test]
fn certificate_has_the_granted_usages_and_lifetime() {
    let ca = Ca::generate("a", now()).unwrap();
    let csr = "-----BEGIN CERTIFICATE REQUEST-----\n\
        MIH0MIGbAgEAMDkxKDAKBgNVBAoMA2RldjAKBgNVBAoMA29wczAOBgNVBAoMB29u\n\
        LWNhbGwxDTALBgNVBAMMBGphbmUwWTATBgcqhkjOPQIBBggqhkjOPQMBBwNCAAQv\n\
        qMf05NRMh4B+U9zDUfjfOlplRsfWtH0n86KzqOqPOTqDVt5oJkv34AXgpNlmxLzb\n\
        dMQ1xcMR7KIEuwOI2nlsoAAwCgYIKoZIzj0EAwIDSAAwRQIhAKSNs/+LHrJ3QCgE\n\
        x/sjRQthoDHEsNKZgMkaqwQzEfUbAiBad5XjhI4NJg2MrvdYuXPKi6d3/ywzVXd+\n\
        zcGNXnYs6g==\n-----END CERTIFICATE REQUEST-----\n";
    let terms = Terms {
        common_name: "jane".into(),
        organizations: ["dev", "ops", "on-call"].map(str::to_owned).into(),
        names: vec!["10.0.0.1".into()],
        usages: vec![Usage::KeyEncipherment, Usage::ServerAuth],
        seconds: 3600,
    };
    let signed = ca.certify(csr, &terms, now()).unwrap();
    let der = ca::certificate_of(&signed, "signed").unwrap();
    let identity = identity(&der).unwrap();
    assert_eq!((identity.user.as_str(), identity.groups.len()), ("jane", 3));
    let validity = Validity::of(&signed).unwrap();
    assert_eq!((validity.until.0 - validity.from.0) / 1000, 3600 + 300);
    let (_, parsed) =
        <x509_parser::certificate::X509Certificate<'_> as x509_parser::prelude::FromDer<_>>::from_der(&der)
            .unwrap();
    let extended = parsed.extended_key_usage().unwrap().unwrap().value;
    assert!(extended.server_auth && !extended.client_auth);
    let usage = parsed.key_usage().unwrap().unwrap().value;
    assert!(usage.key_encipherment() && !usage.digital_signature() && !parsed.is_ca());
    let forged = csr.replace("zcGNXnYs6g==", "zcGNXnYs6w==");
    let error = ca.certify(&forged, &terms, now()).unwrap_err().to_string();
    assert_eq!(error, "certificate signing request: the signature does not match its public key");
    let long = Terms { seconds: 100 * 365 * 86_400, ..terms };
    let until = Validity::of(&ca.certify(csr, &long, now()).unwrap()).unwrap().until;
    assert_eq!(until, Validity::of(ca.certificate()).unwrap().until, "no longer than the CA");
}

#[test]
fn renewed_certificate_keeps_its_identity_and_lifetime() {
    let ca = Ca::generate("a", now()).unwrap();
    let names = ["localhost", "127.0.0.1", "fd00::1"];
    let mut wanted = leaf("mainstay:server", &["mainstay:servers", "system:masters"], &names);
    wanted.days = 90;
    let then = now().plus_seconds(-80 * 86_400);
    let old = ca.issue(&wanted, then).unwrap();
    let before = Validity::of(&old.certificate).unwrap();
    assert!(before.renew_at() < now(), "two thirds of 90 days are over after 60");
    assert!(before.renew_at() > then.plus_seconds(59 * 86_400));

    let new = ca.issue(&Leaf::of(&old.certificate).unwrap(), now()).unwrap();
    let after = Validity::of(&new.certificate).unwrap();
    assert_eq!(after.until.0 - after.from.0, before.until.0 - before.from.0);
    assert!(after.until > now().plus_seconds(89 * 86_400));
    assert_ne!(new.key, old.key);
    let identity_of = |issued: &CertifiedKey| {
        identity(&ca::certificate_of(&issued.certificate, "test").unwrap()).unwrap()
    };
    let (was, is) = (identity_of(&old), identity_of(&new));
    assert_eq!((is.user, is.groups), (was.user, was.groups));
    assert_eq!((was.issued_at.0 / 1000, is.issued_at > was.issued_at), (then.0 / 1000, true));
    for name in ["localhost", "127.0.0.1", "::1"] {
        let known = new_names(&new.certificate).iter().any(|n| n.ends_with(name));
        assert!(known, "{name}");
    }
}

fn new_names(pem: &str) -> Vec<String> {
    let der = ca::certificate_of(pem, "test").unwrap();
    let (_, parsed) =
        <x509_parser::certificate::X509Certificate<'_> as x509_parser::prelude::FromDer<_>>::from_der(&der)
            .unwrap();
    let names = parsed.subject_alternative_name().unwrap().unwrap();
    let text = |name: &x509_parser::prelude::GeneralName<'_>| match name {
        x509_parser::prelude::GeneralName::IPAddress(b) if b.len() == 16 => {
            std::net::Ipv6Addr::from(<[u8; 16]>::try_from(*b).unwrap()).to_string()
        }
        x509_parser::prelude::GeneralName::IPAddress(b) => {
            std::net::Ipv4Addr::from(<[u8; 4]>::try_from(*b).unwrap()).to_string()
        }
        x509_parser::prelude::GeneralName::DNSName(name) => (*name).to_owned(),
        other => panic!("{other:?}"),
    };
    names.value.general_names.iter().map(text).collect()
}

/// The stored key and certificate.
fn found(keys: &KeyFiles) -> (String, String) {
    pair(&keys.issued("node").unwrap())
}

fn pair(issued: &CertifiedKey) -> (String, String) {
    (issued.key.clone(), issued.certificate.clone())
}

#[test]
fn interrupted_key_pair_replacement_yields_the_new_pair() {
    let dir = tempfile::tempdir().unwrap();
    let keys = KeyFiles::new(dir.path());
    let ca = Ca::generate("a", now()).unwrap();
    let [old, new, last] = [0, 1, 2].map(|_| ca.issue(&leaf("x", &[], &[]), now()).unwrap());
    keys.write_issued("node", &old).unwrap();
    assert_eq!(found(&keys), pair(&old));

    // A crash after the first file: the key is new, the certificate old, and the file `node.next`
    // has the new pair.
    let crash = || {
        let next = format!("{}\n----- and -----\n{}", new.key, new.certificate);
        write_private(&dir.path().join("node.next"), next.as_bytes()).unwrap();
        write_private(&dir.path().join("node.key"), new.key.as_bytes()).unwrap();
        assert_eq!(found(&keys), pair(&new));
    };
    crash();
    keys.replace_issued("node", &last).unwrap();
    assert_eq!(found(&keys), pair(&last));
    crash();
    keys.write_issued("node", &old).unwrap();
    assert_eq!(found(&keys), pair(&old));
    assert!(!dir.path().join("node.next").exists());
}

/// What must not happen: a reader that gets the key of one pair and the certificate of another, or
/// that blocks the writer.
#[test]
fn a_pair_may_be_read_while_it_is_replaced() {
    let dir = tempfile::tempdir().unwrap();
    let keys = KeyFiles::new(dir.path());
    let ca = Ca::generate("a", now()).unwrap();
    let pairs = [0, 1].map(|_| ca.issue(&leaf("x", &[], &[]), now()).unwrap());
    keys.write_issued("node", &pairs[0]).unwrap();
    std::thread::scope(|scope| {
        let owner = scope.spawn(|| {
            (0..200).for_each(|n| keys.replace_issued("node", &pairs[n % 2]).unwrap());
        });
        while !owner.is_finished() {
            let found = found(&keys);
            assert!(pairs.iter().any(|issued| pair(issued) == found), "half of each");
        }
    });
}

/// Must not happen: another user of the host can read the keys, or the Secrets in the Raft log.
#[test]
fn private_dir_tightens_existing_permissions() {
    use std::{os::unix::fs::PermissionsExt, path::Path};
    let top = tempfile::tempdir().unwrap();
    let mode = |path: &Path| std::fs::metadata(path).unwrap().permissions().mode() & 0o7777;
    let open = |path: &Path, mode| {
        std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode)).unwrap();
    };
    let dir = top.path().join("a/b");
    private_dir(&dir).unwrap();
    assert_eq!(mode(&dir), 0o700);
    let file = dir.join("server.log");
    std::fs::write(&file, "x").unwrap();
    open(&dir, 0o755);
    open(&file, 0o644);
    private_dir(&dir).unwrap();
    assert_eq!((mode(&dir), mode(&file)), (0o700, 0o600));
    open(&dir, 0o1777);
    open(&file, 0o644);
    private_dir(&dir).unwrap();
    assert_eq!((mode(&dir), mode(&file)), (0o1777, 0o644), "it is everybody's");
}

/// Must not happen during a CA rotation: two hosts reject each other, or a server wrongly concludes
/// that a host accepts the new CA.
#[tokio::test]
async fn certificates_of_both_cas_are_accepted_during_rotation() {
    let [old, new] = ["a", "b"].map(|name| Ca::generate(name, now()).unwrap());
    let both = format!("{}{}", old.certificate(), new.certificate());
    let hashes = [old.hash().unwrap(), new.hash().unwrap()];
    assert_eq!(root_hashes(&both), hashes);
    assert_eq!(split_roots(&both), [old.certificate(), new.certificate()]);
    for (of_server, of_client) in [(&old, &old), (&old, &new), (&new, &old), (&new, &new)] {
        let shown = of_server.issue(&leaf("server", &[], &["server.test"]), now()).unwrap();
        let node = of_client.issue(&leaf("n1", &[], &[]), now()).unwrap();
        let server = server(&both, &shown, &[ALPN_AGENT]).unwrap();
        let dialer = client(&both, &node, ALPN_AGENT).unwrap();
        assert_eq!(shake(server.clone(), dialer).await.unwrap().unwrap().user, "n1");
        // A machine that joins knows the hash of the CA that signed the server's certificate.
        let pinned = client_pinned(&of_server.hash().unwrap(), ALPN_AGENT).unwrap();
        shake(server.clone(), pinned).await.unwrap();
        // A client that trusts only the old CA keeps working as long as the servers present its
        // certificates.
        let late = client(old.certificate(), &node, ALPN_AGENT);
        let late = shake(server, late.unwrap()).await;
        assert_eq!(late.is_ok(), of_server.hash().unwrap() == hashes[0], "{late:?}");
    }
}

#[tokio::test]
async fn client_presents_the_cas_it_trusts() {
    let [old, new] = ["a", "b"].map(|name| Ca::generate(name, now()).unwrap());
    let both = format!("{}{}", old.certificate(), new.certificate());
    let listener = old.issue(&leaf("server", &[], &["server.test"]), now()).unwrap();
    let server = server(&both, &listener, &[ALPN_AGENT]).unwrap();
    let shown = async |accepted: &str, by: &Ca| {
        let client = client(accepted, &by.issue(&leaf("n", &[], &[]), now()).unwrap(), ALPN_AGENT);
        let (near, far) = tokio::io::duplex(1 << 16);
        let name = ServerName::try_from("server.test").unwrap();
        let dialed = TlsConnector::from(client.unwrap()).connect(name, near);
        let accepted = TlsAcceptor::from(server.clone()).accept(far);
        let (_dialed, stream) = tokio::try_join!(dialed, accepted).unwrap();
        shown_roots(stream.get_ref().1.peer_certificates().unwrap())
    };
    let [a, b] = [old.hash().unwrap(), new.hash().unwrap()];
    assert_eq!(shown(old.certificate(), &old).await, std::slice::from_ref(&a));
    assert_eq!(shown(&both, &old).await, [a.clone(), b.clone()]);
    assert_eq!(shown(&both, &new).await, [b, a], "its own comes first");
}

#[test]
fn sealed_data_decrypts_only_with_the_ca_key() {
    let [ca, other] = ["a", "a"].map(|name| Ca::generate(name, now()).unwrap());
    let sealed = ca.seal(b"secret").unwrap();
    let same = Ca::from_pem(ca.certificate(), ca.key()).unwrap();
    assert_eq!(same.open(&sealed).as_deref(), Some(&b"secret"[..]));
    assert_eq!(other.open(&sealed), None);
    assert_ne!(ca.seal(b"secret").unwrap(), sealed);
    for at in [0, 13, sealed.len() - 1] {
        let mut changed = sealed.clone();
        changed[at] ^= 1;
        assert_eq!(ca.open(&changed), None, "byte {at}");
    }
    assert_eq!(ca.open(b""), None);
}

/// What must not happen: after a crash, the CA's key has no certificate.
#[test]
fn ca_replacement_is_atomic() {
    let dir = tempfile::tempdir().unwrap();
    let keys = KeyFiles::new(dir.path());
    let [old, new] = ["a", "b"].map(|name| Ca::generate(name, now()).unwrap());
    let both = format!("{}{}", new.certificate(), old.certificate());
    keys.write_ca(&old).unwrap();
    keys.replace_ca(&old, &both).unwrap();
    assert_eq!(keys.ca().unwrap().hash().unwrap(), old.hash().unwrap());
    // A crash after the first file leaves the old key and both certificates.
    keys.replace_ca(&new, &both).unwrap();
    assert_eq!(keys.ca().unwrap().hash().unwrap(), new.hash().unwrap());
    assert_eq!(keys.ca().unwrap().certificate(), new.certificate());
    keys.replace_ca(&new, new.certificate()).unwrap();
    assert_eq!(keys.ca_certificate().unwrap(), new.certificate());
    assert!(!keys.accepts(&old.hash().unwrap()).unwrap());
    // A host that was offline switches directly to another CA.
    keys.replace_ca(&old, old.certificate()).unwrap();
    assert_eq!(keys.ca().unwrap().hash().unwrap(), old.hash().unwrap());
    let error = Ca::from_pem(old.certificate(), new.key()).err().unwrap().to_string();
    assert!(error.contains("does not match the CA certificate"), "{error}");
}
