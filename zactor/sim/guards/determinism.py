"""Checks the source of actor classes for calls that no simulation can repeat, such as clocks and sockets.

No handler runs. This module has the rules, and `system/introspection/source_uses.py` reads the source. Calls that the
source does not show, such as methods of a library's object, are found by the guards while a simulation runs.
"""

from __future__ import annotations

import importlib
import sys
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import Any

from zactor.actor import Actor, describe
from zactor.sim.guards.escapes import CHANCE, CLOCK, DISK, FORBIDDEN, MESSAGES, THREAD
from zactor.system.introspection.source_uses import Objection, forbidden_uses
from zactor.topology.diagnostics import Diagnostic
from zactor.topology.model import Topology
from zactor.topology.plugins import registry

_MORE: list[tuple[str, str, tuple[str, ...], str]] = [
    ("time", "", ("localtime", "gmtime", "ctime", "process_time", "process_time_ns", "thread_time"), CLOCK),
    ("datetime", "datetime", ("now", "utcnow", "today"), CLOCK),
    ("datetime", "date", ("today",), CLOCK),
    ("random", "", ("SystemRandom",), CHANCE),
    ("uuid", "", ("uuid1", "uuid4"), CHANCE),
    ("secrets", "", ("choice", "randbelow", "randbits", "token_bytes", "token_hex", "token_urlsafe"), CHANCE),
    ("asyncio", "", ("sleep", "wait_for", "timeout"), CLOCK),
    ("asyncio", "", ("create_task", "gather", "run", "to_thread", "get_running_loop"), THREAD),
    ("threading", "", ("Thread", "Timer"), THREAD),
    ("concurrent.futures", "", ("ThreadPoolExecutor", "ProcessPoolExecutor"), THREAD),
    ("multiprocessing", "", ("Process", "Pool"), THREAD),
    ("subprocess", "", ("Popen", "run", "call", "check_call", "check_output"), THREAD),
    ("os", "", ("system", "popen", "fork"), THREAD),
    ("os", "", ("remove", "rename", "replace", "listdir", "scandir", "mkdir", "makedirs", "unlink"), DISK),
    ("os", "", ("rmdir", "truncate", "chmod", "link", "symlink"), DISK),
    ("shutil", "", ("copy", "copy2", "copyfile", "copytree", "move", "rmtree"), DISK),
    ("tempfile", "", ("mkstemp", "mkdtemp", "TemporaryFile", "NamedTemporaryFile", "TemporaryDirectory"), DISK),
    ("shelve", "", ("open",), DISK),
    ("socket", "", ("socket", "create_connection", "create_server", "socketpair"), MESSAGES),
]
"""Forbidden names in addition to `escapes.FORBIDDEN`: module, class, names, and the replacement to suggest."""

PRIMITIVE_MODULES = ("asyncio.locks", "asyncio.queues")
"""The modules of asyncio's locks and queues. A global lock or queue would be shared by all runs of a workflow."""

STEP = "self.step(function, ...)"
_IN_A_WORKFLOW = {CLOCK: "self.wall_ns() and self.sleep(...)", DISK: STEP, THREAD: STEP, MESSAGES: STEP}
_ON_THE_LOOP = frozenset(
    f"asyncio.{name}" for name in ("sleep", "wait_for", "timeout", "create_task", "gather", "get_running_loop")
)
"""The names that a workflow may use, since they work on its loop. Other actors must not use these names."""

_LOOP_METHODS = frozenset(
    (
        "run_in_executor",
        "subprocess_exec",
        "subprocess_shell",
        "create_connection",
        "create_server",
        "create_datagram_endpoint",
        "getaddrinfo",
        "sock_connect",
        "add_reader",
        "add_writer",
    )
)
"""The usual methods of an event loop that a workflow must not call."""

_ALL_TASKS = importlib.import_module("asyncio").all_tasks
_FILE_QUERIES = ("exists", "isfile", "isdir", "getsize", "getmtime")
_OF_A_PROCESS = {
    "hash": hash,
    "id": id,
    **{f"os.{name}": getattr(importlib.import_module("os"), name) for name in ("environ", "getenv", "getpid")},
    **{f"os.{name}": getattr(importlib.import_module("os"), name) for name in ("getcwd", "stat", "walk")},
    **{f"os.path.{name}": getattr(importlib.import_module("os.path"), name) for name in _FILE_QUERIES},
    "glob.glob": importlib.import_module("glob").glob,
}
"""Further names that a workflow must not use, since their values differ from process to process."""

_CLIENTS = {
    "asyncio": (
        "open_connection",
        "open_unix_connection",
        "start_server",
        "start_unix_server",
        "create_subprocess_exec",
        "create_subprocess_shell",
        "run_coroutine_threadsafe",
        "wrap_future",
        "new_event_loop",
    ),
    "anyio": ("connect_tcp", "connect_unix", "create_tcp_listener", "run_process", "open_process", "open_file", "run"),
    "anyio.to_thread": ("run_sync",),
    "anyio.to_process": ("run_sync",),
    "requests": ("get", "post", "put", "patch", "delete", "head", "request", "Session"),
    "httpx": ("get", "post", "put", "patch", "delete", "head", "request", "stream", "Client", "AsyncClient"),
    "aiohttp": ("request", "ClientSession"),
    "urllib.request": ("urlopen",),
    "smtplib": ("SMTP", "SMTP_SSL"),
    **dict.fromkeys(("sqlite3", "psycopg", "psycopg2", "asyncpg"), ("connect",)),
}
"""The usual calls to other services, by module. A replay of a workflow would repeat these calls."""

_PATH_QUERIES = frozenset({"exists", "is_file", "is_dir", "stat", "iterdir", "glob", "rglob"})
_PATH_METHODS = frozenset({"open", "read_text", "read_bytes", "write_text", "write_bytes", "unlink", "mkdir", "rmdir"})


def escapes_of(topology: Topology) -> list[Diagnostic]:
    """Return the forbidden calls in the kinds of a topology and its workload, by file and line, each place once."""
    names = {(instance.kind, instance.folder) for instance in topology.instances}
    if topology.sim is not None:
        names.add((topology.sim.workload, topology.folder))
    found: dict[tuple[str, int, int], Diagnostic] = {}
    for name, folder in sorted(names):
        for each in escapes_in(registry.find(name, Path(folder))):
            found.setdefault((each.file, each.line, each.column), each)
    libraries = tuple(f"{name}." for name in (topology.sim.libraries if topology.sim else ()))
    installed = {
        vars(module).get("__file__") for name, module in sys.modules.items() if f"{name}.".startswith(libraries)
    }
    return [found[place] for place in sorted(found) if found[place].file not in installed]


def escapes_in(kind: type[Actor]) -> Iterator[Diagnostic]:
    """Yield a diagnostic for each call in an actor class's source that a simulation or a replay cannot repeat."""
    if any(message.wire == "asyncio.Wake" for message in describe(kind).messages.values()):
        return  # an `AsyncioActor` may use asyncio and clocks, so only its run can tell
    is_workflow = kind._durability is not None and kind._durability.is_workflow
    for use in forbidden_uses(kind, _SimulationRules(is_workflow=is_workflow)):
        name, instead = use.objection
        message = f"{name}: an actor cannot use it in a simulation"
        if is_workflow:
            message = f"{name}: a replay of a workflow would differ"
            instead = _IN_A_WORKFLOW.get(instead, instead)
        yield Diagnostic(use.file, use.line, use.column, use.function, message, f"; use {instead}", use.text)


class _SimulationRules:
    """The `SourceRules` for an actor. A workflow is replayed, so it has more rules; but it may use asyncio."""

    def __init__(self, *, is_workflow: bool) -> None:
        self._is_workflow = is_workflow
        self.has_steps = is_workflow
        self.set_makers: tuple[object, ...] = (set, frozenset, _ALL_TASKS)

    def of_name(self, value: object, owner: object, name: str) -> Objection | None:
        by_value, by_owner = _forbidden()
        known = by_owner.get((id(owner), name)) or by_value.get(id(value))
        objection = None if known is None else Objection(*known)
        if not self._is_workflow:
            return objection
        if objection is not None and objection.name in _ON_THE_LOOP:
            return None
        if type(value).__module__ in PRIMITIVE_MODULES:
            return Objection(f"the global {type(value).__name__} {name}", "one that `run` makes")
        outside = (Objection(shown, STEP) for shown, each in (_OF_A_PROCESS | _clients()).items() if each is value)
        return objection or next(outside, None)

    def of_path_method(self, name: str) -> Objection | None:
        is_forbidden = name in _PATH_METHODS or (self._is_workflow and name in _PATH_QUERIES)
        return Objection(f"pathlib.Path.{name}", DISK) if is_forbidden else None

    def of_loop_method(self, name: str) -> Objection | None:
        return Objection(f"loop.{name}", STEP) if self._is_workflow and name in _LOOP_METHODS else None

    def of_set_order(self) -> Objection | None:
        return Objection("the order of a set", "sorted(...)") if self._is_workflow else None


def _clients() -> dict[str, Any]:
    """Return the objects that `_CLIENTS` names, by dotted name, from the modules that are already imported."""
    found: dict[str, Any] = {}
    for module, names in _CLIENTS.items():
        if module in sys.modules:
            found |= {f"{module}.{name}": getattr(sys.modules[module], name, None) for name in names}
    return found


Known = dict[Any, tuple[str, str]]
"""Forbidden objects, each with its name and the replacement to suggest."""


@cache
def _forbidden() -> tuple[Known, Known]:
    """Return forbidden objects by identity, and forbidden methods by class, since a method object is new each time."""
    by_value: Known = {}
    by_owner: Known = {}
    for owner, names, instead in FORBIDDEN:
        for name in names:
            if isinstance(owner, type):  # a class whose objects are forbidden
                by_value[id(owner)] = (owner.__name__, instead)
            elif hasattr(owner, name):
                shown = f"{owner.__name__}.{name}".removeprefix("builtins.")
                by_value.setdefault(id(getattr(owner, name)), (shown, instead))
    for module, inner, names, instead in _MORE:
        owner = importlib.import_module(module)
        owner = getattr(owner, inner) if inner else owner
        for name in names:
            known = (f"{module}.{inner}.{name}" if inner else f"{module}.{name}", instead)
            by_owner[id(owner), name] = known
            if not inner and hasattr(owner, name):
                by_value[id(getattr(owner, name))] = known
    return by_value, by_owner
