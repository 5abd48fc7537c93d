"""The life of a mount: clean up after a dead one, mount, serve until a signal or an unmount, and end."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from zactor.errors import UserError

from .binding import FuseCalls, load_library
from .filesystem import MountedFiles
from .mount_point import MountPoint
from .remote import Remote
from .reservations import clean_up

THREAD_NAME = "zactor.mount"

END_S = 0.5
"""Seconds to wait for libfuse after the unmount. It goes on for as long as a program has a file open."""


async def serve(
    remote: Remote,
    point: MountPoint,
    folder: Path,
    *,
    name: str,
    has_local_locks: bool,
    on_mounted: Callable[[], None],
    stopping: asyncio.Event,
) -> None:
    """Serve a mount until it is unmounted, or `stopping` is set. `folder` takes drafts and notes."""
    await clean_up(remote, folder)
    files = MountedFiles(remote, folder, point.still_writes)
    calls = FuseCalls(load_library(), files, remote.say, has_local_locks=has_local_locks)
    ended = _in_thread(lambda: calls.serve(point.folder, name))
    try:
        await _either(ended, calls.is_mounted)
        if not calls.is_mounted.is_set():
            raise UserError(f"the system has refused to mount {point.folder}; libfuse names the cause above")
        point.note_mounted()
        on_mounted()
        await _either(ended, stopping)
    finally:
        try:
            await asyncio.to_thread(point.unmount)  # the kernel may call the mount meanwhile
            await asyncio.wait((ended,), timeout=END_S)
        finally:
            await calls.stop()
            await files.close()


def is_libfuse_running() -> bool:
    """Return whether libfuse still serves programs that have files of an ended mount open."""
    return any(thread.name == THREAD_NAME for thread in threading.enumerate())


def _in_thread(run: Callable[[], None]) -> asyncio.Future[None]:
    """Run libfuse in a thread for which the process does not wait. The future ends with the thread."""
    loop = asyncio.get_running_loop()
    ended = loop.create_future()

    def run_and_tell() -> None:
        try:
            with suppress(RuntimeError):  # libfuse has printed the cause
                run()
        finally:
            with suppress(RuntimeError):  # the loop is closed
                loop.call_soon_threadsafe(ended.set_result, None)

    threading.Thread(target=run_and_tell, name=THREAD_NAME, daemon=True).start()
    return ended


async def _either(ended: asyncio.Future[None], event: asyncio.Event) -> None:
    waiting = asyncio.create_task(event.wait())
    await asyncio.wait((ended, waiting), return_when=asyncio.FIRST_COMPLETED)
    waiting.cancel()
