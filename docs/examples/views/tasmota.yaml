# Tasmota's telemetry. Its times are local, and name no zone.
name: tasmota
definition:
  columns:
    - {name: device, expr: {fn: split_part, args: [{meta: topic}, {lit: /}, {lit: 2}]}, type: string}
    - {name: time, expr: {json_path: $.Time}, type: timestamp, timezone: Europe/Berlin}
    - {name: watts, expr: {json_path: $.ENERGY.Power}, type: float}
    - {name: celsius, expr: {json_path: $.AM2301.Temperature}, type: float}
  transform:
    where: {fn: like, args: [{meta: topic}, {lit: "tele/%/SENSOR"}]}
