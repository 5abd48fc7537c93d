"""The guard of the real world: user code in a simulation or a replay changes no file, connects nowhere, starts nothing.

Python raises an audit event (PEP 578) before each such call, under whatever name the caller has imported the function.
A hook for these events cannot be removed, so only the first guard adds it, and a live process has none.

The stack says whose call it is: see `_callers_of`. `escapes.py` has the clocks and the random numbers, and
`held_open.py` finds what was opened before the guard began.
"""

from __future__ import annotations

import functools
import importlib
import os
import sys
import tempfile
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from types import FrameType
from typing import Any
from urllib.parse import parse_qs, unquote, urlsplit

from zactor.errors import is_own_file
from zactor.sim.calls.simulated_thread import simulated_thread
from zactor.sim.guards.escapes import (
    SimulationEscape,
    frames_of_program,
    is_package_data,
    is_users_file,
    noted_escape,
    place_of,
    programs,
)
from zactor.system.files import path_of
from zactor.topology.model import Topology

_FILES: dict[str, tuple[tuple[int, int | None], ...]] = {
    **dict.fromkeys(("open", "os.truncate", "os.chflags", "os.setxattr", "os.removexattr"), ((0, None),)),
    **dict.fromkeys(("os.mkfifo", "os.mknod", "dbm.gnu.open", "dbm.ndbm.open", "sqlite3.connect"), ((0, None),)),
    **dict.fromkeys(("os.listdir", "os.scandir", "os.write", "os.pwrite"), ((0, None),)),
    **dict.fromkeys(("zactor.open", "os.remove", "os.rmdir", "shutil.rmtree"), ((0, 1),)),
    **dict.fromkeys(("os.mkdir", "os.chmod"), ((0, 2),)),
    **dict.fromkeys(("os.chown", "os.utime"), ((0, 3),)),
    **dict.fromkeys(("os.rename", "os.link"), ((0, 2), (1, 3))),
    "os.symlink": ((1, 2),),
}
"""The events of files. Each pair has the positions of a path, and of the descriptor of the folder where it begins."""

_ON_LINKS = ("os.remove", "os.rename", "os.symlink")
"""These change a symbolic link itself, and not its target."""

_OTHERS = {
    **dict.fromkeys(("socket.__new__", "socket.connect", "socket.bind", "socket.sendto", "socket.sendmsg"), "a socket"),
    **dict.fromkeys(("zmq.connect", "zmq.bind"), "a socket"),
    **dict.fromkeys(("socket.getaddrinfo", "socket.gethostbyname"), "the real name server"),
    **dict.fromkeys(("socket.gethostbyaddr", "socket.getnameinfo"), "the real name server"),
    **dict.fromkeys(("subprocess.Popen", "_posixsubprocess.fork_exec", "os.system", "os.exec"), "another process"),
    **dict.fromkeys(("os.fork", "os.forkpty", "os.posix_spawn", "os.kill", "os.killpg"), "another process"),
    **dict.fromkeys(("threading.start", "_thread.start_new_thread", "_thread.start_joinable_thread"), "a thread"),
    "concurrent.futures.submit": "a thread",  # an import may have started it
}

_EVENTS = frozenset((*_FILES, *_OTHERS))

_UNAUDITED = (
    *("os:mkfifo", "os:mknod", "os:write", "os:pwrite", "dbm.gnu:open", "dbm.ndbm:open", "_posixsubprocess:fork_exec"),
    *("threading:Thread.start", "_thread:start_new_thread", "concurrent.futures:ThreadPoolExecutor.submit"),
)
"""The functions for which Python, or an older release of it, raises no event."""

_OF_ZMQ = ("zmq:Socket.connect", "zmq:Socket.bind")
"""These get their events only once somebody imports zmq, which a simulation does not need."""

LOGGERS = ("logging.", "structlog.", "loguru.", "zactor.logs.capture.")

_IMPORTERS = ("zactor.topology.plugins.", "zactor.deploys.code.")

_REAL = (*LOGGERS, "pdb.", "bdb.", "debugpy.", "pydevd", "_pydev", "coverage.", *_IMPORTERS)
"""The modules that stay real with all that they call, such as a user's log handler, or the import of a kind."""

_READERS = ("importlib.", "linecache.", "mimetypes.", "zoneinfo.")
"""These stay real, but a user's code that they call does not: a handler may import a module that opens a database."""

_TOOLS = tuple(f"zactor.{name}." for name in ("sim", "testing", "trials", "recording", "debug", "logs", "cli"))
"""The packages that write recordings, logs and bundles. Any other code of zactor works for its caller."""

_RUNNERS = ("zactor.sim.calls.stand_ins.", "zactor.sansio.loop.", "zactor.sim.asyncio_actor.")
"""The modules that call any function for an actor, even `os.remove` itself."""

_SWITCH = "_switch.<locals>.call_real_or_simulated"
"""Once an `AsyncioActor` has run, this function of `system_calls.py` passes on some calls of all other code."""

_SQLITE_ATTACH = 24

_DEVICES = (os.devnull, "/dev/stdout", "/dev/stderr", "/dev/tty")


@dataclass(eq=False)
class EffectGuard:
    """The rules of one simulation or replay. `folders` stay real, and `how_to_allow` tells the user how to add one.

    While `is_on` returns False, the test's own code runs. Without `is_on`, all threads are guarded.
    """

    folders: Sequence[str | Path] = ()
    how_to_allow: str = ""
    is_on: Callable[[], bool] | None = None
    is_replay: bool = False
    error_for: Callable[[str], BaseException] = noted_escape
    """Makes the error of a refusal, and notes it, since the user's code may catch the error."""
    thread: int = field(default_factory=threading.get_ident)
    """The thread of the actors. In any other, a call is stopped only if it comes from a user's file."""

    def allows(self, path: str) -> bool:
        """Return whether a path without links lies in one of the real folders."""
        return any(Path(path).is_relative_to(os.path.realpath(each)) for each in self.folders)

    def refusal(self, place: str, what: str, *, is_file: bool) -> str:
        """Return the text of an escape, with the ways out."""
        if self.is_replay:
            ways = ["leave the call out for the replay", "move it into self.in_thread(...), which no replay runs"]
        else:
            ways = ["use self.disk or memory" if is_file else "use messages", "replace the function by a stand-in"]
        if is_file and self.how_to_allow:
            ways.append(f"allow its folder {self.how_to_allow}")
        world = "replay" if self.is_replay else "simulation"
        return f"{place} uses {what}, which a {world} must not touch; {', or '.join(ways)}"

    def check(self, event: str, values: tuple[Any, ...], frame: FrameType) -> None:
        """Raise if the call of an audit event must not happen."""
        of_program = frames_of_program(frame) if programs else None
        is_program = of_program is not None
        if _changes_nothing(event, values) and not is_program:
            return
        if (callers := _callers_of(frame)) is None:
            return
        frames, runner = callers
        users = [each for each in frames if is_users_file(each.f_code.co_filename)]
        if self.thread != threading.get_ident() and simulated_thread.wait is None:
            is_guarded = self.is_on is None and bool(users)
        else:  # the kernel also runs code between two steps of a test, such as the `finally` of a killed handler
            is_guarded = self.is_on is None or self.is_on() or runner.startswith(("zactor.kernel.", "zactor.sim."))
        if not (is_guarded or is_program) or (self.is_replay and event == "socket.__new__" and not is_program):
            return
        if what := _OTHERS.get(event) or self._refused_file(event, values):
            place = place_of(of_program or users or frames)
            raise self.error_for(self.refusal(place, what, is_file=event in _FILES))

    def _refused_file(self, event: str, values: tuple[Any, ...]) -> str:
        """Describe the first file of a call that is not allowed, or return ""."""
        for at, folder_at in _FILES[event]:
            if isinstance(values[at], int) and event in ("open", "zactor.open"):  # it is open already
                continue
            name = path_of(values[at]) if isinstance(values[at], int) else os.fsdecode(values[at] or "")
            if event == "sqlite3.connect" and not (name := _database_in(name)):
                continue
            folder = -1 if folder_at is None else values[folder_at]
            path = os.path.join(path_of(folder) if folder is not None and folder >= 0 else "", name)
            if event in _ON_LINKS and os.path.islink(path):
                real = os.path.join(os.path.realpath(os.path.dirname(path)), os.path.basename(path))
            else:
                real = os.path.realpath(path)
            is_harmless = (
                (event.endswith("open") and path in _DEVICES)
                or (event.endswith("write") and (values[at] <= 2 or not os.path.isfile(path)))
                or (event == "os.mkdir" and os.path.isdir(path))
                or (_changes_nothing(event, values) and is_package_data(path))
            )
            if not (is_harmless or self.allows(real)):
                return f"the {'database' if event.startswith(('sqlite3', 'dbm')) else 'file'} {path!r}"
        return ""


_guards: list[EffectGuard] = []


@contextmanager
def effects_refused(guard: EffectGuard) -> Iterator[None]:
    """Within a `with`, stop each call of user code that `guard` does not allow."""
    add_hook()
    if "zmq" in sys.modules:
        _add_events(_OF_ZMQ)
    _guards.append(guard)
    try:
        yield
    finally:
        _guards.remove(guard)


def guard_exit() -> None:
    """Guard the user's code until this process ends. A function of `atexit` would save the data of the last run."""
    add_hook()
    _guards.append(EffectGuard(error_for=SimulationEscape, thread=0))


def real_folders_of(topology: Topology) -> tuple[str, ...]:
    """Return the absolute paths of the folders that a trial allows."""
    return tuple(os.path.join(topology.folder, each) for each in (topology.sim.real_folders if topology.sim else ()))


def _changes_nothing(event: str, values: tuple[Any, ...]) -> bool:
    """Return whether a call only reads. Such a call is an escape only in the program of an `AsyncioActor`."""
    if event == "open":
        return not values[2] & (os.O_ACCMODE | os.O_CREAT | os.O_TRUNC)
    if event == "os.kill":
        return not values[1]
    return event in ("os.listdir", "os.scandir") or _OTHERS.get(event) == "the real name server"


def _database_in(name: str) -> str:
    """Return the file that SQLite may write for a name or a URI, or ""."""
    if name.startswith("file:"):
        parts = urlsplit(name)
        options = parse_qs(parts.query)
        is_harmless = options.get("mode", [""])[-1] in ("memory", "ro") or options.get("vfs") == ["memdb"]
        name = "" if is_harmless else unquote(parts.path)
    return "" if name == ":memory:" else name


def _callers_of(frame: FrameType | None) -> tuple[list[FrameType], str] | None:
    """Return the frames of users and packages that make a call, and the module of zactor that has called them, or "".

    Return None if the call stays real.
    """
    frames: list[FrameType] = []
    has_user = False
    while frame is not None:
        if frame.f_code.co_qualname == _SWITCH:
            frame = frame.f_back
            continue
        module = f"{frame.f_globals.get('__name__')}."
        file = frame.f_code.co_filename
        if module.startswith(_REAL) or (module.startswith(_READERS) and not has_user):
            return None
        if module.startswith(_RUNNERS):
            return frames, module
        if not is_own_file(file) or not module.startswith("zactor."):
            if is_users_file(file) or module.partition(".")[0] not in sys.stdlib_module_names:
                frames.append(frame)
                has_user = has_user or is_users_file(file)
        elif has_user or (frames and module.startswith(("zactor.kernel.", *_TOOLS))):
            return frames, module
        elif module.startswith(_TOOLS) and module not in ("zactor.sim.guards.escapes.", "zactor.sim.guards.effects."):
            return None
        frame = frame.f_back
    return frames, ""


def _on_event(event: str, values: tuple[Any, ...], depth: int = 1) -> None:
    if (_guards or programs) and event in _EVENTS:  # in this order, since Python sets all three to None as it exits
        guard = _guards[-1] if _guards else EffectGuard(is_on=lambda: False)  # a program under the fixture `virtual`
        guard.check(event, values, sys._getframe(depth))
    elif event == "import" and _guards and values[0].partition(".")[0] == "zmq" and "zmq" not in sys.modules:
        _add_events(_OF_ZMQ)


def _audited(event: str, function: Callable[..., Any]) -> Callable[..., Any]:
    @functools.wraps(function)
    def call(*values: Any, **named: Any) -> Any:
        _on_event(event, (*values, named.get("path")), depth=2)
        return function(*values, **named)

    return call


def _with_authorizer(connect: Callable[..., Any]) -> Callable[..., Any]:
    """Guard SQL's `ATTACH` and `VACUUM INTO`, by which a database in memory writes a file."""

    def authorize(action: int, name: str | None, *_more: object) -> int:
        if action == _SQLITE_ATTACH:  # an exception denies the statement
            _on_event("sqlite3.connect", ("?" if name is None else name,), depth=2)
        return 0

    @functools.wraps(connect)
    def call(*values: Any, **named: Any) -> Any:
        connection = connect(*values, **named)
        if _guards:
            connection.set_authorizer(authorize)
        return connection

    return call


@functools.cache
def _add_events(functions: tuple[str, ...]) -> None:
    for entry in functions:
        title, _, path = entry.partition(":")
        *inner, name = path.split(".")
        with suppress(ImportError, AttributeError):  # not each system has each function
            owner = functools.reduce(getattr, inner, importlib.import_module(title))
            setattr(owner, name, _audited(f"{title}.{name}", getattr(owner, name)))


@functools.cache
def add_hook() -> None:
    """Hear the audit events from now on."""
    _add_events(_UNAUDITED)
    with suppress(ImportError):
        for module in map(importlib.import_module, ("sqlite3", "sqlite3.dbapi2")):
            vars(module)["connect"] = _with_authorizer(module.connect)
    with suppress(OSError):
        tempfile.gettempdir()  # the first call writes a file to try the folder
    sys.addaudithook(_on_event)
