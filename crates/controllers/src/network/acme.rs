//! Certificates from an ACME server: finds those that are due, and stores them in the cluster.
//!
//! Input: a View. Output: the orders for Ingresses and Gateways whose certificate is missing or
//! expires soon, and the commands that store the account, the challenge responses and the
//! certificates. `server::leader_tasks::acme` talks to the ACME server. Each attempt is stored
//! before it starts, so that a crash-looping leader does not order repeatedly.

use std::collections::{BTreeMap, BTreeSet};

use controller_core::batch::Batch;
use k8s_openapi::{
    ByteString,
    api::{
        core::v1::Secret,
        networking::v1::{Ingress, IngressClass},
    },
    apimachinery::pkg::apis::meta::v1::ObjectMeta,
};
use kinds::{
    acme_responses, is_own_ingress,
    networking::gateway::{Gateway, GatewayClass, gateway_hosts, is_own_gateway},
    tls_hosts, tls_secret, validity,
};
use model::{GroupKind, Key, Object, Timestamp};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use state::{Command, View};

const NAME: &str = "acme";

/// The Secret of `kube-system` with the account and the attempts.
const ACCOUNT: &str = "mainstay-acme";

/// The annotation with the hosts of a certificate that this module ordered; Secrets without it are
/// never overwritten.
const HOSTS: &str = "mainstay.io/acme-hosts";

/// The annotation with the directory of the ACME server that issued a certificate.
const DIRECTORY: &str = "mainstay.io/acme-directory";

/// The annotation with the renewal time that the ACME server suggests, in Unix milliseconds.
const RENEW_AT: &str = "mainstay.io/acme-renew-at";

/// The field of the account's Secret with the directory of certificates without [`DIRECTORY`].
const FIRST_DIRECTORY: &str = "first-directory";

/// The annotations that request a certificate, as in cert-manager.
const ISSUERS: [&str; 2] = ["cert-manager.io/cluster-issuer", "cert-manager.io/issuer"];
const TLS_ACME: &str = "kubernetes.io/tls-acme";

/// The initial and maximum backoff after a failure; each failure doubles it. Let's Encrypt allows
/// five failures per host per hour.
const PAUSE_SECONDS: i64 = 900;
const PAUSE_SECONDS_MAX: i64 = 86_400;

/// The backoff after a failure when the request has changed since. It keeps a constantly changing
/// Ingress from exhausting the rate limit of the cluster's account.
const CHANGED_PAUSE_SECONDS: i64 = 60;

/// The longest delay that an ACME server can request: Let's Encrypt's limits span a week.
const RETRY_AFTER_SECONDS_MAX: i64 = 7 * 86_400;

/// A certificate that is due.
#[derive(Clone, Debug)]
pub struct CertificateOrder {
    /// The Secret for the certificate.
    pub secret: Key,
    /// The hosts of the certificate.
    pub hosts: BTreeSet<String>,
    /// The Ingress or Gateway that requests the certificate.
    pub about: Object,
    /// The directory of the ACME server.
    pub directory: String,
}

impl CertificateOrder {
    /// Everything that a user can change to fix a failure or to trigger another attempt.
    fn request(&self) -> String {
        let issuers = ISSUERS.map(|name| self.about.annotation(name).unwrap_or_default());
        let parts = [&self.directory, &list(&self.hosts), &issuers.join(",")];
        let digest = Sha256::digest(parts.map(String::as_str).join("\n"));
        digest.iter().take(8).map(|byte| format!("{byte:02x}")).collect()
    }
}

/// The attempts for one certificate since the last success.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Tries {
    count: u32,
    last: Timestamp,
    /// The digest of the request that was tried; `None` if that was not recorded.
    #[serde(default)]
    request: Option<String>,
    /// The `Retry-After` of the last failure.
    #[serde(default)]
    not_before: Option<Timestamp>,
}

impl Tries {
    fn is_for(&self, order: &CertificateOrder) -> bool {
        self.request.as_ref().is_none_or(|request| *request == order.request())
    }

    fn next(&self, order: &CertificateOrder) -> Timestamp {
        if !self.is_for(order) {
            return self.last.plus_seconds(CHANGED_PAUSE_SECONDS);
        }
        let doubled = PAUSE_SECONDS << self.count.saturating_sub(1).min(10);
        let next = self.last.plus_seconds(doubled.min(PAUSE_SECONDS_MAX));
        let latest = self.last.plus_seconds(RETRY_AFTER_SECONDS_MAX);
        self.not_before.map_or(next, |at| at.min(latest).max(next))
    }
}

/// The certificates to order now, and the time at which the next one is due.
///
/// In a cluster with cert-manager's custom resources, cert-manager orders the certificates, and
/// none is due here.
pub fn due(
    view: &View,
    directory: &str,
    now: Timestamp,
) -> (Vec<CertificateOrder>, Option<Timestamp>) {
    if view.kinds().lookup(&GroupKind::new("cert-manager.io", "Certificate")).is_some() {
        return (Vec::new(), None);
    }
    let tries = tries(view);
    let (mut due, mut wake) = (Vec::new(), None::<Timestamp>);
    for order in wanted(view, directory).into_values() {
        let Some(at) = due_at(view, &order) else { continue };
        let next = tries.get(&order.secret.to_path()).map(|tries| tries.next(&order));
        let at = next.map_or(at, |next| next.max(at));
        match at <= now {
            true => due.push(order),
            false => wake = Some(wake.map_or(at, |wake| wake.min(at))),
        }
    }
    (due, wake)
}

/// The time at which a certificate is due: immediately if it is missing or from another ACME
/// server, otherwise after two thirds of its lifetime, or earlier if the server suggests it. `None`
/// for a Secret that this module did not write.
fn due_at(view: &View, order: &CertificateOrder) -> Option<Timestamp> {
    let Some(object) = view.object(&order.secret) else { return Some(Timestamp(0)) };
    let hosts = object.annotation(HOSTS)?;
    let directory =
        object.annotation(DIRECTORY).map(str::to_owned).or_else(|| first_directory(view));
    if hosts != list(&order.hosts) || directory.is_some_and(|other| other != order.directory) {
        return Some(Timestamp(0));
    }
    let range = tls_secret(Some(object)).ok().and_then(|secret| validity(&secret.chain));
    let regular = range.map_or(0, |(from, until)| from.0 + (until.0 - from.0) / 3 * 2);
    let suggested = object.annotation(RENEW_AT).and_then(|text| text.parse::<i64>().ok());
    Some(Timestamp(suggested.map_or(regular, |suggested| suggested.min(regular))))
}

/// The ACME directory for certificates that do not record one: that of the cluster's first account.
fn first_directory(view: &View) -> Option<String> {
    text(view, FIRST_DIRECTORY).map(str::to_owned).or_else(|| {
        let account: serde_json::Value = serde_json::from_str(account(view)?).ok()?;
        account["directory"].as_str().map(str::to_owned)
    })
}

/// The certificates from this ACME server that are not due yet, each with its chain as PEM.
pub fn issued(view: &View, directory: &str, now: Timestamp) -> Vec<(CertificateOrder, Vec<u8>)> {
    let current = wanted(view, directory).into_values();
    let current = current.filter(|order| due_at(view, order).is_some_and(|at| at > now));
    current
        .filter_map(|order| {
            let chain = tls_secret(view.object(&order.secret)).ok()?.chain;
            Some((order, chain))
        })
        .collect()
}

/// Stores the renewal time that the ACME server suggests (RFC 9773), if it is earlier than planned.
pub fn advance_renewal(view: &View, order: &CertificateOrder, at: Timestamp) -> Vec<Command> {
    let mut batch = Batch::default();
    if due_at(view, order).is_some_and(|planned| at.max(Timestamp(0)) < planned) {
        put_secret(&mut batch, view, &order.secret, |secret| {
            let annotations = secret.metadata.annotations.get_or_insert_default();
            annotations.insert(RENEW_AT.to_owned(), at.0.to_string());
        });
    }
    batch.into_commands()
}

fn list(hosts: &BTreeSet<String>) -> String {
    hosts.iter().map(String::as_str).collect::<Vec<_>>().join(",")
}

/// All certificates that Ingresses and Gateways request, by Secret.
fn wanted(view: &View, directory: &str) -> BTreeMap<Key, CertificateOrder> {
    let mut all = BTreeMap::new();
    let mut add = |about: &Object, host: String, secret: Key| {
        let new = || CertificateOrder {
            secret: secret.clone(),
            hosts: BTreeSet::new(),
            about: about.clone(),
            directory: directory.to_owned(),
        };
        all.entry(secret.clone()).or_insert_with(new).hosts.insert(host);
    };
    let classes: Vec<&IngressClass> = view.list(None).map(|(_, class)| class).collect();
    for (object, ingress) in
        view.list::<Ingress>(None).filter(|(object, _)| requests_certificates(object))
    {
        if is_own_ingress(ingress, classes.iter().copied()) {
            let hosts = tls_hosts(ingress).into_iter();
            hosts.for_each(|(host, secret)| {
                secret.into_iter().for_each(|s| add(object, host.clone(), s))
            });
        }
    }
    for (object, gateway) in
        view.list::<Gateway>(None).filter(|(object, _)| requests_certificates(object))
    {
        if is_own_gateway(gateway, view.get::<GatewayClass>("", &gateway.spec.gateway_class_name)) {
            gateway_hosts(gateway).into_iter().for_each(|(host, secret)| add(object, host, secret));
        }
    }
    all
}

/// Whether an object requests certificates.
fn requests_certificates(object: &Object) -> bool {
    let is_issued = ISSUERS.iter().any(|name| object.annotation(name).is_some());
    !object.is_terminating() && (is_issued || object.annotation(TLS_ACME) == Some("true"))
}

fn account_key() -> Key {
    Key::of::<Secret>("kube-system", ACCOUNT)
}

fn text<'a>(view: &'a View, name: &str) -> Option<&'a str> {
    let secret = view.object(&account_key())?.view::<Secret>()?;
    std::str::from_utf8(&secret.data.as_ref()?.get(name)?.0).ok()
}

fn tries(view: &View) -> BTreeMap<String, Tries> {
    text(view, "tries").and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
}

/// The stored account of the cluster at its ACME server.
pub fn account(view: &View) -> Option<&str> {
    text(view, "account")
}

/// The contact that the ACME server has for the account; empty if it has none, or if that was not
/// recorded.
pub fn contact(view: &View) -> &str {
    text(view, "contact").unwrap_or_default()
}

/// Stores the account and its contact.
pub fn keep_account(view: &View, account: &str, contact: &str) -> Vec<Command> {
    let mut batch = Batch::default();
    let first = first_directory(view);
    put_secret(&mut batch, view, &account_key(), |secret| {
        let data = secret.data.get_or_insert_default();
        data.extend([("account", account), ("contact", contact)].map(field));
        data.extend(first.map(|directory| field((FIRST_DIRECTORY, &directory))));
    });
    batch.into_commands()
}

/// Stores an attempt that is about to begin.
pub fn begin(view: &View, order: &CertificateOrder, now: Timestamp) -> Vec<Command> {
    let mut batch = Batch::default();
    let mut tries = tries(view);
    let own = tries.entry(order.secret.to_path()).or_default();
    let count = if own.is_for(order) { own.count + 1 } else { 1 };
    *own = Tries { count, last: now, request: Some(order.request()), not_before: None };
    put_tries(&mut batch, view, &tries);
    batch.into_commands()
}

/// Stores the challenge responses, by token, that the nodes serve to the ACME server; an empty map
/// removes them.
pub fn answer(view: &View, answers: &BTreeMap<String, String>) -> Vec<Command> {
    let mut batch = Batch::default();
    put_challenge_responses(&mut batch, view, answers);
    batch.into_commands()
}

/// Stores a certificate and its key, both as PEM.
pub fn finish(view: &View, order: &CertificateOrder, chain: &str, key: &str) -> Vec<Command> {
    let mut batch = Batch::default();
    let data = [("tls.crt", chain), ("tls.key", key)];
    let hosts = (HOSTS.to_owned(), list(&order.hosts));
    let type_ = Some("kubernetes.io/tls".to_owned());
    put_secret(&mut batch, view, &order.secret, |secret| {
        secret.type_ = type_;
        let annotations = secret.metadata.annotations.get_or_insert_default();
        annotations.extend([hosts, (DIRECTORY.to_owned(), order.directory.clone())]);
        annotations.remove(RENEW_AT);
        secret.data = Some(data.map(field).into());
    });
    let mut tries = tries(view);
    tries.remove(&order.secret.to_path());
    put_tries(&mut batch, view, &tries);
    put_challenge_responses(&mut batch, view, &BTreeMap::new());
    let message = format!(
        "Secret {} now contains a certificate for {}",
        order.secret.name,
        list(&order.hosts)
    );
    batch.event(&order.about, NAME, "CertificateIssued", message);
    batch.into_commands()
}

/// Records an event with the reason of a failure and the time of the next attempt, which is not
/// before the ACME server's `retry_after`.
pub fn fail(
    view: &View,
    order: &CertificateOrder,
    why: &str,
    retry_after: Option<Timestamp>,
) -> Vec<Command> {
    let mut batch = Batch::default();
    put_challenge_responses(&mut batch, view, &BTreeMap::new());
    let mut tries = tries(view);
    let next = tries.get_mut(&order.secret.to_path()).map(|own| {
        own.not_before = retry_after;
        own.next(order)
    });
    if retry_after.is_some() {
        put_tries(&mut batch, view, &tries);
    }
    let next = next.map(|next| format!("; retrying at {next}")).unwrap_or_default();
    let message = format!("cannot obtain a certificate for {}: {why}{next}", list(&order.hosts));
    batch.warning(&order.about, NAME, "CertificateNotIssued", message);
    batch.into_commands()
}

fn field((name, text): (&str, &str)) -> (String, ByteString) {
    (name.to_owned(), ByteString(text.into()))
}

fn put_tries(batch: &mut Batch, view: &View, tries: &BTreeMap<String, Tries>) {
    let text = serde_json::to_string(tries).unwrap_or_default();
    put_field(batch, view, "tries", &text);
}

fn put_field(batch: &mut Batch, view: &View, name: &str, text: &str) {
    put_secret(batch, view, &account_key(), |secret| {
        secret.data.get_or_insert_default().extend([field((name, text))]);
    });
}

fn put_challenge_responses(batch: &mut Batch, view: &View, answers: &BTreeMap<String, String>) {
    let key = acme_responses();
    match view.object(&key) {
        Some(live) if answers.is_empty() => batch.delete(live),
        None if answers.is_empty() => {}
        _ => put_secret(batch, view, &key, |secret| {
            let fields = answers.iter().map(|(token, text)| field((token, text)));
            secret.data = Some(fields.collect());
        }),
    }
}

/// Stores a Secret after a change.
fn put_secret(batch: &mut Batch, view: &View, key: &Key, change: impl FnOnce(&mut Secret)) {
    let live = view.object(key).and_then(|live| Some((live, live.view::<Secret>()?)));
    let mut secret = live.map(|(_, secret)| secret.clone()).unwrap_or_else(|| Secret {
        metadata: ObjectMeta {
            name: Some(key.name.to_string()),
            namespace: Some(key.namespace.to_string()),
            ..ObjectMeta::default()
        },
        type_: Some("Opaque".to_owned()),
        ..Secret::default()
    });
    change(&mut secret);
    match live {
        Some((live, _)) => batch.update(live, &secret),
        None => batch.create(&secret),
    }
}
