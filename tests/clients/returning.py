"""A client that leaves reconnecting to its library. Arguments: LIBRARY VERSION HOST PORT CLIENT-ID TOKEN."""

import asyncio
import sys

library, version, host, port, client_id, token = sys.argv[1:]


def with_paho():
    from paho.mqtt import client as mqtt

    protocol = mqtt.MQTTv5 if version == "5" else mqtt.MQTTv311
    client = mqtt.Client(mqtt.CallbackAPIVersion.VERSION2, client_id, protocol=protocol)
    client.username_pw_set("anything", token)
    client.connect(host, int(port))
    client.loop_forever()


async def with_gmqtt():
    import gmqtt

    client = gmqtt.Client(client_id)
    client.set_auth_credentials("anything", token)
    await client.connect(host, int(port), version=5 if version == "5" else 4)
    await asyncio.Event().wait()


if library == "paho":
    with_paho()
else:
    asyncio.run(with_gmqtt())
