"""A paho-mqtt client of a hub. Argument: the URL with a token.

It subscribes and reports before the CONNACK has arrived.
"""

import sys
from urllib.parse import urlsplit

from paho.mqtt.client import CallbackAPIVersion, Client, MQTTv5
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.properties import Properties


def connected(url):
    session = Properties(PacketTypes.CONNECT)
    session.SessionExpiryInterval = 30
    device = Client(
        CallbackAPIVersion.VERSION2, "valve", protocol=MQTTv5, transport="websockets"
    )
    device.tls_set()
    device.ws_set_options(f"{url.path}?{url.query}")
    device.connect(url.hostname, url.port, clean_start=True, properties=session)
    return device


valve = connected(urlsplit(sys.argv[1]))
valve.on_subscribe = lambda *_: print("ready for orders")
valve.on_message = lambda _client, _data, it: print(it.topic, "<-", it.payload.decode())
valve.subscribe("orders")
valve.publish("reports", "on duty")
valve.loop_forever()
