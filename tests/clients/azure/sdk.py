"""Azure's service client and WebSocket client for Python, over TLS. Arguments: the hub, and connection strings of two nodes."""

import queue
import sys

from azure.core.exceptions import HttpResponseError
from azure.core.rest import HttpRequest
from azure.messaging.webpubsubclient import WebPubSubClient
from azure.messaging.webpubsubclient.models import CallbackType, WebPubSubDataType, WebPubSubProtocolType
from azure.messaging.webpubsubservice import WebPubSubServiceClient

hub, *connection_strings = sys.argv[1:]
service, other = (WebPubSubServiceClient.from_connection_string(text, hub=hub) for text in connection_strings)
roles = ["webpubsub.joinLeaveGroup", "webpubsub.sendToGroup"]
assert "/clients/mqtt/hubs/" in service.get_client_access_token(client_protocol="MQTT")["url"]

# The SDK asks for a token in this way only if it has no access key.
made = other._client.send_request(HttpRequest("POST", f"{other._config.endpoint}/api/hubs/{hub}/:generateToken", params={"userId": "py", "role": roles}))
access = other.get_client_access_token(user_id="py", roles=roles)
urls = {WebPubSubProtocolType.JSON_RELIABLE: access["url"], WebPubSubProtocolType.JSON: f"{access['baseUrl']}?access_token={made.json()['token']}"}

for protocol, url in urls.items():
    client, seen = WebPubSubClient(url, protocol_type=protocol, reconnect_retry_total=0), queue.Queue()
    client.subscribe(CallbackType.CONNECTED, lambda event: seen.put(event.connection_id))
    client.subscribe(CallbackType.GROUP_MESSAGE, lambda event: seen.put((event.group, event.data)))
    client.subscribe(CallbackType.SERVER_MESSAGE, lambda event: seen.put(event.data))
    client.subscribe(CallbackType.STOPPED, lambda: seen.put("stopped"))
    client.open()
    me = seen.get()
    client.join_group("g")
    client.send_to_group("g", {"a": 1}, WebPubSubDataType.JSON)
    service.send_to_group("g", "text", content_type="text/plain")
    service.send_to_all({"b": 2}, filter="userId eq 'py' and 'g' in groups")
    service.send_to_user("py", {"c": 3})
    service.send_to_connection(me, {"d": 4})
    assert [seen.get() for _ in range(5)] == [("g", {"a": 1}), ("g", "text"), {"b": 2}, {"c": 3}, {"d": 4}]
    client.leave_group("g")
    assert (service.connection_exists(me), service.user_exists("py"), service.group_exists("g")) == (True, True, False)
    service.add_connection_to_group("a/b", me)
    service.add_user_to_group("c", "py")
    assert [(it.connection_id, it.user_id) for it in service.list_connections(group="a/b")] == [(me, "py")]
    service.remove_connection_from_group("a/b", me)
    service.remove_user_from_all_groups("py")
    assert not service.group_exists("c")
    service.revoke_permission("sendToGroup", me)
    service.grant_permission("sendToGroup", me, target_name="g")
    assert [service.has_permission("sendToGroup", me, target_name=name) for name in "gh"] == [True, False]
    try:
        service.send_to_all({}, filter="nonsense")
        sys.exit("the filter was accepted")
    except HttpResponseError as error:
        assert error.status_code == 400
    service.close_connection(me, reason="done")
    assert (last := seen.get()) == "stopped", last
    assert not service.connection_exists(me)
print("done")
