"""A launcher as a service of systemd: the unit file (systemd.service(5), systemd.exec(5)), and the readiness notice."""

from __future__ import annotations

import contextlib
import json
import math
import os
import pwd
import re
import shlex
import socket
import stat
import sys
from collections.abc import Sequence
from pathlib import Path

from zactor.errors import UserError
from zactor.launchers.remote import connection
from zactor.launchers.remote.shipping import inherited
from zactor.launchers.remote.sources import gathered_in
from zactor.live.home.folders import file_of, home_of
from zactor.topology.compose import VARIABLE, Overrides, as_text, escaped
from zactor.topology.model import Topology
from zactor.topology.resources import resources_of
from zactor.topology.stopping import change_seconds, stop_seconds

WEIGHT_MIN = 100
WEIGHT_MAX = 10_000
"""The limits of `CPUWeight`, which is relative. The default is 100, and a small request must not get less."""

GRACE_S = 10
"""Seconds for the launcher to end, in addition to the time for its processes."""

LAUNCHER_BYTES = 128 << 20
"""The memory of a launcher and its fork server, in addition to the memory of the nodes."""

START_S = 600
"""Seconds for a start or a reload by default, in addition to the time for nodes to stop. A cold disk is slow."""

_FILE_AT = r"^(@)(.+)"
_FILE_KEY = r"""(\bfile['"]?\s*:\s*)['"]?([^'",}]*[^'",}\s])['"]?"""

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
    """Return the name of a topology's systemd unit, `zactor-NAME.service`."""
    return f"zactor-{topology.name}.service"


def environment_of(topology: Topology) -> str:
    """Return the name of the file with the variables of a topology's unit."""
    return f"zactor-{topology.name}.env"


def steps(topology: Topology, user: str) -> list[str]:
    """Return the commands that start the unit of a topology in its usual folder."""
    return SystemdService(topology, home_of(topology, None).folder.parent, user, {}).steps()


def unit(topology: Topology, folder: Path, flags: Sequence[str], user: str) -> str:
    """Return the text of the systemd unit for a topology whose state is below `folder`. Raises `UserError`."""
    service = SystemdService(topology, folder, user, {})
    if problems := service.problems():
        raise UserError("\n".join(problems))
    return service.unit(flags, folder / topology.name / environment_of(topology))


class SystemdService:
    """The systemd service of a topology whose state is below `folder`. `user` is "" for a unit of `systemctl --user`.

    `variables` has what the topology and its code take from this environment. Variables may be secret, so they go into
    a separate file. If the topology has a secret or an `env`, all overrides go there too, since anybody can read a
    command line.
    """

    def __init__(self, topology: Topology, folder: Path, user: str, overrides: Overrides, piped: str = "") -> None:
        self._topology = topology
        self._folder = folder.absolute()
        self._user = user
        self._here = [name for name, host in topology.hosts.items() if connection.is_this_computer(host)]
        self._overrides = [self._anywhere(line, piped) for lines in overrides.values() for line in lines]
        is_secret = any(name in node.settings for node in topology.nodes.values() for name in node.secrets)
        is_secret |= any(process.environment for process in topology.processes)
        # The count of the first overrides, which go into the file. Those of the variable come before the flags.
        hidden = len(self._overrides if is_secret else overrides.get(VARIABLE, ()))
        self._flags = [f"--set={line}" for line in self._overrides[hidden:]]
        self.variables = dict(topology.taken)
        with contextlib.suppress(UserError):  # code that is too large to ship runs here all the same
            self.variables |= {name: os.environ[name] for name in inherited(gathered_in(topology), topology.processes)}
        if hidden:
            self.variables[VARIABLE] = shlex.join(self._overrides[:hidden])

    def _anywhere(self, override: str, piped: str) -> str:
        """Return an override that means the same in another folder, and without standard input."""
        target, _, value = override.partition("=")
        if value == "@-" and piped:
            return f"{target}=" + as_text(escaped(piped.rstrip("\r\n")))
        sources = {os.path.abspath(each) for each in self._topology.secret_sources}

        def absolute(found: re.Match[str]) -> str:
            path = os.path.abspath(found[2])
            if path not in sources:
                return found[0]
            return f"@{path}" if found[1] == "@" else found[1] + json.dumps(path)

        return f"{target}={re.sub(_FILE_AT if value[:1] == '@' else _FILE_KEY, absolute, value)}"

    def problems(self) -> list[str]:
        """Return the reasons why the unit cannot be written."""
        found = [
            f"{name} cannot be written to a systemd environment file, which allows only plain names and UTF-8; put "
            "the value in a file"
            for name, value in self.variables.items()
            if not re.fullmatch(r"[A-Za-z_]\w*", name, re.ASCII) or re.search("[\ud800-\udfff\ufeff]", value)
        ]
        if not re.fullmatch(r"(\w[\w.-]*)?", self._user):
            found.append(f"--system: expected the name of a user, found {self._user!r}")
        return found

    def warnings(self) -> list[str]:
        """Return warnings about the user of a system unit: missing, root, or unable to enter a needed folder."""
        if not self._user:
            return []
        try:
            user = pwd.getpwuid(int(self._user)) if self._user.isdecimal() else pwd.getpwnam(self._user)
        except (KeyError, OverflowError):
            return [f"there is no user {self._user} here; create it first: useradd --system {self._user}"]
        if user.pw_uid == 0:
            return [f"--system {self._user} lets all nodes run as root; name a user that has no other rights"]
        groups = os.getgrouplist(user.pw_name, user.pw_gid)

        def is_closed(folder: Path) -> bool:
            found = folder.stat()
            if found.st_uid == user.pw_uid:
                return not found.st_mode & stat.S_IXUSR
            return not found.st_mode & (stat.S_IXGRP if found.st_gid in groups else stat.S_IXOTH)

        paths = [Path(each) for each in (os.path.realpath(sys.executable), file_of(self._topology), *self._written())]
        above = dict.fromkeys(each for path in paths for each in path.parents if os.path.isdir(each))
        advice = "so the unit would not start; give that user access, or use another folder"
        return [f"{self._user} cannot enter {each}, {advice}" for each in above if is_closed(each)]

    def steps(self) -> list[str]:
        """Return the commands that start the unit now and at each boot."""
        command = "systemctl" if self._user else "systemctl --user"
        first = "loginctl enable-linger"
        if self._user:  # once, and not at each start: root would follow a link that the user has put there since
            first = shlex.join(["install", "-d", "-m", "700", "-o", self._user, *self._written()])
        return [first, f"{command} daemon-reload", f"{command} enable --now {name_of(self._topology)}"]

    def environment_file(self) -> str:
        """Return the content of the unit's `EnvironmentFile=` (systemd.exec(5))."""
        quoted = {name: re.sub(r'["\\`$]', r"\\\g<0>", value) for name, value in self.variables.items()}
        return "".join(f'{name}="{value}"\n' for name, value in quoted.items())

    def unit(self, flags: Sequence[str], environment_file: Path, start_s: float = START_S) -> str:
        """Return the text of the unit file. `flags` are for the start, and not for a reload. Raises `UserError`."""
        topology = self._topology
        user = self._user
        up = [sys.executable, "-P", "-m", "zactor.cli.main", "up", file_of(topology), f"--dir={self._folder}"]
        # `up` gives up before systemd does, and so can say which node was late.
        timeout_s = math.ceil(start_s + change_seconds(topology.processes))
        up += [f"--timeout={timeout_s}s", *self._flags]
        asked = resources_of(topology, [each for each in topology.processes if each.host in ("", *self._here)])
        weight = max(WEIGHT_MIN, min(WEIGHT_MAX, -(-asked.millicores // 10)))  # one core weighs 100
        stop_s = stop_seconds(topology.processes)
        path = [os.path.abspath(each) for each in os.environ.get("PYTHONPATH", "").split(os.pathsep) if each]
        takeover = ["--take", "--yes"] if topology.hosts else []
        lines = [
            f"# Written by `zactor export systemd` for {'/etc/systemd/system' if user else '~/.config/systemd/user'}:",
            *(f"#   {_escaped(step)}" for step in self.steps()),
            "[Unit]",
            f"Description=The topology {topology.name} of zactor",
            *(["Wants=network-online.target", "After=network-online.target"] if user and topology.hosts else []),
            "\n[Service]",
            "# The unit is active when all nodes are ready, except those on hosts that do not answer.",
            "Type=notify",
            f"WorkingDirectory={_escaped(topology.folder)}",
            *([f"Environment={_quoted('PYTHONPATH=' + os.pathsep.join(path))}"] if path else []),
            *([f"EnvironmentFile={_pattern(str(environment_file))}"] if self.variables else []),
            "# A start runs the release that was last accepted. A reload deploys the present files.",
            f"ExecStart={_command([*up, '--accepted', *flags, *takeover])}",
            f"ExecReload={_command([*up, '--code'])}",
            (
                "# Only the launcher gets SIGTERM, and stops its processes gracefully. Processes on hosts survive "
                "its crash."
            ),
            f"KillMode={'process' if topology.hosts else 'mixed'}",
            f"TimeoutStopSec={int(stop_s) + GRACE_S}",
            f"TimeoutStartSec={timeout_s + int(stop_s) + GRACE_S}",
            "Restart=on-failure",
            # A launcher on none of the hosts may fail by a refused key, and sshd would shut it out for quick retries.
            f"RestartSec={3 if self._here or not topology.hosts else 20}",
            "\n# The launcher restarts a process that was killed for lack of memory.",
            "OOMPolicy=continue",
            "LimitNOFILE=65536",
            *([f"MemoryMax={(asked.memory_bytes + LAUNCHER_BYTES) >> 20}M"] if asked.memory_bytes else []),
            *([f"CPUWeight={weight}"] if asked.millicores else []),
            f"\n{HARDENING}",
            *([f"User={user}", OF_THE_SYSTEM] if user else []),
            # With "-", systemd ignores a folder that does not exist.
            *(f"ReadWritePaths={_quoted('-' + each)}" for each in (self._written() if user else ())),
            "\n[Install]",
            f"WantedBy={'multi-user' if user else 'default'}.target",
        ]
        return "\n".join(lines) + "\n"

    def _written(self) -> list[str]:
        """Return the folders in which the launcher and the agents of this topology write on this computer."""
        above = [str(self._folder), *filter(None, (self._topology.hosts[name].folder for name in self._here))]
        own = (os.path.expanduser(re.sub(r"^~(?=/|$)", f"~{self._user}", each)) for each in above)
        return list(dict.fromkeys(os.path.join(self._topology.folder, each, self._topology.name) for each in own))


def _pattern(path: str) -> str:
    """Escape a path for a setting that takes a glob pattern."""
    return _escaped(re.sub(r"[][*?\\]", r"\\\g<0>", path))


def _escaped(text: str) -> str:
    if not text.isprintable():
        raise UserError(f"{text!r} has control characters, which are not allowed in a systemd unit")
    return text.replace("%", "%%")  # systemd expands specifiers such as %h


def _quoted(word: str) -> str:
    if re.fullmatch(r"[\w./=:,+-]+", word):
        return word
    return '"' + _escaped(word).replace("\\", "\\\\").replace('"', '\\"') + '"'


def _command(words: Sequence[str]) -> str:
    return " ".join([_quoted(words[0]), *(_quoted(word).replace("$", "$$") for word in words[1:])])


def notify(state: str) -> None:
    """Tell systemd the state of this process, if the process runs as a service (sd_notify(3))."""
    address = os.environ.get("NOTIFY_SOCKET", "")
    if address:
        # If systemd receives nothing, it says so itself.
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as channel, contextlib.suppress(OSError):
            channel.sendto(state.encode(), re.sub("^@", "\0", address))  # "@" marks an abstract socket
