# Prometheus alerts for the pages of kavka.metrics.listener. The nodes of a cluster must share the label job.
groups:
  - name: kavka
    rules:
      - alert: KavkaNodeDown
        expr: up == 0 and on (job, instance) last_over_time(kafka_server_raft_metrics_current_epoch[1d])
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not answer Prometheus."

      - alert: KavkaNoSingleActiveController
        # If no controller answers, only the brokers show that there is a cluster.
        expr: >-
          (sum by (job) (kafka_controller_kafkacontroller_activecontrollercount)
          or 0 * count by (job) (kafka_server_raft_metrics_current_epoch)) != 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has no single active controller, so no leader can be elected."

      - alert: KavkaOfflinePartitions
        expr: max by (job) (kafka_controller_kafkacontroller_offlinepartitionscount) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Partitions of {{ $labels.job }} have no leader."

      - alert: KavkaPartitionsAwaitLogs
        expr: max by (job) (kavka_controller_partitions_awaitinglogs) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Partitions of {{ $labels.job }} wait for a replica that may have their last records."

      - alert: KavkaUnderMinIsr
        expr: kafka_server_replicamanager_underminisrpartitioncount > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Partitions that {{ $labels.instance }} leads refuse produces with acks=all."

      - alert: KavkaOfflineLogDirectory
        expr: kafka_log_logmanager_offlinelogdirectorycount > 0
        labels: {severity: critical}
        annotations:
          summary: "A log directory of {{ $labels.instance }} has failed."

      - alert: KavkaDamagedRecords
        expr: sum by (job, instance) (kavka_log_knownbad_ranges) > 0
        labels: {severity: critical}
        annotations:
          summary: "Records on a disk of {{ $labels.instance }} are damaged."

      - alert: KavkaUnderReplicated
        expr: kafka_server_replicamanager_underreplicatedpartitions > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "A follower of {{ $labels.instance }} is down or behind."

      - alert: KavkaUncleanElection
        expr: increase(kafka_controller_controllerstats_uncleanleaderelections_total[30m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} has elected a leader from outside the ISR, which may lack records."

      - alert: KavkaFrequentElections
        expr: max by (job) (delta(kafka_server_raft_metrics_current_epoch[15m])) > 10
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The quorum of {{ $labels.job }} keeps holding elections."

      - alert: KavkaCompactionFails
        expr: sum by (job, instance) (kafka_log_logcleanermanager_uncleanable_partitions_count) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot compact a partition, which keeps growing."

      - alert: KavkaRemoteStoreFails
        expr: >-
          sum by (job, instance) (rate(kafka_server_brokertopicmetrics_remotecopyerrors_total{topic=""}[10m])) > 0
          or sum by (job, instance) (rate(kafka_server_brokertopicmetrics_remotefetcherrors_total{topic=""}[10m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} keeps failing to copy to or read from the store of tiered storage."

      - alert: KavkaDeadLettersDropped
        expr: increase(kavka_share_deadletters_dropped_total[30m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "A share group has given up dead letters on {{ $labels.instance }}."

      - alert: KavkaFewFileDescriptors
        expr: process_open_fds / process_max_fds > 0.9 and on (job, instance) kafka_server_raft_metrics_current_epoch
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses over 90 % of its file descriptors."

      - alert: KavkaThreadsBusy
        expr: kafka_network_socketserver_networkprocessoravgidlepercent < 0.2
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The threads of {{ $labels.instance }} that serve requests are hardly ever idle."

      - alert: KavkaGroupFallsBehind
        expr: max by (job, group, topic) (kavka_group_lag_records > 1000 and deriv(kavka_group_lag_records[5m]) > 0)
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The lag of {{ $labels.group }} on {{ $labels.topic }} keeps growing."
