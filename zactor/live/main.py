"""The main function of a process with nodes. A launcher starts it as `python -m zactor.live.main NAME PARENT`.

Standard input carries the assignment and then commands, one JSON object a line. The end of the input means that the
launcher is gone, and ends the process. Standard output carries reports. Both streams move to other descriptors before
any code of users runs: subprocesses get an empty standard input, and printed output goes into the log.

`main` sets up all that belongs to the whole interpreter, `_run` loads the nodes, and `_serve` runs and stops them. The
nodes themselves belong to `NodeProcess`, which an inline launcher runs without this file.
"""

from __future__ import annotations

import asyncio
import contextlib
import faulthandler
import math
import os
import select
import signal
import sys
from collections.abc import Callable
from functools import partial
from typing import NoReturn, TypeAlias

import msgspec

from zactor.deploys.code import kept_imports
from zactor.deploys.code.kept_code import DamagedCode, KeptCode
from zactor.errors import UserError
from zactor.live import rehearsal
from zactor.live.assignment import Assignment, CodePlace, Command, ProcessReport
from zactor.live.interpreter.arguments import take_arguments
from zactor.live.interpreter.breakpoints import go_on_at_breakpoints
from zactor.live.interpreter.exit import NodeEnding
from zactor.live.interpreter.orphans import MARK, end_leftovers
from zactor.live.interpreter.subprocesses import ScriptLimit, ignore_interrupts
from zactor.live.loop import NodeLoop
from zactor.live.net.openfiles import first_limit
from zactor.live.output import stdout
from zactor.live.process import NodeProcess, calm_allocator
from zactor.system.exit_codes import EXIT_ENDED
from zactor.system.own_process import die_with_parent
from zactor.topology.plugins import import_path
from zactor.values.secrets import masking
from zactor.values.secrets.secret import Secret, marked
from zactor.version import too_old_text

EXIT_FAILED = 1
EXIT_USAGE = 2

GRACE_S = 3
"""An alarm ends a process whose stop makes no progress for its nodes' `stop_timeout` plus these seconds."""

ALARM_S_MAX = (1 << 31) - 1

TASKS_S = 0.3
"""Seconds for the cancelled tasks of libraries to end."""

Unfinished: TypeAlias = Callable[[str], None]


_decode_command = msgspec.json.Decoder(Command).decode


class Pipes:
    """The connection to the launcher: reads commands from the former standard input, and writes reports back."""

    def __init__(self) -> None:
        self._commands = os.dup(0)
        with open(os.devnull, "rb", buffering=0) as nothing:
            os.dup2(nothing.fileno(), 0)
        self._reports = os.dup(1)
        os.dup2(2, 1)
        stdout.take_over()
        faulthandler.enable(2)  # a crash outside of Python at least prints its place
        self._rest = b""
        self._stopped = asyncio.Event()
        self._folder = ""
        self._pid = os.getpid()
        masking.known.on_added = self._report_secret

    def _report_secret(self, text: str, is_setting: bool) -> None:
        """Tell the launcher of a secret, since it logs the output of subprocesses. A paused launcher stops no node."""
        if os.getpid() == self._pid and (is_setting or _has_room(self._reports)):
            self.report(ProcessReport("secret", secret=marked(Secret(text)), keeps=is_setting))

    def report(self, report: ProcessReport) -> None:
        """Send a report to the launcher, unless the launcher is gone."""
        with contextlib.suppress(BrokenPipeError):
            os.write(self._reports, report.line())

    def first_line(self) -> bytes:
        """Block until the assignment has come, and return its line."""
        while b"\n" not in self._rest:
            part = os.read(self._commands, 1 << 16)
            if not part:
                sys.exit(EXIT_FAILED)
            self._rest += part
        line, _, self._rest = self._rest.partition(b"\n")
        return line

    def attend(self, host: NodeProcess, folder: str = "") -> None:
        """Pass the launcher's commands to `host` from now on. Kept code is relative to the topology's `folder`."""
        self._folder = folder
        os.set_blocking(self._commands, False)
        asyncio.get_running_loop().add_reader(self._commands, self._read, host)
        self._handle(host)

    def _read(self, host: NodeProcess) -> None:
        try:
            part = os.read(self._commands, 1 << 16)
        except BlockingIOError:
            return
        if not part:
            asyncio.get_running_loop().remove_reader(self._commands)
            host.note_stop(host.because, is_patient=False)
            self._stopped.set()
            return
        self._rest += part
        self._handle(host)

    def _handle(self, host: NodeProcess) -> None:
        *lines, self._rest = self._rest.split(b"\n")
        for line in lines:
            command = _decode_command(line)
            if command.book is not None:
                host.use_book(command.book)
            if command.code is not None:
                self._change_code(host, command.code)
            if command.start_node is not None:
                host.start_node(command.start_node, command.expected)
            if command.stop_node:
                host.stop_node(command.stop_node, command.because)
            if command.number:
                host.use_faults(command.faults, command.number, command.because)
            if command.image is not None:
                host.use_image(command.image)
            if command.stop:
                host.note_stop(command.stop, is_patient=command.is_patient)
                self._stopped.set()

    def _change_code(self, host: NodeProcess, place: CodePlace) -> None:
        host.world.hooks.loaded_code()  # notes the checksums of the late imports, while the old code is in use
        try:
            _use_code(place, self._folder)
        except UserError as problem:
            _print(str(problem))

    async def stopped(self) -> None:
        """Wait until the launcher tells the process to stop, or is gone."""
        await self._stopped.wait()


def _has_room(pipe: int) -> bool:
    poll = select.poll()
    poll.register(pipe, select.POLLOUT)
    return bool(poll.poll(0))


async def _serve(pipes: Pipes, host: NodeProcess, folder: str, loop: NodeLoop) -> int:
    """Run the nodes until they end or the launcher says stop, then stop them. Return the exit code."""
    mark = os.environ.get(MARK, "none")
    ended = loop.create_task(host.ended())
    stopped = loop.create_task(pipes.stopped())

    def on_broken(error: BaseException) -> None:
        host.fail(f"zactor itself failed with an internal error: {error!r}")
        signal.alarm(GRACE_S)

    loop.add_failure_handler(on_broken)
    pipes.attend(host, folder)
    await asyncio.wait((ended, stopped), return_when=asyncio.FIRST_COMPLETED)
    patience_s = GRACE_S if host.failure else GRACE_S + math.ceil(host.stop_timeout_s)
    _set_alarm(patience_s)
    await host.stop(on_progress=partial(_set_alarm, patience_s))
    # The launcher would end them afterwards, but exit functions and threads of this process may wait for them.
    end_leftovers({os.getpid(): mark})
    stopped.cancel()
    ended.cancel()
    await _end_tasks()
    if host.failure is not None:
        pipes.report(ProcessReport("failed", because=host.failure))
        return EXIT_ENDED
    return 0


def _set_alarm(seconds: int) -> None:
    signal.alarm(min(seconds, ALARM_S_MAX))


async def _end_tasks() -> None:
    """Cancel the tasks that libraries have left, as `asyncio.run` does, and wait at most `TASKS_S` for them."""
    tasks = asyncio.all_tasks() - {asyncio.current_task()}
    for task in tasks:
        task.cancel()
    if tasks:
        await asyncio.wait(tasks, timeout=TASKS_S)


async def _run(pipes: Pipes, assignment: Assignment, loop: NodeLoop, ending: NodeEnding) -> tuple[int, Unfinished]:
    """Load the nodes and run them. Return the exit code, and a function that reports unfinished work."""
    folder = next((each.folder for each in assignment.instances), "/")
    if assignment.import_path:
        import_path.use(assignment.import_path, filter(None, os.environ.get("PYTHONPATH", "").split(os.pathsep)))
    try:
        if assignment.account is msgspec.UNSET:
            raise UserError(too_old_text("the launcher, or the agent of this host,"))
        _use_code(assignment.code or CodePlace(), folder)
        host = NodeProcess(assignment, pipes.report)
        endpoint = host.bind()
    except (UserError, TypeError, OSError) as error:
        pipes.report(ProcessReport("failed", because=masking.shown_text(str(error))))
        return EXIT_USAGE, _print
    calm_allocator()
    ending.remember()
    host.adapt_collector()
    host.watch_stalls()
    host.keep_vitals()
    pipes.report(ProcessReport("bound", endpoint=endpoint))
    code = await _serve(pipes, host, folder, loop)
    return code, _print if code else host.report_unfinished


def _use_code(place: CodePlace, folder: str) -> None:
    """Import from kept code from now on. Raises `UserError` for a damaged archive."""
    code = None
    if place.file:
        try:
            code = KeptCode.read_from(place.file, folder)
        except DamagedCode as problem:
            raise UserError(f"{problem}; load your current source files with: zactor up --code") from None
        code.known_as = place.id
    kept_imports.use(code)


def _run_arguments(assignment: Assignment) -> list[str]:
    """Return the arguments that name this run for a command. Given names, a command fetches the files from hosts."""
    if assignment.curve:
        return ["-t", assignment.topology, "-r", assignment.run]
    return ["-r", os.path.dirname(assignment.recording)]


def _print(what: str) -> None:
    print(what, file=sys.stderr)  # the log is closed, and the launcher keeps this


def main() -> NoReturn:
    """Run one process of a topology, and end it."""
    _name, parent = take_arguments()
    # Where no fork server ends the orphans of a killed launcher, each process ends its own.
    die_with_parent(int(parent), before=partial(end_leftovers, {os.getpid(): os.environ.get(MARK, "none")}))
    ignore_interrupts()
    pipes = Pipes()
    assignment = msgspec.json.decode(pipes.first_line(), type=Assignment)
    ScriptLimit(assignment.open_files or first_limit()).install()
    go_on_at_breakpoints(_run_arguments(assignment))
    ending = NodeEnding()
    loop = NodeLoop()
    asyncio.set_event_loop(loop)
    with rehearsal.own_process(assignment.state):
        ending.end(*loop.run_until_complete(_run(pipes, assignment, loop, ending)))


if __name__ == "__main__":
    main()
