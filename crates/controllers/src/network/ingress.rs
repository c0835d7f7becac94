//! The status of Ingresses: the addresses of the nodes whose proxies serve them, and their
//! certificates that cannot be used.

use std::collections::BTreeSet;

use controller_core::{Controller, Inputs, ReconcileResult, batch::Batch, still};
use k8s_openapi::api::{
    core::v1::{Node, Secret},
    networking::v1::{
        Ingress, IngressClass, IngressLoadBalancerIngress, IngressLoadBalancerStatus,
        IngressPortStatus,
    },
};
use kinds::{INGRESS_CONDITION, TlsFault, is_own_ingress, tls_hosts, tls_secret, validity};
use model::{GroupKind, Key, Object, Timestamp};
use state::{Change, View};

/// Maximum addresses in the status of an Ingress: the whole status is written on each change, and a
/// client tries only a few addresses.
const ADDRESSES_MAX: usize = 16;

/// Maximum unusable certificates in the status of an Ingress.
const FAULTS_MAX: usize = 4;

const NAME: &str = "ingress-controller";

/// Maintains the status of every Ingress that the nodes' own proxies serve.
pub(crate) const CONTROLLER: Controller = Controller { name: NAME, affected, all, reconcile };

fn all(view: &View) -> BTreeSet<Key> {
    view.of_kind(&GroupKind::of::<Ingress>(), None).map(|o| o.key().clone()).collect()
}

fn affected(change: &Change, view: &View) -> BTreeSet<Key> {
    let key = &change.key;
    if key.is::<Ingress>() {
        return still(key, view);
    }
    if key.is::<Secret>() {
        let near = view.list::<Ingress>(Some(&key.namespace));
        let users =
            near.filter(|(_, ingress)| tls_hosts(ingress).values().flatten().any(|s| s == key));
        return users.map(|(object, _)| object.key().clone()).collect();
    }
    let address = |object: &Option<Object>| object.as_ref().and_then(|o| address(o.view()?));
    let is_moved = key.is::<Node>() && address(&change.old) != address(&change.new);
    if is_moved || key.is::<IngressClass>() { all(view) } else { BTreeSet::new() }
}

fn reconcile(view: &View, key: &Key, inputs: &Inputs<'_>) -> ReconcileResult {
    let found = view.object(key).filter(|object| !object.is_terminating());
    let Some((object, ingress)) = found.and_then(|o| Some((o, o.view::<Ingress>()?))) else {
        return ReconcileResult::default();
    };
    let classes: Vec<&IngressClass> = view.list(None).map(|(_, class)| class).collect();
    if !is_own_ingress(ingress, classes.iter().copied()) {
        // Another controller serves this Ingress and writes its status.
        return ReconcileResult::default();
    }
    let addresses: BTreeSet<String> =
        view.list::<Node>(None).filter_map(|(_, node)| address(node)).collect();
    let faults = faults(view, ingress, inputs.now);
    let ports: Vec<_> = faults.iter().map(port).collect();
    let ports = Some(ports).filter(|all| !all.is_empty());
    let reached =
        |ip| IngressLoadBalancerIngress { ip: Some(ip), hostname: None, ports: ports.clone() };
    let reached: Vec<_> = addresses.into_iter().take(ADDRESSES_MAX).map(reached).collect();
    let balancer =
        IngressLoadBalancerStatus { ingress: Some(reached).filter(|all| !all.is_empty()) };
    let mut status = ingress.status.clone().unwrap_or_default();
    let mut batch = Batch::default();
    if status.load_balancer.as_ref() != Some(&balancer) {
        let known = status.load_balancer.iter().flat_map(|b| b.ingress.iter().flatten());
        let known: Vec<_> = known.flat_map(|at| at.ports.iter().flatten()).collect();
        for fault in faults.iter().filter(|fault| !known.contains(&&port(fault))) {
            batch.warning(object, NAME, fault.1.reason(), fault.1.sentence(&fault.0));
        }
        status.load_balancer = Some(balancer);
        batch.status(object, &status);
    }
    let expiries = secrets(ingress).into_iter().filter_map(|key| expiry(view, &key).ok()?);
    batch.into_result(expiries.filter(|at| *at > inputs.now).min())
}

fn secrets(ingress: &Ingress) -> BTreeSet<Key> {
    tls_hosts(ingress).into_values().flatten().collect()
}

/// The time at which the certificate of a Secret expires; `None` when the Secret is sealed.
fn expiry(view: &View, secret: &Key) -> Result<Option<Timestamp>, TlsFault> {
    Ok(validity(&tls_secret(view.object(secret))?.chain).map(|(_, end)| end))
}

/// The Secrets of an Ingress without a usable certificate, by name.
fn faults(view: &View, ingress: &Ingress, now: Timestamp) -> Vec<(String, TlsFault)> {
    let fault = |secret: &Key| match expiry(view, secret) {
        Ok(end) => end.is_some_and(|end| end <= now).then_some(TlsFault::Expired),
        Err(fault) => Some(fault),
    };
    let named = |secret: Key| Some((secret.name.to_string(), fault(&secret)?));
    secrets(ingress).into_iter().filter_map(named).take(FAULTS_MAX).collect()
}

/// A fault in the form of the status: `name-of-the-secret/SecretMissing`.
fn port((secret, fault): &(String, TlsFault)) -> IngressPortStatus {
    let error = Some(format!("{secret}/{}", fault.reason()));
    IngressPortStatus { error, port: 443, protocol: "TCP".to_owned() }
}

/// The address of a node whose proxy serves Ingresses: the external address, if the node has one.
pub(super) fn address(node: &Node) -> Option<String> {
    let status = node.status.as_ref()?;
    let mut conditions = status.conditions.iter().flatten();
    if !conditions.any(|c| c.type_ == INGRESS_CONDITION && c.status == "True") {
        return None;
    }
    let of = |kind: &str| status.addresses.iter().flatten().find(|a| a.type_ == kind);
    of("ExternalIP").or_else(|| of("InternalIP")).map(|found| found.address.clone())
}
