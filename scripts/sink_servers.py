"""PostgreSQL, PgBouncer and librdkafka's mock cluster on loopback, for bench-sinks and tests/clients/sinks."""

import contextlib
import ctypes
import os
import shutil
import signal
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

import confluent_kafka
import psycopg
from harness import await_port, free_port, temporary_folder

# Neither PostgreSQL nor PgBouncer runs as root.
NOBODY = 65534
START_SECONDS = 120


def program(name: str) -> str:
    folders = [os.environ["PATH"], "/usr/sbin", *map(str, sorted(Path("/usr/lib/postgresql").glob("*/bin"), reverse=True))]
    return shutil.which(name, path=":".join(folders)) or sys.exit(f"{name} is missing; run `scripts/install-test-tools interop`")


class Postgres:
    """A server with the user `app`, who owns the database `app`."""

    def __init__(self, stack: contextlib.ExitStack, *settings: str, certificate: Path | None = None, port: int = 0) -> None:
        """`certificate` has the server's certificate and key."""
        self.stack = stack
        self.folder = temporary_folder(stack)
        self.port = port or free_port()
        self.password = os.urandom(12).hex()
        self.settings = [*settings, "listen_addresses=127.0.0.1", f"port={self.port}", f"unix_socket_directories={self.folder}"]
        if certificate:
            copy = shutil.copy(certificate, self.folder)
            self.settings += ["ssl=on", f"ssl_cert_file={copy}", f"ssl_key_file={copy}"]
        if os.geteuid() == 0:
            for path in [*self.folder.iterdir(), self.folder]:
                os.chown(path, NOBODY, NOBODY)
        flags = ["--no-sync", "--no-locale", "--encoding=UTF8", "--username=admin", "--auth-local=trust", "--auth-host=scram-sha-256"]
        assert self.spawn("initdb", *flags, "data").wait() == 0, self.log()
        self.start()
        self.sql(f"CREATE USER app PASSWORD '{self.password}'", "admin", "postgres")
        self.sql("CREATE DATABASE app OWNER app", "admin", "postgres")

    def spawn(self, name: str, *arguments: str) -> subprocess.Popen[bytes]:
        user = [f"--reuid={NOBODY}", f"--regid={NOBODY}", "--clear-groups"] if os.geteuid() == 0 else []
        with (self.folder / "log").open("a") as log:
            command = ["setpriv", *user, "--pdeathsig=QUIT", program(name), *arguments]
            process = self.stack.enter_context(subprocess.Popen(command, cwd=self.folder, stdout=log, stderr=log))
        self.stack.callback(process.send_signal, signal.SIGQUIT if name == "postgres" else signal.SIGKILL)
        return process

    def log(self) -> str:
        return (self.folder / "log").read_text(errors="replace")

    def start(self) -> None:
        self.process = self.spawn("postgres", "-D", "data", *(f"--{setting}" for setting in self.settings))
        deadline = time.monotonic() + START_SECONDS
        while self.process.poll() is None and time.monotonic() < deadline:
            with contextlib.suppress(psycopg.OperationalError), self.connect("admin", "postgres"):
                return
            time.sleep(0.05)
        sys.exit(f"PostgreSQL did not start:\n{self.log()}")

    def crash(self) -> None:
        self.process.send_signal(signal.SIGQUIT)
        self.process.wait()

    def connect(self, user: str = "app", database: str = "app") -> psycopg.Connection[Any]:
        options = "-c synchronous_commit=on"
        return psycopg.connect(host=str(self.folder), port=self.port, user=user, dbname=database, options=options, autocommit=True)

    def sql(self, statement: str, user: str = "app", database: str = "app") -> list[Any]:
        with self.connect(user, database) as connection:
            cursor = connection.execute(statement)
            return cursor.fetchall() if cursor.description else []

    def url(self, port: int = 0, sslmode: str = "disable") -> str:
        return f"postgres://app:{self.password}@127.0.0.1:{port or self.port}/app?sslmode={sslmode}"

    def start_pgbouncer(self) -> int:
        """Returns its port. It discards the state of a session after each transaction."""
        port = free_port()
        (self.folder / "users").write_text(f'"app" "{self.password}"\n')
        (self.folder / "pgbouncer.ini").write_text(
            f"[databases]\napp = host=127.0.0.1 port={self.port}\n"
            f"[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\nunix_socket_dir =\n"
            "auth_type = scram-sha-256\nauth_file = users\n"
            "pool_mode = transaction\ndefault_pool_size = 2\nserver_reset_query_always = 1\n"
        )
        await_port(self.spawn("pgbouncer", "pgbouncer.ini"), f"127.0.0.1:{port}")
        return port


class MockKafka:
    """Three brokers with the IDs 1 to 3, on a thread of this process."""

    def __init__(self, stack: contextlib.ExitStack) -> None:
        # The Python package has no functions for the mock, but the library that it links has them.
        self.library = ctypes.CDLL(confluent_kafka.cimpl.__file__)
        for name in ("conf_new", "new", "mock_cluster_new"):
            getattr(self.library, f"rd_kafka_{name}").restype = ctypes.c_void_p
        self.library.rd_kafka_mock_cluster_bootstraps.restype = ctypes.c_char_p
        config = ctypes.c_void_p(self.library.rd_kafka_conf_new())
        self.library.rd_kafka_conf_set(config, b"log_level", b"3", None, 0)
        client = ctypes.c_void_p(self.library.rd_kafka_new(0, config, None, 0))
        stack.callback(self.library.rd_kafka_destroy, client)
        self.cluster = ctypes.c_void_p(self.library.rd_kafka_mock_cluster_new(client, 3))
        stack.callback(self.call, "cluster_destroy")
        self.servers: str = self.call("cluster_bootstraps").decode()

    def call(self, function: str, *arguments: object) -> Any:
        """Calls a function of rdkafka_mock.h."""
        encoded = (argument.encode() if isinstance(argument, str) else argument for argument in arguments)
        return getattr(self.library, f"rd_kafka_mock_{function}")(self.cluster, *encoded)

    def consumer(self) -> confluent_kafka.Consumer:
        settings = {"group.id": "reader", "enable.auto.commit": False, "check.crcs": True, "fetch.wait.max.ms": 10, "log_level": 2}
        return confluent_kafka.Consumer({"bootstrap.servers": self.servers, **settings})
