"""A cluster and its clients, for bench-queues, bench-drain, bench-fleet, bench-links, bench-move and bench-sinks."""

import asyncio
import contextlib
import os
import struct
import subprocess
import time
from collections.abc import Awaitable, Callable, Iterable, Iterator
from pathlib import Path

from harness import Dev, cpu_seconds, memory_kib, packet, print_row, text

PAYLOAD_BYTES = 100
# Publishes that one publisher sends before it waits for their PUBACKs.
WINDOW = 200
CLIENTS_AT_ONCE = 500
PATIENCE_SECONDS = 300
REMOVAL_SECONDS = 1800
# The exit code of a command that has stopped waiting for its change.
STILL_GOING_ON = 4
HEADER = "| step | time | CPU time of all nodes | read from disk | memory of a node | its peak | its disk |\n" + "| --- " * 7 + "|"


class Refused(Exception):
    """A node has not admitted a client."""


class Cluster(Dev):
    """Nodes, and the tokens of their clients."""

    def __init__(self, stack: contextlib.ExitStack, program: str, nodes: int = 3, *flags: str) -> None:
        super().__init__(stack, program, nodes, *flags)
        self.tokens: dict[str, str] = {}

    def remove(self, node: int) -> None:
        """Returns when no group needs the node any more."""
        command = [str(self.program), "cluster", "remove", str(node), "--yes", "--dev-dir", str(self.folder)]
        deadline = time.monotonic() + REMOVAL_SECONDS
        while (done := subprocess.run(command, capture_output=True, text=True, check=False)).returncode == STILL_GOING_ON:
            assert time.monotonic() < deadline, done.stderr
        # The removal may have ended between two commands.
        assert not done.returncode or "there is no node" in done.stderr, done.stderr

    def issue(self, count: int) -> list[str]:
        new = self.credentials(count)
        self.tokens |= new
        return list(new)

    def memory_mib(self, field: str) -> int:
        return max(memory_kib(node["pid"], field) for node in self.nodes) >> 10

    def cpu_seconds(self) -> dict[int, float]:
        """The CPU time that each node has used so far, by process ID."""
        return {node["pid"]: cpu_seconds(node["pid"]) for node in self.nodes}

    def read_mib(self) -> dict[int, float]:
        """What each process has read so far, and not found in the page cache."""
        counters = {node["pid"]: Path(f"/proc/{node['pid']}/io").read_text() for node in self.nodes}
        return {pid: int(its.split("read_bytes:")[1].split()[0]) / 2**20 for pid, its in counters.items()}

    def disk_mib(self) -> int:
        def size(node: Path) -> int:
            # Nodes remove files meanwhile, which du reports and goes on.
            return int(subprocess.run(["du", "-sm", node], capture_output=True, check=False).stdout.split()[0])

        return max(size(node) for node in self.folder.iterdir() if node.is_dir())

    def drop_page_cache(self) -> None:
        """The nodes must read their files from the disk again."""
        for folder, _, names in os.walk(self.folder):
            for name in names:
                # Nodes remove files meanwhile.
                with contextlib.suppress(FileNotFoundError), Path(folder, name).open("rb") as file:
                    os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)

    async def step(self, what: str, work: Awaitable[object]) -> None:
        """Prints a row of the table when the work is done."""
        cpu, read, began = self.cpu_seconds(), self.read_mib(), time.monotonic()
        await work
        seconds = time.monotonic() - began
        cells = [what, f"{seconds:.2f} s", f"{growth(cpu, self.cpu_seconds()):.2f} s", f"{growth(read, self.read_mib()):.0f} MiB"]
        cells += (f"{self.memory_mib(field)} MiB" for field in ("VmRSS", "VmHWM"))
        print_row(*cells, f"{self.disk_mib()} MiB")


def growth(before: dict[int, float], after: dict[int, float]) -> float:
    """How much a counter has grown, summed over the processes that still run."""
    return sum(count - before.get(pid, 0) for pid, count in after.items())


class Client:
    """A connection of MQTT 3.1.1, for packets below 16 KiB."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader, self.writer, self.unread = reader, writer, b""
        self.has_session = False

    @classmethod
    async def connect(cls, cluster: Cluster, name: str, number: int, clean: bool = False) -> "Client":
        host, port = cluster.nodes[number % len(cluster.nodes)]["mqtt"].rsplit(":", 1)
        # A single address has too few ports for a fleet.
        source = (f"127.0.1.{number % 200 + 1}", 0)
        client = cls(*await asyncio.open_connection(host, port, local_addr=source))
        head = text("MQTT") + bytes([4, 0xC2 if clean else 0xC0, 0, 0])
        client.writer.write(packet(0x10, head + text(name) + text(name) + text(cluster.tokens[name])))
        _, _, present, code = await client.reader.readexactly(4)
        if code:
            client.writer.close()
            raise Refused(f"{name}: CONNACK {code}")
        client.has_session = bool(present)
        return client

    async def packets(self) -> list[bytes]:
        """The bodies of the packets that have arrived."""
        async with asyncio.timeout(PATIENCE_SECONDS):
            more = await self.reader.read(1 << 18)
        assert more, "a node has closed a connection"
        data, at, bodies = self.unread + more, 0, []
        while len(data) - at > 2:
            length, start = data[at + 1], at + 2
            if length > 127:
                length, start = length & 127 | data[start] << 7, start + 1
            if start + length > len(data):
                break
            bodies.append(data[start : start + length])
            at = start + length
        self.unread = data[at:]
        return bodies

    async def publish(self, messages: list[tuple[str, int]], retain: bool = False) -> None:
        """Publishes numbers to topics at QoS 1, and waits for all PUBACKs."""
        padding = bytes(PAYLOAD_BYTES - 4)
        bodies = (text(topic) + struct.pack("!HI", at + 1, number) + padding for at, (topic, number) in enumerate(messages))
        self.writer.write(b"".join(packet(0x32 | retain, body) for body in bodies))
        async with asyncio.timeout(PATIENCE_SECONDS):
            await self.reader.readexactly(4 * len(messages))

    async def publish_all(self, messages: Iterator[tuple[str, int]], retain: bool = False) -> None:
        while window := [message for _, message in zip(range(WINDOW), messages)]:
            await self.publish(window, retain)

    async def subscribe(self, *filters: str, qos: int = 1) -> None:
        self.writer.write(packet(0x82, b"\0\1" + b"".join(text(it) + bytes([qos]) for it in filters)))
        answer = await self.reader.readexactly(4 + len(filters))
        assert answer == packet(0x90, b"\0\1" + bytes([qos]) * len(filters)), answer

    async def receive(self, count: int, first: int = 0) -> None:
        """Acknowledges so many messages, which must have the numbers from `first` on."""
        numbers: list[int] = []
        while len(numbers) < count:
            bodies = await self.packets()
            numbers += (int.from_bytes(body[-PAYLOAD_BYTES:][:4]) for body in bodies)
            self.writer.write(b"".join(b"\x40\x02" + body[-PAYLOAD_BYTES - 2 : -PAYLOAD_BYTES] for body in bodies))
        assert numbers == list(range(first, first + count)), numbers

    async def leave(self) -> None:
        self.writer.write(packet(0xE0, b""))
        assert not await self.reader.read(), "a message too many"
        self.writer.close()


async def each(numbers: Iterable[int], work: Callable[[int], Awaitable[None]], at_once: int = CLIENTS_AT_ONCE) -> None:
    async def some(left: Iterator[int]) -> None:
        for number in left:
            await work(number)

    left = iter(numbers)
    await asyncio.gather(*(some(left) for _ in range(at_once)))
