"""Carries out `client.ask("tally", Tally.add(5))`: a client keeps one session for each group that it has called."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable
from typing import TYPE_CHECKING, Any, TypeVar

from zactor.errors import AskTimeout, OutcomeUnknown
from zactor.kernel.formats.machine_calls import level_of
from zactor.message import Message, Ref
from zactor.replication.machines.client import MachineClient
from zactor.replication.members.identity import without_number

if TYPE_CHECKING:
    from zactor.clients.aio import AsyncClient

A = TypeVar("A")

RETRY_S = 86_400.0
"""Seconds for which a session repeats a call. The timeout of each ask ends that sooner."""

CLOSE_S = 0.5
"""Seconds that closing waits for the groups. A session that stays open ends by its lease."""


class GroupCalls:
    """The sessions of one `AsyncClient`, by the name of the group's node."""

    def __init__(self, client: AsyncClient) -> None:
        self._client = client
        self._groups: dict[str, MachineClient] = {}
        self._book = client.book

    def of(self, node: str) -> MachineClient:
        """Return the client of the group that has this name, or this peer. Raises `UserError`."""
        if self._book is not self._client.book:
            self._book = self._client.book
            for name in self._groups.keys() & map(without_number, self._book.nodes):
                self._groups[name].session.follow(self._peers_of(name))
        name = without_number(node)
        if name not in self._groups:
            self._groups[name] = MachineClient(self._client, self._peers_of(name), RETRY_S)
        return self._groups[name]

    def _peers_of(self, name: str) -> list[Ref[Any]]:
        return [self._client.ref(each) for each in self._client.names(name)]

    def ask(self, node: str, call: Message[A], timeout_s: float) -> Awaitable[A]:
        """Send a call at once, and return a task for its answer."""
        sent = self.of(node).ask(call)
        return asyncio.ensure_future(answer_within(sent, node, timeout_s, is_query=bool(level_of(type(call)))))

    async def close(self) -> None:
        """End the sessions, so that the machines release what these hold."""
        if self._groups:
            closing = [asyncio.ensure_future(each.session.close()) for each in self._groups.values()]
            await asyncio.wait(closing, timeout=CLOSE_S)
            for each in closing:
                each.cancel()


async def answer_within(sent: Awaitable[A], node: str, timeout_s: float, *, is_query: bool) -> A:
    """Await the answer of a group. After the timeout, raises `AskTimeout` for a query, and else `OutcomeUnknown`."""
    try:
        async with asyncio.timeout(timeout_s):
            return await sent
    except TimeoutError:
        late = f"the group {node} did not answer within {timeout_s:g} s"
        raise (AskTimeout(late) if is_query else OutcomeUnknown(f"{late}; the command may still be applied")) from None
