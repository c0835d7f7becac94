//! The list of all metrics: servers, agents, `docs/reference/metrics.md` and the dashboards take
//! the names from here.
//!
//! A name from kube-state-metrics, cAdvisor or Kubernetes' API server has its original meaning and
//! labels; a metric that only mainstay has is named `mainstay_…`. Label values come from closed
//! sets or name objects of the cluster.

use super::kubelet;

/// The type of a metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MetricType {
    /// A number that only grows, and starts at zero with its process (or its container).
    Counter,
    /// A number that goes up and down.
    Gauge,
    /// Counts of values by size; the counts only grow.
    Histogram,
}

/// The process that serves a metric, and the project that the name comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServedBy {
    /// Every server, computed from State: all servers serve the same value.
    State,
    /// Each server, about itself.
    Server,
    /// Each agent, about its node.
    Agent,
    /// Every server, computed from State, under Flux's names at a separate path.
    Flux,
    /// Every server, computed from State, under Argo CD's names at a separate path.
    ArgoCd,
    /// Each agent, about its node, under the kubelet's names.
    Kubelet,
    /// Each agent, about its node, under cAdvisor's names.
    Cadvisor,
    /// Each agent, about CPU and memory alone, under the kubelet's names.
    Resource,
    /// The kubelet's probe metrics.
    Probes,
}

/// One metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Metric {
    /// The name, as Prometheus reads it.
    pub name: &'static str,
    /// The meaning of the value; ends with the unit.
    pub help: &'static str,
    /// The type of the metric.
    pub kind: MetricType,
    /// The names of the labels.
    pub labels: &'static [&'static str],
    /// The process that serves the metric.
    pub served: ServedBy,
}

pub(super) const fn of(
    served: ServedBy,
    kind: MetricType,
    name: &'static str,
    labels: &'static [&'static str],
    help: &'static str,
) -> Metric {
    Metric { name, help, kind, labels, served }
}

use MetricType::{Counter, Gauge, Histogram};
use ServedBy::{Agent, ArgoCd, Cadvisor, Flux, Kubelet, Probes, Resource, Server, State};

const LANE: &[&str] = &["flow_schema", "priority_level"];
const DEPLOYMENT: &[&str] = &["namespace", "deployment"];
const SET: &[&str] = &["namespace", "replicaset"];
const STATEFUL_SET: &[&str] = &["namespace", "statefulset"];
const DAEMON_SET: &[&str] = &["namespace", "daemonset"];
const JOB: &[&str] = &["namespace", "job_name"];
const CRON_JOB: &[&str] = &["namespace", "cronjob"];
const CLAIM: &[&str] = &["namespace", "persistentvolumeclaim"];
const CONTAINER: &[&str] = &["namespace", "pod", "uid", "container"];
const CADVISOR: &[&str] = &["namespace", "pod", "container"];
const APP: &[&str] = &[
    "namespace",
    "name",
    "project",
    "autosync_enabled",
    "repo",
    "dest_server",
    "dest_namespace",
    "sync_status",
    "health_status",
    "operation",
];
const TOOLKIT: &[&str] = &[
    "customresource_group",
    "customresource_kind",
    "customresource_version",
    "exported_namespace",
    "name",
    "ready",
    "suspended",
    "revision",
    "url",
    "source_name",
];
const RESOURCE: &[&str] = &["node", "resource", "unit"];

/// The metrics of servers and agents, sorted by name.
pub const METRICS: &[Metric] = &[
    of(
        Server,
        Counter,
        "apiserver_audit_error_total",
        &["plugin"],
        "Audit events that could not be written to the audit log, in events",
    ),
    of(Server, Counter, "apiserver_audit_event_total", &[], "Audit events, in events"),
    of(
        Server,
        Gauge,
        "apiserver_flowcontrol_current_executing_requests",
        LANE,
        "Requests currently executing, in requests",
    ),
    of(
        Server,
        Gauge,
        "apiserver_flowcontrol_current_inqueue_requests",
        LANE,
        "Requests currently queued, in requests",
    ),
    of(
        Server,
        Counter,
        "apiserver_flowcontrol_dispatched_requests_total",
        LANE,
        "Requests dispatched, in requests",
    ),
    of(
        Server,
        Counter,
        "apiserver_flowcontrol_rejected_requests_total",
        &["flow_schema", "priority_level", "reason"],
        "Requests rejected by flow control, in requests",
    ),
    of(ArgoCd, Gauge, "argocd_app_info", APP, "A source the cluster follows, always 1"),
    of(
        ArgoCd,
        Counter,
        "argocd_app_sync_total",
        &["namespace", "name", "project", "dest_server", "phase", "dry_run"],
        "Finished commits by outcome, in commits",
    ),
    of(Agent, Counter, "container_cpu_usage_seconds_total", CADVISOR, "CPU time used, in seconds"),
    of(Agent, Gauge, "container_memory_working_set_bytes", CADVISOR, "Memory in use, in bytes"),
    of(
        Flux,
        Histogram,
        "gotk_reconcile_duration_seconds",
        &["kind", "name", "namespace"],
        "Time from first seeing a commit to its final state, in seconds",
    ),
    of(Flux, Gauge, "gotk_resource_info", TOOLKIT, "A source and its applied revision, always 1"),
    of(
        State,
        Gauge,
        "kube_cronjob_info",
        &["namespace", "cronjob", "schedule", "concurrency_policy", "timezone"],
        "The CronJob exists, always 1",
    ),
    of(
        State,
        Gauge,
        "kube_cronjob_spec_suspend",
        CRON_JOB,
        "Whether the CronJob is suspended, 0 or 1",
    ),
    of(State, Gauge, "kube_cronjob_status_active", CRON_JOB, "Active Jobs, in Jobs"),
    of(
        State,
        Gauge,
        "kube_cronjob_status_last_schedule_time",
        CRON_JOB,
        "When the last run was scheduled, in Unix seconds",
    ),
    of(
        State,
        Gauge,
        "kube_cronjob_status_last_successful_time",
        CRON_JOB,
        "When a run last succeeded, in Unix seconds",
    ),
    of(
        State,
        Gauge,
        "kube_daemonset_metadata_generation",
        DAEMON_SET,
        "Generation of the spec, in changes",
    ),
    of(
        State,
        Gauge,
        "kube_daemonset_status_current_number_scheduled",
        DAEMON_SET,
        "Nodes that should have a pod and have one, in nodes",
    ),
    of(
        State,
        Gauge,
        "kube_daemonset_status_desired_number_scheduled",
        DAEMON_SET,
        "Nodes that should have a pod, in nodes",
    ),
    of(
        State,
        Gauge,
        "kube_daemonset_status_number_available",
        DAEMON_SET,
        "Nodes with an available pod, in nodes",
    ),
    of(
        State,
        Gauge,
        "kube_daemonset_status_number_misscheduled",
        DAEMON_SET,
        "Nodes that have a pod and should not, in nodes",
    ),
    of(
        State,
        Gauge,
        "kube_daemonset_status_number_ready",
        DAEMON_SET,
        "Nodes with a ready pod, in nodes",
    ),
    of(
        State,
        Gauge,
        "kube_daemonset_status_number_unavailable",
        DAEMON_SET,
        "Nodes without an available pod, in nodes",
    ),
    of(
        State,
        Gauge,
        "kube_daemonset_status_observed_generation",
        DAEMON_SET,
        "Generation observed by the controller, in changes",
    ),
    of(
        State,
        Gauge,
        "kube_daemonset_status_updated_number_scheduled",
        DAEMON_SET,
        "Nodes with a pod of the current template, in nodes",
    ),
    of(
        State,
        Gauge,
        "kube_deployment_metadata_generation",
        DEPLOYMENT,
        "Generation of the spec, in changes",
    ),
    of(
        State,
        Gauge,
        "kube_deployment_spec_paused",
        DEPLOYMENT,
        "Whether the rollout is paused, 0 or 1",
    ),
    of(State, Gauge, "kube_deployment_spec_replicas", DEPLOYMENT, "Desired replicas, in pods"),
    of(
        State,
        Gauge,
        "kube_deployment_status_observed_generation",
        DEPLOYMENT,
        "Generation observed by the controller, in changes",
    ),
    of(State, Gauge, "kube_deployment_status_replicas", DEPLOYMENT, "Existing replicas, in pods"),
    of(
        State,
        Gauge,
        "kube_deployment_status_replicas_available",
        DEPLOYMENT,
        "Available replicas, in pods",
    ),
    of(
        State,
        Gauge,
        "kube_deployment_status_replicas_ready",
        DEPLOYMENT,
        "Ready replicas, in pods",
    ),
    of(
        State,
        Gauge,
        "kube_deployment_status_replicas_unavailable",
        DEPLOYMENT,
        "Unavailable replicas, in pods",
    ),
    of(
        State,
        Gauge,
        "kube_deployment_status_replicas_updated",
        DEPLOYMENT,
        "Updated replicas, in pods",
    ),
    of(
        State,
        Gauge,
        "kube_job_complete",
        &["namespace", "job_name", "condition"],
        "Whether the condition Complete has the status, 0 or 1",
    ),
    of(
        State,
        Gauge,
        "kube_job_failed",
        &["namespace", "job_name", "condition"],
        "Whether the condition Failed has the status, 0 or 1",
    ),
    of(State, Gauge, "kube_job_info", JOB, "The Job exists, always 1"),
    of(
        State,
        Gauge,
        "kube_job_owner",
        &["namespace", "job_name", "owner_kind", "owner_name", "owner_is_controller"],
        "An owner of the Job, always 1",
    ),
    of(State, Gauge, "kube_job_spec_completions", JOB, "Pods that must succeed, in pods"),
    of(
        State,
        Gauge,
        "kube_job_spec_parallelism",
        JOB,
        "Maximum number of pods running in parallel, in pods",
    ),
    of(State, Gauge, "kube_job_status_active", JOB, "Pending or running, in pods"),
    of(
        State,
        Gauge,
        "kube_job_status_completion_time",
        JOB,
        "When the Job succeeded, in Unix seconds",
    ),
    of(
        State,
        Gauge,
        "kube_job_status_failed",
        &["namespace", "job_name", "reason"],
        "Failed pods; 1 once the Job has failed for its backoff limit, its deadline or an eviction, in pods",
    ),
    of(State, Gauge, "kube_job_status_start_time", JOB, "When the Job started, in Unix seconds"),
    of(State, Gauge, "kube_job_status_succeeded", JOB, "Succeeded, in pods"),
    of(
        State,
        Gauge,
        "kube_namespace_status_phase",
        &["namespace", "phase"],
        "Whether the namespace is in the phase, 0 or 1",
    ),
    of(
        State,
        Gauge,
        "kube_node_info",
        &["node", "kubelet_version", "internal_ip", "pod_cidr"],
        "The node exists, always 1",
    ),
    of(
        State,
        Gauge,
        "kube_node_spec_unschedulable",
        &["node"],
        "Whether the node is unschedulable, 0 or 1",
    ),
    of(
        State,
        Gauge,
        "kube_node_status_allocatable",
        RESOURCE,
        "Allocatable resources of the node, in the unit given by the `unit` label",
    ),
    of(
        State,
        Gauge,
        "kube_node_status_capacity",
        RESOURCE,
        "Capacity of the node, in the unit given by the `unit` label",
    ),
    of(
        State,
        Gauge,
        "kube_node_status_condition",
        &["node", "condition", "status"],
        "Whether the condition has the status, 0 or 1",
    ),
    of(
        State,
        Gauge,
        "kube_persistentvolumeclaim_access_mode",
        &["namespace", "persistentvolumeclaim", "access_mode"],
        "An access mode of the PVC, always 1",
    ),
    of(
        State,
        Gauge,
        "kube_persistentvolumeclaim_info",
        &["namespace", "persistentvolumeclaim", "storageclass", "volumename", "volumemode"],
        "The PVC exists, always 1",
    ),
    of(
        State,
        Gauge,
        "kube_persistentvolumeclaim_resource_requests_storage_bytes",
        CLAIM,
        "Requested storage, in bytes",
    ),
    of(
        State,
        Gauge,
        "kube_persistentvolumeclaim_status_phase",
        &["namespace", "persistentvolumeclaim", "phase"],
        "Whether the PVC is in the phase, 0 or 1",
    ),
    of(
        State,
        Gauge,
        "kube_pod_container_resource_requests",
        &["namespace", "pod", "uid", "container", "node", "resource", "unit"],
        "Resources requested by the container, in the unit given by the `unit` label",
    ),
    of(
        State,
        Gauge,
        "kube_pod_container_status_ready",
        CONTAINER,
        "Whether the container is ready, 0 or 1",
    ),
    of(
        State,
        Counter,
        "kube_pod_container_status_restarts_total",
        CONTAINER,
        "Container restarts, in restarts",
    ),
    of(
        State,
        Gauge,
        "kube_pod_container_status_waiting_reason",
        &["namespace", "pod", "uid", "container", "reason"],
        "The reason the container is waiting, always 1",
    ),
    of(
        State,
        Gauge,
        "kube_pod_info",
        &["namespace", "pod", "uid", "node", "pod_ip", "created_by_kind", "created_by_name"],
        "The pod exists, always 1",
    ),
    of(
        State,
        Counter,
        "kube_pod_init_container_status_restarts_total",
        CONTAINER,
        "Restarts of an init container or native sidecar, in restarts",
    ),
    of(
        State,
        Gauge,
        "kube_pod_owner",
        &["namespace", "pod", "uid", "owner_kind", "owner_name", "owner_is_controller"],
        "An owner of the pod, always 1",
    ),
    of(
        State,
        Gauge,
        "kube_pod_status_phase",
        &["namespace", "pod", "uid", "phase"],
        "Whether the pod is in the phase, 0 or 1",
    ),
    of(
        State,
        Gauge,
        "kube_pod_status_ready",
        &["namespace", "pod", "uid", "condition"],
        "Whether the pod's readiness matches the `condition` label, 0 or 1",
    ),
    of(State, Gauge, "kube_replicaset_spec_replicas", SET, "Desired replicas, in pods"),
    of(State, Gauge, "kube_replicaset_status_ready_replicas", SET, "Ready replicas, in pods"),
    of(State, Gauge, "kube_replicaset_status_replicas", SET, "Existing replicas, in pods"),
    of(
        State,
        Gauge,
        "kube_service_info",
        &["namespace", "service", "uid", "cluster_ip"],
        "The Service exists, always 1",
    ),
    of(
        State,
        Gauge,
        "kube_statefulset_metadata_generation",
        STATEFUL_SET,
        "Generation of the spec, in changes",
    ),
    of(State, Gauge, "kube_statefulset_replicas", STATEFUL_SET, "Desired replicas, in pods"),
    of(
        State,
        Gauge,
        "kube_statefulset_status_current_revision",
        &["namespace", "statefulset", "revision"],
        "The revision before an update, always 1",
    ),
    of(
        State,
        Gauge,
        "kube_statefulset_status_observed_generation",
        STATEFUL_SET,
        "Generation observed by the controller, in changes",
    ),
    of(
        State,
        Gauge,
        "kube_statefulset_status_replicas",
        STATEFUL_SET,
        "Existing replicas, in pods",
    ),
    of(
        State,
        Gauge,
        "kube_statefulset_status_replicas_available",
        STATEFUL_SET,
        "Available replicas, in pods",
    ),
    of(
        State,
        Gauge,
        "kube_statefulset_status_replicas_current",
        STATEFUL_SET,
        "Replicas at the current revision, in pods",
    ),
    of(
        State,
        Gauge,
        "kube_statefulset_status_replicas_ready",
        STATEFUL_SET,
        "Ready replicas, in pods",
    ),
    of(
        State,
        Gauge,
        "kube_statefulset_status_replicas_updated",
        STATEFUL_SET,
        "Replicas at the update revision, in pods",
    ),
    of(
        State,
        Gauge,
        "kube_statefulset_status_update_revision",
        &["namespace", "statefulset", "revision"],
        "The revision of the template, always 1",
    ),
    of(
        Agent,
        Gauge,
        "mainstay_agent_conntrack_entries",
        &[],
        "Connections that the kernel tracks, in entries",
    ),
    of(
        Agent,
        Gauge,
        "mainstay_agent_conntrack_limit",
        &[],
        "Maximum number of connections the kernel tracks before it drops new ones, in entries",
    ),
    of(
        Agent,
        Gauge,
        "mainstay_agent_disk_available_bytes",
        &["disk"],
        "Free space of the file system of pods (`nodefs`) or of images (`imagefs`), in bytes",
    ),
    of(
        Agent,
        Gauge,
        "mainstay_agent_disk_capacity_bytes",
        &["disk"],
        "Size of the file system of pods (`nodefs`) or of images (`imagefs`), in bytes",
    ),
    of(
        Agent,
        Counter,
        "mainstay_agent_dns_answers_total",
        &["source", "result"],
        "DNS responses by source (`cluster`, `cache`, `stale`: an expired response served while no resolver has a \
         fresh one, `resolver`) and result (`found`, `missing`, `failed`), in responses",
    ),
    of(
        Agent,
        Counter,
        "mainstay_agent_dns_resolver_failures_total",
        &[],
        "DNS queries that timed out or were refused by a resolver, in queries",
    ),
    of(
        Agent,
        Counter,
        "mainstay_agent_docker_errors_total",
        &[],
        "Docker requests that were rejected or timed out, in requests",
    ),
    of(Agent, Gauge, "mainstay_agent_docker_up", &[], "Whether Docker is responding, 0 or 1"),
    of(
        Agent,
        Gauge,
        "mainstay_agent_generation",
        &[],
        "Newest desired state received, in revisions",
    ),
    of(
        Agent,
        Counter,
        "mainstay_agent_ingress_requests_total",
        &["namespace", "ingress", "service", "status"],
        "Ingress requests by response status, in requests",
    ),
    of(
        Agent,
        Counter,
        "mainstay_agent_ingress_response_seconds_total",
        &["namespace", "ingress", "service", "status"],
        "Time from receiving ingress requests to the start of their responses, in seconds",
    ),
    of(Agent, Gauge, "mainstay_agent_pods", &["state"], "Pods on the node, in pods"),
    of(
        Agent,
        Gauge,
        "mainstay_agent_reach",
        &["path"],
        "Other nodes by the path that pod traffic takes (`direct`, `tunnel`, `encrypted`, or `none` if \
         unreachable), in nodes",
    ),
    of(
        Agent,
        Counter,
        "mainstay_agent_refused_packets_total",
        &["namespace", "policy"],
        "Packets denied by NetworkPolicies, in packets",
    ),
    of(
        Agent,
        Counter,
        "mainstay_agent_rule_loads_total",
        &["result"],
        "Times Service rules were loaded, in loads",
    ),
    of(
        Agent,
        Gauge,
        "mainstay_agent_rules_generation",
        &[],
        "Latest desired state reflected in the Service rules, in revisions",
    ),
    of(Agent, Gauge, "mainstay_agent_session_up", &[], "Whether a server is connected, 0 or 1"),
    of(
        Server,
        Gauge,
        "mainstay_agents_connected",
        &[],
        "Agents with a session to this server, in agents",
    ),
    of(
        Server,
        Counter,
        "mainstay_api_logins_total",
        &["issuer", "result"],
        "Requests with an identity provider's token, accepted or rejected, in requests",
    ),
    of(
        Server,
        Gauge,
        "mainstay_api_long_requests",
        &["class"],
        "Open watches and streams, in requests",
    ),
    of(
        Server,
        Counter,
        "mainstay_api_requests_total",
        &["code"],
        "API requests served, in requests",
    ),
    of(
        State,
        Gauge,
        "mainstay_build_info",
        &["version"],
        "Version of the binary serving the metrics, always 1",
    ),
    of(
        State,
        Gauge,
        "mainstay_canary_available_pods",
        &["namespace", "deployment", "version"],
        "Available pods of each version (stable or canary) of a Deployment in a release, in pods",
    ),
    of(
        State,
        Gauge,
        "mainstay_canary_error_ratio",
        &["namespace", "deployment", "version"],
        "Share of a version's proxied requests that failed in the current step, from 0 to 1",
    ),
    of(
        State,
        Gauge,
        "mainstay_canary_info",
        &["namespace", "deployment", "commit", "phase"],
        "A canary or blue-green release (phase: Progressing, Paused, Promoted or Aborted), always 1",
    ),
    of(
        State,
        Gauge,
        "mainstay_canary_latency_seconds",
        &["namespace", "deployment", "version"],
        "Upper bound for the 90th percentile of a version's latency in the current step, in seconds",
    ),
    of(
        State,
        Gauge,
        "mainstay_canary_requests",
        &["namespace", "deployment", "version"],
        "Proxied requests to a version in the current step, in requests",
    ),
    of(
        State,
        Gauge,
        "mainstay_canary_steps",
        &["namespace", "deployment"],
        "Steps of a release before its promotion, in steps",
    ),
    of(
        State,
        Gauge,
        "mainstay_canary_steps_finished",
        &["namespace", "deployment"],
        "Finished steps of a release, in steps",
    ),
    of(
        State,
        Gauge,
        "mainstay_canary_weight_ratio",
        &["namespace", "deployment", "version"],
        "Share of the traffic that a version receives, from 0 to 1",
    ),
    of(
        State,
        Gauge,
        "mainstay_commit_applied_timestamp_seconds",
        &["source", "commit", "purpose"],
        "When each of the last 100 commits was applied (purpose: change, operation or rollback), in seconds since the Unix epoch",
    ),
    of(
        State,
        Gauge,
        "mainstay_commit_failed",
        &["source", "commit", "purpose"],
        "Whether each of the last 100 commits failed to roll out or was reverted, 0 or 1",
    ),
    of(State, Gauge, "mainstay_commit_info", &["commit"], "The applied commit of `main`, always 1"),
    of(
        State,
        Gauge,
        "mainstay_commit_lag_seconds",
        &["stage"],
        "Time the latest accepted commit of `main` took (or has taken so far) to reach each stage: seen, admitted, \
         scheduled and running are measured from the previous stage, healthy from admitted, in seconds",
    ),
    of(
        State,
        Gauge,
        "mainstay_commit_lead_time_seconds",
        &["source", "commit", "purpose"],
        "Time from the author date of each of the last 100 commits until it was healthy, in seconds",
    ),
    of(State, Gauge, "mainstay_commit_objects", &["kind"], "Objects managed by Git, in objects"),
    of(
        State,
        Gauge,
        "mainstay_commit_problems",
        &[],
        "Problems in the latest commit of `main`, in problems",
    ),
    of(
        State,
        Gauge,
        "mainstay_commit_restore_seconds",
        &["source", "commit", "purpose"],
        "Time from applying a failed commit until its source was healthy again, in seconds",
    ),
    of(
        State,
        Gauge,
        "mainstay_commit_reverted_timestamp_seconds",
        &["source", "commit", "reason"],
        "When the rollout of a commit that is rolled back failed, in seconds since the Unix epoch",
    ),
    of(
        State,
        Gauge,
        "mainstay_commit_state",
        &["state"],
        "Whether the latest commit of `main` is in the state, 0 or 1",
    ),
    of(
        State,
        Gauge,
        "mainstay_divergence_commits",
        &[],
        "Commits seen at `main` after its applied commit, in commits",
    ),
    of(
        Server,
        Counter,
        "mainstay_drift_corrections_total",
        &["kind"],
        "Objects recreated after being deleted outside Git, in objects",
    ),
    of(
        Server,
        Gauge,
        "mainstay_driver_oversized_objects",
        &[],
        "Objects whose next change is too large for a Raft log entry, in objects",
    ),
    of(
        Server,
        Gauge,
        "mainstay_driver_round_seconds",
        &[],
        "Duration of the last controller round, in seconds",
    ),
    of(Server, Counter, "mainstay_driver_rounds_total", &[], "Controller rounds, in rounds"),
    of(
        Server,
        Counter,
        "mainstay_export_commits_total",
        &["result"],
        "Status commits pushed or failed, in commits",
    ),
    of(
        State,
        Gauge,
        "mainstay_export_lag_revisions",
        &[],
        "Changes not yet written to the status branch, in revisions",
    ),
    of(
        State,
        Gauge,
        "mainstay_export_outbox_items",
        &[],
        "Outbox items waiting to be sent, in items",
    ),
    of(
        Server,
        Gauge,
        "mainstay_nodes_awaited",
        &[],
        "Nodes of the previous cluster that a rebuilt cluster is waiting for, in nodes",
    ),
    of(
        Server,
        Counter,
        "mainstay_notify_deliveries_total",
        &["result"],
        "Commit notifications that were delivered, failed or were abandoned, in deliveries",
    ),
    of(
        State,
        Gauge,
        "mainstay_object_unhealthy",
        &["kind", "namespace", "name", "reason"],
        "An object that `mainstay status` reports as unhealthy, always 1",
    ),
    of(State, Gauge, "mainstay_objects", &["kind"], "Objects stored, in objects"),
    of(
        Server,
        Gauge,
        "mainstay_raft_applied_index",
        &[],
        "Index of the last applied Raft log entry, in entries",
    ),
    of(
        Server,
        Gauge,
        "mainstay_raft_disk_available_bytes",
        &[],
        "Free space on the disk of this server's Raft log, in bytes",
    ),
    of(
        Server,
        Gauge,
        "mainstay_raft_disk_slow",
        &[],
        "Whether the disk of this server is too slow for a leader, 0 or 1",
    ),
    of(
        Server,
        Histogram,
        "mainstay_raft_fsync_seconds",
        &[],
        "Time taken to sync Raft log entries to disk, in seconds",
    ),
    of(
        Server,
        Gauge,
        "mainstay_raft_last_log_index",
        &[],
        "Index of the last Raft log entry, in entries",
    ),
    of(Server, Gauge, "mainstay_raft_leader", &[], "Whether this server is the leader, 0 or 1"),
    of(
        Server,
        Gauge,
        "mainstay_raft_losses_tolerated",
        &[],
        "Additional server failures the cluster can tolerate without losing quorum (reported only by the leader), \
         in servers",
    ),
    of(Server, Gauge, "mainstay_raft_members", &["role"], "Servers of the cluster, in servers"),
    of(
        Server,
        Gauge,
        "mainstay_raft_older_keys_needed",
        &[],
        "Whether any data in this server's Raft log still needs an older key or is unencrypted, 0 or 1",
    ),
    of(
        Server,
        Gauge,
        "mainstay_raft_peer_lag_entries",
        &["peer"],
        "Replication lag of another server's disk (reported only by the leader), in entries",
    ),
    of(
        Server,
        Gauge,
        "mainstay_raft_storage_full",
        &[],
        "Whether this server's disk has no space left for the Raft log, 0 or 1",
    ),
    of(Server, Gauge, "mainstay_raft_term", &[], "The current Raft term, in elections"),
    of(
        State,
        Gauge,
        "mainstay_recovery_record_push_failed",
        &[],
        "Whether the recovery record of operators cannot be pushed to Git, 0 or 1",
    ),
    of(
        Agent,
        Counter,
        "mainstay_replication_divergences_total",
        &["namespace", "service", "pod"],
        "Times that a replica was found to respond differently from the others",
    ),
    of(
        Agent,
        Gauge,
        "mainstay_replication_lag_requests",
        &["namespace", "service", "pod"],
        "Ordered requests that a replica has yet to apply",
    ),
    of(
        Agent,
        Gauge,
        "mainstay_replication_leader",
        &["namespace", "service"],
        "1 if the node leads the Raft group of a replicated Service",
    ),
    of(
        Agent,
        Gauge,
        "mainstay_replication_log_bytes",
        &["namespace", "service"],
        "Size of the requests in the log, in bytes",
    ),
    of(
        Agent,
        Gauge,
        "mainstay_replication_sequence",
        &["namespace", "service"],
        "Sequence number of the last ordered request",
    ),
    of(
        Agent,
        Gauge,
        "mainstay_replication_stuck_sequence",
        &["namespace", "service"],
        "Sequence number of the request that crashes every replica, or 0",
    ),
    of(
        Agent,
        Gauge,
        "mainstay_replication_up",
        &["namespace", "service"],
        "1 if the node's member of a replicated Service has a quorum",
    ),
    of(
        State,
        Counter,
        "mainstay_reverts_total",
        &["reason"],
        "Commits rolled back after a failed rollout, in commits",
    ),
    of(
        State,
        Gauge,
        "mainstay_rollback_blocked",
        &["source", "commit", "object"],
        "A failed commit whose rollback needs a manual decision, with the object that blocks it, always 1",
    ),
    of(
        Server,
        Gauge,
        "mainstay_settings_mismatch",
        &["setting"],
        "Whether a setting of this server differs from the cluster's or cannot be used, 0 or 1",
    ),
    of(
        State,
        Gauge,
        "mainstay_source_commit_info",
        &["source", "commit"],
        "The applied commit of a source or unit, always 1",
    ),
    of(
        State,
        Gauge,
        "mainstay_source_commit_lag_seconds",
        &["source", "stage"],
        "`mainstay_commit_lag_seconds` for every source and unit, in seconds",
    ),
    of(
        State,
        Gauge,
        "mainstay_source_commit_problems",
        &["source"],
        "Problems in the latest commit of a source or unit, in problems",
    ),
    of(
        State,
        Gauge,
        "mainstay_source_commit_state",
        &["source", "state"],
        "Whether the latest commit of a source or unit is in the state, 0 or 1",
    ),
    of(
        State,
        Gauge,
        "mainstay_source_commit_waiting",
        &["source", "commit", "reason"],
        "A latest commit that lacks an input, such as a chart or a CRD, always 1",
    ),
    of(
        State,
        Gauge,
        "mainstay_source_divergence_commits",
        &["source"],
        "Commits seen at a source or unit after its applied commit, in commits",
    ),
    of(
        Server,
        Counter,
        "mainstay_source_fetches_total",
        &["result"],
        "Fetches from the remote, in fetches",
    ),
    of(
        State,
        Gauge,
        "mainstay_source_ready",
        &["source"],
        "Whether the remote is reachable, 0 or 1",
    ),
    of(
        State,
        Gauge,
        "mainstay_source_state",
        &["source", "state"],
        "Whether a source or unit is in the state that `mainstay status` shows, 0 or 1",
    ),
    of(
        State,
        Gauge,
        "mainstay_source_unpushed_commits",
        &["source"],
        "Commits applied but not yet pushed to the branch, in commits",
    ),
    of(State, Gauge, "mainstay_state_bytes", &[], "The size of all objects, in bytes"),
    of(
        Server,
        Gauge,
        "mainstay_state_quota_bytes",
        &[],
        "Total object size at which nothing new is stored, in bytes",
    ),
    of(State, Gauge, "mainstay_state_revision", &[], "Revision of the cluster state, in changes"),
    of(
        Server,
        Counter,
        "mainstay_survivors_total",
        &["result"],
        "Pods of the previous cluster reported by its nodes, by outcome (kept, let_go), in pods",
    ),
    of(
        Server,
        Gauge,
        "mainstay_survivors_waiting",
        &[],
        "Pods of the previous cluster that are awaiting a decision, in pods",
    ),
    of(
        State,
        Gauge,
        "mainstay_workload_down",
        &["kind", "namespace", "name"],
        "A workload that has fewer available pods than it needs, always 1",
    ),
];

/// The metric with this name.
pub fn metric(name: &str) -> Option<&'static Metric> {
    METRICS.iter().find(|metric| metric.name == name)
}

/// The text of `docs/reference/metrics.md`.
pub fn reference() -> String {
    let mut page = String::from(
        "# Metrics\n\nGenerated by `mainstay generate metrics`. Every server and every agent serves `GET \
         /metrics`.\nMetrics named as in kube-state-metrics and cAdvisor have the same meaning as there. To use \
         dashboards\nand alerts made for Flux or Argo CD, also scrape the corresponding path.\nAn agent's \
         `/metrics` also includes `kubelet_volume_stats_*` for its PVCs.\n",
    );
    let parts = [
        (State, "Cluster state (identical on every server)"),
        (Server, "Per server"),
        (Agent, "Per agent"),
        (Flux, "Flux metrics (each server, at `/metrics/flux`)"),
        (ArgoCd, "Argo CD metrics (each server, at `/metrics/argocd`)"),
        (Kubelet, "Kubelet metrics (each agent on its own port, `/metrics`)"),
        (Cadvisor, "cAdvisor metrics (each agent on its own port, `/metrics/cadvisor`)"),
        (Resource, "CPU and memory only (each agent on its own port, `/metrics/resource`)"),
        (Probes, "Probes (each agent on its own port, `/metrics/probes`)"),
    ];
    let all = || {
        let pages = [kubelet::KUBELET, kubelet::CADVISOR, kubelet::PROBES, kubelet::RESOURCE];
        std::iter::once(METRICS).chain(pages).flatten()
    };
    for (served, title) in parts {
        page += &format!(
            "\n## {title}\n\n| Metric | Type | Labels | Description |\n|---|---|---|---|\n"
        );
        for metric in all().filter(|m| m.served == served) {
            let kind = match metric.kind {
                Counter => "counter",
                Gauge => "gauge",
                Histogram => "histogram",
            };
            let labels = metric.labels.join(", ");
            page += &format!("| `{}` | {kind} | {labels} | {} |\n", metric.name, metric.help);
        }
    }
    page
}
