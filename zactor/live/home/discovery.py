"""Finds running topologies: by name, by file, or by the key file of a client."""

from __future__ import annotations

import os
import shlex
import shutil
from collections.abc import Iterator
from pathlib import Path

from zactor.errors import UserError
from zactor.live.home.folders import (
    FILE_SUFFIXES,
    HAND_LOCK,
    KEY_SUFFIX,
    LOCK,
    NOTE,
    NOTE_OF_A_REHEARSAL,
    FolderRemoved,
    Home,
    LockFile,
    NotRunning,
    RemovedHome,
    Unreachable,
    chosen_folder,
    command_name,
    is_held,
    is_private,
    runtime_folder,
)
from zactor.topology.model import file_and_class

REWRITE_S = 2.0
"""The seconds that a launcher gets to write the removed files of its run again."""


def find_running(
    topology: str | None, folder: Path | None, hint: str, *, needs_files: bool = True
) -> tuple[Home, LockFile]:
    """Return the home and the lock of a running topology.

    Args:
        topology: A name, a topology's file, or a client's key file. None means the only running topology.
        folder: The folder in which the home must be, if that matters. A rehearsal is found only by its folder.
        hint: How to choose a topology, for the error when several match.
        needs_files: Whether the caller reads the files of the run.

    Raises:
        NotRunning: No topology matches.
        UserError: Several topologies match.
        Unreachable: A user has removed files that the caller needs.
    """
    if topology is not None and topology.endswith(KEY_SUFFIX):
        from zactor.live.home.keyfile import KeyHome  # slow to import, and most commands do not need it

        client = KeyHome(Path(topology))
        return client, client.running()
    if topology is not None and ".py:" in topology:
        topology = str(file_and_class(Path(topology))[0])
    chosen = chosen_folder(folder)
    is_file = topology is not None and (Path(topology).suffix in FILE_SUFFIXES or "/" in topology)
    beside = Path(topology).parent / ".zactor" if topology is not None and is_file else None
    everything = running(chosen, beside)
    found = everything
    if chosen is not None:
        found = [(home, lock) for home, lock in found if home.folder.parent == chosen.resolve()]
    if topology is not None and is_file:
        found = [(home, lock) for home, lock in found if Path(lock.file) == Path(topology).resolve()]
    elif topology is not None:
        found = [(home, lock) for home, lock in found if home.name == topology]
    if chosen is None:
        found = [(home, lock) for home, lock in found if not lock.is_rehearsal]
    if not found:
        raise _not_running(topology, everything)
    if len(found) > 1:
        names = "".join(f"\n  {home.name}  {lock.file}" for home, lock in found)
        raise UserError(f"several topologies are running; choose one with {hint}:{names}")
    home, lock = found[0]
    if needs_files:
        require_files(home, lock)
    return home, lock


def _not_running(topology: str | None, everything: list[tuple[Home, LockFile]]) -> NotRunning:
    rehearsals = "".join(f"; {where_rehearsal_is(home)}" for home, lock in everything if lock.is_rehearsal)
    if topology is None:
        return NotRunning(f"no topology is running; start one with: {command_name()} up FILE{rehearsals}")
    others = ", ".join(home.name for home, lock in everything if not lock.is_rehearsal) or "none"
    return NotRunning(f"{topology!r} is not running; running topologies: {others}{rehearsals}")


def where_rehearsal_is(home: Home) -> str:
    """Return a sentence that says how to reach a rehearsal."""
    return f"a rehearsal of {home.name} is found only by --dir {shlex.quote(str(home.folder.parent))}"


def require_files(home: Home, lock: LockFile) -> None:
    """Check that a run's `book.json` and `run.json` exist, and else have the launcher write them again.

    Raises `Unreachable` if a launcher listens but does not write them, or if the whole home was removed.
    """
    if isinstance(home, RemovedHome):
        raise FolderRemoved(home.folder, lock)
    run = home.run_folder(lock.run)

    def are_there() -> bool:
        return all((run / name).exists() for name in ("book.json", "run.json"))

    if are_there():
        return
    from zactor.live.home.book_signal import knock  # with asyncio, which is slow to import

    # Nobody listens before the first book is written, so the topology is being started then.
    if knock(home.sockets, are_there, REWRITE_S) and not are_there():
        raise Unreachable(
            f"cannot reach the topology: the folder {run} was removed while {home.name} was running, and the launcher "
            f"(pid {lock.pid}) has not recreated it. The disk may be full, or the launcher may be paused. "
            f"Stop the topology with: {command_name()} down -t {home.name}"
        )


def running(*places: Path | None) -> list[tuple[Home, LockFile]]:
    """Return this user's running topologies, and any user's in `.zactor` and in `places`, sorted by name.

    A topology with both a launcher and agents on this computer is listed once.
    """
    folders = {*_noted()}
    for place in (Path(".zactor"), *places):
        if place is not None:
            folders |= {path.parent.resolve() for path in place.glob("*/*lock") if path.name in (LOCK, HAND_LOCK)}
    found: dict[tuple[str, str], tuple[Home, LockFile]] = {}
    for folder in sorted(folders):
        home = Home(folder, folder.name)
        lock = home.running()
        # The lock of a launcher replaces that of an agent, but never the other way round.
        if lock is not None and (not lock.is_hand or (home.name, lock.run) not in found):
            found[home.name, lock.run] = (home, lock)
        elif lock is None and (lock := home.orphan()) is not None:
            found.setdefault((home.name, lock.run), (RemovedHome(folder, folder.name), lock))
    return sorted(found.values(), key=_name_and_file)


def _name_and_file(found: tuple[Home, LockFile]) -> tuple[str, str]:
    home, lock = found
    return home.name, lock.file


def _noted() -> Iterator[Path]:
    """Yield the homes that launchers have noted in the user's runtime folders. Remove the notes of removed homes."""
    for place in _runtime_folders():
        for note in sorted([*place.glob(f"*/{NOTE}"), *place.glob(f"*/{NOTE_OF_A_REHEARSAL}")]):
            try:
                folder = Path(note.read_text())
            except FileNotFoundError:  # the topology has just stopped
                continue
            if folder.exists() or is_held(note.with_name(LOCK)):  # a topology can run on without its home
                yield folder
            else:
                shutil.rmtree(note.parent, ignore_errors=True)


def _runtime_folders() -> list[Path]:
    """Return the user's runtime folders. A login and a cron job or service may each have their own."""
    own = runtime_folder()
    user = os.getuid()
    usual = [Path(f"/run/user/{user}/zactor"), Path(f"/tmp/zactor-{user}")]  # noqa: S108 - checked below
    return list(filter(is_private, usual)) if own in usual else [own]
