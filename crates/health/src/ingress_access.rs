//! The reasons for which the nodes deny or ignore the requests of an Ingress.

use k8s_openapi::api::{
    core::v1::{Namespace, Service},
    networking::v1::{Ingress, IngressClass},
};
use kinds::{
    Access, HostOwners, IngressSettings, authority_fault, external_name, is_own_ingress, may_alias,
    password_fault, service_of_host,
};
use model::{Key, Object};
use state::View;

use crate::value::Health;

/// The reason for an Ingress with an access rule that cannot be enforced.
pub const ACCESS_DENIED: &str = "AccessDenied";

/// The fault of an Ingress that the nodes do not serve as it is written. Another controller may
/// implement its annotations.
pub fn access_fault(view: &View, object: &Object) -> Option<Health> {
    let ingress = Some(object).filter(|object| object.key().is::<Ingress>())?.view::<Ingress>()?;
    let classes: Vec<&IngressClass> = view.list(None).map(|(_, class)| class).collect();
    if !is_own_ingress(ingress, classes.iter().copied()) {
        return None;
    }
    if let Some(fault) = IngressSettings::faults(ingress).first() {
        return Some(Health::fault(ACCESS_DENIED, &format!("{}: {}", fault.field, fault.message)));
    }
    let access = IngressSettings::of(ingress).access;
    if let Some(message) = secret_fault(view, &access) {
        return Some(Health::fault(ACCESS_DENIED, &message));
    }
    let exists = |namespace: &str, name: &str| view.get::<Service>(namespace, name).is_some();
    let host = access.external.as_ref().and_then(|auth| auth.url.host.as_deref());
    let service = host.and_then(|host| service_of_host(host, exists));
    if let Some((namespace, name)) = service.filter(|(at, name)| !exists(at, name)) {
        let message = format!(
            "Service {namespace}/{name} in auth-url does not exist, so requests fail with status 500"
        );
        return Some(Health::fault(ACCESS_DENIED, &message));
    }
    if let Some(message) = ungranted_alias(view, &object.key().namespace, ingress) {
        return Some(Health::fault("RefNotPermitted", &message));
    }
    let owners = HostOwners::of(view.list::<Namespace>(None).map(|(_, namespace)| namespace));
    let rules = ingress.spec.iter().flat_map(|spec| spec.rules.iter().flatten());
    let mut hosts = rules.filter_map(|rule| rule.host.as_deref());
    let refusal = hosts.find_map(|host| owners.refusal(&object.key().namespace, host))?;
    Some(Health::fault("HostReserved", &refusal))
}

/// The message about a Secret with which clients cannot authenticate.
fn secret_fault(view: &View, access: &Access) -> Option<String> {
    let check = |key: &Key, fault: &dyn Fn(&Object) -> Option<String>| match view.object(key) {
        Some(secret) => Some(format!("{key} {}", fault(secret)?)),
        None => Some(format!("{key} does not exist, so no client can authenticate")),
    };
    let (login, client) = (access.login.as_ref(), access.client.as_ref());
    let of_login = login.and_then(|login| check(&login.secret, &|s| password_fault(login, s)));
    of_login
        .or_else(|| check(&client?.secret, &|secret| authority_fault(secret, view.applied_at())))
}

/// The message about a backend whose `externalName` leads to another namespace without a grant.
fn ungranted_alias(view: &View, own: &str, ingress: &Ingress) -> Option<String> {
    let spec = ingress.spec.as_ref()?;
    let paths = spec.rules.iter().flatten().filter_map(|rule| rule.http.as_ref());
    let backends = paths.flat_map(|http| &http.paths).map(|path| &path.backend);
    backends.chain(&spec.default_backend).find_map(|backend| {
        let alias = &backend.service.as_ref()?.name;
        let host = external_name(view.get(own, alias)?)?;
        let (other, name) = service_of_host(host, |at, name| view.get::<Service>(at, name).is_some())?;
        let grants = view.list(Some(other)).map(|(_, grant)| grant);
        (!may_alias(own, other, name, grants)).then(|| {
            format!(
                "Service {alias} points to Service {other}/{name}; add a ReferenceGrant in namespace {other} from \
                 Services in {own} to that Service"
            )
        })
    })
}
