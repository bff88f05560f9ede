# Input for `promtool test rules`. It covers the alerts whose causes take too long or too many processes to stage.
rule_files:
  - ../../examples/prometheus/alerts.yml

tests:
  - name: each alert fires during its cause and resolves afterwards
    interval: 1m
    input_series:
      - series: mqcontainer_controller_reachable
        values: 0x70 1x20
      - series: rocketmq_broker_permission
        values: 4x70 6x20
      - series: mqcontainer_connections_refused_total
        values: 0+1x70 70x20
      - series: mqcontainer_cluster_broker_drained{node_id="a"}
        values: 1x70 0x20
      # This is the read-only broker above, which must not raise a second alert.
      - series: mqcontainer_cluster_broker_drained
        values: 1x70 0x20
      - series: mqcontainer_cluster_differing_definitions{instance="sees the repair"}
        values: 2x70 0x20
      - series: mqcontainer_cluster_differing_definitions{instance="has not compared again"}
        values: 2x90
      # The test's clock starts in 1970. The certificate expires after 29 days, and its replacement after 31.
      - series: mqcontainer_tls_certificate_expiry_timestamp_seconds
        values: 2505600x70 2678400x20
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 65m
        exp_samples:
          - { labels: '{alertname="ControllerUnreachable"}', value: 1 }
          - { labels: '{alertname="BrokerReadOnly"}', value: 1 }
          - { labels: '{alertname="BrokerDrained"}', value: 1 }
          - { labels: '{alertname="DefinitionsDiffer"}', value: 1 }
          - { labels: '{alertname="ConnectionsRefused"}', value: 1 }
          - { labels: '{alertname="CertificateExpiring"}', value: 1 }
      - expr: ALERTS
        eval_time: 85m
        exp_samples: []

  - name: the alerts of a lagging group say that it is paused or slowed
    interval: 1m
    input_series:
      - series: rocketmq_consumer_lag_messages{cluster="c",node_id="a",consumer_group="free",topic="t"}
        values: 2000x70 0x20
      - series: rocketmq_consumer_lag_messages{cluster="c",node_id="a",consumer_group="paused",topic="t"}
        values: 2000x70 0x20
      - series: rocketmq_consumer_lag_messages{cluster="c",node_id="a",consumer_group="slow",topic="t"}
        values: 2000x70 0x20
      - series: mqcontainer_consumer_paused{cluster="c",node_id="a",consumer_group="paused"}
        values: 1x70 0x20
      - series: mqcontainer_consumer_paused{cluster="c",node_id="a",consumer_group="slow"}
        values: 0x90
      - series: mqcontainer_consumer_max_rate{cluster="c",node_id="a",consumer_group="slow"}
        values: 5x90
    alert_rule_test:
      - alertname: LagGrowing
        eval_time: 65m
        exp_alerts:
          - exp_labels: { cluster: c, node_id: a, consumer_group: free, topic: t, severity: warning }
            exp_annotations: { summary: free lags on t of a and is not catching up }
          - exp_labels: { cluster: c, node_id: a, consumer_group: paused, topic: t, severity: warning }
            exp_annotations: { summary: paused lags on t of a and is not catching up; the group is paused }
          - exp_labels: { cluster: c, node_id: a, consumer_group: slow, topic: t, severity: warning }
            exp_annotations: { summary: slow lags on t of a and is not catching up; the group has a maximum rate }
    promql_expr_test:
      - expr: count by (consumer_group) (ALERTS{alertname="GroupPaused",alertstate="firing"})
        eval_time: 65m
        exp_samples:
          - { labels: '{consumer_group="paused"}', value: 1 }
      - expr: ALERTS
        eval_time: 85m
        exp_samples: []

  - name: each alert of the archive fires during its cause and resolves afterwards
    interval: 1m
    input_series:
      - series: mqcontainer_archive_failing
        values: 1x70 0x70
      - series: mqcontainer_archive_damaged_objects
        values: 2x70 0x70
      - series: mqcontainer_archive_dropped_files_total
        values: 0x60 1x80
      - series: mqcontainer_archive_oldest_unarchived_age_seconds
        values: 3000+60x70 0x70
      - series: mqcontainer_archive_incomplete
        values: 1x70 0x70
      # None of these is a problem: a failure that passes, an old file that is archived soon, and a steady young backlog.
      - series: mqcontainer_archive_failing{node_id="recovers"}
        values: 0x62 1x3 0x70
      - series: mqcontainer_archive_oldest_unarchived_age_seconds{node_id="quiet"}
        values: 0x55 259200x10 0x70
      - series: mqcontainer_archive_oldest_unarchived_age_seconds{node_id="busy"}
        values: 120x140
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 65m
        exp_samples:
          - { labels: '{alertname="ArchiveFailing"}', value: 1 }
          - { labels: '{alertname="ArchiveDamaged"}', value: 1 }
          - { labels: '{alertname="ArchiveDroppedMessages"}', value: 1 }
          - { labels: '{alertname="ArchiveBehind"}', value: 1 }
          - { labels: '{alertname="ArchiveIncomplete"}', value: 1 }
      - expr: ALERTS
        eval_time: 125m
        exp_samples: []

  - name: the alerts of a shared disk name only the broker that is the cause
    interval: 1m
    input_series:
      - { series: 'mqcontainer_disk_used_ratio{node_id="busy"}', values: 0.5x30 0.84x30 0.5x30 }
      - { series: 'mqcontainer_store_used_bytes{node_id="busy"}', values: 450x30 740x30 450x30 }
      - { series: 'mqcontainer_store_share_bytes{node_id="busy"}', values: 425x92 }
      - { series: 'mqcontainer_disk_used_ratio{node_id="quiet"}', values: 0.5x30 0.84x30 0.5x30 }
      - { series: 'mqcontainer_store_used_bytes{node_id="quiet"}', values: 100x92 }
      - { series: 'mqcontainer_store_share_bytes{node_id="quiet"}', values: 425x92 }
      - { series: 'mqcontainer_store_used_bytes{node_id="refusing"}', values: 90x30 100x30 90x30 }
      - { series: 'mqcontainer_store_max_bytes{node_id="refusing"}', values: 100x92 }
      # This broker passes its size briefly before it deletes a file.
      - { series: 'mqcontainer_store_used_bytes{node_id="deleting"}', values: 95x53 101x1 95x37 }
      - { series: 'mqcontainer_store_max_bytes{node_id="deleting"}', values: 100x92 }
    promql_expr_test:
      - expr: ALERTS
        eval_time: 25m
        exp_samples: []
      - expr: count by (alertname, node_id) (ALERTS{alertstate="firing"})
        eval_time: 55m
        exp_samples:
          - { labels: '{alertname="BrokerAboveDiskShare", node_id="busy"}', value: 1 }
          - { labels: '{alertname="StoreAtMaxSize", node_id="refusing"}', value: 1 }
      - expr: ALERTS
        eval_time: 85m
        exp_samples: []

  - name: the alerts of damage and losses fire until the findings are cleared
    interval: 1m
    input_series:
      # The damage changes its state before the alert's minute has passed.
      - { series: 'mqcontainer_store_damaged_ranges{node_id="lost",state="awaiting_repair"}', values: 1 0x90 }
      - { series: 'mqcontainer_store_damaged_ranges{node_id="lost",state="unrepaired"}', values: 0 1x70 0x20 }
      - { series: 'mqcontainer_store_cleared_damaged_ranges{node_id="lost"}', values: 0x71 1x20 }
      - { series: 'mqcontainer_store_damaged_ranges{node_id="repaired",state="awaiting_repair"}', values: 1 0x90 }
      - { series: 'mqcontainer_store_damaged_files{node_id="bad-disk",state="unreadable"}', values: 1x71 0x20 }
      - { series: 'mqcontainer_store_repaired_records{node_id="repaired"}', values: 0 1x70 0x20 }
      - { series: 'mqcontainer_store_repairs_total{node_id="repaired"}', values: 0 1x90 }
      - { series: 'mqcontainer_store_quarantined_messages{node_id="deposed"}', values: 0 20x70 0x20 }
      - { series: 'mqcontainer_store_unexpired_files_deleted{node_id="full"}', values: 0 3x70 0x20 }
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 0m
        exp_samples: []
      - expr: count by (alertname, node_id) (ALERTS{alertstate="firing"})
        eval_time: 1m
        exp_samples: &findings
          - { labels: '{alertname="FilesDamaged", node_id="bad-disk"}', value: 1 }
          - { labels: '{alertname="RecordsDamaged", node_id="lost"}', value: 1 }
          - { labels: '{alertname="RecordsRepaired", node_id="repaired"}', value: 1 }
          - { labels: '{alertname="MessagesQuarantined", node_id="deposed"}', value: 1 }
          - { labels: '{alertname="UnexpiredFilesDeleted", node_id="full"}', value: 1 }
      - expr: count by (alertname, node_id) (ALERTS{alertstate="firing"})
        eval_time: 70m
        exp_samples: *findings
      - expr: ALERTS
        eval_time: 85m
        exp_samples: []

  - name: the alerts of NameServers name both ends
    interval: 1m
    input_series:
      - series: mqcontainer_nameserver_reachable{instance="isolated",nameserver="n1"}
        values: 0x35 1x30
      - series: mqcontainer_nameserver_reachable{instance="partial",nameserver="n1"}
        values: 0x35 1x30
      - series: mqcontainer_nameserver_reachable{instance="partial",nameserver="n2"}
        values: 1x65
      - series: mqcontainer_nameserver_reachable{instance="refused",nameserver="n2"}
        values: 1x65
      - series: mqcontainer_nameserver_registered_brokers{instance="refused",nameserver="n2"}
        values: 0x35 1x30
      - series: mqcontainer_broker_up{instance="refused"}
        values: 1x65
      # A container without brokers has nothing to register.
      - series: mqcontainer_nameserver_reachable{instance="empty",nameserver="n2"}
        values: 1x65
      - series: mqcontainer_nameserver_registered_brokers{instance="empty",nameserver="n2"}
        values: 0x65
    alert_rule_test:
      - alertname: NoNameServer
        eval_time: 30m
        exp_alerts:
          - exp_labels: { instance: isolated, severity: critical }
            exp_annotations:
              summary: "isolated reaches no NameServer, so new clients cannot find its brokers"
      - alertname: NameServerUnreachable
        eval_time: 30m
        exp_alerts:
          - exp_labels: { instance: isolated, nameserver: n1, severity: warning }
            exp_annotations:
              summary: "isolated cannot reach the NameServer n1"
          - exp_labels: { instance: partial, nameserver: n1, severity: warning }
            exp_annotations:
              summary: "partial cannot reach the NameServer n1"
      - alertname: BrokersNotRegistered
        eval_time: 30m
        exp_alerts:
          - exp_labels: { instance: refused, nameserver: n2, severity: critical }
            exp_annotations:
              summary: "The NameServer n2 responds, but has registered no broker of refused; the container's log gives the reason"
    promql_expr_test:
      - expr: ALERTS
        eval_time: 60m
        exp_samples: []

  - name: a crash loop fires an alert, but an upgrade and its rollback do not
    interval: 1m
    input_series:
      - series: process_start_time_seconds{job="mqcontainer",instance="h1"}
        values: 0x25 1 2 3x40
      - series: process_start_time_seconds{job="mqcontainer",instance="upgraded"}
        values: 0x25 1 2x40
      - series: process_start_time_seconds{job="other"}
        values: 0+1x65
      - series: mqcontainer_broker_restarts_total{node_id="a",broker_id="0",instance="h1"}
        values: 0x25 1 2 3x40
      - series: mqcontainer_broker_restarts_total{node_id="a",broker_id="0",instance="h2"}
        values: 0x25 1x40
    alert_rule_test:
      - alertname: ContainerRestarting
        eval_time: 30m
        exp_alerts:
          - exp_labels: { job: mqcontainer, instance: h1, severity: critical }
            exp_annotations:
              summary: "h1 has restarted 3 times in 15 minutes; read its log, and check its memory limit"
      - alertname: BrokerRestarting
        eval_time: 30m
        exp_alerts:
          - exp_labels: { node_id: a, broker_id: 0, instance: h1, severity: critical }
            exp_annotations:
              summary: "a 0 on h1 keeps failing and restarting; its log gives the reason"
    promql_expr_test:
      - expr: ALERTS
        eval_time: 60m
        exp_samples: []

  - name: replicas with the same name and id are told apart by their container
    interval: 1m
    input_series:
      - series: mqcontainer_broker_up{node_id="a",broker_id="0",instance="h1"}
        values: 0x35 1x30
      - series: mqcontainer_broker_up{node_id="a",broker_id="0",instance="h2"}
        values: 1x65
      - series: mqcontainer_disk_used_ratio{node_id="a",broker_id="0",instance="h1"}
        values: 0.88x35 0.5x30
      - series: mqcontainer_disk_used_ratio{node_id="a",broker_id="0",instance="h2"}
        values: 0.5x65
      - series: mqcontainer_replicas_in_sync{node_id="a",broker_id="0",instance="h1"}
        values: 1x35 2x30
      - series: mqcontainer_replicas_expected{node_id="a",broker_id="0",instance="h1"}
        values: 2x65
      - series: mqcontainer_sends_refused_total{node_id="a",broker_id="0",instance="h1",reason="busy"}
        values: 0+1x35 35x30
      - series: up{job="mqcontainer",instance="h3"}
        values: 1x10 0x25 1x30
      - series: mqcontainer_broker_up{cluster="c",node_id="b",broker_id="0",instance="h3"}
        values: 1x10 stale _x25 1x30
    alert_rule_test:
      - alertname: BrokerDown
        eval_time: 30m
        exp_alerts:
          - exp_labels: { node_id: a, broker_id: 0, instance: h1, severity: critical }
            exp_annotations:
              summary: "a 0 on h1 is down; /readyz gives the reason"
      - alertname: DiskNearlyFull
        eval_time: 30m
        exp_alerts:
          - exp_labels: { node_id: a, broker_id: 0, instance: h1, severity: critical }
            exp_annotations:
              summary: "The disk of a 0 on h1 is 88% full; at 90% the brokers above their share reject messages"
      - alertname: ReplicaBehind
        eval_time: 30m
        exp_alerts:
          - exp_labels: { node_id: a, broker_id: 0, instance: h1, severity: warning }
            exp_annotations:
              summary: "a 0 on h1 has too few in-sync replicas; mqcontainer_replica_lag_bytes shows which one lags"
      - alertname: SendsFailing
        eval_time: 30m
        exp_alerts:
          - exp_labels: { node_id: a, broker_id: 0, instance: h1, severity: warning, reason: busy }
            exp_annotations:
              summary: "a 0 on h1 is rejecting messages: busy"
      - alertname: ContainerGone
        eval_time: 30m
        exp_alerts:
          - exp_labels: { job: mqcontainer, instance: h3, severity: critical }
            exp_annotations:
              summary: "h3 cannot be scraped, so its brokers are not monitored"
      - alertname: BrokerGone
        eval_time: 30m
        exp_alerts:
          - exp_labels: { cluster: c, node_id: b, broker_id: 0, severity: critical }
            exp_annotations:
              summary: "b 0 has disappeared from h3. The alert resolves after a day; silence it if the broker was removed on purpose"
    promql_expr_test:
      - expr: ALERTS
        eval_time: 60m
        exp_samples: []

  - name: a stopped or failing consumer fires an alert even on a quiet topic
    interval: 1m
    input_series:
      - series: rocketmq_consumer_lag_latency_milliseconds{node_id="a",topic="t",is_system="false",consumer_group="stopped"}
        values: 0+60000x35 0x30
      - series: rocketmq_send_to_dlq_messages_total{cluster="c",consumer_group="failing"}
        values: 0+1x35 35x30
      # None of the following is an outage.
      - series: rocketmq_consumer_lag_latency_milliseconds{node_id="a",topic="t",is_system="false",consumer_group="prompt"}
        values: 5000x65
      - series: rocketmq_consumer_lag_latency_milliseconds{node_id="a",topic="t",is_system="false",consumer_group="TOOLS_CONSUMER"}
        values: 0+60000x65
      - series: rocketmq_consumer_lag_latency_milliseconds{node_id="a",topic="t",is_system="false",consumer_group="paused"}
        values: 0+60000x35 0x30
      - series: mqcontainer_consumer_paused{node_id="a",consumer_group="paused"}
        values: 1x35 0x30
      - series: rocketmq_send_to_dlq_messages_total{cluster="c",consumer_group="unlucky"}
        values: 0x25 1x40
    alert_rule_test:
      - alertname: MessagesWaiting
        eval_time: 30m
        exp_alerts:
          - exp_labels: { node_id: a, topic: t, consumer_group: stopped, severity: warning }
            exp_annotations:
              summary: "A message of t on a has waited 30m 0s for stopped; check its consumers, or delete the group if it is unused"
      - alertname: DeadLettersGrowing
        eval_time: 30m
        exp_alerts:
          - exp_labels: { cluster: c, consumer_group: failing, severity: warning }
            exp_annotations:
              summary: "Messages of failing in c keep becoming dead letters; fix its consumers, then run mqcontainer dlq resend failing"
    promql_expr_test:
      - expr: ALERTS
        eval_time: 60m
        exp_samples: []
