"""The calls of a mount to the servers. Each call has a time limit, and fails with an `OSError`.

The kernel makes calls wait for each other, for example in one folder. If each had the whole limit, the last of them
would wait for minutes. So once a call has got no answer, the next ones first probe the servers, and fail soon.

A client replaces a lost session without a word, but the locks of that session are gone. So each change carries a
`Guard`, by which the metadata server refuses a mount that counts on such locks.
"""

from __future__ import annotations

import asyncio
import errno
import os
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager, suppress
from typing import NamedTuple

from zactor.errors import Failure, Forbidden, OutcomeUnknown, ZactorError
from zactor.replication.clients.client import GIVE_UP_S, RETRIED

from ..clients.client import FilesClient, IdClient
from ..clients.metadata import OutcomeT
from ..clients.os_errors import errno_of
from ..clients.upload import Progress
from ..messages import AttributesTooLarge, BadPath, LockLost, NoRoom, OtherEra, OtherVersion, Replaced, TooMany
from ..operations import Found, Guard, Operation

PROBE_S = 1.0
"""Seconds that a call waits for servers that did not answer the last call."""

QUEUED_S = 0.1
"""A call that comes within so many seconds of such a failure has waited in the kernel, and does not wait again."""

_ERRNO: dict[type[Failure], int] = {
    OtherVersion: errno.ESTALE,
    OtherEra: errno.ESTALE,
    Replaced: errno.ESTALE,
    Forbidden: errno.EACCES,
    TooMany: errno.ENFILE,
    AttributesTooLarge: errno.ENOTSUP,  # then `cp -a` and `shutil.copy2` go on without the attribute
    BadPath: errno.ENAMETOOLONG,  # the kernel sends no other kind of bad path
}
"""The errors that mean something else to a mount than to fsspec."""

_LOCKS_LOST = "the mount has lost its locks, so changes fail with EIO until each file that was locked is closed"


def refusal(number: int, subject: object) -> OSError:
    """Return the usual error with this number, about a file or a name."""
    return OSError(number, os.strerror(number), str(subject))


def errno_on_mount(failure: Failure) -> int:
    """Return the number with which a system call reports a failure."""
    return _ERRNO.get(type(failure), errno_of(failure))


class Seen(NamedTuple):
    """An answer of the metadata server, and `Remote.changes` at the time of the question."""

    found: Found
    changes: int


class LockLease(NamedTuple):
    """The session and the era in which the mount has got its locks."""

    session: int
    era: int


class Remote:
    """The client of a mount, with a limit of `timeout_s` without progress. `say` gets the causes of EIO."""

    def __init__(self, files: FilesClient, say: Callable[[str], None], timeout_s: float = GIVE_UP_S) -> None:
        self.files = files
        self.by_id = IdClient(files)
        self.metadata = self.by_id.metadata
        self.say = say
        self.era = 0  # of the latest answer
        self.changes = 0  # how many changes of this mount have ended, with any outcome
        self.lease: LockLease | None = None  # while the mount has locks
        self.has_lost_locks = False
        self._timeout_s = timeout_s
        self._is_away = False
        self._failed_at_s = 0.0  # by the loop's clock
        self._probing: asyncio.Task[None] | None = None

    # --- what a change counts on
    def check_era(self, era: int, subject: object) -> None:
        """Raise ESTALE for what was found before a restore. The root has the era 0, and is never stale."""
        if era and era != self.era:
            raise OSError(
                errno.ESTALE, "the file system was restored or replaced; open this file or folder again", str(subject)
            )

    def guard(self, era: int) -> Guard:
        """Return the guard for a change to what was found in `era`. Raises EIO if the mount has lost its locks."""
        lease = self.lease
        if lease is not None and lease != (self.metadata.session, self.era):
            self.lose_locks()
        if self.has_lost_locks:
            raise OSError(errno.EIO, _LOCKS_LOST)
        return Guard(era) if lease is None else Guard(era, lease.session, lease.era)

    def lose_locks(self) -> None:
        """Note that the servers may have given the mount's locks to others."""
        if not self.has_lost_locks:
            self.say(_LOCKS_LOST)
        self.has_lost_locks = True

    # --- calls
    async def change(self, subject: object, change: Operation, kind: type[OutcomeT]) -> OutcomeT:
        """Make a change of names or settings, and return its outcome."""
        with self.changing():
            async with self.calling(subject):
                return await self.metadata.change(change, kind)

    @contextmanager
    def changing(self) -> Iterator[None]:
        """Mark a block that changes files. Answers to earlier questions are outdated when it ends."""
        try:
            yield
        finally:
            self.changes += 1

    @asynccontextmanager
    async def calling(self, subject: object, *, is_patient: bool = False) -> AsyncIterator[Progress]:
        """Limit the time of a block that uses the servers, and turn its failures into `OSError`s about `subject`.

        The block gets a function that reports progress, and so begins the time again. With `is_patient` the block gets
        its whole time, also if the last call got no answer: that is for content, which a failure would discard.
        """
        loop = asyncio.get_running_loop()
        try:
            if self._is_away and not is_patient:
                await self._wait_for_probe()
            async with asyncio.timeout(self._timeout_s) as limit:

                def progress(_done: int) -> None:
                    if not limit.expired():
                        limit.reschedule(loop.time() + self._timeout_s)

                yield progress
            if is_patient:
                self._note_answer()
        except (TimeoutError, OutcomeUnknown, *RETRIED) as error:
            cause = str(error) or f"no answer came for {self._timeout_s:g} s"
            if not self._is_away:
                self.say(f"{subject}: the servers do not answer, so calls fail with EIO: {cause}; see: zactor ps")
            self._is_away = True
            self._failed_at_s = loop.time()
            text = "the servers do not answer, and a change may or may not have been made"
            raise OSError(errno.EIO, text, str(subject)) from error
        except LockLost as error:
            if self.lease is not None:
                self.lose_locks()
            raise OSError(errno.EIO, _LOCKS_LOST, str(subject)) from error
        except ZactorError as error:
            number = errno_on_mount(error) if isinstance(error, Failure) else errno.EIO
            if number == errno.EIO:
                self.say(f"{subject}: {type(error).__name__}: {error}")
            raise OSError(number, str(error), str(subject)) from error

    async def has_ranges(self, subject: object) -> bool:
        """Return whether a store may send only a part of a file. Before `AllowFormat`, it must send all."""
        async with self.calling(subject, is_patient=True):
            return await self.metadata.has_format()

    async def require_format(self, subject: object, number: int) -> None:
        """Raise the error `number` unless all metadata servers know hard links and extended attributes."""
        async with self.calling(subject):
            if not await self.metadata.has_format():
                raise OSError(
                    number,
                    "hard links and extended attributes are not enabled yet: a metadata server has not answered",
                    str(subject),
                )

    async def refuse_if_servers_away(self, subject: object, error: NoRoom) -> None:
        """Raise EIO if a store has found no room since too few file servers run. Deleting files would not help then."""
        space = await self.files.space()
        if sum(each.is_up for each in space.servers) < space.copies:
            text = f"too few file servers are up: {error}; see: zactor ps"
            self.say(f"{subject}: {text}")
            raise OSError(errno.EIO, text, str(subject)) from error

    async def _wait_for_probe(self) -> None:
        """Raise `TimeoutError` unless the servers answer soon. The probe goes on, or it might never pass a hung one."""
        if self._probing is None or self._probing.done():
            self._probing = asyncio.create_task(self._probe())
        is_queued = asyncio.get_running_loop().time() - self._failed_at_s < QUEUED_S
        await asyncio.wait((self._probing,), timeout=0 if is_queued else min(PROBE_S, self._timeout_s))
        if self._is_away:
            raise TimeoutError

    async def _probe(self) -> None:
        with suppress(ZactorError):  # the next call probes again
            await self.files.stat("/")
            self._note_answer()

    def _note_answer(self) -> None:
        if self._is_away:
            self._is_away = False
            self.say("the metadata server answers again")
