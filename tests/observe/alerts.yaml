# The cases of `promtool test rules` for dashboards/rules.yaml. Each is named after its alert, and has
# a time at which the alert is silent and one at which it fires. One value is one minute.
rule_files: [../../dashboards/rules.yaml]
evaluation_interval: 1m
tests:
  # One alert for each source or unit, however many servers report it, and none for the unit's source.
  - name: MainstayCommitRefused
    interval: 1m
    input_series:
      - { series: 'mainstay_source_commit_state{instance="a",source="main",state="Refused"}', values: 0x4 1x20 }
      - { series: 'mainstay_source_commit_state{instance="b",source="main",state="Refused"}', values: 0x4 1x20 }
      - { series: 'mainstay_source_state{source="main",state="Rejected"}', values: 0x4 1x20 }
      - { series: 'mainstay_source_commit_state{source="shop",state="Refused"}', values: 0x25 }
      - { series: 'mainstay_source_commit_state{source="apps-web",state="Refused"}', values: 0x4 1x20 }
      - { series: 'mainstay_source_state{source="apps-web",state="Rejected"}', values: 0x4 1x20 }
      - { series: 'mainstay_source_state{source="apps",state="Rejected"}', values: 0x4 1x20 }
      - { series: 'mainstay_source_ready{source="main"}', values: 1x25 }
      - { series: 'mainstay_source_ready{source="shop"}', values: 1x25 }
      - { series: 'mainstay_source_ready{source="apps"}', values: 1x25 }
    promql_expr_test:
      - { eval_time: 4m, expr: 'ALERTS{alertname="MainstayCommitRefused",alertstate="firing"}' }
      - eval_time: 5m
        expr: 'ALERTS{alertname="MainstayCommitRefused",alertstate="firing"}'
        exp_samples:
          - labels: 'ALERTS{alertname="MainstayCommitRefused",alertstate="firing",severity="warning",source="main"}'
            value: 1
          - labels: 'ALERTS{alertname="MainstayCommitRefused",alertstate="firing",severity="warning",source="apps-web"}'
            value: 1
  # A source with units is itself rejected, for example for removing them.
  - name: MainstayCommitRefused
    interval: 1m
    input_series:
      - { series: 'mainstay_source_commit_state{source="apps-web",state="Refused"}', values: 0x25 }
      - { series: 'mainstay_source_state{source="apps",state="Rejected"}', values: 0x4 1x20 }
      - { series: 'mainstay_source_commit_state{source="shop",state="Refused"}', values: 0x4 1x20 }
      - { series: 'mainstay_source_ready{source="shop"}', values: 1x25 }
      - { series: 'mainstay_source_ready{source="apps"}', values: 1x25 }
    promql_expr_test:
      - { eval_time: 4m, expr: 'ALERTS{alertname="MainstayCommitRefused",alertstate="firing"}' }
      - eval_time: 5m
        expr: 'ALERTS{alertname="MainstayCommitRefused",alertstate="firing"}'
        exp_samples:
          - labels: 'ALERTS{alertname="MainstayCommitRefused",alertstate="firing",severity="warning",source="apps"}'
            value: 1
          - labels: 'ALERTS{alertname="MainstayCommitRefused",alertstate="firing",severity="warning",source="shop"}'
            value: 1
  # At 10m, main gets a commit that leaves the broken workload alone, and shop becomes unreachable.
  - name: MainstayCommitDegraded
    interval: 1m
    input_series:
      - { series: 'mainstay_source_commit_state{source="main",state="Degraded"}', values: 0x4 1x4 0x15 }
      - { series: 'mainstay_source_state{source="main",state="Degraded"}', values: 0x4 1x14 0x5 }
      - { series: 'mainstay_source_commit_state{source="shop",state="Degraded"}', values: 0x4 1x14 0x5 }
      - { series: 'mainstay_source_state{source="shop",state="Degraded"}', values: 0x4 1x4 0x15 }
      - { series: 'mainstay_source_commit_state{source="apps-web",state="Degraded"}', values: 0x4 1x4 0x15 }
      - { series: 'mainstay_source_state{source="apps-web",state="Degraded"}', values: 0x4 1x4 0x15 }
      - { series: 'mainstay_source_state{source="apps",state="Degraded"}', values: 0x4 1x4 0x15 }
    promql_expr_test:
      - { eval_time: 5m, expr: 'ALERTS{alertname="MainstayCommitDegraded",alertstate="firing"}' }
      - eval_time: 6m
        expr: 'ALERTS{alertname="MainstayCommitDegraded",alertstate="firing"}'
        exp_samples:
          - labels: 'ALERTS{alertname="MainstayCommitDegraded",alertstate="firing",severity="critical",source="main"}'
            value: 1
          - labels: 'ALERTS{alertname="MainstayCommitDegraded",alertstate="firing",severity="critical",source="shop"}'
            value: 1
          - labels: 'ALERTS{alertname="MainstayCommitDegraded",alertstate="firing",severity="critical",source="apps-web"}'
            value: 1
      - eval_time: 10m
        expr: 'ALERTS{alertname="MainstayCommitDegraded",alertstate="firing"}'
        exp_samples:
          - labels: 'ALERTS{alertname="MainstayCommitDegraded",alertstate="firing",severity="critical",source="main"}'
            value: 1
          - labels: 'ALERTS{alertname="MainstayCommitDegraded",alertstate="firing",severity="critical",source="shop"}'
            value: 1
      - { eval_time: 20m, expr: 'ALERTS{alertname="MainstayCommitDegraded",alertstate="firing"}' }
  # A blocked rollback has its own alert.
  - name: MainstayCommitDegraded
    interval: 1m
    input_series:
      - { series: 'mainstay_source_commit_state{source="main",state="Degraded"}', values: 0x4 1x20 }
      - { series: 'mainstay_source_state{source="main",state="Degraded"}', values: 0x4 1x20 }
      - { series: 'mainstay_source_commit_state{source="shop",state="Degraded"}', values: 0x4 1x20 }
      - { series: 'mainstay_source_state{source="shop",state="Degraded"}', values: 0x4 1x20 }
      - { series: 'mainstay_rollback_blocked{source="main",commit="1a2b3c4",object="Job.batch/shop/seed"}', values: _x5 1x20 }
      - { series: 'mainstay_rollback_blocked{source="shop",commit="1a2b3c4",object="Job.batch/shop/seed"}', values: _x5 1x20 }
    promql_expr_test:
      - eval_time: 6m
        expr: 'ALERTS{alertname="MainstayCommitDegraded",alertstate="firing"}'
        exp_samples:
          - labels: 'ALERTS{alertname="MainstayCommitDegraded",alertstate="firing",severity="critical",source="main"}'
            value: 1
  # main and apps-web are frozen, and shop waits. At 10m, main and shop become unreachable.
  - name: MainstayCommitHeld
    interval: 1m
    input_series:
      - { series: 'mainstay_source_commit_state{source="main",state="Held"}', values: 0x4 1x20 }
      - { series: 'mainstay_source_state{source="main",state="Frozen"}', values: 0x4 1x4 0x15 }
      - { series: 'mainstay_source_state{source="main",state="Unreachable"}', values: 0x9 1x15 }
      - { series: 'mainstay_source_commit_state{source="shop",state="Held"}', values: 0x4 1x20 }
      - { series: 'mainstay_source_state{source="shop",state="Frozen"}', values: 0x25 }
      - { series: 'mainstay_source_state{source="shop",state="Unreachable"}', values: 0x9 1x15 }
      - { series: 'mainstay_source_commit_waiting{source="shop",commit="1a2b3c4",reason="WaitingForCRD"}', values: _x5 1x4 stale }
      - { series: 'mainstay_source_commit_state{source="apps-web",state="Held"}', values: 0x4 1x20 }
      - { series: 'mainstay_source_state{source="apps-web",state="Frozen"}', values: 0x4 1x20 }
      - { series: 'mainstay_source_state{source="apps",state="Frozen"}', values: 0x4 1x20 }
    promql_expr_test:
      - { eval_time: 4m, expr: 'ALERTS{alertname="MainstayCommitHeld",alertstate="firing"}' }
      - eval_time: 5m
        expr: 'ALERTS{alertname="MainstayCommitHeld",alertstate="firing"}'
        exp_samples:
          - labels: 'ALERTS{alertname="MainstayCommitHeld",alertstate="firing",severity="info",source="main"}'
            value: 1
          - labels: 'ALERTS{alertname="MainstayCommitHeld",alertstate="firing",severity="info",source="apps-web"}'
            value: 1
      - eval_time: 20m
        expr: 'ALERTS{alertname="MainstayCommitHeld",alertstate="firing"}'
        exp_samples:
          - labels: 'ALERTS{alertname="MainstayCommitHeld",alertstate="firing",severity="info",source="main"}'
            value: 1
          - labels: 'ALERTS{alertname="MainstayCommitHeld",alertstate="firing",severity="info",source="apps-web"}'
            value: 1
  # apps-web gets a second commit, shop's chart arrives in time, and late, which has units, has a dependsOn.
  - name: MainstayCommitWaiting
    interval: 1m
    input_series:
      - { series: 'mainstay_source_commit_state{source="apps-web",state="Held"}', values: 0x4 1x19 0x5 }
      - { series: 'mainstay_source_commit_waiting{source="apps-web",commit="1a2b3c4",reason="WaitingForCRD"}', values: _x5 1x4 stale }
      - { series: 'mainstay_source_commit_waiting{source="apps-web",commit="5d6e7f8",reason="WaitingForCRD"}', values: _x10 1x14 stale }
      - { series: 'mainstay_source_commit_waiting{source="apps",commit="1a2b3c4",reason="UnitsNotReady"}', values: _x5 1x19 stale }
      - { series: 'mainstay_source_commit_state{source="shop",state="Held"}', values: 0x4 1x9 0x15 }
      - { series: 'mainstay_source_commit_waiting{source="shop",commit="1a2b3c4",reason="WaitingForChart"}', values: _x5 1x9 stale }
      - { series: 'mainstay_source_commit_waiting{source="late",commit="1a2b3c4",reason="DependencyNotReady"}', values: _x5 1x19 stale }
    promql_expr_test:
      - { eval_time: 19m, expr: 'ALERTS{alertname="MainstayCommitWaiting",alertstate="firing"}' }
      - eval_time: 20m
        expr: 'ALERTS{alertname="MainstayCommitWaiting",alertstate="firing"}'
        exp_samples:
          - labels: 'ALERTS{alertname="MainstayCommitWaiting",alertstate="firing",severity="warning",source="apps-web",reason="WaitingForCRD"}'
            value: 1
          - labels: 'ALERTS{alertname="MainstayCommitWaiting",alertstate="firing",severity="info",source="late",reason="DependencyNotReady"}'
            value: 1
      - { eval_time: 25m, expr: 'ALERTS{alertname="MainstayCommitWaiting",alertstate="firing"}' }
  # shop is rolled back at 70m, and the servers are down from 75m to 90m. main's rollback is older.
  - name: MainstayCommitReverted
    interval: 1m
    input_series:
      - { series: 'mainstay_commit_reverted_timestamp_seconds{source="main",commit="5d6e7f8",reason="DeadlineExceeded"}', values: -7200x74 stale _x15 -7200x120 }
      - { series: 'mainstay_source_state{source="main",state="Healthy"}', values: 1x74 stale _x15 1x120 }
      - { series: 'mainstay_commit_reverted_timestamp_seconds{source="shop",commit="1a2b3c4",reason="DeadlineExceeded"}', values: _x70 4200x4 stale _x15 4200x120 }
      - { series: 'mainstay_source_state{source="shop",state="Healthy"}', values: 1x74 stale _x15 1x120 }
    promql_expr_test:
      - { eval_time: 1m, expr: 'ALERTS{alertname="MainstayCommitReverted",alertstate="firing"}' }
      - { eval_time: 69m, expr: 'ALERTS{alertname="MainstayCommitReverted",alertstate="firing"}' }
      - eval_time: 70m
        expr: 'ALERTS{alertname="MainstayCommitReverted",alertstate="firing"}'
        exp_samples:
          - labels: 'ALERTS{alertname="MainstayCommitReverted",alertstate="firing",severity="warning",source="shop",commit="1a2b3c4"}'
            value: 1
      - eval_time: 85m
        expr: 'ALERTS{alertname="MainstayCommitReverted",alertstate="firing"}'
        exp_samples:
          - labels: 'ALERTS{alertname="MainstayCommitReverted",alertstate="firing",severity="warning",source="shop",commit="1a2b3c4"}'
            value: 1
      - eval_time: 129m
        expr: 'ALERTS{alertname="MainstayCommitReverted",alertstate="firing"}'
        exp_samples:
          - labels: 'ALERTS{alertname="MainstayCommitReverted",alertstate="firing",severity="warning",source="shop",commit="1a2b3c4"}'
            value: 1
      - { eval_time: 131m, expr: 'ALERTS{alertname="MainstayCommitReverted",alertstate="firing"}' }
      - { eval_time: 145m, expr: 'ALERTS{alertname="MainstayCommitReverted",alertstate="firing"}' }
      - { eval_time: 155m, expr: 'ALERTS{alertname="MainstayCommitReverted",alertstate="firing"}' }
    alert_rule_test:
      - eval_time: 70m
        alertname: MainstayCommitReverted
        exp_alerts:
          - exp_labels: { severity: warning, source: shop, commit: 1a2b3c4 }
            exp_annotations:
              summary: Commit 1a2b3c4 of shop was rolled back in the last hour because its rollout failed
              runbook: docs/operations/alerts.md#mainstaycommitreverted
              description: "`mainstay history --source shop` shows the commit; the revert commit on the branch gives the reason."
  # shop is rolled back long after it first failed. bank's rollback turns out to be blocked.
  - name: MainstayCommitReverted
    interval: 1m
    input_series:
      - { series: 'mainstay_commit_reverted_timestamp_seconds{source="shop",commit="1a2b3c4",reason="DeadlineExceeded"}', values: _x70 60x80 }
      - { series: 'mainstay_source_state{source="shop",state="Healthy"}', values: 0x150 }
      - { series: 'mainstay_commit_reverted_timestamp_seconds{source="bank",commit="5d6e7f8",reason="DeadlineExceeded"}', values: _x70 4200 stale }
      - { series: 'mainstay_rollback_blocked{source="bank",commit="5d6e7f8",object="Job.batch/shop/seed"}', values: _x71 1x9 stale }
    promql_expr_test:
      - { eval_time: 69m, expr: 'ALERTS{alertname="MainstayCommitReverted",alertstate="firing"}' }
      - eval_time: 71m
        expr: 'ALERTS{alertname="MainstayCommitReverted",alertstate="firing"}'
        exp_samples:
          - labels: 'ALERTS{alertname="MainstayCommitReverted",alertstate="firing",severity="warning",source="shop",commit="1a2b3c4"}'
            value: 1
      - eval_time: 100m
        expr: 'ALERTS{alertname="MainstayCommitReverted",alertstate="firing"}'
        exp_samples:
          - labels: 'ALERTS{alertname="MainstayCommitReverted",alertstate="firing",severity="warning",source="shop",commit="1a2b3c4"}'
            value: 1
      - { eval_time: 131m, expr: 'ALERTS{alertname="MainstayCommitReverted",alertstate="firing"}' }
  - name: MainstayObjectTooLarge
    interval: 1m
    input_series:
      - { series: mainstay_driver_oversized_objects, values: 0x4 1x20 }
    promql_expr_test:
      - { eval_time: 9m, expr: 'ALERTS{alertname="MainstayObjectTooLarge",alertstate="firing"}' }
      - eval_time: 10m
        expr: 'ALERTS{alertname="MainstayObjectTooLarge",alertstate="firing"}'
        exp_samples:
          - labels: 'ALERTS{alertname="MainstayObjectTooLarge",alertstate="firing",severity="warning"}'
            value: 1
  - name: MainstaySettingsMismatch
    interval: 1m
    input_series:
      - { series: 'mainstay_settings_mismatch{instance="s1",setting="source"}', values: 0x4 1x20 }
    promql_expr_test:
      - { eval_time: 19m, expr: 'ALERTS{alertname="MainstaySettingsMismatch",alertstate="firing"}' }
      - eval_time: 20m
        expr: 'ALERTS{alertname="MainstaySettingsMismatch",alertstate="firing"}'
        exp_samples:
          - labels: 'ALERTS{alertname="MainstaySettingsMismatch",alertstate="firing",instance="s1",setting="source",severity="warning"}'
            value: 1
  - name: MainstaySourceNotReady
    interval: 1m
    input_series:
      - { series: 'mainstay_source_ready{source="main"}', values: 1x4 0x20 }
    promql_expr_test:
      - { eval_time: 9m, expr: 'ALERTS{alertname="MainstaySourceNotReady",alertstate="firing"}' }
      - eval_time: 10m
        expr: 'ALERTS{alertname="MainstaySourceNotReady",alertstate="firing"}'
        exp_samples:
          - labels: 'ALERTS{alertname="MainstaySourceNotReady",alertstate="firing",severity="warning",source="main"}'
            value: 1
  - name: MainstayCommitsNotPushed
    interval: 1m
    input_series:
      - { series: 'mainstay_source_unpushed_commits{source="main"}', values: 0x4 2x20 }
    promql_expr_test:
      - { eval_time: 19m, expr: 'ALERTS{alertname="MainstayCommitsNotPushed",alertstate="firing"}' }
      - eval_time: 20m
        expr: 'ALERTS{alertname="MainstayCommitsNotPushed",alertstate="firing"}'
        exp_samples:
          - labels: 'ALERTS{alertname="MainstayCommitsNotPushed",alertstate="firing",severity="warning",source="main"}'
            value: 1
  - name: MainstayRollbackBlocked
    interval: 1m
    input_series:
      - { series: 'mainstay_rollback_blocked{source="shop",commit="1a2b3c4",object="Job.batch/shop/seed"}', values: _x4 1x5 }
    promql_expr_test:
      - { eval_time: 3m, expr: 'ALERTS{alertname="MainstayRollbackBlocked",alertstate="firing"}' }
      - eval_time: 6m
        expr: 'ALERTS{alertname="MainstayRollbackBlocked",alertstate="firing"}'
        exp_samples:
          - labels: 'ALERTS{alertname="MainstayRollbackBlocked",alertstate="firing",severity="critical",source="shop",commit="1a2b3c4",object="Job.batch/shop/seed"}'
            value: 1
    alert_rule_test:
      - eval_time: 6m
        alertname: MainstayRollbackBlocked
        exp_alerts:
          - exp_labels: { severity: critical, source: shop, commit: 1a2b3c4, object: Job.batch/shop/seed }
            exp_annotations:
              summary: The rollout of 1a2b3c4 in shop failed, and Job.batch/shop/seed prevents an automatic rollback
              runbook: docs/operations/alerts.md#mainstayrollbackblocked
              description: "`mainstay rollback --failed 1a2b3c4 --source shop` reverts the commits at fault; add --dry-run to see the risks. If the revert has a conflict or is invalid, `mainstay status` shows the Git command."
  - name: MainstayNoLeader
    interval: 1m
    input_series:
      - { series: 'mainstay_raft_leader{instance="a"}', values: 1x4 0x20 }
      - { series: 'mainstay_raft_leader{instance="b"}', values: 0x25 }
    promql_expr_test:
      - { eval_time: 5m, expr: 'ALERTS{alertname="MainstayNoLeader",alertstate="firing"}' }
      - eval_time: 6m
        expr: 'ALERTS{alertname="MainstayNoLeader",alertstate="firing"}'
        exp_samples:
          - labels: 'ALERTS{alertname="MainstayNoLeader",alertstate="firing",severity="critical"}'
            value: 1
  - name: MainstayNoServerMayBeLost
    interval: 1m
    input_series:
      - { series: 'mainstay_raft_losses_tolerated', values: 0x9 1x4 0x10 }
      - { series: 'mainstay_raft_members{role="voter"}', values: 1x9 3x15 }
    promql_expr_test:
      - { eval_time: 9m, expr: 'ALERTS{alertname="MainstayNoServerMayBeLost",alertstate="firing"}' }
      - { eval_time: 19m, expr: 'ALERTS{alertname="MainstayNoServerMayBeLost",alertstate="firing"}' }
      - eval_time: 20m
        expr: 'ALERTS{alertname="MainstayNoServerMayBeLost",alertstate="firing"}'
        exp_samples:
          - labels: 'ALERTS{alertname="MainstayNoServerMayBeLost",alertstate="firing",severity="critical"}'
            value: 1
  - name: MainstayDiskFull
    interval: 1m
    input_series:
      - { series: 'mainstay_raft_storage_full{instance="a"}', values: 0x4 1x20 }
    promql_expr_test:
      - { eval_time: 5m, expr: 'ALERTS{alertname="MainstayDiskFull",alertstate="firing"}' }
      - eval_time: 6m
        expr: 'ALERTS{alertname="MainstayDiskFull",alertstate="firing"}'
        exp_samples:
          - labels: 'ALERTS{alertname="MainstayDiskFull",alertstate="firing",severity="critical",instance="a"}'
            value: 1
  - name: MainstayDiskSlow
    interval: 1m
    input_series:
      - { series: 'mainstay_raft_disk_slow{instance="a"}', values: 0x4 1x20 }
    promql_expr_test:
      - { eval_time: 14m, expr: 'ALERTS{alertname="MainstayDiskSlow",alertstate="firing"}' }
      - eval_time: 15m
        expr: 'ALERTS{alertname="MainstayDiskSlow",alertstate="firing"}'
        exp_samples:
          - labels: 'ALERTS{alertname="MainstayDiskSlow",alertstate="firing",severity="warning",instance="a"}'
            value: 1
  - name: MainstayStateNearlyFull
    interval: 1m
    input_series:
      - { series: 'mainstay_state_bytes', values: 79x4 81x20 }
      - { series: 'mainstay_state_quota_bytes', values: 100x25 }
    promql_expr_test:
      - { eval_time: 14m, expr: 'ALERTS{alertname="MainstayStateNearlyFull",alertstate="firing"}' }
      - eval_time: 15m
        expr: 'ALERTS{alertname="MainstayStateNearlyFull",alertstate="firing"}'
        exp_samples:
          - labels: 'ALERTS{alertname="MainstayStateNearlyFull",alertstate="firing",severity="warning"}'
            value: 1
  - name: MainstayAuditEventsLost
    interval: 1m
    input_series:
      - { series: 'apiserver_audit_error_total{instance="a",plugin="log"}', values: 0x4 1x25 }
    promql_expr_test:
      - { eval_time: 4m, expr: 'ALERTS{alertname="MainstayAuditEventsLost",alertstate="firing"}' }
      - eval_time: 5m
        expr: 'ALERTS{alertname="MainstayAuditEventsLost",alertstate="firing"}'
        exp_samples:
          - labels: 'ALERTS{alertname="MainstayAuditEventsLost",alertstate="firing",severity="critical",instance="a"}'
            value: 1
      - { eval_time: 25m, expr: 'ALERTS{alertname="MainstayAuditEventsLost",alertstate="firing"}' }
  - name: MainstayStatusNotWritten
    interval: 1m
    input_series:
      - { series: 'mainstay_export_outbox_items', values: 0x4 2x20 }
    promql_expr_test:
      - { eval_time: 14m, expr: 'ALERTS{alertname="MainstayStatusNotWritten",alertstate="firing"}' }
      - eval_time: 15m
        expr: 'ALERTS{alertname="MainstayStatusNotWritten",alertstate="firing"}'
        exp_samples:
          - labels: 'ALERTS{alertname="MainstayStatusNotWritten",alertstate="firing",severity="warning"}'
            value: 1
  - name: MainstayRecoveryRecordNotPushed
    interval: 1m
    input_series:
      - { series: mainstay_recovery_record_push_failed, values: 0x4 1x20 }
    promql_expr_test:
      - { eval_time: 19m, expr: 'ALERTS{alertname="MainstayRecoveryRecordNotPushed",alertstate="firing"}' }
      - eval_time: 20m
        expr: 'ALERTS{alertname="MainstayRecoveryRecordNotPushed",alertstate="firing"}'
        exp_samples:
          - labels: 'ALERTS{alertname="MainstayRecoveryRecordNotPushed",alertstate="firing",severity="warning"}'
            value: 1
  - name: MainstayNoticesNotTaken
    interval: 1m
    input_series:
      - { series: 'mainstay_notify_deliveries_total{result="failed"}', values: 0x4 1x20 }
      - { series: 'mainstay_notify_deliveries_total{result="done"}', values: 0+1x25 }
    promql_expr_test:
      - { eval_time: 9m, expr: 'ALERTS{alertname="MainstayNoticesNotTaken",alertstate="firing"}' }
      - eval_time: 10m
        expr: 'ALERTS{alertname="MainstayNoticesNotTaken",alertstate="firing"}'
        exp_samples:
          - labels: 'ALERTS{alertname="MainstayNoticesNotTaken",alertstate="firing",severity="warning"}'
            value: 1
  - name: MainstayNodeNotReady
    interval: 1m
    input_series:
      - { series: 'kube_node_status_condition{node="n1",condition="Ready",status="true"}', values: 1x4 0x20 }
    promql_expr_test:
      - { eval_time: 6m, expr: 'ALERTS{alertname="MainstayNodeNotReady",alertstate="firing"}' }
      - eval_time: 7m
        expr: 'ALERTS{alertname="MainstayNodeNotReady",alertstate="firing"}'
        exp_samples:
          - labels: 'ALERTS{alertname="MainstayNodeNotReady",alertstate="firing",severity="critical",node="n1"}'
            value: 1
  - name: MainstayEngineDown
    interval: 1m
    input_series:
      - { series: 'mainstay_agent_docker_up{instance="a"}', values: 1x4 0x20 }
    promql_expr_test:
      - { eval_time: 5m, expr: 'ALERTS{alertname="MainstayEngineDown",alertstate="firing"}' }
      - eval_time: 6m
        expr: 'ALERTS{alertname="MainstayEngineDown",alertstate="firing"}'
        exp_samples:
          - labels: 'ALERTS{alertname="MainstayEngineDown",alertstate="firing",severity="critical",instance="a"}'
            value: 1
  - name: MainstayConnectionTableNearlyFull
    interval: 1m
    input_series:
      - { series: 'mainstay_agent_conntrack_entries{instance="a"}', values: 79x4 81x20 }
      - { series: 'mainstay_agent_conntrack_limit{instance="a"}', values: 100x25 }
      - { series: 'mainstay_agent_conntrack_entries{instance="b"}', values: 5x25 }
      - { series: 'mainstay_agent_conntrack_limit{instance="b"}', values: 0x25 }
    promql_expr_test:
      - { eval_time: 6m, expr: 'ALERTS{alertname="MainstayConnectionTableNearlyFull",alertstate="firing"}' }
      - eval_time: 7m
        expr: 'ALERTS{alertname="MainstayConnectionTableNearlyFull",alertstate="firing"}'
        exp_samples:
          - labels: 'ALERTS{alertname="MainstayConnectionTableNearlyFull",alertstate="firing",severity="warning",instance="a"}'
            value: 1
  - name: MainstayDeploymentUnavailable
    interval: 1m
    input_series:
      - { series: 'kube_deployment_status_replicas_available{namespace="shop",deployment="app"}', values: 2x4 1x20 }
      - { series: 'kube_deployment_spec_replicas{namespace="shop",deployment="app"}', values: 2x25 }
    promql_expr_test:
      - { eval_time: 14m, expr: 'ALERTS{alertname="MainstayDeploymentUnavailable",alertstate="firing"}' }
      - eval_time: 15m
        expr: 'ALERTS{alertname="MainstayDeploymentUnavailable",alertstate="firing"}'
        exp_samples:
          - labels: 'ALERTS{alertname="MainstayDeploymentUnavailable",alertstate="firing",severity="warning",namespace="shop",deployment="app"}'
            value: 1
  - name: MainstayStatefulSetUnavailable
    interval: 1m
    input_series:
      - { series: 'kube_statefulset_status_replicas_available{namespace="shop",statefulset="app"}', values: 2x4 1x20 }
      - { series: 'kube_statefulset_replicas{namespace="shop",statefulset="app"}', values: 2x25 }
    promql_expr_test:
      - { eval_time: 14m, expr: 'ALERTS{alertname="MainstayStatefulSetUnavailable",alertstate="firing"}' }
      - eval_time: 15m
        expr: 'ALERTS{alertname="MainstayStatefulSetUnavailable",alertstate="firing"}'
        exp_samples:
          - labels: 'ALERTS{alertname="MainstayStatefulSetUnavailable",alertstate="firing",severity="warning",namespace="shop",statefulset="app"}'
            value: 1
  - name: MainstayDaemonSetUnavailable
    interval: 1m
    input_series:
      - { series: 'kube_daemonset_status_number_available{namespace="shop",daemonset="app"}', values: 2x4 1x20 }
      - { series: 'kube_daemonset_status_desired_number_scheduled{namespace="shop",daemonset="app"}', values: 2x25 }
    promql_expr_test:
      - { eval_time: 14m, expr: 'ALERTS{alertname="MainstayDaemonSetUnavailable",alertstate="firing"}' }
      - eval_time: 15m
        expr: 'ALERTS{alertname="MainstayDaemonSetUnavailable",alertstate="firing"}'
        exp_samples:
          - labels: 'ALERTS{alertname="MainstayDaemonSetUnavailable",alertstate="firing",severity="warning",namespace="shop",daemonset="app"}'
            value: 1
  - name: MainstayContainerRestarts
    interval: 1m
    input_series:
      - { series: 'kube_pod_container_status_restarts_total{namespace="shop",pod="web-1",container="main"}', values: 0x14 1x4 2+1x10 }
      - { series: 'kube_pod_init_container_status_restarts_total{namespace="shop",pod="web-1",container="proxy"}', values: 0x14 1x4 2+1x10 }
    promql_expr_test:
      - { eval_time: 19m, expr: 'ALERTS{alertname="MainstayContainerRestarts",alertstate="firing"}' }
      - eval_time: 23m
        expr: 'ALERTS{alertname="MainstayContainerRestarts",alertstate="firing"}'
        exp_samples:
          - labels: 'ALERTS{alertname="MainstayContainerRestarts",alertstate="firing",severity="warning",namespace="shop",pod="web-1",container="main"}'
            value: 1
          - labels: 'ALERTS{alertname="MainstayContainerRestarts",alertstate="firing",severity="warning",namespace="shop",pod="web-1",container="proxy"}'
            value: 1
  - name: MainstayAllServersDown
    interval: 1m
    input_series:
      - { series: 'mainstay_raft_leader{instance="a"}', values: 1x2 stale }
      - { series: 'mainstay_raft_leader{instance="b"}', values: 0x9 stale _x4 1x5 }
    promql_expr_test:
      - { eval_time: 9m, expr: 'ALERTS{alertname="MainstayAllServersDown",alertstate="firing"}' }
      - eval_time: 11m
        expr: 'ALERTS{alertname="MainstayAllServersDown",alertstate="firing"}'
        exp_samples:
          - labels: 'ALERTS{alertname="MainstayAllServersDown",alertstate="firing",severity="critical"}'
            value: 1
      - { eval_time: 16m, expr: 'ALERTS{alertname="MainstayAllServersDown",alertstate="firing"}' }
  - name: MainstayAgentDisconnected
    interval: 1m
    input_series:
      - { series: 'mainstay_agent_session_up{instance="a"}', values: 1x4 0x20 }
    promql_expr_test:
      - { eval_time: 6m, expr: 'ALERTS{alertname="MainstayAgentDisconnected",alertstate="firing"}' }
      - eval_time: 7m
        expr: 'ALERTS{alertname="MainstayAgentDisconnected",alertstate="firing"}'
        exp_samples:
          - labels: 'ALERTS{alertname="MainstayAgentDisconnected",alertstate="firing",severity="warning",instance="a"}'
            value: 1
  - name: MainstayNodePressure
    interval: 1m
    input_series:
      - { series: 'kube_node_status_condition{node="n1",condition="DiskPressure",status="true"}', values: 0x4 1x20 }
      - { series: 'kube_node_status_condition{node="n1",condition="DiskPressure",status="false"}', values: 1x4 0x20 }
      - { series: 'kube_node_status_condition{node="n1",condition="Ready",status="true"}', values: 1x25 }
    promql_expr_test:
      - { eval_time: 4m, expr: 'ALERTS{alertname="MainstayNodePressure",alertstate="firing"}' }
      - eval_time: 5m
        expr: 'ALERTS{alertname="MainstayNodePressure",alertstate="firing"}'
        exp_samples:
          - labels: 'ALERTS{alertname="MainstayNodePressure",alertstate="firing",severity="critical",node="n1",condition="DiskPressure"}'
            value: 1
  - name: MainstayNodeDiskFillingUp
    interval: 1m
    input_series:
      - { series: 'mainstay_agent_disk_available_bytes{instance="low",disk="nodefs"}', values: 190x20 }
      - { series: 'mainstay_agent_disk_capacity_bytes{instance="low",disk="nodefs"}', values: 1000x20 }
      - { series: 'mainstay_agent_disk_available_bytes{instance="steady",disk="nodefs"}', values: 250x20 }
      - { series: 'mainstay_agent_disk_capacity_bytes{instance="steady",disk="nodefs"}', values: 1000x20 }
      - { series: 'mainstay_agent_disk_available_bytes{instance="fast",disk="nodefs"}', values: 390-2x20 }
      - { series: 'mainstay_agent_disk_capacity_bytes{instance="fast",disk="nodefs"}', values: 1000x20 }
    promql_expr_test:
      - { eval_time: 9m, expr: 'ALERTS{alertname="MainstayNodeDiskFillingUp",alertstate="firing"}' }
      - eval_time: 12m
        expr: 'ALERTS{alertname="MainstayNodeDiskFillingUp",alertstate="firing"}'
        exp_samples:
          - labels: 'ALERTS{alertname="MainstayNodeDiskFillingUp",alertstate="firing",severity="warning",instance="low",disk="nodefs"}'
            value: 1
          - labels: 'ALERTS{alertname="MainstayNodeDiskFillingUp",alertstate="firing",severity="warning",instance="fast",disk="nodefs"}'
            value: 1
  - name: MainstayServerDiskFillingUp
    interval: 1m
    input_series:
      - { series: 'mainstay_raft_disk_available_bytes{instance="low"}', values: 1000000000x20 }
      - { series: 'mainstay_raft_disk_available_bytes{instance="steady"}', values: 2000000000x20 }
      - { series: 'mainstay_raft_disk_available_bytes{instance="fast"}', values: 9000000000-50000000x20 }
    promql_expr_test:
      - { eval_time: 9m, expr: 'ALERTS{alertname="MainstayServerDiskFillingUp",alertstate="firing"}' }
      - eval_time: 12m
        expr: 'ALERTS{alertname="MainstayServerDiskFillingUp",alertstate="firing"}'
        exp_samples:
          - labels: 'ALERTS{alertname="MainstayServerDiskFillingUp",alertstate="firing",severity="warning",instance="low"}'
            value: 1
          - labels: 'ALERTS{alertname="MainstayServerDiskFillingUp",alertstate="firing",severity="warning",instance="fast"}'
            value: 1
  - name: MainstayClaimFillingUp
    interval: 1m
    input_series:
      - { series: 'kubelet_volume_stats_available_bytes{namespace="shop",persistentvolumeclaim="low"}', values: 90x20 }
      - { series: 'kubelet_volume_stats_capacity_bytes{namespace="shop",persistentvolumeclaim="low"}', values: 1000x20 }
      - { series: 'kubelet_volume_stats_available_bytes{namespace="shop",persistentvolumeclaim="steady"}', values: 150x20 }
      - { series: 'kubelet_volume_stats_capacity_bytes{namespace="shop",persistentvolumeclaim="steady"}', values: 1000x20 }
      - { series: 'kubelet_volume_stats_available_bytes{namespace="shop",persistentvolumeclaim="fast"}', values: 390-2x20 }
      - { series: 'kubelet_volume_stats_capacity_bytes{namespace="shop",persistentvolumeclaim="fast"}', values: 1000x20 }
    promql_expr_test:
      - { eval_time: 4m, expr: 'ALERTS{alertname="MainstayClaimFillingUp",alertstate="firing"}' }
      - eval_time: 7m
        expr: 'ALERTS{alertname="MainstayClaimFillingUp",alertstate="firing"}'
        exp_samples:
          - labels: 'ALERTS{alertname="MainstayClaimFillingUp",alertstate="firing",severity="warning",namespace="shop",persistentvolumeclaim="low"}'
            value: 1
          - labels: 'ALERTS{alertname="MainstayClaimFillingUp",alertstate="firing",severity="warning",namespace="shop",persistentvolumeclaim="fast"}'
            value: 1
  - name: MainstayWorkloadDown
    interval: 1m
    input_series:
      - { series: 'mainstay_workload_down{kind="StatefulSet",namespace="shop",name="db"}', values: 1x5 stale }
    promql_expr_test:
      - { eval_time: 1m, expr: 'ALERTS{alertname="MainstayWorkloadDown",alertstate="firing"}' }
      - eval_time: 2m
        expr: 'ALERTS{alertname="MainstayWorkloadDown",alertstate="firing"}'
        exp_samples:
          - labels: 'ALERTS{alertname="MainstayWorkloadDown",alertstate="firing",severity="critical",kind="StatefulSet",namespace="shop",name="db"}'
            value: 1
      - { eval_time: 6m, expr: 'ALERTS{alertname="MainstayWorkloadDown",alertstate="firing"}' }
  - name: MainstayJobFailed
    interval: 1m
    input_series:
      - { series: 'kube_job_failed{namespace="shop",job_name="migrate",condition="true"}', values: 0x4 1x20 }
      - { series: 'kube_job_owner{namespace="shop",job_name="migrate"}', values: 1x25 }
      - { series: 'kube_job_failed{namespace="shop",job_name="dump-1",condition="true"}', values: 1x25 }
      - { series: 'kube_job_owner{namespace="shop",job_name="dump-1",owner_kind="CronJob"}', values: 1x25 }
    promql_expr_test:
      - { eval_time: 4m, expr: 'ALERTS{alertname="MainstayJobFailed",alertstate="firing"}' }
      - eval_time: 5m
        expr: 'ALERTS{alertname="MainstayJobFailed",alertstate="firing"}'
        exp_samples:
          - labels: 'ALERTS{alertname="MainstayJobFailed",alertstate="firing",severity="warning",namespace="shop",job_name="migrate"}'
            value: 1
  - name: MainstayCronJobFailed
    interval: 1m
    input_series:
      - { series: 'mainstay_object_unhealthy{kind="CronJob",namespace="shop",name="dump",reason="LastRunFailed"}', values: 1x5 stale }
      - { series: 'mainstay_object_unhealthy{kind="Service",namespace="shop",name="idle",reason="NoEndpoints"}', values: 1x25 }
    promql_expr_test:
      - eval_time: 1m
        expr: 'ALERTS{alertname="MainstayCronJobFailed",alertstate="firing"}'
        exp_samples:
          - labels: 'ALERTS{alertname="MainstayCronJobFailed",alertstate="firing",severity="warning",namespace="shop",name="dump"}'
            value: 1
      - { eval_time: 6m, expr: 'ALERTS{alertname="MainstayCronJobFailed",alertstate="firing"}' }
  - name: MainstayClaimLost
    interval: 1m
    input_series:
      - { series: 'kube_persistentvolumeclaim_status_phase{namespace="shop",persistentvolumeclaim="data",phase="Lost"}', values: 0x4 1x20 }
      - { series: 'kube_persistentvolumeclaim_status_phase{namespace="shop",persistentvolumeclaim="data",phase="Bound"}', values: 1x4 0x20 }
    promql_expr_test:
      - { eval_time: 4m, expr: 'ALERTS{alertname="MainstayClaimLost",alertstate="firing"}' }
      - eval_time: 5m
        expr: 'ALERTS{alertname="MainstayClaimLost",alertstate="firing"}'
        exp_samples:
          - labels: 'ALERTS{alertname="MainstayClaimLost",alertstate="firing",severity="critical",namespace="shop",persistentvolumeclaim="data"}'
            value: 1
  - name: MainstayClaimPending
    interval: 1m
    input_series:
      - { series: 'kube_persistentvolumeclaim_status_phase{namespace="shop",persistentvolumeclaim="data",phase="Pending"}', values: 0x4 1x20 }
      - { series: 'kube_persistentvolumeclaim_status_phase{namespace="shop",persistentvolumeclaim="data",phase="Bound"}', values: 1x4 0x20 }
    promql_expr_test:
      - { eval_time: 19m, expr: 'ALERTS{alertname="MainstayClaimPending",alertstate="firing"}' }
      - eval_time: 20m
        expr: 'ALERTS{alertname="MainstayClaimPending",alertstate="firing"}'
        exp_samples:
          - labels: 'ALERTS{alertname="MainstayClaimPending",alertstate="firing",severity="info",namespace="shop",persistentvolumeclaim="data"}'
            value: 1
  - name: MainstayRouteUnhealthy
    interval: 1m
    input_series:
      - { series: 'mainstay_object_unhealthy{kind="Ingress",namespace="shop",name="web",reason="KeyMismatch"}', values: 1x25 }
      - { series: 'mainstay_object_unhealthy{kind="Service",namespace="shop",name="idle",reason="NoEndpoints"}', values: 1x25 }
    promql_expr_test:
      - { eval_time: 9m, expr: 'ALERTS{alertname="MainstayRouteUnhealthy",alertstate="firing"}' }
      - eval_time: 10m
        expr: 'ALERTS{alertname="MainstayRouteUnhealthy",alertstate="firing"}'
        exp_samples:
          - labels: 'ALERTS{alertname="MainstayRouteUnhealthy",alertstate="firing",severity="warning",kind="Ingress",namespace="shop",name="web"}'
            value: 1
  - name: MainstayReplicationNoQuorum
    interval: 1m
    input_series:
      - { series: 'mainstay_replication_up{namespace="shop",service="cart"}', values: 1x4 0x20 }
      - { series: 'mainstay_replication_up{namespace="shop",service="cart",instance="cut-off"}', values: 0x25 }
    promql_expr_test:
      - { eval_time: 6m, expr: 'ALERTS{alertname="MainstayReplicationNoQuorum",alertstate="firing"}' }
      - eval_time: 7m
        expr: 'ALERTS{alertname="MainstayReplicationNoQuorum",alertstate="firing"}'
        exp_samples:
          - labels: 'ALERTS{alertname="MainstayReplicationNoQuorum",alertstate="firing",severity="critical",namespace="shop",service="cart"}'
            value: 1
  - name: MainstayReplicationDiverged
    interval: 1m
    input_series:
      - { series: 'mainstay_replication_divergences_total{namespace="shop",service="cart",pod="cart-0"}', values: 0x4 1x20 }
    promql_expr_test:
      - { eval_time: 4m, expr: 'ALERTS{alertname="MainstayReplicationDiverged",alertstate="firing"}' }
      - eval_time: 5m
        expr: 'ALERTS{alertname="MainstayReplicationDiverged",alertstate="firing"}'
        exp_samples:
          - labels: 'ALERTS{alertname="MainstayReplicationDiverged",alertstate="firing",severity="warning",namespace="shop",service="cart",pod="cart-0"}'
            value: 1
  - name: MainstayReplicationRequestStuck
    interval: 1m
    input_series:
      - { series: 'mainstay_replication_stuck_sequence{namespace="shop",service="cart"}', values: 0x4 42x20 }
    promql_expr_test:
      - { eval_time: 5m, expr: 'ALERTS{alertname="MainstayReplicationRequestStuck",alertstate="firing"}' }
      - eval_time: 6m
        expr: 'ALERTS{alertname="MainstayReplicationRequestStuck",alertstate="firing"}'
        exp_samples:
          - labels: 'ALERTS{alertname="MainstayReplicationRequestStuck",alertstate="firing",severity="critical",namespace="shop",service="cart"}'
            value: 1
  - name: MainstayReplicationLogNearlyFull
    interval: 1m
    input_series:
      - { series: 'mainstay_replication_log_bytes{namespace="shop",service="cart"}', values: 40000000x4 60000000x20 }
    promql_expr_test:
      - { eval_time: 9m, expr: 'ALERTS{alertname="MainstayReplicationLogNearlyFull",alertstate="firing"}' }
      - eval_time: 10m
        expr: 'ALERTS{alertname="MainstayReplicationLogNearlyFull",alertstate="firing"}'
        exp_samples:
          - labels: 'ALERTS{alertname="MainstayReplicationLogNearlyFull",alertstate="firing",severity="warning",namespace="shop",service="cart"}'
            value: 1
  # The four delivery figures of dashboards/mainstay-commit.json, for the source main and a range of 1h.
  # Only new, ok, bad and gone count: bad once for its two servers, and gone although it is no longer exported.
  - name: delivery figures
    interval: 10m
    input_series:
      - { series: mainstay_state_revision, values: 1x24 }
      - { series: 'mainstay_commit_applied_timestamp_seconds{source="main",commit="new",purpose="change",instance="a"}', values: _x12 7190x12 }
      - { series: 'mainstay_commit_failed{source="main",commit="new",purpose="change",instance="a"}', values: _x12 0x12 }
      - { series: 'mainstay_commit_applied_timestamp_seconds{source="main",commit="old",purpose="change",instance="a"}', values: 60x24 }
      - { series: 'mainstay_commit_failed{source="main",commit="old",purpose="change",instance="a"}', values: 1x24 }
      - { series: 'mainstay_commit_lead_time_seconds{source="main",commit="old",purpose="change",instance="a"}', values: 900x24 }
      - { series: 'mainstay_commit_restore_seconds{source="main",commit="old",purpose="change",instance="a"}', values: 900x24 }
      - { series: 'mainstay_commit_applied_timestamp_seconds{source="main",commit="ok",purpose="change",instance="a"}', values: _x7 4000x17 }
      - { series: 'mainstay_commit_failed{source="main",commit="ok",purpose="change",instance="a"}', values: _x7 0x17 }
      - { series: 'mainstay_commit_lead_time_seconds{source="main",commit="ok",purpose="change",instance="a"}', values: _x7 30x17 }
      - { series: 'mainstay_commit_applied_timestamp_seconds{source="main",commit="gone",purpose="change",instance="a"}', values: _x7 4100 stale }
      - { series: 'mainstay_commit_failed{source="main",commit="gone",purpose="change",instance="a"}', values: _x7 1 stale }
      - { series: 'mainstay_commit_restore_seconds{source="main",commit="gone",purpose="change",instance="a"}', values: _x7 100 stale }
      - { series: 'mainstay_commit_applied_timestamp_seconds{source="main",commit="bad",purpose="change",instance="a"}', values: _x8 4700x16 }
      - { series: 'mainstay_commit_failed{source="main",commit="bad",purpose="change",instance="a"}', values: _x8 0 1x15 }
      - { series: 'mainstay_commit_lead_time_seconds{source="main",commit="bad",purpose="change",instance="a"}', values: _x8 90x16 }
      - { series: 'mainstay_commit_restore_seconds{source="main",commit="bad",purpose="change",instance="a"}', values: _x9 300x15 }
      - { series: 'mainstay_commit_applied_timestamp_seconds{source="main",commit="bad",purpose="change",instance="b"}', values: _x8 4700x16 }
      - { series: 'mainstay_commit_failed{source="main",commit="bad",purpose="change",instance="b"}', values: _x8 0 1x15 }
      - { series: 'mainstay_commit_lead_time_seconds{source="main",commit="bad",purpose="change",instance="b"}', values: _x8 90x16 }
      - { series: 'mainstay_commit_restore_seconds{source="main",commit="bad",purpose="change",instance="b"}', values: _x9 300x15 }
      - { series: 'mainstay_commit_applied_timestamp_seconds{source="main",commit="revert",purpose="rollback",instance="a"}', values: _x9 4990x15 }
      - { series: 'mainstay_commit_failed{source="main",commit="revert",purpose="rollback",instance="a"}', values: _x9 0x15 }
      - { series: 'mainstay_commit_lead_time_seconds{source="main",commit="revert",purpose="rollback",instance="a"}', values: _x9 10x15 }
      - { series: 'mainstay_commit_applied_timestamp_seconds{source="team",commit="other",purpose="change",instance="a"}', values: _x9 5000x15 }
      - { series: 'mainstay_commit_failed{source="team",commit="other",purpose="change",instance="a"}', values: _x9 0x15 }
    promql_expr_test:
      - eval_time: 2h
        expr: &frequency '(count(max by (commit) (last_over_time(mainstay_commit_applied_timestamp_seconds{source=~"main", purpose="change"}[1h])) > time() - 3600) or 0 * max(mainstay_state_revision)) * 86400 / 3600'
        exp_samples: [{ value: 96 }]
      - { eval_time: 4h, expr: *frequency, exp_samples: [{ value: 0 }] }
      - eval_time: 2h
        expr: &lead-time 'quantile(0.5, max by (commit) (last_over_time(mainstay_commit_lead_time_seconds{source=~"main", purpose="change"}[1h])) and max by (commit) (last_over_time(mainstay_commit_applied_timestamp_seconds{source=~"main", purpose="change"}[1h])) > time() - 3600)'
        exp_samples: [{ value: 60 }]
      - { eval_time: 4h, expr: *lead-time }
      - eval_time: 2h
        expr: &failure-rate 'round(avg(max by (commit) (last_over_time(mainstay_commit_failed{source=~"main", purpose="change"}[1h])) and max by (commit) (last_over_time(mainstay_commit_applied_timestamp_seconds{source=~"main", purpose="change"}[1h])) > time() - 3600), 0.01)'
        exp_samples: [{ value: 0.5 }]
      - { eval_time: 4h, expr: *failure-rate }
      - eval_time: 2h
        expr: &restore 'quantile(0.5, max by (commit) (last_over_time(mainstay_commit_restore_seconds{source=~"main", purpose="change"}[1h])) and max by (commit) (last_over_time(mainstay_commit_applied_timestamp_seconds{source=~"main", purpose="change"}[1h])) > time() - 3600)'
        exp_samples: [{ value: 200 }]
      - { eval_time: 4h, expr: *restore }
