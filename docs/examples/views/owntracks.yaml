# The locations of OwnTracks.
name: owntracks
definition:
  columns:
    - {name: tracker, expr: {json_path: $.tid}, type: string}
    - {name: time, expr: {json_path: $.tst}, type: timestamp, unit: s}
    - {name: latitude, expr: {json_path: $.lat}, type: float}
    - {name: longitude, expr: {json_path: $.lon}, type: float}
  transform:
    where:
      fn: and
      args:
        - {fn: like, args: [{meta: topic}, {lit: "owntracks/%"}]}
        - {fn: eq, args: [{json_path: $._type}, {lit: location}]}
