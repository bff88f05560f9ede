# Alerting rules for mqcontainer. Each alert resolves when its cause is gone, and "for" suppresses brief spikes.
# A critical alert means that clients fail or messages are lost, now or soon. A warning can wait for working hours.
groups:
  - name: mqcontainer
    rules:
      - alert: ContainerGone
        expr: up{job="mqcontainer"} == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} cannot be scraped, so its brokers are not monitored"

      # A process that is back before the next scrape never appears to be down.
      - alert: ContainerRestarting
        expr: changes(process_start_time_seconds{job="mqcontainer"}[15m]) >= 3
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} has restarted {{ $value }} times in 15 minutes; read its log, and check its memory limit"

      - alert: NoNameServer
        expr: max without (nameserver) (mqcontainer_nameserver_reachable) == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} reaches no NameServer, so new clients cannot find its brokers"

      - alert: NameServerUnreachable
        expr: mqcontainer_nameserver_reachable == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} cannot reach the NameServer {{ $labels.nameserver }}"

      - alert: BrokersNotRegistered
        expr: mqcontainer_nameserver_registered_brokers == 0 and mqcontainer_nameserver_reachable == 1 and on (job, instance) mqcontainer_broker_up == 1
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "The NameServer {{ $labels.nameserver }} responds, but has registered no broker of {{ $labels.instance }}; the container's log gives the reason"

      - alert: BrokerRestarting
        expr: changes(mqcontainer_broker_restarts_total[15m]) >= 3
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.node_id }} {{ $labels.broker_id }} on {{ $labels.instance }} keeps failing and restarting; its log gives the reason"

      - alert: BrokerDown
        expr: mqcontainer_broker_up == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.node_id }} {{ $labels.broker_id }} on {{ $labels.instance }} is down; /readyz gives the reason"

      - alert: BrokerGone
        expr: max by (cluster, node_id, broker_id) (last_over_time(mqcontainer_broker_up[1d])) unless max by (cluster, node_id, broker_id) (mqcontainer_broker_up)
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: >-
            {{ $labels.node_id }} {{ $labels.broker_id }} has disappeared from
            {{- $broker := printf "{cluster=%q,node_id=%q,broker_id=%q}" $labels.cluster $labels.node_id $labels.broker_id }}
            {{- range printf "count by (instance) (last_over_time(mqcontainer_broker_up%s[1d]))" $broker | query | sortByLabel "instance" }} {{ .Labels.instance }}{{ end }}.
            The alert resolves after a day; silence it if the broker was removed on purpose

      - alert: DiskNearlyFull
        expr: mqcontainer_disk_used_ratio > 0.85
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "The disk of {{ $labels.node_id }} {{ $labels.broker_id }} on {{ $labels.instance }} is {{ $value | humanizePercentage }} full; at 90% the brokers above their share reject messages"

      - alert: BrokerAboveDiskShare
        expr: mqcontainer_store_used_bytes > mqcontainer_store_share_bytes and mqcontainer_disk_used_ratio > 0.8
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.node_id }} {{ $labels.broker_id }} on {{ $labels.instance }} uses {{ $value | humanize1024 }}B, more than its share of a nearly full disk; from 85% it deletes unexpired messages"

      - alert: StoreAtMaxSize
        expr: mqcontainer_store_used_bytes >= mqcontainer_store_max_bytes
        for: 15m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.node_id }} {{ $labels.broker_id }} on {{ $labels.instance }} stays at limits.max_store_size, so it rejects messages or cannot delete its oldest files"

      - alert: FilesDamaged
        expr: max by (cluster, node_id, broker_id, instance) (mqcontainer_store_damaged_files) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.node_id }} {{ $labels.broker_id }} on {{ $labels.instance }} cannot read part of its commit log or is rebuilding files, so readers wait; check its disk and start any absent replica"

      # The causes of the next four alerts outlast a restart. "mqcontainer broker clear-findings" ends them.
      - alert: RecordsDamaged
        expr: max by (cluster, node_id, broker_id, instance) (mqcontainer_store_damaged_ranges) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.node_id }} {{ $labels.broker_id }} on {{ $labels.instance }} has damaged records that no replica has repaired; start any absent replica and run mqcontainer broker verify {{ $labels.node_id }}, or accept the loss with mqcontainer broker clear-findings {{ $labels.node_id }}"

      - alert: RecordsRepaired
        expr: mqcontainer_store_repaired_records > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.node_id }} {{ $labels.broker_id }} on {{ $labels.instance }} has repaired damaged records; check its disk, run mqcontainer broker verify {{ $labels.node_id }}, then mqcontainer broker clear-findings {{ $labels.node_id }}"

      - alert: MessagesQuarantined
        expr: mqcontainer_store_quarantined_messages > 0
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.node_id }} {{ $labels.broker_id }} on {{ $labels.instance }} has quarantined messages that may have been acknowledged; send them again from the directory that mqcontainer status names, then run mqcontainer broker clear-findings {{ $labels.node_id }}"

      - alert: UnexpiredFilesDeleted
        expr: mqcontainer_store_unexpired_files_deleted > 0
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.node_id }} {{ $labels.broker_id }} on {{ $labels.instance }} has deleted unexpired messages because its disk was nearly full; add space or shorten the retention, then run mqcontainer broker clear-findings {{ $labels.node_id }}"

      - alert: LagGrowing
        expr: max by (cluster, node_id, consumer_group, topic) (delta(rocketmq_consumer_lag_messages[10m])) >= 0 and max by (cluster, node_id, consumer_group, topic) (rocketmq_consumer_lag_messages) > 1000
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: >-
            {{ $labels.consumer_group }} lags on {{ $labels.topic }} of {{ $labels.node_id }} and is not catching up
            {{- $group := printf "{cluster=%q,node_id=%q,consumer_group=%q}" $labels.cluster $labels.node_id $labels.consumer_group }}
            {{- if printf "mqcontainer_consumer_paused%s == 1" $group | query }}; the group is paused
            {{- else if printf "mqcontainer_consumer_max_rate%s" $group | query }}; the group has a maximum rate
            {{- end }}

      # A quiet topic never reaches the threshold of LagGrowing. TOOLS_CONSUMER only records which dead letters were resent.
      - alert: MessagesWaiting
        expr: max by (cluster, node_id, consumer_group, topic) (rocketmq_consumer_lag_latency_milliseconds{is_system="false",consumer_group!="TOOLS_CONSUMER"}) / 1000 > 10 * 60 unless on (cluster, node_id, consumer_group) mqcontainer_consumer_paused == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A message of {{ $labels.topic }} on {{ $labels.node_id }} has waited {{ $value | humanizeDuration }} for {{ $labels.consumer_group }}; check its consumers, or delete the group if it is unused"

      - alert: DeadLettersGrowing
        expr: sum by (cluster, consumer_group) (increase(rocketmq_send_to_dlq_messages_total[1h])) >= 10 and sum by (cluster, consumer_group) (increase(rocketmq_send_to_dlq_messages_total[15m])) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "Messages of {{ $labels.consumer_group }} in {{ $labels.cluster }} keep becoming dead letters; fix its consumers, then run mqcontainer dlq resend {{ $labels.consumer_group }}"

      - alert: GroupPaused
        expr: max by (cluster, consumer_group) (mqcontainer_consumer_paused) == 1
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.consumer_group }} is paused, and retention continues to delete its messages; mqcontainer group resume ends the pause"

      - alert: ReplicaBehind
        expr: mqcontainer_replicas_in_sync < mqcontainer_replicas_expected
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.node_id }} {{ $labels.broker_id }} on {{ $labels.instance }} has too few in-sync replicas; mqcontainer_replica_lag_bytes shows which one lags"

      # One invalid message is enough for this alert. BrokerDown reports a master that rejects all messages.
      - alert: SendsFailing
        expr: increase(mqcontainer_sends_refused_total[5m]) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.node_id }} {{ $labels.broker_id }} on {{ $labels.instance }} is rejecting messages: {{ $labels.reason }}"

      - alert: ControllerUnreachable
        expr: mqcontainer_controller_reachable == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.node_id }} {{ $labels.broker_id }} on {{ $labels.instance }} reaches no Controller that leads, so no failover is possible"

      - alert: BrokerReadOnly
        expr: rocketmq_broker_permission == 4
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "The brokerPermission of {{ $labels.node_id }} {{ $labels.broker_id }} on {{ $labels.instance }} is read-only, so producers avoid it"

      # Every container reports the next two gauges, at different times. With the minimum, the first to see a repair
      # resolves the alert.
      - alert: BrokerDrained
        expr: min by (cluster, node_id) (mqcontainer_cluster_broker_drained) == 1 unless max by (cluster, node_id) (rocketmq_broker_permission) == 4
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.node_id }} is drained, so producers avoid it; remove it, or run mqcontainer broker resume"

      - alert: DefinitionsDiffer
        expr: min by (cluster) (mqcontainer_cluster_differing_definitions) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Definitions differ between the brokers of {{ $labels.cluster }}; mqcontainer doctor lists them"

      - alert: ConnectionsRefused
        expr: increase(mqcontainer_connections_refused_total[5m]) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} refuses new clients; raise limits.connections and the limit of open files"

      - alert: CertificateExpiring
        expr: mqcontainer_tls_certificate_expiry_timestamp_seconds - time() < 30 * 86400
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "A certificate in {{ $labels.file }} on {{ $labels.instance }} expires within 30 days"

      - alert: ArchiveFailing
        expr: mqcontainer_archive_failing == 1
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "The archive of {{ $labels.node_id }} {{ $labels.broker_id }} on {{ $labels.instance }} is failing, so its disk fills up and archived messages may be unreadable; mqcontainer status gives the reason"

      - alert: ArchiveDamaged
        expr: mqcontainer_archive_damaged_objects > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Objects in the archive of {{ $labels.node_id }} {{ $labels.broker_id }} on {{ $labels.instance }} are missing or corrupt; mqcontainer archive verify lists them"

      - alert: ArchiveDroppedMessages
        expr: increase(mqcontainer_archive_dropped_files_total[1h]) > 0
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.node_id }} {{ $labels.broker_id }} on {{ $labels.instance }} has deleted unarchived commit log files because its disk was full; add space and repair the archive. The alert resolves after an hour"

      # A quiet broker's messages are already old when their file becomes due, so only a backlog that lasts is a problem.
      - alert: ArchiveBehind
        expr: mqcontainer_archive_oldest_unarchived_age_seconds > 3600
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.node_id }} {{ $labels.broker_id }} on {{ $labels.instance }} is behind with archiving, so its disk fills up; check the errors and the throughput of its archive"

      - alert: ArchiveIncomplete
        expr: mqcontainer_archive_incomplete == 1
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.node_id }} {{ $labels.broker_id }} on {{ $labels.instance }} still lacks a part of its archive, so it cannot serve all archived messages; its log shows why"
