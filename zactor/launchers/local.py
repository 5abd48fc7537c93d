"""The engine for processes on this computer, and the interfaces of engines and processes."""

from __future__ import annotations

import asyncio
import contextlib
import io
import itertools
import os
import secrets
import signal
import threading
import time
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import NamedTuple, Protocol

import msgspec

from zactor.clocks import hlc
from zactor.launchers.crash_event import log_crash
from zactor.launchers.forkserver import ForkServer, Gone, Variables, end_child, read_at_start, spawn
from zactor.live.assignment import CodePlace
from zactor.live.book import Book
from zactor.live.faults import ProcessFault
from zactor.live.interpreter.orphans import MARK, end_leftovers
from zactor.live.net.openfiles import first_limit, raise_limit
from zactor.live.output.logs import OUTPUT_BYTES, PRINTED, Lines
from zactor.live.ports.listeners import Listeners
from zactor.live.prepared import SHARDS
from zactor.live.process import Assignment, Command, ProcessReport, encode_line
from zactor.live.state.cow_snapshot import ImageStep
from zactor.live.state.stamps import Expected
from zactor.system.files import punch_hole
from zactor.system.held_gil import GilObserver
from zactor.system.processes import ChildProcess, Pidfd
from zactor.system.support import CAN_FORK
from zactor.topology.model import Instance, Topology
from zactor.values.secrets.masking import KnownSecrets
from zactor.values.secrets.secret import content_of

EXIT_UNKNOWN = 255
"""The exit code of a process that other code has reaped: an application may wait for all its children."""

HOST_LOST = -1000
"""The exit code of a process whose host was off, or had no launcher for too long. The process has not failed."""

LOOK_S = 0.5
"""Seconds between two moves of the processes' output into the log."""

QUIET_LOOK_S = 1.0
"""The same while no process has had such output. These looks are all that an idle launcher does."""

OnReport = Callable[[ProcessReport], None]
OnExit = Callable[[int], None]
"""Callbacks of an engine: for each report of a process, and for its exit code."""

PART_BYTES = 1 << 20
"""Bytes that are read at a time. As many may stay in the file after they were moved."""


class Handle(Protocol):
    """The means by which a launcher controls one incarnation of a process."""

    pid: int

    def push(self, book: Book) -> None:
        """Send the process a new address book."""

    def start_node(self, instance: Instance, expected: dict[str, Expected] | None = None) -> None:
        """Start one more node in the process. `expected` has the state folders and stamps that must be on its disk."""

    def stop_node(self, name: str, because: str) -> None:
        """Stop one node, while the process goes on."""

    def use_code(self, code: CodePlace) -> None:
        """Have the process make its later imports from other kept code."""

    def use_faults(self, faults: tuple[ProcessFault, ...], number: int, because: str) -> None:
        """Replace the faults of the process. The process confirms by reporting `number`."""

    def use_image(self, step: ImageStep) -> None:
        """Have the process do a step of a state snapshot. The process confirms by reporting the step's number."""

    def pause(self) -> None:
        """Pause the process. Raises `UserError` if the process cannot be paused alone."""

    def resume(self) -> None:
        """Resume a paused process."""

    def stop(self, because: str, *, is_patient: bool = False) -> None:
        """Tell the process to stop its nodes in order. A patient stop goes on while it makes progress."""

    def kill(self) -> None:
        """End the process at once."""


class SignalledProcess(Handle, Protocol):
    """A `Handle` that works by commands and signals. A subclass provides `tell` and `signal`."""

    def tell(self, command: Command) -> None:
        """Send the process a command."""

    def signal(self, number: int) -> None:
        """Send the process a signal, unless the process has ended."""

    def push(self, book: Book) -> None:
        self.tell(Command(book=book))

    def start_node(self, instance: Instance, expected: dict[str, Expected] | None = None) -> None:
        self.tell(Command(start_node=instance, expected=expected or {}))

    def stop_node(self, name: str, because: str) -> None:
        self.tell(Command(stop_node=name, because=because))

    def use_code(self, code: CodePlace) -> None:
        self.tell(Command(code=code))

    def use_faults(self, faults: tuple[ProcessFault, ...], number: int, because: str) -> None:
        self.tell(Command(faults=faults, number=number, because=because))

    def use_image(self, step: ImageStep) -> None:
        self.tell(Command(image=step))

    def pause(self) -> None:
        self.signal(signal.SIGSTOP)

    def resume(self) -> None:
        self.signal(signal.SIGCONT)

    def stop(self, because: str, *, is_patient: bool = False) -> None:
        self.tell(Command(stop=because, is_patient=is_patient))

    def kill(self) -> None:
        self.signal(signal.SIGKILL)


class Last(NamedTuple):
    """The incarnation of a process that a launcher finds when it takes over; 0 for none."""

    incarnation: int = 0
    runs: bool = False


class Engine:
    """Starts processes. An engine without hosts needs only `start` and `close`."""

    async def known(self, process: str) -> Last:
        """Return a process's last incarnation on its host, once the host answers. Without hosts there is none."""
        del process
        return Last()

    async def start(self, assignment: Assignment, output: Path, on_report: OnReport, on_exit: OnExit) -> Handle:
        """Start a process, or connect to this incarnation if it runs already.

        Output that bypasses Python goes to the file `output`, and from there into the run's log.
        """
        raise NotImplementedError

    def use(self, topology: Topology) -> None:
        """Adopt a changed topology. The base class does nothing; `Hosts` connects to new hosts, and drops old ones."""

    def away(self) -> dict[str, str]:
        """Return the hosts that do not answer, and why."""
        return {}

    def here(self) -> str:
        """Return the host with `listen` that is this computer, or ""."""
        return ""

    def use_book(self, book: Book) -> None:
        """Take note of a new address book. The base class does nothing; `Hosts` tests the paths to new processes."""

    def unreached(self) -> tuple[str, ...]:
        """Return a sentence for each host that cannot reach another host."""
        return ()

    async def test_paths(self) -> list[str]:
        """Wait for the tests that are due. Return a sentence for each computer that cannot reach a host."""
        return []

    async def heard(self) -> None:
        """Wait until each host that answers has received its orders."""

    async def end(self) -> None:
        """Clean up after the topology has ended. The base class does nothing.

        `Hosts` stops the remaining processes and the agents, and `Local` closes its listening sockets.
        """

    def close(self) -> None:
        """Free the engine's resources. The processes go on."""
        raise NotImplementedError


class Local(Engine):
    """Starts processes on this computer, each in its own session, so that only the launcher gets Ctrl-C.

    Processes are forked from the fork server `prepared`, or from a fork server that starts with the first process. Each
    set of variables that Python reads at its start has its own fork server. On macOS each process is a new Python.
    """

    def __init__(self, prepared: ForkServer | None = None) -> None:
        self._prepared: dict[Variables, ForkServer] = {} if prepared is None else {frozenset(): prepared}
        self._listeners: Listeners | None = None
        self._turn = asyncio.Lock()
        self._marks = (f"{secrets.token_hex(8)}.{number}." for number in itertools.count(1))
        self._ended: dict[int, str] = {}  # marks by pid: processes that have ended, and may have left subprocesses
        self._sweeping = asyncio.Lock()
        self._outputs: list[Output] = []

    async def start(self, assignment: Assignment, output: Path, on_report: OnReport, on_exit: OnExit) -> Child:
        """Start a process that runs `zactor.live.main`."""
        mark = next(self._marks)
        written = Output(output, assignment.process)
        stdin, commands = open_pipe()
        reports, stdout = open_pipe()
        pid = 0
        try:
            with stdin, stdout:
                async with self._turn:
                    streams = [each.fileno() for each in (stdin, stdout, written)]
                    pid = await self._start(assignment, mark, streams)
            writer, _ = await asyncio.get_running_loop().connect_write_pipe(asyncio.BaseProtocol, commands)
        except BaseException:  # also a cancellation
            if pid:
                end_child(pid)
            commands.close()
            reports.close()
            written.close()
            raise
        self._outputs.append(written)
        if len(self._outputs) == 1:
            self._move_output()
        self._listeners = self._listeners or Listeners()
        given = msgspec.structs.replace(assignment, listeners=self._listeners.address, open_files=first_limit())
        writer.write(encode_line(given))
        written.observer = GilObserver(pid, written.note_held_gil)
        child = Child(pid, writer, reports, written, on_report, on_exit, partial(self._sweep, pid, mark))
        child.on_crash = partial(log_crash, assignment, output)
        return child

    def _move_output(self) -> None:
        """Move the output of the processes into the log, and repeat that as long as any process runs."""
        self._outputs = [each for each in self._outputs if each.is_open]
        for output in self._outputs:
            if output.observer is not None:
                output.observer.look()
            output.move()
        if self._outputs:
            is_quiet = not any(output.is_used for output in self._outputs)
            asyncio.get_running_loop().call_later(QUIET_LOOK_S if is_quiet else LOOK_S, self._move_output)

    async def _sweep(self, pid: int, mark: str) -> None:
        """Kill the subprocesses that a process has left behind. Processes that end together share one search."""
        self._ended[pid] = mark
        async with self._sweeping:
            if pid in self._ended:
                ended = self._ended
                self._ended = {}
                await asyncio.to_thread(end_leftovers, ended)

    async def _start(self, assignment: Assignment, mark: str, streams: Sequence[int]) -> int:
        process = assignment.process
        variables = read_at_start(assignment.environment)
        if not CAN_FORK:
            return _spawn(process, mark, streams, variables)
        # An import may depend on the environment, so a process with its own environment imports its kinds itself.
        instances = () if assignment.environment else assignment.instances
        kinds = {each.kind for each in instances} | {SHARDS for each in instances if each.sharding is not msgspec.UNSET}
        if variables not in self._prepared or self._prepared[variables].is_outdated():
            self._prepared[variables] = ForkServer.spawned(variables)
        try:
            return await self._prepared[variables].start(process, mark, streams, kinds)
        except Gone:
            self.close()  # the next start creates a new fork server
            return _spawn(process, mark, streams, variables)
        except asyncio.CancelledError:
            self.close()  # a late answer would be mistaken for the answer to the next request
            raise

    async def end(self) -> None:
        """Close the listening sockets that were kept for processes."""
        if self._listeners is not None:
            await self._listeners.close()

    def close(self) -> None:
        """End the fork servers. The processes that were forked from them go on."""
        while self._prepared:
            self._prepared.popitem()[1].close()


def _spawn(process: str, mark: str, streams: Sequence[int], variables: Variables) -> int:
    """Start a process without a fork server."""
    raise_limit()  # a launcher holds two pipes for each process
    environment = os.environ | dict(variables) | {MARK: mark}
    return spawn("zactor.live.main", [process, str(os.getpid())], streams, environment)


def open_pipe() -> tuple[io.FileIO, io.FileIO]:
    """Return the read end and the write end of a new pipe."""
    read_end, write_end = os.pipe()
    return io.FileIO(read_end, "r"), io.FileIO(write_end, "w")


async def until_ended(child: ChildProcess) -> None:
    """Wait until a child of this process has ended."""
    loop = asyncio.get_running_loop()
    ended = asyncio.Event()

    def wait() -> None:
        with suppress(ChildProcessError):
            child.has_ended(waits=True)
        with suppress(RuntimeError):  # the loop is closed
            loop.call_soon_threadsafe(ended.set)

    try:
        process = Pidfd(child.pid)
    except ProcessLookupError:  # the application has already reaped the child
        return
    except OSError:  # macOS, or an older Linux. A few children would take all threads of the loop's own pool.
        threading.Thread(target=wait, name=f"child {child.pid}", daemon=True).start()
        await ended.wait()
        return
    loop.add_reader(process.number, ended.set)
    try:
        await ended.wait()
    finally:
        loop.remove_reader(process.number)
        process.close()


class Child(SignalledProcess):
    """A process on this computer, with the task that reads its reports and waits for its end."""

    def __init__(
        self,
        pid: int,
        commands: asyncio.WriteTransport,
        reports: io.FileIO,
        output: Output,
        on_report: OnReport,
        on_exit: OnExit,
        sweep: Callable[[], Awaitable[None]],
    ) -> None:
        self.pid = pid
        self._process = ChildProcess(pid)
        self._commands = commands
        self._reports = reports
        self._output = output
        self._on_report = on_report
        self._on_exit = on_exit
        self._sweep = sweep
        self._rest = b""
        self._has_ended = False
        self.on_crash: Callable[[int, str], None] | None = None
        """Gets the exit code and the last output. None once the end was asked for, or the process has explained it."""
        output.catch_up = self._receive_all
        os.set_blocking(reports.fileno(), False)
        asyncio.get_running_loop().add_reader(reports, self._receive)
        self._watcher = asyncio.get_running_loop().create_task(self._watch())

    def _receive(self) -> bool:
        """Handle the reports that can be read now. Return whether there may be more."""
        part = self._reports.read(1 << 16)
        if not part:
            if part is not None:  # the process has closed its reports, and no other process has them open
                asyncio.get_running_loop().remove_reader(self._reports)
            return False
        *lines, self._rest = (self._rest + part).split(b"\n")
        for line in lines:
            report = msgspec.json.decode(line, type=ProcessReport)
            if report.event == "failed":
                self.on_crash = None
            if report.event == "secret":
                self._output.secrets.add(content_of(report.secret), is_setting=report.keeps)
            else:
                self._on_report(report)
        return True

    def _receive_all(self) -> None:
        while not self._reports.closed and self._receive():
            pass

    async def _watch(self) -> None:
        """Wait for the end of the process, handle its last reports, close its pipes, and call `on_exit`.

        The end of its reports is no signal: a subprocess may keep the pipe open.
        """
        code = await self._wait()
        try:
            self._receive_all()
        finally:  # the exit must be reported, whatever the process wrote
            asyncio.get_running_loop().remove_reader(self._reports)
            self._reports.close()
            if not self._commands.is_closing():
                self._commands.abort()  # a forked subprocess may keep the pipe full
            printed = self._output.tail()
            self._output.close()
            if code not in (0, EXIT_UNKNOWN) and self.on_crash is not None:
                self.on_crash(code, printed)
            self._on_exit(code)

    async def _wait(self) -> int:
        """Wait for the process's end, kill the subprocesses that it has left, and return its exit code.

        The process is reaped last, since its id is then free and must get no more signals.
        """
        try:
            await until_ended(self._process)
            self._has_ended = self._process.has_ended(waits=True)
            await self._sweep()
            return self._process.reap()
        except ChildProcessError:
            self._has_ended = True
            return EXIT_UNKNOWN

    def tell(self, command: Command) -> None:
        if command.stop:
            self.on_crash = None
        if not self._commands.is_closing():
            self._commands.write(encode_line(command))

    def stop(self, because: str, *, is_patient: bool = False) -> None:
        """Tell the process to stop, and resume it in case a signal has paused it."""
        super().stop(because, is_patient=is_patient)
        self.resume()

    def signal(self, number: int) -> None:
        if not self._has_ended:
            if number == signal.SIGKILL:
                self.on_crash = None
            self._process.signal(number)


class Output:
    """The output file of one process: what C libraries, crashes and subprocesses write past Python's logging.

    The process writes to a file. Unlike a pipe, a file never blocks and outlives the process, so nobody waits for the
    launcher. The launcher moves each line into the log, as an event with the name of the process, and cuts the moved
    lines out of the file. It masks the secrets that the process has reported, and cuts lines with one out at once.
    """

    def __init__(self, path: Path, process: str) -> None:
        self._path = path
        self._process = process
        self._handle = os.open(path, os.O_RDWR | os.O_CREAT | os.O_APPEND | os.O_CLOEXEC, 0o600)
        os.ftruncate(self._handle, 0)
        self._moved = 0  # bytes that are in the log
        self._cut = 0  # bytes that were cut out of the file
        self._lines: Lines | None = None  # created late: most processes write nothing
        self.is_open = True
        self.secrets = KnownSecrets()
        self.catch_up: Callable[[], None] = lambda: None  # reads the reports, in which a secret precedes its output
        self.observer: GilObserver | None = None  # has a blocked process write its stacks to this file

    @property
    def is_used(self) -> bool:
        """Whether the process has written anything so far."""
        return self._lines is not None

    def fileno(self) -> int:
        """The file descriptor that the process writes to."""
        return self._handle

    def tail(self) -> str:
        """Return the end of the output, which has the stacks of a crash."""
        try:
            start = max(self._cut, os.fstat(self._handle).st_size - PART_BYTES)
            return os.pread(self._handle, PART_BYTES, start).decode(errors="replace")
        except OSError:
            return ""

    def move(self) -> None:
        """Move new lines into the log. Of a flood only the end is moved, since the log would keep no more."""
        try:
            self._move()
        except OSError:
            pass  # The disk accepts no file now. The output stays in its place until the next check.

    def note_held_gil(self, loop_waits: bool) -> None:
        """Log that the process is about to print its stacks, since C code holds the GIL."""
        self.move()
        head = {"level": "info", "hlc": hlc.from_wall(time.time_ns()), "node": "", "process": self._process}
        with contextlib.suppress(OSError):  # the stacks are still worth having
            lines = self._log()
            lines.add(head | {"event": "gil_held", "loop_waits": loop_waits})
            lines.flush()

    def _log(self) -> Lines:
        if self._lines is None:
            self._lines = Lines(self._path.with_name(f"{self._path.name}.jsonl"), OUTPUT_BYTES)
        self._lines.check_file()
        return self._lines

    def _move(self) -> None:
        status = os.fstat(self._handle)
        if status.st_size == self._moved:
            return
        self.catch_up()
        self._lines = self._log()
        has_secret = False
        event = {
            "level": "warning",
            "hlc": hlc.from_wall(min(status.st_mtime_ns, time.time_ns())),
            "node": "",
            "process": self._process,
            "event": PRINTED,
        }
        if (left_out := status.st_size - self._moved - OUTPUT_BYTES) > 0:
            self._lines.add(event | {"event": "output_left_out", "size": left_out})
            self._moved += left_out
        while self._moved < status.st_size:
            part = os.pread(self._handle, min(PART_BYTES, status.st_size - self._moved), self._moved)
            whole = part[: part.rfind(b"\n") + 1]  # a character of several bytes stays whole, and so does a secret
            if not whole and self.is_open and len(self.secrets.forms) > 1 and len(part) < PART_BYTES:
                break
            text = (whole or part).decode("utf-8", "backslashreplace")
            masked = self.secrets.masked(text)
            has_secret |= masked != text
            self._lines.say(event, masked)
            self._moved += len(whole or part)
        self._lines.flush()
        if has_secret or self._moved - self._cut >= PART_BYTES:
            self._forget()

    def _forget(self) -> None:
        if not punch_hole(self._handle, self._moved):
            # Without holes the file must be emptied, which loses a write at that moment. So wait for a pause in the
            # output.
            if os.fstat(self._handle).st_size > self._moved and self._moved < OUTPUT_BYTES:
                return
            os.ftruncate(self._handle, 0)
            self._moved = 0
        self._cut = self._moved

    def close(self) -> None:
        """Move the remaining lines after the process has ended, and close the file."""
        self.is_open = False
        self.move()
        if os.fstat(self._handle).st_size == self._moved:
            os.ftruncate(self._handle, 0)
        os.close(self._handle)
        if self._lines is not None:
            self._lines.close()
