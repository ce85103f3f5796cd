# Every type and every function. compare.py has the same in SQL.
name: everything
version: 2
definition:
  columns:
    - {name: id, expr: {json_path: $.id}, type: integer}
    - {name: whole, expr: {json_path: $}, type: varchar}
    - {name: text, expr: {json_path: $.v}, type: varchar}
    - {name: deep, expr: {json_path: '$."a b".list[1].x'}, type: varchar}
    - {name: number, expr: {json_path: $.n}, type: double}
    - {name: big, expr: {json_path: $.big}, type: bigint}
    - {name: flag, expr: {json_path: $.flag}, type: boolean}
    - {name: moment, expr: {json_path: $.at}, type: timestamp}
    - {name: moment_text, expr: {fn: date, args: [{json_path: $.at}]}, type: varchar}
    - {name: came, expr: {meta: timestamp_ms}, type: timestamp}
    - {name: format, expr: {meta: format}, type: integer}
    - {name: likes, expr: {fn: like, args: [{json_path: $.v}, {lit: "_%a%b"}]}, type: boolean}
    - {name: lower, expr: {fn: lower, args: [{json_path: $.v}]}, type: varchar}
    - {name: upper, expr: {fn: upper, args: [{json_path: $.v}]}, type: varchar}
    - {name: second, expr: {fn: split_part, args: [{json_path: $.v}, {lit: /}, {lit: 2}]}, type: varchar}
    - {name: last, expr: {fn: split_part, args: [{json_path: $.v}, {lit: /}, {lit: -1}]}, type: varchar}
    - {name: first_set, expr: {fn: coalesce, args: [{meta: topic}, {json_path: $.v}, {lit: none}]}, type: varchar}
    - {name: unset, expr: {fn: is_null, args: [{json_path: $.n}]}, type: boolean}
    - name: between
      expr: {fn: and, args: [{fn: ge, args: [{json_path: $.n}, {lit: 9}]}, {fn: lt, args: [{json_path: $.id}, {lit: 3.5}]}]}
      type: boolean
    - name: either
      expr: {fn: or, args: [{fn: le, args: [{json_path: $.v}, {lit: "9"}]}, {fn: not, args: [{json_path: $.flag}]}]}
      type: boolean
    - {name: same, expr: {fn: eq, args: [{json_path: $.flag}, {lit: true}]}, type: boolean}
  transform:
    where: {fn: and, args: [{fn: gt, args: [{json_path: $.id}, {lit: 0}]}, {fn: ne, args: [{json_path: $.id}, {lit: 7}]}]}
  output:
    partition_by:
      - {name: day, expr: {fn: date, args: [{meta: timestamp_ms}]}, type: date}
      - {name: part, expr: {json_path: $.v}, type: varchar}
