# Prometheus rules for a mainstay cluster.
groups:
  - name: mainstay
    rules:
      - alert: MainstayCommitRefused
        expr: max(mainstay_commit_state{state="Refused"}) == 1
        labels: { severity: warning }
        annotations:
          summary: The newest commit was refused; the one before it runs on
          description: "`mainstay status` names file, line and field of each problem."
      - alert: MainstayCommitDegraded
        expr: max(mainstay_commit_state{state="Degraded"}) == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: The newest commit is degraded; it runs, or its rollout failed and it is held
          description: "`mainstay status` and `mainstay why <object>` say what ails."
      - alert: MainstayCommitHeld
        expr: max(mainstay_commit_state{state="Held"}) == 1
        labels: { severity: info }
        annotations:
          summary: A freeze holds the newest commit; the one before it runs on
          description: "`mainstay status` says until when and why; `mainstay thaw` ends it."
      # The last values count, so that an outage of the servers neither ends nor raises this alert.
      - alert: MainstayCommitReverted
        expr: >-
          sum(max by (reason) (last_over_time(mainstay_reverts_total[1h])))
          > (sum(max by (reason) (last_over_time(mainstay_reverts_total[1d] offset 1h))) or vector(0))
        labels: { severity: warning }
        annotations:
          summary: The rollout of a commit failed in the last hour, and the cluster went back
          description: "`mainstay history` names it; the revert on the branch says why."
      - alert: MainstaySourceNotReady
        expr: min by (source) (mainstay_source_ready) == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The source {{ $labels.source }} does not answer; the cluster goes on with the last good commit"
      - alert: MainstayCommitsNotPushed
        expr: max by (source) (mainstay_source_unpushed_commits) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The source {{ $labels.source }} runs commits that are not on its branch"
          description: "A cluster that is rebuilt from the clone would lack them. `mainstay status` says why they are not pushed."
      - alert: MainstayNoLeader
        expr: sum(mainstay_raft_leader) == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: No server leads; nothing new is admitted or scheduled, what runs goes on
      - alert: MainstayNoServerMayBeLost
        expr: max(mainstay_raft_losses_tolerated) == 0 and max(mainstay_raft_members{role="voter"}) > 1
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: If one more server is lost, nothing can be written any more; what runs would go on
          description: >-
            `mainstay server list` says which does not answer. Start it, or let a new one join from its address;
            `mainstay server remove` takes out one that does not come back.
      - alert: MainstayDiskFull
        expr: max by (instance) (mainstay_raft_storage_full) == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The disk of the server {{ $labels.instance }} is full; it leads no more, and counts as lost"
          description: Free space in its data folder; it goes on by itself.
      - alert: MainstayDiskSlow
        expr: max by (instance) (mainstay_raft_disk_slow) == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The disk of the server {{ $labels.instance }} is slow; another server leads if one has a quicker disk"
          description: Half of its fsyncs take 0.3 s or more. Look for what else writes there, or for a disk that fails.
      - alert: MainstayStateNearlyFull
        expr: max(mainstay_state_bytes) > 0.8 * min(mainstay_state_quota_bytes)
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: The objects of the cluster have 80 % of the size that they may have; then nothing new is stored
          description: "`sort_desc(max by (kind) (mainstay_objects))` says which are many. Delete what is not needed."
      - alert: MainstayObjectTooLarge
        expr: max(mainstay_driver_oversized_objects) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: A controller cannot update an object, because the change exceeds the size of a log entry
          description: "`kubectl get events -A --field-selector reason=TooLarge` names the object. Make it smaller."
      - alert: MainstaySettingsMismatch
        expr: max by (instance, setting) (mainstay_settings_mismatch) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The setting {{ $labels.setting }} of the server {{ $labels.instance }} differs from the cluster's"
          description: "`kubectl get events -A --field-selector reason=SettingsMismatch` and the server's log say what to do."
      - alert: MainstayAuditEventsLost
        expr: sum by (instance) (increase(apiserver_audit_error_total[15m])) > 0
        labels: { severity: critical }
        annotations:
          summary: "The audit log of {{ $labels.instance }} has gaps; is its disk full or slow?"
      - alert: MainstayStatusNotWritten
        expr: max(mainstay_export_outbox_items) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: Status has waited for ten minutes to be written to Git
      - alert: MainstayNoticesNotTaken
        expr: sum(increase(mainstay_notify_deliveries_total{result=~"failed|dropped"}[15m])) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: A Git host or chat does not take what it is to be told of commits
          description: "The leader's log names the receiver and says why (`notice not taken`)."
      - alert: MainstayNodeNotReady
        expr: max by (node) (kube_node_status_condition{condition="Ready",status="true"}) == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "Node {{ $labels.node }} is not ready"
      - alert: MainstayEngineDown
        expr: mainstay_agent_docker_up == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The container engine of {{ $labels.instance }} does not answer; its containers run on"
      - alert: MainstayConnectionTableNearlyFull
        expr: mainstay_agent_conntrack_entries / (mainstay_agent_conntrack_limit != 0) > 0.8
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} will soon drop new connections"
          description: Raise `net.netfilter.nf_conntrack_max` there.
      - alert: MainstayDeploymentUnavailable
        expr: >-
          max by (namespace, deployment) (kube_deployment_status_replicas_available)
          < max by (namespace, deployment) (kube_deployment_spec_replicas)
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.deployment }} has fewer available pods than it should"
      - alert: MainstayContainerRestarts
        expr: >-
          max by (namespace, pod, container)
          (increase(kube_pod_container_status_restarts_total[15m])) > 3
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.pod }} ({{ $labels.container }}) is started again and again"
  - name: mainstay-machines
    rules:
      - alert: MainstayAllServersDown
        expr: absent(mainstay_raft_leader)
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: No server answers Prometheus; pods keep running, but nothing is admitted or scheduled
          description: Start the servers. Until then, the alerts about commits, workloads and nodes have no data.
      - alert: MainstayAgentDisconnected
        expr: mainstay_agent_session_up == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "The agent {{ $labels.instance }} reaches no server"
      - alert: MainstayNodePressure
        expr: >-
          max by (node, condition)
          (kube_node_status_condition{condition=~"DiskPressure|MemoryPressure|PIDPressure",status="true"}) == 1
        labels: { severity: critical }
        annotations:
          summary: "Node {{ $labels.node }} has {{ $labels.condition }} and evicts pods"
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
          description: Less than 20 % is free, or less than 10 % will be in four hours.
      - alert: MainstayServerDiskFillingUp
        expr: >-
          max by (instance) (
            mainstay_raft_disk_available_bytes < 2^30
            or predict_linear(mainstay_raft_disk_available_bytes[1h], 4 * 3600) < 0
          )
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The disk of the server {{ $labels.instance }} is filling up"
          description: Less than 1 GiB is free, or nothing will be in four hours.
  - name: mainstay-workloads
    rules:
      - alert: MainstayWorkloadDown
        expr: max by (kind, namespace, name) (mainstay_workload_down) == 1
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.kind }} {{ $labels.namespace }}/{{ $labels.name }} has fewer available pods than it needs"
          description: "`mainstay status` names the reason of its pod."
      - alert: MainstayStatefulSetUnavailable
        expr: >-
          max by (namespace, statefulset) (kube_statefulset_status_replicas_available)
          < max by (namespace, statefulset) (kube_statefulset_replicas)
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "StatefulSet {{ $labels.namespace }}/{{ $labels.statefulset }} has fewer available pods than it should"
      - alert: MainstayDaemonSetUnavailable
        expr: >-
          max by (namespace, daemonset) (kube_daemonset_status_number_available)
          < max by (namespace, daemonset) (kube_daemonset_status_desired_number_scheduled)
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "DaemonSet {{ $labels.namespace }}/{{ $labels.daemonset }} lacks an available pod on some nodes"
      - alert: MainstayJobFailed
        expr: >-
          max by (namespace, job_name) (kube_job_failed{condition="true"}) == 1
          unless on (namespace, job_name) kube_job_owner{owner_kind="CronJob"}
        labels: { severity: warning }
        annotations:
          summary: "Job {{ $labels.namespace }}/{{ $labels.job_name }} has failed"
          description: The alert ends when the Job is deleted or replaced.
      - alert: MainstayCronJobFailed
        expr: max by (namespace, name) (mainstay_object_unhealthy{kind="CronJob"}) == 1
        labels: { severity: warning }
        annotations:
          summary: "CronJob {{ $labels.namespace }}/{{ $labels.name }} has not succeeded since a run failed"
      - alert: MainstayClaimLost
        expr: >-
          max by (namespace, persistentvolumeclaim)
          (kube_persistentvolumeclaim_status_phase{phase="Lost"}) == 1
        labels: { severity: critical }
        annotations:
          summary: "The claim {{ $labels.namespace }}/{{ $labels.persistentvolumeclaim }} has lost its volume"
      - alert: MainstayClaimPending
        expr: >-
          max by (namespace, persistentvolumeclaim)
          (kube_persistentvolumeclaim_status_phase{phase="Pending"}) == 1
        for: 15m
        labels: { severity: info }
        annotations:
          summary: "The claim {{ $labels.namespace }}/{{ $labels.persistentvolumeclaim }} has no volume"
          description: Its events say why. A claim of the class `local` waits until a pod uses it.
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
          summary: "The claim {{ $labels.namespace }}/{{ $labels.persistentvolumeclaim }} is filling up"
          description: Less than 10 % is free, or nothing will be in four hours.
      - alert: MainstayRouteUnhealthy
        expr: >-
          max by (kind, namespace, name)
          (mainstay_object_unhealthy{kind=~"Ingress|Gateway|HTTPRoute|GRPCRoute"}) == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.kind }} {{ $labels.namespace }}/{{ $labels.name }} lacks a backend, an address or a usable certificate"
          description: "`mainstay status` says which."
