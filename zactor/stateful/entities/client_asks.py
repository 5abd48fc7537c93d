"""A client's ask to an entity. The router repeats the ask within a topology run, and the client in the next run."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from zactor.clients.connection import AskFuture, RunConnection
from zactor.errors import ConnectionLost
from zactor.kernel.asking.numbered import ask_numbered
from zactor.kernel.cell import Wait
from zactor.kernel.connections.rights import Right
from zactor.message import Ref


class RoutedAskFuture(AskFuture):
    """The future of an ask to an entity, or to a node with copies.

    An ask that has not left when its topology run ends waits for the next run, as an ask to any durable actor does.
    `hold` gives such asks to the client, which asks again in the old order.
    """

    __slots__ = ("hold",)

    hold: Callable[[RoutedAskFuture], None]

    def ask_again(self, aim: Callable[[str, object, Right], tuple[RunConnection, Ref[Any], bool]]) -> None:
        """Ask in the next run. `aim` returns that run, a ref for the address, and whether the address is routed."""
        if self.done():
            return
        last = self._waiting
        assert last.target is not None, "the wait belongs to an ask"
        assert last.message is not None, "the wait belongs to an ask"
        try:
            connection, target, is_routed = aim(last.target.name, last.message, "ask")
            if not is_routed:
                raise ConnectionLost(f"{target.name} cannot be reached, since the topology was stopped", "not sent")
            if last.parent is None:
                wait = connection.kernel.ask(connection.cell, target, last.message, self._left_ns())
            else:  # the ask has an idempotency key
                wait = ask_numbered(connection.cell, target, last.message, last.parent.chain or (), self._left_ns())
            self.begin(connection, wait, self._unsettled)
        except Exception as error:  # the new run has no such node, or does not allow the ask
            self._unsettled.discard(self)
            self.fail(error)

    def _left_ns(self) -> int:
        return max(1, self._waiting.deadline_ns - self._joined.kernel.world.now_ns())

    def _take(self, done: Wait) -> None:
        error = done.error
        if error is None:
            self.set_result(done.value)
        elif isinstance(error, ConnectionLost) and not error.sent and self._joined.is_over:
            self._unsettled.add(self)
            self.get_loop().call_later(self._left_ns() / 1e9, self._give_up, done)
            self.hold(self)
        else:
            self.fail(error)

    def _give_up(self, attempt: Wait) -> None:
        if not self.done() and self._waiting is attempt:  # else a later attempt has its own deadline
            self._unsettled.discard(self)
            super()._take(attempt)
