# What an operator must hear of. Every rule is made to fire in a test (`seawall-observe`); docs/operations/alerts.md says what to do.
# Targets carry the labels job="seawall", role="controller"|"broker", node="broker-1", dc="dc1".
groups:
  - name: seawall
    rules:
      - alert: SeawallNodeDown
        expr: up{job="seawall"} == 0
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} does not answer"
      - alert: SeawallDataCentreLost
        expr: sum by (dc) (up{job="seawall"}) == 0
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: "no node of {{ $labels.dc }} answers"
      - alert: SeawallWithoutDataCentre
        expr: max(seawall_controller_lost_data_centres_count{job="seawall"}) > 0
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: "the controllers treat {{ $value }} data centres as lost: `seawall dc status` names them"
      - alert: SeawallPartitionsDegraded
        expr: max(seawall_controller_degraded_partitions_count{job="seawall"}) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} partitions take writes under a weaker durability rule"
      - alert: SeawallSiteLossNotSurvived
        expr: max by (site) (seawall_controller_site_loss_exposed_partitions{job="seawall"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "the loss of {{ $labels.site }} would now stop {{ $value }} partitions that should survive it"
      - alert: SeawallBrokerUnwell
        expr: max by (kind) (seawall_controller_health_findings{job="seawall", kind=~"broker-unwell|broker-stalled|broker-disk-full"}) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} brokers run, but are not fit to lead ({{ $labels.kind }}): `seawall cluster health` names them"
      - alert: SeawallQuorumAtRisk
        expr: sum(up{job="seawall", role="controller"}) - floor(count(up{job="seawall", role="controller"}) / 2) < 2
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "one more controller lost, and nothing can be changed and no leader elected"
      - alert: SeawallUnhealthy
        expr: >-
          max by (kind) (seawall_controller_health_findings{job="seawall", severity=~"broken|weak"}
          or seawall_controller_health_findings{job="seawall", kind=~"unclean-election|last-write-lost|compacted-values-lost|backup-window-damaged|backup-superseded"}) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.kind }}: `seawall cluster health` says more"
      - alert: SeawallNoActiveController
        expr: (sum(seawall_controller_active_controller_count{job="seawall"}) or vector(0)) < 1
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: "no controller is active: no leader is elected, nothing can be changed"
      - alert: SeawallOfflinePartitions
        expr: max(seawall_controller_offline_partitions_count{job="seawall"}) > 0
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions have no leader"
      - alert: SeawallUnderMinIsr
        expr: max(seawall_controller_under_min_isr_partitions_count{job="seawall"}) > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions refuse acks=all: their ISR does not satisfy the durability rule"
      - alert: SeawallUnderReplicated
        expr: max(seawall_controller_under_replicated_partitions_count{job="seawall"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} partitions miss a replica"
      - alert: SeawallBrokerFenced
        expr: max(seawall_controller_fenced_broker_count{job="seawall"}) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} brokers are fenced"
      - alert: SeawallLeaseLost
        expr: max by (node) (seawall_broker_lease_remaining_ms{job="seawall"}) < 0
        for: 10s
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} has heard of no active controller for a lease"
      - alert: SeawallPreferredLeaderImbalance
        expr: max(seawall_controller_preferred_replica_imbalance_count{job="seawall"}) > 0
        for: 1h
        labels: {severity: info}
        annotations:
          summary: "{{ $value }} partitions are led by another than their preferred replica"
      - alert: SeawallDiskFull
        expr: max by (node) (seawall_broker_disk_full{job="seawall"}) == 1
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.node }} refuses records: its disk is full"
      - alert: SeawallDiskLow
        expr: >-
          min by (node) (seawall_broker_disk_free_bytes{job="seawall"} / seawall_broker_disk_total_bytes{job="seawall"}
          or seawall_controller_disk_free_bytes{job="seawall"} / seawall_controller_disk_total_bytes{job="seawall"}) < 0.1
          or max by (kind) (seawall_controller_health_findings{job="seawall", kind="disk-filling"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the disk of {{ or $labels.node \"a node\" }} is almost full, or will be full within hours"
      - alert: SeawallProduceRefused
        expr: sum by (outcome) (rate(seawall_broker_produce_batches_total{job="seawall", outcome!="ok"}[5m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "producers are refused: {{ $labels.outcome }}"
      - alert: SeawallProduceSlow
        expr: histogram_quantile(0.99, sum by (le) (rate(seawall_broker_produce_seconds_bucket{job="seawall"}[5m]))) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "one in a hundred produce requests takes {{ $value | humanizeDuration }}"
      - alert: SeawallGroupStuck
        expr: >-
          max by (group, topic) (seawall_broker_group_lag_records{job="seawall"} > 0
          and delta(seawall_broker_group_committed_records{job="seawall"}[5m]) == 0)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.group }} has not read {{ $value }} records of {{ $labels.topic }}, and does not go on"
      - alert: SeawallCertificateExpires
        expr: min by (node, set) (seawall_tls_certificate_expiry_seconds{job="seawall"}) < 14 * 86400
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "a certificate or CA of {{ $labels.node }} ({{ $labels.set }}) ends in {{ $value | humanizeDuration }}"
      - alert: SeawallConnectionsRefused
        expr: sum by (node, listener) (increase(seawall_connections_refused_total{job="seawall"}[5m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} has no place left for connections to {{ $labels.listener }}"
      - alert: SeawallLinkRpoHigh
        expr: max by (link) (seawall_link_rpo_seconds{job="seawall"}) > 60
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "a failover of link {{ $labels.link }} would lose the writes of {{ $value | humanizeDuration }}"
      - alert: SeawallLinkNearBound
        expr: >-
          max by (link) (seawall_link_rpo_seconds{job="seawall"})
          / max by (link) (seawall_link_max_lag_seconds{job="seawall"} > 0) > 0.5
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: "link {{ $labels.link }} is at {{ $value | humanizePercentage }} of its --max-lag: producers are slowed down or refused"
      - alert: SeawallLinkFenced
        expr: max by (link) (seawall_link_state{job="seawall", state="fenced"}) == 1
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: "the other cluster has taken link {{ $labels.link }} over, and nothing is copied: see `seawall link resync`"
      # The RPO is absent while no complete cut is known, which counts as too old.
      - alert: SeawallBackupOld
        expr: >-
          max(seawall_backup_running{job="seawall"}) == 1
          unless min(seawall_backup_rpo_seconds{job="seawall"}) - max(seawall_backup_interval_seconds{job="seawall"}) < 60
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the backup's next complete cut is more than a minute late: see `seawall backup status`"
