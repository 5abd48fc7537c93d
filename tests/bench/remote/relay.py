"""A wire that takes its time: it carries the bytes of tcp connections both ways, each after a delay, and all of them.

Run as `python -m tests.bench.remote.relay DELAY_MS ADDRESS...`: it prints an address to connect to for each of them.
"""

from __future__ import annotations

import contextlib
import socket
import sys
import time
from queue import SimpleQueue
from threading import Thread

from zactor.live.net import addresses

CHUNK_BYTES = 1 << 20


def _take(source: socket.socket, late: SimpleQueue[tuple[float, bytes]], delay_s: float) -> None:
    data = b"begin"
    while data:
        try:
            data = source.recv(CHUNK_BYTES)
        except OSError:
            data = b""
        late.put((time.monotonic() + delay_s, data))


def _give(target: socket.socket, late: SimpleQueue[tuple[float, bytes]]) -> None:
    with contextlib.suppress(OSError):
        while True:
            at_s, data = late.get()
            time.sleep(max(0.0, at_s - time.monotonic()))
            if not data:
                break
            target.sendall(data)
        target.shutdown(socket.SHUT_RDWR)


def _carry(server: socket.socket, target: str, delay_s: float) -> None:
    host, port = addresses.split(target)
    while True:
        near, _ = server.accept()
        far = socket.create_connection((host, int(port)))
        for source, other in ((near, far), (far, near)):
            source.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            late: SimpleQueue[tuple[float, bytes]] = SimpleQueue()
            Thread(target=_take, args=(source, late, delay_s)).start()
            Thread(target=_give, args=(other, late)).start()


def main() -> None:
    """Carry until it is killed."""
    for target in sys.argv[2:]:
        server = socket.create_server(("127.0.0.1", 0))
        print(addresses.join(*server.getsockname()), flush=True)
        Thread(target=_carry, args=(server, target, float(sys.argv[1]) / 1000)).start()


if __name__ == "__main__":
    main()
