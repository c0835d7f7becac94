//! The rules of each Kubernetes kind, in one registry.
//!
//! JSON values come in, [`Object`]s or [`FieldError`]s go out. All objects from Git, the API and
//! the controllers go through [`admit`] (decode strictly, default, validate). [`create`],
//! [`update`], [`adopt`] and [`update_status`] limit a write to the fields that its writer may set.
//! [`lookup`] and [`registry()`] describe the kinds. Called by render, api, state and the
//! controllers. Never touches State, clocks or the network: the caller adds allocated addresses,
//! uids, names and times.

mod admission;
mod apiextensions;
mod apiregistration;
mod apps;
mod autoscaling;
mod batch;
mod certificates;
pub mod codec;
mod coordination;
mod core;
mod flowcontrol;
mod mainstay_io;
mod meta;
pub mod networking;
pub mod node_fault;
pub mod node_lease;
pub mod ownership;
mod policy;
mod rbac;
mod registry;
pub mod registry_login;
mod resource;
mod runtime_class;
mod scheduling;
mod storage;
pub mod table;
#[cfg(test)]
mod tests;
pub mod usage;

pub use admission::{
    mutation_rules::{Merge, MutationRules},
    policy_rules::{Objection, PolicyRules, Sight, meets_conditions},
    type_checking::expression_warnings,
};
pub use apiextensions::{
    custom::{
        CLEANUP, Conversion, ScalePaths, accept_names, mark_for_cleanup, new_object_mistakes,
    },
    definition_errors::new_definition_mistakes,
    embedded::prune_embedded_metadata,
};
pub use apiregistration::{
    api_service::{METRICS_API_SERVICE, group_priority, group_versions},
    extension_server::{
        API_AVAILABLE, API_LOCAL, ExtensionServer, api_availability, is_extension_available,
    },
};
pub use apps::{
    deployment_hash::template_hash,
    workload::{is_workload, workloads},
};
pub use batch::{
    cron::{Schedule, Zone},
    cron_job::is_run_of,
    job_selector::with_own_selector,
};
pub use cel::parse_duration;
pub use certificates::signing_request::Holder;
pub use codec::{
    manifest::{LAST_APPLIED, as_manifest, serves_program, with_notes, without_values},
    openapi::{Definitions, each_subschema},
    schemas::{field_names, schemas},
    write::{
        Admitted, admit_built_in as admit, adopt, create_built_in as create, to_object, update,
        update_status,
    },
};
pub use core::{
    claim_binding::{
        BIND_COMPLETED, BOUND_BY_CONTROLLER, changes_only_binding, drop_binding, drop_claim_uid,
    },
    dns_service::{DNS_LISTEN_PORT, DNS_SERVICE, DNS_SERVICE_LABEL, is_built_in_dns},
    endpoints::endpoint_address,
    external_name::{external_name, may_alias, service_of_host},
    load_balancer::{needs_too_many_rules, requested_addresses, source_ranges},
    node::{REACH_CONDITION, REACHES_DIRECTLY},
    pod::{
        api_access::{
            MIRROR, MIRRORS_NAMESPACE, PARTS, give_api_access, is_part_pod, renamed_pod, unplace,
        },
        container::of_ephemeral,
        defaults::is_same_template,
        only_by_own_path, output as container_output, qos_class, rejected_at,
        waiting_reason::{ContainerProblem, ailment, steady},
    },
    service::{ip_family, needs_cluster_ip, needs_node_ports},
    volume_source::nfs_host,
};
pub use mainstay_io::{
    API_VERSION, BlockedRollback, Commit, CommitChanges, CommitFailure, CommitHold, CommitPurpose,
    CommitRollout, CommitSpec, CommitState, CommitStatus, CommitTimings, DroppedCommit, Freeze,
    FreezeSpec, GROUP, GitReference, GitSource, GitSourceJudged, GitSourceSpec, GitSourceStatus,
    NoticeKind, OnFailure, PathDeadline, PruneSpec, RestoredVolume, RevertState, RolloutState,
    UnpushedCommit, UnpushedCommits, VerifyMode, VerifySpec, canary,
    commit_counts::{COMMIT_SECONDS, CommitTally},
    health_check::{HealthCheckExpr, HealthVerdict},
    helm,
    order::{
        Apply, FORCE, HAND_OVER_TO, HOOK_SCOPE, Hook, HookPhase, ORDER_SCOPE, Order, OrderFault,
        is_forced, order, order_faults,
    },
    replication,
    unit::{Atomic, GitSourceUnits},
};
pub use meta::{
    field::{FieldError, Reason},
    label_query::{LabelQueryError, parse_label_query},
};
pub use networking::{
    endpoint_slice::is_oversized_slice,
    ingress::{
        DEFAULT_CLASS_ANNOTATION, INGRESS_CONDITION, INGRESS_CONTROLLER,
        access::{Access, AuthUrl, ClientAuth, ClientAuthMode, ExternalAuth, Login, Network},
        annotations::IGNORED_ANNOTATIONS,
        beta::modernize,
        credentials::{BCRYPT_COST_MAX, authority_fault, htpasswd_entries, password_fault},
        hosts::{ALLOWED_EXTERNAL_IPS, HostOwners, RESERVED_HOSTS},
        ingress_class, ingress_secrets, is_own_ingress,
        paths::{ExpressionError, PathCompiler},
        settings::{
            AccessFault, Affinity, BackendProtocol, Canary, Cors, IngressSettings, ToHttps,
        },
        tls::{TlsFault, TlsSecret, acme_responses, tls_hosts, tls_secret, validity},
    },
};
pub use registry::{
    all::{Kinds, ServedKind},
    inert::{IGNORED_POD_FIELDS, IgnoredField, inert_fields, mounted_volumes},
    info::{KindInfo, ServedAs, Strictness},
    lookup, lookup_resource, registry,
    rest::{PatchForm, Subresource},
    unstored::{ContainerMetrics, METRICS, NodeMetrics, PodMetrics, SERVED_ONLY, VirtualResource},
    unsupported::{is_kubernetes_group, known_kubernetes_kind, unsupported},
};
pub use scheduling::SYSTEM_PRIORITY_CLASSES;

use k8s_openapi::{Metadata, Resource, apimachinery::pkg::apis::meta::v1::ObjectMeta};
use meta::field::Check;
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

/// The version of the Kubernetes API that the cluster serves.
pub const KUBERNETES_VERSION: &str = "v1.37.1";
