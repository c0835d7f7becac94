//! The ConfigMap that tells extension API servers which clients to trust, and the Role that can
//! read it (kubernetes.io/docs/tasks/extend-kubernetes/configure-aggregation-layer).

use std::collections::BTreeMap;

use controller_core::batch::Batch;
use k8s_openapi::{
    api::{
        core::v1::{ConfigMap, Namespace},
        rbac::v1::{PolicyRule, Role},
    },
    apimachinery::pkg::apis::meta::v1::ObjectMeta,
};
use model::Key;
use state::{Command, View};

use super::rbac;

const NAMESPACE: &str = "kube-system";
const CONFIG_MAP: &str = "extension-apiserver-authentication";
const ROLE: &str = "extension-apiserver-authentication-reader";

/// The certificates that extension servers accept from their clients.
#[derive(Clone, Copy, Debug)]
pub struct ClientTrust<'a> {
    /// The CAs of users, as PEM.
    pub user_cas: &'a str,
    /// The CAs of the front proxy, as PEM.
    pub front_proxy_cas: &'a str,
    /// The common name of the front proxy.
    pub front_proxy_user: &'a str,
}

/// The commands that create both objects or revert changes to them; none when they are up to date.
pub fn commands(view: &View, trust: ClientTrust<'_>) -> Vec<Command> {
    let mut batch = Batch::default();
    if view.object(&Key::of::<Namespace>("", NAMESPACE)).is_some() {
        keep_config_map(view, data(trust), &mut batch);
        keep_role(view, &mut batch);
    }
    batch.into_commands()
}

fn data(trust: ClientTrust<'_>) -> BTreeMap<String, String> {
    let list = |item: &str| serde_json::json!([item]).to_string();
    let entries = [
        ("client-ca-file", trust.user_cas.to_owned()),
        ("requestheader-client-ca-file", trust.front_proxy_cas.to_owned()),
        ("requestheader-allowed-names", list(trust.front_proxy_user)),
        ("requestheader-username-headers", list("X-Remote-User")),
        ("requestheader-uid-headers", list("X-Remote-Uid")),
        ("requestheader-group-headers", list("X-Remote-Group")),
        ("requestheader-extra-headers-prefix", list("X-Remote-Extra-")),
    ];
    entries.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
}

fn keep_config_map(view: &View, data: BTreeMap<String, String>, batch: &mut Batch) {
    let live = view.object(&Key::of::<ConfigMap>(NAMESPACE, CONFIG_MAP));
    let Some((object, stored)) = live.and_then(|o| Some((o, o.view::<ConfigMap>()?))) else {
        let (name, namespace) = (Some(CONFIG_MAP.to_owned()), Some(NAMESPACE.to_owned()));
        let metadata = ObjectMeta { name, namespace, ..ObjectMeta::default() };
        return batch.create(&ConfigMap { metadata, data: Some(data), ..ConfigMap::default() });
    };
    if stored.data.as_ref() == Some(&data) || object.is_terminating() {
        return;
    }
    if stored.immutable == Some(true) {
        // An immutable ConfigMap can only be deleted and created again.
        return batch.delete(object);
    }
    batch.update(object, &ConfigMap { data: Some(data), binary_data: None, ..stored.clone() });
}

fn keep_role(view: &View, batch: &mut Batch) {
    let list = |items: &[&str]| items.iter().map(|item| (*item).to_owned()).collect::<Vec<_>>();
    let rule = PolicyRule {
        verbs: list(&["get", "list", "watch"]),
        api_groups: Some(list(&[""])),
        resources: Some(list(&["configmaps"])),
        resource_names: Some(list(&[CONFIG_MAP])),
        ..PolicyRule::default()
    };
    let live = view.object(&Key::of::<Role>(NAMESPACE, ROLE));
    let Some((object, stored)) = live.and_then(|o| Some((o, o.view::<Role>()?))) else {
        let metadata = ObjectMeta { namespace: Some(NAMESPACE.to_owned()), ..rbac::meta(ROLE, "") };
        return batch.create(&Role { metadata, rules: Some(vec![rule]) });
    };
    let is_complete = stored.rules.iter().flatten().any(|found| *found == rule);
    if !is_complete && !rbac::is_left_alone(object) {
        let mut next = stored.clone();
        next.rules.get_or_insert_default().push(rule);
        batch.update(object, &next);
    }
}
