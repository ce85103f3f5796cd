"""Checks the rows that DuckDB reads after the messages of devices.txt. Usage: devices.py FOLDER"""

import sys

import duckdb

TIME = "2026-12-18 03:58:27"
EXPECTED = {
    "tasmota": [("cellar", "2026-07-01 10:00:00", None, "nan"), ("washer", TIME, "1830.0", None)],
    "switches": [("porch", "false"), ("washer", "true")],
    "zigbee2mqtt": [("0x00124b0000000e12", f"{TIME}.12", "-4.0", "36"), ("Küche", TIME, "21.53", "112")],
    "shelly": [("boiler", f"{TIME}.41", "1994.6")],
    "owntracks": [("07", TIME, "53.5503", "9.9926")],
    "lorawan": [
        ("0004000000001E05", f"{TIME}.123456", "32.5", "barn", "-71"),
        ("0004000000001E05", f"{TIME}.123456", "32.5", "tower", "-113"),
    ],
}

epochs = f"{sys.argv[1]}/*/*/*"
db = duckdb.connect(config={"autoinstall_known_extensions": False})
for view, expected in EXPECTED.items():
    found = db.sql(f"select columns(*)::varchar from '{epochs}/views/{view}/v1/*.parquet' order by all").fetchall()
    assert found == expected, found
dead = db.sql(f"select topic, error from read_json('{epochs}/dlq/*/*/*.ndjson')").fetchall()
assert dead == [("shellies/pump/relay/0", '"overpower" is no boolean')], dead
