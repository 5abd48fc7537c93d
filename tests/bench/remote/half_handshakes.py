"""Half handshakes: connections that greet, say the HELLO of CURVE, and then nothing more.

Run as `python -m tests.bench.remote.half_handshakes ADDRESS PUBLIC_KEY COUNT`: for each line that it reads it opens so
many, says `open` when all have spoken, and keeps them until the next line.
"""

from __future__ import annotations

import contextlib
import socket
import sys

import zmq

from zactor.live.net import addresses

GREETING = b"\xff" + bytes(8) + b"\x7f\x03\x01" + b"CURVE".ljust(20, b"\0") + b"\1" + bytes(31)
"""What a server that encrypts says first (ZMTP 3.1)."""

SPOKEN_BYTES = 64 + 2 + 200
"""Greeting, head of a command, and HELLO."""


def _spoken(public_key: str) -> bytes:
    """What libzmq says to a server with that key until the server has to answer: it says so to us."""
    with socket.create_server(("127.0.0.1", 0)) as server, zmq.Context() as context:
        dialler = context.socket(zmq.DEALER)
        dialler.linger = 0
        dialler.curve_publickey, dialler.curve_secretkey = zmq.curve_keypair()
        dialler.curve_serverkey = public_key.encode()
        dialler.connect(addresses.join(*server.getsockname()))
        with server.accept()[0] as connection, dialler:
            connection.sendall(GREETING)
            return connection.recv(SPOKEN_BYTES, socket.MSG_WAITALL)


def main() -> None:
    """Open half handshakes until it is killed."""
    address, public_key, count = sys.argv[1:]
    host, port = addresses.split(address)
    spoken = _spoken(public_key)
    held = contextlib.ExitStack()
    for _ in sys.stdin:
        held.close()
        for _ in range(int(count)):
            held.enter_context(socket.create_connection((host, int(port)))).sendall(spoken)
        print("open", flush=True)


if __name__ == "__main__":
    main()
