"""`view`: serves the viewer's page for a run, or writes the page as one HTML file."""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
import sys
import threading
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import msgspec
import typer

from zactor.cli.commands.runs import fetch_hosts, running_home
from zactor.cli.common import INTERRUPTED, OK, SinceOption, UntilOption, catch_signals, say
from zactor.cli.parsing.flags import ONLY, Commands, TopologyFlags
from zactor.cli.parsing.run_args import need_numpy, place_of, times_of, write_pieces
from zactor.errors import UserError, ZactorError
from zactor.live.home.folders import Home, command_name
from zactor.system.machine import has_screen
from zactor.values.texts.phrases import counted
from zactor.view.pages import PageReader, runs_page

if TYPE_CHECKING:
    from zactor.clients.activity import RunSample
    from zactor.view.parts import Parts

app = Commands()


@app.command()
def view(
    what: Annotated[
        str,
        typer.Argument(metavar="FILE|RUN|BUNDLE", help="A topology file, a run, or a failure that `sim` has saved."),
    ] = "latest",
    html: Annotated[
        Path | None, typer.Option("--html", metavar="OUT", help="Write the page with its data as one file.")
    ] = None,
    port: Annotated[
        int,
        typer.Option(
            "--port", metavar="PORT", min=0, max=65535, help="Listen on 127.0.0.1:PORT; 0 chooses a free port."
        ),
    ] = 0,
    replay: Annotated[
        bool, typer.Option("--replay", help="Show what a message changed in its receiver. This runs your code.")
    ] = False,
    since: SinceOption = None,
    until: UntilOption = None,
    flags: TopologyFlags = ONLY,
) -> int:
    """Show a run in the browser: a map of its nodes, a timeline, and each message.

    For a running topology, the page also lists the runs of its workflows, each with its history. The command prints the
    page's address, and serves the page until Ctrl-C. On a terminal it also opens the browser.
    """
    if replay and html is not None:
        raise UserError(
            "--replay needs a running web server, so it cannot be used with --html; leave out --replay. The HTML file "
            "will show a `zactor replay` command that you can run yourself"
        )
    need_numpy()
    shown = _ViewedRun(*place_of(what, *flags), since, until, can_replay=replay)
    if html is None:
        return asyncio.run(_serve(shown, port))
    from zactor.view.document import document

    parts = shown.read()
    parts.is_live = False
    for gap in parts.gaps:
        say(gap)
    write_pieces(document(parts), html)
    count = len(parts.rows)
    sys.stderr.write(f"{html}: {counted(count, 'message')}\n")
    return OK


async def _serve(shown: _ViewedRun, port: int) -> int:
    from zactor.view.replays import MessageReplays
    from zactor.view.server import ViewServer

    loop = asyncio.get_running_loop()
    try:
        server = ViewServer(port, shown.read, lambda: asyncio.run_coroutine_threadsafe(shown.look(), loop).result())
    except OSError as problem:
        raise UserError(f"--port {port}: {problem.strerror}; choose another port, or leave out --port") from None
    server.has_runs = shown.has_runs
    server.ask_runs = lambda *asked: asyncio.run_coroutine_threadsafe(shown.ask_runs(*asked), loop).result()
    ended: asyncio.Queue[int] = asyncio.Queue()
    with server, contextlib.ExitStack() as stack:
        if shown.can_replay:
            server.replays = stack.enter_context(contextlib.closing(MessageReplays(shown.where)))
        if shown.has_times:  # so that a wrong --since or --until is reported here, and not on the page
            server.reading()
        elif not shown.is_live():
            threading.Thread(target=server.read_ahead, daemon=True).start()
        if shown.has_runs():
            runs_page()  # imported now, and not while the first list is awaited
        catch_signals(ended.put_nowait)
        server.timeout = 0
        loop.add_reader(server, server.handle_request)
        print(server.address, flush=True)
        if sys.stdout.isatty():
            say("Ctrl-C ends the page's server")
            threading.Thread(target=_open, args=(server.entrance,), daemon=True).start()
        number = await ended.get()
        loop.remove_reader(server)
    return INTERRUPTED if number == signal.SIGINT else OK


def _open(address: str) -> None:
    import webbrowser

    # Without a screen, `webbrowser` would start a text browser in this terminal, which cannot show the page.
    if not ((has_screen() or "BROWSER" in os.environ) and webbrowser.open(address)):
        port = address.split("/")[2].rpartition(":")[2]
        say(f"open this address in a browser; from another computer first: ssh -L {port}:127.0.0.1:{port} HOST")


class _ViewedRun:
    """The run that the page shows: its files and, while it runs, its processes."""

    def __init__(
        self, home: Home | None, where: Path, since: str | None, until: str | None, *, can_replay: bool = False
    ) -> None:
        self.can_replay = can_replay
        self._home = home
        self.where = where
        self._times = (since, until)
        self.has_times = self._times != (None, None)
        self._span: tuple[int, int] | None = None
        self._turn = asyncio.Lock()
        self._before: RunSample | None = None
        self._runs: PageReader | None = None

    def read(self) -> Parts:
        """Read the run's files as they are now, and return the data of the page."""
        from zactor.debug.runs.run import RunFolder
        from zactor.view.parts import Parts

        is_running = self.is_live()
        if not self.where.is_dir():
            raise UserError(f"{self.where} was removed")
        if self._home is not None and self._span is not None:
            fetch_hosts(self._home, self.where, only_logs=False)
        run = RunFolder(self.where, is_running=is_running)
        self._span = self._span or times_of(run, *self._times)
        parts = Parts(run, self._span, command_name(), is_live=is_running and self._times[1] is None)
        parts.can_replay = self.can_replay
        return parts

    def is_live(self) -> bool:
        """Return whether the run goes on."""
        return running_home(self._home, self.where) is not None

    def has_runs(self) -> bool:
        """Return whether the page can list workflow runs: the topology is running, and has a workflow."""
        if self._home is None or not self.is_live():
            return False
        try:
            topology = self._home.read_run(self.where.name)
        except FileNotFoundError:  # the launcher has just started
            return False
        return any(node.is_workflow for node in topology.nodes.values())

    async def ask_runs(self, question: str, given: dict[str, str]) -> object:
        """Answer a question of the page about the runs of workflows. Raises `ZactorError`."""
        if self._home is None:
            raise UserError("Workflow runs can be shown only while the topology is running.")
        self._runs = self._runs or runs_page().new_reader(self._home)
        return await self._runs(question, given)

    async def look(self) -> list[dict[str, Any]] | None:
        """Sample the running topology, and return the rows of `ps` and `top` together, with rates since the last call.

        Return None when the run has ended, and [] if the topology does not answer.
        """
        from zactor.cli.commands.ps import for_people
        from zactor.cli.commands.top import look
        from zactor.clients.activity import between
        from zactor.view.client import ViewerClient

        async with self._turn:
            if self._home is None or not self.is_live():
                return None
            try:
                async with ViewerClient(self._home) as client:  # connecting each time costs less than staying connected
                    now = await look(client)
            except (ZactorError, FileNotFoundError):  # it is starting or stopping
                return []
            rows = between(self._before or now, now).rows
            self._before = now
        for row in now.rows:
            for_people(row)
        return [{**msgspec.structs.asdict(top), **row} for top, row in zip(rows, now.rows, strict=True)]
