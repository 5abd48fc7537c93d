"""Explains failed ZMTP handshakes for the log, and notices when the other side refuses a socket.

libzmq reports a different code to each side. The connecting side may get no code: the other side just hangs up.
"""

from __future__ import annotations

import errno

import zmq

FAILED = zmq.EVENT_HANDSHAKE_FAILED_NO_DETAIL | zmq.EVENT_HANDSHAKE_FAILED_PROTOCOL | zmq.EVENT_HANDSHAKE_FAILED_AUTH
"""The events of a failed handshake."""

REFUSALS_MAX = 3
"""After this many handshakes in a row that end without a code, the socket counts as refused.

A single such end proves nothing, since a killed process also ends a handshake.
"""


def is_silence(event: int, code: int) -> bool:
    """Return whether the handshake timed out, and so was not refused."""
    return event == zmq.EVENT_HANDSHAKE_FAILED_NO_DETAIL and code == errno.EAGAIN


def explain(event: int, code: int, *, has_keys: bool) -> tuple[str, str]:
    """Return a short reason by which a failed handshake is counted, and a sentence that describes the problem."""
    if event == zmq.EVENT_HANDSHAKE_FAILED_AUTH:
        return "unknown key", "it does not know our key"
    if code == zmq.PROTOCOL_ERROR_ZMTP_CRYPTOGRAPHIC:
        return "wrong key", "it encrypts with a key of another run"
    if code == zmq.PROTOCOL_ERROR_ZMTP_MECHANISM_MISMATCH:
        return ("no key", "it does not encrypt") if has_keys else ("needless key", "it encrypts, and this run does not")
    if event == zmq.EVENT_HANDSHAKE_FAILED_NO_DETAIL:
        if code == errno.EAGAIN:
            return "no handshake", "the handshake timed out"
        return (
            "no handshake",
            "the other side hung up during the handshake, probably because it has another key or no key",
        )
    return "no handshake", f"its ZMTP handshake is not compatible (code {code:#x})"


class Refusals:
    """Counts the failed handshakes of a connecting socket, to tell when the other side refuses the socket.

    libzmq alone would retry every 15 ms, or never.
    """

    def __init__(self, *, has_keys: bool) -> None:
        self._has_keys = has_keys
        self._count = 0

    def hear(self, event: int, code: int) -> tuple[str, str] | None:
        """Handle a monitor event of the socket. Return reason and description once the socket is clearly refused."""
        if event == zmq.EVENT_HANDSHAKE_SUCCEEDED:
            self._count = 0
        if not event & FAILED or is_silence(event, code):
            return None
        self._count += 1
        if event != zmq.EVENT_HANDSHAKE_FAILED_NO_DETAIL:
            return explain(event, code, has_keys=self._has_keys)
        if self._count < REFUSALS_MAX:
            return None
        wants = "has another key" if self._has_keys else "wants a key"
        return "refused", f"the other side hangs up during each handshake; it probably {wants}"
