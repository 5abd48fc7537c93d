"""A node that streams, for `test_zeromq_clients.py`."""

from __future__ import annotations

from collections.abc import AsyncIterator

from zactor import Actor, Stream, on


class Count(Stream[int]):
    up_to: int


class Counter(Actor):
    @on(interleave=True)
    async def count_up(self, message: Count) -> AsyncIterator[int]:
        for number in range(message.up_to):
            yield number
