"""`zactor fs s3` serves the file system of a running topology by S3, without a node for it."""

from __future__ import annotations

import asyncio
import signal
from pathlib import Path
from typing import Annotated, Any

import typer

from zactor.cli.common import INTERRUPTED, OK, DirOption, TopologyOption, catch_signals, find_running, say, to_json

from .settings import LISTEN, DoorSettings


def s3(
    listen: Annotated[str, typer.Option(metavar="HOST:PORT", help="The address of the door.")] = LISTEN,
    keys: Annotated[Path | None, typer.Option(metavar="FILE", help="The keys of clients; default: any key.")] = None,
    certificate: Annotated[Path | None, typer.Option(metavar="FILE", help="Serve TLS with this certificate.")] = None,
    private_key: Annotated[Path | None, typer.Option(metavar="FILE", help="The key of the certificate.")] = None,
    origin: Annotated[
        list[str] | None, typer.Option(metavar="URL", help="Pages of this origin may use it; may be repeated.")
    ] = None,
    domain: Annotated[
        list[str] | None, typer.Option(metavar="NAME", help="Serve BUCKET.NAME as that bucket; may be repeated.")
    ] = None,
    topology: TopologyOption = None,
    folder: DirOption = None,
) -> None:
    """Serve the files by S3 until Ctrl-C."""
    from zactor.live.listeners import borrowed
    from zactor.live.net.openfiles import raise_limit
    from zactor.live.process import calm_allocator

    from ..clients.connect import AsyncFiles
    from .running import new_door

    def log(_level: str, event: str, fields: dict[str, Any]) -> None:
        say(f"{event} {to_json(fields)}")

    origins, domains = tuple(origin or ()), tuple(domain or ())
    door = new_door(DoorSettings(listen, keys, certificate, private_key, origins=origins, domains=domains), Path(), log)
    home, _ = find_running(topology, folder)
    raise_limit()
    calm_allocator()

    async def serve() -> int:
        async with AsyncFiles(home) as files:
            serving = asyncio.create_task(
                door.serve(files, lambda host, port: borrowed("", host, port, ""), typer.echo)
            )

            def end(number: int) -> None:
                caught.append(number)
                serving.cancel()

            caught: list[int] = []
            catch_signals(end)
            await asyncio.wait((serving,))
            if not caught:
                serving.result()
        return INTERRUPTED if signal.SIGINT in caught else OK

    raise typer.Exit(asyncio.run(serve()))
