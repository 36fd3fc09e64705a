# Alert rules for Pharos. docs/monitoring.md explains them. They need the job "pharos", and the target labels
# cluster and instance (the name of the node), as shown there.
#
# All rules are in one group, because they must be evaluated in this order.
groups:
  - name: pharos
    rules:
      # All nodes export the state of the whole cluster, but a node that is cut off has a wrong view of it.
      # So only the nodes with a quorum count, with the value 1. If there is none, the others count, with 0.
      - record: instance:pharos_view:trusted
        expr: |
          max by (cluster, instance) (pharos_waiting_for_peers == 0 unless on (cluster, instance) pharos_quorum_margin < 0) + 1
          or on (cluster) max by (cluster, instance) (pharos_waiting_for_peers == 0)

      # Without a quorum, a service is down only if no node finds it up. The same goes for databases.
      - record: service:pharos_service_up:trusted
        expr: |
          min by (cluster, service) (pharos_service_up and on (cluster, instance) instance:pharos_view:trusted == 1)
          or max by (cluster, service) (pharos_service_up and on (cluster, instance) instance:pharos_view:trusted == 0)

      - record: database:pharos_database_writable:trusted
        expr: |
          min by (cluster, database) (pharos_database_writable and on (cluster, instance) instance:pharos_view:trusted == 1)
          or max by (cluster, database) (pharos_database_writable and on (cluster, instance) instance:pharos_view:trusted == 0)

      - record: site:pharos_site_reachable:trusted
        expr: max by (cluster, site) (pharos_site_reachable and on (cluster, instance) instance:pharos_view:trusted == 1)

      - record: node:pharos_cluster_node_reachable:trusted
        expr: max by (cluster, site, node) (pharos_cluster_node_reachable and on (cluster, instance) instance:pharos_view:trusted == 1)

      - record: site:pharos_site_drained:trusted
        expr: max by (cluster, site) (pharos_site_drained == 1 and on (cluster, instance) instance:pharos_view:trusted == 1)

      - record: site:pharos_site_lost:trusted
        expr: max by (cluster, site) (pharos_site_lost == 1 and on (cluster, instance) instance:pharos_view:trusted == 1)

      # The sites that PharosSiteMissing reports. Operators already know about a site that is drained or declared lost.
      - record: site:pharos_site_missing:trusted
        expr: site:pharos_site_reachable:trusted == 0 unless site:pharos_site_drained:trusted unless site:pharos_site_lost:trusted

      # pharos_alarm lacks the warnings that a failed site or a planned run explains. The value is 0 without a quorum:
      # then only pages use it.
      - record: alarm:pharos_alarm:trusted
        expr: max by (cluster, alarm, code, level) (pharos_alarm * on (cluster, instance) group_left () instance:pharos_view:trusted)

      # Pages

      - alert: PharosServiceDown
        expr: service:pharos_service_up:trusted == 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "Service {{ $labels.service }} is down."
          command: "pharos status {{ $labels.service }}"
          runbook_url: https://github.com/scloudstack/pharos/blob/main/docs/runbooks/README.md

      # Each recovery restarts the delay of PharosServiceDown.
      - alert: PharosServiceFlapping
        expr: changes(service:pharos_service_up:trusted[10m]) >= 6 and avg_over_time(service:pharos_service_up:trusted[10m]) < 0.8
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "Service {{ $labels.service }} goes down again and again."
          command: "pharos status {{ $labels.service }}"
          runbook_url: https://github.com/scloudstack/pharos/blob/main/docs/runbooks/README.md

      - alert: PharosQuorumLost
        expr: max by (cluster) (pharos_quorum_margin) < 0
        for: 2m
        labels: {severity: page}
        annotations:
          summary: "Quorum lost: answers are frozen, and automatic failover is off."
          command: "pharos cluster status"
          runbook_url: https://github.com/scloudstack/pharos/blob/main/docs/runbooks/both-sites-lost.md

      # Here and below, last_over_time keeps the alert of a node through a failed scrape.
      - alert: PharosNodeWaitsForPeers
        expr: max by (cluster, instance) (last_over_time(pharos_waiting_for_peers[2m])) == 1
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "Node {{ $labels.instance }} waits for peers and answers steered names with SERVFAIL. Run the command there."
          command: "pharos status"
          runbook_url: https://github.com/scloudstack/pharos/blob/main/docs/how-it-decides.md#starting-a-node

      - alert: PharosZoneNotServed
        expr: count by (cluster, zone) (last_over_time(pharos_zone_source{source="none"}[2m]))
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "Zone {{ $labels.zone }} answers SERVFAIL. Nodes: {{ $value }}."
          command: "pharos alarm list"
          runbook_url: https://github.com/scloudstack/pharos/blob/main/docs/operations.md#starting-and-reloading

      - alert: PharosAddressMissing
        expr: |
          max by (cluster, node) (label_replace(alarm:pharos_alarm:trusted{code="address-missing"}, "node", "$1", "alarm", "([^/]+)/.*"))
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "The host of node {{ $labels.node }} lacks a listen address, so the node does not answer there."
          command: "pharos alarm list"
          runbook_url: https://github.com/scloudstack/pharos/blob/main/docs/operations.md#listen-addresses

      - alert: PharosSiteMissing
        expr: site:pharos_site_missing:trusted + on (cluster) group_left () min by (cluster) (pharos_quorum_margin >= 0)
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "All nodes of {{ $labels.site }} are unreachable. Sites that can still fail without losing the quorum: {{ $value }}."
          command: "pharos status"
          runbook_url: https://github.com/scloudstack/pharos/blob/main/docs/runbooks/production-site-lost.md

      - alert: PharosDatabaseTwoPrimaries
        expr: |
          max by (cluster, database) (
            label_replace(alarm:pharos_alarm:trusted{code="database-several-primaries"}, "database", "$1", "alarm", "database/([^/]+)/.*")
          )
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "Database {{ $labels.database }} has several primaries, so its data can diverge."
          command: "pharos databases {{ $labels.database }}"
          runbook_url: https://github.com/scloudstack/pharos/blob/main/docs/databases.md#changing-the-primary

      # The metric can be absent while no node reaches the primary. It is also 0 for two primaries.
      - alert: PharosDatabaseAcceptsNoWrites
        expr: |
          database:pharos_database_writable:trusted == 0 unless on (cluster, database) ALERTS{alertname="PharosDatabaseTwoPrimaries"}
          or max by (cluster, database) (
            label_replace(alarm:pharos_alarm:trusted{code="database-primary-down"} == 1, "database", "$1", "alarm", "database/([^/]+)/.*")
          )
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "Database {{ $labels.database }} accepts no writes."
          command: "pharos databases {{ $labels.database }}"
          runbook_url: https://github.com/scloudstack/pharos/blob/main/docs/runbooks/production-site-lost.md#if-a-database-does-not-fail-over

      - alert: PharosRunPaused
        expr: |
          max by (cluster, run) (
            label_replace(alarm:pharos_alarm:trusted{code=~"run-paused|run-abandoned|run-stuck"}, "run", "$1", "alarm", "plan/run/(.*)")
          )
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "Run {{ $labels.run }} does not continue without an operator."
          command: "pharos plan status {{ $labels.run }}"
          runbook_url: https://github.com/scloudstack/pharos/blob/main/docs/runbooks/paused-run.md

      - alert: PharosRunBlocksWrites
        expr: |
          max by (cluster, run) (label_replace(
            alarm:pharos_alarm:trusted{code="run-blocks-writes"} or alarm:pharos_alarm:trusted{code="run-waiting", level="critical"},
            "run", "$1", "alarm", "plan/run/(.*)"
          ))
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "Clients can't write until run {{ $labels.run }} continues."
          command: "pharos plan status {{ $labels.run }}"
          runbook_url: https://github.com/scloudstack/pharos/blob/main/docs/runbooks/paused-run.md

      - alert: PharosRecoveryPointsLost
        expr: |
          max by (cluster, dataset, target) (label_replace(
            label_replace(alarm:pharos_alarm:trusted{code="replication-points-lost"}, "dataset", "$1", "alarm", "[^/]+/([^/]+)/.*"),
            "target", "$1", "alarm", "[^/]+/[^/]+/(.*)"
          ))
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "The recovery points of {{ $labels.dataset }} have disappeared from {{ $labels.target }}."
          command: "pharos replication status {{ $labels.dataset }}"
          runbook_url: https://github.com/scloudstack/pharos/blob/main/docs/runbooks/data-deleted-or-encrypted.md

      - alert: PharosRecoveryPointsHidden
        expr: |
          max by (cluster, dataset, target) (label_replace(
            label_replace(alarm:pharos_alarm:trusted{code="replication-points-hidden"}, "dataset", "$1", "alarm", "[^/]+/([^/]+)/.*"),
            "target", "$1", "alarm", "[^/]+/[^/]+/(.*)"
          ))
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "Others have deleted or replaced objects of {{ $labels.dataset }} in {{ $labels.target }}."
          command: "pharos replication status {{ $labels.dataset }}"
          runbook_url: https://github.com/scloudstack/pharos/blob/main/docs/runbooks/data-deleted-or-encrypted.md

      # All critical alarms that have no rule above, also those of later versions.
      - alert: PharosCriticalAlarm
        expr: |
          max by (cluster, alarm, code) (alarm:pharos_alarm:trusted{
            level="critical",
            code!~"service-down|node-waiting|database-primary-down|database-no-writes|database-several-primaries|replication-points-lost|replication-points-hidden|run-paused|run-abandoned|run-stuck|run-waiting|run-blocks-writes"
          })
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "Critical alarm {{ $labels.code }}: {{ $labels.alarm }}."
          command: "pharos alarm list"
          runbook_url: https://github.com/scloudstack/pharos/blob/main/docs/runbooks/README.md

      - alert: PharosMetricsMissing
        expr: |
          count by (cluster) (up{job="pharos"}) unless on (cluster) pharos_status_available == 1
          or absent(up{job="pharos"})
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "Prometheus gets the state from no node, so no other alert can fire. Check the nodes and the targets of the job pharos."
          command: "pharos status"
          runbook_url: https://github.com/scloudstack/pharos/blob/main/docs/monitoring.md#setup

      # Warnings

      # The warnings that this alarm explains are not in pharos_alarm, so this is their only alert.
      - alert: PharosSiteDown
        expr: |
          max by (cluster, site) (label_replace(alarm:pharos_alarm:trusted{code="site-down"} == 1, "site", "$1", "alarm", "site/(.*)"))
          unless on (cluster, site) (site:pharos_site_missing:trusted or site:pharos_site_drained:trusted)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A requirement or all endpoints of {{ $labels.site }} are down."
          command: "pharos status"
          runbook_url: https://github.com/scloudstack/pharos/blob/main/docs/runbooks/production-site-lost.md

      # pharos_service_drained_endpoints exists for every service.
      - alert: PharosServiceHealthUnknown
        expr: |
          group by (cluster, service) (pharos_service_drained_endpoints and on (cluster, instance) instance:pharos_view:trusted == 1)
          unless service:pharos_service_up:trusted
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The health of service {{ $labels.service }} is unknown, so its failure would give no page."
          command: "pharos status {{ $labels.service }}"
          runbook_url: https://github.com/scloudstack/pharos/blob/main/docs/how-it-decides.md#3-health-of-an-endpoint

      - alert: PharosStandbyDown
        expr: max by (cluster) (alarm:pharos_alarm:trusted{code="service-standby-down"} == 1)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Endpoints in another metro are down, so services could not fail over to them."
          command: "pharos status"
          runbook_url: https://github.com/scloudstack/pharos/blob/main/docs/how-it-decides.md#3-health-of-an-endpoint

      - alert: PharosServiceWithoutRedundancy
        expr: |
          max by (cluster, service) (
            pharos_service_redundant == 0
            and on (cluster, instance) instance:pharos_view:trusted == 1
            unless on (cluster, instance, service) pharos_service_drained_endpoints > 0
          )
          unless on (cluster, service) service:pharos_service_up:trusted == 0
          unless on (cluster, service) (
            pharos_endpoint_up == 0
            and on (cluster, instance) instance:pharos_view:trusted == 1
            and on (cluster, site) (site:pharos_site_missing:trusted or ALERTS{alertname="PharosSiteDown"})
          )
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Service {{ $labels.service }} has no redundancy: one more failure takes it down."
          command: "pharos status {{ $labels.service }}"
          runbook_url: https://github.com/scloudstack/pharos/blob/main/docs/runbooks/production-site-lost.md

      # PharosSiteMissing has the margin in its summary. With one or two sites, the margin is never above 0.
      # The lowest margin counts: the node with the highest may be at the next site that fails.
      - alert: PharosQuorumAtRisk
        expr: |
          min by (cluster) (pharos_quorum_margin >= 0) == 0
          and on (cluster) (pharos_quorum_voting_sites > 2 or site:pharos_site_lost:trusted)
          unless on (cluster) site:pharos_site_missing:trusted
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Quorum at risk: if one more site fails, automatic failover stops."
          command: "pharos cluster status"
          runbook_url: https://github.com/scloudstack/pharos/blob/main/docs/runbooks/production-site-lost.md

      - alert: PharosNodeMissing
        expr: |
          node:pharos_cluster_node_reachable:trusted == 0
          unless on (cluster, site) site:pharos_site_reachable:trusted == 0
          unless on (cluster, site) site:pharos_site_drained:trusted
          unless on (cluster, node) (pharos_cluster_node_drained == 1 and on (cluster, instance) instance:pharos_view:trusted == 1)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.node }} at {{ $labels.site }} is unreachable."
          command: "pharos cluster status"
          runbook_url: https://github.com/scloudstack/pharos/blob/main/docs/cluster.md

      - alert: PharosNodeNotScraped
        expr: |
          max by (cluster, node) (label_replace(up{job="pharos"}, "node", "$1", "instance", "(.*)")) == 0
          and on (cluster) instance:pharos_view:trusted == 1
          unless on (cluster, node) node:pharos_cluster_node_reachable:trusted == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Prometheus can't scrape node {{ $labels.node }}. Check its port, its certificate and the token."
          command: "pharos alarm list"
          runbook_url: https://github.com/scloudstack/pharos/blob/main/docs/monitoring.md#setup

      # A node that waits for peers has an alert of its own.
      - alert: PharosNodesAnswerDifferently
        expr: |
          max by (cluster) (
            pharos_cluster_node_differs == 1
            and on (cluster, instance) instance:pharos_view:trusted == 1
            unless on (cluster, node) label_replace(pharos_waiting_for_peers == 1, "node", "$1", "instance", "(.*)")
          )
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "Nodes have different answers, configurations or zones."
          command: "pharos cluster status"
          runbook_url: https://github.com/scloudstack/pharos/blob/main/docs/cluster.md

      # All nodes get the same files and have the same receivers, so these alerts count the nodes.
      - alert: PharosConfigurationRejected
        expr: count by (cluster) (last_over_time(pharos_config_last_reload_failed[2m]) == 1)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The configuration on disk was rejected, and the previous one stays in effect. Nodes: {{ $value }}."
          command: "pharos alarm list"
          runbook_url: https://github.com/scloudstack/pharos/blob/main/docs/operations.md#starting-and-reloading

      - alert: PharosConfigurationUnconfirmed
        expr: |
          count by (cluster) (last_over_time(pharos_config_unconfirmed[2m]) == 1)
          or count by (cluster) (alarm:pharos_alarm:trusted{code="config-rolled-back"})
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The new configuration is not confirmed, or was rolled back. Nodes: {{ $value }}."
          command: "pharos alarm list"
          runbook_url: https://github.com/scloudstack/pharos/blob/main/docs/operations.md#starting-and-reloading

      - alert: PharosZoneNotServedFromFile
        expr: count by (cluster, zone) (max by (cluster, instance, zone) (last_over_time(pharos_zone_source{source!="none"}[2m])))
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Zone {{ $labels.zone }} is not served from its file. Nodes: {{ $value }}."
          command: "pharos alarm list"
          runbook_url: https://github.com/scloudstack/pharos/blob/main/docs/operations.md#starting-and-reloading

      - alert: PharosNotificationsNotDelivered
        expr: |
          count by (cluster) (sum by (cluster, instance) (increase(pharos_alert_deliveries_total{result="given-up"}[1h])) > 0)
          or count by (cluster) (alarm:pharos_alarm:trusted{code="notifications-failing"} == 1)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A receiver does not accept the notifications of Pharos. Nodes: {{ $value }}."
          command: "pharos alarm list"
          runbook_url: https://github.com/scloudstack/pharos/blob/main/docs/alarms.md#delivery

      - alert: PharosDiskFailing
        expr: max by (cluster, instance) (last_over_time(pharos_disk_failing[2m])) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.instance }} can't write to its data folder, and rejects orders."
          command: "pharos alarm list"
          runbook_url: https://github.com/scloudstack/pharos/blob/main/docs/operations.md#the-data-folder

      - alert: PharosNodeOverloaded
        expr: |
          sum by (cluster, instance) (rate(pharos_observations_lost_total[5m])) > 0
          or sum by (cluster, instance) (rate(pharos_probe_late_total[5m]))
            > 0.1 * sum by (cluster, instance) (rate(pharos_probe_checks_total[5m]))
          or min by (cluster, instance) (min_over_time(pharos_status_available[5m])) == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.instance }} is too busy for its health checks or its status. Check the CPU load of its host."
          command: "pharos cluster status"
          runbook_url: https://github.com/scloudstack/pharos/blob/main/docs/sizes.md

      - alert: PharosDatabaseRPOMissed
        expr: |
          max by (cluster, database) (
            label_replace(label_replace(
              alarm:pharos_alarm:trusted{code=~"database-rpo-missed|database-lag-unknown|database-primary-unknown|database-replica-stopped"} == 1,
              "database", "$1", "alarm", "database/([^/]+)/.*"
            ), "site", "$1", "alarm", ".*/(.*)")
            unless on (cluster, site) (site:pharos_site_missing:trusted or site:pharos_site_drained:trusted)
          )
          unless on (cluster, database) ALERTS{alertname="PharosDatabaseAcceptsNoWrites"}
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A replica of {{ $labels.database }} misses the RPO or has stopped, or its lag is unknown."
          command: "pharos databases {{ $labels.database }}"
          runbook_url: https://github.com/scloudstack/pharos/blob/main/docs/databases.md#the-lag

      # The RPO is absent while it is unknown. The label alarm is the cause that an alarm about the copy has.
      - record: copy:pharos_replication_rpo_missed:trusted
        expr: |
          label_join(label_replace(
            max by (cluster, dataset, target) (pharos_replication_rpo_goal_seconds and on (cluster, instance) instance:pharos_view:trusted == 1)
            unless on (cluster, dataset, target) (
              pharos_replication_rpo_seconds <= pharos_replication_rpo_goal_seconds
              and on (cluster, instance) instance:pharos_view:trusted == 1
            ),
            "alarm", "replication", "", ""
          ), "alarm", "/", "alarm", "dataset", "target")

      # The copy to a missing site may have no alarm at all. So meanwhile, only copies with an alarm of their own count.
      - alert: PharosDatasetRPOMissed
        expr: |
          max by (cluster, dataset, target) (
            (
              copy:pharos_replication_rpo_missed:trusted unless on (cluster) site:pharos_site_missing:trusted
              or copy:pharos_replication_rpo_missed:trusted and on (cluster, alarm) alarm:pharos_alarm:trusted
            )
            unless on (cluster, alarm) (pharos_alarm_effect and on (cluster, instance) instance:pharos_view:trusted == 1)
            unless on (cluster, alarm) alarm:pharos_alarm:trusted{code=~"replication-points-lost|replication-points-hidden|replication-blocked|replication-record-untrusted"}
          )
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The copy of {{ $labels.dataset }} at {{ $labels.target }} misses its RPO, or its RPO is unknown."
          command: "pharos replication status {{ $labels.dataset }}"
          runbook_url: https://github.com/scloudstack/pharos/blob/main/docs/replication.md#runs

      - alert: PharosSourceDamaged
        expr: |
          max by (cluster, dataset) (
            label_replace(alarm:pharos_alarm:trusted{code="replication-source-suspect"} == 1, "dataset", "$1", "alarm", "[^/]+/([^/]+)/.*")
          )
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The source of {{ $labels.dataset }} has changed by more than max_change, and may be damaged. Earlier recovery points are kept."
          command: "pharos backup list {{ $labels.dataset }}"
          runbook_url: https://github.com/scloudstack/pharos/blob/main/docs/runbooks/data-deleted-or-encrypted.md

      - alert: PharosCredentialsExpiring
        expr: |
          max by (cluster, dataset) (
            label_replace(alarm:pharos_alarm:trusted{code="replication-credentials"} == 1, "dataset", "$1", "alarm", "[^/]+/([^/]+)/.*")
          )
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The temporary credentials for {{ $labels.dataset }} can't be renewed. Its copies fail when they expire."
          command: "pharos replication status {{ $labels.dataset }}"
          runbook_url: https://github.com/scloudstack/pharos/blob/main/docs/cloud.md

      - alert: PharosLockBehind
        expr: |
          max by (cluster, dataset) (
            label_replace(alarm:pharos_alarm:trusted{code="replication-lock-behind"} == 1, "dataset", "$1", "alarm", "[^/]+/([^/]+)/.*")
          )
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The recovery points of {{ $labels.dataset }} are not locked as configured."
          command: "pharos replication status {{ $labels.dataset }}"
          runbook_url: https://github.com/scloudstack/pharos/blob/main/docs/locked-copies.md

      - alert: PharosCopyBlocked
        expr: |
          max by (cluster, dataset) (label_replace(
            alarm:pharos_alarm:trusted{code=~"replication-blocked|replication-record-untrusted"} == 1,
            "dataset", "$1", "alarm", "[^/]+/([^/]+)/.*"
          ))
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "A copy of {{ $labels.dataset }} is blocked to protect its target. The source may be damaged."
          command: "pharos replication status {{ $labels.dataset }}"
          runbook_url: https://github.com/scloudstack/pharos/blob/main/docs/replication.md#protection-against-a-damaged-source

      # A database runs alone while the site of its replica is drained.
      - alert: PharosFailoverNotPossible
        expr: |
          max by (cluster, database) (label_replace(
            alarm:pharos_alarm:trusted{code=~"database-failover-impossible|database-failover-limit|database-runs-alone"} == 1,
            "database", "$1", "alarm", "database/([^/]+)/.*"
          ))
          unless on (cluster, database) ALERTS{alertname="PharosDatabaseAcceptsNoWrites"}
          unless on (cluster) (site:pharos_site_missing:trusted or site:pharos_site_drained:trusted)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Database {{ $labels.database }} would not fail over automatically."
          command: "pharos databases {{ $labels.database }}"
          runbook_url: https://github.com/scloudstack/pharos/blob/main/docs/runbooks/production-site-lost.md#if-a-database-does-not-fail-over

      - alert: PharosPlanNotReady
        expr: |
          max by (cluster, plan) (label_replace(alarm:pharos_alarm:trusted{code="plan-would-fail"} == 1, "plan", "$1", "alarm", "plan/(.*)"))
          unless on (cluster) (site:pharos_site_missing:trusted or site:pharos_site_drained:trusted)
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "A switchover or failback of plan {{ $labels.plan }} would fail."
          command: "pharos plan list"
          runbook_url: https://github.com/scloudstack/pharos/blob/main/docs/plans.md

      - alert: PharosDrillNotPassed
        expr: |
          max by (cluster, plan, code) (label_replace(
            alarm:pharos_alarm:trusted{code=~"drill-failed|drill-missed-rto|drill-overdue|drill-not-removed"} == 1,
            "plan", "$1", "alarm", "drill/([^/]+).*"
          ))
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The drill of plan {{ $labels.plan }} needs attention: {{ $labels.code }}."
          command: "pharos plan list"
          runbook_url: https://github.com/scloudstack/pharos/blob/main/docs/drills.md

      - alert: PharosRunWaiting
        expr: |
          max by (cluster, run) (
            label_replace(alarm:pharos_alarm:trusted{code=~"run-waiting|run-needs-approval", level="warning"} == 1, "run", "$1", "alarm", "plan/run/(.*)")
          )
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Run {{ $labels.run }} waits for a confirmation."
          command: "pharos plan status {{ $labels.run }}"
          runbook_url: https://github.com/scloudstack/pharos/blob/main/docs/runbooks/paused-run.md

      - alert: PharosLinkOverBudget
        expr: |
          max by (cluster, link) (label_replace(alarm:pharos_alarm:trusted{code=~"link-degraded|link-down"} == 1, "link", "$1", "alarm", "link/(.*)"))
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Link {{ $labels.link }} exceeds its budget or is down."
          command: "pharos links {{ $labels.link }}"
          runbook_url: https://github.com/scloudstack/pharos/blob/main/docs/links.md

      - alert: PharosBGPSessionDown
        expr: |
          count by (cluster, peer) (label_replace(alarm:pharos_alarm:trusted{code="bgp-session-down"} == 1, "peer", "$1", "alarm", "[^/]+/bgp/(.*)"))
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The BGP session with router {{ $labels.peer }} is down. Nodes: {{ $value }}."
          command: "pharos bgp"
          runbook_url: https://github.com/scloudstack/pharos/blob/main/docs/bgp.md

      # Faults that neither planned work nor another incident explains.
      - alert: PharosWarningAlarm
        expr: |
          max by (cluster, alarm, code) ((
            alarm:pharos_alarm:trusted{code=~"checks-not-running|checks-files-stale|host-unresolved|host-address-ignored|host-addresses-mixed|node-isolated|link-not-measured|zone-not-steered"}
            or alarm:pharos_alarm:trusted{code=~"service-family-down|checks-flapping"}
            or alarm:pharos_alarm:trusted{code=~"node-clock-skew|node-messages-rejected|node-entries-denied|node-entries-invalid"}
            or alarm:pharos_alarm:trusted{code=~"disk-damaged|file-missing|gossip-failing|stores-failing|api-failing|agent-failing"}
            or alarm:pharos_alarm:trusted{code=~"bgp-bfd-down|bgp-too-many-routes|vip-not-announced|vip-answers-arp"}
            or alarm:pharos_alarm:trusted{code=~"database-lingering-clients|database-voter-failing|replication-changes-missed|replication-unusable"}
            or alarm:pharos_alarm:trusted{code=~"part-panicked|secondary-behind|token-expiring", level="warning"}
          ) == 1)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Alarm {{ $labels.code }}: {{ $labels.alarm }}."
          command: "pharos alarm list"
          runbook_url: https://github.com/scloudstack/pharos/blob/main/docs/alarms.md#codes
