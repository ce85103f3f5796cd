"""Stands in for kube-proxy: passes each connection on loopback to the next pod that is ready."""

import asyncio
import contextlib
import itertools
import socket
import sys

TURNS = itertools.count()


async def copy(source: asyncio.StreamReader, target: asyncio.StreamWriter) -> None:
    with contextlib.suppress(OSError), contextlib.closing(target):
        while data := await source.read(1 << 16):
            target.write(data)
            await target.drain()


async def forward(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    port = writer.get_extra_info("sockname")[1]
    with contextlib.suppress(OSError), contextlib.closing(writer):
        pods = sorted((await asyncio.to_thread(socket.gethostbyname_ex, sys.argv[1]))[2])
        from_pod, to_pod = await asyncio.open_connection(pods[next(TURNS) % len(pods)], port)
        await asyncio.gather(copy(reader, to_pod), copy(from_pod, writer))


async def main() -> None:
    servers = [await asyncio.start_server(forward, "127.0.0.1", int(port)) for port in sys.argv[2:]]
    await asyncio.gather(*(server.serve_forever() for server in servers))


if __name__ == "__main__":
    asyncio.run(main())
