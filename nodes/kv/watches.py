"""Watches: clients that wait for changes of a key or a range.

A watch is a long poll, and no stream. The store answers a watch once, and the client sends the next watch from the
revision of that answer. So a replica keeps nothing that a failover could lose.

A waiting watch has seen all changes so far, and no change has matched. Watches of the same range form a *group*. After
a batch, the groups are looked up by their *stem*, the prefix that all keys of their range share. So a batch that nobody
watches costs next to nothing. A replica that catches up applies many batches before it asks for the answers, so the
changes are also matched before each compaction: a dropped change could no longer be matched.

While a range is quiet, the backlog could compact the revision from which its watches have started. So a quiet watch
gets an answer without changes in time, like etcd's progress notification.

A revision may be too large for a message. Such a revision is answered only to a watch that starts there, and in parts.
A client that cannot take parts gets the whole revision, or an error.
"""

from __future__ import annotations

from bisect import bisect_left
from typing import NamedTuple

from zactor.message import encode
from zactor.replication.requests.session_records import SKIPPED
from zactor.replication.statemachine import WatchAnswer

from .backlog import CHANGES_MAX, Backlog
from .operations import Changes, Compacted, Item, RevisionPart, TooMuch, WatchFrom, is_in

WATCHES_MAX = 100_000
"""The most watches that may wait at a replica."""

SCAN_MAX = 10_000
"""The most changes that are searched for a new watch. The answer then says at which revision the search has ended."""

ANSWER_CHANGES_MAX = 1_000
ANSWER_SIZE = 1 << 20
"""The count of changes, and their bytes, after which an answer takes no further revision."""

PART_SIZE = 2 << 20
"""The bytes of a revision's changes after which the rest goes into another part."""

ITEM_SIZE = 40
"""The most bytes of an encoded change besides its key and value."""

QUIET_MAX = CHANGES_MAX // 4
"""The number of changes without a match after which a waiting watch gets a progress notification."""


class Group(NamedTuple):
    """The range of keys and the first revision that several watches have in common."""

    key: bytes
    end: bytes | None
    start: int  # a future revision; 0: the watches take any further change

    @property
    def stem(self) -> bytes:
        """A prefix of each key in the range."""
        if self.end is None:
            return self.key
        size = min(len(self.key), len(self.end))
        difference = int.from_bytes(self.key[:size]) ^ int.from_bytes(self.end[:size])
        return self.key[: size - (difference.bit_length() + 7) // 8]  # without the first differing byte, and later ones


class Watches:
    """The waiting watches of a store, by their tokens."""

    def __init__(self, backlog: Backlog) -> None:
        self._backlog = backlog
        self._groups: dict[Group, dict[int, None]] = {}  # the tokens of each group
        self._stems: dict[int, dict[bytes, dict[Group, None]]] = {}  # the groups by the size of their stem, and by it
        self._waiting: dict[int, tuple[Group, int]] = {}  # by token, oldest first: the group, and `Backlog.end` then
        # All changes before this one were matched with the watches. Invariant: backlog.first <= _matched_end.
        self._matched_end = backlog.end
        self._held_answers: list[WatchAnswer] = []  # for the next `told`; their watches wait no more

    def __len__(self) -> int:
        return len(self._waiting)

    def add(self, token: int, watch: WatchFrom, revision: int) -> Changes | RevisionPart | None:
        """Return the answer to a new watch from the past changes, or store the watch under `token` and return None.

        `revision` is the present revision of the store. Raises `Compacted` and `TooMuch`.
        """
        if not watch.start:
            return Changes(revision)
        changes = self._search_backlog(watch, revision)
        if changes is not None:
            return changes
        if len(self._waiting) >= WATCHES_MAX:
            raise TooMuch(f"too many watches: {WATCHES_MAX} are already waiting; ask another replica")
        group = Group(watch.key, watch.end, watch.start if watch.start > revision + 1 else 0)
        self._groups.setdefault(group, {})[token] = None
        stem = group.stem
        self._stems.setdefault(len(stem), {}).setdefault(stem, {})[group] = None
        self._waiting[token] = group, self._backlog.end
        return None

    def remove(self, token: int) -> None:
        """Remove a watch, if it still waits."""
        waiting = self._waiting.pop(token, None)
        if waiting is not None:
            group, _ = waiting
            del self._groups[group][token]
            if not self._groups[group]:
                del self._groups[group]
                self._remove_stem(group)

    def _remove_stem(self, group: Group) -> None:
        stem = group.stem
        stems = self._stems[len(stem)]
        del stems[stem][group]
        if not stems[stem]:
            del stems[stem]
        if not stems:
            del self._stems[len(stem)]

    def start_anew(self, backlog: Backlog) -> None:
        """Switch to a new backlog after a rewind. Each watch gets an empty answer, so that its client asks again."""
        self._backlog = backlog
        self._matched_end = backlog.end
        for token in list(self._waiting):
            self.remove(token)
            self._held_answers.append(WatchAnswer(token, b""))

    def before_compaction(self, revision: int) -> None:
        """Match the new changes while the backlog still has them, and hold the answers for the next `told`."""
        self._held_answers = self.told(revision)

    def _search_backlog(self, watch: WatchFrom, revision: int) -> Changes | RevisionPart | None:
        """Answer a watch from the past changes. Return None if none matches. Raises `Compacted`.

        The search ends after about `SCAN_MAX` changes, and the answer may then have no changes.
        """
        backlog = self._backlog
        if backlog.spilled is not None and watch.start <= backlog.compacted:
            revision = backlog.compacted
            backlog = backlog.spilled
        if watch.start <= backlog.compacted:
            first = backlog.compacted + 1
            why = " (the store was restored or recovered)" if first - watch.start >= SKIPPED // 2 else ""
            known = f"changes are known from revision {first} on, not from {watch.start}{why}"
            raise Compacted(f"{known}: read the current values, then watch from their revision", str(first))
        start = backlog.find(watch.start)
        end = len(backlog.changes)
        if end - start > SCAN_MAX:
            end = backlog.revision_end(start + SCAN_MAX - 1)
            revision = backlog.changes[end - 1].modified
        matched = [item for item in backlog.changes[start:end] if is_in(item.key, watch.key, watch.end)]
        if not matched:
            is_up_to_date = backlog is self._backlog and end == len(backlog.changes)
            return None if is_up_to_date else Changes(revision)
        changes = _page(matched, revision)
        if changes.items or matched[0].modified > watch.start:
            return changes
        whole = [item for item in matched if item.modified == watch.start]
        return Changes(watch.start, tuple(whole)) if watch.received is None else _part(whole, watch.received)

    # --- after a batch
    def told(self, revision: int) -> list[WatchAnswer]:
        """Return the answers for the waiting watches that match the changes since the last call. Remove those watches.

        A watch that was quiet for long, or was ended by a rewind, gets an answer without changes.
        """
        backlog = self._backlog
        new = backlog.changes[self._matched_end - backlog.first :] if self._waiting else []
        self._matched_end = backlog.end
        answers = self._matched(new, revision) if new else []
        answers += self._notify_quiet(revision)
        if self._held_answers:
            answers += self._held_answers
            self._held_answers = []
        return answers

    def _matched(self, new: list[Item], revision: int) -> list[WatchAnswer]:
        places: dict[bytes, list[int]] = {}  # by key: the indices of its changes
        for index, item in enumerate(new):
            places.setdefault(item.key, []).append(index)
        keys = sorted(places)
        answers: list[WatchAnswer] = []
        for group in self._near(keys):
            indices = sorted([index for key in _within(keys, group) for index in places[key]])
            matched = [new[index] for index in indices if new[index].modified >= group.start]
            if matched:
                answers += self._answer(list(self._groups[group]), _page(matched, revision))
        return answers

    def _near(self, keys: list[bytes]) -> list[Group]:
        """Return the groups whose stem is a prefix of any of the keys."""
        found: dict[Group, None] = {}
        for size, stems in self._stems.items():
            for prefix in {key[:size]: None for key in keys}:
                if prefix in stems:
                    found |= stems[prefix]
        return list(found)

    def _notify_quiet(self, revision: int) -> list[WatchAnswer]:
        """Answer the watches that have waited for `QUIET_MAX` changes with the present revision alone."""
        latest = self._backlog.end - QUIET_MAX
        tokens = []
        for token, (group, since) in self._waiting.items():
            if since > latest:
                break
            if group.start <= revision + 1:
                tokens.append(token)
        return self._answer(tokens, Changes(revision)) if tokens else []

    def _answer(self, tokens: list[int], changes: Changes) -> list[WatchAnswer]:
        answer = encode(changes)
        for token in tokens:
            self.remove(token)
        return [WatchAnswer(token, answer) for token in tokens]


def _within(keys: list[bytes], group: Group) -> list[bytes]:
    """Return those of the sorted keys that are in the range of a group."""
    end = group.key + b"\0" if group.end is None else group.end
    return keys[bisect_left(keys, group.key) : bisect_left(keys, end) if end else None]


def _page(matched: list[Item], revision: int) -> Changes:
    """Return the first whole revisions of `matched` that fit into an answer. `matched` is complete up to `revision`.

    The answer ends before a revision that needs parts, and so may have no changes.
    """
    size = 0
    first = 0  # the index of the first change of a revision
    size_before = 0  # of all earlier revisions
    for index, item in enumerate(matched):
        if item.modified != matched[first].modified:
            if index >= ANSWER_CHANGES_MAX or size >= ANSWER_SIZE:
                return Changes(matched[first].modified, tuple(matched[:index]))
            first = index
            size_before = size
        elif size - size_before >= PART_SIZE:
            return Changes(item.modified - 1, tuple(matched[:first]))
        size += len(item.key) + len(item.value) + ITEM_SIZE
    return Changes(revision, tuple(matched))


def _part(whole: list[Item], received: int) -> RevisionPart:
    """Return the part of a revision's changes that follows the first `received` changes."""
    size = 0
    end = received
    while end < len(whole) and size < PART_SIZE:
        size += len(whole[end].key) + len(whole[end].value) + ITEM_SIZE
        end += 1
    return RevisionPart(tuple(whole[received:end]), more=end < len(whole))
