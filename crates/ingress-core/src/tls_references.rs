//! The TLS Secrets that Ingresses and Gateways reference.

use std::collections::BTreeSet;

use k8s_openapi::api::{
    core::v1::Secret,
    networking::v1::{Ingress, IngressClass},
};
use kinds::{
    is_own_ingress,
    networking::gateway::{Gateways, gateway_secrets},
    tls_hosts,
};
use model::{Key, Object, Objects};

/// A Secret that the proxy is asked to serve a certificate from.
#[derive(Clone, Copy)]
pub struct TlsReference<'a> {
    /// The Secret.
    pub secret: &'a Object,
    /// The object that gets the events about the Secret: the Ingress or Gateway, or the Secret
    /// itself if it is in another namespace, because the Gateway's readers must not learn about its
    /// contents.
    pub regarding: &'a Object,
}

/// The references of the proxy's Ingresses and Gateways to Secrets that exist.
pub fn tls_references(objects: &Objects) -> Vec<TlsReference<'_>> {
    let classes = Vec::from_iter(objects.views::<IngressClass>());
    let mut references = vec![];
    for (object, ingress) in objects.list::<Ingress>() {
        if is_own_ingress(ingress, classes.iter().copied()) {
            let keys: BTreeSet<Key> = tls_hosts(ingress).into_values().flatten().collect();
            references.extend(keys.iter().filter_map(|key| reference(object, objects.get(key)?)));
        }
    }
    for state in Gateways::of(objects).iter() {
        let keys = gateway_secrets(state.gateway);
        references.extend(keys.iter().filter_map(|key| reference(state.object, objects.get(key)?)));
    }
    references
}

fn reference<'a>(from: &'a Object, secret: &'a Object) -> Option<TlsReference<'a>> {
    if from.key().namespace == secret.key().namespace {
        return Some(TlsReference { secret, regarding: from });
    }
    // A tenant must not cause warnings about another tenant's Secrets that are not meant for TLS.
    let is_for_tls = secret.view::<Secret>()?.type_.as_deref() == Some("kubernetes.io/tls");
    is_for_tls.then_some(TlsReference { secret, regarding: secret })
}
