"""A client's ask to a durable actor. The ask is repeated in a session, and so takes effect at most once."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Self

from zactor.clients.connection import AskFuture, RunConnection, SharedAskFuture
from zactor.kernel.asking.numbered import ask_numbered
from zactor.kernel.cell import Wait
from zactor.message import Message
from zactor.stateful.durable.session import NumberedAsk, NumberedAsks


class SessionAskFuture(AskFuture):
    """The future of an ask to a durable actor. Each attempt goes to the topology run that `present` returns then."""

    __slots__ = ("_call", "_message", "_name", "_present", "_trace")

    def ask(
        self,
        present: Callable[[], RunConnection],
        calls: NumberedAsks,
        message: Message[Any],
        now_ns: int,
        timeout_ns: int,
        unsettled: set[AskFuture | SharedAskFuture],
    ) -> Self:
        """Make the first attempt. Raises `TooLarge`, and TypeError for a message that cannot be sent."""
        self._present = present
        self._name = calls.target
        self._message = message
        self._unsettled = unsettled
        self._call = NumberedAsk(calls, now_ns + timeout_ns)
        try:
            self._attempt(timeout_ns)
            self._trace = self._joined.kernel.current.trace
        except BaseException:
            self._call.end()
            raise
        return self

    def _attempt(self, timeout_ns: int) -> None:
        connection = self._present()
        self._joined = connection
        wait = ask_numbered(
            connection.cell, connection.ref(self._name), self._message, self._call.numbers(), timeout_ns
        )
        self.begin(connection, wait, self._unsettled)

    def _again(self) -> None:
        if self.done():
            return
        try:
            self._present().caller.in_trace(self._trace, self._attempt, self._call.deadline_ns - self._joined.now_ns())
        except Exception as error:  # the message cannot be sent, which did not show while the process was away
            self._unsettled.discard(self)
            self._call.end()
            self.fail(error)

    def _take(self, done: Wait) -> None:
        if done.error is None:
            self.set_result(done.value)
        elif isinstance(verdict := self._call.failed(done.error, self._joined.now_ns()), int):
            self._unsettled.add(self)
            self.get_loop().call_later(verdict / 1e9, self._again)
            return
        else:
            self.fail(verdict)
        self._call.end()

    def cancel(self, msg: Any | None = None) -> bool:
        """Make no more attempts."""
        if not self.done():
            self._call.end()
        return super().cancel(msg)
