"""The agent of a topology on one host: it runs the host's processes, and outlives the connection to the launcher.

A launcher reaches the agent through the standard input and output of `hand.py`. So the launcher needs only one ssh for
each host: no port, no service, and no secret in an argument. The agent starts processes as a launcher does on its own
computer (`local.py`), and the processes end with the agent. `protocol.py` has the agent's pure state.

Some names come from the protocol and from stored files:

- `hand` means the agent.
- `take` is a launcher's epoch. Each takeover has a higher one, and the agent obeys the highest.
- `greet` is a launcher's `AgentHello`, and `met` is the agent's answer, an `AgentWelcome`.
- `order.code` is the digest that names a set of shipped source files. `state.code` lists the sets that this host has.
- `assignment.code` and `command.code` are a `CodePlace`, which tells a process from where to import.
- `AgentEvent.code` is the exit code of a process.
- `within` is the relative path of the topology's folder among the shipped files.
- `fixed` has the checksums of files with absolute paths. These are not shipped, so the host must have them itself.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import secrets
import shutil
import socket
import sys
import time
from collections.abc import Callable, Coroutine, Mapping
from functools import partial
from pathlib import Path
from typing import Any

import msgspec

from zactor.deploys.code.kept_code import KeptCode, archive_of
from zactor.errors import UserError
from zactor.launchers.forkserver import ForkServer
from zactor.launchers.local import HOST_LOST, Child, Local
from zactor.launchers.remote import paths
from zactor.launchers.remote.protocol import (
    HOST_FILE,
    LINE_BYTES_MAX,
    NEW_S,
    AgentCommand,
    AgentEvent,
    AgentHello,
    AgentState,
)
from zactor.launchers.remote.sources import checksum
from zactor.launchers.remote.stream import GARBLED, Garbled
from zactor.live.assignment import CodePlace, Command
from zactor.live.book import Book
from zactor.live.home.folders import AgentHome, file_of
from zactor.live.home.runfiles import RunFiles
from zactor.live.process import Assignment, ProcessReport
from zactor.storage.atomic import make_folders, write_whole
from zactor.system.sockets import reachable
from zactor.topology.model import Instance, Process, Topology
from zactor.topology.stopping import stop_seconds
from zactor.values.input.words import encode
from zactor.version import VERSION

LOOK_S = 0.2

KILLED_S = 2.0
"""Seconds for a killed process to end. A process that waits for a dead disk never ends."""

SOCKET = "hand"
TAKE = "hand.take"
"""The file with the last epoch, which must survive a restart of the host."""

QUIET_S = 1.0
"""Seconds without a whole line from the launcher, after which the agent shows by itself that it lives.

On a slow link, the launcher's heartbeats wait behind a long line with sources.
"""

_decode_hello = msgspec.json.Decoder(AgentHello).decode
_decode_command = msgspec.json.Decoder(AgentCommand).decode


class Agent:
    """Runs the processes of one topology on this host, by the orders of a launcher.

    `adapt` may change each assignment. `first_s` is how long the agent waits for its first launcher; None for ever.

    `serve`, each connection, each `_start` and each `_reach` are tasks of one event loop. They interleave as follows:

    - `_meet` and `_carry_out` never await, so no other task sees half a takeover, and orders begin in their order.
    - A takeover may replace `_launcher` at any await. So `_attached` checks `writer is self._launcher` for each line,
      and again before it clears `_launcher`.
    - A new process enters `_children` only at the end of `_start`. Until then, commands, signals, address books and
      `_stop` do not reach it.
    - While a name is in `_replaced`, `_children` has the old process. Its reports and its exit are not passed on, since
      the launcher would take them for those of the new process.
    """

    def __init__(
        self,
        home: AgentHome,
        prepared: ForkServer | None = None,
        adapt: Callable[[Assignment], Assignment] = lambda assignment: assignment,
        first_s: float | None = NEW_S,
    ) -> None:
        self._adapt = adapt
        self._leaving = ""
        self._home = home
        take = home.folder / TAKE
        taken = int(take.read_text()) if take.exists() else 0
        self.state = AgentState(
            secrets.token_hex(8), VERSION, home.name, home.known_cluster(), taken, time.monotonic(), first_s
        )
        with contextlib.suppress(FileNotFoundError):
            self.state.host = (home.folder / HOST_FILE).read_text()
        self.processes = self.state.processes
        self._local = Local(prepared)
        self._children: dict[str, Child] = {}
        self._starting: dict[str, asyncio.Task[None]] = {}
        self._stop_s: dict[str, float] = {}  # how long each process may take to stop
        self._replaced: dict[str, asyncio.Event] = {}  # processes of an earlier run, until they have ended
        self._ended = asyncio.Event()
        self._is_forgotten = False
        self._tasks: set[asyncio.Task[None]] = set()
        self._launcher: asyncio.StreamWriter | None = None
        self._confirmed_s = 0.0
        self._files: RunFiles | None = None
        self._file = ""

    async def serve(self) -> None:
        """Serve until the topology is stopped here, or no launcher has come back in time."""
        path = reachable(self._home.sockets / SOCKET)
        server = await asyncio.start_unix_server(self._on_connection, path, limit=LINE_BYTES_MAX)
        try:
            while self.state.is_wanted and not self._leaving and not self.state.is_alone(time.monotonic()):
                await self._news(LOOK_S)
                if time.monotonic() - self._confirmed_s > QUIET_S:
                    self._confirm()
            await self._stop()
            if self._is_forgotten and not self._children:
                await asyncio.to_thread(shutil.rmtree, self._home.state)
            server.close()
            if not self.state.is_wanted:
                self._say(AgentEvent(ended=True))
        finally:
            server.close()
            for task in self._tasks:
                task.cancel()
            await asyncio.gather(*self._tasks, return_exceptions=True)

    def leave(self, because: str) -> None:
        """Stop the processes in order, since this host goes away. The launcher does not count that as a failure."""
        self._leaving = because
        self._ended.set()

    async def _news(self, within_s: float) -> None:
        """Wait up to `within_s` until a process has ended, or the agent is told to end."""
        self._ended.clear()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(within_s):
                await self._ended.wait()

    async def _stop(self) -> None:
        """Stop the remaining processes, and kill each process that does not stop in time."""
        because = "no launcher came back to its host" if self.state.is_wanted else "the topology goes down"
        for child in self._children.values():
            child.stop(self._leaving or because)
        await self._gone(max((self._stop_s[name] for name in self._children), default=0.0))
        for child in self._children.values():
            child.kill()
        await self._gone(KILLED_S)

    async def _gone(self, within_s: float) -> None:
        deadline_s = time.monotonic() + within_s
        while self._children and (left_s := deadline_s - time.monotonic()) > 0:
            await self._news(left_s)

    # --- launchers
    def attach(self, connection: socket.socket) -> None:
        """Serve a launcher on a connection that has not come through the agent's socket file."""

        async def attached() -> None:
            await self._attached(*await asyncio.open_unix_connection(sock=connection, limit=LINE_BYTES_MAX))

        self._spawn(attached())

    def _on_connection(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._spawn(self._attached(reader, writer))

    def _spawn(self, work: Coroutine[Any, Any, None]) -> None:
        task = asyncio.get_running_loop().create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _attached(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            async for line in reader:
                if not line.endswith(b"\n"):  # the connection has ended within a line, which will be repeated
                    break
                if writer is self._launcher:
                    body = self.state.session.hear(line)
                    self._confirm()
                    if body is not None:
                        self._carry_out(_decode_command(body))
                else:
                    self._meet(_decode_hello(line), writer)
        except ConnectionError:
            pass
        except (Garbled, msgspec.MsgspecError, ValueError, OSError) as problem:
            sys.stderr.write(f"{time.strftime('%H:%M:%S')} a connection was ended: {problem}\n")
            if writer is self._launcher and isinstance(problem, Garbled | msgspec.MsgspecError):
                writer.write(GARBLED)
        if writer is self._launcher:
            self._launcher = None
            self.state.left(time.monotonic())
        writer.close()

    def _confirm(self) -> None:
        self._confirmed_s = time.monotonic()
        if self._launcher is not None:
            self._launcher.write(self.state.session.confirm())

    def _meet(self, greet: AgentHello, writer: asyncio.StreamWriter) -> None:
        """Answer a greeting. A launcher that takes over replaces the present one, after its epoch is on disk."""
        before = self.state.take
        host = self.state.host
        session = self.state.session
        met = self.state.greet(greet, time.time_ns())
        if not met.refused and met.take != before:
            write_whole(self._home.folder / TAKE, str(met.take).encode())
        if met.host != host:
            write_whole(self._home.folder / HOST_FILE, met.host.encode())
        writer.write(encode(met) + b"\n")
        if greet.take and not met.refused:
            if self._launcher is not None:
                if session is not self.state.session:  # else the same launcher has renewed its connection
                    self._launcher.write(session.say(encode(AgentEvent(refused=self.state.taken_over()))))
                self._launcher.close()
            self._launcher = writer
            writer.writelines(self.state.session.repeat(greet.heard))

    def _say(self, event: AgentEvent) -> None:
        line = self.state.say(event)
        if self._launcher is not None:
            self._launcher.write(line)

    # --- orders
    def _carry_out(self, order: AgentCommand) -> None:
        child = self._children.get(order.process)
        if order.topology:
            self.state.topology = order.topology
            self._file = file_of(msgspec.json.decode(order.topology, type=Topology))
        if order.start is not None and not self._leaving:  # else the next agent gets the order
            self._begin(order, order.start)
        if order.book is not None:
            self._use_book(order.book, order.readers)
        if child is not None and order.command is not None:
            self._tell(child, order, order.command)
        if child is not None and order.signal:
            child.signal(order.signal)
        self.state.memory.learn(order.stamps)
        if order.reach:
            self._spawn(self._reach(order.reach))
        if order.end:
            self.state.is_wanted = False
            self._is_forgotten = order.forget
            self._ended.set()

    def _tell(self, child: Child, order: AgentCommand, command: Command) -> None:
        """Pass a command on to a process. Other code comes with its sources."""
        if command.code is not None and order.code:
            try:
                command = msgspec.structs.replace(command, code=self._place_of_code(order, command.code))
            except (OSError, UserError) as problem:
                sys.stderr.write(f"{time.strftime('%H:%M:%S')} {order.process} keeps its code: {problem}\n")
                return
            self.processes[order.process].sources = (order.code, order.within)
        child.tell(command)

    def _begin(self, order: AgentCommand, assignment: Assignment) -> None:
        """Start a process in place of its last incarnation."""
        name = assignment.process
        self.state.began(
            name, assignment.run, assignment.incarnation, (order.code, order.within) if order.code else None
        )
        task = self._starting[name] = asyncio.create_task(self._start(assignment, order))
        task.add_done_callback(lambda _task: self._starting.pop(name))

    async def _start(self, assignment: Assignment, order: AgentCommand) -> None:
        name = assignment.process
        try:
            await self._replace(name)
            if assignment.code is not None and order.code:
                assignment = msgspec.structs.replace(assignment, code=self._place_of_code(order, assignment.code))
            elif order.files:
                self._keep_code(order)
            _check_fixed(order.fixed)
            placed = self._adapt(self._placed(assignment, order))
            self._stop_s[name] = seconds_to_stop(placed.instances)
            log = Path(placed.log)
            self._home.make_run(assignment.run)
            child = await self._local.start(
                placed,
                log.parent / order.output,
                partial(self._on_report, name),
                partial(self._on_exit, name),
            )
        except (OSError, UserError) as problem:
            self._say(AgentEvent(name, failed=str(problem)))
            return
        self._children[name] = child
        self._say(AgentEvent(name, pid=child.pid))

    async def _replace(self, name: str) -> None:
        """End the process of this name from an earlier run: this host was away when the launcher began a new run."""
        child = self._children.get(name)
        if child is None:
            return
        ended = self._replaced[name] = asyncio.Event()
        child.stop("a new run has begun while its host was away")
        overdue = asyncio.get_running_loop().call_later(self._stop_s[name], child.kill)
        await ended.wait()
        overdue.cancel()

    def _on_report(self, name: str, report: ProcessReport) -> None:
        # A host that goes away reports no stops: the book would list the nodes as stopped, and the next launcher would
        # not start them.
        if (not self._leaving or report.stamped) and name not in self._replaced:
            self._say(AgentEvent(name, report=report))

    def _on_exit(self, name: str, code: int) -> None:
        del self._children[name]
        self._ended.set()
        if name in self._replaced:
            self._replaced.pop(name).set()
        else:
            self._say(AgentEvent(name, code=HOST_LOST if self._leaving else code))

    def _placed(self, assignment: Assignment, order: AgentCommand) -> Assignment:
        """Return a process's `Assignment` with this host's paths, and create the folder for its code if needed."""
        own = {each: str(self._home.folder / getattr(assignment, each)) for each in ("state", "log", "recording")}
        instances = assignment.instances
        if order.code:
            folder = self._code(order.code) / order.within
            make_folders(folder)
            instances = tuple(msgspec.structs.replace(each, folder=str(folder)) for each in instances)
            own["directory"] = assignment.directory and str(folder)
        return msgspec.structs.replace(assignment, instances=instances, **own)

    # --- files for clients on this host
    def _use_book(self, book: Book, readers: tuple[str, ...]) -> None:
        self.state.book = book
        self.state.memory.clients = book.programs
        for name in readers:
            if name in self._children:
                self._children[name].push(book)
        self._home.note(book.run, self._file, self.state.who)
        folder = self._home.run_folder(book.run)
        has_launcher = self._home.has_launcher()
        if self._files is not None and (has_launcher or self._files.folder != folder):
            self._files.close()
            self._files = None
        if has_launcher:
            return  # the launcher writes these files into the same folder
        self._home.make_run(book.run)
        if self._files is None:
            self._files = RunFiles(folder, lambda _trouble: None, self._home.sockets)
        self._files.write("run.json", msgspec.Raw(self.state.topology.encode()))
        self._files.write("book.json", book)

    def _code(self, code: str) -> Path:
        return self._home.folder / "code" / code

    def _place_of_code(self, order: AgentCommand, place: CodePlace) -> CodePlace:
        """Keep the sources of an order, and return their archive, from which a process imports. Raises `UserError`."""
        if order.files:
            self._keep_code(order)
        archive = self._code(f"{order.code}.zip")
        if order.code not in self.state.code:  # the kinds have absolute paths, so nothing was shipped
            return CodePlace(place.id)
        KeptCode.read_from(archive, archive.parent)  # after a failed start, the launcher sends the files again
        return CodePlace(place.id, str(archive))

    def _keep_code(self, order: AgentCommand) -> None:
        folder = self._code(order.code)
        for name, content in order.files.items():
            path = (folder / name).resolve()
            if not path.is_relative_to(folder.resolve()):
                raise UserError(
                    f"cannot copy a source file to the host: the path {name} points outside the source folder"
                )
            make_folders(path.parent)
            write_whole(path, content, durable=False, mode=0o700 if name in order.programs else 0o600)
        code = {name: content for name, content in order.files.items() if name.endswith(".py")}
        write_whole(self._code(f"{order.code}.zip"), archive_of(code, order.within, ["."]), durable=False, mode=0o600)
        self.state.code = (*self.state.code, order.code)

    async def _reach(self, addresses: tuple[str, ...]) -> None:
        if self.state.book is None:  # this agent has come late, and has no key to try with
            self._say(AgentEvent(reached={}))
            return
        self._say(AgentEvent(reached=await paths.failures(addresses, self.state.book.curve)))


def seconds_to_stop(instances: tuple[Instance, ...]) -> float:
    """Return how long a process with these nodes may take to stop before it is killed."""
    return stop_seconds([Process("", 0, "tcp", instances)])


def _check_fixed(fixed: Mapping[str, str]) -> None:
    """Raise `UserError` unless this host has these files with these checksums."""
    for name, wanted in fixed.items():
        if not os.path.isfile(name) or checksum(Path(name).read_bytes()) != wanted:
            found = "a different version of" if os.path.isfile(name) else "no"
            raise UserError(
                f"the process cannot start, because its host has {found} {name}. The host needs the same file at this "
                "path as the launcher's computer. Use a path relative to the topology file, so that zactor copies the "
                "file to the host"
            )
