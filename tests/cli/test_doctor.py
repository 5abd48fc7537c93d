"""Each check of `doctor`, on a computer that is well and on one that is ill."""

from __future__ import annotations

import mmap
import os
import resource
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any, NoReturn

import pytest
import zmq

from tests.cli.transcript import Place, lines_until
from zactor.launchers import doctor
from zactor.launchers.doctor import Finding
from zactor.live.home.folders import Home
from zactor.topology.plugins import registry

Check = Callable[[Path], Iterator[Finding]]


@pytest.fixture(autouse=True)
def own_runtime_folder(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Nobody else's sockets; its name is short enough to be used."""
    with tempfile.TemporaryDirectory(prefix="zd") as base:
        monkeypatch.setenv("XDG_RUNTIME_DIR", base)
        yield


@pytest.fixture
def no_orphans(monkeypatch: pytest.MonkeyPatch) -> None:
    """Orphans are looked for on the whole computer, where other tests kill their launchers."""
    monkeypatch.setattr(doctor, "_orphans", list)


def only(check: Check, folder: Path) -> Finding:
    (finding,) = check(folder)
    return finding


def refuse(*_: Any, **__: Any) -> NoReturn:
    raise OSError(95, "Operation not supported")


@pytest.mark.usefixtures("no_orphans")
@pytest.mark.parametrize("check", doctor.CHECKS)
def test_this_computer_is_well(check: Check, tmp_path: Path) -> None:
    for finding in check(tmp_path):
        assert finding.state != "wrong"
        assert bool(finding.mend) == (finding.state != "ok")


@pytest.mark.usefixtures("no_orphans")
def test_the_command_says_that_all_is_well(place: Place) -> None:
    table, lines = place.command("zactor doctor"), place.command("zactor doctor --json")

    assert (table.code, table.out.splitlines()[-1]) == (0, "none of these checks has failed")
    assert (lines.code, '"state":"ok"' in lines.out, "wrong" in lines.out) == (0, True, False)


def test_sockets_are_tried_where_they_will_be(place: Place) -> None:
    done = place.command("zactor doctor --json")

    assert '"check":"sockets","state":"ok"' in done.out
    assert os.listdir(place.base / "run" / "zactor") == []


@pytest.fixture
def place() -> Iterator[Place]:
    place = Place()
    yield place
    place.close()


# --- what it runs on
def test_an_old_python_is_wrong(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(doctor, "PYTHON_MIN", (9, 0))

    assert only(doctor._python, tmp_path).state == "wrong"


@pytest.mark.parametrize(
    ("change", "state"),
    [
        ({"zmq_version_info": lambda: (4, 1, 8)}, "wrong"),
        ({"pyzmq_version_info": lambda: (26, 4, 0)}, "wrong"),
        ({"has": lambda what: what != "ipc"}, "wrong"),
        ({"has": lambda what: what != "curve"}, "note"),
    ],
    ids=["old libzmq", "old pyzmq", "no ipc", "no CURVE"],
)
def test_a_zeromq_that_lacks_something(
    change: dict[str, Any], state: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name, value in change.items():
        monkeypatch.setattr(zmq, name, value)

    finding = only(doctor._zeromq, tmp_path)
    assert (finding.state, "pip install" in finding.mend) == (state, True)


def test_a_zeromq_that_cannot_be_imported(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "zmq", None)

    assert only(doctor._zeromq, tmp_path).state == "wrong"


def test_two_installs_are_seen(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    assert only(doctor._installs, tmp_path).state == "ok"

    command = tmp_path / "zactor"
    command.write_text("#!/usr/bin/python2\n")
    command.chmod(0o755)
    assert only(doctor._installs, tmp_path).state == "note"
    command.write_text(f"#!{sys.executable}\n")
    assert only(doctor._installs, tmp_path).state == "ok"

    (tmp_path / "zactor-9.0.dist-info").mkdir()
    (tmp_path / "zactor-9.0.dist-info" / "METADATA").write_text("Metadata-Version: 2.1\nName: zactor\nVersion: 9.0\n")
    monkeypatch.setattr(sys, "path", [*sys.path, str(tmp_path)])
    finding = only(doctor._installs, tmp_path)
    assert (finding.state, "9.0" in finding.found) == ("wrong", True)


def test_a_package_that_another_one_hides(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "zactor").mkdir()
    (tmp_path / "zactor" / "__init__.py").touch()
    monkeypatch.setattr(sys, "path", [*sys.path, str(tmp_path)])

    finding = only(doctor._installs, tmp_path)

    assert (finding.state, str(tmp_path) in finding.mend) == ("wrong", True)


# --- sockets and files
def test_a_folder_with_a_long_name_has_sockets_like_any_other(tmp_path: Path) -> None:
    deep = tmp_path / ("long" * 30)
    deep.mkdir()

    assert only(doctor._sockets, deep).state == "ok"
    assert list(deep.iterdir()) == []


def test_a_folder_without_sockets_beside_one_with(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(doctor, "trouble_with_sockets", lambda folder: "no such thing" if folder == tmp_path else "")

    finding = only(doctor._sockets, tmp_path)

    assert (finding.state, "no socket can be created: no such thing; the sockets are in" in finding.found) == (
        "note",
        True,
    )


def test_a_folder_for_sockets_that_others_can_enter(place: Place, monkeypatch: pytest.MonkeyPatch) -> None:
    (place.base / "run" / "zactor").mkdir(mode=0o755)
    (place.base / "run" / "zactor").chmod(0o755)
    done = place.command("zactor doctor")

    assert done.code == 1
    assert "must be a folder that only you can access (mode 0700)\n" in done.out
    assert "fix: remove it, or set XDG_RUNTIME_DIR\n" in done.out


def test_a_file_system_without_sockets(place: Place, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(socket, "socket", refuse)

    assert "no socket can be created: Operation not supported" in place.command("zactor doctor").out


@pytest.mark.parametrize(
    ("hard", "state", "found"),
    [
        (1023, "wrong", "at least 1024"),
        (1024, "note", "enough for 227 clients"),
        (524_288, "ok", "as many"),
        (resource.RLIM_INFINITY, "ok", "as many"),
    ],
)
def test_open_files(hard: int, state: str, found: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(resource, "getrlimit", lambda _: (256, hard))

    finding = only(doctor._open_files, tmp_path)

    assert finding.state == state
    assert found in finding.found


def test_disks_that_are_full_or_in_memory_or_closed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    free = doctor.FREE_BYTES_MIN
    monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(free=free))
    monkeypatch.setattr(doctor, "file_system_name", lambda _: "ext4")
    assert only(doctor._disk, tmp_path).state == "ok"

    monkeypatch.setattr(doctor, "file_system_name", lambda _: "tmpfs")
    assert only(doctor._disk, tmp_path).state == "note"
    free -= 1
    assert only(doctor._disk, tmp_path).state == "wrong"
    monkeypatch.setattr(os, "access", lambda *_: False)
    assert "not writable" in only(doctor._disk, tmp_path).found


@pytest.mark.skipif(not Path("/proc/self/mounts").exists(), reason="only Linux tells")
def test_the_file_system_is_that_of_the_nearest_mount() -> None:
    assert doctor.file_system_name(Path("/proc")) == "proc"


def test_a_folder_in_which_no_file_can_be_mapped(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(mmap, "mmap", refuse)

    assert only(doctor._recordings, tmp_path).state == "wrong"


def test_a_full_disk_is_a_finding_and_no_bus_error(tmp_path: Path) -> None:
    full = 'mount -t tmpfs -o size=64k none "$0" && ! head -c 1m /dev/zero > "$0/filler" && exec "$@"'
    inside = ["unshare", "--map-root-user", "--mount", "sh", "-c", full, str(tmp_path)]
    if not shutil.which("unshare") or subprocess.run([*inside, "true"], capture_output=True).returncode:
        pytest.skip("there are no namespaces here")
    script = f"from zactor.launchers.doctor import Path, _recordings; print(*_recordings(Path({str(tmp_path)!r})))"

    done = subprocess.run([*inside, sys.executable, "-c", script], capture_output=True, text=True)

    assert (done.returncode, "free some space" in done.stdout) == (0, True), done.stderr


def test_the_folder_that_is_looked_at_is_the_nearest_that_is_there(tmp_path: Path) -> None:
    assert doctor.nearest_folder(tmp_path / "not" / "yet") == tmp_path


# --- time
def test_clocks_that_go_back_or_were_never_set_or_are_slow(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with monkeypatch.context() as patch:
        times = iter(range(doctor.CLOCK_READS, 0, -1))
        patch.setattr(time, "monotonic_ns", lambda: next(times))
        assert "jumps backwards" in only(doctor._clock, tmp_path).found
    with monkeypatch.context() as patch:
        patch.setattr(time, "gmtime", lambda: time.localtime(0))
        assert "timedatectl" in only(doctor._clock, tmp_path).mend
    monkeypatch.setattr(doctor, "CLOCK_NS_MAX", -1)
    assert only(doctor._clock, tmp_path).state == "note"


# --- what others left behind
@pytest.mark.extra
@pytest.mark.live
@pytest.mark.usefixtures("no_orphans")
def test_sockets_of_a_launcher_that_was_killed(place: Place) -> None:
    up = place.start("exec zactor up hello.yaml")
    lines_until(up, lambda lines: lines[-1].startswith("ready: "))
    assert "nothing\n" in place.command("zactor doctor").out

    up.send_signal(signal.SIGKILL)
    up.communicate()
    done = place.command("zactor doctor")

    assert (done.code, "sockets of .zactor/hello, whose launcher was killed" in done.out) == (0, True)
    assert f"rm -r {place.base}/run/zactor/" in done.out


@pytest.mark.skipif(not Path("/proc/self/status").exists(), reason="only Linux tells")
def test_a_process_that_has_outlived_its_launcher(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(doctor, "ORPHAN_S", 0.0)
    words = ["-c", "print(flush=True); input()", "zactor.live.main", "store/0"]

    def found(parent: int) -> list[Finding]:
        process = subprocess.Popen(
            [sys.executable, *words, str(parent)], stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0
        )
        try:
            assert process.stdout is not None
            process.stdout.readline()  # now it is a Python, and no longer a copy of this one
            return [each for each in doctor._left_behind(tmp_path) if f"pid {process.pid}" in each.found]
        finally:
            process.communicate(b"\n")

    assert found(os.getpid()) == []
    (finding,) = found(1 << 30)
    assert (finding.state, finding.found.startswith("process store/0 ")) == ("wrong", True)


def test_processes_of_a_container_are_none_of_ours(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(doctor, "ORPHAN_S", 0.0)
    script = "print(flush=True); input()"
    inside = ["unshare", "--map-root-user", "--user", "--pid", "--fork", "--kill-child"]
    if subprocess.run([*inside, "true"], capture_output=True).returncode:
        pytest.skip("there are no namespaces here")
    with subprocess.Popen(
        [*inside, sys.executable, "-c", script, "zactor.live.main", "store/0", "1"],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        bufsize=0,
    ) as process:
        assert process.stdout is not None
        process.stdout.readline()

        found = [each.found for each in doctor._orphans() if "store/0" in each.found]
        assert [each for each in found if f"(pid {process.pid})" not in each] == []  # that is unshare, here

        process.communicate(b"\n")


def test_sockets_of_what_runs_are_not_left_behind(tmp_path: Path) -> None:
    home = Home(tmp_path / "t", "t")
    home.make()
    home.acquire("r", "t.yaml")
    try:
        assert list(doctor._dead_sockets()) == []
    finally:
        home.release()


# --- kinds
def test_kinds_that_cannot_be_imported(place: Place, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(registry, "broken", lambda: {"files": "nodes.files cannot be imported: x.py:3: NameError: y"})
    done = place.command("zactor doctor")

    assert done.code == 1
    assert "files cannot be used: nodes.files cannot be imported: x.py:3: NameError: y\n" in done.out
    assert "fix: fix files, or uninstall it\n" in done.out
