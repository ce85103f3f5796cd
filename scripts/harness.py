"""Starts the servers of the benchmark scripts, and reads what their processes use."""

import contextlib
import json
import os
import resource
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any

CREDENTIALS_PER_CALL = 100


class Dev:
    """A running `rookery dev` in a temporary directory. When `stack` closes, it stops and the directory is removed."""

    def __init__(self, stack: contextlib.ExitStack, program: str | Path, nodes: int, *flags: str, runner: Sequence[str] = ()) -> None:
        """`runner`: a command that runs `rookery dev` and its nodes, such as a profiler."""
        self.program, self.runner = Path(program).resolve(), runner
        self.folder = temporary_folder(stack)
        self.start("--nodes", str(nodes), *flags)
        stack.callback(self.stop)

    def start(self, *flags: str) -> None:
        """Returns when all nodes are ready."""
        command = [str(self.program), "dev", "--ports", "auto", "--output", "json", "--data-dir", str(self.folder), *flags]
        self.process = subprocess.Popen([*self.runner, *command], stdout=subprocess.PIPE)
        assert self.process.stdout
        info = json.loads(self.process.stdout.readline() or sys.exit(f"{self.program} dev did not start"))
        self.nodes, self.ca = info["nodes"], info["ca"]
        self.api = ["--endpoint", "http://" + self.nodes[0]["grpc"], "--api-token-file", info["api_token_file"]]

    def stop(self) -> None:
        """Stops the nodes gracefully. A killed node would write no profile for scripts/build-pgo."""
        self.process.terminate()
        self.process.communicate()

    def kill(self) -> None:
        for node in self.nodes:
            with contextlib.suppress(ProcessLookupError):
                os.kill(node["pid"], signal.SIGKILL)
        # `rookery dev` would wait for the return of a node that `dev kill` has ended.
        self.stop()

    def run(self, *words: object) -> Any:
        """Runs a command of rookery against this cluster."""
        return run(self.program, *words, "--dev-dir", self.folder, "--output", "json")

    def broker(self, action: str, *flags: object, name: str = "hello") -> Any:
        return self.run("broker", action, name, "--namespace", "demo", *flags)

    def credentials(self, count: int, broker: str = "hello") -> dict[str, str]:
        """New tokens by client ID."""
        tokens: dict[str, str] = {}
        while len(tokens) < count:
            tokens |= self.broker("issue", "--number", min(CREDENTIALS_PER_CALL, count - len(tokens)), name=broker)
        return tokens


def run(*command: object) -> Any:
    """What a command prints, as JSON."""
    done = subprocess.run(list(map(str, command)), capture_output=True, text=True, check=False)
    if done.returncode:
        sys.exit(f"{' '.join(done.args)} failed:\n{done.stdout}{done.stderr}")
    return json.loads(done.stdout)


def temporary_folder(stack: contextlib.ExitStack) -> Path:
    return Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="rookery-bench-")))


def serve(stack: contextlib.ExitStack, command: Sequence[str | Path], port: int) -> int:
    """Runs another server until `stack` closes. Returns its process ID when it listens on `port`."""
    process = stack.enter_context(subprocess.Popen(command))
    stack.callback(process.terminate)
    await_port(process, f"127.0.0.1:{port}")
    return process.pid


def await_port(process: subprocess.Popen[bytes], address: str) -> None:
    """Returns when the process listens at `host:port`."""
    host, port = address.rsplit(":", 1)
    while process.poll() is None:
        with contextlib.suppress(ConnectionRefusedError), socket.create_connection((host, int(port))):
            return
        time.sleep(0.02)
    sys.exit(f"{process.args!r} did not start")


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as free:
        return free.getsockname()[1]


def raise_file_limit() -> None:
    _, maximum = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (maximum, maximum))


def cpu_seconds(pid: int) -> float:
    """The CPU time of a process so far, including threads that have exited."""
    # Linux's ID for the CPU clock of a process, as clock_getcpuclockid(3) returns it. /proc/PID/stat counts only whole ticks.
    return time.clock_gettime(~pid << 3 | 2)


def memory_kib(pid: int, field: str) -> int:
    """A field of /proc/PID/status, such as VmRSS."""
    return int(Path(f"/proc/{pid}/status").read_text().split(f"{field}:")[1].split()[0])


def print_row(*cells: str) -> None:
    """Prints a row of a Markdown table."""
    print("|", " | ".join(cells), "|", flush=True)


def text(value: str) -> bytes:
    """An MQTT string."""
    encoded = value.encode()
    return len(encoded).to_bytes(2, "big") + encoded


def packet(first_byte: int, body: bytes) -> bytes:
    """An MQTT packet below 16 KiB."""
    length = len(body)
    return bytes([first_byte, length] if length < 128 else [first_byte, length & 127 | 128, length >> 7]) + body
