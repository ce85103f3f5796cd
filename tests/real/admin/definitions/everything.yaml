# Every setting, with another value than its default. It has all resources of least.yaml.
accounts:
  - name: Acme Ltd.
    max_namespaces: 7
    ceilings: {brokers: 20}
namespaces:
  - name: demo
    description: "Grüße: #1"
    hubs:
      - name: Chat_Room
        anonymous: true
        client_certificates: true
        handlers:
          - {name: second, url: "http://$SERVER/{event}", system_events: [connect]}
          - {name: first, url: "http://$SERVER/all", user_events: ["*"]}
      - name: Alerts
        keys_from: Chat_Room
        broker: renamed
    brokers:
      - name: chat-room
        preset: beta
        limits: {session_expiry_max_s: 30s, max_qos: 2, wildcards: on}
      - name: hello
        description: |
          Two
          lines
        expiration: 30d
        limits: {packet_bytes: 2MiB, wills: off, shared_strategy: round_robin}
        client_id_from: SAN_DNS
        on_publish: http://$SERVER/hook
        on_publish_topics: [checked/#]
        on_publish_failure: deliver
        on_publish_headers: {file: headers}
        access:
          user_topics: {publish: ["users/${username}/#"], subscribe: ["#"], deny: [private/#]}
          anonymous_topics: {subscribe: [public/#]}
          anonymous_any_name: true
          certificate_topics: {}
          certificates_as_users: true
          certificates_version_1: true
          certificates_from_proxy: true
          share_sessions: true
          password_rounds: 1000
          upgrade_hashes: true
          forbidden: drop
        login:
          url: http://$SERVER/login
          headers: {file: headers}
          any_client_id: true
        users:
          - name: alice
            password: {file: password}
            topics: {publish: [alice/#]}
          - name: "007"
        queues:
          - name: jobs
            filter: jobs/#
            partition_bytes: 64MiB
            ack_timeout_s: 90s
            max_deliveries: 5
            retry_on_error: true
            when_full: refuse
          - {name: history, filter: events/#, keep_s: 7d, partitions: 2, replay_only: true}
        ingests:
          - name: local
            seal_age_ms: 5s
            seal_bytes: 1MiB
            outputs: [views, segments]
            views:
              - {name: temperature_readings, definition: {file: view.yaml}}
          - name: bucket
            destination: s3://bucket/in/
            s3_endpoint: http://$SERVER
            replicated: true
            s3_region: eu-west-1
            s3_access_key_id: id
            s3_secret_access_key: {file: password}
          - {name: profile, destination: s3://bucket/other, s3_endpoint: "http://$SERVER", s3_profile: rookery-test}
        push:
          - name: orders
            filter: orders/#
            url: http://$CLOSED/second
            dead_letter_topic: dead/orders
            attempts: 3
            headers: {file: headers}
            lanes: 2
            queue_bytes: 8MiB
            when_full: refuse
            on_outage: wait
          - {name: archive, filter: readings/#, url: "ingest:bucket", paused: true}
          - name: rows
            filter: readings/#
            url: postgres://rookery@$CLOSED/iot
            table: readings
            view: {file: view.yaml}
            password: {file: password}
            ca: {file: ca.pem}
            certificate: {file: identity.pem}
            key: {file: identity.pem}
            check: false
          - name: records
            filter: readings/#
            url: kafkas://$CLOSED
            topic: readings
            sasl_mechanism: scram-sha-256
            user_name: rookery
            password: {file: password}
            check: false
        links:
          - name: inside
            to_namespace: shop
            to_broker: tokens
            rules: [{filter: a/#}, {filter: "#", direction: in, local_prefix: from/, remote_prefix: to/, qos: 1}]
            copy_retained: true
            state_topic: state/inside
            state_local_only: true
            clean_session: both
          - name: outside
            rules: [{filter: b/#}]
            url: mqtts://$CLOSED
            further_urls: ["wss://$CLOSED/mqtt"]
            round_robin: true
            mqtt_version: 3.1.1
            client_id: edge-1
            user_name: edge
            password: {file: password}
            ca: {file: ca.pem}
            certificate: {file: identity.pem}
            key: {file: identity.pem}
            alpn: mqtt
            no_bridge_bit: true
            paused: true
        domains: [mqtt.example.org]
  - name: shop
    account: Acme Ltd.
    preset: beta
    ceilings: {sessions: 1000, queued_bytes: 1GiB}
    brokers:
      - name: certificates
        auth_type: MTLS
        client_ca: {file: ca.pem}
        crls: ["http://$CRL/list"]
      - name: tokens
        auth_type: MTLS_OR_TOKEN
        client_ca: Own
        login:
          keys: {file: keys.json}
          issuer: one
          other_issuers: [two]
          audience: devices
          client_id_claim: ""
          topics_claim: topics
          publish: [up/#]
      - name: regional
        home: eu
        cut_off: serve
        cut_off_limit: 2h
        login: {keys_url: "http://$SERVER/keys", issuer: one}
