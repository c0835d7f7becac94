# Prometheus rules for a mainstay cluster.
groups:
  - name: mainstay
    rules:
      # A source with units has the worst state of its units, so it counts only while no unit is rejected.
      # Unlike sources, units have no mainstay_source_ready.
      - alert: MainstayCommitRefused
        expr: >-
          max by (source) (
            mainstay_source_commit_state{state="Refused"}
            or mainstay_source_state{state="Rejected"} unless on ()
              (mainstay_source_commit_state{state="Refused"} == 1 unless on (source) mainstay_source_ready)
          ) == 1
        labels: { severity: warning }
        annotations:
          summary: "The latest commit of {{ $labels.source }} was rejected; the last good commit stays applied"
          runbook: docs/operations/alerts.md#mainstaycommitrefused
          description: "`kubectl describe gitsource {{ $labels.source }}` shows the file, line and field of each problem."
      # The source's state keeps this firing after a commit that leaves the broken workload alone.
      # The sum drops sources with units, which have no commit state.
      # MainstayRollbackBlocked replaces this alert, except for main, where existing routes may rely on it.
      - alert: MainstayCommitDegraded
        expr: >-
          (
            max by (source) (mainstay_source_commit_state{state="Degraded"})
            + max by (source) (mainstay_source_state{state="Degraded"})
            unless on (source) mainstay_rollback_blocked{source!="main"}
          ) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Source {{ $labels.source }} is degraded; a rollout has failed, or a workload is down"
          runbook: docs/operations/alerts.md#mainstaycommitdegraded
          description: "Run `mainstay history --source {{ $labels.source }}`, `mainstay status` and `mainstay why <object>` to find the cause."
      - alert: MainstaySourceNotReady
        expr: min by (source) (mainstay_source_ready) == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Source {{ $labels.source }} is unreachable; the last good commit stays applied"
          runbook: docs/operations/alerts.md#mainstaysourcenotready
      - alert: MainstayCommitsNotPushed
        expr: max by (source) (mainstay_source_unpushed_commits) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Source {{ $labels.source }} has applied commits that are not pushed to its branch"
          runbook: docs/operations/alerts.md#mainstaycommitsnotpushed
          description: "A cluster rebuilt from the repository would be missing these commits. `mainstay status` shows why they are not pushed."
      - alert: MainstayRollbackBlocked
        expr: max by (source, commit, object) (mainstay_rollback_blocked) == 1
        labels: { severity: critical }
        annotations:
          summary: "The rollout of {{ $labels.commit }} in {{ $labels.source }} failed, and {{ or $labels.object \"an invalid revert\" }} prevents an automatic rollback"
          runbook: docs/operations/alerts.md#mainstayrollbackblocked
          description: "`mainstay rollback --failed {{ $labels.commit }} --source {{ $labels.source }}` reverts the commits at fault; add --dry-run to see the risks. If the revert has a conflict or is invalid, `mainstay status` shows the Git command."
      - alert: MainstayNoLeader
        expr: sum(mainstay_raft_leader) == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: The cluster has no leader; pods keep running, but no commits are applied and no pods are scheduled
          runbook: docs/operations/alerts.md#mainstaynoleader
      - alert: MainstayNoServerMayBeLost
        expr: max(mainstay_raft_losses_tolerated) == 0 and max(mainstay_raft_members{role="voter"}) > 1
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: One more server failure would lose quorum and block all writes; pods would keep running
          runbook: docs/operations/alerts.md#mainstaynoservermaybelost
          description: >-
            `mainstay server list` shows which server is unreachable. Start it, or join a new server from its address.
            Use `mainstay server remove` to remove a server that is permanently lost.
      - alert: MainstayDiskFull
        expr: max by (instance) (mainstay_raft_storage_full) == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The disk of server {{ $labels.instance }} is full; it cannot be the leader and is considered unavailable"
          runbook: docs/operations/alerts.md#mainstaydiskfull
          description: Free up space in its data directory. The server recovers automatically.
      - alert: MainstayDiskSlow
        expr: max by (instance) (mainstay_raft_disk_slow) == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The disk of server {{ $labels.instance }} is slow; leadership moves to a server with a faster disk, if there is one"
          runbook: docs/operations/alerts.md#mainstaydiskslow
          description: Half of its fsyncs take 0.3 s or more. Check for other processes writing to the disk, or for a failing disk.
      - alert: MainstayStateNearlyFull
        expr: max(mainstay_state_bytes) > 0.8 * min(mainstay_state_quota_bytes)
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: Cluster state exceeds 80% of its storage quota; at the quota, nothing new can be stored
          runbook: docs/operations/alerts.md#mainstaystatenearlyfull
          description: "`sort_desc(max by (kind) (mainstay_objects))` shows the object count by kind. Delete objects that you do not need."
      - alert: MainstayObjectTooLarge
        expr: max(mainstay_driver_oversized_objects) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: A controller cannot update an object, because the change exceeds the maximum size of a Raft log entry
          runbook: docs/operations/alerts.md#mainstayobjecttoolarge
          description: "`kubectl get events -A --field-selector reason=TooLarge` shows the object. Reduce its size."
      - alert: MainstaySettingsMismatch
        expr: max by (instance, setting) (mainstay_settings_mismatch) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Setting {{ $labels.setting }} on server {{ $labels.instance }} differs from the cluster's"
          runbook: docs/operations/alerts.md#mainstaysettingsmismatch
          description: "`kubectl get events -A --field-selector reason=SettingsMismatch` and the server's log show how to fix it."
      - alert: MainstayAuditEventsLost
        expr: sum by (instance) (increase(apiserver_audit_error_total[15m])) > 0
        labels: { severity: critical }
        annotations:
          summary: "The audit log of {{ $labels.instance }} is missing events; check whether its disk is full or slow"
          runbook: docs/operations/alerts.md#mainstayauditeventslost
      - alert: MainstayStatusNotWritten
        expr: max(mainstay_export_outbox_items) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: Status updates have been waiting to be written to Git for 10 minutes
          runbook: docs/operations/alerts.md#mainstaystatusnotwritten
      - alert: MainstayRecoveryRecordNotPushed
        expr: max(mainstay_recovery_record_push_failed) == 1
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: A cluster rebuilt from the repository would lack Secrets or PVCs of operators
          runbook: docs/operations/alerts.md#mainstayrecoveryrecordnotpushed
          description: "`mainstay status` shows why the branch mainstay/recovery is out of date."
      - alert: MainstayNoticesNotTaken
        expr: sum(increase(mainstay_notify_deliveries_total{result=~"failed|dropped"}[15m])) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Commit notifications to a Git host or chat service are failing
          runbook: docs/operations/alerts.md#mainstaynoticesnottaken
          description: "The leader's log shows the receiver and the error (`notice not taken`)."
      - alert: MainstayNodeNotReady
        expr: max by (node) (kube_node_status_condition{condition="Ready",status="true"}) == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "Node {{ $labels.node }} is not ready"
          runbook: docs/operations/alerts.md#mainstaynodenotready
      - alert: MainstayEngineDown
        expr: mainstay_agent_docker_up == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The container runtime on {{ $labels.instance }} is not responding; its containers keep running"
          runbook: docs/operations/alerts.md#mainstayenginedown
      - alert: MainstayConnectionTableNearlyFull
        expr: mainstay_agent_conntrack_entries / (mainstay_agent_conntrack_limit != 0) > 0.8
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "The conntrack table of {{ $labels.instance }} is nearly full; new connections will soon be dropped"
          runbook: docs/operations/alerts.md#mainstayconnectiontablenearlyfull
          description: Increase `net.netfilter.nf_conntrack_max` on that node.
      - alert: MainstayDeploymentUnavailable
        expr: >-
          max by (namespace, deployment) (kube_deployment_status_replicas_available)
          < max by (namespace, deployment) (kube_deployment_spec_replicas)
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Deployment {{ $labels.namespace }}/{{ $labels.deployment }} has fewer available pods than desired"
          runbook: docs/operations/alerts.md#mainstaydeploymentunavailable
      - alert: MainstayContainerRestarts
        expr: >-
          max by (namespace, pod, container)
          (increase(kube_pod_container_status_restarts_total[15m])
          or increase(kube_pod_init_container_status_restarts_total[15m])) > 3
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.pod }} ({{ $labels.container }}) is restarting frequently"
          runbook: docs/operations/alerts.md#mainstaycontainerrestarts
  - name: mainstay-commits
    rules:
      # A waiting commit is Held too. The state Unreachable hides which of the two it is, so the past decides.
      - alert: MainstayCommitHeld
        expr: >-
          max by (source) (mainstay_source_commit_state{state="Held"}) == 1
          and on (source) (
            mainstay_source_state{state="Frozen"} == 1
            or mainstay_source_state{state="Unreachable"} == 1
              unless on (source) last_over_time(mainstay_source_commit_waiting[1d])
          )
        labels: { severity: info }
        annotations:
          summary: "The latest commit of {{ $labels.source }} is blocked by a freeze; the last good commit stays applied"
          runbook: docs/operations/alerts.md#mainstaycommitheld
          description: "`mainstay status` shows the freeze's reason and end time; `mainstay thaw` lifts it."
      # Has no commit label, so that further pushes do not restart the 15 minutes.
      # A source with units counts only for its own dependsOn. A source that is waited for has its own alerts.
      - alert: MainstayCommitWaiting
        expr: >-
          max by (source, reason) (
            mainstay_source_commit_waiting and on (source) mainstay_source_commit_state
            or mainstay_source_commit_waiting{reason="DependencyNotReady"}
          ) == 1
        for: 15m
        labels:
          severity: '{{ if match "^(DependencyNotReady|WaitingForUnit)$" $labels.reason }}info{{ else }}warning{{ end }}'
        annotations:
          summary: "The latest commit of {{ $labels.source }} has been waiting for 15 minutes ({{ $labels.reason }}); the last good commit stays applied"
          runbook: docs/operations/alerts.md#mainstaycommitwaiting
          description: "`mainstay status` shows what is missing. Once it is there, the commit continues; `mainstay sync --source {{ $labels.source }}` retries at once."
      # Uses the last known values, so that a server outage neither resolves nor fires this alert.
      # The timestamp is that of the commit's first failure, so a series that is new in the last hour counts too.
      - alert: MainstayCommitReverted
        expr: >-
          max by (source, commit) (
            time() - last_over_time(mainstay_commit_reverted_timestamp_seconds[1h]) < 3600
            or last_over_time(mainstay_commit_reverted_timestamp_seconds[1h])
              unless on (source, commit) mainstay_commit_reverted_timestamp_seconds offset 1h
              and on (source) mainstay_source_state{state="Healthy"} offset 1h
          )
          unless on (source, commit) last_over_time(mainstay_rollback_blocked[1h])
        labels: { severity: warning }
        annotations:
          summary: "Commit {{ $labels.commit }} of {{ $labels.source }} was rolled back in the last hour because its rollout failed"
          runbook: docs/operations/alerts.md#mainstaycommitreverted
          description: "`mainstay history --source {{ $labels.source }}` shows the commit; the revert commit on the branch gives the reason."
  - name: mainstay-machines
    rules:
      - alert: MainstayAllServersDown
        expr: absent(mainstay_raft_leader)
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: Prometheus cannot reach any server; pods keep running, but no commits are applied and no pods are scheduled
          runbook: docs/operations/alerts.md#mainstayallserversdown
          description: Start the servers. Until then, the alerts about commits, workloads and nodes have no data.
      - alert: MainstayAgentDisconnected
        expr: mainstay_agent_session_up == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "Agent {{ $labels.instance }} cannot reach any server"
          runbook: docs/operations/alerts.md#mainstayagentdisconnected
      - alert: MainstayNodePressure
        expr: >-
          max by (node, condition)
          (kube_node_status_condition{condition=~"DiskPressure|MemoryPressure|PIDPressure",status="true"}) == 1
        labels: { severity: critical }
        annotations:
          summary: "Node {{ $labels.node }} has {{ $labels.condition }} and is evicting pods"
          runbook: docs/operations/alerts.md#mainstaynodepressure
      # By default, a node evicts pods below 10 % (nodefs) and 15 % (imagefs).
      - alert: MainstayNodeDiskFillingUp
        expr: >-
          max by (instance, disk) (
            mainstay_agent_disk_available_bytes / mainstay_agent_disk_capacity_bytes < 0.2
            or predict_linear(mainstay_agent_disk_available_bytes[1h], 4 * 3600)
              / mainstay_agent_disk_capacity_bytes < 0.1
              and mainstay_agent_disk_available_bytes / mainstay_agent_disk_capacity_bytes < 0.4
          )
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The {{ $labels.disk }} of {{ $labels.instance }} is filling up; the node will evict pods"
          runbook: docs/operations/alerts.md#mainstaynodediskfillingup
          description: Less than 20% is free, or less than 10% is predicted to be free in four hours.
      - alert: MainstayServerDiskFillingUp
        expr: >-
          max by (instance) (
            mainstay_raft_disk_available_bytes < 2^30
            or predict_linear(mainstay_raft_disk_available_bytes[1h], 4 * 3600) < 0
          )
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The disk of server {{ $labels.instance }} is filling up"
          runbook: docs/operations/alerts.md#mainstayserverdiskfillingup
          description: Less than 1 GiB is free, or it is predicted to be full in four hours.
  - name: mainstay-workloads
    rules:
      - alert: MainstayWorkloadDown
        expr: max by (kind, namespace, name) (mainstay_workload_down) == 1
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.kind }} {{ $labels.namespace }}/{{ $labels.name }} is unavailable"
          runbook: docs/operations/alerts.md#mainstayworkloaddown
          description: "A workload has fewer available pods than required, or a custom resource is not ready. `mainstay status` shows why."
      - alert: MainstayStatefulSetUnavailable
        expr: >-
          max by (namespace, statefulset) (kube_statefulset_status_replicas_available)
          < max by (namespace, statefulset) (kube_statefulset_replicas)
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "StatefulSet {{ $labels.namespace }}/{{ $labels.statefulset }} has fewer available pods than desired"
          runbook: docs/operations/alerts.md#mainstaystatefulsetunavailable
      - alert: MainstayDaemonSetUnavailable
        expr: >-
          max by (namespace, daemonset) (kube_daemonset_status_number_available)
          < max by (namespace, daemonset) (kube_daemonset_status_desired_number_scheduled)
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "DaemonSet {{ $labels.namespace }}/{{ $labels.daemonset }} has no available pod on some nodes"
          runbook: docs/operations/alerts.md#mainstaydaemonsetunavailable
      - alert: MainstayJobFailed
        expr: >-
          max by (namespace, job_name) (kube_job_failed{condition="true"}) == 1
          unless on (namespace, job_name) kube_job_owner{owner_kind="CronJob"}
        labels: { severity: warning }
        annotations:
          summary: "Job {{ $labels.namespace }}/{{ $labels.job_name }} has failed"
          runbook: docs/operations/alerts.md#mainstayjobfailed
          description: The alert resolves when the Job is deleted or replaced.
      - alert: MainstayCronJobFailed
        expr: max by (namespace, name) (mainstay_object_unhealthy{kind="CronJob"}) == 1
        labels: { severity: warning }
        annotations:
          summary: "CronJob {{ $labels.namespace }}/{{ $labels.name }} has not succeeded since its last failed run"
          runbook: docs/operations/alerts.md#mainstaycronjobfailed
      - alert: MainstayClaimLost
        expr: >-
          max by (namespace, persistentvolumeclaim)
          (kube_persistentvolumeclaim_status_phase{phase="Lost"}) == 1
        labels: { severity: critical }
        annotations:
          summary: "PVC {{ $labels.namespace }}/{{ $labels.persistentvolumeclaim }} has lost its volume"
          runbook: docs/operations/alerts.md#mainstayclaimlost
      - alert: MainstayClaimPending
        expr: >-
          max by (namespace, persistentvolumeclaim)
          (kube_persistentvolumeclaim_status_phase{phase="Pending"}) == 1
        for: 15m
        labels: { severity: info }
        annotations:
          summary: "PVC {{ $labels.namespace }}/{{ $labels.persistentvolumeclaim }} is not bound to a volume"
          runbook: docs/operations/alerts.md#mainstayclaimpending
          description: Check its events for the reason. A PVC of the storage class `local` stays pending until a pod uses it.
      - alert: MainstayClaimFillingUp
        expr: >-
          max by (namespace, persistentvolumeclaim) (
            kubelet_volume_stats_available_bytes / kubelet_volume_stats_capacity_bytes < 0.1
            or predict_linear(kubelet_volume_stats_available_bytes[1h], 4 * 3600) < 0
              and kubelet_volume_stats_available_bytes / kubelet_volume_stats_capacity_bytes < 0.4
          )
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "PVC {{ $labels.namespace }}/{{ $labels.persistentvolumeclaim }} is filling up"
          runbook: docs/operations/alerts.md#mainstayclaimfillingup
          description: Less than 10% is free, or it is predicted to be full in four hours.
      - alert: MainstayRouteUnhealthy
        expr: >-
          max by (kind, namespace, name)
          (mainstay_object_unhealthy{kind=~"Ingress|Gateway|HTTPRoute|GRPCRoute"}) == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.kind }} {{ $labels.namespace }}/{{ $labels.name }} is missing a backend, an address or a usable certificate"
          runbook: docs/operations/alerts.md#mainstayrouteunhealthy
          description: "Run `mainstay status` for details."
      - alert: MainstayReplicationNoQuorum
        expr: max by (namespace, service) (mainstay_replication_up) == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "Replicated Service {{ $labels.namespace }}/{{ $labels.service }} has no quorum"
          runbook: docs/operations/alerts.md#mainstayreplicationnoquorum
          description: Writes get 503. Run `mainstay replication status` to see its nodes.
      - alert: MainstayReplicationDiverged
        expr: max by (namespace, service, pod) (increase(mainstay_replication_divergences_total[1h])) > 0
        labels: { severity: warning }
        annotations:
          summary: "Pod {{ $labels.pod }} of {{ $labels.namespace }}/{{ $labels.service }} has responded differently from other replicas"
          runbook: docs/operations/alerts.md#mainstayreplicationdiverged
          description: Run `mainstay why` on the Service for the request.
      - alert: MainstayReplicationRequestStuck
        expr: max by (namespace, service) (mainstay_replication_stuck_sequence) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "A request crashes every replica of {{ $labels.namespace }}/{{ $labels.service }}"
          runbook: docs/operations/alerts.md#mainstayreplicationrequeststuck
          description: Fix the application, or run `mainstay replication skip`.
      - alert: MainstayReplicationLogNearlyFull
        expr: max by (namespace, service) (mainstay_replication_log_bytes) > 48 * 1024 * 1024
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The log of replicated Service {{ $labels.namespace }}/{{ $labels.service }} is more than 75% full"
          runbook: docs/operations/alerts.md#mainstayreplicationlognearlyfull
          description: Writes get 507 at 64 MiB. The Service needs a working snapshot path.
