# Alerts for Prometheus. What to do about each: docs/operations/metrics.md.
# Each cluster has a scrape job of its own, whose name contains "rookery".
groups:
  - name: rookery
    rules:
      - alert: RookeryNodeDown
        expr: up{job=~".*rookery.*"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          description: The cluster serves as long as most nodes run. Start this one, or replace it.

      - alert: RookeryNotServing
        # If no node serves, only RookeryNoNodeServes fires.
        expr: (rookery_ready == 0 unless rookery_drained == 1) and on (job) rookery_ready == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} serves no clients"
          description: "`rookery health` on that machine says why."

      - alert: RookeryClientIdsNotServed
        expr: (rookery_shards_unserved > 0 and rookery_ready == 1) unless on (job) sum by (job, group) (rookery_raft_leads) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} refuses some client IDs"
          description: It reaches no leader of their session shards. `rookery cluster status` says why.

      - alert: RookeryIngestNotDelivered
        # Nodes of 0.1.0 do not report the seal age. It is at most an hour.
        expr: rate(rookery_ingest_delivery_errors_total[5m]) > 0 or rookery_ingest_full == 1
          or rookery_ingest_lag_seconds - rookery_ingest_seal_age_seconds > 300 or rookery_ingest_lag_seconds > 3900
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot deliver the ingest {{ $labels.ingest }}"
          description: "`rookery ingest status` says why. When its log is full, its clients have to wait."

      - alert: RookeryPushNotDelivered
        expr: rookery_push_lag_seconds > 300 or rookery_push_subscribed == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The push subscription {{ $labels.subscription }} of {{ $labels.broker }} is behind"
          description: "`rookery push describe` says why. When its queue is full, messages are dropped or refused."

      - alert: RookeryPushLosesDeadLetters
        expr: increase(rookery_push_messages_total{result=~"dead_letter_unheard|dead_letter_refused"}[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has lost dead letters of a push subscription"
          description: Each dead-letter topic needs a subscriber, such as a queue, and the broker's hook must let it pass.

      - alert: RookeryNoNodeServes
        # A node that does not answer has no metrics: it counts as one that does not serve.
        expr: sum by (job) (rookery_ready or 0 * up{job=~".*rookery.*"}) == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: No node of {{ $labels.job }} serves clients
          description: Most nodes are down or cut off. Start them. On a node that runs, `rookery cluster status` names them.

      - alert: RookeryGroupWithoutLeader
        expr: count by (job) (sum by (job, group) (rookery_raft_leads) == 0) and on (job) rookery_ready == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Raft groups of {{ $labels.job }} without a leader: {{ $value }}"
          description: Most of their replicas are down or cut off, so some clients cannot connect. `rookery cluster status` names them.

      - alert: RookeryReplicaStopped
        expr: rookery_raft_stopped == 1
        labels: {severity: critical}
        annotations:
          summary: The replica of Raft group {{ $labels.group }} on {{ $labels.instance }} has stopped
          description: It does not start again by itself. The node's log says why.

      - alert: RookeryDiskHangs
        expr: rookery_retained_disk_wait_seconds > 2
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: The disk of {{ $labels.instance }} does not finish its writes
          description: The other nodes go on without this one while they are a majority.

      - alert: RookeryOverloaded
        expr: max_over_time(rookery_overloaded{bottleneck!="disk_space"}[1m]) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Broker {{ $labels.broker }} in {{ $labels.namespace }} overloads {{ $labels.instance }}. Bottleneck: {{ $labels.bottleneck }}"
          description: Its clients are slowed down or refused. `rookery cluster status` names the broker and the nodes.

      - alert: RookeryDiskNearlyFull
        expr: rookery_overloaded{bottleneck="disk_space"} == 1
        labels: {severity: warning}
        annotations:
          summary: The disk of {{ $labels.instance }} is nearly full
          description: Queued and retained messages are refused. `rookery cluster status` names the broker that stores the most.

      - alert: RookeryDiskErrors
        expr: increase(rookery_retained_total{what="disk_errors"}[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: The disk of {{ $labels.instance }} refuses writes
          description: It is full or failing.

      - alert: RookeryLeaseLapses
        expr: increase(rookery_lease_lapsed_total[15m]) > 2
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} loses touch with the other nodes again and again"
          description: Each time it refuses clients for some seconds. Look at its links, its disk and its CPU time.

      - alert: RookeryHomeCutOff
        expr: rookery_home_cut_off_seconds > 60
        labels: {severity: warning}
        annotations:
          summary: "The home {{ $labels.home }} is cut off from the cluster"
          description: Revocations do not reach it, and each broker there stops at its cut-off limit. Repair the links to the other regions.

      # A node that is not ready may have old metadata.
      - alert: RookeryMoveStuck
        expr: max by (job, namespace, broker) ((rookery_move_delayed == 1 or rookery_move_pauses > 1) and on (job, instance) rookery_ready == 1)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The move of broker {{ $labels.broker }} does not finish"
          description: "`rookery cluster status` names the obstacle. Remove it, or cancel the move."

      - alert: RookeryMovePaused
        expr: max by (job, namespace, broker) (rookery_move_paused == 1 and on (job, instance) rookery_ready == 1)
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Broker {{ $labels.broker }} is not served, because its move is stuck in the pause"
          description: "`rookery cluster status` names the obstacle."

      - alert: RookeryLinkBroken
        expr: rookery_link_relayed == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} reaches node {{ $labels.peer }} only through node {{ $labels.relay }}"
          description: Clients need not notice, but a second fault could cut the two apart. Repair the link.

      - alert: RookeryNodesFarApart
        expr: rookery_peer_round_trip_seconds > 0.4
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.peer }} is {{ $value | humanizeDuration }} away from {{ $labels.instance }}
          description: Above 400 ms, nodes may fail to renew their leases in time.

      - alert: RookeryMessagesLost
        expr: >-
          sum by (job, instance, reason) (rate(rookery_publishes_dropped_total{reason=~"queue_full|queues_full|displaced|broker_memory|node_memory|destination_stuck|corrupt"}[5m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} drops {{ $value | humanize }} messages a second: {{ $labels.reason }}"
          description: Subscribers are slower than their publishers, or a node does not keep up.

      - alert: RookeryRetainedFull
        expr: sum by (job) (increase(rookery_publishes_dropped_total{reason="retained_full"}[10m])) > 0
        labels: {severity: warning}
        annotations:
          summary: A broker of {{ $labels.job }} has as many retained messages as it may
          description: New ones are delivered, but not kept. `rookery client refusals` names the limit. Raise it, or delete some.

      - alert: RookeryCertificateExpiring
        expr: min by (job, kind, name) (rookery_certificate_expiry_timestamp_seconds and rookery_certificate_expiring == 1) - time() > 0
        labels: {severity: warning}
        annotations:
          summary: The certificate {{ $labels.name }} of {{ $labels.job }} expires in {{ $value | humanizeDuration }}
          description: "`rookery cluster status` names the nodes, and says how to replace it."

      # A tenant's certificate must not page the operator.
      - alert: RookeryCertificateExpired
        expr: min by (job, kind, name) (rookery_certificate_expiry_timestamp_seconds{kind!~"client_ca|bridge|push"}) <= time()
        labels: {severity: critical}
        annotations:
          summary: The certificate {{ $labels.name }} of {{ $labels.job }} has expired
          description: Clients cannot connect. `rookery cluster status` names the nodes, and says how to replace it.

      - alert: RookeryCertificateRefused
        expr: increase(rookery_certificate_reloads_total{result="refused"}[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not use its new certificate"
          description: The old one stays in use until it expires. `rookery config check` says what is wrong with the files.

      - alert: RookeryAdministrationEnds
        expr: min by (job) (rookery_administered_until_timestamp_seconds) - time() < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: The last API token of {{ $labels.job }} expires in {{ $value | humanizeDuration }}
          description: Make a new one with `rookery token create`.

      - alert: RookeryBackupOverdue
        # A node that is cut off does not hear of new backups.
        expr: min by (job) (rookery_backup_overdue) == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has had no good backup for two intervals"
          description: "`rookery cluster status` says why."

      - alert: RookeryBackupFailing
        expr: min by (job) (rookery_backup_failing) == 1 unless min by (job) (rookery_backup_overdue) == 1
        for: 20m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} cannot store a backup, or cannot delete old ones"
          description: "`rookery cluster status` says why."

      - alert: RookeryLogLinesLost
        expr: increase(rookery_log_lines_lost_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: Lines are missing in the log of {{ $labels.instance }}
          description: Make room where the log goes.
