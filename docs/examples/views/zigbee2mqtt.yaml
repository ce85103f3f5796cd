# The sensors of zigbee2mqtt. `last_seen` is a text or a number, as the bridge is set.
name: zigbee2mqtt
definition:
  columns:
    - {name: device, expr: {fn: split_part, args: [{meta: topic}, {lit: /}, {lit: 2}]}, type: string}
    - {name: time, expr: {json_path: $.last_seen}, type: timestamp}
    - {name: celsius, expr: {json_path: $.temperature}, type: float}
    - {name: link_quality, expr: {json_path: $.linkquality}, type: int}
  transform:
    where:
      fn: and
      args:
        - {fn: like, args: [{meta: topic}, {lit: "zigbee2mqtt/%"}]}
        - {fn: not, args: [{fn: like, args: [{meta: topic}, {lit: "%/%/%"}]}]}
