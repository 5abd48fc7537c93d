"""Other systems than Linux: what starts processes says so, and all else needs no call that only Linux has."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys

import pytest

from tests.docs.pages import ROOT

ELSEWHERE = '''
"""Makes each Python that starts, also a child, look like one on macOS."""
import ctypes, mmap, os, resource, select, selectors, signal, socket, sys, sysconfig, time

sysconfig.get_config_vars()  # the name of their file has that of the system
sys.platform = "darwin"
ONLY_LINUX = {
    os: "sched_getaffinity sched_setaffinity pidfd_open P_PIDFD eventfd memfd_create fdatasync posix_fallocate"
    " posix_fadvise copy_file_range splice pipe2 getrandom getxattr setxattr waitid unshare setns O_PATH O_TMPFILE"
    " O_DIRECT O_NOATIME RWF_NOWAIT",
    select: "epoll",
    selectors: "EpollSelector",
    signal: "pidfd_send_signal sigwaitinfo sigtimedwait SIGRTMIN SIGRTMAX",
    socket: "SO_PEERCRED SO_BINDTODEVICE SOCK_CLOEXEC SOCK_NONBLOCK MSG_ERRQUEUE TCP_KEEPIDLE TCP_QUICKACK AF_NETLINK",
    time: "CLOCK_BOOTTIME CLOCK_TAI pthread_getcpuclockid",
    resource: "prlimit RUSAGE_THREAD",
    mmap: "MAP_POPULATE MADV_HUGEPAGE MADV_DONTFORK",
}
for module, names in ONLY_LINUX.items():
    for name in names.split():
        vars(module).pop(name, None)
selectors.DefaultSelector = selectors.PollSelector

def refuse(event, arguments):
    if event in ("open", "os.listdir", "os.scandir") and str(arguments[0]).startswith(("/proc", "/sys/", "/dev/shm")):
        raise FileNotFoundError(2, "No such file or directory", arguments[0])
    if event == "ctypes.dlsym" and arguments[1] in ("prctl", "syscall", "syncfs", "fallocate", "fstatfs", "mallopt"):
        raise AttributeError(arguments[1])

sys.addaudithook(refuse)
'''

VIRTUAL = """
import zactor
from zactor import *
from zactor.testing.faults import Simulated
from zactor.testing.stage import in_virtual_time
from bank import Account
[getattr(zactor, name) for name in zactor.__all__]
for world in (in_virtual_time(), Simulated(1)):
    with world as stage:
        stage.add_topology("bank.yaml")
        stage.settle()
"""


@pytest.fixture
def elsewhere(tmp_path):
    """Runs Python with some arguments beside the examples, as on another system."""
    shutil.copytree(ROOT / "configs", tmp_path / "configs", ignore=shutil.ignore_patterns(".zactor"))
    (tmp_path / "sitecustomize.py").write_text(ELSEWHERE)
    environment = os.environ | {"PYTHONPATH": str(tmp_path)}

    def run(*words):
        command = [sys.executable, *words]
        return subprocess.run(command, cwd=tmp_path / "configs", env=environment, capture_output=True, text=True)

    return run


def is_refusal(text):
    sentence, command = text.splitlines()
    return "only on Linux" in sentence and command.startswith("  docker run ")


@pytest.mark.parametrize(
    ("line", "shown"),
    [("check tour.yaml", "tour: ok"), ("sim trials/durable-trial.yaml --seeds 1..2 -j 2", "2 seeds: 2 ok")],
)
@pytest.mark.share(2)
def test_check_and_sim_need_no_call_of_linux(elsewhere, line, shown):
    done = elsewhere("-m", "zactor.cli.main", *line.split())

    assert done.returncode == 0, done.stderr
    assert shown in done.stdout


@pytest.mark.extra
def test_a_seed_that_fails_is_recorded_without_a_call_of_linux(elsewhere, tmp_path):
    trial = (tmp_path / "configs" / "trials" / "durable-trial.yaml").read_text()
    (tmp_path / "configs" / "trials" / "lost.py").write_text("def never(actors):\n    return 'it is never so'\n")
    (tmp_path / "configs" / "trials" / "lost.yaml").write_text(trial.replace("[linearizable,", "[./lost.py:never,"))

    done = elsewhere("-m", "zactor.cli.main", "sim", "trials/lost.yaml", "--seed", "1")

    assert done.returncode == 3, done.stderr
    assert list(tmp_path.glob("configs/trials/.zactor/durable-trial/sim/seed-1/*.rec"))


def test_imports_and_stages_need_no_call_of_linux(elsewhere):
    done = elsewhere("-c", VIRTUAL)

    assert done.stderr == ""


@pytest.mark.parametrize("line", ["bin/zactor up configs/quickstart.yaml", "bin/test"])
def test_the_two_commands_name_a_container_before_they_install_anything(tmp_path, line):
    shutil.copytree(ROOT / "bin", tmp_path / "bin")
    (tmp_path / "uname").write_text("#!/bin/sh\necho Darwin\n")
    (tmp_path / "uname").chmod(0o755)
    environment = os.environ | {"PATH": f"{tmp_path}:{os.environ['PATH']}"}

    done = subprocess.run(line.split(), cwd=tmp_path, env=environment, capture_output=True, text=True)

    assert done.returncode == 1
    assert is_refusal(done.stderr)
    assert done.stderr.endswith(f"{line}'\n")
    assert not (tmp_path / ".venv").exists()
