"""`zactor fs`: the commands for the files of a running topology, like those of a shell.

Each command finds the topology and its metadata server, and calls `FilesClient`, `cli_transfers` or `tar`. A command
with the name of a POSIX command behaves like that command. A source that is copied or moved to an existing folder goes
into the folder, and a slash at the end of a name means a folder. A source that fails does not stop the others.
"""

from __future__ import annotations

import asyncio
import io
import os
import sys
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import IO, Annotated, Any, NamedTuple

import typer

from zactor.cli.common import (
    FAILED,
    OK,
    VIOLATION,
    DirOption,
    JsonOption,
    TopologyOption,
    find_running,
    print_json,
    say,
    seconds,
)
from zactor.cli.parsing.flags import Commands
from zactor.errors import Failure, Refused, UserError
from zactor.live.interpreter.time_limit import time_limit
from zactor.storage.atomic import is_no_file
from zactor.units import format_size
from zactor.values.texts.text import harmless, readable

from . import cli_output
from .cli_paths import path_there
from .clients import cli_transfers, tar, trees
from .clients import fsck as check
from .clients.cli_transfers import CopyOptions, for_each, opened, text_of
from .clients.client import FilesClient
from .clients.localfiles import no_parts_after_signals, progress_bar, whole_file
from .clients.plans import plain_path
from .metaserver.health import Health
from .mount.cli import mount
from .operations import Denied, Drain, ServerSpace
from .s3.cli import s3

app = Commands(no_args_is_help=True, add_completion=False, help="Files: put, get, list, move, remove, check.")

RecursiveOption = Annotated[bool, typer.Option("-r", "--recursive", help="Include folders and their content.")]
ResumeOption = Annotated[bool, typer.Option("--resume", help="Skip the files that an earlier attempt completed.")]
QuietOption = Annotated[bool, typer.Option("-q", "--quiet", help="No progress bar.")]
PathArgument = Annotated[str, typer.Argument(help="A folder or a file of the file system.")]
ServerArgument = Annotated[str, typer.Argument(help="A file server, as `zactor fs df` names it, such as store/2.")]
PathsArgument = Annotated[list[str], typer.Argument(metavar="PATH...", help="Files or folders of the file system.")]

POLL_EVERY_S = 0.5
"""Seconds between two queries with which `drain` and `df` poll the metadata server."""

CHECK_POLLS = 12
"""The most polls for which `df` waits while a new server is being checked. The check takes two surveys."""

TIMEOUT_HINT = (
    "either the servers are slow, paused or unreachable, or the command needs more time. Some of the work may "
    "be done already, and a pending change may still take effect"
)

STALLED_AFTER_S = 30.0
"""Seconds without a moved chunk after which `drain` prints the likely cause. Failed copies are retried sooner."""


class FilesFlags(NamedTuple):
    """The flags that all `zactor fs` commands share: the topology, its state folder, and a time limit."""

    topology: TopologyOption = None
    folder: DirOption = None
    timeout: Annotated[
        str | None,
        typer.Option(
            "--timeout", metavar="DURATION", help="Give up after this time. By default, wait while a server answers."
        ),
    ] = None


DEFAULT_FLAGS = FilesFlags()


# --- transfers from and to this computer
@app.command()
def put(
    local: Annotated[list[str], typer.Argument(metavar="LOCAL...", help="Local files, or - for standard input.")],
    path: Annotated[
        str, typer.Argument(help="The target in the file system: a path such as /docs/a.txt, or a folder.")
    ],
    recursive: RecursiveOption = False,
    resume: ResumeOption = False,
    quiet: QuietOption = False,
    flags: FilesFlags = DEFAULT_FLAGS,
    append: Annotated[bool, typer.Option("--append", help="Append to the file, atomically.")] = False,
) -> None:
    """Store local files; a file of the same name is replaced."""
    local_folders = {each for each in local if os.path.isdir(each)}
    if append and (recursive or resume or local_folders):
        raise UserError("--append works only with files; it cannot be used with a folder, with -r or with --resume")
    for each in local:
        if each.endswith("/") and each not in local_folders:
            raise UserError(f"{each} is not a folder")
    if local_folders and not recursive:
        raise UserError(f"{sorted(local_folders)[0]} is a folder; add -r to upload it with its contents")

    options = CopyOptions(recursive, resume, quiet)
    transfer = cli_transfers.append if append else cli_transfers.put
    _run(lambda files: transfer(files, local, path, options), *flags)


@app.command()
def get(
    path: PathsArgument,
    local: Annotated[str, typer.Argument(help="The local target: a file, a folder, or - for standard output.")],
    recursive: RecursiveOption = False,
    resume: ResumeOption = False,
    quiet: QuietOption = False,
    flags: FilesFlags = DEFAULT_FLAGS,
) -> None:
    """Fetch files. A local file appears whole or not at all."""
    if len(path) > 1 and local != "-" and not Path(local).is_dir():
        raise UserError(f"{local} is not a folder; to fetch several files, give a folder as the target")

    options = CopyOptions(recursive, resume, quiet)
    _run(
        lambda files: _write_to_stdout(files, path) if local == "-" else cli_transfers.get(files, path, local, options),
        *flags,
    )


@app.command()
def cat(path: PathsArgument, flags: FilesFlags = DEFAULT_FLAGS) -> None:
    """Write files to standard output, one after the other."""
    _run(lambda files: _write_to_stdout(files, path), *flags)


@app.command()
def save(
    file: Annotated[str, typer.Argument(help="The local archive, or - for standard output.")],
    path: PathArgument = "/",
    quiet: QuietOption = False,
    flags: FilesFlags = DEFAULT_FLAGS,
) -> None:
    """Write a folder and its content to a tar archive."""
    if file == "-" and sys.stdout.isatty():
        raise UserError("an archive cannot be written to a terminal; give a FILE, or use a pipe")

    if file.endswith("/"):
        raise UserError(f"{file} names a folder; give a file name for the archive")

    async def work(files: FilesClient) -> int:
        source = await path_there(files, path)
        with progress_bar(path, None, quiet=quiet) as progress, _sink(file) as sink:
            report = await tar.save(files, source, sink, progress)
            sink.flush()
        return _print_totals("saved", report)

    _run(work, *flags)


@app.command()
def restore(
    file: Annotated[str, typer.Argument(help="A local tar archive, compressed or not, or - for standard input.")],
    path: PathArgument = "/",
    quiet: QuietOption = False,
    flags: FilesFlags = DEFAULT_FLAGS,
    hard_links: Annotated[
        bool, typer.Option("--hard-links", help="Restore hard links in another program's archive as links, not copies.")
    ] = False,
) -> None:
    """Unpack a tar archive into a folder; files of the same name are replaced."""

    async def work(files: FilesClient) -> int:
        with opened(file) as source, progress_bar(path, None, quiet=quiet) as progress:
            report = await tar.restore(files, source, plain_path(path), progress, hard_links=hard_links)
        return _print_totals("restored", report)

    _run(work, *flags)


# --- names
@app.command()
def cp(
    path: PathsArgument,
    to: Annotated[str, typer.Argument(metavar="TO", help="The name of the copy, or a folder to copy into.")],
    recursive: RecursiveOption = False,
    flags: FilesFlags = DEFAULT_FLAGS,
) -> None:
    """Copy files within the file system. A copy shares the content, and needs no space."""
    _run(lambda files: cli_transfers.copy(files, path, to, CopyOptions(recursive)), *flags)


@app.command()
def mv(
    path: PathsArgument,
    to: Annotated[str, typer.Argument(metavar="TO", help="The new name, or a folder to move into.")],
    flags: FilesFlags = DEFAULT_FLAGS,
) -> None:
    """Move or rename files and folders. Each move is atomic."""
    _run(lambda files: cli_transfers.move(files, path, to), *flags)


@app.command()
def rm(
    path: PathsArgument,
    recursive: RecursiveOption = False,
    yes: Annotated[bool, typer.Option("--yes", help="Allow removing / with all files.")] = False,
    flags: FilesFlags = DEFAULT_FLAGS,
) -> None:
    """Remove files, and with -r folders."""
    if recursive and not yes and any(plain_path(each) == "/" for each in path):
        raise UserError("this would remove all files; add --yes to confirm")

    _run(lambda files: cli_transfers.remove(files, path, recursive=recursive), *flags)


@app.command()
def mkdir(
    path: PathsArgument,
    parents: Annotated[
        bool, typer.Option("-p", "--parents", help="Make missing parent folders; accept a folder that exists.")
    ] = False,
    flags: FilesFlags = DEFAULT_FLAGS,
) -> None:
    """Make folders."""
    _run(lambda files: for_each(path, lambda each: files.mkdir(plain_path(each), parents=parents)), *flags)


@app.command()
def snapshot(
    path: Annotated[str | None, typer.Argument(help="The folder to take a snapshot of.")] = None,
    name: Annotated[str | None, typer.Argument(help="The name of the snapshot, such as monday.")] = None,
    remove: Annotated[str | None, typer.Option("--remove", metavar="NAME", help="Remove this snapshot.")] = None,
    flags: FilesFlags = DEFAULT_FLAGS,
    as_json: JsonOption = False,
) -> None:
    """Take a read-only snapshot of a folder, in /.snapshots/NAME. Without arguments, list the snapshots."""
    if remove is not None and path is not None:
        raise UserError(
            "--remove cannot be used with a path. To remove a snapshot, run `zactor fs snapshot --remove NAME`"
        )
    if path is not None and name is None:
        raise UserError(
            f"a snapshot needs a name. Run `zactor fs snapshot {path} NAME` to take one, or `zactor fs "
            "snapshot` to list the snapshots"
        )

    async def work(files: FilesClient) -> None:
        if remove is not None:
            await files.remove_snapshot(remove)
        elif path is not None and name is not None:
            taken = await files.snapshot(await path_there(files, path), name)
            _print_either(as_json, cli_output.json_of_snapshot(taken), [cli_output.snapshot_line(taken)])
        elif as_json:
            for each in await files.snapshots():
                _print_json(cli_output.json_of_snapshot(each))
        else:
            _print(*cli_output.snapshot_lines(await files.snapshots()))

    _run(work, *flags)


# --- reading names
@app.command()
def ls(
    path: PathArgument = "/",
    long: Annotated[bool, typer.Option("-l", help="Also show modes, times and the targets of links.")] = False,
    flags: FilesFlags = DEFAULT_FLAGS,
    as_json: JsonOption = False,
) -> None:
    """List a folder: sizes and names."""

    async def work(files: FilesClient) -> None:
        async for item in files.list(await path_there(files, path)):
            if as_json:
                _print_json(cli_output.json_of(item))
            else:
                _print(cli_output.long_line(item) if long else cli_output.line(item))

    _run(work, *flags)


@app.command()
def tree(path: PathArgument = "/", flags: FilesFlags = DEFAULT_FLAGS, as_json: JsonOption = False) -> None:
    """Show a folder and its content as a tree."""

    async def work(files: FilesClient) -> None:
        top = await path_there(files, path)
        if as_json:
            async for where, item in trees.walk(files, top):
                _print_json({"path": where, **cli_output.json_of(item)})
        else:
            _print(path)
            async for line in cli_output.tree(files, top):
                _print(line)

    _run(work, *flags)


@app.command("stat")
def stat_(path: PathArgument, flags: FilesFlags = DEFAULT_FLAGS, as_json: JsonOption = False) -> None:
    """Show a file, its chunks and their copies; exit 3 if a copy is wrong or missing."""

    async def work(files: FilesClient) -> int:
        where = await path_there(files, path)
        found = await files.stat(where, follow=False)
        if found.kind != "file":
            _print_either(as_json, cli_output.json_of(found), cli_output.card(found))
            return 0
        content = await files.content(where)
        chunks = await check.examine(files, content)
        copies = (await files.space()).copies
        row = cli_output.json_of(content.stat) | {"chunks": [cli_output.json_of_chunk(each) for each in chunks]}
        if content.ranges:
            row["ranges"] = [cli_output.json_of_range(each) for each in content.ranges]
        lines = cli_output.chunk_lines(chunks) + [cli_output.range_line(each) for each in content.ranges]
        _print_either(as_json, row, cli_output.card(content.stat) + lines)
        wrong = [f"chunk {each.chunk.chunk:016x}: {text}" for each in chunks for text in each.problems(copies)]
        for text in wrong:
            say(text)
        return VIOLATION if wrong else 0

    _run(work, *flags)


@app.command()
def du(
    path: PathArgument = "/",
    summary: Annotated[bool, typer.Option("-s", "--summary", help="Show only the total.")] = False,
    flags: FilesFlags = DEFAULT_FLAGS,
    as_json: JsonOption = False,
) -> None:
    """Show the size of a folder, and of each folder in it; also the stored bytes, if files share content."""

    async def work(files: FilesClient) -> None:
        top = await path_there(files, path)
        async for where, size, stored in cli_output.stored_sizes(files, top, await files.usage()):
            if not summary or where == top:
                row = {"path": where, "size": size, "stored": stored}
                _print_either(as_json, row, [cli_output.size_line(size, where, stored)])

    _run(work, *flags)


@app.command()
def df(flags: FilesFlags = DEFAULT_FLAGS, as_json: JsonOption = False) -> None:
    """Show the file servers, their free space, and missing copies; exit 3 if some data cannot be read."""

    async def work(files: FilesClient) -> int:
        space = await files.space()
        health = await files.health()
        for _ in range(CHECK_POLLS):
            if all(each.state != "checking" for each in health.servers):
                break
            await asyncio.sleep(POLL_EVERY_S)
            space = await files.space()
            health = await files.health()
        usage = await files.usage()
        row = cli_output.json_of_space(space, health, usage)
        _print_either(as_json, row, cli_output.space_lines(space, health, usage))
        return VIOLATION if health.out_of_reach else OK

    _run(work, *flags)


@app.command()
def drain(
    server: ServerArgument,
    detach: Annotated[bool, typer.Option("-d", "--detach", help="Do not wait; see `zactor fs df`.")] = False,
    quiet: QuietOption = False,
    flags: FilesFlags = DEFAULT_FLAGS,
) -> None:
    """Drain a file server before you remove it: its copies move to other servers, and it gets no new files.

    The copies go on moving after Ctrl-C; `zactor fs undrain` stops that. The command refuses a server that is out of
    service and has the last copy of a file.
    """

    async def work(files: FilesClient) -> int:
        health = await files.health()
        if all(each.server != server for each in health.servers):
            raise Refused(f"there is no file server {server}; see: zactor fs df")
        if stranded := await _why_stranded(files, health, server):
            raise Refused(f"{server} cannot be drained: {stranded}")
        await _set_leaving(files, server, is_leaving=True)
        space = await files.space()
        left = cli_output.left(space, server)
        if detach:
            if left is not None:
                _print_cause(left, cli_output.hindrance(space, left, await files.usage()))
            return OK
        with progress_bar(server, left.used if left else 0, quiet=quiet) as progress:
            return await _wait_until_drained(files, server, progress)

    _run(work, *flags)


@app.command()
def undrain(server: ServerArgument, flags: FilesFlags = DEFAULT_FLAGS) -> None:
    """Stop draining a file server: it gets files again."""

    async def work(files: FilesClient) -> None:
        await _set_leaving(files, server, is_leaving=False)
        health = await files.health()
        if not any(each.server == server and each.is_up for each in health.servers):
            say(f"{server} is out of service, so it gets files only when it is back; see: zactor fs df")

    _run(work, *flags)


@app.command()
def fsck(
    path: PathArgument = "/",
    verify: Annotated[bool, typer.Option("--verify", help="Read every copy, and verify each block.")] = False,
    flags: FilesFlags = DEFAULT_FLAGS,
    as_json: JsonOption = False,
) -> None:
    """Check all files and snapshots for copies that are missing, on lost servers, or wrong; exit 3 if there are any."""

    async def work(files: FilesClient) -> int:
        total = check.CheckReport()
        async for found in check.check(files, await path_there(files, path), verify=verify):
            total.add(found)
            for where, chunk, text in found.problems:
                row = {"path": where, "chunk": f"{chunk:016x}", "problem": text}
                _print_either(as_json, row, [f"{where}: chunk {chunk:016x}: {text}"])
        if not as_json:
            print(cli_output.checked_line(total))
        return VIOLATION if total.problems else 0

    _run(work, *flags)


# --- a server that is leaving
async def _set_leaving(files: FilesClient, server: str, *, is_leaving: bool) -> None:
    (outcome,) = await files.change((Drain(server, is_leaving),))
    if isinstance(outcome, Denied):
        raise Refused(f"{outcome.text}; see: zactor fs df")


async def _wait_until_drained(files: FilesClient, server: str, progress: Callable[[int], None] | None) -> int:
    """Poll until a leaving file server is empty, and print each new obstacle. Return the exit code."""
    used_max = 0
    last_chunk_count = 0
    stalled_s = 0.0
    printed_cause = ""
    while True:
        space = await files.space()
        left = cli_output.left(space, server)
        if left is None:
            _print(f"{server}: drained, and can be removed; to use it again: zactor fs undrain {server}")
            return OK
        if not left.is_leaving:
            say(f"{server}: the drain was cancelled by zactor fs undrain")
            return FAILED
        if stranded := await _why_stranded(files, await files.health(), server):
            say(f"{server}: the drain cannot finish: {stranded}")
            return FAILED
        used_max = max(used_max, left.used)
        if progress is not None:
            progress(used_max - left.used)
        stalled_s = stalled_s + POLL_EVERY_S if left.chunks == last_chunk_count else 0.0
        last_chunk_count = left.chunks
        cause = cli_output.hindrance(space, left, await files.usage())
        if not cause and stalled_s >= STALLED_AFTER_S:
            cause = "the last chunks are being read or written, or their other copies are missing; see: zactor fs fsck"
        if cause != printed_cause:
            _print_cause(left, cause)
            printed_cause = cause
        await asyncio.sleep(POLL_EVERY_S)


async def _why_stranded(files: FilesClient, health: Health, server: str) -> str:
    """Return why some chunks of a server have no readable copy, with the fix. Return "" if all can be copied."""
    if not health.out_of_reach:
        return ""
    own = next((each for each in health.servers if each.server == server), None)
    if own is not None and own.is_up:
        is_lost = own.lacking > 0 and all(each.is_up for each in health.servers)
        return (
            "some of its chunks are missing on all servers; remove the files that zactor fs fsck names"
            if is_lost
            else ""
        )
    async for problem in files.problems():
        if server in problem.chunk.servers and not problem.up:
            servers = " and ".join(problem.chunk.servers)
            fix = (
                f"run `zactor start {server}`. If that is not possible, remove the affected files, which `zactor "
                "fs fsck` lists"
            )
            return f"the last copies of {problem.path} are on {servers}, and cannot be read there now. First {fix}"
    return ""


def _print_cause(left: ServerSpace, cause: str) -> None:
    if cause:
        say(f"{left.server} still has {cli_output.count(left.chunks, 'chunk')}: {cause}")


# --- shared by the commands
@contextmanager
def _sink(local: str) -> Iterator[IO[bytes]]:
    """Open the target of an archive: standard output for `-`, a pipe or device, or a file that appears at the end."""
    if local == "-":
        yield sys.stdout.buffer
    elif is_no_file(Path(local)):
        with open(local, "wb") as file:
            yield file
    else:
        with whole_file(Path(local)) as file:
            yield file


async def _write_to_stdout(files: FilesClient, paths: list[str]) -> int:
    """Write files to standard output. Returns the exit code."""

    async def show(path: str) -> None:
        await trees.pour(files, await path_there(files, path), sys.stdout.buffer)

    return await for_each(paths, show)


def _print_either(as_json: bool, row: dict[str, Any], lines: list[str]) -> None:
    if as_json:
        _print_json(row)
    else:
        _print(*lines)


def _print_json(row: dict[str, Any]) -> None:
    print_json(cli_output.with_bytes(row))


def _print(*lines: str) -> None:
    """Print lines. A terminal gets control characters escaped, and a pipe the exact bytes of names."""
    for line in lines:
        print(harmless(readable(line)) if sys.stdout.isatty() else line)


def _print_totals(done: str, report: tar.ArchiveReport) -> int:
    """Print the problems and totals of an archive on standard error. Returns the exit code."""
    for warning in report.warnings:
        say(f"warning: {warning}")
    for problem in report.problems:
        say(problem)
    files = cli_output.count(report.files, "file")
    folders = cli_output.count(report.folders, "folder")
    links = cli_output.count(report.links, "link")
    sys.stderr.write(f"{done} {files} of {format_size(report.bytes)}, {folders}, {links}\n")
    return FAILED if report.problems else OK


app.command()(mount)
app.command()(s3)


def _run(
    work: Callable[[FilesClient], Awaitable[int | None]], topology: str | None, folder: Path | None, timeout: str | None
) -> None:
    """Connect to the topology's file system, run `work` with the client, and exit with the code that it returns."""
    from zactor.cli.client import TopologyClient, say_blocked  # imported late, so that --help is quick

    from .clients.connect import files_of

    if isinstance(sys.stdout, io.TextIOWrapper):
        sys.stdout.reconfigure(errors="surrogateescape")  # a name that is not UTF-8 is written as its bytes

    async def connected() -> int:
        home, _ = find_running(topology, folder)
        async with TopologyClient(home) as client, files_of(client) as files:
            try:
                code = await work(files) or OK
            except (Failure, OSError):
                await say_blocked(client, has_failed=True)
                raise
            await say_blocked(client, has_failed=code != OK)
            return code

    try:
        with time_limit(None if timeout is None else seconds(timeout), TIMEOUT_HINT), no_parts_after_signals():
            code = asyncio.run(connected())
    except BrokenPipeError:
        raise
    except OSError as error:
        raise UserError(text_of(error)) from error
    raise typer.Exit(code)
