"""ssh as people have it: other login shells, shells that print, crowded and refusing servers, dead masters."""

from __future__ import annotations

import asyncio
import json
import os
import shutil
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.support.rights import IS_NETWORK_ADMIN
from zactor.errors import UserError
from zactor.launchers.remote import connection, ssh
from zactor.launchers.remote.protocol import PROTOCOL, AgentHello
from zactor.launchers.remote.ssh import NoAnswer, Tries
from zactor.topology.model import Host

ODD = 'it\'s "a" $HOME `b` \\n 100% !x é\n;*'
MET = '{"protocol":1,"hand":"h","zactor":"0","wall_ns":0}'
HAND = f"printf '\\n{ssh.MARK.decode()}'; while read -r _; do echo '{MET}'; done"
CROWDED = "echo 'kex_exchange_identification: Connection closed by remote host' >&2; exit 255"
DENIED = "me@b: Permission denied (publickey)."


@pytest.fixture
def server(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Callable[[str], None]:
    """Put a script in the place of ssh. It notes each call in `calls`."""
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(ssh, "CROWDED_S", 0.001)

    def write(script: str) -> None:
        (tmp_path / "ssh").write_text(f'#!/bin/sh\necho "$2" >>calls\n{script}\n')
        (tmp_path / "ssh").chmod(0o755)

    return write


def calls() -> list[str]:
    return Path("calls").read_text().splitlines()


def look() -> None:
    asyncio.run(connection.look("b", [ssh.SSH], AgentHello(PROTOCOL, "t")))


def connect() -> None:
    with ssh.HostPipes([ssh.SSH]).process as process:
        assert process.communicate(b"\n")[0].decode() == f"{MET}\n"


both = pytest.mark.parametrize("use", [look, connect])


@pytest.mark.parametrize(
    "shell", ["sh", "bash", *(pytest.param(each, marks=pytest.mark.extra) for each in ("fish", "tcsh", "zsh"))]
)
def test_every_login_shell_gives_the_hand_its_words_and_nothing_else(shell: str, tmp_path: Path) -> None:
    if shutil.which(shell) is None:
        pytest.skip(f"apt-get install {shell}")
    hand = tmp_path / "installed/zactor/launchers/hand.py"
    hand.parent.mkdir(parents=True)
    hand.write_text("import json, os, sys\nmain = lambda: print(json.dumps([sys.argv[1:], dict(os.environ)]))")
    (tmp_path / "base64.py").write_text("raise SystemExit('a file of the home folder was imported')")
    (tmp_path / ODD).write_text(f'#!/bin/sh\nexec {sys.executable} -S "$@"\n')
    (tmp_path / ODD).chmod(0o755)
    script = ssh.command(Host("b", python=f"~/{ODD}"), ("t", "", ODD, "--files"))[-1]
    environment = {"PATH": os.environ["PATH"], "HOME": str(tmp_path), "PYTHONPATH": str(tmp_path / "installed")}

    done = subprocess.run([shell, "-c", script], cwd=tmp_path, env=environment, capture_output=True)

    assert done.returncode == 0, done.stderr
    words, inherited = json.loads(done.stdout.partition(ssh.MARK)[2])
    assert words == ["t", "", ODD, "--files"]
    assert "PYTHONSAFEPATH" not in inherited


@both
def test_what_a_shell_prints_is_skipped(server: Callable[[str], None], use: Callable[[], None]) -> None:
    server(f"echo Welcome; echo noise >&2; printf '\\033[1m\\377{{no end of line'; {HAND}")
    use()


@both
def test_a_shell_that_only_prints_is_quoted(server: Callable[[str], None], use: Callable[[], None]) -> None:
    server("echo 'This account is currently not available.'")
    with pytest.raises(UserError, match="its shell printed 'This account is currently not available"):
        use()


@both
def test_a_crowded_server_is_tried_again_a_few_times(server: Callable[[str], None], use: Callable[[], None]) -> None:
    server(f'[ "$(wc -l <calls)" -ge 3 ] || {{ {CROWDED}; }}; {HAND}')
    use()
    server(CROWDED)
    with pytest.raises(UserError, match="closed by remote host"):
        use()

    assert len(calls()) == 3 + ssh.CROWDED_TRIES_MAX


def test_a_command_gives_up_on_a_host_whose_agents_all_end(server: Callable[[str], None]) -> None:
    server(f"printf '{ssh.MARK.decode()}'")
    with pytest.raises(UserError, match=r"^host b \(ssh\): the connection has ended$"):
        look()

    assert len(calls()) == 2


@both
def test_a_command_tries_a_refused_key_once(server: Callable[[str], None], use: Callable[[], None]) -> None:
    server(f"echo '{DENIED}' >&2; {CROWDED}")  # as a jump host refuses it
    with pytest.raises(UserError, match="Permission denied"):
        use()

    assert len(calls()) == 1


@both
def test_a_dead_master_is_left_with_the_pipes_that_it_holds(
    server: Callable[[str], None], use: Callable[[], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    os.mkfifo("master")
    master = os.open("master", os.O_RDWR)  # the process that reads it ends with this test
    server(f'[ "$2" = ControlPath=none ] || {{ setsid cat master & exec cat master; }}; {HAND}')
    monkeypatch.setattr(ssh, "CONNECT_S", 0.2)
    monkeypatch.setattr(connection, "CONNECT_S", 0.2)
    failed = Tries.failed

    def patient(tries: Tries, problem: NoAnswer) -> float | None:
        monkeypatch.setattr(ssh, "CONNECT_S", 60.0)
        monkeypatch.setattr(connection, "CONNECT_S", 60.0)
        return failed(tries, problem)

    monkeypatch.setattr(Tries, "failed", patient)
    try:
        use()
    finally:
        os.close(master)

    assert calls()[-1] == "ControlPath=none"


def test_pauses_grow_after_each_refusal_until_a_login_works() -> None:
    tries, denied = Tries([ssh.SSH]), ssh.ended(DENIED.encode())

    assert [tries.failed(denied) for _ in range(8)] == [5, 10, 20, 40, 80, 160, 300, 300]
    assert tries.failed(ssh.ended(b"ssh: connect to host b port 22: Connection refused")) is None
    tries.worked()
    assert tries.failed(denied) == 5


def test_a_host_that_admits_only_the_master_gets_it_again() -> None:
    tries = Tries([ssh.SSH, "b"])
    tries.failed(ssh.silent(3))
    assert tries.words == [ssh.SSH, "-o", "ControlPath=none", "b"]

    tries.failed(ssh.ended(DENIED.encode()))
    assert tries.words == [ssh.SSH, "b"]


def test_few_logins_are_under_way_at_a_time(monkeypatch: pytest.MonkeyPatch) -> None:
    counts = [0]

    async def login(_name: str, _words: list[str]) -> None:
        counts.append(counts[-1] + 1)
        await asyncio.sleep(0)
        counts.append(counts[-1] - 1)
        raise UserError("off")

    async def main() -> None:
        await asyncio.gather(
            *(connection.look("b", [ssh.SSH], AgentHello(1, "t")) for _ in range(30)), return_exceptions=True
        )

    monkeypatch.setattr(connection.Stream, "open", login)
    asyncio.run(main())

    assert (max(counts), len(counts)) == (ssh.LOGINS_MAX, 61)


def test_a_close_that_is_cancelled_still_waits_for_the_end_of_its_program(monkeypatch: pytest.MonkeyPatch) -> None:
    kill = ssh.kill
    monkeypatch.setattr(ssh, "kill", lambda _pid: None)
    monkeypatch.setattr(connection, "REAP_S", 60.0)

    async def main() -> None:
        stream = await connection.Stream.open("b", ["sleep", "60"])
        closing = asyncio.create_task(stream.close())
        for _ in range(3):
            await asyncio.sleep(0)
            closing.cancel()
        kill(stream._process.pid)
        await asyncio.wait([closing])
        assert closing.cancelled()
        assert stream._process.returncode is not None

    asyncio.run(main())


def test_a_host_with_the_key_ssh_is_never_this_computer(tmp_path: Path) -> None:
    assert connection.words_for(Host("127.0.0.2"), "t", tmp_path)[0] == sys.executable
    assert connection.words_for(Host("127.0.0.2", ssh="guest"), "t", tmp_path)[0] == ssh.SSH


NETWORK = """
set -e; ip link set lo up; ip link add e0 type veth peer name e1; ip link set e0 up; ip link set e1 up
ip address add 10.0.0.1/24 dev e0; ip address add 10.0.0.2/24 dev e0; ip address add fd00::1/64 dev e0 nodad
sysctl -q net.ipv4.ip_nonlocal_bind=1 net.ipv6.ip_nonlocal_bind=1
exec "$0" -c 'import sys; from zactor.launchers.remote.connection import is_here
print(*filter(is_here, sys.argv[1:]))' "$@"
"""


@pytest.mark.extra
@pytest.mark.skipif(
    not IS_NETWORK_ADMIN or not shutil.which("ip"),
    reason="needs root with CAP_NET_ADMIN and ip: apt-get install iproute2",
)
def test_an_address_that_can_be_bound_need_not_be_here() -> None:
    addresses = ["10.0.0.1", "10.0.0.2", "10.0.0.3", "10.9.0.1", "fd00::1", "fd00::2", "127.0.0.7"]

    done = subprocess.run(["unshare", "-n", "sh", "-c", NETWORK, sys.executable, *addresses], capture_output=True)

    assert done.stdout.split() == [b"10.0.0.1", b"10.0.0.2", b"fd00::1", b"127.0.0.7"], done.stderr
