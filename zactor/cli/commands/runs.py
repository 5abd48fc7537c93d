"""`runs`: lists and removes the stored runs of a topology. Other commands find their run with the functions here."""

from __future__ import annotations

import contextlib
import shlex
import shutil
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Annotated

import msgspec
import typer

from zactor.cli.common import (
    DEFAULT_FILE,
    DirOption,
    JsonOption,
    TopologyOption,
    find_running,
    home_of_file,
    is_given,
    print_json,
    print_table,
    say,
)
from zactor.cli.parsing.flags import ONLY, Commands, TopologyFlags
from zactor.cli.parsing.selection import began_ns
from zactor.errors import UserError
from zactor.live.home.folders import REMOVED, Home, NotRunning, command_name
from zactor.recording.file import read
from zactor.topology.model import Topology
from zactor.units import format_duration, format_size

app = Commands()


class RunSummary(msgspec.Struct, frozen=True):
    """A run as `runs --json` shows it. Times are nanoseconds since 1970; `ended_ns` is the time of the last write."""

    run: str
    topology: str
    state: str
    began_ns: int
    ended_ns: int
    nodes: int
    size_bytes: int


@app.callback(invoke_without_command=True)
def runs(
    context: typer.Context,
    topology: TopologyOption = None,
    releases: Annotated[
        bool,
        typer.Option(
            "--releases", help="List the stored releases: the deployed versions of the code and the topology."
        ),
    ] = False,
    as_json: JsonOption = False,
    folder: DirOption = None,
) -> None:
    """List the stored runs or releases of a topology, oldest first, or remove runs."""
    if context.invoked_subcommand is not None:
        return
    home = home_of_run(topology, folder)
    if releases:
        from zactor.cli.deploys.listing import show_releases

        show_releases(home, as_json=as_json)
        return
    found = list(_summaries(home))
    if as_json:
        for about in found:
            print_json(msgspec.structs.asdict(about) | {"size": about.size_bytes})
    elif found:
        rows = [
            (
                each.run,
                time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(each.began_ns / 1e9)),
                format_duration(max(1, round((each.ended_ns - each.began_ns) / 1e9)) * 1_000_000_000),
                each.nodes,
                format_size(each.size_bytes),
                each.state,
            )
            for each in found
        ]
        print_table(("RUN", "BEGAN", "LASTED", "NODES", "SIZE", "STATE"), rows)
    else:
        say(f"{home.name} has not run yet, or its runs were removed")


@app.command()
def rm(
    run: Annotated[list[str], typer.Argument(metavar="RUN...", help="Ids of runs, or prefixes of ids.")],
    flags: TopologyFlags = ONLY,
) -> None:
    """Remove runs: their logs and recordings."""
    home = home_of_run(*flags)
    _remove(home, list(dict.fromkeys(_one_of(home, each) for each in run)))


@app.command()
def prune(
    keep: Annotated[
        int, typer.Option("--keep", metavar="N", min=0, help="Keep the latest N runs that have ended.")
    ] = 1,
    flags: TopologyFlags = ONLY,
) -> None:
    """Remove all runs but the latest."""
    home = home_of_run(*flags)
    lock = home.running()
    ended = [each for each in home.runs() if lock is None or each != lock.run]
    _remove(home, ended[:-keep] if keep else ended)


def _remove(home: Home, names: list[str]) -> None:
    lock = home.running()
    if lock is not None and lock.run in names:
        raise UserError(f"{lock.run} is still running; stop it with: {command_name()} down -t {home.name}")
    for name in names:
        try:
            shutil.rmtree(home.run_folder(name))
        except OSError as problem:
            raise UserError(f"{problem.filename} cannot be removed: {problem.strerror}") from None
        typer.echo(f"{name}: removed")
    if not names:
        say("there was nothing to remove")


def _summaries(home: Home) -> Iterator[RunSummary]:
    lock = home.running()
    for run in home.runs():
        files = [path.stat() for path in home.run_folder(run).iterdir() if path.is_file()]
        try:
            topology = home.read_run(run)
        except (OSError, msgspec.MsgspecError):
            name = home.name
            nodes = 0
            state = "never came up"
        else:
            name = topology.name
            nodes = sum(len(process.instances) for process in topology.processes)
            state = "running" if lock is not None and lock.run == run else "ended"
        yield RunSummary(
            run=run,
            topology=name,
            state=state,
            began_ns=began_ns(run),
            ended_ns=time.time_ns() if state == "running" else max((each.st_mtime_ns for each in files), default=0),
            nodes=nodes,
            size_bytes=sum(each.st_blocks * 512 for each in files),
        )


def home_of_run(topology: str | None, folder: Path | None) -> Home:
    """Return the home of the running topology, or else of the topology in the file of `-t` or `topology.yaml`."""
    try:
        return find_running(topology, folder)[0]
    except NotRunning:
        path = Path(topology or DEFAULT_FILE)
        if is_given(path):
            return home_of_file(path, folder)
        raise NotRunning("no topology is running; for one that has stopped, name its file with -t FILE") from None


def run_folder(topology: str | None, folder: Path | None, run: str, *, only_logs: bool = False) -> Path:
    """Return the folder of a run, after fetching its files from other hosts.

    `run` is its id, a prefix of the id, `latest`, or the folder itself.
    """
    return home_and_run(topology, folder, run, only_logs=only_logs)[1]


def home_and_run(
    topology: str | None, folder: Path | None, run: str, *, only_logs: bool = False
) -> tuple[Home | None, Path]:
    """Return the home and the folder of a run, as `run_folder` finds it. The home is None if `run` is a folder.

    The run's files on other hosts are fetched first; with `only_logs`, without the recordings.
    """
    if "/" in run or Path(run).is_dir():
        return None, _named_folder(Path(run))
    home = home_of_run(topology, folder)
    found = home.run_folder(_one_of(home, run))
    if (found / REMOVED).exists():
        say(
            f"the folder of the run {found.name} was removed while the topology was running. Only later logs remain, "
            "and the recordings of processes that started later"
        )
    fetch_hosts(home, found, only_logs=only_logs)
    return home, found


def trace_command(topology: str | None, folder: Path | None, run: str) -> str:
    """Return the command that traces a message of a run, with `{}` for the id."""
    flags = {"-t": topology, "--dir": folder, "-r": None if run == "latest" else run}
    words = (f" {flag} {shlex.quote(str(value))}" for flag, value in flags.items() if value is not None)
    return f"{command_name()} trace {{}}{''.join(words)}"


def running_home(home: Home | None, run: Path) -> Home | None:
    """Return `home` if the run in the folder `run` still goes on, and otherwise None."""
    if home is None:
        return None
    lock = home.running()
    return home if lock is not None and run == home.run_folder(lock.run) else None


def fetch_hosts(home: Home, run: Path, *, only_logs: bool) -> None:
    """Fetch a run's files from its other hosts, and warn of each host that does not answer."""
    try:
        topology = home.read_run(run.name)
    except FileNotFoundError:
        return
    if topology.hosts:
        from zactor.launchers.remote.fetch import fetch

        for host, because in fetch(topology, home.folder.parent, run, only_logs=only_logs).items():
            say(f"logs or recordings from host {host} may be missing: {because}")


def recordings_of(run: Path) -> list[Path]:
    """Return the paths of a run's recordings. Raises `UserError` if there are none."""
    paths = list(run.glob("*.rec"))
    if not paths:
        raise UserError(f"the run {run.name} has no recordings: all its nodes had `record: off`, or the disk was full")
    return paths


def nodes_of(run: Path) -> dict[str, str]:
    """Return the process of each instance of a run, such as `store/0`: by its topology, or else by its recordings."""
    try:
        topology = msgspec.json.decode((run / "run.json").read_bytes(), type=Topology)
    except FileNotFoundError:
        found: dict[str, str] = {}
        for path in sorted(run.glob("*.rec")):
            with contextlib.suppress(UserError):  # the commands that read a recording report its damage
                head = read(path, head_only=True).head
                found |= {instance["name"]: head[2] for instance in head[4]["instances"]}
        return found
    return {instance.name: process.name for process in topology.processes for instance in process.instances}


def _one_of(home: Home, run: str) -> str:
    known = home.runs()
    if not known:
        raise NotRunning(f"{home.name} has not run yet, or its runs were removed")
    fitting = known[-1:] if run == "latest" else [each for each in known if run and each.startswith(run)]
    if len(fitting) != 1:
        many = "several runs whose ids begin" if fitting else "no run whose id begins"
        raise UserError(f"the topology {home.name} has {many} with {run!r}; the runs are {', '.join(known)}")
    return fitting[0]


def _named_folder(path: Path) -> Path:
    if not (any(path.glob("*.jsonl")) or any(path.glob("*.rec"))):
        hint = (
            f". To create a run folder from a saved failure, simulate it: {command_name()} sim {path}"
            if path.suffix == ".json"
            else ""
        )
        raise UserError(f"{path} is not the folder of a run: it has no logs and no recordings{hint}")
    return path
