"""Ports for programs that a test starts later. One that the system chose may meanwhile go to any other socket."""

import contextlib
import socket

from zactor.system.support import IS_LINUX

PORTS = range(20_000, 32_768, 2)
"""Linux gives ports from 32768 to sockets that ask for none."""


def free_port() -> int:
    """The first of two ports that nobody has, and that no other test gets while this process lives."""
    for port in PORTS:
        with contextlib.suppress(OSError), socket.socket(socket.AF_UNIX) as claim:
            if IS_LINUX:  # elsewhere, the tests that take ports are only imported
                claim.bind(f"\0zactor-tests-port-{port}")
            for each in (port, port + 1):
                for kind in (socket.SOCK_STREAM, socket.SOCK_DGRAM):
                    with socket.socket(type=kind) as tried:
                        tried.bind(("127.0.0.1", each))
            claim.detach()
            return port
    raise OSError(f"no port from {PORTS.start} to {PORTS.stop} is free")
