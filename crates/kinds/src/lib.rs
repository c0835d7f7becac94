//! The rules of each Kubernetes kind, in one registry.
//!
//! JSON values come in, [`Object`]s or [`FieldError`]s go out. All objects from Git, the API and
//! the controllers go through [`admit`] (decode strictly, default, validate). [`create`],
//! [`update`], [`adopt`] and [`update_status`] limit a write to the fields that its writer may set.
//! [`lookup`] and [`registry()`] describe the kinds. Called by render, api, state and the
//! controllers. Never touches State, clocks or the network: the caller adds allocated addresses,
//! uids, names and times.

mod admission_policy;
mod affinity;
mod ailment;
mod all;
mod amount;
mod api_access;
mod api_service;
mod binding;
mod certificate;
mod component_status;
mod config_map;
mod container;
mod cron_job;
mod csi;
mod custom;
mod custom_resource_definition;
mod daemon_set;
mod decode;
mod definition_mistakes;
mod definitions;
mod deployment;
mod deployment_hash;
mod device;
mod disruption_budget;
mod dns_service;
mod endpoint_slice;
mod endpoints;
mod environment;
mod event;
mod extension_server;
mod external_name;
mod field;
mod flow;
pub mod gateway;
mod horizontal_autoscaler;
mod inert;
mod info;
mod ingress;
mod ingress_access;
mod ingress_annotations;
mod ingress_beta;
mod ingress_hosts;
mod ingress_key;
mod ingress_paths;
mod ingress_settings;
mod ingress_tls;
pub mod isolation;
mod job;
mod job_policy;
mod job_selector;
pub mod json_patch;
mod label_query;
mod lease;
mod limit_range;
mod load_balancer;
mod manifest;
mod meta;
mod mount;
mod mutation_rules;
mod names;
mod namespace;
mod network_policy;
mod node;
mod order;
mod own;
mod persistent_volume;
mod persistent_volume_claim;
mod pod;
mod pod_defaults;
mod pod_spec;
mod pod_template;
mod policy_rules;
mod priority_class;
mod probe;
mod projected;
mod rbac;
mod registry;
mod replica_set;
mod replication_controller;
mod resource_quota;
mod resources;
mod rest;
mod runtime_class;
mod schedule;
mod schema;
mod schemas;
mod secret;
mod security;
mod served;
mod service;
mod service_account;
mod service_cidr;
mod signing_request;
mod stateful_set;
mod storage_class;
mod storage_version_migration;
mod structural;
pub mod table;
mod tally;
#[cfg(test)]
mod tests;
mod tidy;
mod typed;
pub mod types;
mod unit;
mod unstored;
mod unsupported;
pub mod usage;
mod volume;
mod volume_source;
mod webhook;
mod workload;
mod write;

pub use ailment::{Ailment, ailment, steady};
pub use all::{Kinds, ServedKind};
pub use api_access::{
    MIRROR, MIRRORS_NAMESPACE, PARTS, give_api_access, is_part_pod, renamed_pod, unplace,
};
pub use api_service::{METRICS_API_SERVICE, group_priority, group_versions};
pub use binding::{
    BIND_COMPLETED, BOUND_BY_CONTROLLER, changes_only_binding, drop_binding, drop_claim_uid,
};
pub use container::of_ephemeral;
pub use cron_job::is_run_of;
pub use custom::{
    CLEANUP, Conversion, ScalePaths, accept_names, mark_for_cleanup, new_object_mistakes,
};
pub use definition_mistakes::new_definition_mistakes;
pub use definitions::{Definitions, each_subschema};
pub use deployment_hash::template_hash;
pub use dns_service::{DNS_LISTEN_PORT, DNS_SERVICE, DNS_SERVICE_LABEL, is_built_in_dns};
pub use endpoint_slice::is_oversized_slice;
pub use endpoints::endpoint_address;
pub use extension_server::{
    API_AVAILABLE, API_LOCAL, ExtensionServer, api_availability, is_extension_available,
};
pub use external_name::{external_name, may_alias, service_of_host};
pub use field::{FieldError, Reason};
pub use inert::{inert_fields, mounted_volumes};
pub use info::{KindInfo, ServedAs, Strictness};
pub use ingress::{
    DEFAULT_CLASS_ANNOTATION, INGRESS_CONDITION, INGRESS_CONTROLLER, ingress_class,
    ingress_secrets, is_own_ingress,
};
pub use ingress_access::{
    Access, AuthUrl, ClientAuth, ClientAuthMode, ExternalAuth, Login, Network,
};
pub use ingress_annotations::IGNORED_ANNOTATIONS;
pub use ingress_beta::modernize;
pub use ingress_hosts::{ALLOWED_EXTERNAL_IPS, HostOwners, RESERVED_HOSTS};
pub use ingress_paths::{ExpressionError, PathCompiler};
pub use ingress_settings::{
    AccessFault, Affinity, BackendProtocol, Canary, Cors, IngressSettings, ToHttps,
};
pub use ingress_tls::{TlsFault, TlsSecret, acme_answers, tls_hosts, tls_secret, validity};
pub use job_selector::with_own_selector;
pub use label_query::{LabelQueryError, parse_label_query};
pub use load_balancer::{needs_too_many_rules, requested_addresses, source_ranges};
pub use manifest::{LAST_APPLIED, as_manifest, serves_program, with_notes, without_values};
pub use mutation_rules::{Merge, MutationRules};
pub use node::{REACH_CONDITION, REACHES_DIRECTLY};
pub use order::{
    Apply, HOOK_SCOPE, Hook, HookPhase, ORDER_SCOPE, Order, OrderFault, order, order_faults,
};
pub use own::{
    API_VERSION, Commit, CommitChanges, CommitFailure, CommitHold, CommitSpec, CommitState,
    CommitStatus, CommitTimings, Freeze, FreezeSpec, GROUP, GitReference, GitSource,
    GitSourceJudged, GitSourceSpec, GitSourceStatus, NoticeKind, OnFailure, PathDeadline,
    PruneSpec, RestoredVolume, RevertState, VerifyMode, VerifySpec,
};
pub use own::{CommitPurpose, CommitRollout, RolloutState, UnpushedCommit, UnpushedCommits};
pub use pod::{only_by_own_path, qos_class, refused_at};
pub use pod_defaults::is_same_template;
pub use policy_rules::{Objection, PolicyRules, Sight, meets_conditions};
pub use priority_class::SYSTEM_PRIORITY_CLASSES;
pub use registry::{lookup, lookup_resource, registry};
pub use rest::{PatchForm, Subresource};
pub use schedule::{Schedule, Zone};
pub use schemas::{field_names, schemas};
pub use service::{ip_family, needs_cluster_ip, needs_node_ports};
pub use signing_request::Holder;
pub use tally::{COMMIT_SECONDS, CommitTally};
pub use unit::{Atomic, GitSourceUnits};
pub use unstored::{ANSWERED, ContainerMetrics, METRICS, NodeMetrics, PodMetrics, VirtualResource};
pub use unsupported::{is_kubernetes_group, known_kubernetes_kind, unsupported};
pub use volume_source::nfs_host;
pub use workload::{is_workload, workloads};
pub use write::{
    Admitted, admit_built_in as admit, adopt, create_built_in as create, to_object, update,
    update_status,
};

use field::Check;
use k8s_openapi::{Metadata, Resource, apimachinery::pkg::apis::meta::v1::ObjectMeta};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;

#[cfg(doc)]
use model::Object;

/// The validation and the defaults of one kind, in addition to the rules for all kinds; one file
/// per kind.
trait Kind:
    Resource
    + Metadata<Ty = ObjectMeta>
    + Serialize
    + DeserializeOwned
    + schemars::JsonSchema
    + Send
    + Sync
    + 'static
{
    /// Fields (as JSON pointers) for which absent and empty have different meanings; absent ones
    /// are listed in `Check::absent`.
    const NEEDED: &'static [&'static str] = &[];

    /// Fields with a quantity or a map of quantities, in addition to the fields that have one in
    /// every kind (`limits`, `requests`, …).
    const QUANTITIES: &'static [&'static str] = &[];

    /// Fills in the fields that the author may leave out.
    fn default_fields(&mut self) {}

    /// Validates the whole object except the metadata.
    fn validate(&self, _check: &mut Check) {}

    /// Sets the initial values of a new object, and removes the fields that only the cluster may
    /// set.
    fn prepare_create(&mut self) {}

    /// Removes values from an update that the cluster filled in for the old settings, that the new
    /// settings do not need, and that the author did not change. Runs before the validation.
    fn drop_outgrown(_live: &Value, _new: &mut Value) {}

    /// Copies the fields from `live` that an update leaves out (allocated addresses, …).
    fn prepare_update(&mut self, _live: &Self) {}

    /// Copies the fields from `live` that the API may set but Git never sets (the node of a pod,
    /// …).
    fn prepare_adopt(&mut self, _live: &Self) {}

    /// Finds changes of fields that must not change.
    fn validate_update(&self, _live: &Self, _check: &mut Check) {}

    /// Adds values to the JSON that Kubernetes writes and the type cannot express (`rules: null`).
    fn written(_value: &mut Value) {}
}
