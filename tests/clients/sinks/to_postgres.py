"""Push subscriptions to a real PostgreSQL."""

import datetime
import json
import os
import select
import socket
import threading

from common import PushTest, listen, rookery, until
from sink_servers import Postgres

VIEW = """
name: readings
definition:
  columns:
    - {name: Order, expr: {json_path: $.id}, type: varchar}
    - {name: ok, expr: {item: $.ok}, type: boolean}
    - {name: small, expr: {item: $.n}, type: integer}
    - {name: large, expr: {item: $.n}, type: bigint}
    - {name: volts, expr: {item: $.v}, type: double}
    - {name: at, expr: {item: $.at}, type: timestamp}
  transform:
    unnest: $.samples
  output:
    partition_by:
      - {name: day, expr: {item: $.at}, type: date}
"""
COLUMNS = "message_id uuid, time timestamptz, topic text, client text"
KEY = "PRIMARY KEY (message_id)"


class ToPostgres(PushTest):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        # With these settings, a crash loses the commits of a client that does not ask for more.
        lossy = ["synchronous_commit=off", "wal_writer_delay=10s", "fsync=off"]
        cls.server = Postgres(cls.stack, *lossy, certificate=cls.identity, port=int(os.environ["FREE_PORT"]))
        cls.url = cls.server.url()

    def sql(self, statement):
        return self.server.sql(statement.replace("@", self.name))

    def await_payloads(self, expected, order="message_id"):
        rows = until(lambda: self.sql(f"SELECT payload FROM @ ORDER BY {order}"), lambda rows: len(rows) >= len(expected))
        self.assertEqual([payload for (payload,) in rows], expected)

    def test_one_command_fills_a_new_table_over_tls_and_names_stay_data(self):
        self.create(self.server.url(sslmode="verify-full"), "--table", "public.a\"; DROP \\' x", "--ca", self.ca)
        payloads = [b"'); --", bytes(range(256)), b""]
        began = datetime.datetime.now(datetime.UTC).replace(microsecond=0)
        self.publish(payloads, lambda _: "it's ü")
        query = 'SELECT time, topic, client, payload FROM "a""; DROP \\\' x" ORDER BY message_id'
        rows = until(lambda: self.sql(query), lambda rows: len(rows) == 3)
        self.assertEqual([row[1:] for row in rows], [(f"{self.name}/it's ü", self.client_id, it) for it in payloads])
        self.assertTrue(began <= rows[0][0] <= datetime.datetime.now(datetime.UTC))
        self.assertIn((True,), self.sql("SELECT ssl FROM pg_stat_ssl"))

    def test_a_wrong_destination_is_refused_with_its_cause(self):
        table = ["--table", self.name]
        self.refused("password authentication failed", self.url.replace(self.server.password, "wrong"), *table)
        self.refused("TLS handshake.*--ca", self.server.url(sslmode="require"), *table, "--ca", self.other_ca)
        self.refused("cannot be created.*permission denied", self.url, "--table", "information_schema.x")
        for why, definition in [
            ("needs a primary key", f"TABLE @ ({COLUMNS}, payload bytea, n serial, UNIQUE (message_id, n), UNIQUE (topic))"),
            ("needs the column .*payload", f"TABLE @ ({COLUMNS}, {KEY})"),
            ("needs a default", f"TABLE @ ({COLUMNS}, payload bytea, extra uuid NOT NULL REFERENCES @, {KEY})"),
            ("is of type integer", f"TABLE @ ({COLUMNS.replace('timestamptz', 'int')}, payload bytea, {KEY})"),
            ("unlogged", f"UNLOGGED TABLE @ ({COLUMNS}, payload bytea, {KEY})"),
        ]:
            self.sql(f"DROP TABLE IF EXISTS @; CREATE {definition}")
            self.refused(why, self.url, *table)

    def test_a_view_fills_the_printed_table_with_whole_messages(self):
        view = self.file(VIEW)
        self.sql(rookery("push", "create-table", self.name, "--view", view).stdout + "ALTER TABLE @ ADD CHECK (small < 100)")
        self.create(self.url, "--table", self.name, "--view", view)

        def message(*samples, name="a"):
            return json.dumps({"id": name, "samples": samples}).encode()

        bad = {
            message({"n": 1}, {"v": "warm"}): "column volts",
            message({"n": 1}, {"n": 100}): "23514",
            message({"n": 1}, name="\0"): "22021",
        }
        self.publish_batch([message({"ok": True, "n": -7, "v": 1.5, "at": "1999-12-31T23:59:58Z"}, {"n": 2}), *bad, message(), message({"n": 3})])
        self.await_dead_letters(bad)
        rows = until(lambda: self.sql("SELECT * FROM @ ORDER BY 1, 2"), lambda rows: len(rows) >= 3)
        at = datetime.datetime(1999, 12, 31, 23, 59, 58, tzinfo=datetime.UTC)
        expected = [(0, "a", True, -7, -7, 1.5, at, at.date()), (1, "a", None, 2, 2, None, None, None), (0, "a", None, 3, 3, None, None, None)]
        self.assertEqual([row[1:] for row in rows], expected)

    def test_behind_pgbouncer_a_rejected_row_takes_no_other_along(self):
        self.sql(f"CREATE TABLE @ ({COLUMNS}, payload jsonb UNIQUE DEFERRABLE INITIALLY DEFERRED, n serial, {KEY})")
        port = self.server.start_pgbouncer()
        self.refused("has no TLS", self.server.url(port, "require"), "--table", self.name, "--ca", self.ca)
        self.create(self.server.url(port), "--table", self.name)
        bad = {b"NaN": "22P02", rb'"\u0000"': "22P05", b"\xff": "22021", b"1.0": "23505", b"[" * 60_000: "54001"}
        bad |= {json.dumps(os.urandom(size).hex()).encode(): "54000" for size in (2000, 9000)}
        self.publish_batch([*range(20), *bad, *range(20, 40)])
        self.await_dead_letters(bad)
        self.await_payloads(list(range(40)), order="n")

    def test_other_types_generated_columns_and_triggers_reject_single_rows(self):
        self.sql(f"""
            CREATE EXTENSION hstore;
            CREATE TABLE @ ({COLUMNS.replace("topic text", "topic tsvector")}, payload hstore, {KEY},
                a text NOT NULL GENERATED ALWAYS AS (payload -> 'a') STORED, b text NOT NULL);
            CREATE FUNCTION fill() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
                IF NEW.payload ? 'c' THEN RAISE EXCEPTION 'no c'; END IF;
                NEW.b := NEW.payload -> 'b';
                RETURN NEW;
            END $$;
            CREATE TRIGGER fill BEFORE INSERT ON @ FOR EACH ROW EXECUTE FUNCTION fill()""")
        self.create(self.url, "--table", self.name)
        bad = {b"a=>1": "23502", b"b=>1": "23502", b"c=>1": "no c", b"=": "yntax error", b"": "42601"}
        self.publish([*bad, "a=>1,b=>2"], lambda payload: "a" if payload else "a 'unclosed")
        self.await_dead_letters(bad)
        self.await_payloads(['"a"=>"1", "b"=>"2"'])

    def test_a_missing_partition_privilege_or_table_is_an_outage(self):
        self.sql(f"CREATE TABLE @ ({COLUMNS}, payload int, PRIMARY KEY (message_id, time)) PARTITION BY RANGE (time)")
        self.create(self.url, "--table", self.name)
        outages = [
            ("no partition", "", "CREATE TABLE @_all PARTITION OF @ DEFAULT"),
            ("permission denied", "REVOKE ALL ON @ FROM app", "GRANT INSERT, SELECT ON @ TO app"),
            ("does not exist", "ALTER TABLE @ RENAME TO away", "ALTER TABLE away RENAME TO @"),
        ]
        for number, (why, damage, repair) in enumerate(outages):
            self.sql(damage)
            self.publish([number])
            self.await_outage(why)
            self.sql(repair)
            self.await_payloads(list(range(number + 1)))

    def test_a_changed_column_type_is_noticed(self):
        self.create(self.url, "--table", self.name)
        self.publish(["one"])
        self.await_payloads([b"one"])
        self.sql("ALTER TABLE @ ALTER payload TYPE varchar(3) USING convert_from(payload, 'UTF8')")
        self.publish(["three", "two"])
        self.await_dead_letters({b"three": "22001"})
        self.await_payloads(["one", "two"])

    def test_a_crash_loses_no_row(self):
        self.sql(f"CREATE TABLE @ ({COLUMNS}, payload int, {KEY})")
        self.create(self.url, "--table", self.name)
        for count in (10, 20):
            self.publish(range(count - 10, count), str)
            self.await_payloads(list(range(count)))
        self.server.crash()
        try:
            self.publish(range(20, 40), str)
            self.await_outage("refused")
        finally:
            self.server.start()
        self.await_payloads(list(range(40)))

    def test_a_lost_confirmation_repeats_no_row(self):
        armed = threading.Event()

        def relay(client):
            with socket.create_connection(("127.0.0.1", self.server.port)) as server:
                peers = {client: server, server: client}
                while data := (source := select.select(peers, [], [])[0][0]).recv(1 << 16):
                    if source is server and b"COMMIT" in data and armed.is_set():
                        armed.clear()
                        return
                    peers[source].sendall(data)

        self.create(self.server.url(listen(relay)), "--table", self.name)
        armed.set()
        self.publish_batch([b"same", b"same"])
        until(lambda: not armed.is_set())
        self.publish([b"last"])
        self.await_payloads([b"same", b"same", b"last"])
