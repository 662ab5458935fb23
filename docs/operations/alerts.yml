# Prometheus alerting rules for pubsub-cluster. Add this file to `rule_files`, and name the scrape job pubsub-cluster.
groups:
  - name: pubsub-cluster
    rules:
      - alert: PubSubClusterDown
        expr: up{job="pubsub-cluster"} == 0 or absent(up{job="pubsub-cluster"})
        for: 2m
        labels: {severity: critical}
        annotations: {summary: "The gateway or the coordinator does not answer, or its target is gone."}
      - alert: PubSubClusterUnhealthy
        expr: pubsub_cluster_health == 2
        for: 2m
        labels: {severity: critical}
        annotations: {summary: "The verdict is UNHEALTHY; `pubsub-cluster status` gives the reason."}
      - alert: PubSubClusterWritesFailing
        expr: pubsub_cluster_writes_failing == 1 or increase(pubsub_cluster_write_failures_total[5m]) > 0
        labels: {severity: critical}
        annotations: {summary: "Writes to the {{ $labels.store }} fail; the volume may be full."}
      - alert: PubSubClusterDataDamaged
        expr: pubsub_cluster_damaged_records_total > 0 or pubsub_cluster_storage_damaged == 1
        labels: {severity: critical}
        annotations: {summary: "Stored data is damaged, or a snapshot failed; run `pubsub-cluster verify`."}
      - alert: PubSubClusterWrongAnswers
        expr: pubsub_cluster_self_check_differences_total > 0
        labels: {severity: critical}
        annotations: {summary: "A sampled result differed from brute force; this is a bug."}
      - alert: PubSubClusterDurableNotificationsDropped
        expr: increase(pubsub_cluster_durable_dropped_total[5m]) > 0
        labels: {severity: critical}
        annotations: {summary: "A queue or durable receiver is full and drops its oldest notifications."}
      - alert: PubSubClusterQueueRefusing
        expr: increase(pubsub_cluster_queues_refused_total[5m]) > 0
        labels: {severity: critical}
        annotations: {summary: "A queue is full and refuses publications; see `pubsub-cluster queue list`."}
      - alert: PubSubClusterQueueAtRisk
        expr: pubsub_cluster_queues_at_risk > 0
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "A queue or durable receiver will refuse publishers once it is full; `pubsub-cluster status` names it."}
      - alert: PubSubClusterDigestFilling
        expr: pubsub_cluster_queues_digests_filling > 0
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "A digest queue is nearly full and will deliver early; raise its limit or quota."}
      - alert: PubSubClusterAlertStateFilling
        expr: pubsub_cluster_queues_remembered_filling > 0
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "Queues will soon repeat alerts; raise remembered_max or lower key_ttl_s."}
      - alert: PubSubClusterDiskFilling
        expr: pubsub_cluster_queues_disk_filling > 0
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "The disk has little room for backlogs and alert state to grow."}
      - alert: PubSubClusterKeysMissing
        expr: pubsub_cluster_queues_keys_missing > 0
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "Most matches lack a queue's key, so it repeats alerts; check the key's name."}
      - alert: PubSubClusterOrderBroken
        expr: pubsub_cluster_queues_order_missing + pubsub_cluster_queues_mostly_late > 0
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "Most events of a queue are late or lack an order, or a stopped time holds back an alert; check order_by and the clocks."}
      - alert: PubSubClusterQueueStalled
        expr: pubsub_cluster_queues_overdue_seconds > 3600
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "A notification is over an hour late; its consumer or webhook may be down."}
      - alert: PubSubClusterTenantBlocked
        expr: pubsub_cluster_tenants_blocked > 0
        for: 5m
        labels: {severity: critical}
        annotations: {summary: "A tenant cannot publish, because its backlog has reached its quota."}
      - alert: PubSubClusterClockAhead
        expr: pubsub_cluster_clock_ahead_seconds > 60
        labels: {severity: warning}
        annotations: {summary: "The system clock has stepped back; subscriptions may count as expired."}
      - alert: PubSubClusterBackupFailed
        expr: pubsub_cluster_last_backup_failed > 0
        labels: {severity: warning}
        annotations: {summary: "The last full backup failed; `pubsub-cluster status` says why."}
      - alert: PubSubClusterBackupOld # for an hourly schedule; the second part finds one that has never run
        expr: >-
          pubsub_cluster_backup_age_seconds > 3 * 3600
          or (pubsub_cluster_uptime_seconds > 3 * 3600 unless pubsub_cluster_backup_age_seconds)
        labels: {severity: warning}
        annotations: {summary: "No full backup has succeeded for three hours; check the schedule."}
      - alert: PubSubClusterFeedDown
        expr: pubsub_cluster_queues_in_outage > 0
        labels: {severity: warning}
        annotations: {summary: "A queue hears no device at all, so it reports none; check the publisher."}
      - alert: PubSubClusterDeadLetters
        expr: pubsub_cluster_queues_dead_letters > 0
        labels: {severity: warning}
        annotations: {summary: "Notifications have used up their attempts; see `pubsub-cluster queue dead`."}
      - alert: PubSubClusterWebhookSuspended
        expr: pubsub_cluster_queues_suspended > 0
        labels: {severity: warning}
        annotations: {summary: "A queue delivers nothing until `pubsub-cluster queue resume`."}
      - alert: PubSubClusterLiveNotificationsLost
        expr: >-
          increase(pubsub_cluster_notifications_dropped_total[5m]) > 0
          or increase(pubsub_cluster_notifications_missed_total[5m]) > 0
        labels: {severity: warning}
        annotations: {summary: "A live listener is too slow, or has lost its connection."}
      - alert: PubSubClusterRetainedEventsLost
        expr: increase(pubsub_cluster_retained_lost_total[5m]) > 0
        labels: {severity: warning}
        annotations: {summary: "The retainer ended, and its events with it."}
      - alert: PubSubClusterProcessUnresponsive
        expr: increase(pubsub_cluster_unresponsive_children_total[15m]) > 0
        labels: {severity: warning}
        annotations: {summary: "A frozen or overdue process was replaced; the log names it."}
      - alert: PubSubClusterLongTurn
        expr: increase(pubsub_cluster_long_turns_total[15m]) > 0
        labels: {severity: warning}
        annotations: {summary: "The coordinator held up all clients; longest_turn_seconds has the cause."}
      - alert: PubSubClusterProcessesRestarting
        expr: >-
          increase(pubsub_cluster_worker_restarts_total[15m]) > 2
          or increase(pubsub_cluster_tuner_restarts_total[15m]) > 2
          or increase(pubsub_cluster_gateway_restarts_total[15m]) > 2
          or resets(pubsub_cluster_uptime_seconds[15m]) > 2
        labels: {severity: warning}
        annotations: {summary: "A process keeps crashing."}
      - alert: PubSubClusterBuildsFailing
        expr: increase(pubsub_cluster_builds_failed_total[15m]) > 0
        labels: {severity: warning}
        annotations: {summary: "Index builds fail, often for lack of shared memory."}
      - alert: PubSubClusterBackpressure
        expr: max_over_time(pubsub_cluster_chunks_free[5m]) == 0
        labels: {severity: warning}
        annotations: {summary: "No batch buffer is free, so publishers wait."}
