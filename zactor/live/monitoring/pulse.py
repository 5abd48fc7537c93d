"""The pulse of a process: datagrams from its event loop, by which the agent of a pod notices that the process hangs.

A process that hangs cannot report that. So the loop itself sends the pulse, and the agent measures the silence. An
endless handler, a call that keeps the GIL and SIGSTOP all stop the pulse. A handler that awaits, or that runs in a
thread, does not. The socket has an abstract address, which only Linux has, and so needs no disk.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import secrets
import socket

EVERY_S = 0.25
"""Seconds between two datagrams."""


class PulseSender:
    """Sends the pulse of the running loop to the `PulseListener` with this `address`, until `close`."""

    def __init__(self, address: str) -> None:
        self._address = address
        self._socket = _new_socket()
        self._timer = asyncio.get_running_loop().call_later(0, self._send)

    def _send(self) -> None:
        self._timer = asyncio.get_running_loop().call_later(EVERY_S, self._send)
        with contextlib.suppress(OSError):  # the listener has unread datagrams, or has ended
            self._socket.sendto(b".", self._address)

    def close(self) -> None:
        """Stop the pulse."""
        self._timer.cancel()
        self._socket.close()


class PulseListener:
    """Measures the silence of one process at a time. A datagram counts from the call that reads it, so call often."""

    def __init__(self) -> None:
        self.address = f"\0zactor-pulse-{secrets.token_hex(8)}"
        self._socket = _new_socket()
        self._socket.bind(self.address)
        self._due_s = math.inf

    def expect(self, due_s: float) -> None:
        """Forget the last process. The first datagram of the next process is due at this time."""
        self._read()
        self._due_s = due_s

    def silent_s(self, now_s: float) -> float:
        """Return the seconds by which the next datagram is late, or 0."""
        if self._read():
            self._due_s = now_s + EVERY_S
        return max(0.0, now_s - self._due_s)

    def _read(self) -> bool:
        """Discard the datagrams that wait, and return whether there were any."""
        has_read = False
        with contextlib.suppress(BlockingIOError):
            while self._socket.recv(1):
                has_read = True
        return has_read

    def close(self) -> None:
        """Stop listening."""
        self._socket.close()


def _new_socket() -> socket.socket:
    made = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    made.setblocking(False)
    return made
