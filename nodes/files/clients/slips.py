"""Wrong commands of users and operators, for trials. Each must be refused, and must lose no file.

A slip acts in a folder that has `jan/log`, `feb/log`, `all/log`, the link `also` to `all`, and the link `log` to
`all/log`. Moves are planned as `zactor fs mv` plans them, so faults also strike between the queries of a plan.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import TYPE_CHECKING

from ..messages import AlreadyExists, IsAFolder, Loop, NotEmpty, NotFound
from ..operations import Denied, Drain
from .client import FilesClient
from .metadata import refusal
from .plans import StoredSide, TransferPair, TransferPlanner

if TYPE_CHECKING:
    from random import Random

FOLDERS = ("jan", "feb", "all")


async def prepare(files: FilesClient, top: str, contents: Mapping[str, bytes]) -> None:
    """Make the folder of a slip, with these files."""
    for path, content in contents.items():
        await files.put(content, path, parents=True)
    await files.symlink(f"{top}/also", "all")
    await files.symlink(f"{top}/log", "all/log")


async def make_one(files: FilesClient, top: str, rng: Random) -> tuple[str, bool]:
    """Give one wrong command. Return its name, and whether it was refused for its own reason."""
    commands: dict[str, Callable[[], Awaitable[object]]] = {
        "mv of two files to one name": lambda: _move(files, top, ["jan/log", "feb/log"], "all"),
        "mv onto a source behind a link": lambda: _move(files, top, ["jan/log", "also/log"], "all"),
        "mv of a link onto its file": lambda: _move(files, top, ["log"], "all"),
        "mv of a folder into itself": lambda: _move(files, top, ["all"], "also"),
        "rm of a folder with files": lambda: files.remove(f"{top}/jan"),
        "put onto a folder": lambda: files.put(b"new", f"{top}/jan"),
        "drain of a misspelt server": lambda: _drain(files, "stoer/0"),
    }
    name = rng.choice(list(commands))
    try:
        await commands[name]()
    except (AlreadyExists, IsAFolder, Loop, NotEmpty, NotFound):
        return name, True
    return name, False


async def missing_files(files: FilesClient, top: str, contents: Mapping[str, bytes]) -> list[str]:
    """Return the former paths of the contents that no file has any more."""
    found = []
    for folder in (f"{top}/{name}" for name in FOLDERS):
        try:
            entries = [entry async for entry in files.list(folder)]
        except NotFound:
            continue
        found += [await files.read(f"{folder}/{entry.name}") for entry in entries if entry.kind == "file"]
    return [path for path, content in contents.items() if content not in found]


async def _move(files: FilesClient, top: str, sources: Sequence[str], folder: str) -> None:
    """Move names into a folder, unless the plan refuses one of them."""
    side = StoredSide(files)
    planner = TransferPlanner(side, side, "rename")
    for source in sources:
        await planner.add(TransferPair(f"{top}/{source}", f"{top}/{folder}/{source.rpartition('/')[2]}"))
    plans = planner.finish()
    for refused in (each for plan in plans for each in plan.refused):
        raise refused.error
    for step in (each for plan in plans for each in plan.steps):
        await files.rename(step.source, step.target)


async def _drain(files: FilesClient, server: str) -> None:
    (outcome,) = await files.change((Drain(server, True),))
    if isinstance(outcome, Denied):
        raise refusal(outcome)
