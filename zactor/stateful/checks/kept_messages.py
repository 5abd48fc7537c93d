"""Tries new code on the values that a node keeps for other nodes: the messages in outboxes, and kept answers."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator
from typing import Any

from zactor.errors import Unhandled
from zactor.stateful.durable.entries import IDEMPOTENT, LAYOUT
from zactor.stateful.durable.kept_shapes import SHAPES_MARK
from zactor.stateful.durable.kept_values import (
    FAILURE,
    KeptCheck,
    KeptValue,
    changed_marks,
    kept_in,
    kept_value,
    shapes_in,
)
from zactor.stateful.durable.messages import ReadKept
from zactor.stateful.entities import rows
from zactor.stateful.entities.client import shard_addresses
from zactor.values import dropped_fields

LOOK_S = 0.1
LOOKS_MAX = 20
"""How long the check of a return waits for a message to leave its outbox: so many looks, with these seconds between."""

_SHAPES_ROWS = rows.OWN + (LAYOUT + SHAPES_MARK).encode()
_ANSWER_ROWS = rows.OWN + IDEMPOTENT.encode()


async def objection(ask: Callable[[str, Any], Awaitable[Any]], node: str, *, has_shards: bool) -> str:
    """Return why the code of this process cannot read the kept values of a node, or "". Raises `Failure`."""
    check = KeptCheck(node)
    for address in await shard_addresses(ask, node) if has_shards else [node]:
        try:
            shapes = (await ask(address, ReadKept())).shapes
        except Unhandled:  # a process of the version before, which keeps no shapes
            continue
        marks = (*changed_marks(shapes), FAILURE)
        if not dropped_fields.is_counting():
            async for values in kept_pages(ask, address, marks):
                check.add(values, shapes)
            continue
        # Under load, messages of the newer code are always on their way. Only those that stay hold up a return.
        staying = [
            each async for values in kept_pages(ask, address, marks) for each in check.unreadable(values, shapes)
        ]
        for _ in range(LOOKS_MAX if not check.objection() else 0):
            if not any(each.receiver for each in staying):
                break
            await asyncio.sleep(LOOK_S)
            again = {each async for values in kept_pages(ask, address, marks) for each in values}
            staying = [each for each in staying if each in again]
        check.add(staying, shapes)
    return check.objection()


async def kept_pages(
    ask: Callable[[str, Any], Awaitable[Any]], address: str, marks: tuple[str, ...]
) -> AsyncIterator[list[KeptValue]]:
    """Yield the kept values of an actor or a shard that have one of `marks`, page by page."""
    start: bytes | None = b"" if marks else None
    while start is not None:
        page = await ask(address, ReadKept(marks=marks, start=start))
        yield page.values
        start = page.start


class KeptRows:
    """Checks the kept values in the stored rows of a stopped node, as `objection` does for a running node.

    The rows of the shard itself have the shapes, and must pass before the rows of the outboxes.
    """

    def __init__(self, node: str) -> None:
        self._check = KeptCheck(node)
        self._answers: dict[bytes, bytes] = {}
        self.changed: dict[str, bytes] = {}  # the shapes that the code does not have, by their marks

    def passed(self, found: Iterable[tuple[bytes, bytes]]) -> Iterator[tuple[bytes, bytes]]:
        """Yield the rows unchanged, and collect their shapes, kept answers and outbox messages on the way."""
        for row, value in found:
            if row.startswith(_SHAPES_ROWS):
                shapes = shapes_in(rows.own_entries([(row, value)]))
                self.changed |= {mark: shapes[mark] for mark in changed_marks(shapes)}
            elif row.startswith(_ANSWER_ROWS):
                self._answers[row] = value
            elif row.startswith(rows.OUTBOX) and self.changed:
                _, channel, _ = rows.parse_outgoing(row)
                message = kept_value(channel, rows.read_outgoing(value).kept)
                self._check.add([message] if message.mark in self.changed else [], self.changed)
            yield row, value

    def objection(self, now_ns: int) -> str:
        """Return why the new code cannot read the kept values, or "". Call this once, after all rows have passed."""
        answers = rows.own_entries(self._answers.items())
        found = kept_in(answers, (*self.changed, FAILURE), now_ns)
        self._check.add((each for _, each in found), self.changed)
        return self._check.objection()
