"""The asks of a test's clients to durable actors. They are numbered and repeated, as those of a client are."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from zactor.kernel.asking.numbered import ask_numbered
from zactor.kernel.asking.retries import AskAttempts
from zactor.kernel.caller import Caller
from zactor.kernel.cell import Cell, Wait
from zactor.message import Message, Ref
from zactor.stateful.durable.idempotency import IdempotencyKey
from zactor.stateful.durable.session import NumberedAsk, NumberedAsks, calls_with_key
from zactor.system.checksum import crc32c
from zactor.testing.probe import PROBE_ASKS

if TYPE_CHECKING:
    from zactor.testing.stage import Stage


class NumberedProbeAsks:
    """The `ProbeAsks` of one probe."""

    def __init__(self) -> None:
        self._sessions: dict[str, NumberedAsks] = {}  # by durable node

    def in_session(self, cell: Cell, node: str, message: Message[Any], timeout_ns: int) -> Wait:
        """Ask a durable node in the probe's session with that node."""
        if node not in self._sessions:
            self._sessions[node] = NumberedAsks(node, cell.kernel.world.wall_ns(), crc32c(cell.name.encode()))
        return _ask_in(self._sessions[node], cell, message, timeout_ns)

    def with_key(
        self, cell: Cell, node: str, message: Message[Any], timeout_ns: int, key: str | IdempotencyKey, stage: Stage
    ) -> Wait | None:
        """Ask in the session of an idempotency key. Return None if the node is plain and the ask needs no key."""
        session = calls_with_key(node, key, message, is_durable=stage.is_durable(node))
        if session is None:
            return None
        if stage.is_sharded(node):  # the router repeats the ask
            return ask_numbered(cell, Caller(cell).ref(node), message, NumberedAsk(session, 0).numbers(), timeout_ns)
        return _ask_in(session, cell, message, timeout_ns)


PROBE_ASKS.provider(NumberedProbeAsks)


def _ask_in(session: NumberedAsks, cell: Cell, message: Message[Any], timeout_ns: int) -> Wait:
    """Return one `Wait` for all attempts of an ask. Raises if the first attempt cannot be sent."""
    now_ns = cell.kernel.world.now_ns
    call = NumberedAsk(session, now_ns() + timeout_ns)

    def attempt() -> Wait:
        return ask_numbered(cell, Ref(session.target), message, call.numbers(), call.deadline_ns - now_ns())

    result = Wait(cell, 0, notify=lambda _result: call.end())
    try:
        AskAttempts(result, attempt, call.failed).ask()
    except Exception:
        call.end()
        raise
    return result
