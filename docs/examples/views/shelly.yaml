# Shelly's status notifications. Their times are seconds with a fraction.
name: shelly
definition:
  columns:
    - {name: device, expr: {json_path: $.src}, type: string}
    - {name: time, expr: {json_path: $.params.ts}, type: timestamp}
    - {name: watts, expr: {json_path: '$.params."switch:0".apower'}, type: float}
  transform:
    where:
      fn: and
      args:
        - {fn: like, args: [{meta: topic}, {lit: "%/events/rpc"}]}
        - {fn: eq, args: [{json_path: $.method}, {lit: NotifyStatus}]}
