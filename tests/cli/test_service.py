"""`export systemd`: the unit, and the life that systemd gives it."""

from __future__ import annotations

import re
import secrets
import shlex
import shutil
import signal
import socket
import subprocess
from pathlib import Path

import pytest

from tests.cli.transcript import TIMEOUT_S, Place
from tests.kubernetes.cluster import remove_cgroup
from tests.support.rights import IS_NETWORK_ADMIN

TOPOLOGY = "name: kept\nnodes:\n  greeter: {kind: hello.greeter, resources: {cpu: 2, memory: 1GiB}}\n"
HOSTS = "hosts: {a: {address: 127.0.0.1}}\n"

SYSTEMD = Path("/lib/systemd/systemd")

pytestmark = pytest.mark.live


def exported(place: Place, flags: str = "", text: str = TOPOLOGY, file: str = "t.yaml") -> Path:
    (place.folder / file).write_text(text)
    done = place.command(f"zactor export systemd {shlex.quote(file)} -o units {flags}")
    assert done.code == 0, done.err
    return place.folder / "units" / "zactor-kept.service"


@pytest.mark.skipif(shutil.which("systemd-analyze") is None, reason="needs systemd-analyze: apt-get install systemd")
@pytest.mark.parametrize("flags", ["", "--system root"])
def test_systemd_takes_the_unit_as_it_is(alone: Place, flags: str) -> None:
    words = ["systemd-analyze", "verify", "--system" if flags else "--user", str(exported(alone, flags))]

    done = subprocess.run(words, env=alone.environment, capture_output=True, text=True, timeout=TIMEOUT_S)

    assert (done.returncode, done.stderr) == (0, "")


@pytest.mark.extra
def test_what_it_starts_says_when_it_is_ready_and_goes_down_on_sigterm(alone: Place) -> None:
    unit = exported(alone).read_text()
    assert {"MemoryMax=1152M", "CPUWeight=200"} <= set(unit.splitlines())
    (started,) = re.findall(r"^ExecStart=(.*)$", unit, re.MULTILINE)
    address = secrets.token_hex(8)
    environment = {"XDG_RUNTIME_DIR": alone.environment["XDG_RUNTIME_DIR"], "NOTIFY_SOCKET": f"@{address}"}

    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind(f"\0{address}")
        manager.settimeout(TIMEOUT_S)
        words = shlex.split(started)
        with subprocess.Popen(words, env=environment, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE) as service:
            try:
                assert manager.recv(100) == b"READY=1"
                assert alone.command("zactor ask greeter Greet name=world").out == "Hello, world!\n"
                service.send_signal(signal.SIGTERM)
                said, _ = service.communicate(timeout=TIMEOUT_S)
            finally:
                service.kill()

    assert (service.returncode, said.decode().splitlines()[-1]) == (0, "kept: stopping")
    assert alone.command("zactor ls --json").out == ""


MANAGER = """
set -eu
mount -t tmpfs none /run; mkdir -p /run/systemd/system /run/user; ip link set lo up
mount -t cgroup2 none /sys/fs/cgroup
export XDG_RUNTIME_DIR=/run/user SYSTEMD_UNIT_PATH=$PWD/units SYSTEMD_GENERATOR_PATH=/run/user HOME=$PWD
for each in default basic; do echo [Unit] >units/$each.target; done
/lib/systemd/systemd --user >&2 &
until systemctl --user daemon-reload; do sleep 0.2; done
"""

LIFE = """
systemctl --user start zactor-kept
zactor ask greeter Greet name=first
sed -i 's/resources:/settings: {salutation: Hi}, &/' "$1"
systemctl --user reload zactor-kept
zactor ask greeter Greet name=changed
systemctl --user kill --kill-who=main --signal=KILL zactor-kept
until [ "$(systemctl --user show --value -p NRestarts zactor-kept)" = 1 ]; do sleep 0.2; done
systemctl --user start zactor-kept
zactor ask greeter Greet name=again
systemctl --user stop zactor-kept
systemctl --user show --value -p Result zactor-kept
"""


@pytest.mark.extra
@pytest.mark.skipif(
    not IS_NETWORK_ADMIN or not SYSTEMD.exists(),
    reason="it takes root with CAP_NET_ADMIN, and: apt-get install systemd",
)
@pytest.mark.parametrize("more", ["", HOSTS])
def test_a_real_systemd_starts_changes_restarts_and_stops_it(alone: Place, more: str) -> None:
    file = "50% $odd 'name'.yaml"
    exported(alone, text=TOPOLOGY + more, file=file)

    assert lived(alone, MANAGER + LIFE, file) == ["Hello, first!", "Hi, changed!", "Hi, again!", "success"]


SHOWN = """
from zactor import Actor, Message, Secret, on
class Show(Message[str]): ...
class Vault(Actor):
    password: Secret
    other: Secret
    @on
    def show(self, message: Show) -> str:
        return (self.password.reveal() + self.other.reveal()).encode().hex()
"""


@pytest.mark.extra
@pytest.mark.skipif(
    not IS_NETWORK_ADMIN or not SYSTEMD.exists(),
    reason="it takes root with CAP_NET_ADMIN, and: apt-get install systemd",
)
def test_a_real_systemd_passes_on_secrets_with_any_character(alone: Place) -> None:
    odd = "sesame p@ss$word ${x} 100%s \"a\" 'b' `c` \\n \\\n#;\té "
    (alone.folder / "vault.py").write_text(SHOWN)
    (alone.folder / "t.yaml").write_text(
        "name: kept\nnodes: {a: {kind: ./vault.py:Vault, settings: {password: {env: P}}}}"
    )
    other = odd.replace("${x}", "").strip()
    alone.environment["P"] = odd
    done = alone.command(f"zactor export systemd t.yaml -o '50% [a]*' --set {shlex.quote(f'a.other={other}')}")
    assert done.code == 0, done.err
    del alone.environment["P"]
    story = "systemctl --user start zactor-kept; zactor ask a Show; ps -eww -o args | grep -c 'sesam[e]' || true"

    shown = lived(alone, f"mkdir units; cp 50*/*.service units; {MANAGER}{story}", "")

    assert shown == [(odd + other).encode().hex(), "0"]


def lived(place: Place, story: str, file: str) -> list[str]:
    """Run lines of the shell in namespaces and a cgroup of their own, and return their output."""
    top = next(line.split()[1] for line in Path("/proc/mounts").read_text().splitlines() if " cgroup2 " in line)
    own = Path(top, f"zactor-test-{secrets.token_hex(4)}")
    own.mkdir()
    apart = f'echo $$ >{own}/cgroup.procs; exec unshare -mnpCf --kill-child --mount-proc timeout 90 sh -c "$@"'
    try:
        words = ["sh", "-c", apart, "sh", story, "sh", file]
        done = subprocess.run(words, cwd=place.folder, env=place.environment, capture_output=True, text=True)
    finally:
        remove_cgroup(own)
    assert done.returncode == 0, done.stderr
    return done.stdout.splitlines()
