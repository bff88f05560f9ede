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
          - exp_labels: { cluster: c, node_id: a, consumer_group: free, topic: t }
            exp_annotations: { summary: free lags on t and is not catching up }
          - exp_labels: { cluster: c, node_id: a, consumer_group: paused, topic: t }
            exp_annotations: { summary: paused lags on t and is not catching up; the group is paused }
          - exp_labels: { cluster: c, node_id: a, consumer_group: slow, topic: t }
            exp_annotations: { summary: slow lags on t and is not catching up; the group has a maximum rate }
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
