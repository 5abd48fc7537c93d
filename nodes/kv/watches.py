"""Watches: clients that wait for changes. Each watch is answered once; its client then sends the next one.

A waiting watch has seen all changes so far, and none of them matched. After a batch, its changes are looked up once for
each watched *range*, however many clients watch it. Its keys are looked up among those that are watched alone. So a
batch that nobody watches costs nothing. When a range is quiet for long, its watches are answered without changes. Else
the backlog could drop the revision from which they started.
"""

from __future__ import annotations

from bisect import bisect_left
from typing import TypeAlias

from zactor.message import encode
from zactor.replication.sessions import SKIPPED
from zactor.replication.statemachine import WatchAnswer

from .backlog import CHANGES_MAX, Backlog
from .operations import Changes, Compacted, Item, TooMuch, WatchFrom
from .queries import is_in

WATCHES_MAX = 100_000
"""Most watches that may wait."""

SCAN_MAX = 10_000
"""Most changes that one watch searches. If there are more, its answer says up to which revision it searched."""

ANSWER_CHANGES_MAX = 1_000
ANSWER_SIZE = 1 << 20
"""Changes, and bytes of their keys and values, after which an answer takes no further revision."""

QUIET_MAX = CHANGES_MAX // 4
"""The number of changes after which a waiting watch is answered though none of them matched."""

Group: TypeAlias = tuple[bytes, bytes | None, int]
"""Key, end, and the revision to start from; 0: any change to come."""


class Watches:
    """The waiting watches of one backlog."""

    def __init__(self, backlog: Backlog) -> None:
        self._backlog = backlog
        self._groups: dict[Group, dict[int, None]] = {}
        self._ranges: dict[Group, None] = {}  # groups that are not found by a key alone
        self._waiting: dict[int, tuple[Group, int]] = {}  # with the end of the backlog when each began, in that order
        self._told = backlog.end
        self._ended: list[WatchAnswer] = []

    def __len__(self) -> int:
        return len(self._waiting)

    def add(self, token: int, watch: WatchFrom, revision: int) -> Changes | None:
        """Answer a watch at a state of that revision, or return None: it waits. Raises `Compacted` and `TooMuch`."""
        if not watch.start:
            return Changes(revision)
        known = self._known(watch, revision)
        if known is None:
            if len(self._waiting) >= WATCHES_MAX:
                raise TooMuch(f"{WATCHES_MAX} watches wait already; ask another replica")
            group = (watch.key, watch.end, watch.start if watch.start > revision + 1 else 0)
            self._groups.setdefault(group, {})[token] = None
            if not _is_plain(group):
                self._ranges[group] = None
            self._waiting[token] = group, self._backlog.end
        return known

    def remove(self, token: int) -> None:
        """Remove a watch."""
        waiting = self._waiting.pop(token, None)
        if waiting is not None:
            group = waiting[0]
            del self._groups[group][token]
            if not self._groups[group]:
                del self._groups[group]
                self._ranges.pop(group, None)

    def start_anew(self, backlog: Backlog) -> None:
        """Go on with another backlog. All watches get an empty answer, so that their clients ask again."""
        self._backlog, self._told = backlog, backlog.end
        for token in list(self._waiting):
            self.remove(token)
            self._ended.append(WatchAnswer(token, b""))

    def _known(self, watch: WatchFrom, revision: int) -> Changes | None:
        backlog = self._backlog
        if watch.start <= backlog.compacted:
            first = backlog.compacted + 1
            why = " (the store was restored or recovered)" if first - watch.start >= SKIPPED // 2 else ""
            known = f"changes are known from revision {first} on, not from {watch.start}{why}"
            raise Compacted(f"{known}: read what is there, and go on", str(first))
        start = backlog.find(watch.start)
        end = len(backlog.changes)
        if end - start > SCAN_MAX:
            end = backlog.revision_end(start + SCAN_MAX - 1)
            revision = backlog.changes[end - 1].modified
        matched = [item for item in backlog.changes[start:end] if is_in(item.key, watch.key, watch.end)]
        return _page(matched, revision) if matched or end < len(backlog.changes) else None

    # --- after a batch
    def told(self, revision: int) -> list[WatchAnswer]:
        """Return the answers that follow from the changes since the last call."""
        backlog = self._backlog
        new = backlog.changes[max(0, self._told - backlog.first) :] if self._waiting else []
        self._told = backlog.end
        answers = self._matched(new, revision) if new else []
        answers += self._quiet(revision)
        if self._ended:
            answers, self._ended = answers + self._ended, []
        return answers

    def _matched(self, new: list[Item], revision: int) -> list[WatchAnswer]:
        keys = sorted({item.key: None for item in new})
        answers: list[WatchAnswer] = []
        for group in self._touched(keys):
            key, end, start = group
            matched = [item for item in new if item.modified >= start and is_in(item.key, key, end)]
            if matched:
                answers += self._answer(list(self._groups[group]), _page(matched, revision))
        return answers

    def _touched(self, keys: list[bytes]) -> list[Group]:
        """Return the groups that these sorted keys touch. Thousands may wait for a key each, as for locks."""
        plain: list[Group] = [(key, None, 0) for key in keys]
        ranges = [group for group in self._ranges if _touches(keys, group)]
        return [group for group in plain if group in self._groups] + ranges

    def _quiet(self, revision: int) -> list[WatchAnswer]:
        latest = self._backlog.end - QUIET_MAX
        tokens = []
        for token, (group, since) in self._waiting.items():
            if since > latest:
                break
            if not group[2]:
                tokens.append(token)
        return self._answer(tokens, Changes(revision)) if tokens else []

    def _answer(self, tokens: list[int], changes: Changes) -> list[WatchAnswer]:
        answer = encode(changes)
        for token in tokens:
            self.remove(token)
        return [WatchAnswer(token, answer) for token in tokens]


def _is_plain(group: Group) -> bool:
    return group[1] is None and not group[2]


def _touches(keys: list[bytes], group: Group) -> bool:
    index = bisect_left(keys, group[0])
    return index < len(keys) and is_in(keys[index], group[0], group[1])


def _page(matched: list[Item], revision: int) -> Changes:
    """Return as many changes as an answer takes, in whole revisions. All of them are known up to `revision`."""
    size = 0
    for index, item in enumerate(matched):
        if index >= ANSWER_CHANGES_MAX or size >= ANSWER_SIZE:
            last = matched[index - 1].modified
            if item.modified != last:
                return Changes(last, tuple(matched[:index]))
        size += len(item.key) + len(item.value)
    return Changes(revision, tuple(matched))
