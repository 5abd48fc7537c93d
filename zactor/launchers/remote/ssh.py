"""The ssh command that starts an agent on a host, and the rules for trying it again.

sshd gives a command to the user's login shell, which may be fish or tcsh, and may print something first. So the command
has a form that all shells read alike, and the host prints `MARK` before anything else.
"""

from __future__ import annotations

import base64
import contextlib
import os
import random
import re
import select
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Sequence

from zactor.backoff import Backoff
from zactor.errors import UserError
from zactor.topology.model import Host

SSH = "ssh"

MARK = b"zactor-hand-begins\n"

CONNECT_S = 10.0
"""Seconds for the first answer of a host."""

LOGINS_MAX = 8
"""The most logins at a time. From 10 on, sshd turns some away (`MaxStartups`), and all hosts may share a bastion."""

CROWDED_TRIES_MAX = 5
CROWDED_S = 0.5
"""The most tries at an sshd that turns connections away, and the approximate seconds before the second try."""

REFUSED_S = 5.0
REFUSED_S_MAX = 300.0
"""The first and the longest pause after a refused login. sshd shuts out a computer that fails more often than once in 5
s (`PerSourcePenalties`), and fail2ban shuts out a computer that fails five times in ten minutes."""

OPTIONS = (
    "BatchMode=yes",
    "ConnectTimeout=5",
    "ServerAliveInterval=5",
    "ControlMaster=no",  # a master of ours would outlive the connection that it serves
    "ClearAllForwardings=yes",
    "RemoteCommand=none",
)
"""Options that win over the user's `~/.ssh/config`."""

FIRST = f"""import sys
sys.stdout.write("\\n" + {MARK.decode()!r})
sys.stdout.flush()
here = sys.executable
if sys.version_info < (3, 11):
    sys.exit("zactor needs Python 3.11 or newer; %s is %d.%d" % ((here,) + sys.version_info[:2]))
try:
    from zactor.launchers.hand import main
except ImportError as problem:
    sys.exit("%s cannot run zactor: %s; install it there, or name another python for this host" % (here, problem))
main()
"""
"""The first code that runs on a host. Every version of Python understands this code."""

_DECODE = "import sys; sys.path[:] = filter(None, sys.path); import base64; exec(base64.b64decode(sys.argv.pop(1)))"
"""Runs `FIRST` without the home folder in the path, as `-P` would in a newer Python."""

_REFUSED = re.compile(r"Permission denied \(|Too many authentication failures|Host key verification failed")
_CROWDED = re.compile(r"_exchange_identification|Connection (closed|reset) by \S+ port|during banner exchange")

_logins = threading.BoundedSemaphore(LOGINS_MAX)


class NoAnswer(UserError):
    """A connection has failed or ended. `said` is its standard error; None if the connection only fell silent."""

    def __init__(self, text: str, said: str | None = "") -> None:
        super().__init__(text)
        self.said = said


def command(host: Host, arguments: Sequence[str], *, packed: bool = False) -> list[str]:
    """Return the ssh command that runs the agent's program on a host. `packed` turns compression on."""
    tilde = re.match(r"(~[\w.-]*/)?(.*)", host.python or sys.executable, re.DOTALL)
    assert tilde is not None
    chosen = f"p={tilde[1] or ''}{_word(tilde[2])}"
    if not host.python:  # if the host has this Python at the same path, the topology need not name it
        chosen += '; [ -x "$p" ] || p=python3'
    words = " ".join(map(_word, (base64.b64encode(FIRST.encode()).decode(), *arguments)))
    script = f"""exec sh -c '{chosen}; exec "$p" -c "{_DECODE}" {words}'"""
    options = [word for option in OPTIONS for word in ("-o", option)]
    return [SSH, "-T", "-x", *(["-C"] if packed else []), *options, "--", host.ssh or host.address, script]


def _word(text: str) -> str:
    """Quote a word for sh, using no character that a login shell changes within single quotes."""
    if re.fullmatch(r"[\w./+=-]+", text, re.ASCII):
        return text
    if not text:
        return '""'
    return '"$(printf "' + "".join(f"\\{byte:03o}" for byte in os.fsencode(text)) + '")"'


class Tries:
    """Chooses the command and the pause for the next try to connect to one host.

    A try uses the user's master connection (`ControlMaster`), which may be the only way to log in. But a master that
    the network has dropped stays silent for many minutes. So the try after a silence bypasses the master.
    """

    def __init__(self, words: Sequence[str]) -> None:
        self._words = list(words)
        self._is_direct = False
        self._refusals = self._crowds = self._silences = 0

    @property
    def words(self) -> list[str]:
        """The command of the next try."""
        program, *rest = self._words
        return [program, *(["-o", "ControlPath=none"] if self._is_direct else []), *rest]

    def worked(self) -> None:
        """Note that the host has answered."""
        self._refusals = self._crowds = self._silences = 0

    def failed(self, problem: NoAnswer) -> float | None:
        """Note a failure. Return the seconds until the next try, or None for the usual pause."""
        if self._words[0] != SSH:
            return None
        if problem.said is None:
            self._is_direct = True
            self._silences += 1
            return 0.0 if self._silences == 1 else None
        if _REFUSED.search(problem.said):
            self._is_direct = False
            self._refusals += 1
            return Backoff(REFUSED_S, REFUSED_S_MAX).at(self._refusals - 1)
        if _CROWDED.search(problem.said) and self._crowds + 1 < CROWDED_TRIES_MAX:
            self._crowds += 1
            return CROWDED_S * self._crowds * random.uniform(0.5, 1.5)  # noqa: S311 - jitter
        return None

    def again_s(self, problem: NoAnswer) -> float:
        """Return the pause before the next try of a command that a user waits for. Raises `problem` to give up."""
        pause_s = self.failed(problem)
        if pause_s is None or self._refusals:
            raise problem
        return pause_s


def ended(said: bytes, printed: bytes = b"") -> NoAnswer:
    """Return the error for a connection that has ended, from its standard error and the output of the login shell."""
    text = said.decode(errors="replace").strip()
    lines = text.splitlines()
    if not lines:
        return NoAnswer(f"the connection has ended{_shown(printed)}", text)
    # ssh ends with a line about the connection, also where a jump host or a key is the cause.
    return NoAnswer(next(filter(_REFUSED.search, lines), lines[-1]), text)


def silent(within_s: float, printed: bytes = b"") -> NoAnswer:
    """Return the error for a connection that has sent nothing for `within_s`."""
    return NoAnswer(f"no answer for {within_s:g} s{_shown(printed)}", None)


def _shown(printed: bytes) -> str:
    lines = printed.decode(errors="replace").strip().splitlines()
    return f"; its shell printed {lines[-1][-200:]!r}, and did not run the command" if lines else ""


def kill(pid: int) -> None:
    """Kill an ssh together with its `ProxyCommand`. The ssh must lead its own session, and must not be reaped yet."""
    with contextlib.suppress(ProcessLookupError):
        os.killpg(pid, signal.SIGKILL)


class HostPipes:
    """Blocking pipes to the agent's program on a host, with the login shell's output skipped. Call `close`.

    Raises `UserError` with the text of ssh.
    """

    def __init__(self, words: Sequence[str]) -> None:
        tries = Tries(words)
        while True:
            try:
                with _logins:
                    return self._start(tries.words)
            except NoAnswer as problem:
                time.sleep(tries.again_s(problem))

    def _start(self, words: list[str]) -> None:
        pipe = subprocess.PIPE
        try:
            process = subprocess.Popen(words, stdin=pipe, stdout=pipe, stderr=pipe)  # noqa: S603 - ssh, or ourselves
        except OSError as problem:
            raise UserError(f"{words[0]} cannot be run: {problem.strerror}") from None
        assert process.stdin and process.stdout and process.stderr  # noqa: PT018
        self.process = process
        self.sink = process.stdin
        self.source = process.stdout
        self._errors = process.stderr
        try:
            if words[0] == SSH:
                _skip_shell(self.source.fileno(), self._errors.fileno())
        except BaseException:
            process.kill()
            self.close()
            raise

    def failure(self) -> str:
        """Wait for the end of the command, and return the reason from its standard error."""
        return str(ended(self._errors.read())).removeprefix("zactor: ")

    def close(self) -> None:
        """Close the pipes, which ends the command, and wait for its end."""
        with contextlib.suppress(BrokenPipeError), self.process:
            pass


def _skip_shell(out: int, errors: int) -> None:
    """Read the output up to `MARK`, and no further."""
    heard = {out: bytearray(), errors: bytearray()}
    waiting = select.poll()
    for stream in heard:
        waiting.register(stream, select.POLLIN)
    streams = set(heard)
    deadline_s = time.monotonic() + CONNECT_S
    while not heard[out].endswith(MARK):
        ready = waiting.poll(max(0.0, deadline_s - time.monotonic()) * 1000) if streams else []
        if not ready or time.monotonic() > deadline_s:
            printed = bytes(heard[out])
            raise silent(CONNECT_S, printed) if out in streams else ended(bytes(heard[errors]), printed)
        for stream, _ in ready:
            part = os.read(stream, 1 if stream == out else 1 << 16)
            heard[stream] += part
            if not part:
                streams.remove(stream)
                waiting.unregister(stream)
