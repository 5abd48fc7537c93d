"""A peer of `publish`: ten subscribers in two processes over ipc, which check what they get.

Run as `python -m tests.bench.peers.fanout COUNT`. It prints published messages a second.
"""

from __future__ import annotations

import multiprocessing
import sys
import tempfile
import time
from multiprocessing.connection import Connection

import msgspec
import zmq

from tests.bench.bench import RING, WORK, Work

PROCESSES, EACH = 2, 5
PATIENCE_MS = 60_000


def _subscribe(address: str, count: int, done: Connection) -> None:
    decode, context = msgspec.msgpack.Decoder(Work).decode, zmq.Context()
    sockets = [context.socket(zmq.SUB) for _ in range(EACH)]
    for socket in sockets:
        socket.rcvtimeo = PATIENCE_MS
        socket.subscribe(b"")
        socket.connect(address)
    wrong = 0
    for _ in range(count // RING):
        for socket in sockets:
            for index in range(RING):
                wrong += decode(socket.recv()).index != index
    done.send(wrong)


def pyzmq(count: int) -> float:
    """A SUB socket for each subscriber, one message a frame. The publisher's queue has no limit."""
    with tempfile.TemporaryDirectory() as folder:
        address, fork = f"ipc://{folder}/pub", multiprocessing.get_context("fork")
        results, done = fork.Pipe(duplex=False)
        for _ in range(PROCESSES):
            fork.Process(target=_subscribe, args=(address, count, done), daemon=True).start()
        done.close()
        with zmq.Context() as context, context.socket(zmq.XPUB) as socket:  # a PUB that shows who has subscribed
            socket.sndhwm, socket.xpub_verbose, socket.rcvtimeo = 0, 1, PATIENCE_MS
            socket.bind(address)
            for _ in range(PROCESSES * EACH):
                socket.recv()
            encode, started_ns = msgspec.msgpack.Encoder().encode, time.perf_counter_ns()
            for _ in range(count // RING):
                for work in WORK:
                    socket.send(encode(work))
            if any(results.recv() for _ in range(PROCESSES)):
                raise RuntimeError("messages were out of place")
            return count * 1e9 / (time.perf_counter_ns() - started_ns)


if __name__ == "__main__":
    print(pyzmq(int(sys.argv[1])))
