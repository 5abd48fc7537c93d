"""`save` and `restore`: copy the state of a whole topology elsewhere, and back. `cli/backups/` does the work."""

from __future__ import annotations

import os
import signal
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Annotated

import typer

from zactor.cli.backups.checking import check_save
from zactor.cli.backups.restoring import restore_state
from zactor.cli.backups.saving import save_state
from zactor.cli.commands.topology import stopped_topology
from zactor.cli.common import DEFAULT_FILE, DirOption, TopologyOption, find_running, home_for
from zactor.errors import UserError
from zactor.home.folders import AlreadyRunning, NotRunning
from zactor.launchers.backup import places
from zactor.launchers.backup.archive import has_state, read_save
from zactor.live.commandline import hide_secrets_of_urls
from zactor.topology.model import Topology
from zactor.values.urls import is_misspelled_url, is_url

app = typer.Typer()


@app.command()
def save(
    folder: Annotated[
        str, typer.Argument(metavar="DIR|URL", help="A new folder, a URL of fsspec, or - for standard output.")
    ],
    topology: TopologyOption = None,
    home_folder: DirOption = None,
) -> None:
    """Save the state of all nodes, as of one moment.

    The save has every change that was answered before it. A running topology keeps running. For a stopped topology,
    name its file: -t FILE.

    A URL and standard output get one tar. After a URL that ends with /, the tar is named by topology and time.
    """
    hide_secrets_of_urls()
    target = _place(folder)
    try:
        home, lock = find_running(topology, home_folder)
    except NotRunning:
        stopped = stopped_topology(topology)
        if stopped is None:
            raise
        home = home_for(stopped, home_folder)
        if not (stopped.hosts or has_state(home)):
            raise UserError(f"{home.name} does not run, and has no state") from None
        lock = None
    about = stopped if lock is None else home.read_run(lock.run)
    assert about is not None, "the topology runs, or has a file"
    with _interruptible():
        save_state(target, about, home, is_running=lock is not None)


@app.command()
def restore(
    folder: Annotated[
        str, typer.Argument(metavar="DIR|URL", help="The folder, tar or URL of a save, or - for standard input.")
    ],
    topology: Annotated[
        str | None,
        typer.Option("-t", "--topology", metavar="FILE", help="The topology to restore; default: topology.yaml."),
    ] = None,
    yes: Annotated[bool, typer.Option("--yes", help="Do not ask before state is replaced.")] = False,
    home_folder: DirOption = None,
    check: Annotated[
        bool, typer.Option("--check", help="Only check the save, and that the topology's code opens its state.")
    ] = False,
    purges: Annotated[
        str | None, typer.Option("--purges", metavar="DIR|URL", help="A later save, whose listed purges are repeated.")
    ] = None,
) -> None:
    """Restore a save as the state of a stopped topology.

    The whole save is checked before anything is replaced. `up --hold` then starts the topology without its due work.
    """
    hide_secrets_of_urls()
    source = _place(folder)
    later = None if purges is None else _place(purges)
    if [source, later, topology].count(places.STANDARD) > 1:
        raise UserError("only one save, or the topology, can come from standard input; name a file for the others")
    if check:
        wanted = _topology_to_restore(topology) if topology else stopped_topology(None)
        with _interruptible(), places.as_folder(source, None) as unpacked:
            check_save(unpacked, wanted)
        return
    if source != places.STANDARD and not is_url(source) and (Path(source).is_dir() or not Path(source).exists()):
        read_save(Path(source))  # fails before the slow import of the topology's code
    wanted = _topology_to_restore(topology)
    home = home_for(wanted, home_folder)
    if (lock := home.running()) is not None:
        raise AlreadyRunning(home.name, lock)
    with _interruptible(), places.as_folder(source, home.folder) as unpacked:
        restore_state(unpacked, wanted, home, later, yes=yes)


@contextmanager
def _interruptible() -> Iterator[None]:
    """Let SIGTERM and SIGHUP act like Ctrl-C, so that the block removes its unfinished upload and its folders."""
    is_main = threading.current_thread() is threading.main_thread()
    numbers = [each for each in (signal.SIGTERM, signal.SIGHUP) if is_main and signal.getsignal(each) == signal.SIG_DFL]
    for number in numbers:
        signal.signal(number, signal.default_int_handler)
    try:
        yield
    finally:
        for number in numbers:
            signal.signal(number, signal.SIG_DFL)


def _place(given: str | os.PathLike[str]) -> str:
    """Return the place of a save as a text. Raises `UserError` for a URL that would be taken for a folder."""
    place = os.fspath(given)
    if not place:
        raise UserError("the place of the save is empty; name a folder, a URL or -")
    if is_misspelled_url(place):
        protocol, _, _ = place.partition(":")
        raise UserError(f"a URL begins with {protocol}://, and a folder of that name with ./{protocol}:")
    return place


def _topology_to_restore(file: str | None) -> Topology:
    wanted = stopped_topology(file)
    if wanted is None:
        raise UserError(f"there is no file {file or DEFAULT_FILE}; name the topology to restore with -t FILE")
    return wanted
