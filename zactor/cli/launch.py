"""Runs the launcher for `up`: starts the topology, prints its progress, and waits until it is down again.

The first Ctrl-C or SIGTERM stops all nodes in order, and the second kills them. With `-d` the launcher is a process of
its own, which writes to the terminal until all nodes are ready.
"""

from __future__ import annotations

import asyncio
import contextlib
import gc
import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from zactor.cli.common import FAILED, INTERRUPTED, OK, catch_signals, say
from zactor.deploys.releases.running import LaunchRelease
from zactor.deploys.rollout.changes import NodeChange
from zactor.errors import UserError
from zactor.launchers.forkserver import ForkServer
from zactor.launchers.launcher import Launcher, occupied
from zactor.launchers.processes import StartFailed
from zactor.launchers.prometheus import LOOPBACK, PATH, while_serving
from zactor.launchers.remote.engine import ALONE_S
from zactor.launchers.remote.takeover import OrphanedRun
from zactor.launchers.run import Run
from zactor.launchers.state.memory import NO_CONSENT, Consent
from zactor.launchers.systemd import notify
from zactor.launchers.terminal.node_output import showing_output
from zactor.launchers.terminal.writer import TerminalWriter
from zactor.live.home.folders import Home, command_name
from zactor.live.interpreter.arguments import taken_arguments
from zactor.live.interpreter.breakpoints import go_on_at_breakpoints
from zactor.live.interpreter.commandline import hide_overrides
from zactor.live.interpreter.time_limit import SPARE_S
from zactor.live.loop import NodeLoop
from zactor.live.output import stdout
from zactor.live.process import calm_allocator
from zactor.system.support import CAN_FORK
from zactor.system.terminal import is_terminal
from zactor.topology.model import Topology
from zactor.topology.placement import is_inline
from zactor.values.texts.phrases import plural
from zactor.values.texts.text import harmless, shown

if TYPE_CHECKING:
    from zactor.cli.watch.watcher import ProjectWatcher

_ORDER = "ZACTOR_DETACHED"
"""The variable that passes the arguments to a spawned launcher. On its command line, all users could read them."""

_SPAWNED = f"""
import json, os, sys
from zactor.cli import launch, main
waiting, sys.argv = json.loads(os.environ.pop("{_ORDER}"))
launch.DetachedLauncher.spawned = launch.DetachedLauncher(waiting)
main.command()
"""
"""The program of a spawned launcher. It runs the command from the start, and `part` then starts no further process."""

_writer: TerminalWriter | None = None


class DetachedLauncher:
    """The detached launcher of `up -d`. The command waits on a pipe until this process calls `ready`."""

    spawned: DetachedLauncher | None = None

    def __init__(self, waiting: int) -> None:
        os.set_inheritable(waiting, False)
        self._waiting = waiting

    def ready(self, log: Path, code: int = OK) -> None:
        """Let the waiting command exit with `code`, and send this process's output to `log` from now on."""
        with open(log, "ab", opener=partial(os.open, mode=0o600)) as file:
            for stream in (1, 2):
                os.dup2(file.fileno(), stream)
        _give_up_input()
        stdout.nobody_reads()
        os.write(self._waiting, bytes([code]))
        os.close(self._waiting)


def part(*, reads_input: bool = False) -> DetachedLauncher | int:
    """Detach the launcher. Returns a `DetachedLauncher` in the new process, and the exit code in the command.

    With `reads_input`, the new process keeps standard input until it is ready. The caller must not have read any input.
    """
    apart = DetachedLauncher.spawned or _start_launcher()
    if isinstance(apart, DetachedLauncher) and not reads_input:
        _give_up_input()
    return apart


def _give_up_input() -> None:
    with open(os.devnull) as nothing:
        os.dup2(nothing.fileno(), 0)


def _spawn(waiting: int) -> int:
    """Start this command again in a new session, with the same open files. Returns the new process's pid."""
    os.set_inheritable(waiting, True)
    environment = os.environ | {_ORDER: json.dumps((waiting, [*sys.argv, *taken_arguments]))}
    command = [sys.executable, "-P", "-c", _SPAWNED]
    process = subprocess.Popen(command, env=environment, close_fds=False, start_new_session=True)  # noqa: S603
    process.returncode = 0  # else `Popen` would also wait for the process
    return process.pid


def _start_launcher() -> DetachedLauncher | int:
    hide_overrides()  # this command waits, and the launcher keeps its arguments
    reading, writing = os.pipe()
    child = os.fork() if CAN_FORK else _spawn(writing)
    if child == 0:
        os.close(reading)
        os.setsid()
        return DetachedLauncher(writing)
    os.close(writing)
    while True:
        try:
            if code := os.read(reading, 1):
                return code[0]
            return os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
        except KeyboardInterrupt:  # the launcher has left the terminal, so Ctrl-C does not reach it
            os.kill(child, signal.SIGINT)


def run_up(
    topology: Topology,
    home: Home,
    prepared: ForkServer | None,
    apart: DetachedLauncher | None,
    startup_s: float,
    left: OrphanedRun | None = None,
    *,
    yes: bool = False,
    consent: Consent = NO_CONSENT,
    watcher: ProjectWatcher | None = None,
    release: LaunchRelease | None = None,
    is_quiet: bool = False,
) -> int:
    """Start a topology, wait until it is down again, and return the exit code.

    `left` is a run to take over from a lost launcher. With `yes`, that run is then changed to `topology`.
    """
    hide_overrides()
    wanted = topology if yes else None  # with `--take --yes`
    if left is not None:
        topology = left.topology
    with occupied(home, topology, run="" if left is None else left.run) as run:
        announce(f"{topology.name}: run {run}")
        announce(f"  state  {shown(home.state)}")
        announce(f"  logs   {shown(home.run_folder(run))}")
        if home.is_rehearsal:
            announce("  a rehearsal: on this computer, with free ports, and found only by its --dir")
        if topology.metrics is not None:
            announce(f"  metrics  http://{LOOPBACK}:{topology.metrics}{PATH}")
        if topology.hosts and apart is None:
            announce(f"  hosts  {', '.join(topology.hosts)}; their processes stop {ALONE_S:g} s after this launcher")
        work = partial(_serve, topology, home, run, startup_s, prepared, apart, left, wanted, consent, watcher, release)
        with (
            terminal_of(topology, home, run, is_quiet=is_quiet or apart is not None),
            asyncio.Runner(loop_factory=NodeLoop) as runner,
        ):
            return runner.run(while_serving(topology, home, work, say))


async def _announce_ready(topology: Topology, home: Home, run: Run, started_s: float) -> None:
    """Print each node with its pid, the time of the start, and the commands under the topology's `try`."""
    pids = run.pids()
    degraded = await run.degraded()
    unreached = await run.test_paths()  # the launcher has printed each as a warning
    held = run.held_nodes()
    rows = [(each.name, each.kind, process.name) for process in topology.processes for each in process.instances]
    name_width = max(len(name) for name, _, _ in rows)
    kind_width = max(len(kind) for _, kind, _ in rows)
    for name, kind, process in rows:
        where = f"pid {pids[process]}" if pids.get(process) else "away"
        if name in held:
            where = "held"
        if process != name:
            where += f", process {process}"
        announce(f"  {name.ljust(name_width)}  {kind.ljust(kind_width)}  {where}")
    away = sum(not pids.get(process) for name, _, process in rows if name not in held)
    count = len(rows) - away - len(degraded) - len(held)
    others = f"; {len(degraded)} degraded" if degraded else ""
    if away:
        others += f"; {away} away"
    if unreached:
        others += f"; {len(unreached)} {plural(len(unreached), 'path')} to a host cannot be used, see above"
    announce(f"ready: {count} {plural(count, 'node')} in {time.monotonic() - started_s:.2f} s{others}")
    for name, because in degraded.items():
        announce(f"{name} is degraded: {because}")
    if topology.try_:
        announce("try:")
        for command in topology.try_:
            program, blank, arguments = command.partition(" ")
            announce(f"  {command_name() if program == 'zactor' else program}{blank}{arguments}")
    if run.is_on_hold:
        announce(f"{topology.name} is held; see the work that waits: {command_name()} hold list{home.rehearsal_flag}")


def _signals(asked: asyncio.Event, hurry: Callable[[], None], kill: Callable[[], None]) -> list[int]:
    """Make a signal set `asked` and call `hurry`, and each further one `kill`. Return a list of the signals."""
    caught: list[int] = []

    def on_signal(number: int) -> None:
        caught.append(number)
        if len(caught) > 1:
            kill()
        hurry()
        asked.set()

    catch_signals(on_signal)
    return caught


async def _apply(
    launcher: Launcher, changes: list[NodeChange], wanted: Topology | None, timeout_s: float, consent: Consent
) -> int:
    """Print how the file differs from a run that was taken over, and apply `wanted` if given. Returns the exit code."""
    for change in changes:
        announce(str(change))
    if wanted is None:
        announce(f"these changes of the file were not applied; apply them with: {command_name()} up")
        return OK
    try:
        outcome = await launcher.change(wanted, timeout_s, consent)
    except UserError as problem:  # the run that was taken over goes on
        announce(str(problem))
        return FAILED
    for node, because in outcome.failed.items():
        announce(f"{node}: {because}")
    return FAILED if outcome.failed else OK


async def _serve(
    topology: Topology,
    home: Home,
    run: str,
    startup_s: float,
    prepared: ForkServer | None,
    apart: DetachedLauncher | None,
    left: OrphanedRun | None,
    wanted: Topology | None,
    consent: Consent,
    watcher: ProjectWatcher | None,
    release: LaunchRelease | None,
) -> int:
    started_s = time.monotonic()

    def tell(event: str, name: str, state: str, because: str) -> None:
        is_note = (event, state) == ("state", "noted")
        announce(because if is_note else f"{time.strftime('%H:%M:%S')} {event} {name} {state}: {because}")

    asked = asyncio.Event()
    alone_s = ALONE_S if apart is None else None
    take = left is not None or wanted is not None
    launcher = Launcher(
        topology, home, run, tell, asked, prepared, alone_s=alone_s, take=take, consent=consent, release=release
    )
    if is_inline(topology):  # this process is also that of the nodes, and is tuned as theirs would be
        calm_allocator()
        gc.collect()
        gc.freeze()
        if apart is not None:
            go_on_at_breakpoints(["-r", str(home.run_folder(run).absolute())])
        caught = _signals(asked, launcher.run.hurry, lambda: os._exit(INTERRUPTED))  # they have no other process
    else:
        caught = _signals(asked, launcher.run.hurry, launcher.run.kill)
    code = OK
    overdue = None
    try:
        if await launcher.start(startup_s):
            await _announce_ready(topology, home, launcher.run, started_s)
            applied = OK
            if left is not None and left.changes:
                applied = await _apply(launcher, left.changes, wanted, startup_s, consent)
            notify("READY=1")
            if apart is not None:
                apart.ready(home.folder / "up.out", applied)
            if watcher is not None:
                watcher.start()
                await asked.wait()  # also when no node is left: the next save may fix them
            elif await launcher.ended():
                announce(f"{topology.name}: nothing is left running")
                code = FAILED
        elif apart is not None:  # the waiting command must not report success
            sys.stderr.write(f"zactor: {topology.name} was stopped before it was ready\n")
            code = FAILED
    except StartFailed as problem:
        explained = problem.explained(topology.name, shown(home.run_folder(run)))
        sys.stderr.write(f"zactor: {harmless(explained)}\n")
        code = FAILED
        if not is_inline(topology):  # else a blocked `on_start` would hold this command for its `stop_timeout`
            left_s = max(started_s + startup_s - time.monotonic(), 0.0)
            overdue = asyncio.get_running_loop().call_later(left_s + SPARE_S, launcher.run.kill_unstarted)
    finally:
        if watcher is not None:
            watcher.stop()
        if launcher.replaced:
            announce(f"{topology.name}: {launcher.replaced}; the nodes keep running")
        elif asked.is_set():
            announce(f"{topology.name}: stopping")
        await launcher.stop()
        if overdue is not None:
            overdue.cancel()
        if apart is not None:
            home.release()  # another launcher may start while this one waits for a host that is away
            await launcher.owe()
    if launcher.run.has_lost_work and code == OK:
        code = FAILED
    return INTERRUPTED if caught[:1] == [signal.SIGINT] else code


@contextlib.contextmanager
def terminal_of(topology: Topology, home: Home, run: str, *, is_quiet: bool) -> Iterator[None]:
    """Show the output of a run's nodes during the block, through one queue with the lines of `announce`.

    Else the launcher would wait for a terminal that the nodes have filled, and restart nothing meanwhile.
    """
    global _writer
    with showing_output(topology, home, run, is_quiet=is_quiet) as writer:
        _writer = writer if is_terminal(sys.stdout) and is_terminal(sys.stderr) else None
        try:
            yield
        finally:
            _writer = None


def announce(line: str) -> None:
    """Print a line of the launcher on standard output. A failed write is ignored, because the topology must go on."""
    text = harmless(line) + "\n"
    if (writer := _writer) is not None:  # the nodes write to the same terminal
        writer.put(text, is_urgent=True, stream="stdout")
        return
    try:
        sys.stdout.write(text)
        sys.stdout.flush()
    except BrokenPipeError:
        # The reader is gone, as with `up | head`. The launcher's log has the rest.
        with open(os.devnull, "w") as nothing:
            os.dup2(nothing.fileno(), sys.stdout.fileno())
    except OSError:
        pass  # the disk is full; the launcher's log has the important lines, too
