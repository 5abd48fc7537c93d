"""`zactor fs s3` serves the file system of a running topology by S3, without a node for it."""

from __future__ import annotations

import asyncio
import signal
import sys
from pathlib import Path
from typing import Annotated, Any

import typer

from zactor.cli.common import INTERRUPTED, OK, DirOption, TopologyOption, catch_signals, find_running, say, to_json
from zactor.errors import UserError
from zactor.storage.atomic import is_no_file
from zactor.system.files import file_in_memory
from zactor.system.support import require_linux
from zactor.units import format_size
from zactor.values.secret import Secret
from zactor.values.text import decode_text

from .settings import LISTEN, S3Settings

STANDARD = Path("-")

SECRET_SIZE_MAX = 1 << 20
"""Bytes that are read from a pipe: enough for thousands of keys, or any chain of certificates."""


def s3(
    listen: Annotated[str, typer.Option(metavar="HOST:PORT", help="The address of the gateway.")] = LISTEN,
    keys: Annotated[Path | None, typer.Option(metavar="FILE", help="The keys of clients; default: any key.")] = None,
    certificate: Annotated[Path | None, typer.Option(metavar="FILE", help="Serve TLS with this certificate.")] = None,
    private_key: Annotated[Path | None, typer.Option(metavar="FILE", help="The key of the certificate.")] = None,
    origin: Annotated[
        list[str] | None,
        typer.Option(metavar="URL", help="Web pages of this origin may use the gateway; may be repeated."),
    ] = None,
    domain: Annotated[
        list[str] | None, typer.Option(metavar="NAME", help="Serve BUCKET.NAME as that bucket; may be repeated.")
    ] = None,
    topology: TopologyOption = None,
    folder: DirOption = None,
) -> None:
    """Serve the files by S3 until Ctrl-C.

    Changed files are read again. A pipe, or - for standard input, is read once.
    """
    from zactor.live.listeners import borrowed
    from zactor.live.net.openfiles import raise_limit
    from zactor.live.process import calm_allocator

    from ..clients.connect import AsyncFiles
    from .serving import new_gateway

    def log(_level: str, event: str, fields: dict[str, Any]) -> None:
        say(f"{event} {to_json(fields)}")

    origins, domains = tuple(origin or ()), tuple(domain or ())
    piped = _read_pipes(keys, certificate, private_key)
    table = Secret(piped[keys]) if keys is not None and keys in piped else None
    pems = [_in_memory(piped[each]) if each in piped else each for each in (certificate, private_key)]
    settings = S3Settings(
        listen, None if keys in piped else keys, pems[0], pems[1], key_table=table, origins=origins, domains=domains
    )
    gateway = new_gateway(settings, Path(), log)
    home, _ = find_running(topology, folder)
    raise_limit()
    calm_allocator()

    async def serve() -> int:
        async with AsyncFiles(home) as files:
            serving = asyncio.create_task(
                gateway.serve(files, lambda host, port: borrowed("", host, port, ""), typer.echo)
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


def _read_pipes(keys: Path | None, *pems: Path | None) -> dict[Path | None, str]:
    """Return the text of each of these files that can be read only once. Raises `UserError`."""
    if keys == STANDARD and STANDARD in pems:
        raise UserError("standard input can be the keys or the certificate, not both; give one of them as a file")
    texts: dict[Path | None, str] = {}
    for path in dict.fromkeys((keys, *pems)):
        if path is None or (path != STANDARD and not is_no_file(path)):
            continue
        name = "standard input" if path == STANDARD else str(path)
        try:
            with open(sys.stdin.fileno() if path == STANDARD else path, "rb", closefd=path != STANDARD) as file:
                content = file.read(SECRET_SIZE_MAX + 1)
        except OSError as error:
            raise UserError(f"{name}: cannot be read: {error.strerror}") from None
        if not content.strip() or len(content) > SECRET_SIZE_MAX:
            found = f"more than {format_size(SECRET_SIZE_MAX)}" if content.strip() else "nothing"
            raise UserError(f"{name}: expected {'keys' if path == keys else 'a text in PEM'}, found {found}")
        texts[path] = decode_text(content, name)
    return texts


def _in_memory(text: str) -> Path:
    """Return the path of a file with this text that is on no disk. OpenSSL takes certificates only from files."""
    require_linux("a certificate or private key from a pipe", "give it as a file")
    return file_in_memory(text.encode())
