"""A launcher as a service of systemd: its unit (systemd.service(5), systemd.exec(5)), and its word that it is ready."""

from __future__ import annotations

import contextlib
import os
import re
import socket
import sys
from collections.abc import Sequence
from pathlib import Path

from zactor.errors import UserError
from zactor.launchers.folders import file_of
from zactor.launchers.way import is_here
from zactor.topology.model import Topology
from zactor.topology.resources import resources_of

LAUNCHER_BYTES = 128 << 20
"""The memory of a launcher and its prepared process, beside that of the nodes."""

HARDENING = """\
UMask=0077
NoNewPrivileges=yes
LockPersonality=yes
RestrictNamespaces=yes
RestrictRealtime=yes
RestrictSUIDSGID=yes
RestrictAddressFamilies=AF_UNIX AF_INET AF_INET6 AF_NETLINK
SystemCallArchitectures=native
SystemCallFilter=@system-service
SystemCallErrorNumber=EPERM"""

OF_THE_SYSTEM = """\
CapabilityBoundingSet=
PrivateDevices=yes
PrivateTmp=yes
ProtectControlGroups=yes
ProtectHostname=yes
ProtectKernelLogs=yes
ProtectKernelModules=yes
ProtectKernelTunables=yes
ProtectProc=invisible
ProtectSystem=strict
ProtectHome=read-only"""
"""Hardening that needs the rights of the system's manager."""


def name_of(topology: Topology) -> str:
    """Return the name of a topology's unit."""
    return f"zactor-{topology.name}.service"


def steps(topology: Topology, user: str) -> list[str]:
    """Return the commands that start a unit now and at each boot. `user` is "" for a unit of the user's own."""
    command = "systemctl" if user else "systemctl --user"
    lingering = [] if user else ["loginctl enable-linger"]
    return [*lingering, f"{command} daemon-reload", f"{command} enable --now {name_of(topology)}"]


def unit(topology: Topology, folder: Path, flags: Sequence[str], user: str) -> str:
    """Return the unit of a topology whose state is below `folder`. Raises `UserError`."""
    if not re.fullmatch(r"(\w[\w.-]*)?", user):
        raise UserError(f"--system: expected the name of a user, found {user!r}")
    up = [sys.executable, "-P", "-m", "zactor.cli.main", "up", file_of(topology), f"--dir={folder}"]
    here = [name for name, host in topology.hosts.items() if is_here(host.address)]
    asked = resources_of(topology, [each for each in topology.processes if each.host in ("", *here)])
    written = [str(folder), *(topology.hosts[name].folder for name in here if topology.hosts[name].folder)]
    lines = [
        f"# Written by `zactor export systemd` for {'/etc/systemd/system' if user else '~/.config/systemd/user'}:",
        *(f"#   {step}" for step in steps(topology, user)),
        "[Unit]",
        f"Description=The topology {topology.name} of zactor",
        *(["Wants=network-online.target", "After=network-online.target"] if user and topology.hosts else []),
        "\n[Service]",
        "# The unit is active when all nodes are ready.",
        "Type=notify",
        f"WorkingDirectory={_escaped(topology.folder)}",
        f"ExecStart={_command([*up, *flags, *(['--take', '--yes'] if topology.hosts else [])])}",
        f"ExecReload={_command([*up, *(flag for flag in flags if flag.startswith('--set'))])}",
        "# SIGTERM is for the launcher, which stops its processes in order. Those of hosts outlive its crash.",
        f"KillMode={'process' if topology.hosts else 'mixed'}",
        "TimeoutStopSec=15",
        "Restart=on-failure",
        "RestartSec=3",
        "\n# The launcher restarts a process that was killed for its memory.",
        "OOMPolicy=continue",
        "LimitNOFILE=65536",
        *([f"MemoryMax={(asked.memory_bytes + LAUNCHER_BYTES) >> 20}M"] if asked.memory_bytes else []),
        *([f"CPUWeight={min(10_000, -(-asked.millicores // 10))}"] if asked.millicores else []),
        f"\n{HARDENING}",
        *(_of_the_system(user, written) if user else []),
        "\n[Install]",
        f"WantedBy={'multi-user' if user else 'default'}.target",
    ]
    return "\n".join(lines) + "\n"


def _of_the_system(user: str, written: list[str]) -> list[str]:
    folders = [os.path.expanduser(re.sub(r"^~(?=/|$)", f"~{user}", each)) for each in written]
    return [
        f"User={user}",
        OF_THE_SYSTEM,
        f"ExecStartPre=+{_command(['install', '-d', '-m', '700', '-o', user, *folders])}",
        *(f"ReadWritePaths={_quoted('-' + each)}" for each in folders),
    ]


def _escaped(text: str) -> str:
    if not text.isprintable():
        raise UserError(f"{text!r} has control characters, which cannot stand in a unit")
    return text.replace("%", "%%")


def _quoted(word: str) -> str:
    if re.fullmatch(r"[\w./=:,+-]+", word):
        return word
    return '"' + _escaped(word).replace("\\", "\\\\").replace('"', '\\"') + '"'


def _command(words: Sequence[str]) -> str:
    return " ".join([_quoted(words[0]), *(_quoted(word).replace("$", "$$") for word in words[1:])])


def notify(state: str) -> None:
    """Tell systemd the state of this service, if it is one (sd_notify(3))."""
    address = os.environ.get("NOTIFY_SOCKET", "")
    if address:
        # If systemd hears nothing, it says so itself.
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as channel, contextlib.suppress(OSError):
            channel.sendto(state.encode(), re.sub("^@", "\0", address))
