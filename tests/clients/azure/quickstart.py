# The code of Azure's quickstart "Publish/subscribe among MQTT clients". The test fills in the host, the port and the path.
# The page does not define client_id and connect_properties, and it publishes behind loop_forever, which never returns.
import paho.mqtt.client as mqtt
from paho.mqtt.packettypes import PacketTypes

client_id = "client2"
connect_properties = mqtt.Properties(PacketTypes.CONNECT)

def on_connect(client, userdata, flags, reasonCode, properties):
    print("Connected with result code "+str(reasonCode))

def on_connect_fail(client, userData):
    print("Connection failed")
    print(userData)

def on_log(client, userdata, level, buf):
    print("log: ", buf)

host = "<service_name>.webpubsub.azure.com"
port = 443
client = mqtt.Client(client_id= client_id, transport="websockets", protocol= mqtt.MQTTv5)
client.ws_set_options(path="/clients/mqtt/hubs/<hub_name>?access_token=<token>")
client.tls_set()
client.on_connect = on_connect
client.on_connect_fail = on_connect_fail
client.on_log = on_log
connect_properties.SessionExpiryInterval = 30
client.connect(host, port, clean_start = True, properties=connect_properties)

def subscriber_on_message(client, userdata, msg):
    print(msg.topic+" "+str(msg.payload))
client.on_message = subscriber_on_message

client.subscribe("group2")
client.publish("group1", "Hello World!")
client.loop_forever()
