# Alerting rules for mqcontainer. Each alert resolves when its cause is gone, and "for" suppresses brief spikes.
groups:
  - name: mqcontainer
    rules:
      - alert: ContainerGone
        expr: up{job="mqcontainer"} == 0
        for: 1m
        annotations:
          summary: "{{ $labels.instance }} cannot be scraped, so its brokers are not monitored"

      - alert: BrokerDown
        expr: mqcontainer_broker_up == 0
        for: 1m
        annotations:
          summary: "{{ $labels.node_id }} {{ $labels.broker_id }} is down; /readyz gives the reason"

      - alert: BrokerGone
        expr: max by (cluster, node_id, broker_id) (last_over_time(mqcontainer_broker_up[1d])) unless max by (cluster, node_id, broker_id) (mqcontainer_broker_up)
        for: 2m
        annotations:
          summary: "{{ $labels.node_id }} {{ $labels.broker_id }} has disappeared. The alert resolves after a day; silence it if the broker was removed on purpose"

      - alert: DiskNearlyFull
        expr: mqcontainer_disk_used_ratio > 0.85
        for: 5m
        annotations:
          summary: "The disk of {{ $labels.node_id }} {{ $labels.broker_id }} is {{ $value | humanizePercentage }} full; at 90% the brokers above their share reject messages"

      - alert: BrokerAboveDiskShare
        expr: mqcontainer_store_used_bytes > mqcontainer_store_share_bytes and mqcontainer_disk_used_ratio > 0.8
        for: 5m
        annotations:
          summary: "{{ $labels.node_id }} {{ $labels.broker_id }} uses {{ $value | humanize1024 }}B, more than its share of a nearly full disk; from 85% it deletes unexpired messages"

      - alert: StoreAtMaxSize
        expr: mqcontainer_store_used_bytes >= mqcontainer_store_max_bytes
        for: 15m
        annotations:
          summary: "{{ $labels.node_id }} {{ $labels.broker_id }} stays at limits.max_store_size, so it rejects messages or cannot delete its oldest files"

      # The causes of the next four alerts outlast a restart. "mqcontainer broker clear-findings" ends them.
      - alert: RecordsDamaged
        expr: max by (cluster, node_id, broker_id) (mqcontainer_store_damaged_ranges) > 0
        for: 1m
        annotations:
          summary: "{{ $labels.node_id }} {{ $labels.broker_id }} has damaged records that no replica has repaired; start any absent replica and run mqcontainer broker verify {{ $labels.node_id }}, or accept the loss with mqcontainer broker clear-findings {{ $labels.node_id }}"

      - alert: RecordsRepaired
        expr: mqcontainer_store_repaired_records > 0
        annotations:
          summary: "{{ $labels.node_id }} {{ $labels.broker_id }} has repaired damaged records; check its disk, run mqcontainer broker verify {{ $labels.node_id }}, then mqcontainer broker clear-findings {{ $labels.node_id }}"

      - alert: MessagesQuarantined
        expr: mqcontainer_store_quarantined_messages > 0
        annotations:
          summary: "{{ $labels.node_id }} {{ $labels.broker_id }} has quarantined messages that may have been acknowledged; send them again from the directory that mqcontainer status names, then run mqcontainer broker clear-findings {{ $labels.node_id }}"

      - alert: UnexpiredFilesDeleted
        expr: mqcontainer_store_unexpired_files_deleted > 0
        annotations:
          summary: "{{ $labels.node_id }} {{ $labels.broker_id }} has deleted unexpired messages because its disk was nearly full; add space or shorten the retention, then run mqcontainer broker clear-findings {{ $labels.node_id }}"

      - alert: LagGrowing
        expr: max by (cluster, node_id, consumer_group, topic) (delta(rocketmq_consumer_lag_messages[10m])) >= 0 and max by (cluster, node_id, consumer_group, topic) (rocketmq_consumer_lag_messages) > 1000
        for: 10m
        annotations:
          summary: >-
            {{ $labels.consumer_group }} lags on {{ $labels.topic }} and is not catching up
            {{- $group := printf "{cluster=%q,node_id=%q,consumer_group=%q}" $labels.cluster $labels.node_id $labels.consumer_group }}
            {{- if printf "mqcontainer_consumer_paused%s == 1" $group | query }}; the group is paused
            {{- else if printf "mqcontainer_consumer_max_rate%s" $group | query }}; the group has a maximum rate
            {{- end }}

      - alert: GroupPaused
        expr: max by (cluster, consumer_group) (mqcontainer_consumer_paused) == 1
        for: 1h
        annotations:
          summary: "{{ $labels.consumer_group }} is paused, and retention continues to delete its messages; mqcontainer group resume ends the pause"

      - alert: ReplicaBehind
        expr: mqcontainer_replicas_in_sync < mqcontainer_replicas_expected
        for: 5m
        annotations:
          summary: "{{ $labels.node_id }} has too few in-sync replicas; mqcontainer_replica_lag_bytes shows which one lags"

      - alert: SendsFailing
        expr: increase(mqcontainer_sends_refused_total[5m]) > 0
        for: 1m
        annotations:
          summary: "{{ $labels.node_id }} is rejecting messages: {{ $labels.reason }}"

      - alert: ControllerUnreachable
        expr: mqcontainer_controller_reachable == 0
        for: 1m
        annotations:
          summary: "{{ $labels.node_id }} reaches no Controller that leads, so no failover is possible"

      - alert: BrokerReadOnly
        expr: rocketmq_broker_permission == 4
        for: 1h
        annotations:
          summary: "The brokerPermission of {{ $labels.node_id }} is read-only, so producers avoid it"

      # Every container reports the next two gauges, at different times. With the minimum, the first to see a repair
      # resolves the alert.
      - alert: BrokerDrained
        expr: min by (cluster, node_id) (mqcontainer_cluster_broker_drained) == 1 unless max by (cluster, node_id) (rocketmq_broker_permission) == 4
        for: 1h
        annotations:
          summary: "{{ $labels.node_id }} is drained, so producers avoid it; remove it, or run mqcontainer broker resume"

      - alert: DefinitionsDiffer
        expr: min by (cluster) (mqcontainer_cluster_differing_definitions) > 0
        for: 15m
        annotations:
          summary: "Definitions differ between the brokers of {{ $labels.cluster }}; mqcontainer doctor lists them"

      - alert: ConnectionsRefused
        expr: increase(mqcontainer_connections_refused_total[5m]) > 0
        for: 1m
        annotations:
          summary: "{{ $labels.instance }} refuses new clients; raise limits.connections and the limit of open files"

      - alert: CertificateExpiring
        expr: mqcontainer_tls_certificate_expiry_timestamp_seconds - time() < 30 * 86400
        for: 1m
        annotations:
          summary: "A certificate in {{ $labels.file }} on {{ $labels.instance }} expires within 30 days"

      - alert: ArchiveFailing
        expr: mqcontainer_archive_failing == 1
        for: 5m
        annotations:
          summary: "The archive of {{ $labels.node_id }} {{ $labels.broker_id }} is failing, so its disk fills up and archived messages may be unreadable; mqcontainer status gives the reason"

      - alert: ArchiveDamaged
        expr: mqcontainer_archive_damaged_objects > 0
        for: 1m
        annotations:
          summary: "Objects in the archive of {{ $labels.node_id }} {{ $labels.broker_id }} are missing or corrupt; mqcontainer archive verify lists them"

      - alert: ArchiveDroppedMessages
        expr: increase(mqcontainer_archive_dropped_files_total[1h]) > 0
        annotations:
          summary: "{{ $labels.node_id }} {{ $labels.broker_id }} has deleted unarchived commit log files because its disk was full; add space and repair the archive. The alert resolves after an hour"

      # A quiet broker's messages are already old when their file becomes due, so only a backlog that lasts is a problem.
      - alert: ArchiveBehind
        expr: mqcontainer_archive_oldest_unarchived_age_seconds > 3600
        for: 30m
        annotations:
          summary: "{{ $labels.node_id }} {{ $labels.broker_id }} is behind with archiving, so its disk fills up; check the errors and the throughput of its archive"

      - alert: ArchiveIncomplete
        expr: mqcontainer_archive_incomplete == 1
        for: 1h
        annotations:
          summary: "{{ $labels.node_id }} {{ $labels.broker_id }} still lacks a part of its archive, so it cannot serve all archived messages; its log shows why"
