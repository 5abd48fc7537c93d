"""`zactor fs mount`: shows the file system of a running topology as a local folder, from the command's own process."""

from __future__ import annotations

import asyncio
import os
import signal
import zlib
from pathlib import Path
from typing import Annotated

import typer

from zactor.cli.common import (
    FAILED,
    INTERRUPTED,
    OK,
    DirOption,
    TopologyOption,
    catch_signals,
    find_running,
    say,
    seconds,
)
from zactor.errors import UserError
from zactor.live.home.folders import Home
from zactor.replication.clients.client import GIVE_UP_S

CACHE_S_MAX = 3_600


def mount(
    local: Annotated[Path, typer.Argument(metavar="DIR", help="An empty local folder.")],
    local_locks: Annotated[
        bool, typer.Option("--local-locks", help="Apply locks only among the programs on this mount. This is faster.")
    ] = False,
    call_timeout: Annotated[
        str, typer.Option(metavar="DURATION", help="Fail a system call when no server has answered for this long.")
    ] = f"{GIVE_UP_S:g}s",
    topology: TopologyOption = None,
    folder: DirOption = None,
    cache: Annotated[
        str, typer.Option(metavar="DURATION", help="Cache names and attributes for this long, to save requests.")
    ] = "0s",
    allow_other: Annotated[
        bool, typer.Option("--allow-other", help="Let all local users access the mount, as file permissions allow.")
    ] = False,
    no_shared_mmap: Annotated[
        bool, typer.Option("--no-shared-mmap", help="Refuse shared memory mappings (MAP_SHARED) with ENODEV.")
    ] = False,
    allow_twice: Annotated[
        bool,
        typer.Option("--allow-twice", help="Mount files that are mounted here already. `mv` between them deletes."),
    ] = False,
) -> None:
    """Mount the files on a local folder, until Ctrl-C or `fusermount3 -u DIR`.

    A written file is stored when it is closed or synced, and when a signal ends the mount. The exit code is 1 if the
    end of the mount has lost what a program had written.
    """
    from zactor.live.home.keyfile import KeyHome
    from zactor.live.net.openfiles import raise_limit
    from zactor.live.process import calm_allocator

    from ..clients.cli_transfers import text_of
    from ..clients.connect import AsyncFiles
    from . import serving
    from .filesystem import MountOptions
    from .mount_point import MountPoint, require_fuse
    from .remote import Remote

    timeout_s = seconds(call_timeout)
    if not 0 < timeout_s <= GIVE_UP_S:
        raise UserError(f"--call-timeout {call_timeout}: expected more than 0s, and at most {GIVE_UP_S:g}s")
    cache_s = seconds(cache)
    if not 0 <= cache_s <= CACHE_S_MAX:
        raise UserError(f"--cache {cache}: expected 0s to {CACHE_S_MAX}s, such as 1s")
    require_fuse()
    point = MountPoint(local)
    if point.remove_dead_mount():
        say(f"removed the dead mount on {point.folder}")
    home, _ = find_running(topology, folder)
    drafts = local_folder(home)
    point.check()
    raise_limit()
    calm_allocator()
    options = MountOptions(
        cache_s, allow_other, local_locks, has_shared_mappings=not no_shared_mmap, allows_twice=allow_twice
    )

    async def serve() -> int:
        caught: list[int] = []
        stopping = asyncio.Event()

        def stop(number: int) -> None:
            caught.append(number)
            stopping.set()

        async with AsyncFiles(home) as files:
            catch_signals(stop)
            is_whole = await serving.serve(
                Remote(files, say, timeout_s),
                point,
                drafts,
                name=home.name,
                # The rights of a key are known only now that the client has connected.
                options=options._replace(is_read_only=isinstance(home, KeyHome) and home.only_reads),
                on_mounted=lambda: typer.echo(f"{home.name}: mounted on {point.folder}"),
                stopping=stopping,
            )
        if not is_whole:
            return FAILED
        return INTERRUPTED if signal.SIGINT in caught else OK

    try:
        code = asyncio.run(serve())
    except OSError as error:
        raise UserError(text_of(error)) from error
    raise typer.Exit(code)


def local_folder(home: Home) -> Path:
    """Return the folder for the drafts and notes of all mounts of a topology, and make it. Raises `UserError`."""
    from zactor.live.home.keyfile import KeyHome

    cache = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache").absolute()
    # A client with a key does not know the topology's folder, and its key file may be replaced or moved.
    place = "key" if isinstance(home, KeyHome) else f"{zlib.crc32(os.fsencode(home.folder.resolve())):08x}"
    folder = cache / "zactor" / "mounts" / f"{home.name}-{place}"
    try:
        folder.mkdir(0o700, parents=True, exist_ok=True)
    except OSError as error:
        fix = "set XDG_CACHE_HOME to a folder on a local disk"
        raise UserError(
            f"cannot create {folder}, where the mount buffers writes to open files: {error.strerror}; {fix}"
        ) from None
    return folder
