"""`zactor fs s3`: serves the file system of a running topology by S3, from the command's own process."""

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
from zactor.values.secrets.secret import Secret
from zactor.values.texts.text import decode_text

from .settings import LISTEN, S3Settings

STANDARD_INPUT = Path("-")

SECRET_SIZE_MAX = 1 << 20
"""The most bytes that are read from a pipe: enough for thousands of keys, or any chain of certificates."""


def s3(
    listen: Annotated[str, typer.Option(metavar="HOST:PORT", help="The address of the gateway.")] = LISTEN,
    keys: Annotated[Path | None, typer.Option(metavar="FILE", help="A file of access keys; default: any key.")] = None,
    certificate: Annotated[Path | None, typer.Option(metavar="FILE", help="Serve TLS with this certificate.")] = None,
    private_key: Annotated[Path | None, typer.Option(metavar="FILE", help="The certificate's private key.")] = None,
    origin: Annotated[
        list[str] | None,
        typer.Option(metavar="URL", help="Web pages of this origin may use the gateway; may be repeated."),
    ] = None,
    domain: Annotated[
        list[str] | None, typer.Option(metavar="NAME", help="Serve BUCKET.NAME as that bucket; may be repeated.")
    ] = None,
    all_users: Annotated[bool, typer.Option("--all-users", help="Without keys, also serve other users.")] = False,
    topology: TopologyOption = None,
    folder: DirOption = None,
) -> None:
    """Serve the file system over the S3 protocol until Ctrl-C.

    The files with keys and certificates are reloaded when they change. A pipe, or - for standard input, is read once.
    """
    from zactor.live.net.openfiles import raise_limit
    from zactor.live.ports.listeners import borrowed
    from zactor.live.process import calm_allocator

    from ..clients.connect import AsyncFiles
    from .serving import new_gateway

    def log(_level: str, event: str, fields: dict[str, Any]) -> None:
        say(f"{event} {to_json(fields)}")

    piped = _read_pipes(keys, certificate, private_key)
    settings = S3Settings(
        listen,
        keys=None if keys in piped else keys,
        certificate=_in_memory(piped[certificate]) if certificate in piped else certificate,
        private_key=_in_memory(piped[private_key]) if private_key in piped else private_key,
        key_table=Secret(piped[keys]) if keys in piped else None,
        origins=tuple(origin or ()),
        domains=tuple(domain or ()),
        all_users=all_users,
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
    """Read the paths that are pipes or `-`, which can be read only once. Return their texts. Raises `UserError`."""
    if keys == STANDARD_INPUT and STANDARD_INPUT in pems:
        raise UserError("cannot read both the keys and the certificate from standard input; give one as a file")
    texts: dict[Path | None, str] = {}
    for path in dict.fromkeys((keys, *pems)):
        is_stdin = path == STANDARD_INPUT
        if path is None or not (is_stdin or is_no_file(path)):
            continue
        name = "standard input" if is_stdin else str(path)
        try:
            with open(sys.stdin.fileno() if is_stdin else path, "rb", closefd=not is_stdin) as file:
                content = file.read(SECRET_SIZE_MAX + 1)
        except OSError as error:
            raise UserError(f"{name}: cannot be read: {error.strerror}") from None
        if not content.strip() or len(content) > SECRET_SIZE_MAX:
            found = f"more than {format_size(SECRET_SIZE_MAX)}" if content.strip() else "nothing"
            raise UserError(f"{name}: expected {'keys' if path == keys else 'text in PEM format'}, found {found}")
        texts[path] = decode_text(content, name)
    return texts


def _in_memory(text: str) -> Path:
    """Put a text into a file that exists only in memory, and return its path. OpenSSL reads certificates by path."""
    require_linux("a certificate or private key from a pipe", "give it as a file")
    return file_in_memory(text.encode())
