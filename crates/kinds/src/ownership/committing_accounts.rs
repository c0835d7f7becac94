//! The list of the ServiceAccounts whose writes were commits before version 0.2.0, and remain so.
//!
//! The leader derives it from the history of each source, once all servers keep runtime fields.
//! Until it exists, no caller is a controller.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{ConfigMap, ServiceAccount};
use model::{Key, Object, ObjectError};
use serde_json::json;

/// The prefix of the user name of a ServiceAccount.
pub const USER_PREFIX: &str = "system:serviceaccount:";

/// The ConfigMap with the list. It has a key for each source, and a line for each user.
pub fn key() -> Key {
    Key::of::<ConfigMap>("kube-system", "mainstay-committing-accounts")
}

/// The ServiceAccount with this user name.
pub fn service_account(user: &str) -> Option<Key> {
    let (namespace, name) = user.strip_prefix(USER_PREFIX)?.split_once(':')?;
    Some(Key::of::<ServiceAccount>(namespace, name))
}

/// Each source with each of its users.
pub fn entries(list: &Object) -> impl Iterator<Item = (&str, &str)> {
    let data = list.view::<ConfigMap>().and_then(|map| map.data.as_ref()).into_iter().flatten();
    data.flat_map(|(source, users)| users.lines().map(move |user| (source.as_str(), user)))
}

/// The list in which a source has these users.
pub fn with_users(
    list: Option<&Object>,
    source: &str,
    users: BTreeSet<&str>,
) -> Result<Object, ObjectError> {
    let metadata = json!({ "name": key().name, "namespace": key().namespace });
    let empty = json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata });
    let mut list = list.map_or(empty, Object::value);
    list["data"][source] = Vec::from_iter(users).join("\n").into();
    Object::from_value(&list)
}
