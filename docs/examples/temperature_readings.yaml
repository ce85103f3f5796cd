# A view of what ingest.py sends: a row for each reading, in a folder for each day.
name: temperature_readings
definition:
  transform:
    where: {fn: like, args: [{meta: topic}, {lit: "%/temperature"}]}
  columns:
    - {name: mqtt_topic, type: varchar, expr: {meta: topic}}
    - {name: device_id, type: varchar, expr: {json_path: $.device_id}}
    - {name: temperature, type: double, expr: {json_path: $.temp}}
  output:
    partition_by:
      - {name: day, type: date, expr: {fn: date, args: [{meta: timestamp_ms}]}}
