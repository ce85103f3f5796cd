"""Push subscriptions to librdkafka's mock cluster. librdkafka reads the records back."""

import contextlib
import ssl
import time
import uuid

from common import DEADLINE, PushTest, listen, until
from confluent_kafka import KafkaError, Producer, TopicPartition
from gateway import PASSWORD, PRODUCE, USER, Gateway
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.properties import Properties
from sink_servers import MockKafka

PARTITIONS = 7


class ToKafka(PushTest):
    def setUp(self):
        super().setUp()
        self.mock = MockKafka(self.enterContext(contextlib.ExitStack()))
        self.mock.call("topic_create", "events", PARTITIONS, 3)
        self.url = f"kafka://{self.mock.servers}"

    def create(self, url, *flags):
        super().create(url, "--topic", "events", *flags)

    def read(self, count):
        """Waits for so many records, and checks that there are no more."""
        partitions = [TopicPartition("events", number, 0) for number in range(PARTITIONS)]
        with contextlib.closing(self.mock.consumer()) as consumer:
            stored = until(lambda: sum(consumer.get_watermark_offsets(it, DEADLINE)[1] for it in partitions), lambda it: it >= count)
            self.assertEqual(stored, count)
            consumer.assign(partitions)
            records = consumer.consume(count, DEADLINE)
        self.assertEqual([record.error() for record in records], [None] * count)
        return records

    def lead(self, broker):
        for partition in range(PARTITIONS):
            self.mock.call("partition_set_leader", "events", partition, broker)

    def test_a_record_has_the_topic_the_payload_and_the_properties(self):
        self.create(self.url)
        properties = Properties(PacketTypes.PUBLISH)
        properties.UserProperty = [("tag", "b"), ("tag", "a"), ("mqtt-client-id", "forged")]
        properties.ContentType, properties.ResponseTopic, properties.CorrelationData = "x/y", "back", b"\0\xff"
        began = int(time.time())
        self.publish([bytes(range(256)), b""], properties=properties)
        first, second = self.read(2)
        self.assertEqual((first.key().decode(), first.value(), second.value()), (f"{self.name}/a", bytes(range(256)), b""))
        *headers, (name, value) = first.headers()
        standard = [("mqtt-content-type", b"x/y"), ("mqtt-response-topic", b"back"), ("mqtt-correlation-data", b"\0\xff")]
        self.assertEqual(headers, [("tag", b"b"), ("tag", b"a"), *standard, ("mqtt-client-id", self.client_id.encode())])
        self.assertEqual(name, "rookery-id")
        self.assertNotEqual(uuid.UUID(value.decode()), uuid.UUID(second.headers()[-1][1].decode()))
        self.assertTrue(began <= first.timestamp()[1] / 1000 <= time.time())

    def test_partitions_are_those_of_the_java_compatible_partitioner(self):
        self.create(self.url)
        keys = ["k" * length + end for length in range(20) for end in "aü"]
        self.publish(keys, str)
        producer = Producer({"bootstrap.servers": self.mock.servers, "partitioner": "murmur2"})
        for key in keys:
            producer.produce("events", key=f"{self.name}/{key}")
        producer.flush(DEADLINE)
        self.assertEqual(len({(record.key(), record.partition()) for record in self.read(2 * len(keys))}), len(keys))

    def test_each_key_stays_in_order_through_leader_changes_and_outages(self):
        def publish(step):
            self.publish(range(60 * step, 60 * step + 60), lambda number: number % 20)

        self.lead(1)
        self.create(self.url)
        publish(0)
        self.lead(2)
        publish(1)
        self.read(120)
        self.assertFalse(self.push("describe")["last_error"])

        self.mock.call("broker_set_down", 2)
        publish(2)
        self.await_outage("leader")
        self.lead(3)
        self.read(180)

        self.mock.call("partition_set_leader", "events", 0, -1)
        publish(3)
        self.await_outage("no leader for partition 0")
        self.mock.call("push_request_errors", PRODUCE, 2, KafkaError.NOT_ENOUGH_REPLICAS, KafkaError.TOPIC_AUTHORIZATION_FAILED)
        self.lead(1)
        publish(4)
        numbers = [int(record.value()) for record in self.read(300)]
        for key in range(20):
            self.assertEqual([number for number in numbers if number % 20 == key], list(range(key, 300, 20)))

    def test_a_record_that_is_too_large_takes_no_other_along(self):
        gateway = Gateway(self.mock, max_bytes=2000)
        self.create(f"kafka://{gateway.address}")
        self.publish_batch([*range(30), b"x" * 2000, *range(30, 60)])
        self.await_dead_letters({b"x" * 2000: "MessageTooLarge"})
        self.assertEqual([int(record.value()) for record in self.read(60)], list(range(60)))
        self.assertEqual(gateway.acks, {-1})

    def test_tls_and_each_sasl_mechanism(self):
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(self.identity)
        tls.load_verify_locations(self.other_ca)
        tls.verify_mode = ssl.CERT_REQUIRED
        gateway = Gateway(self.mock, tls)
        secure = [f"kafkas://{gateway.address}", "--ca", self.ca, "--cert", self.other_ca, "--key", self.other_identity]

        def login(mechanism, password=PASSWORD):
            return [*secure, "--sasl-mechanism", mechanism, "--user", USER, "--password-file", self.file(password + "\n")]

        for count, mechanism in enumerate(["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"], 1):
            gateway.mechanism = mechanism
            self.refused("invalid credentials", *login(mechanism, "wrong"))
            self.create(*login(mechanism))
            self.publish([mechanism])
            self.assertEqual(self.read(count)[-1].value().decode(), mechanism)
            self.push("delete")
        self.refused("offers SCRAM-SHA-512", *login("PLAIN"))
        self.refused("check its SASL", *secure)
        self.refused("TLS handshake", f"kafkas://{gateway.address}", "--ca", self.other_ca)
        self.refused("requires TLS", f"kafka://{gateway.address}")

    def test_an_advertised_address_must_be_allowed(self):
        gateway = Gateway(self.mock, host="127.0.0.2")
        self.refused("127.0.0.2.*outbound.allow", f"kafka://{gateway.address}")
        self.create(f"kafka://{gateway.address}", "--check=false")
        self.publish(["x"])
        self.await_outage("outbound.allow")
        self.assertEqual(gateway.visited, {"127.0.0.1"})

    def test_a_missing_topic_is_named_despite_a_silent_bootstrap_server(self):
        self.mock.call("topic_set_error", "events", KafkaError.UNKNOWN_TOPIC_OR_PART)
        silent = listen(lambda client: client.makefile("rb").read())
        self.refused("does not exist", f"kafka://127.0.0.1:{silent},{self.mock.servers}")
