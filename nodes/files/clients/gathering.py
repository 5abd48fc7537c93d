"""The client for asyncio: small appends to one file that begin in the same turn of the event loop travel together.

Many tasks or threads that write one log then cost one chunk and one commit, and not one each. Nothing waits for this:
an append that comes alone goes alone. An actor's `FilesClient` has no tasks, and sends each append by itself.
"""

from __future__ import annotations

import asyncio
from typing import Any, TypeAlias

import msgspec

from ..messages import SMALL_SIZE_MAX
from ..operations import Stat
from .client import FilesClient
from .source import Source
from .upload import Progress

_Target: TypeAlias = tuple[str, int | None, bool | str]
"""The arguments `path`, `mode` and `parents`, which all appends of a group have in common."""


class _AppendGroup(msgspec.Struct):
    """The bytes of some appends, in order, and the task that appends all of them as one."""

    content: bytearray
    task: asyncio.Task[Stat]


class GatheringClient(FilesClient):
    """A `FilesClient` that joins concurrent small appends. They succeed or fail together, with the same `Stat`."""

    def __init__(self, *arguments: Any, **options: Any) -> None:
        super().__init__(*arguments, **options)
        self._groups: dict[_Target, _AppendGroup] = {}  # the groups that still take appends
        self._tasks: set[asyncio.Task[Stat]] = set()  # the event loop keeps no task alive

    async def append(
        self,
        source: Source,
        path: str,
        *,
        size: int | None = None,
        mode: int | None = None,
        expected: int | None = None,
        parents: bool | str = False,
        mtime_ns: int | None = None,
        progress: Progress | None = None,
    ) -> Stat:
        """Add bytes to the end of a file, in one piece or not at all: `FilesClient.append`."""
        is_plain = expected is None and mtime_ns is None and progress is None
        if not (is_plain and isinstance(source, bytes) and len(source) <= SMALL_SIZE_MAX):
            return await super().append(
                source, path, size=size, mode=mode, expected=expected, parents=parents, mtime_ns=mtime_ns,
                progress=progress,
            )  # fmt: skip
        target = (path, mode, parents)
        group = self._groups.get(target)
        if group is None or len(group.content) + len(source) > SMALL_SIZE_MAX:
            content = bytearray()
            group = _AppendGroup(content, asyncio.create_task(self._send(target, content)))
            self._groups[target] = group
            self._tasks.add(group.task)
            group.task.add_done_callback(self._forget)
        group.content += source
        return await asyncio.shield(group.task)  # the cancellation of one caller must not reach the others

    async def _send(self, target: _Target, content: bytearray) -> Stat:
        """Append the bytes of a group. The task begins in the next turn, and from then on the group takes no more."""
        self._groups.pop(target, None)  # a later group of the same target begins in this turn, too
        path, mode, parents = target
        return await super().append(bytes(content), path, mode=mode, parents=parents)

    def _forget(self, task: asyncio.Task[Stat]) -> None:
        self._tasks.discard(task)
        if not task.cancelled():
            task.exception()  # all callers may have been cancelled; any other caller raises the error itself
