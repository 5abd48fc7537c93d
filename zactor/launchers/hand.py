"""The main program of an agent. Launchers of all versions start the agent by this name, so the module must stay here.

    python -m zactor.launchers.hand NAME [FOLDER]

connects standard input and output with the topology's agent (`remote/agent.py`), and starts the agent if none runs.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import socket
import subprocess
import sys
import threading
import time
from pathlib import Path

from zactor.errors import UserError
from zactor.launchers.remote.agent import SOCKET, Agent
from zactor.launchers.remote.protocol import FILES, SERVE, STATE_MODE, agent_program
from zactor.live.home.folders import AgentHome, AlreadyRunning
from zactor.storage.atomic import make_folders, write_whole
from zactor.system.sockets import reachable
from zactor.system.support import require_linux

START_S = 10.0
"""Seconds for a new agent to listen."""

OUTPUT = "hand.out"
"""The file with the standard output and error of a topology's agents."""

PLACES = "places"
"""A folder in `~/.zactor`. For each topology that is kept elsewhere, a file there has the path."""


def _home_of(name: str, folder: str) -> AgentHome:
    """Return the topology's home on this host: in `folder`, or else where it was last, or else in `~/.zactor`.

    Any other folder than `~/.zactor` is noted there for the next call.
    """
    usual = Path("~/.zactor").expanduser()
    last = usual / PLACES / name
    if not folder and last.exists():
        folder = last.read_text()
    chosen = Path(folder).expanduser() if folder else usual
    if chosen != usual:
        with contextlib.suppress(OSError):  # the home is read-only, or another host on this computer was quicker
            make_folders(last.parent)
            write_whole(last, str(chosen.absolute()).encode(), durable=False)
    return AgentHome(chosen / name, name)


def _connected(home: AgentHome) -> socket.socket:
    """Connect to the agent, and start the agent if none runs. Raises `UserError`."""
    deadline_s = time.monotonic() + START_S
    agent: subprocess.Popen[bytes] | None = None
    while True:
        connection = socket.socket(socket.AF_UNIX)
        try:
            connection.connect(reachable(home.sockets / SOCKET))
            return connection
        except OSError as problem:
            connection.close()
            if time.monotonic() > deadline_s:
                raise UserError(
                    f"zactor's agent on the host (folder {home.folder}) does not accept connections: {problem}"
                ) from None
        if agent is not None and (code := agent.poll()):
            raise UserError(
                f"zactor's agent on the host (folder {home.folder}) cannot start: {_last_words(home, code)}"
            )
        if agent is None and home.running() is None:
            home.make()
            with open(home.folder / OUTPUT, "ab") as output:
                agent = subprocess.Popen(  # noqa: S603 - ourselves
                    agent_program(home.name, str(home.folder.parent), SERVE),
                    stdin=subprocess.DEVNULL,
                    stdout=output,
                    stderr=output,
                    start_new_session=True,
                )
        time.sleep(0.02)


def _last_words(home: AgentHome, code: int) -> str:
    """Note the exit code of an agent that has failed, and return its last line.

    On a full disk the agent could write no line. Then the note fails too, and its error is the reason.
    """
    path = home.folder / OUTPUT
    lines = path.read_text(errors="replace").splitlines()
    note = f"the agent has ended with exit code {code}"
    try:
        with path.open("a") as output:
            output.write(f"{note}\n")
    except OSError as problem:
        return problem.strerror or str(problem)
    return lines[-1].removeprefix("zactor: ") if lines else note


def _join(connection: socket.socket) -> None:
    """Copy between the connection and standard input and output, and exit when either side ends."""

    def back() -> None:
        with contextlib.suppress(OSError):
            while part := connection.recv(1 << 16):
                os.write(1, part)
        os._exit(0)

    answers = threading.Thread(target=back, daemon=True)
    answers.start()
    try:
        while part := os.read(0, 1 << 16):
            connection.sendall(part)
    except OSError:  # the agent has ended, and its last lines may still be in flight
        answers.join(START_S)
    os._exit(0)


def _serve(home: AgentHome) -> None:
    try:
        home.acquire("", "")
    except AlreadyRunning:  # another process was quicker
        return
    try:
        asyncio.run(Agent(home).serve())
    finally:
        home.release()


def main() -> None:
    """Join standard input and output to a topology's agent, which is started if needed.

    A third argument names another task: run the agent itself, transfer state, or send the files of a run.
    """
    name, folder, *task = [*sys.argv[1:], ""][:3]
    home = _home_of(name, folder)
    try:
        require_linux("a host of a topology", "choose another computer")
        if task == [SERVE]:
            _serve(home)
        elif task == [STATE_MODE]:
            from zactor.launchers.backup import transfer

            transfer.serve(home, sys.stdin.buffer, sys.stdout.buffer)
        elif task == [FILES]:
            from zactor.launchers.remote import fetch

            fetch.main(home.folder)
        else:
            _join(_connected(home))
    except (UserError, OSError) as problem:
        sys.exit(f"zactor: {problem}")


if __name__ == "__main__":
    main()
