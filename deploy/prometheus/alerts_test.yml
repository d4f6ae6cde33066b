# promtool test rules deploy/prometheus/alerts_test.yml
# Each alert must fire for instance `bad`, and not for instance `good`, which is just inside the threshold or the delay.
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  # Pods share a job. A pod of `healthy` gets the address of a deleted pod; `new` has never answered; `back` recovers.
  - interval: 1m
    input_series:
      - {series: 'quorate_build_info{job="pods", namespace="a", app_kubernetes_io_instance="deleted", instance="1"}', values: 1 stale}
      - {series: 'quorate_build_info{job="pods", namespace="a", app_kubernetes_io_instance="healthy", instance="2"}', values: 1 stale}
      - {series: 'quorate_build_info{job="pods", namespace="a", app_kubernetes_io_instance="healthy", instance="1"}', values: _ 1+0x30}
      - {series: 'quorate_build_info{job="pods", namespace="b", app_kubernetes_io_instance="healthy", instance="3"}', values: 1 stale}
      - {series: 'up{job="pods", namespace="a", app_kubernetes_io_instance="new", app_kubernetes_io_name="quorate"}', values: 0+0x30}
      - {series: 'up{job="pods", namespace="a", app_kubernetes_io_instance="web", app_kubernetes_io_name="web"}', values: 0+0x30}
      - {series: 'up{job="quorate", instance="back"}', values: 0+0x10 1+0x20}
      - {series: 'quorate_build_info{job="quorate", instance="back"}', values: _x11 1+0x20}
      - {series: 'up{job="quorate", instance="dead"}', values: 0+0x30}
    alert_rule_test:
      - {alertname: QuorateClusterDown, eval_time: 1m, exp_alerts: []}
      - alertname: QuorateClusterDown
        eval_time: 20m
        exp_alerts:
          - exp_labels: {job: pods, namespace: a, app_kubernetes_io_instance: deleted, severity: critical}
            exp_annotations: &cluster-down
              summary: Prometheus cannot scrape any node of the cluster.
              runbook_url: docs/operating/troubleshooting.md#no-node-answers
          - exp_labels: {job: pods, namespace: b, app_kubernetes_io_instance: healthy, severity: critical}
            exp_annotations: *cluster-down
          - exp_labels: {job: pods, namespace: a, app_kubernetes_io_instance: new, severity: critical}
            exp_annotations: *cluster-down

  - interval: 1m
    input_series:
      - {series: 'up{instance="good"}', values: 1+0x30}
      - {series: 'quorate_build_info{instance="good"}', values: 1+0x30}
      - {series: 'up{instance="bad"}', values: 1 0+0x29}
      - {series: 'quorate_build_info{instance="bad"}', values: 1 stale}
    alert_rule_test:
      - alertname: QuorateNodeDown
        eval_time: 20m
        exp_alerts:
          - exp_labels: {instance: bad, severity: warning}
            exp_annotations:
              summary: Prometheus cannot scrape the node.
              runbook_url: docs/operating/troubleshooting.md#a-node-is-down

  - interval: 1m
    input_series:
      - {series: 'quorate_cluster_nodes{instance="good"}', values: 3+0x30}
      - {series: 'quorate_cluster_nodes_reachable{instance="good"}', values: 3+0x17 2 2 2}
      - {series: 'quorate_cluster_nodes{instance="bad"}', values: 3+0x30}
      - {series: 'quorate_cluster_nodes_reachable{instance="bad"}', values: 2+0x30}
    alert_rule_test:
      - alertname: QuoratePeerUnreachable
        eval_time: 20m
        exp_alerts:
          - exp_labels: {instance: bad, severity: warning}
            exp_annotations:
              summary: The node cannot reach another member of its cluster.
              runbook_url: docs/operating/troubleshooting.md#a-node-is-unreachable

  - interval: 1m
    input_series:
      - {series: 'quorate_cluster_quorum{instance="good"}', values: 1+0x19 0}
      - {series: 'quorate_cluster_quorum{instance="bad"}', values: 0+0x30}
    alert_rule_test:
      - alertname: QuorateNoQuorum
        eval_time: 20m
        exp_alerts:
          - exp_labels: {instance: bad, severity: critical}
            exp_annotations:
              summary: The node has no quorum, and its transactions fail.
              runbook_url: docs/operating/troubleshooting.md#lost-quorum

  - interval: 1m
    input_series:
      - {series: 'quorate_lagging{instance="good"}', values: 0+0x19 1}
      - {series: 'quorate_lagging{instance="bad"}', values: 1+0x30}
    alert_rule_test:
      - alertname: QuorateNodeLagging
        eval_time: 20m
        exp_alerts:
          - exp_labels: {instance: bad, severity: warning}
            exp_annotations:
              summary: The node is too far behind its peers to answer queries.
              runbook_url: docs/operating/troubleshooting.md#a-node-lags

  - interval: 1m
    input_series:
      - {series: 'quorate_journals_leaderless{instance="good"}', values: 0+0x19 1}
      - {series: 'quorate_journals_leaderless{instance="bad"}', values: 1+0x30}
    alert_rule_test:
      - alertname: QuorateJournalWithoutLeader
        eval_time: 20m
        exp_alerts:
          - exp_labels: {instance: bad, severity: critical}
            exp_annotations:
              summary: A journal has no leader, and commits to its shard fail.
              runbook_url: docs/operating/troubleshooting.md#lost-quorum

  - interval: 1m
    input_series:
      - {series: 'quorate_disk_size_bytes{instance="good"}', values: 100+0x30}
      - {series: 'quorate_disk_free_bytes{instance="good"}', values: 16+0x30}
      - {series: 'quorate_disk_size_bytes{instance="bad"}', values: 100+0x30}
      - {series: 'quorate_disk_free_bytes{instance="bad"}', values: 14+0x30}
    alert_rule_test:
      - alertname: QuorateDiskLow
        eval_time: 20m
        exp_alerts:
          - exp_labels: {instance: bad, severity: warning}
            exp_annotations:
              summary: Less than 15% of the data disk, or less than twice the reserve, is free.
              runbook_url: docs/operating/troubleshooting.md#full-disk

  - interval: 1m
    input_series:
      - {series: 'quorate_disk_reserve_bytes{instance="good"}', values: 10+0x30}
      - {series: 'quorate_disk_free_bytes{instance="good"}', values: 11+0x30}
      - {series: 'quorate_disk_reserve_bytes{instance="bad"}', values: 10+0x30}
      - {series: 'quorate_disk_free_bytes{instance="bad"}', values: 9+0x30}
    alert_rule_test:
      - alertname: QuorateDiskFull
        eval_time: 20m
        exp_alerts:
          - exp_labels: {instance: bad, severity: critical}
            exp_annotations:
              summary: Free space is below --disk-reserve, and commits are refused.
              runbook_url: docs/operating/troubleshooting.md#full-disk

  - interval: 1m
    input_series:
      - {series: 'quorate_disk_condition{instance="good",condition="stalled"}', values: 0+0x19 1}
      - {series: 'quorate_disk_condition{instance="bad",condition="stalled"}', values: 1+0x30}
    alert_rule_test:
      - alertname: QuorateDiskStalled
        eval_time: 20m
        exp_alerts:
          - exp_labels: {instance: bad, severity: critical}
            exp_annotations:
              summary: A write to the data disk does not return.
              runbook_url: docs/operating/troubleshooting.md#disk-health

  - interval: 1m
    input_series:
      - {series: 'quorate_disk_condition{instance="good",condition="slow"}', values: 0+0x19 1}
      - {series: 'quorate_disk_condition{instance="bad",condition="slow"}', values: 1+0x30}
    alert_rule_test:
      - alertname: QuorateDiskSlow
        eval_time: 20m
        exp_alerts:
          - exp_labels: {instance: bad, severity: warning}
            exp_annotations:
              summary: The data disk is much slower than those of the other nodes.
              runbook_url: docs/operating/troubleshooting.md#a-node-is-slow

  - interval: 1m
    input_series:
      - {series: 'quorate_cluster_slow_nodes{instance="good"}', values: 0+0x19 1}
      - {series: 'quorate_cluster_slow_nodes{instance="bad"}', values: 1+0x30}
    alert_rule_test:
      - alertname: QuorateNodeSlow
        eval_time: 20m
        exp_alerts:
          - exp_labels: {instance: bad, severity: warning}
            exp_annotations:
              summary: A node answers its peers much later than the others do. The status names it.
              runbook_url: docs/operating/troubleshooting.md#a-node-is-slow

  - interval: 1m
    input_series:
      - {series: 'quorate_cluster_missing_voters{instance="good"}', values: 0+0x19 1}
      - {series: 'quorate_cluster_missing_voters{instance="bad"}', values: 1+0x30}
    alert_rule_test:
      - alertname: QuorateRedundancyLost
        eval_time: 20m
        exp_alerts:
          - exp_labels: {instance: bad, severity: warning}
            exp_annotations:
              summary: The cluster has fewer working voters or copies of rows than it should.
              runbook_url: docs/operating/troubleshooting.md#lost-redundancy

  - interval: 1m
    input_series:
      - {series: 'quorate_cluster_unreachable_slots{instance="good"}', values: 0+0x19 51}
      - {series: 'quorate_cluster_unreachable_slots{instance="bad"}', values: 51+0x30}
    alert_rule_test:
      - alertname: QuorateRowsUnreachable
        eval_time: 20m
        exp_alerts:
          - exp_labels: {instance: bad, severity: critical}
            exp_annotations:
              summary: Some rows have no reachable copy, and scans fail.
              runbook_url: docs/operating/troubleshooting.md#missing-rows

  - interval: 1m
    input_series:
      - {series: 'quorate_storage_corrupt{instance="good"}', values: 0+0x30}
      - {series: 'quorate_storage_corrupt{instance="bad"}', values: 0+0x19 1}
    alert_rule_test:
      - alertname: QuorateStorageCorrupt
        eval_time: 20m
        exp_alerts:
          - exp_labels: {instance: bad, severity: critical}
            exp_annotations:
              summary: The node has found a corrupt block.
              runbook_url: docs/operating/troubleshooting.md#corruption

  - interval: 1m
    input_series:
      - {series: 'quorate_cluster_lost_commits{instance="good"}', values: 0+0x30}
      - {series: 'quorate_cluster_lost_commits{instance="bad"}', values: 0+0x19 1}
    alert_rule_test:
      - alertname: QuorateCommitsLost
        eval_time: 20m
        exp_alerts:
          - exp_labels: {instance: bad, severity: critical}
            exp_annotations:
              summary: The cluster has lost commits. quorate status names the node that has them.
              runbook_url: docs/operating/recovery.md#lost-commits

  - interval: 1m
    input_series:
      - {series: 'quorate_scrub_differing_keys{instance="good"}', values: 0+0x30}
      - {series: 'quorate_scrub_differing_keys{instance="bad"}', values: 0+0x19 1}
    alert_rule_test:
      - alertname: QuorateReplicasDiffer
        eval_time: 20m
        exp_alerts:
          - exp_labels: {instance: bad, severity: critical}
            exp_annotations:
              summary: Replicas have different rows. quorate check --replicas names the tables and keys.
              runbook_url: docs/operating/scrubbing.md#replicas-that-differ

  - interval: 1m
    input_series:
      - {series: 'quorate_storage_repaired_files_total{instance="good"}', values: 0+0x30}
      - {series: 'quorate_storage_repaired_files_total{instance="bad"}', values: 0+0x19 1}
    alert_rule_test:
      - alertname: QuorateBadBlocks
        eval_time: 20m
        exp_alerts:
          - exp_labels: {instance: bad, severity: warning}
            exp_annotations:
              summary: The node has repaired a bad block. Its disk may be failing.
              runbook_url: docs/operating/scrubbing.md#bad-blocks

  - interval: 1m
    input_series:
      - {series: 'quorate_journal_fsync_seconds_bucket{instance="good",le="0.25"}', values: 0+995x30}
      - {series: 'quorate_journal_fsync_seconds_bucket{instance="good",le="1"}', values: 0+1000x30}
      - {series: 'quorate_journal_fsync_seconds_bucket{instance="good",le="+Inf"}', values: 0+1000x30}
      - {series: 'quorate_journal_fsync_seconds_bucket{instance="bad",le="0.25"}', values: 0+950x30}
      - {series: 'quorate_journal_fsync_seconds_bucket{instance="bad",le="1"}', values: 0+1000x30}
      - {series: 'quorate_journal_fsync_seconds_bucket{instance="bad",le="+Inf"}', values: 0+1000x30}
    alert_rule_test:
      - alertname: QuorateSlowFsync
        eval_time: 20m
        exp_alerts:
          - exp_labels: {instance: bad, severity: warning}
            exp_annotations:
              summary: More than 1% of WAL syncs take over 250 ms.
              runbook_url: docs/operating/troubleshooting.md#a-node-is-slow

  - interval: 1m
    input_series:
      - {series: 'quorate_txn_total{instance="good",type="rw",outcome="committed"}', values: 0+6000x30}
      - {series: 'quorate_txn_conflicts_total{instance="good",kind="data"}', values: 0+600x30}
      - {series: 'quorate_txn_conflicts_total{instance="good",kind="early"}', values: 0+600x30}
      - {series: 'quorate_txn_total{instance="bad",type="rw",outcome="committed"}', values: 0+6000x30}
      - {series: 'quorate_txn_conflicts_total{instance="bad",kind="data"}', values: 0+900x30}
      - {series: 'quorate_txn_conflicts_total{instance="bad",kind="early"}', values: 0+900x30}
    alert_rule_test:
      - alertname: QuorateHighConflictRate
        eval_time: 20m
        exp_alerts:
          - exp_labels: {instance: bad, severity: warning}
            exp_annotations:
              summary: There is more than one conflict for every four commits.
              runbook_url: docs/using/transactions.md#hot-rows

  - interval: 1m
    input_series:
      - {series: 'quorate_txn_total{instance="good",type="rw",outcome="unknown"}', values: 0 1+0x29}
      - {series: 'quorate_txn_total{instance="bad",type="rw",outcome="unknown"}', values: 0+0x15 1+0x14}
    alert_rule_test:
      - alertname: QuorateUnknownCommitOutcome
        eval_time: 20m
        exp_alerts:
          - exp_labels: {instance: bad, severity: warning}
            exp_annotations:
              summary: A client was told that the outcome of its COMMIT is unknown.
              runbook_url: docs/using/transactions.md#resolving-a-lost-commit

  - interval: 1m
    input_series:
      - {series: 'quorate_overload_refusals_total{instance="good",request="transaction"}', values: 0+0x18 500+0x11}
      - {series: 'quorate_overload_refusals_total{instance="bad",request="transaction"}', values: 0+500x30}
    alert_rule_test:
      - alertname: QuorateOverloaded
        eval_time: 20m
        exp_alerts:
          - exp_labels: {instance: bad, severity: warning}
            exp_annotations:
              summary: The node is overloaded, and refuses new transactions or logins.
              runbook_url: docs/operating/overload.md#notice-it

  - interval: 1m
    input_series:
      - {series: 'quorate_query_processor_crashes_total{instance="good"}', values: 2+0x30}
      - {series: 'quorate_session_panics_total{instance="good"}', values: 0+0x30}
      - {series: 'quorate_query_processor_crashes_total{instance="bad"}', values: 0+0x30}
      - {series: 'quorate_session_panics_total{instance="bad"}', values: 0+0x15 1+0x14}
    alert_rule_test:
      - alertname: QuorateSessionCrash
        eval_time: 20m
        exp_alerts:
          - exp_labels: {instance: bad, severity: warning}
            exp_annotations:
              summary: A query processor or a session has crashed.
              runbook_url: docs/using/sessions.md#process-isolation

  - interval: 1m
    input_series:
      - {series: 'quorate_sessions_limit{instance="good"}', values: 100+0x30}
      - {series: 'quorate_sessions{instance="good",state="open"}', values: 90+0x30}
      - {series: 'quorate_sessions_limit{instance="bad"}', values: 100+0x30}
      - {series: 'quorate_sessions{instance="bad",state="open"}', values: 91+0x30}
    alert_rule_test:
      - alertname: QuorateConnectionsNearLimit
        eval_time: 20m
        exp_alerts:
          - exp_labels: {instance: bad, severity: warning}
            exp_annotations:
              summary: More than 90% of the allowed connections are in use.
              runbook_url: docs/operating/troubleshooting.md#too-many-connections

  - interval: 1m
    input_series:
      - {series: 'quorate_certificate_remaining_seconds{instance="good"}', values: 2678400+0x30}
      - {series: 'quorate_certificate_remaining_seconds{instance="bad"}', values: 2505600+0x30}
    alert_rule_test:
      - alertname: QuorateCertificateExpiring
        eval_time: 20m
        exp_alerts:
          - exp_labels: {instance: bad, severity: warning}
            exp_annotations:
              summary: The node's certificate expires within 30 days.
              runbook_url: docs/operating/authentication.md#node-certificates

  - interval: 1m
    input_series:
      - {series: 'quorate_audit_lines_total{instance="good",outcome="written"}', values: 0+9x30}
      - {series: 'quorate_audit_lines_total{instance="good",outcome="lost"}', values: 4+0x30}
      - {series: 'quorate_audit_lines_total{instance="bad",outcome="lost"}', values: 0+1x30}
    alert_rule_test:
      - alertname: QuorateAuditLinesLost
        eval_time: 20m
        exp_alerts:
          - exp_labels: {instance: bad, outcome: lost, severity: warning}
            exp_annotations:
              summary: The node could not write its audit log.
              runbook_url: docs/operating/audit.md#gaps

  - interval: 1m
    input_series:
      - {series: 'quorate_protection_in_force{instance="good", protection="token_keys"}', values: 1+0x17 0 0 0}
      - {series: 'quorate_protection_in_force{instance="bad", protection="token_keys"}', values: 0+0x30}
    alert_rule_test:
      - alertname: QuorateProtectionNotInForce
        eval_time: 20m
        exp_alerts:
          - exp_labels: {instance: bad, protection: token_keys, severity: warning}
            exp_annotations:
              summary: A protection is not in force. quorate status on the node gives the remedy.
              runbook_url: docs/operating/protections.md#the-list

  - interval: 1m
    input_series:
      - {series: 'quorate_backup_enabled{instance="good"}', values: 0+0x30}
      - {series: 'quorate_backup_healthy{instance="good"}', values: 0+0x30}
      - {series: 'quorate_backup_enabled{instance="bad"}', values: 1+0x30}
      - {series: 'quorate_backup_healthy{instance="bad"}', values: 0+0x30}
    alert_rule_test:
      - alertname: QuorateBackupUnhealthy
        eval_time: 20m
        exp_alerts:
          - exp_labels: {instance: bad, severity: critical}
            exp_annotations:
              summary: Continuous backup is lagging or failing.
              runbook_url: docs/operating/backup.md#failures

  - interval: 1m
    input_series:
      - {series: 'quorate_replication_lag_seconds{instance="good"}', values: 1+0x30}
      - {series: 'quorate_replication_lag_seconds{instance="bad"}', values: 0+60x30}
    alert_rule_test:
      - alertname: QuorateStandbyLagging
        eval_time: 20m
        exp_alerts:
          - exp_labels: {instance: bad, severity: warning}
            exp_annotations:
              summary: The standby is more than 30 seconds behind its primary.
              runbook_url: docs/operating/monitoring.md#standby-alerts

  - interval: 1m
    input_series:
      - {series: 'quorate_replication_standby_connected{instance="good"}', values: 1+0x30}
      - {series: 'quorate_replication_standby_connected{instance="bad"}', values: 0+0x30}
    alert_rule_test:
      - alertname: QuorateStandbyDisconnected
        eval_time: 20m
        exp_alerts:
          - exp_labels: {instance: bad, severity: warning}
            exp_annotations:
              summary: A standby is not receiving the primary's commits.
              runbook_url: docs/operating/standby.md#falling-behind-and-diverging

  - interval: 1m
    input_series:
      - {series: 'quorate_replication_commits_paused{instance="good"}', values: 0+0x30}
      - {series: 'quorate_replication_commits_paused{instance="bad"}', values: 1+0x30}
    alert_rule_test:
      - alertname: QuorateCommitsPaused
        eval_time: 20m
        exp_alerts:
          - exp_labels: {instance: bad, severity: critical}
            exp_annotations:
              summary: Commits are paused by the RPO limit.
              runbook_url: docs/operating/standby.md#rpo-limit

  - interval: 1m
    input_series:
      - {series: 'quorate_subscription_lag_seconds{instance="good"}', values: 300+0x30}
      - {series: 'quorate_subscription_lag_seconds{instance="bad"}', values: 0+60x30}
    alert_rule_test:
      - alertname: QuorateSubscriptionLagging
        eval_time: 20m
        exp_alerts:
          - exp_labels: {instance: bad, severity: warning}
            exp_annotations:
              summary: A subscription is more than 5 minutes behind, and its publisher keeps WAL for it.
              runbook_url: docs/using/subscriptions.md#errors
