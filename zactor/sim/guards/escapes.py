"""Keeps a simulation repeatable: an actor that reads the real clock, randomness or a file gets an error.

Inside `guarded`, these functions are replaced by guards that check their caller. A call from Python's library counts
as a call of the library's caller, so `uuid.uuid4()` is found in the actor. zactor itself may use everything.

To refuse all other callers would shut out most steps, and each library that reads a time or draws an id. So
installed packages and steps get virtual clocks and random numbers, which follow from the seed. The rarer clocks of
`time` are virtual for actors, too. `package_world.py` has these values, and brings them into a replay.

A *stored clock* is a function of `time` in a default argument or an attribute of a class. One object may read it in an
import, in the test and in an actor. So the test gets its virtual time, too, and a monotonic one starts above any real
uptime. A package may compare a stored clock with a direct call, so its direct calls show the same time. All other
monotonic clocks start at 0, since programs compare them with `self.now_ns()`, and the runs of seeds depend on them.
`lasting_objects.py` has the exceptions for objects that outlive a run, and `clock_readers.py` those for the test.

The *program* of an `AsyncioActor` counts as a package, whoever has written it. The `libraries` of a trial are
checkouts that count as installed packages. `effects.py` stops the calls that would change something outside.

`datetime.now` is replaced within its class. A substitute for the class `datetime` would break pydantic, and every
other library that recognises types by identity.
"""

from __future__ import annotations

import asyncio
import builtins
import copyreg
import ctypes
import datetime
import functools
import importlib.util
import io
import itertools
import os
import pkgutil
import random
import signal
import socket
import sys
import sysconfig
import threading
import time
import traceback
import uuid
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, suppress
from pathlib import Path
from types import BuiltinFunctionType, ClassMethodDescriptorType, FrameType, FunctionType, MethodType
from typing import Any, NamedTuple, Protocol

from zactor.actor import Actor
from zactor.debug.replays.package_readings import UPTIME_NS
from zactor.errors import UserError, ZactorError
from zactor.kernel.events import step_owner
from zactor.sim.guards.clock_readers import ClockReaders
from zactor.sim.guards.lasting_objects import LastingObjects, self_in
from zactor.sim.guards.package_world import READ_NS, SPIN_READINGS, PackageWorld, running_cell
from zactor.sim.guards.spinning import SPIN_WARNINGS
from zactor.sim.guards.stored_functions import StoredFunction, in_container, stored_in
from zactor.sim.heap import WALL_NS
from zactor.system.introspection.heap import mapping_behind
from zactor.values.texts.text import did_you_mean


class SimulationEscape(ZactorError):
    """Raised when an actor reaches the real world in a simulation, as by `time.time()` or by writing a file.

    The call does not happen. The error message names its file and its line.
    """


_OWN = str(Path(__file__).resolve().parents[2]) + os.sep
_LIBRARIES = tuple(
    str(Path(sysconfig.get_path(name)).resolve()) + os.sep for name in ("stdlib", "platstdlib", "purelib", "platlib")
)

CLOCK = "self.now_ns() and self.sleep(...)"
CHANCE = "self.rng"
DISK = "self.disk"
THREAD = "self.in_thread(function, ...)"
MESSAGES = "messages"

FORBIDDEN: list[tuple[Any, tuple[str, ...], str]] = [
    (time, ("time", "time_ns", "monotonic", "monotonic_ns", "perf_counter", "perf_counter_ns", "sleep"), CLOCK),
    (random, tuple(name for name in random.__all__ if hasattr(getattr(random, name), "__self__")), CHANCE),
    (os, ("urandom", "getrandom"), CHANCE),
    (os, ("open",), DISK),
    (os, ("_exit",), "self.stop(), or raise an exception"),
    (builtins, ("open",), DISK),
    (io, ("open",), DISK),
]
"""The guarded functions: their module or class, their names, and the replacement to suggest."""

DATES: list[tuple[type, tuple[str, ...]]] = [
    (datetime.datetime, ("now", "utcnow")),
    (datetime.date, ("today",)),
]
"""Classes with methods that read the clock."""

_SECRETS = "random._urandom"
"""The source of the module `secrets`. Actors get a virtual source too, since tokens must not come from `self.rng`."""

_UNWATCHED = ("logging", "structlog", "importlib", "pdb", "bdb", "hypothesis")
"""The packages whose calls stay real. No actor sees the time of a log event, and only the first seed imports.

The debugger of a `breakpoint()` reads its settings and the source. Hypothesis times each garbage collection, which
may come at any moment.
"""

_READ_TABLES = ("linecache", "mimetypes", "zoneinfo")
"""The modules of Python that read sources or tables of the system, once. They stay real in a program, too."""

_OF_LOOPS = (f"{_OWN}sansio/loop/", f"{_OWN}sim/asyncio_actor/")
"""The folders of zactor that call the functions of a program. They use no guarded function themselves."""

_KERNEL = f"{_OWN}kernel{os.sep}"
_CALLS_MACHINES = f"{_OWN}replication/guards/machine_guard.py"

_OF_MACHINE = (
    "a state machine cannot use it, since its peers would differ; take the time from the command's entry, "
    "and random values from its arguments"
)

_NEW_LOOP = "asyncio.new_event_loop"
_HOST_NAME = "socket.gethostname"

_USE_SIGNALS = (
    *("alarm", "setitimer", "raise_signal", "pthread_kill", "pthread_sigmask", "set_wakeup_fd", "siginterrupt"),
    *("pause", "sigwait", "sigwaitinfo", "sigtimedwait"),
)
"""The functions of `signal` that would send, block or await the signals of the simulator."""

_IN_A_PROGRAM = {
    **{f"signal.{name}": (f"signal.{name}", "use a timer or an event of asyncio") for name in _USE_SIGNALS},
    "time.sleep": ("time.sleep", "use await asyncio.sleep(...)"),
    "os._exit": ("os._exit", "raise an exception in `main`"),
    _NEW_LOOP: ("an event loop of its own", "await the coroutine on the running loop"),
}
"""The guarded functions that have no virtual form for a program, with the advice."""

_CALLS_STEPS = "_outcome_of"
"""The function of `stand_ins.py` that calls a step, which may be `uuid.uuid4` itself."""


StandIns = dict[Callable[..., Any], Callable[..., Any]]
"""Replacements for coroutines of libraries in simulations: plain functions with the same arguments."""

sleeps_s: list[float] = []
"""For each running `timed_stand_in`, the seconds that its function has slept so far."""


class Program(Protocol):
    """A running asyncio program. Its code is called by the frame `base`."""

    base: FrameType | None
    host_name: str
    loop: Any

    def sample(self, interrupted: FrameType) -> None:
        """Raise if the program spins."""


programs: list[Program] = []


class _Watch(PackageWorld):
    """The state of one `guarded` block: its escapes, its virtual clocks, and its random generators."""

    def __init__(
        self, is_on: Callable[[], bool], now_ns: Callable[[], int] | None, seed: int, *, refuses: bool
    ) -> None:
        super().__init__(lambda: (now_ns() if now_ns else 0) + int(sum(sleeps_s) * 1e9), seed, _warn_of_spin)
        self.has_clock = now_ns is not None
        self.test_slept_ns = 0  # counts for the stored clocks, or a test that waits for one would never end
        self.readers = ClockReaders()
        self.is_on = is_on
        self.refuses = refuses
        self.thread = threading.get_ident()
        self.escapes: list[str] = []
        self.libraries: tuple[str, ...] = ()  # each name ends in a dot

    def note_reading_of_test(self) -> None:
        """Count the time that the test has waited or computed since it last read a stored clock of its own."""
        self.test_slept_ns += self.readers.waited_ns(self._now_ns() + self.test_slept_ns, time.monotonic_ns())


_watches: list[_Watch] = []

_lasting = LastingObjects()

_WALL_CLOCKS = (time.CLOCK_REALTIME, *((5, 8, 11) if hasattr(time, "CLOCK_TAI") else ()))
"""The ids of the clocks that count from 1970. Linux also has a coarse one, one for alarms, and TAI."""

_FLOAT_STEP_NS = 300
"""The seconds since 1970, and those of a stored clock, are a float that would not show a much smaller step."""


def _clock_ns(watch: _Watch, clock: int = time.CLOCK_MONOTONIC) -> int:
    time.clock_getres(clock)  # raises for a clock that does not exist
    return WALL_NS + watch.monotonic_ns(_FLOAT_STEP_NS) if clock in _WALL_CLOCKS else watch.monotonic_ns(1)


_RARE_CLOCKS: dict[str, Callable[..., Any]] = {
    **dict.fromkeys(("time.clock_gettime_ns", "time.process_time_ns", "time.thread_time_ns"), _clock_ns),
    **dict.fromkeys(
        ("time.clock_gettime", "time.process_time", "time.thread_time"), lambda *values: _clock_ns(*values) / 1e9
    ),
    "time.gmtime": lambda watch, _=None: time.gmtime(watch.wall_s(1)),
    "time.localtime": lambda watch, _=None: time.localtime(watch.wall_s(1)),
    "time.ctime": lambda watch, _=None: time.ctime(watch.wall_s(1)),
    "time.asctime": lambda watch: time.ctime(watch.wall_s(1)),
    "time.strftime": lambda watch, form: time.strftime(form, time.localtime(watch.wall_s(1))),
}

_CLOCK_IDS: dict[str, int | None] = {
    **dict.fromkeys(("time.time", "time.time_ns"), time.CLOCK_REALTIME),
    **dict.fromkeys(("time.monotonic", "time.perf_counter", "time.process_time"), time.CLOCK_MONOTONIC),
    **dict.fromkeys(("time.monotonic_ns", "time.perf_counter_ns", "time.process_time_ns"), time.CLOCK_MONOTONIC),
    **dict.fromkeys(("time.thread_time", "time.thread_time_ns"), time.CLOCK_MONOTONIC),
    **dict.fromkeys(("time.clock_gettime", "time.clock_gettime_ns"), None),
}
"""The clock that each function shows in a simulation, or None if the function takes it as an argument."""

_TIMED_UUIDS = ("uuid1", "uuid6", "uuid7")
"""These read a clock in C, or remember their last time from run to run."""

_UUID_NODE = 0x010000000001
"""Stands for the address of the host's network card. No real card has the multicast bit."""

_NO_ESCAPES = frozenset((*_RARE_CLOCKS, _SECRETS, "Random.seed", *(f"uuid.{name}" for name in _TIMED_UUIDS)))
"""The functions that are virtual for an actor's own code, too."""

_PURE_WITH = {
    **dict.fromkeys(("time.gmtime", "time.localtime", "time.ctime", "time.asctime"), 0),
    **dict.fromkeys(("time.strftime", "Random.seed"), 1),
}
"""The position of the argument, a time or a seed, with which a function asks the system for nothing."""


def _seed(watch: _Watch, generator: random.Random, a: Any = None, version: int = 2) -> None:
    random.Random.seed(generator, watch.seeds.getrandbits(64) if a is None else a, version)


def _timed_uuid(version: int, watch: _Watch, node: int | None = None, clock_seq: int | None = None) -> uuid.UUID:
    """Make a UUID of the virtual time and of random bits (RFC 9562, sections 5.1, 5.6 and 5.7)."""
    now_ns = WALL_NS + watch.monotonic_ns()
    ticks = now_ns // 100 + 0x01B21DD213814000  # since 1582
    times = {
        1: (ticks & 0xFFFFFFFF) << 32 | (ticks >> 32 & 0xFFFF) << 16 | ticks >> 48,
        6: ticks >> 12 << 16 | ticks & 0xFFF,
        7: now_ns // 10**6 << 16 | now_ns % 10**6 * 4096 // 10**6,
    }
    sequence = watch.seeds.getrandbits(14) if clock_seq is None else clock_seq & 0x3FFF
    if node is None:
        node = watch.seeds.getrandbits(48) if version == 7 else _UUID_NODE
    return uuid.UUID(int=(times[version] | version << 12) << 64 | (0x8000 | sequence) << 48 | node)


_VIRTUAL: dict[str, Callable[..., Any]] = {
    **_RARE_CLOCKS,
    **{f"uuid.{name}": functools.partial(_timed_uuid, int(name[-1])) for name in _TIMED_UUIDS},
    _HOST_NAME: lambda _watch: programs[-1].host_name,
    "Random.seed": _seed,
    "random.seed": lambda watch, *values, **named: _seed(watch, watch.rng, *values, **named),
    "time.time": _Watch.wall_s,
    "time.time_ns": lambda watch: WALL_NS + watch.monotonic_ns(),
    **dict.fromkeys(("time.monotonic", "time.perf_counter"), lambda watch: watch.monotonic_ns() / 1e9),
    **dict.fromkeys(("time.monotonic_ns", "time.perf_counter_ns"), _Watch.monotonic_ns),
    **dict.fromkeys(("os.urandom", "os.getrandom", _SECRETS), lambda watch, size, *_: watch.rng.randbytes(size)),
    "datetime.now": lambda watch, kind, tz=None: kind.fromtimestamp(watch.wall_s(), tz),
    "datetime.utcnow": lambda watch, kind: kind.fromtimestamp(watch.wall_s(), datetime.UTC).replace(tzinfo=None),
    "date.today": lambda watch, kind: kind.fromtimestamp(watch.wall_s()),
}
"""The virtual functions for installed packages and steps. The functions of `random` come from the watch's `rng`."""


class _Caller(NamedTuple):
    """The code that has called a guarded function. `place` is the nearest line of a user, or ""."""

    place: str
    is_package: bool
    is_program: bool = False
    module: str = ""  # of `place`


def _always() -> bool:
    return True


@contextmanager
def guarded(
    is_on: Callable[[], bool] = _always,
    now_ns: Callable[[], int] | None = None,
    seed: int = 0,
    *,
    refuses: bool = True,
    libraries: Sequence[str] = (),
) -> Iterator[list[str]]:
    """Within a `with`, raise `SimulationEscape` where an actor makes a forbidden call.

    Each such call is also added to the yielded list, since the actor may catch the error. `now_ns` and `seed` drive
    the virtual clocks and random numbers. While `is_on` returns False, the test's own code runs. Its calls are real,
    except those of stored clocks if there is a `now_ns`. Without `refuses`, a forbidden call is real. The modules
    and packages `libraries` count as installed.
    """
    watch = _Watch(is_on, now_ns, seed, refuses=refuses)
    watch.libraries = tuple(f"{name}." for name in libraries)
    if not _watches:
        _install(is_guarded=True)
    _watches.append(watch)
    try:
        yield watch.escapes
    finally:
        _watches.remove(watch)
        _lasting.simulated_ns += watch.last_ns + watch.test_slept_ns
        if not _watches:
            _install(is_guarded=False)


def as_simulated(libraries: Sequence[str] = ()) -> AbstractContextManager[object]:
    """Within a `with`, let the packages of a replayed actor ask the replay for the time and for random numbers."""
    return guarded(lambda: running_cell() is not None, refuses=False, libraries=libraries)


def check_libraries(names: Sequence[str], key: str) -> None:
    """Raise `UserError` if one of the names that the setting `key` lists cannot be imported."""
    for name in names:
        with suppress(ImportError, ValueError):
            if name in sys.modules or importlib.util.find_spec(name) is not None:
                continue
        known = {*sys.modules, *(each.name for each in pkgutil.iter_modules())}
        hint = did_you_mean(name, known - sys.stdlib_module_names)
        raise UserError(f"{key}: there is no module {name!r}.{hint or ' Write the name that follows `import`.'}")


def watch_this_thread() -> None:
    """Guard the calling thread from now on, since that thread runs in place of the one before."""
    if _watches:
        _watches[-1].thread = threading.get_ident()


def escape(because: str) -> SimulationEscape:
    """Return a `SimulationEscape` that names the user's calling line. The escape is noted, in case it is caught.

    In a program, `because` begins with a line already.
    """
    text = because
    for frame, line in () if programs else traceback.walk_stack(sys._getframe(1)):
        if is_users_file(_file_of(frame)):
            text = f"{frame.f_code.co_filename}:{line}: {because}"
            break
    return noted_escape(text)


def noted_escape(text: str) -> SimulationEscape:
    """Return a `SimulationEscape` with this text, and note it for the simulation."""
    if _watches:
        _watches[-1].escapes.append(text)
    return SimulationEscape(text)


def _warn_of_spin() -> None:
    """Warn of the user's line that reads the clock now, and name the last lines of packages on the way."""
    stack = [(frame.f_code.co_filename, line) for frame, line in traceback.walk_stack(sys._getframe())]
    places = []
    for file, line in itertools.dropwhile(lambda each: each[0].startswith(_OWN), stack):
        if file.startswith(_OWN):
            break
        places.append(f"{file}:{line}")
        if is_users_file(file):
            break
    *inner, place = places or ["a step"]
    through = f" (at {', called from '.join(inner[:2])})" if inner else ""
    SPIN_WARNINGS.warn(
        place,
        f"this line seems to spin on the clock, which it has read {SPIN_READINGS:,} times in one handler{through}. A "
        "reading takes 1 µs of simulated time, so the simulation may be very slow; shorten the wait, or use a timer",
    )


# --- the guards
class _Guard:
    """Replaces a forbidden function. A module that is imported within `guarded` keeps the guard afterwards.

    A guard is an object and not a function, since `timer = time.monotonic` in a class body must not become a method.
    """

    def __init__(self, name: str, original: Callable[..., Any], instead: str, *, is_stored: bool = False) -> None:
        functools.update_wrapper(self, original)
        self._name = name
        self._original = original
        self._instead = instead
        self._is_stored = is_stored

    def __get__(self, owner: object, _kind: type | None = None) -> Any:
        if self._is_stored and id(owner) in _lasting.of_imports and self._name not in _RARE_CLOCKS:
            # The simulated wall clock is behind the time that the import has read.
            is_simulated = _lasting.is_followed(owner) and not _IS_WALL.get(id(self))
            return self if is_simulated else self._original
        is_method = isinstance(self._original, FunctionType | ClassMethodDescriptorType)
        return MethodType(self, owner) if is_method and owner is not None else self

    def __eq__(self, other: object) -> bool:
        """A guard equals its function, which an import may have made the key of a dict."""
        return bool(self._original == (other._original if isinstance(other, _Guard) else other))

    def __hash__(self) -> int:
        return hash(self._original)

    def __reduce__(self) -> tuple[Any, ...]:
        return _unpickled, (self._name, "stored" if self._is_stored else "guard")

    def __call__(self, /, *values: Any, **named: Any) -> Any:
        watch = _watches[-1] if _watches else None
        if watch is None or watch.thread != threading.get_ident():
            return self._original(*values, **named)
        name = self._name
        is_pure = name in _PURE_WITH and len(values) > _PURE_WITH[name] and values[_PURE_WITH[name]] is not None
        may_be_of_machine = self._instead in (CLOCK, CHANCE) and watch.refuses and not (is_pure or programs)
        if may_be_of_machine and (place := _place_in_machine()):
            raise noted_escape(f"{place}: {name}: {_OF_MACHINE}")
        if name in _CLOCK_IDS and (reading := self._stored_time(watch, sys._getframe(1), values)) is not None:
            return reading
        if not watch.is_on():
            result = self._original(*values, **named)
            if name == "time.sleep" and _caller_of(sys._getframe(1)).place:
                watch.test_slept_ns += round(values[0] * 1e9)
            return result
        if is_pure:
            return self._original(*values, **named)
        if name == "time.sleep" and not self._is_stored and (sleeps_s or step_owner.get()):
            if sleeps_s:
                sleeps_s[-1] += max(0, *values)
            return None
        caller = _caller_of(sys._getframe(1))
        if not (self._instead or caller.is_program):  # the function is guarded only in a program
            return self._original(*values, **named)
        if self._is_virtual_for(caller):
            if name == "time.sleep" and self._is_stored:
                return watch.advance(*values)
            if name in _VIRTUAL:
                return _VIRTUAL[name](watch, *values, **named)
            if name.startswith("random."):
                return getattr(watch.rng, name.removeprefix("random."))(*values, **named)
        is_refused = caller.is_program or (caller.place and watch.refuses)
        if is_refused and name == _NEW_LOOP:
            asyncio.BaseEventLoop.__init__(values[0])  # a half-made loop would print a traceback when it is freed
            asyncio.BaseEventLoop.close(values[0])
        if self._instead == DISK:  # `effects.py` hears of each write. It refuses a plain read only by this event.
            path = values[0] if values else named.get("file", named.get("path"))
            if is_refused and not (caller.is_package and is_package_data(path)):
                sys.audit("zactor.open", path, named.get("dir_fd"))
            return self._original(*values, **named)
        if caller.is_program and name in _IN_A_PROGRAM:
            what, advice = _IN_A_PROGRAM[name]
            place = place_of(frames_of_program(sys._getframe(1)) or [])
            raise escape(f"{place} uses {what}, which an AsyncioActor cannot simulate; {advice}")
        if caller.is_program or not is_refused:
            return self._original(*values, **named)
        if step_owner.get():
            raise escape(
                f"a workflow's step cannot use {name} in a simulation; its function needs a stand-in (a fake): "
                "stand_ins[function] = fake"
            )
        raise escape(f"{name}: an actor cannot use it in a simulation; use {self._instead}{self._hint_for(caller)}")

    def _hint_for(self, caller: _Caller) -> str:
        """Return the advice for a clock or a random number in a module without actors, which may be of a library."""
        names = vars(sys.modules[caller.module]) if caller.module in sys.modules else {"": Actor}
        has_actors = any(issubclass(type(each), type) and issubclass(each, Actor) for each in names.values())
        if has_actors or self._instead not in (CLOCK, CHANCE) or self._name == "time.sleep":
            return ""
        package = caller.module.partition(".")[0]
        return f". If {package} is a library, list it under `libraries` in `sim`, or in pytest's `zactor_libraries`"

    def _is_virtual_for(self, caller: _Caller) -> bool:
        is_allowed = self._is_stored or self._name in _NO_ESCAPES or step_owner.get()
        return caller.is_package or bool(caller.place and is_allowed)

    def _stored_time(self, watch: _Watch, frame: FrameType, values: tuple[Any, ...]) -> float | None:
        """Read this clock for the code in `frame`. Return None unless the code gets the time of the stored clocks."""
        file = frame.f_code.co_filename
        if file.startswith(_OWN) and frame.f_code.co_name != _CALLS_STEPS:
            return None
        clock = _CLOCK_IDS[self._name]
        is_wall = (next(iter(values), None) if clock is None else clock) in _WALL_CLOCKS
        if not (self._is_stored or is_wall in _clocks_of_package(_package_of(frame))):
            return None
        caller = _caller_of(frame)
        owner = self_in(frame)
        is_global = id(owner) in _lasting.of_imports
        if watch.is_on():
            is_virtual = self._is_virtual_for(caller)
            must_follow = is_global and not is_wall and _has_monotonic_clock(type(owner))
            watch.readers.note_actor(frame)
        else:
            is_own = not watch.readers.is_shared(frame)
            is_stored = watch.has_clock and bool(caller.place) and (self._is_stored or _is_of_package(frame))
            is_virtual = is_stored and not (is_wall and (is_global or is_own))
            if is_virtual and is_own:
                watch.note_reading_of_test()
            must_follow = True
        if not is_virtual:
            return None
        if must_follow:
            _lasting.follow(owner)
        self._original(*values)  # raises for a clock that does not exist
        step_ns = _FLOAT_STEP_NS if self._is_stored or self._name in _RARE_CLOCKS else READ_NS
        ahead_ns = watch.test_slept_ns + _lasting.ahead_ns(owner)
        if is_wall:
            reading_ns = WALL_NS + watch.monotonic_ns(step_ns, ahead_ns)
        else:
            reading_ns = watch.monotonic_ns(step_ns, ahead_ns + UPTIME_NS)
        return reading_ns if self._name.endswith("_ns") else reading_ns / 1e9


def _has_monotonic_clock(kind: type) -> bool:
    return any(_IS_WALL.get(id(value)) is False for each in kind.__mro__ for value in vars(each).values())


def _package_of(frame: FrameType) -> str:
    return str(frame.f_globals.get("__name__", "")).partition(".")[0]


def is_package_data(path: object) -> bool:
    """Return whether a file belongs to an installed package, or lies in the folder of one of the `libraries`."""
    file = os.path.abspath(os.fsdecode(path)) + os.sep if isinstance(path, str | bytes | os.PathLike) else ""
    modules = (sys.modules.get(name[:-1]) for name in (_watches[-1].libraries if _watches else ()))
    folders = tuple(os.path.abspath(each) + os.sep for module in modules for each in getattr(module, "__path__", ()))
    return file.startswith(folders) or _is_installed(file)


def _caller_of(frame: FrameType | None) -> _Caller:
    """Find the user's line that has called a guarded function, skipping Python's library.

    Calls of zactor, of an import or of logging get no `place`.
    """
    if programs and frames_of_program(frame) is not None:
        return _Caller("a program", is_package=True, is_program=True)
    is_package = False
    place = ""  # in one of the `libraries`
    while frame is not None:
        file = frame.f_code.co_filename
        if _package_of(frame) in _UNWATCHED:
            return _Caller("", is_package=False)
        if file.startswith(_OWN):
            break
        if _is_of_package(frame):
            is_package = True
            place = place or (f"{file}:{frame.f_lineno}" if is_users_file(_file_of(frame)) else "")
        elif is_users_file(file):
            return _Caller(f"{file}:{frame.f_lineno}", is_package, module=frame.f_globals.get("__name__", ""))
        frame = frame.f_back
    return _Caller(place, is_package or (frame is not None and frame.f_code.co_name == _CALLS_STEPS))


def _place_in_machine() -> str:
    """Return the line of a replicated state machine that has led to the call of a guard, or "".

    Each peer would get another value. So nothing is virtual for a machine, even if it is installed or calls a package.
    """
    frame: FrameType | None = sys._getframe(2)
    own: FrameType | None = None  # the innermost frame of the outermost file, which is the machine's
    while frame is not None and _package_of(frame) not in _UNWATCHED:
        file = frame.f_code.co_filename
        if not file.startswith(_OWN):
            own = own if file[:1] == "<" or (own is not None and own.f_code.co_filename == file) else frame
        elif own is None or file.startswith(_KERNEL):
            break
        elif file == _CALLS_MACHINES:
            return f"{own.f_code.co_filename}:{own.f_lineno}"
        frame = frame.f_back
    return ""


def frames_of_program(frame: FrameType | None) -> list[FrameType] | None:
    """Return the frames of the running program's own code, innermost first, up from a frame.

    Return None if the frame works for zactor, for an import or for logging, or is of another thread.
    """
    frames: list[FrameType] = []
    while frame is not programs[-1].base:
        if frame is None or (package := _package_of(frame)) in _UNWATCHED or package in _READ_TABLES:
            return None
        file = frame.f_code.co_filename
        if file.startswith(_OWN):
            if not (frames or file.startswith(_OF_LOOPS) or frame.f_code is _Guard.__call__.__code__):
                return None
        elif package not in sys.stdlib_module_names and file[:1] != "<":
            frames.append(frame)
        frame = frame.f_back
    return frames


def place_of(frames: Sequence[FrameType]) -> str:
    """Return the line of the first frame, and that of its nearest caller in a user's file, for the start of a sentence.

    A function of Python that a loop calls has no frame. In a task, the line that has made the task stands for it.
    """
    if not frames and programs and (place := getattr(programs[-1].loop.task, "place", "")):
        return place
    users = (each for each in frames if is_users_file(each.f_code.co_filename))
    places = [
        f"{each.f_code.co_filename}:{each.f_lineno}"
        for each in dict.fromkeys((*frames[:1], *itertools.islice(users, 1)))
    ]
    return "{}, called from {},".format(*places) if places[1:] else next(iter(places), "a callback")


def is_of_python(frame: FrameType) -> bool:
    """Return whether a frame is of Python's library, or of generated code."""
    return _package_of(frame) in sys.stdlib_module_names or frame.f_code.co_filename[:1] == "<"


def _is_of_package(frame: FrameType) -> bool:
    libraries = _watches[-1].libraries if _watches else ()
    return _is_installed(_file_of(frame)) or f"{frame.f_globals.get('__name__')}.".startswith(libraries)


def _file_of(frame: FrameType) -> str:
    """Return the file of a frame. Generated code, such as the `__init__` of a dataclass, has that of its module."""
    file = frame.f_code.co_filename
    return (frame.f_globals.get("__file__") or file) if file[:1] == "<" else file


def is_users_file(file: str) -> bool:
    """Return whether a file belongs neither to zactor, nor to Python, nor to an installed package."""
    return not (file.startswith((_OWN, "<frozen", *_LIBRARIES)) or _is_installed(file))


@functools.lru_cache(maxsize=4096)
def _is_installed(file: str) -> bool:
    """Return whether a file belongs to an installed package, also to one of `pip install --target`."""
    if "/site-packages/" in file or "/dist-packages/" in file:
        return True
    folders = (os.path.abspath(each) + os.sep for each in sys.path)
    return any(file.startswith(each) and _is_recorded(each, file.removeprefix(each)) for each in folders)


def _is_recorded(folder: str, file: str) -> bool:
    top = file.partition(os.sep)[0]
    return top.endswith(".dist-info") or top.removesuffix(".py").lower() in _packages_in(folder)


@functools.cache
def _packages_in(folder: str) -> frozenset[str]:
    """Return the names of the distributions in a folder, and of the packages in them, such as `yaml` of PyYAML."""
    found = set()
    for distribution in Path(folder).glob("*.dist-info"):
        found.add(distribution.name.partition("-")[0])
        with suppress(OSError):  # an installer need not write this list
            paths = (line.partition(",")[0] for line in (distribution / "RECORD").read_text("utf-8").splitlines())
            found.update(path.partition("/")[0].removesuffix(".py") for path in paths)
    return frozenset(map(str.lower, found))


# --- putting the guards in place
class _Replacement(NamedTuple):
    """An attribute of a module or a class, without and with its guard."""

    owner: Any
    name: str
    original: Any
    guard: object


def _replacements() -> Iterator[_Replacement]:
    clocks = tuple(name.removeprefix("time.") for name in _RARE_CLOCKS)
    allowed: list[tuple[Any, tuple[str, ...], str]] = [
        (time, clocks, CLOCK),
        (random, ("_urandom",), CHANCE),
        (random.Random, ("seed",), CHANCE),
        (uuid, _TIMED_UUIDS, CHANCE),
        (socket, ("gethostname",), ""),
        (signal, _USE_SIGNALS, ""),
    ]
    for owner, names, instead in (*FORBIDDEN, *allowed):
        for name in names:
            if (original := getattr(owner, name, None)) is not None:
                yield _Replacement(owner, name, original, _Guard(f"{owner.__name__}.{name}", original, instead))
    begin_loop = asyncio.SelectorEventLoop.__init__
    instead = "self.call(...) with a stand-in, or an AsyncioActor, since a handler cannot await asyncio directly"
    yield _Replacement(asyncio.SelectorEventLoop, "__init__", begin_loop, _Guard(_NEW_LOOP, begin_loop, instead))


def _date_replacements() -> Iterator[_Replacement]:
    for kind, names in DATES:
        for name in names:
            original = vars(kind)[name]
            yield _Replacement(kind, name, original, classmethod(_Guard(f"{kind.__name__}.{name}", original, CLOCK)))


_FUNCTIONS = list(_replacements())
_DATE_METHODS = list(_date_replacements())
# In reverse, so the first entry wins for a function with two names, such as `open` and `io.open`.
_BY_IDENTITY = {id(function): each for each in reversed(_FUNCTIONS) for function in (each.original, each.guard)}

_STORED_GUARDS = {
    id(each.original): _Guard(f"time.{each.name}", each.original, CLOCK, is_stored=True)
    for each in _FUNCTIONS
    if each.owner is time
}

_IS_WALL = {
    id(function): clock in _WALL_CLOCKS
    for each in _FUNCTIONS
    if each.owner is time and (clock := _CLOCK_IDS.get(f"time.{each.name}")) is not None
    for function in (each.original, each.guard, _STORED_GUARDS[id(each.original)])
}
"""Whether a function shows the wall clock, by the ids that it and its guards have."""

_stored_clocks: dict[str, tuple[object, list[StoredFunction]]] = {}
"""Each module that was searched for stored clocks, with their places."""

_plain_libraries: dict[str, object] = {}
"""The modules of Python, zactor and installed packages that need no guards. Searching them for each seed is slow."""

_plain_others: dict[str, object] = {}
"""The users' modules that needed no guards when the guards were last installed."""


def _unpickled(name: str, form: str) -> object:
    """Return a guarded function in one of the forms "original", "guard" and "stored"."""
    known = next(each for each in _FUNCTIONS if f"{each.owner.__name__}.{each.name}" == name)
    return _STORED_GUARDS[id(known.original)] if form == "stored" else getattr(known, form)


def _reduce_builtin(function: BuiltinFunctionType) -> Any:
    """Pickle a function of C. `pickle` would look for a real clock under its name, and find the guard there."""
    if id(function) in _STORED_GUARDS:
        return _unpickled, (f"time.{function.__name__}", "original")
    return function.__reduce__()


def _install(*, is_guarded: bool) -> None:
    """Replace the forbidden functions by their guards, or restore the functions."""
    if is_guarded:
        copyreg.pickle(BuiltinFunctionType, _reduce_builtin)
    else:
        copyreg.dispatch_table.pop(BuiltinFunctionType, None)
    for each in _FUNCTIONS:
        if id(getattr(each.owner, each.name)) in _BY_IDENTITY:  # otherwise a test has patched the function
            setattr(each.owner, each.name, each.guard if is_guarded else each.original)
    for each in _DATE_METHODS:
        attributes = mapping_behind(vars(each.owner))  # a class of C refuses `setattr`
        attributes[each.name] = each.guard if is_guarded else each.original
        ctypes.pythonapi.PyType_Modified(ctypes.py_object(each.owner))  # clears Python's cache of methods
    if is_guarded:
        _plain_others.clear()
    plain = _plain_libraries | _plain_others
    for title, module in sys.modules.copy().items():
        if plain.get(title) is not module:
            _guard_aliases(title, module, is_guarded=is_guarded)


def _guard_aliases(title: str, module: object, *, is_guarded: bool) -> None:
    """Replace the names that a module of a user or a package has imported, as by `from time import time`."""
    names = getattr(module, "__dict__", {})
    file = names.get("__file__") or _OWN
    is_foreign = is_users_file(file)
    is_watched = is_foreign or (not file.startswith(_OWN) and _is_installed(file))
    stored = _clocks_stored_in(title, module) if is_watched or title in ("sched", "timeit") else []
    for each in stored:
        guard = _STORED_GUARDS[id(each.function)]
        each.exchange(*((each.function, guard) if is_guarded else (guard, each.function)))
    if not is_watched or _BY_IDENTITY.keys().isdisjoint(map(id, list(names.values()))):
        if not stored:
            (_plain_others if is_foreign else _plain_libraries)[title] = module
        return
    for name, value in list(names.items()):
        if (known := _BY_IDENTITY.get(id(value))) is not None:
            names[name] = known.guard if is_guarded else known.original


def _clocks_stored_in(title: str, module: object) -> list[StoredFunction]:
    """Return the stored clocks of a module. A `sleep` beside them is replaced, too, or a wait would never end."""
    if title not in _stored_clocks or _stored_clocks[title][0] is not module:
        found = list(stored_in(vars(module), _STORED_GUARDS, _lasting.of_imports))
        if title == "timeit":
            found += in_container(vars(module), _STORED_GUARDS)
        _stored_clocks[title] = module, found if any(each.function.__name__ != "sleep" for each in found) else []
    return _stored_clocks[title][1]


@functools.cache
def _clocks_of_package(package: str) -> frozenset[bool]:
    """Return for each clock that a package has stored whether it is a wall clock.

    The first answer stays, since the time of a package must not jump when one more of its modules is imported.
    """
    modules = (module for title, module in sys.modules.copy().items() if title.partition(".")[0] == package)
    places = (each for module in modules for each in stored_in(getattr(module, "__dict__", {}), _IS_WALL, {}))
    return frozenset(_IS_WALL[id(each.function)] for each in places)
