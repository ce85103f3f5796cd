"""Checks that the view of everything.yaml has the rows that DuckDB computes from the raw Parquet. Usage: compare.py FOLDER"""

import base64
import json
import sys

import duckdb

nodes = f"{sys.argv[1]}/*/*/*"
db = duckdb.connect(config={"autoinstall_known_extensions": False})
expected = db.sql(f"""
    with raw as (
        select *, decode(payload) as j from '{nodes}/parquet/*.parquet'
    ), fields as (
        select *, (j->>'$.id')::integer as id, j->>'$.v' as v, (j->>'$.n')::double as n, (j->>'$.flag')::boolean as flag
        from raw where json_valid(j) and try_cast(j->>'$.id' as integer) in (1, 2, 3, 4, 5, 6, 8, 9)
    )
    select id, j->>'$', v, j->>'$."a b".list[1].x', n, (j->>'$.big')::bigint, flag, (j->>'$.at')::timestamp,
        (j->>'$.at')::timestamp::date::varchar, epoch_ms(timestamp_ms), format, v like '_%a%b', lower(v), upper(v),
        split_part(v, '/', 2), split_part(v, '/', -1), coalesce(topic, v, 'none'), n is null, n >= 9 and id < 3.5,
        coalesce(try_cast(v as double) <= 9, v <= '9') or not flag, flag = true, epoch_ms(timestamp_ms)::date, v
    from fields order by id""")
found = db.sql(f"from read_parquet('{nodes}/views/everything/v2/**/*.parquet', hive_partitioning = true) order by id")
assert list(map(str, found.types)) == list(map(str, expected.types)), (found.types, expected.types)
rows = list(zip(found.fetchall(), expected.fetchall(), strict=True))
wrong = [(row[0], name, a, b) for row, same in rows for name, a, b in zip(found.columns, row, same) if a != b]
assert len(rows) == 8 and not wrong, wrong

dead = db.sql(f"""select "column", error, payload from read_json('{nodes}/dlq/everything/v2/*.ndjson')""").fetchall()
dead = [(column, error, json.loads(base64.b64decode(payload))["id"]) for column, error, payload in dead if column]
assert dead == [("number", '"warm" is no double', 10), ("big", "1.7 is no bigint", 11)], dead

readings = f"read_parquet('{nodes}/views/temperature_readings/v1/**/*.parquet', hive_partitioning = true)"
print(json.dumps(db.sql(f"select device_id, temperature, mqtt_topic from {readings} order by all").fetchall()))
