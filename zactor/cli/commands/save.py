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
from zactor.cli.common import DEFAULT_FILE, DirOption, TopologyOption, find_running, home_for, say
from zactor.cli.parsing.invocation import CURRENT
from zactor.deploys.releases.store import ReleaseStore
from zactor.errors import UserError
from zactor.launchers.backup import places
from zactor.launchers.backup.archive import has_state, read_save
from zactor.launchers.state.memory import MEMORY
from zactor.live.home.folders import AlreadyRunning, Home, NotRunning
from zactor.live.interpreter.commandline import hide_secrets_of_urls
from zactor.topology.hosts import off_hosts
from zactor.topology.model import Topology
from zactor.topology.values import is_name
from zactor.values.secrets.urls import is_misspelled_url, is_url
from zactor.values.texts.text import shown

app = typer.Typer()


@app.command()
def save(
    folder: Annotated[
        str,
        typer.Argument(
            metavar="DIR|URL", help="Where to write the backup: a new folder, an fsspec URL, or - for standard output."
        ),
    ],
    topology: TopologyOption = None,
    home_folder: DirOption = None,
) -> None:
    """Back up the state of all nodes, as a consistent snapshot.

    The backup has every change that was acknowledged before the backup began. A running topology keeps running. For a
    stopped topology, name its file, or its name and its folder: -t NAME --dir .zactor.

    If state that a restore would need is missing or damaged, the backup is marked as failed, and the exit code is 1.

    To a URL or to standard output, the backup is written as one tar file. If the URL ends with /, the file is named
    after the topology and the time.
    """
    hide_secrets_of_urls()
    target = _place(folder)
    try:
        home, lock = find_running(topology, home_folder)
    except NotRunning:
        stopped = _last_accepted(topology, home_folder) or stopped_topology(topology)
        if stopped is None:
            raise
        home = home_for(stopped, home_folder)
        if not (stopped.hosts or has_state(home)):
            raise UserError(f"{home.name} is not running, and has no state to save") from None
        lock = None
    about = stopped if lock is None else home.read_run(lock.run)
    assert about is not None, "the topology runs, or has a file"
    with _interruptible():
        save_state(target, about, home, is_running=lock is not None)


@app.command()
def restore(
    folder: Annotated[
        str, typer.Argument(metavar="DIR|URL", help="The backup: a folder, a tar file, a URL, or - for standard input.")
    ],
    topology: Annotated[
        str | None,
        typer.Option("-t", "--topology", metavar="FILE", help="The topology to restore; default: topology.yaml."),
    ] = None,
    yes: Annotated[bool, typer.Option("--yes", help="Do not ask before state is replaced.")] = False,
    home_folder: DirOption = None,
    check: Annotated[
        bool,
        typer.Option(
            "--check",
            help="Restore nothing; only check that the backup is intact and that the topology's code can read it.",
        ),
    ] = False,
    purges: Annotated[
        str | None,
        typer.Option(
            "--purges",
            metavar="DIR|URL",
            help="A later backup. The purges that it lists are repeated, so that purged data does not come back.",
        ),
    ] = None,
    rehearsal: Annotated[
        bool,
        typer.Option(
            "--rehearsal",
            help="Restore into --dir as a test, which does not use the clients, hosts or ports of the real topology.",
        ),
    ] = False,
    discard_state: Annotated[
        list[str] | None,
        typer.Option(
            metavar="NODE",
            help="Accept that restoring the backup of another topology deletes this node's state; repeatable.",
        ),
    ] = None,
) -> None:
    """Restore the state of a stopped topology from a backup that `save` has written.

    The whole backup is checked before anything is replaced. Afterwards, `up --hold` starts the topology with its
    pending work paused, so that you can inspect the state first.

    The command tells you if the backup is marked as failed or comes from another topology, and lists each node that
    will be empty.

    A rehearsal is a test of a restore. Other commands find it only if you give them its `--dir`. All its nodes run on
    this computer, even if the file names hosts. Each fixed address is replaced by a free port on 127.0.0.1, except for
    ports that a C library opens itself. Your code's calls to outside systems are still real, so a rehearsal always
    starts held. Do not release it.
    """
    hide_secrets_of_urls()
    source = _place(folder)
    later = None if purges is None else _place(purges)
    if [source, later, topology].count(places.STANDARD) > 1:
        raise UserError(
            "only one input (a backup or the topology) can come from standard input; name a file for the others"
        )
    if check:
        wanted = _topology_to_restore(topology) if topology else stopped_topology(None)
        with _interruptible(), places.as_folder(source, None, say) as unpacked:
            check_save(unpacked, wanted, later)
        return
    if source != places.STANDARD and not is_url(source) and (Path(source).is_dir() or not Path(source).exists()):
        read_save(Path(source))  # fails before the slow import of the topology's code
    wanted = _topology_to_restore(topology)
    home = home_for(wanted, home_folder)
    if (lock := home.running()) is not None:
        raise AlreadyRunning(home.name, lock)
    if rehearsal:
        _check_place_of_rehearsal(wanted, home, home_folder)
        wanted = off_hosts(wanted)
    else:
        _check_real_place(wanted, home)
    with _interruptible(), places.as_folder(source, home.folder, say) as unpacked:
        real = _usual_home(wanted) if rehearsal else None
        restore_state(unpacked, wanted, home, later, yes=yes, discard=discard_state or (), real=real)


def _usual_home(topology: Topology) -> Home:
    return home_for(topology, Path(topology.folder, ".zactor"))


def _check_place_of_rehearsal(wanted: Topology, home: Home, folder: Path | None) -> None:
    """Raise `UserError` unless a home is new, or that of an earlier rehearsal."""
    fix = "name a new folder, such as --dir drill"
    if folder is None or home.folder == _usual_home(wanted).folder:
        raise UserError(
            "nothing was restored: --rehearsal needs a folder of its own, so that this test restore cannot overwrite "
            f"real state; {fix}"
        )
    if not home.is_rehearsal and (has_state(home) or (home.folder / MEMORY).exists()):
        raise UserError(
            f"nothing was restored: {shown(home.folder)} already holds the topology {home.name}, and --rehearsal (a "
            f"test restore) must not overwrite real state; {fix}"
        )


def _check_real_place(wanted: Topology, home: Home) -> None:
    """Raise `UserError` for the home of a rehearsal. Warn if the user may have meant a rehearsal."""
    if home.is_rehearsal:
        raise UserError(
            f"nothing was restored: {shown(home.folder)} contains the state of a rehearsal (a test restore); add "
            "--rehearsal to test again, or delete that folder before a real restore"
        )
    usual = _usual_home(wanted).folder
    if home.folder != usual and (CURRENT.get().value("--dir") or usual.exists()):
        say(
            f"the restored {home.name} will use the real clients, hosts and ports of that name; to only test the "
            "backup, add --rehearsal"
        )


def _last_accepted(name: str | None, folder: Path | None) -> Topology | None:
    """Return the topology that has last run under a name in a folder, or None. No file and no secret is read."""
    if name is None or folder is None or not is_name(name):
        return None
    return ReleaseStore(Home(folder / name, name), say).accepted()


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
        raise UserError("the path of the backup is empty; name a folder, a URL or -")
    if is_misspelled_url(place):
        protocol, _, _ = place.partition(":")
        raise UserError(
            f"the path looks like a mistyped URL; "
            f"write {protocol}:// to begin a URL, or ./{protocol}: for a folder of that name"
        )
    return place


def _topology_to_restore(file: str | None) -> Topology:
    wanted = stopped_topology(file)
    if wanted is None:
        raise UserError(f"there is no file {file or DEFAULT_FILE}; name the topology to restore with -t FILE")
    return wanted
