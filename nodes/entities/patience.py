"""A placement refuses `up` or `restart` only for an obstacle that lasts. Pure.

During an election or a start, a shard looks as if it had no majority. A refusal at once would make commands fail by
chance. Waiting for ever would hide a process that is really gone. So the answer is `wait` for a while, and then `no`.
"""

from __future__ import annotations

from collections.abc import Hashable
from typing import NamedTuple

from zactor.replication.resizing import ResizeVerdict

REFUSAL_NS = 5 * 10**9
"""The time that an election or a start gets before a command is refused."""


class _Waiting(NamedTuple):
    since_ns: int
    last_asked_ns: int


class RefusalPatience:
    """Remembers how long each asker has waited. A new command is a new asker, and gets the whole time again."""

    def __init__(self) -> None:
        self._askers: dict[Hashable, _Waiting] = {}

    def answer(self, verdict: ResizeVerdict, obstacle: str, asker: Hashable, now_ns: int) -> ResizeVerdict:
        """Return the answer for an asker. A verdict with the word `obstacle` becomes `wait` first, and `no` later."""
        self._askers = {name: each for name, each in self._askers.items() if now_ns - each.last_asked_ns < REFUSAL_NS}
        since_ns = self._askers.pop(asker, _Waiting(now_ns, now_ns)).since_ns
        if verdict.word != obstacle:
            return verdict
        if now_ns - since_ns >= REFUSAL_NS:
            return ResizeVerdict("no", verdict.text)
        self._askers[asker] = _Waiting(since_ns, now_ns)
        return ResizeVerdict("wait", verdict.text)
