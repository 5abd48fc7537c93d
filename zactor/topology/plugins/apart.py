"""Runs work that imports code of users in a throwaway process, so that the import cannot disturb the command.

A user's file may print, set variables, start threads and programs, and open ports when it is imported. `apart` first
tries the work in this process, since the kinds that ship with zactor do none of this. When the registry is about to
import other code, the work is abandoned, and begun again in a fork, or on macOS in a new Python. Only the result or the
error comes back, as JSON.
"""

from __future__ import annotations

import contextlib
import gc
import os
import re
import select
import signal
import socket
import sys
import threading
import traceback
from collections.abc import Callable, Iterator, Mapping
from contextvars import ContextVar
from functools import partial
from typing import Any, NoReturn, TypeVar, get_type_hints

import msgspec

from zactor.deploys.code import kept_code
from zactor.errors import Refused, UserError, ZactorError
from zactor.system.files import open_handles
from zactor.system.processes import ChildProcess
from zactor.system.sockets import leave_the_network
from zactor.system.support import CAN_FORK, IS_LINUX
from zactor.topology.plugins import import_path, progress
from zactor.topology.plugins.import_path import ImportPath
from zactor.values.input.words import encode
from zactor.values.texts.text import readable

T = TypeVar("T")

LOOK_S = 0.05
"""Seconds between two checks whether a silent throwaway process has ended. Its subprocesses may keep its pipes open."""

PRINTED_BYTES_MAX = 2000
"""The last bytes of output that are shown when a throwaway process ends without a result."""

_may_import: ContextVar[bool] = ContextVar("may_import", default=True)
_is_throwaway = False
_lacked_port = False

_NO_PORT = re.compile("address already in use|failed to bind", re.IGNORECASE)
"""Matches the errors of libraries for a port that is taken: the system's words, and gRPC's."""

_SPAWNED = """
import pickle, sys
sys.path[:] = pickle.load(sys.stdin.buffer)
from zactor.topology.plugins.apart import _work
_work(*pickle.load(sys.stdin.buffer), is_offline=False)
"""
"""The program of a throwaway process that is no fork."""


class ForeignCode(BaseException):
    """Aborts work that is about to import code from outside zactor. No handler of ordinary errors may catch this."""


class _Outcome(msgspec.Struct):
    """The reply of a throwaway process: its result as JSON, or else the class name and the text of its error."""

    result: msgspec.Raw = msgspec.Raw(b"null")
    error: str = ""
    text: str = ""
    lacked_port: bool = False


_ERRORS: dict[str, type[Exception]] = {each.__name__: each for each in (UserError, Refused, ZactorError)}


def apart(function: Callable[..., T], *arguments: Any) -> T:
    """Return `function(*arguments)`, without importing code of users into this process.

    The function may be called more than once, so it must change nothing before its first import. Its result must fit
    its return annotation as JSON. In a throwaway process its output is discarded, and its errors come back as
    `UserError`, `Refused` or `ZactorError`. For macOS, function and arguments must be picklable, and must need no state
    of this process.
    """
    if _is_throwaway:
        return function(*arguments)
    with contextlib.suppress(ForeignCode), only_shipped():
        return function(*arguments)
    work = partial(_with_code, kept_code.current(), function, *arguments)
    outcome = _in_a_child(work, is_offline=False)
    if outcome.lacked_port and IS_LINUX:
        # A library in C has opened a port that the running node holds. In an empty network all ports are free.
        with contextlib.suppress(UserError):
            outcome = _in_a_child(work, is_offline=True)
    if outcome.error:
        raise _ERRORS[outcome.error](outcome.text)
    result: T = msgspec.json.decode(outcome.result, type=get_type_hints(function)["return"])
    return result


def _with_code(code: kept_code.KeptCode | None, function: Callable[..., T], *arguments: Any) -> T:
    """Call a function that imports from the kept code which the command is viewing, if there is any."""
    if code is not None:
        from zactor.deploys.code import kept_imports

        kept_imports.use(code)
    return function(*arguments)


def is_throwaway() -> bool:
    """Return whether this process was started by `apart`, only to import code of users."""
    return _is_throwaway


@contextlib.contextmanager
def only_shipped() -> Iterator[None]:
    """Raise `ForeignCode` in this block before the registry imports code that does not ship with zactor."""
    before = _may_import.set(False)
    try:
        yield
    finally:
        _may_import.reset(before)


def before_import() -> None:
    """Raise `ForeignCode` within `only_shipped`; else do nothing. Call this before importing code of users."""
    if not _may_import.get():
        raise ForeignCode


def import_failed(because: str) -> None:
    """Note whether an import's error says that a port is taken. On Linux, `apart` then retries without a network."""
    global _lacked_port
    _lacked_port |= _is_throwaway and _NO_PORT.search(because) is not None


@contextlib.contextmanager
def within(environment: Mapping[str, str]) -> Iterator[None]:
    """Set environment variables for the block, since a kind's file may need its node's variables at import.

    The folders of their `PYTHONPATH` are added to `sys.path`, except within `only_shipped`, and stay there.
    """
    before = {name: os.environ.get(name) for name in environment}
    os.environ.update(environment)
    if _may_import.get():  # the folders stay, for the imports that the code makes later
        folders = [os.path.abspath(each) for each in environment.get("PYTHONPATH", "").split(os.pathsep) if each]
        missing = [folder for folder in folders if folder not in sys.path]
        sys.path[:0] = missing
        import_path.added.update(set(missing) - import_path.added.keys())
    try:
        yield
    finally:
        for name, value in before.items():
            if value is None:
                os.environ.pop(name, None)
            else:
                os.environ[name] = value


def import_as_launched(path: ImportPath | msgspec.UnsetType) -> None:
    """Import from now on as a process does that a program has launched with this path; not within `only_shipped`."""
    if path is not msgspec.UNSET and _may_import.get():
        import_path.use(path)


@contextlib.contextmanager
def quietly() -> Iterator[None]:
    """Discard the output of this block, and give its sockets free local ports in place of fixed ports.

    This is for the imports of commands that run the code themselves, such as `sim` and `replay`.
    """
    with open(os.devnull, "wb") as nothing, _printing_into(nothing.fileno()), free_ports():
        yield


@contextlib.contextmanager
def _printing_into(handle: int) -> Iterator[None]:
    _flush()
    before = {stream: os.dup(stream) for stream in (1, 2)}
    try:
        for stream in before:
            os.dup2(handle, stream)
        yield
    finally:
        _flush()
        for stream, copy in before.items():
            os.dup2(copy, stream)
            os.close(copy)


def _flush() -> None:
    for stream in (sys.stdout, sys.stderr):
        with contextlib.suppress(OSError, ValueError, AttributeError):  # nobody reads it, or there is none
            stream.flush()


@contextlib.contextmanager
def free_ports() -> Iterator[None]:
    """Make sockets bind a free local port in place of a fixed port, which the node may hold or need in a moment."""
    bind = socket.socket.bind

    def bind_any(self: socket.socket, address: Any) -> None:
        if self.family == socket.AF_INET and address[1]:
            address = ("127.0.0.1", 0)
        elif self.family == socket.AF_INET6 and address[1]:
            address = ("::1", 0)
        bind(self, address)

    socket.socket.bind = bind_any  # type: ignore[method-assign,assignment]
    try:
        yield
    finally:
        socket.socket.bind = bind  # type: ignore[method-assign]


def _in_a_child(work: Callable[[], object], *, is_offline: bool) -> _Outcome:
    """Call `work` in a throwaway process, then kill that with its subprocesses. Raises `UserError` without a reply."""
    _flush()
    if signal.getsignal(signal.SIGCHLD) == signal.SIG_IGN:  # inherited; the system would then reap the child at once
        with contextlib.suppress(ValueError):  # this is not the main thread
            signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    outcome, outcome_end = os.pipe()
    printed, printed_end = os.pipe()
    alive_end, alive = os.pipe()
    # Python drops a KeyboardInterrupt that comes in the hooks of a fork. So Ctrl-C waits until the child can be ended.
    mask = signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGINT})
    try:
        pid = os.fork() if CAN_FORK else _spawn(work, outcome_end, printed_end, alive_end)
    except BaseException as problem:  # also work that cannot be pickled, or an audit hook that forbids forks
        for handle in (outcome, outcome_end, printed, printed_end, alive_end, alive):
            os.close(handle)
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)
        if isinstance(problem, OSError):
            raise UserError(f"cannot start a process to import the actor classes: {problem.strerror}") from None
        raise
    for handle in (outcome, printed, alive) if pid == 0 else (outcome_end, printed_end, alive_end):
        os.close(handle)
    if pid == 0:
        _work(work, outcome_end, printed_end, alive_end, is_offline=is_offline)
    child = ChildProcess(pid)
    try:
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)
        line, last_words = _receive(child, outcome, printed)
    finally:
        child.signal(signal.SIGKILL)
        with contextlib.suppress(ProcessLookupError, PermissionError):
            os.killpg(pid, signal.SIGKILL)
        code = child.reap()
        for handle in (outcome, printed, alive):
            os.close(handle)
    if not line.endswith(b"\n"):
        how = f"was killed by signal {-code}" if code < 0 else f"ended with exit {code}"
        said = f". The process printed:\n{last_words.decode(errors='replace').strip()}" if last_words.strip() else ""
        raise UserError(
            f"cannot load the actor classes: the process that imported them {how}. To find the cause, import their "
            f"files in Python yourself{said}"
        )
    return msgspec.json.decode(line, type=_Outcome)


def _spawn(work: Callable[[], object], outcome: int, printed: int, alive: int) -> int:
    """Start a new Python that gets what a fork would inherit: the work, `sys.path`, and open files. Return its pid."""
    import pickle
    import subprocess

    order = pickle.dumps(sys.path) + pickle.dumps((work, outcome, printed, alive))
    inherited = [outcome, printed, alive]
    for handle in open_handles():  # such as that of `--set token=@<(pass shop)`
        with contextlib.suppress(OSError):
            if handle > 2 and os.get_inheritable(handle):
                inherited.append(handle)
    command = [sys.executable, "-P", "-c", _SPAWNED]
    process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=printed, stderr=printed, pass_fds=inherited)  # noqa: S603
    process.returncode = 0  # else `Popen` would wait for it, too
    assert process.stdin is not None
    with contextlib.suppress(BrokenPipeError), process.stdin:  # its output says why it has ended
        process.stdin.write(order)
    return process.pid


def _receive(child: ChildProcess, outcome: int, printed: int) -> tuple[bytes, bytes]:
    """Read a throwaway process's line with the outcome, which may be incomplete, and the end of its output."""
    line = bytearray()
    last_words = b""
    pipes = select.poll()
    for handle in (outcome, printed):
        pipes.register(handle, select.POLLIN)
    while not line.endswith(b"\n"):
        has_ended = child.has_ended()
        ready = [handle for handle, _ in pipes.poll(0 if has_ended else LOOK_S * 1000)]
        for handle in ready:
            part = os.read(handle, 1 << 20)
            if not part:
                pipes.unregister(handle)
            elif handle == outcome:
                line += part
            else:
                last_words = (last_words + part)[-PRINTED_BYTES_MAX:]
        if has_ended and outcome not in ready:
            break
    return bytes(line), last_words


def _work(work: Callable[[], object], outcome: int, printed: int, alive: int, *, is_offline: bool) -> NoReturn:
    """The main function of a throwaway process. No exit function runs: it might remove a file of the running node."""
    global _is_throwaway
    try:
        _is_throwaway = True
        gc.enable()  # a command may have paused it for its own imports
        os.setsid()
        os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
        progress.keep_standard_error()
        for stream in (1, 2):
            os.dup2(printed, stream)
        if is_offline:
            leave_the_network()
        threading.Thread(target=_end_with_parent, args=(alive,), daemon=True).start()
        with free_ports(), open(outcome, "wb") as pipe:
            pipe.write(msgspec.json.encode(_outcome_of(work)) + b"\n")
    except BaseException:
        traceback.print_exc()
    finally:
        os._exit(1)


def _outcome_of(work: Callable[[], object]) -> _Outcome:
    try:
        return _Outcome(msgspec.Raw(encode(work())), lacked_port=_lacked_port)
    except ZactorError as error:
        name = next(name for name, kind in _ERRORS.items() if isinstance(error, kind))
        return _Outcome(error=name, text=readable(str(error)), lacked_port=_lacked_port)


def _end_with_parent(alive: int) -> None:
    with contextlib.suppress(OSError):  # the imported code has closed the pipe
        os.read(alive, 1)
        os.killpg(0, signal.SIGKILL)
