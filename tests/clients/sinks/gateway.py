"""A proxy that adds what librdkafka's mock brokers lack: TLS, SASL and a size limit."""

import base64
import functools
import hashlib
import hmac
import os
import socket
import struct

from common import listen
from harness import text

PRODUCE, METADATA, SASL_HANDSHAKE, API_VERSIONS, SASL_AUTHENTICATE = 0, 3, 17, 18, 36
MESSAGE_TOO_LARGE, UNSUPPORTED_MECHANISM, AUTHENTICATION_FAILED = 10, 33, 58
USER, PASSWORD = "a=b,c", "pässword"


def frame(body):
    return struct.pack("!i", len(body)) + body


def read_frame(stream):
    return stream.read(int.from_bytes(stream.read(4)))


def authenticate(mechanism):
    """Takes the client's messages, and yields each response with whether it admits the client. Ends if the client is wrong."""
    first = yield
    if mechanism == "PLAIN":
        if first == f"\0{USER}\0{PASSWORD}":
            yield "", True
        return
    name, nonce = first.split(",r=")
    digest, salt = "sha" + mechanism[-3:], os.urandom(16)
    challenge = f"r={nonce}server,s={base64.b64encode(salt).decode()},i=4096"
    final, proof = (yield challenge, False).split(",p=")
    transcript = f"{first[3:]},{challenge},{final}".encode()
    salted = hashlib.pbkdf2_hmac(digest, PASSWORD.encode(), salt, 4096)
    stored = hashlib.new(digest, hmac.digest(salted, b"Client Key", digest)).digest()
    key = bytes(a ^ b for a, b in zip(base64.b64decode(proof), hmac.digest(stored, transcript, digest)))
    if (name, final, hashlib.new(digest, key).digest()) == ("n,,n=a=3Db=2Cc", f"c=biws,r={nonce}server", stored):
        yield "v=" + base64.b64encode(hmac.digest(hmac.digest(salted, b"Server Key", digest), transcript, digest)).decode(), True


class Gateway:
    """Its bootstrap address is on 127.0.0.1, and the brokers that it advertises are on `host`."""

    def __init__(self, mock, tls=None, mechanism=None, max_bytes=1 << 20, host="127.0.0.1"):
        self.mock, self.tls, self.mechanism, self.max_bytes, self.host = mock, tls, mechanism, max_bytes, host
        self.acks, self.visited = set(), set()
        ports = [int(server.split(":")[1]) for server in mock.servers.split(",")]
        self.ports = {port: listen(functools.partial(self.accept, port), host) for port in ports}
        self.address = f"127.0.0.1:{listen(functools.partial(self.accept, ports[0]))}"

    def accept(self, port, client):
        self.visited.add(client.getsockname()[0])
        if self.tls:
            client = self.tls.wrap_socket(client, server_side=True)
        with client, socket.create_connection(("127.0.0.1", port)) as broker:
            self.serve(client, broker)

    def serve(self, client, broker):
        requests, responses = client.makefile("rb"), broker.makefile("rb")
        is_admitted = not self.mechanism
        login = authenticate(self.mechanism)
        next(login)
        while request := read_frame(requests):
            key, _, correlation, name_length = struct.unpack_from("!hh4sh", request)
            body = request[10 + name_length :]
            if key == SASL_HANDSHAKE:
                error = 0 if body == text(self.mechanism) else UNSUPPORTED_MECHANISM
                response = correlation + struct.pack("!hi", error, 1) + text(self.mechanism)
            elif key == SASL_AUTHENTICATE:
                try:
                    message, is_admitted = login.send(body[4:].decode())
                    response = correlation + struct.pack("!hh", 0, -1) + frame(message.encode())
                except StopIteration:
                    response = correlation + struct.pack("!h", AUTHENTICATION_FAILED) + text("invalid credentials") + frame(b"")
            elif is_admitted or key == API_VERSIONS:
                if key == PRODUCE:
                    self.acks.add(struct.unpack_from("!hh", body)[1])
                    if len(body) > self.max_bytes:
                        self.mock.call("push_request_errors", PRODUCE, 1, MESSAGE_TOO_LARGE)
                broker.sendall(frame(request))
                response = read_frame(responses)
            else:
                return
            if key == METADATA:
                for theirs, ours in self.ports.items():
                    response = response.replace(text("127.0.0.1") + theirs.to_bytes(4), text(self.host) + ours.to_bytes(4))
            client.sendall(frame(response))
