# Switches that send ON or OFF without any JSON, as Tasmota and the first Shelly devices do.
name: switches
definition:
  columns:
    - {name: device, expr: {fn: split_part, args: [{meta: topic}, {lit: /}, {lit: 2}]}, type: string}
    - {name: is_on, expr: {json_path: $}, type: bool}
  transform:
    where:
      fn: or
      args:
        - {fn: like, args: [{meta: topic}, {lit: "stat/%/POWER"}]}
        - {fn: like, args: [{meta: topic}, {lit: "shellies/%/relay/_"}]}
