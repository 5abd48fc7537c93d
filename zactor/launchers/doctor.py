"""The checks of `zactor doctor`: whether this computer has what topologies need, and how to fix each problem."""

from __future__ import annotations

import errno
import importlib.metadata
import mmap
import os
import platform
import resource
import shlex
import shutil
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Literal, NamedTuple

import msgspec

import zactor
from zactor.errors import UserError
from zactor.live.home.folders import SOCKETS, Home, command_name, runtime_folder
from zactor.live.net.openfiles import CROWDED, PER_CLIENT, PLENTY
from zactor.recording.file import RING_BYTES
from zactor.recording.tape import not_compiled
from zactor.system.files import OPEN_FILES_MAX, allocate, file_system_name
from zactor.system.machine import clock_sources
from zactor.system.processes import own_processes
from zactor.system.sockets import trouble_with_sockets
from zactor.system.support import IS_LINUX, SYSTEM_NAME
from zactor.topology.plugins import registry
from zactor.topology.plugins.apart import apart
from zactor.topology.plugins.libraries import (
    LIBRARIES,
    install_command,
    installed_version,
    installer,
    is_newer_than_tested,
    lack_of,
)
from zactor.units import format_size
from zactor.values.texts.text import shown
from zactor.version import VERSION

PYTHON_MIN = (3, 11)

PYTHON_TESTED = (3, 15)

PYZMQ_MIN = (27,)
"""The version of pyzmq that pyproject.toml asks for."""

LIBZMQ_MIN = (4, 2)
"""The first version of libzmq that has heartbeats."""

FILES_MIN = 1024
"""The lowest usable limit of open files: room for some 200 clients, or 100 processes that all talk to each other."""

FREE_BYTES_MIN = 16 * RING_BYTES
"""Free disk space for the logs and recordings of eight processes."""

MEMORY_FILE_SYSTEMS = ("tmpfs", "ramfs")

CLOCK_READS = 1000

CLOCK_NS_MAX = 1000
"""The most that reading the clock should cost. A turn reads it several times, and may take only a microsecond."""

ORPHAN_S = 0.5
"""Seconds in which a process ends by itself after its launcher was killed. A process that stays is an orphan."""

YEAR_MIN = 2025
"""A clock that shows an earlier year has never been set."""


class Finding(msgspec.Struct, frozen=True):
    """The result of one check. `mend` says how to fix the problem, if there is a problem."""

    check: str
    state: Literal["ok", "note", "wrong"]
    found: str
    mend: str = ""


def nearest_folder(folder: Path | None) -> Path:
    """Return the folder for state and runs, or its nearest parent that exists."""
    path = (folder or Path(".zactor")).absolute()
    while not path.is_dir():
        path = path.parent
    return path


def _python(_folder: Path) -> Iterator[Finding]:
    said = f"{platform.python_implementation()} {platform.python_version()}, {sys.executable}"
    if sys.version_info < PYTHON_MIN:
        yield Finding("python", "wrong", said, "install Python 3.11 or newer")
    elif sys.version_info[:2] > PYTHON_TESTED:
        tested = _dotted(PYTHON_TESTED)
        yield Finding("python", "note", f"{said}; zactor is tested up to {tested}", f"if it fails, use Python {tested}")
    else:
        yield Finding("python", "ok", said)


def _dotted(version: tuple[int, ...]) -> str:
    return ".".join(map(str, version))


class Library(NamedTuple):
    """The versions of pyzmq and libzmq, and which of the features `ipc` and `curve` libzmq lacks."""

    pyzmq: tuple[int, ...]
    libzmq: tuple[int, ...]
    missing: tuple[str, ...]


def library() -> Library:
    """Return the installed ZeroMQ library. Raises ImportError when it cannot be loaded."""
    import zmq

    without = tuple(each for each in ("ipc", "curve") if not zmq.has(each))
    return Library(tuple(map(int, zmq.pyzmq_version_info()[:3])), zmq.zmq_version_info(), without)


def _zeromq(_folder: Path) -> Iterator[Finding]:
    mend = f"{sys.executable} -m pip install --upgrade 'pyzmq>={PYZMQ_MIN[0]}'"
    try:
        found = library()
    except ImportError as problem:
        yield Finding("zeromq", "wrong", f"it cannot be imported: {problem}", mend)
        return
    said = f"pyzmq {_dotted(found.pyzmq)}, libzmq {_dotted(found.libzmq)}"
    missing = found.missing
    if found.pyzmq < PYZMQ_MIN or found.libzmq < LIBZMQ_MIN:
        least = f"zactor needs at least pyzmq {_dotted(PYZMQ_MIN)} and libzmq {_dotted(LIBZMQ_MIN)}"
        yield Finding("zeromq", "wrong", f"{said}; {least}", mend)
    elif "ipc" in missing:
        yield Finding("zeromq", "wrong", f"{said}, built without ipc", f"take pyzmq's own wheel: {mend}")
    elif missing:
        yield Finding("zeromq", "note", f"{said}, built without CURVE: no connections to other hosts", mend)
    else:
        yield Finding("zeromq", "ok", f"{said}, with ipc and CURVE")


def _libraries(_folder: Path) -> Iterator[Finding]:
    """Check the versions of the libraries. A library of an extra may be absent."""
    present = [each for each in LIBRARIES if not each.extras or installed_version(each) is not None]
    found = []
    for each in present:
        if lack := lack_of(each):
            user = f"the extra `{each.extras[0]}`" if each.extras else "zactor"
            found.append(Finding("libraries", "wrong", f"{user} needs {lack}", install_command([each.as_tested()])))
        elif is_newer_than_tested(each):
            text = f"{each.name} {installed_version(each)} is newer than {each.tested}, with which zactor is tested"
            command = f"{installer(shlex.quote(sys.executable))} '{each.name}=={each.tested}.*'"
            found.append(Finding("libraries", "note", text, f"if it fails: {command}"))
    absent = sorted({extra for each in LIBRARIES if each not in present for extra in each.extras})
    said = f"{len(present)} in tested versions" + (f"; without the extras {', '.join(absent)}" if absent else "")
    yield from found or [Finding("libraries", "ok", said)]


def _installs(_folder: Path) -> Iterator[Finding]:
    """Check that this Python has one zactor only, and that each `zactor` in PATH runs this Python."""
    here = str(Path(zactor.__file__).parent.parent)
    named = importlib.metadata.distributions(name="zactor", path=list(dict.fromkeys(sys.path)))
    versions = sorted({f"{each.version} ({Path(str(each.locate_file(''))).resolve()})" for each in named})
    shadowed = [path for path in sys.path if path not in ("", here) and (Path(path) / "zactor/__init__.py").is_file()]
    others = [path for path in _commands() if not _is_of_this_python(path)]
    if len(versions) > 1:
        mend = f"{sys.executable} -m pip uninstall zactor, until one is left"
        yield Finding("install", "wrong", f"this Python has several: {', '.join(versions)}", mend)
    elif shadowed:
        mend = f"remove {shadowed[0]} from PYTHONPATH, or uninstall the one in {here}"
        yield Finding("install", "wrong", f"{here} hides the zactor in {shadowed[0]}", mend)
    elif others:
        mend = "call the one that is meant by its path, or put its folder first in PATH"
        yield Finding("install", "note", f"{here}; the command {others[0]} belongs to another install", mend)
    else:
        yield Finding("install", "ok", here)


def _commands() -> list[Path]:
    folders = dict.fromkeys(os.environ.get("PATH", "").split(os.pathsep))
    found = [Path(folder) / "zactor" for folder in folders if folder]
    return [path for path in found if path.is_file() and os.access(path, os.X_OK)]


def _is_of_this_python(command: Path) -> bool:
    """Return whether a command runs this Python: its first lines name it, or its checkout has it in `.venv`."""
    prefix = Path(sys.prefix).resolve()
    if command.resolve().parent.parent / ".venv" == prefix:
        return True
    with command.open("rb") as lines:
        return str(sys.prefix).encode() in lines.read(4096)


def _sockets(folder: Path) -> Iterator[Finding]:
    """Check that Unix sockets can be made beside the state, or else in the runtime folder."""
    try:
        place = runtime_folder()
    except UserError as problem:
        found, _, mend = str(problem).partition("; ")
        yield Finding("sockets", "wrong", found, mend)
        return
    mend = "keep topologies on a local disk: --dir DIR or ZACTOR_DIR"
    trouble = trouble_with_sockets(folder)
    if not trouble:
        yield Finding("sockets", "ok", str(folder))
    elif trouble_with_sockets(place):
        yield Finding("sockets", "wrong", f"{folder}: no socket can be created: {trouble}; nor in {place}", mend)
    else:
        text = (
            f"{folder}: no socket can be created: {trouble}; the sockets are in {place} instead, which may be removed "
            "when you log out"
        )
        yield Finding("sockets", "note", text, mend)


def _open_files(_folder: Path) -> Iterator[Finding]:
    """Check the hard limit of open files. Each process raises its soft limit to the hard limit."""
    most = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    mend = "raise the hard limit: ulimit -Hn, LimitNOFILE= of a systemd unit, or /etc/security/limits.conf"
    if most == resource.RLIM_INFINITY or most >= min(PLENTY, OPEN_FILES_MAX):
        yield Finding("open files", "ok", "as many as a process may want" if IS_LINUX else f"{OPEN_FILES_MAX:,}")
    elif most < FILES_MIN:
        yield Finding("open files", "wrong", f"a process may open {most}; zactor needs at least {FILES_MIN}", mend)
    else:
        text = (
            f"a process may open {most:,}: that is enough for {int(CROWDED * most) // PER_CLIENT:,} clients at a time"
        )
        yield Finding("open files", "note", text, mend)


def _disk(folder: Path) -> Iterator[Finding]:
    free = shutil.disk_usage(folder).free
    system = file_system_name(folder)
    said = f"{folder}: {format_size(free)} free"
    elsewhere = "keep topologies elsewhere: --dir DIR or ZACTOR_DIR"
    if not os.access(folder, os.W_OK):
        yield Finding("disk", "wrong", f"{folder}: not writable", elsewhere)
    elif free < FREE_BYTES_MIN:
        mend = f"free some space ({command_name()} runs prune), or {elsewhere}"
        yield Finding("disk", "wrong", f"{said}; zactor needs at least {format_size(FREE_BYTES_MIN)}", mend)
    elif system in MEMORY_FILE_SYSTEMS:
        text = f"{said}, but in memory ({system}): all state is lost at a reboot"
        yield Finding("disk", "note", text, elsewhere)
    else:
        yield Finding("disk", "ok", said)


def _recordings(folder: Path) -> Iterator[Finding]:
    try:
        with tempfile.TemporaryFile(dir=folder) as file:
            # Without its block, the page would raise SIGBUS on a full disk.
            allocate(file.fileno(), 0, mmap.PAGESIZE)
            with mmap.mmap(file.fileno(), mmap.PAGESIZE) as mapped:
                mapped[:4] = b"tick"
                mapped.flush()
            file.seek(0)
            assert file.read(4) == b"tick", "what is written to a mapped file is in the file"
    except OSError as problem:
        text = f"{folder}: no file can be mapped: {problem.strerror or problem}"
        is_full = problem.errno in (errno.ENOSPC, errno.EDQUOT)
        mend = "free some space" if is_full else "keep topologies on a local disk: --dir DIR or ZACTOR_DIR"
        yield Finding("recordings", "wrong", text, mend)
    else:
        how = f"in Python, since {not_compiled}" if not_compiled else "in C"
        yield Finding("recordings", "ok", f"{folder}: files can be mapped; records are written {how}")


def _clock(_folder: Path) -> Iterator[Finding]:
    began_ns = time.perf_counter_ns()
    seen = [time.monotonic_ns() for _ in range(CLOCK_READS)]
    cost_ns = (time.perf_counter_ns() - began_ns) // CLOCK_READS
    source, known = clock_sources()
    said = f"{cost_ns} ns to read it" + (f", {source}" if source else "")
    if seen != sorted(seen):
        yield Finding(
            "clock", "wrong", f"{said}; the clock jumps backwards", "choose another clock source in the kernel"
        )
    elif time.gmtime().tm_year < YEAR_MIN:
        text = f"{said}; the date is wrong: {time.strftime('%Y-%m-%d')}"
        yield Finding("clock", "wrong", text, "set the date, for instance with: timedatectl set-ntp true")
    elif cost_ns > CLOCK_NS_MAX:
        mend = f"choose a faster clock source of {known}" if known else "let the virtual machine have its host's clock"
        yield Finding("clock", "note", f"{said}: actors read the clock in each turn, so this slows them down", mend)
    else:
        yield Finding("clock", "ok", said)


def _read(path: Path) -> str:
    try:
        return path.read_text().strip()
    except OSError:
        return ""


def _left_behind(_folder: Path) -> Iterator[Finding]:
    """Look for the sockets of killed launchers, and for processes that have outlived their launcher."""
    found = list(_dead_sockets())
    if orphans := _orphans():
        time.sleep(ORPHAN_S)
        found += [finding for finding in _orphans() if finding in orphans]
    yield from found or [Finding("left behind", "ok", "nothing")]


def _dead_sockets() -> Iterator[Finding]:
    try:
        notes = sorted(runtime_folder().glob("*/home"))
    except UserError:
        return  # `_sockets` reports this
    for note in notes:
        home = Home(Path(_read(note)), "")
        if home.running() is None and note.exists():
            text = f"sockets of {shown(home.folder)}, whose launcher was killed"
            mend = f"bring it up again, or remove them: rm -r {note.parent} {shown(home.folder / SOCKETS)}"
            yield Finding("left behind", "note", text, mend)


def _orphans() -> list[Finding]:
    """Return a `Finding` for each process of a topology that has outlived its launcher. Containers are left out."""
    try:
        listed = own_processes()
    except OSError as problem:
        text = f"processes cannot be listed, so subprocesses may outlive their nodes: {problem.strerror}"
        return [Finding("left behind", "note", text, "run zactor outside of this sandbox")]
    found = []
    for pid, parent, words in listed:
        if "zactor.live.main" not in words[:-2]:
            continue
        process, launcher, *_ = words[words.index("zactor.live.main") + 1 :]
        if parent and launcher.isdigit() and parent != int(launcher):
            text = f"process {process} (pid {pid}) has outlived its launcher (pid {launcher})"
            found.append(Finding("left behind", "wrong", text, f"kill -9 {pid}"))
    return found


def _kinds(_folder: Path) -> Iterator[Finding]:
    broken = apart(registry.broken)
    for package, problem in sorted(broken.items()):
        yield Finding("kinds", "wrong", f"{package} cannot be used: {problem}", f"fix {package}, or uninstall it")
    if not broken:
        yield Finding("kinds", "ok", f"{len(apart(registry.names))} kinds")


def self_test_findings(folder: Path) -> Iterator[Finding]:
    """Try each assumption about the system, and then the parts of `SelfTest` until a part fails."""
    from zactor.launchers.self_test import HAS_HTTP, SelfTest
    from zactor.system.assumptions import ASSUMPTIONS

    yield Finding(
        "system", "ok", f"zactor {VERSION} on {SYSTEM_NAME}, kernel {platform.release()}, {platform.machine()}"
    )
    if not HAS_HTTP:
        yield Finding("http", "note", "no gateway is tried", "install zactor with the extra `http`")
    with tempfile.TemporaryDirectory(prefix=".self-test-", dir=folder) as place:
        for name, experiment in ASSUMPTIONS.items():
            yield _tried(name, experiment.__doc__, partial(experiment, Path(tempfile.mkdtemp(dir=place))))
        with closing(SelfTest(Path(place))) as test:
            for name, part in test.parts().items():
                finding = _tried(name, part.__doc__, part)
                yield finding
                if finding.state == "wrong":
                    return


def _tried(name: str, claim: str | None, experiment: Callable[[], None]) -> Finding:
    try:
        experiment()
    except Exception as problem:  # whatever an untried system does belongs into the report
        text = str(problem) if isinstance(problem, AssertionError) else repr(problem)
        return Finding(name, "wrong", " ".join(text.split()), "report this whole output to the developers of zactor")
    return Finding(name, "ok", claim or "")


CHECKS: tuple[Callable[[Path], Iterator[Finding]], ...] = (
    _python,
    _zeromq,
    _libraries,
    _installs,
    _sockets,
    _open_files,
    _disk,
    _recordings,
    _clock,
    _left_behind,
    _kinds,
)
"""The checks, in the best order for fixing. Each gets the folder for state and runs, or its nearest parent."""
