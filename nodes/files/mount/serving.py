"""The life of a mount: clean up after a dead one, mount, serve until a signal or an unmount, and end."""

from __future__ import annotations

import asyncio
import signal
from pathlib import Path

import typer

from zactor.cli.common import INTERRUPTED, OK, catch_signals, say
from zactor.errors import UserError
from zactor.home.folders import Home

from ..clients.connect import AsyncFiles
from ..messages import NotUpgraded
from .binding import FuseCalls
from .filesystem import MountedFiles, MountOptions
from .mount_point import MountPoint
from .protocol import KernelChannel
from .remote import Remote
from .reservations import clean_up


async def serve(home: Home, point: MountPoint, folder: Path, options: MountOptions, timeout_s: float) -> int:
    """Serve a mount until it is unmounted, or a signal comes. Return the exit code. `folder` takes drafts and notes."""
    caught: list[int] = []
    stopping = asyncio.Event()

    def stop(number: int) -> None:
        caught.append(number)
        stopping.set()

    async with AsyncFiles(home) as files:
        catch_signals(stop)
        await _serve(Remote(files, say, timeout_s), point, folder, home.name, options, stopping)
    return INTERRUPTED if signal.SIGINT in caught else OK


async def _serve(
    remote: Remote, point: MountPoint, folder: Path, name: str, options: MountOptions, stopping: asyncio.Event
) -> None:
    try:
        await remote.metadata.check_ids()
    except NotUpgraded as error:
        raise UserError(str(error)) from None
    await clean_up(remote, folder)
    files = MountedFiles(remote, folder, point.still_writes, options)
    channel = KernelChannel(await asyncio.to_thread(point.mount, name, allows_others=options.allows_others))
    calls = FuseCalls(channel, files, remote.say)
    try:
        channel.listen(calls.receive)
        await _either(channel.has_ended, calls.is_mounted)
        if not calls.is_mounted.is_set():
            raise UserError(f"the kernel has ended the mount on {point.folder} at once; see: dmesg")
        typer.echo(f"{name}: mounted on {point.folder}")
        await _either(channel.has_ended, stopping)
    finally:
        try:
            await asyncio.to_thread(point.unmount)  # the kernel may call the mount meanwhile
        finally:
            await calls.stop()
            channel.close()
            await files.close()


async def _either(*events: asyncio.Event) -> None:
    waits = [asyncio.create_task(event.wait()) for event in events]
    await asyncio.wait(waits, return_when=asyncio.FIRST_COMPLETED)
    for wait in waits:
        wait.cancel()
