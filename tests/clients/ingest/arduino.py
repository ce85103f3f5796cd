"""Sends the packets of Arduino's PubSubClient for one reading. Usage: arduino.py KEY HOST PORT"""

import socket
import ssl
import sys

key, host, port = sys.argv[1:]


def text(value):
    return len(value).to_bytes(2, "big") + value.encode()


def packet(first, body):
    return bytes([first, len(body)]) + body


with ssl.create_default_context().wrap_socket(socket.create_connection((host, int(port))), server_hostname=host) as tls:
    # client.connect("sensor-42", "device", key): 3.1.1, a clean session, a keep-alive of 15 seconds.
    tls.sendall(packet(0x10, text("MQTT") + b"\x04\xc2\x00\x0f" + text("sensor-42") + text("device") + text(key)))
    assert tls.recv(4) == b"\x20\x02\x00\x00"
    # client.publish("sensors/temperature", ...): QoS 0.
    tls.sendall(packet(0x30, text("sensors/temperature") + b'{"temp": 22.5}'))
