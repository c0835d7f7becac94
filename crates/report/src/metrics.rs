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
    /// What the kubelet says of probes.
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
        "Audit events that are not in the log, in events",
    ),
    of(Server, Counter, "apiserver_audit_event_total", &[], "Audit events, in events"),
    of(
        Server,
        Gauge,
        "apiserver_flowcontrol_current_executing_requests",
        LANE,
        "Requests being answered, in requests",
    ),
    of(
        Server,
        Gauge,
        "apiserver_flowcontrol_current_inqueue_requests",
        LANE,
        "Requests that wait for their turn, in requests",
    ),
    of(
        Server,
        Counter,
        "apiserver_flowcontrol_dispatched_requests_total",
        LANE,
        "Requests that had their turn, in requests",
    ),
    of(
        Server,
        Counter,
        "apiserver_flowcontrol_rejected_requests_total",
        &["flow_schema", "priority_level", "reason"],
        "Requests told to come back later, in requests",
    ),
    of(ArgoCd, Gauge, "argocd_app_info", APP, "A source the cluster follows, always 1"),
    of(
        ArgoCd,
        Counter,
        "argocd_app_sync_total",
        &["namespace", "name", "project", "dest_server", "phase", "dry_run"],
        "Commits that are over, by what became of them, in commits",
    ),
    of(Agent, Counter, "container_cpu_usage_seconds_total", CADVISOR, "CPU time used, in seconds"),
    of(Agent, Gauge, "container_memory_working_set_bytes", CADVISOR, "Memory in use, in bytes"),
    of(
        Flux,
        Histogram,
        "gotk_reconcile_duration_seconds",
        &["kind", "name", "namespace"],
        "From a commit seen to its end, in seconds",
    ),
    of(Flux, Gauge, "gotk_resource_info", TOOLKIT, "A source and what runs of it, always 1"),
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
    of(State, Gauge, "kube_cronjob_status_active", CRON_JOB, "Running, in Jobs"),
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
        "Nodes that lack an available pod, in nodes",
    ),
    of(
        State,
        Gauge,
        "kube_daemonset_status_observed_generation",
        DAEMON_SET,
        "Generation the controller has seen, in changes",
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
    of(State, Gauge, "kube_deployment_spec_replicas", DEPLOYMENT, "Wanted, in pods"),
    of(
        State,
        Gauge,
        "kube_deployment_status_observed_generation",
        DEPLOYMENT,
        "Generation the controller has seen, in changes",
    ),
    of(State, Gauge, "kube_deployment_status_replicas", DEPLOYMENT, "Existing, in pods"),
    of(State, Gauge, "kube_deployment_status_replicas_available", DEPLOYMENT, "Available, in pods"),
    of(State, Gauge, "kube_deployment_status_replicas_ready", DEPLOYMENT, "Ready, in pods"),
    of(
        State,
        Gauge,
        "kube_deployment_status_replicas_unavailable",
        DEPLOYMENT,
        "Unavailable, in pods",
    ),
    of(
        State,
        Gauge,
        "kube_deployment_status_replicas_updated",
        DEPLOYMENT,
        "Of the current template, in pods",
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
    of(State, Gauge, "kube_job_spec_parallelism", JOB, "Most pods that run at once, in pods"),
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
        "Failed, with the reason once the Job has failed, in pods",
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
        "Whether it takes no new pods, 0 or 1",
    ),
    of(
        State,
        Gauge,
        "kube_node_status_allocatable",
        RESOURCE,
        "What pods may ask for, in the unit of its label",
    ),
    of(
        State,
        Gauge,
        "kube_node_status_capacity",
        RESOURCE,
        "What the node has, in the unit of its label",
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
        "An access mode of the claim, always 1",
    ),
    of(
        State,
        Gauge,
        "kube_persistentvolumeclaim_info",
        &["namespace", "persistentvolumeclaim", "storageclass", "volumename", "volumemode"],
        "The claim exists, always 1",
    ),
    of(
        State,
        Gauge,
        "kube_persistentvolumeclaim_resource_requests_storage_bytes",
        CLAIM,
        "Requested, in bytes",
    ),
    of(
        State,
        Gauge,
        "kube_persistentvolumeclaim_status_phase",
        &["namespace", "persistentvolumeclaim", "phase"],
        "Whether the claim is in the phase, 0 or 1",
    ),
    of(
        State,
        Gauge,
        "kube_pod_container_resource_requests",
        &["namespace", "pod", "uid", "container", "node", "resource", "unit"],
        "Asked for, in the unit of its label",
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
        "Times the container was started again, in restarts",
    ),
    of(
        State,
        Gauge,
        "kube_pod_container_status_waiting_reason",
        &["namespace", "pod", "uid", "container", "reason"],
        "The container waits for the reason, always 1",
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
        "Whether readiness is what the label says, 0 or 1",
    ),
    of(State, Gauge, "kube_replicaset_spec_replicas", SET, "Wanted, in pods"),
    of(State, Gauge, "kube_replicaset_status_ready_replicas", SET, "Ready, in pods"),
    of(State, Gauge, "kube_replicaset_status_replicas", SET, "Existing, in pods"),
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
    of(State, Gauge, "kube_statefulset_replicas", STATEFUL_SET, "Wanted, in pods"),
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
        "Generation the controller has seen, in changes",
    ),
    of(State, Gauge, "kube_statefulset_status_replicas", STATEFUL_SET, "Existing, in pods"),
    of(
        State,
        Gauge,
        "kube_statefulset_status_replicas_available",
        STATEFUL_SET,
        "Available, in pods",
    ),
    of(
        State,
        Gauge,
        "kube_statefulset_status_replicas_current",
        STATEFUL_SET,
        "Of the current revision, in pods",
    ),
    of(State, Gauge, "kube_statefulset_status_replicas_ready", STATEFUL_SET, "Ready, in pods"),
    of(
        State,
        Gauge,
        "kube_statefulset_status_replicas_updated",
        STATEFUL_SET,
        "Of the update revision, in pods",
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
        "Most connections that the kernel tracks before it drops new ones, in entries",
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
        "Answers of the name server by their source (`cluster`, `cache`, `stale`: an old answer \
         while no resolver has a new one, `resolver`) and result (`found`, `missing`, `failed`), in \
         answers",
    ),
    of(
        Agent,
        Counter,
        "mainstay_agent_dns_resolver_failures_total",
        &[],
        "Questions that a resolver did not answer in time or refused, in questions",
    ),
    of(
        Agent,
        Counter,
        "mainstay_agent_docker_errors_total",
        &[],
        "Requests the engine refused or did not answer in time, in requests",
    ),
    of(Agent, Gauge, "mainstay_agent_docker_up", &[], "Whether the engine answers, 0 or 1"),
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
        "Requests from outside by the status of their answer, in requests",
    ),
    of(
        Agent,
        Counter,
        "mainstay_agent_ingress_response_seconds_total",
        &["namespace", "ingress", "service", "status"],
        "Time from requests from outside to the begin of their answers, in seconds",
    ),
    of(Agent, Gauge, "mainstay_agent_pods", &["state"], "Pods on the node, in pods"),
    of(
        Agent,
        Gauge,
        "mainstay_agent_reach",
        &["path"],
        "Other nodes by the path of pods' packets (`direct`, `tunnel`, `encrypted`), and those that are \
         not reached (`none`), in nodes",
    ),
    of(
        Agent,
        Counter,
        "mainstay_agent_refused_packets_total",
        &["namespace", "policy"],
        "Packets that NetworkPolicies refused, in packets",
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
        "Newest desired state that Service rules show, in revisions",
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
        "Requests with a token of an identity provider that counted or not, in requests",
    ),
    of(
        Server,
        Gauge,
        "mainstay_api_long_requests",
        &["class"],
        "Watches and streams that are open, in requests",
    ),
    of(Server, Counter, "mainstay_api_requests_total", &["code"], "Requests answered, in requests"),
    of(State, Gauge, "mainstay_build_info", &["version"], "The program that answers, always 1"),
    of(State, Gauge, "mainstay_commit_info", &["commit"], "The commit the cluster runs, always 1"),
    of(
        State,
        Gauge,
        "mainstay_commit_lag_seconds",
        &["stage"],
        "What the newest admitted commit needed (or needs so far) until it was seen, admitted, scheduled and running, each from the one before, and healthy from admitted, in seconds",
    ),
    of(State, Gauge, "mainstay_commit_objects", &["kind"], "Objects Git owns, in objects"),
    of(
        State,
        Gauge,
        "mainstay_commit_problems",
        &[],
        "What is wrong with the newest commit of the source, in problems",
    ),
    of(
        State,
        Gauge,
        "mainstay_commit_state",
        &["state"],
        "Whether the newest commit of the source is in the state, 0 or 1",
    ),
    of(
        State,
        Gauge,
        "mainstay_divergence_commits",
        &[],
        "Commits seen at the source after the one the cluster runs, in commits",
    ),
    of(
        Server,
        Counter,
        "mainstay_drift_corrections_total",
        &["kind"],
        "Objects made again that were deleted behind Git's back, in objects",
    ),
    of(
        Server,
        Gauge,
        "mainstay_driver_oversized_objects",
        &[],
        "Objects whose next change is too large for a log entry, in objects",
    ),
    of(
        Server,
        Gauge,
        "mainstay_driver_round_seconds",
        &[],
        "What the last round of the controllers took, in seconds",
    ),
    of(
        Server,
        Counter,
        "mainstay_driver_rounds_total",
        &[],
        "Rounds of the controllers, in rounds",
    ),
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
        "Changes the status branch does not show yet, in revisions",
    ),
    of(
        State,
        Gauge,
        "mainstay_export_outbox_items",
        &[],
        "What must still leave the cluster, in items",
    ),
    of(
        Server,
        Gauge,
        "mainstay_nodes_awaited",
        &[],
        "Nodes of the cluster before that a new one awaits, in nodes",
    ),
    of(
        Server,
        Counter,
        "mainstay_notify_deliveries_total",
        &["result"],
        "Notices of commits that were taken, failed or given up, in deliveries",
    ),
    of(
        State,
        Gauge,
        "mainstay_object_unhealthy",
        &["kind", "namespace", "name", "reason"],
        "An object that `mainstay status` names as not healthy, always 1",
    ),
    of(State, Gauge, "mainstay_objects", &["kind"], "Objects stored, in objects"),
    of(Server, Gauge, "mainstay_raft_applied_index", &[], "The last entry applied, in entries"),
    of(
        Server,
        Gauge,
        "mainstay_raft_disk_available_bytes",
        &[],
        "Free space on the disk of this server's log, in bytes",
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
        "What making entries durable took, in seconds",
    ),
    of(Server, Gauge, "mainstay_raft_last_log_index", &[], "The last entry in the log, in entries"),
    of(Server, Gauge, "mainstay_raft_leader", &[], "Whether this server leads, 0 or 1"),
    of(
        Server,
        Gauge,
        "mainstay_raft_losses_tolerated",
        &[],
        "How many more servers may be lost before nothing can be written; only the leader knows, in servers",
    ),
    of(Server, Gauge, "mainstay_raft_members", &["role"], "Servers of the cluster, in servers"),
    of(
        Server,
        Gauge,
        "mainstay_raft_older_keys_needed",
        &[],
        "Whether data of this server's log still needs an older key, or is not encrypted, 0 or 1",
    ),
    of(
        Server,
        Gauge,
        "mainstay_raft_peer_lag_entries",
        &["peer"],
        "How far another server's disk is behind; only the leader knows, in entries",
    ),
    of(
        Server,
        Gauge,
        "mainstay_raft_storage_full",
        &[],
        "Whether the disk of this server has no room for the log, 0 or 1",
    ),
    of(Server, Gauge, "mainstay_raft_term", &[], "The term, in elections"),
    of(
        State,
        Counter,
        "mainstay_reverts_total",
        &["reason"],
        "Commits rolled back after a failed rollout, in commits",
    ),
    of(
        Server,
        Gauge,
        "mainstay_settings_mismatch",
        &["setting"],
        "Whether a setting of this server differs from the cluster's or cannot be used, 0 or 1",
    ),
    of(
        Server,
        Counter,
        "mainstay_source_fetches_total",
        &["result"],
        "Looks at the remote, in fetches",
    ),
    of(State, Gauge, "mainstay_source_ready", &["source"], "Whether the remote answers, 0 or 1"),
    of(
        State,
        Gauge,
        "mainstay_source_unpushed_commits",
        &["source"],
        "Commits that are applied and not on the branch yet, in commits",
    ),
    of(State, Gauge, "mainstay_state_bytes", &[], "The size of all objects, in bytes"),
    of(
        Server,
        Gauge,
        "mainstay_state_quota_bytes",
        &[],
        "The size of all objects from which on nothing new is stored, in bytes",
    ),
    of(State, Gauge, "mainstay_state_revision", &[], "The revision of State, in changes"),
    of(
        Server,
        Counter,
        "mainstay_survivors_total",
        &["result"],
        "Pods of the cluster before that its nodes brought, by what became of them (kept, let_go), in pods",
    ),
    of(
        Server,
        Gauge,
        "mainstay_survivors_waiting",
        &[],
        "Pods of the cluster before for which nothing is decided yet, in pods",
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
        "# Metrics\n\nGenerated by `mainstay generate metrics`. Every server and every agent answers `GET /metrics`.\n\
         Names of kube-state-metrics and cAdvisor mean what they mean there. Flux's and Argo CD's names are\n\
         for dashboards and alerts made for those: whoever wants them scrapes their path as well.\n\
         An agent's `/metrics` also has the `kubelet_volume_stats_*` of its claims.\n",
    );
    let parts = [
        (State, "State (every server says the same)"),
        (Server, "Each server of itself"),
        (Agent, "Each agent of its node"),
        (Flux, "Flux's names (each server, at `/metrics/flux`)"),
        (ArgoCd, "Argo CD's names (each server, at `/metrics/argocd`)"),
        (Kubelet, "The kubelet's names (each agent at its own port, `/metrics`)"),
        (Cadvisor, "cAdvisor's names (each agent at its own port, `/metrics/cadvisor`)"),
        (Resource, "CPU and memory alone (each agent at its own port, `/metrics/resource`)"),
        (Probes, "Probes (each agent at its own port, `/metrics/probes`)"),
    ];
    let all = || {
        let pages = [kubelet::KUBELET, kubelet::CADVISOR, kubelet::PROBES, kubelet::RESOURCE];
        std::iter::once(METRICS).chain(pages).flatten()
    };
    for (served, title) in parts {
        page += &format!(
            "\n## {title}\n\n| Metric | Type | Labels | What it says |\n|---|---|---|---|\n"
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
