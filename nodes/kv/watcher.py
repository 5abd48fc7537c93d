"""The client's side of a watch: its place in the store's log, which moves on with each answer.

A revision alone is no place, since a store that is begun again counts from 1 again. So a watcher also remembers the
store's origin (`zactor.replication.members.origin`), and ends with `Compacted` when another store answers. `watches.py`
has the store's side.
"""

from __future__ import annotations

from contextlib import suppress

from zactor.message import encode
from zactor.replication.clients.client import RETRIED, Mark, SessionClient
from zactor.replication.messages import OtherGroup

from . import operations as op

_ASK_REVISION = encode(op.Get(b"\0"))
"""A cheap query that each version answers with its revision."""


class Watcher:
    """Follows the changes of a range from `watch.start` on. With a start of 0, it begins at this call.

    Such a watcher holds back the client's changes until it has found its place: `close` it.
    """

    def __init__(self, session: SessionClient, watch: op.WatchFrom) -> None:
        self._session = session
        self._key = watch.key
        self._end = watch.end
        self.start = watch.start
        self._origin = session.origin
        self._mark: Mark | None = None
        if not watch.start:
            # A caller may be unable to ask here, as a client outside of its loop is. The first poll then asks instead.
            with suppress(Exception):
                self._mark = Mark(session, _ASK_REVISION, _revision_in)
        # The client has seen such a revision only in a store that is gone.
        self._is_former = session._seen < watch.start - 1 <= session._seen_before

    async def poll(self, wait_s: float, at_least: int = 0) -> op.Changes | None:
        """Return the next answer, with whole revisions or with none. Return None if nothing has happened in `wait_s`.

        The replica first waits for the revision `at_least`. Raises `Compacted`, and the failures of the client.
        """
        if not self.start and not await self._find_start():
            return None
        # A replica that is behind first waits for all revisions before `start`, or it could miss changes.
        at_least = max(at_least, self.start - 1)
        gathered: list[op.Item] = []
        while True:
            answer = await self._ask(len(gathered), at_least, wait_s)
            if not isinstance(answer, op.RevisionPart):
                break
            gathered += answer.items
            at_least = max(at_least, self.start)
            if not answer.more:
                answer = op.Changes(self.start, tuple(gathered))
                break
        if answer is not None:
            self.start = answer.revision + 1
            self._session._seen = max(self._session._seen, answer.revision)
        return answer

    def close(self) -> None:
        """Stop looking for the place."""
        if self._mark is not None:
            self._mark.close()

    async def _find_start(self) -> bool:
        """Set `start`, and return True. Return False if there is no majority, but some replica answers."""
        self._mark = self._mark or Mark(self._session, _ASK_REVISION, _revision_in)
        try:
            self._origin, revision = await self._mark.place()
        except RETRIED:
            # Like a watch that has its place, this one ends only if no replica answers.
            await self._session.query(_ASK_REVISION, "eventual")
            return False
        self.start = revision + 1
        return True

    async def _ask(self, received: int, at_least: int, wait_s: float) -> op.Changes | op.RevisionPart | None:
        self._check_store()
        body = encode(op.WatchFrom(self._key, self._end, self.start, received))
        try:
            answer = await self._session.watch(body, at_least=at_least, wait_s=wait_s)
        except OtherGroup:
            raise begun_anew() from None
        if self._origin is None:
            self._origin = self._session.origin
        self._check_store()
        return op.decode_changes(answer) if answer else None

    def _check_store(self) -> None:
        if self._is_former or self._origin not in (None, self._session.origin):
            raise begun_anew()

    async def changed(self, wait_s: float) -> bool:
        """Wait up to `wait_s` for the next change, and return whether there is one. `Compacted` counts as a change."""
        caller = self._session._door
        until_ns = caller.now_ns() + int(wait_s * 1e9)
        while True:
            asked_ns = caller.now_ns()
            try:
                answer = await self.poll(max(0.0, (until_ns - asked_ns) / 1e9), self._session._seen)
            except op.Compacted:
                return True
            if answer is not None and answer.items:
                return True
            # An answer without changes says only how far the search has come. A replica that has no leader, or has
            # loaded a snapshot, ends the wait early.
            if answer is None and not asked_ns < caller.now_ns() < until_ns:
                return False


def begun_anew() -> op.Compacted:
    """Return the refusal of a watch whose place is in a store that is gone."""
    return op.Compacted("the store was begun again, and its revisions count from 1: read what is there, and go on", "1")


def _revision_in(answer: bytes) -> int:
    found: op.Found = op.decode_answer(answer)
    return found.revision
