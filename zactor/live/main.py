"""The main of one process: `python -m zactor.live.main NAME PARENT`, started by a launcher.

Standard input has the assignment, then commands, a JSON object a line. Its end means that the launcher is gone, and
ends the process. Standard output carries reports. Both are moved to other descriptors before any code of users runs:
programs that actors start have an empty standard input, and printed output goes into the log.
"""

from __future__ import annotations

import asyncio
import contextlib
import faulthandler
import os
import signal
import sys
from typing import Any

import msgspec

from zactor.errors import UserError
from zactor.live import printed
from zactor.live.host import Assignment, Command, NodeProcess, Report, calm_allocator, calm_collector, die_with_parent
from zactor.live.leftovers import MARK, end_leftovers

EXIT_FAILED = 1
EXIT_USAGE = 2
EXIT_ENDED = 70  # sysexits' EX_SOFTWARE: a failure went beyond the actors

GRACE_S = 2
"""Seconds after which a process that was told to stop, and hangs, is ended by an alarm."""


_decode_command = msgspec.json.Decoder(Command).decode


class Pipes:
    """Reads lines from standard input, and writes reports to the former standard output."""

    def __init__(self) -> None:
        self._commands = os.dup(0)
        with open(os.devnull, "rb", buffering=0) as nothing:
            os.dup2(nothing.fileno(), 0)
        self._reports = os.dup(1)
        os.dup2(2, 1)
        printed.take_over()
        faulthandler.enable(2)  # a crash outside of Python at least prints its place
        self._rest = b""
        self._stopped = asyncio.Event()

    def report(self, report: Report) -> None:
        """Send a report to the launcher, if it still listens."""
        with contextlib.suppress(BrokenPipeError):
            os.write(self._reports, report.line())

    def first_line(self) -> bytes:
        """Read the assignment, before anything else happens."""
        while b"\n" not in self._rest:
            part = os.read(self._commands, 1 << 16)
            if not part:
                sys.exit(EXIT_FAILED)
            self._rest += part
        line, _, self._rest = self._rest.partition(b"\n")
        return line

    def attend(self, host: NodeProcess) -> None:
        """Handle commands as they come."""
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
            if command.start_node is not None:
                host.start_node(command.start_node, command.expected)
            if command.stop_node:
                host.stop_node(command.stop_node, command.because)
            if command.number:
                host.use_faults(command.faults, command.number, command.because)
            if command.image is not None:
                host.use_image(command.image)
            if command.stop:
                host.because = command.stop
                self._stopped.set()

    async def stopped(self) -> None:
        """Wait until the launcher tells the process to stop, or is gone."""
        await self._stopped.wait()


async def _serve(pipes: Pipes, assignment: Assignment) -> int:
    broken: list[BaseException] = []
    mark = os.environ.get(MARK, "none")
    loop = asyncio.get_running_loop()
    try:
        host = NodeProcess(assignment, pipes.report)
        endpoint = host.bind()
    except (UserError, TypeError, OSError) as error:
        pipes.report(Report("failed", because=str(error)))
        return EXIT_USAGE

    def on_error(_loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        loop.default_exception_handler(context)
        if "handle" not in context:
            return  # not a callback of the loop: a neglected task or transport of some library
        # A mistake in zactor itself: the kernel's state may be wrong, so the process ends.
        broken.append(context.get("exception") or RuntimeError(context["message"]))
        ended.cancel()

    calm_allocator()
    calm_collector()
    loop.set_exception_handler(on_error)
    pipes.report(Report("bound", endpoint=endpoint))
    ended = loop.create_task(host.ended())
    stopped = loop.create_task(pipes.stopped())
    pipes.attend(host)
    await asyncio.wait((ended, stopped), return_when=asyncio.FIRST_COMPLETED)
    signal.alarm(GRACE_S)
    await host.stop()
    # Not only by the launcher afterwards: exit functions and threads of this process may wait for them.
    end_leftovers({os.getpid(): mark})
    stopped.cancel()
    ended.cancel()
    failure = host.failure or (f"zactor itself failed: {broken[0]!r}" if broken else None)
    if failure is not None:
        pipes.report(Report("failed", because=failure))
        return EXIT_ENDED
    return 0


def main() -> int:
    """Run one process of a topology. Returns its exit code."""
    die_with_parent(int(sys.argv[2]))
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # Ctrl-C is handled by the launcher alone
    pipes = Pipes()
    assignment = msgspec.json.decode(pipes.first_line(), type=Assignment)
    return asyncio.run(_serve(pipes, assignment))


if __name__ == "__main__":
    sys.exit(main())
