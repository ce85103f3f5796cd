# promtool test rules deploy/monitoring/alerts-test.yml
rule_files: [alerts.yml]
evaluation_interval: 30s
tests:
  - name: three nodes that are well
    interval: 30s
    input_series:
      - {series: 'up{job="rookery", instance="a"}', values: 1x40}
      - {series: 'rookery_ready{job="rookery", instance="a"}', values: 1x40}
      - {series: 'rookery_raft_leads{job="rookery", instance="a", group="0"}', values: 1x40}
      - {series: 'rookery_raft_leads{job="rookery", instance="b", group="0"}', values: 0x40}
      - {series: 'rookery_raft_stopped{job="rookery", instance="a", group="0"}', values: 0x40}
      - {series: 'rookery_publishes_dropped_total{job="rookery", instance="a", reason="queue_full"}', values: 7x40}
      - {series: 'rookery_administered_until_timestamp_seconds{job="rookery", instance="a"}', values: 5000000x40}
    alert_rule_test:
      - {alertname: RookeryNodeDown, eval_time: 15m}
      - {alertname: RookeryNotServing, eval_time: 15m}
      - {alertname: RookeryNoNodeServes, eval_time: 15m}
      - {alertname: RookeryGroupWithoutLeader, eval_time: 15m}
      - {alertname: RookeryReplicaStopped, eval_time: 15m}
      - {alertname: RookeryMessagesLost, eval_time: 15m}
      - {alertname: RookeryAdministrationEnds, eval_time: 15m}

  - name: what needs somebody
    interval: 30s
    input_series:
      - {series: 'up{job="rookery", instance="c"}', values: 0x40}
      - {series: 'rookery_ready{job="rookery", instance="a"}', values: 0x40}
      - {series: 'rookery_raft_leads{job="rookery", instance="a", group="3"}', values: 0x40}
      - {series: 'rookery_raft_leads{job="rookery", instance="b", group="3"}', values: 0x40}
      - {series: 'rookery_publishes_dropped_total{job="rookery", instance="a", reason="queue_full"}', values: 0+60x40}
      - {series: 'rookery_administered_until_timestamp_seconds{job="rookery", instance="a"}', values: 87300x40}
    alert_rule_test:
      - alertname: RookeryNodeDown
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: rookery, instance: c}
            exp_annotations:
              summary: c does not answer
              description: The cluster serves as long as most nodes run. Start this one, or replace it.
      - alertname: RookeryNoNodeServes
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: critical, job: rookery}
            exp_annotations:
              summary: No node of rookery serves clients
              description: Most nodes are down or cut off. Start them. On a node that runs, `rookery cluster status` names them.
      - {alertname: RookeryGroupWithoutLeader, eval_time: 15m}
      - {alertname: RookeryNotServing, eval_time: 15m}
      - alertname: RookeryMessagesLost
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: rookery, instance: a, reason: queue_full}
            exp_annotations:
              summary: "a drops 2 messages a second: queue_full"
              description: Subscribers are slower than their publishers, or a node does not keep up.
      - alertname: RookeryAdministrationEnds
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: rookery}
            exp_annotations:
              summary: The last API token of rookery expires in 1d 0h 0m 0s
              description: Make a new one with `rookery token create`.

  - name: two shards have lost their majority
    interval: 30s
    input_series:
      - {series: 'rookery_ready{job="rookery", instance="a"}', values: 1x40}
      - {series: 'rookery_shards_unserved{job="rookery", instance="a"}', values: 2x40}
      - {series: 'rookery_raft_leads{job="rookery", instance="a", group="3"}', values: 0x40}
      - {series: 'rookery_raft_leads{job="rookery", instance="a", group="4"}', values: 0x40}
    alert_rule_test:
      - {alertname: RookeryClientIdsNotServed, eval_time: 15m}
      - alertname: RookeryGroupWithoutLeader
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: critical, job: rookery}
            exp_annotations:
              summary: "Raft groups of rookery without a leader: 2"
              description: Most of their replicas are down or cut off, so some clients cannot connect. `rookery cluster status` names them.

  - name: one of three nodes is down
    interval: 30s
    input_series:
      - {series: 'up{job="rookery", instance="a"}', values: 1x40}
      - {series: 'up{job="rookery", instance="b"}', values: 1x40}
      - {series: 'up{job="rookery", instance="c"}', values: 1x10 0x30}
      - {series: 'rookery_ready{job="rookery", instance="a"}', values: 1x40}
      - {series: 'rookery_ready{job="rookery", instance="b"}', values: 1x40}
      - {series: 'rookery_ready{job="rookery", instance="c"}', values: 1x10 stale}
    alert_rule_test:
      - {alertname: RookeryNoNodeServes, eval_time: 15m}

  - name: all nodes of one cluster are down, and another cluster serves
    interval: 30s
    input_series:
      - {series: 'up{job="rookery-a", instance="a"}', values: 1x10 0x30}
      - {series: 'up{job="rookery-a", instance="b"}', values: 1x10 0x30}
      - {series: 'rookery_ready{job="rookery-a", instance="a"}', values: 1x10 stale}
      - {series: 'rookery_ready{job="rookery-a", instance="b"}', values: 1x10 stale}
      - {series: 'up{job="rookery-b", instance="c"}', values: 1x40}
      - {series: 'rookery_ready{job="rookery-b", instance="c"}', values: 1x40}
      - {series: 'up{job="another service", instance="d"}', values: 0x40}
    alert_rule_test:
      - {alertname: RookeryNoNodeServes, eval_time: 5m}
      - alertname: RookeryNoNodeServes
        eval_time: 7m
        exp_alerts:
          - exp_labels: {severity: critical, job: rookery-a}
            exp_annotations:
              summary: No node of rookery-a serves clients
              description: Most nodes are down or cut off. Start them. On a node that runs, `rookery cluster status` names them.

  - name: many retained messages are refused between two looks, and none after that
    interval: 30s
    input_series:
      - {series: 'rookery_publishes_dropped_total{job="rookery", instance="a", reason="retained_full"}', values: 0x10 500x30}
    alert_rule_test:
      - {alertname: RookeryRetainedFull, eval_time: 5m}
      - alertname: RookeryRetainedFull
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, job: rookery}
            exp_annotations:
              summary: A broker of rookery has as many retained messages as it may
              description: New ones are delivered, but not kept. `rookery client refusals` names the limit. Raise it, or delete some.

  - name: a backlog grows old without an error, while another ingest only seals once an hour
    interval: 1m
    input_series:
      - {series: 'rookery_ingest_lag_seconds{instance="a", ingest="stuck"}', values: 0+60x59}
      - {series: 'rookery_ingest_seal_age_seconds{instance="a", ingest="stuck"}', values: 60x59}
      - {series: 'rookery_ingest_lag_seconds{instance="a", ingest="hourly"}', values: 0+60x59}
      - {series: 'rookery_ingest_seal_age_seconds{instance="a", ingest="hourly"}', values: 3600x59}
    alert_rule_test:
      - {alertname: RookeryIngestNotDelivered, eval_time: 15m}
      - alertname: RookeryIngestNotDelivered
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, ingest: stuck}
            exp_annotations:
              summary: a cannot deliver the ingest stuck
              description: "`rookery ingest status` says why. When its log is full, its clients have to wait."

  - name: one push subscription falls behind, and nobody gets a dead letter
    interval: 1m
    input_series:
      - {series: 'rookery_push_lag_seconds{broker="b", subscription="stuck"}', values: 0+60x20}
      - {series: 'rookery_push_lag_seconds{broker="b", subscription="busy"}', values: 2x20}
      - {series: 'rookery_push_messages_total{instance="a", result="dead_letter"}', values: 0+1x20}
      - {series: 'rookery_push_messages_total{instance="a", result="dead_letter_unheard"}', values: 0x10 1x10}
    alert_rule_test:
      - {alertname: RookeryPushNotDelivered, eval_time: 8m}
      - alertname: RookeryPushNotDelivered
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, broker: b, subscription: stuck}
            exp_annotations:
              summary: The push subscription stuck of b is behind
              description: "`rookery push describe` says why. When its queue is full, messages are dropped or refused."
      - alertname: RookeryPushLosesDeadLetters
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, result: dead_letter_unheard}
            exp_annotations:
              summary: a has lost dead letters of a push subscription
              description: Each dead-letter topic needs a subscriber, such as a queue, and the broker's hook must let it pass.

  - name: a certificate expires on one node
    interval: 30s
    input_series:
      - {series: 'rookery_certificate_expiry_timestamp_seconds{job="rookery", instance="a", kind="file", name="tls.crt"}', values: 900x40}
      - {series: 'rookery_certificate_expiring{job="rookery", instance="a", kind="file", name="tls.crt"}', values: 0x9 1x30}
      - {series: 'rookery_certificate_expiry_timestamp_seconds{job="rookery", instance="b", kind="file", name="tls.crt"}', values: 5000000x40}
      - {series: 'rookery_certificate_expiring{job="rookery", instance="b", kind="file", name="tls.crt"}', values: 0x40}
    alert_rule_test:
      - {alertname: RookeryCertificateExpiring, eval_time: 2m}
      - {alertname: RookeryCertificateExpired, eval_time: 10m}
      - alertname: RookeryCertificateExpiring
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: rookery, kind: file, name: tls.crt}
            exp_annotations:
              summary: The certificate tls.crt of rookery expires in 5m 0s
              description: "`rookery cluster status` names the nodes, and says how to replace it."
      - {alertname: RookeryCertificateExpiring, eval_time: 16m}
      - alertname: RookeryCertificateExpired
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: critical, job: rookery, kind: file, name: tls.crt}
            exp_annotations:
              summary: The certificate tls.crt of rookery has expired
              description: Clients cannot connect. `rookery cluster status` names the nodes, and says how to replace it.

  - name: a burst passes by itself, and an overload lasts
    interval: 30s
    input_series:
      - {series: 'rookery_overloaded{instance="a", bottleneck="cpu", broker="b1"}', values: 1x4 stale}
      - {series: 'rookery_overloaded{instance="a", bottleneck="disk", namespace="fleet", broker="b2"}', values: 1x40}
      - {series: 'rookery_overloaded{instance="c", bottleneck="disk_space", namespace="fleet", broker="b3"}', values: 1x40}
    alert_rule_test:
      - alertname: RookeryDiskNearlyFull
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: warning, instance: c, bottleneck: disk_space, namespace: fleet, broker: b3}
            exp_annotations:
              summary: The disk of c is nearly full
              description: Queued and retained messages are refused. `rookery cluster status` names the broker that stores the most.
      - alertname: RookeryOverloaded
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, bottleneck: disk, namespace: fleet, broker: b2}
            exp_annotations:
              summary: "Broker b2 in fleet overloads a. Bottleneck: disk"
              description: Its clients are slowed down or refused. `rookery cluster status` names the broker and the nodes.

  - name: a move has an obstacle, and then stays in its second pause
    interval: 1m
    input_series:
      - {series: 'rookery_ready{instance="a"}', values: 1x30}
      - {series: 'rookery_move_delayed{instance="a", broker="b"}', values: 1x6 0x23}
      - {series: 'rookery_move_pauses{instance="a", broker="b"}', values: 1x6 2x23}
      - {series: 'rookery_move_paused{instance="a", broker="b"}', values: 1 0x5 1x23}
    alert_rule_test:
      - {alertname: RookeryMoveStuck, eval_time: 8m}
      - {alertname: RookeryMovePaused, eval_time: 8m}
      - alertname: RookeryMoveStuck
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: warning, broker: b}
            exp_annotations:
              summary: The move of broker b does not finish
              description: "`rookery cluster status` names the obstacle. Remove it, or cancel the move."
      - alertname: RookeryMovePaused
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: critical, broker: b}
            exp_annotations:
              summary: Broker b is not served, because its move is stuck in the pause
              description: "`rookery cluster status` names the obstacle."

  - name: backups fail until one is overdue
    interval: 1m
    input_series:
      - {series: 'rookery_backup_failing{job="rookery", instance="a"}', values: 1x60}
      - {series: 'rookery_backup_overdue{job="rookery", instance="a"}', values: 0x30 1x30}
    alert_rule_test:
      - {alertname: RookeryBackupOverdue, eval_time: 25m}
      - alertname: RookeryBackupFailing
        eval_time: 25m
        exp_alerts:
          - exp_labels: {severity: warning, job: rookery}
            exp_annotations:
              summary: rookery cannot store a backup, or cannot delete old ones
              description: "`rookery cluster status` says why."
      - {alertname: RookeryBackupFailing, eval_time: 45m}
      - alertname: RookeryBackupOverdue
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: critical, job: rookery}
            exp_annotations:
              summary: rookery has had no good backup for two intervals
              description: "`rookery cluster status` says why."
