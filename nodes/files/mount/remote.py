"""The calls of a mount to the servers. Each call has a time limit, and fails with an `OSError`.

The kernel makes calls wait for each other, for example in one folder. If each had the whole limit, the last of them
would wait for minutes. So once a call has got no answer, the next ones first probe the servers, and fail soon.
"""

from __future__ import annotations

import asyncio
import errno
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress

from zactor.errors import Failure, Forbidden, OutcomeUnknown, ZactorError
from zactor.replication.client import GIVE_UP_S, RETRIED

from ..clients.client import FilesClient
from ..clients.os_errors import errno_of
from ..clients.upload import Progress
from ..messages import BadPath, OtherVersion, Replaced, TooMany

PROBE_S = 1.0
"""Seconds that a call waits for servers that did not answer the last call."""

QUEUED_S = 0.1
"""A call that comes within so many seconds of such a failure has waited in the kernel, and does not wait again."""

_ERRNO: dict[type[Failure], int] = {
    OtherVersion: errno.ESTALE,
    Replaced: errno.ESTALE,
    Forbidden: errno.EACCES,
    TooMany: errno.ENFILE,
    BadPath: errno.ENAMETOOLONG,  # the kernel sends no other kind of bad path
}
"""The errors that mean something else to a mount than to fsspec."""


class Remote:
    """The client of a mount, with a limit of `timeout_s` without progress. `say` gets the causes of EIO."""

    def __init__(self, files: FilesClient, say: Callable[[str], None], timeout_s: float = GIVE_UP_S) -> None:
        self.files = files
        self.say = say
        self._timeout_s = timeout_s
        self._is_away = False
        self._failed_at_s = 0.0  # by the loop's clock
        self._probing: asyncio.Task[None] | None = None

    @asynccontextmanager
    async def calling(self, path: str) -> AsyncIterator[Progress]:
        """Limit the time of a block that uses `files`, and turn its failures into `OSError`s about `path`.

        The block gets a function that reports progress, and so begins the time again.
        """
        loop = asyncio.get_running_loop()
        try:
            if self._is_away:
                await self._wait_for_probe()
            async with asyncio.timeout(self._timeout_s) as limit:

                def progress(_done: int) -> None:
                    if not limit.expired():
                        limit.reschedule(loop.time() + self._timeout_s)

                yield progress
        except (TimeoutError, OutcomeUnknown, *RETRIED) as error:
            cause = str(error) or f"nothing came for {self._timeout_s:g} s"
            if not self._is_away:
                self.say(f"{path}: the servers do not answer, so calls fail with EIO: {cause}; see: zactor ps")
            self._is_away = True
            self._failed_at_s = loop.time()
            raise OSError(errno.EIO, "the servers do not answer, and a change may or may not be made", path) from error
        except ZactorError as error:
            number = _ERRNO.get(type(error), errno_of(error)) if isinstance(error, Failure) else errno.EIO
            if number == errno.EIO:
                self.say(f"{path}: {type(error).__name__}: {error}")
            raise OSError(number, str(error), path) from error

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
            self._is_away = False
            self.say("the metadata server answers again")
