"""Keeps the process of a rehearsal away from the addresses and the nodes of the real topology.

A rehearsal runs the real topology's file on a restored save. A gateway that bound its written port would take the real
clients while the real topology is down, and would keep that topology from starting. Many ports are defaults of their
kinds, or stand in code. So the file stays as it is, and each fixed address becomes a free port when it is opened.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterator
from pathlib import Path

from zactor.errors import UserError
from zactor.storage.statefolder import REHEARSAL
from zactor.topology.plugins.apart import free_ports
from zactor.units import split_udp_address

LOOPBACK = "127.0.0.1"


def is_rehearsal(state: str) -> bool:
    """Return whether the state folder of a topology is that of a rehearsal."""
    return Path(state, REHEARSAL).exists()


def free_address(address: str) -> str:
    """Return the address that a port of ZeroMQ or UDP gets in a rehearsal. Raises `UserError` for multicast."""
    is_udp = address.startswith("udp://")
    if is_udp and split_udp_address(address).interface:
        raise UserError(
            "cannot join a real multicast group in a rehearsal (a trial run on a restored backup); remove the node's "
            "`interface` setting"
        )
    if address.endswith(":*"):
        return address
    return f"{'udp' if is_udp else 'tcp'}://{LOOPBACK}:*"


@contextlib.contextmanager
def own_process(state: str) -> Iterator[None]:
    """In a rehearsal, give free ports to the Python sockets of users' code, and let its clients find the rehearsal."""
    if not is_rehearsal(state):
        yield
        return
    os.environ["ZACTOR_DIR"] = str(Path(state).parents[1])
    with free_ports():
        yield
