# Alert rules for Quorate nodes. Each runbook_url is relative to the root of the repository, or to /usr/share/doc/quorate.
#
# A cluster is the nodes of one job. Where Kubernetes' pods share a job, it is those of one Helm release in one namespace.
# A target is a node if it had quorate_build_info in the last 7 days, or an alert in the last day.
groups:
  - name: quorate
    rules:
      - alert: QuorateClusterDown
        # The clusters that were seen, are already down, or have our name; except those with a node that answers, also under
        # a new job name.
        expr: |-
          group by (job, namespace, kubernetes_namespace, app_kubernetes_io_instance) (
            last_over_time(quorate_build_info[7d])
            or up == 0 and on (job, namespace, kubernetes_namespace, app_kubernetes_io_instance)
              last_over_time(ALERTS{alertname="QuorateClusterDown"}[1d])
            or up{job="quorate"} == 0 or up{app_kubernetes_io_name="quorate"} == 0
          )
          unless on (job, namespace, kubernetes_namespace, app_kubernetes_io_instance) (
            last_over_time(quorate_build_info[7d])
            and on (instance, namespace, kubernetes_namespace, app_kubernetes_io_instance) quorate_build_info
          )
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: Prometheus cannot scrape any node of the cluster.
          runbook_url: docs/operating/troubleshooting.md#no-node-answers

      - alert: QuorateNodeDown
        expr: |-
          up == 0 and on (job, instance, app_kubernetes_io_instance)
            (last_over_time(quorate_build_info[7d]) or last_over_time(ALERTS{alertname="QuorateNodeDown"}[1d]))
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Prometheus cannot scrape the node.
          runbook_url: docs/operating/troubleshooting.md#a-node-is-down

      - alert: QuoratePeerUnreachable
        expr: quorate_cluster_nodes_reachable < quorate_cluster_nodes
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The node cannot reach another member of its cluster.
          runbook_url: docs/operating/troubleshooting.md#a-node-is-unreachable

      - alert: QuorateNoQuorum
        expr: quorate_cluster_quorum == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The node has no quorum, and its transactions fail.
          runbook_url: docs/operating/troubleshooting.md#lost-quorum

      - alert: QuorateNodeLagging
        expr: quorate_lagging == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: The node is too far behind its peers to answer queries.
          runbook_url: docs/operating/troubleshooting.md#a-node-lags

      - alert: QuorateJournalWithoutLeader
        expr: quorate_journals_leaderless > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: A journal has no leader, and commits to its shard fail.
          runbook_url: docs/operating/troubleshooting.md#lost-quorum

      - alert: QuorateRowsUnreachable
        expr: quorate_cluster_unreachable_slots > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Some rows have no reachable copy, and scans fail.
          runbook_url: docs/operating/troubleshooting.md#missing-rows

      - alert: QuorateDiskLow
        expr: quorate_disk_free_bytes / quorate_disk_size_bytes < 0.15 or quorate_disk_free_bytes < 2 * quorate_disk_reserve_bytes
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Less than 15% of the data disk, or less than twice the reserve, is free.
          runbook_url: docs/operating/troubleshooting.md#full-disk

      - alert: QuorateDiskFull
        expr: quorate_disk_free_bytes < quorate_disk_reserve_bytes
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Free space is below --disk-reserve, and commits are refused.
          runbook_url: docs/operating/troubleshooting.md#full-disk

      - alert: QuorateDiskStalled
        expr: sum without (condition) (quorate_disk_condition{condition="stalled"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: A write to the data disk does not return.
          runbook_url: docs/operating/troubleshooting.md#disk-health

      - alert: QuorateDiskSlow
        expr: sum without (condition) (quorate_disk_condition{condition="slow"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The data disk is much slower than those of the other nodes.
          runbook_url: docs/operating/troubleshooting.md#a-node-is-slow

      - alert: QuorateNodeSlow
        expr: quorate_cluster_slow_nodes > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A node answers its peers much later than the others do. The status names it.
          runbook_url: docs/operating/troubleshooting.md#a-node-is-slow

      - alert: QuorateRedundancyLost
        expr: quorate_cluster_missing_voters > 0 or quorate_cluster_missing_copies > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: The cluster has fewer working voters or copies of rows than it should.
          runbook_url: docs/operating/troubleshooting.md#lost-redundancy

      - alert: QuorateStorageCorrupt
        expr: quorate_storage_corrupt == 1
        labels: {severity: critical}
        annotations:
          summary: The node has found a corrupt block.
          runbook_url: docs/operating/troubleshooting.md#corruption

      - alert: QuorateCommitsLost
        expr: quorate_cluster_lost_commits == 1
        labels: {severity: critical}
        annotations:
          summary: The cluster has lost commits. quorate status names the node that has them.
          runbook_url: docs/operating/recovery.md#lost-commits

      - alert: QuorateReplicasDiffer
        expr: quorate_scrub_differing_keys > 0
        labels: {severity: critical}
        annotations:
          summary: Replicas have different rows. quorate check --replicas names the tables and keys.
          runbook_url: docs/operating/scrubbing.md#replicas-that-differ

      - alert: QuorateBadBlocks
        expr: increase(quorate_storage_repaired_files_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: The node has repaired a bad block. Its disk may be failing.
          runbook_url: docs/operating/scrubbing.md#bad-blocks

      - alert: QuorateSlowFsync
        expr: histogram_quantile(0.99, rate(quorate_journal_fsync_seconds_bucket[5m])) > 0.25
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: More than 1% of WAL syncs take over 250 ms.
          runbook_url: docs/operating/troubleshooting.md#a-node-is-slow

      - alert: QuorateHighConflictRate
        expr: |-
          sum without (kind) (rate(quorate_txn_conflicts_total[5m]))
            > 1 + 0.25 * sum without (type, outcome) (rate(quorate_txn_total{type="rw",outcome="committed"}[5m]))
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: There is more than one conflict for every four commits.
          runbook_url: docs/using/transactions.md#hot-rows

      - alert: QuorateUnknownCommitOutcome
        expr: sum without (type, outcome) (increase(quorate_txn_total{outcome="unknown"}[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: A client was told that the outcome of its COMMIT is unknown.
          runbook_url: docs/using/transactions.md#resolving-a-lost-commit

      - alert: QuorateSessionCrash
        expr: increase(quorate_query_processor_crashes_total[15m]) + increase(quorate_session_panics_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: A query processor or a session has crashed.
          runbook_url: docs/using/sessions.md#process-isolation

      - alert: QuorateOverloaded
        expr: sum without (request) (rate(quorate_overload_refusals_total[2m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The node is overloaded, and refuses new transactions or logins.
          runbook_url: docs/operating/overload.md#notice-it

      - alert: QuorateConnectionsNearLimit
        expr: sum without (state) (quorate_sessions{state="open"}) > 0.9 * quorate_sessions_limit
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: More than 90% of the allowed connections are in use.
          runbook_url: docs/operating/troubleshooting.md#too-many-connections

      - alert: QuorateCertificateExpiring
        expr: quorate_certificate_remaining_seconds < 30 * 86400
        labels: {severity: warning}
        annotations:
          summary: The node's certificate expires within 30 days.
          runbook_url: docs/operating/authentication.md#node-certificates

      - alert: QuorateAuditLinesLost
        expr: increase(quorate_audit_lines_total{outcome="lost"}[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: The node could not write its audit log.
          runbook_url: docs/operating/audit.md#gaps

      - alert: QuorateProtectionNotInForce
        expr: quorate_protection_in_force == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A protection is not in force. quorate status on the node gives the remedy.
          runbook_url: docs/operating/protections.md#the-list

      - alert: QuorateBackupUnhealthy
        expr: quorate_backup_enabled == 1 and quorate_backup_healthy == 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: Continuous backup is lagging or failing.
          runbook_url: docs/operating/backup.md#failures

      - alert: QuorateStandbyLagging
        expr: quorate_replication_lag_seconds > 30
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The standby is more than 30 seconds behind its primary.
          runbook_url: docs/operating/monitoring.md#standby-alerts

      - alert: QuorateStandbyDisconnected
        expr: quorate_replication_standby_connected == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A standby is not receiving the primary's commits.
          runbook_url: docs/operating/standby.md#falling-behind-and-diverging

      - alert: QuorateCommitsPaused
        expr: quorate_replication_commits_paused == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Commits are paused by the RPO limit.
          runbook_url: docs/operating/standby.md#rpo-limit

      - alert: QuorateSubscriptionLagging
        expr: quorate_subscription_lag_seconds > 300
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A subscription is more than 5 minutes behind, and its publisher keeps WAL for it.
          runbook_url: docs/using/subscriptions.md#errors
