"""Sends one reading to an ingest over WebSocket with TLS, and fails unless a node acknowledges it."""

import argparse
import json
import sys

from paho.mqtt import client as mqtt
from paho.mqtt.reasoncodes import ReasonCode

parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("key", help="a key of the ingest")
parser.add_argument("host", nargs="?", default="localhost")
parser.add_argument("port", nargs="?", type=int, default=8884)
arguments = parser.parse_args()


def connected(device: mqtt.Client, _userdata: object, _flags: object, reason: ReasonCode, _properties: object) -> None:
    if reason.is_failure:
        sys.exit(f"the node refused the connection: {reason}")
    device.publish("sensors/temperature", json.dumps({"device_id": "sensor-42", "temp": 22.5}), qos=1)


def acknowledged(device: mqtt.Client, _userdata: object, _mid: int, reason: ReasonCode, _properties: object) -> None:
    if reason.is_failure:
        sys.exit(f"the node refused the reading: {reason}")
    device.on_disconnect = None
    device.disconnect()


def lost(_device: mqtt.Client, _userdata: object, _flags: object, reason: ReasonCode, _properties: object) -> None:
    sys.exit(f"the connection ended before the reading was acknowledged: {reason}")


# Only MQTT 5 can say in an acknowledgement that a message was refused.
device = mqtt.Client(mqtt.CallbackAPIVersion.VERSION2, protocol=mqtt.MQTTv5, transport="websockets")
device.on_connect, device.on_publish, device.on_disconnect = connected, acknowledged, lost
device.username_pw_set("sensor-42", arguments.key)
device.tls_set()  # Trusts the system's authorities, or the file in SSL_CERT_FILE.
try:
    device.connect(arguments.host, arguments.port)
except OSError as error:
    sys.exit(f"cannot connect to {arguments.host}:{arguments.port}: {error}")
device.loop_forever()
