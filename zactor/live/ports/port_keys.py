"""Decides which keys may connect to a port, and which keys may take over a routing id.

With ROUTER_HANDOVER, a new connection that names a routing id gets all further messages for that id. The connection
need not send anything, and libzmq reports nothing. So any client could read the requests of a worker by naming the
worker's id. Without the option, a worker that comes back under its id is ignored while its old connection exists.

So the option is on only while keys with the right `work` finish their handshakes. libzmq finishes a handshake when its
query for admission (RFC 27) is answered. `PortAdmission` answers workers and clients in turns, and begins a turn when
the socket has taken in all connections of the turn before.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Mapping
from typing import Any

import zmq

from zactor.kernel.connections.rights import Right, Rights
from zactor.live.net.curve import RUN, Admission, KeyPair

PORT_RIGHTS: tuple[Right, ...] = ("ask", "work")
"""The rights that count at a port."""

TURN_S = 1.0
"""Seconds after which a turn ends although a handshake has not succeeded.

libzmq needs nothing more from the peer to finish an admitted handshake, so such a connection has ended.
"""

_OWN = Rights("@topology", may=("ask",), may_work=True)
"""The rights of the topology's own key."""


def why_handshake_failed(event: int, code: int) -> str:
    """Explain an event of `handshakes.FAILED`. Return "" for a refused key, which the admission has reported."""
    if event == zmq.EVENT_HANDSHAKE_FAILED_AUTH:
        return ""
    if code == zmq.PROTOCOL_ERROR_ZMTP_CRYPTOGRAPHIC:
        return "its CURVE_SERVERKEY is not the value `server` of a key file of this topology"
    if code == zmq.PROTOCOL_ERROR_ZMTP_MECHANISM_MISMATCH:
        return "it has no key; make one with: zactor key new NAME"
    return "it has not finished the handshake; it probably has no key or a wrong one"


class PortAdmission(Admission):
    """Admits to a node's port only the keys that have a right for this node.

    `set_handover(is_on)` lets the socket take in its new connections, and then sets ROUTER_HANDOVER.
    """

    def __init__(
        self,
        context: zmq.Context[Any],
        keys: KeyPair,
        node: str,
        refused: Callable[[str, str], None],
        set_handover: Callable[[bool], None],
    ) -> None:
        super().__init__(context, keys, refused)
        self._node = node
        self._set_handover = set_handover
        self._waiting: deque[tuple[list[bytes], bool]] = deque()  # answers, each with whether it is for a worker
        self._is_turn_of_workers = False
        self._unfinished = 0  # the handshakes of this turn
        self._timer: asyncio.TimerHandle | None = None

    def assert_invariants(self) -> None:
        """Assert the rules that hold between two callbacks of the loop."""
        assert self._unfinished >= 0, "a handshake that finishes after its turn is not counted"
        assert self._unfinished or not self._waiting, "an answer waits only for the handshakes of the turn before"
        assert self._unfinished or not self._is_turn_of_workers, "the turn of workers ends with their handshakes"
        if not self._socket.closed:
            assert (self._timer is not None) == bool(self._unfinished), "each turn has a deadline"

    def admit(self, programs: Mapping[str, Rights]) -> None:
        """Admit the keys that may ask or work for the node."""
        super().admit({key: rights for key, rights in programs.items() if self._granted(rights)})
        self.programs = programs

    def rights_of(self, user: str) -> tuple[str, tuple[Right, ...]]:
        """Return the name of a connection's key, and its present rights for the node."""
        rights = _OWN if user == RUN else self.programs.get(user)
        return ("", ()) if rights is None else (rights.name, self._granted(rights))

    def why_refused(self, key: str) -> str:
        """Explain why a public key is not admitted."""
        rights = self.programs.get(key)
        if rights is None:
            return "its key is not known here"
        if not rights.granted:
            return f"key {rights.name} was revoked"
        return f"key {rights.name} may neither ask nor work for {self._node}; it is for: {rights}"

    def _granted(self, rights: Rights) -> tuple[Right, ...]:
        return tuple(right for right in PORT_RIGHTS if rights.allow(right, self._node))

    # --- turns
    def _send_answer(self, answer: list[bytes], user: str | None) -> None:
        if user is None:
            super()._send_answer(answer, user)
            return
        _name, rights = self.rights_of(user)
        self._waiting.append((answer, "work" in rights))
        self._answer_waiting()

    def handshake_succeeded(self) -> None:
        """Count a finished handshake. After the last one of a batch, admit the next waiting connections.

        Workers and clients are admitted in separate batches, since only workers may take over a routing id.
        """
        if self._unfinished == 1:
            self._end_turn()
        elif self._unfinished:
            self._unfinished -= 1

    def _end_turn(self) -> None:
        self._cancel_timer()
        self._unfinished = 0
        self._set_handover(False)
        self._is_turn_of_workers = False
        self._answer_waiting()
        self._loop.call_soon(self._drain)  # after a send, the socket does not announce the queries that have come

    def _answer_waiting(self) -> None:
        while self._waiting:
            answer, is_worker = self._waiting[0]
            if is_worker != self._is_turn_of_workers:
                if self._unfinished:
                    return
                self._set_handover(is_worker)
                self._is_turn_of_workers = is_worker
            self._waiting.popleft()
            self._unfinished += 1
            self._socket.send_multipart(answer)
            self._cancel_timer()
            self._timer = self._loop.call_later(TURN_S, self._end_turn)

    def _cancel_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def close(self) -> None:
        self._cancel_timer()
        super().close()
