# promtool test rules deploy/prometheus/alerts_days_test.yml
# Outages of several days. They have a file of their own for its long evaluation interval.
rule_files: [alerts.yml]
evaluation_interval: 1h
tests:
  # One job for each cluster. The targets of `stopped` stay, and those of `deleted` vanish.
  - interval: 1h
    input_series:
      - {series: 'up{job="healthy", instance="h1"}', values: 1+0x200}
      - {series: 'quorate_build_info{job="healthy", instance="h1"}', values: 1+0x200}
      - {series: 'up{job="healthy", instance="h2"}', values: 1 0+0x200}
      - {series: 'quorate_build_info{job="healthy", instance="h2"}', values: 1 stale}
      - {series: 'up{job="former-name", instance="h1"}', values: 1 stale}
      - {series: 'quorate_build_info{job="former-name", instance="h1"}', values: 1 stale}
      - {series: 'up{job="other-program", instance="o1"}', values: 0+0x200}
      - {series: 'up{job="stopped", instance="s1"}', values: 1 0+0x200}
      - {series: 'quorate_build_info{job="stopped", instance="s1"}', values: 1 stale}
      - {series: 'up{job="deleted", instance="d1"}', values: 1 stale}
      - {series: 'quorate_build_info{job="deleted", instance="d1"}', values: 1 stale}
    alert_rule_test:
      - alertname: QuorateClusterDown
        eval_time: 2h
        exp_alerts: &stopped-and-deleted
          - exp_labels: {job: stopped, severity: critical}
            exp_annotations: &cluster-down
              summary: Prometheus cannot scrape any node of the cluster.
              runbook_url: docs/operating/troubleshooting.md#no-node-answers
          - exp_labels: {job: deleted, severity: critical}
            exp_annotations: *cluster-down
      - {alertname: QuorateClusterDown, eval_time: 6d, exp_alerts: *stopped-and-deleted}
      - alertname: QuorateClusterDown
        eval_time: 8d
        exp_alerts:
          - exp_labels: {job: stopped, severity: critical}
            exp_annotations: *cluster-down
      - alertname: QuorateNodeDown
        eval_time: 8d
        exp_alerts:
          - exp_labels: {job: healthy, instance: h2, severity: warning}
            exp_annotations: &node-down
              summary: Prometheus cannot scrape the node.
              runbook_url: docs/operating/troubleshooting.md#a-node-is-down
          - exp_labels: {job: stopped, instance: s1, severity: warning}
            exp_annotations: *node-down
