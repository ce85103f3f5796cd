"""Sends a message to itself with paho-mqtt over TLS, prints it and exits.

The client ID is empty, so the node takes it from the token.
"""

from os import environ

from paho.mqtt.client import CallbackAPIVersion, Client, MQTTv5

TOPIC = environ["MQTT_TOPIC"]
device = Client(CallbackAPIVersion.VERSION2, client_id="", protocol=MQTTv5)


@device.connect_callback()
def send(_client, _data, _flags, reason, _properties):
    if reason.is_failure:
        raise SystemExit(f"refused: {reason}")
    # The PUBLISH does not wait for the SUBACK.
    device.subscribe(TOPIC)
    device.publish(TOPIC, "there and back")


@device.message_callback()
def show(_client, _data, message):
    print(message.topic, "<-", message.payload.decode())
    device.disconnect()


device.tls_set()
device.username_pw_set("ignored", environ["MQTT_TOKEN"])
device.connect(environ["MQTT_HOST"], int(environ["MQTT_PORT"]))
device.loop_forever()
