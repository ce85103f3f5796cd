name: temperature_readings
version: 1
format: json

definition:
  columns:
    - name: device_id
      expr:
        json_path: "$.device_id"
      type: varchar

    - name: temperature
      expr:
        json_path: "$.temp"
      type: double

    - name: mqtt_topic
      expr:
        meta: topic
      type: varchar

  transform:
    where:
      fn: like
      args:
        - meta: topic
        - lit: "sensors/%temperature"

  output:
    format: parquet
    partition_by:
      - name: dt
        expr:
          fn: date
          args:
            - meta: timestamp_ms
        type: date
