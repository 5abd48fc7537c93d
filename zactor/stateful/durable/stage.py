"""The asks of a test's clients to durable actors. They are numbered and repeated, as those of a client are."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from zactor.kernel.asking.numbered import ask_numbered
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
        return RepeatedAsk(cell, self._sessions[node], message, timeout_ns).result

    def with_key(
        self, cell: Cell, node: str, message: Message[Any], timeout_ns: int, key: str | IdempotencyKey, stage: Stage
    ) -> Wait | None:
        """Ask in the session of an idempotency key. Return None if the node is plain and the ask needs no key."""
        session = calls_with_key(node, key, message, is_durable=stage.is_durable(node))
        if session is None:
            return None
        if stage.is_sharded(node):  # the router repeats the ask
            return ask_numbered(cell, Caller(cell).ref(node), message, NumberedAsk(session, 0).numbers(), timeout_ns)
        return RepeatedAsk(cell, session, message, timeout_ns).result


PROBE_ASKS.provider(NumberedProbeAsks)


class RepeatedAsk:
    """All attempts of one ask. `result` ends with the last attempt. Raises if the first attempt cannot be sent."""

    def __init__(self, cell: Cell, calls: NumberedAsks, message: Message[Any], timeout_ns: int) -> None:
        self._cell = cell
        self._target = Ref[Any](calls.target)
        self._message = message
        self._call = NumberedAsk(calls, cell.kernel.world.now_ns() + timeout_ns)
        self.result = Wait(cell, 0)
        try:
            self._attempt()
        except Exception:
            self._call.end()
            raise

    def _attempt(self) -> None:
        left_ns = self._call.deadline_ns - self._cell.kernel.world.now_ns()
        ask_numbered(self._cell, self._target, self._message, self._call.numbers(), left_ns).notify = self._ended

    def _again(self, _pause: Wait) -> None:
        try:
            self._attempt()
        except Exception as error:  # the message cannot be sent, which did not show while the process was away
            self._end(None, error)

    def _ended(self, attempt: Wait) -> None:
        kernel = self._cell.kernel
        verdict = None if attempt.error is None else self._call.failed(attempt.error, kernel.world.now_ns())
        if isinstance(verdict, int):
            kernel.waits.sleep(self._cell, verdict).notify = self._again
        else:
            self._end(attempt.value, verdict)

    def _end(self, value: Any, error: BaseException | None) -> None:
        self._call.end()
        self.result.done = True
        self.result.value = value
        self.result.error = error
