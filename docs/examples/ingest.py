"""Sends one reading to an ingest. Usage: ingest.py KEY [HOST PORT]"""

import json
import sys

import paho.mqtt.client as mqtt

key, host, port = (sys.argv[1:] + ["localhost", "8884"])[:3]

client = mqtt.Client(transport="websockets")
client.ws_set_options(path="/mqtt")
client.username_pw_set("my-device", key)
client.tls_set()
client.connect(host, int(port))

client.publish("sensors/temperature", json.dumps({
    "device_id": "sensor-42",
    "temp": 22.5,
    "unit": "celsius"
}))
client.disconnect()
