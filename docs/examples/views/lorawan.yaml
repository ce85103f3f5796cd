# Uplinks from the webhook of a LoRaWAN server: a row for each gateway that has heard one.
name: lorawan
definition:
  columns:
    - {name: device, expr: {json_path: $.end_device_ids.dev_eui}, type: string}
    - {name: time, expr: {json_path: $.received_at}, type: timestamp}
    - {name: moisture, expr: {json_path: $.uplink_message.decoded_payload.moisture}, type: float}
    - {name: gateway, expr: {item: $.gateway_ids.gateway_id}, type: string}
    - {name: rssi, expr: {item: $.rssi}, type: int}
  transform:
    unnest: $.uplink_message.rx_metadata
    where: {fn: is_null, args: [{meta: topic}]}
