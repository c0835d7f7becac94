//! The tables of `kubectl get`: the columns of each kind, and the cells of one object.
//!
//! Input: a [`KindInfo`], an [`Object`] and the current time. Output: [`Column`]s and JSON cells in
//! the same order, as the Kubernetes API server prints them (the expected rows are in
//! `tests/oracle/tables`). Called by the API for `as=Table`. Not here: reading other objects; a
//! row only contains data of its own object.

mod age;
mod batch;
mod certificate;
mod column;
mod definition;
mod device;
mod extension;
mod network;
mod node;
mod own;
mod plain;
mod pod;
mod policy;
mod rbac;
mod service;
mod storage;
#[cfg(test)]
mod tests;
mod text;
mod workload;

pub use age::duration;
pub(super) use age::since;
pub(super) use batch::{CRON_JOB, JOB, cron_job, job};
pub(super) use certificate::{
    POD_REQUEST, SIGNING_REQUEST, TRUST_BUNDLE, pod_request, signing_request, trust_bundle,
};
pub use column::Column;
pub(super) use column::{AGE, CONTAINERS, IMAGES, NAME, SELECTOR, Table};
pub(super) use definition::{DEFINITION, definition};
pub(super) use device::{
    DEVICE, DEVICE_TAINT_RULE, RESOURCE_CLAIM, RESOURCE_SLICE, device, device_taint_rule,
    resource_claim, resource_slice,
};
pub(super) use extension::{
    API_SERVICE, FLOW_SCHEMA, MUTATING_POLICY, POLICY_BINDING, PRIORITY_LEVEL, RUNTIME_CLASS,
    VALIDATING_POLICY, WEBHOOKS, api_service, flow_schema, mutating_binding, mutating_policy,
    mutating_webhooks, priority_level, runtime_class, validating_binding, validating_policy,
    validating_webhooks,
};
pub(super) use network::{
    ENDPOINTS, INGRESS, INGRESS_CLASS, IP_ADDRESS, NETWORK_POLICY, SERVICE_CIDR, endpoints,
    ingress, ingress_class, ip_address, network_policy, service_cidr,
};
pub(super) use node::{NODE, node};
pub(super) use own::{COMMIT, FREEZE, GIT_SOURCE, commit, freeze, git_source};
pub(super) use plain::{
    COMPONENT_STATUS, CONFIG_MAP, EVENT, LEASE, NAMESPACE, SECRET, SERVICE_ACCOUNT,
    component_status, config_map, event, lease, namespace, secret, service_account,
};
pub(super) use pod::{POD, pod};
pub(super) use policy::{AUTOSCALER, BUDGET, PRIORITY_CLASS, autoscaler, budget, priority_class};
pub(super) use rbac::{
    BINDING, RESOURCE_QUOTA, cluster_role_binding, resource_quota, role_binding,
};
pub(super) use service::{ENDPOINT_SLICE, SERVICE, endpoint_slice, service};
pub(super) use storage::{
    CSI_DRIVER, CSI_NODE, MIGRATION, PERSISTENT_VOLUME, PERSISTENT_VOLUME_CLAIM, STORAGE_CLASS,
    VOLUME_ATTACHMENT, VOLUME_ATTRIBUTES_CLASS, csi_driver, csi_node, migration, persistent_volume,
    persistent_volume_claim, storage_class, volume_attachment, volume_attributes_class,
};
pub(super) use workload::{
    CONTROLLER_REVISION, DAEMON_SET, DEPLOYMENT, POD_TEMPLATE, REPLICA_SET, STATEFUL_SET,
    controller_revision, daemon_set, deployment, pod_template, replica_set, replication_controller,
    stateful_set,
};

use k8s_openapi::api::core::v1::Pod;
use model::{Object, Timestamp};
use serde_json::{Value, json};

use super::{KindInfo, registry::info::Nature};

/// The columns of a kind without columns of its own.
const BARE: [Column; 2] =
    [NAME, Column { type_: "date", ..Column::text("Created At", "When the object was created.") }];

/// Name and time of creation, for a kind without other columns.
pub(super) const PLAIN: Table = Table { columns: &BARE, cells: bare };

fn bare(object: &Object, _: Timestamp) -> Option<Vec<Value>> {
    let created = object.meta().creation_timestamp.as_ref();
    let created = created.map_or(Value::Null, |t| Timestamp::from(t).to_string().into());
    Some(vec![text::name(object), created])
}

/// The columns of a kind at `api_version`, in the form of a Table.
pub fn definitions(info: &KindInfo, api_version: &str) -> Value {
    match &info.nature {
        Nature::BuiltIn { table, .. } => table.columns.iter().map(Column::definition).collect(),
        Nature::Custom(custom) => custom.columns(api_version),
    }
}

/// The columns of a built-in kind; none for a custom kind.
pub fn columns(info: &KindInfo) -> &'static [Column] {
    match &info.nature {
        Nature::BuiltIn { table, .. } => table.columns,
        Nature::Custom(_) => &[],
    }
}

/// The cells of one object, one for each of [`definitions`], as of `now`.
///
/// An object that does not decode as its kind shows only its name.
pub fn cells(info: &KindInfo, api_version: &str, object: &Object, now: Timestamp) -> Vec<Value> {
    let table = match &info.nature {
        Nature::BuiltIn { table, .. } => table,
        Nature::Custom(custom) => return custom.cells(api_version, object, now),
    };
    (table.cells)(object, now).unwrap_or_else(|| {
        let cell = |c: &Column| if c.format == "name" { text::name(object) } else { Value::Null };
        table.columns.iter().map(cell).collect()
    })
}

/// The conditions of a row: a pod that has finished is `Completed`, so that kubectl can omit it.
pub fn conditions(object: &Object) -> Vec<Value> {
    let phase = object.view::<Pod>().and_then(|p| p.status.as_ref()?.phase.as_deref());
    let (reason, message) = match phase {
        Some("Succeeded") => ("Succeeded", "The pod has completed successfully."),
        Some("Failed") => ("Failed", "The pod failed."),
        _ => return Vec::new(),
    };
    vec![json!({ "type": "Completed", "status": "True", "reason": reason, "message": message })]
}
