"""The spans of code that runs again in a replay, such as a workflow's. `spans.py` connects this to the SDK."""

from __future__ import annotations

import hashlib
import weakref
from collections.abc import Callable
from contextvars import ContextVar
from typing import Protocol


class Replayer(Protocol):
    """The owner of replayed code. `now_ns` is the time of the present turn, which is new if `is_live`."""

    is_live: bool
    now_ns: int


class ReplayedCode:
    """Gives the spans of one execution the same ids as in each other execution with this `seed`.

    A span that is open at a crash is opened again by the replay, and so is still the parent of its earlier children.
    `ends` has the calls that export the spans which have ended in new turns. The owner makes them after its commit.
    """

    __slots__ = ("_count", "_owner", "_seed", "ends")

    def __init__(self, owner: Replayer, seed: str) -> None:
        self._owner = weakref.ref(owner)  # the owner holds the context that holds this object
        self._seed = seed
        self._count = 0
        self.ends: list[Callable[[], None]] = []

    @property
    def is_live(self) -> bool:
        """Whether the code is in a new turn: it is neither replayed nor unloaded."""
        owner = self._owner()
        return owner is not None and owner.is_live

    @property
    def now_ns(self) -> int:
        """The time at which the present turn first ran."""
        owner = self._owner()
        return 0 if owner is None else owner.now_ns

    def take_ends(self) -> list[Callable[[], None]]:
        """Return the `ends` so far, once."""
        ends = self.ends
        self.ends = []
        return ends

    def next_span_id(self) -> int:
        """Return the id for the next span that the code opens."""
        self._count += 1
        return int.from_bytes(hashlib.blake2b(f"{self._seed} {self._count}".encode(), digest_size=8).digest())


replayed_code: ContextVar[ReplayedCode | None] = ContextVar("replayed_code", default=None)
"""Set in the tasks of code that is replayed."""
