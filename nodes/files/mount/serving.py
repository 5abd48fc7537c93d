"""The life of a mount: clean up after a dead one, mount, serve until a signal or an unmount, and end."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from zactor.errors import UserError

from ..messages import NotUpgraded
from ..operations import GetStat, Stat
from .binding import FuseCalls
from .filesystem import MountedFiles, MountOptions
from .mount_point import MountPoint
from .protocol import KernelChannel
from .remote import Remote
from .reservations import clean_up

THREADS_MAX = 256
"""The most threads for notices to the kernel and searches in /proc. A notice may wait for a store of its file, and
must not make the calls about other files wait for a thread."""


async def serve(
    remote: Remote,
    point: MountPoint,
    folder: Path,
    *,
    name: str,
    options: MountOptions,
    on_mounted: Callable[[], None],
    stopping: asyncio.Event,
) -> bool:
    """Serve a mount until it is unmounted, or `stopping` is set. `folder` takes drafts and notes.

    Return whether the end has lost nothing that programs had written.
    """
    asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(THREADS_MAX))
    try:
        await remote.metadata.check_ids()
    except NotUpgraded as error:
        raise UserError(str(error)) from None
    if not options.is_read_only:
        await clean_up(remote, folder)
    await remote.metadata.query(GetStat("/"), Stat)  # the answer tells the origin, which identifies the file system
    files = MountedFiles(remote, folder, point.still_writes, options)
    mounting = partial(point.mount, f"{name}:{remote.metadata.origin or 0:x}", options)
    channel = KernelChannel(await asyncio.to_thread(mounting))
    calls = FuseCalls(channel, files, remote.say)
    is_unmounted = False
    try:
        channel.listen(calls.receive)
        await _either(channel.has_ended, calls.is_mounted)
        if not calls.is_mounted.is_set():
            raise UserError(f"the kernel unmounted {point.folder} right after it was mounted; see: dmesg")
        on_mounted()
        await _either(channel.has_ended, stopping)
        is_unmounted = channel.has_ended.is_set() and not point.is_mounted
    finally:
        try:
            await asyncio.to_thread(point.unmount)  # the kernel may call the mount meanwhile
        finally:
            is_stored = not stopping.is_set() or await calls.stop_and_store()
            await calls.stop(is_unmounted=is_unmounted)
            channel.close()
            is_whole = await files.close()
    return is_stored and is_whole


async def _either(*events: asyncio.Event) -> None:
    waits = [asyncio.create_task(event.wait()) for event in events]
    await asyncio.wait(waits, return_when=asyncio.FIRST_COMPLETED)
    for wait in waits:
        wait.cancel()
