"""Several hosts on one machine: each has its own network, processes, home, clock since boot, and an sshd.

A host is a set of namespaces (unshare(1)) that lives as long as its first process; all hosts hang on a bridge in a
network namespace that nothing else is in. So nothing here reaches the machine's own network, and all of it is gone when
the lab ends, however that is. It takes root with CAP_NET_ADMIN, and the programs in `NEEDED`.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import IO

from tests.support.rights import IS_NETWORK_ADMIN

NEEDED = ("unshare", "nsenter", "ip", "tc", "nft", "sshd", "ssh-keygen", "ssh")

PATIENCE_S = 60.0

HANGS_S = 600.0
"""The time after which a command counts as hanging. An `up` that moves copies takes minutes on a busy machine."""
ROOT = Path(__file__).parents[2]

_BOOT = """
set -e
hostname "$NAME"
mount --make-rprivate /
mkdir -p "$HOME/.ssh" "$HOME/tmp"
cp "$LAB/key" "$LAB/config" "$LAB/known_hosts" "$LAB/authorized_keys" "$HOME/.ssh/"
sed "s#^root:.*#root:x:0:0:root:$HOME:/bin/sh#" /etc/passwd >"$LAB/$NAME/passwd"
mount --bind "$LAB/$NAME/passwd" /etc/passwd
mount -t tmpfs tmpfs /run
mkdir /run/sshd
ip link set lo up
read -r address
ip address add "$address/24" dev eth0
ip link set eth0 up
exec "$SSHD" -D -e -f /dev/null -o ListenAddress=0.0.0.0 -o HostKey="$LAB/hostkey" -o StrictModes=no \\
    -o PermitRootLogin=prohibit-password -o PasswordAuthentication=no -o PidFile=none -o UsePAM=no \\
    -o Subsystem="sftp internal-sftp" \\
    -o SetEnv="TMPDIR=$HOME/tmp PATH=$PATH"
"""


def missing() -> str:
    """Why there can be no lab here; empty if there can."""
    if not IS_NETWORK_ADMIN:
        return "hosts of their own take root with CAP_NET_ADMIN"
    absent = [name for name in NEEDED if shutil.which(name) is None]
    return f"apt-get install iproute2 nftables openssh-server: no {', '.join(absent)}" if absent else ""


class Lab:
    """Hosts by their names; the first has the address 10.0.0.1, and so on."""

    def __init__(self, folder: Path, names: Sequence[str]) -> None:
        self._folder = folder
        self._addresses = {name: f"10.0.0.{number}" for number, name in enumerate(names, 1)}
        self._holders: dict[str, subprocess.Popen[str]] = {}
        self._switch = _hold(["--net", "sleep", "infinity"])
        self._in_switch("link", "add", "br0", "type", "bridge")
        self._in_switch("link", "set", "br0", "up")
        self._prepare()

    def _prepare(self) -> None:
        for key in ("key", "hostkey"):
            subprocess.run(
                ["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-C", "lab", "-f", self._folder / key], check=True
            )
        shutil.copy(self._folder / "key.pub", self._folder / "authorized_keys")
        host_key = (self._folder / "hostkey.pub").read_text()
        (self._folder / "known_hosts").write_text(f"10.0.0.* {host_key}")
        named = "".join(f"Host {name}\n  HostName {address}\n" for name, address in self._addresses.items())
        (self._folder / "config").write_text(f"{named}Host *\n  IdentityFile ~/.ssh/key\n")

    def address(self, name: str) -> str:
        """The address of a host."""
        return self._addresses[name]

    def home(self, name: str) -> Path:
        """The home folder of its user."""
        return self._folder / name / "home"

    # --- power and wires
    def power_on(self, name: str) -> None:
        """Start a host, and wait until it answers."""
        environment = {
            "PATH": os.environ["PATH"],
            "HOME": str(self.home(name)),
            "LAB": str(self._folder),
            "NAME": name,
            "SSHD": shutil.which("sshd") or "",
        }
        words = ["--net", "--mount", "--uts", "--time", "--boottime", str(100_000 * len(self._holders)), "--pid"]
        with (self._folder / f"{name}.log").open("a") as log:
            boot = ["--fork", "--mount-proc", "--kill-child", "sh", "-c", _BOOT]
            holder = self._holders[name] = _hold([*words, *boot], environment, log)
        card = f"02:00:00:00:00:{self._addresses[name].rpartition('.')[2]:0>2}"  # the same after each start
        wire = ["link", "add", f"v-{name}", "type", "veth", "peer", "name", "eth0", "address", card]
        self._in_switch(*wire, "netns", str(holder.pid))
        self._in_switch("link", "set", f"v-{name}", "master", "br0", "up")
        assert holder.stdin is not None
        holder.stdin.write(f"{self._addresses[name]}\n")
        holder.stdin.flush()
        deadline = time.monotonic() + PATIENCE_S
        while self.run(name, "sh", "-c", "ss -ltn | grep -q :22", check=False).returncode:
            if time.monotonic() > deadline:
                raise AssertionError((self._folder / f"{name}.log").read_text())
            time.sleep(0.05)

    def power_off(self, name: str) -> None:
        """End a host at once. Nobody hears of it: its wire is pulled first."""
        self._in_switch("link", "delete", f"v-{name}")
        _end(self._holders.pop(name))

    def cut(self, name: str, *others: str) -> None:
        """Let nothing pass between a host and some others, or all."""
        away = [self._addresses[each] for each in others or self._addresses if each != name]
        rules = "".join(f"add rule inet cut in ip saddr {each} drop\n" for each in away)
        rules += "".join(f"add rule inet cut out ip daddr {each} drop\n" for each in away)
        chains = (
            "add table inet cut\n"
            "add chain inet cut in { type filter hook input priority 0; }\n"
            "add chain inet cut out { type filter hook output priority 0; }\n"
        )
        self.run(name, "nft", "-f", "-", text=chains + rules)

    def heal(self, name: str) -> None:
        """Take back what `cut` did."""
        self.run(name, "nft", "delete", "table", "inet", "cut")

    def renumber(self, name: str, address: str, inside: str = "") -> None:
        """Give a host another address. With `inside`, in 192.168.7.0/24, the host has only that address.

        The switch then translates between the two, one to one, and not for the host itself. One host can be behind it.
        """
        self._addresses[name] = address
        if name not in self._holders:  # it is off, and starts with this address
            return
        self.run(name, "ip", "-4", "address", "flush", "dev", "eth0")
        self.run(name, "ip", "address", "add", f"{inside or address}/24", "dev", "eth0")
        for each in self._holders:
            self.run(each, "ip", "neighbour", "flush", "all")
        if not inside:
            return
        self.run(name, "ip", "route", "add", "default", "via", "192.168.7.1")
        self._in_switch("link", "set", f"v-{name}", "nomaster")
        self._in_switch("-4", "address", "flush", "dev", "br0")
        self._in_switch("address", "add", f"{address}/24", "dev", "br0")
        self._in_switch("address", "replace", "192.168.7.1/24", "dev", f"v-{name}")
        self._on_switch("sh", "-c", "echo 1 >/proc/sys/net/ipv4/ip_forward")
        rules = f"""flush ruleset
            add table ip nat
            add chain ip nat in {{ type nat hook prerouting priority -100; }}
            add chain ip nat out {{ type nat hook postrouting priority 100; }}
            add rule ip nat in iifname br0 ip daddr {address} dnat to {inside}
            add rule ip nat out oifname br0 ip saddr {inside} snat to {address}
        """
        self._on_switch("nft", "-f", "-", text=rules)

    def narrow(self, name: str, rate: str) -> None:
        """Let a host's wire carry only this rate, such as `2mbit`, in each direction."""
        queue = ["root", "tbf", "rate", rate, "burst", "16kb", "latency", "300ms"]
        self.run(name, "tc", "qdisc", "add", "dev", "eth0", *queue)
        self._on_switch("tc", "qdisc", "add", "dev", f"v-{name}", *queue)

    def only_ssh(self, name: str, source: str) -> None:
        """Let a host take no connection from another host but by ssh, until `heal`."""
        rules = f"""add table inet cut
            add chain inet cut in {{ type filter hook input priority 0; }}
            add rule inet cut in ip saddr {self._addresses[source]} tcp dport != 22 tcp flags & (syn | ack) == syn drop
        """
        self.run(name, "nft", "-f", "-", text=rules)

    # --- what happens there
    def run(
        self, name: str, *words: str, check: bool = True, text: str | None = None
    ) -> subprocess.CompletedProcess[str]:
        """Run a command on a host, in its home."""
        done = subprocess.run([*self.enter(name), *words], text=True, capture_output=True, input=text, timeout=HANGS_S)
        assert not check or done.returncode == 0, f"{name}: {' '.join(words)}\n{done.stdout}{done.stderr}"
        return done

    def zactor(self, name: str, *words: str, check: bool = True) -> subprocess.CompletedProcess[str]:
        """Run `zactor` on a host."""
        return self.run(name, sys.executable, "-P", "-m", "zactor.cli.main", *words, check=check)

    def enter(self, name: str) -> list[str]:
        """What begins a command that runs on a host."""
        holder = self._holders[name].pid
        while not (inner := Path(f"/proc/{holder}/task/{holder}/children").read_text().strip()):
            assert self._holders[name].poll() is None, "unshare has ended"
            time.sleep(0.001)  # it has not forked yet
        home = str(self.home(name))
        clean = ["env", "-i", f"PATH={os.environ['PATH']}", f"HOME={home}", f"TMPDIR={home}/tmp", "LANG=C.UTF-8"]
        return ["nsenter", "--target", inner, "--all", f"--wdns={home}", *clean]

    def _in_switch(self, *words: str) -> None:
        self._on_switch("ip", *words)

    def _on_switch(self, *words: str, text: str | None = None) -> None:
        command = ["nsenter", "--target", str(self._switch.pid), "--net", *words]
        subprocess.run(command, check=True, input=text, text=True)

    def close(self) -> None:
        """End everything."""
        for holder in (*self._holders.values(), self._switch):
            _end(holder)


def _hold(
    words: Sequence[str], environment: dict[str, str] | None = None, log: IO[str] | None = None
) -> subprocess.Popen[str]:
    """Namespaces, and a process in them whose end is theirs."""
    command = ["setpriv", "--pdeathsig", "KILL", "unshare", *words]
    holder: subprocess.Popen[str] = subprocess.Popen(
        command, env=environment, stdin=subprocess.PIPE, stdout=log, stderr=log, text=True
    )
    # Before it has a network of its own, what is meant for that would be done to this machine's.
    while holder.poll() is None and _network(holder.pid) == _network(os.getpid()):
        time.sleep(0.001)
    assert holder.returncode is None, "unshare has ended"
    return holder


def _end(holder: subprocess.Popen[str]) -> None:
    with holder:  # which closes what it has, and waits
        holder.kill()


def _network(pid: int) -> str:
    return os.readlink(f"/proc/{pid}/ns/net")


@contextmanager
def lab(folder: Path, *names: str) -> Iterator[Lab]:
    """A lab with these hosts, switched on."""
    found = Lab(folder, names)
    try:
        for name in names:
            found.power_on(name)
        yield found
    finally:
        found.close()
