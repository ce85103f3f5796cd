"""A push subscription for each test, on the node that tests/real/features/sinks.rs has started."""

import contextlib
import json
import os
import queue
import socket
import subprocess
import threading
import time
import unittest

import paho.mqtt.client as mqtt
from harness import temporary_folder

DEADLINE = 60


def rookery(*words):
    return subprocess.run([os.environ["ROOKERY"], *map(str, words)], capture_output=True, text=True, check=False)


def json_of(*words):
    done = rookery(*words, "--namespace", "demo", "--output", "json")
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout or "null")


def until(read, holds=bool):
    deadline = time.monotonic() + DEADLINE
    while not holds(value := read()):
        assert time.monotonic() < deadline, f"still {value!r:.2000}"
        time.sleep(0.1)
    return value


def listen(serve, host="127.0.0.1"):
    """Calls `serve` with each connection, on a thread of its own. Returns the port."""
    listener = socket.create_server((host, 0))

    def handle(client):
        with client, contextlib.suppress(OSError):
            serve(client)

    def accept():
        while True:
            threading.Thread(target=handle, args=[listener.accept()[0]], daemon=True).start()

    threading.Thread(target=accept, daemon=True).start()
    return listener.getsockname()[1]


class PushTest(unittest.TestCase):
    count = 0

    @classmethod
    def setUpClass(cls):
        cls.stack = cls.enterClassContext(contextlib.ExitStack())
        cls.folder = temporary_folder(cls.stack)
        cls.ca, cls.identity = cls.certificate("server")
        cls.other_ca, cls.other_identity = cls.certificate("other")
        [(cls.client_id, token)] = json_of("broker", "issue", "hello", "--number", 1).items()
        cls.dead_letters = queue.Queue()
        subscribed = threading.Event()
        cls.client = mqtt.Client(mqtt.CallbackAPIVersion.VERSION2, cls.client_id, protocol=mqtt.MQTTv5)
        cls.client.username_pw_set(cls.client_id, token)
        cls.client.on_connect = lambda client, *_: client.subscribe("dead", 1)
        cls.client.on_subscribe = lambda *_: subscribed.set()
        cls.client.on_message = lambda _client, _data, message: cls.dead_letters.put(message)
        host, port = os.environ["MQTT"].split(":")
        cls.client.connect(host, int(port))
        cls.client.loop_start()
        assert subscribed.wait(DEADLINE)

    @classmethod
    def certificate(cls, name):
        """Returns a file with a self-signed certificate for 127.0.0.1, and one that has its key too."""
        public, private = cls.folder / f"{name}.crt", cls.folder / f"{name}.pem"
        command = f"openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN={name} -addext subjectAltName=IP:127.0.0.1"
        subprocess.run([*command.split(), "-out", public, "-keyout", private], capture_output=True, check=True)
        private.write_text(public.read_text() + private.read_text())
        return public, private

    def setUp(self):
        PushTest.count += 1
        self.name = f"t{PushTest.count}"

    def tearDown(self):
        rookery("push", "delete", self.name, "--broker", "hello", "--namespace", "demo")
        self.assertEqual([self.dead_letter() for _ in range(self.dead_letters.qsize())], [])

    def file(self, text):
        path = self.folder / os.urandom(8).hex()
        path.write_text(text)
        return path

    def push(self, action, *flags):
        return json_of("push", action, self.name, "--broker", "hello", *flags)

    def create(self, url, *flags):
        self.push("create", "--filter", f"{self.name}/#", "--dead-letter-topic", "dead", "--url", url, *flags)

    def refused(self, why, url, *flags):
        with self.assertRaisesRegex(AssertionError, why):
            self.create(url, *flags)

    def publish(self, payloads, topic=lambda _: "a", properties=None):
        for sent in [self.client.publish(f"{self.name}/{topic(it)}", it, 1, properties=properties) for it in payloads]:
            sent.wait_for_publish(DEADLINE)
            self.assertTrue(sent.is_published())

    def publish_batch(self, payloads):
        self.push("pause")
        self.publish(payloads)
        self.push("resume")

    def await_outage(self, why):
        until(lambda: self.push("describe"), lambda status: status["state"] == "retrying" and why in status["last_error"])

    def dead_letter(self):
        message = self.dead_letters.get(timeout=DEADLINE)
        return message.payload, dict(message.properties.UserProperty)["rookery-error"]

    def await_dead_letters(self, expected):
        """`expected` has a part of the error for each payload."""
        errors = dict(self.dead_letter() for _ in expected)
        for payload, why in expected.items():
            self.assertIn(why, errors[payload])
        self.assertGreaterEqual(self.push("describe")["dead_letters"], len(expected), "the topic gets only copies")
