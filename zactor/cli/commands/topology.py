"""`up`, `down`, `ls`, `check` and `graph`: commands for a whole topology."""

from __future__ import annotations

import contextlib
import functools
import os
import shutil
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import msgspec
import typer

from zactor.cli.common import (
    DEFAULT_FILE,
    DEFAULT_TIMEOUT,
    FAILED,
    OK,
    STANDARD,
    DirOption,
    HttpOption,
    JsonOption,
    OutputOption,
    PublicMetricsOption,
    RecordOption,
    SetOption,
    StopTimeoutOption,
    TopologyOption,
    confirm,
    find_running,
    given_file,
    home_for,
    home_of_file,
    is_given,
    load_file,
    print_json,
    print_table,
    recorded,
    say,
    seconds,
    with_stops,
    write_out,
)
from zactor.cli.hash_seed import check_script_of_up
from zactor.errors import UserError
from zactor.live.home.discovery import require_files, running, where_rehearsal_is
from zactor.live.home.folders import (
    FolderRemoved,
    Home,
    LockFile,
    NotRunning,
    RemovedHome,
    Unreachable,
    command_name,
    make_folder,
)
from zactor.live.interpreter.collector import uncollected
from zactor.live.interpreter.time_limit import left_s, time_limit
from zactor.system.support import CAN_FORK, require_hosts
from zactor.topology.diagnostics import Diagnostic
from zactor.topology.graph import FORMATS
from zactor.topology.model import Topology, check_runs_live
from zactor.values.texts.phrases import counted, plural
from zactor.values.texts.text import shown

if TYPE_CHECKING:
    from zactor.cli.deploys.arguments import UpFlags
    from zactor.cli.watch.watcher import ProjectWatcher
    from zactor.deploys.planning.wanted import WantedRelease

app = typer.Typer()

DOWN_S = 10.0
"""Seconds for a launcher to end, in addition to the time that its processes may take to stop."""

FileArgument = Annotated[
    Path, typer.Argument(metavar="FILE", help="The topology, or a Python file with actors; - reads standard input.")
]


@app.command()
def up(
    file: FileArgument = DEFAULT_FILE,
    detach: Annotated[bool, typer.Option("-d", "--detach", help="Return when all nodes are ready.")] = False,
    watch: Annotated[
        bool,
        typer.Option("--watch", help="Check and deploy your files whenever you save one. The nodes keep their state."),
    ] = False,
    code: Annotated[
        bool, typer.Option("--code", help="Deploy: check and apply the file and all changed code together.")
    ] = False,
    back: Annotated[
        bool, typer.Option("--back", help="Roll back to the code and topology of the previous release.")
    ] = False,
    drop_field: Annotated[
        list[str] | None,
        typer.Option(
            metavar="CLASS.FIELD",
            help="Discard the stored values of this field, which the code lacks; repeatable.",
        ),
    ] = None,
    accepted: Annotated[
        bool,
        typer.Option("--accepted", help="Start the code and topology that ran last, instead of your current files."),
    ] = False,
    inline: Annotated[bool, typer.Option("--inline", help="Run all nodes in this process, for a debugger.")] = False,
    record: RecordOption = None,
    set_: SetOption = None,
    http: HttpOption = None,
    metrics: Annotated[
        int | None,
        typer.Option(
            "--metrics", metavar="PORT", min=1, max=65535, help="Serve counters for Prometheus on 127.0.0.1:PORT."
        ),
    ] = None,
    is_public: PublicMetricsOption = False,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Only show what would be done.")] = False,
    take: Annotated[
        bool, typer.Option("--take", help="Take over the processes on the hosts from another launcher.")
    ] = False,
    yes: Annotated[
        bool,
        typer.Option(
            "--yes",
            help="Confirm that a lower retention may erase stored workflow runs. With --take: also apply the file's "
            "changes, or start the topology if it is not running.",
        ),
    ] = False,
    pods: Annotated[bool, typer.Option("--pods", help="With --take: run as the launcher pod in Kubernetes.")] = False,
    discard_state: Annotated[
        list[str] | None,
        typer.Option(metavar="NODE", help="Delete this node's state, to start it empty or to remove it; repeatable."),
    ] = None,
    adopt_state: Annotated[
        list[str] | None,
        typer.Option(
            metavar="NODE",
            help="Start this node with the state that it has now, even if `up` would refuse that state; repeatable.",
        ),
    ] = None,
    timeout: StopTimeoutOption = None,
    folder: DirOption = None,
    hold: Annotated[
        bool,
        typer.Option(
            "--hold", help="Start paused: pending work, non-durable actors and web apps wait until `hold release`."
        ),
    ] = False,
    quiet: Annotated[bool, typer.Option("-q", "--quiet", help="Do not show what actors print, log and raise.")] = False,
) -> None:
    """Start a topology, or apply the file's changes if it is running.

    The topology stays up until Ctrl-C or `down`. If it runs already, the file's changes are shown and applied: added
    nodes start, removed nodes stop and keep their state, and changed nodes restart. All others keep running.

    `up counter.py` runs each actor class of that file as a node, and `up counter.py:Counter` runs one.

    Without `--code`, changed code is loaded only for workflows. `--watch` does what `--code` does, whenever you save a
    Python file, the topology or an env_file.

    `--back` and `--accepted` run a stored release, and `runs --releases` lists these releases. A stored release keeps
    its settings. Secrets are the exception: they are read again from their sources, and `--set` can change them.
    """
    if pods:
        from zactor.cli.pods import run_launcher

        run_launcher(file)
        return
    with uncollected():
        from zactor.cli.deploys import arguments
        from zactor.cli.launch import part, run_up
        from zactor.deploys.planning.wanted import of_store
        from zactor.launchers.forkserver import ForkServer
        from zactor.launchers.state.memory import Consent

    startup_s = seconds(timeout or DEFAULT_TIMEOUT)
    began_s = time.monotonic()
    limit_s = None if timeout is None else startup_s
    consent = Consent(tuple(discard_state or ()), tuple(adopt_state or ()))
    is_piped = file == STANDARD or any("=@-" in word for word in (*(set_ or ()), os.environ.get("ZACTOR_SET", "")))
    if watch and (detach or inline or dry_run):
        raise UserError(
            "--watch cannot be used with -d, --inline or --dry-run, because --watch must stay in the foreground and "
            "restart processes when files change"
        )
    if watch and is_piped:
        raise UserError(
            "--watch cannot reread standard input when it reloads. Give the topology and each --set value as a file, "
            "not as `-` or `@-`"
        )
    dropped = tuple(drop_field or ())
    arguments.check_flags(
        code=code, watch=watch, back=back, accepted=accepted, inline=inline, take=take, dropped=dropped
    )
    has_fork_server = CAN_FORK and not inline and not dry_run
    if has_fork_server:
        check_script_of_up()
    began_ns = time.time_ns()
    apart = part(reads_input=is_piped) if detach and not dry_run else None
    if isinstance(apart, int):
        raise typer.Exit(apart)
    # The fork server does its imports while this process reads the topology.
    prepared = ForkServer.spawned() if has_fork_server else None
    with contextlib.nullcontext() if inline else uncollected():
        kept_in = arguments.home_with_releases(file, folder, set_ or ()) if back or accepted else None
        wanted = None if kept_in is None else of_store(kept_in, set_ or (), say, goes_back=back)
        wanted = wanted or arguments.of_files(
            given_file(file, set_ or (), http), began_ns, inline=inline, limit_s=limit_s
        )
    if wanted.topology.hosts and not inline and not dry_run:
        require_hosts()
    check_runs_live(wanted.topology)
    _check_libraries(wanted.topology, is_inline=inline, is_watched=watch)
    for with_one_code in wanted.by_code():
        check_file_on_hosts(with_one_code)
    wanted.topology = msgspec.structs.replace(
        recorded(wanted.topology, record), metrics=metrics, has_public_metrics=is_public
    )
    wanted.discarded = consent.discard
    home = kept_in if kept_in is not None and wanted.is_kept else home_for(wanted.topology, folder)
    home.check_not_removed()
    home.patience_s = startup_s
    lock = home.running()
    watcher = None
    if watch:
        from zactor.cli.watch.watcher import ProjectWatcher
        from zactor.deploys.watch.orders import ReloadOrder

        order = ReloadOrder(str(file), home.name, str(home.folder), tuple(set_ or ()), record, timeout, http_port=http)
        watcher = ProjectWatcher(order, wanted.topology, began_ns, is_quiet=quiet)
    flags = arguments.UpFlags(
        file, consent, dropped, startup_s, limit_s, began_s, is_whole=code or watch, is_dry=dry_run, yes=yes, hold=hold
    )
    launch = functools.partial(
        run_up, home=home, prepared=prepared, apart=apart, consent=consent, watcher=watcher, is_quiet=quiet
    )
    with wanted.advising():
        if take:
            raise typer.Exit(_take_over(wanted, home, flags, launch))
        if lock is None:
            raise typer.Exit(_start(wanted, home, flags, launch))
        raise typer.Exit(_change(wanted, home, lock, flags, watcher))


def _take_over(wanted: WantedRelease, home: Home, flags: UpFlags, launch: Callable[..., int]) -> int:
    """Carry out `up --take`, and return the exit code."""
    from zactor.deploys.planning.starting import after_takeover, check_stored, prepare_launch
    from zactor.launchers.remote.takeover import find_left

    release = prepare_launch(home, wanted, flags.dropped, flags.consent, say)
    topology = wanted.topology
    left = find_left(topology, home, say, may_start=flags.yes)
    if flags.yes and (left is None or left.changes):
        check_stored(home, wanted, flags.consent, flags.dropped, say, may_erase=True)
    if left is not None:
        wanted.topology = after_takeover(topology, left.topology, left.changes)
        wanted.end_consents()
        topology = wanted.topology
        if topology.metrics not in (None, left.topology.metrics):
            say(f"--metrics has no effect, since {topology.name} is taken over without a restart; bring it down first")
    return launch(topology, startup_s=flags.startup_s, left=left, yes=flags.yes, release=release)


def _start(wanted: WantedRelease, home: Home, flags: UpFlags, launch: Callable[..., int]) -> int:
    """Carry out `up` for a topology that is down, and return the exit code."""
    from zactor.deploys.planning.starting import check_stored, prepare_launch
    from zactor.launchers.prometheus import bound

    release = prepare_launch(home, wanted, flags.dropped, flags.consent, say)
    topology = wanted.topology
    check_stored(home, wanted, flags.consent, flags.dropped, say, may_erase=flags.yes)
    if flags.hold:
        _begin_hold(topology, home, None, is_dry=flags.is_dry)
    if flags.is_dry:
        from zactor.cli.deploys.plain import show_changes

        with time_limit(flags.limit_s, "nothing was changed", flags.began_s):
            return show_changes(wanted, home, None, flags.startup_s, consent=flags.consent, may_erase=flags.yes)
    if topology.metrics is not None:
        bound(topology.metrics).close()  # fail before any process starts, if the port is taken
    startup_s = flags.startup_s if flags.limit_s is None else left_s(flags.limit_s, flags.began_s)
    return launch(topology, startup_s=startup_s, release=release)


def _change(wanted: WantedRelease, home: Home, lock: LockFile, flags: UpFlags, watcher: ProjectWatcher | None) -> int:
    """Carry out `up` for a running topology, and return the exit code."""
    from zactor.cli.deploys.deploying import change

    topology = wanted.topology
    require_files(home, lock)
    if flags.hold:
        _begin_hold(topology, home, lock, is_dry=flags.is_dry)
    if topology.metrics is not None and not flags.is_dry:
        raise UserError(f"--metrics works only at startup, but {topology.name} is running already; bring it down first")
    timeout_s = flags.startup_s
    if flags.limit_s is None and (before := home.topology_of(lock)) is not None:
        timeout_s = with_stops(timeout_s, before)
    code = OK
    if watcher is None or flags.consent.discard or flags.consent.adopt:  # else the watch deploys the files itself
        with time_limit(flags.limit_s, "nothing was changed", flags.began_s):
            code = change(wanted, home, lock, timeout_s, flags)
    return code if watcher is None else watcher.accompany(home, lock.run)


def _begin_hold(topology: Topology, home: Home, lock: LockFile | None, *, is_dry: bool) -> None:
    """Mark a topology as held for its next start. Raises `UserError` if it runs freely, or if nothing would run."""
    from zactor.launchers.backup.hold import can_be_held, is_held, note_hold

    if lock is not None and not is_held(home):
        raise UserError(f"--hold works only at startup, but {topology.name} is running already; bring it down first")
    if not can_be_held(topology):
        raise UserError(
            "nothing would run: --hold starts only durable nodes and zactor's own services, and the topology "
            f"{topology.name} has neither; leave out --hold"
        )
    if lock is None and not is_dry:
        note_hold(home, is_on=True)


@app.command()
def down(
    topology: TopologyOption = None,
    delete_state: Annotated[bool, typer.Option("--delete-state", help="Also delete the state of its nodes.")] = False,
    yes: Annotated[bool, typer.Option("--yes", help="Do not ask for confirmation.")] = False,
    folder: DirOption = None,
) -> None:
    """Stop a running topology.

    If a program has launched the topology, that program keeps running.
    """
    try:
        home, lock = find_running(topology, folder, needs_files=False)
    except NotRunning:
        path = Path(topology or DEFAULT_FILE)
        if not delete_state or not is_given(path):
            raise
        home_found = home_of_file(path, folder)
        if (other := home_found.running()) is not None:
            same = (
                f"the running topology was started from {shown(Path(other.file))}, not from {path}, but both have the "
                "same name and state folder"
            )
            raise UserError(
                f"nothing was done: {same}. To delete the state of the running topology, name it with -t"
            ) from None
        confirm_removal(home_found, yes=yes)
        _delete_state(home_found)
        return
    if delete_state:
        confirm_removal(home, yes=yes)
    on_hosts = _with_hosts(home, lock)
    if on_hosts is not None and (lock.is_hand or delete_state):
        _end_on_hosts(on_hosts, home, lock, delete_state)
        return
    away = _away(home, lock)
    patience_s = _patience_s(home.topology_of(lock))
    if not _stopped(home, lock, patience_s):
        say(f"{home.name} (pid {lock.pid}) is still running after {patience_s:g} s; to stop it, call: kill {lock.pid}")
        raise typer.Exit(FAILED)
    typer.echo(f"{home.name}: stopped")
    has_lost_work = _say_cut_short(home, lock)
    if delete_state:
        _delete_state(home)
    _say_away(away)
    if has_lost_work:
        raise typer.Exit(FAILED)


def _patience_s(topology: Topology | None) -> float:
    """Return the seconds that `down` waits for the end of a topology."""
    from zactor.topology.stopping import stop_seconds

    return DOWN_S + (0.0 if topology is None else stop_seconds(topology.processes))


def _say_cut_short(home: Home, lock: LockFile) -> bool:
    """Report the nodes of a run that did not stop in time. Return whether any has given up work."""
    from zactor.launchers.process_state import STOPPED_FILE, RequestOutcome

    try:
        outcome = msgspec.json.decode((home.run_folder(lock.run) / STOPPED_FILE).read_bytes(), type=RequestOutcome)
    except FileNotFoundError:
        return False
    for node, because in outcome.cut_short.items():
        say(f"{node}: {because}")
    return bool(outcome.given_up())


class _BookHosts(msgspec.Struct):
    """The only field of the address book that `down` and `ls` need. The module of `Book` is slow to import."""

    away: dict[str, str] = {}


def _with_hosts(home: Home, lock: LockFile) -> Topology | None:
    """Return the running topology if it has hosts, and otherwise None."""
    found = home.topology_of(lock)
    return found if found is not None and found.hosts else None


def _end_on_hosts(topology: Topology, home: Home, lock: LockFile, delete_state: bool) -> None:
    """Stop a topology on all its hosts, even without its launcher. A living launcher learns that it was replaced."""
    from zactor.launchers.remote.takeover import end_all
    from zactor.launchers.state.memory import forget

    away = end_all(topology, home, say, forget=delete_state)
    _wait_until_released(home, lock, _patience_s(topology))
    if delete_state:
        forget(home)
    typer.echo(f"{home.name}: stopped{', and its state removed' if delete_state else ''}")
    has_lost_work = _say_cut_short(home, lock)
    _say_away(away, "; repeat this command when the host is back")
    if has_lost_work:
        raise typer.Exit(FAILED)


def _away(home: Home, lock: LockFile) -> dict[str, str]:
    """Return the reason for each host of a running topology that does not answer the launcher."""
    with contextlib.suppress(OSError, msgspec.MsgspecError):
        return msgspec.json.decode((home.run_folder(lock.run) / "book.json").read_bytes(), type=_BookHosts).away
    return {}


def _say_away(away: dict[str, str], hint: str = ": its processes are stopped when it answers again") -> None:
    for host, because in away.items():
        say(f"host {host} does not answer ({because}){hint}")
    if away:
        raise typer.Exit(FAILED)


def _stopped(home: Home, lock: LockFile, patience_s: float) -> bool:
    """Stop a launcher, and wait until it has released its lock and ended. Returns False if that is late.

    A program that has launched the topology keeps running, so only its lock is awaited.
    """
    with uncollected():
        from zactor.launchers.control import ask_down

    launcher = None
    try:
        launcher = ask_down(home)
    except Unreachable as problem:  # the launcher may be stopping already, or hang
        if lock.is_program and home.running() is not None:
            raise Unreachable(
                f"{problem}. The topology runs inside the program with pid {lock.pid}: stop that program to end the "
                "topology"
            ) from None
    if not _wait_until_released(home, lock, patience_s):
        return False
    if launcher is not None:
        # A launcher with hosts may still wait for a host that is away.
        if not lock.is_program and _with_hosts(home, lock) is None:
            launcher.wait(DOWN_S)
        launcher.close()
    return True


def _wait_until_released(home: Home, lock: LockFile, patience_s: float) -> bool:
    """Wait until no launcher holds a topology's lock. Returns False after `patience_s` without progress."""
    from zactor.cli.output.stop_progress import StopProgress

    progress = StopProgress(home, lock)
    deadline_s = time.monotonic() + patience_s
    while home.running() is not None:
        if progress.look():
            deadline_s = time.monotonic() + patience_s
        if time.monotonic() > deadline_s:
            return False
        time.sleep(0.01)
    return True


def stopped_topology(topology: str | None) -> Topology | None:
    """Load the topology in the file of `-t`, by default `topology.yaml`. Returns None if there is no such file."""
    path = Path(topology or DEFAULT_FILE)
    return load_file(path) if is_given(path) else None


def confirm_removal(home: Home, *, yes: bool) -> None:
    """Ask the user whether a topology's state may be removed, unless `yes`. Exit with 1 if the user declines.

    Raises `UserError` without a terminal.
    """
    if not yes:
        state = shown(home.state)
        confirm(
            f"Remove {state} for good?",
            f"removing {state} needs --yes, since there is no terminal to ask for confirmation",
        )


def _delete_state(home: Home) -> None:
    from zactor.launchers.state.custodian import erase_on_hosts
    from zactor.launchers.state.memory import forget
    from zactor.live.home.scratch import remove_abandoned
    from zactor.storage.atomic import write_whole
    from zactor.storage.statefolder import REHEARSAL

    erase_on_hosts(home)
    if not (home.state.exists() or home.restored.exists()):
        remove_abandoned(home.folder)
        forget(home)
        typer.echo(f"{home.name}: there is no state")
        return
    try:
        with home.at_rest("being removed"):
            is_rehearsal = home.is_rehearsal
            forget(home)
            shutil.rmtree(home.state)
            if is_rehearsal:  # else its next start would take the clients of the real topology
                make_folder(home.state)
                write_whole(home.state / REHEARSAL, b"")
    except OSError as problem:
        raise UserError(f"{problem.filename} cannot be removed: {problem.strerror}") from None
    typer.echo(f"{home.name}: state removed")


@app.command()
def ls(as_json: JsonOption = False) -> None:
    """List the running topologies."""
    found = running()
    rows = [(home.name, lock.run, lock.pid, shown(Path(lock.file))) for home, lock in found]
    if as_json:
        for name, run, pid, file in rows:
            print_json({"topology": name, "run": run, "pid": pid, "file": file})
    elif rows:
        print_table(("TOPOLOGY", "RUN", "PID", "FILE"), rows)
    else:
        say(f"nothing is running; start a topology with: {command_name()} up FILE")
    for home, lock in found:
        if isinstance(home, RemovedHome):
            say(str(FolderRemoved(home.folder, lock)))
        if lock.is_rehearsal:
            say(where_rehearsal_is(home))
        for host, because in _away(home, lock).items():
            say(f"{home.name}: host {host} does not answer ({because})")


@app.command()
def check(
    file: FileArgument = DEFAULT_FILE,
    determinism: Annotated[
        bool, typer.Option("--determinism", help="Also find direct use of clocks, randomness, threads and files.")
    ] = False,
) -> None:
    """Check a topology, and report all its errors at once.

    For a topology with hosts, it also names the hosts whose loss would stop a node.

    Like `up`, `restart`, `graph`, `export` and `kinds`, it imports your files and plugins in a temporary process. The
    output of that process is discarded. At the end it is killed with all its children, and its exit handlers do not
    run. All files share that process. So if a file fails to import, it is tried again without the modules and
    environment variables that the other files have left behind.

    A Python socket that binds a fixed port during the import gets a free port on 127.0.0.1, since the running node may
    hold that port. If a C library fails to bind a port, the import is tried again in a separate network namespace,
    where the system allows that.

    `sim`, `chaos` and `replay` import your files themselves, with free ports and with their output hidden.
    `up --inline` and `zactor.launch` import them as any program does. `ps`, `logs`, `trace`, `down` and `stop` import
    nothing. Neither do `ask` and `send`, unless you address a balancer and none of its workers can be reached. They
    then use a temporary process.
    """
    from zactor.topology.costs import costs, differences, without_effect

    topology = load_file(file)
    check_file_on_hosts(topology)
    if determinism:
        _check_determinism(topology)
    for line in (*costs(topology), *differences(topology), *without_effect(topology)):
        typer.echo(line)
    nodes = f"{len(topology.instances)} {plural(len(topology.instances), 'node')}"
    processes = f"{len(topology.processes)} {plural(len(topology.processes), 'process', 'processes')}"
    hosts = f" on {counted(len(topology.hosts), 'host')}" if topology.hosts else ""
    has_replicas = any(len(node.instances()) > 1 for node in topology.nodes.values())
    replicas = ", counting each replica" if has_replicas else ""
    typer.echo(f"{topology.name}: ok, {nodes} in {processes}{hosts}{replicas}")


@app.command()
def graph(
    file: FileArgument = DEFAULT_FILE,
    form: Annotated[str, typer.Option("--format", metavar="FORMAT", help=f"One of {', '.join(FORMATS)}.")] = next(
        iter(FORMATS)
    ),
    output: OutputOption = None,
) -> None:
    """Draw a topology: its nodes and the links between them."""
    if form not in FORMATS:
        raise UserError(f"--format takes {', '.join(FORMATS)}, not {form!r}")
    write_out(FORMATS[form](load_file(file)), output)


def _check_libraries(topology: Topology, *, is_inline: bool, is_watched: bool) -> None:
    """Raise `UserError` if a library that the topology needs is missing or too old on this computer."""
    from zactor.topology.plugins.libraries import EXTRA_OF_KIND, require_libraries

    require_libraries(topology.name, modules=("zmq", "watchfiles") if is_watched else ("zmq",))
    for node in topology.nodes.values():
        if node.kind in EXTRA_OF_KIND and (is_inline or not topology.hosts):
            require_libraries(node.name, EXTRA_OF_KIND[node.kind])
    if is_inline or not topology.hosts:
        from zactor.live.output.telemetry import missing_sdk

        warnings = [missing_sdk(topology.name, each.environment) for each in topology.processes]
        if warning := next(filter(None, warnings), ""):
            say(warning)


def check_file_on_hosts(topology: Topology) -> None:
    """Raise `UserError` that lists the files which another host would lack, and warn of the doubtful files."""
    if topology.hosts:
        from zactor.launchers.remote.shipping import check_hosts

        for warning in check_hosts(topology):
            say(warning)


def _check_determinism(topology: Topology) -> None:
    """Print each place where a kind reads clocks, randomness or files past its context. Exit with 1 if there is any."""
    from zactor.topology.plugins.apart import apart

    found = apart(_escapes, topology)
    for each in found:
        sys.stderr.write(f"{msgspec.structs.replace(each, file=shown(Path(each.file)))}\n")
    if found:
        say(f"{counted(len(found), 'escape')} in the kinds of {shown(Path(topology.file))}")
        raise typer.Exit(FAILED)


def _escapes(topology: Topology) -> list[Diagnostic]:
    from zactor.sim.guards.determinism import escapes_of
    from zactor.topology.instances import kinds_in

    kinds_in(topology.processes)
    return escapes_of(topology)
